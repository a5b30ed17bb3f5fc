//! Tests the lag in seconds and the detection of stuck consumers in `chronik group lag`.

use serde_json::{Value, json};

use crate::cli::harness::{Cli, wait_until};

#[test]
fn lag_in_seconds_is_the_age_of_the_oldest_unread_record() {
    let cli = Cli::start();
    let (topic, slow, fast) = (cli.name("t"), cli.name("slow"), cli.name("fast"));
    cli.run(0, &["topic", "create", &topic, "-p", "2"]);
    // The batches are larger than the lookup fetches per partition, so it needs several requests.
    for (partition, time) in [("0", "-3h"), ("0", "-1h"), ("1", "-4h"), ("1", "-2h")] {
        cli.run_with_input(0, &["produce", &topic, "-p", partition, "--timestamp", time], &"x".repeat(100_000));
    }
    let lag = || {
        let rows = cli.json(0, &["group", "lag", &slow, &fast]);
        [0, 1].map(|row| (rows[row]["lag"].clone(), rows[row]["lag_seconds"].as_i64().map(|seconds| seconds / 3600)))
    };
    for (group, offset) in [(&slow, "0"), (&fast, "1")] {
        cli.run(0, &["group", "reset", group, "--topic", &topic, "--to", offset]);
    }
    assert_eq!(lag(), [(json!(4), Some(4)), (json!(2), Some(2))]);
    cli.run(0, &["topic", "trim", &format!("{topic}:1"), "--all"]);
    assert_eq!(lag(), [(json!(4), Some(3)), (json!(2), Some(1))], "deleted records do not count");
    cli.run(0, &["group", "reset", &fast, "--to", "latest"]);
    assert_eq!(cli.json(0, &["group", "lag", &fast])[0]["lag_seconds"], 0);
}

#[test]
fn watch_names_a_stuck_member() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic]);
    cli.run(0, &["group", "reset", &group, "--topic", &topic, "--to", "earliest"]);
    let args = ["group", "lag", &group, "--watch", "--interval", "200ms", "--stuck-after", "1s"];
    let (watch, table) = (cli.spawn(&[&args[..], &["--output", "json"]].concat()), cli.spawn(&args));
    let latest =
        || watch.out().lines().rev().find_map(|line| serde_json::from_str::<Value>(line).ok()).unwrap_or_default();
    let await_status = |status: &str| wait_until(status, || latest()["groups"][0]["status"] == status);
    await_status("caught up");
    cli.run_with_input(0, &["produce", &topic], "a\n");
    await_status("no consumer");
    let member = cli.spawn(&["consume", &topic, "-g", &group]);
    await_status("caught up");

    member.signal("-STOP");
    cli.run_with_input(0, &["produce", &topic], "b\nc\n");
    await_status("STUCK");
    let stuck = &latest()["stuck"][0];
    let member_id = &cli.json(0, &["group", "describe", &group])[0]["members"][0]["member_id"];
    assert_eq!([&stuck["member"], &stuck["offset"], &stuck["lag_growth"]], [member_id, &json!(1), &json!(2)]);
    let member_id = member_id.as_str().expect("the group should have a member");
    wait_until("the table names the member", || table.out().contains("STUCK") && table.out().contains(member_id));

    member.signal("-CONT");
    wait_until("the member has read the records", || member.out() == "a\nb\nc\n");
    assert_eq!(member.stop("-TERM"), 0);
    await_status("caught up");
    assert_eq!((latest()["stuck"].clone(), watch.stop("-INT")), (json!([]), 0));
}
