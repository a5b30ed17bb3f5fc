//! The broker-wide limit on buffered request bytes (`queued.max.request.bytes`, `docs/decisions/limits.md`).
//!
//! Below the limit, connections read freely. At the limit, a connection takes a [`Turn`] for each request. Turns are
//! granted in order from a reserve of a quarter of the limit, so one slow client does not hold up the others. Partly
//! read requests could fill the reserve too, so one of them at a time may finish without fitting into it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::metrics::counter::Counter;

/// How long a connection must have waited for memory before stalled connections are closed in its favor.
const STARVATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The total size of started requests from which connections pipeline less. More would add no throughput, but would
/// put the followers further behind and make requests time out.
const CONGESTED_BYTES: usize = 64 << 20;
/// The least memory that the requests of nodes may hold before they wait like those of clients.
const MIN_NODE_BYTES: u64 = 64 << 20;

#[derive(Default)]
pub(crate) struct RequestMemory {
    limit: u64,
    used: AtomicU64,
    /// The part of `used` that belongs to connections from nodes.
    node_bytes: AtomicUsize,
    /// The total size of the started requests, including records that are no longer in memory.
    in_flight_bytes: AtomicUsize,
    /// The state of each [`Turn`], oldest first.
    turns: Mutex<BTreeMap<u64, TurnState>>,
    /// The number of turns that have been taken.
    pub(crate) waits: Counter,
    /// The number of connections that were closed because they held request memory.
    pub(crate) closed_connections: Counter,
}

/// A request's place in the queue for memory, which it keeps until it has been read.
pub(crate) struct Turn {
    memory: Arc<RequestMemory>,
    number: u64,
}

#[derive(Default)]
struct TurnState {
    missing_bytes: u64,
    holds_memory: bool,
    grant: Grant,
}

#[derive(Default)]
enum Grant {
    /// The request may be read only while usage is below the limit.
    #[default]
    BelowLimit,
    Waiting {
        since: Instant,
        waker: Waker,
    },
    Reserved,
    /// The request may finish although it does not fit. At most one turn has this grant.
    Overdraft,
}

/// Bytes that count toward the limit until this value is dropped.
pub(crate) struct RequestCharge(Arc<RequestMemory>, usize);

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.0.update_usage(self.1, 0);
    }
}

impl RequestMemory {
    pub(crate) fn new(limit: Option<u64>) -> Self {
        RequestMemory { limit: limit.unwrap_or(u64::MAX), ..RequestMemory::default() }
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Acquire)
    }

    pub(crate) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the buffered request bytes have reached `queued.max.request.bytes`.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.used() >= self.limit
    }

    /// Returns whether nodes may ignore the limit. This does not depend on what clients hold. It is bounded because a
    /// client can imitate a node on a listener without authentication.
    pub(crate) fn are_nodes_exempt(&self) -> bool {
        MIN_NODE_BYTES.max(self.limit / 4) > self.node_bytes.load(Ordering::Relaxed) as u64
    }

    /// Returns whether so many requests are in progress that connections must pipeline less.
    pub(crate) fn is_congested(&self) -> bool {
        self.in_flight_bytes() >= CONGESTED_BYTES
    }

    /// Returns whether a connection has waited for memory for [`STARVATION_TIMEOUT`].
    pub(crate) fn is_starving(&self) -> bool {
        if !self.is_exhausted() {
            return false;
        }
        let now = Instant::now();
        let turns = self.turns.lock();
        turns
            .values()
            .any(|turn| matches!(turn.grant, Grant::Waiting { since, .. } if since + STARVATION_TIMEOUT <= now))
    }

    /// Updates one connection's usage from `before` to `after` bytes, and wakes the connections that may then read.
    pub(crate) fn update_usage(&self, before: usize, after: usize) {
        if after > before {
            self.used.fetch_add((after - before) as u64, Ordering::AcqRel);
        } else if after < before && self.used.fetch_sub((before - after) as u64, Ordering::AcqRel) >= self.limit {
            self.grant(&mut self.turns.lock());
        }
    }

    /// Updates the size of one connection's started requests from `before` to `after` bytes.
    pub(crate) fn update_in_flight(&self, before: usize, after: usize) {
        update_total(&self.in_flight_bytes, before, after);
    }

    /// Updates one connection's part of the nodes' usage from `before` to `after` bytes.
    pub(crate) fn update_node_usage(&self, before: usize, after: usize) {
        update_total(&self.node_bytes, before, after);
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> RequestCharge {
        self.update_usage(0, bytes);
        RequestCharge(self.clone(), bytes)
    }

    pub(crate) fn take_turn(self: &Arc<Self>) -> Turn {
        self.waits.inc();
        let mut turns = self.turns.lock();
        let number = turns.last_key_value().map_or(0, |(last, _)| last + 1);
        turns.insert(number, TurnState::default());
        Turn { memory: self.clone(), number }
    }

    /// Wakes the waiting connections that may read now, oldest first.
    fn grant(&self, turns: &mut BTreeMap<u64, TurnState>) {
        let used = self.used();
        let reserved = turns.values().filter(|turn| matches!(turn.grant, Grant::Reserved));
        let reserved_bytes: u64 = reserved.map(|turn| turn.missing_bytes).sum();
        let mut free_bytes = self.limit.saturating_add(self.limit / 4).saturating_sub(used + reserved_bytes);
        let mut is_overdrawn = turns.values().any(|turn| matches!(turn.grant, Grant::Overdraft));

        for turn in turns.values_mut().filter(|turn| matches!(turn.grant, Grant::Waiting { .. })) {
            let grant = if used < self.limit {
                Grant::BelowLimit
            } else if turn.missing_bytes <= free_bytes {
                free_bytes -= turn.missing_bytes;
                Grant::Reserved
            } else if turn.holds_memory && !is_overdrawn {
                is_overdrawn = true;
                Grant::Overdraft
            } else {
                continue;
            };
            if let Grant::Waiting { waker, .. } = std::mem::replace(&mut turn.grant, grant) {
                waker.wake();
            }
        }
    }
}

fn update_total(total: &AtomicUsize, before: usize, after: usize) {
    if after != before {
        // The addition wraps, so it also subtracts.
        total.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }
}

impl Turn {
    /// Returns whether the request, which needs `missing_bytes` more, may be read. If not, the task is woken when that
    /// changes. `holds_memory` is true if the part that has been read counts toward the limit.
    pub(crate) fn may_read(&self, missing_bytes: usize, holds_memory: bool, cx: &Context<'_>) -> bool {
        let mut turns = self.memory.turns.lock();
        let turn = turns.entry(self.number).or_default();
        turn.missing_bytes = missing_bytes as u64;
        turn.holds_memory = holds_memory;
        let since = match turn.grant {
            Grant::Waiting { since, .. } => since,
            Grant::BelowLimit if self.memory.is_exhausted() => Instant::now(),
            _ => return true,
        };
        turn.grant = Grant::Waiting { since, waker: cx.waker().clone() };
        self.memory.grant(&mut turns);
        turns.get(&self.number).is_some_and(|turn| !matches!(turn.grant, Grant::Waiting { .. }))
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut turns = self.memory.turns.lock();
        turns.remove(&self.number);
        self.memory.grant(&mut turns);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct WakeCounter(Counter);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.inc();
        }
    }

    /// Returns a limit of 100 bytes that has been reached, and three turns.
    fn exhausted() -> (Arc<RequestMemory>, [Turn; 3]) {
        let memory = Arc::new(RequestMemory::new(Some(100)));
        memory.update_usage(0, 100);
        let turns = [(); 3].map(|()| memory.take_turn());
        (memory, turns)
    }

    #[test]
    fn waiting_connections_are_woken_when_memory_is_released() {
        let (memory, turns) = exhausted();
        let wakes = Arc::new(WakeCounter::default());
        let waker = Waker::from(wakes.clone());
        let cx = Context::from_waker(&waker);
        assert!(turns.iter().all(|turn| !turn.may_read(1_000, false, &cx)));
        assert_eq!(wakes.0.get(), 0);
        memory.update_usage(100, 99);
        assert_eq!(wakes.0.get(), 3);
        assert!(turns.iter().all(|turn| turn.may_read(1_000, false, &cx)));
    }

    #[test]
    fn reserve_and_overdraft_are_granted_in_order() {
        let cx = Context::from_waker(Waker::noop());
        for (missing_bytes, holds_memory) in [(20, false), (1_000, true)] {
            let (_, [first, second, third]) = exhausted();
            let may_read = |turn: &Turn| turn.may_read(missing_bytes, holds_memory, &cx);
            assert_eq!([&first, &third, &second].map(may_read), [true, false, false]);
            drop(first);
            assert_eq!([&third, &second].map(may_read), [false, true]);
        }
    }

    #[test]
    fn stalled_overdraft_does_not_block_the_reserve() {
        let cx = Context::from_waker(Waker::noop());
        let (_, [stalled, second, third]) = exhausted();
        assert!(stalled.may_read(1_000, true, &cx));
        assert!(second.may_read(10, true, &cx) && third.may_read(15, false, &cx));
    }

    #[test]
    fn nodes_are_exempt_until_they_fill_their_own_share() {
        let memory = RequestMemory::new(Some(512 << 20));
        memory.update_usage(0, 1 << 30);
        memory.update_node_usage(0, 128 << 20);
        assert!(!memory.are_nodes_exempt());
        memory.update_node_usage(128 << 20, 127 << 20);
        assert!(memory.are_nodes_exempt());
    }

    #[test]
    fn memory_is_never_exhausted_without_a_limit() {
        let memory = RequestMemory::new(None);
        memory.update_usage(0, usize::MAX / 2);
        assert!(!memory.is_exhausted());
    }
}
