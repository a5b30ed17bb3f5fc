//! The broker lifecycle (KIP-631): heartbeats that report liveness and the applied metadata offset to the controller,
//! detection of isolation and removal, and controlled shutdown.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_config::Roles;
use chronik_env::Env;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::Image;
use chronik_metadata::error::HeartbeatError;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::request::{BrokerHeartbeat, HeartbeatResponse};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::BrokerId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use super::joining::{JoiningNode, member_addresses};
use super::pauses::PauseDetector;
use crate::cluster::peers::Peers;
use crate::cluster::reconciler::Reconciler;
use crate::cluster::replication::LeaderProbes;
use crate::context::state::{Event, ISOLATION_TIMEOUT_MS, Phase, Session, SharedState};
use crate::context::stop::Stop;
use crate::error::with_rejoin_instructions;
use crate::log_dir::DataDir;
use crate::partitions::Partitions;

/// Heartbeat interval while the broker is fenced, gets no response from the controller, or is in controlled shutdown.
const HEARTBEAT_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time that a starting node waits for the other nodes to join and to be promoted to voters.
const CLUSTER_FORMATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time that controlled shutdown waits for partition leadership to move to other brokers.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time that controlled shutdown waits for a controller to respond, and that a transfer of quorum leadership
/// waits for the new leader to take over. It is short because there is no controller when all nodes stop together.
const NO_CONTROLLER_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which the broker looks at whether its heartbeats are being answered.
const CONTACT_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Range of the interval between the reports of the disk space while the controller asks for them.
const MIN_DISK_REPORT_INTERVAL: Duration = Duration::from_millis(800);
const MAX_DISK_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Backoff after the addresses of the quorum members could not be stored.
const STORE_RETRY_BACKOFF: Duration = Duration::from_secs(10);

/// Manager of this broker's session with the controller, like Kafka's `BrokerLifecycleManager`.
pub(crate) struct BrokerLifecycle {
    pub(crate) env: Env,
    pub(crate) controller: ControllerHandle,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) probes: Arc<LeaderProbes>,
    pub(crate) node: JoiningNode,
    pub(crate) broker_epoch: i64,
    /// Value of `broker.heartbeat.interval.ms`.
    pub(crate) heartbeat_interval: Duration,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) state: SharedState,
    pub(crate) pauses: Arc<PauseDetector>,
    /// Whether the last heartbeat response has asked for reports of the disk space.
    pub(crate) wants_disk_report: watch::Sender<bool>,
}

impl BrokerLifecycle {
    /// Waits until the data directory has failed. Never completes on a standalone broker, which keeps serving reads.
    /// The first node of a new cluster is not standalone, because the others cannot join until it has been restarted.
    pub(crate) async fn wait_for_disk_failure(&self) {
        let has_failed = self.dir.subscribe().wait_for(|health| health.has_failed).await.is_ok();
        let image = self.controller.cluster_image();
        let nodes = image.nodes().count().max(image.quorum().count()).max(self.node.expected_nodes);
        if !has_failed || nodes <= 1 {
            std::future::pending().await
        }
    }

    /// Waits until this broker must stop because it was removed from the cluster or its metadata diverged, and returns
    /// the reason.
    pub(crate) async fn wait_for_fatal_error(&self) -> String {
        self.state.wait_for(|state| state.fatal_error.is_some()).await;
        self.state.get().fatal_error.clone().unwrap_or_default()
    }

    /// Spawns the tasks that send heartbeats and log reports and detect isolation and removal until the broker stops.
    /// Call this after log recovery.
    pub(crate) fn start(self: &Arc<Self>, stop: Stop) {
        let lifecycle = self.clone();
        let work = async move {
            let run = async {
                // A standalone broker is its own controller and needs no heartbeats, so they start only when it becomes
                // a quorum member.
                let log = lifecycle.controller.log();
                let _ = log.subscribe_cluster().wait_for(|image| lifecycle.node.is_member(image)).await;
                let heartbeats = lifecycle.send_heartbeats();
                let reports = lifecycle.report_logs();
                let isolation = lifecycle.watch_for_isolation();
                let pauses = lifecycle.watch_for_pauses();
                tokio::join!(biased; heartbeats, isolation, reports, lifecycle.store_members(), pauses);
            };
            tokio::join!(biased; lifecycle.watch_for_removal(), run, lifecycle.report_disk_space());
        };
        stop.spawn(&*self.env.tasks, Box::pin(work));
    }

    async fn send_heartbeats(&self) {
        let mut images = self.controller.log().subscribe_cluster();
        let mut disk = self.dir.subscribe();
        let mut leader = self.controller.log().subscribe_leader();
        let mut probes = self.probes.subscribe();
        loop {
            let before = self.controller.cluster_image();
            leader.mark_unchanged();
            // The heartbeat reports the offset of the metadata that this broker has applied, so wait briefly for
            // pending metadata changes to be applied first.
            let _ = timeout(HEARTBEAT_RETRY_INTERVAL, self.reconciler.wait_until_caught_up()).await;
            let delay = self.run_heartbeat_round().await;
            let is_fenced_for_disk = self.state.get().session == Session::FencedForDisk;
            let is_broker_only = self.node.roles == Roles::BrokerOnly;
            if is_fenced_for_disk || is_broker_only || self.controller.image().is_drained(self.node.node_id) {
                self.transfer_leadership().await;
            }
            sleep(HEARTBEAT_RETRY_INTERVAL.min(delay)).await;
            // The next heartbeat is sent early in five cases:
            // - The controller has changed, and the new one has no broker sessions yet.
            // - A broker's state has changed. A broker that is shutting down waits until all brokers report that they
            //   have applied the change.
            // - This node needs to be promoted to voter or to update its address.
            // - The health of the disk has changed.
            // - A leader has become reachable or unreachable.
            let needs_heartbeat =
                |image: &Arc<Image>| !image.shares_brokers(&before) || self.node.membership_update(image).is_some();
            tokio::select! {
                biased;
                Ok(()) = leader.changed() => {}
                _ = images.wait_for(needs_heartbeat) => {}
                Ok(()) = disk.changed() => {}
                Ok(()) = probes.changed() => {}
                () = sleep(delay.saturating_sub(HEARTBEAT_RETRY_INTERVAL)) => {}
            }
        }
    }

    /// Reports the disk space whenever the controller asks for it.
    async fn report_disk_space(&self) {
        let mut is_wanted = self.wants_disk_report.subscribe();
        for round in 0.. {
            // The wait cannot fail, because `self` keeps the channel open.
            let _ = is_wanted.wait_for(|is_wanted| *is_wanted).await;
            let partitions = self.partitions.clone();
            let broker_epoch = self.broker_epoch;
            let started_at = Instant::now();
            let measure = move || partitions.disk_report(broker_epoch, round);
            let report = blocking_on(&*self.env.tasks, Pool::LogIo, measure).await;
            let measured_in = started_at.elapsed();
            // The next round repeats a report that fails, and the periodic disk check logs I/O errors.
            if let Some(Ok(report)) = report {
                let _ = self.controller.report_disk_space(report).await;
            }
            // A broker with very many partitions spends only a small part of its time on measuring them.
            sleep((20 * measured_in).clamp(MIN_DISK_REPORT_INTERVAL, MAX_DISK_REPORT_INTERVAL)).await;
        }
    }

    /// Keeps the addresses of the quorum members on disk, so that this node can rejoin if it loses its metadata log.
    async fn store_members(&self) {
        let mut images = self.controller.log().subscribe_cluster();
        loop {
            let dir = self.dir.clone();
            let image = self.controller.image();
            let addresses = member_addresses(&image);
            let members: Vec<_> = image.quorum().cloned().collect();
            drop(image);
            let stored = blocking_on(&*self.env.tasks, Pool::Background, move || dir.store_member_addresses(addresses));
            if let Some(Err(error)) = stored.await {
                warn!(%error, "cannot write the quorum-members file; retrying");
                sleep(STORE_RETRY_BACKOFF).await;
            } else if images.wait_for(|image| !image.quorum().eq(&members)).await.is_err() {
                return;
            }
        }
    }

    /// Waits until the metadata shows that this node was removed from the cluster, and then raises a fatal error. If
    /// the node was removed earlier and has rejoined, that old removal has no effect, because the local metadata
    /// already includes the new registration.
    async fn watch_for_removal(&self) {
        let mut images = self.controller.log().subscribe_cluster();
        let removed = images.wait_for(|image| self.node.removal_reason(image).is_some()).await;
        let reason = removed.ok().and_then(|image| self.node.removal_reason(&image));
        // If the broker is already shutting down, its removal from the cluster is not treated as a fatal error, so that
        // the shutdown finishes cleanly.
        if let Some(reason) = reason.filter(|_| !self.is_shutting_down()) {
            self.raise_fatal_error(with_rejoin_instructions(reason));
        }
    }

    /// While heartbeats go unanswered, asks the other quorum members whether this node is cut off from the cluster.
    /// Raises a fatal error if the node was removed from the cluster, because it would otherwise wait for a controller
    /// forever.
    async fn watch_for_isolation(&self) {
        let session_timeout_ms = self.node.session_timeout.as_millis() as u64;
        loop {
            sleep(CONTACT_CHECK_INTERVAL).await;
            if !self.state.get().needs_isolation_check(self.env.clock.monotonic_ms(), session_timeout_ms) {
                continue;
            }
            let controller = self.controller.log().leader().controller;
            match self.node.is_isolated(&self.controller.cluster_image(), controller, &self.peers).await {
                Ok(true) if is_injected(Fault::IsolatedNodeExits) => return self.raise_fatal_error("isolated".into()),
                Ok(is_isolated) => self.report(Event::IsolationChecked { is_isolated }),
                Err(reason) => return self.raise_fatal_error(reason),
            }
            sleep(Duration::from_millis(ISOLATION_TIMEOUT_MS)).await;
        }
    }

    /// Applies an event to the broker's state, and logs if the broker stops being ready.
    fn report(&self, event: Event) {
        match self.state.apply(event) {
            Some(Session::Isolated) => warn!(
                "this node is isolated from the rest of the cluster, and other brokers may have taken over its \
                 partitions; disconnecting clients so that they refresh their metadata. Check the network and the \
                 other nodes"
            ),
            Some(Session::Unreachable) => warn!(
                "other brokers cannot connect to this broker, so they take over its leaderships where they can. Check \
                 firewalls, certificates and the inter-broker address in advertised.listeners"
            ),
            Some(Session::FencedForDisk) => warn!(
                "disk full, slow or failed: this broker is fenced and is disconnecting its clients so that they use \
                 other brokers. The broker resumes when a full disk has space or a slow disk recovers. If the disk \
                 has failed, the broker stops and must be restarted"
            ),
            _ => {}
        }
    }

    fn is_shutting_down(&self) -> bool {
        self.state.get().phase >= Phase::PendingControlledShutdown
    }

    /// Withdraws this node from the quorum and signals that the broker must stop.
    fn raise_fatal_error(&self, reason: String) {
        self.controller.log().mark_failed(reason.clone());
        self.report(Event::FatalError(reason));
    }

    /// Waits up to `CLUSTER_FORMATION_TIMEOUT` until the expected nodes have joined and are unfenced, and no promotion
    /// to voter is pending. Until then, losing the first node could lose the quorum, and new topics could get too few
    /// replicas.
    pub(crate) async fn wait_for_cluster_formation(&self) {
        let mut images = self.controller.subscribe();
        let is_formed = |image: &Arc<Image>| {
            let serving = image.nodes().filter(|broker| !broker.fenced).count();
            image.quorum().count().min(serving) >= self.node.expected_nodes && !image.needs_voter_when_all_up()
        };
        if timeout(CLUSTER_FORMATION_TIMEOUT, images.wait_for(is_formed)).await.is_err() {
            warn!(
                "timed out waiting for all nodes to join the cluster and become voters; continuing startup, but the \
                 cluster may tolerate fewer node failures until they have"
            );
        }
    }

    /// Sends one heartbeat and any pending quorum membership update. Returns the delay until the next heartbeat.
    async fn run_heartbeat_round(&self) -> Duration {
        let response = self.send_heartbeat().await;
        if let Some(Ok(response)) = &response {
            self.wants_disk_report.send_replace(response.wants_disk_report);
            if let Some(voter) = response.next_controller {
                // The next heartbeat repeats a transfer that fails.
                let _ = self.controller.log().transfer(voter).await;
            }
        }
        if let Some(update) = self.node.membership_update(&self.controller.image())
            && let Ok(Ok(Err(error))) = timeout(self.heartbeat_interval, self.controller.join_quorum(update)).await
        {
            warn!("the controller rejected this node's request to become a voter or update its address: {error}");
        }
        match response {
            Some(Ok(_)) if self.state.get().session == Session::FencedForDisk => HEARTBEAT_RETRY_INTERVAL,
            Some(Ok(HeartbeatResponse { is_fenced: false, .. })) => self.heartbeat_interval,
            Some(Err(_))
                if let Err(reason) =
                    self.node.is_isolated(&self.controller.cluster_image(), None, &self.peers).await =>
            {
                self.raise_fatal_error(reason);
                self.heartbeat_interval
            }
            Some(Err(error)) => {
                error!(
                    "the controller rejected this broker's heartbeat because its registration is no longer valid; \
                     restart the broker to register again: {error}"
                );
                self.heartbeat_interval
            }
            _ => HEARTBEAT_RETRY_INTERVAL,
        }
    }

    /// Sends a heartbeat and acts on the response, which may report that this broker is fenced because its disk accepts
    /// no writes, or that its metadata differs from the majority's. Returns `None` if no controller responds within the
    /// heartbeat interval.
    async fn send_heartbeat(&self) -> Option<Result<HeartbeatResponse, HeartbeatError>> {
        let (disk, sync_latency) = {
            let health = self.dir.health();
            (health.state(), health.sync_latency)
        };
        let fingerprint = self.controller.log().fingerprint();
        let heartbeat = BrokerHeartbeat {
            broker_id: self.node.node_id,
            broker_epoch: self.broker_epoch,
            metadata_offset: self.reconciler.applied_offset(),
            want_fence: false,
            want_shut_down: self.is_shutting_down(),
            fingerprint,
            disk,
            sync_latency,
            supported_level: self.node.supported_level,
            unreachable_brokers: self.probes.unreachable_brokers(),
        };
        let sent_ms = self.env.clock.monotonic_ms();
        let Ok(Ok(response)) = timeout(self.heartbeat_interval, self.controller.heartbeat(heartbeat)).await else {
            self.controller.log().metrics().unanswered_heartbeats.fetch_add(1, Ordering::Relaxed);
            self.report(Event::HeartbeatUnanswered { sent_ms });
            return None;
        };
        self.report(Event::HeartbeatAnswered {
            now_ms: self.env.clock.monotonic_ms(),
            is_fenced: response.as_ref().map_or(true, |response| response.is_fenced),
            is_fenced_for_disk: response.as_ref().is_ok_and(|response| response.is_fenced_for_disk),
            is_unreachable: response.as_ref().is_ok_and(|response| response.is_unreachable),
            is_fenced_locally: self.controller.image().node(self.node.node_id).is_none_or(|broker| broker.fenced),
        });
        if let (Ok(HeartbeatResponse { majority_fingerprint: Some(majority), .. }), Some(local)) =
            (&response, fingerprint)
        {
            let reason = format!(
                "this node's metadata has diverged from the majority of nodes: the hashes of their metadata at the \
                 same offset differ (local fingerprint: {local}; majority: {majority})"
            );
            self.raise_fatal_error(with_rejoin_instructions(reason));
        }
        Some(response)
    }

    /// Performs a controlled shutdown: requests that the controller move partition leadership to other brokers, and
    /// then transfers leadership of the metadata log. Does nothing on a standalone broker.
    pub(crate) async fn controlled_shutdown(&self) {
        if !self.node.is_member(&self.controller.image()) {
            return;
        }
        self.report(Event::Enter(Phase::PendingControlledShutdown));
        let started_at = Instant::now();
        let mut last_response_at = started_at;
        while started_at.elapsed() < CONTROLLED_SHUTDOWN_TIMEOUT && last_response_at.elapsed() < NO_CONTROLLER_TIMEOUT
            || is_injected(Fault::ShutdownWaitsForController)
        {
            match self.send_heartbeat().await {
                Some(Ok(response)) if response.should_shut_down => return self.transfer_leadership().await,
                Some(Ok(_)) => last_response_at = Instant::now(),
                Some(Err(_)) => break,
                None => {}
            }
            sleep(HEARTBEAT_RETRY_INTERVAL).await;
        }
        info!("controlled shutdown did not complete; stopping before partition leadership has moved to other brokers");
        self.transfer_leadership().await;
    }

    /// Transfers leadership of the metadata log to another voter if this node is the leader. Unless this node is
    /// shutting down, the target must be unfenced and eligible to vote.
    async fn transfer_leadership(&self) {
        let log = self.controller.log();
        let image = log.cluster_image();
        let mut leader = log.subscribe_leader();
        let is_stopping = self.is_shutting_down();
        let is_suitable = |member: &QuorumMember| {
            is_stopping || image.may_vote(member) && image.node(member.node_id()).is_some_and(|node| !node.fenced)
        };
        let voters = image.quorum().filter(|member| member.role == QuorumMember::VOTER && is_suitable(member));
        for voter in voters.filter(|member| BrokerId(member.node_id) != self.node.node_id) {
            if log.leader().is_active_leader && log.transfer(BrokerId(voter.node_id)).await.is_ok() {
                // A leadership transfer to an offline voter never completes, so the next voter is tried after the
                // timeout.
                let _ = timeout(NO_CONTROLLER_TIMEOUT, leader.wait_for(|leader| !leader.is_active_leader)).await;
            }
        }
    }
}
