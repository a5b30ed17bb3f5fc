//! How a fetch hears from its partitions: it is told which of them changed, each once however often it changes, and looks at no
//! other.
//!
//! The partitions know nobody but their watches, which last as long as the fetch, or its session, keeps them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// What a fetch waits with, and a session keeps from one fetch to the next. One at a time takes from it and waits.
#[derive(Default)]
pub(crate) struct Waiter {
    /// Turns of the partitions that changed: as many as there are watches, and those that went since this was last taken.
    changed: Mutex<Vec<u64>>,
    woken: Notify,
    /// How many fetches there were.
    fetches: AtomicU64,
    is_fetching: AtomicBool,
}

impl Waiter {
    /// A fetch begins.
    pub(crate) fn begin(&self) {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        self.is_fetching.store(true, Ordering::Relaxed);
    }

    /// The fetch is over, and its session stays.
    pub(crate) fn end(&self) {
        self.is_fetching.store(false, Ordering::Relaxed);
    }

    /// The turns of the partitions that changed since this was last asked.
    pub(crate) fn take_changed(&self) -> Vec<u64> {
        std::mem::take(&mut *self.changed.lock())
    }

    /// Waits until there may be something to take.
    pub(crate) async fn woken(&self) {
        self.woken.notified().await;
    }
}

/// That a waiter hears when a partition changes, until this is dropped.
pub(crate) struct Watch {
    watched: Weak<Watches>,
    waiter: Arc<Waiter>,
    /// What the waiter knows the partition by.
    turn: u64,
    /// Whether it was told of a change and has not looked since.
    is_told: AtomicBool,
    /// How many fetches the partition knows of.
    fetches: AtomicU64,
}

impl Watch {
    /// To be called before a look at the partition: of what changes from now on the waiter is told anew. False where it is the
    /// watch of another partition.
    pub(crate) fn renew(&self, watched: &Arc<Watches>) -> bool {
        self.is_told.swap(false, Ordering::AcqRel);
        self.watched.as_ptr() == Arc::as_ptr(watched)
    }

    fn tell(&self) {
        if !self.is_told.swap(true, Ordering::AcqRel) {
            self.waiter.changed.lock().push(self.turn);
            self.waiter.woken.notify_one();
        }
    }

    fn was_used(&self) -> bool {
        let fetches = self.waiter.fetches.load(Ordering::Relaxed);
        self.fetches.swap(fetches, Ordering::Relaxed) != fetches
    }
}

/// The watches of one partition.
#[derive(Default)]
pub(crate) struct Watches(Mutex<Vec<Weak<Watch>>>);

impl Watches {
    /// Tells a waiter of each change from now on. The partition may have come to its end before: whoever finds it has to look for
    /// it again once it is watched.
    pub(crate) fn add(self: &Arc<Self>, waiter: &Arc<Waiter>, turn: u64) -> Arc<Watch> {
        let watch = Arc::new(Watch {
            watched: Arc::downgrade(self),
            waiter: waiter.clone(),
            turn,
            is_told: AtomicBool::new(false),
            fetches: AtomicU64::new(waiter.fetches.load(Ordering::Relaxed)),
        });
        let mut watches = self.0.lock();
        if watches.len() == watches.capacity() {
            // Fetches that are over leave dead entries. The next sweep is as many watches away as there are.
            watches.retain(|watch| watch.strong_count() > 0);
            let live = watches.len();
            watches.reserve(live + 1);
        }
        watches.push(Arc::downgrade(&watch));
        watch
    }

    /// The partition changed, or has come to its end.
    pub(crate) fn tell(&self) {
        self.0.lock().retain(|watch| watch.upgrade().inspect(|watch| watch.tell()).is_some());
    }

    /// Whether a fetch is under way that watches the partition.
    pub(crate) fn has_fetches(&self) -> bool {
        self.0.lock().iter().filter_map(Weak::upgrade).any(|watch| watch.waiter.is_fetching.load(Ordering::Relaxed))
    }

    /// Whether a fetch has begun that watches the partition since this was last asked.
    pub(crate) fn were_used(&self) -> bool {
        // Each is asked, so that each knows.
        self.0.lock().iter().filter_map(Weak::upgrade).filter(|watch| watch.was_used()).count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_told_once_until_somebody_looks() {
        let waiter = Arc::new(Waiter::default());
        let [partition, other]: [Arc<Watches>; 2] = Default::default();
        let watches = [partition.add(&waiter, 3), other.add(&waiter, 5)];
        assert!(waiter.take_changed().is_empty());
        (0..3).for_each(|_| partition.tell());
        other.tell();
        assert_eq!(waiter.take_changed(), [3, 5]);
        partition.tell();
        assert!(waiter.take_changed().is_empty(), "nobody has looked");
        assert!(watches[0].renew(&partition) && !watches[0].renew(&other));
        partition.tell();
        assert_eq!(waiter.take_changed(), [3]);
    }

    #[test]
    fn watches_that_were_dropped_take_no_room() {
        let (waiter, partition) = (Arc::new(Waiter::default()), Arc::<Watches>::default());
        let _kept: Vec<_> = (0..10).map(|turn| partition.add(&waiter, turn)).collect();
        for turn in 10..10_000 {
            drop(partition.add(&waiter, turn));
        }
        let room = partition.0.lock().capacity();
        assert!(room < 100, "{room}");
        partition.tell();
        assert_eq!(waiter.take_changed(), Vec::from_iter(0..10));
        assert_eq!(partition.0.lock().len(), 10);
    }

    #[test]
    fn a_partition_is_in_use_while_a_session_that_watches_it_is() {
        let (waiter, partition) = (Arc::new(Waiter::default()), Arc::<Watches>::default());
        waiter.begin();
        let _watches = [partition.add(&waiter, 0), partition.add(&Arc::default(), 0)];
        assert!(partition.has_fetches() && !partition.were_used());
        waiter.end();
        assert!(!partition.has_fetches());
        waiter.begin();
        waiter.end();
        assert!(partition.were_used(), "a fetch looked at other partitions alone");
        assert!(!partition.were_used(), "its client has gone away");
    }
}
