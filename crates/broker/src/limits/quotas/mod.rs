//! Client quota enforcement: tracks usage and computes throttle times (KIP-13, KIP-124, KIP-219, KIP-599, KIP-612).
//!
//! Usage is tracked only for clients to which a quota applies.

mod bucket;
mod rate;
mod resolve;

use std::collections::HashMap;

use chronik_config::BrokerConfig;
use chronik_metadata::image::Quotas;
use parking_lot::Mutex;

use self::bucket::TokenBucket;
use self::rate::{Rate, WindowConfig};

/// The resource that a client quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum QuotaType {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of fetched records per second.
    Fetch,
    /// Request handling time, as a percentage of one thread.
    Request,
    /// Partitions created or deleted per second.
    ControllerMutation,
}

impl QuotaType {
    fn key(self) -> &'static str {
        match self {
            QuotaType::Produce => "producer_byte_rate",
            QuotaType::Fetch => "consumer_byte_rate",
            QuotaType::Request => "request_percentage",
            QuotaType::ControllerMutation => "controller_mutation_rate",
        }
    }
}

const CONNECTION_CREATION_RATE: &str = "connection_creation_rate";
/// The maximum throttle time for the `request_percentage` quota, in quota windows.
const MAX_REQUEST_THROTTLE_WINDOWS: i64 = 1;
/// The number of usage counters at which idle counters start to be evicted.
const EVICTION_THRESHOLD: usize = 10_000;

/// The user and client ID of a request, which determine the quotas that apply to it.
#[derive(Clone, Copy)]
pub(crate) struct QuotaClient<'a> {
    pub(crate) user: &'a str,
    pub(crate) client_id: &'a str,
}

/// The set of clients or connections whose usage is counted together against one quota.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum QuotaKey {
    Clients { quota_type: QuotaType, user: Option<String>, client_id: Option<String> },
    Address(String),
    AllAddresses { listener: Option<usize> },
}

#[derive(Default)]
struct UsageCounter {
    rate: Rate,
    /// Replaces `rate` for the controller mutation quota.
    bucket: Option<TokenBucket>,
    last_used_ms: i64,
}

pub(crate) struct ClientQuotas {
    windows: WindowConfig,
    mutation_windows: WindowConfig,
    counters: Mutex<UsageCounters>,
}

#[derive(Default)]
struct UsageCounters {
    by_key: HashMap<QuotaKey, UsageCounter, foldhash::fast::FixedState>,
    last_eviction_ms: i64,
}

impl UsageCounters {
    /// Returns the usage counter for `key`, creating it if necessary. If there are many counters, also
    /// periodically removes those that have been unused for `idle_ms`.
    fn get_or_insert(&mut self, key: QuotaKey, now_ms: i64, idle_ms: i64) -> &mut UsageCounter {
        if self.by_key.len() >= EVICTION_THRESHOLD && now_ms - self.last_eviction_ms >= idle_ms {
            self.by_key.retain(|_, counter| now_ms - counter.last_used_ms < idle_ms);
            self.last_eviction_ms = now_ms;
        }
        let counter = self.by_key.entry(key).or_default();
        counter.last_used_ms = now_ms;
        counter
    }
}

impl ClientQuotas {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let windows = |(count, seconds): (usize, i64)| WindowConfig { count, size_ms: seconds * 1_000 };
        ClientQuotas {
            windows: windows(config.quota_windows),
            mutation_windows: windows(config.controller_quota_windows),
            counters: Mutex::default(),
        }
    }

    /// Records `amount` of usage and returns the throttle time in milliseconds, or 0 if the client is within its quota
    /// or has none.
    pub(crate) fn charge(
        &self,
        quotas: &Quotas,
        quota_type: QuotaType,
        client: QuotaClient<'_>,
        now_ms: i64,
        amount: f64,
    ) -> i64 {
        let Some((key, quota)) = client_quota(quotas, quota_type, client) else { return 0 };
        let throttle_ms = self.with_rate(key, now_ms, |rate| {
            rate.record(self.windows, now_ms, amount);
            rate.throttle_ms(self.windows, now_ms, quota)
        });
        match quota_type {
            QuotaType::Request => throttle_ms.min(MAX_REQUEST_THROTTLE_WINDOWS * self.windows.size_ms),
            _ => throttle_ms,
        }
    }

    /// Reverses a charge for usage that did not take place.
    pub(crate) fn refund(
        &self,
        quotas: &Quotas,
        quota_type: QuotaType,
        client: QuotaClient<'_>,
        now_ms: i64,
        amount: f64,
    ) {
        if let Some((key, _)) = client_quota(quotas, quota_type, client) {
            self.with_rate(key, now_ms, |rate| rate.record(self.windows, now_ms, -amount));
        }
    }

    /// Returns the largest Fetch response in bytes that fits the client's quota over the measurement windows, or `None`
    /// if it has no fetch quota.
    pub(crate) fn max_fetch_bytes(&self, quotas: &Quotas, client: QuotaClient<'_>) -> Option<usize> {
        let applicable = resolve::client_quota(quotas, QuotaType::Fetch.key(), client.user, client.client_id)?;
        Some(self.windows.max_usage(applicable.quota) as usize)
    }

    /// Charges the creation or deletion of `partitions` partitions to the controller mutation quota (KIP-599) and
    /// returns the throttle time in milliseconds.
    ///
    /// # Errors
    ///
    /// If `strict` is set and the quota is already exceeded, charges nothing and returns the throttle time as the
    /// error.
    pub(crate) fn charge_mutations(
        &self,
        quotas: &Quotas,
        client: QuotaClient<'_>,
        now_ms: i64,
        partitions: usize,
        strict: bool,
    ) -> Result<i64, i64> {
        let Some((key, quota)) = client_quota(quotas, QuotaType::ControllerMutation, client) else { return Ok(0) };
        let burst = quota * self.mutation_windows.count as f64 * self.mutation_windows.size_ms as f64 / 1e3;
        let mut counters = self.counters.lock();
        let counter = counters.get_or_insert(key, now_ms, self.idle_ms());
        let bucket = counter.bucket.get_or_insert_with(|| TokenBucket::full(now_ms, burst));
        let wait_ms = bucket.wait_ms(now_ms, quota, burst);
        if strict && wait_ms > 0 {
            return Err(wait_ms);
        }
        bucket.take(now_ms, quota, burst, partitions as f64);
        Ok(if strict { 0 } else { bucket.wait_ms(now_ms, quota, burst) })
    }

    /// Charges a new connection to its IP address's `connection_creation_rate` quota and returns the throttle time in
    /// milliseconds.
    pub(crate) fn charge_ip_connection(&self, quotas: &Quotas, address: &str, now_ms: i64) -> i64 {
        let quota = resolve::ip_quota(quotas, CONNECTION_CREATION_RATE, address);
        quota.map_or(0, |quota| self.charge_connection(quota, QuotaKey::Address(address.to_owned()), now_ms))
    }

    /// Charges a new connection to a limit of `quota` connections per second for `listener`, or for the whole broker if
    /// `listener` is `None`. Returns the throttle time in milliseconds.
    pub(crate) fn charge_shared_connection(&self, listener: Option<usize>, quota: f64, now_ms: i64) -> i64 {
        self.charge_connection(quota, QuotaKey::AllAddresses { listener }, now_ms)
    }

    fn charge_connection(&self, quota: f64, key: QuotaKey, now_ms: i64) -> i64 {
        let is_shared = matches!(key, QuotaKey::AllAddresses { .. });
        self.with_rate(key, now_ms, |rate| {
            rate.record(self.windows, now_ms, 1.0);
            let throttle_ms = rate.throttle_ms(self.windows, now_ms, quota);
            if throttle_ms > 0 && !is_shared {
                // A connection that exceeds its address's quota is rejected, so it does not count toward the rate.
                rate.record(self.windows, now_ms, -1.0);
            }
            throttle_ms.min(self.windows.size_ms)
        })
    }

    /// Returns the idle time in milliseconds after which all of a client's recorded usage has left the quota windows.
    fn idle_ms(&self) -> i64 {
        let total_ms = |windows: WindowConfig| windows.size_ms * windows.count as i64;
        total_ms(self.windows).max(total_ms(self.mutation_windows))
    }

    fn with_rate<T>(&self, key: QuotaKey, now_ms: i64, work: impl FnOnce(&mut Rate) -> T) -> T {
        work(&mut self.counters.lock().get_or_insert(key, now_ms, self.idle_ms()).rate)
    }
}

/// Returns the key of the client's usage counter and its quota, or `None` if it has no quota of this type.
fn client_quota(quotas: &Quotas, quota_type: QuotaType, client: QuotaClient<'_>) -> Option<(QuotaKey, f64)> {
    let applicable = resolve::client_quota(quotas, quota_type.key(), client.user, client.client_id)?;
    let user = applicable.by_user.then(|| client.user.to_owned());
    let client_id = applicable.by_client.then(|| client.client_id.to_owned());
    Some((QuotaKey::Clients { quota_type, user, client_id }, applicable.quota))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quotas(parts: &[(&str, Option<&str>)], key: &str, value: f64) -> Quotas {
        let entity = parts.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned))).collect();
        [(entity, [(key.to_owned(), value)].into())].into()
    }

    fn client_quotas() -> ClientQuotas {
        let windows = WindowConfig { count: 11, size_ms: 1_000 };
        ClientQuotas { windows, mutation_windows: windows, counters: Mutex::default() }
    }

    const A: QuotaClient<'_> = QuotaClient { user: "u", client_id: "a" };
    const B: QuotaClient<'_> = QuotaClient { user: "u", client_id: "b" };

    #[test]
    fn user_quota_is_shared_and_client_id_quota_is_not() {
        let tracker = client_quotas();
        let user_quota = quotas(&[("user", Some("u"))], "producer_byte_rate", 100.0);
        assert_eq!(tracker.charge(&user_quota, QuotaType::Produce, A, 0, 1_000.0), 0);
        assert!(tracker.charge(&user_quota, QuotaType::Produce, B, 0, 1_000.0) > 0);
        let per_client_quota = quotas(&[("client-id", None)], "producer_byte_rate", 100.0);
        assert_eq!(tracker.charge(&per_client_quota, QuotaType::Produce, A, 0, 1_000.0), 0);
        assert_eq!(tracker.charge(&per_client_quota, QuotaType::Produce, B, 0, 1_000.0), 0);
        assert_eq!(
            tracker.charge(&per_client_quota, QuotaType::Fetch, B, 0, 1e9),
            0,
            "a client without a fetch quota should not be throttled"
        );
    }

    #[test]
    fn strict_mutation_is_rejected_and_permissive_one_is_throttled() {
        let tracker = client_quotas();
        let user_quota = quotas(&[("user", Some("u"))], "controller_mutation_rate", 1.0);
        assert_eq!(
            tracker.charge_mutations(&user_quota, A, 0, 15, true),
            Ok(0),
            "a mutation may overdraw the burst of 11 tokens"
        );
        assert_eq!(tracker.charge_mutations(&user_quota, A, 0, 1, true), Err(4_000));
        assert_eq!(tracker.charge_mutations(&user_quota, A, 0, 1, false), Ok(5_000));
        assert_eq!(tracker.charge_mutations(&user_quota, A, 5_000, 1, true), Ok(0));
    }

    #[test]
    fn request_quota_throttles_for_at_most_one_window() {
        let tracker = client_quotas();
        let user_quota = quotas(&[("user", None)], "request_percentage", 1.0);
        assert_eq!(tracker.charge(&user_quota, QuotaType::Request, A, 0, 100_000.0), 1_000);
    }

    #[test]
    fn throttled_connections_do_not_count_toward_the_rate() {
        let tracker = client_quotas();
        let rate = quotas(&[("ip", None)], "connection_creation_rate", 1.0);
        let waits: Vec<i64> = (0..12).map(|_| tracker.charge_ip_connection(&rate, "10.0.0.1", 0)).collect();
        assert_eq!(waits.iter().filter(|wait| **wait == 0).count(), 10);
        assert_eq!(tracker.charge_ip_connection(&rate, "10.0.0.2", 0), 0);
        let waits: Vec<i64> = (0..12).map(|_| tracker.charge_shared_connection(None, 1.0, 0)).collect();
        assert_eq!(waits.iter().filter(|wait| **wait == 0).count(), 10);
    }

    #[test]
    fn idle_counters_are_evicted() {
        let tracker = client_quotas();
        let per_client_quota = quotas(&[("client-id", None)], "producer_byte_rate", 1.0);
        for i in 0..EVICTION_THRESHOLD {
            tracker.charge(
                &per_client_quota,
                QuotaType::Produce,
                QuotaClient { user: "u", client_id: &i.to_string() },
                0,
                1.0,
            );
        }
        tracker.charge(&per_client_quota, QuotaType::Produce, A, 60_000, 1.0);
        assert_eq!(tracker.counters.lock().by_key.len(), 1);
    }
}
