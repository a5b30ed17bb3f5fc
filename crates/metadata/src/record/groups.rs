//! Metadata records for consumer groups and committed offsets.

use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{Id, opaque_bytes};

/// A member of a classic group and its assignment.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct GroupMember {
    /// The member ID.
    #[prost(string, tag = "1")]
    pub member_id: String,
    /// The `group.instance.id` of a static member (KIP-345).
    #[prost(string, optional, tag = "2")]
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    #[prost(string, tag = "3")]
    pub client_id: String,
    /// The host from which the member connected.
    #[prost(string, tag = "4")]
    pub client_host: String,
    /// The session timeout in milliseconds.
    #[prost(int32, tag = "5")]
    pub session_timeout_ms: i32,
    /// The rebalance timeout in milliseconds.
    #[prost(int32, tag = "6")]
    pub rebalance_timeout_ms: i32,
    /// The member's JoinGroup metadata for the selected protocol, as opaque bytes.
    #[serde(with = "opaque_bytes")]
    #[prost(bytes = "bytes", tag = "7")]
    pub metadata: Bytes,
    /// The assignment from the group leader, as opaque bytes.
    #[serde(with = "opaque_bytes")]
    #[prost(bytes = "bytes", tag = "8")]
    pub assignment: Bytes,
}

/// A record that stores one generation of a classic group, replacing the previous membership. Committed offsets are not
/// affected.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct GroupRecord {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The protocol type, such as `consumer`.
    #[prost(string, optional, tag = "2")]
    pub protocol_type: Option<String>,
    /// The generation ID.
    #[prost(int32, tag = "3")]
    pub generation: i32,
    /// The selected protocol, such as the assignor `range`.
    #[prost(string, optional, tag = "4")]
    pub protocol: Option<String>,
    /// The member ID of the group leader.
    #[prost(string, optional, tag = "5")]
    pub leader: Option<String>,
    /// The members, in the order in which they joined.
    #[prost(message, repeated, tag = "6")]
    pub members: Vec<GroupMember>,
    /// The time at which this generation was stored, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "7")]
    pub changed_ms: i64,
    /// The principal or IP address whose budget the members are charged to. Empty if it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[prost(string, tag = "8")]
    pub owner: String,
}

/// A record that deletes a group with its members and its committed and pending offsets.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RemoveGroup {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
}

/// The committed offset for one partition.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct PartitionOffset {
    /// The partition index.
    #[prost(int32, tag = "1")]
    pub partition: i32,
    /// The committed offset.
    #[prost(int64, tag = "2")]
    pub offset: i64,
    /// The leader epoch of the last consumed record, or `None` if the client did not provide it.
    #[prost(int32, optional, tag = "3")]
    pub leader_epoch: Option<i32>,
    /// The metadata string that the client committed with the offset.
    #[prost(string, tag = "4")]
    pub metadata: String,
    /// The commit time in milliseconds since the Unix epoch.
    #[prost(int64, tag = "5")]
    pub committed_ms: i64,
    /// The expiry time in milliseconds since the Unix epoch, if the client requested a retention time.
    #[prost(int64, optional, tag = "6")]
    pub expires_ms: Option<i64>,
}

/// The committed offsets for one topic.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct TopicOffsets {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The offset for each partition.
    #[prost(message, repeated, tag = "2")]
    pub partitions: Vec<PartitionOffset>,
}

/// A record that commits offsets for a group, replacing earlier offsets for the same partitions. It creates the group
/// if necessary.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct OffsetCommit {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The offsets, grouped by topic.
    #[prost(message, repeated, tag = "2")]
    pub topics: Vec<TopicOffsets>,
    /// The principal or IP address whose budget the group's offsets are charged to. Empty if it is unchanged.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[prost(string, tag = "3")]
    pub owner: String,
}

/// A set of partitions of one topic.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct TopicPartitions {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The partition indexes.
    #[prost(int32, repeated, tag = "2")]
    pub partitions: Vec<i32>,
}

/// A record that deletes committed offsets of a group or, as `DropPendingOffsets`, its pending offsets in all
/// transactions.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RemoveOffsets {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The partitions whose offsets are deleted.
    #[prost(message, repeated, tag = "2")]
    pub topics: Vec<TopicPartitions>,
}

/// A record that stores the epochs of a consumer group (KIP-848). It converts a classic group with the same ID,
/// dropping its generation and keeping its offsets.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct ConsumerGroupRecord {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The group epoch.
    #[prost(int32, tag = "2")]
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    #[prost(int32, tag = "3")]
    pub target_epoch: i32,
    /// A hash of the subscribed topics. A change triggers a new target assignment.
    #[prost(fixed64, tag = "4")]
    pub topics_digest: u64,
    /// The principal or IP address whose budget the members are charged to. Empty if it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[prost(string, tag = "5")]
    pub owner: String,
}

/// The partitions of one topic that a consumer group member owns.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct OwnedPartitions {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The partition indexes.
    #[prost(int32, repeated, tag = "2")]
    pub partitions: Vec<i32>,
    /// For each entry of `partitions`, the member epoch in which it was assigned.
    #[prost(int32, repeated, tag = "3")]
    pub epochs: Vec<i32>,
}

/// A protocol (assignor) that a classic group member supports.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct ClassicProtocol {
    /// The protocol name, such as `range`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The member's metadata for this protocol, as opaque bytes.
    #[serde(with = "opaque_bytes")]
    #[prost(bytes = "bytes", tag = "2")]
    pub metadata: Bytes,
}

/// The additional state of a consumer group member that uses the classic protocol.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct ClassicMembership {
    /// The session timeout in milliseconds.
    #[prost(int32, tag = "1")]
    pub session_timeout_ms: i32,
    /// The supported protocols, in order of preference.
    #[prost(message, repeated, tag = "2")]
    pub protocols: Vec<ClassicProtocol>,
}

/// A record that stores a consumer group member and its current assignment, replacing its previous state (KIP-848).
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct ConsumerMember {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The member ID.
    #[prost(string, tag = "2")]
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    #[prost(string, optional, tag = "3")]
    pub instance_id: Option<String>,
    /// The member's rack (`client.rack`), if set.
    #[prost(string, optional, tag = "4")]
    pub rack_id: Option<String>,
    /// The member's `client.id`.
    #[prost(string, tag = "5")]
    pub client_id: String,
    /// The host from which the member connected.
    #[prost(string, tag = "6")]
    pub client_host: String,
    /// The rebalance timeout in milliseconds.
    #[prost(int32, tag = "7")]
    pub rebalance_timeout_ms: i32,
    /// The names of the subscribed topics.
    #[prost(string, repeated, tag = "8")]
    pub subscribed_names: Vec<String>,
    /// The regular expression of a pattern subscription, if any.
    #[prost(string, optional, tag = "9")]
    pub subscribed_regex: Option<String>,
    /// The server-side assignor that the member requested, if any.
    #[prost(string, optional, tag = "10")]
    pub server_assignor: Option<String>,
    /// The member epoch.
    #[prost(int32, tag = "11")]
    pub epoch: i32,
    /// The previous member epoch.
    #[prost(int32, tag = "12")]
    pub previous_epoch: i32,
    /// Kafka's member state ID: 0 stable, 1 unrevoked partitions, 2 unreleased partitions.
    #[prost(int32, tag = "13")]
    pub state: i32,
    /// The partitions currently assigned to the member.
    #[prost(message, repeated, tag = "14")]
    pub assigned: Vec<OwnedPartitions>,
    /// The partitions that the member must still revoke.
    #[prost(message, repeated, tag = "15")]
    pub revoking: Vec<OwnedPartitions>,
    /// The classic protocol state, or `None` if the member uses the consumer protocol.
    #[prost(message, optional, tag = "16")]
    pub classic: Option<ClassicMembership>,
}

/// A record that removes members from a consumer group, along with their target assignments.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RemoveConsumerMembers {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The IDs of the members to remove.
    #[prost(string, repeated, tag = "2")]
    pub member_ids: Vec<String>,
}

/// A record that stores the target assignment of a consumer group member, replacing the previous one.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct ConsumerTarget {
    /// The group ID.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The member ID.
    #[prost(string, tag = "2")]
    pub member_id: String,
    /// The partitions in the target assignment.
    #[prost(message, repeated, tag = "3")]
    pub topics: Vec<TopicPartitions>,
}
