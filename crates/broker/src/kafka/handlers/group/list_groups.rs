//! Handler for ListGroups (16), with optional filters by group state (KIP-518) and group type (KIP-848).

use std::collections::HashSet;

use chronik_protocol::StrBytes;
use chronik_protocol::messages::list_groups_response::ListedGroup;
use chronik_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};

use super::Context;
use crate::kafka::handlers::prelude::*;

define_api! {
    ListGroupsRequest => handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the cluster or the group", guard: guard,
    cost: |_, _| cost::UNBOUNDED, audit: None,
}

fn handle(cx: &Context<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    let to_set = |filter: &[StrBytes]| HashSet::from_iter(filter.iter().map(|entry| entry.to_ascii_lowercase()));
    let types = to_set(&request.types_filter);
    let states = to_set(&request.states_filter);
    let matches_filter =
        |filter: &HashSet<String>, value: &str| filter.is_empty() || filter.contains(&value.to_ascii_lowercase());
    let mut groups = Vec::new();
    for group_id in cx.broker.groups.ids() {
        let Some(listed) = cx.broker.groups.listing(&group_id) else { continue };
        if matches_filter(&types, listed.group_type) && matches_filter(&states, listed.state) {
            groups.push(
                ListedGroup::default()
                    .with_group_id(GroupId(text(group_id)))
                    .with_protocol_type(text(listed.protocol_type))
                    .with_group_state(text(listed.state))
                    .with_group_type(text(listed.group_type)),
            );
        }
    }
    ListGroupsResponse::default().with_groups(groups)
}

fn guard(request: ListGroupsRequest, access: &Arc<Access>) -> Guarded<ListGroupsRequest> {
    if access.is_allowed_on_cluster(Operation::Describe) {
        return Ok(Allowed::whole(request));
    }
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        response.groups.retain(|group| access.is_allowed(Operation::Describe, ResourceType::Group, &group.group_id));
    }))
}
