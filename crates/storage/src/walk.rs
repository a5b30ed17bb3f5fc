//! The segment scans ("walks") that recovery performs.
//!
//! After a clean shutdown, only the tail of the last segment is scanned. After a crash, the scan starts at the latest
//! resume point ([`crate::resume`]). If either scan is impossible or finds anything unusual, recovery scans every
//! segment that may be torn or is needed to rebuild the producer state and leader epochs.

use std::io;

use chronik_env::fs::{OpenMode, read_exact_at};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::marker::Marker;
use chronik_protocol::types::{LeaderEpoch, Offset};
use tracing::debug;

use crate::aborted::AbortedTransaction;
use crate::corruption::CorruptRange;
use crate::epochs::EpochCache;
use crate::error::OpenError;
use crate::index::Indexes;
use crate::listing::SegmentFile;
use crate::options::LastShutdown;
use crate::producers::ProducerStates;
use crate::recovery::Recoverer;
use crate::resume::ResumePoint;
use crate::scan::{Scan, ScanItem};

/// The state that recovery rebuilds by scanning the last segments of a log.
pub(crate) struct Walk {
    /// The index of the first scanned segment in the list of the log's segment files.
    pub first: usize,
    /// The indexes rebuilt for the scanned segments. Empty if only the tail of the last segment was scanned.
    pub indexes: Vec<Indexes>,
    pub producers: ProducerStates,
    /// The aborted transactions whose markers follow the producer snapshot.
    pub aborted: Vec<AbortedTransaction>,
    pub epochs: EpochCache,
    pub end: Offset,
    pub appendable: bool,
    pub corrupt_ranges: Vec<CorruptRange>,
    pub torn: Option<TornTail>,
    /// The segments with trailing bytes from a failed append, as (index in the list of segment files, valid size in
    /// bytes).
    pub trimmed: Vec<(usize, u64)>,
    /// Whether a scanned batch has an older leader epoch than the leader epoch cache.
    pub epoch_conflict: bool,
}

/// The location at which a torn tail starts.
#[derive(Clone, Copy)]
pub(crate) struct TornTail {
    /// The index of the torn segment in the list of the log's segment files.
    pub segment: usize,
    pub position: u64,
    /// Whether a valid batch follows the invalid one in the same segment.
    pub has_valid_batches: bool,
    /// Whether a crash cannot explain the invalid bytes.
    pub is_corrupt: bool,
}

impl Recoverer<'_> {
    /// Scans as little of the log as recovery safely can. Also returns whether more than the tail of the last segment
    /// was scanned.
    ///
    /// `ranges_known` is `false` if the file that lists the log's corrupt ranges is itself corrupt, which forces a scan
    /// of the whole log.
    pub fn walk_log(
        &mut self,
        ranges_known: bool,
        snapshot: Option<&(Offset, ProducerStates)>,
        epochs: Option<&EpochCache>,
    ) -> Result<(Walk, bool), OpenError> {
        if let (LastShutdown::Clean, Some(epochs), true) = (self.last_shutdown, epochs, ranges_known)
            && let Some(walk) = self.walk_tail(snapshot, epochs)?
        {
            return Ok((walk, false));
        }
        if let (Some(point), Some(epochs), true) = (self.resume_point.take(), epochs, ranges_known) {
            let first = self.listing.floor(point.offset);
            let position = point.position;
            let walk = self.walk(first, Some(point), Offset(0), snapshot, epochs.clone())?;
            if walk.corrupt_ranges.is_empty() && walk.trimmed.is_empty() && !walk.epoch_conflict {
                if position > 0 {
                    debug!(dir = %self.shared.dir.display(), position, "resumed recovery inside a segment");
                }
                return Ok((walk, true));
            }
        }
        Ok((self.walk_all(ranges_known, snapshot, epochs)?, true))
    }

    /// Scans only the batches from the last index entry of the last segment. Returns `None` if anything is inconsistent
    /// with a clean shutdown.
    fn walk_tail(
        &mut self,
        snapshot: Option<&(Offset, ProducerStates)>,
        epochs: &EpochCache,
    ) -> Result<Option<Walk>, OpenError> {
        let last = self.listing.segments.len() - 1;
        let segment_file = self.listing.segments[last];
        if self.corrupt_ranges.iter().any(|range| range.segment == segment_file.base_offset) {
            return Ok(None);
        }
        let (file, path) = self.open(segment_file)?;
        let io = OpenError::io;
        let mut scan = Scan::new(file, segment_file.len, segment_file.base_offset, Offset::MAX, Offset(0), &[]);
        scan.check_epochs(LeaderEpoch::UNKNOWN);
        scan.verify_transactions();
        let entry = self.last_index_entry(segment_file)?;
        let mut first_offset = segment_file.base_offset;
        let mut walk = self.new_walk(last, snapshot, epochs.clone());
        let replay_from = snapshot.map_or(self.listing.segments[0].base_offset, |(offset, _)| *offset);
        if let Some((position, last_offset)) = entry {
            scan.seek(position, segment_file.base_offset);
            // The index entry is trusted only if it points to a valid batch with the expected last offset.
            match scan.next().map_err(io(&path))? {
                ScanItem::Batch { header, position, size } if header.last_offset() == last_offset => {
                    first_offset = header.base_offset;
                    let marker = scan.marker(&header, position, size).map_err(io(&path))?;
                    walk.apply_batch(&header, marker, replay_from, self.now_ms);
                }
                _ => return Ok(None),
            }
        }
        scan.set_verify_from(self.verify_from(Offset::MAX, replay_from));
        self.expect_log_end(&mut scan);
        if replay_from < first_offset {
            return Ok(None);
        }
        loop {
            match scan.next().map_err(io(&path))? {
                ScanItem::Batch { header, position, size } => {
                    let marker = scan.marker(&header, position, size).map_err(io(&path))?;
                    walk.apply_batch(&header, marker, replay_from, self.now_ms);
                }
                ScanItem::Invalid { .. } => return Ok(None),
                ScanItem::End => break,
            }
        }
        walk.end = scan.expected_offset();
        // If all records were deleted, the last epoch legitimately starts at the log end offset.
        let limit = walk.end + i64::from(self.checkpointed.log_start_offset == walk.end);
        let stale = walk.epochs.entries().last().is_some_and(|entry| entry.start_offset >= limit);
        Ok((walk.end >= self.durable_offset && !walk.epoch_conflict && !stale).then_some(walk))
    }

    /// Returns the offset from which a scan verifies CRCs, which is at most `from`. A replica also verifies the batches
    /// from `replay_from` on, because a corrupt producer ID or sequence number would let a producer write a duplicate.
    fn verify_from(&self, from: Offset, replay_from: Offset) -> Offset {
        if self.options.replica.is_some() { from.min(replay_from) } else { from }
    }

    /// Enables the checks that apply only to a scan of the last segment.
    fn expect_log_end(&self, scan: &mut Scan) {
        scan.set_previous_end(self.durable_offset);
        if self.options.replica.is_some() {
            scan.reject_final_gap(self.durable_offset);
        }
    }

    /// Returns the position and last offset from the final entry of a segment's `.index` file, or `None` if there is no
    /// usable entry.
    fn last_index_entry(&self, segment_file: SegmentFile) -> Result<Option<(u64, Offset)>, OpenError> {
        let path = self.shared.dir.join(crate::names::offset_index(segment_file.base_offset));
        let file = match self.disk().open(&path, OpenMode::Read) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(OpenError::Io { path, error }),
        };
        let len = file.len().map_err(OpenError::io(&path))?;
        if len < 8 || len % 8 != 0 {
            return Ok(None);
        }
        let mut entry = [0; 8];
        read_exact_at(&*file, &mut entry, len - 8).map_err(OpenError::io(&path))?;
        let (position, last_offset) = Indexes::decode_entry(segment_file.base_offset, entry);
        Ok((position < segment_file.len).then_some((position, last_offset)))
    }

    /// Scans every segment that may be torn or is needed to rebuild the producer state or leader epochs. Verifies the
    /// CRCs of the batches that may be torn.
    fn walk_all(
        &mut self,
        ranges_known: bool,
        snapshot: Option<&(Offset, ProducerStates)>,
        epochs: Option<&EpochCache>,
    ) -> Result<Walk, OpenError> {
        let last = self.listing.segments.len() - 1;
        let from_snapshot = snapshot.map_or(0, |(offset, _)| self.listing.floor(*offset));
        let (dirty, verify_from) = match self.last_shutdown {
            _ if !ranges_known => (0, Offset(0)),
            // A segment that ends exactly at the recovery point may have been rolled before its last leader epochs were
            // checkpointed, so it is scanned too.
            LastShutdown::Unclean => {
                (self.listing.floor(self.checkpointed.recovery_point - 1), self.checkpointed.recovery_point)
            }
            LastShutdown::Clean => (last, self.listing.segments[last].base_offset),
        };
        let first = dirty.min(from_snapshot).min(if epochs.is_some() { last } else { 0 });
        let mut walk = self.walk(first, None, verify_from, snapshot, epochs.cloned().unwrap_or_default())?;
        // The CRC does not cover a batch's length. If the scan stumbles after a batch whose CRC it has skipped, the
        // length of that batch may be the cause, and the position of the invalid data would be wrong.
        let follows_unverified = walk.torn.is_some() && walk.end <= verify_from;
        let has_stumbled = follows_unverified || !walk.corrupt_ranges.is_empty() || !walk.trimmed.is_empty();
        let verify_from = if has_stumbled && self.options.replica.is_some() {
            walk = self.walk(first, None, Offset(0), snapshot, epochs.cloned().unwrap_or_default())?;
            Offset(0)
        } else {
            verify_from
        };
        if walk.epoch_conflict {
            walk = self.walk(0, None, verify_from, snapshot, EpochCache::default())?;
        }
        // The scan cannot see leader epochs that start in a corrupt or missing range. They are copied from the leader
        // epoch checkpoint, because repairing the range from another replica accepts only batches whose epoch is known.
        let contains =
            |range: &CorruptRange, offset| (range.from_offset..range.to_offset.min(walk.end)).contains(&offset);
        for entry in epochs.iter().flat_map(|checkpointed| checkpointed.entries()) {
            if self.corrupt_ranges.iter().chain(&walk.corrupt_ranges).any(|range| contains(range, entry.start_offset)) {
                walk.epochs.insert(*entry);
            }
        }
        Ok(walk)
    }

    fn new_walk(&self, first: usize, snapshot: Option<&(Offset, ProducerStates)>, epochs: EpochCache) -> Walk {
        let fresh = || ProducerStates::new(self.options.producer_id_expiration_ms);
        Walk {
            first,
            indexes: Vec::new(),
            producers: snapshot.map_or_else(fresh, |(_, producers)| producers.clone()),
            aborted: Vec::new(),
            epochs,
            end: self.listing.segments[first].base_offset,
            appendable: true,
            corrupt_ranges: Vec::new(),
            torn: None,
            trimmed: Vec::new(),
            epoch_conflict: false,
        }
    }

    /// Scans the log from the start of the segment at index `first`, or from `resume_point` in that segment.
    fn walk(
        &mut self,
        first: usize,
        mut resume_point: Option<ResumePoint>,
        verify_from: Offset,
        snapshot: Option<&(Offset, ProducerStates)>,
        mut epochs: EpochCache,
    ) -> Result<Walk, OpenError> {
        epochs.truncate_end(resume_point.as_ref().map_or(self.listing.segments[first].base_offset, |at| at.offset));
        let mut walk = self.new_walk(first, snapshot, epochs);
        let replay_from = snapshot.map_or(Offset(0), |(offset, _)| *offset);
        let verify_from = self.verify_from(verify_from, replay_from);
        let mut leader_epoch = LeaderEpoch::UNKNOWN;
        for at in first..self.listing.segments.len() {
            let segment_file = self.listing.segments[at];
            let next_base = self.listing.segments.get(at + 1).map(|next| next.base_offset);
            let (file, path) = self.open(segment_file)?;
            let upper = next_base.unwrap_or(Offset::MAX);
            let mut scan =
                Scan::new(file, segment_file.len, segment_file.base_offset, upper, verify_from, &self.corrupt_ranges);
            scan.check_epochs(leader_epoch);
            scan.verify_transactions();
            match self.epoch_limit {
                Some(limit) => scan.set_max_epoch(limit),
                None => scan.check_epochs_from(self.durable_offset),
            }
            if next_base.is_none() {
                self.expect_log_end(&mut scan);
            }
            let (position, offset, indexes) = match resume_point.take() {
                Some(point) => (point.position, point.offset, point.indexes),
                None => (0, segment_file.base_offset, Indexes::new(segment_file.base_offset)),
            };
            scan.seek(position, offset);
            self.walk_segment(at, next_base, &mut scan, indexes, replay_from, &mut walk)
                .map_err(OpenError::io(&path))?;
            self.report.scanned_bytes += segment_file.len - position;
            leader_epoch = scan.leader_epoch();
            if walk.torn.is_some() {
                break;
            }
        }
        Ok(walk)
    }

    fn walk_segment(
        &self,
        at: usize,
        next_base: Option<Offset>,
        scan: &mut Scan,
        mut indexes: Indexes,
        replay_from: Offset,
        walk: &mut Walk,
    ) -> io::Result<()> {
        let segment_file = self.listing.segments[at];
        walk.appendable = true;
        loop {
            match scan.next()? {
                ScanItem::Batch { header, position, size } => {
                    indexes.add(&header, position, size, self.options.index_interval_bytes);
                    walk.apply_batch(&header, scan.marker(&header, position, size)?, replay_from, self.now_ms);
                }
                // A failed append left these bytes after the last batch of a closed segment. No offsets are missing.
                ScanItem::Invalid { position, offset } if next_base.is_some_and(|next| offset >= next) => {
                    walk.trimmed.push((at, position));
                    self.finish_segment(at, next_base, offset, walk);
                    break;
                }
                ScanItem::Invalid { position, offset } if offset >= self.durable_offset => {
                    let next = scan.resync()?;
                    let untorn = self.find_untorn_range(scan, segment_file, (position, offset), next)?;
                    if let Some(range) = untorn.filter(|_| self.is_only_copy()) {
                        walk.corrupt_ranges.push(range);
                        scan.seek(range.to_position, range.to_offset);
                        continue;
                    }
                    walk.torn = Some(TornTail {
                        segment: at,
                        position,
                        has_valid_batches: next.is_some(),
                        is_corrupt: untorn.is_some(),
                    });
                    walk.end = offset;
                    break;
                }
                ScanItem::Invalid { position, offset } => {
                    let next = scan.resync()?;
                    let (to_position, to_offset) =
                        next.unwrap_or((segment_file.len, next_base.unwrap_or(self.durable_offset)));
                    walk.corrupt_ranges.push(CorruptRange {
                        segment: segment_file.base_offset,
                        from_position: position,
                        to_position,
                        from_offset: offset,
                        to_offset,
                    });
                    if next.is_none() {
                        scan.seek(segment_file.len, to_offset);
                    }
                }
                ScanItem::End => {
                    self.finish_segment(at, next_base, scan.expected_offset(), walk);
                    break;
                }
            }
        }
        indexes.seal();
        walk.indexes.push(indexes);
        Ok(())
    }

    /// Returns the corrupt or missing ranges that extend to the end of a segment file.
    fn ranges_at_end<'a>(
        &'a self,
        segment_file: SegmentFile,
        walk: &'a Walk,
    ) -> impl Iterator<Item = &'a CorruptRange> {
        let at_end = move |range: &&CorruptRange| {
            range.segment == segment_file.base_offset && range.to_position >= segment_file.len
        };
        self.corrupt_ranges.iter().chain(&walk.corrupt_ranges).filter(at_end)
    }

    /// Updates the recovery state `walk` after a segment has been scanned, and detects an offset gap before the next
    /// segment. `expected` is the offset after the segment's last batch.
    fn finish_segment(&self, at: usize, next_base: Option<Offset>, expected: Offset, walk: &mut Walk) {
        let segment_file = self.listing.segments[at];
        let lost = self.ranges_at_end(segment_file, walk).map(|range| range.to_offset).max();
        walk.end = lost.unwrap_or(expected).max(expected);
        walk.appendable = lost.is_none();
        let Some(next_base) = next_base else { return };
        // In the part of the log that is not known to be flushed, an offset gap between segments means that a crash
        // lost records. Only compaction or advancing the log start offset creates a legitimate gap.
        if walk.end < next_base && walk.end >= self.durable_offset && next_base > self.checkpointed.log_start_offset {
            walk.torn =
                Some(TornTail { segment: at, position: segment_file.len, has_valid_batches: false, is_corrupt: false });
        } else {
            walk.end = next_base;
        }
    }
}

impl Walk {
    fn apply_batch(&mut self, header: &BatchHeader, marker: Option<Marker>, replay_from: Offset, now_ms: i64) {
        if header.base_offset >= replay_from {
            self.aborted.extend(self.producers.update(header, marker, now_ms));
        }
        let epoch = header.partition_leader_epoch;
        self.epoch_conflict |= epoch >= 0 && epoch < self.epochs.latest();
        self.epochs.assign(epoch, header.base_offset);
    }
}
