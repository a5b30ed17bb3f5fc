//! Reading of complete record batches, concurrently with appends.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use chronik_env::block::Block;
use chronik_env::fs::{File, FileSlice, is_unreadable, read_exact_at};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, batch_headers, crc_of};
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::Offset;

use crate::corruption::CorruptRange;
use crate::error::ReadError;
use crate::scan::{Scan, ScanItem, validate_header};
use crate::segment::Segment;
use crate::shared::Shared;

/// The number of most recently written bytes of a log that are assumed to be in the page cache.
const HOT_TAIL_BYTES: u64 = 4 << 20;
/// The size in bytes from which a cold read counts as part of a backlog. It is Linux's default read-ahead size.
const MIN_BACKLOG_READ_BYTES: usize = 128 << 10;

/// A read handle for one log. It is cheap to clone and takes no lock that the writer holds during a write.
#[derive(Clone)]
pub struct LogReader {
    pub(crate) shared: Arc<Shared>,
}

/// The place from which a read gets its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Residency {
    /// The page cache, so the read does not wait for the disk.
    Cached,
    /// The disk.
    OnDisk,
    /// Either of them. Finding the records may itself have to wait for the disk.
    Unknown,
}

/// The reason a single read attempt failed.
enum AttemptError {
    /// The batch at this position is invalid. The caller scans the segment for corruption and retries.
    InvalidBatch(Arc<Segment>, u64),
    /// Reading this segment failed with `EIO`.
    Unreadable(Arc<Segment>, io::Error),
    Error(ReadError),
}

impl From<io::Error> for AttemptError {
    fn from(error: io::Error) -> Self {
        AttemptError::Error(ReadError::Io(error))
    }
}

impl AttemptError {
    fn in_segment(self, segment: &Arc<Segment>) -> AttemptError {
        match self {
            AttemptError::Error(ReadError::Io(error)) if is_unreadable(&error) => {
                AttemptError::Unreadable(segment.clone(), error)
            }
            other => other,
        }
    }
}

impl LogReader {
    /// Returns the log start offset, which is the first readable offset.
    pub fn log_start_offset(&self) -> Offset {
        self.shared.log_start()
    }

    /// Returns the log end offset, which may include records that are not yet flushed.
    pub fn log_end_offset(&self) -> Offset {
        self.shared.end()
    }

    /// Returns the known corrupt or missing ranges in ascending order.
    pub fn corrupt_ranges(&self) -> Arc<Vec<CorruptRange>> {
        self.shared.corrupt_ranges.load_full()
    }

    /// Reads complete, unmodified batches from one segment, starting with the batch that contains offset `from`.
    ///
    /// Returns at most `max_bytes` bytes, except that `at_least_one` returns the first batch regardless of its size.
    /// Batches with a base offset of `before` or higher are excluded. The result is empty if there are no records in
    /// `from..before` or the first batch is too large.
    ///
    /// A read that continues from a recent read needs a single file read. Other reads first scan up to
    /// `index.interval.bytes` to find the batch, or more if recovery has thinned the index.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError`] if `from` is out of range, the batch is corrupt, the log was deleted, or an I/O error
    /// occurs.
    pub fn read(&self, from: Offset, max_bytes: usize, at_least_one: bool, before: Offset) -> Result<Bytes, ReadError> {
        self.unless_removed(self.read_with_retries(from, max_bytes, at_least_one, before))
    }

    /// Estimates whether a read of `max_bytes` from offset `from` has to wait for the disk. For a reader near the end
    /// of a log that is being written, this needs no system call.
    pub fn residency(&self, from: Offset, max_bytes: usize) -> Residency {
        if self.shared.are_names_changing() {
            return Residency::Unknown;
        }
        let segments = self.shared.segments.load();
        let Some(at) = segments.partition_point(|segment| segment.base_offset <= from).checked_sub(1) else {
            return Residency::Cached;
        };
        let segment = &segments[at];
        let is_active = at + 1 == segments.len();
        let start = (from == segment.base_offset).then_some(0);
        let known = start.or_else(|| segment.hint(from)).map(|position| (position, position));
        let Some((position, highest)) = known.or_else(|| segment.with_loaded_indexes(|all| all.bounds(from))) else {
            return Residency::Unknown;
        };
        let end = segment.size().min(highest.saturating_add(max_bytes as u64));
        if position >= end || is_active && segment.is_recent(position, HOT_TAIL_BYTES) {
            return Residency::Cached;
        }
        // The kernel reads ahead of a consumer of a backlog, so its next bytes are usually cached. The thread that
        // touches them must then allocate and request the next megabytes, which can take milliseconds.
        let is_cold = segment.continues_cold_read(from)
            || segment.file(&self.shared).is_ok_and(|file| !file.is_cached(position) || !file.is_cached(end - 1));
        if is_cold { Residency::OnDisk } else { Residency::Cached }
    }

    /// Loads a range with the given [`LogReader::residency`] into the page cache. If it is large and was on the disk,
    /// the read that continues it in its segment counts as being on the disk too. The next read reports any error.
    pub fn prefetch(&self, from: Offset, max_bytes: usize, residency: Residency) {
        let bytes = self.read(from, max_bytes, true, Offset::MAX).unwrap_or_default();
        if residency == Residency::OnDisk
            && bytes.len() >= MIN_BACKLOG_READ_BYTES
            && let Some(last) = batch_headers(&bytes).last()
            && let Some(segment) = self.shared.segments.load().iter().rfind(|it| it.base_offset <= last.base_offset)
        {
            segment.mark_cold_read(last.next_offset());
        }
    }

    /// Replaces `read` with [`ReadError::Removed`] if the log was deleted, because the data or error may come from
    /// another log in the same directory.
    pub(crate) fn unless_removed<T>(&self, read: Result<T, ReadError>) -> Result<T, ReadError> {
        if self.shared.is_abandoned() {
            return Err(ReadError::Removed);
        }
        read
    }

    fn read_with_retries(
        &self,
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        before: Offset,
    ) -> Result<Bytes, ReadError> {
        let mut attempts_left = 3;
        loop {
            attempts_left -= 1;
            let log_start_offset = self.shared.log_start();
            let log_end_offset = self.shared.end();
            if from < log_start_offset || from > log_end_offset {
                return Err(ReadError::OutOfRange { offset: from, log_start_offset, log_end_offset });
            }
            let before = before.min(log_end_offset);
            if from >= before {
                return Ok(Bytes::new());
            }
            match self.try_read(from, max_bytes, at_least_one, before) {
                Ok(bytes) if attempts_left > 0 && self.repair_epochs(&bytes) => {}
                Ok(bytes) => return Ok(bytes),
                Err(AttemptError::InvalidBatch(segment, _)) if attempts_left > 0 => {
                    self.shared.detect_corruption(&segment, from, false)?
                }
                Err(AttemptError::Unreadable(segment, _)) if attempts_left > 0 => {
                    self.shared.detect_corruption(&segment, from, true)?
                }
                Err(AttemptError::Unreadable(_, error)) => return Err(ReadError::Io(error)),
                Err(AttemptError::InvalidBatch(segment, position)) => {
                    return Err(ReadError::Corrupt { file: segment.path(&self.shared), position });
                }
                // Retention deleted the segment after the segment list was loaded. The next attempt sees the new log
                // start offset.
                Err(AttemptError::Error(ReadError::Io(error)))
                    if error.kind() == io::ErrorKind::NotFound && attempts_left > 0 => {}
                Err(AttemptError::Error(error)) => return Err(error),
            }
        }
    }

    /// Repairs the first of `batches` whose leader epoch differs from the leader epoch cache. Returns whether the file
    /// was changed, in which case the caller must read it again.
    fn repair_epochs(&self, batches: &[u8]) -> bool {
        let epochs = self.shared.epochs.load();
        let mismatch = batch_headers(batches).find(|header| !epochs.matches_batch(header));
        // The records passed their CRC check, so they are served even if the corrupt leader epoch in the batch header
        // cannot be repaired.
        mismatch.is_some_and(|header| self.shared.repair_epoch(header.base_offset).unwrap_or(false))
    }

    fn try_read(
        &self,
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        before: Offset,
    ) -> Result<Bytes, AttemptError> {
        let segments = self.shared.segments.load();
        let corrupt_ranges = self.shared.corrupt_ranges.load();
        if let Some(range) = corrupt_ranges.iter().find(|range| range.from_offset <= from && from < range.to_offset) {
            return Err(self.corruption_error(range));
        }
        let first = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
        for segment in &segments[first.min(segments.len())..] {
            if segment.base_offset >= before {
                break;
            }
            if let Some(location) =
                locate(&self.shared, segment, from, &corrupt_ranges).map_err(|error| error.in_segment(segment))?
            {
                let read = self.read_at(segment, location, from, max_bytes, at_least_one, before, &corrupt_ranges);
                return read.map_err(|error| error.in_segment(segment));
            }
        }
        // No readable batch was found at or after the requested offset. If a corrupt range lies ahead, it is reported,
        // because an empty result would make the consumer wait forever.
        match corrupt_ranges.iter().find(|range| (from..before).contains(&range.from_offset)) {
            Some(range) => Err(self.corruption_error(range)),
            None => Ok(Bytes::new()),
        }
    }

    fn corruption_error(&self, range: &CorruptRange) -> AttemptError {
        let file = self.shared.dir.join(range.file_name());
        AttemptError::Error(ReadError::Corrupt { file, position: range.from_position })
    }

    #[allow(clippy::too_many_arguments)]
    fn read_at(
        &self,
        segment: &Arc<Segment>,
        (position, expected): (u64, Offset),
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        before: Offset,
        corrupt_ranges: &[CorruptRange],
    ) -> Result<Bytes, AttemptError> {
        let file = segment.file(&self.shared)?;
        let next_corrupt =
            corrupt_ranges.iter().find(|range| range.segment == segment.base_offset && range.from_position >= position);
        let end = next_corrupt.map_or(segment.size(), |range| range.from_position.min(segment.size()));
        let left = usize::try_from(end - position.min(end)).unwrap_or(usize::MAX);
        let want = max_bytes.max(if at_least_one { HEADER_LEN } else { 0 }).min(left);
        let block = self.pread(&*file, position, want)?;
        let mut batches = self.collector(segment, expected, before);
        let finish = |mut batches: BatchCollector, block: Block| -> Result<Bytes, AttemptError> {
            batches.remove_misplaced_batch(&*file, position, left)?;
            if batches.len == 0 {
                return Err(AttemptError::InvalidBatch(segment.clone(), position));
            }
            segment.add_hint(batches.expected, position + batches.len as u64);
            segment.mark_verified(position, position + batches.len as u64);
            // The result must not keep a much larger buffer alive, because the caller counts only the returned bytes
            // toward its memory use and may hold them for a long time.
            Ok(block.freeze_compact(batches.len))
        };
        match batches.take(&block.as_ref()[..want], from) {
            CollectResult::Some if batches.len <= max_bytes || at_least_one => finish(batches, block),
            CollectResult::None if left < HEADER_LEN => Err(AttemptError::InvalidBatch(segment.clone(), position)),
            CollectResult::Some | CollectResult::None => Ok(Bytes::new()),
            CollectResult::Partial(size) if at_least_one && size <= left => {
                let block = self.pread(&*file, position, size)?;
                match batches.take(&block.as_ref()[..size], from) {
                    CollectResult::Some => finish(batches, block),
                    _ => Err(AttemptError::InvalidBatch(segment.clone(), position)),
                }
            }
            CollectResult::Partial(size) if size > left => Err(AttemptError::InvalidBatch(segment.clone(), position)),
            CollectResult::Partial(_) => Ok(Bytes::new()),
            CollectResult::Invalid => Err(AttemptError::InvalidBatch(segment.clone(), position)),
        }
    }

    /// Reads `len` bytes at `position` into the start of a pooled buffer.
    fn pread(&self, file: &dyn File, position: u64, len: usize) -> io::Result<Block> {
        let mut block = self.shared.files.pool().take(len);
        read_exact_at(file, block.first_mut(len), position)?;
        Ok(block)
    }
}

/// A contiguous range of batches in a segment file, which can be sent without reading it into memory.
pub struct BatchSlice {
    /// The file and byte range that contain the batches.
    pub bytes: FileSlice,
    /// The offset after the last batch.
    pub next_offset: Offset,
}

/// The minimum average batch size, in bytes, for sending batches directly from the segment file as a [`BatchSlice`].
/// That requires reading each batch header separately, so smaller batches are cheaper to read into memory in bulk.
const MIN_AVG_BATCH_BYTES: usize = 8 * 1024;
/// The minimum size of a [`BatchSlice`], in bytes.
const MIN_SLICE_BYTES: usize = 64 * 1024;

impl LogReader {
    /// Locates the batches that [`LogReader::read`] would return, reading only their headers.
    ///
    /// Returns `None` if the caller must use [`LogReader::read`] instead: the batches are few or small, the log has
    /// corruption, too many slices exist, or a check fails. Data written by an earlier process is also excluded until a
    /// read has verified its CRCs.
    pub fn slice(&self, from: Offset, max_bytes: usize, before: Offset) -> Option<BatchSlice> {
        let before = before.min(self.shared.end());
        let is_healthy = self.shared.corrupt_ranges.load().is_empty() && !self.shared.is_abandoned();
        if max_bytes < MIN_SLICE_BYTES || from < self.shared.log_start() || from >= before || !is_healthy {
            return None;
        }
        let segments = self.shared.segments.load();
        let segment = &segments[segments.partition_point(|segment| segment.base_offset <= from).checked_sub(1)?];
        let (offset, expected) = locate(&self.shared, segment, from, &[]).ok()??;
        let file = segment.file(&self.shared).ok()?;
        let left =
            usize::try_from(segment.size().min(segment.verified_end(offset)).checked_sub(offset)?).ok()?.min(max_bytes);
        if left < MIN_SLICE_BYTES {
            return None;
        }
        let lease = self.shared.files.lease_slice()?;
        file.prefetch(offset, left);
        let mut batches = self.collector(segment, expected, before);
        let mut header = [0; HEADER_LEN];
        let mut headers_read = 0;
        while batches.len + HEADER_LEN <= left {
            if headers_read * MIN_AVG_BATCH_BYTES > MIN_AVG_BATCH_BYTES + batches.len {
                return None;
            }
            headers_read += 1;
            read_exact_at(&*file, &mut header, offset + batches.len as u64).ok()?;
            let header =
                BatchHeader::parse(&header).filter(|header| self.shared.epochs.load().matches_batch(header))?;
            let size = batches.validate_next(&header, from)?;
            if header.base_offset >= before || size > left - batches.len {
                break;
            }
            batches.add(&header, size);
        }
        if batches.len < MIN_SLICE_BYTES || self.shared.is_abandoned() {
            return None;
        }
        segment.add_hint(batches.expected, offset + batches.len as u64);
        let offset = if is_injected(Fault::FileSliceMisplaced) { 0 } else { offset };
        Some(BatchSlice { bytes: FileSlice { file, offset, len: batches.len, lease }, next_offset: batches.expected })
    }

    /// Returns an empty batch collector for `segment`. `expected` is the minimum base offset of the first batch.
    fn collector(&self, segment: &Segment, expected: Offset, before: Offset) -> BatchCollector {
        let limit = self.shared.upper_bound(segment.base_offset).unwrap_or_else(|| self.shared.end());
        BatchCollector { base_offset: segment.base_offset, expected, before, limit, len: 0, before_gap: None }
    }
}

/// A cursor that validates and accumulates consecutive complete batches.
struct BatchCollector {
    base_offset: Offset,
    /// The minimum base offset of the next batch.
    expected: Offset,
    before: Offset,
    /// The exclusive upper bound of the segment's offsets. A header that exceeds it is invalid.
    limit: Offset,
    len: usize,
    /// If an offset gap precedes the last collected batch, the values of `len` and `expected` before that batch.
    before_gap: Option<(usize, Offset)>,
}

enum CollectResult {
    /// At least one complete batch was collected.
    Some,
    /// The first batch is outside the requested range, or its header is incomplete.
    None,
    /// The buffer contains only part of the first batch. The value is the batch's full size in bytes.
    Partial(usize),
    Invalid,
}

impl BatchCollector {
    /// Collects the complete, valid batches in the requested range from `bytes`. The first batch must end at or after
    /// `from`.
    fn take(&mut self, bytes: &[u8], from: Offset) -> CollectResult {
        while let Some(header) = BatchHeader::parse(&bytes[self.len..]) {
            let Some(size) = self.validate_next(&header, from) else {
                return if self.len > 0 { CollectResult::Some } else { CollectResult::Invalid };
            };
            if header.base_offset >= self.before {
                break;
            }
            if size > bytes.len() - self.len {
                return if self.len > 0 { CollectResult::Some } else { CollectResult::Partial(size) };
            }
            if crc_of(&bytes[self.len..self.len + size]) != header.crc {
                return if self.len > 0 { CollectResult::Some } else { CollectResult::Invalid };
            }
            self.add(&header, size);
        }
        if self.len > 0 { CollectResult::Some } else { CollectResult::None }
    }

    /// Returns the size of the batch in bytes, or `None` if `header` is not valid as the next batch.
    fn validate_next(&self, header: &BatchHeader, from: Offset) -> Option<usize> {
        let in_order = header.base_offset >= self.expected && header.last_offset() < self.limit;
        let reaches_from = self.len > 0 || header.last_offset() >= from;
        validate_header(header, self.base_offset).filter(|_| in_order && reaches_from)
    }

    fn add(&mut self, header: &BatchHeader, size: usize) {
        self.before_gap = (header.base_offset > self.expected).then_some((self.len, self.expected));
        self.len += size;
        self.expected = header.next_offset();
    }

    /// Removes the last collected batch if its base offset is corrupt, which its CRC cannot reveal. As in [`Scan`], an
    /// offset gap counts as corruption if the following batch jumps back. The collected batches start at `position`,
    /// and `file` has `left` bytes from there.
    fn remove_misplaced_batch(&mut self, file: &dyn File, position: u64, left: usize) -> io::Result<()> {
        let Some((len, expected)) = self.before_gap.filter(|_| self.len + HEADER_LEN <= left) else { return Ok(()) };
        let mut next = [0; HEADER_LEN];
        read_exact_at(file, &mut next, position + self.len as u64)?;
        let next = BatchHeader::parse(&next).filter(|next| validate_header(next, self.base_offset).is_some());
        if next.is_some_and(|next| (expected..self.expected).contains(&next.base_offset)) {
            (self.len, self.expected) = (len, expected);
        }
        Ok(())
    }
}

/// Returns the position of the first batch in `segment` that ends at or after `from`, and the minimum
/// base offset that this batch can have. Returns `None` if there is no such batch.
fn locate(
    shared: &Shared,
    segment: &Arc<Segment>,
    from: Offset,
    corrupt_ranges: &[CorruptRange],
) -> Result<Option<(u64, Offset)>, AttemptError> {
    if from <= segment.base_offset && corrupt_ranges.iter().all(|range| range.segment != segment.base_offset) {
        return Ok((segment.size() > 0).then_some((0, segment.base_offset)));
    }
    let is_corrupt = |position| {
        corrupt_ranges
            .iter()
            .any(|r| r.segment == segment.base_offset && (r.from_position..r.to_position).contains(&position))
    };
    if let Some(position) = segment.hint(from).filter(|position| !is_corrupt(*position)) {
        return Ok((position < segment.size()).then_some((position, from)));
    }
    let mut scan = scan_from(shared, segment, from, corrupt_ranges)?;
    loop {
        match scan.next()? {
            ScanItem::Batch { header, position, .. } if header.last_offset() >= from => {
                return Ok(Some((position, header.base_offset)));
            }
            ScanItem::Batch { .. } => {}
            ScanItem::Invalid { position, .. } => return Err(AttemptError::InvalidBatch(segment.clone(), position)),
            ScanItem::End => return Ok(None),
        }
    }
}

/// Returns a header scan of `segment` that starts at or before the batch containing `offset`.
pub(crate) fn scan_from(
    shared: &Shared,
    segment: &Arc<Segment>,
    offset: Offset,
    corrupt_ranges: &[CorruptRange],
) -> io::Result<Scan> {
    let size = segment.size();
    let upper = shared.upper_bound(segment.base_offset).unwrap_or_else(|| shared.end());
    let floor = segment.with_indexes(shared, |indexes| indexes.floor(offset))?;
    let mut scan = Scan::new(segment.file(shared)?, size, segment.base_offset, upper, Offset::MAX, corrupt_ranges);
    scan.tolerate_unreadable();
    let position = match floor {
        Some((position, last_offset)) => {
            scan.seek_batch(position, last_offset)?;
            position
        }
        None => 0,
    };
    let precedes_offset = |range: &&CorruptRange| range.segment == segment.base_offset && range.to_offset <= offset;
    if let Some(range) = corrupt_ranges.iter().rfind(precedes_offset)
        && range.to_position > position
    {
        scan.seek(range.to_position, range.to_offset);
    }
    Ok(scan)
}
