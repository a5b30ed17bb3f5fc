//! Builds the records that force a single-voter quorum after a majority of voters is permanently lost.

use chronik_protocol::types::Offset;

use super::RECOVERY_EPOCH_BUMP;
use crate::image::Image;
use crate::record::{PartitionChange, ProducerIds, ProducerRecord, QuorumMember, Record, TransactionalIdRecord};

/// The number of producer IDs to skip in a forced recovery of the metadata quorum. The lost voters may have allocated
/// IDs that the surviving node does not know about.
const RECOVERY_PRODUCER_ID_GAP: i64 = 1_000_000;

impl Image {
    /// Returns the records for the entry at `offset` that makes `survivor` the only member of the quorum.
    ///
    /// The survivor gets a new member ID, so that messages addressed to the old quorum do not apply to it. All leader
    /// epochs are increased by [`RECOVERY_EPOCH_BUMP`], because clients may have seen higher epochs than this image has
    /// and would reject lower ones.
    ///
    /// Open transactions are aborted. Every transactional ID gets a new producer ID, because the logs may have higher
    /// producer epochs and transaction sequence numbers than this image.
    pub fn recover_quorum(&self, survivor: &QuorumMember, offset: Offset) -> Vec<Record> {
        // A quorum member's ID is always the offset of the metadata log entry that added the member, plus one.
        let member_id = (offset.0 + 1) as u64;
        let member = QuorumMember { member_id, role: QuorumMember::VOTER, ..survivor.clone() };
        let removed = self.quorum().map(|member| QuorumMember { role: QuorumMember::REMOVED, ..member.clone() });
        let mut records: Vec<_> = [member].into_iter().chain(removed).map(Record::QuorumMember).collect();

        for topic in self.topics() {
            records.extend(topic.indexed_partitions().map(|(partition, state)| {
                Record::PartitionChange(PartitionChange {
                    topic_id: topic.id.into(),
                    partition: partition.0,
                    leader_epoch: Some(state.leader_epoch.saturating_add(RECOVERY_EPOCH_BUMP).0),
                    partition_epoch: Some(state.partition_epoch.saturating_add(1)),
                    ..PartitionChange::default()
                })
            }));
        }
        let mut next_producer_id = self.next_producer_id().saturating_add(RECOVERY_PRODUCER_ID_GAP);
        let aborts = self.transaction_deadlines().map(|(_, state)| Record::EndTransaction(state.abort_record(0)));
        records.extend(aborts);
        // Each of these aborts allocates a producer ID if its epoch is exhausted.
        next_producer_id = next_producer_id.saturating_add(self.transactional_id_count() as i64);
        for state in self.transactional_ids() {
            let producer = ProducerRecord { id: next_producer_id, epoch: 0 };
            next_producer_id = next_producer_id.saturating_add(1);
            let record = TransactionalIdRecord { producer, previous_producer: None, last: None, ..state.record() };
            records.push(Record::TransactionalId(record));
        }
        records.push(Record::ProducerIds(ProducerIds { broker_id: survivor.node_id, next_producer_id }));
        records
    }
}
