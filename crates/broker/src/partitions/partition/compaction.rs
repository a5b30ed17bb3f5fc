//! Compacts one partition's log concurrently with appends and reads.

use chronik_protocol::types::Offset;
use chronik_storage::compaction::{Compaction, CompactionError, CompactionOptions, CompactionResult};
use tracing::{error, info, warn};

use super::Partition;

impl Partition {
    /// Compacts the log if compaction is due, and stops early if `should_continue` returns false. Returns the new first
    /// dirty offset, or `None` if no compaction completed. Blocks the calling thread.
    pub(crate) fn compact(
        &self,
        first_dirty_offset: Offset,
        options: CompactionOptions,
        now_ms: i64,
        should_continue: &dyn Fn() -> bool,
    ) -> Option<Offset> {
        let compaction = self.plan_compaction(first_dirty_offset, options, now_ms)?;
        let replace = |rewritten| {
            let mut state = self.state.lock();
            // If the log was closed during compaction, its segments must not be replaced, because the same directory
            // may have been opened again.
            if state.rejection.is_some() { Ok(false) } else { state.log.replace_segments(rewritten) }
        };
        match compaction.run(should_continue, replace) {
            Ok(CompactionResult { first_dirty_offset, bytes_before, bytes_after }) => {
                let (topic, partition) = (&self.topic, self.key.index);
                info!(%topic, partition, bytes_before, bytes_after, first_dirty_offset, "compacted the log");
                Some(first_dirty_offset)
            }
            Err(e) => {
                self.handle_compaction_error(&e);
                None
            }
        }
    }

    /// Returns whether the closed segments need compaction now, or will once the compaction lag has elapsed.
    pub(crate) fn needs_compaction(&self, first_dirty_offset: Offset, options: CompactionOptions) -> bool {
        let max_compaction_lag_ms = if options.max_compaction_lag_ms == i64::MAX { i64::MAX } else { 0 };
        let without_lag = CompactionOptions { min_compaction_lag_ms: 0, max_compaction_lag_ms, ..options };
        self.plan_compaction(first_dirty_offset, without_lag, i64::MAX).is_some()
    }

    fn plan_compaction(
        &self,
        first_dirty_offset: Offset,
        options: CompactionOptions,
        now_ms: i64,
    ) -> Option<Compaction> {
        let state = self.state.lock();
        if state.rejection.is_some() || !state.config.cleanup_policy.compact {
            return None;
        }
        let high_watermark = state.role.high_watermark();
        state.log.plan_compaction(first_dirty_offset, high_watermark, options, now_ms).unwrap_or_else(|e| {
            warn!(topic = %self.topic, partition = self.key.index, "skipping compaction: cannot determine which segments to compact: {e}");
            None
        })
    }

    fn handle_compaction_error(&self, e: &CompactionError) {
        let (topic, partition) = (&self.topic, self.key.index);
        let mut state = self.state.lock();
        match e {
            CompactionError::Aborted => {}
            // The partition was deleted or closed, or the data directory failed, so this error is irrelevant.
            _ if state.rejection.is_some() => {}
            CompactionError::Sync(_) => {
                error!(%topic, partition, "compaction failed: {e}");
                self.fail(&mut state, &e.to_string());
            }
            _ if state.log.is_failed() => {
                error!(%topic, partition, "compaction failed: {e}");
                self.fail(&mut state, &e.to_string());
            }
            CompactionError::Corrupt { .. } => {
                error!(%topic, partition, "the log cannot be compacted while it contains corrupt records: {e}")
            }
            CompactionError::Io(_) | CompactionError::Replace(_) => {
                warn!(%topic, partition, "compaction failed and will be retried: {e}")
            }
        }
    }
}
