//! Spreads a topic's leaders and replicas evenly across brokers and racks. Ties go to the least loaded brokers, and the
//! placement is deterministic.

use std::collections::BTreeMap;

use chronik_protocol::types::BrokerId;

use crate::error::PlacementError;
use crate::image::{BrokerLoad, Image, Partition};

/// The properties of a broker that affect replica placement.
#[derive(Clone, Debug)]
pub struct BrokerCandidate {
    /// The broker ID.
    pub id: BrokerId,
    /// The rack, if configured.
    pub rack: Option<String>,
    /// The number of replicas and leaders that the broker already has.
    pub load: BrokerLoad,
    /// Whether the broker may receive new replicas.
    pub is_available: bool,
    /// Whether the broker is fenced. A fenced broker receives a replica only if too few unfenced brokers exist, and is
    /// never chosen as the leader.
    pub is_fenced: bool,
}

/// A replica placer that assigns one partition at a time and tracks the resulting load of each broker.
pub struct ReplicaPlacer {
    /// The brokers, sorted by ID.
    brokers: Vec<BrokerCandidate>,
    /// The load of the topic whose new partitions are placed, or `None` if the placer changes existing partitions.
    topic: Option<TopicLoad>,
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
/// `existing` are the partitions that the topic already has. Brokers with `broker.drain=true` are not eligible.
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
) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    // Fenced brokers are included so that topics can be created during a restart. Their replicas catch up afterwards.
    let mut placer = ReplicaPlacer::from_image(image, true);
    let topic = placer.topic.insert(TopicLoad::default());
    existing.iter().for_each(|partition| topic.add(partition.replicas()));
    (0..count).map(|_| placer.place(&[], replication_factor)).collect()
}

impl ReplicaPlacer {
    /// Creates a placer for the given brokers.
    pub fn new(brokers: impl Iterator<Item = BrokerCandidate>) -> Self {
        let mut brokers: Vec<_> = brokers.collect();
        brokers.sort_by_key(|broker| broker.id);
        ReplicaPlacer { brokers, topic: None }
    }

    /// Creates a placer for the brokers in `image` with their current load. Brokers with `broker.drain=true` receive no
    /// replicas, and fenced brokers receive them only if `include_fenced` is true.
    pub fn from_image(image: &Image, include_fenced: bool) -> Self {
        ReplicaPlacer::new(image.brokers().map(|broker| BrokerCandidate {
            id: broker.id,
            rack: broker.rack.clone(),
            load: image.load(broker.id),
            is_available: !broker.is_drained && (include_fenced || !broker.fenced),
            is_fenced: broker.fenced,
        }))
    }

    /// Returns the replicas for one partition: the brokers in `kept`, followed by as many new brokers as needed to
    /// reach `replication_factor`.
    ///
    /// Unfenced brokers are preferred, then unused racks, and then the brokers with the fewest replicas. Ties go to the
    /// next broker ID after the leader, wrapping around.
    ///
    /// # Errors
    ///
    /// Returns [`PlacementError::TooFewBrokers`] if too few brokers are available, or if `kept` is empty and all
    /// available brokers are fenced.
    pub fn place(&mut self, kept: &[BrokerId], replication_factor: usize) -> Result<Vec<BrokerId>, PlacementError> {
        let brokers = &self.brokers;
        let index_of = |id: &BrokerId| brokers.iter().position(|broker| broker.id == *id);
        let mut chosen: Vec<_> = kept.iter().filter_map(index_of).collect();
        let free = |chosen: &[usize]| {
            let is_free = |index: &usize| brokers[*index].is_available && !chosen.contains(index);
            (0..brokers.len()).filter(is_free).collect::<Vec<_>>()
        };
        let unassigned = free(&chosen);
        let has_leader = !chosen.is_empty() || unassigned.iter().any(|index| !brokers[*index].is_fenced);
        let available = if has_leader { chosen.len() + unassigned.len() } else { 0 };
        if available < replication_factor {
            return Err(PlacementError::TooFewBrokers { requested: replication_factor, available });
        }
        while chosen.len() < replication_factor {
            let cost = |index: &usize| {
                let BrokerCandidate { rack, load, is_fenced, .. } = &brokers[*index];
                let rack_used = rack.is_some() && chosen.iter().any(|c| brokers[*c].rack == *rack);
                let distance = (index + brokers.len() - chosen.first().unwrap_or(&0)) % brokers.len();
                let spread = match &self.topic {
                    Some(topic) => self.new_replica_cost(topic, &chosen, *index, distance as u64),
                    None => [load.replicas, distance as u64, 0, 0],
                };
                (*is_fenced, rack_used, spread)
            };
            chosen.extend(free(&chosen).into_iter().min_by_key(cost));
        }
        for index in &chosen {
            let BrokerCandidate { id, load, .. } = &mut self.brokers[*index];
            load.replicas += u64::from(!kept.contains(id));
        }
        let replicas: Vec<_> = chosen.iter().map(|index| self.brokers[*index].id).collect();
        if let (Some(topic), Some(first)) = (&mut self.topic, chosen.first()) {
            self.brokers[*first].load.preferred_leaders += 1;
            topic.add(&replicas);
        }
        Ok(replicas)
    }

    /// Returns the cost, most significant part first, of adding the broker at `index` to the `chosen` replicas of a new
    /// partition. `distance` is the number of brokers from the leader to it, wrapping around.
    fn new_replica_cost(&self, topic: &TopicLoad, chosen: &[usize], index: usize, distance: u64) -> [u64; 4] {
        let BrokerCandidate { id, load, .. } = &self.brokers[index];
        let (leaders, followers) = (count(&topic.leaders, *id), count(&topic.followers, *id));
        let Some(leader) = chosen.first().map(|leader| &self.brokers[*leader]) else {
            return [leaders, load.preferred_leaders, followers, load.replicas];
        };
        let successions = if chosen.len() == 1 { count(&topic.successors, (leader.id, *id)) } else { 0 };
        // The last tie-breaker rotates with each partition of the leader, which spreads the failover of small topics.
        let rotated = (distance - 1 + leader.load.preferred_leaders) % (self.brokers.len() as u64 - 1);
        [successions, followers, load.replicas.saturating_sub(load.preferred_leaders), rotated]
    }
}
