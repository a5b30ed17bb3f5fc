//! The settings of topics, groups, nodes and the cluster.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use chronik_client::{ConfigChange, ConfigEntry, Resource, ResourceType, config_source_name};
use chronik_protocol::types::BrokerId;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::{Page, list_params};

/// A setting and its effective value.
#[derive(Serialize, ToSchema)]
pub(crate) struct Setting {
    name: String,
    /// The value, or null if the setting is unset or sensitive.
    value: Option<String>,
    /// Kafka's name for the source of the value, such as `DYNAMIC_TOPIC_CONFIG` or `DEFAULT_CONFIG`.
    source: &'static str,
    is_read_only: bool,
    is_sensitive: bool,
    documentation: Option<String>,
}

/// The new value of each setting to change. Null restores the default.
#[derive(Deserialize, ToSchema)]
#[schema(example = json!({"retention.ms": "86400000"}))]
pub(crate) struct SettingChanges(BTreeMap<String, Option<String>>);

#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ConfigKind {
    Topic,
    Group,
    Node,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct ConfigPath {
    #[param(inline)]
    kind: ConfigKind,
    /// The topic, the group or the node ID. The node `default` stands for the defaults of all nodes.
    name: String,
}

list_params! { struct ConfigParams {} }

/// List settings
///
/// `search` applies to the name.
#[utoipa::path(get, path = "/configs/{kind}/{name}", tag = "configs", params(ConfigPath, ConfigParams),
    responses((status = OK, description = "The settings that are not at their default, and then the rest, each sorted by name.",
        body = Page<Setting>)))]
pub(crate) async fn list_configs(
    context: Context,
    Path(path): Path<ConfigPath>,
    Query(params): Query<ConfigParams>,
) -> Result<Json<Page<Setting>>> {
    let paging = params.paging()?;
    let resource = path.resource(&context)?;
    let mut entries = context.lookup_client().await.describe_configs(&resource, None).await?;
    entries.retain(|entry| paging.matches(&entry.name));
    let compare = |a: &ConfigEntry, b: &ConfigEntry| (a.is_default(), &a.name).cmp(&(b.is_default(), &b.name));
    Ok(Json(paging.sorted_page(entries, compare, |entry| Setting {
        name: entry.name,
        value: entry.value,
        source: config_source_name(entry.source),
        is_read_only: entry.read_only,
        is_sensitive: entry.sensitive,
        documentation: entry.documentation,
    })))
}

/// Change settings
///
/// Either all changes take effect, or none does. Settings that the request does not name are unchanged.
#[utoipa::path(patch, path = "/configs/{kind}/{name}", tag = "configs", params(ConfigPath), request_body = SettingChanges,
    responses((status = NO_CONTENT, description = "The settings were changed.")))]
pub(crate) async fn alter_configs(
    context: Context,
    Path(path): Path<ConfigPath>,
    Json(SettingChanges(changes)): Json<SettingChanges>,
) -> Result<StatusCode> {
    let change = |(name, value)| match value {
        Some(value) => ConfigChange::Set(name, value),
        None => ConfigChange::Delete(name),
    };
    let resource = path.resource(&context)?;
    let changes = changes.into_iter().map(change).collect::<Vec<_>>();
    context.client().await.alter_configs(&resource, &changes, false).await?;
    Ok(StatusCode::NO_CONTENT)
}

impl ConfigPath {
    fn resource(self, context: &Context) -> Result<Resource> {
        let ConfigPath { kind, name } = self;
        Ok(match kind {
            ConfigKind::Topic => Resource { kind: ResourceType::Topic, name },
            ConfigKind::Group => Resource { kind: ResourceType::Group, name },
            ConfigKind::Node if name == "default" => Resource { kind: ResourceType::Broker, name: String::new() },
            ConfigKind::Node => {
                let image = context.state.gateway.metadata().image();
                let broker = name.parse().ok().and_then(|id| image.broker(BrokerId(id)));
                let broker =
                    broker.ok_or_else(|| Error::not_found(format!("there is no broker with the ID {name}")))?;
                Resource { kind: ResourceType::Broker, name: broker.id.to_string() }
            }
        })
    }
}
