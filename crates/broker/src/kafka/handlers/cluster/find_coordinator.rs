//! Handler for FindCoordinator (10). A transactional ID is mapped to its coordinator like a group ID.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::find_coordinator_response::Coordinator;
use chronik_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use chronik_protocol::types::BrokerId;

use super::Context;
use crate::cluster::lifecycle::NodeEndpoint;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::text;

/// The first version that looks up multiple keys in one request (KIP-699).
const FIRST_BATCHED: i16 = 4;
/// The `key_type` value for a group ID.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

type CoordinatorLookup = Result<NodeEndpoint, (ErrorCode, &'static str)>;

define_api! {
    FindCoordinatorRequest => handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the group or the transactional ID", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

fn handle(cx: &Context<'_>, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    let image = cx.broker.controller.image();
    let brokers = match request.key_type {
        TRANSACTION if !image.supports_transactions() => {
            Err((ErrorCode::CoordinatorNotAvailable, "transactions are not available until all nodes are upgraded"))
        }
        GROUP | TRANSACTION => Ok(cx.broker.advertised.unfenced_brokers(&image, cx.origin)),
        _ => Err((ErrorCode::InvalidRequest, "unknown coordinator key type")),
    };
    let find = |key: &str| -> CoordinatorLookup {
        let chosen = image.coordinator_of(key);
        let found = brokers.as_ref().map_err(|error| *error)?.iter().find(|node| Some(node.id) == chosen);
        found.cloned().ok_or((
            ErrorCode::CoordinatorNotAvailable,
            "the coordinator is offline or has no endpoint for this listener",
        ))
    };
    if cx.version() < FIRST_BATCHED {
        let response = FindCoordinatorResponse::default();
        return match find(&request.key) {
            Ok(node) => response
                .with_node_id(node.id)
                .with_host(text(node.host))
                .with_port(node.port.into())
                .with_error_message(None),
            Err((error, reason)) => response
                .with_error_code(error.code())
                .with_error_message((cx.version() > 0).then(|| text(reason)))
                .with_node_id(BrokerId::NONE)
                .with_port(-1),
        };
    }
    let coordinators = request.coordinator_keys.into_iter().map(|key| {
        let found = find(&key);
        let coordinator = Coordinator::default().with_key(key);
        match found {
            Ok(node) => coordinator
                .with_node_id(node.id)
                .with_host(text(node.host))
                .with_port(node.port.into())
                .with_error_message(None),
            Err((error, reason)) => coordinator
                .with_error_code(error.code())
                .with_error_message(Some(text(reason)))
                .with_node_id(BrokerId::NONE)
                .with_port(-1),
        }
    });
    FindCoordinatorResponse::default().with_coordinators(coordinators.collect())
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
            false => {
                let response = FindCoordinatorResponse::default().with_error_code(error.code());
                Err(response.with_error_message(None).with_node_id(BrokerId(-1)).with_port(-1))
            }
        };
    }
    let denied = take_denied(&mut request.coordinator_keys, |key| is_allowed(key));
    Ok(Allowed::with(request, move |response| {
        response.coordinators.extend(denied.into_iter().map(|key| {
            let coordinator = Coordinator::default().with_key(key).with_error_code(error.code());
            coordinator.with_error_message(None).with_node_id(BrokerId(-1)).with_port(-1)
        }));
    }))
}
