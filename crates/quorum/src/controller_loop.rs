//! The controller task.
//!
//! While this node leads the metadata log, the task runs an active controller that lasts for that one epoch. At other
//! times it forwards requests to the active controller, queues them during an election, or rejects them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::Env;
use chronik_metadata::request::Activate;
use chronik_protocol::types::BrokerId;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::StartError;
use crate::forward::{self, Forward, ForwardedRequest};
use crate::handle::{ControllerHandle, ControllerMessage, ControllerOptions, Heartbeat, RequestOrigin, SubmitError};
use crate::log::{LeaderInfo, MetadataLog};
use crate::term::{ActiveController, PROPOSAL_RETRY_BACKOFF};

/// The capacity of the heartbeat queue. Each broker has at most one heartbeat in flight.
const MAX_QUEUED_HEARTBEATS: usize = 1024;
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
    let limit = options.queue_limit.max(1);
    let (messages, inbox) = mpsc::channel(limit);
    let inbox = Inbox { messages: inbox, deferred: VecDeque::new(), released: VecDeque::new(), limit };
    let (heartbeat_sender, heartbeats) = mpsc::channel(MAX_QUEUED_HEARTBEATS);
    let (activation_sender, first_activation) = oneshot::channel();
    let leader = log.subscribe_leader();
    let (env, loop_log) = (env.clone(), Arc::clone(&log));
    let tasks = Arc::clone(&env.tasks);
    let controller = ControllerLoop {
        env,
        log: loop_log,
        leader,
        activate,
        options,
        inbox,
        heartbeats,
        forward,
        first_activation: Some(activation_sender),
    };
    tasks.spawn_control(Box::pin(controller.run()));
    (ControllerHandle::new(messages, heartbeat_sender, log), first_activation)
}

/// The reason that the controller task stopped running as the active controller or as a standby.
enum StateExit {
    /// Leadership of the metadata log has changed, or it is time to retry a failed attempt to become the active
    /// controller.
    RecheckLeader,
    /// The node is shutting down. The sender, if any, is notified when the shutdown is complete.
    Stopping(Option<oneshot::Sender<()>>),
}

/// The controller's request queue. Requests that arrive during an election are deferred without losing their order.
struct Inbox {
    messages: mpsc::Receiver<ControllerMessage>,
    deferred: VecDeque<ControllerMessage>,
    /// Previously deferred messages, which are delivered before any new ones.
    released: VecDeque<ControllerMessage>,
    limit: usize,
}

impl Inbox {
    /// Returns the next message, or `None` if all senders have been dropped. This method is cancel safe.
    async fn recv(&mut self) -> Option<ControllerMessage> {
        match self.released.pop_front() {
            Some(message) => Some(message),
            None => self.messages.recv().await,
        }
    }

    fn is_empty(&self) -> bool {
        self.released.is_empty() && self.messages.is_empty()
    }

    fn can_defer(&self) -> bool {
        self.deferred.len() < self.limit
    }

    fn defer(&mut self, message: ControllerMessage) {
        self.deferred.push_back(message);
    }

    fn release(&mut self) {
        self.deferred.append(&mut self.released);
        std::mem::swap(&mut self.deferred, &mut self.released);
    }

    /// Closes the queue and returns the messages that remain in it.
    fn close(&mut self) -> impl Iterator<Item = ControllerMessage> {
        self.messages.close();
        self.release();
        self.released.drain(..).chain(std::iter::from_fn(|| self.messages.try_recv().ok()))
    }
}

struct ControllerLoop {
    env: Env,
    log: Arc<dyn MetadataLog>,
    leader: watch::Receiver<LeaderInfo>,
    activate: Activate,
    options: ControllerOptions,
    inbox: Inbox,
    heartbeats: mpsc::Receiver<Heartbeat>,
    /// The transport for requests to a controller on another node, or `None` if requests are never forwarded.
    forward: Option<Arc<dyn Forward>>,
    /// The channel that reports the result of this node's first attempt to become the active controller.
    first_activation: Option<oneshot::Sender<Result<(), StartError>>>,
}

impl ControllerLoop {
    async fn run(mut self) {
        let done = loop {
            let leader = *self.leader.borrow_and_update();
            self.inbox.release();
            let exit =
                if leader.is_active_leader { self.run_active(leader).await } else { self.stand_by(leader, None).await };
            if let StateExit::Stopping(done) = exit {
                break done;
            }
        };
        for message in self.inbox.close() {
            if let ControllerMessage::Submit { reply, .. } = message {
                let _ = reply.send(Err(SubmitError::Stopping));
            }
        }
        self.log.close().await;
        // A send error is ignored because the caller may have stopped waiting.
        if let Some(done) = done {
            let _ = done.send(());
        }
    }

    /// Runs as a standby until leadership changes or `retry_after` elapses.
    async fn stand_by(&mut self, leader: LeaderInfo, retry_after: Option<Duration>) -> StateExit {
        let retry_after = sleep(retry_after);
        // Requests that arrive during an election are queued in order for the next leader.
        let is_election = self.forward.is_some() && !self.log.has_failed() && self.remote_controller(leader).is_none();
        let election = sleep(Some(if is_election { ELECTION_WAIT_TIMEOUT } else { Duration::ZERO }));
        tokio::pin!(retry_after, election);
        let mut is_deferring = is_election;
        loop {
            tokio::select! {
                biased;
                () = leader_changed(&mut self.leader, leader) => return StateExit::RecheckLeader,
                () = &mut retry_after => return StateExit::RecheckLeader,
                () = &mut election, if is_deferring => {
                    is_deferring = false;
                    self.inbox.release();
                }
                Some(Heartbeat { heartbeat, reply, is_forwarded }) = self.heartbeats.recv() => {
                    self.forward_request(leader, ForwardedRequest::Heartbeat(heartbeat), reply, is_forwarded);
                }
                message = self.inbox.recv(), if !is_deferring || self.inbox.can_defer() => match message {
                    Some(message @ ControllerMessage::Submit { .. }) if is_deferring => self.inbox.defer(message),
                    Some(ControllerMessage::Submit { request, reply, origin }) => {
                        let forwarded = ForwardedRequest::Submit { epoch: Some(leader.epoch), request };
                        self.forward_request(leader, forwarded, reply, origin != RequestOrigin::Local);
                    }
                    Some(ControllerMessage::Members { reply, is_forwarded }) => {
                        self.forward_request(leader, ForwardedRequest::Members, reply, is_forwarded);
                    }
                    Some(ControllerMessage::Shutdown { done }) => return StateExit::Stopping(Some(done)),
                    None => return StateExit::Stopping(None),
                },
            }
        }
    }

    /// Forwards a request to the active controller, preserving the order of calls. Rejects the request if no remote
    /// controller is known or if another node has already forwarded it.
    fn forward_request<T: DeserializeOwned + Send + 'static>(
        &self,
        leader: LeaderInfo,
        forwarded: ForwardedRequest,
        reply: oneshot::Sender<Result<T, SubmitError>>,
        is_forwarded: bool,
    ) {
        let to = self.forward.as_ref().filter(|_| !is_forwarded).zip(self.remote_controller(leader));
        let Some((forward, controller)) = to else {
            return drop(reply.send(Err(SubmitError::not_active(&*self.log))));
        };
        let (lane, started_at) = (forwarded.lane(), Instant::now());
        let (response, log) = (forward.forward(controller, lane, forwarded.encode()), Arc::clone(&self.log));
        self.env.tasks.spawn_control(Box::pin(async move {
            let result = forward::await_response(response, leader, Arc::clone(&log)).await;
            log.metrics().record_forwarded(lane, started_at.elapsed(), result.as_ref().err());
            // A send error is ignored because the caller may have stopped waiting.
            let _ = reply.send(result);
        }));
    }

    /// Returns the active controller's node ID if the controller is on another node.
    fn remote_controller(&self, leader: LeaderInfo) -> Option<BrokerId> {
        leader.controller.filter(|id| *id != self.activate.node_id)
    }

    /// Runs the active controller for the leader's epoch.
    async fn run_active(&mut self, leader: LeaderInfo) -> StateExit {
        let mut term = ActiveController::new(self.env.clone(), Arc::clone(&self.log), leader.epoch, &self.options);
        let activation = term.activate(self.activate.clone()).await;
        let is_active = activation.is_ok();
        // Activation is retried only if writing the controller's first log entry failed: the write may succeed later,
        // and no other node will take over. A rejection, such as for a wrong cluster ID, would only recur.
        let retry_after = matches!(activation, Err(StartError::FirstEntry(_))).then_some(PROPOSAL_RETRY_BACKOFF);
        if let Err(error) = &activation {
            tracing::error!(%error, epoch = leader.epoch, "this node leads the metadata log but failed to become the active controller");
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
            tokio::select! {
                biased;
                Some(result) = term.wait_for_commit() => {
                    term.complete_proposal(result);
                    term.propose();
                }
                () = leader_changed(&mut self.leader, leader) => break StateExit::RecheckLeader,
                Some(Heartbeat { heartbeat, reply, .. }) = self.heartbeats.recv() => term.heartbeat(heartbeat, reply),
                () = sleep(due_in) => term.tick(),
                message = self.inbox.recv(), if term.has_capacity() => match message {
                    Some(ControllerMessage::Submit { reply, origin, .. }) if !origin.accepts_epoch(leader.epoch) => {
                        // A send error is ignored because the caller may have stopped waiting.
                        let _ = reply.send(Err(SubmitError::NotController));
                    }
                    Some(ControllerMessage::Submit { request, reply, .. }) => term.handle_request(request, reply),
                    Some(ControllerMessage::Members { reply, .. }) => drop(reply.send(Ok(term.members()))),
                    Some(ControllerMessage::Shutdown { done }) => break StateExit::Stopping(Some(done)),
                    None => break StateExit::Stopping(None),
                },
            }
            // Proposing only when the queue is empty or the batch is full lets concurrent requests share one write.
            if self.inbox.is_empty() || !term.has_capacity() {
                term.propose();
            }
        };
        match &exit {
            StateExit::RecheckLeader => term.resign().await,
            StateExit::Stopping(_) => term.finish().await,
        }
        exit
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
