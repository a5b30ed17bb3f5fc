//! Tests operator workflows through the command line: draining, removing and joining nodes.

use crate::support::broker;
use crate::support::requests::NewTopic;
use serde_json::{Value, json};

use crate::cluster::client::*;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

/// Runs `chronik ARGS --output json` and returns whether it succeeded, and the parsed output.
pub fn chronik(nodes: &Nodes, args: &[&str]) -> (bool, Value) {
    let mut command = broker::command();
    command.args(args).args(["--output", "json", "--bootstrap", &nodes.peers()]);
    let output = command.output().expect("chronik should launch");
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|e| panic!("{args:?}: {e}: {output:?}"));
    (output.status.success(), report)
}

/// Retries a command until it succeeds and returns its output.
fn retry_until_ok(nodes: &Nodes, args: &[&str]) -> Value {
    eventually(&format!("{args:?} succeeds"), || match chronik(nodes, args) {
        (true, report) => Ok(report),
        (false, report) => Err(report.to_string()),
    })
}

/// Returns one column of a JSON table.
fn column(rows: &Value, name: &str) -> Vec<Value> {
    rows.as_array().expect("output should be an array").iter().map(|row| row[name].clone()).collect()
}

fn error_message(rows: &Value, index: usize) -> &str {
    rows[index]["error"]["message"].as_str().unwrap_or_default()
}

#[test]
fn node_is_drained_removed_and_cannot_rejoin() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let controller = agreed_metadata(&nodes).controller_id;
    let id = controller.to_string();
    let id = id.as_str();
    create(nodes.address(1), &NewTopic::new("before", 6));
    retry_until_ok(&nodes, &["cluster", "status"]);
    let listed = retry_until_ok(&nodes, &["node", "list"]);
    assert_eq!(column(&listed, "role"), vec![json!("voter"); 3]);
    assert_eq!(column(&listed, "replicas"), vec![json!(2); 3]);

    let (succeeded, report) = chronik(&nodes, &["node", "drain", id, "--keep-replicas"]);
    assert!(
        !succeeded
            && error_message(&report, 1).contains("only replica")
            && error_message(&report, 2).contains("only replica"),
        "{report}"
    );
    assert_eq!((&report[0]["error"], report.as_array().map(Vec::len)), (&json!(null), Some(3)), "{report}");
    assert_ne!(agreed_metadata(&nodes).controller_id, controller);
    create(nodes.address(1), &NewTopic::new("after", 6));
    let listed = retry_until_ok(&nodes, &["node", "list"]);
    let index = controller as usize - 1;
    assert_eq!((&listed[index]["state"], &listed[index]["replicas"]), (&json!("drained"), &json!(2)), "{listed}");
    let (succeeded, report) = chronik(&nodes, &["node", "remove", id]);
    assert!(!succeeded && error_message(&report, 0).contains("2 replicas"), "{report}");

    retry_until_ok(&nodes, &["node", "drain", id]);
    let listed = retry_until_ok(&nodes, &["node", "list"]);
    let replicas: Vec<_> = column(&listed, "replicas").iter().filter_map(Value::as_u64).collect();
    assert_eq!((replicas[index], replicas.iter().sum::<u64>()), (0, 12), "{listed}");
    let (succeeded, report) = chronik(&nodes, &["node", "remove", id]);
    assert!(!succeeded && error_message(&report, 0).contains("stop it first"), "{report}");
    nodes.stop(controller);
    retry_until_ok(&nodes, &["node", "remove", id]);
    eventually("one of the two remaining nodes is a voter", || {
        let listed = chronik(&nodes, &["node", "list"]).1;
        let mut roles: Vec<String> = column(&listed, "role").iter().map(Value::to_string).collect();
        roles.sort();
        if roles == ["\"observer\"", "\"voter\""] { Ok(()) } else { Err(listed.to_string()) }
    });
    retry_until_ok(&nodes, &["cluster", "status"]);
    let (succeeded, output) = nodes.run_expecting_exit(controller);
    assert!(!succeeded && output.contains("this node was removed from the"), "{output}");
}

/// A node that is removed while it shuts down may still replicate the metadata record of its removal. Its own metadata
/// then shows that it is no longer a member.
#[test]
fn node_removed_during_shutdown_cannot_rejoin() {
    let mut nodes = Nodes::start(4, SHORT_SESSIONS);
    retry_until_ok(&nodes, &["cluster", "status"]);
    let controller = agreed_metadata(&nodes).controller_id;
    let id = nodes.ids().rfind(|id| *id != controller).expect("cluster should have another node");
    nodes.stop_while(id, |nodes| drop(retry_until_ok(nodes, &["node", "remove", &id.to_string()])));
    for _ in 0..2 {
        let (code, output) = nodes.start_until_exit(id);
        assert_eq!(code, Some(74), "{output}");
        assert!(output.contains("this node was removed from the"), "{output}");
    }
    let listed = chronik(&nodes, &["node", "list"]).1;
    assert_eq!(column(&listed, "node").len(), 3, "{listed}");
}

/// A node must refuse to start if `--join` names only another cluster. If `--join` also names its own cluster, the
/// other cluster's address is only logged. Unreachable addresses do not prevent startup.
#[test]
fn member_refuses_to_join_another_cluster() {
    let mut nodes = Nodes::start(2, SHORT_SESSIONS);
    let mut other_cluster = Nodes::start_standalone(SHORT_SESSIONS);
    create(other_cluster.address(1), &NewTopic::new("theirs", 1));
    let cluster_id = |nodes: &Nodes| agreed_metadata(nodes).cluster_id.expect("metadata should include the cluster ID");
    let ids = [cluster_id(&nodes), cluster_id(&other_cluster)];
    nodes.stop(2);
    nodes.set_join(2, &other_cluster.peers());
    let (code, output) = nodes.start_until_exit(2);
    assert_ne!(code, Some(0), "{output}");
    let error = output
        .lines()
        .find(|line| line.contains("List only nodes of this node's own cluster in --join"))
        .unwrap_or_else(|| panic!("{output}"));
    assert!(ids.iter().all(|id| error.contains(id.as_str())), "{error}");

    nodes.set_join(2, &format!("{},{}", other_cluster.peers(), nodes.address(1)));
    nodes.start_one(2);
    assert!(nodes.log(2).contains("; ignoring that address"));
    nodes.stop(2);
    other_cluster.stop_all();
    nodes.set_join(2, &other_cluster.peers());
    nodes.start_one(2);
    other_cluster.start_all();
    assert_eq!([cluster_id(&nodes), cluster_id(&other_cluster)], ids);
    assert_eq!(topic_names(&agreed_metadata(&other_cluster)), ["theirs"]);
}

#[test]
fn cluster_status_reports_an_offline_voter() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    retry_until_ok(&nodes, &["cluster", "status"]);
    let offline = agreed_metadata(&nodes).controller_id;
    nodes.kill(offline);
    let status = eventually("the voter is reported as offline", || {
        let (succeeded, status) = chronik(&nodes, &["cluster", "status"]);
        let members = &status["quorum"]["nodes"];
        // A new controller may briefly report live voters as offline, until it hears from them.
        let is_accurate = |row: &Value| (row["node"] == offline) == row["error"]["message"].is_string();
        match !succeeded && members.as_array().is_some_and(|rows| rows.iter().all(is_accurate)) {
            true => Ok(status),
            false => Err(status.to_string()),
        }
    });
    assert_eq!(column(&status["quorum"]["nodes"], "error").len(), 3, "{status}");
    let listed = chronik(&nodes, &["node", "list"]).1;
    assert_eq!(listed[offline as usize - 1]["state"], "fenced", "{listed}");
    let brokers = &chronik(&nodes, &["cluster", "status"]).1["brokers"];
    assert!(brokers[2]["broker"] == offline && error_message(brokers, 2).contains("fenced"), "{brokers}");

    nodes.kill(offline % 3 + 1);
    eventually("node list explains the missing majority", || match chronik(&nodes, &["node", "list"]).1.to_string() {
        output if output.contains("majority of voters") => Ok(()),
        output => Err(output),
    });
    nodes.start_all();
    retry_until_ok(&nodes, &["cluster", "status"]);
}
