//! Tests the commands that an operator uses on a cluster with failed nodes: leader elections, the quorum, log
//! directories and topic sizes.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

use crate::cli::harness::{Cli, wait_until};
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const ELECTION: &str = "kafka-leader-election.sh";
const QUORUM: &str = "kafka-metadata-quorum.sh";
const LOG_DIRS: &str = "kafka-log-dirs.sh";

/// Creates the topic `t` with a replica assignment such as `1:2,2:3`, and waits until the nodes list it.
fn create_topic(nodes: &Nodes, assignment: &str) -> Cli {
    let cli = Cli::for_address(nodes.peers());
    cli.tool(0, "kafka-topics.sh", &["--create", "--topic", "t", "--replica-assignment", assignment], "");
    for id in nodes.ids() {
        let node = Cli::for_address(nodes.address(id).to_string());
        wait_until("the node lists the topic", || node.json(0, &["topic", "list"])[0]["topic"] == "t");
    }
    cli
}

fn await_partitions(cli: &Cli, what: &str, condition: impl Fn(&Value) -> bool) {
    wait_until(what, || {
        let described = cli.json(0, &["topic", "describe", "t"]);
        described[0]["partitions"].as_array().is_some_and(|partitions| partitions.iter().all(&condition))
    });
}

#[test]
fn leaders_are_elected_by_both_commands() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let cli = create_topic(&nodes, "2:3,2:3");
    let tool = |code, kind, partition| {
        cli.tool(code, ELECTION, &["--election-type", kind, "--topic", "t", "--partition", partition], "")
    };
    cli.run_with_input(0, &["produce", "t", "-p", "0"], "kept\n");
    assert_eq!(cli.run(0, &["partition", "elect"]).out, "no partition needs an election\n");
    nodes.stop(2);
    await_partitions(&cli, "node 3 leads", |p| p["leader"] == 3);
    for flags in [&["--dry-run"][..], &[]] {
        let rows = cli.json(1, &[&["partition", "elect"], flags].concat());
        assert_eq!(rows[1]["error"]["name"], "PREFERRED_LEADER_NOT_AVAILABLE");
    }
    let failed = tool(1, "preferred", "0");
    let expected = "Error completing leader election (PREFERRED) for partition: t-0: \
                    org.apache.kafka.common.errors.PreferredLeaderNotAvailableException: ";
    assert!(failed.out.starts_with(expected) && failed.err == "1 replica(s) could not be elected\n", "{failed:?}");

    nodes.start_one(2);
    await_partitions(&cli, "node 2 is in sync", |p| p["isr"].as_array().map(Vec::len) == Some(2));
    assert_eq!(cli.run(0, &["partition", "elect", "t:0", "--dry-run"]).lines()[1..], ["t 0 3 2 would be elected"]);
    assert_eq!(cli.run(0, &["partition", "elect", "t:0"]).lines()[1..], ["t 0 3 2 elected"]);
    let file = cli.file("election.json", r#"{"partitions":[{"topic":"t","partition":0},{"topic":"t","partition":1}]}"#);
    assert_eq!(
        cli.tool(0, ELECTION, &["--election-type", "PREFERRED", "--path-to-json-file", &file], "").out,
        "Successfully completed leader election (PREFERRED) for partitions t-1\n\
         Valid replica already elected for partitions t-0\n"
    );

    // Node 3 misses a record, and then has the only running replicas.
    nodes.stop(3);
    await_partitions(&cli, "only node 2 is in sync", |p| p["leader"] == 2 && p["isr"] == json!([2]));
    cli.run_with_input(0, &["produce", "t", "-p", "0"], "lost\n");
    nodes.stop(2);
    nodes.start_one(3);
    await_partitions(&cli, "no partition has a leader", |p| p["leader"] == -1 && p["offline"] == json!([2]));
    let unconfirmed = cli.run(1, &["partition", "elect", "--unclean"]);
    assert_eq!(unconfirmed.lines()[1..], ["t 0 - - would be elected", "t 1 - - would be elected"]);
    assert!(unconfirmed.err.contains("repeat the command with --yes"), "{unconfirmed:?}");
    assert_eq!(cli.run(0, &["partition", "elect", "t:0", "--unclean", "--yes"]).lines()[1..], ["t 0 - 3 elected"]);
    assert_eq!(tool(0, "unclean", "1").out, "Successfully completed leader election (UNCLEAN) for partitions t-1\n");
    assert_eq!(cli.run(0, &["consume", "t", "-e"]).out, "kept\n");
}

#[test]
fn invalid_elections_are_rejected() {
    let cli = Cli::start();
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic]);
    let rows = cli.json(1, &["partition", "elect", &topic, &format!("{topic}:7"), "missing"]);
    let results = [&rows[0]["error"]["name"], &rows[1]["result"], &rows[2]["error"]["name"]];
    assert_eq!(results, ["UNKNOWN_TOPIC_OR_PARTITION", "not needed", "UNKNOWN_TOPIC_OR_PARTITION"]);
    cli.run(2, &["partition", "elect", "--yes"]);
    let tool = |args: &[&str]| cli.tool(1, ELECTION, &[&["--election-type", "preferred"], args].concat(), "").err;
    for args in [&[][..], &["--topic", &topic], &["--all-topic-partitions", "--partition", "0"]] {
        tool(args);
    }
    for (contents, expected) in [
        ("", "is empty"),
        ("{}", "is missing \"partitions\" field"),
        (r#"{"partitions":[{"topic":"a"}]}"#, "without a topic or a partition"),
        (r#"{"partitions":[{"topic":"a","partition":0},{"topic":"a","partition":0}]}"#, "duplicate partitions: [a-0]"),
    ] {
        let error = tool(&["--path-to-json-file", &cli.file("election.json", contents)]);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn sizes_are_listed_even_if_a_node_hangs() {
    let nodes = Nodes::start(3, &["broker.session.timeout.ms=60000"]);
    let cli = create_topic(&nodes, "1:2,2:3");
    cli.run_with_input(0, &["produce", "t", "-p", "0"], &"x".repeat(3_000));
    cli.run_with_input(0, &["produce", "t", "-p", "1"], "y");
    let [large, small] = [0, 1].map(|partition| {
        let segment = nodes.log_dir(2, "t", partition).join("00000000000000000000.log");
        segment.metadata().expect("the segment should exist").len()
    });
    let listed = cli.json(0, &["topic", "list"]);
    assert_eq!([&listed[0]["size_bytes"], &listed[0]["disk_usage_bytes"]], [large + small, 2 * (large + small)]);
    let table = cli.run(0, &["topic", "describe", "t"]).lines();
    assert!(table[0].contains("size 3.07 KiB disk usage 6.13 KiB") && table[3].ends_with(" 69 B"), "{table:?}");

    let dirs = cli.tool(0, LOG_DIRS, &["--describe", "--broker-list", "3", "--topic-list", "t"], "").out;
    let dir = nodes.metadata_dir(3).parent().map(|dir| dir.display().to_string());
    let replica = json!({ "partition": "t-1", "size": small, "offsetLag": 0, "isFuture": false });
    let log_dirs = json!([{ "partitions": [replica], "error": null, "logDir": dir }]);
    let expected = json!({ "brokers": [{ "broker": 3, "logDirs": log_dirs }], "version": 1 }).to_string();
    let progress =
        ["Querying brokers for log directories information", "Received log directory information from brokers 3"];
    assert_eq!(dirs.lines().collect::<Vec<_>>(), [progress[0], progress[1], &expected]);
    assert_eq!(
        cli.tool(1, LOG_DIRS, &["--describe", "--broker-list", "1,7"], "").err,
        "ERROR: The given brokers do not exist from --broker-list: 7. Current existent brokers: 1,2,3\n"
    );

    // Without the limit for each node, these timeouts would exceed the time that the harness allows a command.
    let patient = cli.file("client", "socket.connection.setup.timeout.ms=600000\nrequest.timeout.ms=600000");
    nodes.pause(1);
    let described = cli.json(0, &["topic", "describe", "t", "--command-config", &patient]);
    assert_eq!(described[0]["partitions"][0]["replica_bytes"], json!([null, large]));
    assert_eq!([&described[0]["size_bytes"], &described[0]["disk_usage_bytes"]], [&json!(large + small), &Value::Null]);
    assert_eq!(cli.run(0, &["topic", "list", "--command-config", &patient]).lines()[1], "t 2 2 false 3.07 KiB -");
}

#[test]
fn quorum_tool_describes_the_voters_or_the_missing_majority() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let cli = Cli::for_address(nodes.peers());
    let describe = |code, flags: &[&str]| cli.tool(code, QUORUM, &[&["describe"], flags].concat(), "");
    let cluster = cli.json(0, &["ready"]);
    wait_until("all nodes are voters", || describe(0, &["--replication"]).out.matches("Follower").count() == 2);
    let status = describe(0, &["--status"]).out;
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(&format!("{name:<24}"))).expect(name);
    assert_eq!(
        (field("ClusterId:"), field("CurrentObservers:")),
        (cluster["cluster_id"].as_str().unwrap_or_default(), "[]")
    );
    let voters: Value = serde_json::from_str(field("CurrentVoters:")).expect("the voters should be JSON");
    let first = voters.as_array().into_iter().flatten().find(|voter| voter["id"] == 1).expect("node 1 should vote");
    assert_eq!(first["endpoints"], json!([format!("PLAINTEXT://{}", nodes.address(1))]));
    let rows = describe(0, &["--replication", "--human-readable"]).lines();
    assert_eq!(rows[0], "NodeId DirectoryId LogEndOffset Lag LastFetchTimestamp LastCaughtUpTimestamp Status");
    assert!(
        rows[1].starts_with(&format!("{} ", field("LeaderId:"))) && rows[1].ends_with(" ms ago Leader"),
        "{rows:?}"
    );

    assert!(describe(1, &[]).err.starts_with("One of --status or --replication must be specified"));
    assert!(describe(1, &["--status", "--human-readable"]).err.contains("only supported along with --replication"));
    assert!(cli.tool(1, QUORUM, &["add-controller"], "").err.contains("Chronik adds voters automatically"));
    assert!(
        cli.tool(1, QUORUM, &["remove-controller", "-i", "2", "-d", "x"], "").err.contains("chronik node remove 2")
    );
    let controller = ["--bootstrap-controller", &cli.bootstrap, "describe", "--status"];
    assert!(cli.tool_plain(1, QUORUM, &controller).err.contains("MismatchedEndpointTypeException"));

    let leader: i32 = field("LeaderId:").parse().expect("the leader should be a number");
    [leader, leader % 3 + 1].into_iter().for_each(|id| nodes.kill(id));
    assert!(describe(1, &["--status"]).err.contains("no active controller is available"));
    assert!(cli.run(1, &["partition", "elect"]).err.contains("no active controller is available"));
}

/// A controller listener does not serve Metadata, so a proxy records the requests of the tool.
#[test]
fn quorum_tool_sends_only_controller_requests_to_a_controller() {
    const API_VERSIONS: u8 = 18;
    const DESCRIBE_QUORUM: u8 = 55;
    const DESCRIBE_CLUSTER: u8 = 60;
    fn read_frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
        let mut size = [0; 4];
        stream.read_exact(&mut size).ok()?;
        let mut body = vec![0; u32::from_be_bytes(size) as usize];
        stream.read_exact(&mut body).ok()?;
        Some([&size[..], &body].concat())
    }
    let cli = Cli::start();
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let address = proxy.local_addr().expect("the port should be bound").to_string();
    let mut broker = TcpStream::connect(&cli.bootstrap).expect("the broker should accept connections");
    let recorder = std::thread::spawn(move || {
        let (mut tool, mut api_keys) = (proxy.accept().expect("the tool should connect").0, Vec::new());
        while let Some(mut request) = read_frame(&mut tool) {
            api_keys.push(request[5]);
            if request[5] == DESCRIBE_CLUSTER {
                // The endpoint type precedes `include_fenced_brokers` and the tagged fields. The broker serves type 1.
                let at = request.len() - 3;
                assert_eq!(std::mem::replace(&mut request[at], 1), 2);
            }
            broker.write_all(&request).expect("the request should be forwarded");
            let response = read_frame(&mut broker).expect("the broker should respond");
            tool.write_all(&response).expect("the response should be forwarded");
        }
        api_keys
    });
    let status = cli.tool_plain(0, QUORUM, &["--bootstrap-controller", &address, "describe", "--status"]).lines();
    assert_eq!(status[1], "LeaderId: 1");
    assert_eq!(recorder.join().expect("the proxy should finish"), [API_VERSIONS, DESCRIBE_CLUSTER, DESCRIBE_QUORUM]);
}
