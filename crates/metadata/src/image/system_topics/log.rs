//! The part of a system topic that the groups or transactional IDs do not determine: end offsets and tombstones.

use std::collections::VecDeque;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::SYSTEM_PARTITIONS;
use crate::record::Deletion;

/// The memory that the tombstones of one partition may use. The newest [`Deletion`] is retained even if it is larger.
/// Changing this limit needs a new feature level, because all nodes must retain the same tombstones.
const MAX_TOMBSTONE_BYTES: usize = 64 * 1024;

/// The offset counters, the tombstones and the index of one system topic.
#[derive(Clone)]
pub(in crate::image) struct SystemLog {
    /// The end offset of each partition.
    ends: Arc<[i64; SYSTEM_PARTITIONS]>,
    /// The existing group IDs or transactional IDs by partition.
    ids: OrdSet<(usize, Arc<str>)>,
    tombstones: OrdMap<usize, Arc<Tombstones>>,
}

#[derive(Clone, Default)]
struct Tombstones {
    /// The deletions, oldest first.
    deletions: VecDeque<Arc<Deletion>>,
    /// The sum of [`deletion_bytes`] over `deletions`.
    bytes: usize,
}

impl Default for SystemLog {
    fn default() -> Self {
        SystemLog { ends: Arc::new([0; SYSTEM_PARTITIONS]), ids: OrdSet::new(), tombstones: OrdMap::new() }
    }
}

impl SystemLog {
    pub fn add_id(&mut self, id: &Arc<str>) {
        self.ids.insert((partition_of(id), id.clone()));
    }

    pub fn remove_id(&mut self, id: &Arc<str>) {
        self.ids.remove(&(partition_of(id), id.clone()));
    }

    /// Allocates `count` consecutive offsets in the partition of `id`, and returns the first.
    pub fn append(&mut self, id: &str, count: usize) -> i64 {
        self.allocate(partition_of(id), count)
    }

    fn allocate(&mut self, partition: usize, count: usize) -> i64 {
        let end = &mut Arc::make_mut(&mut self.ends)[partition];
        std::mem::replace(end, end.saturating_add(count as i64))
    }

    /// Appends the tombstone for a group's generation or for a transactional ID.
    pub fn delete_id(&mut self, id: &str) {
        self.delete(partition_of(id), id, "", Vec::new());
    }

    /// Appends the tombstones for a group's committed offsets, given as topic names with their partitions.
    pub fn delete_offsets(&mut self, group_id: &str, topics: Vec<(&str, Vec<i32>)>) {
        let partition = partition_of(group_id);
        for (topic, partitions) in topics.into_iter().filter(|(_, partitions)| !partitions.is_empty()) {
            self.delete(partition, group_id, topic, partitions);
        }
    }

    fn delete(&mut self, partition: usize, id: &str, topic: &str, partitions: Vec<i32>) {
        let first_offset = self.allocate(partition, partitions.len().max(1));
        self.retain(partition, Deletion { first_offset, id: id.into(), topic: topic.into(), partitions });
    }

    /// Adds a deletion to a partition, and drops the oldest ones above [`MAX_TOMBSTONE_BYTES`].
    fn retain(&mut self, partition: usize, deletion: Deletion) {
        let tombstones = Arc::make_mut(self.tombstones.entry(partition).or_default());
        tombstones.bytes += deletion_bytes(&deletion);
        while tombstones.bytes > MAX_TOMBSTONE_BYTES
            && let Some(oldest) = tombstones.deletions.pop_front()
        {
            tombstones.bytes -= deletion_bytes(&oldest);
        }
        tombstones.deletions.push_back(Arc::new(deletion));
    }

    /// Replaces the end offset and the tombstones of a partition.
    pub fn restore(&mut self, partition: usize, end_offset: i64, tombstones: &[Deletion]) {
        let Some(end) = Arc::make_mut(&mut self.ends).get_mut(partition) else { return };
        *end = end_offset;
        self.tombstones.remove(&partition);
        tombstones.iter().for_each(|deletion| self.retain(partition, deletion.clone()));
    }

    pub fn end_offset(&self, partition: usize) -> i64 {
        self.ends.get(partition).copied().unwrap_or(0)
    }

    /// Returns the IDs in a partition in ascending order.
    pub fn ids(&self, partition: usize) -> impl Iterator<Item = &Arc<str>> {
        let from_first = (partition, Arc::default())..;
        self.ids.range(from_first).take_while(move |(index, _)| *index == partition).map(|(_, id)| id)
    }

    /// Returns the retained deletions in a partition, oldest first.
    pub fn deletions(&self, partition: usize) -> impl Iterator<Item = &Deletion> {
        self.tombstones.get(&partition).into_iter().flat_map(|tombstones| &tombstones.deletions).map(Arc::as_ref)
    }

    pub fn memory_bytes(&self) -> usize {
        let tombstones: usize = self.tombstones.values().map(|tombstones| tombstones.bytes).sum();
        self.ids.len() * size_of::<(usize, Arc<str>)>() + tombstones
    }
}

fn deletion_bytes(deletion: &Deletion) -> usize {
    104 + deletion.id.len() + deletion.topic.len() + 4 * deletion.partitions.len()
}

/// Returns the partition in which Kafka stores an ID: the absolute value of Java's `String.hashCode`, modulo the number
/// of partitions.
fn partition_of(id: &str) -> usize {
    let hash = id.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    hash.checked_abs().unwrap_or(0) as usize % SYSTEM_PARTITIONS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hash code of "polygenelubricants" is `i32::MIN`, and the emoji has two UTF-16 code units.
    #[test]
    fn ids_map_to_the_same_partitions_as_in_kafka() {
        let ids = ["", "g", "test", "my-group", "polygenelubricants", "\u{1f600}"];
        assert_eq!(ids.map(partition_of), [0, 3, 48, 12, 0, 49]);
    }
}
