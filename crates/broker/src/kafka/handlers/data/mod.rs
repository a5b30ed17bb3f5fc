//! Handlers for the data path: producing, fetching and deleting records, offset lookups and producer IDs.

mod current_leader;
mod delete_records;
mod fetch;
mod fetch_session;
mod init_producer_id;
mod leadership;
mod list_offsets;
mod offset_for_leader_epoch;
mod produce;
mod producer_ids;

use std::sync::Arc;

use chronik_env::Env;
use chronik_metadata_log::ControllerHandle;

pub(crate) use self::fetch_session::FetchSessions;
pub(crate) use self::producer_ids::ProducerIds;
use super::RequestContext;
use crate::cluster::lifecycle::{AdvertisedEndpoints, PauseDetector};
use crate::cluster::reconciler::Reconciler;
use crate::context::settings::LiveSettings;
use crate::limits::backpressure::ResponseMemory;
use crate::metrics::Metrics;
use crate::partitions::{MarkerWriter, Partitions, ProducerBudget, ReplicationThrottle};

/// The isolation level of Fetch and ListOffsets that ends at the last stable offset.
const READ_COMMITTED: i8 = 1;

pub(crate) type Context<'a> = RequestContext<'a, Services>;

/// The broker components that the handlers of data path APIs, such as Produce and Fetch, use.
pub(crate) struct Services {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) advertised: Arc<AdvertisedEndpoints>,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) markers: Arc<MarkerWriter>,
    pub(crate) producer_budget: Arc<ProducerBudget>,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    /// The leader-side replication throttle, which limits the bytes sent to followers.
    pub(crate) throttle: ReplicationThrottle,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) pauses: Arc<PauseDetector>,
    /// The permits for searches by timestamp, which must leave threads for opening logs and for first appends.
    pub(crate) timestamp_searches: Arc<tokio::sync::Semaphore>,
    pub(crate) responses: Arc<ResponseMemory>,
    pub(crate) metrics: Arc<Metrics>,
}
