//! Partition log metrics: traffic per topic, fsync latency, ISR changes, repairs and truncation.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_metadata::Image;
use chronik_protocol::types::TopicId;
use parking_lot::{Mutex, RwLock};

use super::{Histogram, RateSampler};
use crate::metrics::counter::Counter;

/// The number of partitions in the responses of one API. As in Kafka, each partition counts as a request.
#[derive(Default)]
pub(crate) struct RequestCounts {
    pub(crate) total: Counter,
    pub(crate) failed: Counter,
}

/// The traffic counters of one topic since the broker started or the topic was created.
#[derive(Default)]
pub(crate) struct TopicTraffic {
    pub(crate) records_in: Counter,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) produces: RequestCounts,
    pub(crate) fetches: RequestCounts,
    pub(crate) rates: Mutex<RateSampler>,
}

impl RequestCounts {
    /// Counts the partitions of one topic in a response, given their error codes.
    pub(crate) fn record(&self, error_codes: impl ExactSizeIterator<Item = i16>) {
        self.total.inc_by(error_codes.len() as u64);
        error_codes.filter(|code| *code != 0).for_each(|_| self.failed.inc());
    }
}

impl TopicTraffic {
    pub(crate) fn record_produce(&self, records: u64, bytes: u64) {
        self.records_in.inc_by(records);
        self.bytes_in.inc_by(bytes);
    }

    pub(crate) fn record_fetch(&self, bytes: u64) {
        self.bytes_out.inc_by(bytes);
    }
}

#[derive(Default)]
pub(crate) struct LogMetrics {
    topics: RwLock<HashMap<TopicId, Arc<TopicTraffic>, foldhash::fast::FixedState>>,
    /// The requests for topics that do not exist or that have no partition logs. They share these counters, so that
    /// clients cannot create series.
    pub(crate) other_topics: Arc<TopicTraffic>,
    pub(crate) sync_duration: Histogram,
    /// The number of ISR shrinks on partitions that this broker leads.
    pub(crate) isr_shrinks: Counter,
    pub(crate) isr_expands: Counter,
    /// The number of corrupt log ranges repaired with records from other replicas.
    pub(crate) repaired_ranges: Counter,
    /// The number of records that this broker truncated because the partition leader does not have them.
    pub(crate) truncated_records: Counter,
    /// The slow appends that a replica fetcher ran itself, because too many bytes were already deferred.
    pub(crate) blocking_follower_appends: Counter,
    /// The number of committed records that this broker truncated as a follower. Any such record means that a replica
    /// that lacked it was elected leader.
    pub(crate) lost_records: Counter,
    /// The number of open transactions that this broker aborted in a log because the metadata lacked their outcome.
    pub(crate) unexplained_transactions: Counter,
}

impl LogMetrics {
    /// Returns the topic's traffic counters, creating them if necessary.
    pub(crate) fn get_or_create(&self, topic: TopicId) -> Arc<TopicTraffic> {
        if let Some(traffic) = self.topics.read().get(&topic) {
            return traffic.clone();
        }
        self.topics.write().entry(topic).or_default().clone()
    }

    /// Returns the counters for a topic in a response, which has a nil `id` if the request named the topic.
    pub(crate) fn for_response(&self, image: &Image, name: &str, id: TopicId) -> Arc<TopicTraffic> {
        let topic = if id.is_nil() { image.topic(name) } else { image.topic_by_id(id) };
        topic.map_or_else(|| self.other_topics.clone(), |topic| self.get_or_create(topic.id))
    }

    /// Returns the topic's traffic counters, or `None` if none have been created since the broker started.
    pub(crate) fn get(&self, topic: TopicId) -> Option<Arc<TopicTraffic>> {
        self.topics.read().get(&topic).cloned()
    }

    /// Updates the rates of all topics. `elapsed` is the time since the previous call.
    pub(crate) fn sample_rates(&self, elapsed: Duration) {
        for traffic in self.topics.read().values() {
            traffic.rates.lock().update([&traffic.records_in, &traffic.bytes_in, &traffic.bytes_out], elapsed);
        }
    }

    /// Removes the counters of a deleted topic.
    pub(crate) fn remove_topic(&self, topic: TopicId) {
        self.topics.write().remove(&topic);
    }

    pub(crate) fn record_isr_change(&self, members_before: usize, members: usize) {
        self.isr_shrinks.inc_by((members < members_before).into());
        self.isr_expands.inc_by((members > members_before).into());
    }

    pub(crate) fn record_sync(&self, elapsed: Duration) {
        self.sync_duration.observe(elapsed);
    }
}
