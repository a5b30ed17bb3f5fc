//! The errors of controller operations on cluster membership: becoming the active controller, broker registration,
//! heartbeats and quorum changes.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::BrokerId;
use serde::{Deserialize, Serialize};

use super::LimitError;

/// An error activating a node as the controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ActivateError {
    /// The metadata log belongs to a different cluster than the node.
    #[error(
        "cluster ID mismatch: the metadata log belongs to cluster {found}, but this node's data directory belongs to \
         cluster {requested}"
    )]
    ClusterIdMismatch {
        /// The cluster ID in the metadata log.
        found: String,
        /// The cluster ID of the node's data directory.
        requested: String,
    },
    /// The metadata was written by a newer version of Chronik.
    #[error(
        "the metadata log has feature level {found}, but this node supports only levels up to {supported}; remove \
         metadata.feature.level.max if it is set, or else upgrade this node"
    )]
    NewerFeatureLevel {
        /// The feature level of the metadata.
        found: u32,
        /// The highest supported feature level.
        supported: u32,
    },
}

/// An error registering a broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RegisterBrokerError {
    /// The broker ID is negative.
    #[error("invalid broker ID {0}: it must not be negative")]
    Id(BrokerId),
    /// The port of an endpoint is out of range.
    #[error("invalid listener port {0}: it must be at most 65535")]
    Port(u32),
    /// Another process is registered with this broker ID. A retry can succeed after that process has been fenced.
    #[error("another process is already registered as broker {0}")]
    Duplicate(BrokerId),
    /// The node has been decommissioned.
    #[error("node {0} was removed from the cluster")]
    Removed(BrokerId),
    /// The node wants to register as a dedicated controller, but it is still assigned replicas.
    #[error(
        "node {broker} has process.roles=controller, but it still hosts {replicas} replicas; start it with the broker \
         role, and run `chronik node drain {broker}` before you change its roles"
    )]
    HasReplicas {
        /// The node's ID.
        broker: BrokerId,
        /// The number of replicas that are assigned to the node.
        replicas: u64,
    },
    /// Registering the broker would exceed a cap on the size of the cluster's metadata.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl RegisterBrokerError {
    /// Returns whether the error can clear without operator action.
    pub fn is_retriable(&self) -> bool {
        matches!(self, RegisterBrokerError::Duplicate(_))
    }
}

/// An error joining the metadata quorum. The request is safe to retry after any of these errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum JoinQuorumError {
    /// The controller was running as a single node and has just created the metadata quorum with itself as the first
    /// voter. The joining node should retry.
    #[error(
        "the contacted node is converting from a standalone broker to a cluster; the joining node retries automatically"
    )]
    QuorumInitializing,
    /// Another quorum member has this node ID and cannot be replaced: it may still be running, is the only voter, or is
    /// the active controller.
    #[error(
        "node ID {0} is already in use by a quorum member with a different data directory; configure a different \
         node.id for this node"
    )]
    Duplicate(BrokerId),
    /// The joining node's data directory already belongs to a quorum member with a different node ID.
    #[error(
        "node ID mismatch: the data directory belongs to node {found}, but the joining node is configured as node \
         {requested}"
    )]
    NodeIdMismatch {
        /// The node ID recorded for the data directory.
        found: BrokerId,
        /// The node ID in the request.
        requested: BrokerId,
    },
    /// The node is rejoining without its previous data, so the controller is first removing its old ISR and quorum
    /// memberships. The node should retry.
    #[error(
        "node {0} is rejoining without its previous data, so its old ISR and quorum memberships are being removed \
         first; the node retries automatically"
    )]
    Replacing(BrokerId),
    /// The node has been decommissioned.
    #[error("node {0} was removed from the cluster")]
    Removed(BrokerId),
}

/// The reason why the controller rejected a broker heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum HeartbeatError {
    /// No registered broker has this ID.
    #[error("broker {0} is not registered")]
    UnknownBroker(BrokerId),
    /// The broker epoch does not match the current registration.
    #[error("the heartbeat has broker epoch {requested}, but broker {broker} is registered with epoch {current}")]
    StaleBrokerEpoch {
        /// The broker ID.
        broker: BrokerId,
        /// The epoch of the current registration.
        current: i64,
        /// The broker epoch that the broker sent in its heartbeat.
        requested: i64,
    },
}

/// An error decommissioning (unregistering) a broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum UnregisterBrokerError {
    /// No broker or quorum member has this ID.
    #[error("broker {0} is not registered")]
    Unknown(BrokerId),
    /// Partitions are still assigned to the broker.
    #[error(
        "broker {broker} still hosts {replicas} replicas: first reassign them to other brokers or reduce the \
         replication factor of their topics"
    )]
    HasReplicas {
        /// The broker ID.
        broker: BrokerId,
        /// The number of replicas assigned to the broker.
        replicas: u64,
    },
    /// The broker is the active controller.
    #[error("broker {0} is the active controller: stop it so that another node takes over, then retry")]
    Controller(BrokerId),
    /// The broker is not fenced. A retry can succeed after the broker has stopped and its session has expired.
    #[error("broker {0} is still running: stop it first")]
    NotFenced(BrokerId),
    /// Removing this voter would leave the metadata quorum without a majority of its remaining voters online.
    #[error(
        "removing this voter would leave the metadata quorum without a majority: only {up} of the remaining {voters} \
         voters are online; start the offline voters first"
    )]
    NoMajority {
        /// The number of unfenced voters that would remain after the removal.
        up: usize,
        /// The number of voters that would remain after the removal.
        voters: usize,
    },
    /// The request would exceed a cap on the size of the cluster metadata, such as the bytes of metadata records that
    /// one request may write.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl UnregisterBrokerError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            UnregisterBrokerError::Unknown(_) => ErrorCode::BrokerIdNotRegistered,
            UnregisterBrokerError::HasReplicas { .. }
            | UnregisterBrokerError::Controller(_)
            | UnregisterBrokerError::NotFenced(_)
            | UnregisterBrokerError::NoMajority { .. } => ErrorCode::InvalidRequest,
            UnregisterBrokerError::Limit(e) => e.code(),
        }
    }
}
