//! The `index-summaries` file, which stores the length and checksum of each closed segment's index files, and the
//! segment's maximum timestamp.
//!
//! Kafka's index files have no checksum, so a flipped bit would cause wrong lookups indefinitely. An index that has no
//! matching summary is rebuilt from the log. A corrupt `index-summaries` file is treated as missing.
//!
//! Format (big-endian): version (2 bytes), CRC-32C of the remaining bytes (4 bytes), count (4 bytes), then 48 bytes per
//! segment.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_protocol::types::Offset;

use crate::index::Indexes;

pub(crate) const FILE_NAME: &str = "index-summaries";
const VERSION: u16 = 1;
const HEAD_LEN: usize = 10;
const ENTRY_LEN: usize = 48;
/// The maximum size of the `index-summaries` file in bytes. A larger file is treated as missing.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The lengths and checksums of one closed segment's index files, and the segment's maximum timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The size of the segment's `.log` file in bytes when it was closed. The other fields are invalid if the file now
    /// has a different size.
    pub log_size: u64,
    pub offset_index: Fingerprint,
    pub time_index: Fingerprint,
    /// The maximum timestamp in milliseconds, or -1 if there is none.
    pub max_timestamp: i64,
    /// The last offset of the first batch that has `max_timestamp`.
    pub max_timestamp_offset: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    len: u32,
    crc: u32,
}

impl Fingerprint {
    pub fn of(bytes: &[u8]) -> Self {
        Fingerprint { len: bytes.len() as u32, crc: crc32c::crc32c(bytes) }
    }
}

/// The index checksums and maximum timestamp of each closed segment, keyed by base offset.
pub(crate) type Summaries = BTreeMap<Offset, Summary>;

impl Summary {
    pub fn new(indexes: &Indexes, log_size: u64, offset_index: &[u8], time_index: &[u8]) -> Self {
        Summary {
            log_size,
            offset_index: Fingerprint::of(offset_index),
            time_index: Fingerprint::of(time_index),
            max_timestamp: indexes.max_timestamp(),
            max_timestamp_offset: indexes.max_timestamp_offset(),
        }
    }

    /// Returns the sizes of the offset index file and the time index file, in bytes.
    pub fn index_len(&self) -> (u64, u64) {
        (u64::from(self.offset_index.len), u64::from(self.time_index.len))
    }
}

/// Reads each closed segment's index checksums and maximum timestamp from the `index-summaries` file in `dir`. Returns
/// an empty map if the file is missing or corrupt.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Summaries> {
    match read_file(disk, &dir.join(FILE_NAME), MAX_FILE_BYTES) {
        Ok(bytes) => Ok(bytes.and_then(|bytes| decode(&bytes)).unwrap_or_default()),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Ok(Summaries::new()),
        Err(error) => Err(error),
    }
}

/// Durably removes the index checksums and maximum timestamps of the given segments from the `index-summaries` file in
/// `dir`.
pub(crate) fn remove(disk: &dyn Disk, dir: &Path, segments: impl Iterator<Item = Offset>) -> io::Result<()> {
    let mut summaries = read(disk, dir)?;
    let before = summaries.len();
    segments.for_each(|base_offset| _ = summaries.remove(&base_offset));
    if summaries.len() == before { Ok(()) } else { replace_file(disk, &dir.join(FILE_NAME), &encode(&summaries)) }
}

pub(crate) fn encode(summaries: &Summaries) -> Vec<u8> {
    let mut out = vec![0; 6];
    out[..2].copy_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&(summaries.len() as u32).to_be_bytes());
    for (base_offset, summary) in summaries {
        out.extend_from_slice(&base_offset.to_be_bytes());
        out.extend_from_slice(&summary.log_size.to_be_bytes());
        for fingerprint in [summary.offset_index, summary.time_index] {
            out.extend_from_slice(&fingerprint.len.to_be_bytes());
            out.extend_from_slice(&fingerprint.crc.to_be_bytes());
        }
        out.extend_from_slice(&summary.max_timestamp.to_be_bytes());
        out.extend_from_slice(&summary.max_timestamp_offset.to_be_bytes());
    }
    let crc = crc32c::crc32c(&out[6..]);
    out[2..6].copy_from_slice(&crc.to_be_bytes());
    out
}

fn decode(bytes: &[u8]) -> Option<Summaries> {
    let (head, entries) = bytes.split_at_checked(HEAD_LEN)?;
    let version = u16::from_be_bytes([head[0], head[1]]);
    let crc = u32::from_be_bytes([head[2], head[3], head[4], head[5]]);
    let count = u32::from_be_bytes([head[6], head[7], head[8], head[9]]);
    if version != VERSION
        || crc != crc32c::crc32c(&bytes[6..])
        || entries.len() as u64 != u64::from(count) * ENTRY_LEN as u64
    {
        return None;
    }
    Some(entries.chunks_exact(ENTRY_LEN).map(decode_entry).collect())
}

fn decode_entry(entry: &[u8]) -> (Offset, Summary) {
    let read_i64 = |at: usize| i64::from_be_bytes(std::array::from_fn(|k| entry[at + k]));
    let read_u32 = |at: usize| u32::from_be_bytes(std::array::from_fn(|k| entry[at + k]));
    let fingerprint = |at: usize| Fingerprint { len: read_u32(at), crc: read_u32(at + 4) };
    let summary = Summary {
        log_size: read_i64(8) as u64,
        offset_index: fingerprint(16),
        time_index: fingerprint(24),
        max_timestamp: read_i64(32),
        max_timestamp_offset: Offset(read_i64(40)),
    };
    (Offset(read_i64(0)), summary)
}
