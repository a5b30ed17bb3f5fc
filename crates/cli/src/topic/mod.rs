//! `chronik topic`: creates, restores, lists, describes, alters and deletes topics, shows their offsets, and deletes
//! records.

mod offsets;
mod replication_factor;
mod sizes;

use std::collections::BTreeMap;

use chronik_admin::replicas::Reassignments;
use chronik_client::{
    ApiError, Client, ClientError, ConfigChange, Metadata, NewTopic, PartitionInfo, Reassignment, Resource, TopicInfo,
    TopicPartition, TopicResult,
};
use chronik_protocol::error::ErrorCode;
use chronik_storage::partition_metadata::encode_id;
use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Map, Value, json};

use self::sizes::ReplicaSizes;
use crate::common::{Subcommands, parse_key_value};
use crate::error::CliError;
use crate::report::{Output, Report, format_size, print_json, print_line};

/// A Chronik-specific config key for CreateTopics. It restores a topic whose partition data is still on disk but which
/// is missing from the cluster metadata. Its value is the ID of the topic to restore, and may be empty if only one such
/// topic has the requested name.
const STRAY_TOPIC_ID: &str = "stray.topic.id";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create topics
    Create(Create),
    /// Restore topics that are missing from the cluster metadata, using the partition data left on disk (stray
    /// partitions)
    Restore(Restore),
    /// List topics and their sizes on disk
    List(List),
    /// Show the partitions, sizes and config overrides of topics
    Describe(Describe),
    /// Add partitions to topics, or change their replication factor or configs
    Alter(Alter),
    /// Delete topics
    Delete(Delete),
    /// Show the start and end offsets of each partition, or the offset at a given time
    Offsets(offsets::Offsets),
    /// Delete the oldest records of partitions
    Trim(offsets::Trim),
}

#[derive(Debug, ClapArgs)]
pub struct Create {
    /// Topics to create
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// Create this many partitions [default: the broker's num.partitions]
    #[arg(short, long)]
    partitions: Option<i32>,
    /// Create this many replicas of each partition [default: the broker's default.replication.factor; if that is unset,
    /// 3 or the number of brokers, whichever is lower]
    #[arg(short, long)]
    replication_factor: Option<i16>,
    /// Set a topic config. Can be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    configs: Vec<(String, String)>,
    /// Skip topics that already exist
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating the topics
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, ClapArgs)]
pub struct Restore {
    /// Topics to restore
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// Restore the topic with this ID, if the data directory has leftover (stray) partitions of several topics with the
    /// same name. Run `chronik storage info` to list the IDs
    #[arg(long, default_value = "", hide_default_value = true)]
    id: String,
    /// Set a config on the restored topic. Restoring recovers the topic's records but not the configs that it had
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    configs: Vec<(String, String)>,
    /// Validate the request without restoring the topics
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, ClapArgs)]
pub struct List {
    /// Include internal topics
    #[arg(long)]
    internal: bool,
}

#[derive(Debug, ClapArgs)]
pub struct Describe {
    /// Topics to describe [default: all non-internal topics]
    #[arg(value_name = "TOPIC")]
    names: Vec<String>,
}

#[derive(Debug, ClapArgs)]
pub struct Alter {
    /// Topics to alter
    #[arg(required_unless_present = "all", value_name = "TOPIC")]
    names: Vec<String>,
    /// Alter all non-internal topics
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// Increase the partition count to this total
    #[arg(short, long)]
    partitions: Option<i32>,
    /// Change the replication factor, and replace the replicas on offline nodes. New replicas join the ISR after they
    /// catch up
    #[arg(short, long, value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Set a topic config. Can be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    configs: Vec<(String, String)>,
    /// Reset a topic config to its default. Can be repeated
    #[arg(long = "delete-config", value_name = "KEY")]
    delete_configs: Vec<String>,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, ClapArgs)]
pub struct Delete {
    /// Topics to delete
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// Do not fail if a topic does not exist
    #[arg(long)]
    if_exists: bool,
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    let output = args.common.output;
    match args.command {
        Command::Create(create) => run_create(&mut client, output, create, "created").await,
        Command::Restore(restore) => run_create(&mut client, output, restore.into(), "restored").await,
        Command::List(list) => run_list(&mut client, output, &list).await,
        Command::Describe(describe) => run_describe(&mut client, output, &describe).await,
        Command::Alter(alter) => run_alter(&mut client, output, alter).await,
        Command::Delete(delete) => run_delete(&mut client, output, &delete).await,
        Command::Offsets(offsets) => offsets.run(&mut client, output).await,
        Command::Trim(trim) => trim.run(&mut client, output).await,
    }
}

impl From<Restore> for Create {
    /// Converts the arguments of `topic restore` into a topic creation. Its `stray.topic.id` config makes the broker
    /// reuse the partition data left on disk by a topic that is missing from the metadata.
    fn from(restore: Restore) -> Self {
        let Restore { names, id, mut configs, dry_run } = restore;
        configs.push((STRAY_TOPIC_ID.to_owned(), id));
        Create { names, partitions: None, replication_factor: None, configs, if_not_exists: false, dry_run }
    }
}

async fn run_create(client: &mut Client, output: Output, args: Create, status: &str) -> Result<(), CliError> {
    let new = |name: &String| NewTopic {
        name: name.clone(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        assignments: Vec::new(),
        configs: args.configs.clone(),
    };
    let topics: Vec<NewTopic> = args.names.iter().map(new).collect();
    let mut report = Report::new(&["topic", "partitions", "replication_factor", "result"]);
    let status = if args.dry_run { format!("would be {status}") } else { status.to_owned() };
    let results = client.create_topics(&topics, args.dry_run).await?;
    if !args.dry_run {
        let created = results.iter().filter(|(_, result)| result.is_ok()).map(|(name, _)| name.as_str());
        // The topics exist even if the wait fails, so a retry would not succeed.
        let _ = client.wait_for_leaders(&created.collect::<Vec<_>>()).await;
    }
    for (name, result) in results {
        let cells = match result {
            Ok((count, factor)) => {
                Ok([non_negative_or_null(count), non_negative_or_null(factor.into()), json!(status)])
            }
            Err(e) if args.if_not_exists && e.is(ErrorCode::TopicAlreadyExists) => {
                Ok([Value::Null, Value::Null, json!("exists")])
            }
            Err(e) => Err(e),
        };
        report.add_result(vec![json!(name)], cells);
    }
    report.print(output)
}

fn non_negative_or_null(number: i32) -> Value {
    if number >= 0 { json!(number) } else { Value::Null }
}

async fn run_list(client: &mut Client, output: Output, args: &List) -> Result<(), CliError> {
    let mut metadata = client.metadata(None, false).await?;
    metadata.topics.retain(|(_, topic)| topic.as_ref().is_ok_and(|topic| args.internal || !topic.internal));
    let (sizes, reassignments) = query_replicas(client, &metadata).await;
    let columns = &["topic", "partitions", "replication_factor", "internal", "size_bytes", "disk_usage_bytes"];
    let mut report = Report::new(columns).with_size_units();
    for topic in metadata.valid_topics() {
        let factor = reassignments.replication_factor(topic);
        let mut cells = vec![json!(topic.name), json!(topic.partitions.len()), json!(factor), json!(topic.internal)];
        cells.extend([json!(sizes.topic(topic)), json!(sizes.disk_usage(topic))]);
        report.add_row(cells);
    }
    report.print(output)
}

/// Fetches metadata for the named topics, or for all non-internal topics if `names` is empty.
async fn fetch_metadata(client: &mut Client, names: &[String]) -> Result<Metadata, ClientError> {
    let requested: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut metadata = client.metadata((!requested.is_empty()).then_some(&requested), false).await?;
    if names.is_empty() {
        metadata.topics.retain(|(_, topic)| topic.as_ref().is_ok_and(|topic| !topic.internal));
    }
    Ok(metadata)
}

async fn run_describe(client: &mut Client, output: Output, args: &Describe) -> Result<(), CliError> {
    let metadata = fetch_metadata(client, &args.names).await?;
    let mut failures = Report::new(&["topic"]);
    let mut documents = Vec::new();
    let mut configs = BTreeMap::new();
    for topic in metadata.valid_topics() {
        let overrides = client.describe_configs(&Resource::topic(&topic.name), None).await?.into_iter();
        let overrides = overrides.filter(|c| c.is_topic_override()).map(|c| (c.name, json!(c.value)));
        configs.insert(&topic.name, overrides.collect::<Map<_, _>>());
    }
    let (sizes, reassignments) = query_replicas(client, &metadata).await;
    for (name, topic) in &metadata.topics {
        match topic {
            Ok(topic) => {
                let overrides = configs.remove(name).unwrap_or_default();
                if output == Output::Table {
                    describe_table(topic, &overrides, &reassignments, &sizes)?;
                }
                documents.push(describe_json(topic, overrides, &reassignments, &sizes));
            }
            Err(e) => {
                failures.add_api_error(vec![json!(name)], e);
                documents.push(failures.json().as_array().and_then(|a| a.last().cloned()).unwrap_or_default());
            }
        }
    }
    if output == Output::Json {
        print_json(&Value::Array(documents))?;
        return failures.result();
    }
    if failures.is_empty() { Ok(()) } else { failures.print(output) }
}

/// Returns the sizes and the reassignments, as far as the brokers and the controller report them in time.
async fn query_replicas(client: &mut Client, metadata: &Metadata) -> (ReplicaSizes, Reassignments) {
    let sizes = ReplicaSizes::query(client, metadata);
    let (sizes, reassignments) = tokio::join!(sizes, Reassignments::list(client));
    (sizes, reassignments.unwrap_or_default())
}

/// Returns the replicas being added to and removed from a partition. Both lists are empty if it is not being
/// reassigned.
fn adding_and_removing(change: Option<&Reassignment>) -> [&[i32]; 2] {
    change.map_or([&[], &[]], |change| [&change.adding, &change.removing])
}

fn describe_table(
    topic: &TopicInfo,
    configs: &Map<String, Value>,
    reassignments: &Reassignments,
    sizes: &ReplicaSizes,
) -> Result<(), CliError> {
    let configs = configs.iter().map(|(key, value)| format!("{key}={}", crate::report::format_cell(value)));
    let configs = configs.collect::<Vec<_>>().join(",");
    let configs = if configs.is_empty() { "-".to_owned() } else { configs };
    let id = encode_id(topic.id);
    let [size, disk_usage] = [sizes.topic(topic), sizes.disk_usage(topic)].map(format_size);
    print_line(&format!("{}  id {id}  size {size}  disk usage {disk_usage}  configs {configs}", topic.name))?;
    let columns = &["partition", "leader", "epoch", "replicas", "isr", "offline", "adding", "removing", "size_bytes"];
    let mut report = Report::new(columns).with_size_units();
    for p in &topic.partitions {
        let [leader, epoch] = [p.leader, p.leader_epoch].map(non_negative_or_null);
        let lists = [&p.replicas, &p.isr].map(|ids| json!(ids));
        let [adding, removing] = adding_and_removing(reassignments.of(&topic.name, p));
        let optional_lists = [&p.offline, adding, removing].map(none_if_empty);
        let cells = [json!(p.index), leader, epoch].into_iter().chain(lists).chain(optional_lists);
        report.add_row(cells.chain([json!(sizes.partition(topic, p))]).collect());
    }
    report.print(Output::Table)?;
    print_line("")
}

fn none_if_empty(ids: &[i32]) -> Value {
    if ids.is_empty() { Value::Null } else { json!(ids) }
}

fn describe_json(
    topic: &TopicInfo,
    configs: Map<String, Value>,
    reassignments: &Reassignments,
    sizes: &ReplicaSizes,
) -> Value {
    let partition = |p: &PartitionInfo| {
        let [adding, removing] = adding_and_removing(reassignments.of(&topic.name, p));
        json!({
            "partition": p.index, "leader": p.leader, "leader_epoch": p.leader_epoch,
            "replicas": p.replicas, "isr": p.isr, "offline": p.offline,
            "adding": adding, "removing": removing,
            "size_bytes": sizes.partition(topic, p), "replica_bytes": sizes.replicas(topic, p),
        })
    };
    json!({
        "topic": topic.name, "topic_id": encode_id(topic.id), "internal": topic.internal, "configs": configs,
        "size_bytes": sizes.topic(topic), "disk_usage_bytes": sizes.disk_usage(topic),
        "partitions": topic.partitions.iter().map(partition).collect::<Vec<_>>(), "error": null,
    })
}

async fn run_alter(client: &mut Client, output: Output, args: Alter) -> Result<(), CliError> {
    let has_configs = !args.configs.is_empty() || !args.delete_configs.is_empty();
    let steps = [has_configs, args.partitions.is_some(), args.replication_factor.is_some()];
    let step_count = steps.into_iter().filter(|is_requested| *is_requested).count();
    if step_count == 0 {
        let flags = "--partitions, --replication-factor, --config or --delete-config";
        return Err(CliError::Usage(format!("nothing to alter: pass {flags}")));
    }
    let names = match args.all {
        true => fetch_metadata(client, &[]).await?.valid_topics().map(|topic| topic.name.clone()).collect(),
        false => args.names.clone(),
    };
    let mut results: Vec<TopicResult<()>> = names.into_iter().map(|name| (name, Ok(()))).collect();
    // Each step is a separate request, so a topic is changed only if all of its steps are valid.
    if step_count > 1 && !args.dry_run {
        args.apply(client, &mut results, true).await?;
    }
    args.apply(client, &mut results, args.dry_run).await?;

    let mut report = Report::new(&["topic", "result"]);
    let status = if args.dry_run { "would be altered" } else { "altered" };
    for (name, altered) in results {
        report.add_result(vec![json!(name)], altered.map(|()| [json!(status)]));
    }
    report.print(output)
}

impl Alter {
    /// Alters each of the `topics` that has no error yet, and stores any new errors there.
    async fn apply(&self, client: &mut Client, topics: &mut [TopicResult<()>], dry_run: bool) -> Result<(), CliError> {
        for (name, result) in topics.iter_mut().filter(|(_, result)| result.is_ok()) {
            match self.alter_configs_and_partitions(client, name, dry_run).await {
                Err(ClientError::Api(e)) => *result = Err(e),
                other => other?,
            }
        }
        if let Some(factor) = self.replication_factor {
            replication_factor::change(client, topics, factor.into(), dry_run).await?;
        }
        Ok(())
    }

    async fn alter_configs_and_partitions(
        &self,
        client: &mut Client,
        name: &str,
        dry_run: bool,
    ) -> Result<(), ClientError> {
        let sets = self.configs.iter().map(|(key, value)| ConfigChange::Set(key.clone(), value.clone()));
        let changes: Vec<_> = sets.chain(self.delete_configs.iter().cloned().map(ConfigChange::Delete)).collect();
        if !changes.is_empty() {
            client.alter_configs(&Resource::topic(name), &changes, dry_run).await?;
        }
        // Partitions are added last because that step cannot be undone. An interrupted command may have added them.
        if let Some(count) = self.partitions
            && usize::try_from(count) != Ok(client.topic(name).await?.partitions.len())
        {
            for (_, result) in client.create_partitions(&[(name, count)], dry_run).await? {
                result?;
            }
        }
        Ok(())
    }
}

async fn run_delete(client: &mut Client, output: Output, args: &Delete) -> Result<(), CliError> {
    let names: Vec<&str> = args.names.iter().map(String::as_str).collect();
    let mut report = Report::new(&["topic", "result"]);
    for (name, result) in client.delete_topics(&names).await? {
        match result {
            Ok(()) => report.add_row(vec![json!(name), json!("deleted")]),
            Err(e) if args.if_exists && e.is(ErrorCode::UnknownTopicOrPartition) => {
                report.add_row(vec![json!(name), json!("does not exist")]);
            }
            Err(e) => report.add_api_error(vec![json!(name)], &e),
        }
    }
    report.print(output)
}

/// Returns the partitions of [`resolve_partitions`], and adds the topics whose lookup failed to `report`.
pub async fn select_partitions(
    client: &mut Client,
    names: &[String],
    report: &mut Report,
) -> Result<Vec<TopicPartition>, CliError> {
    let (selected, failed) = resolve_partitions(client, names).await?;
    failed.iter().for_each(|(topic, e)| report.add_api_error(vec![json!(topic)], e));
    Ok(selected)
}

/// Expands `TOPIC` and `TOPIC:PARTITION` arguments into sorted, distinct partitions. If `names` is empty, selects all
/// non-internal topics. The second list contains the topics whose lookup failed, each with its error.
pub async fn resolve_partitions(
    client: &mut Client,
    names: &[String],
) -> Result<(Vec<(String, i32)>, Vec<(String, ApiError)>), CliError> {
    let mut selectors = Vec::new();
    for name in names {
        selectors.push(match name.split_once(':') {
            Some((topic, partition)) => {
                let partition: i32 = partition.parse().map_err(|_| {
                    CliError::Usage(format!("invalid partition in {name}: expected TOPIC or TOPIC:PARTITION"))
                })?;
                (topic.to_owned(), Some(partition))
            }
            None => (name.clone(), None),
        });
    }
    let mut topics: Vec<String> = selectors.iter().map(|(topic, _)| topic.clone()).collect();
    topics.dedup();
    let metadata = fetch_metadata(client, &topics).await?;
    if names.is_empty() {
        selectors = metadata.valid_topics().map(|topic| (topic.name.clone(), None)).collect();
    }
    let mut resolved = Vec::new();
    let mut failed = Vec::new();
    for (topic, partition) in selectors {
        match (metadata.topic(&topic), partition) {
            (Ok(info), None) => resolved.extend(info.partitions.iter().map(|p| (topic.clone(), p.index))),
            (Ok(_), Some(partition)) => resolved.push((topic, partition)),
            (Err(e), _) => failed.push((topic, e)),
        }
    }
    resolved.sort();
    resolved.dedup();
    Ok((resolved, failed))
}
