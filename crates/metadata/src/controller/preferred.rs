//! Elections that somebody asks for: of preferred leaders, the first replicas, among which the load is balanced; and of one that may lack
//! records, where nobody else is left.

use chronik_protocol::types::BrokerId;

use super::Draft;
use crate::entry::RECORD_OVERHEAD;
use crate::error::ElectLeaderError;
use crate::image::{Partition, Topic};
use crate::record::{BrokerList, PartitionChange, Record};
use crate::request::{ElectLeaders, ElectedLeader};

impl Draft<'_> {
    /// Of each partition what became of it. Those for which there is no room in one entry are left for the next request.
    pub(super) fn elect_leaders(&mut self, request: &ElectLeaders) -> Vec<ElectedLeader> {
        let (mut records, mut bytes, mut results) = (Vec::new(), 0, Vec::new());
        let all = self
            .image
            .topics()
            .flat_map(|topic| (0..).zip(topic.partitions()).map(move |(index, partition)| (topic, index, partition)));
        let is_asked = |topic: &Topic, index| match &request.partitions {
            None => true,
            Some(asked) => asked.contains(&(topic.id, index)),
        };
        for (topic, index, partition) in all.filter(|(topic, index, _)| is_asked(topic, *index)) {
            let elected = match request.unclean {
                true => self.any_leader(partition),
                false => self.preferred_leader(partition),
            };
            let outcome = elected.and_then(|leader| {
                let record = Record::PartitionChange(PartitionChange {
                    topic_id: topic.id.into(),
                    partition: index,
                    // Who may lack records is in sync with itself alone.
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
            results.push(ElectedLeader { topic_id: topic.id, partition: index, outcome });
        }
        if !records.is_empty() {
            self.decide(records);
        }
        results
    }

    fn preferred_leader(&self, partition: &Partition) -> Result<BrokerId, ElectLeaderError> {
        match partition.replicas().first().copied() {
            Some(first) if first == partition.leader => Err(ElectLeaderError::NotNeeded),
            Some(first) if self.handing_over.contains(&first) => Err(ElectLeaderError::NotAvailable),
            Some(first) if partition.isr().contains(&first) && self.serves(first) => Ok(first),
            _ => Err(ElectLeaderError::NotAvailable),
        }
    }

    fn any_leader(&self, partition: &Partition) -> Result<BrokerId, ElectLeaderError> {
        if partition.leader >= 0 {
            return Err(ElectLeaderError::NotNeeded);
        }
        // One that is eligible may just have come. Those that a reassignment brings may have next to nothing yet.
        let up = partition.replicas().iter().copied().filter(|id| self.serves(*id));
        let leader = up.min_by_key(|id| (!partition.is_complete_on(*id), partition.adding().contains(id)));
        leader.ok_or(ElectLeaderError::NotAvailable)
    }

    pub(super) fn serves(&self, broker: BrokerId) -> bool {
        self.image.broker(broker).is_some_and(|broker| !broker.fenced)
    }
}
