//! A simulated broker with one replica, which carries out the actions of `Leader` and `Follower`. Most injected faults
//! are implemented here.

use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{Acks, FetchPosition, FetchReply, Follower, FollowerAction, Leader, LeaderOffsets};

use super::Fault;
use super::controller::Image;
use super::log::{Log, Record};

/// The simulated `replica.lag.time.max.ms`.
pub const MAX_LAG_MS: i64 = 300;

pub enum Role {
    None,
    Leading(Leader),
    Following { leader: BrokerId, follower: Follower },
}

/// An `acks=all` produce request that is waiting for the high watermark.
pub struct PendingProduce {
    pub offset: Offset,
    pub record: Record,
}

pub struct Node {
    pub id: BrokerId,
    pub up: bool,
    /// The number of times this broker has restarted. Messages sent to it before its latest restart are dropped.
    pub process: u32,
    pub broker_epoch: i64,
    /// The position, in the controller's list of metadata images, of the first one that contains this broker process's
    /// registration. Until it has applied that image, the broker neither leads nor deletes its replica.
    pub registered_at: usize,
    /// The position, in the controller's list of metadata images, of the latest one that the broker has applied.
    pub image_index: usize,
    pub log: Log,
    pub high_watermark: Offset,
    /// The checkpointed high watermark, which survives a crash.
    pub checkpoint: Offset,
    pub role: Role,
    pub pending_produces: Vec<PendingProduce>,
    fault: Option<Fault>,
}

impl Node {
    pub fn new(id: BrokerId, fault: Option<Fault>) -> Self {
        Node {
            id,
            up: true,
            process: 0,
            broker_epoch: i64::from(id.0),
            registered_at: 0,
            image_index: 0,
            log: Log::default(),
            high_watermark: Offset(0),
            checkpoint: Offset(0),
            role: Role::None,
            pending_produces: Vec::new(),
            fault,
        }
    }

    pub fn has_fault(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    /// Returns whether the broker has applied its own registration.
    fn is_registered(&self) -> bool {
        self.image_index >= self.registered_at
    }

    /// Applies a metadata image. A broker that is no longer a replica keeps following until its log is deleted.
    pub fn apply_image(&mut self, image: &Image, min_insync_replicas: MinIsr, now_ms: i64) {
        let is_registered = self.is_registered();
        if !self.has_fault(Fault::LogStartRegresses) {
            self.delete_before(image.log_start);
        }
        if image.leader == Some(self.id) {
            match &mut self.role {
                Role::Leading(leader) if leader.epoch() == image.leader_epoch => {
                    leader.apply(&image.assignment(), now_ms);
                }
                _ if is_registered => self.become_leader(image, min_insync_replicas, now_ms),
                _ => self.resign(),
            }
        } else if let Some(leader) = image.leader {
            if !matches!(&self.role, Role::Following { follower, .. } if follower.epoch() == image.leader_epoch) {
                self.become_follower(leader, image.leader_epoch);
            }
        } else {
            self.resign();
        }
        self.update_high_watermark();
    }

    /// Advances the log start offset. A log that ends below `offset` is reset to start there, because new records would
    /// otherwise get offsets that are already deleted.
    fn delete_before(&mut self, offset: Offset) {
        if offset <= self.log.end() {
            return self.log.advance_start(offset);
        }
        self.log.reset(offset);
        if let Role::Following { follower, .. } = &mut self.role {
            follower.on_truncate(&self.log.state());
        }
    }

    /// Deletes the local replica after the partition has been reassigned to other brokers.
    pub fn remove_replica(&mut self) {
        self.resign();
        if self.is_registered() {
            (self.log, self.high_watermark, self.checkpoint) = (Log::default(), Offset(0), Offset(0));
        }
    }

    fn resign(&mut self) {
        self.role = Role::None;
        self.pending_produces.clear();
    }

    fn become_leader(&mut self, image: &Image, min_insync_replicas: MinIsr, now_ms: i64) {
        self.resign();
        let mut log = self.log.state();
        if self.has_fault(Fault::JoinsBelowTheEpochStart) {
            (log.end, log.flushed) = (self.high_watermark, self.high_watermark);
        }
        let mut leader =
            Leader::new(self.id, &image.assignment(), &log, self.high_watermark, min_insync_replicas, now_ms);
        leader.on_append(self.log.end());
        leader.on_flush(self.log.flushed);
        self.role = Role::Leading(leader);
    }

    fn become_follower(&mut self, leader: BrokerId, epoch: LeaderEpoch) {
        self.resign();
        if self.has_fault(Fault::TruncatesToTheHighWatermark) {
            self.log.truncate(self.high_watermark.max(self.log.start));
        }
        let follower = Follower::new(epoch, &self.log.state(), self.high_watermark);
        self.role = Role::Following { leader, follower };
    }

    /// Copies the high watermark from the current leader or follower state.
    pub fn update_high_watermark(&mut self) {
        self.high_watermark = match &self.role {
            Role::None => self.high_watermark,
            Role::Leading(leader) => leader.high_watermark(),
            Role::Following { follower, .. } => follower.high_watermark(),
        };
    }

    /// Appends a record if this broker is the leader and the ISR is large enough for `acks`.
    pub fn produce(&mut self, value: u32, acks: Acks) {
        let Role::Leading(leader) = &mut self.role else { return };
        if leader.check_in_sync(acks).is_err() {
            return;
        }
        let (offset, record) = (self.log.end(), Record { epoch: leader.epoch(), value });
        self.log.records.push(record);
        leader.on_append(self.log.end());
        if acks == Acks::All {
            self.pending_produces.push(PendingProduce { offset, record });
        }
        if self.has_fault(Fault::LeaderCountsUnflushed)
            && let Role::Leading(leader) = &mut self.role
        {
            leader.on_flush(self.log.end());
        }
        self.update_high_watermark();
    }

    /// Removes and returns the pending produce requests that can be acknowledged.
    pub fn take_acknowledged(&mut self) -> Vec<PendingProduce> {
        let Role::Leading(leader) = &self.role else { return Vec::new() };
        let count = self
            .pending_produces
            .iter()
            .take_while(|pending| leader.can_acknowledge(Acks::All, pending.offset + 1))
            .count();
        self.pending_produces.drain(..count).collect()
    }

    pub fn sync(&mut self) {
        self.log.flushed = self.log.end();
        if let Role::Leading(leader) = &mut self.role {
            leader.on_flush(self.log.flushed);
        }
        self.update_high_watermark();
    }

    pub fn next_fetch(&self) -> Option<(BrokerId, FetchPosition)> {
        let Role::Following { leader, follower } = &self.role else { return None };
        let mut log = self.log.state();
        if self.has_fault(Fault::FetchesBeforeFlush) {
            log.flushed = log.end;
        }
        let mut position = follower.next_fetch(&log)?;
        if self.has_fault(Fault::TruncatesToTheHighWatermark) || self.has_fault(Fault::PositionWithoutEpoch) {
            position.last_fetched_epoch = LeaderEpoch::UNKNOWN;
        }
        Some((*leader, position))
    }

    /// Handles a fetch response and returns the action that was taken.
    pub fn on_fetch_reply(
        &mut self,
        request: &FetchPosition,
        reply: FetchReply,
        records: &[Record],
        leader: LeaderOffsets,
    ) -> FollowerAction {
        let mut log = self.log.state();
        let mut request = *request;
        if self.has_fault(Fault::FetchesBeforeFlush) {
            log.flushed = log.end;
        }
        if self.has_fault(Fault::TruncatesToTheHighWatermark) || self.has_fault(Fault::PositionWithoutEpoch) {
            request.last_fetched_epoch = log.last_epoch;
        }
        let ignores_local_epochs = self.has_fault(Fault::IgnoresLocalEpochEnd);
        let Role::Following { follower, .. } = &mut self.role else { return FollowerAction::Ignore };
        let action = follower.on_fetch_reply(&request, reply, &log, |epoch| match ignores_local_epochs {
            true => chronik_replication::EpochEnd { epoch, end_offset: log.end },
            false => self.log.epoch_end(epoch, follower_epoch(&log)),
        });
        if action == (FollowerAction::Append { start_at: None }) {
            self.log.records.extend(records);
            let changes = follower.on_append(leader, &self.log.state());
            if let Some(start) = changes.log_start.filter(|_| self.fault != Some(Fault::LogStartRegresses)) {
                self.log.advance_start(start);
            }
        }
        self.apply_action(&action);
        action
    }

    pub fn on_out_of_range(
        &mut self,
        request: &FetchPosition,
        leader_start: Offset,
        leader_end: Offset,
    ) -> FollowerAction {
        let Role::Following { follower, .. } = &mut self.role else { return FollowerAction::Ignore };
        let action = follower.on_out_of_range(request, leader_start, leader_end, &self.log.state());
        self.apply_action(&action);
        action
    }

    fn apply_action(&mut self, action: &FollowerAction) {
        match action {
            FollowerAction::Truncate { to, .. } => self.log.truncate(*to),
            FollowerAction::Reset { at, .. } => self.log.reset(*at),
            _ => {}
        }
        if let Role::Following { follower, .. } = &mut self.role
            && matches!(action, FollowerAction::Truncate { .. } | FollowerAction::Reset { .. })
        {
            follower.on_truncate(&self.log.state());
        }
        self.update_high_watermark();
    }

    /// Crashes the broker. Up to `kept` unflushed records survive.
    pub fn crash(&mut self, kept: i64) {
        self.up = false;
        self.resign();
        let end = (self.log.flushed + kept).min(self.log.end()).max(self.log.start);
        self.log.truncate(end);
        self.log.flushed = end;
        self.high_watermark = self.checkpoint.min(end).max(self.log.start);
    }

    pub fn lose_disk(&mut self) {
        (self.log, self.high_watermark, self.checkpoint) = (Log::default(), Offset(0), Offset(0));
    }
}

/// Returns the follower's latest epoch. A follower's log only knows an epoch once it has a record from that epoch.
fn follower_epoch(log: &chronik_replication::LogState) -> LeaderEpoch {
    log.last_epoch
}
