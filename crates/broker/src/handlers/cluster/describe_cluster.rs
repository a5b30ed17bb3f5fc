//! Handler for DescribeCluster (60, KIP-700), which reports the brokers and the controller. Fenced brokers are included
//! on request (KIP-1073).

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use chronik_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use super::Context;
use crate::handlers::prelude::*;
use crate::handlers::{operations, text};

/// The `endpoint_type` values (KIP-919): 1 requests broker endpoints and 2 requests controller endpoints.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

define_api! {
    DescribeClusterRequest => handle;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

fn handle(cx: &Context<'_>, request: DescribeClusterRequest) -> DescribeClusterResponse {
    if request.endpoint_type != BROKERS {
        return DescribeClusterResponse::default()
            .with_error_code(
                if request.endpoint_type == CONTROLLERS {
                    ErrorCode::MismatchedEndpointType
                } else {
                    ErrorCode::UnsupportedEndpointType
                }
                .code(),
            )
            .with_error_message(Some(text(format!(
                "endpoint type {} is not served by this listener",
                request.endpoint_type
            ))))
            .with_endpoint_type(request.endpoint_type);
    }
    let image = cx.broker.controller.image();
    let registered = cx.broker.advertised.registered_brokers(&image, cx.origin).into_iter();
    let brokers = registered.filter(|node| !node.is_fenced || request.include_fenced_brokers).map(|node| {
        DescribeClusterBroker::default()
            .with_broker_id(node.id)
            .with_host(text(node.host))
            .with_port(node.port.into())
            .with_rack(node.rack.map(text))
            .with_is_fenced(node.is_fenced)
    });
    DescribeClusterResponse::default()
        .with_error_message(None)
        .with_endpoint_type(BROKERS)
        .with_cluster_id(text(&cx.broker.identity.cluster_id))
        .with_controller_id(cx.broker.controller_id(&image))
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(operations::on_cluster(request.include_cluster_authorized_operations))
}

fn guard(request: DescribeClusterRequest, access: &Arc<Access>) -> Guarded<DescribeClusterRequest> {
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        response.cluster_authorized_operations =
            access.authorized_cluster_operations(response.cluster_authorized_operations);
    }))
}
