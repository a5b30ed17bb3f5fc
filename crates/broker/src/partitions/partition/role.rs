//! This broker's role for a partition: leader or follower. A role lasts for one leader epoch. It decides the high
//! watermark and when produce requests are acknowledged, and writes no records.

use chronik_config::FlushMode;
use chronik_protocol::batch::batch_headers;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{
    Acks, AlterPartition, Assignment, Condition, EpochEnd, FetchPosition, FetchReply, Follower, FollowerAction, Leader,
    LeaderOffsets, Registration, ReplicaFetch, ReplicaFetchError, ReplicaHealth,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::delayed_produces::{AckResult, DelayedProduces};
use super::durable_log::DurableLog;
use super::{LeaderResponse, ProduceError};

pub(crate) struct ReplicaRole {
    role: Role,
    /// The highest partition epoch that has been applied.
    partition_epoch: i32,
    /// Whether the partition has a replica on another broker, including one that a reassignment is adding.
    has_other_replicas: bool,
    /// Only a leader has waiting produce requests.
    produces: DelayedProduces,
    /// The end of the records that this replica may have acknowledged without waiting for followers.
    locally_acked_end: Offset,
    /// When this replica last prepared a fetch in the current leader epoch. After a recent fetch, the leader may be
    /// about to add the replica to the ISR.
    last_fetch_at: Option<Instant>,
    /// The last logged error from applying a Fetch response. It suppresses duplicate warnings, because the fetch is
    /// retried many times per second.
    last_follower_error: Option<String>,
}

enum Role {
    Leader(Leader),
    /// The follower role. It also applies if the replica is no longer assigned to this broker, in which case it does
    /// not fetch and its log is eventually closed.
    Follower(Follower),
}

impl ReplicaRole {
    /// Records a follower's fetch on the leader. The fetch offset acknowledges all earlier records and may advance the
    /// high watermark.
    pub(crate) fn record_follower_fetch(
        &mut self,
        log: &DurableLog,
        fetch: &ReplicaFetch,
        registered: Registration,
        now_ms: i64,
    ) -> Result<(), ErrorCode> {
        let Role::Leader(leader) = &mut self.role else { return Err(ErrorCode::NotLeaderOrFollower) };
        let epoch = leader.epoch();
        let end_offset = leader.log_end_offset();
        // The current epoch is not in the log's epoch cache until it has a record.
        let epoch_end = |requested_epoch| match requested_epoch == epoch {
            true => EpochEnd { epoch, end_offset },
            false => epoch_end(log, requested_epoch),
        };
        match leader.on_fetch(fetch, registered, log.log_start_offset(), epoch_end, now_ms) {
            // The fetch handler detects and reports a divergence or an out-of-range offset when it reads the log.
            Ok(_) | Err(ReplicaFetchError::OutOfRange(_)) => Ok(()),
            Err(error) => Err(error.code()),
        }
    }

    /// Returns the preferred read replica for a consumer in `rack` (KIP-392), or `None` if this broker is not the
    /// leader or `offset` is below the log start offset.
    pub(crate) fn read_replica<'a>(
        &self,
        log: &DurableLog,
        rack: &str,
        rack_of: impl Fn(BrokerId) -> Option<&'a str>,
        offset: Offset,
    ) -> Option<BrokerId> {
        let Role::Leader(leader) = &self.role else { return None };
        (offset >= log.log_start_offset()).then(|| leader.preferred_read_replica(rack, rack_of, offset))
    }

    /// Returns the largest leader epoch that is at most `epoch`, and its end offset (KIP-320), or (-1, -1) if there is
    /// none. The current epoch is found even if it has no records yet.
    pub(crate) fn end_offset_for_epoch(&self, log: &DurableLog, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        match &self.role {
            Role::Leader(leader) if leader.epoch() == epoch => (epoch, leader.log_end_offset()),
            _ => log.end_offset_for_epoch(epoch),
        }
    }

    /// Returns the ISR change to request from the controller, or `None` if none is needed. Brokers for which
    /// `is_fenced` returns true cannot join the ISR.
    pub(crate) fn propose_isr_change(
        &mut self,
        is_fenced: impl Fn(BrokerId) -> bool,
        now_ms: i64,
        max_lag_ms: i64,
    ) -> Option<AlterPartition> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let fenced: Vec<_> = leader.followers().filter(|id| is_fenced(*id)).collect();
        for id in fenced {
            leader.on_broker_inactive(id);
        }
        leader.expire_idle_followers(now_ms, max_lag_ms);
        leader.maybe_alter_isr(now_ms, max_lag_ms)
    }

    /// Handles the controller's response to an AlterPartition request.
    pub(crate) fn handle_alter_isr_response(&mut self, change: &AlterPartition, error_code: ErrorCode) {
        if let Role::Leader(leader) = &mut self.role {
            leader.on_alter_isr_response(change, error_code);
        }
    }

    /// Creates the role that `metadata` assigns to `node_id`. `high_watermark` is the last high watermark that this
    /// replica knew.
    pub(super) fn new(
        node_id: BrokerId,
        metadata: &chronik_metadata::Partition,
        log: &mut DurableLog,
        high_watermark: Offset,
        now_ms: i64,
    ) -> Self {
        let state = log.state();
        let role = if metadata.leader == node_id {
            log.assign_epoch(metadata.leader_epoch);
            let min_isr = MinIsr(log.config().min_insync_replicas);
            Role::Leader(Leader::new(node_id, &assignment(metadata), &state, high_watermark, min_isr, now_ms))
        } else {
            Role::Follower(Follower::new(metadata.leader_epoch, &state, high_watermark))
        };
        ReplicaRole {
            role,
            partition_epoch: metadata.partition_epoch,
            has_other_replicas: metadata.replicas() != [node_id],
            produces: DelayedProduces::default(),
            locally_acked_end: state.end,
            last_fetch_at: None,
            last_follower_error: None,
        }
    }

    /// Applies the partition's metadata, and returns whether it starts a new leader epoch.
    pub(super) fn apply_metadata(
        &mut self,
        node_id: BrokerId,
        metadata: &chronik_metadata::Partition,
        log: &mut DurableLog,
        now_ms: i64,
    ) -> bool {
        self.partition_epoch = self.partition_epoch.max(metadata.partition_epoch);
        if metadata.leader_epoch <= self.epoch() {
            if let Role::Leader(leader) = &mut self.role {
                let members_before = leader.in_sync().len();
                leader.apply(&assignment(metadata), now_ms);
                log.log_dir().metrics().record_isr_change(members_before, leader.in_sync().len());
            }
            return false;
        }

        let mut next = ReplicaRole::new(node_id, metadata, log, self.high_watermark(), now_ms);
        if let (Role::Leader(leader), Role::Leader(previous)) = (&mut next.role, &self.role) {
            leader.continue_from(previous);
        }
        self.role = next.role;
        // Every change of the replica set starts a new leader epoch.
        self.has_other_replicas = next.has_other_replicas;
        self.last_fetch_at = None;
        true
    }

    pub(super) fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub(super) fn has_followers(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.followers().next().is_some())
    }

    pub(super) fn has_other_replicas(&self) -> bool {
        self.has_other_replicas
    }

    pub(super) fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    pub(super) fn locally_acked_end(&self) -> Offset {
        self.locally_acked_end
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        match &self.role {
            Role::Leader(leader) => leader.epoch(),
            Role::Follower(follower) => follower.epoch(),
        }
    }

    pub(super) fn high_watermark(&self) -> Offset {
        match &self.role {
            Role::Leader(leader) => leader.high_watermark(),
            Role::Follower(follower) => follower.high_watermark(),
        }
    }

    /// Returns the offset that the high watermark must reach before it is current. A follower's never is.
    pub(super) fn earlier_high_watermark_bound(&self) -> Offset {
        match &self.role {
            Role::Leader(leader) => leader.earlier_high_watermark_bound(),
            Role::Follower(_) => Offset::MAX,
        }
    }

    pub(super) fn add_conditions(&self, health: ReplicaHealth) -> ReplicaHealth {
        health
            .with(Condition::Leading, self.is_leader())
            .with(Condition::Fetched, self.last_fetch_at.is_some())
            .with(Condition::Replicated, self.has_other_replicas)
    }

    /// Raises the high watermark to a new log start offset.
    pub(super) fn on_log_start(&mut self, log_start: Offset) {
        match &mut self.role {
            Role::Leader(leader) => leader.on_log_start(log_start),
            Role::Follower(follower) => follower.on_log_start(log_start),
        };
    }

    pub(super) fn set_min_insync_replicas(&mut self, min_insync_replicas: MinIsr) {
        if let Role::Leader(leader) = &mut self.role {
            leader.set_min_insync_replicas(min_insync_replicas);
        }
    }

    /// Checks that this replica is a leader with enough in-sync replicas for `acks`.
    pub(super) fn check_leads(&self, acks: Acks) -> Result<(), ProduceError> {
        let Role::Leader(leader) = &self.role else { return Err(ProduceError::NotLeader) };
        leader.check_in_sync(acks).map_err(ProduceError::NotEnoughReplicas)
    }

    /// Records the leader's log end offset. With `flush.mode=async`, appended records count as flushed.
    pub(super) fn on_leader_append(&mut self, log: &DurableLog) {
        let Role::Leader(leader) = &mut self.role else { unreachable!("only a leader assigns leader epochs") };
        let end = log.log_end_offset();
        if end != leader.log_end_offset() {
            leader.on_append(end);
        }
        if log.config().flush_mode == FlushMode::Async {
            leader.on_flush(end);
        }
    }

    /// Records on a leader that the local log is flushed up to `end`, which may advance the high watermark.
    pub(super) fn on_flush(&mut self, end: Offset) {
        if let Role::Leader(leader) = &mut self.role {
            leader.on_flush(end.min(leader.log_end_offset()));
        }
    }

    /// Returns a receiver that completes when the records below `end` meet `acks`, or `None` if they already do.
    pub(super) fn await_ack(
        &mut self,
        log: &DurableLog,
        acks: Acks,
        end: Offset,
    ) -> Option<oneshot::Receiver<AckResult>> {
        let Role::Leader(leader) = &self.role else {
            assert!(acks == Acks::None, "a follower acknowledges records only by fetching");
            return None;
        };
        if acks != Acks::All {
            self.locally_acked_end = self.locally_acked_end.max(end);
        }
        (!can_acknowledge(leader, log, acks, end)).then(|| self.produces.wait(acks, end))
    }

    /// Completes the waiting produce requests whose outcome is known.
    pub(super) fn complete_produces(&mut self, log: &DurableLog) {
        match (&self.role, log.ack_error()) {
            (_, Some(error)) => self.produces.fail_all(error),
            // The new leader may not have their records.
            (Role::Follower(_), None) => self.produces.fail_all(&ProduceError::NotLeader),
            (Role::Leader(leader), None) => self.produces.complete(
                |acks, end| can_acknowledge(leader, log, acks, end),
                |acks| leader.check_in_sync(acks).map_err(ProduceError::NotEnoughReplicasAfterAppend),
            ),
        }
    }

    /// Returns the position for a follower's next fetch, or `None` if it must not fetch now.
    pub(super) fn next_fetch(&mut self, log: &DurableLog) -> Option<FetchPosition> {
        let Role::Follower(follower) = &self.role else { return None };
        let position = follower.next_fetch(&log.state())?;
        self.last_fetch_at = Some(Instant::now());
        Some(position)
    }

    /// Returns what to do about the response to the fetch at `position`. `leader_start` is the leader's log start
    /// offset, as far as the metadata confirms it.
    pub(super) fn on_response(
        &mut self,
        log: &DurableLog,
        position: &FetchPosition,
        response: &LeaderResponse<'_>,
        leader_start: Offset,
    ) -> FollowerAction {
        let Role::Follower(follower) = &mut self.role else { return FollowerAction::BackOff };
        let LeaderOffsets { log_start, high_watermark } = response.offsets;
        if response.result == FetchReply::Failed(ErrorCode::OffsetOutOfRange) && high_watermark >= 0 {
            // The high watermark can stand in for the leader's log end offset. If this log has records and ends beyond
            // the leader's, the response has a diverging epoch instead, so this truncates only a log without records.
            return follower.on_out_of_range(position, leader_start, high_watermark.max(log_start), &log.state());
        }
        follower.on_fetch_reply(position, response.result, &log.state(), |epoch| epoch_end(log, epoch))
    }

    /// See [`Follower::check_outdated`].
    pub(super) fn check_outdated(&mut self, log: &DurableLog, clean_offset: Option<Offset>) -> bool {
        self.follower().check_outdated(clean_offset, &log.state())
    }

    /// Rejects fetched batches from a leader epoch newer than this replica's. With such a batch in its log, the replica
    /// would wait for the cluster metadata to reach that epoch, which may never happen.
    pub(super) fn check_epochs(&self, records: &[u8]) -> Result<(), ProduceError> {
        let ahead = batch_headers(records).find(|batch| batch.partition_leader_epoch > self.epoch());
        ahead.map_or(Ok(()), |batch| Err(ProduceError::EpochAhead(batch.base_offset)))
    }

    /// Adopts the leader's high watermark, and returns the new log start offset if there is one.
    pub(super) fn on_follower_append(&mut self, log: &DurableLog, leader: LeaderOffsets) -> Option<Offset> {
        self.follower().on_append(leader, &log.state()).log_start
    }

    pub(super) fn on_truncate(&mut self, log: &DurableLog) {
        self.locally_acked_end = self.locally_acked_end.min(log.log_end_offset());
        self.follower().on_truncate(&log.state());
    }

    /// Remembers the outcome of a Fetch response, and returns whether it differs from the previous one.
    pub(super) fn set_follower_error(&mut self, error: Option<String>) -> bool {
        std::mem::replace(&mut self.last_follower_error, error) != self.last_follower_error
    }

    /// Returns whether this is a follower that cannot be elected and is not about to join the ISR.
    pub(super) fn can_discard(
        &self,
        node_id: BrokerId,
        metadata: &chronik_metadata::Partition,
        max_lag_ms: i64,
    ) -> bool {
        let Role::Follower(follower) = &self.role else { return false };
        let since_fetch_ms = self.last_fetch_at.map(|at| at.elapsed().as_millis() as i64);
        follower.can_discard(node_id, metadata.leader, &assignment(metadata), since_fetch_ms, max_lag_ms)
            && !metadata.elr().contains(&node_id)
    }

    fn follower(&mut self) -> &mut Follower {
        let Role::Follower(follower) = &mut self.role else { unreachable!("a leader never replicates or truncates") };
        follower
    }
}

/// Returns whether the records below `end` can be acknowledged. With `flush.mode=sync` they must be fsynced, even if
/// they were appended while the mode was `async`.
fn can_acknowledge(leader: &Leader, log: &DurableLog, acks: Acks, end: Offset) -> bool {
    let is_durable = acks == Acks::None || log.config().flush_mode == FlushMode::Async || log.durable_offset() >= end;
    is_durable && leader.can_acknowledge(acks, end)
}

fn epoch_end(log: &DurableLog, epoch: LeaderEpoch) -> EpochEnd {
    let (epoch, end_offset) = log.end_offset_for_epoch(epoch);
    EpochEnd { epoch, end_offset }
}

fn assignment(metadata: &chronik_metadata::Partition) -> Assignment<'_> {
    Assignment {
        leader_epoch: metadata.leader_epoch,
        partition_epoch: metadata.partition_epoch,
        replicas: metadata.replicas(),
        replication_factor: metadata.replication_factor(),
        isr: metadata.isr(),
    }
}
