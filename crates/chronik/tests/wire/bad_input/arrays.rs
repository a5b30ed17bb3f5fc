//! Array and string lengths that exceed the size of the frame, across the supported request types.

use crate::support::conn::{frame, header};
use crate::support::enc::Enc;
use crate::support::requests::*;

use crate::bad_input::case::{Case, Expected, call};

/// The length prefix of a compact array with 2^32 - 2 elements.
const HUGE_COMPACT: [u8; 5] = [0xff, 0xff, 0xff, 0xff, 0x0f];
/// The length prefix of a compact array with 2^31 - 1 elements.
const LARGE_COMPACT: [u8; 5] = [0x80, 0x80, 0x80, 0x80, 0x08];
/// A six-byte varint, which is too long for a 32-bit field regardless of its value.
const OVERLONG: [u8; 6] = [0x80, 0x80, 0x80, 0x80, 0x80, 0x00];

/// The position of a length field in a request. `counted` names what the length counts, and `prefix` is the body up to
/// the field.
struct LengthField {
    api: i16,
    version: i16,
    counted: &'static str,
    prefix: Vec<u8>,
}

fn length_field(api: i16, version: i16, counted: &'static str, prefix: impl Fn(Enc) -> Enc) -> LengthField {
    LengthField { api, version, counted, prefix: prefix(body(api, version)).done() }
}

fn length_fields() -> Vec<LengthField> {
    let fetch_head = |e: Enc| e.i32(-1).i32(0).i32(1).i32(1 << 20).i8(0);
    vec![
        length_field(METADATA, 1, "topics", |e| e),
        length_field(METADATA, 12, "topics", |e| e),
        length_field(PRODUCE, 7, "topics", |e| e.opt_str(None).i16(-1).i32(1000)),
        length_field(PRODUCE, 7, "partitions", |e| e.opt_str(None).i16(-1).i32(1000).arr(1).str("t")),
        length_field(PRODUCE, 9, "topics", |e| e.opt_str(None).i16(-1).i32(1000)),
        length_field(PRODUCE, 9, "partitions", |e| e.opt_str(None).i16(-1).i32(1000).arr(1).str("t")),
        length_field(PRODUCE, 7, "bytes of records", |e| {
            e.opt_str(None).i16(-1).i32(1000).arr(1).str("t").arr(1).i32(0)
        }),
        length_field(PRODUCE, 9, "bytes of records", |e| {
            e.opt_str(None).i16(-1).i32(1000).arr(1).str("t").arr(1).i32(0)
        }),
        length_field(FETCH, 4, "topics", fetch_head),
        length_field(FETCH, 4, "partitions", move |e| fetch_head(e).arr(1).str("t")),
        length_field(FETCH, 11, "forgotten topics", move |e| fetch_head(e).i32(0).i32(-1).arr(0)),
        length_field(FETCH, 12, "topics", move |e| fetch_head(e).i32(0).i32(-1)),
        length_field(FETCH, 12, "forgotten topics", move |e| fetch_head(e).i32(0).i32(-1).arr(0)),
        length_field(LIST_OFFSETS, 1, "topics", |e| e.i32(-1)),
        length_field(LIST_OFFSETS, 7, "topics", |e| e.i32(-1).i8(0)),
        length_field(LIST_OFFSETS, 7, "partitions", |e| e.i32(-1).i8(0).arr(1).str("t")),
        length_field(CREATE_TOPICS, 2, "topics", |e| e),
        length_field(CREATE_TOPICS, 7, "topics", |e| e),
        length_field(CREATE_TOPICS, 7, "assignments", |e| e.arr(1).str("t").i32(1).i16(1)),
        length_field(CREATE_TOPICS, 7, "configs", |e| e.arr(1).str("t").i32(1).i16(1).arr(0)),
        length_field(DELETE_TOPICS, 1, "topics", |e| e),
        length_field(DELETE_TOPICS, 6, "topics", |e| e),
        length_field(CREATE_PARTITIONS, 0, "topics", |e| e),
        length_field(CREATE_PARTITIONS, 3, "topics", |e| e),
        length_field(DESCRIBE_CONFIGS, 1, "resources", |e| e),
        length_field(DESCRIBE_CONFIGS, 4, "resources", |e| e),
        length_field(DESCRIBE_CONFIGS, 4, "keys", |e| e.arr(1).i8(2).str("t")),
        length_field(INCREMENTAL_ALTER_CONFIGS, 0, "resources", |e| e),
        length_field(INCREMENTAL_ALTER_CONFIGS, 1, "keys", |e| e.arr(1).i8(2).str("t")),
        length_field(UPDATE_FEATURES, 0, "features", |e| e.i32(1000)),
        length_field(UPDATE_FEATURES, 2, "features", |e| e.i32(1000)),
        length_field(DESCRIBE_CLUSTER, 0, "tags", |e| e.bool(false)),
        length_field(DESCRIBE_TOPIC_PARTITIONS, 0, "topics", |e| e),
        length_field(INIT_PRODUCER_ID, 4, "bytes of the transactional ID", |e| e),
        length_field(OFFSET_FOR_LEADER_EPOCH, 3, "topics", |e| e.i32(-1)),
        length_field(OFFSET_FOR_LEADER_EPOCH, 4, "topics", |e| e.i32(-1)),
        length_field(DELETE_RECORDS, 0, "topics", |e| e),
        length_field(DELETE_RECORDS, 2, "topics", |e| e),
        length_field(DELETE_RECORDS, 2, "partitions", |e| e.arr(1).str("t")),
    ]
}

fn length_case(field: &LengthField, count: &[u8], label: &str) -> Case {
    let as_null = is_nullable(field, label);
    let name = format!("key {} version {}: {label} {}", field.api, field.version, field.counted);
    // The padding ensures that the broker reads the length before it reaches the end of the frame.
    let body = [&field.prefix, count, [0; 8].as_slice()].concat();
    let case = call(name, field.api, field.version, &body, Expected::Closed);
    if as_null {
        case.kafka_expects(Expected::AnyResponse, "Kafka treats a length below -1 as null, which this field allows")
    } else {
        case
    }
}

/// Returns whether Kafka accepts this invalid length, because it reads the length as negative and treats it as null or
/// empty.
fn is_nullable(field: &LengthField, label: &str) -> bool {
    let negative = matches!(label, "-2" | "2^32 - 2");
    let tags = field.counted == "tags" && label != "overlong count of";
    tags || negative
        && matches!(
            (field.api, field.counted),
            (METADATA, "topics") | (PRODUCE, "bytes of records") | (DESCRIBE_CONFIGS, "keys")
        )
}

pub fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for field in length_fields() {
        let flexible = field.version >= first_flexible_version(field.api);
        let counts: &[(&str, &[u8])] = if flexible {
            &[("2^32 - 2", &HUGE_COMPACT), ("2^31 - 1", &LARGE_COMPACT), ("overlong count of", &OVERLONG)]
        } else {
            &[("2^31 - 1", &[0x7f, 0xff, 0xff, 0xff]), ("-2", &[0xff, 0xff, 0xff, 0xfe])]
        };
        cases.extend(counts.iter().map(|(label, count)| length_case(&field, count, label)));
    }
    cases.push(short_string());
    cases.push(many_topics());
    cases
}

fn short_string() -> Case {
    let body = Enc::new(false).i16(i16::MAX).raw(b"short").i32(1000).done();
    call(
        "InitProducerId v1 with a transactional ID longer than the frame",
        INIT_PRODUCER_ID,
        1,
        &body,
        Expected::Closed,
    )
}

/// Sends a request that is small on the wire but large when decoded. It exceeds the limit of 1,200,000 fields per
/// request.
fn many_topics() -> Case {
    const TOPICS: usize = 1_500_000;
    let body = Enc::new(false).arr(TOPICS).raw(&vec![0; TOPICS * 2]).done();
    let bytes = frame(&header(METADATA, 1, 77).raw(&body).done());
    crate::bad_input::case::closed("Metadata v1 for 1,500,000 topics with empty names", bytes)
        .kafka_expects(Expected::AnyResponse, "Kafka 4.3 has no limit; 4.4 rejects more than 1,000,000 elements")
}
