//! Handler for TxnOffsetCommit (28, KIP-447), which stores offsets that take effect if their transaction commits.

use std::collections::BTreeMap;

use chronik_metadata::Image;
use chronik_metadata::image::Producer;
use chronik_metadata::request::{CommitOffsets, NewOffset, TransactionVersion};
use chronik_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use chronik_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use chronik_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};

use super::{Context, code};
use crate::groups::Committer;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::transaction::wait_for_markers;

/// The first version with `TRANSACTION_ABORTABLE` (KIP-890).
const FIRST_WITH_ABORTABLE: i16 = 4;
/// The first version that adds the group to the transaction without an AddOffsetsToTxn request (KIP-890).
const FIRST_WITH_IMPLICIT_ADD: i16 = 5;

define_api! {
    TxnOffsetCommitRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "WRITE on the transactional ID, and READ on the group and the topic", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    let image = cx.broker.controller.cluster_image();
    let max_metadata = cx.broker.settings.config().groups.offset_metadata_max_bytes;
    // Only the last offset of each partition is kept, so that repeats add no work for the controller.
    let mut commits = BTreeMap::<TopicId, BTreeMap<i32, NewOffset>>::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            if let Ok(topic_id) = validate(&image, &topic.name, partition, max_metadata) {
                commits.entry(topic_id).or_default().insert(partition.partition_index, new_offset(partition));
            }
        }
    }
    let topics = commits.into_iter().map(|(id, offsets)| (id, offsets.into_values().collect())).collect();
    let commit = CommitOffsets { group_id: request.group_id.to_string(), topics, retention_ms: None };
    let staged = if commit.topics.is_empty() { Ok(()) } else { stage(cx, &request, commit).await };
    let topics = request.topics.iter().map(|topic| {
        topic_response(topic, &|partition| code(validate(&image, &topic.name, partition, max_metadata).and(staged)))
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

async fn stage(cx: &Context<'_>, request: &TxnOffsetCommitRequest, commit: CommitOffsets) -> Result<(), ErrorCode> {
    let controller = &cx.broker.controller;
    if commit.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    // The wait comes first, because the group may rebalance between a check of the member and a later write.
    if !wait_for_markers(controller, &request.transactional_id, |id| id.open().is_some() || id.can_begin()).await {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    let committer = Committer {
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        generation: request.generation_id,
        supports_epochs: true,
        since: cx.origin.arrival.offset,
    };
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let version = if cx.version() >= FIRST_WITH_IMPLICIT_ADD { TransactionVersion::V2 } else { TransactionVersion::V1 };
    let groups = &cx.broker.groups;
    let owner = cx.owner();
    let staged = groups.stage_offsets(&owner, committer, &request.transactional_id, producer, version, commit).await?;
    staged.map(|_| ()).map_err(|error| match error.code_for(false, cx.version() >= FIRST_WITH_ABORTABLE) {
        // Not all clients retry `CONCURRENT_TRANSACTIONS` for this API.
        ErrorCode::ConcurrentTransactions => ErrorCode::CoordinatorNotAvailable,
        error => error,
    })
}

/// Returns the topic's ID if the partition exists and the offset's metadata has at most `max_metadata` bytes.
fn validate(
    image: &Image,
    name: &str,
    partition: &TxnOffsetCommitRequestPartition,
    max_metadata: usize,
) -> Result<TopicId, ErrorCode> {
    let topic = image.consumable(name).filter(|topic| topic.has_partition(PartitionId(partition.partition_index)));
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
    if metadata.len() > max_metadata { Err(ErrorCode::OffsetMetadataTooLarge) } else { Ok(topic.id) }
}

fn new_offset(partition: &TxnOffsetCommitRequestPartition) -> NewOffset {
    NewOffset {
        partition: PartitionId(partition.partition_index),
        offset: Offset(partition.committed_offset),
        leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
        metadata: partition.committed_metadata.as_deref().unwrap_or_default().to_owned(),
    }
}

fn topic_response(
    topic: &TxnOffsetCommitRequestTopic,
    error_of: &dyn Fn(&TxnOffsetCommitRequestPartition) -> i16,
) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        let response = TxnOffsetCommitResponsePartition::default().with_partition_index(partition.partition_index);
        response.with_error_code(error_of(partition))
    });
    TxnOffsetCommitResponseTopic::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
}

fn guard(mut request: TxnOffsetCommitRequest, access: &Arc<Access>) -> Guarded<TxnOffsetCommitRequest> {
    let deny_all = |error: i16| {
        let topics = request.topics.iter().map(|topic| topic_response(topic, &|_| error));
        TxnOffsetCommitResponse::default().with_topics(topics.collect())
    };
    if !access.authorize_transactional_id(Operation::Write, &request.transactional_id) {
        return Err(deny_all(TRANSACTIONAL_ID_DENIED));
    }
    if !access.authorize_group(Operation::Read, &request.group_id) {
        return Err(deny_all(GROUP_DENIED));
    }
    let denied = take_denied(&mut request.topics, |topic| access.authorize_topic(Operation::Read, &topic.name));
    Ok(Allowed::with(request, move |response| {
        response.topics.extend(denied.iter().map(|topic| topic_response(topic, &|_| TOPIC_DENIED)));
    }))
}
