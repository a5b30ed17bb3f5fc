//! The state machine of one connection: reads request frames and writes responses in request order.
//!
//! It stops reading while the client is throttled, is not reading its responses, or request memory is exhausted. It
//! closes the connection if the client is idle or ties up memory that other connections need.
//!
//! Each connection is one task. On a TLS or SASL client listener, the task starts on the handshake thread and moves to
//! a worker after authentication. A connection that carries inter-node requests runs on the control thread, and one
//! that carries a very large request runs on a bulk thread until it has sent the response. Its first Produce, Fetch or
//! OffsetCommit request can move a connection to a worker with less load.

use std::future::{Future, pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use chronik_env::block::BlockPool;
use chronik_env::net::Stream;
use chronik_protocol::api::by_key;
use chronik_protocol::frame::{self, Frame, FrameError};
use chronik_protocol::peer::{self, PeerError, PeerRequest, PeerRequestType};
use chronik_tls::{ClientChain, linger};
use tokio::time::{Instant, Sleep};
use tracing::{debug, info};

use self::memory::MemoryShare;
use super::Network;
use super::arrivals::ArrivalWatch;
use super::authentication::SaslAuthenticator;
use super::connections::ConnectionGuard;
use super::input::{FrameReader, InputError, ReadLimit, ReadStatus};
use super::output::ResponseWriter;
use super::pipeline::{PendingResponse, Pipeline, scheduling_of};
use super::placement::{Thread, WorkerAssignment};
use super::relay::accept_relay;
use crate::access::authorization::is_node;
use crate::cluster::peers::{NODE_CLIENT_ID, OpenConnection};
use crate::context::log_limit::log_limited;
use crate::context::origin::Origin;
use crate::context::state::{Session, SharedState};
use crate::kafka::dispatch::{self, Reply};
use crate::kafka::handlers::definition::{Scheduling, is_served_by_controllers, policy};
use crate::limits::offload::offload;
use crate::limits::time_slice::{TimeSlice, defer_wake};

mod memory;

/// How long a connection may be inactive before it is closed, if it holds memory that other connections need or is
/// already waiting to close.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to recheck a connection that has been inactive for longer than `STALL_TIMEOUT`. Such a connection stays
/// open until other connections need the memory that it holds, which can happen at any time.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a connection's SASL credential and TLS certificate are checked for expiry and revocation.
const REVOCATION_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The number of bytes that the control thread reads from a connection that has not yet proved to be from a node.
const MAX_UNIDENTIFIED_BYTES: usize = 256 << 10;
/// The limit on requests in progress for a node's connection, which carries the offset commits of all its clients.
const MAX_NODE_REQUESTS_IN_FLIGHT: usize = 512;
/// A node that is isolated from the cluster disconnects its clients. A connection is exempt until it has been open for
/// this long.
const ISOLATION_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// The idle timeout used for `connections.max.idle.ms=-1` (never). A century is long enough and does not overflow the
/// timer.
const MAX_IDLE_TIMEOUT_MS: u64 = 100 * 365 * 24 * 3600 * 1000;

/// The reason that a connection's event loop stopped.
enum StopReason {
    /// The connection stays open and moves to another thread.
    WrongThread,
    /// This node is isolated from the cluster, or fenced because its disk is full, so the client is disconnected to
    /// make it use other brokers. The cause is logged once elsewhere, not per connection.
    BrokerUnavailable,
    ClosedByPeer,
    Idle,
    ShuttingDown,
    /// The client violated the protocol, failed authentication or exceeded a limit. The string is the reason to log.
    Rejected(String),
    Failed(io::Error),
}

pub(super) struct Connection {
    network: Arc<Network>,
    origin: Origin,
    stream: Box<dyn Stream>,
    input: FrameReader,
    requests: Pipeline,
    output: ResponseWriter,
    /// The SASL state, or `None` if the listener does not use SASL.
    authentication: Option<Arc<SaslAuthenticator>>,
    /// The guard that counts this connection against the connection limits.
    guard: ConnectionGuard,
    /// Whether the peer has sent an inter-node request. Such connections are exempt from the request memory limit, so
    /// that clients cannot block elections.
    is_node: bool,
    open: Arc<OpenConnection>,
    /// Whether the peer has sent a Kafka request other than those that authenticate it.
    is_client: bool,
    /// Whether the connection carries the requests of an HTTP client, which the HTTP server has authenticated.
    is_relay: bool,
    thread: Thread,
    /// The index of the worker that handles the connection's Kafka requests.
    worker: usize,
    assignment: Option<WorkerAssignment>,
    memory: MemoryShare,
    /// The reason that no more input will be read. Requests that were already received are still handled.
    end_of_input: Option<StopReason>,
    /// The reason to close the connection once `output` has been written.
    closing: Option<StopReason>,
    /// Whether the final response reports an error, in which case the client gets a moment to read it before the socket
    /// closes.
    should_linger: bool,
    /// Whether reading from the socket was enabled at the last poll.
    reading: bool,
    /// The quota throttle timer. No requests are read or started until it fires (KIP-219).
    throttle: Option<Pin<Box<Sleep>>>,
    idle: Pin<Box<Sleep>>,
    last_activity: Instant,
    idle_timeout: Duration,
}

impl Connection {
    pub(super) fn new(
        network: Arc<Network>,
        stream: Box<dyn Stream>,
        origin: Origin,
        pool: BlockPool,
        guard: ConnectionGuard,
        thread: Thread,
    ) -> Box<Self> {
        let config = network.settings.config();
        let idle_timeout = Duration::from_millis(
            config.connections_max_idle_ms.unwrap_or(MAX_IDLE_TIMEOUT_MS).min(MAX_IDLE_TIMEOUT_MS),
        );
        let sasl = config.listeners.get(origin.listener).and_then(|listener| listener.sasl.as_ref());
        let max_frame = sasl.map_or(config.socket_request_max_bytes, |sasl| sasl.max_receive_bytes) as usize;
        Box::new(Connection {
            input: FrameReader::new(pool, max_frame),
            authentication: sasl.map(|_| SaslAuthenticator::new(network.clone(), origin.listener)),
            guard,
            stream,
            requests: Pipeline::default(),
            output: ResponseWriter::new(network.responses.clone()),
            is_node: false,
            open: Arc::new(OpenConnection),
            is_client: false,
            is_relay: false,
            thread,
            worker: network.workers.initial(origin.connection_id),
            assignment: None,
            memory: MemoryShare::default(),
            end_of_input: None,
            closing: None,
            should_linger: false,
            reading: true,
            throttle: None,
            idle: Box::pin(tokio::time::sleep(idle_timeout)),
            last_activity: Instant::now(),
            idle_timeout,
            origin,
            network,
        })
    }

    /// Attributes all further requests to the HTTP client `origin`.
    pub(super) fn become_relay(&mut self, origin: Origin) {
        (self.origin, self.authentication) = (origin, None);
        (self.is_node, self.is_relay) = (false, true);
        self.input.set_max_frame(self.network.settings.config().socket_request_max_bytes as usize);
        self.guard.mark_authenticated();
    }

    /// Serves the connection until it closes or moves to another thread.
    pub(super) async fn serve(mut self: Box<Self>, mut chain: ClientChain) {
        let stop_reason = match self.run(&mut chain).await {
            StopReason::BrokerUnavailable if self.is_node => self.run(&mut chain).await,
            stop_reason => stop_reason,
        };
        match stop_reason {
            StopReason::WrongThread => self.move_to_proper_thread(chain),
            stop_reason => self.finish(stop_reason).await,
        }
    }

    /// Returns the thread on which the connection belongs, given what it has received so far.
    fn proper_thread(&self) -> Thread {
        let is_authenticated = || self.authentication.as_ref().is_none_or(|sasl| sasl.is_authenticated());
        let worker = Thread::Worker(self.worker);
        match self.thread {
            _ if self.is_node && !self.is_client => Thread::Control,
            Thread::Worker(_) | Thread::Bulk if self.has_large_request() => Thread::Bulk,
            Thread::Bulk => worker,
            _ if self.is_client => worker,
            // A client can imitate the first bytes of a node. A real node moves back at its first inter-node request.
            Thread::Control if self.input.buffered_bytes() > MAX_UNIDENTIFIED_BYTES && is_authenticated() => worker,
            Thread::Handshake if is_authenticated() => worker,
            thread => thread,
        }
    }

    /// Returns whether the next request, or else the one in progress, is so large that allocating, filling and freeing
    /// its buffers would delay the other connections of a worker.
    fn has_large_request(&self) -> bool {
        match self.requests.next_waiting().map(Bytes::len).or_else(|| self.input.frame_size()) {
            Some(bytes) => bytes > frame::MAX_SMALL_REQUEST_BYTES,
            None => self.thread == Thread::Bulk && !(self.requests.is_empty() && self.output.is_empty()),
        }
    }

    fn move_to_proper_thread(mut self: Box<Self>, chain: ClientChain) {
        self.thread = self.proper_thread();
        let thread = self.thread;
        let tasks = self.network.env.tasks.clone();
        let served = async move {
            // Sockets and timers are bound to the runtime that created them, so both must be registered again.
            self.idle = Box::pin(tokio::time::sleep(self.idle_timeout));
            if let Err(e) = self.stream.move_to_current_runtime() {
                debug!(peer = %self.origin.peer,
                    "failed to move the socket to another thread. The connection still works but may be slower, \
                     because the previous thread handles its I/O events: {e}");
            }
            self.serve(chain).await;
        };
        thread.spawn(&*tasks, Box::pin(served));
    }

    async fn run(&mut self, chain: &mut ClientChain) -> StopReason {
        let network = self.network.clone();
        let authentication = self.authentication.clone();
        let mut stop = network.stop.clone();
        let listener = self.origin.listener;
        let mut arrivals = network.arrivals.watch(self.origin.arrival);
        tokio::select! {
            biased;
            // Poll the timers first, because a busy connection would use up the task's cooperative budget and starve
            // them.
            reason = wait_for_revocation(&network, listener, authentication.as_deref(), chain) => StopReason::Rejected(reason),
            reason = authentication_timeout(authentication.as_deref()) => StopReason::Rejected(reason),
            stop_reason = poll_fn(|cx| self.poll(cx, &mut arrivals)) => stop_reason,
            () = stop.wait() => StopReason::ShuttingDown,
            () = wait_until_unavailable(&network.state), if !self.is_node => StopReason::BrokerUnavailable,
        }
    }

    async fn finish(mut self: Box<Self>, stop_reason: StopReason) {
        let peer = self.origin.peer;
        match stop_reason {
            StopReason::WrongThread
            | StopReason::BrokerUnavailable
            | StopReason::ClosedByPeer
            | StopReason::ShuttingDown => {
                debug!(%peer, "connection closed")
            }
            StopReason::Idle => {
                info!(%peer, "connection closed: idle for longer than connections.max.idle.ms={}", self.idle_timeout.as_millis())
            }
            StopReason::Rejected(reason) => {
                self.network.connections.rejected.inc();
                match self.authentication.as_ref().filter(|authenticator| !authenticator.is_authenticated()) {
                    // If the broker is still starting, the delay in authenticating is not the client's fault, so the
                    // close is not written to the audit log as an authentication failure.
                    Some(_) if self.network.api.api().is_none() => debug!(%peer, "connection closed: {reason}"),
                    Some(authenticator) => authenticator.log_failure(&self.origin, None, &reason),
                    None => log_limited!(self.network.env.log_limiter, warn, (peer.ip(), &reason), %peer,
                        "connection closed: {reason}"),
                }
            }
            StopReason::Failed(e) => debug!(%peer, "connection lost: {e}"),
        }
        if self.should_linger {
            linger(&mut *self.stream).await;
        }
    }
}

/// Completes when the client should be disconnected, because this node is isolated or is fenced for its disk. A
/// disconnect makes the client refresh its metadata immediately instead of minutes later.
async fn wait_until_unavailable(state: &SharedState) {
    let grace_period_end = Instant::now() + ISOLATION_GRACE_PERIOD;
    // A connection that is opened after the broker was fenced is closed at its first client request, because until then
    // it could be from another node.
    state.wait_for(|state| state.session != Session::FencedForDisk).await;
    loop {
        state.wait_for(|state| matches!(state.session, Session::Isolated | Session::FencedForDisk)).await;
        // New connections get a grace period, because an isolated node may be the only one that the client can reach.
        if state.get().session == Session::Isolated {
            tokio::time::sleep_until(grace_period_end).await;
        }
        if matches!(state.get().session, Session::Isolated | Session::FencedForDisk) {
            return;
        }
    }
}

/// Completes with the reason if a client on a SASL listener takes too long to authenticate.
async fn authentication_timeout(authentication: Option<&SaslAuthenticator>) -> String {
    let Some(authentication) = authentication else { return pending().await };
    authentication.timeout().await
}

/// Completes with the reason when the client's SASL credential or TLS certificate expires or is revoked.
async fn wait_for_revocation(
    network: &Network,
    listener: usize,
    authentication: Option<&SaslAuthenticator>,
    chain: &mut ClientChain,
) -> String {
    while authentication.is_some() || !chain.is_empty() {
        tokio::time::sleep(REVOCATION_CHECK_INTERVAL).await;
        if let Some(Err(error)) = authentication.map(SaslAuthenticator::check_revocation) {
            return error.to_string();
        }
        if let Err(error) = network.tls.recheck(listener, chain, network.env.clock.wall_ms()) {
            return error.to_string();
        }
    }
    pending().await
}

fn start_request(
    network: &Arc<Network>,
    origin: Origin,
    parsed: Result<Frame, FrameError>,
) -> (PendingResponse, Scheduling) {
    match parsed {
        Ok(Frame::Request(request)) => {
            let (header, body) = *request;
            let api = by_key(header.api_key);
            if let Some(api) = api.filter(|api| origin.is_controller_listener && !is_served_by_controllers(api.key)) {
                let reason =
                    format!("a controller listener does not serve {} requests; use a client listener", api.name);
                let reason = network.audit.log_refusal(&origin, reason);
                return (PendingResponse::Ready(Reply::Close(reason).into()), Scheduling::Sequential);
            }
            let scheduling = policy(header.api_key).map_or(Scheduling::Sequential, |policy| policy.scheduling);
            match network.api.api() {
                Some(api) => (
                    PendingResponse::Running(api.clone().handle(network.arrivals.after_start(origin), header, body)),
                    scheduling,
                ),
                None => {
                    let network = network.clone();
                    let response = async move {
                        network.api.wait().await.handle(network.arrivals.after_start(origin), header, body).await
                    };
                    // A request that waits for broker startup has not taken effect yet, so later requests must not
                    // start before it completes.
                    (PendingResponse::Running(Box::pin(response)), Scheduling::Sequential)
                }
            }
        }
        Ok(Frame::NewerApiVersions { correlation_id }) => {
            (PendingResponse::Ready(dispatch::unsupported_api_versions(correlation_id).into()), Scheduling::Sequential)
        }
        // The close is queued like a response, so responses to earlier requests are still sent.
        Err(e) => (PendingResponse::Ready(Reply::Close(e.to_string()).into()), Scheduling::Sequential),
    }
}

impl Connection {
    fn poll(&mut self, cx: &mut Context<'_>, arrivals: &mut ArrivalWatch) -> Poll<StopReason> {
        arrivals.poll(cx);
        let time_slice = TimeSlice::start(&*self.network.env.clock);
        loop {
            if self.proper_thread() != self.thread {
                return Poll::Ready(StopReason::WrongThread);
            }
            let mut progress = self.poll_throttle(cx);
            while self.poll_responses(cx) | self.start_next_request(cx) {
                progress = true;
                if time_slice.is_expired(&*self.network.env.clock) {
                    break;
                }
            }
            match self.output.poll_write(cx, &mut *self.stream, self.input.pool()) {
                Ok(false) => {}
                Ok(true) => {
                    progress = true;
                    self.last_activity = Instant::now();
                }
                Err(e) => return Poll::Ready(StopReason::Failed(e)),
            }
            if self.output.is_empty()
                && let Some(stop_reason) = self.closing.take()
            {
                return Poll::Ready(stop_reason);
            }
            self.update_memory_usage();
            if let Some(limit) = self.update_read_interest(cx) {
                match self.poll_read(cx, limit) {
                    Ok(false) if self.input.buffered_bytes() == 0 => arrivals.on_pending(&mut self.origin.arrival),
                    Ok(read) => progress |= read,
                    Err(e) => return Poll::Ready(StopReason::Failed(e)),
                }
            }
            if !progress {
                return self.poll_idle(cx);
            }
            if time_slice.is_expired(&*self.network.env.clock) {
                defer_wake(cx);
                return Poll::Pending;
            }
        }
    }

    /// Reads from the socket once. Returns whether it made progress, which includes reaching the end of the stream.
    fn poll_read(&mut self, cx: &mut Context<'_>, limit: ReadLimit) -> io::Result<bool> {
        if self.guard.is_unauthenticated()
            && self.authentication.as_ref().is_some_and(|authenticator| authenticator.is_authenticated())
        {
            self.input.set_max_frame(self.network.settings.config().socket_request_max_bytes as usize);
            self.guard.mark_authenticated();
        }
        let filled = self.input.poll_fill(cx, &mut *self.stream, limit);
        // The buffer can grow even if no bytes have arrived.
        self.update_memory_usage();
        match filled {
            Poll::Pending => return Ok(false),
            Poll::Ready(Ok(ReadStatus::Eof)) => {
                // Drop the requests of a client that disconnects during broker startup. It may have retried on another
                // broker, and running them later would reorder its operations.
                if !self.is_node && self.network.api.api().is_none() {
                    self.requests = Pipeline::default();
                }
                self.end_of_input = Some(StopReason::ClosedByPeer);
            }
            Poll::Ready(Ok(ReadStatus::Data)) => {
                self.origin.received = self.network.api.read_mark();
                let result = self.input.drain_frames(|frame| self.requests.push(frame));
                self.end_of_input = result.err().map(|e| StopReason::Rejected(e.to_string()));
                if self.requests.has_waiting() {
                    self.memory.turn = None;
                }
            }
            Poll::Ready(Err(InputError::Io(e))) => return Err(e),
            Poll::Ready(Err(e)) => self.end_of_input = Some(StopReason::Rejected(e.to_string())),
        }
        self.last_activity = Instant::now();
        Ok(true)
    }

    fn may_read(&self) -> bool {
        // While an earlier request blocks later ones from starting, read from the socket only once, to detect a
        // disconnect. Reading more would buffer the next request in broker memory, which the client could then tie up
        // for as long as its earlier request waits.
        let can_buffer = self.input.buffered_bytes() == 0 || !self.requests.is_blocked();
        self.closing.is_none()
            && self.end_of_input.is_none()
            && !self.requests.has_waiting()
            && self.may_start_request()
            && can_buffer
    }

    fn may_start_request(&self) -> bool {
        self.requests.has_capacity(self.max_in_flight()) && self.throttle.is_none() && self.output.has_capacity()
    }

    fn max_in_flight(&self) -> usize {
        const OFFSET_COMMIT: i16 = 8;
        let is_commit = self.requests.next_waiting().is_some_and(|next| frame::api_key(next) == Some(OFFSET_COMMIT));
        if is_commit && self.network.api.api().is_some_and(|api| api.group.groups.has_commit_backlog()) {
            1
        } else if self.is_node {
            MAX_NODE_REQUESTS_IN_FLIGHT
        } else {
            self.network.settings.config().max_in_flight_requests
        }
    }

    /// Moves completed responses from the pipeline to the output queue and returns whether there were any.
    ///
    /// Started requests are polled even if the client is not reading, because they may own resources that other clients
    /// are waiting for.
    fn poll_responses(&mut self, cx: &mut Context<'_>) -> bool {
        let has_queued_request = self.requests.has_waiting() || self.input.buffered_bytes() > 0;
        self.origin.has_queued_request.store(has_queued_request, Ordering::Relaxed);
        if self.origin.has_pending_effects.load(Ordering::Acquire) {
            self.requests.poll_newest(cx);
        }
        let mut progress = false;
        while self.closing.is_none()
            && let Some(handled) = self.requests.poll_response(cx)
        {
            progress = true;
            if !handled.mute.is_zero() {
                self.throttle_for(handled.mute);
            }
            match handled.reply {
                Reply::Response(response) => self.output.push(response),
                Reply::Close(reason) => self.close(StopReason::Rejected(reason)),
                Reply::NoResponse => {}
                Reply::RespondAndClose(response, reason) => {
                    self.should_linger = true;
                    self.output.push(response);
                    self.close(StopReason::Rejected(reason));
                }
            }
        }
        progress
    }

    /// Drops all outstanding requests and closes the connection once the queued responses are written.
    fn close(&mut self, stop_reason: StopReason) {
        self.closing = Some(stop_reason);
        self.requests = Pipeline::default();
    }

    fn throttle_for(&mut self, duration: Duration) {
        let until = Instant::now() + duration;
        match &mut self.throttle {
            Some(throttle) if throttle.deadline() >= until => {}
            Some(throttle) => throttle.as_mut().reset(until),
            None => self.throttle = Some(Box::pin(tokio::time::sleep_until(until))),
        }
    }

    /// Returns true if the throttle period has just ended.
    fn poll_throttle(&mut self, cx: &mut Context<'_>) -> bool {
        let expired = self.throttle.as_mut().is_some_and(|throttle| throttle.as_mut().poll(cx).is_ready());
        if expired {
            self.throttle = None;
            self.last_activity = Instant::now();
        }
        expired
    }

    /// Starts handling the next buffered request, if that is allowed now. If no requests remain and the client's input
    /// has ended, starts closing the connection instead. Returns whether it did either.
    fn start_next_request(&mut self, cx: &mut Context<'_>) -> bool {
        if self.closing.is_some() {
            return false;
        }
        if self.requests.is_empty() {
            self.closing = self.end_of_input.take();
            return self.closing.is_some();
        }
        if !self.may_start_request() {
            return false;
        }
        if !self.is_client && self.requests.next_waiting().is_some_and(|frame| self.is_kafka_request(frame)) {
            self.is_client = true;
            return true;
        }
        if self.is_client && self.assign_worker() {
            return true;
        }
        if self.is_client && self.thread != self.proper_thread() {
            return false;
        }
        let Some(frame) = self.requests.pop_startable(self.origin.has_pending_effects.load(Ordering::Acquire)) else {
            return false;
        };
        let bytes = frame.len();
        let (response, scheduling) = match (self.authenticate(&frame), PeerRequest::decode(&frame)) {
            (Some(response), _) => (response, Scheduling::Sequential),
            (None, Some(request)) => {
                let response = self.handle_peer_request(request);
                // No request may start before a Relay request has succeeded.
                (response, if self.is_relay { Scheduling::Sequential } else { Scheduling::Pipelined })
            }
            (None, None) if !self.is_node && self.network.state.get().session == Session::FencedForDisk => {
                self.close(StopReason::BrokerUnavailable);
                return true;
            }
            (None, None) => self.handle_client_request(frame),
        };
        self.requests.push_started(response, bytes, scheduling, cx);
        self.requests.is_congested = !self.is_node && self.network.requests.is_congested();
        true
    }

    /// Selects the connection's final worker if its next request shows what it is used for. Returns whether it did.
    fn assign_worker(&mut self) -> bool {
        if self.assignment.is_some() {
            return false;
        }
        let api_key = self.requests.next_waiting().and_then(|frame| frame::api_key(frame));
        self.assignment = api_key.and_then(|api_key| self.network.workers.assign(api_key, self.worker));
        let Some(assignment) = &self.assignment else { return false };
        self.worker = assignment.index;
        true
    }

    /// Returns whether the frame is neither an inter-node request nor part of SASL authentication.
    fn is_kafka_request(&self, frame: &[u8]) -> bool {
        frame::api_key(frame) != Some(peer::API_KEY)
            && self
                .authentication
                .as_ref()
                .is_none_or(|sasl| !sasl.intercepts(frame) || (!self.is_node && sasl.is_authenticated()))
    }

    /// Returns the response if the frame is part of SASL authentication or the session is no longer valid. Otherwise
    /// sets the request's principal and returns `None`.
    fn authenticate(&mut self, frame: &Bytes) -> Option<PendingResponse> {
        let authentication = self.authentication.as_ref()?;
        if authentication.intercepts(frame) {
            return Some(PendingResponse::Running(Box::pin(
                authentication.clone().handle_frame(self.origin.clone(), frame.clone()),
            )));
        }
        let error = authentication.set_principal(&mut self.origin).err()?;
        Some(PendingResponse::Ready(Reply::Close(error.to_string()).into()))
    }

    /// Starts a client's request. A large request is decoded and handled on a bulk thread.
    fn handle_client_request(&self, frame: Bytes) -> (PendingResponse, Scheduling) {
        let origin = self.origin.clone();
        if let Some(parsed) = frame::parse_small_request(frame.clone()) {
            return start_request(&self.network, origin, Ok(parsed));
        }
        if self.is_from_follower(&frame) {
            return start_request(&self.network, origin, frame::parse_request(frame));
        }
        let network = self.network.clone();
        let is_long_poll = scheduling_of(&frame) == Scheduling::LongPoll;
        // The pipeline does not count the frame of a long-polling request, but this frame may have to wait.
        let charge = is_long_poll.then(|| network.requests.charge(frame.len()));
        let response = async move {
            offload(&network.env).await;
            let (response, _) = start_request(&network, origin, frame::parse_request(frame));
            drop(charge);
            match response {
                PendingResponse::Ready(handled) => handled,
                PendingResponse::Running(handled) => handled.await,
            }
        };
        // The request has not taken effect when it starts, so it cannot be pipelined.
        let scheduling = if is_long_poll { Scheduling::LongPoll } else { Scheduling::Sequential };
        (PendingResponse::Running(Box::pin(response)), scheduling)
    }

    /// Returns whether another broker sent the frame. Replication must not wait behind the large requests of clients.
    fn is_from_follower(&self, frame: &Bytes) -> bool {
        let config = self.network.settings.config();
        frame::has_client_id(frame, NODE_CLIENT_ID)
            && self.network.peers.has_metadata()
            && is_node(&config, &self.network.peers.acl_image(), &config.inter_broker.brokers, &self.origin)
    }

    /// Handles an inter-node request, or closes the connection if the peer is not authorized as a node.
    fn handle_peer_request(&mut self, request: Result<PeerRequest, PeerError>) -> PendingResponse {
        let config = self.network.settings.config();
        let kind = request.as_ref().ok().map(|request| request.request_type);
        let is_for_relay = matches!(kind, Some(PeerRequestType::Relay | PeerRequestType::ConfirmRelay));
        let is_for_http = is_for_relay || kind == Some(PeerRequestType::Report);
        let listener = match &config.inter_broker.controllers {
            _ if is_for_relay => &config.inter_broker.brokers,
            // A node without a controller listener is reachable only on its inter-broker listener.
            controllers if is_for_http && controllers.index.is_none() => &config.inter_broker.brokers,
            controllers => controllers,
        };
        let are_acls_known = config.authorizer.is_none() || self.network.peers.has_metadata();
        if is_for_http && !are_acls_known {
            self.close(StopReason::BrokerUnavailable);
            return PendingResponse::Ready(Reply::NoResponse.into());
        }
        if self.is_relay || !is_node(&config, &self.network.peers.acl_image(), listener, &self.origin) {
            let reason = self.network.audit.log_node_impersonation(&self.origin, listener);
            return PendingResponse::Ready(Reply::Close(reason).into());
        }
        // Clients can share the listener for relay requests, so these do not exempt a connection from their limits.
        if are_acls_known && !is_for_relay {
            self.is_node = true;
            self.guard.remove_closer();
        }
        let request = match request {
            Ok(request) => request,
            Err(e) => return PendingResponse::Ready(Reply::Close(e.to_string()).into()),
        };
        let correlation_id = request.correlation_id;
        let connection = Arc::downgrade(&self.open);
        let response = if kind == Some(PeerRequestType::Relay) {
            let (origin, response) = match accept_relay(&self.network, &self.origin, request) {
                Ok(accepted) => accepted,
                Err(reason) => return PendingResponse::Ready(Reply::Close(reason.to_owned()).into()),
            };
            self.become_relay(origin);
            response
        } else if are_acls_known {
            self.network.peers.serve(request, connection)
        } else {
            // The request has no effect until it has been authorized with the stored ACLs.
            let network = self.network.clone();
            let origin = self.origin.clone();
            Box::pin(async move {
                let image = network.peers.loaded_image().await;
                let config = network.settings.config();
                let listener = &config.inter_broker.controllers;
                if !is_node(&config, &image, listener, &origin) {
                    return Err(network.audit.log_node_impersonation(&origin, listener));
                }
                network.peers.serve(request, connection).await
            })
        };
        PendingResponse::Running(Box::pin(
            async move { dispatch::respond_to_peer(correlation_id, response.await).into() },
        ))
    }

    /// Completes when the connection is idle or stalled for too long. As in Kafka, time spent waiting for a response
    /// counts as idle.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<StopReason> {
        if let Some(stop_reason) = self.slow_client_reason() {
            return Poll::Ready(stop_reason);
        }
        let may_stall = self.end_of_input.is_some() || !self.output.is_empty() || !self.memory.is_empty();
        let stall_deadline = self.last_activity + STALL_TIMEOUT;
        // The next check must be in the future, or the timer would wake this task in a busy loop.
        let next_check = |now| if stall_deadline > now { stall_deadline } else { now + STALL_CHECK_INTERVAL };
        let next = next_check(Instant::now());
        if may_stall && self.idle.deadline() > next {
            self.idle.as_mut().reset(next);
        }
        while self.idle.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            let deadline = self.last_activity + self.idle_timeout;
            if deadline <= now {
                return Poll::Ready(StopReason::Idle);
            }
            if stall_deadline <= now
                && let Some(stop_reason) = self.stall_reason()
            {
                return Poll::Ready(stop_reason);
            }
            self.idle.as_mut().reset(if may_stall { deadline.min(next_check(now)) } else { deadline });
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests;
