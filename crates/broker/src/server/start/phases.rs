//! The phases of startup, in the order in which [`super::Broker::start`] runs them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, InitialTopic, Settings};
use chronik_env::Env;
use chronik_env::block::BlockPool;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_metadata::feature_level;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::BrokerId;
use chronik_storage::{DEFAULT_INDEX_BYTES, FileCache};

use super::metadata::{self, StartedMetadata};
use crate::access::audit::Audit;
use crate::cluster::audit_topic::AuditTopicWriter;
use crate::cluster::certificates::TlsListeners;
use crate::cluster::lifecycle::{self, AdvertisedEndpoints, BrokerEpochs, BrokerLifecycle, JoiningNode, Registration};
use crate::cluster::peers::Peers;
use crate::cluster::reconciler::Reconciler;
use crate::cluster::replication::{ReplicaFetchers, ReplicaRepairer};
use crate::context::settings::{LiveSettings, Loggers};
use crate::context::state::{Event, Phase, SharedState};
use crate::context::stop::Stop;
use crate::error::StartError;
use crate::groups::Groups;
use crate::http::{self, MonitoredBroker};
use crate::kafka::dispatch::Api;
use crate::kafka::handlers::data::{FetchSessions, ProducerIds};
use crate::kafka::handlers::{admin, cluster, data, group};
use crate::limits::backpressure::{RequestMemory, ResponseMemory, log_budget};
use crate::limits::quotas::ClientQuotas;
use crate::log_dir::{Checkpoints, DataDir, LogDir, ReservingDisk};
use crate::metrics::Metrics;
use crate::network::{self, Arrivals, Connections, IdentityProviders, Network, NodeAccounts, StartupGate};
use crate::partitions::{self, MarkerWriter, Partitions, ProducerBudget, ReplicationThrottle, ThrottleSide};
use crate::server::clock::ClusterClock;
use crate::server::maintenance::{self, MaintenanceContext};

/// The upper bound on `broker.heartbeat.interval.ms`. With a longer interval, the controller would compare a slow disk
/// with outdated reports from the other brokers (`docs/decisions/failover.md`).
const MAX_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The number of ListOffsets searches by timestamp that may run at once. It is half of the smallest log I/O pool.
const MAX_TIMESTAMP_SEARCHES: usize = 2;

/// A node that owns its ports and its data directory, and answers other nodes, but has no metadata yet.
pub(super) struct Node {
    pub(super) network: Arc<Network>,
    pub(super) dir: Arc<DataDir>,
    disk: ReservingDisk,
    clock: Arc<ClusterClock>,
    checkpoints: Arc<Checkpoints>,
    /// The bound addresses, in the order of the configured listeners.
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) http_address: Option<SocketAddr>,
    pub(super) http_state: Arc<http::HttpState>,
}

/// The components of a registered broker.
pub(super) struct Components {
    pub(super) controller: ControllerHandle,
    pub(super) partitions: Arc<Partitions>,
    pub(super) lifecycle: Arc<BrokerLifecycle>,
    pub(super) api: Arc<Api>,
    maintenance: Arc<MaintenanceContext>,
    /// The metadata image whose settings were in effect when the components were created.
    image: Arc<Image>,
}

/// Binds the listeners, locks the data directory, reserves space in it and starts to accept connections.
pub(super) async fn listen(
    env: Env,
    settings: Settings,
    config: &BrokerConfig,
    stop: Stop,
) -> Result<Node, StartError> {
    if let Some(level) = config.supported_feature_level.filter(|level| !feature_level::is_known(*level)) {
        return Err(StartError::UnknownFeatureLevel(level));
    }
    let disk = ReservingDisk::new(env.disk.clone(), config.data_dir.clone(), config.reserved_bytes);
    let clock = Arc::new(ClusterClock::new(env.clock.clone()));
    let env = Env { disk: Arc::new(disk.clone()), clock: clock.clone(), ..env };
    let metrics = Arc::new(Metrics::new());
    let identity_providers = IdentityProviders::start(&env, config, &metrics, &stop).await?;
    let peers = Peers::new(&env, config)?;
    let tls = Arc::new(TlsListeners::load(&env, config, peers.clone())?);
    let listeners = network::bind_all(&env, config).await?;
    let http = network::bind_http(&env, config).await?;
    let node_id = (BrokerId(config.node_id), config.is_node_id_set);
    let dir =
        Arc::new(disk.lend(|| DataDir::open(env.clone(), &config.data_dir, node_id, config.cluster_id.as_deref()))?);
    // The disk can fill up at any time after this node has joined, so the reserve cannot wait for the first disk check.
    disk.replenish(dir.journal(), config.usable_memory_bytes);
    let checkpoints = Arc::new(Checkpoints::open(dir.clone())?);
    let settings = Arc::new(LiveSettings::new(settings, config.clone(), env.disk.clone()));
    let network = Arc::new(Network {
        tls,
        state: SharedState::default(),
        node_accounts: NodeAccounts::new(config, &env.random),
        identity_providers,
        metrics,
        audit: Arc::new(Audit::new(env.clock.clone(), settings.clone())),
        api: StartupGate::default(),
        arrivals: Arrivals::default(),
        peers,
        quotas: Arc::new(ClientQuotas::new(config)),
        requests: Arc::new(RequestMemory::new(config.queued_max_request_bytes)),
        responses: Arc::new(ResponseMemory::new(config.memory_limit_bytes)),
        connections: Arc::new(Connections::new(env.tasks.open_file_limit(), config)),
        workers: network::Workers::new(env.tasks.workers()),
        stop,
        settings,
        env,
    });
    let addresses = listeners.iter().map(|listener| listener.address).collect();
    for listener in listeners {
        network::accept(&network, listener);
    }
    network::spawn_certificate_reloader(&network);
    network::spawn_forced_closer(&network);
    let http_address = http.as_ref().map(|(address, _)| *address);
    let http_state = Arc::new(http::HttpState::new(config.memory_limit_bytes));
    if let Some((_, listener)) = http {
        http::serve(&network, &http_state, listener);
    }
    Ok(Node { network, dir, disk, clock, checkpoints, addresses, http_address, http_state })
}

impl Node {
    /// Opens the metadata log, joins or forms a cluster, registers with the controller and waits for the cluster's
    /// time. Also returns the broker epochs.
    pub(super) async fn join_cluster(
        &self,
        config: &BrokerConfig,
    ) -> Result<(StartedMetadata, BrokerEpochs), StartError> {
        let Node { network, dir, checkpoints, addresses, .. } = self;
        let registration = Registration::new(&network.env, config, dir.identity().directory_id, addresses);
        let incarnation_id = registration.incarnation_id();
        // After a crash, the controller may need a session timeout to fence the previous process.
        let timeout_ms = config.initial_broker_registration_timeout_ms.max(2 * config.broker_session_timeout_ms);
        let timeout = Duration::from_millis(timeout_ms);
        loop {
            let started =
                metadata::open(&network.env, config, dir, checkpoints, &network.peers, addresses, incarnation_id)
                    .await?;
            network.settings.set_node_id(started.node.node_id);
            self.clock.start(&*network.env.tasks, started.node.node_id, started.controller.clone(), &network.stop);
            // The leader does not resend entries that this node has acknowledged, so a node that has lost them without
            // noticing cannot finish registering.
            let can_rejoin = !started.node.rejoin_addresses.is_empty();
            let node_id = started.node.node_id;
            let epochs = tokio::select! {
                biased;
                () = started.log.wait_for_lost_entries(), if can_rejoin => None,
                registered = registration.register(node_id, &started.controller, timeout) => Some(registered?),
            };
            if let Some(epochs) = epochs {
                // The quorum has accepted this node's log, so the node no longer reports that the log is a copy.
                network.peers.set_discovery_info(started.node.discovery_info(Some(dir.identity().cluster_id.as_str())));
                metadata::unless_failed(&started.controller, self.clock.wait_until_synchronized()).await?;
                return Ok((started, epochs));
            }
            // Closing the log records the loss, so the next attempt replaces the log.
            started.controller.shutdown().await;
        }
    }

    /// Creates the broker's components and connects them to each other. It starts no tasks.
    pub(super) fn assemble(
        &self,
        controller: ControllerHandle,
        node: JoiningNode,
        broker_epoch: i64,
        loggers: Arc<dyn Loggers>,
    ) -> Components {
        let Node { network, dir, checkpoints, .. } = self;
        let Network { env, settings, state, audit, peers, quotas, responses, metrics, stop, .. } = &**network;
        let image = controller.cluster_image();
        settings.refresh(&image);
        let config = settings.config();
        dir.check_space(config.min_free_bytes);
        let fetch_sessions =
            Arc::new(FetchSessions::new(config.max_fetch_sessions, config.memory_limit_bytes, env.random.clone()));
        // This lock is held while a blocking thread scans all logs for a request, so that such scans run one at a time.
        let log_scan_lock = Arc::new(tokio::sync::Mutex::new(()));
        let descriptors = log_budget(env.tasks.open_file_limit(), env.tasks.workers(), &config);
        let max_files = config.max_open_files as u64;
        let files =
            FileCache::with_limits(env.disk.clone(), BlockPool::default(), max_files, DEFAULT_INDEX_BYTES, descriptors);
        let log_dir = LogDir::new(dir.clone(), checkpoints.clone(), files);
        let partitions = Arc::new(Partitions::new(env.clone(), log_dir, settings.clone(), controller.clone()));
        let producer_budget = ProducerBudget::new(partitions.clone());
        let markers = MarkerWriter::new(partitions.clone(), producer_budget.clone(), stop.clone());
        let groups = Arc::new(Groups::new(env.clone(), controller.clone(), settings.clone()));
        let fetchers =
            ReplicaFetchers::new(env.clone(), settings.clone(), controller.clone(), partitions.clone(), peers.clone());
        let probes = fetchers.probes();
        let reconciler =
            Reconciler::new(controller.clone(), settings.clone(), partitions.clone(), groups.clone(), fetchers);
        let advertised = Arc::new(AdvertisedEndpoints::new(env.clone(), settings.clone()));
        let api = Arc::new(Api {
            data: data::Services {
                env: env.clone(),
                settings: settings.clone(),
                controller: controller.clone(),
                advertised: advertised.clone(),
                reconciler: reconciler.clone(),
                partitions: partitions.clone(),
                fetch_sessions: fetch_sessions.clone(),
                throttle: ReplicationThrottle::new(ThrottleSide::Leader, settings.clone()),
                markers: markers.clone(),
                producer_budget: producer_budget.clone(),
                producer_ids: ProducerIds::new(controller.clone(), BrokerId(config.node_id), broker_epoch),
                pauses: Arc::default(),
                timestamp_searches: Arc::new(tokio::sync::Semaphore::new(MAX_TIMESTAMP_SEARCHES)),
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
                tls: network.tls.clone(),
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
            quotas: quotas.clone(),
            metrics: metrics.clone(),
        });
        let monitored = Arc::new(MonitoredBroker {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            reconciler: reconciler.clone(),
            dir: dir.clone(),
            partitions: partitions.clone(),
            groups: groups.clone(),
            fetch_sessions: fetch_sessions.clone(),
            network: network.clone(),
            log_scan_lock: log_scan_lock.clone(),
            producer_budget: producer_budget.clone(),
            has_caught_up: false.into(),
            append_times: Default::default(),
            unsent: self.http_state.unsent.clone(),
        });
        // Nothing else sets the state of the HTTP server, so the call cannot fail.
        let _ = self.http_state.broker.set(monitored);
        let maintenance = Arc::new(MaintenanceContext {
            network: network.clone(),
            controller: controller.clone(),
            dir: dir.clone(),
            disk: self.disk.clone(),
            markers,
            producer_budget,
            partitions: partitions.clone(),
        });
        let lifecycle = Arc::new(BrokerLifecycle {
            env: env.clone(),
            controller: controller.clone(),
            reconciler,
            partitions: partitions.clone(),
            peers: peers.clone(),
            probes,
            node,
            broker_epoch,
            heartbeat_interval: Duration::from_millis(config.broker_heartbeat_interval_ms).min(MAX_HEARTBEAT_INTERVAL),
            wants_disk_report: Default::default(),
            pauses: api.data.pauses.clone(),
            dir: dir.clone(),
            state: state.clone(),
        });
        Components { controller, partitions, lifecycle, api, maintenance, image }
    }
}

impl Components {
    /// Recovers the partition logs that were not closed cleanly. `is_behind` is [`StartedMetadata::is_behind`].
    pub(super) async fn recover_logs(
        &self,
        env: &Env,
        is_behind: bool,
        epochs: BrokerEpochs,
    ) -> Result<(), StartError> {
        partitions::recover(&self.partitions, is_behind, epochs.previous).await?;
        if is_behind {
            // The operator chose to start despite lost metadata log records. The log now ends before its saved recovery
            // point, so a new recovery point is saved. Otherwise the next start would report the same loss again.
            let partitions = self.partitions.clone();
            let controller = self.controller.clone();
            blocking(&*env.tasks, move || partitions.log_dir().checkpoint_metadata(&controller)).await;
        }
        Ok(())
    }

    /// Starts to apply metadata changes, to replicate and to send heartbeats, which gets the broker unfenced.
    pub(super) fn start_tasks(&self, Network { env, settings, peers, stop, .. }: &Network) {
        self.lifecycle.reconciler.start(&env.tasks, self.image.clone(), stop.clone());
        self.api.group.groups.start(stop.clone());
        self.api.data.markers.start();
        let repairer = ReplicaRepairer {
            env: env.clone(),
            settings: settings.clone(),
            controller: self.controller.clone(),
            partitions: self.partitions.clone(),
            peers: peers.clone(),
        };
        repairer.start(stop.clone());
        maintenance::start_disk_check(&self.maintenance);
        self.lifecycle.probes.start(settings.node_id(), stop);
        self.lifecycle.start(stop.clone());
    }

    /// Waits for the other nodes and for elections, and then stores the cluster's initial settings, users and topics.
    /// `min_insync_replicas` is this node's `min.insync.replicas`, if it is set.
    pub(super) async fn initialize_cluster(
        &self,
        Network { env, settings, .. }: &Network,
        initial_topics: &[InitialTopic],
        min_insync_replicas: Option<usize>,
    ) -> Result<(), StartError> {
        self.lifecycle.wait_for_cluster_formation().await;
        self.lifecycle.wait_for_elections().await;
        let controller = &self.controller;
        let config = settings.config();
        // In a cluster, creating the initial users and topics may have to wait for nodes that are still starting.
        let is_standalone = controller.image().quorum().next().is_none();
        let timeout =
            Duration::from_millis(if is_standalone { 0 } else { config.initial_broker_registration_timeout_ms });
        let sasl = config.listeners.iter().filter_map(|listener| listener.sasl.as_ref());
        lifecycle::publish_min_insync_replicas(controller, BrokerId(config.node_id), min_insync_replicas).await;
        lifecycle::create_initial_users(controller, sasl, &env.random, timeout).await?;
        lifecycle::create_initial_topics(controller, initial_topics, settings, timeout).await
    }

    /// Serves the waiting client requests, starts the periodic tasks and reports readiness.
    pub(super) fn serve_clients(&self, network: &Network) {
        let Network { env, settings, state, audit, api, arrivals, peers, stop, .. } = network;
        arrivals.start(&*env.tasks, settings.node_id(), &self.controller, stop);
        api.open(self.api.clone());
        let audit_topic = AuditTopicWriter {
            env: env.clone(),
            settings: settings.clone(),
            controller: self.controller.clone(),
            partitions: self.partitions.clone(),
            peers: peers.clone(),
            audit: audit.clone(),
        };
        audit_topic.start(stop.clone());
        maintenance::start(&self.maintenance);
        state.apply(Event::Enter(Phase::Running));
    }
}
