//! In-place repair of corrupt or missing ranges, using batches fetched from another replica.

use std::io;
use std::sync::Arc;

use chronik_env::fs::{is_resource_exhausted, is_unreadable, read_exact_at};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::corruption::{self, CorruptRange};
use crate::error::ChangeError;
use crate::follower::check_batches;
use crate::log::Log;
use crate::scan::{is_dense, validate_header};
use crate::segment::Segment;

/// The maximum size of a segment file in bytes, limited by the 32-bit positions in the offset index.
const MAX_SEGMENT_BYTES: u64 = i32::MAX as u64;

impl Log {
    /// Repairs the beginning of `range` with complete `batches` fetched from another replica.
    ///
    /// The batches overwrite the corrupt bytes, or are appended to the segment file if the bytes are missing. They are
    /// accepted only if they match the original data:
    ///
    /// - Each batch must have the leader epoch that this log recorded for its offset. A leader never assigns an offset
    ///   twice, so epoch and offset identify a batch.
    /// - Batches that overwrite corrupt bytes must fit the range in both bytes and offsets. This rejects data that the
    ///   other replica compacted differently.
    /// - Batches that replace missing bytes must have no offset gaps, because the other replica may have compacted away
    ///   a tombstone for a key that is still in this log.
    ///
    /// Returns `true` once the batches are durable. Any part of the range that they do not cover remains corrupt.
    /// Returns `false` if the batches do not match, the range is no longer recorded, or the write fails with `EIO`.
    ///
    /// Mark the partition in [`crate::unclean::UncleanPartitions`] first, because a repair rewrites auxiliary files.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has already failed. An I/O error during the write fails the log,
    /// unless the cause is a full disk or the open file limit.
    pub fn repair(&mut self, range: &CorruptRange, batches: &[u8], now_ms: i64) -> Result<bool, ChangeError> {
        self.finish_pending_deletion()?;
        let segments = self.shared.segments.load_full();
        let segment = segments.iter().find(|segment| segment.base_offset == range.segment);
        let Some(segment) = segment.filter(|_| self.shared.corrupt_ranges.load().contains(range)) else {
            return Ok(false);
        };
        let Ok(checked) = check_batches(batches, range.from_offset, LeaderEpoch::UNKNOWN) else { return Ok(false) };
        let headers = checked.into_iter().map(|(header, _)| header).collect::<Vec<_>>();
        let epoch_matches =
            |header: &BatchHeader| self.epochs.at(header.last_offset()) == Some(header.partition_leader_epoch);
        let Some(last) = headers.last().filter(|_| headers.iter().all(epoch_matches)) else { return Ok(false) };
        let from_position = range.from_position + batches.len() as u64;
        let rest = CorruptRange {
            from_position,
            to_position: range.to_position.max(from_position),
            from_offset: last.next_offset(),
            ..*range
        };
        let lacks_bytes = !rest.is_missing();
        let lacks_offsets = rest.from_offset < rest.to_offset;
        let (fits, is_complete) = match range.is_missing() {
            true => {
                let first = range.from_offset.max(self.shared.log_start());
                let is_indexable = from_position <= MAX_SEGMENT_BYTES && validate_header(last, range.segment).is_some();
                (is_indexable && has_no_gaps(&headers, first), !lacks_offsets)
            }
            false => {
                // Only compaction leaves offsets without bytes, and it never does so at the end of the log.
                let is_log_end =
                    range.to_position == segment.size() && self.shared.upper_bound(range.segment).is_none();
                let is_complete = !(lacks_bytes || (lacks_offsets && is_log_end));
                (from_position <= range.to_position && (lacks_offsets || !lacks_bytes), is_complete)
            }
        };
        if !fits || rest.from_offset > rest.to_offset {
            return Ok(false);
        }
        self.expect_repaired(&headers).inspect_err(|error| self.failed |= !is_resource_exhausted(error))?;
        if range.is_missing() {
            segment.make_indexes_writable(&self.shared)?;
        }
        let written = segment.file(&self.shared).and_then(|file| file.write_all_at(&[batches], range.from_position));
        if written.as_ref().is_err_and(is_unreadable) {
            // Writing part of a page makes the kernel read the rest of it, which fails on a bad sector. The repair is
            // then abandoned. The range stays marked as corrupt, so readers never see the half-written data.
            return Ok(false);
        }
        written
            .and_then(|()| self.commit_repair(segment, range, Some(rest).filter(|_| !is_complete), &headers))
            .and_then(|()| match range.is_missing() {
                true if is_complete => self.seal_repaired(segment),
                true => Ok(()),
                false => self.reindex(segment),
            })
            .inspect_err(|error| self.failed |= !is_resource_exhausted(error))?;
        self.apply_repaired(&headers, now_ms);
        self.refresh_transactions()?;
        Ok(true)
    }

    /// Returns the size in bytes of the leading `batches` that the corrupt `range` is known to have held, because it
    /// still has their base offsets and CRCs at the same positions. Writing them cannot undo a compaction.
    pub fn recognized_bytes(&self, range: &CorruptRange, batches: &[u8]) -> usize {
        let segments = self.shared.segments.load_full();
        let Some(segment) = segments.iter().find(|segment| segment.base_offset == range.segment) else { return 0 };
        let Ok(file) = segment.file(&self.shared) else { return 0 };
        let Ok(checked) = check_batches(batches, range.from_offset, LeaderEpoch::UNKNOWN) else { return 0 };
        let mut bytes = 0;
        for (header, batch) in checked {
            let position = range.from_position + bytes as u64;
            let mut stored = [0; HEADER_LEN];
            let is_same = |local: BatchHeader| local.base_offset == header.base_offset && local.crc == header.crc;
            let is_recognized = position + batch.len() as u64 <= range.to_position
                && read_exact_at(&*file, &mut stored, position).is_ok()
                && BatchHeader::parse(&stored).is_some_and(is_same);
            if !is_recognized {
                break;
            }
            bytes += batch.len();
        }
        bytes
    }

    /// Flushes the batches that a repair wrote into the corrupt `range`, and updates the list of corrupt ranges. `rest`
    /// is the part that still needs repair.
    fn commit_repair(
        &self,
        segment: &Arc<Segment>,
        range: &CorruptRange,
        rest: Option<CorruptRange>,
        headers: &[BatchHeader],
    ) -> io::Result<()> {
        self.shared.sync_segment(&*segment.file(&self.shared)?)?;
        let updated = |ranges: &Arc<Vec<CorruptRange>>| {
            let unaffected = ranges.iter().filter(|existing| *existing != range).copied();
            let mut remaining: Vec<_> = unaffected.chain(rest).collect();
            remaining.sort_unstable();
            remaining
        };
        // The list of corrupt ranges is updated on disk before it is updated in memory, so that the repair can be
        // retried if the disk is full.
        corruption::write(
            self.shared.files.disk(),
            &self.shared.dir,
            &updated(&self.shared.corrupt_ranges.load_full()),
        )?;
        if range.is_missing() {
            self.publish_repaired(segment, headers);
        }
        self.shared.corrupt_ranges.rcu(updated);
        Ok(())
    }

    /// Indexes the batches that a repair appended to `segment` and makes them visible to readers.
    fn publish_repaired(&self, segment: &Segment, headers: &[BatchHeader]) {
        let mut position = segment.size();
        for header in headers {
            let size = header.size().unwrap_or_default() as u64;
            segment.update_indexes(|indexes| indexes.add(header, position, size, self.options.index_interval_bytes));
            position += size;
        }
        segment.publish(position);
    }

    /// Closes a segment's indexes to new entries once all of its missing records have been restored, and schedules the
    /// index files to be written.
    fn seal_repaired(&mut self, segment: &Arc<Segment>) -> io::Result<()> {
        match segment.seal_indexes(&self.shared) {
            Some(indexes) => self.write_sealed(segment.base_offset, segment.size(), &indexes),
            None => Ok(()),
        }
    }

    /// Rebuilds or invalidates the indexes of a repaired segment, because they omit batches that were corrupt when the
    /// indexes were built.
    fn reindex(&mut self, segment: &Arc<Segment>) -> io::Result<()> {
        if segment.update_indexes(|_| ()).is_some() {
            let (indexes, _) = self.shared.scan_indexes(segment, segment.size())?;
            segment.update_indexes(|growing| *growing = indexes);
            return Ok(());
        }
        // The next lookup rebuilds the indexes from the log file, so the rebuild does not block appends.
        self.shared.with_summaries(|all| all.remove(&segment.base_offset))?;
        self.write_summaries()?;
        segment.invalidate_indexes();
        Ok(())
    }

    /// Adds the batches restored from another replica to the producer state, which may lack them. Also re-enables
    /// compaction, which is disabled while a log is corrupt.
    fn apply_repaired(&mut self, headers: &[BatchHeader], now_ms: i64) {
        self.shared.set_uncleanable(0);
        let log_start = self.shared.log_start();
        let mut producers_changed = false;
        for header in headers.iter().filter(|header| header.last_offset() >= log_start) {
            producers_changed |= self.producers.restore(header, now_ms);
        }
        if producers_changed {
            self.snapshot_producers();
        }
        self.changed = true;
    }
}

/// Returns whether the batches contain a record for every offset from `next` through the end of the last batch.
fn has_no_gaps(headers: &[BatchHeader], mut next: Offset) -> bool {
    headers.iter().all(|header| {
        let follows = header.base_offset <= next && is_dense(header);
        next = header.next_offset();
        follows
    })
}
