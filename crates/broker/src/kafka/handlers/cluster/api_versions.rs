//! Handler for ApiVersions (18), which reports the supported API versions and features. Clients may send it before they
//! authenticate.

use chronik_metadata::feature_level::{BASE_LEVEL, LATEST_LEVEL};
use chronik_metadata::features::FEATURES;
use chronik_protocol::StrBytes;
use chronik_protocol::api;
use chronik_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use chronik_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};

use super::{Context, Services};
use crate::access::authorization::is_node;
use crate::context::origin::Origin;
use crate::kafka::handlers::prelude::*;

pub(crate) const KEY: i16 = ApiVersionsRequest::KEY;

/// The first version with the client software name and version (KIP-511) and with features (KIP-584).
const FIRST_WITH_FEATURES: i16 = 3;
/// The first version in which a supported feature may have a minimum version of 0.
const FIRST_WITH_VERSION_0: i16 = 4;
/// The name under which Chronik's own feature level is listed next to Kafka's features
/// (`docs/decisions/operations.md`).
const FEATURE_LEVEL_NAME: &str = "chronik.feature.level";

define_api! {
    ApiVersionsRequest => handle;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Local, throttling: Unless(is_from_follower),
    // Clients send ApiVersions before they authenticate.
    permission: "", guard: allow_all,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

/// Returns whether a follower is verifying its connection. Client quotas must not delay replication.
fn is_from_follower(broker: &Services, origin: &Origin, request: &ApiVersionsRequest) -> bool {
    let config = broker.settings.config();
    request.include_responder_id && is_node(&config, &broker.controller.image(), &config.inter_broker.brokers, origin)
}

fn handle(cx: &Context<'_>, request: ApiVersionsRequest) -> ApiVersionsResponse {
    if cx.version() >= FIRST_WITH_FEATURES
        && !(is_valid_software_field(&request.client_software_name)
            && is_valid_software_field(&request.client_software_version))
    {
        return ApiVersionsResponse::default().with_error_code(ErrorCode::InvalidRequest.code());
    }
    let config = cx.broker.settings.config();
    let is_controller = config.listeners.get(cx.origin.listener).is_some_and(|listener| listener.controller);
    let served = api::TABLE.iter().filter(|api| !is_controller || is_served_by_controllers(api.key));
    let mut response = ApiVersionsResponse::default().with_api_keys(served.map(row).collect());
    if request.include_responder_id {
        response.responder_id = cx.broker.settings.node_id().0;
    }
    if cx.version() < FIRST_WITH_FEATURES { response } else { with_features(response, cx) }
}

/// Adds the supported features and their finalized levels (KIP-584). A disabled feature has no finalized level.
fn with_features(response: ApiVersionsResponse, cx: &Context<'_>) -> ApiVersionsResponse {
    let image = cx.broker.controller.image();
    let to_i16 = |level: u32| i16::try_from(level).unwrap_or(i16::MAX);
    let max_level = cx.broker.settings.config().supported_feature_level.unwrap_or(LATEST_LEVEL);
    let own = (FEATURE_LEVEL_NAME, to_i16(BASE_LEVEL)..=to_i16(max_level), to_i16(image.feature_level()));
    let kafka = FEATURES.iter().map(|feature| {
        (feature.name, feature.supported.clone(), image.finalized_level(feature.name).try_into().unwrap_or(i16::MAX))
    });
    let mut supported = Vec::new();
    let mut finalized = Vec::new();
    for (name, range, level) in kafka.chain([own]) {
        let name = StrBytes::from_static_str(name);
        // Features with a minimum version of 0 are omitted for older clients, which treat that value as an error.
        if cx.version() >= FIRST_WITH_VERSION_0 || *range.start() > 0 {
            let key = SupportedFeatureKey::default().with_name(name.clone());
            supported.push(key.with_min_version(*range.start()).with_max_version(*range.end()));
        }
        if level > 0 {
            let key = FinalizedFeatureKey::default().with_name(name);
            finalized.push(key.with_min_version_level(level).with_max_version_level(level));
        }
    }
    response
        .with_supported_features(supported)
        .with_finalized_features_epoch(image.offset().0)
        .with_finalized_features(finalized)
}

/// Returns the response to a request whose version is too new. It lists the supported ApiVersions range so that the
/// client can retry with an older version (KIP-511).
pub(crate) fn unsupported_version() -> ApiVersionsResponse {
    let rows = api::TABLE.iter().filter(|api| api.key == KEY).map(row).collect();
    ApiVersionsResponse::default().with_error_code(ErrorCode::UnsupportedVersion.code()).with_api_keys(rows)
}

fn row(api: &api::Api) -> ApiVersion {
    ApiVersion::default().with_api_key(api.key).with_min_version(api.advertised_min()).with_max_version(api.max)
}

/// Returns whether a client software name or version matches the KIP-511 pattern
/// `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`.
fn is_valid_software_field(name: &str) -> bool {
    let edge = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    edge(bytes.first())
        && edge(bytes.last())
        && bytes.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_follow_kip_511() {
        for valid in ["librdkafka", "apache-kafka-java", "a", "2.12.1"] {
            assert!(is_valid_software_field(valid), "{valid:?} should be valid");
        }
        for bad in ["", "-a", "a-", "a b", "a_b", "ä", "a/b"] {
            assert!(!is_valid_software_field(bad), "{bad:?} should be invalid");
        }
    }
}
