//! Connection counting and admission control: enforces the broker, listener and per-IP connection limits and the limits
//! on unauthenticated connections.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_config::BrokerConfig;
use chronik_env::net::Closer;
use parking_lot::Mutex;

use super::AuthRateLimiter;
use crate::backpressure::connection_budget;
use crate::origin::host_key;

/// The number of connection slots reserved for inter-node listeners and loopback clients, so that nodes and
/// administrators can connect during a connection flood.
const RESERVED_CONNECTIONS: usize = 64;
/// The maximum number of concurrent unauthenticated connections per IP address. A legitimate handshake takes
/// milliseconds but is the most expensive part of a connection.
const MAX_UNAUTHENTICATED_PER_IP: usize = 256;
/// The maximum number of concurrent unauthenticated connections on the broker. Each may buffer a frame of
/// `sasl.server.max.receive.size` bytes.
const MAX_UNAUTHENTICATED: usize = 16_384;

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
}

#[derive(Default)]
struct ConnectionCounts {
    total: usize,
    unauthenticated: usize,
    by_ip: HashMap<IpAddr, usize>,
    by_listener: HashMap<usize, usize>,
    /// The number of unauthenticated connections, keyed by (whether the listener is inter-node only, host address).
    unauthenticated_by_host: HashMap<(bool, IpAddr), usize>,
    /// The authentication rate limiters for client listeners (index 0) and inter-node listeners (index 1). They are
    /// separate so that a misbehaving client cannot lock out a node on the same host.
    rate_limiters: [AuthRateLimiter; 2],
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
    is_unauthenticated: bool,
}

impl Connections {
    /// Creates the broker's connection counters, all at zero. `open_files` is the process's file descriptor limit.
    pub(crate) fn new(open_files: u64, config: &BrokerConfig) -> Self {
        let fd_budget = usize::try_from(connection_budget(open_files, config)).unwrap_or(usize::MAX);
        Connections { counts: Mutex::default(), closers: Mutex::default(), last_id: AtomicU64::new(0), fd_budget }
    }

    pub(crate) fn total(&self) -> usize {
        self.counts.lock().total
    }

    /// Returns the number of open connections on the listener with this index.
    pub(crate) fn on_listener(&self, listener: usize) -> usize {
        self.counts.lock().by_listener.get(&listener).copied().unwrap_or_default()
    }

    /// Admits and counts a connection, or returns a message that names the limit it would exceed.
    pub(super) fn admit(
        self: &Arc<Self>,
        attempt: ConnectionAttempt,
        config: &BrokerConfig,
    ) -> Result<ConnectionGuard, String> {
        let ConnectionAttempt { ip, listener, is_inter_node, is_unauthenticated } = attempt;
        let mut counts = self.counts.lock();
        // As in Kafka, inter-node listeners are exempt from `max.connections`, so that clients cannot lock out brokers.
        if counts.total >= config.max_connections && !is_inter_node {
            return Err(format!("too many connections (max.connections={})", config.max_connections));
        }
        if let Some(listener_config) = config.listeners.get(listener)
            && let Some(limit) = listener_config.max_connections
            && counts.by_listener.get(&listener).copied().unwrap_or_default() >= limit
        {
            return Err(format!("too many connections on listener {} (max.connections={limit})", listener_config.name));
        }
        let reserved = if is_inter_node || ip.is_loopback() { 0 } else { RESERVED_CONNECTIONS };
        if counts.total + reserved >= self.fd_budget {
            return Err(
                "too many connections for the process's file descriptor limit; raise it with ulimit -n".to_owned()
            );
        }
        let ip_count = counts.by_ip.get(&ip).copied().unwrap_or_default();
        let overridden = config.max_connections_by_ip.get(&ip).copied();
        let default_limit = if ip.is_loopback() { self.fd_budget } else { self.fd_budget / 2 };
        let ip_limit = overridden.or(config.max_connections_per_ip).unwrap_or(default_limit);
        if ip_count >= ip_limit {
            return Err(format!("too many connections from this IP address (max.connections.per.ip={ip_limit})"));
        }
        if is_unauthenticated && counts.unauthenticated + reserved >= MAX_UNAUTHENTICATED {
            return Err(format!("too many unauthenticated connections (limit {MAX_UNAUTHENTICATED})"));
        }
        if is_unauthenticated && overridden.is_none() {
            if counts
                .unauthenticated_by_host
                .get(&(is_inter_node, host_key(ip)))
                .is_some_and(|count| *count >= MAX_UNAUTHENTICATED_PER_IP)
            {
                return Err(format!(
                    "too many unauthenticated connections from this IP address (limit {MAX_UNAUTHENTICATED_PER_IP})"
                ));
            }
            if counts.rate_limiters[usize::from(is_inter_node)].is_limited(ip) {
                return Err(
                    "this IP address is rate-limited because too many of its recent connections closed without \
                     authenticating"
                        .to_owned(),
                );
            }
        }
        if is_unauthenticated {
            counts.unauthenticated += 1;
            *counts.unauthenticated_by_host.entry((is_inter_node, host_key(ip))).or_default() += 1;
        }
        *counts.by_ip.entry(ip).or_default() += 1;
        *counts.by_listener.entry(listener).or_default() += 1;
        counts.total += 1;
        Ok(ConnectionGuard {
            connections: self.clone(),
            closer_id: None,
            ip,
            listener,
            is_inter_node,
            is_unauthenticated,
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

    /// Stops counting this connection as unauthenticated. Further calls have no effect.
    pub(super) fn mark_authenticated(&mut self) {
        if std::mem::take(&mut self.is_unauthenticated) {
            let mut counts = self.connections.counts.lock();
            counts.unauthenticated -= 1;
            decrement(&mut counts.unauthenticated_by_host, (self.is_inter_node, host_key(self.ip)));
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.remove_closer();
        if self.is_unauthenticated {
            self.connections.counts.lock().rate_limiters[usize::from(self.is_inter_node)].charge(self.ip);
        }
        self.mark_authenticated();
        let mut counts = self.connections.counts.lock();
        counts.total -= 1;
        decrement(&mut counts.by_ip, self.ip);
        decrement(&mut counts.by_listener, self.listener);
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
        for (ip, expected_total) in [("10.0.0.1", 100), ("10.0.0.3", 200 - RESERVED_CONNECTIONS)] {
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
    async fn only_failed_handshakes_are_rate_limited_per_ip() {
        let config = config(&[("max.connections.per.ip.overrides", "10.0.0.3:5")]);
        let connections = Arc::new(Connections::new(100_000, &config));
        let admit = |ip| connections.admit(ConnectionAttempt { is_unauthenticated: true, ..attempt_from(ip) }, &config);
        let count_admitted = |ip| (0..5_000).filter(|_| admit(ip).is_ok()).count();
        assert_eq!((count_admitted("10.0.0.1"), count_admitted("10.0.0.3")), (1_000, 5_000));
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert_eq!(count_admitted("10.0.0.1"), 100);
        let node = ConnectionAttempt { is_unauthenticated: true, is_inter_node: true, ..attempt_from("10.0.0.1") };
        assert!(connections.admit(node, &config).is_ok());
        (0..5_000).for_each(|_| {
            admit("10.0.0.2").expect("successful authentications should not be rate-limited").mark_authenticated()
        });
        assert_eq!(connections.counts.lock().unauthenticated, 0);
    }

    #[test]
    fn unauthenticated_connections_are_limited_per_ip() {
        let config = config(&[]);
        let connections = Arc::new(Connections::new(100_000, &config));
        let unauthenticated_from = |ip: &str| ConnectionAttempt { is_unauthenticated: true, ..attempt_from(ip) };
        let admit = |ip| connections.admit(unauthenticated_from(ip), &config);
        let mut unauthenticated: Vec<ConnectionGuard> = (0..MAX_UNAUTHENTICATED_PER_IP)
            .map(|_| admit("10.0.0.1").expect("connection below the limit should be admitted"))
            .collect();
        assert!(admit("10.0.0.1").is_err());
        assert!(admit("10.0.0.2").is_ok());
        unauthenticated[0].mark_authenticated();
        unauthenticated[0].mark_authenticated();
        let one_more = admit("10.0.0.1");
        assert!(one_more.is_ok() && admit("10.0.0.1").is_err());
        let same_prefix =
            (0..1_000).map(|last| connections.admit(unauthenticated_from(&format!("2001:db8::{last}")), &config));
        let same_prefix: Vec<_> = same_prefix.flatten().collect();
        assert_eq!(same_prefix.len(), MAX_UNAUTHENTICATED_PER_IP);
        assert!(
            connections
                .admit(ConnectionAttempt { is_inter_node: true, ..unauthenticated_from("2001:db8::1:1") }, &config)
                .is_ok()
        );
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
