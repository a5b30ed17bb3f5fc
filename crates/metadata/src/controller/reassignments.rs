//! Reassigns partitions to other brokers or changes their replication factor (KIP-455).
//!
//! New replicas are added immediately and start fetching from the leader. Old replicas are removed once the new ones
//! are in the ISR. Canceling a reassignment is a reassignment back to the original replicas.

use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, PartitionKey};

use super::{AUDIT_TOPIC_ID, EntryBuilder, META_TOPIC};
use crate::error::ReassignmentError;
use crate::image::{Partition, RESOURCE_DERIVED_REPLICAS, RemovalBound, SYSTEM_PARTITIONS};
use crate::record::{Config, Record};
use crate::request::{AlterPartitionReassignments, Reassignment};

/// The proposed replicas, ISR and reassignment state of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReplicaAssignment {
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
    pub is_automatic_move: bool,
    pub intended_replicas: u16,
}

fn without(ids: &[BrokerId], excluded: &[BrokerId]) -> Vec<BrokerId> {
    ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
}

impl ReplicaAssignment {
    pub fn from_partition(partition: &Partition) -> Self {
        ReplicaAssignment {
            replicas: partition.replicas().to_vec(),
            isr: partition.isr().to_vec(),
            adding: partition.adding().to_vec(),
            removing: partition.removing().to_vec(),
            is_automatic_move: partition.is_automatic_move,
            intended_replicas: partition.intended_replicas,
        }
    }

    /// Returns the number of replicas that are not being added, like [`Partition::replication_factor`].
    pub fn replication_factor(&self) -> usize {
        without(&self.replicas, &self.adding).len()
    }

    /// Returns whether the reassignment can complete. All replicas being added must be in the ISR, and the ISR that
    /// remains after completion must not be empty. That ISR must also either contain all target replicas or be at least
    /// as large as the current ISR without the replicas being added. Enough replicas must remain eligible to lead.
    pub fn can_complete(&self, partition: &Partition, min_isr: MinIsr) -> bool {
        let remaining_isr = without(&self.isr, &self.removing).len();
        let required_isr = (self.replicas.len() - self.removing.len()).min(without(&self.isr, &self.adding).len());
        remaining_isr >= required_isr.max(1)
            && self.adding.iter().all(|id| self.isr.contains(id))
            && self.needed_among(&self.removing, partition, min_isr).is_empty()
    }

    /// Completes the reassignment if possible, and otherwise returns the assignment unchanged.
    pub fn maybe_complete(self, partition: &Partition, min_isr: MinIsr) -> Self {
        if !self.can_complete(partition, min_isr) {
            return self;
        }
        let ReplicaAssignment { replicas, isr, removing, .. } = self;
        let [replicas, isr] = [replicas, isr].map(|ids| without(&ids, &removing));
        ReplicaAssignment { replicas, isr, adding: Vec::new(), removing: Vec::new(), is_automatic_move: false, ..self }
    }

    /// Returns the assignment that starts a reassignment to `target`. Replicas that an earlier reassignment was adding
    /// and that are not in `target` are dropped immediately.
    pub fn reassign_to(&self, target: &[BrokerId]) -> Self {
        let original = without(&self.replicas, &self.adding);
        let dropped = without(&self.adding, target);
        let removing = without(&original, target);
        ReplicaAssignment {
            replicas: [target, &removing].concat(),
            isr: without(&self.isr, &dropped),
            adding: without(target, &original),
            removing,
            ..*self
        }
    }

    /// Checks that at least one replica with all committed records (an ISR member, or an ELR member if the ISR is
    /// empty) remains, and that enough replicas remain eligible to lead.
    pub fn check_no_data_loss(&self, partition: &Partition, min_isr: MinIsr) -> Result<(), ReassignmentError> {
        let complete = if partition.isr().is_empty() { partition.elr() } else { partition.isr() };
        if !complete.is_empty() && complete.iter().all(|id| !self.replicas.contains(id)) {
            return Err(ReassignmentError::WouldLoseData(complete.to_vec()));
        }

        let needed = self.needed_among(&without(partition.replicas(), &self.replicas), partition, min_isr);
        if !needed.is_empty() {
            return Err(ReassignmentError::WouldLoseData(needed));
        }
        Ok(())
    }

    /// Returns the ISR and ELR members among `leaving` if fewer than `min_isr` such members would remain. The committed
    /// records would then survive fewer failures than their acknowledgment promised.
    fn needed_among(&self, leaving: &[BrokerId], partition: &Partition, min_isr: MinIsr) -> Vec<BrokerId> {
        let is_eligible = |id: &BrokerId| self.isr.contains(id) || partition.is_in_isr_or_elr(*id);
        let remaining = self.replicas.iter().copied().filter(|id| !leaving.contains(id) && is_eligible(id)).count();
        let target_size = self.replicas.len() - self.removing.len();
        if remaining >= min_isr.of(self.replication_factor().min(target_size)) {
            return Vec::new();
        }
        leaving.iter().copied().filter(is_eligible).collect()
    }
}

impl EntryBuilder<'_> {
    /// Starts or cancels reassignments and returns one result per partition, in request order.
    pub(super) fn alter_partition_reassignments(
        &mut self,
        request: AlterPartitionReassignments,
    ) -> Vec<Result<(), ReassignmentError>> {
        let may_resize = request.allow_replication_factor_change;
        request.partitions.into_iter().map(|reassignment| self.reassign(reassignment, may_resize)).collect()
    }

    /// Stores the replicas to report for a partition that every broker serves. No data moves, so the reassignment is
    /// complete immediately (`docs/decisions/groups.md`).
    fn reassign_derived(&mut self, reassignment: Reassignment, may_resize: bool) -> Result<(), ReassignmentError> {
        let index = reassignment.partition;
        let count = if reassignment.topic == META_TOPIC { 1 } else { SYSTEM_PARTITIONS };
        if !usize::try_from(index.0).is_ok_and(|index| index < count) {
            return Err(ReassignmentError::UnknownPartition(index));
        }
        let replicas = reassignment.replicas.ok_or(ReassignmentError::NotInProgress)?;
        self.check_replicas(index, &replicas)?;
        // The default replicas of the metadata log depend on the broker that describes it.
        if !may_resize && reassignment.topic != META_TOPIC {
            let assigned = self.image.assigned_derived_replicas(&reassignment.topic, index);
            let current = assigned.unwrap_or_else(|| self.image.system_replicas(index)).len();
            if replicas.len() != current {
                return Err(ReassignmentError::ReplicationFactor { current, requested: replicas.len() });
            }
        }
        let config = Config {
            resource_type: RESOURCE_DERIVED_REPLICAS,
            resource_name: reassignment.topic,
            key: index.to_string(),
            value: Some(replicas.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(",")),
        };
        Ok(self.try_add(vec![Record::Config(config)])?)
    }

    fn reassign(&mut self, reassignment: Reassignment, may_resize: bool) -> Result<(), ReassignmentError> {
        if self.is_derived(&reassignment.topic) {
            return self.reassign_derived(reassignment, may_resize);
        }
        let index = reassignment.partition;
        let topic = self.image.topic(&reassignment.topic).ok_or(ReassignmentError::UnknownTopic(reassignment.topic))?;
        let partition = topic.partition(index).ok_or(ReassignmentError::UnknownPartition(index))?;
        let before = ReplicaAssignment::from_partition(partition);
        let target = match reassignment.replicas {
            Some(replicas) => {
                self.check_replicas(index, &replicas)?;
                let current = partition.target_replicas().count();
                if !may_resize && replicas.len() != current {
                    return Err(ReassignmentError::ReplicationFactor { current, requested: replicas.len() });
                }
                replicas
            }
            None if !partition.is_reassigning() => return Err(ReassignmentError::NotInProgress),
            None => without(&before.replicas, &before.adding),
        };
        let mut assignment = ReplicaAssignment { is_automatic_move: false, ..before.reassign_to(&target) };
        // An operator's choice of brokers is final, except that the audit topic follows the size of the cluster.
        let only_reorders =
            !partition.is_reassigning() && assignment.adding.is_empty() && assignment.removing.is_empty();
        if !only_reorders && topic.id != AUDIT_TOPIC_ID {
            assignment.intended_replicas = 0;
        }
        let min_insync_replicas = self.image.min_insync_replicas(topic);
        assignment.check_no_data_loss(partition, min_insync_replicas)?;
        if assignment == before {
            return Ok(());
        }
        let mut records = vec![self.assignment_change_record(topic, index, partition, assignment, min_insync_replicas)];
        // Other brokers may keep copies of the partition, so its only replica must not remove tombstones without a
        // bound.
        let key = PartitionKey { topic_id: topic.id, index };
        if target.len() == 1 && self.image.removal_bound(key).is_none() {
            records.push(RemovalBound::default().record(key));
        }
        Ok(self.try_add(records)?)
    }
}
