//! Handler for UpdateFeatures (57), which upgrades or downgrades finalized feature levels. See KIP-584 and KIP-1022.

use chronik_metadata::request::{FeatureUpdate, UpdateFeatures, UpgradeType};
use chronik_protocol::StrBytes;
use chronik_protocol::messages::update_features_request::FeatureUpdateKey;
use chronik_protocol::messages::update_features_response::UpdatableFeatureResult;
use chronik_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::Context;
use crate::kafka::handlers::prelude::*;

/// The first version whose response has only a top-level error code and no per-feature results.
const FIRST_WITHOUT_RESULTS: i16 = 2;

define_api! {
    UpdateFeaturesRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the cluster", guard: cluster_acl!(Alter, with_error_message),
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| r.feature_updates.iter().filter(|_| !r.validate_only).map(|update| {
            (resource_label("FEATURE", &update.feature), json!({ "level": update.max_version_level }))
        }),
        |r, _| [(ALL_RESOURCES, r.error_code)]
    ),
}

async fn handle(cx: &Context<'_>, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let names: Vec<StrBytes> = request.feature_updates.iter().map(|update| update.feature.clone()).collect();
    let updates = UpdateFeatures {
        updates: request.feature_updates.iter().map(update).collect(),
        validate_only: request.validate_only,
    };
    match cx.controller().update_features(updates).await {
        Ok(Ok(())) => {
            let names = if cx.version() < FIRST_WITHOUT_RESULTS { names } else { Vec::new() };
            UpdateFeaturesResponse::default()
                .with_error_message(None)
                .with_results(names.into_iter().map(updated).collect())
        }
        Ok(Err(error)) => {
            let message =
                format!("The update failed for all features since the following feature had an error: {error}");
            error_response(error.code(), message)
        }
        Err(e) => error_response(e.code(), e.to_string()),
    }
}

/// Converts one feature update for the controller. The `allow_downgrade` flag of v0 is ignored, so, as in Kafka, v0 can
/// only upgrade.
fn update(update: &FeatureUpdateKey) -> FeatureUpdate {
    let upgrade_type = match update.upgrade_type {
        1 => Some(UpgradeType::Upgrade),
        2 => Some(UpgradeType::SafeDowngrade),
        3 => Some(UpgradeType::UnsafeDowngrade),
        _ => None,
    };
    FeatureUpdate { feature: update.feature.to_string(), level: update.max_version_level, upgrade_type }
}

fn updated(name: StrBytes) -> UpdatableFeatureResult {
    // On success, Kafka puts the name of the error code in the message field.
    let message = StrBytes::from_static_str("NONE");
    UpdatableFeatureResult::default()
        .with_feature(name)
        .with_error_code(ErrorCode::None.code())
        .with_error_message(Some(message))
}

fn error_response(error: ErrorCode, message: String) -> UpdateFeaturesResponse {
    UpdateFeaturesResponse::default().with_error_code(error.code()).with_error_message(Some(text(message)))
}
