//! Conversion between a consumer group and its metadata records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_metadata::image;
use chronik_metadata::record::{ConsumerGroupRecord, ConsumerMember, ConsumerTarget, OwnedPartitions, TopicPartitions};
use chronik_metadata::request::StoreConsumerGroup;
use chronik_protocol::types::PartitionId;

use super::member::{Member, Subscription};
use super::target::target_bytes;
use super::topics::Subscriptions;
use super::{Assignment, AssignmentWithEpochs, BrokerView, ConsumerGroup, MemberState};

impl ConsumerGroup {
    /// Returns whether the group has changed since the last call to [`ConsumerGroup::take_changes`].
    pub fn has_changes(&self) -> bool {
        self.dirty.epochs || !self.dirty.members.is_empty() || !self.dirty.targets.is_empty()
    }

    /// Returns the changes since the last call as a controller request, or `None` if there are none.
    pub fn take_changes(&mut self, group_id: &str) -> Option<StoreConsumerGroup> {
        if !self.has_changes() {
            return None;
        }
        let dirty = std::mem::take(&mut self.dirty);
        let (present, removed): (Vec<_>, Vec<_>) =
            dirty.members.into_iter().partition(|member_id| self.members.contains_key(member_id));
        let member = |member_id: String| self.members.get(&member_id).map(|state| to_store(group_id, member_id, state));
        // A member that left and rejoined has no target assignment yet. An empty one is written to overwrite its old
        // one.
        let target = |member_id: String| {
            let topics = self.targets.get(&member_id).map(|target| target_to_store(target)).unwrap_or_default();
            let is_member = self.members.contains_key(&member_id);
            is_member.then(|| ConsumerTarget { group_id: group_id.to_owned(), member_id, topics })
        };
        Some(StoreConsumerGroup {
            epochs: ConsumerGroupRecord {
                group_id: group_id.to_owned(),
                epoch: self.epoch,
                target_epoch: self.target_epoch,
                topics_digest: self.subscriptions.digest,
                ..ConsumerGroupRecord::default()
            },
            members: present.into_iter().filter_map(member).collect(),
            removed,
            targets: dirty.targets.into_iter().filter_map(target).collect(),
            reason: dirty.reason.into_text(),
        })
    }

    /// Restores a group from the metadata image. Every member gets a full session timeout starting at `view.now_ms`.
    pub fn restore(view: &BrokerView, stored: &image::ConsumerGroup) -> Self {
        let epochs = stored.epochs();
        let mut group = ConsumerGroup {
            epoch: epochs.epoch,
            target_epoch: epochs.target_epoch,
            subscriptions: Subscriptions::restored(epochs.topics_digest),
            ..ConsumerGroup::default()
        };
        for stored in stored.members() {
            let member_id = stored.member_id.clone();
            let member = restored(view, stored.clone());
            if let Some(instance_id) = &member.instance_id {
                group.static_members.insert(instance_id.clone(), member_id.clone());
            }
            group.members.insert(member_id.clone(), member);
            group.claim_partitions(&member_id);
        }
        let member_targets = stored.targets().filter(|target| group.members.contains_key(&target.member_id));
        group.targets =
            member_targets.map(|target| (target.member_id.clone(), Arc::new(restored_target(target)))).collect();
        group.target_bytes = target_bytes(&group.targets);
        let mut assigned_topics: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (member_id, member) in &group.members {
            let Some(pattern) = member.pattern() else { continue };
            let topic_ids = group.targets.get(member_id).into_iter().flat_map(|target| target.keys());
            let names = topic_ids.filter_map(|topic_id| view.topics.name(*topic_id));
            let matched = names.filter(|name| !member.subscribed_names.contains(*name));
            assigned_topics.entry(pattern).or_default().extend(matched);
        }
        assigned_topics.into_iter().for_each(|(pattern, names)| group.subscriptions.restore(pattern, names));
        group
    }
}

pub(super) fn to_store(group_id: &str, member_id: String, member: &Member) -> ConsumerMember {
    ConsumerMember {
        group_id: group_id.to_owned(),
        member_id,
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        subscribed_names: member.subscribed_names.iter().cloned().collect(),
        subscribed_regex: member.subscribed_regex.clone(),
        server_assignor: member.server_assignor.clone(),
        classic: member.classic.clone(),
        epoch: member.epoch,
        previous_epoch: member.previous_epoch,
        state: member.state as i32,
        assigned: owned_to_store(&member.assigned),
        revoking: owned_to_store(&member.revoking),
    }
}

fn restored(view: &BrokerView, stored: ConsumerMember) -> Member {
    let state = MemberState::from_number(stored.state);
    let must_revoke = state == MemberState::UnrevokedPartitions && stored.classic.is_none();
    let session_timeout_ms =
        stored.classic.as_ref().map_or(view.settings.session_timeout_ms, |classic| classic.session_timeout_ms);
    let subscription = Subscription {
        instance_id: stored.instance_id,
        rack_id: stored.rack_id,
        client_id: stored.client_id,
        client_host: stored.client_host,
        rebalance_timeout_ms: stored.rebalance_timeout_ms,
        subscribed_names: Arc::new(stored.subscribed_names.into_iter().collect()),
        subscribed_regex: stored.subscribed_regex,
        server_assignor: stored.server_assignor,
        classic: stored.classic,
    };
    Member {
        epoch: stored.epoch,
        previous_epoch: stored.previous_epoch,
        state,
        assigned: restored_owned(&stored.assigned),
        revoking: restored_owned(&stored.revoking),
        session_deadline_ms: view.now_ms + i64::from(session_timeout_ms),
        rebalance_deadline_ms: must_revoke.then(|| view.now_ms + i64::from(stored.rebalance_timeout_ms)),
        ..Member::new(subscription)
    }
}

fn target_to_store(target: &Assignment) -> Vec<TopicPartitions> {
    let topics = target.iter();
    topics
        .map(|(id, partitions)| TopicPartitions {
            topic_id: (*id).into(),
            partitions: partitions.iter().map(|partition| partition.0).collect(),
        })
        .collect()
}

fn restored_target(target: &ConsumerTarget) -> Assignment {
    let partitions = |topic: &TopicPartitions| topic.partitions.iter().copied().map(PartitionId).collect();
    target.topics.iter().map(|topic| (topic.topic_id.uuid(), partitions(topic))).collect()
}

fn owned_to_store(owned: &AssignmentWithEpochs) -> Vec<OwnedPartitions> {
    let topic = |(topic_id, partitions): (_, &BTreeMap<PartitionId, _>)| OwnedPartitions {
        topic_id,
        partitions: partitions.keys().map(|partition| partition.0).collect(),
        epochs: partitions.values().copied().collect(),
    };
    owned.iter().map(|(topic_id, partitions)| topic(((*topic_id).into(), partitions))).collect()
}

fn restored_owned(owned: &[OwnedPartitions]) -> AssignmentWithEpochs {
    let topic = |topic: &OwnedPartitions| {
        let partitions = topic.partitions.iter().copied().map(PartitionId).zip(topic.epochs.iter().copied());
        (topic.topic_id.uuid(), partitions.collect())
    };
    owned.iter().map(topic).collect()
}
