//! A common read interface for topic partitions, the system topics and the metadata log, which is exposed as partition
//! 0 of the topic `__meta`.

use std::sync::Arc;

use bytes::Bytes;
use chronik_env::clock::Clock;
use chronik_metadata::image::SystemPartition;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{LogReader, ReadError};

use crate::limits::time_slice::TimeSlice;
use crate::metrics::TopicTraffic;
use crate::partitions::{Offsets, Partition, batch_headers};

/// The leader epoch that a client sends if it does not know the epoch.
pub(crate) const NO_EPOCH: LeaderEpoch = LeaderEpoch::UNKNOWN;

/// Number of bytes read per step while searching for the next non-empty batch.
const SCAN_BYTES: usize = 16 * 1024;

/// The replicas that may serve a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadFrom {
    Leader,
    /// The leader, or a follower that is not known to lack records or tombstones.
    AnyReplica,
}

/// A readable log: a topic partition, the metadata log or a partition of a system topic.
pub(crate) enum Readable {
    Data(Arc<Partition>),
    Meta(MetaPartition),
    System(SystemPartition),
}

/// A view of the metadata log as partition 0 of the topic `__meta`.
pub(crate) struct MetaPartition {
    pub(crate) reader: LogReader,
    pub(crate) offsets: Offsets,
}

impl Readable {
    pub(crate) fn offsets(&self) -> Offsets {
        match self {
            Readable::Data(partition) => partition.offsets(),
            Readable::Meta(meta) => meta.offsets,
            Readable::System(partition) => {
                let log_end = partition.end_offset();
                let leader_epoch = SystemPartition::LEADER_EPOCH;
                Offsets { high_watermark: log_end, last_stable: log_end, log_start: Offset(0), log_end, leader_epoch }
            }
        }
    }

    /// Returns a counter that increases as data becomes readable. For a topic partition, it is
    /// [`Partition::readable_bytes`]. Otherwise, it is the high watermark, which counts records and so grows
    /// more slowly than the bytes.
    pub(crate) fn progress(&self) -> u64 {
        match self {
            Readable::Data(partition) => partition.readable_bytes(),
            Readable::Meta(_) | Readable::System(_) => self.offsets().high_watermark.0 as u64,
        }
    }

    pub(crate) fn traffic(&self) -> Option<&Arc<TopicTraffic>> {
        match self {
            Readable::Data(partition) => Some(partition.traffic()),
            Readable::Meta(_) | Readable::System(_) => None,
        }
    }

    /// Returns the reader of the log on disk, or `None` for a system topic.
    pub(crate) fn reader(&self) -> Option<&LogReader> {
        match self {
            Readable::Data(partition) => Some(partition.reader()),
            Readable::Meta(meta) => Some(&meta.reader),
            Readable::System(_) => None,
        }
    }

    /// Reads batches from offset `from` up to `end`. A system topic is always read up to its end offset.
    pub(crate) fn read(
        &self,
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        end: Offset,
    ) -> Result<Bytes, ReadError> {
        match self {
            Readable::Data(partition) => partition.reader().read(from, max_bytes, at_least_one, end),
            Readable::Meta(meta) => meta.reader.read(from, max_bytes, at_least_one, end),
            Readable::System(partition) => Ok(partition.read(from, max_bytes, at_least_one)),
        }
    }

    /// Returns the base offset of the first non-empty batch at or after `from`, or `None` if there is none yet or the
    /// log cannot be read.
    pub(crate) async fn next_record(
        &self,
        mut from: Offset,
        time_slice: &mut TimeSlice,
        clock: &dyn Clock,
    ) -> Option<Offset> {
        loop {
            let batches = self.read(from, SCAN_BYTES, true, self.offsets().high_watermark).ok()?;
            if let Some(found) = batch_headers(&batches).find(|header| header.records_count > 0) {
                return Some(found.base_offset);
            }
            from = batch_headers(&batches).last()?.next_offset();
            time_slice.yield_if_expired(clock).await;
        }
    }

    /// Validates the client's current leader epoch (KIP-320). Returns `FencedLeaderEpoch` if it is older than this
    /// broker's and `UnknownLeaderEpoch` if it is newer. -1 skips the check.
    pub(crate) fn check_epoch(&self, client_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        check_leader_epoch(client_epoch, self.offsets().leader_epoch)
    }

    /// Returns the largest leader epoch that is at most `epoch`, and its end offset (KIP-320), or (-1, -1) if there is
    /// none.
    pub(crate) fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        match self {
            Readable::Data(partition) => partition.end_offset_for_epoch(epoch),
            _ if epoch == self.offsets().leader_epoch => (epoch, self.offsets().log_end),
            _ => (LeaderEpoch::UNKNOWN, Offset::UNKNOWN),
        }
    }

    /// Returns the leader epoch of the batch that contains `offset`, or -1 if the batch cannot be read.
    pub(crate) fn epoch_of(&self, offset: Offset) -> LeaderEpoch {
        if let Readable::System(_) = self {
            return SystemPartition::LEADER_EPOCH;
        }
        let batch = self.read(offset, 1, true, self.offsets().high_watermark).ok();
        batch
            .and_then(|batch| BatchHeader::parse(&batch))
            .map_or(LeaderEpoch::UNKNOWN, |header| header.partition_leader_epoch)
    }
}

/// Compares a client's leader epoch with the `current` one, as described for [`Readable::check_epoch`].
pub(super) fn check_leader_epoch(client_epoch: LeaderEpoch, current: LeaderEpoch) -> Result<(), ErrorCode> {
    match client_epoch {
        client_epoch if client_epoch == NO_EPOCH || client_epoch == current => Ok(()),
        client_epoch if client_epoch < current => Err(ErrorCode::FencedLeaderEpoch),
        _ => Err(ErrorCode::UnknownLeaderEpoch),
    }
}
