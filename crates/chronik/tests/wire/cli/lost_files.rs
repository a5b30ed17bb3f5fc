//! Tests how the broker behaves when files are missing from its data directory.

use std::path::Path;

use serde_json::json;

use crate::cli::harness::Cli;
use crate::cli::shutdown::BrokerProcess;

/// Runs `chronik start`, asserts that it exits with a storage error, and returns its standard error.
fn startup_error(cli: &Cli, data: &Path) -> String {
    let data = data.display().to_string();
    const EXIT_STORAGE: i32 = 74;
    cli.run_plain(EXIT_STORAGE, &["start", "--listen", &cli.bootstrap, "--set", "http.listener=", "--data-dir", &data])
        .err
}

#[test]
fn topic_lost_from_metadata_can_be_restored() {
    let cli = Cli::without_broker();
    let data = cli.temp_dir.join("data");
    let mut broker = BrokerProcess::spawn(&cli, &data);
    cli.run(0, &["ready", "--wait", "30s"]);
    cli.run(0, &["topic", "create", "orders", "-p", "1"]);
    cli.run_with_input(0, &["produce", "orders"], "a\nb\n");
    broker.stop("-TERM");

    std::fs::remove_dir_all(data.join("__meta-0")).expect("metadata directory should be removable");
    let error = startup_error(&cli, &data);
    assert!(error.contains("--set metadata.log.accept.end.offset=0"), "{error}");
    let mut broker = BrokerProcess::spawn_with(&cli, &data, &["metadata.log.accept.end.offset=0"]);
    cli.run(0, &["ready", "--wait", "30s"]);
    let dir = data.display().to_string();
    let info = cli.run_plain(0, &["storage", "info", &dir, "--output", "json"]).json();
    assert_eq!((&info["strays"][0]["stray topic"], &info["strays"][0]["partition"]), (&json!("orders"), &json!(0)));
    assert!(cli.run_plain(0, &["storage", "info", &dir]).out.contains("chronik topic restore"));

    let unknown = cli.run(1, &["topic", "restore", "invoices"]);
    assert!(format!("{unknown:?}").contains("no stray partitions of topic 'invoices'"), "{unknown:?}");
    cli.run(0, &["topic", "restore", "orders", "--dry-run"]);
    cli.run(0, &["topic", "restore", "orders"]);
    assert_eq!(cli.run(0, &["consume", "orders", "-e"]).out, "a\nb\n");
    broker.stop("-TERM");
}

#[test]
fn directory_stays_locked_if_lock_file_is_deleted() {
    let cli = Cli::without_broker();
    let data = cli.temp_dir.join("data");
    let mut broker = BrokerProcess::spawn(&cli, &data);
    cli.run(0, &["ready", "--wait", "30s"]);
    std::fs::remove_file(data.join(".lock")).expect("lock file should be removable");
    let other = Cli::without_broker();
    let error = startup_error(&other, &data);
    // The broker finds the owner of the lock through `/proc`.
    let expected = if cfg!(target_os = "linux") { "in use by chronik (pid " } else { "in use" };
    assert!(error.contains(expected), "{error}");
    broker.stop("-TERM");
}

#[test]
fn produce_fails_after_data_directory_is_deleted() {
    let cli = Cli::without_broker();
    let data = cli.temp_dir.join("data");
    let _broker = BrokerProcess::spawn(&cli, &data);
    cli.run(0, &["ready", "--wait", "30s"]);
    cli.run(0, &["topic", "create", "t"]);
    cli.run_with_input(0, &["produce", "t"], "kept\n");
    // The directory is renamed first, because the broker could create new files during a recursive delete.
    let removed = cli.temp_dir.join("removed");
    std::fs::rename(&data, &removed).expect("data directory should be removable");
    std::fs::remove_dir_all(&removed).expect("data directory should be removable");
    cli.run_with_input(1, &["produce", "t"], "lost\n");
    assert!(!data.exists());
}
