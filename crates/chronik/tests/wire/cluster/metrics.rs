//! Tests the metrics and log messages that describe the metadata quorum.

use std::fs;

use crate::support::requests::NewTopic;

use crate::cluster::client::*;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const ALERTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/prometheus/alerts.yml");
const RAFT: &str = "kafka_server_raftmetrics_";
const CONTROLLER: &str = "kafka_controller_kafkacontroller_";

/// Returns the value of the sample with this name and labels, or `None` if the node does not export it.
fn sample(nodes: &Nodes, id: i32, sample: &str) -> Option<f64> {
    let text = nodes.metrics(id);
    text.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' ')?.parse().ok())
}

/// Checks that a node exports these samples with these values.
fn check_samples(nodes: &Nodes, id: i32, samples: &[(&str, f64)]) -> Result<(), String> {
    let differs = |(name, value): &&(&str, f64)| sample(nodes, id, name) != Some(*value);
    match samples.iter().find(differs) {
        None => Ok(()),
        Some((name, value)) => Err(format!("node {id} does not export {name} with value {value}")),
    }
}

/// Waits until the nodes in `ids` report the same leader, which must be one of them. Returns the leader and its epoch.
fn agreed_leader(nodes: &Nodes, ids: &[i32]) -> (i32, f64) {
    eventually("all nodes report the same leader", || {
        let names = ["current_leader", "current_epoch"].map(|name| format!("{RAFT}{name}"));
        let leader_and_epoch = |id: &i32| names.each_ref().map(|name| sample(nodes, *id, name));
        let all: Vec<_> = ids.iter().map(leader_and_epoch).collect();
        match all[0] {
            [Some(leader), Some(epoch)]
                if ids.contains(&(leader as i32)) && all.iter().all(|reported| *reported == all[0]) =>
            {
                Ok((leader as i32, epoch))
            }
            _ => Err(format!("{all:?}")),
        }
    })
}

/// Checks every node's quorum metrics for a healthy cluster with this leader.
fn check_healthy_quorum(nodes: &Nodes, leader: i32) -> Result<(), String> {
    for id in nodes.ids() {
        let is_leader = id == leader;
        let state = if is_leader { "leader" } else { "follower" };
        let samples = [
            (&*format!("{RAFT}current_state{{current_state=\"{state}\"}}"), 1.0),
            (&format!("{RAFT}number_of_voters"), nodes.ids().count() as f64),
            (&format!("{CONTROLLER}activecontrollercount"), f64::from(u8::from(is_leader))),
            (&format!("{CONTROLLER}activebrokercount"), nodes.ids().count() as f64),
            (&format!("{CONTROLLER}fencedbrokercount"), 0.0),
            (&format!("{CONTROLLER}metadataerrorcount"), 0.0),
            ("chronik_quorum_missing_voters", 0.0),
        ];
        check_samples(nodes, id, &samples)?;
        check_samples(nodes, leader, &[(&format!("chronik_quorum_member_lag{{node=\"{id}\"}}"), 0.0)])?;
    }
    Ok(())
}

#[test]
fn every_node_exports_quorum_metrics() {
    for count in [1, 3] {
        let nodes = Nodes::start(count, &[]);
        let ids: Vec<_> = nodes.ids().collect();
        eventually("all nodes report a healthy quorum", || check_healthy_quorum(&nodes, agreed_leader(&nodes, &ids).0));
    }
}

#[test]
fn forwarded_requests_are_counted_on_the_forwarding_node() {
    let nodes = Nodes::start(3, &[]);
    let count = |id| {
        let name =
            "chronik_forwarded_request_duration_seconds_count{request=\"metadata_change\",outcome=\"completed\"}";
        sample(&nodes, id, name).unwrap_or(0.0)
    };
    let before: f64 = nodes.ids().map(count).sum();
    for id in nodes.ids() {
        create(nodes.address(id), &NewTopic::new(&format!("by-{id}"), 1));
    }
    assert!(
        nodes.ids().map(count).sum::<f64>() >= before + 2.0,
        "the two nodes that are not the controller must each forward a request"
    );
}

#[test]
fn controller_failure_shows_in_metrics_and_logs() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let (lost, epoch) = agreed_leader(&nodes, &[1, 2, 3]);
    let survivors: Vec<_> = nodes.ids().filter(|id| *id != lost).collect();
    let sum = |nodes: &Nodes, name: &str| survivors.iter().filter_map(|id| sample(nodes, *id, name)).sum::<f64>();
    let logs = |nodes: &Nodes| survivors.iter().map(|id| nodes.log(*id)).collect::<String>();
    let timeout_elections = "chronik_quorum_elections_total{reason=\"leader_timeout\"}";
    let elected = format!("{CONTROLLER}newactivecontrollerscount");
    let before = (sum(&nodes, timeout_elections), sum(&nodes, &elected));
    nodes.kill(lost);

    let (_, new_epoch) = agreed_leader(&nodes, &survivors);
    assert!(new_epoch > epoch, "new epoch {new_epoch} must be greater than {epoch}");
    assert!(sum(&nodes, timeout_elections) > before.0 && sum(&nodes, &elected) >= before.1 + 2.0);
    assert!(sum(&nodes, "chronik_heartbeat_failures_total") > 0.0);
    let expected = format!("starting a metadata quorum election: no message from the controller (node {lost}) for ");
    assert!(logs(&nodes).contains(&expected), "{}", logs(&nodes));

    let samples = [(&*format!("{CONTROLLER}fencedbrokercount"), 1.0), ("chronik_quorum_missing_voters", 1.0)];
    eventually("the killed node is reported as fenced and missing", || {
        survivors.iter().try_for_each(|id| check_samples(&nodes, *id, &samples))
    });
    assert!(sum(&nodes, &format!("{CONTROLLER}timedoutbrokerheartbeatcount")) > 0.0);
    assert!(logs(&nodes).contains("broker fenced: it is unreachable"), "{}", logs(&nodes));
}

/// Returns the metric names that the alerting rules refer to.
fn referenced_metrics(rules: &str) -> Vec<&str> {
    let expressions = rules.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
    let words = expressions.flat_map(|expression| expression.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    words.filter(|word| ["chronik_", "kafka_", "process_"].iter().any(|prefix| word.starts_with(prefix))).collect()
}

#[test]
fn alert_rules_use_only_metrics_that_every_node_exports() {
    let rules = fs::read_to_string(ALERTS).expect("alert rules should be readable");
    let names = referenced_metrics(&rules);
    assert!(names.len() > 12, "{names:?}");
    for count in [1, 3] {
        let nodes = Nodes::start(count, &[]);
        for id in nodes.ids() {
            let text = nodes.metrics(id);
            // A metric family may have no samples yet, so its `# TYPE` line also counts.
            let has = |name: &str| {
                let sample = |line: &str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
                text.lines().any(|line| sample(line.strip_prefix("# TYPE ").unwrap_or(line)))
            };
            let missing: Vec<_> = names.iter().filter(|name| !has(name)).collect();
            assert!(missing.is_empty(), "node {id} of {count} lacks {missing:?}");
        }
    }
}
