//! What AlterConfigs and IncrementalAlterConfigs share: which resources there are, what may be set on them, and what follows
//! once it is.

use std::collections::{BTreeMap, BTreeSet};

use chronik_config::table::key_of;
use chronik_config::{
    DynamicConfigError, ResourceConfigError, Scope, append_to_list, subtract_from_list, validate_client_metrics,
    validate_dynamic, validate_group_overrides, validate_topic_overrides,
};
use chronik_metadata::Image;
use chronik_metadata::request::{ConfigResource, ResourceChanges, SetConfigs};
use chronik_protocol::error::ErrorCode;
use chronik_quorum::SubmitError;
use tokio::sync::oneshot;
use tracing::warn;

use super::Context;
use crate::handlers::admin::{
    broker_loggers,
    resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC},
};

/// Why a resource is left as it is: an error code and a sentence.
pub(super) type Refusal = (ErrorCode, String);

/// What is done to a key.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    Set(String),
    Delete,
    Append(String),
    Subtract(String),
}

/// One resource with what a request wants done to it.
pub(super) struct Asked {
    pub(super) resource_type: i8,
    pub(super) resource_name: String,
    /// `Err` where the request makes no sense.
    pub(super) operations: Result<Vec<(String, Operation)>, Refusal>,
}

/// Checks and carries out, each resource with an outcome of its own. `replace` unsets whatever a resource has beyond what is
/// asked.
pub(super) async fn change(
    cx: &Context<'_>,
    asked: Vec<Asked>,
    replace: bool,
    validate_only: bool,
) -> Vec<Result<(), Refusal>> {
    // What is appended to is read first and written later: one request at a time.
    let changing = cx.broker.changing_configs.clone().lock_owned().await;
    let image = cx.broker.controller.image();
    let mut outcomes: Vec<Option<Result<(), Refusal>>> = Vec::with_capacity(asked.len());
    let mut resources = Vec::new();
    let twice = loggers_named_twice(&asked);
    for one in asked {
        if one.resource_type == BROKER_LOGGER && !replace {
            let outcome = match twice.contains(&one.resource_name) {
                true => Err(broker_loggers::named_twice()),
                false => alter_loggers(cx, &one, validate_only),
            };
            outcomes.push(Some(outcome));
            continue;
        }
        match checked(cx, &image, one, replace) {
            Ok(changes) => {
                if !validate_only {
                    let (scope, name) = scope_and_name(&changes.resource);
                    warn_without_effect(scope, &name, set(&changes.changes));
                }
                outcomes.push(None);
                resources.push(changes);
            }
            Err(refusal) => outcomes.push(Some(Err(refusal))),
        }
    }
    let wanted: Vec<ConfigResource> = resources.iter().map(|changes| changes.resource.clone()).collect();
    let (done, decided) = oneshot::channel();
    let controller = cx.broker.controller.clone();
    // The next request reads what this one has written, whether or not the client is still there to hear of it.
    cx.broker.env.tasks.spawn_control(Box::pin(async move {
        let decided = controller.set_configs(SetConfigs { resources, validate_only }).await;
        drop(changing);
        let _ = done.send(decided);
    }));
    let decided = decided.await.unwrap_or(Err(SubmitError::Stopping));
    cx.broker.reconciler.caught_up().await;
    let decided = match decided {
        Ok(results) => results
            .into_iter()
            .map(|one| (one.resource, one.result.map_err(|e| (e.code(), e.to_string()))))
            .collect::<BTreeMap<_, _>>(),
        Err(e) => {
            let refusal = (e.code(), e.to_string());
            wanted.iter().map(|resource| (resource.clone(), Err(refusal.clone()))).collect()
        }
    };
    let mut wanted = wanted.iter();
    outcomes
        .into_iter()
        .map(|outcome| {
            let of_controller = || wanted.next().and_then(|resource| decided.get(resource).cloned());
            outcome.or_else(of_controller).unwrap_or_else(|| Err(unanswered()))
        })
        .collect()
}

fn unanswered() -> Refusal {
    (ErrorCode::UnknownServerError, "the controller gave no answer".into())
}

fn loggers_named_twice(asked: &[Asked]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let of_loggers = asked.iter().filter(|one| one.resource_type == BROKER_LOGGER).map(|one| &one.resource_name);
    of_loggers.filter(|name| !names.insert(*name)).cloned().collect()
}

fn alter_loggers(cx: &Context<'_>, asked: &Asked, validate_only: bool) -> Result<(), Refusal> {
    let operations = asked.operations.as_ref().map_err(Clone::clone)?;
    let mut keys = BTreeSet::new();
    if !operations.iter().all(|(key, _)| keys.insert(key)) {
        return Err(invalid_request("Error due to duplicate config keys".into()));
    }
    broker_loggers::alter(cx, &asked.resource_name, operations, validate_only)
}

fn checked(cx: &Context<'_>, image: &Image, asked: Asked, replace: bool) -> Result<ResourceChanges, Refusal> {
    let resource = resource(asked.resource_type, asked.resource_name)?;
    let operations = asked.operations?;
    let mut keys = BTreeSet::new();
    if let Some((key, _)) = operations.iter().find(|(key, _)| !keys.insert(key.as_str())) {
        return Err(invalid_request(format!("the config '{key}' is given twice")));
    }
    let before = image.configs(&resource);
    let (scope, _) = scope_and_name(&resource);
    let mut changes = Vec::with_capacity(operations.len());
    for (key, operation) in operations {
        let now = before.get(&key).map(String::as_str);
        let value = match operation {
            Operation::Set(value) => Some(value),
            Operation::Delete => None,
            Operation::Append(value) => Some(append_to_list(scope, &key, now, &value).map_err(invalid_config)?),
            Operation::Subtract(value) => Some(subtract_from_list(scope, &key, now, &value).map_err(invalid_config)?),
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
            for (key, value) in set(&changes) {
                validate_dynamic(key, value, id.is_none()).map_err(|e| match e {
                    DynamicConfigError::AllBrokersOnly { .. } => invalid_config(e.to_string()),
                    _ => invalid_request(e.to_string()),
                })?;
            }
            cx.broker.settings.check(image, *id, &after).map_err(|e| invalid_request(e.to_string()))?;
        }
        ConfigResource::ClientMetrics(_) => validate_client_metrics(overrides).map_err(|e| of_resource(&e))?,
        ConfigResource::Group(_) => {
            validate_group_overrides(&cx.broker.settings.current(), overrides).map_err(|e| of_resource(&e))?;
        }
    }
    Ok(ResourceChanges { resource, changes, replace })
}

/// What is set by the changes; the rest is unset, which is no mistake where there is nothing.
fn set(changes: &[(String, Option<String>)]) -> impl Iterator<Item = (&str, &str)> {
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

/// Tells the operator of settings that are accepted, since tools send them, and do nothing.
pub(super) fn warn_without_effect<'a>(scope: Scope, name: &str, set: impl Iterator<Item = (&'a str, &'a str)>) {
    for (key, value) in set {
        if key_of(scope, key).is_some_and(|row| !row.has_effect(value)) {
            warn!(of = ?scope, name, "{key} is accepted but has no effect here");
        }
    }
}

fn resource(resource_type: i8, name: String) -> Result<ConfigResource, Refusal> {
    match resource_type {
        TOPIC => Ok(ConfigResource::Topic(name)),
        BROKER if name.is_empty() => Ok(ConfigResource::Broker(None)),
        BROKER => {
            let id = name.parse().map_err(|_| invalid_request(format!("'{name}' is not the id of a broker")))?;
            Ok(ConfigResource::Broker(Some(id)))
        }
        CLIENT_METRICS if name.is_empty() => {
            Err(invalid_request("Default client metrics resources are not allowed.".into()))
        }
        CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name)),
        GROUP if name.is_empty() => Err(invalid_request("Default group resources are not allowed.".into())),
        GROUP => Ok(ConfigResource::Group(name)),
        // The levels of loggers are not replaced as a whole.
        other => Err(invalid_request(format!("Unknown resource type {other}"))),
    }
}

pub(super) fn invalid_request(message: String) -> Refusal {
    (ErrorCode::InvalidRequest, message)
}

fn of_resource(error: &ResourceConfigError) -> Refusal {
    if error.is_invalid_request() { invalid_request(error.to_string()) } else { invalid_config(error.to_string()) }
}

pub(super) fn invalid_config(message: impl Into<String>) -> Refusal {
    (ErrorCode::InvalidConfig, message.into())
}
