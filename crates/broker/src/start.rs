//! The broker as a whole: what it is made of, and the order in which it starts and stops. Nothing here is used from elsewhere.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_config::{BrokerConfig, Settings};
use chronik_env::Env;
use chronik_env::block::BlockPool;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_quorum::ControllerHandle;
use tokio::sync::watch;
use tracing::{error, info};

use crate::api::Api;
use crate::audit::Audit;
use crate::backpressure::{RequestMemory, ResponseMemory};
use crate::cluster::{
    Advertised, AuditTopic, Mender, Peers, Reconciler, Registration, ReplicaFetchers, Session, create_initial_topics,
    create_initial_users, share_min_insync_replicas,
};
use crate::directory::{Checkpoints, DataDir, Identity};
use crate::error::StartError;
use crate::groups::Groups;
use crate::handlers::data::{FetchSessions, ProducerIds};
use crate::handlers::{admin, cluster, data, group};
use crate::http::{self, Monitored};
use crate::maintenance::{self, Maintained};
use crate::metrics::Metrics;
use crate::network::{self, Connections, Gate, IdentityProviders, Network, NodeAccounts, TlsListeners};
use crate::partitions::{Partitions, Side, Throttle, recover};
use crate::quotas::ClientQuotas;
use crate::settings::{LiveSettings, Loggers};
use crate::stop::Stop;
use metadata::Metadata;

/// How long a stop waits for events of the audit log to reach their topic.
const AUDIT_PATIENCE: Duration = Duration::from_secs(2);

pub struct Broker {
    pub(crate) network: Arc<Network>,
    pub(crate) api: Arc<Api>,
    dir: Arc<DataDir>,
    controller: ControllerHandle,
    partitions: Arc<Partitions>,
    session: Arc<Session>,
    ready: Arc<AtomicBool>,
    stopping: watch::Sender<bool>,
    /// The addresses bound, in the order of the configured listeners.
    addresses: Vec<SocketAddr>,
    http_address: Option<SocketAddr>,
}

impl Broker {
    /// Starts a broker and returns once it serves. Listening sockets are taken first, so that a taken port changes nothing on disk. What
    /// clients ask meanwhile waits; other nodes are answered.
    pub async fn start(
        env: Env,
        loggers: Arc<dyn Loggers>,
        settings: Settings,
        config: BrokerConfig,
    ) -> Result<Arc<Broker>, StartError> {
        let stopping = watch::Sender::new(false);
        let started = Broker::start_until(env, loggers, settings, config, stopping.clone()).await;
        if started.is_err() {
            // What was begun ends.
            stopping.send_replace(true);
        }
        started
    }

    async fn start_until(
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
        // Settings alone are read again as they change.
        let settings = Arc::new(LiveSettings::new(settings, config.clone()));
        let audit = Arc::new(Audit::new(env.clock.clone(), settings.clone()));
        let (cut_off, is_relieved) = (watch::Sender::new(false), watch::Sender::new(false));
        let network = Arc::new(Network {
            env: env.clone(),
            settings: settings.clone(),
            tls,
            cut_off: cut_off.subscribe(),
            is_relieved: is_relieved.subscribe(),
            node_accounts: NodeAccounts::new(&config, &env.random),
            identity_providers,
            audit: audit.clone(),
            api: Gate::default(),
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
        network::renew_certificates(&network);

        let http_address = http.as_ref().map(|(address, _)| *address);
        let shown = http::Shown::default();
        if let Some((_, listener)) = http {
            http::serve(&network, &shown, listener);
        }

        let registration = Registration::new(&env, &config, dir.identity().directory_id, &addresses);
        let Metadata { controller, is_behind, applicant } =
            metadata::open(&env, &config, &dir, &checkpoints, &peers, &addresses, registration.incarnation_id())
                .await?;
        let patience = Duration::from_millis(config.initial_broker_registration_timeout_ms);
        settings.take_node_id(applicant.node_id);
        let broker_epoch = registration.register(applicant.node_id, &controller, patience).await?;

        let initial_topics = config.initial_topics.clone();
        let image = controller.image();
        settings.refresh(&image);
        let config = settings.config();
        dir.check_space(config.min_free_bytes);

        let ready = Arc::new(AtomicBool::new(false));
        let metrics = Arc::new(Metrics::default());
        let fetch_sessions = Arc::new(FetchSessions::new(config.max_fetch_sessions, env.random.clone()));
        // Held while one of the threads that may block looks at all logs for somebody.
        let surveying = Arc::new(tokio::sync::Mutex::new(()));
        let partitions =
            Partitions::new(env.clone(), dir.clone(), checkpoints, settings.clone(), controller.clone(), pool);
        let partitions = Arc::new(partitions);
        let groups = Arc::new(Groups::new(env.clone(), controller.clone(), settings.clone()));
        let fetchers =
            ReplicaFetchers::new(env.clone(), settings.clone(), controller.clone(), partitions.clone(), peers.clone());
        let reconciler =
            Reconciler::new(controller.clone(), settings.clone(), partitions.clone(), groups.clone(), fetchers);
        let advertised = Arc::new(Advertised::new(env.clone(), settings.clone()));
        let api = Api {
            data: data::Services {
                env: env.clone(),
                settings: settings.clone(),
                controller: controller.clone(),
                advertised: advertised.clone(),
                reconciler: reconciler.clone(),
                partitions: partitions.clone(),
                fetch_sessions: fetch_sessions.clone(),
                throttle: Throttle::new(Side::Leader, settings.clone()),
                producer_ids: ProducerIds::new(controller.clone(), config.node_id, broker_epoch),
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
                all_topics: cluster::LastAnswer::default(),
            },
            admin: admin::Services {
                env: env.clone(),
                loggers,
                settings: settings.clone(),
                controller: controller.clone(),
                reconciler: reconciler.clone(),
                dir: dir.clone(),
                partitions: partitions.clone(),
                changing_configs: Arc::default(),
                deriving_credentials: Arc::default(),
                surveying: surveying.clone(),
            },
            audit: audit.clone(),
            clock: env.clock.clone(),
            controller: controller.clone(),
            quotas,
            metrics: metrics.clone(),
        };
        let monitored = Arc::new(Monitored {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            reconciler: reconciler.clone(),
            dir: dir.clone(),
            partitions: partitions.clone(),
            groups: groups.clone(),
            fetch_sessions,
            connections,
            requests,
            responses,
            metrics: metrics.clone(),
            surveying,
            ready: ready.clone(),
            cut_off: cut_off.subscribe(),
            appended_at: Default::default(),
        });
        let maintained = Arc::new(Maintained {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            dir: dir.clone(),
            partitions: partitions.clone(),
            groups: groups.clone(),
            audit: audit.clone(),
            metrics,
            stop: Stop::new(&stopping),
        });

        // It is set once.
        let _ = shown.set(monitored);
        recover(&env, &partitions, &controller, is_behind).await?;
        if is_behind {
            // What is missing was given up, and all that follows from it is done: the next start must not miss it again.
            let partitions = partitions.clone();
            blocking(&*env.tasks, move || partitions.checkpoint_metadata()).await;
        }
        reconciler.start(&env.tasks, image, Stop::new(&stopping));
        groups.start(Stop::new(&stopping));
        let mender = Mender {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            partitions: partitions.clone(),
            peers: peers.clone(),
        };
        mender.start(Stop::new(&stopping));
        let audit_topic = AuditTopic {
            env: env.clone(),
            settings: settings.clone(),
            controller: controller.clone(),
            partitions: partitions.clone(),
            peers: peers.clone(),
            audit,
        };
        let session = Arc::new(Session {
            env: env.clone(),
            controller: controller.clone(),
            reconciler,
            peers,
            applicant,
            broker_epoch,
            interval: Duration::from_millis(config.broker_heartbeat_interval_ms),
            disk: dir.subscribe(),
            is_relieved,
            cut_off,
            is_leaving: AtomicBool::new(false),
            is_wrong: watch::Sender::new(None),
        });
        maintenance::watch_disk(&maintained);
        session.start(Stop::new(&stopping));
        session.settled().await;
        // They may need others that are only starting.
        let is_alone = controller.image().quorum().next().is_none();
        let patience = if is_alone { Duration::ZERO } else { patience };
        let sasl = config.listeners.iter().filter_map(|listener| listener.sasl.as_ref());
        share_min_insync_replicas(&controller, config.node_id, min_insync_replicas).await;
        create_initial_users(&controller, sasl, &env.random, patience).await?;
        create_initial_topics(&controller, &initial_topics, &settings, patience).await?;
        let api = Arc::new(api);
        network.api.open(api.clone());
        audit_topic.start(Stop::new(&stopping));
        maintenance::start(&maintained);
        ready.store(true, Ordering::Release);
        let broker =
            Broker { network, api, dir, controller, partitions, session, ready, stopping, addresses, http_address };
        Ok(Arc::new(broker))
    }

    /// Stops serving, makes everything durable, and leaves the marker of a clean stop.
    pub async fn shutdown(&self) {
        // What is left then is in the log alone.
        let _ = tokio::time::timeout(AUDIT_PATIENCE, self.network.audit.all_stored()).await;
        self.session.leave().await;
        self.ready.store(false, Ordering::Release);
        self.stopping.send_replace(true);
        self.partitions.set_stopping();
        let partitions = self.partitions.clone();
        let mut clean = blocking(&*self.network.env.tasks, move || partitions.close()).await.unwrap_or(false);
        self.api.group.groups.stored().await;
        self.controller.shutdown().await;
        if clean && !self.controller.log().has_failed() {
            let partitions = self.partitions.clone();
            clean = blocking(&*self.network.env.tasks, move || partitions.checkpoint_metadata()).await.unwrap_or(false);
        }
        if clean && !self.controller.log().has_failed() && self.dir.check_in_place() {
            if let Err(e) = self.dir.mark_clean() {
                error!("cannot mark the stop as clean; the next start will recover: {e}");
            }
        } else {
            error!("the stop was not clean; the next start will recover");
        }
        info!("stopped");
    }

    /// The addresses bound, in the order of the configured listeners.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The address that health and metrics are served on.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    pub fn identity(&self) -> Arc<Identity> {
        self.dir.identity()
    }

    /// The newest metadata that this broker goes by.
    pub fn image(&self) -> Arc<Image> {
        self.controller.image()
    }

    /// The way to the controller, and the metadata log.
    pub fn controller(&self) -> &ControllerHandle {
        &self.controller
    }

    /// Waits until this broker must not go on although its disk is well, and says why.
    pub async fn wrong(&self) -> String {
        self.session.wrong().await
    }

    /// Waits until the data directory has failed, and other brokers can serve in place of this one: it is to stop.
    pub async fn disk_failed(&self) {
        self.session.disk_failed().await;
    }

    /// Whether a write to the data directory failed.
    pub fn has_failed(&self) -> bool {
        self.dir.has_failed()
    }
}

mod metadata;
mod recovery;
#[cfg(test)]
pub(crate) mod testing;

pub use recovery::{Leaderless, Other, RecoverError, Survey, recover_quorum};
