//! Manages this broker's partition replicas, like Kafka's `ReplicaManager`. [`Partitions`] keeps the open replicas and
//! applies metadata to them, and leaves the state on disk to [`LogDir`]. Logs are opened on first use.
//!
//! A partition that has never been used needs no task, timer, open file or map entry.

mod apply_image;
mod compaction;
mod disk_report;
mod eligibility;
mod eviction;
mod markers;
mod open_partitions;
mod opening;
mod orphans;
mod partition;
mod produce_rules;
mod producer_budget;
mod purgatory;
mod read;
mod recovery;
mod removal;
mod replicas;
mod requests;
mod retention;
mod scrub;
#[cfg(test)]
mod tests;
mod throttle;
pub(crate) mod transaction_client;

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_env::Env;
use chronik_metadata::Topic;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{Offset, PartitionId, PartitionKey, TopicId};
use chronik_replication::Consequence;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use self::eligibility::Eligibility;
use self::open_partitions::OpenPartitions;
use self::retention::Retention;
use crate::context::settings::LiveSettings;
use crate::log_dir::LogDir;
use crate::metrics::LogMetrics;
use crate::partitions::transaction_client::TransactionClient;

pub(crate) use self::compaction::LogCleaner;
pub(crate) use self::markers::MarkerWriter;
pub(crate) use self::partition::{
    LeaderResponse, ListedOffsets, NextFetch, Offsets, Partition, ProduceError, ProducerChecks, Transaction,
};
pub(crate) use self::produce_rules::produce_rules;
pub(crate) use self::producer_budget::ProducerBudget;
#[cfg(test)]
pub(crate) use self::purgatory::Watches;
pub(crate) use self::purgatory::{Waiter, Watch};
pub(crate) use self::read::{
    Batches, Isolation, PartitionReader, ReadFrom, ReadOutcome, ReadRequest, ReadResult, Requester, TimestampQuery,
};
pub(crate) use self::recovery::recover;
pub(crate) use self::throttle::{ReplicationThrottle, ThrottleSide};

/// The set of partition replicas on this broker.
pub(crate) struct Partitions {
    env: Env,
    log_dir: Arc<LogDir>,
    settings: Arc<LiveSettings>,
    controller: ControllerHandle,
    open: RwLock<OpenPartitions>,
    /// Lock held while a log is opened or closed, or while a partition directory is moved or queued for removal.
    /// Requests that need to open a log wait for it. It must be acquired before the locks of `open` and `log_dir`.
    opening: Mutex<()>,
    /// Whether the broker is shutting down. If set, no more logs are opened and maintenance stops at the next
    /// partition.
    stopping: AtomicBool,
    pub(crate) retention: Retention,
    corruption_found: Notify,
    eligibility: Eligibility,
    pub(crate) transactions: Arc<TransactionClient>,
}

impl Partitions {
    pub(crate) fn new(env: Env, log_dir: LogDir, settings: Arc<LiveSettings>, controller: ControllerHandle) -> Self {
        Partitions {
            transactions: Arc::new(TransactionClient::new(env.tasks.clone(), controller.clone())),
            retention: Retention::new(env.clone(), controller.clone()),
            eligibility: Eligibility::default(),
            env,
            log_dir: Arc::new(log_dir),
            settings,
            controller,
            open: RwLock::default(),
            opening: Mutex::default(),
            stopping: AtomicBool::new(false),
            corruption_found: Notify::new(),
        }
    }

    /// Returns a partition that this broker leads, opening its log if necessary, and marks it as recently used.
    /// Blocks the calling thread, so request handlers call it through [`Partitions::open`].
    pub(crate) fn get_leader(&self, topic: &Topic, index: PartitionId) -> Result<Arc<Partition>, ErrorCode> {
        let key = PartitionKey { topic_id: topic.id, index };
        let open = self.open.read().get(&key).cloned();
        let partition = open.map_or_else(|| self.open_replica(key, true), Ok)?;
        if !partition.is_leader() || self.health(&partition).requires(Consequence::RejectRequests) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        partition.mark_used();
        Ok(partition)
    }

    /// Signals shutdown: no more logs are opened, and tasks that iterate over all partitions exit early.
    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    fn all_open(&self) -> Vec<Arc<Partition>> {
        self.open.read().all()
    }

    pub(crate) fn log_dir(&self) -> &LogDir {
        &self.log_dir
    }

    pub(crate) fn metrics(&self) -> &Arc<LogMetrics> {
        self.log_dir.metrics()
    }

    /// Returns the number of open partitions.
    pub(crate) fn open_count(&self) -> usize {
        self.open.read().len()
    }

    /// Returns a partition if it is open, without marking it as used.
    pub(crate) fn get_if_open(&self, topic_id: TopicId, index: PartitionId) -> Option<Arc<Partition>> {
        self.open.read().get(&PartitionKey { topic_id, index }).cloned()
    }

    /// Returns the log start offset and high watermark of a partition, or `None` if this broker does not lead it or the
    /// high watermark is not current. A closed log is not opened: its checkpointed offsets are returned instead.
    pub(crate) fn offset_range(&self, topic: &Topic, index: PartitionId) -> Option<(Offset, Offset)> {
        let metadata = topic.partition(index).filter(|metadata| metadata.leader == self.settings.node_id())?;
        if let Some(open) = self.get_if_open(topic.id, index) {
            let ListedOffsets { offsets, is_current } = open.published().listed_offsets();
            return is_current.then_some((offsets.log_start, offsets.high_watermark));
        }
        let checkpointed = self.log_dir.checkpoints().get(topic.name(), index);
        let is_committed = metadata.replicas().len() == 1
            || self.log_dir.checkpoints().high_watermark(topic.name(), index) >= checkpointed.recovery_point;
        let end = checkpointed.recovery_point.max(checkpointed.log_start_offset);
        is_committed.then_some((checkpointed.log_start_offset, end))
    }

    /// Returns the size of a partition's log in bytes without opening the log. The first call for a closed log blocks
    /// on the disk.
    pub(crate) fn log_bytes(&self, topic: &Topic, index: PartitionId) -> io::Result<u64> {
        self.known_log_bytes(topic.id, index).map_or_else(|| self.log_dir.measure_log(topic, index), Ok)
    }

    /// Returns the size of a partition's log in bytes, if that needs no disk access.
    pub(crate) fn known_log_bytes(&self, topic_id: TopicId, index: PartitionId) -> Option<u64> {
        let open_bytes = self.get_if_open(topic_id, index).map(|open| open.with_log(|log| log.size_bytes()));
        open_bytes.or_else(|| self.log_dir.closed_bytes(PartitionKey { topic_id, index }))
    }
}

/// Returns the range that contains the keys of all partitions of a topic.
fn keys_of(topic_id: TopicId) -> RangeInclusive<PartitionKey> {
    PartitionKey { topic_id, index: PartitionId(0) }..=PartitionKey { topic_id, index: PartitionId::MAX }
}
