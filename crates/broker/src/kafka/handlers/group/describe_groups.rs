//! Handler for DescribeGroups (15), which describes classic groups.

use std::collections::HashSet;

use chronik_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use chronik_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};

use super::Context;
use crate::groups::{DescribeGroupError, GroupDescription};
use crate::kafka::handlers::operations;
use crate::kafka::handlers::prelude::*;

/// The first version that returns `GROUP_ID_NOT_FOUND` for a missing group (KIP-1043). Earlier versions report the
/// group as `Dead`.
const FIRST_WITH_NOT_FOUND: i16 = 6;

define_api! {
    DescribeGroupsRequest => handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the group", guard: guard,
    cost: |r, _| cost::RESOURCE * r.groups.len(), audit: None,
}

fn handle(cx: &Context<'_>, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    let operations = operations::on(ResourceType::Group, request.include_authorized_operations);
    let mut seen = HashSet::new();
    // Duplicate group IDs are described only once, so that a small request cannot produce a huge response.
    let distinct_ids = request.groups.into_iter().filter(|group_id| seen.insert(group_id.clone()));
    let groups = distinct_ids.map(|group_id| {
        let group = match cx.broker.groups.describe(&group_id) {
            Ok(description) => described(group_id, description),
            Err(error) => error_group(group_id, error, cx.version()),
        };
        group.with_authorized_operations(operations)
    });
    DescribeGroupsResponse::default().with_groups(groups.collect())
}

fn described(group_id: GroupId, description: GroupDescription) -> DescribedGroup {
    let members = description.members.into_iter().map(|member| {
        DescribedGroupMember::default()
            .with_member_id(text(member.member_id))
            .with_group_instance_id(member.instance_id.map(text))
            .with_client_id(text(member.client_id))
            .with_client_host(text(member.client_host))
            .with_member_metadata(member.metadata)
            .with_member_assignment(member.assignment)
    });
    DescribedGroup::default()
        .with_group_id(group_id)
        .with_group_state(text(description.state.name()))
        .with_protocol_type(text(description.protocol_type))
        .with_protocol_data(text(description.protocol))
        .with_members(members.collect())
}

fn error_group(group_id: GroupId, error: DescribeGroupError, version: i16) -> DescribedGroup {
    let dead = DescribedGroup::default().with_group_state(text("Dead"));
    // These messages match Apache Kafka's, because its tools display them.
    let message = match error {
        DescribeGroupError::NotCoordinator => {
            return DescribedGroup::default().with_group_id(group_id).with_error_code(ErrorCode::NotCoordinator.code());
        }
        _ if version < FIRST_WITH_NOT_FOUND => return dead.with_group_id(group_id),
        DescribeGroupError::NotFound => format!("Group {} not found.", group_id.as_str()),
        DescribeGroupError::WrongGroupType => format!("Group {} is not a classic group.", group_id.as_str()),
    };
    dead.with_group_id(group_id)
        .with_error_code(ErrorCode::GroupIdNotFound.code())
        .with_error_message(Some(text(message)))
}

fn guard(mut request: DescribeGroupsRequest, access: &Arc<Access>) -> Guarded<DescribeGroupsRequest> {
    let denied = take_denied(&mut request.groups, |group_id| access.authorize_group(Operation::Describe, group_id));
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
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
