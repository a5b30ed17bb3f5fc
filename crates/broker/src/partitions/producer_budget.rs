//! Bounds the memory of the producer state in the open logs, on leaders and followers alike
//! (`docs/decisions/limits.md`).
//!
//! Idle producers are evicted long before the budget is used up. A new producer has to wait only if the budget is full
//! of producers that may still retry a batch.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use chronik_metadata::budget::{BudgetUsage, owner_limit};
use chronik_storage::ProducerStates;
use chronik_storage::producers::{Eviction, ProducerAccount};
use parking_lot::Mutex;

use super::Partitions;
use crate::limits::budget::{Budget, OverBudget, Owner};
use crate::metrics::counter::Counter;

/// The estimated memory in bytes of one producer in one partition.
const STATE_BYTES: u64 = 256;
/// The longest time between scans, because the end of a transaction can make an old producer evictable at any time.
const MAX_SCAN_PAUSE_MS: i64 = 60_000;

/// The use of producer state on this broker.
pub(crate) struct ProducerBudget {
    partitions: Arc<Partitions>,
    /// Reports the rejections. It has no charges.
    pub(crate) budget: Arc<Budget>,
    pub(crate) evictions: Counter,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    /// The states that each owner has created on this broker. Replicated and reloaded states have no owner.
    by_owner: BTreeMap<Owner, ProducerAccount>,
    /// The number of states in all open logs when they were last counted, plus those that were admitted since.
    total: u64,
    pause: ScanPause,
}

/// The conditions under which a scan that left nothing to evict is not repeated.
#[derive(Default)]
struct ScanPause {
    cutoffs_ms: Range<i64>,
    /// The number of states after the scan. Further ones may be old, because they can come from a reopened log.
    states: u64,
}

impl ScanPause {
    fn new(cutoff_ms: i64, oldest_ms: i64, states: u64) -> Self {
        ScanPause { cutoffs_ms: cutoff_ms..oldest_ms.min(cutoff_ms.saturating_add(MAX_SCAN_PAUSE_MS)), states }
    }

    fn applies(&self, cutoff_ms: i64, states: u64) -> bool {
        self.cutoffs_ms.contains(&cutoff_ms) && states <= self.states
    }
}

impl ProducerBudget {
    pub(crate) fn new(partitions: Arc<Partitions>) -> Arc<Self> {
        let budget = Budget::new("producer.state.max.bytes.per.principal");
        Arc::new(ProducerBudget { partitions, budget, evictions: Counter::default(), counts: Mutex::default() })
    }

    /// Returns the bytes that are in use.
    pub(crate) fn usage(&self) -> BudgetUsage {
        let counts = self.counts.lock();
        let largest = counts.by_owner.values().map(ProducerAccount::states).max().unwrap_or(0);
        BudgetUsage { largest: largest * STATE_BYTES, total: counts.total * STATE_BYTES }
    }

    /// Checks that `owner` may add a producer ID to a partition of `topic`, and returns the account to charge it to.
    pub(crate) fn admit(&self, owner: &Owner, topic: &str) -> Result<ProducerAccount, OverBudget> {
        let budget_bytes = self.partitions.settings.config().producer_budget_bytes;
        let mut counts = self.counts.lock();
        let own = counts.by_owner.get(owner).map_or(0, ProducerAccount::states);
        let needed_bytes = (own + 1) * STATE_BYTES;
        let limit_bytes = owner_limit(budget_bytes, counts.total.saturating_sub(own) * STATE_BYTES);
        if needed_bytes > limit_bytes {
            drop(counts);
            return Err(self.budget.reject(owner, topic, needed_bytes, limit_bytes));
        }
        counts.total += 1;
        Ok(counts.by_owner.entry(owner.clone()).or_default().clone())
    }

    /// Counts the producer state, and evicts the longest idle producers while it takes more than half of the budget.
    /// Blocks the calling thread.
    pub(crate) fn evict_idle_producers(&self) {
        let config = self.partitions.settings.config();
        let now_ms = self.partitions.env.clock.wall_ms();
        let min_idle_ms = config.producer_id_min_idle_ms.min(config.producer_id_expiration_ms);
        let max_cutoff_ms = now_ms.saturating_sub(min_idle_ms);
        // The first pass only finds the oldest producer. Each later one shortens the longest idle time by a quarter.
        let mut cutoff_ms = i64::MIN;
        let mut states = self.count_producers();
        let mut has_candidates = !self.counts.lock().pause.applies(max_cutoff_ms, states);
        while states * STATE_BYTES > config.producer_budget_bytes / 2 && has_candidates {
            let oldest_ms = self.evict_producers_until(cutoff_ms);
            states = self.count_producers();
            self.counts.lock().pause = ScanPause::new(max_cutoff_ms, oldest_ms.min(now_ms), states);
            has_candidates = oldest_ms <= max_cutoff_ms && !self.partitions.is_stopping();
            cutoff_ms = oldest_ms.saturating_add(now_ms.saturating_sub(oldest_ms) / 4).min(max_cutoff_ms);
        }
    }

    /// Updates and returns the number of producer states in all open logs.
    fn count_producers(&self) -> u64 {
        // Each reference is dropped after its use, because it keeps a concurrent checkpoint from closing an idle log.
        let partitions = self.partitions.all_open().into_iter();
        let total: usize = partitions.map(|partition| partition.with_producers(ProducerStates::len)).sum();
        let mut counts = self.counts.lock();
        counts.by_owner.retain(|_, account| account.states() > 0);
        counts.total = total as u64;
        counts.total
    }

    /// Evicts the producers that have not written after `cutoff_ms`. Returns the time of the oldest remaining one that
    /// can be evicted, or `i64::MAX`.
    fn evict_producers_until(&self, cutoff_ms: i64) -> i64 {
        // A leader that has forgotten an unreported marker would write it again. The image is read under the
        // partition's lock, so that it includes the transactions that have ended during this pass.
        let is_needed = |producer_id: i64| {
            let image = self.partitions.controller.image();
            let state = image.transactional_id_of(producer_id);
            state.is_some_and(|state| state.open().is_some() || state.ended().next().is_some())
        };
        let mut eviction = Eviction { cutoff_ms, is_needed: &is_needed, evicted: 0, oldest_ms: i64::MAX };
        for partition in self.partitions.all_open() {
            // Appends can proceed between the steps.
            let mut next_id = Some(0);
            while let Some(first_id) = next_id {
                next_id = partition.with_log(|log| log.evict_producers(&mut eviction, first_id));
            }
        }
        self.evictions.inc_by(eviction.evicted);
        eviction.oldest_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scans_pause_until_a_producer_may_be_evictable() {
        let pause = ScanPause::new(100, 200, 7);
        assert_eq!([99, 100, 199, 200].map(|cutoff_ms| pause.applies(cutoff_ms, 7)), [false, true, true, false]);
        assert!(!pause.applies(100, 8));
        assert!(!ScanPause::new(100, 50, 7).applies(100, 7));
        assert!(!ScanPause::new(0, i64::MAX, 7).applies(MAX_SCAN_PAUSE_MS, 7));
    }
}
