//! Handler for OffsetDelete (47), which deletes a group's committed offsets for topics that no member subscribes to.

use std::collections::BTreeMap;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use chronik_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use chronik_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

use super::Context;

pub(crate) async fn handle(cx: &Context<'_>, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    if request.group_id.is_empty() {
        return OffsetDeleteResponse::default().with_error_code(ErrorCode::InvalidGroupId.code());
    }
    let image = cx.broker.controller.image();
    let exists = |name: &str, index: i32| image.topic(name).is_some_and(|metadata| metadata.partition(index).is_some());
    let mut existing = BTreeMap::new();
    for topic in &request.topics {
        if let Some(metadata) = image.topic(&topic.name) {
            let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
            let (_, partitions) = existing.entry(topic.name.to_string()).or_insert_with(|| (metadata.id, Vec::new()));
            partitions.extend(indexes.filter(|index| exists(&topic.name, *index)));
        }
    }
    let in_use = match cx.broker.groups.delete_offsets(&request.group_id, existing).await {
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
                .with_error_code(error_for(partition.partition_index).code())
        });
        let partitions: Vec<_> = partitions.collect();
        OffsetDeleteResponseTopic::default().with_name(name).with_partitions(partitions)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}
