//! Tests of Fetch: long polling, size limits, fetch sessions and the offsets in responses.

use std::time::{Duration, Instant};

use crate::support::batch::{Batch, parse_batches};
use crate::support::broker::Broker;
use crate::support::conn::Conn;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::{producer, responses};

use crate::protocol::client::*;

#[test]
fn a_waiting_fetch_is_woken_by_an_append() {
    let broker = broker();
    let name = "wake";
    topic(&broker, name);
    let (mut reader, mut writer) = (connect(&broker), connect(&broker));
    let waiting = FetchParams { max_wait_ms: 30_000, min_bytes: 1, ..FetchParams::default() };
    let body = fetch(12, waiting, &[(Topic::named(name), vec![FetchPartition::at(0, 0)])]);
    let first = reader.send_request(FETCH, 12, &body).expect("request should be sent");
    // Responses are sent in request order, so this one waits behind the fetch.
    let second = reader.send_request(API_VERSIONS, 0, &[]).expect("request should be sent");
    assert!(is_quiet(&mut reader), "the fetch must wait for data");
    assert_eq!(write(&mut writer, name, 0, &Batch::one(b"awake")).error, 0);
    // The connection's timeout is shorter than `max_wait_ms`, so only the append can complete the fetch in time.
    let response = reader.recv_response(FETCH, 12, first).expect("append should complete the fetch");
    let fetched = responses::fetch(12, &response).expect("response should parse").partitions.remove(0);
    assert_eq!(
        parse_batches(&fetched.records).expect("record batches should parse")[0].values,
        vec![b"awake".to_vec()]
    );
    assert_eq!(fetched.high_watermark, 1);
    reader.recv_response(API_VERSIONS, 0, second).expect("second response should arrive");
}

/// Returns whether no data arrives within 200 ms. Tests use it to check that the broker does not answer a long-polling
/// fetch immediately.
fn is_quiet(conn: &mut Conn) -> bool {
    conn.stream().set_read_timeout(Some(Duration::from_millis(200))).expect("read timeout should be set");
    conn.stream().peek(&mut [0]).is_err()
}

#[test]
fn a_fetch_waits_for_min_bytes_or_max_wait() {
    let broker = broker();
    let name = "min";
    topic(&broker, name);
    let (mut reader, mut writer) = (connect(&broker), connect(&broker));
    write(&mut writer, name, 0, &Batch::one(b"little"));
    let waiting = FetchParams { max_wait_ms: 400, min_bytes: 1 << 20, ..FetchParams::default() };
    let started = Instant::now();
    let fetched = read_with(&mut reader, waiting, name, FetchPartition::at(0, 0));
    assert!(started.elapsed() >= Duration::from_millis(390), "the fetch returned after only {:?}", started.elapsed());
    assert_eq!(
        parse_batches(&fetched.records).expect("record batches should parse").len(),
        1,
        "the available data must be returned when the wait expires"
    );
    // It takes both appends to reach `min_bytes`, so only the second one completes the fetch.
    let waiting = FetchParams { max_wait_ms: 30_000, min_bytes: 1500, ..FetchParams::default() };
    let body = fetch(12, waiting, &[(Topic::named(name), vec![FetchPartition::at(0, 1)])]);
    let correlation_id = reader.send_request(FETCH, 12, &body).expect("request should be sent");
    for _ in 0..2 {
        write(&mut writer, name, 0, &Batch::one(&[1; 1000]));
    }
    let response = reader.recv_response(FETCH, 12, correlation_id).expect("appends should complete the fetch");
    let fetched = responses::fetch(12, &response).expect("response should parse").partitions.remove(0);
    assert_eq!(parse_batches(&fetched.records).expect("record batches should parse").len(), 2);
}

#[test]
fn fetching_from_segment_files_does_not_grow_memory() {
    const BATCHES: i64 = 24;
    let broker = broker();
    let name = "from-file";
    topic(&broker, name);
    let mut conn = connect(&broker);
    // The Produce requests are pipelined, so that the broker's memory use has already grown before the baseline RSS is
    // measured.
    let body = produce_one(9, Topic::named(name), 0, &Batch::one(&[5; 1_000_000]).encode());
    let sent: Vec<_> =
        (0..BATCHES).map(|_| conn.send_request(PRODUCE, 9, &body).expect("request should be sent")).collect();
    for id in sent {
        conn.recv_response(PRODUCE, 9, id).expect("Produce should get a response");
    }
    let Some((before, _)) = broker.rss_kib() else { return };
    for offset in 0..BATCHES {
        assert_eq!(read(&mut conn, name, offset).error, NONE);
    }
    let (after, _) = broker.rss_kib().expect("broker RSS should be readable");
    assert!(after < before + 8 * 1024, "RSS grew from {before} KiB to {after} KiB");
}

#[test]
fn fetch_error_is_returned_without_waiting() {
    let broker = broker();
    let name = "at-once";
    topic(&broker, name);
    let mut conn = connect(&broker);
    let waiting = FetchParams { max_wait_ms: 30_000, min_bytes: 1, ..FetchParams::default() };
    assert_eq!(read_with(&mut conn, waiting, name, FetchPartition::at(0, 5)).error, OFFSET_OUT_OF_RANGE);
}

/// Creates a topic with five batches of one 1,000-byte record each. Returns the size of a batch in bytes.
fn five_batches(broker: &Broker, name: &str) -> usize {
    topic(broker, name);
    let mut conn = connect(broker);
    let batch = Batch::one(&[5; 1000]);
    for _ in 0..5 {
        assert_eq!(write(&mut conn, name, 0, &batch).error, 0);
    }
    batch.encode().len()
}

#[test]
fn first_batch_is_returned_even_if_it_exceeds_the_limit() {
    let broker = broker();
    let name = "whole";
    let size = five_batches(&broker, name);
    let mut conn = connect(&broker);
    let base_offsets = |conn: &mut Conn, max_bytes: i32, partition_max: i32, offset: i64| {
        let p = FetchPartition { max_bytes: partition_max, ..FetchPartition::at(0, offset) };
        let fetched = read_with(conn, FetchParams { max_bytes, ..FetchParams::default() }, name, p);
        parse_batches(&fetched.records)
            .expect("record batches should parse")
            .iter()
            .map(|b| b.base_offset)
            .collect::<Vec<_>>()
    };
    let two_and_a_half = (size * 5 / 2) as i32;
    assert_eq!(base_offsets(&mut conn, 1, 1, 0), [0]);
    assert_eq!(base_offsets(&mut conn, 1, 1 << 20, 3), [3]);
    assert_eq!(base_offsets(&mut conn, 0, 0, 4), [4]);
    assert_eq!(base_offsets(&mut conn, 1 << 20, two_and_a_half, 0), [0, 1]);
    assert_eq!(base_offsets(&mut conn, two_and_a_half, 1 << 20, 1), [1, 2]);
    assert_eq!(base_offsets(&mut conn, 1 << 20, 1 << 20, 0), [0, 1, 2, 3, 4]);
}

#[test]
fn only_the_first_partition_may_exceed_the_limit() {
    let broker = broker();
    let (one, two) = ("limit.1", "limit.2");
    five_batches(&broker, one);
    five_batches(&broker, two);
    let small = FetchParams { max_bytes: 10, ..FetchParams::default() };
    let at = || vec![FetchPartition::at(0, 0)];
    let body = fetch(12, small, &[(Topic::named(one), at()), (Topic::named(two), at())]);
    let response = connect(&broker).call(FETCH, 12, &body).expect("request should get a response");
    let fetched = responses::fetch(12, &response).expect("response should parse");
    let batches: Vec<usize> = fetched
        .partitions
        .iter()
        .map(|p| parse_batches(&p.records).expect("record batches should parse").len())
        .collect();
    assert_eq!(batches, [1, 0]);
}

#[test]
fn a_fetch_from_within_a_batch_gets_the_whole_batch() {
    let broker = broker();
    let name = "within";
    topic(&broker, name);
    let mut conn = connect(&broker);
    write(&mut conn, name, 0, &Batch::of(&[b"0", b"1", b"2"]));
    let fetched = read(&mut conn, name, 2);
    let batch = parse_batches(&fetched.records).expect("record batches should parse").remove(0);
    assert_eq!((batch.base_offset, batch.last_offset_delta), (0, 2));
}

/// The client side of a fetch session (KIP-227): its connection, ID and next epoch.
struct FetchSession {
    conn: Conn,
    id: i32,
    epoch: i32,
}

impl FetchSession {
    fn next(
        &mut self,
        add: &[(Topic<'_>, Vec<FetchPartition>)],
        forget: &[(Topic<'_>, Vec<i32>)],
    ) -> responses::FetchResult {
        let params = FetchParams { session_id: self.id, session_epoch: self.epoch, ..FetchParams::default() };
        let response = self
            .conn
            .call(FETCH, 13, &fetch_forgetting(13, params, add, forget))
            .expect("request should get a response");
        let fetched = responses::fetch(13, &response).expect("response should parse");
        assert_eq!(fetched.error, NONE, "at epoch {}", self.epoch);
        (self.id, self.epoch) = (fetched.session_id, self.epoch + 1);
        fetched
    }
}

fn indexes(fetched: &responses::FetchResult) -> Vec<i32> {
    let mut all: Vec<i32> = fetched.partitions.iter().map(|p| p.index).collect();
    all.sort_unstable();
    all
}

#[test]
fn incremental_fetch_returns_only_changed_partitions() {
    let broker = broker();
    let name = "session";
    let id = broker.fresh_topic_with(NewTopic::new(name, 3)).expect("topic should be created");
    let topic = Topic::with_id(id);
    let mut writer = connect(&broker);
    let mut session = FetchSession { conn: connect(&broker), id: 0, epoch: 0 };

    let all = (0..3).map(|i| FetchPartition::at(i, 0)).collect();
    assert_eq!(
        indexes(&session.next(&[(topic, all)], &[])),
        [0, 1, 2],
        "the first response must include all partitions"
    );
    assert_ne!(session.id, 0, "the broker must create a session");
    assert_eq!(indexes(&session.next(&[], &[])), [] as [i32; 0], "unchanged partitions must be omitted");

    write(&mut writer, name, 1, &Batch::one(b"v"));
    let fetched = session.next(&[], &[]);
    assert_eq!(indexes(&fetched), [1]);
    assert_eq!((fetched.partitions[0].high_watermark, fetched.partitions[0].records.is_empty()), (1, false));

    let onward = vec![FetchPartition::at(1, 1)];
    assert_eq!(
        indexes(&session.next(&[(topic, onward)], &[])),
        [] as [i32; 0],
        "a fully read partition must be omitted"
    );
    write(&mut writer, name, 0, &Batch::one(b"v"));
    assert_eq!(
        indexes(&session.next(&[], &[(topic, vec![0])])),
        [] as [i32; 0],
        "a forgotten partition must be omitted"
    );

    let last = session.id;
    session.epoch = -1;
    assert_eq!(session.next(&[], &[]).session_id, 0, "epoch -1 must close the session");
    let params = FetchParams { session_id: last, session_epoch: 5, ..FetchParams::default() };
    let response = session.conn.call(FETCH, 13, &fetch(13, params, &[])).expect("request should get a response");
    assert_eq!(responses::fetch(13, &response).expect("response should parse").error, FETCH_SESSION_ID_NOT_FOUND);
}

#[test]
fn fetch_session_distinguishes_deleted_and_recreated_topics() {
    let broker = broker();
    let name = "gone";
    let old = Topic::with_id(topic(&broker, name));
    let mut session = FetchSession { conn: connect(&broker), id: 0, epoch: 0 };
    let errors = |fetched: &responses::FetchResult| {
        let mut errors: Vec<_> = fetched.partitions.iter().map(|p| (p.index, p.error)).collect();
        errors.sort_unstable();
        errors
    };
    // The second entry (partition 7) uses a topic ID that never exists.
    let topics = [(old, vec![FetchPartition::at(0, 0)]), (Topic::with_id([7; 16]), vec![FetchPartition::at(7, 0)])];
    assert_eq!(errors(&session.next(&topics, &[])), [(0, NONE), (7, UNKNOWN_TOPIC_ID)]);

    let mut await_error = |expected| {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let actual = errors(&session.next(&[], &[]));
            if actual == [(0, expected), (7, UNKNOWN_TOPIC_ID)] {
                return;
            }
            // Only Apache Kafka may need a retry here, because it responds to a topic change before its brokers have
            // applied it.
            assert!(broker.is_apache_kafka() && Instant::now() < deadline, "expected error {expected}, got {actual:?}");
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    connect(&broker)
        .call(DELETE_TOPICS, 6, &delete_topics(6, &[Topic::named(name)]))
        .expect("request should get a response");
    await_error(UNKNOWN_TOPIC_OR_PARTITION);
    let new = Topic::with_id(topic(&broker, name));
    await_error(INCONSISTENT_TOPIC_ID);

    // Adding the deleted topic's ID to the fetch session again returns the same error. The recreated topic's ID works
    // in the same session.
    let fetched = session.next(&[(old, vec![FetchPartition::at(0, 1)]), (new, vec![FetchPartition::at(0, 0)])], &[]);
    assert_eq!(errors(&fetched), [(0, NONE), (0, INCONSISTENT_TOPIC_ID), (7, UNKNOWN_TOPIC_ID)]);
    for epoch in [0, -1] {
        let params = FetchParams { session_epoch: epoch, ..FetchParams::default() };
        let response =
            session.conn.call(FETCH, 13, &fetch(13, params, &topics)).expect("request should get a response");
        let fetched = responses::fetch(13, &response).expect("response should parse");
        assert_eq!(
            errors(&fetched),
            [(0, UNKNOWN_TOPIC_ID), (7, UNKNOWN_TOPIC_ID)],
            "a full fetch must treat the old ID as unknown"
        );
    }
}

#[test]
fn waiting_fetch_fails_when_its_topic_is_deleted() {
    let broker = broker();
    let name = "gone.meanwhile";
    let id = topic(&broker, name);
    let mut reader = connect(&broker);
    let waiting = FetchParams { max_wait_ms: 30_000, ..FetchParams::default() };
    let body = fetch(13, waiting, &[(Topic::with_id(id), vec![FetchPartition::at(0, 0)])]);
    let correlation_id = reader.send_request(FETCH, 13, &body).expect("request should be sent");
    assert!(is_quiet(&mut reader), "the fetch must wait for data");
    connect(&broker)
        .call(DELETE_TOPICS, 6, &delete_topics(6, &[Topic::named(name)]))
        .expect("request should get a response");
    let response = reader.recv_response(FETCH, 13, correlation_id).expect("deletion should complete the fetch");
    let error = responses::fetch(13, &response).expect("response should parse").partitions[0].error;
    let allowed = [UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER];
    // Apache Kafka may resign leadership before it removes the topic from its metadata.
    assert!(allowed[..if broker.is_apache_kafka() { 2 } else { 1 }].contains(&error), "{error}");
}

#[test]
fn responses_include_high_watermark_and_log_start_offset() {
    let broker = broker();
    let name = "marks";
    topic(&broker, name);
    let mut conn = connect(&broker);
    for _ in 0..5 {
        write(&mut conn, name, 0, &Batch::one(b"v"));
    }
    let response =
        conn.call(DELETE_RECORDS, 2, &delete_records(2, name, &[(0, 3)])).expect("request should get a response");
    assert_eq!(responses::delete_records(2, &response).expect("response should parse"), vec![(3, NONE)]);
    let fetched = read(&mut conn, name, 3);
    assert_eq!(
        (fetched.error, fetched.log_start_offset, fetched.high_watermark, fetched.last_stable_offset),
        (NONE, 3, 5, 5)
    );
    let end = read(&mut conn, name, 5);
    assert_eq!((end.error, end.log_start_offset, end.high_watermark, end.records.len()), (NONE, 3, 5, 0));
    assert_eq!(read(&mut conn, name, 2).error, OFFSET_OUT_OF_RANGE, "a fetch below the log start offset must fail");
    assert_eq!(list_offset(&mut conn, name, -2).offset, 3);
    assert_eq!(write(&mut conn, name, 0, &Batch::one(b"v")).log_start_offset, 3);
    // Offset -1 deletes up to the high watermark.
    let response =
        conn.call(DELETE_RECORDS, 2, &delete_records(2, name, &[(0, -1)])).expect("request should get a response");
    assert_eq!(responses::delete_records(2, &response).expect("response should parse"), vec![(6, NONE)]);
}

#[test]
fn fetch_skips_batches_emptied_by_compaction() {
    let broker = Broker::start_with(&["log.cleaner.backoff.ms=0"]).unwrap_or_else(|e| panic!("{e}"));
    if broker.is_apache_kafka() {
        // Apache Kafka can return a response that contains only empty batches.
        return;
    }
    let name = "emptied";
    let compacted = NewTopic::new(name, 1).config("cleanup.policy", Some("compact"));
    // If the cleaner runs just before the last write, less than half of the log is dirty afterward.
    let compacted = compacted.config("min.cleanable.dirty.ratio", Some("0"));
    broker.fresh_topic_with(compacted.config("segment.bytes", Some("1048576"))).expect("topic should be created");
    let mut conn = connect(&broker);
    // Each record fills a segment and has the same key. Compaction removes the record but keeps its empty batch to
    // preserve the producer's last sequence number.
    for _ in 0..8 {
        let id = producer::new_id(&mut conn).expect("producer ID should be assigned");
        assert_eq!(write(&mut conn, name, 0, &Batch::one(&[7; 600_000]).with_producer(id, 0, 0)).error, NONE);
    }
    let deadline = Instant::now() + conn.timeout;
    for max_bytes in [1, 100, 1 << 20] {
        let at_start = FetchPartition { max_bytes, ..FetchPartition::at(0, 0) };
        loop {
            let fetched = read_with(&mut conn, FetchParams::default(), name, at_start);
            let batches = parse_batches(&fetched.records).expect("record batches should parse");
            let first = batches.iter().find(|batch| !batch.values.is_empty());
            // The active segment (offset 7) is not compacted, so the last compacted record (offset 6) also survives.
            if first.expect("every response should contain a record").base_offset == 6 {
                break;
            }
            assert!(Instant::now() < deadline, "timed out waiting for compaction");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
