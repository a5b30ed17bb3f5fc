//! Replacement of static members that restart and rejoin with a new member ID (KIP-345).

use std::collections::BTreeSet;

use chronik_metadata::record::GroupRecord;
use chronik_protocol::error::ErrorCode;

use super::{
    ClassicGroup, ClassicResponse, ClassicState, Effects, JoinRequest, JoinResponse, ReplacedMember, Replacement,
    Waiter,
};
use crate::reason::Change;

impl ClassicGroup {
    /// Replaces a static member's ID with `member_id` and fences the old ID. A `Stable` group does not rebalance unless
    /// the selected protocol would change.
    pub(super) fn replace_static(
        &mut self,
        now_ms: i64,
        mut join: JoinRequest,
        former_id: String,
        member_id: String,
        waiter: Waiter,
        out: &mut Effects,
    ) {
        let Some(mut member) = self.members.remove(&former_id) else { return };
        let fenced = ErrorCode::FencedInstanceId;
        out.reject_join(member.awaiting_join.take(), former_id.clone(), fenced);
        out.respond(member.awaiting_sync.take(), ClassicResponse::Sync(Err(fenced)));
        let before = match self.take_replacement(&former_id) {
            // This static member has restarted twice, and the member ID from its first restart is not durable yet. The
            // JoinGroup request from that restart is fenced. The member's state from before both restarts is kept, so
            // that it can be restored if writing the group record fails.
            Some(previous) => {
                out.reject_join(Some(previous.waiter), former_id.clone(), fenced);
                previous.before
            }
            None => Box::new(ReplacedMember { member_id: former_id.clone(), member: member.clone() }),
        };
        member.update(&mut join);
        member.renew_session(now_ms);
        self.members.insert(member_id.clone(), member);
        self.rename(&former_id, &member_id);
        if self.state == ClassicState::Stable && self.select_protocol() == self.protocol {
            let can_skip_assignment = join.can_skip_assignment;
            self.replacements.push(Replacement { member_id, waiter, can_skip_assignment, before });
            out.store = Some(self.to_record());
            return;
        }
        if let Some(member) = self.members.get_mut(&member_id) {
            member.await_join(now_ms, waiter);
        }
        self.note_change(&member_id, Change::Restarted, &join.reason);
        self.start_or_advance_rebalance(now_ms, out);
    }

    /// Updates the instance ID mapping, and the group's leader ID if necessary, after a static member gets a new member
    /// ID.
    fn rename(&mut self, former_id: &str, member_id: &str) {
        if let Some(instance_id) = self.members.get(member_id).and_then(|member| member.instance_id.clone()) {
            self.static_members.insert(instance_id, member_id.to_owned());
        }
        if self.leader.as_deref() == Some(former_id) {
            self.leader = Some(member_id.to_owned());
        }
    }

    pub(super) fn take_replacement(&mut self, member_id: &str) -> Option<Replacement> {
        let index = self.replacements.iter().position(|replacement| replacement.member_id == member_id)?;
        Some(self.replacements.remove(index))
    }

    /// Answers the JoinGroup requests of restarted static members after an attempt to write the group's state. `stored`
    /// is that state, and only the members in it are answered. If the write failed, they get the error and their old
    /// member IDs are restored.
    pub(super) fn complete_replacements(
        &mut self,
        stored: &GroupRecord,
        result: Result<(), ErrorCode>,
        out: &mut Effects,
    ) {
        if self.replacements.is_empty() {
            return;
        }
        let ids: BTreeSet<&str> = stored.members.iter().map(|member| member.member_id.as_str()).collect();
        let completed = self.replacements.extract_if(.., |entry| ids.contains(entry.member_id.as_str()));
        let completed: Vec<_> = completed.collect();
        let has_failed = result.is_err() && !completed.is_empty();
        for replacement in completed {
            let response = match result {
                Ok(()) => self.replacement_response(&replacement),
                Err(error) => {
                    self.undo(replacement.member_id, *replacement.before);
                    JoinResponse::rejected(String::new(), error)
                }
            };
            out.respond(Some(replacement.waiter), ClassicResponse::Join(response));
        }
        if has_failed && !self.replacements.is_empty() {
            // The write failed, so the static members in it got their old member IDs back. Another write of the group
            // is still queued and contains the discarded new IDs, so it is rebuilt from the current state.
            out.store = Some(self.to_record());
        }
    }

    fn replacement_response(&self, replacement: &Replacement) -> JoinResponse {
        let mut joined = self.join_response(&replacement.member_id, false);
        if joined.leader == replacement.member_id {
            if replacement.can_skip_assignment {
                joined.members = self.member_records();
                joined.skip_assignment = true;
            } else {
                // A restarted static leader that does not support `skip_assignment` (KIP-814) gets its old member ID as
                // the leader ID, so that it does not compute an assignment.
                joined.leader.clone_from(&replacement.before.member_id);
            }
        }
        joined
    }

    fn undo(&mut self, member_id: String, before: ReplacedMember) {
        self.members.remove(&member_id);
        self.members.insert(before.member_id.clone(), before.member);
        self.rename(&member_id, &before.member_id);
    }
}
