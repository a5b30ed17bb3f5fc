//! Completes a replica's [`ReplicaHealth`] with the conditions of the metadata and of the last crash, and tells the
//! controller how far it can rely on this broker's logs when it elects leaders (`docs/decisions/failover.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_config::FlushMode;
use chronik_metadata::Image;
use chronik_metadata::request::{LogReport, LogSummary, LogTrust};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionKey};
use chronik_replication::{Condition, Consequence, ReplicaHealth};
use chronik_storage::Log;
use parking_lot::Mutex;

use super::{Partition, Partitions};

const NO_INTACT_RECORDS: LogSummary =
    LogSummary { trust: LogTrust::Incomplete, last_epoch: LeaderEpoch::UNKNOWN, end_offset: Offset(0) };

/// What this process knows about the fitness of its replicas to lead.
#[derive(Default)]
pub(super) struct Eligibility {
    /// The partitions that have had this broker in their ELR since before a crash, so that the logs may be shorter than
    /// the controller expects.
    crashed: Mutex<BTreeSet<PartitionKey>>,
    /// Whether the unflushed writes of the previous process are known to have survived it.
    has_unflushed_writes: AtomicBool,
    /// For each replica that was reported as incomplete for an election, the leader epoch that follows that election.
    /// If the replica is the leader in that epoch, the controller has found no better one.
    last_resort_epochs: Mutex<BTreeMap<PartitionKey, LeaderEpoch>>,
    /// The partitions in whose logs startup recovery has found signs of lost records.
    suspect: Mutex<BTreeSet<PartitionKey>>,
}

impl Eligibility {
    /// Records that the logs of the partitions in `keys` may have lost records while this broker was in their ELR.
    pub(super) fn mark_crashed(&self, keys: Vec<PartitionKey>) {
        self.crashed.lock().extend(keys);
    }

    pub(super) fn mark_suspect(&self, key: PartitionKey) {
        self.suspect.lock().insert(key);
    }

    /// Returns whether startup recovery has found signs that a log has lost acknowledged records.
    pub(super) fn was_suspect(&self, key: PartitionKey) -> bool {
        self.suspect.lock().contains(&key)
    }

    /// Returns whether the last crash may have lost records that were acknowledged with `flush.mode=async`.
    pub(super) fn may_lack_unflushed_writes(&self) -> bool {
        !self.has_unflushed_writes.load(Ordering::Relaxed)
    }
}

impl Partitions {
    /// Returns the health that decides whom a replica serves. For a complete leader, it needs no lock and no image.
    pub(super) fn health(&self, partition: &Partition) -> ReplicaHealth {
        let health = partition.published().health();
        if health.has(Condition::Leading) && !health.has(Condition::Incomplete) {
            return health;
        }
        self.health_in(&self.controller.image(), partition)
    }

    /// Returns the conditions of a replica's log and role, and those that `image` adds.
    pub(super) fn health_in(&self, image: &Image, partition: &Partition) -> ReplicaHealth {
        let key = partition.key;
        let node_id = self.settings.node_id();
        let health = partition.published().health();
        let Some(metadata) = image.partition(key.topic_id, key.index) else { return health };

        let was_best = || self.eligibility.last_resort_epochs.lock().get(&key) == Some(&metadata.leader_epoch);
        let is_below_bound = image.removal_bound(key).is_some_and(|bound| partition.offsets().log_end < bound.offset);
        health
            .with(Condition::HasLeader, metadata.leader >= 0)
            .with(Condition::LastResort, metadata.leader == node_id && (metadata.replicas().len() == 1 || was_best()))
            .with(Condition::Electable, metadata.is_in_isr_or_elr(node_id))
            .with(Condition::SharedIsr, metadata.isr().len() > 1)
            .with(Condition::BelowRemovalBound, is_below_bound && !metadata.isr().contains(&node_id))
    }

    /// Returns whether this broker is still in an ELR that it was in before a crash. A clean shutdown must then not
    /// make the next process trust its logs.
    pub(crate) fn has_crashed_logs(&self) -> bool {
        let image = self.controller.image();
        let is_in_elr = |key: &PartitionKey| {
            let metadata = image.partition(key.topic_id, key.index);
            metadata.is_some_and(|metadata| metadata.elr().contains(&self.settings.node_id()))
        };
        self.eligibility.crashed.lock().iter().any(is_in_elr)
    }

    /// Determines whether only the process with `previous_epoch` has crashed, and not its machine or its disk. Blocks
    /// the calling thread.
    pub(super) fn check_page_cache(&self, previous_epoch: i64) {
        let has_survived = self.log_dir.data_dir().page_cache().has_writes_of(previous_epoch);
        self.eligibility.has_unflushed_writes.store(has_survived, Ordering::Relaxed);
    }

    /// Lets the next process rely on the page cache, unless an election has yet to learn of an earlier loss. Blocks the
    /// calling thread.
    pub(crate) fn mark_page_cache(&self) {
        let has_unreported_loss = self.eligibility.may_lack_unflushed_writes() && self.has_crashed_logs();
        if !has_unreported_loss && let Some(node) = self.controller.image().node(self.settings.node_id()) {
            self.log_dir.data_dir().page_cache().write(node.epoch);
        }
    }

    /// Forgets what a partition's new `metadata` makes obsolete. `None` means that the partition was deleted.
    pub(crate) fn update_eligibility(&self, key: PartitionKey, metadata: Option<&chronik_metadata::Partition>) {
        // A replica returns to the ELR only through the ISR, in which it has all committed records.
        if metadata.is_none_or(|metadata| !metadata.elr().contains(&self.settings.node_id())) {
            self.eligibility.crashed.lock().remove(&key);
        }
        let mut epochs = self.eligibility.last_resort_epochs.lock();
        if epochs.get(&key).is_some_and(|epoch| metadata.is_none_or(|metadata| metadata.leader_epoch > *epoch)) {
            epochs.remove(&key);
        }
    }

    /// Describes this broker's replica of a partition that it does not lead in `image`, which the reconciler must have
    /// applied. Returns `None` if the log cannot be opened or flushed now. Blocks the calling thread.
    pub(crate) fn report_log(&self, image: &Image, key: PartitionKey) -> Option<LogReport> {
        let topic = image.topic_by_id(key.topic_id)?;
        let metadata = topic.partition(key.index)?;
        let has_crashed = self.eligibility.crashed.lock().contains(&key);
        let has_lost_unflushed = has_crashed
            && self.topic_config(image, topic.name()).flush_mode == FlushMode::Async
            && self.eligibility.may_lack_unflushed_writes();
        let with_crash = |health: ReplicaHealth| {
            health.with(Condition::Crashed, has_crashed).with(Condition::UnflushedLost, has_lost_unflushed)
        };

        let is_open = self.open.read().is_open(&key);
        let log = if is_open || self.log_dir.was_written(topic.name(), key.index).ok()? {
            let replica = self.get_follower(key)?;
            replica.flush_for_election(metadata.leader_epoch, |log, health| summarize(log, with_crash(health)))?
        } else {
            let trust = trust_of(with_crash(ReplicaHealth::default()));
            LogSummary { trust, last_epoch: LeaderEpoch::UNKNOWN, end_offset: metadata.log_start_offset }
        };
        if log.trust == LogTrust::Incomplete {
            let next_epoch = metadata.leader_epoch.max(log.last_epoch).saturating_add(1);
            self.eligibility.last_resort_epochs.lock().insert(key, next_epoch);
        }
        Some(LogReport { topic_id: key.topic_id, partition: key.index, leader_epoch: metadata.leader_epoch, log })
    }

    /// Returns the reports that remove this broker's incomplete replicas from the ISR and ELR of partitions that have a
    /// leader in `image`, or that request a new leader epoch for a rebuild.
    pub(crate) fn report_incomplete_replicas(&self, image: &Image) -> Vec<LogReport> {
        let report = |partition: Arc<Partition>| {
            let key = partition.key;
            let metadata = image.partition(key.topic_id, key.index)?;
            let health = self.health_in(image, &partition);
            let must_leave = health.requires(Consequence::LeaveIsr) || health.requires(Consequence::RequestEpoch);
            let log = NO_INTACT_RECORDS;
            let leader_epoch = metadata.leader_epoch;
            must_leave.then_some(LogReport { topic_id: key.topic_id, partition: key.index, leader_epoch, log })
        };
        let open = self.all_open().into_iter();
        open.filter(|partition| partition.published().health().has(Condition::Incomplete)).filter_map(report).collect()
    }
}

fn trust_of(health: ReplicaHealth) -> LogTrust {
    let worst_first = [
        (Consequence::ReportIncomplete, LogTrust::Incomplete),
        (Consequence::ReportCrashedAsync, LogTrust::CrashedAsync),
        (Consequence::ReportCrashed, LogTrust::Crashed),
    ];
    worst_first.into_iter().find(|(report, _)| health.requires(*report)).map_or(LogTrust::Trusted, |(_, trust)| trust)
}

/// Describes the end of a log for a leader election.
fn summarize(log: &Log, health: ReplicaHealth) -> LogSummary {
    let trust = trust_of(health);
    let mut end_offset = log.log_end_offset();
    if !health.requires(Consequence::ReportIntactEnd) {
        return LogSummary { trust, last_epoch: log.latest_epoch(), end_offset };
    }
    // Recovery keeps the end offset of a log whose last records are missing, so that offsets are not reused.
    for range in log.corrupt_ranges().iter().rev() {
        if range.to_offset >= end_offset {
            end_offset = end_offset.min(range.from_offset);
        }
    }
    if end_offset <= log.log_start_offset() {
        return NO_INTACT_RECORDS;
    }
    LogSummary { trust, last_epoch: log.epoch_at(end_offset - 1), end_offset }
}
