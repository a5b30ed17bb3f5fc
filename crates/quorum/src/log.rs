//! What a metadata log promises, whatever stands behind it.

use std::sync::Arc;

use chronik_env::net::BoxFuture;
use chronik_metadata::image::Fingerprint;
#[cfg(doc)]
use chronik_metadata::record::QuorumMember;
use chronik_metadata::{Image, Record};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_storage::LogReader;
use tokio::sync::watch;

use crate::metrics::QuorumMetrics;

/// Entries that were decided one after the other, and what they add up to.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The controller epoch under which they were decided.
    pub epoch: LeaderEpoch,
    /// The metadata records of each entry, applied together. None: the entry only has its place in the log.
    pub entries: Vec<Vec<Record>>,
    /// The image that they were decided upon with all of them applied. It is what is published once they are committed,
    /// so that the controller applies nothing twice.
    pub image: Arc<Image>,
}

impl Proposal {
    /// The offset that the first entry must get.
    pub fn base_offset(&self) -> Offset {
        self.image.offset() + 1 - self.entries.len() as Offset
    }
}

/// The entries of a proposal did not all commit: the first ones did, the others did not, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotCommitted {
    /// How many did. They are durable and published.
    pub committed: usize,
    /// What became of the others.
    pub error: ProposeError,
}

/// Why entries did not commit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Certainly not appended.
    #[error("this node is not the controller under epoch {epoch}")]
    NotController { epoch: LeaderEpoch },
    /// Certainly not appended: decided upon entries that are not in the log.
    #[error("the entries were decided for offset {offset}, but the log goes on at {log_end_offset}")]
    Stale { offset: Offset, log_end_offset: Offset },
    /// Certainly not appended.
    #[error("a metadata entry of {bytes} bytes is larger than the log takes")]
    TooLarge { bytes: usize },
    /// Certainly not appended; may be tried again.
    #[error("too many metadata entries are waiting")]
    Busy,
    /// Certainly not appended; may be tried again once there is room on the disk, or a file less open.
    #[error("the metadata log finds no room: {reason}")]
    NoRoom { reason: String },
    /// Written, but not known to be committed: it may be there later, or after a restart.
    #[error("the outcome of the metadata entry is not known")]
    OutcomeUnknown,
    /// Certainly not appended: the log takes nothing more.
    #[error("the metadata log has failed: {reason}")]
    Failed { reason: String },
    /// Certainly not appended: the log was closed.
    #[error("the metadata log is closed")]
    Closed,
}

/// Why an image cannot be called current.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    #[error("no controller is known")]
    NoController,
    #[error("no majority answers in time")]
    TimedOut,
}

/// Why the leadership stays where it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error("this node does not lead the metadata log")]
    NotLeading,
    #[error("node {0} has no vote on who leads the metadata log")]
    NotAVoter(BrokerId),
}

impl From<ProposeError> for NotCommitted {
    fn from(error: ProposeError) -> Self {
        NotCommitted { committed: 0, error }
    }
}

/// Who leads the metadata log, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// `None` while there is none.
    pub controller: Option<BrokerId>,
    /// Each has one leader at most, and a node that leads again does so under a later one.
    pub epoch: LeaderEpoch,
    /// Whether this node leads, and its image has all that was committed under earlier epochs. A controller may begin,
    /// and nothing but its proposals moves the image while this stays true.
    pub is_here: bool,
}

/// How far a member of the quorum is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    pub member_id: u64,
    /// One past the last entry that it is known to have.
    pub log_end: Offset,
    /// For how long the leader has not heard of it, in milliseconds.
    pub silent_ms: u64,
    /// Nobody listens where it was.
    pub is_gone: bool,
    /// When it last answered and had all that there was, in milliseconds since the Unix epoch; where it has not since this leader leads,
    /// when that began.
    pub caught_up_ms: i64,
}

/// An ordered, durable log of metadata entries and the image they add up to.
///
/// - An entry is one record of the log: the records of one decision, applied together or not at all.
/// - Proposals get the order in which [`MetadataLog::propose`] was called.
/// - What is committed is published in [`MetadataLog::image`] after it is durable and before its proposer is answered.
/// - What was once published or acknowledged stays, across restarts.
/// - Who keeps the log is a decision like others: an entry that begins with a record of a [`QuorumMember`] changes it.
/// - Every proposal has an outcome. When this node stops leading, those that wait have it at once:
///   [`ProposeError::OutcomeUnknown`] where another leader may still commit them.
pub trait MetadataLog: Send + Sync + 'static {
    /// Queues entries now, when called; the future waits for their outcome.
    fn propose(&self, proposal: Proposal) -> BoxFuture<'static, Result<(), NotCommitted>>;

    /// Waits until the image holds all that was acknowledged anywhere before the call (read index). Returns the offset
    /// of the last entry known to be so.
    fn read_barrier(&self) -> BoxFuture<'static, Result<Offset, BarrierError>>;

    /// The committed image. Neither locks nor waits.
    fn image(&self) -> Arc<Image>;

    /// The committed image as it changes.
    fn subscribe(&self) -> watch::Receiver<Arc<Image>>;

    fn leader(&self) -> Leader {
        *self.subscribe_leader().borrow()
    }

    /// Who leads, as it changes.
    fn subscribe_leader(&self) -> watch::Receiver<Leader>;

    /// How far the members are, as far as this node knows. Only the leader does, and nobody needs to where a node is alone.
    fn progress(&self) -> Vec<MemberProgress> {
        Vec::new()
    }

    /// Of one of the last images: one that other members compare as well. `None` where there are none.
    fn fingerprint(&self) -> Option<Fingerprint> {
        None
    }

    /// Takes no part any more, as after a failure of the disk: what is here is not what the others have.
    fn give_up(&self, reason: String);

    /// What is counted of this log and its controllers.
    fn metrics(&self) -> &QuorumMetrics;

    /// Asks another voter to lead instead of this node; [`MetadataLog::subscribe_leader`] tells when it does.
    fn transfer(&self, to: BrokerId) -> BoxFuture<'static, Result<(), TransferError>>;

    /// The log's bytes, to be served as the read-only topic `__meta`; read below one past the image's offset.
    fn reader(&self) -> LogReader;

    /// Whether a write or a sync failed: nothing more is committed, and what the log holds past its last commit is in doubt.
    fn has_failed(&self) -> bool;

    /// Where entries were refused because the disk is full, since this was last asked: the fewest bytes that were free then.
    fn met_full_disk(&self) -> Option<u64>;

    /// Finishes what was proposed and closes the log; later proposals are refused.
    fn close(&self) -> BoxFuture<'static, ()>;
}
