//! Describes the end of a replica's log for a leader election.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_metadata::request::{LogSummary, LogTrust};
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset};

use super::Partition;

impl Partition {
    /// Returns whether this replica must leave the ISR and lose elections, because it is known to lack records. Does
    /// not take the state lock.
    pub(crate) fn is_ineligible(&self) -> bool {
        self.is_incomplete() && !is_injected(Fault::IncompleteReplicaLeads)
    }

    /// Returns whether there are signs that a crash has lost acknowledged records of this replica.
    pub(crate) fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed)
    }

    /// Ends the suspicion against a replica that is in the ISR. Blocks the calling thread.
    pub(crate) fn clear_suspect(&self) {
        let mut state = self.state.lock();
        if state.rejection.is_none() {
            state.log.clear_suspect();
            self.is_suspect.store(state.log.is_suspect(), Ordering::Relaxed);
        }
    }

    /// Flushes the log of a partition that needs a leader in `leader_epoch`, and describes it. `trust` applies unless
    /// the log is incomplete. Returns `None` if the replica is in another epoch, in which its log could still change,
    /// or if the flush fails. Blocks the calling thread.
    pub(crate) fn summarize(self: &Arc<Self>, leader_epoch: LeaderEpoch, trust: LogTrust) -> Option<LogSummary> {
        let mut state = self.state.lock();
        // A replica that is elected for its last records must not lose them in a crash.
        self.finish_syncs(&mut state);
        if state.log.synced_offset() < state.log.log_end_offset() && self.queue_sync(&mut state) {
            self.finish_syncs(&mut state);
        }
        let log = &state.log;
        let mut end_offset = state.log.log_end_offset();
        let is_flushed = log.synced_offset() >= end_offset && !self.dir.has_failed();
        if state.role.epoch() != leader_epoch || state.rejection.is_some() || !is_flushed {
            return None;
        }
        if !self.is_ineligible() {
            let trust = if trust == LogTrust::Crashed && log.is_suspect() { LogTrust::Incomplete } else { trust };
            return Some(LogSummary { trust, last_epoch: log.latest_epoch(), end_offset });
        }
        // Recovery keeps the end offset of a log whose last records are missing, so that offsets are not reused.
        for range in log.corrupt_ranges().iter().rev() {
            if range.to_offset >= end_offset {
                end_offset = end_offset.min(range.from_offset);
            }
        }
        let has_records = end_offset > log.log_start_offset();
        let (last_epoch, end_offset) =
            if has_records { (log.epoch_at(end_offset - 1), end_offset) } else { (LeaderEpoch::UNKNOWN, Offset(0)) };
        Some(LogSummary { trust: LogTrust::Incomplete, last_epoch, end_offset })
    }
}
