//! Repairs one replica's log with records from other replicas.
//!
//! Corrupt bytes are overwritten in place, and segments that are missing from the middle of the log are recreated.
//! Segments that are missing from the start of the log are not restored, and the log keeps its remaining records. Only
//! a follower that has lost all of its segments replicates the whole log again.

use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::FetchPosition;
use chronik_storage::{CorruptRange, ReadError};
use tokio::time::Instant;
use tracing::{info, warn};

use super::role::{Role, assignment, log_state};
use super::{Partition, State, batch_headers};

/// Number of bytes that the scrubber reads per step.
const SCRUB_READ_BYTES: usize = 1 << 20;
/// Delay before repair is retried for a range that no other in-sync replica could supply.
const REPAIR_RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl State {
    /// Returns the corrupt ranges that end above the log start offset and were not recently found to be unrepairable.
    fn ranges_to_repair(&self) -> impl Iterator<Item = CorruptRange> {
        let log_start = self.log.log_start_offset();
        let ranges = Vec::clone(&self.log.corrupt_ranges()).into_iter();
        let ranges = ranges.filter(move |range| range.from_offset < range.to_offset && range.to_offset > log_start);
        let is_unrepairable = |range: &CorruptRange| {
            self.unrepairable
                .iter()
                .any(|(unrepairable, at)| unrepairable == range && at.elapsed() < REPAIR_RETRY_INTERVAL)
        };
        ranges.filter(move |range| !is_unrepairable(range))
    }
}

impl Partition {
    /// Returns whether the log has corrupt or missing records. Does not take the state lock.
    pub(crate) fn has_corruption(&self) -> bool {
        self.has_lost_start() || !self.reader.corrupt_ranges().is_empty()
    }

    /// Returns whether this replica lacks records because its first segment files went missing. The loss stops counting
    /// once the log start offset advances, because the lost records are older than the new start and would have been
    /// deleted anyway. Does not lock the partition's state.
    pub(crate) fn has_lost_start(&self) -> bool {
        self.log_start.load(Ordering::Acquire) <= self.lost_before.load(Ordering::Acquire)
    }

    /// Returns whether `follower` still has records that this replica lost when its first segment files went missing.
    /// The follower would delete them if it adopted this log's start offset.
    pub(crate) fn follower_has_lost_records(&self, follower: &FetchPosition) -> bool {
        let is_empty = follower.log_start >= follower.offset;
        self.has_lost_start() && !is_empty && follower.log_start < self.log_start.load(Ordering::Acquire)
    }

    /// Returns the corrupt ranges to repair, excluding those that the other replicas recently could not supply.
    pub(crate) fn ranges_to_repair(&self) -> Vec<CorruptRange> {
        let state = self.state.lock();
        if state.rejection.is_some() { Vec::new() } else { state.ranges_to_repair().collect() }
    }

    /// Records that no other in-sync replica can supply the range, which postpones the next repair attempt.
    pub(crate) fn mark_unrepairable(&self, range: CorruptRange) {
        let mut state = self.state.lock();
        state.unrepairable.retain(|(unrepairable, at)| *unrepairable != range && at.elapsed() < REPAIR_RETRY_INTERVAL);
        state.unrepairable.push((range, Instant::now()));
    }

    /// Returns whether the log has a corrupt range that another in-sync replica may be able to supply.
    pub(crate) fn is_repairable(&self) -> bool {
        let state = self.state.lock();
        let has_source = match &state.role {
            Role::Leader(leader) => leader.in_sync().len() > 1,
            Role::Follower(_) => true,
        };
        has_source && state.ranges_to_repair().next().is_some()
    }

    /// Returns the offset from which to fetch the corrupt `range` from another replica, and the leader epoch of the
    /// preceding record (-1 if unknown).
    ///
    /// For missing segments, offsets below the log start offset are skipped. Corrupt bytes are overwritten in place, so
    /// their whole range is needed.
    pub(crate) fn repair_fetch_position(&self, range: &CorruptRange) -> (Offset, LeaderEpoch) {
        let state = self.state.lock();
        let deleted_to = if range.is_missing() { state.log.log_start_offset() } else { 0 };
        let from = range.from_offset.max(deleted_to);
        (from, state.log.epoch_at(from - 1))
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
        match state.log.repair(range, batches, now_ms) {
            Ok(fits) => Some(fits),
            Err(e) => {
                warn!(topic = %self.topic, partition = self.key.index, "cannot overwrite corrupt records with the copy from another replica; they remain corrupt: {e}");
                if state.log.is_failed() {
                    self.fail(&mut state, &e.to_string());
                }
                None
            }
        }
    }

    /// Resets a follower that has lost all of its segments, so that it replicates the whole log again. Does nothing
    /// unless the log is empty and the replica is out of the ISR, so no records are discarded. Blocks the calling
    /// thread.
    pub(crate) fn maybe_reset_log(
        &self,
        node_id: BrokerId,
        metadata: &chronik_metadata::Partition,
        max_lag_ms: i64,
        now_ms: i64,
    ) {
        let mut state = self.state.lock();
        let since_last_fetch_ms = state.last_fetch_at.map(|at| at.elapsed().as_millis() as i64);
        let log = log_state(&state.log, &state.config);
        let can_reset = match &state.role {
            Role::Leader(_) => false,
            Role::Follower(follower) => follower.can_reset(
                node_id,
                metadata.leader,
                &assignment(metadata),
                &log,
                since_last_fetch_ms,
                max_lag_ms,
            ),
        };
        if !can_reset || !self.has_lost_start() || state.rejection.is_some() {
            return;
        }
        let (topic, partition) = (&self.topic, self.key.index);
        match self.truncate(&mut state, 0, |log| log.truncate_fully_and_start_at(0, now_ms)) {
            Ok(()) => {
                info!(%topic, partition, "this replica lost all of its segment files; replicating the whole log from the leader")
            }
            Err(reason) => {
                warn!(%topic, partition,
                    "this replica lost all of its segment files, and its log cannot be reset to replicate from the \
                     leader: {reason}")
            }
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
                warn!(topic = %self.topic, partition = self.key.index, from_offset = from,
                    "cannot read the log; the current scrub (background scan for corrupt records) skips the rest of \
                     this partition: {e}");
                None
            }
            Err(_) => None,
        }
    }
}
