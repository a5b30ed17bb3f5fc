//! `__consumer_offsets` and `__transaction_state` as compacted, read-only views of a metadata image
//! (`docs/decisions/groups.md`).
//!
//! Applying a change to a key gives it the next offset of its partition. Records are encoded only when they are read.

mod format;
mod log;
mod read;

use chronik_protocol::types::{PartitionId, TopicId};

pub(super) use self::log::SystemLog;
pub use self::read::SystemPartition;
use super::topics::Topics;
use super::{CommittedOffset, Image, Topic, TransactionalId};
use crate::record::{Deletion, GroupRecord, Record, SystemPartitionRecord};

/// The number of partitions of each system topic.
pub const SYSTEM_PARTITIONS: usize = 50;

/// One of Kafka's internal topics that Chronik derives from the metadata image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemTopic {
    /// `__consumer_offsets`, with the committed offsets and the generations of classic groups.
    ConsumerOffsets,
    /// `__transaction_state`, with the transactional IDs.
    TransactionState,
}

impl SystemTopic {
    const ALL: [SystemTopic; 2] = [SystemTopic::ConsumerOffsets, SystemTopic::TransactionState];

    /// Returns the topic name.
    pub const fn name(self) -> &'static str {
        match self {
            SystemTopic::ConsumerOffsets => "__consumer_offsets",
            SystemTopic::TransactionState => "__transaction_state",
        }
    }

    /// Returns the topic ID, which is the same in every cluster.
    pub const fn id(self) -> TopicId {
        match self {
            SystemTopic::ConsumerOffsets => TopicId::from_u128(0x5750_0001),
            SystemTopic::TransactionState => TopicId::from_u128(0x5750_0002),
        }
    }
}

/// A topic that groups can subscribe to and commit offsets for: a stored topic or a system topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumableTopic<'a> {
    /// The topic ID.
    pub id: TopicId,
    /// The topic name.
    pub name: &'a str,
    /// The number of partitions.
    pub partitions: i32,
}

impl ConsumableTopic<'_> {
    /// Returns whether the topic has a partition with this index.
    pub fn has_partition(&self, index: PartitionId) -> bool {
        (0..self.partitions).contains(&index.0)
    }
}

impl<'a> From<&'a Topic> for ConsumableTopic<'a> {
    fn from(topic: &'a Topic) -> Self {
        ConsumableTopic { id: topic.id, name: topic.name(), partitions: topic.partitions().len() as i32 }
    }
}

impl From<SystemTopic> for ConsumableTopic<'_> {
    fn from(topic: SystemTopic) -> Self {
        ConsumableTopic { id: topic.id(), name: topic.name(), partitions: SYSTEM_PARTITIONS as i32 }
    }
}

/// The state from which one record of a system topic is encoded.
#[derive(Clone, Copy)]
enum Source<'a> {
    /// A group ID and one of the group's committed offsets.
    Offset(&'a str, &'a CommittedOffset),
    Generation(&'a GroupRecord),
    Transaction(&'a TransactionalId),
    /// A deletion and, if it deleted committed offsets, one of its partitions.
    Tombstone(&'a Deletion, Option<i32>),
}

/// Returns the name of the stored topic or system topic with this ID.
pub(super) fn topic_name(topics: &Topics, id: TopicId) -> Option<&str> {
    let system = || SystemTopic::ALL.into_iter().find(|topic| topic.id() == id).map(SystemTopic::name);
    topics.by_id(id).map(Topic::name).or_else(system)
}

impl Image {
    /// Returns the system topics.
    pub fn system_topics(&self) -> impl Iterator<Item = SystemTopic> {
        SystemTopic::ALL.into_iter()
    }

    /// Returns the system topic with this name.
    pub fn system_topic(&self, name: &str) -> Option<SystemTopic> {
        self.system_topics().find(|topic| topic.name() == name)
    }

    /// Returns the system topic with this ID.
    pub fn system_topic_by_id(&self, id: TopicId) -> Option<SystemTopic> {
        self.system_topics().find(|topic| topic.id() == id)
    }

    /// Returns the stored topic or system topic with this name.
    pub fn consumable(&self, name: &str) -> Option<ConsumableTopic<'_>> {
        self.topic(name).map(Into::into).or_else(|| self.system_topic(name).map(Into::into))
    }

    /// Returns the stored topic or system topic with this ID.
    pub fn consumable_by_id(&self, id: TopicId) -> Option<ConsumableTopic<'_>> {
        self.topic_by_id(id).map(Into::into).or_else(|| self.system_topic_by_id(id).map(Into::into))
    }

    pub(super) fn restore_system_partition(&mut self, r: &SystemPartitionRecord) {
        let Some(topic) = self.system_topic(&r.topic) else { return };
        let partition = r.partition as usize;
        let mut offsets = r.offsets.iter().copied();
        let log = match topic {
            SystemTopic::ConsumerOffsets => {
                self.groups.assign_system_offsets(partition, &mut offsets);
                &mut self.groups.system_log
            }
            SystemTopic::TransactionState => {
                self.transactions.assign_system_offsets(partition, &mut offsets);
                &mut self.transactions.system_log
            }
        };
        log.restore(partition, r.end_offset, &r.tombstones);
    }

    fn system_log(&self, topic: SystemTopic) -> &SystemLog {
        match topic {
            SystemTopic::ConsumerOffsets => &self.groups.system_log,
            SystemTopic::TransactionState => &self.transactions.system_log,
        }
    }

    /// Visits the keys of a partition that have a value, each with its offset, in the order of
    /// [`SystemPartitionRecord::offsets`].
    fn for_each_system_value<'a>(
        &'a self,
        topic: SystemTopic,
        partition: usize,
        visit: &mut dyn FnMut(i64, Source<'a>),
    ) {
        for id in self.system_log(topic).ids(partition) {
            if topic == SystemTopic::TransactionState {
                if let Some(state) = self.transactional_id(id) {
                    visit(state.system_offset, Source::Transaction(state));
                }
            } else if let Some(group) = self.group(id) {
                if let Some(generation) = &group.generation {
                    visit(group.generation_system_offset, Source::Generation(generation));
                }
                group.offsets().iter().for_each(|offset| visit(offset.system_offset, Source::Offset(id, offset)));
            }
        }
    }

    /// Visits the records that reproduce the offsets and tombstones of the partitions that are not empty.
    pub(super) fn for_each_system_record(&self, visit: &mut dyn FnMut(&Record)) {
        for topic in self.system_topics() {
            let log = self.system_log(topic);
            for partition in 0..SYSTEM_PARTITIONS {
                let end_offset = log.end_offset(partition);
                let mut offsets = Vec::new();
                self.for_each_system_value(topic, partition, &mut |offset, _| offsets.push(offset));
                let tombstones: Vec<_> = log.deletions(partition).cloned().collect();
                if end_offset != 0 || !offsets.is_empty() || !tombstones.is_empty() {
                    let topic = topic.name().to_owned();
                    let partition = partition as u32;
                    let record = SystemPartitionRecord { topic, partition, end_offset, offsets, tombstones };
                    visit(&Record::SystemPartition(record));
                }
            }
        }
    }
}
