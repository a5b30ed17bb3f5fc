//! Log truncation, used by a follower whose log has diverged from the leader's (KIP-101, KIP-279).
//!
//! The producer snapshot and the leader epoch checkpoint are written before the segments are truncated, and are valid
//! for both the old and the truncated log. After a crash, the log ends at its old end, its new end, or a batch boundary
//! between them.

use std::io;
use std::sync::Arc;

use chronik_env::fs::{Dir, File, is_resource_exhausted, read_file, replace_file};
use chronik_protocol::types::Offset;

use crate::corruption::{self, CorruptRange};
use crate::diverged;
use crate::epochs::{self, EpochCache};
use crate::error::ChangeError;
use crate::index::Indexes;
use crate::listing::Listing;
use crate::log::Log;
use crate::names;
use crate::producer_snapshot;
use crate::producers::ProducerStates;
use crate::reader::scan_from;
use crate::scan::{Scan, ScanItem};
use crate::segment::Segment;
use crate::summary;
use crate::sync::remove_if_exists;
use crate::torn_tail::unused_path;
use crate::transactions::UnreadRange;

/// The point at which a log is truncated, immediately after the last retained batch.
pub(crate) struct TruncationPoint {
    /// The index of the last retained segment in the segment list.
    pub segment: usize,
    /// The size in bytes of the last retained segment after the truncation.
    pub position: u64,
    pub end: Offset,
}

/// Returns the part of a corrupt range that remains after truncating at `point`. `last_base` is the base offset of the
/// last retained segment.
fn remaining(range: &CorruptRange, last_base: Offset, point: &TruncationPoint) -> Option<CorruptRange> {
    let bytes_left = range.segment < last_base || (range.segment == last_base && range.to_position <= point.position);
    let left = CorruptRange { to_offset: range.to_offset.min(point.end), ..*range };
    (bytes_left && left.from_offset <= left.to_offset && left.from_offset < point.end).then_some(left)
}

impl Log {
    /// Returns the log end offset that truncating to `offset` would produce: the end of the last batch that lies
    /// entirely below `offset`.
    ///
    /// # Errors
    ///
    /// Returns any I/O error from reading the segment or its indexes.
    pub fn end_after_truncation(&self, offset: Offset) -> io::Result<Offset> {
        let start = self.shared.log_start();
        let end = self.shared.end();
        match start < offset && offset < end {
            true => Ok(self.truncation_point(offset)?.end.max(start)),
            false => Ok(offset.clamp(start, end)),
        }
    }

    /// Durably removes all batches that contain an offset of `offset` or higher.
    ///
    /// The new log end offset is [`Log::end_after_truncation`]. Truncating to the log end offset only removes a leader
    /// epoch that has no records. Uncompleted flush jobs are invalidated.
    ///
    /// The caller must first mark the partition as needing crash recovery in [`crate::unclean::UncleanPartitions`],
    /// because snapshot and checkpoint files are rewritten before the truncation. It must also lower the log's
    /// checkpointed offsets to at most the new end, or recovery after a crash would report the truncated records as
    /// missing.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::BelowLogStart`] if `offset` is below the log start offset, or [`ChangeError::Failed`] if
    /// the log has already failed. An I/O error fails the log, unless the cause is a full disk or the open file limit,
    /// in which case nothing is truncated.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), ChangeError> {
        self.finish_pending_deletion()?;
        let log_start_offset = self.shared.log_start();
        if offset < log_start_offset {
            return Err(ChangeError::BelowLogStart { offset, log_start_offset });
        }
        // Even if no record is removed, the truncation must run when it removes an empty leader epoch. An epoch can be
        // empty because all records were deleted, while their batches are still on disk. The truncation removes those
        // batches, so that a new batch cannot follow one with a higher epoch.
        let has_empty_epoch = self.epochs.entries().last().is_some_and(|entry| entry.start_offset >= offset);
        if offset < self.shared.end() || has_empty_epoch {
            self.truncate(offset, false).inspect_err(|error| self.failed |= !is_resource_exhausted(error))?;
        }
        Ok(())
    }

    /// Truncates the log. If `saves_segments` is set, whole segments are renamed instead of deleted.
    pub(crate) fn truncate(&mut self, offset: Offset, saves_segments: bool) -> io::Result<()> {
        self.write_transaction_indexes();
        // Flushing first ensures that no earlier flush job writes an outdated index, snapshot or checkpoint file after
        // the truncation.
        self.flush_and_revoke()?;
        let shared = self.shared.clone();
        let point = self.truncation_point(offset)?;
        let segments = shared.segments.load_full();
        let last = &segments[point.segment];
        if point.end <= shared.log_start() {
            return self.reset_to(shared.log_start(), last.created_ms);
        }
        let disk = shared.files.disk();
        let dir = shared.files.disk().open_dir(&shared.dir)?;
        // The producer snapshots are listed from disk, because a truncation that failed on a full disk may have left
        // one that is missing from the in-memory list.
        self.snapshots =
            disk.names(&shared.dir)?.iter().filter_map(|name| names::parse_offset(name, ".snapshot")).collect();
        self.snapshots.sort_unstable();
        let file = last.file(&shared)?;
        let (producers, epochs) = self.rebuild_state(&point)?;
        let indexes = self.truncated_indexes(last, point.position)?;
        shared.with_summaries(|all| drop(all.split_off(&last.base_offset)))?;
        summary::remove(disk, &shared.dir, segments[point.segment..].iter().map(|segment| segment.base_offset))?;
        // A producer snapshot at the new log end offset tells recovery that the log is durable up to there. Without it,
        // recovery would mistake an offset gap between segments for a torn tail.
        let aborted_checksum = shared.read_aborted(|list| list.checksum_below(point.end));
        let snapshot = producer_snapshot::encode(&producers, aborted_checksum, None);
        replace_file(disk, &shared.dir.join(names::snapshot(point.end)), &snapshot)?;
        replace_file(disk, &shared.dir.join(epochs::FILE_NAME), &epochs.encode(self.topic_id))?;
        self.truncate_files(&point, last, &*file, &*dir, saves_segments).map_err(io::Error::other)?;
        if let Some((segment, indexes)) = self.last_segment().zip(indexes) {
            segment.cache_indexes(&shared, Arc::new(indexes), point.position);
        }
        (self.producers, self.epochs) = (producers, epochs);
        self.publish_epochs();
        (self.appendable, self.first_timestamp, self.changed) = (true, None, true);
        self.synced_offset = point.end;
        self.tail_bytes = point.position;
        self.assert_invariants();
        if shared.remove_aborted(|marker| marker >= point.end) {
            shared.outdate_transaction_index(last.base_offset);
        }
        // If the open file limit prevents the rebuild, `trim_memory` repeats it.
        self.refresh_transactions().or_else(|error| if is_resource_exhausted(&error) { Ok(()) } else { Err(error) })
    }

    pub(crate) fn truncation_point(&self, offset: Offset) -> io::Result<TruncationPoint> {
        let corrupt_ranges = self.shared.corrupt_ranges.load();
        let containing = corrupt_ranges.iter().find(|range| range.from_offset <= offset && offset < range.to_offset);
        let mut point = match containing {
            Some(range) => TruncationPoint {
                segment: self.floor(range.segment),
                position: range.from_position,
                end: range.from_offset,
            },
            None => self.truncation_point_in(self.floor(offset), offset)?,
        };
        // A segment that would become empty is deleted, unless it is the first one.
        while point.position == 0 && point.segment > 0 {
            point = self.truncation_point_in(point.segment - 1, offset)?;
        }
        Ok(point)
    }

    /// Returns the index of the last segment that starts at or before `offset`, or 0 if there is none.
    pub(crate) fn floor(&self, offset: Offset) -> usize {
        let segments = self.shared.segments.load();
        segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
    }

    /// Returns the truncation point for `offset`, assuming that the segment at index `segment` becomes the last one.
    fn truncation_point_in(&self, segment: usize, offset: Offset) -> io::Result<TruncationPoint> {
        let segments = self.shared.segments.load();
        let corrupt_ranges = self.shared.corrupt_ranges.load();
        let last = &segments[segment];
        // The scan starts before `offset`, because it must find the last batch that survives the truncation. The end of
        // that batch is the new log end offset.
        let mut scan = scan_from(&self.shared, last, offset - 1, &corrupt_ranges)?;
        loop {
            let end = scan.expected_offset();
            match scan.next()? {
                ScanItem::Batch { header, .. } if header.last_offset() < offset => {}
                ScanItem::Batch { position, .. } => {
                    // So far, `end` accounts only for valid batches. Corrupt batches before the truncation point also
                    // stay in the log, so `end` is raised to include their offsets.
                    let is_retained =
                        |range: &&CorruptRange| range.segment == last.base_offset && range.to_position <= position;
                    let end =
                        corrupt_ranges.iter().filter(is_retained).map(|range| range.to_offset).fold(end, Offset::max);
                    return Ok(TruncationPoint { segment, position, end });
                }
                ScanItem::Invalid { position, offset: end } => return Ok(TruncationPoint { segment, position, end }),
                ScanItem::End => {
                    return Ok(TruncationPoint { segment, position: last.size(), end: scan.expected_offset() });
                }
            }
        }
    }

    /// Deletes the segments after `point` from last to first, then shortens the last retained segment.
    fn truncate_files(
        &mut self,
        point: &TruncationPoint,
        last: &Segment,
        file: &dyn File,
        dir_handle: &dyn Dir,
        saves_segments: bool,
    ) -> io::Result<()> {
        let disk = self.shared.files.disk();
        let dir = &self.shared.dir;
        self.shared.bump_generation();
        // Producer snapshots beyond the new log end offset are deleted first, because recovery would otherwise expect
        // the truncated records to exist.
        let kept = self.snapshots.partition_point(|&offset| offset <= point.end);
        for offset in self.snapshots.drain(kept..) {
            remove_if_exists(disk, &dir.join(names::snapshot(offset)))?;
        }
        dir_handle.sync()?;
        let before = self.shared.segments.load_full();
        let mut segments = before[..point.segment].to_vec();
        segments.push(Segment::new(last.base_offset, point.position, last.created_ms));
        // The segment list shrinks before the log end offset, so that readers never see a batch beyond the log end
        // offset.
        self.shared.segments.store(Arc::new(segments));
        let old_end = self.shared.end();
        self.shared.set_end(point.end);
        for segment in before[point.segment + 1..].iter().rev() {
            for name in names::indexes(segment.base_offset) {
                remove_if_exists(disk, &dir.join(name))?;
            }
            let path = segment.path(&self.shared);
            if saves_segments && segment.size() > 0 {
                disk.rename(&path, &unused_path(disk, dir, &diverged::file_name(segment.base_offset, old_end))?)?;
            } else {
                disk.remove_file(&path)?;
            }
            dir_handle.sync()?;
        }
        // A repair that takes the lock later finds that the segment list has changed.
        drop(self.shared.truncation_lock.lock());
        file.set_len(point.position)?;
        file.sync_data()?;
        self.truncate_corrupt_ranges(point, last.base_offset)?;
        self.register_snapshot(point.end);
        Ok(())
    }

    /// Removes the truncated ranges from the list of corrupt ranges, both on disk and in memory.
    fn truncate_corrupt_ranges(&self, point: &TruncationPoint, last_base: Offset) -> io::Result<()> {
        let corrupt_ranges = self.shared.corrupt_ranges.load_full();
        let kept: Vec<_> = corrupt_ranges.iter().filter_map(|range| remaining(range, last_base, point)).collect();
        if kept != **corrupt_ranges {
            corruption::write(self.shared.files.disk(), &self.shared.dir, &kept)?;
            self.shared.corrupt_ranges.store(Arc::new(kept));
        }
        Ok(())
    }

    /// Returns the indexes for the first `size` bytes of `segment`, unless that would take a scan of all of them.
    fn truncated_indexes(&self, segment: &Arc<Segment>, size: u64) -> io::Result<Option<Indexes>> {
        let kept = segment.with_loaded_indexes(|indexes| indexes.before(size));
        let Some(mut indexes) = kept.filter(|_| self.corrupt_ranges().is_empty()) else { return Ok(None) };
        let Some((start, last_offset)) = indexes.floor(Offset::MAX) else { return Ok(None) };
        let mut scan = Scan::new(segment.file(&self.shared)?, size, segment.base_offset, Offset::MAX, Offset(0), &[]);
        scan.seek_batch(start, last_offset)?;
        loop {
            match scan.next()? {
                ScanItem::Batch { header, position, size } if position >= start => {
                    indexes.add(&header, position, size, self.options.index_interval_bytes);
                }
                ScanItem::End => break,
                _ => return Ok(None),
            }
        }
        indexes.seal();
        Ok(Some(indexes))
    }

    /// Rebuilds the producer state and leader epoch cache as of `point`, from the latest earlier snapshot and the batch
    /// headers after it.
    fn rebuild_state(&self, point: &TruncationPoint) -> io::Result<(ProducerStates, EpochCache)> {
        let disk = self.shared.files.disk();
        let expiration_ms = self.options.producer_id_expiration_ms;
        let mut producers = ProducerStates::new(expiration_ms);
        let mut replay_from = Offset(0);
        let segments = self.shared.segments.load();
        // The batches that followed a snapshot below the first segment were deleted, so that snapshot is outdated.
        let usable = segments.first().map_or(Offset(0), |first| first.base_offset)..=point.end;
        for &offset in self.snapshots.iter().rev().filter(|offset| usable.contains(*offset)) {
            let path = self.shared.dir.join(names::snapshot(offset));
            let bytes = read_file(disk, &path, Listing::MAX_SNAPSHOT_BYTES)?;
            if let Some(read) = bytes.and_then(|bytes| producer_snapshot::decode(&bytes, expiration_ms)) {
                (producers, replay_from) = (read.producers, offset);
                break;
            }
        }
        let mut epochs = self.epochs.clone();
        epochs.truncate_end(point.end);
        let first = segments.partition_point(|segment| segment.base_offset <= replay_from).saturating_sub(1);
        let corrupt_ranges = self.shared.corrupt_ranges.load();
        // A corrupt transactional batch can change the outcome of other batches.
        let verify_from = if self.producers.uses_transactions() { replay_from } else { Offset::MAX };
        let mut first_invalid = point.end;
        for (at, segment) in segments.iter().enumerate().take(point.segment + 1).skip(first) {
            let upper = self.shared.upper_bound(segment.base_offset).unwrap_or(Offset::MAX);
            let len = if at == point.segment { point.position } else { segment.size() };
            let mut scan =
                Scan::new(segment.file(&self.shared)?, len, segment.base_offset, upper, verify_from, &corrupt_ranges);
            let covered = segment.with_loaded_indexes(|indexes| indexes.floor(replay_from - 1)).flatten();
            if let Some((position, last_offset)) = covered.filter(|_| corrupt_ranges.is_empty()) {
                scan.seek_batch(position, last_offset)?;
            }
            loop {
                match scan.next()? {
                    ScanItem::Batch { header, position, size } => {
                        if self.epochs.matches_batch(&header) {
                            epochs.assign(header.partition_leader_epoch, header.base_offset);
                        }
                        let seen_ms = self.producers.get(header.producer_id).map_or(0, |state| state.last_seen_ms);
                        if header.base_offset >= replay_from {
                            producers.update(&header, scan.marker(&header, position, size)?, seen_ms);
                        }
                    }
                    ScanItem::Invalid { offset, .. } => {
                        first_invalid = first_invalid.min(offset.max(replay_from));
                        if scan.resync()?.is_none() {
                            break;
                        }
                    }
                    ScanItem::End => break,
                }
            }
        }
        producers.skip_offsets(first_invalid, point.end);
        producers.skip_ranges(&corrupt_ranges, replay_from, point.end);
        // The aborted transactions are not replayed, so they remain as unreliable as they were.
        if let Some(unread) = self.producers.unread() {
            producers.add_unread(UnreadRange { end: unread.end.min(point.end), ..unread });
        }
        Ok((producers, epochs))
    }
}
