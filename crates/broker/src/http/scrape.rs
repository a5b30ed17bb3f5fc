//! Builds the `/metrics` response from the broker's counters and a snapshot of its current state.

use std::sync::atomic::Ordering;

use chronik_env::task::Usage;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::MonitoredBroker;
use super::exposition::{Exposition, Format, MetricType, with_plain_counters};
use super::kafka::{self, QUANTILES, RequestRow};
use super::quorum;
use super::snapshot::Snapshot;
use crate::metrics::Metrics;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TopicLabel {
    topic: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BudgetLabel {
    setting: &'static str,
}

/// Returns the body of a `GET /metrics` response. May block on disk I/O.
pub(super) fn render(broker: &MonitoredBroker, format: Format) -> String {
    let snapshot = Snapshot::take(broker);
    let native = render_chronik_metrics(broker, &snapshot);
    let mut text = Exposition::new(format);
    text.append(&if format == Format::Plain { with_plain_counters(&native) } else { native });
    if let Some(usage) = broker.env.tasks.usage() {
        write_process_metrics(&mut text, &usage);
    }
    kafka::write_exporter_metrics(&mut text, &snapshot);
    kafka::write_jmx_metrics(&mut text, &snapshot, &request_rows(&broker.metrics));
    kafka::write_error_metrics(&mut text, broker);
    text.family("chronik_build_info", MetricType::Gauge, "Always 1; the label gives the version of this node")
        .sample(&[("version", &env!("CARGO_PKG_VERSION"))], 1);
    quorum::render(&mut text, broker, &snapshot);
    text.finish()
}

fn request_rows(metrics: &Metrics) -> Vec<RequestRow> {
    let rows = metrics.requests.iter().map(|row| RequestRow {
        api: row.name,
        count: row.count.load(Ordering::Relaxed),
        sum_ms: row.sum_ns.load(Ordering::Relaxed) as f64 / 1e6,
        quantiles_ms: row.recent.quantiles(QUANTILES.map(|(quantile, _)| quantile)),
    });
    rows.filter(|row| row.count > 0).collect()
}

/// Returns the broker's `chronik_*` metrics, except for the quorum metrics, in OpenMetrics format.
fn render_chronik_metrics(broker: &MonitoredBroker, snapshot: &Snapshot) -> String {
    let metrics = &broker.metrics;
    let mut registry = Registry::with_prefix("chronik");
    registry.register_with_unit(
        "request_duration",
        "Time from the start of request handling until the response is ready",
        Unit::Seconds,
        metrics.request_durations.clone(),
    );
    registry.register(
        "produced_records",
        "Number of produced records appended to partition logs",
        metrics.records_in.clone(),
    );
    registry.register_with_unit(
        "produced",
        "Bytes of produced record batches appended to partition logs",
        Unit::Bytes,
        metrics.bytes_in.clone(),
    );
    registry.register_with_unit(
        "fetched",
        "Bytes of record batches sent to consumers",
        Unit::Bytes,
        metrics.bytes_out.clone(),
    );
    registry.register(
        "throttled_requests",
        "Number of requests after which a client was throttled because of a quota",
        metrics.throttled_requests.clone(),
    );
    registry.register(
        "fetch_partition_checks",
        "Number of times that a Fetch request checked a partition for records",
        metrics.fetch_partition_checks.clone(),
    );
    registry.register(
        "fetch_session_evictions",
        "Number of incremental fetch sessions evicted because the cache was full",
        broker.fetch_sessions.evictions.clone(),
    );
    registry.register_with_unit(
        "log_sync_duration",
        "Time taken to fsync a partition's log",
        Unit::Seconds,
        broker.partitions.metrics().sync_duration.clone(),
    );
    registry.register(
        "repaired_ranges",
        "Number of corrupt log ranges repaired with records from other replicas",
        broker.partitions.metrics().repaired_ranges.clone(),
    );
    registry.register(
        "truncated_records",
        "Number of records that this node truncated because the partition leader does not have them, whether or not \
         they were acknowledged",
        broker.partitions.metrics().truncated_records.clone(),
    );
    registry.register(
        "lost_records",
        "Number of committed records that this node truncated because a leader without them was elected",
        broker.partitions.metrics().lost_records.clone(),
    );
    registry.register(
        "unexplained_transactions",
        "Number of open transactions that this node aborted in a partition because the metadata lacked their outcome",
        broker.partitions.metrics().unexplained_transactions.clone(),
    );
    let logs: Family<TopicLabel, Gauge> = Family::default();
    for rows in snapshot.partitions.chunk_by(|a, b| a.topic == b.topic) {
        let bytes: u64 = rows.iter().filter_map(|row| row.bytes).sum();
        logs.get_or_create(&TopicLabel { topic: rows[0].topic.to_string() }).set(bytes as i64);
    }
    registry.register_with_unit(
        "log_size",
        "Total size of the topic's partition logs on this broker",
        Unit::Bytes,
        logs,
    );
    register_budgets(&mut registry, broker);
    let mut gauge = |name: &str, help: &str, value: u64| {
        let gauge: Gauge = Gauge::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    };
    let image = &snapshot.image;
    gauge("topics", "Number of topics in the cluster", image.topic_count());
    gauge("partitions", "Number of partitions in the cluster", image.partition_count());
    gauge(
        "partitions_open",
        "Number of partitions whose log is open on this broker",
        broker.partitions.open_count() as u64,
    );
    gauge(
        "corrupt_partitions",
        "Number of open partition logs that contain corrupt records",
        broker.partitions.corrupt_partitions().len() as u64,
    );
    gauge(
        "stray_partitions",
        "Number of partitions on disk whose topic is not in the cluster metadata",
        broker.partitions.strays().len() as u64,
    );
    gauge(
        "request_bytes",
        "Bytes of requests being read or handled, limited by queued.max.request.bytes",
        broker.requests.used(),
    );
    gauge(
        "groups_active",
        "Number of groups with members that this broker coordinates",
        broker.groups.loaded_count() as u64,
    );
    gauge("groups", "Number of consumer groups in the cluster", image.group_count());
    gauge(
        "committed_offsets",
        "Number of committed offsets stored in the cluster metadata",
        image.committed_offset_count(),
    );
    gauge("transactional_ids", "Number of transactional IDs in the cluster", image.transactional_id_count());
    gauge(
        "transactions_open",
        "Number of open transactions in the cluster",
        image.transaction_deadlines().count() as u64,
    );
    let age_ms = image.oldest_transaction_start_ms().map_or(0, |start_ms| broker.env.clock.latest_wall_ms() - start_ms);
    gauge(
        "oldest_transaction_age_seconds",
        "Age of the oldest open transaction in the cluster, or 0 if none is open",
        age_ms.max(0) as u64 / 1_000,
    );
    gauge(
        "metrics_omitted",
        "Number of partitions and committed offsets with metrics omitted from this scrape. A scrape is limited by \
         metrics.max.partitions, and computes consumer lag in seconds for at most 1000 offsets",
        snapshot.omitted,
    );
    gauge("response_bytes", "Bytes of responses waiting to be sent to clients", broker.responses.bytes() as u64);
    gauge(
        "metadata_memory_bytes",
        "Estimated memory used by the metadata image, in bytes",
        image.memory_bytes() as u64,
    );
    gauge("metadata_offset", "Offset of the last record in this node's metadata image", image.offset().0.max(0) as u64);
    gauge(
        "metadata_feature_level",
        "Feature level of the cluster in this node's metadata image",
        image.feature_level().into(),
    );
    gauge("connections", "Number of open connections on the Kafka listeners", broker.connections.total() as u64);
    gauge("fetch_sessions", "Number of incremental fetch sessions", broker.fetch_sessions.len() as u64);
    gauge(
        "data_dir_failed",
        "1 if the data directory has failed and accepts no more writes, 0 otherwise",
        broker.dir.has_failed().into(),
    );
    let (is_short_of_space, is_slow) = {
        let health = broker.dir.health();
        (health.is_low_on_space || health.is_full(), health.is_slow())
    };
    gauge(
        "data_dir_low_space",
        "1 if produced records are rejected because disk space is low, 0 otherwise",
        is_short_of_space.into(),
    );
    gauge(
        "data_dir_slow",
        "1 if fsyncs have taken longer than log.dirs.slow.sync.ms for several seconds, 0 otherwise",
        is_slow.into(),
    );
    // The disk space gauges are omitted if the file system cannot report its size.
    if let Ok(space) = broker.dir.disk().space(broker.dir.path()) {
        gauge(
            "data_dir_free_bytes",
            "Free bytes on the file system that contains the data directory",
            space.free_bytes,
        );
        gauge(
            "data_dir_total_bytes",
            "Capacity in bytes of the file system that contains the data directory",
            space.total_bytes,
        );
    }
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    let _ = prometheus_client::encoding::text::encode(&mut text, &registry);
    text
}

fn register_budgets(registry: &mut Registry, broker: &MonitoredBroker) {
    let (rejections, used) = (Family::<BudgetLabel, Counter>::default(), Family::<BudgetLabel, Gauge>::default());
    broker.partitions.producer_budget.expire(broker.settings.config().producer_id_expiration_ms as u64);
    let producers = &*broker.partitions.producer_budget.budget;
    for (budget, max_used_bytes) in broker.groups.budgets().into_iter().chain([(producers, producers.max_used_bytes())])
    {
        let label = BudgetLabel { setting: budget.setting };
        rejections.get_or_create(&label).inc_by(budget.rejections.get());
        used.get_or_create(&label).set(max_used_bytes as i64);
    }
    registry.register(
        "budget_rejections",
        "Number of requests rejected because their principal or IP address has used up its budget",
        rejections,
    );
    registry.register("budget_max_used_bytes", "Most bytes of the budget that one principal or IP address uses", used);
}

/// Writes the standard `process_*` metrics that Prometheus client libraries export.
fn write_process_metrics(text: &mut Exposition, usage: &Usage) {
    text.family("process_resident_memory_bytes", MetricType::Gauge, "Resident memory size in bytes")
        .sample(&[], usage.resident_bytes);
    text.family("process_cpu_seconds", MetricType::Counter, "Total CPU time used, in seconds")
        .sample(&[], usage.cpu_seconds);
    text.family("process_open_fds", MetricType::Gauge, "Number of open file descriptors").sample(&[], usage.open_files);
}
