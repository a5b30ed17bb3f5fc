//! A sliding-window histogram of request latency. Kafka dashboards expect quantiles of recent requests rather than of
//! all requests since startup.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

/// The length of one histogram window. Quantiles cover the current and the previous window.
pub(crate) const WINDOW: Duration = Duration::from_secs(60);

/// The number of equal-width histogram buckets between one power of two and the next, such as 64 µs and 128 µs. A
/// reported quantile is at most 12.5% too high.
const SUB_BUCKETS: usize = 8;
/// The number of buckets, enough for durations up to 2³¹ µs (about 36 minutes).
const BUCKETS: usize = 32 * SUB_BUCKETS;

/// A histogram of the latencies observed in the last one to two minutes.
pub(crate) struct RecentLatencies {
    windows: [Box<[AtomicU32]>; 2],
    current: AtomicUsize,
}

impl Default for RecentLatencies {
    fn default() -> Self {
        let window = || (0..BUCKETS).map(|_| AtomicU32::new(0)).collect();
        RecentLatencies { windows: [window(), window()], current: AtomicUsize::new(0) }
    }
}

impl RecentLatencies {
    pub(super) fn observe(&self, elapsed: Duration) {
        let window = &self.windows[self.current.load(Ordering::Relaxed)];
        window[bucket(elapsed)].fetch_add(1, Ordering::Relaxed);
    }

    /// Clears the older window and makes it the current one.
    pub(super) fn rotate(&self) {
        let next = 1 - self.current.load(Ordering::Relaxed);
        self.windows[next].iter().for_each(|count| count.store(0, Ordering::Relaxed));
        self.current.store(next, Ordering::Relaxed);
    }

    /// Returns the latency in milliseconds at each of `fractions` (0 to 1), or `None` if there were no recent requests.
    pub(crate) fn quantiles<const N: usize>(&self, fractions: [f64; N]) -> Option<[f64; N]> {
        let [one, other] = &self.windows;
        let load = |count: &AtomicU32| u64::from(count.load(Ordering::Relaxed));
        let counts: Vec<u64> = one.iter().zip(other).map(|(a, b)| load(a) + load(b)).collect();
        let total: u64 = counts.iter().sum();
        if total == 0 {
            return None;
        }
        Some(fractions.map(|fraction| {
            let mut left = ((total as f64 * fraction).ceil() as u64).clamp(1, total);
            let reached = counts.iter().position(|count| {
                let reached = *count >= left;
                left = left.saturating_sub(*count);
                reached
            });
            upper_us(reached.unwrap_or(BUCKETS - 1)) as f64 / 1e3
        }))
    }
}

fn bucket(elapsed: Duration) -> usize {
    let us = elapsed.as_micros().min(u128::from(u32::MAX >> 1)) as usize;
    if us < SUB_BUCKETS {
        return us;
    }
    let shift = us.ilog2() - SUB_BUCKETS.ilog2();
    SUB_BUCKETS * (shift as usize + 1) + ((us >> shift) - SUB_BUCKETS)
}

/// Returns the inclusive upper bound of a bucket in microseconds.
fn upper_us(bucket: usize) -> u64 {
    if bucket < SUB_BUCKETS {
        return bucket as u64;
    }
    let shift = bucket / SUB_BUCKETS - 1;
    let part = bucket % SUB_BUCKETS;
    (((SUB_BUCKETS + part + 1) as u64) << shift) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_contiguous_and_accurate_to_one_eighth() {
        for us in (0..4_000_000).step_by(7).chain([u64::from(u32::MAX >> 1), u64::MAX >> 12]) {
            let index = bucket(Duration::from_micros(us));
            let us = us.min(u64::from(u32::MAX >> 1));
            assert!(
                us <= upper_us(index) && (index == 0 || us > upper_us(index - 1)),
                "{us} µs is outside the bounds of its bucket {index}"
            );
            assert!(
                upper_us(index) <= us + us / 8,
                "{us} µs is reported as {} µs, which is more than 1/8 too high",
                upper_us(index)
            );
        }
    }

    #[test]
    fn quantiles_cover_only_the_last_two_windows() {
        const FRACTIONS: [f64; 3] = [0.5, 0.99, 1.0];
        let recent = RecentLatencies::default();
        assert_eq!(recent.quantiles(FRACTIONS), None);
        (1..=100).for_each(|ms| recent.observe(Duration::from_millis(ms)));
        let near = |actual: [f64; 3], expected: [f64; 3]| {
            let close =
                actual.iter().zip(expected).all(|(actual, expected)| (expected..expected * 1.13).contains(actual));
            assert!(close, "got quantiles {actual:?}, expected about {expected:?}");
        };
        near(recent.quantiles(FRACTIONS).expect("quantiles should be available"), [50.0, 99.0, 100.0]);
        recent.rotate();
        (0..10_000).for_each(|_| recent.observe(Duration::from_millis(1)));
        near(recent.quantiles(FRACTIONS).expect("quantiles should be available"), [1.0, 1.0, 100.0]);
        recent.rotate();
        near(recent.quantiles(FRACTIONS).expect("quantiles should be available"), [1.0, 1.0, 1.0]);
        recent.rotate();
        assert_eq!(recent.quantiles(FRACTIONS), None);
    }
}
