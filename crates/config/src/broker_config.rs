//! The typed broker configuration, and the validation that involves more than one setting.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use chronik_security::AuthorizerRules;

use crate::authorizer;
use crate::error::{ConfigError, Problems, Warning};
use crate::groups_config::GroupsConfig;
use crate::host_port::HostPort;
use crate::initial_topics::InitialTopic;
use crate::inter_broker::{self, InterBrokerConfig};
use crate::layer::{ConfigOrigin, Layer};
use crate::listener::{self, Listener};
use crate::quorum::{self, QuorumConfig};
use crate::roles::Roles;
use crate::sasl::{self, DelegationTokenConfig};
use crate::security_checks::{self, IncompleteSetting};
use crate::settings::Settings;

/// The `flush.mode` setting: whether a batch is flushed to disk before the broker acknowledges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushMode {
    /// The broker fsyncs a batch before acknowledging it.
    Sync,
    /// The broker acknowledges a batch once it is in the page cache, as Kafka does. A machine crash can lose the batch.
    Async,
}

impl FlushMode {
    pub(crate) fn parse(text: &str) -> FlushMode {
        if text == "async" { FlushMode::Async } else { FlushMode::Sync }
    }
}

/// The validated, typed configuration of a broker. A field's name ends with its unit, if it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    /// `node.id`, or `broker.id` if only that is set. If neither is set, this is the ID to use for a new data
    /// directory: 1 for a standalone node, or -1 for a node with configured peers, whose ID the cluster assigns.
    pub node_id: i32,
    /// Whether the node ID was configured explicitly. If so, it must match the ID stored in the data directory.
    pub is_node_id_set: bool,
    /// `process.roles`
    pub roles: Roles,
    /// Addresses of the metadata quorum's nodes.
    pub quorum: QuorumConfig,
    /// Listeners and credentials for connections between nodes.
    pub inter_broker: InterBrokerConfig,
    /// `num.worker.threads`, `num.sync.threads`, `num.replication.threads` and `num.background.threads`. `None` selects
    /// a size that suits the machine.
    pub thread_counts: [Option<usize>; 4],
    /// `broker.session.timeout.ms`
    pub broker_session_timeout_ms: u64,
    /// `broker.replacement.timeout.ms`. `None` (-1) means that an offline broker's replicas are never reassigned.
    pub broker_replacement_timeout_ms: Option<u64>,
    /// `broker.heartbeat.interval.ms`
    pub broker_heartbeat_interval_ms: u64,
    /// `initial.broker.registration.timeout.ms`
    pub initial_broker_registration_timeout_ms: u64,
    /// `broker.rack`
    pub rack: Option<String>,
    /// `listeners`, combined with `advertised.listeners`. There is at least one.
    pub listeners: Vec<Listener>,
    /// `http.listener`, or `None` if the HTTP server is disabled.
    pub http_listener: Option<HostPort>,
    /// The last port that the HTTP server tries if the port in `http_listener` is in use.
    pub http_last_port: u16,
    /// `http.api.enable`
    pub is_http_api_enabled: bool,
    /// `http.allowed.hosts`
    pub http_allowed_hosts: Vec<String>,
    /// Index into `listeners` of the listener named by `http.security.listener.name`. That listener always requires
    /// authentication.
    pub http_security_listener: Option<usize>,
    /// Delegation token settings, or `None` if delegation tokens are disabled.
    pub delegation_tokens: Option<DelegationTokenConfig>,
    /// Whether audit events are written to the audit topic. Requires `audit.topic.enable`, an authorizer and the
    /// broker role.
    pub has_audit_topic: bool,
    /// Rules from `super.users` and `allow.everyone.if.no.acl.found`, or `None` if `authorizer.class.name` is empty.
    pub authorizer: Option<AuthorizerRules>,
    /// `allow.insecure.listeners`: whether insecure configurations, such as a non-loopback listener without
    /// authentication, are allowed.
    pub insecure: bool,
    /// `log.dirs`, or `log.dir` if `log.dirs` is not set. A relative path starts at the working directory.
    pub data_dir: PathBuf,
    /// `metadata.log.accept.end.offset`: lets the broker start from a metadata log that has lost flushed records, if
    /// the log now ends at this offset. With `None` (-1), the broker refuses to start from such a log.
    pub accepted_metadata_end: Option<i64>,
    /// `log.dirs.min.free.bytes`. 0 disables the free space check.
    pub min_free_bytes: u64,
    /// `log.dirs.reserved.bytes`. 0 disables the reserve.
    pub reserved_bytes: u64,
    /// `log.dirs.slow.sync.ms`. 0 disables the check for a slow disk.
    pub slow_sync_ms: u64,
    /// Number of sample windows for client quotas, and the length of each window in seconds.
    pub quota_windows: (usize, i64),
    /// Number of sample windows for the controller mutation quota (KIP-599), and the length of each window in seconds.
    pub controller_quota_windows: (usize, i64),
    /// `metrics.max.partitions`: the maximum number of partitions that get their own metrics. The same limit applies
    /// separately to committed offsets.
    pub max_metric_partitions: usize,
    /// `log.max.open.files`: the maximum number of segment files that the broker keeps open.
    pub max_open_files: usize,
    /// `flush.mode`: whether batches are fsynced before they are acknowledged. Topics can override this.
    pub flush_mode: FlushMode,
    /// `socket.send.buffer.bytes`. `None` (-1) selects the operating system's default.
    pub socket_send_buffer_bytes: Option<u32>,
    /// `socket.receive.buffer.bytes`. `None` (-1) selects the operating system's default.
    pub socket_receive_buffer_bytes: Option<u32>,
    /// `socket.listen.backlog.size`
    pub socket_listen_backlog: u32,
    /// `socket.request.max.bytes`
    pub socket_request_max_bytes: u32,
    /// `max.connections`
    pub max_connections: usize,
    /// `max.connections.per.ip`, or `None` if it is not set.
    pub max_connections_per_ip: Option<usize>,
    /// `max.connections.per.ip.overrides`
    pub max_connections_by_ip: BTreeMap<IpAddr, usize>,
    /// `max.connection.creation.rate`, in new connections per second for the whole broker, or `None` if it is not set.
    pub max_connection_creation_rate: Option<u32>,
    /// `connections.max.idle.ms`. `None` (-1) means that idle connections are never closed.
    pub connections_max_idle_ms: Option<u64>,
    /// `queued.max.request.bytes`: the limit on the total size of requests being read or processed on all connections.
    /// `None` (-1) means no limit.
    pub queued_max_request_bytes: Option<u64>,
    /// `max.in.flight.requests.per.connection`
    pub max_in_flight_requests: usize,
    /// `batch.max.decompressed.bytes`: the maximum size of a record batch after decompression.
    pub batch_max_decompressed_bytes: u64,
    /// `fetch.max.bytes`
    pub fetch_max_bytes: u32,
    /// `replica.fetch.max.bytes`: the size limit per partition in a follower's fetch.
    pub replica_fetch_max_bytes: i32,
    /// `replica.fetch.response.max.bytes`: the size limit for all partitions in a follower's fetch.
    pub replica_fetch_response_max_bytes: i32,
    /// `replica.fetch.wait.max.ms`
    pub replica_fetch_wait_max_ms: i32,
    /// `follower.replication.throttled.rate`, in bytes per second. `i64::MAX` means no limit.
    pub follower_replication_throttled_rate: i64,
    /// `leader.replication.throttled.rate`, in bytes per second. `i64::MAX` means no limit.
    pub leader_replication_throttled_rate: i64,
    /// `leader.imbalance.check.interval.seconds`, converted to milliseconds, or `None` if
    /// `auto.leader.rebalance.enable` is false.
    pub leader_balance_interval_ms: Option<u64>,
    /// `unclean.leader.election.enable`
    pub unclean_leader_election_enable: bool,
    /// `unclean.recovery.timeout.ms`. `None` (-1) means that an election waits for offline replicas indefinitely.
    pub unclean_recovery_timeout_ms: Option<u64>,
    /// `metadata.log.max.record.bytes.between.snapshots`
    pub metadata_snapshot_bytes: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`, which is at least 1.
    pub high_watermark_checkpoint_interval_ms: u64,
    /// `replica.lag.time.max.ms`
    pub replica_lag_time_max_ms: i64,
    /// Whether `replica.selector.class` lets a consumer that sets `client.rack` fetch from a replica in its rack
    /// (KIP-392).
    pub reads_from_nearest_replica: bool,
    /// `metadata.read.quorum`: whether metadata reads are made linearizable by a round trip to a majority of voters.
    pub metadata_read_quorum: bool,
    /// `max.incremental.fetch.session.cache.slots`
    pub max_fetch_sessions: usize,
    /// `max.request.partition.size.limit`: the maximum number of partitions in a DescribeTopicPartitions response.
    pub max_request_partition_size_limit: usize,
    /// `min.insync.replicas`, the default for topics that do not override it, or `None` if it is not set.
    pub min_insync_replicas: Option<usize>,
    /// `auto.create.topics.enable`
    pub auto_create_topics_enable: bool,
    /// `delete.topic.enable`
    pub delete_topic_enable: bool,
    /// `num.partitions`
    pub num_partitions: i32,
    /// `default.replication.factor`, or `None` if it is not set. A new topic then gets one replica per available
    /// broker, up to 3.
    pub default_replication_factor: Option<i16>,
    /// `log.check.interval.ms`: the time between background scans of the partition logs for corruption.
    pub log_check_interval_ms: u64,
    /// `log.cleaner.enable`
    pub log_cleaner_enable: bool,
    /// `log.cleaner.backoff.ms`
    pub log_cleaner_backoff_ms: u64,
    /// `log.cleaner.io.max.bytes.per.second`, or `None` if there is no limit. It is at least 1.
    pub log_cleaner_max_bytes_per_second: Option<u64>,
    /// `log.cleaner.dedupe.buffer.size`
    pub log_cleaner_dedupe_buffer_bytes: u64,
    /// `log.flush.offset.checkpoint.interval.ms`
    pub log_flush_offset_checkpoint_interval_ms: u64,
    /// `log.retention.check.interval.ms`
    pub log_retention_check_interval_ms: u64,
    /// `producer.id.expiration.ms`
    pub producer_id_expiration_ms: i64,
    /// `producer.id.min.idle.ms`
    pub producer_id_min_idle_ms: i64,
    /// `producer.state.max.bytes.per.principal`
    pub producer_budget_bytes: u64,
    /// `transaction.max.timeout.ms`
    pub transaction_max_timeout_ms: i32,
    /// `transaction.state.max.bytes.per.principal`
    pub transaction_budget_bytes: u64,
    /// `transactional.id.expiration.ms`
    pub transactional_id_expiration_ms: i64,
    /// `transactional.id.max.count`
    pub max_transactional_ids: u64,
    /// `transactional.id.max.count.per.principal`
    pub max_transactional_ids_per_principal: u64,
    /// Group coordinator settings.
    pub groups: GroupsConfig,
    /// Topics to create at startup if they do not exist (`KAFKA_CREATE_TOPICS`).
    pub initial_topics: Vec<InitialTopic>,
    /// `metadata.feature.level.max`: the highest feature level that the node claims to support. `None` selects the
    /// highest level of this version.
    pub supported_feature_level: Option<u32>,
    /// The memory limit in bytes of the process's control group, if it has one. It is not a setting.
    pub memory_limit_bytes: Option<u64>,
    /// The lower of that limit and the machine's memory, in bytes, if either is known.
    pub usable_memory_bytes: Option<u64>,
    /// The cluster ID from `CLUSTER_ID`. A new data directory is formatted with this ID, and an existing one must match
    /// it. If `None`, a new cluster gets a random ID.
    pub cluster_id: Option<String>,
}

/// The setting that drains a broker: it gets no new partitions, and its leadership moves to other brokers. It must be
/// set dynamically, because the controller acts on it and sees only dynamic settings.
const DRAIN_KEY: &str = "broker.drain";

impl BrokerConfig {
    /// Combines [`Settings::parse`] and [`BrokerConfig::resolve`], and returns all warnings.
    ///
    /// # Errors
    ///
    /// Returns the errors of both steps together.
    pub fn load(layers: &[Layer]) -> Result<(Settings, BrokerConfig, Vec<Warning>), ConfigError> {
        let mut problems = Problems::default();
        let (settings, mut warnings) = Settings::parse_valid(layers, &mut problems);
        let config = BrokerConfig::build(&settings, &mut problems);
        let config = problems.finish(config)?;
        warnings.extend(config.security_warnings(&settings));
        Ok((settings, config, warnings))
    }

    /// Converts `settings` to typed values and checks that they are consistent with each other.
    ///
    /// Leaves `initial_topics` and `cluster_id` empty, because they are not settings. The caller fills them in.
    ///
    /// # Errors
    ///
    /// Returns an error if:
    ///
    /// - a listener is malformed, conflicts with another listener, or has invalid TLS or SASL settings;
    /// - a security setting is unsupported, or no listener uses it;
    /// - a listener is exposed or security is only partly configured, and `allow.insecure.listeners` is false;
    /// - a value is invalid, such as an unknown authorizer class, a malformed principal or several data directories;
    /// - `broker.drain` is true in the static configuration;
    /// - `zookeeper.connect` is set, and no setting lists the other nodes;
    /// - two settings conflict, such as `node.id` and `broker.id`.
    pub fn resolve(settings: &Settings) -> Result<BrokerConfig, ConfigError> {
        let mut problems = Problems::default();
        let config = BrokerConfig::build(settings, &mut problems);
        problems.finish(config)
    }

    /// Runs every check whose inputs are valid. The result may be used only if `problems` stays empty.
    fn build(settings: &Settings, problems: &mut Problems) -> Option<BrokerConfig> {
        let roles = Roles::resolve(settings);
        let listeners = problems.check(listener::resolve(settings, roles));
        let configured_id = problems.check(node_id(settings)).flatten();
        let (http_listener, http_last_port) = problems.check(http_listener(settings)).flatten().unzip();
        let authorizer = problems.check(authorizer::resolve(settings));
        let data_dir = problems.check(data_dir(settings));
        let max_connections_by_ip = problems.check(max_connections_by_ip(settings));
        let reads_from_nearest_replica = problems.check(reads_from_nearest_replica(settings));
        let groups = problems.check(GroupsConfig::resolve(settings));
        if settings.bool(DRAIN_KEY) && settings.location(DRAIN_KEY).origin != ConfigOrigin::BrokerDynamic {
            problems.add(settings.invalid_value(
                DRAIN_KEY,
                "false in the static configuration; use `chronik node drain` to drain a running broker",
            ));
        }

        let listeners = listeners?;
        let quorum = problems.check(quorum::resolve(settings, configured_id, &listeners));
        let has_peers = quorum.as_ref().is_none_or(|quorum| !quorum.peers.is_empty());
        let inter_broker = inter_broker::resolve(settings, &listeners, roles, has_peers);
        let used_listeners =
            inter_broker.as_ref().map_or_else(|_| listeners.clone(), |used| used.with_remote_listener(&listeners));
        problems.check(security_checks::reject_unsupported(settings, &used_listeners, roles));
        let insecure = settings.bool("allow.insecure.listeners");
        let http_security_listener = problems.check(http_security_listener(settings, &listeners)).flatten();
        if !insecure {
            let is_http_secured = http_security_listener.is_some_and(|index| listeners[index].tls.is_some());
            let open_http = http_listener.as_ref().filter(|_| !is_http_secured);
            check_exposure(settings, &listeners, open_http, problems);
            let has_authorizer = authorizer.as_ref().is_none_or(Option::is_some);
            for IncompleteSetting { key, at, needs } in
                security_checks::find_incomplete(settings, &used_listeners, roles, has_authorizer)
            {
                problems.add(ConfigError(format!(
                    "security setting {key} ({at}) has no effect without {needs}; add the missing configuration, \
                     remove {key}, or override this check with --insecure (allow.insecure.listeners=true)"
                )));
            }
        }
        let inter_broker = problems.check(inter_broker)?;
        problems.check(quorum::reject_zookeeper(settings, &inter_broker.controllers.config));
        problems.check(roles.check_has_controllers(settings, has_peers));

        let quorum = quorum?;
        let authorizer = authorizer?;
        Some(BrokerConfig {
            node_id: configured_id.unwrap_or(if quorum.peers.is_empty() { settings.int("node.id") } else { -1 }),
            is_node_id_set: configured_id.is_some(),
            roles,
            quorum,
            inter_broker,
            thread_counts: [
                "num.worker.threads",
                "num.sync.threads",
                "num.replication.threads",
                "num.background.threads",
            ]
            .map(|key| Some(settings.number::<usize>(key)).filter(|count| *count > 0)),
            broker_session_timeout_ms: settings.number("broker.session.timeout.ms"),
            broker_replacement_timeout_ms: optional_limit(settings, "broker.replacement.timeout.ms"),
            broker_heartbeat_interval_ms: settings.number("broker.heartbeat.interval.ms"),
            initial_broker_registration_timeout_ms: settings.number("initial.broker.registration.timeout.ms"),
            rack: settings.text("broker.rack").filter(|rack| !rack.is_empty()),
            listeners,
            http_listener,
            http_last_port: http_last_port.unwrap_or(0),
            is_http_api_enabled: settings.bool("http.api.enable"),
            http_allowed_hosts: settings.list("http.allowed.hosts").unwrap_or_default(),
            http_security_listener,
            delegation_tokens: sasl::delegation_tokens(settings),
            has_audit_topic: authorizer.is_some()
                && settings.bool("audit.topic.enable")
                && roles != Roles::ControllerOnly,
            authorizer,
            insecure,
            data_dir: data_dir?,
            accepted_metadata_end: optional_limit(settings, "metadata.log.accept.end.offset"),
            min_free_bytes: settings.number("log.dirs.min.free.bytes"),
            reserved_bytes: settings.number("log.dirs.reserved.bytes"),
            slow_sync_ms: settings.number("log.dirs.slow.sync.ms"),
            quota_windows: quota_windows(settings, "quota.window.num", "quota.window.size.seconds"),
            controller_quota_windows: quota_windows(
                settings,
                "controller.quota.window.num",
                "controller.quota.window.size.seconds",
            ),
            max_metric_partitions: settings.number("metrics.max.partitions"),
            max_open_files: settings.number("log.max.open.files"),
            flush_mode: FlushMode::parse(&settings.text("flush.mode").unwrap_or_default()),
            socket_send_buffer_bytes: optional_limit(settings, "socket.send.buffer.bytes"),
            socket_receive_buffer_bytes: optional_limit(settings, "socket.receive.buffer.bytes"),
            socket_listen_backlog: settings.number("socket.listen.backlog.size"),
            socket_request_max_bytes: settings.number("socket.request.max.bytes"),
            max_connections: settings.number("max.connections"),
            max_connections_per_ip: settings.number_if_set("max.connections.per.ip"),
            max_connections_by_ip: max_connections_by_ip?,
            max_connection_creation_rate: settings.number_if_set("max.connection.creation.rate"),
            connections_max_idle_ms: optional_limit(settings, "connections.max.idle.ms"),
            queued_max_request_bytes: optional_limit(settings, "queued.max.request.bytes"),
            max_in_flight_requests: settings.number("max.in.flight.requests.per.connection"),
            batch_max_decompressed_bytes: settings.number("batch.max.decompressed.bytes"),
            fetch_max_bytes: settings.number("fetch.max.bytes"),
            replica_fetch_max_bytes: settings.int("replica.fetch.max.bytes"),
            replica_fetch_response_max_bytes: settings.int("replica.fetch.response.max.bytes"),
            replica_fetch_wait_max_ms: settings.int("replica.fetch.wait.max.ms").max(0),
            follower_replication_throttled_rate: settings.long("follower.replication.throttled.rate"),
            leader_replication_throttled_rate: settings.long("leader.replication.throttled.rate"),
            unclean_leader_election_enable: settings.bool("unclean.leader.election.enable"),
            unclean_recovery_timeout_ms: optional_limit(settings, "unclean.recovery.timeout.ms"),
            metadata_snapshot_bytes: settings.number("metadata.log.max.record.bytes.between.snapshots"),
            leader_balance_interval_ms: settings
                .bool("auto.leader.rebalance.enable")
                .then(|| settings.number::<u64>("leader.imbalance.check.interval.seconds") * 1_000),
            high_watermark_checkpoint_interval_ms: settings
                .long("replica.high.watermark.checkpoint.interval.ms")
                .max(1)
                .unsigned_abs(),
            replica_lag_time_max_ms: settings.long("replica.lag.time.max.ms").max(1),
            reads_from_nearest_replica: reads_from_nearest_replica?,
            metadata_read_quorum: settings.bool("metadata.read.quorum"),
            max_fetch_sessions: settings.number("max.incremental.fetch.session.cache.slots"),
            max_request_partition_size_limit: settings.number("max.request.partition.size.limit"),
            min_insync_replicas: settings.number_if_set("min.insync.replicas"),
            auto_create_topics_enable: settings.bool("auto.create.topics.enable"),
            delete_topic_enable: settings.bool("delete.topic.enable"),
            num_partitions: settings.int("num.partitions"),
            default_replication_factor: settings.number_if_set("default.replication.factor"),
            log_cleaner_enable: settings.bool("log.cleaner.enable"),
            log_check_interval_ms: settings.number("log.check.interval.ms"),
            log_cleaner_backoff_ms: settings.number("log.cleaner.backoff.ms"),
            log_cleaner_max_bytes_per_second: Some(settings.double("log.cleaner.io.max.bytes.per.second") as u64)
                .filter(|limit| (1..u64::MAX).contains(limit)),
            log_cleaner_dedupe_buffer_bytes: settings.number("log.cleaner.dedupe.buffer.size"),
            log_flush_offset_checkpoint_interval_ms: settings.number("log.flush.offset.checkpoint.interval.ms"),
            log_retention_check_interval_ms: settings.number("log.retention.check.interval.ms"),
            producer_budget_bytes: settings.number("producer.state.max.bytes.per.principal"),
            producer_id_min_idle_ms: settings.long("producer.id.min.idle.ms"),
            producer_id_expiration_ms: settings.long("producer.id.expiration.ms"),
            transaction_max_timeout_ms: settings.int("transaction.max.timeout.ms"),
            transaction_budget_bytes: settings.number("transaction.state.max.bytes.per.principal"),
            transactional_id_expiration_ms: settings.int("transactional.id.expiration.ms").into(),
            max_transactional_ids: settings.number("transactional.id.max.count"),
            max_transactional_ids_per_principal: settings.number("transactional.id.max.count.per.principal"),
            groups: groups?,
            initial_topics: Vec::new(),
            supported_feature_level: settings.number_if_set("metadata.feature.level.max"),
            memory_limit_bytes: None,
            usable_memory_bytes: None,
            cluster_id: None,
        })
    }

    /// Returns whether the listener at index `listener` is meant only for traffic between nodes. This is true for a
    /// controller listener, and for the inter-broker listener if clients have another listener.
    pub fn is_internal_listener(&self, listener: usize) -> bool {
        let has_client_listener = || self.listeners.iter().filter(|listener| !listener.controller).count() > 1;
        self.listeners.get(listener).is_some_and(|listener| listener.controller)
            || self.inter_broker.brokers.index == Some(listener) && has_client_listener()
    }

    /// Returns the index of the listener whose users apply to the HTTP API. Unless `http.security.listener.name` is
    /// set, this is a listener for clients, and one that authenticates them if there is any.
    pub fn http_api_listener(&self) -> usize {
        let preference = |index: &usize| {
            let listener = &self.listeners[*index];
            let is_open = !listener.authenticates();
            let is_internal = self.is_internal_listener(*index);
            // The API serves remote clients of a TLS listener only over HTTPS, which needs authentication.
            (listener.controller, is_open, is_open && listener.tls.is_some(), is_internal, listener.sasl.is_none())
        };
        self.http_security_listener.or_else(|| (0..self.listeners.len()).min_by_key(preference)).unwrap_or(0)
    }

    /// Returns a warning for each security setting that has no effect because a setting that it depends on is missing.
    pub fn security_warnings(&self, settings: &Settings) -> Vec<Warning> {
        let listeners = self.inter_broker.with_remote_listener(&self.listeners);
        let incomplete = security_checks::find_incomplete(settings, &listeners, self.roles, self.authorizer.is_some());
        incomplete.into_iter().map(|IncompleteSetting { key, at, .. }| Warning::NoEffect { key, at }).collect()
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
    parts.map(limit).collect::<Option<_>>().ok_or_else(|| {
        settings.invalid_value(
            KEY,
            "ADDRESS:NUMBER pairs, separated by commas, each with an IP address and its connection limit",
        )
    })
}

/// Returns whether `replica.selector.class` names Kafka's rack-aware selector. Rejects custom selectors, because
/// Chronik cannot load Java classes.
fn reads_from_nearest_replica(settings: &Settings) -> Result<bool, ConfigError> {
    const KEY: &str = "replica.selector.class";
    match settings.text(KEY).as_deref().map(str::trim) {
        None | Some("" | "org.apache.kafka.common.replica.LeaderSelector") => Ok(false),
        Some("org.apache.kafka.common.replica.RackAwareReplicaSelector") => Ok(true),
        Some(_) => Err(settings.invalid_value(
            KEY,
            "org.apache.kafka.common.replica.RackAwareReplicaSelector, or an empty value to fetch from the leader",
        )),
    }
}

/// Returns the value of `key`, or `None` if it is negative (no limit) or does not fit in `T`.
fn optional_limit<T: TryFrom<i64>>(settings: &Settings, key: &'static str) -> Option<T> {
    let value = settings.long(key);
    if value < 0 { None } else { T::try_from(value).ok() }
}

fn quota_windows(settings: &Settings, count_key: &'static str, seconds_key: &'static str) -> (usize, i64) {
    (settings.number(count_key), i64::from(settings.int(seconds_key)))
}

fn check_exposure(settings: &Settings, listeners: &[Listener], http: Option<&HostPort>, problems: &mut Problems) {
    for listener in listeners {
        problems.check(listener.reject_if_exposed(settings));
    }
    if let Some(address) = http.filter(|address| !address.is_loopback()) {
        let at = settings.location("http.listener");
        problems.add(ConfigError(format!(
            "http.listener would expose {address} to the network without both TLS and authentication ({at}); use a \
             loopback address, set http.security.listener.name to a listener that has both, or override this check \
             with --insecure (allow.insecure.listeners=true)"
        )));
    }
}

fn http_security_listener(settings: &Settings, listeners: &[Listener]) -> Result<Option<usize>, ConfigError> {
    const KEY: &str = "http.security.listener.name";
    let Some(name) = settings.text(KEY).filter(|name| !name.is_empty()) else { return Ok(None) };
    let index =
        listeners.iter().position(|listener| listener.name.eq_ignore_ascii_case(&name) && listener.authenticates());
    index
        .map(Some)
        .ok_or_else(|| settings.invalid_value(KEY, "the name of a listener that uses SASL or ssl.client.auth=required"))
}

/// Returns the first address that the HTTP server tries, and the last port.
fn http_listener(settings: &Settings) -> Result<Option<(HostPort, u16)>, ConfigError> {
    let text = settings.text("http.listener").unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    let (first, last) = match text.trim().rsplit_once('-').map(|(first, last)| (first, last.parse::<u16>())) {
        Some((first, Ok(last))) => (first, Some(last)),
        _ => (&*text, None),
    };
    let range = HostPort::parse(first).map(|first| (last.unwrap_or(first.port), first));
    match range.filter(|(last, first)| first.port <= *last) {
        Some((last, first)) => Ok(Some((first, last))),
        None => Err(settings.invalid_value(
            "http.listener",
            "host:port, host:first-last, or an empty value to disable the HTTP server",
        )),
    }
}

fn node_id(settings: &Settings) -> Result<Option<i32>, ConfigError> {
    let node = settings.setting("node.id");
    let broker = settings.setting("broker.id");
    let broker_id = settings.int("broker.id");
    match (node, broker) {
        (Some(node), Some(broker)) if broker_id >= 0 && node.value != broker.value => {
            Err(settings.conflict("node.id", "broker.id"))
        }
        (None, Some(_)) if broker_id >= 0 => Ok(Some(broker_id)),
        (None, _) => Ok(None),
        (Some(_), _) => Ok(Some(settings.int("node.id"))),
    }
}

/// Returns the data directory: `log.dirs`, or `log.dir` if `log.dirs` is not set. A relative path starts at the working
/// directory.
///
/// # Errors
///
/// Returns an error unless the setting lists exactly one directory.
pub fn data_dir(settings: &Settings) -> Result<PathBuf, ConfigError> {
    let (key, dirs) = match settings.list("log.dirs") {
        Some(dirs) => ("log.dirs", dirs),
        None => ("log.dir", settings.list("log.dir").unwrap_or_default()),
    };
    match dirs.as_slice() {
        [dir] => Ok(PathBuf::from(dir)),
        _ => Err(settings.invalid_value(key, "exactly one directory")),
    }
}
