//! Compacts one partition's log concurrently with appends and reads, and keeps the replica from missing a tombstone
//! (decision 0046).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_metadata::image::RemovalBound;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::compaction::{Compaction, CompactionError, CompactionOptions, CompactionResult};
use parking_lot::MutexGuard;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{Partition, State};

/// What a replica remembers between compactions while its log is open.
#[derive(Default)]
pub(super) struct CleanerState {
    /// The highest removal bound that this replica has read from the metadata.
    bound: RemovalBound,
    /// The log end offset at the last check, and the time at which a check first saw that offset.
    unchanged_since: Option<(Offset, Instant)>,
    /// The removal offset of the last compaction, or 0 if there was none.
    checked_below: Offset,
    /// The wall-clock time in milliseconds at which the next tombstone below `checked_below` expires.
    next_expiry_ms: i64,
}

impl State {
    /// Returns the offset below which the removal bound covers this log. Any replica may have removed tombstones there.
    fn removal_offset(&self) -> Offset {
        let RemovalBound { leader_epoch, offset } = self.cleaner.bound;
        let later_epoch = self.log.epochs().entries().iter().find(|entry| entry.epoch > leader_epoch);
        offset.min(later_epoch.map_or(self.log.log_end_offset(), |entry| entry.start_offset))
    }
}

impl Partition {
    /// Compacts the log if compaction is due, and stops early if `should_continue` returns false. `bound` is `None` if
    /// no other copy of the partition has existed up to `leader_epoch`. Blocks the calling thread.
    pub(crate) fn compact(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        bound: Option<RemovalBound>,
        mut options: CompactionOptions,
        now_ms: i64,
        should_continue: &dyn Fn() -> bool,
    ) {
        let is_only_copy = bound.is_none();
        self.set_removal_bound(bound);
        let removal_offset = match is_only_copy || is_injected(Fault::TombstonesRemovedEarly) {
            true => self.first_dirty_offset(),
            false => self.clean_offset.load(Ordering::Acquire),
        };
        options.removal_offset = removal_offset;
        if !is_only_copy && self.roll_if_idle(now_ms) {
            // No appends trigger the next compaction, and the other replicas cannot remove tombstones without it.
            let state = self.state.lock();
            let checked_below = state.cleaner.checked_below;
            let next_expiry_ms = state.cleaner.next_expiry_ms;
            options.min_cleanable_dirty_ratio = 0.0;
            options.checks_tombstones =
                removal_offset > 0 && (removal_offset != checked_below || now_ms >= next_expiry_ms);
        }
        let Some(compaction) = self.plan_compaction(options, now_ms) else { return };
        let replace = |rewritten| {
            let mut state = self.state.lock();
            // In a later leader epoch, a new replica may be copying the log.
            let needs_bound = is_only_copy && state.role.epoch() > leader_epoch;
            // If the log was closed during compaction, its segments must not be replaced, because the same directory
            // may have been opened again.
            if state.rejection.is_some() || needs_bound { Ok(false) } else { state.log.replace_segments(rewritten) }
        };
        let result = compaction.run(should_continue, replace).inspect_err(|e| self.handle_compaction_error(e));
        // A compaction that ended early may have replaced segments too.
        self.flush_segment_sizes();
        if let Ok(result) = result {
            self.record_compaction(&compaction, removal_offset, result);
        }
    }

    /// Flushes the sizes of the compacted segments, without which recovery cannot tell a truncated one from a gap.
    fn flush_segment_sizes(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.rejection.is_none() {
            // An fsync that was queued before the compaction does not cover the sizes.
            self.finish_syncs(&mut state);
            drop(state);
            self.flush();
        }
    }

    fn record_compaction(&self, compaction: &Compaction, removal_offset: Offset, result: CompactionResult) {
        let CompactionResult { first_dirty_offset, bytes_before, bytes_after, next_expiry_ms } = result;
        let topic = &self.topic;
        let partition = self.key.index;
        let mut state = self.state.lock();
        // After a deletion, the checkpoint entry may belong to a new topic with the same name. After a truncation, the
        // result would mark records as compacted that were appended later.
        if state.rejection.is_some() || compaction.is_outdated() {
            return;
        }
        self.checkpoints.set_first_dirty_offset(topic.as_str(), partition, first_dirty_offset);
        (state.cleaner.checked_below, state.cleaner.next_expiry_ms) = (removal_offset, next_expiry_ms);
        if bytes_before > 0 {
            info!(%topic, %partition, bytes_before, bytes_after, %first_dirty_offset, %removal_offset,
                "compacted the log");
        }
    }

    /// Rolls the active segment if the log has had no append for `segment.ms`, and returns whether that is the case.
    fn roll_if_idle(self: &Arc<Self>, now_ms: i64) -> bool {
        let mut state = self.state.lock();
        let end = state.log.log_end_offset();
        let unchanged = state.cleaner.unchanged_since.filter(|(offset, _)| *offset == end);
        let (_, since) = *state.cleaner.unchanged_since.insert(unchanged.unwrap_or((end, Instant::now())));
        let segment_age = Duration::from_millis(state.log.options().segment_ms.max(1).unsigned_abs());
        if since.elapsed() < segment_age || state.rejection.is_some() {
            return false;
        }
        if state.log.can_roll() && self.mark_unclean(&mut state).is_ok() {
            let rolled = state.log.roll(now_ms);
            drop(state);
            match rolled {
                Ok(()) => self.flush(),
                Err(e) => self.handle_compaction_error(&CompactionError::Replace(e)),
            }
        }
        true
    }

    /// Returns whether the closed segments need compaction now, or will once the compaction lag has elapsed.
    pub(crate) fn needs_compaction(&self, options: CompactionOptions) -> bool {
        let max_compaction_lag_ms = if options.max_compaction_lag_ms == i64::MAX { i64::MAX } else { 0 };
        let without_lag = CompactionOptions { min_compaction_lag_ms: 0, max_compaction_lag_ms, ..options };
        self.plan_compaction(without_lag, i64::MAX).is_some()
    }

    fn plan_compaction(&self, options: CompactionOptions, now_ms: i64) -> Option<Compaction> {
        let state = self.state.lock();
        if state.rejection.is_some() || !state.config.cleanup_policy.compact {
            return None;
        }
        let high_watermark = state.role.high_watermark();
        state.log.plan_compaction(self.first_dirty_offset(), high_watermark, options, now_ms).unwrap_or_else(|e| {
            warn!(topic = %self.topic, partition = %self.key.index, "skipping compaction: cannot determine which segments to compact: {e}");
            None
        })
    }

    fn first_dirty_offset(&self) -> Offset {
        self.checkpoints.first_dirty_offset(self.topic.as_str(), self.key.index)
    }

    /// Returns the offset below which this replica has compacted its log, or `None` if the removal bound has reached
    /// it.
    pub(crate) fn compacted_beyond_bound(&self) -> Option<Offset> {
        let state = self.state.lock();
        Some(self.first_dirty_offset().min(state.role.high_watermark())).filter(|to| *to > state.removal_offset())
    }

    /// Returns the offset below which the log is known to be compacted, by this replica or by the one that it copied.
    pub(super) fn compacted_to(&self, state: &State) -> Offset {
        self.first_dirty_offset().max(state.removal_offset())
    }

    /// Returns whether compaction may have removed records from any part of the log.
    pub(crate) fn may_be_compacted(&self) -> bool {
        let state = self.state.lock();
        state.config.cleanup_policy.compact || self.compacted_to(&state) > 0
    }

    /// Applies the partition's removal bound from the metadata. A replica must have the bound of an image before it
    /// leads according to that image, because it may have copied a log from which tombstones were removed.
    pub(crate) fn set_removal_bound(&self, bound: Option<RemovalBound>) {
        let Some(bound) = bound else { return };
        let mut state = self.state.lock();
        state.cleaner.bound = state.cleaner.bound.max(bound);
        self.publish_removal_offset(&state);
    }

    /// Publishes the offsets that [`Partition::clean_offset_for`] reads. Compaction uses only the published offsets.
    pub(super) fn publish_removal_offset(&self, state: &State) {
        if state.cleaner.bound.offset > 0 {
            let removal_offset = state.removal_offset();
            self.clean_offset.store(removal_offset.min(self.first_dirty_offset()), Ordering::Release);
            self.removal_offset.store(removal_offset, Ordering::Release);
        }
    }

    /// Returns the clean offset for a follower's fetch from `offset`, or `None` if no tombstone at or after `offset`
    /// can have been removed. Does not take the state lock.
    pub(crate) fn clean_offset_for(&self, offset: Offset) -> Option<Offset> {
        (offset < self.removal_offset.load(Ordering::Acquire)).then(|| self.clean_offset.load(Ordering::Acquire))
    }

    /// Returns whether truncating to `offset` would discard records for which compaction may have removed earlier
    /// records with the same key. `is_committed` is whether `offset` is below the high watermark.
    pub(super) fn truncates_compacted(&self, state: &State, offset: Offset, is_committed: bool) -> bool {
        offset < self.compacted_to(state) || is_committed && state.config.cleanup_policy.compact
    }

    /// Empties a follower's log, so that the follower replicates it again from the leader's log start offset.
    pub(super) fn discard_records(
        &self,
        state: &mut MutexGuard<'_, State>,
        leader_log_start: Offset,
        diverges_at: Option<Offset>,
        now_ms: i64,
        reason: &str,
    ) -> Result<(), String> {
        let at = leader_log_start.max(state.log.log_start_offset());
        let log_end = state.log.log_end_offset();
        self.reset_log(state, at, diverges_at, now_ms)?;
        warn!(topic = %self.topic, partition = %self.key.index, %log_end,
            "discarded this replica's records and replicating them again, because {reason}");
        Ok(())
    }

    fn handle_compaction_error(&self, e: &CompactionError) {
        let topic = &self.topic;
        let partition = self.key.index;
        let mut state = self.state.lock();
        match e {
            CompactionError::Aborted => {}
            // The partition was deleted or closed, or the data directory failed, so this error is irrelevant.
            _ if state.rejection.is_some() => {}
            CompactionError::Sync(_) => {
                error!(%topic, %partition, "compaction failed: {e}");
                self.fail(&mut state, &e.to_string());
            }
            _ if state.log.is_failed() => {
                error!(%topic, %partition, "compaction failed: {e}");
                self.fail(&mut state, &e.to_string());
            }
            CompactionError::Corrupt { .. } => {
                error!(%topic, %partition, "the log cannot be compacted while it contains corrupt records: {e}")
            }
            CompactionError::Io(_) | CompactionError::Replace(_) => {
                warn!(%topic, %partition, "compaction failed and will be retried: {e}")
            }
        }
    }
}
