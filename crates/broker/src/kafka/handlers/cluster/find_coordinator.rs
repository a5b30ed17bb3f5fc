//! Handler for FindCoordinator (10). A transactional ID is mapped to its coordinator like a group ID.

use chronik_protocol::StrBytes;
use chronik_protocol::messages::find_coordinator_response::Coordinator;
use chronik_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use chronik_protocol::types::BrokerId;

use super::Context;
use crate::kafka::handlers::prelude::*;

/// The first version that looks up multiple keys in one request (KIP-699).
const FIRST_BATCHED: i16 = 4;
/// The `key_type` value for a group ID.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

define_api! {
    FindCoordinatorRequest => handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the group or the transactional ID", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

fn handle(cx: &Context<'_>, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    let image = cx.broker.controller.image();
    let brokers = cx.broker.advertised.unfenced_brokers(&image, cx.origin);
    let find = |key: StrBytes| {
        if ![GROUP, TRANSACTION].contains(&request.key_type) {
            return not_found(key, ErrorCode::InvalidRequest, Some("unknown coordinator key type"));
        }
        let chosen = image.coordinator_of(&key);
        let Some(node) = brokers.iter().find(|node| Some(node.id) == chosen) else {
            let reason = "the coordinator is offline or has no endpoint for this listener";
            return not_found(key, ErrorCode::CoordinatorNotAvailable, Some(reason));
        };
        let found = Coordinator::default().with_key(key).with_error_message(None);
        found.with_node_id(node.id).with_host(text(&node.host)).with_port(node.port.into())
    };
    if cx.version() < FIRST_BATCHED {
        return unbatched(find(request.key));
    }
    FindCoordinatorResponse::default().with_coordinators(request.coordinator_keys.into_iter().map(find).collect())
}

fn not_found(key: StrBytes, error: ErrorCode, reason: Option<&str>) -> Coordinator {
    let coordinator = Coordinator::default().with_key(key).with_node_id(BrokerId::NONE).with_port(-1);
    coordinator.with_error_code(error.code()).with_error_message(reason.map(text))
}

/// Returns the response for a version before [`FIRST_BATCHED`].
fn unbatched(
    Coordinator { node_id, host, port, error_code, error_message, .. }: Coordinator,
) -> FindCoordinatorResponse {
    FindCoordinatorResponse { node_id, host, port, error_code, error_message, ..Default::default() }
}

fn guard(mut request: FindCoordinatorRequest, access: &Arc<Access>) -> Guarded<FindCoordinatorRequest> {
    let is_group = request.key_type == GROUP;
    let is_allowed = |key: &str| match is_group {
        true => access.authorize_group(Operation::Describe, key),
        false => access.authorize_transactional_id(Operation::Describe, key),
    };
    let error = match is_group {
        true => ErrorCode::GroupAuthorizationFailed,
        false => ErrorCode::TransactionalIdAuthorizationFailed,
    };
    if access.version < FIRST_BATCHED {
        return match is_allowed(&request.key) {
            true => Ok(Allowed::whole(request)),
            false => Err(unbatched(not_found(request.key, error, None))),
        };
    }
    let denied = take_denied(&mut request.coordinator_keys, |key| is_allowed(key));
    Ok(Allowed::with(request, move |response| {
        response.coordinators.extend(denied.into_iter().map(|key| not_found(key, error, None)));
    }))
}
