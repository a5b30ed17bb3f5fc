//! Detection of the segment files that a replica of a replicated partition has lost, wholly or in part
//! (`docs/decisions/corruption.md`).
//!
//! Every loss becomes a missing range. The log therefore keeps its start offset, and a read of the lost offsets fails
//! instead of skipping them.
//!
//! | Loss | Evidence |
//! |---|---|
//! | The first segments | The log start offset in the cluster metadata |
//! | A segment in the middle, or its end | `index-summaries`, an index file, or a gap in a log that is not compacted |
//! | The last segments, or all files | The recovery point or a producer snapshot |

use std::io;

use chronik_protocol::types::{Offset, TopicId};

use crate::corruption::CorruptRange;
use crate::error::OpenError;
use crate::listing::{Listing, SegmentFile};
use crate::options::{CheckpointedOffsets, ReplicaOptions};
use crate::partition_metadata;
use crate::recovery::Recoverer;
use crate::reset;
use crate::scan::{Scan, ScanItem};
use crate::shared::Shared;
use crate::summary::{self, Summaries};

/// Sets the log start offset in `checkpointed`, given that the cluster metadata has `metadata_start`. If the replica
/// has lost all of its segments, also creates an empty one, so that recovery can record the missing range.
pub(crate) fn prepare_replica(
    shared: &Shared,
    topic_id: TopicId,
    metadata_start: Offset,
    checkpointed: &mut CheckpointedOffsets,
    listing: &mut Option<Listing>,
) -> io::Result<()> {
    // The checkpoint can show that this node deleted its first segments deliberately, for example while the partition
    // had one replica. It never hides records that are on disk.
    let first = listing.as_ref().and_then(|listing| listing.segments.first()).map(|first| first.base_offset);
    let start = metadata_start.max(checkpointed.log_start_offset.min(first.unwrap_or(Offset(0))));
    checkpointed.log_start_offset = start;
    if first.is_some() || (listing.is_none() && checkpointed.recovery_point <= start) {
        return Ok(());
    }
    let snapshot = listing.as_ref().and_then(|listing| listing.snapshots.last().copied());
    checkpointed.recovery_point = checkpointed.recovery_point.max(snapshot.unwrap_or(Offset(0)));
    let disk = shared.files.disk();
    if listing.is_none() {
        disk.create_dir(&shared.dir)?;
    }
    partition_metadata::write(disk, &shared.dir, topic_id)?;
    shared.dir.parent().map_or(Ok(()), |parent| disk.sync_dir(parent))?;
    reset::start_at(shared, start)?;
    let hints = listing.take().unwrap_or_default().hints;
    *listing =
        Some(Listing { segments: vec![SegmentFile { base_offset: start, len: 0 }], hints, ..Listing::default() });
    Ok(())
}

/// Returns whether an offset gap after the closed segment at index `at` would be a loss, and not due to compaction.
pub(crate) fn may_be_truncated(listing: &Listing, at: usize, summaries: &Summaries, is_compacted: bool) -> bool {
    let segment_file = listing.segments[at];
    let next_offset = listing.segments[at + 1].base_offset;
    // Closing a segment writes a producer snapshot, which is flushed before compaction can leave a gap there.
    let is_unflushed = listing.snapshots.last().is_none_or(|snapshot| *snapshot < next_offset);
    match summaries.get(&segment_file.base_offset) {
        _ if is_unflushed => true,
        Some(summary) if segment_file.len <= summary.log_size => segment_file.len < summary.log_size,
        _ => !is_compacted,
    }
}

impl Recoverer<'_> {
    /// Records a missing range for each segment that is lost, and for each closed segment that has lost its end.
    pub fn find_lost_records(&mut self, replica: ReplicaOptions) -> Result<(), OpenError> {
        let summaries = match self.listing.segments.len() {
            // The only segment file is a closed segment if later segments were lost.
            1 if self.listing.lost.is_empty() => Summaries::new(),
            _ => summary::read(self.disk(), &self.shared.dir).map_err(OpenError::io(&self.shared.dir))?,
        };
        self.list_lost_segments(&summaries);
        self.handle_lost_segments()?;
        for at in 0..self.listing.segments.len() - 1 {
            if may_be_truncated(&self.listing, at, &summaries, replica.is_compacted)
                && !self.has_missing_range(self.listing.segments[at])
            {
                self.check_segment_end(at)?;
            }
        }
        Ok(())
    }

    /// Returns whether records are known to be missing from the end of a segment file.
    pub fn has_missing_range(&self, segment_file: SegmentFile) -> bool {
        self.corrupt_ranges.iter().any(|range| range.segment == segment_file.base_offset && range.is_missing())
    }

    /// Adds the segments that were lost together with their index files to the listing's lost segments.
    fn list_lost_segments(&mut self, summaries: &Summaries) {
        let Listing { segments, lost, .. } = &mut self.listing;
        let start = self.checkpointed.log_start_offset;
        let first = segments[0].base_offset;
        // Retention removes summaries after their segments, so a summary below the first segment proves nothing.
        let summarized = summaries.range(first..).map(|(base_offset, _)| *base_offset);
        lost.extend(summarized.filter(|base| segments.binary_search_by_key(base, |file| file.base_offset).is_err()));
        if start < first && lost.iter().all(|base_offset| *base_offset > start) {
            lost.push(start);
        }
        lost.sort_unstable();
        lost.dedup();
    }

    /// Records a missing range if durable offsets lie between the last batch of the closed segment at index `at` and
    /// the next segment. The rest of a batch that was cut is ignored, and the repair overwrites it.
    fn check_segment_end(&mut self, at: usize) -> Result<(), OpenError> {
        let segment_file = self.listing.segments[at];
        let segment = segment_file.base_offset;
        let to_offset = self.listing.segments[at + 1].base_offset;
        let (file, path) = self.open(segment_file)?;
        let mut scan = Scan::new(file, segment_file.len, segment, to_offset, Offset::MAX, &self.corrupt_ranges);
        let position = loop {
            match scan.next().map_err(OpenError::io(&path))? {
                ScanItem::Batch { .. } => {}
                ScanItem::Invalid { .. } if scan.resync().map_err(OpenError::io(&path))?.is_some() => {}
                ScanItem::Invalid { position, .. } => break position,
                ScanItem::End => break segment_file.len,
            }
        };
        let from_offset = scan.expected_offset();
        if from_offset < self.durable_offset && from_offset.max(self.checkpointed.log_start_offset) < to_offset {
            self.listing.segments[at].len = position;
            let range =
                CorruptRange { segment, from_position: position, to_position: position, from_offset, to_offset };
            self.corrupt_ranges.push(range);
            self.report.new_corrupt_ranges += 1;
        }
        Ok(())
    }
}
