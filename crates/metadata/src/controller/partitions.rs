//! Adds partitions, validates manual replica assignments, advances log start offsets and bumps leader epochs after a
//! crash.

use std::collections::BTreeSet;

use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, PartitionKey};

use super::{EntryBuilder, distinct};
use crate::error::{AssignmentError, ChangeLogStartError, CreatePartitionsError, LimitError};
use crate::placement::{self, Placement};
use crate::record::{Id, PartitionChange, PartitionRecord, Record};
use crate::request::{ChangeLogStart, CreatePartitions, CreatePartitionsResult, NewPartitions, RaiseLeaderEpochs};

impl EntryBuilder<'_> {
    /// Adds partitions to topics and returns one result per distinct topic name, in order of first occurrence.
    pub(super) fn create_partitions(&mut self, request: CreatePartitions) -> Vec<CreatePartitionsResult> {
        let mut results = Vec::new();
        for (name, topic) in distinct(request.topics, |topic| topic.name.clone()) {
            let result = match topic {
                Some(topic) => self.grow_topic(topic),
                None => Err(CreatePartitionsError::Duplicate(name.clone())),
            };
            results.push(CreatePartitionsResult { name, result });
        }
        results
    }

    fn grow_topic(&mut self, request: NewPartitions) -> Result<(), CreatePartitionsError> {
        if self.is_derived(&request.name) {
            return Err(CreatePartitionsError::Derived(request.name));
        }
        let Some(topic) = self.image.topic(&request.name) else {
            return Err(CreatePartitionsError::UnknownTopic(request.name));
        };
        let id = Id::from(topic.id);
        let current = topic.partitions().len() as i32;
        let replication_factor =
            topic.partition(PartitionId(0)).map_or(1, |partition| partition.target_replicas().count().max(1));
        if request.count <= current {
            return Err(CreatePartitionsError::NotIncreased { current, requested: request.count });
        }
        let added = request.count - current;
        self.check_partition_limits(request.count as usize, added as usize)?;
        let min_isr = self.image.min_insync_replicas(topic);
        let replicas = match request.assignments {
            None => placement::place(
                &self.image,
                topic.partitions(),
                added as usize,
                replication_factor,
                self.handing_over,
            )?,
            Some(assignments) if assignments.len() != added as usize => {
                return Err(AssignmentError::PartitionCountMismatch {
                    assignments: assignments.len(),
                    partitions: added,
                }
                .into());
            }
            Some(assignments) => {
                for (index, replicas) in (current..).map(PartitionId).zip(&assignments) {
                    self.check_assignment(index, replicas, replication_factor)?;
                }
                assignments.into_iter().map(Placement::manual).collect()
            }
        };
        let records = (current..)
            .map(PartitionId)
            .zip(replicas)
            .map(|(index, replicas)| self.new_partition(id, index, replicas, LeaderEpoch(0), min_isr))
            .collect();
        Ok(self.try_add(records)?)
    }

    /// Returns the record for a new partition. All unfenced replicas are in the ISR. The leader is preferably the first
    /// of them that is not shutting down, low on disk space or marked with `broker.drain=true`. If the ISR is too small
    /// to commit records, the other replicas are in the ELR, so that the partition survives the loss of its leader.
    pub(super) fn new_partition(
        &self,
        topic_id: Id,
        partition: PartitionId,
        Placement { replicas, intended_replicas }: Placement,
        leader_epoch: LeaderEpoch,
        min_insync_replicas: MinIsr,
    ) -> Record {
        let (isr, mut elr): (Vec<_>, Vec<_>) = replicas.iter().partition(|broker| self.is_serving(**broker));
        if isr.len() >= min_insync_replicas.of(replicas.len()) {
            elr.clear();
        }
        let leader = self.elect_leader(BrokerId::NONE, &replicas, &isr, min_insync_replicas.of(replicas.len()));
        Record::Partition(PartitionRecord {
            topic_id,
            partition: partition.0,
            replicas: BrokerId::to_integers(&replicas),
            isr: BrokerId::to_integers(&isr),
            elr: BrokerId::to_integers(&elr),
            leader: leader.0,
            leader_epoch: leader_epoch.0,
            partition_epoch: 0,
            log_start_offset: 0,
            intended_replicas: intended_replicas.into(),
            ..PartitionRecord::default()
        })
    }

    /// Validates the manual assignment of one partition: the brokers must be registered and distinct, there must be
    /// `expected` of them, and at least one must be unfenced.
    pub(super) fn check_assignment(
        &self,
        partition: PartitionId,
        replicas: &[BrokerId],
        expected: usize,
    ) -> Result<(), AssignmentError> {
        self.check_replicas(partition, replicas)?;
        if replicas.len() != expected {
            return Err(AssignmentError::ReplicaCountMismatch { partition, found: replicas.len(), expected });
        }
        if !replicas.iter().any(|broker| self.is_serving(*broker)) {
            return Err(AssignmentError::AllFenced(partition));
        }
        Ok(())
    }

    /// Checks that the manual assignment of one partition is not empty and that its brokers are registered and
    /// distinct.
    pub(super) fn check_replicas(&self, partition: PartitionId, replicas: &[BrokerId]) -> Result<(), AssignmentError> {
        if replicas.is_empty() {
            return Err(AssignmentError::NoReplicas(partition));
        }
        let mut seen = BTreeSet::new();
        for broker in replicas.iter().copied() {
            if !seen.insert(broker) {
                return Err(AssignmentError::DuplicateBroker { partition, broker });
            }
            if self.image.broker(broker).is_none() {
                return Err(AssignmentError::UnknownBroker { partition, broker });
            }
        }
        Ok(())
    }

    /// Advances a partition's log start offset and returns the resulting offset. The partition epoch is not bumped,
    /// because the replicas and the leader do not change.
    pub(super) fn change_log_start(&mut self, request: ChangeLogStart) -> Result<Offset, ChangeLogStartError> {
        let topic =
            self.image.topic_by_id(request.topic_id).ok_or(ChangeLogStartError::UnknownTopic(request.topic_id))?;
        let partition =
            topic.partition(request.partition).ok_or(ChangeLogStartError::UnknownPartition(request.partition))?;
        if request.offset < 0 {
            return Err(ChangeLogStartError::Offset(request.offset));
        }
        if request.leader_epoch != partition.leader_epoch {
            return Err(ChangeLogStartError::LeaderEpoch);
        }
        let current = partition.log_start_offset;
        if request.offset <= current {
            return Ok(current);
        }
        self.try_add(vec![Record::PartitionChange(PartitionChange {
            topic_id: request.topic_id.into(),
            partition: request.partition.0,
            log_start_offset: Some(request.offset.0),
            ..PartitionChange::default()
        })])?;
        Ok(request.offset)
    }

    /// Bumps the leader epoch and partition epoch of the listed partitions that the broker leads, and returns their
    /// number. Ignores a request with a stale broker epoch.
    pub(super) fn raise_leader_epochs(&mut self, request: &RaiseLeaderEpochs) -> Result<u32, LimitError> {
        if !self.image.has_broker_epoch(request.broker_id, request.broker_epoch) {
            return Ok(0);
        }
        let mut records = Vec::new();
        for &(topic_id, index) in &request.partitions {
            let Some(partition) = self.image.partition(topic_id, index) else { continue };
            let is_above = request.above_epoch >= 0 && partition.leader_epoch > request.above_epoch;
            if partition.leader != request.broker_id || is_above {
                continue;
            }
            records.push(Record::PartitionChange(PartitionChange {
                leader_epoch: Some(partition.leader_epoch.max(request.above_epoch).saturating_add(1).0),
                ..partition.next_change(topic_id, index)
            }));
        }
        let raised = records.len() as u32;
        for &(topic_id, index) in &request.lossy_partitions {
            if self.image.partition(topic_id, index).is_some_and(|partition| partition.leader == request.broker_id) {
                records.extend(self.abort_record(PartitionKey { topic_id, index }));
            }
        }
        self.try_add(records)?;
        Ok(raised)
    }
}
