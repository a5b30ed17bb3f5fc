//! Finds the leaders that this broker cannot connect to, which its heartbeats report (`docs/decisions/failover.md`).
//!
//! A failed fetch only starts a probe, because a fetch also fails if a busy leader is slow to read its logs. The probe
//! outlives the fetcher, so that a broker does not get its leaderships back until it is reachable. Each broker is
//! also checked when it is first seen unfenced, because no fetch can fail while it leads nothing.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::request::UnreachableBroker;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::BrokerId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::cluster::peers::Peers;
use crate::context::stop::Stop;

/// Backoff after a failed probe.
const PROBE_BACKOFF: Duration = Duration::from_millis(500);
/// Maximum time that a probe waits for a response on its new connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that the first check of a broker waits for a response. A starting broker responds only after it has
/// waited for the other nodes and for elections.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long DNS may return the previous address of a restarted broker. Kubernetes caches names for 30 seconds.
const STALE_DNS_PERIOD: Duration = Duration::from_secs(60);

/// The brokers whose last probe failed, each with its broker epoch at the start of that probe.
type Failures = BTreeMap<BrokerId, (i64, UnreachableBroker)>;

pub(crate) struct LeaderProbes {
    env: Env,
    controller: ControllerHandle,
    peers: Arc<Peers>,
    /// The brokers for which a probing task is running, each with the time from which its address counts as resolved.
    /// Earlier reports keep leaderships away from the broker, but do not make it unready.
    probed: Mutex<BTreeMap<BrokerId, Instant>>,
    failures: watch::Sender<Failures>,
}

impl LeaderProbes {
    pub(super) fn new(env: Env, controller: ControllerHandle, peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(LeaderProbes { env, controller, peers, probed: Mutex::default(), failures: Default::default() })
    }

    /// Spawns the task that checks every other broker when it is first seen unfenced.
    pub(crate) fn start(self: &Arc<Self>, node_id: BrokerId, stop: &Stop) {
        stop.spawn(&*self.env.tasks, Box::pin(self.clone().watch_brokers(node_id, stop.clone())));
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
        if self.probed.lock().insert(leader, Instant::now()).is_none() {
            self.env.tasks.spawn_on(leader.0 as usize, Box::pin(Self::run(Arc::downgrade(self), leader)));
        }
    }

    /// Withdraws the report about `leader`, whose established connection works even if new ones fail.
    pub(super) fn on_fetched(&self, leader: BrokerId) {
        if self.failures.borrow().contains_key(&leader) {
            self.set_failure(leader, None);
        }
    }

    async fn watch_brokers(self: Arc<Self>, node_id: BrokerId, stop: Stop) {
        let mut images = self.controller.log().subscribe_cluster();
        // A node without replicas follows no broker, and a new cluster may not have its inter-broker user yet.
        let may_follow = |image: &Arc<Image>| image.load(node_id).replicas > 0 && image.brokers().nth(1).is_some();
        let mut is_open = images.wait_for(may_follow).await.is_ok();
        let mut checked = BTreeSet::new();
        while is_open {
            let unfenced = other_unfenced_brokers(&images.borrow_and_update(), node_id);
            for &(id, epoch) in unfenced.difference(&checked) {
                stop.spawn(&*self.env.tasks, Box::pin(self.clone().check(id, epoch)));
            }
            checked = unfenced;
            is_open = images.changed().await.is_ok();
        }
    }

    /// Connects to a broker once. Like a failed fetch, a failure only starts a probe.
    async fn check(self: Arc<Self>, id: BrokerId, epoch: i64) {
        let is_reachable = self.peers.connect_verified(id, FIRST_CHECK_TIMEOUT).await.is_ok();
        if is_reachable || unfenced_epoch(&self.controller.image(), id) != Some(epoch) {
            return;
        }
        match self.probed.lock().entry(id) {
            Entry::Vacant(entry) => _ = entry.insert(Instant::now() + STALE_DNS_PERIOD),
            Entry::Occupied(_) => return,
        }
        self.env.tasks.spawn_on(id.0 as usize, Box::pin(Self::run(Arc::downgrade(&self), id)));
    }

    async fn run(probes: Weak<Self>, id: BrokerId) {
        while let Some(probes) = probes.upgrade() {
            let epoch = unfenced_epoch(&probes.controller.image(), id);
            let is_removed = probes.controller.image().broker(id).is_none();
            if is_removed || epoch.is_some() && probes.peers.connect_verified(id, PROBE_TIMEOUT).await.is_ok() {
                probes.set_failure(id, None);
                probes.probed.lock().remove(&id);
                return;
            }
            let may_be_stale = probes.probed.lock().get(&id).is_some_and(|until| Instant::now() < *until);
            let broker = UnreachableBroker { id, is_resolved: !may_be_stale && probes.peers.is_resolved(id) };
            probes.set_failure(id, epoch.map(|epoch| (epoch, broker)));
            drop(probes);
            sleep(PROBE_BACKOFF).await;
        }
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

/// Returns the ID and epoch of each unfenced broker except `node_id`.
fn other_unfenced_brokers(image: &Image, node_id: BrokerId) -> BTreeSet<(BrokerId, i64)> {
    let others = image.brokers().filter(|broker| !broker.fenced && broker.id != node_id);
    others.map(|broker| (broker.id, broker.epoch)).collect()
}
