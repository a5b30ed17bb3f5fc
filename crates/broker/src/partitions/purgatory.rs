//! Notifies delayed fetches and fetch sessions of partition changes, like Kafka's fetch purgatory.
//!
//! A fetch receives the set of partitions that changed, each at most once, and reads only those. A fetch subscribes to
//! a partition with a watch. The partition holds only weak references to its watches, so each lives as long as the
//! fetch or its session keeps it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The receiver of partition change notifications for one fetch or fetch session. Only one fetch may use it at a time.
#[derive(Default)]
pub(crate) struct Waiter {
    /// The partitions that changed since the last call to `take_changed`, identified by the IDs that the fetch chose
    /// when it subscribed to them. An ID stays in the list even if the fetch unsubscribes from that partition.
    changed: Mutex<Vec<u64>>,
    woken: Notify,
    /// The number of fetches that have started with this waiter. A fetch session reuses one waiter, so an unchanged
    /// count means that the session has been idle.
    fetch_count: AtomicU64,
    is_fetching: AtomicBool,
}

impl Waiter {
    /// Marks the start of a fetch.
    pub(crate) fn begin_fetch(&self) {
        self.fetch_count.fetch_add(1, Ordering::Relaxed);
        self.is_fetching.store(true, Ordering::Relaxed);
    }

    /// Marks the end of a fetch.
    pub(crate) fn end_fetch(&self) {
        self.is_fetching.store(false, Ordering::Relaxed);
    }

    /// Returns the caller-assigned IDs of the watched partitions that changed since the previous call.
    pub(crate) fn take_changed(&self) -> Vec<u64> {
        std::mem::take(&mut *self.changed.lock())
    }

    /// Waits until a watched partition may have changed. Spurious wakeups are possible.
    pub(crate) async fn wait_for_change(&self) {
        self.woken.notified().await;
    }
}

/// A waiting fetch's subscription to the changes of one partition. Dropping it unsubscribes.
pub(crate) struct Watch {
    watched: Weak<Watches>,
    waiter: Arc<Waiter>,
    /// The ID by which the waiting fetch identifies the partition in change notifications.
    token: u64,
    /// Whether the waiting fetch has been notified of a change to this partition and has not called `rearm` since.
    is_notified: AtomicBool,
    /// The fetch session's count of started fetches, saved when the broker last checked whether this partition is idle.
    /// If the count is the same at the next check, the session has not fetched in between.
    fetch_count: AtomicU64,
}

impl Watch {
    /// Re-enables change notifications for this partition, which stop after the first one. Call this before reading the
    /// partition. `watched` is the partition's current list of watchers. Returns `false` if this watch was registered
    /// with a different list, for example because the partition has since been reopened.
    pub(crate) fn rearm(&self, watched: &Arc<Watches>) -> bool {
        self.is_notified.swap(false, Ordering::AcqRel);
        self.watched.as_ptr() == Arc::as_ptr(watched)
    }

    fn notify(&self) {
        if !self.is_notified.swap(true, Ordering::AcqRel) {
            self.waiter.changed.lock().push(self.token);
            self.waiter.woken.notify_one();
        }
    }

    fn was_used(&self) -> bool {
        let fetch_count = self.waiter.fetch_count.load(Ordering::Relaxed);
        self.fetch_count.swap(fetch_count, Ordering::Relaxed) != fetch_count
    }
}

/// The subscriptions of the fetches that wait for changes to one partition.
#[derive(Default)]
pub(crate) struct Watches(Mutex<Vec<Weak<Watch>>>);

impl Watches {
    /// Subscribes a waiting fetch to this partition's changes. The partition may have closed before the subscription,
    /// so the caller must look it up again afterward.
    pub(crate) fn add(self: &Arc<Self>, waiter: &Arc<Waiter>, token: u64) -> Arc<Watch> {
        let watch = Arc::new(Watch {
            watched: Arc::downgrade(self),
            waiter: waiter.clone(),
            token,
            is_notified: AtomicBool::new(false),
            fetch_count: AtomicU64::new(waiter.fetch_count.load(Ordering::Relaxed)),
        });
        let mut watches = self.0.lock();
        if watches.len() == watches.capacity() {
            // Finished fetches leave dangling weak references in the list, which are removed when it is full. Reserving
            // as many free slots as there are live references keeps the amortized cost of this cleanup constant.
            watches.retain(|watch| watch.strong_count() > 0);
            let live = watches.len();
            watches.reserve(live + 1);
        }
        watches.push(Arc::downgrade(&watch));
        watch
    }

    /// Notifies all waiting fetches that the partition has changed or closed, and forgets those that have finished.
    pub(crate) fn notify(&self) {
        self.0.lock().retain(|watch| watch.upgrade().inspect(|watch| watch.notify()).is_some());
    }

    /// Returns whether an in-progress fetch is watching the partition.
    pub(crate) fn has_fetches(&self) -> bool {
        self.0.lock().iter().filter_map(Weak::upgrade).any(|watch| watch.waiter.is_fetching.load(Ordering::Relaxed))
    }

    /// Returns whether a fetch that watches the partition has started since the previous call.
    pub(crate) fn were_used(&self) -> bool {
        // This uses `count` instead of `any`, which would stop early, because `was_used` has a side effect that every
        // watching fetch needs.
        self.0.lock().iter().filter_map(Weak::upgrade).filter(|watch| watch.was_used()).count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_notified_once_until_rearmed() {
        let waiter = Arc::new(Waiter::default());
        let [partition, other]: [Arc<Watches>; 2] = Default::default();
        let watches = [partition.add(&waiter, 3), other.add(&waiter, 5)];
        assert!(waiter.take_changed().is_empty());
        (0..3).for_each(|_| partition.notify());
        other.notify();
        assert_eq!(waiter.take_changed(), [3, 5]);
        partition.notify();
        assert!(waiter.take_changed().is_empty(), "the watch has not been rearmed");
        assert!(watches[0].rearm(&partition) && !watches[0].rearm(&other));
        partition.notify();
        assert_eq!(waiter.take_changed(), [3]);
    }

    #[test]
    fn dropped_watches_do_not_accumulate() {
        let (waiter, partition) = (Arc::new(Waiter::default()), Arc::<Watches>::default());
        let _kept: Vec<_> = (0..10).map(|token| partition.add(&waiter, token)).collect();
        for token in 10..10_000 {
            drop(partition.add(&waiter, token));
        }
        let capacity = partition.0.lock().capacity();
        assert!(capacity < 100, "{capacity}");
        partition.notify();
        assert_eq!(waiter.take_changed(), Vec::from_iter(0..10));
        assert_eq!(partition.0.lock().len(), 10);
    }

    #[test]
    fn partition_is_in_use_while_a_watching_session_fetches() {
        let (waiter, partition) = (Arc::new(Waiter::default()), Arc::<Watches>::default());
        waiter.begin_fetch();
        let _watches = [partition.add(&waiter, 0), partition.add(&Arc::default(), 0)];
        assert!(partition.has_fetches() && !partition.were_used());
        waiter.end_fetch();
        assert!(!partition.has_fetches());
        waiter.begin_fetch();
        waiter.end_fetch();
        assert!(partition.were_used(), "a fetch counts as use even if it read only other partitions");
        assert!(!partition.were_used(), "no fetch has started since the previous check");
    }
}
