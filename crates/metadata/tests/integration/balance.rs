//! Tests that replicas and preferred leaders are balanced from any initial assignment.

use std::collections::BTreeSet;

use chronik_metadata::balance::{PartitionReplicas, balance};
use chronik_metadata::image::BrokerLoad;
use chronik_metadata::placement::BrokerCandidate;
use chronik_protocol::rng::Rng;
use chronik_protocol::types::BrokerId;

fn nodes(racks: &[&str]) -> Vec<BrokerCandidate> {
    let rack = |rack: &&str| Some((*rack).to_owned()).filter(|rack| !rack.is_empty());
    let node = |(id, name)| BrokerCandidate {
        id,
        rack: rack(name),
        load: BrokerLoad::default(),
        is_available: true,
        is_fenced: false,
    };
    (1..).map(BrokerId).zip(racks).map(node).collect()
}

fn balanced(racks: &[&str], replicas: &[&[i32]]) -> Vec<Vec<BrokerId>> {
    let mut partitions: Vec<_> = (1..)
        .zip(replicas)
        .map(|(bytes, replicas)| PartitionReplicas { replicas: BrokerId::from_integers(replicas), bytes })
        .collect();
    balance(&nodes(racks), &mut partitions);
    partitions.into_iter().map(|partition| partition.replicas).collect()
}

#[test]
fn new_broker_gets_equal_share_with_minimal_movement() {
    let before: [&[i32]; 8] = [&[1, 2], &[2, 3], &[3, 1], &[1, 2], &[2, 3], &[3, 1], &[1, 2], &[2, 3]];
    let after = balanced(&["", "", "", ""], &before);
    let replica_count = |id: i32| after.iter().filter(|replicas| replicas.contains(&BrokerId(id))).count();
    assert_eq!([1, 2, 3, 4].map(replica_count), [4, 4, 4, 4]);
    let copied: usize = before.iter().zip(&after).map(|(b, a)| a.iter().filter(|id| !b.contains(&id.0)).count()).sum();
    assert_eq!(copied, 4);
    let leader_count = |id: i32| after.iter().filter(|replicas| replicas[0] == id).count();
    assert_eq!([1, 2, 3, 4].map(leader_count), [2, 2, 2, 2]);
}

#[test]
fn balanced_assignment_is_unchanged() {
    let before: [&[i32]; 3] = [&[1, 2], &[2, 3], &[3, 1]];
    assert_eq!(balanced(&["a", "b", "c"], &before), before);
    assert_eq!(balanced(&["a"], &[&[1], &[1]]), [[1], [1]]);
    assert_eq!(balanced(&[], &[&[1]]), [[1]]);
}

#[test]
fn replicas_in_the_same_rack_are_separated() {
    assert_eq!(balanced(&["a", "a", "b"], &[&[1, 2]]), [[1, 3]]);
    // Broker 9 is not among the brokers to balance, so it keeps its replicas and receives no new ones.
    assert_eq!(balanced(&["a", "b"], &[&[9, 1], &[9, 1]]), [[9, 2], [9, 1]]);
}

/// Brokers 1 and 2 are in rack a, and brokers 3 and 4 are in rack b. Broker 3 is unavailable, but its replicas still
/// occupy rack b.
#[test]
fn replica_on_unavailable_broker_still_occupies_its_rack() {
    let mut nodes = nodes(&["a", "a", "b", "b"]);
    nodes[2].is_available = false;
    let mut partitions = vec![PartitionReplicas { replicas: vec![BrokerId(1), BrokerId(3)], bytes: 1 }; 8];
    balance(&nodes, &mut partitions);
    for PartitionReplicas { replicas, .. } in &partitions {
        assert!(replicas.contains(&BrokerId(3)) && !replicas.contains(&BrokerId(4)), "{replicas:?}");
    }
    assert_eq!(partitions.iter().filter(|partition| partition.replicas.contains(&BrokerId(2))).count(), 4);
}

#[test]
fn existing_load_counts_toward_the_balance() {
    let mut nodes = nodes(&["", ""]);
    nodes[1].load = BrokerLoad { replicas: 4, leaders: 4, preferred_leaders: 4 };
    let mut partitions = vec![PartitionReplicas { replicas: vec![BrokerId(1)], bytes: 1 }; 4];
    balance(&nodes, &mut partitions);
    assert!(partitions.iter().all(|partition| partition.replicas == [1]), "{partitions:?}");
}

/// The cost of one balancing step depends on the number of brokers. If it depended on the number of partitions, this
/// test would take minutes.
#[test]
fn balances_100_000_leaders_from_one_broker() {
    let mut partitions = vec![PartitionReplicas { replicas: [1, 2, 3].map(BrokerId).to_vec(), bytes: 1 }; 100_000];
    balance(&nodes(&["", "", ""]), &mut partitions);
    let leader_count = |id| partitions.iter().filter(|partition| partition.replicas[0] == id).count();
    assert!([1, 2, 3].map(leader_count).iter().all(|count| (33_333..=33_334).contains(count)));
}

#[test]
fn random_clusters_are_balanced() {
    for seed in 0..2_000 {
        let mut rng = Rng(seed);
        let (count, racks) = (1 + rng.below(7) as i32, 1 + rng.below(4));
        let names = ["", "a", "b", "c"];
        let racks: Vec<_> = (0..count).map(|_| names[rng.below(racks) as usize]).collect();
        let factor = 1 + rng.below(count.min(3) as u64) as usize;
        let mut partitions = Vec::new();
        for _ in 0..rng.below(60) {
            let mut ids: Vec<_> = (1..=count).map(BrokerId).collect();
            // Halving the random index skews the initial assignment toward low broker IDs.
            let replicas = (0..factor).map(|_| ids.remove(rng.below(ids.len() as u64) as usize / 2)).collect();
            partitions.push(PartitionReplicas { replicas, bytes: rng.below(1_000) });
        }
        let before = partitions.clone();
        balance(&nodes(&racks), &mut partitions);
        let spread = |partition: &PartitionReplicas| {
            let racks = partition.replicas.iter().map(|id| (racks[id.0 as usize - 1], *id));
            // A broker without a rack counts as a rack of its own.
            racks
                .map(|(rack, id)| (rack, if rack.is_empty() { id } else { BrokerId(0) }))
                .collect::<BTreeSet<_>>()
                .len()
        };
        for (before, after) in before.iter().zip(&partitions) {
            assert_eq!(after.replicas.iter().collect::<BTreeSet<_>>().len(), factor, "seed {seed}");
            assert!(spread(after) >= spread(before), "seed {seed}: {before:?} became {after:?} in {racks:?}");
        }
        let imbalance = |is_counted: &dyn Fn(&PartitionReplicas, BrokerId) -> bool| {
            let count_on = |id| partitions.iter().filter(|partition| is_counted(partition, id)).count();
            let all: Vec<_> = (1..=count).map(BrokerId).map(count_on).collect();
            all.iter().max().expect("there is at least one broker")
                - all.iter().min().expect("there is at least one broker")
        };
        let has_no_racks = racks.iter().all(|rack| rack.is_empty());
        assert!(
            !has_no_racks || imbalance(&|partition, id| partition.replicas.contains(&id)) <= 1,
            "seed {seed}: {partitions:?}"
        );
        assert!(
            !has_no_racks || imbalance(&|partition, id| partition.replicas[0] == id) <= 1,
            "seed {seed}: {partitions:?}"
        );
        let first_result = partitions.clone();
        balance(&nodes(&racks), &mut partitions);
        let ids = |partitions: &[PartitionReplicas]| {
            partitions.iter().map(|partition| partition.replicas.clone()).collect::<Vec<_>>()
        };
        assert_eq!(ids(&partitions), ids(&first_result), "seed {seed}: balancing a second time must change nothing");
    }
}
