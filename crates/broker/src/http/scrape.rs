//! One scrape: what is counted, and what is seen now, as text for Prometheus.

use std::sync::atomic::Ordering;

use chronik_env::task::Usage;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::Monitored;
use super::exposition::{Exposition, Format, Kind, with_plain_counters};
use super::kafka::{self, QUANTILES, RequestRow};
use super::quorum;
use super::snapshot::Snapshot;
use crate::metrics::Metrics;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TopicLabel {
    topic: String,
}

/// The text of `GET /metrics`. Blocks.
pub(super) fn render(broker: &Monitored, format: Format) -> String {
    let seen = Snapshot::take(broker);
    let own = own(broker, &seen);
    let mut text = Exposition::new(format);
    text.append(&if format == Format::Plain { with_plain_counters(&own) } else { own });
    if let Some(usage) = broker.env.tasks.usage() {
        process(&mut text, &usage);
    }
    kafka::exporter(&mut text, &seen);
    kafka::jmx(&mut text, &seen, &request_rows(&broker.metrics));
    quorum::render(&mut text, broker, &seen);
    text.finish()
}

fn request_rows(metrics: &Metrics) -> Vec<RequestRow> {
    let rows = metrics.requests.iter().map(|row| RequestRow {
        api: row.name,
        count: row.count.load(Ordering::Relaxed),
        sum_ms: row.sum_ns.load(Ordering::Relaxed) as f64 / 1e6,
        quantiles_ms: row.recent.quantiles(QUANTILES.map(|(share, _)| share)),
    });
    rows.filter(|row| row.count > 0).collect()
}

/// What has names of our own, in OpenMetrics.
fn own(broker: &Monitored, seen: &Snapshot) -> String {
    let metrics = &broker.metrics;
    let mut registry = Registry::with_prefix("chronik");
    registry.register_with_unit(
        "request_duration",
        "Time from the begin of a request to its answer",
        Unit::Seconds,
        metrics.request_durations.clone(),
    );
    registry.register("produced_records", "Records appended for producers", metrics.records_in.clone());
    registry.register_with_unit(
        "produced",
        "Bytes of record batches appended for producers",
        Unit::Bytes,
        metrics.bytes_in.clone(),
    );
    registry.register_with_unit(
        "fetched",
        "Bytes of record batches sent to consumers",
        Unit::Bytes,
        metrics.bytes_out.clone(),
    );
    registry.register("fetch_looks", "Partitions that fetches looked at", metrics.fetch_looks.clone());
    registry.register_with_unit(
        "log_sync_duration",
        "Time that a sync of a partition's log took",
        Unit::Seconds,
        broker.partitions.metrics().sync_duration.clone(),
    );
    registry.register(
        "mended_ranges",
        "Damaged parts of logs that were mended with the records of other replicas",
        broker.partitions.metrics().mended.clone(),
    );
    registry.register(
        "unclean_leader_elections",
        "Leaders that may lack acknowledged records, elected through this node",
        broker.partitions.metrics().unclean_elections.clone(),
    );
    registry.register(
        "truncated_records",
        "Records that this node cut off since the leader does not have them, acknowledged or not",
        broker.partitions.metrics().truncated_records.clone(),
    );
    registry.register(
        "lost_records",
        "Those of them that this node knew to be committed: a leader was elected without them",
        broker.partitions.metrics().lost_records.clone(),
    );
    let logs: Family<TopicLabel, Gauge> = Family::default();
    for rows in seen.partitions.chunk_by(|a, b| a.topic == b.topic) {
        let bytes: u64 = rows.iter().filter_map(|row| row.bytes).sum();
        logs.get_or_create(&TopicLabel { topic: rows[0].topic.to_string() }).set(bytes as i64);
    }
    registry.register_with_unit("log_size", "Bytes of a topic's logs", Unit::Bytes, logs);
    let mut gauge = |name: &str, help: &str, value: u64| {
        let gauge: Gauge = Gauge::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    };
    let image = &seen.image;
    gauge("topics", "Topics in the metadata", image.topic_count());
    gauge("partitions", "Partitions in the metadata", image.partition_count());
    gauge("partitions_open", "Partitions whose log is open", broker.partitions.open_count() as u64);
    gauge(
        "damaged_partitions",
        "Partitions whose open log has damaged records",
        broker.partitions.damaged().len() as u64,
    );
    gauge(
        "stray_partitions",
        "Partitions on the disk whose topic the metadata does not know",
        broker.partitions.strays().len() as u64,
    );
    gauge("request_bytes", "Bytes of requests being read or handled", broker.requests.used());
    gauge("groups_active", "Groups with members", broker.groups.live_count() as u64);
    gauge("groups", "Groups in the metadata", image.group_count());
    gauge("committed_offsets", "Committed offsets in the metadata", image.committed_offset_count());
    gauge("metrics_left_out", "Partitions and offsets without metrics, for metrics.max.partitions", seen.left_out);
    gauge("response_bytes", "Bytes of responses that clients have not read", broker.responses.bytes() as u64);
    gauge("metadata_memory_bytes", "Bytes of memory the metadata takes, counted", image.memory_bytes() as u64);
    gauge("metadata_offset", "Offset of the last metadata record applied", image.offset().max(0) as u64);
    gauge("connections", "Client connections", broker.connections.total() as u64);
    gauge("fetch_sessions", "Incremental fetch sessions", broker.fetch_sessions.len() as u64);
    gauge(
        "data_dir_failed",
        "1 when a write failed and the data directory takes no more",
        broker.dir.has_failed().into(),
    );
    gauge(
        "data_dir_low_space",
        "1 when records are refused for want of disk space",
        (broker.dir.is_low_on_space() || broker.dir.room().is_full()).into(),
    );
    // Of a disk that cannot tell there are none.
    if let Ok(space) = broker.dir.disk().space(broker.dir.path()) {
        gauge("data_dir_free_bytes", "Bytes free on the disk of the data directory", space.free_bytes);
        gauge("data_dir_total_bytes", "Bytes that the disk of the data directory holds", space.total_bytes);
    }
    let mut text = String::new();
    // Formatting into a String does not fail.
    let _ = prometheus_client::encoding::text::encode(&mut text, &registry);
    text
}

/// As every Prometheus client library names it.
fn process(text: &mut Exposition, usage: &Usage) {
    text.family("process_resident_memory_bytes", Kind::Gauge, "Resident memory").sample(&[], usage.resident_bytes);
    text.family("process_cpu_seconds", Kind::Counter, "Processor time").sample(&[], usage.cpu_seconds);
    text.family("process_open_fds", Kind::Gauge, "Open files").sample(&[], usage.open_files);
}
