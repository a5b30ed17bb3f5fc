//! The values that the engine shares with its caller and its parts, and their conversion to the numbering of raft-rs.

use bytes::Bytes;
use chronik_protocol::types::{LeaderEpoch, Offset};

/// The ID of a quorum member: one plus the offset of the log entry that added the member. IDs are therefore never
/// reused.
pub type MemberId = u64;

/// The role of a member in the metadata quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A member that replicates the log but does not vote (a learner in Raft terms).
    Observer,
    /// A member that votes in elections and counts toward the majority needed to commit.
    Voter,
}

/// A change to the quorum's membership, which takes effect when its log entry is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberChange {
    /// The member to add, update or remove.
    pub member: MemberId,
    /// The member's new role, or `None` to remove the member.
    pub role: Option<Role>,
}

/// An entry in the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The entry's position in the log, starting at 0.
    pub offset: Offset,
    /// The epoch of the leader that appended the entry.
    pub epoch: LeaderEpoch,
    /// The payload. Empty for the no-op entry that a leader appends at the start of its epoch.
    pub value: Bytes,
}

/// The Raft state that is persisted in addition to the log. A new epoch or vote must be durable before the node acts on
/// it, or two leaders could be elected in the same epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    /// The highest leader epoch that this node has seen, or -1 if it has seen none.
    pub epoch: LeaderEpoch,
    /// The member that this node voted for in `epoch`, if any.
    pub voted_for: Option<MemberId>,
    /// The exclusive end offset of the entries known to be committed. May lag behind the actual commit offset.
    pub commit_end: Offset,
}

/// A serialized metadata image that replaces all log entries up to and including `offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The offset of the last entry included in the snapshot.
    pub offset: Offset,
    /// The leader epoch of the last included entry.
    pub epoch: LeaderEpoch,
    /// The quorum membership as of `offset`.
    pub members: Vec<(MemberId, Role)>,
    /// The serialized metadata image, which the Raft layer does not interpret.
    pub bytes: Bytes,
}

/// The state that a node loads from disk to initialize its [`crate::Engine`].
#[derive(Clone, Debug)]
pub struct RestoredState {
    /// The persisted epoch, vote and commit offset.
    pub vote: Vote,
    /// The offset of the last entry applied to the metadata image. Must be at least `log_start - 1`.
    pub applied: Offset,
    /// The quorum membership as of `applied`.
    pub members: Vec<(MemberId, Role)>,
    /// The offset of the first entry in `entries`.
    pub log_start: Offset,
    /// The leader epoch of the entry before `log_start`. Ignored if `log_start` is 0.
    pub prev_epoch: LeaderEpoch,
    /// All entries from `log_start` to the end of the log, including uncommitted ones.
    pub entries: Vec<LogEntry>,
}

/// The configuration of an [`crate::Engine`]. Durations are counted in calls to [`crate::Engine::tick`].
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// This node's member ID.
    pub id: MemberId,
    /// The minimum election timeout. A follower starts an election if it receives nothing from a leader for a random
    /// time between this value and twice this value.
    pub election_ticks: usize,
    /// The interval between the leader's heartbeats.
    pub heartbeat_ticks: usize,
    /// The maximum size in bytes of the log entries retained in memory for followers. A follower that is further behind
    /// receives a snapshot. While entries are waiting to be flushed, memory use can reach twice this size.
    pub retained_bytes: usize,
    /// A function that returns the membership change in an entry's payload, or `None` for an ordinary entry.
    pub parse_change: fn(&[u8]) -> Option<MemberChange>,
    /// A function that returns whether an entry's payload from another member can be applied.
    pub is_valid_entry: fn(&[u8]) -> bool,
    /// A function that returns whether a snapshot from another member is intact and may replace the log.
    pub is_valid_snapshot: fn(&Snapshot) -> bool,
}

/// An encoded Raft message to send to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingMessage {
    /// The quorum member to send the message to.
    pub to: MemberId,
    /// The encoded message, which the recipient passes to [`crate::Engine::receive`].
    pub bytes: Bytes,
    /// Whether the message contains a snapshot. If so, the caller must report the result of sending it with
    /// [`crate::Engine::on_snapshot_sent`].
    pub is_snapshot: bool,
    /// Whether the recipient needs the message to follow a leader or to vote. The other messages serve only to make or
    /// keep the recipient the leader.
    pub is_for_follower: bool,
}

pub(crate) fn term(epoch: LeaderEpoch) -> u64 {
    (i64::from(epoch.0) + 1) as u64
}

pub(crate) fn epoch(term: u64) -> LeaderEpoch {
    LeaderEpoch((term as i64 - 1) as i32)
}

pub(crate) fn index(offset: Offset) -> u64 {
    (offset.0 + 1) as u64
}

pub(crate) fn offset(index: u64) -> Offset {
    Offset(index as i64 - 1)
}
