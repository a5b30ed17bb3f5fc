//! This broker's part in the cluster: joining the quorum, registration, heartbeats, replica fetching and repair, and
//! applying metadata changes.

mod advertised;
mod audit_topic;
mod connection;
mod dialer;
mod initial_topics;
mod initial_users;
mod joining;
mod lifecycle;
mod min_insync_replicas;
mod peers;
mod reconciler;
mod registration;
mod replica_fetcher;
mod replica_repair;
mod resolver;

pub(crate) use advertised::{AdvertisedEndpoints, NodeEndpoint};
pub(crate) use audit_topic::AuditTopicWriter;
pub(crate) use connection::NODE_CLIENT_ID;
pub(crate) use dialer::connect_to_host;
pub(crate) use initial_topics::create_initial_topics;
pub(crate) use initial_users::create_initial_users;
pub(crate) use joining::{JoiningNode, Membership, resolve_membership};
pub(crate) use lifecycle::BrokerLifecycle;
pub(crate) use min_insync_replicas::publish_min_insync_replicas;
pub(crate) use peers::Peers;
pub(crate) use reconciler::{Reconciler, Stage};
pub(crate) use registration::{Registration, quorum_address};
pub(crate) use replica_fetcher::ReplicaFetchers;
pub(crate) use replica_repair::ReplicaRepairer;
