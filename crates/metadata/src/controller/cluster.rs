//! Activates a controller and writes the initial records of a new cluster.

use super::{ControllerConfig, EntryBuilder};
use crate::error::ActivateError;
use crate::record::{ClusterCreated, ControllerElected, FeatureLevel, Record};
use crate::request::Activate;

impl EntryBuilder<'_> {
    pub(super) fn activate(&mut self, request: Activate, config: &ControllerConfig) -> Result<(), ActivateError> {
        let mut records = Vec::new();
        match self.image.cluster_id() {
            Some(found) if found != request.cluster_id => {
                return Err(ActivateError::ClusterIdMismatch {
                    found: found.to_owned(),
                    requested: request.cluster_id,
                });
            }
            Some(_) => {}
            None => records.push(Record::ClusterCreated(ClusterCreated {
                cluster_id: request.cluster_id,
                created_ms: self.now_ms,
            })),
        }
        match self.image.feature_level() {
            0 => records.push(Record::FeatureLevel(FeatureLevel { level: config.initial_level })),
            found if found > config.supported_level => {
                return Err(ActivateError::NewerFeatureLevel { found, supported: config.supported_level });
            }
            _ => {}
        }
        let is_new = self.image.cluster_id().is_none();
        self.add_unchecked(records);
        let reason = if is_new { "The node created the cluster.".to_owned() } else { request.reason };
        let elected = ControllerElected { controller_id: request.node_id.0, elected_ms: self.now_ms, reason };
        self.add_unchecked(vec![Record::ControllerElected(elected)]);
        Ok(())
    }
}
