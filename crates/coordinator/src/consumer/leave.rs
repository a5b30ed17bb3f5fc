//! Removal of consumer group members, and tracking of partition ownership.

use super::heartbeat::{STATIC_LEAVE_EPOCH, fenced_instance, unknown_instance, unknown_member};
use super::member::{Member, MemberState};
use super::{ConsumerGroup, ConsumerGroupError, Heartbeat, HeartbeatResult};
use crate::reason::Change;

impl ConsumerGroup {
    pub(super) fn leave(&mut self, request: &Heartbeat) -> Result<HeartbeatResult, ConsumerGroupError> {
        let member_id = request.member_id.clone();
        if let Some(instance_id) = &request.instance_id {
            let current_id = self.static_members.get(instance_id).ok_or_else(|| unknown_instance(instance_id))?;
            if *current_id != member_id {
                return Err(fenced_instance(instance_id, current_id));
            }
        }
        if !self.members.contains_key(&member_id) {
            return Err(unknown_member(&member_id));
        }
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            self.leave_temporarily(&member_id);
        } else {
            self.note_change(&member_id, Change::Left, "");
            self.remove(std::slice::from_ref(&member_id));
        }
        Ok(HeartbeatResult {
            member_id,
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }

    /// Handles the temporary leave of a static member. It keeps its assigned partitions until its session expires, and
    /// its partitions pending revocation are released.
    fn leave_temporarily(&mut self, member_id: &str) {
        let Some(mut member) = self.members.remove(member_id) else { return };
        self.release_partitions(member_id, &member);
        member.epoch = STATIC_LEAVE_EPOCH;
        member.revoking.clear();
        member.rebalance_deadline_ms = None;
        if member.state == MemberState::UnrevokedPartitions {
            member.state = MemberState::Stable;
        }
        for epoch in member.assigned.values_mut().flat_map(|partitions| partitions.values_mut()) {
            *epoch = 0;
        }
        self.members.insert(member_id.to_owned(), member);
        self.claim_partitions(member_id);
        self.dirty.members.insert(member_id.to_owned());
    }

    /// Removes members, releases their partitions and bumps the group epoch.
    pub(super) fn remove(&mut self, member_ids: &[String]) {
        for member_id in member_ids {
            let Some(member) = self.members.remove(member_id) else { continue };
            if let Some(instance_id) = &member.instance_id
                && self.static_members.get(instance_id) == Some(member_id)
            {
                self.static_members.remove(instance_id);
            }
            self.release_partitions(member_id, &member);
            self.dirty.members.insert(member_id.clone());
            if self.targets.remove(member_id).is_some() {
                self.dirty.targets.insert(member_id.clone());
            }
        }
        self.forget_unused_patterns();
        self.subscriptions.invalidate_digest();
        if self.members.is_empty() {
            self.target_bytes = 0;
        }
        self.bump_epoch();
    }

    /// Removes the member as the owner of its partitions.
    pub(super) fn release_partitions(&mut self, member_id: &str, member: &Member) {
        for (topic_id, partitions) in member.assigned.iter().chain(&member.revoking) {
            for partition in partitions.keys() {
                let key = (*topic_id, *partition);
                if self.owners.get(&key).is_some_and(|owner| owner == member_id) {
                    self.owners.remove(&key);
                }
            }
        }
    }

    /// Records the member as the owner of its assigned partitions and of those pending revocation.
    pub(super) fn claim_partitions(&mut self, member_id: &str) {
        let Some(member) = self.members.get(member_id) else { return };
        for (topic_id, partitions) in member.assigned.iter().chain(&member.revoking) {
            for partition in partitions.keys() {
                self.owners.insert((*topic_id, *partition), member_id.to_owned());
            }
        }
    }

    pub(super) fn forget_unused_patterns(&mut self) {
        let members = &self.members;
        self.subscriptions.retain(|pattern| members.values().any(|member| member.pattern() == Some(pattern)));
    }
}
