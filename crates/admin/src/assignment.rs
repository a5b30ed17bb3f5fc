//! Reads the nodes and partitions of a cluster in the form that [`chronik_metadata::balance`] plans from, and
//! measures the progress of reassignments.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{Client, ClientError, Metadata, Reassignment, ReassignmentTarget, TopicPartition};
use chronik_metadata::balance::{Node, NodeState, PartitionReplicas, Plan};
use chronik_protocol::messages::MetadataRequest;
use chronik_protocol::types::BrokerId;

use crate::replicas::{is_drained, partitions, reports_drained, stored_topics};

/// The registered nodes and all partitions that have logs. A partition has the same index in each list.
pub struct Assignment {
    /// The registered nodes.
    pub nodes: Vec<Node>,
    /// The replicas of each partition.
    pub partitions: Vec<PartitionReplicas>,
    /// The topic and index of each partition.
    pub names: Vec<TopicPartition>,
    leaders: Vec<i32>,
}

impl Assignment {
    /// Reads the current assignment. All sizes are 0 until [`Assignment::load_sizes`] is called.
    ///
    /// # Errors
    ///
    /// Also fails if an unfenced node does not report whether it is drained, because a plan could move replicas to it.
    pub async fn load(client: &mut Client) -> Result<Assignment, ClientError> {
        Assignment::load_with(client, false).await
    }

    /// Reads the current assignment like [`Assignment::load`], but a node that does not respond counts as available.
    ///
    /// # Errors
    ///
    /// Fails if a request fails or is rejected.
    pub async fn load_best_effort(client: &mut Client) -> Result<Assignment, ClientError> {
        Assignment::load_with(client, true).await
    }

    async fn load_with(client: &mut Client, is_best_effort: bool) -> Result<Assignment, ClientError> {
        let mut nodes = Vec::new();
        for node in client.nodes().await? {
            let state = match node.is_fenced {
                true => NodeState::Offline,
                false if is_best_effort && reports_drained(client, node.id).await => NodeState::Drained,
                false if !is_best_effort && is_drained(client, node.id).await? => NodeState::Drained,
                false => NodeState::Available,
            };
            nodes.push(Node { id: BrokerId(node.id), rack: node.rack, state });
        }
        // In this order, a reassignment that completes between the two requests still has the right target.
        let reassignments = client.reassignments().await?;
        let metadata = controller_metadata(client).await?;
        let targets: BTreeMap<_, _> = reassignments.iter().map(|moving| (moving.key(), moving.target())).collect();
        let mut assignment = Assignment { nodes, partitions: Vec::new(), names: Vec::new(), leaders: Vec::new() };
        for (number, topic) in stored_topics(&metadata).enumerate() {
            for partition in &topic.partitions {
                let name = (topic.name.clone(), partition.index);
                let target = targets.get(&name);
                assignment.partitions.push(PartitionReplicas {
                    topic: number,
                    replicas: BrokerId::from_integers(target.unwrap_or(&partition.replicas)),
                    // Apache Kafka can keep the last leader in the ISR of an offline partition.
                    isr: if partition.leader < 0 { Vec::new() } else { BrokerId::from_integers(&partition.isr) },
                    is_reassigning: target.is_some(),
                    bytes: 0,
                });
                assignment.names.push(name);
                assignment.leaders.push(partition.leader);
            }
        }
        Ok(assignment)
    }

    /// Sets each partition's size to that of its leader's log. Returns the leaders that did not report their sizes.
    pub async fn load_sizes(&mut self, client: &mut Client) -> Vec<(i32, ClientError)> {
        let mut failures = Vec::new();
        for leader in self.leaders.iter().copied().filter(|leader| *leader >= 0).collect::<BTreeSet<_>>() {
            let led = || (0..self.names.len()).filter(|index| self.leaders[*index] == leader);
            let names: Vec<_> = led().map(|index| self.names[index].clone()).collect();
            match replica_sizes(client, leader, &names).await {
                Ok(sizes) => led().zip(sizes).for_each(|(index, bytes)| self.partitions[index].bytes = bytes),
                Err(e) => failures.push((leader, e)),
            }
        }
        failures
    }

    /// Returns the reassignments that carry out a plan.
    pub fn targets(&self, plan: &Plan) -> Vec<ReassignmentTarget> {
        let target = |(index, replicas): &(usize, Vec<BrokerId>)| {
            let (topic, partition) = self.names[*index].clone();
            (topic, partition, Some(BrokerId::to_integers(replicas)))
        };
        plan.targets.iter().map(target).collect()
    }

    /// Returns the state of a node. A node that is not registered is offline.
    pub fn state(&self, id: BrokerId) -> NodeState {
        self.nodes.iter().find(|node| node.id == id).map_or(NodeState::Offline, |node| node.state)
    }

    /// Returns the offline nodes among a partition's replicas.
    pub fn offline_replicas(&self, index: usize) -> Vec<BrokerId> {
        self.partitions[index].replicas.iter().copied().filter(|id| self.state(*id) == NodeState::Offline).collect()
    }

    /// Returns the number of nodes that could take a new replica of a partition.
    pub fn spare_nodes(&self, index: usize) -> usize {
        let replicas = &self.partitions[index].replicas;
        self.nodes.iter().filter(|node| node.state == NodeState::Available && !replicas.contains(&node.id)).count()
    }
}

/// Fetches the metadata of all topics from the node that also starts and lists reassignments. Another node could still
/// report replicas that a reassignment has already changed.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn controller_metadata(client: &mut Client) -> Result<Metadata, ClientError> {
    Ok(client.call_controller(&MetadataRequest::default().with_topics(None)).await?.into())
}

/// Returns the size in bytes of each partition's replica on a node, or 0 if the node has none.
async fn replica_sizes(client: &mut Client, node: i32, partitions: &[TopicPartition]) -> Result<Vec<u64>, ClientError> {
    let logs = client.log_dirs(node, Some(partitions)).await?.into_iter().flat_map(|dir| dir.replicas);
    let sizes: BTreeMap<_, _> =
        logs.filter(|log| !log.is_future).map(|log| ((log.topic, log.partition), log.size_bytes)).collect();
    Ok(partitions.iter().map(|partition| sizes.get(partition).copied().unwrap_or(0)).collect())
}

/// The bytes that a reassignment copies to its new replicas.
#[derive(Clone, Copy, Debug)]
pub struct CopyBytes {
    /// The size of the leader's log times the number of new replicas.
    pub total: u64,
    /// The part of `total` that the new replicas lack.
    pub remaining: u64,
}

/// Returns the progress of each reassignment, or `None` if the size on the leader is unknown.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn bytes_to_copy(
    client: &mut Client,
    moving: &[Reassignment],
) -> Result<Vec<Option<CopyBytes>>, ClientError> {
    if moving.is_empty() {
        return Ok(Vec::new());
    }
    let metadata = controller_metadata(client).await?;
    let leaders: BTreeMap<_, _> = partitions(&metadata).map(|(topic, p)| ((topic, p.index), p.leader)).collect();
    let leader = |moving: &Reassignment| leaders.get(&(moving.topic.as_str(), moving.partition)).copied();
    let mut sizes = BTreeMap::new();
    for node in metadata.brokers.iter().map(|broker| broker.id) {
        let is_involved =
            |index: &usize| leader(&moving[*index]) == Some(node) || moving[*index].adding.contains(&node);
        let involved: Vec<_> = (0..moving.len()).filter(is_involved).collect();
        let names: Vec<_> = involved.iter().map(|index| moving[*index].key()).collect();
        if !names.is_empty() {
            // A node that does not respond only makes the estimate less accurate.
            let reported = replica_sizes(client, node, &names).await.unwrap_or_default();
            sizes.extend(involved.into_iter().map(|index| (index, node)).zip(reported));
        }
    }
    let remaining = |(index, moving): (usize, &Reassignment)| {
        let total: u64 = *sizes.get(&(index, leader(moving)?))?;
        let lacking = |node: &i32| total.saturating_sub(sizes.get(&(index, *node)).copied().unwrap_or(0));
        let remaining = moving.adding.iter().map(lacking).fold(0, u64::saturating_add);
        Some(CopyBytes { total: total.saturating_mul(moving.adding.len() as u64), remaining })
    };
    Ok(moving.iter().enumerate().map(remaining).collect())
}
