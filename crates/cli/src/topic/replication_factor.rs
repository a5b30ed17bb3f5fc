//! `chronik topic alter --replication-factor`: gives each partition the requested number of replicas on running nodes.

use std::collections::{BTreeMap, BTreeSet};

use chronik_admin::assignment::Assignment;
use chronik_admin::join;
use chronik_client::{ApiError, Client, ClientError, TopicResult};
use chronik_metadata::balance::{Obstacle, resize};
use chronik_protocol::error::ErrorCode;

use crate::reassignment::start;

/// Starts the reassignments that change the replication factor of each topic in `topics` that has no error yet, and
/// stores any new errors there. The new replicas catch up in the background.
pub async fn change(
    client: &mut Client,
    topics: &mut [TopicResult<()>],
    factor: usize,
    dry_run: bool,
) -> Result<(), ClientError> {
    let mut assignment = Assignment::load(client).await?;
    // Without some sizes, the plan is still valid and only spreads the bytes less evenly.
    assignment.load_sizes(client).await;
    let numbers = assignment.partitions.iter().map(|partition| partition.topic);
    let numbers: BTreeMap<_, _> = assignment.names.iter().map(|(name, _)| name.as_str()).zip(numbers).collect();
    let mut selected = BTreeSet::new();
    for (name, result) in topics.iter_mut().filter(|(_, result)| result.is_ok()) {
        match numbers.get(name.as_str()) {
            Some(number) => selected.extend([*number]),
            None => *result = Err(explain_missing(client, name).await?),
        }
    }
    let plan = resize(&assignment.nodes, &assignment.partitions, &selected, factor);
    let mut errors = BTreeMap::new();
    for (index, obstacle) in &plan.obstacles {
        let (topic, _) = &assignment.names[*index];
        errors.entry(topic.clone()).or_insert_with(|| explain(&assignment, *index, *obstacle, factor));
    }
    if !dry_run {
        errors.extend(start(client, &assignment.targets(&plan), true).await?.into_iter().map(|(key, e)| (key.0, e)));
    }
    for (name, result) in topics {
        if let Some(e) = errors.get(name) {
            *result = Err(e.clone());
        }
    }
    Ok(())
}

/// Returns the error for a topic that has no partition logs, because it does not exist or is a view of the metadata.
async fn explain_missing(client: &mut Client, name: &str) -> Result<ApiError, ClientError> {
    match client.topic(name).await {
        Ok(_) => {
            let message = "the topic is a view of the metadata log, so its replication factor cannot be changed";
            Ok(ApiError::new(ErrorCode::InvalidRequest, message))
        }
        Err(ClientError::Api(e)) => Ok(e),
        Err(e) => Err(e),
    }
}

fn explain(assignment: &Assignment, index: usize, obstacle: Obstacle, factor: usize) -> ApiError {
    let (_, partition) = &assignment.names[index];
    let offline = assignment.offline_replicas(index);
    let (code, mut message) = if obstacle == Obstacle::TooFewNodes {
        let nodes = assignment.partitions[index].replicas.len() - offline.len() + assignment.spare_nodes(index);
        let message =
            format!("the replication factor {factor} is larger than the number of available brokers ({nodes})");
        (ErrorCode::InvalidReplicationFactor, message)
    } else {
        (ErrorCode::LeaderNotAvailable, format!("partition {partition} has no leader from which to copy new replicas"))
    };
    if !offline.is_empty() {
        message += &format!("; the topic has replicas on offline nodes ({})", join(&offline, ", "));
    }
    if obstacle != Obstacle::TooFewNodes || !offline.is_empty() {
        message += "; `chronik cluster status` shows how to repair the topic";
    }
    ApiError::new(code, message)
}
