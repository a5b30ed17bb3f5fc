//! Timeouts of classic groups: sessions, pending member IDs, and the join and sync phases.

use super::{ClassicGroup, ClassicState, Effects, JoinDeadline};
use crate::consumer::MemberTimeout;
use crate::reason::Change;

impl ClassicGroup {
    /// Returns when [`ClassicGroup::tick`] must be called next, or `None` if no timeout is running. Any other operation
    /// may change the result.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        if self.state == ClassicState::Dead {
            return None;
        }
        let sessions = self.members.values().filter_map(|member| member.deadline_ms());
        let pending = self.pending.values().copied();
        let join = self.join_deadline.map(JoinDeadline::at_ms);
        sessions.chain(pending).chain(join).chain(self.sync_deadline).min()
    }

    /// Processes the timeouts that have expired by `now_ms`: removes expired members and pending IDs, and ends the join
    /// phase if its deadline has passed. Returns the ID of each removed member, and which timeout expired.
    pub fn tick(&mut self, now_ms: i64, out: &mut Effects) -> Vec<(String, MemberTimeout)> {
        if self.state == ClassicState::Dead {
            return Vec::new();
        }
        let has_expired = |deadline_ms: Option<i64>| deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms);
        let timeout =
            |deadline_ms| if has_expired(deadline_ms) { MemberTimeout::Session } else { MemberTimeout::Rebalance };
        let mut removed: Vec<_> =
            self.members.iter().map(|(id, member)| (id.clone(), timeout(member.deadline_ms()))).collect();
        let members_before = self.members.len();
        self.pending.retain(|_, deadline_ms| *deadline_ms > now_ms);
        let expired = self.members.iter().filter(|(_, member)| has_expired(member.deadline_ms()));
        let mut expired: Vec<_> = expired.map(|(id, _)| id.clone()).collect();
        if self.sync_deadline.is_some_and(|deadline_ms| deadline_ms <= now_ms) {
            self.sync_deadline = None;
            expired.extend(self.members.iter().filter(|(_, member)| member.must_sync).map(|(id, _)| id.clone()));
        }
        for member_id in expired {
            let deadline_ms = self.members.get(&member_id).and_then(|member| member.deadline_ms());
            self.note_change(&member_id, Change::TimedOut(timeout(deadline_ms)), "");
            self.remove_member(&member_id, out);
        }
        self.after_removal(now_ms, members_before, out);
        self.end_join_if_due(now_ms, out);
        removed.retain(|(id, _)| !self.members.contains_key(id));
        removed
    }

    pub(super) fn end_join_if_due(&mut self, now_ms: i64, out: &mut Effects) {
        let Some(deadline) = self.join_deadline.filter(|deadline| deadline.at_ms() <= now_ms) else { return };
        match deadline {
            JoinDeadline::Initial { remaining_ms, new_members: true, .. } if remaining_ms > 0 => {
                let delay_ms = self.settings.initial_rebalance_delay_ms.min(remaining_ms);
                let remaining_ms = remaining_ms - delay_ms;
                self.join_deadline =
                    Some(JoinDeadline::Initial { at_ms: now_ms + delay_ms, remaining_ms, new_members: false });
            }
            _ => self.complete_join(now_ms, out),
        }
    }
}
