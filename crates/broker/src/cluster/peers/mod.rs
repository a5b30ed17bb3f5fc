//! What the nodes of a cluster say to each other beside what clients ask: who they are, messages about the metadata log, and what the
//! controller is to decide. It goes through the listeners of clients, as frames of its own (`chronik_protocol::peer`).

mod link;
mod pieces;

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use chronik_config::{BrokerConfig, HostPort, InterBrokerConfig};
use chronik_env::Env;
use chronik_env::net::BoxFuture;
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::Uuid;
use chronik_protocol::peer::{Ask, PeerRequest, Piece};
use chronik_protocol::types::BrokerId;
use chronik_quorum::formation::{Greeting, Quorum};
use chronik_quorum::raft::{self, Outgoing};
use chronik_quorum::{ControllerHandle, Forward, Lane, LocalLog, MetadataLog, SubmitError};
use chronik_security::Principal;
use chronik_tls::TlsError;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use link::{Asked, Link};
use pieces::Incoming;

use super::connection::Connection;
use super::dialer::Dialer;
use crate::error::StartError;

/// What has a connection of its own, so that it does not wait for others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Line {
    Greetings,
    Log,
    Snapshots,
    Decisions,
    Heartbeats,
}

impl Line {
    /// How long the oldest request may be unanswered.
    fn patience(self) -> Duration {
        match self {
            Line::Greetings | Line::Heartbeats => Duration::from_secs(2),
            // Taken at once, whatever becomes of it.
            Line::Log => Duration::from_millis(1500),
            // It has to arrive, and to be committed.
            Line::Snapshots | Line::Decisions => Duration::from_secs(30),
        }
    }
}

/// The connections to one node.
#[derive(Default)]
struct Links {
    by_line: HashMap<Line, Link>,
    lost: watch::Sender<()>,
    /// Whether the last attempt to connect met a closed port.
    refuses: Arc<AtomicBool>,
}

pub(crate) struct Peers {
    env: Env,
    /// The way to other nodes for what they say to each other.
    controllers: Arc<Dialer>,
    /// The way to replicas, and the name of the listener that it ends at where that is another one.
    brokers: (Arc<Dialer>, Option<String>),
    own: Weak<Peers>,
    /// What this node says of itself, once it knows.
    greeting: watch::Sender<Option<Greeting>>,
    log: OnceLock<Arc<LocalLog>>,
    controller: OnceLock<ControllerHandle>,
    incoming: Mutex<Incoming>,
    links: Mutex<HashMap<HostPort, Links>>,
    /// By link, the newest of its connections on which it asked for a decision. What comes on an earlier one is late: its sender was
    /// told that it is lost, and may have asked for something else since.
    newest: Mutex<HashMap<u64, u64>>,
    /// Where nodes say that they are, by their directories, and where they were as the metadata had it then: it may tell of an earlier
    /// address, and later of a newer one.
    addresses: Mutex<HashMap<Uuid, (HostPort, Option<HostPort>)>>,
}

/// Links that are remembered, and addresses: many times those that a cluster has.
const MAX_LINKS: usize = 1_000;

impl Peers {
    /// # Errors
    /// A keystore or truststore cannot be used, or the other nodes would have this one for a client.
    pub(crate) fn new(env: &Env, config: &BrokerConfig) -> Result<Arc<Self>, StartError> {
        let InterBrokerConfig { brokers, controllers } = &config.inter_broker;
        let to_controllers = Dialer::new(env, config, controllers)?;
        let to_brokers = match brokers.index == controllers.index {
            true => (to_controllers.clone(), None),
            false => (Dialer::new(env, config, brokers)?, Some(config.listeners[brokers.index].name.clone())),
        };
        let (log, controller) = (OnceLock::new(), OnceLock::new());
        Ok(Arc::new_cyclic(|own| Peers {
            env: env.clone(),
            controllers: to_controllers,
            brokers: to_brokers,
            own: own.clone(),
            greeting: watch::Sender::new(None),
            log,
            controller,
            incoming: Mutex::default(),
            links: Mutex::default(),
            newest: Mutex::default(),
            addresses: Mutex::default(),
        }))
    }

    /// Shows the certificates that `config` has now on connections to come.
    ///
    /// # Errors
    /// They cannot be used; those before stay in use.
    pub(crate) fn renew_certificates(&self, config: &BrokerConfig) -> Result<(), TlsError> {
        self.controllers.renew(config)?;
        self.brokers.0.renew(config)
    }

    /// Connects to a broker, to fetch from it as a client does.
    pub(super) async fn connect(&self, broker: BrokerId) -> io::Result<Connection> {
        let (dialer, listener) = &self.brokers;
        let address = match listener {
            Some(listener) => self.log.get().and_then(|log| endpoint(&log.image(), broker, listener)),
            None => self.address_of(broker),
        };
        let address = address.ok_or(io::ErrorKind::AddrNotAvailable)?;
        dialer.connect(&address).await.map(Connection::new)
    }

    /// Whom other nodes take this one for on a listener, if they meet there.
    pub(crate) fn principal_on(&self, config: &BrokerConfig, listener: usize) -> Option<Principal> {
        let InterBrokerConfig { brokers, controllers } = &config.inter_broker;
        let dialers = [(controllers, &self.controllers), (brokers, &self.brokers.0)];
        let (_, dialer) = dialers.into_iter().find(|(by, _)| by.index == listener)?;
        dialer.principal(&config.listeners[listener]).ok()
    }

    /// The metadata as far as they are known, also while the broker starts.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.log.get().map_or_else(Arc::default, |log| log.image())
    }

    /// What this node says of itself from now on. Others have to wait for it: it may have metadata, or not.
    pub(crate) fn greet_as(&self, greeting: Greeting) {
        self.greeting.send_replace(Some(greeting));
    }

    /// What other members say of the log goes there from now on, and what they ask to be decided to its controller.
    pub(crate) fn set_log(&self, log: Arc<LocalLog>, controller: ControllerHandle) {
        // There is one for the life of a broker.
        let _ = (self.log.set(log), self.controller.set(controller));
    }

    /// Answers another node. The error is why the connection has to end.
    pub(crate) fn serve(self: &Arc<Self>, request: PeerRequest) -> BoxFuture<'static, Result<Bytes, String>> {
        if request.ask == Ask::Greeting {
            // Who introduces itself is no copy of another one: it has greeted before.
            Greeting::decode(&request.body).iter().for_each(|greeting| self.note_address(greeting));
            let peers = self.clone();
            return Box::pin(async move { peers.greeting().await.ok_or_else(|| "the node stops".to_owned()) });
        }
        let own = self.cluster_id();
        let answer = match request.ask {
            // Its predecessor of the same address was a member. It is one itself once it is admitted.
            Ask::Log | Ask::Piece if own.is_empty() => Ok(Bytes::new()),
            _ if request.cluster_id != own => Err(format!(
                "a node of cluster {} takes this one, of cluster {own}, for one of its own",
                request.cluster_id
            )),
            Ask::Decision if self.is_late(&request) => Err("what another node asks comes too late".to_owned()),
            Ask::Decision => match self.controller.get().and_then(|controller| controller.serve(&request.body)) {
                Some(answer) => return Box::pin(async move { Ok(answer.await) }),
                None => Err("another node asks for a decision that is not known here, or too early".to_owned()),
            },
            Ask::Piece => match Piece::decode(request.body).map_err(|error| error.to_string()) {
                Ok(piece) => {
                    let added = self.incoming.lock().add(&piece);
                    added.map(|message| {
                        message.into_iter().for_each(|message| self.receive(message));
                        Bytes::new()
                    })
                }
                Err(error) => Err(error),
            },
            _ => {
                self.receive(request.body);
                Ok(Bytes::new())
            }
        };
        Box::pin(async move { answer })
    }

    /// A message about the metadata log. One that comes before there is a log is lost, and sent again.
    fn receive(&self, message: Bytes) {
        if let Some(log) = self.log.get() {
            log.receive(message);
        }
    }

    fn is_late(&self, request: &PeerRequest) -> bool {
        let mut newest = self.newest.lock();
        if newest.len() >= MAX_LINKS && !newest.contains_key(&request.link) {
            newest.clear();
        }
        let known = newest.entry(request.link).or_default();
        *known = request.connection.max(*known);
        request.connection < *known
    }

    fn note_address(&self, of: &Greeting) {
        let (host, port) = of.address.clone();
        let mut addresses = self.addresses.lock();
        if addresses.len() < MAX_LINKS {
            addresses.insert(of.directory_id, (HostPort { host, port }, None));
        }
    }

    /// Where a member is: as it says itself, else as the metadata has it.
    fn address(&self, member: &QuorumMember) -> HostPort {
        let known = HostPort { host: member.host.clone(), port: u16::try_from(member.port).unwrap_or(0) };
        let mut addresses = self.addresses.lock();
        let Some((said, known_then)) = addresses.get_mut(&member.directory_id.uuid()) else { return known };
        let is_newer = *known_then.get_or_insert_with(|| known.clone()) == known;
        if is_newer { said.clone() } else { known }
    }

    /// Where a member of the quorum is.
    pub(crate) fn address_of(&self, node_id: BrokerId) -> Option<HostPort> {
        let image = self.log.get()?.image();
        image.quorum().find(|member| member.node_id == node_id).map(|member| self.address(member))
    }

    async fn greeting(&self) -> Option<Bytes> {
        let mut greeting = self.greeting.subscribe();
        let greeting = greeting.wait_for(Option::is_some).await.ok()?.clone()?;
        let controller = self.log.get().and_then(|log| log.leader().controller);
        let controller = match controller {
            Some(id) if id == greeting.node_id => Some(greeting.address.clone()),
            id => id.and_then(|id| self.address_of(id)).map(|address| (address.host, address.port)),
        };
        let quorum = self.log.get().and_then(|log| Quorum::of(&log.image()));
        Some(Greeting { controller, quorum, ..greeting }.encode())
    }

    /// Empty while this node belongs to none.
    fn cluster_id(&self) -> String {
        self.greeting.borrow().as_ref().and_then(|own| own.cluster_id.clone()).unwrap_or_default()
    }

    /// Asks another node, after all that was asked on the same line before.
    fn ask(
        &self,
        address: HostPort,
        line: Line,
        ask: Ask,
        body: Bytes,
    ) -> oneshot::Receiver<Result<Bytes, SubmitError>> {
        self.ask_as(self.cluster_id(), address, line, ask, body)
    }

    fn ask_as(
        &self,
        cluster_id: String,
        address: HostPort,
        line: Line,
        ask: Ask,
        body: Bytes,
    ) -> oneshot::Receiver<Result<Bytes, SubmitError>> {
        let (reply, answer) = oneshot::channel();
        let mut links = self.links.lock();
        let Links { by_line, lost, refuses } = links.entry(address.clone()).or_default();
        let link = by_line.entry(line).or_insert_with(|| {
            Link::new(&self.env, self.controllers.clone(), address, line.patience(), lost.clone(), refuses.clone())
        });
        link.send(Asked { cluster_id, ask, body, reply });
        answer
    }

    /// Asks who is there, all at once; each answer with its address, `None` where nobody answers.
    pub(crate) async fn greet(&self, addresses: &[HostPort]) -> Vec<(String, Option<Greeting>)> {
        self.greet_with(addresses, Bytes::new()).await
    }

    /// The same, and tells them where this node is now. Only for one that has made sure that it is who it takes itself for.
    pub(crate) async fn introduce(&self, addresses: &[HostPort]) {
        let own = self.greeting.borrow().as_ref().map(Greeting::encode).unwrap_or_default();
        self.greet_with(addresses, own).await;
    }

    async fn greet_with(&self, addresses: &[HostPort], own: Bytes) -> Vec<(String, Option<Greeting>)> {
        let greet = |address: &HostPort| {
            (address.to_string(), self.ask(address.clone(), Line::Greetings, Ask::Greeting, own.clone()))
        };
        let asked: Vec<_> = addresses.iter().map(greet).collect();
        let mut answers = Vec::new();
        for (address, answer) in asked {
            let greeting = answer.await.ok().and_then(Result::ok).and_then(|answer| Greeting::decode(&answer));
            greeting.iter().for_each(|greeting| self.note_address(greeting));
            answers.push((address, greeting));
        }
        answers
    }

    /// Asks the controller of a cluster that this node does not belong to yet.
    pub(crate) async fn ask_controller(
        &self,
        cluster_id: String,
        address: HostPort,
        request: Bytes,
    ) -> Result<Bytes, SubmitError> {
        let answer = self.ask_as(cluster_id, address, Line::Decisions, Ask::Decision, request).await;
        answer.unwrap_or(Err(SubmitError::OutcomeUnknown))
    }
}

/// Where a broker has a listener.
fn endpoint(image: &Image, broker: BrokerId, listener: &str) -> Option<HostPort> {
    let endpoint = image.broker(broker)?.endpoints.iter().find(|endpoint| endpoint.listener == listener)?;
    Some(HostPort { host: endpoint.host.clone(), port: u16::try_from(endpoint.port).ok()? })
}

impl raft::Peers for Peers {
    fn send(&self, to: &QuorumMember, message: Outgoing) {
        let address = self.address(to);
        if !message.is_snapshot {
            // Nobody waits for the answer.
            return drop(self.ask(address, Line::Log, Ask::Log, message.bytes));
        }
        let Some((peers, log)) = self.own.upgrade().zip(self.log.get().cloned()) else { return };
        self.env.tasks.spawn_control(Box::pin(async move {
            let mut is_sent = true;
            for piece in pieces::cut(peers.env.random.next_u64(), &message.bytes) {
                let answer = peers.ask(address.clone(), Line::Snapshots, Ask::Piece, piece.encode()).await;
                is_sent = matches!(answer, Ok(Ok(_)));
                if !is_sent {
                    break;
                }
            }
            log.sent_snapshot(message.to, is_sent);
        }));
    }

    fn refuses(&self, member: &QuorumMember) -> bool {
        let links = self.links.lock();
        links.get(&self.address(member)).is_some_and(|links| links.refuses.load(Ordering::Relaxed))
    }
}

impl Forward for Peers {
    fn forward(&self, to: BrokerId, lane: Lane, request: Bytes) -> BoxFuture<'static, Result<Bytes, SubmitError>> {
        let line = match lane {
            Lane::Decisions => Line::Decisions,
            Lane::Heartbeats => Line::Heartbeats,
        };
        let answer = self.address_of(to).map(|address| self.ask(address, line, Ask::Decision, request));
        Box::pin(async move {
            match answer {
                Some(answer) => answer.await.unwrap_or(Err(SubmitError::OutcomeUnknown)),
                None => Err(SubmitError::NotController),
            }
        })
    }
}
