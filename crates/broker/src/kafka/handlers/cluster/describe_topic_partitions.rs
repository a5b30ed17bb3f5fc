//! Handler for DescribeTopicPartitions (75, KIP-966), which describes topics in pages using a cursor.

use chronik_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use chronik_protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use chronik_protocol::types::TopicName;

use super::Context;
use super::topic_metadata::TopicDescriber;
use crate::context::topics::{self, ResolvedTopic, is_internal};
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::{operations, wire_name};

define_api! {
    DescribeTopicPartitionsRequest => handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the topic", guard: guard,
    cost: |r, image| if r.topics.is_empty() { image.partition_count() as usize } else { 0 }, audit: None,
}

fn handle(cx: &Context<'_>, request: DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let image = cx.broker.controller.image();
    let max_limit = cx.broker.settings.config().max_request_partition_size_limit;
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(1).clamp(1, max_limit);
    let (from_topic, from_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.to_string(), cursor.partition_index.max(0) as usize),
        None => (String::new(), 0),
    };
    let mut names: Vec<String> = request.topics.iter().map(|t| t.name.to_string()).collect();
    let wants_all_topics = names.is_empty();
    if wants_all_topics {
        // Unauthorized topics are filtered out before paging so that the next cursor cannot reveal one.
        let may_describe = |name: &str| cx.access.is_none_or(|access| access.can_describe_topic(name));
        let is_visible = |name: &&str| **name >= *from_topic && may_describe(name);
        let stored = image.topics().map(|topic| topic.name()).filter(is_visible).take(limit + 1);
        let derived = topics::derived(&image).map(|topic| topic.name()).filter(is_visible);
        names = stored.chain(derived).map(str::to_owned).collect();
    }
    if !wants_all_topics && request.cursor.is_some() && !names.contains(&from_topic) {
        // As in Kafka, the cursor must point to one of the requested topics.
        let topics = names.iter().map(|name| error_topic(name, ErrorCode::InvalidRequest));
        return DescribeTopicPartitionsResponse::default().with_topics(topics.collect()).with_next_cursor(None);
    }
    names.retain(|name| *name >= from_topic);
    names.sort_unstable();
    names.dedup();

    let describer = TopicDescriber::new(&image, cx.broker.controller_id(&image));
    let mut response = DescribeTopicPartitionsResponse::default().with_next_cursor(None);
    let mut remaining = limit;
    for name in names {
        let cursor =
            |index: usize| Cursor::default().with_topic_name(wire_name(&name)).with_partition_index(index as i32);
        if remaining == 0 {
            return response.with_next_cursor(Some(cursor(0)));
        }
        let Ok(topic) = topics::find_by_name(&image, &name) else {
            let is_valid = TopicName::new(name.as_str()).is_ok();
            let error = if is_valid { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::InvalidTopicException };
            response.topics.push(error_topic(&name, error));
            continue;
        };
        let first = if name == from_topic { from_partition } else { 0 };
        let end = topic.partition_count().min(first.saturating_add(remaining));
        remaining -= end.saturating_sub(first);
        response.topics.push(describe(&describer, &topic, first.min(end)..end));
        if end < topic.partition_count() {
            return response.with_next_cursor(Some(cursor(end)));
        }
    }
    response
}

fn error_topic(name: &str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(wire_name(name)))
        .with_topic_authorized_operations(operations::NOT_REQUESTED)
}

fn describe(
    describer: &TopicDescriber<'_>,
    topic: &ResolvedTopic<'_>,
    range: std::ops::Range<usize>,
) -> DescribeTopicPartitionsResponseTopic {
    let partitions = range.map(|index| describe_partition(describer, topic, index));
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(wire_name(topic.name())))
        .with_topic_id(topic.id())
        .with_is_internal(is_internal(topic.name()))
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(operations::on(ResourceType::Topic, true))
}

fn describe_partition(
    describer: &TopicDescriber<'_>,
    topic: &ResolvedTopic<'_>,
    index: usize,
) -> DescribeTopicPartitionsResponsePartition {
    let partition = describer.partition(topic, index);
    let elr = match topic {
        ResolvedTopic::Topic(topic) => topic.partitions()[index].elr().to_vec(),
        ResolvedTopic::Meta | ResolvedTopic::System(_) => Vec::new(),
    };
    DescribeTopicPartitionsResponsePartition::default()
        .with_error_code(partition.error_code)
        .with_partition_index(partition.partition_index)
        .with_leader_id(partition.leader_id)
        .with_leader_epoch(partition.leader_epoch)
        .with_replica_nodes(partition.replica_nodes)
        .with_isr_nodes(partition.isr_nodes)
        .with_offline_replicas(partition.offline_replicas)
        .with_eligible_leader_replicas(Some(elr))
        .with_last_known_elr(Some(Vec::new()))
}

fn guard(mut request: DescribeTopicPartitionsRequest, access: &Arc<Access>) -> Guarded<DescribeTopicPartitionsRequest> {
    let wants_all_topics = request.topics.is_empty();
    let denied = take_denied(&mut request.topics, |topic| access.authorize_topic(Operation::Describe, &topic.name));
    let denied_topics = denied.iter().map(|topic| error_topic(&topic.name, ErrorCode::TopicAuthorizationFailed));
    let denied_topics: Vec<_> = denied_topics.collect();
    if request.topics.is_empty() && !wants_all_topics {
        // Every topic was denied. The request cannot be passed on, because an empty list means all topics.
        return Err(DescribeTopicPartitionsResponse::default().with_topics(denied_topics).with_next_cursor(None));
    }
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        let name = |topic: &DescribeTopicPartitionsResponseTopic| {
            topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default()
        };
        response.topics.retain(|topic| access.can_describe_topic(&name(topic)));
        for topic in &mut response.topics {
            topic.topic_authorized_operations =
                access.authorized_operations(topic.topic_authorized_operations, ResourceType::Topic, &name(topic));
        }
        response.topics.extend(denied_topics);
    }))
}
