//! Tests of `chronik cluster`, `doctor`, `ready` and `perf`, and of error handling common to all commands.

use std::time::Instant;

use crate::support::broker::Broker;
use serde_json::json;

use crate::cli::harness::Cli;

#[test]
fn cluster_commands_report_a_healthy_cluster() {
    let cli = Cli::start();
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic, "-p", "3"]);
    let status = cli.json(0, &["cluster", "status"]);
    assert_eq!(status["leaderless_partitions"], 0);
    assert!(status["partitions"].as_i64() >= Some(3));
    assert_eq!(status["brokers"][0]["controller"], true);
    let features = cli.json(0, &["cluster", "features"]);
    let produce = features["apis"].as_array().into_iter().flatten().find(|row| row["api"] == "Produce");
    assert_eq!(produce.map(|row| row["max"].clone()), Some(json!(13)));
    assert_eq!(cli.json(0, &["ready", "--wait", "10s"])["ready"], true);
    let findings = cli.json(0, &["doctor"]);
    assert_eq!(findings.as_array().map(Vec::len), Some(3));
    assert!(status["brokers"][0]["free_bytes"].as_i64() > Some(0), "{status}");
}

#[test]
fn low_disk_space_fails_status_and_doctor() {
    const HUGE_BYTES: &str = "9000000000000000000";
    let cli = Cli::start();
    let min_free = format!("log.dirs.min.free.bytes={HUGE_BYTES}");
    // The test is skipped on Apache Kafka, which has no `log.dirs.min.free.bytes` setting.
    if cli.broker.is_none() {
        return;
    }
    cli.run(0, &["cluster", "status"]);
    cli.run(0, &["config", "set", "--all-brokers", &min_free]);
    let status = cli.json(1, &["cluster", "status"]);
    let message = status["brokers"][0]["error"]["message"].as_str().unwrap_or_default();
    assert!(message.contains("rejecting writes because disk space is low"), "{status}");
    let output = cli.run(1, &["cluster", "status"]);
    assert!(output.out.contains("127.0.0.1") && output.err.contains(HUGE_BYTES), "{output:?}");
    assert!(cli.run(1, &["doctor"]).err.contains("rejecting writes because disk space is low"));
}

#[test]
fn doctor_detects_unusable_advertised_address() {
    let unreachable = Cli::without_broker();
    for (advertised, expected) in [
        ("no-such-host.invalid:9092", "cannot be resolved"),
        (&unreachable.bootstrap, "directed to this advertised address and cannot connect"),
    ] {
        let broker = Broker::start_with(&[&format!("advertised.listeners=PLAINTEXT://{advertised}")])
            .expect("broker should start");
        let cli = Cli::for_address(broker.address.to_string());
        let findings = cli.json(1, &["doctor"]);
        assert_eq!(findings[0]["error"], json!(null), "{findings}");
        assert_eq!(findings[1]["address"], *advertised);
        assert!(findings[1]["error"]["message"].as_str().is_some_and(|text| text.contains(expected)), "{findings}");
    }
}

#[test]
fn every_command_fails_if_broker_is_unreachable() {
    let cli = Cli::without_broker();
    for args in [
        &["topic", "list"][..],
        &["topic", "create", "t"],
        &["topic", "delete", "t"],
        &["topic", "offsets"],
        &["partition", "elect"],
        &["group", "lag", "--watch"],
        &["produce", "t"],
        &["consume", "t"],
        &["consume", "t", "-g", "g", "-e"],
        &["group", "list"],
        &["group", "describe", "g"],
        &["group", "lag"],
        &["group", "reset", "g", "--to", "earliest"],
        &["group", "delete", "g"],
        &["config", "describe", "--topic", "t"],
        &["config", "set", "--topic", "t", "retention.ms=1"],
        &["cluster", "status"],
        &["cluster", "features"],
        &["doctor"],
        &["ready"],
        &["perf", "e2e", "t"],
    ] {
        let output = cli.run(1, args);
        assert!(output.err.starts_with("chronik: ") && output.err.contains("refused"), "{args:?}: {output:?}");
        let report = cli.json(1, args);
        assert!(report["error"]["message"].is_string(), "{args:?}: {report}");
    }
}

#[test]
fn ready_fails_after_the_wait_timeout() {
    let cli = Cli::without_broker();
    let started = Instant::now();
    let output = cli.run(1, &["ready", "--wait", "300ms"]);
    assert!(output.err.contains("not ready after"), "{output:?}");
    assert!(started.elapsed().as_millis() >= 200, "`ready` failed without waiting");
    cli.run(2, &["ready", "--wait", "soon"]);
}

#[test]
fn invalid_arguments_exit_with_code_2() {
    let cli = Cli::without_broker();
    for args in [
        &["topic"][..],
        &["topic", "nonsense"],
        &["topic", "create"],
        &["topic", "list", "--no-such-flag"],
        &["topic", "list", "--output", "xml"],
        &["topic", "list", "--bootstrap", "nowhere"],
        &["group", "describe"],
        &["nonsense"],
    ] {
        assert!(!cli.run_plain(2, args).err.is_empty());
    }
    for (contents, expected) in [
        ("security.protocol=TLS\n", "one of PLAINTEXT"),
        ("ssl.truststore.location=x\n", "SSL"),
        ("security.protocol=SASL_SSL\n", "sasl.mechanism"),
    ] {
        let file = cli.file("client.properties", contents);
        let output = cli.run(2, &["topic", "list", "--command-config", &file]);
        assert!(output.err.contains(expected), "{output:?}");
    }
    cli.run(2, &["topic", "list", "--command-config", "/no/such/file"]);
}

#[test]
fn command_config_can_be_read_from_a_pipe() {
    let cli = Cli::without_broker();
    let args = ["topic", "list", "--command-config", "/dev/stdin"];
    let output = cli.run_with_input(2, &args, "security.protocol=TLS\n");
    assert!(output.err.contains("one of PLAINTEXT"), "{output:?}");
}

#[test]
fn command_config_supplies_bootstrap_servers() {
    let cli = Cli::start();
    let file = cli.file(
        "client.properties",
        &format!("bootstrap.servers=PLAINTEXT://{}\nclient.id=x\ngroup.id=g\nfetch.min.bytes=1\n", cli.bootstrap),
    );
    cli.run_plain(0, &["cluster", "status", "--command-config", &file]);
}

#[test]
fn perf_commands_report_throughput_and_latency() {
    let cli = Cli::start();
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic]);
    let sent = cli.json(0, &["perf", "produce", &topic, "-n", "2000", "-s", "100", "-z", "zstd"]);
    assert_eq!((&sent["records"], &sent["bytes"]), (&json!(2000), &json!(200_000)));
    let read = cli.json(0, &["perf", "consume", &topic]);
    assert_eq!((&read["records"], &read["bytes"]), (&json!(2000), &json!(200_000)));
    let end_to_end = cli.json(0, &["perf", "e2e", &topic, "-n", "20"]);
    assert!(end_to_end["latency_p50_ms"].as_f64() > Some(0.0));
    cli.run(1, &["perf", "consume", &topic, "-n", "999999", "--timeout", "1s"]);
    cli.run(2, &["perf", "e2e", &topic, "--acks", "0"]);
}
