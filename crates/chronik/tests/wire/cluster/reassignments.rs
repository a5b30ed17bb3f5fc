//! Tests moving a partition and raising its replication factor while a producer writes to it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::support::batch::{Batch, parse_batches};
use crate::support::conn::Conn;
use crate::support::errors::*;
use crate::support::producer::new_id;
use crate::support::requests::*;
use crate::support::responses;

use crate::cluster::client::*;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const TOPIC: &str = "moving";

/// Returns the address of the partition's leader, according to the first node that responds.
fn leader(nodes: &[SocketAddr]) -> Result<SocketAddr, String> {
    let request = metadata(12, Some(&[Topic::named(TOPIC)]), false);
    let mut bodies = nodes.iter().filter_map(|node| call(*node, METADATA, 12, &request).ok());
    let body = bodies.next().ok_or("no node responded")?;
    let cluster = responses::metadata(12, &body).map_err(|e| e.to_string())?;
    let leader = cluster.topics[0].partitions.first().ok_or("the partition is not in the metadata yet")?.2;
    nodes.get((leader as usize).wrapping_sub(1)).copied().ok_or_else(|| format!("the leader is {leader}"))
}

/// Produces records numbered from 0 with an idempotent producer, following leader changes.
fn produce_until(should_stop: &AtomicBool, nodes: &[SocketAddr], acknowledged: &AtomicUsize) {
    let connect =
        || eventually("the leader accepts a connection", || Conn::open(leader(nodes)?).map_err(|e| e.to_string()));
    let mut conn = connect();
    let producer_id = new_id(&mut conn).expect("producer ID should be assigned");
    let mut next = 0;
    while !should_stop.load(Ordering::Relaxed) {
        let batch = Batch::one(next.to_string().as_bytes()).with_producer(producer_id, 0, next as i32).encode();
        let response = conn
            .call(PRODUCE, 9, &produce_one(9, Topic::named(TOPIC), 0, &batch))
            .expect("request should get a response");
        match responses::produce(9, &response).expect("response should parse")[0].error {
            NONE => {
                next += 1;
                acknowledged.store(next, Ordering::Relaxed);
            }
            NOT_LEADER_OR_FOLLOWER | UNKNOWN_TOPIC_OR_PARTITION => conn = connect(),
            error => panic!("the producer received unexpected error {error}"),
        }
    }
}

/// Reads all records as numbers. Waits for at least `at_least`, because a new leader's high watermark can lag at first.
fn read_all(nodes: &[SocketAddr], at_least: usize) -> Vec<usize> {
    let mut read = Vec::new();
    eventually("all records are read", || {
        let request =
            fetch(11, FetchParams::default(), &[(Topic::named(TOPIC), vec![FetchPartition::at(0, read.len() as i64)])]);
        let response = call(leader(nodes)?, FETCH, 11, &request).map_err(|e| e.to_string())?;
        let partition = &responses::fetch(11, &response).expect("response should parse").partitions[0];
        let batches = parse_batches(&partition.records).expect("record batches should parse");
        let values = batches.iter().flat_map(|batch| &batch.values);
        read.extend(
            values.map(|value| String::from_utf8_lossy(value).parse::<usize>().expect("value should be a number")),
        );
        let is_complete =
            partition.error == NONE && read.len() >= at_least && read.len() as i64 == partition.high_watermark;
        if is_complete { Ok(()) } else { Err(format!("{} records, error {}", read.len(), partition.error)) }
    });
    read
}

fn reassign(address: SocketAddr, version: i16, replicas: Option<&[i32]>) -> i16 {
    let request = alter_partition_reassignments(version, version == 0, TOPIC, 0, replicas);
    let response =
        call(address, ALTER_PARTITION_REASSIGNMENTS, version, &request).expect("request should get a response");
    responses::alter_partition_reassignments(version, &response).expect("response should parse")
}

/// Waits until no node reports a reassignment in progress.
fn await_reassignment(nodes: &Nodes) {
    let request = list_partition_reassignments(None);
    wait_for_agreement(nodes, (LIST_PARTITION_REASSIGNMENTS, 0), &request, |response| {
        let in_progress = responses::list_partition_reassignments(response).map_err(|e| e.to_string())?;
        if in_progress.is_empty() { Ok(()) } else { Err(format!("{in_progress:?}")) }
    });
}

#[test]
fn partition_is_reassigned_while_being_written_to() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    create(nodes.address(1), &NewTopic::new(TOPIC, -1).assigned(0, &[1]).replicas(-1));
    let addresses: Vec<_> = nodes.ids().map(|id| nodes.address(id)).collect();
    let (should_stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        scope.spawn(|| produce_until(&should_stop, &addresses, &acknowledged));
        // Dropping the guard stops the producer thread, even if a wait below times out and panics.
        let _stop_guard = SetOnDrop(&should_stop);
        let wait_for_progress = || {
            let before = acknowledged.load(Ordering::Relaxed);
            eventually("records are acknowledged", || match acknowledged.load(Ordering::Relaxed) {
                now if now >= before + 10 => Ok(()),
                now => Err(format!("{before} before, {now} now")),
            });
        };
        wait_for_progress();
        assert_eq!(reassign(addresses[2], 0, Some(&[2])), NONE);
        await_reassignment(&nodes);
        assert_eq!(leader(&addresses), Ok(addresses[1]));
        wait_for_progress();
        let is_deleted =
            || if nodes.has_log(1, TOPIC, 0) { Err("the directory still exists".to_owned()) } else { Ok(()) };
        eventually("the old replica's log is deleted", is_deleted);

        assert_eq!(reassign(addresses[0], 1, Some(&[3, 1, 2])), INVALID_REPLICATION_FACTOR);
        assert_eq!(reassign(addresses[0], 0, Some(&[3, 1, 2])), NONE);
        await_reassignment(&nodes);
        assert_eq!(reassign(addresses[0], 1, None), NO_REASSIGNMENT_IN_PROGRESS);
        wait_for_progress();
    });

    let acknowledged = acknowledged.into_inner();
    let read = read_all(&addresses, acknowledged);
    assert!(read.iter().copied().eq(0..read.len()), "{acknowledged} of {read:?}");
    let leader_id =
        addresses.iter().position(|node| Ok(*node) == leader(&addresses)).expect("partition should have a leader") + 1;
    nodes.kill(leader_id as i32);
    assert_eq!(read_all(&addresses, read.len()), read, "the remaining replicas must have all records");
}
