//! Offset lookup by timestamp. Results are exact to the record, even for compressed batches and out-of-order
//! timestamps.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use chronik_env::fs::read_exact_at;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::records::{Limits, RecordMeta, walk};
use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::error::ReadError;
use crate::reader::{LogReader, scan_from};
use crate::scan::{Scan, ScanItem};
use crate::segment::Segment;

/// The result of a timestamp lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampedOffset {
    /// The offset of the record.
    pub offset: Offset,
    /// The timestamp of the record, in milliseconds.
    pub timestamp: i64,
    /// The leader epoch of the record's batch.
    pub leader_epoch: LeaderEpoch,
}

/// The offset range `from..before` of a search. `before` must be a batch boundary.
#[derive(Clone, Copy)]
struct Bounds {
    from: Offset,
    before: Offset,
}

impl LogReader {
    /// Returns the first record whose timestamp is at least `timestamp` (in milliseconds), or `None` if there is none.
    ///
    /// The search covers the offsets from the log start offset up to `before`, which must be a batch boundary. Known
    /// corrupt ranges are skipped.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError`] if a candidate batch cannot be decoded, the log was deleted, or an I/O error occurs.
    pub fn offset_for_timestamp(&self, timestamp: i64, before: Offset) -> Result<Option<TimestampedOffset>, ReadError> {
        self.unless_removed(self.search_segments(before, |segments, bounds| self.search(timestamp, segments, bounds)))
    }

    fn search(
        &self,
        timestamp: i64,
        segments: &[(Arc<Segment>, Offset)],
        bounds: Bounds,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        for (segment, _) in segments {
            if unless_deleted(segment.max_timestamp(&self.shared))?.is_none_or(|max| max < timestamp) {
                continue;
            }
            if let Some(found) = self.first_at_or_after(segment, timestamp, bounds)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the first record that has the maximum timestamp, or `None` if no record has a timestamp.
    ///
    /// The search covers the offsets from the log start offset up to `before`, which must be a batch boundary.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError`] if a candidate batch cannot be decoded, the log was deleted, or an I/O error occurs.
    pub fn max_timestamp(&self, before: Offset) -> Result<Option<TimestampedOffset>, ReadError> {
        self.unless_removed(self.search_segments(before, |segments, bounds| self.search_max(segments, bounds)))
    }

    fn search_max(
        &self,
        segments: &[(Arc<Segment>, Offset)],
        bounds: Bounds,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let mut best: Option<TimestampedOffset> = None;
        for (segment, upper) in segments {
            let best_timestamp = best.map_or(-1, |best| best.timestamp);
            let Some(max) = unless_deleted(segment.max_timestamp(&self.shared))?.filter(|&max| max > best_timestamp)
            else {
                continue;
            };
            let fully_in_bounds = segment.base_offset >= bounds.from && *upper <= bounds.before;
            let found = if fully_in_bounds { self.first_at_or_after(segment, max, bounds)? } else { None };
            // Compaction may have removed the record with the maximum timestamp while retaining its batch header.
            let found = if found.is_none() { self.scan_max_timestamp(segment, best_timestamp, bounds)? } else { found };
            best = found.or(best);
        }
        Ok(best)
    }

    /// Runs `search` on the segments below `before`. Retries if compaction concurrently replaced a segment, because the
    /// search would have skipped it as deleted.
    fn search_segments<T>(
        &self,
        before: Offset,
        search: impl Fn(&[(Arc<Segment>, Offset)], Bounds) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        loop {
            let bounds = Bounds { from: self.shared.log_start(), before: before.min(self.shared.end()) };
            let segments = self.segments_in(bounds);
            let found = search(&segments, bounds)?;
            if segments.iter().all(|(segment, _)| !segment.is_replaced()) {
                return Ok(found);
            }
        }
    }

    /// Returns the segments that overlap `bounds`, each with the exclusive upper bound of its offsets.
    fn segments_in(&self, bounds: Bounds) -> Vec<(Arc<Segment>, Offset)> {
        let segments = self.shared.segments.load();
        let uppers = segments.iter().skip(1).map(|next| next.base_offset).chain([self.shared.end()]);
        let all = segments.iter().cloned().zip(uppers);
        all.filter(|(segment, upper)| *upper > bounds.from && segment.base_offset < bounds.before).collect()
    }

    fn first_at_or_after(
        &self,
        segment: &Arc<Segment>,
        timestamp: i64,
        bounds: Bounds,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let Some(floor) = unless_deleted(segment.with_indexes(&self.shared, |indexes| indexes.floor_time(timestamp)))?
        else {
            return Ok(None);
        };
        let mut found = None;
        self.each_batch(segment, floor.max(bounds.from), timestamp, bounds, |header, body| {
            let mut visit = |offset, record_timestamp| {
                if record_timestamp < timestamp || offset < bounds.from {
                    return ControlFlow::Continue(());
                }
                found = Some(TimestampedOffset {
                    offset,
                    timestamp: record_timestamp,
                    leader_epoch: header.partition_leader_epoch,
                });
                ControlFlow::Break(())
            };
            each_record(header, body, &mut visit)?;
            Some(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found)
    }

    /// Scans every batch of `segment` for the first record with the maximum timestamp. Returns `None` unless that
    /// timestamp exceeds `best_timestamp`.
    fn scan_max_timestamp(
        &self,
        segment: &Arc<Segment>,
        best_timestamp: i64,
        bounds: Bounds,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let mut best = TimestampedOffset {
            offset: Offset::UNKNOWN,
            timestamp: best_timestamp,
            leader_epoch: LeaderEpoch::UNKNOWN,
        };
        self.each_batch(segment, bounds.from, best_timestamp.saturating_add(1), bounds, |header, body| {
            if header.max_timestamp > best.timestamp {
                let mut visit = |offset, record_timestamp| {
                    if record_timestamp > best.timestamp && offset >= bounds.from {
                        best = TimestampedOffset {
                            offset,
                            timestamp: record_timestamp,
                            leader_epoch: header.partition_leader_epoch,
                        };
                    }
                    ControlFlow::Continue(())
                };
                each_record(header, body, &mut visit)?;
            }
            Some(ControlFlow::Continue(()))
        })?;
        Ok((best.offset >= 0).then_some(best))
    }

    /// Calls `visit` with the header and body of each batch within `bounds` whose maximum timestamp is at least
    /// `timestamp`, starting near `offset`. `visit` returns `None` to report a corrupt batch.
    fn each_batch(
        &self,
        segment: &Arc<Segment>,
        offset: Offset,
        timestamp: i64,
        bounds: Bounds,
        mut visit: impl FnMut(&BatchHeader, &[u8]) -> Option<ControlFlow<()>>,
    ) -> Result<(), ReadError> {
        let Some(mut scan) =
            unless_deleted(scan_from(&self.shared, segment, offset, &self.shared.corrupt_ranges.load()))?
        else {
            return Ok(());
        };
        while let Some((header, position, size)) = next_valid_batch(&mut scan)? {
            if header.base_offset >= bounds.before {
                break;
            }
            if header.last_offset() < bounds.from || header.max_timestamp < timestamp {
                continue;
            }
            let len = size as usize - HEADER_LEN;
            let mut block = self.shared.files.pool().take(len);
            let body = block.first_mut(len);
            read_exact_at(&*segment.file(&self.shared)?, body, position + HEADER_LEN as u64)?;
            match visit(&header, body) {
                Some(ControlFlow::Continue(())) => {}
                Some(ControlFlow::Break(())) => break,
                None => return Err(ReadError::Corrupt { file: segment.path(&self.shared), position }),
            }
        }
        Ok(())
    }
}

/// Returns the header, position and size of the next valid batch, skipping corrupt bytes.
fn next_valid_batch(scan: &mut Scan) -> io::Result<Option<(BatchHeader, u64, u64)>> {
    loop {
        match scan.next()? {
            ScanItem::Batch { header, position, size } => return Ok(Some((header, position, size))),
            ScanItem::Invalid { .. } => {
                if scan.resync()?.is_none() {
                    return Ok(None);
                }
            }
            ScanItem::End => return Ok(None),
        }
    }
}

/// Calls `visit` with the offset and timestamp of each record. Returns `None` if the batch is corrupt.
fn each_record(header: &BatchHeader, body: &[u8], visit: &mut dyn FnMut(Offset, i64) -> ControlFlow<()>) -> Option<()> {
    let mut out_of_range = false;
    let on_record = |record: RecordMeta| {
        if !(0..=header.last_offset_delta).contains(&record.offset_delta) {
            out_of_range = true;
            return ControlFlow::Break(());
        }
        let create_time = header.base_timestamp.saturating_add(record.timestamp_delta);
        let timestamp = if header.is_log_append_time() { header.max_timestamp } else { create_time };
        visit(header.base_offset.saturating_add(i64::from(record.offset_delta)), timestamp)
    };
    walk(header, body, Limits::NONE, on_record).ok()?;
    (!out_of_range).then_some(())
}

/// Maps `NotFound` to `None`, because retention may delete a segment after the segment list is loaded.
fn unless_deleted<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
