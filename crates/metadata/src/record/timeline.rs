//! Metadata records that only the [`timeline`](crate::timeline) reads. They do not change the image
//! (`docs/decisions/metadata.md`).

use prost::Message;
use serde::Serialize;

/// A record of the time at which the controller wrote an entry.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct Timestamp {
    /// The time in milliseconds since the Unix epoch.
    #[prost(int64, tag = "1")]
    pub time_ms: i64,
}

/// A record of the reason for a rebalance. It is in the entry that stores the group's new generation or epoch.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct Rebalance {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The new generation of a classic group, or the new epoch of a consumer group (KIP-848).
    #[prost(int32, tag = "2")]
    pub epoch: i32,
    /// Whether the group is a classic group.
    #[prost(bool, tag = "3")]
    pub is_classic: bool,
    /// The reason, in complete sentences.
    #[prost(string, tag = "4")]
    pub reason: String,
}
