//! Fault injection for bugs that other Raft-based systems have had. Tests enable one fault at a time to verify that the
//! simulation detects it.
//!
//! Faults can only be enabled in builds with debug assertions, never in a release build.

#[cfg(debug_assertions)]
use std::cell::Cell;

use raft::Storage;
use raft::eraftpb::{Message, MessageType};

use crate::types::Vote;

/// A bug that a test can inject into the engine or the simulated node around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Votes and vote requests are sent before the vote is durable.
    VoteBeforeFlush,
    /// The member that a node voted for is not persisted, so the vote is lost in a crash.
    VoteNotPersisted,
    /// A follower acknowledges entries before they are durable.
    AckBeforeFlush,
    /// Injected bug: when one write completes, later writes that are still in progress are also treated as durable.
    WritesOutOfOrder,
    /// Injected bug: the leader counts a follower's acknowledgment from an earlier epoch, although the follower may
    /// have truncated those entries since.
    StaleAckCounted,
    /// A proposal is reported as successful although another leader's entries were committed at its offsets instead.
    OverwrittenProposalSucceeds,
    /// Injected bug: a node that installs a snapshot keeps its previous list of quorum members instead of using the
    /// snapshot's.
    SnapshotWithOldMembers,
    /// Injected bug: a snapshot is installed without removing the log that it replaces.
    SnapshotKeepsOldLog,
    /// On restart, the node assumes that it has applied all committed entries, although its metadata image may be
    /// older.
    AppliedOffsetAheadOfImage,
    /// Injected bug: a node that has lost its log rejoins with its previous member ID.
    MemberIdReused,
    /// A membership change is accepted before the previous one has taken effect.
    ConcurrentMembershipChanges,
    /// A read is served from a metadata image that may lack entries committed before the read was requested.
    ReadBeforeApplied,
}

impl Fault {
    /// All faults that can be injected.
    pub const ALL: [Fault; 12] = [
        Fault::VoteBeforeFlush,
        Fault::VoteNotPersisted,
        Fault::AckBeforeFlush,
        Fault::WritesOutOfOrder,
        Fault::StaleAckCounted,
        Fault::OverwrittenProposalSucceeds,
        Fault::SnapshotWithOldMembers,
        Fault::SnapshotKeepsOldLog,
        Fault::AppliedOffsetAheadOfImage,
        Fault::MemberIdReused,
        Fault::ConcurrentMembershipChanges,
        Fault::ReadBeforeApplied,
    ];
}

#[cfg(debug_assertions)]
thread_local! {
    /// The bug that is currently injected, if any. It is thread-local because each simulation runs on its own thread.
    static INJECTED_FAULT: Cell<Option<Fault>> = const { Cell::new(None) };
}

/// Sets the active fault for the current thread, replacing the previous one. `None` disables fault injection.
#[cfg(debug_assertions)]
pub fn inject(fault: Option<Fault>) {
    INJECTED_FAULT.set(fault);
}

/// Returns whether `fault` is active on the current thread.
#[cfg(debug_assertions)]
pub fn is_injected(fault: Fault) -> bool {
    INJECTED_FAULT.get() == Some(fault)
}

/// Returns `false`, because faults cannot be injected in a build without debug assertions.
#[cfg(not(debug_assertions))]
pub const fn is_injected(_: Fault) -> bool {
    false
}

/// Returns whether an injected fault causes `message` to be sent before the state that it depends on is durable.
pub(crate) fn is_sent_before_flush(message: &mut Message) -> bool {
    match message.get_msg_type() {
        MessageType::MsgRequestVote | MessageType::MsgRequestVoteResponse => is_injected(Fault::VoteBeforeFlush),
        MessageType::MsgAppendResponse => is_injected(Fault::AckBeforeFlush),
        _ => false,
    }
}

/// Returns the vote to persist, without the chosen candidate if [`Fault::VoteNotPersisted`] is active.
pub(crate) fn tamper_with_vote(vote: Vote) -> Vote {
    if is_injected(Fault::VoteNotPersisted) { Vote { voted_for: None, ..vote } } else { vote }
}

/// Alters an incoming Raft message to simulate the bug that a test has injected, if that bug affects the message.
/// `term` is the recipient's current term.
pub(crate) fn tamper_with_message(message: &mut Message, term: u64, store: &impl Storage) {
    let kind = message.get_msg_type();
    if is_injected(Fault::StaleAckCounted) && kind == MessageType::MsgAppendResponse {
        message.term = message.term.max(term);
    }
    if is_injected(Fault::SnapshotWithOldMembers)
        && kind == MessageType::MsgSnapshot
        && let Ok(before) = store.initial_state()
        && !before.conf_state.voters.is_empty()
    {
        message.mut_snapshot().mut_metadata().set_conf_state(before.conf_state);
    }
}
