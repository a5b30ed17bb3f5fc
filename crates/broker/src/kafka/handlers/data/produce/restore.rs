//! Appends the batches that `chronik restore` sends in a private tagged field of a Produce request
//! (`docs/decisions/tools.md`).

use std::sync::Arc;

use bytes::Bytes;
use chronik_config::{TopicConfig, WriteState};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::ProduceRequest;
use chronik_protocol::messages::produce_response::PartitionProduceResponse;
use chronik_protocol::records::Limits;
use chronik_protocol::restore::{self, InvalidRestoredBatch};
use chronik_protocol::types::PartitionId;
use chronik_replication::Acks;
use tokio::time::{Instant, timeout_at};

use super::{Context, PendingPartition, ProduceRejection, reject};
use crate::access::authorization::AuditedChanges;
use crate::cluster::reconciler::Stage;
use crate::kafka::handlers::prelude::{ALL_RESOURCES, json, partition_label};
use crate::limits::time_slice::TimeSlice;
use crate::partitions::{Partition, ProduceError};

/// The partition index with which a client checks that it may send restored batches. Nothing is written.
pub(super) const PROBE_PARTITION: PartitionId = PartitionId(-1);
/// The maximum number of segments that one request rolls. Each roll waits for the disk under the partition's lock.
const MAX_ROLLS: usize = 8;
/// The size in bytes of a time index entry, which is larger than an offset index entry.
const INDEX_ENTRY_BYTES: u32 = 12;

/// Returns whether a request has restored batches for more than one partition, which would multiply [`MAX_ROLLS`].
pub(super) fn has_several_partitions(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.filter(|data| !data.restored_batches.is_empty()).nth(1).is_some()
}

/// Returns the successful response for [`PROBE_PARTITION`].
pub(super) fn probe_response() -> PendingPartition {
    reject(ErrorCode::None, None).into_pending(PROBE_PARTITION)
}

/// Waits until the partitions have the write states that were committed when the request arrived. Producers do not
/// retry the error of a restoring topic, so a leader must not return it after the restore has finished.
pub(super) async fn confirm_write_state(cx: &Context<'_>, deadline: Instant) -> Result<(), ProduceRejection> {
    let catch_up = async {
        cx.broker.controller.catch_up_to(cx.origin.received).await.ok()?;
        cx.broker.reconciler.wait_for(Stage::Logs).await;
        Some(())
    };
    timeout_at(deadline, catch_up).await.ok().flatten().ok_or_else(|| reject(ErrorCode::NotLeaderOrFollower, None))
}

/// Validates and appends the first restored batches, as many as [`MAX_ROLLS`] allows. The response's base offset is the
/// offset after them, at which the client continues.
///
/// The topic's limits on sizes and timestamps do not apply, because they may have changed since the records were
/// produced. The partition therefore accepts the batches only in the write state `restoring`.
pub(super) async fn append(
    cx: &Context<'_>,
    topic: &str,
    partition: &Arc<Partition>,
    batches: Bytes,
    (acks, deadline): (Acks, Instant),
) -> Result<PendingPartition, ProduceRejection> {
    let env = &cx.broker.env;
    let config = cx.in_order(partition.read_config()).await;
    // The partition checks this again, but only after the costly validation.
    if config.write_state != WriteState::Restoring {
        return Err(reject(ErrorCode::PolicyViolation, Some(ProduceError::NotRestoring.to_string())));
    }
    cx.offload(env).await;
    let invalid = |e: InvalidRestoredBatch| reject(ErrorCode::InvalidRecord, Some(e.to_string()));
    let mut batches = restore::split(batches).map_err(invalid)?;
    batches.truncate(count_within_roll_limit(&batches, &config));
    let broker_limit = usize::try_from(cx.broker.settings.config().batch_max_decompressed_bytes).unwrap_or(usize::MAX);
    let limits = Limits { max_output_bytes: broker_limit.max(config.max_message_bytes as usize) };
    let mut time_slice = TimeSlice::start(&*env.clock);
    for (header, body) in &batches {
        cx.yield_if_expired(&mut time_slice, &*env.clock).await;
        restore::check_records(header, body, limits).map_err(invalid)?;
    }
    let records = batches.iter().map(|(header, _)| header.records_count as u64).sum();
    let size = batches.iter().map(|(_, body)| (HEADER_LEN + body.len()) as u64).sum();
    let end_offset = batches.last().map_or(-1, |(header, _)| header.next_offset().0);
    let index = partition.key.index.0;
    // A restore takes many requests, so a connection's consecutive writes to one partition share an event. Tracking
    // starts before the append, so that the event is also recorded if the client disconnects.
    let is_audited = *cx.origin.audited_restore.lock() == Some(partition.key);
    let audit = cx.access.filter(|_| !is_audited).map(|access| {
        AuditedChanges::new(access, vec![(partition_label(topic, index), json!({ "operation": "RESTORE" }))])
    });
    let appended = cx.in_order(cx.broker.partitions.append_restored(partition, batches, acks, deadline)).await;
    if let Some(mut audit) = audit {
        let error = appended.as_ref().map_or_else(|e| e.code(), |_| ErrorCode::None);
        audit.record_results([(ALL_RESOURCES, error.code())]);
        *cx.origin.audited_restore.lock() = appended.is_ok().then_some(partition.key);
    }
    let appended = appended.map_err(|e| reject(e.code(), Some(e.to_string())))?;
    cx.broker.metrics.record_produce(records, size);
    partition.traffic().record_produce(records, size);
    let response = PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(end_offset)
        .with_log_start_offset(appended.log_start_offset.0)
        .with_error_message(None);
    Ok(PendingPartition {
        response,
        ack: appended.ack,
        waits_for_followers: acks == Acks::All,
        leadership: None,
        unreplicated: None,
    })
}

/// Returns the number of leading batches that roll at most [`MAX_ROLLS`] segments, whatever the active segment holds.
///
/// The batches are divided into runs that fit in one segment by their timestamps, their size and their index entries. A
/// segment that starts inside a run holds the rest of it, so each run rolls at most once.
fn count_within_roll_limit(batches: &[(BatchHeader, Bytes)], config: &TopicConfig) -> usize {
    let max_age_ms = config.segment_ms.saturating_sub(config.segment_jitter_ms.max(0)).max(0);
    // The time index reserves its last entry.
    let max_batches = (config.segment_index_bytes / INDEX_ENTRY_BYTES).saturating_sub(1);
    let mut runs = 1;
    let mut count = 0;
    let mut bytes = 0;
    let mut oldest_ms = i64::MAX;
    for (index, (header, body)) in batches.iter().enumerate() {
        let size = HEADER_LEN + body.len();
        let fits = count < max_batches
            && bytes + size <= config.segment_bytes as usize
            && header.max_timestamp.saturating_sub(oldest_ms) <= max_age_ms;
        if count > 0 && !fits {
            if runs == MAX_ROLLS {
                return index;
            }
            (runs, count, bytes, oldest_ms) = (runs + 1, 0, 0, i64::MAX);
        }
        (count, bytes) = (count + 1, bytes + size);
        if header.max_timestamp >= 0 {
            oldest_ms = oldest_ms.min(header.max_timestamp);
        }
    }
    batches.len()
}
