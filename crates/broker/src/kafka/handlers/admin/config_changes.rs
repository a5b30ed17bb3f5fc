//! Logic shared by AlterConfigs and IncrementalAlterConfigs: resolves resources, validates the changes and submits them
//! to the controller.

use std::collections::{BTreeMap, HashMap, HashSet};

use chronik_config::table::find_key;
use chronik_config::{
    BrokerConfig, DynamicConfigError, ResourceConfigError, Scope, append_to_list, subtract_from_list,
    validate_client_metrics, validate_dynamic, validate_group_overrides, validate_topic_overrides,
};
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_metadata::request::{ConfigResource, MAX_CHANGES, ResourceChanges, SetConfigs};
use chronik_metadata_log::SubmitError;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::BrokerId;
use tokio::sync::oneshot;

use super::Context;
use super::config_operation::{AlterConfigError, Operation, invalid_config, invalid_request};
use crate::cluster::reconciler::Stage;
use crate::context::log_limit::log_limited;
use crate::context::wire::resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::kafka::handlers::admin::broker_loggers;

/// The config operations that a request specifies for one resource.
pub(super) struct ResourceAlteration {
    pub(super) resource_type: i8,
    pub(super) resource_name: String,
    /// The operations by key, or `Err` if this part of the request is malformed.
    pub(super) operations: Result<Vec<(String, Operation)>, AlterConfigError>,
}

/// Validates and applies config changes, and returns one result per resource. If `replace` is true, existing configs
/// that the request does not mention are deleted.
pub(super) async fn alter_resources(
    cx: &Context<'_>,
    alterations: Vec<ResourceAlteration>,
    replace: bool,
    validate_only: bool,
) -> Vec<Result<(), AlterConfigError>> {
    // The size is checked before the lock is taken, because validation keeps all other config changes waiting.
    let changes = |alteration: &ResourceAlteration| alteration.operations.as_ref().map_or(0, Vec::len).max(1);
    if alterations.iter().map(changes).sum::<usize>() > MAX_CHANGES {
        return vec![Err((SubmitError::TooLarge.code(), SubmitError::TooLarge.to_string())); alterations.len()];
    }
    // APPEND and SUBTRACT read the current value and write it back later, so requests are serialized.
    let lock = cx.broker.config_lock.clone().lock_owned().await;
    let image = cx.broker.controller.image();
    let mut results = Vec::with_capacity(alterations.len());
    // The position in `results` of each resource that is sent to the controller.
    let mut positions = HashMap::new();
    let mut resources = Vec::new();
    let mut seen = HashSet::new();
    let duplicates: HashSet<_> = alterations.iter().map(resource_key).filter(|key| !seen.insert(key.clone())).collect();
    for alteration in alterations {
        if duplicates.contains(&resource_key(&alteration)) {
            results.push(Err(invalid_request("Each resource must appear at most once.".into())));
            continue;
        }
        if alteration.resource_type == BROKER_LOGGER && !replace {
            results.push(alter_loggers(cx, &alteration, validate_only));
            continue;
        }
        match validate(cx, &image, alteration, replace).await {
            Ok(changes) => {
                if !validate_only {
                    let (scope, name) = scope_and_name(&changes.resource);
                    warn_about_ignored_configs(cx, scope, &name, set_entries(&changes.changes));
                }
                positions.insert(changes.resource.clone(), results.len());
                let message = "the controller returned no result for this resource";
                results.push(Err((ErrorCode::UnknownServerError, message.into())));
                resources.push(changes);
            }
            Err(error) => results.push(Err(error)),
        }
    }
    let (done, response) = oneshot::channel();
    let controller = cx.controller();
    // A separate task holds the config change lock until the controller has responded, so the next request sees this
    // change even if the client disconnects.
    cx.broker.env.tasks.spawn_control(Box::pin(async move {
        let response = controller.set_configs(SetConfigs { resources, validate_only }).await;
        drop(lock);
        let _ = done.send(response);
    }));
    let response = response.await.unwrap_or(Err(SubmitError::Stopping));
    cx.broker.reconciler.wait_for(Stage::Logs).await;
    match response {
        Ok(entries) => {
            for entry in entries {
                if let Some(&position) = positions.get(&entry.resource) {
                    results[position] = entry.result.map_err(|e| (e.code(), e.to_string()));
                }
            }
        }
        Err(e) => positions.into_values().for_each(|position| results[position] = Err((e.code(), e.to_string()))),
    }
    results
}

/// Returns the type and name of a resource, with a broker ID in its canonical spelling.
fn resource_key(alteration: &ResourceAlteration) -> (i8, String) {
    let ResourceAlteration { resource_type, resource_name, .. } = alteration;
    let broker_id = resource_name.parse::<BrokerId>().ok().filter(|_| [BROKER, BROKER_LOGGER].contains(resource_type));
    (*resource_type, broker_id.map_or_else(|| resource_name.clone(), |id| id.to_string()))
}

fn alter_loggers(
    cx: &Context<'_>,
    alteration: &ResourceAlteration,
    validate_only: bool,
) -> Result<(), AlterConfigError> {
    let operations = alteration.operations.as_ref().map_err(Clone::clone)?;
    let mut keys = HashSet::new();
    if !operations.iter().all(|(key, _)| keys.insert(key)) {
        return Err(invalid_request("Error due to duplicate config keys".into()));
    }
    broker_loggers::alter(cx, &alteration.resource_name, operations, validate_only)
}

async fn validate(
    cx: &Context<'_>,
    image: &Image,
    alteration: ResourceAlteration,
    replace: bool,
) -> Result<ResourceChanges, AlterConfigError> {
    let resource = resource(alteration.resource_type, alteration.resource_name)?;
    let operations = alteration.operations?;
    let mut keys = HashSet::new();
    if let Some((key, _)) = operations.iter().find(|(key, _)| !keys.insert(key.as_str())) {
        return Err(invalid_request(format!("config '{key}' appears more than once in the request")));
    }
    let before = image.configs(&resource);
    let (scope, _) = scope_and_name(&resource);
    let mut changes = Vec::with_capacity(operations.len());
    for (key, operation) in operations {
        let current = before.get(&key).map(String::as_str);
        let value = match operation {
            Operation::Set(value) => Some(value),
            Operation::Delete => None,
            Operation::Append(value) => Some(append_to_list(scope, &key, current, &value).map_err(invalid_config)?),
            Operation::Subtract(value) => {
                Some(subtract_from_list(scope, &key, current, &value).map_err(invalid_config)?)
            }
        };
        changes.push((key, value));
    }
    let mut after: BTreeMap<String, String> = if replace { BTreeMap::new() } else { before.clone() };
    for (key, value) in &changes {
        match value {
            Some(value) => after.insert(key.clone(), value.clone()),
            None => after.remove(key),
        };
    }
    let overrides = after.iter().map(|(k, v)| (k.as_str(), v.as_str()));
    match &resource {
        ConfigResource::Topic(_) => {
            validate_topic_overrides(&cx.broker.settings.current(), overrides)
                .map_err(|e| invalid_config(e.to_string()))?;
        }
        ConfigResource::Broker(id) => {
            for (key, value) in set_entries(&changes) {
                validate_dynamic(key, value, id.is_none()).map_err(|e| match e {
                    DynamicConfigError::ClusterWideOnly { .. } => invalid_config(e.to_string()),
                    _ => invalid_request(e.to_string()),
                })?;
                cx.broker.settings.check_path((key, value)).map_err(|e| invalid_request(e.to_string()))?;
            }
            let config = cx.broker.settings.check(image, *id, &after).map_err(|e| invalid_request(e.to_string()))?;
            if let Some(config) = config {
                check_stores(cx, config, &changes).await?;
            }
        }
        ConfigResource::ClientMetrics(_) => {
            validate_client_metrics(overrides).map_err(|e| resource_config_error(&e))?
        }
        ConfigResource::Group(_) => {
            validate_group_overrides(&cx.broker.settings.current(), overrides)
                .map_err(|e| resource_config_error(&e))?;
        }
    }
    Ok(ResourceChanges { resource, changes, replace })
}

/// Checks that each listener whose `ssl.*` settings are among `changes` can use the stores of `config`.
async fn check_stores(
    cx: &Context<'_>,
    config: BrokerConfig,
    changes: &[(String, Option<String>)],
) -> Result<(), AlterConfigError> {
    let keys: Vec<_> = changes.iter().map(|(key, _)| key.clone()).filter(|key| key.contains("ssl.")).collect();
    if keys.is_empty() {
        return Ok(());
    }
    let is_changed = move |listener: &str| {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        keys.iter().any(|key| key.strip_prefix(&prefix).unwrap_or(key).starts_with("ssl."))
    };
    let tls = cx.broker.tls.clone();
    let checked = blocking(&*cx.broker.env.tasks, move || tls.check_config(&config, is_changed)).await;
    checked.ok_or_else(|| (SubmitError::Stopping.code(), SubmitError::Stopping.to_string()))?.map_err(invalid_request)
}

/// Returns the keys that are being set, with their values. Deletions are skipped because they need no validation.
fn set_entries(changes: &[(String, Option<String>)]) -> impl Iterator<Item = (&str, &str)> {
    changes.iter().filter_map(|(key, value)| Some((key.as_str(), value.as_deref()?)))
}

fn scope_and_name(resource: &ConfigResource) -> (Scope, String) {
    match resource {
        ConfigResource::Topic(name) => (Scope::Topic, name.clone()),
        ConfigResource::Broker(id) => (Scope::Broker, id.map_or_else(|| "all".to_owned(), |id| id.to_string())),
        ConfigResource::ClientMetrics(name) => (Scope::ClientMetrics, name.clone()),
        ConfigResource::Group(name) => (Scope::Group, name.clone()),
    }
}

/// Logs a warning for each config that is accepted for compatibility with Kafka tools but has no effect in Chronik.
pub(super) fn warn_about_ignored_configs<'a>(
    cx: &Context<'_>,
    scope: Scope,
    name: &str,
    configs: impl Iterator<Item = (&'a str, &'a str)>,
) {
    let is_derived = matches!(scope, Scope::Topic)
        && (name == crate::context::topics::META || cx.broker.controller.image().system_topic(name).is_some());
    for (key, value) in configs {
        if is_derived || find_key(scope, key).is_some_and(|row| !row.has_effect(value)) {
            log_limited!(
                cx.broker.env.log_limiter,
                warn,
                (name, key),
                ?scope,
                name,
                "config {key} is accepted for Kafka compatibility but has no effect in Chronik"
            );
        }
    }
}

fn resource(resource_type: i8, name: String) -> Result<ConfigResource, AlterConfigError> {
    match resource_type {
        TOPIC => Ok(ConfigResource::Topic(name)),
        BROKER if name.is_empty() => Ok(ConfigResource::Broker(None)),
        BROKER => {
            let id = name.parse().map_err(|_| invalid_request(format!("'{name}' is not a valid broker ID")))?;
            Ok(ConfigResource::Broker(Some(id)))
        }
        CLIENT_METRICS if name.is_empty() => {
            Err(invalid_request("Default client metrics resources are not allowed.".into()))
        }
        CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name)),
        GROUP if name.is_empty() => Err(invalid_request("Default group resources are not allowed.".into())),
        GROUP => Ok(ConfigResource::Group(name)),
        // `BROKER_LOGGER` is also rejected here as an unknown resource type, because only IncrementalAlterConfigs
        // supports it.
        other => Err(invalid_request(format!("Unknown resource type {other}"))),
    }
}

fn resource_config_error(error: &ResourceConfigError) -> AlterConfigError {
    match error {
        ResourceConfigError::InvalidRequest(_) => invalid_request(error.to_string()),
        ResourceConfigError::InvalidConfig(_) => invalid_config(error.to_string()),
    }
}
