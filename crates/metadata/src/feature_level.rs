//! The cluster's feature level, which lets nodes of different versions run together (decision 0050). It is the
//! equivalent of Kafka's `metadata.version` (KIP-584).
//!
//! Every record, field and request that an earlier version cannot handle belongs to a [`Feature`]. A node uses a
//! feature only if [`Image::supports`] it, and the controller raises the level only when all nodes have been upgraded.

use crate::{Image, Record, Request};

/// Generates [`Feature`] and [`LATEST_LEVEL`] from a table of features in order of their levels.
macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident = $level:literal,)*) => {
        /// A capability that nodes may use only if the cluster's feature level includes it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            /// Returns the lowest feature level that includes this feature.
            pub const fn level(self) -> u32 {
                [$($level),*][self as usize]
            }
        }

        /// The highest feature level that this version of Chronik supports.
        pub const LATEST_LEVEL: u32 = {
            let [.., latest] = [$($level),*];
            latest
        };
    };
}

features! {
    /// The records and requests that every version supports.
    Base = 1,
    /// Group and offset records name the principal whose budget they count toward (decision 0037).
    GroupOwners = 2,
    /// Brokers report their logs, and the controller compares them to elect a leader (decision 0043).
    LogReports = 2,
    /// Every leader commits a log start offset before its retention deletes records (decision 0044).
    CommittedLogStarts = 2,
    /// Replicas remove tombstones only below a bound in the metadata (decision 0046).
    RemovalBounds = 2,
    /// Nodes agree on the time (decision 0048).
    ClusterTime = 2,
    /// The metadata log stores transactions, and partition leaders write their markers (decision 0052).
    Transactions = 3,
    /// The image assigns the offsets of `__consumer_offsets` and `__transaction_state` (decision 0054).
    SystemTopics = 3,
    /// A node can be only a broker or only a controller (decision 0056).
    NodeRoles = 4,
    /// Entries record their time and the reasons for controller elections and rebalances (decision 0063).
    ChangeReasons = 5,
    /// Nodes relay the requests of HTTP clients and report their activity to each other (decision 0062).
    HttpApi = 5,
    /// Brokers acknowledge records that are durable only in the journal, which every node replays (decision 0064).
    Journal = 6,
}

/// Returns the level that a node supports if its message does not state one.
pub const fn base_level() -> u32 {
    Feature::Base.level()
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
    #[error("the request needs the feature {feature:?}, but the cluster has feature level {level}")]
    RequestTooNew {
        /// The cluster's feature level.
        level: u32,
        /// The request's feature.
        feature: Feature,
    },
}

impl Image {
    /// Returns whether the cluster's feature level includes `feature`. Once this is true, it stays true.
    pub fn supports(&self, feature: Feature) -> bool {
        feature == Feature::Base || feature.level() <= self.feature_level()
    }

    /// Checks that the cluster's feature level allows a request.
    ///
    /// # Errors
    ///
    /// Returns [`FeatureLevelError`] if the request is too new, or if it would admit a node that is too old.
    pub fn check_feature_level(&self, request: &Request) -> Result<(), FeatureLevelError> {
        let level = self.feature_level();
        let feature = request.feature();
        let supported = match request {
            _ if !self.supports(feature) => return Err(FeatureLevelError::RequestTooNew { level, feature }),
            Request::JoinQuorum(request) => request.supported_level,
            Request::RegisterBroker(request) => request.supported_level,
            _ => return Ok(()),
        };
        if supported < level { Err(FeatureLevelError::NodeTooOld { level, supported }) } else { Ok(()) }
    }
}

impl Record {
    /// Returns the feature that a node must support in order to apply this record. That includes each field that is
    /// set, because a node that skips an unknown field gets a different image.
    pub fn feature(&self) -> Feature {
        use Record::*;
        let with_owner = |owner: &str| if owner.is_empty() { Feature::Base } else { Feature::GroupOwners };
        match self {
            TransactionalId(_) | RemoveTransactionalId(_) | ExtendTransaction(_) | StagedOffsets(_) => {
                Feature::Transactions
            }
            DropPendingOffsets(_) | EndTransaction(_) | AbortTransactions(_) | EndedTransaction(_) => {
                Feature::Transactions
            }
            MarkersReplicated(_) => Feature::Transactions,
            SystemPartition(_) => Feature::SystemTopics,
            RemovalBound(_) => Feature::RemovalBounds,
            QuorumMember(member) if member.is_broker_only => Feature::NodeRoles,
            RegisterBroker(node) if node.is_controller_only => Feature::NodeRoles,
            ControllerElected(record) if !record.reason.is_empty() => Feature::ChangeReasons,
            Timestamp(_) | Rebalance(_) => Feature::ChangeReasons,
            Group(record) => with_owner(&record.owner),
            ConsumerGroup(record) => with_owner(&record.owner),
            OffsetCommit(record) => with_owner(&record.owner),
            ClusterCreated(_) | FeatureLevel(_) | ControllerElected(_) | FinalizedFeature(_) | QuorumMember(_) => {
                Feature::Base
            }
            RegisterBroker(_) | UnregisterBroker(_) | Config(_) | ProducerIds(_) => Feature::Base,
            Topic(_) | Partition(_) | PartitionChange(_) | RemoveTopic(_) => Feature::Base,
            RemoveGroup(_) | RemoveOffsets(_) | ConsumerMember(_) | RemoveConsumerMembers(_) | ConsumerTarget(_) => {
                Feature::Base
            }
            ClientQuota(_) | Acl(_) | RemoveAcl(_) | ScramCredential(_) | RemoveScramCredential(_) => Feature::Base,
            SaltSecret(_) | DelegationToken(_) | RemoveDelegationToken(_) => Feature::Base,
        }
    }

    /// Clears the field that belongs to [`Feature::GroupOwners`], if the record has one.
    pub(crate) fn clear_owner(&mut self) {
        match self {
            Record::Group(record) => record.owner.clear(),
            Record::ConsumerGroup(record) => record.owner.clear(),
            Record::OffsetCommit(record) => record.owner.clear(),
            _ => {}
        }
    }
}

impl Request {
    /// Returns the feature that a controller must support in order to decode this request.
    pub fn feature(&self) -> Feature {
        use Request::*;
        match self {
            Transactions(_) => Feature::Transactions,
            ReportLogs(_) => Feature::LogReports,
            ChangeLogStarts(_) => Feature::CommittedLogStarts,
            ReportCompaction(_) => Feature::RemovalBounds,
            RegisterBroker(node) if node.is_controller_only => Feature::NodeRoles,
            CoordinatorWrite(write) => write.request.feature(),
            Activate(_) | JoinQuorum(_) | RegisterBroker(_) | UnregisterBroker(_) | UpdateFeatures(_) => Feature::Base,
            CreateTopics(_) | DeleteTopics(_) | CreatePartitions(_) | SetConfigs(_) | ChangeLogStart(_) => {
                Feature::Base
            }
            AlterPartition(_) | AlterPartitionReassignments(_) | ElectLeaders(_) | RaiseLeaderEpochs(_) => {
                Feature::Base
            }
            StoreGroup(_) | StoreConsumerGroup(_) | CommitOffsets(_) | RemoveGroups(_) | DeleteOffsets(_) => {
                Feature::Base
            }
            AllocateProducerIds(_) | AlterQuotas(_) | AlterScramCredentials(_) | CreateAcls(_) | DeleteAcls(_) => {
                Feature::Base
            }
            CreateDelegationToken(_) | ChangeDelegationToken(_) | ReportDiskSpace(_) => Feature::Base,
        }
    }
}
