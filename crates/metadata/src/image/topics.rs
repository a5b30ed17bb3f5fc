//! The topics in a metadata image, stored in a slab and indexed by name and by ID.

use std::cmp::Ordering;

use chronik_protocol::types::{PartitionId, PartitionKey, TopicId};
use imbl::Vector;

use super::name::CompactName;
use super::partition::{Partition, Partitions};
use super::sorted::SortedList;

/// A topic and its partitions.
#[derive(Clone)]
pub struct Topic {
    /// The topic ID.
    pub id: TopicId,
    name: CompactName,
    /// The creation time in milliseconds since the Unix epoch.
    pub created_ms: i64,
    pub(super) partitions: Partitions,
}

impl Topic {
    /// Returns the topic name.
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Returns the partitions. The position in the slice is the partition index.
    pub fn partitions(&self) -> &[Partition] {
        self.partitions.as_slice()
    }

    /// Returns the topic's partitions with their IDs, in order.
    pub fn indexed_partitions(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        PartitionId::enumerate(self.partitions())
    }

    /// Returns the partition with this index.
    pub fn partition(&self, partition: PartitionId) -> Option<&Partition> {
        self.partitions().get(partition.index()?)
    }
}

/// The difference in one partition between two metadata images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionDelta<'a> {
    /// The topic ID and partition index.
    pub key: PartitionKey,
    /// The topic name.
    pub topic: &'a str,
    /// The state in the older image, or `None` if the partition is new.
    pub old: Option<&'a Partition>,
    /// The state in the newer image, or `None` if the partition no longer exists.
    pub new: Option<&'a Partition>,
}

/// Returns the partitions that differ between two versions of a topic.
pub(super) fn partition_deltas<'a>(
    (old, new): (Option<&'a Topic>, Option<&'a Topic>),
) -> impl Iterator<Item = PartitionDelta<'a>> {
    let deltas = (0..).map(PartitionId).map_while(move |index| {
        let topic = new.or(old)?;
        let [old, new] = [old, new].map(|topic| topic?.partition(index));
        let key = PartitionKey { topic_id: topic.id, index };
        old.or(new).map(|_| PartitionDelta { key, topic: topic.name(), old, new })
    });
    deltas.filter(|delta| delta.old != delta.new)
}

/// All topics. Clones share the data until one of them changes.
#[derive(Clone, Default)]
pub(super) struct Topics {
    slab: Vector<Option<Topic>>,
    free: Vector<u32>,
    /// The position of each topic in `slab`, sorted by topic name. This index takes four bytes per topic.
    by_name: SortedList<u32>,
    /// The position of each topic in `slab`, sorted by topic ID.
    by_id: SortedList<u32>,
    /// The position of each topic whose name contains a period, sorted by [`compare_unified`] and then by name.
    with_periods: SortedList<u32>,
}

fn topic_at<'a>(slab: &'a Vector<Option<Topic>>, slot: &u32) -> &'a Topic {
    slab.get(*slot as usize).and_then(Option::as_ref).expect("the topic indexes refer only to occupied slots")
}

fn compare_name(slab: &Vector<Option<Topic>>, slot: &u32, name: &str) -> Ordering {
    topic_at(slab, slot).name().cmp(name)
}

fn compare_id(slab: &Vector<Option<Topic>>, slot: &u32, id: TopicId) -> Ordering {
    topic_at(slab, slot).id.cmp(&id)
}

/// Compares two names as if their periods were underscores.
fn compare_unified(a: &str, b: &str) -> Ordering {
    let unify = |byte| if byte == b'.' { b'_' } else { byte };
    a.bytes().map(unify).cmp(b.bytes().map(unify))
}

fn compare_with_periods(slab: &Vector<Option<Topic>>, slot: &u32, name: &str) -> Ordering {
    let other = topic_at(slab, slot).name();
    compare_unified(other, name).then_with(|| other.cmp(name))
}

impl Topics {
    pub fn len(&self) -> usize {
        self.slab.len() - self.free.len()
    }

    pub fn by_name(&self, name: &str) -> Option<&Topic> {
        let slot = self.by_name.find(|slot| compare_name(&self.slab, slot, name))?;
        Some(topic_at(&self.slab, slot))
    }

    pub fn by_id(&self, id: TopicId) -> Option<&Topic> {
        let slot = self.by_id.find(|slot| compare_id(&self.slab, slot, id))?;
        Some(topic_at(&self.slab, slot))
    }

    /// Returns the partitions of a topic for modification.
    pub fn partitions_mut(&mut self, id: TopicId) -> Option<&mut Partitions> {
        let slot = self.by_id.find(|slot| compare_id(&self.slab, slot, id))?;
        self.slab.get_mut(*slot as usize)?.as_mut().map(|topic| &mut topic.partitions)
    }

    /// Returns all topics in order of name.
    pub fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.by_name.iter().map(|slot| topic_at(&self.slab, slot))
    }

    /// Returns a topic whose name equals `name` if `.` and `_` are treated as the same character.
    pub fn colliding(&self, name: &str) -> Option<&Topic> {
        self.by_name(&name.replace('.', "_")).or_else(|| {
            let mut from = self.with_periods.iter_from(|slot| compare_unified(topic_at(&self.slab, slot).name(), name));
            let first = topic_at(&self.slab, from.next()?);
            compare_unified(first.name(), name).is_eq().then_some(first)
        })
    }

    /// Returns the old and new version of each topic that may differ from `before`. Skips every chunk of `slab` that
    /// both sets share, without looking at its topics.
    pub fn changed_since<'a>(&'a self, before: &'a Topics) -> Vec<(Option<&'a Topic>, Option<&'a Topic>)> {
        let mut old_slab = before.slab.focus();
        let mut new_slab = self.slab.focus();
        let mut changed = Vec::new();
        let mut slot = 0;
        while slot < before.slab.len().max(self.slab.len()) {
            if old_slab.get(slot).zip(new_slab.get(slot)).is_some_and(|(old, new)| std::ptr::eq(old, new)) {
                slot = new_slab.chunk_at(slot).0.end;
                continue;
            }
            let [old, new] = [before, self].map(|topics| topics.slab.get(slot).and_then(Option::as_ref));
            if old.map(|topic| topic.id) != new.map(|topic| topic.id) {
                // A topic can be in a different slot after a snapshot was loaded.
                changed.extend(old.filter(|old| self.by_id(old.id).is_none()).map(|old| (Some(old), None)));
                changed.extend(new.map(|new| (before.by_id(new.id), Some(new))));
            } else if old.zip(new).is_some_and(|(old, new)| !std::ptr::eq(old.partitions(), new.partitions())) {
                changed.push((old, new));
            }
            slot += 1;
        }
        changed
    }

    /// Adds a topic without partitions. If the name or ID is in use, adds nothing and returns the ID of the conflicting
    /// topic as the error.
    pub fn insert(&mut self, id: TopicId, name: &str, created_ms: i64) -> Result<(), TopicId> {
        let slot = match self.free.last() {
            Some(slot) => *slot,
            None => u32::try_from(self.slab.len()).expect("fewer than 2^32 topics fit in memory"),
        };
        let in_use = |slab: &Vector<Option<Topic>>, slot: u32| topic_at(slab, &slot).id;
        self.by_id
            .insert(slot, |other| compare_id(&self.slab, other, id))
            .map_err(|other| in_use(&self.slab, other))?;
        if let Err(conflicting) = self.by_name.insert(slot, |other| compare_name(&self.slab, other, name)) {
            // The name is taken, so the topic is removed from `by_id` again. That index holds only positions in the
            // topic list, `slab`. The new topic is not in the list yet, so its ID cannot be read there and its entry is
            // matched by position.
            self.by_id.remove(|other| if *other == slot { Ordering::Equal } else { compare_id(&self.slab, other, id) });
            return Err(in_use(&self.slab, conflicting));
        }
        if name.contains('.') {
            self.with_periods.put(slot, |other| compare_with_periods(&self.slab, other, name));
        }
        let topic = Some(Topic { id, name: CompactName::new(name), created_ms, partitions: Partitions::empty() });
        if self.free.pop_back().is_some() {
            self.slab.set(slot as usize, topic);
        } else {
            self.slab.push_back(topic);
        }
        Ok(())
    }

    pub fn remove(&mut self, id: TopicId) -> Option<Topic> {
        let slot = self.by_id.remove(|slot| compare_id(&self.slab, slot, id))?;
        let name = topic_at(&self.slab, &slot).name().to_owned();
        self.by_name.remove(|slot| compare_name(&self.slab, slot, &name));
        self.with_periods.remove(|slot| compare_with_periods(&self.slab, slot, &name));
        self.free.push_back(slot);
        self.slab.set(slot as usize, None)
    }

    pub fn memory_bytes(&self) -> usize {
        let heap = |topic: &Topic| topic.name.heap_bytes() + topic.partitions.heap_bytes();
        self.slab.len() * size_of::<Option<Topic>>()
            + self.iter().map(heap).sum::<usize>()
            + 4 * self.free.len()
            + self.by_name.memory_bytes()
            + self.by_id.memory_bytes()
            + self.with_periods.memory_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_skips_shared_topics() {
        let id = TopicId::from_u128;
        let mut before = Topics::default();
        (0..10_000).for_each(|n| assert_eq!(before.insert(id(n), &format!("t{n}"), 0), Ok(())));
        assert!(before.clone().changed_since(&before).is_empty());
        let mut after = before.clone();
        after.remove(id(5_000));
        after.remove(id(7));
        assert_eq!(after.insert(id(20_000), "t7", 0), Ok(()));
        let ids = |(old, new): (Option<&Topic>, Option<&Topic>)| [old, new].map(|topic| Some(topic?.id.as_u128()));
        let changed: Vec<_> = after.changed_since(&before).into_iter().map(ids).collect();
        assert_eq!(changed, [[Some(7), None], [None, Some(20_000)], [Some(5_000), None]]);
    }

    #[test]
    fn struct_sizes_meet_the_memory_target() {
        assert_eq!(size_of::<Partition>(), 32);
        assert_eq!(size_of::<Option<Topic>>(), 80);
    }
}
