//! Cooperative time slicing, which keeps a long-running task from monopolizing a shared worker thread.

use std::future::Future;
use std::pin::pin;
use std::task::Context;

use chronik_env::clock::Clock;
use tokio::task::yield_now;

/// Length of a time slice in milliseconds.
const SLICE_MS: u64 = 3;

/// The period for which a task may run before it yields.
pub(crate) struct TimeSlice {
    deadline_ms: u64,
}

impl TimeSlice {
    pub(crate) fn start(clock: &dyn Clock) -> Self {
        TimeSlice { deadline_ms: clock.monotonic_ms() + SLICE_MS }
    }

    pub(crate) fn is_expired(&self, clock: &dyn Clock) -> bool {
        clock.monotonic_ms() >= self.deadline_ms
    }

    /// Yields to other tasks and starts a new time slice if the current one has expired.
    pub(crate) async fn yield_if_expired(&mut self, clock: &dyn Clock) {
        if self.is_expired(clock) {
            yield_now().await;
            *self = TimeSlice::start(clock);
        }
    }
}

/// Schedules the current task to be polled again after the other ready tasks, including those that pending network
/// events will wake.
pub(crate) fn defer_wake(cx: &mut Context<'_>) {
    let _ = pin!(yield_now()).poll(cx);
}
