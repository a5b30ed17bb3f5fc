//! What a connection charges to the request memory, when it may read, and when it is closed to free memory
//! (`docs/decisions/limits.md`).

use std::task::Context;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::{frame, peer};
use tokio::time::Instant;

use super::{Connection, STALL_TIMEOUT, StopReason};
use crate::access::authorization::is_node;
use crate::limits::backpressure::Turn;
use crate::network::input::ReadLimit;

/// The request bytes of each connection that do not count toward the limit. They are enough for a heartbeat or an
/// EndTxn request, which therefore never waits for other connections.
const ALLOWANCE_BYTES: usize = 4096;
/// The number of leading bytes of a frame that are always read, because they show its size and who sent it.
const HEAD_BYTES: usize = 64;
/// The longest that a slow but active client may tie up request memory while other connections are starved of it.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
const SLOW_CLIENT_REASON: &str = "queued.max.request.bytes is exhausted and this client is tying up request memory: \
     it is sending too slowly, not reading its responses, or throttled by a quota";
const PIPELINED_REASON: &str = "queued.max.request.bytes is exhausted, and this client's requests are holding memory \
     while they wait for an earlier, long-running request to finish";
const UNREAD_REASON: &str =
    "the client stopped reading its responses while the broker's unsent responses exceed their limit";

/// A connection's part of the request memory.
#[derive(Default)]
pub(super) struct MemoryShare {
    charged_bytes: usize,
    in_flight_bytes: usize,
    /// The part of `charged_bytes` that counts toward the nodes' share.
    node_bytes: usize,
    /// Whether a frame has passed the limit because it was from a node.
    was_exempt: bool,
    /// The turn of the frame that is being read, if it has met the limit.
    pub(super) turn: Option<Turn>,
    /// Since when the client has held memory of which other connections are starved.
    blocking_since: Option<Instant>,
}

impl MemoryShare {
    pub(super) fn is_empty(&self) -> bool {
        self.charged_bytes == 0 && self.turn.is_none()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.network.requests.update_usage(self.memory.charged_bytes, 0);
        self.network.requests.update_node_usage(self.memory.node_bytes, 0);
        self.network.requests.update_in_flight(self.memory.in_flight_bytes, 0);
    }
}

impl Connection {
    /// Updates this connection's charge against `queued.max.request.bytes`. Unauthenticated connections are not
    /// charged: they have separate limits and must not block authenticated clients.
    pub(super) fn update_memory_usage(&mut self) {
        if self.guard.is_unauthenticated() {
            return;
        }
        let charged_bytes = self.held_bytes().saturating_sub(ALLOWANCE_BYTES);
        self.network.requests.update_usage(self.memory.charged_bytes, charged_bytes);
        self.memory.charged_bytes = charged_bytes;

        let node_bytes = if self.is_node || self.memory.was_exempt { charged_bytes } else { 0 };
        self.network.requests.update_node_usage(self.memory.node_bytes, node_bytes);
        self.memory.node_bytes = node_bytes;

        let in_flight_bytes = self.requests.in_flight_bytes();
        self.network.requests.update_in_flight(self.memory.in_flight_bytes, in_flight_bytes);
        self.memory.in_flight_bytes = in_flight_bytes;
    }

    /// Returns how much to read from the socket, or `None` for nothing.
    pub(super) fn update_read_interest(&mut self, cx: &Context<'_>) -> Option<ReadLimit> {
        let limit = if self.may_read() {
            self.read_limit(cx)
        } else {
            self.memory.turn = None;
            None
        };
        if limit.is_some() && !self.reading {
            // The time during which the broker was not reading does not count as client inactivity.
            self.last_activity = Instant::now();
        }
        self.reading = limit.is_some();

        let is_blocking = self.is_pinning_memory() && self.network.requests.is_starving();
        self.memory.blocking_since = is_blocking.then(|| self.memory.blocking_since.unwrap_or_else(Instant::now));
        limit
    }

    /// Returns the reason to close the connection if it has starved others for [`SLOW_CLIENT_TIMEOUT`].
    pub(super) fn slow_client_reason(&self) -> Option<StopReason> {
        if self.memory.blocking_since? + SLOW_CLIENT_TIMEOUT > Instant::now() {
            return None;
        }
        self.network.requests.closed_connections.inc();
        Some(StopReason::Rejected(SLOW_CLIENT_REASON.into()))
    }

    /// Returns the reason to close a connection that has been inactive for `STALL_TIMEOUT`, or `None` if it may stay
    /// open.
    pub(super) fn stall_reason(&mut self) -> Option<StopReason> {
        let is_pipelined = !self.memory.is_empty() && self.requests.is_behind_delayed_request();
        if (self.is_pinning_memory() || is_pipelined) && self.network.requests.is_starving() {
            self.network.requests.closed_connections.inc();
            let reason = if is_pipelined { PIPELINED_REASON } else { SLOW_CLIENT_REASON };
            return Some(StopReason::Rejected(reason.into()));
        }
        let stalled_since = self.last_activity + STALL_TIMEOUT;
        if self.network.responses.is_needed_since(stalled_since) && self.output.memory_bytes() > ALLOWANCE_BYTES {
            self.network.responses.closed_connections.inc();
            return Some(StopReason::Rejected(UNREAD_REASON.into()));
        }
        self.end_of_input.take().or_else(|| self.closing.take())
    }

    fn held_bytes(&self) -> usize {
        self.requests.bytes().saturating_sub(self.origin.freed_bytes.get()) + self.input.allocated_bytes()
    }

    fn read_limit(&mut self, cx: &Context<'_>) -> Option<ReadLimit> {
        const WHOLE_FRAME: ReadLimit = ReadLimit::WithinFrame(usize::MAX);
        if self.guard.is_unauthenticated() {
            // One read of many tiny frames would take more memory than a handshake slot allows for.
            return Some(ReadLimit::WithinFrame(ALLOWANCE_BYTES));
        }
        if self.memory.turn.is_none() {
            if !self.network.requests.is_exhausted() || (self.is_node && self.network.requests.are_nodes_exempt()) {
                return Some(ReadLimit::Buffer);
            }
            let head_bytes = HEAD_BYTES.saturating_sub(self.input.buffered_bytes());
            let free_bytes = ALLOWANCE_BYTES.saturating_sub(self.held_bytes()).max(head_bytes);
            if free_bytes > 0 {
                return Some(ReadLimit::WithinFrame(free_bytes));
            }
            if self.network.requests.are_nodes_exempt() && self.is_receiving_from_node() {
                self.memory.was_exempt = true;
                return Some(WHOLE_FRAME);
            }
        }
        let holds_memory = self.input.allocated_bytes() > ALLOWANCE_BYTES;
        let turn = self.memory.turn.get_or_insert_with(|| self.network.requests.take_turn());
        turn.may_read(self.input.unallocated_bytes(), holds_memory, cx).then_some(WHOLE_FRAME)
    }

    /// Returns whether the partial frame is from a node. Such a frame does not wait for clients, because their
    /// requests wait for replication and for the controller.
    fn is_receiving_from_node(&self) -> bool {
        let received = self.input.partial_frame();
        let head = received.get(..HEAD_BYTES).unwrap_or(received);
        if frame::api_key(head) != Some(peer::API_KEY) {
            return self.is_from_follower(&Bytes::copy_from_slice(head));
        }
        let config = self.network.settings.config();
        is_node(&config, &self.network.peers.acl_image(), &config.inter_broker.controllers, &self.origin)
    }

    /// Returns whether releasing this connection's request memory depends on the client: it has sent a partial frame,
    /// is not reading its responses, or is throttled.
    fn is_pinning_memory(&self) -> bool {
        let is_sending = self.reading && self.input.buffered_bytes() > 0;
        !self.memory.is_empty() && (is_sending || self.throttle.is_some() || !self.output.has_capacity())
    }
}
