//! The controller's request queues, one per [`Lane`], and the order in which it serves them.
//!
//! Requests about brokers and ISRs always go first. Group writes and administrative requests take turns, so that a
//! flood of one kind cannot starve the other.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use chronik_metadata::Request;
use chronik_metadata::arrival::Arrival;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, Sleep, sleep};

use super::handle::{Reply, RequestOrigin};
use crate::lane::Lane;

/// The handling time in milliseconds from which an administrative request is followed by a pause.
const SLOW_REQUEST_MS: u64 = 5;
/// The length of that pause as a multiple of the handling time. Slow requests then get at most a quarter of the thread.
const PAUSE_FACTOR: u64 = 3;
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// A request that is waiting for the controller.
pub(crate) struct Submission {
    pub request: Request,
    pub reply: Reply,
    pub origin: RequestOrigin,
    /// The arrival of the client's request, if this is an administrative request.
    pub arrival: Option<Arrival>,
    pub queued_at: Instant,
    /// The request's share of this node's limit on outstanding administrative requests.
    pub permit: Option<OwnedSemaphorePermit>,
}

/// The sending ends of the queues.
pub(crate) struct Queues([mpsc::Sender<Submission>; 3]);

/// The receiving ends of the queues.
pub(crate) struct Inbox {
    queues: [mpsc::Receiver<Submission>; 3],
    /// The order in which the queues are checked for the next request.
    order: [Lane; 3],
    /// The timer until which no administrative request is delivered.
    pause: Option<Pin<Box<Sleep>>>,
}

/// Creates queues that hold `limit` requests each.
pub(crate) fn queues(limit: usize) -> (Queues, Inbox) {
    let [cluster, groups, admin] = [(); 3].map(|()| mpsc::channel(limit));
    let order = [Lane::Cluster, Lane::Groups, Lane::Admin];
    (Queues([cluster.0, groups.0, admin.0]), Inbox { queues: [cluster.1, groups.1, admin.1], order, pause: None })
}

impl Queues {
    pub fn of(&self, request: &Request) -> &mpsc::Sender<Submission> {
        &self.0[Lane::of(request) as usize]
    }
}

impl Inbox {
    /// Returns the next request from a lane that `accepts` allows, or `None` if all queues are closed and empty. This
    /// method is cancel safe.
    pub async fn recv(&mut self, accepts: impl Fn(Lane) -> bool) -> Option<Submission> {
        poll_fn(|cx| {
            self.pause.take_if(|pause| pause.as_mut().poll(cx).is_ready());
            for lane in self.order {
                if accepts(lane)
                    && !self.is_paused(lane)
                    && let Poll::Ready(Some(submission)) = self.queues[lane as usize].poll_recv(cx)
                {
                    if lane == self.order[1] {
                        self.order.swap(1, 2);
                    }
                    return Poll::Ready(Some(submission));
                }
            }
            let is_finished = self.is_closed() && self.queues.iter().all(mpsc::Receiver::is_empty);
            if is_finished { Poll::Ready(None) } else { Poll::Pending }
        })
        .await
    }

    fn is_paused(&self, lane: Lane) -> bool {
        lane == Lane::Admin && self.pause.is_some()
    }

    /// Returns whether a request can be delivered now.
    pub fn has_ready(&self) -> bool {
        self.order.iter().any(|lane| !self.is_paused(*lane) && !self.queues[*lane as usize].is_empty())
    }

    /// Records how long a request took. A slow administrative request pauses its lane.
    pub fn record_handling_time(&mut self, lane: Lane, elapsed_ms: u64) {
        if lane == Lane::Admin && elapsed_ms >= SLOW_REQUEST_MS {
            self.pause = Some(Box::pin(sleep(Duration::from_millis(elapsed_ms * PAUSE_FACTOR).min(MAX_PAUSE))));
        }
    }

    /// Rejects further requests. Those that are already queued are still delivered.
    pub fn close(&mut self) {
        self.queues.iter_mut().for_each(mpsc::Receiver::close);
    }

    pub fn is_closed(&self) -> bool {
        self.queues.iter().all(mpsc::Receiver::is_closed)
    }
}
