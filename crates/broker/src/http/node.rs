//! Metrics of one node: its state, process, certificates, disk and memory.

use chronik_env::task::Usage;
use chronik_metadata::budget::BudgetUsage;
use chronik_metadata::image::TransactionUsage;
use chronik_tls::CertificateValidity;

use super::MonitoredBroker;
use super::exposition::{Exposition, MetricType};
use super::scrape::Scrape;
use crate::context::state::Session;

pub(super) fn write(text: &mut Exposition, scrape: &Scrape<'_>) {
    let Scrape { broker, image, .. } = scrape;
    text.family("chronik_build_info", MetricType::Gauge, "Always 1; the labels give the version and ID of this node")
        .sample(&[("version", &env!("CARGO_PKG_VERSION")), ("node", &scrape.node_id)], 1);
    text.gauge(
        "chronik_node_isolated",
        "1 if this node cannot reach the controller and is disconnecting its clients, 0 otherwise",
        u8::from(scrape.session == Session::Isolated),
    );
    let help = "Time that this node adds to its machine's clock to follow the cluster's time";
    text.gauge("chronik_clock_correction_seconds", help, broker.env.clock.correction_ms() as f64 / 1e3);
    text.gauge("chronik_metadata_memory_bytes", "Estimated memory used by the metadata image", image.memory_bytes());
    text.gauge(
        "chronik_metadata_offset",
        "Offset of the last record in this node's metadata image",
        image.offset().0.max(0),
    );
    text.gauge(
        "chronik_metadata_feature_level",
        "Feature level of the cluster in this node's metadata image",
        image.feature_level(),
    );
    if let Some(usage) = broker.env.tasks.usage() {
        write_process(text, broker, &usage);
    }
    write_certificates(text, broker);
    write_disk_health(text, broker);
    write_log_counters(text, broker);
}

fn write_process(text: &mut Exposition, broker: &MonitoredBroker, usage: &Usage) {
    text.gauge("process_resident_memory_bytes", "Resident memory size in bytes", usage.resident_bytes);
    text.family("process_cpu_seconds", MetricType::Counter, "Total CPU time used, in seconds")
        .sample(&[], usage.cpu_seconds);
    text.gauge("process_open_fds", "Number of open file descriptors", usage.open_files);
    if let Some((read, written)) = usage.disk_bytes {
        // These are counters, but their names lack the suffix `_total`.
        text.gauge("kafka_server_kafkaserver_linux_disk_read_bytes", "Total bytes read from storage devices", read);
        text.gauge("kafka_server_kafkaserver_linux_disk_write_bytes", "Total bytes sent to storage devices", written);
    }
    // The workers do the work of both Kafka's network threads and its request handlers.
    let busy =
        broker.network.metrics.worker_utilization.update(broker.env.clock.monotonic_ms(), usage.worker_busy_seconds);
    for name in [
        "kafka_network_socketserver_networkprocessoravgidle_percent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
    ] {
        text.gauge(name, "Recent fraction of the time, from 0 to 1, that the workers were idle", (1.0 - busy).max(0.0));
    }
}

fn write_certificates(text: &mut Exposition, broker: &MonitoredBroker) {
    let config = broker.settings.config();
    let certificates = broker.network.tls.certificates(&config);
    let mut write = |name: &str, help: &str, seconds: fn(&CertificateValidity) -> i64| {
        text.family(name, MetricType::Gauge, help);
        for (listener, certificate) in &certificates {
            let CertificateValidity { store, subject, serial, .. } = certificate;
            text.sample(
                &[("listener", listener), ("store", store), ("subject", subject), ("serial", serial)],
                seconds(certificate),
            );
        }
    };
    write(
        "chronik_certificate_expiration_timestamp_seconds",
        "Time at which a certificate in a listener's keystore or truststore expires, since the Unix epoch",
        |certificate| certificate.not_after_s,
    );
    write("chronik_certificate_lifetime_seconds", "Length of the certificate's validity period", |certificate| {
        certificate.lifetime_s
    });
    let help = "1 if the listener has rejected a changed keystore or truststore and uses the previous one, 0 otherwise";
    text.family("chronik_certificate_reload_failed", MetricType::Gauge, help);
    for (listener, has_failed) in broker.network.tls.reload_failures(&config) {
        text.sample(&[("listener", &listener)], u8::from(has_failed));
    }
}

fn write_disk_health(text: &mut Exposition, broker: &MonitoredBroker) {
    for name in ["chronik_data_dir_failed", "kafka_log_logmanager_offlinelogdirectorycount"] {
        let help = "1 if the data directory has failed and accepts no more writes, 0 otherwise";
        text.gauge(name, help, u8::from(broker.dir.has_failed()));
    }
    let health = broker.dir.health();
    text.gauge(
        "chronik_data_dir_low_space",
        "1 if produced records are rejected because disk space is low, 0 otherwise",
        u8::from(health.is_low_on_space || health.is_full()),
    );
    text.gauge(
        "chronik_data_dir_slow",
        "1 if fsyncs have taken longer than log.dirs.slow.sync.ms for several seconds, 0 otherwise",
        u8::from(health.is_slow()),
    );
}

fn write_log_counters(text: &mut Exposition, broker: &MonitoredBroker) {
    let logs = broker.partitions.metrics();
    text.family("chronik_log_sync_duration_seconds", MetricType::Histogram, "Time taken to fsync a partition's log")
        .histogram(&[], &logs.sync_duration);
    let help = "Number of corrupt log ranges repaired with records from other replicas";
    text.counter("chronik_repaired_ranges", help, logs.repaired_ranges.get());
    let help = "Number of records that this node truncated because the partition leader does not have them, whether or \
                not they were acknowledged";
    text.counter("chronik_truncated_records", help, logs.truncated_records.get());
    let help = "Number of appends to new segments that delayed the replication of other partitions, because too many \
                were queued";
    text.counter("chronik_blocking_follower_appends", help, logs.blocking_follower_appends.get());
    let help = "Number of committed records that this node truncated because a leader without them was elected, or \
                that were corrupt after a crash on the only replica";
    text.counter("chronik_lost_records", help, logs.lost_records.get());
    let help = "Number of open transactions that this node aborted in a partition because the metadata lacked their \
                outcome";
    text.counter("chronik_unexplained_transactions", help, logs.unexplained_transactions.get());
    let help = "Number of ISR shrinks on partitions that this broker leads";
    text.counter("kafka_server_replicamanager_isrshrinks", help, logs.isr_shrinks.get());
    let help = "Number of ISR expansions on partitions that this broker leads";
    text.counter("kafka_server_replicamanager_isrexpands", help, logs.isr_expands.get());
}

/// Writes the metrics that need the disk or the locks of partitions and groups. May block.
pub(super) fn write_storage(text: &mut Exposition, broker: &MonitoredBroker) {
    let MonitoredBroker { partitions, dir, groups, .. } = broker;
    text.gauge("chronik_partitions_open", "Number of partition logs that are open", partitions.open_count());
    text.gauge(
        "chronik_corrupt_partitions",
        "Number of open partition logs with known corrupt or missing records",
        partitions.corrupt_partitions().len(),
    );
    text.gauge(
        "chronik_stray_partitions",
        "Number of partitions that were set aside in the stray directory",
        partitions.log_dir().strays().len(),
    );
    // The disk space gauges are omitted if the file system cannot report its size.
    if let Ok(space) = dir.disk().space(dir.path()) {
        text.gauge("chronik_data_dir_free_bytes", "Free space of the data directory's file system", space.free_bytes);
        text.gauge("chronik_data_dir_total_bytes", "Capacity of the data directory's file system", space.total_bytes);
    }
    text.gauge(
        "chronik_groups_active",
        "Number of groups with members that this broker coordinates",
        groups.loaded_count(),
    );
    write_budgets(text, broker);
}

fn write_budgets(text: &mut Exposition, broker: &MonitoredBroker) {
    let config = broker.settings.config();
    let image = broker.controller.image();
    let members = &broker.groups.members_budget;
    let offsets = &broker.groups.offsets_budget;
    let producers = &broker.producer_budget;
    let help = "Number of requests rejected because their principal or IP address has used up its budget";
    text.family("chronik_budget_rejections", MetricType::Counter, help);
    for budget in [members, offsets, &producers.budget] {
        text.sample(&[("setting", &budget.setting)], budget.rejections.get());
    }
    let help = "Number of idle producers removed from a partition before they expired";
    text.family("chronik_producer_evictions", MetricType::Counter, help).sample(&[], producers.evictions.get());

    let transactions = |amount: fn(TransactionUsage) -> u64| {
        let largest = image.transaction_owners().map(|owner| amount(image.transaction_usage(Some(owner)))).max();
        BudgetUsage { largest: largest.unwrap_or(0), total: amount(image.transaction_usage(None)) }
    };
    let budgets = [
        (members.setting, members.usage(), config.groups.members_budget_bytes),
        (offsets.setting, image.group_usage(), config.groups.offsets_budget_bytes),
        (producers.budget.setting, producers.usage(), config.producer_budget_bytes),
        ("transaction.state.max.bytes.per.principal", transactions(|used| used.bytes), config.transaction_budget_bytes),
    ];
    text.family("chronik_budget_used_bytes", MetricType::Gauge, "Bytes of the budget that all principals use");
    for (setting, usage, _) in budgets {
        text.sample(&[("setting", &setting)], usage.total);
    }
    let help = "Most bytes of the budget that one principal or IP address uses";
    text.family("chronik_budget_max_used_bytes", MetricType::Gauge, help);
    for (setting, usage, _) in budgets {
        text.sample(&[("setting", &setting)], usage.largest);
    }
    let help = "Fraction of the budget that is used; no principal is limited below 1";
    text.family("chronik_budget_usage_ratio", MetricType::Gauge, help);
    for (setting, usage, budget_bytes) in budgets {
        text.sample(&[("setting", &setting)], usage.ratio(budget_bytes));
    }
    let ids = transactions(|used| used.ids);
    for (setting, used, limit) in [
        ("transactional.id.max.count", ids.total, config.max_transactional_ids),
        ("transactional.id.max.count.per.principal", ids.largest, config.max_transactional_ids_per_principal),
    ] {
        text.sample(&[("setting", &setting)], used as f64 / limit as f64);
    }
}
