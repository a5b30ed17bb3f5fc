//! Tests that the controller responds to requests in order, and only after their records have committed.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_env::Env;
use chronik_env::real::RealClock;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule};
use chronik_metadata::Image;
use chronik_metadata::controller::ControllerConfig;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::request::{BrokerHeartbeat, ChangeLogStart, DeleteTopics, TopicRef};
use chronik_metadata_log::{ControllerOptions, StartError, SubmitError};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use crate::common::*;

#[tokio::test]
async fn created_topic_is_visible_immediately_and_after_crash() {
    let disk = new_disk(1);
    let handle = start(&disk).await;
    for number in 0..50 {
        let name = format!("t{number}");
        assert_eq!(
            error_code(
                &with_timeout(handle.create_topics(create_request(&name))).await.expect("the controller responds")
            ),
            0
        );
        let image = handle.image();
        let topic = image.topic(&name).expect("the topic is visible immediately");
        assert_eq!((topic.partitions().len(), topic.partitions()[0].leader), (1, BrokerId(1)));
    }
    let hash = handle.image().hash();
    disk.crash(CrashMode::KeepNone);
    let recovered = open_unclean(&disk).await.expect("the log opens");
    assert_eq!(
        chronik_metadata_log::MetadataLog::image(&*recovered).hash(),
        hash,
        "a power loss must not lose acknowledged changes"
    );
}

#[tokio::test]
async fn timeline_is_replayed_after_a_crash() {
    let disk = new_disk(1);
    let handle = start(&disk).await;
    with_timeout(handle.create_topics(create_request("t"))).await.expect("the controller responds");
    let before = handle.timeline();
    disk.crash(CrashMode::KeepNone);
    let after = start_in_cluster(&disk, "cluster", ControllerOptions::default()).await.expect("it starts").timeline();
    assert!(after.newest_first().skip(1).eq(before.newest_first()));
    let expected = [
        "Node 1 became the controller. The node started as a standalone node.",
        "Topic t was created with 1 partition and replication factor 1.",
        "Node 1 registered.",
        "Node 1 became the controller. The node created the cluster.",
    ];
    assert_eq!(after.newest_first().map(|event| &event.message).collect::<Vec<_>>(), expected);
}

/// Each request becomes one metadata log entry, and concurrent requests share an fsync.
#[tokio::test]
async fn concurrent_requests_succeed_and_share_fsyncs() {
    let disk = new_disk(1);
    let handle = start(&disk).await;
    disk.record();
    let mut pending = tokio::task::JoinSet::new();
    for number in 0..1000 {
        let handle = handle.clone();
        pending.spawn(async move { handle.create_topics(create_request(&format!("t{number}"))).await });
    }
    while let Some(response) = with_timeout(pending.join_next()).await {
        assert_eq!(error_code(&response.expect("no task has panicked").expect("the controller responds")), 0);
    }
    let image = handle.image();
    assert_eq!((image.topic_count(), image.partition_count()), (1000, 1000));
    let ids: BTreeSet<_> = image.topics().map(|topic| topic.id).collect();
    assert_eq!(ids.len(), 1000);
    let syncs =
        disk.history().ops().iter().filter(|op| matches!(op, chronik_env::sim_disk::Op::SyncData { .. })).count();
    assert!(syncs < 200, "{syncs} fsyncs for 1,000 topics");
}

#[tokio::test]
async fn only_one_concurrent_create_of_a_topic_succeeds() {
    let handle = start(&new_disk(1)).await;
    let (a, b) = tokio::join!(handle.create_topics(create_request("t")), handle.create_topics(create_request("t")));
    assert_eq!(
        (error_code(&a.expect("the controller responds")), error_code(&b.expect("the controller responds"))),
        (0, 36)
    );
}

/// After a disk failure, no request may succeed, or fail with TOPIC_ALREADY_EXISTS because of a topic that was never
/// committed.
#[tokio::test]
async fn responses_never_reflect_uncommitted_records() {
    let disk = new_disk(1);
    let handle = start(&disk).await;
    let hash = handle.image().hash();
    disk.inject_fault(FaultRule {
        call: DiskCall::SyncData,
        path_contains: ".log".to_owned(),
        after: 0,
        times: 1,
        failure: Failure::Eio,
    });
    let (a, b, c) = tokio::join!(
        handle.create_topics(create_request("t")),
        handle.create_topics(create_request("t")),
        handle.create_topics(create_request("u"))
    );
    assert_eq!(a, Err(SubmitError::OutcomeUnknown));
    assert!(b.is_err() && c.is_err(), "{b:?} {c:?}");
    assert_eq!(handle.image().hash(), hash);
    let later = with_timeout(handle.create_topics(create_request("v"))).await;
    assert!(
        matches!(&later, Err(error @ SubmitError::Failed { .. }) if error.code() == ErrorCode::KafkaStorageError),
        "{later:?}"
    );
    assert_eq!(handle.controller(), None);
    assert_eq!(handle.image().hash(), hash);
}

/// While disk space or file descriptors are exhausted, requests are rejected and leave no state behind.
#[tokio::test]
async fn full_disk_is_retriable_and_log_recovers() {
    let calls = [
        (DiskCall::Write, ".log", 0),
        (DiskCall::Write, ".log", 3),
        (DiskCall::Open, ".log", 0),
        (DiskCall::OpenDir, "__meta-0", 0),
    ];
    for (call, path, after) in calls {
        let disk = new_disk(1);
        let handle = start(&disk).await;
        let hash = handle.image().hash();
        disk.inject_fault(FaultRule {
            call,
            path_contains: path.to_owned(),
            after,
            times: 1,
            failure: Failure::NoSpace,
        });
        let mut rejected = 0;
        for n in 0..40 {
            let (name, before) = (format!("t{n}"), handle.image().hash());
            match with_timeout(handle.create_topics(create_request(&name))).await {
                Ok(results) => assert_eq!(error_code(&results), 0),
                Err(error) => {
                    assert!(
                        matches!(error, SubmitError::OutOfResources { .. })
                            && error.code() == ErrorCode::KafkaStorageError,
                        "{error:?}"
                    );
                    assert_eq!(handle.image().hash(), before);
                    rejected += 1;
                }
            }
        }
        assert!(rejected > 0, "the injected {call:?} failure must reject a request");
        assert!(!handle.log().has_failed());
        disk.clear_faults();
        assert_eq!(
            error_code(
                &with_timeout(handle.create_topics(create_request("later")))
                    .await
                    .expect("disk space is available again")
            ),
            0
        );
        assert_ne!(handle.image().hash(), hash);
        let image = handle.image();
        handle.shutdown().await;
        assert_eq!(start(&disk).await.image().topic_count(), image.topic_count(), "{call:?}");
    }
}

/// If the metadata log rejects an oversized change, the controller discards that change. Later requests are handled as
/// if it had never been made.
#[tokio::test]
async fn rejected_entry_does_not_affect_later_requests() {
    let disk = new_disk(1);
    let handle = start(&disk).await;
    let mut large = create_request("large");
    large.topics[0].num_partitions = 1000;
    let (oversized, same, other) = tokio::join!(
        handle.create_topics(large.clone()),
        handle.create_topics(large),
        handle.create_topics(create_request("t"))
    );
    assert!(
        matches!(oversized, Err(SubmitError::Failed { .. })),
        "an entry larger than a segment must fail: {oversized:?}"
    );
    assert!(
        same.is_err() && other.is_err(),
        "requests that depend on the rejected entry must fail: {same:?} {other:?}"
    );
    assert_eq!(handle.image().topic_count(), 0);
    for name in ["large", "t"] {
        assert_eq!(
            error_code(
                &with_timeout(handle.create_topics(create_request(name))).await.expect("the controller responds")
            ),
            0,
            "{name}"
        );
    }
}

#[tokio::test]
async fn full_queue_returns_retriable_error() {
    let disk = new_disk(1);
    let options = ControllerOptions { queue_limit: 2, ..ControllerOptions::default() };
    let handle = start_in_cluster(&disk, "cluster", options).await.expect("the controller starts");
    let mut pending = tokio::task::JoinSet::new();
    for number in 0..100 {
        let handle = handle.clone();
        pending.spawn(async move { handle.create_topics(create_request(&format!("t{number}"))).await });
    }
    let (mut busy, mut succeeded) = (0, 0);
    while let Some(response) = with_timeout(pending.join_next()).await {
        match response.expect("no task has panicked") {
            Ok(_) => succeeded += 1,
            Err(error) => {
                assert_eq!((error.clone(), error.code()), (SubmitError::Busy, ErrorCode::RequestTimedOut));
                busy += 1;
            }
        }
    }
    assert!(busy > 0 && succeeded >= 2, "{busy} rejected as busy, {succeeded} succeeded");
    assert!(with_timeout(handle.create_topics(create_request("later"))).await.is_ok());
}

#[tokio::test]
async fn restart_keeps_cluster_id_and_increases_epoch() {
    let disk = new_disk(1);
    let mut last = 0;
    for restart in 0..3 {
        let handle = start(&disk).await;
        let image = handle.image();
        assert_eq!(
            (image.cluster_id(), image.controller(), handle.controller()),
            (Some("cluster"), Some(BrokerId(1)), Some(BrokerId(1)))
        );
        assert!(image.epoch() > last, "restart {restart}");
        assert_eq!(image.topic_count(), restart);
        last = image.epoch().0;
        with_timeout(handle.create_topics(create_request(&format!("t{restart}"))))
            .await
            .expect("the controller responds");
        with_timeout(handle.shutdown()).await;
    }
    let start_error = start_in_cluster(&disk, "other", ControllerOptions::default()).await.err();
    assert!(
        matches!(&start_error, Some(error @ StartError::Activate(_)) if error.to_string().contains("other")),
        "{start_error:?}"
    );
    assert_eq!(start(&disk).await.image().topic_count(), 3);
}

#[tokio::test]
async fn recreated_topic_inherits_no_state_after_restart() {
    let disk = new_disk(1);
    let handle = start(&disk).await;
    with_timeout(handle.create_topics(create_request("t"))).await.expect("the controller responds");
    let old = handle.image().topic("t").expect("the topic exists").id;
    let start_at =
        ChangeLogStart { topic_id: old, partition: PartitionId(0), offset: Offset(9), leader_epoch: LeaderEpoch(0) };
    assert_eq!(with_timeout(handle.change_log_start(start_at)).await, Ok(Ok(Offset(9))));
    let deleted = with_timeout(handle.delete_topics(DeleteTopics { topics: vec![TopicRef::Id(old)] }))
        .await
        .expect("the controller responds");
    assert!(deleted[0].result.is_ok());
    with_timeout(handle.create_topics(create_request("t"))).await.expect("the controller responds");
    with_timeout(handle.shutdown()).await;

    let image = start(&disk).await.image();
    let topic = image.topic("t").expect("the topic exists");
    assert!(topic.id != old && image.topic_by_id(old).is_none());
    assert_eq!(topic.partitions()[0].log_start_offset, 0);
}

#[tokio::test]
async fn shutdown_completes_queued_requests_and_rejects_new_ones() {
    let disk = new_disk(1);
    let handle = start(&disk).await;
    let mut pending = tokio::task::JoinSet::new();
    for number in 0..20 {
        let handle = handle.clone();
        pending.spawn(async move { handle.create_topics(create_request(&format!("t{number}"))).await });
    }
    tokio::task::yield_now().await;
    with_timeout(handle.shutdown()).await;
    let mut created = 0;
    while let Some(response) = with_timeout(pending.join_next()).await {
        match response.expect("no task has panicked") {
            Ok(results) => created += (error_code(&results) == 0) as u64,
            Err(error) => assert_eq!(error, SubmitError::Stopping),
        }
    }
    assert!(created > 0);
    assert_eq!(handle.image().topic_count(), created);
    assert_eq!(with_timeout(handle.create_topics(create_request("late"))).await, Err(SubmitError::Stopping));
    with_timeout(handle.shutdown()).await;
    assert_eq!(
        open_unclean(&disk)
            .await
            .map(|log| chronik_metadata_log::MetadataLog::image(&*log).topic_count())
            .expect("the log opens"),
        created
    );
}

#[tokio::test]
async fn subscribers_receive_image_updates() {
    let handle = start(&new_disk(1)).await;
    let mut images = handle.subscribe();
    with_timeout(handle.create_topics(create_request("t"))).await.expect("the controller responds");
    let image =
        with_timeout(images.wait_for(|image| image.topic("t").is_some())).await.expect("the log is running").clone();
    assert_eq!(handle.end_offset(), image.offset() + 1);
}

/// No request arrives after the last heartbeat, so the controller's own timer must trigger the fencing.
#[tokio::test]
async fn broker_is_unfenced_by_heartbeat_and_fenced_on_timeout() {
    const SESSION_MS: u64 = 200;
    let env = Env { clock: Arc::new(RealClock::default()), ..env_on(&new_disk(1)) };
    let rules = ControllerConfig { broker_session_timeout_ms: SESSION_MS, ..ControllerConfig::default() };
    let options = ControllerOptions { rules, ..ControllerOptions::default() };
    let handle = start_on(&env, "cluster", options).await.expect("the controller starts");
    register(&handle, 1).await;
    let broker_epoch = register(&handle, 2).await;
    let is_fenced = |image: &Arc<Image>, id| image.broker(id).expect("the broker is registered").fenced;
    assert!(is_fenced(&handle.image(), BrokerId(2)) && !is_fenced(&handle.image(), BrokerId(1)));

    let mut images = handle.subscribe();
    let heartbeat_ms = env.clock.monotonic_ms();
    let heartbeat = BrokerHeartbeat {
        broker_id: BrokerId(2),
        broker_epoch,
        metadata_offset: handle.image().offset(),
        want_fence: false,
        want_shut_down: false,
        fingerprint: None,
        disk: Default::default(),
        sync_latency: Default::default(),
        supported_level: LATEST_LEVEL,
        unreachable_brokers: Vec::new(),
    };
    let response = with_timeout(handle.heartbeat(heartbeat))
        .await
        .expect("the controller responds")
        .expect("the heartbeat is accepted");
    assert!(response.is_caught_up && response.is_fenced && !response.should_shut_down, "{response:?}");
    with_timeout(images.wait_for(|image| !is_fenced(image, BrokerId(2)))).await.expect("the log is running");
    with_timeout(images.wait_for(|image| is_fenced(image, BrokerId(2)))).await.expect("the log is running");
    assert!(env.clock.monotonic_ms() - heartbeat_ms >= SESSION_MS);
    assert!(!is_fenced(&handle.image(), BrokerId(1)), "the controller's own broker needs no heartbeats");
}
