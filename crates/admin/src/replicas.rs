//! Lists the partitions that have replicas, and the nodes' drain settings and log sizes.

use std::collections::BTreeMap;

use chronik_client::{Client, ClientError, ConfigEntry, Metadata, PartitionInfo, Resource, ResourceType, TopicInfo};
use tokio::time::timeout;

use crate::NODE_QUERY_TIMEOUT;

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

/// Returns whether `broker.drain` is set on a node. Apache Kafka does not have that config.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn is_drained(client: &mut Client, id: i32) -> Result<bool, ClientError> {
    let keys = [DRAIN_CONFIG.to_owned()];
    let configs = client.describe_configs(&broker_resource(id), Some(&keys)).await?;
    let is_set = |config: &ConfigEntry| config.name == DRAIN_CONFIG && config.value.as_deref() == Some("true");
    Ok(configs.iter().any(is_set))
}

/// Returns whether a node reports in time that it is drained. The result is for display, and must not place replicas.
pub async fn reports_drained(client: &mut Client, id: i32) -> bool {
    matches!(timeout(NODE_QUERY_TIMEOUT, is_drained(client, id)).await, Ok(Ok(true)))
}

/// Returns the size in bytes of each partition on a node. Returns an empty map if the DescribeLogDirs request fails.
pub async fn log_sizes(client: &mut Client, node: i32) -> BTreeMap<(String, i32), u64> {
    let logs = client.log_dirs(node, None).await.unwrap_or_default().into_iter().flat_map(|dir| dir.replicas);
    logs.map(|log| ((log.topic, log.partition), log.size_bytes)).collect()
}
