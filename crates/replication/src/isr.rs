//! ISR management on the leader: the committed ISR from the metadata image, and AlterPartition requests to change it
//! (KIP-497).
//!
//! Only the committed ISR counts toward `min.insync.replicas`. While a change is pending, the high watermark waits for
//! the members of both the committed and the proposed ISR, because the next leader could be elected from either.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch};

use crate::leader::Leader;
use crate::replica::Replica;

/// The state of a partition in the metadata image, as needed for replication.
#[derive(Clone, Copy, Debug)]
pub struct Assignment<'a> {
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which increases whenever the leader, the replicas or the ISR change.
    pub partition_epoch: i32,
    /// The brokers that are assigned a replica.
    pub replicas: &'a [BrokerId],
    /// The replication factor, excluding replicas that a reassignment is still adding. The effective
    /// `min.insync.replicas` never exceeds it.
    pub replication_factor: usize,
    /// The in-sync replicas, which are a subset of `replicas` that includes the leader.
    pub isr: &'a [BrokerId],
}

/// A leader's request to the controller to change the ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartition {
    /// The epoch of the requesting leader.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the request is based on. The controller rejects the request if the partition epoch has
    /// changed.
    pub partition_epoch: i32,
    /// The proposed ISR, including the leader, in ascending order of broker ID.
    pub isr: Vec<IsrMember>,
}

/// A member of a proposed ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsrMember {
    /// The member's broker ID.
    pub broker: BrokerId,
    /// The broker epoch in the member's last fetch, which the controller validates (KIP-903). -1 for the leader, and
    /// for a follower that has not fetched in this leader epoch.
    pub broker_epoch: i64,
}

/// The state of the leader's pending ISR change.
#[derive(Clone, Debug, Default)]
pub(crate) enum IsrChange {
    #[default]
    None,
    InFlight(AlterPartition),
    /// The controller may or may not have committed the request. It must be retried unchanged, because a different
    /// request would create a third possible ISR.
    Unknown(AlterPartition),
    /// The controller has committed or superseded the request, and the leader is waiting for the resulting metadata
    /// image.
    AwaitingImage,
}

impl Leader {
    /// Returns the committed ISR, including the leader, in ascending order of broker ID.
    pub fn in_sync(&self) -> Vec<BrokerId> {
        let mut ids: Vec<_> = self.followers.iter().filter(|f| f.in_sync).map(|f| f.id).collect();
        ids.push(self.id);
        ids.sort_unstable();
        ids
    }

    /// Returns an AlterPartition request if the ISR should shrink or expand, or if an earlier request must be retried.
    /// Returns `None` while a change is pending. The caller passes the result to [`Leader::on_alter_isr_response`].
    ///
    /// Call this after each follower fetch, and at intervals well below `max_lag_ms` (`replica.lag.time.max.ms`).
    pub fn maybe_alter_isr(&mut self, now_ms: i64, max_lag_ms: i64) -> Option<AlterPartition> {
        self.followers.iter_mut().for_each(|follower| follower.start_lag(now_ms));
        match &self.isr_change {
            IsrChange::InFlight(_) | IsrChange::AwaitingImage => return None,
            IsrChange::Unknown(request) => {
                let request = request.clone();
                self.isr_change = IsrChange::InFlight(request.clone());
                return Some(request);
            }
            IsrChange::None => {}
        }
        let log_end = self.log_end;
        let lags = |f: &Replica| f.in_sync && f.is_lagging(log_end, now_ms, max_lag_ms);
        let joins = |f: &Replica| !f.in_sync && !f.is_idle(now_ms, max_lag_ms) && self.may_join(f);
        let request = if self.followers.iter().any(lags) {
            self.proposal(|f| f.in_sync && !lags(f))
        } else if self.followers.iter().any(joins) {
            self.proposal(|f| f.in_sync || joins(f))
        } else {
            return None;
        };
        for follower in &mut self.followers {
            follower.proposed = request.isr.iter().any(|member| member.broker == follower.id);
        }
        self.isr_change = IsrChange::InFlight(request.clone());
        Some(request)
    }

    /// Returns whether a follower is eligible for the ISR and has every record that may have been acknowledged.
    ///
    /// Records acknowledged by earlier leaders can be above this leader's high watermark, but never above the start
    /// offset of its epoch.
    fn may_join(&self, follower: &Replica) -> bool {
        follower.eligible && follower.flushed >= self.high_watermark.max(self.epoch_start)
    }

    fn proposal(&self, is_member: impl Fn(&Replica) -> bool) -> AlterPartition {
        let mut isr = vec![IsrMember { broker: self.id, broker_epoch: -1 }];
        let members = self.followers.iter().filter(|f| is_member(f));
        isr.extend(members.map(|f| IsrMember { broker: f.id, broker_epoch: f.broker_epoch }));
        isr.sort_unstable_by_key(|member| member.broker);
        AlterPartition { leader_epoch: self.epoch, partition_epoch: self.partition_epoch, isr }
    }

    /// Handles the controller's response to `request` and returns whether the high watermark advanced. If no response
    /// arrived, pass an error such as `REQUEST_TIMED_OUT`. The leader then sends the request again.
    ///
    /// The controller must process a broker's requests in the order in which they were sent. Otherwise it could reject
    /// the retry and then commit the delayed original, while the leader assumes that the ISR is unchanged.
    pub fn on_alter_isr_response(&mut self, request: &AlterPartition, error_code: ErrorCode) -> bool {
        if !matches!(&self.isr_change, IsrChange::InFlight(current) if current == request) {
            // A newer metadata image has already settled this ISR change, so the response is ignored.
            return false;
        }
        match error_code {
            // The controller rejected the AlterPartition request although its partition epoch was current, so the
            // committed ISR is unchanged.
            ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted => {
                self.isr_change = IsrChange::None;
                self.followers.iter_mut().for_each(Replica::on_rejection);
                self.maybe_advance_high_watermark()
            }
            // The controller committed the ISR change, or a later controller decision has superseded it.
            ErrorCode::None
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::InvalidRequest
            | ErrorCode::InvalidUpdateVersion
            | ErrorCode::NewLeaderElected
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition => {
                self.isr_change = IsrChange::AwaitingImage;
                false
            }
            _ => {
                self.isr_change = IsrChange::Unknown(request.clone());
                false
            }
        }
    }

    /// Stops treating followers that have not fetched for more than `max_lag_ms` as candidates for the ISR. A caught-up
    /// candidate holds back the high watermark for up to two seconds, so this may advance it. Returns whether it did.
    ///
    /// Call this on the same timer as [`Leader::maybe_alter_isr`].
    pub fn expire_idle_followers(&mut self, now_ms: i64, max_lag_ms: i64) -> bool {
        for follower in &mut self.followers {
            follower.eligible &= !follower.is_idle(now_ms, max_lag_ms);
            follower.expire_candidate(now_ms);
        }
        self.maybe_advance_high_watermark()
    }

    /// Marks a fenced or shutting-down broker as ineligible for the ISR until it fetches again as an active broker.
    /// Returns whether the high watermark advanced as a result.
    pub fn on_broker_inactive(&mut self, broker: BrokerId) -> bool {
        for follower in self.followers.iter_mut().filter(|f| f.id == broker) {
            follower.eligible = false;
        }
        self.maybe_advance_high_watermark()
    }

    /// Applies a newer ISR or replica set from the metadata image, and returns whether the high watermark advanced. An
    /// assignment with a different leader epoch or an old partition epoch is ignored.
    pub fn apply(&mut self, assignment: &Assignment<'_>, now_ms: i64) -> bool {
        if assignment.leader_epoch != self.epoch || assignment.partition_epoch <= self.partition_epoch {
            return false;
        }
        self.partition_epoch = assignment.partition_epoch;
        self.replication_factor = assignment.replication_factor as i32;
        self.isr_change = IsrChange::None;
        let previous = std::mem::replace(&mut self.followers, followers(self.id, assignment, now_ms));
        for follower in &mut self.followers {
            if let Some(previous) = previous.iter().find(|f| f.id == follower.id) {
                let in_sync = follower.in_sync;
                *follower = *previous;
                follower.set_in_sync(in_sync, now_ms);
            }
        }
        self.maybe_advance_high_watermark()
    }
}

/// Returns the initial state of every replica except the leader.
pub(crate) fn followers(leader: BrokerId, assignment: &Assignment<'_>, now_ms: i64) -> Vec<Replica> {
    let follower_ids = assignment.replicas.iter().filter(|&&id| id != leader);
    follower_ids.map(|&id| Replica::new(id, assignment.isr.contains(&id), now_ms)).collect()
}
