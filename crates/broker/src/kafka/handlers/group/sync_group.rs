//! Handler for SyncGroup (14), the second phase of a classic rebalance, which distributes the leader's assignment.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_coordinator::{SyncRequest, SyncResponse};
use chronik_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use chronik_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::{Context, owned};
use crate::kafka::handlers::prelude::*;

/// The first version in which a member sends the protocol type and name that it joined with (KIP-559).
const FIRST_WITH_PROTOCOL: i16 = 5;

define_api! {
    SyncGroupRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: LongPoll, reads: Local, throttling: Always,
    permission: "READ on the group", guard: group_acl!(Read),
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: SyncGroupRequest) -> SyncGroupResponse {
    if request.group_id.is_empty() {
        return error_response(ErrorCode::InvalidGroupId);
    }
    if cx.version() >= FIRST_WITH_PROTOCOL && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return error_response(ErrorCode::InconsistentGroupProtocol);
    }
    let group_id = request.group_id.to_string();
    match cx.broker.groups.sync(&group_id, &cx.owner(), to_sync(request)).await {
        Ok(SyncResponse { protocol_type, protocol, assignment }) => SyncGroupResponse::default()
            .with_protocol_type(protocol_type.map(text))
            .with_protocol_name(protocol.map(text))
            .with_assignment(assignment),
        Err(error) => error_response(error),
    }
}

/// Converts the request for the coordinator. Consumes it so that a waiting member does not keep the request buffer
/// alive.
fn to_sync(request: SyncGroupRequest) -> SyncRequest {
    SyncRequest {
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id),
        generation: request.generation_id,
        protocol_type: owned(request.protocol_type),
        protocol: owned(request.protocol_name),
        assignments: copy_assignments(request.assignments),
    }
}

/// Copies the assignments so that the group does not keep the request buffer alive.
fn copy_assignments(assignments: Vec<SyncGroupRequestAssignment>) -> BTreeMap<String, Bytes> {
    assignments
        .into_iter()
        .map(|entry| (entry.member_id.to_string(), Bytes::copy_from_slice(&entry.assignment)))
        .collect()
}

fn error_response(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse::default().with_error_code(error.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_do_not_retain_request_buffer() {
        let request = Bytes::from(b"a request with an assignment".to_vec());
        let assignments =
            copy_assignments(vec![SyncGroupRequestAssignment::default().with_assignment(request.slice(18..))]);
        assert_eq!(assignments, BTreeMap::from([(String::new(), Bytes::from_static(b"assignment"))]));
        assert!(request.is_unique());
    }
}
