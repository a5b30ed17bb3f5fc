//! Handlers for the APIs that describe the cluster: API versions, brokers, topics, coordinators and the metadata
//! quorum.

mod all_topics;
pub(crate) mod api_versions;
mod auto_create;
mod describe_cluster;
mod describe_quorum;
mod describe_topic_partitions;
mod find_coordinator;
mod metadata;
mod sasl;
mod topic_metadata;

use std::sync::Arc;

use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::BrokerId;

pub(crate) use self::all_topics::AllTopicsCache;
use super::RequestContext;
use crate::cluster::lifecycle::AdvertisedEndpoints;
use crate::context::settings::LiveSettings;
use crate::log_dir::Identity;
use crate::partitions::Partitions;

pub(crate) type Context<'a> = RequestContext<'a, Services>;

/// The broker components that the handlers of cluster description APIs, such as Metadata and DescribeCluster, use.
pub(crate) struct Services {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) identity: Arc<Identity>,
    pub(crate) advertised: Arc<AdvertisedEndpoints>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) all_topics: AllTopicsCache,
}

impl Services {
    /// Returns the controller ID to report to clients.
    fn controller_id(&self, image: &Image) -> BrokerId {
        advertised_controller(image, self.controller.controller(), self.settings.node_id())
    }
}

/// Chooses the controller ID to report to clients: the active controller if it is an unfenced broker, otherwise this
/// broker or any other unfenced broker, or -1 if there is none.
///
/// As in Apache Kafka, the ID must be in the broker list, because clients wait for a controller that is not listed
/// (librdkafka indefinitely). Any broker can forward requests to the active controller.
fn advertised_controller(image: &Image, controller: Option<BrokerId>, node_id: BrokerId) -> BrokerId {
    let mut up = image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id);
    let is_up = |id: &BrokerId| image.broker(*id).is_some_and(|broker| !broker.fenced);
    controller.filter(is_up).or_else(|| Some(node_id).filter(is_up)).or_else(|| up.next()).unwrap_or(BrokerId::NONE)
}

#[cfg(test)]
mod tests {
    use chronik_metadata::Record;
    use chronik_metadata::record::RegisterBroker;
    use chronik_protocol::types::{LeaderEpoch, Offset};

    use super::*;

    #[test]
    fn advertised_controller_is_an_unfenced_broker() {
        let mut image = Image::default();
        let broker =
            |broker_id, fenced| Record::RegisterBroker(RegisterBroker { broker_id, fenced, ..Default::default() });
        image.apply(Offset(0), LeaderEpoch(0), &[broker(1, true), broker(2, false), broker(3, false)]);
        let advertised = |controller: Option<i32>, node_id| {
            advertised_controller(&image, controller.map(BrokerId), BrokerId(node_id)).0
        };
        assert_eq!(
            (advertised(Some(3), 2), advertised(None, 3), advertised(Some(1), 3), advertised(Some(1), 1)),
            (3, 3, 3, 2)
        );
        assert_eq!(advertised_controller(&Image::default(), Some(BrokerId(1)), BrokerId(1)), -1);
    }
}
