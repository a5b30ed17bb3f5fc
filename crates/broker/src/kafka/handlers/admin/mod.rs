//! Handlers for administrative APIs: topics, configs, ACLs, quotas, credentials, leader elections and reassignments.

mod acls;
mod alter_configs;
mod alter_replica_log_dirs;
mod broker_loggers;
mod client_quotas;
mod config_changes;
mod config_operation;
mod create_partitions;
mod create_topics;
mod delegation_tokens;
mod delete_topics;
mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod elect_leaders;
mod incremental_alter_configs;
mod list_config_resources;
mod partition_reassignments;
mod unregister_broker;
mod update_features;
mod user_scram_credentials;

use std::sync::Arc;

use chronik_env::Env;
use chronik_metadata_log::ControllerHandle;
use tokio::sync::Mutex;

use super::RequestContext;
use crate::cluster::certificates::TlsListeners;
use crate::cluster::peers::Peers;
use crate::cluster::reconciler::Reconciler;
use crate::context::settings::{LiveSettings, Loggers};
use crate::log_dir::DataDir;
use crate::partitions::Partitions;

pub(crate) type Context<'a> = RequestContext<'a, Services>;

/// The broker services that the admin handlers use.
pub(crate) struct Services {
    pub(crate) env: Env,
    pub(crate) loggers: Arc<dyn Loggers>,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) tls: Arc<TlsListeners>,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) partitions: Arc<Partitions>,
    /// Serializes the read-modify-write cycle of config changes.
    pub(crate) config_lock: Arc<Mutex<()>>,
    /// Allows only one SCRAM credential derivation for a delegation token at a time.
    pub(crate) token_derivation_lock: Arc<Mutex<()>>,
    /// Allows only one DescribeLogDirs scan on the blocking thread pool at a time.
    pub(crate) log_dir_scan_lock: Arc<Mutex<()>>,
}

impl Context<'_> {
    /// Returns the handle through which the client's changes are submitted.
    fn controller(&self) -> ControllerHandle {
        self.broker.controller.for_client(self.origin.arrival)
    }
}
