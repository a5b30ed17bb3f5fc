//! Tests partitions whose ISR has shrunk: producer errors, eligible leader replicas (ELR, KIP-966) and unclean leader
//! election.

use crate::support::batch::Batch;
use crate::support::conn::Conn;
use crate::support::errors::*;
use chronik_protocol::StrBytes;
use chronik_protocol::messages::describe_topic_partitions_request::TopicRequest;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{BrokerId, DescribeTopicPartitionsRequest, ProduceRequest, TopicName};
use chronik_protocol::request::{self, Request};

use crate::cluster::client::*;
use crate::cluster::command_line::run;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};
use crate::cluster::operations::chronik;

fn send<R: Request>(nodes: &Nodes, id: i32, version: i16, request: &R) -> R::Response {
    let mut conn = Conn::open(nodes.address(id)).expect("connection should open");
    conn.timeout = WAIT_TIMEOUT;
    conn.send(&request::encode(request, version, 1, "too-few").expect("request should encode"))
        .expect("request should be sent");
    request::decode_response::<R>(conn.recv().expect("request should get a response").into(), version)
        .expect("response should parse")
        .1
}

fn topic_name() -> TopicName {
    TopicName(StrBytes::from_static_str("t"))
}

/// Produces one record and returns the error code.
fn produce(nodes: &Nodes, id: i32, value: &str, acks: i16, timeout_ms: i32) -> i16 {
    let data = PartitionProduceData::default().with_records(Some(Batch::one(value.as_bytes()).encode().into()));
    let topic = TopicProduceData::default().with_name(topic_name()).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(acks).with_timeout_ms(timeout_ms).with_topic_data(vec![topic]);
    send(nodes, id, 9, &request).responses[0].partition_responses[0].error_code
}

fn produce_until_acked(nodes: &Nodes, id: i32, value: &str) {
    eventually("the record is acknowledged", || match produce(nodes, id, value, -1, 60_000) {
        NONE => Ok(()),
        error => Err(format!("error {error}")),
    });
}

/// Returns the partition's (leader, ISR, ELR) according to node `id`.
fn partition_state(nodes: &Nodes, id: i32) -> (i32, Vec<i32>, Vec<i32>) {
    let topics = vec![TopicRequest::default().with_name(topic_name())];
    let request = DescribeTopicPartitionsRequest::default().with_topics(topics).with_response_partition_limit(1);
    let partition = send(nodes, id, 0, &request).topics.remove(0).partitions.remove(0);
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    (partition.leader_id.0, ids(&partition.isr_nodes), ids(&partition.eligible_leader_replicas.unwrap_or_default()))
}

fn await_state(nodes: &Nodes, id: i32, expected: (i32, Vec<i32>, Vec<i32>)) {
    eventually(&format!("leader, ISR and ELR are {expected:?}"), || match partition_state(nodes, id) {
        actual if actual == expected => Ok(()),
        actual => Err(format!("{actual:?}")),
    });
}

/// Creates a partition with two replicas and one record. Returns its leader and follower.
fn create_partition(nodes: &Nodes) -> (i32, i32) {
    run(nodes, 0, &["topic", "create", "t", "--replication-factor", "2"], "");
    agreed_metadata(nodes);
    let (leader, isr, _) = partition_state(nodes, 1);
    produce_until_acked(nodes, leader, "first");
    (leader, isr.into_iter().find(|id| *id != leader).expect("partition should have a follower"))
}

/// With too few in-sync replicas, `acks=all` writes fail and an eligible leader replica (ELR) can become the leader.
/// `min.insync.replicas` comes from the nodes' static configuration.
#[test]
fn below_min_isr_acks_all_fails_and_elr_can_lead() {
    let settings = &[
        "min.insync.replicas=2",
        "broker.session.timeout.ms=2000",
        "broker.heartbeat.interval.ms=300",
        "unclean.recovery.timeout.ms=1000",
    ];
    let mut nodes = Nodes::start(3, settings);
    let (leader, follower) = create_partition(&nodes);
    let (_, error) = run(&nodes, 1, &["config", "set", "--broker", "1", "min.insync.replicas=1"], "");
    assert!(error.contains("not for one broker"), "{error}");
    nodes.pause(follower);
    // The record is appended well before the follower leaves the ISR. As in Apache Kafka 4.3.1, the request keeps
    // waiting after that, because the high watermark does not advance below the minimum ISR (KIP-966).
    assert_eq!(produce(&nodes, leader, "waits", -1, 3_000), REQUEST_TIMED_OUT);
    await_state(&nodes, leader, (leader, vec![leader], vec![follower]));
    // The leader's metadata shows the new ISR before its partition uses it.
    eventually("the leader has applied the ISR", || {
        let is_pending = nodes.metrics(leader).contains("\nkafka_server_replicamanager_isrshrinks_total 0\n");
        if is_pending { Err("no shrink is counted".to_owned()) } else { Ok(()) }
    });
    assert_eq!(produce(&nodes, leader, "refused", -1, 60_000), NOT_ENOUGH_REPLICAS);
    assert_eq!(produce(&nodes, leader, "alone", 1, 60_000), NONE);

    // The follower is in the ELR and has every record acknowledged with `acks=all`, so it becomes the leader once
    // the controller has stopped waiting to compare its log with the old leader's.
    nodes.kill(follower);
    nodes.kill(leader);
    nodes.start_one(follower);
    await_state(&nodes, follower, (follower, vec![follower], vec![leader]));
    nodes.start_all();
    produce_until_acked(&nodes, follower, "last");
    let read = run(&nodes, 0, &["consume", "t", "-e", "-f", "%s "], "").0;
    assert!(read.starts_with("first ") && read.ends_with("last ") && !read.contains("refused"), "{read}");
}

/// An operator must be able to see the cause of rejected writes, and must be warned before stopping another node.
#[test]
fn shrunk_isr_is_visible_in_logs_metrics_and_the_stop_check() {
    let mut nodes = Nodes::start(3, &["min.insync.replicas=2", "broker.heartbeat.interval.ms=300"]);
    run(&nodes, 0, &["topic", "create", "spare", "--replication-factor", "3"], "");
    run(&nodes, 0, &["node", "safe-to-stop", "1", "--wait", "30s"], "");
    assert!(run(&nodes, 1, &["node", "safe-to-stop", "9"], "").1.contains("node 9 does not exist"));
    let (leader, follower) = create_partition(&nodes);
    nodes.stop(follower);
    await_state(&nodes, leader, (leader, vec![leader], vec![follower]));
    for _ in 0..50 {
        assert_eq!(produce(&nodes, leader, "refused", -1, 60_000), NOT_ENOUGH_REPLICAS);
    }

    let (succeeded, report) = chronik(&nodes, &["node", "safe-to-stop", &leader.to_string()]);
    let topics: Vec<_> = report.as_array().into_iter().flatten().filter_map(|row| row["topic"].as_str()).collect();
    assert!(!succeeded && topics == ["__meta", "spare", "t"], "{report}");
    let metrics = nodes.metrics(leader);
    for sample in [
        "network_requestmetrics_errors_total{request=\"Produce\",error=\"NOT_ENOUGH_REPLICAS\"} 50",
        "server_replicamanager_underminisrpartitioncount 1",
    ] {
        assert!(metrics.contains(&format!("\nkafka_{sample}\n")), "{sample} is missing in {metrics}");
    }
    let logs: String = nodes.ids().map(|id| nodes.log(id)).collect();
    let count = |parts: &[&str]| logs.lines().filter(|line| parts.iter().all(|part| line.contains(part))).count();
    assert_eq!(count(&["CreateTopics", "TOPIC:spare", "User:ANONYMOUS"]), 1, "{logs}");
    assert_eq!(count(&["INFO", "shrank the ISR, because a broker is stopping", "topic=\"t\""]), 1, "{logs}");
    assert!((1..50).contains(&count(&["a write with an error", "NOT_ENOUGH_REPLICAS", "too-few"])), "{logs}");
}

#[test]
fn unclean_election_requires_the_config_and_counts_lost_records() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let (leader, follower) = create_partition(&nodes);
    nodes.kill(follower);
    await_state(&nodes, leader, (leader, vec![leader], vec![]));
    ["lost", "as well"].into_iter().for_each(|value| produce_until_acked(&nodes, leader, value));
    nodes.stop(leader);
    nodes.start_one(follower);
    await_state(&nodes, follower, (-1, vec![], vec![leader]));

    run(&nodes, 0, &["config", "set", "--topic", "t", "unclean.leader.election.enable=true"], "");
    await_state(&nodes, follower, (follower, vec![follower], vec![]));
    produce_until_acked(&nodes, follower, "last");
    nodes.start_all();
    let counted = |line: &str| nodes.ids().filter(|id| nodes.metrics(*id).contains(line)).count();
    eventually("the election and the lost records are counted", || {
        match (counted("chronik_unclean_leader_elections_total 1\n"), counted("chronik_lost_records_total 2\n")) {
            (1, 1) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(nodes.log(leader).contains("committed records are lost"));
    assert_eq!(counted("chronik_truncated_records_total 2\n"), 1);
    assert_eq!(run(&nodes, 0, &["consume", "t", "-e", "-f", "%s "], "").0, "first last ");
}
