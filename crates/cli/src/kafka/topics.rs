//! The `kafka-topics` tool, which creates, lists, describes, alters and deletes topics.

use chronik_admin::join;
use chronik_admin::replicas::Reassignments;
use chronik_client::{Client, Metadata, NewTopic, PartitionInfo, Resource, TopicInfo};
use chronik_protocol::error::ErrorCode;
use chronik_storage::partition_metadata::encode_id;
use clap::Args as ClapArgs;

use super::{ConnectionArgs, errors, topic_filter};
use crate::common::parse_key_value;
use crate::error::CliError;
use crate::report::print_line;

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("action").required(true)))]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Create a topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// List topics
    #[arg(long, group = "action")]
    list: bool,
    /// Describe topics
    #[arg(long, group = "action")]
    describe: bool,
    /// Increase the partition count of topics
    #[arg(long, group = "action", requires = "topic")]
    alter: bool,
    /// Delete topics
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// Select topics by regular expression, or by a comma-separated list of them. With --create, the name of the new
    /// topic
    #[arg(long)]
    topic: Option<String>,
    /// Select the topic to describe by its ID
    #[arg(long)]
    topic_id: Option<String>,
    /// Set the number of partitions, with --create or --alter
    #[arg(long)]
    partitions: Option<i32>,
    /// Set the replication factor, with --create
    #[arg(long)]
    replication_factor: Option<i16>,
    /// Assign replicas manually, with --create. Separate broker IDs with colons and partitions with commas, as in
    /// 1:2,2:3
    #[arg(long, conflicts_with_all = ["partitions", "replication_factor"])]
    replica_assignment: Option<String>,
    /// Ignored, as it is by Kafka's tool
    #[arg(long = "delete-config", value_name = "KEY", hide = true)]
    deleted_configs: Vec<String>,
    /// Ignored: topic descriptions are not paginated
    #[arg(long)]
    partition_size_limit_per_response: Option<u32>,
    /// Set a topic config, with --create
    #[arg(long = "config", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    configs: Vec<(String, String)>,
    /// Do not fail if the topic does not exist
    #[arg(long)]
    if_exists: bool,
    /// With --create, do not fail if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Exclude internal topics
    #[arg(long)]
    exclude_internal: bool,
    /// With --describe, show only under-replicated partitions
    #[arg(long)]
    under_replicated_partitions: bool,
    /// With --describe, show only partitions without a leader
    #[arg(long)]
    unavailable_partitions: bool,
    /// With --describe, show only partitions whose ISR is smaller than min.insync.replicas
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// With --describe, show only partitions whose ISR size equals min.insync.replicas
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// With --describe, show only topics that have config overrides
    #[arg(long)]
    topics_with_overrides: bool,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    match execute(&args).await {
        Err(failure) if !failure.is_closed_pipe() => {
            print_line(&format!("Error while executing topic command : {}", errors::text(&failure)))?;
            eprintln!("{}", errors::text_with_class(&failure));
            Err(CliError::ItemsFailed(1))
        }
        result => result,
    }
}

async fn execute(args: &Args) -> Result<(), CliError> {
    if !args.create && !args.configs.is_empty() {
        let action = if args.alter { "alter" } else { "given" };
        return Err(CliError::Failed(format!("Option \"[config]\" can't be used with option \"[{action}]\"")));
    }
    let mut client = args.connection.client()?;
    if args.create {
        return create(&mut client, args).await;
    }
    let (moving, metadata) = match args.describe {
        true => Reassignments::with_metadata(&mut client).await?,
        false => (Reassignments::default(), client.metadata(None, false).await?),
    };
    let topics = matching_topics(&metadata, args)?;
    if args.list {
        return topics.iter().try_for_each(|topic| print_line(&topic.name));
    }
    let requested = args.topic.as_ref().or(args.topic_id.as_ref());
    if let (true, Some(name), false) = (topics.is_empty(), requested, args.if_exists) {
        return Err(CliError::Failed(format!("Topic '{name}' does not exist as expected")));
    }
    if args.describe {
        for topic in topics {
            describe(&mut client, args, topic, &moving).await?;
        }
        return Ok(());
    }
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    if args.delete {
        for (_, result) in client.delete_topics(&names).await? {
            result?;
        }
        return Ok(());
    }
    let count = args.partitions.ok_or_else(|| CliError::Failed("Missing required argument \"[partitions]\"".into()))?;
    let new_counts: Vec<(&str, i32)> = names.iter().map(|name| (*name, count)).collect();
    for (_, result) in client.create_partitions(&new_counts, false).await? {
        result?;
    }
    Ok(())
}

/// Returns the topics selected by `--topic`, `--topic-id` and `--exclude-internal`, or all topics if there is no
/// filter.
fn matching_topics<'m>(metadata: &'m Metadata, args: &Args) -> Result<Vec<&'m TopicInfo>, CliError> {
    let filter = args.topic.as_deref().map(topic_filter).transpose()?;
    let is_selected = |topic: &&TopicInfo| {
        let by_name = filter.as_ref().is_none_or(|filter| filter.is_match(&topic.name));
        let by_id = args.topic_id.as_ref().is_none_or(|id| encode_id(topic.id) == *id);
        by_name && by_id && !(args.exclude_internal && topic.internal)
    };
    Ok(metadata.valid_topics().filter(is_selected).collect())
}

async fn create(client: &mut Client, args: &Args) -> Result<(), CliError> {
    let name = args.topic.clone().unwrap_or_default();
    if name.contains(['.', '_']) {
        print_line(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could \
             collide. To avoid issues it is best to use either, but not both.",
        )?;
    }
    let assignments = args.replica_assignment.as_deref().map(parse_assignment).transpose()?.unwrap_or_default();
    let topic = NewTopic {
        name: name.clone(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        assignments,
        configs: args.configs.clone(),
    };
    for (_, result) in client.create_topics(&[topic], false).await? {
        match result {
            Ok(_) => {
                client.wait_for_leaders(&[&name]).await?;
                print_line(&format!("Created topic {name}."))?;
            }
            Err(e) if args.if_not_exists && e.is(ErrorCode::TopicAlreadyExists) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

/// Parses a replica assignment. For example, `1:2,2:3` places partition 0 on brokers 1 and 2, and partition 1 on
/// brokers 2 and 3.
fn parse_assignment(text: &str) -> Result<Vec<Vec<i32>>, CliError> {
    let id = |id: &str| {
        id.trim().parse().map_err(|_| CliError::Failed(format!("Invalid broker ID {id:?} in --replica-assignment")))
    };
    text.split(',').map(|partition| partition.split(':').map(id).collect()).collect()
}

async fn describe(client: &mut Client, args: &Args, topic: &TopicInfo, moving: &Reassignments) -> Result<(), CliError> {
    let configs = client.describe_configs(&Resource::topic(&topic.name), None).await?;
    let min_isr = configs.iter().find(|c| c.name == "min.insync.replicas").and_then(|c| c.value.as_ref()?.parse().ok());
    let overrides: Vec<String> = configs
        .iter()
        .filter(|c| !c.is_default())
        .map(|c| format!("{}={}", c.name, c.value.as_deref().unwrap_or_default()))
        .collect();
    let partition_filters = [
        args.under_replicated_partitions,
        args.unavailable_partitions,
        args.under_min_isr_partitions,
        args.at_min_isr_partitions,
    ];
    let is_filtered = partition_filters.contains(&true);
    if args.topics_with_overrides && !configs.iter().any(|c| c.is_topic_override()) {
        return Ok(());
    }
    if !is_filtered {
        let factor = moving.replication_factor(topic);
        let id = encode_id(topic.id);
        let count = topic.partitions.len();
        print_line(&format!(
            "Topic: {}\tTopicId: {id}\tPartitionCount: {count}\tReplicationFactor: {factor}\tConfigs: {}",
            topic.name,
            overrides.join(",")
        ))?;
    }
    if args.topics_with_overrides {
        return Ok(());
    }
    let min_isr: usize = min_isr.unwrap_or(1);
    let is_selected = |p: &&PartitionInfo| {
        !is_filtered
            || (args.under_replicated_partitions && moving.counts(&topic.name, p).is_under_replicated())
            || (args.unavailable_partitions && p.leader < 0)
            || (args.under_min_isr_partitions && p.isr.len() < min_isr)
            || (args.at_min_isr_partitions && p.isr.len() == min_isr)
    };
    for p in topic.partitions.iter().filter(is_selected) {
        print_line(&partition_line(&topic.name, p))?;
    }
    Ok(())
}

fn partition_line(topic: &str, p: &PartitionInfo) -> String {
    let leader = if p.leader < 0 { "none".to_owned() } else { p.leader.to_string() };
    let index = p.index;
    let replicas = join(&p.replicas, ",");
    let isr = join(&p.isr, ",");
    format!(
        "\tTopic: {topic}\tPartition: {index}\tLeader: {leader}\tReplicas: {replicas}\tIsr: {isr}\tElr: \
         \tLastKnownElr: "
    )
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn parsed(flags: &str) -> Result<Args, clap::Error> {
        let line = format!("kafka-topics.sh --bootstrap-server a:1 {flags}");
        parse(&line.split(' ').map(Into::into).collect::<Vec<_>>())
    }

    #[test]
    fn accepts_kafka_flags() {
        let args = parsed("--create --topic t --partitions=3 --replication-factor 1 --config a=b --config c=d")
            .expect("the flags should parse");
        assert_eq!((args.partitions, args.replication_factor, args.configs.len()), (Some(3), Some(1), 2));
        // A flag can be abbreviated to any unambiguous prefix.
        assert!(parsed("--desc --topic t --under-rep").is_ok());
        assert!(parsed("--describe --topic t --under").is_err());
    }

    #[test]
    fn invalid_flags_are_rejected() {
        for flags in
            ["", "--create", "--list --describe", "--list --nonsense", "--delete", "--create --topic t --partitions x"]
        {
            assert!(parsed(flags.trim()).is_err(), "{flags}");
        }
        assert!(
            parse::<Args>(&["kafka-topics".into(), "--list".into()]).is_err(),
            "--bootstrap-server should be required"
        );
    }

    #[test]
    fn partition_line_and_replica_assignment_match_kafka() {
        let p = PartitionInfo {
            index: 2,
            leader: -1,
            leader_epoch: 0,
            replicas: vec![1, 2],
            isr: vec![1],
            offline: vec![],
        };
        let expect = "\tTopic: t\tPartition: 2\tLeader: none\tReplicas: 1,2\tIsr: 1\tElr: \tLastKnownElr: ";
        assert_eq!(partition_line("t", &p), expect);
        assert_eq!(parse_assignment("1:2,2:3").ok(), Some(vec![vec![1, 2], vec![2, 3]]));
        assert!(parse_assignment("1:x").is_err());
    }
}
