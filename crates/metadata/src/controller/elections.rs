//! Maintains the ISR, the eligible leader replicas (ELR) and the leader of each partition as brokers are fenced and
//! unfenced.
//!
//! The leader is always in the ISR, and ISR members are always unfenced. A replica that leaves the ISR joins the ELR if
//! the remaining ISR is smaller than `min.insync.replicas` (KIP-966): the high watermark cannot advance in that state,
//! so the replica still has every committed record. If the ISR is empty, the controller compares the replicas' logs to
//! elect a leader (see `unclean_recovery`), unless the partition has only one replica. A broker that has
//! `broker.drain=true`, is shutting down or is low on disk space is elected only if there is no other candidate. So
//! is one that its followers cannot connect to (see `reachability`).
//!
//! A reassignment completes in the same record as the ISR change that allows it to complete; see [`ReplicaAssignment`].

use std::collections::BTreeSet;

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, PartitionId, TopicId};

use super::EntryBuilder;
use super::reassignments::ReplicaAssignment;
use crate::availability::configured_min_isr;
use crate::entry::RECORD_OVERHEAD;
use crate::error::AlterPartitionError;
use crate::image::{Broker, Configs, Partition, Topic};
use crate::record::{BrokerList, PartitionChange, Record};
use crate::request::{AlterPartition, ConfigResource};

/// The maximum size of a metadata log entry that changes partitions after brokers are fenced or unfenced. It fits about
/// 10,000 partition changes.
const MAX_BATCH_BYTES: usize = 512 * 1024;

/// Returns the ISR without fenced brokers or, if that would be empty, the first unfenced ELR member. With
/// `compares_logs`, that applies only to a partition's sole replica. Returns `None` if the ISR does not change.
fn updated_isr(partition: &Partition, unfenced: &BTreeSet<BrokerId>, compares_logs: bool) -> Option<Vec<BrokerId>> {
    let isr = partition.isr();
    if !isr.is_empty() && isr.iter().all(|id| unfenced.contains(id)) {
        return None;
    }
    let mut new_isr: Vec<_> = isr.iter().copied().filter(|id| unfenced.contains(id)).collect();
    if new_isr.is_empty() && (partition.replicas().len() == 1 || !compares_logs) {
        let may_lead = |id: &&BrokerId| unfenced.contains(id) && partition.elr().contains(id);
        new_isr.extend(partition.replicas().iter().find(may_lead));
    }
    (new_isr != isr).then_some(new_isr)
}

impl EntryBuilder<'_> {
    /// Returns the best leader in `isr`, or -1 if that is empty. Brokers that enough replicas can follow come first,
    /// and then those that need not avoid leading. Among equals, `current` stays, or else the first replica wins.
    pub(super) fn elect_leader(
        &self,
        current: BrokerId,
        replicas: &[BrokerId],
        isr: &[BrokerId],
        min_isr: usize,
    ) -> BrokerId {
        let is_cut_off = |id: BrokerId| match id == current {
            true => self.reachability.must_hand_over(id, replicas, min_isr),
            false => !self.reachability.can_take_over(id, replicas, min_isr),
        };
        let candidates = [current].into_iter().chain(replicas.iter().copied()).filter(|id| isr.contains(id));
        candidates.min_by_key(|id| (is_cut_off(*id), self.should_avoid_leading(*id))).unwrap_or(BrokerId::NONE)
    }

    /// Returns the ISR with which a partition moves to a better leader, or `None` if its ISR has no better leader.
    fn handover_isr(&self, topic: &Topic, partition: &Partition) -> Option<Vec<BrokerId>> {
        let min_isr = self.min_isr_of(topic, partition);
        let leader = partition.leader;
        if self.reachability.is_silent(leader)
            || self.elect_leader(leader, partition.replicas(), partition.isr(), min_isr) == leader
        {
            return None;
        }
        // An unreachable leader may also be unable to fetch, and writes must not wait for it. It rejoins if it can.
        let leaves = self.reachability.must_hand_over(leader, partition.replicas(), min_isr);
        Some(partition.isr().iter().copied().filter(|id| *id != leader || !leaves).collect())
    }

    /// Returns whether a broker should lead partitions only as a last resort, because it has `broker.drain=true`, is
    /// shutting down or is low on disk space.
    pub(super) fn should_avoid_leading(&self, broker: BrokerId) -> bool {
        self.handing_over.contains(&broker) || self.image.is_drained(broker)
    }

    /// Returns the maximum size of an entry that changes many partitions on the controller's own initiative.
    pub(super) fn max_batch_bytes(&self) -> usize {
        MAX_BATCH_BYTES.min(self.limits.max_entry_bytes)
    }

    /// Returns the record that sets a partition's ISR and updates its leader and ELR accordingly.
    pub(super) fn isr_change_record(
        &self,
        topic: &Topic,
        index: PartitionId,
        partition: &Partition,
        isr: Vec<BrokerId>,
    ) -> Record {
        let assignment = ReplicaAssignment { isr, ..ReplicaAssignment::from_partition(partition) };
        self.assignment_change_record(topic, index, partition, assignment, self.image.min_insync_replicas(topic))
    }

    /// Returns the record that sets a partition's replicas and ISR and updates its leader and ELR accordingly.
    /// Completes the reassignment if possible.
    pub(super) fn assignment_change_record(
        &self,
        topic: &Topic,
        index: PartitionId,
        partition: &Partition,
        assignment: ReplicaAssignment,
        min_insync_replicas: MinIsr,
    ) -> Record {
        let assignment = assignment.maybe_complete(partition, min_insync_replicas);
        let replication_factor = assignment.replication_factor();
        let ReplicaAssignment { replicas, isr, adding, removing, is_automatic_move, intended_replicas } = assignment;
        let elr: Vec<_> = if isr.len() >= min_insync_replicas.of(replication_factor) {
            Vec::new()
        } else {
            replicas.iter().copied().filter(|id| !isr.contains(id) && partition.is_in_isr_or_elr(*id)).collect()
        };
        let leader = self.elect_leader(partition.leader, &replicas, &isr, min_insync_replicas.of(replication_factor));
        let leader_changed = leader != partition.leader;
        // A change of the replica set also bumps the leader epoch. A removed replica deletes its log. If it is added
        // again later, the leader must not count its fetches from before the removal as progress.
        let before = partition.replicas();
        let replicas_changed =
            before.iter().any(|id| !replicas.contains(id)) || replicas.iter().any(|id| !before.contains(id));
        let changed = |before: &[BrokerId], ids: Vec<BrokerId>| (ids != before).then(|| BrokerList::new(&ids));
        Record::PartitionChange(PartitionChange {
            replicas: changed(partition.replicas(), replicas),
            isr: Some(BrokerList::new(&isr)),
            elr: changed(partition.elr(), elr),
            adding: changed(partition.adding(), adding),
            removing: changed(partition.removing(), removing),
            is_automatic_move: (is_automatic_move != partition.is_automatic_move).then_some(is_automatic_move),
            intended_replicas: (intended_replicas != partition.intended_replicas).then_some(intended_replicas.into()),
            leader: leader_changed.then_some(leader.0),
            leader_epoch: (leader_changed || replicas_changed).then(|| partition.leader_epoch.saturating_add(1).0),
            ..partition.next_change(topic.id, index)
        })
    }

    /// Returns the next batch of partition changes. They remove fenced brokers and `to_fence` from ISRs, elect leaders,
    /// complete reassignments, and move leadership off brokers that are shutting down, low on disk space,
    /// unreachable for their followers or marked with `broker.drain=true`.
    ///
    /// The batch size is limited so that other requests are not delayed. Call this again until it returns no records.
    pub(super) fn reconcile_partitions(&self, to_fence: &[BrokerId], spared: &[BrokerId]) -> Vec<Record> {
        let stays_unfenced = |broker: &&Broker| !broker.fenced && !to_fence.contains(&broker.id);
        let unfenced = self.image.brokers().filter(stays_unfenced).map(|broker| broker.id).collect();
        let ids = self.image.brokers().map(|broker| broker.id);
        let avoided: BTreeSet<_> = ids.filter(|id| self.should_avoid_leading(*id)).collect();
        let may_move =
            |partition: &Partition| avoided.contains(&partition.leader) || self.reachability.has_broken_links();
        let are_silent = |ids: &[BrokerId]| ids.iter().all(|id| self.reachability.is_silent(*id));
        let compares_logs = !is_injected(Fault::ElectionIgnoresLogs);
        self.batch_of_changes(|topic, index, partition| {
            let isr = updated_isr(partition, &unfenced, compares_logs);
            // Silent followers may be dead. They enter the ELR with their leader, so the first to return can lead.
            let has_no_successor =
                |isr: &[BrokerId]| partition.leader >= 0 && !isr.contains(&partition.leader) && are_silent(isr);
            let isr = isr.map(|isr| if compares_logs && has_no_successor(&isr) { Vec::new() } else { isr });
            let isr = isr.or_else(|| self.image.isr_without(topic, partition, spared).filter(|isr| !are_silent(isr)));
            let isr = isr.or_else(|| may_move(partition).then(|| self.handover_isr(topic, partition))?);
            let can_complete = || {
                partition.is_reassigning()
                    && ReplicaAssignment::from_partition(partition)
                        .can_complete(partition, self.image.min_insync_replicas(topic))
            };
            let isr = isr.or_else(|| can_complete().then(|| partition.isr().to_vec()))?;
            Some(self.isr_change_record(topic, index, partition, isr))
        })
    }

    /// Returns the next batch of metadata records that remove a node from ISRs and ELRs after it lost data. The batch
    /// is empty when the removal is complete.
    ///
    /// If `has_records` is false, the node lost its whole disk. It is removed wherever the partition has another
    /// replica.
    ///
    /// If `has_records` is true, the node lost only its metadata log. It is removed only where another unfenced replica
    /// is in the ISR or ELR.
    pub(super) fn isr_removal_records(&self, node_id: BrokerId, has_records: bool) -> Vec<Record> {
        self.batch_of_changes(|topic, index, partition| {
            let is_complete_and_live = |id| partition.is_in_isr_or_elr(id) && self.is_serving(id);
            let is_alternative = |id: &BrokerId| *id != node_id && (!has_records || is_complete_and_live(*id));
            let must_leave = partition.is_in_isr_or_elr(node_id) && partition.replicas().iter().any(is_alternative);
            must_leave.then(|| self.isr_removal_record(topic.id, index, partition, node_id))
        })
    }

    /// Collects the records that `change` returns for the partitions, until a batch is full.
    fn batch_of_changes(&self, change: impl Fn(&Topic, PartitionId, &Partition) -> Option<Record>) -> Vec<Record> {
        let mut records = Vec::new();
        let mut bytes = 0;
        for topic in self.image.topics() {
            for record in topic.indexed_partitions().filter_map(|(index, partition)| change(topic, index, partition)) {
                bytes += record.encoded_len() + RECORD_OVERHEAD;
                if bytes > self.max_batch_bytes() && !records.is_empty() {
                    return records;
                }
                records.push(record);
            }
        }
        records
    }

    /// Returns the record that removes broker `id` from a partition's ISR and ELR, and elects a new leader if `id` was
    /// the leader.
    pub(super) fn isr_removal_record(
        &self,
        topic_id: TopicId,
        index: PartitionId,
        partition: &Partition,
        id: BrokerId,
    ) -> Record {
        let without_broker = |ids: &[BrokerId]| ids.iter().copied().filter(|other| *other != id).collect::<Vec<_>>();
        let isr = without_broker(partition.isr());
        let is_leader = partition.leader == id;
        let min_isr = self.image.topic_by_id(topic_id).map_or(1, |topic| self.min_isr_of(topic, partition));
        Record::PartitionChange(PartitionChange {
            leader: is_leader.then(|| self.elect_leader(id, partition.replicas(), &isr, min_isr).0),
            isr: Some(BrokerList::new(&isr)),
            elr: Some(BrokerList::new(&without_broker(partition.elr()))),
            leader_epoch: is_leader.then(|| partition.leader_epoch.saturating_add(1).0),
            ..partition.next_change(topic_id, index)
        })
    }

    /// Returns the number of in-sync replicas that a partition needs to commit records.
    pub(super) fn min_isr_of(&self, topic: &Topic, partition: &Partition) -> usize {
        self.image.min_insync_replicas(topic).of(partition.replication_factor())
    }

    /// Returns the records that clear the ELR of each partition whose ISR satisfies the new `min.insync.replicas` in
    /// `configs`. Such a partition can commit records again, which its ELR members would not have.
    pub(super) fn clear_elr_records(&self, resource: &ConfigResource, configs: &Configs) -> Vec<Record> {
        if configured_min_isr(self.image.configs(resource)) == configured_min_isr(configs) {
            return Vec::new();
        }
        let (topic, all_topics) = match resource {
            ConfigResource::Topic(name) => (self.image.topic(name), None),
            ConfigResource::Broker(None) => (None, Some(self.image.topics())),
            _ => return Vec::new(),
        };
        let mut records = Vec::new();
        for topic in topic.into_iter().chain(all_topics.into_iter().flatten()) {
            let min = match resource {
                ConfigResource::Broker(None) => {
                    configured_min_isr(self.image.topic_configs(topic.name())).or(configured_min_isr(configs))
                }
                _ => configured_min_isr(configs).or_else(|| configured_min_isr(self.image.broker_configs(None))),
            };
            let min = MinIsr(min);
            for (index, partition) in topic.indexed_partitions() {
                if !partition.elr().is_empty() && !partition.replica_counts().is_under_min_isr(min) {
                    let unchanged = ReplicaAssignment::from_partition(partition);
                    records.push(self.assignment_change_record(topic, index, partition, unchanged, min));
                }
            }
        }
        records
    }

    /// Applies an ISR change requested by a partition leader (KIP-497). Rejects requests with a stale epoch, and ISRs
    /// that include a broker in `to_fence`, which would have to be removed again before it could be fenced. A `spared`
    /// broker, whose disk is bad, may join only an ISR that needs it.
    pub(super) fn alter_partition(
        &mut self,
        request: AlterPartition,
        to_fence: &[BrokerId],
        spared: &[BrokerId],
    ) -> Result<(), AlterPartitionError> {
        let AlterPartition { broker_id, broker_epoch, topic_id, partition: index, isr, .. } = request;
        if !self.image.has_broker_epoch(broker_id, broker_epoch) {
            return Err(AlterPartitionError::StaleBrokerEpoch);
        }
        let topic = self.image.topic_by_id(topic_id).ok_or(AlterPartitionError::UnknownTopic(topic_id))?;
        let partition = topic.partition(index).ok_or(AlterPartitionError::UnknownPartition(index))?;
        if request.leader_epoch != partition.leader_epoch {
            return Err(AlterPartitionError::LeaderEpoch);
        }
        if request.partition_epoch != partition.partition_epoch {
            return Err(AlterPartitionError::PartitionEpoch);
        }
        let members: BTreeSet<_> = isr.iter().map(|(id, _)| *id).collect();
        let is_replica = |id: &BrokerId| partition.replicas().contains(id);
        if partition.leader != broker_id
            || !members.contains(&broker_id)
            || members.len() != isr.len()
            || !members.iter().all(is_replica)
        {
            return Err(AlterPartitionError::InvalidIsr);
        }
        // A broker that has restarted since its last fetch may have lost records, so its broker epoch must match
        // (KIP-903).
        let is_eligible = |(id, epoch): &&(BrokerId, i64)| {
            let is_current = |broker: &Broker| !broker.fenced && [-1, broker.epoch].contains(epoch);
            let is_unwanted = spared.contains(id)
                && !partition.isr().contains(id)
                && self.image.is_writable_without(topic, partition, spared);
            !is_unwanted && !to_fence.contains(id) && self.image.broker(*id).is_some_and(is_current)
        };
        if let Some((id, _)) = isr.iter().find(|member| !is_eligible(member)) {
            return Err(AlterPartitionError::Ineligible(*id));
        }
        let isr = isr.into_iter().map(|(id, _)| id).collect();
        let record = self.isr_change_record(topic, index, partition, isr);
        Ok(self.try_add(vec![record])?)
    }
}

impl Partition {
    /// Returns a change that only starts the next partition epoch.
    pub(super) fn next_change(&self, topic_id: TopicId, index: PartitionId) -> PartitionChange {
        let partition_epoch = Some(self.partition_epoch + 1);
        PartitionChange { topic_id: topic_id.into(), partition: index.0, partition_epoch, ..PartitionChange::default() }
    }
}
