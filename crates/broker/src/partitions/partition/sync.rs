//! How a partition's records come to the disk: an append asks for a sync once, and what is appended while it runs shares the next
//! one (group commit).

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_config::FlushMode;
use chronik_protocol::types::Offset;
use chronik_storage::SyncTicket;
use parking_lot::MutexGuard;
use tokio::time::Instant;
use tracing::{error, warn};

use super::role::Role;
use super::{Partition, ProduceError, State};

/// At most one sync at a time: a failed one is reported to one of two callers only.
#[derive(Default)]
pub(super) enum Sync {
    #[default]
    Idle,
    /// A thread is to run it. Who cannot wait for that, perhaps because it would have to be its own thread, takes it over.
    Queued(SyncTicket),
    Running,
}

impl Sync {
    /// The sync that nobody runs yet; it counts as running from now on.
    fn take_queued(&mut self) -> Option<SyncTicket> {
        match std::mem::replace(self, Sync::Running) {
            Sync::Queued(ticket) => Some(ticket),
            other => {
                *self = other;
                None
            }
        }
    }
}

impl State {
    /// Whether records wait for the disk that no sync covers yet, unless one is running.
    pub(super) fn awaits_sync(&self) -> bool {
        self.config.flush_mode == FlushMode::Sync && self.log.synced_offset() < self.log.log_end_offset()
    }
}

impl Partition {
    /// Starts a sync of what is appended unless one is running, which will look again when it ends. In a directory that has failed
    /// there is no sync to wait for.
    pub(super) fn sync_soon(self: &Arc<Self>, state: &mut State) {
        if self.queue_sync(state) {
            let partition = self.clone();
            self.dir.run_sync(Box::new(move || partition.run_queued_sync()));
        } else if self.dir.has_failed() {
            // Asked after, since it may fail at any time: who finds no sync is refused.
            state.produces.refuse(&ProduceError::DirectoryFailed);
        }
    }

    /// Whether there is a new sync to be run.
    pub(super) fn queue_sync(&self, state: &mut State) -> bool {
        let deleted = matches!(state.refusal, Some(ProduceError::Deleted));
        if !matches!(state.sync, Sync::Idle) || deleted || self.dir.has_failed() {
            return false;
        }
        match state.log.unsynced() {
            Some(ticket) => state.sync = Sync::Queued(ticket),
            None => return false,
        }
        true
    }

    /// Runs the sync that is queued, unless somebody has taken it over, and begins the next one if there is more to sync by then.
    fn run_queued_sync(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if let Some(ticket) = state.sync.take_queued() {
            self.run_sync(&mut state, &ticket);
            if state.awaits_sync() {
                self.sync_soon(&mut state);
            }
        }
    }

    /// Runs a sync, with the state unlocked meanwhile.
    fn run_sync(&self, state: &mut MutexGuard<'_, State>, ticket: &SyncTicket) {
        let began = Instant::now();
        // Even a panic must not leave the partition waiting for ever.
        let run = || catch_unwind(AssertUnwindSafe(|| ticket.run()));
        let result = MutexGuard::unlocked(state, run).unwrap_or_else(|_| Err(io::Error::other("the sync panicked")));
        self.metrics.synced(began.elapsed());
        state.sync = Sync::Idle;
        self.sync_ended.notify_all();
        match result {
            // Another log's failure is this directory's: nothing more is acknowledged.
            Ok(()) if self.dir.has_failed() => state.produces.refuse(&ProduceError::DirectoryFailed),
            Ok(()) => {
                state.log.synced(ticket);
                self.held(state, ticket.end_offset());
            }
            // The files of a deleted topic may be gone already.
            Err(_) if matches!(state.refusal, Some(ProduceError::Deleted)) => {}
            Err(e) => {
                error!(topic = %self.topic, partition = self.key.index, "sync failed: {e}");
                self.fail(state, &e.to_string());
            }
        }
    }

    /// This replica holds all below `end`.
    pub(super) fn held(&self, state: &mut State, end: Offset) {
        if let Role::Leader(leader) = &mut state.role {
            let moved = leader.held(end.min(leader.log_end_offset()));
            self.advanced(state, moved);
        }
    }

    /// More is held than was before, and the high watermark may have moved: answers who waited, wakes the fetches.
    pub(super) fn advanced(&self, state: &mut State, moved: bool) {
        if moved {
            // Before the answers: who is told that its record is there must find it.
            let high_watermark = state.role.high_watermark();
            self.high_watermark.store(high_watermark, Ordering::Release);
            while let Some((_, bytes)) = state.unheld.front().filter(|(end, _)| *end <= high_watermark) {
                self.readable_bytes.store(*bytes, Ordering::Release);
                state.unheld.pop_front();
            }
        }
        state.acknowledge();
        if moved {
            self.watches.tell();
        }
    }

    /// A write or a sync failed: neither this partition nor any other of the directory acknowledges anything from now on.
    pub(super) fn fail(&self, state: &mut State, reason: &str) {
        state.log.fail();
        state.refusal = Some(ProduceError::DirectoryFailed);
        self.dir.fail(reason);
        state.produces.refuse(&ProduceError::DirectoryFailed);
    }

    /// Notes how far the log is durable; on disk when the checkpoints are written next.
    pub(crate) fn checkpoint(&self) {
        // Under the lock, so that it is not cut off below what is noted.
        let state = self.state.lock();
        let (topic, index, offsets) = (self.topic.as_str(), self.key.index, self.offsets());
        self.checkpoints.note(topic, index, state.log.synced_offset(), offsets.log_start);
        self.checkpoints.note_high_watermark(topic, index, offsets.high_watermark);
    }

    /// Syncs what was appended, on this thread, unless a sync is running already.
    pub(crate) fn flush(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.log.checkpoint_epochs() {
            // One that has begun does not write them.
            self.end_syncs(&mut state);
        }
        self.queue_sync(&mut state);
        drop(state);
        self.run_queued_sync();
    }

    /// Refuses everything from now on and writes everything out. Whether all of it is durable; a log for which there is no
    /// room now goes on, and may be closed later. Blocks.
    pub(crate) fn close(self: &Arc<Self>) -> bool {
        let mut state = self.state.lock();
        state.refusal.get_or_insert(ProduceError::Closed);
        let is_durable = self.write_out_all(&mut state);
        if !is_durable {
            state.refusal = self.dir.has_failed().then_some(ProduceError::DirectoryFailed);
        }
        drop(state);
        if is_durable {
            self.watches.tell();
        }
        is_durable
    }

    /// Does what closing the log would, so that closing it has nothing left to do unless more is appended. Whether all is
    /// durable. Blocks.
    pub(crate) fn write_out(self: &Arc<Self>) -> bool {
        self.write_out_all(&mut self.state.lock())
    }

    /// Waits until no sync is queued or running; runs a queued one itself.
    pub(super) fn end_syncs(&self, state: &mut MutexGuard<'_, State>) {
        while !matches!(state.sync, Sync::Idle) {
            match state.sync.take_queued() {
                Some(ticket) => self.run_sync(state, &ticket),
                None => self.sync_ended.wait(state),
            }
        }
    }

    fn write_out_all(self: &Arc<Self>, state: &mut MutexGuard<'_, State>) -> bool {
        self.end_syncs(state);
        if matches!(state.refusal, Some(ProduceError::Deleted)) {
            return true;
        }
        if self.dir.has_failed() {
            return false;
        }
        match state.log.close() {
            Ok(()) => {
                let end = state.log.log_end_offset();
                self.held(state, end);
                true
            }
            Err(e) if state.log.is_failed() => {
                error!(topic = %self.topic, partition = self.key.index, "cannot close the log: {e}");
                self.fail(state, &e.to_string());
                false
            }
            Err(e) => {
                warn!(topic = %self.topic, partition = self.key.index, "cannot close the log now: {e}");
                // It goes on, and somebody may wait for what no sync covers yet.
                if state.awaits_sync() {
                    self.sync_soon(state);
                }
                false
            }
        }
    }
}
