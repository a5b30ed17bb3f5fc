//! Spreads a topic's leaders and replicas evenly across brokers and racks. Ties go to the least loaded brokers, and the
//! placement is deterministic.

use std::collections::BTreeMap;

use chronik_protocol::types::BrokerId;

use crate::error::PlacementError;
use crate::image::{Broker, BrokerLoad, Image, Partition};

/// The brokers of a new partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// See [`Partition::intended_replicas`].
    pub intended_replicas: u16,
}

impl Placement {
    /// Creates a placement that an operator has chosen, which the controller does not try to improve.
    pub(crate) fn manual(replicas: Vec<BrokerId>) -> Self {
        Placement { replicas, intended_replicas: 0 }
    }
}

/// A replica placer that assigns one partition at a time and tracks the resulting load of each broker.
struct ReplicaPlacer<'a> {
    /// The brokers with their loads, sorted by ID.
    brokers: Vec<(&'a Broker, BrokerLoad)>,
    topic: TopicLoad,
    replication_factor: usize,
    avoided: &'a [BrokerId],
}

/// The partitions of the topic that is being created or extended, counted by broker.
#[derive(Default)]
struct TopicLoad {
    leaders: BTreeMap<BrokerId, u64>,
    followers: BTreeMap<BrokerId, u64>,
    /// The partitions by their preferred leader and their second replica, which takes over if the leader fails.
    successors: BTreeMap<(BrokerId, BrokerId), u64>,
}

impl TopicLoad {
    fn add(&mut self, replicas: &[BrokerId]) {
        let Some((leader, followers)) = replicas.split_first() else { return };
        *self.leaders.entry(*leader).or_default() += 1;
        followers.iter().for_each(|follower| *self.followers.entry(*follower).or_default() += 1);
        if let Some(successor) = followers.first() {
            *self.successors.entry((*leader, *successor)).or_default() += 1;
        }
    }
}

fn count<K: Ord>(counts: &BTreeMap<K, u64>, key: K) -> u64 {
    counts.get(&key).copied().unwrap_or(0)
}

/// The replication factor to use by default if the cluster has enough brokers. Three replicas tolerate the loss of one
/// while another is restarting.
pub const RECOMMENDED_REPLICATION_FACTOR: usize = 3;

/// Returns the replication factor for a new topic if neither the request nor the configuration sets one: the number of
/// brokers without `broker.drain=true`, at least 1 and at most 3.
pub fn default_replication_factor(image: &Image) -> usize {
    image.brokers().filter(|broker| !broker.is_drained).count().clamp(1, RECOMMENDED_REPLICATION_FACTOR)
}

/// Chooses `replication_factor` (at least 1) replicas for each of `count` new partitions, preferred leader first.
/// `existing` are the partitions that the topic already has. Brokers with `broker.drain=true` are not eligible, and the
/// `avoided` ones, which are stopping or have bad disks, are used only if too few others are unfenced.
///
/// # Errors
///
/// Returns [`PlacementError::TooFewBrokers`] if fewer than `replication_factor` brokers are eligible, or if all of
/// those are fenced.
pub fn place(
    image: &Image,
    existing: &[Partition],
    count: usize,
    replication_factor: usize,
    avoided: &[BrokerId],
) -> Result<Vec<Placement>, PlacementError> {
    // Fenced brokers are included so that topics can be created during a restart. Their replicas catch up afterwards.
    let eligible = || image.brokers().filter(|broker| !broker.is_drained);
    let available = if eligible().all(|broker| broker.fenced) { 0 } else { eligible().count() };
    if available < replication_factor {
        return Err(PlacementError::TooFewBrokers { requested: replication_factor, available });
    }
    let mut placer = ReplicaPlacer {
        brokers: image.brokers().map(|broker| (broker, image.load(broker.id))).collect(),
        topic: TopicLoad::default(),
        replication_factor,
        avoided,
    };
    existing.iter().for_each(|partition| placer.topic.add(partition.replicas()));
    let inherited = existing.first().map_or(0, |first| first.intended_replicas);
    Ok((0..count).map(|_| placer.place(inherited)).collect())
}

impl Image {
    /// Returns the number of other nodes in `among` that are in the rack of the node `id`. A node without a rack counts
    /// as a rack of its own.
    pub(crate) fn rack_peers(&self, id: BrokerId, among: impl Iterator<Item = BrokerId>) -> usize {
        let rack_of = |id| self.node(id)?.rack.as_deref();
        rack_of(id).map_or(0, |rack| among.filter(|other| *other != id && rack_of(*other) == Some(rack)).count())
    }
}

impl ReplicaPlacer<'_> {
    /// Places one partition on healthy brokers if possible. If that leaves out a rack, the placement asks the
    /// controller to correct it later.
    fn place(&mut self, mut intended_replicas: u16) -> Placement {
        let mut chosen: Vec<usize> = Vec::new();
        for _ in 0..self.replication_factor {
            let spare = || (0..self.brokers.len()).filter(|index| !chosen.contains(index));
            let rack_peers = |index: usize| {
                let rack = &self.brokers[index].0.rack;
                chosen.iter().filter(|other| rack.is_some() && self.brokers[**other].0.rack == *rack).count()
            };
            let cost = |index: &usize| {
                let Broker { id, is_drained, fenced, .. } = *self.brokers[*index].0;
                let distance = (index + self.brokers.len() - chosen.first().unwrap_or(&0)) % self.brokers.len();
                let spread = self.new_replica_cost(&chosen, *index, distance as u64);
                // If every broker gets a replica anyway, avoiding one would only unbalance the preferred leaders.
                let is_avoided = self.avoided.contains(&id) && self.brokers.len() > self.replication_factor;
                (is_drained, fenced, is_avoided, rack_peers(*index), spread)
            };
            let Some(best) = spare().min_by_key(cost) else { break };
            if spare().map(rack_peers).min() < Some(rack_peers(best)) {
                intended_replicas = intended_replicas.max(self.replication_factor as u16);
            }
            chosen.push(best);
        }
        for (position, index) in chosen.iter().enumerate() {
            let load = &mut self.brokers[*index].1;
            load.replicas += 1;
            load.preferred_leaders += u64::from(position == 0);
        }
        let replicas: Vec<_> = chosen.iter().map(|index| self.brokers[*index].0.id).collect();
        self.topic.add(&replicas);
        Placement { replicas, intended_replicas }
    }

    /// Returns the cost, most significant part first, of adding the broker at `index` to the `chosen` replicas of a new
    /// partition. `distance` is the number of brokers from the leader to it, wrapping around.
    fn new_replica_cost(&self, chosen: &[usize], index: usize, distance: u64) -> [u64; 4] {
        let topic = &self.topic;
        let (Broker { id, .. }, load) = &self.brokers[index];
        let leaders = count(&topic.leaders, *id);
        let followers = count(&topic.followers, *id);
        let Some((leader, leader_load)) = chosen.first().map(|leader| &self.brokers[*leader]) else {
            return [leaders, load.preferred_leaders, followers, load.replicas];
        };
        let successions = if chosen.len() == 1 { count(&topic.successors, (leader.id, *id)) } else { 0 };
        // The last tie-breaker rotates with each partition of the leader, which spreads the failover of small topics.
        let rotated = (distance - 1 + leader_load.preferred_leaders) % (self.brokers.len() as u64 - 1);
        [successions, followers, load.replicas.saturating_sub(load.preferred_leaders), rotated]
    }
}
