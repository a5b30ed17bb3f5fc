//! The `kafka-log-dirs` tool, which prints the size of every replica in the brokers' log directories.

use std::collections::BTreeSet;

use chronik_admin::join;
use chronik_client::{LogDir, ReplicaLog};
use clap::Args as ClapArgs;
use serde_json::{Value, json};

use super::{ConnectionArgs, errors};
use crate::error::CliError;
use crate::report::print_line;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Describe the log directories
    #[arg(long, required = true)]
    describe: bool,
    /// Query only these brokers [default: all]
    #[arg(long, value_name = "ID,..", default_value = "", hide_default_value = true)]
    broker_list: String,
    /// List only the replicas of these topics [default: all]
    #[arg(long, value_name = "TOPIC,..", default_value = "", hide_default_value = true)]
    topic_list: String,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let parse_id =
        |id: &str| id.parse().map_err(|_| CliError::Failed(format!("Invalid broker ID {id:?} in --broker-list")));
    let requested: BTreeSet<i32> = items(&args.broker_list).map(parse_id).collect::<Result<_, _>>()?;
    let topics: BTreeSet<&str> = items(&args.topic_list).collect();
    let mut client = args.connection.client()?;
    let running: BTreeSet<i32> = client.metadata(Some(&[]), false).await?.brokers.iter().map(|b| b.id).collect();
    if !requested.is_subset(&running) {
        return Err(CliError::Failed(format!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
            join(requested.difference(&running), ","),
            join(&running, ",")
        )));
    }
    let selected = if requested.is_empty() { running } else { requested };
    print_line("Querying brokers for log directories information")?;
    let mut brokers = Vec::new();
    for id in &selected {
        let dirs =
            client.log_dirs(*id, None).await.map_err(|e| CliError::Failed(errors::text_with_class(&e.into())))?;
        let dirs: Vec<_> = dirs.iter().map(|dir| dir_json(dir, &topics)).collect();
        brokers.push(json!({ "broker": id, "logDirs": dirs }));
    }
    print_line(&format!("Received log directory information from brokers {}", join(&selected, ",")))?;
    print_line(&json!({ "brokers": brokers, "version": 1 }).to_string())
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|item| !item.is_empty())
}

/// Converts a log directory to JSON, with the keys in the order in which Kafka's tool prints them.
fn dir_json(dir: &LogDir, topics: &BTreeSet<&str>) -> Value {
    let replica = |log: &ReplicaLog| {
        json!({
            "partition": format!("{}-{}", log.topic, log.partition), "size": log.size_bytes,
            "offsetLag": log.offset_lag, "isFuture": log.is_future,
        })
    };
    let selected = dir.replicas.iter().filter(|log| topics.is_empty() || topics.contains(log.topic.as_str()));
    let partitions: Vec<_> = selected.map(replica).collect();
    json!({ "partitions": partitions, "error": dir.error.as_ref().map(errors::class_name), "logDir": dir.path })
}
