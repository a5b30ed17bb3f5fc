//! Reads the nodes and partitions of a cluster in the form that [`chronik_metadata::balance`] plans from.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{Client, ClientError, ReassignmentTarget, TopicPartition};
use chronik_metadata::balance::{Node, NodeState, PartitionReplicas, Plan};
use chronik_protocol::types::BrokerId;

use super::controller_metadata;
use super::progress::replica_sizes;
use crate::replicas::{is_drained, reports_drained, stored_topics};

/// The registered nodes and all partitions that have logs. A partition has the same index in each list.
pub struct Assignment {
    pub nodes: Vec<Node>,
    pub partitions: Vec<PartitionReplicas>,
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
        Assignment::load_with(client, is_drained).await
    }

    /// Reads the current assignment like [`Assignment::load`], but a node that does not respond counts as available.
    pub async fn load_best_effort(client: &mut Client) -> Result<Assignment, ClientError> {
        Assignment::load_with(client, async |client: &mut Client, id| Ok(reports_drained(client, id).await)).await
    }

    async fn load_with(
        client: &mut Client,
        is_drained: impl AsyncFn(&mut Client, i32) -> Result<bool, ClientError>,
    ) -> Result<Assignment, ClientError> {
        let mut nodes = Vec::new();
        for node in client.nodes().await? {
            let state = match node.is_fenced {
                true => NodeState::Offline,
                false if is_drained(client, node.id).await? => NodeState::Drained,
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
