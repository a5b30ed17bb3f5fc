//! The state that the metadata log adds up to. Immutable when published: a copy is cheap and shares all that did not
//! change.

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
mod scram;
mod sorted;
mod tombstones;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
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
pub use groups::Group;
pub use load::Load;
pub use offsets::{CommittedOffset, Offsets};
pub use partition::Partition;
pub(crate) use quotas::record as quota_record;
pub use quotas::{QuotaEntity, Quotas};
pub(crate) use scram::record as scram_record;
pub use scram::{ScramCredentials, scram_credential, scram_hash, scram_mechanism};
pub use topics::Topic;

use crate::features::feature;
use crate::hash::Fnv128;
use crate::record::{DelegationTokenRecord, Endpoint, QuorumMember};
use crate::request::ConfigResource;
use groups::Groups;
use load::Loads;
use partition::Interner;
use quotas::ClientQuotas;
use tombstones::Tombstones;
use topics::Topics;

/// Kafka's number of the resource "topic".
pub const RESOURCE_TOPIC: i32 = 2;
/// Kafka's number of the resource "broker".
pub const RESOURCE_BROKER: i32 = 4;
/// Kafka's number of the resource "client metrics".
pub const RESOURCE_CLIENT_METRICS: i32 = 16;
/// Kafka's number of the resource "group".
pub const RESOURCE_GROUP: i32 = 32;

/// The setting of one broker by which it is [drained](Broker::is_drained).
pub const DRAIN: &str = "broker.drain";
/// The config of topics, and of all brokers, that leaders and the controller have to agree on (KIP-966).
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// Keys and values set on one resource, by key.
pub type Configs = BTreeMap<String, String>;

static NO_CONFIGS: Configs = BTreeMap::new();

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub id: BrokerId,
    /// Raised at each registration of a new process.
    pub epoch: i64,
    /// Random id of the broker's process.
    pub incarnation_id: Uuid,
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// A fenced broker is listed, but gets no replicas and leads nothing.
    pub fenced: bool,
    /// Milliseconds since the Unix epoch.
    pub registered_ms: i64,
    /// Offset of the entry by which it was last fenced, unfenced, drained or not any more, or begun anew.
    pub moved_at: Offset,
    /// It gets no new partitions, and others lead and coordinate in its place where they can. Follows from its configs ([`DRAIN`]).
    pub is_drained: bool,
}

/// Images of the same offset are equal where their fingerprints are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    pub offset: Offset,
    pub hash: [u64; 2],
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}@{}", self.hash[0], self.hash[1], self.offset)
    }
}

/// All metadata after the entry at [`Image::offset`]. Changed only by `Image::apply`.
#[derive(Clone)]
pub struct Image {
    offset: Offset,
    epoch: LeaderEpoch,
    cluster_id: Option<Arc<str>>,
    created_ms: i64,
    feature_level: u32,
    controller: Option<(BrokerId, i64)>,
    /// The levels that the log says, by name of the feature.
    features: OrdMap<Arc<str>, i32>,
    /// Who keeps the metadata log, by member id.
    quorum: OrdMap<u64, Arc<QuorumMember>>,
    brokers: OrdMap<BrokerId, Arc<Broker>>,
    topics: Topics,
    tombstones: Tombstones,
    /// By resource type, then by resource name.
    configs: OrdMap<i32, OrdMap<Arc<str>, Arc<Configs>>>,
    next_producer_id: i64,
    groups: Groups,
    quotas: ClientQuotas,
    scram: scram::Scram,
    delegation_tokens: OrdMap<String, Arc<DelegationTokenRecord>>,
    salt_secret: Arc<[u8]>,
    acls: Acls,
    partitions: u64,
    /// The offset of the last entry by which a topic or a partition came or went.
    topics_version: Offset,
    /// The offset of the last record that changed a partition that was there, or took it away.
    partitions_version: Offset,
    /// The offset of the last record that changed who holds a partition that was there.
    replicas_version: Offset,
    loads: Loads,
    interner: Interner,
}

impl Default for Image {
    fn default() -> Self {
        Image {
            offset: -1,
            epoch: -1,
            cluster_id: None,
            created_ms: 0,
            feature_level: 0,
            controller: None,
            features: OrdMap::new(),
            quorum: OrdMap::new(),
            brokers: OrdMap::new(),
            topics: Topics::default(),
            tombstones: Tombstones::default(),
            configs: OrdMap::new(),
            next_producer_id: 0,
            groups: Groups::default(),
            quotas: ClientQuotas::default(),
            scram: scram::Scram::default(),
            delegation_tokens: OrdMap::new(),
            salt_secret: Arc::default(),
            acls: Acls::default(),
            partitions: 0,
            topics_version: -1,
            partitions_version: -1,
            replicas_version: -1,
            loads: Loads::default(),
            interner: Interner::default(),
        }
    }
}

impl Image {
    /// Offset of the last applied entry; -1 = none.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// Controller epoch of the last applied entry; -1 = none.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// `None` only before the first entry of a new log.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// When the cluster was created, in milliseconds since the Unix epoch.
    pub fn created_ms(&self) -> i64 {
        self.created_ms
    }

    /// 0 before the first entry of a new log.
    pub fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// The node that last became the controller: the leader of `__meta`-0.
    pub fn controller(&self) -> Option<BrokerId> {
        self.controller.map(|(id, _)| id)
    }

    /// The level at which a feature is in force; 0 = off, or not known.
    pub fn finalized_level(&self, name: &str) -> i32 {
        self.features.get(name).copied().unwrap_or_else(|| feature(name).map_or(0, |feature| feature.unset.into()))
    }

    /// Who keeps the metadata log, by member id; nobody where that is one node alone.
    pub fn quorum(&self) -> impl Iterator<Item = &QuorumMember> {
        self.quorum.values().map(|member| &**member)
    }

    /// All brokers, fenced ones too, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values().map(|broker| &**broker)
    }

    pub fn broker(&self, id: BrokerId) -> Option<&Broker> {
        self.brokers.get(&id).map(|broker| &**broker)
    }

    /// Whether a broker is known and [drained](Broker::is_drained).
    pub fn is_drained(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| broker.is_drained)
    }

    /// What a broker holds.
    pub fn load(&self, id: BrokerId) -> Load {
        self.loads.get(id)
    }

    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.by_name(name)
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<&Topic> {
        self.topics.by_id(id)
    }

    /// Whether a topic was deleted, as far as the last deletions go. Not all that are unknown were: metadata may be lost.
    pub fn was_deleted(&self, id: TopicId) -> bool {
        self.topic_by_id(id).is_none() && self.tombstones.contains(id)
    }

    /// All topics by name, ascending.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter()
    }

    /// Topics by name, ascending, from the first that is not less than `name`.
    pub fn topics_from(&self, name: &str) -> impl Iterator<Item = &Topic> {
        self.topics.iter_from(name)
    }

    pub fn topic_count(&self) -> u64 {
        self.topics.len() as u64
    }

    /// Another number whenever a topic or a partition has come or gone.
    pub fn topics_version(&self) -> Offset {
        self.topics_version
    }

    /// Another number whenever a partition that was there has changed or gone. New ones do not count.
    pub fn partitions_version(&self) -> Offset {
        self.partitions_version
    }

    /// Another number whenever a partition that was there may be held by others than before.
    pub fn replicas_version(&self) -> Offset {
        self.replicas_version
    }

    /// Whether the configs of all resources are those of another image, at the cost of a glance; false where that would take a
    /// closer look.
    pub fn shares_configs(&self, other: &Image) -> bool {
        self.configs.ptr_eq(&other.configs)
    }

    /// The topics that have other configs than `before`, new ones with any too. Costs by what differs, not by how many topics there are.
    pub fn reconfigured_topics(&self, before: &Image) -> BTreeSet<TopicId> {
        let none = OrdMap::new();
        let of_topics = |image: &Image| image.configs.get(&RESOURCE_TOPIC).cloned().unwrap_or_else(|| none.clone());
        let (old, new) = (of_topics(before), of_topics(self));
        let names = old.diff(&new).map(|item| match item {
            DiffItem::Add(name, _) | DiffItem::Remove(name, _) | DiffItem::Update { new: (name, _), .. } => {
                name.clone()
            }
        });
        names.filter_map(|name| self.topic(&name).map(|topic| topic.id)).collect()
    }

    /// The topics deleted after the record at `offset`, the last one first.
    pub fn deleted_since(&self, offset: Offset) -> impl Iterator<Item = TopicId> {
        self.tombstones.since(offset)
    }

    /// Partitions of all topics.
    pub fn partition_count(&self) -> u64 {
        self.partitions
    }

    pub fn partition(&self, topic: TopicId, partition: PartitionId) -> Option<&Partition> {
        self.topic_by_id(topic)?.partition(partition)
    }

    /// What is set on a topic; empty for an unknown one.
    pub fn topic_configs(&self, name: &str) -> &Configs {
        self.configs_of(RESOURCE_TOPIC, name)
    }

    /// What is set on a group, whether or not there is one.
    pub fn group_configs(&self, group_id: &str) -> &Configs {
        self.configs_of(RESOURCE_GROUP, group_id)
    }

    /// The names of the resources of a type on which anything is set.
    pub fn configured(&self, resource_type: i32) -> impl Iterator<Item = &str> {
        self.configs.get(&resource_type).into_iter().flat_map(|of_type| of_type.keys().map(|name| &**name))
    }

    /// What is set on one broker, or on all of them (`None`).
    pub fn broker_configs(&self, id: Option<BrokerId>) -> &Configs {
        self.configs_of(RESOURCE_BROKER, &id.map(|id| id.to_string()).unwrap_or_default())
    }

    pub fn configs(&self, resource: &ConfigResource) -> &Configs {
        match resource {
            ConfigResource::Topic(name) => self.topic_configs(name),
            ConfigResource::Broker(id) => self.broker_configs(*id),
            ConfigResource::ClientMetrics(name) => self.configs_of(RESOURCE_CLIENT_METRICS, name),
            ConfigResource::Group(id) => self.group_configs(id),
        }
    }

    fn configs_of(&self, resource_type: i32, name: &str) -> &Configs {
        self.configs.get(&resource_type).and_then(|of_type| of_type.get(name)).map_or(&NO_CONFIGS, |configs| configs)
    }

    /// The first producer id not given out yet.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    pub fn group(&self, group_id: &str) -> Option<&Group> {
        self.groups.get(group_id)
    }

    /// All groups by id, ascending.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.groups.iter()
    }

    /// The ids of the groups with committed offsets in a topic, ascending.
    pub fn groups_of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = &str> {
        self.groups.of_topic(topic_id).map(|group_id| &**group_id)
    }

    pub fn group_count(&self) -> u64 {
        self.groups.len() as u64
    }

    /// Committed offsets of all groups.
    pub fn committed_offset_count(&self) -> u64 {
        self.groups.offset_count()
    }

    /// Client quotas. The same value until one changes.
    pub fn quotas(&self) -> &Arc<Quotas> {
        self.quotas.all()
    }

    /// See [`crate::record::SaltSecret`]. Empty before there are users.
    pub fn salt_secret(&self) -> &[u8] {
        &self.salt_secret
    }

    /// What is kept of users' passwords.
    pub fn scram_credentials(&self) -> &ScramCredentials {
        &self.scram.credentials
    }

    /// Of which kinds those of one mechanism are: each once, in the same order on every node.
    pub fn scram_kinds(&self, hash: Hash) -> Vec<CredentialKind> {
        self.scram.kinds(hash)
    }

    /// By id, with those that have expired and are not removed yet.
    pub fn delegation_tokens(&self) -> &OrdMap<String, Arc<DelegationTokenRecord>> {
        &self.delegation_tokens
    }

    /// By [`DelegationTokenRecord::hmac_digest`]. Looks at all.
    pub fn delegation_token_by_digest(&self, hmac_digest: &[u8]) -> Option<&DelegationTokenRecord> {
        self.delegation_tokens.values().map(Arc::as_ref).find(|token| token.hmac_digest == hmac_digest)
    }

    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// Fingerprint of the state, without offset and epoch: equal state has an equal hash, whatever path led to it.
    /// Reads everything: about 3 ns a byte.
    pub fn hash(&self) -> u128 {
        let mut hash = Fnv128::default();
        self.for_each_record(|record| hash.update(&record.encode()));
        hash.finish()
    }

    /// What this image is, in few bytes, to be compared with that of another node.
    pub fn fingerprint(&self) -> Fingerprint {
        let hash = self.hash();
        Fingerprint { offset: self.offset, hash: [(hash >> 64) as u64, hash as u64] }
    }

    /// Bytes of memory that the state takes, counted from lengths and sizes; what the allocator adds is left out.
    pub fn memory_bytes(&self) -> usize {
        let configs = |configs: &Configs| configs.iter().map(|(k, v)| 48 + k.len() + v.len()).sum::<usize>();
        let of_type = |of_type: &OrdMap<Arc<str>, Arc<Configs>>| {
            of_type.iter().map(|(name, set)| 2 * 16 + 64 + name.len() + configs(set)).sum::<usize>()
        };
        let endpoints = |b: &Broker| {
            b.endpoints.iter().map(|e| size_of::<Endpoint>() + e.listener.len() + e.host.len()).sum::<usize>()
        };
        self.topics.memory_bytes()
            + self.tombstones.memory_bytes()
            + self.configs.values().map(of_type).sum::<usize>()
            + self.brokers().map(|b| size_of::<Broker>() + 32 + endpoints(b)).sum::<usize>()
            + self.quorum().map(|member| size_of::<QuorumMember>() + 32 + member.host.len()).sum::<usize>()
            + self.groups.memory_bytes()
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
