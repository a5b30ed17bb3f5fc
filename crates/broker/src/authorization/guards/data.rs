//! Authorization guards for Produce, ListOffsets, OffsetForLeaderEpoch, DeleteRecords and InitProducerId.

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use chronik_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use chronik_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use chronik_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use chronik_protocol::messages::{
    DeleteRecordsRequest, InitProducerIdRequest, InitProducerIdResponse, ListOffsetsRequest,
    OffsetForLeaderEpochRequest, ProduceRequest,
};
use chronik_security::acl::Operation;

use super::{Allowed, Guarded, TOPIC_DENIED, take_denied, take_denied_with_errors};
use crate::authorization::Access;

/// Removes the topics that the principal may not write to, or whose topic ID is unknown, and returns their error
/// responses.
pub(super) fn take_denied_topics(access: &Access, request: &mut ProduceRequest) -> Vec<TopicProduceResponse> {
    let denied = take_denied_with_errors(&mut request.topic_data, |topic| {
        access.authorize_topic_by_name_or_id(Operation::Write, &topic.name, topic.topic_id)
    });
    let partition_error = |index, error| {
        let response = PartitionProduceResponse::default().with_index(index).with_error_code(error);
        response.with_base_offset(-1).with_log_append_time_ms(-1).with_log_start_offset(-1).with_error_message(None)
    };
    let responses = denied.into_iter().map(|(topic, error)| {
        let partitions = topic.partition_data.iter().map(|data| partition_error(data.index, error)).collect();
        let named = TopicProduceResponse::default().with_name(topic.name).with_topic_id(topic.topic_id);
        named.with_partition_responses(partitions)
    });
    responses.collect()
}

impl Guarded for ListOffsetsRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let denied = take_denied(&mut self.topics, |topic| access.authorize_topic(Operation::Describe, &topic.name));
        Ok(Allowed::with(self, |response| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    ListOffsetsPartitionResponse::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(TOPIC_DENIED)
                });
                let partitions = partitions.collect();
                ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions)
            }));
        }))
    }
}

impl Guarded for OffsetForLeaderEpochRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        // Unlike in Kafka, ClusterAction is not sufficient, because followers do not send this request.
        let denied = take_denied(&mut self.topics, |topic| access.authorize_topic(Operation::Describe, &topic.topic));
        Ok(Allowed::with(self, |response| {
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
}

impl Guarded for DeleteRecordsRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let denied = take_denied(&mut self.topics, |topic| access.authorize_topic(Operation::Delete, &topic.name));
        Ok(Allowed::with(self, |response| {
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
}

impl Guarded for InitProducerIdRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let error = match &self.transactional_id {
            Some(id) if access.authorize_transactional_id(Operation::Write, id) => None,
            Some(_) => Some(ErrorCode::TransactionalIdAuthorizationFailed),
            // `Write` on any topic is sufficient for idempotent producing (KIP-679).
            None if access.is_allowed_on_any_topic(Operation::Write)
                || access.authorize_cluster(Operation::IdempotentWrite) =>
            {
                None
            }
            None => Some(ErrorCode::ClusterAuthorizationFailed),
        };
        let error_response = |error: ErrorCode| {
            let response = InitProducerIdResponse::default().with_error_code(error.code());
            response.with_producer_id(-1).with_producer_epoch(-1)
        };
        match error {
            None => Ok(Allowed::whole(self)),
            Some(error) => Err(error_response(error)),
        }
    }
}
