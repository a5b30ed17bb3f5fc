//! `chronik node safe-to-stop`: checks whether the metadata quorum and all partitions stay available without a node.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_admin::NODE_QUERY_TIMEOUT;
use chronik_admin::health::min_insync_replicas;
use chronik_admin::replicas::{Reassignments, stored_topics};
use chronik_client::{Client, QuorumMember};
use chronik_metadata::availability::{MAJORITY_LOST, MAX_SILENCE_MS, StopEffect, keeps_majority};
use chronik_protocol::types::BrokerId;
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::common::parse_duration;
use crate::error::CliError;
use crate::report::{Output, Report, print_line};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct SafeToStop {
    /// ID of the node to check
    #[arg(value_name = "NODE")]
    id: i32,
    /// Repeat the check for up to this duration [default: check once]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0s", hide_default_value = true)]
    wait: Duration,
}

impl SafeToStop {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let started = Instant::now();
        let report = loop {
            match self.check(client).await {
                Ok(report) if report.is_empty() => break report,
                result if started.elapsed() + RETRY_INTERVAL > self.wait => break result?,
                Ok(_) => {}
                Err(_) => client.disconnect(),
            }
            sleep(RETRY_INTERVAL).await;
        };
        if report.is_empty() && output == Output::Table {
            return print_line(&format!("node {} is safe to stop", self.id));
        }
        report.print(output)
    }

    /// Returns one failed row for each consequence of stopping the node.
    async fn check(&self, client: &mut Client) -> Result<Report, CliError> {
        let quorum = super::quorum(client).await?;
        let nodes = client.nodes().await?;
        if nodes.iter().all(|node| node.id != self.id) && quorum.members.iter().all(|member| member.node_id != self.id)
        {
            let id = self.id;
            return Err(CliError::Failed(format!("node {id} does not exist; `chronik node list` shows all nodes")));
        }
        let mut report = Report::new(&["topic", "partition"]);
        let silent = silent_nodes(&quorum.members);
        let is_running = |voter: &QuorumMember| match nodes.iter().find(|node| node.id == voter.node_id) {
            _ if silent.contains(&voter.node_id) => false,
            Some(broker) => !broker.is_fenced,
            None => voter.is_unfenced(),
        };
        let voters = quorum.members.iter().filter(|member| member.is_voter);
        let voters: Vec<_> = voters.map(|voter| (BrokerId(voter.node_id), is_running(voter))).collect();
        if quorum.members.len() > 1 && !keeps_majority(&voters, BrokerId(self.id)) {
            report.add_failure(vec![json!("__meta"), json!(0)], &format!("the cluster {MAJORITY_LOST}"));
        }
        let metadata = client.metadata(None, false).await?;
        let moving = Reassignments::from(client.reassignments().await?);
        // Metadata omits the topics that the user may not describe, but DescribeLogDirs does not.
        let visible: BTreeSet<_> = metadata.valid_topics().map(|topic| &topic.name).collect();
        let dirs = timeout(NODE_QUERY_TIMEOUT, client.log_dirs(self.id, None)).await.ok().and_then(Result::ok);
        if dirs.iter().flatten().flat_map(|dir| &dir.replicas).any(|log| !visible.contains(&log.topic)) {
            let reason = "cannot check all topics on the node; this command needs Describe permission on every topic";
            return Err(CliError::Failed(reason.to_owned()));
        }
        for topic in stored_topics(&metadata) {
            let mut partitions = topic.partitions.iter().filter(|p| p.isr.contains(&self.id)).peekable();
            if partitions.peek().is_none() {
                continue;
            }
            let min_isr = min_insync_replicas(client, &topic.name).await?;
            for partition in partitions {
                let replication_factor = moving.counts(&topic.name, partition).replication_factor();
                let in_sync = partition.isr.iter().filter(|id| **id == self.id || !silent.contains(*id)).count();
                if let Some(effect) = StopEffect::of(in_sync, replication_factor, min_isr) {
                    let cells = vec![json!(topic.name), json!(partition.index)];
                    report.add_failure(cells, &format!("the partition {effect}"));
                }
            }
        }
        Ok(report)
    }
}

/// Returns the nodes from which the active controller has not heard recently. Its own fetch time is the current time.
fn silent_nodes(members: &[QuorumMember]) -> BTreeSet<i32> {
    let now_ms = members.iter().filter_map(|member| member.last_fetch_ms).max().unwrap_or(0);
    let is_silent = |at_ms: i64| now_ms.abs_diff(at_ms) > MAX_SILENCE_MS;
    members.iter().filter(|member| member.last_fetch_ms.is_some_and(is_silent)).map(|member| member.node_id).collect()
}
