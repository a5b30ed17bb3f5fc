//! Handler for DeleteRecords (21), which advances a partition's log start offset. The new offset is persisted in the
//! metadata log.

use std::sync::Arc;

use chronik_metadata::Image;
use chronik_metadata::controller::AUDIT_TOPIC_ID;
use chronik_metadata::request::ChangeLogStart;
use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use chronik_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use chronik_protocol::types::{Offset, PartitionId};

use super::Context;
use super::leadership::{Leadership, check_arrival, confirmed_offsets};
use crate::handlers::prelude::*;
use crate::log_limit::log_limited;
use crate::partitions::{ListedOffsets, Partition, Partitions};
use crate::reconciler::Stage;
use crate::topics::{self, ResolvedTopic};

/// The special offset that deletes all records below the high watermark.
const HIGH_WATERMARK: Offset = Offset(-1);

define_api! {
    DeleteRecordsRequest => async handle;
    handled_by: PartitionLeader, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "DELETE on the topic", guard: guard,
    cost: |r, _| cost::LOG * r.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(), audit: audit!(
        |r, _| r.topics.iter().flat_map(|t| {
            let label = |index| partition_label(&t.name, index);
            t.partitions.iter().map(move |p| (label(p.partition_index), json!({ "before_offset": p.offset })))
        }),
        |r, _| r.topics.iter().flat_map(|t| {
            t.partitions.iter().map(|p| (partition_label(&t.name, p.partition_index), p.error_code))
        })
    ),
}

async fn handle(cx: &Context<'_>, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let (mut topics, mut controller_error, mut leadership) = (Vec::with_capacity(request.topics.len()), None, None);
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let (index, offset) = (requested.partition_index, requested.offset);
            partitions.push(
                delete(cx, &topic.name, PartitionId(index), Offset(offset), &mut controller_error, &mut leadership)
                    .await,
            );
        }
        topics.push((topic, partitions));
    }
    cx.broker.reconciler.wait_for(Stage::Logs).await;
    // A broker that has lost leadership may not have applied the new log start offset, so the client must retry on the
    // new leader.
    let log_start = |(partition, log_start): (Arc<Partition>, Offset)| {
        partition.is_leader().then_some(log_start).ok_or(ErrorCode::NotLeaderOrFollower)
    };
    let topics = topics.into_iter().map(|(topic, partitions)| {
        let results = topic.partitions.iter().zip(partitions).map(|(requested, deleted)| {
            let result = DeleteRecordsPartitionResult::default().with_partition_index(requested.partition_index);
            match deleted.and_then(log_start) {
                Ok(log_start) => result.with_low_watermark(log_start.0),
                Err(e) => result.with_low_watermark(-1).with_error_code(e.code()),
            }
        });
        DeleteRecordsTopicResult::default().with_partitions(results.collect()).with_name(topic.name)
    });
    DeleteRecordsResponse::default().with_topics(topics.collect())
}

/// Asks the controller to advance the log start offset, and returns the partition and the resulting offset. The change
/// takes effect when this broker applies the new metadata.
///
/// `controller_error` holds the failure of an earlier partition's controller request. It is returned without a new
/// attempt, because each attempt could take seconds. For the same reason, `leadership` is confirmed only once.
async fn delete(
    cx: &Context<'_>,
    topic: &str,
    index: PartitionId,
    offset: Offset,
    controller_error: &mut Option<ErrorCode>,
    leadership: &mut Option<Leadership>,
) -> Result<(Arc<Partition>, Offset), ErrorCode> {
    let image = cx.broker.controller.image();
    let (partition, topic_id) = find(cx, &image, topic, index).await?;
    let policy = partition.config().cleanup_policy;
    if policy.compact && !policy.delete {
        return Err(ErrorCode::PolicyViolation);
    }
    let ListedOffsets { offsets, is_current } = confirmed_offsets(cx.broker, &partition, leadership).await?;
    check_arrival(cx, partition.key)?;
    let deletes_all = offset == HIGH_WATERMARK;
    let offset = if deletes_all { offsets.high_watermark } else { offset };
    if offset < 0 || offset > offsets.high_watermark {
        let may_be_committed = !is_current && (Offset(0)..=offsets.log_end).contains(&offset);
        return Err(if may_be_committed { ErrorCode::LeaderNotAvailable } else { ErrorCode::OffsetOutOfRange });
    }
    // Retention may advance the local log start offset before the response is sent, without a commit.
    let mut log_start = offsets.log_start;
    if offset > log_start {
        if let Some(error) = *controller_error {
            return Err(error);
        }
        if !cx.broker.partitions.wait_for_reported_markers(&partition, offset).await {
            return Err(*controller_error.insert(ErrorCode::RequestTimedOut));
        }
        // The controller rejects the deletion if leadership has changed since the offsets were read.
        let request = ChangeLogStart { topic_id, partition: index, offset, leader_epoch: Some(offsets.leader_epoch) };
        match cx.broker.controller.change_log_start(request).await {
            Ok(Ok(committed)) => log_start = committed,
            Ok(Err(e)) => return Err(e.code()),
            Err(e) => {
                log_limited!(
                    cx.broker.env.log_limiter,
                    warn,
                    (topic, index),
                    topic,
                    partition = %index,
                    "failed to delete records because the controller request failed: {e}"
                );
                return Err(*controller_error.insert(e.code()));
            }
        }
    }
    // More records may be committed than this leader knows, so the client must retry. The known ones are deleted
    // anyway, because the followers may need that disk space to catch up.
    if deletes_all && !is_current { Err(ErrorCode::LeaderNotAvailable) } else { Ok((partition, log_start)) }
}

async fn find(
    cx: &Context<'_>,
    image: &Image,
    topic: &str,
    index: PartitionId,
) -> Result<(Arc<Partition>, Uuid), ErrorCode> {
    match topics::find_by_name(image, topic)? {
        ResolvedTopic::Topic(found) if found.id != AUDIT_TOPIC_ID => Ok((
            cx.broker
                .partitions
                .open(found, index, Partitions::get_leader)
                .await
                .map_err(|e| topics::deleted_topic_error(e, false))?,
            found.id,
        )),
        ResolvedTopic::Topic(_) | ResolvedTopic::Meta | ResolvedTopic::System(_) => {
            Err(ErrorCode::InvalidTopicException)
        }
    }
}

fn guard(mut request: DeleteRecordsRequest, access: &Arc<Access>) -> Guarded<DeleteRecordsRequest> {
    let denied = take_denied(&mut request.topics, |topic| access.authorize_topic(Operation::Delete, &topic.name));
    Ok(Allowed::with(request, |response| {
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(partition.partition_index)
                    .with_low_watermark(-1)
                    .with_error_code(TOPIC_DENIED)
            });
            let partitions = partitions.collect();
            DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions)
        }));
    }))
}
