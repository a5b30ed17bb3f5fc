//! Stores the group metadata and committed offsets that group coordinators submit.

use std::collections::BTreeMap;

use chronik_protocol::types::{PartitionId, PartitionKey};

use super::EntryBuilder;
use crate::error::GroupError;
use crate::image::{CommittedOffset, Group, group_bytes, offset_bytes};
use crate::record::{
    GroupRecord, OffsetCommit, PartitionOffset, Rebalance, Record, RemoveConsumerMembers, RemoveGroup, RemoveOffsets,
    TopicOffsets, TopicPartitions,
};
use crate::request::{CommitOffsets, DeleteOffsets, NewOffset, RemoveGroups, StoreConsumerGroup, StoreGroup};

/// The maximum size in bytes of the reason for a rebalance. A group coordinator's reasons are shorter.
const MAX_REASON_BYTES: usize = 4096;

impl EntryBuilder<'_> {
    pub(super) fn store_group(&mut self, request: StoreGroup) -> Result<(), GroupError> {
        let StoreGroup { mut group, reason } = request;
        group.changed_ms = self.now_ms;
        let rebalance =
            Rebalance { group_id: group.group_id.clone(), epoch: group.generation, is_classic: true, reason };
        self.store_with_reason(vec![Record::Group(group)], rebalance)
    }

    pub(super) fn store_consumer_group(&mut self, request: StoreConsumerGroup) -> Result<(), GroupError> {
        let StoreConsumerGroup { epochs, removed: member_ids, members, targets, reason } = request;
        let group_id = epochs.group_id.clone();
        let rebalance = Rebalance { group_id: group_id.clone(), epoch: epochs.epoch, is_classic: false, reason };
        let stored = self.image.group(&group_id).and_then(|group| group.consumer.as_deref());
        let mut records = Vec::with_capacity(2 + members.len() + targets.len());
        if stored.is_none_or(|stored| *stored.epochs() != epochs) {
            records.push(Record::ConsumerGroup(epochs));
        }
        if !member_ids.is_empty() {
            records.push(Record::RemoveConsumerMembers(RemoveConsumerMembers { group_id, member_ids }));
        }
        records.extend(members.into_iter().map(Record::ConsumerMember));
        records.extend(targets.into_iter().map(Record::ConsumerTarget));
        self.store_with_reason(records, rebalance)
    }

    /// Adds a group's records and the reason for its rebalance, if it has one. The reason does not count toward the
    /// size limit, so that it never makes a rebalance fail.
    fn store_with_reason(&mut self, records: Vec<Record>, mut rebalance: Rebalance) -> Result<(), GroupError> {
        self.try_add(records)?;
        if !rebalance.reason.is_empty() {
            rebalance.reason.truncate(rebalance.reason.floor_char_boundary(MAX_REASON_BYTES));
            self.add_unchecked(vec![Record::Rebalance(rebalance)]);
        }
        Ok(())
    }

    /// Stores committed offsets. Offsets for topics that have been deleted in the meantime are dropped. `budget` is
    /// the principal that commits and its limit in bytes.
    pub(super) fn commit_offsets(
        &mut self,
        request: CommitOffsets,
        budget: Option<(String, u64)>,
    ) -> Result<(), GroupError> {
        let CommitOffsets { group_id, topics, retention_ms } = request;
        let stored = self.image.group(&group_id);
        let mut may_grow = false;
        let mut kept = Vec::with_capacity(topics.len());
        for (topic_id, offsets) in
            topics.into_iter().filter(|(topic_id, _)| self.image.consumable_by_id(*topic_id).is_some())
        {
            let partitions = offsets.into_iter().map(|new| PartitionOffset {
                committed_ms: self.now_ms,
                expires_ms: retention_ms.map(|retention_ms| self.now_ms.saturating_add(retention_ms)),
                ..new.into()
            });
            let partitions: Vec<_> = partitions.collect();
            for new in &partitions {
                let old = stored.and_then(|group| group.offset(topic_id, PartitionId(new.partition)));
                may_grow |= old.is_none_or(|old| offset_bytes(old.metadata()) < offset_bytes(&new.metadata));
            }
            kept.push(TopicOffsets { topic_id: topic_id.into(), partitions });
        }
        if kept.is_empty() {
            return Ok(());
        }
        let mut commit = OffsetCommit { group_id, topics: kept, owner: String::new() };
        if let Some((principal, max_bytes)) = budget.filter(|_| may_grow) {
            self.charge(&mut commit, principal, max_bytes)?;
        }
        let keys = commit.topics.iter().flat_map(|topic| {
            let topic_id = topic.topic_id.uuid();
            topic.partitions.iter().map(move |new| PartitionKey { topic_id, index: PartitionId(new.partition) })
        });
        let superseded = self.drop_pending_record(&commit.group_id, keys);
        Ok(self.try_add([Record::OffsetCommit(commit)].into_iter().chain(superseded).collect())?)
    }

    /// Checks a commit against the budget of `principal`, if it makes the group's offsets larger. The principal then
    /// becomes the owner of all of the group's offsets.
    pub(super) fn charge(
        &self,
        commit: &mut OffsetCommit,
        principal: String,
        max_bytes: u64,
    ) -> Result<(), GroupError> {
        let stored = self.image.group(&commit.group_id);
        // If a commit repeats a partition, only the last offset is kept.
        let mut sizes = BTreeMap::new();
        for topic in &commit.topics {
            let topic_id = topic.topic_id.uuid();
            sizes.extend(topic.partitions.iter().map(|new| ((topic_id, new.partition), offset_bytes(&new.metadata))));
        }
        let replaced =
            sizes.keys().filter_map(|(topic_id, partition)| stored?.offset(*topic_id, PartitionId(*partition)));
        let replaced: u64 = replaced.map(|old| offset_bytes(old.metadata())).sum();
        let Some(growth) = sizes.values().sum::<u64>().checked_sub(replaced).filter(|bytes| *bytes > 0) else {
            return Ok(());
        };
        let taken_over = match stored.and_then(|group| group.offsets_charge(&commit.group_id)) {
            Some((owner, _)) if owner == principal => None,
            Some((_, bytes)) => Some(bytes),
            None => Some(group_bytes(&commit.group_id, "")),
        };
        let needed = self.image.group_bytes_of(&principal) + taken_over.unwrap_or(0) + growth;
        if needed > max_bytes {
            return Err(GroupError::OverBudget(needed));
        }
        if taken_over.is_some() {
            commit.owner = principal;
        }
        Ok(())
    }

    /// Removes groups. Unknown groups are ignored. A pending offset counts like a committed one.
    pub(super) fn remove_groups(&mut self, request: RemoveGroups) -> Result<(), GroupError> {
        let should_remove = |group: &Group| !request.only_without_offsets || group.offsets().is_empty();
        let removable =
            request.group_ids.into_iter().filter(|group_id| match self.image.has_pending_offsets(group_id) {
                true => !request.only_without_offsets,
                false => self.image.group(group_id).is_some_and(should_remove),
            });
        let records: Vec<_> = removable.map(|group_id| Record::RemoveGroup(RemoveGroup { group_id })).collect();
        Ok(self.try_add(records)?)
    }

    /// Deletes committed offsets. Unknown offsets are ignored. A client's deletion also drops the pending offsets of
    /// the partitions, whereas an offset does not expire while its partition has a pending one.
    pub(super) fn delete_offsets(&mut self, request: DeleteOffsets) -> Result<(), GroupError> {
        let DeleteOffsets { group_id, mut topics, committed_until_ms } = request;
        let is_expiry = committed_until_ms != i64::MAX;
        let keys = topics.iter().filter(|_| !is_expiry).flat_map(TopicPartitions::keys);
        let mut records = Vec::from_iter(self.drop_pending_record(&group_id, keys));
        let Some(group) = self.image.group(&group_id) else { return Ok(self.try_add(records)?) };
        let unstable = self.image.unstable_offsets(&group_id);
        for topic in &mut topics {
            let topic_id = topic.topic_id.uuid();
            let should_remove = |committed: &CommittedOffset| {
                let key = PartitionKey { topic_id, index: committed.partition };
                !is_expiry
                    || committed.committed_ms <= committed_until_ms
                        && !unstable.is_some_and(|unstable| unstable.contains(key))
            };
            topic.partitions.sort_unstable();
            topic.partitions.dedup();
            topic
                .partitions
                .retain(|partition| group.offset(topic_id, PartitionId(*partition)).is_some_and(should_remove));
        }
        topics.retain(|topic| !topic.partitions.is_empty());
        if topics.is_empty() {
            return Ok(self.try_add(records)?);
        }
        let removed: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
        let is_emptied = group.generation.is_none() && group.consumer.is_none() && removed == group.offsets().len();
        if is_emptied && !is_expiry {
            // As in Kafka, the group continues to exist until empty groups are cleaned up, so that a client can delete
            // the offsets and then the group.
            let owner = group.offsets_charge(&group_id).map(|(owner, _)| owner.to_owned()).unwrap_or_default();
            let empty =
                GroupRecord { group_id: group_id.clone(), changed_ms: self.now_ms, owner, ..GroupRecord::default() };
            records.push(Record::Group(empty));
        }
        records.push(Record::RemoveOffsets(RemoveOffsets { group_id, topics }));
        Ok(self.try_add(records)?)
    }
}

impl From<NewOffset> for PartitionOffset {
    fn from(NewOffset { partition, offset, leader_epoch, metadata }: NewOffset) -> Self {
        let leader_epoch = (leader_epoch >= 0).then_some(leader_epoch.0);
        PartitionOffset { partition: partition.0, offset: offset.0, leader_epoch, metadata, ..Self::default() }
    }
}
