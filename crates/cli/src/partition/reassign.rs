//! `chronik partition reassign|reassignments|cancel`: starts, lists and cancels reassignments to explicit replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_admin::assignment::{bytes_to_copy, controller_metadata};
use chronik_client::{Client, Reassignment};
use chronik_protocol::error::ErrorCode;
use clap::Args;
use serde_json::{Value, json};

use crate::common::parse_duration;
use crate::error::CliError;
use crate::reassignment::throttle::{self, ThrottleArg};
use crate::reassignment::{StartArgs, cancel, is_not_reassigning, wait, without};
use crate::report::{Output, Report};
use crate::topic::select_partitions;

#[derive(Debug, Args)]
pub struct Reassign {
    /// Partitions to move. A topic name selects all of its partitions
    #[arg(required = true, value_name = "TOPIC[:PARTITION]")]
    partitions: Vec<String>,
    /// Place the replicas on these nodes, preferred leader first. Their number becomes the replication factor
    #[arg(long, required = true, value_name = "NODE,..", value_delimiter = ',')]
    replicas: Vec<i32>,
    #[command(flatten)]
    start: StartArgs,
}

#[derive(Debug, Args)]
pub struct List {
    #[command(flatten)]
    throttle: ThrottleArg,
    /// Wait up to this duration for all reassignments to complete, and then remove the throttle. Exits with 1 if they
    /// do not complete in time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
}

#[derive(Debug, Args)]
pub struct Cancel {
    /// Partitions whose reassignments to cancel. A topic name selects all of its partitions
    #[arg(required_unless_present = "all", value_name = "TOPIC[:PARTITION]")]
    partitions: Vec<String>,
    /// Cancel all reassignments
    #[arg(long, conflicts_with = "partitions")]
    all: bool,
}

impl Reassign {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let mut seen = BTreeSet::new();
        if let Some(id) = self.replicas.iter().find(|id| !seen.insert(**id)) {
            return Err(CliError::Usage(format!("--replicas lists node {id} more than once")));
        }
        let mut report = Report::new(&["topic", "partition", "replicas", "target", "result"]);
        let selected = select_partitions(client, &self.partitions, &mut report).await?;
        let metadata = controller_metadata(client).await?;
        let running: Vec<_> = metadata.brokers.iter().map(|broker| broker.id).collect();
        let mut targets = Vec::new();
        let mut rows = Vec::new();
        for (topic, index) in selected {
            let name = vec![json!(topic), json!(index)];
            let partitions = metadata.topic(&topic).map_or(&[][..], |topic| &topic.partitions);
            let Ok(position) = partitions.binary_search_by_key(&index, |partition| partition.index) else {
                report.add_api_error(name, &ErrorCode::UnknownTopicOrPartition.into());
                continue;
            };
            let current = &partitions[position].replicas;
            let added = without(&self.replicas, current);
            if let Some(id) = without(&added, &running).first() {
                report
                    .add_failure(name, &format!("node {id} is offline or does not exist, so it cannot copy a replica"));
                continue;
            }
            // The new replica would stay empty, and an unclean election could make it replace the real copy.
            if !added.is_empty() && partitions[position].leader < 0 {
                let reason = "the partition has no leader from which to copy new replicas; `chronik cluster status` \
                              shows how to repair it";
                report.add_failure(name, reason);
                continue;
            }
            rows.push([name, vec![json!(current), json!(self.replicas)]].concat());
            targets.push((topic, index, Some(self.replicas.clone())));
        }
        if !targets.is_empty() {
            let outcomes = self.start.run(client, &targets, true).await?;
            outcomes.into_iter().zip(rows).for_each(|(outcome, cells)| outcome.add_to(&mut report, cells));
        }
        report.print(output)
    }
}

impl List {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        self.throttle.apply(client, &[]).await?;
        let moving = wait(client, None, self.wait.unwrap_or_default()).await?;
        self.throttle.finish(client, self.wait.is_some()).await?;
        let mut report = Report::new(&["topic", "partition", "target", "adding", "removing", "bytes_left"]);
        for (moving, bytes) in moving.iter().zip(bytes_to_copy(client, &moving).await?) {
            let ids = |ids: &[i32]| if ids.is_empty() && output == Output::Table { Value::Null } else { json!(ids) };
            let mut cells = vec![json!(moving.topic), json!(moving.partition)];
            cells.extend([&moving.target(), &moving.adding, &moving.removing].map(|list| ids(list)));
            cells.push(json!(bytes.map(|bytes| bytes.remaining)));
            report.add_row(cells);
        }
        if self.wait.is_some() && !moving.is_empty() {
            let reason = format!("{} reassignments are still in progress", moving.len());
            report.add_failure(vec![json!("all topics")], &reason);
        }
        report.print(output)
    }
}

impl Cancel {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let mut report = Report::new(&["topic", "partition", "result"]);
        let selected = match self.all {
            true => client.reassignments().await?.iter().map(Reassignment::key).collect(),
            false => select_partitions(client, &self.partitions, &mut report).await?,
        };
        let rejected = cancel(client, &selected).await?;
        for key in &selected {
            let result = match rejected.get(key) {
                None => Ok([json!("canceled")]),
                Some(e) if is_not_reassigning(e) => Ok([json!("no reassignment in progress")]),
                Some(e) => Err(e.clone()),
            };
            report.add_result(vec![json!(key.0), json!(key.1)], result);
        }
        throttle::remove_if_idle(client).await?;
        report.print(output)
    }
}
