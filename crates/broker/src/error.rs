//! Why a broker did not start.

use chronik_protocol::types::Offset;
use chronik_quorum::OpenError;
use chronik_storage::checkpoint::CheckpointError;

use crate::directory::DataDirError;

/// What helps where a node's own copy of the metadata is of no use any more.
pub const REJOIN: &str =
    "Once __meta-0 is removed from its data directory, it has the metadata from the others: start it with --join";

/// Each text is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("metadata: {0}")]
    Metadata(#[from] chronik_quorum::StartError),
    #[error("metadata: {0}")]
    MetadataLog(OpenError),
    #[error("metadata: {0}. Where other nodes share the metadata, and only there, this helps. {REJOIN}")]
    MetadataDamaged(OpenError),
    #[error(
        "{error}; put the newest copy back, or go on without what is missing: start once with --set metadata.log.accept.end.offset={log_end_offset}, and the data of topics that it does not know is set aside"
    )]
    MetadataBehind { error: OpenError, log_end_offset: Offset },
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("cannot recover the data directory: {0}")]
    Recovery(std::io::Error),
    #[error("{key}: {address} is no address of this machine: {source}")]
    Address { key: &'static str, address: String, source: std::io::Error },
    #[error("listener {listener}: {source}")]
    Tls { listener: String, source: chronik_tls::TlsError },
    #[error("listener {listener}: sasl.oauthbearer.jwks.endpoint.url: {reason}")]
    Jwks { listener: String, reason: String },
    #[error("ssl.principal.mapping.rules has no rule for the certificate of this node, {subject}")]
    UnmappedNode { subject: String },
    #[error(
        "other nodes would know this one as {principal} on listener {listener}, which has no right to speak as a node; \
         add {principal} to super.users on all nodes"
    )]
    OrdinaryNode { listener: String, principal: String },
    #[error(
        "listener {listener} is the one by which nodes reach each other, and asks nobody who it is: with an authorizer nobody could speak as a \
         node there; give it SASL, or TLS with ssl.client.auth=required, and name the nodes in super.users"
    )]
    AnonymousNodes { listener: String },
    #[error("cannot listen on {address}: {source}")]
    Bind { key: &'static str, address: String, source: std::io::Error },
    #[error("cannot join the cluster: {0}")]
    Cluster(String),
    #[error("{0}. {REJOIN}")]
    GivenUp(String),
    #[error("cannot register with the controller: {0}")]
    Register(String),
    #[error("cannot have the leader epochs of recovered partitions raised: {0}")]
    Epochs(String),
    #[error("cannot create the topic '{name}' of KAFKA_CREATE_TOPICS: {reason}")]
    InitialTopic { name: String, reason: String },
    #[error("cannot create a user that sasl.jaas.config names: {reason}")]
    InitialUser { reason: String },
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Behind { log_end_offset, .. } => StartError::MetadataBehind { error, log_end_offset },
            error if error.is_damage() => StartError::MetadataDamaged(error),
            error => StartError::MetadataLog(error),
        }
    }
}
