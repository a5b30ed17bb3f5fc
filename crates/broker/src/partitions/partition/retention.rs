//! Deletes records from the start of a partition's log, by time and size retention or for a DeleteRecords request.
//!
//! The replicas of a replicated partition delete only below the log start offset in the metadata, and the leader
//! proposes that offset (`docs/decisions/corruption.md`).

use std::sync::Arc;

use chronik_metadata::Image;
use chronik_metadata::request::ChangeLogStart;
use chronik_protocol::types::{Offset, PartitionKey};
use chronik_replication::Consequence;
use chronik_storage::RetentionResult;
use tracing::{error, warn};

use super::durable_log::Truncation;
use super::{Partition, State};

impl Partition {
    /// Advances the log start offset to one that is committed in the metadata log. Blocks the calling thread.
    pub(crate) fn advance_log_start(&self, offset: Offset, now_ms: i64) {
        let mut state = self.state.lock();
        state.log.commit_start(offset);
        // If a follower whose log ends earlier became the leader, it would append at offsets that count as deleted.
        if offset > state.log.log_end_offset()
            && !state.role.is_leader()
            && let Err(reason) = self.truncate(&mut state, Truncation::Reset { at: offset, now_ms }, None)
        {
            warn!(topic = %self.topic, partition = %self.key.index,
                "cannot reset the follower's log to the new log start offset: {reason}");
        }
        let State { log, role, .. } = &mut *state;
        log.advance_log_start(offset);
        role.on_log_start(log.log_start_offset());
        self.publish(&mut state);
    }

    /// Returns the committed offset below which the log has no unreported marker, and limits retention to it.
    ///
    /// A replica that started its log after such a marker would write it again as the leader, and so end the producer's
    /// next transaction.
    pub(crate) fn limit_deletion(&self, latest_image: &dyn Fn() -> Arc<Image>) -> Offset {
        let State { log, role, markers, .. } = &mut *self.state.lock();
        markers.limit_deletion(log, &latest_image(), role.high_watermark())
    }

    /// Returns the change of the metadata's log start offset that retention requires, or `None` if there is none or
    /// this broker does not lead a replicated partition. Blocks the calling thread.
    pub(crate) fn log_start_proposal(&self, now_ms: i64) -> Option<ChangeLogStart> {
        let state = self.state.lock();
        let State { log, role, markers, .. } = &*state;
        let leads_replicas = role.has_other_replicas() && role.is_leader() && log.is_open();
        if !leads_replicas || state.health().requires(Consequence::ProposeNoRetention) {
            return None;
        }
        let PartitionKey { topic_id, index: partition } = self.key;
        let offset = log
            .start_after_retention(now_ms, role.high_watermark().min(markers.deletion_limit()))
            .inspect_err(|e| error!(topic = %self.topic, %partition, "cannot apply retention to the log: {e}"))
            .ok()?;
        let leader_epoch = role.epoch();
        (offset > log.committed_start()).then_some(ChangeLogStart { topic_id, partition, offset, leader_epoch })
    }

    /// Deletes the segments that lie below the log start offset. The only replica of a partition, and a replica on a
    /// full disk, also delete those that exceed the retention limits. Returns the number of bytes freed.
    pub(crate) fn apply_retention(&self, now_ms: i64) -> u64 {
        let mut freed_bytes = 0;
        // Records that are appended in the meantime are left for the next retention run.
        let end = self.offsets().high_watermark;
        while let Some(retained) = self.retention_step(now_ms, end) {
            freed_bytes += retained.removed_bytes;
        }
        freed_bytes
    }

    /// Deletes the next group of segments below offset `end` for [`Partition::apply_retention`]. Returns `None` if no
    /// segment was deleted.
    pub(super) fn retention_step(&self, now_ms: i64, end: Offset) -> Option<RetentionResult> {
        let deletion = self.change(|State { log, role, markers, .. }| {
            log.check_open().ok()?;
            // A node with a full disk cannot wait for the metadata, or until its markers are reported, because it may
            // be unable to store a new entry.
            let is_full = self.log_dir.data_dir().health().is_full();
            let applies_limits = !role.has_other_replicas() || (is_full && !self.has_corruption());
            let limit = if is_full { Offset::MAX } else { markers.deletion_limit() };
            // A truncation may have lowered the high watermark since `end` was read.
            let end = end.min(role.high_watermark()).min(limit);
            if log.has_unreliable_transactions() {
                // The next call may rebuild the transaction state.
                self.published.withdraw_last_stable();
            }

            let detached = log.detach_segments(end, applies_limits, role.has_other_replicas(), now_ms);
            detached.inspect_err(|e| log.handle_retention_error(e)).ok()?
        })?;

        // The files are unlinked and closed without the lock, so that appends continue.
        deletion.run();
        self.change(|state| state.log.complete_deletion(&deletion))
    }

    /// Returns the wall-clock time in milliseconds at which the oldest segment expires. Returns `None` if that segment
    /// has no record timestamps, because its age is then tracked only while the log is open.
    pub(crate) fn oldest_expires_ms(&self) -> Option<i64> {
        // After an error, `i64::MIN` makes every retention run check the log.
        self.state.lock().log.oldest_expires_ms().unwrap_or(Some(i64::MIN))
    }
}
