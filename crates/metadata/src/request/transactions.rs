//! The operations of the transaction coordinator (`docs/decisions/transactions.md`).

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

use super::NewOffset;
use crate::arrival::Arrival;
use crate::error::TransactionError;
use crate::image::Producer;

/// A batch of operations, which the controller runs in order and writes as one entry. Each succeeds or fails by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transactions {
    /// The operations, each with its receipt if a client sent it to the transaction coordinator.
    pub operations: Vec<(TransactionOperation, Option<Receipt>)>,
}

/// The evidence by which the controller recognizes a stale request to a transaction coordinator
/// (`docs/decisions/failover.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The request's arrival at the coordinator.
    pub arrival: Arrival,
    /// The coordinator's metadata offset when it accepted the connection or last answered a transaction request on it.
    pub sent_after: Offset,
}

impl Transactions {
    /// Creates a batch of operations that do not come from a transaction coordinator.
    pub fn new(operations: Vec<TransactionOperation>) -> Self {
        Transactions { operations: operations.into_iter().map(|operation| (operation, None)).collect() }
    }

    /// Returns whether every operation reports markers. Such a batch only makes the image smaller.
    pub fn has_only_reports(&self) -> bool {
        self.operations.iter().all(|(operation, _)| matches!(operation, TransactionOperation::ReportMarkers(_)))
    }
}

/// The result of one operation: the producer that may use the transactional ID afterward, or [`Producer::NONE`] for
/// [`TransactionOperation::ReportMarkers`].
pub type TransactionResult = Result<Producer, TransactionError>;

/// One operation of the transaction coordinator. Every operation is safe to retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionOperation {
    /// Initializes a producer, after aborting the open transaction (InitProducerId).
    Init(InitProducer),
    /// Adds all of the partitions to the transaction, or none. It comes from a client's AddPartitionsToTxn in
    /// transaction version 1, and from a partition leader in version 2.
    AddPartitions {
        /// The transactional ID.
        transactional_id: String,
        /// The producer in the client's request.
        producer: Producer,
        /// The partitions.
        partitions: Vec<(TopicId, PartitionId)>,
    },
    /// Adds a group to the transaction (AddOffsetsToTxn).
    AddGroup {
        /// The transactional ID.
        transactional_id: String,
        /// The producer in the client's request.
        producer: Producer,
        /// The group ID.
        group_id: String,
    },
    /// Stores pending offsets (TxnOffsetCommit).
    StageOffsets(StageOffsets),
    /// Commits or aborts the transaction (EndTxn).
    End {
        /// The transactional ID.
        transactional_id: String,
        /// The producer in the client's request.
        producer: Producer,
        /// Whether to commit.
        commit: bool,
        /// [`TransactionVersion::V2`] for EndTxn v5 and later.
        version: TransactionVersion,
    },
    /// Aborts the open transaction, if any, for an administrator, and raises the producer epoch.
    Abort {
        /// The transactional ID.
        transactional_id: String,
        /// The producer that must own the transaction, or `None` for any.
        producer: Option<Producer>,
    },
    /// Reports markers that are below the high watermark. A marker with a stale leader epoch is ignored.
    ReportMarkers(Vec<ReplicatedMarker>),
}

impl TransactionOperation {
    /// Returns the transactional ID, or `None` for [`TransactionOperation::ReportMarkers`].
    pub fn transactional_id(&self) -> Option<&str> {
        match self {
            Self::Init(InitProducer { transactional_id, .. })
            | Self::StageOffsets(StageOffsets { transactional_id, .. })
            | Self::AddPartitions { transactional_id, .. }
            | Self::AddGroup { transactional_id, .. }
            | Self::End { transactional_id, .. }
            | Self::Abort { transactional_id, .. } => Some(transactional_id),
            Self::ReportMarkers(_) => None,
        }
    }
}

/// The transaction protocol of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionVersion {
    /// The client adds partitions and groups itself, and keeps its epoch between transactions.
    V1,
    /// Brokers add partitions and groups, and each transaction has its own epoch (KIP-890 part 2).
    V2,
}

/// The parameters of InitProducerId with a transactional ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitProducer {
    /// The transactional ID.
    pub transactional_id: String,
    /// The producer that the client has used so far (KIP-360), or `None` for a new client.
    pub expected: Option<Producer>,
    /// The transaction timeout in milliseconds.
    pub timeout_ms: i32,
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// The principal or IP address that becomes the owner of a new ID.
    pub owner: String,
}

/// Offsets that the group's coordinator has validated for a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageOffsets {
    /// The transactional ID.
    pub transactional_id: String,
    /// The producer in the client's request.
    pub producer: Producer,
    /// [`TransactionVersion::V2`] for TxnOffsetCommit v5 and later, which adds the group to the transaction.
    pub version: TransactionVersion,
    /// The group ID.
    pub group_id: String,
    /// The offsets, grouped by topic ID. Those of deleted topics are dropped.
    pub topics: Vec<(TopicId, Vec<NewOffset>)>,
    /// The broker ID of the group's coordinator.
    pub broker_id: BrokerId,
    /// See [`CoordinatorWrite::since_offset`](super::CoordinatorWrite::since_offset).
    pub since_offset: Offset,
    /// The principal or IP address that commits and its budget in bytes.
    pub budget: Option<(String, u64)>,
}

/// A partition leader's report of a marker that is below the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedMarker {
    /// The topic ID.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: PartitionId,
    /// The leader epoch of the reporting leader.
    pub leader_epoch: LeaderEpoch,
    /// The producer ID of the marker.
    pub producer_id: i64,
    /// The transaction's sequence number.
    pub sequence: i32,
}
