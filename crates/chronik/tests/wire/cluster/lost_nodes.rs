//! Tests the way back to full replication after nodes are permanently lost, by following what the commands print.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::client::eventually;
use crate::cluster::command_line::run;
use crate::cluster::nodes::Nodes;
use crate::cluster::operations::chronik;

/// Short sessions and elections, and an authorizer, which makes the cluster write the internal topic `__audit`.
const SETTINGS: &[&str] = &[
    "broker.session.timeout.ms=3000",
    "broker.heartbeat.interval.ms=300",
    "unclean.recovery.timeout.ms=1000",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
];
const RECORDS: usize = 30;

fn produce(nodes: &Nodes, topic: &str) {
    let lines: String = (0..RECORDS).map(|key| format!("{key}:value\n")).collect();
    run(nodes, 0, &["produce", topic, "-K", ":"], &lines);
}

fn record_count(nodes: &Nodes, topic: &str) -> usize {
    run(nodes, 0, &["consume", topic, "--from", "beginning", "-e"], "").0.lines().count()
}

/// Creates a topic with records, whose only partition is on the given nodes.
fn create_on(nodes: &Nodes, topic: &str, replicas: &str) {
    run(nodes, 0, &["topic", "create", topic, "-p", "1", "-r", "1"], "");
    run(nodes, 0, &["partition", "reassign", topic, "--replicas", replicas, "--wait", "50s"], "");
    produce(nodes, topic);
}

fn wait_until_healthy(nodes: &Nodes, voters: usize) {
    eventually("the cluster is healthy", || {
        let (is_healthy, status) = chronik(nodes, &["cluster", "status"]);
        let members = status["quorum"]["nodes"].as_array().into_iter().flatten();
        let is_complete = members.filter(|member| member["role"] == "voter").count() == voters
            && status["reassigning_partitions"] == 0;
        if is_healthy && is_complete && status["repair_steps"] == json!([]) { Ok(()) } else { Err(status.to_string()) }
    });
}

/// Waits until `cluster status` prints exactly one step for each of `expected`, which contains that text.
fn wait_for_steps(nodes: &Nodes, expected: &[&str]) {
    eventually("the expected repair steps are printed", || {
        let status = chronik(nodes, &["cluster", "status"]).1;
        let steps: Vec<_> = status["repair_steps"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let matches = steps.len() == expected.len() && steps.iter().zip(expected).all(|(s, text)| s.contains(text));
        if matches { Ok(()) } else { Err(status.to_string()) }
    });
}

/// Returns the distinct sets of in-sync replicas of a topic's partitions.
fn isrs(nodes: &Nodes, topic: &str) -> BTreeSet<BTreeSet<i64>> {
    let described = chronik(nodes, &["topic", "describe", topic]).1;
    let isr = |partition: &Value| partition["isr"].as_array().into_iter().flatten().filter_map(Value::as_i64).collect();
    described[0]["partitions"].as_array().into_iter().flatten().map(isr).collect()
}

fn wait_for_isr(nodes: &Nodes, topic: &str, expected: &[i64]) {
    eventually(&format!("{topic} is in sync on {expected:?}"), || match isrs(nodes, topic) {
        found if found == BTreeSet::from([expected.iter().copied().collect()]) => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

/// Loses nodes 2 and 3 of three, recovers the quorum on node 1, and starts that node. The topic `orders` has a replica
/// on every node, and the topics `single` and `pair` have replicas only on the lost nodes.
fn recovered_cluster() -> Nodes {
    let mut nodes = Nodes::start(3, SETTINGS);
    run(&nodes, 0, &["topic", "create", "orders", "-p", "3", "-r", "3", "-c", "min.insync.replicas=2"], "");
    create_on(&nodes, "single", "2");
    create_on(&nodes, "pair", "2,3");
    produce(&nodes, "orders");
    wait_for_isr(&nodes, "__audit", &[1, 2, 3]);
    wait_until_healthy(&nodes, 3);
    [2, 3, 1].into_iter().for_each(|id| nodes.kill(id));
    let (succeeded, output) = nodes.recover(1, &["--yes"]);
    let names_commands = output.contains("chronik node drain 2 3\n") && output.contains("chronik node remove 2 3\n");
    assert!(succeeded && names_commands, "{output}");
    nodes.start_one(1);
    wait_for_steps(
        &nodes,
        &["add 2 nodes and run `chronik node drain 2 3`", "no running replica: 2 (pair-0, single-0)"],
    );
    nodes
}

/// Asserts that all topics are writable, that `orders` has kept its records, and that the other topics lost theirs.
fn assert_only_lost_records_are_missing(nodes: &Nodes, orders: usize) {
    for (topic, kept) in [("orders", orders), ("single", 0), ("pair", 0)] {
        produce(nodes, topic);
        assert_eq!(record_count(nodes, topic), kept + RECORDS, "{topic}");
    }
}

#[test]
fn status_and_doctor_report_partitions_that_reject_writes() {
    let mut nodes = Nodes::start(3, SETTINGS);
    run(&nodes, 0, &["topic", "create", "strict", "-p", "2", "-r", "3", "-c", "min.insync.replicas=3"], "");
    run(&nodes, 0, &["topic", "create", "orders", "-p", "1", "-r", "3"], "");
    wait_for_isr(&nodes, "__audit", &[1, 2, 3]);
    wait_until_healthy(&nodes, 3);
    nodes.kill(3);
    wait_for_isr(&nodes, "strict", &[1, 2]);

    for command in [&["cluster", "status"][..], &["doctor"][..]] {
        eventually("the partitions of the strict topic are reported", || {
            let (_, error) = run(&nodes, 1, command, "");
            if error.contains("2 partitions are below min.insync.replicas") { Ok(()) } else { Err(error) }
        });
    }
}

#[test]
fn lost_majority_is_replaced_by_nodes_with_new_ids() {
    let mut nodes = recovered_cluster();
    let (_, error) = run(&nodes, 1, &["topic", "alter", "orders", "-r", "3"], "");
    assert!(error.contains("available brokers (1)") && error.contains("replicas on offline nodes"), "{error}");
    let (_, error) = run(&nodes, 1, &["doctor"], "");
    assert!(error.contains("`chronik node drain 2 3 --accept-data-loss`"), "{error}");

    // One new node is enough to meet `min.insync.replicas` again.
    nodes.add();
    let (_, error) = run(&nodes, 1, &["partition", "reassign", "single", "--replicas", "2,4"], "");
    assert!(error.contains("no leader from which to copy"), "{error}");
    let (plan, error) = run(&nodes, 1, &["balance"], "");
    assert!(plan.is_empty() && error.contains("6 partitions were not balanced"), "{plan}{error}");
    let (_, error) = run(&nodes, 1, &["node", "drain", "2", "3", "--timeout", "50s"], "");
    assert!(
        error.contains("keeps 4 follower replicas") && error.contains("2 single 0: the partition has no leader"),
        "{error}"
    );
    wait_for_isr(&nodes, "orders", &[1, 4]);
    produce(&nodes, "orders");

    nodes.add();
    run(&nodes, 0, &["topic", "alter", "orders", "-r", "3"], "");
    wait_for_isr(&nodes, "orders", &[1, 4, 5]);
    let (_, error) = run(&nodes, 1, &["topic", "alter", "pair", "-r", "2"], "");
    assert!(error.contains("partition 0 has no leader"), "{error}");
    let (_, error) = run(&nodes, 1, &["node", "drain", "2", "--accept-data-loss", "--timeout", "50s"], "");
    assert!(error.contains("2 pair 0: ") && error.contains("also drain its other offline nodes (3)"), "{error}");
    let (output, _) = run(&nodes, 0, &["node", "drain", "2", "3", "--accept-data-loss", "--timeout", "50s"], "");
    assert_eq!(output.matches("unclean election").count(), 1, "{output}");
    wait_for_steps(&nodes, &["`chronik node remove 2 3`"]);
    run(&nodes, 0, &["node", "remove", "2", "3"], "");
    wait_until_healthy(&nodes, 3);
    wait_for_isr(&nodes, "__audit", &[1, 4, 5]);

    assert_only_lost_records_are_missing(&nodes, 2 * RECORDS);
    nodes.stop(1);
    assert_eq!(record_count(&nodes, "orders"), 3 * RECORDS, "the new nodes must have all records");
}

#[test]
fn lost_majority_is_replaced_by_nodes_with_the_old_ids() {
    let mut nodes = recovered_cluster();
    [2, 3].into_iter().for_each(|id| nodes.wipe(id));
    nodes.start_all();
    wait_for_isr(&nodes, "orders", &[1, 2, 3]);
    wait_for_steps(&nodes, &["no leader: 1 (pair-0)"]);
    // Both replicas are empty, so only an unclean election can make one of them the leader.
    run(&nodes, 0, &["config", "set", "--topic", "pair", "unclean.leader.election.enable=true"], "");
    wait_until_healthy(&nodes, 3);
    assert_only_lost_records_are_missing(&nodes, RECORDS);
}

#[test]
fn lost_node_of_a_running_cluster_is_replaced() {
    let mut nodes = Nodes::start(3, SETTINGS);
    run(&nodes, 0, &["topic", "create", "orders", "-p", "3", "-r", "3", "-c", "min.insync.replicas=2"], "");
    produce(&nodes, "orders");
    wait_for_isr(&nodes, "__audit", &[1, 2, 3]);
    nodes.kill(3);
    wait_for_steps(&nodes, &["add 1 node and run `chronik node drain 3`"]);
    nodes.add();
    wait_for_steps(&nodes, &["instead, run `chronik node drain 3`"]);
    run(&nodes, 0, &["node", "drain", "3", "--timeout", "50s"], "");
    wait_for_steps(&nodes, &["`chronik node remove 3`"]);
    run(&nodes, 0, &["node", "remove", "3"], "");
    wait_until_healthy(&nodes, 3);
    wait_for_isr(&nodes, "orders", &[1, 2, 4]);
    assert_eq!(record_count(&nodes, "orders"), RECORDS);
}

#[test]
fn drain_of_a_fenced_node_can_be_started_and_undone() {
    let mut nodes = Nodes::start(3, SETTINGS);
    let state = |nodes: &Nodes| chronik(nodes, &["node", "list"]).1[2]["state"].clone();
    let wait_for_state = |nodes: &Nodes, expected: &str| {
        eventually(expected, || {
            Some(state(nodes)).filter(|state| state != expected).map_or(Ok(()), |s| Err(s.to_string()))
        });
    };
    for (flag, expected) in [("--keep-replicas", "drained"), ("--undo", "up")] {
        nodes.stop(3);
        wait_for_state(&nodes, "fenced");
        run(&nodes, 0, &["node", "drain", "3", flag], "");
        nodes.start_one(3);
        wait_for_state(&nodes, expected);
    }
}
