//! The state of one member of a classic group.

use std::mem::take;

use bytes::Bytes;
/// A protocol (assignor) that a member supports, with its metadata for the leader, such as its subscription.
pub use chronik_metadata::record::ClassicProtocol as Protocol;

use super::{JoinRequest, Waiter};
use crate::memory::{member_bytes, protocol_bytes, string_bytes};

/// How long a new member may wait for its first JoinGroup to complete before it is removed. The value is the same as in
/// Kafka.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 5 * 60 * 1000;

#[derive(Clone, Debug, Default)]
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
    /// Takes over the client's properties from its JoinGroup request.
    pub fn update(&mut self, join: &mut JoinRequest) {
        self.client_id = take(&mut join.client_id);
        self.client_host = take(&mut join.client_host);
        self.session_timeout_ms = join.session_timeout_ms;
        self.rebalance_timeout_ms = join.rebalance_timeout_ms;
        self.protocols = take(&mut join.protocols);
    }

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
}
