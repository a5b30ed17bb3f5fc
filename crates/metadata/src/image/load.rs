//! Per-broker replica and leader counts, updated incrementally as partitions change.

use std::sync::Arc;

use chronik_protocol::types::BrokerId;

use super::partition::{Partition, Partitions};

/// The number of partition leaders and replicas on a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerLoad {
    /// The number of partitions that the broker leads.
    pub leaders: u64,
    /// The number of partitions whose first replica is on the broker. Unlike `leaders`, a failover does not change it.
    pub preferred_leaders: u64,
    /// The number of replicas assigned to the broker, including leaders.
    pub replicas: u64,
}

/// The replica and leader counts of each broker that has replicas, sorted by broker ID. A sorted vector is fastest
/// because there are few brokers and many updates.
#[derive(Clone, Default)]
pub(super) struct BrokerLoads(Arc<Vec<(BrokerId, BrokerLoad)>>);

impl BrokerLoads {
    pub fn get(&self, broker: BrokerId) -> BrokerLoad {
        self.0.binary_search_by_key(&broker, |(id, _)| *id).map_or(BrokerLoad::default(), |position| self.0[position].1)
    }

    pub fn add(&mut self, partition: &Partition) {
        self.adjust(partition, |count| *count += 1);
    }

    pub fn remove(&mut self, partition: &Partition) {
        self.adjust(partition, |count| *count -= 1);
        if self.0.iter().any(|(_, load)| *load == BrokerLoad::default()) {
            Arc::make_mut(&mut self.0).retain(|(_, load)| *load != BrokerLoad::default());
        }
    }

    /// Replaces the partition at `index` and updates the counts.
    pub fn replace(&mut self, partitions: &mut Partitions, index: usize, partition: Partition) {
        self.add(&partition);
        if let Some(slot) = partitions.get_mut(index) {
            let old = std::mem::replace(slot, partition);
            self.remove(&old);
        }
    }

    fn adjust(&mut self, partition: &Partition, change: impl Fn(&mut u64)) {
        let loads = Arc::make_mut(&mut self.0);
        let mut update = |broker: BrokerId, change: &dyn Fn(&mut BrokerLoad)| {
            let position = loads.binary_search_by_key(&broker, |(id, _)| *id).unwrap_or_else(|position| {
                loads.insert(position, (broker, BrokerLoad::default()));
                position
            });
            change(&mut loads[position].1);
        };
        for replica in partition.replicas() {
            update(*replica, &|load| change(&mut load.replicas));
        }
        if let Some(preferred) = partition.replicas().first() {
            update(*preferred, &|load| change(&mut load.preferred_leaders));
        }
        if partition.leader >= 0 {
            update(partition.leader, &|load| change(&mut load.leaders));
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.capacity() * size_of::<(BrokerId, BrokerLoad)>()
    }
}
