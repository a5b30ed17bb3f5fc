//! Handler for DescribeCluster (60, KIP-700), which reports the brokers and the controller. Fenced brokers are included
//! on request (KIP-1073). On a controller listener, it reports the controllers instead (KIP-919).

use chronik_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use chronik_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use chronik_protocol::types::BrokerId;

use super::Context;
use crate::cluster::lifecycle::NodeEndpoint;
use crate::kafka::handlers::operations;
use crate::kafka::handlers::prelude::*;

/// The `endpoint_type` values (KIP-919): 1 requests broker endpoints and 2 requests controller endpoints.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

define_api! {
    DescribeClusterRequest => handle;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "ALTER on the cluster to describe the controllers", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

fn handle(cx: &Context<'_>, request: DescribeClusterRequest) -> DescribeClusterResponse {
    let is_for_controllers = cx.origin.is_controller_listener;
    let endpoint_type = if is_for_controllers { CONTROLLERS } else { BROKERS };
    if request.endpoint_type != endpoint_type {
        let (code, message) = match request.endpoint_type {
            BROKERS => (ErrorCode::MismatchedEndpointType, "this is a controller listener; use bootstrap.controllers"),
            CONTROLLERS => (ErrorCode::MismatchedEndpointType, "this is a broker listener; use bootstrap.servers"),
            _ => (ErrorCode::UnsupportedEndpointType, "the endpoint type must be 1 (brokers) or 2 (controllers)"),
        };
        // Version 0 predates both error codes.
        let code = if cx.version() == 0 { ErrorCode::InvalidRequest } else { code };
        return DescribeClusterResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(text(message)))
            .with_endpoint_type(request.endpoint_type);
    }
    let image = cx.broker.controller.image();
    let controller_id = match is_for_controllers {
        true => cx.broker.controller.controller().unwrap_or(BrokerId::NONE),
        false => cx.broker.controller_id(&image),
    };
    let is_listed = |node: &NodeEndpoint| !node.is_fenced || request.include_fenced_brokers || is_for_controllers;
    let brokers =
        cx.broker.advertised.registered_brokers(&image, cx.origin).into_iter().filter(is_listed).map(|node| {
            DescribeClusterBroker::default()
                .with_broker_id(node.id)
                .with_host(text(node.host))
                .with_port(node.port.into())
                .with_rack(node.rack.map(text))
                .with_is_fenced(node.is_fenced && request.include_fenced_brokers)
        });
    DescribeClusterResponse::default()
        .with_error_message(None)
        .with_endpoint_type(endpoint_type)
        .with_cluster_id(text(&cx.broker.identity.cluster_id))
        .with_controller_id(controller_id)
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(operations::on(
            ResourceType::Cluster,
            request.include_cluster_authorized_operations,
        ))
}

fn guard(request: DescribeClusterRequest, access: &Arc<Access>) -> Guarded<DescribeClusterRequest> {
    if request.endpoint_type == CONTROLLERS && !access.authorize_cluster(Operation::Alter) {
        let response = DescribeClusterResponse::default().with_endpoint_type(CONTROLLERS);
        return Err(response.with_error_code(CLUSTER_DENIED).with_error_message(cluster_message()));
    }
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        response.cluster_authorized_operations =
            access.authorized_cluster_operations(response.cluster_authorized_operations);
    }))
}
