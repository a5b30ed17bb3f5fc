//! The errors of an append, and their Kafka error codes.

use std::sync::Arc;

use chronik_metadata::error::TransactionError;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::Offset;
use chronik_replication::NotEnoughReplicas;
use chronik_storage::{AppendError, SequenceError};

use crate::limits::budget::OverBudget;
use crate::log_dir::Unwritable;

/// The reason why records were not appended or not acknowledged.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ProduceError {
    #[error("the topic was deleted")]
    Deleted,
    #[error("the broker is shutting down")]
    Closed,
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    #[error("the broker's data directory has failed; see the broker log")]
    DirectoryFailed,
    #[error("free disk space is below log.dirs.min.free.bytes")]
    LowSpace,
    #[error("the broker has run out of disk space or file descriptors")]
    OutOfResources,
    #[error("timed out waiting for other logs to be flushed, because the broker's open file limit is low")]
    FlushBacklog,
    #[error("the append must be repeated on a thread that may wait for the disk")]
    WouldBlock,
    #[error("the partition's producer state is incomplete until its corrupt records are repaired")]
    Repairing,
    #[error("the batch is larger than segment.bytes")]
    LargerThanSegment,
    #[error("{0}")]
    Sequence(SequenceError),
    #[error("{0}")]
    InvalidFetchedBatch(Arc<AppendError>),
    #[error(
        "the batch at offset {0} has a leader epoch newer than the partition's current leader epoch, so its header is \
         corrupt"
    )]
    EpochAhead(Offset),
    #[error("the topic is being restored from a backup (write.state=restoring); run chronik restore to completion")]
    Restoring,
    #[error("only a topic that chronik restore has created and not yet completed accepts restored batches")]
    NotRestoring,
    #[error("the restored batches do not start at the log end offset {0}")]
    NotAtLogEnd(Offset),
    #[error("a transactional batch requires a transactional ID")]
    NoTransactionalId,
    #[error("{0}")]
    Transaction(TransactionError),
    #[error("the leader has not yet resolved an earlier transaction of this producer")]
    UnexplainedTransaction,
    #[error("too many new producer IDs: {0}")]
    TooManyProducers(OverBudget),
    #[error("{0}")]
    NotEnoughReplicas(NotEnoughReplicas),
    #[error("the records were appended, but the ISR shrank before they were acknowledged: {0}")]
    NotEnoughReplicasAfterAppend(NotEnoughReplicas),
}

impl ProduceError {
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            ProduceError::Deleted => ErrorCode::UnknownTopicOrPartition,
            ProduceError::Closed | ProduceError::NotLeader => ErrorCode::NotLeaderOrFollower,
            ProduceError::DirectoryFailed
            | ProduceError::LowSpace
            | ProduceError::OutOfResources
            | ProduceError::Repairing => ErrorCode::KafkaStorageError,
            ProduceError::FlushBacklog | ProduceError::WouldBlock => ErrorCode::RequestTimedOut,
            ProduceError::LargerThanSegment => ErrorCode::RecordListTooLarge,
            ProduceError::Sequence(SequenceError::OutOfOrder { .. }) => ErrorCode::OutOfOrderSequenceNumber,
            ProduceError::Sequence(SequenceError::StaleEpoch { .. }) => ErrorCode::InvalidProducerEpoch,
            ProduceError::Sequence(SequenceError::OpenTransaction { .. }) => ErrorCode::InvalidTxnState,
            ProduceError::InvalidFetchedBatch(_) | ProduceError::EpochAhead(_) => ErrorCode::CorruptMessage,
            ProduceError::Restoring | ProduceError::NotRestoring => ErrorCode::PolicyViolation,
            ProduceError::NotAtLogEnd(_) => ErrorCode::OffsetOutOfRange,
            ProduceError::NoTransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            ProduceError::Transaction(error) => error.code_for(false, false),
            // Every client retries this error, and eviction frees the budget over time.
            ProduceError::TooManyProducers(_) => ErrorCode::NotEnoughReplicas,
            ProduceError::NotEnoughReplicas(_) | ProduceError::UnexplainedTransaction => ErrorCode::NotEnoughReplicas,
            ProduceError::NotEnoughReplicasAfterAppend(_) => ErrorCode::NotEnoughReplicasAfterAppend,
        }
    }
}

impl From<Unwritable> for ProduceError {
    fn from(reason: Unwritable) -> Self {
        match reason {
            Unwritable::Failed => ProduceError::DirectoryFailed,
            Unwritable::LowSpace => ProduceError::LowSpace,
        }
    }
}
