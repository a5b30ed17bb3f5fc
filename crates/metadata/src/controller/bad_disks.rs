//! Keeps a broker with a full or slow disk in service for the partitions that depend on it
//! (`docs/decisions/failover.md`).
//!
//! Such a broker is normally fenced. If that would take a partition offline or below `min.insync.replicas`, the broker
//! is *spared*: it hands over its leaderships and leaves only the ISRs that can do without it. It must keep applying
//! metadata for that, because it would otherwise not learn which partitions it has lost.

use std::collections::BTreeMap;

use chronik_protocol::types::{BrokerId, Offset};

use crate::image::{Image, Partition, Topic};
use crate::request::{BrokerHeartbeat, DiskState};

/// The time in milliseconds within which a spared broker must finish an fsync and apply a metadata entry.
const STALL_TIMEOUT_MS: u64 = 4_000;
/// The interval in milliseconds between the scans for partitions that depend on a bad disk.
const SCAN_INTERVAL_MS: u64 = 1_000;

/// The brokers that are not fenced although their disks are full or slow. Times are monotonic milliseconds.
#[derive(Default)]
pub(super) struct SparedBrokers {
    pub ids: Vec<BrokerId>,
    /// Whether the spared brokers may be in ISRs that do not need them.
    pub needs_partition_scan: bool,
    /// The progress of each broker with a bad disk.
    progress: BTreeMap<BrokerId, Progress>,
    next_scan_ms: u64,
}

/// The metadata offset that a broker has to apply next, and the time at which that offset was committed.
struct Progress {
    offset: Offset,
    since_ms: u64,
    has_stalled: bool,
}

impl SparedBrokers {
    /// Decides which of the brokers with `bad` disks to spare, after any broker has sent a heartbeat.
    pub fn update(&mut self, now_ms: u64, committed: &Image, bad: &[BrokerId], heartbeat: &BrokerHeartbeat) {
        let current = || Progress { offset: committed.offset(), since_ms: now_ms, has_stalled: false };
        let has_new_broker = bad.iter().any(|id| !self.progress.contains_key(id));
        self.progress = bad.iter().map(|id| (*id, self.progress.remove(id).unwrap_or_else(current))).collect();
        if let Some(progress) = self.progress.get_mut(&heartbeat.broker_id) {
            if heartbeat.metadata_offset >= progress.offset {
                *progress = current();
            }
            let delay_ms = now_ms.saturating_sub(progress.since_ms).max(heartbeat.sync_latency.peak_ms);
            progress.has_stalled = heartbeat.disk == DiskState::Failed || delay_ms >= STALL_TIMEOUT_MS;
        }
        let is_working = |id: &BrokerId| self.progress.get(id).is_some_and(|progress| !progress.has_stalled);
        self.ids.retain(is_working);
        if has_new_broker || now_ms >= self.next_scan_ms {
            self.ids = bad.iter().copied().filter(|id| is_working(id) && committed.depends_on(*id, bad)).collect();
            self.needs_partition_scan = !self.ids.is_empty();
            self.next_scan_ms = now_ms + SCAN_INTERVAL_MS;
        }
    }
}

impl Image {
    /// Returns whether the broker `id` has a replica of a partition that has too few in-sync replicas on good disks.
    fn depends_on(&self, id: BrokerId, bad: &[BrokerId]) -> bool {
        self.topics().any(|topic| {
            let mut hosted = topic.partitions().iter().filter(|partition| partition.has_replica_on(id));
            hosted.any(|partition| !self.is_writable_without(topic, partition, bad))
        })
    }

    /// Returns a partition's ISR without the `spared` brokers, if it has any and can do without them.
    pub(super) fn isr_without(
        &self,
        topic: &Topic,
        partition: &Partition,
        spared: &[BrokerId],
    ) -> Option<Vec<BrokerId>> {
        let has_spared = spared.iter().any(|id| partition.isr().contains(id));
        let others = partition.isr().iter().copied().filter(|id| !spared.contains(id));
        (has_spared && self.is_writable_without(topic, partition, spared)).then(|| others.collect())
    }
}
