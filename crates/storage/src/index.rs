//! The sparse indexes of a segment: offset to position (`.index`) and timestamp to offset (`.timeindex`).
//!
//! As in Kafka, entries are added for the first batch after every `index.interval.bytes` of log data. The offset entry
//! contains the batch's last offset and its position. If the maximum timestamp has increased, a time entry is also
//! added, with that timestamp and the last offset of the batch that contains it. Appends and index rebuilds use the
//! same code.

use chronik_protocol::batch::BatchHeader;
use chronik_protocol::types::Offset;

const OFFSET_ENTRY_LEN: usize = 8;
const TIME_ENTRY_LEN: usize = 12;
/// The largest distance in bytes between offset index entries that [`Indexes::thinned`] creates.
const MAX_THINNED_GAP_BYTES: u64 = 2 << 20;

/// An offset index entry: the position of a batch and its last offset, relative to the segment's base offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    relative: u32,
    pub position: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TimeEntry {
    timestamp: i64,
    relative: u32,
}

/// The offset index and time index of a segment, with the state needed to extend them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Indexes {
    base_offset: Offset,
    /// The offset index. Offsets and positions are strictly increasing.
    offsets: Vec<OffsetEntry>,
    /// The time index. Timestamps are strictly increasing and offsets are non-decreasing.
    times: Vec<TimeEntry>,
    /// The maximum timestamp of any batch in milliseconds, or -1 if there is none.
    max_timestamp: i64,
    /// The last offset of the first batch that has `max_timestamp`.
    max_timestamp_offset: Offset,
    /// The number of log bytes since the start of the last indexed batch.
    bytes_since_entry: u64,
}

impl Indexes {
    pub fn new(base_offset: Offset) -> Self {
        Indexes {
            base_offset,
            offsets: Vec::new(),
            times: Vec::new(),
            max_timestamp: -1,
            max_timestamp_offset: base_offset,
            bytes_since_entry: 0,
        }
    }

    /// Updates the indexes for a batch of `size` bytes at `position`. The position and the relative offsets must be
    /// less than 2³¹.
    pub fn add(&mut self, header: &BatchHeader, position: u64, size: u64, interval: u32) {
        if header.max_timestamp > self.max_timestamp {
            self.max_timestamp = header.max_timestamp;
            self.max_timestamp_offset = header.last_offset();
        }
        if self.bytes_since_entry > u64::from(interval) {
            self.offsets.push(OffsetEntry { relative: self.relative(header.last_offset()), position: position as u32 });
            self.add_time();
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += size;
    }

    /// Adds a final time entry for the maximum timestamp, as Kafka does when it rolls a segment.
    pub fn seal(&mut self) {
        self.add_time();
        self.offsets.shrink_to_fit();
        self.times.shrink_to_fit();
    }

    /// Returns a sealed copy with fewer entries, for a segment of `log_size` bytes. Most reads start near the end of
    /// the log, so a new gap between entries is at most a quarter of its distance from the end.
    pub fn thinned(&self, log_size: u64) -> Indexes {
        let mut thinned = Indexes { offsets: Vec::new(), times: Vec::new(), ..*self };
        let mut rest = &self.offsets[..];
        while let Some((kept, earlier)) = rest.split_last() {
            thinned.offsets.push(*kept);
            let times = &self.times[..self.times.partition_point(|time| time.relative <= kept.relative)];
            thinned.times.extend(times.last());
            let gap = (log_size.saturating_sub(kept.position.into()) / 4).min(MAX_THINNED_GAP_BYTES);
            let too_far = earlier.partition_point(|entry| u64::from(entry.position) + gap < kept.position.into());
            rest = &earlier[..earlier.len().min(too_far + 1)];
        }
        thinned.offsets.reverse();
        thinned.times.reverse();
        thinned.times.dedup();
        thinned.seal();
        thinned
    }

    /// Returns a copy that ends with the last indexed batch that starts before `position`. To extend it, add that batch
    /// again and then the later ones.
    pub fn before(&self, position: u64) -> Indexes {
        let mut kept = Indexes::new(self.base_offset);
        kept.offsets.extend(self.offsets.iter().take_while(|entry| u64::from(entry.position) < position));
        let last = kept.offsets.last().map(|entry| entry.relative);
        kept.times.extend(self.times.iter().take_while(|entry| Some(entry.relative) <= last));
        if let Some(time) = kept.times.last() {
            kept.max_timestamp = time.timestamp;
            kept.max_timestamp_offset = self.base_offset + i64::from(time.relative);
        }
        kept
    }

    /// Returns the range of positions at which the batch with `offset` can start, as (lowest, highest).
    pub fn bounds(&self, offset: Offset) -> (u64, u64) {
        let lowest = self.floor(offset).map_or(0, |(position, _)| position);
        let next = self.offsets.get(self.offsets.partition_point(|entry| u64::from(entry.position) <= lowest));
        (lowest, next.map_or(u64::MAX, |entry| entry.position.into()))
    }

    pub fn base_offset(&self) -> Offset {
        self.base_offset
    }

    fn add_time(&mut self) {
        if self.max_timestamp > self.times.last().map_or(-1, |last| last.timestamp) {
            let relative = self.relative(self.max_timestamp_offset);
            self.times.push(TimeEntry { timestamp: self.max_timestamp, relative });
        }
    }

    fn relative(&self, offset: Offset) -> u32 {
        (offset - self.base_offset) as u32
    }

    /// Returns whether another batch could make either index file exceed `max_bytes`. As in Kafka, one time index entry
    /// is reserved for the maximum timestamp that is added when the segment rolls.
    pub fn is_full(&self, max_bytes: u32) -> bool {
        let max = max_bytes as usize;
        self.offsets.len() >= max / OFFSET_ENTRY_LEN || self.times.len() + 1 >= max / TIME_ENTRY_LEN
    }

    /// Returns the maximum timestamp of any batch in milliseconds, or -1 if there is none.
    pub fn max_timestamp(&self) -> i64 {
        self.max_timestamp
    }

    pub fn max_timestamp_offset(&self) -> Offset {
        self.max_timestamp_offset
    }

    /// Returns the position and last offset of the last indexed batch that ends at or before `offset`.
    pub fn floor(&self, offset: Offset) -> Option<(u64, Offset)> {
        let entry = self
            .offsets
            .partition_point(|entry| self.base_offset + i64::from(entry.relative) <= offset)
            .checked_sub(1)?;
        let entry = self.offsets[entry];
        Some((u64::from(entry.position), self.base_offset + i64::from(entry.relative)))
    }

    /// Returns the offset at which to start searching for `timestamp`. All batches before the one containing that
    /// offset have earlier timestamps.
    pub fn floor_time(&self, timestamp: i64) -> Offset {
        let after = self.times.partition_point(|entry| entry.timestamp <= timestamp);
        after.checked_sub(1).map_or(self.base_offset, |at| self.base_offset + i64::from(self.times[at].relative))
    }

    /// Returns the memory usage in bytes.
    pub fn memory_bytes(&self) -> u64 {
        (self.offsets.capacity() * size_of::<OffsetEntry>()
            + self.times.capacity() * size_of::<TimeEntry>()
            + size_of::<Self>()) as u64
    }

    pub fn encode_offsets(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.offsets.len() * OFFSET_ENTRY_LEN);
        for entry in &self.offsets {
            out.extend_from_slice(&entry.relative.to_be_bytes());
            out.extend_from_slice(&entry.position.to_be_bytes());
        }
        out
    }

    pub fn encode_times(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.times.len() * TIME_ENTRY_LEN);
        for entry in &self.times {
            out.extend_from_slice(&entry.timestamp.to_be_bytes());
            out.extend_from_slice(&entry.relative.to_be_bytes());
        }
        out
    }

    /// Decodes the index files of a segment of `log_size` bytes. `max` is the segment's maximum timestamp and its
    /// offset. Returns `None` if the files fail the sanity checks.
    pub fn decode(
        base_offset: Offset,
        offsets: &[u8],
        times: &[u8],
        log_size: u64,
        max: (i64, Offset),
    ) -> Option<Self> {
        let offsets: Vec<_> = entries::<OFFSET_ENTRY_LEN>(offsets)?
            .map(|entry| OffsetEntry { relative: be32(entry, 0), position: be32(entry, 4) })
            .collect();
        let times: Vec<_> = entries::<TIME_ENTRY_LEN>(times)?
            .map(|entry| TimeEntry {
                timestamp: i64::from(be32(entry, 0)) << 32 | i64::from(be32(entry, 4)),
                relative: be32(entry, 8),
            })
            .collect();
        let increasing = offsets.windows(2).all(|w| w[0].relative < w[1].relative && w[0].position < w[1].position);
        let in_bounds =
            offsets.last().is_none_or(|last| u64::from(last.position) < log_size && last.relative <= i32::MAX as u32);
        let times_increasing =
            times.windows(2).all(|w| w[0].timestamp < w[1].timestamp && w[0].relative <= w[1].relative);
        let is_sealed = times.last().map_or(-1, |last| last.timestamp) == max.0;
        if !(increasing && in_bounds && times_increasing && is_sealed) {
            return None;
        }
        let bytes_since_entry = log_size - offsets.last().map_or(0, |last| u64::from(last.position));
        Some(Indexes {
            base_offset,
            offsets,
            times,
            max_timestamp: max.0,
            max_timestamp_offset: max.1,
            bytes_since_entry,
        })
    }

    /// Decodes one `.index` entry into the position and last offset of its batch.
    pub fn decode_entry(base_offset: Offset, entry: [u8; OFFSET_ENTRY_LEN]) -> (u64, Offset) {
        (u64::from(be32(&entry, 4)), base_offset.saturating_add(i64::from(be32(&entry, 0))))
    }
}

fn entries<const N: usize>(bytes: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    bytes.len().is_multiple_of(N).then(|| bytes.chunks_exact(N))
}

fn be32(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}
