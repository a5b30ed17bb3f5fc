//! Invalid API keys, versions, client IDs and tagged fields in request headers, and bodies that are truncated or have
//! trailing bytes.

use crate::support::broker::Broker;
use crate::support::conn::{frame, header, request};
use crate::support::enc::Enc;
use crate::support::requests::*;
use crate::support::{errors, responses};

use crate::bad_input::case::{Case, Expected, Mismatch, call, closed, code, connect, expect_eq, framed, script};

const CORRELATION_ID: i32 = 77;
const KAFKA_READS_NULL: &str = "Kafka treats a length below -1 as null";

/// Encodes a v2 request header for Metadata v9 with the given client ID bytes, stopping before the tagged fields.
fn header_prefix(client_id: &[u8]) -> Enc {
    Enc::new(false).i16(METADATA).i16(9).i32(CORRELATION_ID).raw(client_id)
}

fn metadata_with(header: Enc) -> Vec<u8> {
    frame(&header.raw(&metadata(9, Some(&[]), false)).done())
}

pub fn cases() -> Vec<Case> {
    let mut cases = keys_and_versions();
    cases.extend(api_versions_cases());
    cases.extend(client_ids());
    cases.extend(tagged_fields());
    cases.extend(bodies());
    cases
}

fn keys_and_versions() -> Vec<Case> {
    let mut cases: Vec<Case> = [-1, 4, 7, 999, i16::MAX, i16::MIN]
        .map(|key| closed(format!("api key {key}"), request(key, 0, CORRELATION_ID, &[0; 32])))
        .into();
    let unsupported = [
        (PRODUCE, 14),
        (PRODUCE, 2),
        (PRODUCE, 0),
        (PRODUCE, -1),
        (FETCH, 3),
        (FETCH, 99),
        (LIST_OFFSETS, -1),
        (METADATA, 14),
        (METADATA, i16::MIN),
        (CREATE_TOPICS, 1),
        (DELETE_TOPICS, 0),
        (DESCRIBE_CONFIGS, 5),
        (DESCRIBE_TOPIC_PARTITIONS, 1),
        (INIT_PRODUCER_ID, 7),
        (OFFSET_FOR_LEADER_EPOCH, 1),
        (DELETE_RECORDS, 3),
        (CREATE_PARTITIONS, 4),
    ];
    cases.extend(unsupported.map(|(key, version)| {
        closed(format!("key {key} at unknown version {version}"), request(key, version, CORRELATION_ID, &[0; 64]))
    }));
    cases
}

fn api_versions_cases() -> Vec<Case> {
    let named = |name: &str, software: &str, version: &str, expected| {
        call(name, API_VERSIONS, 3, &api_versions(3, software, version), expected)
    };
    let mut cases: Vec<Case> = [6, 99, i16::MAX]
        .map(|version| {
            script(format!("ApiVersions {version} falls back"), move |broker| check_version_fallback(broker, version))
        })
        .into();
    cases.extend([
        named("client software name with a space", "bad name", "1.0", code(errors::INVALID_REQUEST)),
        named("client software name empty", "", "1.0", code(errors::INVALID_REQUEST)),
        named("client software name ending in a dash", "name-", "1.0", code(errors::INVALID_REQUEST)),
        named("client software version with a newline", "name", "1\n0", code(errors::INVALID_REQUEST)),
        named("client software version empty", "name", "", code(errors::INVALID_REQUEST)),
        named("client software name of 3,000 bytes", &"n".repeat(3000), "1", code(errors::NONE)),
        call(
            "client software name truncated",
            API_VERSIONS,
            3,
            &Enc::new(true).uvarint(200).raw(b"name").done(),
            Expected::Closed,
        ),
    ]);
    cases
}

/// Checks that an unsupported ApiVersions version gets a v0 response with `UNSUPPORTED_VERSION` and the supported range
/// of ApiVersions (KIP-511).
fn check_version_fallback(broker: &Broker, version: i16) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    conn.send(&frame(
        &Enc::new(false).i16(API_VERSIONS).i16(version).i32(CORRELATION_ID).str("c").raw(&[0, 0x7f, 0x01, 0x02]).done(),
    ))?;
    let response = responses::api_versions(0, &conn.recv_response(API_VERSIONS, 0, CORRELATION_ID)?)?;
    expect_eq("error", response.error, errors::UNSUPPORTED_VERSION)?;
    let range = response.keys.iter().find(|k| k.0 == API_VERSIONS);
    expect_eq("an ApiVersions range from 0 to at least 3", range.is_some_and(|k| k.1 == 0 && k.2 >= 3), true)?;
    // The client can retry on the same connection with a supported version.
    let body = conn.call(API_VERSIONS, 0, &[])?;
    expect_eq("error of the next request", responses::api_versions(0, &body)?.error, 0)
}

fn client_ids() -> Vec<Case> {
    let tail = |id: &[u8]| metadata_with(header_prefix(id).uvarint(0));
    let with_client_id = |name: &str, id: &[u8], expected| framed(name, METADATA, 9, tail(id), expected);
    vec![
        closed("client ID longer than the frame", tail(&[0x7f, 0xff, b'x'])),
        with_client_id("client ID null", &[0xff, 0xff], Expected::Codes(vec![])),
        with_client_id("client ID of length -2", &[0xff, 0xfe], Expected::Closed)
            .kafka_expects(Expected::Codes(vec![]), KAFKA_READS_NULL),
        with_client_id("client ID of length -32768", &[0x80, 0x00], Expected::Closed)
            .kafka_expects(Expected::Codes(vec![]), KAFKA_READS_NULL),
        with_client_id("client ID not UTF-8", &[0, 2, 0xc3, 0x28], Expected::Codes(vec![])),
        with_client_id("client ID with a NUL and a newline", &[0, 3, 0, b'\n', 0x1b], Expected::Codes(vec![])),
        with_client_id(
            "client ID of 32,767 bytes",
            &[&[0x7f, 0xff], [b'c'; 32_767].as_slice()].concat(),
            Expected::Codes(vec![]),
        ),
    ]
}

fn tagged_fields() -> Vec<Case> {
    let start = || header_prefix(&[0xff, 0xff]);
    let tag = |e: Enc, n: u32, size: usize| e.uvarint(n).uvarint(size as u32).raw(&vec![0x41; size]);
    let many = (0..60_000).fold(start().uvarint(60_000), |e, n| e.uvarint(n + 10).uvarint(0));
    let few = (0..20).fold(start().uvarint(20), |e, n| tag(e, n + 10, 3));
    vec![
        closed("header with 2^32 - 1 tags", frame(&start().raw(&[0xff, 0xff, 0xff, 0xff, 0x0f]).done())),
        closed("header with a tag of 2 GiB", frame(&start().uvarint(1).uvarint(10).uvarint(i32::MAX as u32).done())),
        closed(
            "header with a tag count of six bytes",
            frame(&start().raw(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x00]).done()),
        ),
        closed("header that ends within a tag number", frame(&start().raw(&[1, 0x80]).done())),
        framed("header with 60,000 empty tags", METADATA, 9, metadata_with(many), Expected::Closed)
            .kafka_expects(Expected::Codes(vec![]), "Kafka 4.3 has no limit; 4.4 rejects more than 10,000 tags"),
        framed("header with 20 unknown tags", METADATA, 9, metadata_with(few), Expected::Codes(vec![])),
        framed(
            "header with a tag of 1 MiB",
            METADATA,
            9,
            metadata_with(tag(start().uvarint(1), 10, 1 << 20)),
            Expected::Codes(vec![]),
        ),
        framed(
            "header with one tag twice",
            METADATA,
            9,
            metadata_with(tag(tag(start().uvarint(2), 10, 1), 10, 1)),
            Expected::Codes(vec![]),
        ),
        framed(
            "header with tags out of order",
            METADATA,
            9,
            metadata_with(tag(tag(start().uvarint(2), 11, 1), 10, 1)),
            Expected::Codes(vec![]),
        ),
    ]
}

fn bodies() -> Vec<Case> {
    let garbage = |e: Vec<u8>| [e, vec![0xde, 0xad, 0xbe, 0xef]].concat();
    let short = |api, version, body: Vec<u8>| {
        closed(
            format!("key {api} version {version} truncated by one byte"),
            frame(&header(api, version, CORRELATION_ID).raw(&body[..body.len() - 1]).done()),
        )
    };
    let plain = Topic::named("wire.plain");
    vec![
        call(
            "Metadata v1 with trailing garbage",
            METADATA,
            1,
            &garbage(metadata(1, Some(&[]), false)),
            Expected::Codes(vec![]),
        ),
        call(
            "Metadata v12 with trailing garbage",
            METADATA,
            12,
            &garbage(metadata(12, Some(&[]), false)),
            Expected::Codes(vec![]),
        ),
        call(
            "ListOffsets v5 with trailing garbage",
            LIST_OFFSETS,
            5,
            &garbage(list_offsets(5, 0, "wire.plain", &[(0, -1, -1)])),
            code(errors::NONE),
        ),
        short(METADATA, 12, metadata(12, Some(&[plain]), false)),
        short(FETCH, 12, fetch(12, FetchParams::default(), &[(plain, vec![FetchPartition::at(0, 0)])])),
        short(LIST_OFFSETS, 5, list_offsets(5, 0, "wire.plain", &[(0, -1, -1)])),
        short(PRODUCE, 9, produce(9, -1, &[(plain, &[(0, None)])])),
        short(CREATE_TOPICS, 7, create_topics(7, &[NewTopic::new("x", 1)], false)),
        closed("Metadata v12 with an empty body", frame(&header(METADATA, 12, CORRELATION_ID).done())),
        closed("Produce v9 with an empty body", frame(&header(PRODUCE, 9, CORRELATION_ID).done())),
    ]
}
