//! The broker's wall clock, which follows the time that the cluster agrees on if the machine's clock is wrong
//! (`docs/decisions/metadata.md`).

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_env::clock::Clock;
use chronik_env::task::Tasks;
use chronik_metadata::Image;
use chronik_metadata::cluster_time::{ClockReport, ClusterTime, REPORT_INTERVAL_MS, TimeEstimate};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::BrokerId;
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::context::stop::Stop;

/// The time in milliseconds between reports while startup waits for the cluster's time.
const STARTUP_INTERVAL_MS: u64 = 50;
/// The interval between warnings while startup waits for the cluster's time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A clock that corrects the machine's wall clock with the time from the controller.
pub(crate) struct ClusterClock {
    local: Arc<dyn Clock>,
    estimate: ArcSwap<TimeEstimate>,
    /// Notifies startup of a new estimate.
    updated: Notify,
}

impl ClusterClock {
    pub(crate) fn new(local: Arc<dyn Clock>) -> Self {
        ClusterClock { local, estimate: ArcSwap::default(), updated: Notify::new() }
    }

    /// Starts to exchange the time with the controller. A standalone node uses its own clock until another node joins.
    pub(crate) fn start(
        self: &Arc<Self>,
        tasks: &dyn Tasks,
        node_id: BrokerId,
        controller: ControllerHandle,
        stop: &Stop,
    ) {
        let trusts_own_clock = is_injected(Fault::LocalClockTrusted);
        if trusts_own_clock || controller.image().quorum().next().is_none() {
            self.estimate.store(Arc::new(TimeEstimate::ALONE));
        }
        if !trusts_own_clock {
            stop.spawn(tasks, Box::pin(self.clone().synchronize(node_id, controller)));
        }
    }

    /// Waits until the wall clock can be trusted. Nothing may expire before then.
    pub(crate) async fn wait_until_synchronized(&self) {
        while !self.is_synchronized() {
            if timeout(WARNING_INTERVAL, self.updated.notified()).await.is_err() {
                warn!(
                    "still waiting to receive the time from the controller; check that a majority of the voters is \
                     running and can connect to the controller"
                );
            }
        }
    }

    async fn synchronize(self: Arc<Self>, node_id: BrokerId, controller: ControllerHandle) {
        let is_needed = |image: &Arc<Image>| image.quorum().next().is_some();
        // The wait cannot fail, because the metadata log keeps the channel of images open.
        let _ = controller.log().subscribe_cluster().wait_for(is_needed).await;
        let mut leaders = controller.log().subscribe_leader();
        let mut was_wrong = false;
        // A failed log never finds a controller again. If startup replaces the log, it also starts a new task.
        while !controller.log().has_failed() {
            let leader = *leaders.borrow_and_update();
            let sent_ms = self.local.monotonic_ms();
            let report = ClockReport { node_id, local_ms: self.local.wall_ms(), estimate: self.cluster_time() };
            if let Ok(Some(time)) = controller.exchange_time(report).await {
                let mut estimate = **self.estimate.load();
                estimate.update(time, sent_ms, self.local.monotonic_ms());
                self.estimate.store(Arc::new(estimate));
                self.updated.notify_one();
            }
            was_wrong = self.log_difference(was_wrong);
            // A new controller has no reports, so it gets one immediately.
            let interval_ms = if self.is_synchronized() { REPORT_INTERVAL_MS } else { STARTUP_INTERVAL_MS };
            let _ = timeout(Duration::from_millis(interval_ms), leaders.wait_for(|new| *new != leader)).await;
        }
    }

    /// Returns whether the machine's clock differs from the cluster's time, and logs if that is not `was_wrong`.
    fn log_difference(&self, was_wrong: bool) -> bool {
        let local_ms = self.local.wall_ms();
        let (earliest_ms, latest_ms) = self.bounds(local_ms);
        let is_wrong = (earliest_ms, latest_ms) != (local_ms, local_ms);
        match (was_wrong, is_wrong) {
            (false, true) if earliest_ms == latest_ms => warn!(
                ahead_ms = local_ms.saturating_sub(earliest_ms),
                "this node's clock is wrong, so the node uses the time of the other nodes. Check its time \
                 synchronization"
            ),
            (false, true) => warn!(
                difference_ms = latest_ms.saturating_sub(earliest_ms),
                "the clocks of the nodes differ, and too few nodes are running to tell which is wrong. Data expires \
                 by the earlier clock. Check the time synchronization of all nodes"
            ),
            (true, false) => info!("this node uses its own clock again"),
            _ => {}
        }
        is_wrong
    }

    fn cluster_time(&self) -> Option<ClusterTime> {
        self.estimate.load().current(|| self.local.monotonic_ms())
    }

    /// Returns the earliest and the latest time that may be correct if the machine's clock reads `local_ms`.
    fn bounds(&self, local_ms: i64) -> (i64, i64) {
        self.cluster_time().unwrap_or(ClusterTime::Alone).bounds(local_ms)
    }
}

impl Clock for ClusterClock {
    fn wall_ms(&self) -> i64 {
        self.bounds(self.local.wall_ms()).0
    }

    fn monotonic_ms(&self) -> u64 {
        self.local.monotonic_ms()
    }

    fn latest_wall_ms(&self) -> i64 {
        self.bounds(self.local.wall_ms()).1
    }

    fn uncertainty_ms(&self) -> i64 {
        // The distance between the bounds does not depend on the machine's clock.
        let (earliest_ms, latest_ms) = self.bounds(0);
        latest_ms.saturating_sub(earliest_ms)
    }

    fn correction_ms(&self) -> i64 {
        let local_ms = self.local.wall_ms();
        self.bounds(local_ms).0.saturating_sub(local_ms)
    }

    fn is_synchronized(&self) -> bool {
        self.cluster_time().is_some()
    }
}
