//! DeleteRecords (21): raises the first readable offset, durably, through the metadata log.

use std::sync::Arc;

use chronik_metadata::Image;
use chronik_metadata::controller::AUDIT_TOPIC_ID;
use chronik_metadata::request::ChangeLogStart;
use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use chronik_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use tracing::warn;

use super::Context;
use crate::partitions::Partition;
use crate::topics::{self, Found};

/// Delete up to the high watermark.
const HIGH_WATERMARK: i64 = -1;

pub(crate) async fn handle(cx: &Context<'_>, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let (mut topics, mut undecided) = (Vec::with_capacity(request.topics.len()), None);
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            partitions.push(delete(cx, &topic.name, asked.partition_index, asked.offset, &mut undecided).await);
        }
        topics.push((topic, partitions));
    }
    cx.broker.reconciler.caught_up().await;
    // Who leads no more does not show where the log starts now. The next leader does.
    let log_start = |partition: Arc<Partition>| {
        partition.is_leader().then(|| partition.offsets().log_start).ok_or(ErrorCode::NotLeaderOrFollower)
    };
    let topics = topics.into_iter().map(|(topic, partitions)| {
        let answers = topic.partitions.iter().zip(partitions).map(|(asked, deleted)| {
            let answer = DeleteRecordsPartitionResult::default().with_partition_index(asked.partition_index);
            match deleted.and_then(log_start) {
                Ok(log_start) => answer.with_low_watermark(log_start),
                Err(e) => answer.with_low_watermark(-1).with_error_code(e.code()),
            }
        });
        DeleteRecordsTopicResult::default().with_partitions(answers.collect()).with_name(topic.name)
    });
    DeleteRecordsResponse::default().with_topics(topics.collect())
}

/// Has the log start moved, which takes effect once this broker has caught up. `undecided`: why the controller has not decided upon
/// a partition before. That may have taken seconds, and it is not asked again.
async fn delete(
    cx: &Context<'_>,
    topic: &str,
    index: i32,
    offset: i64,
    undecided: &mut Option<ErrorCode>,
) -> Result<Arc<Partition>, ErrorCode> {
    let image = cx.broker.controller.image();
    let (partition, topic_id) = find(cx, &image, topic, index)?;
    let policy = partition.config().cleanup_policy;
    if policy.compact && !policy.delete {
        return Err(ErrorCode::PolicyViolation);
    }
    // Before the offsets: the controller refuses them where this is not their epoch any more.
    let leader_epoch = Some(partition.offsets().leader_epoch);
    let offsets = partition.offsets();
    let offset = if offset == HIGH_WATERMARK { offsets.high_watermark } else { offset };
    if offset < 0 || offset > offsets.high_watermark {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    if offset > offsets.log_start {
        if let Some(error) = *undecided {
            return Err(error);
        }
        let request = ChangeLogStart { topic_id, partition: index, offset, leader_epoch };
        match cx.broker.controller.change_log_start(request).await {
            Ok(Ok(_)) => {}
            Ok(Err(e)) => return Err(e.code()),
            Err(e) => {
                warn!(topic, partition = index, "cannot delete records: {e}");
                return Err(*undecided.insert(e.code()));
            }
        }
    }
    Ok(partition)
}

fn find(cx: &Context<'_>, image: &Image, topic: &str, index: i32) -> Result<(Arc<Partition>, Uuid), ErrorCode> {
    match topics::find_by_name(image, topic)? {
        Found::Topic(found) if found.id != AUDIT_TOPIC_ID => {
            Ok((cx.broker.partitions.leader(found, index).map_err(|e| topics::gone(e, false))?, found.id))
        }
        Found::Topic(_) | Found::Meta => Err(ErrorCode::InvalidTopicException),
    }
}
