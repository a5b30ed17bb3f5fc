//! Commits the journal for the partitions that wait for it. Batches that arrive during a commit share the next one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::task::Pool;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Partition;
use crate::directory::DataDir;
use crate::metrics::LogMetrics;

/// The duration from which a commit is followed by a pause. See [`GroupCommit::pause_until`].
const SLOW_COMMIT: Duration = Duration::from_millis(2);
/// The pause after a slow commit is its duration divided by this number, and at most [`MAX_PAUSE`].
const PAUSE_DIVISOR: u32 = 8;
const MAX_PAUSE: Duration = Duration::from_millis(1);

/// The group commit of one data directory.
pub(crate) struct GroupCommit {
    pub(super) dir: Arc<DataDir>,
    pub(super) metrics: Arc<LogMetrics>,
    queue: Mutex<Queue>,
    /// The earliest start of the next commit. On a slow disk, writers would otherwise alternate: each would submit its
    /// next batch just after the other's commit has started, and wait for two fsyncs. A single writer is not delayed.
    pause_until: Mutex<Option<Instant>>,
    /// Notified if the journal needs a checkpoint.
    pub(super) checkpoint_due: Notify,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Arc<Partition>>,
    /// Whether a job is queued or running. It queues the next job itself if more partitions are waiting.
    is_scheduled: bool,
}

impl GroupCommit {
    pub(crate) fn new(dir: Arc<DataDir>, metrics: Arc<LogMetrics>) -> Arc<Self> {
        let (queue, pause_until, checkpoint_due) = Default::default();
        Arc::new(GroupCommit { dir, metrics, queue, pause_until, checkpoint_due })
    }

    /// Schedules a commit, after which [`Partition::on_commit`] is called.
    pub(super) fn request(self: &Arc<Self>, partition: Arc<Partition>) {
        let mut queue = self.queue.lock();
        queue.waiting.push(partition);
        if !std::mem::replace(&mut queue.is_scheduled, true) {
            drop(queue);
            self.schedule();
        }
    }

    fn schedule(self: &Arc<Self>) {
        let this = self.clone();
        self.dir.tasks().run_on(Pool::Journal, Box::new(move || this.commit_waiting()));
    }

    fn commit_waiting(self: &Arc<Self>) {
        let mut waiting = Vec::new();
        let take_waiting = |waiting: &mut Vec<_>| waiting.append(&mut self.queue.lock().waiting);
        take_waiting(&mut waiting);
        self.commit();
        // The commit may also contain the batches of partitions that arrived while it waited for its turn.
        take_waiting(&mut waiting);
        waiting.iter().for_each(Partition::on_commit);
        let mut queue = self.queue.lock();
        queue.is_scheduled = !queue.waiting.is_empty();
        if queue.is_scheduled {
            drop(queue);
            self.schedule();
        }
    }

    /// Blocks until the batches that are staged now have been committed. An error fails the data directory.
    pub(super) fn commit(&self) {
        let journal = self.dir.journal();
        let committed: io::Result<()> = journal.commit(|write| {
            let pause = self.pause_until.lock().take().map(|until| until.saturating_duration_since(Instant::now()));
            pause.into_iter().for_each(|pause| self.dir.tasks().pause_thread(pause));
            let started_at = Instant::now();
            self.dir.time_sync(write);
            let (now, elapsed) = (Instant::now(), started_at.elapsed());
            self.metrics.record_sync(elapsed);
            if elapsed >= SLOW_COMMIT && journal.has_staged() {
                *self.pause_until.lock() = Some(now + MAX_PAUSE.min(elapsed / PAUSE_DIVISOR));
            }
        });
        match committed {
            Ok(()) if journal.needs_checkpoint() => self.checkpoint_due.notify_one(),
            Ok(()) => {}
            Err(e) => self.dir.fail(&format!("cannot commit the journal: {e}")),
        }
    }
}
