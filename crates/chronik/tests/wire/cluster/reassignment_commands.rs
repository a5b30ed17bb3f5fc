//! Tests `chronik balance`, `chronik partition reassign` and `kafka-reassign-partitions.sh` on clusters with data.

use serde_json::{Value, json};

use crate::cli::harness::Cli;
use crate::cluster::client::{agreed_metadata, eventually};
use crate::cluster::command_line::spawn;
use crate::cluster::nodes::Nodes;
use crate::cluster::placement::{create_large_topic, replicas, run};

/// Returns the values of a resource's throttle configs that are not the default.
fn throttles(cli: &Cli, resource: [&str; 2]) -> Vec<String> {
    let configs = cli.json(0, &["config", "describe", resource[0], resource[1]]);
    let configs = configs.as_array().expect("output should list configs").iter();
    let throttles = configs.filter(|config| config.to_string().contains(".replication.throttled."));
    let values = throttles.filter_map(|config| config["value"].as_str().map(str::to_owned));
    values.filter(|value| !value.is_empty() && *value != i64::MAX.to_string()).collect()
}

/// Waits until both nodes have the throttle `rate` and topic `t` has the given lists of throttled replicas.
fn assert_throttle(cli: &Cli, rate: Option<&str>, lists: &[&str]) {
    let rates = vec![rate; 2].into_iter().flatten().collect::<Vec<_>>();
    eventually("the throttle is as expected", || {
        let found = [["--broker", "1"], ["--broker", "2"], ["--topic", "t"]].map(|resource| throttles(cli, resource));
        if found[0] == rates && found[1] == rates && found[2] == lists { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// Starts two nodes with a topic `t` on node 1 that a throttle of one byte per second keeps from being copied.
fn cluster_with_large_topic() -> (Nodes, Cli) {
    let nodes = Nodes::start(2, &[]);
    create_large_topic(&nodes, "t", &[]);
    agreed_metadata(&nodes);
    let cli = Cli::for_address(nodes.peers());
    (nodes, cli)
}

#[test]
fn balance_gives_a_new_node_its_share_of_the_topic_with_data() {
    let mut nodes = Nodes::start(2, &[]);
    let cli = Cli::for_address(nodes.peers());
    run(&nodes, &["topic", "create", "data", "-p", "6", "-r", "2"]);
    run(&nodes, &["topic", "create", "empty", "-p", "12", "-r", "2"]);
    let lines: String = (0..100).map(|key| format!("{key}:value\n")).collect();
    cli.run_with_input(0, &["produce", "data", "-K", ":"], &lines);
    nodes.add();
    agreed_metadata(&nodes);
    let moves = run(&nodes, &["balance", "--throttle", "100000000", "--wait", "50s"]);
    assert!(moves.as_array().into_iter().flatten().all(|row| row["result"] == "moved"), "{moves}");
    for (topic, share) in [("data", 4), ("empty", 8)] {
        let on_new_node = |assignment: &[Vec<i64>]| assignment.iter().filter(|ids| ids.contains(&3)).count();
        replicas(&nodes, topic, |assignment| on_new_node(assignment) == share);
    }
    assert_eq!(run(&nodes, &["balance"]), json!([]));
    assert_eq!(cli.run(0, &["consume", "data", "--from", "beginning", "-e"]).lines().len(), 100);
    eventually("the throttle is removed", || match throttles(&cli, ["--topic", "data"]) {
        lists if lists.is_empty() => Ok(()),
        lists => Err(format!("{lists:?}")),
    });
}

#[test]
fn reassignment_is_throttled_listed_canceled_and_awaited() {
    let (nodes, cli) = cluster_with_large_topic();
    let reassign = |code, args: &[&str]| cli.run(code, &[&["partition", "reassign"], args].concat());
    assert!(reassign(2, &["t:0", "--replicas", "2,2"]).err.contains("node 2 more than once"));
    assert!(reassign(1, &["t:0", "--replicas", "9"]).err.contains("node 9 is offline or does not exist"));
    let unknown = reassign(1, &["t:1", "other", "--replicas", "2"]).err;
    assert_eq!(unknown.matches("UNKNOWN_TOPIC_OR_PARTITION").count(), 2, "{unknown}");
    assert_eq!(reassign(0, &["t", "--replicas", "2", "--dry-run"]).lines()[1], "t 0 1 2 would be moved");
    assert_eq!(run(&nodes, &["partition", "reassignments"]), json!([]));

    let error = reassign(1, &["t:0", "--replicas", "2", "--throttle", "1", "--wait", "500ms"]).err;
    assert!(error.contains("still in progress") && error.contains("the throttle stays in place"), "{error}");
    assert_throttle(&cli, Some("1"), &["0:2", "0:1"]);
    let listed = run(&nodes, &["partition", "reassignments"]);
    assert_eq!([&listed[0]["adding"], &listed[0]["removing"]], [&json!([2]), &json!([1])], "{listed}");
    assert!(listed[0]["bytes_left"].as_u64() >= Some(900_000), "{listed}");
    assert_eq!(run(&nodes, &["partition", "cancel", "--all"])[0]["result"], "canceled");
    assert_eq!(run(&nodes, &["partition", "cancel", "t"])[0]["result"], "no reassignment in progress");
    replicas(&nodes, "t", |assignment| assignment == [[1]]);
    assert_throttle(&cli, None, &[]);

    assert_eq!(reassign(0, &["t:0", "--replicas", "2", "--throttle", "1"]).lines()[1], "t 0 1 2 reassignment started");
    cli.run(1, &["partition", "reassignments", "--wait", "200ms"]);
    assert_eq!(run(&nodes, &["partition", "reassignments", "--throttle", "100000000", "--wait", "50s"]), json!([]));
    replicas(&nodes, "t", |assignment| assignment == [[2]]);
    assert_throttle(&cli, None, &[]);
}

#[test]
fn drain_fails_if_its_reassignments_are_canceled() {
    let (mut nodes, _) = cluster_with_large_topic();
    run(&nodes, &["partition", "reassign", "t", "--replicas", "1,2", "--wait", "50s"]);
    nodes.add();
    agreed_metadata(&nodes);
    let drain = spawn(&nodes, &["node", "drain", "2", "--throttle", "1", "--timeout", "50s"]);
    eventually("the reassignment has started", || match run(&nodes, &["partition", "reassignments"]) {
        listed if listed[0]["adding"] == json!([3]) => Ok(()),
        listed => Err(listed.to_string()),
    });
    assert_eq!(run(&nodes, &["partition", "cancel", "--all"])[0]["result"], "canceled");
    let output = drain.wait_with_output().expect("waiting for the process should succeed");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("1 replicas that another node could host"), "{output:?}");
}

#[test]
fn balance_fails_if_a_node_does_not_report_whether_it_is_drained() {
    let nodes = Nodes::start(3, &["broker.session.timeout.ms=120000"]);
    run(&nodes, &["node", "drain", "3"]);
    nodes.pause(3);
    let cli = Cli::for_address(nodes.address(1).to_string());
    let settings = cli.file("client.properties", "request.timeout.ms=5000\nsocket.connection.setup.timeout.ms=5000");
    let error = cli.run(1, &["balance", "--dry-run", "--command-config", &settings]).err;
    nodes.resume(3);
    assert!(error.contains(&nodes.address(3).to_string()), "{error}");
}

#[test]
fn kafka_tool_generates_executes_verifies_and_cancels() {
    let (nodes, cli) = cluster_with_large_topic();
    let tool = |code, args: &[&str]| cli.tool(code, "kafka-reassign-partitions.sh", args, "").out;
    let topics = cli.file("topics.json", r#"{"topics": [{"topic": "t"}]}"#);
    let generated = tool(0, &["--generate", "--topics-to-move-json-file", &topics, "--broker-list", "2"]);
    let lines: Vec<_> = generated.lines().collect();
    let proposed = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[2],"log_dirs":["any"]}]}"#;
    assert_eq!(lines[3..], ["Proposed partition reassignment configuration", proposed]);
    let (plan, rollback) = (cli.file("plan.json", proposed), cli.file("rollback.json", lines[1]));
    let with = |file: &str, code, args: &[&str]| tool(code, &[&["--reassignment-json-file", file], args].concat());

    let started = with(&plan, 0, &["--execute", "--throttle", "1"]);
    assert!(started.ends_with("set to 1 B/s\nSuccessfully started partition reassignment for t-0\n"), "{started}");
    assert_eq!(tool(0, &["--list"]), "Current partition reassignments:\nt-0: replicas: 2,1. adding: 2. removing: 1.\n");
    assert!(with(&plan, 1, &["--execute"]).starts_with("Cannot execute because there is an existing"));
    assert!(with(&plan, 0, &["--verify"]).ends_with("t-0 is still in progress.\n\n"));
    let canceled = with(&plan, 0, &["--cancel", "--preserve-throttles"]);
    assert!(canceled.starts_with("Successfully cancelled partition reassignment for: t-0\n"), "{canceled}");
    assert_throttle(&cli, Some("1"), &["0:2", "0:1"]);
    assert!(with(&plan, 0, &["--verify"]).contains("but replica set is 1 rather than 2."));
    assert_throttle(&cli, None, &[]);

    with(&plan, 0, &["--execute", "--throttle", "1"]);
    with(&plan, 0, &["--execute", "--additional", "--throttle", "100000000"]);
    replicas(&nodes, "t", |assignment| assignment == [[2]]);
    assert!(with(&rollback, 0, &["--execute"]).contains("Successfully started moving log directory"));
    let verified = eventually("the rollback completes", || match with(&rollback, 0, &["--verify"]) {
        output if output.contains("Clearing") => Ok(output),
        output => Err(output),
    });
    assert!(
        verified.contains("t-0 is completed.\nReassignment of replica t-0-1 completed successfully."),
        "{verified}"
    );
    assert_throttle(&cli, None, &[]);

    let entry = |topic: &str, index: i32, ids: Value| json!({ "topic": topic, "partition": index, "replicas": ids });
    for (partitions, expected) in [
        (json!([]), "list cannot be empty"),
        (json!([entry("t", 0, json!([]))]), "replica list cannot be empty"),
        (json!([entry("t", 0, json!([1, 1]))]), "t-0 contains multiple entries for 1"),
        (json!([entry("t", 0, json!([1])), entry("t", 0, json!([2]))]), "duplicate topic partitions: t-0"),
        (json!([entry("t", 0, json!([9]))]), "Unknown broker id 9"),
        (json!([entry("t", 0, json!(["1"]))]), "`replicas` is missing or has the wrong type"),
        (json!([entry("t", 1, json!([1]))]), "Unable to find partition: t-1"),
        (json!([entry("other", 0, json!([1]))]), "Topic other not found."),
        (json!([entry("t", 0, json!([1, 2]))]), "Error reassigning partition(s):\nt-0: "),
    ] {
        let file = cli.file("invalid.json", &json!({ "partitions": partitions }).to_string());
        let output = with(&file, 1, &["--execute", "--disallow-replication-factor-change"]);
        assert!(output.contains(expected), "{output}");
    }
    for flags in [&["--execute"][..], &["--list", "--verify"], &["--list", "--throttle", "1"], &[]] {
        tool(1, flags);
    }
}
