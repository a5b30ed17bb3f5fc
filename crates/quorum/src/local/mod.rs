//! The metadata log as this node has it: one partition log on the local disk, in `<data>/__meta-0/`.
//!
//! A record of it is one entry, its leader epoch the controller epoch. Everything is synced before it is acknowledged.
//! Snapshots are written beside the log from an immutable image while the log goes on, and then the log before them is
//! removed.
//!
//! A node `alone` leads from its start on, and what is on its disk is committed. Once the log says that there is a quorum, the
//! same task goes on as a member of it ([`crate::raft`]): nobody who uses the log has to know.

mod alone;
pub(crate) mod batch;
mod opened;
pub(crate) mod replay;
pub(crate) mod snapshots;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_consensus::MemberId;
use chronik_env::fs::Disk;
use chronik_env::net::BoxFuture;
use chronik_metadata::Image;
use chronik_metadata::image::Fingerprint;
use chronik_metadata::snapshot::SnapshotError;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};
use chronik_storage::{LogReader, Start};
use tokio::sync::{mpsc, oneshot, watch};

use crate::log::{
    BarrierError, Leader, MemberProgress, MetadataLog, NotCommitted, Proposal, ProposeError, TransferError,
};
use crate::metrics::QuorumMetrics;
use crate::published::Published;
pub use batch::BatchError;
pub(crate) use opened::Found;
pub use opened::OpenedLog;

/// The directory of the metadata log within the data directory.
pub const DIRECTORY: &str = "__meta-0";
/// The topic id of the metadata log: the one that Kafka reserves for its own.
pub const META_TOPIC_ID: TopicId = TopicId::from_u128(1);
/// Messages and proposals that may wait.
const MAX_WAITING: usize = 4096;

/// Settings of the metadata log.
#[derive(Clone, Debug)]
pub struct LocalOptions {
    /// How the process stopped last time.
    pub start: Start,
    /// All below this offset was known to be durable when the process last wrote its checkpoints (partition `__meta`-0
    /// of `recovery-point-offset-checkpoint`), 0 when it said nothing: damage below it is never taken for a torn tail.
    pub recovery_point: Offset,
    /// Where the log may end although more was durable: what follows is known to be lost. `None` refuses any such end.
    pub accepted_end: Option<Offset>,
    /// A snapshot is written after so many entries …
    pub snapshot_entries: u64,
    /// … or after so many bytes of log, whichever comes first.
    pub snapshot_bytes: u64,
    /// A segment of the log holds so many bytes; no metadata entry can be larger.
    pub segment_bytes: u32,
    /// A leader is heard of so often, in milliseconds …
    pub heartbeat_ms: u64,
    /// … and given up after so long, or up to twice as long: then somebody else stands for election.
    pub election_timeout_ms: u64,
    /// Bytes of entries kept in memory for followers; who lacks more gets a snapshot.
    pub kept_bytes: usize,
}

impl LocalOptions {
    /// The settings that a node runs with unless told otherwise.
    pub fn new(start: Start) -> Self {
        LocalOptions {
            start,
            recovery_point: 0,
            accepted_end: None,
            snapshot_entries: 100_000,
            snapshot_bytes: 64 << 20,
            segment_bytes: 16 << 20,
            heartbeat_ms: 100,
            election_timeout_ms: 500,
            kept_bytes: 8 << 20,
        }
    }
}

/// Why the metadata of this node cannot be used. Nothing was changed but a torn tail cut off, and unfinished snapshots
/// removed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Log(#[from] chronik_storage::OpenError),
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: std::io::Error },
    #[error("{}: the metadata snapshot is damaged or unknown: {error}", file.display())]
    Snapshot { file: PathBuf, error: SnapshotError },
    #[error("{}: the name says that the snapshot ends at offset {named}, epoch {named_epoch}; its header says {found} and {found_epoch}", file.display())]
    SnapshotName { file: PathBuf, named: Offset, named_epoch: LeaderEpoch, found: Offset, found_epoch: LeaderEpoch },
    #[error("{}: the metadata log is damaged at byte {position} (offset {offset})", file.display())]
    Damaged { file: PathBuf, position: u64, offset: Offset },
    #[error("{}: the bytes cut off the metadata log hold batches that were acknowledged; offset {offset} before them is damaged", file.display())]
    AcknowledgedCut { file: PathBuf, offset: Offset },
    #[error("{}: the metadata log cannot be read at offset {offset}: {error}", dir.display())]
    Read { dir: PathBuf, offset: Offset, error: chronik_storage::ReadError },
    #[error("{}: the metadata log holds a batch at offset {offset} that cannot be applied: {error}", file.display())]
    Batch { file: PathBuf, offset: Offset, error: BatchError },
    #[error("{}: the metadata log ends at offset {log_end_offset}, but all up to {recovery_point} was on the disk: it is missing, cut short or an older copy", dir.display())]
    Behind { dir: PathBuf, log_end_offset: Offset, recovery_point: Offset },
    #[error("{}: the metadata log begins at offset {log_start_offset}; the snapshot of what came before is missing", dir.display())]
    NoSnapshot { dir: PathBuf, log_start_offset: Offset },
    #[error("{}: the metadata log ends at offset {log_end_offset}, before the end {snapshot_end} of the snapshot", dir.display())]
    LogTooShort { dir: PathBuf, log_end_offset: Offset, snapshot_end: Offset },
    #[error("{}: the metadata log is said to be of epoch {epoch}, which no controller can have reached: it is damaged", dir.display())]
    Epoch { dir: PathBuf, epoch: LeaderEpoch },
    #[error("{}: the metadata log cannot be written to: {reason}", dir.display())]
    Write { dir: PathBuf, reason: String },
    #[error(transparent)]
    QuorumState(#[from] crate::raft::QuorumStateError),
    #[error("the blocking threads are gone")]
    Stopped,
}

impl OpenError {
    /// Whether this copy is not as it was written, so that another node's would help. None helps where the disk fails, or the program is
    /// older than the metadata.
    pub fn is_damage(&self) -> bool {
        use crate::raft::QuorumStateError;
        match self {
            OpenError::Snapshot { error, .. } => !matches!(
                error,
                SnapshotError::Format { .. } | SnapshotError::FeatureLevel { .. } | SnapshotError::Record { .. }
            ),
            OpenError::Batch { error, .. } => !matches!(error, BatchError::Entry { .. }),
            OpenError::QuorumState(error) => !matches!(error, QuorumStateError::Io { .. }),
            OpenError::SnapshotName { .. }
            | OpenError::Damaged { .. }
            | OpenError::AcknowledgedCut { .. }
            | OpenError::Behind { .. }
            | OpenError::NoSnapshot { .. }
            | OpenError::LogTooShort { .. }
            | OpenError::Epoch { .. } => true,
            OpenError::Log(_)
            | OpenError::Io { .. }
            | OpenError::Read { .. }
            | OpenError::Write { .. }
            | OpenError::Stopped => false,
        }
    }

    pub(crate) fn io(path: &Path) -> impl FnOnce(std::io::Error) -> OpenError + '_ {
        |error| OpenError::Io { path: path.to_owned(), error }
    }
}

/// The disk and the directory of the log.
#[derive(Clone)]
pub(crate) struct Place {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
}

/// How much log there is after the newest snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tail {
    pub entries: u64,
    pub bytes: u64,
}

pub(crate) type Reply = oneshot::Sender<Result<(), NotCommitted>>;

/// What the task that has the log is told.
pub(crate) enum Input {
    Propose { proposal: Proposal, reply: Reply },
    Receive(Bytes),
    SentSnapshot { to: MemberId, is_sent: bool },
    Read(oneshot::Sender<Result<Offset, BarrierError>>),
    Transfer { to: BrokerId, reply: oneshot::Sender<Result<(), TransferError>> },
    GiveUp(String),
    Close(oneshot::Sender<()>),
}

/// The running metadata log. See [`MetadataLog`].
pub struct LocalLog {
    published: Arc<Published>,
    inputs: mpsc::Sender<Input>,
}

impl LocalLog {
    /// A message from another member. One too many is lost, as the network may have lost it.
    pub fn receive(&self, message: Bytes) {
        let _ = self.inputs.try_send(Input::Receive(message));
    }

    /// What became of a message with a snapshot.
    pub fn sent_snapshot(&self, to: MemberId, is_sent: bool) {
        // Where this is lost as well, the follower is given up with the leadership.
        let _ = self.inputs.try_send(Input::SentSnapshot { to, is_sent });
    }

    /// Sends an input and waits for its answer.
    fn ask<T: Send + 'static>(
        &self,
        input: impl FnOnce(oneshot::Sender<T>) -> Input,
        gone: T,
    ) -> BoxFuture<'static, T> {
        let (reply, answer) = oneshot::channel();
        let is_queued = self.inputs.try_send(input(reply)).is_ok();
        Box::pin(async move { if is_queued { answer.await.unwrap_or(gone) } else { gone } })
    }
}

impl MetadataLog for LocalLog {
    fn propose(&self, proposal: Proposal) -> BoxFuture<'static, Result<(), NotCommitted>> {
        let (reply, outcome) = oneshot::channel();
        let refused = match self.inputs.try_send(Input::Propose { proposal, reply }) {
            Ok(()) => None,
            Err(mpsc::error::TrySendError::Full(_)) => Some(ProposeError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Some(ProposeError::Closed),
        };
        Box::pin(async move {
            match refused {
                Some(error) => Err(error.into()),
                None => outcome.await.unwrap_or(Err(ProposeError::OutcomeUnknown.into())),
            }
        })
    }

    fn read_barrier(&self) -> BoxFuture<'static, Result<Offset, BarrierError>> {
        self.ask(Input::Read, Err(BarrierError::NoController))
    }

    fn image(&self) -> Arc<Image> {
        self.published.image()
    }

    fn subscribe(&self) -> watch::Receiver<Arc<Image>> {
        self.published.subscribe()
    }

    fn subscribe_leader(&self) -> watch::Receiver<Leader> {
        self.published.subscribe_leader()
    }

    fn progress(&self) -> Vec<MemberProgress> {
        self.published.progress()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        self.published.fingerprint()
    }

    fn give_up(&self, reason: String) {
        // Where there are too many messages now, the next comparison comes soon.
        let _ = self.inputs.try_send(Input::GiveUp(reason));
    }

    fn transfer(&self, to: BrokerId) -> BoxFuture<'static, Result<(), TransferError>> {
        self.ask(|reply| Input::Transfer { to, reply }, Err(TransferError::NotLeading))
    }

    fn metrics(&self) -> &QuorumMetrics {
        self.published.metrics()
    }

    fn reader(&self) -> LogReader {
        self.published.reader()
    }

    fn has_failed(&self) -> bool {
        self.published.has_failed()
    }

    fn met_full_disk(&self) -> Option<u64> {
        self.published.met_full_disk()
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let inputs = self.inputs.clone();
        Box::pin(async move {
            let (done, closed) = oneshot::channel();
            if inputs.send(Input::Close(done)).await.is_ok() {
                // An error means that the driver is gone already.
                let _ = closed.await;
            }
        })
    }
}
