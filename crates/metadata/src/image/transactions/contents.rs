//! The partitions and pending offsets of a transaction.
//!
//! Clones share their contents, and sizes are running totals, so that a small change to a large transaction is cheap.

use std::sync::Arc;

use chronik_protocol::types::{PartitionId, PartitionKey, TopicId};

use crate::image::sorted::SortedList;
use crate::image::{group_bytes, offset_bytes};
use crate::record::{PendingOffset, TopicPartitions};

/// The bytes that one partition adds to the size of a transaction.
pub const TRANSACTION_PARTITION_BYTES: u64 = 32;

/// A transaction whose outcome is not decided.
#[derive(Clone, Debug, Default)]
pub struct OpenTransaction {
    /// The start time in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// The partitions.
    pub partitions: PartitionSet,
    /// The groups in order of group ID.
    pub(super) groups: SortedList<Arc<PendingOffsets>>,
    pub(super) group_count: usize,
    /// The sum of [`PendingOffsets::bytes`] over `groups`.
    group_bytes: u64,
}

/// The partitions of a transaction.
#[derive(Clone, Debug, Default)]
pub struct PartitionSet {
    pub(super) sorted: SortedList<PartitionKey>,
    len: usize,
}

/// The offsets of one group in an open transaction.
#[derive(Clone, Debug, Default)]
pub struct PendingOffsets {
    /// The group ID.
    pub group_id: Arc<str>,
    /// The principal or IP address whose budget the offsets are charged to. Empty if it is unknown.
    pub owner: Arc<str>,
    pub(super) sorted: SortedList<Arc<PendingOffset>>,
    len: usize,
    /// The sum of [`PendingOffset::bytes`] over all offsets.
    pending_bytes: u64,
    /// The sum of [`offset_bytes`] over all offsets.
    committed_bytes: u64,
}

impl OpenTransaction {
    /// Returns whether the transaction includes a partition.
    pub fn includes(&self, key: PartitionKey) -> bool {
        self.partitions.contains(key)
    }

    /// Returns the offsets of a group, or `None` if the transaction does not include the group.
    pub fn group(&self, group_id: &str) -> Option<&PendingOffsets> {
        self.groups.find(|group| str::cmp(&group.group_id, group_id)).map(Arc::as_ref)
    }

    /// Returns the groups in order of group ID.
    pub fn groups(&self) -> impl Iterator<Item = &PendingOffsets> {
        self.groups.iter().map(Arc::as_ref)
    }

    /// Returns the size in bytes, which is an upper bound for the encoded size of the partitions and offsets.
    pub fn bytes(&self) -> u64 {
        self.partitions.len() as u64 * TRANSACTION_PARTITION_BYTES + self.group_bytes
    }

    pub(super) fn new(started_ms: i64) -> Self {
        OpenTransaction { started_ms, ..Self::default() }
    }

    pub(super) fn put_group(&mut self, pending: PendingOffsets) {
        let group_id = pending.group_id.clone();
        self.group_bytes += pending.bytes();
        let replaced = self.groups.put(Arc::new(pending), |group| group.group_id.cmp(&group_id));
        self.group_count += usize::from(replaced.is_none());
        self.group_bytes -= replaced.map_or(0, |replaced| replaced.bytes());
    }

    pub(super) fn remove_topic(&mut self, topic_id: TopicId) {
        self.partitions.remove_topic(topic_id);
        let first = PartitionKey { topic_id, index: PartitionId::MIN };
        let groups = self.groups.clone();
        for group in groups.iter() {
            let keys = group.sorted.iter_from(|offset| offset.key().cmp(&first)).map(|offset| offset.key());
            let mut pending = PendingOffsets::clone(group);
            keys.take_while(|key| key.topic_id == topic_id).for_each(|key| pending.remove(key));
            if pending.len < group.len {
                self.put_group(pending);
            }
        }
    }
}

impl PartitionSet {
    /// Returns the number of partitions.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no partitions.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether the set has a partition.
    pub fn contains(&self, key: PartitionKey) -> bool {
        self.sorted.find(|entry| entry.cmp(&key)).is_some()
    }

    /// Returns the partitions in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = &PartitionKey> {
        self.sorted.iter()
    }

    /// Returns the partitions by topic, in ascending order.
    pub fn by_topic(&self) -> Vec<TopicPartitions> {
        TopicPartitions::from_keys(&self.iter().copied().collect::<Vec<_>>())
    }

    pub(super) fn add(&mut self, topics: &[TopicPartitions]) {
        for key in topics.iter().flat_map(TopicPartitions::keys) {
            self.len += usize::from(self.sorted.insert(key, |entry| entry.cmp(&key)).is_ok());
        }
    }

    pub(super) fn remove(&mut self, key: PartitionKey) {
        self.len -= usize::from(self.sorted.remove(|entry| entry.cmp(&key)).is_some());
    }

    pub(super) fn remove_topic(&mut self, topic_id: TopicId) {
        let first = PartitionKey { topic_id, index: PartitionId::MIN };
        let before = self.sorted.clone();
        for key in before.iter_from(|key| key.cmp(&first)).take_while(|key| key.topic_id == topic_id) {
            self.remove(*key);
        }
    }
}

impl PendingOffsets {
    /// Returns the offset for a partition.
    pub fn get(&self, key: PartitionKey) -> Option<&PendingOffset> {
        self.sorted.find(|offset| offset.key().cmp(&key)).map(Arc::as_ref)
    }

    pub(crate) fn new(group_id: &str) -> Self {
        PendingOffsets { group_id: group_id.into(), ..PendingOffsets::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the offsets in order of partition.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &PendingOffset> {
        self.sorted.iter().map(Arc::as_ref)
    }

    /// Returns the bytes that are charged to the owner's budget for groups. A commit cannot fail, so this is the most
    /// that it can store: the offsets and a new group.
    pub(crate) fn charged_bytes(&self) -> u64 {
        if self.is_empty() { 0 } else { group_bytes(&self.group_id, "") + self.committed_bytes }
    }

    pub(crate) fn put(&mut self, offset: &PendingOffset) {
        let key = offset.key();
        self.len += 1;
        self.pending_bytes += offset.bytes();
        self.committed_bytes += offset_bytes(&offset.offset.metadata);
        let replaced = self.sorted.put(Arc::new(offset.clone()), |entry| entry.key().cmp(&key));
        self.subtract(replaced);
    }

    pub(super) fn remove(&mut self, key: PartitionKey) {
        let removed = self.sorted.remove(|entry| entry.key().cmp(&key));
        self.subtract(removed);
    }

    fn subtract(&mut self, removed: Option<Arc<PendingOffset>>) {
        if let Some(removed) = removed {
            self.len -= 1;
            self.pending_bytes -= removed.bytes();
            self.committed_bytes -= offset_bytes(&removed.offset.metadata);
        }
    }

    /// Returns the bytes that the group adds to the size of its transaction.
    fn bytes(&self) -> u64 {
        group_bytes(&self.group_id, &self.owner) + self.pending_bytes
    }
}

impl PendingOffset {
    /// Returns the bytes that this offset adds to the size of a transaction.
    pub fn bytes(&self) -> u64 {
        96 + self.offset.metadata.len() as u64
    }
}
