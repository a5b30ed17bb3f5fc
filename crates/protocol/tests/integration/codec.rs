//! Tests for the rules that all messages share: malformed input, fields that a version lacks, and zero-copy buffers.

use std::io::IoSlice;

use bytes::{Buf, Bytes};
use chronik_protocol::frame::{encode_response, is_placeholder, placeholder};
use chronik_protocol::messages::fetch_response::{FetchableTopicResponse, NodeEndpoint, PartitionData};
use chronik_protocol::messages::*;
use chronik_protocol::request::{self, Request};
use chronik_protocol::{Decodable, Encodable, ProtoError, StrBytes};

use crate::records_support::from_hex;

fn decode<M: Decodable>(hex: &str, version: i16) -> Result<M, ProtoError> {
    M::decode(&mut from_hex(&hex.replace(' ', "")), version)
}

#[test]
fn malformed_messages_are_rejected() {
    let error = |hex, version| decode::<OffsetCommitRequest>(hex, version).expect_err("decoding should fail");
    assert_eq!(error("", 11), ProtoError::UnsupportedVersion { message: "OffsetCommitRequest", version: 11 });
    assert_eq!(error("00", 10), ProtoError::UnexpectedNull);
    assert_eq!(error("fffe", 2), ProtoError::NegativeLength(-2));
    assert_eq!(error("828002", 10), ProtoError::TooLong { length: 32_769, limit: 32_767 });
    assert_eq!(error("ffffffffffff", 10), ProtoError::InvalidVarint);
    assert_eq!(error("8080808010", 10), ProtoError::InvalidVarint);
    assert_eq!(error("02ff", 10), ProtoError::InvalidUtf8);
    // These declare four billion topics, tagged fields, and bytes in a tagged field.
    for end in ["ffffffff0f", "01 ffffffff0f", "01 01 07 ffffffff0f"] {
        assert_eq!(decode::<OffsetCommitRequest>(&format!("01 00000000 01 00 {end}"), 10), Err(ProtoError::Truncated));
    }
}

#[test]
fn strings_that_kafka_cannot_read_are_not_encoded() {
    for version in [2, 10] {
        let encode = |bytes| OffsetCommitRequest::default().with_member_id("x".repeat(bytes).into()).to_bytes(version);
        assert!(encode(32_767).is_ok());
        assert_eq!(encode(32_768), Err(ProtoError::TooLong { length: 32_768, limit: 32_767 }));
    }
}

#[test]
fn null_is_valid_only_in_nullable_versions() {
    let all_topics = MetadataRequest::default().with_topics(None);
    assert_eq!(decode("ffffffff", 1), Ok(all_topics.clone()));
    assert_eq!(decode::<MetadataRequest>("ffffffff", 0), Err(ProtoError::UnexpectedNull));
    assert_eq!(all_topics.to_bytes(0), Err(ProtoError::UnexpectedNull));
}

#[test]
fn only_ignorable_and_tagged_fields_are_dropped_in_versions_that_lack_them() {
    let empty = FetchResponse::default();
    let dropped = empty.clone().with_error_code(1).with_node_endpoints(vec![NodeEndpoint::default()]);
    assert_eq!(dropped.to_bytes(6), empty.to_bytes(6));
    assert_eq!(dropped.with_error_code(0).to_bytes(15), empty.to_bytes(15));
    let error = ProtoError::FieldNotInVersion { field: "session_id", version: 6 };
    assert_eq!(empty.with_session_id(1).to_bytes(6), Err(error));
}

#[test]
fn tagged_fields_are_read_within_their_sizes() {
    let epoch = |tags: &str| {
        decode::<ApiVersionsResponse>(&format!("0000 01 00000000 {tags}"), 3).map(|r| r.finalized_features_epoch)
    };
    assert_eq!(epoch("02 63 02 abcd 01 08 0000000000000007"), Ok(7), "the unknown tag 99 should be skipped");
    assert_eq!(epoch("02 01 09 0000000000000007 ff 63 00"), Ok(7), "the ninth byte should be skipped");
    assert_eq!(epoch("01 01 04 0000000000000007"), Err(ProtoError::Truncated));
    let error = ProtoError::FieldNotInVersion { field: "node_endpoints", version: 15 };
    assert_eq!(decode::<FetchResponse>("00000000 0000 00000000 01 01 00 01 01", 15), Err(error));
}

#[test]
fn tagged_field_can_have_a_size_of_several_bytes() {
    let request = FetchRequest::default().with_cluster_id(Some("x".repeat(20_000).into()));
    let mut bytes = request.to_bytes(12).expect("the request should encode");
    assert_eq!(FetchRequest::decode(&mut bytes, 12), Ok(request));
}

fn fetch_response(records: &[Bytes]) -> FetchResponse {
    let partitions = records.iter().map(|records| PartitionData::default().with_records(Some(records.clone())));
    let topic = FetchableTopicResponse::default().with_topic(StrBytes::from("t").into());
    FetchResponse::default().with_responses(vec![topic.with_partitions(partitions.collect())])
}

#[test]
fn decoded_strings_and_records_share_the_input() {
    let input = fetch_response(&["records".into()]).to_bytes(12).expect("the response should encode");
    let decoded = FetchResponse::decode(&mut input.clone(), 12).expect("the response should decode");
    let topic = &decoded.responses[0];
    for field in [topic.topic.as_bytes(), topic.partitions[0].records.as_deref().unwrap_or_default()] {
        assert!(input.as_ptr_range().contains(&field.as_ptr()));
    }
}

#[test]
fn response_frame_shares_records_and_can_be_sent_in_steps_of_any_size() {
    let records = [Bytes::from("first"), Bytes::new(), placeholder(1), Bytes::from("last")];
    // In version 11 the frame ends with records, and in version 12 with tagged fields.
    for version in [11, 12] {
        let response = fetch_response(&records);
        let encode = || encode_response(FetchRequest::KEY, version, 7, &response).expect("the response should encode");
        let mut frame = encode();
        let mut slices = [IoSlice::new(&[]); 16];
        let count = frame.chunks_vectored(&mut slices);
        assert_eq!(count, if version == 11 { 6 } else { 7 });
        assert!(slices[1].as_ptr() == records[0].as_ptr() && is_placeholder(&slices[3]));

        let whole = frame.copy_to_bytes(frame.remaining());
        assert_eq!(whole.clone().get_u32() as usize, whole.len() - 4);
        assert_eq!(request::decode_response::<FetchRequest>(whole.slice(4..), version), Ok((7, response.clone())));
        for step in 1..=whole.len() {
            let (mut frame, mut sent) = (encode(), Vec::new());
            while frame.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 3];
                let count = frame.chunks_vectored(&mut slices);
                assert_eq!(frame.chunk(), &*slices[0]);
                let before = sent.len();
                sent.extend(slices[..count].iter().flat_map(|slice| slice.iter().copied()).take(step));
                frame.advance(sent.len() - before);
            }
            assert_eq!(sent, whole, "steps of {step} bytes");
        }
    }
}
