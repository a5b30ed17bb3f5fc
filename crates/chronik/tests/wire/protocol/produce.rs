//! Tests of Produce: response order, `acks`, preservation of batch bytes, idempotence and log append time.

use crate::support::batch::{Batch, TIMESTAMP_TYPE_BIT, parse_batches};
use crate::support::broker::Broker;
use crate::support::conn::request;
use crate::support::errors::{OUT_OF_ORDER_SEQUENCE_NUMBER, UNKNOWN_TOPIC_OR_PARTITION};
use crate::support::requests::*;
use crate::support::{codec, producer, responses};

use crate::protocol::client::*;

#[test]
fn pipelined_produce_responses_arrive_in_order() {
    const REQUESTS: i32 = 100;
    let broker = broker();
    let name = "order";
    topic(&broker, name);
    let mut conn = connect(&broker);
    let one = |n: i32| {
        request(PRODUCE, 9, n, &produce_one(9, Topic::named(name), 0, &Batch::one(n.to_string().as_bytes()).encode()))
    };
    let all: Vec<u8> = (0..REQUESTS).flat_map(one).collect();
    conn.send(&all).expect("requests should be sent");
    for n in 0..REQUESTS {
        let response = conn.recv_response(PRODUCE, 9, n).expect("responses should arrive in order");
        let partition = responses::produce(9, &response)
            .expect("response should parse")
            .pop()
            .expect("response should include the partition");
        assert_eq!((partition.error, partition.base_offset), (0, i64::from(n)));
    }
    let fetched = read(&mut conn, name, 0);
    let values: Vec<Vec<u8>> = parse_batches(&fetched.records)
        .expect("record batches should parse")
        .into_iter()
        .flat_map(|b| b.values)
        .collect();
    let sent: Vec<Vec<u8>> = (0..REQUESTS).map(|n| n.to_string().into_bytes()).collect();
    assert_eq!(values, sent);
}

#[test]
fn different_requests_on_one_connection_keep_their_order() {
    let broker = broker();
    let name = "mixed";
    topic(&broker, name);
    let mut conn = connect(&broker);
    let write = produce_one(9, Topic::named(name), 0, &Batch::one(b"v").encode());
    let all = [
        request(PRODUCE, 9, 1, &write),
        request(API_VERSIONS, 0, 2, &[]),
        request(PRODUCE, 9, 3, &write),
        request(METADATA, 12, 4, &metadata_request(name)),
        request(LIST_OFFSETS, 7, 5, &list_offsets(7, 0, name, &[(0, -1, -1)])),
    ];
    conn.send(&all.concat()).expect("requests should be sent");
    conn.recv_response(PRODUCE, 9, 1).expect("first response should arrive");
    conn.recv_response(API_VERSIONS, 0, 2).expect("second response should arrive");
    conn.recv_response(PRODUCE, 9, 3).expect("third response should arrive");
    conn.recv_response(METADATA, 12, 4).expect("fourth response should arrive");
    let listed = conn.recv_response(LIST_OFFSETS, 7, 5).expect("fifth response should arrive");
    // A request sees the effect of every Produce request that preceded it on the same connection.
    assert_eq!(responses::list_offsets(7, &listed).expect("response should parse")[0].offset, 2);
}

fn metadata_request(name: &str) -> Vec<u8> {
    metadata(12, Some(&[Topic::named(name)]), false)
}

#[test]
fn acks_0_gets_no_response() {
    let broker = broker();
    let name = "silence";
    topic(&broker, name);
    let mut conn = connect(&broker);
    for n in 0..3 {
        let body = produce(9, 0, &[(Topic::named(name), &[(0, Some(&Batch::one(&[n]).encode()))])]);
        conn.send_request(PRODUCE, 9, &body).expect("request should be sent");
    }
    // The next frame must be the response to this request, because the Produce requests get none.
    conn.call(API_VERSIONS, 0, &[]).expect("next response should be for ApiVersions");
    let waiting = FetchParams { max_wait_ms: 10_000, min_bytes: 1, ..FetchParams::default() };
    let last = read_with(&mut conn, waiting, name, FetchPartition::at(0, 2));
    assert_eq!(last.error, 0, "a fetch from the last record's offset must succeed");
    let batches = parse_batches(&last.records).expect("record batches should parse");
    let values: Vec<Vec<u8>> = batches.into_iter().flat_map(|b| b.values).collect();
    assert_eq!(values, [[2]], "high watermark {}", last.high_watermark);
}

#[test]
fn acks_1_and_all_return_base_and_log_start_offsets() {
    let broker = broker();
    let name = "acks";
    topic(&broker, name);
    let mut conn = connect(&broker);
    for (n, acks) in [1, -1, 1].into_iter().enumerate() {
        let body = produce(9, acks, &[(Topic::named(name), &[(0, Some(&Batch::of(&[b"a", b"b"]).encode()))])]);
        let response = conn.call(PRODUCE, 9, &body).expect("request should get a response");
        let p = responses::produce(9, &response)
            .expect("response should parse")
            .pop()
            .expect("response should include the partition");
        assert_eq!((p.error, p.base_offset, p.log_append_time_ms, p.log_start_offset), (0, 2 * n as i64, -1, 0));
    }
}

#[test]
fn batch_is_unchanged_except_for_offset_and_epoch() {
    let broker = broker();
    let name = "bytes";
    topic(&broker, name);
    let mut conn = connect(&broker);
    let mut sent = Vec::new();
    for codec in [codec::NONE, codec::GZIP, codec::SNAPPY, codec::LZ4, codec::ZSTD] {
        let mut batch = Batch::of(&[b"one", b"", &[7; 5000]]).compressed(codec);
        batch.records[0].key = None;
        batch.records[1].value = None;
        batch.records[2].headers = vec![("h".into(), Some(b"x".to_vec())), ("empty".into(), None)];
        let bytes = batch.encode();
        let response = write_bytes(&mut conn, name, 0, &bytes);
        assert_eq!((response.error, response.base_offset), (0, 3 * i64::from(codec)), "{}", codec::name(codec));
        sent.push(bytes);
    }
    let fetched = read(&mut conn, name, 0).records;
    let batches = parse_batches(&fetched).expect("record batches should parse");
    assert_eq!(batches.len(), sent.len());
    let mut at = 0;
    for (i, (batch, sent)) in batches.iter().zip(&sent).enumerate() {
        assert_eq!(batch.base_offset, 3 * i as i64);
        assert!(batch.leader_epoch >= 0, "the broker must set the leader epoch");
        assert!(batch.is_crc_valid);
        // The first 16 bytes are the base offset, the batch length and the leader epoch.
        assert_eq!(&fetched[at + 16..at + batch.size], &sent[16..], "{}", codec::name(i as i16));
        at += batch.size;
    }
}

#[test]
fn duplicate_batch_returns_its_original_offset() {
    let broker = broker();
    let name = "duplicates";
    topic(&broker, name);
    let mut conn = connect(&broker);
    let id = producer::new_id(&mut conn).expect("producer ID should be assigned");
    let batch = |sequence: i32| Batch::of(&[b"a", b"b"]).with_producer(id, 0, sequence);
    for n in 0..5 {
        assert_eq!(write(&mut conn, name, 0, &batch(2 * n)).base_offset, i64::from(2 * n));
    }
    for n in [0, 3, 4, 0] {
        let again = write(&mut conn, name, 0, &batch(2 * n));
        assert_eq!((again.error, again.base_offset), (0, i64::from(2 * n)), "the batch at sequence {}", 2 * n);
    }
    assert_eq!(list_offset(&mut conn, name, -1).offset, 10, "duplicates must not be appended");
    let after = write(&mut conn, name, 0, &batch(10));
    assert_eq!((after.error, after.base_offset), (0, 10));
}

/// The topic appears between two pipelined batches. The second batch must not overtake the first.
#[test]
fn batches_behind_a_rejected_batch_get_its_retriable_error() {
    let broker = broker();
    let name = "late";
    let mut conn = connect(&broker);
    let id = producer::new_id(&mut conn).expect("producer ID should be assigned");
    let mut send = |sequence| {
        let produced = write(&mut conn, name, 0, &Batch::of(&[b"a", b"b"]).with_producer(id, 0, sequence));
        (produced.error, produced.base_offset)
    };
    let rejected = (UNKNOWN_TOPIC_OR_PARTITION, -1);
    assert_eq!(send(0), rejected);
    topic(&broker, name);
    assert_eq!([2, 4].map(&mut send), [rejected; 2]);
    assert_eq!([0, 2, 4].map(&mut send), [(0, 0), (0, 2), (0, 4)], "the retries should be appended in order");
    assert_eq!(send(8).0, OUT_OF_ORDER_SEQUENCE_NUMBER, "a gap without a rejected batch is still reported");
}

#[test]
fn sequence_number_wraps_around_to_0() {
    let broker = broker();
    let name = "wrap";
    topic(&broker, name);
    let mut conn = connect(&broker);
    let id = producer::new_id(&mut conn).expect("producer ID should be assigned");
    // A producer that is unknown to the partition may start at any sequence number.
    for (sequence, values) in [(i32::MAX - 1, 3), (1, 1)] {
        let batch = Batch::of(&vec![b"v".as_slice(); values]).with_producer(id, 0, sequence);
        assert_eq!(write(&mut conn, name, 0, &batch).error, 0, "at sequence {sequence}");
    }
}

#[test]
fn log_append_time_is_set_and_crc_is_recomputed() {
    let broker = broker();
    let name = "append-time";
    broker
        .fresh_topic_with(NewTopic::new(name, 1).config("message.timestamp.type", Some("LogAppendTime")))
        .expect("topic should be created");
    let mut conn = connect(&broker);
    for (n, codec) in [codec::NONE, codec::LZ4].into_iter().enumerate() {
        let batch = Batch { base_timestamp: 1000, ..Batch::of(&[b"a", b"b"]) }.compressed(codec);
        let response = write(&mut conn, name, 0, &batch);
        assert_eq!(response.error, 0);
        assert!(response.log_append_time_ms > 1_600_000_000_000, "{}", response.log_append_time_ms);
        let fetched =
            parse_batches(&read(&mut conn, name, 2 * n as i64).records).expect("record batches should parse").remove(0);
        assert_ne!(fetched.attributes & TIMESTAMP_TYPE_BIT, 0);
        assert_eq!(fetched.max_timestamp, response.log_append_time_ms);
        assert!(fetched.is_crc_valid);
    }
}

#[test]
fn corrupt_batch_does_not_fail_other_partitions() {
    let broker = broker();
    let name = "half";
    topic(&broker, name);
    let mut conn = connect(&broker);
    let good = Batch::one(b"good").encode();
    let mut bad = Batch::one(b"bad");
    bad.crc = Some(7);
    let bad = bad.encode();
    broker.fresh_topic("half.bad").expect("topic should be created");
    let body =
        produce(9, -1, &[(Topic::named("half.bad"), &[(0, Some(&bad))]), (Topic::named(name), &[(0, Some(&good))])]);
    let response = conn.call(PRODUCE, 9, &body).expect("request should get a response");
    let errors: Vec<i16> =
        responses::produce(9, &response).expect("response should parse").iter().map(|p| p.error).collect();
    assert!(errors == [2, 0] || errors == [0, 2], "{errors:?}");
    assert_eq!(list_offset(&mut conn, name, -1).offset, 1);
    assert_eq!(list_offset(&mut conn, "half.bad", -1).offset, 0);
}

#[test]
fn producers_that_each_open_two_connections_use_all_workers() {
    const VALUE_BYTES: usize = 10_000;
    let broker = Broker::start_with(&["num.worker.threads=2"]).expect("the broker should start");
    let name = "spread";
    topic(&broker, name);
    let batch = Batch::one(&[0; VALUE_BYTES]);
    let mut connections = Vec::new();
    for _ in 0..4 {
        // A Java producer keeps its bootstrap connection open.
        let mut bootstrap = connect(&broker);
        describe(&mut bootstrap, None, false);
        let mut conn = connect(&broker);
        (0..10).for_each(|_| assert_eq!(write(&mut conn, name, 0, &batch).error, 0));
        connections.extend([bootstrap, conn]);
    }

    // Another thread appends the first batch.
    let Some(written) = broker.bytes_written_by_workers() else { return };
    assert!(written.len() == 2 && written.iter().all(|bytes| *bytes >= 19 * VALUE_BYTES as u64), "{written:?}");
}
