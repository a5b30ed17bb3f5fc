//! Replication of one partition. A leader tracks its followers' fetch positions and maintains the ISR. A follower
//! applies the leader's Fetch responses to its log.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{
    AlterPartition, EpochEnd, FetchPosition, FetchReply, FollowerAction, LeaderOffsets, Registration, ReplicaFetch,
    ReplicaFetchError,
};
use chronik_storage::{AppendError, ChangeError, Log};
use parking_lot::MutexGuard;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::append_times::AppendTimes;
use super::role::{Role, log_state};
use super::transactions::MarkerState;
use super::{Partition, State, batch_headers};

/// The leader's Fetch response for one partition.
pub(crate) struct LeaderResponse<'a> {
    pub(crate) result: FetchReply,
    /// Complete record batches, with their offsets and leader epochs already assigned.
    pub(crate) records: &'a [u8],
    pub(crate) offsets: LeaderOffsets,
    /// Whether this replica is in the ISR or the ELR, and so is expected to have all committed records.
    pub(crate) is_complete: bool,
    /// Whether the leader may run a version whose retention does not commit the log start offset (decision 0050).
    pub(crate) trusts_log_start: bool,
    /// The leader's clean offset, if the leader may have removed tombstones at or after the fetch offset.
    pub(crate) clean_offset: Option<Offset>,
}

/// When and how a follower sends its next fetch for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextFetch {
    /// The follower fetches again as soon as the appended records are flushed.
    Continue,
    /// The follower fetches again after a backoff or a metadata change.
    BackOff,
    /// The follower fetches again immediately in a new fetch session. The response was stale or caused a truncation, so
    /// its high watermark was not applied, and the leader would not resend it in the same session.
    ResetSession,
}

impl Partition {
    /// Records a follower's fetch on the leader. The fetch offset acknowledges all earlier records and may advance the
    /// high watermark.
    pub(crate) fn record_follower_fetch(
        &self,
        fetch: &ReplicaFetch,
        registered: Registration,
        now_ms: i64,
    ) -> Result<(), ErrorCode> {
        let mut state = self.state.lock();
        let State { role, log, .. } = &mut *state;
        let Role::Leader(leader) = role else { return Err(ErrorCode::NotLeaderOrFollower) };
        let epoch = leader.epoch();
        let end_offset = leader.log_end_offset();
        // The current epoch is not in the log's epoch cache until it has a record.
        let epoch_end = |requested_epoch| match requested_epoch == epoch {
            true => EpochEnd { epoch, end_offset },
            false => epoch_end(log, requested_epoch),
        };
        match leader.on_fetch(fetch, registered, log.log_start_offset(), epoch_end, now_ms) {
            Ok(chronik_replication::ReplicaFetchResult::Accepted { advanced }) => {
                self.on_progress(&mut state, advanced);
                Ok(())
            }
            // The fetch handler detects and reports the divergence or out-of-range offset when it reads the log.
            Ok(chronik_replication::ReplicaFetchResult::Diverges(_)) | Err(ReplicaFetchError::OutOfRange(_)) => Ok(()),
            Err(error) => Err(error.code()),
        }
    }

    /// Returns the preferred read replica for a consumer in `rack` (KIP-392), or `None` if this broker is not the
    /// leader or `offset` is below the log start offset.
    pub(crate) fn read_replica<'a>(
        &self,
        rack: &str,
        rack_of: impl Fn(BrokerId) -> Option<&'a str>,
        offset: Offset,
    ) -> Option<BrokerId> {
        let state = self.state.lock();
        let Role::Leader(leader) = &state.role else { return None };
        (offset >= state.log.log_start_offset()).then(|| leader.preferred_read_replica(rack, rack_of, offset))
    }

    /// Returns the ISR change to request from the controller, or `None` if none is needed. Brokers for which
    /// `is_fenced` returns true cannot join the ISR.
    pub(crate) fn propose_isr_change(
        &self,
        is_fenced: impl Fn(BrokerId) -> bool,
        now_ms: i64,
        max_lag_ms: i64,
    ) -> Option<AlterPartition> {
        let mut state = self.state.lock();
        let Role::Leader(leader) = &mut state.role else { return None };
        let fenced: Vec<_> = leader.followers().filter(|id| is_fenced(*id)).collect();
        let advanced = fenced.into_iter().fold(false, |advanced, id| leader.on_broker_inactive(id) | advanced);
        let advanced = leader.expire_idle_followers(now_ms, max_lag_ms) | advanced;
        let change = leader.maybe_alter_isr(now_ms, max_lag_ms);
        if advanced {
            self.on_progress(&mut state, true);
        }
        change
    }

    /// Handles the controller's response to an AlterPartition request.
    pub(crate) fn handle_alter_isr_response(&self, change: &AlterPartition, error_code: ErrorCode) {
        let mut state = self.state.lock();
        let Role::Leader(leader) = &mut state.role else { return };
        if leader.on_alter_isr_response(change, error_code) {
            self.on_progress(&mut state, true);
        }
    }

    /// Returns the position for the follower's next fetch, or `None` if it must not fetch now.
    ///
    /// An incomplete replica does not fetch, which keeps it from joining the ISR.
    pub(crate) fn next_fetch(&self) -> Option<FetchPosition> {
        let mut state = self.state.lock();
        let Role::Follower(follower) = &state.role else { return None };
        let next = follower.next_fetch(&log_state(&state.log, &state.config));
        let next = next.filter(|_| state.rejection.is_none() && !self.is_incomplete());
        if next.is_some() {
            state.last_fetch_at = Some(Instant::now());
        }
        next
    }

    /// Returns whether the data directory's free space is below `log.dirs.min.free.bytes`.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.dir.health().is_low_on_space
    }

    /// Applies the leader's response to the fetch that was sent at `position`, by appending to or truncating the log.
    /// Blocks the calling thread.
    pub(crate) fn apply_leader_response(
        self: &Arc<Self>,
        position: &FetchPosition,
        response: &LeaderResponse<'_>,
        now_ms: i64,
    ) -> NextFetch {
        let mut state = self.state.lock();
        if state.rejection.is_some() {
            return NextFetch::BackOff;
        }
        let local_log = log_state(&state.log, &state.config);
        let leader_start = self.confirmed_offsets(response).log_start;
        let State { role, log, .. } = &mut *state;
        let Role::Follower(follower) = role else { return NextFetch::BackOff };
        let mut action = follower.on_fetch_reply(position, response.result, &local_log, |epoch| epoch_end(log, epoch));
        let LeaderOffsets { log_start, high_watermark } = response.offsets;
        if response.result == FetchReply::Failed(ErrorCode::OffsetOutOfRange) && high_watermark >= 0 {
            // The high watermark can stand in for the leader's log end offset. If this log has records and ends beyond
            // the leader's, the response has a diverging epoch instead, so this truncates only a log without records.
            action = follower.on_out_of_range(position, leader_start, high_watermark.max(log_start), &local_log);
        }
        let is_outdated = matches!(action, FollowerAction::Append { .. })
            && follower.check_outdated(response.clean_offset, &local_log)
            && !is_injected(Fault::OutdatedStrayReused);
        let is_truncation =
            is_outdated || matches!(action, FollowerAction::Truncate { .. } | FollowerAction::Reset { .. });
        // Only a clean election leaves a follower in the ISR or ELR, and it keeps all that `acks=all` acknowledged.
        let acked_end = if response.is_complete { state.locally_acked_end } else { local_log.end };
        let result = match action {
            FollowerAction::Append { .. } if is_outdated => {
                let reason = "the leader may have removed tombstones that this replica has missed";
                self.discard_records(&mut state, leader_start, None, now_ms, reason)
            }
            // A replica that can be elected keeps its log, because it could otherwise lead without any records.
            FollowerAction::Truncate { to, lost }
                if !response.is_complete && self.truncates_compacted(&state, to, lost.is_some()) =>
            {
                let reason = "the leader lacks records that this replica may have used for compaction";
                let discarded = self.discard_records(&mut state, leader_start, Some(to), now_ms, reason);
                discarded.map(|()| self.report_truncation(to..local_log.end, acked_end, lost))
            }
            FollowerAction::Append { start_at } => self.append_from_leader(&mut state, start_at, response, now_ms),
            FollowerAction::Truncate { to, lost } => {
                let end = state.log.end_after_truncation(to).map_err(|e| e.to_string());
                let change = |log: &mut Log| log.save_records_from(to).and_then(|()| log.truncate_to(to));
                let truncated = end.and_then(|end| self.truncate(&mut state, end, change));
                truncated.map(|()| self.report_truncation(to..local_log.end, acked_end, lost))
            }
            FollowerAction::Reset { at, lost } => {
                let diverges_at = Some(at);
                // A log that restarted at a higher offset would lack records that have not been deleted.
                let at = at.min(self.committed_start().max(leader_start));
                let truncated = self.reset_log(&mut state, at, diverges_at, now_ms);
                truncated.map(|()| self.report_truncation(at.max(local_log.start)..local_log.end, acked_end, lost))
            }
            FollowerAction::Ignore => return NextFetch::ResetSession,
            FollowerAction::Overlap { first } => {
                let topic = &self.topic;
                let partition = self.key.index;
                error!(%topic, %partition, base_offset = %first, log_end_offset = %local_log.end,
                    "the leader sent a batch that starts before this replica's log end offset; discarding the \
                     response and retrying after a backoff");
                return NextFetch::BackOff;
            }
            FollowerAction::ListOffsets | FollowerAction::BackOff | FollowerAction::AwaitNewEpoch => {
                return NextFetch::BackOff;
            }
        };
        // The caller flushes only after the whole response, whose partitions may outnumber the file descriptors.
        if state.log.should_sync() {
            self.schedule_sync(&mut state);
        }
        if state.log.must_sync() {
            self.finish_syncs(&mut state);
        }
        let logged = std::mem::replace(&mut state.last_follower_error, result.clone().err());
        match result {
            Ok(()) if is_truncation => NextFetch::ResetSession,
            Ok(()) => NextFetch::Continue,
            Err(reason) => {
                if logged.as_ref() != Some(&reason) {
                    warn!(topic = %self.topic, partition = %self.key.index, "cannot apply the leader's fetch response; retrying after a backoff: {reason}");
                }
                NextFetch::BackOff
            }
        }
    }

    /// Returns the leader's offsets, but no higher log start offset than the metadata's. A follower never deletes
    /// records because of what only the leader's disk claims, except during an upgrade.
    fn confirmed_offsets(&self, response: &LeaderResponse<'_>) -> LeaderOffsets {
        if response.trusts_log_start {
            return response.offsets;
        }
        LeaderOffsets { log_start: response.offsets.log_start.min(self.committed_start()), ..response.offsets }
    }

    fn append_from_leader(
        &self,
        state: &mut MutexGuard<'_, State>,
        start_at: Option<Offset>,
        response: &LeaderResponse<'_>,
        now_ms: i64,
    ) -> Result<(), String> {
        // Batches from a leader epoch newer than this replica's are rejected. With such a batch in its log, the replica
        // would wait for the cluster metadata to reach that epoch, which may never happen.
        if let Some(batch_ahead) =
            batch_headers(response.records).find(|batch| batch.partition_leader_epoch > state.role.epoch())
        {
            return Err(format!(
                "the batch at offset {} has a leader epoch newer than the partition's current leader epoch, so its \
                 header is corrupt",
                batch_ahead.base_offset
            ));
        }
        if let Some(at) = start_at {
            self.reset_log(state, at, None, now_ms)?;
        }
        if !response.records.is_empty() {
            self.mark_unclean(state).map_err(|e| e.to_string())?;
            let before = state.log.log_end_offset();
            let appended = state.log.append_as_follower(response.records, now_ms);
            // The log end offset is published even if the append failed partway.
            let end = state.log.log_end_offset();
            if end > before {
                self.record_append(state, end, response.records.len());
            }
            // Recovery mistakes a compaction gap for a torn tail unless a producer snapshot follows it. The snapshot is
            // flushed with the records that let this replica join the ISR.
            let high_watermark = response.offsets.high_watermark;
            if state.config.cleanup_policy.compact && before < high_watermark && high_watermark <= end {
                state.log.snapshot_producers();
            }
            match appended {
                Ok(()) => {}
                // The batches were corrupted in transit or do not continue this log. The local disk is fine, so the
                // directory is not marked as failed.
                Err(
                    e @ (AppendError::Corrupt { .. }
                    | AppendError::Incomplete { .. }
                    | AppendError::Malformed { .. }
                    | AppendError::Overlap { .. }),
                ) => return Err(e.to_string()),
                Err(e @ AppendError::StaleLeaderEpoch { epoch, .. }) => {
                    if !response.is_complete {
                        self.truncate_batch_with_bad_epoch(state, epoch)?;
                    }
                    return Err(e.to_string());
                }
                Err(e) => return Err(self.handle_append_error(state, e).to_string()),
            }
        }
        let local_log = log_state(&state.log, &state.config);
        let Role::Follower(follower) = &mut state.role else { return Ok(()) };
        let advanced = follower.on_append(self.confirmed_offsets(response), &local_log);
        if let Some(log_start) = advanced.log_start {
            state.log.advance_log_start(log_start);
            self.publish_log_start(state);
        }
        self.on_progress(state, advanced.high_watermark);
        Ok(())
    }

    /// Truncates the last local batch if its leader epoch field is corrupt, so that it is fetched again. The CRC does
    /// not cover that field.
    ///
    /// `epoch` is the leader epoch of the next batch fetched from the leader. Epochs never decrease within a log, so
    /// the last local batch counts as corrupt if it alone has a higher epoch.
    fn truncate_batch_with_bad_epoch(
        &self,
        state: &mut MutexGuard<'_, State>,
        epoch: LeaderEpoch,
    ) -> Result<(), String> {
        let last = state.log.end_after_truncation(state.log.log_end_offset() - 1).map_err(|e| e.to_string())?;
        if state.log.latest_epoch() > epoch && state.log.epoch_at(last - 1) <= epoch {
            self.truncate(state, last, |log| log.truncate_to(last))?;
        }
        Ok(())
    }

    /// Deletes all records of a follower's log, and restarts it at offset `at`. The records from `diverges_at` on are
    /// saved, because the leader lacks them.
    pub(super) fn reset_log(
        &self,
        state: &mut MutexGuard<'_, State>,
        at: Offset,
        diverges_at: Option<Offset>,
        now_ms: i64,
    ) -> Result<(), String> {
        self.truncate(state, at, |log| {
            diverges_at.map_or(Ok(()), |offset| log.save_records_from(offset))?;
            self.announce_deletion(at);
            log.truncate_fully_and_start_at(at, now_ms)
        })
    }

    /// Runs `change`, which truncates or resets a follower's log so that it ends at `end`, and updates the checkpoints
    /// and published offsets to match.
    pub(super) fn truncate(
        &self,
        state: &mut MutexGuard<'_, State>,
        end: Offset,
        change: impl FnOnce(&mut Log) -> Result<(), ChangeError>,
    ) -> Result<(), String> {
        // Any pending fsync must finish first, because its result refers to the log before the truncation.
        let epoch = state.role.epoch();
        self.finish_syncs(state);
        // The lock was released while waiting for the fsync, so the state may have changed.
        if state.rejection.is_some() || state.role.is_leader() || state.role.epoch() != epoch {
            return Err("the partition was closed or its leader changed before the log could be truncated".into());
        }
        self.mark_unclean(state).map_err(|e| e.to_string())?;
        // The checkpoints are lowered first, because startup treats a log that ends below its recovery point as
        // corrupt.
        self.checkpoints.truncate(self.topic.as_str(), self.key.index, end).map_err(|e| e.to_string())?;
        if end < state.role.high_watermark() {
            self.withdraw_last_stable();
        }
        state.markers = MarkerState::default();
        // A change that runs out of disk space may have shortened the log.
        let changed = change(&mut state.log).map_err(|e| e.to_string());
        if let Err(reason) = &changed
            && state.log.is_failed()
        {
            self.fail(state, reason);
            return changed;
        }
        let local_log = log_state(&state.log, &state.config);
        (state.append_times, state.uncommitted_appends) = (AppendTimes::default(), VecDeque::new());
        state.locally_acked_end = state.locally_acked_end.min(local_log.end);
        if let Role::Follower(follower) = &mut state.role {
            follower.on_truncate(&local_log);
        }
        // Truncation lowers both offsets, and other threads read them without a lock. Lowering the high watermark
        // before the log end offset keeps it from ever exceeding the log end offset.
        self.high_watermark.store(state.role.high_watermark(), Ordering::Release);
        self.log_end.store(local_log.end, Ordering::Release);
        self.publish_log_start(state);
        changed
    }

    /// Logs a truncation and updates the truncation metrics. `lost` is the truncated offset range that was below the
    /// high watermark, or after a crash, below the last checkpointed high watermark. Records below `acked_end` may have
    /// been acknowledged.
    fn report_truncation(&self, truncated: Range<Offset>, acked_end: Offset, lost: Option<Range<Offset>>) {
        let topic = &self.topic;
        let partition = self.key.index;
        if !truncated.is_empty() {
            self.metrics.truncated_records.inc_by(truncated.end.0.abs_diff(truncated.start.0));
            if acked_end <= truncated.start {
                info!(
                    %topic, %partition, from_offset = %truncated.start, to_offset = %truncated.end,
                    "truncated records that were in flight when the leader changed"
                );
            } else {
                warn!(
                    %topic, %partition, from_offset = %truncated.start, to_offset = %truncated.end,
                    "truncated records that the leader does not have; they are saved in the partition's directory as \
                     *.cut-diverged-*, because they may have been acknowledged"
                );
            }
        }
        if let Some(lost) = lost {
            self.metrics.lost_records.inc_by(lost.end.0.abs_diff(lost.start.0));
            error!(
                %topic, %partition, from_offset = %lost.start, to_offset = %lost.end,
                "committed records are lost: the elected leader does not have them, so this replica truncated them"
            );
        }
    }

    /// Starts an fsync of the segment files if the flush settings require one. Does not wait for it.
    pub(crate) fn start_flush(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.needs_flush() || state.log.should_sync() {
            self.schedule_sync(&mut state);
        }
    }

    /// Waits until all appended records are durable if `flush.mode` is `sync`. A follower calls this before its next
    /// fetch. It commits the journal on the calling thread, which avoids two thread switches.
    pub(crate) fn wait_until_durable(self: &Arc<Self>) {
        let mut state = self.state.lock();
        while !self.dir.has_failed() && state.rejection.is_none() {
            self.complete_commits(&mut state);
            if !state.awaits_durability() {
                return;
            }
            if state.log.needs_commit() {
                MutexGuard::unlocked(&mut state, || self.group_commit.commit_for_fetcher());
            } else {
                self.queue_sync(&mut state);
                self.finish_syncs(&mut state);
            }
        }
    }
}

fn epoch_end(log: &Log, epoch: LeaderEpoch) -> EpochEnd {
    let (epoch, end_offset) = log.end_offset_for_epoch(epoch);
    EpochEnd { epoch, end_offset }
}
