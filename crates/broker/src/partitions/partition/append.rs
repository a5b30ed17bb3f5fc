//! What producers bring: one batch after the other into the log, and an answer once it is held as widely as was asked for.

use std::sync::Arc;

use chronik_config::FlushMode;
use chronik_env::fs::is_shortage;
use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::Offset;
use chronik_protocol::validate::Validated;
use chronik_replication::{Acks, NotEnoughReplicas};
use chronik_storage::{AppendError, SequenceError, Verdict};
use tokio::sync::oneshot;
use tracing::{debug, error};

use super::delayed_produces::Outcome;
use super::role::Role;
use super::{Partition, State};
use crate::directory::Unwritable;
use crate::planted::{Fault, planted};

/// Why records were not appended, or not acknowledged.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ProduceError {
    #[error("the topic was deleted")]
    Deleted,
    #[error("the broker is stopping")]
    Closed,
    #[error("this broker leads the partition no more")]
    NotLeader,
    #[error("the data directory has failed; see the log")]
    DirectoryFailed,
    #[error("free disk space is below log.dirs.min.free.bytes")]
    LowSpace,
    #[error("the disk is full, or too many files are open")]
    NoRoom,
    #[error("the batch is larger than segment.bytes")]
    LargerThanSegment,
    #[error("{0}")]
    Sequence(SequenceError),
    #[error("{0}")]
    NotEnoughReplicas(NotEnoughReplicas),
    #[error("{0}, since the records were appended")]
    NotEnoughReplicasAfterAppend(NotEnoughReplicas),
}

impl ProduceError {
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            ProduceError::Deleted => ErrorCode::UnknownTopicOrPartition,
            ProduceError::Closed | ProduceError::NotLeader => ErrorCode::NotLeaderOrFollower,
            ProduceError::DirectoryFailed | ProduceError::LowSpace | ProduceError::NoRoom => {
                ErrorCode::KafkaStorageError
            }
            ProduceError::LargerThanSegment => ErrorCode::RecordListTooLarge,
            ProduceError::Sequence(SequenceError::OutOfOrder { .. }) => ErrorCode::OutOfOrderSequenceNumber,
            ProduceError::Sequence(SequenceError::StaleEpoch { .. }) => ErrorCode::InvalidProducerEpoch,
            ProduceError::NotEnoughReplicas(_) => ErrorCode::NotEnoughReplicas,
            ProduceError::NotEnoughReplicasAfterAppend(_) => ErrorCode::NotEnoughReplicasAfterAppend,
        }
    }
}

impl From<Unwritable> for ProduceError {
    fn from(why: Unwritable) -> Self {
        match why {
            Unwritable::Failed => ProduceError::DirectoryFailed,
            Unwritable::LowSpace => ProduceError::LowSpace,
        }
    }
}

/// Records that are in the log.
pub(crate) struct Appended {
    pub(crate) base_offset: Offset,
    /// -1 under CreateTime.
    pub(crate) log_append_time_ms: i64,
    pub(crate) log_start_offset: Offset,
    /// Resolves when the records are held as widely as was asked for; `None` when they already are.
    pub(crate) ack: Option<oneshot::Receiver<Outcome>>,
}

impl State {
    /// Whether records that end at `end` may be acknowledged. Where an acknowledgement means the disk, what was only in the page
    /// cache when the mode changed counts as little as what came since.
    fn acknowledges(&self, acks: Acks, end: Offset) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let durable =
            acks == Acks::None || self.config.flush_mode == FlushMode::Async || self.log.synced_offset() >= end;
        durable && leader.acknowledges(acks, end)
    }

    /// Answers the producers whose records may be acknowledged by now.
    pub(super) fn acknowledge(&mut self) {
        let mut produces = std::mem::take(&mut self.produces);
        let check = |acks| match &self.role {
            Role::Leader(leader) => leader.check_in_sync(acks).map_err(ProduceError::NotEnoughReplicasAfterAppend),
            Role::Follower(_) => Err(ProduceError::NotLeader),
        };
        produces.complete(|acks, end| self.acknowledges(acks, end), check);
        self.produces = produces;
    }
}

impl Partition {
    /// Appends one validated batch. Returns at once; durability is awaited through [`Appended::ack`].
    pub(crate) fn append(
        self: &Arc<Self>,
        batch: Validated,
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, ProduceError> {
        self.dir.check_writable()?;
        let mut state = self.state.lock();
        if let Some(refusal) = &state.refusal {
            return Err(refusal.clone());
        }
        let Role::Leader(leader) = &state.role else { return Err(ProduceError::NotLeader) };
        leader.check_in_sync(acks).map_err(ProduceError::NotEnoughReplicas)?;
        let leader_epoch = leader.epoch();
        let knows_producers = !planted(Fault::ProducersUnknownToNewLeader) || state.log.latest_epoch() == leader_epoch;
        if knows_producers
            && let Verdict::Duplicate { base_offset, timestamp } =
                state.log.producers().check(&batch.header, now_ms).map_err(ProduceError::Sequence)?
        {
            return Ok(self.duplicate(&mut state, base_offset, timestamp, &batch, acks));
        }
        self.mark_unclean(&mut state)?;
        let mut header = batch.header;
        header.base_offset = state.log.log_end_offset();
        header.partition_leader_epoch = leader_epoch;
        if let Err(e) = state.log.append(&header, &batch.body, now_ms) {
            return Err(self.append_failed(&mut state, e));
        }
        state.append_times.note(header.base_offset, now_ms);
        let end = state.log.log_end_offset();
        if let Role::Leader(leader) = &mut state.role {
            leader.appended(end);
        }
        self.count_appended(&mut state, end, HEADER_LEN + batch.body.len());
        if matches!(&state.role, Role::Leader(leader) if leader.followers().next().is_some()) {
            // They fetch while this broker syncs.
            self.watches.tell();
        }
        let ack = self.acknowledge_later(&mut state, end, acks);
        Ok(Appended {
            base_offset: header.base_offset,
            log_append_time_ms: batch.log_append_time_ms,
            log_start_offset: state.log.log_start_offset(),
            ack,
        })
    }

    /// A retry of a batch that is already in the log is answered as the first try would have been, once that is as durable.
    fn duplicate(
        self: &Arc<Self>,
        state: &mut State,
        base_offset: Offset,
        timestamp: i64,
        batch: &Validated,
        acks: Acks,
    ) -> Appended {
        let end = base_offset + i64::from(batch.header.last_offset_delta) + 1;
        let log_append_time_ms = if batch.log_append_time_ms < 0 { -1 } else { timestamp };
        let ack = self.acknowledge_later(state, end, acks);
        Appended { base_offset, log_append_time_ms, log_start_offset: state.log.log_start_offset(), ack }
    }

    fn acknowledge_later(
        self: &Arc<Self>,
        state: &mut State,
        end: Offset,
        acks: Acks,
    ) -> Option<oneshot::Receiver<Outcome>> {
        if state.config.flush_mode == FlushMode::Async {
            self.held(state, end);
            if state.log.should_sync() {
                self.sync_soon(state);
            }
        }
        let ack = (!state.acknowledges(acks, end)).then(|| state.produces.wait(acks, end));
        if state.awaits_sync() {
            self.sync_soon(state);
        }
        ack
    }

    /// Before the log is written to: a crash from now on leaves it in need of recovery.
    pub(super) fn mark_unclean(&self, state: &mut State) -> Result<(), ProduceError> {
        if state.marked {
            return Ok(());
        }
        if !self.dir.check_in_place() {
            state.produces.refuse(&ProduceError::DirectoryFailed);
            return Err(ProduceError::DirectoryFailed);
        }
        match self.dir.unclean().mark(self.key) {
            Ok(()) => state.marked = true,
            Err(e) if is_shortage(&e) => {
                self.dir.refused(&e);
                return Err(ProduceError::NoRoom);
            }
            Err(e) => {
                error!(topic = %self.topic, partition = self.key.index, "cannot mark the partition as written to: {e}");
                self.fail(state, &e.to_string());
                return Err(ProduceError::DirectoryFailed);
            }
        }
        Ok(())
    }

    pub(super) fn append_failed(&self, state: &mut State, e: AppendError) -> ProduceError {
        match e {
            AppendError::LargerThanSegment { .. } => ProduceError::LargerThanSegment,
            AppendError::NoRoom(e) => {
                self.dir.refused(&e);
                // Every produce may meet it until there is room.
                debug!(topic = %self.topic, partition = self.key.index, "refused: {e}");
                ProduceError::NoRoom
            }
            e => {
                error!(topic = %self.topic, partition = self.key.index, "append failed: {e}");
                self.fail(state, &e.to_string());
                ProduceError::DirectoryFailed
            }
        }
    }
}
