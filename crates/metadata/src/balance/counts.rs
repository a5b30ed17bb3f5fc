//! Evens out the number of replicas, preferred leaders and second replicas per node.
//!
//! Each public function makes one pass and returns whether it changed anything. The caller repeats it until it did not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::layout::{Holdings, Layout, Role};

/// Evens out the replicas. The smallest partitions move first.
pub(super) fn spread_replicas(layout: &mut Layout) -> bool {
    spread(layout, Role::Replica, &layout.by_size.clone())
}

/// Evens out the preferred leaders.
pub(super) fn spread_leaders(layout: &mut Layout) -> bool {
    spread(layout, Role::PreferredLeader, &layout.by_size.clone())
}

/// Evens out the second replicas among the partitions of each preferred leader.
pub(super) fn spread_successors(layout: &mut Layout) -> bool {
    let mut is_changed = false;
    for (leader, led) in group_by(&layout.by_size, |index| layout.partitions[index].replicas.first().copied()) {
        is_changed |= leader.is_some_and(|leader| spread(layout, Role::SuccessorOf(leader), &led));
    }
    is_changed
}

/// Spreads the failover of partitions with two replicas, whose second replica cannot change without the leader.
///
/// If too many partitions fail over from node 1 to 2, from 2 to 3 and from 3 to 1, one of each swaps its replicas. That
/// changes no node's number of leaders.
pub(super) fn reverse_failover_cycles(layout: &mut Layout) -> bool {
    let topics = group_by(&layout.by_size, |index| layout.partitions[index].topic);
    // A topic with one partition is always spread evenly, so one cycle can span several such topics.
    let (single, mut groups): (Vec<_>, Vec<_>) = topics.into_values().partition(|topic| topic.len() == 1);
    groups.push(single.concat());
    let mut is_changed = false;
    for mut group in groups {
        group.retain(|index| layout.partitions[*index].replicas.len() == 2);
        is_changed |= reverse_cycles(layout, &group);
    }
    is_changed
}

fn reverse_cycles(layout: &mut Layout, partitions: &[usize]) -> bool {
    let pair = |index: usize| (layout.partitions[index].replicas[0], layout.partitions[index].replicas[1]);
    let mut by_pair = group_by(partitions, pair);
    let count = |pair| by_pair.get(&pair).map_or(0, Vec::len);
    // Reversing more than half of the difference between the two directions would only make the other one dominate.
    let surplus: Vec<_> = by_pair.keys().map(|&(a, b)| count((a, b)).saturating_sub(count((b, a))) / 2).collect();
    for ((&(from, to), reversible), surplus) in by_pair.iter_mut().zip(surplus) {
        reversible.retain(|index| layout.can_transfer(Role::PreferredLeader, *index, from, to));
        reversible.truncate(surplus);
    }
    by_pair.retain(|(from, to), reversible| {
        !reversible.is_empty() && layout.available.contains(from) && layout.available.contains(to)
    });
    let nodes = Vec::from_iter(by_pair.keys().map(|(from, _)| *from).collect::<BTreeSet<_>>());
    let mut is_changed = false;
    for start in nodes.iter().copied() {
        while let Some(cycle) = find_path(
            start,
            &nodes,
            |node| node == start,
            |from, to| by_pair.get(&(from, to)).is_some_and(|reversible| !reversible.is_empty()),
        ) {
            for (from, to) in cycle {
                let index = by_pair.get_mut(&(from, to)).and_then(Vec::pop);
                index.into_iter().for_each(|index| layout.transfer(index, from, to));
            }
            is_changed = true;
        }
    }
    is_changed
}

/// Evens out a role within each topic of `partitions`, and then across the topics.
fn spread(layout: &mut Layout, role: Role, partitions: &[usize]) -> bool {
    let mut is_changed = false;
    for (topic, group) in group_by(partitions, |index| layout.partitions[index].topic) {
        is_changed |= group.len() > 1 && even_out(layout, role, Some(topic), &group);
    }
    is_changed | even_out(layout, role, None, partitions)
}

/// Passes a role from the nodes that have it most often to nodes that have it at least two times less, counting the
/// partitions of `topic` or, without one, of all topics.
///
/// A role that needs no copy can also pass along a chain of nodes, whose own counts stay the same.
fn even_out(layout: &mut Layout, role: Role, topic: Option<usize>, partitions: &[usize]) -> bool {
    let mut counts: Vec<_> = (0..layout.node_count()).map(|node| layout.count(role, topic, node)).collect();
    let mut nodes = layout.available.clone();
    let mut stuck = BTreeSet::new();
    let mut candidates = None;
    let mut is_changed = false;
    loop {
        nodes.sort_by_key(|node| (counts[*node], layout.count(role, None, *node), layout.bytes[*node]));
        let Some(source) = nodes.iter().copied().rfind(|node| !stuck.contains(node)) else { return is_changed };
        let is_target = |node: usize| counts[node] + 1 < counts[source];
        if !is_target(nodes[0]) {
            return is_changed;
        }
        let candidates = candidates.get_or_insert_with(|| Candidates::new(layout, role, topic.is_none(), partitions));
        let has_edge =
            |from, to| (role != Role::Replica || is_target(to)) && candidates.find(layout, from, to).is_some();
        let Some(path) = find_path(source, &nodes, is_target, has_edge) else {
            stuck.insert(source);
            continue;
        };
        let step = |(from, to)| Some((candidates.find(layout, from, to)?, from, to));
        for (index, from, to) in path.into_iter().filter_map(step).collect::<Vec<_>>() {
            layout.transfer(index, from, to);
            counts[from] -= 1;
            counts[to] += 1;
        }
        is_changed = true;
    }
}

/// The partitions whose role could pass from one node to another in one pass.
struct Candidates {
    role: Role,
    /// Whether the pass evens out all topics together, so that it must protect the spread of each one.
    is_across_topics: bool,
    /// The partitions for which each node had the role when the pass began, cheapest first.
    holdings: Holdings,
    /// For each pair of nodes, how many of the first node's partitions were found unsuitable. Skipping them keeps a
    /// pass linear in the number of partitions. If one becomes suitable later, the next pass finds it.
    skipped: Vec<Vec<usize>>,
}

impl Candidates {
    fn new(layout: &Layout, role: Role, is_across_topics: bool, partitions: &[usize]) -> Self {
        let mut held: Vec<_> = layout.holders(role, partitions).collect();
        // Redirecting a replica that the plan copies anyway costs nothing.
        held.sort_by_cached_key(|(index, node)| layout.partitions[*index].original.contains(node));
        let holdings = Holdings::new(layout, role, held.into_iter());
        let row = |node| vec![0; if holdings.is_empty(node) { 0 } else { layout.node_count() }];
        Candidates { role, is_across_topics, skipped: (0..layout.node_count()).map(row).collect(), holdings }
    }

    fn find(&mut self, layout: &Layout, from: usize, to: usize) -> Option<usize> {
        let held = self.holdings.toward(layout, from, to);
        let skipped = self.skipped[from].get_mut(to)?;
        let is_unsuitable = |index: &&usize| {
            !layout.can_transfer(self.role, **index, from, to)
                || self.is_across_topics && !layout.keeps_topic_spread(self.role, **index, from, to)
        };
        *skipped += held[*skipped..].iter().take_while(is_unsuitable).count();
        held.get(*skipped).copied()
    }
}

/// Returns the edges of a shortest path from `start`, which is one of `nodes`, to a target, found by a breadth-first
/// search. The path has at least one edge. Among the targets that one node leads to, the first in `nodes` wins.
fn find_path(
    start: usize,
    nodes: &[usize],
    is_target: impl Fn(usize) -> bool,
    mut has_edge: impl FnMut(usize, usize) -> bool,
) -> Option<Vec<(usize, usize)>> {
    let mut previous = vec![None; nodes.iter().max()? + 1];
    let mut queue = VecDeque::from([start]);
    while let Some(from) = queue.pop_front() {
        for to in nodes.iter().copied().filter(|to| *to != from && (*to != start || is_target(start))) {
            if previous[to].is_some() || !has_edge(from, to) {
                continue;
            }
            if is_target(to) {
                let earlier = |(node, _): &(usize, usize)| Some((previous[*node]?, *node));
                return Some(std::iter::successors(Some((from, to)), earlier).collect());
            }
            previous[to] = Some(from);
            queue.push_back(to);
        }
    }
    None
}

/// Groups partitions by a key, and keeps their order within each group.
fn group_by<K: Ord>(partitions: &[usize], key: impl Fn(usize) -> K) -> BTreeMap<K, Vec<usize>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    partitions.iter().for_each(|index| groups.entry(key(*index)).or_default().push(*index));
    groups
}
