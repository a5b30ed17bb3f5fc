//! The groups in a metadata image: their stored membership and committed offsets.

use std::sync::Arc;

use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use imbl::{OrdMap, OrdSet};

use super::consumer::ConsumerGroup;
use super::name::CompactName;
use super::offsets::{CommittedOffset, Offsets};
use super::system_topics::{SystemLog, topic_name};
use super::topics::Topics;
use crate::record::{
    ConsumerGroupRecord, GroupRecord, OffsetCommit, PartitionOffset, Record, RemoveOffsets, TopicOffsets,
};

/// The maximum number of committed offsets in one snapshot record.
const OFFSETS_PER_RECORD: usize = 1000;

/// Returns the bytes that a stored group is charged without its members and offsets.
pub fn group_bytes(group_id: &str, protocol_type: &str) -> u64 {
    (256 + 2 * group_id.len() + protocol_type.len()).max(512) as u64
}

/// The stored state of a group: its membership and committed offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The last stored generation of a classic group. `None` for a KIP-848 consumer group or a group that only commits
    /// offsets.
    pub generation: Option<Arc<GroupRecord>>,
    /// The state of a KIP-848 consumer group. At most one of this field and `generation` is set.
    pub consumer: Option<Arc<ConsumerGroup>>,
    offsets: Offsets,
    /// The principal or IP address whose budget the offsets are charged to. Empty if it is unknown.
    offsets_owner: Arc<str>,
    /// The offset of `generation` in `__consumer_offsets`, or 0 if there is no generation.
    pub(super) generation_system_offset: i64,
}

impl Group {
    /// Returns the committed offsets, ordered by topic ID and partition.
    pub fn offsets(&self) -> &Offsets {
        &self.offsets
    }

    /// Returns the committed offset for a partition, if any.
    pub fn offset(&self, topic_id: TopicId, partition: PartitionId) -> Option<&CommittedOffset> {
        self.offsets.get(topic_id, partition)
    }

    /// Returns the principal or IP address whose budget the members are charged to, and the bytes that the group's
    /// record is charged without them. Returns `None` if the group has only offsets.
    pub fn membership_charge(&self, group_id: &str) -> Option<(&str, u64)> {
        let (owner, protocol_type) = match (&self.generation, &self.consumer) {
            (Some(generation), _) => (&generation.owner, generation.protocol_type.as_deref()),
            (None, consumer) => (&consumer.as_ref()?.epochs().owner, None),
        };
        Some((owner, group_bytes(group_id, protocol_type.unwrap_or_default())))
    }

    /// Returns the owner of the offsets and the bytes that it is charged, or `None` if the group has no offsets.
    pub(crate) fn offsets_charge(&self, group_id: &str) -> Option<(&str, u64)> {
        (!self.offsets.is_empty())
            .then(|| (&*self.offsets_owner, group_bytes(group_id, "") + self.offsets.charged_bytes))
    }

    fn charges(&self, group_id: &str) -> [Option<(&str, u64)>; 2] {
        [self.membership_charge(group_id), self.offsets_charge(group_id)]
    }

    fn has_offsets_of(&self, topic_id: TopicId) -> bool {
        self.offsets.of_topic(topic_id).next().is_some()
    }

    fn is_empty(&self) -> bool {
        self.generation.is_none() && self.consumer.is_none() && self.offsets.is_empty()
    }
}

/// All groups, indexed by group ID and by topic.
#[derive(Clone, Default)]
pub(super) struct Groups {
    by_id: OrdMap<Arc<str>, Arc<Group>>,
    /// An index of the groups that have offsets for each topic, so that deleting a topic visits only those groups.
    by_topic: OrdSet<(TopicId, Arc<str>)>,
    offsets: u64,
    pub(super) charges: Charges,
    pub(super) system_log: SystemLog,
}

/// The bytes that the stored groups and their offsets are charged.
#[derive(Clone, Default)]
pub(super) struct Charges {
    /// An owner without any bytes is not in the map.
    pub(super) by_owner: OrdMap<Arc<str>, u64>,
    pub(super) total: u64,
}

impl Groups {
    pub fn get(&self, group_id: &str) -> Option<&Group> {
        self.by_id.get(group_id).map(|group| &**group)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.by_id.iter().map(|(id, group)| (&**id, &**group))
    }

    pub fn next_id(&self, previous: Option<Arc<str>>) -> Option<Arc<str>> {
        let from_previous = previous.clone().unwrap_or_default()..;
        self.by_id.range(from_previous).map(|(id, _)| id).find(|id| Some(*id) != previous.as_ref()).cloned()
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the IDs of the groups that have offsets for a topic, in ascending order.
    pub fn of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = &Arc<str>> {
        let from_first = (topic_id, Arc::default())..;
        self.by_topic.range(from_first).take_while(move |(id, _)| *id == topic_id).map(|(_, group_id)| group_id)
    }

    /// Returns the total number of committed offsets across all groups.
    pub fn offset_count(&self) -> u64 {
        self.offsets
    }

    pub fn put(&mut self, r: &GroupRecord) {
        self.change(&r.group_id, |group, log| {
            group.generation = Some(Arc::new(r.clone()));
            group.generation_system_offset = log.append(&r.group_id, 1);
            group.consumer = None;
        });
    }

    pub fn put_consumer(&mut self, r: &ConsumerGroupRecord) {
        self.change(&r.group_id, |group, log| {
            if group.generation.take().is_some() {
                group.generation_system_offset = 0;
                log.delete_id(&r.group_id);
            }
            Arc::make_mut(group.consumer.get_or_insert_default()).put(r);
        });
    }

    pub fn change_consumer(&mut self, group_id: &str, change: impl FnOnce(&mut ConsumerGroup)) {
        if self.get(group_id).is_some_and(|group| group.consumer.is_some()) {
            self.change(group_id, |group, _| change(Arc::make_mut(group.consumer.get_or_insert_default())));
        }
    }

    pub fn remove(&mut self, group_id: &str, topics: &Topics) {
        let Some((group_id, group)) = self.by_id.remove_with_key(group_id) else { return };
        self.offsets -= group.offsets.len() as u64;
        recharge(&mut self.charges, group.charges(&group_id), [None; 2]);
        let mut deleted = Vec::new();
        for topic_id in group.offsets.topics() {
            self.by_topic.remove(&(topic_id, group_id.clone()));
            let partitions = group.offsets.of_topic(topic_id).map(|committed| committed.partition.0).collect();
            deleted.push((topic_name(topics, topic_id).unwrap_or_default(), partitions));
        }
        self.system_log.delete_offsets(&group_id, deleted);
        if group.generation.is_some() {
            self.system_log.delete_id(&group_id);
        }
        self.system_log.remove_id(&group_id);
    }

    /// Applies an offset commit. Offsets for topics that do not exist are dropped, so that a recreated topic cannot
    /// inherit them.
    pub fn commit(&mut self, r: &OffsetCommit, topics: &Topics) {
        let mut new_topics = Vec::new();
        self.change(&r.group_id, |group, log| {
            if !r.owner.is_empty() {
                group.offsets_owner = r.owner.as_str().into();
            }
            let existing = r.topics.iter().filter(|topic| topic_name(topics, topic.topic_id.uuid()).is_some());
            let mut system_offset = log.append(&r.group_id, existing.clone().map(|topic| topic.partitions.len()).sum());
            for topic in existing {
                let topic_id = topic.topic_id.uuid();
                if !topic.partitions.is_empty() && !group.has_offsets_of(topic_id) {
                    new_topics.push(topic_id);
                }
                for committed in &topic.partitions {
                    group.offsets.put(CommittedOffset {
                        topic_id,
                        partition: PartitionId(committed.partition),
                        leader_epoch: committed.leader_epoch.map_or(LeaderEpoch::UNKNOWN, LeaderEpoch),
                        offset: Offset(committed.offset),
                        committed_ms: committed.committed_ms,
                        expires_ms: committed.expires_ms.unwrap_or(-1),
                        metadata: (!committed.metadata.is_empty()).then(|| Arc::new(committed.metadata.clone())),
                        system_offset,
                    });
                    system_offset = system_offset.saturating_add(1);
                }
            }
        });
        if new_topics.is_empty() {
            return;
        }
        let Some((group_id, _)) = self.by_id.get_key_value(&*r.group_id) else { return };
        self.by_topic.extend(new_topics.into_iter().map(|topic_id| (topic_id, group_id.clone())));
    }

    pub fn remove_offsets(&mut self, r: &RemoveOffsets, topics: &Topics) {
        let Some(group_id) = self.by_id.get_key_value(&*r.group_id).map(|(id, _)| id.clone()) else { return };
        let mut emptied_topics = Vec::new();
        self.change(&r.group_id, |group, log| {
            let mut deleted = Vec::new();
            for topic in &r.topics {
                let topic_id = topic.topic_id.uuid();
                let mut removed = topic.partitions.clone();
                removed.retain(|partition| group.offsets.remove(topic_id, PartitionId(*partition)));
                deleted.push((topic_name(topics, topic_id).unwrap_or_default(), removed));
                if !group.has_offsets_of(topic_id) {
                    emptied_topics.push(topic_id);
                }
            }
            log.delete_offsets(&group_id, deleted);
        });
        for topic_id in emptied_topics {
            self.by_topic.remove(&(topic_id, group_id.clone()));
        }
    }

    /// Removes the committed offsets for a deleted topic from all groups.
    pub fn remove_topic(&mut self, topic_id: TopicId, name: &str) {
        let group_ids: Vec<_> = self.of_topic(topic_id).cloned().collect();
        for group_id in group_ids {
            self.change(&group_id, |group, log| {
                let partitions: Vec<_> =
                    group.offsets.of_topic(topic_id).map(|committed| committed.partition.0).collect();
                for partition in &partitions {
                    group.offsets.remove(topic_id, PartitionId(*partition));
                }
                log.delete_offsets(&group_id, vec![(name, partitions)]);
            });
            self.by_topic.remove(&(topic_id, group_id));
        }
    }

    /// Modifies a group, creating it first if necessary and removing it afterwards if it is empty.
    fn change(&mut self, group_id: &str, change: impl FnOnce(&mut Group, &mut SystemLog)) {
        let key = Arc::<str>::from(group_id);
        let group = Arc::make_mut(self.by_id.entry(key.clone()).or_default());
        if group.is_empty() {
            self.system_log.add_id(&key);
        }
        self.offsets -= group.offsets.len() as u64;
        let before =
            group.charges(group_id).map(|charge| charge.map(|(owner, bytes)| (CompactName::new(owner), bytes)));
        change(group, &mut self.system_log);
        if group.offsets.is_empty() {
            group.offsets_owner = Arc::default();
        }
        let before = before.each_ref().map(|charge| charge.as_ref().map(|(owner, bytes)| (owner.as_str(), *bytes)));
        recharge(&mut self.charges, before, group.charges(group_id));
        self.offsets += group.offsets.len() as u64;
        if group.is_empty() {
            self.by_id.remove(group_id);
            self.system_log.remove_id(&key);
        }
    }

    /// Gives the next of `offsets` to each generation and committed offset in a partition of `__consumer_offsets`.
    pub fn assign_system_offsets(&mut self, partition: usize, offsets: &mut dyn Iterator<Item = i64>) {
        for group_id in self.system_log.ids(partition) {
            let Some(group) = self.by_id.get_mut(group_id).map(Arc::make_mut) else { continue };
            if group.generation.is_some() {
                group.generation_system_offset = offsets.next().unwrap_or_default();
            }
            group.offsets.assign_system_offsets(offsets);
        }
    }

    /// Visits the records that reproduce all groups, in order of group ID.
    pub fn for_each_record(&self, visit: &mut impl FnMut(&Record)) {
        for (group_id, group) in self.iter() {
            if let Some(generation) = &group.generation {
                visit(&Record::Group(GroupRecord::clone(generation)));
            }
            if let Some(consumer) = &group.consumer {
                consumer.for_each_record(visit);
            }
            let mut offsets = group.offsets.iter().peekable();
            while offsets.peek().is_some() {
                let chunk: Vec<_> = offsets.by_ref().take(OFFSETS_PER_RECORD).collect();
                let topics = chunk.chunk_by(|a, b| a.topic_id == b.topic_id).map(topic_offsets).collect();
                visit(&Record::OffsetCommit(OffsetCommit {
                    group_id: group_id.to_owned(),
                    topics,
                    owner: group.offsets_owner.to_string(),
                }));
            }
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let group_bytes = |(id, group): (&str, &Group)| {
            let generation = group.generation.as_ref().map_or(0, |generation| generation_bytes(generation));
            2 * 16
                + id.len()
                + size_of::<Group>()
                + generation
                + group.consumer.as_ref().map_or(0, |consumer| consumer.memory_bytes())
                + group.offsets.memory_bytes()
        };
        // `by_topic` shares its group ID strings with `by_id`, so they are counted only once.
        self.iter().map(group_bytes).sum::<usize>()
            + self.by_topic.len() * size_of::<(TopicId, Arc<str>)>()
            + self.system_log.memory_bytes()
    }
}

/// Replaces the charges `before` with the charges `after` in the totals of their owners.
fn recharge(charges: &mut Charges, before: [Option<(&str, u64)>; 2], after: [Option<(&str, u64)>; 2]) {
    for (before, after) in before.into_iter().zip(after).filter(|(before, after)| before != after) {
        if let Some((owner, bytes)) = after {
            *charges.by_owner.entry(owner.into()).or_default() += bytes;
            charges.total += bytes;
        }
        if let Some((owner, bytes)) = before
            && let Some(used) = charges.by_owner.get_mut(owner)
        {
            *used -= bytes;
            charges.total -= bytes;
            if *used == 0 {
                charges.by_owner.remove(owner);
            }
        }
    }
}

fn generation_bytes(generation: &GroupRecord) -> usize {
    let members = generation.members.iter().map(|member| {
        size_of_val(member)
            + member.member_id.len()
            + member.client_id.len()
            + member.client_host.len()
            + member.metadata.len()
            + member.assignment.len()
    });
    size_of::<GroupRecord>() + generation.group_id.len() + members.sum::<usize>()
}

fn topic_offsets(offsets: &[&CommittedOffset]) -> TopicOffsets {
    let partitions = offsets.iter().map(|committed| PartitionOffset {
        partition: committed.partition.0,
        offset: committed.offset.0,
        leader_epoch: (committed.leader_epoch >= 0).then_some(committed.leader_epoch.0),
        metadata: committed.metadata().to_owned(),
        committed_ms: committed.committed_ms,
        expires_ms: (committed.expires_ms >= 0).then_some(committed.expires_ms),
    });
    TopicOffsets { topic_id: offsets[0].topic_id.into(), partitions: partitions.collect() }
}
