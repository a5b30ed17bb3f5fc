//! The `kafka-leader-election` tool, which runs preferred and unclean leader elections.

use std::collections::BTreeSet;
use std::path::PathBuf;

use chronik_client::{ClientError, ElectionType, PartitionResult, TopicPartition};
use chronik_protocol::error::ErrorCode;
use clap::Args as ClapArgs;
use serde_json::Value;

use super::{ConnectionArgs, errors};
use crate::error::CliError;
use crate::input::read_text;
use crate::partition::elect::explain_election_error;
use crate::report::print_line;

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("partitions").required(true)))]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Deprecated: use --command-config
    #[arg(long = "admin.config", value_name = "FILE", conflicts_with = "command_config")]
    admin_config: Option<PathBuf>,
    /// Run this type of election: preferred, or unclean for partitions without a leader, which can lose records
    #[arg(long, value_name = "TYPE", value_parser = parse_election_type)]
    election_type: ElectionType,
    /// Select a partition of this topic
    #[arg(long, group = "partitions", requires = "partition")]
    topic: Option<String>,
    /// Select this partition of --topic
    #[arg(long, conflicts_with_all = ["all_topic_partitions", "path_to_json_file"])]
    partition: Option<i32>,
    /// Select all partitions that need the election
    #[arg(long, group = "partitions")]
    all_topic_partitions: bool,
    /// Select the partitions in this JSON file, in the format {"partitions": [{"topic": "foo", "partition": 1}]}
    #[arg(long, group = "partitions", value_name = "FILE")]
    path_to_json_file: Option<PathBuf>,
}

fn parse_election_type(text: &str) -> Result<ElectionType, String> {
    match text.to_ascii_lowercase().as_str() {
        "preferred" => Ok(ElectionType::Preferred),
        "unclean" => Ok(ElectionType::Unclean),
        _ => Err("expected preferred or unclean".into()),
    }
}

pub async fn run(mut args: Args) -> Result<(), CliError> {
    let partitions = match &args.path_to_json_file {
        Some(path) => Some(parse_partitions(&read_text(path)?)?),
        None => args.topic.zip(args.partition).map(|partition| vec![partition]),
    };
    if args.admin_config.is_some() {
        print_line(
            "Option --admin.config has been deprecated and will be removed in a future version. Use --command-config \
             instead.",
        )?;
        args.connection.command_config = args.admin_config;
    }
    let mut client = args.connection.client()?;
    match client.elect_leaders(args.election_type, partitions.as_deref()).await {
        Ok(results) => print_results(args.election_type, &results),
        Err(error) => {
            match (error.code(), &error) {
                (Some(ErrorCode::ClusterAuthorizationFailed), _) => {
                    print_line("Not authorized to perform leader election")?;
                }
                (Some(ErrorCode::RequestTimedOut), _) | (_, ClientError::Timeout { .. }) => {
                    print_line("Timeout waiting for election results")?;
                }
                _ => {}
            }
            Err(CliError::Failed(errors::text_with_class(&explain_election_error(&mut client, error).await)))
        }
    }
}

fn print_results(election: ElectionType, results: &[PartitionResult]) -> Result<(), CliError> {
    let election = format!("{election:?}").to_uppercase();
    let mut elected = Vec::new();
    let mut not_needed = Vec::new();
    let mut failures = Vec::new();
    for (topic, partition, result) in results {
        let name = format!("{topic}-{partition}");
        match result {
            Ok(()) => elected.push(name),
            Err(e) if e.is(ErrorCode::ElectionNotNeeded) => not_needed.push(name),
            Err(e) => failures.push(format!("{name}: {}", errors::exception(e))),
        }
    }
    if !elected.is_empty() {
        let names = elected.join(", ");
        print_line(&format!("Successfully completed leader election ({election}) for partitions {names}"))?;
    }
    if !not_needed.is_empty() {
        print_line(&format!("Valid replica already elected for partitions {}", not_needed.join(", ")))?;
    }
    for failure in &failures {
        print_line(&format!("Error completing leader election ({election}) for partition: {failure}"))?;
    }
    match failures.len() {
        0 => Ok(()),
        count => Err(CliError::Failed(format!("{count} replica(s) could not be elected"))),
    }
}

fn parse_partitions(text: &str) -> Result<Vec<TopicPartition>, CliError> {
    let invalid = |reason: &str| CliError::Failed(format!("Replica election data {reason}"));
    if text.trim().is_empty() {
        return Err(invalid("is empty"));
    }
    let json: Value = serde_json::from_str(text).map_err(|e| invalid(&format!("is not valid JSON: {e}")))?;
    let entries = json["partitions"].as_array().ok_or_else(|| invalid("is missing \"partitions\" field"))?;
    let mut partitions = BTreeSet::new();
    for entry in entries {
        let index = entry["partition"].as_i64().and_then(|index| i32::try_from(index).ok());
        let Some((topic, index)) = entry["topic"].as_str().zip(index) else {
            return Err(invalid(&format!("has an entry without a topic or a partition: {entry}")));
        };
        if !partitions.insert((topic.to_owned(), index)) {
            return Err(invalid(&format!("contains duplicate partitions: [{topic}-{index}]")));
        }
    }
    Ok(partitions.into_iter().collect())
}
