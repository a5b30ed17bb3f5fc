//! The snapshot record that keeps the offsets of the system topics across restarts (`docs/decisions/groups.md`).

use prost::Message;
use serde::Serialize;

/// A record that stores the offsets and tombstones of one partition of a system topic. It occurs only in snapshots,
/// after the groups and transactional IDs.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct SystemPartitionRecord {
    /// The name of the system topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The partition index.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// The offset of the next record.
    #[prost(int64, tag = "3")]
    pub end_offset: i64,
    /// The offset of each key that has a value, in order of group ID or transactional ID. A group's generation precedes
    /// its committed offsets, which are in order of topic ID and partition.
    #[prost(int64, repeated, tag = "4")]
    pub offsets: Vec<i64>,
    /// The retained tombstones, oldest first.
    #[prost(message, repeated, tag = "5")]
    pub tombstones: Vec<Deletion>,
}

/// The tombstones, at consecutive offsets, for one group generation, one transactional ID, or a group's committed
/// offsets for one topic.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct Deletion {
    /// The offset of the first tombstone.
    #[prost(int64, tag = "1")]
    pub first_offset: i64,
    /// The group ID or transactional ID.
    #[prost(string, tag = "2")]
    pub id: String,
    /// The name of the topic whose committed offsets were deleted.
    #[prost(string, tag = "3")]
    pub topic: String,
    /// The partitions whose committed offsets were deleted. Empty for a generation or a transactional ID.
    #[prost(int32, repeated, tag = "4")]
    pub partitions: Vec<i32>,
}
