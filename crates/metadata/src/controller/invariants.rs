//! Asserts the invariants of the partitions that the controller changes, so that a bug stops one controller instead of
//! corrupting the metadata of all nodes.
//!
//! Replaying the log asserts nothing. If it has produced an invalid partition, changes to that partition are not
//! checked either.

use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId, TopicId};

use crate::image::{Image, Partition};
use crate::record::Record;

/// The partitions that some records change, each with its earlier state, or `None` if it is new.
pub(super) struct ChangedPartitions(Vec<(TopicId, PartitionId, Option<Partition>)>);

impl ChangedPartitions {
    /// Collects the partitions before `records` are applied to `image`.
    pub(super) fn before(image: &Image, records: &[Record]) -> Self {
        let changed = records.iter().filter_map(|record| {
            let (topic_id, index) = match record {
                Record::Partition(record) => (record.topic_id.uuid(), PartitionId(record.partition)),
                Record::PartitionChange(record) => (record.topic_id.uuid(), PartitionId(record.partition)),
                _ => return None,
            };
            Some((topic_id, index, image.partition(topic_id, index).cloned()))
        });
        ChangedPartitions(changed.collect())
    }

    /// Panics if a partition violates an invariant in `image`, to which the records have been applied.
    pub(super) fn assert_valid_in(self, image: &Image) {
        for (topic_id, index, before) in self.0 {
            if let Some(after) = image.partition(topic_id, index)
                && let Some(rule) = violated_rule(before.as_ref(), after)
            {
                panic!("{rule}, but partition {index} of topic {topic_id} would change from {before:?} to {after:?}");
            }
        }
    }
}

/// Returns the rule that the change of a partition violates, if any.
fn violated_rule(before: Option<&Partition>, after: &Partition) -> Option<&'static str> {
    let Some(before) = before else { return violated_state_rule(after) };
    if violated_state_rule(before).is_some() || before.partition_epoch == i32::MAX {
        return None;
    }
    let has_new_leader = after.leader != before.leader;
    // The leader epoch saturates, because a broker can ask for any value.
    let has_new_leader_epoch = after.leader_epoch > before.leader_epoch || after.leader_epoch == LeaderEpoch::MAX;
    let has_changed = has_new_leader || after.replica_lists != before.replica_lists;
    violated_state_rule(after).or(first_violated([
        (after.leader_epoch >= before.leader_epoch, "the leader epoch must not decrease"),
        (after.partition_epoch >= before.partition_epoch, "the partition epoch must not decrease"),
        (after.log_start_offset >= before.log_start_offset, "the log start offset must not decrease"),
        (!has_new_leader || has_new_leader_epoch, "a new leader needs a new leader epoch"),
        (!has_changed || after.partition_epoch > before.partition_epoch, "a change needs a new partition epoch"),
    ]))
}

fn violated_state_rule(partition: &Partition) -> Option<&'static str> {
    let [replicas, isr, elr, adding, removing] = partition.replica_lists.lists();
    let is_distinct = |ids: &[BrokerId]| ids.iter().enumerate().all(|(at, id)| !ids[..at].contains(id));
    let is_subset = |ids: &[BrokerId]| is_distinct(ids) && ids.iter().all(|id| replicas.contains(id));
    let are_disjoint_subsets = |one: &[BrokerId], other: &[BrokerId]| {
        is_subset(one) && is_subset(other) && !one.iter().any(|id| other.contains(id))
    };
    first_violated([
        (is_distinct(replicas), "the replicas must be distinct"),
        (are_disjoint_subsets(isr, elr), "the ISR and the ELR must be disjoint subsets of the replicas"),
        (are_disjoint_subsets(adding, removing), "adding and removing must be disjoint subsets of the replicas"),
        (replicas.len() > adding.len().max(removing.len()), "the original and target replicas must not be empty"),
        (partition.leader == -1 || isr.contains(&partition.leader), "the leader must be in the ISR"),
    ])
}

/// Returns the description of the first rule that does not hold.
fn first_violated(rules: [(bool, &'static str); 5]) -> Option<&'static str> {
    rules.into_iter().find(|(holds, _)| !holds).map(|(_, rule)| rule)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::types::Offset;

    use super::*;
    use crate::image::Interner;

    /// Returns a partition with the replicas 1, 2 and 3 and the given leader epoch and partition epoch.
    fn partition(leader: i32, isr: &[i32], elr: &[i32], epochs: (i32, i32)) -> Partition {
        let (leader, [isr, elr]) = (BrokerId(leader), [isr, elr].map(BrokerId::from_integers));
        let replica_lists = Interner::default().intern([&[1, 2, 3].map(BrokerId), &isr, &elr, &[], &[]]);
        Partition {
            is_automatic_move: false,
            intended_replicas: 0,
            replica_lists,
            log_start_offset: Offset(0),
            leader,
            leader_epoch: LeaderEpoch(epochs.0),
            partition_epoch: epochs.1,
        }
    }

    #[test]
    fn invalid_partition_changes_are_detected() {
        let before = partition(1, &[1, 2], &[], (5, 5));
        for (after, is_valid) in [
            (partition(2, &[2], &[1], (6, 6)), true),
            (partition(-1, &[], &[1, 2], (6, 6)), true),
            (partition(3, &[1, 2], &[], (6, 6)), false),
            (partition(1, &[1, 4], &[], (5, 6)), false),
            (partition(1, &[1, 1], &[], (5, 6)), false),
            (partition(1, &[1, 2], &[2], (5, 6)), false),
            (partition(2, &[1, 2], &[], (5, 6)), false),
            (partition(1, &[1], &[], (5, 5)), false),
            (partition(1, &[1, 2], &[], (4, 6)), false),
        ] {
            assert_eq!(violated_rule(Some(&before), &after).is_none(), is_valid, "{after:?}");
        }
    }

    #[test]
    fn partition_that_was_replayed_in_an_invalid_state_is_not_checked() {
        let invalid = partition(3, &[4], &[], (5, 5));
        assert!(violated_rule(None, &invalid).is_some());
        assert_eq!(violated_rule(Some(&invalid), &invalid), None);
    }
}
