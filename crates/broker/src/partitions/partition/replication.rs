//! Replication of one partition. Where this broker leads: what followers hold, which their fetches tell, and who is in sync. Where it
//! follows: what a leader's answer changes in the log.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, Offset};
use chronik_replication::{
    AlterPartition, Answer, EpochEnd, Fetch, FetchPosition, FetchRefused, LeaderOffsets, Registration, Step,
};
use chronik_storage::{AppendError, ChangeError};
use parking_lot::MutexGuard;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::append_times::AppendTimes;
use super::role::{Role, log_state};
use super::{Partition, State};
use crate::partitions::headers;

/// What a leader answered to a fetch of one partition.
pub(crate) struct FromLeader<'a> {
    pub(crate) answer: Answer,
    /// Whole batches, with their offsets and leader epochs.
    pub(crate) records: &'a [u8],
    pub(crate) offsets: LeaderOffsets,
    /// -1 where it does not say.
    pub(crate) log_end: Offset,
    /// Whether the metadata count on this replica to have all that is committed.
    pub(crate) is_complete: bool,
}

/// When a follower may ask for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Followed {
    /// As soon as it holds what it has.
    GoesOn,
    /// Not before some time has passed, or the metadata has changed.
    BacksOff,
    /// At once, and as if it had never asked: the answer came too late to count, or had the log cut off, and the leader would not repeat the
    /// high watermark in it.
    AsksAnew,
}

impl Partition {
    /// A follower asks for records, and so holds all before them.
    pub(crate) fn fetched(&self, fetch: &Fetch, registered: Registration, now_ms: i64) -> Result<(), ErrorCode> {
        let mut state = self.state.lock();
        let State { role, log, .. } = &mut *state;
        let Role::Leader(leader) = role else { return Err(ErrorCode::NotLeaderOrFollower) };
        let (epoch, end_offset) = (leader.epoch(), leader.log_end_offset());
        // The current epoch is known before its first record.
        let epoch_end = |asked| match asked == epoch {
            true => EpochEnd { epoch, end_offset },
            false => epoch_end(log, asked),
        };
        match leader.fetched(fetch, registered, log.log_start_offset(), epoch_end, now_ms) {
            Ok(chronik_replication::Fetched::Follows { moved }) => {
                self.advanced(&mut state, moved);
                Ok(())
            }
            // Whoever reads for it finds out where.
            Ok(chronik_replication::Fetched::Diverges(_)) | Err(FetchRefused::OutOfRange(_)) => Ok(()),
            Err(refused) => Err(refused.code()),
        }
    }

    /// As [`chronik_replication::Leader::read_replica`]; `None` where this broker does not lead, or has no such offset.
    pub(crate) fn read_replica<'a>(
        &self,
        rack: &str,
        rack_of: impl Fn(BrokerId) -> Option<&'a str>,
        offset: Offset,
    ) -> Option<BrokerId> {
        let state = self.state.lock();
        let Role::Leader(leader) = &state.role else { return None };
        (offset >= state.log.log_start_offset()).then(|| leader.read_replica(rack, rack_of, offset))
    }

    /// The ISR to ask the controller for, if it should be another one. `is_fenced` says who cannot join it now.
    pub(crate) fn isr_to_ask_for(
        &self,
        is_fenced: impl Fn(BrokerId) -> bool,
        now_ms: i64,
        max_lag_ms: i64,
    ) -> Option<AlterPartition> {
        let mut state = self.state.lock();
        let Role::Leader(leader) = &mut state.role else { return None };
        let fenced: Vec<_> = leader.followers().filter(|id| is_fenced(*id)).collect();
        let moved = fenced.into_iter().fold(false, |moved, id| leader.deactivated(id) | moved);
        let moved = leader.stop_waiting(now_ms, max_lag_ms) | moved;
        let asked = leader.alter_isr(now_ms, max_lag_ms);
        if moved {
            self.advanced(&mut state, true);
        }
        asked
    }

    /// What the controller said to an ISR that it was asked for.
    pub(crate) fn isr_answered(&self, asked: &AlterPartition, outcome: ErrorCode) {
        let mut state = self.state.lock();
        let Role::Leader(leader) = &mut state.role else { return };
        if leader.altered(asked, outcome) {
            self.advanced(&mut state, true);
        }
    }

    /// From where to ask the leader for records; `None` while there is nothing to ask. Nor is anything asked for while files are gone with
    /// which the log began: who does not fetch is not taken in among those in sync. As a leader it would have the others delete what it lacks.
    pub(crate) fn next_fetch(&self) -> Option<FetchPosition> {
        let mut state = self.state.lock();
        let Role::Follower(follower) = &state.role else { return None };
        let next = follower.next_fetch(&log_state(&state.log, &state.config));
        let next = next.filter(|_| state.refusal.is_none() && !self.lacks_start());
        if next.is_some() {
            state.fetched_at = Some(Instant::now());
        }
        next
    }

    /// Whether its directory is below `log.dirs.min.free.bytes`.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.dir.is_low_on_space()
    }

    /// Carries out what a leader answered to `asked`. Blocks.
    pub(crate) fn follow_leader(&self, asked: &FetchPosition, from: &FromLeader<'_>, now_ms: i64) -> Followed {
        let mut state = self.state.lock();
        if state.refusal.is_some() {
            return Followed::BacksOff;
        }
        let known = log_state(&state.log, &state.config);
        let State { role, log, .. } = &mut *state;
        let Role::Follower(follower) = role else { return Followed::BacksOff };
        let mut step = follower.answered(asked, from.answer, &known, |epoch| epoch_end(log, epoch));
        if step == Step::AskForOffsets && from.log_end >= 0 {
            step = follower.out_of_range(asked, from.offsets.log_start, from.log_end, &known);
        }
        let is_cut = matches!(step, Step::Truncate { .. } | Step::StartAnew { .. });
        let outcome = match step {
            Step::Append { begin_at } => self.append_from_leader(&mut state, begin_at, from, now_ms),
            Step::Truncate { to, lost } => {
                let end = state.log.end_before(to).map_err(|e| e.to_string());
                let cut = end.and_then(|end| self.cut(&mut state, end, |log| log.truncate_to(to)));
                cut.map(|()| self.report_cut(to..known.end, lost))
            }
            Step::StartAnew { at, lost } => {
                let cut = self.cut(&mut state, at, |log| log.truncate_fully_and_start_at(at, now_ms));
                cut.map(|()| self.report_cut(at.max(known.start)..known.end, lost))
            }
            Step::Ignore => return Followed::AsksAnew,
            Step::Overlap { first } => {
                let (topic, partition) = (&self.topic, self.key.index);
                error!(%topic, partition, first, end = known.end, "the leader sent records that overlap those that are here");
                return Followed::BacksOff;
            }
            Step::AskForOffsets | Step::BackOff | Step::AwaitImage => return Followed::BacksOff,
        };
        let logged = std::mem::replace(&mut state.cannot_follow, outcome.clone().err());
        match outcome {
            Ok(()) if is_cut => Followed::AsksAnew,
            Ok(()) => Followed::GoesOn,
            Err(reason) => {
                if logged.as_ref() != Some(&reason) {
                    warn!(topic = %self.topic, partition = self.key.index, "cannot follow the leader now: {reason}");
                }
                Followed::BacksOff
            }
        }
    }

    fn append_from_leader(
        &self,
        state: &mut MutexGuard<'_, State>,
        begin_at: Option<Offset>,
        from: &FromLeader<'_>,
        now_ms: i64,
    ) -> Result<(), String> {
        // With such a batch this replica would wait for ever to hear of its epoch.
        if let Some(late) = headers(from.records).find(|batch| batch.partition_leader_epoch > state.role.epoch()) {
            return Err(format!("the batch at {} is of a later epoch than its leader", late.base_offset));
        }
        if let Some(at) = begin_at {
            self.cut(state, at, |log| log.truncate_fully_and_start_at(at, now_ms))?;
        }
        if !from.records.is_empty() {
            self.mark_unclean(state).map_err(|e| e.to_string())?;
            let before = state.log.log_end_offset();
            let appended = state.log.append_as_follower(from.records, now_ms);
            // Also where not all of them were.
            let end = state.log.log_end_offset();
            if end > before {
                self.count_appended(state, end, from.records.len());
            }
            match appended {
                Ok(()) => {}
                // They are not as the leader has them, or not for this log. Nothing is wrong with the disk.
                Err(
                    e @ (AppendError::Corrupt { .. }
                    | AppendError::Incomplete { .. }
                    | AppendError::Malformed { .. }
                    | AppendError::Overlap { .. }),
                ) => return Err(e.to_string()),
                Err(e @ AppendError::StaleLeaderEpoch { epoch, .. }) => {
                    if !from.is_complete {
                        self.cut_lone_batch_after(state, epoch)?;
                    }
                    return Err(e.to_string());
                }
                Err(e) => return Err(self.append_failed(state, e).to_string()),
            }
        }
        let known = log_state(&state.log, &state.config);
        let Role::Follower(follower) = &mut state.role else { return Ok(()) };
        let moved = follower.appended(from.offsets, &known);
        if let Some(log_start) = moved.log_start {
            state.log.advance_log_start(log_start);
            self.publish_log_start(state);
        }
        self.advanced(state, moved.high_watermark);
        Ok(())
    }

    /// The leader goes on in `epoch`. Where nothing here is later but the last batch, the epoch of that is damaged, which no checksum
    /// covers: it is fetched again.
    fn cut_lone_batch_after(&self, state: &mut MutexGuard<'_, State>, epoch: i32) -> Result<(), String> {
        let last = state.log.end_before(state.log.log_end_offset() - 1).map_err(|e| e.to_string())?;
        if state.log.latest_epoch() > epoch && state.log.epoch_at(last - 1) <= epoch {
            self.cut(state, last, |log| log.truncate_to(last))?;
        }
        Ok(())
    }

    /// Changes a follower's log, which then ends at `end`.
    pub(super) fn cut(
        &self,
        state: &mut MutexGuard<'_, State>,
        end: Offset,
        change: impl FnOnce(&mut chronik_storage::Log) -> Result<(), ChangeError>,
    ) -> Result<(), String> {
        // One that runs speaks of the log as it was.
        let epoch = state.role.epoch();
        self.end_syncs(state);
        // Others had the lock while this waited.
        if state.refusal.is_some() || state.role.is_leader() || state.role.epoch() != epoch {
            return Err("it was closed, or has another leader".into());
        }
        self.mark_unclean(state).map_err(|e| e.to_string())?;
        // First: a start that finds less than was once durable takes it for damage.
        self.checkpoints.cut(self.topic.as_str(), self.key.index, end).map_err(|e| e.to_string())?;
        if let Err(e) = change(&mut state.log) {
            if state.log.is_failed() {
                self.fail(state, &e.to_string());
            }
            return Err(e.to_string());
        }
        if self.lost_before.load(Ordering::Acquire) > end {
            self.lost_before.store(-1, Ordering::Release);
        }
        let known = log_state(&state.log, &state.config);
        (state.append_times, state.unheld) = (AppendTimes::default(), VecDeque::new());
        if let Role::Follower(follower) = &mut state.role {
            follower.truncated(&known);
        }
        // In this order: the high watermark never passes the log end.
        self.high_watermark.store(state.role.high_watermark(), Ordering::Release);
        self.log_end.store(known.end, Ordering::Release);
        self.publish_log_start(state);
        Ok(())
    }

    /// `lost`: what of it is known to have been committed. After a crash that is as far as the last checkpoint says.
    fn report_cut(&self, cut: Range<Offset>, lost: Option<Range<Offset>>) {
        let (topic, partition) = (&self.topic, self.key.index);
        if !cut.is_empty() {
            self.metrics.truncated_records.inc_by(cut.end.abs_diff(cut.start));
            info!(%topic, partition, from = cut.start, to = cut.end, "records that the leader does not have are cut off");
        }
        if let Some(lost) = lost {
            self.metrics.lost_records.inc_by(lost.end.abs_diff(lost.start));
            error!(%topic, partition, from = lost.start, to = lost.end, "committed records are lost: the leader was elected without them");
        }
    }

    /// Begins to sync what was appended, as far as somebody waits for that.
    pub(crate) fn begin_to_hold(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.awaits_sync() || state.log.should_sync() {
            self.sync_soon(&mut state);
        }
    }

    /// Waits until all that is appended is held, which a follower does before it asks for more. Blocks.
    pub(crate) fn hold_all(self: &Arc<Self>) {
        let mut state = self.state.lock();
        while state.awaits_sync() && !self.dir.has_failed() && state.refusal.is_none() {
            self.end_syncs(&mut state);
            if self.queue_sync(&mut state) {
                self.end_syncs(&mut state);
            }
        }
    }
}

fn epoch_end(log: &chronik_storage::Log, epoch: i32) -> EpochEnd {
    let (epoch, end_offset) = log.end_offset_for_epoch(epoch);
    EpochEnd { epoch, end_offset }
}
