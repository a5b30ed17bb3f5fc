//! Handles `ElectLeaders` requests: preferred leader elections, which restore the first replica as leader, and unclean
//! elections for partitions without a leader.

use chronik_protocol::types::BrokerId;

use super::EntryBuilder;
use crate::entry::RECORD_OVERHEAD;
use crate::error::ElectLeaderError;
use crate::image::{Partition, Topic};
use crate::record::{BrokerList, PartitionChange, Record};
use crate::request::{ElectLeaders, ElectedLeader};

impl EntryBuilder<'_> {
    /// Runs the leader elections and returns one result per partition. Partitions whose changes do not fit into one
    /// metadata log entry fail with [`ElectLeaderError::TooMany`] and need another request.
    pub(super) fn elect_leaders(&mut self, request: &ElectLeaders) -> Vec<ElectedLeader> {
        let (mut records, mut bytes, mut results) = (Vec::new(), 0, Vec::new());
        let all = self
            .image
            .topics()
            .flat_map(|topic| (0..).zip(topic.partitions()).map(move |(index, partition)| (topic, index, partition)));
        let is_requested = |topic: &Topic, index| match &request.partitions {
            None => true,
            Some(requested) => requested.contains(&(topic.id, index)),
        };
        for (topic, index, partition) in all.filter(|(topic, index, _)| is_requested(topic, *index)) {
            let elected = match request.unclean {
                true => self.unclean_leader(partition),
                false => self.preferred_leader(partition),
            };
            let result = elected.and_then(|leader| {
                let record = Record::PartitionChange(PartitionChange {
                    topic_id: topic.id.into(),
                    partition: index,
                    // An uncleanly elected leader may be missing records, so it becomes the only ISR member.
                    isr: request.unclean.then_some(BrokerList { ids: vec![leader] }),
                    elr: request.unclean.then_some(BrokerList { ids: Vec::new() }),
                    leader: Some(leader),
                    leader_epoch: Some(partition.leader_epoch.saturating_add(1)),
                    partition_epoch: Some(partition.partition_epoch + 1),
                    ..PartitionChange::default()
                });
                bytes += record.encoded_len() + RECORD_OVERHEAD;
                if bytes > self.limits.max_entry_bytes {
                    return Err(ElectLeaderError::TooMany);
                }
                records.push(record);
                Ok(leader)
            });
            results.push(ElectedLeader { topic_id: topic.id, partition: index, result });
        }
        if !records.is_empty() {
            self.add_unchecked(records);
        }
        results
    }

    fn preferred_leader(&self, partition: &Partition) -> Result<BrokerId, ElectLeaderError> {
        match partition.replicas().first().copied() {
            Some(first) if first == partition.leader => Err(ElectLeaderError::NotNeeded),
            Some(first) if self.handing_over.contains(&first) => Err(ElectLeaderError::NotAvailable),
            Some(first) if partition.isr().contains(&first) && self.is_serving(first) => Ok(first),
            _ => Err(ElectLeaderError::NotAvailable),
        }
    }

    fn unclean_leader(&self, partition: &Partition) -> Result<BrokerId, ElectLeaderError> {
        if partition.leader >= 0 {
            return Err(ElectLeaderError::NotNeeded);
        }
        // An ELR member that has just been unfenced is the best choice. Replicas that a reassignment is adding come
        // last, because they may be nearly empty.
        let live = partition.replicas().iter().copied().filter(|id| self.is_serving(*id));
        let leader = live.min_by_key(|id| (!partition.is_in_isr_or_elr(*id), partition.adding().contains(id)));
        leader.ok_or(ElectLeaderError::NotAvailable)
    }

    pub(super) fn is_serving(&self, broker: BrokerId) -> bool {
        self.image.broker(broker).is_some_and(|broker| !broker.fenced)
    }
}
