//! Handler for AlterConfigs (33), which replaces all dynamic configs of a resource.

use chronik_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use chronik_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::Context;
use super::config_changes::{ResourceAlteration, alter_resources};
use super::config_operation::{Operation, invalid_request};
use crate::kafka::handlers::prelude::*;

define_api! {
    AlterConfigsRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER_CONFIGS on the resource",
    guard: config_acl!(AlterConfigs, responses of AlterConfigsResourceResponse),
    cost: |r, _| cost::RESOURCE * r.resources.len(), audit: audit!(
        |r, _| r.resources.iter().filter(|_| !r.validate_only).flat_map(|resource| {
            let configs = resource.configs.iter().map(|c| config_change(resource.resource_type, &c.name, &c.value, 0));
            let changes = [json!({ "operation": "DELETE_ALL" })].into_iter().chain(configs);
            changes.map(|change| (config_label(resource.resource_type, &resource.resource_name), change))
        }),
        |r, _| r.responses.iter().map(|r| (config_label(r.resource_type, &r.resource_name), r.error_code))
    ),
}

async fn handle(cx: &Context<'_>, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let resource_ids: Vec<_> =
        request.resources.iter().map(|resource| (resource.resource_type, resource.resource_name.clone())).collect();
    let alterations = request.resources.into_iter().map(|resource| {
        let operations = resource.configs.into_iter().map(|config| match config.value {
            Some(value) => Ok((config.name.to_string(), Operation::Set(value.to_string()))),
            None => Err(invalid_request(format!("Null value not supported for : {}", config.name.as_str()))),
        });
        ResourceAlteration {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.to_string(),
            operations: operations.collect(),
        }
    });
    let results = alter_resources(cx, alterations.collect(), true, request.validate_only).await;
    let responses = resource_ids.into_iter().zip(results).map(|((resource_type, resource_name), result)| {
        let (error, message) = result.map_or_else(|(e, reason)| (e, Some(reason)), |()| (ErrorCode::None, None));
        AlterConfigsResourceResponse::default()
            .with_resource_type(resource_type)
            .with_resource_name(resource_name)
            .with_error_code(error.code())
            .with_error_message(message.map(text))
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}
