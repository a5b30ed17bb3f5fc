//! Handler for ListGroups (16), with optional filters by group state (KIP-518) and group type (KIP-848).

use chronik_protocol::messages::list_groups_response::ListedGroup;
use chronik_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};

use super::Context;
use crate::handlers::text;

pub(crate) fn handle(cx: &Context<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    let matches_filter = |filter: &[chronik_protocol::StrBytes], value: &str| {
        filter.is_empty() || filter.iter().any(|entry| entry.eq_ignore_ascii_case(value))
    };
    let mut groups = Vec::new();
    for group_id in cx.broker.groups.ids() {
        let Some(listed) = cx.broker.groups.listing(&group_id) else { continue };
        if matches_filter(&request.types_filter, listed.group_type)
            && matches_filter(&request.states_filter, listed.state)
        {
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
