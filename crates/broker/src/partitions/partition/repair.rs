//! Repairs one replica's log with records from other replicas.
//!
//! Corrupt bytes are overwritten in place, and lost segments are filled again. If a range cannot be repaired in place,
//! the replica truncates its log there and replicates the rest again (decision 0044).

use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::RepairVerdict;
use chronik_storage::{CorruptRange, Log, ReadError};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::role::{Role, assignment};
use super::{Partition, State, batch_headers};

/// Number of bytes that the scrubber reads per step.
const SCRUB_READ_BYTES: usize = 1 << 20;
/// Delay before repair in place is retried for a range that no other replica could supply.
const REPAIR_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// What a replica knows about the corrupt ranges of its log. The state is not stored, because recovery and the next
/// repair attempt derive it from the ranges again.
pub(super) struct RepairState {
    /// The offset below which recovery found the corrupt ranges, or 0 if it found none or the log is the only copy.
    found_below: Offset,
    /// Whether recovery found the end of the log to be unreadable. The log's last leader epochs may then be missing.
    has_lost_end: bool,
    /// The ranges that no other replica could supply, each with the last attempt.
    verdicts: Vec<(CorruptRange, RepairVerdict, Attempt)>,
}

/// A failed attempt to repair a range.
struct Attempt {
    at: Instant,
    fetch_offset: Offset,
}

impl RepairState {
    /// Creates the state of a log that has just been opened.
    pub(super) fn new(log: &Log) -> Self {
        let found_below = log.options().replica.and_then(|_| live_ranges(log).map(|range| range.to_offset).max());
        RepairState {
            found_below: found_below.unwrap_or(Offset(0)),
            has_lost_end: found_below == Some(log.log_end_offset()),
            verdicts: Vec::new(),
        }
    }

    /// Computes the value of [`Partition::is_incomplete`].
    pub(super) fn is_incomplete(&self, log: &Log) -> bool {
        let is_lost_file = |range: &CorruptRange| match range.is_missing() {
            true => range.to_offset <= self.found_below,
            false => self.has_lost_end && range.to_offset == self.found_below,
        };
        let counts = |range: CorruptRange| {
            self.verdict(&range).map_or_else(|| is_lost_file(&range), |verdict| verdict == RepairVerdict::Rebuild)
        };
        live_ranges(log).any(counts) && !is_injected(Fault::ReplicaLossUnnoticed)
    }

    /// Returns whether the producer state may lack batches that another replica has, because recovery could not read
    /// them. A retry of such a batch would not be recognized as a duplicate.
    pub(super) fn lacks_producer_state(&self, log: &Log) -> bool {
        self.found_below > 0 && self.recoverable_ranges(log).any(|range| range.to_offset <= self.found_below)
    }

    /// Returns the corrupt ranges whose records are not known to be lost on every replica.
    fn recoverable_ranges(&self, log: &Log) -> impl Iterator<Item = CorruptRange> {
        live_ranges(log).filter(|range| self.verdict(range) != Some(RepairVerdict::Lost))
    }

    /// Returns whether to attempt a repair of `range` now. A range counts as lost if no replica has its first batch, so
    /// the rest may be available as soon as that batch is deleted.
    fn is_due(&self, log: &Log, range: &CorruptRange) -> bool {
        self.verdicts.iter().find(|(judged, ..)| judged == range).is_none_or(|(_, verdict, attempt)| {
            attempt.at.elapsed() >= REPAIR_RETRY_INTERVAL
                || (*verdict == RepairVerdict::Lost && attempt.fetch_offset != fetch_offset(log, range))
        })
    }

    fn verdict(&self, range: &CorruptRange) -> Option<RepairVerdict> {
        self.verdicts.iter().find(|(judged, ..)| judged == range).map(|(_, verdict, _)| *verdict)
    }
}

/// Returns the corrupt ranges that contain offsets above the log start offset, in ascending order.
fn live_ranges(log: &Log) -> impl Iterator<Item = CorruptRange> {
    let log_start = log.log_start_offset();
    let ranges = Vec::clone(&log.corrupt_ranges()).into_iter();
    ranges.filter(move |range| range.from_offset < range.to_offset && range.to_offset > log_start)
}

/// Computes the offset of [`Partition::repair_fetch_position`].
fn fetch_offset(log: &Log, range: &CorruptRange) -> Offset {
    if range.is_missing() { range.from_offset.max(log.log_start_offset()) } else { range.from_offset }
}

impl Partition {
    /// Returns whether the log has corrupt or missing records. Does not take the state lock.
    pub(crate) fn has_corruption(&self) -> bool {
        !self.reader.corrupt_ranges().is_empty()
    }

    /// Returns whether this replica lacks records that another replica may have, because it has lost files or the end
    /// of its log, or because a corrupt range cannot be repaired in place. Does not take the state lock.
    ///
    /// The value can change at any time. It becomes `false` when the records are repaired, when they prove to be lost
    /// on every replica, or when the replica has left the ISR and the ELR and has truncated its log.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::Acquire)
    }

    /// Updates [`Partition::is_incomplete`]. Call this after changing the corrupt ranges or the log start offset.
    pub(super) fn publish_completeness(&self, state: &State) {
        self.is_incomplete.store(state.repair.is_incomplete(&state.log), Ordering::Release);
    }

    /// Returns the corrupt ranges to repair, excluding those that the other replicas recently could not supply.
    pub(crate) fn ranges_to_repair(&self) -> Vec<CorruptRange> {
        let state = self.state.lock();
        let is_due = |range: &CorruptRange| state.repair.is_due(&state.log, range);
        live_ranges(&state.log).filter(|range| state.rejection.is_none() && is_due(range)).collect()
    }

    /// Records that no other replica can supply the range, which postpones the next repair attempt.
    pub(crate) fn mark_unrepairable(&self, range: CorruptRange, verdict: RepairVerdict) {
        let mut state = self.state.lock();
        let topic = &self.topic;
        let partition = self.key.index;
        let CorruptRange { from_offset, to_offset, .. } = range;
        match verdict {
            _ if state.repair.verdict(&range) == Some(verdict) => {}
            RepairVerdict::Rebuild => warn!(%topic, %partition, %from_offset, %to_offset,
                "corrupt or missing records cannot be repaired in place; this replica leaves the ISR and replicates \
                 them again"),
            RepairVerdict::Lost => error!(%topic, %partition, %from_offset, %to_offset,
                "corrupt or missing records cannot be repaired, because no other replica has them"),
        }
        let ranges = state.log.corrupt_ranges();
        state.repair.verdicts.retain(|(judged, ..)| *judged != range && ranges.contains(judged));
        let attempt = Attempt { at: Instant::now(), fetch_offset: fetch_offset(&state.log, &range) };
        state.repair.verdicts.push((range, verdict, attempt));
        self.publish_completeness(&state);
    }

    /// Returns whether the replica is incomplete or rejects idempotent producers until a repair attempt has a result.
    pub(crate) fn awaits_repair(&self) -> bool {
        let state = self.state.lock();
        self.is_incomplete() || state.repair.lacks_producer_state(&state.log)
    }

    /// Returns whether a read at `from` that found corruption should be retried, because another replica may be able to
    /// supply the records or has done so since the read.
    pub(crate) fn is_repairable(&self, from: Offset) -> bool {
        let state = self.state.lock();
        let is_repaired = state.log.corrupt_ranges().iter().all(|range| range.to_offset < from);
        state.has_other_replicas && (is_repaired || state.repair.recoverable_ranges(&state.log).next().is_some())
    }

    /// Returns the offset from which to fetch the corrupt `range` from another replica, and the leader epoch of the
    /// preceding record (-1 if unknown).
    ///
    /// For missing segments, offsets below the log start offset are skipped. Corrupt bytes are overwritten in place, so
    /// their whole range is needed.
    pub(crate) fn repair_fetch_position(&self, range: &CorruptRange) -> (Offset, LeaderEpoch) {
        let state = self.state.lock();
        let from = fetch_offset(&state.log, range);
        (from, state.log.epoch_at(from - 1))
    }

    /// Returns [`Log::recognized_bytes`] for this replica's log. Blocks the calling thread.
    pub(crate) fn recognized_bytes(&self, range: &CorruptRange, batches: &[u8]) -> usize {
        let state = self.state.lock();
        if state.rejection.is_some() { 0 } else { state.log.recognized_bytes(range, batches) }
    }

    /// Writes batches from another replica over a corrupt range. Returns whether they match the range, or `None` if the
    /// repair cannot run now. Blocks the calling thread.
    ///
    /// Missing segments in the compacted part of the log are never restored. A later tombstone may already have been
    /// removed, and restoring the records would bring back the key that it deleted.
    pub(crate) fn repair(&self, range: &CorruptRange, batches: &[u8], now_ms: i64) -> Option<bool> {
        let compacted_to = self.compacted_to(&self.state.lock());
        if range.is_missing() && range.from_offset < compacted_to {
            return Some(false);
        }
        let mut state = self.state.lock();
        if state.rejection.is_some() || self.mark_unclean(&mut state).is_err() {
            return None;
        }
        if state.log.has_unreliable_transactions() || batch_headers(batches).any(|header| header.is_transactional()) {
            self.withdraw_last_stable();
            state.markers.checked_epoch = None;
        }
        let repaired = state.log.repair(range, batches, now_ms);
        self.publish_last_stable(&state);
        self.publish_completeness(&state);
        match repaired {
            Ok(fits) => Some(fits),
            Err(e) => {
                warn!(topic = %self.topic, partition = %self.key.index, "cannot overwrite corrupt records with the copy from another replica; they remain corrupt: {e}");
                if state.log.is_failed() {
                    self.fail(&mut state, &e.to_string());
                }
                None
            }
        }
    }

    /// Returns the first offset of the first range that can be restored only by replicating it again.
    pub(crate) fn rebuild_offset(&self) -> Option<Offset> {
        let state = self.state.lock();
        let needs_rebuild = |range: &CorruptRange| state.repair.verdict(range) == Some(RepairVerdict::Rebuild);
        live_ranges(&state.log).find(needs_rebuild).map(|range| range.from_offset)
    }

    /// Returns whether a rebuild is waiting because this replica has fetched in the current leader epoch, so that the
    /// leader may still add it to the ISR.
    pub(crate) fn needs_epoch_for_rebuild(&self) -> bool {
        self.rebuild_offset().is_some() && self.state.lock().last_fetch_at.is_some()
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
        let since_fetch_ms = state.last_fetch_at.map(|at| at.elapsed().as_millis() as i64);
        let can_discard = matches!(&state.role, Role::Follower(follower)
            if follower.can_discard(node_id, metadata.leader, &assignment(metadata), since_fetch_ms, max_lag_ms));
        if !can_discard || metadata.elr().contains(&node_id) || state.rejection.is_some() {
            return;
        }
        let topic = &self.topic;
        let partition = self.key.index;
        let offset = offset.max(state.log.log_start_offset());
        let end = state.log.end_after_truncation(offset).map_err(|e| e.to_string());
        // The leader may have other records at the offsets that are not known to be committed.
        let save_from = confirmed_end.min(state.role.high_watermark()).max(offset);
        let rebuild = |log: &mut Log| log.save_records_from(save_from).and_then(|()| log.truncate_to(offset));
        match end.and_then(|end| self.truncate(&mut state, end, rebuild)) {
            Ok(()) => info!(%topic, %partition, %offset,
                "truncated the log at records that cannot be repaired in place; replicating the rest from the leader"),
            Err(reason) => warn!(%topic, %partition, %offset,
                "cannot truncate the log at records that cannot be repaired in place; retrying: {reason}"),
        }
    }

    /// Reads one chunk of records starting at `from` to verify their checksums. Returns the next offset to scrub and
    /// the number of bytes read, or `None` at the end of the log or after a read error. Blocks the calling thread.
    pub(crate) fn scrub_from(&self, from: Offset) -> Option<(Offset, usize)> {
        let end = self.offsets().log_end;
        if from >= end {
            return None;
        }
        match self.reader.read(from, SCRUB_READ_BYTES, true, end) {
            Ok(batches) => batch_headers(&batches).last().map(|last| (last.next_offset(), batches.len())),
            Err(ReadError::Corrupt { .. }) => {
                let ranges = self.reader.corrupt_ranges();
                let after = ranges.iter().map(|range| range.to_offset).find(|to| *to > from);
                after.map(|after| (after, SCRUB_READ_BYTES))
            }
            // The records were deleted since the previous step, so scrubbing continues at the new log start offset.
            Err(ReadError::OutOfRange { log_start_offset, .. }) if log_start_offset > from => {
                Some((log_start_offset, 0))
            }
            Err(ReadError::Io(e)) => {
                warn!(topic = %self.topic, partition = %self.key.index, from_offset = %from,
                    "cannot read the log; the current scrub (background scan for corrupt records) skips the rest of \
                     this partition: {e}");
                None
            }
            Err(_) => None,
        }
    }
}
