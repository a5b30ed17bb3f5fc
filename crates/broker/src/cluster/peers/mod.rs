//! Chronik's inter-node protocol: discovery, Raft messages for the metadata log, and requests forwarded to the active
//! controller.
//!
//! These messages use the Kafka listeners, with their own frame format (`chronik_protocol::peer`).

mod addresses;
mod chunks;
mod connection;
mod dialer;
mod exits;
mod gateway;
mod link;
mod polling;
mod resolver;

use std::collections::HashMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use chronik_config::{BrokerConfig, HostPort, InterBrokerConfig};
use chronik_env::Env;
use chronik_env::net::BoxFuture;
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_metadata_log::log::raft::{self, OutgoingMessage};
use chronik_metadata_log::membership::{DiscoveryInfo, QuorumView};
use chronik_metadata_log::{ControllerHandle, Forward, Lane, LocalLog, MetadataLog, SubmitError};
use chronik_protocol::Uuid;
use chronik_protocol::messages::ApiVersionsRequest;
use chronik_protocol::peer::{Chunk, PeerRequest, PeerRequestType};
use chronik_protocol::types::{BrokerId, Offset};
use chronik_security::Principal;
use chronik_tls::{TlsError, TlsServer};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use addresses::ReportedAddresses;
use chunks::Reassembler;
use link::{AddressStatus, Link, QueuedRequest};
use polling::Polling;

use crate::error::StartError;
pub(crate) use connection::{Connection, FETCH_VERSION, NODE_CLIENT_ID};
use dialer::Dialer;
use exits::ExitEvidence;
pub(crate) use exits::OpenConnection;
pub(crate) use gateway::RelayedClient;
use gateway::Reporter;
use resolver::Resolver;

/// A class of inter-node traffic. Each class has its own connection to a node, which avoids head-of-line blocking
/// between classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum TrafficClass {
    Discovery,
    Raft,
    Snapshots,
    ControllerRequests(Lane),
    Heartbeats,
    Polls,
}

impl TrafficClass {
    /// Returns how long the oldest in-flight request may wait for a response before the connection is considered lost.
    fn request_timeout(self) -> Duration {
        match self {
            TrafficClass::Discovery | TrafficClass::Heartbeats | TrafficClass::Polls => Duration::from_secs(2),
            // The receiver responds to a Raft message as soon as it arrives, without waiting for it to be processed.
            TrafficClass::Raft => Duration::from_millis(1500),
            // These timeouts are long because a snapshot chunk takes time to transfer, and a controller request has to
            // be committed.
            TrafficClass::Snapshots | TrafficClass::ControllerRequests(_) => Duration::from_secs(30),
        }
    }
}

/// The channel on which the response to a queued request arrives.
type PendingReply = oneshot::Receiver<Result<Bytes, SubmitError>>;

/// The connections to one node.
#[derive(Default)]
struct Links {
    by_class: HashMap<TrafficClass, Link>,
    status: Arc<AddressStatus>,
}

/// Client and server of the inter-node protocol. Owns the connections to all other nodes.
pub(crate) struct Peers {
    env: Env,
    resolver: Arc<Resolver>,
    /// The addresses from `--join` or the quorum settings.
    seeds: Vec<HostPort>,
    /// Opens the connections to other nodes that carry cluster discovery, Raft and controller requests.
    controller_dialer: Arc<Dialer>,
    /// A pair: the dialer that opens replication connections, and the name of the inter-broker listener that it
    /// connects to. The name is `None` if brokers use the controller listener for replication.
    broker_dialer: (Arc<Dialer>, Option<String>),
    weak_self: Weak<Peers>,
    /// The identity and cluster state that this node reports when another node asks for them. `None` until startup has
    /// determined them.
    discovery_info: watch::Sender<Option<DiscoveryInfo>>,
    /// The locally stored metadata, which is used until `log` has caught up. `None` until startup has loaded it.
    stored_image: watch::Sender<Option<Arc<Image>>>,
    log: ArcSwapOption<LocalLog>,
    controller: ArcSwapOption<ControllerHandle>,
    incoming: Mutex<Reassembler>,
    links: Mutex<HashMap<HostPort, Links>>,
    /// Maps each sending node's link ID to the highest connection sequence number seen in its controller requests. The
    /// link ID stays the same when the sender reconnects, and the sequence number increases.
    ///
    /// A request from an older connection is stale, because its sender has abandoned it and may have sent newer
    /// requests.
    latest_connections: Mutex<HashMap<u64, u64>>,
    reported_addresses: Mutex<ReportedAddresses>,
    exits: ExitEvidence,
    polling: Polling,
    reporter: OnceLock<Reporter>,
    /// The payloads of the Relay requests that this node has sent and has not confirmed yet.
    unconfirmed_relays: Mutex<Vec<Weak<Bytes>>>,
}

/// Maximum number of entries in each map that remote nodes add to. It is many times the number that a cluster needs.
const MAX_NODES: usize = 1_000;
/// Interval between lookups of a member's host name that has never been resolved.
const PREFETCH_INTERVAL: Duration = Duration::from_secs(1);

impl Peers {
    /// Creates the dialers for the controller and inter-broker listeners. No connection is opened yet.
    ///
    /// # Errors
    ///
    /// Fails if a keystore or truststore cannot be loaded, or if other nodes would authorize this node only as an
    /// ordinary client.
    pub(crate) fn new(env: &Env, config: &BrokerConfig) -> Result<Arc<Self>, StartError> {
        let InterBrokerConfig { brokers, controllers } = &config.inter_broker;
        let resolver = Resolver::new(env);
        let controller_dialer = Dialer::new(env, config, &resolver, controllers)?;
        let broker_dialer = match brokers.index == controllers.index {
            true => (controller_dialer.clone(), None),
            false => (Dialer::new(env, config, &resolver, brokers)?, Some(brokers.config.name.clone())),
        };
        Ok(Arc::new_cyclic(|weak_self| Peers {
            env: env.clone(),
            resolver,
            seeds: config.quorum.peers.clone(),
            controller_dialer,
            broker_dialer,
            weak_self: weak_self.clone(),
            discovery_info: watch::Sender::new(None),
            stored_image: watch::Sender::new(None),
            log: ArcSwapOption::empty(),
            controller: ArcSwapOption::empty(),
            incoming: Mutex::default(),
            links: Mutex::default(),
            latest_connections: Mutex::default(),
            reported_addresses: Mutex::default(),
            exits: ExitEvidence::default(),
            polling: Polling::new(controllers.index.is_none()),
            reporter: OnceLock::new(),
            unconfirmed_relays: Mutex::default(),
        }))
    }

    /// Uses the stores of `server` for connections to the listener with that name. New connections present its
    /// certificate, and connections to nodes that it does not trust are closed.
    ///
    /// # Errors
    ///
    /// Fails if the truststore is malformed. The previous stores stay in use.
    pub(crate) fn use_stores_of(&self, listener: &str, server: &TlsServer) -> Result<(), TlsError> {
        self.controller_dialer.use_stores_of(listener, server)?;
        self.broker_dialer.0.use_stores_of(listener, server)
    }

    /// Opens a Kafka protocol connection to a broker's inter-broker listener.
    pub(crate) async fn connect(&self, broker: BrokerId) -> io::Result<Connection> {
        let address = self.inter_broker_address(broker).ok_or(io::ErrorKind::AddrNotAvailable)?;
        self.broker_dialer.0.connect(&address).await.map(Connection::new)
    }

    /// Connects like [`Peers::connect`], and waits up to `io_timeout` for the node at that address to identify itself.
    /// Fails if it is not `broker`.
    pub(crate) async fn connect_verified(&self, broker: BrokerId, io_timeout: Duration) -> io::Result<Connection> {
        const FIRST_WITH_TAGGED_FIELDS: i16 = 3;
        let request = ApiVersionsRequest::default()
            .with_client_software_name("chronik".into())
            .with_client_software_version("node".into())
            .with_include_responder_id(true);
        let mut connection = self.connect(broker).await?;
        let responder = connection.send_request(&request, FIRST_WITH_TAGGED_FIELDS, io_timeout).await?.responder_id;
        if responder != broker.0 {
            return Err(io::Error::other(format!(
                "the address of broker {broker} leads to node {responder}; check advertised.listeners on broker \
                 {broker}"
            )));
        }
        Ok(connection)
    }

    /// Returns false if the last DNS lookup for a broker's inter-broker listener failed.
    pub(crate) fn is_resolved(&self, broker: BrokerId) -> bool {
        self.inter_broker_address(broker).is_none_or(|address| !self.resolver.has_failed(&address.host))
    }

    fn inter_broker_address(&self, broker: BrokerId) -> Option<HostPort> {
        match &self.broker_dialer.1 {
            Some(listener) => endpoint(&self.log.load_full()?.image(), broker, listener),
            None => self.address_of(broker),
        }
    }

    /// Returns the principal that this node authenticates as on the listener with the given index, or `None` if it is
    /// not an inter-node listener.
    pub(crate) fn principal_on(&self, config: &BrokerConfig, listener: usize) -> Option<Principal> {
        let InterBrokerConfig { brokers, controllers } = &config.inter_broker;
        let dialers = [(controllers, &self.controller_dialer), (brokers, &self.broker_dialer.0)];
        let (_, dialer) = dialers.into_iter().find(|(node_listener, _)| node_listener.index == Some(listener))?;
        dialer.principal(&config.listeners[listener]).ok()
    }

    /// Returns the metadata whose ACLs apply to inter-node requests. It is empty until [`Peers::has_metadata`] is true.
    ///
    /// After a crash, a node learns from the leader which of its last entries are committed. Until then, it uses the
    /// ACLs of all stored entries, so that a restart does not undo a recent DENY ACL.
    pub(crate) fn acl_image(&self) -> Arc<Image> {
        let stored = self.stored_image.borrow().clone().unwrap_or_default();
        let is_newer = |image: &Arc<Image>| (image.epoch(), image.offset()) >= (stored.epoch(), stored.offset());
        let Some(latest) = self.log.load_full().map(|log| log.cluster_image()).filter(is_newer) else { return stored };
        if stored.offset() >= 0 {
            self.set_stored_image(Image::default());
        }
        latest
    }

    /// Sets the metadata that this node has loaded from its disk.
    pub(crate) fn set_stored_image(&self, image: Image) {
        self.stored_image.send_replace(Some(Arc::new(image.cluster_only())));
    }

    /// Returns whether this node has loaded its metadata, and therefore knows its ACLs.
    pub(crate) fn has_metadata(&self) -> bool {
        self.stored_image.borrow().is_some()
    }

    /// Waits until this node has loaded its metadata, and returns the latest image.
    pub(crate) async fn loaded_image(&self) -> Arc<Image> {
        // The wait cannot fail, because `self` holds the sender.
        let _ = self.stored_image.subscribe().wait_for(Option::is_some).await;
        self.acl_image()
    }

    /// Sets this node's response to discovery requests, which other nodes send to learn its identity and cluster
    /// membership. Those requests wait until the first call, because until then it is unknown whether this node has
    /// metadata.
    pub(crate) fn set_discovery_info(&self, info: DiscoveryInfo) {
        self.discovery_info.send_replace(Some(info));
    }

    /// Starts routing incoming Raft messages to `log` and forwarded requests to `controller`. Startup calls this
    /// again if it replaces a log that has lost entries.
    pub(crate) fn set_log(self: &Arc<Self>, log: Arc<LocalLog>, controller: ControllerHandle) {
        self.log.store(Some(log.clone()));
        self.controller.store(Some(Arc::new(controller)));
        self.env.tasks.spawn_control(Box::pin(self.clone().poll_while_unreachable(log.clone())));
        self.env.tasks.spawn_control(Box::pin(self.clone().prefetch_addresses(log)));
    }

    /// Resolves the host names of all nodes in advance, until `log` stops. Followers have no connection to each other
    /// before an election or a leader change, and DNS may be failing by then.
    async fn prefetch_addresses(self: Arc<Self>, log: Arc<LocalLog>) {
        let mut images = log.subscribe_cluster();
        while images.wait_for(|image| image.quorum().nth(1).is_some()).await.is_ok() && log.is_running() {
            let image = log.cluster_image();
            for member in image.quorum() {
                if member.port != 0 {
                    self.resolver.prefetch(&self.address(member).host);
                }
                let listener = self.broker_dialer.1.as_ref();
                if let Some(address) =
                    listener.and_then(|listener| endpoint(&image, BrokerId(member.node_id), listener))
                {
                    self.resolver.prefetch(&address.host);
                }
            }
            sleep(PREFETCH_INTERVAL).await;
        }
    }

    /// Handles a request from another node. An error is the reason why the connection must be closed.
    pub(crate) fn serve(
        self: &Arc<Self>,
        request: PeerRequest,
        connection: Weak<OpenConnection>,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        if request.request_type == PeerRequestType::Discovery {
            // The sender's address can be trusted: a node announces it only after verifying that its data directory is
            // not a copy of another running node's.
            if let Some(info) = DiscoveryInfo::decode(&request.body) {
                self.reported_addresses.lock().record(&info);
                self.exits.on_announcement(info.directory_id, connection);
            }
            let peers = self.clone();
            return Box::pin(async move {
                peers.discovery_response().await.ok_or_else(|| "this node is shutting down".to_owned())
            });
        }
        let own_cluster_id = self.cluster_id();
        let response = match request.request_type {
            // This node has not joined a cluster yet, so the Raft message is meant for a former member with the same
            // address. The message is dropped.
            PeerRequestType::Raft | PeerRequestType::Chunk if own_cluster_id.is_empty() => Ok(Bytes::new()),
            _ if request.cluster_id != own_cluster_id => Err(format!(
                "cluster ID mismatch: received an inter-node request for cluster {}, but this node belongs to \
                 cluster {own_cluster_id}",
                request.cluster_id
            )),
            PeerRequestType::Controller if self.is_stale(&request) => {
                Err("rejected a stale forwarded request: the sender has since opened a newer connection".to_owned())
            }
            PeerRequestType::Controller => {
                match self.controller.load_full().and_then(|controller| controller.serve(&request.body)) {
                    Some(response) => return Box::pin(async move { Ok(response.await) }),
                    None => Err(
                        "cannot handle a forwarded controller request: the request type is unknown, or this node is \
                     still starting"
                            .to_owned(),
                    ),
                }
            }
            // The network layer has already switched the connection. An error above closes it.
            PeerRequestType::Relay => Ok(Bytes::new()),
            PeerRequestType::ConfirmRelay => Ok(self.serve_confirm_relay(&request.body)),
            PeerRequestType::Report => return self.serve_report(request.body),
            PeerRequestType::Poll => match self.polling.serve(&request.body) {
                Ok(response) => {
                    self.exits.on_poll(&request.body, connection);
                    return Box::pin(async move { Ok(response.await) });
                }
                Err(reason) => Err(reason),
            },
            kind => {
                self.polling.was_contacted.store(true, Ordering::Relaxed);
                self.receive(kind, request.body).map(|()| Bytes::new())
            }
        };
        Box::pin(async move { response })
    }

    /// Passes a Raft message, or the message that a chunk completes, to the metadata log. If the log is not running
    /// yet, the message is dropped and Raft resends it.
    fn receive(&self, kind: PeerRequestType, body: Bytes) -> Result<(), String> {
        let message = match kind {
            PeerRequestType::Chunk => self.incoming.lock().add(&Chunk::decode(body).map_err(|e| e.to_string())?)?,
            _ => Some(body),
        };
        if let Some((log, message)) = self.log.load_full().zip(message) {
            log.receive(message);
        }
        Ok(())
    }

    fn is_stale(&self, request: &PeerRequest) -> bool {
        let mut latest_connections = self.latest_connections.lock();
        if latest_connections.len() >= MAX_NODES && !latest_connections.contains_key(&request.link) {
            latest_connections.clear();
        }
        let latest = latest_connections.entry(request.link).or_default();
        *latest = request.connection.max(*latest);
        request.connection < *latest
    }

    fn address(&self, member: &QuorumMember) -> HostPort {
        let image_offset = self.log.load_full().map_or(Offset::UNKNOWN, |log| log.image().offset());
        self.reported_addresses.lock().of(member, image_offset)
    }

    /// Returns the address of the quorum member with the given node ID, or `None` if there is no such member.
    pub(crate) fn address_of(&self, node_id: BrokerId) -> Option<HostPort> {
        let image = self.log.load_full()?.image();
        image.quorum().find(|member| BrokerId(member.node_id) == node_id).map(|member| self.address(member))
    }

    async fn discovery_response(&self) -> Option<Bytes> {
        self.discovery_info.subscribe().wait_for(Option::is_some).await.ok()?;
        self.own_info().as_ref().map(DiscoveryInfo::encode)
    }

    /// Returns this node's current identity and cluster state, or `None` until startup has determined them.
    fn own_info(&self) -> Option<DiscoveryInfo> {
        let info = self.discovery_info.borrow().clone()?;
        let controller = self.log.load_full().and_then(|log| log.leader().controller);
        let controller = match controller {
            Some(id) if id == info.node_id => Some(info.address.clone()),
            id => id.and_then(|id| self.address_of(id)).map(|address| (address.host, address.port)),
        };
        // A node that has lost entries does not vote, so forced recovery must not count it toward a majority.
        let intact_log = self.log.load_full().filter(|log| !log.has_lost_entries());
        let quorum = intact_log.and_then(|log| QuorumView::from_image(&log.image(), info.directory_id));
        let image = self.log.load_full().map(|log| log.image()).filter(|image| image.cluster_id().is_some());
        let cluster_level = image.as_ref().map_or(0, |image| image.feature_level());
        let cluster_created_ms = image.map(|image| image.created_ms());
        Some(DiscoveryInfo { controller, quorum, cluster_level, cluster_created_ms, ..info })
    }

    /// Returns this node's cluster ID, or an empty string if the node does not belong to a cluster yet.
    fn cluster_id(&self) -> String {
        self.discovery_info.borrow().as_ref().and_then(|info| info.cluster_id.clone()).unwrap_or_default()
    }

    /// Queues a request to another node. Requests of the same traffic class to the same address are sent in order.
    fn send_request(&self, address: HostPort, class: TrafficClass, kind: PeerRequestType, body: Bytes) -> PendingReply {
        self.send_request_as(self.cluster_id(), address, class, kind, body)
    }

    fn send_request_as(
        &self,
        cluster_id: String,
        address: HostPort,
        class: TrafficClass,
        kind: PeerRequestType,
        body: Bytes,
    ) -> PendingReply {
        let (reply, response) = oneshot::channel();
        let mut links = self.links.lock();
        let Links { by_class, status } = links.entry(address.clone()).or_default();
        let link = by_class.entry(class).or_insert_with(|| Link::new(self, address, class, status.clone()));
        link.send(QueuedRequest { cluster_id, kind, body, reply });
        response
    }

    /// Asks the nodes at all addresses concurrently for their identity and cluster state. Returns each address with its
    /// response, or with `None` if no valid response arrived.
    pub(crate) async fn discover(&self, addresses: &[HostPort]) -> Vec<(String, Option<DiscoveryInfo>)> {
        self.discover_with(addresses, Bytes::new()).await
    }

    /// Announces this node's current address to the nodes at `addresses`. Call this only after verifying that this
    /// node's data directory is not a copy of another running node's.
    pub(crate) async fn announce(&self, addresses: &[HostPort]) {
        let body = self.discovery_info.borrow().as_ref().map(DiscoveryInfo::encode).unwrap_or_default();
        self.discover_with(addresses, body).await;
    }

    async fn discover_with(&self, addresses: &[HostPort], body: Bytes) -> Vec<(String, Option<DiscoveryInfo>)> {
        let send_to = |address: &HostPort| {
            self.send_request(address.clone(), TrafficClass::Discovery, PeerRequestType::Discovery, body.clone())
        };
        let pending: Vec<_> = addresses.iter().map(send_to).collect();
        let mut responses = Vec::new();
        for (address, response) in addresses.iter().zip(pending) {
            let info = response.await.ok().and_then(Result::ok).and_then(|response| DiscoveryInfo::decode(&response));
            info.iter().for_each(|info| self.reported_addresses.lock().record(info));
            responses.push((address.to_string(), info));
        }
        responses
    }

    /// Sends a request to the controller of a cluster that this node has not joined yet.
    pub(crate) async fn send_to_controller(
        &self,
        cluster_id: String,
        address: HostPort,
        request: Bytes,
    ) -> Result<Bytes, SubmitError> {
        let class = TrafficClass::ControllerRequests(Lane::Cluster);
        let response = self.send_request_as(cluster_id, address, class, PeerRequestType::Controller, request);
        response.await.unwrap_or(Err(SubmitError::OutcomeUnknown))
    }
}

/// Returns the address that a broker has registered for the named listener.
fn endpoint(image: &Image, broker: BrokerId, listener: &str) -> Option<HostPort> {
    let endpoint = image.broker(broker)?.endpoints.iter().find(|endpoint| endpoint.listener == listener)?;
    Some(HostPort { host: endpoint.host.clone(), port: u16::try_from(endpoint.port).ok()? })
}

/// The recipient of a Raft message.
struct Route {
    directory_id: Uuid,
    address: HostPort,
    /// Whether the recipient may receive the message by polling. A node that others cannot connect to must not become
    /// or stay the controller, because brokers could not send it their heartbeats.
    may_poll: bool,
}

impl Peers {
    /// Queues a Raft message or a chunk on this node's connection to the recipient or, if there is no working
    /// connection and the recipient is polling, in its mailbox.
    fn send_raft(&self, to: &Route, kind: PeerRequestType, body: Bytes) -> PendingReply {
        let class = if kind == PeerRequestType::Chunk { TrafficClass::Snapshots } else { TrafficClass::Raft };
        let connected_to = self.links.lock().get(&to.address).and_then(|links| *links.status.connected_to.lock());
        let needs_mailbox = to.may_poll && connected_to != Some(to.directory_id);
        let mailbox = needs_mailbox.then(|| self.polling.mailbox(to.directory_id)).flatten();
        let has_listener = to.address.port != 0;
        if has_listener && mailbox.is_none() {
            return self.send_request(to.address.clone(), class, kind, body);
        }
        if has_listener && class == TrafficClass::Raft {
            // This copy makes the link try to connect. Raft tolerates duplicate messages.
            drop(self.send_request(to.address.clone(), class, kind, body.clone()));
        }
        let (reply, response) = oneshot::channel();
        // If the mailbox is missing or full, dropping the request closes its response channel.
        let request = QueuedRequest { cluster_id: String::new(), kind, body, reply };
        let _ = mailbox.map(|mailbox| mailbox.try_send(request).is_ok());
        response
    }

    /// Sends a snapshot in chunks, and returns whether all of them were sent.
    async fn send_snapshot(&self, to: &Route, snapshot: &Bytes) -> bool {
        for chunk in chunks::split(self.env.random.next_u64(), snapshot) {
            let response = self.send_raft(to, PeerRequestType::Chunk, chunk.encode());
            if !matches!(timeout(TrafficClass::Snapshots.request_timeout(), response).await, Ok(Ok(Ok(_)))) {
                return false;
            }
        }
        true
    }
}

impl raft::Peers for Peers {
    fn send(&self, to: Option<&QuorumMember>, message: OutgoingMessage) {
        let recipient = match to {
            Some(member) => Some((member.directory_id.uuid(), self.address(member))),
            None => self.reported_addresses.lock().find_member(&self.cluster_id(), message.to),
        };
        let Some((directory_id, address)) = recipient else { return };
        let route = Route { directory_id, address, may_poll: message.is_for_follower };
        if !message.is_snapshot {
            // Raft messages are one-way, so the response is discarded.
            return drop(self.send_raft(&route, PeerRequestType::Raft, message.bytes));
        }
        let Some((peers, log)) = self.weak_self.upgrade().zip(self.log.load_full()) else { return };
        self.env.tasks.spawn_control(Box::pin(async move {
            log.on_snapshot_sent(message.to, peers.send_snapshot(&route, &message.bytes).await);
        }));
    }

    fn is_connection_refused(&self, member: &QuorumMember) -> bool {
        self.has_exited(member)
    }
}

impl Forward for Peers {
    fn forward(&self, to: BrokerId, lane: Lane, request: Bytes) -> BoxFuture<'static, Result<Bytes, SubmitError>> {
        let class = match lane {
            Lane::Heartbeats => TrafficClass::Heartbeats,
            lane => TrafficClass::ControllerRequests(lane),
        };
        let response =
            self.address_of(to).map(|address| self.send_request(address, class, PeerRequestType::Controller, request));
        Box::pin(async move {
            response.ok_or(SubmitError::NotController)?.await.unwrap_or(Err(SubmitError::OutcomeUnknown))
        })
    }
}
