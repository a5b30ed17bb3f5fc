//! Infers why an election started from the local node's Raft state transitions.

use raft::{INVALID_ID, Raft, StateRole};

use crate::store::Store;
use crate::types::MemberId;

/// The reason that this node started an election or resigned as leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionCause {
    /// The election timeout expired without a message from a leader.
    LeaderTimeout {
        /// The leader that stopped responding, or `None` if no leader was known.
        leader: Option<MemberId>,
        /// The number of Raft timer ticks that this node waited for a leader before it started the election.
        ticks: usize,
    },
    /// This node is retrying an election. Either no candidate won, or this node is isolated from a leader that a
    /// majority can still reach.
    NoWinner,
    /// The leader transferred leadership to this node.
    LeadershipTransfer {
        /// The previous leader.
        from: MemberId,
    },
    /// This node became leader immediately because it is the only voter.
    SoleVoter,
    /// This node resigned as leader because it no longer received responses from a majority of voters.
    LostMajority,
}

/// The parts of the Raft state that are compared before and after each Raft step (such as a tick or a message) to
/// detect elections.
#[derive(Clone, Copy, Default)]
struct ObservedState {
    state: StateRole,
    term: u64,
    leader: MemberId,
    /// Ticks since the last message from the leader, or since this node became a candidate.
    elapsed: usize,
}

/// A tracker that detects elections by comparing the Raft state before and after each step.
#[derive(Default)]
pub(crate) struct ElectionTracker {
    previous: ObservedState,
    /// Whether this node has started an election since it last knew of a leader.
    has_campaigned: bool,
    causes: Vec<ElectionCause>,
}

impl ElectionTracker {
    /// Records the cause of an election if the latest Raft step (such as a tick or a message) started one. Must be
    /// called after every step.
    pub fn observe(&mut self, raft: &Raft<Store>) {
        let now = ObservedState {
            state: raft.state,
            term: raft.term,
            leader: raft.leader_id,
            elapsed: raft.election_elapsed,
        };
        let before = std::mem::replace(&mut self.previous, now);
        let cause = match (before.state, now.state) {
            // The current pre-vote round is still in progress.
            (StateRole::PreCandidate, StateRole::PreCandidate) if now.elapsed >= before.elapsed => None,
            (StateRole::Follower, StateRole::PreCandidate) if !self.has_campaigned => {
                let leader = Some(before.leader).filter(|id| *id != INVALID_ID);
                Some(ElectionCause::LeaderTimeout { leader, ticks: before.elapsed + 1 })
            }
            (_, StateRole::PreCandidate) => Some(ElectionCause::NoWinner),
            // Only a leadership transfer skips the pre-vote phase.
            (StateRole::Follower, StateRole::Candidate) => {
                Some(ElectionCause::LeadershipTransfer { from: before.leader })
            }
            (StateRole::Follower, StateRole::Leader) => Some(ElectionCause::SoleVoter),
            // A leader that is displaced by another node moves to a higher term. One that steps down in the same term
            // has therefore lost contact with a majority.
            (StateRole::Leader, StateRole::Follower) if now.term == before.term => Some(ElectionCause::LostMajority),
            _ => None,
        };
        self.causes.extend(cause);
        self.has_campaigned = now.leader == INVALID_ID && (self.has_campaigned || now.state == StateRole::PreCandidate);
    }

    /// Returns the causes of the elections recorded since the previous call.
    pub fn take_causes(&mut self) -> Vec<ElectionCause> {
        std::mem::take(&mut self.causes)
    }
}
