//! Handler for IncrementalAlterConfigs (44, KIP-339), which applies SET, DELETE, APPEND and SUBTRACT to individual
//! config keys.

use chronik_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use chronik_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use chronik_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::Context;
use super::config_changes::{ResourceAlteration, alter_resources};
use super::config_operation::{AlterConfigError, Operation, invalid_request};
use crate::kafka::handlers::prelude::*;

define_api! {
    IncrementalAlterConfigsRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER_CONFIGS on the resource",
    guard: config_acl!(AlterConfigs, responses of AlterConfigsResourceResponse),
    cost: |r, _| cost::RESOURCE * r.resources.len(), audit: audit!(
        |r, _| r.resources.iter().filter(|_| !r.validate_only).flat_map(|resource| {
            let kind = resource.resource_type;
            resource.configs.iter().map(move |c| {
                let change = config_change(kind, &c.name, &c.value, c.config_operation);
                (config_label(kind, &resource.resource_name), change)
            })
        }),
        |r, _| r.responses.iter().map(|r| (config_label(r.resource_type, &r.resource_name), r.error_code))
    ),
}

async fn handle(cx: &Context<'_>, request: IncrementalAlterConfigsRequest) -> IncrementalAlterConfigsResponse {
    let resource_ids: Vec<_> =
        request.resources.iter().map(|resource| (resource.resource_type, resource.resource_name.clone())).collect();
    let alterations = request.resources.into_iter().map(|resource| ResourceAlteration {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.to_string(),
        operations: resource.configs.into_iter().map(operation).collect(),
    });
    let results = alter_resources(cx, alterations.collect(), false, request.validate_only).await;
    let responses = resource_ids.into_iter().zip(results).map(|((resource_type, resource_name), result)| {
        let (error, message) = result.map_or_else(|(e, reason)| (e, Some(reason)), |()| (ErrorCode::None, None));
        AlterConfigsResourceResponse::default()
            .with_resource_type(resource_type)
            .with_resource_name(resource_name)
            .with_error_code(error.code())
            .with_error_message(message.map(text))
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

fn operation(config: AlterableConfig) -> Result<(String, Operation), AlterConfigError> {
    let key = config.name.to_string();
    let value = config.value.map(|value| value.to_string());
    let require_value = |value: Option<String>| {
        value.ok_or_else(|| invalid_request(format!("Null value not supported for : {}", config.name.as_str())))
    };
    let operation = match config.config_operation {
        0 => Operation::Set(require_value(value)?),
        1 => Operation::Delete,
        2 => Operation::Append(require_value(value)?),
        3 => Operation::Subtract(require_value(value)?),
        other => return Err(invalid_request(format!("unknown config operation {other}"))),
    };
    Ok((key, operation))
}
