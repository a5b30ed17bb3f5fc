//! Updates finalized feature levels, with the same validation as Kafka's controller (KIP-584, KIP-1022).

use std::collections::BTreeMap;

use chronik_protocol::types::BrokerId;

use super::EntryBuilder;
use crate::error::{FeatureUpdateError, UpdateFeaturesError};
use crate::features::feature;
use crate::record::{FinalizedFeature, Record};
use crate::request::{FeatureUpdate, UpdateFeatures, UpgradeType};

impl EntryBuilder<'_> {
    /// Applies all updates or none. If a feature appears more than once, its last update is used.
    pub(super) fn update_features(&mut self, request: UpdateFeatures) -> Result<(), UpdateFeaturesError> {
        let last: BTreeMap<String, FeatureUpdate> =
            request.updates.into_iter().map(|update| (update.feature.clone(), update)).collect();
        let mut records = Vec::new();
        for (name, update) in last {
            if let Err(reason) = self.check_feature(&update) {
                return Err(UpdateFeaturesError::Rejected { feature: name, level: update.level, reason });
            }
            let level = i32::from(update.level);
            if self.image.finalized_level(&name) != level {
                records.push(Record::FinalizedFeature(FinalizedFeature { name, level }));
            }
        }
        Ok(self.try_add(records)?)
    }

    fn check_feature(&self, update: &FeatureUpdate) -> Result<(), FeatureUpdateError> {
        let upgrade_type = update.upgrade_type.ok_or(FeatureUpdateError::UnknownUpgradeType)?;
        if update.level < 0 {
            return Err(FeatureUpdateError::Negative);
        }
        let controller = self.image.controller().unwrap_or(BrokerId::NONE);
        let Some(definition) = feature(&update.feature) else {
            // As in Kafka, level 0 of an unknown feature passes the range check and is then reported as not found.
            return Err(match update.level {
                0 => FeatureUpdateError::NotFound(update.feature.clone()),
                _ => FeatureUpdateError::NotSupported { controller },
            });
        };
        if !definition.supported.contains(&update.level) {
            let min = *definition.supported.start();
            let max = *definition.supported.end();
            return Err(FeatureUpdateError::OutOfRange { controller, min, max });
        }
        let current = self.image.finalized_level(&update.feature);
        let level = i32::from(update.level);
        match upgrade_type {
            UpgradeType::Upgrade if level < current => Err(FeatureUpdateError::DowngradeNotAllowed),
            UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade if level > current => {
                Err(FeatureUpdateError::DowngradeToNewer)
            }
            _ => Ok(()),
        }
    }
}
