//! Tests of how a broker applies metadata changes: their order, batching and retries.

use std::time::Duration;

use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, Op};
use chronik_metadata::request::RaiseLeaderEpochs;
use chronik_protocol::messages::{DeleteTopicsRequest, TopicName};
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId};
use chronik_sim::standalone::simulate;
use chronik_sim::threads::{Threaded, on_threads};
use chronik_storage::checkpoint::RECOVERY_POINT;
use tokio::time::sleep;

use crate::scenarios::client::{Client, LATEST, disk, numbered, unclean_count};
use crate::scenarios::threads::{client, exists, until};

const KAFKA_STORAGE_ERROR: i16 = 56;

/// Creates the topics with one record each.
async fn fill(client: &mut Client, topics: &[String]) {
    for topic in topics {
        client.create(topic, &[]).await;
        assert_eq!(client.produce(topic, -1, "old").await, (0, 0));
    }
}

async fn delete_all(client: &mut Client, topics: &[String]) {
    let names = topics.iter().map(|topic| TopicName(topic.clone().into())).collect();
    let response = client.call(&DeleteTopicsRequest::default().with_topic_names(names).with_timeout_ms(5_000), 5).await;
    assert!(response.responses.iter().all(|result| result.error_code == 0));
}

/// Raises the leader epoch of an open partition, and waits until the partition has applied it.
async fn change_leader_epoch(threaded: &Threaded, client: &mut Client, topic: &str) {
    let topic_id = threaded.broker.image().topic(topic).expect("the topic should exist").id;
    let request = RaiseLeaderEpochs {
        broker_id: BrokerId(1),
        broker_epoch: threaded.broker.image().broker(BrokerId(1)).expect("the broker is registered").epoch,
        partitions: vec![(topic_id, PartitionId(0))],
        above_epoch: LeaderEpoch(6),
        lossy_partitions: Vec::new(),
    };
    threaded.broker.controller().raise_leader_epochs(request).await.unwrap().unwrap();
    let applied = async {
        while client.end_of_epoch(topic, 7).await.0 != 7 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), applied).await.expect("the leader change should be applied");
}

#[test]
fn stalled_deletion_delays_no_other_change() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[("log.flush.offset.checkpoint.interval.ms", "20")], async move |threaded| {
        let (mut client, mut deleting) = (client(&threaded).await, client(&threaded).await);
        fill(&mut client, &["t".into(), "gone".into()]).await;
        // The gate must not block a flush of `gone` instead of its removal.
        until("the logs are flushed", || unclean_count(&disk_handle) == 0).await;
        // A waiting fetch keeps the log of `t` open.
        let mut waiting = super::threads::client(&threaded).await;
        waiting.begin_fetch("t", 1, 300_000).await;
        let removal = disk_handle.block_calls(DiskCall::Entry, "/data/gone-0");
        deleting.begin_delete("gone").await;
        until("the directory is being removed", || removal.blocked_calls() > 0).await;
        change_leader_epoch(&threaded, &mut client, "t").await;
        client.alter_config("t", "retention.ms", "-1").await;
        client.delete_records("t", 1).await;
        fill(&mut client, &["new".into()]).await;
        drop(removal);
        until("the directory is removed", || !exists(&disk_handle, "/data/gone-0")).await;
        threaded.broker.shutdown().await;
    });
}

#[test]
fn stalled_config_change_does_not_delay_a_leader_change() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let (mut other, mut writing, mut altering) =
            (client(&threaded).await, client(&threaded).await, client(&threaded).await);
        fill(&mut other, &["t".into(), "busy".into()]).await;
        let append = disk_handle.block_calls(DiskCall::Write, "/data/busy-0/");
        let written = tokio::spawn(async move { writing.produce("busy", -1, "late").await });
        until("a produce request holds the log lock", || append.blocked_calls() > 0).await;
        let altered = tokio::spawn(async move { altering.alter_config("busy", "retention.ms", "-1").await });
        until("the config change is committed", || !threaded.broker.image().topic_configs("busy").is_empty()).await;
        change_leader_epoch(&threaded, &mut other, "t").await;
        assert!(!altered.is_finished());
        drop(append);
        assert_eq!(written.await.unwrap(), (0, 1));
        altered.await.unwrap();
        threaded.broker.shutdown().await;
    });
}

#[test]
fn batch_of_deletions_writes_the_checkpoints_once_and_survives_a_crash_at_any_point() {
    let disk = disk();
    let disk_handle = disk.clone();
    let topics = numbered("gone", 0..4);
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        fill(&mut client, &numbered("gone", 0..4)).await;
        fill(&mut client, &["kept".into()]).await;
        broker.stop().await;
    });
    disk.crash(CrashMode::Process);
    let history = simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        assert_eq!(client.offset("kept", LATEST).await, 1);
        disk_handle.record();
        delete_all(&mut client, &topics).await;
        disk_handle.history()
    });
    let is_checkpoint_write = |op: &&Op| matches!(op, Op::Rename { to_name, .. } if &**to_name == RECOVERY_POINT);
    assert_eq!(history.ops().iter().filter(is_checkpoint_write).count(), 1);
    let mut replay = history.replay();
    while replay.step().is_some() {
        for mode in [CrashMode::KeepNone, CrashMode::Process] {
            simulate(&replay.image(mode, 1), &[], async |broker| {
                let mut client = Client::connect(&broker).await;
                for topic in numbered("gone", 0..4) {
                    let was_deleted = client.try_create(&topic, &[]).await == 0;
                    assert_eq!(client.produce(&topic, -1, "new").await, (0, i64::from(!was_deleted)));
                }
                assert_eq!(client.read_all("kept").await, ["old"]);
            });
        }
    }
}

#[test]
fn failed_removal_is_retried_and_a_recreated_topic_starts_empty() {
    for (call, path, failure) in
        [(DiskCall::Entry, "/data/gone-", Failure::Eio), (DiskCall::Write, RECOVERY_POINT, Failure::NoSpace)]
    {
        let disk = disk();
        let disk_handle = disk.clone();
        simulate(&disk, &[("log.flush.offset.checkpoint.interval.ms", "100")], async move |broker| {
            let (mut client, topics) = (Client::connect(&broker).await, numbered("gone", 0..2));
            fill(&mut client, &topics).await;
            // Simulated time passes until the logs have checkpoint entries.
            sleep(Duration::from_secs(1)).await;
            disk_handle.inject_fault(FaultRule {
                call,
                path_contains: path.into(),
                after: 0,
                times: u64::MAX,
                failure,
            });
            delete_all(&mut client, &topics).await;
            client.create("gone-0", &[]).await;
            assert_eq!(client.produce("gone-0", -1, "new").await.0, KAFKA_STORAGE_ERROR, "{call:?}");
            assert!(exists(&disk_handle, "/data/gone-1-0"));
            disk_handle.clear_faults();
            until("the removal is retried", || !exists(&disk_handle, "/data/gone-1-0")).await;
            assert_eq!(client.produce("gone-0", -1, "new").await, (0, 0));
        });
    }
}
