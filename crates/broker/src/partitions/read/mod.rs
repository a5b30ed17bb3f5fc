//! [`PartitionReader`], through which request handlers read offsets and records, whatever stores them. It knows
//! nothing about fetch sessions, ACLs or quotas, and never waits for new records.
//!
//! Only this file distinguishes the sources of records. To add one, add a variant to [`Source`] and return it from
//! [`PartitionReader::open`]. `records.rs` has the rules of a read, which are the same for all sources.

mod records;

use std::sync::Arc;

use bytes::Bytes;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::image::SystemPartition;
use chronik_metadata::{Image, Topic};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, PartitionKey};
use chronik_replication::Consequence;
use chronik_storage::{LogReader, ReadError, Residency, TimestampedOffset};
use tokio::sync::Semaphore;

pub(crate) use self::records::{Batches, Isolation, ReadOutcome, ReadRequest, ReadResult, Requester};
use super::purgatory::Watches;
use super::{Offsets, Partition, Partitions};
use crate::context::topics::{ResolvedTopic, deleted_topic_error};
use crate::limits::offload::offload_if_many;

/// The replicas that may serve a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadFrom {
    Leader,
    /// The leader, or a follower that is not known to lack records or tombstones.
    AnyReplica,
    /// Also a follower that lacks records. This is for a fetch with the debugging replica ID.
    LocalLog {
        is_repair: bool,
    },
}

/// The record that a search by timestamp looks for.
#[derive(Clone, Copy)]
pub(crate) enum TimestampQuery {
    /// The first record with at least this timestamp, in milliseconds.
    AtLeast(i64),
    /// The record with the highest timestamp.
    Max,
}

/// A read handle for one partition. It may be a snapshot, so a request that has waited opens a new one.
pub(crate) struct PartitionReader<'a> {
    partitions: &'a Partitions,
    key: PartitionKey,
    source: Source,
}

enum Source {
    /// This broker's replica of an ordinary topic's partition.
    Replica(Arc<Partition>),
    /// This node's metadata log, which is partition 0 of the topic `__meta`.
    MetadataLog(LogReader, Offsets),
    /// A partition of a system topic, whose records are encoded from a metadata image.
    System(SystemPartition),
}

impl<'a> PartitionReader<'a> {
    /// Returns a reader for a partition, opening its log if necessary.
    ///
    /// As in Kafka, a replica that cannot serve the read reports a mismatch of `client_epoch` in preference to
    /// `NotLeaderOrFollower`. If the lookup succeeds, the epoch is left to [`Self::check_epoch`] or [`Self::read`].
    pub(crate) async fn open(
        partitions: &'a Arc<Partitions>,
        image: &Image,
        topic: &ResolvedTopic<'_>,
        index: PartitionId,
        from: ReadFrom,
        client_epoch: LeaderEpoch,
    ) -> Result<Self, ErrorCode> {
        let source = match topic {
            ResolvedTopic::Topic(topic) => {
                let replica = open_replica(partitions, image, topic, index, from, client_epoch).await;
                Source::Replica(replica.map_err(|e| deleted_topic_error(e, false))?)
            }
            ResolvedTopic::Meta if index == 0 => {
                let log = partitions.controller.reader();
                let offsets = committed_offsets(log.log_start_offset(), image.offset() + 1, image.epoch());
                Source::MetadataLog(log, offsets)
            }
            ResolvedTopic::Meta => return Err(ErrorCode::UnknownTopicOrPartition),
            ResolvedTopic::System(topic) => SystemPartition::new(partitions.controller.image(), *topic, index)
                .map(Source::System)
                .ok_or(ErrorCode::UnknownTopicOrPartition)?,
        };
        Ok(PartitionReader { partitions, key: PartitionKey { topic_id: topic.id(), index }, source })
    }

    pub(crate) fn offsets(&self) -> Offsets {
        match &self.source {
            Source::Replica(replica) => replica.offsets(),
            Source::MetadataLog(_, offsets) => *offsets,
            Source::System(system) => committed_offsets(Offset(0), system.end_offset(), SystemPartition::LEADER_EPOCH),
        }
    }

    /// Returns the local replica if the partition has a leader and followers. Handlers need it for leadership,
    /// follower positions, throttles and metrics, but never for reading.
    pub(crate) fn replica(&self) -> Option<&Arc<Partition>> {
        match &self.source {
            Source::Replica(replica) => Some(replica),
            Source::MetadataLog(..) | Source::System(_) => None,
        }
    }

    /// Returns where to subscribe to the partition's changes, or `None` if it changes with the metadata image.
    pub(crate) fn watches(&self) -> Option<&Arc<Watches>> {
        self.replica().map(|replica| replica.published().watches())
    }

    /// Returns a counter that grows with the log end offset for [`Isolation::LogEnd`], and otherwise with the high
    /// watermark. It counts bytes if the partition has [`Self::watches`], and otherwise records.
    pub(crate) fn progress(&self, isolation: Isolation) -> u64 {
        match &self.source {
            Source::Replica(replica) if isolation == Isolation::LogEnd => replica.published().appended_bytes(),
            Source::Replica(replica) => replica.published().readable_bytes(),
            Source::MetadataLog(..) | Source::System(_) => self.offsets().high_watermark.0 as u64,
        }
    }

    /// Returns whether the partition is never truncated, but can be behind what other brokers have served in the same
    /// leader epoch. Its offsets may then be listed only after [`Self::catch_up`].
    pub(crate) fn may_lag(&self) -> bool {
        match self.source {
            Source::System(_) => true,
            // Every node serves its own copy of the metadata log, which must stay readable without a controller.
            Source::Replica(_) | Source::MetadataLog(..) => false,
        }
    }

    /// Moves a partition that [`Self::may_lag`] to a current `image`.
    pub(crate) fn catch_up(&mut self, image: Arc<Image>) {
        if let Source::System(system) = &mut self.source {
            *system = system.at(image);
        }
    }

    /// Validates the client's current leader epoch (KIP-320). Returns `FencedLeaderEpoch` if it is older than this
    /// broker's and `UnknownLeaderEpoch` if it is newer. -1 skips the check.
    pub(crate) fn check_epoch(&self, client_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        check_leader_epoch(client_epoch, self.offsets().leader_epoch)
    }

    /// Waits like [`Partition::unlocked`]. Call this before a search by leader epoch, or a read that checks the last
    /// fetched epoch.
    pub(crate) async fn unlocked(&self) -> &Self {
        if let Some(replica) = self.replica() {
            replica.unlocked().await;
        }
        self
    }

    /// Returns the largest leader epoch that is at most `epoch`, and its end offset (KIP-320), or (-1, -1) if there is
    /// none.
    pub(crate) fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        match self.replica() {
            Some(replica) => replica.with_role(|role, log| role.end_offset_for_epoch(log, epoch)),
            None if epoch == self.offsets().leader_epoch => (epoch, self.offsets().log_end),
            None => (LeaderEpoch::UNKNOWN, Offset::UNKNOWN),
        }
    }

    /// Returns the leader epoch of the batch that contains `offset`, or -1 if the batch cannot be read.
    pub(crate) async fn epoch_of(&self, offset: Offset) -> LeaderEpoch {
        let Some(log) = self.log() else { return self.offsets().leader_epoch };
        self.prefetch(log, offset, 1).await;
        self.read_epoch(offset)
    }

    /// Searches the records below `end`. This can load the indexes of many segments and decompress batches, so it runs
    /// on another thread, with one of the `permits`. Returns `None` if that thread has stopped.
    pub(crate) async fn search(
        self,
        query: TimestampQuery,
        end: Offset,
        permits: Arc<Semaphore>,
    ) -> Option<Result<Option<TimestampedOffset>, ReadError>> {
        let permit = permits.acquire_owned().await;
        let source = self.source;
        let search = move || {
            let _permit = permit;
            source.search(query, end)
        };
        blocking_on(&*self.partitions.env.tasks, Pool::LogIo, search).await
    }

    /// Keeps a [`Self::read`] from delaying the worker, by loading cold records first or by moving the request to a
    /// bulk thread. It is a separate step, so that the caller can check its memory limit after the wait.
    pub(crate) async fn prepare(&self, from: Offset, max_bytes: usize, requester: Requester) {
        if let Some(log) = self.log() {
            self.prefetch(log, from, max_bytes).await;
            // The error for corrupt records depends on their repair, which holds the lock during fsyncs.
            if self.replica().is_some_and(|replica| replica.has_corruption()) {
                self.unlocked().await;
            }
        } else if let Source::System(system) = &self.source
            && from < system.end_offset()
            && matches!(requester, Requester::Consumer | Requester::Debug)
        {
            offload_if_many(&self.partitions.env, system.scan_cost()).await;
        }
    }

    /// Loads records into the page cache if they are not there. Errors are left for the next read to report.
    async fn prefetch(&self, log: &LogReader, from: Offset, max_bytes: usize) {
        let residency = if from < log.log_end_offset() { log.residency(from, max_bytes) } else { Residency::Cached };
        if residency != Residency::Cached {
            let log = log.clone();
            let load = move || log.prefetch(from, max_bytes, residency);
            blocking_on(&*self.partitions.env.tasks, Pool::LogIo, load).await;
        }
    }

    /// Returns the log on the local disk, if the source has one.
    fn log(&self) -> Option<&LogReader> {
        match &self.source {
            Source::Replica(replica) => Some(replica.reader()),
            Source::MetadataLog(log, _) => Some(log),
            Source::System(_) => None,
        }
    }

    fn read_epoch(&self, offset: Offset) -> LeaderEpoch {
        let batch = self.source.read(offset, 1, true, self.offsets().high_watermark).unwrap_or_default();
        BatchHeader::parse(&batch).map_or(LeaderEpoch::UNKNOWN, |header| header.partition_leader_epoch)
    }
}

impl Source {
    /// Reads batches from offset `from` up to `end`. A system topic is always read up to its end offset.
    fn read(&self, from: Offset, max_bytes: usize, at_least_one: bool, end: Offset) -> Result<Bytes, ReadError> {
        match self {
            Source::Replica(replica) => replica.reader().read(from, max_bytes, at_least_one, end),
            Source::MetadataLog(log, _) => log.read(from, max_bytes, at_least_one, end),
            Source::System(system) => Ok(system.read(from, max_bytes, at_least_one)),
        }
    }

    fn search(&self, query: TimestampQuery, end: Offset) -> Result<Option<TimestampedOffset>, ReadError> {
        let log = match self {
            Source::Replica(replica) => replica.reader(),
            Source::MetadataLog(log, _) => log,
            Source::System(system) => {
                let found = match query {
                    TimestampQuery::AtLeast(timestamp) => system.offset_for_timestamp(timestamp),
                    TimestampQuery::Max => system.max_timestamp(),
                };
                let leader_epoch = SystemPartition::LEADER_EPOCH;
                return Ok(found.map(|(offset, timestamp)| TimestampedOffset { offset, timestamp, leader_epoch }));
            }
        };
        match query {
            TimestampQuery::AtLeast(timestamp) => log.offset_for_timestamp(timestamp, end),
            TimestampQuery::Max => log.max_timestamp(end),
        }
    }
}

async fn open_replica(
    partitions: &Arc<Partitions>,
    image: &Image,
    topic: &Topic,
    index: PartitionId,
    from: ReadFrom,
    client_epoch: LeaderEpoch,
) -> Result<Arc<Partition>, ErrorCode> {
    let found = match from {
        ReadFrom::Leader => partitions.open(topic, index, Partitions::get_leader).await,
        ReadFrom::AnyReplica => partitions.open(topic, index, Partitions::get_serving_replica).await,
        ReadFrom::LocalLog { is_repair } => {
            let replica = partitions.open(topic, index, Partitions::get_replica).await?;
            // A repair gets a final error, because this replica may be waiting for the same records.
            let error = if is_repair { ErrorCode::CorruptMessage } else { ErrorCode::NotLeaderOrFollower };
            let health = partitions.health_in(image, &replica);
            return if health.requires(Consequence::SupplyNoRepair) { Err(error) } else { Ok(replica) };
        }
    };
    if let Err(ErrorCode::NotLeaderOrFollower) = found
        && let Some(metadata) = topic.partition(index)
        && metadata.has_replica_on(partitions.settings.node_id())
    {
        check_leader_epoch(client_epoch, metadata.leader_epoch)?;
    }
    found
}

/// Returns the offsets of a partition that has only committed records and no transactions.
fn committed_offsets(log_start: Offset, log_end: Offset, leader_epoch: LeaderEpoch) -> Offsets {
    Offsets { high_watermark: log_end, last_stable: log_end, log_start, log_end, leader_epoch }
}

fn check_leader_epoch(client_epoch: LeaderEpoch, current: LeaderEpoch) -> Result<(), ErrorCode> {
    match client_epoch {
        client_epoch if client_epoch == LeaderEpoch::UNKNOWN || client_epoch == current => Ok(()),
        client_epoch if client_epoch < current => Err(ErrorCode::FencedLeaderEpoch),
        _ => Err(ErrorCode::UnknownLeaderEpoch),
    }
}
