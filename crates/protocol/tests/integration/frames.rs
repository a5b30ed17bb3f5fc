//! Tests for request parsing: the field limit, invalid UTF-8 and memory retention.

use bytes::Bytes;
use chronik_protocol::StrBytes;
use chronik_protocol::api::RequestBody;
use chronik_protocol::frame::{Frame, FrameError, RequestHeader, parse_request, parse_small_request};
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{DeleteGroupsRequest, FetchRequest, MetadataRequest, ProduceRequest, TopicName};
use chronik_protocol::request::{Request, encode};

fn parse<R: Request>(request: &R, version: i16) -> Result<(RequestHeader, RequestBody), FrameError> {
    let frame = encode(request, version, 1, "client").expect("the request should encode");
    match parse_request(frame.slice(4..)) {
        Ok(Frame::Request(request)) => Ok(*request),
        Ok(other) => panic!("{other:?}"),
        Err(e) => Err(e),
    }
}

fn name(name: String) -> TopicName {
    TopicName(StrBytes::from_string(name))
}

#[test]
fn fetch_of_100_000_topics_is_accepted() {
    let topic =
        |n| FetchTopic::default().with_topic(name(format!("t{n}"))).with_partitions(vec![FetchPartition::default()]);
    let request = FetchRequest::default().with_topics((0..100_000).map(topic).collect());
    let (_, body) = parse(&request, 12).expect("the request should parse");
    assert_eq!(body, RequestBody::Fetch(request));
}

#[test]
fn request_is_small_unless_it_has_many_fields_or_long_strings() {
    fn is_small<R: Request>(request: &R) -> bool {
        parse_small_request(encode(request, 12, 1, "client").expect("the request should encode").slice(4..)).is_some()
    }
    let metadata = |topics, name_bytes| {
        let topic = MetadataRequestTopic::default().with_name(Some(name("x".repeat(name_bytes))));
        MetadataRequest::default().with_topics(Some(vec![topic; topics]))
    };
    assert!(is_small(&metadata(1_000, 100)));
    assert!([(5_000, 1), (1, 5_000), (100, 4_000)].iter().all(|(topics, bytes)| !is_small(&metadata(*topics, *bytes))));
    let produce = |partitions, record_bytes| {
        let partition = PartitionProduceData::default().with_records(Some(vec![0; record_bytes].into()));
        let topic = TopicProduceData::default().with_partition_data(vec![partition; partitions]);
        ProduceRequest::default().with_topic_data(vec![topic])
    };
    assert!(is_small(&produce(4, 1 << 20)) && is_small(&produce(5_000, 100)) && !is_small(&produce(50_000, 0)));
    let long_name = TopicProduceData::default().with_name(name("x".repeat(5_000)));
    assert!(!is_small(&ProduceRequest::default().with_topic_data(vec![long_name])));
}

#[test]
fn string_length_does_not_count_toward_the_field_limit() {
    let topic = |n| MetadataRequestTopic::default().with_name(Some(name(format!("{n:0>249}"))));
    let request = MetadataRequest::default().with_topics(Some((0..50_000).map(topic).collect()));
    let (_, body) = parse(&request, 12).expect("the request should parse");
    assert_eq!(body, RequestBody::Metadata(request));
}

#[test]
fn request_with_too_many_fields_is_rejected() {
    let topics = vec![TopicProduceData::default(); 1_000_000];
    let error = parse(&ProduceRequest::default().with_topic_data(topics), 9)
        .expect_err("a request with a million topics should exceed the field limit");
    assert!(error.to_string().contains("more than 1200000 fields"), "{error}");
    // This array is rejected by its length, before any memory is reserved for it.
    let groups = DeleteGroupsRequest::default().with_groups_names(vec![Default::default(); 1_200_000]);
    let error = parse(&groups, 2).expect_err("the length and the groups should exceed the field limit");
    assert!(error.to_string().contains("more than 1200000 fields"), "{error}");
}

/// Parses a Metadata v0 request for `topics` from the client ID `c\xff`, and returns the decoded topic names.
fn parse_topic_names(topics: &[&[u8]]) -> Result<Vec<String>, FrameError> {
    let mut frame = vec![0, 3, 0, 0, 0, 0, 0, 1, 0, 2, b'c', 0xff, 0, 0, 0, topics.len() as u8];
    for topic in topics {
        frame.extend_from_slice(&(topic.len() as u16).to_be_bytes());
        frame.extend_from_slice(topic);
    }
    let Frame::Request(request) = parse_request(frame.into())? else { panic!("expected `Frame::Request`") };
    assert_eq!(request.0.client_id.as_deref(), Some("c\u{fffd}"));
    let RequestBody::Metadata(metadata) = request.1 else { panic!("expected a Metadata request") };
    let names = metadata.topics.unwrap_or_default().into_iter().filter_map(|topic| topic.name);
    Ok(names.map(|name| name.to_string()).collect())
}

#[test]
fn invalid_utf8_is_decoded_with_replacement_characters() {
    assert_eq!(parse_topic_names(&[b"caf\xe9", b"tea"]).expect("the request should parse"), ["caf\u{fffd}", "tea"]);
    // The total size of strings with invalid UTF-8 is limited, because replacing each invalid byte with U+FFFD can
    // triple their size.
    let long = [0xff; 10_922].as_slice();
    assert!(parse_topic_names(&[long; 6]).is_ok());
    assert!(matches!(parse_topic_names(&[long; 7]), Err(FrameError::MalformedBody { .. })));
    // One more invalid byte would make a string too long for any response.
    assert!(matches!(parse_topic_names(&[&[0xff; 10_923]]), Err(FrameError::MalformedBody { .. })));
}

#[test]
fn invalid_utf8_is_replaced_in_strings_but_not_in_records() {
    let partition = PartitionProduceData::default().with_records(Some(Bytes::from_static(b"\xff")));
    let request = |topic: &str| {
        let topic = TopicProduceData::default().with_name(name(topic.into()));
        ProduceRequest::default().with_topic_data(vec![topic.with_partition_data(vec![partition.clone()])])
    };
    let frame = encode(&request("a?"), 9, 1, "client").expect("the request should encode");
    let frame = frame[4..].iter().map(|byte| if *byte == b'?' { 0xff } else { *byte }).collect();
    let Ok(Frame::Request(parsed)) = parse_request(frame) else { panic!("expected `Frame::Request`") };
    assert_eq!(parsed.1, RequestBody::Produce(request("a\u{fffd}")));
}

#[test]
fn parsed_header_does_not_retain_the_frame_buffer() {
    let frame =
        Bytes::from(encode(&MetadataRequest::default(), 12, 1, "client").expect("the request should encode").to_vec());
    let Ok(Frame::Request(request)) = parse_request(frame.slice(4..)) else { panic!("expected `Frame::Request`") };
    let (header, body) = *request;
    drop(body);
    assert_eq!(header.client_id.as_deref(), Some("client"));
    assert!(frame.is_unique());
}
