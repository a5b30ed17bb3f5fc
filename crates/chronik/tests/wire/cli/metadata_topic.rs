//! Tests `chronik consume __meta`.

use serde_json::{Value, json};

use crate::cli::harness::Cli;

#[test]
fn metadata_records_are_decoded() {
    let cli = Cli::start();
    cli.run(0, &["topic", "create", "orders", "-c", "retention.ms=7000"]);
    let consume = |flags: &[&str]| cli.run(0, &[&["consume", "__meta", "-e"], flags].concat());
    let objects = consume(&["-J", "--from", "-1h"]).out;
    let objects: Vec<Value> = objects.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let find = |kind: &str| objects.iter().find(|object| object["type"] == kind).expect(kind);
    assert_eq!(find("Topic")["record"]["topic_id"], cli.json(0, &["topic", "describe", "orders"])[0]["topic_id"]);
    assert_eq!(
        (&find("Config")["record"]["value"], &find("Config")["offset"]),
        (&json!("7000"), &find("Topic")["offset"])
    );

    let lines = consume(&[]).lines();
    let (offset, fields) = (&find("Topic")["offset"], &find("Topic")["record"]);
    let is_topic =
        |line: &String| line.starts_with(&format!("{offset} 20")) && line.ends_with(&format!("Z Topic {fields}"));
    assert!(lines.iter().any(is_topic), "{lines:?}");
    let entry = consume(&["--from", &offset.to_string(), "-c", "1", "-f", "%s"]).json();
    assert_eq!(&entry[0], find("Topic"));
}
