//! The health of the data directory's disk, as a pure state machine: failed, full, low on space or slow.

use std::collections::VecDeque;

use chronik_env::fs::IoCounters;
use chronik_metadata::request::{DiskState, SyncLatency};

use crate::log_dir::saturation::IoHistory;

/// Number of bytes by which free space must grow before the disk stops counting as full. It is enough for one batch of
/// the default `message.max.bytes`, with space to spare for the log's other files.
const RESUME_FREE_BYTES: u64 = 2 << 20;
/// Time in milliseconds without a failed write after which the disk stops counting as full, provided that at least
/// `RESUME_FREE_BYTES` are free. This lets the broker resume when the cause was an inode or quota limit, which free
/// space does not reflect. It is longer than the retry backoff of clients.
const QUIET_PERIOD_MS: u64 = 30_000;
/// The time in milliseconds for which every fsync must be slow before the disk counts as slow. It is short enough for a
/// failover within 10 seconds, and it must be longer than the heartbeat interval (see [`SyncLatency`]).
const LATENCY_WINDOW_MS: u64 = 4_000;
/// The sustained fsync latency in milliseconds at which a broker reports that it is not ready, even if it is not
/// fenced.
const STALLED_MS: u64 = 10_000;

/// The reason why the data directory rejects produced records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unwritable {
    Failed,
    LowSpace,
}

/// The health of a disk. Times are monotonic milliseconds.
#[derive(Default)]
pub(crate) struct DiskHealth {
    /// Whether a write or an fsync has failed. This lasts until the broker restarts.
    pub(crate) has_failed: bool,
    /// Whether the free space is below `log.dirs.min.free.bytes`.
    pub(crate) is_low_on_space: bool,
    /// The lowest free space in bytes at any write that failed since the last poll, or `None` if none failed. It is
    /// sampled at the failure because space may have been freed by the next poll.
    free_at_failure: Option<u64>,
    /// The current period of being out of disk space, or `None` if the periodic free space check has not detected one.
    full_period: Option<FullPeriod>,
    /// The samples of the fsync latency that span the last `LATENCY_WINDOW_MS`, as (time, latency), oldest first.
    samples: VecDeque<(u64, u64)>,
    pub(crate) sync_latency: SyncLatency,
    io_history: IoHistory,
    /// Whether the disk's load explains its fsync latency. Such a disk does not become slow.
    pub(crate) is_saturated: bool,
}

/// A period during which the disk counts as full.
struct FullPeriod {
    /// The lowest free space seen while the disk has counted as full, in bytes.
    free_bytes: u64,
    /// Monotonic time in milliseconds of the last free space check that found that a write had failed.
    last_failure_ms: u64,
}

impl DiskHealth {
    /// Records that a write failed because the disk was full or the disk quota was exceeded. The disk counts as full
    /// from now until a poll finds that the condition has ended.
    pub(super) fn record_disk_full(&mut self, free_bytes: u64) {
        self.free_at_failure = Some(free_bytes.min(self.free_at_failure.unwrap_or(u64::MAX)));
    }

    /// Updates whether the disk is full or low on space. Call this periodically.
    pub(super) fn poll_space(&mut self, free_bytes: u64, min_free_bytes: u64, now_ms: u64) {
        self.is_low_on_space = free_bytes < min_free_bytes;
        if let Some(free_at_failure) = self.free_at_failure.take() {
            let lowest = self.full_period.as_ref().map_or(u64::MAX, |period| period.free_bytes);
            let free_bytes = free_bytes.min(free_at_failure).min(lowest);
            self.full_period = Some(FullPeriod { free_bytes, last_failure_ms: now_ms });
        } else {
            self.full_period.take_if(|period| period.is_over(free_bytes, now_ms));
        }
    }

    /// Adds a sample of the current fsync latency. The disk becomes slow when a whole window of samples has reached
    /// `slow_ms`, and stays slow until a sample is below half of that. A `slow_ms` of 0 disables the check.
    /// A disk does not become slow while `io` shows that it is saturated.
    pub(super) fn sample_latency(&mut self, latency_ms: u64, io: Option<IoCounters>, slow_ms: u64, now_ms: u64) {
        self.is_saturated = io.is_some_and(|io| self.io_history.sample(io, latency_ms, now_ms));

        // After a gap in the samples, such as a pause of the whole process, the older ones say nothing about the disk.
        if self.samples.back().is_some_and(|(at_ms, _)| at_ms + LATENCY_WINDOW_MS / 2 < now_ms) {
            self.samples.clear();
        }
        self.samples.push_back((now_ms, latency_ms));
        let is_old = |sample: &(u64, u64)| sample.0 + LATENCY_WINDOW_MS <= now_ms;
        while self.samples.get(1).is_some_and(is_old) {
            self.samples.pop_front();
        }
        let latencies = self.samples.iter().map(|(_, latency_ms)| *latency_ms);
        let lowest = latencies.clone().min().filter(|_| self.samples.front().is_some_and(is_old)).unwrap_or(0);
        let exceeds = if self.is_slow() { lowest >= slow_ms / 2 } else { lowest >= slow_ms && !self.is_saturated };
        let is_slow = slow_ms > 0 && exceeds;
        self.sync_latency =
            SyncLatency { sustained_ms: if is_slow { lowest } else { 0 }, peak_ms: latencies.max().unwrap_or(0) };
    }

    /// Returns whether the disk counts as full. Small writes may still succeed.
    pub(crate) fn is_full(&self) -> bool {
        self.free_at_failure.is_some() || self.full_period.is_some()
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.sync_latency.sustained_ms > 0
    }

    /// Returns the state that heartbeats report to the controller.
    pub(crate) fn state(&self) -> DiskState {
        match self.check_writable() {
            Err(Unwritable::Failed) => DiskState::Failed,
            _ if self.full_period.is_some() => DiskState::Full,
            Err(Unwritable::LowSpace) => DiskState::Low,
            Ok(()) => DiskState::Writable,
        }
    }

    /// Returns an error if the disk has failed or its free space is below `log.dirs.min.free.bytes`.
    pub(crate) fn check_writable(&self) -> Result<(), Unwritable> {
        match (self.has_failed, self.is_low_on_space) {
            (true, _) => Err(Unwritable::Failed),
            (_, true) => Err(Unwritable::LowSpace),
            _ => Ok(()),
        }
    }

    /// Returns the reason why writes do not succeed, or `None` if they do.
    pub(crate) fn unready_reason(&self) -> Option<&'static str> {
        match self.check_writable() {
            Err(Unwritable::Failed) => Some("writes are rejected: the data directory has failed"),
            Err(Unwritable::LowSpace) => Some("writes are rejected: free disk space is below log.dirs.min.free.bytes"),
            Ok(()) if self.is_full() => Some("writes are rejected: the disk is full"),
            Ok(()) => (self.sync_latency.sustained_ms >= STALLED_MS).then_some("the disk has stalled"),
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
    use std::ops::Range;

    use super::*;

    /// Returns a tracker that recorded a disk-full error at time 0 with `free_bytes` free.
    fn full(free_bytes: u64) -> DiskHealth {
        let mut space = DiskHealth::default();
        space.record_disk_full(free_bytes);
        assert!(space.is_full(), "the disk must count as full before the first poll");
        space.poll_space(free_bytes, 0, 0);
        space
    }

    #[test]
    fn disk_is_full_until_free_space_grows() {
        let mut space = full(1000);
        for (free_bytes, now_ms, is_full) in [
            (1000, 1000, true),
            (RESUME_FREE_BYTES, QUIET_PERIOD_MS - 1, true),
            (RESUME_FREE_BYTES + 1000, QUIET_PERIOD_MS - 1, false),
        ] {
            space.poll_space(free_bytes, 0, now_ms);
            assert_eq!(space.is_full(), is_full, "{free_bytes} bytes free after {now_ms} ms");
        }
        let mut space = full(1000);
        space.poll_space(1000, 0, QUIET_PERIOD_MS * 100);
        assert!(space.is_full(), "the disk must stay full while free space is low, even without failed writes");
    }

    #[test]
    fn failure_just_before_space_is_freed_does_not_delay_recovery() {
        let mut space = full(0);
        space.record_disk_full(0);
        space.poll_space(RESUME_FREE_BYTES, 0, 1000);
        assert!(space.is_full());
        space.poll_space(RESUME_FREE_BYTES, 0, 2000);
        assert!(!space.is_full());
    }

    /// If a disk fills up and space is freed before the next free space check, the broker must resume promptly. This
    /// requires measuring free space when the write fails. A later measurement would show plenty of space, so the
    /// broker would suspect an inode or quota limit and wait for `QUIET_PERIOD_MS`.
    #[test]
    fn disk_full_only_between_polls_recovers_at_next_poll() {
        let mut space = DiskHealth::default();
        space.record_disk_full(0);
        space.poll_space(1 << 40, 0, 0);
        space.poll_space(1 << 40, 0, 1000);
        assert!(!space.is_full());
    }

    #[test]
    fn disk_with_free_bytes_recovers_after_quiet_period() {
        let mut space = full(1 << 40);
        space.poll_space(1 << 40, 0, QUIET_PERIOD_MS - 1);
        space.record_disk_full(1 << 40);
        space.poll_space(1 << 40, 0, QUIET_PERIOD_MS);
        space.poll_space(1 << 40, 0, 2 * QUIET_PERIOD_MS - 1);
        assert!(space.is_full());
        space.poll_space(1 << 40, 0, 2 * QUIET_PERIOD_MS);
        assert!(!space.is_full());
    }

    /// Samples `latency_ms` every 250 ms during `times`, and returns the times at which the disk counted as slow.
    fn slow_times(health: &mut DiskHealth, times: Range<u64>, latency_ms: impl Fn(u64) -> u64) -> Vec<u64> {
        let is_slow = |now_ms: &u64| {
            health.sample_latency(latency_ms(*now_ms), None, 500, *now_ms);
            health.is_slow()
        };
        times.step_by(250).filter(is_slow).collect()
    }

    #[test]
    fn stalled_disk_is_slow_one_window_after_the_threshold() {
        let mut health = DiskHealth::default();
        assert_eq!(slow_times(&mut health, 0..5_000, |now_ms| now_ms), [4_500, 4_750]);
        assert_eq!(health.sync_latency, SyncLatency { sustained_ms: 750, peak_ms: 4_750 });
        assert_eq!(health.unready_reason(), None);
        slow_times(&mut health, 5_000..14_250, |now_ms| now_ms);
        assert_eq!(health.unready_reason(), Some("the disk has stalled"));
        assert!(slow_times(&mut health, 14_250..15_000, |_| 1).is_empty());
    }

    #[test]
    fn short_stalls_and_process_pauses_do_not_make_a_disk_slow() {
        let mut health = DiskHealth::default();
        assert!(slow_times(&mut health, 0..60_000, |now_ms| now_ms % 4_000).is_empty());
        assert!(slow_times(&mut health, 90_000..91_000, |_| 30_000).is_empty());
    }

    #[test]
    fn saturated_disk_is_slow_only_after_it_stops_completing_io() {
        let mut health = DiskHealth::default();
        let first_slow_ms = (0..40_000).step_by(250).find(|&now_ms: &u64| {
            let bytes = 125_000 * now_ms.min(30_000);
            let io = IoCounters { device_bytes: bytes, device_operations: 0, process_bytes: bytes };
            health.sample_latency(now_ms, Some(io), 500, now_ms);
            assert_eq!(health.sync_latency.peak_ms, now_ms, "a saturated disk must not appear to be fast");
            health.is_slow()
        });
        assert_eq!(first_slow_ms, Some(31_750));

        let burst = IoCounters { device_bytes: 1 << 40, device_operations: 0, process_bytes: 1 << 40 };
        health.sample_latency(900, Some(burst), 500, 32_000);
        assert!(health.is_saturated && health.is_slow(), "only a lower latency ends the slow state");
    }

    #[test]
    fn latency_near_the_threshold_does_not_flap() {
        let mut health = DiskHealth::default();
        assert_eq!(slow_times(&mut health, 0..4_250, |_| 500), [4_000]);
        assert_eq!(slow_times(&mut health, 4_250..14_250, |now_ms| 400 + now_ms % 500).len(), 40);
    }
}
