//! Tests that duplicate entries in a request produce only one entry in the response. Otherwise a small request could
//! cause an arbitrarily large response.

use std::fmt::Debug;

use chronik_protocol::StrBytes;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use chronik_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, FetchRequest, GroupId, MetadataRequest, OffsetFetchRequest,
    TopicName,
};
use chronik_protocol::request::Request;
use chronik_sim::standalone::simulate;

/// The number of times that the tests repeat the same entry within one request.
const REPETITIONS: usize = 1_000;

/// Sends `request` to a new broker and returns the response.
fn send<R: Request + 'static>(request: R, version: i16) -> R::Response
where
    R::Response: Debug + 'static,
{
    simulate(&chronik_env::sim_disk::SimDisk::new(1), &[], async move |broker| {
        broker.connect().await.call(&request, version).await.expect("failed to receive the response")
    })
}

#[test]
fn metadata_deduplicates_topics() {
    let (name, id) = (Some(TopicName(StrBytes::from_static_str("t"))), chronik_protocol::Uuid::from_u128);
    // The topic ID is ignored if a name is given.
    let by_name =
        (0..REPETITIONS).map(|n| MetadataRequestTopic::default().with_name(name.clone()).with_topic_id(id(n as u128)));
    let by_id = (0..REPETITIONS).map(|_| MetadataRequestTopic::default().with_name(None).with_topic_id(id(7)));
    let request = MetadataRequest::default().with_topics(Some(by_name.chain(by_id).collect()));
    assert_eq!(send(request, 12).topics.len(), 2);
}

#[test]
fn describe_groups_deduplicates_groups() {
    let groups = vec![GroupId(StrBytes::from_static_str("g")); REPETITIONS];
    assert_eq!(send(DescribeGroupsRequest::default().with_groups(groups.clone()), 5).groups.len(), 1);
    assert_eq!(send(ConsumerGroupDescribeRequest::default().with_group_ids(groups), 0).groups.len(), 1);
}

#[test]
fn fetch_deduplicates_partitions() {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(TopicName(StrBytes::from_static_str("__meta")))
        .with_partitions(vec![partition; REPETITIONS]);
    let request = FetchRequest::default().with_max_bytes(1 << 20).with_session_epoch(-1);
    let response = send(request.with_topics(vec![topic; 2]), 11);
    let partitions: Vec<_> = response.responses.iter().flat_map(|topic| &topic.partitions).collect();
    assert!(partitions.len() == 1 && partitions[0].records.as_ref().is_some_and(|records| !records.is_empty()));
}

#[test]
fn offset_fetch_deduplicates_groups_and_partitions() {
    let topic = OffsetFetchRequestTopics::default()
        .with_name(TopicName(StrBytes::from_static_str("t")))
        .with_partition_indexes(vec![0; REPETITIONS]);
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(GroupId(StrBytes::from_static_str("g")))
        .with_topics(Some(vec![topic; 2]));
    let response = send(OffsetFetchRequest::default().with_groups(vec![group; 10]), 8);
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    assert_eq!((response.groups.len(), topics.map(|topic| topic.partitions.len()).sum::<usize>()), (1, 1));
}
