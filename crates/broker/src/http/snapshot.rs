//! The snapshot of partition and consumer group state that one metrics scrape reports. `metrics.max.partitions` limits
//! the number of partitions and committed offsets, which bounds label cardinality.

use std::sync::Arc;

use chronik_metadata::Topic;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{Offset, PartitionId};

use super::lag::{self, Lookup};
use super::scrape::Scrape;
use crate::metrics::TopicTraffic;

/// The maximum number of `lag_seconds` values computed per scrape, because each may need a disk read.
const MAX_LAG_TIME_LOOKUPS: usize = 1_000;
/// The maximum length of the ID of a group that has metrics. Clients choose the ID, and every sample repeats it.
const MAX_GROUP_ID_BYTES: usize = 255;

pub(super) struct Snapshot<'a> {
    pub(super) topics: Vec<TopicRow<'a>>,
    pub(super) groups: Vec<GroupRow<'a>>,
    /// The number of partitions and committed offsets whose metrics were omitted because of a limit.
    pub(super) omitted: u64,
}

pub(super) struct TopicRow<'a> {
    pub(super) topic: &'a Topic,
    pub(super) min_isr: MinIsr,
    /// The traffic counters, or `None` if this broker has no replica of the topic and has had no request for it.
    pub(super) traffic: Option<Arc<TopicTraffic>>,
    pub(super) partitions: Vec<PartitionRow<'a>>,
}

pub(super) struct PartitionRow<'a> {
    pub(super) index: PartitionId,
    pub(super) state: &'a chronik_metadata::Partition,
    /// The log start offset and high watermark, or `None` unless this broker leads with a current high watermark.
    pub(super) bounds: Option<(Offset, Offset)>,
    /// The log size in bytes, or `None` if this broker has no replica or the size cannot be determined.
    pub(super) bytes: Option<u64>,
}

pub(super) struct GroupRow<'a> {
    pub(super) id: &'a str,
    pub(super) members: usize,
    pub(super) offsets: Vec<OffsetRow<'a>>,
}

pub(super) struct OffsetRow<'a> {
    pub(super) topic: &'a str,
    pub(super) index: PartitionId,
    pub(super) offset: Offset,
    /// The consumer lag in offsets, or `None` unless this broker leads with a current high watermark.
    pub(super) lag: Option<i64>,
    /// Seconds since the oldest unconsumed record was appended. It is 0 if there is no such record and `None` if it was
    /// not looked up.
    pub(super) lag_seconds: Option<f64>,
}

impl<'a> Snapshot<'a> {
    /// Collects the partition and consumer group state for one metrics scrape. Blocks, because computing consumer lag
    /// in seconds and the size of a closed log may read from disk.
    pub(super) fn take(scrape: &'a Scrape<'_>) -> Self {
        let mut budget = scrape.broker.settings.config().max_metric_partitions;
        let (groups, mut omitted) = group_rows(scrape);
        let mut topics = Vec::new();
        for topic in scrape.image.topics() {
            match budget.checked_sub(topic.partitions().len()) {
                Some(left) => {
                    budget = left;
                    topics.push(topic_row(scrape, topic));
                }
                None => omitted += topic.partitions().len() as u64,
            }
        }
        Snapshot { topics, groups, omitted }
    }
}

fn topic_row<'a>(scrape: &Scrape<'_>, topic: &'a Topic) -> TopicRow<'a> {
    let logs = &scrape.broker.partitions;
    let partitions = topic.indexed_partitions().map(|(index, state)| PartitionRow {
        index,
        state,
        bounds: offset_range(scrape, topic, index),
        bytes: state.has_replica_on(scrape.node_id).then(|| logs.log_bytes(topic, index).ok()).flatten(),
    });
    // Prometheus does not count the first value of a series as an increase, so a local topic starts with zeros.
    let is_local = || topic.partitions().iter().any(|state| state.has_replica_on(scrape.node_id));
    let traffic = logs.metrics().get(topic.id).or_else(|| is_local().then(Arc::default));
    TopicRow { topic, min_isr: scrape.min_isr(topic), traffic, partitions: partitions.collect() }
}

fn offset_range(scrape: &Scrape<'_>, topic: &Topic, index: PartitionId) -> Option<(Offset, Offset)> {
    topic.partition(index).filter(|state| scrape.leads(state))?;
    scrape.broker.partitions.offset_range(topic, index)
}

fn group_rows<'a>(scrape: &'a Scrape<'_>) -> (Vec<GroupRow<'a>>, u64) {
    let Scrape { broker, image, .. } = scrape;
    let mut budget = broker.settings.config().max_metric_partitions;
    let mut lookups_left = MAX_LAG_TIME_LOOKUPS;
    let mut omitted = 0;
    let mut rows = Vec::new();
    for (id, group) in image.groups() {
        if group.offsets().len() >= budget || id.len() > MAX_GROUP_ID_BYTES {
            omitted += group.offsets().len() as u64;
            continue;
        }
        // Each consumer group counts as one item toward the limit on reported offsets, so that the number of groups
        // without offsets is limited too.
        budget -= group.offsets().len() + 1;
        let offsets = group.offsets().iter().filter_map(|committed| {
            let topic = image.topic_by_id(committed.topic_id)?;
            let bounds = offset_range(scrape, topic, committed.partition);
            let lag = bounds.map(|(_, end)| lag::unread_offsets(committed.offset, end));
            let lag_seconds = match bounds {
                None => None,
                Some(_) if lag == Some(0) => Some(0.0),
                Some(_) if lookups_left == 0 => {
                    omitted += 1;
                    None
                }
                Some((_, end)) => {
                    lookups_left -= 1;
                    lag::seconds(broker, (topic, committed.partition), (committed.offset, end), Lookup::AnyLog)
                }
            };
            let index = committed.partition;
            let offset = committed.offset;
            Some(OffsetRow { topic: topic.name(), index, offset, lag, lag_seconds })
        });
        let offsets = offsets.collect();
        let members = match (&group.consumer, &group.generation) {
            (Some(consumer), _) => consumer.members().len(),
            (None, Some(generation)) => generation.members.len(),
            (None, None) => 0,
        };
        rows.push(GroupRow { id, members, offsets });
    }
    (rows, omitted)
}
