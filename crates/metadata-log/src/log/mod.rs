//! The [`MetadataLog`] trait and the guarantees that every implementation provides.

mod context;
pub mod local;
mod published;
pub mod raft;

use std::sync::Arc;

use chronik_env::net::BoxFuture;
use chronik_metadata::image::Fingerprint;
#[cfg(doc)]
use chronik_metadata::record::QuorumMember;
use chronik_metadata::timeline::Timeline;
use chronik_metadata::{Image, Record};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_storage::LogReader;
use tokio::sync::watch;

use crate::metrics::QuorumMetrics;

/// Consecutive entries to append to the metadata log, and the metadata image that results from them.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The epoch of the controller that created the entries.
    pub epoch: LeaderEpoch,
    /// The metadata records of each entry, which are applied atomically. An entry without records only occupies an
    /// offset.
    pub entries: Vec<Vec<Record>>,
    /// The metadata image with all of the proposed entries applied. It is published when they commit, so that the
    /// controller's node does not apply them a second time.
    pub image: Arc<Image>,
}

impl Proposal {
    /// Returns the offset at which the first entry must be appended.
    pub fn base_offset(&self) -> Offset {
        self.image.offset() + 1 - self.entries.len() as i64
    }
}

/// The error for a proposal (a sequence of metadata log entries) that is not known to have committed in full. Its first
/// entries may have been committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotCommitted {
    /// How many metadata log entries at the start of the proposal did commit. They are durable and visible in the
    /// metadata image.
    pub committed: usize,
    /// The reason why the remaining entries of the proposal were not committed, or are not known to be.
    pub error: ProposeError,
}

/// The reason that proposed entries were not committed, or are not known to be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The entries were not appended because this node is not the controller of their epoch.
    #[error("this node is not the active controller for epoch {epoch}")]
    NotController {
        /// The proposal's epoch.
        epoch: LeaderEpoch,
    },
    /// The entries were not appended because they are based on a metadata image that does not match the end of the log.
    #[error("the proposal starts at offset {offset}, but the metadata log end offset is {log_end_offset}")]
    Stale {
        /// The proposal's base offset.
        offset: Offset,
        /// The actual log end offset.
        log_end_offset: Offset,
    },
    /// The entries were not appended because one of them exceeds the size limit.
    #[error("a metadata entry of {bytes} bytes exceeds the maximum entry size")]
    TooLarge {
        /// The size in bytes of what exceeded the limit: either the entry itself or the record batch that contains it.
        bytes: usize,
    },
    /// The entries were not appended because the queue is full or another membership change is pending. They can be
    /// retried.
    #[error("the metadata log is busy: its queue is full or a quorum membership change is in progress")]
    Busy,
    /// The entries were not appended because disk space or file descriptors ran out. They can be retried once those are
    /// available.
    #[error("the metadata log is out of disk space or file descriptors: {reason}")]
    OutOfResources {
        /// The underlying error message.
        reason: String,
    },
    /// The entries may have been written but are not known to be committed. They can still appear later, even after a
    /// restart.
    #[error("the outcome of the metadata write is unknown: it may or may not have been committed")]
    OutcomeUnknown,
    /// The entries were not appended because the log has failed and accepts no more writes.
    #[error("the metadata log has failed: {reason}")]
    Failed {
        /// A description of the failure.
        reason: String,
    },
    /// The entries were not appended because the log is closed.
    #[error("the metadata log is closed")]
    Closed,
}

/// The reason that a read barrier could not confirm that the local metadata image is up to date.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// No leader is known, or the local log cannot process the request.
    #[error("no active controller is known")]
    NoController,
    /// A majority of voters did not confirm in time that this node's metadata is up to date.
    #[error("timed out waiting for a majority of voters to confirm that this node's metadata is up to date")]
    TimedOut,
}

/// The reason that a leadership transfer was not started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node is not the active leader.
    #[error("this node is not the leader of the metadata log")]
    NotLeader,
    /// The target node is not a voter.
    #[error("node {0} is not a voter in the metadata quorum")]
    NotAVoter(BrokerId),
}

impl From<ProposeError> for NotCommitted {
    fn from(error: ProposeError) -> Self {
        NotCommitted { committed: 0, error }
    }
}

/// This node's view of the metadata log's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderInfo {
    /// The leader's node ID, or `None` if no leader is known.
    pub controller: Option<BrokerId>,
    /// The current leader epoch. Each epoch has at most one leader, and a re-elected node gets a higher epoch.
    pub epoch: LeaderEpoch,
    /// Whether this node is the leader and its image contains all entries committed in earlier epochs. While this is
    /// `true`, a controller may run on this node and only its proposals change the image.
    pub is_active_leader: bool,
}

/// The leader's view of a quorum member's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member's ID in the quorum.
    pub member_id: u64,
    /// The log end offset up to which the member is known to match the leader's log.
    pub log_end: Offset,
    /// The time in milliseconds since the quorum leader last received a message from this member.
    pub silent_ms: u64,
    /// Whether the member has missed several heartbeats and its address refuses connections, which indicates that its
    /// process has exited.
    pub is_down: bool,
    /// The last time at which the member was responsive and caught up, in milliseconds since the Unix epoch. If it has
    /// not caught up with the current leader, this is the time at which that leader first tracked it.
    pub caught_up_ms: i64,
}

/// An ordered, durable log of metadata entries, and the metadata image that results from applying them.
///
/// - An entry is one log record. It contains the metadata records of one controller decision, which are applied
///   atomically.
/// - Proposals are appended in the order of the calls to [`MetadataLog::propose`].
/// - A committed entry appears in [`MetadataLog::image`] after it is durable and before its proposal completes.
/// - An entry that has been published or acknowledged survives restarts.
/// - Membership is stored in the log itself: an entry whose first record is a [`QuorumMember`] changes the quorum.
/// - Every proposal completes. When this node loses leadership, pending proposals complete immediately, with
///   [`ProposeError::OutcomeUnknown`] if another leader may still commit them.
pub trait MetadataLog: Send + Sync + 'static {
    /// Enqueues a proposal at the time of the call. The future resolves when the entries have committed or failed.
    fn propose(&self, proposal: Proposal) -> BoxFuture<'static, Result<(), NotCommitted>>;

    /// Waits until the image contains every entry that was acknowledged on any node before this call (Raft ReadIndex).
    /// Returns the offset up to which the image was confirmed.
    fn read_barrier(&self) -> BoxFuture<'static, Result<Offset, BarrierError>>;

    /// Reports to the leader's log that `node` waits for its image to advance. If `node` is an observer, offset commits
    /// are not deferred for it for a short time (`docs/decisions/quorum.md`).
    fn expedite(&self, node: BrokerId);

    /// Returns the latest committed metadata image without locking or waiting.
    fn image(&self) -> Arc<Image>;

    /// Returns the latest image in the form that may be kept during a long wait; see [`Image::cluster_only`].
    fn cluster_image(&self) -> Arc<Image>;

    /// Returns a receiver that is updated whenever a new metadata image is published.
    fn subscribe(&self) -> watch::Receiver<Arc<Image>>;

    /// Returns a receiver that always has the latest metadata image, but need only be notified if the feature level,
    /// the quorum, a broker or an existing partition changes. A task that waits for such a change is then not woken by
    /// every offset commit.
    fn subscribe_cluster(&self) -> watch::Receiver<Arc<Image>>;

    /// Returns this node's view of the current leader.
    fn leader(&self) -> LeaderInfo {
        *self.subscribe_leader().borrow()
    }

    /// Returns a receiver that is updated whenever this node's view of the leader changes.
    fn subscribe_leader(&self) -> watch::Receiver<LeaderInfo>;

    /// Returns each member's replication progress. The list is empty on followers and on a standalone node.
    fn progress(&self) -> Vec<MemberProgress>;

    /// Returns the offset and hash of a recent metadata image, for comparison with other quorum members. Returns `None`
    /// if none has been computed.
    fn fingerprint(&self) -> Option<Fingerprint>;

    /// Returns the events of the recently committed entries, which include those of the current image.
    fn timeline(&self) -> Arc<Timeline>;

    /// Returns the reason why this node last became the leader, or an empty string if it is unknown.
    fn election_reason(&self) -> String;

    /// Marks the log as failed, so that this node stops participating in the quorum as it would after a disk failure.
    /// Used when the local metadata has diverged or the node has been removed. A standalone node ignores the call.
    fn mark_failed(&self, reason: String);

    /// Returns the metrics of this log and its controller.
    fn metrics(&self) -> &QuorumMetrics;

    /// Starts transferring leadership to the voter `to`. Use [`MetadataLog::subscribe_leader`] to see when the transfer
    /// completes.
    fn transfer(&self, to: BrokerId) -> BoxFuture<'static, Result<(), TransferError>>;

    /// Returns a reader that serves the log as the read-only topic `__meta`. Only offsets up to and including the
    /// image's offset may be read.
    fn reader(&self) -> LogReader;

    /// Returns whether the log has failed, for example on a write or fsync error. A failed log commits nothing more,
    /// and its contents after the last commit are unreliable.
    fn has_failed(&self) -> bool;

    /// Returns the lowest number of free disk bytes seen when a log write failed on a full disk, and resets the value.
    /// Returns `None` if no write has failed that way since the previous call.
    fn take_disk_full_free_bytes(&self) -> Option<u64>;

    /// Completes the pending proposals and closes the log. Later proposals are rejected.
    fn close(&self) -> BoxFuture<'static, ()>;
}
