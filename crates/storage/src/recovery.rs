//! Log recovery: validates the files in a partition directory and brings them to a consistent state.
//!
//! The *durable offset* is the larger of the recovery point and the offset of the latest producer snapshot, which is
//! written only after all earlier records are durable. An invalid batch below the durable offset is corruption: it
//! stays in place, is recorded, and is never served. An invalid batch at or above it is a torn tail, and the log is
//! truncated there. If the tail contains valid batches, it is saved to separate files first. An interrupted recovery
//! can safely be repeated.
//!
//! The replay of the journal raises the durable offset of a log's only copy with a [`Hint`]. A replica that ends below
//! that offset is marked as suspect instead, because a gap in its log would block its followers if it had to lead.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_env::fs::{Disk, File, OpenMode, read_file};
use chronik_protocol::types::{LeaderEpoch, Offset, TopicId};
use tracing::warn;

use crate::checkpoint::CheckpointError;
use crate::corruption::{self, CorruptRange, StoredRanges};
use crate::epochs::EpochCache;
use crate::error::OpenError;
use crate::hints::Hint;
use crate::listing::{Listing, SegmentFile};
use crate::lost_files;
use crate::names;
use crate::options::{CheckpointedOffsets, LastShutdown, LogOptions};
use crate::partition_metadata;
use crate::producer_snapshot;
use crate::producers::ProducerStates;
use crate::recovery_flush;
use crate::replace;
use crate::resume::ResumePoint;
use crate::scan::{Scan, ScanItem};
use crate::segment::Segment;
use crate::shared::Shared;
use crate::sync::remove_if_exists;
use crate::torn_tail;
use crate::transaction_log::RecoveredAborts;
use crate::walk::Walk;

/// A report of the problems found and the changes made while opening a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The number of log bytes that were scanned.
    pub scanned_bytes: u64,
    /// The number of bytes truncated from the end of the log, including bytes that were saved to `saved_files`.
    pub truncated_bytes: u64,
    /// The offset at which the log was truncated, or `None` if it had no torn tail.
    pub truncated_at: Option<Offset>,
    /// The files that preserve the truncated data. They are written only if valid batches followed the first invalid
    /// one.
    pub saved_files: Vec<PathBuf>,
    /// All corrupt or missing ranges of the log, including previously known ones.
    pub corrupt_ranges: Vec<CorruptRange>,
    /// The number of corrupt ranges that this recovery discovered.
    pub new_corrupt_ranges: usize,
    /// Whether the first segments of the log were lost, so that the log now starts after them. A replica of a
    /// replicated partition reports such a loss as a missing range instead.
    pub lost_start: bool,
    /// The recent offsets whose records the only copy of a log has lost. Consumers skip them, unless they are also in
    /// `corrupt_ranges`.
    pub lost_offsets: Vec<Range<Offset>>,
    /// The offsets that the only copy of a log skips because a lost part of the journal may have contained them.
    pub hidden_offsets: Option<Range<Offset>>,
}

/// The state of a log after recovery.
pub(crate) struct RecoveredLog {
    pub segments: Vec<Arc<Segment>>,
    /// Whether the last segment accepts appends. If not, the next append creates a new segment.
    pub appendable: bool,
    pub log_start: Offset,
    pub end: Offset,
    pub producers: ProducerStates,
    pub aborts: RecoveredAborts,
    pub epochs: EpochCache,
    pub corrupt_ranges: Vec<CorruptRange>,
    /// The offsets of the producer snapshots on disk, in ascending order.
    pub snapshots: Vec<Offset>,
    /// Whether the partition directory and its `partition.metadata` file exist.
    pub dir_exists: bool,
    pub is_suspect: bool,
}

pub(crate) struct Recoverer<'a> {
    pub shared: &'a Shared,
    pub topic_id: TopicId,
    pub options: &'a LogOptions,
    pub checkpointed: CheckpointedOffsets,
    pub last_shutdown: LastShutdown,
    pub now_ms: i64,
    pub listing: Listing,
    pub corrupt_ranges: Vec<CorruptRange>,
    /// The offset below which the log is known to have been durable.
    pub durable_offset: Offset,
    /// If set, a batch is invalid if its leader epoch is above this value or below that of an earlier batch.
    pub epoch_limit: Option<LeaderEpoch>,
    pub aborts: RecoveredAborts,
    /// The point below which the log need not be scanned.
    pub resume_point: Option<ResumePoint>,
    pub report: RecoveryReport,
}

/// Recovers the log in `shared.dir`.
pub(crate) fn recover(
    shared: &Shared,
    topic_id: TopicId,
    options: &LogOptions,
    checkpointed: CheckpointedOffsets,
    last_shutdown: LastShutdown,
    now_ms: i64,
) -> Result<(RecoveredLog, RecoveryReport), OpenError> {
    let sanitize =
        |offset: Offset| if (Offset(0)..=Listing::MAX_OFFSET).contains(&offset) { offset } else { Offset(0) };
    let mut checkpointed = CheckpointedOffsets {
        log_start_offset: sanitize(checkpointed.log_start_offset),
        recovery_point: sanitize(checkpointed.recovery_point),
    };
    let mut listing = Listing::read(shared)?;
    let dir_exists = match &listing {
        Some(listing) => check_topic_id(shared, topic_id, options, listing)?,
        None => false,
    };
    if let Some(listing) = listing.as_ref().filter(|listing| listing.segments.is_empty()) {
        checkpointed.recovery_point = checkpointed.recovery_point.max(listing.hinted_offset());
    }
    if let Some(replica) = options.replica {
        let start = sanitize(replica.log_start_offset);
        lost_files::prepare_replica(shared, topic_id, start, &mut checkpointed, &mut listing)
            .map_err(OpenError::io(&shared.dir))?;
    }
    let Some(listing) = listing.filter(|listing| !listing.segments.is_empty()) else {
        return Ok(empty_log(options, checkpointed, dir_exists));
    };
    let mut recoverer = Recoverer {
        shared,
        topic_id,
        options,
        checkpointed,
        last_shutdown,
        now_ms,
        listing,
        corrupt_ranges: Vec::new(),
        durable_offset: Offset(0),
        epoch_limit: None,
        aborts: RecoveredAborts::default(),
        resume_point: None,
        report: RecoveryReport::default(),
    };
    if let Some(opened) = recoverer.run()? {
        return Ok((opened, recoverer.report));
    }
    // These options keep the second pass from replacing anything, so there is no third one.
    let options = LogOptions { is_acknowledged_durably: false, ..options.clone() };
    let (opened, report) = recover(shared, topic_id, &options, checkpointed, LastShutdown::Unclean, now_ms)?;
    Ok((opened, RecoveryReport { corrupt_ranges: report.corrupt_ranges, ..recoverer.report }))
}

/// Verifies that the directory belongs to `topic_id`, and rewrites `partition.metadata` if it is missing or corrupt.
/// Returns `false` only if the directory has neither a valid `partition.metadata` nor any segments.
fn check_topic_id(
    shared: &Shared,
    topic_id: TopicId,
    options: &LogOptions,
    listing: &Listing,
) -> Result<bool, OpenError> {
    let disk = shared.files.disk();
    let dir = &shared.dir;
    let found = match partition_metadata::read(disk, dir) {
        Err(error @ OpenError::Io { .. }) => return Err(error),
        read => read.ok().flatten(),
    };
    if found == Some(topic_id) || found.is_none() && listing.segments.is_empty() {
        return Ok(found.is_some());
    }
    match (found, EpochCache::read(disk, dir, topic_id)) {
        (_, Err(CheckpointError::Io { file: path, error })) => return Err(OpenError::Io { path, error }),
        // The checksum of the leader epoch checkpoint covers the topic ID.
        (_, Ok(Some(_))) => {}
        (Some(found), _) => return Err(OpenError::TopicIdMismatch { dir: dir.clone(), found, expected: topic_id }),
        // The only copy of a partition is used even if nothing identifies its topic. A replica is not, because the
        // records of a deleted topic with the same name can have the same offsets and epochs as the leader's.
        (None, Ok(None)) if options.replica.is_none() => {}
        (None, _) => {
            let reason = "the file is missing or corrupt, and no other file identifies the directory's topic";
            return Err(OpenError::Invalid { file: dir.join(partition_metadata::FILE_NAME), reason });
        }
    }
    partition_metadata::write(disk, dir, topic_id).map_err(OpenError::io(dir))?;
    warn!(dir = %dir.display(), "rewrote partition.metadata, because the file was missing or corrupt");
    Ok(true)
}

/// Returns the state of a log without segments. Any records below the recovery point are reported as lost, and their
/// offsets are not reused.
fn empty_log(
    options: &LogOptions,
    checkpointed: CheckpointedOffsets,
    dir_exists: bool,
) -> (RecoveredLog, RecoveryReport) {
    let CheckpointedOffsets { log_start_offset, recovery_point } = checkpointed;
    let end = recovery_point.max(log_start_offset);
    let lost = CorruptRange {
        segment: log_start_offset,
        from_position: 0,
        to_position: 0,
        from_offset: log_start_offset,
        to_offset: end,
    };
    let corrupt_ranges = if log_start_offset < end { vec![lost] } else { Vec::new() };
    let opened = RecoveredLog {
        segments: Vec::new(),
        appendable: false,
        log_start: end,
        end,
        producers: ProducerStates::new(options.producer_id_expiration_ms),
        aborts: RecoveredAborts::default(),
        epochs: EpochCache::default(),
        corrupt_ranges: Vec::new(),
        snapshots: Vec::new(),
        dir_exists,
        is_suspect: false,
    };
    (
        opened,
        RecoveryReport {
            new_corrupt_ranges: corrupt_ranges.len(),
            lost_start: !corrupt_ranges.is_empty(),
            corrupt_ranges,
            ..RecoveryReport::default()
        },
    )
}

impl Recoverer<'_> {
    pub fn disk(&self) -> &dyn Disk {
        self.shared.files.disk()
    }

    /// Returns the offset below which the segment files are known to have been flushed.
    pub fn flushed_offset(&self) -> Offset {
        // The file name alone proves that the log is durable below the snapshot's offset, even if the contents are
        // corrupt, because a producer snapshot is renamed into place only after the log is flushed.
        self.checkpointed.recovery_point.max(self.listing.snapshots.last().copied().unwrap_or(Offset(0)))
    }

    /// Returns `None` if lost records were replaced with empty batches, after which recovery must start again.
    fn run(&mut self) -> Result<Option<RecoveredLog>, OpenError> {
        let recorded = match self
            .listing
            .has_corrupt_ranges
            .then(|| corruption::read(self.disk(), &self.shared.dir))
            .transpose()?
        {
            None => Some(Vec::new()),
            Some(StoredRanges::Ranges(ranges)) => Some(ranges),
            Some(StoredRanges::Unreadable) => None,
        };
        let ranges_known = recorded.is_some();
        self.corrupt_ranges =
            recorded.iter().flatten().filter(|range| self.listing.contains_range(range)).copied().collect();
        let hinted_offset = if self.is_only_copy() { self.listing.hinted_offset() } else { Offset(0) };
        self.durable_offset = self.flushed_offset().max(hinted_offset);
        self.discard_partial_repairs()?;
        match self.options.replica {
            Some(replica) => self.find_lost_records(replica)?,
            None => self.handle_lost_segments()?,
        }
        let epochs = self.read_epochs()?;
        let snapshot = self.read_snapshot(epochs.as_ref())?;
        let (mut walk, mut full_walk) = self.walk_log(ranges_known, snapshot.as_ref(), epochs.as_ref())?;
        if let Some(epochs) = &epochs
            && self.repair_epoch(epochs, &walk.epochs)?
        {
            (walk, full_walk) = self.walk_log(ranges_known, snapshot.as_ref(), Some(epochs))?;
        }
        // The followers of a leader with wrong epochs would truncate their logs. A replica therefore treats the batches
        // whose epochs cannot be repaired as invalid.
        let checkpointed_epoch = epochs.as_ref().map_or(LeaderEpoch::UNKNOWN, EpochCache::latest);
        let epoch_limit = self.options.max_leader_epoch.max(checkpointed_epoch);
        if self.options.replica.is_some() && (walk.epoch_conflict || walk.epochs.latest() > epoch_limit) {
            self.epoch_limit = Some(epoch_limit);
            (walk, full_walk) = self.walk_log(ranges_known, snapshot.as_ref(), None)?;
        }
        walk.producers.expire(self.now_ms);
        for &(at, len) in &walk.trimmed {
            self.listing.segments[at].len = len;
        }
        self.mark_if_suspect(&walk).map_err(OpenError::io(&self.shared.dir))?;
        if let Some(torn) = walk.torn {
            torn_tail::truncate(self, torn, walk.end)?;
        }
        let log_start = self.checkpointed.log_start_offset.max(self.listing.segments[0].base_offset);
        self.finalize_end_offset(&mut walk, log_start);
        walk.epochs.truncate_start(log_start);
        if walk.torn.is_some() {
            self.corrupt_ranges.retain(|range| self.listing.contains_range(range) && range.from_offset < walk.end);
        }
        self.report.new_corrupt_ranges += walk.corrupt_ranges.len();
        self.corrupt_ranges.append(&mut walk.corrupt_ranges);
        self.corrupt_ranges.sort_unstable();
        self.merge_missing_ranges();
        self.clip_corrupt_ranges(walk.end);
        walk.producers.skip_ranges(&self.corrupt_ranges, self.aborts.snapshot_offset, walk.end);
        self.report.corrupt_ranges = self.corrupt_ranges.clone();
        if recorded.as_ref() != Some(&self.corrupt_ranges) {
            let dir = &self.shared.dir;
            corruption::write(self.disk(), dir, &self.corrupt_ranges).map_err(OpenError::io(dir))?;
        }
        recovery_flush::make_durable(self, &walk, full_walk, epochs.as_ref())?;
        let dir = &self.shared.dir;
        let has_skipped = self.is_only_copy() && self.skip_lost_records(&walk).map_err(OpenError::io(dir))?;
        self.remove_used_hints().map_err(OpenError::io(dir))?;
        Ok((!has_skipped).then(|| self.build_log(walk, log_start)))
    }

    /// Records any sign of recently lost records, before recovery removes it.
    fn mark_if_suspect(&mut self, walk: &Walk) -> io::Result<()> {
        let flushed = self.flushed_offset();
        let is_suspect = self.listing.hidden_offsets().is_some()
            || walk.torn.is_some_and(|torn| torn.is_corrupt)
            || walk.end.max(flushed) < self.listing.hinted_offset()
            || walk.corrupt_ranges.iter().any(|range| range.from_offset >= flushed);
        if is_suspect && self.options.is_acknowledged_durably && !self.listing.hints.contains(&Hint::SUSPECT) {
            Hint::SUSPECT.write(self.disk(), &self.shared.dir)?;
            self.disk().sync_dir(&self.shared.dir)?;
            self.listing.hints.push(Hint::SUSPECT);
        }
        Ok(())
    }

    /// A crash may undo the removal. That is harmless, because a truncation flushes the directory first.
    fn remove_used_hints(&self) -> io::Result<()> {
        let mut used = self.listing.hints.iter().filter(|hint| **hint != Hint::SUSPECT);
        used.try_for_each(|hint| hint.remove(self.disk(), &self.shared.dir))
    }

    /// Merges the sorted ranges that are missing from the end of the same segment file. A repair appends to that file,
    /// after which the position of a second range would lie within the repaired records.
    fn merge_missing_ranges(&mut self) {
        self.corrupt_ranges.dedup_by(|next, previous| {
            let is_same_end = next.segment == previous.segment
                && next.is_missing()
                && previous.is_missing()
                && next.from_position == previous.from_position;
            if is_same_end {
                previous.to_offset = previous.to_offset.max(next.to_offset);
            }
            is_same_end
        });
    }

    /// Limits the corrupt ranges to offsets below `end`, so that they do not hide batches appended later.
    fn clip_corrupt_ranges(&mut self, end: Offset) {
        self.corrupt_ranges.retain(|range| range.from_offset < end);
        self.corrupt_ranges.iter_mut().for_each(|range| range.to_offset = range.to_offset.min(end));
    }

    /// Raises the log end offset to at least the durable offset and the log start offset, so that offsets are never
    /// reused. Durable offsets beyond the last batch are recorded as missing.
    fn finalize_end_offset(&mut self, walk: &mut Walk, log_start: Offset) {
        let last = self.listing.segments[self.listing.segments.len() - 1];
        let lost_from = walk.end.max(log_start);
        if lost_from < self.durable_offset {
            walk.corrupt_ranges.push(CorruptRange {
                segment: last.base_offset,
                from_position: last.len,
                to_position: last.len,
                from_offset: lost_from,
                to_offset: self.durable_offset,
            });
        }
        if log_start > walk.end {
            // The batches up to the log start offset were never read, so the sequence numbers may be outdated.
            walk.producers = ProducerStates::new(self.options.producer_id_expiration_ms);
        }
        let end = walk.end.max(self.durable_offset).max(log_start);
        walk.appendable &= end == walk.end;
        walk.end = end;
    }

    /// Ignores batches that an interrupted repair had copied from another replica and appended to a segment, because
    /// they may not be durable. The next repair fetches them again and overwrites them.
    fn discard_partial_repairs(&mut self) -> Result<(), OpenError> {
        for range in std::mem::take(&mut self.corrupt_ranges) {
            let at = self.listing.floor(range.segment);
            let segment_file = self.listing.segments[at];
            let mut range_is_valid = true;
            if range.is_missing() && range.from_position < segment_file.len {
                let (file, path) = self.open(segment_file)?;
                let mut scan =
                    Scan::new(file, segment_file.len, segment_file.base_offset, Offset::MAX, Offset::MIN, &[]);
                scan.seek(range.from_position, segment_file.base_offset);
                while let ScanItem::Batch { header, .. } = scan.next().map_err(OpenError::io(&path))? {
                    // An interrupted repair appends only batches whose offsets are within the missing `range`. A batch
                    // with other offsets means that `range` is wrong. In that case `range` is discarded and the batches
                    // are kept.
                    range_is_valid &= range.from_offset <= header.base_offset && header.last_offset() < range.to_offset;
                }
                if range_is_valid {
                    self.listing.segments[at].len = range.from_position;
                }
            }
            self.corrupt_ranges.extend(Some(range).filter(|_| range_is_valid));
        }
        Ok(())
    }

    /// Returns whether the segment at index `at` contains records at or after `offset`.
    ///
    /// Recovery calls this when it finds an index file with base offset `offset` but no matching `.log` file. If the
    /// preceding segment covers that offset, no segment was lost.
    fn extends_past(&self, at: usize, offset: Offset) -> Result<bool, OpenError> {
        let segment_file = self.listing.segments[at];
        let path = self.shared.dir.join(names::log(segment_file.base_offset));
        Ok(replace::scan_end_offset(self.shared, &path, segment_file).map_err(OpenError::io(&path))? > offset)
    }

    /// Creates an empty file for each lost segment, so that its records can be restored from another replica. If no
    /// earlier segment exists and the log is the only copy, it starts after the lost segment instead.
    pub fn handle_lost_segments(&mut self) -> Result<(), OpenError> {
        let lost = std::mem::take(&mut self.listing.lost);
        let known_count = self.corrupt_ranges.len();
        for &base_offset in lost.iter().rev() {
            let at = self.listing.segments.partition_point(|file| file.base_offset < base_offset);
            let end = self.listing.segments.get(at).map_or(self.durable_offset, |next| next.base_offset);
            if at == 0 && self.options.replica.is_none() {
                self.report.lost_start |= base_offset >= self.checkpointed.log_start_offset;
            } else if base_offset.max(self.checkpointed.log_start_offset) < end
                && (at == 0 || !self.extends_past(at - 1, base_offset)?)
            {
                self.listing.segments.insert(at, SegmentFile { base_offset, len: 0 });
                self.corrupt_ranges.push(CorruptRange {
                    segment: base_offset,
                    from_position: 0,
                    to_position: 0,
                    from_offset: base_offset,
                    to_offset: end,
                });
            }
        }
        let disk = self.disk();
        let dir = &self.shared.dir;
        let missing: Vec<_> = self.corrupt_ranges[known_count..].iter().map(CorruptRange::file_name).collect();
        // A lost segment is handled in three steps: record its offsets as missing, create an empty segment file, and
        // delete its leftover index files. In any other order, a crash could leave an empty file that looks like a
        // fully compacted segment, or no evidence of the loss.
        if !missing.is_empty() {
            corruption::write(disk, dir, &self.corrupt_ranges).map_err(OpenError::io(dir))?;
        }
        for name in &missing {
            let path = dir.join(name);
            disk.open(&path, OpenMode::CreateNew).map_err(OpenError::io(&path))?;
        }
        if !missing.is_empty() {
            disk.sync_dir(dir).map_err(OpenError::io(dir))?;
        }
        for name in lost.iter().flat_map(|base_offset| names::indexes(*base_offset)) {
            let path = dir.join(name);
            remove_if_exists(disk, &path).map_err(OpenError::io(&path))?;
        }
        self.report.new_corrupt_ranges = missing.len();
        Ok(())
    }

    fn build_log(&mut self, mut walk: Walk, log_start: Offset) -> RecoveredLog {
        let segments: Vec<_> =
            self.listing.segments.iter().map(|file| Segment::new(file.base_offset, file.len, self.now_ms)).collect();
        for (segment, indexes) in segments[walk.first..].iter().zip(walk.indexes.drain(..)) {
            segment.cache_indexes(self.shared, Arc::new(indexes), segment.size());
        }
        let mut files = std::mem::take(&mut self.listing.transaction_indexes);
        // The truncation of a torn tail may have deleted the last segments.
        files.retain(|base_offset| segments.last().is_some_and(|last| *base_offset <= last.base_offset));
        RecoveredLog {
            segments,
            appendable: walk.appendable,
            log_start,
            end: walk.end,
            producers: walk.producers,
            aborts: RecoveredAborts { files, replayed: walk.aborted, ..std::mem::take(&mut self.aborts) },
            epochs: walk.epochs,
            corrupt_ranges: std::mem::take(&mut self.corrupt_ranges),
            snapshots: std::mem::take(&mut self.listing.snapshots),
            dir_exists: true,
            is_suspect: self.listing.hints.contains(&Hint::SUSPECT),
        }
    }

    /// Reads the leader epoch checkpoint. Returns `None` if it is missing or corrupt, in which case it is rebuilt
    /// from the log.
    fn read_epochs(&self) -> Result<Option<EpochCache>, OpenError> {
        match EpochCache::read(self.disk(), &self.shared.dir, self.topic_id) {
            Err(CheckpointError::Io { file: path, error }) => Err(OpenError::Io { path, error }),
            read => Ok(read.ok().flatten()),
        }
    }

    /// Returns the offset and contents of the latest valid producer snapshot. A snapshot below the first segment is
    /// ignored, because the batches that followed it were deleted and its sequence numbers may be outdated.
    ///
    /// Also adopts the snapshot's resume point if it agrees with the leader epoch checkpoint `epochs` and the segments.
    fn read_snapshot(&mut self, epochs: Option<&EpochCache>) -> Result<Option<(Offset, ProducerStates)>, OpenError> {
        let first = self.listing.segments.first().map_or(Offset(0), |first| first.base_offset);
        for &offset in self.listing.snapshots.iter().rev().filter(|offset| **offset >= first) {
            let path = self.shared.dir.join(names::snapshot(offset));
            let bytes = read_file(self.disk(), &path, Listing::MAX_SNAPSHOT_BYTES).map_err(OpenError::io(&path))?;
            if let Some(snapshot) =
                bytes.and_then(|bytes| producer_snapshot::decode(&bytes, self.options.producer_id_expiration_ms))
            {
                (self.aborts.snapshot_offset, self.aborts.checksum) = (offset, snapshot.aborted_checksum);
                if let Some((point, epochs)) = snapshot.resume_point.filter(|point| point.offset == offset).zip(epochs)
                {
                    self.resume_point = self.check_resume_point(point, epochs)?;
                }
                return Ok(Some((offset, snapshot.producers)));
            }
        }
        Ok(None)
    }

    pub fn open(&self, segment_file: SegmentFile) -> Result<(Arc<dyn File>, PathBuf), OpenError> {
        let path = self.shared.dir.join(names::log(segment_file.base_offset));
        let file = self.disk().open(&path, OpenMode::ReadWrite).map_err(OpenError::io(&path))?;
        Ok((file, path))
    }
}
