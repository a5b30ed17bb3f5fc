//! The removal bounds of compacted partitions (`docs/decisions/compaction.md`). They are stored apart from
//! [`Partition`](super::Partition), so that other partitions need no memory for them.

use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, PartitionKey};

use super::{Image, Topic};
use crate::record::{Record, RemovalBoundRecord};

/// The position in a partition's log below which compaction may remove the records that a replica needs in order to
/// interpret earlier records. These are tombstones and, once transactions are supported, transaction markers.
///
/// Bounds are ordered by leader epoch and then by offset, and a partition's bound only rises in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemovalBound {
    /// The leader epoch in which the replicas reported the offset. The bound does not cover records of later epochs,
    /// which can reuse its offsets after an unclean leader election.
    pub leader_epoch: LeaderEpoch,
    /// The offset below which every replica had compacted its log.
    pub offset: Offset,
}

impl RemovalBound {
    /// Returns the record that sets this bound for a partition.
    pub(crate) fn record(self, key: PartitionKey) -> Record {
        Record::RemovalBound(RemovalBoundRecord {
            topic_id: key.topic_id.into(),
            partition: key.index.0,
            leader_epoch: self.leader_epoch.0,
            offset: self.offset.0,
        })
    }
}

impl Image {
    /// Returns a partition's removal bound, or `None` if none has been recorded. A partition with one replica and no
    /// bound has never had another replica, so its compaction needs no bound.
    pub fn removal_bound(&self, key: PartitionKey) -> Option<RemovalBound> {
        self.removal_bounds.get(&key).copied()
    }

    pub(super) fn advance_removal_bound(&mut self, r: &RemovalBoundRecord) {
        let key = PartitionKey { topic_id: r.topic_id.uuid(), index: PartitionId(r.partition) };
        let bound = RemovalBound { leader_epoch: LeaderEpoch(r.leader_epoch), offset: Offset(r.offset) };
        if self.partition(key.topic_id, key.index).is_some() && Some(bound) > self.removal_bound(key) {
            self.removal_bounds.insert(key, bound);
        }
    }

    pub(super) fn remove_removal_bounds(&mut self, topic: &Topic) {
        for (index, _) in topic.indexed_partitions() {
            let key = PartitionKey { topic_id: topic.id, index };
            if self.removal_bounds.contains_key(&key) {
                self.removal_bounds.remove(&key);
            }
        }
    }
}
