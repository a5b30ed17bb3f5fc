//! The life of this broker among others: it tells the controller that it is there, and how far it has got (KIP-631); and it leaves before
//! it stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::error::HeartbeatError;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::request::{BrokerHeartbeat, DiskState, HeartbeatResponse};
use chronik_quorum::ControllerHandle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use super::Reconciler;
use super::joining::Applicant;
use super::peers::Peers;
use crate::stop::Stop;

/// Between heartbeats of a broker that waits to serve, or to stop.
const SOON: Duration = Duration::from_millis(50);
/// How long a node that starts waits for others to join, or to vote.
const SETTLE: Duration = Duration::from_secs(5);
/// How long a broker that stops waits for others to lead what it led.
const LEAVE: Duration = Duration::from_secs(5);
/// How long it waits for a controller: there is none where all stop together.
const NO_CONTROLLER: Duration = Duration::from_secs(1);
/// How long there is no controller before the others are asked whether they have gone on, and between two such questions. No election takes so
/// long.
const FORSAKEN: Duration = Duration::from_secs(3);

pub(crate) struct Session {
    pub(crate) env: Env,
    pub(crate) controller: ControllerHandle,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) applicant: Applicant,
    pub(crate) broker_epoch: i64,
    /// `broker.heartbeat.interval.ms`
    pub(crate) interval: Duration,
    pub(crate) disk: watch::Receiver<DiskState>,
    /// See [`HeartbeatResponse::is_relieved`].
    pub(crate) is_relieved: watch::Sender<bool>,
    /// Whether this node is cut off from the others: said every few seconds while it is.
    pub(crate) cut_off: watch::Sender<bool>,
    pub(crate) is_leaving: AtomicBool,
    /// Why this broker must stop.
    pub(crate) is_wrong: watch::Sender<Option<String>>,
}

impl Session {
    /// Waits until its disk has failed while there are other brokers. Alone it goes on, with what can still be read.
    pub(crate) async fn disk_failed(&self) {
        let has_failed = self.disk.clone().wait_for(|state| *state == DiskState::Failed).await.is_ok();
        if !has_failed || self.controller.image().brokers().nth(1).is_none() {
            std::future::pending().await
        }
    }

    /// Waits until this broker must not go on, and says why.
    pub(crate) async fn wrong(&self) -> String {
        let mut is_wrong = self.is_wrong.subscribe();
        let reason = is_wrong.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_default()
    }

    /// Keeps the broker's session, from when it has opened its logs until it stops.
    pub(crate) fn start(self: &Arc<Self>, mut stop: Stop) {
        let (session, mut stop_of_watch) = (self.clone(), stop.clone());
        self.env.tasks.spawn_control(Box::pin(async move {
            tokio::select! {
                biased;
                () = stop_of_watch.wait() => {}
                () = session.watch_others() => {}
                () = session.watch_itself() => {}
            }
        }));
        let session = self.clone();
        self.env.tasks.spawn_control(Box::pin(async move {
            let (mut images, mut disk) = (session.controller.subscribe(), session.disk.clone());
            // Alone, a broker is up as long as its controller is.
            tokio::select! {
                biased;
                () = stop.wait() => return,
                _ = images.wait_for(|image| session.applicant.is_member(image)) => {}
            }
            loop {
                let before = session.controller.image();
                // The heartbeat says how far this broker is, and does not wait for long until that is everything.
                let _ = timeout(SOON, session.reconciler.caught_up()).await;
                let pause = session.beat().await;
                let is_drained = session.controller.image().is_drained(session.applicant.node_id);
                if is_drained || *session.is_relieved.borrow() {
                    session.hand_over().await;
                }
                sleep(SOON.min(pause)).await;
                // A new controller knows nobody yet. And a broker that goes waits until all others have acted upon that.
                let is_expected = |image: &Arc<Image>| {
                    image.epoch() != before.epoch()
                        || !image.shares_brokers(&before)
                        || session.applicant.wish(image).is_some()
                };
                tokio::select! {
                    biased;
                    () = stop.wait() => return,
                    _ = images.wait_for(is_expected) => {}
                    Ok(()) = disk.changed() => {}
                    () = sleep(pause.saturating_sub(SOON)) => {}
                }
            }
        }));
    }

    /// Ends once this node is removed while it runs, and hears of it. All that it hears is later than its registration, and so than its
    /// admission.
    async fn watch_itself(&self) {
        let mut images = self.controller.subscribe();
        let removed = images.wait_for(|image| self.applicant.removed(image).is_some()).await;
        let reason = removed.ok().and_then(|image| self.applicant.removed(&image));
        // One that stops does so cleanly.
        if let Some(reason) = reason.filter(|_| !self.is_leaving.load(Ordering::Relaxed)) {
            self.end(reason);
        }
    }

    /// Ends once the others are known to have gone on without this node. It would wait for them for ever.
    async fn watch_others(&self) {
        let mut leader = self.controller.log().subscribe_leader();
        loop {
            // An error means that the log is gone: this broker stops.
            if leader.wait_for(|leader| leader.controller.is_none()).await.is_err() {
                return;
            }
            tokio::select! {
                biased;
                _ = leader.wait_for(|leader| leader.controller.is_some()) => {}
                reason = self.ask_others() => return self.end(reason),
            }
            self.cut_off.send_if_modified(std::mem::take);
        }
    }

    /// For as long as no controller is known. Ends with the reason once the others have given this node up.
    async fn ask_others(&self) -> String {
        loop {
            sleep(FORSAKEN).await;
            // Nobody is there to say that others serve.
            self.is_relieved.send_if_modified(std::mem::take);
            let is_cut_off = match self.applicant.is_cut_off(&self.controller.image(), &self.peers).await {
                Ok(is_cut_off) => is_cut_off,
                Err(reason) => return reason,
            };
            if !self.cut_off.send_replace(is_cut_off) && is_cut_off {
                warn!(
                    "this node is cut off from the others, which may lead in its place: clients are sent to ask them"
                );
            }
        }
    }

    /// This broker must not go on, nor take part in the quorum.
    fn end(&self, reason: String) {
        self.controller.log().give_up(reason.clone());
        self.is_wrong.send_replace(Some(reason));
    }

    /// Waits until the quorum is as strong as its members can make it: before that, the loss of the first node may be the end of it. A node
    /// that joins also waits until all serve that were there, so that the first topics get their replicas.
    pub(crate) async fn settled(&self) {
        let mut images = self.controller.subscribe();
        let is_settled = |image: &Arc<Image>| {
            let serving = image.brokers().filter(|broker| !broker.fenced).count();
            image.quorum().count().min(serving) >= self.applicant.expected && !image.expects_voter()
        };
        if timeout(SETTLE, images.wait_for(is_settled)).await.is_err() {
            warn!("not all nodes of the cluster have joined it, or not all that should have a vote");
        }
    }

    /// Tells the controller once. How long until the next time.
    async fn beat(&self) -> Duration {
        let answer = self.tell().await;
        if let Some(wish) = self.applicant.wish(&self.controller.image())
            && let Ok(Ok(Err(error))) = timeout(self.interval, self.controller.join_quorum(wish)).await
        {
            warn!("the quorum does not take this node as it is: {error}");
        }
        match answer {
            Some(Ok(HeartbeatResponse { is_fenced: false, .. })) => self.interval,
            Some(Err(error)) => {
                error!("the controller does not know this broker any more; it has to be started again: {error}");
                self.interval
            }
            _ => SOON,
        }
    }

    /// `None`: there is no controller that answers.
    async fn tell(&self) -> Option<Result<HeartbeatResponse, HeartbeatError>> {
        let heartbeat = BrokerHeartbeat {
            broker_id: self.applicant.node_id,
            broker_epoch: self.broker_epoch,
            metadata_offset: self.reconciler.acted_upon(),
            want_fence: false,
            want_shut_down: self.is_leaving.load(Ordering::Relaxed),
            fingerprint: self.controller.log().fingerprint(),
            disk: *self.disk.borrow(),
        };
        let Ok(Ok(answer)) = timeout(self.interval, self.controller.heartbeat(heartbeat)).await else {
            self.controller.log().metrics().unanswered_heartbeats.fetch_add(1, Ordering::Relaxed);
            return None;
        };
        let is_relieved = answer.as_ref().is_ok_and(|answer| answer.is_relieved);
        let is_new = self.is_relieved.send_if_modified(|known| std::mem::replace(known, is_relieved) != is_relieved);
        if is_new && is_relieved {
            warn!(
                "the disk takes nothing: other brokers serve in place of this one until it does, and clients are sent to them"
            );
        }
        if let (Ok(HeartbeatResponse { differs_from: Some(agreed), .. }), Some(own)) = (&answer, heartbeat.fingerprint)
        {
            let reason = format!("the metadata of this node are not those of most others: {own} here, {agreed} there");
            self.end(reason);
        }
        Some(answer)
    }

    /// Has others lead what this broker leads, as far as there are any.
    pub(crate) async fn leave(&self) {
        if !self.applicant.is_member(&self.controller.image()) {
            return;
        }
        self.is_leaving.store(true, Ordering::Relaxed);
        let began = Instant::now();
        let mut heard = began;
        while began.elapsed() < LEAVE && heard.elapsed() < NO_CONTROLLER {
            match self.tell().await {
                Some(Ok(answer)) if answer.should_shut_down => return self.hand_over().await,
                Some(Ok(_)) => heard = Instant::now(),
                Some(Err(_)) => break,
                None => {}
            }
            sleep(SOON).await;
        }
        info!("this broker stops before others have taken over");
        self.hand_over().await;
    }

    /// Has another voter lead the metadata log. Where this node goes on, only one that is up and not drained as well.
    async fn hand_over(&self) {
        let log = self.controller.log();
        let image = log.image();
        let mut leader = log.subscribe_leader();
        let stops = self.is_leaving.load(Ordering::Relaxed);
        let is_better = |id| stops || image.broker(id).is_some_and(|broker| !broker.fenced && !broker.is_drained);
        let others = image.quorum().filter(|member| member.role == QuorumMember::VOTER && is_better(member.node_id));
        for other in others.filter(|member| member.node_id != self.applicant.node_id) {
            if log.leader().is_here && log.transfer(other.node_id).await.is_ok() {
                // One that is not there does not take it; then the next is asked.
                let _ = timeout(NO_CONTROLLER, leader.wait_for(|leader| !leader.is_here)).await;
            }
        }
    }
}
