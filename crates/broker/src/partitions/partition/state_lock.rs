//! A mutex that async tasks can wait for without stalling their thread while its holder waits for the disk.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;

/// How long a task may block its thread. Ordinary appends hold the lock for much less, so they cause no polling.
const MAX_BLOCKING_WAIT: Duration = Duration::from_millis(2);
/// A waiter polls instead of queuing, because a pipelined request is not polled while earlier ones are in flight.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Dereferences to the mutex, which the threads of the blocking pools lock directly.
pub(super) struct StateLock<T> {
    mutex: Mutex<T>,
    /// Whether the last attempt of a task has failed. The other tasks then do not block at all.
    is_stalled: AtomicBool,
}

impl<T> StateLock<T> {
    pub(super) fn new(state: T) -> Self {
        StateLock { mutex: Mutex::new(state), is_stalled: AtomicBool::new(false) }
    }

    /// Calls `access` under the lock.
    pub(super) async fn with<R>(&self, access: impl FnOnce(&mut T) -> R) -> R {
        loop {
            if let Some(mut state) = self.try_lock_briefly() {
                return access(&mut state);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn try_lock_briefly(&self) -> Option<MutexGuard<'_, T>> {
        let state = match self.is_stalled.load(Ordering::Relaxed) {
            true => self.mutex.try_lock(),
            false => self.mutex.try_lock_for(MAX_BLOCKING_WAIT),
        };
        self.is_stalled.store(state.is_none(), Ordering::Relaxed);
        state
    }
}

impl<T> Deref for StateLock<T> {
    type Target = Mutex<T>;

    fn deref(&self) -> &Mutex<T> {
        &self.mutex
    }
}
