//! Tests feature levels: their defaults, the allowed changes, and persistence.

use chronik_metadata::error::UpdateFeaturesError;
use chronik_metadata::features::{FEATURES, GROUP_VERSION, METADATA_VERSION};
use chronik_metadata::request::{FeatureUpdate, Request, UpdateFeatures, UpgradeType};
use chronik_metadata::{Controller, Image, Record, Response, snapshot};

use crate::common::{controller, replay};

const UP: Option<UpgradeType> = Some(UpgradeType::Upgrade);
const SAFE: Option<UpgradeType> = Some(UpgradeType::SafeDowngrade);
const UNSAFE: Option<UpgradeType> = Some(UpgradeType::UnsafeDowngrade);

type Update<'a> = (&'a str, i16, Option<UpgradeType>);

fn update(
    controller: &mut Controller,
    updates: &[Update<'_>],
    validate_only: bool,
) -> (Vec<Record>, Result<(), UpdateFeaturesError>) {
    let updates = updates.iter().map(|&(feature, level, upgrade_type)| FeatureUpdate {
        feature: feature.to_owned(),
        level,
        upgrade_type,
    });
    let request = UpdateFeatures { updates: updates.collect(), validate_only };
    let decision = controller.handle(5, Request::UpdateFeatures(request));
    let Response::UpdateFeatures(result) = decision.response else {
        panic!("the response type does not match the request")
    };
    (decision.records, result)
}

#[test]
fn features_are_sorted_and_defaults_are_supported() {
    assert!(FEATURES.is_sorted_by(|a, b| a.name < b.name));
    assert!(FEATURES.iter().all(|feature| feature.supported.contains(&feature.default_level)));
}

/// The default `group.version` applies both to an empty metadata log and to one without feature records.
#[test]
fn group_version_defaults_to_1() {
    assert_eq!(Image::default().finalized_level(GROUP_VERSION), 1);
    assert_eq!(controller(1).pending_image().finalized_level(GROUP_VERSION), 1);
    assert_eq!(controller(1).pending_image().finalized_level("no.such"), 0);
}

#[test]
fn feature_level_survives_replay_and_snapshot() {
    let mut controller = controller(1);
    let (records, result) = update(&mut controller, &[(GROUP_VERSION, 0, SAFE)], false);
    assert_eq!((records.len(), result), (1, Ok(())));
    let mut log = vec![records];
    for image in [controller.pending_image().clone(), replay(&log, 1)] {
        assert_eq!(image.finalized_level(GROUP_VERSION), 0);
        let loaded = snapshot::decode(&snapshot::encode(&image)).expect("the snapshot decodes");
        assert_eq!((loaded.finalized_level(GROUP_VERSION), loaded.hash()), (0, image.hash()));
    }
    let off = controller.pending_image().hash();
    log.push(update(&mut controller, &[(GROUP_VERSION, 1, UP)], false).0);
    assert_ne!(controller.pending_image().hash(), off);
    assert_eq!(replay(&log, 1).finalized_level(GROUP_VERSION), 1);
    log.push(update(&mut controller, &[(GROUP_VERSION, 0, UNSAFE)], false).0);
    assert_eq!(replay(&log, 1).finalized_level(GROUP_VERSION), 0);
}

#[test]
fn no_op_update_writes_no_records() {
    let mut controller = controller(1);
    for (updates, validate_only) in [
        (&[][..], false),
        (&[(GROUP_VERSION, 1, UP)], false),
        (&[(GROUP_VERSION, 1, SAFE)], false),
        (&[(GROUP_VERSION, 0, SAFE), (GROUP_VERSION, 1, UP)], false),
        (&[(GROUP_VERSION, 0, SAFE)], true),
        (&[(METADATA_VERSION, 30, UP)], false),
    ] {
        assert_eq!(update(&mut controller, updates, validate_only), (Vec::new(), Ok(())), "{updates:?}");
        assert_eq!(controller.pending_image().finalized_level(GROUP_VERSION), 1);
    }
}

/// The expected error messages match those of Apache Kafka 4.3.1.
#[test]
fn invalid_update_rejects_the_whole_request() {
    let mut controller = controller(1);
    for ((feature, level, upgrade_type), reason) in [
        ((GROUP_VERSION, 0, None), "The controller does not support the given upgrade type."),
        ((GROUP_VERSION, -1, SAFE), "A feature version cannot be less than 0."),
        (("no.such", 0, SAFE), "Feature no.such not found."),
        (("no.such", 1, UP), "Local controller 1 does not support this feature."),
        ((GROUP_VERSION, 2, UP), "Local controller 1 only supports versions 0-1"),
        ((METADATA_VERSION, 29, SAFE), "Local controller 1 only supports versions 30-30"),
        (
            (GROUP_VERSION, 0, UP),
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
             downgrade.",
        ),
    ] {
        let (records, result) = update(&mut controller, &[(feature, level, upgrade_type)], false);
        let error = result.expect_err(reason);
        assert_eq!(error.to_string(), format!("Invalid update version {level} for feature {feature}. {reason}"));
        assert_eq!((error.code().code(), records.len()), (95, 0));
    }
    let both = [(GROUP_VERSION, 0, SAFE), ("no.such", 1, UP)];
    assert!(update(&mut controller, &both, false).1.is_err());
    assert_eq!(controller.pending_image().finalized_level(GROUP_VERSION), 1);
    assert_eq!(update(&mut controller, &both[..1], false).1, Ok(()));
    for upgrade_type in [SAFE, UNSAFE] {
        let error = update(&mut controller, &[(GROUP_VERSION, 1, upgrade_type)], false)
            .1
            .expect_err("a downgrade to a higher level is rejected");
        assert!(error.to_string().ends_with("Can't downgrade to a newer version."), "{error}");
    }
}
