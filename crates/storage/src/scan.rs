//! Sequential scanning of the batches in a segment file, treating the file's contents as untrusted.

use std::io;
use std::sync::Arc;

use chronik_env::fs::{File, is_unreadable, read_exact_at};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};
use chronik_protocol::marker::Marker;
use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::corruption::CorruptRange;

/// The read size in bytes when scanning only headers.
const HEADER_CHUNK: usize = 8 << 10;
/// The read size in bytes when verifying CRCs.
const VERIFY_CHUNK: usize = 256 << 10;
/// The unit in bytes in which a disk read succeeds or fails.
const PAGE_BYTES: usize = 4 << 10;
/// The limit on bytes checksummed while searching for a valid batch after an invalid one, as a multiple of the file
/// size.
const RESYNC_FACTOR: u64 = 4;

/// The result of one scan step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScanItem {
    Batch {
        header: BatchHeader,
        position: u64,
        size: u64,
    },
    /// The bytes at `position` are not a valid next batch. `offset` is the offset that was expected there.
    Invalid {
        position: u64,
        offset: Offset,
    },
    End,
}

/// A scan of one segment. Its buffer is the size of one chunk or the largest batch, and never exceeds the file size.
pub(crate) struct Scan {
    window: Window,
    base_offset: Offset,
    /// The exclusive upper bound of the segment's offsets.
    upper: Offset,
    /// The offset from which batch CRCs are verified.
    verify_from: Offset,
    /// Whether the CRCs of transactional batches and markers are verified at all offsets.
    verifies_transactions: bool,
    corrupt_ranges: Vec<CorruptRange>,
    position: u64,
    /// The minimum base offset of the next batch. All batches scanned so far end below it.
    expected: Offset,
    /// The latest leader epoch seen so far, or `None` if epoch ordering is not checked.
    leader_epoch: Option<LeaderEpoch>,
    /// The offset below which the scan does not check that leader epochs never decrease.
    epochs_from: Offset,
    /// The highest leader epoch that a valid batch can have.
    max_epoch: LeaderEpoch,
    /// An offset at which the log once ended, so a record must have been appended there. If the scan finds a gap in the
    /// offsets at this point, it treats the batch as corrupt.
    previous_end: Option<Offset>,
    /// The offset beyond which the last batch is invalid if an offset gap precedes it.
    final_gap_limit: Offset,
    resync_budget: u64,
}

impl Scan {
    /// Creates a scan of the first `len` bytes of `file`.
    ///
    /// Valid offsets are in `base_offset..upper`. CRCs are verified for batches that end at or after `verify_from`. The
    /// scan skips `corrupt_ranges`.
    pub fn new(
        file: Arc<dyn File>,
        len: u64,
        base_offset: Offset,
        upper: Offset,
        verify_from: Offset,
        corrupt_ranges: &[CorruptRange],
    ) -> Self {
        let corrupt_ranges = corrupt_ranges.iter().filter(|range| range.segment == base_offset).copied().collect();
        Scan {
            window: Window { file, len, buf: Vec::new(), start: 0, filled: 0, tolerates_unreadable: false },
            base_offset,
            upper,
            verify_from,
            verifies_transactions: false,
            corrupt_ranges,
            position: 0,
            expected: base_offset,
            leader_epoch: None,
            epochs_from: Offset::MIN,
            max_epoch: LeaderEpoch::MAX,
            previous_end: None,
            final_gap_limit: Offset::MAX,
            resync_budget: len.saturating_mul(RESYNC_FACTOR),
        }
    }

    /// Makes the scan treat unreadable pages (`EIO`) as zeros if other pages in the same read succeed. Bad sectors are
    /// then reported as corruption, which can be repaired from another replica.
    pub fn tolerate_unreadable(&mut self) {
        self.window.tolerates_unreadable = true;
    }

    /// Moves to the batch boundary at `position` and expects offsets of at least `offset` from there.
    pub fn seek(&mut self, position: u64, offset: Offset) {
        self.position = position;
        self.expected = offset.max(self.base_offset);
    }

    /// Moves the scan to the batch at `position`. `last_offset` is that batch's last offset according to the index. If
    /// the batch header has the same last offset, the scan accepts the header's base offset, even after a gap in the
    /// offsets. Otherwise the batch is corrupt, and the scan starts at the beginning of the file, because only the
    /// preceding batch shows which base offset to expect.
    pub fn seek_batch(&mut self, position: u64, last_offset: Offset) -> io::Result<()> {
        let header = self.window.header(position, HEADER_CHUNK)?;
        let indexed =
            header.filter(|h| validate_header(h, self.base_offset).is_some() && h.last_offset() == last_offset);
        let (position, offset) = indexed.map_or((0, self.base_offset), |header| (position, header.base_offset));
        self.seek(position, offset);
        Ok(())
    }

    /// Verifies CRCs only for batches that end at or after `offset`.
    pub fn set_verify_from(&mut self, offset: Offset) {
        self.verify_from = offset;
    }

    /// Verifies the CRC of every transactional batch and marker, because a corrupt one can change the outcome of other
    /// batches.
    pub fn verify_transactions(&mut self) {
        self.verifies_transactions = true;
    }

    /// Enables the check that leader epochs never decrease, starting from `epoch`.
    pub fn check_epochs(&mut self, epoch: LeaderEpoch) {
        self.leader_epoch = Some(epoch);
    }

    /// Tells the scan that `offset` was once the log end offset, so it cannot lie in an offset gap. The scan rejects a
    /// batch that would leave a gap there. Use this only for the last segment, because compaction can leave valid gaps
    /// in the others.
    pub fn set_previous_end(&mut self, offset: Offset) {
        self.previous_end = Some(offset);
    }

    /// Rejects the last batch if an offset gap precedes it and it ends after `offset`. No later batch can show whether
    /// its base offset is corrupt, and a corrupt one would make the log appear longer than it is.
    pub fn reject_final_gap(&mut self, offset: Offset) {
        self.final_gap_limit = offset;
    }

    /// Rejects batches whose leader epoch is above `epoch`.
    pub fn set_max_epoch(&mut self, epoch: LeaderEpoch) {
        self.max_epoch = epoch;
    }

    /// Limits the leader epoch check to batches at or after `offset`. The CRC does not cover the epoch, and a corrupt
    /// epoch must not invalidate batches that were already durable.
    pub fn check_epochs_from(&mut self, offset: Offset) {
        self.epochs_from = offset;
    }

    /// Returns the latest leader epoch seen so far, or -1 if there is none.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch.unwrap_or(LeaderEpoch::UNKNOWN)
    }

    pub fn file(&self) -> Arc<dyn File> {
        self.window.file.clone()
    }

    /// Returns the minimum base offset of the next batch.
    pub fn expected_offset(&self) -> Offset {
        self.expected
    }

    pub fn next(&mut self) -> io::Result<ScanItem> {
        while let Some(range) =
            self.corrupt_ranges.iter().find(|r| r.from_position <= self.position && self.position < r.to_position)
        {
            self.expected = self.expected.max(range.to_offset);
            self.position = range.to_position;
        }
        let position = self.position;
        if position >= self.window.len {
            return Ok(ScanItem::End);
        }
        let batch = match self.batch_at(position, self.expected)? {
            Some((header, size)) if !self.has_corrupt_base_offset(&header, position + size)? => Some((header, size)),
            _ => None,
        };
        let Some((header, size)) = batch else { return Ok(ScanItem::Invalid { position, offset: self.expected }) };
        self.advance(&header, position, size);
        Ok(ScanItem::Batch { header, position, size })
    }

    /// Returns the bytes of a batch that `next` has just reported.
    pub fn batch(&mut self, position: u64, size: u64) -> io::Result<&[u8]> {
        self.window.get(position, size as usize, VERIFY_CHUNK)?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Returns the contents of a batch that `next` has just reported if it is a marker.
    pub fn marker(&mut self, header: &BatchHeader, position: u64, size: u64) -> io::Result<Option<Marker>> {
        if !header.is_control() {
            return Ok(None);
        }
        Ok(Marker::parse(header, &self.batch(position, size)?[HEADER_LEN..]))
    }

    /// Returns whether the batch with `header` has a corrupt base offset, which its CRC cannot reveal.
    ///
    /// A jump in offsets may be a real gap or corruption. It counts as corruption if the following batch, at file
    /// position `next`, jumps back: it starts before this batch ends, but not before the offset at which this batch was
    /// expected.
    fn has_corrupt_base_offset(&mut self, header: &BatchHeader, next: u64) -> io::Result<bool> {
        if header.base_offset == self.expected {
            return Ok(false);
        }
        let next = self.window.header(next, HEADER_CHUNK)?;
        Ok(match next.filter(|next| validate_header(next, self.base_offset).is_some()) {
            Some(next) => (self.expected..header.next_offset()).contains(&next.base_offset),
            None => header.next_offset() > self.final_gap_limit,
        })
    }

    fn advance(&mut self, header: &BatchHeader, position: u64, size: u64) {
        self.position = position + size;
        self.expected = header.next_offset();
        if header.base_offset >= self.epochs_from {
            self.leader_epoch = self.leader_epoch.map(|epoch| epoch.max(header.partition_leader_epoch));
        }
    }

    /// Skips from an invalid batch to the next batch with a valid CRC. Returns its position and base offset, or `None`
    /// if the rest of the file has no valid batch.
    pub fn resync(&mut self) -> io::Result<Option<(u64, Offset)>> {
        let verify_from = std::mem::replace(&mut self.verify_from, Offset::MIN);
        let found = self.find_next_valid(self.position);
        self.verify_from = verify_from;
        let found = found?;
        if let Some((position, base_offset)) = found {
            self.position = position;
            self.expected = base_offset;
        }
        Ok(found)
    }

    fn find_next_valid(&mut self, invalid_position: u64) -> io::Result<Option<(u64, Offset)>> {
        // First look for the next batch where the invalid batch's length field points. That field is probably intact,
        // whereas a search could mistake record data for a batch.
        if let Some(header) = self.window.header(invalid_position, HEADER_CHUNK)?
            && let Some(size) = header.size()
            && let Some((next, _)) = self.batch_at(invalid_position.saturating_add(size as u64), self.expected)?
        {
            return Ok(Some((invalid_position + size as u64, next.base_offset)));
        }
        for position in invalid_position + 1..self.window.len {
            let Some(bytes) = self.window.get(position, HEADER_LEN, VERIFY_CHUNK)? else { return Ok(None) };
            if bytes[16] != 2 || self.resync_budget == 0 {
                continue;
            }
            if let Some((header, _)) = self.batch_at(position, self.expected)? {
                return Ok(Some((position, header.base_offset)));
            }
        }
        Ok(None)
    }

    /// Returns the header and size of the batch at `position` if it is valid and starts at or after offset `expected`.
    fn batch_at(&mut self, position: u64, expected: Offset) -> io::Result<Option<(BatchHeader, u64)>> {
        let chunk = if self.verify_from <= expected { VERIFY_CHUNK } else { HEADER_CHUNK };
        let Some(header) = self.window.header(position, chunk)? else { return Ok(None) };
        let Some(size) = validate_header(&header, self.base_offset) else { return Ok(None) };
        let epoch = header.partition_leader_epoch;
        let follows = header.base_offset >= expected
            && header.last_offset() < self.upper
            && epoch <= self.max_epoch
            && self.previous_end.is_none_or(|end| expected >= end || is_consistent_with_end(&header, end))
            && self
                .leader_epoch
                .is_none_or(|newest| epoch < 0 || epoch >= newest || header.base_offset < self.epochs_from);
        let fits = position.checked_add(size as u64).is_some_and(|end| end <= self.window.len);
        if !follows || !fits {
            return Ok(None);
        }
        // A maximum timestamp that corruption has lowered would make retention delete the segment too early.
        let is_unusual = has_gap(&header, expected) || header.max_timestamp < header.base_timestamp;
        if header.last_offset() >= self.verify_from
            || is_unusual
            || (self.verifies_transactions && header.is_transactional())
        {
            self.resync_budget =
                self.resync_budget.saturating_sub(if self.verify_from == Offset::MIN { size as u64 } else { 0 });
            match self.window.get(position, size, VERIFY_CHUNK)? {
                Some(batch) if crc_of(batch) == header.crc => {}
                _ => return Ok(None),
            }
        }
        Ok(Some((header, size as u64)))
    }
}

/// Returns whether the batch is plausible, given that `end` was once the log end offset.
///
/// A batch was appended at `end`, so that offset cannot lie in a gap. Returns `false` if the batch starts after `end`,
/// or if it straddles `end` and has offsets without records.
fn is_consistent_with_end(header: &BatchHeader, end: Offset) -> bool {
    header.base_offset <= end && (header.last_offset() < end || header.base_offset == end || is_dense(header))
}

/// Returns whether a batch has a record for every offset in its range.
pub(crate) fn is_dense(header: &BatchHeader) -> bool {
    i64::from(header.records_count) == i64::from(header.last_offset_delta) + 1
}

/// Returns whether there is an offset gap before or inside a batch. Both compaction and header corruption cause gaps,
/// so the CRC of such a batch must be verified.
fn has_gap(header: &BatchHeader, expected: Offset) -> bool {
    header.base_offset != expected || !is_dense(header)
}

/// Returns the size of a batch in bytes, or `None` if its header is not valid for a segment that starts at
/// `base_offset`.
pub(crate) fn validate_header(header: &BatchHeader, base_offset: Offset) -> Option<usize> {
    let relative = header.base_offset.0.checked_sub(base_offset.0)?.checked_add(i64::from(header.last_offset_delta))?;
    let offsets = header.base_offset >= base_offset && header.last_offset_delta >= 0 && relative <= i64::from(i32::MAX);
    let next = header.base_offset.checked_add(i64::from(header.last_offset_delta))?.checked_add(1)?;
    (header.magic == 2 && offsets && next > 0 && header.records_count >= 0).then(|| header.size())?
}

/// A buffered view of a file that is read in chunks.
struct Window {
    file: Arc<dyn File>,
    /// The number of bytes of the file to scan.
    len: u64,
    buf: Vec<u8>,
    start: u64,
    filled: usize,
    /// Whether unreadable pages are read as zeros. See [`Scan::tolerate_unreadable`].
    tolerates_unreadable: bool,
}

impl Window {
    /// Returns `want` bytes at `position`, or `None` if the file is too short. Reads ahead by up to `chunk` bytes if
    /// the range is not buffered.
    fn get(&mut self, position: u64, want: usize, chunk: usize) -> io::Result<Option<&[u8]>> {
        let Some(left) = self.len.checked_sub(position).filter(|&left| left >= want as u64) else { return Ok(None) };
        let at = position.wrapping_sub(self.start);
        let is_buffered = position >= self.start && at.saturating_add(want as u64) <= self.filled as u64;
        if !is_buffered {
            let read = want.max(chunk).min(usize::try_from(left).unwrap_or(usize::MAX));
            if self.buf.len() < read {
                self.buf = vec![0; read];
            }
            self.filled = 0;
            match self.read(read, position) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                Err(error) => return Err(error),
            }
            (self.start, self.filled) = (position, read);
        }
        let at = (position - self.start) as usize;
        Ok(Some(&self.buf[at..at + want]))
    }

    fn read(&mut self, len: usize, position: u64) -> io::Result<()> {
        let read_error = match read_exact_at(&*self.file, &mut self.buf[..len], position) {
            Err(error) if self.tolerates_unreadable && is_unreadable(&error) => error,
            other => return other,
        };
        let mut at = 0;
        let mut any_page_read = false;
        while at < len {
            let end = len.min(at + PAGE_BYTES - (position as usize + at) % PAGE_BYTES);
            let page = &mut self.buf[at..end];
            let mut read = || read_exact_at(&*self.file, page, position + at as u64);
            // Each page is retried once, so that a transient error does not mark valid data as corrupt.
            let result = read().or_else(|error| if is_unreadable(&error) { read() } else { Err(error) });
            match result {
                Err(error) if is_unreadable(&error) => page.fill(0),
                other => any_page_read |= other.map(|()| true)?,
            }
            at = end;
        }
        if any_page_read { Ok(()) } else { Err(read_error) }
    }

    fn header(&mut self, position: u64, chunk: usize) -> io::Result<Option<BatchHeader>> {
        Ok(self.get(position, HEADER_LEN, chunk)?.and_then(BatchHeader::parse))
    }
}
