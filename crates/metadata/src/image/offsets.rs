//! The committed offsets of one group.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};

use super::sorted::SortedList;

/// The offset that a group has committed for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The topic ID.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: PartitionId,
    /// The leader epoch of the last consumed record, or -1 if the client did not provide it.
    pub leader_epoch: LeaderEpoch,
    /// The committed offset.
    pub offset: Offset,
    /// The commit time in milliseconds since the Unix epoch.
    pub committed_ms: i64,
    /// The expiry time in milliseconds since the Unix epoch, or -1 if the group's offset retention applies.
    pub expires_ms: i64,
    /// The metadata, unless it is empty. The pointer to a `String` is half as large as a pointer to a `str`.
    pub(super) metadata: Option<Arc<String>>,
    /// The offset of this commit in `__consumer_offsets`.
    pub(super) system_offset: i64,
}

/// Checks at compile time that a committed offset is small enough for one million of them to fit in 100 MB of memory.
const _: () = assert!(size_of::<CommittedOffset>() <= 64);

impl CommittedOffset {
    /// Returns the metadata string that the client committed with the offset.
    pub fn metadata(&self) -> &str {
        self.metadata.as_deref().map_or("", String::as_str)
    }

    fn key(&self) -> (TopicId, PartitionId) {
        (self.topic_id, self.partition)
    }
}

/// Returns the bytes that a committed offset with this metadata is charged to its owner. Short metadata is free, so
/// that a client whose metadata varies in length can overwrite its offsets when its budget is used up.
pub fn offset_bytes(metadata: &str) -> u64 {
    64 + metadata.len().saturating_sub(32) as u64
}

/// The committed offsets of one group, ordered by topic ID and partition.
#[derive(Clone, Debug, Default)]
pub struct Offsets {
    sorted: SortedList<CommittedOffset>,
    len: usize,
    /// The sum of [`offset_bytes`] over all offsets.
    pub(super) charged_bytes: u64,
}

impl PartialEq for Offsets {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Offsets {}

impl Offsets {
    /// Returns the number of committed offsets.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no committed offsets.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns all offsets, ordered by topic ID and partition.
    pub fn iter(&self) -> impl Iterator<Item = &CommittedOffset> {
        self.sorted.iter()
    }

    /// Returns the offsets for one topic, ordered by partition.
    pub fn of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = &CommittedOffset> {
        let tail = self.sorted.iter_from(move |entry| entry.key().cmp(&(topic_id, PartitionId::MIN)));
        tail.take_while(move |entry| entry.topic_id == topic_id)
    }

    /// Returns the IDs of the topics that have committed offsets.
    pub fn topics(&self) -> BTreeSet<TopicId> {
        self.iter().map(|entry| entry.topic_id).collect()
    }

    /// Returns the committed offset for a partition, if any.
    pub fn get(&self, topic_id: TopicId, partition: PartitionId) -> Option<&CommittedOffset> {
        self.sorted.find(|entry| entry.key().cmp(&(topic_id, partition)))
    }

    pub(super) fn put(&mut self, offset: CommittedOffset) {
        let key = offset.key();
        self.len += 1;
        self.charged_bytes += offset_bytes(offset.metadata());
        let replaced = self.sorted.put(offset, |entry| entry.key().cmp(&key));
        self.subtract(replaced);
    }

    /// Removes the offset for a partition, and returns whether there was one.
    pub(super) fn remove(&mut self, topic_id: TopicId, partition: PartitionId) -> bool {
        let removed = self.sorted.remove(|entry| entry.key().cmp(&(topic_id, partition)));
        let existed = removed.is_some();
        self.subtract(removed);
        existed
    }

    /// Gives the next of `offsets` to each committed offset, as its offset in `__consumer_offsets`.
    pub(super) fn assign_system_offsets(&mut self, offsets: &mut dyn Iterator<Item = i64>) {
        self.sorted.iter_mut().zip(offsets).for_each(|(committed, offset)| committed.system_offset = offset);
    }

    fn subtract(&mut self, removed: Option<CommittedOffset>) {
        if let Some(removed) = removed {
            self.len -= 1;
            self.charged_bytes -= offset_bytes(removed.metadata());
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let metadata_sizes =
            self.iter().filter_map(|offset| offset.metadata.as_ref()).map(|metadata| 40 + metadata.len());
        self.sorted.memory_bytes() + metadata_sizes.sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn committed(topic: u128, partition: PartitionId, offset: i64) -> CommittedOffset {
        let topic_id = TopicId::from_u128(topic);
        CommittedOffset {
            topic_id,
            partition,
            leader_epoch: LeaderEpoch(0),
            offset: Offset(offset),
            committed_ms: 0,
            expires_ms: -1,
            metadata: None,
            system_offset: 0,
        }
    }

    /// Returns a permutation of `0..n`, provided that `n` is not a multiple of the prime 7,919.
    fn scattered(n: i64) -> impl Iterator<Item = i64> {
        (0..n).map(move |step| step * 7_919 % n)
    }

    #[test]
    fn offsets_behave_like_a_btree_map() {
        let (mut offsets, mut map) = (Offsets::default(), BTreeMap::new());
        let key = |number: i64| (TopicId::from_u128(number as u128 % 7), PartitionId(number as i32 / 7));
        let check = |offsets: &Offsets, map: &BTreeMap<(TopicId, PartitionId), i64>| {
            let all = offsets.iter().map(|entry| (entry.key(), entry.offset));
            assert!(all.eq(map.iter().map(|(key, offset)| (*key, Offset(*offset)))));
            assert_eq!((offsets.len(), offsets.is_empty()), (map.len(), map.is_empty()));
            for topic_id in (0..8).map(TopicId::from_u128) {
                let of_topic =
                    map.range((topic_id, PartitionId(0))..=(topic_id, PartitionId::MAX)).map(|(_, offset)| offset);
                assert!(offsets.of_topic(topic_id).map(|entry| &entry.offset).eq(of_topic));
            }
        };
        for round in 0..2 {
            for number in scattered(5_000) {
                let (topic_id, partition) = key(number);
                offsets.put(committed(topic_id.as_u128(), partition, number + round));
                map.insert((topic_id, partition), number + round);
            }
            check(&offsets, &map);
        }
        for (count, number) in scattered(5_000).enumerate() {
            let (topic_id, partition) = key(number);
            assert_eq!(offsets.get(topic_id, partition).map(|entry| entry.offset), Some(Offset(number + 1)));
            offsets.remove(topic_id, partition);
            offsets.remove(topic_id, partition);
            map.remove(&(topic_id, partition));
            assert_eq!(offsets.get(topic_id, partition), None);
            if count % 500 == 0 {
                check(&offsets, &map);
            }
        }
        check(&offsets, &map);
    }

    /// The limit of 100 bytes of memory per committed offset must hold for ascending, scattered and descending
    /// insertion order.
    #[test]
    fn an_offset_takes_at_most_100_bytes() {
        const COUNT: i64 = 100_000;
        let bytes = |partitions: &mut dyn Iterator<Item = i64>| {
            let mut offsets = Offsets::default();
            partitions.for_each(|partition| offsets.put(committed(1, PartitionId(partition as i32), 0)));
            assert_eq!(offsets.len() as i64, COUNT);
            offsets.memory_bytes() as i64
        };
        for bytes in [bytes(&mut (0..COUNT)), bytes(&mut scattered(COUNT)), bytes(&mut (0..COUNT).rev())] {
            assert!(bytes <= 80 * COUNT, "{bytes} bytes");
        }
    }
}
