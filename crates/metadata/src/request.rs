//! Controller requests and responses. They mirror Kafka's APIs but are independent of wire protocol versions.
//!
//! A request produces at most one metadata log entry. If it names several topics or resources, each gets its own
//! result, and the successful ones share the entry.

mod compaction;
mod disk_space;
mod groups;
mod heartbeats;
mod log_reports;
mod security;
mod size;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

pub use self::compaction::{CompactedReplica, ReportCompaction};
pub use self::disk_space::{ReplicaSize, ReportDiskSpace};
pub use self::groups::{
    CommitOffsets, DeleteOffsets, NewOffset, RemoveGroups, StoreConsumerGroup, StoreGroup, WriteLimits,
};
pub use self::heartbeats::{BrokerHeartbeat, DiskState, HeartbeatResponse, SyncLatency, UnreachableBroker};
pub use self::log_reports::{LogReport, LogSummary, LogTrust, ReportLogs};
pub use self::security::{
    AclFilter, AlterQuotas, AlterScramCredentials, ChangeDelegationToken, CreateAcls, CreateDelegationToken,
    DeleteAcls, NewCredential, QuotaChanges, ScramChange,
};
pub use self::size::MAX_CHANGES;
pub use self::transactions::{
    InitProducer, Receipt, ReplicatedMarker, StageOffsets, TransactionOperation, TransactionResult, TransactionVersion,
    Transactions,
};
use crate::error::{
    AclError, ActivateError, AllocateProducerIdsError, AlterPartitionError, AlterQuotasError, AlterScramError,
    ChangeLogStartError, CreatePartitionsError, CreateTopicError, DelegationTokenError, DeleteTopicError,
    ElectLeaderError, GroupError, JoinQuorumError, LimitError, ReassignmentError, RegisterBrokerError, SetConfigsError,
    UnregisterBrokerError, UpdateFeaturesError,
};
pub use crate::image::ConfigResource;
use crate::record::{AclRecord, DelegationTokenRecord, Endpoint, QuorumMember};

/// Upper bounds on the size of the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of topics.
    pub max_topics: u64,
    /// The maximum number of partitions in one topic.
    pub max_partitions_per_topic: u32,
    /// The maximum number of partitions that one request creates in one topic.
    pub max_new_partitions: u32,
    /// The maximum number of partitions in the cluster.
    pub max_partitions: u64,
    /// The maximum combined size in bytes of the config keys and values of one resource.
    pub max_config_bytes: usize,
    /// The maximum number of entities with client quotas.
    pub max_quota_entities: u64,
    /// The maximum number of SCRAM credentials, counting one per user and mechanism.
    pub max_scram_credentials: u64,
    /// The maximum number of ACLs.
    pub max_acls: usize,
    /// The maximum number of consumer groups that have dynamic configs. The same limit applies separately to client
    /// metrics subscriptions.
    pub max_configured_resources: u64,
    /// The maximum encoded size in bytes of the records that one request produces.
    pub max_entry_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            max_topics: 1_000_000,
            max_partitions_per_topic: 100_000,
            max_new_partitions: 10_000,
            max_partitions: 2_000_000,
            max_config_bytes: 64 * 1024,
            max_quota_entities: 1_000_000,
            max_scram_credentials: 1_000_000,
            max_acls: 1_000_000,
            max_configured_resources: 10_000,
            max_entry_bytes: 4 * 1024 * 1024,
        }
    }
}

/// A request to the active controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Request {
    /// Activates this node as the controller.
    Activate(Activate),
    /// Creates topics.
    CreateTopics(CreateTopics),
    /// Deletes topics.
    DeleteTopics(DeleteTopics),
    /// Adds partitions to topics.
    CreatePartitions(CreatePartitions),
    /// Sets or removes dynamic configs.
    SetConfigs(SetConfigs),
    /// Registers a broker.
    RegisterBroker(RegisterBroker),
    /// Decommissions a node.
    UnregisterBroker(UnregisterBroker),
    /// Allocates a block of producer IDs.
    AllocateProducerIds(AllocateProducerIds),
    /// Advances the log start offset of a partition.
    ChangeLogStart(ChangeLogStart),
    /// Advances the log start offsets of several partitions in one entry.
    ChangeLogStarts(Vec<ChangeLogStart>),
    /// Bumps the leader epochs of partitions that may have lost records.
    RaiseLeaderEpochs(RaiseLeaderEpochs),
    /// Reports compaction progress, which may advance removal bounds.
    ReportCompaction(ReportCompaction),
    /// Reports the disk usage of a broker.
    ReportDiskSpace(ReportDiskSpace),
    /// Stores a generation of a classic group.
    StoreGroup(StoreGroup),
    /// Stores changes to a consumer group (KIP-848).
    StoreConsumerGroup(StoreConsumerGroup),
    /// Commits offsets for a group.
    CommitOffsets(CommitOffsets),
    /// Deletes groups.
    RemoveGroups(RemoveGroups),
    /// Deletes committed offsets of a group.
    DeleteOffsets(DeleteOffsets),
    /// Sets or removes client quotas.
    AlterQuotas(AlterQuotas),
    /// Sets or deletes SCRAM credentials.
    AlterScramCredentials(AlterScramCredentials),
    /// Creates ACLs.
    CreateAcls(CreateAcls),
    /// Deletes the ACLs that match filters.
    DeleteAcls(DeleteAcls),
    /// Changes finalized feature levels.
    UpdateFeatures(UpdateFeatures),
    /// Changes the ISR of a partition.
    AlterPartition(AlterPartition),
    /// Adds a node to the metadata quorum or updates its membership.
    JoinQuorum(JoinQuorum),
    /// Runs preferred or unclean leader elections.
    ElectLeaders(ElectLeaders),
    /// Starts or cancels partition reassignments.
    AlterPartitionReassignments(AlterPartitionReassignments),
    /// Applies a group request only if the sender is still the group's coordinator.
    CoordinatorWrite(CoordinatorWrite),
    /// Creates a delegation token.
    CreateDelegationToken(CreateDelegationToken),
    /// Renews or expires a delegation token.
    ChangeDelegationToken(ChangeDelegationToken),
    /// Describes the logs of leaderless partitions and of incomplete replicas.
    ReportLogs(ReportLogs),
    /// Runs operations of the transaction coordinator. `chronik_coordinator::transaction` handles this request.
    Transactions(Transactions),
    /// Writes a [`TestMarker`](crate::record::TestMarker). Only tests of upgrades send this request.
    WriteTestMarker,
}

/// A group coordinator's write to the metadata log. A broker learns only after a delay that it is no longer a group's
/// coordinator. The controller therefore rejects the write if another broker may have coordinated the group since the
/// metadata offset `since_offset`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CoordinatorWrite {
    /// The broker ID of the coordinator.
    pub broker_id: BrokerId,
    /// The offset of the metadata image from which the broker determined that it is the coordinator.
    pub since_offset: Offset,
    /// Whether to respond before the entry is committed. If so, a crash can lose an acknowledged write.
    pub responds_before_commit: bool,
    /// The limits that the coordinator sets for this write.
    pub limits: WriteLimits,
    /// The wrapped group or offset request.
    pub request: Box<Request>,
}

impl CoordinatorWrite {
    /// Returns the IDs of the groups that the wrapped request changes.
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
}

impl Request {
    /// Returns whether the response is sent before the entry is committed; see
    /// [`CoordinatorWrite::responds_before_commit`].
    pub fn responds_before_commit(&self) -> bool {
        matches!(self, Request::CoordinatorWrite(CoordinatorWrite { responds_before_commit: true, .. }))
    }

    /// Returns whether this is an admin request, which waits for a controller to be elected instead of failing
    /// immediately.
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

    /// Returns whether the request only validates its changes without applying them.
    pub fn is_validate_only(&self) -> bool {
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

/// The controller's response to the [`Request`] variant of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The result of this node's request to become the active controller.
    Activate(Result<(), ActivateError>),
    /// One result per distinct topic name.
    CreateTopics(Vec<CreateTopicResult>),
    /// One result per distinct topic name or ID.
    DeleteTopics(Vec<DeleteTopicResult>),
    /// One result per distinct topic name.
    CreatePartitions(Vec<CreatePartitionsResult>),
    /// One result per distinct resource.
    SetConfigs(Vec<SetConfigsResult>),
    /// The broker epoch of the registration.
    RegisterBroker(Result<RegisteredBroker, RegisterBrokerError>),
    /// The result of decommissioning the node.
    UnregisterBroker(Result<(), UnregisterBrokerError>),
    /// The allocated block of producer IDs.
    AllocateProducerIds(Result<ProducerIdBlock, AllocateProducerIdsError>),
    /// The resulting log start offset.
    ChangeLogStart(Result<Offset, ChangeLogStartError>),
    /// The resulting log start offsets, in request order.
    ChangeLogStarts(Vec<Result<Offset, ChangeLogStartError>>),
    /// The number of partitions whose leader epoch was bumped.
    RaiseLeaderEpochs(Result<u32, LimitError>),
    /// The result of recording the compaction progress.
    ReportCompaction(Result<(), LimitError>),
    /// The acknowledgment of the report.
    ReportDiskSpace(()),
    /// The result of any request that changes groups or their offsets.
    GroupWrite(Result<(), GroupError>),
    /// One result per entity, in request order.
    AlterQuotas(Vec<Result<(), AlterQuotasError>>),
    /// One result per user name.
    AlterScramCredentials(BTreeMap<String, Result<(), AlterScramError>>),
    /// One result per ACL, in request order.
    CreateAcls(Vec<Result<(), AclError>>),
    /// The deleted ACLs for each filter, in request order.
    DeleteAcls(Vec<Result<Vec<AclRecord>, AclError>>),
    /// The result for all feature updates together.
    UpdateFeatures(Result<(), UpdateFeaturesError>),
    /// The result of the ISR change.
    AlterPartition(Result<(), AlterPartitionError>),
    /// The cluster ID, the joining node's node ID and member ID, and the current quorum members.
    JoinQuorum(Result<JoinedQuorum, JoinQuorumError>),
    /// One result per requested partition that exists.
    ElectLeaders(Vec<ElectedLeader>),
    /// One result per partition, in request order.
    AlterPartitionReassignments(Vec<Result<(), ReassignmentError>>),
    /// The new token.
    CreateDelegationToken(Result<DelegationTokenRecord, DelegationTokenError>),
    /// The token's new expiry time in milliseconds since the Unix epoch.
    ChangeDelegationToken(Result<i64, DelegationTokenError>),
    /// The result of processing the reports. Stale reports are ignored without an error.
    ReportLogs(Result<(), LimitError>),
    /// One result per operation, in request order.
    Transactions(Vec<TransactionResult>),
    /// The acknowledgment of the request.
    WriteTestMarker,
}

/// A request to change finalized feature levels atomically (KIP-1022).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateFeatures {
    /// The updates. If a feature appears more than once, its last update is used.
    pub updates: Vec<FeatureUpdate>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// The new level for one feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    /// The feature name.
    pub feature: String,
    /// The new level. Level 0 disables the feature.
    pub level: i16,
    /// The allowed direction of the change, or `None` if the client sent an unknown upgrade type.
    pub upgrade_type: Option<UpgradeType>,
}

/// The direction in which a feature level may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeType {
    /// The feature level may only increase.
    Upgrade,
    /// The feature level may decrease if no metadata is lost.
    SafeDowngrade,
    /// The feature level may decrease even if metadata is lost.
    UnsafeDowngrade,
}

/// A request to activate this node as the controller. It is the first request of each controller epoch, and creates the
/// cluster if the log is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activate {
    /// The node's `node.id`.
    pub node_id: BrokerId,
    /// The cluster ID in the node's data directory. It must match the one in the metadata log.
    pub cluster_id: String,
    /// The random ID of the process, with which the local broker registers.
    pub incarnation_id: uuid::Uuid,
    /// The ID of the node's data directory.
    pub directory_id: uuid::Uuid,
    /// The host at which other nodes connect to this node.
    pub host: String,
    /// The port at which other nodes connect to this node.
    pub port: u16,
    /// The reason why the node was elected, or empty if it is unknown. This request is never sent to another node.
    #[serde(skip)]
    pub reason: String,
}

/// A request to join the metadata quorum, update a member's address, or become a voter. It is safe to retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinQuorum {
    /// The node's `node.id`, or -1 to have the controller assign one.
    pub node_id: BrokerId,
    /// The ID of the node's data directory. It identifies the member, because the member's Raft state is stored there.
    pub directory_id: uuid::Uuid,
    /// The host at which other nodes connect to this node.
    pub host: String,
    /// The port at which other nodes connect to this node.
    pub port: u16,
    /// Whether the node has replicated the metadata log up to the entry that added it to the quorum. It cannot become a
    /// voter before then.
    pub has_log: bool,
    /// Whether the data directory is new, so that it has none of the data that a node with this ID had before.
    pub is_empty: bool,
    /// The highest feature level that the node supports.
    pub supported_level: u32,
    /// Whether the node has `process.roles=broker`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_broker_only: bool,
}

/// The response to a successful [`JoinQuorum`] request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedQuorum {
    /// The cluster ID.
    pub cluster_id: String,
    /// The `node.id` of the joining node, as requested or assigned.
    pub node_id: BrokerId,
    /// The Raft ID assigned to the joining node in the metadata quorum. It is separate from `node.id` and is never
    /// reused.
    pub member_id: u64,
    /// All quorum members, including the joining node.
    pub members: Vec<QuorumMember>,
}

/// A request to create topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopics {
    /// The topics to create.
    pub topics: Vec<NewTopic>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
    /// The defaults for topics that do not specify a partition count or replication factor.
    pub defaults: TopicDefaults,
}

/// The values that replace -1 in a [`NewTopic`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDefaults {
    /// The default number of partitions.
    pub num_partitions: i32,
    /// The default replication factor, or -1 if it depends on the number of brokers.
    pub replication_factor: i16,
}

/// The specification of a topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// The name as the client sent it. The controller validates it.
    pub name: String,
    /// A fixed topic ID, for example of a topic whose data already exists on disk. `None` generates a new ID.
    pub topic_id: Option<TopicId>,
    /// The number of partitions, or -1 to use the default or `assignments`.
    pub num_partitions: i32,
    /// The replication factor, or -1 to use the default or `assignments`.
    pub replication_factor: i16,
    /// The manual assignment as pairs of partition index and replicas, preferred leader first. If empty, the controller
    /// places the replicas.
    pub assignments: Vec<(PartitionId, Vec<BrokerId>)>,
    /// The topic configs as keys and values, which the caller has already validated.
    pub configs: Vec<(String, String)>,
}

/// The result of creating one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopicResult {
    /// The topic name from the request.
    pub name: String,
    /// The created topic, or the error.
    pub result: Result<CreatedTopic, CreateTopicError>,
}

/// The properties of a newly created topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    /// The topic ID. It is the nil UUID for a `validate_only` request.
    pub topic_id: TopicId,
    /// The number of partitions.
    pub num_partitions: i32,
    /// The replication factor.
    pub replication_factor: i16,
}

/// A request to delete topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopics {
    /// The topics to delete.
    pub topics: Vec<TopicRef>,
}

/// A reference to a topic by name or by ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TopicRef {
    /// A reference by topic name.
    Name(String),
    /// A reference by topic ID.
    Id(TopicId),
}

/// The result of deleting one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopicResult {
    /// The topic reference from the request.
    pub topic: TopicRef,
    /// The deleted topic, or the error.
    pub result: Result<DeletedTopic, DeleteTopicError>,
}

/// The properties of a deleted topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// The topic ID.
    pub topic_id: TopicId,
    /// The topic name.
    pub name: String,
    /// The number of partitions that the topic had.
    pub partitions: i32,
}

/// A request to add partitions to existing topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitions {
    /// The topics to add partitions to.
    pub topics: Vec<NewPartitions>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// The partitions to add to one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    /// The topic name.
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The replicas of each new partition, preferred leader first. If `None`, the controller places the replicas.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

/// The result of adding partitions to one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitionsResult {
    /// The topic name from the request.
    pub name: String,
    /// The error, if the partitions were not added.
    pub result: Result<(), CreatePartitionsError>,
}

/// A request to set or remove dynamic configs. The caller has already validated the keys and values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConfigs {
    /// The changes for each resource.
    pub resources: Vec<ResourceChanges>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// The config changes for one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceChanges {
    /// The resource to change.
    pub resource: ConfigResource,
    /// The keys with their new values. `None` removes a key.
    pub changes: Vec<(String, Option<String>)>,
    /// Whether to remove all keys that are not in `changes`, as AlterConfigs does. IncrementalAlterConfigs (KIP-339)
    /// keeps them.
    pub replace: bool,
}

/// The result of changing the configs of one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConfigsResult {
    /// The resource from the request.
    pub resource: ConfigResource,
    /// The error, if the configs were not changed.
    pub result: Result<(), SetConfigsError>,
}

/// A request to register a broker process with the controller (KIP-631).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBroker {
    /// The broker ID.
    pub broker_id: BrokerId,
    /// The random ID of the broker's process.
    pub incarnation_id: uuid::Uuid,
    /// The ID of the broker's data directory, which only one process can lock at a time.
    pub directory_id: uuid::Uuid,
    /// The advertised listeners.
    pub endpoints: Vec<Endpoint>,
    /// The rack (`broker.rack`), if configured.
    pub rack: Option<String>,
    /// The broker epoch of the registration that the sender expects to replace, or -1 if it knows of none. The
    /// controller uses it to reject a delayed request that arrives after a newer process has registered. `None` skips
    /// that check.
    pub previous_epoch: Option<i64>,
    /// The highest feature level that the broker supports.
    pub supported_level: u32,
    /// Whether the node has `process.roles=controller`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_controller_only: bool,
}

/// The response to a successful broker registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredBroker {
    /// The broker epoch, which increases each time the broker with this ID restarts and registers again.
    pub broker_epoch: i64,
}

/// A request from a partition leader to change the ISR (KIP-497).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartition {
    /// The leader's broker ID.
    pub broker_id: BrokerId,
    /// The leader's broker epoch.
    pub broker_epoch: i64,
    /// The topic ID.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: PartitionId,
    /// The leader epoch on which the change is based.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the change is based.
    pub partition_epoch: i32,
    /// The new ISR as pairs of broker ID and the broker epoch from the replica's fetches (KIP-903). An epoch of -1, as
    /// used for the leader itself, is not checked.
    pub isr: Vec<(BrokerId, i64)>,
}

/// A request to run preferred or unclean leader elections (KIP-460).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectLeaders {
    /// Whether to run unclean elections for partitions without a leader, which may lose committed records. Otherwise
    /// the preferred replica is elected if it is in the ISR.
    pub unclean: bool,
    /// The partitions for which to run elections, or `None` for all partitions.
    pub partitions: Option<BTreeSet<(TopicId, PartitionId)>>,
}

/// The result of the leader election for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectedLeader {
    /// The topic ID.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: PartitionId,
    /// The broker ID of the new leader, or the reason why none was elected.
    pub result: Result<BrokerId, ElectLeaderError>,
}

/// A request to start or cancel partition reassignments (KIP-455).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartitionReassignments {
    /// The reassignment for each partition.
    pub partitions: Vec<Reassignment>,
    /// Whether a reassignment may change the number of replicas.
    pub allow_replication_factor_change: bool,
}

/// The target replicas for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: PartitionId,
    /// The target replicas, preferred leader first, or `None` to cancel the reassignment in progress.
    pub replicas: Option<Vec<BrokerId>>,
}

/// A request to decommission a node by removing its broker registration and its quorum membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnregisterBroker {
    /// The ID of the node to remove.
    pub broker_id: BrokerId,
}

/// A request for a block of producer IDs (KIP-730).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateProducerIds {
    /// The ID of the requesting broker.
    pub broker_id: BrokerId,
    /// The epoch of the requesting broker.
    pub broker_epoch: i64,
    /// The number of IDs to allocate. Kafka uses blocks of 1,000.
    pub count: i32,
}

/// The producer IDs `first..first + count`, which are never allocated again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdBlock {
    /// The first producer ID in the block.
    pub first: i64,
    /// The number of IDs in the block.
    pub count: i32,
}

/// A request to advance the log start offset of a partition, for DeleteRecords or retention. The offset never
/// decreases, so the response is the larger of the requested and the current offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeLogStart {
    /// The topic ID.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: PartitionId,
    /// The new log start offset.
    pub offset: Offset,
    /// The epoch of the leader that checked the new log start offset against its log. The request is rejected if the
    /// epoch is stale, because after an unclean election the new leader's log may end before that offset.
    pub leader_epoch: LeaderEpoch,
}

/// A broker's report that its logs may have lost records that clients have seen, for example after a crash with
/// `flush.mode=async`.
///
/// The controller bumps the leader epochs so that clients detect the truncation (KIP-320) instead of reading different
/// records at the same offsets. The response is the number of partitions changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLeaderEpochs {
    /// The ID of the reporting broker.
    pub broker_id: BrokerId,
    /// The epoch of the reporting broker. The request is ignored if this epoch is stale.
    pub broker_epoch: i64,
    /// The partitions whose logs may have lost records.
    pub partitions: Vec<(TopicId, PartitionId)>,
    /// The highest leader epoch that the broker's log has already used. The controller raises the epoch of each listed
    /// partition that this broker leads above this value, skipping those that are already above it. The special value
    /// -1 skips none.
    pub above_epoch: LeaderEpoch,
    /// The partitions that may have lost acknowledged records, so that their open transactions must be aborted. A crash
    /// with `flush.mode=sync` does not cause that.
    pub lossy_partitions: Vec<(TopicId, PartitionId)>,
}
