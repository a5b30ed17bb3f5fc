//! Tests of `chronik backup` and `chronik restore` with standalone brokers.

mod directory;
mod incremental;
mod restore;
mod security;
mod staged;

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::cli::harness::Cli;

const FREQUENT_COMPACTION: &str = "log.cleaner.backoff.ms=50";
const RESTORING: &str = "write.state=restoring";

/// Creates a topic as an interrupted restore leaves it, with further flags of `topic create`.
fn create_staged(cli: &Cli, topic: &str, flags: &[&str]) {
    cli.run(0, &[&["topic", "create", topic, "-c", RESTORING, "-c", "retention.ms=-1"], flags].concat());
}

/// Returns the path of the test's backup directory.
fn backup_dir(source: &Cli) -> String {
    source.temp_dir.join("backup").display().to_string()
}

/// Returns the record files of a backup directory, in the order in which they were written.
fn record_files(dir: &str) -> Vec<PathBuf> {
    let entries = |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<_> = entries(&Path::new(dir).join("records")).flat_map(|dir| entries(&dir)).collect();
    files.sort();
    files
}

/// Returns everything that a consumer with this isolation level sees of a topic, in sorted order.
fn contents(cli: &Cli, topic: &str, isolation: &str) -> Vec<String> {
    let format = "%p %o %T %K %k %S %s %h\\n";
    let args = ["consume", topic, "-e", "--from", "beginning", "--isolation-level", isolation, "-f", format];
    let mut lines = cli.run(0, &args).lines();
    lines.sort();
    lines
}

/// Asserts that the target has the source's offsets and committed records, and no other records.
fn assert_restored(source: &Cli, target: &Cli, topic: &str) {
    let (expected, actual) = (contents(source, topic, "read_committed"), contents(target, topic, "read_uncommitted"));
    let shorten = |lines: &[String]| lines.iter().take(20).map(|line| format!("{line:.80}")).collect::<Vec<_>>();
    assert!(expected == actual, "{topic}: expected {:?}, found {:?}", shorten(&expected), shorten(&actual));
    assert_eq!(target.json(0, &["topic", "offsets", topic]), source.json(0, &["topic", "offsets", topic]), "{topic}");
}

/// Starts a broker with a topic whose records and tombstones are compacted as soon as a later batch follows them.
fn broker_with_compacted_topic(topic: &str) -> Cli {
    let cli = Cli::start_with(&[FREQUENT_COMPACTION]);
    let configs = ["cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0", "delete.retention.ms=1"];
    cli.run(0, &[&["topic", "create", topic][..], &configs.map(|config| ["-c", config]).concat()].concat());
    cli
}

/// Restores the latest generation into a new broker, without the quotas that [`throttle`] has set.
fn restore_into_new_broker(dir: &str) -> Cli {
    let target = Cli::start_with(&[FREQUENT_COMPACTION]);
    target.run(0, &["restore", dir, "--skip", "quotas"]);
    target
}

/// Returns the offset and value of each record of a topic with one partition.
fn values(cli: &Cli, topic: &str) -> Vec<String> {
    cli.run(0, &["consume", topic, "-e", "--from", "beginning", "-f", "%o %s\\n"]).lines()
}

/// Produces 6 MB, which needs more than one request of a backup or a restore.
fn produce_bulk(cli: &Cli, topic: &str) {
    let lines: String = (0..600).map(|number| format!("{number:010000}\n")).collect();
    cli.run_with_input(0, &["produce", topic], &lines);
}

/// Sets or removes a quota that makes the transfer of [`produce_bulk`]'s records take far longer than a test's steps.
fn throttle(cli: &Cli, quota: &str, is_on: bool) {
    let (action, value) = if is_on { ("set", format!("{quota}=150000")) } else { ("unset", quota.to_owned()) };
    cli.run(0, &["quota", action, "--default-client-id", &value]);
}

fn has_warning(summary: &Value, text: &str) -> bool {
    let warnings = summary["warnings"].as_array().expect("the summary should list warnings");
    warnings.iter().any(|warning| warning.as_str().is_some_and(|warning| warning.contains(text)))
}
