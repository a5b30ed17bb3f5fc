//! The metadata image: the cluster state that results from applying the metadata log.
//!
//! A published image is immutable. Cloning one is cheap, because clones share everything that has not changed.

mod acls;
mod apply;
mod consumer;
mod coordinator;
mod groups;
mod load;
mod name;
mod offsets;
mod partition;
mod quotas;
mod removal_bounds;
mod scram;
mod sorted;
mod system_topics;
mod tombstones;
mod topics;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, PartitionKey, TopicId};
use chronik_security::Acls;
use chronik_security::scram::{CredentialKind, Hash};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use prost::Message;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use acls::record as acl_record;
pub(crate) use apply::has_drain;
pub use consumer::ConsumerGroup;
pub use groups::{Group, group_bytes};
pub use load::BrokerLoad;
pub use offsets::{CommittedOffset, Offsets, offset_bytes};
pub use partition::Partition;
pub(crate) use quotas::record as quota_record;
pub use quotas::{QuotaEntity, Quotas};
pub use removal_bounds::RemovalBound;
pub(crate) use scram::record as scram_record;
pub use scram::{ScramCredentials, scram_credential, scram_hash, scram_mechanism};
pub use system_topics::{ConsumableTopic, SYSTEM_PARTITIONS, SystemPartition, SystemTopic};
pub use topics::{PartitionDelta, Topic};
pub use transactions::{
    EndedTransaction, MAX_ENDED_TRANSACTIONS, OpenTransaction, PartitionSet, PendingOffsets, Producer,
    TRANSACTION_PARTITION_BYTES, TransactionUsage, TransactionalId, UnstableOffsets,
};

use crate::budget::{BudgetUsage, owner_limit};
use crate::features::feature;
use crate::hash::Fnv128;
use crate::record::{ControllerElected, DelegationTokenRecord, Endpoint, QuorumMember};
use groups::Groups;
use load::BrokerLoads;
pub(crate) use partition::Interner;
use quotas::ClientQuotas;
use tombstones::Tombstones;
use topics::Topics;
use transactions::Transactions;

/// A resource that can have dynamic configs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConfigResource {
    /// A topic, by name.
    Topic(String),
    /// A broker by ID, or the cluster-wide broker defaults if `None`.
    Broker(Option<BrokerId>),
    /// A client metrics subscription, by name.
    ClientMetrics(String),
    /// A group, by ID. The group does not have to exist.
    Group(String),
}

/// Kafka's config resource type ID for topics.
pub const RESOURCE_TOPIC: i32 = 2;
/// Kafka's config resource type ID for brokers.
pub const RESOURCE_BROKER: i32 = 4;
/// Kafka's config resource type ID for client metrics subscriptions.
pub const RESOURCE_CLIENT_METRICS: i32 = 16;
/// Kafka's config resource type ID for groups.
pub const RESOURCE_GROUP: i32 = 32;
/// The config resource type, outside Kafka's range, for the replicas that an operator has assigned to a system topic or
/// to the metadata log. A key is a partition index, and its value is a comma-separated list of broker IDs.
pub(crate) const RESOURCE_DERIVED_REPLICAS: i32 = 128;
/// The topics that are views of the metadata and have no partition logs.
const DERIVED_TOPICS: [&str; 3] = ["__meta", "__consumer_offsets", "__transaction_state"];

/// The per-broker config key that marks a broker as [drained](Broker::is_drained): it gets no new replicas and leads
/// partitions only as a last resort.
pub const DRAIN_CONFIG: &str = "broker.drain";
/// The config key for the minimum ISR size, set per topic or cluster-wide. Partition leaders and the controller must
/// use the same value (KIP-966).
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The topic config that selects the source from which a topic accepts records (`docs/decisions/tools.md`).
pub const WRITE_STATE: &str = "write.state";
/// The [`WRITE_STATE`] of a topic that `chronik restore` has created and not yet completed.
pub const RESTORING: &str = "restoring";

/// Returns whether a topic with these config overrides is being restored.
pub fn is_restoring(configs: &Configs) -> bool {
    configs.get(WRITE_STATE).is_some_and(|state| state.trim() == RESTORING)
}

/// The dynamic configs of one resource, as a map from key to value.
pub type Configs = BTreeMap<String, String>;

static NO_CONFIGS: Configs = BTreeMap::new();

/// The registration of a node. A dedicated controller registers and sends heartbeats like a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker ID (`node.id`).
    pub id: BrokerId,
    /// The broker epoch, which increases each time the broker with this ID restarts and registers again.
    pub epoch: i64,
    /// The random ID of the broker's process.
    pub incarnation_id: Uuid,
    /// The advertised listeners.
    pub endpoints: Vec<Endpoint>,
    /// The rack (`broker.rack`), if configured.
    pub rack: Option<String>,
    /// Whether the broker is fenced. A fenced broker stays registered but is in no ISR and leads no partitions.
    pub fenced: bool,
    /// The registration time in milliseconds since the Unix epoch.
    pub registered_ms: i64,
    /// The offset of the last metadata log entry that fenced or unfenced the broker, turned its `broker.drain` config
    /// on or off, or registered a new incarnation of it. Each of these events can move group coordinators.
    pub state_change_offset: Offset,
    /// The offset of the last metadata log entry that fenced the broker, or 0 if none did.
    pub fenced_offset: Offset,
    /// Whether [`DRAIN_CONFIG`] is set. A drained broker receives no new replicas, and leads partitions or coordinates
    /// groups only if no other broker can.
    pub is_drained: bool,
    /// Whether the node is a dedicated controller (`process.roles=controller`). [`Image::brokers`] omits such nodes.
    pub is_controller_only: bool,
}

/// A hash of the metadata image at one offset. Nodes compare fingerprints to detect that their metadata has diverged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The offset of the last entry applied to the image.
    pub offset: Offset,
    /// The 128-bit [`Image::hash`], high half first.
    pub hash: [u64; 2],
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}@{}", self.hash[0], self.hash[1], self.offset)
    }
}

/// The complete cluster metadata as of the entry at [`Image::offset`]. Only [`Image::apply`] modifies it.
#[derive(Clone)]
pub struct Image {
    offset: Offset,
    epoch: LeaderEpoch,
    cluster_id: Option<Arc<str>>,
    created_ms: i64,
    feature_level: u32,
    controller: Option<Arc<ControllerElected>>,
    /// The finalized feature levels recorded in the log, by feature name.
    features: OrdMap<Arc<str>, i32>,
    /// The members of the metadata quorum, keyed by the Raft ID that each was assigned when it joined (not its
    /// `node.id`).
    quorum: OrdMap<u64, Arc<QuorumMember>>,
    brokers: OrdMap<BrokerId, Arc<Broker>>,
    topics: Topics,
    removal_bounds: OrdMap<PartitionKey, RemovalBound>,
    tombstones: Tombstones,
    /// Dynamic configs by resource type, then by resource name.
    configs: OrdMap<i32, OrdMap<Arc<str>, Arc<Configs>>>,
    next_producer_id: i64,
    groups: Groups,
    transactions: Transactions,
    quotas: ClientQuotas,
    scram: scram::Scram,
    delegation_tokens: OrdMap<String, Arc<DelegationTokenRecord>>,
    salt_secret: Arc<[u8]>,
    acls: Acls,
    partitions: u64,
    /// The offset of the last entry that created or deleted a topic or partition.
    topics_version: Offset,
    /// The offset of the last entry that changed or deleted an existing partition.
    partitions_version: Offset,
    loads: BrokerLoads,
    interner: Interner,
}

impl Default for Image {
    fn default() -> Self {
        Image {
            offset: Offset::UNKNOWN,
            epoch: LeaderEpoch::UNKNOWN,
            cluster_id: None,
            created_ms: 0,
            feature_level: 0,
            controller: None,
            features: OrdMap::new(),
            quorum: OrdMap::new(),
            brokers: OrdMap::new(),
            topics: Topics::default(),
            removal_bounds: OrdMap::new(),
            tombstones: Tombstones::default(),
            configs: OrdMap::new(),
            next_producer_id: 0,
            groups: Groups::default(),
            transactions: Transactions::default(),
            quotas: ClientQuotas::default(),
            scram: scram::Scram::default(),
            delegation_tokens: OrdMap::new(),
            salt_secret: Arc::default(),
            acls: Acls::default(),
            partitions: 0,
            topics_version: Offset::UNKNOWN,
            partitions_version: Offset::UNKNOWN,
            loads: BrokerLoads::default(),
            interner: Interner::default(),
        }
    }
}

impl Image {
    /// Returns the offset of the last applied entry, or -1 if there is none.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the controller epoch of the last applied entry, or -1 if there is none.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns a copy that has no groups, committed offsets or transactional IDs. Clients overwrite those constantly,
    /// so a complete image that is kept during a long wait can double their memory (`docs/decisions/groups.md`).
    pub fn cluster_only(&self) -> Image {
        Image { groups: Groups::default(), transactions: Transactions::default(), ..self.clone() }
    }

    /// Returns the cluster ID, or `None` before the first entry of a new log.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Returns the creation time of the cluster in milliseconds since the Unix epoch.
    pub fn created_ms(&self) -> i64 {
        self.created_ms
    }

    /// Returns the feature level of the metadata format, or 0 before the first entry of a new log.
    pub fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// Returns the ID of the most recently activated controller, which is the leader of the metadata log's partition,
    /// `__meta-0`.
    pub fn controller(&self) -> Option<BrokerId> {
        self.controller_election().map(|election| BrokerId(election.controller_id))
    }

    /// Returns the time of the most recent controller election and the reason for it.
    pub fn controller_election(&self) -> Option<&ControllerElected> {
        self.controller.as_deref()
    }

    /// Returns the finalized level of a feature, or 0 if the feature is disabled or unknown.
    pub fn finalized_level(&self, name: &str) -> i32 {
        self.features
            .get(name)
            .copied()
            .unwrap_or_else(|| feature(name).map_or(0, |feature| feature.default_level.into()))
    }

    /// Returns the members of the metadata quorum in order of member ID. A standalone node has none.
    pub fn quorum(&self) -> impl Iterator<Item = &QuorumMember> {
        self.quorum.values().map(|member| &**member)
    }

    /// Returns all registered nodes, including fenced ones and dedicated controllers, in order of ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values().map(|node| &**node)
    }

    /// Returns the registered node with this ID, which may be a dedicated controller.
    pub fn node(&self, id: BrokerId) -> Option<&Broker> {
        self.brokers.get(&id).map(|node| &**node)
    }

    /// Returns the registered nodes that can host replicas and serve clients, including fenced ones, in order of ID.
    pub fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.nodes().filter(|node| !node.is_controller_only)
    }

    /// Returns the registered node with this ID, unless it is a dedicated controller.
    pub fn broker(&self, id: BrokerId) -> Option<&Broker> {
        self.node(id).filter(|node| !node.is_controller_only)
    }

    /// Returns whether `id` is registered as a broker with this epoch.
    pub(crate) fn has_broker_epoch(&self, id: BrokerId, epoch: i64) -> bool {
        self.broker(id).is_some_and(|broker| broker.epoch == epoch)
    }

    /// Returns whether a broker is registered and [drained](Broker::is_drained), which means that it has
    /// `broker.drain=true`.
    pub fn is_drained(&self, id: BrokerId) -> bool {
        self.node(id).is_some_and(|node| node.is_drained)
    }

    /// Returns the number of replicas and leaders on a broker.
    pub fn load(&self, id: BrokerId) -> BrokerLoad {
        self.loads.get(id)
    }

    /// Returns the topic with this name.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.by_name(name)
    }

    /// Returns the topic with this ID.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Topic> {
        self.topics.by_id(id)
    }

    /// Returns whether a topic is among the most recently deleted ones. A topic ID that is missing from the image does
    /// not prove a deletion, because metadata may have been lost.
    pub fn was_deleted(&self, id: TopicId) -> bool {
        self.topic_by_id(id).is_none() && self.tombstones.contains(id)
    }

    /// Returns all topics in order of name.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter()
    }

    /// Returns a topic whose name equals `name` if `.` and `_` are treated as the same character.
    pub(crate) fn colliding_topic(&self, name: &str) -> Option<&Topic> {
        self.topics.colliding(name)
    }

    /// Returns the number of topics.
    pub fn topic_count(&self) -> u64 {
        self.topics.len() as u64
    }

    /// Returns a version number that changes whenever a topic or partition is created or deleted.
    pub fn topics_version(&self) -> Offset {
        self.topics_version
    }

    /// Returns a version number that changes whenever an existing partition is changed or deleted, but not when one is
    /// created.
    pub fn partitions_version(&self) -> Offset {
        self.partitions_version
    }

    /// Returns the partitions that were created, changed or deleted since `before`. Unchanged topics are skipped in
    /// bulk, unless one of the images was loaded from a later snapshot than the other.
    pub fn changed_partitions<'a>(&'a self, before: &'a Image) -> impl Iterator<Item = PartitionDelta<'a>> {
        self.topics.changed_since(&before.topics).into_iter().flat_map(topics::partition_deltas)
    }

    /// Returns `true` if both images share the same config data, using a pointer comparison. A result of `false` does
    /// not imply that the configs differ.
    pub fn shares_configs(&self, other: &Image) -> bool {
        self.configs.ptr_eq(&other.configs)
    }

    /// Returns `true` if the feature level, the quorum, the controller, the brokers and the existing partitions have
    /// not changed since `before`. A result of `false` does not imply that they differ.
    pub fn shares_cluster_state(&self, before: &Image) -> bool {
        self.feature_level == before.feature_level
            && self.quorum.ptr_eq(&before.quorum)
            && self.shares_brokers(before)
            && (&self.controller, self.partitions_version) == (&before.controller, before.partitions_version)
    }

    /// Returns the topics whose configs differ from those in `before`, including new topics that have configs. The cost
    /// depends on the size of the difference, not on the number of topics.
    pub fn reconfigured_topics(&self, before: &Image) -> BTreeSet<TopicId> {
        let topic_configs = |image: &Image| image.configs.get(&RESOURCE_TOPIC).cloned().unwrap_or_default();
        let old = topic_configs(before);
        let new = topic_configs(self);
        let names = old.diff(&new).map(|item| match item {
            DiffItem::Add(name, _) | DiffItem::Remove(name, _) | DiffItem::Update { new: (name, _), .. } => {
                name.clone()
            }
        });
        names.filter_map(|name| self.topic(&name).map(|topic| topic.id)).collect()
    }

    /// Returns the IDs of the topics deleted after `offset`, most recent first.
    pub fn deleted_since(&self, offset: Offset) -> impl Iterator<Item = TopicId> {
        self.tombstones.since(offset)
    }

    /// Returns the total number of partitions in the cluster.
    pub fn partition_count(&self) -> u64 {
        self.partitions
    }

    /// Returns the partitions of all topics.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionKey, &Partition)> {
        self.topics().flat_map(|topic| {
            topic.indexed_partitions().map(|(index, partition)| (PartitionKey { topic_id: topic.id, index }, partition))
        })
    }

    /// Returns a partition by topic ID and index.
    pub fn partition(&self, topic: TopicId, partition: PartitionId) -> Option<&Partition> {
        self.topic_by_id(topic)?.partition(partition)
    }

    /// Returns the config overrides of a topic. The result is empty for an unknown topic.
    pub fn topic_configs(&self, name: &str) -> &Configs {
        self.configs_of(RESOURCE_TOPIC, name)
    }

    /// Returns the configs of a group. A group can have configs without existing.
    pub fn group_configs(&self, group_id: &str) -> &Configs {
        self.configs_of(RESOURCE_GROUP, group_id)
    }

    /// Returns the names of the resources of this type that have at least one config.
    pub fn configured_resources(&self, resource_type: i32) -> impl Iterator<Item = &str> {
        self.configs.get(&resource_type).into_iter().flat_map(|by_name| by_name.keys().map(|name| &**name))
    }

    /// Returns the number of resources of this type that have dynamic configs.
    pub(crate) fn configured_resource_count(&self, resource_type: i32) -> usize {
        self.configs.get(&resource_type).map_or(0, OrdMap::len)
    }

    /// Returns the dynamic configs of one broker, or the cluster-wide defaults if `id` is `None`.
    pub fn broker_configs(&self, id: Option<BrokerId>) -> &Configs {
        self.configs_of(RESOURCE_BROKER, &id.map(|id| id.to_string()).unwrap_or_default())
    }

    /// Returns the dynamic configs of a resource. The result is empty if it has none.
    pub fn configs(&self, resource: &ConfigResource) -> &Configs {
        match resource {
            ConfigResource::Topic(name) => self.topic_configs(name),
            ConfigResource::Broker(id) => self.broker_configs(*id),
            ConfigResource::ClientMetrics(name) => self.configs_of(RESOURCE_CLIENT_METRICS, name),
            ConfigResource::Group(id) => self.group_configs(id),
        }
    }

    pub(crate) fn configs_of(&self, resource_type: i32, name: &str) -> &Configs {
        self.configs.get(&resource_type).and_then(|by_name| by_name.get(name)).map_or(&NO_CONFIGS, |configs| configs)
    }

    /// Returns the lowest producer ID that has not been allocated.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// Returns the stored state of a group.
    pub fn group(&self, group_id: &str) -> Option<&Group> {
        self.groups.get(group_id)
    }

    /// Returns all groups in order of group ID.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.groups.iter()
    }

    /// Returns the first group ID after `previous`, so that a slow scan can continue in a newer image.
    pub fn next_group_id(&self, previous: Option<Arc<str>>) -> Option<Arc<str>> {
        self.groups.next_id(previous)
    }

    /// Returns the IDs of the groups that have committed offsets for a topic, in ascending order.
    pub fn groups_of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = &str> {
        self.groups.of_topic(topic_id).map(|group_id| &**group_id)
    }

    /// Returns the bytes of stored groups, committed offsets and pending offsets that are charged to a principal or IP
    /// address.
    pub fn group_bytes_of(&self, owner: &str) -> u64 {
        self.groups.charges.by_owner.get(owner).copied().unwrap_or(0) + self.transaction_usage(Some(owner)).offset_bytes
    }

    /// Returns the most that [`Image::group_bytes_of`] may be for `owner`, given what the other owners store.
    pub fn group_bytes_limit(&self, owner: &str, budget_bytes: u64) -> u64 {
        owner_limit(budget_bytes, self.total_group_bytes().saturating_sub(self.group_bytes_of(owner)))
    }

    /// Returns the bytes of stored groups, committed offsets and pending offsets. It visits every owner.
    pub fn group_usage(&self) -> BudgetUsage {
        let owners = self.groups.charges.by_owner.keys().map(|owner| &**owner).chain(self.transaction_owners());
        let largest = owners.filter(|owner| !owner.is_empty()).map(|owner| self.group_bytes_of(owner)).max();
        BudgetUsage { largest: largest.unwrap_or(0), total: self.total_group_bytes() }
    }

    fn total_group_bytes(&self) -> u64 {
        self.groups.charges.total + self.transaction_usage(None).offset_bytes
    }

    /// Returns the number of groups.
    pub fn group_count(&self) -> u64 {
        self.groups.len() as u64
    }

    /// Returns the total number of committed offsets across all groups.
    pub fn committed_offset_count(&self) -> u64 {
        self.groups.offset_count()
    }

    /// Returns the number of partitions, groups, committed offsets and transactional IDs, which determines the cost of
    /// hashing the image or writing it as a snapshot.
    pub fn item_count(&self) -> u64 {
        self.partition_count() + self.group_count() + self.committed_offset_count() + self.transactional_id_count()
    }

    /// Returns the client quotas. Images share the same `Arc` until a quota changes.
    pub fn quotas(&self) -> &Arc<Quotas> {
        self.quotas.all()
    }

    /// Returns the cluster's [`SaltSecret`](crate::record::SaltSecret), from which brokers derive fake SCRAM salts for
    /// unknown users. It is empty until the first SCRAM credential or delegation token is created.
    pub fn salt_secret(&self) -> &[u8] {
        &self.salt_secret
    }

    /// Returns the SCRAM credentials of all users.
    pub fn scram_credentials(&self) -> &ScramCredentials {
        &self.scram.credentials
    }

    /// Returns the distinct combinations of salt format and iteration count among the credentials of a SCRAM mechanism,
    /// in the same order on every node.
    pub fn scram_kinds(&self, hash: Hash) -> Vec<CredentialKind> {
        self.scram.kinds(hash)
    }

    /// Returns the delegation tokens by token ID, including expired tokens that have not been removed yet.
    pub fn delegation_tokens(&self) -> &OrdMap<String, Arc<DelegationTokenRecord>> {
        &self.delegation_tokens
    }

    /// Returns the token with this [`DelegationTokenRecord::hmac_digest`]. Scans all tokens.
    pub fn delegation_token_by_digest(&self, hmac_digest: &[u8]) -> Option<&DelegationTokenRecord> {
        self.delegation_tokens.values().map(Arc::as_ref).find(|token| token.hmac_digest == hmac_digest)
    }

    /// Returns all ACLs.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// Returns a hash of the state, excluding the offset and epoch. The state includes the offsets of the system
    /// topics. Encodes the whole image, at about 3 ns per byte.
    pub fn hash(&self) -> u128 {
        let mut hash = Fnv128::default();
        self.for_each_record(|record| hash.update(&record.encode()));
        hash.finish()
    }

    /// Returns the offset and hash of this metadata image, for comparison with the image of another node.
    pub fn fingerprint(&self) -> Fingerprint {
        let hash = self.hash();
        Fingerprint { offset: self.offset, hash: [(hash >> 64) as u64, hash as u64] }
    }

    /// Returns an estimate of the image's memory use in bytes, excluding allocator overhead.
    pub fn memory_bytes(&self) -> usize {
        let configs = |configs: &Configs| configs.iter().map(|(k, v)| 48 + k.len() + v.len()).sum::<usize>();
        let by_name = |by_name: &OrdMap<Arc<str>, Arc<Configs>>| {
            by_name.iter().map(|(name, set)| 2 * 16 + 64 + name.len() + configs(set)).sum::<usize>()
        };
        let endpoints = |b: &Broker| {
            b.endpoints.iter().map(|e| size_of::<Endpoint>() + e.listener.len() + e.host.len()).sum::<usize>()
        };
        self.topics.memory_bytes()
            + self.removal_bounds.len() * size_of::<(PartitionKey, RemovalBound)>()
            + self.tombstones.memory_bytes()
            + self.configs.values().map(by_name).sum::<usize>()
            + self.nodes().map(|b| size_of::<Broker>() + 32 + endpoints(b)).sum::<usize>()
            + self.quorum().map(|member| size_of::<QuorumMember>() + 32 + member.host.len()).sum::<usize>()
            + self.groups.memory_bytes()
            + self.transactions.memory_bytes()
            + self.quotas.memory_bytes()
            + self.scram.memory_bytes()
            + self.delegation_tokens.values().map(|token| 480 + token.encoded_len()).sum::<usize>()
            + self.acls.memory_bytes()
            + self.features.keys().map(|name| 16 + 32 + name.len()).sum::<usize>()
            + self.interner.memory_bytes()
            + self.loads.memory_bytes()
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image")
            .field("offset", &self.offset)
            .field("epoch", &self.epoch)
            .field("cluster_id", &self.cluster_id)
            .field("brokers", &self.brokers.len())
            .field("topics", &self.topics.len())
            .field("partitions", &self.partitions)
            .finish_non_exhaustive()
    }
}
