//! Metadata quorum and controller metrics, as seen by this node.
//!
//! Names follow the Prometheus JMX exporter's KRaft rules for Kafka's `raft-metrics` and `KafkaController` MBeans.
//! Metrics with no Kafka equivalent start with `chronik_`.

use std::sync::atomic::Ordering;

use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_metadata_log::{Lane, LeaderInfo, MetadataLog, QuorumMetrics};
use chronik_protocol::types::{BrokerId, Offset};

use super::exposition::{Exposition, MetricType};
use super::scrape::Scrape;

pub(super) fn write(text: &mut Exposition, scrape: &Scrape<'_>) {
    let Scrape { broker, image, node_id, .. } = scrape;
    let log = &**broker.controller.log();
    write_raft_metrics(text, log, image, *node_id);
    write_raft_traffic(text, scrape, log.metrics());
    write_controller_metrics(text, scrape, log);
    // The task that applies metadata changes reports `Offset::MAX` as its applied offset during shutdown, so cap the
    // value at the metadata image's offset.
    text.gauge(
        "kafka_server_brokermetadatametrics_last_applied_record_offset",
        "Offset of the last metadata record that this broker has applied",
        broker.reconciler.applied_offset().min(image.offset()),
    );
    if scrape.is_controller {
        write_member_metrics(text, log, image, *node_id);
    }
    write_counters(text, log.metrics());
}

fn write_raft_metrics(text: &mut Exposition, log: &dyn MetadataLog, image: &Image, node_id: BrokerId) {
    let leader = log.leader();
    let current_leader = leader.controller.unwrap_or(BrokerId::NONE);
    text.family(
        "kafka_server_raftmetrics_current_state",
        MetricType::Unknown,
        "Role of this node in the metadata quorum, given by the current_state label (always 1)",
    )
    .sample(&[("current_state", &state(leader, image, node_id))], 1);
    let voted_for = *log.metrics().voted_for.lock();
    let vote = image.quorum().find(|member| Some(member.member_id) == voted_for).map_or(-1, |member| member.node_id);
    let gauges = [
        ("current_leader", "Node ID of the metadata quorum leader, or -1 if unknown", current_leader.0.into()),
        ("current_vote", "Node ID that this node voted for in the current epoch, or -1 if it has not", vote.into()),
        ("current_epoch", "Current leader epoch of the metadata quorum", leader.epoch.0.into()),
        ("high_watermark", "High watermark of the metadata log (last committed offset plus 1)", image.offset().0 + 1),
        ("log_end_offset", "Log end offset of the metadata log on this node", log.reader().log_end_offset().0),
    ];
    for (name, help, value) in gauges {
        text.gauge(&format!("kafka_server_raftmetrics_{name}"), help, value);
    }
    let latencies = [
        ("commit", "to commit a metadata record proposed by this node", &log.metrics().commit_latency),
        ("election", "from losing the quorum leader until a new one was elected", &log.metrics().election_latency),
    ];
    for (name, description, latency) in latencies {
        let (average, longest) = latency.recent().unzip();
        for (suffix, statistic, duration) in [("avg", "Average", average), ("max", "Longest", longest)] {
            let help = format!("{statistic} time in milliseconds {description}, over recent samples");
            text.family(&format!("kafka_server_raftmetrics_{name}_latency_{suffix}"), MetricType::Gauge, &help);
            if let Some(duration) = duration {
                text.sample(&[], duration.as_secs_f64() * 1e3);
            }
        }
    }
}

/// Writes the Raft traffic. Chronik's Raft messages have no responses, so Kafka's requests and responses are the
/// messages that this node has sent and received.
fn write_raft_traffic(text: &mut Exposition, scrape: &Scrape<'_>, metrics: &QuorumMetrics) {
    let rates = &scrape.broker.network.metrics;
    let now_ms = scrape.broker.env.clock.monotonic_ms();
    text.gauge(
        "kafka_server_raftmetrics_append_records_rate",
        "Metadata records per second that this node recently appended as the quorum leader",
        rates.metadata_append_rate.update(now_ms, metrics.appended_entries.load(Ordering::Relaxed) as f64),
    );
    text.gauge(
        "kafka_server_raftmetrics_fetch_records_rate",
        "Metadata records per second that this node recently received from the quorum leader",
        rates.metadata_replication_rate.update(now_ms, metrics.replicated_entries.load(Ordering::Relaxed) as f64),
    );
    let counters = [
        ("request", "Number of Raft messages sent", &metrics.sent.messages),
        ("response", "Number of Raft messages received", &metrics.received.messages),
        ("outgoing_byte", "Bytes of Raft messages sent", &metrics.sent.bytes),
        ("incoming_byte", "Bytes of Raft messages received", &metrics.received.bytes),
    ];
    for (name, help, count) in counters {
        text.counter(&format!("kafka_server_raftchannelmetrics_{name}"), help, count.load(Ordering::Relaxed));
    }
}

/// Returns this node's quorum role under the name that Kafka's `current-state` metric uses.
fn state(leader: LeaderInfo, image: &Image, node_id: BrokerId) -> &'static str {
    match leader.controller {
        None => "unattached",
        Some(id) if id == node_id => "leader",
        Some(_) if with_role(image, QuorumMember::VOTER).any(|member| BrokerId(member.node_id) == node_id) => {
            "follower"
        }
        Some(_) => "observer",
    }
}

fn with_role(image: &Image, role: i32) -> impl Iterator<Item = &QuorumMember> {
    image.quorum().filter(move |member| member.role == role)
}

fn write_controller_metrics(text: &mut Exposition, scrape: &Scrape<'_>, log: &dyn MetadataLog) {
    let metrics = log.metrics();
    let image = &scrape.image;
    let gauges = [
        ("activecontrollercount", "1 if this node is the active controller, 0 otherwise", scrape.is_controller.into()),
        ("lastcommittedrecordoffset", "Offset of the last committed metadata record", image.offset().0),
        ("metadataerrorcount", "1 if the metadata log has failed on this node, 0 otherwise", log.has_failed().into()),
        (
            "newactivecontrollerscount",
            "Number of controller elections that this node has observed",
            metrics.new_leaders.load(Ordering::Relaxed) as i64,
        ),
        (
            "timedoutbrokerheartbeatcount",
            "Number of times that this node, as active controller, fenced a broker for missed heartbeats",
            metrics.timed_out_brokers.load(Ordering::Relaxed) as i64,
        ),
    ];
    for (name, help, value) in gauges {
        text.gauge(&format!("kafka_controller_kafkacontroller_{name}"), help, value);
    }
}

/// Writes the metrics of the quorum's members, which only the active controller exports.
fn write_member_metrics(text: &mut Exposition, log: &dyn MetadataLog, image: &Image, node_id: BrokerId) {
    let is_offline = |member: &&QuorumMember| image.node(BrokerId(member.node_id)).is_none_or(|broker| broker.fenced);
    // A standalone node is the only voter but has no quorum member record.
    text.gauge(
        "kafka_server_raftmetrics_number_of_voters",
        "Number of voters in the metadata quorum",
        with_role(image, QuorumMember::VOTER).count().max(1),
    );
    text.gauge(
        "kafka_server_raftmetrics_number_of_observers",
        "Number of observers, which replicate the metadata log but do not vote",
        with_role(image, QuorumMember::OBSERVER).count(),
    );
    text.gauge(
        "chronik_quorum_missing_voters",
        "Number of voters whose broker is fenced or not registered",
        with_role(image, QuorumMember::VOTER).filter(is_offline).count(),
    );
    text.family(
        "chronik_quorum_member_lag",
        MetricType::Gauge,
        "Number of metadata records by which a node lags the quorum leader, for the nodes that it has heard from",
    );
    // The leader's own lag is zero by definition.
    text.sample(&[("node", &node_id)], 0);
    let progress = log.progress();
    let end = progress.iter().map(|peer| peer.log_end).max().unwrap_or(Offset(0));
    for member in image.quorum().filter(|member| BrokerId(member.node_id) != node_id) {
        if let Some(peer) = progress.iter().find(|peer| peer.member_id == member.member_id && peer.log_end > 0) {
            text.sample(&[("node", &member.node_id)], end - peer.log_end);
        }
    }
}

fn write_counters(text: &mut Exposition, metrics: &QuorumMetrics) {
    let help = "Number of replicas that this node, as active controller, reassigned because their broker was offline longer \
         than broker.replacement.timeout.ms";
    text.counter("chronik_replaced_replicas", help, metrics.replaced_replicas.load(Ordering::Relaxed));
    let help = "Number of unclean leader elections that this node performed as active controller; each may have lost \
         acknowledged records";
    for name in ["chronik_unclean_leader_elections", "kafka_controller_controllerstats_uncleanleaderelections"] {
        text.counter(name, help, metrics.unclean_elections.load(Ordering::Relaxed));
    }
    let help = "Number of times that this node asked a majority of voters to confirm that its metadata is current";
    text.counter("chronik_quorum_read_barriers", help, metrics.read_barriers.load(Ordering::Relaxed));
    let help = "Number of transactions that this node committed as active controller";
    text.counter("chronik_transaction_commits", help, metrics.transaction_commits.load(Ordering::Relaxed));
    let help = "Number of transactions that this node aborted as active controller, on request or after a timeout";
    text.counter("chronik_transaction_aborts", help, metrics.transaction_aborts.load(Ordering::Relaxed));
    let help = "Number of transactions that this node aborted as active controller because records may have been lost";
    let aborts = metrics.transaction_data_loss_aborts.load(Ordering::Relaxed);
    text.counter("chronik_transaction_data_loss_aborts", help, aborts);
    text.family(
        "chronik_quorum_elections",
        MetricType::Counter,
        "Number of metadata quorum elections that this node triggered, either by becoming a candidate or by \
         resigning as leader. The reason label gives the cause",
    );
    let elections = &metrics.elections;
    let reasons = [
        ("leader_timeout", &elections.leader_timeout),
        ("no_winner", &elections.no_winner),
        ("leadership_transfer", &elections.leadership_transfer),
        ("single_voter", &elections.sole_voter),
        ("lost_majority", &elections.lost_majority),
    ];
    for (reason, count) in reasons {
        text.sample(&[("reason", &reason)], count.load(Ordering::Relaxed));
    }
    text.counter(
        "chronik_heartbeat_failures",
        "Number of broker heartbeats that timed out or did not reach an active controller",
        metrics.unanswered_heartbeats.load(Ordering::Relaxed),
    );
    text.family(
        "chronik_forwarded_request_duration_seconds",
        MetricType::Summary,
        "Latency of the requests that this node forwarded to the active controller, by request type and outcome",
    );
    for ((lane, outcome), forwarded) in metrics.forward_stats() {
        let request = match lane {
            Lane::Cluster => "broker_change",
            Lane::Groups => "group_change",
            Lane::Admin => "metadata_change",
            Lane::Heartbeats => "heartbeat",
        };
        let labels: [(&str, &dyn std::fmt::Display); 2] = [("request", &request), ("outcome", &outcome)];
        text.sample_with_suffix("_sum", &labels, forwarded.sum.as_secs_f64());
        text.sample_with_suffix("_count", &labels, forwarded.count);
    }
}
