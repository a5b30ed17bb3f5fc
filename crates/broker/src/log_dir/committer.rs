//! Commits the journal for the partitions that wait for it. Batches that arrive during a commit share the next one.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chronik_env::task::Pool;
use chronik_protocol::types::PartitionKey;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::log_dir::DataDir;
use crate::metrics::LogMetrics;

/// The duration from which a commit is followed by a [`Pause`].
const SLOW_COMMIT: Duration = Duration::from_millis(2);
/// One step of a pause takes the commit's duration divided by this number, but at most [`MAX_PAUSE_STEP`].
const PAUSE_STEP_DIVISOR: u32 = 16;
const MAX_PAUSE_STEP: Duration = Duration::from_micros(500);
/// The range of the number of steps in a pause. It ends early if all replica fetchers have staged new batches.
const PAUSE_STEPS: RangeInclusive<u32> = 2..=8;

/// A writer that waits for a commit of the journal.
pub(crate) trait CommitListener: Send + Sync {
    /// Handles the end of a commit, which may have failed. It runs on the journal's thread, so it must return quickly.
    fn on_commit(self: Arc<Self>);
}

/// The group commit of one data directory.
pub(crate) struct JournalCommitter {
    dir: Arc<DataDir>,
    metrics: Arc<LogMetrics>,
    queue: Mutex<Queue>,
    pause: Mutex<Option<Pause>>,
    /// The number of replica fetchers that have started to wait since the last commit began.
    new_fetchers: AtomicUsize,
    /// Notified if the journal needs a checkpoint.
    checkpoint_due: Notify,
}

/// A delay of the next commit, in which the writers that a slow commit has released can submit their next batches.
/// Otherwise they would alternate with the writers that were waiting, and each would wait for two fsyncs. There is no
/// pause if no writer was waiting, so a single writer is not delayed.
struct Pause {
    start: Instant,
    step: Duration,
    /// The number of replica fetchers that were released or waiting at the start.
    fetchers: usize,
}

impl Pause {
    /// Returns the pause after a commit that took `elapsed` and ended at `start`, or `None` if the commit was fast.
    fn after_commit(start: Instant, elapsed: Duration, fetchers: usize) -> Option<Pause> {
        let step = MAX_PAUSE_STEP.min(elapsed / PAUSE_STEP_DIVISOR);
        (elapsed >= SLOW_COMMIT).then_some(Pause { start, step, fetchers })
    }

    /// Waits until the pause ends. `wait_until` returns the number of replica fetchers that have staged new batches.
    fn finish(self, mut wait_until: impl FnMut(Instant) -> usize) {
        for steps in PAUSE_STEPS {
            if wait_until(self.start + self.step * steps) >= self.fetchers {
                return;
            }
        }
    }
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Arc<dyn CommitListener>>,
    /// Whether a job is queued or running. It queues the next job itself if more partitions are waiting.
    is_scheduled: bool,
}

impl JournalCommitter {
    pub(super) fn new(dir: Arc<DataDir>, metrics: Arc<LogMetrics>) -> Arc<Self> {
        let (queue, pause, new_fetchers, checkpoint_due) = Default::default();
        Arc::new(JournalCommitter { dir, metrics, queue, pause, new_fetchers, checkpoint_due })
    }

    /// Schedules a commit, after which [`CommitListener::on_commit`] is called.
    pub(crate) fn request(self: &Arc<Self>, listener: Arc<dyn CommitListener>) {
        let mut queue = self.queue.lock();
        queue.waiting.push(listener);
        if !queue.is_scheduled {
            drop(queue);
            // The other batches of the same request can then join the commit.
            let this = self.clone();
            self.dir.tasks().after_current_task(Box::new(move || this.schedule_if_idle()));
        }
    }

    fn schedule_if_idle(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        if !queue.waiting.is_empty() && !std::mem::replace(&mut queue.is_scheduled, true) {
            drop(queue);
            let this = self.clone();
            self.dir.tasks().run_on(Pool::Journal, Box::new(move || this.commit_waiting()));
        }
    }

    fn commit_waiting(self: &Arc<Self>) {
        let mut waiting = Vec::new();
        let take_waiting = |waiting: &mut Vec<_>| waiting.append(&mut self.queue.lock().waiting);
        take_waiting(&mut waiting);
        self.commit();
        // The commit may also contain the batches of partitions that arrived while it waited for its turn.
        take_waiting(&mut waiting);
        waiting.into_iter().for_each(CommitListener::on_commit);
        self.queue.lock().is_scheduled = false;
        self.schedule_if_idle();
    }

    /// Commits on the thread of a replica fetcher, and blocks until the batches that are staged now are committed.
    pub(crate) fn commit_for_fetcher(&self) {
        self.new_fetchers.fetch_add(1, Ordering::Relaxed);
        self.commit();
    }

    /// Waits until the journal has a full file for [`JournalCommitter::checkpoint`] to retire.
    pub(crate) async fn wait_for_full_journal(&self) {
        while !self.dir.journal().needs_checkpoint() || self.dir.has_failed() {
            self.checkpoint_due.notified().await;
        }
    }

    /// Makes the journal's space reusable. `flush` must flush the given logs, and return whether it has succeeded.
    pub(crate) fn checkpoint(&self, flush: impl FnOnce(Vec<PartitionKey>) -> bool) {
        if let Err(e) = self.dir.journal().checkpoint(flush) {
            self.dir.fail(&format!("cannot reuse a file of the journal: {e}"));
        }
        self.checkpoint_due.notify_one();
    }

    /// Blocks until the batches that are staged now have been committed. An error fails the data directory.
    fn commit(&self) {
        let journal = self.dir.journal();
        let committed: io::Result<()> = journal.commit(|write| {
            self.finish_pause();
            let started_at = Instant::now();
            let served_fetchers = self.new_fetchers.swap(0, Ordering::Relaxed);
            self.dir.time_sync(write);
            let start = Instant::now();
            let elapsed = started_at.elapsed();
            self.metrics.record_sync(elapsed);
            let fetchers = served_fetchers + self.new_fetchers.load(Ordering::Relaxed);
            *self.pause.lock() = Pause::after_commit(start, elapsed, fetchers).filter(|_| journal.has_staged());
        });
        match committed {
            Ok(()) if journal.needs_checkpoint() => self.checkpoint_due.notify_one(),
            Ok(()) => {}
            Err(e) => self.dir.fail(&format!("cannot commit the journal: {e}")),
        }
    }

    fn finish_pause(&self) {
        let Some(pause) = self.pause.lock().take() else { return };
        pause.finish(|deadline| {
            self.dir.tasks().pause_thread(deadline.saturating_duration_since(Instant::now()));
            self.new_fetchers.load(Ordering::Relaxed)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the length of the pause after a commit of `commit_us`, if the fetchers return after the given times. All
    /// times are in microseconds.
    fn pause_us(commit_us: u64, fetchers_us: &[u128]) -> u128 {
        let (start, mut paused) = (Instant::now(), 0);
        if let Some(pause) = Pause::after_commit(start, Duration::from_micros(commit_us), fetchers_us.len()) {
            pause.finish(|deadline| {
                paused = (deadline - start).as_micros();
                fetchers_us.iter().filter(|returned| **returned <= paused).count()
            });
        }
        paused
    }

    #[test]
    fn fast_commit_has_no_pause() {
        assert_eq!(pause_us(1_999, &[]), 0);
        assert_eq!(pause_us(200, &[500]), 0);
    }

    #[test]
    fn pause_takes_an_eighth_of_the_commit_unless_a_fetcher_is_late() {
        assert_eq!(pause_us(4_000, &[]), 500);
        assert_eq!(pause_us(4_000, &[100, 400]), 500);
        assert_eq!(pause_us(4_000, &[100, 900]), 1_000);
    }

    #[test]
    fn fetcher_that_never_returns_delays_a_commit_by_a_bounded_time() {
        assert_eq!(pause_us(4_000, &[u128::MAX]), 2_000);
        assert_eq!(pause_us(10_000_000, &[u128::MAX]), 4_000);
    }
}
