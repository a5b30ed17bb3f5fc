//! The `kafka-configs` tool, which describes and alters configs, client quotas and SCRAM credentials.

mod entity;
mod quotas;
mod scram;

use std::path::PathBuf;

use chronik_client::{ApiError, Client, ConfigChange, ConfigEntry, Resource, ResourceType, config_source_name};
use chronik_protocol::error::ErrorCode;
use clap::Args as ClapArgs;

use self::entity::{Entity, EntityArgs};
use super::{ConnectionArgs, errors};
use crate::error::CliError;
use crate::report::print_line;
use crate::settings::load_file;

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("action").required(true)))]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Describe the configs of an entity
    #[arg(long, group = "action")]
    describe: bool,
    /// Alter the configs of an entity
    #[arg(long, group = "action")]
    alter: bool,
    #[command(flatten)]
    entity: EntityArgs,
    /// Set these configs, as `key=value,key=[value,value]`. Enclose values that contain commas in brackets
    #[arg(long, conflicts_with = "add_config_file")]
    add_config: Option<String>,
    /// Set the configs listed in this properties file
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Delete these configs, as key,key
    #[arg(long)]
    delete_config: Option<String>,
    /// Describe all configs, including static and default values
    #[arg(long)]
    all: bool,
}

/// Returns the name that Kafka's tool prints for a resource type.
fn entity_label(kind: ResourceType) -> &'static str {
    match kind {
        ResourceType::Topic => "topic",
        ResourceType::Broker => "broker",
        ResourceType::BrokerLogger => "broker-logger",
        ResourceType::Group => "group",
        ResourceType::ClientMetrics => "client-metric",
    }
}

pub async fn run(args: Args) -> Result<(), CliError> {
    match execute(&args).await {
        Err(failure) if !failure.is_closed_pipe() => {
            let command_line: Vec<_> =
                std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
            eprintln!("Error while executing config command with args '{}'", command_line.join(" "));
            eprintln!("java.util.concurrent.ExecutionException: {}", errors::text_with_class(&failure));
            Err(CliError::ItemsFailed(1))
        }
        result => result,
    }
}

async fn execute(args: &Args) -> Result<(), CliError> {
    let mut client = args.connection.client()?;
    let (kind, name) = match args.entity.entity()? {
        Entity::Quotas(selector) if args.alter => {
            let ConfigEdits { added, deleted } = parse_edits(args)?;
            return quotas::alter(&mut client, &selector, added, deleted).await;
        }
        Entity::Quotas(selector) => return quotas::describe(&mut client, &selector).await,
        Entity::Resource(kind, name) => (kind, name),
    };
    if args.alter {
        let name =
            name.ok_or_else(|| CliError::Failed("At least one entity name must be specified with --alter".into()))?;
        return alter(&mut client, args, kind, name).await;
    }
    let names = match name {
        Some(name) => vec![name],
        None => all_names(&mut client, kind).await?,
    };
    for name in names {
        describe(&mut client, args, &Resource { kind, name }).await?;
    }
    Ok(())
}

async fn all_names(client: &mut Client, kind: ResourceType) -> Result<Vec<String>, CliError> {
    Ok(match kind {
        ResourceType::Topic => {
            client.metadata(None, false).await?.valid_topics().map(|topic| topic.name.clone()).collect()
        }
        ResourceType::Group => client.list_groups().await?.into_iter().map(|group| group.group).collect(),
        ResourceType::ClientMetrics => client.config_resources(kind).await?,
        ResourceType::Broker | ResourceType::BrokerLogger => {
            let metadata = client.metadata(Some(&[]), false).await?;
            let ids = metadata.brokers.iter().map(|broker| broker.id.to_string());
            // The empty name selects the cluster-wide defaults, which exist for brokers but not for broker loggers.
            ids.chain((kind == ResourceType::Broker).then(String::new)).collect()
        }
    })
}

/// Returns the DescribeConfigs source ID of configs that are set dynamically on this resource itself.
fn dynamic_source(resource: &Resource) -> i8 {
    match (resource.kind, resource.name.is_empty()) {
        (ResourceType::Topic, _) => 1,
        (ResourceType::Broker, false) => 2,
        (ResourceType::Broker, true) => 3,
        (ResourceType::BrokerLogger, _) => 6,
        (ResourceType::ClientMetrics, _) => 7,
        (ResourceType::Group, _) => 8,
    }
}

async fn describe(client: &mut Client, args: &Args, resource: &Resource) -> Result<(), CliError> {
    let entries = crate::config::describe_existing(client, resource, None).await?;
    let noun = entity_label(resource.kind);
    let name = &resource.name;
    let source_id = dynamic_source(resource);
    let is_set = entries.iter().any(|entry| entry.source == source_id);
    if resource.kind == ResourceType::Group && !is_set && !client.list_groups().await?.iter().any(|g| g.group == *name)
    {
        return print_line(&format!("The group '{name}' doesn't exist and doesn't have dynamic config."));
    }
    if name.is_empty() {
        print_line(&format!("Default configs for {noun}s in the cluster are:"))?;
    } else {
        print_line(&format!("{} configs for {noun} {name} are:", if args.all { "All" } else { "Dynamic" }))?;
    }
    for entry in entries.iter().filter(|entry| args.all || entry.source == source_id) {
        print_line(&entry_line(entry))?;
    }
    Ok(())
}

fn entry_line(entry: &ConfigEntry) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".into());
    let synonym = |(name, text, source): &(String, Option<String>, i8)| {
        format!("{}:{name}={}", config_source_name(*source), value(text))
    };
    let synonyms = entry.synonyms.iter().map(synonym).collect::<Vec<_>>().join(", ");
    let name = &entry.name;
    let text = value(&entry.value);
    let sensitive = entry.sensitive;
    format!("  {name}={text} sensitive={sensitive} synonyms={{{synonyms}}}")
}

/// The configs to set and delete with `--alter`.
struct ConfigEdits {
    added: Vec<(String, String)>,
    deleted: Vec<String>,
}

fn parse_edits(args: &Args) -> Result<ConfigEdits, CliError> {
    let mut added = args.add_config.as_deref().map(parse_configs).transpose()?.unwrap_or_default();
    if let Some(path) = &args.add_config_file {
        added.extend(load_file(path)?);
    }
    let deleted: Vec<String> =
        args.delete_config.iter().flat_map(|keys| keys.split(',')).map(|key| key.trim().to_owned()).collect();
    if added.is_empty() && deleted.is_empty() {
        return Err(CliError::Failed(
            "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter".into(),
        ));
    }
    Ok(ConfigEdits { added, deleted })
}

async fn alter(client: &mut Client, args: &Args, kind: ResourceType, name: String) -> Result<(), CliError> {
    let ConfigEdits { added, deleted } = parse_edits(args)?;
    let resource = Resource { kind, name };
    if !deleted.is_empty() {
        let entries = crate::config::describe_existing(client, &resource, None).await?;
        let source_id = dynamic_source(&resource);
        check_deletable(&deleted, |key| entries.iter().any(|entry| entry.name == key && entry.source == source_id))?;
    }
    let sets = added.into_iter().map(|(key, value)| ConfigChange::Set(key, value));
    let changes: Vec<ConfigChange> = sets.chain(deleted.into_iter().map(ConfigChange::Delete)).collect();
    client.alter_configs(&resource, &changes, false).await?;
    crate::config::warn_if_ignored(client, &resource, &changes).await;
    let noun = entity_label(resource.kind);
    match resource.name.as_str() {
        "" => print_line(&format!("Completed updating default config for {noun}s in the cluster.")),
        name => print_line(&format!("Completed updating config for {noun} {name}.")),
    }
}

/// Fails unless all of the `keys` to delete are set.
fn check_deletable(keys: &[String], is_set: impl Fn(&str) -> bool) -> Result<(), ApiError> {
    let unknown: Vec<&str> = keys.iter().map(String::as_str).filter(|key| !is_set(key)).collect();
    match unknown.is_empty() {
        true => Ok(()),
        false => Err(ApiError::new(ErrorCode::InvalidConfig, format!("Invalid config(s): {}", unknown.join(",")))),
    }
}

/// Parses a list of configs such as `a=b,c=[d,e]`. Commas inside brackets are part of the value.
fn parse_configs(text: &str) -> Result<Vec<(String, String)>, CliError> {
    let invalid = |part: &str| CliError::Failed(format!("Invalid config: {part:?} must be in the form \"key=val\""));
    let mut configs = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, after) = rest.split_once('=').ok_or_else(|| invalid(rest))?;
        let after = after.trim_start();
        let (value, remainder) = match after.strip_prefix('[') {
            Some(inner) => {
                let (value, remainder) = inner.split_once(']').ok_or_else(|| invalid(rest))?;
                (value, remainder.trim_start().strip_prefix(',').unwrap_or(remainder))
            }
            None => after.split_once(',').unwrap_or((after, "")),
        };
        if key.trim().is_empty() {
            return Err(invalid(rest));
        }
        configs.push((key.trim().to_owned(), value.trim().to_owned()));
        rest = remainder.trim();
    }
    Ok(configs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_are_separated_by_commas_outside_brackets() {
        let parsed = |text: &str| parse_configs(text).ok();
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(parsed("a=1, b=[x,y],c="), Some(vec![pair("a", "1"), pair("b", "x,y"), pair("c", "")]));
        for bad in ["a", "=b", "a=[b", "a=1,b"] {
            assert_eq!(parsed(bad), None, "{bad}");
        }
    }

    #[test]
    fn config_entry_output_matches_kafka() {
        let entry = ConfigEntry {
            name: "cleanup.policy".into(),
            value: Some("compact".into()),
            source: 1,
            read_only: false,
            sensitive: false,
            synonyms: vec![
                ("cleanup.policy".into(), Some("compact".into()), 1),
                ("log.cleanup.policy".into(), Some("delete".into()), 5),
            ],
            documentation: None,
        };
        assert_eq!(
            entry_line(&entry),
            "  cleanup.policy=compact sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:cleanup.policy=compact, \
             DEFAULT_CONFIG:log.cleanup.policy=delete}"
        );
    }
}
