//! Decides from a log's load whether its batches are journaled (`docs/decisions/storage.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_protocol::types::Offset;
use parking_lot::Mutex;

/// The most bytes that a log journals while one batch waits to become durable. For more, writing the bytes twice costs
/// more than a separate fsync.
const MAX_BACKLOG_BYTES: usize = 128 << 10;
/// The time in milliseconds for which a log bypasses the journal after it had a larger backlog. Bypassing relieves the
/// disk, so the backlog alone would send the log straight back to the journal.
const BYPASS_MS: u64 = 250;
/// The most logs that bypass the journal at a time. More would queue for their fsyncs, and that alone could keep their
/// backlogs large after a short stall of the disk.
const MAX_BUSY_LOGS: usize = 16;

/// The logs that bypass a journal, by directory name, with the last time at which each had a large backlog.
#[derive(Default)]
pub(super) struct BusyLogs(Mutex<BTreeMap<Arc<str>, i64>>);

impl BusyLogs {
    /// Adds or renews a log, and returns `false` if too many others are busy.
    pub fn admit(&self, name: &Arc<str>, now_ms: i64) -> bool {
        let mut logs = self.0.lock();
        logs.retain(|_, exceeded_ms| is_recent(*exceeded_ms, now_ms));
        let is_admitted = logs.len() < MAX_BUSY_LOGS || logs.contains_key(name);
        if is_admitted {
            logs.insert(name.clone(), now_ms);
        }
        is_admitted
    }
}

fn is_recent(time_ms: i64, now_ms: i64) -> bool {
    time_ms.abs_diff(now_ms) < BYPASS_MS
}

/// The bytes that a log appends while one sampled batch waits to become durable. They grow with the log's throughput
/// and with the disk's latency.
#[derive(Default)]
pub(super) struct Backlog {
    /// The offset after the sampled batch.
    sampled_end: Offset,
    /// The size of the batches after the sampled one.
    bytes: usize,
    /// The last time at which `bytes` was above [`MAX_BACKLOG_BYTES`].
    exceeded_ms: Option<i64>,
}

impl Backlog {
    /// Counts a batch of `bytes` that ends at offset `end`, in a log that is durable below `durable`. If the
    /// backlog is large, `admit` decides whether the log may bypass the journal.
    pub fn add(&mut self, end: Offset, bytes: usize, durable: Offset, now_ms: i64, admit: impl FnOnce() -> bool) {
        if durable >= self.sampled_end {
            self.sampled_end = end;
            self.bytes = 0;
        } else {
            self.bytes = self.bytes.saturating_add(bytes);
        }
        if self.bytes > MAX_BACKLOG_BYTES && admit() {
            self.exceeded_ms = Some(now_ms);
        }
        self.exceeded_ms.take_if(|exceeded_ms| !is_recent(*exceeded_ms, now_ms));
    }

    /// Returns whether to journal the last batch, which is part of an append of `append_bytes`.
    pub fn should_journal(&self, append_bytes: usize) -> bool {
        !self.is_busy() && append_bytes <= MAX_BACKLOG_BYTES
    }

    /// Returns whether the backlog was large shortly before the last batch.
    pub fn is_busy(&self) -> bool {
        self.exceeded_ms.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const BATCH_BYTES: usize = 16 << 10;

    /// Appends one batch for each offset, a millisecond apart, with `in_flight` batches that are not durable. Returns
    /// how many of them are journaled.
    fn journaled(backlog: &mut Backlog, offsets: Range<i64>, in_flight: i64) -> usize {
        let append = |offset: &i64| {
            backlog.add(Offset(offset + 1), BATCH_BYTES, Offset(0.max(offset + 1 - in_flight)), *offset, || true);
            backlog.should_journal(BATCH_BYTES)
        };
        offsets.filter(append).count()
    }

    #[test]
    fn one_default_producer_is_always_journaled() {
        assert_eq!(journaled(&mut Backlog::default(), 0..1_000, 5), 1_000);
    }

    #[test]
    fn busy_log_bypasses_the_journal_until_its_backlog_has_stayed_small() {
        let mut backlog = Backlog::default();
        assert_eq!(journaled(&mut backlog, 0..1_000, 20), 9);
        assert_eq!(journaled(&mut backlog, 1_000..1_249, 1), 0);
        assert_eq!(journaled(&mut backlog, 1_249..1_349, 1), 100);
    }

    #[test]
    fn one_large_batch_does_not_affect_later_ones() {
        let mut backlog = Backlog::default();
        backlog.add(Offset(1), 1 << 20, Offset(0), 0, || true);
        assert!(!backlog.should_journal(1 << 20));
        assert_eq!(journaled(&mut backlog, 1..11, 1), 10);
    }

    #[test]
    fn stall_moves_only_a_few_logs_out_of_the_journal() {
        let busy = BusyLogs::default();
        let admitted =
            |logs: Range<i32>, now_ms| logs.filter(|log| busy.admit(&format!("t-{log}").into(), now_ms)).count();
        assert_eq!(admitted(0..100, 0), 16);
        assert_eq!(admitted(10..100, 200), 6);
        assert_eq!(admitted(50..100, 300), 10);
    }

    #[test]
    fn clock_that_jumps_back_ends_the_bypass() {
        let mut backlog = Backlog::default();
        journaled(&mut backlog, 0..1_000, 20);
        backlog.add(Offset(1_001), BATCH_BYTES, Offset(1_000), 0, || true);
        assert!(backlog.should_journal(BATCH_BYTES));
    }
}
