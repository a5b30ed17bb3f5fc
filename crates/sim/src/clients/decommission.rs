//! An operator that removes a node from the cluster permanently while faults are injected.

use std::time::Duration;

use chronik_metadata::record::QuorumMember;
use chronik_metadata::{Image, Topic};
use chronik_protocol::StrBytes;
use chronik_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use chronik_protocol::messages::{AlterPartitionReassignmentsRequest, TopicName, UnregisterBrokerRequest};
use chronik_protocol::types::BrokerId;
use tokio::time::sleep;

use super::{Client, RunContext, configs, host_of};
use crate::cluster::node_id;

/// Drains the node, moves its replicas to other nodes, stops it and unregisters it. The operator also tries to
/// unregister the node before stopping it, which succeeds if a fault has got it fenced.
pub async fn remove_node(run: RunContext, node: usize) {
    let id = node_id(node);
    let mut was_emptied = false;
    sleep(Duration::from_millis(run.below(run.until_ms / 2))).await;
    loop {
        let image = run.checker.lock().newest_image().unwrap_or_default();
        let is_stopped = run.history.lock().stops_leaving_node;
        let is_member = image.broker(id).is_some() || image.quorum().any(|member| member.node_id() == id);
        if was_emptied && !is_member {
            run.history.lock().stops_leaving_node = true;
            if is_stopped {
                return run.trace.note(format_args!("{} removed node {id}", run.name));
            }
        } else if !is_stopped && !image.is_drained(id) {
            let mut client = Client::new(&run.only(&host_of(id)));
            let name = id.to_string();
            configs::set(&mut client, (configs::BROKER_RESOURCE, &name), "broker.drain", "true".to_owned()).await;
        } else if image.load(id).replicas > 0 {
            let topics = image.topics().filter_map(|topic| reassignment(&image, topic, id)).collect();
            Client::new(&run).call(&AlterPartitionReassignmentsRequest::default().with_topics(topics), 0).await;
        } else {
            was_emptied = true;
            let voters = || image.quorum().filter(|member| member.role == QuorumMember::VOTER);
            let is_dispensable = voters().count() >= 3 || voters().all(|voter| voter.node_id() != id);
            if is_dispensable && run.below(if run.is_over() { 1 } else { 20 }) == 0 {
                run.history.lock().stops_leaving_node = true;
            }
            Client::new(&run).call(&UnregisterBrokerRequest::default().with_broker_id(id), 0).await;
        }
        sleep(Duration::from_millis(100 + run.below(200))).await;
    }
}

/// Returns the reassignments that replace the replicas of `topic` on broker `leaving`, or `None` if there are none.
fn reassignment(image: &Image, topic: &Topic, leaving: BrokerId) -> Option<ReassignableTopic> {
    let partitions = (0..).zip(topic.partitions()).filter_map(|(index, partition)| {
        let mut target: Vec<_> = partition.target_replicas().collect();
        let position = target.iter().position(|id| *id == leaving)?;
        target[position] = image.brokers().map(|broker| broker.id).find(|id| !target.contains(id))?;
        Some(ReassignablePartition::default().with_partition_index(index).with_replicas(Some(target)))
    });
    let name = TopicName(StrBytes::from_string(topic.name().to_owned()));
    let partitions = Vec::from_iter(partitions);
    (!partitions.is_empty()).then(|| ReassignableTopic::default().with_name(name).with_partitions(partitions))
}
