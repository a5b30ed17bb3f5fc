//! Spaces the small fsyncs of a busy log, which would otherwise exhaust a disk's IOPS long before its bandwidth
//! (`docs/decisions/storage.md`).

use std::time::Duration;

use tokio::time::Instant;

/// The size in bytes from which an fsync starts at once.
const FULL_SYNC_BYTES: u64 = 128 << 10;
/// The interval between two smaller fsyncs, as a multiple of their mean duration. It grows if the disk throttles
/// requests.
const INTERVAL_FACTOR: u32 = 4;
const MAX_INTERVAL: Duration = Duration::from_millis(8);
/// The resolution of a timer. A shorter delay is skipped, so a fast disk has none.
const MIN_DELAY: Duration = Duration::from_millis(1);
/// The most that one fsync adds to the mean, so that a single stall is soon forgotten.
const MAX_DURATION: Duration = Duration::from_millis(32);
/// The number of recent fsyncs that dominate the mean duration.
const MEAN_WINDOW: u32 = 16;

/// The recent fsyncs of one log. Sizes are totals of the bytes that were appended since the log was opened.
#[derive(Default)]
pub(super) struct SyncPacer {
    /// When the last fsync was queued. Its duration includes the wait for a thread.
    pub queued_at: Option<Instant>,
    /// The size that the last fsync covered.
    pub covered_bytes: u64,
    mean_duration: Duration,
    /// Whether a timer will ask for the next fsync.
    pub has_timer: bool,
}

impl SyncPacer {
    pub fn on_end(&mut self, now: Instant) {
        let duration = self.queued_at.map_or(Duration::ZERO, |queued_at| MAX_DURATION.min(now - queued_at));
        self.mean_duration = (self.mean_duration * (MEAN_WINDOW - 1) + duration) / MEAN_WINDOW;
    }

    /// Returns how long the next fsync should wait for more records.
    pub fn delay(&self, now: Instant, appended_bytes: u64) -> Duration {
        let interval = MAX_INTERVAL.min(self.mean_duration * INTERVAL_FACTOR);
        let last = self.queued_at.filter(|_| appended_bytes - self.covered_bytes < FULL_SYNC_BYTES);
        let delay = last.map(|queued_at| interval.saturating_sub(now - queued_at));
        delay.filter(|delay| *delay >= MIN_DELAY).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the delay in microseconds, rounded up, directly after many fsyncs that each took `sync_us`.
    fn delay_us(sync_us: u64, new_bytes: u64) -> u128 {
        let mut pacer = SyncPacer::default();
        let mut now = Instant::now();
        for _ in 0..500 {
            pacer.queued_at = Some(now);
            now += Duration::from_micros(sync_us);
            pacer.on_end(now);
        }
        pacer.delay(now, new_bytes).as_nanos().div_ceil(1_000)
    }

    #[test]
    fn there_is_no_delay_on_a_fast_disk_or_on_a_slow_one() {
        assert_eq!([300, 1_000, 5_000, 8_000].map(|sync_us| delay_us(sync_us, 16 << 10)), [0, 3_000, 3_000, 0]);
    }

    #[test]
    fn large_fsync_is_not_delayed() {
        assert_eq!(delay_us(1_000, 128 << 10), 0);
    }
}
