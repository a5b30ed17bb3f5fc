//! Records: in, out, where they are, and how far they go back.

mod current_leader;
pub(crate) mod delete_records;
pub(crate) mod fetch;
mod fetch_session;
pub(crate) mod init_producer_id;
pub(crate) mod list_offsets;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod produce;
mod producer_ids;

use std::sync::Arc;

use chronik_env::Env;
use chronik_quorum::ControllerHandle;

pub(crate) use self::fetch_session::FetchSessions;
pub(crate) use self::producer_ids::ProducerIds;
use super::RequestContext;
use crate::backpressure::ResponseMemory;
use crate::cluster::{Advertised, Reconciler};
use crate::metrics::Metrics;
use crate::partitions::{Partitions, Throttle};
use crate::settings::LiveSettings;

pub(crate) type Context<'a> = RequestContext<'a, Services>;

/// What these handlers are given.
pub(crate) struct Services {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) advertised: Arc<Advertised>,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    /// Of what followers are sent.
    pub(crate) throttle: Throttle,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) responses: Arc<ResponseMemory>,
    pub(crate) metrics: Arc<Metrics>,
}
