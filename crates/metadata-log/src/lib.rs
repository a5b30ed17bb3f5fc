//! The metadata log and the controller task that writes to it.
//!
//! The log runs either standalone or replicated across a Raft quorum. On the log's leader, the controller turns
//! requests into metadata records, waits for them to commit and publishes the new metadata image. Other nodes forward
//! their requests to it. Reading the image never locks or waits.
//!
//! This crate does not handle Kafka protocol requests, and it leaves the controller's decisions to `chronik_metadata`.
//!
//! - [`OpenedLog`] recovers the log from disk and starts it as a [`LocalLog`], which implements [`MetadataLog`].
//! - [`run_controller`] and [`start`] start the controller task and return a [`ControllerHandle`].
//! - [`membership`] decides whether a starting node bootstraps a cluster or joins one.
//!
//! # Examples
//!
//! A node without metadata joins the cluster that a peer belongs to, and waits if the peer does not respond:
//!
//! ```
//! use chronik_protocol::types::BrokerId;
//! use chronik_metadata_log::membership::{DiscoveryInfo, FormationAction, decide};
//! use uuid::Uuid;
//!
//! let node = |id: u8, cluster_id: Option<&str>| DiscoveryInfo {
//!     node_id: BrokerId(id.into()),
//!     directory_id: Uuid::from_u128(id.into()),
//!     incarnation_id: Uuid::from_u128(id.into()),
//!     address: (format!("broker-{id}"), 9092),
//!     cluster_id: cluster_id.map(str::to_owned),
//!     controller: None,
//!     visible_nodes: Default::default(),
//!     quorum: None,
//!     is_copy: false,
//!     supported_level: 6,
//!     cluster_level: 0,
//!     cluster_created_ms: None,
//!     is_broker_only: false,
//! };
//! let action = |response| decide(&node(1, None), false, &[("broker-2:9092".to_owned(), response)]);
//!
//! assert_eq!(action(Some(node(2, Some("prod")))), FormationAction::Join("prod".to_owned()));
//! assert!(matches!(action(None), FormationAction::Wait(_)));
//! ```

mod controller;
mod lane;
pub mod log;
pub mod membership;
mod metrics;
pub mod msgpack;

pub use controller::{
    ControllerHandle, ControllerOptions, Forward, MemberState, ReadMark, SubmitError, run_controller,
};
pub use lane::Lane;
pub use log::local::{LocalLog, LocalOptions, OldFormat, OpenError, OpenedLog};
pub use log::{
    BarrierError, LeaderInfo, MemberProgress, MetadataLog, NotCommitted, Proposal, ProposeError, TransferError,
};
pub use metrics::{ElectionCounts, ForwardStats, Latency, MessageCounts, QuorumMetrics};

use std::sync::Arc;

use chronik_env::Env;
use chronik_metadata::error::ActivateError;
use chronik_metadata::request::Activate;

/// The reason that this node could not become the active controller.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The existing metadata does not allow this node to become the active controller, for example because the cluster
    /// ID differs.
    #[error(transparent)]
    Activate(#[from] ActivateError),
    /// The entry that starts the controller's epoch was not committed.
    #[error("cannot commit the controller's first metadata entry: {0}")]
    FirstEntry(#[from] SubmitError),
}

/// Starts the controller on a node that leads its metadata log, and waits for it to become active.
///
/// On success, the log durably records both the cluster and this node as the controller of a new epoch. `forward`
/// carries requests to the active controller if leadership later moves to another node.
///
/// # Errors
///
/// Returns [`StartError`] if activation is rejected or its entry cannot be committed. The controller is then shut down
/// and the log is closed.
pub async fn start(
    env: &Env,
    log: Arc<dyn MetadataLog>,
    activate: Activate,
    options: ControllerOptions,
    forward: Option<Arc<dyn Forward>>,
) -> Result<ControllerHandle, StartError> {
    let (handle, activation) = run_controller(env, log, activate, options, forward);
    if let Err(error) = activation.await.unwrap_or(Err(SubmitError::Stopping.into())) {
        handle.shutdown().await;
        return Err(error);
    }
    Ok(handle)
}
