//! The follower side of partition replication: where to fetch from, and how to handle each fetch response.
//!
//! A follower truncates its log only when the leader shows that the logs diverge (KIP-101, KIP-279, KIP-320). It never
//! truncates to its own high watermark, because records above that offset may already be committed on the leader.

use std::ops::Range;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

use crate::isr::Assignment;
use crate::log_state::{EpochEnd, FetchPosition, LogState};

/// The state of a follower replica of one partition during one leader epoch.
#[derive(Clone, Debug)]
pub struct Follower {
    epoch: LeaderEpoch,
    /// The follower's high watermark. It decreases only if committed records are truncated, which is reported as data
    /// loss.
    high_watermark: Offset,
    /// Whether the leader returned FENCED_LEADER_EPOCH. Fetching stops until the metadata image provides the new epoch.
    fenced: bool,
    /// The leader's clean offset when this follower last started to fill an empty log in this leader epoch.
    copied_at_clean_offset: Option<Offset>,
}

/// The result of a follower's fetch request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchReply {
    /// The fetch succeeded.
    Records {
        /// The base offset of the first batch, or `None` if the response has no records.
        first: Option<Offset>,
    },
    /// The logs diverge. Contains the response's `diverging_epoch`, which is where that epoch ends in the leader's log.
    Diverges(EpochEnd),
    /// The leader returned an error or could not be reached.
    Failed(ErrorCode),
}

/// The leader's offsets, as included in each fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderOffsets {
    /// The leader's log start offset.
    pub log_start: Offset,
    /// The leader's high watermark.
    pub high_watermark: Offset,
}

/// The action that a follower must take after a response. It may fetch again immediately afterward, unless the variant
/// says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowerAction {
    /// Append the fetched records, if any, then call [`Follower::on_append`].
    Append {
        /// If set, the offset at which the empty local log must start before the append. This is needed when the
        /// leader's log start offset is in the middle of a batch.
        start_at: Option<Offset>,
    },
    /// Truncate the log, then call [`Follower::on_truncate`]. Truncating at the log end offset only removes a leader
    /// epoch that has no records.
    Truncate {
        /// The offset to truncate to, which becomes the log end offset.
        to: Offset,
        /// The committed offsets that the truncation discards, if any. This happens after an unclean leader election.
        lost: Option<Range<Offset>>,
    },
    /// Delete all records and restart the log at a new offset, then call [`Follower::on_truncate`].
    Reset {
        /// The new log start offset and log end offset.
        at: Offset,
        /// The offset range of committed records that the follower discards because the leader does not have them, if
        /// any.
        lost: Option<Range<Offset>>,
    },
    /// Request the leader's log start offset and log end offset, then pass them to [`Follower::on_out_of_range`].
    ListOffsets,
    /// Discard the response, because the log or the leader epoch has changed since the request was sent.
    Ignore,
    /// Retry after a backoff.
    BackOff,
    /// Report that the fetched batch overlaps the end of the local log, which means that one of the two logs is
    /// corrupt. Then retry as for `BackOff`.
    Overlap {
        /// The base offset of the overlapping batch.
        first: Offset,
    },
    /// Stop fetching until the metadata image has a new leader epoch.
    AwaitNewEpoch,
}

/// The changes to a follower's high watermark and log start offset that result from a fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetChanges {
    /// Whether the high watermark advanced.
    pub high_watermark: bool,
    /// The new log start offset, or `None` if it is unchanged.
    pub log_start: Option<Offset>,
}

impl Follower {
    /// Creates a follower for the leader of `epoch`. `high_watermark` is the replica's last known or checkpointed high
    /// watermark.
    pub fn new(epoch: LeaderEpoch, log: &LogState, high_watermark: Offset) -> Self {
        Follower {
            epoch,
            high_watermark: log.clamp_offset(high_watermark),
            fenced: false,
            copied_at_clean_offset: None,
        }
    }

    /// Returns the leader epoch in which this replica is a follower.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the high watermark. Consumers that read from this replica see only offsets below it.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the position for the next fetch, or `None` if the follower must not fetch yet.
    ///
    /// The leader treats the fetch offset as flushed, so the follower waits until its whole log is flushed. It also
    /// waits if it has been fenced, or if its log has records from an epoch newer than its own. In the last case its
    /// metadata is stale, and the old leader would make it truncate those records.
    pub fn next_fetch(&self, log: &LogState) -> Option<FetchPosition> {
        let can_fetch = !self.fenced && log.flushed == log.end && log.last_epoch <= self.epoch;
        can_fetch.then_some(FetchPosition {
            leader_epoch: self.epoch,
            offset: log.end,
            last_fetched_epoch: log.last_epoch,
            log_start: log.start,
        })
    }

    /// Returns whether this follower, on broker `local_id`, may discard committed records in order to replicate them
    /// again. This is used if its log has a range that cannot be repaired in place.
    ///
    /// The caller must check that the follower is not in the ELR, and that the leader can read those records. All of
    /// the following must also be true:
    /// - Another broker is the leader, and the follower is in the current leader epoch.
    /// - The follower is not in the ISR.
    /// - The follower is not about to join the ISR: it has not fetched for twice `max_lag_ms`. A leader only adds
    ///   followers that fetched within `max_lag_ms`, and the extra time lets a pending ISR change complete.
    ///
    /// `since_fetch_ms` is the time since the last fetch, or `None` if there was none in this leader epoch.
    pub fn can_discard(
        &self,
        local_id: BrokerId,
        leader: BrokerId,
        assignment: &Assignment<'_>,
        since_fetch_ms: Option<i64>,
        max_lag_ms: i64,
    ) -> bool {
        let can_refetch = leader >= 0 && leader != local_id && !assignment.isr.contains(&local_id);
        let is_idle = since_fetch_ms.is_none_or(|since_fetch_ms| since_fetch_ms > max_lag_ms.saturating_mul(2));
        assignment.leader_epoch == self.epoch && can_refetch && is_idle
    }

    /// Returns whether the response to the fetch `request` still applies to the local log.
    ///
    /// It still applies if only the local log start offset has changed. Such a response must be kept, because it may
    /// carry the only high watermark update that an idle partition gets.
    fn is_current_request(&self, request: &FetchPosition, log: &LogState) -> bool {
        self.next_fetch(log).is_some_and(|next| FetchPosition { log_start: request.log_start, ..next } == *request)
    }

    /// Returns the action to take for the response to `request`. `epoch_end` looks up where an epoch ends in this
    /// replica's log.
    pub fn on_fetch_reply(
        &mut self,
        request: &FetchPosition,
        reply: FetchReply,
        log: &LogState,
        epoch_end: impl FnOnce(LeaderEpoch) -> EpochEnd,
    ) -> FollowerAction {
        if !self.is_current_request(request, log) {
            return FollowerAction::Ignore;
        }
        match reply {
            FetchReply::Records { first: Some(first) } if first < log.end => match log.start == log.end {
                true => FollowerAction::Append { start_at: Some(first) },
                false => FollowerAction::Overlap { first },
            },
            FetchReply::Records { .. } => FollowerAction::Append { start_at: None },
            FetchReply::Diverges(leader_epoch_end) if leader_epoch_end.is_known() => {
                self.truncation_action(common_end(leader_epoch_end, epoch_end(leader_epoch_end.epoch)), log)
            }
            FetchReply::Diverges(_) | FetchReply::Failed(ErrorCode::OffsetOutOfRange) => FollowerAction::ListOffsets,
            FetchReply::Failed(ErrorCode::FencedLeaderEpoch) => {
                self.fenced = true;
                FollowerAction::AwaitNewEpoch
            }
            FetchReply::Failed(_) => FollowerAction::BackOff,
        }
    }

    /// Returns the action to take after `request` was out of range. `leader_start` and `leader_end` are the leader's
    /// log start offset and log end offset. The leader's high watermark can replace `leader_end` if it is from the
    /// response that reported the error and is not below `leader_start`.
    pub fn on_out_of_range(
        &mut self,
        request: &FetchPosition,
        leader_start: Offset,
        leader_end: Offset,
        log: &LogState,
    ) -> FollowerAction {
        if !self.is_current_request(request, log) {
            return FollowerAction::Ignore;
        }
        if leader_end < log.end {
            return self.truncation_action(leader_end, log);
        }
        if leader_start > log.end {
            // The leader has already deleted the records that this follower needs next, so the follower restarts its
            // log at the leader's log start offset.
            return FollowerAction::Reset { at: leader_start, lost: None };
        }
        // The leader's log has grown since it returned OFFSET_OUT_OF_RANGE and now includes the fetch offset, so the
        // fetch is retried.
        FollowerAction::BackOff
    }

    /// Returns whether the follower must discard its log instead of appending to it, because the log may contain
    /// records whose tombstones the leader has removed. Call this before each [`FollowerAction::Append`].
    ///
    /// `clean_offset` is from the response; see [`chronik_protocol::clean_offset`]. If it is present, the log is usable
    /// only if all of it was copied from this leader at the same clean offset. The leader then had none of the records
    /// that those tombstones delete.
    pub fn check_outdated(&mut self, clean_offset: Option<Offset>, log: &LogState) -> bool {
        if log.start == log.end {
            self.copied_at_clean_offset = clean_offset;
        }
        clean_offset.is_some() && clean_offset != self.copied_at_clean_offset
    }

    /// Updates the high watermark after fetched records have been appended, and returns the resulting offset changes.
    /// `log` is the state after the append.
    pub fn on_append(&mut self, leader: LeaderOffsets, log: &LogState) -> OffsetChanges {
        // A new leader's high watermark can be lower than the previous leader's, but records that were visible must
        // stay visible.
        let high_watermark = self.high_watermark.max(leader.high_watermark.min(log.end));
        let advanced = high_watermark > self.high_watermark;
        self.high_watermark = high_watermark;
        let log_start = leader.log_start.min(high_watermark);
        OffsetChanges { high_watermark: advanced, log_start: (log_start > log.start).then_some(log_start) }
    }

    /// Raises the high watermark to a new log start offset, and returns whether it advanced. The metadata can delete
    /// records before the leader has reported them as committed.
    pub fn on_log_start(&mut self, log_start: Offset) -> bool {
        let before = self.high_watermark;
        self.high_watermark = before.max(log_start);
        self.high_watermark > before
    }

    /// Clamps the high watermark to `log` after a truncation or reset. Truncation removes whole batches, so the log may
    /// end before the requested offset.
    pub fn on_truncate(&mut self, log: &LogState) {
        self.high_watermark = log.clamp_offset(self.high_watermark);
    }

    fn truncation_action(&self, to: Offset, log: &LogState) -> FollowerAction {
        let to = to.min(log.end);
        // Offsets below the log start offset were deleted deliberately and do not count as lost.
        let lost = Some(to.max(log.start)..self.high_watermark).filter(|lost| !lost.is_empty());
        match to < log.start {
            true => FollowerAction::Reset { at: to, lost },
            false => FollowerAction::Truncate { to, lost },
        }
    }
}

/// Returns the offset at which a follower truncates a log that diverges from the leader's.
///
/// Each argument is a leader epoch with its end offset. `leader_epoch_end` is the diverging epoch from the leader's
/// Fetch response. `local_epoch_end` is the result of looking up that epoch in the local log, and may be an earlier
/// epoch.
fn common_end(leader_epoch_end: EpochEnd, local_epoch_end: EpochEnd) -> Offset {
    match local_epoch_end.is_known() && local_epoch_end.epoch < leader_epoch_end.epoch {
        // This replica has no records from the epoch that the leader reported. Its log therefore diverges no later than
        // the end of `local_epoch_end`, its latest epoch before that one. The next fetch checks whether that epoch
        // matches too.
        true => local_epoch_end.end_offset,
        false if local_epoch_end.is_known() => leader_epoch_end.end_offset.min(local_epoch_end.end_offset),
        false => leader_epoch_end.end_offset,
    }
}
