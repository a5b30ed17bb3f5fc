//! The Kafka clients that act on behalf of callers, and the limits on each caller.
//!
//! A caller keeps a few clients between requests, like any Kafka application. A broker throttles a client by not
//! reading from its connection, which would have no effect if every request opened a new one.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use chronik_broker::Caller;
use chronik_client::{Client, ClientOptions, Producer};
use chronik_config::HostPort;
use chronik_env::net::{BoxFuture, ListenOptions, Listener, Net, Stream};
use chronik_metadata::Topic;
use chronik_protocol::types::BrokerId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};

use crate::context::Context;
use crate::error::{Error, Result};

/// The `client.id` of the API's Kafka requests, to which quotas can refer.
pub(crate) const CLIENT_ID: &str = "chronik-http";
/// The number of requests of one caller that are handled at once. Further requests wait.
const MAX_REQUESTS: usize = 8;
/// The number of producers that a caller keeps between requests.
const MAX_IDLE_PRODUCERS: usize = 64;
/// The number of a caller's requests that can use a Kafka client at once.
const MAX_CLIENTS: usize = 4;
/// The number of tails that one caller can have open. Each has its own Kafka connections and compiled filters.
const MAX_TAILS: usize = 64;
/// The number of a caller's tails that can fetch at once, which bounds the memory of their decoded records.
const MAX_TAIL_FETCHES: usize = 4;
/// The longest throttle time that a request waits for. With a longer one, it is rejected.
const MAX_THROTTLE_WAIT: Duration = Duration::from_secs(1);
/// The time without requests after which a caller's clients are closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const KAFKA_REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// The memory for the decoded assignments of one group, which holds 200,000 partitions with names of 50 bytes.
const MAX_ASSIGNMENT_BYTES: usize = 16 << 20;
/// The timeout of requests that only look something up, so that a frozen node delays a page only briefly.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of each caller, by principal and IP address.
#[derive(Default)]
pub(crate) struct Accounts(Mutex<BTreeMap<(String, IpAddr), Arc<Account>>>);

/// The clients and limits of one caller.
pub(crate) struct Account {
    requests: Arc<Semaphore>,
    leases: Arc<Semaphore>,
    tails: Arc<Semaphore>,
    tail_fetches: Arc<Semaphore>,
    idle_clients: Mutex<Vec<Client>>,
    /// The producers, least recently used first. A new producer for each request would soon exhaust the producer state
    /// that brokers keep for the user.
    idle_producers: Mutex<VecDeque<Producer>>,
    /// The time of the last request, or the end of the throttle time if that is later.
    busy_until: Mutex<Instant>,
}

/// A Kafka client that returns to its caller's account when it is dropped.
pub(crate) struct ClientLease {
    client: Option<Client>,
    account: Arc<Account>,
    _permit: OwnedSemaphorePermit,
}

impl Accounts {
    pub(crate) fn of(&self, caller: &Caller) -> Arc<Account> {
        let new = || {
            let [requests, leases, tails, tail_fetches] =
                [MAX_REQUESTS, MAX_CLIENTS, MAX_TAILS, MAX_TAIL_FETCHES].map(|n| Arc::new(Semaphore::new(n)));
            Arc::new(Account {
                requests,
                leases,
                tails,
                tail_fetches,
                idle_clients: Mutex::default(),
                idle_producers: Mutex::default(),
                busy_until: Instant::now().into(),
            })
        };
        self.0.lock().entry((caller.login().principal().to_string(), caller.ip())).or_insert_with(new).clone()
    }

    pub(crate) fn release_idle(&self) {
        self.0.lock().retain(|_, account| {
            let is_in_use = Arc::strong_count(account) > 1 || account.tails.available_permits() < MAX_TAILS;
            is_in_use || account.busy_until.lock().elapsed() < IDLE_TIMEOUT
        });
    }
}

impl Account {
    /// Waits until the caller may start another request.
    pub(crate) async fn admit_request(&self) -> Result<OwnedSemaphorePermit> {
        let permit = acquire(&self.requests).await;
        let left = self.busy_until.lock().saturating_duration_since(Instant::now());
        if left > MAX_THROTTLE_WAIT {
            return Err(Error::throttled(left));
        }
        if !left.is_zero() {
            sleep(left).await;
        }
        Ok(permit)
    }

    /// Waits until a tail of the caller may fetch.
    pub(crate) async fn admit_tail_fetch(&self) -> OwnedSemaphorePermit {
        let permit = acquire(&self.tail_fetches).await;
        let busy_until = *self.busy_until.lock();
        sleep_until(busy_until).await;
        permit
    }

    pub(crate) fn admit_tail(&self) -> Result<OwnedSemaphorePermit> {
        let message = format!("you already have {MAX_TAILS} tails open on this node");
        self.tails.clone().try_acquire_owned().map_err(|_| Error::too_many(message, Duration::from_secs(5)))
    }

    /// Delays the caller's next requests by a throttle time, which may be zero.
    pub(crate) fn throttle(&self, time: Duration) {
        let mut busy_until = self.busy_until.lock();
        *busy_until = (*busy_until).max(Instant::now() + time);
    }

    /// Returns an idle producer whose metadata of `topic` is current.
    pub(crate) fn take_producer(&self, topic: &Topic) -> Option<Producer> {
        let is_current = |producer: &Producer| {
            let leaders = producer.topic().partitions.iter().map(|partition| BrokerId(partition.leader));
            producer.topic().id == topic.id && leaders.eq(topic.partitions().iter().map(|state| state.leader))
        };
        let mut idle = self.idle_producers.lock();
        idle.iter().rposition(is_current).and_then(|index| idle.remove(index))
    }

    /// Keeps a producer for later requests. None of its batches may have failed, because that leaves a sequence gap.
    pub(crate) fn keep_producer(&self, producer: Producer) {
        let mut idle = self.idle_producers.lock();
        if idle.len() == MAX_IDLE_PRODUCERS {
            idle.pop_front();
        }
        idle.push_back(producer);
    }

    pub(crate) async fn lease(self: Arc<Self>, context: &Context) -> ClientLease {
        let _permit = acquire(&self.leases).await;
        let bootstrap = bootstrap_servers(context);
        let idle = self.idle_clients.lock().pop().filter(|client| client.bootstrap_servers() == bootstrap);
        ClientLease { client: Some(idle.unwrap_or_else(|| new_client(context))), account: self, _permit }
    }
}

pub(crate) async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    semaphore.clone().acquire_owned().await.expect("the semaphores of the API are never closed")
}

/// Creates a client that acts as the caller and is not shared with its other requests.
pub(crate) fn new_client(context: &Context) -> Client {
    let options = ClientOptions {
        client_id: CLIENT_ID.to_owned(),
        connect_timeout: CONNECT_TIMEOUT,
        request_timeout: KAFKA_REQUEST_TIMEOUT,
        max_assignment_bytes: MAX_ASSIGNMENT_BYTES,
        ..ClientOptions::default()
    };
    Client::new(Arc::new(RelayNet(context.caller.clone())), bootstrap_servers(context), options).with_router(address_of)
}

/// Returns this node if it serves clients, and otherwise the other unfenced brokers followed by this node.
fn bootstrap_servers(context: &Context) -> Vec<HostPort> {
    let gateway = &context.state.gateway;
    let image = gateway.metadata().image();
    let own_id = gateway.node_id();
    let others = image.brokers().filter(|broker| !broker.fenced && broker.id != own_id && !gateway.is_serving());
    others.map(|broker| broker.id).chain([own_id]).map(|id| address_of(id.0)).collect()
}

/// Returns the name under which [`RelayNet`] reaches a broker. Advertised addresses may work only outside the cluster.
fn address_of(node_id: i32) -> HostPort {
    HostPort { host: format!("node-{node_id}"), port: 0 }
}

/// A network whose connections carry the identity of one caller. The IPv4 address of a broker is its node ID.
struct RelayNet(Caller);

impl Net for RelayNet {
    fn bind(&self, _: SocketAddr, _: ListenOptions) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let IpAddr::V4(ip) = address.ip() else { return Err(io::ErrorKind::AddrNotAvailable.into()) };
            self.0.connect(BrokerId(ip.to_bits().cast_signed())).await
        })
    }

    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let node_id = host.strip_prefix("node-").and_then(|id| id.parse().ok()).ok_or(io::ErrorKind::AddrNotAvailable);
        Box::pin(async move { Ok(vec![SocketAddr::from((Ipv4Addr::from_bits(node_id?), port))]) })
    }
}

impl Deref for ClientLease {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.client.as_ref().expect("a lease has its client until it is dropped")
    }
}

impl DerefMut for ClientLease {
    fn deref_mut(&mut self) -> &mut Client {
        self.client.as_mut().expect("a lease has its client until it is dropped")
    }
}

impl Drop for ClientLease {
    fn drop(&mut self) {
        if let Some(mut client) = self.client.take() {
            client.close_busy_connections();
            client.set_request_timeout(KAFKA_REQUEST_TIMEOUT);
            self.account.throttle(client.take_throttle());
            self.account.idle_clients.lock().push(client);
        }
    }
}
