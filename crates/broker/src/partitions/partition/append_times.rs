//! Estimates when each offset of a partition was appended, so that consumer lag can be reported in seconds as well as
//! in records.
//!
//! Appends are sampled, and times between samples are interpolated linearly. Recent samples are one second apart, and
//! older samples are up to a quarter of their age apart. One week needs about 100 samples.

use std::collections::VecDeque;

use chronik_protocol::types::Offset;

const SAMPLE_INTERVAL_MS: i64 = 1_000;
const MAX_SAMPLES: usize = 128;
/// Controls the spacing of the samples from which append times are estimated. Older samples are kept further apart: up
/// to their age divided by this value.
const AGE_DIVISOR: i64 = 4;

#[derive(Clone, Copy)]
struct Sample {
    offset: Offset,
    time_ms: i64,
}

#[derive(Default)]
pub(crate) struct AppendTimes {
    /// The base offsets and append times of a sample of the appended batches, oldest first.
    samples: VecDeque<Sample>,
    /// The offset and time of the latest append, if it came too soon after the last stored sample to be stored as a
    /// sample itself.
    skipped: Option<Sample>,
}

impl AppendTimes {
    /// Records that a batch with base offset `offset` was appended at `now_ms`.
    pub(crate) fn record(&mut self, offset: Offset, now_ms: i64) {
        let sample = Sample { offset, time_ms: now_ms };
        if self.samples.back().is_some_and(|last| now_ms < last.time_ms - SAMPLE_INTERVAL_MS) {
            // The wall clock jumped backward, so recorded append times that are now in the future are discarded.
            self.samples.retain(|sample| sample.time_ms <= now_ms);
            self.skipped = None;
        }
        let Some(last) = self.samples.back() else { return self.push(sample) };
        if offset <= last.offset {
            return;
        }
        if now_ms - last.time_ms < SAMPLE_INTERVAL_MS {
            self.skipped = Some(sample);
            return;
        }
        // The time of the last append before an idle period is always stored, so that the estimated times of earlier
        // offsets are not interpolated across that period.
        if let Some(skipped) = self.skipped.take().filter(|skipped| now_ms - skipped.time_ms >= SAMPLE_INTERVAL_MS) {
            self.push(skipped);
        }
        self.push(sample);
    }

    fn push(&mut self, sample: Sample) {
        if self.samples.len() >= MAX_SAMPLES {
            self.thin(sample.time_ms);
        }
        self.samples.push_back(sample);
    }

    /// Returns the estimated append time of `offset` in milliseconds, or `None` if the offset precedes the first
    /// sample.
    pub(crate) fn estimate_ms(&self, offset: Offset) -> Option<i64> {
        let after = self.samples.partition_point(|sample| sample.offset <= offset);
        let before = self.samples.get(after.checked_sub(1)?)?;
        let Some(next) = self.samples.get(after).or(self.skipped.as_ref()) else { return Some(before.time_ms) };
        if next.offset <= offset {
            return Some(next.time_ms);
        }
        let offsets = next.offset - before.offset;
        let time = next.time_ms - before.time_ms;
        let fraction = (offset - before.offset) as f64 / offsets as f64;
        Some(before.time_ms + (time as f64 * fraction) as i64)
    }

    fn thin(&mut self, now_ms: i64) {
        let mut kept: VecDeque<Sample> = VecDeque::with_capacity(MAX_SAMPLES);
        for (i, sample) in self.samples.iter().enumerate() {
            let needed = match (kept.back(), self.samples.get(i + 1)) {
                (Some(last), Some(next)) => next.time_ms - last.time_ms > (now_ms - next.time_ms) / AGE_DIVISOR,
                _ => true,
            };
            if needed {
                kept.push_back(*sample);
            }
        }
        while kept.len() >= MAX_SAMPLES {
            kept.pop_front();
        }
        self.samples = kept;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_over_a_week_are_within_a_quarter_of_their_age() {
        let mut times = AppendTimes::default();
        let week_s = 7 * 24 * 3600;
        for second in 0..=week_s {
            times.record(Offset(second * 10), second * 1_000);
            assert!(times.samples.len() <= MAX_SAMPLES);
        }
        for second in (0..=week_s).step_by(997) {
            let (estimate, age_ms) = (
                times.estimate_ms(Offset(second * 10)).expect("the offset is covered by a sample"),
                (week_s - second) * 1_000,
            );
            assert!(
                (estimate - second * 1_000).abs() <= age_ms / AGE_DIVISOR + SAMPLE_INTERVAL_MS,
                "{second}: {estimate}"
            );
        }
    }

    #[test]
    fn times_between_samples_are_interpolated() {
        let mut times = AppendTimes::default();
        times.record(Offset(100), 5_000);
        times.record(Offset(150), 5_400);
        times.record(Offset(300), 6_300);
        assert_eq!(times.estimate_ms(Offset(99)), None);
        assert_eq!(times.estimate_ms(Offset(100)), Some(5_000));
        assert_eq!(times.estimate_ms(Offset(200)), Some(5_650));
        assert_eq!(times.estimate_ms(Offset(900)), Some(6_300));
    }

    #[test]
    fn burst_is_not_interpolated_across_idle_period() {
        const DAY_MS: i64 = 24 * 3600 * 1_000;
        let mut times = AppendTimes::default();
        (0..50).for_each(|n| times.record(Offset(100 + n), 5_000 + 10 * n));
        assert_eq!(times.estimate_ms(Offset(149)), Some(5_490), "the latest append has its exact time");
        times.record(Offset(150), DAY_MS);
        assert_eq!(times.estimate_ms(Offset(149)), Some(5_490));
        assert_eq!(times.estimate_ms(Offset(125)).map(|ms| ms / 100), Some(52));
        assert_eq!(times.estimate_ms(Offset(150)), Some(DAY_MS));
    }

    #[test]
    fn sampling_continues_after_clock_jumps_backward() {
        let mut times = AppendTimes::default();
        times.record(Offset(1), 1_000);
        times.record(Offset(2), 9_000);
        times.record(Offset(3), 3_000);
        assert_eq!(
            (times.estimate_ms(Offset(1)), times.estimate_ms(Offset(2)), times.estimate_ms(Offset(3))),
            (Some(1_000), Some(2_000), Some(3_000))
        );
        times.record(Offset(4), 5_000);
        assert_eq!(times.estimate_ms(Offset(4)), Some(5_000), "sampling must resume after the clock jump");
    }
}
