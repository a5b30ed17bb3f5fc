//! Describes what offline nodes have left missing, and which command repairs it. `chronik cluster status`,
//! `chronik doctor` and the console show these steps.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::{Client, ClientError, Metadata, PartitionInfo};
use chronik_metadata::balance::NodeState;
use chronik_protocol::types::BrokerId;
use tokio::time::timeout;

use crate::assignment::Assignment;
use crate::fenced::{CHECK_FENCED_NODE, running_but_fenced};
use crate::join;
use crate::replicas::partitions;

/// The time after which a health report is printed without repair steps.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of partitions that one step names.
const MAX_NAMED_PARTITIONS: usize = 5;

/// Returns one paragraph for each problem, most urgent first. Returns none if the cluster's state cannot be read,
/// because the caller's own checks report an unreachable cluster.
pub async fn repair_steps(client: &mut Client, metadata: &Metadata) -> Vec<String> {
    let steps = timeout(DIAGNOSIS_TIMEOUT, collect_and_diagnose(client, metadata)).await;
    steps.ok().and_then(Result::ok).unwrap_or_default()
}

async fn collect_and_diagnose(client: &mut Client, metadata: &Metadata) -> Result<Vec<String>, ClientError> {
    let running: BTreeSet<_> = metadata.brokers.iter().map(|broker| broker.id).collect();
    let has_offline_replica = |partition: &PartitionInfo| partition.replicas.iter().any(|id| !running.contains(id));
    let is_degraded = partitions(metadata).any(|(_, p)| p.leader < 0 || has_offline_replica(p));
    if !is_degraded && client.nodes().await?.iter().all(|node| !node.is_fenced) {
        return Ok(Vec::new());
    }
    let assignment = Assignment::load_best_effort(client).await?;
    let fenced = BrokerId::from_integers(&running_but_fenced(client).await?);
    Ok(diagnose(metadata, &assignment, &fenced))
}

/// Returns the steps for a cluster in which the `fenced` nodes are running.
fn diagnose(metadata: &Metadata, assignment: &Assignment, fenced: &[BrokerId]) -> Vec<String> {
    let mut steps: Vec<_> = fenced.iter().map(|id| fenced_node_step(assignment, *id)).collect();
    steps.extend(partition_steps(assignment, fenced));
    let is_copying = |index: &usize| {
        let partition = &assignment.partitions[*index];
        partition.is_reassigning && !partition.isr.is_empty()
    };
    let copying: Vec<_> = (0..assignment.partitions.len()).filter(is_copying).collect();
    if !copying.is_empty() {
        steps.push(format!(
            "Partitions that are being copied to other nodes: {}. To follow their progress, run `chronik partition \
             reassignments --wait 1h`.",
            summarize(assignment, &copying)
        ));
    }
    let hosts: BTreeSet<_> = partitions(metadata).flat_map(|(_, partition)| &partition.replicas).collect();
    let empty = assignment.nodes.iter().filter(|node| node.state == NodeState::Offline && !hosts.contains(&node.id.0));
    let empty: Vec<_> = empty.map(|node| node.id).filter(|id| !fenced.contains(id)).collect();
    if !empty.is_empty() {
        steps.push(format!(
            "Offline nodes without replicas: {}. Start them, or run `chronik node remove {}` if they will not return.",
            join(&empty, ", "),
            join(&empty, " ")
        ));
    }
    steps
}

/// Returns the step for a node that is running but fenced.
fn fenced_node_step(assignment: &Assignment, id: BrokerId) -> String {
    let mut step = format!(
        "Node {id} is running but fenced: {CHECK_FENCED_NODE}. It resumes automatically when the cause is fixed."
    );
    let is_waiting = |index: &usize| {
        let partition = &assignment.partitions[*index];
        partition.isr.is_empty() && partition.replicas.contains(&id)
    };
    let waiting: Vec<_> = (0..assignment.partitions.len()).filter(is_waiting).collect();
    if !waiting.is_empty() {
        step += &format!(" Its partitions that have no leader: {}.", summarize(assignment, &waiting));
    }
    step
}

/// Returns the steps for the partitions that have no leader, or that have an offline replica which is not being
/// replaced. The `fenced` nodes are running, so no step suggests starting them or giving up their records.
fn partition_steps(assignment: &Assignment, fenced: &[BrokerId]) -> Vec<String> {
    let offline_replicas = |index: usize| -> Vec<BrokerId> {
        assignment.offline_replicas(index).into_iter().filter(|id| !fenced.contains(id)).collect()
    };
    let mut leaderless = Vec::new();
    let mut lost = Vec::new();
    let mut degraded = Vec::new();
    for (index, partition) in assignment.partitions.iter().enumerate() {
        if partition.isr.is_empty() && partition.replicas.iter().any(|id| fenced.contains(id)) {
            continue;
        }
        let offline = offline_replicas(index).len();
        if partition.isr.is_empty() && offline == partition.replicas.len() {
            lost.push(index);
        } else if partition.isr.is_empty() {
            leaderless.push(index);
        } else if offline > 0 {
            degraded.push(index);
        }
    }
    let offline_nodes = |partitions: &[usize]| -> BTreeSet<BrokerId> {
        partitions.iter().flat_map(|index| offline_replicas(*index)).collect()
    };
    let mut steps = Vec::new();
    if !leaderless.is_empty() {
        steps.push(format!(
            "Partitions that have a running replica but no leader: {}. If that replica was in sync, the controller \
             elects it within unclean.recovery.timeout.ms (30 seconds by default). Otherwise, start the other replicas \
             with their data. If that data is permanently lost, run `chronik partition elect --unclean` to continue \
             without the records that the running replicas lack.",
            summarize(assignment, &leaderless)
        ));
    }
    if !degraded.is_empty() {
        let shortage = |index: &usize| offline_replicas(*index).len().saturating_sub(assignment.spare_nodes(*index));
        let add_nodes = match degraded.iter().map(shortage).max().unwrap_or(0) {
            0 => String::new(),
            1 => "add 1 node and ".to_owned(),
            count => format!("add {count} nodes and "),
        };
        let nodes = offline_nodes(&degraded);
        steps.push(format!(
            "Partitions with replicas on offline nodes: {}. Start the offline nodes ({}). If a node has lost its data, \
             start it with an empty data directory, its old --node-id and --join. To move the replicas to other nodes \
             instead, {add_nodes}run `chronik node drain {}`.",
            summarize(assignment, &degraded),
            join(&nodes, ", "),
            join(&nodes, " ")
        ));
    }
    if !lost.is_empty() {
        let nodes = offline_nodes(&lost);
        steps.push(format!(
            "Partitions with no running replica: {}. Start the offline nodes ({}) with their data. If that data is \
             permanently lost, delete the topics, or run `chronik node drain {} --accept-data-loss` to continue \
             without the records.",
            summarize(assignment, &lost),
            join(&nodes, ", "),
            join(&nodes, " ")
        ));
    }
    steps
}

/// Formats the number of partitions and the first few names, as in `2 (orders-0, orders-1)`.
fn summarize(assignment: &Assignment, partitions: &[usize]) -> String {
    let name = |index: &usize| format!("{}-{}", assignment.names[*index].0, assignment.names[*index].1);
    let more = (partitions.len() > MAX_NAMED_PARTITIONS).then(|| "...".to_owned());
    format!("{} ({})", partitions.len(), join(partitions.iter().take(MAX_NAMED_PARTITIONS).map(name).chain(more), ", "))
}
