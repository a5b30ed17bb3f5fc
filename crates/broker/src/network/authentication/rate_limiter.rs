//! Slows password guessing without refusing a correct password (`docs/decisions/limits.md`).
//!
//! An IP address may fail 1,000 times, and then 100 times per second. Beyond that, all of its attempts wait before
//! they are checked, so the delay reveals nothing about a password. Only a failure delays the next attempt.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Mutex as FifoLock;
use tokio::time::{Duration, Instant, sleep_until, timeout};

use crate::context::origin::host_key;
use crate::metrics::counter::Counter;

/// The penalty for one failure. Penalties accumulate per IP address and drain in real time (a leaky bucket).
const PENALTY: Duration = Duration::from_millis(10);
/// The accumulated penalty from which the attempts of an address wait.
const MAX_BACKLOG: Duration = Duration::from_secs(10);
/// The longest wait of one attempt. It is below the time after which clients and nodes abandon a new connection.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// The number of queues over which the user names of one address are spread.
const USER_QUEUES: usize = 64;
/// The maximum number of tracked addresses. When it is reached, the state of all addresses is cleared.
const MAX_TRACKED_ADDRESSES: usize = 65_536;

/// A per-IP rate limiter that delays attempts and never refuses them.
#[derive(Default)]
pub(crate) struct AuthRateLimiter {
    buckets: Mutex<HashMap<IpAddr, Bucket>>,
    /// The number of attempts that were queued.
    pub(crate) delayed: Counter,
}

struct Bucket {
    drained_at: Instant,
    charged_at: Instant,
    queues: Weak<Queues>,
}

/// The waiting attempts of one address. Only the first attempt of each user waits in `address`, so that an application
/// with an old password barely delays other users.
struct Queues {
    users: Vec<FifoLock<()>>,
    address: FifoLock<()>,
}

impl AuthRateLimiter {
    /// Runs `attempt` when it is the turn of `user` at `ip`. If `attempt` fails, it must call [`Self::charge`].
    pub(crate) async fn in_turn<T>(&self, ip: IpAddr, user: &[u8], attempt: impl Future<Output = T>) -> T {
        let host = host_key(ip);
        let Some(queues) = self.queues_if_limited(host) else { return attempt.await };
        self.delayed.inc();

        let index = BuildHasherDefault::<DefaultHasher>::default().hash_one(user) as usize % USER_QUEUES;
        let turn = async {
            let locks = (queues.users[index].lock().await, queues.address.lock().await);
            let due = self.buckets.lock().get(&host).map(|bucket| bucket.charged_at + PENALTY);
            if let Some(due) = due.filter(|due| *due > Instant::now()) {
                sleep_until(due).await;
            }
            locks
        };
        let _locks = timeout(MAX_WAIT, turn).await;
        attempt.await
    }

    /// Records a failed attempt from `ip`.
    pub(crate) fn charge(&self, ip: IpAddr) {
        let mut buckets = self.buckets.lock();
        if buckets.len() >= MAX_TRACKED_ADDRESSES {
            buckets.clear();
        }
        let now = Instant::now();
        let empty = Bucket { drained_at: now, charged_at: now, queues: Weak::new() };
        let bucket = buckets.entry(host_key(ip)).or_insert(empty);
        bucket.drained_at = bucket.drained_at.clamp(now, now + 2 * MAX_BACKLOG) + PENALTY;
        bucket.charged_at = now;
    }

    fn queues_if_limited(&self, host: IpAddr) -> Option<Arc<Queues>> {
        let mut buckets = self.buckets.lock();
        let bucket = buckets.get_mut(&host).filter(|bucket| bucket.drained_at >= Instant::now() + MAX_BACKLOG)?;
        let queues = bucket.queues.upgrade().unwrap_or_else(|| {
            let users = (0..USER_QUEUES).map(|_| FifoLock::new(())).collect();
            Arc::new(Queues { users, address: FifoLock::new(()) })
        });
        bucket.queues = Arc::downgrade(&queues);
        Some(queues)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    fn address(network: u16, host: u16) -> IpAddr {
        IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host])
    }

    /// Starts clients in network 1 that keep guessing the password of `alice`, and returns the number of guesses.
    fn guess(limiter: &Arc<AuthRateLimiter>, clients: u16) -> Arc<Counter> {
        let guesses = Arc::<Counter>::default();
        for ip in (0..clients).map(|host| address(1, host)) {
            let limiter = limiter.clone();
            let guesses = guesses.clone();
            tokio::spawn(async move {
                loop {
                    limiter.in_turn(ip, b"alice", async { limiter.charge(ip) }).await;
                    guesses.inc();
                }
            });
        }
        guesses
    }

    async fn wait_of(limiter: &AuthRateLimiter, network: u16, user: &str) -> Duration {
        let start = Instant::now();
        limiter.in_turn(address(network, 0), user.as_bytes(), async { start.elapsed() }).await
    }

    #[tokio::test(start_paused = true)]
    async fn parallel_guesses_from_one_prefix_share_the_rate() {
        let guesses = guess(&Arc::default(), 200);
        sleep(Duration::from_secs(20)).await;
        assert!((2_800..=3_200).contains(&guesses.get()), "{}", guesses.get());
    }

    #[tokio::test(start_paused = true)]
    async fn correct_login_waits_briefly_behind_thousands_of_wrong_ones() {
        let limiter = Arc::<AuthRateLimiter>::default();
        guess(&limiter, 3_000);
        sleep(Duration::from_secs(4)).await;
        assert_eq!(wait_of(&limiter, 2, "alice").await, Duration::ZERO);
        // One of the names could share the queue of `alice`.
        assert!(wait_of(&limiter, 1, "bob").await.min(wait_of(&limiter, 1, "carol").await) <= 3 * PENALTY);
        assert!((MAX_WAIT / 2..=MAX_WAIT + PENALTY).contains(&wait_of(&limiter, 1, "alice").await));
    }
}
