//! Tests for the messages that Chronik defines itself. The newest versions are compared with bytes from Apache Kafka
//! 4.3.1, and older versions with the `kafka-protocol` crate.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use chronik_protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest,
    OffsetFetchRequest,
};
use chronik_protocol::{Decodable, Encodable, StrBytes, Uuid};

const TOPIC_ID: Uuid = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn to_bytes(message: &impl Encodable, version: i16) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, version).expect("the message should encode");
    assert_eq!(message.compute_size(version).expect("the message size should be computable"), bytes.len());
    bytes.freeze()
}

fn from_bytes<M: Decodable>(bytes: &Bytes, version: i16) -> M {
    let mut rest = bytes.clone();
    let message = M::decode(&mut rest, version).expect("the message should decode");
    assert!(rest.is_empty(), "{} bytes remain after decoding", rest.len());
    message
}

/// Asserts that `message` encodes to `pinned`, the hexadecimal output of Kafka's own classes, that it round-trips, and
/// that no truncated encoding decodes.
fn assert_pinned<M: Encodable + Decodable + Debug + PartialEq>(message: M, version: i16, pinned: &str) {
    let bytes = to_bytes(&message, version);
    assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), pinned);
    assert_eq!(from_bytes::<M>(&bytes, version), message);
    for end in 0..bytes.len() {
        assert!(
            M::decode(&mut bytes.slice(..end), version).is_err(),
            "a message truncated to {end} of {} bytes must not decode",
            bytes.len()
        );
    }
}

/// Builds a message with both the `kafka-protocol` types and Chronik's types, in each of the given versions, and
/// asserts that the encodings are equal.
macro_rules! assert_matches_library {
    ($module:ident, $message:ident, $versions:expr, $make:expr) => {
        for version in $versions {
            let expected = {
                use kafka_protocol::messages::$module::*;
                let make: fn(i16) -> $message = $make;
                to_bytes(&make(version), version)
            };
            use chronik_protocol::messages::$module::*;
            let make: fn(i16) -> $message = $make;
            assert_eq!(to_bytes(&make(version), version), expected, "version {version}");
            assert_eq!(to_bytes(&from_bytes::<$message>(&expected, version), version), expected, "version {version}");
            assert_eq!(to_bytes(&$message::default(), version), {
                use kafka_protocol::messages::$message;
                to_bytes(&$message::default(), version)
            });
        }
    };
}

#[test]
fn list_offsets_v11_matches_kafka() {
    use chronik_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    use chronik_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    let partition =
        ListOffsetsPartition::default().with_partition_index(1).with_current_leader_epoch(3).with_timestamp(-6);
    let topic = ListOffsetsTopic::default().with_name(text("t").into()).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(1)
        .with_topics(vec![topic])
        .with_timeout_ms(1000);
    assert_pinned(request, 11, "ffffffff01020274020000000100000003fffffffffffffffa0000000003e800");
    let partition = ListOffsetsPartitionResponse::default()
        .with_partition_index(1)
        .with_error_code(3)
        .with_timestamp(9)
        .with_offset(42)
        .with_leader_epoch(3);
    let topic = ListOffsetsTopicResponse::default().with_name(text("t").into()).with_partitions(vec![partition]);
    let response = ListOffsetsResponse::default().with_throttle_time_ms(5).with_topics(vec![topic]);
    assert_pinned(response, 11, "00000005020274020000000100030000000000000009000000000000002a00000003000000");
}

#[test]
fn list_offsets_older_versions_match_the_library() {
    assert_matches_library!(list_offsets_request, ListOffsetsRequest, 1..=10, |version| {
        let partition = |index| {
            let partition = ListOffsetsPartition::default().with_partition_index(index).with_timestamp(-2);
            if version >= 4 { partition.with_current_leader_epoch(7) } else { partition }
        };
        let topic = ListOffsetsTopic::default().with_name(text("topic").into());
        let topic = topic.with_partitions(vec![partition(1), partition(2)]);
        ListOffsetsRequest::default()
            .with_replica_id(8.into())
            .with_isolation_level((version >= 2).into())
            .with_timeout_ms(if version >= 10 { 9 } else { 0 })
            .with_topics(vec![topic])
    });
    assert_matches_library!(list_offsets_response, ListOffsetsResponse, 1..=10, |version| {
        let partition = ListOffsetsPartitionResponse::default()
            .with_partition_index(1)
            .with_error_code(2)
            .with_timestamp(3)
            .with_offset(4)
            .with_leader_epoch(if version >= 4 { 5 } else { -1 });
        let topic = ListOffsetsTopicResponse::default().with_name(text("t").into()).with_partitions(vec![partition]);
        ListOffsetsResponse::default().with_throttle_time_ms(6).with_topics(vec![topic])
    });
}

#[test]
fn offset_commit_v10_matches_kafka() {
    use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partition = |index, offset, leader_epoch, metadata| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(leader_epoch)
            .with_committed_metadata(metadata)
    };
    let partitions = vec![partition(1, 42, 3, Some(text("w"))), partition(2, 43, -1, None)];
    let topic = OffsetCommitRequestTopic::default().with_topic_id(TOPIC_ID).with_partitions(partitions);
    let request = OffsetCommitRequest::default()
        .with_group_id(text("g").into())
        .with_generation_id_or_member_epoch(7)
        .with_member_id(text("m"))
        .with_group_instance_id(Some(text("i")))
        .with_topics(vec![topic]);
    let pinned = "026700000007026d0269020102030405060708090a0b0c0d0e0f1003\
                  00000001000000000000002a000000030277000000000200000000\
                  0000002bffffffff00000000";
    assert_pinned(request, 10, pinned);
}

#[test]
fn offset_commit_older_versions_match_the_library() {
    assert_matches_library!(offset_commit_request, OffsetCommitRequest, 2..=9, |version| {
        let partition = |index, metadata| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(2)
                .with_committed_leader_epoch(3)
                .with_committed_metadata(metadata)
        };
        let partitions = vec![partition(1, Some(text("m"))), partition(2, None)];
        let topic = OffsetCommitRequestTopic::default().with_name(text("t").into()).with_partitions(partitions);
        OffsetCommitRequest::default()
            .with_group_id(text("group").into())
            .with_generation_id_or_member_epoch(4)
            .with_member_id(text("member"))
            .with_group_instance_id((version >= 7).then(|| text("instance")))
            .with_retention_time_ms(5)
            .with_topics(vec![topic])
    });
}

#[test]
fn offset_fetch_v10_matches_kafka() {
    use chronik_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
    let topic = OffsetFetchRequestTopics::default().with_topic_id(TOPIC_ID).with_partition_indexes(vec![1, 2]);
    let some = OffsetFetchRequestGroup::default()
        .with_group_id(text("g").into())
        .with_member_id(Some(text("m")))
        .with_member_epoch(7)
        .with_topics(Some(vec![topic]));
    let all = OffsetFetchRequestGroup::default().with_group_id(text("h").into()).with_topics(None);
    let request = OffsetFetchRequest::default().with_groups(vec![some, all]).with_require_stable(true);
    let pinned = "030267026d00000007020102030405060708090a0b0c0d0e0f10030000000100000002\
                  0000026800ffffffff00000100";
    assert_pinned(request, 10, pinned);
}

#[test]
fn offset_fetch_older_versions_match_the_library() {
    assert_matches_library!(offset_fetch_request, OffsetFetchRequest, 1..=7, |version| {
        let topic = OffsetFetchRequestTopic::default().with_name(text("t").into()).with_partition_indexes(vec![1, 2]);
        OffsetFetchRequest::default()
            .with_group_id(text("group").into())
            .with_topics((version < 2 || version % 2 == 0).then(|| vec![topic]))
            .with_require_stable(version >= 7)
    });
    assert_matches_library!(offset_fetch_request, OffsetFetchRequest, 8..=9, |version| {
        let topic = OffsetFetchRequestTopics::default().with_name(text("t").into()).with_partition_indexes(vec![1, 2]);
        let group = OffsetFetchRequestGroup::default().with_group_id(text("group").into());
        let member = OffsetFetchRequestGroup::default()
            .with_group_id(text("other").into())
            .with_member_id((version >= 9).then(|| text("member")))
            .with_member_epoch(if version >= 9 { 3 } else { -1 });
        let groups = vec![group.with_topics(Some(vec![topic])), member.with_topics(None)];
        OffsetFetchRequest::default().with_groups(groups).with_require_stable(true)
    });
}

#[test]
fn describe_log_dirs_v5_matches_kafka() {
    use chronik_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
    use chronik_protocol::messages::describe_log_dirs_response::{
        DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
    };
    let topic = DescribableLogDirTopic::default().with_topic(text("t").into()).with_partitions(vec![1, 2]);
    let request = DescribeLogDirsRequest::default();
    assert_pinned(request.clone().with_topics(Some(vec![topic])), 5, "0202740300000001000000020000");
    assert_pinned(request.with_topics(None), 5, "0000");
    let partition = DescribeLogDirsPartition::default()
        .with_partition_index(1)
        .with_partition_size(42)
        .with_offset_lag(2)
        .with_is_future_key(true);
    let topic = DescribeLogDirsTopic::default().with_name(text("t").into()).with_partitions(vec![partition]);
    let result = DescribeLogDirsResult::default()
        .with_log_dir(text("/d"))
        .with_topics(vec![topic])
        .with_total_bytes(100)
        .with_usable_bytes(50)
        .with_is_cordoned(true);
    let response = DescribeLogDirsResponse::default().with_throttle_time_ms(5).with_results(vec![result]);
    let pinned = "000000050000020000032f640202740200000001000000000000002a0000000000000002010000\
                  00000000000000640000000000000032010000";
    assert_pinned(response, 5, pinned);
}

#[test]
fn describe_log_dirs_older_versions_match_the_library() {
    assert_matches_library!(describe_log_dirs_request, DescribeLogDirsRequest, 1..=4, |version| {
        let topic = DescribableLogDirTopic::default().with_topic(text("t").into()).with_partitions(vec![1, 2]);
        DescribeLogDirsRequest::default().with_topics((version % 2 == 0).then(|| vec![topic]))
    });
    assert_matches_library!(describe_log_dirs_response, DescribeLogDirsResponse, 1..=4, |version| {
        let partition = DescribeLogDirsPartition::default()
            .with_partition_index(1)
            .with_partition_size(2)
            .with_offset_lag(3)
            .with_is_future_key(true);
        let topic = DescribeLogDirsTopic::default().with_name(text("t").into()).with_partitions(vec![partition]);
        let result = DescribeLogDirsResult::default()
            .with_error_code(4)
            .with_log_dir(text("/d"))
            .with_topics(vec![topic])
            .with_total_bytes(5)
            .with_usable_bytes(6);
        DescribeLogDirsResponse::default()
            .with_throttle_time_ms(7)
            .with_error_code(if version >= 3 { 8 } else { 0 })
            .with_results(vec![result])
    });
}

#[test]
fn malformed_messages_are_rejected() {
    let decode_error = |bytes: &'static [u8], version| {
        OffsetCommitRequest::decode(&mut Bytes::from_static(bytes), version)
            .expect_err("decoding should fail")
            .to_string()
    };
    assert_eq!(decode_error(b"", 11), "specified version 11 not supported by OffsetCommitRequest");
    assert_eq!(decode_error(&[0], 10), "unexpected negative string length: -1");
    assert_eq!(decode_error(&[0xff, 0xfe], 2), "unexpected negative string length: -2");
    assert_eq!(decode_error(&[0x82, 0x80, 0x02], 10), "string length too long (32769 bytes, max 32767)");
    assert_eq!(decode_error(&[0xff; 6], 10), "varint is too long");
    assert!(decode_error(&[2, 0xff], 10).starts_with("invalid UTF-8"));
    // The array declares four billion topics but contains none. The decoder must not allocate memory for them.
    assert_eq!(
        decode_error(&[1, 0, 0, 0, 0, 1, 0, 0xff, 0xff, 0xff, 0xff, 0x0f], 10),
        "not enough bytes remaining in buffer"
    );
    let long = OffsetCommitRequest::default().with_member_id(StrBytes::from_string("x".repeat(32_768)));
    assert!(long.encode(&mut BytesMut::new(), 10).is_err());
}
