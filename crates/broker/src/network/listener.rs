//! Listening sockets: bound at the start, and accepting within the limits on connections.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, HostPort};
use chronik_env::Env;
use chronik_env::block::BlockPool;
use chronik_env::net::{self, ListenOptions};
use serde_json::json;
use tokio::sync::watch;
use tracing::{debug, warn};

use super::connection::Connection;
use super::connections::{Arrival, Connections};
use super::gate::Gate;
use super::jwks::IdentityProviders;
use super::node_accounts::NodeAccounts;
use super::tls::{self, TlsListeners};
use crate::audit::{Actor, Audit};
use crate::backpressure::{RequestMemory, ResponseMemory};
use crate::cluster::Peers;
use crate::error::StartError;
use crate::origin::Origin;
use crate::quotas::ClientQuotas;
use crate::settings::LiveSettings;
use crate::stop::Stop;

/// How long accepting rests after an error such as "too many open files".
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A bound socket that does not accept yet.
pub(crate) struct Bound {
    /// The index of the listener in the configuration.
    listener: usize,
    pub(crate) address: SocketAddr,
    socket: Box<dyn net::Listener>,
}

/// Binds every configured listener.
pub(crate) async fn bind_all(env: &Env, config: &BrokerConfig) -> Result<Vec<Bound>, StartError> {
    let mut bound = Vec::with_capacity(config.listeners.len());
    for (index, listener) in config.listeners.iter().enumerate() {
        let options = ListenOptions {
            backlog: Some(config.socket_listen_backlog),
            send_buffer_bytes: config.socket_send_buffer_bytes,
            receive_buffer_bytes: config.socket_receive_buffer_bytes,
        };
        let (address, socket) = bind(env, "listeners", &listener.address, options).await?;
        bound.push(Bound { listener: index, address, socket });
    }
    Ok(bound)
}

/// Binds the HTTP listener, if there is to be one.
pub(crate) async fn bind_http(
    env: &Env,
    config: &BrokerConfig,
) -> Result<Option<(SocketAddr, Box<dyn net::Listener>)>, StartError> {
    match &config.http_listener {
        Some(address) => bind(env, "http.listener", address, ListenOptions::default()).await.map(Some),
        None => Ok(None),
    }
}

async fn bind(
    env: &Env,
    key: &'static str,
    address: &HostPort,
    options: ListenOptions,
) -> Result<(SocketAddr, Box<dyn net::Listener>), StartError> {
    let unknown = |source| StartError::Address { key, address: address.to_string(), source };
    let error = |source: std::io::Error| match source.kind() {
        std::io::ErrorKind::AddrNotAvailable => unknown(source),
        _ => StartError::Bind { key, address: address.to_string(), source },
    };
    let resolved = (address.host.as_str(), address.port).to_socket_addrs().map_err(unknown)?;
    let first = resolved.into_iter().next().ok_or_else(|| unknown(std::io::ErrorKind::AddrNotAvailable.into()))?;
    let socket = env.net.bind(first, options).await.map_err(error)?;
    Ok((socket.local_addr().map_err(error)?, socket))
}

/// What all connections of a broker share.
pub(crate) struct Network {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) tls: TlsListeners,
    /// Whether this node is cut off from the others: said every few seconds while it is.
    pub(crate) cut_off: watch::Receiver<bool>,
    /// Whether others serve in place of this broker, whatever its metadata say: they are on its full disk, and stand still. A client that
    /// stayed would wait for them, or for records that never come.
    pub(crate) is_relieved: watch::Receiver<bool>,
    pub(crate) node_accounts: NodeAccounts,
    pub(crate) identity_providers: IdentityProviders,
    pub(crate) audit: Arc<Audit>,
    pub(crate) api: Gate,
    pub(crate) peers: Arc<Peers>,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) requests: Arc<RequestMemory>,
    pub(crate) responses: Arc<ResponseMemory>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) stop: Stop,
}

/// Accepts connections from now on and spreads them over the workers in turn.
pub(crate) fn accept(network: &Arc<Network>, mut bound: Bound) {
    let pools: Arc<Vec<BlockPool>> = Arc::new((0..network.env.tasks.workers()).map(|_| BlockPool::default()).collect());
    let tasks = network.env.tasks.clone();
    let network = network.clone();
    tasks.spawn_control(Box::pin(async move {
        let mut stop = network.stop.clone();
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.wait() => return,
                accepted = bound.socket.accept() => accepted,
            };
            match accepted {
                Ok(incoming) => admit(&network, incoming, bound.listener, &pools),
                Err(e) => {
                    warn!(listener = %bound.address, "cannot accept a connection: {e}");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }));
}

/// How long a new connection from an address is to be kept waiting; 0 when it may come in.
fn throttle_ms(network: &Network, config: &BrokerConfig, arrival: Arrival) -> i64 {
    let (now_ms, Arrival { ip, listener, .. }) = (network.env.clock.monotonic_ms() as i64, arrival);
    // As Kafka has it, nodes reach each other whatever clients do.
    let of_broker = config.max_connection_creation_rate.filter(|_| !arrival.is_of_nodes).map(|rate| (None, rate));
    let of_listener = config.listeners.get(listener).and_then(|own| own.max_connection_creation_rate);
    let rates = of_broker.into_iter().chain(of_listener.map(|rate| (Some(listener), rate)));
    let of_all = rates.map(|(by, rate)| network.quotas.connect_any(by, rate.into(), now_ms)).max().unwrap_or(0);
    let Some(image) = network.api.api().map(|api| api.image()) else { return of_all };
    if image.quotas().is_empty() {
        return of_all;
    }
    of_all.max(network.quotas.connect(image.quotas(), &ip.to_string(), now_ms))
}

fn admit(network: &Arc<Network>, incoming: Box<dyn net::Incoming>, listener: usize, pools: &Arc<Vec<BlockPool>>) {
    let (peer, config) = (incoming.peer(), network.settings.config());
    let arrival = Arrival {
        ip: peer.ip().to_canonical(),
        listener,
        is_of_nodes: config.is_for_nodes_alone(listener),
        is_stranger: config
            .listeners
            .get(listener)
            .is_some_and(|listener| listener.sasl.is_some() || listener.tls.is_some()),
    };
    let mut guard = match network.connections.admit(arrival, &config) {
        Ok(guard) => guard,
        Err(reason) => {
            let actor = Actor { principal: None, host: peer.ip() };
            network.audit.refused("connection.refused", &actor, || json!({ "reason": reason }));
            return;
        }
    };
    let throttle_ms = throttle_ms(network, &config, arrival);
    if throttle_ms > 0 {
        debug!(%peer, throttle_ms, "connection refused: connection_creation_rate is reached");
        // Held for a while and counted meanwhile, as Kafka does, so that a client that tries again at once gains nothing.
        network.env.tasks.spawn_control(Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(throttle_ms as u64)).await;
            drop((incoming, guard));
        }));
        return;
    }
    let mut origin = Origin::new(peer, incoming.local(), listener, network.connections.next_id());
    let worker = origin.connection_id as usize;
    let pool = pools[worker % pools.len()].clone();
    let shared = network.clone();
    // Elections do not wait in line with a flood.
    let in_lobby = arrival.is_stranger && !arrival.is_of_nodes;
    let served = Box::pin(async move {
        let stream = match incoming.into_stream() {
            Ok(stream) => stream,
            Err(e) => return warn!(%peer, "connection lost: {e}"),
        };
        let Some((stream, chain)) = tls::secure(&shared, stream, &mut origin).await else { return };
        if config.listeners[listener].sasl.is_none() {
            guard.introduced();
        }
        let connection = Connection::new(shared, stream, origin, pool, guard);
        match in_lobby {
            true => connection.hand_to(worker, chain).await,
            false => connection.serve(chain).await,
        }
    });
    match in_lobby {
        true => network.env.tasks.spawn_in_lobby(served),
        false => network.env.tasks.spawn_on(worker, served),
    }
}
