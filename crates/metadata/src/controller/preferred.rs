//! Handles `ElectLeaders` requests: preferred leader elections, which restore the first replica as leader, and unclean
//! elections for partitions without a leader.

use chronik_protocol::types::{BrokerId, PartitionKey};

use super::EntryBuilder;
use super::unclean_recovery::UncleanRecovery;
use crate::entry::RECORD_OVERHEAD;
use crate::error::ElectLeaderError;
use crate::image::{Partition, Topic};
use crate::record::{PartitionChange, Record};
use crate::request::{ElectLeaders, ElectedLeader};

impl EntryBuilder<'_> {
    /// Runs the leader elections and returns one result per partition. Partitions whose changes do not fit into one
    /// metadata log entry fail with [`ElectLeaderError::TooMany`] and need another request.
    pub(super) fn elect_leaders(&mut self, request: &ElectLeaders, recovery: &UncleanRecovery) -> Vec<ElectedLeader> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut results = Vec::new();
        let all = self
            .image
            .topics()
            .flat_map(|topic| topic.indexed_partitions().map(move |(index, partition)| (topic, index, partition)));
        let is_requested = |topic: &Topic, index| match &request.partitions {
            None => true,
            Some(requested) => requested.contains(&(topic.id, index)),
        };
        for (topic, index, partition) in all.filter(|(topic, index, _)| is_requested(topic, *index)) {
            let key = PartitionKey { topic_id: topic.id, index };
            let elected = match request.unclean {
                true if partition.leader >= 0 => Err(ElectLeaderError::NotNeeded),
                true => recovery.elect_on_request(self, key, partition).ok_or(ElectLeaderError::NotAvailable),
                false => self
                    .preferred_leader(topic, partition)
                    .map(|leader| (leader, leader_change(key, partition, leader))),
            };
            let result = elected.and_then(|(leader, record)| {
                let abort = request.unclean.then(|| self.abort_record(key)).flatten();
                bytes +=
                    abort.iter().chain([&record]).map(|record| record.encoded_len() + RECORD_OVERHEAD).sum::<usize>();
                if bytes > self.limits.max_entry_bytes {
                    return Err(ElectLeaderError::TooMany);
                }
                records.push(record);
                records.extend(abort);
                Ok(leader)
            });
            results.push(ElectedLeader { topic_id: topic.id, partition: index, result });
        }
        if !records.is_empty() {
            self.add_unchecked(records);
        }
        results
    }

    fn preferred_leader(&self, topic: &Topic, partition: &Partition) -> Result<BrokerId, ElectLeaderError> {
        let can_take_over =
            |id| self.reachability.can_take_over(id, partition.replicas(), self.min_isr_of(topic, partition));
        match partition.replicas().first().copied() {
            Some(first) if first == partition.leader => Err(ElectLeaderError::NotNeeded),
            Some(_) if self.reachability.is_silent(partition.leader) => Err(ElectLeaderError::NotAvailable),
            Some(first) if self.should_avoid_leading(first) || !can_take_over(first) => {
                Err(ElectLeaderError::NotAvailable)
            }
            Some(first) if partition.isr().contains(&first) && self.is_serving(first) => Ok(first),
            _ => Err(ElectLeaderError::NotAvailable),
        }
    }

    pub(super) fn is_serving(&self, broker: BrokerId) -> bool {
        self.image.broker(broker).is_some_and(|broker| !broker.fenced)
    }
}

/// Returns the record that moves a partition's leadership to another ISR member.
fn leader_change(key: PartitionKey, partition: &Partition, leader: BrokerId) -> Record {
    Record::PartitionChange(PartitionChange {
        leader: Some(leader.0),
        leader_epoch: Some(partition.leader_epoch.saturating_add(1).0),
        ..partition.next_change(key.topic_id, key.index)
    })
}
