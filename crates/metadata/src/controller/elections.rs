//! Who is in sync, and who leads: what follows for partitions when brokers come and go.
//!
//! A leader is in the ISR, and the ISR is up. Replicas that leave an ISR smaller than `min.insync.replicas` stay
//! eligible (KIP-966): nothing is acknowledged meanwhile that they lack. When nobody is left in the ISR, the first of
//! them that is up leads. Nobody else ever does, since records might be lost by it. A broker that is drained or about to go leads
//! only where nobody else can.
//!
//! A reassignment ends with whatever change of the ISR lets it; see [`Members`].

use std::collections::BTreeSet;

use chronik_protocol::types::{BrokerId, PartitionId, TopicId};

use super::Draft;
use super::reassignments::Members;
use crate::entry::RECORD_OVERHEAD;
use crate::error::AlterPartitionError;
use crate::image::{Broker, Configs, MIN_INSYNC_REPLICAS, Partition, Topic};
use crate::record::{BrokerList, PartitionChange, Record};
use crate::request::{AlterPartition, ConfigResource};

/// `min.insync.replicas` where the metadata say nothing. Whatever a leader was started with is no less.
const LEAST_IN_SYNC: usize = 1;
/// Bytes of an entry that changes partitions because brokers came or went: some 10,000 changes.
const SETTLED_BYTES: usize = 512 * 1024;

/// What a value of `min.insync.replicas` says; `None` where it is not set.
fn min_of(configs: &Configs) -> Option<usize> {
    configs.get(MIN_INSYNC_REPLICAS)?.trim().parse().ok()
}

/// Whether records can be acknowledged with so many in sync.
fn is_enough(replication_factor: usize, in_sync: usize, min_insync_replicas: usize) -> bool {
    in_sync >= min_insync_replicas.min(replication_factor)
}

/// The ISR without brokers that are down, or in place of an empty one the first eligible replica that is up. `None`
/// where that is how it is.
fn settled_isr(partition: &Partition, up: &BTreeSet<BrokerId>) -> Option<Vec<BrokerId>> {
    let isr = partition.isr();
    if !isr.is_empty() && isr.iter().all(|id| up.contains(id)) {
        return None;
    }
    let mut left: Vec<_> = isr.iter().copied().filter(|id| up.contains(id)).collect();
    if left.is_empty() {
        let may_lead = |id: &&BrokerId| up.contains(id) && partition.elr().contains(id);
        left.extend(partition.replicas().iter().find(may_lead));
    }
    (left != isr).then_some(left)
}

impl Draft<'_> {
    /// The leader among brokers that may lead: the first that does not give way, else the first; -1 = there is none.
    pub(super) fn elect(&self, mut fit: impl Iterator<Item = BrokerId> + Clone) -> BrokerId {
        fit.clone().find(|id| !self.gives_way(*id)).or_else(|| fit.next()).unwrap_or(-1)
    }

    /// Whether a broker leads only where nobody else can: it is drained, about to go, or short of disk space.
    fn gives_way(&self, broker: BrokerId) -> bool {
        self.handing_over.contains(&broker) || self.image.is_drained(broker)
    }

    /// The partition with another ISR: who leads it then, and who is eligible.
    pub(super) fn with_isr(
        &self,
        topic: &Topic,
        index: PartitionId,
        partition: &Partition,
        isr: Vec<BrokerId>,
        min_insync_replicas: usize,
    ) -> Record {
        self.with_members(topic, index, partition, Members { isr, ..Members::of(partition) }, min_insync_replicas)
    }

    /// As [`Draft::with_isr`], with other replicas too.
    pub(super) fn with_members(
        &self,
        topic: &Topic,
        index: PartitionId,
        partition: &Partition,
        members: Members,
        min_insync_replicas: usize,
    ) -> Record {
        let members = members.settled();
        let replication_factor = members.replication_factor();
        let Members { replicas, isr, adding, removing } = members;
        let elr: Vec<_> = if is_enough(replication_factor, isr.len(), min_insync_replicas) {
            Vec::new()
        } else {
            replicas.iter().copied().filter(|id| !isr.contains(id) && partition.is_complete_on(*id)).collect()
        };
        let in_order = [partition.leader].into_iter().chain(replicas.iter().copied());
        let leader = self.elect(in_order.filter(|id| isr.contains(id)));
        let is_elected = leader != partition.leader;
        // Who goes loses its log, and may be given the partition again: what it fetched before, or fetches until it knows, must not count
        // then.
        let before = partition.replicas();
        let has_others =
            before.iter().any(|id| !replicas.contains(id)) || replicas.iter().any(|id| !before.contains(id));
        let changed = |before: &[BrokerId], ids: Vec<BrokerId>| (ids != before).then_some(BrokerList { ids });
        Record::PartitionChange(PartitionChange {
            topic_id: topic.id.into(),
            partition: index,
            replicas: changed(partition.replicas(), replicas),
            isr: Some(BrokerList { ids: isr }),
            elr: changed(partition.elr(), elr),
            adding: changed(partition.adding(), adding),
            removing: changed(partition.removing(), removing),
            leader: is_elected.then_some(leader),
            leader_epoch: (is_elected || has_others).then(|| partition.leader_epoch.saturating_add(1)),
            partition_epoch: Some(partition.partition_epoch + 1),
            ..PartitionChange::default()
        })
    }

    /// The changes after which only brokers that are up and not `leaving` are in sync, and one of them leads where any
    /// may, one that is not drained if there is one. So many at a time that nobody waits long behind them: the image that
    /// they lead to tells what is left.
    pub(super) fn settle_partitions(&self, leaving: &[BrokerId]) -> Vec<Record> {
        let stays = |broker: &&Broker| !broker.fenced && !leaving.contains(&broker.id);
        let up = self.image.brokers().filter(stays).map(|broker| broker.id).collect();
        let ids = self.image.brokers().map(|broker| broker.id);
        let giving_way: BTreeSet<_> = ids.filter(|id| self.gives_way(*id)).collect();
        let has_heir = |partition: &Partition| {
            giving_way.contains(&partition.leader) && partition.isr().iter().any(|id| !giving_way.contains(id))
        };
        let max_bytes = SETTLED_BYTES.min(self.limits.max_entry_bytes);
        let (mut records, mut bytes) = (Vec::new(), 0);
        for topic in self.image.topics() {
            for (index, partition) in (0..).zip(topic.partitions()) {
                let isr = settled_isr(partition, &up);
                let is_due = || has_heir(partition) || partition.is_reassigned() && Members::of(partition).are_there();
                let Some(isr) = isr.or_else(|| is_due().then(|| partition.isr().to_vec())) else {
                    continue;
                };
                let record = self.with_isr(topic, index, partition, isr, self.min_insync_replicas_of(topic.name()));
                bytes += record.encoded_len() + RECORD_OVERHEAD;
                if bytes > max_bytes && !records.is_empty() {
                    return records;
                }
                records.push(record);
            }
        }
        records
    }

    /// A node has lost its disk: none of its replicas may lead before it has caught up, where there are others. So many at a time that
    /// nobody waits long behind them; none once there are no more. One that `has_records`, and has lost its metadata alone, keeps its
    /// place where no other replica is up that has everything.
    pub(super) fn without_replicas_of(&self, node_id: BrokerId, has_records: bool) -> Vec<Record> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for topic in self.image.topics() {
            for (index, partition) in (0..).zip(topic.partitions()) {
                let has_all = |id| partition.is_complete_on(id) && self.serves(id);
                let is_as_good = |id: &BrokerId| *id != node_id && (!has_records || has_all(*id));
                if !partition.replicas().iter().any(is_as_good) || !partition.is_complete_on(node_id) {
                    continue;
                }
                let record = self.without_replica(topic.id, index, partition, node_id);
                bytes += record.encoded_len() + RECORD_OVERHEAD;
                if bytes > SETTLED_BYTES.min(self.limits.max_entry_bytes) && !records.is_empty() {
                    return records;
                }
                records.push(record);
            }
        }
        records
    }

    /// What a replica has does not count before it has caught up: it is neither in sync nor eligible, and leads no longer.
    pub(super) fn without_replica(
        &self,
        topic_id: TopicId,
        index: PartitionId,
        partition: &Partition,
        id: BrokerId,
    ) -> Record {
        let left = |ids: &[BrokerId]| ids.iter().copied().filter(|other| *other != id).collect::<Vec<_>>();
        let isr = left(partition.isr());
        let is_led = partition.leader == id;
        let in_order = partition.replicas().iter().copied();
        Record::PartitionChange(PartitionChange {
            topic_id: topic_id.into(),
            partition: index,
            leader: is_led.then(|| self.elect(in_order.filter(|id| isr.contains(id)))),
            isr: Some(BrokerList { ids: isr }),
            elr: Some(BrokerList { ids: left(partition.elr()) }),
            leader_epoch: is_led.then(|| partition.leader_epoch.saturating_add(1)),
            partition_epoch: Some(partition.partition_epoch + 1),
            ..PartitionChange::default()
        })
    }

    pub(super) fn min_insync_replicas_of(&self, topic: &str) -> usize {
        let set = min_of(self.image.topic_configs(topic)).or_else(|| min_of(self.image.broker_configs(None)));
        set.unwrap_or(LEAST_IN_SYNC)
    }

    /// What must come with new configs of a resource. Where fewer in sync are enough from here on, more is acknowledged
    /// than those have that were eligible.
    pub(super) fn end_eligibility(&self, resource: &ConfigResource, configs: &Configs) -> Vec<Record> {
        if min_of(self.image.configs(resource)) == min_of(configs) {
            return Vec::new();
        }
        let (topic, of_all) = match resource {
            ConfigResource::Topic(name) => (self.image.topic(name), None),
            ConfigResource::Broker(None) => (None, Some(self.image.topics())),
            _ => return Vec::new(),
        };
        let mut records = Vec::new();
        for topic in topic.into_iter().chain(of_all.into_iter().flatten()) {
            let min = match resource {
                ConfigResource::Broker(None) => min_of(self.image.topic_configs(topic.name())).or(min_of(configs)),
                _ => min_of(configs).or_else(|| min_of(self.image.broker_configs(None))),
            };
            let min = min.unwrap_or(LEAST_IN_SYNC);
            for (index, partition) in (0..).zip(topic.partitions()) {
                if !partition.elr().is_empty() && is_enough(partition.replication_factor(), partition.isr().len(), min)
                {
                    records.push(self.with_isr(topic, index, partition, partition.isr().to_vec(), min));
                }
            }
        }
        records
    }

    /// The leader of a partition asks for another ISR (KIP-497). What it decided under epochs that are over changes
    /// nothing. Nor does it take in who is `leaving`: they would have to be taken out again before they are fenced.
    pub(super) fn alter_partition(
        &mut self,
        request: AlterPartition,
        leaving: &[BrokerId],
    ) -> Result<(), AlterPartitionError> {
        let AlterPartition { broker_id, broker_epoch, topic_id, partition: index, isr, .. } = request;
        if self.image.broker(broker_id).map(|broker| broker.epoch) != Some(broker_epoch) {
            return Err(AlterPartitionError::StaleBrokerEpoch { broker: broker_id, asked: broker_epoch });
        }
        let topic = self.image.topic_by_id(topic_id).ok_or(AlterPartitionError::UnknownTopic(topic_id))?;
        let partition = topic.partition(index).ok_or(AlterPartitionError::UnknownPartition(index))?;
        if request.leader_epoch != partition.leader_epoch {
            let (current, asked) = (partition.leader_epoch, request.leader_epoch);
            return Err(AlterPartitionError::LeaderEpoch { current, asked });
        }
        if request.partition_epoch != partition.partition_epoch {
            let (current, asked) = (partition.partition_epoch, request.partition_epoch);
            return Err(AlterPartitionError::PartitionEpoch { current, asked });
        }
        let members: BTreeSet<_> = isr.iter().map(|(id, _)| *id).collect();
        let is_replica = |id: &BrokerId| partition.replicas().contains(id);
        if partition.leader != broker_id
            || !members.contains(&broker_id)
            || members.len() != isr.len()
            || !members.iter().all(is_replica)
        {
            return Err(AlterPartitionError::Members);
        }
        // KIP-903: who has been away since may lack what it had.
        let is_fit = |(id, epoch): &&(BrokerId, i64)| {
            let is_same = |broker: &Broker| !broker.fenced && [-1, broker.epoch].contains(epoch);
            !leaving.contains(id) && self.image.broker(*id).is_some_and(is_same)
        };
        if let Some((id, _)) = isr.iter().find(|member| !is_fit(member)) {
            return Err(AlterPartitionError::Ineligible(*id));
        }
        let isr = isr.into_iter().map(|(id, _)| id).collect();
        let record = self.with_isr(topic, index, partition, isr, self.min_insync_replicas_of(topic.name()));
        Ok(self.add(vec![record])?)
    }
}
