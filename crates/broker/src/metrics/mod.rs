//! Request and traffic counters of one broker. There is no global state, because several brokers can share a process.

pub(crate) mod counter;
mod histogram;
mod limits;
mod logs;
mod rate;
mod recent;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::{Encodable, api};
use parking_lot::Mutex;

pub(crate) use self::histogram::{Histogram, HistogramWindow};
pub use self::limits::Limit;
use self::limits::LimitHits;
pub(crate) use self::logs::{LogMetrics, RequestCounts, TopicTraffic};
pub(crate) use self::rate::RateSampler;
use self::rate::RecentRate;
use self::recent::RecentLatencies;
pub(crate) use self::recent::WINDOW;
use crate::metrics::counter::Counter;

/// Request count and latency statistics for one API.
#[derive(Default)]
pub(crate) struct ApiStats {
    key: i16,
    pub(crate) name: &'static str,
    pub(crate) duration: Histogram,
    pub(crate) recent: RecentLatencies,
}

#[derive(Default)]
pub(crate) struct Metrics {
    /// Statistics per API, in the order of `api::TABLE`.
    pub(crate) requests: Vec<ApiStats>,
    /// The number of error codes in responses, by API key and error code.
    pub(crate) errors: Mutex<BTreeMap<(i16, i16), u64>>,
    /// The number of HTTP responses, by status code.
    pub(crate) http_responses: Mutex<BTreeMap<u16, u64>>,
    pub(crate) limit_hits: LimitHits,
    pub(crate) jwks_failures: Counter,
    pub(crate) throttled_requests: Counter,
    pub(crate) records_in: Counter,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) fetch_partition_checks: Counter,
    /// The fraction of the time for which the workers run tasks.
    pub(crate) worker_utilization: RecentRate,
    pub(crate) metadata_append_rate: RecentRate,
    pub(crate) metadata_replication_rate: RecentRate,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let requests = api::TABLE.iter().map(|row| ApiStats { key: row.key, name: row.name, ..ApiStats::default() });
        Metrics { requests: requests.collect(), ..Metrics::default() }
    }

    pub(crate) fn api(&self, api_key: i16) -> Option<&ApiStats> {
        self.requests.binary_search_by_key(&api_key, |row| row.key).ok().map(|row| &self.requests[row])
    }

    pub(crate) fn record_request(&self, api_key: i16, elapsed: Duration) {
        if let Some(row) = self.api(api_key) {
            row.duration.observe(elapsed);
            row.recent.observe(elapsed);
        }
    }

    /// Counts the errors in a response. As in Kafka, each topic or partition with an error counts.
    pub(crate) fn record_errors(&self, api_key: i16, response: &dyn Encodable) {
        response.visit_errors(&mut |code| *self.errors.lock().entry((api_key, code)).or_default() += 1);
    }

    /// Starts a new window for the latency quantiles. Must be called once per [`WINDOW`].
    pub(crate) fn rotate_window(&self) {
        self.requests.iter().for_each(|row| row.recent.rotate());
    }

    pub(crate) fn record_produce(&self, records: u64, bytes: u64) {
        self.records_in.inc_by(records);
        self.bytes_in.inc_by(bytes);
    }

    pub(crate) fn record_fetch(&self, bytes: u64) {
        self.bytes_out.inc_by(bytes);
    }

    /// Records that a Fetch request checked this many partitions for records.
    pub(crate) fn record_partition_checks(&self, partitions: usize) {
        self.fetch_partition_checks.inc_by(partitions as u64);
    }
}
