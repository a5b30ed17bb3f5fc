//! Admin requests that describe and alter the configs of topics, brokers, broker loggers, client metrics subscriptions
//! and groups.

use std::str::FromStr;

use chronik_protocol::messages::describe_configs_request::DescribeConfigsResource;
use chronik_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use chronik_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest};

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::str_bytes;

/// The type of a config resource. The discriminants are the Kafka protocol's IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceType {
    /// The configs of a topic.
    Topic = 2,
    /// One broker, or the cluster-wide defaults for all brokers.
    Broker = 4,
    /// The log levels of one broker (KIP-412).
    BrokerLogger = 8,
    /// A client metrics subscription (KIP-714).
    ClientMetrics = 16,
    /// The configs of a consumer group.
    Group = 32,
}

/// A resource that has configs, identified by type and name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The resource type.
    pub kind: ResourceType,
    /// The resource name. For a broker this is its ID, or the empty string for the cluster-wide defaults.
    pub name: String,
}

impl Resource {
    /// Returns the resource of a topic.
    pub fn topic(name: &str) -> Self {
        Resource { kind: ResourceType::Topic, name: name.to_owned() }
    }

    /// Returns the resource of one broker.
    pub fn broker(id: i32) -> Self {
        Resource { kind: ResourceType::Broker, name: id.to_string() }
    }
}

/// One config in a DescribeConfigs response.
#[derive(Clone, Debug)]
pub struct ConfigEntry {
    /// The config key.
    pub name: String,
    /// The config value, or `None` if it is unset or withheld because it is sensitive.
    pub value: Option<String>,
    /// The source of the value, as a DescribeConfigs ID: 1 topic, 2 dynamic broker, 3 dynamic cluster-wide default, 4
    /// static broker, 5 default, 6 broker logger, 7 client metrics subscription, 8 group.
    pub source: i8,
    /// Whether the config cannot be changed at runtime.
    pub read_only: bool,
    /// Whether the value is a secret, such as a password.
    pub sensitive: bool,
    /// The config's synonyms as (name, value, source), highest precedence first.
    pub synonyms: Vec<(String, Option<String>, i8)>,
    /// The broker's documentation for the config, if it provides any.
    pub documentation: Option<String>,
}

impl ConfigEntry {
    /// Returns whether the config has its default value.
    pub fn is_default(&self) -> bool {
        self.source == 5
    }

    /// Returns whether the config is set on the topic itself.
    pub fn is_topic_override(&self) -> bool {
        self.source == 1
    }
}

/// One operation in an IncrementalAlterConfigs request (KIP-339).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets a key to a value.
    Set(String, String),
    /// Removes the override for a key, which reverts it to its default.
    Delete(String),
}

/// Returns Kafka's name for a DescribeConfigs source ID.
pub fn config_source_name(source: i8) -> &'static str {
    match source {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => "DEFAULT_CONFIG",
        6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
        7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    }
}

impl Client {
    /// Returns the configs of a resource that are named in `keys`, or all of them if `keys` is `None`, in response
    /// order.
    ///
    /// # Errors
    ///
    /// Fails if the DescribeConfigs request fails or the broker reports an error for the resource.
    pub async fn describe_configs(
        &mut self,
        resource: &Resource,
        keys: Option<&[String]>,
    ) -> Result<Vec<ConfigEntry>, ClientError> {
        let entry = DescribeConfigsResource::default()
            .with_resource_type(resource.kind as i8)
            .with_resource_name(str_bytes(&resource.name))
            .with_configuration_keys(keys.map(|keys| keys.iter().map(|key| str_bytes(key)).collect()));
        let request = DescribeConfigsRequest::default()
            .with_resources(vec![entry])
            .with_include_synonyms(true)
            .with_include_documentation(true);
        let response = self.connection_for(resource).await?.call(&request).await?;
        let result = response.results.into_iter().next().ok_or(ClientError::IncompleteResponse("DescribeConfigs"))?;
        check_error(result.error_code, result.error_message.as_ref())?;
        let entries = result.configs.into_iter().map(|c| ConfigEntry {
            name: c.name.to_string(),
            value: c.value.map(|v| v.to_string()),
            source: c.config_source,
            read_only: c.read_only,
            sensitive: c.is_sensitive,
            synonyms: c
                .synonyms
                .into_iter()
                .map(|s| (s.name.to_string(), s.value.map(|v| v.to_string()), s.source))
                .collect(),
            documentation: c.documentation.map(|text| text.to_string()),
        });
        Ok(entries.collect())
    }

    /// Returns the value of one config, or `None` if the resource lacks it or it is not a `T`.
    ///
    /// # Errors
    ///
    /// Fails as [`Client::describe_configs`] does.
    pub async fn config_value<T: FromStr>(&mut self, resource: &Resource, key: &str) -> Result<Option<T>, ClientError> {
        let configs = self.describe_configs(resource, Some(&[key.to_owned()])).await?;
        Ok(configs.into_iter().find(|config| config.name == key).and_then(|config| config.value?.trim().parse().ok()))
    }

    /// Applies `changes` to one resource atomically, or only validates them if `validate_only` is set.
    ///
    /// # Errors
    ///
    /// Fails if the IncrementalAlterConfigs request fails or the broker rejects any of the changes.
    pub async fn alter_configs(
        &mut self,
        resource: &Resource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let change = |change: &ConfigChange| {
            let (name, value, operation) = match change {
                ConfigChange::Set(name, value) => (name, Some(value), 0),
                ConfigChange::Delete(name) => (name, None, 1),
            };
            AlterableConfig::default()
                .with_name(str_bytes(name))
                .with_value(value.map(|value| str_bytes(value)))
                .with_config_operation(operation)
        };
        let entry = AlterConfigsResource::default()
            .with_resource_type(resource.kind as i8)
            .with_resource_name(str_bytes(&resource.name))
            .with_configs(changes.iter().map(change).collect());
        let request =
            IncrementalAlterConfigsRequest::default().with_resources(vec![entry]).with_validate_only(validate_only);
        let response = match resource.kind {
            ResourceType::Broker | ResourceType::BrokerLogger => match self.connection_for(resource).await {
                // Metadata responses omit a fenced broker, but the controller still stores its configs.
                Err(ClientError::UnknownBroker(_)) if resource.kind == ResourceType::Broker => {
                    self.call_controller(&request).await?
                }
                connection => connection?.call(&request).await?,
            },
            _ => self.call_controller(&request).await?,
        };
        let result =
            response.responses.into_iter().next().ok_or(ClientError::IncompleteResponse("IncrementalAlterConfigs"))?;
        check_error(result.error_code, result.error_message.as_ref()).map_err(ApiError::into)
    }

    /// Returns the sorted names of all config resources of one type.
    ///
    /// # Errors
    ///
    /// Fails if the ListConfigResources request fails or the broker rejects it.
    pub async fn config_resources(&mut self, kind: ResourceType) -> Result<Vec<String>, ClientError> {
        let request = ListConfigResourcesRequest::default().with_resource_types(vec![kind as i8]);
        let response = self.any_broker().await?.call(&request).await?;
        check_error(response.error_code, None)?;
        let mut names: Vec<_> = response.config_resources.into_iter().map(|r| r.resource_name.to_string()).collect();
        names.sort();
        Ok(names)
    }

    /// Returns the connection for a config request. Requests about one broker's configs or loggers must go to that
    /// broker, and any broker can handle the rest.
    async fn connection_for(&mut self, resource: &Resource) -> Result<&mut crate::BrokerConnection, ClientError> {
        match (resource.kind, resource.name.parse::<i32>()) {
            (ResourceType::Broker | ResourceType::BrokerLogger, Ok(id)) => self.broker(id).await,
            _ => self.any_broker().await,
        }
    }
}
