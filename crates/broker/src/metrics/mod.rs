//! Request and traffic counters of one broker. There is no global state, because several brokers can share a process.

mod logs;
mod recent;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_protocol::{Encodable, api};
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

pub(crate) use self::logs::{LogMetrics, TopicTraffic};
use self::recent::RecentLatencies;
pub(crate) use self::recent::WINDOW;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ApiLabel {
    api: &'static str,
}

/// Request count and latency statistics for one API.
pub(crate) struct ApiStats {
    key: i16,
    pub(crate) name: &'static str,
    duration: Histogram,
    /// The number of requests. It duplicates the histogram's count, which `Histogram` does not expose.
    pub(crate) count: AtomicU64,
    pub(crate) sum_ns: AtomicU64,
    pub(crate) recent: RecentLatencies,
}

pub(crate) struct Metrics {
    /// Statistics per API, in the order of `api::TABLE`. They are created up front to avoid a label lookup on each
    /// request.
    pub(crate) requests: Vec<ApiStats>,
    pub(crate) request_durations: Family<ApiLabel, Histogram, fn() -> Histogram>,
    /// The number of error codes in responses, by API key and error code.
    pub(crate) errors: Mutex<BTreeMap<(i16, i16), u64>>,
    pub(crate) throttled_requests: Counter,
    pub(crate) records_in: Counter,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) fetch_partition_checks: Counter,
}

fn latency_histogram() -> Histogram {
    // The buckets range from 50 µs to 26 s.
    Histogram::new(exponential_buckets(0.000_05, 2.0, 20))
}

impl Default for Metrics {
    fn default() -> Self {
        let family: Family<ApiLabel, Histogram, fn() -> Histogram> = Family::new_with_constructor(latency_histogram);
        let requests = api::TABLE.iter().map(|row| ApiStats {
            key: row.key,
            name: row.name,
            duration: family.get_or_create(&ApiLabel { api: row.name }).clone(),
            count: AtomicU64::new(0),
            sum_ns: AtomicU64::new(0),
            recent: RecentLatencies::default(),
        });
        let requests = requests.collect();
        Metrics {
            requests,
            request_durations: family,
            errors: Mutex::default(),
            throttled_requests: Counter::default(),
            records_in: Counter::default(),
            bytes_in: Counter::default(),
            bytes_out: Counter::default(),
            fetch_partition_checks: Counter::default(),
        }
    }
}

impl Metrics {
    pub(crate) fn record_request(&self, api_key: i16, elapsed: Duration) {
        if let Ok(row) = self.requests.binary_search_by_key(&api_key, |row| row.key) {
            let row = &self.requests[row];
            row.duration.observe(elapsed.as_secs_f64());
            row.count.fetch_add(1, Ordering::Relaxed);
            row.sum_ns.fetch_add(elapsed.as_nanos() as u64, Ordering::Relaxed);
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
