//! Metadata (3): brokers, topics, partitions and their leaders; creates a topic that is asked for when that is allowed.

use std::collections::BTreeSet;

use chronik_metadata::{Image, Partition, Topic};
use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use chronik_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse};
use chronik_protocol::types::TopicName;

use super::Context;
use super::all_topics::{AllTopics, Answer};
use super::auto_create::AutoCreator;
use crate::handlers::{operations, text, wire_ids, wire_name};
use crate::topics;

/// Version 0 has no null: its empty list asks for all. Said as later versions do, before topics that are refused are taken out.
pub(crate) fn say_all(request: &mut MetadataRequest, version: i16) {
    if version == 0 && request.topics.as_ref().is_some_and(Vec::is_empty) {
        request.topics = None;
    }
}

pub(crate) async fn handle<'a>(cx: &Context<'a>, request: MetadataRequest) -> Answer<'a> {
    let operations = operations::on_topic(request.include_topic_authorized_operations);
    let topics = match request.topics.as_deref() {
        None => Vec::new(),
        Some(asked) => {
            // Versions before 4 cannot say that they do not want the topic.
            let may_create = cx.version() < 4 || request.allow_auto_topic_creation;
            named(cx, asked, may_create, operations).await
        }
    };
    let is_about_all = request.topics.is_none();
    let image = cx.broker.controller.image();
    let brokers = cx.broker.advertised.brokers(&image, cx.origin).into_iter().map(|node| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(node.id))
            .with_host(text(node.host))
            .with_port(node.port.into())
            .with_rack(node.rack.map(text))
    });
    let response = MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(text(&cx.broker.identity.cluster_id)))
        .with_controller_id(cx.broker.controller_id(&image))
        .with_topics(topics)
        .with_cluster_authorized_operations(operations::on_cluster(request.include_cluster_authorized_operations));
    let all = is_about_all.then_some(AllTopics { image, operations, last: &cx.broker.all_topics });
    Answer { response, all }
}

pub(super) fn all(image: &Image, controller: BrokerId, operations: i32) -> Vec<MetadataResponseTopic> {
    let down = down(image);
    let mut topics: Vec<_> = image.topics().map(|topic| describe(topic, &down, operations)).collect();
    topics.push(meta_topic(image, controller, operations));
    topics
}

async fn named(
    cx: &Context<'_>,
    asked: &[MetadataRequestTopic],
    may_create: bool,
    operations: i32,
) -> Vec<MetadataResponseTopic> {
    let named = asked.iter().map(|topic| match &topic.name {
        // Java clients give an empty name with an id.
        Some(name) if !(name.is_empty() && cx.version() >= 12 && !topic.topic_id.is_nil()) => (Some(name), Uuid::nil()),
        _ => (None, topic.topic_id),
    });
    let (mut seen, mut answers) = (BTreeSet::new(), Vec::new());
    let mut creator = (may_create && cx.broker.settings.config().auto_create_topics_enable).then(AutoCreator::default);
    // As Kafka: however often a topic is named, it is described once.
    for (name, id) in named.filter(|topic| seen.insert(*topic)) {
        answers.push(match name {
            Some(name) => by_name(cx, name, creator.as_mut(), operations).await,
            // Topics by id came with version 12; before, a null name is a mistake (KIP-516).
            None if cx.version() < 12 => nameless(),
            None => by_id(cx, id, operations),
        });
    }
    answers
}

async fn by_name(
    cx: &Context<'_>,
    name: &str,
    creator: Option<&mut AutoCreator>,
    operations: i32,
) -> MetadataResponseTopic {
    let image = cx.broker.controller.image();
    if name == topics::META {
        return meta_topic(&image, cx.broker.controller_id(&image), operations);
    }
    if let Some(topic) = image.topic(name) {
        return describe(topic, &down(&image), operations);
    }
    let error = if TopicName::new(name).is_err() {
        ErrorCode::InvalidTopicException
    } else if let Some(creator) = creator {
        match creator.create(cx, name).await {
            Ok(()) => {
                let image = cx.broker.controller.image();
                match image.topic(name) {
                    Some(topic) => return describe(topic, &down(&image), operations),
                    // Deleted again in between.
                    None => ErrorCode::UnknownTopicOrPartition,
                }
            }
            Err(error) => error,
        }
    } else {
        ErrorCode::UnknownTopicOrPartition
    };
    MetadataResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(wire_name(name)))
        .with_topic_authorized_operations(operations::NONE_ASKED)
}

fn nameless() -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(ErrorCode::InvalidRequest.code())
        .with_name(Some(wire_name("")))
        .with_topic_authorized_operations(operations::NONE_ASKED)
}

fn by_id(cx: &Context<'_>, id: Uuid, operations: i32) -> MetadataResponseTopic {
    let image = cx.broker.controller.image();
    match image.topic_by_id(id) {
        _ if id == topics::META_ID => meta_topic(&image, cx.broker.controller_id(&image), operations),
        Some(topic) => describe(topic, &down(&image), operations),
        None => MetadataResponseTopic::default()
            .with_error_code(ErrorCode::UnknownTopicId.code())
            .with_name(None)
            .with_topic_id(id)
            .with_topic_authorized_operations(operations::NONE_ASKED),
    }
}

/// The brokers whose replicas are offline.
pub(super) fn down(image: &Image) -> Vec<i32> {
    image.brokers().filter(|broker| broker.fenced).map(|broker| broker.id).collect()
}

pub(super) fn offline_replicas(partition: &Partition, down: &[i32]) -> Vec<BrokerId> {
    partition.replicas().iter().filter(|id| down.contains(id)).map(|id| BrokerId(*id)).collect()
}

fn describe(topic: &Topic, down: &[i32], operations: i32) -> MetadataResponseTopic {
    let partitions = topic.partitions().iter().enumerate().map(|(index, partition)| {
        MetadataResponsePartition::default()
            .with_error_code(if partition.leader < 0 { ErrorCode::LeaderNotAvailable.code() } else { 0 })
            .with_partition_index(index as i32)
            .with_leader_id(BrokerId(partition.leader))
            .with_leader_epoch(partition.leader_epoch)
            .with_replica_nodes(wire_ids(partition.replicas()))
            .with_isr_nodes(wire_ids(partition.isr()))
            .with_offline_replicas(offline_replicas(partition, down))
    });
    MetadataResponseTopic::default()
        .with_name(Some(wire_name(topic.name())))
        .with_topic_id(topic.id)
        .with_is_internal(topics::is_internal(topic.name()))
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(operations)
}

/// The metadata log as a read-only topic; its leader is the controller, on every node.
fn meta_topic(image: &Image, controller: BrokerId, operations: i32) -> MetadataResponseTopic {
    let partition = MetadataResponsePartition::default()
        .with_leader_id(controller)
        .with_leader_epoch(image.epoch())
        .with_replica_nodes(vec![controller])
        .with_isr_nodes(vec![controller]);
    MetadataResponseTopic::default()
        .with_name(Some(wire_name(topics::META)))
        .with_topic_id(topics::META_ID)
        .with_is_internal(true)
        .with_partitions(vec![partition])
        .with_topic_authorized_operations(operations)
}
