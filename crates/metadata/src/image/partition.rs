//! The metadata of one partition, stored in 32 bytes.

use std::sync::Arc;

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

use crate::availability::ReplicaCounts;

/// The broker lists of a partition. Partitions with identical lists share one instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaLists {
    pub replicas: Box<[BrokerId]>,
    pub isr: Box<[BrokerId]>,
    pub elr: Box<[BrokerId]>,
    pub adding: Box<[BrokerId]>,
    pub removing: Box<[BrokerId]>,
}

impl ReplicaLists {
    /// Returns the replicas, ISR, ELR, adding replicas and removing replicas, in that order.
    pub fn lists(&self) -> [&[BrokerId]; 5] {
        [&self.replicas, &self.isr, &self.elr, &self.adding, &self.removing]
    }
}

/// The replica assignment, leader, epochs and log start offset of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    pub(crate) replica_lists: Arc<ReplicaLists>,
    /// The offset below which DeleteRecords or retention has deleted the records. It never decreases. Retention does
    /// not advance it while the partition has one replica, so the actual log start offset can be higher.
    pub log_start_offset: Offset,
    /// The broker ID of the leader, or -1 if the partition has no leader.
    pub leader: BrokerId,
    /// The leader epoch. It increases when the leader or the replica set changes, and when the leader may have lost
    /// records.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which increases with each change of the replicas, ISR or leader. An ISR change based on an
    /// older epoch is rejected (KIP-497).
    pub partition_epoch: i32,
    /// Whether the controller has started the current reassignment by itself, and may therefore cancel it.
    pub is_automatic_move: bool,
    /// The intended replication factor if brokers or racks were unavailable when the replicas were chosen, and
    /// otherwise 0. The controller adds the missing replicas and spreads them over the racks when it can.
    pub intended_replicas: u16,
}

impl Partition {
    /// Returns the replicas, preferred leader first. During a reassignment, the target replicas are followed by the
    /// replicas that are being removed.
    pub fn replicas(&self) -> &[BrokerId] {
        &self.replica_lists.replicas
    }

    /// Returns whether `broker` is one of the replicas.
    pub fn has_replica_on(&self, broker: BrokerId) -> bool {
        self.replicas().contains(&broker)
    }

    /// Returns the in-sync replicas.
    pub fn isr(&self) -> &[BrokerId] {
        &self.replica_lists.isr
    }

    /// Returns the eligible leader replicas (KIP-966): replicas outside the ISR that have all committed records and can
    /// be elected if the ISR is empty.
    pub fn elr(&self) -> &[BrokerId] {
        &self.replica_lists.elr
    }

    /// Returns whether `broker` is in the ISR or the ELR, and therefore has all committed records.
    pub fn is_in_isr_or_elr(&self, broker: BrokerId) -> bool {
        self.isr().contains(&broker) || self.elr().contains(&broker)
    }

    /// Returns the replicas that the current reassignment is adding (KIP-455).
    pub fn adding(&self) -> &[BrokerId] {
        &self.replica_lists.adding
    }

    /// Returns the replicas that the current reassignment removes once all adding replicas are in sync.
    pub fn removing(&self) -> &[BrokerId] {
        &self.replica_lists.removing
    }

    /// Returns whether a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.adding().is_empty() || !self.removing().is_empty()
    }

    /// Returns whether a broker is copying this partition, or the controller may make one do so.
    pub fn may_be_copied(&self) -> bool {
        self.isr().len() < self.replicas().len() || self.intended_replicas > 0
    }

    /// Returns the replicas that the partition will have after any current reassignment completes, preferred leader
    /// first.
    pub fn target_replicas(&self) -> impl Iterator<Item = BrokerId> + Clone + '_ {
        self.replicas().iter().copied().filter(|id| !self.removing().contains(id))
    }

    /// Returns the number of replicas, excluding those that a reassignment is adding. A reassignment in progress
    /// therefore does not raise the effective `min.insync.replicas`.
    pub fn replication_factor(&self) -> usize {
        self.replica_counts().replication_factor()
    }

    /// Returns the sizes of the replica lists.
    pub fn replica_counts(&self) -> ReplicaCounts {
        ReplicaCounts { replicas: self.replicas().len(), adding: self.adding().len(), in_sync: self.isr().len() }
    }
}

/// The partitions of a topic, in index order. A single partition is stored inline, because most topics have only one.
#[derive(Clone, Debug)]
pub(crate) enum Partitions {
    One(Partition),
    Many(Arc<Vec<Partition>>),
}

impl Partitions {
    pub fn empty() -> Self {
        Partitions::Many(Arc::default())
    }

    pub fn as_slice(&self) -> &[Partition] {
        match self {
            Partitions::One(partition) => std::slice::from_ref(partition),
            Partitions::Many(partitions) => partitions,
        }
    }

    pub fn get_mut(&mut self, index: usize) -> Option<&mut Partition> {
        match self {
            Partitions::One(partition) => (index == 0).then_some(partition),
            Partitions::Many(partitions) if index < partitions.len() => Arc::make_mut(partitions).get_mut(index),
            Partitions::Many(_) => None,
        }
    }

    pub fn push(&mut self, partition: Partition) {
        *self = match std::mem::replace(self, Partitions::empty()) {
            Partitions::Many(partitions) if partitions.is_empty() => Partitions::One(partition),
            Partitions::Many(mut partitions) => {
                Arc::make_mut(&mut partitions).push(partition);
                Partitions::Many(partitions)
            }
            Partitions::One(first) => Partitions::Many(Arc::new(vec![first, partition])),
        }
    }

    /// Returns the number of bytes allocated on the heap.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Partitions::One(_) => 0,
            Partitions::Many(partitions) => {
                16 + size_of::<Vec<Partition>>() + partitions.capacity() * size_of::<Partition>()
            }
        }
    }
}

/// A cache that deduplicates [`ReplicaLists`]. Its contents are not part of the metadata state.
#[derive(Clone, Default)]
pub(crate) struct Interner(Arc<Vec<Arc<ReplicaLists>>>);

impl Interner {
    /// The number of cached replica lists at which the cache is cleared, so that unused lists do not accumulate and
    /// copying the cache stays cheap.
    const LIMIT: usize = 1024;

    /// Returns a shared, deduplicated [`ReplicaLists`] with the given contents. `lists` holds the replicas, ISR, ELR,
    /// adding replicas and removing replicas, in that order.
    pub fn intern(&mut self, lists: [&[BrokerId]; 5]) -> Arc<ReplicaLists> {
        let search = self.0.binary_search_by(|interned| interned.lists().cmp(&lists));
        let position = match search {
            Ok(position) => return Arc::clone(&self.0[position]),
            Err(_) if self.0.len() >= Self::LIMIT => {
                self.0 = Arc::default();
                0
            }
            Err(position) => position,
        };
        let [replicas, isr, elr, adding, removing] = lists.map(Box::from);
        let shared = Arc::new(ReplicaLists { replicas, isr, elr, adding, removing });
        Arc::make_mut(&mut self.0).insert(position, Arc::clone(&shared));
        shared
    }

    pub fn memory_bytes(&self) -> usize {
        let id_count = |interned: &ReplicaLists| interned.lists().iter().map(|list| list.len()).sum::<usize>();
        self.0.iter().map(|interned| 8 + 16 + size_of::<ReplicaLists>() + 4 * id_count(interned)).sum()
    }
}
