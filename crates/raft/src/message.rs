//! The wire format of Raft messages. Chronik defines its own protobuf schema instead of using that of raft-rs, so that
//! it can add fields compatibly.

use bytes::Bytes;
use chronik_protocol::types::Offset;
use prost::Message as _;
use raft::eraftpb::{self, Entry, MessageType};

use crate::store::{conf_state, members_of, raft_entry, value_of};
use crate::types::{MemberChange, MemberId, OutgoingMessage, Role};

/// The reason that an incoming Raft message was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The message is not valid protobuf.
    #[error("{0}")]
    Protobuf(#[from] prost::DecodeError),
    /// The message type is unknown or is not allowed between nodes.
    #[error("unsupported Raft message type {0}")]
    UnknownType(i32),
    /// No correct member sends such a message.
    #[error("{0}")]
    Invalid(&'static str),
    /// The leader's heartbeat refers to entries that this node acknowledged but no longer has. The node may also have
    /// lost its votes, so it must stop participating in the quorum.
    #[error(
        "this node's metadata log is missing entries that it previously acknowledged to the leader, up to offset \
         {log_end}: its disk was rolled back, or lost flushed writes"
    )]
    LostAcknowledgedEntries {
        /// An end offset that this node's log once reached.
        log_end: Offset,
    },
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireMessage {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "2")]
    to: MemberId,
    #[prost(uint64, tag = "3")]
    from: MemberId,
    #[prost(uint64, tag = "4")]
    term: u64,
    #[prost(uint64, tag = "5")]
    log_term: u64,
    #[prost(uint64, tag = "6")]
    index: u64,
    #[prost(message, repeated, tag = "7")]
    entries: Vec<WireEntry>,
    #[prost(uint64, tag = "8")]
    commit: u64,
    #[prost(uint64, tag = "9")]
    commit_term: u64,
    #[prost(bool, tag = "10")]
    reject: bool,
    #[prost(uint64, tag = "11")]
    reject_hint: u64,
    #[prost(uint64, tag = "12")]
    request_snapshot: u64,
    #[prost(bytes = "bytes", tag = "13")]
    context: Bytes,
    #[prost(message, optional, tag = "14")]
    snapshot: Option<WireSnapshot>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireEntry {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(bytes = "bytes", tag = "3")]
    value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireSnapshot {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, repeated, tag = "3")]
    voters: Vec<MemberId>,
    #[prost(uint64, repeated, tag = "4")]
    observers: Vec<MemberId>,
    #[prost(bytes = "bytes", tag = "5")]
    data: Bytes,
}

/// Returns whether the `entries` field of this message type contains log entries. Other types use the field to identify
/// a read request.
fn has_log_entries(kind: MessageType) -> bool {
    kind == MessageType::MsgAppend
}

pub(crate) fn encode(message: eraftpb::Message) -> OutgoingMessage {
    let kind = message.get_msg_type();
    let is_snapshot = kind == MessageType::MsgSnapshot;
    let entry = |entry: &Entry| WireEntry {
        index: entry.index,
        term: entry.term,
        value: if has_log_entries(kind) { value_of(entry) } else { entry.data.clone() },
    };
    let snapshot = is_snapshot.then(|| {
        let metadata = message.get_snapshot().get_metadata();
        let members = members_of(metadata.get_conf_state());
        let with_role =
            |role| members.iter().filter(|(_, member_role)| *member_role == role).map(|(id, _)| *id).collect();
        let data = message.get_snapshot().data.clone();
        WireSnapshot {
            index: metadata.index,
            term: metadata.term,
            voters: with_role(Role::Voter),
            observers: with_role(Role::Observer),
            data,
        }
    });
    let wire = WireMessage {
        kind: kind as i32,
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: message.entries.iter().map(entry).collect(),
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        request_snapshot: message.request_snapshot,
        context: message.context.clone(),
        snapshot,
    };
    let is_for_follower = matches!(
        kind,
        MessageType::MsgAppend
            | MessageType::MsgSnapshot
            | MessageType::MsgHeartbeat
            | MessageType::MsgReadIndexResp
            | MessageType::MsgRequestVote
            | MessageType::MsgRequestPreVote
    );
    OutgoingMessage { to: message.to, bytes: wire.encode_to_vec().into(), is_snapshot, is_for_follower }
}

pub(crate) fn decode(
    bytes: &[u8],
    parse_change: fn(&[u8]) -> Option<MemberChange>,
) -> Result<eraftpb::Message, MessageError> {
    let wire = WireMessage::decode(bytes)?;
    let kind = REMOTE_MESSAGE_TYPES
        .iter()
        .copied()
        .find(|kind| *kind as i32 == wire.kind)
        .ok_or(MessageError::UnknownType(wire.kind))?;
    let entry = |entry: WireEntry| match has_log_entries(kind) {
        true => raft_entry((entry.index, entry.term), entry.value, parse_change),
        false => Entry { index: entry.index, term: entry.term, data: entry.value, ..Entry::default() },
    };
    let mut message = eraftpb::Message {
        to: wire.to,
        from: wire.from,
        term: wire.term,
        log_term: wire.log_term,
        index: wire.index,
        entries: wire.entries.into_iter().map(entry).collect::<Vec<_>>().into(),
        commit: wire.commit,
        commit_term: wire.commit_term,
        reject: wire.reject,
        reject_hint: wire.reject_hint,
        request_snapshot: wire.request_snapshot,
        context: wire.context,
        ..eraftpb::Message::default()
    };
    message.set_msg_type(kind);
    if let Some(snapshot) = wire.snapshot {
        let voters = snapshot.voters.into_iter().map(|id| (id, Role::Voter));
        let members: Vec<_> = voters.chain(snapshot.observers.into_iter().map(|id| (id, Role::Observer))).collect();
        let raft_snapshot = message.mut_snapshot();
        raft_snapshot.data = snapshot.data;
        let metadata = raft_snapshot.mut_metadata();
        (metadata.index, metadata.term) = (snapshot.index, snapshot.term);
        metadata.set_conf_state(conf_state(&members));
    }
    Ok(message)
}

/// The message types that are accepted from other nodes.
pub(crate) const REMOTE_MESSAGE_TYPES: [MessageType; 13] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTransferLeader,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_change(value: &[u8]) -> Option<MemberChange> {
        (value == b"change").then_some(MemberChange { member: 7, role: Some(Role::Voter) })
    }

    fn entry(index: u64, value: &'static [u8]) -> Entry {
        raft_entry((index, 3), Bytes::from_static(value), parse_change)
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The encoding must not change, because members that run different versions exchange messages.
    #[test]
    fn message_encoding_is_stable() {
        let mut append =
            eraftpb::Message { to: 2, from: 1, term: 3, log_term: 2, index: 9, commit: 8, ..Default::default() };
        append.set_msg_type(MessageType::MsgAppend);
        append.entries = vec![entry(10, b""), entry(11, b"value"), entry(12, b"change")].into();
        let mut snapshot = eraftpb::Message { to: 2, from: 1, term: 3, ..Default::default() };
        snapshot.set_msg_type(MessageType::MsgSnapshot);
        snapshot.mut_snapshot().data = Bytes::from_static(b"image");
        let metadata = snapshot.mut_snapshot().mut_metadata();
        (metadata.index, metadata.term) = (50, 2);
        metadata.set_conf_state(conf_state(&[(1, Role::Voter), (2, Role::Observer)]));
        for (message, pinned) in [
            (append, "0803100218012003280230093a04080a10033a0b080b10031a0576616c75653a0c080c10031a066368616e67654008"),
            (snapshot, "08071002180120037211083210021a01012201022a05696d616765"),
        ] {
            let OutgoingMessage { to, bytes, is_snapshot, .. } = encode(message.clone());
            assert_eq!((to, is_snapshot), (2, message.get_msg_type() == MessageType::MsgSnapshot));
            assert_eq!(hex(&bytes), pinned);
            assert_eq!(decode(&bytes, parse_change), Ok(message));
        }
    }

    #[test]
    fn malformed_and_local_only_messages_are_rejected() {
        assert!(matches!(decode(b"\xff\xff", parse_change), Err(MessageError::Protobuf(_))));
        // These types are internal to a node. `MsgPropose` would also make the Raft library parse the sender's bytes
        // with protobuf 2, which can overflow the stack (RUSTSEC-2024-0437, see `deny.toml`).
        for kind in [MessageType::MsgHup as i32, MessageType::MsgPropose as i32] {
            let local = WireMessage { kind, ..WireMessage::default() };
            assert_eq!(decode(&local.encode_to_vec(), parse_change), Err(MessageError::UnknownType(kind)));
        }
    }
}
