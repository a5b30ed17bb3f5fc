//! Tests compatibility with data directory format 1, in which each metadata record has its own offset.
//!
//! The fixture `format-1/` was left by a clean shutdown of a version that used this format. It contains a snapshot and
//! the log after it.

use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, replace_file};
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_metadata::Image;
use chronik_metadata_log::{LocalOptions, MetadataLog, OpenError};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use chronik_storage::LastShutdown;

use crate::common::*;

/// The offset, epoch and hash that the old version reported for its last metadata image.
const OFFSET: Offset = Offset(34);
const EPOCH: LeaderEpoch = LeaderEpoch(2);
const HASH: u128 = 0x035d_fb6b_0217_cb0e_9215_c9ac_89ab_ccd4;

fn meta_dir() -> PathBuf {
    Path::new(DATA_DIR).join("__meta-0")
}

fn format_1_disk() -> SimDisk {
    let disk = new_disk(1);
    disk.create_dir_all(&meta_dir())
        .and_then(|()| disk.sync_dir(Path::new(DATA_DIR)))
        .expect("a new disk accepts writes");
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1");
    for file in std::fs::read_dir(files).expect("the fixture directory exists") {
        let file = file.expect("the directory entry is readable");
        let bytes = std::fs::read(file.path()).expect("the fixture file is readable");
        replace_file(&disk, &meta_dir().join(file.file_name()), &bytes).expect("a new disk accepts writes");
    }
    disk
}

fn options() -> LocalOptions {
    LocalOptions { segment_bytes: 1200, ..LocalOptions::new(LastShutdown::Unclean) }
}

fn snapshots(disk: &SimDisk) -> Vec<String> {
    disk.names(&meta_dir())
        .expect("the directory exists")
        .into_iter()
        .filter(|name| name.ends_with(".checkpoint"))
        .collect()
}

fn check_contents(image: &Image) {
    let names: Vec<_> = image.topics().map(|topic| topic.name()).filter(|name| !name.starts_with("topic-")).collect();
    assert_eq!(names, ["late", "orders", "t1", "t2", "t3", "t4", "t5"]);
    assert_eq!(image.topic_configs("orders")["retention.ms"], "5000");
    assert_eq!(image.topic_configs("t1")["cleanup.policy"], "compact");
    let orders = image.topic("orders").expect("the topic exists");
    assert_eq!(orders.partitions().iter().map(|partition| partition.log_start_offset).collect::<Vec<_>>(), [0, 9, 0]);
    let offset = |partition| Some(image.group("workers")?.offset(orders.id, partition)?.offset);
    assert_eq!([0, 1, 2].map(PartitionId).map(offset), [50, 9, 7].map(Offset).map(Some));
    assert!(image.group("readers").is_some());
    assert_eq!((image.cluster_id(), image.next_producer_id()), (Some("cluster"), 1000));
    assert_eq!(image.broker(BrokerId(1)).map(|broker| broker.epoch), Some(3));
}

/// A metadata log in the old on-disk format (version 1) keeps its offsets when it is opened, so existing references to
/// them stay valid. The first start replaces the old records with a snapshot.
#[tokio::test]
async fn format_1_log_is_loaded_and_replaced_by_snapshot() {
    let disk = format_1_disk();
    let log = open(&disk, options()).await.expect("the log opens");
    let image = log.image();
    assert_eq!((image.offset(), image.epoch(), image.hash()), (OFFSET, EPOCH, HASH));
    check_contents(&image);
    commit_topic(&*log, 0).await;
    let image = log.image();
    assert_eq!((image.offset(), image.epoch()), (OFFSET + 1, EPOCH.next()));
    with_timeout(log.close()).await;

    assert_eq!(snapshots(&disk), [format!("{:020}-{:010}.checkpoint", OFFSET + 2, EPOCH.next())]);
    let log = open(&disk, options()).await.expect("the log opens");
    assert_eq!((log.image().hash(), log.reader().log_start_offset()), (image.hash(), OFFSET + 2));
    commit_topic(&*log, 1).await;
    with_timeout(log.close()).await;
    assert_eq!(snapshots(&disk).len(), 1);
    assert!(
        snapshots(&disk)[0].starts_with(&format!("{:020}", OFFSET + 2)),
        "the second start must not write another snapshot"
    );
}

#[tokio::test]
async fn format_1_upgrade_survives_power_loss_at_any_point() {
    let disk = format_1_disk();
    disk.record();
    let log = open(&disk, options()).await.expect("the log opens");
    let mut acknowledged = Vec::new();
    for number in 0..6 {
        commit_topic(&*log, number).await;
        acknowledged.push(disk.boundary());
    }
    with_timeout(log.close()).await;
    let history = disk.history();
    let mut replay = history.replay();
    let mut crash_states = 0;
    loop {
        let min_topics = acknowledged.iter().filter(|boundary| **boundary <= replay.boundary()).count();
        for (crash_mode, crashed) in replay.images(replay.boundary() as u64, 12) {
            let context = format!("{crash_mode:?} at {}", replay.boundary());
            let mut hash = None;
            // Recovering again after a second crash must give the same result.
            for _ in 0..2 {
                let log = open(&crashed, options()).await.unwrap_or_else(|error| panic!("{context}: {error}"));
                check_contents(&log.image());
                let topic_count = log.image().topics().filter(|topic| topic.name().starts_with("topic-")).count();
                assert!(
                    (min_topics..=6).contains(&topic_count),
                    "{context}: recovered {topic_count} topics, but {min_topics} were acknowledged"
                );
                assert_eq!(*hash.get_or_insert(log.image().hash()), log.image().hash(), "{context}");
                crashed.crash(CrashMode::KeepNone);
            }
            crash_states += 1;
        }
        if replay.step().is_none() {
            break;
        }
    }
    assert!(crash_states > 100, "only {crash_states} crash states were tested");
}

/// A recovery point checkpoint written under the old data directory format 1 stays valid, because the log keeps its
/// offsets.
#[tokio::test]
async fn format_1_log_behind_recovery_point_fails_to_open() {
    let disk = format_1_disk();
    let at_log_end = LocalOptions { recovery_point: OFFSET + 1, ..options() };
    assert_eq!(open(&disk, at_log_end).await.expect("the log opens").image().hash(), HASH);
    let beyond_log_end = LocalOptions { recovery_point: OFFSET + 2, ..options() };
    match open(&disk, beyond_log_end).await.err() {
        Some(OpenError::BehindRecoveryPoint { log_end_offset, .. }) => assert_eq!(log_end_offset, OFFSET + 1),
        other => panic!("{other:?}"),
    }
}
