//! Produce requests with invalid acks, partitions, producer state, sizes and timestamps.

use crate::support::batch::{Batch, CONTROL_BIT, TIMESTAMP_TYPE_BIT, TRANSACTIONAL_BIT, now_ms};
use crate::support::broker::Broker;
use crate::support::conn::{Conn, WireError};
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::{codec, producer, responses};

use crate::bad_input::Fixture;
use crate::bad_input::case::{Case, Expected, Mismatch, call, code, connect, expect_eq, script};

const DAY_MS: i64 = 86_400_000;
/// The default of `max.message.bytes`.
const MAX_MESSAGE_BYTES: usize = 1_048_588;

pub fn sink_topic() -> Topic<'static> {
    Topic::named("wire.sink")
}

/// Creates a test case that produces one batch to the shared topic `wire.sink`.
pub fn produce_case(name: impl Into<String>, batch: &Batch, expected: Expected) -> Case {
    call(name, PRODUCE, 9, &produce_one(9, sink_topic(), 0, &batch.encode()), expected)
}

pub fn cases(fixture: &Fixture) -> Vec<Case> {
    let mut cases = Vec::new();
    cases.extend(acks());
    cases.extend(partition_cases(fixture));
    cases.extend(size_and_timestamp_cases());
    cases.extend(transactions());
    cases.extend(producers());
    cases
}

fn acks() -> Vec<Case> {
    let good = Batch::one(b"v").encode();
    let with = |name: &str, acks| {
        call(name, PRODUCE, 9, &produce(9, acks, &[(sink_topic(), &[(0, Some(&good))])]), code(INVALID_REQUIRED_ACKS))
    };
    let mut bad_crc = Batch::one(b"v");
    bad_crc.crc = Some(1);
    let acks_zero = |topic, records: &[u8]| produce(9, 0, &[(topic, &[(0, Some(records))])]);
    vec![
        with("acks 2", 2),
        with("acks -2", -2),
        with("acks 32767", i16::MAX),
        call(
            "acks 0 to an unknown topic closes the connection",
            PRODUCE,
            9,
            &acks_zero(Topic::named("wire.none"), &good),
            Expected::Closed,
        ),
        call(
            "acks 0 with a wrong CRC closes the connection",
            PRODUCE,
            9,
            &acks_zero(sink_topic(), &bad_crc.encode()),
            Expected::Closed,
        ),
    ]
}

fn partition_cases(fixture: &Fixture) -> Vec<Case> {
    let good = Batch::one(b"v").encode();
    let to = |name: &str, topic, partition, expected| {
        call(name, PRODUCE, 9, &produce_one(9, topic, partition, &good), expected)
    };
    let by_id = |name: &str, id, partition, expected| {
        call(name, PRODUCE, 13, &produce_one(13, Topic::with_id(id), partition, &good), expected)
    };
    let same_twice = produce(9, -1, &[(sink_topic(), &[(0, Some(&good)), (0, Some(&good))])]);
    let mixed = produce(9, -1, &[(sink_topic(), &[(0, Some(&good)), (7, Some(&good))])]);
    vec![
        to("produce to an unknown topic", Topic::named("wire.none"), 0, code(UNKNOWN_TOPIC_OR_PARTITION)),
        to("produce to partition 99", sink_topic(), 99, code(UNKNOWN_TOPIC_OR_PARTITION)),
        to("produce to partition -1", sink_topic(), -1, code(UNKNOWN_TOPIC_OR_PARTITION)),
        by_id("produce to an unknown topic ID", [0xab; 16], 0, code(UNKNOWN_TOPIC_ID)),
        by_id("produce to the zero topic ID", NO_UUID, 0, code(UNKNOWN_TOPIC_ID)),
        by_id("produce to partition 99 by topic ID", fixture.plain_id, 99, code(UNKNOWN_TOPIC_OR_PARTITION)),
        call("produce to one partition twice", PRODUCE, 9, &same_twice, Expected::AnyResponse),
        call(
            "produce to an existing and an unknown partition",
            PRODUCE,
            9,
            &mixed,
            Expected::Codes(vec![NONE, UNKNOWN_TOPIC_OR_PARTITION]),
        ),
        call("produce to no topics", PRODUCE, 9, &produce(9, -1, &[]), Expected::Codes(vec![])),
        call("produce to no partitions", PRODUCE, 9, &produce(9, 1, &[(sink_topic(), &[])]), Expected::Codes(vec![])),
    ]
}

fn size_and_timestamp_cases() -> Vec<Case> {
    let at = |ms: i64| Batch { base_timestamp: ms, ..Batch::one(b"v") };
    let mut late_record = Batch::of(&[b"a", b"b"]);
    late_record.records[1].timestamp_delta = 2 * DAY_MS;
    late_record.max_timestamp = Some(late_record.base_timestamp);
    let overhead = Batch::one(&vec![b'x'; MAX_MESSAGE_BYTES - 200]).encode().len() - (MAX_MESSAGE_BYTES - 200);
    let exact = |over: usize| Batch::one(&vec![b'x'; MAX_MESSAGE_BYTES + over - overhead]);
    let mut keyless = Batch::of(&[b"a", b"b"]);
    keyless.records[1].key = None;
    let compacted = produce_one(9, Topic::named("wire.compacted"), 0, &keyless.encode());
    let zstd = produce_one(6, sink_topic(), 0, &Batch::one(b"v").compressed(codec::ZSTD).encode());
    vec![
        produce_case("batch of 1,100,000 bytes", &Batch::one(&vec![b'x'; 1_100_000]), code(MESSAGE_TOO_LARGE)),
        produce_case("batch of exactly max.message.bytes", &exact(0), code(NONE)),
        produce_case("batch of one byte more than max.message.bytes", &exact(1), code(MESSAGE_TOO_LARGE)),
        produce_case("timestamp two days ahead", &at(now_ms() + 2 * DAY_MS), code(INVALID_TIMESTAMP)),
        produce_case("timestamp i64::MAX", &at(i64::MAX), code(INVALID_TIMESTAMP)),
        produce_case(
            "record timestamp two days after the header's max timestamp",
            &late_record,
            code(INVALID_TIMESTAMP),
        ),
        produce_case("timestamp of 1970", &at(0), code(NONE)),
        produce_case("no timestamp", &at(-1), code(NONE)),
        produce_case("timestamp -5", &at(-5), Expected::AnyResponse),
        produce_case("timestamp i64::MIN", &at(i64::MIN), Expected::AnyResponse),
        produce_case(
            "timestamp type set by the client",
            &Batch { attributes: TIMESTAMP_TYPE_BIT, ..Batch::one(b"v") },
            code(NONE),
        ),
        call("a record without key to a compacted topic", PRODUCE, 9, &compacted, code(INVALID_RECORD)),
        call("zstd in Produce v6", PRODUCE, 6, &zstd, code(UNSUPPORTED_COMPRESSION_TYPE)),
    ]
}

/// The accepted errors for a transactional batch in a request without a transactional ID. Kafka returns the
/// authorization error.
const NO_TRANSACTION: Expected =
    Expected::OneOf(&[TRANSACTIONAL_ID_AUTHORIZATION_FAILED, INVALID_RECORD, INVALID_TXN_STATE]);

fn transactions() -> Vec<Case> {
    let bits = |attributes| Batch { attributes, ..Batch::one(b"v") };
    let producer = bits(TRANSACTIONAL_BIT).with_producer(4000, 0, 0);
    vec![
        produce_case("control batch from a client", &bits(CONTROL_BIT), code(INVALID_RECORD)),
        produce_case(
            "transactional control batch from a client",
            &bits(CONTROL_BIT | TRANSACTIONAL_BIT),
            NO_TRANSACTION,
        ),
        produce_case("transactional batch without a transactional ID", &producer, NO_TRANSACTION),
        produce_case("transactional batch without a producer ID", &bits(TRANSACTIONAL_BIT), NO_TRANSACTION),
    ]
}

fn producers() -> Vec<Case> {
    let first = Batch::one(b"v");
    let with_producer = |id, epoch, sequence| first.clone().with_producer(id, epoch, sequence);
    vec![
        script("a gap in a producer's sequence", |b| {
            check_sequence(b, &[(0, 0, NONE), (0, 2, OUT_OF_ORDER_SEQUENCE_NUMBER), (0, 1, NONE)])
        }),
        script("a duplicate sequence older than the last five batches", |b| {
            let run: Vec<(i16, i32, i16)> =
                (0..8).map(|n| (0, n, NONE)).chain([(0, 0, OUT_OF_ORDER_SEQUENCE_NUMBER)]).collect();
            check_sequence(b, &run)
        }),
        script("an older producer epoch", |b| {
            check_sequence(b, &[(3, 0, NONE), (2, 1, INVALID_PRODUCER_EPOCH), (3, 1, NONE)])
        }),
        script("a new producer epoch that does not start at 0", |b| {
            check_sequence(b, &[(0, 0, NONE), (1, 1, OUT_OF_ORDER_SEQUENCE_NUMBER), (1, 0, NONE)])
        }),
        produce_case(
            "producer ID with a negative sequence",
            &with_producer(5001, 0, -5),
            Expected::OneOf(&[INVALID_RECORD, OUT_OF_ORDER_SEQUENCE_NUMBER]),
        ),
        produce_case(
            "producer ID with a negative epoch",
            &with_producer(5002, -5, 0),
            Expected::OneOf(&[INVALID_RECORD, INVALID_PRODUCER_EPOCH]),
        ),
        produce_case("producer ID -7", &with_producer(-7, 0, 0), Expected::AnyResponse),
    ]
}

/// Produces one single-record batch per step from a new producer. Each step is (epoch, sequence, expected error code).
fn check_sequence(broker: &Broker, steps: &[(i16, i32, i16)]) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    let id = producer::new_id(&mut conn)?;
    for (epoch, sequence, expected) in steps {
        let batch = Batch::one(b"v").with_producer(id, *epoch, *sequence);
        let body = conn.call(PRODUCE, 9, &produce_one(9, sink_topic(), 0, &batch.encode()))?;
        let actual = responses::produce(9, &body)?.first().map(|p| p.error);
        expect_eq(&format!("error at epoch {epoch}, sequence {sequence}:"), actual, Some(*expected))?;
    }
    Ok(())
}

/// Checks that the broker closes the connection without responding.
pub fn expect_closed(conn: &mut Conn) -> Result<(), Mismatch> {
    match conn.recv() {
        Err(WireError::Closed) => Ok(()),
        other => Err(Mismatch::Unexpected { expected: "a closed connection".into(), actual: format!("{other:?}") }),
    }
}
