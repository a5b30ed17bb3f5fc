//! Handler for CreatePartitions (37, KIP-195), which increases a topic's partition count.

use chronik_metadata::request::{CreatePartitions, CreatePartitionsResult, Limits, NewPartitions};
use chronik_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use chronik_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::Context;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::{QUOTA_EXCEEDED, TIMEOUT_NOT_POSITIVE, wire_name};

/// The first version that supports `THROTTLING_QUOTA_EXCEEDED` (KIP-599).
const FIRST_WITH_STRICT_QUOTA: i16 = 3;

define_api! {
    CreatePartitionsRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the topic", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| r.topics.iter().filter(|_| !r.validate_only && r.timeout_ms > 0).map(|t| {
            (topic_label(&t.name), json!({ "partitions": t.count }))
        }),
        |r, _| r.results.iter().map(|t| (topic_label(&t.name), t.error_code))
    ),
}

async fn handle(cx: &Context<'_>, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    if request.timeout_ms <= 0 {
        let results =
            request.topics.iter().map(|t| error_result(&t.name, ErrorCode::RequestTimedOut, TIMEOUT_NOT_POSITIVE));
        return CreatePartitionsResponse::default().with_results(results.collect());
    }
    let topics = request.topics.iter().map(|topic| NewPartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.as_ref().map(|a| a.iter().map(|a| a.broker_ids.clone()).collect()),
    });
    let image = cx.broker.controller.image();
    // An unknown topic or an invalid count is not charged to the mutation quota, because the controller will reject it.
    let added = |topic: &NewPartitions| {
        let requested = usize::try_from(topic.count)
            .ok()
            .filter(|count| *count <= Limits::default().max_partitions_per_topic as usize);
        let existing = image.topic(&topic.name).map(|existing| existing.partitions().len());
        let count = requested.zip(existing).map_or(0, |(requested, current)| requested.saturating_sub(current));
        if count > Limits::default().max_new_partitions as usize { 0 } else { count }
    };
    let (topics, throttled): (Vec<_>, Vec<_>) = topics.partition(|topic| match added(topic) {
        0 => true,
        added => cx.charge_mutation(added, cx.version() >= FIRST_WITH_STRICT_QUOTA),
    });
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let creation = CreatePartitions { topics, validate_only: request.validate_only };
    let mut results: Vec<_> = match cx.controller().create_partitions(creation).await {
        Ok(results) => results.into_iter().map(topic_result).collect(),
        Err(e) => names.iter().map(|name| error_result(name, e.code(), e.to_string())).collect(),
    };
    let throttled = throttled
        .into_iter()
        .map(|topic| error_result(&topic.name, ErrorCode::ThrottlingQuotaExceeded, QUOTA_EXCEEDED));
    results.extend(throttled);
    CreatePartitionsResponse::default().with_results(results)
}

fn topic_result(result: CreatePartitionsResult) -> CreatePartitionsTopicResult {
    match result.result {
        Ok(()) => CreatePartitionsTopicResult::default().with_name(wire_name(&result.name)).with_error_message(None),
        Err(e) => error_result(&result.name, e.code(), e.to_string()),
    }
}

fn error_result(name: &str, error: ErrorCode, message: impl Into<String>) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult::default()
        .with_name(wire_name(name))
        .with_error_code(error.code())
        .with_error_message(Some(text(message)))
}

fn guard(mut request: CreatePartitionsRequest, access: &Arc<Access>) -> Guarded<CreatePartitionsRequest> {
    let denied = take_denied(&mut request.topics, |topic| access.authorize_topic(Operation::Alter, &topic.name));
    Ok(Allowed::with(request, |response| {
        response.results.extend(denied.into_iter().map(|topic| {
            let result = CreatePartitionsTopicResult::default().with_name(topic.name);
            result.with_error_code(TOPIC_DENIED).with_error_message(topic_message())
        }));
    }))
}
