//! Checks incoming Raft messages before raft-rs sees them.
//!
//! raft-rs assumes that its peers are correct, and panics on many messages that no correct member sends. Raft does not
//! tolerate a member that lies consistently, so these checks cannot protect the log's contents from such a member.

use std::collections::BTreeSet;
use std::iter::once;

use raft::eraftpb::{Message, MessageType, Snapshot};
use raft::{INVALID_ID, Raft, StateRole};

use crate::fault_injection::{Fault, is_injected};
use crate::message::MessageError;
use crate::store::{Store, members_of, snapshot_of, value_of};
use crate::types::{EngineOptions, offset};

/// The highest accepted log index. Offsets that are derived from it cannot overflow.
const MAX_INDEX: u64 = 1 << 62;
/// A term that no quorum reaches through elections. Above it, a message can raise a node's term by only
/// [`MAX_TERM_STEP`], so that one message cannot use up the 32-bit leader epochs.
const IMPLAUSIBLE_TERM: u64 = 1 << 30;
const MAX_TERM_STEP: u64 = 1 << 16;
/// The number of identical heartbeats that prove that this node has lost entries. A leader repeats its heartbeat, so a
/// single malformed one does not stop the node.
const HEARTBEATS_UNTIL_LOST: u8 = 3;

/// Checks that a correct member could have sent `message` to `raft`.
pub(crate) fn check(message: &Message, raft: &Raft<Store>, options: &EngineOptions) -> Result<(), MessageError> {
    let require = |condition: bool, problem| if condition { Ok(()) } else { Err(MessageError::Invalid(problem)) };
    let kind = message.get_msg_type();
    let last_index = raft.raft_log.last_index();
    // A follower forwards a ReadIndex request without a term, possibly to the member that it came from. raft-rs treats
    // any other message without a term as one of its own.
    let is_forwarded = kind == MessageType::MsgReadIndex;
    let max_term = (raft.term.max(IMPLAUSIBLE_TERM) + MAX_TERM_STEP).min(i32::MAX as u64);
    require((message.term == 0) == is_forwarded && message.term <= max_term, "its term is out of range")?;
    require(is_forwarded || ![INVALID_ID, raft.id].contains(&message.from), "its sender is not another member")?;
    require(message.index.max(message.commit).max(message.reject_hint) <= MAX_INDEX, "an index is out of range")?;
    require(message.request_snapshot == 0, "it requests a snapshot")?;
    match kind {
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => {
            require(message.entries.len() == 1, "it does not identify exactly one read")
        }
        MessageType::MsgAppend => {
            let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
            let positions = once((message.index, message.log_term)).chain(entries);
            // raft-rs reports term 0 for an index beyond the log, so such a position would appear to match.
            let is_valid = |((index, term), expected)| index == expected && (term > 0 || index <= last_index);
            require(positions.clone().zip(message.index..).all(is_valid), "its entries are not consecutive")?;
            require(positions.map(|(_, term)| term).chain([message.term]).is_sorted(), "its terms decrease")?;
            let is_decodable = message.entries.iter().all(|entry| (options.is_valid_entry)(&value_of(entry)));
            require(is_decodable, "an entry cannot be decoded")
        }
        MessageType::MsgAppendResponse if raft.state == StateRole::Leader && message.term == raft.term => {
            require(message.reject || message.index <= last_index, "it acknowledges entries that were never sent")
        }
        MessageType::MsgSnapshot => {
            let snapshot = message.get_snapshot();
            let index = snapshot.get_metadata().index;
            let term = snapshot.get_metadata().term;
            let is_in_range = (1..=MAX_INDEX).contains(&index) && (1..=message.term).contains(&term);
            require(is_in_range, "its snapshot's position is out of range")?;
            require(has_valid_members(snapshot), "its snapshot's members are invalid")?;
            require((options.is_valid_snapshot)(&snapshot_of(snapshot)), "its snapshot is corrupt")
        }
        _ => Ok(()),
    }
}

fn has_valid_members(snapshot: &Snapshot) -> bool {
    let conf_state = snapshot.get_metadata().get_conf_state();
    let mut seen = BTreeSet::from([INVALID_ID]);
    !conf_state.voters.is_empty() && members_of(conf_state).into_iter().all(|(id, _)| seen.insert(id))
}

/// Returns whether raft-rs can process a valid `message` in its current state.
pub(crate) fn is_expected(message: &Message, raft: &Raft<Store>) -> bool {
    match message.get_msg_type() {
        // raft-rs panics when a follower forwards this message.
        MessageType::MsgTransferLeader => raft.state == StateRole::Leader && message.term == raft.term,
        MessageType::MsgRequestVoteResponse if is_injected(Fault::VoteBeforeFlush) => true,
        // These messages can make this node the leader, which requires a flushed log.
        MessageType::MsgTimeoutNow | MessageType::MsgRequestVoteResponse => {
            raft.raft_log.persisted == raft.raft_log.last_index() && raft.snap().is_none()
        }
        _ => true,
    }
}

/// Detector of heartbeats that commit entries beyond the end of this node's log.
#[derive(Default)]
pub(crate) struct LostEntriesDetector {
    /// The sender, term and commit index of the latest such heartbeat.
    claim: (u64, u64, u64),
    /// The number of different ticks in which that heartbeat has arrived since the last valid heartbeat.
    count: u8,
    last_tick: u64,
}

impl LostEntriesDetector {
    /// Returns whether `message`, which arrived at `tick`, is consistent with the local log.
    ///
    /// # Errors
    ///
    /// Returns [`MessageError::LostAcknowledgedEntries`] once the same inconsistent heartbeat has arrived repeatedly.
    pub fn check(&mut self, message: &Message, raft: &Raft<Store>, tick: u64) -> Result<bool, MessageError> {
        use MessageType::{MsgRequestPreVote, MsgRequestPreVoteResponse, MsgRequestVote, MsgRequestVoteResponse};
        // A node that may have lost entries ignores elections until a heartbeat shows that its log is complete.
        let is_election = matches!(
            message.get_msg_type(),
            MsgRequestVote | MsgRequestPreVote | MsgRequestVoteResponse | MsgRequestPreVoteResponse
        );
        if is_election && self.count > 0 {
            return Ok(false);
        }
        if message.get_msg_type() != MessageType::MsgHeartbeat || message.term < raft.term {
            return Ok(true);
        }
        let claim = (message.from, message.term, message.commit);
        let is_consistent = message.commit <= raft.raft_log.last_index();
        // A leader receives no valid heartbeats that would reset the count. If another leader really exists, this one
        // resigns within an election timeout.
        if is_consistent || raft.state == StateRole::Leader {
            *self = LostEntriesDetector::default();
        } else if claim != self.claim {
            *self = LostEntriesDetector { claim, count: 1, last_tick: tick };
        } else if tick != self.last_tick {
            (self.count, self.last_tick) = (self.count.saturating_add(1), tick);
        }
        if self.count >= HEARTBEATS_UNTIL_LOST {
            return Err(MessageError::LostAcknowledgedEntries { log_end: offset(message.commit) + 1 });
        }
        Ok(is_consistent)
    }
}

#[cfg(test)]
mod tests;
