//! Connection counting and admission control: enforces the broker, listener and per-IP connection limits, and
//! decides how long unauthenticated connections wait and stay open (`docs/decisions/limits.md`).

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_config::BrokerConfig;
use chronik_env::net::Closer;
use parking_lot::Mutex;
use tokio::time::{Duration, sleep};

use super::authentication::{AuthRateLimiter, HandshakeSlot, HandshakeSlots};
use super::placement::Thread;
use crate::limits::backpressure::connection_budget;
use crate::metrics::counter::Counter;

/// The number of connection slots reserved for inter-node listeners and loopback clients, so that nodes and
/// administrators can connect during a connection flood.
const RESERVED_CONNECTIONS: usize = 64;
/// The seconds that a client may always take for each stage: its first byte, the TLS handshake and the SASL exchange.
const HANDSHAKE_GRACE_S: u64 = 10;
/// The number of HTTP connections that every node allows. Further ones are taken from the Kafka listeners' descriptors.
const MIN_HTTP_CONNECTIONS: u64 = 128;
const MAX_HTTP_CONNECTIONS: u64 = 1024;
const MEMORY_PER_HTTP_CONNECTION_BYTES: u64 = 2 << 20;

/// The connection counts of a broker, shared by all its listeners.
pub(crate) struct Connections {
    counts: Mutex<ConnectionCounts>,
    /// The functions that close the connections that are not known to be from nodes, by connection ID.
    closers: Mutex<BTreeMap<u64, Closer>>,
    /// The last connection ID assigned. IDs start at 1.
    last_id: AtomicU64,
    /// The maximum number of connections that the file descriptor limit allows after descriptors are set aside for
    /// logs.
    fd_budget: usize,
    /// The maximum number of HTTP connections.
    pub(crate) http_limit: usize,
    /// The slots for clients, for inter-node listeners, and for connections that start like those of a node.
    slots: [Arc<HandshakeSlots>; 3],
    /// The limit on wrong passwords, which all listeners and the HTTP server share.
    pub(crate) passwords: AuthRateLimiter,
    /// The limit on the TLS handshakes of the HTTP server, which run on a worker. Each one is charged.
    pub(crate) https_handshakes: AuthRateLimiter,
    /// The number of connections that exceeded a connection limit.
    pub(crate) refused: Counter,
    /// The number of times that a waiting connection was held back by `max.connections`.
    found_full: Counter,
    /// The number of connections that were closed because of their requests or their credentials.
    pub(crate) rejected: Counter,
    /// The number of stalled unauthenticated connections and of HTTP connections that were closed for other clients.
    pub(crate) evicted: Counter,
}

#[derive(Default)]
struct ConnectionCounts {
    total: usize,
    /// The connections that are accepted but not yet open. They count in `by_ip`, but not in `total` or `by_listener`.
    queued: usize,
    by_ip: HashMap<IpAddr, usize>,
    by_listener: HashMap<usize, usize>,
}

impl ConnectionCounts {
    fn open_queued(&mut self, listener: usize) {
        self.queued -= 1;
        self.total += 1;
        *self.by_listener.entry(listener).or_default() += 1;
    }

    /// Fails if another connection would exceed the `max.connections` of the broker or of `listener`.
    fn check_max_connections(&self, listener: usize, is_inter_node: bool, config: &BrokerConfig) -> Result<(), String> {
        // As in Kafka, inter-node listeners are exempt from `max.connections`, so that clients cannot lock out brokers.
        if self.total >= config.max_connections && !is_inter_node {
            return Err(format!("too many connections (max.connections={})", config.max_connections));
        }
        if let Some(listener_config) = config.listeners.get(listener)
            && let Some(limit) = listener_config.max_connections
            && self.by_listener.get(&listener).copied().unwrap_or_default() >= limit
        {
            return Err(format!("too many connections on listener {} (max.connections={limit})", listener_config.name));
        }
        Ok(())
    }
}

/// Decrements the count for `key` and removes the entry when it reaches zero.
fn decrement<K: Eq + std::hash::Hash>(counts: &mut HashMap<K, usize>, key: K) {
    match counts.entry(key) {
        Entry::Occupied(mut count) if *count.get() > 1 => *count.get_mut() -= 1,
        Entry::Occupied(count) => drop(count.remove()),
        Entry::Vacant(_) => {}
    }
}

/// The properties of a new connection that admission control needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionAttempt {
    pub(super) ip: IpAddr,
    /// The index of the accepting listener in the configuration.
    pub(super) listener: usize,
    /// Whether the listener is used only for inter-node traffic.
    pub(super) is_inter_node: bool,
    /// Whether the connection has yet to complete a TLS or SASL handshake.
    pub(super) is_unauthenticated: bool,
}

/// A guard that counts one connection against the limits until it is dropped.
pub(super) struct ConnectionGuard {
    connections: Arc<Connections>,
    /// The connection's key in [`Connections::closers`], if it has an entry there.
    closer_id: Option<u64>,
    ip: IpAddr,
    listener: usize,
    is_inter_node: bool,
    is_queued: bool,
    is_unauthenticated: bool,
    slot: Option<HandshakeSlot>,
}

impl Connections {
    /// Creates the broker's connection counters, all at zero. `open_files` is the process's file descriptor limit.
    pub(crate) fn new(open_files: u64, config: &BrokerConfig) -> Self {
        let memory_bytes = config.memory_limit_bytes;
        let by_memory = memory_bytes.unwrap_or(u64::MAX) / MEMORY_PER_HTTP_CONNECTION_BYTES;
        let http_limit = by_memory.min(open_files / 16).clamp(MIN_HTTP_CONNECTIONS, MAX_HTTP_CONNECTIONS);
        let fd_budget = connection_budget(open_files, config).saturating_sub(http_limit - MIN_HTTP_CONNECTIONS);
        Connections {
            counts: Mutex::default(),
            closers: Mutex::default(),
            last_id: AtomicU64::new(0),
            fd_budget: usize::try_from(fd_budget).unwrap_or(usize::MAX),
            http_limit: http_limit as usize,
            slots: std::array::from_fn(|_| HandshakeSlots::new(memory_bytes)),
            passwords: AuthRateLimiter::default(),
            https_handshakes: AuthRateLimiter::default(),
            refused: Counter::default(),
            found_full: Counter::default(),
            rejected: Counter::default(),
            evicted: Counter::default(),
        }
    }

    /// Returns the number of connections that wait to start their handshake.
    pub(crate) fn queued_handshakes(&self) -> usize {
        self.slots.iter().map(|slots| slots.waiting()).sum()
    }

    /// Completes with the reason when a connection has spent too long in one stage of its handshake: 10 seconds if
    /// other connections need its resources, and otherwise `connections.max.idle.ms`.
    ///
    /// The broker's own delays do not count: the time in which `is_clients_turn` returns false, and the time by which
    /// an overloaded thread runs this task late.
    pub(super) async fn handshake_timeout(&self, idle_ms: Option<u64>, is_clients_turn: impl Fn() -> bool) -> String {
        self.stage_timeout(idle_ms, is_clients_turn, || self.queued_handshakes() > 0).await
    }

    /// Like [`Connections::handshake_timeout`], for a connection that has sent nothing and therefore holds no slot.
    pub(super) async fn first_byte_timeout(&self, idle_ms: Option<u64>) -> String {
        self.stage_timeout(idle_ms, || true, || false).await
    }

    async fn stage_timeout(
        &self,
        idle_ms: Option<u64>,
        is_clients_turn: impl Fn() -> bool,
        is_slot_needed: impl Fn() -> bool,
    ) -> String {
        let shortages = || self.refused.get() + self.found_full.get();
        let mut waited_s = 0;
        loop {
            let shortages_before = shortages();
            sleep(Duration::from_secs(1)).await;
            if !is_clients_turn() {
                continue;
            }
            waited_s += 1;
            if waited_s < HANDSHAKE_GRACE_S {
                continue;
            }

            if is_slot_needed() || shortages() > shortages_before || self.total() > self.fd_budget / 4 * 3 {
                self.evicted.inc();
                return format!(
                    "the client did not authenticate within {HANDSHAKE_GRACE_S} seconds, and the broker is short of \
                     connections"
                );
            }
            if idle_ms.is_some_and(|idle_ms| waited_s >= idle_ms / 1_000) {
                return "the client did not authenticate within connections.max.idle.ms".to_owned();
            }
        }
    }

    pub(crate) fn total(&self) -> usize {
        self.counts.lock().total
    }

    /// Returns the number of open connections on the listener with this index.
    pub(crate) fn on_listener(&self, listener: usize) -> usize {
        self.counts.lock().by_listener.get(&listener).copied().unwrap_or_default()
    }

    /// Returns the number of connections that wait for `max.connections` or a creation rate.
    pub(crate) fn queued(&self) -> usize {
        self.counts.lock().queued
    }

    /// Returns whether queued connections hold more than half of the spare descriptors. The rest are left for nodes.
    pub(super) fn is_queue_full(&self) -> bool {
        let counts = self.counts.lock();
        counts.queued > self.fd_budget.saturating_sub(counts.total + RESERVED_CONNECTIONS) / 2
    }

    /// Admits and counts a connection, or returns a message that names the limit it would exceed.
    pub(super) fn admit(
        self: &Arc<Self>,
        attempt: ConnectionAttempt,
        config: &BrokerConfig,
    ) -> Result<ConnectionGuard, String> {
        let mut guard = self.enqueue(attempt, config)?;
        guard.try_open(config)?;
        Ok(guard)
    }

    /// Like [`Connections::admit`], but leaves `max.connections` to [`ConnectionGuard::try_open`].
    pub(super) fn enqueue(
        self: &Arc<Self>,
        attempt: ConnectionAttempt,
        config: &BrokerConfig,
    ) -> Result<ConnectionGuard, String> {
        let ConnectionAttempt { ip, listener, is_inter_node, is_unauthenticated } = attempt;
        let mut counts = self.counts.lock();
        let reserved = if is_inter_node || ip.is_loopback() { 0 } else { RESERVED_CONNECTIONS };
        if counts.total + counts.queued + reserved >= self.fd_budget {
            return Err(
                "too many connections for the process's file descriptor limit; raise it with ulimit -n".to_owned()
            );
        }
        let ip_count = counts.by_ip.get(&ip).copied().unwrap_or_default();
        let overridden = config.max_connections_by_ip.get(&ip).copied();
        let shared = self.fd_budget.saturating_sub(reserved);
        let default_limit = if ip.is_loopback() { self.fd_budget } else { shared - shared / 10 };
        let ip_limit = overridden.or(config.max_connections_per_ip).unwrap_or(default_limit);
        if ip_count >= ip_limit {
            return Err(format!("too many connections from this IP address (max.connections.per.ip={ip_limit})"));
        }
        *counts.by_ip.entry(ip).or_default() += 1;
        counts.queued += 1;
        Ok(ConnectionGuard {
            connections: self.clone(),
            closer_id: None,
            ip,
            listener,
            is_inter_node,
            is_queued: true,
            is_unauthenticated,
            slot: None,
        })
    }

    /// Closes all client connections, without involving the threads that serve them.
    pub(super) fn close_clients(&self) {
        self.closers.lock().values().for_each(|close| close());
    }

    pub(super) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl ConnectionGuard {
    /// Counts a queued connection as open, or fails with the reason if `max.connections` is reached.
    pub(super) fn try_open(&mut self, config: &BrokerConfig) -> Result<(), String> {
        let mut counts = self.connections.counts.lock();
        let room = counts.check_max_connections(self.listener, self.is_inter_node, config);
        if room.is_err() {
            self.connections.found_full.inc();
        } else if std::mem::take(&mut self.is_queued) {
            counts.open_queued(self.listener);
        }
        room
    }

    /// Counts a queued connection as open, regardless of `max.connections`.
    pub(super) fn open_for_node(&mut self) {
        if std::mem::take(&mut self.is_queued) {
            self.connections.counts.lock().open_queued(self.listener);
        }
    }

    /// Includes this connection in [`Connections::close_clients`].
    pub(super) fn set_closer(&mut self, connection_id: u64, closer: Closer) {
        self.connections.closers.lock().insert(connection_id, closer);
        self.closer_id = Some(connection_id);
    }

    /// Excludes this connection from [`Connections::close_clients`].
    pub(super) fn remove_closer(&mut self) {
        if let Some(id) = self.closer_id.take() {
            self.connections.closers.lock().remove(&id);
        }
    }

    pub(super) fn is_unauthenticated(&self) -> bool {
        self.is_unauthenticated
    }

    /// Waits until the connection may start its handshake on `thread`.
    pub(super) async fn acquire_slot(&mut self, thread: Thread) {
        let [clients, inter_node, nodes] = &self.connections.slots;
        let slots = match thread {
            Thread::Handshake => clients,
            Thread::Worker(_) | Thread::Bulk => inter_node,
            Thread::Control => nodes,
        };
        self.slot = Some(slots.clone().acquire(self.ip).await);
    }

    /// Stops counting this connection as unauthenticated. Further calls have no effect.
    pub(super) fn mark_authenticated(&mut self) {
        self.is_unauthenticated = false;
        drop(self.slot.take());
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.remove_closer();
        let mut counts = self.connections.counts.lock();
        decrement(&mut counts.by_ip, self.ip);
        if self.is_queued {
            counts.queued -= 1;
        } else {
            counts.total -= 1;
            decrement(&mut counts.by_listener, self.listener);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(settings: &[(&str, &str)]) -> BrokerConfig {
        let settings = chronik_config::Settings::defaults().with_dynamic(settings.iter().copied(), []);
        BrokerConfig::resolve(&settings).expect("settings should be valid")
    }

    fn attempt_from(ip: &str) -> ConnectionAttempt {
        ConnectionAttempt {
            ip: ip.parse().expect("IP address should parse"),
            listener: 0,
            is_inter_node: false,
            is_unauthenticated: false,
        }
    }

    #[test]
    fn nodes_and_local_clients_can_connect_during_a_flood() {
        let config = config(&[]);
        let connections = Arc::new(Connections::new(400, &config));
        let mut flood = Vec::new();
        for (ip, expected_total) in [("10.0.0.1", 123), ("10.0.0.3", 200 - RESERVED_CONNECTIONS)] {
            flood.extend(std::iter::from_fn(|| connections.admit(attempt_from(ip), &config).ok()));
            assert_eq!(flood.len(), expected_total);
        }
        let local = connections.admit(attempt_from("127.0.0.1"), &config);
        let node = connections.admit(ConnectionAttempt { is_inter_node: true, ..attempt_from("10.0.0.2") }, &config);
        assert!(local.is_ok() && node.is_ok());
        drop((flood, local, node));
        assert_eq!((connections.total(), connections.counts.lock().by_ip.len()), (0, 0));
    }

    #[test]
    fn full_queue_leaves_descriptors_for_nodes() {
        let config = config(&[("max.connections", "0")]);
        let connections = Arc::new(Connections::new(400, &config));
        let enqueue = || connections.enqueue(attempt_from("10.0.0.1"), &config).expect("a descriptor should be free");
        let clients: Vec<_> = std::iter::from_fn(|| (!connections.is_queue_full()).then(enqueue)).collect();
        let mut node = enqueue();
        assert!(node.try_open(&config).is_err());
        node.open_for_node();
        assert_eq!((connections.total(), connections.queued()), (1, 69));
        drop((clients, node));
        assert_eq!((connections.total(), connections.queued()), (0, 0));
    }

    #[test]
    fn configured_connection_limits_are_enforced() {
        let config = config(&[
            ("max.connections", "3"),
            ("max.connections.per.ip", "1"),
            ("max.connections.per.ip.overrides", "10.0.0.2:2"),
        ]);
        let connections = Arc::new(Connections::new(10_000, &config));
        let mut admitted = Vec::new();
        let mut admit = |attempt| match connections.admit(attempt, &config) {
            Ok(guard) => {
                admitted.push(guard);
                Ok(())
            }
            Err(reason) => Err(reason),
        };
        assert_eq!(admit(attempt_from("10.0.0.1")), Ok(()));
        assert_eq!(
            admit(attempt_from("10.0.0.1")),
            Err("too many connections from this IP address (max.connections.per.ip=1)".to_owned())
        );
        assert_eq!((admit(attempt_from("10.0.0.2")), admit(attempt_from("10.0.0.2"))), (Ok(()), Ok(())));
        assert_eq!(admit(attempt_from("10.0.0.3")), Err("too many connections (max.connections=3)".to_owned()));
        assert_eq!(admit(ConnectionAttempt { is_inter_node: true, ..attempt_from("10.0.0.3") }), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_handshake_is_closed_early_only_if_others_wait() {
        let config = config(&[]);
        let connections = Arc::new(Connections::new(100_000, &config));
        let seconds_until_closed = async |broker_delay_s: u64| {
            let start = tokio::time::Instant::now();
            connections.handshake_timeout(Some(60_000), || start.elapsed().as_secs() > broker_delay_s).await;
            start.elapsed().as_secs()
        };
        assert_eq!(seconds_until_closed(0).await, 60);

        for _ in 0..5_000 {
            let attempt = ConnectionAttempt { is_unauthenticated: true, ..attempt_from("10.0.0.1") };
            let mut guard = connections.admit(attempt, &config).expect("connection should be admitted");
            tokio::spawn(async move {
                guard.acquire_slot(Thread::Handshake).await;
                std::future::pending::<()>().await;
            });
        }
        assert_eq!(seconds_until_closed(0).await, 10);
        assert_eq!(seconds_until_closed(100).await, 110);
        assert!(connections.first_byte_timeout(Some(60_000)).await.ends_with("connections.max.idle.ms"));

        let mut node = connections.admit(attempt_from("10.0.0.1"), &config).expect("node should be admitted");
        assert!(tokio::time::timeout(Duration::from_secs(1), node.acquire_slot(Thread::Control)).await.is_ok());
    }

    #[test]
    fn per_listener_connection_limit_is_enforced() {
        let config = config(&[("listener.name.plaintext.max.connections", "1")]);
        let connections = Arc::new(Connections::new(10_000, &config));
        let first = connections.admit(attempt_from("10.0.0.1"), &config);
        let rejection = connections.admit(attempt_from("10.0.0.2"), &config).err();
        assert_eq!(rejection.as_deref(), Some("too many connections on listener PLAINTEXT (max.connections=1)"));
        assert!(connections.admit(ConnectionAttempt { listener: 1, ..attempt_from("10.0.0.2") }, &config).is_ok());
        drop(first);
        assert!(connections.admit(attempt_from("10.0.0.2"), &config).is_ok());
    }
}
