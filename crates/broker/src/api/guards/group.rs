//! Groups and their offsets.

use std::collections::BTreeMap;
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
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse,
    SyncGroupRequest, SyncGroupResponse,
};
use chronik_security::acl::{Operation, ResourceType};

use super::{Allowed, Guarded, split, split_refused};
use crate::access::Access;
use crate::handlers::text;

const GROUP_REFUSED: i16 = ErrorCode::GroupAuthorizationFailed as i16;
const TOPIC_REFUSED: i16 = ErrorCode::TopicAuthorizationFailed as i16;

/// Members read.
macro_rules! of_members {
    ($($request:ident => $response:ident;)*) => { $(
        impl Guarded for $request {
            type Response = $response;

            fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
                match access.on_group(Operation::Read, &self.group_id) {
                    true => Ok(Allowed::whole(self)),
                    false => Err($response::default().with_error_code(GROUP_REFUSED)),
                }
            }
        }
    )* };
}

of_members! {
    JoinGroupRequest => JoinGroupResponse;
    SyncGroupRequest => SyncGroupResponse;
    HeartbeatRequest => HeartbeatResponse;
    LeaveGroupRequest => LeaveGroupResponse;
}

impl Guarded for ConsumerGroupHeartbeatRequest {
    type Response = ConsumerGroupHeartbeatResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let response = ConsumerGroupHeartbeatResponse::default().with_error_message(None);
        if !access.on_group(Operation::Read, &self.group_id) {
            return Err(response.with_error_code(GROUP_REFUSED));
        }
        // A pattern matches what its member may know of.
        let mut names = self.subscribed_topic_names.iter().flatten();
        match names.all(|name| access.on_topic(Operation::Describe, name)) {
            true => Ok(Allowed::whole(self)),
            false => Err(response.with_error_code(TOPIC_REFUSED)),
        }
    }
}

fn refused_commit(topic: OffsetCommitRequestTopic, error: i16) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|asked| {
        OffsetCommitResponsePartition::default().with_partition_index(asked.partition_index).with_error_code(error)
    });
    let partitions = partitions.collect();
    OffsetCommitResponseTopic::default().with_name(topic.name).with_topic_id(topic.topic_id).with_partitions(partitions)
}

impl Guarded for OffsetCommitRequest {
    type Response = OffsetCommitResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if !access.on_group(Operation::Read, &self.group_id) {
            let topics = self.topics.into_iter().map(|topic| refused_commit(topic, GROUP_REFUSED));
            return Err(OffsetCommitResponse::default().with_topics(topics.collect()));
        }
        let refused =
            split_refused(&mut self.topics, |topic| access.on_named(Operation::Read, &topic.name, topic.topic_id));
        Ok(Allowed::with(self, |response| {
            response.topics.extend(refused.into_iter().map(|(topic, error)| refused_commit(topic, error)));
        }))
    }
}

/// The first version of OffsetFetch with an error for all, and the first that asks for several groups at once.
const FIRST_WITH_ERROR: i16 = 2;
const FIRST_BATCHED: i16 = 8;

fn refused_offsets(
    asked: Vec<(chronik_protocol::messages::TopicName, Vec<i32>)>,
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
    asked.into_iter().map(topic).collect()
}

impl Guarded for OffsetFetchRequest {
    type Response = OffsetFetchResponse;

    /// Who asks for all topics of a group sees those that it may know of.
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.version >= FIRST_BATCHED {
            return Ok(guard_groups(self, access));
        }
        let named = |topics: Vec<chronik_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic>| {
            topics.into_iter().map(|topic| (topic.name, topic.partition_indexes)).collect::<Vec<_>>()
        };
        if !access.on_group(Operation::Describe, &self.group_id) {
            let response = OffsetFetchResponse::default();
            return Err(match access.version >= FIRST_WITH_ERROR {
                true => response.with_error_code(GROUP_REFUSED),
                false => response.with_topics(refused_offsets(named(self.topics.unwrap_or_default()), GROUP_REFUSED)),
            });
        }
        let may = |name: &str| access.on_topic(Operation::Describe, name);
        let refused = self.topics.as_mut().map(|topics| named(split(topics, |topic| may(&topic.name))));
        let access = access.clone();
        Ok(Allowed::with(self, move |response| match refused {
            Some(refused) => response.topics.extend(refused_offsets(refused, TOPIC_REFUSED)),
            None => response.topics.retain(|topic| access.sees_topic(&topic.name)),
        }))
    }
}

fn guard_groups(mut request: OffsetFetchRequest, access: &Arc<Access>) -> Allowed<OffsetFetchRequest> {
    let refused = split(&mut request.groups, |group| access.on_group(Operation::Describe, &group.group_id));
    let refused: Vec<_> = refused.into_iter().map(|group| group.group_id).collect();
    let mut of_groups = BTreeMap::<_, Vec<_>>::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        let refused = split_refused(topics, |topic| access.on_named(Operation::Describe, &topic.name, topic.topic_id));
        if !refused.is_empty() {
            of_groups.entry(group.group_id.clone()).or_default().extend(refused);
        }
    }
    let access = access.clone();
    Allowed::with(request, move |response| {
        for group in &mut response.groups {
            group.topics.retain(|topic| access.on_named(Operation::Describe, &topic.name, topic.topic_id).is_ok());
            let topics = of_groups.remove(&group.group_id).unwrap_or_default();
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
        response.groups.extend(refused.into_iter().map(|group_id| {
            OffsetFetchResponseGroup::default().with_group_id(group_id).with_error_code(GROUP_REFUSED)
        }));
    })
}

impl Guarded for OffsetDeleteRequest {
    type Response = OffsetDeleteResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if !access.on_group(Operation::Delete, &self.group_id) {
            return Err(OffsetDeleteResponse::default().with_error_code(GROUP_REFUSED));
        }
        let refused = split(&mut self.topics, |topic| access.on_topic(Operation::Read, &topic.name));
        Ok(Allowed::with(self, |response| {
            response.topics.extend(refused.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    OffsetDeleteResponsePartition::default()
                        .with_partition_index(asked.partition_index)
                        .with_error_code(TOPIC_REFUSED)
                });
                let partitions: Vec<_> = partitions.collect();
                OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions)
            }));
        }))
    }
}

impl Guarded for DeleteGroupsRequest {
    type Response = DeleteGroupsResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let refused = split(&mut self.groups_names, |group_id| access.on_group(Operation::Delete, group_id));
        Ok(Allowed::with(self, |response| {
            response.results.extend(refused.into_iter().map(|group_id| {
                DeletableGroupResult::default().with_group_id(group_id).with_error_code(GROUP_REFUSED)
            }));
        }))
    }
}

impl Guarded for DescribeGroupsRequest {
    type Response = DescribeGroupsResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let refused = split(&mut self.groups, |group_id| access.on_group(Operation::Describe, group_id));
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            for group in &mut response.groups {
                group.authorized_operations =
                    access.limit(group.authorized_operations, ResourceType::Group, &group.group_id);
            }
            response.groups.extend(refused.into_iter().map(|group_id| {
                let group = DescribedGroup::default().with_group_id(group_id).with_error_message(None);
                group.with_error_code(GROUP_REFUSED).with_authorized_operations(i32::MIN)
            }));
        }))
    }
}

impl Guarded for ListGroupsRequest {
    type Response = ListGroupsResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.has_on_cluster(Operation::Describe) {
            return Ok(Allowed::whole(self));
        }
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            response.groups.retain(|group| access.has(Operation::Describe, ResourceType::Group, &group.group_id));
        }))
    }
}

impl Guarded for ConsumerGroupDescribeRequest {
    type Response = ConsumerGroupDescribeResponse;

    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let refused = split(&mut self.group_ids, |group_id| access.on_group(Operation::Describe, group_id));
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            let may_know = |member: &ConsumerMember| {
                let assigned = [&member.assignment, &member.target_assignment];
                let assigned =
                    assigned.into_iter().flat_map(|of| of.topic_partitions.iter().map(|topic| &topic.topic_name));
                let mut names = member.subscribed_topic_names.iter().chain(assigned);
                names.all(|name| access.on_topic(Operation::Describe, name))
            };
            for group in &mut response.groups {
                if !group.members.iter().all(may_know) {
                    let message = "The group has described topic(s) that the client is not authorized to describe.";
                    *group = refused_consumer_group(std::mem::take(&mut group.group_id), TOPIC_REFUSED)
                        .with_error_message(Some(text(message)));
                }
                group.authorized_operations =
                    access.limit(group.authorized_operations, ResourceType::Group, &group.group_id);
            }
            let refused = refused.into_iter().map(|group_id| refused_consumer_group(group_id, GROUP_REFUSED));
            response.groups.extend(refused);
        }))
    }
}

fn refused_consumer_group(group_id: chronik_protocol::messages::GroupId, error: i16) -> DescribedConsumerGroup {
    let group = DescribedConsumerGroup::default().with_group_id(group_id).with_error_message(None);
    group.with_error_code(error).with_authorized_operations(i32::MIN)
}
