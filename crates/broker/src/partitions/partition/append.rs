//! The leader's append path: writes produced batches to the log and acknowledges them when their `acks` requirement is
//! met.

use std::sync::Arc;

use bytes::Bytes;
use chronik_config::FlushMode;
use chronik_env::fs::is_resource_exhausted;
use chronik_metadata::error::TransactionError;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_protocol::validate::ValidatedBatch;
use chronik_replication::{Acks, NotEnoughReplicas};
use chronik_storage::producers::ProducerAccount;
use chronik_storage::{AppendError, SequenceCheck, SequenceError};
use tokio::sync::oneshot;
use tracing::{debug, error};

use super::delayed_produces::AckResult;
use super::role::Role;
use super::{Partition, State, Transaction};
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
    #[error("the partition's producer state is incomplete until its corrupt records are repaired")]
    Repairing,
    #[error("the batch is larger than segment.bytes")]
    LargerThanSegment,
    #[error("{0}")]
    Sequence(SequenceError),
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
            ProduceError::FlushBacklog => ErrorCode::RequestTimedOut,
            ProduceError::LargerThanSegment => ErrorCode::RecordListTooLarge,
            ProduceError::Sequence(SequenceError::OutOfOrder { .. }) => ErrorCode::OutOfOrderSequenceNumber,
            ProduceError::Sequence(SequenceError::StaleEpoch { .. }) => ErrorCode::InvalidProducerEpoch,
            ProduceError::Sequence(SequenceError::OpenTransaction { .. }) => ErrorCode::InvalidTxnState,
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

/// The checks of a batch's producer that depend on the request. The default admits any producer and no transaction.
#[derive(Clone, Copy)]
pub(crate) struct ProducerChecks<'a> {
    /// The function that is called if the batch would add a producer ID to the partition's state.
    pub(crate) admit: &'a (dyn Fn() -> Result<ProducerAccount, OverBudget> + Sync),
    pub(crate) transaction: Option<&'a Transaction>,
    /// The earliest that the wall-clock time can be, which decides whether the producer has expired (decision 0048).
    /// By default, no producer has expired.
    pub(crate) earliest_ms: i64,
}

impl Default for ProducerChecks<'_> {
    fn default() -> Self {
        ProducerChecks { admit: &|| Ok(ProducerAccount::default()), transaction: None, earliest_ms: i64::MIN }
    }
}

/// The result of a successful append.
pub(crate) struct Appended {
    pub(crate) base_offset: Offset,
    /// The append time in milliseconds, or -1 if the topic uses `CreateTime`.
    pub(crate) log_append_time_ms: i64,
    pub(crate) log_start_offset: Offset,
    /// Receiver that completes when the records meet the requested `acks` or the produce fails. `None` if they already
    /// meet it.
    pub(crate) ack: Option<oneshot::Receiver<AckResult>>,
}

impl State {
    /// Returns the leader epoch if this replica can accept a write with `acks`.
    fn writable_epoch(&self, acks: Acks) -> Result<LeaderEpoch, ProduceError> {
        if let Some(rejection) = &self.rejection {
            return Err(rejection.clone());
        }
        let Role::Leader(leader) = &self.role else { return Err(ProduceError::NotLeader) };
        leader.check_in_sync(acks).map_err(ProduceError::NotEnoughReplicas)?;
        Ok(leader.epoch())
    }

    /// Returns whether the records below `end` can be acknowledged. With `flush.mode=sync` they must be fsynced, even
    /// if they were appended while the mode was `async`.
    fn can_acknowledge(&self, acks: Acks, end: Offset) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let durable =
            acks == Acks::None || self.config.flush_mode == FlushMode::Async || self.log.durable_offset() >= end;
        durable && leader.can_acknowledge(acks, end)
    }

    /// Completes the delayed produce requests whose records can be acknowledged.
    pub(super) fn complete_delayed_produces(&mut self) {
        let mut produces = std::mem::take(&mut self.produces);
        let check = |acks| match &self.role {
            Role::Leader(leader) => leader.check_in_sync(acks).map_err(ProduceError::NotEnoughReplicasAfterAppend),
            Role::Follower(_) => Err(ProduceError::NotLeader),
        };
        produces.complete(|acks, end| self.can_acknowledge(acks, end), check);
        self.produces = produces;
    }
}

impl Partition {
    /// Appends one validated batch without waiting for a flush or for replication. Await [`Appended::ack`] for the
    /// acknowledgment.
    pub(crate) fn append(
        self: &Arc<Self>,
        batch: ValidatedBatch,
        acks: Acks,
        now_ms: i64,
        checks: ProducerChecks<'_>,
    ) -> Result<Appended, ProduceError> {
        self.dir.health().check_writable()?;
        let mut state = self.state.lock();
        let leader_epoch = state.writable_epoch(acks)?;
        if batch.header.has_producer_id() && state.repair.lacks_producer_state(&state.log) {
            return Err(ProduceError::Repairing);
        }
        let mut is_version_2 = false;
        if batch.header.is_transactional() {
            // As in Kafka, a retry is recognized as a duplicate only if it passes the verification.
            self.prepare_transactional_append(&mut state, &batch.header, &checks, now_ms)?;
            is_version_2 = checks.transaction.is_some_and(|transaction| transaction.is_version_2);
        }
        let sequence = match is_version_2 {
            true => state.log.producers().check_version_2(&batch.header, checks.earliest_ms),
            false => state.log.producers().check(&batch.header, checks.earliest_ms),
        };
        let check_duplicates =
            !is_injected(Fault::ProducersUnknownToNewLeader) || state.log.latest_epoch() == leader_epoch;
        if check_duplicates
            && let SequenceCheck::Duplicate { base_offset, timestamp } = sequence.map_err(ProduceError::Sequence)?
        {
            return Ok(self.handle_duplicate(&mut state, base_offset, timestamp, &batch, acks));
        }
        let is_new = batch.header.has_producer_id() && state.log.producers().get(batch.header.producer_id).is_none();
        let account = is_new.then(checks.admit).transpose().map_err(ProduceError::TooManyProducers)?;
        self.mark_unclean(&mut state)?;
        let mut header = batch.header;
        header.base_offset = state.log.log_end_offset();
        header.partition_leader_epoch = leader_epoch;
        if let Err(e) = state.log.append(&header, &batch.body, now_ms) {
            return Err(self.handle_append_error(&mut state, e));
        }
        if let Some(account) = account {
            state.log.charge_producer(header.producer_id, account);
        }
        let end = self.on_leader_append(&mut state, header.base_offset, HEADER_LEN + batch.body.len(), now_ms);
        let ack = self.schedule_ack(&mut state, end, acks);
        Ok(Appended {
            base_offset: header.base_offset,
            log_append_time_ms: batch.log_append_time_ms,
            log_start_offset: state.log.log_start_offset(),
            ack,
        })
    }

    /// Returns whether an append of `bytes` that ends with the batch `header` is likely to create files or to wait for
    /// fsyncs. Such an append must not run on a thread that other partitions wait for (decision 0073).
    pub(crate) fn is_slow_append(&self, header: &BatchHeader, bytes: usize, now_ms: i64) -> bool {
        // The first append marks the log as unclean. It may be running and hold the lock.
        self.appended_bytes() == 0 || self.state.lock().log.starts_segment(header, bytes as u64, now_ms)
    }

    /// Remembers a rejected batch that its producer may send again, so that no later batch is appended first.
    pub(crate) fn record_rejection(&self, header: &BatchHeader, now_ms: i64) {
        self.state.lock().log.record_rejection(header, now_ms);
    }

    /// Appends valid and contiguous restored batches, but only if they start at the log end offset. A repeated request
    /// therefore cannot write duplicates. After an error, some of the batches may have been appended.
    pub(crate) fn append_restored(
        self: &Arc<Self>,
        batches: &[(BatchHeader, Bytes)],
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, ProduceError> {
        self.dir.health().check_writable()?;
        let mut state = self.state.lock();
        let partition_leader_epoch = state.writable_epoch(acks)?;
        let base_offset = state.log.log_end_offset();
        if batches.first().is_none_or(|(first, _)| first.base_offset != base_offset) {
            return Err(ProduceError::NotAtLogEnd(base_offset));
        }
        self.mark_unclean(&mut state)?;
        let mut bytes = 0;
        let written = batches.iter().try_for_each(|(header, body)| {
            let batch = [&BatchHeader { partition_leader_epoch, ..*header }.to_bytes()[..], &body[..]].concat();
            // Like a follower, a restore must accept a batch that exceeds the current `segment.bytes`.
            state.log.append_as_follower(&batch, now_ms).map(|()| bytes += batch.len())
        });
        let mut ack = None;
        if bytes > 0 && !state.log.is_failed() {
            let end = self.on_leader_append(&mut state, base_offset, bytes, now_ms);
            ack = self.schedule_ack(&mut state, end, acks);
        }
        written.map_err(|e| self.handle_append_error(&mut state, e))?;
        Ok(Appended { base_offset, log_append_time_ms: -1, log_start_offset: state.log.log_start_offset(), ack })
    }

    /// Publishes a batch of `bytes` that the leader has written at `base_offset`, and returns the log end offset.
    pub(super) fn on_leader_append(&self, state: &mut State, base_offset: Offset, bytes: usize, now_ms: i64) -> Offset {
        state.append_times.record(base_offset, now_ms);
        let end = state.log.log_end_offset();
        if let Role::Leader(leader) = &mut state.role {
            leader.on_append(end);
        }
        self.record_append(state, end, bytes);
        if matches!(&state.role, Role::Leader(leader) if leader.followers().next().is_some()) {
            // Followers are woken immediately, so that replication overlaps with the leader's fsync.
            self.watches.notify();
        }
        end
    }

    /// Handles a retry of a batch that is already in the log. Returns the original offsets, and acknowledges the retry
    /// only when the original records meet the requested `acks`.
    fn handle_duplicate(
        self: &Arc<Self>,
        state: &mut State,
        base_offset: Offset,
        timestamp: i64,
        batch: &ValidatedBatch,
        acks: Acks,
    ) -> Appended {
        let end = base_offset + i64::from(batch.header.last_offset_delta) + 1;
        let log_append_time_ms = if batch.log_append_time_ms < 0 { -1 } else { timestamp };
        let ack = self.schedule_ack(state, end, acks);
        Appended { base_offset, log_append_time_ms, log_start_offset: state.log.log_start_offset(), ack }
    }

    pub(super) fn schedule_ack(
        self: &Arc<Self>,
        state: &mut State,
        end: Offset,
        acks: Acks,
    ) -> Option<oneshot::Receiver<AckResult>> {
        if state.config.flush_mode == FlushMode::Async {
            self.on_flushed(state, end);
        }
        if acks != Acks::All {
            state.locally_acked_end = state.locally_acked_end.max(end);
        }
        let ack = (!state.can_acknowledge(acks, end)).then(|| state.produces.wait(acks, end));
        self.make_durable(state);
        ack
    }

    /// Adds the partition to the on-disk list of logs that need recovery after a crash. Call this before any write to
    /// the log.
    pub(super) fn mark_unclean(&self, state: &mut State) -> Result<(), ProduceError> {
        if state.is_marked_unclean {
            return Ok(());
        }
        if !self.dir.check_in_place() {
            state.produces.fail_all(&ProduceError::DirectoryFailed);
            return Err(ProduceError::DirectoryFailed);
        }
        match self.dir.unclean().mark(self.key) {
            Ok(()) => state.is_marked_unclean = true,
            Err(e) if is_resource_exhausted(&e) => {
                self.dir.record_write_error(&e);
                return Err(ProduceError::OutOfResources);
            }
            Err(e) => {
                error!(topic = %self.topic, partition = %self.key.index,
                    "cannot add the partition to the unclean partition list (the logs to recover after a crash) \
                     before writing to it; marking the data directory as failed: {e}");
                self.fail(state, &e.to_string());
                return Err(ProduceError::DirectoryFailed);
            }
        }
        Ok(())
    }

    pub(super) fn handle_append_error(&self, state: &mut State, e: AppendError) -> ProduceError {
        match e {
            AppendError::LargerThanSegment { .. } => ProduceError::LargerThanSegment,
            AppendError::ResourceExhausted(e) => {
                self.dir.record_write_error(&e);
                // This is logged at debug level because every produce request can hit the error until disk space or
                // file descriptors are available again.
                debug!(topic = %self.topic, partition = %self.key.index, "append rejected for lack of disk space or file descriptors: {e}");
                ProduceError::OutOfResources
            }
            e => {
                error!(topic = %self.topic, partition = %self.key.index, "cannot append to the log: {e}");
                self.fail(state, &e.to_string());
                ProduceError::DirectoryFailed
            }
        }
    }
}
