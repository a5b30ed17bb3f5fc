//! All partitions this broker holds: opened on first use, recovered after an unclean stop, deleted with their topic.
//!
//! A partition nobody has used costs nothing here: no task, no timer, no open file, no entry.

mod compaction;
mod eviction;
mod follow;
mod leftovers;
mod mending;
mod open_partitions;
mod opening;
mod partition;
mod produce_rules;
mod purgatory;
mod readable;
mod recovery;
mod replicas;
mod retention;
#[cfg(test)]
mod tests;
mod throttle;
mod unclean_elections;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_env::Env;
use chronik_env::block::BlockPool;
use chronik_metadata::request::{RaiseLeaderEpochs, Request};
use chronik_metadata::{Image, Topic};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, PartitionKey, TopicId, TopicName};
use chronik_quorum::ControllerHandle;
use chronik_storage::partition_metadata::encode_id;
use chronik_storage::{DEFAULT_INDEX_BYTES, Files};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tracing::{error, warn};

use self::open_partitions::OpenPartitions;
use self::readable::MetaPartition;
use crate::directory::{Checkpoints, DataDir, LogDirs, Strays};
use crate::metrics::LogMetrics;
use crate::settings::LiveSettings;
use crate::topics::Found;

pub(crate) use self::partition::{Followed, FromLeader, Offsets, Partition, ProduceError};
pub(crate) use self::produce_rules::produce_rules;
#[cfg(test)]
pub(crate) use self::purgatory::Watches;
pub(crate) use self::purgatory::{Waiter, Watch};
pub(crate) use self::readable::{NO_EPOCH, Readable, headers};
pub(crate) use self::recovery::recover;
pub(crate) use self::throttle::{Side, Throttle};

pub(crate) struct Partitions {
    env: Env,
    dir: Arc<DataDir>,
    directories: LogDirs,
    strays: Strays,
    checkpoints: Arc<Checkpoints>,
    files: Files,
    settings: Arc<LiveSettings>,
    controller: ControllerHandle,
    metrics: Arc<LogMetrics>,
    open: RwLock<OpenPartitions>,
    /// Held while a log is opened or closed, or a directory changes hands. Requests wait for it. Taken before `open`.
    opening: Mutex<()>,
    /// The broker stops: no more logs are opened, and maintenance ends at the next partition.
    stopping: AtomicBool,
    /// Partitions that are not open and which retention has nothing to do with before this time, in milliseconds.
    resting: Mutex<HashMap<PartitionKey, i64, foldhash::fast::FixedState>>,
    /// Bytes of logs as they were closed, or found closed.
    closed_bytes: Mutex<HashMap<PartitionKey, u64, foldhash::fast::FixedState>>,
    damage_found: Notify,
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
        Partitions {
            files: Files::with_limits(
                env.disk.clone(),
                pool,
                settings.config().max_open_files as u64,
                DEFAULT_INDEX_BYTES,
            ),
            directories: LogDirs::new(env.clone(), dir.clone()),
            strays: Strays::new(dir.clone()),
            env,
            dir,
            checkpoints,
            settings,
            controller,
            metrics: Arc::default(),
            open: RwLock::default(),
            opening: Mutex::default(),
            stopping: AtomicBool::new(false),
            resting: Mutex::default(),
            closed_bytes: Mutex::default(),
            damage_found: Notify::new(),
        }
    }

    /// The partition, if this broker leads it.
    pub(crate) fn leader(&self, topic: &Topic, index: PartitionId) -> Result<Arc<Partition>, ErrorCode> {
        let key = PartitionKey { topic_id: topic.id, index };
        let open = self.open.read().get(&key).cloned();
        let partition = open.map_or_else(|| self.open_replica(key, true), Ok)?;
        if !partition.is_leader() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        partition.set_used();
        Ok(partition)
    }

    /// Opens the log of a partition that this broker `leads`, or of one that it follows.
    fn open_replica(&self, key: PartitionKey, leads: bool) -> Result<Arc<Partition>, ErrorCode> {
        // Whoever recovers a log has it alone.
        let is_recovered = self.dir.unclean().is_settled();
        // Before the lock, which a stop holds until all logs are closed, and with it: none is opened after them.
        if !is_recovered || self.is_stopping() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let _opening = self.opening.lock();
        if let Some(partition) = self.open.read().get(&key) {
            return Ok(partition.clone());
        }
        if self.is_stopping() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        // The caller's look at the metadata may be old: a deleted topic must not be opened again.
        let image = self.controller.image();
        let topic = image.topic_by_id(key.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let known = topic.partition(key.index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let own = self.settings.node_id();
        if (known.leader == own) != leads || !known.is_held_by(own) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let name = TopicName::new(topic.name()).map_err(|_| ErrorCode::InvalidTopicException)?;
        let partition = self.open_log(&image, key, &name, known).map_err(|e| {
            error!(topic = %name, partition = key.index, "cannot open the log: {e}");
            ErrorCode::KafkaStorageError
        })?;
        let partition = Arc::new(partition);
        if leads && partition.log_epoch() > known.leader_epoch {
            // The metadata is older than the log. Clients come again, and find the partition under an epoch above both.
            self.raise_epoch(key, partition.log_epoch());
            partition.close();
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.resting.lock().remove(&key);
        self.open.write().insert(partition.clone());
        Ok(partition)
    }

    fn epochs_to_raise(&self, keys: &[PartitionKey], above: LeaderEpoch) -> RaiseLeaderEpochs {
        let partitions = keys.iter().map(|key| (key.topic_id, key.index)).collect();
        let broker_id = self.settings.node_id();
        let broker_epoch = self.controller.image().broker(broker_id).map(|broker| broker.epoch);
        RaiseLeaderEpochs { broker_id, broker_epoch, partitions, above, has_crashed: false, was_synced: false }
    }

    /// Asks for a leader epoch above the one that a log has already.
    fn raise_epoch(&self, key: PartitionKey, above: LeaderEpoch) {
        let request = self.epochs_to_raise(&[key], above);
        warn!(topic_id = %encode_id(key.topic_id), partition = key.index, above, "the log is of a later leader epoch than the metadata");
        // It is queued by now, and takes effect whether or not anybody waits.
        drop(self.controller.queue(Request::RaiseLeaderEpochs(request)));
    }

    /// The partition, whether of a topic or of the metadata log.
    pub(crate) fn readable(&self, image: &Image, found: &Found<'_>, index: PartitionId) -> Result<Readable, ErrorCode> {
        match found {
            Found::Topic(topic) => self.leader(topic, index).map(Readable::Data),
            Found::Meta if index == 0 => {
                let log_end = image.offset() + 1;
                let reader = self.controller.reader();
                let offsets = Offsets {
                    high_watermark: log_end,
                    log_start: reader.log_start_offset(),
                    log_end,
                    leader_epoch: image.epoch(),
                };
                Ok(Readable::Meta(MetaPartition { reader, offsets }))
            }
            Found::Meta => Err(ErrorCode::UnknownTopicOrPartition),
        }
    }

    /// The broker is about to stop: no more logs are opened, and whatever runs over all partitions ends early.
    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    fn all_open(&self) -> Vec<Arc<Partition>> {
        let mut all: Vec<_> = self.open.read().all().cloned().collect();
        all.sort_by_key(|p| p.key);
        all
    }

    /// Partitions whose topic the metadata does not know.
    pub(crate) fn strays(&self) -> &Strays {
        &self.strays
    }

    pub(crate) fn metrics(&self) -> &LogMetrics {
        &self.metrics
    }

    /// How many partitions are open.
    pub(crate) fn open_count(&self) -> usize {
        self.open.read().len()
    }

    /// A partition, if it is open; it is not in use for that.
    pub(crate) fn opened(&self, topic_id: TopicId, index: PartitionId) -> Option<Arc<Partition>> {
        self.open.read().get(&PartitionKey { topic_id, index }).cloned()
    }

    /// First and next offset of a partition that this broker leads, which is not opened for it: of a closed one what was written
    /// down as it was closed.
    pub(crate) fn bounds(&self, topic: &Topic, index: PartitionId) -> Option<(Offset, Offset)> {
        topic.partition(index).filter(|known| known.leader == self.settings.node_id())?;
        if let Some(open) = self.opened(topic.id, index) {
            let offsets = open.offsets();
            return Some((offsets.log_start, offsets.high_watermark));
        }
        let known = self.checkpoints.get(topic.name(), index);
        Some((known.log_start_offset, known.recovery_point.max(known.log_start_offset)))
    }

    /// Bytes of a partition's log, which is not opened for it. Blocks the first time it is asked of a closed one.
    pub(crate) fn log_bytes(&self, topic: &Topic, index: PartitionId) -> io::Result<u64> {
        let key = PartitionKey { topic_id: topic.id, index };
        if let Some(open) = self.opened(topic.id, index) {
            return Ok(open.size_bytes());
        }
        if let Some(bytes) = self.closed_bytes.lock().get(&key) {
            return Ok(*bytes);
        }
        if self.directories.stamp(topic.name(), index) != Some(topic.id) {
            // No directory yet, or that of a deleted namesake, which is about to go.
            return Ok(0);
        }
        let bytes = self.directories.log_bytes(topic.name(), index)?;
        // Who closed it meanwhile knows better.
        Ok(*self.closed_bytes.lock().entry(key).or_insert(bytes))
    }
}
