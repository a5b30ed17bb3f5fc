//! The controller task.
//!
//! While this node leads the metadata log, the task runs an active controller that lasts for that one epoch. At other
//! times it forwards requests to the active controller, queues them during an election, or rejects them.

use std::sync::Arc;
use std::time::Duration;

use chronik_env::Env;
use chronik_metadata::request::Activate;
use chronik_protocol::types::BrokerId;
use serde::de::DeserializeOwned;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::barriers::Barriers;
use super::forward::{self, Forward, ForwardedRequest};
use super::handle::{ControllerHandle, ControllerOptions, RequestOrigin, SubmitError, UrgentMessage};
use super::inbox::{self, Inbox, Submission};
use super::term::{ActiveController, PROPOSAL_RETRY_BACKOFF};
use crate::StartError;
use crate::lane::Lane;
use crate::log::{LeaderInfo, MetadataLog};

/// The capacity of the queue of urgent messages. Each node has one heartbeat, one clock report and a few status
/// queries in flight.
const MAX_URGENT_MESSAGES: usize = 4096;
/// The time in milliseconds that the task may spend on requests before it lets Raft and the other tasks of its thread
/// run.
const TIME_SLICE_MS: u64 = 2;
/// The time after which a queued administrative request is rejected. It is shorter than the timeout of the connections
/// that carry forwarded requests, so that a flood of requests does not look like a network failure.
const ADMIN_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time for which requests are queued during an election. An election takes at most half this long if the
/// voters are reachable.
const ELECTION_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Spawns the controller task for the metadata log `log`. `activate` is the request with which this node makes itself
/// the active controller. The returned receiver yields the result of the first such attempt.
pub fn run_controller(
    env: &Env,
    log: Arc<dyn MetadataLog>,
    activate: Activate,
    options: ControllerOptions,
    forward: Option<Arc<dyn Forward>>,
) -> (ControllerHandle, oneshot::Receiver<Result<(), StartError>>) {
    let (queues, inbox) = inbox::queues(options.queue_limit.max(1));
    let (urgent_sender, urgent) = mpsc::channel(MAX_URGENT_MESSAGES);
    let (activation_sender, first_activation) = oneshot::channel();
    let leader = log.subscribe_leader();
    let controller = ControllerLoop {
        env: env.clone(),
        log: Arc::clone(&log),
        leader,
        activate,
        options,
        inbox,
        urgent,
        busy_ms: 0,
        forward,
        first_activation: Some(activation_sender),
    };
    env.tasks.spawn_control(Box::pin(controller.run()));
    let barriers = Barriers::start(&*env.tasks, Arc::clone(&log));
    (ControllerHandle::new(queues, urgent_sender, barriers, log), first_activation)
}

/// The reason that the controller task stopped running as the active controller or as a standby.
enum StateExit {
    /// Leadership of the metadata log has changed, or it is time to retry a failed attempt to become the active
    /// controller.
    RecheckLeader,
    /// The node is shutting down, and the request queues are empty.
    Stopping,
}

struct ControllerLoop {
    env: Env,
    log: Arc<dyn MetadataLog>,
    leader: watch::Receiver<LeaderInfo>,
    activate: Activate,
    options: ControllerOptions,
    inbox: Inbox,
    urgent: mpsc::Receiver<UrgentMessage>,
    /// The time in milliseconds spent on requests since the task last yielded.
    busy_ms: u64,
    /// The transport for requests to a controller on another node, or `None` if requests are never forwarded.
    forward: Option<Arc<dyn Forward>>,
    /// The channel that reports the result of this node's first attempt to become the active controller.
    first_activation: Option<oneshot::Sender<Result<(), StartError>>>,
}

impl ControllerLoop {
    async fn run(mut self) {
        loop {
            let leader = *self.leader.borrow_and_update();
            let exit =
                if leader.is_active_leader { self.run_active(leader).await } else { self.stand_by(leader, None).await };
            if let StateExit::Stopping = exit {
                break;
            }
        }
        self.log.close().await;
    }

    /// Runs as a standby until leadership changes or `retry_after` elapses.
    async fn stand_by(&mut self, leader: LeaderInfo, retry_after: Option<Duration>) -> StateExit {
        let retry_after = sleep(retry_after);
        // Requests that arrive during an election stay in their queues for the next leader.
        let is_election = self.forward.is_some() && !self.log.has_failed() && self.remote_controller(leader).is_none();
        let election = sleep(Some(if is_election { ELECTION_WAIT_TIMEOUT } else { Duration::ZERO }));
        tokio::pin!(retry_after, election);
        let mut is_deferring = is_election;
        loop {
            tokio::select! {
                biased;
                () = leader_changed(&mut self.leader, leader) => return StateExit::RecheckLeader,
                () = &mut retry_after => return StateExit::RecheckLeader,
                () = &mut election, if is_deferring => is_deferring = false,
                Some(message) = self.urgent.recv() => match message {
                    UrgentMessage::Heartbeat { heartbeat, reply, is_forwarded } => {
                        self.forward_request(leader, ForwardedRequest::Heartbeat(heartbeat), reply, is_forwarded, None);
                    }
                    UrgentMessage::Members { reply, is_forwarded } => {
                        self.forward_request(leader, ForwardedRequest::Members, reply, is_forwarded, None);
                    }
                    UrgentMessage::Time { report, reply, is_forwarded } => {
                        self.forward_request(leader, ForwardedRequest::Time(report), reply, is_forwarded, None);
                    }
                    UrgentMessage::Shutdown => self.inbox.close(),
                },
                submission = self.inbox.recv(|_| true), if !is_deferring || self.inbox.is_closed() => {
                    let Some(Submission { request, reply, origin, arrival, permit, .. }) = submission else {
                        return StateExit::Stopping;
                    };
                    let started_ms = self.env.clock.monotonic_ms();
                    let observer = self.observer_id();
                    let forwarded = ForwardedRequest::Submit { epoch: Some(leader.epoch), request, arrival, observer };
                    self.forward_request(leader, forwarded, reply, origin != RequestOrigin::Local, permit);
                    self.busy_ms += self.env.clock.monotonic_ms() - started_ms;
                    self.yield_if_busy().await;
                }
            }
        }
    }

    async fn yield_if_busy(&mut self) {
        if self.busy_ms >= TIME_SLICE_MS {
            self.busy_ms = 0;
            yield_now().await;
        }
    }

    /// Forwards a request to the active controller, preserving the order of calls. Rejects the request if no remote
    /// controller is known or if another node has already forwarded it. Holds `permit` until the response
    /// arrives.
    fn forward_request<T: DeserializeOwned + Send + 'static>(
        &self,
        leader: LeaderInfo,
        forwarded: ForwardedRequest,
        reply: oneshot::Sender<Result<T, SubmitError>>,
        is_forwarded: bool,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        let to = self.forward.as_ref().filter(|_| !is_forwarded).zip(self.remote_controller(leader));
        let Some((forward, controller)) = to else {
            return drop(reply.send(Err(SubmitError::not_active(&*self.log))));
        };
        let lane = forwarded.lane();
        let started_at = Instant::now();
        let response = forward.forward(controller, lane, forwarded.encode());
        let log = Arc::clone(&self.log);
        self.env.tasks.spawn_control(Box::pin(async move {
            let result = forward::await_response(response, leader, Arc::clone(&log)).await;
            drop(permit);
            let outcome = result.as_ref().err().map_or("completed", SubmitError::label);
            log.metrics().record_forwarded(lane, started_at.elapsed(), outcome);
            // A send error is ignored because the caller may have stopped waiting.
            let _ = reply.send(result);
        }));
    }

    /// Returns this node's ID unless it is a voter.
    fn observer_id(&self) -> Option<BrokerId> {
        let node_id = self.activate.node_id;
        let is_voter = self.log.image().voters().any(|voter| voter.node_id() == node_id);
        (!is_voter).then_some(node_id)
    }

    /// Returns the active controller's node ID if the controller is on another node.
    fn remote_controller(&self, leader: LeaderInfo) -> Option<BrokerId> {
        leader.controller.filter(|id| *id != self.activate.node_id)
    }

    /// Runs the active controller for the leader's epoch.
    async fn run_active(&mut self, leader: LeaderInfo) -> StateExit {
        let mut term = ActiveController::new(self.env.clone(), Arc::clone(&self.log), leader.epoch, &self.options);
        let activation = term.activate(Activate { reason: self.log.election_reason(), ..self.activate.clone() }).await;
        let is_active = activation.is_ok();
        // Activation is retried only if writing the controller's first log entry failed: the write may succeed later,
        // and no other node will take over. A rejection, such as for a wrong cluster ID, would only recur.
        let retry_after = matches!(activation, Err(StartError::FirstEntry(_))).then_some(PROPOSAL_RETRY_BACKOFF);
        if let Err(error) = &activation {
            tracing::error!(%error, epoch = %leader.epoch, "this node leads the metadata log but failed to become the active controller");
        }
        if let Some(first) = self.first_activation.take() {
            // A send error is ignored because the receiver may have been dropped.
            let _ = first.send(activation);
        }
        if !is_active {
            return self.stand_by(leader, retry_after).await;
        }
        let exit = loop {
            let due_in = term.next_tick_in();
            let [for_cluster, for_clients] = [Lane::Cluster, Lane::Groups].map(|lane| term.has_capacity(lane));
            tokio::select! {
                biased;
                Some(result) = term.wait_for_commit() => {
                    term.complete_proposal(result);
                    term.propose();
                }
                () = leader_changed(&mut self.leader, leader) => break StateExit::RecheckLeader,
                Some(message) = self.urgent.recv() => match message {
                    UrgentMessage::Heartbeat { heartbeat, reply, .. } => term.heartbeat(heartbeat, reply),
                    UrgentMessage::Members { reply, .. } => drop(reply.send(Ok(term.members()))),
                    UrgentMessage::Time { report, reply, .. } => drop(reply.send(Ok(term.exchange_time(report)))),
                    UrgentMessage::Shutdown => self.inbox.close(),
                },
                () = sleep(due_in) => term.tick(),
                submission = self.inbox.recv(|lane| if lane == Lane::Cluster { for_cluster } else { for_clients }) => {
                    let Some(submission) = submission else { break StateExit::Stopping };
                    self.handle_request(&mut term, leader, submission);
                }
            }
            // Waiting until the queues are empty or the batch is full lets concurrent requests share one write.
            if !self.inbox.has_ready() || !term.has_capacity(Lane::Groups) || self.busy_ms >= TIME_SLICE_MS {
                term.propose();
            }
            self.yield_if_busy().await;
        };
        match &exit {
            StateExit::RecheckLeader => term.resign().await,
            StateExit::Stopping => term.finish().await,
        }
        exit
    }

    fn handle_request(&mut self, term: &mut ActiveController, leader: LeaderInfo, submission: Submission) {
        let Submission { request, reply, origin, arrival, queued_at, .. } = submission;
        let lane = Lane::of(&request);
        let started_ms = self.env.clock.monotonic_ms();
        // Send errors are ignored because the caller may have stopped waiting.
        if !origin.accepts_epoch(leader.epoch) {
            return drop(reply.send(Err(SubmitError::NotController)));
        }
        if arrival.is_some_and(|arrival| !arrival.may_forward(term.pending_image(), leader.epoch)) {
            return drop(reply.send(Err(SubmitError::Stale)));
        }
        if lane == Lane::Admin && queued_at.elapsed() >= ADMIN_QUEUE_TIMEOUT {
            return drop(reply.send(Err(SubmitError::Busy)));
        }
        term.handle_request(request, reply);
        let elapsed_ms = self.env.clock.monotonic_ms() - started_ms;
        self.inbox.record_handling_time(lane, elapsed_ms);
        self.busy_ms += elapsed_ms;
    }
}

async fn leader_changed(leader: &mut watch::Receiver<LeaderInfo>, current: LeaderInfo) {
    // The wait cannot fail, because the log owns the sender and outlives this loop.
    let _ = leader.wait_for(|leader| *leader != current).await;
}

async fn sleep(duration: Option<Duration>) {
    match duration {
        Some(Duration::ZERO) => {}
        Some(duration) => tokio::time::sleep(duration).await,
        None => std::future::pending().await,
    }
}
