//! Tracks whether the disk is full, based on failed writes. The condition is logged once when it starts and once when
//! it ends, not for every write.

use std::io;

use chronik_env::fs::is_disk_full;
use parking_lot::Mutex;
use tracing::{info, warn};

/// Number of bytes by which free space must grow before the disk stops counting as full. It is enough for one batch of
/// the default `message.max.bytes`, with space to spare for the log's other files.
const RESUME_FREE_BYTES: u64 = 2 << 20;
/// Time in milliseconds without a failed write after which the disk stops counting as full, provided that at least
/// `RESUME_FREE_BYTES` are free. This lets the broker resume when the cause was an inode or quota limit, which free
/// space does not reflect. It is longer than the retry backoff of clients.
const QUIET_PERIOD_MS: u64 = 30_000;

/// Tracker of disk-full errors. The disk counts as full from the first such error until a poll finds that the condition
/// has ended.
#[derive(Default)]
pub(crate) struct DiskSpace(Mutex<State>);

#[derive(Default)]
struct State {
    /// The lowest free space in bytes at any write that failed since the last poll, or `None` if none failed. It is
    /// sampled at the failure because space may have been freed by the next poll.
    free_at_failure: Option<u64>,
    /// The current period of being out of disk space, or `None` if the periodic free space check has not detected one.
    full_period: Option<FullPeriod>,
}

/// A period during which the disk counts as full.
struct FullPeriod {
    /// The lowest free space seen while the disk has counted as full, in bytes.
    free_bytes: u64,
    /// Monotonic time in milliseconds of the last free space check that found that a write had failed.
    last_failure_ms: u64,
}

impl DiskSpace {
    /// Records a failed write if the error means that the disk is full or the disk quota is exceeded. Other errors are
    /// ignored.
    pub(crate) fn record_write_error(&self, error: &io::Error, free_bytes: impl FnOnce() -> u64) {
        if is_disk_full(error) {
            let free_bytes = free_bytes();
            let mut state = self.0.lock();
            state.free_at_failure = Some(free_bytes.min(state.free_at_failure.unwrap_or(u64::MAX)));
        }
    }

    /// Returns whether the disk counts as full. Small writes may still succeed.
    pub(crate) fn is_full(&self) -> bool {
        let state = self.0.lock();
        state.free_at_failure.is_some() || state.full_period.is_some()
    }

    /// Updates whether the disk counts as full, given the current free space, and logs any change. Call this
    /// periodically.
    pub(crate) fn poll(&self, free_bytes: u64, now_ms: u64) {
        let mut state = self.0.lock();
        if let Some(failure_free_bytes) = state.free_at_failure.take() {
            let free_bytes = free_bytes.min(failure_free_bytes);
            let lowest =
                state.full_period.as_ref().map_or(free_bytes, |full_period| full_period.free_bytes.min(free_bytes));
            if state.full_period.replace(FullPeriod { free_bytes: lowest, last_failure_ms: now_ms }).is_none() {
                warn!(free_bytes, "disk full: writes are rejected until space is freed");
            }
        } else if state.full_period.as_ref().is_some_and(|full_period| full_period.is_over(free_bytes, now_ms)) {
            state.full_period = None;
            info!(free_bytes, "the disk is no longer full: accepting writes again");
        }
    }
}

impl FullPeriod {
    fn is_over(&self, free_bytes: u64, now_ms: u64) -> bool {
        let has_more = free_bytes >= self.free_bytes.saturating_add(RESUME_FREE_BYTES);
        has_more || (free_bytes >= RESUME_FREE_BYTES && now_ms >= self.last_failure_ms + QUIET_PERIOD_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a tracker that recorded a disk-full error at time 0 with `free_bytes` free.
    fn full(free_bytes: u64) -> DiskSpace {
        let space = DiskSpace::default();
        space.record_write_error(&io::ErrorKind::StorageFull.into(), || free_bytes);
        assert!(space.is_full(), "the disk must count as full before the first poll");
        space.poll(free_bytes, 0);
        space
    }

    #[test]
    fn disk_is_full_until_free_space_grows() {
        let space = full(1000);
        for (free_bytes, now_ms, is_full) in [
            (1000, 1000, true),
            (RESUME_FREE_BYTES, QUIET_PERIOD_MS - 1, true),
            (RESUME_FREE_BYTES + 1000, QUIET_PERIOD_MS - 1, false),
        ] {
            space.poll(free_bytes, now_ms);
            assert_eq!(space.is_full(), is_full, "{free_bytes} bytes free after {now_ms} ms");
        }
        let space = full(1000);
        space.poll(1000, QUIET_PERIOD_MS * 100);
        assert!(space.is_full(), "the disk must stay full while free space is low, even without failed writes");
    }

    #[test]
    fn failure_just_before_space_is_freed_does_not_delay_recovery() {
        let space = full(0);
        space.record_write_error(&io::ErrorKind::StorageFull.into(), || 0);
        space.poll(RESUME_FREE_BYTES, 1000);
        assert!(space.is_full());
        space.poll(RESUME_FREE_BYTES, 2000);
        assert!(!space.is_full());
    }

    /// If a disk fills up and space is freed before the next free space check, the broker must resume promptly. This
    /// requires measuring free space when the write fails. A later measurement would show plenty of space, so the
    /// broker would suspect an inode or quota limit and wait for `QUIET_PERIOD_MS`.
    #[test]
    fn disk_full_only_between_polls_recovers_at_next_poll() {
        let space = DiskSpace::default();
        space.record_write_error(&io::ErrorKind::StorageFull.into(), || 0);
        space.poll(1 << 40, 0);
        space.poll(1 << 40, 1000);
        assert!(!space.is_full());
    }

    #[test]
    fn disk_with_free_bytes_recovers_after_quiet_period() {
        let space = full(1 << 40);
        space.poll(1 << 40, QUIET_PERIOD_MS - 1);
        space.record_write_error(&io::ErrorKind::StorageFull.into(), || 1 << 40);
        space.poll(1 << 40, QUIET_PERIOD_MS);
        space.poll(1 << 40, 2 * QUIET_PERIOD_MS - 1);
        assert!(space.is_full());
        space.poll(1 << 40, 2 * QUIET_PERIOD_MS);
        assert!(!space.is_full());
    }

    #[test]
    fn edquot_counts_as_disk_full_but_emfile_does_not() {
        const EMFILE: i32 = 24;
        const EDQUOT: i32 = 122;
        let space = DiskSpace::default();
        space.record_write_error(&io::Error::from_raw_os_error(EMFILE), || 0);
        assert!(!space.is_full());
        space.record_write_error(&io::Error::from_raw_os_error(EDQUOT), || 0);
        assert!(space.is_full());
    }
}
