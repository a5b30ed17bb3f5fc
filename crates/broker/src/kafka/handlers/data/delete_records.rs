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
use crate::cluster::reconciler::Stage;
use crate::context::log_limit::log_limited;
use crate::context::topics::{self, ResolvedTopic};
use crate::kafka::handlers::prelude::*;
use crate::partitions::{ListedOffsets, Partition, Partitions};

/// The special offset that deletes all records below the high watermark.
const HIGH_WATERMARK: Offset = Offset(-1);

/// The deletion of one partition's records.
struct Deletion {
    partition: Arc<Partition>,
    /// The log start offset before the deletion. Retention may advance the local one later, without a commit.
    log_start: Offset,
    /// The change to commit, or `None` if the records are already deleted.
    change: Option<ChangeLogStart>,
    /// Whether more records may be committed than this leader knows, so that the client must retry. The known ones are
    /// deleted anyway, because the followers may need that disk space to catch up.
    is_partial: bool,
}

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
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut changes = Vec::new();
    let mut has_timed_out = false;
    let mut leadership = None;
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let index = PartitionId(requested.partition_index);
            let offset = Offset(requested.offset);
            let deletion = prepare(cx, &topic.name, index, offset, &mut has_timed_out, &mut leadership).await;
            changes.extend(deletion.as_ref().ok().and_then(|deletion| deletion.change));
            partitions.push(deletion);
        }
        topics.push((topic, partitions));
    }

    let (mut committed, failure) = cx.broker.partitions.retention.commit_log_starts(&changes).await;
    if let Some(e) = failure {
        log_limited!(cx.broker.env.log_limiter, warn, cx.origin.peer.ip(), host = %cx.origin.peer.ip(),
            "failed to delete records because the controller request failed: {e}");
        committed.resize(changes.len(), Err(e.code()));
    }
    cx.broker.reconciler.wait_for(Stage::Logs).await;

    let mut committed = committed.into_iter();
    let mut finish = |deletion: Deletion| -> Result<Offset, ErrorCode> {
        let log_start = match deletion.change {
            Some(_) => committed.next().unwrap_or(Err(ErrorCode::RequestTimedOut))?,
            None => deletion.log_start,
        };
        if deletion.is_partial {
            return Err(ErrorCode::LeaderNotAvailable);
        }
        // A broker that has lost leadership may not have applied the new log start offset, so the client must retry on
        // the new leader.
        deletion.partition.is_leader().then_some(log_start).ok_or(ErrorCode::NotLeaderOrFollower)
    };
    let topics = topics.into_iter().map(|(topic, partitions)| {
        let results = topic.partitions.iter().zip(partitions).map(|(requested, deleted)| {
            let result = DeleteRecordsPartitionResult::default().with_partition_index(requested.partition_index);
            match deleted.and_then(&mut finish) {
                Ok(log_start) => result.with_low_watermark(log_start.0),
                Err(e) => result.with_low_watermark(-1).with_error_code(e.code()),
            }
        });
        DeleteRecordsTopicResult::default().with_partitions(results.collect()).with_name(topic.name)
    });
    DeleteRecordsResponse::default().with_topics(topics.collect())
}

/// Validates the deletion of a partition's records below `offset`.
///
/// `has_timed_out` is set if an earlier partition has waited in vain for its transaction markers. There is no second
/// wait, because each could take seconds. For the same reason, `leadership` is confirmed only once.
async fn prepare(
    cx: &Context<'_>,
    topic: &str,
    index: PartitionId,
    offset: Offset,
    has_timed_out: &mut bool,
    leadership: &mut Option<Leadership>,
) -> Result<Deletion, ErrorCode> {
    let image = cx.broker.controller.cluster_image();
    let (partition, topic_id) = find(cx, &image, topic, index).await?;
    let policy = partition.read_config().await.cleanup_policy;
    if policy.compact && !policy.delete {
        return Err(ErrorCode::PolicyViolation);
    }
    let ListedOffsets { offsets, is_current } = confirmed_offsets(cx, &partition, leadership).await?;
    check_arrival(cx, partition.key)?;
    let deletes_all = offset == HIGH_WATERMARK;
    let offset = if deletes_all { offsets.high_watermark } else { offset };
    if offset < 0 || offset > offsets.high_watermark {
        let may_be_committed = !is_current && (Offset(0)..=offsets.log_end).contains(&offset);
        return Err(if may_be_committed { ErrorCode::LeaderNotAvailable } else { ErrorCode::OffsetOutOfRange });
    }
    let mut change = None;
    if offset > offsets.log_start {
        if *has_timed_out || !cx.broker.partitions.retention.wait_for_reported_markers(&partition, offset).await {
            *has_timed_out = true;
            return Err(ErrorCode::RequestTimedOut);
        }
        // The controller rejects the deletion if leadership has changed since the offsets were read.
        change = Some(ChangeLogStart { topic_id, partition: index, offset, leader_epoch: offsets.leader_epoch });
    }
    Ok(Deletion { partition, log_start: offsets.log_start, change, is_partial: deletes_all && !is_current })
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
