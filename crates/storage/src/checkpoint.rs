//! Kafka's text checkpoint format: a version line (0), an entry count, then one entry per line. Chronik adds a last
//! line with the CRC-32C of the preceding text, because a flipped bit can turn one valid offset into another. A file
//! without that line counts as corrupt, except in the tools that also inspect Kafka's directories.
//!
//! The offset checkpoints of a data directory contain `topic partition offset` entries. A partition's leader epoch
//! checkpoint contains `epoch start-offset` entries and is managed by [`crate::epochs`]. Parsing is strict: any
//! malformed line rejects the whole file.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_protocol::types::{Offset, PartitionId, TopicName};

/// File name of the recovery point checkpoint. All records below a partition's recovery point were durable when the
/// file was written.
pub const RECOVERY_POINT: &str = "recovery-point-offset-checkpoint";
/// File name of the log start offset checkpoint, which is needed when a log start offset is above the first offset on
/// disk.
pub const LOG_START: &str = "log-start-offset-checkpoint";
/// File name of the log cleaner checkpoint. Each partition is compacted up to its offset in this file.
pub const CLEANER: &str = "cleaner-offset-checkpoint";
/// File name of the high watermark checkpoint.
pub const HIGH_WATERMARK: &str = "replication-offset-checkpoint";

/// The maximum size of a checkpoint file in bytes, enough for a million partitions with maximum-length topic names.
const MAX_FILE_BYTES: u64 = 512 << 20;
/// The length in bytes of the line that contains the checksum.
const CHECKSUM_LINE_BYTES: usize = "# crc32c 00000000\n".len();

/// Checkpointed offsets, keyed by topic name and partition index.
pub type Offsets = BTreeMap<(String, PartitionId), Offset>;

/// An error reading a checkpoint file.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The file has a format version other than 0.
    #[error("{}: unsupported checkpoint version {version}", file.display())]
    UnknownVersion {
        /// The path of the checkpoint.
        file: PathBuf,
        /// The version found in the file.
        version: i64,
    },
    /// A line is invalid, missing or unexpected. A wrong checksum makes the last line invalid.
    #[error("{}: malformed checkpoint at line {line}", file.display())]
    Malformed {
        /// The path of the checkpoint.
        file: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
    /// The file is well formed, but lacks the line with the checksum.
    #[error("{}: the checkpoint has no checksum", file.display())]
    NoChecksum {
        /// The path of the checkpoint.
        file: PathBuf,
    },
    /// The file could not be read.
    #[error("{}: {error}", file.display())]
    Io {
        /// The path of the checkpoint.
        file: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
}

/// Reads an offset checkpoint. Returns an empty map if the file does not exist.
///
/// # Errors
///
/// Returns [`CheckpointError`] if the file cannot be read, has an unsupported version or no valid checksum, or has a
/// malformed or duplicate entry.
pub fn read_offsets(disk: &dyn Disk, path: &Path) -> Result<Offsets, CheckpointError> {
    let mut offsets = Offsets::new();
    read_offsets_into(disk, path, &mut offsets)?;
    Ok(offsets)
}

/// Reads an offset checkpoint that Apache Kafka may have written, and that therefore needs no checksum.
///
/// # Errors
///
/// Returns the errors of [`read_offsets`], except [`CheckpointError::NoChecksum`].
pub fn inspect_offsets(disk: &dyn Disk, path: &Path) -> Result<Offsets, CheckpointError> {
    let mut offsets = Offsets::new();
    match read_offsets_into(disk, path, &mut offsets) {
        Ok(_) | Err(CheckpointError::NoChecksum { .. }) => Ok(offsets),
        Err(error) => Err(error),
    }
}

fn read_offsets_into(disk: &dyn Disk, path: &Path, offsets: &mut Offsets) -> Result<bool, CheckpointError> {
    read(disk, path, 0, |fields| {
        let [topic, partition, offset] = fields else { return false };
        let (Ok(topic), Some(partition), Some(offset)) =
            (TopicName::new(topic), parse_number(partition).map(PartitionId), parse_number(offset).map(Offset))
        else {
            return false;
        };
        offsets.insert((topic.as_str().to_owned(), partition), offset).is_none()
    })
}

/// Atomically replaces an offset checkpoint. The new file is durable on return.
///
/// # Errors
///
/// Returns any I/O error from writing, renaming or flushing the file.
pub fn write_offsets(disk: &dyn Disk, path: &Path, offsets: &Offsets) -> io::Result<()> {
    let mut text = format!("0\n{}\n", offsets.len());
    for ((topic, partition), offset) in offsets {
        _ = writeln!(text, "{topic} {partition} {offset}");
    }
    replace_file(disk, path, &with_checksum(text, 0))
}

/// Appends the checksum line to `text`. The computation of the checksum starts from `seed`.
pub(crate) fn with_checksum(text: String, seed: u32) -> Vec<u8> {
    let line = checksum_line(text.as_bytes(), seed);
    (text + &line).into_bytes()
}

fn checksum_line(text: &[u8], seed: u32) -> String {
    format!("# crc32c {:08x}\n", crc32c::crc32c_append(seed, text))
}

/// Parses a non-negative decimal integer that consists of ASCII digits only.
pub(crate) fn parse_number<T: TryFrom<i64>>(text: &str) -> Option<T> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    T::try_from(text.parse::<i64>().ok()?).ok()
}

/// Reads a checkpoint and passes the fields of each entry to `entry`, which returns `false` to reject the line. Returns
/// whether the file exists. `seed` is the one passed to [`with_checksum`].
pub(crate) fn read(
    disk: &dyn Disk,
    path: &Path,
    seed: u32,
    entry: impl FnMut(&[&str]) -> bool,
) -> Result<bool, CheckpointError> {
    let bytes =
        read_file(disk, path, MAX_FILE_BYTES).map_err(|error| CheckpointError::Io { file: path.to_owned(), error })?;
    let Some(bytes) = bytes else { return Ok(false) };
    let (text, last_line) = bytes.split_at(bytes.len().saturating_sub(CHECKSUM_LINE_BYTES));
    let has_checksum = last_line == checksum_line(text, seed).as_bytes();
    // A line with a wrong checksum stays in the text, and the parser rejects it.
    parse(if has_checksum { text } else { &bytes[..] }, entry).map_err(|error| match error {
        ParseError::Version(version) => CheckpointError::UnknownVersion { file: path.to_owned(), version },
        ParseError::Line(line) => CheckpointError::Malformed { file: path.to_owned(), line },
    })?;
    if has_checksum { Ok(true) } else { Err(CheckpointError::NoChecksum { file: path.to_owned() }) }
}

enum ParseError {
    Version(i64),
    Line(usize),
}

fn parse(bytes: &[u8], mut entry: impl FnMut(&[&str]) -> bool) -> Result<(), ParseError> {
    let text = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let mut lines = text.split_inclusive('\n').enumerate();
    let mut line = |line_number: usize| match lines.next() {
        Some((at, content)) => content.strip_suffix('\n').ok_or(ParseError::Line(at + 1)),
        None => Err(ParseError::Line(line_number)),
    };
    match parse_number::<i64>(line(1)?) {
        Some(0) => {}
        Some(version) => return Err(ParseError::Version(version)),
        None => return Err(ParseError::Line(1)),
    }
    let count: usize = parse_number(line(2)?).ok_or(ParseError::Line(2))?;
    for at in 0..count {
        let at = at.saturating_add(3);
        let mut fields = [""; 4];
        let mut field_count = 0;
        for field in line(at)?.split(' ') {
            *fields.get_mut(field_count).ok_or(ParseError::Line(at))? = field;
            field_count += 1;
        }
        if !entry(&fields[..field_count]) {
            return Err(ParseError::Line(at));
        }
    }
    let end = text.lines().count();
    if text.len() != bytes.len() || end != count.saturating_add(2) {
        return Err(ParseError::Line(count.saturating_add(3)));
    }
    Ok(())
}
