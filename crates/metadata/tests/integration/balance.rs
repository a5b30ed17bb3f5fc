//! Tests the plans that balance a cluster, drain nodes and change replication factors.

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::balance::{Node, NodeState, Obstacle, PartitionReplicas, Plan, balance, drain, resize};
use chronik_protocol::rng::Rng;
use chronik_protocol::types::BrokerId;

const GIB: u64 = 1 << 30;

#[derive(Clone, Debug)]
struct Cluster {
    nodes: Vec<Node>,
    partitions: Vec<PartitionReplicas>,
}

impl Cluster {
    /// Creates one node for each entry of `racks`, with IDs from 1. An empty name means no rack.
    fn new(racks: &[&str]) -> Cluster {
        let node = |(id, rack): (i32, &&str)| Node {
            id: BrokerId(id),
            rack: Some((*rack).to_owned()).filter(|rack| !rack.is_empty()),
            state: NodeState::Available,
        };
        Cluster { nodes: (1..).zip(racks).map(node).collect(), partitions: Vec::new() }
    }

    /// Adds a topic whose partitions repeat the replica lists in `pattern`.
    fn topic(mut self, partitions: usize, bytes: u64, pattern: &[&[i32]]) -> Cluster {
        let topic = self.partitions.last().map_or(0, |last| last.topic + 1);
        for replicas in pattern.iter().cycle().take(partitions) {
            self.push(topic, BrokerId::from_integers(replicas), bytes);
        }
        self
    }

    fn push(&mut self, topic: usize, replicas: Vec<BrokerId>, bytes: u64) {
        self.partitions.push(PartitionReplicas {
            topic,
            isr: replicas.clone(),
            replicas,
            is_reassigning: false,
            bytes,
        });
    }

    fn stop(mut self, id: i32) -> Cluster {
        self.nodes[id as usize - 1].state = NodeState::Offline;
        self.partitions.iter_mut().for_each(|partition| partition.isr.retain(|member| *member != id));
        self
    }

    /// Returns a cluster of up to seven nodes whose replicas and bytes are skewed toward the low node IDs.
    fn random(rng: &mut Rng) -> Cluster {
        let (count, racks) = (1 + rng.below(7), 1 + rng.below(4));
        let racks: Vec<_> = (0..count).map(|_| ["", "a", "b", "c"][rng.below(racks) as usize]).collect();
        let mut cluster = Cluster::new(&racks);
        let (max_partitions, topics) = *rng.pick(&[(60, 1), (1, 40), (12, 8)]);
        let (mut factor, mixes_factors) = (1 + rng.below(count.min(3)), topics == 8 && rng.one_in(2));
        for topic in 0..rng.below(topics + 1) as usize {
            factor = if mixes_factors { 1 + rng.below(count.min(4)) } else { factor };
            let max_bytes = *rng.pick(&[1, 1_000, GIB, 10 * GIB]);
            for _ in 0..=rng.below(max_partitions) {
                let mut ids: Vec<_> = cluster.nodes.iter().map(|node| node.id).collect();
                let replicas = (0..factor).map(|_| ids.remove(rng.below(ids.len() as u64) as usize / 2)).collect();
                cluster.push(topic, replicas, rng.below(max_bytes));
            }
        }
        cluster
    }

    /// Stops and drains some nodes, and lets some followers lag.
    fn degraded(mut self, rng: &mut Rng) -> Cluster {
        for id in 1..=self.nodes.len() {
            match rng.below(8) {
                0 => self = self.stop(id as i32),
                1 => self.nodes[id - 1].state = NodeState::Drained,
                _ => {}
            }
        }
        self.partitions.iter_mut().filter(|_| rng.one_in(8)).for_each(|partition| partition.isr.truncate(1));
        self
    }

    fn balance(&self) -> Plan {
        balance(&self.nodes, &self.partitions)
    }

    /// Returns the cluster after all reassignments of `plan` have completed.
    fn after(&self, plan: &Plan) -> Cluster {
        let mut after = self.clone();
        for (index, target) in &plan.targets {
            after.partitions[*index].replicas.clone_from(target);
            after.partitions[*index].isr.clone_from(target);
        }
        after
    }

    fn balanced(&self) -> Cluster {
        self.after(&self.balance())
    }

    fn copied_bytes(&self, plan: &Plan) -> u64 {
        let copied = |(index, target): &(usize, Vec<BrokerId>)| {
            let partition = &self.partitions[*index];
            partition.bytes * target.iter().filter(|id| !partition.replicas.contains(id)).count() as u64
        };
        plan.targets.iter().map(copied).sum()
    }

    /// Returns the sum of `weight` over all partitions for each node.
    fn per_node(&self, weight: impl Fn(&PartitionReplicas, BrokerId) -> u64) -> Vec<u64> {
        self.nodes.iter().map(|node| self.partitions.iter().map(|p| weight(p, node.id)).sum()).collect()
    }

    fn replicas(&self, topic: Option<usize>) -> Vec<u64> {
        self.per_node(|p, id| u64::from(topic.is_none_or(|topic| p.topic == topic) && p.replicas.contains(&id)))
    }

    fn leaders(&self, topic: Option<usize>) -> Vec<u64> {
        self.per_node(|p, id| u64::from(topic.is_none_or(|topic| p.topic == topic) && p.replicas[0] == id))
    }

    /// Returns how many partitions each node takes over if node `leader` fails.
    fn failover(&self, leader: i32) -> Vec<u64> {
        self.per_node(|p, id| u64::from(p.replicas[0] == leader && p.replicas.get(1) == Some(&id)))
    }

    fn bytes(&self) -> Vec<u64> {
        self.per_node(|p, id| p.bytes * u64::from(p.replicas.contains(&id)))
    }

    fn node(&self, id: BrokerId) -> &Node {
        &self.nodes[id.0 as usize - 1]
    }

    /// Returns the number of racks that the nodes are in. A node without a rack counts as a rack of its own.
    fn racks(&self, ids: &[BrokerId]) -> usize {
        ids.iter().map(|id| self.node(*id).rack.as_ref().ok_or(id)).collect::<BTreeSet<_>>().len()
    }

    /// Asserts that every target has distinct replicas, and that the new ones are on available nodes.
    fn assert_valid(&self, plan: &Plan, seed: u64) {
        for (index, target) in &plan.targets {
            assert_eq!(target.iter().collect::<BTreeSet<_>>().len(), target.len(), "seed {seed}");
            let mut added = target.iter().filter(|id| !self.partitions[*index].replicas.contains(id));
            assert!(added.all(|id| self.node(*id).state == NodeState::Available), "seed {seed}");
        }
    }
}

fn difference(values: &[u64]) -> u64 {
    values.iter().max().unwrap_or(&0) - values.iter().min().unwrap_or(&0)
}

const RING_OF_TWO: &[&[i32]] = &[&[1, 2], &[2, 3], &[3, 1]];
const RING_OF_THREE: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];

#[test]
fn new_node_gets_equal_share_with_minimal_movement() {
    let before = Cluster::new(&[""; 4]).topic(8, 1, RING_OF_TWO);
    let plan = before.balance();
    assert_eq!(before.copied_bytes(&plan), 4);
    assert_eq!((before.after(&plan).replicas(None), before.after(&plan).leaders(None)), (vec![4; 4], vec![2; 4]));
}

#[test]
fn new_node_gets_its_share_of_the_only_topic_with_data() {
    let before = Cluster::new(&[""; 4]).topic(12, GIB, RING_OF_THREE).topic(48, 0, RING_OF_THREE);
    let plan = before.balance();
    let after = before.after(&plan);
    assert_eq!((after.replicas(Some(0)), after.leaders(Some(0))), (vec![9; 4], vec![3; 4]));
    assert_eq!((after.replicas(None), before.copied_bytes(&plan)), (vec![45; 4], 9 * GIB));
}

#[test]
fn bytes_are_balanced_if_counts_already_are() {
    // Node 1 has the four large topics, and node 2 has the four empty ones.
    let mut before = Cluster::new(&[""; 2]);
    for (id, bytes) in [(1, GIB), (2, 0)].repeat(4) {
        before = before.topic(1, bytes, &[&[id]]);
    }
    let plan = before.balance();
    let after = before.after(&plan);
    assert_eq!((after.bytes(), after.replicas(None)), (vec![2 * GIB; 2], vec![4; 2]));
    assert_eq!(before.copied_bytes(&plan), 2 * GIB);
}

#[test]
fn small_gains_cause_no_copies() {
    let with_sizes = |first: &[u64], second: &[u64]| {
        let mut cluster = Cluster::new(&[""; 2]);
        for (id, sizes) in [(1, first), (2, second)] {
            sizes.iter().for_each(|bytes| cluster.push(0, vec![BrokerId(id)], *bytes));
        }
        cluster.balance()
    };
    assert_eq!(with_sizes(&[9_000, 9_000], &[0, 0]), Plan::default(), "the nodes are almost empty");
    assert_eq!(with_sizes(&[100 * GIB, 15 * GIB], &[95 * GIB, 5 * GIB]), Plan::default(), "the difference is small");
    assert_eq!(with_sizes(&[100 * GIB, 900, 800], &[1, 2, 3]), Plan::default(), "one partition is the cause");
}

#[test]
fn failover_is_spread_without_copies() {
    for ring in [RING_OF_TWO, RING_OF_THREE] {
        let before = Cluster::new(&[""; 3]).topic(24, GIB, ring);
        let plan = before.balance();
        let after = before.after(&plan);
        assert_eq!([1, 2, 3].map(|id| after.failover(id)), [[0, 4, 4], [4, 0, 4], [4, 4, 0]]);
        assert_eq!(before.copied_bytes(&plan), 0);
    }
}

#[test]
fn balanced_assignment_is_unchanged() {
    assert_eq!(Cluster::new(&["a", "b", "c"]).topic(3, GIB, RING_OF_TWO).balance(), Plan::default());
    assert_eq!(Cluster::new(&["a"]).topic(2, u64::MAX, &[&[1]]).balance(), Plan::default());
    assert_eq!(Cluster::new(&[]).topic(1, GIB, &[&[1]]).balance().targets, []);
}

#[test]
fn replicas_in_the_same_rack_are_separated() {
    assert_eq!(Cluster::new(&["a", "a", "b"]).topic(1, 1, &[&[1, 2]]).balanced().partitions[0].replicas, [1, 3]);
}

#[test]
fn replica_on_drained_node_stays_and_still_occupies_its_rack() {
    let mut before = Cluster::new(&["a", "a", "b", "b"]).topic(8, 1, &[&[1, 3]]);
    before.nodes[2].state = NodeState::Drained;
    assert_eq!(before.balanced().replicas(None), [4, 4, 8, 0]);
}

#[test]
fn reassignments_in_progress_count_toward_the_balance() {
    let mut before = Cluster::new(&[""; 2]).topic(8, 1, &[&[1], &[2]]);
    before.partitions.iter_mut().for_each(|partition| partition.is_reassigning = partition.replicas == [2]);
    assert_eq!(before.balance(), Plan::default());
}

#[test]
fn lost_nodes_are_replaced_by_a_drain_but_not_by_balancing() {
    let before = Cluster::new(&[""; 5]).topic(6, GIB, RING_OF_THREE).topic(1, GIB, &[&[2, 3]]).stop(2).stop(3);
    let plan = before.balance();
    assert_eq!((plan.targets.len(), plan.obstacles.len()), (0, 7));
    let drained = |ids: &[i32], accepts_data_loss| {
        drain(&before.nodes, &before.partitions, &BrokerId::from_integers(ids), accepts_data_loss)
    };
    let plan = drained(&[2, 3], false);
    assert_eq!(before.after(&plan).replicas(Some(0)), [6, 0, 0, 6, 6]);
    assert_eq!(before.after(&plan).leaders(Some(0)), [2, 0, 0, 2, 2]);
    assert_eq!((plan.targets.len(), plan.obstacles), (6, vec![(6, Obstacle::NoLeader)]));
    assert_eq!(drained(&[2], true).obstacles, [(6, Obstacle::NoLeader)], "node 3 may return with the records");
    let plan = drained(&[2, 3], true);
    assert_eq!((plan.targets.len(), plan.obstacles), (7, vec![]));
}

#[test]
fn drain_replaces_the_offline_replica_first_if_nodes_are_scarce() {
    let before = Cluster::new(&[""; 4]).topic(1, 1, &[&[1, 2, 3]]).stop(3);
    let plan = drain(&before.nodes, &before.partitions, &[BrokerId(2), BrokerId(3)], false);
    assert_eq!(before.after(&plan).partitions[0].replicas, [1, 2, 4]);
    assert_eq!(plan.obstacles, [(0, Obstacle::TooFewNodes)]);
}

/// If the cost of one step depended on the number of partitions, this test would take hours.
#[test]
fn resize_removes_the_replica_of_a_drained_node_first() {
    let mut cluster = Cluster::new(&["a", "b", "b"]).topic(1, 0, &[&[1, 2, 3]]);
    cluster.nodes[0].state = NodeState::Drained;
    let plan = resize(&cluster.nodes, &cluster.partitions, &BTreeSet::from([0]), 2);
    assert_eq!(BTreeSet::from_iter(BrokerId::to_integers(&plan.targets[0].1)), BTreeSet::from([2, 3]));
}

#[test]
fn balances_100_000_partitions() {
    for partitions_per_topic in [1, 100_000] {
        let (mut before, mut rng) = (Cluster::new(&["a", "b", "c"].repeat(4)), Rng(1));
        for index in 0..100_000 {
            let replicas = (1..=3).map(|rack| BrokerId(rack + 3 * rng.below(3) as i32)).collect();
            before.push(index / partitions_per_topic, replicas, rng.below(GIB));
        }
        let plan = before.balance();
        let after = before.after(&plan);
        assert_eq!(after.replicas(None), [25_000; 12]);
        assert!(difference(&after.leaders(None)) <= 1, "{:?}", after.leaders(None));
        let bytes = after.bytes();
        assert!(difference(&bytes) <= bytes.iter().sum::<u64>() / 12 / 5, "{bytes:?}");
        let needed: u64 = bytes[9..].iter().sum();
        assert!(before.copied_bytes(&plan) <= needed + needed / 10, "{} for {needed}", before.copied_bytes(&plan));
    }
}

#[test]
fn random_clusters_are_balanced() {
    for seed in 0..2_000 {
        let before = Cluster::random(&mut Rng(seed));
        let plan = before.balance();
        before.assert_valid(&plan, seed);
        let after = before.after(&plan);
        assert_eq!(after.balance(), Plan::default(), "seed {seed}: balancing a second time must change nothing");
        let mut during = after.clone();
        plan.targets.iter().for_each(|(index, _)| during.partitions[*index].is_reassigning = true);
        assert_eq!(during.balance(), Plan::default(), "seed {seed}: nor while the first plan is in progress");
        let ids: Vec<_> = after.nodes.iter().map(|node| node.id).collect();
        for (old, new) in before.partitions.iter().zip(&after.partitions) {
            assert_eq!(new.replicas.len(), old.replicas.len(), "seed {seed}");
            assert_eq!(after.racks(&new.replicas), after.racks(&ids).min(new.replicas.len()), "seed {seed}");
        }
        let topics: BTreeSet<_> = after.partitions.iter().map(|partition| partition.topic).collect();
        let has_no_racks = after.racks(&ids) == ids.len();
        for topic in topics.iter().copied().map(Some).chain([None]) {
            // Racks can force different counts, but never on two nodes of one rack.
            let mut by_rack = BTreeMap::<_, Vec<_>>::new();
            for (node, count) in after.nodes.iter().zip(after.replicas(topic)) {
                by_rack.entry(node.rack.as_ref().filter(|_| !has_no_racks)).or_default().push(count);
            }
            assert!(by_rack.values().all(|counts| difference(counts) <= 1), "seed {seed}: {by_rack:?}");
            // Different replication factors can rule out even totals of leaders.
            let has_one_factor =
                after.partitions.iter().all(|p| p.replicas.len() == after.partitions[0].replicas.len());
            if has_no_racks && (topic.is_some() || has_one_factor) {
                assert!(difference(&after.leaders(topic)) <= 1, "seed {seed}: {:?}", after.leaders(topic));
            }
        }
    }
}

#[test]
fn added_node_gets_its_share_of_bytes_with_few_copies() {
    for seed in 0..100 {
        let mut rng = Rng(seed);
        let (count, partitions_per_topic) = (3 + rng.below(4) as usize, *rng.pick(&[1, 3, 50]));
        let mut before = Cluster::new(&vec![""; count]);
        for index in 0..200 {
            let replicas = (0..2).map(|n| BrokerId(((index + n) % count + 1) as i32)).collect();
            before.push(index / partitions_per_topic, replicas, rng.below(GIB) * rng.below(4));
        }
        before = Cluster { nodes: Cluster::new(&vec![""; count + 1]).nodes, ..before.balanced() };
        let plan = before.balance();
        let bytes = before.after(&plan).bytes();
        let mean = bytes.iter().sum::<u64>() / bytes.len() as u64;
        assert!(difference(&bytes) <= mean / 5, "seed {seed}: {bytes:?}");
        assert!(
            before.copied_bytes(&plan) <= mean + mean / 4,
            "seed {seed}: {} for {mean}",
            before.copied_bytes(&plan)
        );
    }
}

#[test]
fn balancing_never_changes_a_degraded_partition_or_reduces_racks() {
    for seed in 0..1_000 {
        let rng = &mut Rng(seed);
        let before = Cluster::random(rng).degraded(rng);
        let plan = before.balance();
        before.assert_valid(&plan, seed);
        for (index, target) in &plan.targets {
            let old = &before.partitions[*index];
            assert_eq!((old.isr.len(), target.len()), (old.replicas.len(), old.replicas.len()), "seed {seed}");
            assert!(before.racks(target) >= before.racks(&old.replicas), "seed {seed}");
        }
        assert_eq!(before.after(&plan).balance().targets, [], "seed {seed}");
    }
}

#[test]
fn drain_moves_only_the_replicas_of_the_drained_nodes() {
    for seed in 0..1_000 {
        let rng = &mut Rng(seed);
        let before = Cluster::random(rng).degraded(rng);
        let drained: Vec<_> = before.nodes.iter().map(|node| node.id).filter(|_| rng.one_in(3)).collect();
        let plan = drain(&before.nodes, &before.partitions, &drained, false);
        before.assert_valid(&plan, seed);
        let (after, obstacles) = (before.after(&plan), BTreeMap::from_iter(plan.obstacles));
        let usable = before.nodes.iter().filter(|n| n.state == NodeState::Available && !drained.contains(&n.id));
        let usable: Vec<_> = usable.map(|node| node.id).collect();
        for (index, (old, new)) in before.partitions.iter().zip(&after.partitions).enumerate() {
            let kept: Vec<_> = old.replicas.iter().copied().filter(|id| !drained.contains(id)).collect();
            assert!(kept.iter().all(|id| new.replicas.contains(id)), "seed {seed}");
            assert!(drained.contains(&old.replicas[0]) || new.replicas[0] == old.replicas[0], "seed {seed}");
            assert_eq!(new.replicas.len(), old.replicas.len(), "seed {seed}");
            match obstacles.get(&index) {
                Some(Obstacle::TooFewNodes) => assert!(usable.iter().all(|id| new.replicas.contains(id))),
                Some(_) => assert!(old.isr.is_empty() && new.replicas == old.replicas, "seed {seed}"),
                None => {
                    assert!(!new.replicas.iter().any(|id| drained.contains(id)), "seed {seed}");
                    let possible = before.racks(&[&kept[..], &usable[..]].concat());
                    let expected = possible.min(before.racks(&kept) + old.replicas.len() - kept.len());
                    assert_eq!(before.racks(&new.replicas), expected, "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn resize_gives_each_partition_running_replicas_or_names_an_obstacle() {
    for seed in 0..1_000 {
        let rng = &mut Rng(seed);
        let before = Cluster::random(rng).degraded(rng);
        let factor = 1 + rng.below(4) as usize;
        let plan = resize(&before.nodes, &before.partitions, &BTreeSet::from([0, 1]), factor);
        before.assert_valid(&plan, seed);
        let (after, obstacles) = (before.after(&plan), BTreeMap::from_iter(plan.obstacles));
        for (index, (old, new)) in before.partitions.iter().zip(&after.partitions).enumerate() {
            let can_host = |node: &&Node| match node.state {
                NodeState::Available => true,
                NodeState::Drained => old.replicas.contains(&node.id),
                NodeState::Offline => false,
            };
            let expected = match before.nodes.iter().filter(can_host).count() {
                _ if old.topic > 1 => None,
                _ if old.isr.is_empty() => Some(Obstacle::NoLeader),
                hosts => (hosts < factor).then_some(Obstacle::TooFewNodes),
            };
            assert_eq!(obstacles.get(&index).copied(), expected, "seed {seed}");
            if old.topic > 1 || expected.is_some() {
                assert_eq!(new.replicas, old.replicas, "seed {seed}");
                continue;
            }
            assert_eq!(new.replicas.len(), factor, "seed {seed}");
            assert!(new.replicas.iter().all(|id| can_host(&before.node(*id))), "seed {seed}");
            let in_sync = new.replicas.iter().filter(|id| old.isr.contains(id)).count();
            assert_eq!(in_sync, old.isr.len().min(factor), "seed {seed}");
        }
    }
}
