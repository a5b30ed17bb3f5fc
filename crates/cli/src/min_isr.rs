//! Reads `min.insync.replicas`, and counts the partitions that have fewer in-sync replicas.

use chronik_admin::NODE_QUERY_TIMEOUT;
use chronik_admin::replicas::stored_topics;
use chronik_client::{Client, ClientError, Metadata, PartitionInfo, Resource, ResourceType};
use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use tokio::time::timeout;

/// Returns a topic's `min.insync.replicas`.
pub(crate) async fn min_insync_replicas(client: &mut Client, topic: &str) -> Result<usize, ClientError> {
    let resource = Resource { kind: ResourceType::Topic, name: topic.to_owned() };
    let configs = client.describe_configs(&resource, Some(&[MIN_INSYNC_REPLICAS.to_owned()])).await?;
    let value = configs.iter().find_map(|config| config.value.as_deref()?.trim().parse().ok());
    value.ok_or(ClientError::IncompleteResponse("DescribeConfigs"))
}

/// Counts the partitions that have a leader but reject `acks=all` writes. Omits topics whose configs cannot be read.
pub(crate) async fn count_under_min_isr(client: &mut Client, metadata: &Metadata) -> usize {
    let mut candidates = Vec::new();
    for topic in stored_topics(metadata) {
        if !topic.partitions.iter().any(|p| is_below(p, p.replicas.len())) {
            continue;
        }
        let min_isr = match timeout(NODE_QUERY_TIMEOUT, min_insync_replicas(client, &topic.name)).await {
            Ok(Ok(min_isr)) => min_isr,
            Ok(Err(ClientError::Api(_))) => continue,
            _ => break,
        };
        candidates.extend(topic.partitions.iter().filter(|p| is_below(p, min_isr)).map(|p| (topic, p)));
    }
    if candidates.is_empty() {
        return 0;
    }

    // The minimum is capped at the replication factor, which excludes the replicas that a reassignment is adding.
    let moving = timeout(NODE_QUERY_TIMEOUT, client.reassignments()).await;
    let moving = moving.ok().and_then(Result::ok).unwrap_or_default();
    candidates.retain(|(topic, partition)| {
        let reassignment = moving.iter().find(|r| r.topic == topic.name && r.partition == partition.index);
        let adding = reassignment.map_or(0, |reassignment| reassignment.adding.len());
        is_below(partition, partition.replicas.len().saturating_sub(adding))
    });
    candidates.len()
}

/// Describes the result of [`count_under_min_isr`], or returns `None` if it is 0.
pub(crate) fn rejected_writes(count: usize) -> Option<String> {
    match count {
        0 => None,
        1 => Some("1 partition is below min.insync.replicas and rejects acks=all writes".to_owned()),
        _ => Some(format!("{count} partitions are below min.insync.replicas and reject acks=all writes")),
    }
}

fn is_below(partition: &PartitionInfo, isr_size: usize) -> bool {
    partition.leader >= 0 && partition.isr.len() < isr_size
}
