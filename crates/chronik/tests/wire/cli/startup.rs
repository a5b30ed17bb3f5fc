//! Tests how the broker validates its data directory at startup, and its startup banner.

use std::fs;
use std::path::PathBuf;

use crate::support::broker::free_address;

use crate::cli::harness::{BackgroundProcess, Cli};

fn cli_for(broker: &BackgroundProcess) -> Cli {
    Cli::for_address(broker.banner_value("bootstrap.servers"))
}

/// A data directory counts as empty if it contains only `.gitkeep` (from a Git checkout) or `lost+found` (at the root
/// of a file system).
#[test]
fn directory_with_only_placeholder_files_counts_as_empty() {
    let cli = Cli::without_broker();
    let data = cli.temp_dir.join("data");
    fs::create_dir_all(data.join("lost+found")).expect("directory should be accessible");
    fs::write(data.join(".gitkeep"), "").expect("file should be accessible");
    let args = ["--data-dir", data.to_str().expect("text should be UTF-8"), "--listen", "127.0.0.1:0"];
    let broker = cli.spawn_broker(&[], &args);
    cli_for(&broker).run(0, &["topic", "create", "kept"]);
    assert_eq!(broker.stop("-TERM"), 0);
    let broker = cli.spawn_broker(&[], &args);
    cli_for(&broker).run(0, &["topic", "describe", "kept"]);
    assert!(data.join(".gitkeep").exists() && data.join("lost+found").exists());
}

#[test]
fn foreign_data_directory_is_a_configuration_error() {
    let cli = Cli::without_broker();
    let data = cli.temp_dir.join("data").display().to_string();
    let address = free_address().expect("a port should be free").to_string();
    let start = ["start", "--data-dir", &data, "--listen", &address, "--http", "127.0.0.1:0"];
    let broker = cli.spawn_broker(&[], &start[1..5]);
    broker.banner_value("data");
    assert_eq!(broker.stop("-TERM"), 0);
    let other_node = cli.run_with_env(78, &[("KAFKA_NODE_ID", "7")], &start);
    assert!(other_node.err.contains("belongs to node.id=1"), "{other_node:?}");
    let other_cluster = cli.run_with_env(78, &[("CLUSTER_ID", "another")], &start);
    assert!(other_cluster.err.contains("but cluster ID another is configured"), "{other_cluster:?}");
    let file = cli.file("letter.txt", "unrelated");
    let no_directory =
        cli.run_plain(78, &["start", "--data-dir", &file, "--listen", &address, "--http", "127.0.0.1:0"]);
    assert!(no_directory.err.contains("letter.txt"), "{no_directory:?}");
    let temp_dir = cli.temp_dir.display().to_string();
    let foreign = cli.run_plain(78, &["start", "--data-dir", &temp_dir, "--listen", &address, "--http", "127.0.0.1:0"]);
    assert!(foreign.err.contains("is not a Chronik data directory"), "{foreign:?}");
}

#[test]
fn banner_shows_the_os_assigned_http_port() {
    let cli = Cli::without_broker();
    let data = cli.temp_dir.join("data").display().to_string();
    let broker = cli.spawn_broker(&[], &["--data-dir", &data, "--listen", "127.0.0.1:0"]);
    let value = broker.banner_value("health, metrics");
    let address = value.trim_start_matches("http://").split('/').next().expect("address should parse").to_owned();
    assert!(std::net::TcpStream::connect(&address).is_ok(), "{value}");
    assert_eq!(broker.banner_value("web console"), format!("http://{address}/"));
    assert!(broker.out().lines().count() <= 8, "{}", broker.out());
}

/// A starting `--ephemeral` broker deletes the temporary data directory left by a killed broker, but not that of a
/// running one.
#[test]
fn stale_ephemeral_directories_are_removed() {
    let cli = Cli::without_broker();
    let temporary = cli.temp_dir.display().to_string();
    let start = || cli.spawn_broker(&[("TMPDIR", &temporary)], &["--ephemeral", "--listen", "127.0.0.1:0"]);
    let data = |broker: &BackgroundProcess| {
        let value = broker.banner_value("data");
        PathBuf::from(value.split("  (").next().expect("path should have the expected form"))
    };
    let (killed, running) = (start(), start());
    let (stale, used) = (data(&killed), data(&running));
    killed.stop("-KILL");
    assert!(stale.exists() && used.exists());
    let next = start();
    assert!(data(&next).exists() && used.exists() && !stale.parent().expect("directory should be accessible").exists());
    assert_eq!((next.stop("-TERM"), running.stop("-TERM")), (0, 0));
    let names =
        fs::read_dir(&cli.temp_dir).expect("directory should be accessible").flatten().map(|entry| entry.file_name());
    let rest: Vec<_> = names.filter(|name| name.to_string_lossy().contains("ephemeral")).collect();
    assert!(rest.is_empty(), "{rest:?}");
}
