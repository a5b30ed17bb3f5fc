//! Publishes this node's static `min.insync.replicas` as the cluster-wide default.
//!
//! Eligible leader replicas (KIP-966) depend on this setting, and the controller reads only the metadata log. The value
//! is therefore written to the metadata log, as Kafka's controller does.

use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_metadata::request::{ConfigResource, ResourceChanges, SetConfigs};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::BrokerId;
use tracing::warn;

/// Writes `static_value` as the cluster-wide `min.insync.replicas` unless a cluster-wide value exists, and warns about
/// values that have no effect. `static_value` is `None` if the startup configuration does not set the key.
///
/// Until the write is committed, the controller assumes the default, and leaders enforce `static_value` only if it is
/// stricter, so no data can be lost.
pub(crate) async fn publish_min_insync_replicas(
    controller: &ControllerHandle,
    node_id: BrokerId,
    static_value: Option<usize>,
) {
    let image = controller.image();
    if let Some(broker_value) = image.broker_configs(Some(node_id)).get(MIN_INSYNC_REPLICAS) {
        warn!(
            "ignoring the per-broker override {MIN_INSYNC_REPLICAS}={broker_value}; set it as a cluster-wide default \
             or on individual topics"
        );
    }
    let Some(static_value) = static_value else { return };
    match image.broker_configs(None).get(MIN_INSYNC_REPLICAS) {
        Some(cluster_value) if cluster_value.trim().parse() == Ok(static_value) => {}
        Some(cluster_value) => warn!(
            "ignoring the static setting {MIN_INSYNC_REPLICAS}={static_value} because the cluster-wide default is \
             {cluster_value}; change the default with `chronik config set --all-brokers`"
        ),
        None => {
            let changes = vec![(MIN_INSYNC_REPLICAS.to_owned(), Some(static_value.to_string()))];
            let resources = vec![ResourceChanges { resource: ConfigResource::Broker(None), changes, replace: false }];
            if let Err(e) = controller.set_configs(SetConfigs { resources, validate_only: false }).await {
                warn!(
                    "cannot store {MIN_INSYNC_REPLICAS}={static_value} as the cluster-wide default, so other brokers \
                     might use a different value. This broker tries again at its next start: {e}"
                );
            }
        }
    }
}
