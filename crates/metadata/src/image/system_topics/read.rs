//! Reads a partition of a system topic as record batches.

use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::{SYSTEM_PARTITIONS, Source, SystemTopic};
use crate::Image;

/// The maximum number of records that one read returns.
const MAX_RECORDS_PER_READ: usize = 10_000;
/// The maximum size in bytes of a record without its key and value.
const MAX_RECORD_OVERHEAD: usize = 32;

/// One partition of a system topic, as of one metadata image. Its log start offset is always 0.
#[derive(Clone, Debug)]
pub struct SystemPartition {
    image: Arc<Image>,
    topic: SystemTopic,
    index: usize,
}

impl SystemPartition {
    /// The leader epoch of every partition. It is constant because all brokers serve the same committed records.
    pub const LEADER_EPOCH: LeaderEpoch = LeaderEpoch(0);

    /// Returns the partition, or `None` if `index` is out of range.
    pub fn new(image: Arc<Image>, topic: SystemTopic, index: PartitionId) -> Option<Self> {
        let index = usize::try_from(index.0).ok().filter(|index| *index < SYSTEM_PARTITIONS)?;
        Some(SystemPartition { image, topic, index })
    }

    /// Returns the same partition as of another image.
    pub fn at(&self, image: Arc<Image>) -> Self {
        SystemPartition { image, topic: self.topic, index: self.index }
    }

    /// Returns the offset of the next record. Unless it is 0, a record exists at the offset before it.
    pub fn end_offset(&self) -> Offset {
        Offset(self.image.system_log(self.topic).end_offset(self.index))
    }

    /// Returns an estimate of the microseconds that it takes to search all partitions of the topic for new records.
    pub fn scan_cost(&self) -> usize {
        match self.topic {
            SystemTopic::ConsumerOffsets => self.image.group_count() + self.image.committed_offset_count() / 32,
            SystemTopic::TransactionState => self.image.transactional_id_count(),
        }
        .try_into()
        .unwrap_or(usize::MAX)
    }

    /// Returns one batch of at most `max_bytes` with the first records at or after `from`, or no bytes if there are
    /// none. With `at_least_one`, the first record is returned even if it is larger.
    pub fn read(&self, from: Offset, max_bytes: usize, at_least_one: bool) -> Bytes {
        let mut records = Vec::new();
        self.for_each_record(&mut |offset, source| {
            records.extend((offset >= from.0).then_some((offset, source)));
            // Dropping the later half keeps the memory independent of the number of keys.
            if records.len() == 2 * MAX_RECORDS_PER_READ {
                records.select_nth_unstable_by_key(MAX_RECORDS_PER_READ, offset_of);
                records.truncate(MAX_RECORDS_PER_READ);
            }
        });
        records.sort_unstable_by_key(offset_of);
        records.truncate(MAX_RECORDS_PER_READ);
        let Some(base_offset) = records.first().map(offset_of) else { return Bytes::new() };
        let mut batch = BatchBuilder::new().base_offset(Offset(base_offset)).leader_epoch(Self::LEADER_EPOCH);
        for (offset, source) in records {
            let Ok(delta) = i32::try_from(offset.abs_diff(base_offset)) else { break };
            let key = source.key(&self.image, self.topic);
            let value = source.value(&self.image);
            let bytes = MAX_RECORD_OVERHEAD + key.len() + value.as_ref().map_or(0, Vec::len);
            if batch.uncompressed_size() + bytes > max_bytes && !(at_least_one && batch.is_empty()) {
                break;
            }
            batch.push_at(delta, source.timestamp_ms(), Some(&key), value.as_deref(), &[]);
        }
        // The size limits of a fetch and of a metadata log entry keep the batch below 2 GiB.
        if batch.is_empty() { Bytes::new() } else { batch.build().unwrap_or_default() }
    }

    /// Returns the offset and timestamp of the first record whose timestamp is at least `timestamp_ms`.
    pub fn offset_for_timestamp(&self, timestamp_ms: i64) -> Option<(Offset, i64)> {
        let mut first: Option<(Offset, i64)> = None;
        self.for_each_record(&mut |offset, source| {
            if source.timestamp_ms() >= timestamp_ms && first.is_none_or(|(first, _)| offset < first.0) {
                first = Some((Offset(offset), source.timestamp_ms()));
            }
        });
        first
    }

    /// Returns the offset and timestamp of the first record with the highest timestamp.
    pub fn max_timestamp(&self) -> Option<(Offset, i64)> {
        let mut max_ms = 0;
        self.for_each_record(&mut |_, source| max_ms = source.timestamp_ms().max(max_ms));
        self.offset_for_timestamp(max_ms)
    }

    /// Visits all records with their offsets, in no particular order.
    fn for_each_record<'a>(&'a self, visit: &mut dyn FnMut(i64, Source<'a>)) {
        self.image.for_each_system_value(self.topic, self.index, visit);
        for deletion in self.image.system_log(self.topic).deletions(self.index) {
            for position in 0..deletion.partitions.len().max(1) {
                let offset = deletion.first_offset.saturating_add(position as i64);
                visit(offset, Source::Tombstone(deletion, deletion.partitions.get(position).copied()));
            }
        }
    }
}

fn offset_of(record: &(i64, Source<'_>)) -> i64 {
    record.0
}
