//! Authorization guards for Metadata, DescribeTopicPartitions, DescribeCluster and FindCoordinator.

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use chronik_protocol::messages::find_coordinator_response::Coordinator;
use chronik_protocol::messages::metadata_response::MetadataResponseTopic;
use chronik_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, MetadataResponse,
};
use chronik_security::acl::{Operation, ResourceType};

use super::{Allowed, Guarded, TOPIC_DENIED, take_denied};
use crate::authorization::Access;

/// The first Metadata version with the `allow_auto_topic_creation` field.
const FIRST_WITH_AUTO_CREATE_FLAG: i16 = 4;
/// The first Metadata version in whose response a topic name can be null. The request allows it from version 10.
const FIRST_WITH_NULL_NAME: i16 = 12;

/// Removes unauthorized topics from a Metadata request and returns their error responses. A topic is unauthorized if
/// the principal may not describe it, or if the request would auto-create it without `Create` permission. Without
/// `Describe` permission, the error does not reveal whether a topic name exists.
pub(super) fn take_denied_topics(access: &Access, request: &mut MetadataRequest) -> Vec<MetadataResponseTopic> {
    let creates = access.version < FIRST_WITH_AUTO_CREATE_FLAG || request.allow_auto_topic_creation;
    let may_create = |name: &str| {
        !(creates && access.would_auto_create(name))
            || access.is_allowed_on_cluster(Operation::Create)
            || access.authorize_topic(Operation::Create, name)
    };
    let Some(topics) = &mut request.topics else { return Vec::new() };
    let denied = take_denied(topics, |topic| match topic.name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => access.authorize_topic(Operation::Describe, name) && may_create(name),
        // An unknown topic ID is passed to the handler unchecked. If the topic is created in the meantime,
        // `filter_metadata` removes it from the response unless the principal may describe it.
        None => access.topic_name(topic.topic_id).is_none_or(|name| access.authorize_topic(Operation::Describe, &name)),
    });
    let to_response = |topic: chronik_protocol::messages::metadata_request::MetadataRequestTopic| {
        let name = topic.name.or_else(|| (access.version < FIRST_WITH_NULL_NAME).then(Default::default));
        let response = MetadataResponseTopic::default().with_error_code(TOPIC_DENIED).with_name(name);
        response.with_topic_id(topic.topic_id).with_topic_authorized_operations(i32::MIN)
    };
    denied.into_iter().map(to_response).collect()
}

/// Removes the topics that the principal may not describe from a Metadata response, and restricts the
/// authorized-operations fields to the permitted operations.
pub(super) fn filter_metadata(access: &Access, response: &mut MetadataResponse) {
    let name = |topic: &MetadataResponseTopic| topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
    response.topics.retain(|topic| topic.name.is_none() || access.can_describe_topic(&name(topic)));
    for topic in &mut response.topics {
        topic.topic_authorized_operations =
            access.authorized_operations(topic.topic_authorized_operations, ResourceType::Topic, &name(topic));
    }
    response.cluster_authorized_operations =
        access.authorized_cluster_operations(response.cluster_authorized_operations);
}

impl Guarded for DescribeTopicPartitionsRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let wants_all_topics = self.topics.is_empty();
        let denied = take_denied(&mut self.topics, |topic| access.authorize_topic(Operation::Describe, &topic.name));
        let denied_topics = denied.into_iter().map(|topic| {
            let response = DescribeTopicPartitionsResponseTopic::default().with_error_code(TOPIC_DENIED);
            response.with_name(Some(topic.name)).with_topic_authorized_operations(i32::MIN)
        });
        let denied_topics: Vec<_> = denied_topics.collect();
        if self.topics.is_empty() && !wants_all_topics {
            // Every topic was denied. The request cannot be passed on, because an empty list means all topics.
            return Err(DescribeTopicPartitionsResponse::default().with_topics(denied_topics).with_next_cursor(None));
        }
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            let name = |topic: &DescribeTopicPartitionsResponseTopic| {
                topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default()
            };
            response.topics.retain(|topic| access.can_describe_topic(&name(topic)));
            for topic in &mut response.topics {
                topic.topic_authorized_operations =
                    access.authorized_operations(topic.topic_authorized_operations, ResourceType::Topic, &name(topic));
            }
            response.topics.extend(denied_topics);
        }))
    }
}

impl Guarded for DescribeClusterRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            response.cluster_authorized_operations =
                access.authorized_cluster_operations(response.cluster_authorized_operations);
        }))
    }
}

/// The FindCoordinator key type for a group ID. Any other type is authorized as a transactional ID.
const GROUP: i8 = 0;
/// The first FindCoordinator version that looks up multiple keys in one request (KIP-699).
const FIRST_BATCHED: i16 = 4;

impl Guarded for FindCoordinatorRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let is_group = self.key_type == GROUP;
        let is_allowed = |key: &str| match is_group {
            true => access.authorize_group(Operation::Describe, key),
            false => access.authorize_transactional_id(Operation::Describe, key),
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
        let denied = take_denied(&mut self.coordinator_keys, |key| is_allowed(key));
        Ok(Allowed::with(self, move |response| {
            response.coordinators.extend(denied.into_iter().map(|key| {
                let coordinator = Coordinator::default().with_key(key).with_error_code(error.code());
                coordinator.with_error_message(None).with_node_id(BrokerId(-1)).with_port(-1)
            }));
        }))
    }
}
