//! This broker among the others: how it becomes known to them, and what it does when the world changes.

mod advertised;
mod audit_topic;
mod connection;
mod dialer;
mod initial_topics;
mod initial_users;
mod joining;
mod mender;
mod min_insync_replicas;
mod peers;
mod reconciler;
mod registration;
mod replica_fetcher;
mod session;

pub(crate) use advertised::{Advertised, NodeEndpoint};
pub(crate) use audit_topic::AuditTopic;
pub(crate) use dialer::reach;
pub(crate) use initial_topics::create_initial_topics;
pub(crate) use initial_users::create_initial_users;
pub(crate) use joining::{Applicant, Place, find_place};
pub(crate) use mender::Mender;
pub(crate) use min_insync_replicas::share_min_insync_replicas;
pub(crate) use peers::Peers;
pub(crate) use reconciler::Reconciler;
pub(crate) use registration::{Registration, address_among_nodes};
pub(crate) use replica_fetcher::ReplicaFetchers;
pub(crate) use session::Session;
