//! Replication throttling (KIP-73), which tools enable during partition reassignment.
//!
//! `follower.replication.throttled.rate` limits the total that this broker fetches from all leaders, and
//! `leader.replication.throttled.rate` the total that it sends to all followers. A replica that is in the ISR or about
//! to join it is never throttled, because the high watermark waits for it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Partition;
use crate::context::settings::LiveSettings;

/// Maximum delay before a throttled replica is checked again, because the rate may have changed.
const MAX_THROTTLE_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThrottleSide {
    Leader,
    Follower,
}

/// Rate limiter for throttled replication traffic on the leader or the follower side.
pub(crate) struct ReplicationThrottle {
    side: ThrottleSide,
    settings: Arc<LiveSettings>,
    bucket: Mutex<LeakyBucket>,
}

/// A leaky bucket: the bytes transferred in excess of the rate, and the time at which they were last drained.
struct LeakyBucket {
    bytes: f64,
    at: Instant,
}

impl LeakyBucket {
    /// Drains the bucket for the time elapsed until `now`. `rate` is in bytes per second.
    fn drain(&mut self, now: Instant, rate: i64) {
        let elapsed_secs = now.saturating_duration_since(self.at).as_secs_f64();
        *self = LeakyBucket { bytes: (self.bytes - elapsed_secs * rate as f64).max(0.0), at: now };
    }

    /// Returns how long replication must pause for the bytes transferred in excess of `rate` to be paid off, capped at
    /// `MAX_THROTTLE_DELAY`.
    fn time_until_empty(&self, rate: i64) -> Duration {
        let wait = Duration::try_from_secs_f64(self.bytes / rate.max(1) as f64);
        wait.map_or(MAX_THROTTLE_DELAY, |wait| wait.min(MAX_THROTTLE_DELAY))
    }
}

impl ReplicationThrottle {
    pub(crate) fn new(side: ThrottleSide, settings: Arc<LiveSettings>) -> Self {
        ReplicationThrottle { side, settings, bucket: Mutex::new(LeakyBucket { bytes: 0.0, at: Instant::now() }) }
    }

    /// Returns the rate limit for a replica in bytes per second, or `None` if the replica is not throttled.
    fn rate_of(&self, replica: &Partition) -> Option<i64> {
        let config = self.settings.config();
        let rate = match self.side {
            ThrottleSide::Leader => config.leader_replication_throttled_rate,
            ThrottleSide::Follower => config.follower_replication_throttled_rate,
        };
        // Usually no rate is set, and this early return avoids locking the partition.
        if rate == i64::MAX {
            return None;
        }
        let topic = replica.config();
        let index = replica.key.index;
        let node_id = self.settings.node_id();
        let is_throttled = match self.side {
            ThrottleSide::Leader => topic.throttles_leader(index.0, node_id.0),
            ThrottleSide::Follower => topic.throttles_follower(index.0, node_id.0),
        };
        is_throttled.then_some(rate)
    }

    /// Returns the time until which a replica is throttled, or `None` if it may transfer data now. Call this only for a
    /// replica that is neither in the ISR nor about to join it.
    pub(crate) fn throttled_until(&self, replica: &Partition, now: Instant) -> Option<Instant> {
        let rate = self.rate_of(replica)?;
        let mut bucket = self.bucket.lock();
        bucket.drain(now, rate);
        (bucket.bytes > 0.0).then(|| now + bucket.time_until_empty(rate))
    }

    /// Counts the bytes transferred for a replica against the rate if the replica is throttled.
    pub(crate) fn record_bytes(&self, replica: &Partition, bytes: usize, now: Instant) {
        let Some(rate) = self.rate_of(replica) else { return };
        let mut bucket = self.bucket.lock();
        bucket.drain(now, rate);
        bucket.bytes += bytes as f64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_bytes_drain_at_the_configured_rate() {
        let start = Instant::now();
        let mut bucket = LeakyBucket { bytes: 1_000.0, at: start };
        bucket.drain(start + Duration::from_secs(3), 300);
        assert_eq!(bucket.bytes.round(), 100.0);
        assert_eq!(bucket.time_until_empty(1_000).as_millis(), 100);
        assert_eq!(bucket.time_until_empty(0), MAX_THROTTLE_DELAY);
        // A higher rate applies immediately, and unused capacity does not accumulate as credit.
        bucket.drain(start + Duration::from_secs(4), 100_000);
        assert_eq!(bucket.bytes, 0.0);
    }
}
