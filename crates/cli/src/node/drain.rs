//! `chronik node drain`: moves a node's replicas and leadership to other nodes, and reports anything that cannot be
//! moved.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::{ApiError, Client, ClientError, ConfigChange, Metadata, PartitionInfo};
use chronik_protocol::error::ErrorCode;
use clap::Args;
use indicatif::{HumanBytes, HumanDuration};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::partition_cells;
use crate::common::parse_duration;
use crate::error::CliError;
use crate::replicas::{DRAIN_CONFIG, ReplicaPlanner, broker_resource, log_sizes, partitions};
use crate::report::{Output, Report};

/// How often the command checks the progress of moving the replicas off the node.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A topic name, a partition index, and the error with which the controller rejected that partition's reassignment.
type RejectedReassignment = (String, i32, ApiError);

#[derive(Debug, Args)]
pub struct Drain {
    /// ID of the node to move replicas and partition leadership away from
    #[arg(value_name = "NODE")]
    id: i32,
    /// Return the node to service, and cancel unfinished reassignments away from it
    #[arg(long)]
    undo: bool,
    /// Move only leadership and keep the replicas on the node, for example before a short restart
    #[arg(long, conflicts_with = "undo")]
    keep_replicas: bool,
    /// Wait up to this duration for the drain to complete
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30s")]
    timeout: Duration,
}

impl Drain {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let id = self.id;
        let nodes = client.nodes().await?;
        let Some(node) = nodes.iter().find(|node| node.id == id) else {
            return Err(CliError::Failed(format!("node {id} is not registered in the cluster")));
        };
        let mut report = Report::new(&["node", "topic", "partition", "result"]);
        let change = match self.undo {
            true => ConfigChange::Delete(DRAIN_CONFIG.to_owned()),
            false => ConfigChange::Set(DRAIN_CONFIG.to_owned(), "true".to_owned()),
        };
        // A fenced node cannot be reached to change its config. It also leads no partitions.
        if !node.is_fenced {
            client.alter_configs(&broker_resource(id), &[change], false).await?;
        }
        if self.undo {
            report.add_row(vec![json!(id), Value::Null, Value::Null, json!("returned to service")]);
            for (topic, partition, e) in self.cancel_reassignments(client).await? {
                report.add_api_error(partition_cells(id, &topic, partition), &e);
            }
            return report.print(output);
        }
        let (moving, rejected) =
            if self.keep_replicas { Default::default() } else { self.move_replicas(client).await? };
        let (started, initial_bytes) = (Instant::now(), self.bytes_to_copy(client).await?);
        let deadline = Instant::now() + self.timeout;
        let final_metadata = loop {
            let metadata = client.metadata(None, false).await?;
            if !self.is_in_progress(&metadata, &moving) || Instant::now() > deadline {
                break metadata;
            }
            sleep(POLL_INTERVAL).await;
        };
        let result = if node.is_fenced { "offline" } else { "drained" };
        report.add_row(vec![json!(id), Value::Null, Value::Null, json!(result)]);
        if final_metadata.controller_id == id && final_metadata.brokers.len() > 1 {
            report.mark_unhealthy(
                "the node is still the active controller: check that another voter is online and not drained, then \
                 run the command again",
            );
        }
        self.report_remaining_replicas(&mut report, &final_metadata, &moving, &rejected);
        let moving_count = self
            .hosted_partitions(&final_metadata)
            .filter(|(topic, p)| moving.contains(&((*topic).to_owned(), p.index)))
            .count();
        if moving_count > 0 {
            let bytes = self.bytes_to_copy(client).await?;
            let rate = initial_bytes.saturating_sub(bytes) as f64 / started.elapsed().as_secs_f64();
            let time = Duration::try_from_secs_f64(bytes as f64 / rate).ok().filter(|_| bytes > 0);
            let time = time.map(|time| format!(" (about {} remaining)", HumanDuration(time))).unwrap_or_default();
            let reason = format!(
                "{moving_count} partitions are still being copied to other nodes, and {} of data are left to \
                 copy{time}; run the same command again to keep waiting",
                HumanBytes(bytes)
            );
            report.add_failure(vec![json!(id)], &reason);
        }
        report.print(output)
    }

    /// Cancels the reassignments in progress that remove only this node. Returns the cancellations that the controller
    /// rejected.
    async fn cancel_reassignments(&self, client: &mut Client) -> Result<Vec<RejectedReassignment>, ClientError> {
        let moving =
            client.reassignments().await?.into_iter().filter(|reassignment| reassignment.removing == [self.id]);
        let cancellations: Vec<_> =
            moving.map(|reassignment| (reassignment.topic, reassignment.partition, None)).collect();
        let mut rejected = client.reassign(&cancellations).await?;
        // A reassignment that has completed in the meantime is not an error.
        rejected.retain(|(_, _, e)| !e.is(ErrorCode::NoReassignmentInProgress));
        Ok(rejected)
    }

    /// Returns the number of bytes that the new replicas must still copy to replace this node's replicas.
    async fn bytes_to_copy(&self, client: &mut Client) -> Result<u64, ClientError> {
        let mut moving = client.reassignments().await?;
        moving.retain(|reassignment| reassignment.removing.contains(&self.id));
        if moving.is_empty() {
            return Ok(0);
        }
        let (source_sizes, mut remaining) = (log_sizes(client, self.id).await, 0);
        for node in moving.iter().flat_map(|reassignment| reassignment.adding.clone()).collect::<BTreeSet<_>>() {
            let target_sizes = log_sizes(client, node).await;
            for reassignment in moving.iter().filter(|reassignment| reassignment.adding.contains(&node)) {
                let key = (reassignment.topic.clone(), reassignment.partition);
                let [total, copied] = [&source_sizes, &target_sizes].map(|sizes| sizes.get(&key).copied().unwrap_or(0));
                remaining += total.saturating_sub(copied);
            }
        }
        Ok(remaining)
    }

    fn report_remaining_replicas(
        &self,
        report: &mut Report,
        metadata: &Metadata,
        moving: &BTreeSet<(String, i32)>,
        rejected: &[RejectedReassignment],
    ) {
        let (id, mut follower_count) = (self.id, 0);
        for (topic, partition) in self.hosted_partitions(metadata) {
            let error = rejected.iter().find(|(name, index, _)| name == topic && *index == partition.index);
            let reason = match partition.replicas.len() {
                _ if moving.contains(&(topic.to_owned(), partition.index)) => continue,
                _ if let Some((_, _, e)) = error => {
                    report.add_api_error(partition_cells(id, topic, partition.index), e);
                    continue;
                }
                _ if partition.leader != id => {
                    follower_count += 1;
                    continue;
                }
                1 if self.keep_replicas => {
                    "the partition's only replica is on this node and stays there because of --keep-replicas"
                }
                1 => "the partition's only replica is on this node, and no other node is available to host it",
                _ => {
                    "cannot move leadership because no other replica is in sync; start the nodes that host the other \
                     replicas"
                }
            };
            report.add_failure(partition_cells(id, topic, partition.index), reason);
        }
        if follower_count > 0 && !self.keep_replicas {
            let kept =
                format!("the node keeps {follower_count} follower replicas: no other node is available to host them");
            report.add_row(vec![json!(id), Value::Null, Value::Null, json!(kept)]);
        }
    }

    /// Starts reassigning this node's replicas to other nodes, skipping partitions for which no replacement node is
    /// available. Returns the partitions that are moving, including those that already were, and the rejected
    /// reassignments.
    async fn move_replicas(
        &self,
        client: &mut Client,
    ) -> Result<(BTreeSet<(String, i32)>, Vec<RejectedReassignment>), ClientError> {
        let metadata = client.metadata(None, false).await?;
        let mut planner = ReplicaPlanner::load(client, &metadata).await?;
        let (mut targets, mut moving) = (Vec::new(), BTreeSet::new());
        for (topic, partition) in self.hosted_partitions(&metadata) {
            match planner.replace_node(topic, partition, self.id) {
                Some(Ok(new_replicas)) => targets.push((topic.to_owned(), partition.index, Some(new_replicas))),
                Some(Err(_)) => continue,
                None => {}
            }
            moving.insert((topic.to_owned(), partition.index));
        }
        let rejected = client.reassign(&targets).await?;
        for (topic, partition, _) in &rejected {
            moving.remove(&(topic.clone(), *partition));
        }
        Ok((moving, rejected))
    }

    fn hosted_partitions<'a>(&self, metadata: &'a Metadata) -> impl Iterator<Item = (&'a str, &'a PartitionInfo)> {
        let id = self.id;
        partitions(metadata).filter(move |(_, partition)| partition.replicas.contains(&id))
    }

    /// Returns whether the drain command should keep waiting. It waits while a replica is being moved off the node, or
    /// while the node has a role that another node could take over: active controller, or leader of a replicated
    /// partition.
    fn is_in_progress(&self, metadata: &Metadata, moving: &BTreeSet<(String, i32)>) -> bool {
        let is_controller = metadata.controller_id == self.id && metadata.brokers.len() > 1;
        let is_moving = |topic: &str, partition: &PartitionInfo| moving.contains(&(topic.to_owned(), partition.index));
        let can_move_leader = |partition: &PartitionInfo| partition.leader == self.id && partition.replicas.len() > 1;
        is_controller
            || self
                .hosted_partitions(metadata)
                .any(|(topic, partition)| can_move_leader(partition) || is_moving(topic, partition))
    }
}
