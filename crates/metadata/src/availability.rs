//! Decides whether a restarted broker has caught up, and whether a broker or a rack can stop without making a partition
//! or the metadata quorum unavailable (`docs/decisions/operations.md`).

mod redundancy;

use std::fmt;

use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, PartitionId};

pub use self::redundancy::{RackLoss, Redundancy, WithheldMoves};
use crate::image::{Configs, Image, MIN_INSYNC_REPLICAS, Partition, Topic};

/// The time in milliseconds without a message to the active controller after which a stop must not rely on a node, even
/// if it is not fenced yet. An idle node answers a Raft heartbeat every 100 ms.
pub const MAX_SILENCE_MS: u64 = 3_000;

/// The sizes of a partition's replica lists, from which metrics, commands and the HTTP API judge its replication.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaCounts {
    /// All replicas, including those that a reassignment is adding or removing.
    pub replicas: usize,
    /// The replicas that a reassignment is adding.
    pub adding: usize,
    /// The size of the ISR.
    pub in_sync: usize,
}

impl ReplicaCounts {
    /// Returns the number of replicas that are not being added.
    pub fn replication_factor(self) -> usize {
        self.replicas.saturating_sub(self.adding)
    }

    /// Returns whether the ISR is smaller than the replication factor. As in Kafka, a reassignment alone does not make
    /// a partition under-replicated.
    pub fn is_under_replicated(self) -> bool {
        self.in_sync < self.replication_factor()
    }

    /// Returns whether the ISR is too small for `acks=all` writes.
    pub fn is_under_min_isr(self, min_isr: MinIsr) -> bool {
        self.in_sync < min_isr.of(self.replication_factor())
    }
}

/// What happens to a partition if one of its in-sync replicas stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopEffect {
    /// No in-sync replica remains, so the partition has no leader.
    Offline,
    /// Fewer than `min.insync.replicas` remain, so the partition rejects writes with `acks=all`.
    UnderMinIsr,
}

impl StopEffect {
    /// Returns the effect of stopping one of `isr_size` in-sync replicas, or `None` if the partition stays available.
    /// As for writes, `min_insync_replicas` is capped at the replication factor.
    pub fn of(isr_size: usize, replication_factor: usize, min_insync_replicas: usize) -> Option<Self> {
        Self::of_remaining(isr_size.saturating_sub(1), min_insync_replicas.min(replication_factor))
    }

    /// Returns the state of a partition without `nodes`, or `None` if it is available.
    fn without(nodes: &[BrokerId], partition: &Partition, min_isr: MinIsr) -> Option<Self> {
        let remaining = partition.isr().iter().filter(|id| !nodes.contains(id)).count();
        Self::of_remaining(remaining, min_isr.of(partition.replication_factor()))
    }

    fn of_remaining(isr_size: usize, min_isr: usize) -> Option<Self> {
        match isr_size {
            0 => Some(StopEffect::Offline),
            remaining if remaining < min_isr => Some(StopEffect::UnderMinIsr),
            _ => None,
        }
    }
}

impl fmt::Display for StopEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StopEffect::Offline => "would go offline, because this node has its only in-sync replica",
            StopEffect::UnderMinIsr => "would reject writes with acks=all, because of min.insync.replicas",
        })
    }
}

/// The description of the result if [`keeps_majority`] returns `false`.
pub const MAJORITY_LOST: &str = "would have no controller, because no majority of the voters would be running";

/// Returns whether a majority of `voters` is running after `node` stops. Each voter is paired with whether it is
/// running. A node that is not a voter can always stop.
pub fn keeps_majority(voters: &[(BrokerId, bool)], node: BrokerId) -> bool {
    let remaining = voters.iter().filter(|(id, is_running)| *id != node && *is_running).count();
    voters.iter().all(|(id, _)| *id != node) || remaining > voters.len() / 2
}

impl Image {
    /// Returns a topic's `min.insync.replicas`, or `default` if the topic does not set it.
    pub fn min_insync_replicas_or(&self, topic: &str, default: Option<usize>) -> MinIsr {
        MinIsr(configured_min_isr(self.topic_configs(topic)).or(default))
    }

    /// Returns a topic's `min.insync.replicas` according to the metadata alone.
    pub(crate) fn min_insync_replicas(&self, topic: &Topic) -> MinIsr {
        self.min_insync_replicas_with(self.topic_configs(topic.name()))
    }

    /// Returns `min.insync.replicas` for a topic that has the given configs.
    pub(crate) fn min_insync_replicas_with(&self, topic_configs: &Configs) -> MinIsr {
        MinIsr(configured_min_isr(topic_configs).or_else(|| configured_min_isr(self.broker_configs(None))))
    }

    /// Returns whether a partition accepts writes with `acks=all` after `nodes` have left its ISR.
    pub(crate) fn is_writable_without(&self, topic: &Topic, partition: &Partition, nodes: &[BrokerId]) -> bool {
        StopEffect::without(nodes, partition, self.min_insync_replicas(topic)).is_none()
    }

    /// Returns the partitions whose replica on `node` is not in the ISR, except those to which a reassignment is adding
    /// it.
    pub fn lagging_replicas(&self, node: BrokerId) -> impl Iterator<Item = &Partition> {
        let hosted = self.topics().flat_map(Topic::partitions).filter(move |partition| partition.has_replica_on(node));
        hosted.filter(move |partition| !partition.isr().contains(&node) && !partition.adding().contains(&node))
    }

    /// Returns the partitions that become unavailable if `node` stops now. `default_min_isr` applies to the topics that
    /// do not set `min.insync.replicas`. The `silent` nodes do not count as in sync.
    pub fn stop_effects(
        &self,
        node: BrokerId,
        silent: &[BrokerId],
        default_min_isr: Option<usize>,
    ) -> Vec<(&Topic, PartitionId, StopEffect)> {
        let mut down = silent.to_vec();
        down.push(node);
        let mut effects = Vec::new();
        for topic in self.topics() {
            let min_isr = self.min_insync_replicas_or(topic.name(), default_min_isr);
            for (index, partition) in topic.indexed_partitions().filter(|(_, p)| p.isr().contains(&node)) {
                let effect = StopEffect::without(&down, partition, min_isr);
                effects.extend(effect.map(|effect| (topic, index, effect)));
            }
        }
        effects
    }
}

/// Returns `min.insync.replicas` from `configs`, or `None` if it is unset or not a number.
pub(crate) fn configured_min_isr(configs: &Configs) -> Option<usize> {
    configs.get(MIN_INSYNC_REPLICAS)?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_needs_a_spare_in_sync_replica() {
        let (offline, under) = (Some(StopEffect::Offline), Some(StopEffect::UnderMinIsr));
        for (isr_size, replication_factor, min_isr, expected) in [
            (3, 3, 2, None),
            (2, 3, 1, None),
            (2, 3, 2, under),
            (3, 3, 9, under),
            (1, 3, 1, offline),
            (1, 1, 2, offline),
        ] {
            assert_eq!(StopEffect::of(isr_size, replication_factor, min_isr), expected);
        }
    }

    #[test]
    fn stop_needs_a_majority_of_the_other_voters() {
        let voters = [(1, true), (2, true), (3, false)].map(|(id, is_running)| (BrokerId(id), is_running));
        assert_eq!([1, 3, 4].map(|node| keeps_majority(&voters, BrokerId(node))), [false, true, true]);
    }
}
