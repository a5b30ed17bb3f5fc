//! Handlers for AlterPartitionReassignments (45) and ListPartitionReassignments (46). See KIP-455.

use chronik_metadata::request::{AlterPartitionReassignments, Reassignment};
use chronik_metadata::{Partition, Topic};
use chronik_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use chronik_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use chronik_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use chronik_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
};
use chronik_protocol::types::{MAX_TOPIC_NAME, PartitionId};
use tracing::info;

use super::Context;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::wire_name;

define_api! {
    AlterPartitionReassignmentsRequest => async alter;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the cluster", guard: cluster_acl!(Alter, with_error_message),
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| r.topics.iter().flat_map(|t| t.partitions.iter().map(|p| {
            let replicas = p.replicas.as_ref().map(|ids| comma_separated(ids.iter().map(|id| id.0.to_string())));
            (partition_label(&t.name, p.partition_index), json!({ "replicas": replicas }))
        })),
        |r, _| r.responses.iter().flat_map(|t| {
            t.partitions.iter().map(|p| (partition_label(&t.name, p.partition_index), p.error_code))
        }).chain([(ALL_RESOURCES, r.error_code)])
    ),
}

async fn alter(cx: &Context<'_>, request: AlterPartitionReassignmentsRequest) -> AlterPartitionReassignmentsResponse {
    let allow_replication_factor_change = request.allow_replication_factor_change;
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(allow_replication_factor_change)
        .with_error_message(None);
    let reassignments = request.topics.iter().flat_map(|topic| {
        // The name is copied for every partition. If it is too long for a topic, a prefix is just as unknown.
        let name: String = topic.name.chars().take(MAX_TOPIC_NAME + 1).collect();
        topic.partitions.iter().map(move |partition| Reassignment {
            topic: name.clone(),
            partition: PartitionId(partition.partition_index),
            replicas: partition.replicas.clone(),
        })
    });
    let alteration =
        AlterPartitionReassignments { partitions: reassignments.collect(), allow_replication_factor_change };
    let mut results = match cx.controller().alter_partition_reassignments(alteration).await {
        Ok(results) => results.into_iter(),
        Err(e) => {
            return response.with_error_code(e.code().code()).with_error_message(Some(text(e.to_string())));
        }
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut results).map(|(requested, result)| {
            let response = ReassignablePartitionResponse::default().with_partition_index(requested.partition_index);
            match result {
                Ok(()) => {
                    let topic = topic.name.as_str();
                    let partition = requested.partition_index;
                    match &requested.replicas {
                        Some(replicas) => {
                            info!(topic, partition, ?replicas, "accepted partition reassignment to the given replicas")
                        }
                        None => info!(topic, partition, "cancelled partition reassignment"),
                    }
                    response.with_error_message(None)
                }
                Err(e) => response.with_error_code(e.code().code()).with_error_message(Some(text(e.to_string()))),
            }
        });
        ReassignableTopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name.clone())
    });
    response.with_responses(topics.collect())
}

define_api! {
    ListPartitionReassignmentsRequest => list;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the cluster", guard: cluster_acl!(Describe, with_error_message),
    cost: |_, image| image.partition_count() as usize, audit: None,
}

/// Lists the ongoing reassignments of the requested partitions, or of all partitions. As in Kafka, unknown partitions
/// are ignored.
fn list(cx: &Context<'_>, request: ListPartitionReassignmentsRequest) -> ListPartitionReassignmentsResponse {
    let image = cx.broker.controller.image();
    let topics: Vec<_> = match &request.topics {
        None => image.topics().filter_map(|topic| ongoing(topic, topic.indexed_partitions())).collect(),
        Some(requested) => {
            let ongoing_of = |requested: &ListPartitionReassignmentsTopics| {
                let topic = image.topic(&requested.name)?;
                let indexes = requested.partition_indexes.iter().copied().map(PartitionId);
                ongoing(topic, indexes.filter_map(|index| Some((index, topic.partition(index)?))))
            };
            requested.iter().filter_map(ongoing_of).collect()
        }
    };
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics)
}

fn ongoing<'a>(
    topic: &Topic,
    partitions: impl Iterator<Item = (PartitionId, &'a Partition)>,
) -> Option<OngoingTopicReassignment> {
    let moving = partitions.filter(|(_, state)| state.is_reassigning());
    let partition = |(index, state): (PartitionId, &Partition)| {
        OngoingPartitionReassignment::default()
            .with_partition_index(index.0)
            .with_replicas(state.replicas().to_vec())
            .with_adding_replicas(state.adding().to_vec())
            .with_removing_replicas(state.removing().to_vec())
    };
    let partitions: Vec<_> = moving.map(partition).collect();
    let named = OngoingTopicReassignment::default().with_name(wire_name(topic.name()));
    (!partitions.is_empty()).then(|| named.with_partitions(partitions))
}
