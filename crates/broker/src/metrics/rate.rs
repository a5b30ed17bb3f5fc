//! The recent rate of a growing total, for the gauges that Kafka reports as rates or as percentages of time.

use std::time::Duration;

use parking_lot::Mutex;

use crate::metrics::counter::Counter;

/// The minimum age of the sample from which a rate is computed. It matches Kafka's `metrics.sample.window.ms`.
const WINDOW_MS: u64 = 30_000;

/// Two earlier samples of a total, as (monotonic milliseconds, total), oldest first. Both start at the start of the
/// process, when the total is 0.
#[derive(Default)]
pub(crate) struct RecentRate(Mutex<[(u64, f64); 2]>);

impl RecentRate {
    /// Records the current total and returns its increase per second. If calls are frequent, the rate covers the last
    /// 30 to 60 seconds. Otherwise it covers the time since the previous call.
    pub(crate) fn update(&self, now_ms: u64, total: f64) -> f64 {
        let mut samples = self.0.lock();
        if now_ms >= samples[1].0 + WINDOW_MS {
            *samples = [samples[1], (now_ms, total)];
        }
        let (since_ms, earlier_total) = samples[0];
        (total - earlier_total).max(0.0) * 1e3 / now_ms.saturating_sub(since_ms).max(1) as f64
    }
}

/// The rates of the counters of produced records, produced bytes and fetched bytes between their last two samples.
#[derive(Default)]
pub(crate) struct RateSampler {
    totals: [u64; 3],
    pub(crate) per_second: [f32; 3],
}

impl RateSampler {
    /// Takes a sample. `elapsed` is the time since the previous one.
    pub(crate) fn update(&mut self, counters: [&Counter; 3], elapsed: Duration) {
        let previous = std::mem::replace(&mut self.totals, counters.map(Counter::get));
        let seconds = elapsed.as_secs_f32().max(0.001);
        self.per_second = std::array::from_fn(|index| (self.totals[index] - previous[index]) as f32 / seconds);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_covers_only_the_last_two_windows() {
        let rate = RecentRate::default();
        let rates = [10_000, 30_000, 50_000, 60_000].map(|now_ms| rate.update(now_ms, 300.0));
        assert_eq!(rates, [30.0, 10.0, 6.0, 0.0]);
        assert_eq!(rate.update(330_000, 840.0), 2.0);
    }
}
