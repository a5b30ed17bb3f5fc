//! This broker's role for a partition: leader or follower. A role lasts for one leader epoch.

use std::sync::atomic::Ordering;

use chronik_config::{FlushMode, TopicConfig};
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{Assignment, Follower, Leader, LogState};
use chronik_storage::Log;

use super::{Partition, ProduceError, State};

pub(super) enum Role {
    Leader(Leader),
    /// The follower role. It also applies if the replica is no longer assigned to this broker, in which case it does
    /// not fetch and its log is eventually closed.
    Follower(Follower),
}

impl Role {
    /// Creates the role that `metadata` assigns to `node_id`. `high_watermark` is the last high watermark that this
    /// replica knew.
    pub(super) fn new(
        node_id: BrokerId,
        metadata: &chronik_metadata::Partition,
        log: &mut Log,
        high_watermark: Offset,
        config: &TopicConfig,
        now_ms: i64,
    ) -> Self {
        let state = log_state(log, config);
        if metadata.leader != node_id {
            return Role::Follower(Follower::new(metadata.leader_epoch, &state, high_watermark));
        }
        log.assign_epoch(metadata.leader_epoch);
        let min_insync_replicas = MinIsr(config.min_insync_replicas);
        Role::Leader(Leader::new(node_id, &assignment(metadata), &state, high_watermark, min_insync_replicas, now_ms))
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        match self {
            Role::Leader(leader) => leader.epoch(),
            Role::Follower(follower) => follower.epoch(),
        }
    }

    pub(super) fn high_watermark(&self) -> Offset {
        match self {
            Role::Leader(leader) => leader.high_watermark(),
            Role::Follower(follower) => follower.high_watermark(),
        }
    }

    /// Returns the offset that the high watermark must reach before it is current. A follower's never is.
    pub(super) fn earlier_high_watermark_bound(&self) -> Offset {
        match self {
            Role::Leader(leader) => leader.earlier_high_watermark_bound(),
            Role::Follower(_) => Offset::MAX,
        }
    }

    /// Raises the high watermark to a new log start offset, and returns whether it advanced.
    pub(super) fn on_log_start(&mut self, log_start: Offset) -> bool {
        match self {
            Role::Leader(leader) => leader.on_log_start(log_start),
            Role::Follower(follower) => follower.on_log_start(log_start),
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        matches!(self, Role::Leader(_))
    }
}

pub(super) fn assignment(metadata: &chronik_metadata::Partition) -> Assignment<'_> {
    Assignment {
        leader_epoch: metadata.leader_epoch,
        partition_epoch: metadata.partition_epoch,
        replicas: metadata.replicas(),
        replication_factor: metadata.replication_factor(),
        isr: metadata.isr(),
    }
}

pub(super) fn log_state(log: &Log, config: &TopicConfig) -> LogState {
    let end = log.log_end_offset();
    // A failed truncation can leave the other offsets above the log end offset.
    let flushed = if config.flush_mode == FlushMode::Async { end } else { log.durable_offset().min(end) };
    LogState { start: log.log_start_offset().min(end), end, flushed, last_epoch: log.latest_epoch() }
}

impl Partition {
    /// Returns whether this broker leads the partition according to the last applied metadata.
    pub(crate) fn is_leader(&self) -> bool {
        self.is_leader.load(Ordering::Acquire)
    }

    /// Returns the highest partition epoch that has been applied to this replica.
    pub(crate) fn partition_epoch(&self) -> i32 {
        self.partition_epoch.load(Ordering::Acquire)
    }

    /// Applies the partition's leader, leader epoch, replicas and ISR from the metadata. State with an older epoch is
    /// ignored.
    pub(crate) fn apply_metadata(&self, node_id: BrokerId, metadata: &chronik_metadata::Partition, now_ms: i64) {
        let mut state = self.state.lock();
        self.partition_epoch.fetch_max(metadata.partition_epoch, Ordering::AcqRel);
        if metadata.leader_epoch > state.role.epoch() {
            self.change_role(&mut state, node_id, metadata, now_ms);
        } else if let Role::Leader(leader) = &mut state.role {
            let members_before = leader.in_sync().len();
            let hwm_advanced = leader.apply(&assignment(metadata), now_ms);
            self.metrics.record_isr_change(members_before, leader.in_sync().len());
            self.on_progress(&mut state, hwm_advanced);
        }
    }

    fn change_role(&self, state: &mut State, node_id: BrokerId, metadata: &chronik_metadata::Partition, now_ms: i64) {
        let high_watermark = state.role.high_watermark();
        let mut role = Role::new(node_id, metadata, &mut state.log, high_watermark, &state.config, now_ms);
        if let (Role::Leader(leader), Role::Leader(previous)) = (&mut role, &state.role) {
            leader.continue_from(previous);
        }
        state.role = role;
        self.earlier_high_watermark_bound.store(state.role.earlier_high_watermark_bound(), Ordering::Release);
        // Every change of the replica set starts a new leader epoch.
        (state.has_other_replicas, state.last_fetch_at) = (metadata.replicas() != [node_id], None);
        self.publish_removal_offset(state);
        self.is_leader.store(state.role.is_leader(), Ordering::Release);
        self.leader_epoch.store(state.role.epoch().0, Ordering::Release);
        if !state.role.is_leader() {
            // Waiting produce requests fail, because the new leader may not have their records.
            state.produces.fail_all(&ProduceError::NotLeader);
        }
        let hwm_advanced = state.role.high_watermark() > high_watermark;
        self.on_progress(state, hwm_advanced);
        // Waiting fetches are woken so that they report the new leader or leader epoch.
        self.watches.notify();
    }
}
