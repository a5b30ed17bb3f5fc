//! Metrics of the partitions that one broker stores or leads, including the lag of their consumers.

use std::fmt::Display;

use chronik_metadata::Partition;
use chronik_protocol::min_isr::MinIsr;

use super::exposition::{Exposition, MetricType};
use super::scrape::Scrape;
use super::snapshot::{OffsetRow, PartitionRow, Snapshot, TopicRow};
use crate::metrics::counter::Counter;
use crate::metrics::{RequestCounts, TopicTraffic};

/// Returns the number of in-sync replicas beyond those that `acks=all` writes need. It is negative if they fail.
fn spare_replicas(partition: &Partition, min_isr: MinIsr) -> isize {
    partition.isr().len() as isize - min_isr.of(partition.replication_factor()) as isize
}

/// Writes the counts over all partitions that this broker leads, which `metrics.max.partitions` does not limit.
pub(super) fn write_totals(text: &mut Exposition, scrape: &Scrape<'_>) {
    let [mut led, mut under_replicated, mut under_min_isr, mut at_min_isr, mut reassigning] = [0; 5];
    for topic in scrape.image.topics() {
        let min_isr = scrape.min_isr(topic);
        for partition in topic.partitions().iter().filter(|partition| scrape.leads(partition)) {
            led += 1;
            under_replicated += u64::from(partition.replica_counts().is_under_replicated());
            under_min_isr += u64::from(spare_replicas(partition, min_isr) < 0);
            at_min_isr += u64::from(spare_replicas(partition, min_isr) == 0);
            reassigning += u64::from(partition.is_reassigning());
        }
    }
    let gauges = [
        ("leadercount", "", led),
        ("underreplicatedpartitions", " with fewer in-sync replicas than their replication factor", under_replicated),
        ("underminisrpartitioncount", " with fewer in-sync replicas than min.insync.replicas", under_min_isr),
        ("atminisrpartitioncount", " with exactly min.insync.replicas in-sync replicas", at_min_isr),
        ("reassigningpartitions", " and that are being reassigned", reassigning),
    ];
    for (name, condition, value) in gauges {
        let help = format!("Number of partitions that this broker leads{condition}");
        text.gauge(&format!("kafka_server_replicamanager_{name}"), &help, value);
    }
    text.gauge(
        "kafka_server_replicamanager_partitioncount",
        "Number of partition replicas assigned to this broker",
        scrape.image.load(scrape.node_id).replicas,
    );
}

/// Writes the series of individual topics, partitions and consumer groups.
pub(super) fn write_details(text: &mut Exposition, scrape: &Scrape<'_>, snapshot: &Snapshot<'_>) {
    text.gauge(
        "chronik_metrics_omitted",
        "Number of partitions and committed offsets with metrics omitted from this scrape. A scrape is limited by \
         metrics.max.partitions, and computes consumer lag in seconds for at most 1000 offsets",
        snapshot.omitted,
    );
    write_traffic(text, snapshot, &scrape.broker.partitions.metrics().other_topics);
    write_logs(text, snapshot);
    let mut write_if_leader = |name: &str, help: &str, value: fn(&Partition, MinIsr) -> usize| {
        text.family(&format!("kafka_cluster_partition_{name}"), MetricType::Gauge, help);
        write_partitions(text, snapshot, |topic, row| scrape.leads(row.state).then(|| value(row.state, topic.min_isr)));
    };
    write_if_leader("replicascount", "Number of replicas of the partition", |state, _| state.replication_factor());
    write_if_leader(
        "atminisr",
        "1 if the ISR has exactly min.insync.replicas members, 0 otherwise",
        |state, min_isr| (spare_replicas(state, min_isr) == 0).into(),
    );
    write_if_leader(
        "underminisr",
        "1 if the ISR is smaller than min.insync.replicas, 0 otherwise",
        |state, min_isr| (spare_replicas(state, min_isr) < 0).into(),
    );
    write_lag(text, snapshot);
}

/// Writes the counters of each topic. Requests for topics that do not exist are in series without a `topic` label.
fn write_traffic(text: &mut Exposition, snapshot: &Snapshot<'_>, other_topics: &TopicTraffic) {
    let write = |text: &mut Exposition, name: &str, help: &str, counter: &dyn Fn(&TopicTraffic) -> &Counter| {
        text.family(&format!("kafka_server_brokertopicmetrics_{name}"), MetricType::Counter, help);
        for row in &snapshot.topics {
            if let Some(traffic) = &row.traffic {
                text.sample(&[("topic", &row.topic.name())], counter(traffic).get());
            }
        }
    };
    write(text, "messagesin", "Number of records produced to the topic", &|traffic| &traffic.records_in);
    write(text, "bytesin", "Bytes produced to the topic", &|traffic| &traffic.bytes_in);
    write(text, "bytesout", "Bytes sent to consumers of the topic", &|traffic| &traffic.bytes_out);
    let mut write_requests = |api: &str, counts: fn(&TopicTraffic) -> &RequestCounts| {
        let help = format!("Number of the topic's partitions in the results of {api} requests");
        write(text, &format!("total{api}requests"), &help, &|traffic| &counts(traffic).total);
        text.sample(&[], counts(other_topics).total.get());
        let help = format!("{help} that had an error");
        write(text, &format!("failed{api}requests"), &help, &|traffic| &counts(traffic).failed);
        text.sample(&[], counts(other_topics).failed.get());
    };
    write_requests("produce", |traffic| &traffic.produces);
    write_requests("fetch", |traffic| &traffic.fetches);
}

fn write_logs(text: &mut Exposition, snapshot: &Snapshot<'_>) {
    text.family("chronik_log_size_bytes", MetricType::Gauge, "Total size of the topic's partition logs on this broker");
    for row in &snapshot.topics {
        if let Some(bytes) = row.partitions.iter().filter_map(|partition| partition.bytes).reduce(u64::saturating_add) {
            text.sample(&[("topic", &row.topic.name())], bytes);
        }
    }
    text.family("kafka_log_log_size", MetricType::Gauge, "Size of the partition's log in bytes");
    write_partitions(text, snapshot, |_, row| row.bytes);
    text.family("kafka_topic_partition_current_offset", MetricType::Gauge, "High watermark of the partition");
    write_partitions(text, snapshot, |_, row| Some(row.bounds?.1));
    text.family("kafka_topic_partition_oldest_offset", MetricType::Gauge, "Log start offset of the partition");
    write_partitions(text, snapshot, |_, row| Some(row.bounds?.0));
}

fn write_lag(text: &mut Exposition, snapshot: &Snapshot<'_>) {
    let help = "Number of offsets between the group's committed offset and the partition's high watermark";
    text.family("kafka_consumergroup_lag", MetricType::Gauge, help);
    write_offsets(text, snapshot, |row| row.lag);
    let help = "Seconds since the oldest record that the group has not consumed was appended";
    text.family("kafka_consumergroup_lag_seconds", MetricType::Gauge, help);
    write_offsets(text, snapshot, |row| row.lag_seconds);
    let help = "Sum of the group's lag over the partitions of the topic that this broker leads";
    text.family("kafka_consumergroup_lag_sum", MetricType::Unknown, help);
    write_offset_sums(text, snapshot, |row| row.lag);
}

/// Writes a sample of the current family for each partition that has a value.
pub(super) fn write_partitions<T: Display>(
    text: &mut Exposition,
    snapshot: &Snapshot<'_>,
    value: impl Fn(&TopicRow<'_>, &PartitionRow<'_>) -> Option<T>,
) {
    for topic in &snapshot.topics {
        for row in &topic.partitions {
            if let Some(value) = value(topic, row) {
                text.sample(&[("topic", &topic.topic.name()), ("partition", &row.index)], value);
            }
        }
    }
}

/// Writes a sample of the current family for each committed offset that has a value.
pub(super) fn write_offsets<T: Display>(
    text: &mut Exposition,
    snapshot: &Snapshot<'_>,
    value: impl Fn(&OffsetRow<'_>) -> Option<T>,
) {
    for group in &snapshot.groups {
        for row in &group.offsets {
            if let Some(value) = value(row) {
                text.sample(&[("consumergroup", &group.id), ("topic", &row.topic), ("partition", &row.index)], value);
            }
        }
    }
}

/// Writes a sample of the current family for each group and topic, with the sum over the committed offsets. The sum
/// saturates, because clients can commit any offset.
pub(super) fn write_offset_sums(
    text: &mut Exposition,
    snapshot: &Snapshot<'_>,
    value: impl Fn(&OffsetRow<'_>) -> Option<i64>,
) {
    for group in &snapshot.groups {
        for rows in group.offsets.chunk_by(|a, b| a.topic == b.topic) {
            if let Some(sum) = rows.iter().filter_map(&value).reduce(i64::saturating_add) {
                text.sample(&[("consumergroup", &group.id), ("topic", &rows[0].topic)], sum);
            }
        }
    }
}
