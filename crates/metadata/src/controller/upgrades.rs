//! Raises the cluster's feature level when all nodes support a higher one (`docs/decisions/operations.md`).

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::BrokerId;

use super::ControllerConfig;
use super::sessions::BrokerSessions;
use crate::feature_level::is_known;
use crate::image::Image;
use crate::record::{FeatureLevel, Record};

/// The time in milliseconds for which a new controller waits for [`ControllerConfig::expected_nodes`] to join.
const JOIN_TIMEOUT_MS: u64 = 20_000;

/// Returns the record that raises the feature level to the highest one that every broker and quorum member supports, if
/// that is above the current level. The controller has been active for `active_ms`.
pub(super) fn feature_level_record(
    image: &Image,
    sessions: &BrokerSessions,
    config: &ControllerConfig,
    active_ms: u64,
) -> Option<Record> {
    let awaits_nodes = image.quorum().count().max(1) < config.expected_nodes && active_ms < JOIN_TIMEOUT_MS;
    if image.feature_level() >= config.supported_level || awaits_nodes {
        return None;
    }
    let controller = image.controller()?;
    // A node may have been downgraded since an earlier heartbeat, so it must confirm its level after the last restart
    // of any other node.
    let last_registration = image.nodes().map(|broker| broker.epoch).max().unwrap_or(-1);
    let confirmed_level = |id: BrokerId| match sessions.last_heartbeat(id).filter(|_| sessions.is_alive(image, id)) {
        Some(heartbeat) if heartbeat.metadata_offset >= last_registration => heartbeat.supported_level,
        None if is_injected(Fault::FeatureLevelRaisedEarly) => config.supported_level,
        _ => 0,
    };
    let nodes = image.nodes().map(|broker| broker.id).chain(image.quorum().map(|member| member.node_id()));
    let level = nodes.filter(|id| *id != controller).map(confirmed_level).fold(config.supported_level, u32::min);
    (level > image.feature_level() && is_known(level)).then_some(Record::FeatureLevel(FeatureLevel { level }))
}
