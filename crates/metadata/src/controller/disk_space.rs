//! Predicts the free disk space that each broker will have when all of its replicas have caught up
//! (`docs/decisions/operations.md`).

use std::collections::BTreeMap;

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{BrokerId, Offset, PartitionKey};

use crate::image::{Image, Partition};
use crate::request::{ReplicaSize, ReportDiskSpace};

/// The percentage of a disk that automatic reassignments leave free for the growth of its logs.
const HEADROOM_PERCENT: u64 = 15;
/// The disk space in bytes for a replica's directory and small files.
const REPLICA_OVERHEAD_BYTES: u64 = 16 * 1024;
/// The time in milliseconds for which a report is valid, and for which the controller waits for a missing one.
const REPORT_TIMEOUT_MS: u64 = 10_000;

/// The latest reports of the brokers. They are collected only while the controller has replicas to move.
#[derive(Default)]
pub(super) struct DiskReports {
    /// Each broker's report, with the monotonic time in milliseconds at which it arrived.
    by_broker: BTreeMap<BrokerId, (u64, ReportDiskSpace)>,
    /// The size in bytes and the `retention.bytes` of each partition on its leader.
    sizes: BTreeMap<PartitionKey, (u64, u64)>,
    /// The metadata offset that a report must include, because the controller has assigned replicas up to there.
    min_offset: Offset,
    waiting_since_ms: u64,
}

/// The predicted usage of one disk.
#[derive(Clone, Copy)]
pub(super) struct DiskForecast {
    max_headroom_bytes: i128,
    /// The free bytes above `log.dirs.min.free.bytes`. It is negative if the replicas do not fit.
    usable_bytes: i128,
    log_bytes: i128,
    /// The usable bytes that remain when the logs have grown to their `retention.bytes`.
    unclaimed_bytes: i128,
}

impl DiskReports {
    pub fn new(now_ms: u64) -> Self {
        DiskReports { waiting_since_ms: now_ms, ..DiskReports::default() }
    }

    pub fn add(&mut self, now_ms: u64, image: &Image, mut report: ReportDiskSpace) {
        let is_current = image.has_broker_epoch(report.broker_id, report.broker_epoch);
        if is_current && report.metadata_offset >= self.min_offset {
            self.sizes.extend(by_key(&std::mem::take(&mut report.leading)));
            self.by_broker.insert(report.broker_id, (now_ms, report));
        }
    }

    /// Discards the reports that do not include the reassignments in the entry at `offset`.
    pub fn invalidate(&mut self, now_ms: u64, offset: Offset) {
        self.by_broker.clear();
        self.min_offset = offset;
        self.waiting_since_ms = now_ms;
    }

    /// Discards old reports and the sizes of deleted partitions.
    pub fn expire(&mut self, now_ms: u64, image: &Image) {
        self.by_broker.retain(|_, (at_ms, _)| now_ms < *at_ms + REPORT_TIMEOUT_MS);
        self.sizes.retain(|key, _| image.topic_by_id(key.topic_id).is_some());
    }

    /// Returns whether every unfenced broker has reported.
    pub fn is_complete(&self, image: &Image) -> bool {
        image.brokers().all(|broker| broker.fenced || self.by_broker.contains_key(&broker.id))
    }

    /// Returns whether the controller has stopped waiting for the reports that are missing.
    pub fn has_timed_out(&self, now_ms: u64) -> bool {
        now_ms >= self.waiting_since_ms + REPORT_TIMEOUT_MS
    }

    /// Returns the disk space in bytes that a new replica of a partition needs, if its leader has reported that.
    pub fn replica_bytes(&self, key: PartitionKey) -> Option<i128> {
        self.sizes.get(&key).map(|(bytes, _)| bytes.saturating_add(REPLICA_OVERHEAD_BYTES).into())
    }

    /// Returns the forecast for `disk` with a new replica of a partition, or `None` if that is not known to fit.
    pub fn with_replica(&self, disk: DiskForecast, key: PartitionKey) -> Option<DiskForecast> {
        let (bytes, retention_bytes) = *self.sizes.get(&key)?;
        let mut after = disk.plus(self.replica_bytes(key)?);
        after.unclaimed_bytes -= i128::from(bytes.max(retention_bytes));
        // Limits that already exceed the disk say nothing about how far the logs will grow.
        let keeps_limits = disk.unclaimed_bytes < 0 || exceeds(after.unclaimed_bytes, after.headroom_bytes());
        (keeps_limits && exceeds(after.usable_bytes, after.headroom_bytes())).then_some(after)
    }

    /// Returns the forecast for each broker that has reported. `partitions` must include those that are moving.
    pub fn forecasts(&self, partitions: &[(PartitionKey, &Partition)]) -> BTreeMap<BrokerId, DiskForecast> {
        // A replica that has joined the ISR since the report still counts, because the report lacks its latest bytes.
        let mut lagging: BTreeMap<_, BTreeMap<_, _>> =
            self.by_broker.iter().map(|(id, (_, report))| (*id, by_key(&report.lagging).collect())).collect();
        for (key, partition) in partitions {
            for id in partition.adding().iter().filter(|id| !partition.isr().contains(id)) {
                if let Some(replicas) = lagging.get_mut(id) {
                    replicas.entry(*key).or_default();
                }
            }
        }
        let missing_bytes = |(key, (bytes, _)): (PartitionKey, (u64, u64))| {
            self.replica_bytes(key).map_or(0, |needed| (needed - i128::from(bytes)).max(0))
        };
        let mut forecasts = BTreeMap::new();
        for ((_, report), lagging) in self.by_broker.values().zip(lagging.into_values()) {
            let current = DiskForecast {
                max_headroom_bytes: (report.total_bytes / 100 * HEADROOM_PERCENT).into(),
                usable_bytes: report.usable_bytes.into(),
                log_bytes: report.log_bytes.into(),
                unclaimed_bytes: i128::from(report.usable_bytes) - i128::from(report.growth_bytes),
            };
            forecasts.insert(report.broker_id, current.plus(lagging.into_iter().map(missing_bytes).sum()));
        }
        forecasts
    }
}

impl DiskForecast {
    /// Returns the forecast with `bytes` more in the logs.
    pub fn plus(self, bytes: i128) -> Self {
        DiskForecast { usable_bytes: self.usable_bytes - bytes, log_bytes: self.log_bytes + bytes, ..self }
    }

    /// Returns whether copies must stop. The limit is lower than for starting them, so that they do not flap.
    pub fn is_overcommitted(self) -> bool {
        !exceeds(self.usable_bytes, self.headroom_bytes() / 2)
    }

    /// Returns the space to leave free. If other files fill most of a disk, it is enough that the logs can double.
    fn headroom_bytes(self) -> i128 {
        self.max_headroom_bytes.min(self.log_bytes)
    }
}

fn exceeds(free_bytes: i128, required_bytes: i128) -> bool {
    free_bytes > required_bytes || is_injected(Fault::ReplacementIgnoresDiskSpace)
}

fn by_key(sizes: &[ReplicaSize]) -> impl Iterator<Item = (PartitionKey, (u64, u64))> {
    sizes.iter().map(|&(topic_id, index, bytes, limit)| (PartitionKey { topic_id, index }, (bytes, limit)))
}
