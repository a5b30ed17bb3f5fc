//! Tests automatic replica placement, replacement of offline brokers, balancing and replication throttles.

use crate::support::batch::Batch;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;
use serde_json::Value;

use crate::cli::harness::Cli;
use crate::cluster::client::*;
use crate::cluster::nodes::Nodes;
use crate::cluster::operations::chronik;

/// Settings that fence and replace a dead broker within seconds.
const FAST_REPLACEMENT: &[&str] =
    &["broker.session.timeout.ms=2000", "broker.heartbeat.interval.ms=300", "broker.replacement.timeout.ms=2000"];

/// Runs a command, asserts that it succeeds, and returns its JSON output.
pub fn run(nodes: &Nodes, args: &[&str]) -> Value {
    let (succeeded, report) = chronik(nodes, args);
    assert!(succeeded, "{args:?}: {report}");
    report
}

/// Waits until all replicas of the topic are in sync, none is being added and `accept` returns true. Returns the sorted
/// replicas of each partition.
pub fn replicas(nodes: &Nodes, topic: &str, accept: impl Fn(&[Vec<i64>]) -> bool) -> Vec<Vec<i64>> {
    eventually(&format!("{topic} has the expected assignment"), || {
        let described = run(nodes, &["topic", "describe", topic]);
        let partitions = described[0]["partitions"].as_array().expect("output should list partitions");
        let ids = |partition: &Value, key: &str| {
            let mut ids: Vec<_> = partition[key].as_array().expect(key).iter().filter_map(Value::as_i64).collect();
            ids.sort_unstable();
            ids
        };
        let settled = |partition: &Value| {
            ids(partition, "replicas") == ids(partition, "isr") && ids(partition, "adding").is_empty()
        };
        let assignment: Vec<_> = partitions.iter().map(|partition| ids(partition, "replicas")).collect();
        if partitions.iter().all(settled) && accept(&assignment) { Ok(assignment) } else { Err(described.to_string()) }
    })
}

fn is_on_all_nodes(assignment: &[Vec<i64>]) -> bool {
    assignment.iter().all(|replicas| *replicas == [1, 2, 3])
}

#[test]
fn default_replication_factor_follows_cluster_size() {
    let default = || NewTopic::new("made", 2).replicas(-1);
    let nodes = Nodes::grow(3, |address| {
        create(address, &default());
        create(address, &NewTopic { name: "more", ..default() });
    });
    for topic in ["made", "more"] {
        assert_eq!(replicas(&nodes, topic, |_| true), [[1], [1]], "{topic} was created while there was only one node");
    }
    create(nodes.address(2), &NewTopic { name: "now", ..default() });
    replicas(&nodes, "now", is_on_all_nodes);
    let request = metadata(12, Some(&[Topic::named("asked-for")]), true);
    eventually("the topic is auto-created", || {
        let response = call(nodes.address(3), METADATA, 12, &request).map_err(|e| e.to_string())?;
        let error = responses::metadata(12, &response).map_err(|e| e.to_string())?.topics[0].error;
        if error == NONE { Ok(()) } else { Err(format!("error {error}")) }
    });
    replicas(&nodes, "asked-for", is_on_all_nodes);
    let configs = run(&nodes, &["config", "describe", "--broker", "1", "default.replication.factor"]);
    assert_eq!(configs[0]["value"], "3", "{configs}");

    // One command raises the replication factor of the topics that were created on the standalone node.
    run(&nodes, &["topic", "alter", "--all", "--replication-factor", "3"]);
    for topic in ["made", "more"] {
        replicas(&nodes, topic, is_on_all_nodes);
    }
}

#[test]
fn offline_node_is_replaced_and_rebalanced_on_return() {
    let mut nodes = Nodes::start(4, FAST_REPLACEMENT);
    create(nodes.address(1), &NewTopic::new("t", 8).replicas(2));
    let is_on_node_4 = |replicas: &Vec<i64>| replicas.contains(&4);
    assert_eq!(replicas(&nodes, "t", |_| true).iter().filter(|replicas| is_on_node_4(replicas)).count(), 4);
    nodes.kill(4);
    let assignment = replicas(&nodes, "t", |assignment| !assignment.iter().any(is_on_node_4));
    assert!(assignment.iter().all(|replicas| replicas.len() == 2), "{assignment:?}");
    let is_logged = (1..=3).any(|id| nodes.log(id).contains("offline longer than broker.replacement.timeout.ms"));
    assert!(is_logged, "the controller must log the replacement");

    nodes.start_one(4);
    let is_balanced =
        |assignment: &[Vec<i64>]| assignment.iter().filter(|replicas| is_on_node_4(replicas)).count() == 4;
    eventually("the balance plan moves replicas to the node", || {
        let planned = chronik(&nodes, &["balance", "--dry-run"]).1;
        if planned.as_array().is_some_and(|rows| rows.len() >= 4) { Ok(()) } else { Err(planned.to_string()) }
    });
    assert_eq!(replicas(&nodes, "t", |_| true), assignment, "a dry run must not move replicas");
    run(&nodes, &["balance"]);
    replicas(&nodes, "t", is_balanced);
    assert_eq!(run(&nodes, &["balance"]), serde_json::json!([]), "the cluster must already be balanced");
}

/// Creates a topic on node 1 that takes several fetches to replicate. Each config key in `throttled` is set to `*`.
pub fn create_large_topic(nodes: &Nodes, name: &str, throttled: &[&str]) {
    let mut topic = NewTopic::new(name, -1).assigned(0, &[1]).replicas(-1);
    for key in throttled {
        topic = topic.config(key, Some("*"));
    }
    create(nodes.address(1), &topic);
    for _ in 0..3 {
        let request = produce_one(9, Topic::named(name), 0, &Batch::one(&[b'x'; 900_000]).encode());
        let response = call(nodes.address(1), PRODUCE, 9, &request).expect("Produce should get a response");
        assert_eq!(responses::produce(9, &response).expect("response should parse")[0].error, NONE);
    }
}

#[test]
fn leader_and_follower_throttles_each_limit_replication() {
    let nodes = Nodes::start(2, &[]);
    for side in ["leader", "follower"] {
        let (slow, free) = (format!("slow-{side}"), format!("free-{side}"));
        create_large_topic(&nodes, &slow, &[&format!("{side}.replication.throttled.replicas")]);
        create_large_topic(&nodes, &free, &[]);
        let rate = format!("{side}.replication.throttled.rate");
        run(&nodes, &["config", "set", "--all-brokers", &format!("{rate}=1")]);
        run(&nodes, &["topic", "alter", &slow, "-r", "2"]);
        run(&nodes, &["topic", "alter", &free, "-r", "2"]);
        replicas(&nodes, &free, |assignment| assignment == [[1, 2]]);
        let described = run(&nodes, &["topic", "describe", &slow]);
        assert_eq!(described[0]["partitions"][0]["isr"], serde_json::json!([1]), "{described}");
        run(&nodes, &["config", "unset", "--all-brokers", &rate]);
        replicas(&nodes, &slow, |assignment| assignment == [[1, 2]]);
    }
}

#[test]
fn healthy_reassignment_is_not_under_replicated() {
    let nodes = Nodes::start(2, &[]);
    create_large_topic(&nodes, "t", &["follower.replication.throttled.replicas"]);
    run(&nodes, &["config", "set", "--all-brokers", "follower.replication.throttled.rate=1"]);
    run(&nodes, &["partition", "reassign", "t", "--replicas", "2"]);
    eventually("the cluster is healthy during the reassignment", || {
        let (is_healthy, status) = chronik(&nodes, &["cluster", "status"]);
        if is_healthy && status["reassigning_partitions"] == 1 { Ok(()) } else { Err(status.to_string()) }
    });

    let cli = Cli::for_address(nodes.address(1).to_string());
    let describe = |flag: &str| cli.tool(0, "kafka-topics.sh", &["--describe", "--topic", "t", flag], "").out;
    assert_eq!(describe("--under-replicated-partitions"), "");
    let listed = cli.run(0, &["topic", "list"]).lines();
    assert!(listed.iter().any(|line| line.starts_with("t 1 1 ")), "the replication factor should be 1: {listed:?}");
    let described = describe("--exclude-internal");
    assert!(described.contains("ReplicationFactor: 1") && described.contains("Replicas: 2,1\tIsr: 1\t"), "{described}");
}

#[test]
fn undoing_a_drain_cancels_unfinished_reassignments() {
    let nodes = Nodes::start(2, &[]);
    create_large_topic(&nodes, "t", &["follower.replication.throttled.replicas"]);
    run(&nodes, &["config", "set", "--all-brokers", "follower.replication.throttled.rate=1"]);
    let (succeeded, report) = chronik(&nodes, &["node", "drain", "1", "--timeout", "1s"]);
    let report = report.to_string();
    assert!(
        !succeeded && report.contains("1 partitions are still being copied") && report.contains(" are left"),
        "{report}"
    );
    run(&nodes, &["node", "drain", "1", "--undo"]);
    replicas(&nodes, "t", |assignment| assignment == [[1]]);
}
