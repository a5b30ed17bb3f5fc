//! Makes a partition's records durable. Small batches wait for a commit of the journal, which all partitions share.
//! Other batches wait for an fsync of the log, and all appends that arrive while it runs share the next one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_config::FlushMode;
use chronik_env::task::Pool;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::Offset;
use chronik_storage::SyncTicket;
use parking_lot::MutexGuard;
use tokio::time::Instant;
use tracing::{error, warn};

use super::role::Role;
use super::transactions::first_unstable;
use super::{Partition, ProduceError, State};

/// How long the journal's thread waits for a partition's lock. Retention and compaction hold that lock during disk I/O,
/// which must not delay the other partitions.
const MAX_COMMIT_LOCK_WAIT: Duration = Duration::from_micros(500);

/// The state of a partition's fsync. Only one runs at a time, because the kernel may report a write error to only one
/// of two concurrent callers.
#[derive(Default)]
pub(super) enum SyncState {
    #[default]
    Idle,
    /// The fsync is waiting for an fsync thread. A caller that needs it finished runs it directly, because waiting
    /// could deadlock if the caller occupies that thread.
    Queued(SyncTicket),
    Running,
}

impl SyncState {
    /// Takes the queued fsync, if there is one, and changes the state to `Running`.
    fn take_queued(&mut self) -> Option<SyncTicket> {
        match std::mem::replace(self, SyncState::Running) {
            SyncState::Queued(ticket) => Some(ticket),
            other => {
                *self = other;
                None
            }
        }
    }
}

impl State {
    /// Returns whether `flush.mode` is `sync` and the log has records that are not durable.
    pub(super) fn awaits_durability(&self) -> bool {
        self.config.flush_mode == FlushMode::Sync && self.log.durable_offset() < self.log.log_end_offset()
    }

    /// Returns whether `flush.mode` is `sync` and the log has records that the journal cannot make durable.
    pub(super) fn needs_flush(&self) -> bool {
        self.config.flush_mode == FlushMode::Sync && self.log.needs_flush()
    }
}

impl Partition {
    /// Schedules the journal commit and the fsync that the appended records need. If the data directory has failed,
    /// fails the waiting produce requests instead.
    pub(super) fn make_durable(self: &Arc<Self>, state: &mut State) {
        if state.needs_flush() || state.log.should_sync() {
            self.schedule_sync(state);
        }
        if state.log.needs_commit() && !std::mem::replace(&mut state.awaits_commit, true) {
            self.group_commit.request(self.clone());
        }
    }

    /// Handles the end of the commit that [`Partition::make_durable`] requested.
    pub(in crate::partitions) fn on_commit(self: &Arc<Self>) {
        match self.state.try_lock_for(MAX_COMMIT_LOCK_WAIT) {
            Some(mut state) => self.apply_commit(&mut state),
            None => {
                let partition = self.clone();
                let apply = move || partition.apply_commit(&mut partition.state.lock());
                self.dir.tasks().run_on(Pool::Sync, Box::new(apply));
            }
        }
    }

    fn apply_commit(self: &Arc<Self>, state: &mut State) {
        state.awaits_commit = false;
        if self.dir.has_failed() {
            return state.produces.fail_all(&ProduceError::DirectoryFailed);
        }
        self.complete_commits(state);
        if state.awaits_durability() && !state.log.is_failed() {
            self.make_durable(state);
        }
    }

    /// Acknowledges the records that journal commits have made durable.
    pub(super) fn complete_commits(&self, state: &mut State) {
        state.log.complete_commits();
        self.on_flushed(state, state.log.durable_offset());
    }

    /// Schedules an fsync of the log. If one is already queued or running, it schedules the next one itself when it
    /// finishes. If the data directory has failed, fails the waiting produce requests instead.
    pub(super) fn schedule_sync(self: &Arc<Self>, state: &mut State) {
        if self.queue_sync(state) {
            let partition = self.clone();
            let is_new = matches!(&state.sync, SyncState::Queued(ticket) if ticket.has_new_segment());
            // An fsync that no acknowledgment waits for can cover whole segments, so appends must not queue behind it.
            let pool = if is_new && state.needs_flush() { Pool::NewSegments } else { Pool::Sync };
            self.dir.tasks().run_on(pool, Box::new(move || partition.run_queued_sync()));
        } else if self.dir.has_failed() {
            // The data directory is checked for failure after the attempt to queue the fsync, because it can fail at
            // any time. Otherwise a produce request could wait for an fsync that never runs.
            state.produces.fail_all(&ProduceError::DirectoryFailed);
        }
    }

    /// Queues an fsync if none is queued or running and the log has unflushed data. Returns whether it queued one.
    pub(super) fn queue_sync(&self, state: &mut State) -> bool {
        let deleted = matches!(state.rejection, Some(ProduceError::Deleted));
        if !matches!(state.sync, SyncState::Idle) || deleted || self.dir.has_failed() {
            return false;
        }
        match state.log.sync_ticket() {
            Some(ticket) => state.sync = SyncState::Queued(ticket),
            None => return false,
        }
        true
    }

    /// Runs the queued fsync unless another thread has taken it, and schedules the next one if more records were
    /// appended meanwhile.
    fn run_queued_sync(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if let Some(ticket) = state.sync.take_queued() {
            self.run_sync(&mut state, &ticket);
            if state.needs_flush() {
                self.schedule_sync(&mut state);
            }
        }
    }

    /// Runs an fsync with the state lock released, and then applies its result.
    fn run_sync(&self, state: &mut MutexGuard<'_, State>, ticket: &SyncTicket) {
        let started_at = Instant::now();
        // An fsync that no acknowledgment waits for can cover a whole segment, so its duration says little about the
        // disk. Neither does the first flush of a segment, which consists of many fsyncs.
        let is_awaited = state.needs_flush();
        let run = || match is_awaited {
            true if is_injected(Fault::SegmentNotSynced) => Ok(()),
            true if !ticket.has_new_segment() => self.dir.time_sync(|| ticket.run()),
            _ => ticket.run(),
        };
        let result = MutexGuard::unlocked(state, run);
        self.metrics.record_sync(started_at.elapsed());
        state.sync = SyncState::Idle;
        self.sync_finished.notify_all();
        match result {
            // Another log in the same directory has failed, so nothing more may be acknowledged.
            Ok(()) if self.dir.has_failed() => state.produces.fail_all(&ProduceError::DirectoryFailed),
            Ok(()) => {
                state.log.complete_sync(ticket);
                let durable = state.log.durable_offset();
                self.on_flushed(state, durable);
            }
            // The error is ignored because the files of a deleted topic may already be removed.
            Err(_) if matches!(state.rejection, Some(ProduceError::Deleted)) => {}
            Err(e) => {
                error!(topic = %self.topic, partition = %self.key.index, "fsync of the log failed: {e}");
                self.fail(state, &e.to_string());
            }
        }
    }

    /// Records on a leader that the local log is flushed up to `end`, which may advance the high watermark. With
    /// `flush.mode=async`, appended records count as flushed.
    pub(super) fn on_flushed(&self, state: &mut State, end: Offset) {
        if let Role::Leader(leader) = &mut state.role {
            let hwm_advanced = leader.on_flush(end.min(leader.log_end_offset()));
            self.on_progress(state, hwm_advanced);
        }
    }

    /// Completes the produce requests that can be acknowledged. If `hwm_advanced` is set, also publishes the high
    /// watermark and the last stable offset, and wakes waiting fetches.
    pub(super) fn on_progress(&self, state: &mut State, hwm_advanced: bool) {
        if hwm_advanced {
            // The high watermark is published before producers are acknowledged, so that a client can read a record as
            // soon as it is acknowledged.
            let high_watermark = state.role.high_watermark();
            self.assert_can_publish(state, high_watermark);
            state.log.advance_high_watermark(high_watermark);
            self.first_unstable.store(first_unstable(&state.log, high_watermark), Ordering::Release);
            self.high_watermark.store(high_watermark, Ordering::Release);
            while let Some((_, bytes)) = state.uncommitted_appends.front().filter(|(end, _)| *end <= high_watermark) {
                self.readable_bytes.store(*bytes, Ordering::Release);
                state.uncommitted_appends.pop_front();
            }
        }
        state.complete_delayed_produces();
        if hwm_advanced {
            self.watches.notify();
        }
    }

    /// Asserts that a new high watermark lies within the log and is not below the published one. Only a truncation
    /// lowers that.
    fn assert_can_publish(&self, state: &State, high_watermark: Offset) {
        let published = self.high_watermark.load(Ordering::Acquire);
        let start = state.log.log_start_offset();
        let end = state.log.log_end_offset();
        assert!(
            state.log.is_failed() || (start.max(published)..=end).contains(&high_watermark),
            "the high watermark of {}-{} cannot go from {published} to {high_watermark} in the log {start}..{end}",
            self.topic,
            self.key.index
        );
    }

    /// Marks the log and its data directory as failed after a write or fsync error. No partition in the directory
    /// acknowledges writes afterward.
    pub(super) fn fail(&self, state: &mut State, reason: &str) {
        state.log.mark_failed();
        state.rejection = Some(ProduceError::DirectoryFailed);
        self.dir.fail(reason);
        state.produces.fail_all(&ProduceError::DirectoryFailed);
    }

    /// Copies the recovery point, log start offset and high watermark to the in-memory checkpoints. The next checkpoint
    /// write persists them.
    pub(crate) fn checkpoint(&self) {
        // The lock prevents a concurrent truncation from leaving the checkpoint above the log end offset.
        let state = self.state.lock();
        let topic = self.topic.as_str();
        let index = self.key.index;
        let offsets = self.offsets();
        self.checkpoints.set_offsets(topic, index, state.log.synced_offset(), offsets.log_start);
        self.checkpoints.set_high_watermark(topic, index, offsets.high_watermark);
    }

    /// Copies the flushed part of the high watermark to the in-memory checkpoints, and returns whether that raised it.
    pub(crate) fn checkpoint_high_watermark(&self) -> bool {
        let topic = self.topic.as_str();
        let index = self.key.index;
        let checkpointed = self.checkpoints.high_watermark(topic, index);
        if self.offsets().high_watermark <= checkpointed {
            return false;
        }
        // The lock excludes a truncation and the deletion of the partition, which both change the entry.
        let state = self.state.lock();
        let high_watermark = state.role.high_watermark().min(state.log.durable_offset());
        let is_raised = high_watermark > checkpointed && state.rejection.is_none() && state.log.has_files();
        if is_raised {
            self.checkpoints.set_high_watermark(topic, index, high_watermark);
        }
        is_raised
    }

    /// Fsyncs the appended records on the calling thread, unless an fsync is already running.
    pub(crate) fn flush(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.log.checkpoint_epochs() {
            // A queued fsync covers only the writes that were scheduled before it was queued, so it would miss the new
            // leader epoch checkpoint. Finish that fsync first, so that a new one can be queued below.
            self.finish_syncs(&mut state);
        }
        self.queue_sync(&mut state);
        drop(state);
        self.run_queued_sync();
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
            self.queue_sync(&mut state);
            if !self.finish_sync(&mut state) {
                return matches!(state.rejection, Some(ProduceError::Deleted));
            }
        }
        if state.needs_flush() {
            self.schedule_sync(&mut state);
        }
        true
    }

    /// Rejects further appends, flushes the log and closes it. Returns whether all data is durable. If closing fails
    /// for lack of disk space or file descriptors, the partition accepts appends again and can be closed later. Blocks
    /// the calling thread.
    pub(crate) fn close(self: &Arc<Self>) -> bool {
        let mut state = self.state.lock();
        state.rejection.get_or_insert(ProduceError::Closed);
        let is_durable = self.flush_for_close(&mut state);
        if !is_durable {
            state.rejection = self.dir.has_failed().then_some(ProduceError::DirectoryFailed);
        }
        drop(state);
        if is_durable {
            self.watches.notify();
        }
        is_durable
    }

    /// Writes and flushes everything that closing the log would, but keeps the partition open, so that a following
    /// close is fast. Returns whether all data is durable. Blocks the calling thread.
    pub(crate) fn prepare_close(self: &Arc<Self>) -> bool {
        self.flush_for_close(&mut self.state.lock())
    }

    /// Waits until no fsync is queued or running. A queued fsync is run on the calling thread.
    pub(super) fn finish_syncs(&self, state: &mut MutexGuard<'_, State>) {
        while self.finish_sync(state) {}
    }

    /// Runs the queued fsync or waits for the running one. Returns `false` if there is neither.
    fn finish_sync(&self, state: &mut MutexGuard<'_, State>) -> bool {
        match state.sync.take_queued() {
            Some(ticket) => self.run_sync(state, &ticket),
            None if matches!(state.sync, SyncState::Idle) => return false,
            None => self.sync_finished.wait(state),
        }
        true
    }

    fn flush_for_close(self: &Arc<Self>, state: &mut MutexGuard<'_, State>) -> bool {
        self.finish_syncs(state);
        if matches!(state.rejection, Some(ProduceError::Deleted)) {
            return true;
        }
        if self.dir.has_failed() {
            return false;
        }
        match state.log.close() {
            Ok(()) => {
                let end = state.log.log_end_offset();
                self.on_flushed(state, end);
                true
            }
            Err(e) if state.log.is_failed() => {
                error!(topic = %self.topic, partition = %self.key.index, "cannot flush and close the log: {e}");
                self.fail(state, &e.to_string());
                false
            }
            Err(e) => {
                warn!(topic = %self.topic, partition = %self.key.index,
                    "cannot close the partition's log (for example, when unloading an idle partition); the log stays \
                     open and usable. Check free disk space and the open file limit: {e}");
                // The log stays open, and produce requests may still be waiting for an fsync.
                self.make_durable(state);
                false
            }
        }
    }
}
