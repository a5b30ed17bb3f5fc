//! What can be asked of the controller, and what it answers. Kafka's shapes, freed of wire versions.
//!
//! A request becomes one entry of the metadata log, or none. Where a request names several topics or resources each has a
//! result of its own, and those that succeed share the entry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use chronik_security::scram::Credential;
use serde::{Deserialize, Serialize};

use crate::error::{
    AclError, ActivateError, AllocateProducerIdsError, AlterPartitionError, AlterQuotasError, AlterScramError,
    ChangeLogStartError, CreatePartitionsError, CreateTopicError, DelegationTokenError, DeleteTopicError,
    ElectLeaderError, GroupError, JoinQuorumError, LimitError, ReassignmentError, RegisterBrokerError, SetConfigsError,
    UnregisterBrokerError, UpdateFeaturesError,
};
use crate::image::{Fingerprint, QuotaEntity};
use crate::record::{
    AclRecord, ConsumerGroupRecord, ConsumerMember, ConsumerTarget, DelegationTokenRecord, Endpoint, GroupRecord,
    QuorumMember, TopicPartitions,
};

/// Caps on what the metadata may grow to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    pub max_topics: u64,
    pub max_partitions_per_topic: u32,
    pub max_partitions: u64,
    /// Keys and values of one resource, in bytes.
    pub max_config_bytes: usize,
    pub max_groups: u64,
    /// Committed offsets of all groups.
    pub max_committed_offsets: u64,
    pub max_quota_entities: u64,
    /// Passwords of users, of each mechanism.
    pub max_users: u64,
    pub max_acls: usize,
    /// Groups with settings of their own, and as many subscriptions to clients' metrics.
    pub max_configured_resources: u64,
    /// Encoded records of one decision, in bytes: one request, one entry.
    pub max_entry_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            max_topics: 1_000_000,
            max_partitions_per_topic: 10_000,
            max_partitions: 2_000_000,
            max_config_bytes: 64 * 1024,
            max_groups: 1_000_000,
            max_committed_offsets: 10_000_000,
            max_quota_entities: 100_000,
            max_users: 100_000,
            max_acls: 100_000,
            max_configured_resources: 10_000,
            max_entry_bytes: 4 * 1024 * 1024,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Request {
    Activate(Activate),
    CreateTopics(CreateTopics),
    DeleteTopics(DeleteTopics),
    CreatePartitions(CreatePartitions),
    SetConfigs(SetConfigs),
    RegisterBroker(RegisterBroker),
    UnregisterBroker(UnregisterBroker),
    AllocateProducerIds(AllocateProducerIds),
    ChangeLogStart(ChangeLogStart),
    RaiseLeaderEpochs(RaiseLeaderEpochs),
    StoreGroup(StoreGroup),
    /// See [`StoreConsumerGroup`].
    StoreConsumerGroup(StoreConsumerGroup),
    CommitOffsets(CommitOffsets),
    RemoveGroups(RemoveGroups),
    DeleteOffsets(DeleteOffsets),
    AlterQuotas(AlterQuotas),
    AlterScramCredentials(AlterScramCredentials),
    CreateAcls(CreateAcls),
    DeleteAcls(DeleteAcls),
    UpdateFeatures(UpdateFeatures),
    AlterPartition(AlterPartition),
    JoinQuorum(JoinQuorum),
    ElectLeaders(ElectLeaders),
    AlterPartitionReassignments(AlterPartitionReassignments),
    AsCoordinator(AsCoordinator),
    CreateDelegationToken(CreateDelegationToken),
    ChangeDelegationToken(ChangeDelegationToken),
    RemoveExpiredDelegationTokens,
}

/// What the coordinator of a group has decided, about that group. It counts while nobody else may have coordinated the group meanwhile:
/// a broker does not know at once that it has lost it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AsCoordinator {
    pub broker_id: BrokerId,
    /// Offset of the image by which it knows which groups are its own.
    pub since: Offset,
    /// Whether it is answered as soon as it is decided: a crash may still lose it.
    #[serde(default)]
    pub is_answered_early: bool,
    pub request: Box<Request>,
}

impl AsCoordinator {
    /// The groups that it is about.
    pub(crate) fn group_ids(&self) -> Vec<&str> {
        match &*self.request {
            Request::StoreGroup(r) => vec![&r.group.group_id],
            Request::StoreConsumerGroup(r) => vec![&r.epochs.group_id],
            Request::CommitOffsets(r) => vec![&r.group_id],
            Request::RemoveGroups(r) => r.group_ids.iter().map(String::as_str).collect(),
            Request::DeleteOffsets(r) => vec![&r.group_id],
            _ => Vec::new(),
        }
    }

    /// The answer to one that does not count.
    pub(crate) fn refused(&self) -> Response {
        let refused = Err(GroupError::NotCoordinator);
        match &*self.request {
            Request::StoreGroup(_) => Response::StoreGroup(refused),
            Request::StoreConsumerGroup(_) => Response::StoreConsumerGroup(refused),
            Request::RemoveGroups(_) => Response::RemoveGroups(refused),
            Request::DeleteOffsets(_) => Response::DeleteOffsets(refused),
            _ => Response::CommitOffsets(refused),
        }
    }
}

impl Request {
    /// See [`AsCoordinator::is_answered_early`].
    pub fn is_answered_early(&self) -> bool {
        matches!(self, Request::AsCoordinator(AsCoordinator { is_answered_early: true, .. }))
    }

    /// Whether people ask for it, who would rather wait for a controller than ask again.
    pub fn is_administrative(&self) -> bool {
        matches!(
            self,
            Request::CreateTopics(_)
                | Request::DeleteTopics(_)
                | Request::CreatePartitions(_)
                | Request::SetConfigs(_)
                | Request::AlterQuotas(_)
                | Request::AlterScramCredentials(_)
                | Request::CreateDelegationToken(_)
                | Request::ChangeDelegationToken(_)
                | Request::CreateAcls(_)
                | Request::DeleteAcls(_)
                | Request::UpdateFeatures(_)
                | Request::UnregisterBroker(_)
                | Request::AlterPartitionReassignments(_)
        )
    }

    /// Whether it only asks what would come of it.
    pub fn only_validates(&self) -> bool {
        match self {
            Request::CreateTopics(r) => r.validate_only,
            Request::CreatePartitions(r) => r.validate_only,
            Request::SetConfigs(r) => r.validate_only,
            Request::AlterQuotas(r) => r.validate_only,
            Request::UpdateFeatures(r) => r.validate_only,
            _ => false,
        }
    }
}

/// The answer to the [`Request`] variant of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Activate(Result<(), ActivateError>),
    CreateTopics(Vec<CreateTopicResult>),
    DeleteTopics(Vec<DeleteTopicResult>),
    CreatePartitions(Vec<CreatePartitionsResult>),
    SetConfigs(Vec<SetConfigsResult>),
    RegisterBroker(Result<RegisteredBroker, RegisterBrokerError>),
    UnregisterBroker(Result<(), UnregisterBrokerError>),
    AllocateProducerIds(Result<ProducerIdBlock, AllocateProducerIdsError>),
    ChangeLogStart(Result<Offset, ChangeLogStartError>),
    RaiseLeaderEpochs(Result<u32, LimitError>),
    StoreGroup(Result<(), GroupError>),
    StoreConsumerGroup(Result<(), GroupError>),
    CommitOffsets(Result<(), GroupError>),
    RemoveGroups(Result<(), GroupError>),
    DeleteOffsets(Result<(), GroupError>),
    AlterQuotas(Vec<Result<(), AlterQuotasError>>),
    /// By user.
    AlterScramCredentials(BTreeMap<String, Result<(), AlterScramError>>),
    /// In the order of the request.
    CreateAcls(Vec<Result<(), AclError>>),
    /// For each filter, in their order, the ACLs that went.
    DeleteAcls(Vec<Result<Vec<AclRecord>, AclError>>),
    UpdateFeatures(Result<(), UpdateFeaturesError>),
    AlterPartition(Result<(), AlterPartitionError>),
    JoinQuorum(Result<JoinedQuorum, JoinQuorumError>),
    ElectLeaders(Vec<ElectedLeader>),
    /// In the order of the request.
    AlterPartitionReassignments(Vec<Result<(), ReassignmentError>>),
    CreateDelegationToken(Result<DelegationTokenRecord, DelegationTokenError>),
    /// When it expires, in milliseconds since the Unix epoch.
    ChangeDelegationToken(Result<i64, DelegationTokenError>),
    RemoveExpiredDelegationTokens,
}

/// Features are to go to other levels, all of them or none (KIP-1022).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateFeatures {
    pub updates: Vec<FeatureUpdate>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    pub feature: String,
    /// 0 = off.
    pub level: i16,
    /// `None` for one that is not known.
    pub upgrade_type: Option<UpgradeType>,
}

/// Which way the level of a feature may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeType {
    Upgrade,
    /// Nothing may be lost by it.
    SafeDowngrade,
    UnsafeDowngrade,
}

/// Quotas of some entities are to change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlterQuotas {
    pub entries: Vec<QuotaChanges>,
    pub validate_only: bool,
}

/// What is to be set for an entity, or with `None` taken away.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QuotaChanges {
    pub entity: QuotaEntity,
    pub changes: Vec<(String, Option<f64>)>,
}

/// Passwords of users are to be other ones, or none (KIP-554). Where one change of a user is refused, all of that user's are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterScramCredentials {
    pub changes: Vec<ScramChange>,
    /// Random: [`crate::record::SaltSecret`] where there is none yet.
    pub salt_secret: Vec<u8>,
    /// Whether nothing is to change where anybody has a password already: all nodes of a new cluster ask for its first users.
    pub only_first: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramChange {
    pub user: String,
    /// Kafka's number: 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    pub mechanism: i32,
    /// `None`: the password goes.
    pub credential: Option<NewCredential>,
}

/// What is to be kept of a password. Whoever asks has computed it: the password itself goes no further.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: i32,
}

impl From<Credential> for NewCredential {
    fn from(Credential { salt, stored_key, server_key, iterations }: Credential) -> Self {
        NewCredential { salt, stored_key, server_key, iterations: i32::try_from(iterations).unwrap_or(i32::MAX) }
    }
}

impl fmt::Debug for NewCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewCredential({} iterations)", self.iterations)
    }
}

/// See [`DelegationTokenRecord`]. Its HMAC goes no further than the broker that was asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateDelegationToken {
    /// Random.
    pub token_id: String,
    pub owner: String,
    pub requester: String,
    pub renewers: Vec<String>,
    /// Until it has to be renewed.
    pub period_ms: i64,
    pub max_lifetime_ms: i64,
    pub hmac_digest: Vec<u8>,
    /// By Kafka's number of the mechanism.
    pub credentials: Vec<(i32, NewCredential)>,
    /// See [`AlterScramCredentials::salt_secret`].
    pub salt_secret: Vec<u8>,
}

/// A delegation token is to expire at another time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeDelegationToken {
    pub hmac_digest: Vec<u8>,
    /// Who asks.
    pub principal: String,
    /// From now on. `None`: it goes.
    pub period_ms: Option<i64>,
}

/// Somebody is to be allowed something, or denied it. As clients say it: checked here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateAcls {
    pub acls: Vec<AclRecord>,
}

/// The ACLs that fit a filter are to go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteAcls {
    pub filters: Vec<AclFilter>,
}

/// Which ACLs are meant, as clients say it: by Kafka's numbers. What is `None` or 1 fits all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    pub resource_type: i8,
    pub pattern_type: i8,
    pub resource_name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: i8,
    pub permission: i8,
}

/// A generation of a group is to outlive a restart; its time is the controller's to say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreGroup {
    pub group: GroupRecord,
}

/// What has changed of a consumer group is to outlive a restart, all of it or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreConsumerGroup {
    pub epochs: ConsumerGroupRecord,
    /// Ids of members that are gone.
    pub removed: Vec<String>,
    pub members: Vec<ConsumerMember>,
    pub targets: Vec<ConsumerTarget>,
}

/// How far a group says it has got in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewOffset {
    pub partition: PartitionId,
    pub offset: Offset,
    /// -1 = the client did not say.
    pub leader_epoch: LeaderEpoch,
    pub metadata: String,
}

/// A group commits offsets, which its coordinator has allowed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitOffsets {
    pub group_id: String,
    pub topics: Vec<(TopicId, Vec<NewOffset>)>,
    /// How long the client wants them kept, in milliseconds; `None` as long as the group's.
    pub retention_ms: Option<i64>,
}

/// Groups are deleted, or have nothing left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveGroups {
    pub group_ids: Vec<String>,
    /// Whether groups that have offsets stay.
    pub only_without_offsets: bool,
}

/// Offsets of a group are deleted, or have expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteOffsets {
    pub group_id: String,
    pub topics: Vec<TopicPartitions>,
    /// Offsets committed after this time stay, in milliseconds since the Unix epoch. `i64::MAX` where a client deletes them.
    pub committed_until_ms: i64,
}

/// This node is the controller now. The first request under a controller epoch; creates the cluster when the log is
/// empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activate {
    pub node_id: BrokerId,
    /// The id that the data directory is stamped with; must be the log's.
    pub cluster_id: String,
    /// Random id of the process, with which its broker registers.
    pub incarnation_id: uuid::Uuid,
    /// Of its data directory.
    pub directory_id: uuid::Uuid,
    /// Where other nodes reach it.
    pub host: String,
    pub port: u16,
}

/// A node wants to keep the metadata log with others. It may ask as often as it likes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinQuorum {
    /// -1: the cluster is to give it one.
    pub node_id: BrokerId,
    /// Of its data directory: what the log needs is on that disk, or gone with it.
    pub directory_id: uuid::Uuid,
    /// Where the others reach it.
    pub host: String,
    pub port: u16,
    /// Whether it has all that was in the log when it was admitted: then it may vote.
    pub has_log: bool,
    /// Whether its data directory is new: it has nothing of what a node of its id held before.
    #[serde(default)]
    pub is_empty: bool,
}

/// Who keeps the metadata log, with the one that asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedQuorum {
    pub cluster_id: String,
    /// The `node.id` that it has from now on.
    pub node_id: BrokerId,
    pub member_id: u64,
    pub members: Vec<QuorumMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopics {
    pub topics: Vec<NewTopic>,
    /// Decide and answer, but change nothing.
    pub validate_only: bool,
    pub defaults: TopicDefaults,
}

/// What -1 stands for in a [`NewTopic`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDefaults {
    pub num_partitions: i32,
    pub replication_factor: i16,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// As the client sent it; checked here.
    pub name: String,
    /// Of a topic whose data is there already; `None` for a new id.
    pub topic_id: Option<TopicId>,
    /// -1 = the default, or given by `assignments`.
    pub num_partitions: i32,
    /// -1 = the default, or given by `assignments`.
    pub replication_factor: i16,
    /// Empty = placed by the controller. Otherwise partition number and replicas, preferred leader first.
    pub assignments: Vec<(PartitionId, Vec<BrokerId>)>,
    /// Keys and values, already found valid by the table of settings.
    pub configs: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopicResult {
    pub name: String,
    pub result: Result<CreatedTopic, CreateTopicError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    /// With `validate_only`: all zero.
    pub topic_id: TopicId,
    pub num_partitions: i32,
    pub replication_factor: i16,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopics {
    pub topics: Vec<TopicRef>,
}

/// A topic by name or by id, as the client named it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TopicRef {
    Name(String),
    Id(TopicId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopicResult {
    pub topic: TopicRef,
    pub result: Result<DeletedTopic, DeleteTopicError>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    pub topic_id: TopicId,
    pub name: String,
    /// How many partitions it had.
    pub partitions: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitions {
    pub topics: Vec<NewPartitions>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    pub name: String,
    /// How many partitions the topic shall have in all.
    pub count: i32,
    /// `None` = placed by the controller. Otherwise the replicas of each new partition, preferred leader first.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitionsResult {
    pub name: String,
    pub result: Result<(), CreatePartitionsError>,
}

/// A thing that has configs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigResource {
    Topic(String),
    /// `None` = the default of all brokers.
    Broker(Option<BrokerId>),
    /// A subscription to clients' metrics, by name.
    ClientMetrics(String),
    /// A group, by id, whether or not there is one.
    Group(String),
}

/// Config changes already found valid by the table of settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConfigs {
    pub resources: Vec<ResourceChanges>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceChanges {
    pub resource: ConfigResource,
    /// Key and new value; `None` unsets the key.
    pub changes: Vec<(String, Option<String>)>,
    /// Unset every key that `changes` does not name (AlterConfigs); otherwise they stay (IncrementalAlterConfigs,
    /// KIP-339).
    pub replace: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConfigsResult {
    pub resource: ConfigResource,
    pub result: Result<(), SetConfigsError>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBroker {
    pub broker_id: BrokerId,
    /// Random id of the broker's process.
    pub incarnation_id: uuid::Uuid,
    /// Of its data directory, which one process has at a time.
    pub directory_id: uuid::Uuid,
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// The epoch of the registration whose place it takes, as far as it knows; -1 where it knows of none. By this a request is recognised
    /// that was held up on its way while a later process registered. `None` in those of earlier versions.
    #[serde(default)]
    pub replaces: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredBroker {
    /// Raised at each registration of a new incarnation.
    pub broker_epoch: i64,
}

/// A broker lives, and says how far it has got and what it wants (KIP-631).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHeartbeat {
    pub broker_id: BrokerId,
    pub broker_epoch: i64,
    /// Of the image that it has acted upon.
    pub metadata_offset: Offset,
    /// Whether it is not ready to serve, or no longer.
    pub want_fence: bool,
    pub want_shut_down: bool,
    /// Of one of its last images.
    #[serde(default)]
    pub fingerprint: Option<Fingerprint>,
    #[serde(default)]
    pub disk: DiskState,
}

/// What the disk of a broker takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskState {
    #[default]
    Writable,
    /// Below `log.dirs.min.free.bytes`: what it follows, and nothing that is produced to it. Others lead in its place.
    Low,
    /// Nothing. It is fenced, since leaders would wait for it.
    Full,
    /// Nothing, for good.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatResponse {
    /// Whether it has seen its own registration.
    pub is_caught_up: bool,
    pub is_fenced: bool,
    /// Whether it leads nothing any more, and all who serve know.
    pub should_shut_down: bool,
    /// What most of the nodes have in the place of its fingerprint.
    #[serde(default)]
    pub differs_from: Option<Fingerprint>,
    /// Whether others are to do all in its place, as its disk takes nothing. Its own metadata may never say so: they are on that disk.
    #[serde(default)]
    pub is_relieved: bool,
}

/// The leader of a partition has others in sync with it than the metadata says (KIP-497).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartition {
    pub broker_id: BrokerId,
    pub broker_epoch: i64,
    pub topic_id: TopicId,
    pub partition: PartitionId,
    /// The epochs under which it was decided.
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    /// Its members, each with the broker epoch under which it fetched (KIP-903); -1 for the leader itself.
    pub isr: Vec<(BrokerId, i64)>,
}

/// Partitions are to have other leaders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectLeaders {
    /// Whether one may lead that may lack acknowledged records, where nobody leads; otherwise the first replica, if it is in sync.
    pub unclean: bool,
    /// `None` = all.
    pub partitions: Option<BTreeSet<(TopicId, PartitionId)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectedLeader {
    pub topic_id: TopicId,
    pub partition: PartitionId,
    pub outcome: Result<BrokerId, ElectLeaderError>,
}

/// Other brokers are to hold partitions (KIP-455).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartitionReassignments {
    pub partitions: Vec<Reassignment>,
    /// Whether a partition may get more or fewer replicas than it has.
    pub allow_replication_factor_change: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    pub topic: String,
    pub partition: PartitionId,
    /// Preferred leader first. `None` = what is under way is given up.
    pub replicas: Option<Vec<BrokerId>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnregisterBroker {
    pub broker_id: BrokerId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateProducerIds {
    pub broker_id: BrokerId,
    pub broker_epoch: i64,
    /// How many; Kafka asks for 1,000 at a time (KIP-730).
    pub count: i32,
}

/// Producer ids `first .. first + count`, given to nobody else, ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdBlock {
    pub first: i64,
    pub count: i32,
}

/// The first readable offset of a partition moves up (DeleteRecords, retention). Answered with the offset in force,
/// which is the larger of the asked one and the one before: it never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeLogStart {
    pub topic_id: TopicId,
    pub partition: PartitionId,
    pub offset: Offset,
    /// Of the leader that found the offset in its log. The next one may have elected itself without those records. `None` in requests of
    /// earlier versions.
    #[serde(default)]
    pub leader_epoch: Option<LeaderEpoch>,
}

/// The log of a partition may have lost records that clients have seen, as after a crash with `flush.mode=async`. Under a new leader
/// epoch clients find that out (KIP-320) instead of taking other records at the same offsets for those. Where the broker is eligible, it must
/// not lead before it has caught up, if anybody else can (KIP-966). Answered with how many partitions were changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLeaderEpochs {
    pub broker_id: BrokerId,
    /// `None` in requests of earlier versions.
    #[serde(default)]
    pub broker_epoch: Option<i64>,
    pub partitions: Vec<(TopicId, PartitionId)>,
    /// A log holds this epoch already, and partitions above it are left alone; -1 raises all.
    pub above: LeaderEpoch,
    /// The broker has crashed. Records may be gone that it had acknowledged, as leader or as a follower in sync: it is in sync no longer
    /// where others are. Earlier versions do not say it, later ones by its first name.
    #[serde(default, rename = "is_unsynced")]
    pub has_crashed: bool,
    /// It had synced what it acknowledged (`flush.mode=sync`), which is gone only where its disk is damaged. It gives way to others in
    /// sync that live, and stays eligible. While it is not known whether any of them does, nothing changes, and it asks again.
    #[serde(default)]
    pub was_synced: bool,
}
