//! Handler for OffsetCommit (8). By default, it responds after the offsets are durable (`offset.commit.acks`).

use std::collections::{BTreeMap, HashMap};

use chronik_metadata::request::{CommitOffsets, NewOffset};
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use chronik_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::Context;
use crate::groups::Committer;
use crate::kafka::handlers::prelude::*;

/// The last version in which the client can specify an offset retention time.
const LAST_WITH_RETENTION: i16 = 4;
/// The first version that members of consumer groups can use (KIP-848).
const FIRST_WITH_MEMBER_EPOCH: i16 = 9;
/// The first version that identifies topics by ID, so that a commit for a deleted topic is not applied to a new topic
/// with the same name.
const FIRST_WITH_TOPIC_IDS: i16 = 10;

define_api! {
    OffsetCommitRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Pipelined, reads: Local, throttling: Always,
    permission: "READ on the group and the topic", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let image = cx.broker.controller.cluster_image();
    let by_topic_id = cx.version() >= FIRST_WITH_TOPIC_IDS;
    let max_metadata = cx.broker.settings.config().groups.offset_metadata_max_bytes;
    // `topics` collects the error of each partition that fails validation, such as an unknown topic. These checks do
    // not depend on the group's state.
    let mut topics = Vec::with_capacity(request.topics.len());
    // Only the last offset of each partition is kept, so that repeats add no work for the controller.
    let mut commits = BTreeMap::<_, BTreeMap<_, _>>::new();
    for topic in request.topics {
        let topic_metadata =
            if by_topic_id { image.consumable_by_id(topic.topic_id) } else { image.consumable(&topic.name) };
        let check = |partition: &OffsetCommitRequestPartition| {
            match topic_metadata {
                None if by_topic_id => return Some(ErrorCode::UnknownTopicId),
                Some(topic_metadata) if topic_metadata.has_partition(PartitionId(partition.partition_index)) => {}
                _ => return Some(ErrorCode::UnknownTopicOrPartition),
            }
            let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
            (metadata.len() > max_metadata).then_some(ErrorCode::OffsetMetadataTooLarge)
        };
        let errors: Vec<_> =
            topic.partitions.iter().map(|partition| (partition.partition_index, check(partition))).collect();
        let valid = topic.partitions.into_iter().zip(&errors).filter(|(_, (_, error))| error.is_none());
        if let Some(topic_metadata) = topic_metadata {
            for (partition, _) in valid {
                commits.entry(topic_metadata.id).or_default().insert(partition.partition_index, new_offset(partition));
            }
        }
        let topic_id = topic_metadata.map_or(topic.topic_id, |topic_metadata| topic_metadata.id);
        topics.push((topic.name, topic_id, errors));
    }
    let retention_ms = Some(request.retention_time_ms).filter(|ms| cx.version() <= LAST_WITH_RETENTION && *ms >= 0);
    let commits = commits.into_iter().map(|(id, offsets)| (id, offsets.into_values().collect())).collect();
    let commit = CommitOffsets { group_id: request.group_id.to_string(), topics: commits, retention_ms };
    let committer = Committer {
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        generation: request.generation_id_or_member_epoch,
        supports_epochs: cx.version() >= FIRST_WITH_MEMBER_EPOCH,
        since: cx.origin.arrival.offset,
    };
    let (group_error, rejected) = match cx.broker.groups.commit(&cx.owner(), committer, commit).await {
        Ok(rejected) => (ErrorCode::None, rejected),
        Err(error) => (error, HashMap::new()),
    };
    let topics = topics.into_iter().map(|(name, topic_id, errors)| {
        let error_for = |index| rejected.get(&(topic_id, index)).copied().unwrap_or(group_error);
        let partitions = errors.into_iter().map(|(index, error)| {
            OffsetCommitResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(error.unwrap_or_else(|| error_for(PartitionId(index))).code())
        });
        OffsetCommitResponseTopic::default()
            .with_name(name)
            .with_topic_id(topic_id)
            .with_partitions(partitions.collect())
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

fn new_offset(partition: OffsetCommitRequestPartition) -> NewOffset {
    NewOffset {
        partition: PartitionId(partition.partition_index),
        offset: Offset(partition.committed_offset),
        leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
        metadata: partition.committed_metadata.map(|metadata| metadata.to_string()).unwrap_or_default(),
    }
}

fn guard(mut request: OffsetCommitRequest, access: &Arc<Access>) -> Guarded<OffsetCommitRequest> {
    if !access.authorize_group(Operation::Read, &request.group_id) {
        let topics = request.topics.into_iter().map(|topic| commit_error_response(topic, GROUP_DENIED));
        return Err(OffsetCommitResponse::default().with_topics(topics.collect()));
    }
    let denied = take_denied_with_errors(&mut request.topics, |topic| {
        access.authorize_topic_by_name_or_id(Operation::Read, &topic.name, topic.topic_id)
    });
    Ok(Allowed::with(request, |response| {
        response.topics.extend(denied.into_iter().map(|(topic, error)| commit_error_response(topic, error)));
    }))
}

fn commit_error_response(topic: OffsetCommitRequestTopic, error: i16) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        OffsetCommitResponsePartition::default().with_partition_index(partition.partition_index).with_error_code(error)
    });
    let partitions = partitions.collect();
    OffsetCommitResponseTopic::default().with_name(topic.name).with_topic_id(topic.topic_id).with_partitions(partitions)
}
