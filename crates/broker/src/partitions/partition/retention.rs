//! Deletes records from the start of a partition's log, by time and size retention or for a DeleteRecords request.

use std::sync::atomic::Ordering;

use chronik_protocol::types::Offset;
use chronik_storage::RetentionResult;
use tracing::{error, warn};

use super::{Partition, State};

impl Partition {
    /// Advances the log start offset for DeleteRecords. The new offset is already durable in the metadata log. Blocks
    /// the calling thread.
    pub(crate) fn advance_log_start(&self, offset: Offset, now_ms: i64) {
        let mut state = self.state.lock();
        if offset > state.log.log_end_offset() && !state.role.is_leader() {
            // This follower's log ends before the new log start offset, so the log is reset to be empty at that offset.
            // Otherwise, if this replica became the leader, it would append new records at offsets that count as
            // deleted.
            let reset = self.truncate(&mut state, offset, |log| log.truncate_fully_and_start_at(offset, now_ms));
            if let Err(reason) = reset {
                warn!(topic = %self.topic, partition = self.key.index, "cannot reset the follower's log to the new log start offset: {reason}");
            }
        }
        state.log.advance_log_start(offset);
        self.publish_log_start(&state);
    }

    pub(super) fn publish_log_start(&self, state: &State) {
        let log_start = state.log.log_start_offset();
        if self.log_start.swap(log_start, Ordering::AcqRel) != log_start {
            self.watches.notify();
        }
    }

    /// Deletes the segments that exceed the retention limits or lie below the log start offset. Returns the number of
    /// bytes freed.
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

    /// Deletes the next group of segments below offset `end` that exceed the retention limits or lie below the log
    /// start offset. Returns `None` if no segment was deleted.
    pub(super) fn retention_step(&self, now_ms: i64, end: Offset) -> Option<RetentionResult> {
        let mut state = self.state.lock();
        if state.rejection.is_some() {
            return None;
        }
        let retained = self.delete_expired_segments(&mut state, now_ms, end);
        self.publish_log_start(&state);
        match retained {
            Ok(retained) => Some(retained).filter(|retained| retained.removed_segments > 0),
            Err(e) => {
                error!(topic = %self.topic, partition = self.key.index, "cannot apply retention to the log: {e}");
                if state.log.is_failed() {
                    self.fail(&mut state, &e);
                }
                None
            }
        }
    }

    fn delete_expired_segments(&self, state: &mut State, now_ms: i64, end: Offset) -> Result<RetentionResult, String> {
        if state.log.is_retention_due(now_ms, end).map_err(|e| e.to_string())? {
            self.mark_unclean(state).map_err(|e| e.to_string())?;
        }
        state.log.trim_memory(now_ms).map_err(|e| e.to_string())?;
        state.log.apply_retention(now_ms, end).map_err(|e| e.to_string())
    }

    /// Returns the wall-clock time in milliseconds at which the oldest segment expires. Returns `None` if that segment
    /// has no record timestamps, because its age is then tracked only while the log is open.
    pub(crate) fn oldest_expires_ms(&self) -> Option<i64> {
        // After an error, `i64::MIN` makes every retention run check the log.
        self.state.lock().log.oldest_expires_ms().unwrap_or(Some(i64::MIN))
    }
}
