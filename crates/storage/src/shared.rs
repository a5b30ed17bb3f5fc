//! The state shared between a log's writer and its readers, including index loading and corruption detection.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use chronik_env::fs::{File, read_file};
use chronik_protocol::types::Offset;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::aborted::AbortedList;
use crate::corruption::CorruptRange;
use crate::epochs::EpochCache;
use crate::files::FileCache;
use crate::index::Indexes;
use crate::names;
use crate::scan::{Scan, ScanItem};
use crate::segment::Segment;
use crate::summary::{self, Fingerprint, Summaries, Summary};

/// The state of one log that readers, flush jobs and compactions share with the writer.
pub(crate) struct Shared {
    pub files: FileCache,
    pub dir: PathBuf,
    /// The segments in ascending order of base offset. Only the last one receives appends.
    pub segments: ArcSwap<Vec<Arc<Segment>>>,
    /// The known corrupt ranges, sorted and disjoint.
    pub corrupt_ranges: ArcSwap<Vec<CorruptRange>>,
    /// The aborted transactions, which are allocated when the log first needs them.
    pub aborted: OnceLock<Box<RwLock<AbortedList>>>,
    /// A copy of the writer's leader epoch cache, which may lag by one batch.
    pub epochs: ArcSwap<EpochCache>,
    /// A lock held during the in-place repair of a corrupt leader epoch. A truncation waits for it, so that the repair
    /// cannot write to a file position that new batches reuse.
    pub truncation_lock: Mutex<()>,
    log_start: AtomicI64,
    end: AtomicI64,
    index_interval: AtomicU32,
    /// The checksums and lengths of the closed segments' indexes, from the `index-summaries` file. `None` if the file
    /// has not been loaded.
    summaries: Mutex<Option<Summaries>>,
    /// A lock that lets only one flush job at a time write the log's index, snapshot and checkpoint files.
    pub aux_files_lock: Mutex<()>,
    /// Whether an fsync of a segment has failed. The lock is held during each one.
    has_failed_sync: Mutex<bool>,
    /// Whether the log's directory is about to be deleted. A thread holds the read lock while it accesses the log's
    /// files by path.
    abandoned: RwLock<bool>,
    /// Whether the log's directory is about to be deleted. This is a lock-free copy of `abandoned` for readers.
    was_abandoned: AtomicBool,
    /// A counter that is incremented whenever the log is partly or fully truncated, to invalidate compactions in
    /// progress.
    generation: AtomicU32,
    /// The value of the log's truncation counter (`generation`) when compaction found corruption. Compaction is
    /// disabled while the counter still has this value. It is 0 if no corruption was found or the log has been
    /// repaired.
    uncleanable: AtomicU32,
}

impl Shared {
    pub fn new(files: FileCache, dir: PathBuf, index_interval: u32) -> Self {
        Shared {
            files,
            dir,
            segments: ArcSwap::default(),
            corrupt_ranges: ArcSwap::default(),
            aborted: OnceLock::new(),
            epochs: ArcSwap::default(),
            truncation_lock: Mutex::new(()),
            log_start: AtomicI64::new(0),
            end: AtomicI64::new(0),
            index_interval: AtomicU32::new(index_interval),
            summaries: Mutex::new(None),
            aux_files_lock: Mutex::new(()),
            has_failed_sync: Mutex::new(false),
            abandoned: RwLock::new(false),
            generation: AtomicU32::new(1),
            uncleanable: AtomicU32::new(0),
            was_abandoned: AtomicBool::new(false),
        }
    }

    /// Flushes a segment file, or fails if an earlier call has failed. The kernel reports a write error only once, so
    /// a concurrent or later fsync would succeed, and a producer snapshot would then declare lost records durable.
    pub fn sync_segment(&self, file: &dyn File) -> io::Result<()> {
        let mut has_failed = self.has_failed_sync.lock();
        if *has_failed {
            return Err(io::Error::other("an earlier fsync of this log has failed"));
        }
        // The error is wrapped so that callers do not treat `ENOSPC` as retriable.
        file.sync_data().inspect_err(|_| *has_failed = true).map_err(io::Error::other)
    }

    pub fn log_start(&self) -> Offset {
        Offset(self.log_start.load(Ordering::Acquire))
    }

    pub fn set_log_start(&self, offset: Offset) {
        self.log_start.store(offset.0, Ordering::Release);
    }

    /// Returns the log end offset.
    pub fn end(&self) -> Offset {
        Offset(self.end.load(Ordering::Acquire))
    }

    pub fn set_end(&self, offset: Offset) {
        self.end.store(offset.0, Ordering::Release);
    }

    /// Sets both the log start offset and the log end offset to `offset`, in an order that keeps start ≤ end at all
    /// times. A concurrent reader may still see the old start with the new end.
    pub fn set_bounds(&self, offset: Offset) {
        if offset > self.end() {
            self.set_end(offset);
        }
        self.set_log_start(offset);
        self.set_end(offset);
    }

    pub fn abandon(&self) {
        let mut abandoned = self.abandoned.write();
        *abandoned = true;
        self.was_abandoned.store(true, Ordering::Release);
    }

    /// Runs `f`, which accesses the log's files by path. Returns `None` instead if the log is being deleted, because a
    /// new log may reuse its directory name.
    pub fn unless_abandoned<R>(&self, f: impl FnOnce() -> R) -> Option<R> {
        let abandoned = self.abandoned.read();
        (!*abandoned).then(f)
    }

    /// Returns a guard that keeps the log's files from being replaced, whether by compaction or by resetting the log to
    /// empty.
    pub fn lock_names_shared(&self) -> RwLockReadGuard<'_, bool> {
        self.abandoned.read()
    }

    /// Takes the exclusive lock on the log's file names. While the returned guard is held, no other thread can access
    /// the log's files by path.
    pub fn lock_names_exclusive(&self) -> RwLockWriteGuard<'_, bool> {
        self.abandoned.write()
    }

    /// Returns whether opening a segment file would wait for a thread that replaces or deletes the log's files.
    pub fn are_names_changing(&self) -> bool {
        self.abandoned.is_locked_exclusive()
    }

    /// Returns whether the log was taken out of service for deletion, without taking a lock.
    pub fn is_abandoned(&self) -> bool {
        self.was_abandoned.load(Ordering::Acquire)
    }

    pub fn generation(&self) -> u32 {
        self.generation.load(Ordering::Acquire)
    }

    /// Increments the counter that invalidates compactions in progress. Must be called before a truncation or reset
    /// removes any record.
    pub fn bump_generation(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    pub fn set_uncleanable(&self, generation: u32) {
        self.uncleanable.store(generation, Ordering::Relaxed);
    }

    pub fn is_uncleanable(&self) -> bool {
        self.uncleanable.load(Ordering::Relaxed) == self.generation()
    }

    pub fn index_interval(&self) -> u32 {
        self.index_interval.load(Ordering::Relaxed)
    }

    pub fn set_index_interval(&self, bytes: u32) {
        self.index_interval.store(bytes, Ordering::Relaxed);
    }

    /// Calls `f` with the index checksums and maximum timestamps of the closed segments, loading them from the
    /// `index-summaries` file if necessary.
    pub fn with_summaries<R>(&self, f: impl FnOnce(&mut Summaries) -> R) -> io::Result<R> {
        let mut summaries = self.summaries.lock();
        if summaries.is_none() {
            *summaries = Some(summary::read(self.files.disk(), &self.dir)?);
        }
        Ok(f(summaries.get_or_insert_default()))
    }

    /// Returns a segment's index checksums and maximum timestamp from the `index-summaries` file. Returns `None` if the
    /// file has no entry for the segment, or if the entry was written when the segment's size was not `size`.
    ///
    /// If the log has several segments, the file's contents are kept in memory for later calls.
    pub fn summary(&self, base_offset: Offset, size: u64) -> io::Result<Option<Summary>> {
        let find = |all: &Summaries| all.get(&base_offset).filter(|summary| summary.log_size == size).copied();
        let mut summaries = self.summaries.lock();
        if let Some(summaries) = &*summaries {
            return Ok(find(summaries));
        }
        let read = summary::read(self.files.disk(), &self.dir)?;
        let found = find(&read);
        if self.segments.load().len() > 1 {
            *summaries = Some(read);
        }
        Ok(found)
    }

    /// Loads the indexes for the first `size` bytes of `segment`. Uses the index files if they match their recorded
    /// lengths and checksums, and otherwise rebuilds the indexes from the log.
    pub fn load_indexes(&self, segment: &Arc<Segment>, size: u64) -> io::Result<Indexes> {
        if size == 0 {
            return Ok(Indexes::new(segment.base_offset));
        }
        if let Some(indexes) = self.read_indexes(segment.base_offset, size)? {
            return Ok(indexes);
        }
        let (indexes, found) = self.scan_indexes(segment, size)?;
        if !found.is_empty() {
            self.record_corruption(segment, &found);
        }
        Ok(indexes)
    }

    fn read_indexes(&self, base_offset: Offset, size: u64) -> io::Result<Option<Indexes>> {
        let Some(summary) = self.summary(base_offset, size)? else { return Ok(None) };
        let (offsets_len, times_len) = summary.index_len();
        let Some(offsets) = self.read_bounded(names::offset_index(base_offset), offsets_len)? else { return Ok(None) };
        let Some(times) = self.read_bounded(names::time_index(base_offset), times_len)? else { return Ok(None) };
        if Fingerprint::of(&offsets) != summary.offset_index || Fingerprint::of(&times) != summary.time_index {
            return Ok(None);
        }
        let max = (summary.max_timestamp, summary.max_timestamp_offset);
        Ok(Indexes::decode(base_offset, &offsets, &times, size, max))
    }

    /// Reads a file in the partition directory. Returns `None` if it is missing or larger than `limit` bytes.
    fn read_bounded(&self, name: String, limit: u64) -> io::Result<Option<Vec<u8>>> {
        match read_file(self.files.disk(), &self.dir.join(name), limit) {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Ok(None),
            other => other,
        }
    }

    /// Scans the batch headers in the first `size` bytes of `segment`. Returns the rebuilt indexes and any new corrupt
    /// ranges.
    pub fn scan_indexes(&self, segment: &Arc<Segment>, size: u64) -> io::Result<(Indexes, Vec<CorruptRange>)> {
        let upper = self.upper_bound(segment.base_offset);
        let file = segment.file(self)?;
        let mut scan = Scan::new(
            file,
            size,
            segment.base_offset,
            upper.unwrap_or_else(|| self.end()),
            Offset::MAX,
            &self.corrupt_ranges.load(),
        );
        scan.tolerate_unreadable();
        let mut indexes = Indexes::new(segment.base_offset);
        let mut found = Vec::new();
        loop {
            match scan.next()? {
                ScanItem::Batch { header, position, size } => {
                    indexes.add(&header, position, size, self.index_interval())
                }
                ScanItem::End => break,
                ScanItem::Invalid { position, offset } => {
                    if upper.is_some_and(|upper| offset >= upper) {
                        break;
                    }
                    let end = (size, upper.unwrap_or_else(|| self.end()));
                    let range = skip_corruption(&mut scan, segment.base_offset, (position, offset), end)?;
                    found.push(range);
                    if range.to_position == size {
                        break;
                    }
                }
            }
        }
        indexes.seal();
        Ok((indexes, found))
    }

    /// Scans `segment` after a failed read at `offset`, and records the corrupt ranges that it finds.
    ///
    /// Batches before `offset` are checked by header. Later batches are checked by CRC, up to the first valid one. If
    /// `is_unreadable` is set, all CRCs are verified up to the unreadable page, and every batch that overlaps that page
    /// is marked as corrupt.
    pub fn detect_corruption(&self, segment: &Arc<Segment>, offset: Offset, is_unreadable: bool) -> io::Result<()> {
        let size = segment.size();
        let upper = self.upper_bound(segment.base_offset).unwrap_or_else(|| self.end());
        let corrupt_ranges = self.corrupt_ranges.load();
        let verify_from = if is_unreadable { Offset::MIN } else { offset };
        let mut scan = Scan::new(segment.file(self)?, size, segment.base_offset, upper, verify_from, &corrupt_ranges);
        scan.tolerate_unreadable();
        let mut found = Vec::new();
        loop {
            match scan.next()? {
                ScanItem::Batch { header, .. }
                    if header.last_offset() < offset || (is_unreadable && found.is_empty()) => {}
                ScanItem::Invalid { position, offset } if offset < upper => {
                    found.push(skip_corruption(&mut scan, segment.base_offset, (position, offset), (size, upper))?);
                }
                ScanItem::Batch { .. } | ScanItem::Invalid { .. } | ScanItem::End => break,
            }
        }
        self.record_corruption(segment, &found);
        Ok(())
    }

    fn record_corruption(&self, segment: &Arc<Segment>, found: &[CorruptRange]) {
        // The scan result is obsolete if the segment was concurrently replaced, truncated or deleted.
        let is_current = || self.segments.load().iter().any(|current| Arc::ptr_eq(current, segment));
        if self.is_abandoned() || !is_current() {
            return;
        }
        for range in found {
            tracing::error!(
                file = %segment.path(self).display(),
                from_position = range.from_position,
                to_position = range.to_position,
                from_offset = %range.from_offset,
                to_offset = %range.to_offset,
                "found a corrupt range in a log segment; its offsets cannot be read until it is repaired"
            );
        }
        self.corrupt_ranges.rcu(|ranges| {
            let mut all = Vec::clone(ranges);
            all.extend(found);
            all.sort_unstable();
            all.dedup();
            all
        });
        if !is_current() {
            // Another thread removed the segment concurrently. It may have cleared the segment's corrupt ranges before
            // the new ones were added above, so they are removed here.
            self.retain_corrupt_ranges(|range| !found.contains(range));
        }
    }

    pub fn retain_corrupt_ranges(&self, is_kept: impl Fn(&CorruptRange) -> bool) {
        self.corrupt_ranges.rcu(|ranges| ranges.iter().copied().filter(&is_kept).collect::<Vec<_>>());
    }

    /// Returns the base offset of the segment after the one that starts at `base_offset`, or `None` for the last
    /// segment.
    pub fn upper_bound(&self, base_offset: Offset) -> Option<Offset> {
        let segments = self.segments.load();
        let next = segments.partition_point(|segment| segment.base_offset <= base_offset);
        segments.get(next).map(|segment| segment.base_offset)
    }
}

/// Advances `scan` past the corruption that starts at `from` and returns the corrupt range. The range extends to `end`
/// if no valid batch follows. `from` and `end` are (position, offset) pairs.
fn skip_corruption(
    scan: &mut Scan,
    segment: Offset,
    from: (u64, Offset),
    end: (u64, Offset),
) -> io::Result<CorruptRange> {
    let (to_position, to_offset) = match scan.resync()? {
        Some(next) => next,
        None => {
            scan.seek(end.0, end.1);
            end
        }
    };
    let (from_position, from_offset) = from;
    Ok(CorruptRange { segment, from_position, to_position, from_offset, to_offset: to_offset.max(from_offset) })
}
