//! The compaction rules for transactions.
//!
//! Compaction removes aborted records and clears the transactional flag of the batches that it retains. The compacted
//! part of a log therefore means the same with and without its markers. A follower needs this: it can copy a committed
//! record shortly before the leader removes the record and then its marker, while the clean offset
//! (`docs/decisions/compaction.md`) stays the same.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::batch::BatchHeader;
use chronik_protocol::types::Offset;

use super::Compaction;

/// The maximum number of markers that one compaction removes.
const MAX_REMOVED_MARKERS: usize = 1 << 20;

/// The aborted transactions that a compaction can encounter, as a map from producer ID and first offset to the offset
/// of the marker.
#[derive(Default)]
pub(super) struct AbortedRanges(BTreeMap<(i64, Offset), Offset>);

impl AbortedRanges {
    /// Returns whether a batch has the records of an aborted transaction.
    pub(super) fn contains(&self, header: &BatchHeader) -> bool {
        let started = (header.producer_id, Offset::MIN)..=(header.producer_id, header.last_offset());
        let is_data = header.is_transactional() && !header.is_control();
        is_data && self.0.range(started).next_back().is_some_and(|(_, marker)| header.base_offset < *marker)
    }
}

/// The part of the producer state that determines which markers a compaction retains.
pub(super) struct MarkerRules {
    /// The producers that have not expired. Each keeps its last marker, so that a replica that replays the log learns
    /// the producer's epoch and transaction sequence number.
    pub(super) producers: BTreeSet<i64>,
    /// The offset of the oldest producer snapshot. Later markers are retained, because a replay that starts at the
    /// snapshot needs them to end its open transactions.
    pub(super) oldest_snapshot: Offset,
}

/// The search for removable markers, which must see the batches in order from the start of the log.
#[derive(Default)]
pub(super) struct MarkerSearch {
    /// The producers that have records after their latest marker.
    with_records: BTreeSet<i64>,
    /// The markers that are removable once a later marker of the same producer is found.
    last_markers: BTreeMap<i64, Offset>,
    pub(super) removable: BTreeSet<Offset>,
}

impl Compaction {
    pub(super) fn aborted_ranges(&self) -> AbortedRanges {
        let end = self.segments.last().map_or(Offset(0), |(_, upper)| *upper);
        let aborted = self.shared.read_aborted(|list| list.overlapping(Offset(0)..end));
        AbortedRanges(
            aborted.iter().map(|entry| ((entry.producer_id, entry.first_offset), entry.last_offset)).collect(),
        )
    }

    /// Adds a batch below the removal offset to the search. Returns the time in milliseconds at which it can be removed
    /// if it is a marker that only has to wait, and otherwise `i64::MAX`.
    pub(super) fn search_markers(&self, search: &mut MarkerSearch, header: &BatchHeader) -> i64 {
        let Some(rules) = self.marker_rules.as_ref().filter(|_| header.has_producer_id()) else { return i64::MAX };
        if !header.is_control() {
            if header.records_count > 0 || header.is_transactional() {
                search.with_records.insert(header.producer_id);
            }
            return i64::MAX;
        }
        if search.removable.len() >= MAX_REMOVED_MARKERS {
            return self.now_ms;
        }
        search.removable.extend(search.last_markers.remove(&header.producer_id));
        let has_records = search.with_records.remove(&header.producer_id);
        let is_needed = has_records || header.base_offset >= rules.oldest_snapshot || self.is_last_batch(header);
        match header.delete_horizon_ms().filter(|_| !is_needed) {
            Some(horizon_ms) if horizon_ms > self.now_ms => return horizon_ms,
            Some(_) if rules.producers.contains(&header.producer_id) => {
                search.last_markers.insert(header.producer_id, header.base_offset);
            }
            Some(_) => _ = search.removable.insert(header.base_offset),
            None => {}
        }
        i64::MAX
    }
}
