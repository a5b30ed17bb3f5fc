//! Prepares the transactional batches of a Produce request, and maps their errors to Kafka's codes (KIP-890).
//!
//! The partition verifies each batch under its lock. This module first brings the local image up to date, so that a
//! failed verification is final.

use std::sync::Arc;

use chronik_coordinator::transaction::verify;
use chronik_metadata::Image;
use chronik_metadata::controller::AUDIT_TOPIC_ID;
use chronik_metadata::error::TransactionError;
use chronik_metadata::image::Producer;
use chronik_metadata::request::TransactionOperation;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::ProduceRequest;
use chronik_protocol::messages::produce_request::PartitionProduceData;
use chronik_protocol::types::{PartitionId, PartitionKey};

use super::{Context, ProduceRejection, find_topic, reject};
use crate::context::topics::ResolvedTopic;
use crate::partitions::Transaction;

/// The first version that can return `TRANSACTION_ABORTABLE`.
const FIRST_WITH_TRANSACTION_ABORTABLE: i16 = 11;
/// The first version with which the leader adds partitions to the transaction.
const FIRST_WITH_IMPLICIT_ADD: i16 = 12;

/// The transaction of a Produce request.
pub(super) struct PreparedTransaction {
    pub(super) transaction: Transaction,
    /// The reason why the partitions that the image lacks could not be added or confirmed.
    failure: Option<Failure>,
}

enum Failure {
    Rejected(TransactionError),
    Unavailable,
}

impl PreparedTransaction {
    /// Returns the rejection of a batch whose verification has failed with `error`.
    pub(super) fn rejection(&self, error: &TransactionError, version: i16) -> ProduceRejection {
        // As in Kafka, a temporary failure is reported as `NOT_ENOUGH_REPLICAS`, which all clients retry (KAFKA-15459).
        let error = match &self.failure {
            Some(Failure::Unavailable) => {
                let message = "cannot verify the transaction, because the controller is unavailable";
                return reject(ErrorCode::NotEnoughReplicas, Some(message.to_owned()));
            }
            Some(Failure::Rejected(error)) => error,
            None => error,
        };
        let code = match error.code_for(false, version >= FIRST_WITH_TRANSACTION_ABORTABLE) {
            ErrorCode::ConcurrentTransactions | ErrorCode::CoordinatorNotAvailable => ErrorCode::NotEnoughReplicas,
            code => code,
        };
        reject(code, Some(error.to_string()))
    }
}

/// Returns the producer of a partition's batch if the batch is transactional. The batch is not validated.
pub(super) fn transactional_producer(data: &PartitionProduceData) -> Option<Producer> {
    let header = BatchHeader::parse(data.records.as_deref()?).filter(BatchHeader::is_transactional)?;
    Some(Producer { id: header.producer_id, epoch: header.producer_epoch })
}

/// Adds the request's partitions to its transaction in one operation (version 2), or confirms that the local image is
/// current (version 1). Does neither if `image` has them all. Returns `None` if there is no transactional ID.
pub(super) async fn prepare(cx: &Context<'_>, image: &Image, request: &ProduceRequest) -> Option<PreparedTransaction> {
    let transactional_id = request.transactional_id.as_ref()?;
    let transactional_id: &str = transactional_id;
    let is_version_2 = cx.version() >= FIRST_WITH_IMPLICIT_ADD;
    let mut failure = None;
    if let Some((producer, keys)) = unverified_partitions(cx, image, request, transactional_id) {
        let client = &cx.broker.partitions.transactions;
        if is_version_2 {
            let partitions = keys.iter().map(|key| (key.topic_id, key.index)).collect();
            let transactional_id = transactional_id.to_owned();
            let add = TransactionOperation::AddPartitions { transactional_id, producer, partitions };
            failure = match client.submit(add, None).await {
                Ok(added) => added.err().map(Failure::Rejected),
                Err(_) => Some(Failure::Unavailable),
            };
        }
        let latest = cx.broker.controller.image();
        let is_verified = keys.iter().all(|key| verify(&latest, transactional_id, producer, *key).is_ok());
        if failure.is_none() && !is_verified && !client.confirm_image().await {
            failure = Some(Failure::Unavailable);
        }
    }
    let controller = cx.broker.controller.clone();
    let transaction = Transaction {
        transactional_id: transactional_id.into(),
        is_version_2,
        latest_image: Arc::new(move || controller.image()),
    };
    Some(PreparedTransaction { transaction, failure })
}

/// Returns the existing partitions whose transactional batches `image` does not allow, or `None` if there are none. A
/// transactional ID has one producer, so only the batches of the first such producer are considered.
fn unverified_partitions(
    cx: &Context<'_>,
    image: &Image,
    request: &ProduceRequest,
    transactional_id: &str,
) -> Option<(Producer, Vec<PartitionKey>)> {
    let mut first = None;
    let mut keys = Vec::new();
    for requested in &request.topic_data {
        let Ok(ResolvedTopic::Topic(topic)) = find_topic(cx, image, requested) else { continue };
        for data in requested.partition_data.iter().filter(|_| topic.id != AUDIT_TOPIC_ID) {
            let key = PartitionKey { topic_id: topic.id, index: PartitionId(data.index) };
            if let Some(producer) = transactional_producer(data)
                && topic.partition(key.index).is_some()
                && verify(image, transactional_id, producer, key).is_err()
                && *first.get_or_insert(producer) == producer
            {
                keys.push(key);
            }
        }
    }
    first.map(|producer| (producer, keys))
}
