//! Tests of backups that follow an earlier one in the same directory.

use std::process::Command;

use serde_json::json;

use super::*;
use crate::cli::harness::wait_until;

#[test]
fn later_backups_copy_only_new_records_and_keep_earlier_generations() {
    let source = Cli::start();
    let (dir, topics) = (backup_dir(&source), ["deleted", "expired", "grown", "recreated", "trimmed"]);
    for topic in topics {
        source.run_with_input(0, &["produce", topic], "a\nb\n");
    }
    let backup = |flags: &[&str]| {
        let summary = source.json(0, &[&["backup", &dir], flags].concat());
        let copied = summary["topics"].as_array().unwrap().iter().map(|topic| topic["new_records"].clone());
        (copied.collect::<Value>(), summary)
    };
    assert_eq!(backup(&[]).0, json!([2, 2, 2, 2, 2]));
    let first_files = record_files(&dir);
    assert_eq!(backup(&[]).0, json!([0, 0, 0, 0, 0]));
    assert_eq!(record_files(&dir), first_files);

    source.run(0, &["topic", "delete", "deleted", "recreated"]);
    source.run(0, &["topic", "alter", "grown", "-p", "2"]);
    for topic in &topics[1..] {
        source.run_with_input(0, &["produce", topic, "-p", "0"], "c\nd\ne\n");
    }
    source.run_with_input(0, &["produce", "grown", "-p", "1"], "f\n");
    source.run(0, &["topic", "trim", "expired", "--to", "4"]);
    source.run(0, &["topic", "trim", "trimmed", "--to", "1"]);
    let (copied, summary) = backup(&[]);
    assert_eq!(copied, json!([1, 4, 3, 3]));
    assert!(has_warning(&summary, "offsets 2 to 3 of expired-0 were deleted"), "{summary}");
    assert!(has_warning(&summary, "that generation 2 has") && has_warning(&summary, ": deleted, recreated"));

    let target = restore_into_new_broker(&dir);
    topics[1..].iter().for_each(|topic| assert_restored(&source, &target, topic));
    target.run(1, &["topic", "describe", "deleted"]);
    target.run(0, &["restore", &dir, "--generation", "2", "--topic", "deleted"]);
    assert_eq!(values(&target, "deleted"), ["0 a", "1 b"]);
    assert!(target.run(1, &["backup", &dir]).err.contains("is a backup of cluster"));

    backup(&["--keep", "2"]);
    let listed = source.run_plain(0, &["backup", &dir, "--verify", "--output", "json"]).json();
    assert_eq!((&listed[0]["generation"], &listed[1]["generation"], &listed[2]), (&json!(3), &json!(4), &Value::Null));
    // Only `grown` and `trimmed` still need their first file.
    assert_eq!(first_files.iter().map(|file| file.exists()).collect::<Vec<_>>(), [false, false, true, false, true]);
    assert_eq!(backup(&["--full", "--topic", "grown"]).0, json!([6]));
    assert!(has_warning(&target.json(0, &["restore", &dir, "--dry-run"]), "only these topics: grown"));
    assert!(source.run(1, &["backup", &dir, "--topic", "typo"]).err.contains("topic typo does not exist"));
}

#[test]
fn key_stays_deleted_if_its_tombstone_was_removed_between_two_backups() {
    let source = broker_with_compacted_topic("t");
    let produce = |input| source.run_with_input(0, &["produce", "t", "-K", ":", "-Z"], input);
    produce("deleted:1\n");
    produce("kept:1\n");
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    produce("deleted:\n");
    wait_until("the tombstone is removed", || {
        produce("other:1\n");
        !source.run(0, &["consume", "t", "-e", "--from", "beginning", "-f", "%k"]).out.contains("deleted")
    });
    source.run(0, &["config", "set", "--topic", "t", "min.compaction.lag.ms=3600000"]);
    source.run(0, &["backup", &dir]);
    let restored = values(&restore_into_new_broker(&dir), "t");
    assert_eq!(restored[0], "1 1", "the deleted key had offset 0");
}

#[test]
fn key_is_not_lost_if_it_is_overwritten_and_compacted_during_the_backup() {
    let source = broker_with_compacted_topic("t");
    let produce = |input: &str| source.run_with_input(0, &["produce", "t", "-K", ":"], input);
    produce(&(0..600).map(|key| format!("{key}:{key:010000}\n")).collect::<String>());
    throttle(&source, "consumer_byte_rate", true);
    let dir = backup_dir(&source);
    let backup = source.spawn(&["backup", &dir]);
    wait_until("the backup writes records", || !record_files(&dir).is_empty());
    backup.signal("-STOP");
    throttle(&source, "consumer_byte_rate", false);
    produce("598:new\n");
    produce("last:1\n");
    let next_offset = || source.run(0, &["consume", "t", "-o", "598", "-c", "1", "-f", "%o"]).out;
    wait_until("the old value is compacted away", || next_offset() == "599");
    assert_eq!(backup.stop("-CONT"), 0);
    assert_restored(&source, &restore_into_new_broker(&dir), "t");
}

/// Replaces a broker's log with a copy of an earlier state, as a rollback of its disk does.
#[test]
fn log_that_lost_its_end_is_copied_again() {
    let owner = Cli::without_broker();
    let (dir, data, snapshot) = (backup_dir(&owner), owner.temp_dir.join("data"), owner.temp_dir.join("snapshot"));
    let with_broker = |steps: &dyn Fn()| {
        let broker = owner.spawn_broker(&[], &["--listen", &owner.bootstrap, "--data-dir", data.to_str().unwrap()]);
        broker.banner_value("bootstrap.servers");
        steps();
        assert_eq!(broker.stop("-TERM"), 0);
    };
    let produce = |topic, input| drop(owner.run_with_input(0, &["produce", topic], input));
    with_broker(&|| ["longer", "shorter"].into_iter().for_each(|topic| produce(topic, "kept\n")));
    assert!(Command::new("cp").arg("-r").args([&data, &snapshot]).status().unwrap().success());
    with_broker(&|| {
        ["longer", "shorter"].into_iter().for_each(|topic| produce(topic, "lost\n"));
        owner.run(0, &["backup", &dir]);
    });
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&snapshot, &data).unwrap();
    with_broker(&|| {
        produce("longer", "new\n");
        produce("longer", "newer\n");
        let summary = owner.json(0, &["backup", &dir]);
        let target = restore_into_new_broker(&dir);
        for topic in ["longer", "shorter"] {
            assert!(has_warning(&summary, &format!("{topic}-0 was copied again")), "{summary}");
            assert_restored(&owner, &target, topic);
        }
    });
}
