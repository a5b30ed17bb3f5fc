//! JoinGroup handling for classic groups.

use chronik_metadata::record::GroupMember;
use chronik_protocol::error::ErrorCode;

use super::member::{Member, Protocol};
use super::{ClassicGroup, ClassicResponse, ClassicState, Effects, Waiter, subscription};
use crate::memory::{Growth, member_bytes, protocol_bytes, string_bytes};
use crate::reason::Change;

/// Maximum number of pending member IDs per group. At the limit, the ID that expires first is dropped.
const MAX_PENDING: usize = 10_000;

/// A JoinGroup request.
#[derive(Clone, Debug)]
pub struct JoinRequest {
    /// The member ID, or empty if the client does not have one yet.
    pub member_id: String,
    /// The `group.instance.id` of a static member (KIP-345), or `None` for a dynamic member.
    pub instance_id: Option<String>,
    /// The client ID from the request header.
    pub client_id: String,
    /// The client's address, as reported by DescribeGroups.
    pub client_host: String,
    /// How long the member may go without a heartbeat before it is removed.
    pub session_timeout_ms: i32,
    /// How long the member may take to rejoin after a rebalance starts.
    pub rebalance_timeout_ms: i32,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The protocols that the member supports, in order of preference.
    pub protocols: Vec<Protocol>,
    /// Whether a new dynamic member must first obtain a member ID and then rejoin with it (KIP-394, v4+).
    pub requires_member_id: bool,
    /// Whether the client supports `skip_assignment` in the response (KIP-814, v9+).
    pub can_skip_assignment: bool,
    /// The client's reason for joining (KIP-800, v8+), or empty.
    pub reason: String,
}

/// A JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResponse {
    /// The error code, which is `ErrorCode::None` on success.
    pub error: ErrorCode,
    /// The generation ID, or -1 on error.
    pub generation: i32,
    /// The group's protocol type, or `None` on error.
    pub protocol_type: Option<String>,
    /// The selected protocol, or `None` on error.
    pub protocol: Option<String>,
    /// The member ID of the group leader, or empty on error.
    pub leader: String,
    /// Whether the leader must not compute a new assignment (KIP-814).
    pub skip_assignment: bool,
    /// The member ID that the client must use in later requests.
    pub member_id: String,
    /// All members of the group. Empty unless the response is for the leader.
    pub members: Vec<GroupMember>,
}

impl JoinRequest {
    /// Estimates the memory of the member that this request describes, without its assignment.
    pub(crate) fn memory_bytes(&self, new_member_id: &str) -> usize {
        member_bytes(if self.member_id.is_empty() { new_member_id } else { &self.member_id })
            + string_bytes(self.instance_id.iter().chain([&self.client_id]))
            + protocol_bytes(&self.protocols)
    }
}

impl JoinResponse {
    /// Creates an error response.
    pub fn rejected(member_id: String, error: ErrorCode) -> Self {
        JoinResponse {
            error,
            generation: -1,
            protocol_type: None,
            protocol: None,
            leader: String::new(),
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        }
    }
}

impl ClassicGroup {
    /// Handles a JoinGroup request. The response for `waiter` is produced either immediately or by a later operation,
    /// usually when the join phase completes. `new_member_id` is used if the request has no member ID.
    pub fn join(&mut self, now_ms: i64, join: JoinRequest, new_member_id: String, waiter: Waiter, out: &mut Effects) {
        let member_id = join.member_id.clone();
        let result = self.check_join(&join).and_then(|()| match join.member_id.is_empty() {
            true => self.join_new_member(now_ms, join, new_member_id, waiter, out),
            false => self.join_existing_member(now_ms, join, waiter, out),
        });
        if let Err(error) = result {
            if error == ErrorCode::GroupMaxSizeReached && self.members.contains_key(&member_id) {
                let members_before = self.members.len();
                self.note_change(&member_id, Change::GroupIsFull, "");
                self.remove_member(&member_id, out);
                self.after_removal(now_ms, members_before, out);
            }
            out.reject_join(Some(waiter), member_id, error);
        }
    }

    /// Returns the memory that [`ClassicGroup::join`] would add.
    pub fn join_growth(&self, join: &JoinRequest, new_member_id: &str) -> Growth {
        let static_id = join.instance_id.as_ref().and_then(|instance_id| self.static_members.get(instance_id));
        let member = self.members.get_key_value(static_id.unwrap_or(&join.member_id));
        // The first member sets the group's protocol type.
        let type_bytes = if self.members.is_empty() { join.protocol_type.len() } else { 0 };
        let before = member.map(|(id, member)| member.memory_bytes(id));
        Growth::of_member(before, join.memory_bytes(new_member_id) + type_bytes)
    }

    fn check_join(&self, join: &JoinRequest) -> Result<(), ErrorCode> {
        let min_ms = self.settings.min_session_timeout_ms;
        let max_ms = self.settings.max_session_timeout_ms;
        if join.session_timeout_ms < min_ms || join.session_timeout_ms > max_ms {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        if self.state == ClassicState::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        // A rejoining static member replaces its old entry, so it does not increase the group's size.
        let former_id = join.instance_id.as_ref().and_then(|instance_id| self.static_members.get(instance_id));
        if !self.has_capacity_for(former_id.unwrap_or(&join.member_id)) {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        if !self.supports_protocols(join) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    /// Returns whether the group would still have a protocol that all members support if this member joined.
    fn supports_protocols(&self, join: &JoinRequest) -> bool {
        if join.protocol_type.is_empty() || join.protocols.is_empty() {
            return false;
        }
        if self.members.is_empty() {
            return true;
        }
        let common = self.common_protocols();
        self.protocol_type.as_deref() == Some(&join.protocol_type)
            && join.protocols.iter().any(|protocol| common.contains(protocol.name.as_str()))
    }

    /// Returns whether `group.max.size` allows the member to join. The limit applies to new members and, during a
    /// rebalance, also to rejoining members.
    fn has_capacity_for(&self, member_id: &str) -> bool {
        let existing = self.members.get(member_id);
        let max_size = self.settings.max_size;
        match self.state {
            ClassicState::Empty | ClassicState::Dead => true,
            ClassicState::PreparingRebalance => {
                let awaiting = self.members.values().filter(|member| member.awaiting_join.is_some()).count();
                existing.is_some_and(|member| member.awaiting_join.is_some()) || awaiting < max_size
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                existing.is_some() || self.members.len() < max_size
            }
        }
    }

    fn join_new_member(
        &mut self,
        now_ms: i64,
        join: JoinRequest,
        member_id: String,
        waiter: Waiter,
        out: &mut Effects,
    ) -> Result<(), ErrorCode> {
        if let Some(former) = join.instance_id.as_ref().and_then(|instance| self.static_members.get(instance)) {
            let former = former.clone();
            self.replace_static(now_ms, join, former, member_id, waiter, out);
            return Ok(());
        }
        if join.requires_member_id && join.instance_id.is_none() {
            self.add_pending_member(member_id.clone(), now_ms + i64::from(join.session_timeout_ms));
            out.reject_join(Some(waiter), member_id, ErrorCode::MemberIdRequired);
            return Ok(());
        }
        self.add_member(now_ms, join, member_id, waiter, out);
        Ok(())
    }

    /// Records a member ID that was issued and may be used to join until `deadline_ms`.
    fn add_pending_member(&mut self, member_id: String, deadline_ms: i64) {
        if self.pending.len() >= MAX_PENDING
            && let Some(first) =
                self.pending.iter().min_by_key(|(_, deadline_ms)| **deadline_ms).map(|(id, _)| id.clone())
        {
            self.pending.remove(&first);
        }
        self.pending.insert(member_id, deadline_ms);
    }

    fn join_existing_member(
        &mut self,
        now_ms: i64,
        mut join: JoinRequest,
        waiter: Waiter,
        out: &mut Effects,
    ) -> Result<(), ErrorCode> {
        let member_id = join.member_id.clone();
        if join.instance_id.is_none() && self.pending.remove(&member_id).is_some() {
            self.add_member(now_ms, join, member_id, waiter, out);
            return Ok(());
        }
        self.check_identity(&member_id, join.instance_id.as_deref())?;
        let member = self.members.get(&member_id).ok_or(ErrorCode::UnknownMemberId)?;
        let unchanged = member.protocols == join.protocols;
        let is_leader = self.leader.as_deref() == Some(&member_id);
        match self.state {
            ClassicState::CompletingRebalance if unchanged => {
                // The member is probably retrying after a lost response, so the same response is sent again.
                let joined = self.join_response(&member_id, is_leader);
                self.renew_session(now_ms, &member_id);
                out.respond(Some(waiter), ClassicResponse::Join(joined));
            }
            ClassicState::Stable if unchanged && !is_leader => {
                let joined = self.join_response(&member_id, false);
                self.renew_session(now_ms, &member_id);
                out.respond(Some(waiter), ClassicResponse::Join(joined));
            }
            _ => {
                // Every member rejoins during a rebalance, which is the effect of the rebalance and not its cause.
                if self.state != ClassicState::PreparingRebalance {
                    let is_subscribed = subscription::has_changed(&member.protocols, &join);
                    let change = if is_subscribed { Change::Subscribed } else { Change::Rejoined };
                    self.note_change(&member_id, change, &join.reason);
                }
                let member = self.members.get_mut(&member_id).ok_or(ErrorCode::UnknownMemberId)?;
                member.update(&mut join);
                // The client has abandoned its previous JoinGroup request, so that one is completed with an error.
                out.reject_join(member.awaiting_join.take(), member_id, ErrorCode::RebalanceInProgress);
                member.await_join(now_ms, waiter);
                self.start_or_advance_rebalance(now_ms, out);
            }
        }
        Ok(())
    }

    fn add_member(&mut self, now_ms: i64, mut join: JoinRequest, member_id: String, waiter: Waiter, out: &mut Effects) {
        self.reason.add_member([&member_id, &join.client_id, &join.client_host], Change::Joined, &join.reason);
        let mut member = Member { instance_id: join.instance_id.take(), is_new: true, ..Member::default() };
        member.update(&mut join);
        if self.members.is_empty() {
            self.protocol_type = Some(join.protocol_type);
        }
        self.leader.get_or_insert_with(|| member_id.clone());
        self.insert_member(member_id, member).await_join(now_ms, waiter);
        self.note_new_member();
        self.start_or_advance_rebalance(now_ms, out);
    }

    /// Adds a member as the last one in the join order, and registers its instance ID.
    pub(super) fn insert_member(&mut self, member_id: String, mut member: Member) -> &mut Member {
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), member_id.clone());
        }
        self.join_count += 1;
        member.join_order = self.join_count;
        self.members.entry(member_id).insert_entry(member).into_mut()
    }

    /// Builds a successful JoinGroup response for the current generation.
    pub(super) fn join_response(&self, member_id: &str, with_members: bool) -> JoinResponse {
        JoinResponse {
            error: ErrorCode::None,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            skip_assignment: false,
            member_id: member_id.to_owned(),
            members: if with_members { self.member_records() } else { Vec::new() },
        }
    }
}
