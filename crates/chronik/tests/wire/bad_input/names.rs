//! Invalid topic names and IDs: paths, overlong names, illegal characters and invalid UTF-8.

use crate::support::batch::Batch;
use crate::support::conn::request;
use crate::support::enc::Enc;
use crate::support::errors::*;
use crate::support::requests::*;

use crate::bad_input::Fixture;
use crate::bad_input::case::{Case, Expected, call, code, framed};

/// Returns illegal topic names as (label, name). A legal name has at most 249 ASCII letters, digits, `.`, `_` or `-`,
/// and is neither `.` nor `..`.
fn bad_names() -> Vec<(&'static str, String)> {
    vec![
        ("empty", String::new()),
        (".", ".".into()),
        ("..", "..".into()),
        ("/", "/".into()),
        ("../../etc/passwd", "../../etc/passwd".into()),
        ("a/b", "a/b".into()),
        ("a\\b", "a\\b".into()),
        ("a b", "a b".into()),
        ("with NUL", "a\0b".into()),
        ("with newline", "a\nb".into()),
        ("not ASCII", "größe".into()),
        ("of 250 bytes", "x".repeat(250)),
        ("of 300 bytes", "x".repeat(300)),
        ("of 32,767 bytes", "x".repeat(32_767)),
    ]
}

pub fn cases(fixture: &Fixture) -> Vec<Case> {
    let mut cases = Vec::new();
    for (label, name) in bad_names() {
        let topic = Topic::named(&name);
        let create = create_topics(7, &[NewTopic::new(&name, 1)], false);
        let mut created =
            call(format!("create a topic named {label}"), CREATE_TOPICS, 7, &create, code(INVALID_TOPIC_EXCEPTION));
        if name.len() == 32_767 {
            created = created.kafka_expects(
                code(UNKNOWN_SERVER_ERROR),
                "Kafka's error message includes the name and exceeds the maximum string length",
            );
        }
        cases.push(created);
        let describe = metadata(9, Some(&[topic]), true);
        cases.push(call(
            format!("metadata of a topic named {label}"),
            METADATA,
            9,
            &describe,
            code(INVALID_TOPIC_EXCEPTION),
        ));
        let write = produce_one(9, topic, 0, &Batch::one(b"v").encode());
        cases.push(call(
            format!("produce to a topic named {label}"),
            PRODUCE,
            9,
            &write,
            code(UNKNOWN_TOPIC_OR_PARTITION),
        ));
    }
    cases.extend(collisions(fixture));
    cases.extend(not_utf8());
    cases.extend(ids());
    cases
}

fn collisions(fixture: &Fixture) -> Vec<Case> {
    let create = |name: &str| create_topics(7, &[NewTopic::new(name, 1)], false);
    let colliding = fixture.plain.replace('.', "_");
    let pair = create_topics(7, &[NewTopic::new("wire.pair", 1), NewTopic::new("wire_pair", 1)], true);
    vec![
        call(
            "create a topic whose name collides when . and _ are treated as equal",
            CREATE_TOPICS,
            7,
            &create(&colliding),
            code(INVALID_TOPIC_EXCEPTION),
        ),
        call(
            "validate two topics whose names collide when . and _ are treated as equal",
            CREATE_TOPICS,
            7,
            &pair,
            Expected::AnyResponse,
        ),
    ]
}

/// Returns test cases with a two-byte topic name that is not valid UTF-8.
fn not_utf8() -> Vec<Case> {
    const BAD: [u8; 2] = [0xc3, 0x28];
    let compact = |e: Enc| e.uvarint(3).raw(&BAD);
    let described = compact(body(METADATA, 9).arr(1)).end().bool(false).bool(false).bool(false).end().done();
    let created =
        compact(body(CREATE_TOPICS, 7).arr(1)).i32(1).i16(1).arr(0).arr(0).end().i32(1000).bool(false).end().done();
    let case = |name: &str, api, version, body: &[u8]| {
        framed(name, api, version, request(api, version, 77, body), code(INVALID_TOPIC_EXCEPTION))
    };
    vec![
        case("metadata of a topic whose name is not UTF-8", METADATA, 9, &described),
        case("create a topic whose name is not UTF-8", CREATE_TOPICS, 7, &created),
    ]
}

fn ids() -> Vec<Case> {
    let request_for = |topics: &[Topic<'_>]| metadata(12, Some(topics), false);
    let null_name = body(METADATA, 12).arr(1).uuid(NO_UUID).opt_str(None).end().bool(false).bool(false).end().done();
    vec![
        call(
            "metadata of an unknown topic",
            METADATA,
            12,
            &request_for(&[Topic::named("wire.none")]),
            code(UNKNOWN_TOPIC_OR_PARTITION),
        ),
        call(
            "metadata of an unknown topic ID",
            METADATA,
            12,
            &request_for(&[Topic::with_id([0xee; 16])]),
            code(UNKNOWN_TOPIC_ID),
        ),
        call("metadata of a topic with neither name nor ID", METADATA, 12, &null_name, Expected::AnyResponse),
        call(
            "metadata of one topic 2,000 times",
            METADATA,
            9,
            &metadata(9, Some(&[Topic::named("wire.none"); 2000]), false),
            Expected::AnyResponse,
        ),
    ]
}
