//! Helpers for common requests. They panic if the broker is unreachable or its response is malformed.

use std::time::{Duration, Instant};

use crate::support::batch::Batch;
use crate::support::broker::Broker;
use crate::support::conn::Conn;
use crate::support::requests::*;
use crate::support::responses::{self, FetchedPartition, ListedOffset, ProducedPartition};

const READABLE: &str = "response should parse";

pub fn broker() -> Broker {
    Broker::start().unwrap_or_else(|e| panic!("{e}"))
}

pub fn connect(broker: &Broker) -> Conn {
    broker.connect().expect("connection should open")
}

/// Creates an empty single-partition topic and returns its ID.
pub fn topic(broker: &Broker, name: &str) -> [u8; 16] {
    broker.fresh_topic(name).expect("topic should be created")
}

pub fn write(conn: &mut Conn, topic: &str, partition: i32, batch: &Batch) -> ProducedPartition {
    write_bytes(conn, topic, partition, &batch.encode())
}

pub fn write_bytes(conn: &mut Conn, topic: &str, partition: i32, records: &[u8]) -> ProducedPartition {
    let body = produce_one(9, Topic::named(topic), partition, records);
    let response = conn.call(PRODUCE, 9, &body).expect("Produce should get a response");
    responses::produce(9, &response).expect(READABLE).pop().expect("response should include the partition")
}

/// Fetches from partition 0 without waiting.
pub fn read(conn: &mut Conn, topic: &str, offset: i64) -> FetchedPartition {
    read_with(conn, FetchParams::default(), topic, FetchPartition::at(0, offset))
}

pub fn read_with(conn: &mut Conn, params: FetchParams, topic: &str, p: FetchPartition) -> FetchedPartition {
    let body = fetch(12, params, &[(Topic::named(topic), vec![p])]);
    let response = conn.call(FETCH, 12, &body).expect("Fetch should get a response");
    responses::fetch(12, &response).expect(READABLE).partitions.pop().expect("response should include the partition")
}

/// Looks up the offset for `timestamp` in partition 0.
pub fn list_offset(conn: &mut Conn, topic: &str, timestamp: i64) -> ListedOffset {
    let body = list_offsets(7, 0, topic, &[(0, -1, timestamp)]);
    let response = conn.call(LIST_OFFSETS, 7, &body).expect("ListOffsets should get a response");
    responses::list_offsets(7, &response).expect(READABLE).pop().expect("response should include the partition")
}

/// Waits until the group's coordinator is available. Apache Kafka must first create `__consumer_offsets`.
pub fn await_coordinator(conn: &mut Conn, group: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let response =
            conn.call(OFFSET_FETCH, 9, &offset_fetch(9, group, None)).expect("OffsetFetch should get a response");
        let offsets = responses::offset_fetch(9, &response).expect(READABLE);
        if offsets.iter().all(|offset| offset.error == 0) {
            return;
        }
        assert!(Instant::now() < deadline, "{offsets:?}");
        let result = conn.call(FIND_COORDINATOR, 4, &find_coordinator(4, 0, &[group]));
        result.expect("FindCoordinator should get a response");
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub fn describe(conn: &mut Conn, topics: Option<&[Topic<'_>]>, auto_create: bool) -> responses::Metadata {
    let response = conn.call(METADATA, 12, &metadata(12, topics, auto_create)).expect("Metadata should get a response");
    responses::metadata(12, &response).expect(READABLE)
}
