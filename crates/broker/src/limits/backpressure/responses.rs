//! Broker-wide accounting of responses that are buffered until their clients read them. Records that stay in segment
//! files do not count.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::metrics::counter::Counter;

/// The total of unsent response bytes at which a connection must send all its pending responses before it starts
/// another request.
const SOFT_LIMIT_BYTES: usize = 64 * 1024 * 1024;
/// The total of unsent response bytes at which connections that have stopped reading must make room for others.
const HARD_LIMIT_BYTES: usize = 512 * 1024 * 1024;
/// The upper bound on the record bytes allowed in one Fetch response. The allowance shrinks toward `MIN_FETCH_BUDGET`
/// as unsent responses accumulate.
const MAX_FETCH_BUDGET: usize = 16 * 1024 * 1024;
const MIN_FETCH_BUDGET: usize = 256 * 1024;
/// The size up to which a response, such as that of a heartbeat, is no reason to close other connections.
const SMALL_RESPONSE_BYTES: usize = 4096;

#[derive(Default)]
pub(crate) struct ResponseMemory {
    soft_limit_bytes: usize,
    hard_limit_bytes: usize,
    bytes: AtomicUsize,
    /// When a large response was last queued at the hard limit.
    last_demand: Mutex<Option<Instant>>,
    /// Whether zero-copy fetches are disabled because a segment file could not be read while a response was being sent.
    zero_copy_disabled: AtomicBool,
    /// The number of connections that were closed at the hard limit.
    pub(crate) closed_connections: Counter,
}

impl ResponseMemory {
    /// Lowers the two limits to an eighth and a quarter of the process's memory limit, if it has one.
    pub(crate) fn new(memory_limit_bytes: Option<u64>) -> Self {
        let memory_limit = memory_limit_bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX);
        ResponseMemory {
            soft_limit_bytes: SOFT_LIMIT_BYTES.min(memory_limit / 8),
            hard_limit_bytes: HARD_LIMIT_BYTES.min(memory_limit / 4),
            ..ResponseMemory::default()
        }
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn remove(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn exceeds_soft_limit(&self) -> bool {
        self.bytes() >= self.soft_limit_bytes
    }

    /// Records that a response of `size` bytes has been queued.
    pub(crate) fn record_demand(&self, size: usize) {
        if size > SMALL_RESPONSE_BYTES && self.exceeds_hard_limit() {
            *self.last_demand.lock() = Some(Instant::now());
        }
    }

    /// Returns whether a connection that stalled at `since` must release its responses: another has needed memory at
    /// the hard limit since then, or that limit is exceeded by a quarter.
    pub(crate) fn is_needed_since(&self, since: Instant) -> bool {
        self.bytes() >= self.hard_limit_bytes + self.hard_limit_bytes / 4
            || (self.exceeds_hard_limit() && *self.last_demand.lock() >= Some(since))
    }

    fn exceeds_hard_limit(&self) -> bool {
        self.bytes() >= self.hard_limit_bytes
    }

    /// Returns whether Fetch responses may reference segment files instead of copying the records into memory.
    pub(crate) fn is_zero_copy_enabled(&self) -> bool {
        !self.zero_copy_disabled.load(Ordering::Relaxed)
    }

    /// Disables zero-copy fetches until the broker restarts. Records are then read before the response is built, so a
    /// read error is reported for the affected partition.
    pub(crate) fn disable_zero_copy(&self, error: &io::Error) {
        if !self.zero_copy_disabled.swap(true, Ordering::Relaxed) {
            warn!(
                "failed to read a segment file while sending a Fetch response; zero-copy fetches are disabled until \
                 restart. If the read fails again, the client gets an error for the affected partition: {error}"
            );
        }
    }

    /// Returns the record bytes allowed in the next Fetch response: a quarter of the memory left below the soft limit,
    /// clamped to between 256 KiB and 16 MiB. A few slow consumers therefore barely affect other clients, and many
    /// cannot exhaust memory.
    pub(crate) fn fetch_budget(&self) -> usize {
        self.fetch_budget_at(self.bytes())
    }

    fn fetch_budget_at(&self, used_bytes: usize) -> usize {
        (self.soft_limit_bytes.saturating_sub(used_bytes) / 4).clamp(MIN_FETCH_BUDGET, MAX_FETCH_BUDGET)
    }
}

/// The memory reserved for a Fetch response that is still being built. Until this value is dropped, it counts toward
/// the broker-wide total of unsent response bytes, so that concurrent fetches take it into account.
pub(crate) struct FetchReservation<'a> {
    memory: &'a ResponseMemory,
    pub(crate) bytes: usize,
    max_bytes: usize,
    /// Whether the response is for a node. Its size then ignores other responses, so that slow consumers cannot slow
    /// down replication.
    pub(crate) is_for_node: bool,
}

impl<'a> FetchReservation<'a> {
    pub(crate) fn new(memory: &'a ResponseMemory, max_bytes: usize) -> Self {
        FetchReservation { memory, bytes: 0, max_bytes, is_for_node: false }
    }

    /// Returns how many more bytes may be added to this response. The result shrinks as other responses use memory.
    pub(crate) fn remaining(&mut self) -> usize {
        let used_bytes = if self.is_for_node { 0 } else { self.memory.bytes() };
        self.max_bytes = self.max_bytes.min(self.bytes + self.memory.fetch_budget_at(used_bytes));
        self.max_bytes.saturating_sub(self.bytes)
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.memory.add(bytes);
        self.bytes += bytes;
    }
}

impl Drop for FetchReservation<'_> {
    fn drop(&mut self) {
        self.memory.remove(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_consumers_get_shrinking_fetch_budgets() {
        let memory = ResponseMemory::new(None);
        assert_eq!(memory.fetch_budget(), MAX_FETCH_BUDGET);
        memory.add(MAX_FETCH_BUDGET);
        assert!(
            memory.fetch_budget() >= MAX_FETCH_BUDGET / 2,
            "one slow consumer should reduce the fetch budget by at most half"
        );
        for _ in 0..30 {
            memory.add(memory.fetch_budget());
        }
        assert_eq!(memory.fetch_budget(), MIN_FETCH_BUDGET);
        assert!(memory.bytes() < SOFT_LIMIT_BYTES + 30 * MIN_FETCH_BUDGET);
        memory.remove(memory.bytes());
        assert!(!memory.exceeds_soft_limit() && !memory.exceeds_hard_limit());
    }

    #[test]
    fn slow_consumers_do_not_shrink_the_fetches_of_followers() {
        let memory = ResponseMemory::new(None);
        memory.add(HARD_LIMIT_BYTES);
        let mut reservation = FetchReservation::new(&memory, 2 * MAX_FETCH_BUDGET);
        reservation.is_for_node = true;
        assert_eq!(reservation.remaining(), MAX_FETCH_BUDGET);
    }

    #[test]
    fn paused_consumers_keep_their_responses_until_the_memory_is_needed() {
        let since = Instant::now();
        for (used_bytes, response_bytes, is_needed) in [
            (HARD_LIMIT_BYTES - 1, MIN_FETCH_BUDGET, false),
            (HARD_LIMIT_BYTES, SMALL_RESPONSE_BYTES, false),
            (HARD_LIMIT_BYTES, MIN_FETCH_BUDGET, true),
            (HARD_LIMIT_BYTES / 4 * 5, 0, true),
        ] {
            let memory = ResponseMemory::new(None);
            memory.add(used_bytes);
            memory.record_demand(response_bytes);
            assert_eq!(memory.is_needed_since(since), is_needed, "{used_bytes} {response_bytes}");
        }
    }

    #[test]
    fn interleaved_fetches_stay_within_the_memory_limit() {
        fn add_batch(reservation: &mut FetchReservation<'_>) {
            let batch = reservation.remaining().min(100_000);
            reservation.add(batch);
        }
        let memory = ResponseMemory::new(None);
        let mut all: Vec<_> = (0..100).map(|_| FetchReservation::new(&memory, 2 * MAX_FETCH_BUDGET)).collect();
        assert!(
            all.iter_mut().all(|reservation| reservation.remaining() == MAX_FETCH_BUDGET),
            "every fetch should have the full budget before any memory is reserved"
        );
        (0..1_000).for_each(|_| all.iter_mut().for_each(add_batch));
        assert!(memory.bytes() < SOFT_LIMIT_BYTES + 100 * MIN_FETCH_BUDGET, "{}", memory.bytes());
        drop(all);
        assert_eq!(memory.bytes(), 0);
        let mut single = FetchReservation::new(&memory, 2 * MAX_FETCH_BUDGET);
        (0..1_000).for_each(|_| add_batch(&mut single));
        assert_eq!(single.bytes, MAX_FETCH_BUDGET);
    }
}
