//! What there is.

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use chronik_protocol::messages::find_coordinator_response::Coordinator;
use chronik_protocol::messages::metadata_response::MetadataResponseTopic;
use chronik_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest,
    MetadataResponse,
};
use chronik_security::acl::{Operation, ResourceType};

use super::{Allowed, Guarded, split};
use crate::access::Access;

const TOPIC_REFUSED: i16 = ErrorCode::TopicAuthorizationFailed as i16;

/// The first version in which a client can say that it does not want topics to be made.
const FIRST_WITHOUT_CREATION: i16 = 4;

/// Takes out the topics that may not be described, or not be made where they would be; their answers. Whether one exists is not told.
pub(super) fn refuse_topics(access: &Access, request: &mut MetadataRequest) -> Vec<MetadataResponseTopic> {
    let creates = access.version < FIRST_WITHOUT_CREATION || request.allow_auto_topic_creation;
    let may_create = |name: &str| {
        !(creates && access.would_make(name))
            || access.has_on_cluster(Operation::Create)
            || access.on_topic(Operation::Create, name)
    };
    let Some(topics) = &mut request.topics else { return Vec::new() };
    let refused = split(topics, |topic| match topic.name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => access.on_topic(Operation::Describe, name) && may_create(name),
        // Of what is found only meanwhile `describe_metadata` leaves nothing that may not be seen.
        None => access.name_of(topic.topic_id).is_none_or(|name| access.on_topic(Operation::Describe, &name)),
    });
    let answer = |topic: chronik_protocol::messages::metadata_request::MetadataRequestTopic| {
        let answer = MetadataResponseTopic::default().with_error_code(TOPIC_REFUSED).with_name(topic.name);
        answer.with_topic_id(topic.topic_id).with_topic_authorized_operations(i32::MIN)
    };
    refused.into_iter().map(answer).collect()
}

/// Leaves of an answer what may be seen.
pub(super) fn describe_metadata(access: &Access, response: &mut MetadataResponse) {
    let name = |topic: &MetadataResponseTopic| topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
    response.topics.retain(|topic| topic.name.is_none() || access.sees_topic(&name(topic)));
    for topic in &mut response.topics {
        topic.topic_authorized_operations =
            access.limit(topic.topic_authorized_operations, ResourceType::Topic, &name(topic));
    }
    response.cluster_authorized_operations = access.limit_on_cluster(response.cluster_authorized_operations);
}

impl Guarded for DescribeTopicPartitionsRequest {
    type Response = DescribeTopicPartitionsResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let is_about_all = self.topics.is_empty();
        let refused = split(&mut self.topics, |topic| access.on_topic(Operation::Describe, &topic.name));
        let answers = refused.into_iter().map(|topic| {
            let answer = DescribeTopicPartitionsResponseTopic::default().with_error_code(TOPIC_REFUSED);
            answer.with_name(Some(topic.name)).with_topic_authorized_operations(i32::MIN)
        });
        let answers: Vec<_> = answers.collect();
        if self.topics.is_empty() && !is_about_all {
            // What is left would ask for all.
            return Err(DescribeTopicPartitionsResponse::default().with_topics(answers).with_next_cursor(None));
        }
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            let name = |topic: &DescribeTopicPartitionsResponseTopic| {
                topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default()
            };
            response.topics.retain(|topic| access.sees_topic(&name(topic)));
            for topic in &mut response.topics {
                topic.topic_authorized_operations =
                    access.limit(topic.topic_authorized_operations, ResourceType::Topic, &name(topic));
            }
            response.topics.extend(answers);
        }))
    }
}

impl Guarded for DescribeClusterRequest {
    type Response = DescribeClusterResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            response.cluster_authorized_operations = access.limit_on_cluster(response.cluster_authorized_operations);
        }))
    }
}

/// Kafka's type of keys that are groups; others are transactional ids.
const GROUP: i8 = 0;
/// The first version that asks for several keys at once.
const FIRST_BATCHED: i16 = 4;

impl Guarded for FindCoordinatorRequest {
    type Response = FindCoordinatorResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let is_group = self.key_type == GROUP;
        let is_allowed = |key: &str| match is_group {
            true => access.on_group(Operation::Describe, key),
            false => access.on_transactional_id(Operation::Describe, key),
        };
        let error = match is_group {
            true => ErrorCode::GroupAuthorizationFailed,
            false => ErrorCode::TransactionalIdAuthorizationFailed,
        };
        if access.version < FIRST_BATCHED {
            return match is_allowed(&self.key) {
                true => Ok(Allowed::whole(self)),
                false => {
                    let response = FindCoordinatorResponse::default().with_error_code(error.code());
                    Err(response.with_error_message(None).with_node_id(BrokerId(-1)).with_port(-1))
                }
            };
        }
        let refused = split(&mut self.coordinator_keys, |key| is_allowed(key));
        Ok(Allowed::with(self, move |response| {
            response.coordinators.extend(refused.into_iter().map(|key| {
                let answer = Coordinator::default().with_key(key).with_error_code(error.code());
                answer.with_error_message(None).with_node_id(BrokerId(-1)).with_port(-1)
            }));
        }))
    }
}
