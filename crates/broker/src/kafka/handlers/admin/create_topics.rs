//! Handler for CreateTopics (19). The controller processes the whole request atomically and returns one result per
//! topic.

use std::collections::BTreeMap;

use chronik_config::{Scope, describe_topic, validate_topic_overrides};
use chronik_metadata::request::{CreateTopicResult, CreateTopics, CreatedTopic, NewTopic};
use chronik_protocol::messages::create_topics_request::CreatableTopic;
use chronik_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use chronik_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use chronik_protocol::types::PartitionId;

use super::Context;
use super::config_changes::warn_about_ignored_configs;
use super::describe_configs::with_defaults_for;
use crate::context::wire::resource_type::TOPIC;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::{QUOTA_EXCEEDED, TIMEOUT_NOT_POSITIVE, charge_topic_creation, wire_name};
use crate::log_dir::STRAY_TOPIC_ID;

/// The first version that supports `THROTTLING_QUOTA_EXCEEDED` (KIP-599).
const FIRST_WITH_STRICT_QUOTA: i16 = 6;

define_api! {
    CreateTopicsRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "CREATE on the cluster or the topic", guard: guard,
    cost: |r, _| cost::CONFIGS * r.topics.len(), audit: audit!(
        |r, _| r.topics.iter().filter(|_| !r.validate_only && r.timeout_ms > 0).flat_map(|t| {
            let creation = json!({ "partitions": t.num_partitions, "replication_factor": t.replication_factor });
            let configs = t.configs.iter().map(|c| config_change(TOPIC, &c.name, &c.value, 0));
            [creation].into_iter().chain(configs).map(|change| (topic_label(&t.name), change))
        }),
        |r, _| r.topics.iter().map(|t| (topic_label(&t.name), t.error_code))
    ),
}

async fn handle(cx: &Context<'_>, request: CreateTopicsRequest) -> CreateTopicsResponse {
    if request.timeout_ms <= 0 {
        let results =
            request.topics.iter().map(|t| error_result(&t.name, ErrorCode::RequestTimedOut, TIMEOUT_NOT_POSITIVE));
        return CreateTopicsResponse::default().with_topics(results.collect());
    }
    let mut results: Vec<CreatableTopicResult> = Vec::with_capacity(request.topics.len());
    let mut topics = Vec::with_capacity(request.topics.len());
    let image = cx.broker.controller.image();
    let defaults = cx.broker.settings.topic_defaults();
    for topic in &request.topics {
        match validate(cx, topic) {
            Ok(topic)
                if image.consumable(&topic.name).is_none()
                    && !charge_topic_creation(cx, &topic, &defaults, cx.version() >= FIRST_WITH_STRICT_QUOTA) =>
            {
                let error = ErrorCode::ThrottlingQuotaExceeded;
                results.push(error_result(&topic.name, error, QUOTA_EXCEEDED));
            }
            Ok(topic) => topics.push(topic),
            // The topic exists, and `TOPIC_ALREADY_EXISTS` takes precedence over `INVALID_CONFIG`. It is forwarded
            // without its invalid configs so that the controller reports that error.
            Err(_) if image.consumable(&topic.name).is_some() => {
                topics.push(NewTopic { name: topic.name.to_string(), ..NewTopic::default() });
            }
            Err(message) => results.push(error_result(&topic.name, ErrorCode::InvalidConfig, message)),
        }
    }
    let configs: BTreeMap<_, _> = topics.iter().map(|t| (t.name.clone(), t.configs.clone())).collect();
    let request = CreateTopics { topics, validate_only: request.validate_only, defaults };
    match cx.controller().create_topics(request).await {
        Ok(created) => results.extend(created.into_iter().map(|r| topic_result(cx, r, &configs))),
        Err(e) => results.extend(configs.keys().map(|name| error_result(name, e.code(), e.to_string()))),
    }
    CreateTopicsResponse::default().with_topics(results)
}

/// Validates a topic's configs and converts it for the controller. Validation happens here because the config
/// definitions belong to the broker.
fn validate(cx: &Context<'_>, topic: &CreatableTopic) -> Result<NewTopic, String> {
    let mut configs = Vec::with_capacity(topic.configs.len());
    let mut stray = None;
    for config in &topic.configs {
        let value = config
            .value
            .as_ref()
            .ok_or_else(|| format!("null value not supported for topic configs: {}", config.name))?;
        if config.name.as_str() == STRAY_TOPIC_ID {
            stray =
                Some(cx.broker.partitions.log_dir().strays().find_topic(&topic.name, value, topic.num_partitions)?);
            continue;
        }
        configs.push((config.name.to_string(), value.to_string()));
    }
    validate_topic_overrides(&cx.broker.settings.current(), configs.iter().map(|(k, v)| (k.as_str(), v.as_str())))
        .map_err(|e| e.to_string())?;
    Ok(NewTopic {
        name: topic.name.to_string(),
        topic_id: stray.map(|(topic_id, _)| topic_id),
        num_partitions: stray.map_or(topic.num_partitions, |(_, num_partitions)| num_partitions),
        replication_factor: topic.replication_factor,
        assignments: topic.assignments.iter().map(|a| (PartitionId(a.partition_index), a.broker_ids.clone())).collect(),
        configs,
    })
}

fn error_result(name: &str, error: ErrorCode, message: impl Into<String>) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(wire_name(name))
        .with_error_code(error.code())
        .with_error_message(Some(text(message)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}

fn topic_result(
    cx: &Context<'_>,
    result: CreateTopicResult,
    configs: &BTreeMap<String, Vec<(String, String)>>,
) -> CreatableTopicResult {
    let CreatedTopic { topic_id, num_partitions, replication_factor } = match result.result {
        Ok(created) => created,
        Err(e) => return error_result(&result.name, e.code(), e.to_string()),
    };
    let overrides = configs.get(&result.name).map_or(&[][..], Vec::as_slice);
    // The topic ID is nil if the request was `validate_only`.
    if !topic_id.is_nil() {
        warn_about_ignored_configs(
            cx,
            Scope::Topic,
            &result.name,
            overrides.iter().map(|(k, v)| (k.as_str(), v.as_str())),
        );
    }
    CreatableTopicResult::default()
        .with_name(wire_name(&result.name))
        .with_topic_id(topic_id)
        .with_error_message(None)
        .with_num_partitions(num_partitions)
        .with_replication_factor(replication_factor)
        .with_configs(Some(effective_configs(cx, replication_factor as usize, overrides)))
}

/// Returns the new topic's effective configs and the source of each (KIP-525).
fn effective_configs(
    cx: &Context<'_>,
    replication_factor: usize,
    overrides: &[(String, String)],
) -> Vec<CreatableTopicConfigs> {
    let described =
        describe_topic(&cx.broker.settings.current(), overrides.iter().map(|(k, v)| (k.as_str(), v.as_str())));
    let configs = with_defaults_for(replication_factor, described).into_iter().map(|d| {
        CreatableTopicConfigs::default()
            .with_name(text(d.name))
            .with_value(d.value.map(text))
            .with_read_only(d.read_only)
            .with_config_source(d.source.id())
            .with_is_sensitive(d.sensitive)
    });
    configs.collect()
}

/// Requires `Create` on the cluster or on the topic. Without `DescribeConfigs` on a created topic, the response
/// omits its configs, partition count and replication factor (KIP-525).
fn guard(mut request: CreateTopicsRequest, access: &Arc<Access>) -> Guarded<CreateTopicsRequest> {
    let may_create_all = access.is_allowed_on_cluster(Operation::Create);
    let denied = take_denied(&mut request.topics, |topic| {
        may_create_all || access.authorize_topic(Operation::Create, &topic.name)
    });
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        let is_created = |topic: &&mut CreatableTopicResult| topic.error_code == ErrorCode::None.code();
        for topic in response.topics.iter_mut().filter(is_created) {
            if !access.is_allowed(Operation::DescribeConfigs, ResourceType::Topic, &topic.name) {
                topic.topic_config_error_code = TOPIC_DENIED;
                (topic.num_partitions, topic.replication_factor, topic.configs) = (-1, -1, None);
            }
        }
        let error = ErrorCode::TopicAuthorizationFailed;
        response.topics.extend(denied.iter().map(|topic| error_result(&topic.name, error, "Authorization failed.")));
    }))
}
