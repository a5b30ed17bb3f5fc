//! Tracks the roles that this node had before a request reached its socket (`docs/decisions/failover.md`).
//!
//! The metadata at the time of a read does not show them, because a paused node can lose and regain a role while the
//! request is unread. A socket therefore adopts new roles only when it is found empty after they were published.

use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_env::net::BoxFuture;
use chronik_env::task::Tasks;
use chronik_metadata::arrival::Arrival;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::BrokerId;
use tokio::sync::watch;
use tokio::task::coop::has_budget_remaining;
use tokio::time::sleep;

use crate::context::origin::Origin;
use crate::context::stop::Stop;

/// The publisher of this node's roles.
pub(crate) struct Arrivals {
    /// The roles with which the node started to serve clients.
    first: OnceLock<Arrival>,
    latest: watch::Sender<Arrival>,
}

/// One socket's subscription to [`Arrivals`]. It must stay on the thread that polls the socket.
pub(super) struct ArrivalWatch {
    latest: watch::Receiver<Arrival>,
    /// The latest roles after whose publication the runtime has checked its sockets for readiness.
    settled: Arrival,
    next: BoxFuture<'static, Arrival>,
}

impl Default for Arrivals {
    fn default() -> Self {
        Arrivals { first: OnceLock::new(), latest: watch::Sender::new(Arrival::BEFORE_START) }
    }
}

impl Arrivals {
    /// Publishes the node's roles now, and whenever the state of a broker or the active controller changes.
    pub(crate) fn start(&self, tasks: &dyn Tasks, node_id: BrokerId, controller: &ControllerHandle, stop: &Stop) {
        let log = Arc::clone(controller.log());
        let mut images = log.subscribe_cluster();
        let mut leaders = log.subscribe_leader();
        let latest = self.latest.clone();
        let publish = move || {
            let image = log.image();
            let leader = log.leader();
            let controller_epoch = leader.is_active_leader.then_some(leader.epoch);
            latest.send_replace(Arrival { node_id, offset: image.offset(), controller_epoch });
            // Keeping the whole image would keep its outdated topics and groups in memory.
            image.last_state_change_offset()
        };

        let mut published = publish();
        self.first.get_or_init(|| self.latest());
        let work = async move {
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = leaders.changed() => {}
                    Ok(_) = images.wait_for(|image| image.last_state_change_offset() > published) => {}
                    else => return,
                }
                published = publish();
            }
        };
        stop.spawn(tasks, Box::pin(work));
    }

    pub(super) fn latest(&self) -> Arrival {
        *self.latest.borrow()
    }

    /// Dates a request that arrived during startup from the end of startup.
    pub(super) fn after_start(&self, mut origin: Origin) -> Origin {
        if origin.arrival == Arrival::BEFORE_START
            && let Some(first) = self.first.get()
        {
            origin.arrival = *first;
        }
        origin
    }

    /// Returns the subscription of a socket that has adopted `current`.
    pub(super) fn watch(&self, current: Arrival) -> ArrivalWatch {
        let latest = self.latest.subscribe();
        ArrivalWatch { next: Box::pin(next_after(latest.clone(), current)), latest, settled: current }
    }
}

impl ArrivalWatch {
    /// Follows the published roles, and wakes the task when they change. Call this before polling the socket.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) {
        while let Poll::Ready(next) = self.next.as_mut().poll(cx) {
            self.settled = next;
            self.next = Box::pin(next_after(self.latest.clone(), next));
        }
    }

    /// Advances the `arrival` of a socket's next request, after the socket has returned `Poll::Pending`.
    pub(super) fn on_pending(&self, arrival: &mut Arrival) {
        // Without a cooperative budget, a socket is pending even if it has input.
        if has_budget_remaining() {
            *arrival = self.settled;
        }
    }
}

async fn next_after(mut latest: watch::Receiver<Arrival>, current: Arrival) -> Arrival {
    let next = latest.wait_for(|latest| *latest != current).await.map(|latest| *latest);
    let Ok(next) = next else { return pending().await };
    // The runtime caches the readiness of its sockets, and refreshes it before it fires a timer.
    sleep(Duration::from_millis(1)).await;
    next
}
