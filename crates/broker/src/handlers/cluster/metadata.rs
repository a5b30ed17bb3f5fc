//! Handler for Metadata (3), which reports brokers, topics, partitions and leaders, and auto-creates requested topics
//! if that is allowed.

use std::collections::HashSet;

use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
use chronik_protocol::messages::{MetadataRequest, MetadataResponse};
use chronik_protocol::types::TopicName;

use super::Context;
use super::all_topics::{AllTopics, CacheableMetadata};
use super::auto_create::AutoCreator;
use super::topic_metadata::{describe, fenced_brokers, meta_topic};
use crate::handlers::{operations, text, wire_name};
use crate::offload::offload_if_many;
use crate::topics;

/// Converts the empty topic list of a v0 request, which means all topics, to the null that later versions use. Must run
/// before authorization, which can leave the list empty.
pub(crate) fn normalize_topic_list(request: &mut MetadataRequest, version: i16) {
    if version == 0 && request.topics.as_ref().is_some_and(Vec::is_empty) {
        request.topics = None;
    }
}

pub(crate) async fn handle<'a>(cx: &Context<'a>, request: MetadataRequest) -> CacheableMetadata<'a> {
    let operations = operations::on_topic(request.include_topic_authorized_operations);
    let topics = match request.topics.as_deref() {
        None => Vec::new(),
        Some(requested) => {
            // Versions before 4 have no `allow_auto_topic_creation` field and always allow creation.
            let may_create = cx.version() < 4 || request.allow_auto_topic_creation;
            describe_requested_topics(cx, requested, may_create, operations).await
        }
    };
    let wants_all_topics = request.topics.is_none();
    let image = cx.broker.controller.image();
    let brokers = cx.broker.advertised.unfenced_brokers(&image, cx.origin).into_iter().map(|node| {
        MetadataResponseBroker::default()
            .with_node_id(node.id)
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
    let all = wants_all_topics.then_some(AllTopics { image, operations, cache: &cx.broker.all_topics });
    let is_filtered = cx.access.is_some_and(|access| !access.is_super_user());
    if let Some(all) = all.as_ref().filter(|all| is_filtered || all.cached(&response, cx.version()).is_none()) {
        offload_if_many(&cx.broker.env, all.image.partition_count() as usize).await;
    }
    CacheableMetadata { response, all }
}

async fn describe_requested_topics(
    cx: &Context<'_>,
    requested: &[MetadataRequestTopic],
    may_create: bool,
    operations: i32,
) -> Vec<MetadataResponseTopic> {
    let named = requested.iter().map(|topic| match &topic.name {
        // Java clients send an empty name, instead of null, when they look up a topic by ID.
        Some(name) if !(name.is_empty() && cx.version() >= 12 && !topic.topic_id.is_nil()) => (Some(name), Uuid::nil()),
        _ => (None, topic.topic_id),
    });
    let (mut seen, mut responses) = (HashSet::new(), Vec::new());
    let mut creator = (may_create && cx.broker.settings.config().auto_create_topics_enable).then(AutoCreator::default);
    // As in Kafka, a topic that is requested more than once is described only once.
    for (name, id) in named.filter(|topic| seen.insert(*topic)) {
        responses.push(match name {
            Some(name) => by_name(cx, name, creator.as_mut(), operations).await,
            // Lookup by topic ID requires v12 (KIP-516). In earlier versions a null name is invalid.
            None if cx.version() < 12 => null_name_error(),
            None => by_id(cx, id, operations),
        });
    }
    responses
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
        return describe(topic, &fenced_brokers(&image), operations);
    }
    let error = if TopicName::new(name).is_err() {
        ErrorCode::InvalidTopicException
    } else if let Some(creator) = creator {
        match creator.create(cx, name).await {
            Ok(()) => {
                let image = cx.broker.controller.image();
                match image.topic(name) {
                    Some(topic) => return describe(topic, &fenced_brokers(&image), operations),
                    // The topic was deleted immediately after its creation.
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
        .with_topic_authorized_operations(operations::NOT_REQUESTED)
}

fn null_name_error() -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(ErrorCode::InvalidRequest.code())
        .with_name(Some(wire_name("")))
        .with_topic_authorized_operations(operations::NOT_REQUESTED)
}

fn by_id(cx: &Context<'_>, id: Uuid, operations: i32) -> MetadataResponseTopic {
    let image = cx.broker.controller.image();
    match image.topic_by_id(id) {
        _ if id == topics::META_ID => meta_topic(&image, cx.broker.controller_id(&image), operations),
        Some(topic) => describe(topic, &fenced_brokers(&image), operations),
        None => MetadataResponseTopic::default()
            .with_error_code(ErrorCode::UnknownTopicId.code())
            .with_name(None)
            .with_topic_id(id)
            .with_topic_authorized_operations(operations::NOT_REQUESTED),
    }
}
