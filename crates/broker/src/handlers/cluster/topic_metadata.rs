//! Describes topics and their partitions for Metadata responses.

use chronik_metadata::{Image, Partition, Topic};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use chronik_protocol::types::BrokerId;

use crate::handlers::wire_name;
use crate::topics;

pub(super) fn describe_all_topics(image: &Image, controller: BrokerId, operations: i32) -> Vec<MetadataResponseTopic> {
    let fenced = fenced_brokers(image);
    let mut topics: Vec<_> = image.topics().map(|topic| describe(topic, &fenced, operations)).collect();
    topics.push(meta_topic(image, controller, operations));
    topics
}

/// Returns the IDs of the fenced brokers, whose replicas are reported as offline.
pub(super) fn fenced_brokers(image: &Image) -> Vec<BrokerId> {
    image.brokers().filter(|broker| broker.fenced).map(|broker| broker.id).collect()
}

pub(super) fn offline_replicas(partition: &Partition, fenced: &[BrokerId]) -> Vec<BrokerId> {
    partition.replicas().iter().filter(|id| fenced.contains(id)).copied().collect()
}

pub(super) fn describe(topic: &Topic, fenced: &[BrokerId], operations: i32) -> MetadataResponseTopic {
    let partitions = topic.indexed_partitions().map(|(index, partition)| {
        MetadataResponsePartition::default()
            .with_error_code(if partition.leader < 0 { ErrorCode::LeaderNotAvailable.code() } else { 0 })
            .with_partition_index(index.0)
            .with_leader_id(partition.leader)
            .with_leader_epoch(partition.leader_epoch.0)
            .with_replica_nodes(partition.replicas().to_vec())
            .with_isr_nodes(partition.isr().to_vec())
            .with_offline_replicas(offline_replicas(partition, fenced))
    });
    MetadataResponseTopic::default()
        .with_name(Some(wire_name(topic.name())))
        .with_topic_id(topic.id)
        .with_is_internal(topics::is_internal(topic.name()))
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(operations)
}

/// Describes the metadata log as a read-only topic. Every node reports the controller as its leader.
pub(super) fn meta_topic(image: &Image, controller: BrokerId, operations: i32) -> MetadataResponseTopic {
    let partition = MetadataResponsePartition::default()
        .with_leader_id(controller)
        .with_leader_epoch(image.epoch().0)
        .with_replica_nodes(vec![controller])
        .with_isr_nodes(vec![controller]);
    MetadataResponseTopic::default()
        .with_name(Some(wire_name(topics::META)))
        .with_topic_id(topics::META_ID)
        .with_is_internal(true)
        .with_partitions(vec![partition])
        .with_topic_authorized_operations(operations)
}
