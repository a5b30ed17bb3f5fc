//! Handler for OffsetDelete (47), which deletes a group's committed offsets for topics that no member subscribes to.

use std::collections::BTreeMap;

use chronik_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use chronik_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use chronik_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use chronik_protocol::types::PartitionId;

use super::Context;
use crate::kafka::handlers::prelude::*;

define_api! {
    OffsetDeleteRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "DELETE on the group and READ on the topic", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| {
            let topics = comma_separated(r.topics.iter().map(|t| t.name.to_string()));
            [(resource_label("GROUP", &r.group_id), json!({ "topics": topics }))]
        },
        |r, _| [(ALL_RESOURCES, r.error_code)]
    ),
}

async fn handle(cx: &Context<'_>, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    if request.group_id.is_empty() {
        return OffsetDeleteResponse::default().with_error_code(ErrorCode::InvalidGroupId.code());
    }
    let image = cx.broker.controller.image();
    let exists =
        |name: &str, index: PartitionId| image.consumable(name).is_some_and(|metadata| metadata.has_partition(index));
    let mut existing = BTreeMap::new();
    for topic in &request.topics {
        if let Some(metadata) = image.consumable(&topic.name) {
            let indexes = topic.partitions.iter().map(|partition| PartitionId(partition.partition_index));
            let (_, partitions) = existing.entry(topic.name.to_string()).or_insert_with(|| (metadata.id, Vec::new()));
            partitions.extend(indexes.filter(|index| exists(&topic.name, *index)));
        }
    }
    let in_use = match cx.broker.groups.delete_offsets(&request.group_id, cx.origin.arrival.offset, existing).await {
        Ok(in_use) => in_use,
        Err(error) => return OffsetDeleteResponse::default().with_error_code(error.code()),
    };
    let topics = request.topics.into_iter().map(|OffsetDeleteRequestTopic { name, partitions, .. }| {
        let error_for = |index| match exists(&name, index) {
            false => ErrorCode::UnknownTopicOrPartition,
            true if in_use.contains(name.as_str()) => ErrorCode::GroupSubscribedToTopic,
            true => ErrorCode::None,
        };
        let partitions = partitions.into_iter().map(|partition| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error_for(PartitionId(partition.partition_index)).code())
        });
        let partitions: Vec<_> = partitions.collect();
        OffsetDeleteResponseTopic::default().with_name(name).with_partitions(partitions)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

fn guard(mut request: OffsetDeleteRequest, access: &Arc<Access>) -> Guarded<OffsetDeleteRequest> {
    if !access.authorize_group(Operation::Delete, &request.group_id) {
        return Err(OffsetDeleteResponse::default().with_error_code(GROUP_DENIED));
    }
    let denied = take_denied(&mut request.topics, |topic| access.authorize_topic(Operation::Read, &topic.name));
    Ok(Allowed::with(request, |response| {
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(TOPIC_DENIED)
            });
            let partitions: Vec<_> = partitions.collect();
            OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions)
        }));
    }))
}
