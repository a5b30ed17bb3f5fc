//! Assembles the broker from its components and defines the startup and shutdown order. No other module of this crate
//! depends on this one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, Settings};
use chronik_env::Env;
use chronik_env::block::BlockPool;
use chronik_env::net::BoxFuture;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_quorum::ControllerHandle;
use tokio::sync::watch;
use tracing::{error, info};

use crate::api::Api;
use crate::audit::Audit;
use crate::backpressure::{RequestMemory, ResponseMemory};
use crate::budget::ExpiringBudget;
use crate::cluster::{
    AdvertisedEndpoints, AuditTopicWriter, BrokerLifecycle, Peers, Reconciler, Registration, ReplicaFetchers,
    ReplicaRepairer, create_initial_topics, create_initial_users, publish_min_insync_replicas,
};
use crate::directory::{Checkpoints, DataDir, Identity};
use crate::error::StartError;
use crate::groups::Groups;
use crate::handlers::data::{FetchSessions, ProducerIds};
use crate::handlers::{admin, cluster, data, group};
use crate::http::{self, MonitoredBroker};
use crate::maintenance::{self, MaintenanceContext};
use crate::metrics::Metrics;
use crate::network::{self, Connections, IdentityProviders, Network, NodeAccounts, StartupGate, TlsListeners};
use crate::partitions::{Partitions, ReplicationThrottle, ThrottleSide, recover};
use crate::quotas::ClientQuotas;
use crate::settings::{LiveSettings, Loggers};
use crate::state::{Event, Phase, SharedState};
use crate::stop::Stop;
use metadata::StartedMetadata;

/// Maximum time that shutdown waits for queued audit events to be written to the audit topic.
const AUDIT_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A running Chronik node: a Kafka broker together with its replica of the metadata log.
pub struct Broker {
    pub(crate) network: Arc<Network>,
    pub(crate) api: Arc<Api>,
    dir: Arc<DataDir>,
    controller: ControllerHandle,
    partitions: Arc<Partitions>,
    lifecycle: Arc<BrokerLifecycle>,
    stopping: watch::Sender<bool>,
    /// The bound addresses, in the order of the configured listeners.
    addresses: Vec<SocketAddr>,
    http_address: Option<SocketAddr>,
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
        let pool = BlockPool::default();
        let tls = TlsListeners::load(&env, &config)?;
        let identity_providers = IdentityProviders::start(&env, &config, &Stop::new(&stopping)).await?;
        let peers = Peers::new(&env, &config)?;
        let listeners = network::bind_all(&env, &config).await?;
        let http = network::bind_http(&env, &config).await?;
        let addresses: Vec<SocketAddr> = listeners.iter().map(|l| l.address).collect();

        let node_id = (config.node_id, config.is_node_id_set);
        let dir = Arc::new(DataDir::open(env.clone(), &config.data_dir, node_id, config.cluster_id.as_deref())?);
        let checkpoints = Arc::new(Checkpoints::open(dir.clone())?);
        let quotas = Arc::new(ClientQuotas::new(&config));
        let connections = Arc::new(Connections::new(env.tasks.open_file_limit(), &config));
        let requests = Arc::new(RequestMemory::new(config.queued_max_request_bytes));
        let responses = Arc::new(ResponseMemory::default());
        let min_insync_replicas = settings.setting(MIN_INSYNC_REPLICAS).map(|_| config.min_insync_replicas);
        // Only `settings` reflects dynamic changes. `config` keeps the values from startup.
        let settings = Arc::new(LiveSettings::new(settings, config.clone(), env.disk.clone()));
        let audit = Arc::new(Audit::new(env.clock.clone(), settings.clone()));
        let state = SharedState::default();
        let network = Arc::new(Network {
            env: env.clone(),
            settings: settings.clone(),
            tls,
            state: state.clone(),
            node_accounts: NodeAccounts::new(&config, &env.random),
            identity_providers,
            audit: audit.clone(),
            api: StartupGate::default(),
            peers: peers.clone(),
            quotas: quotas.clone(),
            requests: requests.clone(),
            responses: responses.clone(),
            connections: connections.clone(),
            stop: Stop::new(&stopping),
        });
        for listener in listeners {
            network::accept(&network, listener);
        }
        network::spawn_certificate_reloader(&network);

        let http_address = http.as_ref().map(|(address, _)| *address);
        let monitored_slot = http::HttpState::default();
        if let Some((_, listener)) = http {
            http::serve(&network, &monitored_slot, listener);
        }

        let registration = Registration::new(&env, &config, dir.identity().directory_id, &addresses);
        let StartedMetadata { controller, is_behind, node } =
            metadata::open(&env, &config, &dir, &checkpoints, &peers, &addresses, registration.incarnation_id())
                .await?;
        let startup_timeout = Duration::from_millis(config.initial_broker_registration_timeout_ms);
        settings.set_node_id(node.node_id);
        let broker_epoch = registration.register(node.node_id, &controller, startup_timeout).await?;

        let initial_topics = config.initial_topics.clone();
        let image = controller.image();
        settings.refresh(&image);
        let config = settings.config();
        dir.check_space(config.min_free_bytes);

        let metrics = Arc::new(Metrics::default());
        let fetch_sessions = Arc::new(FetchSessions::new(config.max_fetch_sessions, env.random.clone()));
        // This lock is held while a blocking thread scans all logs for a request, so that such scans run one at a time.
        let log_scan_lock = Arc::new(tokio::sync::Mutex::new(()));
        let partitions =
            Partitions::new(env.clone(), dir.clone(), checkpoints, settings.clone(), controller.clone(), pool);
        let partitions = Arc::new(partitions);
        let groups = Arc::new(Groups::new(env.clone(), controller.clone(), settings.clone()));
        let fetchers =
            ReplicaFetchers::new(env.clone(), settings.clone(), controller.clone(), partitions.clone(), peers.clone());
        let reconciler =
            Reconciler::new(controller.clone(), settings.clone(), partitions.clone(), groups.clone(), fetchers);
        let advertised = Arc::new(AdvertisedEndpoints::new(env.clone(), settings.clone()));
        let producer_budget = ExpiringBudget::new("producer.state.max.bytes.per.principal", env.clock.clone());
        let api = Api {
            data: data::Services {
                env: env.clone(),
                settings: settings.clone(),
                controller: controller.clone(),
                advertised: advertised.clone(),
                reconciler: reconciler.clone(),
                partitions: partitions.clone(),
                fetch_sessions: fetch_sessions.clone(),
                throttle: ReplicationThrottle::new(ThrottleSide::Leader, settings.clone()),
                producer_ids: ProducerIds::new(controller.clone(), config.node_id, broker_epoch),
                producer_budget: producer_budget.clone(),
                responses: responses.clone(),
                metrics: metrics.clone(),
            },
            group: group::Services {
                settings: settings.clone(),
                controller: controller.clone(),
                groups: groups.clone(),
            },
            cluster: cluster::Services {
                env: env.clone(),
                settings: settings.clone(),
                controller: controller.clone(),
                identity: dir.identity(),
                advertised: advertised.clone(),
                partitions: partitions.clone(),
                all_topics: cluster::AllTopicsCache::default(),
            },
            admin: admin::Services {
                env: env.clone(),
                loggers,
                peers: peers.clone(),
                settings: settings.clone(),
                controller: controller.clone(),
                reconciler: reconciler.clone(),
                dir: dir.clone(),
                partitions: partitions.clone(),
                config_lock: Arc::default(),
                token_derivation_lock: Arc::default(),
                log_dir_scan_lock: log_scan_lock.clone(),
            },
            audit: audit.clone(),
            clock: env.clock.clone(),
            controller: controller.clone(),
            quotas,
            metrics: metrics.clone(),
        };
        let monitored = Arc::new(MonitoredBroker {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            reconciler: reconciler.clone(),
            dir: dir.clone(),
            partitions: partitions.clone(),
            groups: groups.clone(),
            producer_budget,
            fetch_sessions,
            connections,
            requests,
            responses,
            metrics: metrics.clone(),
            log_scan_lock,
            state: state.clone(),
            append_times: Default::default(),
        });
        let maintenance_context = Arc::new(MaintenanceContext {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            dir: dir.clone(),
            partitions: partitions.clone(),
            audit: audit.clone(),
            metrics,
            stop: Stop::new(&stopping),
        });

        // `monitored_slot` can be set only once, and this is the only place that sets it, so the call cannot fail.
        let _ = monitored_slot.set(monitored);
        recover(&env, &partitions, &controller, is_behind).await?;
        if is_behind {
            // The operator chose to start despite lost metadata log records. The log now ends before its saved recovery
            // point, so a new recovery point is saved. Otherwise the next start would report the same loss again.
            let partitions = partitions.clone();
            blocking(&*env.tasks, move || partitions.checkpoint_metadata()).await;
        }
        reconciler.start(&env.tasks, image, Stop::new(&stopping));
        groups.start(Stop::new(&stopping));
        let repairer = ReplicaRepairer {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            partitions: partitions.clone(),
            peers: peers.clone(),
        };
        repairer.start(Stop::new(&stopping));
        let audit_topic = AuditTopicWriter {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            partitions: partitions.clone(),
            peers: peers.clone(),
            audit,
        };
        let lifecycle = Arc::new(BrokerLifecycle {
            env: env.clone(),
            controller: controller.clone(),
            reconciler,
            peers,
            node,
            broker_epoch,
            heartbeat_interval: Duration::from_millis(config.broker_heartbeat_interval_ms),
            dir: dir.clone(),
            state: state.clone(),
        });
        maintenance::start_disk_check(&maintenance_context);
        lifecycle.start(Stop::new(&stopping));
        lifecycle.wait_for_cluster_formation().await;
        // In a cluster, creating the initial users and topics may have to wait for nodes that are still starting.
        let is_standalone = controller.image().quorum().next().is_none();
        let startup_timeout = if is_standalone { Duration::ZERO } else { startup_timeout };
        let sasl = config.listeners.iter().filter_map(|listener| listener.sasl.as_ref());
        publish_min_insync_replicas(&controller, config.node_id, min_insync_replicas).await;
        create_initial_users(&controller, sasl, &env.random, startup_timeout).await?;
        create_initial_topics(&controller, &initial_topics, &settings, startup_timeout).await?;
        let api = Arc::new(api);
        network.api.open(api.clone());
        audit_topic.start(Stop::new(&stopping));
        maintenance::start(&maintenance_context);
        state.apply(Event::Enter(Phase::Running));
        let broker = Broker { network, api, dir, controller, partitions, lifecycle, stopping, addresses, http_address };
        Ok(Arc::new(broker))
    }

    /// Shuts the broker down: moves leadership to other brokers, stops serving, and flushes and closes all logs. Writes
    /// the clean shutdown marker only if all data is durable.
    pub async fn shutdown(&self) {
        // Audit events that are still queued after the timeout appear only in the broker's log output.
        let _ = tokio::time::timeout(AUDIT_DRAIN_TIMEOUT, self.network.audit.wait_until_stored()).await;
        self.lifecycle.controlled_shutdown().await;
        self.network.state.apply(Event::Enter(Phase::ShuttingDown));
        self.stopping.send_replace(true);
        self.partitions.set_stopping();
        let partitions = self.partitions.clone();
        let mut clean = blocking(&*self.network.env.tasks, move || partitions.close()).await.unwrap_or(false);
        self.api.group.groups.wait_for_writes().await;
        self.controller.shutdown().await;
        if clean && !self.controller.log().has_failed() {
            let partitions = self.partitions.clone();
            clean = blocking(&*self.network.env.tasks, move || partitions.checkpoint_metadata()).await.unwrap_or(false);
        }
        if clean && !self.controller.log().has_failed() && self.dir.check_in_place() {
            if let Err(e) = self.dir.mark_clean() {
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

    /// Returns the bound addresses, in the order of the configured listeners.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the address of the HTTP listener for health checks and metrics, or `None` if it is disabled.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    /// Returns the cluster ID, node ID and directory ID of this broker's data directory.
    pub fn identity(&self) -> Arc<Identity> {
        self.dir.identity()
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

    /// Waits until the data directory has failed and other brokers exist to take over. The caller should then shut the
    /// broker down. Never completes on a standalone broker.
    pub async fn wait_for_disk_failure(&self) {
        self.lifecycle.wait_for_disk_failure().await;
    }

    /// Returns whether the data directory has failed, for example after a write or fsync error.
    pub fn has_failed(&self) -> bool {
        self.dir.has_failed()
    }
}

mod metadata;
mod recovery;
#[cfg(test)]
pub(crate) mod testing;

pub use recovery::{LeaderlessPartition, RecoverError, RecoveryReport, RemovedMember, recover_quorum};
