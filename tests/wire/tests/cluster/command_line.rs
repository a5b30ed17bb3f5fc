//! Chronik's own `produce` and `consume` where a node is away, and with it the partitions that it leads.

use std::io::Write;
use std::process::{Child, Output, Stdio};

use chronik_wire_tests::broker;
use chronik_wire_tests::requests::NewTopic;

use crate::client::*;
use crate::nodes::{Nodes, SHORT_SESSIONS};

const TOPIC: &str = "t";
const FORMAT: &str = "%p %k %s\\n";
const KEYS: usize = 30;

/// `chronik ARGS` with this input.
fn begin(nodes: &Nodes, args: &[&str]) -> Child {
    begin_at(&nodes.peers(), args)
}

fn begin_at(bootstrap: &str, args: &[&str]) -> Child {
    let mut command = broker::command().expect("a binary");
    command.args(args).args(["--bootstrap", bootstrap]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary")
}

/// What it prints, on standard output and standard error. It must end with this code.
pub fn run(nodes: &Nodes, code: i32, args: &[&str], input: &str) -> (String, String) {
    let mut child = begin(nodes, args);
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads all");
    let Output { status, stdout, stderr } = child.wait_with_output().expect("a child");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    let told = (text(stdout), text(stderr));
    assert_eq!(status.code(), Some(code), "{args:?}: {told:?}");
    told
}

/// A line for each of many keys, which belong to all partitions.
fn lines(value: &str) -> String {
    (0..KEYS).map(|key| format!("{key}:{value}\n")).collect()
}

/// The partition, key and value of each record, sorted, and what is told beside them.
fn read(nodes: &Nodes, code: i32, topics: &[&str]) -> (Vec<String>, String) {
    let args = [&["consume", "-e", "-f", FORMAT], topics].concat();
    let (out, err) = run(nodes, code, &args, "");
    (sorted(out.lines().map(str::to_owned).collect()), err)
}

fn sorted(mut records: Vec<String>) -> Vec<String> {
    records.sort_unstable();
    records
}

/// A partition and its leader.
fn first_leader(nodes: &Nodes) -> (i32, i32) {
    let topic = agreed_metadata(nodes).topics.into_iter().find(|topic| topic.name.as_deref() == Some(TOPIC));
    let (_, partition, leader, _) = topic.expect("the topic").partitions[0];
    (partition, leader)
}

#[test]
fn other_partitions_are_written_and_read_while_a_leader_is_away() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    create(nodes.address(1), &NewTopic::new(TOPIC, 3));
    run(&nodes, 0, &["produce", TOPIC, "-K", ":"], &lines("before"));
    let (before, _) = read(&nodes, 0, &[TOPIC]);
    assert_eq!(before.len(), KEYS);
    let (missing, leader) = first_leader(&nodes);
    let others: Vec<String> = before.iter().filter(|r| !r.starts_with(&format!("{missing} "))).cloned().collect();
    assert!(!others.is_empty() && others.len() < KEYS, "{before:?}");
    nodes.kill(leader);

    let (found, told) = read(&nodes, 1, &[TOPIC]);
    assert_eq!(found, others);
    assert!(told.contains(&format!("{TOPIC} partition {missing}: ")) && told.lines().count() == 1, "{told}");
    let (_, told) = run(&nodes, 1, &["produce", TOPIC, "-p", &missing.to_string(), "--timeout", "1s"], "lost\n");
    assert!(told.contains(&format!("1 records for partition {missing} were not acknowledged")), "{told}");

    // What is for the missing partition waits, and nothing else does.
    let mut producer = begin(&nodes, &["produce", TOPIC, "-K", ":", "--timeout", "2m"]);
    let reader = begin(&nodes, &["consume", TOPIC, "-f", FORMAT, "-c", &(3 * KEYS).to_string()]);
    let mut input = producer.stdin.take().expect("a pipe");
    let led: Vec<String> = (0..3).filter(|p| *p != missing).map(|p| format!("{TOPIC}:{p}")).collect();
    let led: Vec<&str> = led.iter().map(String::as_str).collect();
    for round in 2..=3 {
        input.write_all(lines("after").as_bytes()).expect("it reads");
        eventually("the lines for the others are there", || {
            let found = read(&nodes, 0, &led).0.len();
            if found == round * others.len() { Ok(()) } else { Err(format!("{found} records")) }
        });
    }
    nodes.start_all();
    drop(input);
    assert!(producer.wait().expect("a child").success());
    let told = reader.wait_with_output().expect("a child");
    let found = String::from_utf8(told.stdout).expect("text").lines().map(str::to_owned).collect();
    let after = before.iter().map(|record| record.replace("before", "after"));
    let all = before.iter().cloned().chain(after.clone()).chain(after).collect();
    assert_eq!(sorted(found), sorted(all), "every record once, and each key where it was");
}

/// Whichever leads the partition, and whichever is the controller. It was told of the one that goes alone.
#[test]
fn who_measures_while_each_node_goes_sees_no_error() {
    let mut nodes = Nodes::start(3, &[]);
    run(&nodes, 0, &["topic", "create", TOPIC], "");
    for id in nodes.ids() {
        let mut measuring = begin_at(&nodes.address(id).to_string(), &["perf", "e2e", TOPIC, "-n", "3000"]);
        run(&nodes, 0, &["consume", TOPIC, "--from", "beginning", "-c", &(3_000 * (id - 1) + 1).to_string()], "");
        assert!(measuring.try_wait().expect("a child").is_none(), "it was done before");
        nodes.kill(id);
        let told = measuring.wait_with_output().expect("a child");
        assert!(told.status.success(), "without node {id}: {told:?}");
        nodes.start_all();
    }
}
