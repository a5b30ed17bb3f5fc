//! A follower's side of replication: applies the leader's Fetch responses by appending to the log or truncating it.

use std::ops::Range;
use std::sync::Arc;

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::Offset;
use chronik_replication::{Acks, Consequence, FetchPosition, FetchReply, FollowerAction, LeaderOffsets};
use chronik_storage::AppendError;
use parking_lot::MutexGuard;
use tracing::{error, info, warn};

use super::durable_log::{DurableLog, Truncation};
use super::marker_state::MarkerState;
use super::{AppendOrigin, Partition, ProduceError, State};

/// The leader's Fetch response for one partition.
pub(crate) struct LeaderResponse<'a> {
    pub(crate) result: FetchReply,
    /// Complete record batches, with their offsets and leader epochs already assigned.
    pub(crate) records: &'a [u8],
    pub(crate) offsets: LeaderOffsets,
    /// Whether this replica is in the ISR or the ELR, and so is expected to have all committed records.
    pub(crate) is_complete: bool,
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

impl LeaderResponse<'_> {
    /// Returns the leader's offsets, but no higher log start offset than the metadata's. A follower never deletes
    /// records because of what only the leader's disk claims.
    fn confirmed_offsets(&self, log: &DurableLog) -> LeaderOffsets {
        LeaderOffsets { log_start: self.offsets.log_start.min(log.committed_start()), ..self.offsets }
    }
}

impl Partition {
    /// Returns the position for the follower's next fetch, or `None` if it must not fetch now.
    pub(crate) fn next_fetch(&self) -> Option<FetchPosition> {
        self.change(|state| {
            let may_fetch = state.log.is_open() && !state.health().requires(Consequence::StopFetching);
            if may_fetch { state.role.next_fetch(&state.log) } else { None }
        })
    }

    /// Returns whether the data directory's free space is below `log.dirs.min.free.bytes`.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.log_dir.data_dir().health().is_low_on_space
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
        let State { log, role, .. } = &mut *state;
        if !log.is_open() {
            return NextFetch::BackOff;
        }
        let local_log = log.state();
        let leader_start = response.confirmed_offsets(log).log_start;
        let action = role.on_response(log, position, response, leader_start);
        let is_append = matches!(action, FollowerAction::Append { .. });
        let is_outdated =
            is_append && role.check_outdated(log, response.clean_offset) && !is_injected(Fault::OutdatedStrayReused);
        // Only a clean election leaves a follower in the ISR or ELR, and it keeps all that `acks=all` acknowledged.
        let acked_end = if response.is_complete { role.locally_acked_end() } else { local_log.end };

        let result = match action {
            FollowerAction::Append { .. } if is_outdated => {
                let reason = "the leader may have removed tombstones that this replica has missed";
                self.discard_records(&mut state, leader_start, None, now_ms, reason)
            }
            FollowerAction::Append { start_at } => self.append_response(&mut state, start_at, response, now_ms),
            FollowerAction::Truncate { to, lost } => {
                // A replica that can be elected keeps its log, because it could otherwise lead without any records.
                let discards = !response.is_complete && state.cleaner.may_have_used(&state.log, to, lost.is_some());
                let truncated = if discards {
                    let reason = "the leader lacks records that this replica may have used for compaction";
                    self.discard_records(&mut state, leader_start, Some(to), now_ms, reason)
                } else {
                    self.truncate(&mut state, Truncation::To(to), Some(to))
                };
                truncated.map(|()| report_truncation(&state.log, to..local_log.end, acked_end, lost))
            }
            FollowerAction::Reset { at: diverges_at, lost } => {
                // A log that restarted at a higher offset would lack records that have not been deleted.
                let at = diverges_at.min(state.log.committed_start());
                let reset = self.truncate(&mut state, Truncation::Reset { at, now_ms }, Some(diverges_at));
                reset.map(|()| report_truncation(&state.log, at.max(local_log.start)..local_log.end, acked_end, lost))
            }
            FollowerAction::Ignore => return NextFetch::ResetSession,
            FollowerAction::Overlap { first } => {
                let (topic, partition) = state.log.name();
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
        let is_new_error = state.role.set_follower_error(result.clone().err());
        match result {
            Ok(()) if is_append && !is_outdated => NextFetch::Continue,
            Ok(()) => NextFetch::ResetSession,
            Err(reason) => {
                if is_new_error {
                    warn!(topic = %self.topic, partition = %self.key.index,
                        "cannot apply the leader's fetch response; retrying after a backoff: {reason}");
                }
                NextFetch::BackOff
            }
        }
    }

    /// Truncates a follower's log. The records from `save_from` on are saved, because the leader may lack them.
    pub(super) fn truncate(
        &self,
        state: &mut MutexGuard<'_, State>,
        truncation: Truncation,
        save_from: Option<Offset>,
    ) -> Result<(), String> {
        let end = match truncation {
            Truncation::To(offset) => state.log.end_after_truncation(offset).map_err(|e| e.to_string())?,
            Truncation::Reset { at, .. } => at,
        };
        let epoch = state.role.epoch();
        self.finish_syncs(state);
        // The lock was released while waiting for the fsync, so the state may have changed.
        let State { log, role, markers, .. } = &mut **state;
        if !log.is_open() || role.is_leader() || role.epoch() != epoch {
            return Err("the partition was closed or its leader changed before the log could be truncated".into());
        }

        log.prepare_truncation(end)?;
        if end < role.high_watermark() {
            self.published.withdraw_last_stable();
        }
        *markers = MarkerState::default();
        let truncated = log.truncate(truncation, save_from);
        if !log.is_failed() {
            role.on_truncate(log);
        }
        self.publish(state);
        truncated
    }

    /// Appends the records of a response, with the truncations that this can require before or afterward.
    fn append_response(
        self: &Arc<Self>,
        state: &mut MutexGuard<'_, State>,
        start_at: Option<Offset>,
        response: &LeaderResponse<'_>,
        now_ms: i64,
    ) -> Result<(), String> {
        if let Some(at) = start_at {
            // The offset comes from a batch header, which must not be corrupt.
            state.role.check_epochs(response.records).map_err(|e| e.to_string())?;
            self.truncate(state, Truncation::Reset { at, now_ms }, None)?;
        }
        let origin = AppendOrigin::Replicated(response.records, response.confirmed_offsets(&state.log));
        let Err(error) = self.append_locked(state, origin, Acks::None, now_ms) else { return Ok(()) };

        // The CRC does not cover the leader epoch, and epochs never decrease within a log. If the last local batch
        // alone has a higher epoch than the fetched one, it is corrupt and must be fetched again.
        if let ProduceError::InvalidFetchedBatch(cause) = &error
            && let AppendError::StaleLeaderEpoch { epoch, .. } = **cause
            && !response.is_complete
        {
            let last = state.log.end_after_truncation(state.log.log_end_offset() - 1).map_err(|e| e.to_string())?;
            if state.log.latest_epoch() > epoch && state.log.epoch_at(last - 1) <= epoch {
                self.truncate(state, Truncation::To(last), None)?;
            }
        }
        Err(error.to_string())
    }

    /// Empties a follower's log, so that the follower replicates it again from the leader's log start offset.
    fn discard_records(
        &self,
        state: &mut MutexGuard<'_, State>,
        leader_log_start: Offset,
        diverges_at: Option<Offset>,
        now_ms: i64,
        reason: &str,
    ) -> Result<(), String> {
        let at = leader_log_start.max(state.log.log_start_offset());
        let log_end = state.log.log_end_offset();
        self.truncate(state, Truncation::Reset { at, now_ms }, diverges_at)?;
        warn!(topic = %self.topic, partition = %self.key.index, %log_end,
            "discarded this replica's records and replicating them again, because {reason}");
        Ok(())
    }
}

/// Logs a truncation and updates the truncation metrics. `lost` is the truncated offset range that was below the
/// high watermark, or after a crash, below the last checkpointed high watermark. Records below `acked_end` may have
/// been acknowledged.
fn report_truncation(log: &DurableLog, truncated: Range<Offset>, acked_end: Offset, lost: Option<Range<Offset>>) {
    let (topic, partition) = log.name();
    let metrics = log.log_dir().metrics();
    if !truncated.is_empty() {
        metrics.truncated_records.inc_by(truncated.end.0.abs_diff(truncated.start.0));
        if acked_end <= truncated.start {
            info!(%topic, %partition, from_offset = %truncated.start, to_offset = %truncated.end,
                "truncated records that were in flight when the leader changed");
        } else {
            warn!(%topic, %partition, from_offset = %truncated.start, to_offset = %truncated.end,
                "truncated records that the leader does not have; they are saved in the partition's directory as \
                 *.cut-diverged-*, because they may have been acknowledged");
        }
    }
    if let Some(lost) = lost {
        metrics.lost_records.inc_by(lost.end.0.abs_diff(lost.start.0));
        error!(%topic, %partition, from_offset = %lost.start, to_offset = %lost.end,
            "committed records are lost: the elected leader does not have them, so this replica truncated them");
    }
}
