//! Tests of `chronik storage` and `chronik meta`, which read a data directory without a broker.

use std::io::{Seek, SeekFrom, Write};

use serde_json::json;

use crate::cli::harness::Cli;

#[test]
fn a_data_directory_is_read_without_a_broker() {
    let cli = Cli::start();
    let Some(dir) = cli.broker.as_ref().and_then(|broker| broker.data_dir()) else {
        // The data directory of an external broker is not accessible.
        return;
    };
    let dir = dir.display().to_string();
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic, "-K", ":", "-z", "zstd"], "a:1\nb:2\n");
    cli.run_with_input(0, &["produce", &topic], "c\n");

    let info = cli.run_plain(0, &["storage", "info", &dir, "--output", "json"]).json();
    assert_eq!(info["properties"]["node.id"], "1");
    assert_eq!(info["clean"], false);
    let checked = cli.run_plain(0, &["storage", "check", &dir, "--output", "json"]).json();
    let row = checked
        .as_array()
        .into_iter()
        .flatten()
        .find(|row| row["topic"] == *topic)
        .cloned()
        .expect("topic should be listed");
    assert_eq!((&row["records"], &row["end_offset"], &row["finding"]), (&json!(3), &json!(3), &json!("good")));

    let partition = format!("{dir}/{topic}-0");
    let batches = cli.run_plain(0, &["storage", "dump", &partition, "--output", "json"]).out;
    assert_eq!(batches.lines().count(), 2);
    assert!(batches.contains("\"codec\":\"zstd\""), "{batches}");
    let deep = cli.run_plain(0, &["storage", "dump", &partition, "--deep", "--from", "2"]).lines();
    assert!(deep.len() == 1 && deep[0].ends_with("- c"), "{deep:?}");

    let records = cli.run_plain(0, &["meta", "dump", &dir]).out;
    assert!(records.contains(&topic) && records.contains("ClusterCreated"), "{records}");
    let topics = cli.run_plain(0, &["meta", "dump", &dir, "--type", "Topic", "--output", "json"]).json();
    let id = cli.json(0, &["topic", "describe", &topic])[0]["topic_id"].clone();
    assert_eq!((&topics["type"], &topics["record"]["name"]), (&json!("Topic"), &json!(topic)));
    assert!(id.is_string() && topics["record"]["topic_id"] == id, "{topics} should have topic ID {id}");
    let verified = cli.run_plain(0, &["meta", "verify", &dir, "--output", "json"]).json();
    assert_eq!((&verified["topics"], &verified["brokers"]), (&json!(1), &json!(1)));

    cli.run_plain(1, &["storage", "check", &dir, "--partition", "absent-0"]);
    cli.run_plain(1, &["storage", "info", "/no/such/dir"]);
    cli.run_plain(1, &["meta", "verify", "/no/such/dir"]);
    cli.run_plain(1, &["storage", "dump", "/no/such/dir"]);
    cli.run_plain(2, &["meta", "dump", &dir, "--type", "Nonsense"]);
}

#[test]
fn storage_check_and_dump_report_corruption() {
    let cli = Cli::start();
    let Some(dir) = cli.broker.as_ref().and_then(|broker| broker.data_dir()) else { return };
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\n");
    cli.run_with_input(0, &["produce", &topic], "b\n");
    let copy = cli.temp_dir.join("copy");
    let partition = copy.join(format!("{topic}-0"));
    std::fs::create_dir_all(&partition).expect("directory should be accessible");
    std::fs::copy(dir.join("meta.properties"), copy.join("meta.properties")).expect("file should be copied");
    let segment = "00000000000000000000.log";
    let log = partition.join(segment);
    std::fs::copy(dir.join(format!("{topic}-0")).join(segment), &log).expect("file should be copied");
    let copy = copy.display().to_string();
    let check = ["storage", "check", &copy, "--output", "json"];
    std::fs::write(cli.temp_dir.join("copy/.kafka_cleanshutdown"), "")
        .expect("clean shutdown marker should be written");
    cli.run_plain(0, &check);

    let mut file = std::fs::OpenOptions::new().write(true).open(&log).expect("log file should be accessible");
    let end = file.seek(SeekFrom::End(-1)).expect("seek should succeed");
    file.write_all(b"~").expect("segment file should be writable");
    let report = cli.run_plain(1, &check).json();
    assert!(report[0]["error"]["message"].as_str().is_some_and(|text| text.contains("checksum")), "{report}");
    // After an unclean shutdown, an invalid last batch may be a torn write, so it is not an error.
    std::fs::remove_file(cli.temp_dir.join("copy/.kafka_cleanshutdown"))
        .expect("clean shutdown marker should be removable");
    let report = cli.run_plain(0, &check).json();
    assert_eq!((&report[0]["records"], &report[0]["end_offset"]), (&json!(1), &json!(1)));
    file.set_len(end).expect("segment file should be truncated");
    let dumped = cli.run_plain(1, &["storage", "dump", &partition.display().to_string()]);
    assert!(dumped.out.lines().count() == 1 && dumped.err.contains("at byte"), "{dumped:?}");

    let assert_reports = |expected: &str| {
        let report = cli.run_plain(1, &check).json();
        assert!(report[0]["error"]["message"].as_str().is_some_and(|text| text.contains(expected)), "{report}");
    };
    let mut bytes = std::fs::read(dir.join(format!("{topic}-0")).join(segment)).expect("file should be readable");
    bytes[30] ^= 1;
    std::fs::write(&log, bytes).expect("segment file should be writable");
    assert_reports("probably disk corruption");
    std::fs::remove_file(&log).expect("segment file should be removable");
    std::fs::write(cli.temp_dir.join("copy/recovery-point-offset-checkpoint"), format!("0\n1\n{topic} 0 2\n"))
        .expect("checkpoint should be written");
    assert_reports("offsets 0 to 1 are missing");
    std::fs::write(partition.join("partition.metadata"), "garbage").expect("file should be written");
    assert_reports("partition.metadata");
}
