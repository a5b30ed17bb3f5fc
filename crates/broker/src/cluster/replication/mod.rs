//! Copies records from other brokers: the replica fetchers of followers, and the repair of corrupt ranges.

mod fetcher;
mod probes;
mod repair;

pub(crate) use fetcher::ReplicaFetchers;
pub(crate) use probes::LeaderProbes;
pub(crate) use repair::ReplicaRepairer;
