//! The controller's periodic duties: preferred leader elections and the removal of expired delegation tokens.

use std::collections::BTreeSet;

use chronik_protocol::types::BrokerId;

use super::unclean_recovery::UncleanRecovery;
use super::{ControllerConfig, EntryBuilder};
use crate::error::ElectLeaderError;
use crate::image::Image;
use crate::request::ElectLeaders;

/// The shortest interval in milliseconds between two runs of a duty.
const MIN_INTERVAL_MS: u64 = 1_000;

/// The monotonic times in milliseconds at which the duties are next due. Each is `None` until it is first scheduled.
#[derive(Default)]
pub(super) struct Duties {
    preferred_elections_ms: Option<u64>,
    token_expiry_ms: Option<u64>,
}

/// Returns whether a duty is due, and if so, schedules its next run. Without an interval, the duty is disabled.
fn is_due(due_ms: &mut Option<u64>, interval_ms: Option<u64>, now_ms: u64) -> bool {
    let is_due = interval_ms.is_some() && due_ms.is_some_and(|due_ms| due_ms <= now_ms);
    *due_ms = interval_ms.map(|interval_ms| {
        due_ms.filter(|_| !is_due).unwrap_or(now_ms.saturating_add(interval_ms.max(MIN_INTERVAL_MS)))
    });
    is_due
}

impl Duties {
    /// Runs the duties that are due, until one of them adds records to the entry.
    pub fn run(
        &mut self,
        builder: &mut EntryBuilder<'_>,
        config: &ControllerConfig,
        recovery: &UncleanRecovery,
        healthy: &BTreeSet<BrokerId>,
        now_ms: u64,
    ) {
        let has_replicas = builder.image.brokers().nth(1).is_some();
        let interval_ms = config.leader_balance_interval_ms.filter(|_| has_replicas);
        if is_due(&mut self.preferred_elections_ms, interval_ms, now_ms) {
            let elected = builder.elect_leaders(&harmless_elections(&builder.image, healthy), recovery);
            if elected.iter().any(|elected| elected.result == Err(ElectLeaderError::TooMany)) {
                self.preferred_elections_ms = Some(now_ms);
            }
        }
        if builder.records.is_empty() && is_due(&mut self.token_expiry_ms, config.token_expiry_interval_ms, now_ms) {
            builder.remove_expired_delegation_tokens();
        }
    }

    /// Returns the time at which the next duty is due.
    pub fn next_ms(&self) -> Option<u64> {
        [self.preferred_elections_ms, self.token_expiry_ms].into_iter().flatten().min()
    }
}

/// Returns the request for the preferred leader elections that interrupt nothing. The preferred leader must be healthy,
/// and the partition must be writable, because a new leader otherwise cannot list the latest offset.
fn harmless_elections(image: &Image, healthy: &BTreeSet<BrokerId>) -> ElectLeaders {
    let mut partitions = BTreeSet::new();
    for topic in image.topics() {
        for (index, partition) in topic.indexed_partitions() {
            let can_take_over = |first: &BrokerId| *first != partition.leader && healthy.contains(first);
            if partition.replicas().first().is_some_and(can_take_over)
                && image.is_writable_without(topic, partition, &[])
            {
                partitions.insert((topic.id, index));
            }
        }
    }
    ElectLeaders { unclean: false, partitions: Some(partitions) }
}
