//! Merging of segments that compaction left nearly empty.
//!
//! Segments are grouped by their size before compaction, so one pass can leave many tiny segments, each of which a
//! consumer would have to open.

use chronik_protocol::types::Offset;

use super::offset_map::OffsetMap;
use super::{CleanedSegment, ClosedSegment, Compaction, CompactionError, CompactionState, closed_below};
use crate::error::ChangeError;

/// A segment counts as small if its size is below `segment.bytes` divided by this value. Adjacent small segments are
/// merged immediately. Larger ones are merged by the next compaction, which copies them anyway.
const SMALL_SEGMENT_DIVISOR: u64 = 8;

impl Compaction {
    /// Merges adjacent small segments below `end` without removing any records.
    pub(super) fn merge_small_segments(
        &self,
        end: Offset,
        should_continue: &dyn Fn() -> bool,
        replace: &mut impl FnMut(CleanedSegment) -> Result<bool, ChangeError>,
    ) -> Result<(), CompactionError> {
        let segments = closed_below(&self.shared, end);
        let is_small = |(segment, _): &ClosedSegment| segment.size() < self.segment_limit / SMALL_SEGMENT_DIVISOR;
        for small in segments.chunk_by(|a, b| is_small(a) && is_small(b)) {
            for group in self.group_by_size(small).filter(|group| group.len() > 1) {
                // Merging reuses the compaction code. With an empty offset map and an end offset of 0, that code
                // retains every record.
                let offset_map = OffsetMap::new(&self.options);
                let (aborted, removed_markers) = Default::default();
                let state =
                    CompactionState { offset_map, end: Offset(0), removal_end: Offset(0), aborted, removed_markers };
                self.compact_group(group, &state, should_continue, replace)?;
            }
        }
        Ok(())
    }
}
