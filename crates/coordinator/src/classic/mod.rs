//! The classic group protocol: members join, one of them (the leader) computes the assignment, all members sync, and
//! heartbeats keep their sessions alive.
//!
//! Implements the rebalance timeout (KIP-62), static membership (KIP-345 and KIP-814) and the member ID handshake
//! (KIP-394), and supports cooperative rebalancing (KIP-429). Subscriptions and assignments are opaque bytes that the
//! coordinator passes between members.

mod join;
mod leave;
mod member;
mod migration;
mod rebalance;
mod replacement;
mod stored;
mod subscription;
mod sync;
mod timers;

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_metadata::record::{GroupMember, GroupRecord};
use chronik_protocol::error::ErrorCode;

pub use join::{JoinRequest, JoinResponse};
pub use leave::LeavingMember;
pub use member::Protocol;
pub use migration::MigratingMember;
pub use sync::{SyncRequest, SyncResponse};

use crate::memory::member_bytes;
use crate::reason::{Change, Reason};
use member::Member;

/// The protocol type of Kafka consumers. It is the only type whose subscriptions the coordinator parses.
pub const CONSUMER: &str = "consumer";

/// The ID of a request that is waiting for a response. The caller chooses it and must not reuse it.
pub type Waiter = u64;

/// The broker settings that apply to classic groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClassicSettings {
    /// Minimum session timeout that a member may request (`group.min.session.timeout.ms`).
    pub min_session_timeout_ms: i32,
    /// Maximum session timeout that a member may request (`group.max.session.timeout.ms`).
    pub max_session_timeout_ms: i32,
    /// Maximum number of members (`group.max.size`).
    pub max_size: usize,
    /// How long the first rebalance of an empty group waits for more members (`group.initial.rebalance.delay.ms`).
    pub initial_rebalance_delay_ms: i64,
}

/// The state of a classic group, as defined by Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClassicState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// A rebalance has started, and the group is waiting for its members to rejoin.
    PreparingRebalance,
    /// The join phase is complete, and the members are waiting for the leader's assignment.
    CompletingRebalance,
    /// The assignment of the current generation is durable and available to the members.
    Stable,
    /// The group was deleted or unloaded. Clients must rediscover the coordinator.
    Dead,
}

impl ClassicState {
    /// Returns the state name that Kafka uses in DescribeGroups and ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            ClassicState::Empty => "Empty",
            ClassicState::PreparingRebalance => "PreparingRebalance",
            ClassicState::CompletingRebalance => "CompletingRebalance",
            ClassicState::Stable => "Stable",
            ClassicState::Dead => "Dead",
        }
    }
}

/// The response to a JoinGroup or SyncGroup request, which may be immediate or delayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClassicResponse {
    /// A JoinGroup response.
    Join(JoinResponse),
    /// A SyncGroup response or error.
    Sync(Result<SyncResponse, ErrorCode>),
}

/// The actions that the caller must perform after an operation on a group.
#[derive(Debug, Default)]
pub struct Effects {
    /// Responses to send immediately, each with the ID of its request.
    pub responses: Vec<(Waiter, ClassicResponse)>,
    /// A group record to persist. The caller must report the result to [`ClassicGroup::on_stored`]. A newer record
    /// supersedes an older one whose write has not started.
    pub store: Option<GroupRecord>,
}

impl Effects {
    fn respond(&mut self, waiter: Option<Waiter>, response: ClassicResponse) {
        self.responses.extend(waiter.map(|waiter| (waiter, response)));
    }

    fn reject_join(&mut self, waiter: Option<Waiter>, member_id: String, error: ErrorCode) {
        self.respond(waiter, ClassicResponse::Join(JoinResponse::rejected(member_id, error)));
    }
}

/// The state machine of one classic group. All times are in milliseconds of the caller's monotonic clock.
#[derive(Debug)]
pub struct ClassicGroup {
    settings: ClassicSettings,
    state: ClassicState,
    protocol_type: Option<String>,
    /// The generation ID, incremented by each rebalance.
    generation: i32,
    /// The protocol (assignor) selected in the last rebalance from those that all members support.
    protocol: Option<String>,
    leader: Option<String>,
    members: BTreeMap<String, Member>,
    /// Member IDs by `group.instance.id`.
    static_members: BTreeMap<String, String>,
    /// Member IDs that were issued but not yet used to join (KIP-394), each with its expiry time.
    pending: BTreeMap<String, i64>,
    /// When the join phase ends even if some members have not rejoined.
    join_deadline: Option<JoinDeadline>,
    /// The deadline in milliseconds for members to send SyncGroup. Members that miss it are removed from the group.
    sync_deadline: Option<i64>,
    /// The leader's assignment by member ID, while it is being written to the metadata log.
    storing: Option<BTreeMap<String, Bytes>>,
    /// Static members that rejoined without a rebalance and are waiting for their new member IDs to become durable.
    replacements: Vec<Replacement>,
    /// The number of members added so far, used to record their join order.
    join_count: u64,
    /// The changes since the last rebalance that produced a record to store.
    pub(crate) reason: Reason,
    /// The changes that led to the records in [`Effects::store`], until the caller takes them.
    reason_to_store: Reason,
}

/// When the join phase of a rebalance ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JoinDeadline {
    /// The join phase ends at this time, or earlier if all members have rejoined.
    Rebalance(i64),
    /// The join phase of an empty group's first rebalance lasts at least until `at_ms`, so that its first members can
    /// join together. The deadline is extended while new members keep arriving, by at most `remaining_ms` in total.
    Initial { at_ms: i64, remaining_ms: i64, new_members: bool },
}

impl JoinDeadline {
    fn at_ms(self) -> i64 {
        match self {
            JoinDeadline::Rebalance(at_ms) | JoinDeadline::Initial { at_ms, .. } => at_ms,
        }
    }
}

/// A static member that rejoined and is waiting for its new member ID to become durable.
#[derive(Debug)]
struct Replacement {
    member_id: String,
    waiter: Waiter,
    /// See [`JoinRequest::can_skip_assignment`].
    can_skip_assignment: bool,
    before: Box<ReplacedMember>,
}

/// The member ID and state that a static member had before it restarted. They are restored if its new member ID cannot
/// be stored.
#[derive(Debug)]
struct ReplacedMember {
    member_id: String,
    member: Member,
}

impl ClassicGroup {
    /// Creates an empty group at generation 0.
    pub fn new(settings: ClassicSettings) -> Self {
        ClassicGroup {
            settings,
            state: ClassicState::Empty,
            protocol_type: None,
            generation: 0,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending: BTreeMap::new(),
            join_deadline: None,
            sync_deadline: None,
            storing: None,
            replacements: Vec::new(),
            join_count: 0,
            reason: Reason::default(),
            reason_to_store: Reason::default(),
        }
    }

    /// Returns the settings that the group was created with.
    pub fn settings(&self) -> ClassicSettings {
        self.settings
    }

    /// Returns the group's current state.
    pub fn state(&self) -> ClassicState {
        self.state
    }

    /// Returns the protocol type, such as `consumer`, or `None` if no member has ever joined.
    pub fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    /// Returns the current generation ID, which is 0 before the first rebalance.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// Returns the selected protocol, such as `range`, or `None` if none is selected.
    pub fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    /// Returns the member ID of the group leader, if there is one.
    pub fn leader(&self) -> Option<&str> {
        self.leader.as_deref()
    }

    /// Returns whether the group has no members and no assignment that is being written. Pending member IDs do not
    /// prevent deletion.
    pub fn may_be_deleted(&self) -> bool {
        self.members.is_empty() && self.storing.is_none()
    }

    /// Returns whether the group can be unloaded from memory: it has no members, no pending member IDs and no
    /// assignment that is being written.
    pub fn is_idle(&self) -> bool {
        self.may_be_deleted() && self.pending.is_empty()
    }

    /// Estimates the memory that the members, their assignments and the pending member IDs use, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let members = self.members.iter().map(|(id, member)| member.memory_bytes(id));
        let pending = self.pending.keys().map(|id| member_bytes(id));
        let names = self.protocol_type.iter().chain(&self.protocol).map(String::len);
        members.chain(pending).chain(names).sum::<usize>() + self.assignment_bytes()
    }

    /// Returns each member's part of [`ClassicGroup::memory_bytes`], by instance ID or else by member ID.
    pub fn member_sizes(&self) -> Vec<(&str, usize)> {
        let members = self
            .members
            .iter()
            .map(|(id, member)| (member.instance_id.as_ref().unwrap_or(id).as_str(), member.memory_bytes(id)));
        members.chain(self.pending.keys().map(|id| (id.as_str(), member_bytes(id)))).collect()
    }

    /// Returns the size of the assignment that is being written, or else of the current one.
    fn assignment_bytes(&self) -> usize {
        match &self.storing {
            Some(assignments) => assignments.values().map(Bytes::len).sum(),
            None => self.members.values().map(|member| member.assignment.len()).sum(),
        }
    }

    /// Returns all members in join order.
    /// Their metadata is empty unless the group is `Stable`.
    pub fn members(&self) -> Vec<GroupMember> {
        let mut members = self.member_records();
        if self.state != ClassicState::Stable {
            members.iter_mut().for_each(|member| member.metadata.clear());
        }
        members
    }

    fn members_in_join_order(&self) -> impl Iterator<Item = (&String, &Member)> {
        let mut all: Vec<_> = self.members.iter().collect();
        all.sort_unstable_by_key(|(_, member)| member.join_order);
        all.into_iter()
    }

    /// Marks the group as `Dead`, because it is being deleted or unloaded, and fails all waiting requests with `error`.
    pub fn shut_down(&mut self, error: ErrorCode, out: &mut Effects) {
        self.state = ClassicState::Dead;
        self.pending.clear();
        for (id, member) in &mut self.members {
            out.reject_join(member.awaiting_join.take(), id.clone(), error);
            out.respond(member.awaiting_sync.take(), ClassicResponse::Sync(Err(error)));
        }
        self.storing = None;
        for Replacement { waiter, member_id, .. } in self.replacements.drain(..) {
            out.reject_join(Some(waiter), member_id, error);
        }
    }

    /// Checks that the member belongs to the group and that `generation` is the current generation.
    fn check_member(&self, member_id: &str, instance_id: Option<&str>, generation: i32) -> Result<(), ErrorCode> {
        self.check_identity(member_id, instance_id)?;
        if generation != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        Ok(())
    }

    /// Checks that the member exists and, if it is static, that another member has not taken over its instance ID.
    fn check_identity(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), ErrorCode> {
        check_instance(&self.static_members, member_id, instance_id)?;
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Handles a Heartbeat request, which renews the member's session.
    ///
    /// # Errors
    ///
    /// Returns `REBALANCE_IN_PROGRESS` if the member must rejoin; its session is still renewed. Returns
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID` or `ILLEGAL_GENERATION` if it is not a member of the current
    /// generation, and `COORDINATOR_NOT_AVAILABLE` if the group is dead.
    pub fn heartbeat(
        &mut self,
        now_ms: i64,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        match self.state {
            ClassicState::Dead => return Err(ErrorCode::CoordinatorNotAvailable),
            ClassicState::Empty => return Err(ErrorCode::UnknownMemberId),
            ClassicState::PreparingRebalance | ClassicState::CompletingRebalance | ClassicState::Stable => {}
        }
        self.check_member(member_id, instance_id, generation)?;
        self.renew_session(now_ms, member_id);
        if self.state == ClassicState::PreparingRebalance { Err(ErrorCode::RebalanceInProgress) } else { Ok(()) }
    }

    /// Validates an offset commit. A consumer that is not a member (generation -1) may commit only while the group is
    /// empty. A member may commit in the current generation, which also renews its session.
    ///
    /// # Errors
    ///
    /// Returns `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID` or `ILLEGAL_GENERATION` if the client is not a member of the
    /// current generation, `REBALANCE_IN_PROGRESS` while the group is waiting for the leader's assignment, and
    /// `COORDINATOR_NOT_AVAILABLE` if the group is dead.
    pub fn check_commit(
        &mut self,
        now_ms: i64,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        match self.state {
            ClassicState::Dead => return Err(ErrorCode::CoordinatorNotAvailable),
            ClassicState::Empty if generation < 0 => return Ok(()),
            _ => {}
        }
        if generation < 0 && member_id.is_empty() && instance_id.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }
        self.check_member(member_id, instance_id, generation)?;
        match self.state {
            ClassicState::CompletingRebalance => Err(ErrorCode::RebalanceInProgress),
            _ => {
                self.renew_session(now_ms, member_id);
                Ok(())
            }
        }
    }

    /// Validates an offset commit in a transaction (KIP-447). Unlike in [`ClassicGroup::check_commit`], a producer
    /// need not name a member, and may commit during a rebalance. The commit does not renew the member's session.
    ///
    /// # Errors
    ///
    /// Returns `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID` or `ILLEGAL_GENERATION` if the named member is not in the
    /// current generation, and `COORDINATOR_NOT_AVAILABLE` if the group is dead.
    pub fn check_transactional_commit(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        match self.state {
            ClassicState::Dead => Err(ErrorCode::CoordinatorNotAvailable),
            ClassicState::Empty if generation < 0 => Ok(()),
            _ if generation < 0 && member_id.is_empty() && instance_id.is_none() => Ok(()),
            _ => self.check_member(member_id, instance_id, generation),
        }
    }

    /// Adds a member's change to the reason for the rebalance. Does nothing if the member is not in the group.
    fn note_change(&mut self, member_id: &str, change: Change, client_reason: &str) {
        if let Some(member) = self.members.get(member_id) {
            self.reason.add_member([member_id, &member.client_id, &member.client_host], change, client_reason);
        }
    }

    fn renew_session(&mut self, now_ms: i64, member_id: &str) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.renew_session(now_ms);
        }
    }
}

/// Checks that `instance_id`, if there is one, belongs to `member_id` (KIP-345).
pub(crate) fn check_instance(
    static_members: &BTreeMap<String, String>,
    member_id: &str,
    instance_id: Option<&str>,
) -> Result<(), ErrorCode> {
    let Some(instance_id) = instance_id else { return Ok(()) };
    let current_id = static_members.get(instance_id).ok_or(ErrorCode::UnknownMemberId)?;
    if current_id == member_id { Ok(()) } else { Err(ErrorCode::FencedInstanceId) }
}
