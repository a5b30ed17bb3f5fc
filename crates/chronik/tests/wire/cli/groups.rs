//! Tests of `chronik group` and of `chronik consume` as a group member.

use crate::support::broker::Broker;
use serde_json::{Value, json};

use crate::cli::harness::{Cli, wait_until};

#[test]
fn group_resumes_from_committed_offsets() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic, "-p", "2"]);
    cli.run_with_input(0, &["produce", &topic, "-p", "0"], "a\nb\nc\n");
    cli.run_with_input(0, &["produce", &topic, "-p", "1"], "d\n");
    let first = cli.run(0, &["consume", &topic, "-g", &group, "-c", "2"]).out;
    let rest = cli.run(0, &["consume", &topic, "-g", &group, "-e"]).out;
    let mut all: Vec<&str> = first.lines().chain(rest.lines()).collect();
    all.sort_unstable();
    assert_eq!(all, ["a", "b", "c", "d"]);
    assert_eq!(cli.run(0, &["consume", &topic, "-g", &group, "-e"]).out, "");

    let listed = cli.json(0, &["group", "list"]);
    assert!(listed.as_array().into_iter().flatten().any(|row| row["group"] == *group && row["state"] == "Empty"));
    cli.run_with_input(0, &["produce", &topic, "-p", "0"], "e\nf\n");
    let described = cli.json(0, &["group", "describe", &group]);
    assert_eq!(described[0]["offsets"][0]["lag"], 2);
    assert_eq!(described[0]["members"], json!([]));
    let lag = cli.json(0, &["group", "lag", &group]);
    assert_eq!((&lag[0]["topic"], &lag[0]["partitions"], &lag[0]["lag"]), (&json!(topic), &json!(2), &json!(2)));
}

#[test]
fn offsets_are_stored_with_offset_commit_acks_none() {
    let broker = Broker::start_with(&["offset.commit.acks=none"]).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let (topic, group) = (cli.name("topic"), cli.name("group"));
    cli.run_with_input(0, &["produce", &topic], "one\ntwo\n");
    cli.run(0, &["consume", &topic, "--group", &group, "--from", "beginning", "--count", "2"]);
    wait_until("the offset is committed", || {
        let described = cli.json(0, &["group", "describe", &group]);
        described[0]["offsets"][0]["current_offset"] == 2
    });
}

#[test]
fn offsets_are_reset_within_the_log() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic, "--timestamp", "1000"], "a\nb\n");
    cli.run_with_input(0, &["produce", &topic, "--timestamp", "2000"], "c\nd\n");
    let reset = |flags: &[&str]| {
        let result = cli.json(0, &[&["group", "reset", &group, "--topic", &topic], flags].concat());
        (result[0]["old_offset"].clone(), result[0]["new_offset"].clone())
    };
    assert_eq!(reset(&["--to", "latest", "--dry-run"]), (json!(null), json!(4)));
    cli.run(1, &["group", "describe", &group]);
    assert_eq!(reset(&["--to", "latest"]), (json!(null), json!(4)));
    assert_eq!(reset(&["--shift-by", "-3"]), (json!(4), json!(1)));
    assert_eq!(reset(&["--to", "1970-01-01T00:00:01.500Z"]), (json!(1), json!(2)));
    assert_eq!(reset(&["--to", "99"]), (json!(2), json!(4)));
    assert_eq!(reset(&["--shift-by", "-99"]), (json!(4), json!(0)));
    assert_eq!(cli.run(0, &["consume", &topic, "-g", &group, "-e"]).out, "a\nb\nc\nd\n");
    // Without `--topic`, the reset applies to all topics with committed offsets.
    assert_eq!(cli.json(0, &["group", "reset", &group, "--to", "earliest"])[0]["new_offset"], 0);

    cli.run(2, &["group", "reset", &group]);
    cli.run(2, &["group", "reset", &group, "--to", "soon"]);
    cli.run(2, &["group", "reset", &group, "--to", "1", "--shift-by", "1"]);
    cli.run(1, &["group", "reset", &group, "--topic", &cli.name("missing"), "--to", "earliest"]);
    cli.run(1, &["group", "reset", &cli.name("new"), "--to", "earliest"]);
}

#[test]
fn groups_and_their_offsets_are_deleted() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\n");
    cli.run(0, &["group", "reset", &group, "--topic", &topic, "--to", "latest"]);
    assert_eq!(cli.json(0, &["group", "delete", &group, "--topic", &topic])[0]["result"], "deleted");
    cli.run(0, &["group", "reset", &group, "--topic", &topic, "--to", "latest"]);
    let results = cli.json(1, &["group", "delete", &group, &cli.name("absent")]);
    assert_eq!(results[0]["result"], "deleted");
    assert_eq!(results[1]["error"]["name"], "GROUP_ID_NOT_FOUND");
    assert!(cli.run(1, &["group", "describe", &group]).err.contains("GROUP_ID_NOT_FOUND"));
    cli.run(1, &["group", "lag", &group]);
}

#[test]
fn consumer_commits_and_leaves_group_on_signal() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\nb\n");
    for (signal, expected) in [("-TERM", "a\nb\n"), ("-INT", "c\n")] {
        let member = cli.spawn(&["consume", &topic, "-g", &group]);
        wait_until("the records are read", || member.out() == expected);
        assert!(cli.run(1, &["group", "reset", &group, "--to", "earliest"]).err.contains("members must leave first"));
        assert!(cli.run(1, &["group", "delete", &group]).err.contains("NON_EMPTY_GROUP"));
        assert_eq!(member.stop(signal), 0);
        let described = cli.json(0, &["group", "describe", &group]);
        assert_eq!((&described[0]["state"], &described[0]["offsets"][0]["lag"]), (&json!("Empty"), &json!(0)));
        cli.run_with_input(0, &["produce", &topic], "c\n");
    }
}

#[test]
fn members_share_partitions_and_take_over() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic, "-p", "2"]);
    let first = cli.spawn(&["consume", &topic, "-g", &group]);
    let second = cli.spawn(&["consume", &topic, "-g", &group]);
    wait_until("each member is assigned one partition", || {
        let listed = cli.run_with_input(0, &["group", "list", "--output", "json"], "").json();
        if !listed.as_array().into_iter().flatten().any(|row| row["group"] == *group) {
            return false;
        }
        let described = cli.json(0, &["group", "describe", &group]);
        let members = described[0]["members"].as_array().cloned().unwrap_or_default();
        members.len() == 2 && members.iter().all(|m| m["assignment"].as_array().map(Vec::len) == Some(1))
    });
    for partition in ["0", "1"] {
        cli.run_with_input(0, &["produce", &topic, "-p", partition], partition);
    }
    wait_until("each member has read its partition", || first.out().len() == 2 && second.out().len() == 2);
    assert_ne!(first.out(), second.out());
    assert_eq!(second.stop("-TERM"), 0);
    for partition in ["0", "1"] {
        cli.run_with_input(0, &["produce", &topic, "-p", partition], "later");
    }
    wait_until("the first member has read both partitions", || first.out().matches("later").count() == 2);
    assert_eq!(first.stop("-TERM"), 0);
}

#[test]
fn group_picks_up_new_topics_and_partitions() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    let member = cli.spawn(&["consume", &topic, "-g", &group]);
    wait_until("the consumer has joined the group", || group_state(&cli, &group) == (json!("Stable"), 1));
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\n");
    wait_until("the new topic is read", || member.out() == "a\n");
    cli.run(0, &["topic", "alter", &topic, "-p", "2"]);
    cli.run_with_input(0, &["produce", &topic, "-p", "1"], "b\n");
    wait_until("the new partition is read", || member.out() == "a\nb\n");
    assert_eq!(member.stop("-TERM"), 0);
}

#[test]
fn consumer_leaves_group_on_signal_during_rebalance() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic]);
    let stuck = cli.spawn(&["consume", &topic, "-g", &group]);
    wait_until("the first consumer has joined the group", || group_state(&cli, &group) == (json!("Stable"), 1));
    stuck.signal("-STOP");
    let waiting = cli.spawn(&["consume", &topic, "-g", &group]);
    wait_until("the rebalance is waiting for the stopped member", || {
        group_state(&cli, &group) == (json!("PreparingRebalance"), 2)
    });
    assert_eq!(waiting.stop("-TERM"), 0);
    assert_eq!(group_state(&cli, &group).1, 1, "the second consumer did not leave the group");
}

/// Returns the group's state and member count, or (null, 0) if the group does not exist.
fn group_state(cli: &Cli, group: &str) -> (Value, usize) {
    let listed = cli.json(0, &["group", "list"]);
    if !listed.as_array().into_iter().flatten().any(|row| row["group"] == *group) {
        return (Value::Null, 0);
    }
    let described = cli.json(0, &["group", "describe", group]);
    (described[0]["state"].clone(), described[0]["members"].as_array().map_or(0, Vec::len))
}
