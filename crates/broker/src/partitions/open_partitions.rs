//! The index of partitions whose logs are open.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use chronik_protocol::types::{PartitionId, PartitionKey, TopicId, TopicName};

use crate::partitions::Partition;

/// Open partitions, indexed by topic ID and by topic name. The name index is needed because a recreated topic must not
/// be served while the earlier topic with the same name can still write to their shared directory.
#[derive(Default)]
pub(super) struct OpenPartitions {
    by_key: HashMap<PartitionKey, Arc<Partition>, foldhash::fast::FixedState>,
    by_name: HashMap<(TopicName, PartitionId), TopicId, foldhash::fast::FixedState>,
    /// The keys of `by_key` in order.
    keys: BTreeSet<PartitionKey>,
    /// The partition that is being closed. Lookups no longer return it, but its log may still be written to.
    closing: Option<PartitionKey>,
}

impl OpenPartitions {
    /// Returns the partition if it is open and not being closed.
    pub(super) fn get(&self, key: &PartitionKey) -> Option<&Arc<Partition>> {
        self.by_key.get(key).filter(|_| self.closing != Some(*key))
    }

    /// Returns the partition even if it is being closed, because it stays open if that fails.
    pub(super) fn get_even_if_closing(&self, key: &PartitionKey) -> Option<&Arc<Partition>> {
        self.by_key.get(key)
    }

    /// Returns the ID of the topic whose partition is open under this topic name and index.
    pub(super) fn topic_id_of(&self, name: &TopicName, index: PartitionId) -> Option<TopicId> {
        self.by_name.get(&(name.clone(), index)).copied()
    }

    /// Returns whether this exact instance is open and not being closed. An instance that was closed and then reopened
    /// does not match.
    pub(super) fn contains_instance(&self, partition: &Arc<Partition>) -> bool {
        self.get(&partition.key).is_some_and(|open| Arc::ptr_eq(open, partition))
    }

    /// Returns whether the partition's log may still be written to, which includes a log that is being closed.
    pub(super) fn is_open(&self, key: &PartitionKey) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn insert(&mut self, partition: Arc<Partition>) {
        self.by_name.insert((partition.topic.clone(), partition.key.index), partition.key.topic_id);
        self.keys.insert(partition.key);
        self.by_key.insert(partition.key, partition);
    }

    pub(super) fn remove(&mut self, key: &PartitionKey) -> Option<Arc<Partition>> {
        let partition = self.by_key.remove(key)?;
        self.keys.remove(key);
        self.by_name.remove(&(partition.topic.clone(), key.index));
        Some(partition)
    }

    /// Hides a partition from lookups until [`OpenPartitions::end_closing`]. Only one partition can be closing at a
    /// time.
    pub(super) fn begin_closing(&mut self, key: PartitionKey) {
        debug_assert!(self.closing.is_none());
        self.closing = Some(key);
    }

    /// Finishes an attempt to close a partition: removes the partition if `is_closed`, and otherwise makes it visible
    /// to lookups again.
    pub(super) fn end_closing(&mut self, is_closed: bool) {
        if let Some(key) = self.closing.take().filter(|_| is_closed) {
            self.remove(&key);
        }
    }

    /// Returns all partitions in the order of their keys, including one that is being closed.
    pub(super) fn all(&self) -> Vec<Arc<Partition>> {
        self.keys.iter().map(|key| self.by_key[key].clone()).collect()
    }

    /// Returns the partitions of one topic, including one that is being closed.
    pub(super) fn of_topic(&self, topic_id: TopicId) -> Vec<Arc<Partition>> {
        self.keys.range(super::keys_of(topic_id)).map(|key| self.by_key[key].clone()).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }
}
