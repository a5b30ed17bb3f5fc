//! Authorization guards for the group membership, offset and group administration APIs.

use std::collections::HashMap;
use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::consumer_group_describe_response::{
    DescribedGroup as DescribedConsumerGroup, Member as ConsumerMember,
};
use chronik_protocol::messages::delete_groups_response::DeletableGroupResult;
use chronik_protocol::messages::describe_groups_response::DescribedGroup;
use chronik_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use chronik_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use chronik_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use chronik_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use chronik_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DeleteGroupsRequest,
    DescribeGroupsRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest,
    OffsetFetchResponse, SyncGroupRequest,
};
use chronik_security::acl::{Operation, ResourceType};

use super::{Allowed, Guarded, TOPIC_DENIED, take_denied, take_denied_with_errors};
use crate::authorization::Access;
use crate::wire::text;

const GROUP_DENIED: i16 = ErrorCode::GroupAuthorizationFailed as i16;

/// Implements [`Guarded`] for classic group membership requests, which require `Read` on the group.
macro_rules! guard_by_group_read_acl {
    ($($request:ident;)*) => { $(
        impl Guarded for $request {
            fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
                match access.authorize_group(Operation::Read, &self.group_id) {
                    true => Ok(Allowed::whole(self)),
                    false => Err(Self::Response::default().with_error_code(GROUP_DENIED)),
                }
            }
        }
    )* };
}

guard_by_group_read_acl! {
    JoinGroupRequest;
    SyncGroupRequest;
    HeartbeatRequest;
    LeaveGroupRequest;
}

impl Guarded for ConsumerGroupHeartbeatRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let response = ConsumerGroupHeartbeatResponse::default().with_error_message(None);
        if !access.authorize_group(Operation::Read, &self.group_id) {
            return Err(response.with_error_code(GROUP_DENIED));
        }
        // Only topics subscribed by name are checked here. A regex subscription matches only topics that the member may
        // describe.
        let mut names = self.subscribed_topic_names.iter().flatten();
        match names.all(|name| access.authorize_topic(Operation::Describe, name)) {
            true => Ok(Allowed::whole(self)),
            false => Err(response.with_error_code(TOPIC_DENIED)),
        }
    }
}

fn commit_error_response(topic: OffsetCommitRequestTopic, error: i16) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        OffsetCommitResponsePartition::default().with_partition_index(partition.partition_index).with_error_code(error)
    });
    let partitions = partitions.collect();
    OffsetCommitResponseTopic::default().with_name(topic.name).with_topic_id(topic.topic_id).with_partitions(partitions)
}

impl Guarded for OffsetCommitRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if !access.authorize_group(Operation::Read, &self.group_id) {
            let topics = self.topics.into_iter().map(|topic| commit_error_response(topic, GROUP_DENIED));
            return Err(OffsetCommitResponse::default().with_topics(topics.collect()));
        }
        let denied = take_denied_with_errors(&mut self.topics, |topic| {
            access.authorize_topic_by_name_or_id(Operation::Read, &topic.name, topic.topic_id)
        });
        Ok(Allowed::with(self, |response| {
            response.topics.extend(denied.into_iter().map(|(topic, error)| commit_error_response(topic, error)));
        }))
    }
}

/// The first OffsetFetch version with a top-level error code.
const FIRST_WITH_ERROR: i16 = 2;
/// The first OffsetFetch version that fetches offsets for multiple groups in one request (KIP-709).
const FIRST_BATCHED: i16 = 8;

fn offset_error_responses(
    topics: Vec<(chronik_protocol::messages::TopicName, Vec<i32>)>,
    error: i16,
) -> Vec<OffsetFetchResponseTopic> {
    let partition = |index| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(index)
            .with_committed_offset(-1)
            .with_error_code(error)
    };
    let topic = |(name, indexes): (_, Vec<i32>)| {
        let partitions = indexes.into_iter().map(partition).collect();
        OffsetFetchResponseTopic::default().with_name(name).with_partitions(partitions)
    };
    topics.into_iter().map(topic).collect()
}

impl Guarded for OffsetFetchRequest {
    /// Requires `Describe` on the group and on each topic. A request for all of a group's offsets returns only the
    /// topics that the principal may describe.
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.version >= FIRST_BATCHED {
            return Ok(guard_groups(self, access));
        }
        let named = |topics: Vec<chronik_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic>| {
            topics.into_iter().map(|topic| (topic.name, topic.partition_indexes)).collect::<Vec<_>>()
        };
        if !access.authorize_group(Operation::Describe, &self.group_id) {
            let response = OffsetFetchResponse::default();
            return Err(match access.version >= FIRST_WITH_ERROR {
                true => response.with_error_code(GROUP_DENIED),
                false => {
                    response.with_topics(offset_error_responses(named(self.topics.unwrap_or_default()), GROUP_DENIED))
                }
            });
        }
        let may_describe = |name: &str| access.authorize_topic(Operation::Describe, name);
        let denied = self.topics.as_mut().map(|topics| named(take_denied(topics, |topic| may_describe(&topic.name))));
        let access = access.clone();
        Ok(Allowed::with(self, move |response| match denied {
            Some(denied) => response.topics.extend(offset_error_responses(denied, TOPIC_DENIED)),
            None => response.topics.retain(|topic| access.can_describe_topic(&topic.name)),
        }))
    }
}

fn guard_groups(mut request: OffsetFetchRequest, access: &Arc<Access>) -> Allowed<OffsetFetchRequest> {
    let denied = take_denied(&mut request.groups, |group| access.authorize_group(Operation::Describe, &group.group_id));
    let denied: Vec<_> = denied.into_iter().map(|group| group.group_id).collect();
    let mut denied_topics_by_group = HashMap::<_, Vec<_>>::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        let denied = take_denied_with_errors(topics, |topic| {
            access.authorize_topic_by_name_or_id(Operation::Describe, &topic.name, topic.topic_id)
        });
        if !denied.is_empty() {
            denied_topics_by_group.entry(group.group_id.clone()).or_default().extend(denied);
        }
    }
    let access = access.clone();
    Allowed::with(request, move |response| {
        for group in &mut response.groups {
            group.topics.retain(|topic| {
                access.authorize_topic_by_name_or_id(Operation::Describe, &topic.name, topic.topic_id).is_ok()
            });
            let topics = denied_topics_by_group.remove(&group.group_id).unwrap_or_default();
            group.topics.extend(topics.into_iter().map(|(topic, error)| {
                let partitions = topic.partition_indexes.into_iter().map(|index| {
                    OffsetFetchResponsePartitions::default()
                        .with_partition_index(index)
                        .with_committed_offset(-1)
                        .with_error_code(error)
                });
                let partitions = partitions.collect();
                let named = OffsetFetchResponseTopics::default().with_name(topic.name).with_topic_id(topic.topic_id);
                named.with_partitions(partitions)
            }));
        }
        response.groups.extend(
            denied.into_iter().map(|group_id| {
                OffsetFetchResponseGroup::default().with_group_id(group_id).with_error_code(GROUP_DENIED)
            }),
        );
    })
}

impl Guarded for OffsetDeleteRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if !access.authorize_group(Operation::Delete, &self.group_id) {
            return Err(OffsetDeleteResponse::default().with_error_code(GROUP_DENIED));
        }
        let denied = take_denied(&mut self.topics, |topic| access.authorize_topic(Operation::Read, &topic.name));
        Ok(Allowed::with(self, |response| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    OffsetDeleteResponsePartition::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(TOPIC_DENIED)
                });
                let partitions: Vec<_> = partitions.collect();
                OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions)
            }));
        }))
    }
}

impl Guarded for DeleteGroupsRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let denied =
            take_denied(&mut self.groups_names, |group_id| access.authorize_group(Operation::Delete, group_id));
        Ok(Allowed::with(self, |response| {
            response.results.extend(
                denied.into_iter().map(|group_id| {
                    DeletableGroupResult::default().with_group_id(group_id).with_error_code(GROUP_DENIED)
                }),
            );
        }))
    }
}

impl Guarded for DescribeGroupsRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let denied = take_denied(&mut self.groups, |group_id| access.authorize_group(Operation::Describe, group_id));
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            for group in &mut response.groups {
                group.authorized_operations =
                    access.authorized_operations(group.authorized_operations, ResourceType::Group, &group.group_id);
            }
            response.groups.extend(denied.into_iter().map(|group_id| {
                let group = DescribedGroup::default().with_group_id(group_id).with_error_message(None);
                group.with_error_code(GROUP_DENIED).with_authorized_operations(i32::MIN)
            }));
        }))
    }
}

impl Guarded for ListGroupsRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.is_allowed_on_cluster(Operation::Describe) {
            return Ok(Allowed::whole(self));
        }
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            response
                .groups
                .retain(|group| access.is_allowed(Operation::Describe, ResourceType::Group, &group.group_id));
        }))
    }
}

impl Guarded for ConsumerGroupDescribeRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let denied = take_denied(&mut self.group_ids, |group_id| access.authorize_group(Operation::Describe, group_id));
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            let may_describe_topics = |member: &ConsumerMember| {
                let assigned = [&member.assignment, &member.target_assignment];
                let assigned = assigned
                    .into_iter()
                    .flat_map(|assignment| assignment.topic_partitions.iter().map(|topic| &topic.topic_name));
                let mut names = member.subscribed_topic_names.iter().chain(assigned);
                names.all(|name| access.authorize_topic(Operation::Describe, name))
            };
            for group in &mut response.groups {
                if !group.members.iter().all(may_describe_topics) {
                    let message = "The group has described topic(s) that the client is not authorized to describe.";
                    *group = consumer_group_error(std::mem::take(&mut group.group_id), TOPIC_DENIED)
                        .with_error_message(Some(text(message)));
                }
                group.authorized_operations =
                    access.authorized_operations(group.authorized_operations, ResourceType::Group, &group.group_id);
            }
            let denied = denied.into_iter().map(|group_id| consumer_group_error(group_id, GROUP_DENIED));
            response.groups.extend(denied);
        }))
    }
}

fn consumer_group_error(group_id: chronik_protocol::messages::GroupId, error: i16) -> DescribedConsumerGroup {
    let group = DescribedConsumerGroup::default().with_group_id(group_id).with_error_message(None);
    group.with_error_code(error).with_authorized_operations(i32::MIN)
}
