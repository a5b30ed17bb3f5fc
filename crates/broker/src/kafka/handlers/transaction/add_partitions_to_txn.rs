//! Handler for AddPartitionsToTxn (24), which adds all of the requested partitions to a transaction, or none.
//!
//! Clients send versions 0 to 3. Kafka's brokers send the later versions to each other, which Chronik's do not need.

use chronik_coordinator::transaction::verify;
use chronik_metadata::Image;
use chronik_metadata::error::TransactionError;
use chronik_metadata::image::Producer;
use chronik_metadata::request::TransactionOperation;
use chronik_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use chronik_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use chronik_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use chronik_protocol::types::{PartitionId, PartitionKey};

use super::{Context, FIRST_WITH_PRODUCER_FENCED, submit};
use crate::context::topics;
use crate::kafka::handlers::prelude::*;

/// The first version that has several transactions and can only verify their partitions (KIP-890).
const FIRST_BATCHED: i16 = 4;

define_api! {
    AddPartitionsToTxnRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "WRITE on the transactional ID and the topic; from version 4, CLUSTER_ACTION on the cluster",
    guard: guard, cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
    let response = AddPartitionsToTxnResponse::default();
    if cx.version() < FIRST_BATCHED {
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        return response.with_results_by_topic_v3_and_below(add(cx, &transaction, false).await);
    }
    // A current image answers verifications, and spares the controller the transactions that need no change.
    if cx.broker.controller.catch_up().await.is_err() {
        return response.with_error_code(ErrorCode::CoordinatorNotAvailable.code());
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        let result = AddPartitionsToTxnResult::default().with_topic_results(add(cx, &transaction, true).await);
        results.push(result.with_transactional_id(transaction.transactional_id));
    }
    response.with_results_by_transaction(results)
}

/// Adds or verifies the partitions of one transaction. `is_image_current` is whether the local image may decide.
async fn add(
    cx: &Context<'_>,
    transaction: &AddPartitionsToTxnTransaction,
    is_image_current: bool,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = cx.broker.controller.image();
    let topics = &transaction.topics;
    let producer = Producer { id: transaction.producer_id, epoch: transaction.producer_epoch };
    let Ok(mut keys) = resolve_all(&image, topics) else {
        return results(topics, &|name, index| {
            resolve(&image, name, index).err().unwrap_or(ErrorCode::OperationNotAttempted)
        });
    };
    keys.sort_unstable();
    keys.dedup();
    let check = |key| verify(&image, &transaction.transactional_id, producer, key);
    let needs_adding = |key: &PartitionKey| !is_image_current || check(*key) == Err(TransactionError::NotInTransaction);
    if transaction.verify_only || !keys.iter().any(needs_adding) {
        return results(topics, &|name, index| {
            let verified = resolve(&image, name, index).and_then(|key| check(key).map_err(|error| error.code()));
            verified.err().unwrap_or(ErrorCode::None)
        });
    }
    let operation = TransactionOperation::AddPartitions {
        transactional_id: transaction.transactional_id.to_string(),
        producer,
        partitions: keys.iter().map(|key| (key.topic_id, key.index)).collect(),
    };
    let error = submit(cx, operation, cx.version() >= FIRST_WITH_PRODUCER_FENCED).await.err();
    results(topics, &|_, _| error.unwrap_or(ErrorCode::None))
}

fn resolve_all(image: &Image, topics: &[AddPartitionsToTxnTopic]) -> Result<Vec<PartitionKey>, ErrorCode> {
    let mut keys = Vec::new();
    for topic in topics {
        for index in &topic.partitions {
            keys.push(resolve(image, &topic.name, *index)?);
        }
    }
    Ok(keys)
}

/// Returns the key of a partition. As in Kafka, no principal may add a partition of an internal topic.
fn resolve(image: &Image, name: &str, index: i32) -> Result<PartitionKey, ErrorCode> {
    if topics::is_internal(name) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let index = PartitionId(index);
    let topic = image.topic(name).filter(|topic| topic.partition(index).is_some());
    topic.map(|topic| PartitionKey { topic_id: topic.id, index }).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Returns a result for each partition. `error_of` receives the topic name and the partition index.
fn results(
    topics: &[AddPartitionsToTxnTopic],
    error_of: &dyn Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let results = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(error_of(topic.name.as_str(), *index).code())
        });
        let result = AddPartitionsToTxnTopicResult::default().with_name(topic.name.clone());
        result.with_results_by_partition(partitions.collect())
    });
    results.collect()
}

fn guard(request: AddPartitionsToTxnRequest, access: &Arc<Access>) -> Guarded<AddPartitionsToTxnRequest> {
    let response = AddPartitionsToTxnResponse::default();
    if access.version >= FIRST_BATCHED {
        return match access.authorize_cluster(Operation::ClusterAction) {
            true => Ok(Allowed::whole(request)),
            false => Err(response.with_error_code(CLUSTER_DENIED)),
        };
    }
    let topics = &request.v3_and_below_topics;
    if !access.authorize_transactional_id(Operation::Write, &request.v3_and_below_transactional_id) {
        let denied = results(topics, &|_, _| ErrorCode::TransactionalIdAuthorizationFailed);
        return Err(response.with_results_by_topic_v3_and_below(denied));
    }
    let errors = topics.iter().map(|topic| match access.authorize_topic(Operation::Write, &topic.name) {
        true => ErrorCode::OperationNotAttempted,
        false => ErrorCode::TopicAuthorizationFailed,
    });
    let errors: Vec<_> = errors.collect();
    if !errors.contains(&ErrorCode::TopicAuthorizationFailed) {
        return Ok(Allowed::whole(request));
    }
    let denied = topics.chunks(1).zip(errors).flat_map(|(topic, error)| results(topic, &|_, _| error));
    Err(response.with_results_by_topic_v3_and_below(denied.collect()))
}
