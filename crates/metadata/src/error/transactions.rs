//! The errors of the transaction coordinator.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{PartitionId, TopicId};
use serde::{Deserialize, Serialize};

use super::GroupError;

/// The reason why a transaction operation was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum TransactionError {
    /// The transactional ID is empty.
    #[error("the transactional ID must not be empty")]
    EmptyId,
    /// The broker is not the ID's coordinator, or has not been so ever since the request arrived.
    #[error("another broker coordinates the transactional ID, or has done so since the request arrived")]
    NotCoordinator,
    /// A version 1 EndTxn may be a delayed copy of the one that ended the previous transaction.
    #[error("the request may have been sent before the previous transaction ended")]
    Delayed,
    /// The timeout is not between 1 and this maximum in milliseconds.
    #[error("the transaction timeout must be between 1 and {0} ms (transaction.max.timeout.ms)")]
    InvalidTimeout(i32),
    /// The transactional ID does not exist or has another producer ID.
    #[error("the producer ID is not assigned to the transactional ID, which may have expired")]
    UnknownProducer,
    /// The producer epoch is not the current one.
    #[error("the producer is fenced: a newer producer uses its transactional ID, or its transaction has ended")]
    Fenced,
    /// There is no transaction to end, or it has ended with the other outcome.
    #[error("no transaction is open, and the last one did not end with the requested outcome")]
    InvalidState,
    /// The partition or group is not part of an open transaction.
    #[error("the partition or group was not added to the transaction")]
    NotInTransaction,
    /// This partition does not exist.
    #[error("partition {1} of topic ID {0} does not exist")]
    UnknownPartition(TopicId, PartitionId),
    /// This topic is being restored, so a marker would take the offset of a restored record.
    #[error("topic '{0}' is being restored from a backup (write.state=restoring)")]
    Restoring(String),
    /// The operation can be repeated once the markers of the ID's earlier transactions are replicated.
    #[error("earlier transactions of this transactional ID are waiting for their markers")]
    AwaitsMarkers,
    /// Earlier operations have filled the entry. The operation can be repeated immediately in another request.
    #[error("the batch of transaction operations is too large for one metadata log entry")]
    EntryFull,
    /// The limit of this many transactional IDs is reached, and none of them can be evicted.
    #[error("the limit of {0} transactional IDs is reached, and all of them have unfinished transactions")]
    TooManyIds(u64),
    /// The transaction would take more than this many bytes.
    #[error("the partitions and offsets of the transaction would exceed the limit of {0} bytes")]
    TooLarge(u64),
    /// The unfinished transactions of the ID's owner would take more than this many bytes.
    #[error("the unfinished transactions of the principal would exceed the limit of {0} bytes")]
    OwnerOverLimit(u64),
    /// The offsets were rejected as they would be outside a transaction.
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl TransactionError {
    /// Returns the Kafka error code for the latest version of the coordinator's APIs.
    pub fn code(&self) -> ErrorCode {
        match self {
            TransactionError::EmptyId => ErrorCode::InvalidRequest,
            TransactionError::NotCoordinator => ErrorCode::NotCoordinator,
            TransactionError::InvalidTimeout(_) => ErrorCode::InvalidTransactionTimeout,
            TransactionError::UnknownProducer => ErrorCode::InvalidProducerIdMapping,
            TransactionError::Fenced => ErrorCode::ProducerFenced,
            TransactionError::InvalidState => ErrorCode::InvalidTxnState,
            TransactionError::NotInTransaction => ErrorCode::TransactionAbortable,
            TransactionError::UnknownPartition(..) => ErrorCode::UnknownTopicOrPartition,
            TransactionError::AwaitsMarkers | TransactionError::EntryFull | TransactionError::Delayed => {
                ErrorCode::ConcurrentTransactions
            }
            TransactionError::TooManyIds(_) | TransactionError::TooLarge(_) | TransactionError::OwnerOverLimit(_) => {
                ErrorCode::PolicyViolation
            }
            TransactionError::Restoring(_) => ErrorCode::PolicyViolation,
            TransactionError::Group(error) => error.code(),
        }
    }

    /// Returns the Kafka error code for an API version that may lack `PRODUCER_FENCED` (KIP-588) or
    /// `TRANSACTION_ABORTABLE` (KIP-890). Produce and TxnOffsetCommit lack the former in all versions.
    pub fn code_for(&self, has_producer_fenced: bool, has_transaction_abortable: bool) -> ErrorCode {
        match self.code() {
            ErrorCode::ProducerFenced if !has_producer_fenced => ErrorCode::InvalidProducerEpoch,
            ErrorCode::TransactionAbortable if !has_transaction_abortable => ErrorCode::InvalidTxnState,
            code => code,
        }
    }
}
