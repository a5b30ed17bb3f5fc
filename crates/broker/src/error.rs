//! Errors that prevent a broker from starting.

use chronik_metadata::feature_level::{BASE_LEVEL, FeatureLevelError, LATEST_LEVEL};
use chronik_metadata_log::OpenError;
use chronik_protocol::types::Offset;
use chronik_storage::checkpoint::CheckpointError;

use crate::log_dir::DataDirError;

/// Instructions that tell the operator how to rejoin a node whose local copy of the metadata is unusable. Following
/// them is safe only if the remaining nodes have an active controller.
const REJOIN_INSTRUCTIONS: &str = "To rejoin the cluster, remove __meta-0 from this node's data directory, then start the node with --join and the \
     address of another node. It fetches the metadata from the cluster and keeps its partition data";

/// Appends the instructions for rejoining the cluster to the `reason` why a node must stop.
pub(crate) fn with_rejoin_instructions(reason: String) -> String {
    format!("{reason}. {REJOIN_INSTRUCTIONS}")
}

/// The reason why a broker failed to start. Each message is a single line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The controller failed to start on this node's metadata log.
    #[error("cannot start the metadata controller: {0}")]
    Metadata(#[from] chronik_metadata_log::StartError),
    /// The metadata log cannot be opened for a reason other than corruption, such as an I/O error or a newer format.
    #[error("cannot open the metadata log: {0}")]
    MetadataLog(OpenError),
    /// This node's copy of the metadata log or snapshot is corrupt.
    #[error(
        "the local metadata is corrupt: {0}. Do not remove the __meta-0 directory: it may hold the only copy of \
         committed metadata. In a multi-node cluster, wait until the other nodes have an active controller. Then \
         start this node with --join and the address of another node. This node will move __meta-0 aside, fetch the \
         metadata from the cluster and keep its partition data. For a standalone broker, see the recovery guide"
    )]
    MetadataCorrupt(OpenError),
    /// The metadata log ends before its checkpointed recovery point, so durable metadata is missing.
    #[error(
        "{error}. If other nodes have the metadata and an active controller, start this node with --join to fetch it \
         from them. Otherwise, restore the metadata directory __meta-0 from your most recent backup. As a last \
         resort, start once with --set metadata.log.accept.end.offset={log_end_offset}: the missing metadata is then \
         lost permanently. If a topic is lost with that metadata, its partition data is kept in the stray/ \
         subdirectory of the data directory, and `chronik topic restore` can restore it"
    )]
    MetadataBehind {
        /// The error from opening the metadata log, which names the log end offset and the checkpointed recovery point.
        error: OpenError,
        /// The end offset of the metadata log that is still on disk. Setting `metadata.log.accept.end.offset` to this
        /// value lets the node start without the missing metadata.
        log_end_offset: Offset,
    },
    /// The local metadata has a higher feature level than this node accepts.
    #[error(transparent)]
    FeatureLevel(FeatureLevelError),
    /// `metadata.feature.level.max` is not a level of this version.
    #[error(
        "metadata.feature.level.max is {0}, but this version of Chronik supports only levels {BASE_LEVEL} to \
         {LATEST_LEVEL}; set it to the level that `chronik cluster features` shows, or remove it"
    )]
    UnknownFeatureLevel(u32),
    /// A checkpoint file cannot be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// An I/O error occurred during startup recovery of the data directory.
    #[error("cannot recover the data directory: {0}")]
    Recovery(std::io::Error),
    /// A listener's address cannot be resolved or does not belong to this machine.
    #[error("{key}: {address} is not an address of this machine: {source}")]
    Address {
        /// The setting that contains the address.
        key: &'static str,
        /// The configured address.
        address: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A listener's keystore, truststore or TLS settings cannot be used.
    #[error("listener {listener}: {source}")]
    Tls {
        /// Name of the listener.
        listener: String,
        /// The underlying TLS error.
        source: chronik_tls::TlsError,
    },
    /// The JSON Web Key Set for a listener's OAUTHBEARER authentication cannot be loaded.
    #[error("listener {listener}: sasl.oauthbearer.jwks.endpoint.url: {reason}")]
    Jwks {
        /// Name of the listener.
        listener: String,
        /// Description of the failure.
        reason: String,
    },
    /// No principal mapping rule matches this node's certificate.
    #[error(
        "no rule in ssl.principal.mapping.rules matches this node's certificate subject {subject}; add a rule so \
         that other nodes can authenticate this node"
    )]
    UnmappedNodeCertificate {
        /// The certificate's subject name.
        subject: String,
    },
    /// An authorizer is enabled, and this node's principal is not in `super.users`.
    #[error(
        "this node authenticates to other nodes as {principal} on listener {listener}, but that principal is not \
         authorized for inter-node requests; add {principal} to super.users on all nodes"
    )]
    NodeNotSuperUser {
        /// Name of the inter-node listener.
        listener: String,
        /// The principal that this node authenticates as.
        principal: String,
    },
    /// The stored ACLs do not allow this node's principal to send inter-node requests.
    #[error(
        "this node connects to other nodes as {principal}, but the ACLs on the cluster do not give that principal the \
         ClusterAction permission; add {principal} to super.users on all nodes. You can remove it again after you \
         have run `chronik acl add cluster-action --cluster --allow {principal}`"
    )]
    NodeLockedOut {
        /// The principal that this node authenticates as.
        principal: String,
    },
    /// An authorizer is enabled, but an inter-node listener does not authenticate connections.
    #[error(
        "inter-node listener {listener} does not authenticate connections, so the authorizer would deny all \
         inter-node requests; enable SASL, or TLS with ssl.client.auth=required, on that listener and add the nodes' \
         principals to super.users"
    )]
    UnauthenticatedNodeListener {
        /// Name of the inter-node listener.
        listener: String,
    },
    /// A listening socket cannot be bound, for example because the port is in use.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The setting that contains the address.
        key: &'static str,
        /// The configured address.
        address: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// This node cannot join or form a cluster, for example because of a cluster ID mismatch or a duplicate node ID.
    #[error("cannot join the cluster: {0}")]
    Cluster(String),
    /// The cluster has removed this node, so its copy of the metadata is obsolete.
    #[error("{0}. {REJOIN_INSTRUCTIONS}")]
    RemovedFromCluster(String),
    /// Registration with the controller failed or timed out.
    #[error("cannot register with the controller: {0}")]
    Register(String),
    /// Startup failed because the controller could not be made to bump the leader epochs of partitions that may have
    /// lost records on this broker.
    #[error(
        "cannot complete recovery: the leader epochs of the recovered partitions could not be updated: {0}. Resolve \
         this cause, then start this node again. In a multi-node cluster, also check that the other nodes are \
         running and have an active controller"
    )]
    LeaderEpochBump(String),
    /// A topic listed in `KAFKA_CREATE_TOPICS` cannot be created.
    #[error("cannot create topic '{name}' listed in KAFKA_CREATE_TOPICS: {reason}")]
    InitialTopic {
        /// Name of the topic.
        name: String,
        /// Description of the failure.
        reason: String,
    },
    /// A SCRAM user named in `sasl.jaas.config` cannot be created.
    #[error("cannot create the initial SCRAM user from sasl.jaas.config: {reason}")]
    InitialUser {
        /// Description of the failure.
        reason: String,
    },
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::BehindRecoveryPoint { log_end_offset, .. } => {
                StartError::MetadataBehind { error, log_end_offset }
            }
            error if error.is_corruption() => StartError::MetadataCorrupt(error),
            error => StartError::MetadataLog(error),
        }
    }
}
