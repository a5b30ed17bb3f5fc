//! Tests that a command with several steps changes nothing if one of them is invalid, so that it is safe to repeat.

use serde_json::Value;

use crate::cli::harness::{Cli, wait_until};
use crate::cli::users::{SASL, client_config};
use crate::support::broker::Broker;

/// Returns the committed offsets in the output of `group describe`.
fn committed(described: &Value) -> Vec<i64> {
    let offsets = described[0]["offsets"].as_array().expect("the output should list offsets");
    offsets.iter().filter_map(|row| row["current_offset"].as_i64()).collect()
}

#[test]
fn failed_offset_reset_moves_no_partition() {
    let cli = Cli::start();
    let topic = cli.name("t");
    let group = cli.name("g");
    let first = format!("{topic}:0");
    cli.run(0, &["topic", "create", &topic, "-p", "2"]);
    cli.run_with_input(0, &["produce", &topic, "-p", "0"], "a\nb\nc\nd\ne\nf\n");
    cli.run(0, &["group", "reset", &group, "--topic", &first, "--to", "1"]);
    let offsets = || committed(&cli.json(0, &["group", "describe", &group]));
    let shift = |code: i32, other: &str| {
        cli.run(code, &["group", "reset", &group, "--shift-by", "2", "--topic", &first, "--topic", other])
    };

    // A partition without a committed offset, an unknown partition and an unknown topic.
    for other in [topic.clone(), format!("{topic}:7"), cli.name("missing")] {
        let failed = shift(1, &other);
        assert!(failed.out.is_empty() && failed.err.contains("no offset was reset"), "{failed:?}");
        assert_eq!(offsets(), [1], "{other}");
    }
    let flags = ["--reset-offsets", "--group", &group, "--topic", &topic, "--shift-by", "2", "--execute"];
    cli.tool(1, "kafka-consumer-groups.sh", &flags, "");
    assert_eq!(offsets(), [1]);

    shift(0, &first);
    assert_eq!(offsets(), [3], "a partition that is selected twice should move once");
}

#[test]
fn offset_reset_needs_read_permission_on_every_topic() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [&SASL[..], &[authorizer, "super.users=User:admin"]].concat();
    let broker = Broker::start_with(&settings).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let run = |(user, password): (&str, &str), code: i32, line: &str, input: &str| {
        let file = client_config(&cli, "SCRAM-SHA-256", user, password);
        let args: Vec<&str> = line.split(' ').chain(["--command-config", file.as_str()]).collect();
        cli.run_with_input(code, &args, input)
    };
    let admin = ("admin", "4dm1n-pw");
    let ann = ("ann", "secret");
    run(admin, 0, "user add ann", "secret\n");
    run(admin, 0, "topic create a b -p 1", "");
    run(admin, 0, "produce a", "x\ny\n");
    run(admin, 0, "group reset g --topic a --topic b --to earliest", "");
    for acl in ["read --group g", "read --topic a", "describe --topic b"] {
        run(admin, 0, &format!("acl add {acl} --allow ann"), "");
    }

    let denied = run(ann, 1, "group reset g --shift-by 1", "");
    assert!(denied.err.contains("Read permission on topic b"), "{denied:?}");
    run(admin, 0, "acl add read --topic b --allow ann", "");
    run(ann, 0, "group reset g --shift-by 1", "");
    assert_eq!(committed(&run(ann, 0, "group describe g --output json", "").json()), [1, 0]);
}

#[test]
fn topic_is_altered_only_if_every_change_is_valid() {
    let cli = Cli::start();
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic, "-p", "2", "-c", "retention.ms=1000"]);
    let alter = |code: i32, flags: &[&str]| cli.run(code, &[&["topic", "alter", &topic], flags].concat());
    let has = |partitions: usize, retention_ms: &str| {
        let described = cli.json(0, &["topic", "describe", &topic]);
        described[0]["partitions"].as_array().map(Vec::len) == Some(partitions)
            && described[0]["configs"]["retention.ms"] == retention_ms
    };
    for flags in [["-p", "3", "-r", "9"], ["-p", "1", "-c", "retention.ms=5"], ["-p", "3", "-c", "unknown=5"]] {
        alter(1, &flags);
        assert!(has(2, "1000"), "{flags:?}");
    }
    for _ in 0..2 {
        alter(0, &["-p", "3", "-r", "1", "-c", "retention.ms=5"]);
        wait_until("the topic is altered", || has(3, "5"));
    }
}

#[test]
fn invalid_quota_leaves_the_credential_in_place() {
    let broker = Broker::start_with(&SASL).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let admin = client_config(&cli, "SCRAM-SHA-256", "admin", "4dm1n-pw");
    cli.run_with_input(0, &["user", "add", "ann", "--command-config", &admin], "secret\n");
    let delete = ["--command-config", &admin, "--alter", "--user", "ann", "--delete-config", "SCRAM-SHA-256"];
    // The last command would fail if an earlier one had deleted the credential.
    for (code, quota) in [(1, "producer_byte_rate=fast"), (1, "unknown=1"), (0, "producer_byte_rate=1024")] {
        cli.tool(code, "kafka-configs.sh", &[&delete[..], &["--add-config", quota]].concat(), "");
    }
}
