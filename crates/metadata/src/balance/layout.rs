//! The assignment that a plan is working on, with its load per node and the rules for which replica may move where.
//!
//! Nodes, racks, topics and partitions are identified by their indexes here.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::BrokerId;

use super::{Node, NodeState, PartitionReplicas};

/// The changes that a plan may make to a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freedom {
    /// The partition only counts toward the load of its nodes.
    Pinned,
    /// The replicas that this plan added may move. The preferred leader may change only if this plan removed it.
    NewReplicas,
    /// Every replica on an available node may move.
    All,
}

/// A duty that a node has for a partition, and that is spread evenly over the nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Replica,
    PreferredLeader,
    /// The second replica of a partition whose preferred leader is this node. It takes over if that node fails.
    SuccessorOf(usize),
}

impl Role {
    fn index(self) -> usize {
        match self {
            Role::Replica => 0,
            Role::PreferredLeader => 1,
            Role::SuccessorOf(leader) => 2 + leader,
        }
    }

    /// Returns the nodes among `replicas` that have this role.
    fn holders(self, replicas: &[usize]) -> &[usize] {
        match self {
            Role::Replica => replicas,
            Role::PreferredLeader => replicas.get(..1).unwrap_or_default(),
            Role::SuccessorOf(_) => replicas.get(1..2).unwrap_or_default(),
        }
    }
}

pub(super) struct PlannedPartition {
    pub topic: usize,
    /// The size of one replica. The type is wide enough for any sum or multiple of sizes.
    pub bytes: i128,
    /// The planned replicas. Only [`Layout::update`] changes them, which keeps the counts correct.
    pub replicas: Vec<usize>,
    /// The replicas before this plan.
    pub original: Vec<usize>,
    pub freedom: Freedom,
}

/// The partitions for which each node has a role, in the order in which they were added.
///
/// If racks differ in size, many pairs of nodes stay unequal because no replica may leave its rack. Listing the other
/// replicas separately avoids searching all of them for each such pair.
pub(super) struct Holdings {
    role: Role,
    /// For each node, the partitions whose role may stay in its rack, and those whose role may also leave it.
    by_node: Vec<[Vec<usize>; 2]>,
}

impl Holdings {
    pub fn new(layout: &Layout, role: Role, held: impl Iterator<Item = (usize, usize)>) -> Self {
        let mut holdings = Holdings { role, by_node: vec![Default::default(); layout.node_count()] };
        held.for_each(|(index, node)| holdings.add(layout, index, node));
        holdings
    }

    pub fn add(&mut self, layout: &Layout, index: usize, node: usize) {
        let [all, unbound] = &mut self.by_node[node];
        all.push(index);
        if self.role != Role::Replica || !layout.is_bound_to_rack(index, node) {
            unbound.push(index);
        }
    }

    pub fn is_empty(&self, node: usize) -> bool {
        self.by_node[node][0].is_empty()
    }

    /// Returns a superset of the partitions whose role can pass from node `from` to node `to`.
    pub fn toward(&self, layout: &Layout, from: usize, to: usize) -> &[usize] {
        &self.by_node[from][usize::from(layout.racks[from] != layout.racks[to])]
    }
}

pub(super) struct Layout {
    /// The ID of each node, in ascending order.
    ids: Vec<BrokerId>,
    states: Vec<NodeState>,
    racks: Vec<usize>,
    /// The nodes that may receive replicas.
    pub available: Vec<usize>,
    pub partitions: Vec<PlannedPartition>,
    /// All partitions, smallest first.
    pub by_size: Vec<usize>,
    /// The bytes on each node.
    pub bytes: Vec<i128>,
    /// The number of partitions by role and node.
    totals: Vec<Vec<i64>>,
    /// The number of each topic's partitions by role and node.
    topic_counts: Vec<BTreeMap<(usize, usize), i64>>,
}

impl Layout {
    /// Creates a layout in which all partitions are pinned. Replicas that are not on one of `nodes` count as offline.
    pub fn new(nodes: &[Node], partitions: &[PartitionReplicas]) -> Layout {
        let nodes: BTreeMap<_, _> = nodes.iter().map(|node| (node.id, node)).collect();
        let mut ids: BTreeSet<_> = nodes.keys().copied().collect();
        ids.extend(partitions.iter().flat_map(|partition| &partition.replicas));
        let ids = Vec::from_iter(ids);
        let states: Vec<_> = ids.iter().map(|id| nodes.get(id).map_or(NodeState::Offline, |node| node.state)).collect();
        let rack_name = |id: &BrokerId| nodes.get(id).and_then(|node| node.rack.as_deref());
        // A rack is identified by its first node.
        let rack = |(node, id): (usize, &BrokerId)| {
            ids.iter().position(|other| rack_name(id).is_some() && rack_name(other) == rack_name(id)).unwrap_or(node)
        };
        let mut topics = BTreeMap::new();
        let planned = |partition: &PartitionReplicas| {
            let next_topic = topics.len();
            let replicas: Vec<_> = partition.replicas.iter().filter_map(|id| ids.binary_search(id).ok()).collect();
            PlannedPartition {
                topic: *topics.entry(partition.topic).or_insert(next_topic),
                bytes: partition.bytes.into(),
                original: replicas.clone(),
                replicas,
                freedom: Freedom::Pinned,
            }
        };
        let partitions: Vec<_> = partitions.iter().map(planned).collect();
        let mut by_size: Vec<_> = (0..partitions.len()).collect();
        by_size.sort_by_key(|index| partitions[*index].bytes);
        let mut layout = Layout {
            racks: ids.iter().enumerate().map(rack).collect(),
            available: (0..ids.len()).filter(|node| states[*node] == NodeState::Available).collect(),
            bytes: vec![0; ids.len()],
            totals: vec![vec![0; ids.len()]; Role::SuccessorOf(ids.len()).index()],
            topic_counts: vec![BTreeMap::new(); topics.len()],
            ids,
            states,
            partitions,
            by_size,
        };
        (0..layout.partitions.len()).for_each(|index| layout.add_to_counts(index, 1));
        layout
    }

    pub fn node_count(&self) -> usize {
        self.ids.len()
    }

    pub fn is_offline(&self, id: BrokerId) -> bool {
        self.ids.binary_search(&id).ok().is_none_or(|node| self.states[node] == NodeState::Offline)
    }

    /// Keeps new replicas off the given nodes.
    pub fn exclude(&mut self, ids: &[BrokerId]) {
        self.available.retain(|node| !ids.contains(&self.ids[*node]));
    }

    /// Returns the number of partitions, of one topic or of all topics, for which a node has a role.
    pub fn count(&self, role: Role, topic: Option<usize>, node: usize) -> i64 {
        match topic {
            Some(topic) => self.topic_counts[topic].get(&(role.index(), node)).copied().unwrap_or(0),
            None => self.totals[role.index()][node],
        }
    }

    /// Returns each of `partitions` with each node that has a role for it.
    pub fn holders(&self, role: Role, partitions: &[usize]) -> impl Iterator<Item = (usize, usize)> {
        let holders =
            move |index: usize| role.holders(&self.partitions[index].replicas).iter().map(move |n| (index, *n));
        partitions.iter().copied().flat_map(holders)
    }

    /// Returns the available nodes that have no replica of a partition.
    pub fn spare_nodes(&self, index: usize) -> impl Iterator<Item = usize> {
        self.available.iter().copied().filter(move |node| !self.partitions[index].replicas.contains(node))
    }

    /// Returns whether a partition's role may pass from node `from` to node `to`, which must both be available. A
    /// replica never moves to a rack in which more of the partition's other replicas are.
    pub fn can_transfer(&self, role: Role, index: usize, from: usize, to: usize) -> bool {
        let PlannedPartition { replicas, original, freedom, .. } = &self.partitions[index];
        if *freedom == Freedom::Pinned || !role.holders(replicas).contains(&from) {
            return false;
        }
        let is_free = *freedom == Freedom::All;
        match role {
            Role::Replica => {
                !replicas.contains(&to)
                    && (is_free || !original.contains(&from))
                    && self.rack_peers(index, to, from) <= self.rack_peers(index, from, from)
            }
            Role::PreferredLeader => {
                replicas[1..].contains(&to) && (is_free || original.first().is_none_or(|old| !replicas.contains(old)))
            }
            Role::SuccessorOf(_) => replicas[2..].contains(&to),
        }
    }

    /// Returns whether the partition's topic is spread at least as evenly after a role passes from `from` to `to`.
    pub fn keeps_topic_spread(&self, role: Role, index: usize, from: usize, to: usize) -> bool {
        let topic = Some(self.partitions[index].topic);
        self.count(role, topic, from) > self.count(role, topic, to)
    }

    /// Puts node `to` in the position of node `from` in a partition's replica list, and `from` in that of `to` if it
    /// has one. This passes any role from one node to the other.
    pub fn transfer(&mut self, index: usize, from: usize, to: usize) {
        self.update(index, |replicas| {
            for node in replicas.iter_mut().filter(|node| [from, to].contains(node)) {
                *node = if *node == from { to } else { from };
            }
        });
    }

    pub fn remove_replica(&mut self, index: usize, id: BrokerId) {
        let removed = self.ids.binary_search(&id).ok();
        self.update(index, |replicas| replicas.retain(|node| Some(*node) != removed));
        self.partitions[index].freedom = Freedom::NewReplicas;
    }

    /// Removes a replica that is not in `isr`, or else one on a drained node, or else one that shares a rack, or else
    /// the most loaded follower.
    pub fn remove_least_useful_replica(&mut self, index: usize, isr: &[BrokerId]) {
        let uselessness = |(position, node): &(usize, &usize)| {
            let is_out_of_sync = !isr.contains(&self.ids[**node]);
            let is_drained = self.states[**node] == NodeState::Drained;
            (
                is_out_of_sync,
                is_drained,
                self.rack_peers(index, **node, **node),
                *position > 0,
                self.load(index, **node),
            )
        };
        if let Some((_, node)) = self.partitions[index].replicas.iter().enumerate().max_by_key(uselessness) {
            self.remove_replica(index, self.ids[*node]);
        }
    }

    /// Adds a replica on the least loaded spare node of the least used rack.
    pub fn add_replica(&mut self, index: usize) {
        let cost = |node: &usize| (self.rack_peers(index, *node, *node), self.load(index, *node));
        let node = self.spare_nodes(index).min_by_key(cost);
        self.update(index, |replicas| replicas.extend(node));
        self.partitions[index].freedom = Freedom::NewReplicas;
    }

    /// Moves replicas of a partition out of shared racks, as long as a spare node's rack has fewer of them.
    pub fn spread_over_racks(&mut self, index: usize) {
        while let Some((from, to)) = self.rack_improvement(index) {
            self.transfer(index, from, to);
        }
    }

    /// Returns the partitions whose replicas have changed, each with its new replicas.
    pub fn changes(&self) -> Vec<(usize, Vec<BrokerId>)> {
        let changed = self.partitions.iter().enumerate().filter(|(_, p)| p.replicas != p.original);
        changed.map(|(index, p)| (index, p.replicas.iter().map(|node| self.ids[*node]).collect())).collect()
    }

    /// Returns whether a replica is alone in its rack, and every other available rack already has one.
    fn is_bound_to_rack(&self, index: usize, node: usize) -> bool {
        let is_occupied =
            |other: &usize| self.racks[*other] == self.racks[node] || self.rack_peers(index, *other, node) > 0;
        self.rack_peers(index, node, node) == 0 && self.available.iter().all(is_occupied)
    }

    fn rack_improvement(&self, index: usize) -> Option<(usize, usize)> {
        let peers = |node: usize| self.rack_peers(index, node, node);
        let replicas = self.partitions[index].replicas.iter().copied();
        let mut sharing: Vec<_> = replicas.filter(|node| peers(*node) > 0 && self.available.contains(node)).collect();
        sharing.sort_by_key(|node| (peers(*node), self.load(index, *node)));
        sharing.into_iter().rev().find_map(|from| {
            let is_better = |to: &usize| {
                self.rack_peers(index, *to, from) < peers(from) && self.can_transfer(Role::Replica, index, from, *to)
            };
            let better = self.spare_nodes(index).filter(is_better);
            Some((from, better.min_by_key(|to| (peers(*to), self.load(index, *to)))?))
        })
    }

    /// Returns the number of a partition's replicas in the rack of `node`, without the replica on `ignored`.
    fn rack_peers(&self, index: usize, node: usize, ignored: usize) -> usize {
        let is_peer = |other: &&usize| **other != ignored && self.racks[**other] == self.racks[node];
        self.partitions[index].replicas.iter().filter(is_peer).count()
    }

    /// Returns a node's replicas of the partition's topic, all of its replicas, and its bytes.
    fn load(&self, index: usize, node: usize) -> (i64, i64, i128) {
        let topic = Some(self.partitions[index].topic);
        (self.count(Role::Replica, topic, node), self.count(Role::Replica, None, node), self.bytes[node])
    }

    fn update(&mut self, index: usize, change: impl FnOnce(&mut Vec<usize>)) {
        self.add_to_counts(index, -1);
        change(&mut self.partitions[index].replicas);
        self.add_to_counts(index, 1);
    }

    fn add_to_counts(&mut self, index: usize, sign: i64) {
        let PlannedPartition { topic, bytes, replicas, .. } = &self.partitions[index];
        let Some(leader) = replicas.first() else { return };
        for role in [Role::Replica, Role::PreferredLeader, Role::SuccessorOf(*leader)] {
            for node in role.holders(replicas) {
                self.totals[role.index()][*node] += sign;
                *self.topic_counts[*topic].entry((role.index(), *node)).or_default() += sign;
            }
        }
        replicas.iter().for_each(|node| self.bytes[*node] += i128::from(sign) * bytes);
    }
}
