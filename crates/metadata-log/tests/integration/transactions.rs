//! Tests that the active controller runs the transaction coordinator.

use std::sync::Arc;
use std::time::Instant;

use chronik_env::Env;
use chronik_env::clock::Clock;
use chronik_metadata::request::{InitProducer, TransactionOperation, Transactions};
use chronik_metadata_log::ControllerOptions;

use crate::common::*;

struct RunningClock(Instant);

impl Clock for RunningClock {
    fn wall_ms(&self) -> i64 {
        1_700_000_000_000 + self.monotonic_ms() as i64
    }

    fn monotonic_ms(&self) -> u64 {
        self.0.elapsed().as_millis() as u64
    }
}

#[tokio::test]
async fn transaction_times_out_without_waking_subscribers_of_cluster_changes() {
    let env = Env { clock: Arc::new(RunningClock(Instant::now())), ..env_on(&new_disk(1)) };
    let handle = start_on(&env, "cluster", ControllerOptions::default()).await.expect("the controller starts");
    let cluster_images = handle.log().subscribe_cluster();
    let run = async |operation| {
        let results = with_timeout(handle.transactions(Transactions::new(vec![operation]))).await;
        results.expect("the controller responds").remove(0).expect("the operation succeeds")
    };
    let (transactional_id, owner) = ("x".to_owned(), "alice".to_owned());
    let init = InitProducer { transactional_id, expected: None, timeout_ms: 20, max_timeout_ms: 20, owner };
    let producer = run(TransactionOperation::Init(init)).await;
    run(TransactionOperation::AddGroup { transactional_id: "x".into(), producer, group_id: "g".into() }).await;
    let mut images = handle.subscribe();
    let aborted =
        images.wait_for(|image| image.transactional_id("x").is_some_and(|id| id.state_name() == "CompleteAbort"));
    with_timeout(aborted).await.expect("the log is open");
    assert!(!cluster_images.has_changed().expect("the log is open"));
}
