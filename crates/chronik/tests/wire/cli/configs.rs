//! Tests of `chronik config` and `chronik quota`.

use crate::support::broker::Broker;
use serde_json::json;

use crate::cli::harness::{Cli, wait_until};

#[test]
fn configs_are_set_shown_and_unset() {
    let cli = Cli::start();
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic]);
    let target = ["--topic", &topic];
    let dry = [&["config", "set", "retention.ms=5", "--dry-run"], &target[..]].concat();
    assert_eq!(cli.json(0, &dry)[0]["result"], "would be set");
    cli.run(0, &[&["config", "set", "retention.ms=6", "cleanup.policy=compact"], &target[..]].concat());
    // Apache Kafka applies a change on its brokers shortly after responding, so the test polls.
    let shows = |key: &'static str, value: &str, source: &str| {
        let described = cli.json(0, &[&["config", "describe", key], &target[..]].concat());
        described[0]["value"] == *value && described[0]["source"] == *source
    };
    wait_until("retention.ms is set", || shows("retention.ms", "6", "DYNAMIC_TOPIC_CONFIG"));
    cli.run(0, &[&["config", "unset", "retention.ms"], &target[..]].concat());
    wait_until("retention.ms is back to its default", || shows("retention.ms", "604800000", "DEFAULT_CONFIG"));
    let all = cli.json(0, &[&["config", "describe", "--all"], &target[..]].concat());
    assert!(all.as_array().is_some_and(|rows| rows.len() > 20), "{all}");

    assert!(cli.run(1, &[&["config", "set", "no.such.key=1"], &target[..]].concat()).err.contains("INVALID_CONFIG"));
    assert_eq!(cli.run(1, &[&["config", "describe", "no.such.key"], &target[..]].concat()).err.lines().count(), 1);
    assert!(cli.run(1, &["config", "describe", "--topic", &cli.name("missing")]).err.contains("UNKNOWN_TOPIC"));
    cli.run(2, &["config", "describe"]);
    cli.run(2, &["config", "describe", "--topic", "a", "--group", "b"]);
    cli.run(2, &[&["config", "set", "novalue"], &target[..]].concat());
}

#[test]
fn broker_config_overrides_cluster_default() {
    let cli = Cli::start();
    let id = cli.json(0, &["cluster", "status"])["brokers"][0]["broker"].to_string();
    let described = cli.json(0, &["config", "describe", "--broker", &id]);
    let keys: Vec<_> = described.as_array().into_iter().flatten().map(|row| row["key"].clone()).collect();
    assert!(keys.contains(&json!("listeners")), "{keys:?}");
    cli.run(0, &["config", "set", "message.max.bytes=2000000", "--all-brokers"]);
    wait_until("the cluster-wide default is set", || {
        let all = cli.json(0, &["config", "describe", "--all-brokers"]);
        let row = all.as_array().into_iter().flatten().find(|row| row["key"] == "message.max.bytes").cloned();
        row.is_some_and(|row| row["value"] == "2000000" && row["source"] == "DYNAMIC_DEFAULT_BROKER_CONFIG")
    });
    // A per-broker value does not change the cluster-wide default.
    cli.run(0, &["config", "set", "message.max.bytes=3000000", "--broker", &id]);
    let value_and_source = |target: &[&str]| {
        let row = cli.json(0, &[&["config", "describe", "message.max.bytes"], target].concat())[0].clone();
        (row["value"].clone(), row["source"].clone())
    };
    let per_broker = (json!("3000000"), json!("DYNAMIC_BROKER_CONFIG"));
    wait_until("the per-broker value is set", || value_and_source(&["--broker", &id]) == per_broker);
    assert_eq!(value_and_source(&["--all-brokers"]), (json!("2000000"), json!("DYNAMIC_DEFAULT_BROKER_CONFIG")));
    cli.run(0, &["config", "unset", "message.max.bytes", "--broker", &id]);
    cli.run(0, &["config", "unset", "message.max.bytes", "--all-brokers"]);
}

/// As in Kafka, the cluster-wide defaults always list `min.insync.replicas`.
#[test]
fn min_insync_replicas_has_cluster_default_at_bootstrap() {
    let cli = Cli::start();
    let described = cli.json(0, &["config", "describe", "min.insync.replicas", "--all-brokers"]);
    assert_eq!((&described[0]["value"], &described[0]["source"]), (&json!("1"), &json!("DEFAULT_CONFIG")));
}

#[test]
fn ignored_config_warns_and_unsupported_security_config_fails() {
    let broker = Broker::start_with(&["num.network.threads=5"]).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let stderr = |output: crate::cli::harness::CommandOutput| output.err;
    let without_effect = "num.io.threads is set but has no effect on this broker";
    let set = cli.run(0, &["config", "set", "num.io.threads=16", "message.max.bytes=2000000", "--all-brokers"]);
    assert_eq!(stderr(set).trim(), format!("chronik: warning: {without_effect}"));
    let add = ["--alter", "--entity-type", "brokers", "--entity-default", "--add-config", "num.io.threads=17"];
    assert!(stderr(cli.tool(0, "kafka-configs.sh", &add, "")).contains(without_effect));
    cli.run(0, &["topic", "create", "t"]);
    assert!(
        stderr(cli.run(0, &["config", "set", "preallocate=true", "--topic", "t"])).contains("preallocate is set but")
    );
    let rejected = stderr(cli.run(1, &["config", "set", "ssl.client.auth=required", "--broker", "1"]));
    assert!(
        rejected.contains("INVALID_REQUEST") && rejected.contains("unsupported or unused security settings"),
        "{rejected}"
    );
}

#[test]
fn rejected_config_does_not_block_later_changes() {
    let cli = Cli::start();
    let id = cli.json(0, &["cluster", "status"])["brokers"][0]["broker"].to_string();
    for (invalid, target) in [
        ("group.consumer.assignment.interval.ms=999999999", &["--all-brokers"][..]),
        ("listeners=rubbish", &["--broker", &id]),
    ] {
        let rejected = cli.run(1, &[&["config", "set", invalid], target].concat()).err;
        assert!(rejected.contains("INVALID_"), "{rejected}");
    }
    cli.run(0, &["config", "set", "message.max.bytes=2000000", "--all-brokers"]);
    wait_until("a later valid change takes effect", || {
        cli.json(0, &["config", "describe", "message.max.bytes", "--broker", &id])[0]["value"] == "2000000"
    });
    cli.run(0, &["config", "unset", "message.max.bytes", "--all-brokers"]);
}

#[test]
fn config_show_reports_origins_without_a_broker() {
    let cli = Cli::without_broker();
    let file = cli.file("server.properties", "log.retention.hours=5\nnum.partitions=4\n");
    let show = ["config", "show", "--origin", "--output", "json", "--config", &file, "--set", "num.partitions=7"];
    let settings = cli.run_plain(0, &show).json();
    let row = |key: &str| settings.as_array().into_iter().flatten().find(|row| row["key"] == *key).cloned().expect(key);
    assert_eq!(row("log.retention.hours")["origin"], json!(format!("{file}, line 1")));
    assert_eq!(row("num.partitions")["value"], "7");
    assert_eq!(row("num.partitions")["origin"], "flag --set num.partitions");
    assert_eq!(row("num.partitions")["overrides"][0], json!(format!("4 ({file}, line 2)")));
    let all = cli.run_plain(0, &["config", "show", "--all", "--output", "json"]).json();
    assert!(all.as_array().is_some_and(|rows| rows.len() > 50));
    cli.run_plain(78, &["config", "show", "--set", "num.partitions=x"]);
    cli.run_plain(78, &["config", "show", "--config", "/no/such/file"]);
}

#[test]
fn quotas_are_set_listed_and_unset() {
    let cli = Cli::start();
    let client = cli.name("client");
    let target = ["--client-id", client.as_str()];
    cli.run(0, &[&["quota", "set"], &target[..], &["producer_byte_rate=1024", "request_percentage=12.5"]].concat());
    let quotas = || {
        let listed = cli.json(0, &[&["quota", "list"], &target[..]].concat());
        let rows = listed.as_array().cloned().unwrap_or_default();
        rows.iter().map(|row| (row["quota"].clone(), row["value"].clone())).collect::<Vec<_>>()
    };
    // Apache Kafka applies a change on its brokers shortly after responding, so the test polls.
    let set = [(json!("producer_byte_rate"), json!(1024.0)), (json!("request_percentage"), json!(12.5))];
    wait_until("both quotas are set", || quotas() == set);
    let rejected = cli.run(1, &[&["quota", "set"], &target[..], &["producer_byte_rate=-1"]].concat());
    assert!(rejected.err.contains("must be greater than 0"), "{rejected:?}");
    cli.run(2, &["quota", "set", "producer_byte_rate=1"]);
    cli.run(2, &[&["quota", "set"], &target[..], &["producer_byte_rate=fast"]].concat());
    let dry_run = cli.run(0, &[&["quota", "unset", "--dry-run"], &target[..], &["producer_byte_rate"]].concat());
    assert!(dry_run.out.contains("would be unset"), "{dry_run:?}");
    cli.run(0, &[&["quota", "unset"], &target[..], &["request_percentage"]].concat());
    wait_until("request_percentage is unset", || quotas() == set[..1]);
    cli.run(0, &[&["quota", "unset"], &target[..], &["producer_byte_rate"]].concat());
}
