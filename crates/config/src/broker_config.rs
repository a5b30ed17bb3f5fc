//! The broker's own settings, typed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use chronik_security::AuthorizerRules;

use crate::authorizer;
use crate::error::{ConfigError, ListenerError, Warning};
use crate::groups_config::GroupsConfig;
use crate::initial_topics::InitialTopic;
use crate::inter_broker::{self, InterBrokerConfig};
use crate::layer::Origin;
use crate::listener::{self, HostPort, Listener};
use crate::protection::{self, Half};
use crate::quorum::{self, QuorumConfig};
use crate::sasl::{self, DelegationTokenConfig};
use crate::settings::Settings;

/// When an acknowledged batch is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushMode {
    /// Written and synced before it is acknowledged.
    Sync,
    /// Written to the page cache before it is acknowledged, as Kafka does; a crash of the machine can lose it.
    Async,
}

impl FlushMode {
    pub(crate) fn parse(text: &str) -> FlushMode {
        if text == "async" { FlushMode::Async } else { FlushMode::Sync }
    }
}

/// What a broker needs to know at start. One field per honoured key; the unit is the end of its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    /// `node.id`, or `broker.id` where only that is set. Else what a new data directory gets: 1, or -1 where other nodes are named, whose
    /// cluster gives it one.
    pub node_id: i32,
    /// Whether it is set, so that the data directory must have the same.
    pub is_node_id_set: bool,
    pub quorum: QuorumConfig,
    pub inter_broker: InterBrokerConfig,
    /// `broker.session.timeout.ms`
    pub broker_session_timeout_ms: u64,
    /// `broker.replacement.timeout.ms`; `None` = never (-1).
    pub broker_replacement_timeout_ms: Option<u64>,
    /// `broker.heartbeat.interval.ms`
    pub broker_heartbeat_interval_ms: u64,
    /// `initial.broker.registration.timeout.ms`
    pub initial_broker_registration_timeout_ms: u64,
    /// `broker.rack`
    pub rack: Option<String>,
    /// `listeners` with `advertised.listeners`; at least one that is not a controller's.
    pub listeners: Vec<Listener>,
    /// `http.listener`; `None` when it is set to nothing.
    pub http_listener: Option<HostPort>,
    /// `http.security.listener.name`: which of the listeners it is. That one authenticates.
    pub http_security_listener: Option<usize>,
    /// `None` = there are none.
    pub delegation_tokens: Option<DelegationTokenConfig>,
    /// `audit.topic.enable`, where there is an authorizer.
    pub has_audit_topic: bool,
    /// `authorizer.class.name` with `super.users` and `allow.everyone.if.no.acl.found`; `None` = there is none.
    pub authorizer: Option<AuthorizerRules>,
    /// `allow.insecure.listeners`
    pub insecure: bool,
    /// `log.dirs`, or `log.dir` where that is not set. Relative to the working directory.
    pub data_dir: PathBuf,
    /// `metadata.log.accept.end.offset`; `None` = metadata that lacks its end is refused (-1).
    pub accepted_metadata_end: Option<i64>,
    /// `log.dirs.min.free.bytes`; 0 = no mark.
    pub min_free_bytes: u64,
    /// Windows over which client quotas are taken: how many, and how long in seconds.
    pub quota_windows: (usize, i64),
    /// The same for the quota on changes of topics.
    pub controller_quota_windows: (usize, i64),
    /// Partitions, and committed offsets, that have metrics of their own.
    pub max_metric_partitions: usize,
    /// `log.max.open.files`
    pub max_open_files: usize,
    /// `flush.mode`, the default of topics.
    pub flush_mode: FlushMode,
    /// `socket.send.buffer.bytes`; `None` = the system's default (-1).
    pub socket_send_buffer_bytes: Option<u32>,
    /// `socket.receive.buffer.bytes`; `None` = the system's default (-1).
    pub socket_receive_buffer_bytes: Option<u32>,
    /// `socket.listen.backlog.size`
    pub socket_listen_backlog: u32,
    /// `socket.request.max.bytes`
    pub socket_request_max_bytes: u32,
    /// `max.connections`
    pub max_connections: usize,
    /// `max.connections.per.ip`; `None` where it is not set.
    pub max_connections_per_ip: Option<usize>,
    /// `max.connections.per.ip.overrides`
    pub max_connections_by_ip: BTreeMap<IpAddr, usize>,
    /// `max.connection.creation.rate`: new ones a second, from anywhere; `None` where it is not set.
    pub max_connection_creation_rate: Option<u32>,
    /// `connections.max.idle.ms`; `None` = never closed (-1).
    pub connections_max_idle_ms: Option<u64>,
    /// `queued.max.request.bytes`: bytes of requests being read or handled, over all connections; `None` = no limit (-1).
    pub queued_max_request_bytes: Option<u64>,
    /// `max.in.flight.requests.per.connection`
    pub max_in_flight_requests: usize,
    /// `batch.max.decompressed.bytes`
    pub batch_max_decompressed_bytes: u64,
    /// `fetch.max.bytes`
    pub fetch_max_bytes: u32,
    /// `replica.fetch.max.bytes`: of one partition.
    pub replica_fetch_max_bytes: i32,
    /// `replica.fetch.response.max.bytes`: of all.
    pub replica_fetch_response_max_bytes: i32,
    /// `replica.fetch.wait.max.ms`
    pub replica_fetch_wait_max_ms: i32,
    /// `follower.replication.throttled.rate`, in bytes a second; `i64::MAX` = no limit.
    pub follower_replication_throttled_rate: i64,
    /// `leader.replication.throttled.rate`, as that of followers.
    pub leader_replication_throttled_rate: i64,
    /// `leader.imbalance.check.interval.seconds`, in milliseconds; `None` where `auto.leader.rebalance.enable` is off.
    pub leader_balance_interval_ms: Option<u64>,
    /// `replica.lag.time.max.ms`
    pub replica_lag_time_max_ms: i64,
    /// `replica.selector.class`: whether a consumer that says where it is reads from a replica in its rack.
    pub reads_from_nearest_replica: bool,
    /// `metadata.read.quorum`
    pub metadata_read_quorum: bool,
    /// `max.incremental.fetch.session.cache.slots`
    pub max_fetch_sessions: usize,
    /// `max.request.partition.size.limit`: partitions in one DescribeTopicPartitions answer.
    pub max_request_partition_size_limit: usize,
    /// `min.insync.replicas`, the default of topics.
    pub min_insync_replicas: usize,
    /// `auto.create.topics.enable`
    pub auto_create_topics_enable: bool,
    /// `delete.topic.enable`
    pub delete_topic_enable: bool,
    /// `num.partitions`
    pub num_partitions: i32,
    /// `default.replication.factor`; `None` = as many as there are brokers for, which its default limits.
    pub default_replication_factor: Option<i16>,
    /// `log.check.interval.ms`
    pub log_check_interval_ms: u64,
    /// `log.cleaner.enable`
    pub log_cleaner_enable: bool,
    /// `log.cleaner.backoff.ms`
    pub log_cleaner_backoff_ms: u64,
    /// `log.cleaner.dedupe.buffer.size`
    pub log_cleaner_dedupe_buffer_bytes: u64,
    /// `log.flush.offset.checkpoint.interval.ms`
    pub log_flush_offset_checkpoint_interval_ms: u64,
    /// `log.retention.check.interval.ms`
    pub log_retention_check_interval_ms: u64,
    /// `producer.id.expiration.ms`
    pub producer_id_expiration_ms: i64,
    pub groups: GroupsConfig,
    /// Topics to make at start where they are missing (`KAFKA_CREATE_TOPICS`).
    pub initial_topics: Vec<InitialTopic>,
    /// The cluster id that a new data directory gets, and another must have (`CLUSTER_ID`); `None` = a random one.
    pub cluster_id: Option<String>,
}

/// The controller acts on it, and knows what is set while a broker runs.
const DRAIN: &str = "broker.drain";

impl BrokerConfig {
    /// Types the settings and checks them against each other. What is no setting is left out: topics to make, the cluster id.
    ///
    /// # Errors
    /// Listeners that are malformed, clash, are exposed without `allow.insecure.listeners`, or ask for a protocol that is
    /// not offered; an authorizer that is not known, or principals that are none; settings that ask for protection that is not there; `broker.drain` at the start; `node.id` against `broker.id`; not
    /// exactly one data directory.
    pub fn resolve(settings: &Settings) -> Result<BrokerConfig, ConfigError> {
        let listeners = listener::resolve(settings)?;
        protection::refuse(settings, &listeners)?;
        let http_listener = http_listener(settings)?;
        let insecure = settings.bool("allow.insecure.listeners");
        let http_security_listener = http_security_listener(settings, &listeners)?;
        let authorizer = authorizer::resolve(settings)?;
        if !insecure {
            let is_http_secured = http_security_listener.is_some_and(|index| listeners[index].tls.is_some());
            refuse_exposed(settings, &listeners, http_listener.as_ref().filter(|_| !is_http_secured))?;
            if let Some(Half { key, at, needs }) = protection::halves(settings, &listeners, authorizer.is_some()).pop()
            {
                return Err(ConfigError::HalfSecured { key, at, needs });
            }
        }
        if settings.bool(DRAIN) && settings.set_at(DRAIN).origin != Origin::BrokerDynamic {
            return Err(settings.invalid(DRAIN, "false: a broker is drained while it runs, by `chronik node drain`"));
        }
        let own_id = node_id(settings)?;
        let quorum = quorum::resolve(settings, own_id, &listeners)?;
        let inter_broker = inter_broker::resolve(settings, &listeners, !quorum.peers.is_empty())?;
        Ok(BrokerConfig {
            node_id: own_id.unwrap_or(if quorum.peers.is_empty() { settings.int("node.id") } else { -1 }),
            is_node_id_set: own_id.is_some(),
            quorum,
            inter_broker,
            broker_session_timeout_ms: count(settings, "broker.session.timeout.ms"),
            broker_replacement_timeout_ms: limit(settings, "broker.replacement.timeout.ms"),
            broker_heartbeat_interval_ms: count(settings, "broker.heartbeat.interval.ms"),
            initial_broker_registration_timeout_ms: count(settings, "initial.broker.registration.timeout.ms"),
            rack: settings.text("broker.rack").filter(|rack| !rack.is_empty()),
            listeners,
            http_listener,
            http_security_listener,
            delegation_tokens: sasl::delegation_tokens(settings),
            has_audit_topic: authorizer.is_some() && settings.bool("audit.topic.enable"),
            authorizer,
            insecure,
            data_dir: data_dir(settings)?,
            accepted_metadata_end: limit(settings, "metadata.log.accept.end.offset"),
            min_free_bytes: count(settings, "log.dirs.min.free.bytes"),
            quota_windows: windows(settings, "quota.window.num", "quota.window.size.seconds"),
            controller_quota_windows: windows(
                settings,
                "controller.quota.window.num",
                "controller.quota.window.size.seconds",
            ),
            max_metric_partitions: size(settings, "metrics.max.partitions"),
            max_open_files: size(settings, "log.max.open.files"),
            flush_mode: FlushMode::parse(&settings.text("flush.mode").unwrap_or_default()),
            socket_send_buffer_bytes: limit(settings, "socket.send.buffer.bytes"),
            socket_receive_buffer_bytes: limit(settings, "socket.receive.buffer.bytes"),
            socket_listen_backlog: small(settings, "socket.listen.backlog.size"),
            socket_request_max_bytes: small(settings, "socket.request.max.bytes"),
            max_connections: size(settings, "max.connections"),
            max_connections_per_ip: settings
                .setting("max.connections.per.ip")
                .map(|_| size(settings, "max.connections.per.ip")),
            max_connections_by_ip: max_connections_by_ip(settings)?,
            max_connection_creation_rate: settings
                .setting("max.connection.creation.rate")
                .map(|_| small(settings, "max.connection.creation.rate")),
            connections_max_idle_ms: limit(settings, "connections.max.idle.ms"),
            queued_max_request_bytes: limit(settings, "queued.max.request.bytes"),
            max_in_flight_requests: size(settings, "max.in.flight.requests.per.connection"),
            batch_max_decompressed_bytes: count(settings, "batch.max.decompressed.bytes"),
            fetch_max_bytes: small(settings, "fetch.max.bytes"),
            replica_fetch_max_bytes: settings.int("replica.fetch.max.bytes"),
            replica_fetch_response_max_bytes: settings.int("replica.fetch.response.max.bytes"),
            replica_fetch_wait_max_ms: settings.int("replica.fetch.wait.max.ms").max(0),
            follower_replication_throttled_rate: settings.long("follower.replication.throttled.rate"),
            leader_replication_throttled_rate: settings.long("leader.replication.throttled.rate"),
            leader_balance_interval_ms: settings
                .bool("auto.leader.rebalance.enable")
                .then(|| count(settings, "leader.imbalance.check.interval.seconds") * 1_000),
            replica_lag_time_max_ms: settings.long("replica.lag.time.max.ms").max(1),
            reads_from_nearest_replica: reads_from_nearest_replica(settings)?,
            metadata_read_quorum: settings.bool("metadata.read.quorum"),
            max_fetch_sessions: size(settings, "max.incremental.fetch.session.cache.slots"),
            max_request_partition_size_limit: size(settings, "max.request.partition.size.limit"),
            min_insync_replicas: size(settings, "min.insync.replicas"),
            auto_create_topics_enable: settings.bool("auto.create.topics.enable"),
            delete_topic_enable: settings.bool("delete.topic.enable"),
            num_partitions: settings.int("num.partitions"),
            default_replication_factor: settings
                .setting("default.replication.factor")
                .map(|_| narrow(settings, "default.replication.factor")),
            log_cleaner_enable: settings.bool("log.cleaner.enable"),
            log_check_interval_ms: count(settings, "log.check.interval.ms"),
            log_cleaner_backoff_ms: count(settings, "log.cleaner.backoff.ms"),
            log_cleaner_dedupe_buffer_bytes: count(settings, "log.cleaner.dedupe.buffer.size"),
            log_flush_offset_checkpoint_interval_ms: count(settings, "log.flush.offset.checkpoint.interval.ms"),
            log_retention_check_interval_ms: count(settings, "log.retention.check.interval.ms"),
            producer_id_expiration_ms: settings.long("producer.id.expiration.ms"),
            groups: GroupsConfig::resolve(settings)?,
            initial_topics: Vec::new(),
            cluster_id: None,
        })
    }
}

impl BrokerConfig {
    /// Whether clients have other listeners than this one, by which the nodes reach each other.
    pub fn is_for_nodes_alone(&self, listener: usize) -> bool {
        let others = || self.listeners.iter().filter(|listener| !listener.controller).count() > 1;
        self.listeners.get(listener).is_some_and(|listener| listener.controller)
            || self.inter_broker.brokers.index == listener && others()
    }

    /// What was set and means nothing with all other settings as they are.
    pub fn unheeded(&self, settings: &Settings) -> Vec<Warning> {
        let halves = protection::halves(settings, &self.listeners, self.authorizer.is_some());
        halves.into_iter().map(|Half { key, at, .. }| Warning::NotHonoured { key, at }).collect()
    }
}

fn max_connections_by_ip(settings: &Settings) -> Result<BTreeMap<IpAddr, usize>, ConfigError> {
    const KEY: &str = "max.connections.per.ip.overrides";
    let text = settings.text(KEY).unwrap_or_default();
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let limit = |part: &str| {
        let (address, limit) = part.rsplit_once(':')?;
        Some((address.trim_matches(['[', ']']).parse().ok()?, limit.trim().parse().ok()?))
    };
    parts
        .map(limit)
        .collect::<Option<_>>()
        .ok_or_else(|| settings.invalid(KEY, "ADDRESS:NUMBER pairs, separated by commas"))
}

/// By the names of Kafka's classes. Those of others cannot be loaded.
fn reads_from_nearest_replica(settings: &Settings) -> Result<bool, ConfigError> {
    const KEY: &str = "replica.selector.class";
    match settings.text(KEY).as_deref().map(str::trim) {
        None | Some("" | "org.apache.kafka.common.replica.LeaderSelector") => Ok(false),
        Some("org.apache.kafka.common.replica.RackAwareReplicaSelector") => Ok(true),
        Some(_) => Err(settings
            .invalid(KEY, "org.apache.kafka.common.replica.RackAwareReplicaSelector, or nothing to read from leaders")),
    }
}

/// Below 0 means "none" for a limit.
fn limit<T: TryFrom<i64>>(settings: &Settings, key: &'static str) -> Option<T> {
    let value = settings.long(key);
    if value < 0 { None } else { T::try_from(value).ok() }
}

pub(crate) fn count(settings: &Settings, key: &'static str) -> u64 {
    u64::try_from(settings.long(key)).expect("the row's validator excludes negative values (tested)")
}

fn windows(settings: &Settings, count: &'static str, seconds: &'static str) -> (usize, i64) {
    (size(settings, count), i64::from(settings.int(seconds)))
}

pub(crate) fn size(settings: &Settings, key: &'static str) -> usize {
    usize::try_from(settings.int(key)).expect("the row's validator excludes negative values (tested)")
}

fn small(settings: &Settings, key: &'static str) -> u32 {
    u32::try_from(settings.int(key)).expect("the row's validator excludes negative values (tested)")
}

fn narrow(settings: &Settings, key: &'static str) -> i16 {
    i16::try_from(settings.int(key)).expect("the row's validator ends at the largest short (tested)")
}

fn refuse_exposed(settings: &Settings, listeners: &[Listener], http: Option<&HostPort>) -> Result<(), ConfigError> {
    for listener in listeners {
        listener.refuse_exposed(settings)?;
    }
    if let Some(address) = http.filter(|address| !address.is_loopback()) {
        let at = settings.set_at("http.listener").into();
        return Err(ListenerError::ExposedHttp { address: address.to_string(), at }.into());
    }
    Ok(())
}

fn http_security_listener(settings: &Settings, listeners: &[Listener]) -> Result<Option<usize>, ConfigError> {
    const KEY: &str = "http.security.listener.name";
    let Some(name) = settings.text(KEY).filter(|name| !name.is_empty()) else { return Ok(None) };
    let found = listeners.iter().position(|own| own.name.eq_ignore_ascii_case(&name) && own.authenticates());
    found.map(Some).ok_or_else(|| settings.invalid(KEY, "a listener with SASL, or with ssl.client.auth=required"))
}

fn http_listener(settings: &Settings) -> Result<Option<HostPort>, ConfigError> {
    let text = settings.text("http.listener").unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    let malformed = || settings.invalid("http.listener", "host:port, or nothing to serve no HTTP");
    HostPort::parse(&text).map(Some).ok_or_else(malformed)
}

fn node_id(settings: &Settings) -> Result<Option<i32>, ConfigError> {
    let (node, broker) = (settings.setting("node.id"), settings.setting("broker.id"));
    let broker_id = settings.int("broker.id");
    match (node, broker) {
        (Some(node), Some(broker)) if broker_id >= 0 && node.value != broker.value => Err(ConfigError::Contradiction {
            key: "node.id".to_owned(),
            value: node.text.clone(),
            at: node.at.clone().into(),
            other: "broker.id".to_owned(),
            other_value: broker.text.clone(),
            other_at: broker.at.clone().into(),
        }),
        (None, Some(_)) if broker_id >= 0 => Ok(Some(broker_id)),
        (None, _) => Ok(None),
        (Some(_), _) => Ok(Some(settings.int("node.id"))),
    }
}

/// `log.dirs`, or `log.dir` where that is not set. Relative to the working directory.
///
/// # Errors
/// It is not exactly one.
pub fn data_dir(settings: &Settings) -> Result<PathBuf, ConfigError> {
    let (key, dirs) = match settings.list("log.dirs") {
        Some(dirs) => ("log.dirs", dirs),
        None => ("log.dir", settings.list("log.dir").unwrap_or_default()),
    };
    match dirs.as_slice() {
        [dir] => Ok(PathBuf::from(dir)),
        _ => Err(settings.invalid(key, "exactly one directory")),
    }
}
