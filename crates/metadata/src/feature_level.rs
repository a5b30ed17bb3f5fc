//! The cluster's feature level, which lets nodes of different versions run together (`docs/decisions/operations.md`).
//! It is the equivalent of Kafka's `metadata.version` (KIP-584).
//!
//! Every record, field and request that an earlier version cannot handle needs a new level, which gets a constant here.
//! A node uses it only if [`Image::supports`] that level, and the controller raises the level only when all nodes have
//! been upgraded.

use crate::{Image, Record, Request};

/// The lowest feature level that this version of Chronik supports. Only development builds had lower ones.
pub const BASE_LEVEL: u32 = 6;

/// The highest feature level that this version of Chronik supports, apart from [`TEST_LEVEL`].
pub const LATEST_LEVEL: u32 = BASE_LEVEL;

/// The level with which tests imitate the next version. It adds [`Record::TestMarker`] and
/// [`Request::WriteTestMarker`]. A node supports it only if `metadata.feature.level.max` is exactly this number, which
/// no release will reach and no operator will choose by accident.
pub const TEST_LEVEL: u32 = 29_517;

/// Returns whether this version of Chronik can run at `level`.
pub fn is_known(level: u32) -> bool {
    (BASE_LEVEL..=LATEST_LEVEL).contains(&level) || level == TEST_LEVEL
}

/// The reason why the cluster's feature level does not allow a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeatureLevelError {
    /// The node that wants to join or register runs a version that is too old, or is held at a lower level.
    #[error(
        "the cluster has feature level {level}, but this node supports only levels up to {supported}; remove \
         metadata.feature.level.max if it is set, or else upgrade this node"
    )]
    NodeTooOld {
        /// The cluster's feature level.
        level: u32,
        /// The highest level that the node supports.
        supported: u32,
    },
    /// The request belongs to a feature that the cluster does not use yet.
    #[error("the request needs feature level {required}, but the cluster has level {level}")]
    RequestTooNew {
        /// The cluster's feature level.
        level: u32,
        /// The request's level.
        required: u32,
    },
}

impl Image {
    /// Returns whether the cluster has reached a feature level. Once this is true, it stays true.
    pub fn supports(&self, level: u32) -> bool {
        level <= self.feature_level().max(BASE_LEVEL)
    }

    /// Checks that the cluster's feature level allows a request.
    ///
    /// # Errors
    ///
    /// Returns [`FeatureLevelError`] if the request is too new, or if it would admit a node that is too old.
    pub fn check_feature_level(&self, request: &Request) -> Result<(), FeatureLevelError> {
        let level = self.feature_level();
        let required = request.required_level();
        let supported = match request {
            _ if !self.supports(required) => return Err(FeatureLevelError::RequestTooNew { level, required }),
            Request::JoinQuorum(request) => request.supported_level,
            Request::RegisterBroker(request) => request.supported_level,
            _ => return Ok(()),
        };
        if supported < level { Err(FeatureLevelError::NodeTooOld { level, supported }) } else { Ok(()) }
    }
}

impl Record {
    /// Returns the level that a node must support in order to apply this record. That includes each field that is set,
    /// because a node that skips an unknown field gets a different image.
    pub fn required_level(&self) -> u32 {
        use Record::*;
        match self {
            ClusterCreated(_) | FeatureLevel(_) | ControllerElected(_) | FinalizedFeature(_) => BASE_LEVEL,
            QuorumMember(_) | RegisterBroker(_) | UnregisterBroker(_) | Topic(_) | Partition(_) => BASE_LEVEL,
            PartitionChange(_) | RemoveTopic(_) | RemovalBound(_) | Config(_) | ProducerIds(_) => BASE_LEVEL,
            Group(_) | RemoveGroup(_) | OffsetCommit(_) | RemoveOffsets(_) | ConsumerGroup(_) => BASE_LEVEL,
            ConsumerMember(_) | RemoveConsumerMembers(_) | ConsumerTarget(_) | SystemPartition(_) => BASE_LEVEL,
            TransactionalId(_) | RemoveTransactionalId(_) | ExtendTransaction(_) | StagedOffsets(_) => BASE_LEVEL,
            DropPendingOffsets(_) | EndTransaction(_) | AbortTransactions(_) | EndedTransaction(_) => BASE_LEVEL,
            MarkersReplicated(_) | ClientQuota(_) | Acl(_) | RemoveAcl(_) | ScramCredential(_) => BASE_LEVEL,
            RemoveScramCredential(_) | SaltSecret(_) | DelegationToken(_) | RemoveDelegationToken(_) => BASE_LEVEL,
            Timestamp(_) | Rebalance(_) => BASE_LEVEL,
            TestMarker(_) => TEST_LEVEL,
        }
    }
}

impl Request {
    /// Returns the level that a controller must support in order to decode this request.
    pub fn required_level(&self) -> u32 {
        use Request::*;
        match self {
            Transactions(_) | ReportLogs(_) | ChangeLogStarts(_) | ReportCompaction(_) | Activate(_) => BASE_LEVEL,
            JoinQuorum(_) | RegisterBroker(_) | UnregisterBroker(_) | UpdateFeatures(_) => BASE_LEVEL,
            CreateTopics(_) | DeleteTopics(_) | CreatePartitions(_) | SetConfigs(_) | ChangeLogStart(_) => BASE_LEVEL,
            AlterPartition(_) | AlterPartitionReassignments(_) | ElectLeaders(_) | RaiseLeaderEpochs(_) => BASE_LEVEL,
            StoreGroup(_) | StoreConsumerGroup(_) | CommitOffsets(_) | RemoveGroups(_) => BASE_LEVEL,
            DeleteOffsets(_) | AllocateProducerIds(_) | AlterQuotas(_) | AlterScramCredentials(_) => BASE_LEVEL,
            CreateAcls(_) | DeleteAcls(_) | CreateDelegationToken(_) | ChangeDelegationToken(_) => BASE_LEVEL,
            ReportDiskSpace(_) => BASE_LEVEL,
            CoordinatorWrite(write) => write.request.required_level(),
            WriteTestMarker => TEST_LEVEL,
        }
    }
}
