//! Sets and removes the replication throttle of reassignments (KIP-73), in the same configs as Kafka's tool.

use std::collections::{BTreeMap, BTreeSet};

use chronik_admin::assignment::controller_metadata;
use chronik_admin::join;
use chronik_admin::replicas::{partitions, stored_topics};
use chronik_client::{Client, ClientError, ConfigChange, ReassignmentTarget, Resource, ResourceType};
use chronik_protocol::StrBytes;
use chronik_protocol::messages::DescribeConfigsRequest;
use chronik_protocol::messages::describe_configs_request::DescribeConfigsResource;
use clap::Args;

use super::without;

/// The broker configs that limit what a node sends to and fetches for throttled replicas.
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The broker config that limits moves between a node's log directories.
pub const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// The topic configs that list the replicas to which the [`RATES`] apply, in the same order.
const REPLICA_LISTS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// The maximum number of topics in one DescribeConfigs request.
const TOPICS_PER_REQUEST: usize = 1_000;

// The `--throttle` flag. A doc comment would replace the command's description.
#[derive(Debug, Args)]
pub struct ThrottleArg {
    /// Limit what each node sends and fetches for all reassignments to this many bytes per second. The limit must be
    /// well above the partitions' write rate
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(i64).range(1..))]
    throttle: Option<i64>,
}

impl ThrottleArg {
    /// Throttles the reassignments in progress and those to `targets` if the flag was given.
    pub async fn apply(&self, client: &mut Client, targets: &[ReassignmentTarget]) -> Result<(), ClientError> {
        match self.throttle {
            Some(rate) => set(client, rate, targets).await,
            None => Ok(()),
        }
    }

    /// Removes the throttle if the command has set it or `has_waited`, and no reassignment is left. Otherwise, reminds
    /// the user of a throttle that the command has set.
    pub async fn finish(&self, client: &mut Client, has_waited: bool) -> Result<(), ClientError> {
        if (has_waited || self.throttle.is_some()) && !remove_if_idle(client).await? && self.throttle.is_some() {
            eprintln!(
                "chronik: the throttle stays in place; `chronik partition reassignments --wait 1h` removes it when all \
                 reassignments have completed"
            );
        }
        Ok(())
    }
}

/// Limits the reassignments in progress, and those to `targets` that are about to start, to `rate` bytes per second.
pub async fn set(client: &mut Client, rate: i64, targets: &[ReassignmentTarget]) -> Result<(), ClientError> {
    let moving = client.reassignments().await?;
    let metadata = controller_metadata(client).await?;
    let current: BTreeMap<_, _> = partitions(&metadata).map(|(topic, p)| ((topic, p.index), &p.replicas)).collect();
    // Each partition has its sources and its destinations, in the order of `REPLICA_LISTS`.
    let mut moves = BTreeMap::new();
    for moving in &moving {
        let sources = without(&moving.replicas, &moving.adding);
        moves.insert((moving.topic.as_str(), moving.partition), [sources, moving.adding.clone()]);
    }
    for (topic, partition, target) in targets {
        let key = (topic.as_str(), *partition);
        let (Some(replicas), Some(target)) = (current.get(&key), target) else { continue };
        let [sources, destinations] = moves.entry(key).or_insert_with(|| [replicas.to_vec(), Vec::new()]);
        *destinations = without(target, sources);
    }
    let mut topics = BTreeMap::<_, [Vec<String>; 2]>::new();
    let mut nodes = BTreeSet::new();
    for ((topic, partition), sides) in moves.into_iter().filter(|(_, [_, destinations])| !destinations.is_empty()) {
        for (list, ids) in topics.entry(topic).or_default().iter_mut().zip(sides) {
            list.extend(ids.iter().map(|id| format!("{partition}:{id}")));
            nodes.extend(ids);
        }
    }
    for (topic, lists) in topics {
        let change = |(key, list): (&str, Vec<String>)| ConfigChange::Set(key.to_owned(), join(list, ","));
        let changes: Vec<_> = REPLICA_LISTS.into_iter().zip(lists).map(change).collect();
        client.alter_configs(&Resource::topic(topic), &changes, false).await?;
    }
    let changes = RATES.map(|key| ConfigChange::Set(key.to_owned(), rate.to_string()));
    for broker in metadata.brokers.iter().filter(|broker| nodes.contains(&broker.id)) {
        client.alter_configs(&Resource::broker(broker.id), &changes, false).await?;
    }
    Ok(())
}

/// Removes the throttle rates of all nodes.
pub async fn clear_nodes(client: &mut Client) -> Result<(), ClientError> {
    let changes = [RATES[0], RATES[1], LOG_DIR_RATE].map(|key| ConfigChange::Delete(key.to_owned()));
    for node in client.nodes().await? {
        match client.alter_configs(&Resource::broker(node.id), &changes, false).await {
            // Apache Kafka cannot change the configs of an offline broker.
            Err(_) if node.is_fenced => {}
            result => result?,
        }
    }
    Ok(())
}

/// Removes the lists of throttled replicas from a topic.
pub async fn clear_topic(client: &mut Client, topic: &str) -> Result<(), ClientError> {
    let changes = REPLICA_LISTS.map(|key| ConfigChange::Delete(key.to_owned()));
    client.alter_configs(&Resource::topic(topic), &changes, false).await
}

/// Removes the throttle of earlier reassignments, because it would slow down replicas that catch up after an outage.
/// Does nothing and returns `false` while a reassignment is in progress.
pub async fn remove_if_idle(client: &mut Client) -> Result<bool, ClientError> {
    if !client.reassignments().await?.is_empty() {
        return Ok(false);
    }
    let topics = throttled_topics(client).await?;
    if !topics.is_empty() {
        // The topics go last, so that the next call finds them if this one fails.
        clear_nodes(client).await?;
    }
    for topic in topics {
        clear_topic(client, &topic).await?;
    }
    Ok(true)
}

/// Returns the topics that list individual throttled replicas. No tool sets `*`, so that is a deliberate setting.
async fn throttled_topics(client: &mut Client) -> Result<Vec<String>, ClientError> {
    let metadata = controller_metadata(client).await?;
    let resource = |topic: &str| {
        DescribeConfigsResource::default()
            .with_resource_type(ResourceType::Topic as i8)
            .with_resource_name(StrBytes::from_string(topic.to_owned()))
            .with_configuration_keys(Some(REPLICA_LISTS.map(|key| StrBytes::from_string(key.to_owned())).into()))
    };
    let resources: Vec<_> = stored_topics(&metadata).map(|topic| resource(&topic.name)).collect();
    let mut throttled = Vec::new();
    for chunk in resources.chunks(TOPICS_PER_REQUEST) {
        let request = DescribeConfigsRequest::default().with_resources(chunk.to_vec());
        for topic in client.call_controller(&request).await?.results {
            if topic.configs.iter().any(|config| config.value.as_ref().is_some_and(|list| list.contains(':'))) {
                throttled.push(topic.resource_name.to_string());
            }
        }
    }
    Ok(throttled)
}
