//! Handler for ConsumerGroupDescribe (69, KIP-848), which reports consumer groups with each member's current and target
//! assignment.

use std::collections::HashSet;

use chronik_coordinator::{Assignment, ConsumerMemberSummary, ConsumerSummary};
use chronik_metadata::Image;
use chronik_protocol::messages::consumer_group_describe_response::{
    Assignment as WireAssignment, DescribedGroup, Member, TopicPartitions,
};
use chronik_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId};

use super::{Context, has_consumer_protocol};
use crate::groups::DescribeGroupError;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::{operations, wire_name};

/// The first version that reports which rebalance protocol each member uses (KIP-1099).
const FIRST_WITH_MEMBER_TYPE: i16 = 1;
/// The `member_type` value for a member that uses the classic protocol.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

define_api! {
    ConsumerGroupDescribeRequest => handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the group", guard: guard,
    cost: |r, _| cost::RESOURCE * r.group_ids.len(), audit: None,
}

fn handle(cx: &Context<'_>, request: ConsumerGroupDescribeRequest) -> ConsumerGroupDescribeResponse {
    if !has_consumer_protocol(cx) {
        let unsupported = |group_id| consumer_group_error(group_id, ErrorCode::UnsupportedVersion.code());
        let groups = request.group_ids.into_iter().map(unsupported).collect();
        return ConsumerGroupDescribeResponse::default().with_groups(groups);
    }
    let image = cx.broker.controller.image();
    let operations = operations::on(ResourceType::Group, request.include_authorized_operations);
    let mut seen = HashSet::new();
    // Duplicate group IDs are described only once, so that a small request cannot produce a huge response.
    let distinct_ids = request.group_ids.into_iter().filter(|group_id| seen.insert(group_id.clone()));
    let groups = distinct_ids.map(|group_id| {
        let (error, message) = match cx.broker.groups.describe_consumer(&group_id) {
            _ if group_id.is_empty() => (ErrorCode::InvalidGroupId, "the group ID must not be empty".to_owned()),
            Ok(summary) => return described(&image, cx.version(), group_id, summary),
            // These messages match Apache Kafka's, because its tools display them.
            Err(DescribeGroupError::NotFound) => {
                (ErrorCode::GroupIdNotFound, format!("Group {} not found.", group_id.0))
            }
            Err(DescribeGroupError::WrongGroupType) => {
                (ErrorCode::GroupIdNotFound, format!("Group {} is not a consumer group.", group_id.0))
            }
            Err(DescribeGroupError::NotCoordinator) => {
                (ErrorCode::NotCoordinator, "this broker is not the coordinator for the group".to_owned())
            }
        };
        consumer_group_error(group_id, error.code()).with_error_message(Some(text(message)))
    });
    let groups = groups.map(|group| group.with_authorized_operations(operations));
    ConsumerGroupDescribeResponse::default().with_groups(groups.collect())
}

fn described(image: &Image, version: i16, group_id: GroupId, summary: ConsumerSummary) -> DescribedGroup {
    let members = summary.members.into_iter().map(|member| described_member(image, version, member));
    DescribedGroup::default()
        .with_group_id(group_id)
        .with_group_state(text(summary.state.name()))
        .with_group_epoch(summary.epoch)
        .with_assignment_epoch(summary.target_epoch)
        .with_assignor_name(text(summary.assignor))
        .with_members(members.collect())
}

fn described_member(image: &Image, version: i16, summary: ConsumerMemberSummary) -> Member {
    let member = summary.record;
    let member_type = if member.classic.is_some() { CLASSIC_MEMBER } else { CONSUMER_MEMBER };
    let described = Member::default()
        .with_member_id(text(member.member_id))
        .with_instance_id(member.instance_id.map(text))
        .with_rack_id(member.rack_id.map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(member.client_id))
        .with_client_host(text(member.client_host))
        .with_subscribed_topic_names(member.subscribed_names.iter().map(|name| wire_name(name)).collect())
        // As in Kafka, a missing regex is reported as an empty string.
        .with_subscribed_topic_regex(Some(text(member.subscribed_regex.unwrap_or_default())))
        .with_assignment(assignment(image, summary.assignment))
        .with_target_assignment(assignment(image, summary.target));
    if version < FIRST_WITH_MEMBER_TYPE { described } else { described.with_member_type(member_type) }
}

/// Converts an assignment to its wire format, omitting deleted topics.
fn assignment(image: &Image, assignment: Assignment) -> WireAssignment {
    let topics = assignment.into_iter().filter_map(|(topic_id, partitions)| {
        let topic = image.consumable_by_id(topic_id)?;
        let partitions = partitions.into_iter().map(i32::from).collect();
        let named = TopicPartitions::default().with_topic_id(topic_id).with_topic_name(wire_name(topic.name));
        Some(named.with_partitions(partitions))
    });
    WireAssignment::default().with_topic_partitions(topics.collect())
}

fn guard(mut request: ConsumerGroupDescribeRequest, access: &Arc<Access>) -> Guarded<ConsumerGroupDescribeRequest> {
    let denied = take_denied(&mut request.group_ids, |group_id| access.authorize_group(Operation::Describe, group_id));
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        let may_describe_topics = |member: &Member| {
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

fn consumer_group_error(group_id: chronik_protocol::messages::GroupId, error: i16) -> DescribedGroup {
    let group = DescribedGroup::default().with_group_id(group_id).with_error_message(None);
    group.with_error_code(error).with_authorized_operations(i32::MIN)
}
