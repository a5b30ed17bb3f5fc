//! This node's copy of the metadata log, stored as a partition log in `<data>/__meta-0/`.
//!
//! Each log record is one metadata entry, and its leader epoch is the controller epoch. Entries are flushed before they
//! are acknowledged. Snapshots are written in the background from an immutable metadata image, after which the segments
//! that they cover are deleted.
//!
//! A standalone node is the leader from startup, and every entry on its disk is committed. Once the log records a
//! quorum, the same task continues as a Raft member ([`crate::log::raft`]). The switch is transparent to users of the
//! log.

pub(crate) mod batch;
mod old_format;
mod opened;
pub(crate) mod replay;
pub(crate) mod snapshots;
mod standalone;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_env::fs::Disk;
use chronik_metadata::snapshot::SnapshotError;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};
use chronik_raft::MemberId;
use chronik_storage::LastShutdown;
use tokio::sync::oneshot;

pub use crate::log::published::LocalLog;
use crate::log::{BarrierError, NotCommitted, Proposal, TransferError};
pub use batch::BatchError;
pub use old_format::OldFormat;
pub use opened::OpenedLog;
pub(crate) use replay::RecoveredLog;

/// The name of the metadata log's directory within the data directory.
pub const DIRECTORY: &str = "__meta-0";
/// The topic ID of the metadata log. Kafka reserves the same ID for its own metadata topic.
pub const META_TOPIC_ID: TopicId = TopicId::from_u128(1);
/// The capacity of the log task's queue of proposals and Raft messages.
const MAX_QUEUED_INPUTS: usize = 4096;

/// The configuration of the metadata log.
#[derive(Clone, Debug)]
pub struct LocalOptions {
    /// Whether the previous shutdown was clean.
    pub start: LastShutdown,
    /// The offset below which the log is known to have been flushed, or 0 if unknown. It comes from the entry for
    /// `__meta` partition 0 in `recovery-point-offset-checkpoint`. Corruption below this offset is never treated as a
    /// torn tail.
    pub recovery_point: Offset,
    /// Set by the operator to accept data loss: the log may open although it ends before the recovery point, but only
    /// if it ends at exactly this offset. If `None`, such a log fails to open.
    pub accepted_end: Option<Offset>,
    /// The number of entries since the last snapshot that triggers a new snapshot. It is multiplied for large images.
    pub snapshot_entries: u64,
    /// The number of log bytes since the last snapshot that triggers a new snapshot. It is multiplied for large images.
    pub snapshot_bytes: u64,
    /// The size in bytes at which a segment is rolled.
    pub segment_bytes: u32,
    /// The maximum size of a record batch in bytes. It also limits the size of a metadata entry, to half this value on
    /// a quorum member.
    pub max_batch_bytes: u32,
    /// The interval between the Raft leader's heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// The minimum election timeout in milliseconds. A voter starts an election if it receives nothing from the leader
    /// for a random time between this value and twice this value.
    pub election_timeout_ms: u64,
    /// The size in bytes of the entries retained in memory for followers. A follower that is further behind receives a
    /// snapshot.
    pub retained_bytes: usize,
}

impl LocalOptions {
    /// Returns the default options for a start after the given kind of shutdown.
    pub fn new(start: LastShutdown) -> Self {
        LocalOptions {
            start,
            recovery_point: Offset(0),
            accepted_end: None,
            snapshot_entries: 100_000,
            snapshot_bytes: 20 << 20,
            segment_bytes: 16 << 20,
            max_batch_bytes: 64 << 20,
            heartbeat_ms: 100,
            election_timeout_ms: 500,
            retained_bytes: 20 << 20,
        }
    }

    /// Sets the number of log bytes between snapshots. A lower value than the current one also limits segments and the
    /// entries in memory to that size, because a snapshot could otherwise replace none of them.
    pub fn with_snapshot_bytes(self, snapshot_bytes: u64) -> Self {
        let segment_bytes = u64::from(self.segment_bytes).min(snapshot_bytes) as u32;
        let retained_bytes = (self.retained_bytes as u64).min(snapshot_bytes) as usize;
        LocalOptions { snapshot_bytes, segment_bytes, retained_bytes, ..self }
    }
}

/// The reason that this node's metadata log cannot be opened or used.
///
/// A failed open performs only crash recovery, such as truncating a torn tail and deleting incomplete snapshots. The
/// broker adds the remedy to these messages, because the remedy depends on whether other nodes have a copy.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The storage layer cannot open the log.
    #[error(transparent)]
    Log(#[from] chronik_storage::OpenError),
    /// A file system operation failed.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file or directory being accessed.
        path: PathBuf,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// The latest snapshot is corrupt or in an unsupported format.
    #[error(
        "{}: cannot load the metadata snapshot, which is either corrupt or in a format that this version of Chronik \
         does not support: {error}", file.display())]
    Snapshot {
        /// The snapshot file.
        file: PathBuf,
        /// The decoding error.
        error: SnapshotError,
    },
    /// A snapshot's end offset or epoch differs from the one in its file name.
    #[error("{}: the metadata snapshot does not match its file name: the name has end offset {named} and epoch \
         {named_epoch}, but the contents have end offset {found} and epoch {found_epoch}", file.display())]
    SnapshotNameMismatch {
        /// The snapshot file.
        file: PathBuf,
        /// The end offset in the snapshot's file name.
        named: Offset,
        /// The epoch in the file name.
        named_epoch: LeaderEpoch,
        /// The end offset in the snapshot's contents.
        found: Offset,
        /// The epoch in the snapshot's contents.
        found_epoch: LeaderEpoch,
    },
    /// A log segment has corrupt or missing data that is not a torn tail.
    #[error("{}: the metadata log is corrupt at byte {position} of this file (offset {offset})", file.display())]
    Corrupt {
        /// The segment file.
        file: PathBuf,
        /// The byte position in the file at which the corruption starts.
        position: u64,
        /// The offset from which the log could not be read.
        offset: Offset,
    },
    /// Recovery truncated flushed data from the metadata log, so acknowledged metadata may be lost. The data looked
    /// like a torn write, but a batch header in it records that the log had been flushed past the truncation point.
    #[error(
        "{}: the metadata log is corrupt at offset {offset}, and acknowledged metadata may be \
         missing. Recovery truncated the log at that offset and saved the removed data in this file. \
         Some of that data had already been flushed to disk. Do not delete this file to get past the \
         error, because that would only hide the loss", file.display())]
    FlushedDataTruncated {
        /// The file in which log recovery saved the bytes that it truncated from the metadata log.
        file: PathBuf,
        /// The log end offset after the truncation.
        offset: Offset,
    },
    /// Reading the log failed for a reason other than detected corruption.
    #[error("{}: cannot read the metadata log at offset {offset}: {error}", dir.display())]
    Read {
        /// The metadata log directory.
        dir: PathBuf,
        /// The offset being read.
        offset: Offset,
        /// The storage error.
        error: chronik_storage::ReadError,
    },
    /// A record batch is corrupt or contains an entry that this version cannot decode.
    #[error("{}: cannot apply the metadata log batch at offset {offset}: {error}", file.display())]
    Batch {
        /// The segment file, or the log directory if the segment cannot be identified.
        file: PathBuf,
        /// The offset of the batch or entry.
        offset: Offset,
        /// The problem with the batch.
        error: BatchError,
    },
    /// The log ends before an offset that is known to have been flushed.
    #[error("{}: the metadata log ends at offset {log_end_offset}, but it had previously been flushed up to offset \
         {recovery_point}: the log is missing, truncated, corrupt at its end, or an outdated copy", dir.display())]
    BehindRecoveryPoint {
        /// The metadata log directory.
        dir: PathBuf,
        /// The end offset of the readable part of the log.
        log_end_offset: Offset,
        /// The end offset that the log is known to have reached, according to the recovery point checkpoint or the
        /// `quorum-state` file.
        recovery_point: Offset,
    },
    /// The log does not start at offset 0, and no snapshot covers all offsets before its start.
    #[error(
        "{}: the metadata log starts at offset {log_start_offset}, but the snapshot that covers the earlier offsets \
         is missing", dir.display())]
    MissingSnapshot {
        /// The metadata log directory.
        dir: PathBuf,
        /// The first offset in the log.
        log_start_offset: Offset,
    },
    /// The log ends before its latest snapshot does.
    #[error("{}: the metadata log ends at offset {log_end_offset}, before the end offset {snapshot_end} of its latest \
         snapshot", dir.display())]
    LogTooShort {
        /// The metadata log directory.
        dir: PathBuf,
        /// The log end offset.
        log_end_offset: Offset,
        /// The exclusive end offset of the snapshot.
        snapshot_end: Offset,
    },
    /// The log has an epoch above the maximum valid epoch or above the epoch in the `quorum-state` file.
    #[error("{}: the metadata log or its quorum-state file is corrupt: epoch {epoch} in the log is too high. A valid \
         epoch is at most 2^30 and no higher than the epoch in quorum-state", dir.display())]
    InvalidEpoch {
        /// The metadata log directory.
        dir: PathBuf,
        /// The invalid epoch.
        epoch: LeaderEpoch,
    },
    /// Writing or closing the log failed during forced quorum recovery.
    #[error("{}: cannot write to the metadata log: {reason}", dir.display())]
    Write {
        /// The metadata log directory.
        dir: PathBuf,
        /// The underlying error message.
        reason: String,
    },
    /// The `quorum-state` file is missing, malformed or unreadable.
    #[error(transparent)]
    QuorumState(#[from] crate::log::raft::QuorumStateError),
    /// The I/O thread was shut down before it finished the operation.
    #[error("a metadata log operation did not complete because its I/O thread was shut down")]
    Stopped,
}

impl OpenError {
    /// Returns whether the local copy is corrupt, incomplete or outdated, so that replacing it with another node's copy
    /// would fix the error.
    ///
    /// Returns `false` for I/O errors and for metadata that this version of Chronik is too old to read.
    pub fn is_corruption(&self) -> bool {
        use crate::log::raft::QuorumStateError;
        match self {
            // A flipped bit can change the format version of any file. A release that changes a format also raises
            // `chronik.format`, so this version never opens that release's files.
            OpenError::Snapshot { error, .. } => {
                !matches!(error, SnapshotError::FeatureLevel { .. } | SnapshotError::Record { .. })
            }
            OpenError::Log(error) => !matches!(error, chronik_storage::OpenError::Io { .. }),
            OpenError::Read { error, .. } => !matches!(error, chronik_storage::ReadError::Io(_)),
            OpenError::Batch { error, .. } => !matches!(error, BatchError::Entry { .. }),
            OpenError::QuorumState(error) => !matches!(error, QuorumStateError::Io { .. }),
            OpenError::SnapshotNameMismatch { .. }
            | OpenError::Corrupt { .. }
            | OpenError::FlushedDataTruncated { .. }
            | OpenError::BehindRecoveryPoint { .. }
            | OpenError::MissingSnapshot { .. }
            | OpenError::LogTooShort { .. }
            | OpenError::InvalidEpoch { .. } => true,
            OpenError::Io { .. } | OpenError::Write { .. } | OpenError::Stopped => false,
        }
    }

    pub(crate) fn io(path: &Path) -> impl FnOnce(std::io::Error) -> OpenError + '_ {
        |error| OpenError::Io { path: path.to_owned(), error }
    }
}

/// The disk and directory that contain the metadata log.
#[derive(Clone)]
pub(crate) struct LogLocation {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
}

/// The amount of log written since the latest snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SinceSnapshot {
    pub entries: u64,
    pub bytes: u64,
}

pub(crate) type Reply = oneshot::Sender<Result<(), NotCommitted>>;

/// A command for the task that owns the metadata log.
pub(crate) enum LogCommand {
    Propose { proposal: Proposal, reply: Reply },
    Receive(Bytes),
    SnapshotSent { to: MemberId, is_sent: bool },
    Read(oneshot::Sender<Result<Offset, BarrierError>>),
    Transfer { to: BrokerId, reply: oneshot::Sender<Result<(), TransferError>> },
    Fail(String),
    Close(oneshot::Sender<()>),
}
