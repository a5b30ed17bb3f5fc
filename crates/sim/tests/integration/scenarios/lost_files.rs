//! Tests with files that are missing, truncated or restored from an old backup. Incomplete metadata must not cause
//! acknowledged records to be deleted, and no write may be acknowledged after the data directory has disappeared.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::scenarios::client::{Client, EARLIEST, LATEST, disk, numbered, read_back};
use chronik_env::fs::{Disk, read_file};
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_sim::files::{read_files, write_files};
use chronik_sim::standalone::{Standalone, simulate, start_error};

const METADATA_DIR: &str = "/data/__meta-0";
const ACCEPT_END_OFFSET: &str = "metadata.log.accept.end.offset";
const KAFKA_STORAGE_ERROR: i16 = 56;
const INVALID_CONFIG: i16 = 40;

fn copy(disk: &SimDisk, from: &str, to: &str) {
    write_files(disk, to, &read_files(disk, from));
}

/// Creates a topic, produces `count` values to it, and shuts the broker down cleanly.
fn populate_topic(disk: &SimDisk, topic: &'static str, count: u32) {
    simulate(disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create(topic, &[]).await;
        client.produce_all(topic, &numbered(topic, 0..count)).await;
        broker.stop().await;
    });
}

/// Asserts that the broker refuses to start, and returns the metadata log end offset named in the error.
fn end_offset_from_start_error(disk: &SimDisk) -> String {
    let error = start_error(disk).expect("the broker should refuse to start with incomplete metadata");
    let end = error
        .split_once(&format!("{ACCEPT_END_OFFSET}="))
        .expect("the error should name the setting that overrides the check")
        .1;
    end.chars().take_while(char::is_ascii_digit).collect()
}

/// Recreates a topic from partition directories that are on disk but missing from the metadata (stray partitions), and
/// returns all of its record values.
async fn restore_and_read(broker: &Standalone, topic: &str) -> Vec<String> {
    let mut client = Client::connect(broker).await;
    client.create(topic, &[("stray.topic.id", "")]).await;
    client.read_all(topic).await
}

#[test]
fn losing_metadata_does_not_delete_partition_data() {
    let disk = disk();
    populate_topic(&disk, "t", 5);
    disk.remove_dir_all(Path::new(METADATA_DIR)).unwrap();
    for _ in 0..2 {
        assert_eq!(end_offset_from_start_error(&disk), "0");
    }
    simulate(&disk, &[(ACCEPT_END_OFFSET, "0")], async |broker| {
        let mut client = Client::connect(&broker).await;
        assert_eq!(client.try_create("other", &[("stray.topic.id", "")]).await, INVALID_CONFIG);
        // The old topic's partition is still on disk but missing from the metadata. Creating and deleting a new topic
        // with the same name must not affect it.
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("new", 0..1)).await;
        client.delete("t").await;
        assert_eq!(restore_and_read(&broker, "t").await, numbered("t", 0..5));
        client.produce_all("t", &numbered("later", 0..1)).await;
        broker.stop().await;
    });
    // After one start with `metadata.log.accept.end.offset` has accepted the loss of metadata, the broker starts with
    // or without that setting.
    for settings in [&[][..], &[(ACCEPT_END_OFFSET, "0")]] {
        let values = simulate(&disk, settings, async |broker| Client::connect(&broker).await.read_all("t").await);
        assert_eq!(values, [numbered("t", 0..5), numbered("later", 0..1)].concat());
    }
}

#[test]
fn truncated_metadata_log_is_detected() {
    let disk = disk();
    populate_topic(&disk, "t", 5);
    let segment = disk.names(Path::new(METADATA_DIR)).unwrap().into_iter().find(|name| name.ends_with(".log")).unwrap();
    let whole = read_file(&disk, &Path::new(METADATA_DIR).join(&segment), 1 << 20).unwrap().unwrap();
    let position_of_last = last_batch(&whole);
    disk.corrupt(&Path::new(METADATA_DIR).join(&segment), |bytes| bytes.truncate(position_of_last)).unwrap();
    end_offset_from_start_error(&disk);
    disk.corrupt(&Path::new(METADATA_DIR).join(&segment), |bytes| *bytes = whole).unwrap();
    assert_eq!(read_back(&disk, "t"), numbered("t", 0..5));
}

fn last_batch(log: &[u8]) -> usize {
    let (mut at, mut last) = (0, 0);
    while at < log.len() {
        last = at;
        let length = u32::from_be_bytes(log[at + 8..at + 12].try_into().unwrap());
        at += 12 + length as usize;
    }
    last
}

#[test]
fn strays_from_old_metadata_are_restored_with_newer_metadata() {
    let disk = disk();
    populate_topic(&disk, "old", 3);
    copy(&disk, METADATA_DIR, "/last-week");
    populate_topic(&disk, "new", 4);
    copy(&disk, METADATA_DIR, "/newest");
    copy(&disk, "/last-week", METADATA_DIR);
    let end = end_offset_from_start_error(&disk);
    simulate(&disk, &[(ACCEPT_END_OFFSET, end.leak())], async |broker| {
        assert_eq!(Client::connect(&broker).await.read_all("old").await, numbered("old", 0..3));
        broker.stop().await;
    });
    assert!(!disk.exists(Path::new("/data/new-0")).unwrap());
    copy(&disk, "/newest", METADATA_DIR);
    assert_eq!(read_back(&disk, "new"), numbered("new", 0..4));
    assert_eq!(disk.names(Path::new("/data/stray")).unwrap(), [""; 0]);
}

/// The metadata log is restored from an old backup. No checkpoint file was written between the backup and the crash, so
/// the broker cannot detect that the metadata is outdated. It must still keep the data of newer topics.
#[test]
fn data_is_kept_when_outdated_metadata_is_undetectable() {
    for mode in [CrashMode::Process, CrashMode::KeepNone, CrashMode::KeepAll] {
        let disk = disk();
        populate_topic(&disk, "old", 3);
        copy(&disk, METADATA_DIR, "/last-week");
        simulate(&disk, &[], async |broker| {
            let mut client = Client::connect(&broker).await;
            client.create("new", &[]).await;
            client.produce_all("new", &numbered("new", 0..4)).await;
        });
        disk.crash(mode);
        copy(&disk, "/last-week", METADATA_DIR);
        simulate(&disk, &[], async |broker| {
            assert_eq!(restore_and_read(&broker, "new").await, numbered("new", 0..4));
        });
    }
}

/// Metadata restored from an old backup has a lower leader epoch than the partition's log. The broker must bump the
/// epoch, because the log rejects batches with an older one.
#[test]
fn leader_epoch_is_bumped_when_log_is_ahead_of_metadata() {
    let disk = disk();
    populate_topic(&disk, "t", 1);
    copy(&disk, METADATA_DIR, "/last-week");
    for round in 0..3 {
        simulate(&disk, &[], async move |broker| {
            Client::connect(&broker).await.produce_all("t", &numbered("crash", round..round + 1)).await;
        });
        disk.crash(CrashMode::Process);
    }
    simulate(&disk, &[], async |broker| broker.stop().await);
    copy(&disk, "/last-week", METADATA_DIR);
    let end = end_offset_from_start_error(&disk);
    simulate(&disk, &[(ACCEPT_END_OFFSET, end.leak())], async |broker| {
        let mut client = Client::connect(&broker).await;
        // Until the partition's leader epoch has been bumped, the broker returns a retriable error as if it were not
        // yet the leader.
        while client.produce("t", -1, "last").await.0 != 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let expected = [numbered("t", 0..1), numbered("crash", 0..3), vec!["last".to_owned()]].concat();
        assert_eq!(client.read_all("t").await, expected);
    });
}

#[test]
fn deleted_topic_directory_is_removed_after_crash() {
    let disk = disk();
    populate_topic(&disk, "t", 3);
    let partition = PathBuf::from("/data/t-0");
    copy(&disk, "/data/t-0", "/copy");
    simulate(&disk, &[], async |broker| Client::connect(&broker).await.delete("t").await);
    disk.crash(CrashMode::Process);
    // This recreates the disk as a crash would leave it after the topic was deleted from the metadata but before its
    // directory was removed.
    for name in disk.names(Path::new("/data")).unwrap().into_iter().filter(|name| name.ends_with("-delete")) {
        disk.remove_dir_all(&Path::new("/data").join(name)).unwrap();
    }
    copy(&disk, "/copy", "/data/t-0");
    simulate(&disk, &[], async |broker| Client::connect(&broker).await.create("other", &[]).await);
    assert!(!disk.exists(&partition).unwrap() && !disk.exists(Path::new("/data/stray")).unwrap());
}

#[test]
fn offsets_of_lost_partition_files_are_not_reused() {
    let disk = disk();
    populate_topic(&disk, "t", 5);
    disk.remove_dir_all(Path::new("/data/t-0")).unwrap();
    simulate(&disk, &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        assert_eq!((client.offset("t", EARLIEST).await, client.offset("t", LATEST).await), (5, 5));
        assert_eq!(client.produce("t", -1, "next").await, (0, 5));
        client.delete("t").await;
        client.create("t", &[]).await;
        assert_eq!(client.produce("t", -1, "first").await, (0, 0), "a recreated topic should start at offset 0");
        broker.stop().await;
    });
    assert_eq!(read_back(&disk, "t"), ["first"]);
}

#[test]
fn writes_are_rejected_after_data_directory_is_deleted() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.create("untouched", &[]).await;
        client.produce_all("t", &numbered("t", 0..1)).await;
        disk_handle.remove_dir_all(Path::new("/data")).unwrap();
        // The very next write must fail, without waiting for a periodic directory check.
        assert_eq!(client.produce("t", -1, "lost").await.0, KAFKA_STORAGE_ERROR);
        assert_eq!(client.produce("untouched", -1, "lost").await.0, KAFKA_STORAGE_ERROR);
        assert_ne!(client.try_create("new", &[]).await, 0);
        broker.stop().await;
        assert!(!disk_handle.exists(Path::new("/data")).unwrap(), "the broker should not recreate the data directory");
    });
}

/// This simulates an unmounted disk: the path refers to an empty directory, while files that are already open remain
/// usable.
#[test]
fn nothing_is_written_to_empty_mount_point() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.create("untouched", &[]).await;
        client.produce_all("t", &numbered("t", 0..1)).await;
        disk_handle.rename(Path::new("/data"), Path::new("/unmounted")).unwrap();
        disk_handle.create_dir(Path::new("/data")).unwrap();
        assert_eq!(client.produce("untouched", -1, "misplaced").await.0, KAFKA_STORAGE_ERROR);
        broker.stop().await;
    });
    assert_eq!(disk.names(Path::new("/data")).unwrap(), [""; 0]);
    assert!(!disk.exists(Path::new("/unmounted/.kafka_cleanshutdown")).unwrap());
}

/// The broker loses power at any point while it restores a partition that was on disk but missing from the metadata (a
/// stray partition). The next start must serve the complete partition.
#[test]
fn crash_while_restoring_stray_partition_loses_nothing() {
    let disk = disk();
    populate_topic(&disk, "t", 5);
    let newest = read_files(&disk, METADATA_DIR);
    disk.remove_dir_all(Path::new(METADATA_DIR)).unwrap();
    simulate(&disk, &[(ACCEPT_END_OFFSET, "0")], async |broker| broker.stop().await);
    write_files(&disk, METADATA_DIR, &newest);
    disk.record();
    assert_eq!(read_back(&disk, "t"), numbered("t", 0..5));
    let history = disk.history();
    assert!(history.ops().len() > 20, "the startup should have written to the disk");
    let mut replay = history.replay();
    loop {
        for mode in [CrashMode::KeepNone, CrashMode::KeepAll, CrashMode::KeepEntries] {
            let boundary = replay.boundary();
            assert_eq!(read_back(&replay.image(mode, 1), "t"), numbered("t", 0..5), "{boundary} {mode:?}");
        }
        if replay.step().is_none() {
            break;
        }
    }
}

#[test]
fn strays_block_auto_creation_and_are_deleted_with_their_topic() {
    let disk = disk();
    populate_topic(&disk, "t", 5);
    simulate(&disk, &[], async |broker| {
        Client::connect(&broker).await.delete_records("t", 2).await;
        broker.stop().await;
    });
    disk.remove_dir_all(Path::new(METADATA_DIR)).unwrap();
    let settings = [(ACCEPT_END_OFFSET, "0"), ("auto.create.topics.enable", "true")];
    simulate(&disk, &settings, async |broker| {
        let mut client = Client::connect(&broker).await;
        assert!(!client.auto_creates("t").await && client.auto_creates("other").await);
        assert_eq!(restore_and_read(&broker, "t").await, numbered("t", 2..5), "deleted records should not reappear");
        broker.stop().await;
    });
    disk.remove_dir_all(Path::new(METADATA_DIR)).unwrap();
    let end = end_offset_from_start_error(&disk);
    assert_eq!(end, "0");
    simulate(&disk, &settings, async |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[("stray.topic.id", "")]).await;
        client.delete("t").await;
        assert_eq!(
            client.try_create("t", &[("stray.topic.id", "")]).await,
            INVALID_CONFIG,
            "no stray partition should remain"
        );
        broker.stop().await;
    });
}

/// After a metadata log entry is lost, the new leader epoch must exceed the one in that entry. Clients have already
/// seen that epoch, and they ignore metadata with a lower one.
#[test]
fn leader_epoch_exceeds_all_seen_epochs_after_losing_an_entry() {
    let disk = disk();
    populate_topic(&disk, "t", 1);
    simulate(&disk, &[], async |broker| {
        Client::connect(&broker).await.produce_all("t", &numbered("crash", 0..1)).await
    });
    disk.crash(CrashMode::Process);
    let seen = simulate(&disk, &[], async |broker| {
        let epoch = Client::connect(&broker).await.leader_epoch("t").await;
        broker.stop().await;
        epoch
    });
    let segment = disk.names(Path::new(METADATA_DIR)).unwrap().into_iter().find(|name| name.ends_with(".log")).unwrap();
    let truncate = |bytes: &mut Vec<u8>| bytes.truncate(last_batch(bytes));
    disk.corrupt(&Path::new(METADATA_DIR).join(&segment), truncate).unwrap();
    let end = end_offset_from_start_error(&disk);
    let epoch = simulate(&disk, &[(ACCEPT_END_OFFSET, end.leak())], async |broker| {
        Client::connect(&broker).await.leader_epoch("t").await
    });
    assert!(epoch > seen, "leader epoch {epoch} should be higher than epoch {seen}, which clients have seen");
}

/// A later topic with the same name could not tell a partly deleted directory from its own.
#[test]
fn power_loss_during_a_deletion_leaves_no_directory_without_its_topic_id() {
    let disk = disk();
    populate_topic(&disk, "t", 3);
    let running = disk.clone();
    simulate(&disk, &[], async move |broker| {
        Client::connect(&broker).await.delete("t").await;
        let is_left = |name: &String| name == "t-0" || name.ends_with("-delete");
        while running.names(Path::new("/data")).unwrap().iter().any(is_left) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for seed in 0..100 {
            let files = read_files(&running.image(CrashMode::KeepSubset, seed), "/data/t-0");
            assert!(files.is_empty() || files.contains_key("partition.metadata"), "{:?}", files.keys());
        }
    });
}
