//! Finds the leaders that this broker cannot connect to, which its heartbeats report (decision 0067).
//!
//! A failed fetch only starts a probe, because a fetch also fails if a busy leader is slow to read its logs. The probe
//! outlives the fetcher, so that a broker does not get its leaderships back until it is reachable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::request::UnreachableBroker;
use chronik_protocol::messages::ApiVersionsRequest;
use chronik_protocol::types::BrokerId;
use chronik_quorum::ControllerHandle;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::peers::Peers;

/// Backoff after a failed probe.
const PROBE_BACKOFF: Duration = Duration::from_millis(500);
/// Maximum time that a probe waits for a response on its new connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The brokers whose last probe failed, each with its broker epoch at the start of that probe.
type Failures = BTreeMap<BrokerId, (i64, UnreachableBroker)>;

pub(crate) struct LeaderProbes {
    env: Env,
    controller: ControllerHandle,
    peers: Arc<Peers>,
    /// The brokers for which a probing task is running.
    probed: Mutex<BTreeSet<BrokerId>>,
    failures: watch::Sender<Failures>,
}

impl LeaderProbes {
    pub(super) fn new(env: Env, controller: ControllerHandle, peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(LeaderProbes { env, controller, peers, probed: Mutex::default(), failures: Default::default() })
    }

    /// Returns the unfenced brokers whose current process this broker cannot connect to.
    pub(crate) fn unreachable_brokers(&self) -> Vec<UnreachableBroker> {
        let image = self.controller.image();
        let failures = self.failures.borrow();
        let current = failures.values().filter(|(epoch, broker)| unfenced_epoch(&image, broker.id) == Some(*epoch));
        current.map(|(_, broker)| *broker).collect()
    }

    /// Returns a receiver that is notified when a broker becomes reachable or unreachable.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Failures> {
        self.failures.subscribe()
    }

    /// Probes `leader` until it responds or is removed from the cluster.
    pub(super) fn on_fetch_failed(self: &Arc<Self>, leader: BrokerId) {
        if self.probed.lock().insert(leader) {
            self.env.tasks.spawn_on(leader.0 as usize, Box::pin(Self::run(Arc::downgrade(self), leader)));
        }
    }

    /// Withdraws the report about `leader`, whose established connection works even if new ones fail.
    pub(super) fn on_fetched(&self, leader: BrokerId) {
        if self.failures.borrow().contains_key(&leader) {
            self.set_failure(leader, None);
        }
    }

    async fn run(probes: Weak<Self>, id: BrokerId) {
        while let Some(probes) = probes.upgrade() {
            let epoch = unfenced_epoch(&probes.controller.image(), id);
            let is_removed = probes.controller.image().broker(id).is_none();
            if is_removed || epoch.is_some() && probes.probe(id).await.is_ok() {
                probes.set_failure(id, None);
                probes.probed.lock().remove(&id);
                return;
            }
            let broker = UnreachableBroker { id, is_resolved: probes.peers.is_resolved(id) };
            probes.set_failure(id, epoch.map(|epoch| (epoch, broker)));
            drop(probes);
            sleep(PROBE_BACKOFF).await;
        }
    }

    async fn probe(&self, id: BrokerId) -> io::Result<()> {
        let mut connection = self.peers.connect(id).await?;
        connection.send_request(&ApiVersionsRequest::default(), 0, PROBE_TIMEOUT).await.map(drop)
    }

    fn set_failure(&self, id: BrokerId, failure: Option<(i64, UnreachableBroker)>) {
        self.failures.send_if_modified(|failures| {
            let previous = failures.remove(&id);
            failures.extend(failure.map(|failure| (id, failure)));
            previous != failure
        });
    }
}

fn unfenced_epoch(image: &Image, id: BrokerId) -> Option<i64> {
    image.broker(id).filter(|broker| !broker.fenced).map(|broker| broker.epoch)
}
