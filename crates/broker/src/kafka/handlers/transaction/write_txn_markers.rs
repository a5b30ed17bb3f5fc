//! Handler for WriteTxnMarkers (27), with which an administrator aborts a transaction (KIP-664).
//!
//! Partition leaders derive their markers from the metadata image, so no broker sends this request. A transaction that
//! the image knows is aborted on all of its partitions, so that it stays atomic. Commit markers are rejected.

use std::collections::HashMap;

use chronik_metadata::image::Producer;
use chronik_metadata::request::TransactionOperation;
use chronik_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use chronik_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use chronik_protocol::types::{PartitionId, PartitionKey, TopicId};

use super::{Context, submit};
use crate::kafka::handlers::prelude::*;

/// The error if the controller is unavailable. The Java admin client retries it, unlike the coordinator errors.
const UNAVAILABLE: ErrorCode = ErrorCode::NotLeaderOrFollower;

define_api! {
    WriteTxnMarkersRequest => async handle;
    handled_by: PartitionLeader, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER or CLUSTER_ACTION on the cluster", guard: guard,
    cost: |_, _| cost::UNBOUNDED, audit: audit!(
        |r, _| r.markers.iter().flat_map(|marker| marker.topics.iter().flat_map(move |topic| {
            topic.partition_indexes.iter().map(move |index| {
                let change = json!({ "producer_id": marker.producer_id, "commit": marker.transaction_result });
                (partition_label(&topic.name, *index), change)
            })
        })),
        |r, _| r.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| {
            topic.partitions.iter().map(move |p| (partition_label(&topic.name, p.partition_index), p.error_code))
        })
    ),
}

async fn handle(cx: &Context<'_>, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    // A stale image could make a transaction that is open or committed look like a hanging one.
    if cx.broker.controller.catch_up().await.is_err()
        || cx.origin.arrival.precedes_fencing(&cx.broker.controller.image())
    {
        return uniform_response(&request, UNAVAILABLE);
    }
    let mut response = uniform_response(&request, ErrorCode::InvalidRequest);
    let mut outcomes = HashMap::<(i64, i16, Option<TopicId>, PartitionId), ErrorCode>::new();
    for (marker, result) in request.markers.iter().zip(&mut response.markers) {
        if marker.transaction_result {
            continue;
        }
        let producer = Producer { id: marker.producer_id, epoch: marker.producer_epoch };
        for topic in &mut result.topics {
            for partition in &mut topic.partitions {
                let index = PartitionId(partition.partition_index);
                let topic_id = cx.broker.controller.image().topic(&topic.name).map(|topic| topic.id);
                // Repeats of a partition reuse its outcome, so that they add no work for the controller.
                let key = (producer.id, producer.epoch, topic_id, index);
                let outcome = match outcomes.get(&key).copied() {
                    Some(outcome) => outcome,
                    None => abort(cx, producer, &topic.name, index).await.err().unwrap_or(ErrorCode::None),
                };
                outcomes.insert(key, outcome);
                partition.error_code = outcome.code();
            }
        }
    }
    response
}

/// Aborts the transaction that `producer` has open on a partition.
async fn abort(cx: &Context<'_>, producer: Producer, name: &str, index: PartitionId) -> Result<(), ErrorCode> {
    let image = cx.broker.controller.image();
    let topic = image.topic(name).filter(|topic| topic.partition(index).is_some());
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let key = PartitionKey { topic_id: topic.id, index };
    if let Some(state) = image.transactional_id_of(producer.id)
        && image.is_in_transaction(producer, key)
    {
        let transactional_id = state.id().to_owned();
        let operation = TransactionOperation::Abort { transactional_id, producer: Some(producer) };
        return match submit(cx, operation, false).await {
            Ok(_) => Ok(()),
            Err(ErrorCode::CoordinatorNotAvailable | ErrorCode::CoordinatorLoadInProgress) => Err(UNAVAILABLE),
            Err(error) => Err(error),
        };
    }
    let is_committed = image
        .ended_transactions_of(producer.id)
        .find(|ended| ended.producer == producer && ended.awaits_marker(key))
        .map(|ended| ended.is_committed);
    match is_committed {
        // The outcome is decided, and the leader writes the marker by itself.
        Some(true) => Err(ErrorCode::InvalidTxnState),
        Some(false) => Ok(()),
        None => cx.broker.markers.abort_hanging_transaction(topic, index, producer.id, producer.epoch).await,
    }
}

/// Returns a response in which every partition has `error`.
fn uniform_response(request: &WriteTxnMarkersRequest, error: ErrorCode) -> WriteTxnMarkersResponse {
    let markers = request.markers.iter().map(|marker| {
        let topics = marker.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|index| {
                WritableTxnMarkerPartitionResult::default().with_partition_index(*index).with_error_code(error.code())
            });
            WritableTxnMarkerTopicResult::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
        });
        WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

fn guard(request: WriteTxnMarkersRequest, access: &Arc<Access>) -> Guarded<WriteTxnMarkersRequest> {
    match access.is_allowed_on_cluster(Operation::ClusterAction) || access.authorize_cluster(Operation::Alter) {
        true => Ok(Allowed::whole(request)),
        false => Err(uniform_response(&request, ErrorCode::ClusterAuthorizationFailed)),
    }
}
