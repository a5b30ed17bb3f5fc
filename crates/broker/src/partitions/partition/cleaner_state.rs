//! How far a log is compacted, and below which offset its tombstones may be removed (`docs/decisions/compaction.md`).

use std::time::Duration;

use chronik_metadata::image::RemovalBound;
use chronik_protocol::types::Offset;
use chronik_storage::compaction::CompactionResult;
use tokio::time::Instant;
use tracing::info;

use super::durable_log::DurableLog;

/// What a replica remembers between compactions while its log is open.
#[derive(Default)]
pub(super) struct CleanerState {
    /// The highest removal bound that this replica has read from the metadata.
    bound: RemovalBound,
    /// The offsets that the leader sends to followers. Compaction uses only these.
    offsets: RemovalOffsets,
    /// The log end offset at the last check, and the time at which a check first saw that offset.
    unchanged_since: Option<(Offset, Instant)>,
    /// The removal offset of the last compaction, or 0 if there was none.
    checked_below: Offset,
    /// The wall-clock time in milliseconds at which the next tombstone below `checked_below` expires.
    next_expiry_ms: i64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RemovalOffsets {
    /// The offset below which this log may lack tombstones, because the removal bound covers them.
    pub(super) removal_offset: Offset,
    /// The offset below which compaction may remove tombstones: the lower of `removal_offset` and the first dirty
    /// offset.
    pub(super) clean_offset: Offset,
}

impl CleanerState {
    pub(super) fn offsets(&self) -> RemovalOffsets {
        self.offsets
    }

    pub(super) fn raise_bound(&mut self, log: &DurableLog, bound: RemovalBound) {
        self.bound = self.bound.max(bound);
        self.update_offsets(log);
    }

    pub(super) fn update_offsets(&mut self, log: &DurableLog) {
        if self.bound.offset > 0 {
            let removal_offset = self.removal_offset(log);
            self.offsets = RemovalOffsets { removal_offset, clean_offset: removal_offset.min(first_dirty_offset(log)) };
        }
    }

    /// Returns the offset below which the removal bound covers this log. Any replica may have removed tombstones there.
    pub(super) fn removal_offset(&self, log: &DurableLog) -> Offset {
        let later_epoch = log.epochs().entries().iter().find(|entry| entry.epoch > self.bound.leader_epoch);
        self.bound.offset.min(later_epoch.map_or(log.log_end_offset(), |entry| entry.start_offset))
    }

    /// Returns the offset below which the log is known to be compacted, by this replica or by the one that it copied.
    pub(super) fn compacted_to(&self, log: &DurableLog) -> Offset {
        first_dirty_offset(log).max(self.removal_offset(log))
    }

    /// Returns whether compaction may have used the records from `offset` on to remove earlier records with the same
    /// key. `is_committed` is whether `offset` is below the high watermark.
    pub(super) fn may_have_used(&self, log: &DurableLog, offset: Offset, is_committed: bool) -> bool {
        offset < self.compacted_to(log) || is_committed && log.config().cleanup_policy.compact
    }

    /// Returns whether the log is open and these checks have seen no append for `segment.ms`.
    pub(super) fn check_idle(&mut self, log: &DurableLog) -> bool {
        let end = log.log_end_offset();
        let unchanged = self.unchanged_since.filter(|(offset, _)| *offset == end);
        let (_, since) = *self.unchanged_since.insert(unchanged.unwrap_or((end, Instant::now())));
        since.elapsed() >= Duration::from_millis(log.options().segment_ms.max(1).unsigned_abs()) && log.is_open()
    }

    /// Returns whether tombstones below `removal_offset` may have become removable since the last compaction.
    pub(super) fn has_due_tombstones(&self, removal_offset: Offset, now_ms: i64) -> bool {
        removal_offset > 0 && (removal_offset != self.checked_below || now_ms >= self.next_expiry_ms)
    }

    pub(super) fn record_compaction(&mut self, log: &DurableLog, removal_offset: Offset, result: CompactionResult) {
        let CompactionResult { first_dirty_offset, bytes_before, bytes_after, next_expiry_ms } = result;
        let (topic, partition) = log.name();
        assert!(log.is_open(), "the checkpoint entry of {topic}-{partition} may belong to another log");
        log.log_dir().checkpoints().set_first_dirty_offset(topic, partition, first_dirty_offset);
        self.checked_below = removal_offset;
        self.next_expiry_ms = next_expiry_ms;
        if bytes_before > 0 {
            info!(%topic, %partition, bytes_before, bytes_after, %first_dirty_offset, %removal_offset,
                "compacted the log");
        }
    }
}

pub(super) fn first_dirty_offset(log: &DurableLog) -> Offset {
    let (topic, index) = log.name();
    log.log_dir().checkpoints().first_dirty_offset(topic, index)
}
