//! Assembles the broker from its components and defines the startup and shutdown order. No other module of this crate
//! depends on this one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, Settings};
use chronik_env::Env;
use chronik_env::net::BoxFuture;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_metadata_log::ControllerHandle;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::cluster::lifecycle::BrokerLifecycle;
use crate::context::settings::Loggers;
use crate::context::state::{Event, Phase};
use crate::context::stop::Stop;
use crate::error::StartError;
use crate::http::Gateway;
use crate::kafka::dispatch::Api;
use crate::log_dir::Identity;
use crate::partitions::Partitions;

/// Maximum time that shutdown waits for queued audit events to be written to the audit topic.
const AUDIT_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that shutdown waits for pending group writes. A write that was forwarded to the controller takes far
/// longer to fail if this node is isolated or its metadata log has failed.
const GROUP_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A running Chronik node: a Kafka broker together with its replica of the metadata log.
pub struct Broker {
    node: phases::Node,
    pub(crate) api: Arc<Api>,
    controller: ControllerHandle,
    partitions: Arc<Partitions>,
    lifecycle: Arc<BrokerLifecycle>,
    stopping: watch::Sender<bool>,
}

impl Broker {
    /// Starts a broker and returns when it is ready to serve clients.
    ///
    /// The listeners are bound before the data directory is opened, so a port conflict changes nothing on disk. During
    /// startup, client requests wait and requests from other nodes are served.
    ///
    /// # Errors
    ///
    /// Returns a [`StartError`] if the security settings are unusable, a listener cannot be bound, the data directory
    /// or metadata log cannot be opened or recovered, the node cannot join the cluster or register with the controller,
    /// or an initial topic or user cannot be created.
    pub fn start(
        env: Env,
        loggers: Arc<dyn Loggers>,
        settings: Settings,
        config: BrokerConfig,
    ) -> BoxFuture<'static, Result<Arc<Broker>, StartError>> {
        // The body of an `async fn` is compiled in each crate that awaits it, together with every future that it awaits
        // or spawns. Boxing the future here compiles the broker only once.
        Box::pin(async move {
            let stopping = watch::Sender::new(false);
            let started = Broker::start_components(env, loggers, settings, config, stopping.clone()).await;
            if started.is_err() {
                // This stops the background tasks that startup has already spawned.
                stopping.send_replace(true);
            }
            started
        })
    }

    async fn start_components(
        env: Env,
        loggers: Arc<dyn Loggers>,
        settings: Settings,
        config: BrokerConfig,
        stopping: watch::Sender<bool>,
    ) -> Result<Arc<Broker>, StartError> {
        let min_insync_replicas = config.min_insync_replicas;
        let node = phases::listen(env, settings, &config, Stop::new(&stopping)).await?;
        let (metadata, epochs) = node.join_cluster(&config).await?;
        let components = node.assemble(metadata.controller, metadata.node, epochs.current, loggers);
        components.recover_logs(&node.network.env, metadata.is_behind, epochs).await?;
        components.start_tasks(&node.network);
        components.initialize_cluster(&node.network, &config.initial_topics, min_insync_replicas).await?;
        components.serve_clients(&node.network);
        let phases::Components { api, controller, partitions, lifecycle, .. } = components;
        Ok(Arc::new(Broker { node, api, controller, partitions, lifecycle, stopping }))
    }

    /// Shuts the broker down: moves leadership to other brokers, stops serving, and flushes and closes all logs. Writes
    /// the clean shutdown marker only if all data is durable.
    pub async fn shutdown(&self) {
        // Audit events that are still queued after the timeout appear only in the broker's log output.
        let _ = tokio::time::timeout(AUDIT_DRAIN_TIMEOUT, self.node.network.audit.wait_until_stored()).await;
        self.lifecycle.controlled_shutdown().await;
        self.node.network.state.apply(Event::Enter(Phase::ShuttingDown));
        self.stopping.send_replace(true);
        self.partitions.set_stopping();
        let partitions = self.partitions.clone();
        let mut clean = blocking(&*self.node.network.env.tasks, move || partitions.close()).await.unwrap_or(false);
        // Abandoning a write is safe, because the responses that depend on it are sent only after it is committed.
        if tokio::time::timeout(GROUP_DRAIN_TIMEOUT, self.api.group.groups.wait_for_writes()).await.is_err() {
            warn!(
                "timed out waiting for group state to be committed; continuing the shutdown. Members that have just \
                 left a group may remain in it until their sessions expire"
            );
        }
        self.controller.shutdown().await;
        if clean && !self.controller.log().has_failed() {
            let partitions = self.partitions.clone();
            let controller = self.controller.clone();
            let checkpoint = move || partitions.log_dir().checkpoint_metadata(&controller);
            clean = blocking(&*self.node.network.env.tasks, checkpoint).await.unwrap_or(false);
        }
        if clean && !self.controller.log().has_failed() && self.node.dir.check_in_place() {
            let broker_epoch = if self.partitions.has_crashed_logs() { -1 } else { self.lifecycle.broker_epoch };
            if let Err(e) = self.node.dir.mark_clean(broker_epoch) {
                error!("cannot write the clean shutdown marker; the next start will run log recovery: {e}");
            }
        } else {
            error!(
                "unclean shutdown: not all data could be flushed, or the data directory has failed; the next start \
                 will run log recovery"
            );
        }
        info!("stopped");
    }

    /// Starts to sample the node's activity, and makes the HTTP server pass the paths that it does not know to the
    /// router that `routes` returns. `routes` is called for the first such request.
    pub fn serve_http(&self, routes: fn(Gateway) -> axum::Router) {
        self.node.http_state.extend(&self.node.addresses, routes);
    }

    /// Returns the bound addresses, in the order of the configured listeners.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.node.addresses
    }

    /// Returns the address of the HTTP listener for health checks and metrics, or `None` if it is disabled.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.node.http_address
    }

    /// Returns the cluster ID, node ID and directory ID of this broker's data directory.
    pub fn identity(&self) -> Arc<Identity> {
        self.node.dir.identity()
    }

    /// Returns this broker's latest metadata image.
    pub fn image(&self) -> Arc<Image> {
        self.controller.image()
    }

    /// Returns the handle for sending requests to the active controller and for accessing the metadata log.
    pub fn controller(&self) -> &ControllerHandle {
        &self.controller
    }

    /// Waits until this broker must stop because it was removed from the cluster or its metadata diverged from the
    /// majority, and returns the reason.
    pub async fn wait_for_fatal_error(&self) -> String {
        self.lifecycle.wait_for_fatal_error().await
    }

    /// Waits until the data directory has failed and the cluster has other nodes. The caller should then shut the
    /// broker down. Never completes on a standalone broker.
    pub async fn wait_for_disk_failure(&self) {
        self.lifecycle.wait_for_disk_failure().await;
    }

    /// Returns whether the data directory has failed, for example after a write or fsync error.
    pub fn has_failed(&self) -> bool {
        self.node.dir.has_failed()
    }
}

mod metadata;
mod phases;
mod recovery;
#[cfg(test)]
pub(crate) mod testing;

pub use recovery::{LeaderlessPartition, RecoverError, RecoveryReport, RemovedMember, recover_quorum};
