//! `chronik config describe|set|unset`: manages the dynamic configs of topics, brokers, broker loggers, groups and
//! client metrics subscriptions.

use chronik_client::{Client, ClientError, ConfigChange, ConfigEntry, Resource, ResourceType, config_source_name};
use chronik_config::NO_EFFECT_SUFFIX;
use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Value, json};

use crate::common::{CommonArgs, parse_key_value};
use crate::error::CliError;
use crate::report::{Output, Report};

/// The `chronik config` subcommands that operate on a running cluster.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show a resource's configs and the source of each value
    Describe(Describe),
    /// Set configs of a resource
    Set(Set),
    /// Reset configs of a resource to their defaults
    Unset(Unset),
}

/// The flags that select a config resource. Exactly one is required.
#[derive(Debug, ClapArgs)]
#[group(required = true, multiple = false)]
pub struct ResourceArgs {
    /// Select a topic
    #[arg(long)]
    topic: Option<String>,
    /// Select a broker by ID
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Select the cluster-wide defaults for all brokers
    #[arg(long)]
    all_brokers: bool,
    /// Select the log levels of a broker. Changes last until that broker stops
    #[arg(long, value_name = "ID")]
    broker_logger: Option<i32>,
    /// Select a consumer group
    #[arg(long)]
    group: Option<String>,
    /// Select a client metrics subscription
    #[arg(long, value_name = "NAME")]
    client_metrics: Option<String>,
}

impl ResourceArgs {
    fn resource(&self) -> Resource {
        let broker = self.broker.map(|id| id.to_string());
        let broker_logger = self.broker_logger.map(|id| id.to_string());
        let flags = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Broker, &broker),
            (ResourceType::BrokerLogger, &broker_logger),
            (ResourceType::Group, &self.group),
            (ResourceType::ClientMetrics, &self.client_metrics),
        ];
        let selected = flags.into_iter().find_map(|(kind, name)| Some(Resource { kind, name: name.clone()? }));
        selected.unwrap_or(Resource { kind: ResourceType::Broker, name: String::new() })
    }
}

/// The arguments of `chronik config describe`.
#[derive(Debug, ClapArgs)]
pub struct Describe {
    #[command(flatten)]
    resource: ResourceArgs,
    /// Config keys to show [default: all configs that are not at their default]
    #[arg(value_name = "KEY")]
    keys: Vec<String>,
    /// Include configs that have their default value
    #[arg(short, long)]
    all: bool,
}

/// The arguments of `chronik config set`.
#[derive(Debug, ClapArgs)]
pub struct Set {
    #[command(flatten)]
    resource: ResourceArgs,
    /// Configs to set
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    configs: Vec<(String, String)>,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

/// The arguments of `chronik config unset`.
#[derive(Debug, ClapArgs)]
pub struct Unset {
    #[command(flatten)]
    resource: ResourceArgs,
    /// Config keys to reset
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

/// Runs a `chronik config` subcommand and prints its result.
///
/// # Errors
///
/// Fails if the client settings are invalid, a request fails or is rejected, a requested key does not exist, or the
/// output cannot be written.
pub async fn run(common: &CommonArgs, command: Command) -> Result<(), CliError> {
    let mut client = common.client()?;
    match command {
        Command::Describe(describe) => run_describe(&mut client, common.output, &describe).await,
        Command::Set(set) => {
            let changes: Vec<_> = set.configs.into_iter().map(|(key, value)| ConfigChange::Set(key, value)).collect();
            run_alter(&mut client, common.output, &set.resource.resource(), &changes, set.dry_run).await
        }
        Command::Unset(unset) => {
            let changes: Vec<_> = unset.keys.into_iter().map(ConfigChange::Delete).collect();
            run_alter(&mut client, common.output, &unset.resource.resource(), &changes, unset.dry_run).await
        }
    }
}

/// Describes a resource's configs. For a topic, first checks that it exists, because not every broker reports an error
/// for the configs of an unknown topic.
///
/// # Errors
///
/// Fails if the topic does not exist or a request fails or is rejected.
pub async fn describe_existing(
    client: &mut Client,
    resource: &Resource,
    keys: Option<&[String]>,
) -> Result<Vec<ConfigEntry>, ClientError> {
    if resource.kind == ResourceType::Topic {
        client.topic(&resource.name).await?;
    }
    client.describe_configs(resource, keys).await
}

async fn run_describe(client: &mut Client, output: Output, args: &Describe) -> Result<(), CliError> {
    let resource = args.resource.resource();
    let keys = (!args.keys.is_empty()).then_some(args.keys.as_slice());
    let mut entries = describe_existing(client, &resource, keys).await?;
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    let mut report = Report::new(&["key", "value", "source", "read_only", "sensitive"]);
    let is_visible = |entry: &&ConfigEntry| args.all || keys.is_some() || !entry.is_default();
    for entry in entries.iter().filter(is_visible) {
        let source = json!(config_source_name(entry.source));
        let value = json!(entry.value);
        report.add_row(vec![json!(entry.name), value, source, json!(entry.read_only), json!(entry.sensitive)]);
    }
    for key in args.keys.iter().filter(|key| !entries.iter().any(|entry| entry.name == **key)) {
        report.add_failure(vec![json!(key)], "no such config");
    }
    report.print(output)
}

async fn run_alter(
    client: &mut Client,
    output: Output,
    resource: &Resource,
    changes: &[ConfigChange],
    dry_run: bool,
) -> Result<(), CliError> {
    // The broker applies the changes atomically, so one result covers all keys.
    client.alter_configs(resource, changes, dry_run).await?;
    if !dry_run {
        warn_if_ignored(client, resource, changes).await;
    }
    let mut report = Report::new(&["key", "value", "result"]);
    for change in changes {
        report.add_row(match change {
            ConfigChange::Set(key, value) => change_cells(key, json!(value), dry_run),
            ConfigChange::Delete(key) => change_cells(key, Value::Null, dry_run),
        });
    }
    report.print(output)
}

/// Returns the row of a config or quota that was set to `value`, or unset if that is null.
pub(crate) fn change_cells(key: &str, value: Value, dry_run: bool) -> Vec<Value> {
    let result = if value.is_null() { "unset" } else { "set" };
    vec![json!(key), value, if dry_run { json!(format!("would be {result}")) } else { json!(result) }]
}

/// Prints a warning for each config that was just set but that the broker ignores. The broker marks such configs in
/// their documentation string.
pub async fn warn_if_ignored(client: &mut Client, resource: &Resource, changes: &[ConfigChange]) {
    let set = changes.iter().filter_map(|change| match change {
        ConfigChange::Set(key, _) => Some(key.clone()),
        _ => None,
    });
    let keys: Vec<String> = set.collect();
    if keys.is_empty() {
        return;
    }
    // The change has already succeeded, so a failure to fetch the documentation only suppresses the warning.
    let entries = client.describe_configs(resource, Some(&keys)).await.unwrap_or_default();
    let is_ignored =
        |entry: &&ConfigEntry| entry.documentation.as_ref().is_some_and(|text| text.ends_with(NO_EFFECT_SUFFIX));
    for entry in entries.iter().filter(is_ignored) {
        eprintln!("chronik: warning: {} is set but has no effect on this broker", entry.name);
    }
}
