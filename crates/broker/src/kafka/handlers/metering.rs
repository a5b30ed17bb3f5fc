//! Charges requests to client quotas and computes the resulting throttle time.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use chronik_env::clock::Clock;
use chronik_env::net::BoxFuture;
use chronik_metadata::image::Quotas;
use chronik_protocol::messages::*;
use chronik_protocol::request::Request;
use tokio::time::Instant;

use super::context::RequestContext;
use crate::limits::quotas::{ClientQuotas, QuotaClient, QuotaType};

/// Converts nanoseconds of thread time to the unit of the request quota: percent of one thread for one second.
const PERCENT_PER_NANOSECOND: f64 = 100.0 / 1e9;

/// The request of a supported API, whose response can report how long the broker will stop reading from the connection
/// (KIP-219).
#[diagnostic::on_unimplemented(message = "`{Self}` is not listed in `with_apis!`")]
pub(crate) trait Throttled: Request {
    fn set_throttle_time_ms(response: &mut Self::Response, throttle_ms: i32);
}

/// The fallback for a response without a `throttle_time_ms` field, whose connection is still throttled. If a response
/// has the field, its inherent method takes precedence.
trait WithoutThrottleTime: Sized {
    fn with_throttle_time_ms(self, _: i32) -> Self {
        self
    }
}

impl<R> WithoutThrottleTime for R {}

macro_rules! throttled {
    ($($name:ident($request:ident) $versions:expr,)*) => { $(
        impl Throttled for $request {
            fn set_throttle_time_ms(response: &mut Self::Response, throttle_ms: i32) {
                *response = std::mem::take(response).with_throttle_time_ms(throttle_ms);
            }
        }
    )* };
}

chronik_protocol::with_apis!(throttled);

/// The quota accounting for one request: the thread time used so far and the throttle time to apply.
pub(crate) struct Meter {
    quotas: Arc<Quotas>,
    usage: Arc<ClientQuotas>,
    clock: Arc<dyn Clock>,
    start: Instant,
    /// Thread time spent handling the request, in nanoseconds, excluding the poll of its future that is in progress.
    spent_ns: AtomicU64,
    /// The thread time that has already been charged to the request quota, in nanoseconds.
    charged_ns: AtomicU64,
    /// When the current poll of the request's future began, in nanoseconds since `start`.
    poll_start_ns: AtomicU64,
    throttle_ms: AtomicI64,
}

impl Meter {
    /// Starts the quota accounting for one request. `quotas` holds the configured limits and `usage` tracks each
    /// client's consumption.
    pub(crate) fn new(quotas: Arc<Quotas>, usage: Arc<ClientQuotas>, clock: Arc<dyn Clock>) -> Self {
        Meter {
            quotas,
            usage,
            clock,
            start: Instant::now(),
            spent_ns: AtomicU64::new(0),
            charged_ns: AtomicU64::new(0),
            poll_start_ns: AtomicU64::new(0),
            throttle_ms: AtomicI64::new(0),
        }
    }

    /// Runs `work` and measures the time spent polling it.
    pub(crate) fn timed<T: 'static>(self: Arc<Self>, mut work: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
        Box::pin(poll_fn(move |cx| {
            self.poll_start_ns.store(self.now(), Ordering::Relaxed);
            let result = work.as_mut().poll(cx);
            self.spent_ns.store(self.spent(), Ordering::Relaxed);
            result
        }))
    }

    pub(crate) fn throttle_ms(&self) -> i64 {
        self.throttle_ms.load(Ordering::Relaxed)
    }

    fn now_ms(&self) -> i64 {
        self.clock.monotonic_ms() as i64
    }

    fn now(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn spent(&self) -> u64 {
        self.spent_ns.load(Ordering::Relaxed) + (self.now() - self.poll_start_ns.load(Ordering::Relaxed))
    }

    fn wait_at_least(&self, throttle_ms: i64) {
        self.throttle_ms.fetch_max(throttle_ms, Ordering::Relaxed);
    }
}

impl<B> RequestContext<'_, B> {
    fn client(&self) -> QuotaClient<'_> {
        QuotaClient { user: &self.origin.principal.name, client_id: self.client_id() }
    }

    /// Charges `amount` bytes to a byte-rate quota and returns the resulting throttle time in milliseconds.
    pub(crate) fn charge(&self, quota_type: QuotaType, amount: usize) -> i64 {
        let Some(meter) = self.meter else { return 0 };
        let throttle_ms = meter.usage.charge(&meter.quotas, quota_type, self.client(), meter.now_ms(), amount as f64);
        meter.wait_at_least(throttle_ms);
        throttle_ms
    }

    /// Returns bytes to the client's quota that were charged but will not be sent. The throttle time already computed
    /// is not reduced.
    pub(crate) fn refund(&self, quota_type: QuotaType, amount: usize) {
        if let Some(meter) = self.meter {
            meter.usage.refund(&meter.quotas, quota_type, self.client(), meter.now_ms(), amount as f64);
        }
    }

    /// Returns the maximum number of bytes that the client's fetch quota allows in one response.
    pub(crate) fn max_fetch_bytes(&self) -> usize {
        self.meter.and_then(|meter| meter.usage.max_fetch_bytes(&meter.quotas, self.client())).unwrap_or(usize::MAX)
    }

    /// Charges the creation or deletion of `partitions` to the controller mutation quota (KIP-599) and returns whether
    /// it may proceed. See [`ClientQuotas::charge_mutations`].
    pub(crate) fn charge_mutation(&self, partitions: usize, strict: bool) -> bool {
        let Some(meter) = self.meter else { return true };
        let result = meter.usage.charge_mutations(&meter.quotas, self.client(), meter.now_ms(), partitions, strict);
        let (Ok(throttle_ms) | Err(throttle_ms)) = result;
        meter.wait_at_least(throttle_ms);
        result.is_ok()
    }

    /// Charges the thread time used since the last call to the request quota. Returns the request's overall throttle
    /// time in milliseconds, which is the maximum across all quotas.
    pub(crate) fn charge_time(&self) -> i32 {
        let Some(meter) = self.meter else { return 0 };
        let spent = meter.spent();
        let uncharged = spent - meter.charged_ns.swap(spent, Ordering::Relaxed);
        let percent = uncharged as f64 * PERCENT_PER_NANOSECOND;
        let throttle_ms = meter.usage.charge(&meter.quotas, QuotaType::Request, self.client(), meter.now_ms(), percent);
        meter.wait_at_least(throttle_ms);
        i32::try_from(meter.throttle_ms()).unwrap_or(i32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_throttle_time_is_set_if_the_response_has_the_field() {
        let mut response = FetchResponse::default().with_session_id(3);
        FetchRequest::set_throttle_time_ms(&mut response, 7);
        assert_eq!((response.throttle_time_ms, response.session_id), (7, 3));
    }
}
