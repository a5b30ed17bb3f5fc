//! The broker-wide limit on buffered request bytes (`queued.max.request.bytes`).
//!
//! Only bytes that have arrived are counted, so a length prefix reserves nothing. A request counts until its response
//! is ready. A long-polling request, such as Fetch or JoinGroup, is the exception: it counts only until its handler
//! starts.
//!
//! While the limit is reached, authenticated clients cannot start a new request. Inter-node and unauthenticated
//! connections are exempt. If partially read requests filled the limit, none of them could ever finish, so they may
//! still complete, one at a time. Each of them can take usage above the limit. A connection whose partial request
//! stalls or arrives too slowly is closed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Waker};

use parking_lot::Mutex;

pub(crate) struct RequestMemory {
    /// The limit in bytes, or `None` for no limit.
    limit: Option<u64>,
    used: AtomicU64,
    /// The ID of the one connection that may finish reading a partly received request while `queued.max.request.bytes`
    /// is reached, or 0 for none. Connection IDs start at 1.
    finishing: AtomicU64,
    /// The wakers of the connections that are waiting for memory, by connection ID.
    waiting: Mutex<BTreeMap<u64, Waker>>,
}

/// Bytes that count toward the limit until this value is dropped.
pub(crate) struct RequestCharge(Arc<RequestMemory>, usize);

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.0.update_usage(self.1, 0);
    }
}

impl RequestMemory {
    pub(crate) fn new(limit: Option<u64>) -> Self {
        RequestMemory { limit, used: AtomicU64::new(0), finishing: AtomicU64::new(0), waiting: Mutex::default() }
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns whether the buffered request bytes have reached `queued.max.request.bytes`.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.limit.is_some_and(|limit| self.used.load(Ordering::Acquire) >= limit)
    }

    /// Returns whether `queued.max.request.bytes` is reached and at least one connection is waiting for memory as a
    /// result.
    pub(crate) fn is_contended(&self) -> bool {
        self.is_exhausted() && !self.waiting.lock().is_empty()
    }

    /// Updates one connection's usage from `before` to `after` bytes, and wakes the waiting connections if usage drops
    /// below the limit.
    pub(crate) fn update_usage(&self, before: usize, after: usize) {
        if after >= before {
            self.used.fetch_add((after - before) as u64, Ordering::AcqRel);
            return;
        }
        self.used.fetch_sub((before - after) as u64, Ordering::AcqRel);
        if self.limit.is_some() && !self.is_exhausted() {
            self.wake_all();
        }
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> RequestCharge {
        self.update_usage(0, bytes);
        RequestCharge(self.clone(), bytes)
    }

    fn wake_all(&self) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_values().for_each(Waker::wake);
    }

    /// Returns whether a connection may read from its socket. `mid_frame` is true if it has read part of a frame. If
    /// the result is false, the task is woken when it should check again.
    pub(crate) fn may_read(&self, connection_id: u64, mid_frame: bool, cx: &Context<'_>) -> bool {
        if self.limit.is_none() {
            return true;
        }
        if !mid_frame {
            self.release_slot(connection_id);
        }
        if self.try_admit(connection_id, mid_frame) {
            return true;
        }
        self.waiting.lock().insert(connection_id, cx.waker().clone());
        // Check again, because memory released before the waker was registered did not wake this task.
        let may_read = self.try_admit(connection_id, mid_frame);
        if may_read {
            self.waiting.lock().remove(&connection_id);
        }
        may_read
    }

    fn try_admit(&self, connection_id: u64, mid_frame: bool) -> bool {
        if !self.is_exhausted() {
            return true;
        }
        let claim_slot = || self.finishing.compare_exchange(0, connection_id, Ordering::AcqRel, Ordering::Acquire);
        mid_frame && claim_slot().map_or_else(|other| other == connection_id, |_| true)
    }

    /// When `queued.max.request.bytes` is reached, only one connection at a time may finish reading a partially
    /// received request. If that is this connection, lets another one take its turn. Called when the request is
    /// complete or the connection pauses reading.
    pub(crate) fn release_slot(&self, connection_id: u64) {
        let released = self.finishing.load(Ordering::Relaxed) == connection_id
            && self.finishing.compare_exchange(connection_id, 0, Ordering::AcqRel, Ordering::Acquire).is_ok();
        if released {
            self.wake_all();
        }
    }

    /// Removes a closed connection and releases the `used_bytes` that it was using.
    pub(crate) fn remove_connection(&self, connection_id: u64, used_bytes: usize) {
        self.waiting.lock().remove(&connection_id);
        self.update_usage(used_bytes, 0);
        self.release_slot(connection_id);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn blocked_connections_are_woken_when_memory_is_released() {
        let memory = RequestMemory::new(Some(100));
        let count = Arc::new(WakeCounter::default());
        let waker = Waker::from(count.clone());
        let cx = Context::from_waker(&waker);
        assert!(memory.may_read(1, false, &cx));
        memory.update_usage(0, 150);
        assert!(!memory.is_contended(), "no connection is waiting yet");
        assert!((0..2).all(|_| !memory.may_read(2, false, &cx)) && !memory.may_read(3, false, &cx));
        memory.update_usage(150, 100);
        assert!(memory.is_contended());
        assert_eq!(count.0.load(Ordering::Relaxed), 0, "usage is still at the limit, so no connection should be woken");
        memory.update_usage(100, 99);
        assert_eq!(count.0.load(Ordering::Relaxed), 2, "each waiting connection should be woken once");
        assert!(!memory.is_contended());
        assert!(memory.may_read(2, false, &cx));
        memory.remove_connection(1, 99);
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn partial_frames_are_completed_one_at_a_time() {
        let memory = RequestMemory::new(Some(100));
        let count = Arc::new(WakeCounter::default());
        let waker = Waker::from(count.clone());
        let cx = Context::from_waker(&waker);
        memory.update_usage(0, 100);
        assert!(memory.may_read(1, true, &cx) && !memory.may_read(2, true, &cx) && memory.may_read(1, true, &cx));
        assert!(!memory.may_read(1, false, &cx), "a connection that completed its frame must not start another");
        assert_eq!(count.0.load(Ordering::Relaxed), 1, "the next connection with a partial frame should be woken");
        assert!(memory.may_read(2, true, &cx));
        memory.remove_connection(2, 0);
        assert!(memory.may_read(3, true, &cx));
    }

    #[test]
    fn releasing_the_slot_lets_the_next_connection_read() {
        let memory = RequestMemory::new(Some(100));
        let count = Arc::new(WakeCounter::default());
        let waker = Waker::from(count.clone());
        let cx = Context::from_waker(&waker);
        memory.update_usage(0, 100);
        assert!(memory.may_read(1, true, &cx) && !memory.may_read(2, true, &cx));
        memory.release_slot(3);
        assert_eq!(
            count.0.load(Ordering::Relaxed),
            0,
            "connection 3 does not own the slot, so releasing it should wake no connection"
        );
        memory.release_slot(1);
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert!(memory.may_read(2, true, &cx) && !memory.may_read(1, true, &cx));
    }

    #[test]
    fn reads_are_never_blocked_without_a_limit() {
        let memory = RequestMemory::new(None);
        memory.update_usage(0, usize::MAX / 2);
        assert!(memory.may_read(1, false, &Context::from_waker(Waker::noop())));
    }
}
