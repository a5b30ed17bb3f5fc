//! `chronik node drain`: moves the replicas and leadership of nodes to other nodes, and reports anything that cannot be
//! moved. For offline nodes, this restores the replication factor.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_admin::assignment::{Assignment, controller_metadata};
use chronik_admin::fenced::{CHECK_FENCED_NODE, running_but_fenced};
use chronik_admin::join;
use chronik_admin::replicas::{DRAIN_CONFIG, is_drained, partitions};
use chronik_client::{
    Client, ClientError, ConfigChange, ElectionType, Metadata, NodeInfo, PartitionInfo, Reassignment, Rejected,
    Resource, TopicPartition,
};
use chronik_metadata::balance::drain;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::BrokerId;
use clap::Args;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::partition_cells;
use crate::common::parse_duration;
use crate::error::CliError;
use crate::reassignment::throttle::ThrottleArg;
use crate::reassignment::{CopyProgress, POLL_INTERVAL, cancel, is_not_reassigning, start, without};
use crate::report::{Output, Report};

#[derive(Debug, Args)]
pub struct Drain {
    /// IDs of the nodes to move replicas and partition leadership away from
    #[arg(required = true, value_name = "NODE")]
    ids: Vec<i32>,
    /// Return the nodes to service, and cancel unfinished reassignments away from them
    #[arg(long, conflicts_with = "throttle")]
    undo: bool,
    /// Move only leadership and keep the replicas on the nodes, for example before a short restart
    #[arg(long, conflicts_with_all = ["undo", "throttle"])]
    keep_replicas: bool,
    /// Also move the partitions that have no leader without these nodes, by an unclean election. Records that only
    /// these nodes have are permanently lost
    #[arg(long, conflicts_with_all = ["undo", "keep_replicas"])]
    accept_data_loss: bool,
    #[command(flatten)]
    throttle: ThrottleArg,
    /// Wait up to this duration for the drain to complete
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30s")]
    timeout: Duration,
}

/// What is left on the drained nodes at one moment.
struct Remaining {
    metadata: Metadata,
    /// The ID of the active controller.
    controller: i32,
    /// The reassignments that remove a replica from one of the nodes.
    moving: Vec<Reassignment>,
}

/// The state of the nodes that explains why replicas remain.
struct Hosts {
    /// The nodes that are running but fenced.
    fenced: Vec<i32>,
    /// The nodes that can receive replicas.
    available: Vec<i32>,
}

/// The results of the requests that a drain has sent so far.
#[derive(Default)]
struct Changes {
    rejected: Rejected,
    /// The partitions that got their leader by an unclean election.
    elected: Vec<TopicPartition>,
}

impl Drain {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let mut nodes = client.nodes().await?;
        if let Some(id) = self.ids.iter().find(|id| nodes.iter().all(|node| node.id != **id)) {
            return Err(CliError::Failed(format!("node {id} is not a registered broker, so it has nothing to drain")));
        }
        nodes.retain(|node| self.ids.contains(&node.id));
        let fenced = running_but_fenced(client).await?;
        if let Some(id) = self.ids.iter().find(|id| self.accept_data_loss && fenced.contains(id)) {
            return Err(CliError::Failed(format!(
                "node {id} is running but fenced, so --accept-data-loss could discard intact records; \
                 {CHECK_FENCED_NODE}. If its data is permanently lost, stop the node and run the command again"
            )));
        }
        let change = [match self.undo {
            true => ConfigChange::Delete(DRAIN_CONFIG.to_owned()),
            false => ConfigChange::Set(DRAIN_CONFIG.to_owned(), "true".to_owned()),
        }];
        // An offline node that only loses its replicas is not marked, so that a new node can take over its ID.
        let is_marked = |node: &NodeInfo| !node.is_fenced || fenced.contains(&node.id) || self.keep_replicas;
        for node in nodes.iter().filter(|node| is_marked(node) || self.undo) {
            client.alter_configs(&Resource::broker(node.id), &change, false).await?;
        }
        let mut report = Report::new(&["node", "topic", "partition", "result"]);
        if self.undo {
            nodes.iter().for_each(|node| report.add_row(node_cells(node.id, "returned to service")));
            self.cancel_reassignments(client, &mut report).await?;
            return report.print(output);
        }
        let mut changes = Changes::default();
        let mut progress = CopyProgress::new();
        let mut remaining = self.move_and_wait(client, &mut changes, &mut progress).await?;
        let hosts = self.hosts(client, &remaining).await?;
        for node in &nodes {
            let result = match is_marked(node) {
                true if hosts.fenced.contains(&node.id) => {
                    &format!("drained; the node is running but fenced: {CHECK_FENCED_NODE}")
                }
                true => "drained",
                false => "offline",
            };
            report.add_row(node_cells(node.id, result));
            if remaining.is_controller(node.id) {
                report.mark_unhealthy(
                    "the node is still the active controller: check that another voter is online and not drained, \
                     then run the command again",
                );
            }
            self.report_remaining_replicas(&mut report, node.id, &remaining, &hosts, &changes.rejected);
        }
        for (topic, partition) in &changes.elected {
            let result = json!("unclean election: records that only the drained nodes had are lost");
            report.add_row(vec![Value::Null, json!(topic), json!(partition), result]);
        }
        let leaderless: BTreeSet<_> = self.leaderless(&remaining).map(|(topic, p)| key(topic, p)).collect();
        remaining.moving.retain(|moving| !leaderless.contains(&moving.key()));
        if !remaining.moving.is_empty() {
            let summary = progress.summary(client, &remaining.moving).await?;
            let node = if let [id] = self.ids[..] { json!(id) } else { json!(self.ids) };
            report.add_failure(vec![node], &format!("{summary}; run the same command again to keep waiting"));
        }
        drop(progress);
        self.throttle.finish(client, !self.keep_replicas).await?;
        report.print(output)
    }

    /// Cancels the reassignments in progress that remove only the drained nodes.
    async fn cancel_reassignments(&self, client: &mut Client, report: &mut Report) -> Result<(), ClientError> {
        let mut moving = client.reassignments().await?;
        moving.retain(|moving| !moving.removing.is_empty() && without(&moving.removing, &self.ids).is_empty());
        let rejected = cancel(client, &moving.iter().map(Reassignment::key).collect::<Vec<_>>()).await?;
        for moving in &moving {
            // A reassignment that has completed in the meantime is not an error.
            if let Some(e) = rejected.get(&moving.key()).filter(|e| !is_not_reassigning(e)) {
                report.add_api_error(partition_cells(moving.removing[0], &moving.topic, moving.partition), e);
            }
        }
        self.throttle.finish(client, !moving.is_empty()).await
    }

    /// Starts the reassignments, and waits until nothing more can leave the nodes or the timeout expires.
    async fn move_and_wait(
        &self,
        client: &mut Client,
        changes: &mut Changes,
        progress: &mut CopyProgress,
    ) -> Result<Remaining, ClientError> {
        let started = Instant::now();
        let mut planned_with_leaderless = usize::MAX;
        loop {
            let mut moving = client.reassignments().await?;
            moving.retain(|moving| !self.keep_replicas && moving.removing.iter().any(|id| self.ids.contains(id)));
            let metadata = controller_metadata(client).await?;
            // With dedicated controllers, the controller ID in Metadata is an arbitrary broker.
            let controller = client.quorum().await.map_or(metadata.controller_id, |quorum| quorum.leader_id);
            let remaining = Remaining { metadata, controller, moving };
            // A partition that gets a leader while the command waits can move too.
            let leaderless = self.leaderless(&remaining).count();
            if !self.keep_replicas && leaderless < planned_with_leaderless {
                planned_with_leaderless = leaderless;
                changes.rejected = self.move_replicas(client).await?;
                continue;
            }
            if !self.is_in_progress(&remaining) || started.elapsed() > self.timeout {
                return Ok(remaining);
            }
            if self.accept_data_loss {
                self.elect_uncleanly(client, &remaining, changes).await?;
            }
            progress.update(client, &remaining.moving).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn move_replicas(&self, client: &mut Client) -> Result<Rejected, ClientError> {
        let mut assignment = Assignment::load(client).await?;
        // Without some sizes, the plan is still valid and only spreads the bytes less evenly.
        assignment.load_sizes(client).await;
        let ids = BrokerId::from_integers(&self.ids);
        let plan = drain(&assignment.nodes, &assignment.partitions, &ids, self.accept_data_loss);
        let targets = assignment.targets(&plan);
        self.throttle.apply(client, &targets).await?;
        start(client, &targets, false).await
    }

    /// Requests an unclean election for each partition whose offline replicas are all on the drained nodes.
    async fn elect_uncleanly(
        &self,
        client: &mut Client,
        remaining: &Remaining,
        changes: &mut Changes,
    ) -> Result<(), ClientError> {
        let is_lost = |p: &PartitionInfo| without(&remaining.offline_replicas(p), &self.ids).is_empty();
        let lost: Vec<_> = self.leaderless(remaining).filter(|(_, p)| is_lost(p)).map(|(t, p)| key(t, p)).collect();
        if lost.is_empty() {
            return Ok(());
        }
        for (topic, partition, result) in client.elect_leaders(ElectionType::Unclean, Some(&lost)).await? {
            match result {
                Ok(()) => changes.elected.push((topic, partition)),
                // The election is possible only after the running replicas have reported their logs.
                Err(e) if e.is(ErrorCode::EligibleLeadersNotAvailable) || e.is(ErrorCode::ElectionNotNeeded) => {}
                Err(e) => changes.rejected.extend([((topic, partition), e)]),
            }
        }
        Ok(())
    }

    /// Reads the state of the nodes. It lists no available node if no replica has to move.
    async fn hosts(&self, client: &mut Client, remaining: &Remaining) -> Result<Hosts, ClientError> {
        let mut hosts = Hosts { fenced: running_but_fenced(client).await?, available: Vec::new() };
        if !self.keep_replicas && self.hosted(remaining).next().is_some() {
            for broker in remaining.metadata.brokers.iter().filter(|broker| !self.ids.contains(&broker.id)) {
                if !is_drained(client, broker.id).await? {
                    hosts.available.push(broker.id);
                }
            }
        }
        Ok(hosts)
    }

    fn report_remaining_replicas(
        &self,
        report: &mut Report,
        id: i32,
        remaining: &Remaining,
        hosts: &Hosts,
        rejected: &Rejected,
    ) {
        let leaving = remaining.moving.iter().filter(|moving| moving.removing.contains(&id));
        let leaving: BTreeSet<_> = leaving.map(Reassignment::key).collect();
        let mut follower_count = 0;
        let mut movable_count = 0;
        for (topic, partition) in partitions(&remaining.metadata).filter(|(_, p)| p.replicas.contains(&id)) {
            let cells = partition_cells(id, topic, partition.index);
            let reason = match partition.replicas.len() {
                _ if let Some(e) = rejected.get(&key(topic, partition)) => {
                    report.add_api_error(cells, e);
                    continue;
                }
                _ if partition.leader < 0 && !self.keep_replicas => {
                    &self.explain_leaderless(remaining, hosts, partition)
                }
                _ if leaving.contains(&key(topic, partition)) => continue,
                _ if !without(&hosts.available, &partition.replicas).is_empty() => {
                    movable_count += 1;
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
                    "cannot move leadership because no other replica is in sync or all are drained; start the nodes \
                     that host the other replicas"
                }
            };
            report.add_failure(cells, reason);
        }
        if movable_count > 0 {
            let reason = format!(
                "the node keeps {movable_count} replicas that another node could host, for example because their \
                 reassignments were canceled; run the command again"
            );
            report.add_failure(vec![json!(id)], &reason);
        }
        if follower_count > 0 && !self.keep_replicas {
            let kept =
                format!("the node keeps {follower_count} follower replicas: no other node is available to host them");
            match remaining.is_running(id) {
                true => report.add_row(node_cells(id, &kept)),
                false => report.add_failure(vec![json!(id)], &format!("{kept}; add a node, and drain again")),
            }
        }
    }

    fn explain_leaderless(&self, remaining: &Remaining, hosts: &Hosts, partition: &PartitionInfo) -> String {
        let offline = remaining.offline_replicas(partition);
        let others = without(&offline, &self.ids);
        let remedy = if let Some(id) = offline.iter().find(|id| hosts.fenced.contains(id)) {
            format!("node {id} is running but fenced: {CHECK_FENCED_NODE}")
        } else if !others.is_empty() {
            format!("start or also drain its other offline nodes ({})", join(others, ", "))
        } else if self.accept_data_loss {
            "no running node could be elected yet; check that a node is available, and run the command again".to_owned()
        } else if offline.len() < partition.replicas.len() {
            "run the command again after unclean.recovery.timeout.ms, and if there is still no leader, add \
             --accept-data-loss to continue with the records of the running replicas"
                .to_owned()
        } else {
            "start one of its nodes, or add --accept-data-loss to continue without its records".to_owned()
        };
        format!("the partition has no leader to copy from; {remedy}")
    }

    fn hosted<'a>(&self, remaining: &'a Remaining) -> impl Iterator<Item = (&'a str, &'a PartitionInfo)> {
        partitions(&remaining.metadata).filter(|(_, p)| p.replicas.iter().any(|id| self.ids.contains(id)))
    }

    fn leaderless<'a>(&self, remaining: &'a Remaining) -> impl Iterator<Item = (&'a str, &'a PartitionInfo)> {
        self.hosted(remaining).filter(|(_, partition)| partition.leader < 0)
    }

    /// Returns whether the command should keep waiting. It waits while a replica is moving off the nodes or could do so
    /// after an election, and while one of them has a role that another node could take over: active controller, or
    /// leader of a replicated partition.
    fn is_in_progress(&self, remaining: &Remaining) -> bool {
        let can_move_leader = |p: &PartitionInfo| self.ids.contains(&p.leader) && p.replicas.len() > 1;
        let may_get_leader = |p: &PartitionInfo| remaining.offline_replicas(p).len() < p.replicas.len();
        !remaining.moving.is_empty()
            || self.ids.iter().any(|id| remaining.is_controller(*id))
            || self.hosted(remaining).any(|(_, partition)| can_move_leader(partition))
            || !self.keep_replicas && self.leaderless(remaining).any(|(_, partition)| may_get_leader(partition))
    }
}

impl Remaining {
    fn is_controller(&self, id: i32) -> bool {
        self.controller == id && self.metadata.brokers.len() > 1
    }

    fn is_running(&self, id: i32) -> bool {
        self.metadata.brokers.iter().any(|broker| broker.id == id)
    }

    fn offline_replicas(&self, partition: &PartitionInfo) -> Vec<i32> {
        partition.replicas.iter().copied().filter(|id| !self.is_running(*id)).collect()
    }
}

fn key(topic: &str, partition: &PartitionInfo) -> TopicPartition {
    (topic.to_owned(), partition.index)
}

fn node_cells(id: i32, result: &str) -> Vec<Value> {
    vec![json!(id), Value::Null, Value::Null, json!(result)]
}
