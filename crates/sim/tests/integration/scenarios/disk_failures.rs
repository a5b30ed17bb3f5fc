//! Tests of a standalone broker's behavior when its disk fails or is full.

use std::path::Path;
use std::time::Duration;

use crate::scenarios::client::{Client, disk, numbered, read_back, unclean_count};
use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_sim::standalone::simulate;

const KAFKA_STORAGE_ERROR: i16 = 56;
/// The log directory of topic `t`. Faults on this path do not affect the metadata log.
const LOG_OF_T: &str = "/data/t-0/";
/// The position of the magic byte in a record batch header.
const MAGIC_POSITION: usize = 16;
/// A wait long enough for the broker to close (evict) the log of any idle partition.
const EVICTION_WAIT: Duration = Duration::from_secs(180);

fn fail(call: DiskCall, failure: Failure) -> FaultRule {
    FaultRule { call, path_contains: LOG_OF_T.into(), after: 0, times: 1, failure }
}

fn fail_journal(call: DiskCall, failure: Failure) -> FaultRule {
    FaultRule { path_contains: ".journal".into(), ..fail(call, failure) }
}

#[test]
fn journal_restores_acked_records_after_a_failed_fsync_of_their_segment() {
    for seed in 0..8 {
        let disk = SimDisk::new(seed);
        let disk_handle = disk.clone();
        simulate(&disk, &[], async move |broker| {
            let mut client = Client::connect(&broker).await;
            client.create("t", &[]).await;
            client.produce_all("t", &numbered("first", 0..1)).await;
            disk_handle.inject_fault(fail(DiskCall::SyncData, Failure::Eio));
            client.produce_all("t", &numbered("first", 1..5)).await;
            // The periodic checkpoint flushes the segment during this time.
            tokio::time::sleep(EVICTION_WAIT).await;
            assert_eq!(client.produce("t", -1, "late").await.0, KAFKA_STORAGE_ERROR);
        });
        disk.crash(CrashMode::Process);
        assert_eq!(read_back(&disk, "t"), numbered("first", 0..5));
        disk.crash(CrashMode::KeepNone);
        assert_eq!(read_back(&disk, "t"), numbered("first", 0..5));
    }
}

#[test]
fn records_are_flushed_in_their_segment_if_the_journal_has_no_space() {
    let disk = disk();
    let disk_handle = disk.clone();
    let image = simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        disk_handle.inject_fault(FaultRule { after: 2, ..fail_journal(DiskCall::Write, Failure::NoSpace) });
        client.produce_all("t", &numbered("value", 0..10)).await;
        disk_handle.image(CrashMode::KeepNone, 1)
    });
    assert_eq!(read_back(&image, "t"), numbered("value", 0..10));
}

#[test]
fn failed_fsync_stops_acks_and_loses_no_acked_records() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("kept", 0..5)).await;
        disk_handle.inject_fault(fail_journal(DiskCall::SyncData, Failure::Eio));
        assert_eq!(client.produce("t", -1, "doubtful").await.0, KAFKA_STORAGE_ERROR);
        for acks in [-1, 1] {
            assert_eq!(client.produce("t", acks, "late").await.0, KAFKA_STORAGE_ERROR);
        }
        let mut no_acks_client = Client::connect(&broker).await;
        no_acks_client.produce_unacknowledged("t", "late").await;
        assert!(no_acks_client.is_closed().await);
        assert_eq!(client.read_all("t").await, numbered("kept", 0..5));
    });
    disk.clear_faults();
    disk.crash(CrashMode::Process);
    let seen = read_back(&disk, "t");
    assert!(seen.starts_with(&numbered("kept", 0..5)), "{seen:?}");
    disk.crash(CrashMode::KeepNone);
    assert!(read_back(&disk, "t").starts_with(&seen), "records served after recovery were not durable");
}

#[test]
fn write_is_rejected_on_enospc_and_next_write_succeeds() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("before", 0..1)).await;
        disk_handle.inject_fault(fail(DiskCall::Write, Failure::NoSpace));
        assert_eq!(client.produce("t", -1, "refused").await.0, KAFKA_STORAGE_ERROR);
        assert_eq!(client.produce("t", -1, "after").await, (0, 1));
        assert_eq!(client.read_all("t").await, ["before-0", "after"]);
    });
    disk.crash(CrashMode::KeepNone);
    assert_eq!(read_back(&disk, "t"), ["before-0", "after"]);
}

#[test]
fn produce_rejected_at_open_file_limit_is_not_appended() {
    let mut rejected = 0;
    for after in 0..4 {
        let disk = disk();
        let disk_handle = disk.clone();
        let first = simulate(&disk, &[], async move |broker| {
            let mut client = Client::connect(&broker).await;
            client.create("t", &[]).await;
            disk_handle.inject_fault(FaultRule {
                after,
                path_contains: "/data/t-0".into(),
                ..fail(DiskCall::OpenDir, Failure::NoSpace)
            });
            let (first, _) = client.produce("t", -1, "first").await;
            assert_eq!(client.produce("t", -1, "second").await.0, 0);
            let expected: &[&str] = if first == 0 { &["first", "second"] } else { &["second"] };
            assert_eq!(client.read_all("t").await, expected, "after {after}");
            first
        });
        rejected += u32::from(first == KAFKA_STORAGE_ERROR);
    }
    assert!(rejected > 0, "the first produce should open the partition directory and hit the fault");
}

#[test]
fn full_disk_rejects_writes_until_space_is_freed() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[("log.dirs.min.free.bytes", "0")], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("before", 0..1)).await;
        let space = disk_handle.space(Path::new("/data")).unwrap();
        disk_handle.set_capacity(space.total_bytes - space.free_bytes + 100);
        let large = "x".repeat(1_000);
        assert_eq!(client.produce("t", -1, &large).await.0, KAFKA_STORAGE_ERROR);
        disk_handle.set_capacity(space.total_bytes);
        assert_eq!(client.produce("t", -1, "after").await, (0, 1));
        assert_eq!(client.read_all("t").await, ["before-0", "after"]);
    });
}

#[test]
fn idle_partition_in_failed_log_dir_exposes_no_unflushed_records() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[("log.retention.check.interval.ms", "10000")], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("kept", 0..5)).await;
        disk_handle.inject_fault(fail_journal(DiskCall::SyncData, Failure::Eio));
        assert_eq!(client.produce("t", -1, "doubtful").await.0, KAFKA_STORAGE_ERROR);
        tokio::time::sleep(EVICTION_WAIT).await;
        assert_eq!(client.read_all("t").await, numbered("kept", 0..5));
        assert_eq!(client.produce("t", -1, "late").await.0, KAFKA_STORAGE_ERROR);
    });
}

#[test]
fn io_error_during_retention_fails_all_later_produces() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[("log.retention.check.interval.ms", "10000")], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[("retention.ms", "20000")]).await;
        client.create("u", &[]).await;
        client.produce_all("t", &numbered("value", 0..5)).await;
        disk_handle.inject_fault(FaultRule { times: u64::MAX, ..fail(DiskCall::Entry, Failure::Eio) });
        let rejected = async {
            while client.produce("u", -1, "value").await.0 != KAFKA_STORAGE_ERROR {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::time::timeout(EVICTION_WAIT, rejected)
            .await
            .expect("an I/O error in one log should fail the whole data directory");
        assert_eq!(client.produce("t", -1, "value").await.0, KAFKA_STORAGE_ERROR);
    });
}

#[test]
fn eviction_that_hits_enospc_is_retried_later() {
    // Closing an idle log (eviction) writes three files: the producer snapshot, the offset index and the list of
    // partitions that need recovery after a crash.
    for (call, path) in
        [(DiskCall::Open, ".snapshot"), (DiskCall::Write, ".index"), (DiskCall::Open, "unclean-partitions")]
    {
        let disk = disk();
        let disk_handle = disk.clone();
        let value = "x".repeat(10_000);
        let written = vec![value.clone(); 6];
        let expected = written.clone();
        simulate(&disk, &[], async move |broker| {
            let mut client = Client::connect(&broker).await;
            client.create("t", &[]).await;
            client.produce_all("t", &written[..5]).await;
            disk_handle.inject_fault(FaultRule {
                call,
                path_contains: path.into(),
                after: 0,
                times: 1,
                failure: Failure::NoSpace,
            });
            tokio::time::sleep(EVICTION_WAIT).await;
            assert_eq!(disk_handle.pending_fault_rules(), 0, "{path}: eviction should have hit the injected fault");
            client.produce_all("t", &written[5..]).await;
            tokio::time::sleep(EVICTION_WAIT).await;
            assert_eq!(unclean_count(&disk_handle), 0, "{path}: the partition should have been evicted");
            assert_eq!(client.read_all("t").await, expected);
        });
    }
}

#[test]
fn corrupt_batch_returns_error_and_other_batches_are_served() {
    const CORRUPT_MESSAGE: i16 = 2;
    // These settings roll a segment after every five records.
    let configs = [("segment.index.bytes", "36"), ("index.interval.bytes", "0")];
    for clean in [true, false] {
        let disk = disk();
        simulate(&disk, &[("log.flush.offset.checkpoint.interval.ms", "1000")], async move |broker| {
            let mut client = Client::connect(&broker).await;
            client.create("t", &configs).await;
            client.produce_all("t", &numbered("value", 0..14)).await;
            // Waiting lets the recovery point pass these records, so that corruption in them is not mistaken for a torn
            // tail.
            tokio::time::sleep(Duration::from_secs(5)).await;
            client.produce_all("t", &numbered("value", 14..15)).await;
            if clean {
                broker.stop().await;
            }
        });
        disk.crash(if clean { CrashMode::Process } else { CrashMode::KeepNone });
        let corrupt = |bytes: &mut Vec<u8>| {
            let second = bytes.len() / 5;
            bytes[second + MAGIC_POSITION] ^= 1;
        };
        disk.corrupt(Path::new("/data/t-0/00000000000000000005.log"), corrupt)
            .expect("the middle segment should exist");
        simulate(&disk, &[], async move |broker| {
            let mut client = Client::connect(&broker).await;
            for (offset, served) in [(0, 0..5), (5, 5..6), (7, 7..10), (10, 10..15)] {
                assert_eq!(client.fetch("t", offset).await, (0, numbered("value", served)), "clean: {clean}");
            }
            assert_eq!(client.fetch("t", 6).await, (CORRUPT_MESSAGE, vec![]), "clean: {clean}");
            assert_eq!(client.produce("t", -1, "value").await, (0, 15), "clean: {clean}");
        });
    }
}

/// Deletes a topic whose offsets are already in the checkpoint files, while the disk operation `call` on `path` fails
/// `times` times with ENOSPC. Returns the topic's directories that remain after `seconds` seconds. The retention check
/// runs every 10 seconds.
fn dirs_left_after_deletion(call: DiskCall, path: &'static str, times: u64, seconds: u64) -> Vec<String> {
    let disk = disk();
    let disk_handle = disk.clone();
    let settings = [("log.flush.offset.checkpoint.interval.ms", "1000"), ("log.retention.check.interval.ms", "10000")];
    simulate(&disk, &settings, async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("value", 0..5)).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        disk_handle.inject_fault(FaultRule {
            call,
            path_contains: path.into(),
            after: 0,
            times,
            failure: Failure::NoSpace,
        });
        client.delete("t").await;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        assert_eq!(disk_handle.pending_fault_rules(), 0, "{path}: the deletion should have hit the injected fault");
    });
    let mut left = disk.names(Path::new("/data")).expect("the disk should be healthy");
    left.retain(|name| name == "t-0" || name.ends_with("-delete"));
    left
}

#[test]
fn topic_deletion_frees_space_for_its_own_checkpoint_write() {
    assert_eq!(dirs_left_after_deletion(DiskCall::Write, "-checkpoint.tmp", 1, 2), [""; 0]);
}

#[test]
fn interrupted_topic_deletion_completes_without_restart() {
    // The two cases simulate running out of disk space and running out of file descriptors.
    // The reconciler retries the checkpoint write, and the next retention run deletes a renamed directory.
    for (call, path, times, [before, after]) in
        [(DiskCall::Write, "-checkpoint.tmp", 2, [0, 2]), (DiskCall::Entry, "-delete", 1, [2, 10])]
    {
        assert_eq!(dirs_left_after_deletion(call, path, times, before).len(), 1, "{path}");
        assert_eq!(dirs_left_after_deletion(call, path, times, after), [""; 0], "{path}");
    }
}

#[test]
fn failed_checkpoint_fsync_fails_the_data_directory() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[("log.flush.offset.checkpoint.interval.ms", "1000")], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        let path_contains = "recovery-point-offset-checkpoint".into();
        disk_handle.inject_fault(FaultRule {
            call: DiskCall::SyncData,
            path_contains,
            after: 0,
            times: 1,
            failure: Failure::Eio,
        });
        client.produce_all("t", &numbered("value", 0..5)).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(client.produce("t", -1, "value").await.0, KAFKA_STORAGE_ERROR);
    });
}

#[test]
fn metadata_write_is_rejected_on_full_disk_and_succeeds_later() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[("log.dirs.min.free.bytes", "0"), ("log.dirs.reserved.bytes", "0")], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        let space = disk_handle.space(Path::new("/data")).unwrap();
        disk_handle.set_capacity(space.total_bytes - space.free_bytes + 10);
        assert_eq!(client.try_create("u", &[]).await, KAFKA_STORAGE_ERROR);
        disk_handle.set_capacity(space.total_bytes);
        client.create("u", &[]).await;
        for topic in ["t", "u"] {
            client.produce_all(topic, &numbered(topic, 0..3)).await;
        }
        // Wait for the broker's periodic check, which would take the data directory offline if the full disk had
        // permanently failed the metadata log.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(client.produce("u", -1, "value").await, (0, 3));
    });
}
