//! Metadata records for transactions (`docs/decisions/transactions.md`). Times are milliseconds since the Unix epoch.

use chronik_protocol::types::{PartitionId, PartitionKey};
use prost::Message;
use serde::Serialize;

use super::{Id, PartitionOffset, TopicPartitions};

/// A record that creates a transactional ID or replaces its producer. Its open and ended transactions are not affected.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct TransactionalIdRecord {
    /// The transactional ID.
    #[prost(string, tag = "1")]
    pub transactional_id: String,
    /// The producer that may use the ID.
    #[prost(message, required, tag = "2")]
    pub producer: ProducerRecord,
    /// The producer before the last epoch bump, if it may retry InitProducerId to learn the current one (KIP-360).
    #[prost(message, optional, tag = "3")]
    pub previous_producer: Option<ProducerRecord>,
    /// The transaction timeout in milliseconds.
    #[prost(int32, tag = "4")]
    pub timeout_ms: i32,
    /// The time at which a producer was last initialized or a transaction last ended.
    #[prost(int64, tag = "5")]
    pub updated_ms: i64,
    /// The principal or IP address whose limits the ID counts toward.
    #[prost(string, tag = "6")]
    pub owner: String,
    /// The sequence number of the open transaction, or of the next one if none is open.
    #[prost(int32, tag = "7")]
    pub sequence: i32,
    /// The transaction that ended last, unless a producer has been initialized since.
    #[prost(message, optional, tag = "8")]
    pub last: Option<LastTransaction>,
}

/// A producer ID and epoch.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct ProducerRecord {
    /// The producer ID.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// The producer epoch, from 0 to 32,767.
    #[prost(int32, tag = "2")]
    pub epoch: i32,
}

/// The outcome of a transactional ID's last transaction, which is retained for retries.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct LastTransaction {
    /// The producer that wrote the transaction's records.
    #[prost(message, required, tag = "1")]
    pub producer: ProducerRecord,
    /// Whether the transaction was committed.
    #[prost(bool, tag = "2")]
    pub is_committed: bool,
    /// Whether no earlier transaction used the same producer ID and epoch.
    #[prost(bool, tag = "3")]
    pub is_first_in_epoch: bool,
    /// The start time.
    #[prost(int64, tag = "4")]
    pub started_ms: i64,
    /// The metadata log offset at which the transaction ended.
    #[prost(int64, tag = "5")]
    pub ended_offset: i64,
}

/// A record that removes an expired or evicted transactional ID.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RemoveTransactionalId {
    /// The transactional ID.
    #[prost(string, tag = "1")]
    pub transactional_id: String,
}

/// A record that adds partitions or groups to a transaction. It opens the transaction if none is open.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct ExtendTransaction {
    /// The transactional ID.
    #[prost(string, tag = "1")]
    pub transactional_id: String,
    /// The start time. It is ignored if the transaction is already open.
    #[prost(int64, tag = "2")]
    pub started_ms: i64,
    /// The partitions to add.
    #[prost(message, repeated, tag = "3")]
    pub topics: Vec<TopicPartitions>,
    /// The IDs of the groups to add.
    #[prost(string, repeated, tag = "4")]
    pub group_ids: Vec<String>,
}

/// A record that stores pending offsets for a group of the open transaction.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct StagedOffsets {
    /// The transactional ID.
    #[prost(string, tag = "1")]
    pub transactional_id: String,
    /// The group ID.
    #[prost(string, tag = "2")]
    pub group_id: String,
    /// The principal or IP address whose budget all of the transaction's offsets for this group are charged to.
    #[prost(string, tag = "3")]
    pub owner: String,
    /// The offsets, which replace the transaction's earlier ones for the same partitions.
    #[prost(message, repeated, tag = "4")]
    pub offsets: Vec<PendingOffset>,
}

/// An offset that is committed if its transaction commits.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct PendingOffset {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The partition and its offset, without a commit time.
    #[prost(message, required, tag = "2")]
    pub offset: PartitionOffset,
    /// The position among the pending offsets of all transactions for the same group and partition. A commit drops
    /// those with a lower position, so the offset that was staged last wins.
    #[prost(uint64, tag = "3")]
    pub position: u64,
}

/// A record that ends the open transaction, or an empty one if none is open. It drops the pending offsets, so a commit
/// is followed in its entry by an [`OffsetCommit`](super::OffsetCommit) for each group.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct EndTransaction {
    /// The transactional ID.
    #[prost(string, tag = "1")]
    pub transactional_id: String,
    /// Whether the transaction is committed.
    #[prost(bool, tag = "2")]
    pub is_committed: bool,
    /// Whether the producer epoch is raised. If it is exhausted, the next unallocated producer ID is allocated instead.
    #[prost(bool, tag = "3")]
    pub bumps_epoch: bool,
    /// The current time, or 0 if it is unknown.
    #[prost(int64, tag = "4")]
    pub ended_ms: i64,
}

/// A record that aborts all open transactions that include a partition, and raises their producers' epochs. Its size
/// does not depend on the number of transactions, so it always fits into the entry of an election.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct AbortTransactions {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The partition index.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The current time, or 0 if it is unknown.
    #[prost(int64, tag = "3")]
    pub ended_ms: i64,
}

/// A record that stores an ended transaction whose markers are not all replicated. It occurs only in snapshots.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct EndedTransactionRecord {
    /// The transactional ID.
    #[prost(string, tag = "1")]
    pub transactional_id: String,
    /// The producer that wrote the transaction's records.
    #[prost(message, required, tag = "2")]
    pub producer: ProducerRecord,
    /// The producer epoch of the markers.
    #[prost(int32, tag = "3")]
    pub marker_epoch: i32,
    /// The transaction's sequence number.
    #[prost(int32, tag = "4")]
    pub sequence: i32,
    /// Whether the transaction was committed.
    #[prost(bool, tag = "5")]
    pub is_committed: bool,
    /// The metadata log offset at which the transaction ended.
    #[prost(int64, tag = "6")]
    pub ended_offset: i64,
    /// The partitions that still need a replicated marker.
    #[prost(message, repeated, tag = "7")]
    pub topics: Vec<TopicPartitions>,
}

/// A record that removes the partitions whose markers are replicated from an ended transaction.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct MarkersReplicated {
    /// The producer ID of the markers.
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    /// The transaction's sequence number.
    #[prost(int32, tag = "2")]
    pub sequence: i32,
    /// The partitions.
    #[prost(message, repeated, tag = "3")]
    pub topics: Vec<TopicPartitions>,
}

impl TopicPartitions {
    /// Groups partitions by topic. The partitions of one topic should be adjacent in `keys`.
    pub fn from_keys(keys: &[PartitionKey]) -> Vec<TopicPartitions> {
        let topic = |keys: &[PartitionKey]| TopicPartitions {
            topic_id: keys[0].topic_id.into(),
            partitions: keys.iter().map(|key| key.index.0).collect(),
        };
        keys.chunk_by(|a, b| a.topic_id == b.topic_id).map(topic).collect()
    }

    /// Returns the partitions.
    pub fn keys(&self) -> impl Iterator<Item = PartitionKey> {
        self.partitions.iter().map(|index| PartitionKey { topic_id: self.topic_id.uuid(), index: PartitionId(*index) })
    }
}

impl PendingOffset {
    /// Returns the partition.
    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic_id.uuid(), index: PartitionId(self.offset.partition) }
    }
}
