//! Lists the partitions that have replicas, their reassignments, and the nodes' drain settings.

use std::collections::BTreeMap;

use chronik_client::{Client, ClientError, Metadata, PartitionInfo, Reassignment, Resource, TopicInfo, TopicPartition};
use chronik_metadata::availability::ReplicaCounts;
use tokio::time::timeout;

use crate::NODE_QUERY_TIMEOUT;

/// The Chronik-specific broker config that makes the controller move leadership off a broker and assign it no new
/// partitions.
pub const DRAIN_CONFIG: &str = "broker.drain";
/// The topics that are derived from the metadata log. They have no partition logs, so they are excluded from replica
/// counts and reassignments.
const DERIVED_TOPICS: [&str; 3] = ["__meta", "__consumer_offsets", "__transaction_state"];

/// The reassignments in progress. Metadata responses do not distinguish a new replica from one that is out of sync.
#[derive(Default)]
pub struct Reassignments(BTreeMap<TopicPartition, Reassignment>);

impl From<Vec<Reassignment>> for Reassignments {
    fn from(listed: Vec<Reassignment>) -> Self {
        Reassignments(listed.into_iter().map(|moving| (moving.key(), moving)).collect())
    }
}

impl Reassignments {
    /// Lists the reassignments, or returns `None` if the controller does not respond in time or denies the request.
    pub async fn list(client: &mut Client) -> Option<Self> {
        timeout(NODE_QUERY_TIMEOUT, client.reassignments()).await.ok()?.ok().map(Self::from)
    }

    /// Fetches the metadata of all topics, and the reassignments if they can be listed. They are listed before and
    /// after the metadata, because one can start or complete between two requests.
    ///
    /// # Errors
    ///
    /// Fails if the Metadata request fails.
    pub async fn with_metadata(client: &mut Client) -> Result<(Self, Metadata), ClientError> {
        let mut listed = Self::list(client).await;
        let metadata = client.metadata(None, false).await?;
        if let Some(listed) = &mut listed {
            listed.0.extend(Self::list(client).await.unwrap_or_default().0);
        }
        Ok((listed.unwrap_or_default(), metadata))
    }

    /// Returns a partition's reassignment, unless the partition's replicas are from before or after it.
    pub fn of(&self, topic: &str, partition: &PartitionInfo) -> Option<&Reassignment> {
        let moving = self.0.get(&(topic.to_owned(), partition.index))?;
        moving.replicas.iter().all(|id| partition.replicas.contains(id)).then_some(moving)
    }

    /// Returns the sizes of a partition's replica lists.
    pub fn counts(&self, topic: &str, partition: &PartitionInfo) -> ReplicaCounts {
        let adding = self.of(topic, partition).map_or(0, |moving| moving.adding.len());
        ReplicaCounts { replicas: partition.replicas.len(), adding, in_sync: partition.isr.len() }
    }

    /// Returns the replication factor of a topic, which is that of its first partition.
    pub fn replication_factor(&self, topic: &TopicInfo) -> usize {
        topic.partitions.first().map_or(0, |partition| self.counts(&topic.name, partition).replication_factor())
    }
}

/// Returns the topics that have partition logs.
pub fn stored_topics(metadata: &Metadata) -> impl Iterator<Item = &TopicInfo> {
    metadata.valid_topics().filter(|topic| !DERIVED_TOPICS.contains(&topic.name.as_str()))
}

/// Returns every partition of the [`stored_topics`] with its topic name.
pub fn partitions(metadata: &Metadata) -> impl Iterator<Item = (&str, &PartitionInfo)> {
    let topics = stored_topics(metadata);
    topics.flat_map(|topic| topic.partitions.iter().map(|partition| (topic.name.as_str(), partition)))
}

/// Returns whether `broker.drain` is set on a node. Apache Kafka does not have that config.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn is_drained(client: &mut Client, id: i32) -> Result<bool, ClientError> {
    Ok(client.config_value::<bool>(&Resource::broker(id), DRAIN_CONFIG).await? == Some(true))
}

/// Returns whether a node reports in time that it is drained. The result is for display, and must not place replicas.
pub async fn reports_drained(client: &mut Client, id: i32) -> bool {
    matches!(timeout(NODE_QUERY_TIMEOUT, is_drained(client, id)).await, Ok(Ok(true)))
}
