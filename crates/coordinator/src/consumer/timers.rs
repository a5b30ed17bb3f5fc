//! Session and rebalance timeouts of consumer group members.

use super::{BrokerView, ConsumerGroup};
use crate::reason::Change;

/// The timeout that caused a member to be removed from its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberTimeout {
    /// The member sent no heartbeat within the session timeout.
    Session,
    /// The member did not revoke its partitions, or a classic member did not rejoin or sync, within the rebalance
    /// timeout.
    Rebalance,
}

impl ConsumerGroup {
    /// Returns when [`ConsumerGroup::tick`] must be called next, or `None` if no timeout is running. Any other
    /// operation may change the result.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        if self.dead {
            return None;
        }
        let deadline = |member: &super::Member| {
            let session_ms = member.session_deadline_ms;
            member.rebalance_deadline_ms.map_or(session_ms, |rebalance_ms| rebalance_ms.min(session_ms))
        };
        self.members.values().map(deadline).min()
    }

    /// Removes the members whose session timeout or rebalance timeout has expired. Returns the ID of each, and which
    /// timeout expired (the session timeout if both did).
    pub fn tick(&mut self, view: &BrokerView) -> Vec<(String, MemberTimeout)> {
        let due = |deadline_ms: i64| deadline_ms <= view.now_ms;
        let timeout = |member: &super::Member| match due(member.session_deadline_ms) {
            true => Some(MemberTimeout::Session),
            false => member.rebalance_deadline_ms.is_some_and(due).then_some(MemberTimeout::Rebalance),
        };
        let (member_ids, timeouts): (Vec<_>, Vec<_>) =
            self.members.iter().filter_map(|(id, member)| Some((id.clone(), timeout(member)?))).unzip();
        if !member_ids.is_empty() && !self.dead {
            for (member_id, timeout) in member_ids.iter().zip(&timeouts) {
                self.note_change(member_id, Change::TimedOut(*timeout), "");
            }
            self.remove(&member_ids);
        }
        member_ids.into_iter().zip(timeouts).collect()
    }
}
