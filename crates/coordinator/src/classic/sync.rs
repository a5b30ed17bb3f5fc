//! SyncGroup handling for classic groups.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_metadata::record::GroupRecord;
use chronik_protocol::error::ErrorCode;

use super::{ClassicGroup, ClassicResponse, ClassicState, Effects, Waiter};
use crate::memory::Growth;

/// A SyncGroup request. The leader's request contains the assignments of all members.
#[derive(Clone, Debug)]
pub struct SyncRequest {
    /// The member ID.
    pub member_id: String,
    /// The `group.instance.id`, if the member is static.
    pub instance_id: Option<String>,
    /// The generation ID from the member's JoinGroup response.
    pub generation: i32,
    /// The protocol type. If present, it must match the group's (KIP-559, v5+).
    pub protocol_type: Option<String>,
    /// The protocol name. If present, it must match the group's (KIP-559, v5+).
    pub protocol: Option<String>,
    /// The assignments by member ID. Ignored unless the request is from the leader.
    pub assignments: BTreeMap<String, Bytes>,
}

/// A successful SyncGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncResponse {
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The selected protocol.
    pub protocol: Option<String>,
    /// The member's assignment, which is empty if the leader assigned it nothing.
    pub assignment: Bytes,
}

impl ClassicGroup {
    /// Handles a SyncGroup request. The response for `waiter` is produced either immediately or after the leader's
    /// assignment is durable.
    pub fn sync(&mut self, now_ms: i64, sync: SyncRequest, waiter: Waiter, out: &mut Effects) {
        if let Err(error) = self.try_sync(now_ms, sync, waiter, out) {
            out.respond(Some(waiter), ClassicResponse::Sync(Err(error)));
        }
    }

    /// Returns the memory that [`ClassicGroup::sync`] would add.
    pub fn sync_growth(&self, sync: &SyncRequest) -> Growth {
        if self.state != ClassicState::CompletingRebalance || self.leader.as_ref() != Some(&sync.member_id) {
            return Growth::default();
        }
        Growth::of_member(Some(self.assignment_bytes()), sync.assignments.values().map(Bytes::len).sum())
    }

    fn try_sync(&mut self, now_ms: i64, sync: SyncRequest, waiter: Waiter, out: &mut Effects) -> Result<(), ErrorCode> {
        if self.state == ClassicState::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.check_member(&sync.member_id, sync.instance_id.as_deref(), sync.generation)?;
        let differs =
            |requested: &Option<String>, current: &Option<String>| requested.is_some() && requested != current;
        if differs(&sync.protocol_type, &self.protocol_type) || differs(&sync.protocol, &self.protocol) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        match self.state {
            ClassicState::Empty | ClassicState::Dead => Err(ErrorCode::UnknownMemberId),
            ClassicState::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
            ClassicState::CompletingRebalance => {
                self.await_assignment(&sync.member_id, waiter, out);
                if self.leader.as_ref() == Some(&sync.member_id) && self.storing.is_none() {
                    self.store_assignment(sync.assignments, out);
                }
                Ok(())
            }
            ClassicState::Stable => {
                let member = self.members.get_mut(&sync.member_id).ok_or(ErrorCode::UnknownMemberId)?;
                member.must_sync = false;
                member.renew_session(now_ms);
                let assignment = member.assignment.clone();
                out.respond(Some(waiter), ClassicResponse::Sync(Ok(self.sync_response(assignment))));
                Ok(())
            }
        }
    }

    fn await_assignment(&mut self, member_id: &str, waiter: Waiter, out: &mut Effects) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        member.must_sync = false;
        // The client has abandoned its previous SyncGroup request, so that request is completed with an error.
        out.respond(member.awaiting_sync.replace(waiter), ClassicResponse::Sync(Err(ErrorCode::RebalanceInProgress)));
    }

    fn sync_response(&self, assignment: Bytes) -> SyncResponse {
        SyncResponse { protocol_type: self.protocol_type.clone(), protocol: self.protocol.clone(), assignment }
    }

    /// Requests that the leader's assignment be stored. Members that the leader omitted get an empty assignment.
    fn store_assignment(&mut self, mut from_leader: BTreeMap<String, Bytes>, out: &mut Effects) {
        let assignments: BTreeMap<_, _> =
            self.members.keys().map(|id| (id.clone(), from_leader.remove(id).unwrap_or_default())).collect();
        let mut store = self.to_record();
        for member in &mut store.members {
            member.assignment = assignments.get(&member.member_id).cloned().unwrap_or_default();
        }
        self.storing = Some(assignments);
        self.store_rebalance(store, out);
    }

    /// Reports the result of writing a record from [`Effects::store`]. On success, completes the waiting requests. If
    /// an assignment could not be written, starts a new rebalance. Does nothing if a new rebalance has made the record
    /// obsolete.
    pub fn on_stored(&mut self, now_ms: i64, stored: &GroupRecord, result: Result<(), ErrorCode>, out: &mut Effects) {
        if stored.generation != self.generation {
            return;
        }
        self.complete_replacements(stored, result, out);
        match (self.storing.take(), result) {
            (Some(assignments), Ok(())) => self.assign(now_ms, assignments, out),
            (Some(_), Err(error)) => {
                self.reason.add("The coordinator could not store the previous assignment.");
                self.drop_assignment(now_ms, error, out);
                self.start_or_advance_rebalance(now_ms, out);
            }
            (None, _) => {}
        }
    }

    fn assign(&mut self, now_ms: i64, mut assignments: BTreeMap<String, Bytes>, out: &mut Effects) {
        self.state = ClassicState::Stable;
        let common = self.sync_response(Bytes::new());
        for (id, member) in &mut self.members {
            member.assignment = assignments.remove(id).unwrap_or_default();
            if let Some(waiter) = member.awaiting_sync.take() {
                member.renew_session(now_ms);
                let response = SyncResponse { assignment: member.assignment.clone(), ..common.clone() };
                out.respond(Some(waiter), ClassicResponse::Sync(Ok(response)));
            }
        }
    }
}
