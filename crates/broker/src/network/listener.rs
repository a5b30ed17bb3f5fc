//! Binds the listener sockets and accepts connections, subject to the connection limits and connection creation rate
//! quotas.

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, HostPort};
use chronik_env::Env;
use chronik_env::block::BlockPool;
use chronik_env::net::{self, ListenOptions};
use chronik_metadata::arrival::Arrival;
use serde_json::json;
use tokio::sync::Mutex;
use tracing::debug;

use super::arrivals::Arrivals;
use super::authentication::{IdentityProviders, NodeAccounts, tls_handshake};
use super::connection::Connection;
use super::connections::{ConnectionAttempt, ConnectionGuard, Connections};
use super::gate::StartupGate;
use super::placement::{NodeDetector, PEEK_TIMEOUT, Thread, Workers, starts_like_node};
use crate::access::audit::{Actor, Audit};
use crate::cluster::certificates::TlsListeners;
use crate::cluster::peers::Peers;
use crate::context::log_limit::log_limited;
use crate::context::origin::Origin;
use crate::context::settings::LiveSettings;
use crate::context::state::{Session, SharedState};
use crate::context::stop::Stop;
use crate::error::StartError;
use crate::limits::backpressure::{RequestMemory, ResponseMemory};
use crate::limits::quotas::ClientQuotas;
use crate::metrics::Metrics;

/// The delay before accepting again after an error such as "too many open files".
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The interval at which a listener that has reached `max.connections` checks the count and the limit again.
const FULL_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The interval at which a broker that is fenced for its disk closes the client connections that are still open.
const FORCED_CLOSE_INTERVAL: Duration = Duration::from_millis(500);

/// A listener socket that is bound but not yet accepting connections.
pub(crate) struct BoundListener {
    /// The index of the listener in the configuration.
    listener: usize,
    pub(crate) address: SocketAddr,
    socket: Box<dyn net::Listener>,
}

/// Binds every configured listener.
pub(crate) async fn bind_all(env: &Env, config: &BrokerConfig) -> Result<Vec<BoundListener>, StartError> {
    let mut bound = Vec::with_capacity(config.listeners.len());
    for (index, listener) in config.listeners.iter().enumerate() {
        let options = ListenOptions {
            backlog: Some(config.socket_listen_backlog),
            send_buffer_bytes: config.socket_send_buffer_bytes,
            receive_buffer_bytes: config.socket_receive_buffer_bytes,
        };
        let (address, socket) = bind(env, "listeners", &listener.address, options).await?;
        bound.push(BoundListener { listener: index, address, socket });
    }
    Ok(bound)
}

/// Binds the HTTP listener to the first free port of its range. Returns `None` if it is disabled.
pub(crate) async fn bind_http(
    env: &Env,
    config: &BrokerConfig,
) -> Result<Option<(SocketAddr, Box<dyn net::Listener>)>, StartError> {
    let Some(mut address) = config.http_listener.clone() else { return Ok(None) };
    // A buffer that the kernel sizes would hold megabytes of each unread response, and hide a slow reader's progress.
    let options = ListenOptions { send_buffer_bytes: Some(256 << 10), ..ListenOptions::default() };
    loop {
        match bind(env, "http.listener", &address, options).await {
            Err(StartError::Bind { source, .. })
                if source.kind() == std::io::ErrorKind::AddrInUse && address.port < config.http_last_port =>
            {
                address.port += 1;
            }
            result => return result.map(Some),
        }
    }
}

async fn bind(
    env: &Env,
    key: &'static str,
    address: &HostPort,
    options: ListenOptions,
) -> Result<(SocketAddr, Box<dyn net::Listener>), StartError> {
    let address_error = |source| StartError::Address { key, address: address.to_string(), source };
    let error = |source: std::io::Error| match source.kind() {
        std::io::ErrorKind::AddrNotAvailable => address_error(source),
        _ => StartError::Bind { key, address: address.to_string(), source },
    };
    let resolved = (address.host.as_str(), address.port).to_socket_addrs().map_err(address_error)?;
    let first =
        resolved.into_iter().next().ok_or_else(|| address_error(std::io::ErrorKind::AddrNotAvailable.into()))?;
    let socket = env.net.bind(first, options).await.map_err(error)?;
    Ok((socket.local_addr().map_err(error)?, socket))
}

/// The state shared by all connections of a broker.
pub(crate) struct Network {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) tls: Arc<TlsListeners>,
    pub(crate) state: SharedState,
    pub(crate) node_accounts: NodeAccounts,
    pub(crate) identity_providers: IdentityProviders,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) api: StartupGate,
    pub(crate) arrivals: Arrivals,
    pub(crate) peers: Arc<Peers>,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) requests: Arc<RequestMemory>,
    pub(crate) responses: Arc<ResponseMemory>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) workers: Arc<Workers>,
    pub(crate) stop: Stop,
}

/// Spawns a task that accepts connections on `bound`.
pub(crate) fn accept(network: &Arc<Network>, mut bound: BoundListener) {
    let pools: Vec<BlockPool> = (0..network.env.tasks.workers()).map(|_| BlockPool::default()).collect();
    let tasks = network.env.tasks.clone();
    let detector = NodeDetector::new();
    let queue = Arc::default();
    let network = network.clone();
    let stop = network.stop.clone();
    let work = async move {
        let mut arrival = Arrival::BEFORE_START;
        let mut arrivals = network.arrivals.watch(arrival);
        loop {
            // A connection in the backlog can already contain requests.
            let mut accepting = bound.socket.accept();
            let accept = poll_fn(|cx| {
                arrivals.poll(cx);
                let accepted = accepting.as_mut().poll(cx);
                if accepted.is_pending() {
                    arrivals.on_pending(&mut arrival);
                }
                accepted
            });
            match accept.await {
                Ok(incoming) => admit(&network, incoming, arrival, bound.listener, &pools, &detector, &queue),
                Err(e) => {
                    log_limited!(network.env.log_limiter, warn, bound.listener, listener = %bound.address,
                        "failed to accept a connection; retrying in 100 ms: {e}");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    };
    stop.spawn(&*tasks, Box::pin(work));
}

/// Spawns a task that closes client connections while the broker is fenced for its disk. A connection normally closes
/// itself, but its worker may be blocked on the stalled disk or on a lock that another blocked thread holds.
pub(crate) fn spawn_forced_closer(network: &Arc<Network>) {
    let shared = network.clone();
    let close_while_fenced = async move {
        loop {
            shared.state.wait_for(|state| state.session == Session::FencedForDisk).await;
            shared.connections.close_clients();
            tokio::time::sleep(FORCED_CLOSE_INTERVAL).await;
        }
    };
    network.stop.spawn(&*network.env.tasks, Box::pin(close_while_fenced));
}

/// Waits until the creation rates and the `max.connections` of the broker and of `listener` allow a new connection.
/// Only the connection that holds the listener's `queue` checks them, and later ones wait for it in order. An error is
/// the reason to refuse the connection.
async fn wait_for_room(
    network: &Network,
    listener: usize,
    queue: &Mutex<()>,
    guard: &mut ConnectionGuard,
) -> Result<(), &'static str> {
    let _turn = match queue.try_lock() {
        Ok(turn) => turn,
        Err(_) if network.connections.is_queue_full() => {
            // A node needs this time to identify itself.
            tokio::time::sleep(PEEK_TIMEOUT).await;
            return Err("too many connections wait for max.connections or max.connection.creation.rate");
        }
        Err(_) => queue.lock().await,
    };
    let throttle_ms = shared_throttle_ms(network, listener);
    if throttle_ms > 0 {
        tokio::time::sleep(Duration::from_millis(throttle_ms as u64)).await;
    }

    let mut try_open = || guard.try_open(&network.settings.config());
    let Err(reason) = try_open() else { return Ok(()) };
    log_limited!(network.env.log_limiter, warn, listener, "new connections wait until others close: {reason}");
    while try_open().is_err() {
        tokio::time::sleep(FULL_CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Records a new connection against the creation rates of the broker and of `listener` (KIP-612). Returns the throttle
/// time in milliseconds, or 0 if the connection is within both.
fn shared_throttle_ms(network: &Network, listener: usize) -> i64 {
    let config = network.settings.config();
    let now_ms = network.env.clock.monotonic_ms() as i64;
    // As in Kafka, inter-node listeners are exempt from the broker-wide rate, so that clients cannot lock out brokers.
    let broker_rate =
        config.max_connection_creation_rate.filter(|_| !config.is_internal_listener(listener)).map(|rate| (None, rate));
    let listener_rate =
        config.listeners.get(listener).and_then(|listener_config| listener_config.max_connection_creation_rate);
    let rates = broker_rate.into_iter().chain(listener_rate.map(|rate| (Some(listener), rate)));
    rates.map(|(scope, rate)| network.quotas.charge_shared_connection(scope, rate.into(), now_ms)).max().unwrap_or(0)
}

/// Like [`shared_throttle_ms`], for the quota of the client's IP address.
fn ip_throttle_ms(network: &Network, ip: IpAddr) -> i64 {
    let Some(image) = network.api.api().map(|api| api.image()) else { return 0 };
    if image.quotas().is_empty() {
        return 0;
    }
    network.quotas.charge_ip_connection(image.quotas(), &ip.to_string(), network.env.clock.monotonic_ms() as i64)
}

fn record_refusal(network: &Network, peer: SocketAddr, reason: &str) {
    network.connections.refused.inc();
    let actor = Actor { principal: None, host: peer.ip() };
    network.audit.log_rejection("connection.refused", &actor, || json!({ "reason": reason }));
}

fn admit(
    network: &Arc<Network>,
    mut incoming: Box<dyn net::Incoming>,
    arrival: Arrival,
    listener: usize,
    pools: &[BlockPool],
    detector: &NodeDetector,
    queue: &Arc<Mutex<()>>,
) {
    let peer = incoming.peer();
    let config = network.settings.config();
    let attempt = ConnectionAttempt {
        ip: peer.ip().to_canonical(),
        listener,
        is_inter_node: config.is_internal_listener(listener),
        is_unauthenticated: config
            .listeners
            .get(listener)
            .is_some_and(|listener| listener.sasl.is_some() || listener.tls.is_some()),
    };
    let mut guard = match network.connections.enqueue(attempt, &config) {
        Ok(guard) => guard,
        Err(reason) => return record_refusal(network, peer, &reason),
    };
    let throttle_ms = ip_throttle_ms(network, attempt.ip);
    if throttle_ms > 0 {
        debug!(%peer, throttle_ms, "connection rejected: the connection creation rate limit is exceeded");
        // As in Kafka, the connection stays open and counted during the throttle time, so a client gains nothing by
        // reconnecting immediately.
        network.env.tasks.spawn_control(Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(throttle_ms as u64)).await;
            drop((incoming, guard));
        }));
        return;
    }
    let mut origin = Origin::new(peer, incoming.local(), listener, network.connections.next_id());
    origin.arrival = arrival;
    *origin.sent_after.lock() = network.api.metadata_offset();
    origin.is_controller_listener = config.listeners.get(listener).is_some_and(|listener| listener.controller);
    let worker = network.workers.initial(origin.connection_id);
    let pool = pools[worker].clone();
    // Listeners that only nodes use bypass the thread for clients' handshakes.
    let thread =
        if attempt.is_unauthenticated && !attempt.is_inter_node { Thread::Handshake } else { Thread::Worker(worker) };
    let serves_nodes =
        [config.inter_broker.controllers.index, config.inter_broker.brokers.index].contains(&Some(listener));
    let shared = network.clone();
    let detector = detector.clone();
    let queue = queue.clone();
    network.env.tasks.spawn_control(Box::pin(async move {
        let listener_config = &config.listeners[listener];
        let mut stop = shared.stop.clone();
        // Clients wait here and not in the listen backlog, where nodes could not pass them.
        tokio::select! {
            biased;
            room = wait_for_room(&shared, listener, &queue, &mut guard) => {
                if let Err(reason) = room {
                    return record_refusal(&shared, peer, reason);
                }
            }
            true = starts_like_node(listener_config, &mut *incoming), if serves_nodes => guard.open_for_node(),
            () = stop.wait() => return,
        }
        let is_node = serves_nodes && detector.matches(&*shared.env.tasks, listener_config, &mut *incoming).await;
        serve_on(if is_node { Thread::Control } else { thread }, shared, incoming, origin, pool, guard);
    }));
}

/// Spawns the task that performs the TLS handshake of an admitted connection on `thread` and then serves it.
fn serve_on(
    thread: Thread,
    network: Arc<Network>,
    mut incoming: Box<dyn net::Incoming>,
    mut origin: Origin,
    pool: BlockPool,
    mut guard: ConnectionGuard,
) {
    let tasks = network.env.tasks.clone();
    if thread != Thread::Control {
        guard.set_closer(origin.connection_id, incoming.closer());
    }
    let served = async move {
        if guard.is_unauthenticated()
            && let Err(reason) = wait_for_slot(&network, &mut *incoming, &mut guard, thread).await
        {
            return debug!(peer = %origin.peer, "connection closed: {reason}");
        }
        let stream = match incoming.into_stream() {
            Ok(stream) => stream,
            Err(e) => {
                return log_limited!(network.env.log_limiter, warn, origin.peer.ip(), peer = %origin.peer,
                    "failed to set up the socket of an accepted connection: {e}");
            }
        };
        let Some((stream, chain)) = tls_handshake(&network, stream, &mut origin).await else { return };
        if network.settings.config().listeners[origin.listener].sasl.is_none() {
            guard.mark_authenticated();
        }
        Connection::new(network, stream, origin, pool, guard, thread).serve(chain).await;
    };
    thread.spawn(&*tasks, Box::pin(served));
}

/// Waits for the client's first byte, so that silent connections occupy no slots, and then for a handshake slot.
/// An error is the reason to close the connection.
async fn wait_for_slot(
    network: &Network,
    incoming: &mut dyn net::Incoming,
    guard: &mut ConnectionGuard,
    thread: Thread,
) -> Result<(), String> {
    let idle_ms = network.settings.config().connections_max_idle_ms;
    let mut stop = network.stop.clone();
    let mut first_byte = [0];
    tokio::select! {
        biased;
        () = stop.wait() => return Err("the broker is stopping".to_owned()),
        _ = incoming.peek(&mut first_byte) => {}
        reason = network.connections.first_byte_timeout(idle_ms) => return Err(reason),
    }
    // A shutdown also ends this wait, because it closes the connections that have the slots.
    guard.acquire_slot(thread).await;
    Ok(())
}
