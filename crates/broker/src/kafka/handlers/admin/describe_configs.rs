//! Handler for DescribeConfigs (32). Describes the configs of a topic, this broker, a group or a client metrics
//! subscription, with their source, synonyms, type and documentation. Also reports this broker's log levels.

use std::collections::HashSet;

use chronik_config::{
    DescribedConfig, describe_broker, describe_client_metrics, describe_cluster_defaults, describe_group,
    describe_topic,
};
use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_metadata::placement::default_replication_factor;
use chronik_metadata::request::ConfigResource;
use chronik_protocol::messages::describe_configs_request::DescribeConfigsResource;
use chronik_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use chronik_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::TopicName;

use super::Context;
use crate::context::settings::pairs;
use crate::context::topics::{self, ResolvedTopic};
use crate::context::wire::resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::kafka::handlers::admin::broker_loggers;
use crate::kafka::handlers::prelude::*;

/// The maximum number of groups and client metrics subscriptions in one request. Every name has default configs to
/// describe, so the size of the cluster does not limit the response.
const MAX_IMPLICIT_RESOURCES: usize = 10_000;

define_api! {
    DescribeConfigsRequest => handle;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE_CONFIGS on the resource",
    guard: config_acl!(DescribeConfigs, results of DescribeConfigsResult),
    cost: |r, _| cost::RESOURCE * r.resources.len(), audit: None,
}

fn handle(cx: &Context<'_>, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let mut seen = HashSet::new();
    let mut implicit_resources = 0;
    // Duplicate resources are described only once, so that a small request cannot produce a huge response.
    let resources = request.resources.iter().filter(|r| seen.insert((r.resource_type, &r.resource_name)));
    let results = resources.map(|resource| {
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        implicit_resources += usize::from([GROUP, CLIENT_METRICS].contains(&resource.resource_type));
        if implicit_resources > MAX_IMPLICIT_RESOURCES {
            let message = "too many groups or client metrics subscriptions in one request";
            return result.with_error_code(ErrorCode::PolicyViolation.code()).with_error_message(Some(text(message)));
        }
        let keys: HashSet<&str> = resource.configuration_keys.iter().flatten().map(|key| key.as_str()).collect();
        // As in Kafka, an empty key list requests all keys.
        let is_requested = |name: &str| keys.is_empty() || keys.contains(name);
        if resource.resource_type == BROKER_LOGGER {
            return match broker_loggers::describe(cx, &resource.resource_name, is_requested) {
                Ok(configs) => result.with_error_message(None).with_configs(configs),
                Err(message) => {
                    result.with_error_code(ErrorCode::InvalidRequest.code()).with_error_message(Some(text(message)))
                }
            };
        }
        match describe(cx, resource) {
            Ok(all) => {
                let configs = all
                    .into_iter()
                    .filter(|d| is_requested(&d.name))
                    .map(|d| entry(d, request.include_synonyms, request.include_documentation));
                result.with_error_message(None).with_configs(configs.collect())
            }
            Err((error, message)) => result.with_error_code(error.code()).with_error_message(message.map(text)),
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn describe(
    cx: &Context<'_>,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribedConfig>, (ErrorCode, Option<String>)> {
    let settings = &*cx.broker.settings.current();
    let image = cx.broker.controller.image();
    match resource.resource_type {
        TOPIC => {
            let name = TopicName::new(&resource.resource_name)
                .map_err(|e| (ErrorCode::InvalidTopicException, Some(e.to_string())))?;
            let all = match topics::find_by_name(&image, name.as_str()).map_err(|error| (error, None))? {
                ResolvedTopic::System(_) => {
                    let mut configs = image.topic_configs(name.as_str()).clone();
                    configs.insert("cleanup.policy".to_owned(), "compact".to_owned());
                    describe_topic(settings, pairs(&configs))
                }
                _ => describe_topic(settings, pairs(image.topic_configs(name.as_str()))),
            };
            let partitions = image.topic(name.as_str()).into_iter().flat_map(|topic| topic.partitions());
            Ok(with_defaults_for(partitions.map(|partition| partition.replication_factor()).max().unwrap_or(1), all))
        }
        BROKER if resource.resource_name.is_empty() => {
            let all = describe_cluster_defaults(&cx.broker.settings.cluster_wide_settings(&image));
            Ok(with_defaults_for(default_replication_factor(&image), all))
        }
        BROKER if resource.resource_name.parse() == Ok(cx.broker.settings.node_id()) => {
            Ok(with_defaults_for(default_replication_factor(&image), describe_broker(settings)))
        }
        BROKER => {
            let message = format!(
                "unexpected broker ID: expected {} or an empty string, but got {}",
                cx.broker.settings.node_id(),
                resource.resource_name
            );
            Err((ErrorCode::InvalidRequest, Some(message)))
        }
        GROUP if resource.resource_name.is_empty() => {
            Err((ErrorCode::InvalidRequest, Some("Group name must not be empty".into())))
        }
        GROUP => Ok(describe_group(settings, pairs(image.group_configs(&resource.resource_name)))),
        CLIENT_METRICS if resource.resource_name.is_empty() => {
            Err((ErrorCode::InvalidRequest, Some("Client metrics subscription name must not be empty".into())))
        }
        CLIENT_METRICS => {
            let subscription = ConfigResource::ClientMetrics(resource.resource_name.to_string());
            Ok(describe_client_metrics(pairs(image.configs(&subscription))))
        }
        other => Err((ErrorCode::InvalidRequest, Some(format!("unsupported config resource type {other}")))),
    }
}

/// Fills in the defaults that depend on the replication factor, which is that of a topic or the one that a new topic
/// would currently get.
pub(super) fn with_defaults_for(replication_factor: usize, mut all: Vec<DescribedConfig>) -> Vec<DescribedConfig> {
    for described in &mut all {
        match described.name.as_str() {
            "default.replication.factor" => described.set_default(&replication_factor.to_string()),
            MIN_INSYNC_REPLICAS => described.set_default(&MinIsr::DEFAULT.of(replication_factor).to_string()),
            _ => {}
        }
    }
    all
}

fn entry(described: DescribedConfig, synonyms: bool, documentation: bool) -> DescribeConfigsResourceResult {
    let synonyms = described.synonyms.iter().filter(|_| synonyms).map(|s| {
        DescribeConfigsSynonym::default()
            .with_name(text(s.name.clone()))
            .with_value(s.value.clone().map(text))
            .with_source(s.source.id())
    });
    let documentation = documentation.then(|| text(described.documentation()));
    DescribeConfigsResourceResult::default()
        .with_synonyms(synonyms.collect())
        .with_name(text(described.name))
        .with_value(described.value.map(text))
        .with_read_only(described.read_only)
        .with_config_source(described.source.id())
        .with_is_sensitive(described.sensitive)
        .with_config_type(described.config_type.id())
        .with_documentation(documentation)
}
