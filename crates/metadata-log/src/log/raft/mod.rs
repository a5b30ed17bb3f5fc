//! The replicated metadata log. Each member has a copy, and an entry is committed once a majority of voters has flushed
//! it (Raft).
//!
//! `driver` runs the `chronik_raft` engine, and `disk` stores the local copy. The caller that opens the log
//! supplies the network transport by implementing [`Peers`].

pub(crate) mod disk;
mod driver;
mod elections;
mod fingerprints;
pub(crate) mod quorum_state;
mod recovery;

use chronik_metadata::record::QuorumMember;

pub use chronik_raft::OutgoingMessage;
pub(crate) use driver::{Driver, Membership};
pub use quorum_state::QuorumStateError;
pub use recovery::{LogPosition, SurvivingLog};

/// The interval between Raft ticks, in milliseconds.
const TICK_MS: u64 = 50;

/// The transport for Raft messages to the other quorum members.
pub trait Peers: Send + Sync + 'static {
    /// Sends a message without blocking. The message may be lost. For a snapshot message, the implementation must
    /// report the result to [`crate::LocalLog::on_snapshot_sent`].
    ///
    /// `to` is `None` if the local metadata is too old to list the recipient, which has then contacted this node.
    fn send(&self, to: Option<&QuorumMember>, message: OutgoingMessage);

    /// Returns whether the last connection attempt to `member` was refused, and `member` has closed its own connection.
    /// This detects an exited process sooner than a timeout does.
    fn is_connection_refused(&self, member: &QuorumMember) -> bool;
}
