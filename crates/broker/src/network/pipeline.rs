//! The request queue of one connection, which keeps responses in request order.
//!
//! A request normally starts only after all earlier requests have completed. Requests that take effect as soon as they
//! start, such as Produce, may overlap with each other, so pipelined Produce requests can share an fsync.

use std::collections::VecDeque;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use chronik_env::net::BoxFuture;
use chronik_protocol::{frame, peer};

use crate::kafka::dispatch::{HandledRequest, Reply};
use crate::kafka::handlers::definition::{Scheduling, policy};
use crate::limits::offload;

/// The total size of in-flight requests at which a connection stops starting new ones.
const MAX_PENDING_BYTES: usize = 16 * 1024 * 1024;
/// The same limit while the broker is congested. Large requests then run one at a time, as in Kafka.
const MAX_CONGESTED_PENDING_BYTES: usize = 256 * 1024;

#[derive(Default)]
pub(super) struct Pipeline {
    /// The frames that have been read but not yet started.
    waiting: VecDeque<Bytes>,
    waiting_bytes: usize,
    /// The requests that have started and whose responses have not been taken yet, oldest first.
    pending: VecDeque<InFlightRequest>,
    pending_bytes: usize,
    /// Whether the broker was congested when the newest request started.
    pub(super) is_congested: bool,
}

struct InFlightRequest {
    response: PendingResponse,
    /// The request's frame size in bytes, or 0 for a long-polling request.
    bytes: usize,
    scheduling: Scheduling,
}

pub(super) enum PendingResponse {
    Ready(HandledRequest),
    Running(BoxFuture<'static, HandledRequest>),
}

impl InFlightRequest {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let PendingResponse::Running(future) = &mut self.response {
            let abandoned = || Reply::Close("the request failed unexpectedly".to_owned()).into();
            self.response = PendingResponse::Ready(ready!(offload::poll(future, cx, abandoned)));
        }
        Poll::Ready(())
    }
}

/// Returns how requests of the frame's API are scheduled. Unknown APIs are handled sequentially.
pub(super) fn scheduling_of(frame: &[u8]) -> Scheduling {
    match frame::api_key(frame) {
        Some(peer::API_KEY) => Scheduling::Pipelined,
        key => key.and_then(policy).map_or(Scheduling::Sequential, |policy| policy.scheduling),
    }
}

impl Pipeline {
    /// Returns the total size of the queued and in-flight requests in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.waiting_bytes + self.pending_bytes
    }

    pub(super) fn in_flight_bytes(&self) -> usize {
        self.pending_bytes
    }

    pub(super) fn push(&mut self, frame: Bytes) {
        self.waiting_bytes += frame.len();
        self.waiting.push_back(frame);
    }

    /// Returns whether there are no queued or in-flight requests.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.pending.is_empty()
    }

    /// Returns whether a frame has been read but not yet started.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the next frame that has been read but not yet started.
    pub(super) fn next_waiting(&self) -> Option<&Bytes> {
        self.waiting.front()
    }

    /// Returns whether the in-flight requests are below `max_in_flight` and `MAX_PENDING_BYTES`. One request is always
    /// allowed.
    pub(super) fn has_capacity(&self, max_in_flight: usize) -> bool {
        let max_bytes = if self.is_congested { MAX_CONGESTED_PENDING_BYTES } else { MAX_PENDING_BYTES };
        let below_limits = self.pending_bytes < max_bytes && self.pending.len() < max_in_flight;
        below_limits || self.pending.is_empty()
    }

    /// Returns whether the most recently started request must complete before another can start.
    pub(super) fn is_blocked(&self) -> bool {
        self.pending.back().is_some_and(|previous| previous.scheduling != Scheduling::Pipelined)
    }

    /// Returns whether the oldest in-flight request is a long-polling request, which may wait indefinitely for other
    /// clients.
    pub(super) fn is_behind_delayed_request(&self) -> bool {
        self.pending.front().is_some_and(|request| request.scheduling == Scheduling::LongPoll)
    }

    /// Removes and returns the next frame if it may start. `previous_not_applied` is true if the previous request has
    /// started but not yet taken effect.
    pub(super) fn pop_startable(&mut self, previous_not_applied: bool) -> Option<Bytes> {
        let may_start = match self.pending.back() {
            None => true,
            Some(previous) => {
                previous.scheduling == Scheduling::Pipelined
                    && !previous_not_applied
                    && scheduling_of(self.waiting.front()?) == Scheduling::Pipelined
            }
        };
        let frame = if may_start { self.waiting.pop_front() } else { None }?;
        self.waiting_bytes -= frame.len();
        Some(frame)
    }

    /// Adds a started request whose frame was `bytes` long to the in-flight queue.
    pub(super) fn push_started(
        &mut self,
        response: PendingResponse,
        bytes: usize,
        scheduling: Scheduling,
        cx: &mut Context<'_>,
    ) {
        // A long-polling request does not keep its frame in memory while it waits, so it does not count toward
        // `queued.max.request.bytes`.
        let mut pending =
            InFlightRequest { response, bytes: if scheduling == Scheduling::LongPoll { 0 } else { bytes }, scheduling };
        if scheduling == Scheduling::Pipelined {
            // Poll the handler once now, so that pipelined requests take effect in arrival order. Its response is
            // collected when it reaches the front of the queue.
            let _ = pending.poll(cx);
        }
        self.pending_bytes += pending.bytes;
        self.pending.push_back(pending);
    }

    /// Polls the most recently started request, so that it can take effect before the earlier ones have completed.
    pub(super) fn poll_newest(&mut self, cx: &mut Context<'_>) {
        if let Some(request) = self.pending.back_mut() {
            let _ = request.poll(cx);
        }
    }

    /// Polls the oldest in-flight request and returns its response if it has completed.
    pub(super) fn poll_response(&mut self, cx: &mut Context<'_>) -> Option<HandledRequest> {
        if self.pending.front_mut()?.poll(cx).is_pending() {
            return None;
        }
        let done = self.pending.pop_front()?;
        self.pending_bytes -= done.bytes;
        match done.response {
            PendingResponse::Ready(handled) => Some(handled),
            PendingResponse::Running(_) => None,
        }
    }
}
