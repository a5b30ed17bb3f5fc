//! The `damaged-ranges` file, which lists the corrupt or missing ranges of a partition's log.
//!
//! Corrupt bytes stay in the segment but are never served. A range stays in the list until it is repaired or its
//! segment is deleted or truncated.
//!
//! Format (big-endian): version (2 bytes), CRC-32C of all other fields (4 bytes), count (4 bytes), then five 8-byte
//! integers per range.

use std::io;
use std::path::Path;

use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_protocol::types::Offset;

use crate::error::OpenError;
use crate::names;

/// The name of the file that lists a partition's corrupt ranges, relative to the partition directory.
pub const FILE_NAME: &str = "damaged-ranges";
const VERSION: u16 = 1;
const HEAD_LEN: usize = 10;
const ENTRY_LEN: usize = 40;
/// The maximum size in bytes of the file that lists a log's corrupt ranges. A larger file is treated as corrupt.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// A corrupt or missing range of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CorruptRange {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position of the first corrupt byte in the segment file. Equal to `to_position` if the bytes are missing; see
    /// [`CorruptRange::is_missing`].
    pub from_position: u64,
    /// The exclusive end position of the corrupt bytes.
    pub to_position: u64,
    /// The first unreadable offset. Equal to `to_offset` if the range is only garbage between two consecutive batches.
    pub from_offset: Offset,
    /// The exclusive end of the unreadable offsets.
    pub to_offset: Offset,
}

impl CorruptRange {
    /// Returns whether the bytes are missing rather than corrupt, because the segment file is too short or was lost.
    /// Such a range is repaired by appending to the file.
    pub fn is_missing(&self) -> bool {
        self.from_position == self.to_position
    }

    /// Returns the name of the affected segment file, relative to the partition directory.
    pub fn file_name(&self) -> String {
        names::log(self.segment)
    }
}

/// The result of reading the `damaged-ranges` file.
pub(crate) enum StoredRanges {
    Ranges(Vec<CorruptRange>),
    /// The file that lists the corrupt ranges is itself corrupt, so the whole log must be scanned to find them.
    Unreadable,
}

pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<StoredRanges, OpenError> {
    let file = dir.join(FILE_NAME);
    let bytes = match read_file(disk, &file, MAX_FILE_BYTES) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(StoredRanges::Ranges(Vec::new())),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => return Ok(StoredRanges::Unreadable),
        Err(error) => return Err(OpenError::Io { path: file, error }),
    };
    let Some((head, entries)) = bytes.split_at_checked(HEAD_LEN) else { return Ok(StoredRanges::Unreadable) };
    let crc = u32::from_be_bytes([head[2], head[3], head[4], head[5]]);
    if crc != crc_of(&bytes) {
        return Ok(StoredRanges::Unreadable);
    }
    let version = u16::from_be_bytes([head[0], head[1]]);
    if version != VERSION {
        return Err(OpenError::UnknownVersion { file, version: i64::from(version) });
    }
    let count = u32::from_be_bytes([head[6], head[7], head[8], head[9]]);
    if entries.len() as u64 != u64::from(count) * ENTRY_LEN as u64 {
        return Ok(StoredRanges::Unreadable);
    }
    let ranges: Vec<_> = entries.chunks_exact(ENTRY_LEN).map(decode).collect();
    let is_valid = ranges
        .iter()
        .all(|r| r.from_position <= r.to_position && r.from_offset <= r.to_offset && r.segment <= r.from_offset);
    Ok(if is_valid { StoredRanges::Ranges(ranges) } else { StoredRanges::Unreadable })
}

/// Durably replaces the file in `dir` that lists the log's corrupt ranges, or deletes it if `ranges` is empty.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, ranges: &[CorruptRange]) -> io::Result<()> {
    let path = dir.join(FILE_NAME);
    if ranges.is_empty() {
        let opened = disk.open_dir(dir)?;
        return match disk.remove_file(&path) {
            Ok(()) => opened.sync(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        };
    }
    let mut out = vec![0; 6];
    out[..2].copy_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&(ranges.len() as u32).to_be_bytes());
    for range in ranges {
        out.extend_from_slice(&range.segment.to_be_bytes());
        out.extend_from_slice(&range.from_position.to_be_bytes());
        out.extend_from_slice(&range.to_position.to_be_bytes());
        out.extend_from_slice(&range.from_offset.to_be_bytes());
        out.extend_from_slice(&range.to_offset.to_be_bytes());
    }
    let crc = crc_of(&out);
    out[2..6].copy_from_slice(&crc.to_be_bytes());
    replace_file(disk, &path, &out)
}

/// Computes the CRC of the version, count and entries. Covering the version distinguishes a corrupt version field from
/// a file written by a newer release.
fn crc_of(bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&bytes[..2]), &bytes[6..])
}

fn decode(entry: &[u8]) -> CorruptRange {
    let number = |i: usize| i64::from_be_bytes(std::array::from_fn(|k| entry[8 * i + k]));
    CorruptRange {
        segment: Offset(number(0)),
        from_position: number(1) as u64,
        to_position: number(2) as u64,
        from_offset: Offset(number(3)),
        to_offset: Offset(number(4)),
    }
}
