//! Reconciles a member with its target assignment (KIP-848): the member first revokes partitions, and then receives new
//! ones as their previous owners release them.

use std::collections::BTreeSet;

use chronik_protocol::types::TopicId;

use super::member::{Member, MemberState};
use super::{Assignment, AssignmentWithEpochs, BrokerView, ConsumerGroup};

impl ConsumerGroup {
    /// Advances a member by one reconciliation step. `owned` is the set of partitions that its request reports, or
    /// `None` if the request omits it.
    pub(super) fn reconcile(
        &mut self,
        view: &BrokerView,
        member_id: &str,
        subscription_changed: bool,
        owned: Option<&Assignment>,
    ) {
        let Some(member) = self.members.get(member_id) else { return };
        let next = match member.state {
            MemberState::Stable if member.epoch != self.target_epoch => self.next_state(view, member_id, member, owned),
            MemberState::UnrevokedPartitions if !may_own_any(owned, &member.revoking) => {
                self.next_state(view, member_id, member, owned)
            }
            MemberState::UnreleasedPartitions => self.next_state(view, member_id, member, owned),
            _ if subscription_changed => self.without_unsubscribed_topics(view, member, owned),
            _ => return,
        };
        if next == *member {
            return;
        }
        let Some(before) = self.members.insert(member_id.to_owned(), next) else { return };
        self.release_partitions(member_id, &before);
        self.claim_partitions(member_id);
        self.dirty.members.insert(member_id.to_owned());
    }

    /// Returns the member's state after its next reconciliation step.
    fn next_state(&self, view: &BrokerView, member_id: &str, member: &Member, owned: Option<&Assignment>) -> Member {
        let target = self.targets.get(member_id);
        let target_of = |topic_id: &TopicId| {
            let partitions = target.and_then(|target| target.get(topic_id));
            partitions.filter(|_| self.subscriptions.includes(view, member, *topic_id))
        };
        let mut next = member.clone();
        let mut kept = AssignmentWithEpochs::new();
        let mut revoking = AssignmentWithEpochs::new();
        for (topic_id, partitions) in &member.assigned {
            let targeted = target_of(topic_id);
            for (partition, epoch) in partitions {
                let is_kept = targeted.is_some_and(|targeted| targeted.contains(partition));
                let side = if is_kept { &mut kept } else { &mut revoking };
                side.entry(*topic_id).or_default().insert(*partition, *epoch);
            }
        }
        next.previous_epoch = member.epoch;
        if may_own_any(owned, &revoking) {
            next.state = MemberState::UnrevokedPartitions;
            next.assigned = kept;
            next.revoking = revoking;
            next.start_revocation_timeout(view);
            return next;
        }
        let mut unreleased = false;
        for topic_id in target.into_iter().flat_map(|target| target.keys()) {
            for partition in target_of(topic_id).into_iter().flatten() {
                if kept.get(topic_id).is_some_and(|kept| kept.contains_key(partition)) {
                    continue;
                }
                match self.owners.get(&(*topic_id, *partition)) {
                    Some(owner) if owner != member_id => unreleased = true,
                    _ => {
                        kept.entry(*topic_id).or_default().insert(*partition, self.target_epoch);
                    }
                }
            }
        }
        next.state = if unreleased { MemberState::UnreleasedPartitions } else { MemberState::Stable };
        next.epoch = self.target_epoch;
        next.assigned = kept;
        next.revoking = AssignmentWithEpochs::new();
        next.rebalance_deadline_ms = None;
        next.or_unchanged(member)
    }

    /// Returns the member's state after removing the topics that it no longer subscribes to.
    fn without_unsubscribed_topics(&self, view: &BrokerView, member: &Member, owned: Option<&Assignment>) -> Member {
        let unsubscribed: BTreeSet<TopicId> = member
            .assigned
            .keys()
            .copied()
            .filter(|topic_id| !self.subscriptions.includes(view, member, *topic_id))
            .collect();
        let mut next = member.clone();
        if unsubscribed.is_empty() {
            return next;
        }
        let mut revoking = member.revoking.clone();
        for topic_id in unsubscribed {
            if let Some(partitions) = next.assigned.remove(&topic_id) {
                revoking.entry(topic_id).or_default().extend(partitions);
            }
        }
        next.previous_epoch = member.epoch;
        if may_own_any(owned, &revoking) {
            next.revoking = revoking;
            next.state = MemberState::UnrevokedPartitions;
            next.start_revocation_timeout(view);
        }
        next
    }
}

impl Member {
    /// Starts the timeout for revoking partitions. Classic members have JoinGroup and SyncGroup deadlines instead.
    fn start_revocation_timeout(&mut self, view: &BrokerView) {
        if self.classic.is_none() {
            self.rebalance_deadline_ms = Some(view.now_ms + i64::from(self.rebalance_timeout_ms));
        }
    }

    /// Returns `before` if the reconciliation step changed none of the member's epoch, state and partitions, and `self`
    /// otherwise. This preserves the member's previous epoch and avoids a metadata write.
    fn or_unchanged(self, before: &Member) -> Member {
        let moved = (self.epoch, self.state) != (before.epoch, before.state)
            || self.assigned != before.assigned
            || self.revoking != before.revoking;
        if moved { self } else { before.clone() }
    }
}

/// Returns whether the member may still own any of `candidates`. If its request omits the owned partitions, it is
/// assumed to own them.
fn may_own_any(owned: Option<&Assignment>, candidates: &AssignmentWithEpochs) -> bool {
    let Some(owned) = owned else { return !candidates.is_empty() };
    candidates.iter().any(|(topic_id, partitions)| {
        owned.get(topic_id).is_some_and(|owned| partitions.keys().any(|partition| owned.contains(partition)))
    })
}
