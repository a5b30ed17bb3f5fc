//! Plans the reassignments that balance a cluster, drain nodes or change a replication factor
//! (`docs/decisions/tools.md`).
//!
//! The three operations differ only in which replicas they may move. They then pursue the same goals, and never
//! sacrifice an earlier goal for a later one:
//!
//! 1. The replicas of each partition are spread over as many racks as possible.
//! 2. All nodes have the same number of each topic's replicas, and then of all replicas.
//! 3. All nodes store about the same number of bytes.
//! 4. All nodes are the preferred leader of the same number of each topic's partitions, and then of all partitions.
//! 5. The partitions of each preferred leader fail over to as many different nodes as possible.
//!
//! Goals 4 and 5 only reorder replicas, so they copy no data. Planning ends when no step improves any goal, so
//! balancing a balanced cluster plans nothing.

mod bytes;
mod counts;
mod layout;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use chronik_protocol::types::BrokerId;

use self::layout::{Freedom, Layout};

/// Whether a node can keep and receive replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The node is running and can receive replicas.
    Available,
    /// The node is running, but must not receive replicas.
    Drained,
    /// The node is fenced or not registered.
    Offline,
}

/// The properties of a node that affect a plan.
#[derive(Clone, Debug)]
pub struct Node {
    /// The broker ID.
    pub id: BrokerId,
    /// The rack. A node without one counts as a rack of its own.
    pub rack: Option<String>,
    /// Whether the node can keep and receive replicas.
    pub state: NodeState,
}

/// The properties of a partition that affect a plan.
#[derive(Clone, Debug)]
pub struct PartitionReplicas {
    /// A number that the partitions of one topic have in common.
    pub topic: usize,
    /// The replicas, preferred leader first. During a reassignment, these are its target replicas.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas. It must be empty if the partition has no leader.
    pub isr: Vec<BrokerId>,
    /// Whether a reassignment is in progress.
    pub is_reassigning: bool,
    /// The size of one replica in bytes.
    pub bytes: u64,
}

/// The reason why a plan leaves a partition, or some of its replicas, in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A replica is offline or out of sync.
    ReplicaUnavailable,
    /// The partition has no leader from which new replicas could copy it.
    NoLeader,
    /// Too few available nodes have no replica of the partition yet.
    TooFewNodes,
}

/// The result of planning. Partitions are identified by their index in the input, and listed in that order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The partitions that change, each with its target replicas.
    pub targets: Vec<(usize, Vec<BrokerId>)>,
    /// The partitions that cannot be changed as requested. A drain may still replace some of their replicas.
    pub obstacles: Vec<(usize, Obstacle)>,
}

/// Plans the reassignments that balance the available nodes.
///
/// Only partitions whose replicas are all online and in sync change, so a plan never adds load to the last live replica
/// of a degraded partition. The other partitions, and those that are being reassigned, count toward their nodes' load.
pub fn balance(nodes: &[Node], partitions: &[PartitionReplicas]) -> Plan {
    let mut layout = Layout::new(nodes, partitions);
    let mut obstacles = Vec::new();
    for (index, partition) in partitions.iter().enumerate().filter(|(_, partition)| !partition.is_reassigning) {
        let is_in_sync = |id: &BrokerId| partition.isr.contains(id) && !layout.is_offline(*id);
        if partition.replicas.iter().all(is_in_sync) {
            layout.partitions[index].freedom = Freedom::All;
        } else {
            obstacles.push((index, Obstacle::ReplicaUnavailable));
        }
    }
    finish(layout, obstacles)
}

/// Plans the reassignments that replace the replicas on the `drained` nodes, as far as other nodes can take them. No
/// other replica moves.
///
/// A partition without a leader is left alone, because its new replicas would stay empty and could win an unclean
/// election. If `accepts_data_loss` is set, it is reassigned too, unless it has a replica on another offline node.
pub fn drain(nodes: &[Node], partitions: &[PartitionReplicas], drained: &[BrokerId], accepts_data_loss: bool) -> Plan {
    let mut layout = Layout::new(nodes, partitions);
    let mut obstacles = Vec::new();
    layout.exclude(drained);
    let mut missing = Vec::new();
    for (index, partition) in partitions.iter().enumerate() {
        let mut leaving: Vec<_> = partition.replicas.iter().copied().filter(|id| drained.contains(id)).collect();
        if leaving.is_empty() {
            continue;
        }
        let may_return = |id: &BrokerId| layout.is_offline(*id) && !drained.contains(id);
        if partition.isr.is_empty() && (!accepts_data_loss || partition.replicas.iter().any(may_return)) {
            obstacles.push((index, Obstacle::NoLeader));
            continue;
        }
        let spare = layout.spare_nodes(index).count();
        if spare < leaving.len() {
            obstacles.push((index, Obstacle::TooFewNodes));
            // Preferring low IDs empties one node instead of leaving some replicas on each.
            leaving.sort_by_key(|id| (partition.isr.contains(id), *id));
            leaving.truncate(spare);
        }
        leaving.iter().for_each(|id| layout.remove_replica(index, *id));
        missing.extend(leaving.iter().map(|_| index));
    }
    add_replicas(&mut layout, missing);
    finish(layout, obstacles)
}

/// Plans the reassignments that give each partition of `topics` exactly `replication_factor` replicas on running nodes.
/// Replicas on offline nodes are replaced. If a partition has too many replicas, it loses the out-of-sync ones first,
/// and then those on drained nodes.
pub fn resize(
    nodes: &[Node],
    partitions: &[PartitionReplicas],
    topics: &BTreeSet<usize>,
    replication_factor: usize,
) -> Plan {
    let mut layout = Layout::new(nodes, partitions);
    let mut obstacles = Vec::new();
    let mut missing = Vec::new();
    for (index, partition) in partitions.iter().enumerate().filter(|(_, partition)| topics.contains(&partition.topic)) {
        let (offline, running): (Vec<BrokerId>, Vec<_>) =
            partition.replicas.iter().partition(|id| layout.is_offline(**id));
        let needed = replication_factor.saturating_sub(running.len());
        if partition.isr.is_empty() {
            obstacles.push((index, Obstacle::NoLeader));
        } else if layout.spare_nodes(index).count() < needed {
            obstacles.push((index, Obstacle::TooFewNodes));
        } else {
            offline.iter().for_each(|id| layout.remove_replica(index, *id));
            (replication_factor..running.len()).for_each(|_| layout.remove_least_useful_replica(index, &partition.isr));
            missing.extend((0..needed).map(|_| index));
        }
    }
    add_replicas(&mut layout, missing);
    finish(layout, obstacles)
}

/// Adds one replica for each occurrence of a partition in `missing`. The largest go first, so that the small ones can
/// fill the gaps.
fn add_replicas(layout: &mut Layout, mut missing: Vec<usize>) {
    missing.sort_by_key(|index| Reverse(layout.partitions[*index].bytes));
    missing.into_iter().for_each(|index| layout.add_replica(index));
}

/// Pursues the goals with the replicas that `layout` may move.
///
/// The loops end because each step lowers the sum of squares of one goal's counts and raises that of no earlier goal.
fn finish(mut layout: Layout, obstacles: Vec<(usize, Obstacle)>) -> Plan {
    (0..layout.partitions.len()).for_each(|index| layout.spread_over_racks(index));
    while counts::spread_replicas(&mut layout) || bytes::spread(&mut layout) {}
    while counts::spread_leaders(&mut layout) || counts::reverse_failover_cycles(&mut layout) {}
    while counts::spread_successors(&mut layout) {}
    Plan { targets: layout.changes(), obstacles }
}
