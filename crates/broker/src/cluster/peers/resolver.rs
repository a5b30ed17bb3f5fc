//! Resolves the host names of other nodes and remembers the last result, so that slow or failing DNS does not delay
//! reconnecting (`docs/decisions/quorum.md`).
//!
//! Lookups run in the background and are never canceled, so a result that arrives too late for one connection attempt
//! serves the next.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_config::HostPort;
use chronik_env::Env;
use chronik_env::net::{BoxFuture, Stream};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

/// Timeout for establishing a TCP connection to one IP address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time that a connection attempt waits for a host name that has never been resolved.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between lookups of one host name. A result counts as current for this long.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which an unfinished lookup is repeated. It doubles with each unfinished lookup of the host name.
const HANGING_LOOKUP_BACKOFF: Duration = Duration::from_secs(2);
/// Maximum number of unfinished lookups of one host name. Each occupies a thread.
const MAX_RUNNING_LOOKUPS: u32 = 12;
/// Maximum number of remembered host names. It is many times the number that a cluster needs.
const MAX_HOSTS: usize = 10_000;

/// The remembered IP addresses of other nodes, by host name.
pub(super) struct Resolver {
    env: Env,
    hosts: Mutex<HashMap<String, Arc<Host>>>,
}

struct Host {
    env: Env,
    name: String,
    lookups: watch::Sender<Lookups>,
}

/// The state of the lookups of one host name. Lookups are numbered from 1.
#[derive(Default)]
struct Lookups {
    /// The result of the newest successful lookup, or empty if none has succeeded.
    addresses: Vec<SocketAddr>,
    /// The number of the lookup that returned `addresses`, and the time at which it finished.
    resolved: Option<(u64, Instant)>,
    /// The error of the last lookup that finished, if it failed.
    error: Option<String>,
    started: u64,
    started_at: Option<Instant>,
    /// The highest number of a finished lookup.
    finished: u64,
    running: u32,
}

impl Resolver {
    pub(super) fn new(env: &Env) -> Arc<Self> {
        Arc::new(Resolver { env: env.clone(), hosts: Mutex::default() })
    }

    /// Opens a TCP connection to the last known IP address of `address`, and looks the name up again in the background.
    /// If that lookup shows that the host has moved, reading from the returned stream fails, because the old IP address
    /// may now belong to another node.
    ///
    /// # Errors
    ///
    /// Fails if the name has never been resolved, or if none of its IP addresses accepts the connection in time.
    pub(super) async fn connect(&self, address: &HostPort) -> io::Result<Box<dyn Stream>> {
        if let Ok(ip) = address.host.parse() {
            return self.connect_to(SocketAddr::new(ip, address.port)).await;
        }
        let host = self.host(&address.host);
        let (addresses, outdated_lookup) = host.addresses().await?;
        let mut last_error = io::Error::from(io::ErrorKind::AddrNotAvailable);
        for mut candidate in addresses {
            candidate.set_port(address.port);
            match (self.connect_to(candidate).await, outdated_lookup) {
                (Ok(stream), None) => return Ok(stream),
                (Ok(stream), Some(lookup)) => {
                    let has_moved = Some(Box::pin(host.has_moved(candidate.ip(), lookup)) as BoxFuture<'_, _>);
                    return Ok(Box::new(UnconfirmedStream { stream, has_moved }));
                }
                (Err(error), _) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Starts a lookup of `name` if it has never been resolved, so that its address is known before it is needed.
    pub(super) fn prefetch(&self, name: &str) {
        if name.parse::<IpAddr>().is_err() {
            let host = self.host(name);
            if host.lookups.borrow().resolved.is_none() {
                host.refresh();
            }
        }
    }

    /// Returns whether the last finished lookup of `name` failed.
    pub(super) fn has_failed(&self, name: &str) -> bool {
        self.hosts.lock().get(name).is_some_and(|host| host.lookups.borrow().error.is_some())
    }

    async fn connect_to(&self, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
        timeout(CONNECT_TIMEOUT, self.env.net.connect(address)).await?
    }

    fn host(&self, name: &str) -> Arc<Host> {
        let mut hosts = self.hosts.lock();
        if hosts.len() > MAX_HOSTS {
            hosts.clear();
        }
        let new = || Host { env: self.env.clone(), name: name.to_owned(), lookups: watch::Sender::default() };
        hosts.entry(name.to_owned()).or_insert_with(|| Arc::new(new())).clone()
    }
}

impl Host {
    /// Returns the last known addresses and, unless they are current, the number of the lookup that returned them.
    async fn addresses(self: &Arc<Self>) -> io::Result<(Vec<SocketAddr>, Option<u64>)> {
        self.refresh();
        let mut updates = self.lookups.subscribe();
        let is_decided = |lookups: &Lookups| lookups.resolved.is_some() || lookups.finished == lookups.started;
        let _ = timeout(FIRST_LOOKUP_TIMEOUT, updates.wait_for(is_decided)).await;
        let lookups = updates.borrow();
        let Some((lookup, resolved_at)) = lookups.resolved else {
            let reason = lookups.error.as_deref().unwrap_or("the lookup has not finished");
            let message = format!("cannot resolve {}: {reason}", self.name);
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, message));
        };
        Ok((lookups.addresses.clone(), (resolved_at.elapsed() >= LOOKUP_INTERVAL).then_some(lookup)))
    }

    /// Looks the name up until a lookup after `outdated_lookup` succeeds, and returns whether its result lacks `ip`.
    async fn has_moved(self: Arc<Self>, ip: IpAddr, outdated_lookup: u64) -> bool {
        let mut updates = self.lookups.subscribe();
        let is_newer = |lookups: &Lookups| lookups.resolved.is_some_and(|(lookup, _)| lookup > outdated_lookup);
        while timeout(LOOKUP_INTERVAL, updates.wait_for(is_newer)).await.is_err() {
            self.refresh();
        }
        updates.borrow().addresses.iter().all(|address| address.ip() != ip)
    }

    /// Starts a lookup in the background if one is due.
    fn refresh(self: &Arc<Self>) {
        let mut started = None;
        self.lookups.send_if_modified(|lookups| {
            started = lookups.start(Instant::now());
            false
        });
        let (Some(lookup), host) = (started, self.clone()) else { return };
        self.env.tasks.spawn_control(Box::pin(async move {
            let result = host.env.net.resolve(&host.name, 0).await;
            host.lookups.send_modify(|lookups| lookups.finish(&host.name, lookup, result));
        }));
    }
}

impl Lookups {
    /// Records the start of a lookup and returns its number, or returns `None` if no lookup is due.
    fn start(&mut self, now: Instant) -> Option<u64> {
        let is_hanging = self.finished < self.started;
        let interval = if is_hanging { HANGING_LOOKUP_BACKOFF * (1 << self.running) } else { LOOKUP_INTERVAL };
        if self.running == MAX_RUNNING_LOOKUPS || self.started_at.is_some_and(|at| now < at + interval) {
            return None;
        }
        (self.started, self.started_at, self.running) = (self.started + 1, Some(now), self.running + 1);
        Some(self.started)
    }

    fn finish(&mut self, host: &str, lookup: u64, result: io::Result<Vec<SocketAddr>>) {
        (self.finished, self.running) = (self.finished.max(lookup), self.running - 1);
        if self.resolved.is_some_and(|(newest, _)| newest > lookup) {
            return;
        }
        match result {
            Ok(addresses) => {
                if self.error.take().is_some() {
                    info!(host, "resolved the host name of a node after earlier lookups failed");
                }
                (self.addresses, self.resolved) = (addresses, Some((lookup, Instant::now())));
            }
            Err(error) => {
                if self.error.replace(error.to_string()).is_none() {
                    let last_known: Vec<_> = self.addresses.iter().map(SocketAddr::ip).collect();
                    warn!(host, ?last_known, "cannot resolve the host name of a node; retrying: {error}");
                }
            }
        }
    }
}

/// A connection to a remembered IP address.
struct UnconfirmedStream {
    stream: Box<dyn Stream>,
    /// The pending check of the IP address, or `None` once it has finished.
    has_moved: Option<BoxFuture<'static, bool>>,
}

impl Stream for UnconfirmedStream {
    fn discard_unsent_on_close(&self) -> io::Result<()> {
        self.stream.discard_unsent_on_close()
    }
}

impl AsyncRead for UnconfirmedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(Poll::Ready(has_moved)) = self.has_moved.as_mut().map(|check| check.as_mut().poll(cx)) {
            self.has_moved = None;
            if has_moved {
                let message = "the host name of the node now resolves to another IP address";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, message)));
            }
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for UnconfirmedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
