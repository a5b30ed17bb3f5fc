//! Tests that client requests cannot keep the controller from its other work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_env::Env;
use chronik_env::clock::Clock;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::request::{
    AlterPartition, CommitOffsets, CoordinatorWrite, CreateTopics, NewTopic, RegisterBroker, Request, Response,
};
use chronik_metadata_log::{ControllerHandle, ControllerOptions, SubmitError};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use tokio::time::Instant;
use uuid::Uuid;

use crate::common::*;

/// A clock that advances by `step_ms` whenever it is read, so that every request appears to take that long.
#[derive(Default)]
struct SteppingClock {
    now_ms: AtomicU64,
    step_ms: AtomicU64,
}

impl Clock for SteppingClock {
    fn wall_ms(&self) -> i64 {
        1_700_000_000_000
    }

    fn monotonic_ms(&self) -> u64 {
        self.now_ms.fetch_add(self.step_ms.load(Ordering::Relaxed), Ordering::Relaxed)
    }
}

async fn start_with_handling_time(step_ms: u64) -> ControllerHandle {
    let clock = Arc::new(SteppingClock::default());
    let env = Env { clock: clock.clone(), ..env_on(&new_disk(1)) };
    let handle = start_on(&env, "cluster", ControllerOptions::default()).await.expect("the controller starts");
    register(&handle, 1).await;
    clock.step_ms.store(step_ms, Ordering::Relaxed);
    handle
}

/// Returns an offset commit that changes nothing, so the controller responds without waiting for the log.
fn empty_commit() -> Request {
    let commit = CommitOffsets { group_id: "g".to_owned(), topics: Vec::new(), retention_ms: None };
    let request = Box::new(Request::CommitOffsets(commit));
    Request::CoordinatorWrite(CoordinatorWrite {
        broker_id: BrokerId(1),
        since_offset: Offset(0),
        responds_before_commit: true,
        limits: Default::default(),
        request,
    })
}

#[tokio::test]
async fn broker_requests_go_ahead_of_full_client_queues() {
    const LIMIT: usize = 8;
    let options = ControllerOptions { queue_limit: LIMIT, ..ControllerOptions::default() };
    let handle = start_in_cluster(&new_disk(1), "cluster", options).await.expect("the controller starts");
    let broker_epoch = register(&handle, 1).await;
    let next_offset = handle.end_offset();
    for number in 0..LIMIT {
        drop(handle.queue(Request::CreateTopics(create_request(&format!("t{number}")))));
        drop(handle.queue(empty_commit()));
    }
    let overflow = handle.queue(empty_commit());
    let isr_change = handle.queue(Request::AlterPartition(AlterPartition {
        broker_id: BrokerId(1),
        broker_epoch,
        topic_id: Uuid::from_u128(7),
        partition: PartitionId(0),
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        isr: Vec::new(),
    }));
    let registration = handle.register_broker(RegisterBroker {
        broker_id: BrokerId(2),
        incarnation_id: Uuid::from_u128(6),
        directory_id: Uuid::nil(),
        endpoints: Vec::new(),
        rack: None,
        previous_epoch: None,
        supported_level: LATEST_LEVEL,
        is_controller_only: false,
    });
    let registered = with_timeout(registration).await.expect("the queue has capacity").expect("the broker is new");
    assert_eq!(registered.broker_epoch, next_offset.0, "the registration should be the first new entry");
    assert!(matches!(with_timeout(isr_change).await, Ok(Response::AlterPartition(_))));
    assert_eq!(overflow.await, Err(SubmitError::Busy));
}

#[tokio::test]
async fn controller_yields_its_thread_during_a_flood_of_requests() {
    let handle = start_with_handling_time(1).await;
    let mut flood: Vec<_> = (0..100).map(|_| handle.queue(empty_commit())).collect();
    let last = flood.pop().expect("the flood is not empty");
    with_timeout(flood.swap_remove(0)).await.expect("the controller responds");
    // A status query shares the queue of the heartbeats.
    with_timeout(handle.members()).await.expect("the controller responds");
    tokio::select! {
        biased;
        _ = last => panic!("the controller handled the whole flood before it ran anything else"),
        () = std::future::ready(()) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn slow_admin_request_delays_the_next_one_but_no_offset_commit() {
    const HANDLING_MS: u64 = 50;
    let handle = start_with_handling_time(HANDLING_MS).await;
    let validate = || handle.queue(Request::CreateTopics(CreateTopics { validate_only: true, ..create_request("t") }));
    let (first, second, start) = (validate(), validate(), Instant::now());
    first.await.expect("the controller responds");
    handle.queue(empty_commit()).await.expect("the controller responds");
    assert_eq!(start.elapsed(), Duration::ZERO);
    second.await.expect("the controller responds");
    assert!(start.elapsed() >= Duration::from_millis(3 * HANDLING_MS));
}

#[tokio::test]
async fn oversized_admin_request_is_rejected_before_it_reaches_the_controller() {
    let handle = start(&new_disk(1)).await;
    let request = |topics: usize, num_partitions, name_bytes| {
        let name = |number| format!("{number}{}", "x".repeat(name_bytes));
        let topic = |number| NewTopic { name: name(number), num_partitions, ..create_request("").topics.remove(0) };
        CreateTopics { topics: (0..topics).map(topic).collect(), validate_only: true, ..create_request("") }
    };
    for (topics, partitions, name_bytes) in [(30_000, 1, 0), (11, 10_000, 0), (300, 1, 30_000)] {
        let result = with_timeout(handle.create_topics(request(topics, partitions, name_bytes))).await;
        assert_eq!(result.map(drop).map_err(|error| error.code()), Err(ErrorCode::PolicyViolation), "{topics} topics");
    }
    let results = with_timeout(handle.create_topics(request(1, i32::MAX, 0))).await;
    assert!(results.expect("an invalid count gets its own error")[0].result.is_err());
}
