//! Tests `chronik backup` and `chronik restore` while partition leaders fail.

use crate::cluster::client::{agreed_metadata, eventually};
use crate::cluster::command_line::{run, spawn};
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};
use crate::support::broker::create_temp_dir;

/// Runs a command that `quota` slows down, and kills the leader of topic `t` when `has_started` returns true.
fn run_through_failover(nodes: &mut Nodes, args: &[&str], quota: &str, has_started: &dyn Fn(&Nodes) -> bool) {
    run(nodes, 0, &["quota", "set", "--default-client-id", &format!("{quota}=150000")], "");
    let mut command = spawn(nodes, args);
    eventually("the command copies records", || has_started(nodes).then_some(()).ok_or_else(String::new));
    let (described, _) = run(nodes, 0, &["topic", "describe", "t", "--output", "json"], "");
    let leader =
        described.lines().find_map(|line| line.trim().strip_prefix("\"leader\": ")).expect("a leader is listed");
    let leader = leader.trim_end_matches(',').parse().expect("the leader is a number");
    assert!(command.try_wait().expect("the command can be polled").is_none(), "the command ended too early");
    nodes.kill(leader);
    nodes.start_one(leader);
    run(nodes, 0, &["quota", "unset", "--default-client-id", quota], "");
    let output = command.wait_with_output().expect("waiting for the process should succeed");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn backup_and_restore_continue_on_the_next_leader() {
    let temp_dir = create_temp_dir().expect("temporary directory should be created");
    let dir = temp_dir.to_str().expect("path should be UTF-8");
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    run(&nodes, 0, &["topic", "create", "t", "-r", "3", "-c", "min.insync.replicas=2"], "");
    let lines: Vec<String> = (0..600).map(|number| format!("{number:010000}\n")).collect();
    run(&nodes, 0, &["produce", "t"], &lines.concat());
    run(&nodes, 0, &["topic", "trim", "t", "--to", "150"], "");
    let first_file = temp_dir.join("records/0000000001/00000001.log");
    run_through_failover(&mut nodes, &["backup", dir], "consumer_byte_rate", &|_| first_file.exists());

    run(&nodes, 0, &["topic", "delete", "t"], "");
    agreed_metadata(&nodes);
    let has_records = |nodes: &Nodes| {
        let size = |id| std::fs::metadata(nodes.log_dir(id, "t", 0).join("00000000000000000000.log")).map(|m| m.len());
        nodes.ids().all(|id| size(id).is_ok_and(|bytes| bytes > 0))
    };
    eventually("the topic is deleted", || {
        nodes.ids().all(|id| !nodes.has_log(id, "t", 0)).then_some(()).ok_or_else(String::new)
    });
    run_through_failover(&mut nodes, &["restore", dir, "--skip", "quotas"], "producer_byte_rate", &has_records);

    let single = Nodes::start_standalone(&[]);
    assert!(run(&single, 1, &["restore", dir], "").1.contains("needs 3 replicas"));
    run(&single, 0, &["restore", dir, "--replication-factor", "1", "--skip", "quotas"], "");
    let expected: String =
        lines.iter().enumerate().skip(150).map(|(offset, line)| format!("{offset} {line}")).collect();
    for cluster in [&nodes, &single] {
        let (consumed, _) = run(cluster, 0, &["consume", "t", "-e", "--from", "beginning", "-f", "%o %s\\n"], "");
        assert!(consumed == expected, "{} of 450 records, or other records", consumed.lines().count());
    }
    std::fs::remove_dir_all(temp_dir).expect("directory should be removable");
}
