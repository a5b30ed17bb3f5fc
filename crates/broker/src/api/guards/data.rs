//! Records.

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use chronik_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use chronik_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use chronik_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use chronik_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, InitProducerIdRequest, InitProducerIdResponse, ListOffsetsRequest,
    ListOffsetsResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest, ProducerId,
};
use chronik_security::acl::Operation;

use super::{Allowed, Guarded, split, split_refused};
use crate::access::Access;

const REFUSED: i16 = ErrorCode::TopicAuthorizationFailed as i16;

/// Takes out the topics that may not be written to, or are not there; their answers.
pub(super) fn refuse_topics(access: &Access, request: &mut ProduceRequest) -> Vec<TopicProduceResponse> {
    let refused =
        split_refused(&mut request.topic_data, |topic| access.on_named(Operation::Write, &topic.name, topic.topic_id));
    let answer = |index, error| {
        let answer = PartitionProduceResponse::default().with_index(index).with_error_code(error);
        answer.with_base_offset(-1).with_log_append_time_ms(-1).with_log_start_offset(-1).with_error_message(None)
    };
    let answers = refused.into_iter().map(|(topic, error)| {
        let partitions = topic.partition_data.iter().map(|data| answer(data.index, error)).collect();
        let named = TopicProduceResponse::default().with_name(topic.name).with_topic_id(topic.topic_id);
        named.with_partition_responses(partitions)
    });
    answers.collect()
}

impl Guarded for ListOffsetsRequest {
    type Response = ListOffsetsResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let refused = split(&mut self.topics, |topic| access.on_topic(Operation::Describe, &topic.name));
        Ok(Allowed::with(self, |response| {
            response.topics.extend(refused.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    ListOffsetsPartitionResponse::default()
                        .with_partition_index(asked.partition_index)
                        .with_error_code(REFUSED)
                });
                let partitions = partitions.collect();
                ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions)
            }));
        }))
    }
}

impl Guarded for OffsetForLeaderEpochRequest {
    type Response = OffsetForLeaderEpochResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let is_broker = access.has_on_cluster(Operation::ClusterAction);
        let refused = split(&mut self.topics, |topic| is_broker || access.on_topic(Operation::Describe, &topic.topic));
        Ok(Allowed::with(self, |response| {
            response.topics.extend(refused.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    let answer = EpochEndOffset::default().with_partition(asked.partition).with_error_code(REFUSED);
                    answer.with_leader_epoch(-1).with_end_offset(-1)
                });
                let partitions = partitions.collect();
                OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
            }));
        }))
    }
}

impl Guarded for DeleteRecordsRequest {
    type Response = DeleteRecordsResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let refused = split(&mut self.topics, |topic| access.on_topic(Operation::Delete, &topic.name));
        Ok(Allowed::with(self, |response| {
            response.topics.extend(refused.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    DeleteRecordsPartitionResult::default()
                        .with_partition_index(asked.partition_index)
                        .with_low_watermark(-1)
                        .with_error_code(REFUSED)
                });
                let partitions = partitions.collect();
                DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions)
            }));
        }))
    }
}

impl Guarded for InitProducerIdRequest {
    type Response = InitProducerIdResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let error = match &self.transactional_id {
            Some(id) if access.on_transactional_id(Operation::Write, id) => None,
            Some(_) => Some(ErrorCode::TransactionalIdAuthorizationFailed),
            // Whoever may write may do so without doubles (KIP-679).
            None if access.on_any_topic(Operation::Write) || access.on_cluster(Operation::IdempotentWrite) => None,
            None => Some(ErrorCode::ClusterAuthorizationFailed),
        };
        let refused = |error: ErrorCode| {
            let response = InitProducerIdResponse::default().with_error_code(error.code());
            response.with_producer_id(ProducerId(-1)).with_producer_epoch(-1)
        };
        match error {
            None => Ok(Allowed::whole(self)),
            Some(error) => Err(refused(error)),
        }
    }
}
