//! Measures a rate over sliding windows and computes throttle times with Kafka's formula.

use std::collections::VecDeque;

/// The windows over which a rate is measured: `quota.window.num` windows of `quota.window.size.seconds` each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WindowConfig {
    pub(crate) count: usize,
    pub(crate) size_ms: i64,
}

impl WindowConfig {
    /// Returns the total usage that a per-second `quota` allows over all windows except the current one.
    pub(crate) fn max_usage(self, quota: f64) -> f64 {
        quota * (self.count.saturating_sub(1) as f64) * (self.size_ms as f64 / 1e3)
    }
}

struct Window {
    start_ms: i64,
    sum: f64,
}

/// A rate that is measured by summing usage over the unexpired windows.
#[derive(Default)]
pub(crate) struct Rate {
    /// The unexpired windows, oldest first.
    windows: VecDeque<Window>,
}

impl Rate {
    /// Adds `amount` to the window that contains `now_ms`. A negative amount reverses earlier usage.
    pub(crate) fn record(&mut self, windows: WindowConfig, now_ms: i64, amount: f64) {
        self.expire_windows(windows, now_ms);
        match self.windows.back_mut() {
            Some(last) if now_ms - last.start_ms < windows.size_ms => last.sum += amount,
            _ => self.windows.push_back(Window { start_ms: now_ms, sum: amount }),
        }
    }

    /// Returns the rate per second. As in Kafka, a short history is padded to `count - 1` windows, so that an initial
    /// burst does not appear as a very high rate.
    pub(crate) fn per_second(&mut self, windows: WindowConfig, now_ms: i64) -> f64 {
        self.expire_windows(windows, now_ms);
        let Some(oldest) = self.windows.front() else { return 0.0 };
        let sum: f64 = self.windows.iter().map(|window| window.sum).sum();
        let elapsed_ms = (now_ms - oldest.start_ms).max(0);
        let missing = (windows.count as i64 - 1 - elapsed_ms / windows.size_ms).max(0);
        let span_ms = elapsed_ms + missing * windows.size_ms;
        sum * 1e3 / span_ms.max(1) as f64
    }

    /// Returns the delay in milliseconds that brings the rate down to `quota`, or 0 if the rate does not exceed it.
    pub(crate) fn throttle_ms(&mut self, windows: WindowConfig, now_ms: i64, quota: f64) -> i64 {
        let rate = self.per_second(windows, now_ms);
        if rate <= quota {
            return 0;
        }
        let oldest_ms = self.windows.front().map_or(now_ms, |window| window.start_ms);
        let elapsed_ms = (now_ms - oldest_ms).max(0);
        let missing = (windows.count as i64 - 1 - elapsed_ms / windows.size_ms).max(0);
        let span_ms = (elapsed_ms + missing * windows.size_ms) as f64;
        // Extending the measured span by this delay makes the average rate equal to the quota.
        ((rate - quota) / quota * span_ms).round() as i64
    }

    fn expire_windows(&mut self, windows: WindowConfig, now_ms: i64) {
        let oldest = now_ms - windows.size_ms * windows.count as i64;
        while self.windows.front().is_some_and(|window| window.start_ms <= oldest) {
            self.windows.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: WindowConfig = WindowConfig { count: 11, size_ms: 1_000 };

    #[test]
    fn burst_is_throttled_until_its_average_matches_the_quota() {
        let mut rate = Rate::default();
        rate.record(WINDOWS, 0, 20_000.0);
        // The measured period is padded to ten one-second windows, so a burst of 20,000 counts as 2,000 per second,
        // twice the quota of 1,000.
        assert_eq!(rate.per_second(WINDOWS, 0), 2_000.0);
        assert_eq!(rate.throttle_ms(WINDOWS, 0, 1_000.0), 10_000);
        assert_eq!(rate.throttle_ms(WINDOWS, 0, 2_000.0), 0);
    }

    #[test]
    fn usage_expires_after_all_windows() {
        let mut rate = Rate::default();
        rate.record(WINDOWS, 0, 5_000.0);
        assert!(rate.per_second(WINDOWS, 10_999) > 0.0);
        assert_eq!(rate.per_second(WINDOWS, 11_000), 0.0);
        assert!(rate.windows.is_empty());
    }

    #[test]
    fn client_that_honors_throttle_times_stays_near_its_quota() {
        for quota in [1_000.0, 10_000.0, 250_000.0] {
            let (mut rate, mut now_ms, mut sent) = (Rate::default(), 0i64, 0.0);
            while now_ms < 600_000 {
                rate.record(WINDOWS, now_ms, quota);
                sent += quota;
                now_ms += rate.throttle_ms(WINDOWS, now_ms, quota).max(1);
            }
            let reached = sent * 1e3 / now_ms as f64;
            assert!(reached <= quota * 1.15, "quota is {quota} but the client reached a rate of {reached}");
        }
    }

    #[test]
    fn number_of_windows_is_bounded() {
        let mut rate = Rate::default();
        for now_ms in (0..100_000).step_by(10) {
            rate.record(WINDOWS, now_ms, 1.0);
            assert!(rate.windows.len() <= WINDOWS.count);
        }
        assert!((rate.per_second(WINDOWS, 100_000) - 100.0).abs() < 10.0);
    }

    #[test]
    fn negative_amount_reverses_usage() {
        let mut rate = Rate::default();
        rate.record(WINDOWS, 0, 700.0);
        rate.record(WINDOWS, 0, -700.0);
        assert_eq!(rate.per_second(WINDOWS, 5), 0.0);
    }
}
