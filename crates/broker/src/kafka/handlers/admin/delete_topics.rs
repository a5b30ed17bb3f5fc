//! Handler for DeleteTopics (20), by name or, from v6, by topic ID. Disk space is freed immediately.

use chronik_metadata::request::{DeleteTopicResult, DeleteTopics, TopicRef};
use chronik_metadata_log::SubmitError;
use chronik_protocol::messages::delete_topics_response::DeletableTopicResult;
use chronik_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};

use super::Context;
use crate::cluster::reconciler::Stage;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::{QUOTA_EXCEEDED, TIMEOUT_NOT_POSITIVE, wire_name};

/// The first version that supports `THROTTLING_QUOTA_EXCEEDED` (KIP-599).
const FIRST_WITH_STRICT_QUOTA: i16 = 5;

define_api! {
    DeleteTopicsRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "DELETE on the topic", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, access| {
            let named = r.topics.iter().filter_map(|t| t.name.as_ref().map(|name| name.to_string()));
            let by_id = r.topics.iter().filter_map(|t| access.topic_name(t.topic_id));
            let names = r.topic_names.iter().map(|name| name.to_string()).chain(named).chain(by_id);
            names.filter(|_| r.timeout_ms > 0).map(|name| (topic_label(&name), Value::Null))
        },
        |r, _| r.responses.iter().filter_map(|t| Some((topic_label(t.name.as_ref()?), t.error_code)))
    ),
}

async fn handle(cx: &Context<'_>, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let mut malformed = Vec::new();
    let mut requested: Vec<TopicRef> =
        request.topic_names.iter().map(|name| TopicRef::Name(name.to_string())).collect();
    for state in &request.topics {
        match (&state.name, state.topic_id.is_nil()) {
            (Some(name), true) => requested.push(TopicRef::Name(name.to_string())),
            (None, false) => requested.push(TopicRef::Id(state.topic_id)),
            (name, _) => malformed.push(
                DeletableTopicResult::default()
                    .with_name(name.clone())
                    .with_topic_id(state.topic_id)
                    .with_error_code(ErrorCode::InvalidRequest.code())
                    .with_error_message(Some(text("exactly one of topic name and topic ID must be specified"))),
            ),
        }
    }
    // As in Kafka, a topic that appears more than once gets a single error result.
    requested.sort();
    let mut topics: Vec<TopicRef> = Vec::with_capacity(requested.len());
    for duplicates in requested.chunk_by(|a, b| a == b) {
        let topic = duplicates[0].clone();
        if duplicates.len() == 1 {
            topics.push(topic);
        } else {
            let message = "the topic appears more than once in the request";
            malformed.push(error_result(topic, ErrorCode::InvalidRequest, message));
        }
    }
    if !cx.broker.settings.config().delete_topic_enable {
        // Versions before 3 do not support `TOPIC_DELETION_DISABLED`.
        let error = if cx.version() < 3 { ErrorCode::InvalidRequest } else { ErrorCode::TopicDeletionDisabled };
        let message = "topic deletion is disabled because delete.topic.enable is false";
        return respond(topics.into_iter().map(|topic| error_result(topic, error, message)).collect());
    }
    if request.timeout_ms <= 0 {
        let error = ErrorCode::RequestTimedOut;
        malformed.extend(topics.into_iter().map(|topic| error_result(topic, error, TIMEOUT_NOT_POSITIVE)));
        return respond(malformed);
    }
    let image = cx.broker.controller.image();
    let partitions = |topic: &TopicRef| match topic {
        TopicRef::Name(name) => image.topic(name).map_or(0, |metadata| metadata.partitions().len()),
        TopicRef::Id(id) => image.topic_by_id(*id).map_or(0, |metadata| metadata.partitions().len()),
    };
    let (topics, throttled): (Vec<_>, Vec<_>) = topics
        .into_iter()
        .partition(|topic| cx.charge_mutation(partitions(topic), cx.version() >= FIRST_WITH_STRICT_QUOTA));
    let mut results: Vec<_> = match delete(cx, topics.clone()).await {
        Ok(results) => results.into_iter().map(topic_result).collect(),
        Err(e) => topics.into_iter().map(|topic| error_result(topic, e.code(), e.to_string())).collect(),
    };
    results.extend(malformed);
    let error = ErrorCode::ThrottlingQuotaExceeded;
    results.extend(throttled.into_iter().map(|topic| error_result(topic, error, QUOTA_EXCEEDED)));
    respond(results)
}

/// Deletes the topics and waits until this broker has applied the change, so that it no longer serves them when the
/// function returns.
async fn delete(cx: &Context<'_>, topics: Vec<TopicRef>) -> Result<Vec<DeleteTopicResult>, SubmitError> {
    let deleted = cx.controller().delete_topics(DeleteTopics { topics }).await?;
    cx.broker.reconciler.wait_for(Stage::Removals).await;
    Ok(deleted)
}

fn respond(results: Vec<DeletableTopicResult>) -> DeleteTopicsResponse {
    DeleteTopicsResponse::default().with_responses(results)
}

fn topic_result(result: DeleteTopicResult) -> DeletableTopicResult {
    match result.result {
        Ok(deleted) => DeletableTopicResult::default()
            .with_name(Some(wire_name(&deleted.name)))
            .with_topic_id(deleted.topic_id)
            .with_error_message(None),
        Err(e) => error_result(result.topic, e.code(), e.to_string()),
    }
}

fn error_result(topic: TopicRef, error: ErrorCode, message: impl Into<String>) -> DeletableTopicResult {
    let result = DeletableTopicResult::default().with_error_code(error.code()).with_error_message(Some(text(message)));
    match topic {
        TopicRef::Name(name) => result.with_name(Some(wire_name(&name))),
        TopicRef::Id(id) => result.with_name(None).with_topic_id(id),
    }
}

/// Requires `Delete` on each topic. If a deletion is denied, the response reveals whether the topic exists, or the name
/// for a topic ID, only to a principal that has `Describe` on it.
fn guard(mut request: DeleteTopicsRequest, access: &Arc<Access>) -> Guarded<DeleteTopicsRequest> {
    let denied_names = take_denied(&mut request.topic_names, |name| access.authorize_topic(Operation::Delete, name));
    let denied = take_denied(&mut request.topics, |topic| match &topic.name {
        Some(name) => access.authorize_topic(Operation::Delete, name),
        // A topic ID that this broker does not know cannot be authorized. It must not be forwarded, because the
        // controller may already know the topic and would delete it.
        None => access.topic_name(topic.topic_id).is_some_and(|name| access.authorize_topic(Operation::Delete, &name)),
    });
    let denied_names = denied_names.into_iter().map(|name| (Some(name), Default::default()));
    let denied = denied.into_iter().map(|topic| (topic.name, topic.topic_id));
    let to_result = |(name, topic_id): (Option<TopicName>, _)| {
        let may_describe = |name: &str| access.is_allowed(Operation::Describe, ResourceType::Topic, name);
        let (name, unknown) = match name {
            Some(name) => {
                let is_unknown = may_describe(&name) && !access.has_topic(&name);
                (Some(name), is_unknown.then_some(ErrorCode::UnknownTopicOrPartition))
            }
            None => match access.topic_name(topic_id) {
                Some(name) => (may_describe(&name).then(|| TopicName(text(name))), None),
                None => (None, Some(ErrorCode::UnknownTopicId)),
            },
        };
        let (error, message) = unknown.map_or((TOPIC_DENIED, topic_message()), |error| (error.code(), None));
        let result = DeletableTopicResult::default().with_name(name).with_topic_id(topic_id);
        result.with_error_code(error).with_error_message(message)
    };
    let denied: Vec<_> = denied_names.chain(denied).map(to_result).collect();
    Ok(Allowed::with(request, |response| response.responses.extend(denied)))
}
