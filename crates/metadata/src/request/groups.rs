//! Controller requests that store consumer groups and committed offsets.

use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

use crate::record::{ConsumerGroupRecord, ConsumerMember, ConsumerTarget, GroupRecord, TopicPartitions};

/// The limits for one write of a group coordinator, from the coordinator's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteLimits {
    /// The maximum encoded size of the write in bytes. It has no effect below the controller's own limit for an entry.
    pub max_entry_bytes: usize,
    /// For an offset commit, the principal or IP address that commits and its budget in bytes.
    pub budget: Option<(String, u64)>,
}

/// A request to persist a generation of a classic group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreGroup {
    /// The group generation to store. The controller overwrites its `changed_ms` timestamp.
    pub group: GroupRecord,
    /// The reason for the rebalance that this request stores, or empty if it stores none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// A request to persist changes to a consumer group atomically (KIP-848).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreConsumerGroup {
    /// The consumer group's ID, its group epoch, and the epoch of its target assignment.
    pub epochs: ConsumerGroupRecord,
    /// The IDs of the removed members.
    pub removed: Vec<String>,
    /// The new or changed members.
    pub members: Vec<ConsumerMember>,
    /// The new or changed target assignments.
    pub targets: Vec<ConsumerTarget>,
    /// The reason for the rebalance that this request stores, or empty if it stores none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// The offset to commit for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewOffset {
    /// The partition index.
    pub partition: PartitionId,
    /// The offset to commit.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or -1 if the client did not provide it.
    pub leader_epoch: LeaderEpoch,
    /// The free-form metadata string that the client commits with the offset.
    pub metadata: String,
}

/// A request to store an offset commit that the group coordinator has validated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitOffsets {
    /// The group ID.
    pub group_id: String,
    /// The offsets, grouped by topic ID.
    pub topics: Vec<(TopicId, Vec<NewOffset>)>,
    /// The retention time in milliseconds that the client requested, or `None` to use the group's offset retention.
    pub retention_ms: Option<i64>,
}

/// A request to delete groups, either for a client or because they are empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveGroups {
    /// The IDs of the groups to delete.
    pub group_ids: Vec<String>,
    /// Whether to skip groups that have committed offsets.
    pub only_without_offsets: bool,
}

/// A request to delete committed offsets, either for a client or because they have expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteOffsets {
    /// The group ID.
    pub group_id: String,
    /// The partitions whose offsets are deleted.
    pub topics: Vec<TopicPartitions>,
    /// The cutoff in milliseconds since the Unix epoch: offsets committed after it are kept. `i64::MAX` for a deletion
    /// that a client requested.
    pub committed_until_ms: i64,
}
