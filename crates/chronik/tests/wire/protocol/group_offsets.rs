//! Tests of OffsetCommit and OffsetFetch with topic IDs.

use crate::support::conn::Conn;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses::{self, FetchedOffset};

use crate::protocol::client::*;

fn commit(conn: &mut Conn, version: i16, group: &str, topic: Topic<'_>, offsets: &[(i32, i64)]) -> Vec<i16> {
    let response = conn
        .call(OFFSET_COMMIT, version, &offset_commit(version, group, topic, offsets))
        .expect("request should get a response");
    let mut errors = responses::offset_commit(version, &response).expect("response should parse");
    errors.sort_unstable();
    errors
}

/// Returns (offset, error code) for partitions 0 and 7 of `topic`, or for all committed partitions if `topic` is
/// `None`.
fn committed(conn: &mut Conn, version: i16, group: &str, topic: Option<Topic<'_>>) -> Vec<(i64, i16)> {
    let partitions = topic.map(|topic| (topic, &[0, 7][..]));
    let response = conn
        .call(OFFSET_FETCH, version, &offset_fetch(version, group, partitions))
        .expect("request should get a response");
    let offsets = responses::offset_fetch(version, &response).expect("response should parse");
    offsets.into_iter().map(|FetchedOffset { offset, error, .. }| (offset, error)).collect()
}

#[test]
fn offsets_of_deleted_topic_do_not_apply_to_recreated_topic() {
    let broker = broker();
    let name = "committed";
    let old = Topic::with_id(topic(&broker, name));
    let mut conn = connect(&broker);
    await_coordinator(&mut conn, name);

    assert_eq!(commit(&mut conn, 10, name, old, &[(0, 42), (7, 1)]), [NONE, UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!(committed(&mut conn, 10, name, Some(old)), [(42, NONE), (-1, NONE)]);
    assert_eq!(committed(&mut conn, 10, name, None), [(42, NONE)]);
    assert_eq!(committed(&mut conn, 9, name, Some(Topic::named(name))), [(42, NONE), (-1, NONE)]);

    let new = Topic::with_id(topic(&broker, name));
    assert_eq!(commit(&mut conn, 10, name, old, &[(0, 43), (7, 1)]), [UNKNOWN_TOPIC_ID; 2]);
    assert_eq!(committed(&mut conn, 10, name, Some(old)), [(-1, UNKNOWN_TOPIC_ID); 2]);
    assert_eq!(committed(&mut conn, 10, name, Some(new)), [(-1, NONE); 2]);
    assert_eq!(committed(&mut conn, 10, name, None), []);

    assert_eq!(commit(&mut conn, 9, name, Topic::named(name), &[(0, 5)]), [NONE]);
    assert_eq!(committed(&mut conn, 10, name, Some(new)), [(5, NONE), (-1, NONE)]);
}
