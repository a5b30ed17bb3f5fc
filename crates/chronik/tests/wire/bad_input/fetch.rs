//! Fetch, ListOffsets and OffsetForLeaderEpoch requests with invalid offsets, epochs, sessions and sizes.

use crate::support::broker::Broker;
use crate::support::requests::*;
use crate::support::{errors, responses};

use crate::bad_input::case::{Case, Expected, Mismatch, call, code, connect, expect_eq, script};
use crate::bad_input::{Fixture, PLAIN_RECORDS};

/// The expectation for a request that the broker may either serve or reject as invalid.
const OK_OR_INVALID: Expected = Expected::OneOf(&[errors::NONE, errors::INVALID_REQUEST]);
const KAFKA_THROWS: &str = "Kafka reports an exception while reading the log as UNKNOWN_SERVER_ERROR";

fn fetch_body(p: FetchPartition) -> Vec<u8> {
    fetch_body_with(FetchParams::default(), p)
}

fn fetch_body_with(params: FetchParams, p: FetchPartition) -> Vec<u8> {
    fetch(12, params, &[(Topic::named("wire.plain"), vec![p])])
}

fn at(offset: i64) -> FetchPartition {
    FetchPartition::at(0, offset)
}

pub fn cases(fixture: &Fixture) -> Vec<Case> {
    let mut cases = position_cases();
    cases.extend(size_cases());
    cases.extend(session_cases(fixture));
    cases.extend(list_offsets_cases());
    cases.extend(leader_epoch_cases());
    cases
}

fn position_cases() -> Vec<Case> {
    let fetching = |name: &str, p, expected| call(name, FETCH, 12, &fetch_body(p), expected);
    let unknown = fetch(12, FetchParams::default(), &[(Topic::named("wire.none"), vec![at(0)])]);
    let by_id = |id| fetch(13, FetchParams::default(), &[(Topic::with_id(id), vec![at(0)])]);
    vec![
        fetching("fetch at offset -5", at(-5), code(errors::OFFSET_OUT_OF_RANGE)),
        fetching("fetch at the smallest offset", at(i64::MIN), code(errors::OFFSET_OUT_OF_RANGE)),
        fetching("fetch one past the end", at(PLAIN_RECORDS + 1), code(errors::OFFSET_OUT_OF_RANGE)),
        fetching("fetch at the largest offset", at(i64::MAX), code(errors::OFFSET_OUT_OF_RANGE)),
        fetching("fetch at the end", at(PLAIN_RECORDS), code(errors::NONE)),
        fetching("fetch of partition 99", FetchPartition::at(99, 0), code(errors::UNKNOWN_TOPIC_OR_PARTITION)),
        fetching("fetch of partition -1", FetchPartition::at(-1, 0), code(errors::UNKNOWN_TOPIC_OR_PARTITION)),
        call("fetch of an unknown topic", FETCH, 12, &unknown, code(errors::UNKNOWN_TOPIC_OR_PARTITION)),
        call("fetch of an unknown topic ID", FETCH, 13, &by_id([0xab; 16]), code(errors::UNKNOWN_TOPIC_ID)),
        call("fetch of the zero topic ID", FETCH, 13, &by_id(NO_UUID), code(errors::UNKNOWN_TOPIC_ID)),
        call(
            "fetch of a topic name of 300 bytes",
            FETCH,
            12,
            &fetch(12, FetchParams::default(), &[(Topic::named(&"x".repeat(300)), vec![at(0)])]),
            code(errors::UNKNOWN_TOPIC_OR_PARTITION),
        ),
        call(
            "fetch of a topic named ../../etc",
            FETCH,
            12,
            &fetch(12, FetchParams::default(), &[(Topic::named("../../etc"), vec![at(0)])]),
            code(errors::UNKNOWN_TOPIC_OR_PARTITION),
        ),
        fetching(
            "fetch with leader epoch -2",
            FetchPartition { current_leader_epoch: -2, ..at(0) },
            code(errors::NONE),
        ),
        fetching(
            "fetch with a newer leader epoch",
            FetchPartition { current_leader_epoch: i32::MAX, ..at(0) },
            code(errors::UNKNOWN_LEADER_EPOCH),
        ),
        fetching(
            "fetch with a last fetched epoch newer than the leader's",
            FetchPartition { last_fetched_epoch: i32::MAX, ..at(5) },
            code(errors::OFFSET_OUT_OF_RANGE),
        ),
    ]
}

fn size_cases() -> Vec<Case> {
    let params = FetchParams::default();
    let fetching = |name: &str, params, p, expected| call(name, FETCH, 12, &fetch_body_with(params, p), expected);
    let twice = fetch(12, params, &[(Topic::named("wire.plain"), vec![at(0), at(3)])]);
    vec![
        fetching("fetch with max_bytes -1", FetchParams { max_bytes: -1, ..params }, at(0), OK_OR_INVALID)
            .kafka_expects(code(errors::UNKNOWN_SERVER_ERROR), KAFKA_THROWS),
        fetching("fetch with max_bytes 0", FetchParams { max_bytes: 0, ..params }, at(0), code(errors::NONE)),
        fetching("fetch with partition max_bytes -1", params, FetchPartition { max_bytes: -1, ..at(0) }, OK_OR_INVALID)
            .kafka_expects(code(errors::UNKNOWN_SERVER_ERROR), KAFKA_THROWS),
        fetching(
            "fetch with partition max_bytes of 2 GiB",
            params,
            FetchPartition { max_bytes: i32::MAX, ..at(0) },
            code(errors::NONE),
        ),
        fetching(
            "fetch with min_bytes above max_bytes",
            FetchParams { min_bytes: i32::MAX, max_bytes: 1, max_wait_ms: 50, ..params },
            at(0),
            code(errors::NONE),
        ),
        fetching(
            "fetch with negative min_bytes and wait",
            FetchParams { min_bytes: i32::MIN, max_wait_ms: i32::MIN, ..params },
            at(PLAIN_RECORDS),
            code(errors::NONE),
        ),
        fetching("fetch at isolation level 7", FetchParams { isolation: 7, ..params }, at(0), Expected::AnyResponse),
        fetching("fetch with replica ID 1", FetchParams { replica_id: 1, ..params }, at(0), Expected::AnyResponse),
        fetching("fetch with replica ID -3", FetchParams { replica_id: -3, ..params }, at(0), Expected::AnyResponse),
        call("fetch of one partition twice", FETCH, 12, &twice, Expected::AnyResponse),
        call("fetch of no topics", FETCH, 12, &fetch(12, params, &[]), Expected::Codes(vec![])),
    ]
}

fn session_cases(fixture: &Fixture) -> Vec<Case> {
    let session = |id, epoch| FetchParams { session_id: id, session_epoch: epoch, ..FetchParams::default() };
    let fetching = |name: &str, params, expected| call(name, FETCH, 12, &fetch(12, params, &[]), expected);
    let id = fixture.plain_id;
    vec![
        fetching("fetch in an unknown session", session(123_456, 1), code(errors::FETCH_SESSION_ID_NOT_FOUND)),
        fetching("fetch with a negative session ID", session(-7, 1), code(errors::FETCH_SESSION_ID_NOT_FOUND)),
        fetching("fetch in session 0 at epoch 5", session(0, 5), code(errors::FETCH_SESSION_ID_NOT_FOUND)),
        fetching("fetch closing an unknown session", session(123_456, -1), Expected::Codes(vec![])),
        fetching("fetch at session epoch -9", session(0, -9), code(errors::FETCH_SESSION_ID_NOT_FOUND)),
        script("fetch at a wrong session epoch", move |broker| wrong_epoch(broker, id)),
        script("3,000 fetch sessions opened", move |broker| many_sessions(broker, id)),
    ]
}

fn open_session(conn: &mut crate::support::conn::Conn, id: [u8; 16]) -> Result<responses::FetchResult, Mismatch> {
    let open = FetchParams { session_epoch: 0, ..FetchParams::default() };
    let body = conn.call(FETCH, 13, &fetch(13, open, &[(Topic::with_id(id), vec![at(PLAIN_RECORDS)])]))?;
    Ok(responses::fetch(13, &body)?)
}

fn wrong_epoch(broker: &Broker, id: [u8; 16]) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    let session_id = open_session(&mut conn, id)?.session_id;
    if session_id == 0 {
        return Ok(());
    }
    let body =
        conn.call(FETCH, 13, &fetch(13, FetchParams { session_id, session_epoch: 7, ..FetchParams::default() }, &[]))?;
    expect_eq("error", responses::fetch(13, &body)?.error, errors::INVALID_FETCH_SESSION_EPOCH)
}

/// Opens more sessions than the fetch session cache can store. The broker must respond without a session or evict older
/// ones.
fn many_sessions(broker: &Broker, id: [u8; 16]) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    let mut ids = Vec::new();
    for _ in 0..3000 {
        let response = open_session(&mut conn, id)?;
        expect_eq("error", response.error, errors::NONE)?;
        ids.push(response.session_id);
    }
    // The sessions are closed so that they do not affect later tests on the same broker.
    for session_id in ids.into_iter().filter(|id| *id != 0) {
        let close = FetchParams { session_id, session_epoch: -1, ..FetchParams::default() };
        conn.call(FETCH, 13, &fetch(13, close, &[]))?;
    }
    Ok(())
}

fn list_offsets_cases() -> Vec<Case> {
    let listing =
        |name: &str, topic: &str, p, expected| call(name, LIST_OFFSETS, 7, &list_offsets(7, 0, topic, &[p]), expected);
    let plain = "wire.plain";
    vec![
        listing("offsets of partition 99", plain, (99, -1, -1), code(errors::UNKNOWN_TOPIC_OR_PARTITION)),
        listing("offsets of an unknown topic", "wire.none", (0, -1, -1), code(errors::UNKNOWN_TOPIC_OR_PARTITION)),
        listing("offsets of a topic named ..", "..", (0, -1, -1), code(errors::UNKNOWN_TOPIC_OR_PARTITION)),
        listing("offsets at timestamp -100", plain, (0, -1, -100), Expected::AnyResponse),
        listing("offsets at the smallest timestamp", plain, (0, -1, i64::MIN), Expected::AnyResponse),
        listing("offsets at the largest timestamp", plain, (0, -1, i64::MAX), code(errors::NONE)),
        listing("offsets with a newer leader epoch", plain, (0, i32::MAX, -1), code(errors::UNKNOWN_LEADER_EPOCH)),
        listing("offsets with an older leader epoch", plain, (0, -2, -1), code(errors::FENCED_LEADER_EPOCH)),
        call(
            "offsets of one partition twice",
            LIST_OFFSETS,
            7,
            &list_offsets(7, 0, plain, &[(0, -1, -1), (0, -1, -2)]),
            Expected::AnyResponse,
        ),
        call(
            "offsets at isolation level 7",
            LIST_OFFSETS,
            7,
            &list_offsets(7, 7, plain, &[(0, -1, -1)]),
            Expected::AnyResponse,
        ),
    ]
}

fn leader_epoch_cases() -> Vec<Case> {
    let lookup = |name: &str, topic: &str, p, expected| {
        call(name, OFFSET_FOR_LEADER_EPOCH, 4, &offset_for_leader_epoch(4, topic, &[p]), expected)
    };
    let plain = "wire.plain";
    vec![
        lookup("epoch end offset of partition 99", plain, (99, -1, 0), code(errors::UNKNOWN_TOPIC_OR_PARTITION)),
        lookup(
            "epoch end offset with a newer leader epoch",
            plain,
            (0, i32::MAX, 0),
            code(errors::UNKNOWN_LEADER_EPOCH),
        ),
        lookup("epoch end offset with an older leader epoch", plain, (0, -2, 0), code(errors::FENCED_LEADER_EPOCH)),
        script("end offset of a future epoch", |broker| epoch_end(broker, i32::MAX)),
        script("end offset of epoch -5", |broker| epoch_end(broker, -5)),
    ]
}

/// Checks that an unknown epoch returns epoch -1 and end offset -1 without an error. For a negative epoch, the log
/// start offset is also accepted.
fn epoch_end(broker: &Broker, epoch: i32) -> Result<(), Mismatch> {
    let body = connect(broker)?.call(
        OFFSET_FOR_LEADER_EPOCH,
        4,
        &offset_for_leader_epoch(4, "wire.plain", &[(0, -1, epoch)]),
    )?;
    let actual = responses::offset_for_leader_epoch(4, &body)?;
    let log_start = vec![(errors::NONE, epoch, 0)];
    if epoch < 0 && actual == log_start {
        Ok(())
    } else {
        expect_eq("error, epoch and end offset", actual, vec![(errors::NONE, -1, -1)])
    }
}
