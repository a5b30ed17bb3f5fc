//! Makes a partition's records durable. Batches wait for a commit of the journal, which all partitions share. In a busy
//! partition, they wait for an fsync of the log instead, and all appends that arrive while it runs share the next one.

use std::sync::Arc;
use std::time::Duration;

use chronik_env::task::Pool;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_replication::ReplicaHealth;
use chronik_storage::Log;
use parking_lot::MutexGuard;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::{Partition, State};
use crate::log_dir::CommitListener;

/// How long the journal's thread waits for a partition's lock. Rolls and compaction hold that lock during disk I/O,
/// which must not delay the other partitions.
const MAX_COMMIT_LOCK_WAIT: Duration = Duration::from_micros(500);

impl CommitListener for Partition {
    fn on_commit(self: Arc<Self>) {
        if let Some(mut state) = self.state.try_lock_for(MAX_COMMIT_LOCK_WAIT) {
            return self.apply_commit(&mut state);
        }
        let partition = self.clone();
        let apply = move || partition.apply_commit(&mut partition.state.lock());
        self.log_dir.data_dir().tasks().run_on(Pool::Sync, Box::new(apply));
    }
}

impl Partition {
    /// Fsyncs the appended records on the calling thread, unless an fsync is already running. Returns whether it
    /// has started an fsync.
    pub(crate) fn flush(self: &Arc<Self>) -> bool {
        self.flush_unless(|_| false)
    }

    /// Like [`Partition::flush`], but skips a log that the next checkpoint of the journal flushes anyway.
    pub(crate) fn flush_unless_journaled(self: &Arc<Self>) -> bool {
        self.flush_unless(|log| log.synced_offset() < log.durable_offset())
    }

    fn flush_unless(self: &Arc<Self>, can_wait: fn(&Log) -> bool) -> bool {
        let mut state = self.state.lock();
        if state.log.checkpoint_epochs() {
            // A running fsync covers only the writes that were scheduled before it started, so it would miss the new
            // leader epoch checkpoint. Finish that fsync first, so that a new one can be queued below.
            self.finish_syncs(&mut state);
        } else if can_wait(&state.log) {
            return false;
        }
        let is_started = state.log.queue_sync().is_some();
        self.run_queued_sync(&mut state);
        is_started
    }

    /// Starts an fsync of the segment files if the flush settings require one. Does not wait for it.
    pub(crate) fn start_flush(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.log.is_sync_due() {
            self.schedule_sync(&mut state);
        }
    }

    /// Returns how long a follower should wait before [`Partition::start_flush`], so that its next fetch is larger.
    /// Returns `None` if the partition is not busy.
    pub(crate) fn sync_delay(&self) -> Option<Duration> {
        let log = &self.state.lock().log;
        log.is_busy().then(|| log.sync_delay())
    }

    /// Waits until all appended records are durable if `flush.mode` is `sync`. A follower calls this before its next
    /// fetch. It commits the journal on the calling thread, which avoids two thread switches.
    pub(crate) fn wait_until_durable(self: &Arc<Self>) {
        let mut state = self.state.lock();
        while !self.log_dir.has_failed() && state.log.is_open() {
            state.log.complete_commits();
            self.publish_durable(&mut state);
            if !state.log.awaits_durability() {
                return;
            }
            if state.log.needs_commit() {
                MutexGuard::unlocked(&mut state, || self.log_dir.committer().commit_for_fetcher());
            } else {
                state.log.queue_sync();
                self.finish_syncs(&mut state);
            }
        }
    }

    /// Flushes the log of a partition that needs a leader in `leader_epoch`, and calls `describe` with it. Returns
    /// `None` if the replica is in another epoch, in which its log could still change, or if the flush fails. Blocks
    /// the calling thread.
    pub(crate) fn flush_for_election<R>(
        &self,
        leader_epoch: LeaderEpoch,
        describe: impl FnOnce(&Log, ReplicaHealth) -> R,
    ) -> Option<R> {
        let mut state = self.state.lock();
        // A replica that is elected for its last records must not lose them in a crash.
        self.finish_syncs(&mut state);
        if state.log.synced_offset() < state.log.log_end_offset() && state.log.queue_sync().is_some() {
            self.finish_syncs(&mut state);
        }
        let log = &state.log;
        let is_flushed = log.synced_offset() >= log.log_end_offset() && !self.log_dir.has_failed();
        (is_flushed && log.is_open() && state.role.epoch() == leader_epoch).then(|| describe(log, state.health()))
    }

    /// Copies the recovery point, log start offset and high watermark to the in-memory checkpoints. The next checkpoint
    /// write persists them.
    pub(crate) fn checkpoint(&self) {
        // The lock prevents a concurrent truncation from leaving the checkpoint above the log end offset.
        let state = self.state.lock();
        let topic = self.topic.as_str();
        let index = self.key.index;
        let offsets = self.offsets();
        // The reader's offset has passed the segments that are being unlinked, which recovery must not count as lost.
        let log_start = if state.log.is_failed() { offsets.log_start } else { self.reader.log_start_offset() };
        self.log_dir.checkpoints().set_offsets(topic, index, state.log.synced_offset(), log_start);
        self.log_dir.checkpoints().set_high_watermark(topic, index, offsets.high_watermark);
    }

    /// Copies the flushed part of the high watermark to the in-memory checkpoints, and returns whether that raised it.
    pub(crate) fn checkpoint_high_watermark(&self) -> bool {
        let topic = self.topic.as_str();
        let index = self.key.index;
        let checkpointed = self.log_dir.checkpoints().high_watermark(topic, index);
        if self.offsets().high_watermark <= checkpointed {
            return false;
        }
        // The lock excludes a truncation and the deletion of the partition, which both change the entry.
        let state = self.state.lock();
        let high_watermark = state.role.high_watermark().min(state.log.durable_offset());
        let is_raised = high_watermark > checkpointed && state.log.is_open() && state.log.has_files();
        if is_raised {
            self.log_dir.checkpoints().set_high_watermark(topic, index, high_watermark);
        }
        is_raised
    }

    /// Schedules an fsync for a checkpoint of the journal, and returns the offset that it must reach.
    pub(in crate::partitions) fn start_checkpoint(self: &Arc<Self>) -> Offset {
        let mut state = self.state.lock();
        self.schedule_sync(&mut state);
        state.log.log_end_offset()
    }

    /// Blocks until the segment files are flushed up to `end`, and returns `false` if that fails. A deleted partition
    /// needs no flush.
    pub(in crate::partitions) fn finish_checkpoint(self: &Arc<Self>, end: Offset) -> bool {
        let mut state = self.state.lock();
        // A truncation flushes the log before it lowers the log end offset.
        while state.log.synced_offset() < end.min(state.log.log_end_offset()) {
            state.log.queue_sync();
            if !self.finish_sync(&mut state) {
                return state.log.is_deleted();
            }
        }
        if state.log.awaits_sync() {
            self.schedule_sync(&mut state);
        }
        true
    }

    /// Rejects further appends, flushes the log and closes it. Returns whether all data is durable. If closing fails
    /// for lack of disk space or file descriptors, the partition accepts appends again and can be closed later. Blocks
    /// the calling thread.
    pub(crate) fn close(self: &Arc<Self>) -> bool {
        let mut state = self.state.lock();
        state.log.begin_close();
        let is_durable = self.flush_for_close(&mut state);
        if is_durable {
            self.published.watches().notify();
        } else {
            state.log.cancel_close();
        }
        is_durable
    }

    /// Writes and flushes everything that closing the log would, but keeps the partition open, so that a following
    /// close is fast. Returns whether all data is durable. Blocks the calling thread.
    pub(crate) fn prepare_close(self: &Arc<Self>) -> bool {
        self.flush_for_close(&mut self.state.lock())
    }

    /// Schedules the journal commit and the fsync that the appended records need. If the data directory has failed,
    /// fails the waiting produce requests instead.
    pub(super) fn make_durable(self: &Arc<Self>, state: &mut State) {
        if state.log.is_sync_due() {
            self.schedule_paced_sync(state);
        }
        if state.log.queue_commit() {
            self.log_dir.committer().request(self.clone());
        }
    }

    /// Schedules an fsync of the log. If one is already queued or running, it schedules the next one itself when it
    /// finishes. If the data directory has failed, fails the waiting produce requests instead.
    pub(super) fn schedule_sync(self: &Arc<Self>, state: &mut State) {
        if let Some(pool) = state.log.queue_sync() {
            let partition = self.clone();
            let run = move || partition.run_queued_sync(&mut partition.state.lock());
            self.log_dir.data_dir().tasks().run_on(pool, Box::new(run));
        } else if !state.log.check_dir() {
            // The data directory is checked for failure after the attempt to queue the fsync, because it can fail at
            // any time. Otherwise a produce request could wait for an fsync that never runs.
            self.publish(state);
        }
    }

    /// Schedules an fsync now, or after the log has had time to collect more records.
    fn schedule_paced_sync(self: &Arc<Self>, state: &mut State) {
        let delay = state.log.sync_delay();
        if delay.is_zero() {
            self.schedule_sync(state);
        } else if !state.log.set_sync_timer(true) {
            debug!(key = ?self.key, ?delay, "delaying the fsync of a busy log");
            let partition = self.clone();
            let timer = async move {
                sleep(delay).await;
                let retry = |state: &mut State| {
                    state.log.set_sync_timer(false);
                    partition.make_durable(state);
                };
                partition.state.with(retry).await;
            };
            self.log_dir.data_dir().tasks().spawn_on(self.key.index.0 as usize, Box::pin(timer));
        }
    }

    /// Waits until no fsync is queued or running. A queued fsync is run on the calling thread.
    pub(super) fn finish_syncs(&self, state: &mut MutexGuard<'_, State>) {
        while self.finish_sync(state) {}
    }

    /// Runs the queued fsync or waits for the running one. Returns `false` if there is neither.
    fn finish_sync(&self, state: &mut MutexGuard<'_, State>) -> bool {
        let is_syncing = state.log.is_syncing();
        if is_syncing && !self.run_sync(state) {
            self.sync_finished.wait(state);
        }
        is_syncing
    }

    /// Runs the queued fsync unless another thread has taken it, and schedules the next one if more records were
    /// appended meanwhile.
    fn run_queued_sync(self: &Arc<Self>, state: &mut MutexGuard<'_, State>) {
        if self.run_sync(state) && state.log.awaits_sync() {
            self.schedule_paced_sync(state);
        }
    }

    /// Runs the queued fsync with the state lock released, and applies its result. Returns `false` if none is queued.
    fn run_sync(&self, state: &mut MutexGuard<'_, State>) -> bool {
        let Some(ticket) = state.log.begin_sync() else { return false };
        let started_at = Instant::now();
        // An fsync that no acknowledgment waits for can cover a whole segment, so its duration says little about the
        // disk. Neither does a flush of a new segment or a producer snapshot, which consists of several fsyncs.
        let is_awaited = state.log.awaits_sync();
        let run = || match is_awaited {
            true if is_injected(Fault::SegmentNotSynced) => Ok(()),
            true if !ticket.has_new_segment() && !ticket.has_aux_files() => {
                self.log_dir.data_dir().time_sync(|| ticket.run())
            }
            _ => ticket.run(),
        };
        let result = MutexGuard::unlocked(state, run);
        self.log_dir.metrics().record_sync(started_at.elapsed());

        self.sync_finished.notify_all();
        match state.log.end_sync(&ticket, result) {
            true => self.publish_durable(state),
            false => self.publish(state),
        }
        true
    }

    /// Handles the end of the commit that [`Partition::make_durable`] requested.
    fn apply_commit(self: &Arc<Self>, state: &mut State) {
        state.log.dequeue_commit();
        if !state.log.check_dir() {
            return self.publish(state);
        }
        state.log.complete_commits();
        self.publish_durable(state);
        if state.log.awaits_durability() && !state.log.is_failed() {
            self.make_durable(state);
        }
    }

    /// Acknowledges the records that have become durable.
    fn publish_durable(&self, state: &mut State) {
        state.role.on_flush(state.log.durable_offset());
        self.publish(state);
    }

    fn flush_for_close(self: &Arc<Self>, state: &mut MutexGuard<'_, State>) -> bool {
        self.finish_syncs(state);
        let State { log, role, .. } = &mut **state;
        if log.is_deleted() || self.log_dir.has_failed() {
            return log.is_deleted();
        }
        let is_durable = log.flush_all();
        if is_durable {
            role.on_flush(log.log_end_offset());
        } else if !log.is_failed() {
            // The log stays open, and produce requests may still be waiting for an fsync.
            self.make_durable(state);
        }
        self.publish(state);
        is_durable
    }
}
