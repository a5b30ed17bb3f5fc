//! A latency histogram with fixed buckets that is updated without a lock.

use std::time::Duration;

use crate::metrics::counter::Counter;

/// The upper bound of the first bucket in nanoseconds. Each further bound is twice the previous one, up to 26 seconds.
const FIRST_BOUND_NS: u64 = 50_000;
const BOUNDS: usize = 20;

/// The distribution of all durations observed since the broker started.
#[derive(Default)]
pub(crate) struct Histogram {
    /// The number of observations in each bucket. The last bucket has no upper bound.
    buckets: [Counter; BOUNDS + 1],
    sum_ns: Counter,
}

impl Histogram {
    pub(crate) fn observe(&self, elapsed: Duration) {
        let ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let bucket = ns.div_ceil(FIRST_BOUND_NS).next_power_of_two().ilog2() as usize;
        self.buckets[bucket.min(BOUNDS)].inc();
        self.sum_ns.inc_by(ns);
    }

    /// Returns each bucket's inclusive upper bound in seconds, with the number of observations up to that bound. The
    /// last bound is `None`, which stands for infinity.
    pub(crate) fn cumulative_counts(&self) -> impl Iterator<Item = (Option<f64>, u64)> {
        self.buckets.iter().enumerate().scan(0, |total, (index, count)| {
            *total += count.get();
            Some(((index < BOUNDS).then(|| (FIRST_BOUND_NS << index) as f64 / 1e9), *total))
        })
    }

    pub(crate) fn count(&self) -> u64 {
        self.buckets.iter().map(Counter::get).sum()
    }

    pub(crate) fn sum(&self) -> Duration {
        Duration::from_nanos(self.sum_ns.get())
    }
}

/// The bucket counts of a [`Histogram`] at the start of an interval.
#[derive(Default)]
pub(crate) struct HistogramWindow([u64; BOUNDS + 1]);

impl HistogramWindow {
    /// Starts a new interval. Returns the quantiles of the interval that ends, in milliseconds, or `None` if it had no
    /// observations. As in Prometheus, a quantile is interpolated linearly within its bucket.
    pub(crate) fn advance<const N: usize>(&mut self, histogram: &Histogram, fractions: [f32; N]) -> Option<[f32; N]> {
        let previous = std::mem::replace(&mut self.0, histogram.buckets.each_ref().map(Counter::get));
        let counts: [f32; BOUNDS + 1] = std::array::from_fn(|bucket| (self.0[bucket] - previous[bucket]) as f32);
        let total = Some(counts.iter().sum::<f32>()).filter(|total| *total > 0.0)?;
        Some(fractions.map(|fraction| {
            let mut rank = total * fraction;
            let mut lower_ms = 0.0;
            for (bucket, count) in counts.into_iter().enumerate() {
                let upper_ms = (FIRST_BOUND_NS << bucket) as f32 / 1e6;
                if rank <= count {
                    return lower_ms + (upper_ms - lower_ms) * rank / count;
                }
                (rank, lower_ms) = (rank - count, upper_ms);
            }
            lower_ms
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_has_the_quantiles_of_its_own_interval() {
        let (histogram, mut window) = (Histogram::default(), HistogramWindow::default());
        histogram.observe(Duration::from_secs(1));
        assert!(window.advance(&histogram, [0.5]).is_some_and(|[ms]| ms > 800.0));
        assert_eq!(window.advance(&histogram, [0.5]), None);
        [30, 30, 150, 150].into_iter().for_each(|us| histogram.observe(Duration::from_micros(us)));
        let quantiles = window.advance(&histogram, [0.25, 0.75]).map(|ms| ms.map(|ms| (ms * 1e3).round()));
        assert_eq!(quantiles, Some([25.0, 150.0]));
    }

    #[test]
    fn upper_bounds_are_inclusive_and_counts_are_cumulative() {
        let histogram = Histogram::default();
        for ns in [0, 50_000, 50_001, 100_000, 100_001, 26_214_400_000, 26_214_400_001] {
            histogram.observe(Duration::from_nanos(ns));
        }
        let counts: Vec<_> = histogram.cumulative_counts().collect();
        assert_eq!(counts[..3], [(Some(0.000_05), 2), (Some(0.000_1), 4), (Some(0.000_2), 5)]);
        assert_eq!(counts[18..], [(Some(13.107_2), 5), (Some(26.214_4), 6), (None, 7)]);
    }
}
