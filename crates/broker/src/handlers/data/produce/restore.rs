//! Appends the batches that `chronik restore` sends in a private tagged field of a Produce request (decision 0058).

use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::produce_response::PartitionProduceResponse;
use chronik_protocol::records::Limits;
use chronik_protocol::restore::{self, InvalidRestoredBatch};
use chronik_replication::Acks;
use tokio::time::Instant;

use super::{Context, PendingPartition, ProduceRejection, reject};
use crate::authorization::AuditedChanges;
use crate::handlers::prelude::{ALL_RESOURCES, json, partition_label};
use crate::partitions::Partition;
use crate::time_slice::TimeSlice;

/// Validates and appends restored batches. The topic's limits on sizes and timestamps do not apply, because they may
/// have changed since the records were produced.
pub(super) async fn append(
    cx: &Context<'_>,
    topic: &str,
    partition: &Arc<Partition>,
    batches: Bytes,
    (acks, deadline): (Acks, Instant),
) -> Result<PendingPartition, ProduceRejection> {
    let (env, size) = (&cx.broker.env, batches.len());
    cx.offload(env).await;
    let invalid = |e: InvalidRestoredBatch| reject(ErrorCode::InvalidRecord, Some(e.to_string()));
    let batches = restore::split(batches).map_err(invalid)?;
    let broker_limit = usize::try_from(cx.broker.settings.config().batch_max_decompressed_bytes).unwrap_or(usize::MAX);
    let limits = Limits { max_output_bytes: broker_limit.max(partition.config().max_message_bytes as usize) };
    let mut time_slice = TimeSlice::start(&*env.clock);
    for (header, body) in &batches {
        cx.yield_if_expired(&mut time_slice, &*env.clock).await;
        restore::check_records(header, body, limits).map_err(invalid)?;
    }
    let records = batches.iter().map(|(header, _)| header.records_count as u64).sum();
    let appended = cx.broker.partitions.append_restored(partition, batches, acks, deadline);
    let appended = cx.in_order(appended).await.map_err(|e| reject(e.code(), Some(e.to_string())))?;
    cx.broker.metrics.record_produce(records, size as u64);
    partition.traffic().record_produce(records, size as u64);
    let index = partition.key.index.0;
    // A restore takes many requests, so only the first one for each partition is audited.
    if let Some(access) = cx.access.filter(|_| appended.base_offset == 0) {
        let change = (partition_label(topic, index), json!({ "operation": "RESTORE" }));
        AuditedChanges::new(access, vec![change]).record_results([(ALL_RESOURCES, ErrorCode::None.code())]);
    }
    let response = PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(appended.base_offset.0)
        .with_log_start_offset(appended.log_start_offset.0)
        .with_error_message(None);
    Ok(PendingPartition { response, ack: appended.ack, waits_for_followers: acks == Acks::All, leadership: None })
}
