//! The snapshot of partition and consumer group state that one metrics scrape reports. `metrics.max.partitions` limits
//! the number of partitions and committed offsets, which bounds label cardinality.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_metadata::{Image, Topic};
use chronik_protocol::types::{BrokerId, Offset, PartitionId, TopicId};

use super::MonitoredBroker;
use crate::metrics::TopicTraffic;
use crate::partitions::Partition;

/// The maximum number of `lag_seconds` values computed per scrape, because each may need a disk read.
const MAX_LAG_TIME_LOOKUPS: usize = 1_000;

/// Append times in milliseconds since the Unix epoch, by topic ID, partition and record offset.
pub(crate) type AppendTimes = HashMap<(TopicId, PartitionId, Offset), i64>;

pub(super) struct Snapshot {
    pub(super) image: Arc<Image>,
    pub(super) node_id: BrokerId,
    pub(super) is_controller: bool,
    pub(super) partitions: Vec<PartitionRow>,
    pub(super) groups: Vec<GroupRow>,
    pub(super) traffic: Vec<TrafficRow>,
    /// Partition counts over all partitions, including those that get no per-partition metrics because of
    /// `metrics.max.partitions`.
    pub(super) counts: PartitionCounts,
    pub(super) isr_shrinks: u64,
    pub(super) isr_expands: u64,
    /// The number of partitions and committed offsets whose metrics were omitted because of a limit.
    pub(super) omitted: u64,
}

/// Numbers of partitions. As in Kafka, all except `offline` count only the partitions that this broker leads.
#[derive(Clone, Copy, Default)]
pub(super) struct PartitionCounts {
    pub(super) led_here: u64,
    pub(super) under_replicated: u64,
    pub(super) under_min_isr: u64,
    pub(super) at_min_isr: u64,
    pub(super) reassigning: u64,
    pub(super) offline: u64,
}

pub(super) struct PartitionRow {
    pub(super) topic: Arc<str>,
    pub(super) index: PartitionId,
    pub(super) leader: BrokerId,
    pub(super) preferred: bool,
    pub(super) replicas: usize,
    pub(super) in_sync: usize,
    /// The log start offset and high watermark, or `None` unless this broker leads with a current high watermark.
    pub(super) bounds: Option<(Offset, Offset)>,
    /// The log size in bytes, or `None` if it cannot be determined.
    pub(super) bytes: Option<u64>,
}

pub(super) struct GroupRow {
    pub(super) id: String,
    pub(super) members: usize,
    pub(super) offsets: Vec<OffsetRow>,
}

pub(super) struct OffsetRow {
    pub(super) topic: Arc<str>,
    pub(super) index: PartitionId,
    pub(super) offset: Offset,
    /// The consumer lag in offsets, or `None` unless this broker leads with a current high watermark.
    pub(super) lag: Option<i64>,
    /// Seconds since the oldest unconsumed record was appended. It is 0 if there is no lag and `None` if it was not
    /// looked up.
    pub(super) lag_seconds: Option<f64>,
}

pub(super) struct TrafficRow {
    pub(super) topic: Arc<str>,
    pub(super) traffic: Arc<TopicTraffic>,
}

impl Snapshot {
    /// Collects the partition and consumer group state for one metrics scrape. Blocks, because computing consumer lag
    /// in seconds and the size of a closed log may read from disk.
    pub(super) fn take(broker: &MonitoredBroker) -> Self {
        let image = broker.controller.image();
        let mut budget = broker.settings.config().max_metric_partitions;
        let mut omitted = 0;
        let (mut partitions, mut traffic) = (Vec::new(), Vec::new());
        for topic in image.topics() {
            let name: Arc<str> = topic.name().into();
            if topic.partitions().len() > budget {
                omitted += topic.partitions().len() as u64;
                continue;
            }
            budget -= topic.partitions().len();
            if let Some(counters) = broker.partitions.metrics().get(topic.id) {
                traffic.push(TrafficRow { topic: name.clone(), traffic: counters });
            }
            partitions.extend(topic.indexed_partitions().map(|(index, partition)| PartitionRow {
                topic: name.clone(),
                index,
                leader: partition.leader,
                preferred: partition.replicas().first() == Some(&partition.leader),
                replicas: partition.replication_factor(),
                in_sync: partition.isr().len(),
                bounds: broker.partitions.offset_range(topic, index),
                bytes: broker.partitions.log_bytes(topic, index).ok(),
            }));
        }
        let (groups, offsets_omitted) = group_rows(broker, &image);
        Snapshot {
            node_id: broker.settings.node_id(),
            is_controller: broker.controller.controller() == Some(broker.settings.node_id()),
            partitions,
            groups,
            traffic,
            isr_shrinks: broker.partitions.metrics().isr_shrinks.load(Ordering::Relaxed),
            isr_expands: broker.partitions.metrics().isr_expands.load(Ordering::Relaxed),
            omitted: omitted + offsets_omitted,
            counts: count_partitions(&image, broker.settings.node_id(), broker.settings.config().min_insync_replicas),
            image,
        }
    }
}

fn count_partitions(image: &Image, node_id: BrokerId, default_min_isr: usize) -> PartitionCounts {
    let mut counts = PartitionCounts::default();
    for topic in image.topics() {
        let min_isr = image.min_insync_replicas_or(topic.name(), default_min_isr);
        counts.offline += topic.partitions().iter().filter(|partition| partition.leader < 0).count() as u64;
        for partition in topic.partitions().iter().filter(|partition| partition.leader == node_id) {
            let (in_sync, replication_factor) = (partition.isr().len(), partition.replication_factor());
            counts.led_here += 1;
            counts.under_replicated += u64::from(in_sync < replication_factor);
            counts.under_min_isr += u64::from(in_sync < min_isr.min(replication_factor));
            counts.at_min_isr += u64::from(in_sync == min_isr.min(replication_factor));
            counts.reassigning += u64::from(partition.is_reassigning());
        }
    }
    counts
}

fn group_rows(broker: &MonitoredBroker, image: &Image) -> (Vec<GroupRow>, u64) {
    let mut lag_times =
        LagTimes { previous: std::mem::take(&mut *broker.append_times.lock()), current: HashMap::new() };
    let mut budget = broker.settings.config().max_metric_partitions;
    let mut lookups_left = MAX_LAG_TIME_LOOKUPS;
    let mut omitted = 0;
    let mut rows = Vec::new();
    for (id, group) in image.groups() {
        if group.offsets().len() >= budget {
            omitted += group.offsets().len() as u64;
            continue;
        }
        // Each consumer group counts as one item toward the limit on reported offsets, so that the number of groups
        // without offsets is limited too.
        budget -= group.offsets().len() + 1;
        let offsets = group.offsets().iter().filter_map(|committed| {
            let topic = image.topic_by_id(committed.topic_id)?;
            let bounds = broker.partitions.offset_range(topic, committed.partition);
            // The committed offset can be past the end of a partition that was recreated or truncated.
            let lag = bounds.map(|(_, end)| (end - committed.offset).max(0));
            let lag_seconds = match lag {
                None => None,
                Some(0) => Some(0.0),
                _ if lookups_left == 0 => {
                    omitted += 1;
                    None
                }
                _ => {
                    lookups_left -= 1;
                    lag_times.seconds(broker, topic, committed.partition, committed.offset)
                }
            };
            let (index, offset) = (committed.partition, committed.offset);
            Some(OffsetRow { topic: topic.name().into(), index, offset, lag, lag_seconds })
        });
        let offsets = offsets.collect();
        let members = match (&group.consumer, &group.generation) {
            (Some(consumer), _) => consumer.members().len(),
            (None, Some(generation)) => generation.members.len(),
            (None, None) => 0,
        };
        rows.push(GroupRow { id: id.to_owned(), members, offsets });
    }
    *broker.append_times.lock() = lag_times.current;
    (rows, omitted)
}

/// A cache of the append times of the oldest record that each consumer group has not consumed.
struct LagTimes {
    /// The append times of the records at committed offsets, cached from the previous metrics scrape to compute
    /// consumer lag in seconds.
    previous: AppendTimes,
    current: AppendTimes,
}

impl LagTimes {
    fn seconds(&mut self, broker: &MonitoredBroker, topic: &Topic, index: PartitionId, offset: Offset) -> Option<f64> {
        let key = (topic.id, index, offset);
        let appended_ms = match (broker.partitions.get_if_open(topic.id, index), self.previous.get(&key)) {
            (Some(partition), _) => appended_ms(&partition, offset)?,
            // Use the cached append time for a closed log. The log has not changed, and opening it on every scrape
            // would keep an idle log open forever.
            (None, Some(cached)) => *cached,
            (None, None) => appended_ms(&*broker.partitions.get_leader(topic, index).ok()?, offset)?,
        };
        self.current.insert(key, appended_ms);
        Some((broker.env.clock.wall_ms() - appended_ms).max(0) as f64 / 1_000.0)
    }
}

fn appended_ms(partition: &Partition, offset: Offset) -> Option<i64> {
    partition.appended_ms(offset.max(partition.offsets().log_start))
}
