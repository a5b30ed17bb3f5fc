//! Metadata record types and their binary encoding.
//!
//! Records are written to the log in an [`entry`](crate::entry). Each record consists of an envelope, with the type
//! (u16, big-endian) and version (u8), followed by a protobuf payload. Unknown protobuf fields are skipped. An unknown
//! record type or version is an error, because skipping the record would make the images of different nodes diverge.
//! A new type or field therefore needs a new level in [`crate::feature_level`].
//!
//! Type numbers are grouped by tens and never reused: 0 cluster, 10 brokers, 20 topics, 30 configs, 40 producer IDs, 50
//! groups and offsets, 60 transactions, 70 users, ACLs and quotas, 80 the timeline, 90 tests.
//!
//! Records implement `Serialize` so that users can read the `__meta` topic as JSON. Those that also implement
//! `Deserialize` are part of requests that nodes forward to the controller.

mod credentials;
mod groups;
mod system_topics;
mod timeline;
mod transactions;

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use chronik_protocol::id::{decode_id, encode_id};
use chronik_protocol::types::{BrokerId, TopicId};
use prost::Message;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use self::credentials::{
    DelegationTokenRecord, RemoveDelegationToken, RemoveScramCredential, SaltSecret, ScramCredentialRecord,
};
pub use self::groups::{
    ClassicMembership, ClassicProtocol, ConsumerGroupRecord, ConsumerMember, ConsumerTarget, GroupMember, GroupRecord,
    OffsetCommit, OwnedPartitions, PartitionOffset, RemoveConsumerMembers, RemoveGroup, RemoveOffsets, TopicOffsets,
    TopicPartitions,
};
pub use self::system_topics::{Deletion, SystemPartitionRecord};
pub use self::timeline::{Rebalance, Timestamp};
pub use self::transactions::{
    AbortTransactions, EndTransaction, EndedTransactionRecord, ExtendTransaction, LastTransaction, MarkersReplicated,
    PendingOffset, ProducerRecord, RemoveTransactionalId, StagedOffsets, TransactionalIdRecord,
};

/// The size in bytes of the record type and version that precede the payload.
pub const ENVELOPE_LEN: usize = 3;

/// A UUID, such as a topic ID, stored as two 64-bit halves. Encodes to 18 bytes, including two protobuf tags.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Id {
    /// The most significant 64 bits.
    #[prost(fixed64, tag = "1")]
    pub high: u64,
    /// The least significant 64 bits.
    #[prost(fixed64, tag = "2")]
    pub low: u64,
}

impl From<TopicId> for Id {
    fn from(id: TopicId) -> Self {
        let (high, low) = id.as_u64_pair();
        Id { high, low }
    }
}

impl Id {
    /// Returns the ID as a UUID.
    pub fn uuid(self) -> TopicId {
        TopicId::from_u64_pair(self.high, self.low)
    }
}

/// Serializes the ID in base64, as Kafka's tools print it.
impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&encode_id(self.uuid()))
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        decode_id(&text).map(Id::from).ok_or_else(|| D::Error::custom("invalid ID: expected a base64-encoded UUID"))
    }
}

/// Serde support for opaque client bytes, which are written as base64 in human-readable formats.
mod opaque_bytes {
    use super::*;

    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.serialize_str(&BASE64.encode(bytes)),
            false => serializer.serialize_bytes(bytes),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        deserializer.deserialize_byte_buf(BytesVisitor)
    }

    struct BytesVisitor;

    impl Visitor<'_> for BytesVisitor {
        type Value = Bytes;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
            Ok(Bytes::copy_from_slice(bytes))
        }
    }
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

fn serialize_f64_bits<S: Serializer>(bits: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    bits.map(f64::from_bits).serialize(serializer)
}

/// A list of broker IDs, wrapped in a message so that an absent list can be distinguished from an empty one.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct BrokerList {
    /// The broker IDs.
    #[prost(int32, repeated, tag = "1")]
    pub ids: Vec<i32>,
}

impl BrokerList {
    /// Creates a list of the given brokers, in the same order.
    pub fn new(brokers: &[BrokerId]) -> Self {
        BrokerList { ids: BrokerId::to_integers(brokers) }
    }
}

/// The first record of a metadata log, which creates the cluster.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct ClusterCreated {
    /// The Kafka cluster ID, an arbitrary single-line string.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// The creation time in milliseconds since the Unix epoch.
    #[prost(int64, tag = "2")]
    pub created_ms: i64,
}

/// A record that sets the feature level of the metadata format; see [`crate::feature_level`].
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct FeatureLevel {
    /// The new feature level.
    #[prost(uint32, tag = "1")]
    pub level: u32,
}

/// The record of [`TEST_LEVEL`](crate::feature_level::TEST_LEVEL). It changes nothing.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct TestMarker {
    /// The time of the request in milliseconds since the Unix epoch.
    #[prost(int64, tag = "1")]
    pub time_ms: i64,
}

/// A record of a node becoming the active controller. It is in the first entry of each controller epoch, so that the
/// epoch is durable before it is used.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct ControllerElected {
    /// The node ID of the new controller.
    #[prost(int32, tag = "1")]
    pub controller_id: i32,
    /// The election time in milliseconds since the Unix epoch.
    #[prost(int64, tag = "2")]
    pub elected_ms: i64,
    /// The reason for the election, in complete sentences. Empty if it is unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[prost(string, tag = "3")]
    pub reason: String,
}

/// A record that sets the finalized level of a Kafka feature (KIP-584).
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct FinalizedFeature {
    /// The name of a feature in [`crate::features::FEATURES`], such as `group.version`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The new level. Level 0 disables the feature.
    #[prost(int32, tag = "2")]
    pub level: i32,
}

/// A record that adds or removes a member of the metadata quorum, or changes its role or address. Except in a forced
/// quorum recovery, an entry has at most one of these records, and it comes first.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct QuorumMember {
    /// The member ID: the offset of the entry that admitted the member, plus one. A node that rejoins with an empty
    /// disk gets a new member ID.
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    /// The member's `node.id`.
    #[prost(int32, tag = "2")]
    pub node_id: i32,
    /// The ID of the member's data directory.
    #[prost(message, required, tag = "3")]
    pub directory_id: Id,
    /// The role: [`QuorumMember::REMOVED`], [`QuorumMember::OBSERVER`] or [`QuorumMember::VOTER`].
    #[prost(int32, tag = "4")]
    pub role: i32,
    /// The host at which other nodes connect to the member.
    #[prost(string, tag = "5")]
    pub host: String,
    /// The port at which other nodes connect to the member, or 0 if the member has no listener for them. Such a member
    /// polls the voters for its Raft messages.
    #[prost(uint32, tag = "6")]
    pub port: u32,
    /// Whether the member has `process.roles=broker`, so that it must not become a voter.
    #[prost(bool, tag = "7")]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_broker_only: bool,
}

impl QuorumMember {
    /// The `role` of a record that removes its member from the quorum.
    pub const REMOVED: i32 = 0;
    /// The role of a member that replicates the metadata log but does not vote (a Raft learner).
    pub const OBSERVER: i32 = 1;
    /// The role of a member that votes and counts toward the majority.
    pub const VOTER: i32 = 2;

    /// Returns the member's `node.id`.
    pub fn node_id(&self) -> BrokerId {
        BrokerId(self.node_id)
    }
}

/// The advertised address of one broker listener.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct Endpoint {
    /// The listener name, such as `PLAINTEXT`.
    #[prost(string, tag = "1")]
    pub listener: String,
    /// The advertised host name or IP address.
    #[prost(string, tag = "2")]
    pub host: String,
    /// The advertised port, from 0 to 65535.
    #[prost(uint32, tag = "3")]
    pub port: u32,
    /// Kafka's security protocol ID: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    #[prost(int32, tag = "4")]
    pub security_protocol: i32,
}

/// A record that registers a broker or replaces its registration, for example to fence it.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RegisterBroker {
    /// The broker ID.
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// The broker epoch: the metadata log offset at which the broker first registered since it last started.
    #[prost(int64, tag = "2")]
    pub broker_epoch: i64,
    /// The random ID of the broker's process.
    #[prost(message, required, tag = "3")]
    pub incarnation_id: Id,
    /// The advertised listeners.
    #[prost(message, repeated, tag = "4")]
    pub endpoints: Vec<Endpoint>,
    /// The rack (`broker.rack`), if configured.
    #[prost(string, optional, tag = "5")]
    pub rack: Option<String>,
    /// Whether the broker is fenced. A fenced broker stays registered but is in no ISR and leads no partitions.
    #[prost(bool, tag = "6")]
    pub fenced: bool,
    /// The registration time in milliseconds since the Unix epoch.
    #[prost(int64, tag = "7")]
    pub registered_ms: i64,
    /// The metadata log offset at which the broker was last fenced, unfenced or registered as a new incarnation, or at
    /// which its `broker.drain` setting last changed. Each of these events can move group coordinators.
    #[prost(int64, tag = "8")]
    pub state_change_offset: i64,
    /// Whether the node has `process.roles=controller`, so that it hosts no replicas and serves no clients.
    #[prost(bool, tag = "9")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_controller_only: bool,
    /// The metadata log offset at which the broker was last fenced, or 0 if it never was.
    #[prost(int64, tag = "10")]
    pub fenced_offset: i64,
}

/// A record that permanently removes a broker's registration and its dynamic configs.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct UnregisterBroker {
    /// The broker ID.
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// The epoch of the registration to remove. The record is ignored if the broker has a different epoch.
    #[prost(int64, tag = "2")]
    pub broker_epoch: i64,
}

/// A record that creates a topic. The records of its partitions follow in the same entry.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct TopicRecord {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The topic name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The creation time in milliseconds since the Unix epoch.
    #[prost(int64, tag = "3")]
    pub created_ms: i64,
}

/// A record that creates a partition or replaces its entire state. The partitions of a topic must be created in index
/// order.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct PartitionRecord {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The partition index.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The broker IDs of the replicas, preferred leader first.
    #[prost(int32, repeated, tag = "3")]
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    #[prost(int32, repeated, tag = "4")]
    pub isr: Vec<i32>,
    /// The broker ID of the leader, or -1 if there is no leader.
    #[prost(int32, tag = "5")]
    pub leader: i32,
    /// The leader epoch.
    #[prost(int32, tag = "6")]
    pub leader_epoch: i32,
    /// The partition epoch (KIP-497).
    #[prost(int32, tag = "7")]
    pub partition_epoch: i32,
    /// The offset below which DeleteRecords has deleted the records. Retention does not advance it, so the actual log
    /// start offset can be higher.
    #[prost(int64, tag = "8")]
    pub log_start_offset: i64,
    /// The eligible leader replicas (KIP-966).
    #[prost(int32, repeated, tag = "9")]
    pub elr: Vec<i32>,
    /// The replicas that a reassignment is adding (KIP-455).
    #[prost(int32, repeated, tag = "10")]
    pub adding: Vec<i32>,
    /// The replicas that a reassignment removes when it completes.
    #[prost(int32, repeated, tag = "11")]
    pub removing: Vec<i32>,
    /// See [`Partition::is_automatic_move`](crate::Partition::is_automatic_move).
    #[prost(bool, tag = "12")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_automatic_move: bool,
    /// See [`Partition::intended_replicas`](crate::Partition::intended_replicas).
    #[prost(uint32, tag = "13")]
    #[serde(skip_serializing_if = "is_zero")]
    pub intended_replicas: u32,
}

/// A record that changes some fields of a partition. Absent fields keep their values.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct PartitionChange {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The partition index.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The new replicas, preferred leader first.
    #[prost(message, optional, tag = "3")]
    pub replicas: Option<BrokerList>,
    /// The new in-sync replicas.
    #[prost(message, optional, tag = "4")]
    pub isr: Option<BrokerList>,
    /// The new leader, or -1 for no leader.
    #[prost(int32, optional, tag = "5")]
    pub leader: Option<i32>,
    /// The new leader epoch.
    #[prost(int32, optional, tag = "6")]
    pub leader_epoch: Option<i32>,
    /// The new partition epoch.
    #[prost(int32, optional, tag = "7")]
    pub partition_epoch: Option<i32>,
    /// The new log start offset. A value below the current one is ignored.
    #[prost(int64, optional, tag = "8")]
    pub log_start_offset: Option<i64>,
    /// The new eligible leader replicas (KIP-966).
    #[prost(message, optional, tag = "9")]
    pub elr: Option<BrokerList>,
    /// The new list of replicas that a reassignment is adding.
    #[prost(message, optional, tag = "10")]
    pub adding: Option<BrokerList>,
    /// The new list of replicas that a reassignment is removing.
    #[prost(message, optional, tag = "11")]
    pub removing: Option<BrokerList>,
    /// Whether the controller has started the reassignment by itself.
    #[prost(bool, optional, tag = "12")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_automatic_move: Option<bool>,
    /// The new [`Partition::intended_replicas`](crate::Partition::intended_replicas).
    #[prost(uint32, optional, tag = "13")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub intended_replicas: Option<u32>,
}

/// A record that deletes a topic with its partitions, configs and offsets, and removes it from all transactions.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct RemoveTopic {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
}

/// A record that advances the [`RemovalBound`](crate::image::RemovalBound) of a partition. A bound below the current
/// one is ignored.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct RemovalBoundRecord {
    /// The topic ID.
    #[prost(message, required, tag = "1")]
    pub topic_id: Id,
    /// The partition index.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The leader epoch in which the replicas reported the offset.
    #[prost(int32, tag = "3")]
    pub leader_epoch: i32,
    /// The offset below which every replica had compacted its log.
    #[prost(int64, tag = "4")]
    pub offset: i64,
}

/// A record that sets or removes one dynamic config of one resource.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct Config {
    /// Kafka's config resource type: 2 topic, 4 broker, 16 client metrics, 32 group.
    #[prost(int32, tag = "1")]
    pub resource_type: i32,
    /// The resource name. For a broker, this is its ID in decimal, or empty for the cluster-wide default.
    #[prost(string, tag = "2")]
    pub resource_name: String,
    /// The config key.
    #[prost(string, tag = "3")]
    pub key: String,
    /// The new value, or `None` to remove the key.
    #[prost(string, optional, tag = "4")]
    pub value: Option<String>,
}

/// A record that allocates all producer IDs below `next_producer_id`.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize)]
pub struct ProducerIds {
    /// The broker that received this block of producer IDs, or -1 in a snapshot.
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// The lowest producer ID that is still unallocated.
    #[prost(int64, tag = "2")]
    pub next_producer_id: i64,
}

/// One component of a client quota entity.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct QuotaEntityPart {
    /// The entity type: `user`, `client-id` or `ip`.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// The entity name, or `None` for the default of the entity type.
    #[prost(string, optional, tag = "2")]
    pub name: Option<String>,
}

/// A record that sets or removes one client quota (KIP-546).
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct ClientQuota {
    /// The components of the entity, sorted by entity type.
    #[prost(message, repeated, tag = "1")]
    pub entity: Vec<QuotaEntityPart>,
    /// The quota key, such as `producer_byte_rate`.
    #[prost(string, tag = "2")]
    pub key: String,
    /// The bit pattern of the `f64` quota value, or `None` to remove the quota.
    #[serde(rename = "value", serialize_with = "serialize_f64_bits")]
    #[prost(fixed64, optional, tag = "3")]
    pub value_bits: Option<u64>,
}

/// An ACL binding. It has no ID, so a removal record repeats all of its fields.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct AclRecord {
    /// Kafka's resource type ID: 2 topic, 3 group, 4 cluster, 5 transactional ID, 6 delegation token, 7 user.
    #[prost(int32, tag = "1")]
    pub resource_type: i32,
    /// Kafka's pattern type ID: 3 literal, 4 prefixed.
    #[prost(int32, tag = "2")]
    pub pattern_type: i32,
    /// The resource name, a name prefix, or `*`.
    #[prost(string, tag = "3")]
    pub resource_name: String,
    /// The principal, such as `User:alice`.
    #[prost(string, tag = "4")]
    pub principal: String,
    /// The client's IP address, or `*` for any host.
    #[prost(string, tag = "5")]
    pub host: String,
    /// Kafka's ACL operation ID.
    #[prost(int32, tag = "6")]
    pub operation: i32,
    /// Kafka's permission type ID: 2 deny, 3 allow.
    #[prost(int32, tag = "7")]
    pub permission: i32,
}

/// An error decoding a metadata record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record has only this many bytes, fewer than [`ENVELOPE_LEN`].
    #[error("the metadata record is truncated: its {0} bytes are too few for the type and version header")]
    Short(usize),
    /// The record type or version is not supported.
    #[error(
        "unsupported metadata record type {record_type} version {version}: the record was written by a newer version \
         of Chronik"
    )]
    Unknown {
        /// The type number of the metadata record.
        record_type: u16,
        /// The version of the metadata record's format.
        version: u8,
    },
    /// The payload is not valid protobuf for the record type.
    #[error("cannot decode the payload of a {name} metadata record: {source}")]
    Payload {
        /// The name of the record type.
        name: &'static str,
        /// The protobuf decoding error.
        source: prost::DecodeError,
    },
}

/// Generates [`Record`] and its codec from a table of variant, payload type, type number and version.
macro_rules! records {
    ($($variant:ident($payload:ty) = $number:literal v $version:literal),* $(,)?) => {
        /// A single change to the cluster metadata.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
        #[serde(untagged)]
        pub enum Record {
            $(
                #[doc = concat!("Record type ", stringify!($number), "; see [`", stringify!($payload), "`].")]
                $variant($payload)
            ),*
        }

        impl Record {
            /// The name and type number of every record type, in order of type number.
            pub const TYPES: &'static [(&'static str, u16)] = &[$((stringify!($variant), $number)),*];

            /// Returns the name of the record type.
            pub fn name(&self) -> &'static str {
                match self { $(Record::$variant(_) => stringify!($variant)),* }
            }

            /// Returns the encoded size in bytes, including the record's type and version.
            pub fn encoded_len(&self) -> usize {
                ENVELOPE_LEN + match self { $(Record::$variant(payload) => payload.encoded_len()),* }
            }

            /// Appends the encoded record (type, version and protobuf payload) to `out`.
            pub fn encode_into(&self, out: &mut Vec<u8>) {
                match self {
                    $(Record::$variant(payload) => {
                        out.extend_from_slice(&u16::to_be_bytes($number));
                        out.push($version);
                        payload.encode_raw(out);
                    })*
                }
            }

            /// Decodes one record that spans all of `bytes`.
            ///
            /// # Errors
            ///
            /// Returns [`RecordError`] if the type and version header is truncated, the type or version is unsupported,
            /// or the payload is invalid.
            pub fn decode(bytes: &[u8]) -> Result<Record, RecordError> {
                let [high, low, version, payload @ ..] = bytes else {
                    return Err(RecordError::Short(bytes.len()));
                };
                match (u16::from_be_bytes([*high, *low]), *version) {
                    $(($number, $version) => <$payload>::decode(payload)
                        .map(Record::$variant)
                        .map_err(|source| RecordError::Payload { name: stringify!($variant), source }),)*
                    (record_type, version) => Err(RecordError::Unknown { record_type, version }),
                }
            }
        }
    };
}

records! {
    ClusterCreated(ClusterCreated) = 1 v 1,
    FeatureLevel(FeatureLevel) = 2 v 1,
    ControllerElected(ControllerElected) = 3 v 1,
    FinalizedFeature(FinalizedFeature) = 4 v 1,
    QuorumMember(QuorumMember) = 5 v 1,
    RegisterBroker(RegisterBroker) = 10 v 1,
    UnregisterBroker(UnregisterBroker) = 11 v 1,
    Topic(TopicRecord) = 20 v 1,
    Partition(PartitionRecord) = 21 v 1,
    PartitionChange(PartitionChange) = 22 v 1,
    RemoveTopic(RemoveTopic) = 23 v 1,
    RemovalBound(RemovalBoundRecord) = 24 v 1,
    Config(Config) = 30 v 1,
    ProducerIds(ProducerIds) = 40 v 1,
    Group(GroupRecord) = 50 v 1,
    RemoveGroup(RemoveGroup) = 51 v 1,
    OffsetCommit(OffsetCommit) = 52 v 1,
    RemoveOffsets(RemoveOffsets) = 53 v 1,
    ConsumerGroup(ConsumerGroupRecord) = 54 v 1,
    ConsumerMember(ConsumerMember) = 55 v 1,
    RemoveConsumerMembers(RemoveConsumerMembers) = 56 v 1,
    ConsumerTarget(ConsumerTarget) = 57 v 1,
    SystemPartition(SystemPartitionRecord) = 58 v 1,
    TransactionalId(TransactionalIdRecord) = 60 v 1,
    RemoveTransactionalId(RemoveTransactionalId) = 61 v 1,
    ExtendTransaction(ExtendTransaction) = 62 v 1,
    StagedOffsets(StagedOffsets) = 63 v 1,
    DropPendingOffsets(RemoveOffsets) = 64 v 1,
    EndTransaction(EndTransaction) = 65 v 1,
    AbortTransactions(AbortTransactions) = 66 v 1,
    EndedTransaction(EndedTransactionRecord) = 67 v 1,
    MarkersReplicated(MarkersReplicated) = 68 v 1,
    ClientQuota(ClientQuota) = 70 v 1,
    Acl(AclRecord) = 71 v 1,
    RemoveAcl(AclRecord) = 72 v 1,
    ScramCredential(ScramCredentialRecord) = 75 v 1,
    RemoveScramCredential(RemoveScramCredential) = 76 v 1,
    SaltSecret(SaltSecret) = 77 v 1,
    DelegationToken(DelegationTokenRecord) = 78 v 1,
    RemoveDelegationToken(RemoveDelegationToken) = 79 v 1,
    Timestamp(Timestamp) = 80 v 1,
    Rebalance(Rebalance) = 81 v 1,
    TestMarker(TestMarker) = 90 v 1,
}

impl Record {
    /// The type number of [`QuorumMember`] records, which identifies the entries that change the quorum membership.
    pub const QUORUM_MEMBER: u16 = 5;

    /// Returns the encoded record: its type, version and protobuf payload.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode_into(&mut out);
        out
    }
}
