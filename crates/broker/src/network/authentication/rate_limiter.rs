//! Per-IP rate limit on connections that close without authenticating: 100 per second, with a burst of 1,000. It slows
//! password guessing and handshake floods. On Kafka listeners, connections that authenticate are not counted.

use std::collections::HashMap;
use std::net::IpAddr;

use tokio::time::{Duration, Instant};

use crate::origin::host_key;

/// The penalty for a connection that closes without authenticating. Penalties accumulate per IP address and drain in
/// real time (a leaky bucket). An address is rate-limited once its total reaches `MAX_BACKLOG`. This allows a burst of
/// 1,000 connections and then 100 per second.
const COST_PER_CONNECTION: Duration = Duration::from_millis(10);
const MAX_BACKLOG: Duration = Duration::from_secs(10);
/// The maximum number of tracked addresses. When it is reached, the state of all addresses is cleared.
const MAX_TRACKED_ADDRESSES: usize = 65_536;

/// A per-IP leaky-bucket rate limiter for connections that close without authenticating. It stores, for each address,
/// the time at which its bucket will be empty.
#[derive(Default)]
pub(crate) struct AuthRateLimiter(HashMap<IpAddr, Instant>);

impl AuthRateLimiter {
    pub(crate) fn charge(&mut self, ip: IpAddr) {
        if self.0.len() >= MAX_TRACKED_ADDRESSES {
            self.0.clear();
        }
        let now = Instant::now();
        let drained_at = self.0.entry(host_key(ip)).or_insert(now);
        *drained_at = (*drained_at).clamp(now, now + 2 * MAX_BACKLOG) + COST_PER_CONNECTION;
    }

    pub(crate) fn is_limited(&self, ip: IpAddr) -> bool {
        self.0.get(&host_key(ip)).is_some_and(|drained_at| *drained_at >= Instant::now() + MAX_BACKLOG)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ipv6_addresses_with_the_same_prefix_share_a_limit() {
        let address = |network, host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        let mut limiter = AuthRateLimiter::default();
        (0..1_000).for_each(|host| limiter.charge(address(1, host)));
        assert!(limiter.is_limited(address(1, 5_000)) && !limiter.is_limited(address(2, 0)));
    }
}
