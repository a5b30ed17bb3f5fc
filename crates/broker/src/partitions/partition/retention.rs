//! Deletes records from the start of a partition's log, by time and size retention or for a DeleteRecords request.
//!
//! The replicas of a replicated partition delete only below the log start offset in the metadata, and the leader
//! proposes that offset (decision 0044).

use std::sync::atomic::Ordering;

use chronik_metadata::request::ChangeLogStart;
use chronik_protocol::types::Offset;
use chronik_storage::RetentionResult;
use tracing::{error, warn};

use super::{Partition, State};

impl Partition {
    /// Returns the log start offset in the last applied metadata.
    pub(crate) fn committed_start(&self) -> Offset {
        self.committed_start.load(Ordering::Acquire)
    }

    /// Advances the log start offset to one that is committed in the metadata log. Blocks the calling thread.
    pub(crate) fn advance_log_start(&self, offset: Offset, now_ms: i64) {
        let mut state = self.state.lock();
        self.committed_start.fetch_max(offset, Ordering::AcqRel);
        if offset > state.log.log_end_offset() && !state.role.is_leader() {
            // This follower's log ends before the new log start offset, so the log is reset to be empty at that offset.
            // Otherwise, if this replica became the leader, it would append new records at offsets that count as
            // deleted.
            let reset = self.reset_log(&mut state, offset, None, now_ms);
            if let Err(reason) = reset {
                warn!(topic = %self.topic, partition = %self.key.index, "cannot reset the follower's log to the new log start offset: {reason}");
            }
        }
        state.log.advance_log_start(offset);
        // The high watermark is published first, so that other threads never see it below the log start offset.
        let log_start = state.log.log_start_offset();
        if state.role.on_log_start(log_start) {
            self.on_progress(&mut state, true);
        }
        self.publish_log_start(&state);
    }

    pub(super) fn publish_log_start(&self, state: &State) {
        self.publish_completeness(state);
        self.publish_last_stable(state);
        let log_start = state.log.log_start_offset();
        if self.log_start.swap(log_start, Ordering::AcqRel) != log_start {
            self.watches.notify();
        }
    }

    /// Returns the change of the metadata's log start offset that retention requires, or `None` if there is none or
    /// this broker does not lead a replicated partition. Blocks the calling thread.
    pub(crate) fn log_start_proposal(&self, now_ms: i64) -> Option<ChangeLogStart> {
        let state = self.state.lock();
        if !state.has_other_replicas || !state.role.is_leader() || state.rejection.is_some() || self.is_incomplete() {
            return None;
        }
        let topic_id = self.key.topic_id;
        let partition = self.key.index;
        let end = state.role.high_watermark().min(state.markers.deletion_limit.unwrap_or(Offset::MAX));
        let offset = state.log.start_after_retention(now_ms, end);
        let offset = offset
            .inspect_err(|e| error!(topic = %self.topic, %partition, "cannot apply retention to the log: {e}"))
            .ok()?;
        let leader_epoch = Some(state.role.epoch());
        (offset > self.committed_start()).then_some(ChangeLogStart { topic_id, partition, offset, leader_epoch })
    }

    /// Deletes the segments that lie below the log start offset. The only replica of a partition, and a replica on a
    /// full disk, also delete those that exceed the retention limits. Returns the number of bytes freed.
    pub(crate) fn apply_retention(&self, now_ms: i64) -> u64 {
        let mut freed_bytes = 0;
        // The lock is released between deletions so that appends can proceed. Only segments below the current high
        // watermark are considered, so records appended in the meantime are left for the next retention run.
        let end = self.offsets().high_watermark;
        while let Some(retained) = self.retention_step(now_ms, end) {
            freed_bytes += retained.removed_bytes;
        }
        freed_bytes
    }

    /// Deletes the next group of segments below offset `end` for [`Partition::apply_retention`]. Returns `None` if no
    /// segment was deleted.
    pub(super) fn retention_step(&self, now_ms: i64, end: Offset) -> Option<RetentionResult> {
        let mut state = self.state.lock();
        if state.rejection.is_some() {
            return None;
        }
        // A truncation may have lowered the high watermark since `end` was read.
        let end = end.min(state.role.high_watermark());
        let retained = self.delete_expired_segments(&mut state, now_ms, end);
        // The segments that a failed log could not delete are readable again after a restart.
        if !state.log.is_failed() {
            self.publish_log_start(&state);
        }
        match retained {
            Ok(retained) => Some(retained).filter(|retained| retained.removed_segments > 0),
            Err(e) => {
                error!(topic = %self.topic, partition = %self.key.index, "cannot apply retention to the log: {e}");
                if state.log.is_failed() {
                    self.fail(&mut state, &e);
                }
                None
            }
        }
    }

    fn delete_expired_segments(&self, state: &mut State, now_ms: i64, end: Offset) -> Result<RetentionResult, String> {
        // A node with a full disk cannot wait for the metadata, because it may be unable to store a new entry.
        let applies_limits = !state.has_other_replicas || (self.dir.health().is_full() && !self.has_corruption());
        // For the same reason, it cannot wait until its markers are reported.
        let end =
            state.markers.deletion_limit.filter(|_| !self.dir.health().is_full()).map_or(end, |limit| end.min(limit));
        // Only `delete_below_start` deletes an active segment whose records were all deleted, so it runs first.
        let has_deleted_records = state.log.segments_below_start() > 0;
        let applies_limits = applies_limits && !has_deleted_records;
        if has_deleted_records
            || applies_limits && state.log.is_retention_due(now_ms, end).map_err(|e| e.to_string())?
        {
            self.mark_unclean(state).map_err(|e| e.to_string())?;
            if state.has_other_replicas {
                self.announce_deletion(match applies_limits {
                    true => state.log.start_after_retention(now_ms, end).map_err(|e| e.to_string())?,
                    false => state.log.log_start_offset(),
                });
            }
        }
        if state.log.has_unreliable_transactions() {
            // The next call may rebuild the transaction state.
            self.withdraw_last_stable();
        }
        state.log.trim_memory(now_ms).map_err(|e| e.to_string())?;
        let deleted =
            if applies_limits { state.log.apply_retention(now_ms, end) } else { state.log.delete_below_start(now_ms) };
        deleted.map_err(|e| e.to_string())
    }

    /// Checkpoints `log_start` if it is above the committed log start offset, as it can be on a full disk or during an
    /// upgrade. Call this before segments are deleted up to it, because after a crash they would otherwise count as
    /// lost.
    pub(super) fn announce_deletion(&self, log_start: Offset) {
        if log_start <= self.committed_start() {
            return;
        }
        let topic = self.topic.as_str();
        let index = self.key.index;
        self.checkpoints.set_offsets(topic, index, self.checkpoints.get(topic, index).recovery_point, log_start);
        // The deletion proceeds after an error, because it may free the space that the write needs.
        let _ = self.checkpoints.write();
    }

    /// Returns the wall-clock time in milliseconds at which the oldest segment expires. Returns `None` if that segment
    /// has no record timestamps, because its age is then tracked only while the log is open.
    pub(crate) fn oldest_expires_ms(&self) -> Option<i64> {
        // After an error, `i64::MIN` makes every retention run check the log.
        self.state.lock().log.oldest_expires_ms().unwrap_or(Some(i64::MIN))
    }
}
