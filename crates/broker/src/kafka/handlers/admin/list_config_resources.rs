//! Handler for ListConfigResources (74, KIP-714 and KIP-1142), which lists the resources that have configs.

use chronik_metadata::image::{RESOURCE_CLIENT_METRICS, RESOURCE_GROUP};
use chronik_protocol::messages::list_config_resources_response::ConfigResource;
use chronik_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use super::Context;
use crate::context::wire::resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::kafka::handlers::prelude::*;

/// All supported resource types. A request with an empty type list selects all of them.
const ALL_TYPES: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

define_api! {
    ListConfigResourcesRequest => handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE_CONFIGS on the cluster", guard: cluster_acl!(DescribeConfigs),
    cost: |_, _| cost::UNBOUNDED, audit: None,
}

fn handle(cx: &Context<'_>, request: ListConfigResourcesRequest) -> ListConfigResourcesResponse {
    let mut types = match cx.version() {
        0 => vec![CLIENT_METRICS],
        _ if request.resource_types.is_empty() => ALL_TYPES.to_vec(),
        _ => request.resource_types,
    };
    types.sort_unstable();
    types.dedup();
    if types.iter().any(|resource_type| !ALL_TYPES.contains(resource_type)) {
        return ListConfigResourcesResponse::default().with_error_code(ErrorCode::UnsupportedVersion.code());
    }
    let resources = types.into_iter().flat_map(|resource_type| {
        let named = move |name: String| {
            ConfigResource::default().with_resource_name(text(name)).with_resource_type(resource_type)
        };
        names(cx, resource_type).into_iter().map(named)
    });
    ListConfigResourcesResponse::default().with_config_resources(resources.collect())
}

fn names(cx: &Context<'_>, resource_type: i8) -> Vec<String> {
    let image = cx.broker.controller.image();
    let configured = |resource_type| image.configured_resources(resource_type).map(str::to_owned).collect();
    match resource_type {
        TOPIC => image.topics().map(|topic| topic.name().to_owned()).collect(),
        BROKER | BROKER_LOGGER => image.brokers().map(|broker| broker.id.to_string()).collect(),
        CLIENT_METRICS => configured(RESOURCE_CLIENT_METRICS),
        GROUP => configured(RESOURCE_GROUP),
        _ => Vec::new(),
    }
}
