//! Handlers for administrative APIs: topics, configs, ACLs, quotas, credentials, leader elections and reassignments.

pub(crate) mod acls;
pub(crate) mod alter_configs;
pub(crate) mod alter_replica_log_dirs;
mod broker_loggers;
pub(crate) mod client_quotas;
mod config_changes;
mod config_operation;
pub(crate) mod create_partitions;
pub(crate) mod create_topics;
pub(crate) mod delegation_tokens;
pub(crate) mod delete_topics;
pub(crate) mod describe_configs;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_producers;
pub(crate) mod elect_leaders;
pub(crate) mod incremental_alter_configs;
pub(crate) mod list_config_resources;
pub(crate) mod list_transactions;
pub(crate) mod partition_reassignments;
pub(crate) mod unregister_broker;
pub(crate) mod update_features;
pub(crate) mod user_scram_credentials;

use std::sync::Arc;

use chronik_env::Env;
use chronik_quorum::ControllerHandle;
use tokio::sync::Mutex;

use super::RequestContext;
use crate::directory::DataDir;
use crate::partitions::Partitions;
use crate::peers::Peers;
use crate::reconciler::Reconciler;
use crate::settings::{LiveSettings, Loggers};

pub(crate) type Context<'a> = RequestContext<'a, Services>;

/// The broker services that the admin handlers use.
pub(crate) struct Services {
    pub(crate) env: Env,
    pub(crate) loggers: Arc<dyn Loggers>,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) partitions: Arc<Partitions>,
    /// Serializes the read-modify-write cycle of config changes.
    pub(crate) config_lock: Arc<Mutex<()>>,
    /// Allows only one SCRAM credential derivation for a delegation token at a time.
    pub(crate) token_derivation_lock: Arc<Mutex<()>>,
    /// Allows only one DescribeLogDirs scan on the blocking thread pool at a time.
    pub(crate) log_dir_scan_lock: Arc<Mutex<()>>,
}
