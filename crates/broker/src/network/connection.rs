//! One client connection: frames in, responses out in the order of their requests. And when a client is not listened to, or is not
//! waited for any longer: while it keeps memory that others need, reads no answers, is above a quota, or says nothing.
//!
//! A connection is one task: in the lobby while its client is a stranger, and on a worker from then on.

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
use chronik_protocol::api::{Flow, of};
use chronik_protocol::frame::{self, Frame};
use chronik_protocol::peer::{PeerError, PeerRequest};
use chronik_tls::{ClientChain, linger};
use tokio::time::{Instant, Sleep};
use tracing::{debug, info, warn};

use super::Network;
use super::authentication::{self, Authentication};
use super::connections::Guard;
use super::input::{Input, InputError, Read};
use super::output::Output;
use super::pipeline::{Answer, Pipeline};
use crate::access::is_node;
use crate::api::{self, Reply};
use crate::origin::Origin;
use crate::turn::{Turn, wake_after_others};

/// How long a client may neither send nor read while others wait for the memory that it takes, and how long one that is gone is
/// waited for.
const STALLED: Duration = Duration::from_secs(10);
/// How long until the next look at one that was silent for longer and was let be. Room that another one gave back may be taken again at
/// once, and others wait as before.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// How long a client may take to send or to read what keeps memory from others that wait for it.
const SLOWEST: Duration = Duration::from_secs(30);
/// How long a client that asks for nothing, or is known by its certificate, outlasts its credential.
const RECHECK_EVERY: Duration = Duration::from_secs(3);
/// How long a connection to a node that is cut off lasts at least.
const JUST_COME: Duration = Duration::from_secs(2);
/// Kafka's -1 is "never"; a century is as good and fits every timer.
const NEVER_MS: u64 = 100 * 365 * 24 * 3600 * 1000;
/// Why a client is not listened to any longer whose frame does not come while others wait.
const WAITED_FOR: &str = "a frame comes too slowly, answers are not read, or a quota is exceeded, while others wait for queued.max.request.bytes";

/// Why a connection ended.
enum Ended {
    /// Only its time in the lobby has: the client has said who it is.
    Introduced,
    /// Its client is to ask other nodes: this one is cut off from them, or they serve in its place. That is logged once for all.
    SentAway,
    ByPeer,
    Idle,
    ShuttingDown,
    /// Something the peer did; the text names it.
    Refused(String),
    Failed(io::Error),
}

pub(super) struct Connection {
    network: Arc<Network>,
    origin: Origin,
    stream: Box<dyn Stream>,
    input: Input,
    requests: Pipeline,
    output: Output,
    /// There where clients have to say who they are.
    authentication: Option<Arc<Authentication>>,
    /// Counts the connection as long as it lasts.
    guard: Guard,
    /// Whether it is another node's. Elections wait for nobody's memory.
    is_node: bool,
    is_in_lobby: bool,
    /// Bytes of requests that are counted as held.
    held_bytes: usize,
    /// Why nothing more comes; the requests before it are still answered.
    last: Option<Ended>,
    /// Why the connection ends once `output` is written.
    closing: Option<Ended>,
    /// Whether the last answer tells the client why.
    is_told_why: bool,
    /// Whether the client was read from when last looked at, as far as it had something to say.
    reading: bool,
    /// Since when the client keeps memory that others wait for.
    pressed: Option<Instant>,
    /// Until then nothing more is read or begun: the client is above a quota.
    mute: Option<Pin<Box<Sleep>>>,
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
        guard: Guard,
    ) -> Box<Self> {
        let config = network.settings.config();
        let idle_timeout = Duration::from_millis(config.connections_max_idle_ms.unwrap_or(NEVER_MS).min(NEVER_MS));
        let sasl = config.listeners.get(origin.listener).and_then(|listener| listener.sasl.as_ref());
        let max_frame = sasl.map_or(config.socket_request_max_bytes, |sasl| sasl.max_receive_bytes) as usize;
        Box::new(Connection {
            input: Input::new(pool, max_frame),
            authentication: sasl.map(|_| Authentication::new(network.clone(), origin.listener)),
            guard,
            stream,
            requests: Pipeline::default(),
            output: Output::new(network.responses.clone()),
            is_node: false,
            is_in_lobby: false,
            held_bytes: 0,
            last: None,
            closing: None,
            is_told_why: false,
            reading: true,
            pressed: None,
            mute: None,
            idle: Box::pin(tokio::time::sleep(idle_timeout)),
            last_activity: Instant::now(),
            idle_timeout,
            origin,
            network,
        })
    }

    /// Serves it in the lobby until its client has said who it is, and has a worker go on.
    pub(super) async fn hand_to(mut self: Box<Self>, worker: usize, mut chain: ClientChain) {
        self.is_in_lobby = true;
        match self.run(&mut chain).await {
            Ended::Introduced => self.is_in_lobby = false,
            ended => return self.end(ended).await,
        }
        let tasks = self.network.env.tasks.clone();
        let served = async move {
            // Sockets and timers belong to the runtime on which they were made.
            self.idle = Box::pin(tokio::time::sleep(self.idle_timeout));
            if let Err(e) = self.stream.adopt() {
                debug!(peer = %self.origin.peer, "the lobby goes on watching a connection: {e}");
            }
            self.serve(chain).await;
        };
        tasks.spawn_on(worker, Box::pin(served));
    }

    /// Serves it until it ends.
    pub(super) async fn serve(mut self: Box<Self>, mut chain: ClientChain) {
        let ended = match self.run(&mut chain).await {
            Ended::SentAway if self.is_node => self.run(&mut chain).await,
            ended => ended,
        };
        self.end(ended).await;
    }

    async fn run(&mut self, chain: &mut ClientChain) -> Ended {
        let (network, authentication) = (self.network.clone(), self.authentication.clone());
        let (mut stop, listener) = (network.stop.clone(), self.origin.listener);
        // Requests that are under way then are given up. Who comes later is sent away at the first one: until then it may be a node.
        let mut is_relieved = network.is_relieved.clone();
        is_relieved.mark_unchanged();
        tokio::select! {
            biased;
            // First: a busy connection leaves nothing of its task's budget to timers behind it.
            reason = revoked(&network, listener, authentication.as_deref(), chain) => Ended::Refused(reason),
            () = stays_unknown(authentication.as_deref()) => Ended::Refused("its client has not authenticated in time".to_owned()),
            ended = poll_fn(|cx| self.poll(cx)) => ended,
            () = stop.wait() => Ended::ShuttingDown,
            () = cut_off(&network), if !self.is_node => Ended::SentAway,
            Ok(()) = is_relieved.changed(), if !self.is_node => Ended::SentAway,
        }
    }

    async fn end(mut self: Box<Self>, ended: Ended) {
        let peer = self.origin.peer;
        match ended {
            Ended::Introduced | Ended::SentAway | Ended::ByPeer | Ended::ShuttingDown => {
                debug!(%peer, "connection closed")
            }
            Ended::Idle => {
                info!(%peer, "connection closed: idle for connections.max.idle.ms={}", self.idle_timeout.as_millis())
            }
            Ended::Refused(reason) => match self.authentication.as_ref().filter(|own| !own.is_known()) {
                // Until this broker has started it is the client that waits.
                Some(_) if self.network.api.api().is_none() => debug!(%peer, "connection closed: {reason}"),
                Some(stranger) => stranger.refuse(&self.origin, None, &reason),
                None => warn!(%peer, "connection closed: {reason}"),
            },
            Ended::Failed(e) => debug!(%peer, "connection lost: {e}"),
        }
        if self.is_told_why {
            linger(&mut *self.stream).await;
        }
    }
}

/// Ends once a client is to ask other nodes, which it does when it loses its connection, and otherwise after minutes. One that has just
/// come is served: this node may be all that is left.
async fn cut_off(network: &Network) {
    let (mut cut_off, came) = (network.cut_off.clone(), Instant::now());
    if cut_off.wait_for(|is_cut_off| *is_cut_off && came.elapsed() >= JUST_COME).await.is_err() {
        pending().await
    }
}

/// Ends once a client that has to say who it is has taken too long.
async fn stays_unknown(authentication: Option<&Authentication>) {
    if let Some(authentication) = authentication {
        tokio::time::sleep(authentication::PATIENCE).await;
        if !authentication.is_known() {
            return;
        }
    }
    pending().await
}

/// Ends, with the reason, once what a client was let in by has expired or is revoked.
async fn revoked(
    network: &Network,
    listener: usize,
    authentication: Option<&Authentication>,
    chain: &mut ClientChain,
) -> String {
    while authentication.is_some() || !chain.is_empty() {
        tokio::time::sleep(RECHECK_EVERY).await;
        if let Some(Err(error)) = authentication.map(Authentication::check_revocation) {
            return error.to_string();
        }
        if let Err(error) = network.tls.recheck(listener, chain, network.env.clock.wall_ms()) {
            return error.to_string();
        }
    }
    pending().await
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.network.requests.forget(self.origin.connection_id, self.held_bytes);
    }
}

impl Connection {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        let turn = Turn::begin(&*self.network.env.clock);
        loop {
            if self.is_in_lobby && self.authentication.as_ref().is_none_or(|own| own.is_known()) {
                return Poll::Ready(Ended::Introduced);
            }
            let mut progress = self.poll_mute(cx);
            while self.poll_answers(cx) | self.begin_next(cx) {
                progress = true;
                if turn.is_over(&*self.network.env.clock) {
                    break;
                }
            }
            match self.output.poll_write(cx, &mut *self.stream, self.input.pool()) {
                Ok(false) => {}
                Ok(true) => {
                    progress = true;
                    self.last_activity = Instant::now();
                }
                Err(e) => return Poll::Ready(Ended::Failed(e)),
            }
            if self.output.is_empty()
                && let Some(ended) = self.closing.take()
            {
                return Poll::Ready(ended);
            }
            self.account();
            if self.listens(cx) {
                match self.poll_read(cx) {
                    Ok(read) => progress |= read,
                    Err(e) => return Poll::Ready(Ended::Failed(e)),
                }
            }
            if !progress {
                return self.poll_idle(cx);
            }
            if turn.is_over(&*self.network.env.clock) {
                wake_after_others(cx);
                return Poll::Pending;
            }
        }
    }

    /// Whether the client is to be read from now.
    fn listens(&mut self, cx: &Context<'_>) -> bool {
        let reading = if self.may_read() {
            self.has_memory(cx)
        } else {
            // Its frame does not go on now: others take their turn.
            self.network.requests.step_aside(self.origin.connection_id);
            false
        };
        if reading && !self.reading {
            // A client that was not listened to was not silent.
            self.last_activity = Instant::now();
        }
        self.reading = reading;
        let presses = self.keeps_memory() && self.network.requests.is_waited_for();
        self.pressed = presses.then(|| self.pressed.unwrap_or_else(Instant::now));
        reading
    }

    /// Reads once. Whether anything came, be it the end.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if self.guard.is_stranger() && self.authentication.as_ref().is_some_and(|own| own.is_known()) {
            self.input.allow(self.network.settings.config().socket_request_max_bytes as usize);
            self.guard.introduced();
        }
        // Where memory is short the next frame takes its turn after those of others.
        let rest_only = self.network.requests.is_exhausted();
        match self.input.poll_fill(cx, &mut *self.stream, rest_only) {
            Poll::Pending => return Ok(false),
            Poll::Ready(Ok(Read::End)) => {
                // What it asked while this broker starts it has given up, and must not come after what it has done elsewhere since.
                if !self.is_node && self.network.api.api().is_none() {
                    self.requests = Pipeline::default();
                }
                self.last = Some(Ended::ByPeer);
            }
            Poll::Ready(Ok(Read::Some)) => {
                let taken = self.input.frames(|frame| self.requests.push(frame));
                self.last = taken.err().map(|e| Ended::Refused(e.to_string()));
                self.account();
            }
            Poll::Ready(Err(InputError::Io(e))) => return Err(e),
            Poll::Ready(Err(e)) => self.last = Some(Ended::Refused(e.to_string())),
        }
        self.last_activity = Instant::now();
        Ok(true)
    }

    /// Counts what is held now. Strangers have limits of their own, and keep nobody else waiting.
    fn account(&mut self) {
        let held = if self.guard.is_stranger() { 0 } else { self.requests.bytes() + self.input.held() };
        if held != self.held_bytes {
            self.network.requests.change(self.held_bytes, held);
            self.held_bytes = held;
        }
    }

    /// Whether there is memory for more bytes.
    fn has_memory(&self, cx: &Context<'_>) -> bool {
        self.is_node
            || self.guard.is_stranger()
            || self.network.requests.has_room(self.origin.connection_id, self.input.held() > 0, cx)
    }

    /// Whether memory is taken for long: until the client sends the rest of a frame, reads its answers, or may speak again.
    fn keeps_memory(&self) -> bool {
        let is_silent = self.mute.is_some() || !self.output.is_read();
        (self.reading && self.input.held() > 0) || (is_silent && self.held_bytes > 0)
    }

    fn may_read(&self) -> bool {
        // Behind a request that the next one has to wait for, one read tells whether the client is still there. A frame that takes
        // more waits outside: it would be held as long as the other takes, which may be for as long as the client likes.
        let soon = self.input.held() == 0 || !self.requests.is_in_turn();
        self.closing.is_none() && self.last.is_none() && !self.requests.has_waiting() && self.may_begin() && soon
    }

    fn may_begin(&self) -> bool {
        let max_in_flight = self.network.settings.config().max_in_flight_requests;
        self.requests.has_room(max_in_flight) && self.mute.is_none() && self.output.is_read()
    }

    /// Moves answers from the front of the queue to the output. Whether or not the peer reads: a request goes on once it has begun,
    /// for others may wait for what it holds.
    fn poll_answers(&mut self, cx: &mut Context<'_>) -> bool {
        let mut progress = false;
        while self.closing.is_none()
            && let Some(handled) = self.requests.poll_answer(cx)
        {
            progress = true;
            if !handled.mute.is_zero() {
                self.mute_for(handled.mute);
            }
            match handled.reply {
                Reply::Response(answer) => self.output.push(answer),
                Reply::Close(reason) => self.close(Ended::Refused(reason)),
                Reply::Silence => {}
                Reply::Last(answer, reason) => {
                    self.is_told_why = true;
                    self.output.push(answer);
                    self.close(Ended::Refused(reason));
                }
            }
        }
        progress
    }

    /// Nothing more is answered: the connection ends once its output is written.
    fn close(&mut self, ended: Ended) {
        self.closing = Some(ended);
        self.requests = Pipeline::default();
    }

    fn mute_for(&mut self, time: Duration) {
        let until = Instant::now() + time;
        match &mut self.mute {
            Some(mute) if mute.deadline() >= until => {}
            Some(mute) => mute.as_mut().reset(until),
            None => self.mute = Some(Box::pin(tokio::time::sleep_until(until))),
        }
    }

    /// Whether the client may speak again.
    fn poll_mute(&mut self, cx: &mut Context<'_>) -> bool {
        let over = self.mute.as_mut().is_some_and(|mute| mute.as_mut().poll(cx).is_ready());
        if over {
            self.mute = None;
            self.last_activity = Instant::now();
        }
        over
    }

    /// Begins the next frame, if it is here and may begin. After the last one of all, the connection is to end.
    fn begin_next(&mut self, cx: &mut Context<'_>) -> bool {
        if self.closing.is_some() {
            return false;
        }
        if self.requests.is_empty() {
            self.closing = self.last.take();
            return self.closing.is_some();
        }
        if !self.may_begin() {
            return false;
        }
        let Some(frame) = self.requests.next(self.origin.is_beginning.load(Ordering::Relaxed)) else { return false };
        let bytes = frame.len();
        let (answer, flow) = match (self.authenticate(&frame), PeerRequest::decode(&frame)) {
            (Some(answer), _) => (answer, Flow::InTurn),
            (None, Some(request)) => {
                self.is_node = true;
                (self.answer_node(request), Flow::AtOnce)
            }
            (None, None) if !self.is_node && *self.network.is_relieved.borrow() => {
                self.close(Ended::SentAway);
                return true;
            }
            (None, None) => self.answer_client(frame),
        };
        self.requests.begin(answer, bytes, flow, cx);
        true
    }

    /// The answer to a frame that is about who the client is, or that it may not send. `None`: it may, and is the origin's principal.
    fn authenticate(&mut self, frame: &Bytes) -> Option<Answer> {
        let authentication = self.authentication.as_ref()?;
        if authentication.takes(frame) {
            return Some(Answer::Running(Box::pin(authentication.clone().answer(self.origin.clone(), frame.clone()))));
        }
        let error = authentication.identify(&mut self.origin).err()?;
        Some(Answer::Ready(Reply::Close(error.to_string()).into()))
    }

    fn answer_client(&self, frame: Bytes) -> (Answer, Flow) {
        match frame::parse_request(frame) {
            Ok(Frame::Request(request)) => {
                let (header, body) = *request;
                let flow = of(header.api_key).map_or(Flow::InTurn, |api| api.flow);
                let origin = self.origin.clone();
                match self.network.api.api() {
                    Some(api) => (Answer::Running(api.clone().handle(origin, header, body)), flow),
                    None => {
                        let network = self.network.clone();
                        let answer = async move { network.api.wait().await.handle(origin, header, body).await };
                        // Nothing takes effect before its turn, since it may begin at any time.
                        (Answer::Running(Box::pin(answer)), Flow::InTurn)
                    }
                }
            }
            Ok(Frame::NewerApiVersions { correlation_id }) => {
                (Answer::Ready(api::newer_api_versions(correlation_id).into()), Flow::InTurn)
            }
            // Answers to what came before it still go out.
            Err(e) => (Answer::Ready(Reply::Close(e.to_string()).into()), Flow::InTurn),
        }
    }

    /// Another node of the cluster asks.
    fn answer_node(&self, request: Result<PeerRequest, PeerError>) -> Answer {
        let config = self.network.settings.config();
        if !is_node(&config, &self.network.peers.image(), &config.inter_broker.controllers, &self.origin) {
            return Answer::Ready(Reply::Close(self.network.audit.posed_as_node(&self.origin)).into());
        }
        let request = match request {
            Ok(request) => request,
            Err(e) => return Answer::Ready(Reply::Close(e.to_string()).into()),
        };
        let correlation_id = request.correlation_id;
        let answer = self.network.peers.serve(request);
        Answer::Running(Box::pin(async move { api::answer_node(correlation_id, answer.await).into() }))
    }

    /// Ends a connection that neither sends nor reads for too long, as Kafka also one that waits for an answer.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        if self.pressed.is_some_and(|since| since + SLOWEST <= Instant::now()) {
            return Poll::Ready(Ended::Refused(WAITED_FOR.into()));
        }
        let is_watched = self.last.is_some() || !self.output.is_empty() || self.held_bytes > 0;
        let soon = self.last_activity + STALLED;
        // Never in the past: the timer would wake this task at once, for ever.
        let next_look = |now| if soon > now { soon } else { now + LOOK_AGAIN };
        let next = next_look(Instant::now());
        if is_watched && self.idle.deadline() > next {
            self.idle.as_mut().reset(next);
        }
        while self.idle.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            let deadline = self.last_activity + self.idle_timeout;
            if deadline <= now {
                return Poll::Ready(Ended::Idle);
            }
            if soon <= now
                && let Some(ended) = self.stalled()
            {
                return Poll::Ready(ended);
            }
            self.idle.as_mut().reset(if is_watched { deadline.min(next_look(now)) } else { deadline });
        }
        Poll::Pending
    }

    /// Why a client that did nothing of late is not waited for any longer.
    fn stalled(&mut self) -> Option<Ended> {
        let is_behind_a_wait = self.held_bytes > 0 && self.requests.is_behind_a_wait();
        if (self.keeps_memory() || is_behind_a_wait) && self.network.requests.is_waited_for() {
            let behind = "frames come behind a request that waits, while others wait for queued.max.request.bytes";
            return Some(Ended::Refused(if is_behind_a_wait { behind } else { WAITED_FOR }.into()));
        }
        if !self.output.is_empty() && self.network.responses.is_too_much() {
            return Some(Ended::Refused("answers are not read, and those of all clients take too much memory".into()));
        }
        self.last.take().or_else(|| self.closing.take())
    }
}

#[cfg(test)]
mod tests;
