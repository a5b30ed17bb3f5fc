//! Bounds the memory of the HTTP responses and events that clients have not read yet (`docs/decisions/limits.md`).
//!
//! A finished response is always charged. Above the limit, connections that do not read are closed, and reads of
//! records wait. Other API requests wait only at a higher total, and scrapes and probes never wait.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::metrics::counter::Counter;

/// The limit on unsent bytes, unless an eighth of the node's memory is less.
const MAX_UNSENT_BYTES: u64 = 64 << 20;
/// The time without progress after which a connection can be evicted.
const STALL_TIME: Duration = Duration::from_secs(2);
/// The multiple of the limit above which all API requests wait, so that slow downloads do not block the console.
const WAIT_FACTOR: u64 = 2;
/// The multiple of the limit above which even a connection that reads is closed. It bounds the memory of scrapes.
const CEILING_FACTOR: u64 = 4;
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The size of the pieces of a body. The HTTP library copies each piece into a buffer that never shrinks.
const PIECE_BYTES: usize = 32 << 10;

/// The unsent responses of all HTTP connections of a node.
#[derive(Default)]
pub(crate) struct UnsentResponses {
    max_bytes: u64,
    ledger: Mutex<Ledger>,
    /// The lock that serves waiting work in the order of its arrival.
    turn: tokio::sync::Mutex<()>,
    /// The connections that were closed to free the memory of unread responses.
    pub(super) evictions: Counter,
}

#[derive(Default)]
struct Ledger {
    next_id: u64,
    /// The sum of the bytes of `entries`.
    bytes: u64,
    entries: BTreeMap<u64, Entry>,
}

struct Entry {
    bytes: u64,
    since: Instant,
    reader: Arc<Reader>,
}

/// The state of one connection.
struct Reader {
    last_progress: Mutex<Instant>,
    evicted: Notify,
}

/// The handle with which unsent bytes are charged to one HTTP connection. Every request has it as an extension.
#[derive(Clone)]
pub struct ResponseMeter {
    all: Arc<UnsentResponses>,
    reader: Arc<Reader>,
}

/// Bytes that count as unsent until this value is dropped.
pub struct ResponseCharge {
    all: Arc<UnsentResponses>,
    id: u64,
}

/// A response body that is charged until it has been sent, and that records its connection's progress.
struct MeteredBody {
    inner: Body,
    /// The unsent part of the current frame.
    rest: Bytes,
    reader: Arc<Reader>,
    _charge: ResponseCharge,
}

impl UnsentResponses {
    pub(super) fn new(memory_limit_bytes: Option<u64>) -> Self {
        let max_bytes = MAX_UNSENT_BYTES.min(memory_limit_bytes.unwrap_or(u64::MAX) / 8);
        UnsentResponses { max_bytes, ..UnsentResponses::default() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.ledger.lock().bytes
    }

    /// Waits until a response without records may be built.
    pub(super) async fn wait_for_memory(&self) {
        let _turn = self.turn.lock().await;
        self.wait_until_within(WAIT_FACTOR * self.max_bytes).await;
    }

    /// Waits until a response with records may be built.
    pub(super) async fn wait_for_record_memory(&self) {
        self.wait_until_within(self.max_bytes).await;
    }

    async fn wait_until_within(&self, max_bytes: u64) {
        while self.reclaim(Instant::now()) > max_bytes {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Closes the connections that have to make room, and returns the bytes that remain.
    pub(super) fn reclaim(&self, now: Instant) -> u64 {
        while self.bytes() > self.max_bytes && self.evict_one(now) {}
        self.bytes()
    }

    /// Closes the connection with the largest response, preferring one that reads nothing. Returns false if none may be
    /// closed.
    fn evict_one(&self, now: Instant) -> bool {
        let is_stalled = |entry: &Entry| now >= entry.since.max(*entry.reader.last_progress.lock()) + STALL_TIME;
        let mut ledger = self.ledger.lock();
        let is_full = ledger.bytes > CEILING_FACTOR * self.max_bytes;
        // The body of an event stream has no bytes of its own, because each event is charged separately.
        let overdue = ledger.entries.values().filter(|entry| entry.bytes > 0 && (is_full || is_stalled(entry)));
        let victim = overdue.max_by_key(|entry| (is_stalled(entry), entry.bytes));
        let Some(reader) = victim.map(|entry| entry.reader.clone()) else { return false };

        ledger.entries.retain(|_, entry| !Arc::ptr_eq(&entry.reader, &reader));
        ledger.bytes = ledger.entries.values().map(|entry| entry.bytes).sum();
        reader.evicted.notify_one();
        self.evictions.inc();
        true
    }
}

impl ResponseMeter {
    pub(super) fn new(all: Arc<UnsentResponses>) -> Self {
        let reader = Reader { last_progress: Mutex::new(Instant::now()), evicted: Notify::new() };
        ResponseMeter { all, reader: Arc::new(reader) }
    }

    /// Charges an event of a stream. The server itself charges a body whose size is known.
    pub fn charge(&self, bytes: u64) -> ResponseCharge {
        let mut ledger = self.all.ledger.lock();
        let id = ledger.next_id;
        ledger.next_id += 1;
        ledger.bytes += bytes;
        ledger.entries.insert(id, Entry { bytes, since: Instant::now(), reader: self.reader.clone() });
        ResponseCharge { all: self.all.clone(), id }
    }

    pub(super) fn wrap(&self, inner: Body) -> Body {
        let _charge = self.charge(inner.size_hint().lower());
        Body::new(MeteredBody { inner, rest: Bytes::new(), reader: self.reader.clone(), _charge })
    }

    /// Completes when the connection must be closed.
    pub(super) async fn evicted(&self) {
        self.reader.evicted.notified().await;
    }
}

impl Drop for ResponseCharge {
    fn drop(&mut self) {
        let mut ledger = self.all.ledger.lock();
        if let Some(entry) = ledger.entries.remove(&self.id) {
            ledger.bytes -= entry.bytes;
        }
    }
}

impl HttpBody for MeteredBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if this.rest.is_empty() {
            match ready!(Pin::new(&mut this.inner).poll_frame(cx)) {
                Some(Ok(frame)) if frame.is_data() => this.rest = frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            }
        }
        *this.reader.last_progress.lock() = Instant::now();
        let length = this.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(this.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.inner.size_hint().exact();
        exact.map(|bytes| SizeHint::with_exact(bytes + self.rest.len() as u64)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_connection_is_evicted_at_the_limit_and_a_slow_one_only_at_the_ceiling() {
        let all = Arc::new(UnsentResponses::new(Some(8 * 50)));
        let [stalled, slow, idle] = [(); 3].map(|()| ResponseMeter::new(all.clone()));
        let start = Instant::now();
        let charges = [stalled.charge(1), stalled.charge(2), slow.charge(100), idle.charge(0)];
        let late = Instant::now() + 100 * STALL_TIME;
        *slow.reader.last_progress.lock() = late;
        assert_eq!([start, late].map(|now| all.reclaim(now)), [103, 100]);
        let _excess = slow.charge(101);
        assert_eq!((all.reclaim(late), all.evictions.get()), (0, 2));
        drop(charges);
        assert_eq!(all.bytes(), 0);
    }
}
