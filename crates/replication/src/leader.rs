//! The leader side of partition replication. It tracks how far each replica has flushed, and derives the high watermark
//! and which writes can be acknowledged.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

use crate::isr::{Assignment, IsrChange, followers};
use crate::log_state::{EpochEnd, FetchPosition, LogState};
use crate::read_replica::{ReadCandidate, select_read_replica};
use crate::replica::Replica;

/// The `acks` setting of a produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: the producer receives no response.
    None,
    /// `acks=1`: the response waits until the leader has flushed the records.
    Leader,
    /// `acks=all`: the response waits until every in-sync replica has flushed the records.
    All,
}

/// The error for an `acks=all` write when the ISR is smaller than `min.insync.replicas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ISR has {in_sync} replicas, but min.insync.replicas requires {needed}")]
pub struct NotEnoughReplicas {
    /// The size of the committed ISR.
    pub in_sync: i32,
    /// The required size: `min.insync.replicas`, capped at the replication factor.
    pub needed: i32,
}

/// A follower's fetch request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaFetch {
    /// The follower's broker ID.
    pub replica: BrokerId,
    /// The follower's broker epoch (KIP-903).
    pub broker_epoch: i64,
    /// The follower's fetch offset and epochs.
    pub position: FetchPosition,
}

/// The registration of a fetching broker according to the metadata image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The registered broker epoch, or -1 if the broker is not registered.
    pub broker_epoch: i64,
    /// Whether the broker is neither fenced nor in controlled shutdown.
    pub is_active: bool,
}

/// The result of validating a follower's fetch, which determines the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaFetchResult {
    /// The fetch is valid. The response contains any records from the fetch offset onward.
    Accepted {
        /// Whether the fetch advanced the high watermark.
        advanced: bool,
    },
    /// The follower's log diverges from the leader's. The response contains this diverging epoch instead of records.
    Diverges(EpochEnd),
}

/// The reason that the leader rejected a follower's fetch. A rejected fetch does not change the leader's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaFetchError {
    /// The follower's leader epoch is older than the leader's.
    #[error("the fetch's leader epoch {0} is older than the current leader epoch")]
    Fenced(LeaderEpoch),
    /// The follower's leader epoch is newer than the leader's.
    #[error("the fetch's leader epoch {0} is newer than the epoch known to this leader")]
    UnknownEpoch(LeaderEpoch),
    /// The broker is not an assigned replica. Either it or the leader has not seen a reassignment yet.
    #[error("broker {0} is not an assigned replica of this partition in the leader's metadata")]
    NotAReplica(BrokerId),
    /// The fetch was sent before the broker's latest registration.
    #[error("broker epoch {0} is stale because the broker has registered again")]
    StaleBrokerEpoch(i64),
    /// The fetch offset is outside the leader's log, or the log has no end offset for the last fetched epoch.
    #[error("fetch offset {0} is out of range for the leader's log")]
    OutOfRange(Offset),
}

impl ReplicaFetchError {
    /// Returns the error code that Kafka uses for this case.
    pub fn code(&self) -> ErrorCode {
        match self {
            ReplicaFetchError::Fenced(_) => ErrorCode::FencedLeaderEpoch,
            ReplicaFetchError::UnknownEpoch(_) | ReplicaFetchError::NotAReplica(_) => ErrorCode::UnknownLeaderEpoch,
            ReplicaFetchError::StaleBrokerEpoch(_) => ErrorCode::NotLeaderOrFollower,
            ReplicaFetchError::OutOfRange(_) => ErrorCode::OffsetOutOfRange,
        }
    }
}

/// The state of the leader replica of one partition during one leader epoch.
///
/// A leader epoch never outlives the broker process. A restarted broker may have lost unflushed records that followers
/// have already fetched, so it can only lead again in a new epoch.
#[derive(Clone, Debug)]
pub struct Leader {
    pub(crate) id: BrokerId,
    pub(crate) epoch: LeaderEpoch,
    /// The log end offset at the start of this epoch. A follower that has not reached it may lack records that earlier
    /// leaders acknowledged.
    pub(crate) epoch_start: Offset,
    /// An offset that the high watermark of no earlier leader has exceeded. Never greater than `epoch_start`.
    earlier_high_watermark_bound: Offset,
    /// The log end offset.
    pub(crate) log_end: Offset,
    /// The offset below which the leader has flushed all records. Never greater than `log_end`.
    flushed: Offset,
    /// The high watermark. It never decreases, and every member of the maximal ISR (committed or proposed) has flushed
    /// up to it, except for records that are deleted.
    pub(crate) high_watermark: Offset,
    min_insync_replicas: MinIsr,
    /// The replication factor, which is the upper bound on the effective `min.insync.replicas`. See
    /// [`Assignment::replication_factor`].
    pub(crate) replication_factor: i32,
    pub(crate) partition_epoch: i32,
    pub(crate) isr_change: IsrChange,
    /// The state of every replica except the leader. An unreplicated partition allocates nothing here.
    pub(crate) followers: Vec<Replica>,
}

impl Leader {
    /// Creates the leader for `assignment.leader_epoch`. `high_watermark` is the replica's last known or checkpointed
    /// high watermark. It does not advance until all in-sync followers have fetched in this epoch.
    ///
    /// # Panics
    ///
    /// Panics if `log` is flushed beyond its end.
    pub fn new(
        id: BrokerId,
        assignment: &Assignment<'_>,
        log: &LogState,
        high_watermark: Offset,
        min_insync_replicas: MinIsr,
        now_ms: i64,
    ) -> Self {
        assert!(log.flushed <= log.end, "flushed offset {} is beyond the log end offset {}", log.flushed, log.end);
        let mut leader = Leader {
            id,
            epoch: assignment.leader_epoch,
            epoch_start: log.end,
            earlier_high_watermark_bound: log.end,
            log_end: log.end,
            flushed: log.flushed,
            high_watermark: log.clamp_offset(high_watermark),
            min_insync_replicas,
            replication_factor: assignment.replication_factor as i32,
            partition_epoch: assignment.partition_epoch,
            isr_change: IsrChange::None,
            followers: followers(id, assignment, now_ms),
        };
        leader.maybe_advance_high_watermark();
        leader
    }

    /// Records that this replica was also the leader before, as `previous`, whose high watermark it has kept. If the
    /// epochs are consecutive, no other leader can have advanced the high watermark in between.
    pub fn continue_from(&mut self, previous: &Leader) {
        if previous.epoch.checked_add(1) == Some(self.epoch) {
            self.earlier_high_watermark_bound = previous.earlier_high_watermark_bound.min(self.epoch_start);
        }
    }

    /// Returns the offset that the high watermark must reach before it may be reported as the latest offset (KIP-207).
    /// Below that offset, an earlier leader may have reported a higher one.
    pub fn earlier_high_watermark_bound(&self) -> Offset {
        self.earlier_high_watermark_bound
    }

    /// Returns the leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the broker IDs of all replicas except the leader.
    pub fn followers(&self) -> impl Iterator<Item = BrokerId> {
        self.followers.iter().map(|follower| follower.id)
    }

    /// Returns the preferred read replica for a consumer in `rack` that reads from `offset` (KIP-392). This is either
    /// the leader or an in-sync follower whose log includes that offset.
    ///
    /// `rack_of` returns the rack of each broker that the consumer can reach.
    pub fn preferred_read_replica<'a>(
        &self,
        rack: &str,
        rack_of: impl Fn(BrokerId) -> Option<&'a str>,
        offset: Offset,
    ) -> BrokerId {
        let candidate = |id, log_end| ReadCandidate { id, rack: rack_of(id), log_end };
        let followers = self.followers.iter().filter(|f| f.in_sync && f.log_start <= offset && offset <= f.flushed);
        select_read_replica(rack, candidate(self.id, self.log_end), followers.map(|f| candidate(f.id, f.flushed)))
    }

    /// Returns the log end offset.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end
    }

    /// Returns the high watermark. Consumers see only offsets below it.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Checks that the ISR is large enough for a write with `acks`. Call this before the append and again before the
    /// acknowledgment, when a failure means `NOT_ENOUGH_REPLICAS_AFTER_APPEND`.
    ///
    /// # Errors
    ///
    /// Returns [`NotEnoughReplicas`] if `acks` is [`Acks::All`] and the committed ISR is smaller than both
    /// `min.insync.replicas` and the replication factor.
    pub fn check_in_sync(&self, acks: Acks) -> Result<(), NotEnoughReplicas> {
        let needed = self.min_insync_replicas.of(self.replication_factor as usize) as i32;
        // Proposed ISR members do not count, because the controller may reject them.
        let in_sync = self.followers.iter().filter(|f| f.in_sync).count() as i32 + 1;
        if acks == Acks::All && in_sync < needed {
            return Err(NotEnoughReplicas { in_sync, needed });
        }
        Ok(())
    }

    /// Updates `min.insync.replicas` and returns whether the high watermark advanced.
    pub fn set_min_insync_replicas(&mut self, min_insync_replicas: MinIsr) -> bool {
        self.min_insync_replicas = min_insync_replicas;
        self.maybe_advance_high_watermark()
    }

    /// Records that the log end offset has advanced to `end`. The new records are not flushed yet.
    pub fn on_append(&mut self, end: Offset) {
        assert!(end >= self.log_end, "the log end offset decreased from {} to {end}", self.log_end);
        self.followers.iter_mut().for_each(|follower| follower.before_append(self.log_end));
        self.log_end = end;
    }

    /// Records that the leader has flushed all records below `end`, and returns whether the high watermark advanced.
    pub fn on_flush(&mut self, end: Offset) -> bool {
        assert!(end <= self.log_end, "flushed offset {end} is beyond the log end offset {}", self.log_end);
        self.flushed = self.flushed.max(end);
        self.maybe_advance_high_watermark()
    }

    /// Raises the high watermark to a new log start offset, and returns whether it advanced. The metadata can delete
    /// records that a new leader does not yet know to be committed.
    pub fn on_log_start(&mut self, log_start: Offset) -> bool {
        let before = self.high_watermark;
        self.high_watermark = before.max(log_start.min(self.log_end));
        self.high_watermark > before
    }

    /// Validates a follower's fetch and records that the follower has flushed all records below the fetch offset.
    /// `epoch_end` looks up where an epoch ends in the leader's log.
    ///
    /// # Errors
    ///
    /// Returns [`ReplicaFetchError`] if the leader epoch does not match, the broker is not a replica, its broker epoch
    /// is stale, or the offset is out of range.
    pub fn on_fetch(
        &mut self,
        fetch: &ReplicaFetch,
        registered: Registration,
        log_start: Offset,
        epoch_end: impl FnOnce(LeaderEpoch) -> EpochEnd,
        now_ms: i64,
    ) -> Result<ReplicaFetchResult, ReplicaFetchError> {
        let FetchPosition { leader_epoch, offset, last_fetched_epoch, log_start: follower_log_start } = fetch.position;
        if leader_epoch < self.epoch {
            return Err(ReplicaFetchError::Fenced(leader_epoch));
        }
        if leader_epoch > self.epoch {
            return Err(ReplicaFetchError::UnknownEpoch(leader_epoch));
        }
        let log_end = self.log_end;
        let replica = self.followers.iter_mut().find(|f| f.id == fetch.replica);
        let replica = replica.ok_or(ReplicaFetchError::NotAReplica(fetch.replica))?;
        // Fetches with an old broker epoch are rejected, because the follower may have lost data before it registered
        // again. The latest epoch comes from the metadata or from the follower's earlier fetches, which can be ahead of
        // the metadata.
        if fetch.broker_epoch < registered.broker_epoch.max(replica.broker_epoch) {
            return Err(ReplicaFetchError::StaleBrokerEpoch(fetch.broker_epoch));
        }
        if offset < log_start {
            return Err(ReplicaFetchError::OutOfRange(offset));
        }
        if last_fetched_epoch >= 0 {
            let end = epoch_end(last_fetched_epoch);
            if !end.is_known() {
                return Err(ReplicaFetchError::OutOfRange(offset));
            }
            if end.epoch < last_fetched_epoch || end.end_offset < offset {
                return Ok(ReplicaFetchResult::Diverges(end));
            }
        }
        if offset > log_end {
            return Err(ReplicaFetchError::OutOfRange(offset));
        }
        replica.broker_epoch = fetch.broker_epoch;
        // Records below the leader's log start offset cannot be checked for divergence, so the follower may join the
        // ISR only after deleting them.
        let is_comparable = follower_log_start >= log_start;
        let is_active = registered.is_active && registered.broker_epoch == fetch.broker_epoch;
        replica.eligible = is_active && is_comparable && now_ms >= replica.ineligible_until_ms;
        replica.log_start = follower_log_start;
        replica.on_fetch(offset, log_end, now_ms);
        Ok(ReplicaFetchResult::Accepted { advanced: self.maybe_advance_high_watermark() })
    }

    /// Returns whether the replicas that `acks` requires have flushed all records below `end`.
    pub fn can_acknowledge(&self, acks: Acks, end: Offset) -> bool {
        match acks {
            Acks::None => true,
            Acks::Leader => self.flushed >= end,
            Acks::All => self.high_watermark >= end,
        }
    }

    /// Advances the high watermark to the lowest flushed offset among the replicas that it waits for, and returns
    /// whether it advanced.
    ///
    /// The high watermark does not advance while the ISR is smaller than `min.insync.replicas`, so consumers never see
    /// records that are on too few replicas (KIP-966).
    pub(crate) fn maybe_advance_high_watermark(&mut self) -> bool {
        if self.check_in_sync(Acks::All).is_err() {
            return false;
        }
        let follower_offsets = self.followers.iter().filter(|f| f.limits_high_watermark()).map(|f| f.flushed);
        let flushed_by_all = follower_offsets.fold(self.flushed, Offset::min);
        let advanced = flushed_by_all > self.high_watermark;
        if advanced {
            self.high_watermark = flushed_by_all;
        }
        assert!(
            self.high_watermark.max(self.flushed).max(self.epoch_start) <= self.log_end,
            "an offset is beyond the log end offset: {self:?}"
        );
        advanced
    }
}
