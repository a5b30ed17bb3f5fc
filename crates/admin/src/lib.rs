//! Views of a whole cluster that combine the responses of several brokers. The command line and the HTTP API share
//! them.
//!
//! A view uses only a [`chronik_client::Client`], so it shows what that client's user may see, and also works with
//! Apache Kafka. This crate never prints anything and never changes a cluster.

pub mod assignment;
pub mod disk_space;
pub mod fenced;
pub mod groups;
pub mod record_times;
pub mod redundancy;
pub mod repair_steps;
pub mod replicas;

use std::time::Duration;

/// The timeout for each node when a view queries several, so that an offline node does not stall the view.
pub const NODE_QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The time in milliseconds that a voter may lag before it is reported as unhealthy. The allowance covers a quick
/// restart.
pub const MAX_VOTER_LAG_MS: i64 = 5_000;

/// Joins the text of `items` with `separator`.
pub fn join(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}
