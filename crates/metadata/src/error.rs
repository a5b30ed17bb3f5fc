//! The errors of controller operations. There is one enum per operation, and most map to Kafka error codes through a
//! `code` method.

mod membership;
mod security;
mod transactions;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, InvalidTopicName, Offset, PartitionId};
use serde::{Deserialize, Serialize};

pub use self::membership::{
    ActivateError, HeartbeatError, JoinQuorumError, RegisterBrokerError, UnregisterBrokerError,
};
pub use self::security::{AclError, AlterQuotasError, AlterScramError, DelegationTokenError};
pub use self::transactions::TransactionError;

/// An error placing replicas on brokers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PlacementError {
    /// Fewer brokers are available than the replication factor requires.
    #[error("the replication factor {requested} is larger than the number of available brokers ({available})")]
    TooFewBrokers {
        /// The requested replication factor.
        requested: usize,
        /// The number of available brokers, or 0 if all of them are fenced.
        available: usize,
    },
}

/// A request would exceed one of the [`Limits`](crate::request::Limits) on the size of the metadata.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum LimitError {
    /// The cluster would have more than this many topics.
    #[error("the cluster has reached its limit of {0} topics")]
    Topics(u64),
    /// A topic would have more than this many partitions.
    #[error("the request would exceed the limit of {0} partitions per topic")]
    PartitionsPerTopic(u32),
    /// The request would create more than this many partitions in one topic.
    #[error("one request can create at most {0} partitions per topic; add the others with further requests")]
    NewPartitions(u32),
    /// The cluster would have more than this many partitions.
    #[error("the request would exceed the cluster's limit of {0} partitions")]
    Partitions(u64),
    /// The configs of one resource would take more than this many bytes.
    #[error("the config keys and values would exceed the limit of {0} bytes per resource")]
    ConfigBytes(usize),
    /// One config value would take more than this many bytes.
    #[error("a config value would exceed the limit of {0} bytes")]
    ConfigValueBytes(usize),
    /// The metadata records of one request would take more than this many bytes.
    #[error(
        "the metadata changes would exceed the limit of {0} bytes per request; split the request into smaller ones"
    )]
    EntryBytes(usize),
}

impl LimitError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            LimitError::ConfigBytes(_) | LimitError::ConfigValueBytes(_) => ErrorCode::InvalidConfig,
            _ => ErrorCode::PolicyViolation,
        }
    }
}

/// An invalid manual replica assignment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AssignmentError {
    /// The partition indexes have gaps or duplicates.
    #[error("the partitions in a manual replica assignment must be numbered consecutively from {first} to {last}")]
    NotConsecutive {
        /// The first partition index that the manual replica assignment must contain.
        first: PartitionId,
        /// The last partition index that the manual replica assignment must contain.
        last: PartitionId,
    },
    /// The replica list of this partition is empty.
    #[error("the manual replica assignment for partition {0} is empty")]
    NoReplicas(PartitionId),
    /// A broker appears more than once in a replica list.
    #[error("the manual replica assignment for partition {partition} includes broker {broker} more than once")]
    DuplicateBroker {
        /// The partition index.
        partition: PartitionId,
        /// The ID of the repeated broker.
        broker: BrokerId,
    },
    /// A replica list includes a broker that is not registered.
    #[error(
        "the manual replica assignment for partition {partition} includes broker {broker}, which is not registered"
    )]
    UnknownBroker {
        /// The partition index.
        partition: PartitionId,
        /// The unknown broker ID.
        broker: BrokerId,
    },
    /// A partition has a different number of replicas than the topic's first partition.
    #[error(
        "the manual replica assignment for partition {partition} has {found} replicas, but the topic's other \
         partitions have {expected}"
    )]
    ReplicaCountMismatch {
        /// The partition index.
        partition: PartitionId,
        /// The number of replicas assigned to the partition.
        found: usize,
        /// The replication factor of the topic.
        expected: usize,
    },
    /// All brokers assigned to this partition are fenced.
    #[error("all brokers in the manual replica assignment for partition {0} are fenced; at least one must be online")]
    AllFenced(PartitionId),
    /// The number of manual replica assignments differs from the number of new partitions.
    #[error("the request adds {partitions} partitions but specifies {assignments} replica assignments")]
    PartitionCountMismatch {
        /// The number of manual replica assignments in the request.
        assignments: usize,
        /// The number of partitions to add.
        partitions: i32,
    },
}

/// An error creating one topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CreateTopicError {
    /// The name is not a legal topic name.
    #[error("invalid topic name: {0}")]
    Name(#[from] InvalidTopicName),
    /// The name is reserved for an internal topic.
    #[error("cannot create topic '{0}': the name is reserved for an internal topic")]
    Internal(String),
    /// The requested name or topic ID is already in use. Contains the name of the existing topic.
    #[error("topic '{0}' already exists")]
    Exists(String),
    /// The name differs from that of an existing topic only in `.` and `_`.
    #[error(
        "topic '{name}' collides with existing topic '{existing}': topic names must not differ only in '.' and '_'"
    )]
    Collision {
        /// The requested name.
        name: String,
        /// The name of the existing topic.
        existing: String,
    },
    /// The requested topic ID belongs to a deleted topic.
    #[error(
        "cannot recreate topic '{0}' with its old topic ID: the topic was deleted and its remaining data will be \
         removed"
    )]
    Deleted(String),
    /// The topic appears more than once in the request.
    #[error("topic '{0}' appears more than once in the request")]
    Duplicate(String),
    /// The partition count is neither positive nor -1.
    #[error("invalid number of partitions {0}: it must be positive, or -1 for the default")]
    Partitions(i32),
    /// The replication factor is neither positive nor -1.
    #[error("invalid replication factor {0}: it must be positive, or -1 for the default")]
    ReplicationFactor(i16),
    /// The request has both a manual assignment and a partition count or replication factor.
    #[error(
        "the number of partitions and the replication factor must be -1 if a manual replica assignment is specified"
    )]
    AssignmentWithCounts,
    /// The manual replica assignment is invalid.
    #[error("{0}")]
    Assignment(#[from] AssignmentError),
    /// Too few brokers are available for the replication factor.
    #[error("{0}")]
    Placement(#[from] PlacementError),
    /// This config key appears more than once.
    #[error("config '{0}' is specified more than once")]
    DuplicateConfig(String),
    /// The request would exceed a cap on the size of the cluster metadata, such as the bytes of metadata records that
    /// one request may write.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl CreateTopicError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            CreateTopicError::Name(_) | CreateTopicError::Collision { .. } => ErrorCode::InvalidTopicException,
            CreateTopicError::Internal(_) => ErrorCode::TopicAuthorizationFailed,
            CreateTopicError::Exists(_) => ErrorCode::TopicAlreadyExists,
            CreateTopicError::Duplicate(_) | CreateTopicError::Deleted(_) | CreateTopicError::AssignmentWithCounts => {
                ErrorCode::InvalidRequest
            }
            CreateTopicError::Partitions(_) => ErrorCode::InvalidPartitions,
            CreateTopicError::ReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
            CreateTopicError::Assignment(_) => ErrorCode::InvalidReplicaAssignment,
            CreateTopicError::Placement(_) => ErrorCode::InvalidReplicationFactor,
            CreateTopicError::DuplicateConfig(_) => ErrorCode::InvalidConfig,
            CreateTopicError::Limit(e) => e.code(),
        }
    }
}

/// An error deleting one topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum DeleteTopicError {
    /// No topic has this name.
    #[error("topic '{0}' does not exist")]
    UnknownName(String),
    /// No topic has this ID.
    #[error("topic ID {0} does not exist")]
    UnknownId(uuid::Uuid),
    /// The topic is internal.
    #[error("cannot delete topic '{0}': it is an internal topic")]
    Internal(String),
    /// The topic appears more than once in the request, by name or by ID.
    #[error("the same topic appears more than once in the request")]
    Duplicate,
    /// The request would exceed a cap on the size of the cluster metadata, such as the bytes of metadata records that
    /// one request may write.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl DeleteTopicError {
    /// Returns the Kafka error code for this error.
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

/// An error adding partitions to one topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CreatePartitionsError {
    /// No topic has this name.
    #[error("topic '{0}' does not exist")]
    UnknownTopic(String),
    /// The topic appears more than once in the request.
    #[error("topic '{0}' appears more than once in the request")]
    Duplicate(String),
    /// The requested partition count is not greater than the current one.
    #[error("the requested partition count {requested} must be greater than the topic's current count of {current}")]
    NotIncreased {
        /// The current number of partitions.
        current: i32,
        /// The requested total number of partitions.
        requested: i32,
    },
    /// The manual replica assignment is invalid.
    #[error("{0}")]
    Assignment(#[from] AssignmentError),
    /// Too few brokers are available for the replication factor.
    #[error("{0}")]
    Placement(#[from] PlacementError),
    /// The new partitions would exceed a cap on the size of the cluster metadata, such as the number of partitions per
    /// topic or per cluster.
    #[error("{0}")]
    Limit(#[from] LimitError),
    /// The topic is derived from the metadata log.
    #[error("cannot change topic '{0}': it is a read-only view of the cluster metadata")]
    Derived(String),
}

impl CreatePartitionsError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            CreatePartitionsError::UnknownTopic(_) => ErrorCode::UnknownTopicOrPartition,
            CreatePartitionsError::Duplicate(_) => ErrorCode::InvalidRequest,
            CreatePartitionsError::NotIncreased { .. } => ErrorCode::InvalidPartitions,
            CreatePartitionsError::Assignment(_) => ErrorCode::InvalidReplicaAssignment,
            CreatePartitionsError::Placement(_) => ErrorCode::InvalidReplicationFactor,
            CreatePartitionsError::Limit(e) => e.code(),
            CreatePartitionsError::Derived(_) => ErrorCode::InvalidTopicException,
        }
    }
}

/// An error changing the configs of one resource.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SetConfigsError {
    /// No topic has this name.
    #[error("topic '{0}' does not exist")]
    UnknownTopic(String),
    /// No registered broker has this ID.
    #[error("broker '{0}' is not registered")]
    UnknownBroker(String),
    /// The resource appears more than once in the request.
    #[error("the resource appears more than once in the request")]
    DuplicateResource,
    /// This config key appears more than once.
    #[error("config '{0}' is specified more than once")]
    DuplicateKey(String),
    /// The cluster has reached its limit on the number of groups, or of client metrics subscriptions, that have dynamic
    /// configs.
    #[error("the cluster has reached its limit of {0} resources of this type with dynamic configs")]
    TooManyResources(u64),
    /// The request would put an existing topic into the write state `restoring`.
    #[error("write.state=restoring can be set only when a topic is created")]
    CannotStartRestoring,
    /// The request would exceed a cap on the size of the cluster metadata, such as the bytes of metadata records that
    /// one request may write.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl SetConfigsError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            SetConfigsError::TooManyResources(_) => ErrorCode::PolicyViolation,
            SetConfigsError::CannotStartRestoring => ErrorCode::InvalidConfig,
            SetConfigsError::UnknownTopic(_) => ErrorCode::UnknownTopicOrPartition,
            SetConfigsError::UnknownBroker(_)
            | SetConfigsError::DuplicateResource
            | SetConfigsError::DuplicateKey(_) => ErrorCode::InvalidRequest,
            SetConfigsError::Limit(e) => e.code(),
        }
    }
}

/// The reason why a requested leader election did not change the leader of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ElectLeaderError {
    /// The preferred replica is already the leader or, for an unclean election, the partition has a leader.
    #[error("leader election is not needed for this partition")]
    NotNeeded,
    /// No replica can be elected.
    #[error("no eligible replica is available to become the leader")]
    NotAvailable,
    /// The request elects more leaders than fit into one metadata log entry, so this partition was skipped.
    #[error("too many partitions need a leader election for one request; retry to elect the rest")]
    TooMany,
}

/// An error starting or canceling the reassignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ReassignmentError {
    /// No topic has this name.
    #[error("topic {0:?} does not exist")]
    UnknownTopic(String),
    /// The topic has no partition with this index.
    #[error("the topic has no partition {0}")]
    UnknownPartition(PartitionId),
    /// The target replica list is invalid.
    #[error(transparent)]
    Assignment(#[from] AssignmentError),
    /// The reassignment changes the replication factor, and the request does not allow that.
    #[error(
        "the reassignment would change the replication factor from {current} to {requested}, which the request does \
         not allow"
    )]
    ReplicationFactor {
        /// The current replication factor, or the target of the reassignment in progress.
        current: usize,
        /// The number of replicas in the request.
        requested: usize,
    },
    /// There is no reassignment to cancel.
    #[error("no partition reassignment is in progress")]
    NotInProgress,
    /// The change would drop these replicas, and too few others have all committed records.
    #[error(
        "the new replica assignment could lose data: it must include at least one of the brokers {0:?}. The \
         reassignment in progress is adding them, and too few other brokers have all committed records"
    )]
    WouldLoseData(Vec<BrokerId>),
    /// The request would exceed a cap on the size of the cluster metadata.
    #[error(transparent)]
    Limit(#[from] LimitError),
}

impl ReassignmentError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            ReassignmentError::UnknownTopic(_) | ReassignmentError::UnknownPartition(_) => {
                ErrorCode::UnknownTopicOrPartition
            }
            ReassignmentError::Assignment(_) => ErrorCode::InvalidReplicaAssignment,
            ReassignmentError::ReplicationFactor { .. } => ErrorCode::InvalidReplicationFactor,
            ReassignmentError::NotInProgress => ErrorCode::NoReassignmentInProgress,
            ReassignmentError::WouldLoseData(_) => ErrorCode::InvalidReplicaAssignment,
            ReassignmentError::Limit(e) => e.code(),
        }
    }
}

/// The reason why the controller rejected an ISR change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AlterPartitionError {
    /// The sender is not registered with the given broker epoch.
    #[error("the broker epoch is stale")]
    StaleBrokerEpoch,
    /// No topic has this ID.
    #[error("topic ID {0} does not exist")]
    UnknownTopic(uuid::Uuid),
    /// The topic has no partition with this index.
    #[error("the topic has no partition {0}")]
    UnknownPartition(PartitionId),
    /// The leader epoch does not match.
    #[error("the leader epoch is stale")]
    LeaderEpoch,
    /// The partition epoch does not match.
    #[error("the partition epoch is stale")]
    PartitionEpoch,
    /// The sender is not the leader, or the new ISR omits the leader, has duplicates or includes a non-replica.
    #[error(
        "invalid ISR change: the sender must be the partition leader, and the new ISR must include it and contain \
         only distinct replicas of the partition"
    )]
    InvalidIsr,
    /// The proposed ISR includes this broker, which is fenced, is about to be fenced, or has a different broker epoch.
    #[error(
        "broker {0} is not eligible for the ISR: it is fenced, is about to be fenced, or has re-registered since its \
         last fetch"
    )]
    Ineligible(BrokerId),
    /// The change would exceed a cap on the size of the cluster metadata.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AlterPartitionError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            AlterPartitionError::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch,
            AlterPartitionError::UnknownTopic(_) => ErrorCode::UnknownTopicId,
            AlterPartitionError::UnknownPartition(_) => ErrorCode::UnknownTopicOrPartition,
            AlterPartitionError::LeaderEpoch => ErrorCode::FencedLeaderEpoch,
            AlterPartitionError::PartitionEpoch => ErrorCode::InvalidUpdateVersion,
            AlterPartitionError::InvalidIsr => ErrorCode::InvalidRequest,
            AlterPartitionError::Ineligible(_) => ErrorCode::IneligibleReplica,
            AlterPartitionError::Limit(e) => e.code(),
        }
    }
}

/// An error allocating a block of producer IDs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AllocateProducerIdsError {
    /// The broker epoch does not match the current registration.
    #[error("broker {broker} is not registered with broker epoch {requested}")]
    StaleBrokerEpoch {
        /// The broker ID.
        broker: BrokerId,
        /// The broker epoch in the request.
        requested: i64,
    },
    /// The requested size of the producer ID block is not positive.
    #[error("invalid producer ID block size {0}: it must be positive")]
    InvalidCount(i32),
    /// The requested block of producer IDs would extend past the largest producer ID.
    #[error("all producer IDs have been allocated")]
    Exhausted,
    /// Allocating the block of producer IDs would exceed a cap on the size of the cluster metadata.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

/// An error advancing the log start offset of a partition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeLogStartError {
    /// No topic has this ID.
    #[error("topic ID {0} does not exist")]
    UnknownTopic(uuid::Uuid),
    /// The topic has no partition with this index.
    #[error("the topic has no partition {0}")]
    UnknownPartition(PartitionId),
    /// The requested offset is negative.
    #[error("invalid log start offset {0}: it must not be negative")]
    Offset(Offset),
    /// The leader epoch does not match.
    #[error("the leader epoch is stale")]
    LeaderEpoch,
    /// The request would exceed a cap on the size of the cluster metadata, such as the bytes of metadata records that
    /// one request may write.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl ChangeLogStartError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            ChangeLogStartError::UnknownTopic(_) => ErrorCode::UnknownTopicId,
            ChangeLogStartError::UnknownPartition(_) => ErrorCode::UnknownTopicOrPartition,
            ChangeLogStartError::Offset(_) => ErrorCode::OffsetOutOfRange,
            ChangeLogStartError::LeaderEpoch => ErrorCode::NotLeaderOrFollower,
            ChangeLogStartError::Limit(e) => e.code(),
        }
    }
}

/// An error storing or removing a group or its committed offsets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum GroupError {
    /// The principal's groups and offsets would take this many bytes, which is more than its budget.
    #[error("the principal's groups and committed offsets would take {0} bytes, which exceeds its budget")]
    OverBudget(u64),
    /// The requesting broker is not the group's coordinator, or another broker may have been the coordinator at some
    /// time since the requesting broker loaded the group.
    #[error("this broker is not the group's coordinator, or the coordinator changed while the request was in flight")]
    NotCoordinator,
    /// The request would exceed a cap on the size of the cluster metadata, such as the bytes of metadata records that
    /// one request may write.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl GroupError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            GroupError::OverBudget(_) => ErrorCode::PolicyViolation,
            GroupError::NotCoordinator => ErrorCode::NotCoordinator,
            GroupError::Limit(e) => e.code(),
        }
    }
}

/// The reason why a feature cannot be set to a level. The messages follow those of Kafka's controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum FeatureUpdateError {
    /// The `upgradeType` in the UpdateFeatures request is unknown.
    #[error("The controller does not support the given upgrade type.")]
    UnknownUpgradeType,
    /// The requested feature level is negative.
    #[error("A feature version cannot be less than 0.")]
    Negative,
    /// The request sets this unknown feature to level 0.
    #[error("Feature {0} not found.")]
    NotFound(String),
    /// The request enables an unknown feature.
    #[error("Local controller {controller} does not support this feature.")]
    NotSupported {
        /// The node ID of the active controller.
        controller: BrokerId,
    },
    /// The requested feature level is outside the supported range.
    #[error("Local controller {controller} only supports versions {min}-{max}")]
    OutOfRange {
        /// The node ID of the active controller.
        controller: BrokerId,
        /// The lowest supported level of the feature.
        min: i16,
        /// The highest supported level of the feature.
        max: i16,
    },
    /// The requested feature level is lower than the current one, but the upgrade type is not a downgrade.
    #[error(
        "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
         downgrade."
    )]
    DowngradeNotAllowed,
    /// The requested feature level is higher than the current one, but the upgrade type is a downgrade.
    #[error("Can't downgrade to a newer version.")]
    DowngradeToNewer,
}

/// An error updating feature levels. None of the updates in the request is applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum UpdateFeaturesError {
    /// One of the requested feature level updates is invalid.
    #[error("Invalid update version {level} for feature {feature}. {reason}")]
    Rejected {
        /// The feature name.
        feature: String,
        /// The requested feature level.
        level: i16,
        /// The reason why the update is invalid.
        reason: FeatureUpdateError,
    },
    /// The feature updates would exceed a cap on the size of the cluster's metadata.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl UpdateFeaturesError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            UpdateFeaturesError::Rejected { .. } => ErrorCode::InvalidUpdateVersion,
            UpdateFeaturesError::Limit(e) => e.code(),
        }
    }
}
