//! This broker's membership in the cluster, from startup to shutdown: joining the quorum, registration, the initial
//! users and topics, heartbeats, log reports and controlled shutdown.

mod advertised;
mod initial_topics;
mod initial_users;
mod joining;
mod log_reports;
mod manager;
mod min_insync_replicas;
mod pauses;
mod registration;

pub(crate) use advertised::{AdvertisedEndpoints, NodeEndpoint};
pub(crate) use initial_topics::create_initial_topics;
pub(crate) use initial_users::create_initial_users;
pub(crate) use joining::{JoiningNode, Membership, resolve_membership};
pub(crate) use manager::BrokerLifecycle;
pub(crate) use min_insync_replicas::publish_min_insync_replicas;
pub(crate) use pauses::PauseDetector;
pub(crate) use registration::{BrokerEpochs, Registration, quorum_address};
