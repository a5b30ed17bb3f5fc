//! The verdicts about a log's corrupt ranges, and the conditions of the replica that follow from them.

use std::time::Duration;

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::Offset;
use chronik_replication::{Condition, RepairVerdict, ReplicaHealth};
use chronik_storage::{CorruptRange, Log};
use tokio::time::Instant;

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

    /// Returns the conditions of the log, except those that a read can change by finding corruption.
    pub(super) fn conditions(&self, log: &Log) -> ReplicaHealth {
        let mut health = ReplicaHealth::default().with(Condition::Suspect, log.is_suspect());
        if self.found_below == 0 && self.verdicts.is_empty() {
            return health;
        }
        for range in self.recoverable_ranges(log) {
            let needs_rebuild = self.verdict(&range) == Some(RepairVerdict::Rebuild);
            let is_lost_file = match range.is_missing() {
                true => range.to_offset <= self.found_below,
                false => self.has_lost_end && range.to_offset == self.found_below,
            };
            let is_incomplete = (needs_rebuild || is_lost_file) && !is_injected(Fault::ReplicaLossUnnoticed);
            health = health
                .with(Condition::Incomplete, is_incomplete)
                .with(Condition::RebuildDue, needs_rebuild)
                .with(Condition::ProducerStateMissing, range.to_offset <= self.found_below);
        }
        health
    }

    /// Returns the corrupt ranges whose records are not known to be lost on every replica.
    pub(super) fn recoverable_ranges(&self, log: &Log) -> impl Iterator<Item = CorruptRange> {
        live_ranges(log).filter(|range| self.verdict(range) != Some(RepairVerdict::Lost))
    }

    pub(super) fn due_ranges(&self, log: &Log) -> Vec<CorruptRange> {
        live_ranges(log).filter(|range| self.is_due(log, range)).collect()
    }

    pub(super) fn first_to_rebuild(&self, log: &Log) -> Option<CorruptRange> {
        live_ranges(log).find(|range| self.verdict(range) == Some(RepairVerdict::Rebuild))
    }

    /// Records the verdict of a failed attempt, and returns whether it is new.
    pub(super) fn record(&mut self, log: &Log, range: CorruptRange, verdict: RepairVerdict) -> bool {
        let is_new = self.verdict(&range) != Some(verdict);
        let ranges = log.corrupt_ranges();
        self.verdicts.retain(|(judged, ..)| *judged != range && ranges.contains(judged));
        assert!(self.verdicts.len() <= ranges.len(), "a corrupt range has more than one verdict");
        self.verdicts.push((range, verdict, Attempt { at: Instant::now(), fetch_offset: fetch_offset(log, &range) }));
        is_new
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
    // Every append to a damaged log calls this, so the list is not copied.
    let shared = log.corrupt_ranges();
    let ranges = (0..shared.len()).map(move |index| shared[index]);
    ranges.filter(move |range| range.from_offset < range.to_offset && range.to_offset > log_start)
}

/// Returns the offset from which to fetch `range`. For missing segments, offsets below the log start offset are
/// skipped. Corrupt bytes are overwritten in place, so their whole range is needed.
pub(super) fn fetch_offset(log: &Log, range: &CorruptRange) -> Offset {
    if range.is_missing() { range.from_offset.max(log.log_start_offset()) } else { range.from_offset }
}
