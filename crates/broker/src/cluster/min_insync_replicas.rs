//! The `min.insync.replicas` that a node is started with. Which replicas are eligible follows from it (KIP-966), and the controller goes by the
//! metadata alone: so it is written there, as Kafka's controller does.

use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_metadata::request::{ConfigResource, ResourceChanges, SetConfigs};
use chronik_protocol::types::BrokerId;
use chronik_quorum::ControllerHandle;
use tracing::warn;

/// Where none is set for all brokers yet. Until it is, leaders ask for more than the controller counts on, which loses nothing. `own`: what the
/// settings of the start say, if anything.
pub(crate) async fn share_min_insync_replicas(controller: &ControllerHandle, node_id: BrokerId, own: Option<usize>) {
    let image = controller.image();
    if let Some(of_one) = image.broker_configs(Some(node_id)).get(MIN_INSYNC_REPLICAS) {
        warn!(
            "{MIN_INSYNC_REPLICAS}={of_one} of this broker alone has no effect: set it for all brokers, or for topics"
        );
    }
    let Some(own) = own else { return };
    match image.broker_configs(None).get(MIN_INSYNC_REPLICAS) {
        None if own == 1 => {}
        Some(of_all) if of_all.trim().parse() == Ok(own) => {}
        Some(of_all) => warn!(
            "{MIN_INSYNC_REPLICAS}={own} has no effect: it is {of_all} for all brokers, which `chronik config set --all-brokers` changes"
        ),
        None => {
            let changes = vec![(MIN_INSYNC_REPLICAS.to_owned(), Some(own.to_string()))];
            let resources = vec![ResourceChanges { resource: ConfigResource::Broker(None), changes, replace: false }];
            if let Err(e) = controller.set_configs(SetConfigs { resources, validate_only: false }).await {
                warn!("{MIN_INSYNC_REPLICAS}={own} may hold for this node alone until the next start: {e}");
            }
        }
    }
}
