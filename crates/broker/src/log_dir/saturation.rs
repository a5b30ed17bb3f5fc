//! Distinguishes a saturated disk from a slow one, as a pure state machine (`docs/decisions/failover.md`). Both have
//! long fsyncs, but only a saturated device keeps completing I/O at a high rate.

use std::collections::VecDeque;

use chronik_env::fs::IoCounters;

/// The time in milliseconds over which the device's rates are averaged. No action on a stalled disk is due sooner, so
/// the I/O before a stall hardly delays one.
const RATE_WINDOW_MS: u64 = 2_000;
/// The throughput that explains long fsyncs. It is a fifth of the baseline of an AWS gp3 volume.
const MIN_BYTES_PER_SECOND: u64 = 25_000_000;
/// The rate of operations that explains long fsyncs. It is a third of the same baseline.
const MIN_OPERATIONS_PER_SECOND: u64 = 1_000;
/// The number of bytes that this process must have read or written within `LOAD_WINDOW_MS`. With less, or with less
/// than half of the device's bytes, the load belongs to another process, and a failover escapes it.
const MIN_PROCESS_BYTES: u64 = 32_000_000;
/// The time in milliseconds for which a write may keep the device busy, including its time in the page cache.
const LOAD_WINDOW_MS: u64 = 2 * MAX_LATENCY_MS;
/// The fsync latency in milliseconds that no load explains, because a busy device can still lose a single request.
const MAX_LATENCY_MS: u64 = 60_000;

/// The samples of the last `LOAD_WINDOW_MS`, as (monotonic milliseconds, counters), oldest first.
#[derive(Default)]
pub(super) struct IoHistory(VecDeque<(u64, IoCounters)>);

impl IoHistory {
    /// Adds a sample, and returns whether the disk's load explains an fsync latency of `latency_ms`.
    pub(super) fn sample(&mut self, counters: IoCounters, latency_ms: u64, now_ms: u64) -> bool {
        while self.0.front().is_some_and(|(at_ms, _)| at_ms + LOAD_WINDOW_MS < now_ms) {
            self.0.pop_front();
        }
        self.0.push_back((now_ms, counters));

        let window_start = self.0.iter().rfind(|(at_ms, _)| at_ms + RATE_WINDOW_MS <= now_ms);
        let Some(((start_ms, start), (_, oldest))) = window_start.zip(self.0.front()) else { return false };
        let per_second = |from: u64, to: u64| to.saturating_sub(from).saturating_mul(1_000) / (now_ms - start_ms);
        let is_busy = per_second(start.device_bytes, counters.device_bytes) >= MIN_BYTES_PER_SECOND
            || per_second(start.device_operations, counters.device_operations) >= MIN_OPERATIONS_PER_SECOND;
        let min_bytes = MIN_PROCESS_BYTES.max(counters.device_bytes.saturating_sub(oldest.device_bytes) / 2);
        let has_load = counters.process_bytes.saturating_sub(oldest.process_bytes) >= min_bytes;
        is_busy && has_load && latency_ms < MAX_LATENCY_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples 200 seconds, and returns the first and the last time at which the load explained the latency. `at` maps
    /// a time to the device's bytes, its operations, the process's bytes and the latency.
    fn saturated_period(at: fn(u64) -> [u64; 4]) -> Option<(u64, u64)> {
        let mut history = IoHistory::default();
        let is_saturated = |now_ms: &u64| {
            let [device_bytes, device_operations, process_bytes, latency_ms] = at(*now_ms);
            history.sample(IoCounters { device_bytes, device_operations, process_bytes }, latency_ms, *now_ms)
        };
        let times: Vec<u64> = (0..=200_000).step_by(250).filter(is_saturated).collect();
        Some((*times.first()?, *times.last()?))
    }

    #[test]
    fn disk_at_its_bandwidth_or_iops_limit_is_saturated() {
        assert_eq!(saturated_period(|ms| [125_000 * ms, ms / 10, 125_000 * ms, 900]), Some((2_000, 200_000)));
        assert_eq!(saturated_period(|ms| [12_000 * ms, 3 * ms, 12_000 * ms, 900]), Some((2_750, 200_000)));
    }

    #[test]
    fn writeback_explains_an_fsync_for_up_to_a_minute() {
        let period = saturated_period(|ms| [125_000 * ms, 0, 2_000_000 * ms.min(5_000), ms]);
        assert_eq!(period, Some((2_000, 59_750)));
    }

    #[test]
    fn stall_ends_saturation_although_writes_to_the_page_cache_continue() {
        let period = saturated_period(|ms| [2_000_000 * ms.min(10_000), 0, 2_000_000 * ms, 900]);
        assert_eq!(period, Some((2_000, 11_750)));
    }

    #[test]
    fn slow_disk_with_short_bursts_is_not_saturated() {
        assert_eq!(saturated_period(|ms| [ms / 1_000 * 20_000_000, ms / 1_000 * 500, 125_000 * ms, 1_000]), None);
    }

    #[test]
    fn load_of_another_process_does_not_count() {
        assert_eq!(saturated_period(|ms| [125_000 * ms, 3 * ms, 100 * ms, 900]), None);
        assert_eq!(saturated_period(|ms| [125_000 * ms, 3 * ms, 42_000 * ms, 900]), None);
        let period = saturated_period(|ms| [500 * ms, 3 * ms, MIN_PROCESS_BYTES * ms.min(1), 900]);
        assert_eq!(period, Some((2_000, LOAD_WINDOW_MS)));
    }
}
