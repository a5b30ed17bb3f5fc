//! Manages this broker's partition replicas, like Kafka's `ReplicaManager` and `LogManager`. Logs are opened on first
//! use, recovered after an unclean shutdown, and deleted with their topic.
//!
//! A partition that has never been used needs no task, timer, open file or map entry.

mod apply_image;
mod compaction;
mod disk_report;
mod diverged;
mod eligibility;
mod eviction;
mod group_commit;
mod markers;
mod open_partitions;
mod opening;
mod orphans;
mod partition;
mod produce_rules;
mod producer_budget;
mod purgatory;
mod readable;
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

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_env::Env;
use chronik_env::block::BlockPool;
use chronik_metadata::image::SystemPartition;
use chronik_metadata::request::{RaiseLeaderEpochs, Request};
use chronik_metadata::{Image, Topic};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, PartitionKey, TopicId, TopicName};
use chronik_storage::partition_metadata::encode_id;
use chronik_storage::{DEFAULT_INDEX_BYTES, FileCache, OpenError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use self::eligibility::Eligibility;
use self::group_commit::GroupCommit;
use self::markers::MarkerWriter;
use self::open_partitions::OpenPartitions;
use self::producer_budget::ProducerBudget;
use self::readable::{MetaPartition, check_leader_epoch};
use self::removal::Removals;
use self::retention::LogStartChanges;
use crate::context::log_limit::log_limited;
use crate::context::settings::LiveSettings;
use crate::context::topics::ResolvedTopic;
use crate::limits::backpressure::log_budget;
use crate::log_dir::{Checkpoints, DataDir, LogDirs, Strays};
use crate::metrics::LogMetrics;
use crate::partitions::transaction_client::TransactionClient;

pub(crate) use self::compaction::LogCleaner;
pub(crate) use self::partition::{
    LeaderResponse, ListedOffsets, NextFetch, Offsets, Partition, ProduceError, ProducerChecks, Transaction,
    batch_headers,
};
pub(crate) use self::produce_rules::produce_rules;
#[cfg(test)]
pub(crate) use self::purgatory::Watches;
pub(crate) use self::purgatory::{Waiter, Watch};
pub(crate) use self::readable::{NO_EPOCH, ReadFrom, Readable};
pub(crate) use self::recovery::recover;
pub(crate) use self::throttle::{ReplicationThrottle, ThrottleSide};

/// The set of partition replicas on this broker.
pub(crate) struct Partitions {
    env: Env,
    dir: Arc<DataDir>,
    directories: LogDirs,
    strays: Strays,
    checkpoints: Arc<Checkpoints>,
    files: FileCache,
    group_commit: Arc<GroupCommit>,
    settings: Arc<LiveSettings>,
    controller: ControllerHandle,
    metrics: Arc<LogMetrics>,
    open: RwLock<OpenPartitions>,
    /// Lock held while a log is opened or closed, or while a partition directory is moved or queued for removal.
    /// Requests that need to open a log wait for it. It must be acquired before the locks of `open` and `removals`.
    opening: Mutex<()>,
    removals: Removals,
    /// Whether the broker is shutting down. If set, no more logs are opened and maintenance stops at the next
    /// partition.
    stopping: AtomicBool,
    /// For closed partitions, the wall-clock time in milliseconds until which retention has nothing to delete and can
    /// skip the partition.
    retention_due_ms: Mutex<BTreeMap<PartitionKey, i64>>,
    log_starts: LogStartChanges,
    /// Cached size in bytes of each closed log.
    closed_bytes: Mutex<HashMap<PartitionKey, u64, foldhash::fast::FixedState>>,
    corruption_found: Notify,
    eligibility: Eligibility,
    pub(crate) transactions: Arc<TransactionClient>,
    markers: MarkerWriter,
    pub(crate) producer_budget: ProducerBudget,
}

impl Partitions {
    pub(crate) fn new(
        env: Env,
        dir: Arc<DataDir>,
        checkpoints: Arc<Checkpoints>,
        settings: Arc<LiveSettings>,
        controller: ControllerHandle,
        pool: BlockPool,
    ) -> Self {
        let metrics = Arc::<LogMetrics>::default();
        Partitions {
            group_commit: GroupCommit::new(dir.clone(), metrics.clone()),
            files: FileCache::with_limits(
                env.disk.clone(),
                pool,
                settings.config().max_open_files as u64,
                DEFAULT_INDEX_BYTES,
                log_budget(env.tasks.open_file_limit(), env.tasks.workers(), &settings.config()),
            ),
            directories: LogDirs::new(env.clone(), dir.clone()),
            strays: Strays::new(dir.clone()),
            transactions: Arc::new(TransactionClient::new(env.tasks.clone(), controller.clone())),
            markers: MarkerWriter::default(),
            producer_budget: ProducerBudget::default(),
            env,
            dir,
            checkpoints,
            settings,
            controller,
            metrics,
            open: RwLock::default(),
            opening: Mutex::default(),
            removals: Removals::default(),
            stopping: AtomicBool::new(false),
            retention_due_ms: Mutex::default(),
            log_starts: LogStartChanges::default(),
            closed_bytes: Mutex::default(),
            corruption_found: Notify::new(),
            eligibility: Eligibility::default(),
        }
    }

    /// Returns a partition that this broker leads, opening its log if necessary, and marks it as recently used.
    /// Blocks the calling thread, so request handlers call it through [`Partitions::open`].
    pub(crate) fn get_leader(&self, topic: &Topic, index: PartitionId) -> Result<Arc<Partition>, ErrorCode> {
        let key = PartitionKey { topic_id: topic.id, index };
        let open = self.open.read().get(&key).cloned();
        let partition = open.map_or_else(|| self.open_replica(key, true), Ok)?;
        if !partition.is_leader() || self.is_withheld(&partition) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        partition.mark_used();
        Ok(partition)
    }

    /// Opens the log of a local replica. Fails with `NotLeaderOrFollower` if this broker has no replica or its role in
    /// the metadata does not match `as_leader`.
    fn open_replica(&self, key: PartitionKey, as_leader: bool) -> Result<Arc<Partition>, ErrorCode> {
        // Startup recovery needs exclusive access to the logs.
        let is_recovered = self.dir.unclean().is_recovery_finished();
        // The shutdown flag is checked twice. The check before taking the lock avoids blocking, because shutdown holds
        // the lock until all logs are closed. The check under the lock ensures that no log is opened after that.
        if !is_recovered || self.is_stopping() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        loop {
            if let Some(partition) = self.try_open_replica(key, as_leader)? {
                return Ok(partition);
            }
        }
    }

    /// Opens the log of a local replica. Returns `None` if its metadata or configuration changed in the meantime, or
    /// if its directory had to be removed first.
    fn try_open_replica(&self, key: PartitionKey, as_leader: bool) -> Result<Option<Arc<Partition>>, ErrorCode> {
        let opening = self.opening.lock();
        if let Some(partition) = self.open.read().get(&key) {
            return Ok(Some(partition.clone()));
        }
        if self.is_stopping() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        // The caller's metadata image may be stale, and a deleted topic must not be reopened.
        let image = self.controller.image();
        let settings = self.settings.current();
        let topic = image.topic_by_id(key.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let metadata = topic.partition(key.index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let node_id = self.settings.node_id();
        if (metadata.leader == node_id) != as_leader || !metadata.has_replica_on(node_id) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let name = TopicName::new(topic.name()).map_err(|_| ErrorCode::InvalidTopicException)?;
        let report = |e: OpenError| {
            if let OpenError::Io { error, .. } = &e {
                self.files.close_files_after(error);
            }
            log_limited!(self.env.log_limiter, error, key, topic = %name, partition = %key.index,
                "cannot open the partition's log, so the replica is unavailable: {e}");
            ErrorCode::KafkaStorageError
        };
        let Some(partition) = self.open_log(&image, key, &name, metadata).map_err(report)? else {
            drop(opening);
            return self.finish_removal(&name, key.index).map(|()| None).map_err(report);
        };
        let partition = Arc::new(partition);
        if as_leader && partition.log_epoch() > metadata.leader_epoch {
            // The log has a newer leader epoch than the metadata. The client retries and succeeds once the controller
            // has bumped the epoch above both.
            self.request_epoch_bump(key, partition.log_epoch());
            partition.close();
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.retention_due_ms.lock().remove(&key);
        // The reconciler finds the partition for every image that is published after this check.
        let mut open = self.open.write();
        let latest = self.controller.image();
        let configs = [&image, &latest].map(|image| (image.topic_configs(name.as_str()), image.broker_configs(None)));
        if latest.partition(key.topic_id, key.index) == Some(metadata)
            && configs[0] == configs[1]
            && Arc::ptr_eq(&settings, &self.settings.current())
        {
            open.insert(partition.clone());
            return Ok(Some(partition));
        }
        drop(open);
        partition.close();
        Ok(None)
    }

    fn epoch_bump_request(&self, keys: &[PartitionKey], above_epoch: LeaderEpoch) -> RaiseLeaderEpochs {
        let partitions = keys.iter().map(|key| (key.topic_id, key.index)).collect();
        let broker_id = self.settings.node_id();
        let broker_epoch = self.controller.image().broker(broker_id).map(|broker| broker.epoch);
        RaiseLeaderEpochs { broker_id, broker_epoch, partitions, above_epoch, lossy_partitions: Vec::new() }
    }

    /// Requests that the controller bump a partition's leader epoch above `above_epoch`, the latest epoch in its log.
    fn request_epoch_bump(&self, key: PartitionKey, above_epoch: LeaderEpoch) {
        let request = self.epoch_bump_request(&[key], above_epoch);
        log_limited!(self.env.log_limiter, warn, key,
            topic_id = %encode_id(key.topic_id), partition = %key.index, log_epoch = %above_epoch,
            "the log has a newer leader epoch than the metadata; requesting an epoch bump from the controller before \
             serving the partition");
        // The request is already queued and takes effect even though its result is not awaited.
        drop(self.controller.queue(Request::RaiseLeaderEpochs(request)));
    }

    /// Returns a readable view of a local replica that `from` allows, of the metadata log or of a system topic.
    ///
    /// As in Kafka, a replica that cannot serve the read reports a mismatch of `client_epoch` in preference to
    /// `NotLeaderOrFollower`. If the lookup succeeds, the caller must call [`Readable::check_epoch`].
    pub(crate) async fn readable(
        self: &Arc<Self>,
        image: &Image,
        resolved: &ResolvedTopic<'_>,
        index: PartitionId,
        from: ReadFrom,
        client_epoch: LeaderEpoch,
    ) -> Result<Readable, ErrorCode> {
        match resolved {
            ResolvedTopic::Topic(topic) => {
                let found = match from {
                    ReadFrom::Leader => self.open(topic, index, Self::get_leader).await,
                    ReadFrom::AnyReplica => self.open(topic, index, Self::get_serving_replica).await,
                };
                if let Err(ErrorCode::NotLeaderOrFollower) = found
                    && let Some(metadata) = topic.partition(index)
                    && metadata.has_replica_on(self.settings.node_id())
                {
                    check_leader_epoch(client_epoch, metadata.leader_epoch)?;
                }
                found.map(Readable::Data)
            }
            ResolvedTopic::Meta if index == 0 => {
                let log_end = image.offset() + 1;
                let reader = self.controller.reader();
                let offsets = Offsets {
                    high_watermark: log_end,
                    last_stable: log_end,
                    log_start: reader.log_start_offset(),
                    log_end,
                    leader_epoch: image.epoch(),
                };
                Ok(Readable::Meta(MetaPartition { reader, offsets }))
            }
            ResolvedTopic::Meta => Err(ErrorCode::UnknownTopicOrPartition),
            ResolvedTopic::System(topic) => SystemPartition::new(self.controller.image(), *topic, index)
                .map(Readable::System)
                .ok_or(ErrorCode::UnknownTopicOrPartition),
        }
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

    /// Returns the partitions whose data was moved to `stray/` because they were not assigned to this broker.
    pub(crate) fn strays(&self) -> &Strays {
        &self.strays
    }

    pub(crate) fn metrics(&self) -> &Arc<LogMetrics> {
        &self.metrics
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
            let ListedOffsets { offsets, is_current } = open.listed_offsets();
            return is_current.then_some((offsets.log_start, offsets.high_watermark));
        }
        let checkpointed = self.checkpoints.get(topic.name(), index);
        let is_committed = metadata.replicas().len() == 1
            || self.checkpoints.high_watermark(topic.name(), index) >= checkpointed.recovery_point;
        let end = checkpointed.recovery_point.max(checkpointed.log_start_offset);
        is_committed.then_some((checkpointed.log_start_offset, end))
    }

    /// Returns the size of a partition's log in bytes without opening the log. The first call for a closed log blocks
    /// on the disk.
    pub(crate) fn log_bytes(&self, topic: &Topic, index: PartitionId) -> io::Result<u64> {
        if let Some(bytes) = self.known_log_bytes(topic.id, index) {
            return Ok(bytes);
        }
        if self.directories.read_topic_id(topic.name(), index)? != Some(topic.id) {
            // The directory does not exist yet, or it belongs to a deleted topic with the same name and is about to be
            // removed.
            return Ok(0);
        }
        let bytes = self.directories.log_bytes(topic.name(), index)?;
        // If the log was closed concurrently, the size that was cached at close is more recent and is kept.
        Ok(*self.closed_bytes.lock().entry(PartitionKey { topic_id: topic.id, index }).or_insert(bytes))
    }

    /// Returns the size of a partition's log in bytes, if that needs no disk access.
    pub(crate) fn known_log_bytes(&self, topic_id: TopicId, index: PartitionId) -> Option<u64> {
        let open_bytes = self.get_if_open(topic_id, index).map(|open| open.size_bytes());
        open_bytes.or_else(|| self.closed_bytes.lock().get(&PartitionKey { topic_id, index }).copied())
    }
}

/// Returns the range that contains the keys of all partitions of a topic.
fn keys_of(topic_id: TopicId) -> RangeInclusive<PartitionKey> {
    PartitionKey { topic_id, index: PartitionId(0) }..=PartitionKey { topic_id, index: PartitionId::MAX }
}
