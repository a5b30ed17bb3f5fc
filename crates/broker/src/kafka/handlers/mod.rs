//! Request handlers, with one module per API and one directory per API family.
//!
//! A handler takes the latest version of a request and returns the latest version of the response. It never uses
//! sockets, and it accesses the broker only through its family's `Services`. Handlers are private, and the dispatcher
//! reaches each through the [`definition`] next to it.

#![allow(clippy::result_large_err, reason = "the error of a guard is a response, which is returned once per request")]

pub(crate) mod admin;
mod audited;
pub(crate) mod cluster;
mod context;
mod cost;
pub(crate) mod data;
pub(crate) mod definition;
pub(crate) mod group;
mod metering;
mod operations;
mod prelude;
mod transaction;

use chronik_metadata::request::{Limits, NewTopic, TopicDefaults};
use chronik_protocol::StrBytes;
use chronik_protocol::messages::TopicName as WireTopicName;

pub(crate) use self::context::RequestContext;
pub(crate) use self::metering::{Meter, Throttled};
use crate::context::wire::text;

/// The message that Apache Kafka sends with `THROTTLING_QUOTA_EXCEEDED`.
const QUOTA_EXCEEDED: &str = "The throttling quota has been exceeded.";

/// The error message for a topic request whose timeout is 0 or negative. As in Kafka, such a request changes nothing.
const TIMEOUT_NOT_POSITIVE: &str = "The request timeout is zero or negative, so no changes were made.";

/// Converts a topic name to the protocol's topic name type.
fn wire_name(name: &str) -> WireTopicName {
    WireTopicName(StrBytes::from_string(name.to_owned()))
}

/// Charges a topic creation to the controller mutation quota (KIP-599) and returns whether it may proceed. A topic
/// above the partition limit is not charged, because the controller will reject it.
fn charge_topic_creation<B>(
    cx: &RequestContext<'_, B>,
    topic: &NewTopic,
    defaults: &TopicDefaults,
    strict: bool,
) -> bool {
    let partitions = match topic.num_partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        count if count < 0 => defaults.num_partitions.max(0) as usize,
        count => count as usize,
    };
    partitions > Limits::default().max_new_partitions as usize || cx.charge_mutation(partitions, strict)
}
