//! The error types for opening, appending to, modifying and reading a log.

use std::io;
use std::path::{Path, PathBuf};

use chronik_protocol::types::{LeaderEpoch, Offset, TopicId};

/// An error opening a log.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory belongs to a different topic ID, for example a deleted topic with the same name or a misplaced
    /// copy.
    #[error("partition directory {} belongs to topic ID {found}, expected {expected}", dir.display())]
    TopicIdMismatch {
        /// The partition directory.
        dir: PathBuf,
        /// The topic ID in `partition.metadata`.
        found: TopicId,
        /// The topic ID that the caller passed.
        expected: TopicId,
    },
    /// A file has an unsupported format version, typically because a newer release wrote it.
    #[error("{}: unsupported file format version {version}", file.display())]
    UnknownVersion {
        /// The path of the file.
        file: PathBuf,
        /// The version found in the file.
        version: i64,
    },
    /// A file that cannot be rebuilt from the log is malformed.
    #[error("{}: {reason}", file.display())]
    Invalid {
        /// The path of the file.
        file: PathBuf,
        /// A description of the problem.
        reason: &'static str,
    },
    /// A file system operation failed.
    #[error("{}: {error}", path.display())]
    Io {
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
}

impl OpenError {
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> OpenError + '_ {
        |error| OpenError::Io { path: path.to_owned(), error }
    }
}

/// An error appending record batches to a log.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The batch is larger than `segment.bytes`.
    #[error("record batch of {size} bytes exceeds the maximum segment size of {segment_bytes} bytes (segment.bytes)")]
    LargerThanSegment {
        /// The batch size in bytes.
        size: u64,
        /// The maximum segment size in bytes.
        segment_bytes: u64,
    },
    /// The batch has an older leader epoch than the log. Leader epochs never decrease within a log (KIP-101).
    #[error("batch leader epoch {epoch} is older than the latest epoch in the log ({latest})")]
    StaleLeaderEpoch {
        /// The leader epoch of the batch.
        epoch: LeaderEpoch,
        /// The latest leader epoch that precedes the batch.
        latest: LeaderEpoch,
    },
    /// A batch fetched from the leader overlaps the log or the previous fetched batch.
    #[error("fetched batch with base offset {base_offset} overlaps earlier records; expected offset {end} or higher")]
    Overlap {
        /// The base offset of the batch.
        base_offset: Offset,
        /// The offset after the preceding batch.
        end: Offset,
    },
    /// The data fetched from the leader ends in the middle of a batch.
    #[error("incomplete record batch at byte {position} of the data fetched from the leader")]
    Incomplete {
        /// The byte position of the batch in the fetched data.
        position: usize,
    },
    /// The data fetched from the leader contains an invalid batch header.
    #[error("invalid record batch header at byte {position} of the data fetched from the leader")]
    Malformed {
        /// The byte position of the header in the fetched data.
        position: usize,
    },
    /// A batch fetched from the leader failed its CRC check.
    #[error("CRC mismatch in the record batch at byte {position} of the data fetched from the leader")]
    Corrupt {
        /// The byte position of the batch in the fetched data.
        position: usize,
    },
    /// The disk is full or the open file limit was reached. The batch was not appended, and the append can be retried.
    #[error("{0}")]
    ResourceExhausted(io::Error),
    /// An earlier write or fsync failed. The data after the last successful fsync is unreliable until the log is
    /// recovered.
    #[error("the log is offline after an earlier write or fsync failure")]
    Failed,
    /// An I/O error occurred, and the log is now marked as failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// An error from a log operation other than an append or a read, such as truncation, retention, repair or closing.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The truncation offset is below the log start offset.
    #[error("cannot truncate to offset {offset}, which is below the log start offset {log_start_offset}")]
    BelowLogStart {
        /// The requested truncation offset.
        offset: Offset,
        /// The current log start offset.
        log_start_offset: Offset,
    },
    /// An earlier write or fsync failed, so the log rejects all changes.
    #[error("the log is offline after an earlier write or fsync failure")]
    Failed,
    /// An I/O error occurred. [`crate::Log::is_failed`] reports whether the log is still usable.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// An error reading from a log.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is below the log start offset or above the log end offset.
    #[error("offset {offset} is out of range [{log_start_offset}, {log_end_offset}]")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start offset at the time of the read.
        log_start_offset: Offset,
        /// The log end offset at the time of the read.
        log_end_offset: Offset,
    },
    /// The batch containing the offset is corrupt or missing. Later offsets may still be readable.
    #[error("segment {} is corrupt at byte {position}", file.display())]
    Corrupt {
        /// The path of the segment file.
        file: PathBuf,
        /// The byte position at which the corruption starts.
        position: u64,
    },
    /// The log was deleted, and its directory may already belong to another log.
    #[error("the partition's log was deleted")]
    Removed,
    /// Reading a file failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}
