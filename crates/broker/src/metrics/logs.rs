//! Partition log metrics: traffic per topic, fsync latency, ISR changes, repairs and truncation.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_protocol::types::TopicId;
use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// The traffic counters of one topic since the broker started or the topic was created.
#[derive(Default)]
pub(crate) struct TopicTraffic {
    pub(crate) records_in: AtomicU64,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
}

impl TopicTraffic {
    pub(crate) fn record_produce(&self, records: u64, bytes: u64) {
        self.records_in.fetch_add(records, Ordering::Relaxed);
        self.bytes_in.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn record_fetch(&self, bytes: u64) {
        self.bytes_out.fetch_add(bytes, Ordering::Relaxed);
    }
}

pub(crate) struct LogMetrics {
    topics: RwLock<HashMap<TopicId, Arc<TopicTraffic>, foldhash::fast::FixedState>>,
    pub(crate) sync_duration: Histogram,
    /// The number of ISR shrinks on partitions that this broker leads.
    pub(crate) isr_shrinks: AtomicU64,
    pub(crate) isr_expands: AtomicU64,
    /// The number of corrupt log ranges repaired with records from other replicas.
    pub(crate) repaired_ranges: Counter,
    /// The number of records that this broker truncated because the partition leader does not have them.
    pub(crate) truncated_records: Counter,
    /// The number of committed records that this broker truncated as a follower. Any such record means that a replica
    /// that lacked it was elected leader.
    pub(crate) lost_records: Counter,
    /// The number of open transactions that this broker aborted in a log because the metadata lacked their outcome.
    pub(crate) unexplained_transactions: Counter,
}

impl Default for LogMetrics {
    fn default() -> Self {
        // The buckets range from 50 µs to 26 s.
        let sync_duration = Histogram::new(exponential_buckets(0.000_05, 2.0, 20));
        LogMetrics {
            topics: RwLock::default(),
            sync_duration,
            isr_shrinks: AtomicU64::new(0),
            isr_expands: AtomicU64::new(0),
            repaired_ranges: Counter::default(),
            truncated_records: Counter::default(),
            lost_records: Counter::default(),
            unexplained_transactions: Counter::default(),
        }
    }
}

impl LogMetrics {
    /// Returns the topic's traffic counters, creating them if necessary.
    pub(crate) fn get_or_create(&self, topic: TopicId) -> Arc<TopicTraffic> {
        if let Some(traffic) = self.topics.read().get(&topic) {
            return traffic.clone();
        }
        self.topics.write().entry(topic).or_default().clone()
    }

    /// Returns the topic's traffic counters, or `None` if none have been created since the broker started.
    pub(crate) fn get(&self, topic: TopicId) -> Option<Arc<TopicTraffic>> {
        self.topics.read().get(&topic).cloned()
    }

    /// Removes the counters of a deleted topic.
    pub(crate) fn remove_topic(&self, topic: TopicId) {
        self.topics.write().remove(&topic);
    }

    pub(crate) fn record_isr_change(&self, members_before: usize, members: usize) {
        self.isr_shrinks.fetch_add((members < members_before).into(), Ordering::Relaxed);
        self.isr_expands.fetch_add((members > members_before).into(), Ordering::Relaxed);
    }

    pub(crate) fn record_sync(&self, elapsed: Duration) {
        self.sync_duration.observe(elapsed.as_secs_f64());
    }
}
