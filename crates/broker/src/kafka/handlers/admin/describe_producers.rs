//! Handler for DescribeProducers (61, KIP-664), which reports the idempotent producer state of partitions.
//! Leaders and followers each report the state of their own replica.

use std::collections::{HashMap, HashSet};

use chronik_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use chronik_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use chronik_protocol::types::PartitionId;

use super::Context;
use crate::context::topics::{self, ResolvedTopic};
use crate::kafka::handlers::prelude::*;
use crate::partitions::Partitions;

define_api! {
    DescribeProducersRequest => async handle;
    handled_by: PartitionLeader, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "READ on the topic", guard: guard,
    cost: |_, _| cost::UNBOUNDED, audit: None,
}

async fn handle(cx: &Context<'_>, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let image = cx.broker.controller.image();
    let mut seen = HashMap::<_, HashSet<_>>::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for requested in request.topics {
        let topic = topics::find_by_name(&image, &requested.name).ok();
        // Duplicate partitions are described only once, so that a small request cannot produce a huge response.
        let seen = seen.entry(requested.name.clone()).or_default();
        let mut partitions = Vec::new();
        for index in requested.partition_indexes {
            if !seen.insert(index) {
                continue;
            }
            let response = PartitionResponse::default().with_partition_index(index).with_error_message(None);
            let partition = match topic.as_ref().filter(|topic| topic.has_partition(PartitionId(index))) {
                Some(ResolvedTopic::Meta | ResolvedTopic::System(_)) => {
                    partitions.push(response);
                    continue;
                }
                Some(ResolvedTopic::Topic(topic)) => {
                    cx.broker.partitions.open(topic, PartitionId(index), Partitions::get_serving_replica).await
                }
                None => Err(ErrorCode::UnknownTopicOrPartition),
            };
            partitions.push(match partition {
                Ok(partition) => response.with_active_producers(partition.unlocked().await.with_producers(|all| {
                    let state = |(producer_id, state): (i64, &chronik_storage::producers::ProducerState)| {
                        ProducerState::default()
                            .with_producer_id(producer_id)
                            .with_producer_epoch(state.epoch.into())
                            .with_last_sequence(state.batches.back().map_or(-1, |batch| batch.last_sequence))
                            .with_last_timestamp(state.last_timestamp)
                            .with_coordinator_epoch(state.coordinator_epoch)
                            .with_current_txn_start_offset(state.current_txn_first_offset.0)
                    };
                    all.iter().map(state).collect()
                })),
                Err(error) => response.with_error_code(error.code()),
            });
        }
        topics.push(TopicResponse::default().with_partitions(partitions).with_name(requested.name));
    }
    DescribeProducersResponse::default().with_topics(topics)
}

fn guard(mut request: DescribeProducersRequest, access: &Arc<Access>) -> Guarded<DescribeProducersRequest> {
    let denied = take_denied(&mut request.topics, |topic| access.authorize_topic(Operation::Read, &topic.name));
    Ok(Allowed::with(request, |response| {
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.into_iter().map(|index| {
                let partition = PartitionResponse::default().with_partition_index(index);
                partition.with_error_code(TOPIC_DENIED).with_error_message(None)
            });
            let partitions = partitions.collect();
            TopicResponse::default().with_name(topic.name).with_partitions(partitions)
        }));
    }))
}
