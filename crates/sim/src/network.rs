//! A simulated TCP network.
//!
//! Connections deliver bytes in order, after a random latency. While a link is down, the sender retransmits with
//! exponential backoff, so data arrives late instead of being lost, even after the sender has closed its socket. A host
//! that has lost power does not respond, and resets its old connections when it is back. Acknowledgments are not
//! modeled, so data still flows over the working direction of a link that is down in the other direction.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use chronik_env::net::{BoxFuture, Incoming, Listener, Stream};
use chronik_protocol::rng::Rng;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::executor::elapsed_ms;

/// The first and the longest interval between retransmissions in milliseconds, as on Linux.
const RETRANSMIT_MS: [u64; 2] = [200, 120_000];
/// The number of bytes that can be in flight or unread in one direction of a connection before a write waits.
const WINDOW_BYTES: usize = 1 << 20;
/// The address of the first host. The other hosts follow it.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 1);

/// The index of a host, in the order in which the hosts were added.
pub type HostId = usize;
/// The index of a socket. The two ends of a connection differ in the lowest bit.
type SocketId = usize;

/// The state of one direction of the link between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Packets arrive after a short random latency.
    Up,
    /// Packets arrive late.
    Slow {
        /// The one-way latency in milliseconds.
        latency_ms: u64,
    },
    /// Packets are dropped.
    Down,
    /// A firewall drops the packets of the connections that the sender opens. Those that the receiver opens still work.
    Blocked,
    /// Like `Blocked`, but the firewall responds to each packet with a reset.
    Rejected,
}

pub struct Network(Mutex<State>);

struct State {
    hosts: Vec<Host>,
    /// The links that are not [`Link::Up`], by sender and receiver.
    links: BTreeMap<(HostId, HostId), Link>,
    sockets: Vec<Socket>,
    /// For each socket with packets to send, the time in milliseconds at which the first one is due. Entries for
    /// packets that were discarded stay until they are due.
    events: BinaryHeap<Reverse<(u64, SocketId)>>,
    /// The waker of the executor while it waits for the next event.
    executor: Option<Waker>,
    max_latency_ms: u64,
    rng: Rng,
}

struct Host {
    name: String,
    has_power: bool,
    /// For each port that a listener is bound to, the connections that it has not accepted yet, and its waker.
    listeners: BTreeMap<u16, (VecDeque<SocketId>, Option<Waker>)>,
    /// The number of times that all of the host's sockets were closed.
    generation: u64,
}

#[derive(Default)]
struct Socket {
    host: HostId,
    port: u16,
    phase: Phase,
    /// The packets that have not reached the other end, each with the earliest time of its arrival in milliseconds.
    outgoing: VecDeque<(u64, Packet)>,
    /// The current interval between retransmissions in milliseconds, or 0 if the last packet arrived.
    backoff_ms: u64,
    received: VecDeque<Bytes>,
    /// The number of bytes for this socket that are in flight or unread.
    queued_bytes: usize,
    has_received_fin: bool,
    resets_on_close: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    Connecting,
    Open,
    Failed(ErrorKind),
    #[default]
    Closed,
}

enum Packet {
    Syn,
    SynAck,
    Data(Bytes),
    Fin,
    Reset,
}

fn ip_of(host: HostId) -> IpAddr {
    Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + host as u32).into()
}

fn wake(waker: &mut Option<Waker>) {
    waker.take().into_iter().for_each(Waker::wake);
}

impl Network {
    pub fn new(seed: u64, max_latency_ms: u64) -> Self {
        let (hosts, links, sockets, events) = Default::default();
        Network(Mutex::new(State { hosts, links, sockets, events, executor: None, max_latency_ms, rng: Rng(seed) }))
    }

    pub fn add_host(&self, name: &str) -> HostId {
        let hosts = &mut self.0.lock().hosts;
        hosts.push(Host { name: name.to_owned(), has_power: true, listeners: BTreeMap::new(), generation: 0 });
        hosts.len() - 1
    }

    pub fn host(&self, name: &str) -> Option<HostId> {
        self.0.lock().hosts.iter().position(|host| host.name == name)
    }

    pub fn host_count(&self) -> usize {
        self.0.lock().hosts.len()
    }

    /// Returns the address of a host name or IP address literal.
    pub fn lookup(&self, name: &str) -> Option<IpAddr> {
        self.host(name).map(ip_of).or_else(|| name.parse().ok())
    }

    pub fn set_link(&self, from: HostId, to: HostId, link: Link) {
        let links = &mut self.0.lock().links;
        match link {
            Link::Up => links.remove(&(from, to)),
            _ => links.insert((from, to), link),
        };
    }

    pub fn heal_links(&self) {
        self.0.lock().links.clear();
    }

    /// Ends every backoff, so that no old request arrives after this.
    pub fn retransmit_now(&self) {
        let State { sockets, events, .. } = &mut *self.0.lock();
        for (id, socket) in sockets.iter_mut().enumerate().filter(|(_, socket)| socket.backoff_ms > 0) {
            if let Some((due_ms, _)) = socket.outgoing.front_mut() {
                *due_ms = elapsed_ms();
                events.push(Reverse((*due_ms, id)));
            }
        }
    }

    /// Closes all sockets of a host, as its operating system does when the process exits.
    pub fn close_sockets(&self, host: HostId) {
        let mut state = self.0.lock();
        state.hosts[host].listeners.clear();
        state.hosts[host].generation += 1;
        for id in 0..state.sockets.len() {
            if state.sockets[id].host == host {
                state.close(id);
            }
        }
    }

    /// Makes a host forget its sockets and stop responding.
    pub fn power_off(&self, host: HostId) {
        self.close_sockets(host);
        let mut state = self.0.lock();
        state.hosts[host].has_power = false;
        state.sockets.iter_mut().filter(|socket| socket.host == host).for_each(|socket| socket.outgoing.clear());
    }

    pub fn power_on(&self, host: HostId) {
        self.0.lock().hosts[host].has_power = true;
    }

    /// Delivers the packets that are due.
    pub fn deliver(&self) {
        let mut state = self.0.lock();
        state.executor = None;
        while let Some(Reverse((_, id))) = state.events.peek().copied().filter(|next| next.0.0 <= elapsed_ms()) {
            state.events.pop();
            state.transmit(id);
        }
    }

    /// Returns the time in milliseconds at which the next packet is due, or `u64::MAX`. `waker` is woken if a packet
    /// is sent before the next call to [`Network::deliver`].
    pub fn next_event_ms(&self, waker: &Waker) -> u64 {
        let mut state = self.0.lock();
        state.executor = Some(waker.clone());
        state.events.peek().map_or(u64::MAX, |next| next.0.0)
    }

    pub fn bind(self: &Arc<Self>, host: HostId, mut address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let Host { listeners, generation, .. } = &mut self.0.lock().hosts[host];
        if address.port() == 0 {
            address.set_port(listeners.keys().last().map_or(1_024, |port| port + 1));
        }
        if listeners.contains_key(&address.port()) {
            return Err(ErrorKind::AddrInUse.into());
        }
        listeners.insert(address.port(), Default::default());
        Ok(Box::new(SimListener { network: self.clone(), host, generation: *generation, address }))
    }

    pub async fn connect(self: &Arc<Self>, host: HostId, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
        let id = self.0.lock().open(host, address)?;
        let stream = SimStream { network: self.clone(), id };
        poll_fn(|cx| {
            let socket = &mut self.0.lock().sockets[id];
            match socket.phase {
                Phase::Connecting => socket.writer = Some(cx.waker().clone()),
                _ => return Poll::Ready(socket.check_open()),
            }
            Poll::Pending
        })
        .await?;
        Ok(Box::new(stream))
    }
}

impl State {
    fn open(&mut self, host: HostId, address: SocketAddr) -> io::Result<SocketId> {
        let is_target = |other: &HostId| ip_of(*other) == address.ip() || address.ip().is_loopback() && *other == host;
        let target = (0..self.hosts.len()).find(is_target).ok_or(ErrorKind::HostUnreachable)?;
        let id = self.sockets.len();
        let port = 32_768 + (id / 2 % 32_768) as u16;
        self.sockets.push(Socket { host, port, phase: Phase::Connecting, ..Socket::default() });
        self.sockets.push(Socket { host: target, port: address.port(), ..Socket::default() });
        self.send(id, Packet::Syn);
        Ok(id)
    }

    fn link_of(&self, id: SocketId) -> Link {
        let from = |id: SocketId| self.links.get(&(self.sockets[id].host, self.sockets[id ^ 1].host)).copied();
        // The socket that opened a connection has the even index.
        match (from(id & !1), from(id)) {
            (Some(Link::Blocked), _) => Link::Down,
            (Some(Link::Rejected), _) => Link::Rejected,
            (_, None | Some(Link::Blocked | Link::Rejected)) => Link::Up,
            (_, Some(link)) => link,
        }
    }

    fn send(&mut self, id: SocketId, packet: Packet) {
        let latency_ms = match self.link_of(id) {
            Link::Slow { latency_ms } => latency_ms,
            // The minimum of three samples makes most packets fast and a few slow.
            _ => 1 + (0..3).map(|_| self.rng.below(self.max_latency_ms)).min().unwrap_or(0),
        };
        let outgoing = &mut self.sockets[id].outgoing;
        let due_ms = elapsed_ms() + latency_ms;
        outgoing.push_back((due_ms, packet));
        if outgoing.len() == 1 {
            self.events.push(Reverse((due_ms, id)));
            wake(&mut self.executor);
        }
    }

    /// Delivers a socket's first packet if it is due, or schedules its retransmission.
    fn transmit(&mut self, id: SocketId) {
        let link = self.link_of(id);
        let has_power = self.hosts[self.sockets[id ^ 1].host].has_power;
        let socket = &mut self.sockets[id];
        let Some((_, packet)) = socket.outgoing.pop_front_if(|(due_ms, _)| *due_ms <= elapsed_ms()) else { return };
        match packet {
            Packet::Syn if !has_power => socket.fail(ErrorKind::HostUnreachable),
            _ if link == Link::Rejected => self.receive(id, Packet::Reset),
            _ if link == Link::Down || !has_power => {
                socket.backoff_ms = (2 * socket.backoff_ms).clamp(RETRANSMIT_MS[0], RETRANSMIT_MS[1]);
                socket.outgoing.push_front((elapsed_ms() + socket.backoff_ms, packet));
            }
            _ => {
                socket.backoff_ms = 0;
                self.receive(id ^ 1, packet);
            }
        }
        if let Some((due_ms, _)) = self.sockets[id].outgoing.front() {
            self.events.push(Reverse((*due_ms, id)));
        }
    }

    fn receive(&mut self, id: SocketId, packet: Packet) {
        let socket = &mut self.sockets[id];
        match (packet, socket.phase) {
            (Packet::Syn, _) => match self.hosts[socket.host].listeners.get_mut(&socket.port) {
                Some((backlog, listener)) => {
                    socket.phase = Phase::Open;
                    backlog.push_back(id);
                    wake(listener);
                    self.send(id, Packet::SynAck);
                }
                None => self.send(id, Packet::Reset),
            },
            (Packet::SynAck, Phase::Connecting) => {
                socket.phase = Phase::Open;
                wake(&mut socket.writer);
            }
            (Packet::Data(bytes), Phase::Open) => {
                socket.received.push_back(bytes);
                wake(&mut socket.reader);
            }
            (Packet::Fin, _) => {
                socket.has_received_fin = true;
                wake(&mut socket.reader);
            }
            (Packet::Reset, Phase::Connecting) => socket.fail(ErrorKind::ConnectionRefused),
            (Packet::Reset, Phase::Open) => socket.fail(ErrorKind::ConnectionReset),
            (Packet::Reset, _) => socket.outgoing.clear(),
            (Packet::SynAck | Packet::Data(_), _) => self.send(id, Packet::Reset),
        }
    }

    fn close(&mut self, id: SocketId) {
        let socket = &mut self.sockets[id];
        let phase = std::mem::take(&mut socket.phase);
        let resets = socket.resets_on_close;
        if phase == Phase::Closed {
            return;
        }
        if phase == Phase::Connecting || resets {
            socket.outgoing.clear();
        }
        let has_unread_data = !std::mem::take(&mut socket.received).is_empty();
        if phase == Phase::Open {
            self.send(id, if resets || has_unread_data { Packet::Reset } else { Packet::Fin });
        }
    }
}

impl Socket {
    fn fail(&mut self, error: ErrorKind) {
        self.phase = Phase::Failed(error);
        self.outgoing.clear();
        wake(&mut self.reader);
        wake(&mut self.writer);
    }

    fn check_open(&self) -> io::Result<()> {
        match self.phase {
            Phase::Open => Ok(()),
            Phase::Failed(error) => Err(error.into()),
            Phase::Connecting | Phase::Closed => Err(ErrorKind::NotConnected.into()),
        }
    }
}

struct SimListener {
    network: Arc<Network>,
    host: HostId,
    generation: u64,
    address: SocketAddr,
}

impl Listener for SimListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Box<dyn Incoming>>> {
        Box::pin(poll_fn(|cx| {
            let listeners = &mut self.network.0.lock().hosts[self.host].listeners;
            let (backlog, waker) = listeners.get_mut(&self.address.port()).ok_or(ErrorKind::NotConnected)?;
            let Some(id) = backlog.pop_front() else {
                *waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready(Ok(Box::new(SimStream { network: self.network.clone(), id }) as Box<dyn Incoming>))
        }))
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let mut state = self.network.0.lock();
        let host = &mut state.hosts[self.host];
        if host.generation == self.generation {
            let (backlog, _) = host.listeners.remove(&self.address.port()).unwrap_or_default();
            backlog.into_iter().for_each(|id| state.close(id));
        }
    }
}

/// One end of a connection. It has no zero-copy path, so file contents are read into memory and then written.
struct SimStream {
    network: Arc<Network>,
    id: SocketId,
}

impl SimStream {
    fn address(&self, id: SocketId) -> SocketAddr {
        let socket = &self.network.0.lock().sockets[id];
        SocketAddr::new(ip_of(socket.host), socket.port)
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.network.0.lock().close(self.id);
    }
}

impl Incoming for SimStream {
    fn peer(&self) -> SocketAddr {
        self.address(self.id ^ 1)
    }

    fn local(&self) -> SocketAddr {
        self.address(self.id)
    }

    fn into_stream(self: Box<Self>) -> io::Result<Box<dyn Stream>> {
        Ok(self)
    }
}

impl Stream for SimStream {
    fn discard_unsent_on_close(&self) -> io::Result<()> {
        self.network.0.lock().sockets[self.id].resets_on_close = true;
        Ok(())
    }
}

impl AsyncRead for SimStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let sockets = &mut self.network.0.lock().sockets;
        let socket = &mut sockets[self.id];
        if socket.received.is_empty() && !socket.has_received_fin {
            socket.check_open()?;
            socket.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        while let Some(bytes) = socket.received.front_mut().filter(|_| buf.remaining() > 0) {
            let count = bytes.len().min(buf.remaining());
            buf.put_slice(&bytes[..count]);
            bytes.advance(count);
            socket.queued_bytes -= count;
            socket.received.pop_front_if(|bytes| bytes.is_empty());
        }
        wake(&mut sockets[self.id ^ 1].writer);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.network.0.lock();
        state.sockets[self.id].check_open()?;
        let window = WINDOW_BYTES - state.sockets[self.id ^ 1].queued_bytes;
        if window == 0 {
            state.sockets[self.id].writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = window.min(parts.iter().map(|part| part.len()).sum());
        let mut bytes = Vec::with_capacity(count);
        parts.iter().for_each(|part| bytes.extend_from_slice(&part[..part.len().min(count - bytes.len())]));
        if count > 0 {
            state.sockets[self.id ^ 1].queued_bytes += count;
            state.send(self.id, Packet::Data(bytes.into()));
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.network.0.lock();
        state.sockets[self.id].check_open()?;
        state.send(self.id, Packet::Fin);
        Poll::Ready(Ok(()))
    }
}
