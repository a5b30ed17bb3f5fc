//! Plans replica reassignments, using the same placement algorithm that the controller uses for new partitions.

use std::collections::BTreeMap;

use chronik_client::{
    Client, ClientError, ConfigEntry, Metadata, PartitionInfo, Reassignment, Resource, ResourceType, TopicInfo,
};
use chronik_metadata::error::PlacementError;
use chronik_metadata::image::BrokerLoad;
use chronik_metadata::placement::{BrokerCandidate, ReplicaPlacer};
use chronik_protocol::messages::DescribeLogDirsRequest;
use chronik_protocol::types::BrokerId;
use tokio::time::timeout;

use crate::common::NODE_QUERY_TIMEOUT;

/// The Chronik-specific broker config that makes the controller move leadership off a broker and assign it no new
/// partitions.
pub const DRAIN_CONFIG: &str = "broker.drain";
/// The topics that are derived from the metadata log. They have no partition logs, so they are excluded from replica
/// counts and reassignments.
const DERIVED_TOPICS: [&str; 3] = ["__meta", "__consumer_offsets", "__transaction_state"];

/// Returns the topics that have partition logs.
pub fn stored_topics(metadata: &Metadata) -> impl Iterator<Item = &TopicInfo> {
    metadata.valid_topics().filter(|topic| !DERIVED_TOPICS.contains(&topic.name.as_str()))
}

/// Returns every partition of the [`stored_topics`] with its topic name.
pub fn partitions(metadata: &Metadata) -> impl Iterator<Item = (&str, &PartitionInfo)> {
    let topics = stored_topics(metadata);
    topics.flat_map(|topic| topic.partitions.iter().map(|partition| (topic.name.as_str(), partition)))
}

/// Returns the config resource of a broker.
pub fn broker_resource(id: i32) -> Resource {
    Resource { kind: ResourceType::Broker, name: id.to_string() }
}

/// Returns whether `broker.drain` is set on a node. Returns `false` if the node does not respond in time or does not
/// have that config.
pub async fn is_drained(client: &mut Client, id: i32) -> bool {
    let keys = [DRAIN_CONFIG.to_owned()];
    let configs = timeout(NODE_QUERY_TIMEOUT, client.describe_configs(&broker_resource(id), Some(&keys))).await;
    let is_set = |config: &ConfigEntry| config.name == DRAIN_CONFIG && config.value.as_deref() == Some("true");
    matches!(configs, Ok(Ok(configs)) if configs.iter().any(is_set))
}

/// Returns each registered node with its replica count, and whether it can accept new replicas.
pub async fn placement_candidates(
    client: &mut Client,
    metadata: &Metadata,
) -> Result<Vec<BrokerCandidate>, ClientError> {
    let mut loads = BTreeMap::<i32, BrokerLoad>::new();
    for (_, partition) in partitions(metadata) {
        for id in &partition.replicas {
            loads.entry(*id).or_default().replicas += 1;
        }
    }
    let mut candidates = Vec::new();
    for node in client.nodes().await? {
        candidates.push(BrokerCandidate {
            id: BrokerId(node.id),
            load: loads.get(&node.id).copied().unwrap_or_default(),
            // A fenced node cannot copy data, so a reassignment to it would not complete.
            is_available: !node.is_fenced && !is_drained(client, node.id).await,
            is_fenced: node.is_fenced,
            rack: node.rack,
        });
    }
    Ok(candidates)
}

/// Returns the size in bytes of each partition on a node. Returns an empty map if the DescribeLogDirs request fails.
pub async fn log_sizes(client: &mut Client, node: i32) -> BTreeMap<(String, i32), u64> {
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let Ok(connection) = client.broker(node).await else { return BTreeMap::new() };
    let Ok(response) = connection.call(&request).await else { return BTreeMap::new() };
    let topics = response.results.into_iter().flat_map(|dir| dir.topics);
    let sizes = topics.flat_map(|topic| {
        let name = topic.name.to_string();
        topic.partitions.into_iter().map(move |partition| {
            ((name.clone(), partition.partition_index), u64::try_from(partition.partition_size).unwrap_or(0))
        })
    });
    sizes.collect()
}

/// A planner that chooses target replicas from the load of each node and the reassignments in progress.
pub struct ReplicaPlanner {
    placement: ReplicaPlacer,
    /// The replicas being removed, for each partition with a reassignment in progress.
    removing: BTreeMap<(String, i32), Vec<i32>>,
}

impl ReplicaPlanner {
    pub async fn load(client: &mut Client, metadata: &Metadata) -> Result<Self, ClientError> {
        let placement = ReplicaPlacer::new(placement_candidates(client, metadata).await?.into_iter());
        let moving = client.reassignments().await?.into_iter();
        let removing = moving.map(|Reassignment { topic, partition, removing, .. }| ((topic, partition), removing));
        Ok(ReplicaPlanner { placement, removing: removing.collect() })
    }

    /// Returns whether a partition has a reassignment in progress.
    pub fn is_reassigning(&self, topic: &str, partition: i32) -> bool {
        self.removing.contains_key(&(topic.to_owned(), partition))
    }

    /// Returns the replicas that a partition will have after any reassignment in progress completes.
    pub fn target(&self, topic: &str, partition: &PartitionInfo) -> Vec<i32> {
        let removing = self.removing.get(&(topic.to_owned(), partition.index));
        let stays = |id: &&i32| removing.is_none_or(|removing| !removing.contains(id));
        partition.replicas.iter().filter(stays).copied().collect()
    }

    /// Returns the target replicas for a new replication factor, with existing replicas first. When shrinking, drops
    /// out-of-sync replicas first, then replicas from the end of the list.
    pub fn resize(
        &mut self,
        topic: &str,
        partition: &PartitionInfo,
        replication_factor: usize,
    ) -> Result<Vec<i32>, PlacementError> {
        let mut kept = self.target(topic, partition);
        while kept.len() > replication_factor {
            let out_of_sync = kept.iter().rposition(|id| !partition.isr.contains(id));
            kept.remove(out_of_sync.unwrap_or(kept.len() - 1));
        }
        self.place(&kept, replication_factor)
    }

    /// Returns the target replicas with `node` replaced by another node. Returns `None` if the partition has no replica
    /// on `node` or is already moving off it.
    pub fn replace_node(
        &mut self,
        topic: &str,
        partition: &PartitionInfo,
        node: i32,
    ) -> Option<Result<Vec<i32>, PlacementError>> {
        let target = self.target(topic, partition);
        let kept: Vec<_> = target.iter().copied().filter(|id| *id != node).collect();
        (kept.len() < target.len()).then(|| self.place(&kept, target.len()))
    }

    fn place(&mut self, kept: &[i32], replication_factor: usize) -> Result<Vec<i32>, PlacementError> {
        let replicas = self.placement.place(&BrokerId::from_integers(kept), replication_factor)?;
        Ok(BrokerId::to_integers(&replicas))
    }
}
