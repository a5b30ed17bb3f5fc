//! Compacts one partition's log concurrently with appends and reads, and keeps the replica from missing a tombstone
//! (`docs/decisions/compaction.md`).

use std::sync::Arc;

use chronik_metadata::image::RemovalBound;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::compaction::{Compaction, CompactionError, CompactionOptions};
use tracing::{error, warn};

use super::cleaner_state::first_dirty_offset;
use super::durable_log::DurableLog;
use super::{Partition, State};

impl Partition {
    /// Compacts the log if compaction is due. `should_continue` receives the bytes read and written since its previous
    /// call, and can stop the compaction early. `bound` is `None` if no other copy of the partition has existed up to
    /// `leader_epoch`. Blocks the calling thread.
    pub(crate) fn compact(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        bound: Option<RemovalBound>,
        mut options: CompactionOptions,
        now_ms: i64,
        should_continue: &dyn Fn(u64) -> bool,
    ) {
        let is_only_copy = bound.is_none();
        self.set_removal_bound(bound);
        let removal_offset = match is_only_copy || is_injected(Fault::TombstonesRemovedEarly) {
            true => first_dirty_offset(&self.state.lock().log),
            false => self.state.lock().cleaner.offsets().clean_offset,
        };
        options.removal_offset = removal_offset;
        if !is_only_copy && self.roll_if_idle(now_ms) {
            // No appends trigger the next compaction, and the other replicas cannot remove tombstones without it.
            options.min_cleanable_dirty_ratio = 0.0;
            options.checks_tombstones = self.state.lock().cleaner.has_due_tombstones(removal_offset, now_ms);
        }

        let Some(compaction) = self.plan_compaction(options, now_ms) else { return };
        let replace = |rewritten| {
            let mut state = self.state.lock();
            // In a later leader epoch, a new replica may be copying the log.
            let needs_bound = is_only_copy && state.role.epoch() > leader_epoch;
            if needs_bound { Ok(false) } else { state.log.replace_segments(rewritten) }
        };
        let result = compaction.run(&|| should_continue(compaction.take_io_bytes()), replace);
        if let Err(e) = &result {
            self.with_log(|log| handle_error(log, e));
        }
        // A compaction that ended early may have replaced segments too.
        self.flush_segment_sizes();

        let State { log, cleaner, .. } = &mut *self.state.lock();
        // After a deletion, the checkpoint entry may belong to a new topic with the same name. After a truncation, the
        // result would mark records as compacted that were appended later.
        if let Ok(result) = result
            && log.is_open()
            && !compaction.is_outdated()
        {
            cleaner.record_compaction(log, removal_offset, result);
        }
    }

    /// Returns whether the closed segments need compaction now, or will once the compaction lag has elapsed.
    pub(crate) fn needs_compaction(&self, options: CompactionOptions) -> bool {
        let max_compaction_lag_ms = if options.max_compaction_lag_ms == i64::MAX { i64::MAX } else { 0 };
        let without_lag = CompactionOptions { min_compaction_lag_ms: 0, max_compaction_lag_ms, ..options };
        self.plan_compaction(without_lag, i64::MAX).is_some()
    }

    /// Returns the offset below which this replica has compacted its log, or `None` if the removal bound has reached
    /// it.
    pub(crate) fn compacted_beyond_bound(&self) -> Option<Offset> {
        let State { log, role, cleaner, .. } = &*self.state.lock();
        Some(first_dirty_offset(log).min(role.high_watermark())).filter(|to| *to > cleaner.removal_offset(log))
    }

    /// Returns whether compaction may have removed records from any part of the log.
    pub(crate) fn may_be_compacted(&self) -> bool {
        let State { log, cleaner, .. } = &*self.state.lock();
        log.config().cleanup_policy.compact || cleaner.compacted_to(log) > 0
    }

    /// Applies the partition's removal bound from the metadata. A replica must have the bound of an image before it
    /// leads according to that image, because it may have copied a log from which tombstones were removed.
    pub(crate) fn set_removal_bound(&self, bound: Option<RemovalBound>) {
        let Some(bound) = bound else { return };
        self.change(|state| state.cleaner.raise_bound(&state.log, bound));
    }

    /// Flushes the sizes of the compacted segments, without which recovery cannot tell a truncated one from a gap.
    fn flush_segment_sizes(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.log.is_open() {
            // An fsync that was queued before the compaction does not cover the sizes.
            self.finish_syncs(&mut state);
            drop(state);
            self.flush();
        }
    }

    /// Rolls the active segment if the log has had no append for `segment.ms`, and returns whether that is the case.
    fn roll_if_idle(self: &Arc<Self>, now_ms: i64) -> bool {
        let mut has_rolled = false;
        let is_idle = self.change(|State { log, cleaner, .. }| {
            let is_idle = cleaner.check_idle(log);
            if is_idle
                && log.can_roll()
                && let Ok(writable) = log.writable()
            {
                match writable.roll(now_ms) {
                    Ok(()) => has_rolled = true,
                    Err(e) => handle_error(log, &CompactionError::Replace(e)),
                }
            }
            is_idle
        });
        if has_rolled {
            self.flush();
        }
        is_idle
    }

    fn plan_compaction(&self, options: CompactionOptions, now_ms: i64) -> Option<Compaction> {
        let State { log, role, .. } = &*self.state.lock();
        if !log.is_open() || !log.config().cleanup_policy.compact {
            return None;
        }
        log.plan_compaction(first_dirty_offset(log), role.high_watermark(), options, now_ms).unwrap_or_else(|e| {
            warn!(topic = %self.topic, partition = %self.key.index,
                "skipping compaction: cannot determine which segments to compact: {e}");
            None
        })
    }
}

fn handle_error(log: &mut DurableLog, e: &CompactionError) {
    let (topic, partition) = log.name();
    match e {
        CompactionError::Aborted => {}
        _ if !log.is_open() => {}
        _ if log.is_failed() || matches!(e, CompactionError::Sync(_)) => {
            error!(%topic, %partition, "compaction failed: {e}");
            log.fail(&e.to_string());
        }
        CompactionError::Corrupt { .. } => {
            error!(%topic, %partition, "the log cannot be compacted while it contains corrupt records: {e}")
        }
        _ => warn!(%topic, %partition, "compaction failed and will be retried: {e}"),
    }
}
