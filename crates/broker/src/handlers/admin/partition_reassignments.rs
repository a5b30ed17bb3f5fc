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
use chronik_protocol::types::MAX_TOPIC_NAME;
use tracing::info;

use super::Context;
use crate::handlers::prelude::*;
use crate::handlers::{text, wire_ids, wire_name};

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
            partition: partition.partition_index,
            replicas: partition.replicas.as_ref().map(|ids| ids.iter().map(|id| id.0).collect()),
        })
    });
    let alteration =
        AlterPartitionReassignments { partitions: reassignments.collect(), allow_replication_factor_change };
    let mut results = match cx.broker.controller.alter_partition_reassignments(alteration).await {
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
                    let (topic, partition) = (topic.name.as_str(), requested.partition_index);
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
        None => image.topics().filter_map(|topic| ongoing(topic, (0..).zip(topic.partitions()))).collect(),
        Some(requested) => {
            let ongoing_of = |requested: &ListPartitionReassignmentsTopics| {
                let topic = image.topic(&requested.name)?;
                let indexes = requested.partition_indexes.iter().copied();
                ongoing(topic, indexes.filter_map(|index| Some((index, topic.partition(index)?))))
            };
            requested.iter().filter_map(ongoing_of).collect()
        }
    };
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics)
}

fn ongoing<'a>(
    topic: &Topic,
    partitions: impl Iterator<Item = (i32, &'a Partition)>,
) -> Option<OngoingTopicReassignment> {
    let moving = partitions.filter(|(_, state)| state.is_reassigning());
    let partition = |(index, state): (i32, &Partition)| {
        OngoingPartitionReassignment::default()
            .with_partition_index(index)
            .with_replicas(wire_ids(state.replicas()))
            .with_adding_replicas(wire_ids(state.adding()))
            .with_removing_replicas(wire_ids(state.removing()))
    };
    let partitions: Vec<_> = moving.map(partition).collect();
    let named = OngoingTopicReassignment::default().with_name(wire_name(topic.name()));
    (!partitions.is_empty()).then(|| named.with_partitions(partitions))
}
