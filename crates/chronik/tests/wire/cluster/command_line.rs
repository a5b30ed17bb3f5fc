//! Tests `chronik produce`, `consume` and `perf` while a node and the partitions that it leads are unavailable.

use std::io::Write;
use std::process::{Child, Output, Stdio};

use crate::support::broker;
use crate::support::requests::NewTopic;

use crate::cluster::client::*;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const TOPIC: &str = "t";
const FORMAT: &str = "%p %k %s\\n";
const KEYS: usize = 30;

/// Starts `chronik ARGS` against all nodes, with piped standard streams.
pub fn spawn(nodes: &Nodes, args: &[&str]) -> Child {
    spawn_at(&nodes.peers(), args)
}

fn spawn_at(bootstrap: &str, args: &[&str]) -> Child {
    let mut command = broker::command();
    command.args(args).args(["--bootstrap", bootstrap]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("chronik should launch")
}

/// Runs `chronik ARGS`, asserts that it exits with `code`, and returns its standard output and standard error.
pub fn run(nodes: &Nodes, code: i32, args: &[&str], input: &str) -> (String, String) {
    let mut child = spawn(nodes, args);
    child
        .stdin
        .take()
        .expect("stream should be piped")
        .write_all(input.as_bytes())
        .expect("command should read its input");
    let Output { status, stdout, stderr } = child.wait_with_output().expect("waiting for the process should succeed");
    let text = |bytes| String::from_utf8(bytes).expect("text should be UTF-8");
    let output = (text(stdout), text(stderr));
    assert_eq!(status.code(), Some(code), "{args:?}: {output:?}");
    output
}

/// Returns one input line for each of [`KEYS`] keys, which spread over all partitions.
fn lines(value: &str) -> String {
    (0..KEYS).map(|key| format!("{key}:{value}\n")).collect()
}

/// Consumes the topics to their end. Returns the sorted `partition key value` lines and the standard error.
fn read(nodes: &Nodes, code: i32, topics: &[&str]) -> (Vec<String>, String) {
    let args = [&["consume", "-e", "-f", FORMAT], topics].concat();
    let (out, err) = run(nodes, code, &args, "");
    (sorted(out.lines().map(str::to_owned).collect()), err)
}

fn sorted(mut records: Vec<String>) -> Vec<String> {
    records.sort_unstable();
    records
}

/// Returns the index and the leader of the topic's first partition.
fn first_leader(nodes: &Nodes) -> (i32, i32) {
    let topic = agreed_metadata(nodes).topics.into_iter().find(|topic| topic.name.as_deref() == Some(TOPIC));
    let (_, partition, leader, _) = topic.expect("topic should be listed").partitions[0];
    (partition, leader)
}

#[test]
fn other_partitions_stay_usable_while_a_leader_is_down() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    create(nodes.address(1), &NewTopic::new(TOPIC, 3));
    run(&nodes, 0, &["produce", TOPIC, "-K", ":"], &lines("before"));
    let (before, _) = read(&nodes, 0, &[TOPIC]);
    assert_eq!(before.len(), KEYS);
    let (missing, leader) = first_leader(&nodes);
    let available: Vec<String> = before.iter().filter(|r| !r.starts_with(&format!("{missing} "))).cloned().collect();
    assert!(!available.is_empty() && available.len() < KEYS, "{before:?}");
    nodes.kill(leader);

    let (records, error) = read(&nodes, 1, &[TOPIC]);
    assert_eq!(records, available);
    assert!(error.contains(&format!("{TOPIC} partition {missing}: ")) && error.lines().count() == 1, "{error}");
    let (_, error) = run(&nodes, 1, &["produce", TOPIC, "-p", &missing.to_string(), "--timeout", "1s"], "lost\n");
    assert!(error.contains(&format!("1 records for partition {missing} were not acknowledged")), "{error}");

    // Records for the unavailable partition wait without blocking the other partitions.
    let mut producer = spawn(&nodes, &["produce", TOPIC, "-K", ":", "--timeout", "2m"]);
    let reader = spawn(&nodes, &["consume", TOPIC, "-f", FORMAT, "-c", &(3 * KEYS).to_string()]);
    let mut input = producer.stdin.take().expect("stream should be piped");
    let online: Vec<String> = (0..3).filter(|p| *p != missing).map(|p| format!("{TOPIC}:{p}")).collect();
    let online: Vec<&str> = online.iter().map(String::as_str).collect();
    for round in 2..=3 {
        input.write_all(lines("after").as_bytes()).expect("producer should read its input");
        eventually("the records for the available partitions arrive", || {
            let count = read(&nodes, 0, &online).0.len();
            if count == round * available.len() { Ok(()) } else { Err(format!("{count} records")) }
        });
    }
    nodes.start_all();
    drop(input);
    assert!(producer.wait().expect("waiting for the process should succeed").success());
    let output = reader.wait_with_output().expect("waiting for the process should succeed");
    let records = String::from_utf8(output.stdout).expect("text should be UTF-8").lines().map(str::to_owned).collect();
    let after = before.iter().map(|record| record.replace("before", "after"));
    let all = before.iter().cloned().chain(after.clone()).chain(after).collect();
    assert_eq!(
        sorted(records),
        sorted(all),
        "each record must arrive once, in the same partition as earlier records with its key"
    );
}

/// Each node is killed in turn, which covers the loss of both the partition leader and the controller. The client's
/// only bootstrap address is the killed node.
#[test]
fn perf_e2e_survives_the_loss_of_any_node() {
    let mut nodes = Nodes::start(3, &[]);
    run(&nodes, 0, &["topic", "create", TOPIC], "");
    for id in nodes.ids() {
        let mut perf = spawn_at(&nodes.address(id).to_string(), &["perf", "e2e", TOPIC, "-n", "3000"]);
        run(&nodes, 0, &["consume", TOPIC, "--from", "beginning", "-c", &(3_000 * (id - 1) + 1).to_string()], "");
        assert!(
            perf.try_wait().expect("waiting for the process should succeed").is_none(),
            "perf e2e finished before the node was killed"
        );
        nodes.kill(id);
        let output = perf.wait_with_output().expect("waiting for the process should succeed");
        assert!(output.status.success(), "without node {id}: {output:?}");
        nodes.start_all();
    }
}
