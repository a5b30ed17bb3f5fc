//! Metrics of the whole cluster, which only the active controller exports.

use chronik_metadata::{Partition, Topic};

use super::exposition::{Exposition, MetricType};
use super::partitions::{write_offset_sums, write_offsets, write_partitions};
use super::scrape::Scrape;
use super::snapshot::Snapshot;

/// Writes the metrics of the brokers, and the totals that `metrics.max.partitions` does not limit.
pub(super) fn write_totals(text: &mut Exposition, scrape: &Scrape<'_>) {
    let image = &scrape.image;
    write_brokers(text, scrape);
    write_redundancy(text, scrape);
    for name in ["chronik_topics", "kafka_controller_kafkacontroller_globaltopiccount"] {
        text.gauge(name, "Number of topics in the cluster", image.topic_count());
    }
    for name in ["chronik_partitions", "kafka_controller_kafkacontroller_globalpartitioncount"] {
        text.gauge(name, "Number of partitions in the cluster", image.partition_count());
    }
    text.gauge(
        "kafka_controller_kafkacontroller_offlinepartitionscount",
        "Number of partitions in the cluster that have no leader",
        image.topics().flat_map(Topic::partitions).filter(|partition| partition.leader < 0).count(),
    );
    text.gauge("chronik_groups", "Number of consumer groups in the cluster", image.group_count());
    text.gauge(
        "chronik_committed_offsets",
        "Number of committed offsets of all groups",
        image.committed_offset_count(),
    );
    text.gauge("chronik_transactional_ids", "Number of transactional IDs", image.transactional_id_count());
    text.gauge("chronik_transactions_open", "Number of open transactions", image.transaction_deadlines().count());
    let now_ms = scrape.broker.env.clock.latest_wall_ms();
    text.gauge(
        "chronik_oldest_transaction_age_seconds",
        "Age of the oldest open transaction in the cluster, or 0 if none is open",
        image.oldest_transaction_start_ms().map_or(0, |start_ms| (now_ms - start_ms).max(0) / 1_000),
    );
}

fn write_redundancy(text: &mut Exposition, scrape: &Scrape<'_>) {
    text.gauge(
        "chronik_critical_racks",
        "Number of racks without which the metadata quorum would have no majority or a partition would reject writes",
        scrape.image.rack_losses().iter().filter(|loss| !loss.is_survived()).count(),
    );
    text.gauge(
        "chronik_partitions_awaiting_replicas",
        "Number of partitions that have fewer than the default of 3 replicas until more brokers are available",
        scrape.image.partitions_awaiting_replicas(),
    );
    let help = "Number of replicas that the controller would move or add automatically but does not, by reason";
    text.family("chronik_withheld_replica_moves", MetricType::Gauge, help);
    let withheld = *scrape.broker.controller.log().metrics().withheld_moves.lock();
    for (reason, count, _) in withheld.by_reason() {
        text.sample(&[("reason", &reason)], count);
    }
}

fn write_brokers(text: &mut Exposition, scrape: &Scrape<'_>) {
    let brokers = || scrape.image.brokers();
    let count = brokers().count();
    let fenced = brokers().filter(|broker| broker.fenced).count();
    text.gauge("kafka_brokers", "Number of brokers in the cluster", count);
    text.gauge("kafka_controller_kafkacontroller_activebrokercount", "Number of unfenced brokers", count - fenced);
    text.gauge("kafka_controller_kafkacontroller_fencedbrokercount", "Number of fenced brokers", fenced);
    let help = "Always 1; the labels give each broker's ID and first registered address";
    text.family("kafka_broker_info", MetricType::Gauge, help);
    for broker in brokers() {
        if let Some(endpoint) = broker.endpoints.first() {
            text.sample(&[("id", &broker.id), ("address", &format!("{}:{}", endpoint.host, endpoint.port))], 1);
        }
    }
    text.family("chronik_broker_fenced", MetricType::Gauge, "1 if the broker is fenced, 0 otherwise");
    for broker in brokers() {
        text.sample(&[("node", &broker.id)], u8::from(broker.fenced));
    }
}

/// Writes the series of individual topics, partitions and consumer groups.
pub(super) fn write_details(text: &mut Exposition, snapshot: &Snapshot<'_>) {
    text.family("kafka_topic_partitions", MetricType::Gauge, "Number of partitions in the topic");
    for row in &snapshot.topics {
        text.sample(&[("topic", &row.topic.name())], row.partitions.len());
    }
    let mut write = |name: &str, help: &str, value: fn(&Partition) -> i64| {
        text.family(&format!("kafka_topic_partition_{name}"), MetricType::Gauge, help);
        write_partitions(text, snapshot, |_, row| Some(value(row.state)));
    };
    write("leader", "Broker ID of the partition leader, or -1 if there is no leader", |state| state.leader.0.into());
    write("leader_is_preferred", "1 if the preferred replica is the partition leader, 0 otherwise", |state| {
        (state.replicas().first() == Some(&state.leader)).into()
    });
    write("replicas", "Number of replicas of the partition", |state| state.replication_factor() as i64);
    write("in_sync_replica", "Number of in-sync replicas of the partition", |state| state.isr().len() as i64);
    write(
        "under_replicated_partition",
        "1 if the partition has fewer in-sync replicas than its replication factor, 0 otherwise",
        |state| state.replica_counts().is_under_replicated().into(),
    );
    text.family("kafka_consumergroup_members", MetricType::Gauge, "Number of members in the consumer group");
    for group in &snapshot.groups {
        text.sample(&[("consumergroup", &group.id)], group.members);
    }
    let help = "Committed offset of the consumer group for the partition";
    text.family("kafka_consumergroup_current_offset", MetricType::Gauge, help);
    write_offsets(text, snapshot, |row| Some(row.offset));
    let help = "Sum of the group's committed offsets over the partitions of the topic";
    text.family("kafka_consumergroup_current_offset_sum", MetricType::Unknown, help);
    write_offset_sums(text, snapshot, |row| Some(row.offset.0));
}
