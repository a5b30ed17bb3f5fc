//! The state of one member of a classic group.

use bytes::Bytes;
/// A protocol (assignor) that a member supports, with its metadata for the leader, such as its subscription.
pub use chronik_metadata::record::ClassicProtocol as Protocol;

use super::Waiter;
use crate::memory::{member_bytes, protocol_bytes, string_bytes};

/// How long a new member may wait for its first JoinGroup to complete before it is removed. The value is the same as in
/// Kafka.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 5 * 60 * 1000;

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    /// The supported protocols, in order of preference.
    pub protocols: Vec<Protocol>,
    pub assignment: Bytes,
    /// The member's position in the join order.
    pub join_order: u64,
    /// Whether the member has yet to complete its first join.
    pub is_new: bool,
    pub awaiting_join: Option<Waiter>,
    pub awaiting_sync: Option<Waiter>,
    /// Whether the member is in the current generation but has not sent SyncGroup yet.
    pub must_sync: bool,
    /// When the member's session expires unless it is renewed.
    pub session_deadline_ms: i64,
}

impl Member {
    pub fn renew_session(&mut self, now_ms: i64) {
        self.session_deadline_ms = now_ms + i64::from(self.session_timeout_ms);
    }

    /// Marks the member as waiting for a JoinGroup response. A waiting member cannot send heartbeats, so its session
    /// does not expire, but a new member is removed after [`NEW_MEMBER_JOIN_TIMEOUT_MS`].
    pub fn await_join(&mut self, now_ms: i64, waiter: Waiter) {
        self.awaiting_join = Some(waiter);
        self.session_deadline_ms = now_ms + NEW_MEMBER_JOIN_TIMEOUT_MS;
    }

    /// Returns when the member expires, or `None` while an existing member is waiting for a JoinGroup or SyncGroup
    /// response.
    pub fn deadline_ms(&self) -> Option<i64> {
        let waits = self.awaiting_join.is_some() || self.awaiting_sync.is_some();
        (!waits || (self.is_new && self.awaiting_join.is_some())).then_some(self.session_deadline_ms)
    }

    /// Estimates the member's memory, without its assignment.
    pub fn memory_bytes(&self, member_id: &str) -> usize {
        member_bytes(member_id)
            + string_bytes(self.instance_id.iter().chain([&self.client_id]))
            + protocol_bytes(&self.protocols)
    }

    pub fn metadata(&self, protocol: &str) -> Bytes {
        self.protocols
            .iter()
            .find(|supported| supported.name == protocol)
            .map(|supported| supported.metadata.clone())
            .unwrap_or_default()
    }

    pub fn summary(&self, member_id: &str, protocol: Option<&str>, stable: bool) -> MemberSummary {
        MemberSummary {
            member_id: member_id.to_owned(),
            instance_id: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            metadata: protocol.filter(|_| stable).map(|protocol| self.metadata(protocol)).unwrap_or_default(),
            assignment: self.assignment.clone(),
        }
    }
}

/// A member of a classic group as reported by DescribeGroups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSummary {
    /// The member ID.
    pub member_id: String,
    /// The `group.instance.id`, if the member is static.
    pub instance_id: Option<String>,
    /// The client ID from the member's JoinGroup request.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The member's metadata for the selected protocol. Empty unless the group is `Stable`.
    pub metadata: Bytes,
    /// The member's assignment. During a rebalance, this is the previous assignment.
    pub assignment: Bytes,
}
