//! The state of one member of a consumer group.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_metadata::record::ClassicMembership;
use chronik_protocol::types::PartitionId;

use super::{Assignment, AssignmentWithEpochs};
use crate::memory::{protocol_bytes, string_bytes};

/// A member's progress in reconciling with its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member has its whole target assignment for its epoch.
    #[default]
    Stable = 0,
    /// The member must revoke partitions and has not acknowledged that yet.
    UnrevokedPartitions = 1,
    /// The member is waiting for other members to release partitions in its target assignment.
    UnreleasedPartitions = 2,
}

impl MemberState {
    /// Returns the state with this numeric value. An unknown value maps to `UnreleasedPartitions`, so the member is
    /// reconciled again.
    pub fn from_number(number: i32) -> Self {
        match number {
            0 => MemberState::Stable,
            1 => MemberState::UnrevokedPartitions,
            _ => MemberState::UnreleasedPartitions,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub subscription: Subscription,
    /// The cached result of [`Subscription::memory_bytes`].
    pub subscription_bytes: usize,
    /// The member epoch: 0 before the first assignment, and -2 for a static member that has left temporarily.
    pub epoch: i32,
    /// The previous epoch, which is still accepted in case the response with the new epoch was lost.
    pub previous_epoch: i32,
    pub state: MemberState,
    /// The partitions that the member may consume.
    pub assigned: AssignmentWithEpochs,
    /// The partitions that the member must revoke.
    pub revoking: AssignmentWithEpochs,
    /// When the member's session expires unless it sends a heartbeat.
    pub session_deadline_ms: i64,
    /// When the member is removed unless it has revoked its partitions or, for a classic member, has rejoined or
    /// synced.
    pub rebalance_deadline_ms: Option<i64>,
}

/// The subscription and client details that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub subscribed_names: Arc<BTreeSet<String>>,
    pub subscribed_regex: Option<String>,
    pub server_assignor: Option<String>,
    /// The classic protocol details, or `None` for a consumer protocol member.
    pub classic: Option<ClassicMembership>,
}

impl std::ops::Deref for Member {
    type Target = Subscription;

    fn deref(&self) -> &Subscription {
        &self.subscription
    }
}

impl Member {
    pub fn new(subscription: Subscription) -> Self {
        Member { subscription_bytes: subscription.memory_bytes(), subscription, ..Member::default() }
    }

    pub fn has_reached(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Returns the epoch in which a partition was assigned to the member, or `None` if it is neither assigned nor
    /// pending revocation.
    pub fn assignment_epoch(&self, topic_id: super::TopicId, partition: PartitionId) -> Option<i32> {
        let lookup = |owned: &AssignmentWithEpochs| owned.get(&topic_id)?.get(&partition).copied();
        lookup(&self.assigned).or_else(|| lookup(&self.revoking))
    }
}

impl Subscription {
    pub fn memory_bytes(&self) -> usize {
        let optional = [&self.instance_id, &self.rack_id, &self.subscribed_regex].into_iter().flatten();
        string_bytes(optional.chain([&self.client_id]).chain(self.subscribed_names.iter()))
            + self.classic.as_ref().map_or(0, |classic| protocol_bytes(&classic.protocols))
    }

    pub fn pattern(&self) -> Option<&str> {
        self.subscribed_regex.as_deref().filter(|pattern| !pattern.is_empty())
    }
}

/// Returns the partitions without their assignment epochs.
pub(super) fn partitions(owned: &AssignmentWithEpochs) -> Assignment {
    owned.iter().map(|(topic_id, partitions)| (*topic_id, partitions.keys().copied().collect())).collect()
}
