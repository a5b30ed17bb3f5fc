//! The admin procedures that the native commands, the Kafka-compatible tools and the HTTP API share.
//!
//! A procedure collects facts through a [`chronik_client::Client`], so it has the permissions of that client's user and
//! also works with Apache Kafka. Pure functions turn the facts into a diagnosis. This crate never parses input
//! and never prints.

pub mod assignment;
pub mod disk_space;
pub mod fenced;
pub mod groups;
pub mod health;
pub mod lag;
pub mod offset_reset;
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
