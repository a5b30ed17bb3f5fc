//! Measures how long fsyncs take, including those that have not returned.

use parking_lot::Mutex;

/// The time in milliseconds for which a finished fsync still counts if no other one has started. It is longer than the
/// pause between two of a broker's disk checks.
const IDLE_MS: u64 = 1_250;

/// A timer for one kind of fsync, of which several may run at once. All times are monotonic milliseconds.
#[derive(Debug, Default)]
pub struct SyncTimer(Mutex<Syncs>);

#[derive(Debug, Default)]
struct Syncs {
    /// The start times of the fsyncs that are running.
    running: Vec<u64>,
    last_finished_ms: u64,
    last_duration_ms: u64,
}

impl SyncTimer {
    /// Records that an fsync has started. Returns `now_ms`, which the caller must pass to [`SyncTimer::finish`].
    #[must_use]
    pub fn start(&self, now_ms: u64) -> u64 {
        self.0.lock().running.push(now_ms);
        now_ms
    }

    /// Records that the fsync that started at `started_ms` has returned.
    pub fn finish(&self, started_ms: u64, now_ms: u64) {
        let mut syncs = self.0.lock();
        if let Some(index) = syncs.running.iter().position(|start| *start == started_ms) {
            syncs.running.swap_remove(index);
        }
        (syncs.last_finished_ms, syncs.last_duration_ms) = (now_ms, now_ms.saturating_sub(started_ms));
    }

    /// Returns the current latency in milliseconds: the age of the oldest running fsync or the duration of the latest
    /// finished one, whichever is longer. Returns 0 if there has been no recent fsync.
    pub fn latency_ms(&self, now_ms: u64) -> u64 {
        let syncs = self.0.lock();
        let busy_since_ms = syncs.running.iter().copied().min().unwrap_or(now_ms);
        let is_recent = busy_since_ms <= syncs.last_finished_ms + IDLE_MS;
        now_ms.saturating_sub(busy_since_ms).max(if is_recent { syncs.last_duration_ms } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_fsync_is_not_hidden_by_fast_ones() {
        let timer = SyncTimer::default();
        let stalled = timer.start(100);
        timer.finish(timer.start(100), 101);
        assert_eq!(timer.latency_ms(5_100), 5_000);
        timer.finish(stalled, 6_100);
        timer.finish(timer.start(6_100), 6_102);
        assert_eq!(timer.latency_ms(6_200), 2);
    }

    #[test]
    fn slow_fsync_counts_until_the_next_one_returns_or_the_disk_is_idle() {
        let timer = SyncTimer::default();
        timer.finish(timer.start(0), 900);
        assert_eq!([900 + IDLE_MS, 901 + IDLE_MS].map(|now_ms| timer.latency_ms(now_ms)), [900, 0]);
        let _running = timer.start(2_000);
        assert_eq!(timer.latency_ms(2_800), 900);
    }
}
