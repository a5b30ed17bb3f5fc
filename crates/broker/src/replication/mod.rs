//! Copies records from other brokers: the replica fetchers of followers, and the repair of corrupt ranges.

mod fetcher;
mod repair;

pub(crate) use fetcher::ReplicaFetchers;
pub(crate) use repair::ReplicaRepairer;
