//! The token bucket that enforces the controller mutation quota (KIP-599).

/// A token bucket that refills at `quota` tokens per second up to `burst` tokens, which is the quota multiplied by the
/// total length of the quota windows.
pub(crate) struct TokenBucket {
    tokens: f64,
    last_refill_ms: i64,
}

impl TokenBucket {
    /// Creates a bucket that contains `burst` tokens.
    pub(crate) fn full(now_ms: i64, burst: f64) -> Self {
        TokenBucket { tokens: burst, last_refill_ms: now_ms }
    }

    /// Removes tokens. The balance may become negative.
    pub(crate) fn take(&mut self, now_ms: i64, quota: f64, burst: f64, tokens: f64) {
        self.refill(now_ms, quota, burst);
        self.tokens = (self.tokens - tokens).min(burst);
    }

    /// Returns the time in milliseconds until the balance is no longer negative, or 0 if it is not negative.
    pub(crate) fn wait_ms(&mut self, now_ms: i64, quota: f64, burst: f64) -> i64 {
        self.refill(now_ms, quota, burst);
        if self.tokens >= 0.0 { 0 } else { (-self.tokens / quota * 1e3).round() as i64 }
    }

    fn refill(&mut self, now_ms: i64, quota: f64, burst: f64) {
        let elapsed_s = (now_ms - self.last_refill_ms).max(0) as f64 / 1e3;
        self.tokens = (self.tokens + quota * elapsed_s).min(burst);
        self.last_refill_ms = self.last_refill_ms.max(now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdraft_is_repaid_at_the_quota_rate() {
        let (quota, burst) = (5.0, 50.0);
        let mut bucket = TokenBucket::full(0, burst);
        bucket.take(0, quota, burst, 60.0);
        assert_eq!(bucket.wait_ms(0, quota, burst), 2_000);
        assert_eq!(bucket.wait_ms(1_500, quota, burst), 500);
        assert_eq!(bucket.wait_ms(2_000, quota, burst), 0);
    }

    #[test]
    fn tokens_are_capped_at_the_burst_size() {
        let mut bucket = TokenBucket::full(0, 10.0);
        bucket.take(1_000_000, 5.0, 10.0, 20.0);
        assert_eq!(bucket.wait_ms(1_000_000, 5.0, 10.0), 2_000);
    }
}
