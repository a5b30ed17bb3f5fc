//! Log compaction (`cleanup.policy=compact`): retains only the latest record for each key.
//!
//! Closed segments are read and rewritten concurrently with appends. Only two steps need the [`Log`]:
//! [`Log::plan_compaction`] selects the segments, and [`Log::replace_segments`] swaps in each rewritten segment.
//! Records keep their offsets, so compaction leaves offset gaps.
//!
//! A tombstone (a record with a null value) is removed only after the records that it deletes. It is retained for
//! `delete.retention.ms` after compaction first processes it, so that a consumer reading from the start of the log sees
//! it (KIP-534). The caller also limits its removal with [`CompactionOptions::removal_offset`], because other replicas
//! may still need it.
//!
//! Compaction stops at the last stable offset and removes aborted records. A transaction marker is removed under the
//! same conditions as a tombstone, and only after its transaction's records.

mod merge;
mod offset_map;
mod output;
mod tombstones;
mod transactions;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_env::fs::{File, is_resource_exhausted};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, without_transactional_flag};
use chronik_protocol::records::{self, Candidate, RecordsError};
use chronik_protocol::types::Offset;

use self::offset_map::OffsetMap;
use self::output::SegmentWriter;
use self::transactions::{AbortedRanges, MarkerRules};
use crate::error::ChangeError;
use crate::index::Indexes;
use crate::log::Log;
use crate::names;
use crate::scan::{Scan, ScanItem};
use crate::segment::Segment;
use crate::shared::Shared;
use crate::sync::remove_if_exists;

/// The configuration of a compaction.
#[derive(Clone, Debug, PartialEq)]
pub struct CompactionOptions {
    /// `min.cleanable.dirty.ratio`: the fraction of the log that must be uncompacted before compaction runs.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: the minimum age of a record before it may be compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: the age at which an uncompacted record triggers compaction regardless of the dirty
    /// ratio.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long a tombstone or marker is retained after it is first compacted.
    pub delete_retention_ms: i64,
    /// The offset from which expired tombstones and markers are retained. Those at or above the first dirty offset
    /// always are.
    pub removal_offset: Offset,
    /// Whether to look for expired tombstones even if the log has too few dirty records for a compaction.
    pub checks_tombstones: bool,
    /// `log.cleaner.dedupe.buffer.size`: the memory limit for the offset map, in bytes. If the map fills up, compaction
    /// stops at that offset and the next compaction continues from there.
    pub dedupe_buffer_bytes: u64,
    /// `log.dirs.min.free.bytes`: the disk space that must remain free in addition to the space for a rewritten
    /// segment.
    pub min_free_bytes: u64,
    /// The secret SipHash key for hashing record keys, which prevents clients from constructing hash collisions.
    pub hash_key: [u8; 16],
}

/// The reason a compaction ended early. Segments that were already replaced remain compacted.
#[derive(Debug, thiserror::Error)]
pub enum CompactionError {
    /// The caller canceled the compaction, or a concurrent deletion or truncation invalidated it.
    #[error("compaction was canceled or invalidated by a concurrent change to the log")]
    Aborted,
    /// A segment is corrupt. Compaction of this log is disabled until the log is repaired, truncated or reopened.
    #[error("segment {} is corrupt at byte {position}", file.display())]
    Corrupt {
        /// The path of the segment file.
        file: PathBuf,
        /// The byte position of the corrupt batch.
        position: u64,
    },
    /// Reading the old segments or writing the new one failed. The old segments are unchanged.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The fsync of a rewritten segment failed, so the disk must be treated as failed.
    #[error("fsync of a compacted segment failed: {0}")]
    Sync(io::Error),
    /// Swapping a rewritten segment into the log failed.
    #[error(transparent)]
    Replace(#[from] ChangeError),
}

/// The result of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionResult {
    /// The offset at which the next compaction starts. The log is compacted below this offset.
    pub first_dirty_offset: Offset,
    /// The total size of the processed segments before compaction, in bytes.
    pub bytes_before: u64,
    /// The total size of the processed segments after compaction, in bytes.
    pub bytes_after: u64,
    /// The wall-clock time in milliseconds at which another compaction with the same removal offset may find more
    /// tombstones to remove, or `i64::MAX` if it never will.
    pub next_expiry_ms: i64,
}

/// A closed segment and the exclusive upper bound of its offsets.
type ClosedSegment = (Arc<Segment>, Offset);

/// A planned compaction of one log, created by [`Log::plan_compaction`].
pub struct Compaction {
    shared: Arc<Shared>,
    /// The log's truncation and reset counter when the compaction was planned. If the counter changes, the compaction
    /// is outdated.
    generation: u32,
    /// The segments that may be rewritten, starting with the first segment of the log.
    segments: Vec<ClosedSegment>,
    first_dirty_offset: Offset,
    /// The last offset of each known producer. A batch that ends at one of these offsets is retained even if it becomes
    /// empty, to preserve the producer's sequence number.
    producer_last_offsets: BTreeSet<Offset>,
    /// The rules for removing markers, or `None` if the log has never had a transaction.
    marker_rules: Option<MarkerRules>,
    segment_limit: u64,
    options: CompactionOptions,
    now_ms: i64,
    io_bytes: Cell<u64>,
}

/// A compacted segment that is durable in its `.cleaned` file but has not yet replaced the original segments.
pub struct CleanedSegment {
    pub(crate) generation: u32,
    pub(crate) replaced: Vec<Arc<Segment>>,
    pub(crate) file: Arc<dyn File>,
    pub(crate) size: u64,
    pub(crate) indexes: Indexes,
    /// The offsets of the markers that the original segments have and this one lacks, in ascending order.
    pub(crate) removed_markers: Vec<Offset>,
}

impl Log {
    /// Plans a compaction of a log that is already compacted below `first_dirty_offset`.
    ///
    /// Only closed, durable segments below the last stable offset for `high_watermark` are eligible. Returns `None` if
    /// no compaction is due at `now_ms` or the log has known corruption.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has failed, or [`ChangeError::Io`] if a segment's timestamps cannot
    /// be read.
    pub fn plan_compaction(
        &self,
        first_dirty_offset: Offset,
        high_watermark: Offset,
        options: CompactionOptions,
        now_ms: i64,
    ) -> Result<Option<Compaction>, ChangeError> {
        self.check_not_failed()?;
        if !self.shared.corrupt_ranges.load().is_empty()
            || self.shared.is_uncleanable()
            || self.has_unreliable_transactions()
        {
            return Ok(None);
        }
        let last_stable_offset = self.producers.stable_below(high_watermark);
        let marker_rules = self.producers.uses_transactions().then(|| MarkerRules {
            producers: self.producers.iter().map(|(producer_id, _)| producer_id).collect(),
            oldest_snapshot: self.snapshots.first().copied().unwrap_or(Offset(0)),
        });
        let mut compaction = Compaction {
            shared: self.shared.clone(),
            generation: self.shared.generation(),
            segments: closed_below(&self.shared, last_stable_offset.min(self.durable_snapshot_offset())),
            first_dirty_offset: Offset(0),
            producer_last_offsets: self.producers.last_offsets().collect(),
            marker_rules,
            segment_limit: self.options.segment_limit(),
            options,
            now_ms,
            io_bytes: Cell::new(0),
        };
        Ok(compaction.select_segments(first_dirty_offset)?.then_some(compaction))
    }

    /// Returns whether the active segment has records and the log has no known corruption.
    pub fn can_roll(&self) -> bool {
        self.last_segment().is_some_and(|last| last.size() > 0) && self.shared.corrupt_ranges.load().is_empty()
    }

    /// Closes the active segment, so that its records can be compacted after the next flush. Does nothing unless
    /// [`Log::can_roll`] is true.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has already failed. An I/O error fails the log, unless the cause is a
    /// full disk or the open file limit.
    pub fn roll(&mut self, now_ms: i64) -> Result<(), ChangeError> {
        self.check_not_failed()?;
        if !self.can_roll() {
            return Ok(());
        }
        let sealed = if self.appendable {
            self.seal()
        } else {
            // Only offsets below a producer snapshot are compacted.
            self.snapshot_producers();
            Ok(())
        };
        let rolled = sealed.and_then(|()| self.create_segment(self.shared.end(), now_ms));
        rolled.inspect_err(|error| self.failed |= !is_resource_exhausted(error))?;
        Ok(())
    }

    /// Returns the offset of the latest producer snapshot on disk, or 0 if there is none. Recovery treats the log below
    /// this offset as durable, so it will not mistake a compaction gap there for a torn tail.
    pub(crate) fn durable_snapshot_offset(&self) -> Offset {
        let dir = &self.shared.dir;
        let written = |offset: &&Offset| !self.unsynced.is_pending(&dir.join(names::snapshot(**offset)));
        self.snapshots.iter().rev().find(written).copied().unwrap_or(Offset(0))
    }
}

/// Returns the closed segments whose offsets are all below `offset`.
fn closed_below(shared: &Shared, offset: Offset) -> Vec<ClosedSegment> {
    let all = shared.segments.load();
    let uppers = all.iter().skip(1).map(|next| next.base_offset);
    all.iter().cloned().zip(uppers).take_while(|(_, upper)| *upper <= offset).collect()
}

fn total_bytes(segments: &[ClosedSegment]) -> u64 {
    segments.iter().map(|(segment, _)| segment.size()).sum()
}

impl Compaction {
    /// Sets the first dirty offset, excludes segments newer than `min.compaction.lag.ms`, and returns whether
    /// compaction is due.
    fn select_segments(&mut self, first_dirty_offset: Offset) -> io::Result<bool> {
        let (Some((first, _)), Some((_, end))) = (self.segments.first(), self.segments.last()) else {
            return Ok(false);
        };
        // The first dirty offset from the cleaner checkpoint can be out of range, because it may belong to an earlier
        // log in this directory or predate a truncation.
        let in_range = (first.base_offset..=*end).contains(&first_dirty_offset);
        self.first_dirty_offset = if in_range { first_dirty_offset } else { first.base_offset };
        let first_dirty_index = self.first_dirty_index();
        if self.options.min_compaction_lag_ms > 0 {
            let cutoff_ms = self.now_ms.saturating_sub(self.options.min_compaction_lag_ms);
            for at in first_dirty_index..self.segments.len() {
                if self.segments[at].0.max_timestamp(&self.shared)? > cutoff_ms {
                    self.segments.truncate(at);
                    break;
                }
            }
        }
        let dirty = total_bytes(&self.segments[first_dirty_index..]);
        let ratio = dirty as f64 / total_bytes(&self.segments).max(1) as f64;
        let is_due =
            dirty > 0 && (ratio > self.options.min_cleanable_dirty_ratio || self.is_overdue(first_dirty_index)?);
        Ok(is_due || self.options.checks_tombstones)
    }

    fn first_dirty_index(&self) -> usize {
        self.segments.partition_point(|(_, upper)| *upper <= self.first_dirty_offset)
    }

    /// Returns whether the first uncompacted record is older than `max.compaction.lag.ms`.
    fn is_overdue(&self, first_dirty_index: usize) -> io::Result<bool> {
        if self.options.max_compaction_lag_ms == i64::MAX {
            return Ok(false);
        }
        // An aborted compaction may have left the first dirty segments empty.
        let mut dirty =
            self.segments[first_dirty_index..].iter().filter(|(segment, _)| segment.size() >= HEADER_LEN as u64);
        let Some((segment, _)) = dirty.next() else { return Ok(false) };
        let oldest = segment.first_timestamp(&self.shared)?;
        Ok(oldest >= 0 && self.now_ms.saturating_sub(oldest) > self.options.max_compaction_lag_ms)
    }

    /// Runs the compaction on the calling thread until it completes or `should_continue` returns `false`.
    ///
    /// `replace` must pass each rewritten segment to [`Log::replace_segments`]. Segments are replaced in offset order,
    /// so that a tombstone is never removed before the records it deletes. For the same reason, compaction aborts if
    /// `replace` returns `false`.
    ///
    /// # Errors
    ///
    /// Returns [`CompactionError`] if the compaction is aborted, finds a corrupt batch, runs out of disk space or
    /// encounters an I/O error.
    pub fn run(
        &self,
        should_continue: &dyn Fn() -> bool,
        mut replace: impl FnMut(CleanedSegment) -> Result<bool, ChangeError>,
    ) -> Result<CompactionResult, CompactionError> {
        let mut offset_map = OffsetMap::new(&self.options);
        let expired = self.map_expired_tombstones(&mut offset_map, should_continue)?;
        let aborted = self.aborted_ranges();
        let end = self.map_dirty_records(&mut offset_map, &aborted, should_continue)?;
        let next_expiry_ms = expired.next_expiry_ms;
        let mut compacted =
            CompactionResult { first_dirty_offset: end, bytes_before: 0, bytes_after: 0, next_expiry_ms };
        if end == self.first_dirty_offset && expired.end == 0 && expired.markers.is_empty() {
            return Ok(compacted);
        }
        let count = self.segments.partition_point(|(segment, _)| segment.base_offset < end);
        let state =
            CompactionState { offset_map, end, removal_end: expired.end, aborted, removed_markers: expired.markers };
        for group in self.group_by_size(&self.segments[..count]) {
            let before = total_bytes(group);
            let after = self.compact_group(group, &state, should_continue, &mut replace)?;
            compacted.bytes_before += before;
            compacted.bytes_after += after.unwrap_or(before);
        }
        match self.merge_small_segments(end, should_continue, &mut replace) {
            // It is harmless if merging small segments is canceled or runs out of resources, because the records are
            // already compacted. The next compaction merges the rest.
            Err(CompactionError::Aborted) if !self.is_outdated() => {}
            Err(CompactionError::Io(e) | CompactionError::Replace(ChangeError::Io(e))) if is_resource_exhausted(&e) => {
            }
            merged => merged?,
        }
        Ok(compacted)
    }

    /// Compacts a group of adjacent segments and replaces them with the result. Returns the size of the new segment in
    /// bytes, or `None` if nothing changed.
    fn compact_group(
        &self,
        group: &[ClosedSegment],
        state: &CompactionState,
        should_continue: &dyn Fn() -> bool,
        replace: &mut impl FnMut(CleanedSegment) -> Result<bool, ChangeError>,
    ) -> Result<Option<u64>, CompactionError> {
        self.check_space(total_bytes(group))?;
        let base_offset = group[0].0.base_offset;
        let rewritten = self.rewrite(group, state, should_continue).inspect_err(|_| self.discard(base_offset))?;
        let Some(new) = rewritten else {
            self.discard(base_offset);
            return Ok(None);
        };
        if !should_continue() {
            self.discard(base_offset);
            return Err(CompactionError::Aborted);
        }
        let size = new.size;
        if replace(new)? { Ok(Some(size)) } else { Err(CompactionError::Aborted) }
    }

    /// Returns a `StorageFull` error if writing `bytes` more would leave less than `log.dirs.min.free.bytes` free,
    /// which would make the broker reject writes.
    fn check_space(&self, bytes: u64) -> io::Result<()> {
        let space = self.shared.files.disk().space(&self.shared.dir)?;
        let enough = space.free_bytes >= bytes.saturating_add(self.options.min_free_bytes);
        if enough { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    /// Adds the dirty records to the offset map, and returns the exclusive end offset of those that fit.
    fn map_dirty_records(
        &self,
        offset_map: &mut OffsetMap,
        aborted: &AbortedRanges,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<Offset, CompactionError> {
        let mut end = self.first_dirty_offset;
        for (segment, upper) in &self.segments[self.first_dirty_index()..] {
            let flow = self.each_batch(segment, *upper, should_continue, |header, batch| {
                if header.last_offset() < self.first_dirty_offset {
                    return Ok(ControlFlow::Continue(()));
                }
                // The first batch is always added, regardless of its size, so that compaction makes progress.
                if !offset_map.has_capacity(header.records_count) && end > self.first_dirty_offset {
                    return Ok(ControlFlow::Break(()));
                }
                if !header.is_control() && !aborted.contains(header) {
                    records::candidates(header, &batch[HEADER_LEN..], |record| offset_map.insert(record))?;
                }
                end = header.next_offset();
                Ok(ControlFlow::Continue(()))
            })?;
            if flow.is_break() {
                return Ok(end);
            }
            end = *upper;
        }
        Ok(end)
    }

    /// Splits `segments` into groups of adjacent segments that fit into a single segment.
    fn group_by_size<'a>(&self, segments: &'a [ClosedSegment]) -> impl Iterator<Item = &'a [ClosedSegment]> {
        let limit = self.segment_limit;
        let mut rest = segments;
        std::iter::from_fn(move || {
            let base_offset = rest.first()?.0.base_offset;
            let mut bytes = 0;
            let fits = |(segment, upper): &&ClosedSegment| {
                bytes += segment.size();
                bytes <= limit && *upper - base_offset <= i64::from(i32::MAX)
            };
            let count = rest.iter().take_while(fits).count().max(1);
            let (group, after) = rest.split_at(count);
            rest = after;
            Some(group)
        })
    }

    /// Writes the retained records of a group of adjacent segments to a new segment. Returns `None` if the result is
    /// identical to the original.
    fn rewrite(
        &self,
        group: &[ClosedSegment],
        state: &CompactionState,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<Option<CleanedSegment>, CompactionError> {
        let base_offset = group[0].0.base_offset;
        let mut output = SegmentWriter::create(&self.shared, base_offset)?;
        let mut changed = group.len() > 1;
        let mut removed_markers = Vec::new();
        for (segment, upper) in group {
            _ = self.each_batch(segment, *upper, should_continue, |header, batch| {
                let is_compactable = header.last_offset() < state.end;
                let kept = if is_compactable { self.compact(header, batch, state)? } else { BatchRetention::Whole };
                changed |= !matches!(kept, BatchRetention::Whole);
                let mut write = |header: &BatchHeader, batch: &[u8]| {
                    self.io_bytes.update(|bytes| bytes + batch.len() as u64);
                    output.push(header, batch)
                };
                match kept {
                    BatchRetention::Whole => write(header, batch)?,
                    BatchRetention::Part(part) => {
                        let header =
                            BatchHeader::parse(&part).ok_or(CompactionError::Io(io::ErrorKind::InvalidData.into()))?;
                        write(&header, &part)?;
                    }
                    BatchRetention::Nothing => {
                        removed_markers.extend(header.is_control().then_some(header.base_offset))
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        if !changed {
            return Ok(None);
        }
        let (file, size, indexes) = output.finish()?;
        Ok(Some(CleanedSegment {
            generation: self.generation,
            replaced: group.iter().map(|(segment, _)| segment.clone()).collect(),
            file,
            size,
            indexes,
            removed_markers,
        }))
    }

    fn compact(
        &self,
        header: &BatchHeader,
        batch: &[u8],
        state: &CompactionState,
    ) -> Result<BatchRetention, RecordsError> {
        let body = &batch[HEADER_LEN..];
        let horizon_ms = self.now_ms.saturating_add(self.options.delete_retention_ms);
        if header.is_control() {
            if state.removed_markers.contains(&header.base_offset) {
                return Ok(BatchRetention::Nothing);
            }
            return Ok(records::retain(header, body, horizon_ms, |_| true)?
                .map_or(BatchRetention::Whole, BatchRetention::Part));
        }
        let is_aborted = state.aborted.contains(header);
        let expired = header.delete_horizon_ms().is_some_and(|horizon_ms| horizon_ms <= self.now_ms);
        let expired = expired && header.last_offset() < state.removal_end;
        let mut kept = 0;
        let keep = |record: Candidate<'_>| {
            // Records without a key are always removed.
            let retain = record.key.is_some_and(|key| state.offset_map.is_latest(key, record.offset));
            let retain = retain && !is_aborted && !(record.is_tombstone && expired);
            kept += usize::from(retain);
            retain
        };
        let part = records::retain(header, body, horizon_ms, keep)?;
        if kept == 0 && !self.is_last_batch(header) && !self.producer_last_offsets.contains(&header.last_offset()) {
            return Ok(BatchRetention::Nothing);
        }
        if header.is_transactional() {
            let retained = part.as_deref().unwrap_or(batch);
            let header = BatchHeader::parse(retained).unwrap_or(*header);
            return Ok(BatchRetention::Part(without_transactional_flag(&header, &retained[HEADER_LEN..])));
        }
        Ok(part.map_or(BatchRetention::Whole, BatchRetention::Part))
    }

    /// Returns whether a batch is the last one that this compaction covers. As in Kafka, it is retained even if it is
    /// empty, so that consumers can advance to the end of the compacted range.
    fn is_last_batch(&self, header: &BatchHeader) -> bool {
        self.segments.last().is_some_and(|(_, upper)| header.next_offset() == *upper)
    }

    /// Returns whether the log was truncated or reset after the compaction was planned. If so, the offset map may refer
    /// to records that no longer exist.
    pub fn is_outdated(&self) -> bool {
        self.shared.generation() != self.generation
    }

    /// Returns the bytes that [`Compaction::run`] has read and written since the previous call.
    pub fn take_io_bytes(&self) -> u64 {
        self.io_bytes.take()
    }

    /// Calls `visit` for each batch of a segment after verifying its CRC.
    fn each_batch(
        &self,
        segment: &Arc<Segment>,
        upper: Offset,
        should_continue: &dyn Fn() -> bool,
        visit: impl FnMut(&BatchHeader, &[u8]) -> Result<ControlFlow<()>, BatchError>,
    ) -> Result<ControlFlow<()>, CompactionError> {
        let visited = self.scan_batches(segment, upper, should_continue, visit);
        // After a concurrent truncation, missing bytes do not indicate corruption.
        if self.is_outdated() { Err(CompactionError::Aborted) } else { visited }
    }

    fn scan_batches(
        &self,
        segment: &Arc<Segment>,
        upper: Offset,
        should_continue: &dyn Fn() -> bool,
        mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<ControlFlow<()>, BatchError>,
    ) -> Result<ControlFlow<()>, CompactionError> {
        let file = segment.file(&self.shared)?;
        let mut scan = Scan::new(file, segment.size(), segment.base_offset, upper, Offset(0), &[]);
        loop {
            if !should_continue() || self.shared.is_abandoned() {
                return Err(CompactionError::Aborted);
            }
            let report_corruption = |position, offset| {
                self.shared.detect_corruption(segment, offset, false)?;
                self.shared.set_uncleanable(self.generation);
                Err(CompactionError::Corrupt { file: segment.path(&self.shared), position })
            };
            let (header, position, size) = match scan.next()? {
                ScanItem::Batch { header, position, size } => (header, position, size),
                ScanItem::Invalid { position, offset } => return report_corruption(position, offset),
                ScanItem::End => return Ok(ControlFlow::Continue(())),
            };
            self.io_bytes.update(|bytes| bytes + size);
            match visit(&header, scan.batch(position, size)?) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(flow) => return Ok(flow),
                Err(BatchError::Output(error)) => return Err(error),
                Err(BatchError::Records(_)) => return report_corruption(position, header.base_offset),
            }
        }
    }

    /// Deletes the unused `.cleaned` file for `base_offset`.
    fn discard(&self, base_offset: Offset) {
        let disk = self.shared.files.disk();
        // If the deletion fails, the file is deleted when the log is next opened.
        _ = self.shared.unless_abandoned(|| remove_if_exists(disk, &cleaned_path(&self.shared, base_offset)));
    }
}

pub(crate) fn cleaned_path(shared: &Shared, base_offset: Offset) -> PathBuf {
    shared.dir.join(names::log(base_offset) + names::CLEANED)
}

/// The part of a batch that compaction retains.
enum BatchRetention {
    Whole,
    Part(Vec<u8>),
    Nothing,
}

/// An error processing a single batch.
#[derive(Debug, thiserror::Error)]
enum BatchError {
    #[error(transparent)]
    Output(#[from] CompactionError),
    #[error(transparent)]
    Records(#[from] RecordsError),
}

/// The state that determines which records a compaction retains.
struct CompactionState {
    offset_map: OffsetMap,
    /// The exclusive end offset of the range covered by the offset map. Later records are retained.
    end: Offset,
    /// The offset below which expired tombstones are removed.
    removal_end: Offset,
    aborted: AbortedRanges,
    /// The offsets of the markers to remove.
    removed_markers: BTreeSet<Offset>,
}
