//! Places replicas on the least loaded brokers, spread across racks. The placement is deterministic.

use chronik_protocol::types::BrokerId;

use crate::error::PlacementError;
use crate::image::{BrokerLoad, Image};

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
/// Brokers with `broker.drain=true` are not eligible.
///
/// # Errors
///
/// Returns [`PlacementError::TooFewBrokers`] if fewer than `replication_factor` brokers are eligible, or if all of
/// those are fenced.
pub fn place(image: &Image, count: usize, replication_factor: usize) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    // Fenced brokers are included so that topics can be created during a restart. Their replicas catch up afterwards.
    let mut placer = ReplicaPlacer::from_image(image, true);
    (0..count).map(|_| placer.place(&[], replication_factor)).collect()
}

impl ReplicaPlacer {
    /// Creates a placer for the given brokers.
    pub fn new(brokers: impl Iterator<Item = BrokerCandidate>) -> Self {
        let mut brokers: Vec<_> = brokers.collect();
        brokers.sort_by_key(|broker| broker.id);
        ReplicaPlacer { brokers }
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
    /// If `kept` is empty, the broker with the fewest leaders becomes the preferred leader. Followers are chosen by
    /// preferring unfenced brokers, then unused racks, then the fewest replicas. Ties go to the next broker ID after
    /// the leader, wrapping around.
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
            let leader = chosen.first().copied();
            let cost = |index: &usize| {
                let BrokerCandidate { rack, load, is_fenced, .. } = &brokers[*index];
                let rack_used = rack.is_some() && chosen.iter().any(|c| brokers[*c].rack == *rack);
                let from_leader = (index + brokers.len() - leader.unwrap_or(0)) % brokers.len();
                let leaders = if leader.is_none() { load.leaders } else { 0 };
                (*is_fenced, rack_used, leaders, load.replicas, from_leader)
            };
            chosen.extend(free(&chosen).into_iter().min_by_key(cost));
        }
        for index in &chosen {
            let BrokerCandidate { id, load, .. } = &mut self.brokers[*index];
            load.replicas += u64::from(!kept.contains(id));
        }
        if let Some(first) = chosen.first().filter(|_| kept.is_empty()) {
            self.brokers[*first].load.leaders += 1;
        }
        Ok(chosen.into_iter().map(|index| self.brokers[index].id).collect())
    }
}
