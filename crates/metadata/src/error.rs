//! One error enum per operation, each with a total map to Kafka's error codes. Nothing here is retriable by itself.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::InvalidTopicName;
use serde::{Deserialize, Serialize};

use crate::placement::PlacementError;

/// A cap of [`crate::request::Limits`] would be passed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum LimitError {
    #[error("the cluster may hold at most {0} topics")]
    Topics(u64),
    #[error("a topic may have at most {0} partitions")]
    PartitionsPerTopic(u32),
    #[error("the cluster may hold at most {0} partitions")]
    Partitions(u64),
    #[error("the configs of one resource may take at most {0} bytes")]
    ConfigBytes(usize),
    #[error("the changes of one request may take at most {0} bytes; split the request")]
    EntryBytes(usize),
}

impl LimitError {
    pub fn code(&self) -> ErrorCode {
        match self {
            LimitError::ConfigBytes(_) => ErrorCode::InvalidConfig,
            _ => ErrorCode::PolicyViolation,
        }
    }
}

/// An assignment of replicas given by hand that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AssignmentError {
    #[error("the partitions of a manual assignment must be numbered {first} to {last} without gaps")]
    Gaps { first: i32, last: i32 },
    #[error("the manual assignment of partition {0} names no replicas")]
    NoReplicas(i32),
    #[error("the manual assignment of partition {partition} names broker {broker} twice")]
    Twice { partition: i32, broker: i32 },
    #[error("the manual assignment of partition {partition} names broker {broker}, which is not registered")]
    UnknownBroker { partition: i32, broker: i32 },
    #[error("the manual assignment of partition {partition} has {found} replicas where {expected} are expected")]
    Uneven { partition: i32, found: usize, expected: usize },
    #[error("all brokers of the manual assignment of partition {0} are fenced")]
    AllFenced(i32),
    #[error("{assignments} assignments were given for {partitions} new partitions")]
    Count { assignments: usize, partitions: i32 },
}

impl AssignmentError {
    pub fn code(&self) -> ErrorCode {
        ErrorCode::InvalidReplicaAssignment
    }
}

/// Why one topic was not created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CreateTopicError {
    #[error("the topic name is invalid: {0}")]
    Name(#[from] InvalidTopicName),
    #[error("the topic '{0}' is internal and is not made by request")]
    Internal(String),
    #[error("a topic named '{0}' already exists")]
    Exists(String),
    #[error(
        "the topic '{name}' collides with the existing topic '{existing}': names may not differ only in '.' and '_'"
    )]
    Collision { name: String, existing: String },
    #[error("the topic '{0}' was deleted; what is left of it is about to go")]
    Deleted(String),
    #[error("the topic '{0}' appears more than once in the request")]
    Duplicate(String),
    #[error("the number of partitions must be positive, or -1 for the default; it is {0}")]
    Partitions(i32),
    #[error("the replication factor must be positive, or -1 for the default; it is {0}")]
    ReplicationFactor(i16),
    #[error("with a manual assignment the number of partitions and the replication factor must be -1")]
    AssignmentAndNumbers,
    #[error("{0}")]
    Assignment(#[from] AssignmentError),
    #[error("{0}")]
    Placement(#[from] PlacementError),
    #[error("the config '{0}' is given twice")]
    ConfigTwice(String),
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl CreateTopicError {
    pub fn code(&self) -> ErrorCode {
        match self {
            CreateTopicError::Name(_) | CreateTopicError::Collision { .. } => ErrorCode::InvalidTopicException,
            CreateTopicError::Internal(_) => ErrorCode::TopicAuthorizationFailed,
            CreateTopicError::Exists(_) => ErrorCode::TopicAlreadyExists,
            CreateTopicError::Duplicate(_) | CreateTopicError::Deleted(_) | CreateTopicError::AssignmentAndNumbers => {
                ErrorCode::InvalidRequest
            }
            CreateTopicError::Partitions(_) => ErrorCode::InvalidPartitions,
            CreateTopicError::ReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
            CreateTopicError::Assignment(e) => e.code(),
            CreateTopicError::Placement(e) => e.code(),
            CreateTopicError::ConfigTwice(_) => ErrorCode::InvalidConfig,
            CreateTopicError::Limit(e) => e.code(),
        }
    }
}

/// Why one topic was not deleted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum DeleteTopicError {
    #[error("the topic '{0}' does not exist")]
    UnknownName(String),
    #[error("no topic has the id {0}")]
    UnknownId(uuid::Uuid),
    #[error("the topic '{0}' is internal and is not deleted by request")]
    Internal(String),
    #[error("the same topic appears more than once in the request")]
    Duplicate,
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl DeleteTopicError {
    pub fn code(&self) -> ErrorCode {
        match self {
            DeleteTopicError::UnknownName(_) => ErrorCode::UnknownTopicOrPartition,
            DeleteTopicError::UnknownId(_) => ErrorCode::UnknownTopicId,
            DeleteTopicError::Internal(_) => ErrorCode::TopicAuthorizationFailed,
            DeleteTopicError::Duplicate => ErrorCode::InvalidRequest,
            DeleteTopicError::Limit(e) => e.code(),
        }
    }
}

/// Why a topic got no new partitions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CreatePartitionsError {
    #[error("the topic '{0}' does not exist")]
    UnknownTopic(String),
    #[error("the topic '{0}' appears more than once in the request")]
    Duplicate(String),
    #[error("the topic has {current} partitions; {asked} would not be more")]
    NotMore { current: i32, asked: i32 },
    #[error("{0}")]
    Assignment(#[from] AssignmentError),
    #[error("{0}")]
    Placement(#[from] PlacementError),
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl CreatePartitionsError {
    pub fn code(&self) -> ErrorCode {
        match self {
            CreatePartitionsError::UnknownTopic(_) => ErrorCode::UnknownTopicOrPartition,
            CreatePartitionsError::Duplicate(_) => ErrorCode::InvalidRequest,
            CreatePartitionsError::NotMore { .. } => ErrorCode::InvalidPartitions,
            CreatePartitionsError::Assignment(e) => e.code(),
            CreatePartitionsError::Placement(e) => e.code(),
            CreatePartitionsError::Limit(e) => e.code(),
        }
    }
}

/// Why the configs of one resource stayed as they are.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SetConfigsError {
    #[error("the topic '{0}' does not exist")]
    UnknownTopic(String),
    #[error("'{0}' is not the id of a registered broker")]
    UnknownBroker(String),
    #[error("the resource appears more than once in the request")]
    DuplicateResource,
    #[error("the config '{0}' is given twice")]
    DuplicateKey(String),
    #[error("{0} resources of the kind have settings, which is the limit")]
    Resources(u64),
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl SetConfigsError {
    pub fn code(&self) -> ErrorCode {
        match self {
            SetConfigsError::Resources(_) => ErrorCode::PolicyViolation,
            SetConfigsError::UnknownTopic(_) => ErrorCode::UnknownTopicOrPartition,
            SetConfigsError::UnknownBroker(_)
            | SetConfigsError::DuplicateResource
            | SetConfigsError::DuplicateKey(_) => ErrorCode::InvalidRequest,
            SetConfigsError::Limit(e) => e.code(),
        }
    }
}

/// Why a node did not become the controller of this log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ActivateError {
    #[error("the metadata belongs to cluster {found}, not to cluster {asked}")]
    OtherCluster { found: String, asked: String },
    #[error("the metadata has feature level {found}; this program knows levels up to {known}")]
    NewerFeatureLevel { found: u32, known: u32 },
}

impl ActivateError {
    pub fn code(&self) -> ErrorCode {
        match self {
            ActivateError::OtherCluster { .. } => ErrorCode::InconsistentClusterId,
            ActivateError::NewerFeatureLevel { .. } => ErrorCode::InvalidRequest,
        }
    }
}

/// Why a broker was not registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RegisterBrokerError {
    #[error("{0} is not a broker id")]
    Id(i32),
    #[error("{0} is not a port")]
    Port(u32),
    /// May be tried again: a dead process is forgotten once its session has ended.
    #[error("another process is registered as broker {0}")]
    Duplicate(i32),
    #[error("node {0} was removed from the cluster")]
    Removed(i32),
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl RegisterBrokerError {
    /// Whether it may go by itself.
    pub fn may_be_tried_again(&self) -> bool {
        matches!(self, RegisterBrokerError::Duplicate(_))
    }

    pub fn code(&self) -> ErrorCode {
        match self {
            RegisterBrokerError::Id(_) | RegisterBrokerError::Port(_) => ErrorCode::InvalidRequest,
            RegisterBrokerError::Duplicate(_) => ErrorCode::DuplicateBrokerRegistration,
            RegisterBrokerError::Removed(_) => ErrorCode::BrokerIdNotRegistered,
            RegisterBrokerError::Limit(e) => e.code(),
        }
    }
}

/// Why a node does not keep the metadata log with others. All may be tried again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum JoinQuorumError {
    #[error("the node kept its metadata alone so far, and begins to share it")]
    Beginning,
    #[error("node {0} is there already, with another data directory: give this one another node.id")]
    Duplicate(i32),
    #[error("the data directory belongs to node {found}, not to node {asked}")]
    OtherNode { found: i32, asked: i32 },
    #[error("what node {0} had before on another disk is given up first")]
    Replacing(i32),
    #[error("node {0} was removed from the cluster")]
    Removed(i32),
}

impl JoinQuorumError {
    pub fn code(&self) -> ErrorCode {
        match self {
            JoinQuorumError::Duplicate(_) => ErrorCode::DuplicateBrokerRegistration,
            JoinQuorumError::OtherNode { .. } => ErrorCode::InvalidRequest,
            JoinQuorumError::Beginning | JoinQuorumError::Replacing(_) => ErrorCode::RequestTimedOut,
            JoinQuorumError::Removed(_) => ErrorCode::BrokerIdNotRegistered,
        }
    }
}

/// Why a partition has the leader that it had, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ElectLeaderError {
    #[error("no election is needed")]
    NotNeeded,
    #[error("no broker that may lead is there")]
    NotAvailable,
    #[error("too many partitions need an election at once")]
    TooMany,
}

/// Why the replicas of a partition stay as they are.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ReassignmentError {
    #[error("there is no topic {0:?}")]
    UnknownTopic(String),
    #[error("there is no partition {0}")]
    UnknownPartition(i32),
    #[error(transparent)]
    Assignment(#[from] AssignmentError),
    #[error("the replication factor would change from {current} to {asked}")]
    ReplicationFactor { current: usize, asked: usize },
    #[error("no partition reassignment is in progress")]
    NotInProgress,
    #[error("only {0:?} have all records, which the reassignment under way brings: they must stay")]
    OnlyAdded(Vec<i32>),
    #[error(transparent)]
    Limit(#[from] LimitError),
}

impl ReassignmentError {
    pub fn code(&self) -> ErrorCode {
        match self {
            ReassignmentError::UnknownTopic(_) | ReassignmentError::UnknownPartition(_) => {
                ErrorCode::UnknownTopicOrPartition
            }
            ReassignmentError::Assignment(e) => e.code(),
            ReassignmentError::ReplicationFactor { .. } => ErrorCode::InvalidReplicationFactor,
            ReassignmentError::NotInProgress => ErrorCode::NoReassignmentInProgress,
            ReassignmentError::OnlyAdded(_) => ErrorCode::InvalidReplicaAssignment,
            ReassignmentError::Limit(e) => e.code(),
        }
    }
}

/// Why a heartbeat counts for nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum HeartbeatError {
    #[error("broker {0} is not registered")]
    UnknownBroker(i32),
    #[error("broker {broker} has epoch {current}, not {asked}")]
    StaleBrokerEpoch { broker: i32, current: i64, asked: i64 },
}

impl HeartbeatError {
    pub fn code(&self) -> ErrorCode {
        match self {
            HeartbeatError::UnknownBroker(_) => ErrorCode::BrokerIdNotRegistered,
            HeartbeatError::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
        }
    }
}

/// Why the ISR of a partition stayed as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AlterPartitionError {
    #[error("broker {broker} is not registered under epoch {asked}")]
    StaleBrokerEpoch { broker: i32, asked: i64 },
    #[error("no topic has the id {0}")]
    UnknownTopic(uuid::Uuid),
    #[error("the topic has no partition {0}")]
    UnknownPartition(i32),
    #[error("the leader epoch is {current}, not {asked}")]
    LeaderEpoch { current: i32, asked: i32 },
    #[error("the partition epoch is {current}, not {asked}")]
    PartitionEpoch { current: i32, asked: i32 },
    #[error("an ISR has the leader, which asks for it, and other replicas, each once")]
    Members,
    #[error("broker {0} is fenced or leaving, or was registered anew since it fetched")]
    Ineligible(i32),
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AlterPartitionError {
    pub fn code(&self) -> ErrorCode {
        match self {
            AlterPartitionError::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
            AlterPartitionError::UnknownTopic(_) => ErrorCode::UnknownTopicId,
            AlterPartitionError::UnknownPartition(_) => ErrorCode::UnknownTopicOrPartition,
            AlterPartitionError::LeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            AlterPartitionError::PartitionEpoch { .. } => ErrorCode::InvalidUpdateVersion,
            AlterPartitionError::Members => ErrorCode::InvalidRequest,
            AlterPartitionError::Ineligible(_) => ErrorCode::IneligibleReplica,
            AlterPartitionError::Limit(e) => e.code(),
        }
    }
}

/// Why a broker was not unregistered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum UnregisterBrokerError {
    #[error("broker {0} is not registered")]
    Unknown(i32),
    #[error("broker {broker} still holds {replicas} replicas: have others hold them first, or give their topics fewer")]
    HoldsReplicas { broker: i32, replicas: u64 },
    #[error("broker {0} is the controller: stop it, and another one takes over")]
    Controller(i32),
    /// May be tried again: a stopped one is known to be gone once its session has ended.
    #[error("broker {0} is up: stop it first")]
    Lives(i32),
    #[error("of the {voters} voters that would be left only {up} are up: start the others first")]
    NoMajority { up: usize, voters: usize },
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl UnregisterBrokerError {
    pub fn code(&self) -> ErrorCode {
        match self {
            UnregisterBrokerError::Unknown(_) => ErrorCode::BrokerIdNotRegistered,
            UnregisterBrokerError::HoldsReplicas { .. }
            | UnregisterBrokerError::Controller(_)
            | UnregisterBrokerError::Lives(_)
            | UnregisterBrokerError::NoMajority { .. } => ErrorCode::InvalidRequest,
            UnregisterBrokerError::Limit(e) => e.code(),
        }
    }
}

/// Why a broker got no producer ids.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AllocateProducerIdsError {
    #[error("broker {0} is not registered")]
    UnknownBroker(i32),
    #[error("broker {broker} has epoch {current}, not {asked}")]
    StaleBrokerEpoch { broker: i32, current: i64, asked: i64 },
    #[error("{0} producer ids cannot be given out at once")]
    Count(i32),
    #[error("all producer ids are given out")]
    Exhausted,
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AllocateProducerIdsError {
    pub fn code(&self) -> ErrorCode {
        match self {
            AllocateProducerIdsError::UnknownBroker(_) => ErrorCode::BrokerIdNotRegistered,
            AllocateProducerIdsError::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
            AllocateProducerIdsError::Count(_) | AllocateProducerIdsError::Exhausted => ErrorCode::InvalidRequest,
            AllocateProducerIdsError::Limit(e) => e.code(),
        }
    }
}

/// Why a partition's log start offset stayed where it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeLogStartError {
    #[error("no topic has the id {0}")]
    UnknownTopic(uuid::Uuid),
    #[error("the topic has no partition {0}")]
    UnknownPartition(i32),
    #[error("{0} is not an offset")]
    Offset(i64),
    #[error("leader epoch {asked} is not the current one, {current}")]
    LeaderEpoch { current: i32, asked: i32 },
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl ChangeLogStartError {
    pub fn code(&self) -> ErrorCode {
        match self {
            ChangeLogStartError::UnknownTopic(_) => ErrorCode::UnknownTopicId,
            ChangeLogStartError::UnknownPartition(_) => ErrorCode::UnknownTopicOrPartition,
            ChangeLogStartError::Offset(_) => ErrorCode::OffsetOutOfRange,
            ChangeLogStartError::LeaderEpoch { .. } => ErrorCode::NotLeaderOrFollower,
            ChangeLogStartError::Limit(e) => e.code(),
        }
    }
}

/// Why a group or its offsets were not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum GroupError {
    #[error("there are {0} groups, which is the limit")]
    Groups(u64),
    #[error("there are {0} committed offsets, which is the limit")]
    CommittedOffsets(u64),
    #[error("another broker coordinates the group, or did meanwhile")]
    NotCoordinator,
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl GroupError {
    pub fn code(&self) -> ErrorCode {
        match self {
            GroupError::Groups(_) | GroupError::CommittedOffsets(_) => ErrorCode::PolicyViolation,
            GroupError::NotCoordinator => ErrorCode::NotCoordinator,
            GroupError::Limit(e) => e.code(),
        }
    }
}

/// Why a client quota was not altered. The texts are those of Kafka's controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AlterQuotasError {
    #[error("Invalid empty client quota entity")]
    EmptyEntity,
    #[error("Unhandled client quota entity type: {0}")]
    UnknownEntityType(String),
    #[error("Empty {0} not supported")]
    EmptyName(String),
    #[error("Invalid quota entity combination, IP entity should not be combined with User or ClientId")]
    Combination,
    #[error("{0} is not a valid IP or resolvable host.")]
    NotAnAddress(String),
    #[error("Invalid configuration key {0}")]
    UnknownKey(String),
    #[error("Quota {0} must be greater than 0")]
    NotPositive(String),
    #[error("Proposed value for {0} is too large")]
    TooLarge(String),
    #[error("{0} cannot be a fractional value.")]
    Fractional(String),
    #[error("there are quotas for {0} entities, which is the limit")]
    Entities(u64),
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AlterQuotasError {
    pub fn code(&self) -> ErrorCode {
        match self {
            AlterQuotasError::Entities(_) => ErrorCode::PolicyViolation,
            AlterQuotasError::Limit(e) => e.code(),
            _ => ErrorCode::InvalidRequest,
        }
    }
}

/// Why a user's passwords stay as they are. The texts are those of Kafka's controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AlterScramError {
    #[error("Username must not be empty")]
    NoName,
    #[error("Unknown SCRAM mechanism")]
    UnknownMechanism,
    #[error("A user credential cannot be altered twice in the same request")]
    Twice,
    #[error("Attempt to delete a user credential that does not exist")]
    NotFound,
    #[error("Too few iterations")]
    TooFewIterations,
    #[error("Too many iterations")]
    TooManyIterations,
    #[error("the credential is not one of this mechanism")]
    Malformed,
    #[error("there are passwords of {0} users, which is the limit")]
    Users(u64),
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AlterScramError {
    pub fn code(&self) -> ErrorCode {
        match self {
            AlterScramError::UnknownMechanism => ErrorCode::UnsupportedSaslMechanism,
            AlterScramError::Twice => ErrorCode::DuplicateResource,
            AlterScramError::NotFound => ErrorCode::ResourceNotFound,
            AlterScramError::Users(_) => ErrorCode::PolicyViolation,
            AlterScramError::Limit(e) => e.code(),
            _ => ErrorCode::UnacceptableCredential,
        }
    }
}

/// Why a delegation token is not made, or stays as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum DelegationTokenError {
    #[error("there is no such delegation token")]
    NotFound,
    #[error("the delegation token is for others to renew and expire")]
    OwnerMismatch,
    #[error("the delegation token has expired")]
    Expired,
    #[error("the delegation token names too many principals, or has no credential")]
    Malformed,
    #[error("there are as many delegation tokens as there may be")]
    TooMany,
}

impl DelegationTokenError {
    pub fn code(self) -> ErrorCode {
        match self {
            DelegationTokenError::NotFound => ErrorCode::DelegationTokenNotFound,
            DelegationTokenError::OwnerMismatch => ErrorCode::DelegationTokenOwnerMismatch,
            DelegationTokenError::Expired => ErrorCode::DelegationTokenExpired,
            DelegationTokenError::Malformed => ErrorCode::InvalidRequest,
            DelegationTokenError::TooMany => ErrorCode::PolicyViolation,
        }
    }
}

/// Why an ACL was not made, or none were deleted by a filter. The texts are those of Kafka's, where it has any.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AclError {
    #[error("Invalid {field} {value}")]
    Invalid { field: String, value: String },
    #[error("Invalid empty resource name")]
    EmptyName,
    #[error("The only valid name for the CLUSTER resource is kafka-cluster")]
    ClusterName,
    #[error(
        "Could not parse principal from `{0}` (no colon is present separating the principal type from the principal name)"
    )]
    Principal(String),
    #[error("Could not parse principal from `{0}` (its type or its name is empty)")]
    EmptyPrincipal(String),
    #[error("The resource name, the principal and the host may have no control characters")]
    ControlCharacter,
    #[error("Unknown patternFilter.")]
    UnknownPattern,
    #[error("Unknown entryFilter.")]
    UnknownEntry,
    #[error("there are {0} ACLs, which is the limit")]
    Acls(usize),
    #[error("Cannot remove more than {0} acls in a single delete operation.")]
    Deleted(usize),
    #[error("Unable to perform excessively large batch operation.")]
    TooManyFilters,
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AclError {
    pub fn code(&self) -> ErrorCode {
        match self {
            AclError::Acls(_) | AclError::TooManyFilters => ErrorCode::PolicyViolation,
            AclError::Limit(e) => e.code(),
            _ => ErrorCode::InvalidRequest,
        }
    }
}

/// Why a feature cannot go to a level. The texts are those of Kafka's controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum FeatureRefusal {
    #[error("The controller does not support the given upgrade type.")]
    UnknownUpgradeType,
    #[error("A feature version cannot be less than 0.")]
    Negative,
    #[error("Feature {0} not found.")]
    NotFound(String),
    #[error("Local controller {controller} does not support this feature.")]
    NotSupported { controller: i32 },
    #[error("Local controller {controller} only supports versions {min}-{max}")]
    OutOfRange { controller: i32, min: i16, max: i16 },
    #[error(
        "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade."
    )]
    DowngradeNotAllowed,
    #[error("Can't downgrade to a newer version.")]
    DowngradeToNewer,
}

/// Why the levels of features stayed as they are, all of them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum UpdateFeaturesError {
    #[error("Invalid update version {level} for feature {feature}. {refusal}")]
    Refused { feature: String, level: i16, refusal: FeatureRefusal },
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl UpdateFeaturesError {
    pub fn code(&self) -> ErrorCode {
        match self {
            UpdateFeaturesError::Refused { .. } => ErrorCode::InvalidUpdateVersion,
            UpdateFeaturesError::Limit(e) => e.code(),
        }
    }
}
