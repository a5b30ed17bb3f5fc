//! Describes topics and their partitions for Metadata responses.

use chronik_metadata::image::SystemPartition;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::{Image, Partition};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

use crate::context::topics::{self, ResolvedTopic};
use crate::kafka::handlers::wire_name;

/// Describes the topics of one metadata image.
pub(super) struct TopicDescriber<'a> {
    image: &'a Image,
    /// The controller ID that the response reports.
    controller: BrokerId,
    /// The fenced brokers, whose replicas are reported as offline.
    fenced: Vec<BrokerId>,
}

impl<'a> TopicDescriber<'a> {
    pub(super) fn new(image: &'a Image, controller: BrokerId) -> Self {
        let fenced = image.brokers().filter(|broker| broker.fenced).map(|broker| broker.id).collect();
        TopicDescriber { image, controller, fenced }
    }

    pub(super) fn all_topics(&self, operations: i32) -> Vec<MetadataResponseTopic> {
        let all = self.image.topics().map(ResolvedTopic::Topic).chain(topics::derived(self.image));
        all.map(|topic| self.topic(&topic, operations)).collect()
    }

    pub(super) fn topic(&self, topic: &ResolvedTopic<'_>, operations: i32) -> MetadataResponseTopic {
        let partitions = (0..topic.partition_count()).map(|index| self.partition(topic, index));
        MetadataResponseTopic::default()
            .with_name(Some(wire_name(topic.name())))
            .with_topic_id(topic.id())
            .with_is_internal(topics::is_internal(topic.name()))
            .with_partitions(partitions.collect())
            .with_topic_authorized_operations(operations)
    }

    /// Describes a partition. `index` must be below the topic's partition count.
    pub(super) fn partition(&self, topic: &ResolvedTopic<'_>, index: usize) -> MetadataResponsePartition {
        let id = PartitionId(index as i32);
        let assigned = || self.image.assigned_derived_replicas(topic.name(), id);
        let partition = match topic {
            ResolvedTopic::Topic(topic) => Self::stored(&topic.partitions()[index]),
            ResolvedTopic::Meta => self.derived(assigned().unwrap_or_else(|| self.meta_replicas()), self.image.epoch()),
            ResolvedTopic::System(_) => self
                .derived(assigned().unwrap_or_else(|| self.image.system_replicas(id)), SystemPartition::LEADER_EPOCH),
        };
        let error = if partition.leader_id < 0 { ErrorCode::LeaderNotAvailable } else { ErrorCode::None };
        let offline = partition.replica_nodes.iter().filter(|id| self.fenced.contains(id)).copied().collect();
        partition.with_error_code(error.code()).with_partition_index(index as i32).with_offline_replicas(offline)
    }

    fn stored(partition: &Partition) -> MetadataResponsePartition {
        MetadataResponsePartition::default()
            .with_leader_id(partition.leader)
            .with_leader_epoch(partition.leader_epoch.0)
            .with_replica_nodes(partition.replicas().to_vec())
            .with_isr_nodes(partition.isr().to_vec())
    }

    /// Describes a partition that every node can serve. The replicas that are not fenced are in sync, and the first of
    /// them is the leader.
    fn derived(&self, replicas: Vec<BrokerId>, leader_epoch: LeaderEpoch) -> MetadataResponsePartition {
        let isr: Vec<_> = replicas.iter().filter(|id| !self.fenced.contains(id)).copied().collect();
        MetadataResponsePartition::default()
            .with_leader_id(isr.first().copied().unwrap_or(BrokerId::NONE))
            .with_leader_epoch(leader_epoch.0)
            .with_replica_nodes(replicas)
            .with_isr_nodes(isr)
    }

    /// Returns the replicas of the metadata log: the reported controller, which leads it, and the other voters.
    /// Returns none if there is no broker to report as the controller.
    fn meta_replicas(&self) -> Vec<BrokerId> {
        let voters = self.image.quorum().filter(|member| member.role == QuorumMember::VOTER);
        let others = voters.map(QuorumMember::node_id).filter(|id| *id != self.controller);
        if self.controller < 0 { Vec::new() } else { [self.controller].into_iter().chain(others).collect() }
    }
}
