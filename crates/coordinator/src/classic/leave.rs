//! LeaveGroup handling and member removal for classic groups.

use std::collections::BTreeMap;

use chronik_protocol::error::ErrorCode;

use super::{ClassicGroup, ClassicResponse, ClassicState, Effects, check_instance};
use crate::reason::Change;

/// A member listed in a LeaveGroup request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member ID. May be empty if `instance_id` is set.
    pub member_id: String,
    /// The `group.instance.id`, if the member is static.
    pub instance_id: Option<String>,
    /// The client's reason for leaving (KIP-800, v5+), or empty.
    pub reason: String,
}

impl LeavingMember {
    /// Returns the ID of this member among `members`. An administrator names a static member only by its instance ID.
    pub(crate) fn resolve<M>(
        &self,
        static_members: &BTreeMap<String, String>,
        members: &BTreeMap<String, M>,
    ) -> Result<String, ErrorCode> {
        let static_id = self.instance_id.as_ref().and_then(|instance_id| static_members.get(instance_id));
        let member_id = static_id.filter(|_| self.member_id.is_empty()).unwrap_or(&self.member_id);
        check_instance(static_members, member_id, self.instance_id.as_deref())?;
        members.contains_key(member_id).then(|| member_id.clone()).ok_or(ErrorCode::UnknownMemberId)
    }
}

impl ClassicGroup {
    /// Handles a LeaveGroup request and returns one result per member. All removals together trigger a single
    /// rebalance.
    pub fn leave(&mut self, now_ms: i64, leaving: &[LeavingMember], out: &mut Effects) -> Vec<Result<(), ErrorCode>> {
        if self.state == ClassicState::Dead {
            return vec![Err(ErrorCode::CoordinatorNotAvailable); leaving.len()];
        }
        let members_before = self.members.len();
        let results = leaving
            .iter()
            .map(|member| {
                if member.instance_id.is_none() && self.pending.remove(&member.member_id).is_some() {
                    return Ok(());
                }
                let member_id = member.resolve(&self.static_members, &self.members)?;
                self.note_change(&member_id, Change::leaving(member), &member.reason);
                self.remove_member(&member_id, out);
                Ok(())
            })
            .collect();
        self.after_removal(now_ms, members_before, out);
        results
    }

    /// Removes a member and fails its waiting requests with `UNKNOWN_MEMBER_ID`.
    pub(super) fn remove_member(&mut self, member_id: &str, out: &mut Effects) {
        let Some(mut member) = self.members.remove(member_id) else { return };
        let unknown = ErrorCode::UnknownMemberId;
        out.reject_join(member.awaiting_join.take(), member_id.to_owned(), unknown);
        out.respond(member.awaiting_sync.take(), ClassicResponse::Sync(Err(unknown)));
        if let Some(instance_id) = &member.instance_id
            && self.static_members.get(instance_id).is_some_and(|current_id| current_id == member_id)
        {
            self.static_members.remove(instance_id);
        }
        if let Some(replacement) = self.take_replacement(member_id) {
            out.reject_join(Some(replacement.waiter), member_id.to_owned(), unknown);
        }
        if self.leader.as_deref() == Some(member_id) {
            let first = self.members_in_join_order().next().map(|(id, _)| id.clone());
            self.leader = first;
        }
    }

    /// Starts a rebalance if members were removed. If a rebalance is already in progress, completes its join phase if
    /// it was only waiting for the removed members or pending IDs.
    pub(super) fn after_removal(&mut self, now_ms: i64, members_before: usize, out: &mut Effects) {
        match self.state {
            ClassicState::CompletingRebalance | ClassicState::Stable if self.members.len() < members_before => {
                self.start_or_advance_rebalance(now_ms, out);
            }
            _ => self.complete_join_if_all_joined(now_ms, out),
        }
    }
}
