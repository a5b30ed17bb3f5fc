//! Tests of ListOffsets and OffsetForLeaderEpoch.

use crate::support::batch::Batch;
use crate::support::codec;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::protocol::client::*;

const BASE_MS: i64 = 1_700_000_000_000;

/// Returns a batch whose records have these timestamps, in milliseconds after [`BASE_MS`].
fn batch_with_timestamps(codec: i16, timestamps: &[i64]) -> Batch {
    let values = vec![b"v".as_slice(); timestamps.len()];
    let mut batch = Batch { base_timestamp: BASE_MS, ..Batch::of(&values) }.compressed(codec);
    for (record, at) in batch.records.iter_mut().zip(timestamps) {
        record.timestamp_delta = *at;
    }
    batch
}

#[test]
fn a_timestamp_finds_its_record_within_a_batch() {
    let broker = broker();
    for codec in [codec::NONE, codec::GZIP, codec::SNAPPY, codec::LZ4, codec::ZSTD] {
        let name = format!("times.{}", codec::name(codec));
        topic(&broker, &name);
        let mut conn = connect(&broker);
        write(&mut conn, &name, 0, &batch_with_timestamps(codec, &[0, 10, 20, 30, 40]));
        write(&mut conn, &name, 0, &batch_with_timestamps(codec, &[50, 60, 70]));
        for (target, offset, timestamp) in
            [(-100, 0, 0), (0, 0, 0), (1, 1, 10), (15, 2, 20), (40, 4, 40), (41, 5, 50), (61, 7, 70), (70, 7, 70)]
        {
            let listed = list_offset(&mut conn, &name, BASE_MS + target);
            assert_eq!(
                (listed.error, listed.offset, listed.timestamp),
                (0, offset, BASE_MS + timestamp),
                "{name} at {target}"
            );
        }
        let beyond = list_offset(&mut conn, &name, BASE_MS + 71);
        assert_eq!((beyond.error, beyond.offset, beyond.timestamp), (0, -1, -1), "{name} beyond the end");
    }
}

#[test]
fn unordered_timestamps_return_first_record_at_or_after_target() {
    let broker = broker();
    let name = "times.disorder";
    topic(&broker, name);
    let mut conn = connect(&broker);
    write(&mut conn, name, 0, &batch_with_timestamps(codec::ZSTD, &[30, 10, 20]));
    write(&mut conn, name, 0, &batch_with_timestamps(codec::NONE, &[5, 90, 90]));
    write(&mut conn, name, 0, &batch_with_timestamps(codec::GZIP, &[7]));
    for (target, offset, timestamp) in [(5, 0, 30), (15, 0, 30), (31, 4, 90), (90, 4, 90)] {
        let listed = list_offset(&mut conn, name, BASE_MS + target);
        assert_eq!((listed.offset, listed.timestamp), (offset, BASE_MS + timestamp), "at {target}");
    }
    let newest = list_offset(&mut conn, name, -3);
    assert_eq!(
        (newest.error, newest.offset, newest.timestamp),
        (0, 4, BASE_MS + 90),
        "the first record with the maximum timestamp must be returned"
    );
}

#[test]
fn latest_and_earliest_of_an_empty_and_a_filled_log() {
    let broker = broker();
    let name = "ends";
    topic(&broker, name);
    let mut conn = connect(&broker);
    assert_eq!([-2, -1].map(|at| list_offset(&mut conn, name, at).offset), [0, 0]);
    let none = list_offset(&mut conn, name, -3);
    assert_eq!((none.error, none.offset, none.timestamp), (0, -1, -1), "an empty log has no maximum timestamp");
    write(&mut conn, name, 0, &Batch::of(&[b"a", b"b"]));
    assert_eq!([-2, -1].map(|at| list_offset(&mut conn, name, at).offset), [0, 2]);
}

#[test]
fn the_current_leader_epoch_ends_at_the_log_end() {
    let broker = broker();
    let name = "epochs";
    topic(&broker, name);
    let mut conn = connect(&broker);
    write(&mut conn, name, 0, &Batch::of(&[b"a", b"b"]));
    let epoch = describe(&mut conn, Some(&[Topic::named(name)]), false).topics[0].partitions[0].3;
    let response = conn
        .call(OFFSET_FOR_LEADER_EPOCH, 4, &offset_for_leader_epoch(4, name, &[(0, epoch, epoch)]))
        .expect("request should get a response");
    assert_eq!(responses::offset_for_leader_epoch(4, &response).expect("response should parse"), vec![(0, epoch, 2)]);
}

#[test]
fn special_timestamps_require_their_minimum_version() {
    let broker = broker();
    let name = "special";
    topic(&broker, name);
    let mut conn = connect(&broker);
    write(&mut conn, name, 0, &Batch::of(&[b"a", b"b"]));
    let mut lookup = |version, timestamp| {
        let response = conn.call(LIST_OFFSETS, version, &list_offsets(version, 0, name, &[(0, -1, timestamp)]));
        let listed = responses::list_offsets(version, &response.expect("request should get a response"))
            .expect("response should parse")
            .remove(0);
        (listed.error, listed.offset)
    };
    // The special timestamps are earliest local (-4), latest tiered (-5) and earliest pending upload (-6).
    for (timestamp, first, offset) in [(-4, 8, 0), (-5, 9, -1), (-6, 11, -1)] {
        assert_eq!(lookup(first - 1, timestamp), (UNSUPPORTED_VERSION, -1), "{timestamp} in version {}", first - 1);
        assert_eq!(lookup(first, timestamp), (NONE, offset), "{timestamp} in version {first}");
    }
    assert_eq!(lookup(11, -7), (UNSUPPORTED_VERSION, -1));
}
