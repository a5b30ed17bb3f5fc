//! Handler for OffsetForLeaderEpoch (23, KIP-320), which returns the end offset of a leader epoch. Clients use it to
//! detect log truncation.

use chronik_metadata::Image;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use chronik_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use chronik_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use super::Context;
use crate::partitions::ReadFrom;
use crate::topics;

pub(crate) async fn handle(cx: &Context<'_>, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
    let image = cx.broker.controller.image();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let result = look_up(cx, &image, &topic.topic, requested).await.unwrap_or_else(|e| {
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
) -> Result<EpochEndOffset, ErrorCode> {
    let found = topics::find_by_name(image, topic)?;
    let partition = cx
        .broker
        .partitions
        .readable(image, &found, requested.partition, ReadFrom::Leader, requested.current_leader_epoch)
        .await
        .map_err(|e| topics::deleted_topic_error(e, false))?;
    partition.check_epoch(requested.current_leader_epoch)?;
    let (epoch, end_offset) = partition.end_offset_for_epoch(requested.leader_epoch);
    Ok(EpochEndOffset::default().with_leader_epoch(epoch).with_end_offset(end_offset))
}
