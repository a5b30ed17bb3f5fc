//! Selection of the tombstones and markers that a compaction removes.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::records;
use chronik_protocol::types::Offset;

use super::offset_map::OffsetMap;
use super::transactions::MarkerSearch;
use super::{Compaction, CompactionError};

/// The result of the search for expired tombstones.
pub(super) struct ExpiredTombstones {
    /// The offset after the last batch with a tombstone to remove, or 0 if there is none.
    pub(super) end: Offset,
    /// The offsets of the markers to remove.
    pub(super) markers: BTreeSet<Offset>,
    /// See [`super::CompactionResult::next_expiry_ms`].
    pub(super) next_expiry_ms: i64,
}

impl Compaction {
    /// Adds the expired tombstones below the removal offset to the offset map, and finds the removable markers.
    ///
    /// An earlier compaction has normally removed the records that they delete. Mapping the tombstones again also
    /// covers records that a wrong cleaner checkpoint has hidden or that a repair has restored.
    pub(super) fn map_expired_tombstones(
        &self,
        offset_map: &mut OffsetMap,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<ExpiredTombstones, CompactionError> {
        // A tombstone and the records that it deletes must be removed by different compactions, because a crash can
        // keep any of the old segments that follow the last retained batch of a group.
        let limit = self.options.removal_offset.min(self.first_dirty_offset);
        let mut expired = ExpiredTombstones { end: Offset(0), markers: BTreeSet::new(), next_expiry_ms: i64::MAX };
        let mut search = MarkerSearch::default();
        for (segment, upper) in self.segments.iter().take_while(|(segment, _)| segment.base_offset < limit) {
            let flow = self.each_batch(segment, *upper, should_continue, |header, batch| {
                if header.last_offset() >= limit {
                    return Ok(ControlFlow::Break(()));
                }
                expired.next_expiry_ms = expired.next_expiry_ms.min(self.search_markers(&mut search, header));
                let horizon_ms = header.delete_horizon_ms().filter(|_| !header.is_control());
                let Some(horizon_ms) = horizon_ms else { return Ok(ControlFlow::Continue(())) };
                if horizon_ms > self.now_ms {
                    expired.next_expiry_ms = expired.next_expiry_ms.min(horizon_ms);
                    return Ok(ControlFlow::Continue(()));
                }
                // The first batch with a tombstone is always added, so that compaction makes progress.
                if !offset_map.has_capacity(header.records_count) && expired.end > 0 {
                    expired.next_expiry_ms = self.now_ms;
                    return Ok(ControlFlow::Break(()));
                }
                records::candidates(header, &batch[HEADER_LEN..], |record| {
                    if record.is_tombstone {
                        offset_map.insert(record);
                        expired.end = header.next_offset();
                    }
                })?;
                Ok(ControlFlow::Continue(()))
            })?;
            if flow.is_break() {
                break;
            }
        }
        // A tombstone can be the last record of its transaction, whose marker the next compaction can then remove.
        if expired.end > 0 && self.marker_rules.is_some() {
            expired.next_expiry_ms = self.now_ms;
        }
        Ok(ExpiredTombstones { markers: search.removable, ..expired })
    }
}
