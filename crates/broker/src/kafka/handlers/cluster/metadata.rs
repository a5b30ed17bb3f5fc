//! Handler for Metadata (3), which reports brokers, topics, partitions and leaders, and auto-creates requested topics
//! if that is allowed.

use std::collections::HashSet;

use chronik_metadata::Image;
use chronik_protocol::Uuid;
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
use chronik_protocol::messages::{MetadataRequest, MetadataResponse};
use chronik_protocol::types::TopicName;

use super::Context;
use super::all_topics::{AllTopics, CacheableMetadata};
use super::auto_create::AutoCreator;
use super::topic_metadata::TopicDescriber;
use crate::cluster::lifecycle::NodeEndpoint;
use crate::context::topics::{self, ResolvedTopic};
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::{operations, wire_name};
use crate::limits::offload::offload_if_many;

/// The first version with the `allow_auto_topic_creation` field.
const FIRST_WITH_AUTO_CREATE_FLAG: i16 = 4;

/// Converts the empty topic list of a v0 request, which means all topics, to the null that later versions use. Must run
/// before authorization, which can leave the list empty.
fn normalize_topic_list(request: &mut MetadataRequest, version: i16) {
    if version == 0 && request.topics.as_ref().is_some_and(Vec::is_empty) {
        request.topics = None;
    }
}

/// The first Metadata version in whose response a topic name can be null. The request allows it from version 10.
const FIRST_WITH_NULL_NAME: i16 = 12;

define_api! {
    MetadataRequest => async handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the topic; to auto-create a topic, also CREATE on the topic or the cluster", guard: guard,
    cost: described_partitions, audit: None,
}

async fn handle<'a>(cx: &Context<'a>, mut request: MetadataRequest) -> CacheableMetadata<'a> {
    // If there is an authorizer, the guard has already normalized the list.
    if cx.access.is_none() {
        normalize_topic_list(&mut request, cx.version());
    }

    let operations = operations::on(ResourceType::Topic, request.include_topic_authorized_operations);
    let topics = match request.topics.as_deref() {
        None => Vec::new(),
        Some(requested) => {
            // Versions before 4 have no `allow_auto_topic_creation` field and always allow creation.
            let may_create = cx.version() < FIRST_WITH_AUTO_CREATE_FLAG || request.allow_auto_topic_creation;
            describe_requested_topics(cx, requested, may_create, operations).await
        }
    };
    let wants_all_topics = request.topics.is_none();
    let image = cx.broker.controller.image();
    let brokers = listed_brokers(cx.broker.advertised.registered_brokers(&image, cx.origin)).into_iter().map(|node| {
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
        .with_cluster_authorized_operations(operations::on(
            ResourceType::Cluster,
            request.include_cluster_authorized_operations,
        ));
    let all = wants_all_topics.then_some(AllTopics { image, operations, cache: &cx.broker.all_topics });
    let is_filtered = cx.access.is_some_and(|access| !access.is_super_user());
    if let Some(all) = all.as_ref().filter(|all| is_filtered || all.cached(&response, cx.version()).is_none()) {
        offload_if_many(&cx.broker.env, all.image.partition_count() as usize).await;
    }
    CacheableMetadata { response, all }
}

/// Returns the unfenced brokers, or all if there are none, as while a whole cluster stops. After an empty list,
/// librdkafka forgets every address and never reconnects (librdkafka issue 5301).
fn listed_brokers(mut registered: Vec<NodeEndpoint>) -> Vec<NodeEndpoint> {
    if registered.iter().any(|broker| !broker.is_fenced) {
        registered.retain(|broker| !broker.is_fenced);
    }
    registered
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
    let mut seen = HashSet::new();
    let mut responses = Vec::new();
    let mut creator = (may_create && cx.broker.settings.config().auto_create_topics_enable).then(AutoCreator::default);
    // As in Kafka, a topic that is requested more than once is described only once.
    for (name, id) in named.filter(|topic| seen.insert(*topic)) {
        responses.push(match name {
            Some(name) => by_name(cx, name, creator.as_mut(), operations).await,
            // Lookup by topic ID requires v12 (KIP-516). In earlier versions a null name is invalid.
            None if cx.version() < 12 => error_topic(Some(""), ErrorCode::InvalidRequest),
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
    if let Ok(topic) = topics::find_by_name(&image, name) {
        return describe(cx, &image, &topic, operations);
    }
    if TopicName::new(name).is_err() {
        return error_topic(Some(name), ErrorCode::InvalidTopicException);
    }
    let Some(creator) = creator else { return error_topic(Some(name), ErrorCode::UnknownTopicOrPartition) };
    if let Err(error) = creator.create(cx, name).await {
        return error_topic(Some(name), error);
    }
    let image = cx.broker.controller.image();
    match image.topic(name) {
        Some(topic) => describe(cx, &image, &ResolvedTopic::Topic(topic), operations),
        // The topic was deleted immediately after its creation.
        None => error_topic(Some(name), ErrorCode::UnknownTopicOrPartition),
    }
}

fn describe(cx: &Context<'_>, image: &Image, topic: &ResolvedTopic<'_>, operations: i32) -> MetadataResponseTopic {
    TopicDescriber::new(image, cx.broker.controller_id(image)).topic(topic, operations)
}

fn error_topic(name: Option<&str>, error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(error.code())
        .with_name(name.map(wire_name))
        .with_topic_authorized_operations(operations::NOT_REQUESTED)
}

fn by_id(cx: &Context<'_>, id: Uuid, operations: i32) -> MetadataResponseTopic {
    let image = cx.broker.controller.image();
    match topics::find_by_id(&image, id) {
        Ok(topic) => describe(cx, &image, &topic, operations),
        Err(error) => error_topic(None, error).with_topic_id(id),
    }
}

fn guard(mut request: MetadataRequest, access: &Arc<Access>) -> Guarded<MetadataRequest> {
    normalize_topic_list(&mut request, access.version);
    // A response that needs no filtering can come from the cache.
    if access.is_super_user() {
        return Ok(Allowed::whole(request));
    }
    let denied = take_denied_topics(access, &mut request);
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        filter_metadata(&access, response);
        response.topics.extend(denied);
    }))
}

/// Removes unauthorized topics from a Metadata request and returns their error responses. A topic is unauthorized if
/// the principal may not describe it, or if the request would auto-create it without `Create` permission. Without
/// `Describe` permission, the error does not reveal whether a topic name exists.
fn take_denied_topics(access: &Access, request: &mut MetadataRequest) -> Vec<MetadataResponseTopic> {
    let creates = access.version < FIRST_WITH_AUTO_CREATE_FLAG || request.allow_auto_topic_creation;
    let may_create = |name: &str| {
        !(creates && access.would_auto_create(name))
            || access.is_allowed_on_cluster(Operation::Create)
            || access.authorize_topic(Operation::Create, name)
    };
    let Some(topics) = &mut request.topics else { return Vec::new() };
    let denied = take_denied(topics, |topic| match topic.name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => access.authorize_topic(Operation::Describe, name) && may_create(name),
        // An unknown topic ID is passed to the handler unchecked. If the topic is created in the meantime,
        // `filter_metadata` removes it from the response unless the principal may describe it.
        None => access.topic_name(topic.topic_id).is_none_or(|name| access.authorize_topic(Operation::Describe, &name)),
    });
    let to_response = |topic: MetadataRequestTopic| {
        let name = topic.name.or_else(|| (access.version < FIRST_WITH_NULL_NAME).then(Default::default));
        let response = MetadataResponseTopic::default().with_error_code(TOPIC_DENIED).with_name(name);
        response.with_topic_id(topic.topic_id).with_topic_authorized_operations(i32::MIN)
    };
    denied.into_iter().map(to_response).collect()
}

/// Removes the topics that the principal may not describe from a Metadata response, and restricts the
/// authorized-operations fields to the permitted operations.
fn filter_metadata(access: &Access, response: &mut MetadataResponse) {
    let name = |topic: &MetadataResponseTopic| topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
    response.topics.retain(|topic| topic.name.is_none() || access.can_describe_topic(&name(topic)));
    for topic in &mut response.topics {
        topic.topic_authorized_operations =
            access.authorized_operations(topic.topic_authorized_operations, ResourceType::Topic, &name(topic));
    }
    response.cluster_authorized_operations =
        access.authorized_cluster_operations(response.cluster_authorized_operations);
}

/// Counts the partitions of the requested topics. The handler decides for a request for all topics, which is cheap if
/// its response is cached.
fn described_partitions(request: &MetadataRequest, image: &Image) -> usize {
    let topics = request.topics.iter().flatten().filter_map(|topic| {
        topic.name.as_ref().and_then(|name| image.consumable(name)).or_else(|| image.consumable_by_id(topic.topic_id))
    });
    topics.map(|topic| topic.partitions as usize).sum()
}

#[cfg(test)]
mod tests {
    use chronik_protocol::types::BrokerId;

    use super::{NodeEndpoint, listed_brokers};

    #[test]
    fn fenced_brokers_are_listed_only_instead_of_an_empty_list() {
        let broker =
            |id, is_fenced| NodeEndpoint { id: BrokerId(id), host: String::new(), port: 0, rack: None, is_fenced };
        let ids = |registered| listed_brokers(registered).iter().map(|broker| broker.id.0).collect::<Vec<_>>();
        assert_eq!(ids(vec![broker(1, true), broker(2, false)]), [2]);
        assert_eq!(ids(vec![broker(1, true), broker(2, true)]), [1, 2]);
    }
}
