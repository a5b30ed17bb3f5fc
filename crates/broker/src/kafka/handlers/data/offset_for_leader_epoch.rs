//! Handler for OffsetForLeaderEpoch (23, KIP-320), which returns the end offset of a leader epoch. Clients use it to
//! detect log truncation.

use chronik_metadata::Image;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use chronik_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use chronik_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use chronik_protocol::types::{LeaderEpoch, PartitionId};

use super::Context;
use super::leadership::{Leadership, catch_up};
use crate::context::topics;
use crate::kafka::handlers::prelude::*;
use crate::partitions::{PartitionReader, ReadFrom};

define_api! {
    OffsetForLeaderEpochRequest => async handle;
    handled_by: PartitionLeader, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "DESCRIBE on the topic", guard: guard,
    cost: |r, _| cost::LOG * r.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(), audit: None,
}

async fn handle(cx: &Context<'_>, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
    let image = cx.broker.controller.image();
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut leadership = None;
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let result = look_up(cx, &image, &topic.topic, requested, &mut leadership).await.unwrap_or_else(|e| {
                EpochEndOffset::default().with_error_code(e.code()).with_leader_epoch(-1).with_end_offset(-1)
            });
            partitions.push(result.with_partition(requested.partition));
        }
        topics.push(OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions));
    }
    OffsetForLeaderEpochResponse::default().with_topics(topics)
}

async fn look_up(
    cx: &Context<'_>,
    image: &Image,
    topic: &str,
    requested: &OffsetForLeaderPartition,
    leadership: &mut Option<Leadership>,
) -> Result<EpochEndOffset, ErrorCode> {
    let found = topics::find_by_name(image, topic)?;
    let index = PartitionId(requested.partition);
    let client_epoch = LeaderEpoch(requested.current_leader_epoch);
    let mut reader =
        PartitionReader::open(&cx.broker.partitions, image, &found, index, ReadFrom::Leader, client_epoch).await?;
    reader.check_epoch(client_epoch)?;
    catch_up(cx, &mut reader, leadership).await?;
    let (epoch, end_offset) = reader.unlocked().await.end_offset_for_epoch(LeaderEpoch(requested.leader_epoch));
    Ok(EpochEndOffset::default().with_leader_epoch(epoch.0).with_end_offset(end_offset.0))
}

fn guard(mut request: OffsetForLeaderEpochRequest, access: &Arc<Access>) -> Guarded<OffsetForLeaderEpochRequest> {
    // Unlike in Kafka, ClusterAction is not sufficient, because followers do not send this request.
    let denied = take_denied(&mut request.topics, |topic| access.authorize_topic(Operation::Describe, &topic.topic));
    Ok(Allowed::with(request, |response| {
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let result =
                    EpochEndOffset::default().with_partition(partition.partition).with_error_code(TOPIC_DENIED);
                result.with_leader_epoch(-1).with_end_offset(-1)
            });
            let partitions = partitions.collect();
            OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
        }));
    }))
}
