//! Regression tests. Each is a minimal reproduction of a bug.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::scenarios::client::{Client, EARLIEST, LATEST, disk, numbered, read_back, unclean_count};
use chronik_env::fs::{self, Disk, OpenMode};
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_sim::standalone::{simulate, start_error};
use chronik_sim::threads::on_threads;
use parking_lot::Mutex;

const OFFSET_OUT_OF_RANGE: i16 = 1;

#[test]
fn acks_zero_produce_wakes_waiting_fetch() {
    simulate(&disk(), &[], async |broker| {
        let (mut writer, mut reader) = (Client::connect(&broker).await, Client::connect(&broker).await);
        writer.create("t", &[]).await;
        // The maximum wait is far longer than the test client's request timeout.
        reader.begin_fetch("t", 0, 300_000).await;
        writer.produce_unacknowledged("t", "only").await;
        assert_eq!(reader.end_fetch().await, (0, vec!["only".to_owned()]));
    });
}

#[test]
fn fetch_min_bytes_is_capped_by_max_bytes() {
    simulate(&disk(), &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("value", 0..1)).await;
        // The batch exceeds `max_bytes`, but the first batch is always returned in full.
        client.begin_fetch_with_limits("t", 0, 300_000, 10_000, 10).await;
        assert_eq!(client.end_fetch().await, (0, numbered("value", 0..1)));
    });
}

#[test]
fn fetch_does_not_wait_if_next_batch_would_not_fit() {
    simulate(&disk(), &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("value", 0..3)).await;
        // The fetch's 100-byte limit fits one batch of about 75 bytes, but not two.
        client.begin_fetch_with_limits("t", 0, 300_000, 100, 100).await;
        assert_eq!(client.end_fetch().await, (0, numbered("value", 0..1)));
    });
}

#[test]
fn large_batches_are_fetched_intact() {
    simulate(&disk(), &[], async |broker| {
        let (mut writer, mut reader) = (Client::connect(&broker).await, Client::connect(&broker).await);
        let large = |number: usize| format!("{number}-").repeat(10_000);
        // The broker sends runs of large batches directly from the segment file (zero-copy). Every seventh batch is
        // small, to interrupt those runs.
        let values: Vec<_> = (0..40).map(|n| if n % 7 == 6 { format!("small-{n}") } else { large(n) }).collect();
        writer.create("t", &[]).await;
        writer.produce_all("t", &values[..30]).await;
        // `min_bytes` is somewhat more than is available yet.
        reader.begin_fetch_with_limits("t", 24, 300_000, 250_000, 1 << 20).await;
        writer.produce_all("t", &values[30..]).await;
        let (error, fetched) = reader.end_fetch().await;
        assert_eq!(error, 0);
        assert!(
            fetched.len() > 6 && values[24..].starts_with(&fetched),
            "the fetch should have waited for min_bytes, but returned {} values",
            fetched.len()
        );
        assert!(reader.read_all("t").await == values);
    });
}

#[test]
fn read_error_during_send_is_reported_on_next_fetch() {
    const KAFKA_STORAGE_ERROR: i16 = 56;
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &vec!["large".repeat(10_000); 4]).await;
        // The batch headers can be read, but reading the records fails.
        disk_handle.inject_fault(FaultRule {
            call: DiskCall::Read,
            path_contains: "t-0".into(),
            after: 4,
            times: u64::MAX,
            failure: Failure::Eio,
        });
        client.begin_fetch("t", 0, 0).await;
        assert!(client.is_closed().await, "the connection should close because the response was already partly sent");
        assert_eq!(Client::connect(&broker).await.fetch("t", 0).await, (KAFKA_STORAGE_ERROR, vec![]));
    });
}

#[test]
fn topic_deletion_completes_waiting_fetch_immediately() {
    const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    simulate(&disk(), &[], async |broker| {
        let (mut writer, mut reader) = (Client::connect(&broker).await, Client::connect(&broker).await);
        writer.create("t", &[]).await;
        writer.produce_all("t", &numbered("value", 0..3)).await;
        // The maximum wait is far longer than the test client's request timeout.
        reader.begin_fetch_with_limits("t", 0, 300_000, 10_000, 1 << 20).await;
        let fetched = async { reader.end_fetch().await };
        let deleted = async { writer.delete("t").await };
        assert_eq!(tokio::join!(fetched, deleted).0, (UNKNOWN_TOPIC_OR_PARTITION, vec![]));
    });
}

#[test]
fn records_deleted_while_fetch_waits_are_not_returned() {
    simulate(&disk(), &[], async |broker| {
        let (mut writer, mut reader) = (Client::connect(&broker).await, Client::connect(&broker).await);
        writer.create("t", &[]).await;
        writer.produce_all("t", &numbered("value", 0..3)).await;
        reader.begin_fetch_with_limits("t", 0, 2_000, 10_000, 1 << 20).await;
        let fetched = async { reader.end_fetch().await };
        let deleted = async { writer.delete_records("t", 3).await };
        assert_eq!(tokio::join!(fetched, deleted).0, (OFFSET_OUT_OF_RANGE, vec![]));
    });
}

#[test]
fn recreated_topic_inherits_no_state_even_after_crash() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("old", 0..20)).await;
        client.delete_records("t", 10).await;
        let checkpointed = async |file: &str, line: &str| {
            loop {
                let text =
                    fs::read_file(&disk_handle, &Path::new("/data").join(file), 1 << 20).unwrap().unwrap_or_default();
                if String::from_utf8_lossy(&text).lines().any(|candidate| candidate == line) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        for (file, line) in [("log-start-offset-checkpoint", "t 0 10"), ("replication-offset-checkpoint", "t 0 20")] {
            tokio::time::timeout(Duration::from_secs(180), checkpointed(file, line)).await.expect(file);
        }
        client.delete("t").await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("new", 0..5)).await;
        assert_eq!(client.offset("t", EARLIEST).await, 0);
        assert_eq!(client.read_all("t").await, numbered("new", 0..5));
        assert_eq!(client.fetch("t", 6).await.0, OFFSET_OUT_OF_RANGE);
    });
    for (seed, mode) in [CrashMode::Process, CrashMode::Mixed].into_iter().chain(CrashMode::POWER_LOSS).enumerate() {
        simulate(&disk.image(mode, seed as u64), &[], async move |broker| {
            let mut client = Client::connect(&broker).await;
            assert_eq!(client.offset("t", EARLIEST).await, 0, "{mode:?}");
            assert_eq!(client.read_all("t").await, numbered("new", 0..5), "{mode:?}");
            assert_eq!(client.offset("t", LATEST).await, 5, "{mode:?}");
        });
    }
}

#[test]
fn topics_named_like_deleted_directories_keep_their_data() {
    const NAMES: [&str; 3] = ["deleted-foo", "x-delete", "x-0-delete"];
    for clean in [true, false] {
        let disk = disk();
        simulate(&disk, &[], async move |broker| {
            let mut client = Client::connect(&broker).await;
            for name in NAMES {
                client.create(name, &[]).await;
                client.produce_all(name, &numbered(name, 0..5)).await;
            }
            if clean {
                broker.stop().await;
            }
        });
        disk.crash(if clean { CrashMode::Process } else { CrashMode::KeepNone });
        for name in NAMES {
            assert_eq!(read_back(&disk, name), numbered(name, 0..5), "clean: {clean}");
            disk.crash(CrashMode::Process);
        }
    }
}

fn put(disk: &SimDisk, path: &str) {
    let path = Path::new(path);
    let dir = path.parent().unwrap();
    disk.create_dir_all(dir).unwrap();
    let file = disk.open(path, OpenMode::Create).unwrap();
    file.write_all_at(&[b"mine"], 0).unwrap();
    file.sync_data().unwrap();
    for dir in dir.ancestors() {
        disk.sync_dir(dir).unwrap();
    }
}

#[test]
fn unrelated_directories_in_data_dir_are_not_deleted() {
    const FILES: [&str; 3] = ["/data/backup-2024/file", "/data/my-files-delete/file", "/data/deleted-0/file"];
    let disk = disk();
    simulate(&disk, &[], async |broker| Client::connect(&broker).await.create("t", &[]).await);
    disk.crash(CrashMode::Process);
    FILES.iter().for_each(|file| put(&disk, file));
    simulate(&disk, &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        client.produce_all("t", &numbered("value", 0..5)).await;
        // Startup removes leftover directories asynchronously, so the test waits for that cleanup.
        tokio::time::sleep(Duration::from_secs(5)).await;
    });
    for file in FILES {
        assert_eq!(fs::read_file(&disk, Path::new(file), 100).unwrap().as_deref(), Some(&b"mine"[..]), "{file}");
    }
}

#[test]
fn broker_refuses_to_start_in_directory_with_unrelated_files() {
    let disk = disk();
    put(&disk, "/data/holiday.jpg");
    let error = start_error(&disk).expect("the broker should refuse to start in a directory with unrelated files");
    assert!(error.contains("holiday.jpg"), "{error}");
    assert!(!disk.exists(Path::new("/data/meta.properties")).unwrap());
}

/// After a failed fsync, the page cache holds data that may never reach the disk. The seed determines how much does.
#[test]
fn recovery_distrusts_page_cache_after_failed_fsync() {
    for seed in 0..8 {
        let disk = SimDisk::new(seed);
        let failing = disk.clone();
        simulate(&disk, &[], async move |broker| {
            let mut client = Client::connect(&broker).await;
            client.create("t", &[]).await;
            assert_eq!(client.produce("t", -1, "first").await, (0, 0));
            let (call, path_contains) = (DiskCall::SyncData, "/data/t-0/".to_owned());
            failing.inject_fault(FaultRule { call, path_contains, after: 0, times: 1, failure: Failure::Eio });
            // The batch is too large for the journal, so it waits for the fsync of its segment.
            assert!(client.try_produce("t", -1, &"x".repeat(200_000)).await.is_none_or(|(error, _)| error != 0));
        });
        disk.crash(CrashMode::Process);
        let served = simulate(&disk, &[], async |broker| {
            let mut client = Client::connect(&broker).await;
            assert_eq!(client.produce("t", -1, "last").await.0, 0);
            client.read_all("t").await
        });
        disk.crash(CrashMode::KeepNone);
        assert_eq!(simulate(&disk, &[], async |broker| Client::connect(&broker).await.read_all("t").await), served);
    }
}

#[test]
fn min_insync_replicas_is_capped_at_replication_factor() {
    simulate(&disk(), &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[("min.insync.replicas", "2")]).await;
        assert_eq!(client.produce("t", -1, "value").await, (0, 0));
    });
}

#[test]
fn acked_record_is_readable_on_another_connection() {
    on_threads(&disk(), &[], async |threaded| {
        let mut writer = Client::new(threaded.connect().await.unwrap());
        let mut reader = Client::new(threaded.connect().await.unwrap());
        writer.create("t", &[]).await;
        for offset in 0..500 {
            let acks = if offset % 2 == 0 { -1 } else { 1 };
            assert_eq!(writer.produce("t", acks, "value").await, (0, offset));
            // The race window is short, so the test alternates which request is sent first.
            if offset % 4 < 2 {
                assert_eq!(reader.offset("t", LATEST).await, offset + 1);
            }
            assert_eq!(reader.fetch("t", offset).await, (0, vec!["value".to_owned()]), "offset {offset}");
        }
        threaded.broker.shutdown().await;
    });
}

/// Writes five records and shuts down cleanly, then writes five more and simulates a power loss. Returns the leader
/// epoch before the power loss, and the disk after it.
fn write_then_lose_power(flush_mode: &'static str) -> (i32, SimDisk) {
    let disk = disk();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[("flush.mode", flush_mode)]).await;
        client.produce_all("t", &numbered("value", 0..5)).await;
        broker.stop().await;
    });
    disk.crash(CrashMode::KeepNone);
    let epoch = simulate(&disk, &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        client.produce_all("t", &numbered("value", 5..10)).await;
        client.leader_epoch("t").await
    });
    disk.crash(CrashMode::KeepNone);
    (epoch, disk)
}

#[test]
fn crash_with_async_flush_bumps_leader_epoch() {
    let (before, disk) = write_then_lose_power("async");
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        assert_eq!(client.read_all("t").await, numbered("value", 0..5));
        let after = client.leader_epoch("t").await;
        assert!(after > before, "the leader epoch should increase, but went from {before} to {after}");
        assert_eq!(client.end_of_epoch("t", before).await, (before, 5));
        client.produce_all("t", &numbered("other", 0..3)).await;
        assert_eq!(client.end_of_epoch("t", before).await, (before, 5));
        assert_eq!(client.end_of_epoch("t", after).await, (after, 8));
    });
}

#[test]
fn crash_bumps_leader_epoch_even_after_switch_to_sync_flush() {
    let disk = disk();
    let disk_handle = disk.clone();
    let before = simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[("flush.mode", "async")]).await;
        client.produce_all("t", &numbered("value", 0..5)).await;
        // The flush that is triggered by leaving `flush.mode=async` fails, so the records never become durable.
        disk_handle.inject_fault(FaultRule {
            call: DiskCall::SyncData,
            path_contains: "/data/t-0/".into(),
            after: 0,
            times: 1,
            failure: Failure::Eio,
        });
        client.alter_config("t", "flush.mode", "sync").await;
        client.leader_epoch("t").await
    });
    disk.clear_faults();
    disk.crash(CrashMode::KeepNone);
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        assert_eq!(client.read_all("t").await, Vec::<String>::new());
        let after = client.leader_epoch("t").await;
        assert!(after > before, "the leader epoch should increase, but went from {before} to {after}");
    });
}

#[test]
fn leader_epoch_bump_is_retried_after_failed_start() {
    let (before, crashed) = write_then_lose_power("async");
    let mut failed_starts = 0;
    for after in 0..8 {
        let disk = crashed.image(CrashMode::KeepAll, after);
        disk.inject_fault(FaultRule {
            call: DiskCall::SyncData,
            path_contains: "__meta".into(),
            after,
            times: 1,
            failure: Failure::Eio,
        });
        failed_starts += u32::from(chronik_sim::standalone::start_error(&disk).is_some());
        disk.clear_faults();
        disk.crash(CrashMode::Process);
        let epoch = simulate(&disk, &[], async |broker| Client::connect(&broker).await.leader_epoch("t").await);
        assert!(
            epoch > before,
            "the leader epoch should increase, but went from {before} to {epoch} when fsync number {after} failed"
        );
    }
    assert!(failed_starts > 0, "a failed metadata log fsync should prevent at least one start");
}

#[test]
fn switching_from_async_flush_flushes_earlier_records() {
    let disk = disk();
    simulate(&disk, &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[("flush.mode", "async")]).await;
        client.produce_all("t", &numbered("value", 0..5)).await;
        client.alter_config("t", "flush.mode", "sync").await;
        // This record is acknowledged only after the flush that the config change started.
        client.produce_all("t", &numbered("value", 5..6)).await;
    });
    disk.crash(CrashMode::KeepNone);
    assert_eq!(read_back(&disk, "t"), numbered("value", 0..6));
}

#[test]
fn stored_config_takes_effect_even_if_client_disconnects() {
    const MESSAGE_TOO_LARGE: i16 = 10;
    const TOPICS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
    simulate(&disk(), &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        let large = "x".repeat(1_000);
        let mut set = 0;
        for (wait_ms, topic) in (0..).zip(TOPICS) {
            client.create(topic, &[]).await;
            client.produce_all(topic, &numbered("value", 0..1)).await;
            // Depending on `wait_ms`, the client disconnects before the request is processed, during the flush, or
            // after the response.
            Client::connect(&broker).await.alter_and_disconnect(topic, "max.message.bytes", "100", wait_ms).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            let is_set = client.config(topic, "max.message.bytes").await == "100";
            let rejected = client.produce(topic, -1, &large).await.0 == MESSAGE_TOO_LARGE;
            assert_eq!(
                is_set, rejected,
                "the described and effective configs differ when the client disconnects after {wait_ms} ms"
            );
            set += usize::from(is_set);
        }
        assert!(set > 0, "every client disconnected before its request was processed");
    });
}

#[test]
fn clean_shutdown_during_produces_keeps_acked_records() {
    const PRODUCERS: usize = 4;
    let disk = disk();
    let acknowledged = on_threads(&disk, &[], async |threaded| {
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        Client::new(threaded.connect().await.unwrap()).create("t", &[]).await;
        let mut producers = Vec::new();
        for producer in 0..PRODUCERS {
            let (mut client, acknowledged) = (Client::new(threaded.connect().await.unwrap()), acknowledged.clone());
            producers.push(tokio::spawn(async move {
                for number in 0.. {
                    let value = format!("{producer}-{number}");
                    match client.try_produce("t", -1, &value).await {
                        Some((0, _)) => acknowledged.lock().push(value),
                        _ => return,
                    }
                }
            }));
        }
        let busy = async {
            while acknowledged.lock().len() < 200 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), busy).await.expect("produce requests should be acknowledged");
        threaded.broker.shutdown().await;
        for producer in producers {
            tokio::time::timeout(Duration::from_secs(60), producer)
                .await
                .expect("every producer should notice the shutdown")
                .unwrap();
        }
        acknowledged.lock().clone()
    });
    disk.crash(CrashMode::KeepNone);
    assert!(disk.exists(Path::new("/data/.kafka_cleanshutdown")).unwrap(), "the clean shutdown marker is missing");
    let kept = read_back(&disk, "t");
    for value in acknowledged {
        assert!(kept.contains(&value), "acknowledged value {value} was lost");
    }
}

#[test]
fn idle_partition_is_evicted_and_needs_no_recovery() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        for topic in ["idle", "busy"] {
            client.create(topic, &[]).await;
            client.produce_all(topic, &numbered(topic, 0..5)).await;
        }
        assert_eq!(unclean_count(&disk_handle), 2);
        let idle_closed = async {
            for n in 5.. {
                client.produce_all("busy", &numbered("busy", n..n + 1)).await;
                if unclean_count(&disk_handle) == 1 {
                    return;
                }
                tokio::time::sleep(Duration::from_secs(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(200), idle_closed)
            .await
            .expect("the idle partition should be evicted");
        assert_eq!(client.read_all("idle").await, numbered("idle", 0..5), "the evicted partition should reopen");
    });
    for (seed, mode) in [CrashMode::Process].into_iter().chain(CrashMode::POWER_LOSS).enumerate() {
        let image = disk.image(mode, seed as u64);
        assert_eq!(read_back(&image, "idle"), numbered("idle", 0..5), "{mode:?}");
    }
    disk.crash(CrashMode::KeepNone);
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.produce_all("idle", &["again".to_owned()]).await;
        assert_eq!(client.offset("idle", LATEST).await, 6);
        client.delete("idle").await;
    });
}

#[test]
fn retention_applies_to_evicted_partition() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[("log.retention.check.interval.ms", "10000")], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[("retention.ms", "400000")]).await;
        client.produce_all("t", &numbered("value", 0..5)).await;
        tokio::time::sleep(Duration::from_secs(180)).await;
        assert_eq!(unclean_count(&disk_handle), 0, "the partition should be evicted");
        assert_eq!(client.offset("t", EARLIEST).await, 0);
        tokio::time::sleep(Duration::from_secs(240)).await;
        assert_eq!(unclean_count(&disk_handle), 0, "the partition should be evicted again after retention");
        assert_eq!(client.read_all("t").await, Vec::<String>::new());
        assert_eq!((client.offset("t", EARLIEST).await, client.offset("t", LATEST).await), (5, 5));
    });
}
