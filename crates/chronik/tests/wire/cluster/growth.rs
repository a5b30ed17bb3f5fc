//! Tests growing a standalone node into a cluster without interrupting its clients.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use crate::support::batch::{Batch, parse_batches};
use crate::support::conn::Conn;
use crate::support::errors::*;
use crate::support::producer::new_id;
use crate::support::requests::*;
use crate::support::responses;

use crate::cluster::client::*;
use crate::cluster::consistency::{check_committed, commit};
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const TOPIC: &str = "of-old";
/// Success and the error codes after which clients retry.
const RETRIABLE: &[i16] =
    &[NONE, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, UNKNOWN_LEADER_EPOCH];

/// The progress of the producer thread.
#[derive(Default)]
struct ProducerProgress {
    acknowledged: AtomicUsize,
    is_finished: AtomicBool,
}

/// Produces records numbered from 0 with an idempotent producer on one connection, until `should_stop` is set.
fn produce_until(should_stop: &AtomicBool, mut conn: Conn, progress: &ProducerProgress) {
    let _finish_guard = SetOnDrop(&progress.is_finished);
    let producer_id = new_id(&mut conn).expect("producer ID should be assigned");
    let mut next = 0;
    while !should_stop.load(Ordering::Relaxed) {
        let batch = Batch::one(next.to_string().as_bytes()).with_producer(producer_id, 0, next as i32).encode();
        let request = produce_one(9, Topic::named(TOPIC), 0, &batch);
        let response = conn.call(PRODUCE, 9, &request).expect("producer connection should stay open");
        let error = responses::produce(9, &response).expect("response should parse")[0].error;
        assert!(RETRIABLE.contains(&error), "the producer received non-retriable error {error}");
        if error == NONE {
            next += 1;
            progress.acknowledged.store(next, Ordering::Relaxed);
        }
    }
}

/// Consumes all produced records on one connection and asserts that they arrive in order without gaps.
fn consume_all(mut conn: Conn, progress: &ProducerProgress) {
    let params = FetchParams { max_wait_ms: 100, ..FetchParams::default() };
    let (mut next, mut last_progress) = (0, Instant::now());
    while !progress.is_finished.load(Ordering::Relaxed) || next < progress.acknowledged.load(Ordering::Relaxed) {
        assert!(last_progress.elapsed() < WAIT_TIMEOUT, "timed out waiting for record {next}");
        let request = fetch(11, params, &[(Topic::named(TOPIC), vec![FetchPartition::at(0, next as i64)])]);
        let response = conn.call(FETCH, 11, &request).expect("consumer connection should stay open");
        let fetched = responses::fetch(11, &response).expect("response should parse");
        for partition in &fetched.partitions {
            assert!(
                RETRIABLE.contains(&partition.error),
                "the consumer received non-retriable error {}",
                partition.error
            );
            for value in parse_batches(&partition.records)
                .expect("record batches should parse")
                .iter()
                .flat_map(|batch| &batch.values)
            {
                assert_eq!(*value, next.to_string().into_bytes());
                (next, last_progress) = (next + 1, Instant::now());
            }
        }
    }
}

#[test]
fn clients_are_not_interrupted_when_nodes_join() {
    let mut nodes = Nodes::start_standalone(SHORT_SESSIONS);
    create(nodes.address(1), &NewTopic::new(TOPIC, 1));
    commit(&nodes, "g", TOPIC, 7);
    let before = agreed_metadata(&nodes);
    let connect = || Conn::open(nodes.address(1)).expect("connection should open");
    let (producer, consumer) = (connect(), connect());
    let (should_stop, progress) = (AtomicBool::new(false), ProducerProgress::default());
    std::thread::scope(|scope| {
        scope.spawn(|| produce_until(&should_stop, producer, &progress));
        scope.spawn(|| consume_all(consumer, &progress));
        // Dropping the guard stops the producer and consumer threads, even if a wait below times out and panics.
        let _stop_guard = SetOnDrop(&should_stop);
        let wait_for_progress = || {
            let before = progress.acknowledged.load(Ordering::Relaxed);
            eventually("records are acknowledged", || match progress.acknowledged.load(Ordering::Relaxed) {
                now if now >= before + 10 => Ok(()),
                now => Err(format!("{before} before, {now} now")),
            });
        };
        wait_for_progress();
        for _ in 0..2 {
            nodes.add();
            wait_for_progress();
        }
        agreed_metadata(&nodes);
        wait_for_progress();
    });

    let after = agreed_metadata(&nodes);
    let ids = |metadata: &responses::Metadata| (metadata.cluster_id.clone(), metadata.topics[0].id);
    assert_eq!((ids(&after), topic_names(&after)), (ids(&before), topic_names(&before)));
    check_committed(&nodes, "g", 7);

    // Each node has stored its ID and its peers' addresses, so it restarts without flags.
    nodes.stop_all();
    nodes.clear_flags();
    nodes.start_all();
    assert_eq!(agreed_metadata(&nodes).cluster_id, before.cluster_id);
    check_committed(&nodes, "g", 7);
}
