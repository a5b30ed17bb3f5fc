//! Metrics under the names that existing Kafka dashboards query: those of kafka_exporter, and those of the Prometheus
//! JMX exporter with its Kafka broker rules.

use std::sync::atomic::{AtomicU64, Ordering};

use chronik_protocol::messages::{FetchRequest, ProduceRequest};
use chronik_protocol::request::Request;
use chronik_protocol::{api, error};

use super::MonitoredBroker;
use super::exposition::{Exposition, MetricType};
use super::snapshot::{OffsetRow, PartitionRow, Snapshot};
use crate::metrics::TopicTraffic;

/// Writes the metrics that are named after kafka_exporter's (Grafana dashboard 7589).
pub(super) fn write_exporter_metrics(text: &mut Exposition, snapshot: &Snapshot) {
    text.family("kafka_brokers", MetricType::Gauge, "Number of brokers in the cluster")
        .sample(&[], snapshot.image.brokers().count());
    text.family(
        "kafka_broker_info",
        MetricType::Gauge,
        "Always 1; the labels give each broker's ID and first registered address",
    );
    for broker in snapshot.image.brokers() {
        if let Some(endpoint) = broker.endpoints.first() {
            let address = format!("{}:{}", endpoint.host, endpoint.port);
            text.sample(&[("id", &broker.id), ("address", &address)], 1);
        }
    }
    text.family("kafka_topic_partitions", MetricType::Gauge, "Number of partitions in the topic");
    for rows in snapshot.partitions.chunk_by(|a, b| a.topic == b.topic) {
        text.sample(&[("topic", &rows[0].topic)], rows.len());
    }
    write_partition_gauge(text, snapshot, "current_offset", "High watermark of the partition", |p| Some(p.bounds?.1.0));
    write_partition_gauge(text, snapshot, "oldest_offset", "Log start offset of the partition", |p| {
        Some(p.bounds?.0.0)
    });
    write_partition_gauge(
        text,
        snapshot,
        "leader",
        "Broker ID of the partition leader, or -1 if there is no leader",
        |p| Some(p.leader.0.into()),
    );
    write_partition_gauge(
        text,
        snapshot,
        "leader_is_preferred",
        "1 if the preferred replica is the partition leader, 0 otherwise",
        |p| Some(p.preferred.into()),
    );
    write_partition_gauge(text, snapshot, "replicas", "Number of replicas of the partition", |p| {
        Some(p.replicas as i64)
    });
    write_partition_gauge(text, snapshot, "in_sync_replica", "Number of in-sync replicas of the partition", |p| {
        Some(p.in_sync as i64)
    });
    write_partition_gauge(
        text,
        snapshot,
        "under_replicated_partition",
        "1 if the partition has fewer in-sync replicas than its replication factor, 0 otherwise",
        |p| Some((p.in_sync < p.replicas).into()),
    );
    text.family("kafka_consumergroup_members", MetricType::Gauge, "Number of members in the consumer group");
    for group in &snapshot.groups {
        text.sample(&[("consumergroup", &group.id)], group.members);
    }
    write_offset_gauge(
        text,
        snapshot,
        "current_offset",
        "Committed offset of the consumer group for the partition",
        |row| Some(row.offset.0 as f64),
    );
    write_offset_gauge(
        text,
        snapshot,
        "lag",
        "Number of offsets between the group's committed offset and the partition's high watermark",
        |row| row.lag.map(|lag| lag as f64),
    );
    write_offset_gauge(
        text,
        snapshot,
        "lag_seconds",
        "Seconds since the oldest record that the group has not consumed was appended",
        |row| row.lag_seconds,
    );
    write_topic_sum(
        text,
        snapshot,
        "current_offset_sum",
        "Sum of the group's committed offsets over the partitions of the topic",
        |row| Some(row.offset.0),
    );
    write_topic_sum(
        text,
        snapshot,
        "lag_sum",
        "Sum of the group's lag over the partitions of the topic that this broker leads",
        |row| row.lag,
    );
}

fn write_partition_gauge(
    text: &mut Exposition,
    snapshot: &Snapshot,
    name: &str,
    help: &str,
    value: impl Fn(&PartitionRow) -> Option<i64>,
) {
    text.family(&format!("kafka_topic_partition_{name}"), MetricType::Gauge, help);
    for row in &snapshot.partitions {
        if let Some(value) = value(row) {
            text.sample(&[("topic", &row.topic), ("partition", &row.index)], value);
        }
    }
}

fn write_offset_gauge(
    text: &mut Exposition,
    snapshot: &Snapshot,
    name: &str,
    help: &str,
    value: impl Fn(&OffsetRow) -> Option<f64>,
) {
    text.family(&format!("kafka_consumergroup_{name}"), MetricType::Gauge, help);
    for group in &snapshot.groups {
        for row in &group.offsets {
            if let Some(value) = value(row) {
                let (topic, index) = (&row.topic, &row.index);
                text.sample(&[("consumergroup", &group.id), ("topic", topic), ("partition", index)], value);
            }
        }
    }
}

fn write_topic_sum(
    text: &mut Exposition,
    snapshot: &Snapshot,
    name: &str,
    help: &str,
    value: impl Fn(&OffsetRow) -> Option<i64>,
) {
    text.family(&format!("kafka_consumergroup_{name}"), MetricType::Unknown, help);
    for group in &snapshot.groups {
        for rows in group.offsets.chunk_by(|a, b| a.topic == b.topic) {
            let values: Vec<i64> = rows.iter().filter_map(&value).collect();
            if !values.is_empty() {
                let sum: i64 = values.iter().sum();
                text.sample(&[("consumergroup", &group.id), ("topic", &rows[0].topic)], sum);
            }
        }
    }
}

/// Request count and latency statistics for one API.
pub(super) struct RequestRow {
    pub(super) api: &'static str,
    pub(super) count: u64,
    pub(super) sum_ms: f64,
    /// The latency in milliseconds at each of [`QUANTILES`], or `None` if there were no recent requests.
    pub(super) quantiles_ms: Option<[f64; QUANTILES.len()]>,
}

/// The percentiles that Kafka reports, each with the label value that the JMX exporter gives it.
pub(super) const QUANTILES: [(f64, &str); 6] =
    [(0.5, "0.50"), (0.75, "0.75"), (0.95, "0.95"), (0.98, "0.98"), (0.99, "0.99"), (0.999, "0.999")];

/// Writes the metrics that are named after the JMX exporter's rendering of Kafka's broker MBeans.
pub(super) fn write_jmx_metrics(text: &mut Exposition, snapshot: &Snapshot, requests: &[RequestRow]) {
    let mut traffic = |name: &str, help: &str, counter: fn(&TopicTraffic) -> &AtomicU64| {
        text.family(&format!("kafka_server_brokertopicmetrics_{name}"), MetricType::Counter, help);
        for row in &snapshot.traffic {
            text.sample(&[("topic", &row.topic)], counter(&row.traffic).load(Ordering::Relaxed));
        }
    };
    traffic("messagesin", "Number of records produced to the topic", |t| &t.records_in);
    traffic("bytesin", "Bytes produced to the topic", |t| &t.bytes_in);
    traffic("bytesout", "Bytes sent to consumers of the topic", |t| &t.bytes_out);
    let gauges: [(&str, &str, u64); 11] = [
        (
            "server_replicamanager_partitioncount",
            "Number of partition replicas assigned to this broker",
            snapshot.image.load(snapshot.node_id).replicas,
        ),
        ("server_replicamanager_leadercount", "Number of partitions that this broker leads", snapshot.counts.led_here),
        (
            "server_replicamanager_underreplicatedpartitions",
            "Number of partitions that this broker leads with fewer in-sync replicas than their replication factor",
            snapshot.counts.under_replicated,
        ),
        (
            "server_replicamanager_underminisrpartitioncount",
            "Number of partitions that this broker leads with fewer in-sync replicas than min.insync.replicas",
            snapshot.counts.under_min_isr,
        ),
        (
            "server_replicamanager_atminisrpartitioncount",
            "Number of partitions that this broker leads with exactly min.insync.replicas in-sync replicas",
            snapshot.counts.at_min_isr,
        ),
        (
            "server_replicamanager_reassigningpartitions",
            "Number of partitions that this broker leads and that are being reassigned",
            snapshot.counts.reassigning,
        ),
        (
            "controller_kafkacontroller_offlinepartitionscount",
            "Number of partitions in the cluster that have no leader",
            snapshot.counts.offline,
        ),
        (
            "controller_kafkacontroller_activecontrollercount",
            "1 if this node is the active controller, 0 otherwise",
            snapshot.is_controller.into(),
        ),
        (
            "controller_kafkacontroller_globaltopiccount",
            "Number of topics in the cluster",
            snapshot.image.topic_count(),
        ),
        (
            "controller_kafkacontroller_globalpartitioncount",
            "Number of partitions in the cluster",
            snapshot.image.partition_count(),
        ),
        (
            "controller_kafkacontroller_activebrokercount",
            "Number of registered brokers that are not fenced",
            snapshot.image.brokers().filter(|broker| !broker.fenced).count() as u64,
        ),
    ];
    for (name, help, value) in gauges {
        text.family(&format!("kafka_{name}"), MetricType::Gauge, help).sample(&[], value);
    }
    let changes = [
        ("shrinks", "Number of ISR shrinks on partitions that this broker leads", snapshot.isr_shrinks),
        ("expands", "Number of ISR expansions on partitions that this broker leads", snapshot.isr_expands),
    ];
    for (name, help, count) in changes {
        text.family(&format!("kafka_server_replicamanager_isr{name}"), MetricType::Counter, help).sample(&[], count);
    }
    text.family("kafka_log_log_size", MetricType::Gauge, "Size of the partition's log in bytes");
    for row in &snapshot.partitions {
        if let Some(bytes) = row.bytes {
            text.sample(&[("topic", &row.topic), ("partition", &row.index)], bytes);
        }
    }
    text.family("kafka_network_requestmetrics_requests", MetricType::Counter, "Number of requests handled, by API");
    for row in requests {
        text.sample(&[("request", &row.api)], row.count);
    }
    text.family(
        "kafka_network_requestmetrics_totaltimems",
        MetricType::Summary,
        "Request handling time in milliseconds, by API",
    );
    for row in requests {
        for ((_, quantile), ms) in QUANTILES.iter().zip(row.quantiles_ms.into_iter().flatten()) {
            text.sample(&[("request", &row.api), ("quantile", quantile)], ms);
        }
        text.sample_with_suffix("_sum", &[("request", &row.api)], row.sum_ms);
        text.sample_with_suffix("_count", &[("request", &row.api)], row.count);
    }
}

/// Writes the counters of error responses and failed authentications.
pub(super) fn write_error_metrics(text: &mut Exposition, broker: &MonitoredBroker) {
    let errors = broker.metrics.errors.lock().clone();
    text.family("kafka_network_requestmetrics_errors", MetricType::Counter, "Number of errors in responses");
    for (&(api_key, code), count) in &errors {
        let api = api::by_key(api_key).map_or("", |api| api.name);
        text.sample(&[("request", &api), ("error", &error::name_of(code))], count);
    }
    for (name, api_key) in [("produce", ProduceRequest::KEY), ("fetch", FetchRequest::KEY)] {
        let count: u64 = errors.iter().filter(|((key, _), _)| *key == api_key).map(|(_, count)| count).sum();
        let help = format!("Number of errors in responses to {name} requests");
        text.family(&format!("kafka_server_brokertopicmetrics_failed{name}requests"), MetricType::Counter, &help)
            .sample(&[], count);
    }
    let help = "Number of failed TLS handshakes and SASL or HTTP authentications";
    text.family("kafka_server_socket_server_metrics_failed_authentication", MetricType::Counter, help)
        .sample(&[], broker.audit.failed_authentications.get());
}
