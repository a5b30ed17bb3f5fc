//! Resume points, which bound the bytes that recovery scans after a crash (`docs/decisions/storage.md`).
//!
//! A producer snapshot proves that the log is durable below its offset. Its *resume point* adds what recovery would
//! otherwise learn from scanning those batches. Recovery ignores a resume point that disagrees with any other file.

use bytes::{Buf, BufMut};
use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::epochs::EpochCache;
use crate::error::OpenError;
use crate::index::Indexes;
use crate::listing::{Listing, SegmentFile};
use crate::log::Log;
use crate::options::LastShutdown;
use crate::recovery::Recoverer;
use crate::scan::{Scan, ScanItem};

/// The bytes that all logs of a node append in one round. Each log gets one turn per round to write a snapshot.
const ROUND_BYTES: u64 = 512 << 20;
/// The number of bytes below which a scan is cheaper than a snapshot.
const MIN_TAIL_BYTES: u64 = 256 << 10;
/// The bytes to append between snapshots for each producer, which is about eight times the size of its entries.
const TAIL_BYTES_PER_PRODUCER: u64 = 2048;
/// The same for each aborted transaction of the active segment, whose `.txnindex` file a snapshot can rewrite.
const TAIL_BYTES_PER_ABORT: u64 = 256;

/// The state of a log's last segment at the offset of a producer snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ResumePoint {
    /// The offset of the snapshot.
    pub offset: Offset,
    /// The size of the segment in bytes.
    pub position: u64,
    /// The latest leader epoch of the log.
    epoch: LeaderEpoch,
    pub indexes: Indexes,
}

impl ResumePoint {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let offsets = self.indexes.encode_offsets();
        out.put_i64(self.offset.0);
        out.put_i64(self.indexes.base_offset().0);
        out.put_u32(self.position as u32);
        out.put_i32(self.epoch.0);
        out.put_i64(self.indexes.max_timestamp());
        out.put_i64(self.indexes.max_timestamp_offset().0);
        out.put_u32(offsets.len() as u32);
        out.extend(offsets);
        out.extend(self.indexes.encode_times());
    }

    /// Returns `None` if `bytes` are malformed.
    pub fn decode(mut bytes: &[u8]) -> Option<ResumePoint> {
        let offset = Offset(bytes.try_get_i64().ok()?);
        let base_offset = Offset(bytes.try_get_i64().ok()?);
        let position = bytes.try_get_u32().ok()?.into();
        let epoch = LeaderEpoch(bytes.try_get_i32().ok()?);
        let max = (bytes.try_get_i64().ok()?, Offset(bytes.try_get_i64().ok()?));
        let offsets_len = bytes.try_get_u32().ok()?;
        let (offsets, times) = bytes.split_at_checked(offsets_len as usize)?;
        let indexes = Indexes::decode(base_offset, offsets, times, position, max)?;
        let is_ordered = [Offset(0), base_offset, max.1, offset, Listing::MAX_OFFSET].is_sorted();
        is_ordered.then_some(ResumePoint { offset, position, epoch, indexes })
    }
}

impl Log {
    /// Schedules a producer snapshot if recovery would otherwise scan too much of this log. Call this directly before
    /// [`Log::sync_ticket`]. It performs no I/O, and journaled records do not wait for the snapshot.
    pub fn snapshot_if_due(&mut self) {
        let name = self.shared.dir.file_name().unwrap_or_default();
        let round = round_of(name.as_encoded_bytes(), self.shared.files.appended_bytes());
        let has_turn = self.snapshot_round.replace(round).is_some_and(|previous| previous != round);
        let is_overdue = self.options.snapshot_interval_bytes.is_some_and(|bytes| self.tail_bytes >= bytes.into());
        if has_turn || is_overdue {
            self.snapshot_long_tail();
        }
    }

    /// Schedules a producer snapshot, unless it would save recovery too little for its cost.
    pub(crate) fn snapshot_long_tail(&mut self) {
        let (Some(segment), Some(interval)) = (self.last_segment(), self.options.snapshot_interval_bytes) else {
            return;
        };
        let aborts = self.shared.read_aborted(|list| list.with_markers_in(segment.base_offset..Offset::MAX).len());
        let cost = self.producers.len() as u64 * TAIL_BYTES_PER_PRODUCER + aborts as u64 * TAIL_BYTES_PER_ABORT;
        if self.tail_bytes >= cost.max(MIN_TAIL_BYTES.min(interval.into()))
            && let Some(point) = self.resume_point()
        {
            self.schedule_snapshot(Some(&point));
        }
    }

    /// Returns whether resume points are enabled and the log is large enough to need them.
    pub(crate) fn uses_resume_points(&self) -> bool {
        self.options.snapshot_interval_bytes.is_some_and(|bytes| self.size_bytes() >= MIN_TAIL_BYTES.min(bytes.into()))
    }

    /// Returns the resume point at the log end offset. A corrupt log has none, because its indexes can omit batches.
    pub(crate) fn resume_point(&self) -> Option<ResumePoint> {
        let segment = self.last_segment().filter(|_| self.uses_resume_points() && self.corrupt_ranges().is_empty())?;
        let position = segment.size();
        let indexes = segment.with_loaded_indexes(|indexes| indexes.thinned(position))?;
        Some(ResumePoint { offset: self.shared.end(), position, epoch: self.epochs.latest(), indexes })
    }
}

/// Returns the current round of the log in the directory `name`. The rounds of different logs start at different
/// times, so that equal logs do not all write their snapshots in the same checkpoint of the journal.
fn round_of(name: &[u8], appended_bytes: u64) -> u32 {
    ((appended_bytes + u64::from(crc32c::crc32c(name))) / ROUND_BYTES) as u32
}

impl Recoverer<'_> {
    /// Returns `point` if recovery can skip the batches below it, given the leader epoch checkpoint `epochs`.
    pub fn check_resume_point(
        &self,
        point: ResumePoint,
        epochs: &EpochCache,
    ) -> Result<Option<ResumePoint>, OpenError> {
        let at = self.listing.floor(point.offset);
        let first_skipped = self.listing.floor(self.checkpointed.recovery_point - 1).min(at);
        let skipped_from = self.listing.segments[first_skipped].base_offset.max(self.checkpointed.log_start_offset);
        // A crash can keep a snapshot and lose the other files that the same flush has written.
        let has_epochs = epochs.at(skipped_from).is_some() && epochs.at(point.offset - 1) == Some(point.epoch);
        // Compaction may have rewritten the segment of any snapshot but the latest.
        let is_latest = self.listing.snapshots.last() == Some(&point.offset);
        let is_enabled = self.options.snapshot_interval_bytes.is_some() && self.last_shutdown == LastShutdown::Unclean;
        if !(is_enabled && self.corrupt_ranges.is_empty() && has_epochs && is_latest) {
            return Ok(None);
        }
        for closed in &self.listing.segments[first_skipped..at] {
            let summary = self.shared.summary(closed.base_offset, closed.len);
            if summary.map_err(OpenError::io(&self.shared.dir))?.is_none() || !self.listing.has_indexes(*closed) {
                return Ok(None);
            }
        }

        let segment_file = self.listing.segments[at];
        if segment_file.base_offset == point.offset {
            return Ok(Some(ResumePoint { position: 0, indexes: Indexes::new(point.offset), ..point }));
        }
        Ok(self.leads_to(segment_file, &point, epochs)?.then_some(point))
    }

    /// Returns whether valid batches lead from the last index entry of `point` to exactly its position and offset.
    fn leads_to(&self, segment_file: SegmentFile, point: &ResumePoint, epochs: &EpochCache) -> Result<bool, OpenError> {
        if segment_file.base_offset != point.indexes.base_offset() || segment_file.len < point.position {
            return Ok(false);
        }
        let (file, path) = self.open(segment_file)?;
        let mut scan = Scan::new(file, point.position, segment_file.base_offset, point.offset, Offset(0), &[]);
        if let Some((position, last_offset)) = point.indexes.floor(point.offset) {
            scan.seek_batch(position, last_offset).map_err(OpenError::io(&path))?;
        }
        loop {
            match scan.next().map_err(OpenError::io(&path))? {
                ScanItem::Batch { header, .. } if epochs.matches_batch(&header) => {}
                item => return Ok(item == ScanItem::End && scan.expected_offset() == point.offset),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_env::block::BlockPool;
    use chronik_env::sim_disk::SimDisk;
    use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
    use chronik_protocol::builder::BatchBuilder;
    use chronik_protocol::types::TopicId;

    use super::*;
    use crate::{CheckpointedOffsets, FileCache, LogOptions};

    fn batch(offset: Offset, value_len: usize) -> bytes::Bytes {
        let mut builder = BatchBuilder::new().base_offset(offset).leader_epoch(LeaderEpoch(0));
        builder.push(0, None, Some(&vec![1; value_len]), &[]);
        builder.build().unwrap()
    }

    #[test]
    fn turns_of_equal_logs_are_spread_over_the_round() {
        for quarter in 0..4 {
            let round = |log: i32, quarter| round_of(format!("events-{log}").as_bytes(), quarter * ROUND_BYTES / 4);
            let turns = (0..1000).filter(|log| round(*log, quarter) != round(*log, quarter + 1)).count();
            assert!((200..300).contains(&turns), "{turns}");
        }
    }

    #[test]
    fn long_tail_gets_a_snapshot_in_its_turn_or_when_idle() {
        let files = FileCache::new(Arc::new(SimDisk::new(1)), BlockPool::default());
        let options = LogOptions { snapshot_interval_bytes: Some(64 << 20), ..LogOptions::default() };
        let offsets = CheckpointedOffsets::default();
        let (mut log, _) =
            Log::open_in(&files, "/t-0".into(), TopicId::from_u128(7), options, offsets, LastShutdown::Clean, 0)
                .unwrap();
        for (value_len, other_bytes) in [(1, 0), (1, ROUND_BYTES), (300_000, 0), (1, ROUND_BYTES), (300_000, 0)] {
            let batch = batch(log.log_end_offset(), value_len);
            log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_LEN..], 0).unwrap();
            files.count_appended(other_bytes);
            log.snapshot_if_due();
            log.sync_now().unwrap();
        }
        log.trim_memory(0).unwrap();
        assert_eq!(log.snapshots, [Offset(4)]);
        log.trim_memory(0).unwrap();
        assert_eq!(log.snapshots, [Offset(4), Offset(5)]);
    }

    #[test]
    fn resume_point_of_a_full_segment_is_small_and_keeps_lookups_short() {
        let header = BatchHeader::parse(&batch(Offset(0), 1)).unwrap();
        let size = 1 << 15;
        let mut indexes = Indexes::new(Offset(0));
        for at in 0..size {
            let header = BatchHeader { base_offset: Offset(at as i64), max_timestamp: at as i64, ..header };
            indexes.add(&header, at * size, size, 4096);
            // Repeated crashes must not widen the gaps.
            if at % 4096 == 4095 {
                indexes = indexes.thinned((at + 1) * size);
            }
        }
        for at in 0..size {
            let (position, _) = indexes.floor(indexes.floor_time(at as i64)).unwrap_or((0, Offset(0)));
            assert!(at * size - position <= (2 << 20).min((size - at) * size / 4), "batch {at}");
        }
        let point = ResumePoint { offset: Offset(size as i64), position: 1 << 30, epoch: LeaderEpoch(3), indexes };
        let mut bytes = Vec::new();
        point.encode(&mut bytes);
        assert!(bytes.len() < 12 << 10, "{}", bytes.len());
        assert_eq!(ResumePoint::decode(&bytes), Some(point));
    }
}
