//! Handler for DeleteGroups (42).

use chronik_protocol::messages::delete_groups_response::DeletableGroupResult;
use chronik_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use super::Context;
use super::code;

/// Number of groups that are deleted concurrently. Concurrent deletions share fsyncs, but an unlimited number could
/// overflow the controller's queue.
const DELETE_BATCH_SIZE: usize = 500;

pub(crate) async fn handle(cx: &Context<'_>, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group_ids in request.groups_names.chunks(DELETE_BATCH_SIZE) {
        let deletions: Vec<_> = group_ids.iter().map(|group_id| cx.broker.groups.delete(group_id)).collect();
        for (group_id, deleted) in group_ids.iter().zip(deletions) {
            let result = DeletableGroupResult::default().with_group_id(group_id.clone());
            results.push(result.with_error_code(code(deleted.await)));
        }
    }
    DeleteGroupsResponse::default().with_results(results)
}
