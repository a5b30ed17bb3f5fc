//! Handler for DeleteGroups (42).

use chronik_protocol::messages::delete_groups_response::DeletableGroupResult;
use chronik_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use super::{Context, code};
use crate::kafka::handlers::prelude::*;

/// Number of groups that are deleted concurrently. Concurrent deletions share fsyncs, but an unlimited number could
/// overflow the controller's queue.
const DELETE_BATCH_SIZE: usize = 500;

define_api! {
    DeleteGroupsRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "DELETE on the group", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| r.groups_names.iter().map(|id| (resource_label("GROUP", id), Value::Null)),
        |r, _| r.results.iter().map(|group| (resource_label("GROUP", &group.group_id), group.error_code))
    ),
}

async fn handle(cx: &Context<'_>, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group_ids in request.groups_names.chunks(DELETE_BATCH_SIZE) {
        let deletions: Vec<_> =
            group_ids.iter().map(|group_id| cx.broker.groups.delete(group_id, cx.origin.arrival.offset)).collect();
        for (group_id, deleted) in group_ids.iter().zip(deletions) {
            let result = DeletableGroupResult::default().with_group_id(group_id.clone());
            results.push(result.with_error_code(code(deleted.await)));
        }
    }
    DeleteGroupsResponse::default().with_results(results)
}

fn guard(mut request: DeleteGroupsRequest, access: &Arc<Access>) -> Guarded<DeleteGroupsRequest> {
    let denied = take_denied(&mut request.groups_names, |group_id| access.authorize_group(Operation::Delete, group_id));
    Ok(Allowed::with(request, |response| {
        response.results.extend(
            denied
                .into_iter()
                .map(|group_id| DeletableGroupResult::default().with_group_id(group_id).with_error_code(GROUP_DENIED)),
        );
    }))
}
