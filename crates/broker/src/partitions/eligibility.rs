//! Determines how far the controller can rely on this broker's logs when it elects leaders, and keeps incomplete
//! replicas from serving as leaders (decision 0043).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_config::FlushMode;
use chronik_metadata::Image;
use chronik_metadata::request::{LogReport, LogSummary, LogTrust};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionKey};
use parking_lot::Mutex;

use super::{Partition, Partitions};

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

impl Partitions {
    /// Records that the logs of the partitions in `keys` may have lost records while this broker was in their ELR.
    pub(super) fn mark_crashed(&self, keys: Vec<PartitionKey>) {
        self.eligibility.crashed.lock().extend(keys);
    }

    pub(super) fn mark_suspect(&self, key: PartitionKey) {
        self.eligibility.suspect.lock().insert(key);
    }

    /// Returns whether startup recovery has found signs that a log has lost acknowledged records.
    pub(super) fn was_suspect(&self, key: PartitionKey) -> bool {
        self.eligibility.suspect.lock().contains(&key)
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
        let has_survived = self.dir.page_cache().has_writes_of(previous_epoch);
        self.eligibility.has_unflushed_writes.store(has_survived, Ordering::Relaxed);
    }

    /// Returns whether the last crash may have lost records that were acknowledged with `flush.mode=async`.
    pub(super) fn may_lack_unflushed_writes(&self) -> bool {
        !self.eligibility.has_unflushed_writes.load(Ordering::Relaxed)
    }

    /// Lets the next process rely on the page cache, unless an election has yet to learn of an earlier loss. Blocks the
    /// calling thread.
    pub(crate) fn mark_page_cache(&self) {
        let has_unreported_loss = self.may_lack_unflushed_writes() && self.has_crashed_logs();
        if !has_unreported_loss && let Some(node) = self.controller.image().node(self.settings.node_id()) {
            self.dir.page_cache().write(node.epoch);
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
        let trust = match has_crashed.then(|| self.topic_config(image, topic.name()).flush_mode) {
            None => LogTrust::Trusted,
            Some(FlushMode::Async) if self.may_lack_unflushed_writes() => LogTrust::CrashedAsync,
            Some(_) => LogTrust::Crashed,
        };
        let is_open = self.open.read().is_open(&key);
        let was_written = is_open
            || self.checkpoints.contains(topic.name(), key.index)
            || self.checkpoints.high_watermark(topic.name(), key.index) > 0
            || self.dir.disk().exists(&self.directories.path_of(topic.name(), key.index)).ok()?;
        let log = match was_written {
            true => self.get_follower(key)?.summarize(metadata.leader_epoch, trust)?,
            false => LogSummary { trust, last_epoch: LeaderEpoch::UNKNOWN, end_offset: metadata.log_start_offset },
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
            // A leader of last resort can be rebuilt once another replica has caught up with it.
            let has_successor = metadata.isr().len() > 1 && partition.rebuild_offset().is_some();
            let must_leave = metadata.leader >= 0
                && (metadata.is_in_isr_or_elr(self.settings.node_id()) || partition.needs_epoch_for_rebuild())
                && (has_successor || !self.is_last_resort(key, metadata));
            let log =
                LogSummary { trust: LogTrust::Incomplete, last_epoch: LeaderEpoch::UNKNOWN, end_offset: Offset(0) };
            let leader_epoch = metadata.leader_epoch;
            must_leave.then_some(LogReport { topic_id: key.topic_id, partition: key.index, leader_epoch, log })
        };
        let open = self.all_open().into_iter();
        open.filter(|partition| partition.is_ineligible()).filter_map(report).collect()
    }

    /// Returns whether a replica has the leader role but must serve neither clients nor followers, because it is
    /// incomplete and another replica may be better. Takes no lock if the replica is complete.
    pub(super) fn is_withheld(&self, partition: &Partition) -> bool {
        if !partition.is_ineligible() || !partition.is_leader() {
            return false;
        }
        let image = self.controller.image();
        let key = partition.key;
        !image.partition(key.topic_id, key.index).is_some_and(|metadata| self.is_last_resort(key, metadata))
    }

    /// Returns whether this broker leads a partition because no replica can do better.
    fn is_last_resort(&self, key: PartitionKey, metadata: &chronik_metadata::Partition) -> bool {
        let epoch = self.eligibility.last_resort_epochs.lock().get(&key).copied();
        metadata.leader == self.settings.node_id()
            && (metadata.replicas().len() == 1 || epoch == Some(metadata.leader_epoch))
    }
}
