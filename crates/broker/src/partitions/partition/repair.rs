//! Repairs one replica's log with records from other replicas.
//!
//! Corrupt bytes are overwritten in place, and lost segments are filled again. If a range cannot be repaired in place,
//! the replica truncates its log there and replicates the rest again (`docs/decisions/corruption.md`).

use chronik_protocol::batch::batch_headers;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{Condition, RepairVerdict, ReplicaHealth};
use chronik_storage::CorruptRange;
use tracing::{error, info, warn};

use super::durable_log::Truncation;
use super::repair_state::fetch_offset;
use super::{Partition, State};

impl Partition {
    /// Returns whether the log has corrupt or missing records. Does not take the state lock.
    pub(crate) fn has_corruption(&self) -> bool {
        !self.reader.corrupt_ranges().is_empty()
    }

    /// Returns the conditions of the log and the role, including the corruption that a read at `from` can meet.
    pub(crate) fn health_at(&self, from: Offset) -> ReplicaHealth {
        let state = self.state.lock();
        let is_corrupt = state.log.corrupt_ranges().iter().any(|range| range.to_offset >= from);
        let is_recoverable = state.repair.recoverable_ranges(&state.log).next().is_some();
        state.health().with(Condition::CorruptAhead, is_corrupt).with(Condition::Recoverable, is_recoverable)
    }

    /// Returns the corrupt ranges to repair, excluding those that the other replicas recently could not supply.
    pub(crate) fn ranges_to_repair(&self) -> Vec<CorruptRange> {
        let state = self.state.lock();
        if state.log.is_open() { state.repair.due_ranges(&state.log) } else { Vec::new() }
    }

    /// Records that no other replica can supply the range, which postpones the next repair attempt.
    pub(crate) fn mark_unrepairable(&self, range: CorruptRange, verdict: RepairVerdict) {
        if !self.change(|state| state.repair.record(&state.log, range, verdict)) {
            return;
        }
        let topic = &self.topic;
        let partition = self.key.index;
        let CorruptRange { from_offset, to_offset, .. } = range;
        match verdict {
            RepairVerdict::Rebuild => warn!(%topic, %partition, %from_offset, %to_offset,
                "corrupt or missing records cannot be repaired in place; this replica leaves the ISR and replicates \
                 them again"),
            RepairVerdict::Lost => error!(%topic, %partition, %from_offset, %to_offset,
                "corrupt or missing records cannot be repaired, because no other replica has them"),
        }
    }

    /// Returns the offset from which to fetch the corrupt `range` from another replica, and the leader epoch of the
    /// preceding record (-1 if unknown).
    pub(crate) fn repair_fetch_position(&self, range: &CorruptRange) -> (Offset, LeaderEpoch) {
        let state = self.state.lock();
        let from = fetch_offset(&state.log, range);
        (from, state.log.epoch_at(from - 1))
    }

    /// Writes batches from another replica over a corrupt range. Returns whether they match the range, or `None` if the
    /// repair cannot run now. Blocks the calling thread.
    ///
    /// Missing segments in the compacted part of the log are never restored. A later tombstone may already have been
    /// removed, and restoring the records would bring back the key that it deleted.
    pub(crate) fn repair(&self, range: &CorruptRange, batches: &[u8], now_ms: i64) -> Option<bool> {
        self.change(|State { log, markers, cleaner, .. }| {
            if range.is_missing() && range.from_offset < cleaner.compacted_to(log) {
                return Some(false);
            }
            let writable = log.writable().ok()?;
            if writable.has_unreliable_transactions() || batch_headers(batches).any(|batch| batch.is_transactional()) {
                self.published.withdraw_last_stable();
                markers.forget_check();
            }

            let repaired = writable.repair(range, batches, now_ms);
            if let Err(e) = &repaired {
                warn!(topic = %self.topic, partition = %self.key.index,
                    "cannot overwrite corrupt records with the copy from another replica; they remain corrupt: {e}");
                if log.is_failed() {
                    log.fail(&e.to_string());
                    // The last stable offset of a failed log would otherwise stay withdrawn.
                    self.published.store_last_stable(log, self.offsets().high_watermark);
                    self.published.watches().notify();
                }
            }
            repaired.ok()
        })
    }

    /// Returns the first offset of the first range that can be restored only by replicating it again.
    pub(crate) fn rebuild_offset(&self) -> Option<Offset> {
        let state = self.state.lock();
        state.repair.first_to_rebuild(&state.log).map(|range| range.from_offset)
    }

    /// Returns the first offset from `from` on that is in the log and is not known to be corrupt.
    pub(crate) fn next_intact_offset(&self, from: Offset) -> Option<Offset> {
        let skip = |offset: Offset, range: &CorruptRange| {
            if range.from_offset <= offset { offset.max(range.to_offset) } else { offset }
        };
        let offset = self.reader.corrupt_ranges().iter().fold(from.max(self.reader.log_start_offset()), skip);
        (offset < self.reader.log_end_offset()).then_some(offset)
    }

    /// Truncates the log to `offset`, so that this replica fetches the rest from the leader again. Does nothing unless
    /// it is a follower that cannot be elected. The caller must have checked that the leader in `metadata` can read the
    /// records below `confirmed_end`. Blocks the calling thread.
    pub(crate) fn maybe_rebuild(
        &self,
        (offset, confirmed_end): (Offset, Offset),
        node_id: BrokerId,
        metadata: &chronik_metadata::Partition,
        max_lag_ms: i64,
    ) {
        let mut state = self.state.lock();
        if !state.role.can_discard(node_id, metadata, max_lag_ms) || !state.log.is_open() {
            return;
        }
        let topic = &self.topic;
        let partition = self.key.index;
        let offset = offset.max(state.log.log_start_offset());
        // The leader may have other records at the offsets that are not known to be committed.
        let save_from = confirmed_end.min(state.role.high_watermark()).max(offset);
        match self.truncate(&mut state, Truncation::To(offset), Some(save_from)) {
            Ok(()) => info!(%topic, %partition, %offset,
                "truncated the log at records that cannot be repaired in place; replicating the rest from the leader"),
            Err(reason) => warn!(%topic, %partition, %offset,
                "cannot truncate the log at records that cannot be repaired in place; retrying: {reason}"),
        }
    }
}
