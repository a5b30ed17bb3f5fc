//! Computes a replica assignment that balances replicas and preferred leaders across brokers while copying little data.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chronik_protocol::types::BrokerId;

use crate::placement::BrokerCandidate;

/// The replicas of one partition and the cost of moving one of them.
#[derive(Clone, Debug)]
pub struct PartitionReplicas {
    /// Broker IDs of the replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// Size of the partition in bytes. Smaller partitions are moved first.
    pub bytes: u64,
}

/// The working state of one [`balance`] run. Partitions are identified by their index in `partitions`.
struct Balancer<'a> {
    nodes: BTreeMap<BrokerId, &'a BrokerCandidate>,
    /// The brokers that may receive replicas.
    available: Vec<BrokerId>,
    partitions: Vec<PartitionReplicas>,
    /// The partitions on each broker as (size in bytes, index), smallest first.
    hosted: BTreeMap<BrokerId, BTreeSet<(u64, usize)>>,
    /// The number of partitions for which each available broker is the preferred leader.
    leader_counts: BTreeMap<BrokerId, u64>,
    /// For each pair of brokers, the partitions whose preferred leader is the first broker and that have a follower on
    /// the second.
    transferable: BTreeMap<(BrokerId, BrokerId), BTreeSet<usize>>,
}

/// Reassigns `partitions` in place until the replica counts and the preferred leader counts of the available brokers
/// each differ by at most one, as far as rack constraints allow.
///
/// A partition never ends up on fewer racks than before, and replicas that share a rack are separated if another rack
/// is available. Replicas on unavailable brokers are not moved. The `load` of each node must count only replicas that
/// are not in `partitions`.
pub fn balance(nodes: &[BrokerCandidate], partitions: &mut Vec<PartitionReplicas>) {
    let nodes: BTreeMap<_, _> = nodes.iter().map(|node| (node.id, node)).collect();
    let available: Vec<_> = nodes.values().filter(|node| node.is_available).map(|node| node.id).collect();
    let mut hosted: BTreeMap<_, BTreeSet<_>> = nodes.keys().map(|id| (*id, BTreeSet::new())).collect();
    for (index, partition) in partitions.iter().enumerate() {
        for id in &partition.replicas {
            hosted.entry(*id).or_default().insert((partition.bytes, index));
        }
    }
    let leader_counts = available.iter().map(|id| (*id, nodes[id].load.preferred_leaders)).collect();
    let partitions_to_move = std::mem::take(partitions);
    let mut balancer = Balancer {
        nodes,
        available,
        partitions: partitions_to_move,
        hosted,
        leader_counts,
        transferable: BTreeMap::new(),
    };
    (0..balancer.partitions.len()).for_each(|index| balancer.spread_across_racks(index));
    while balancer.move_one_replica() {}
    (0..balancer.partitions.len()).for_each(|index| balancer.track_leader(index, true));
    while balancer.move_one_leader() {}
    *partitions = balancer.partitions;
}

impl Balancer<'_> {
    fn load(&self, id: BrokerId) -> u64 {
        let base_load = self.nodes.get(&id).map_or(0, |node| node.load.replicas);
        base_load + self.hosted.get(&id).map_or(0, BTreeSet::len) as u64
    }

    fn rack(&self, id: BrokerId) -> Option<&str> {
        self.nodes.get(&id)?.rack.as_deref()
    }

    /// Returns whether broker `id` is in the same rack as another replica of the partition, ignoring the replica on
    /// `excluded`.
    fn shares_rack(&self, index: usize, id: BrokerId, excluded: BrokerId) -> bool {
        let mut other_replicas = self.partitions[index].replicas.iter().filter(|other| ![id, excluded].contains(other));
        let rack = self.rack(id);
        rack.is_some() && other_replicas.any(|other| self.rack(*other) == rack)
    }

    fn replace(&mut self, index: usize, from: BrokerId, to: BrokerId) {
        let PartitionReplicas { replicas, bytes } = &mut self.partitions[index];
        replicas.iter_mut().filter(|id| **id == from).for_each(|id| *id = to);
        let entry = (*bytes, index);
        self.hosted.entry(from).or_default().remove(&entry);
        self.hosted.entry(to).or_default().insert(entry);
    }

    /// Moves replicas of a partition that share a rack to the least loaded broker in another rack, if there is one.
    fn spread_across_racks(&mut self, index: usize) {
        for from in self.partitions[index].replicas.clone().into_iter().rev() {
            if !self.available.contains(&from) || !self.shares_rack(index, from, from) {
                continue;
            }
            let is_eligible =
                |id: &BrokerId| !self.partitions[index].replicas.contains(id) && !self.shares_rack(index, *id, from);
            let to = self.available.iter().copied().filter(is_eligible).min_by_key(|id| self.load(*id));
            if let Some(to) = to {
                self.replace(index, from, to);
            }
        }
    }

    /// Moves one replica to a broker that has at least two fewer replicas than its current broker. Returns `false` if
    /// no such move exists.
    fn move_one_replica(&mut self) -> bool {
        let mut by_load: Vec<_> = self.available.iter().map(|id| (self.load(*id), *id)).collect();
        by_load.sort_unstable();
        for (from_load, from) in by_load.iter().rev() {
            for (to_load, to) in by_load.iter().take_while(|(to_load, _)| to_load + 1 < *from_load) {
                debug_assert!(to_load < from_load);
                let may_move = |index: usize| {
                    let shares = |id| self.shares_rack(index, id, *from);
                    !self.partitions[index].replicas.contains(to) && (!shares(*to) || shares(*from))
                };
                let candidate = self.hosted[from].iter().map(|(_, index)| *index).find(|index| may_move(*index));
                if let Some(index) = candidate {
                    self.replace(index, *from, *to);
                    return true;
                }
            }
        }
        false
    }

    /// Counts a partition toward its preferred leader's total of leaderships. Also lists it, for each of its followers,
    /// as a partition whose leadership could move to that follower. Undoes both if `is_added` is false.
    fn track_leader(&mut self, index: usize, is_added: bool) {
        let Some((leader, followers)) = self.partitions[index].replicas.split_first() else { return };
        let Some(count) = self.leader_counts.get_mut(leader) else { return };
        *count = if is_added { *count + 1 } else { *count - 1 };
        for other in followers {
            let transferable = self.transferable.entry((*leader, *other)).or_default();
            if is_added {
                transferable.insert(index)
            } else {
                transferable.remove(&index)
            };
        }
    }

    /// Makes the replica on broker `to` the preferred leader of a partition.
    fn set_preferred_leader(&mut self, index: usize, to: BrokerId) {
        self.track_leader(index, false);
        let replicas = &mut self.partitions[index].replicas;
        let position = replicas.iter().position(|id| *id == to).unwrap_or(0);
        replicas.swap(0, position);
        self.track_leader(index, true);
    }

    /// Shifts one preferred leadership to a broker that leads at least two fewer partitions, directly or through a
    /// chain of brokers whose counts stay the same. Only reorders replicas, so no data is copied. Returns `false` if no
    /// such shift exists.
    fn move_one_leader(&mut self) -> bool {
        let mut by_count: Vec<_> = self.leader_counts.iter().map(|(id, count)| (*count, *id)).collect();
        by_count.sort_unstable();
        for (from_count, from) in by_count.into_iter().rev() {
            // This breadth-first search finds a chain of preferred leader transfers that starts at broker `from`.
            // `reached` maps each visited broker to the previous broker in the chain and the partition that it would
            // take over.
            let mut reached = BTreeMap::<_, Option<(BrokerId, usize)>>::from([(from, None)]);
            let mut queue = VecDeque::from([from]);
            while let Some(id) = queue.pop_front() {
                if self.leader_counts[&id] + 1 < from_count {
                    let mut to = id;
                    while let Some((previous, index)) = reached[&to] {
                        self.set_preferred_leader(index, to);
                        to = previous;
                    }
                    return true;
                }
                for other in self.available.iter().filter(|other| **other != id) {
                    let first = self.transferable.get(&(id, *other)).and_then(BTreeSet::first);
                    if let Some(index) = first.filter(|_| !reached.contains_key(other)) {
                        reached.insert(*other, Some((id, *index)));
                        queue.push_back(*other);
                    }
                }
            }
        }
        false
    }
}
