//! The write side of a partition's log: opening, appending, rolling segments, flushing and closing.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_env::fs::{OpenMode, is_resource_exhausted};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::marker::Marker;
use chronik_protocol::types::{LeaderEpoch, Offset, TopicId};

use crate::corruption::CorruptRange;
use crate::deletion::PendingDeletion;
use crate::epochs::{self, EpochCache};
use crate::error::{AppendError, ChangeError, OpenError};
use crate::files::FileCache;
use crate::index::Indexes;
use crate::journal::JournaledBatches;
use crate::names;
use crate::options::{CheckpointedOffsets, LastShutdown, LogOptions};
use crate::partition_metadata;
use crate::producer_snapshot;
use crate::producers::{Eviction, ProducerAccount, ProducerStates};
use crate::reader::LogReader;
use crate::recovery::{RecoveryReport, recover};
use crate::resume::ResumePoint;
use crate::segment::Segment;
use crate::shared::Shared;
use crate::summary::{self, Summary};
use crate::sync::{PendingWrites, SyncTicket};

/// The number of most recent producer snapshots to retain.
const RETAINED_SNAPSHOTS: usize = 2;

/// The size in bytes up to which the active segment needs no index files or producer snapshot on close. Opening the log
/// scans its batch headers instead.
const SMALL_SEGMENT_BYTES: u64 = 32 << 10;

/// The log of one partition. It has a single writer and any number of concurrent readers ([`Log::reader`]).
///
/// Invariants:
///
/// - Neither the log start offset nor the synced offset exceeds the log end offset, unless the log has failed.
/// - All records below the synced offset are durable in their segment files.
/// - Leader appends leave no offset gaps.
/// - An offset is reused only after a truncation or reset.
pub struct Log {
    pub(crate) shared: Arc<Shared>,
    pub(crate) options: LogOptions,
    pub(crate) topic_id: TopicId,
    /// Whether the last segment accepts appends. If not, the next append creates a new segment.
    pub(crate) appendable: bool,
    /// The maximum timestamp of the first batch in the active segment, or `None` if it has not been read yet.
    pub(crate) first_timestamp: Option<i64>,
    /// Whether a producer snapshot must be flushed before the next append. This is set when a new segment starts beyond
    /// the end of the previous one. Without the snapshot, crash recovery would mistake the skipped offsets for lost
    /// records.
    gap_needs_sync: bool,
    dir_exists: bool,
    pub(crate) failed: bool,
    /// Whether the log has changed since it was opened or last closed. If not, closing it has no files to write.
    pub(crate) changed: bool,
    /// Whether there has been no append since the last [`Log::trim_memory`].
    idle: bool,
    pub(crate) synced_offset: Offset,
    leader_epoch: LeaderEpoch,
    pub(crate) epochs: EpochCache,
    /// Whether the active segment contains a leader epoch that is not yet in the leader epoch checkpoint.
    has_new_epoch: bool,
    pub(crate) producers: ProducerStates,
    /// The offsets of the producer snapshots that are on disk or scheduled to be written, in ascending order.
    pub(crate) snapshots: Vec<Offset>,
    /// The approximate size of the batches that recovery would scan, because no resume point covers them.
    pub(crate) tail_bytes: u64,
    /// The round in which [`Log::snapshot_if_due`] was last called.
    pub(crate) snapshot_round: Option<u32>,
    pub(crate) unsynced: PendingWrites,
    pub(crate) pending_deletion: Option<PendingDeletion>,
    pub(crate) journaled: Option<Box<JournaledBatches>>,
    pub(crate) is_suspect: bool,
}

/// Compile-time check that an idle log with one segment uses less than 1 KiB, excluding paths and producer state.
const _: () = assert!(size_of::<Log>() + size_of::<Shared>() + size_of::<Segment>() <= 900);

impl Log {
    /// Opens and recovers the log in the partition directory `dir`.
    ///
    /// A missing directory yields an empty log that starts at the larger of the two `checkpointed` offsets. No files
    /// are created until the first append. [`LogOptions::replica`] changes this for a log that has lost records.
    /// `now_ms` is the wall-clock time in milliseconds.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError`] if the directory belongs to another topic ID or its topic cannot be determined, a file
    /// has an unsupported version, or an I/O error occurs. Corrupt records are reported in [`RecoveryReport`] instead.
    pub fn open_in(
        files: &FileCache,
        dir: PathBuf,
        topic_id: TopicId,
        options: LogOptions,
        checkpointed: CheckpointedOffsets,
        last_shutdown: LastShutdown,
        now_ms: i64,
    ) -> Result<(Log, RecoveryReport), OpenError> {
        let shared = Shared::new(files.clone(), dir, options.index_interval_bytes);
        let (opened, recovery) = recover(&shared, topic_id, &options, checkpointed, last_shutdown, now_ms)?;
        shared.segments.store(Arc::new(opened.segments));
        shared.corrupt_ranges.store(Arc::new(opened.corrupt_ranges));
        shared.set_log_start(opened.log_start);
        shared.set_end(opened.end);
        let mut log = Log {
            shared: Arc::new(shared),
            options,
            topic_id,
            appendable: opened.appendable,
            first_timestamp: None,
            gap_needs_sync: false,
            dir_exists: opened.dir_exists,
            failed: false,
            changed: last_shutdown == LastShutdown::Unclean || recovery != RecoveryReport::default(),
            idle: true,
            synced_offset: opened.end,
            leader_epoch: LeaderEpoch::UNKNOWN,
            epochs: opened.epochs,
            has_new_epoch: false,
            producers: opened.producers,
            snapshots: opened.snapshots,
            tail_bytes: recovery.scanned_bytes,
            snapshot_round: None,
            unsynced: PendingWrites::default(),
            pending_deletion: None,
            journaled: None,
            is_suspect: opened.is_suspect,
        };
        log.publish_epochs();
        log.load_transactions(opened.aborts)
            .and_then(|()| log.try_sync_now())
            .map_err(OpenError::io(&log.shared.dir))?;
        log.assert_invariants();
        Ok((log, recovery))
    }

    /// Asserts the order of the log's offsets. Call this after changing one of them.
    pub(crate) fn assert_invariants(&self) {
        let start = self.shared.log_start();
        let synced = self.synced_offset;
        let end = self.shared.end();
        assert!(
            self.failed || (start <= end && synced <= end),
            "the log start offset {start} or the synced offset {synced} exceeds the log end offset {end} in {}",
            self.shared.dir.display()
        );
    }

    /// Returns the log start offset. Unlike [`LogReader::log_start_offset`], it passes detached segments only when
    /// their deletion is complete, so that a crash cannot lower it.
    pub fn log_start_offset(&self) -> Offset {
        self.pending_deletion.as_ref().map_or_else(|| self.shared.log_start(), |pending| pending.log_start)
    }

    /// Returns the log end offset, which is the offset of the next record to be appended.
    pub fn log_end_offset(&self) -> Offset {
        self.shared.end()
    }

    /// Returns the offset below which the segment files are flushed. See also [`Log::durable_offset`].
    pub fn synced_offset(&self) -> Offset {
        self.synced_offset
    }

    /// Returns the total size of all segment files in bytes, excluding indexes.
    pub fn size_bytes(&self) -> u64 {
        self.shared.segments.load().iter().map(|segment| segment.size()).sum()
    }

    /// Returns whether the log has at least one segment file.
    pub fn has_files(&self) -> bool {
        !self.shared.segments.load().is_empty()
    }

    /// Returns whether the log rejects all changes, because a write or fsync failed or the log was taken out of service
    /// for deletion.
    pub fn is_failed(&self) -> bool {
        self.failed
    }

    pub(crate) fn check_not_failed(&self) -> Result<(), ChangeError> {
        if self.failed { Err(ChangeError::Failed) } else { Ok(()) }
    }

    /// Returns the log's configuration.
    pub fn options(&self) -> &LogOptions {
        &self.options
    }

    /// Returns the known corrupt or missing ranges in ascending order.
    pub fn corrupt_ranges(&self) -> Arc<Vec<CorruptRange>> {
        self.shared.corrupt_ranges.load_full()
    }

    /// Replaces the log's configuration. Existing segments are not rewritten.
    pub fn set_options(&mut self, options: LogOptions) {
        self.shared.set_index_interval(options.index_interval_bytes);
        self.producers.expiration_ms = options.producer_id_expiration_ms;
        self.options = options;
    }

    /// Returns the leader epoch of the record at `offset`, or -1 if it is unknown.
    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        self.epochs.at(offset).unwrap_or(LeaderEpoch::UNKNOWN)
    }

    /// Returns the state of the idempotent producers that have written to this log.
    pub fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// Charges the state of a producer to `account`, if the log has any.
    pub fn charge_producer(&mut self, producer_id: i64, account: ProducerAccount) {
        if let Some(state) = self.producers.states.get_mut(&producer_id) {
            state.account = Some(account);
        }
    }

    /// Runs one step of `eviction`, starting at `first_id`. Returns the producer ID at which the next step starts.
    pub fn evict_producers(&mut self, eviction: &mut Eviction<'_>, first_id: i64) -> Option<i64> {
        self.producers.evict(eviction, first_id)
    }

    /// Remembers a rejected batch, so that [`ProducerStates::check`] does not let its producer skip it.
    pub fn record_rejection(&mut self, header: &BatchHeader, now_ms: i64) {
        self.producers.record_rejection(header, now_ms);
    }

    /// Returns a reader that can be used concurrently with the writer.
    pub fn reader(&self) -> LogReader {
        LogReader { shared: self.shared.clone() }
    }

    /// Appends one batch as the leader, using a single vectored write. The batch is not durable until the log is
    /// flushed or the journal is committed.
    ///
    /// `header` must already have its final base offset and leader epoch. `body` is the rest of the batch.
    ///
    /// # Panics
    ///
    /// Panics if the base offset is not the log end offset, the length in the header does not match `body`, or the last
    /// offset delta is negative.
    ///
    /// # Errors
    ///
    /// Returns [`AppendError`] if the batch exceeds `segment.bytes`, has a stale leader epoch, or cannot be written.
    /// After [`AppendError::Io`], the log is marked as failed.
    pub fn append(&mut self, header: &BatchHeader, body: &[u8], now_ms: i64) -> Result<(), AppendError> {
        assert_eq!(header.base_offset, self.shared.end(), "batch base offset must equal the log end offset");
        assert_eq!(
            header.size(),
            Some(HEADER_LEN + body.len()),
            "batch length in the header must match the actual batch size"
        );
        assert!(header.last_offset_delta >= 0, "batch last offset delta must not be negative");
        if self.failed {
            return Err(AppendError::Failed);
        }
        let size = (HEADER_LEN + body.len()) as u64;
        if size > self.options.segment_limit() && size > self.options.oversized_batch_bytes.into() {
            return Err(AppendError::LargerThanSegment { size, segment_bytes: self.options.segment_limit() });
        }
        let epoch = header.partition_leader_epoch;
        let latest = self.epochs.latest();
        if epoch >= 0 && epoch < latest {
            return Err(AppendError::StaleLeaderEpoch { epoch, latest });
        }
        self.write(header, body, size as usize, now_ms)
    }

    /// Appends a batch that has already been validated. `append_bytes` is the size of all batches in this append.
    pub(crate) fn write(
        &mut self,
        header: &BatchHeader,
        body: &[u8],
        append_bytes: usize,
        now_ms: i64,
    ) -> Result<(), AppendError> {
        assert!(header.base_offset >= self.shared.end(), "a batch must not start below the log end offset");
        let location =
            self.write_to_segment(header, body, (HEADER_LEN + body.len()) as u64, now_ms).inspect_err(|e| {
                if let AppendError::ResourceExhausted(error) = e {
                    self.shared.files.close_files_after(error);
                }
            })?;
        self.journal_batch((header, body), location, append_bytes, now_ms);
        self.on_append(header, body, now_ms);
        self.assert_invariants();
        Ok(())
    }

    /// Writes a batch, and returns the base offset of its segment and its position in that file.
    fn write_to_segment(
        &mut self,
        header: &BatchHeader,
        body: &[u8],
        size: u64,
        now_ms: i64,
    ) -> Result<(Offset, u64), AppendError> {
        let segment = self.segment_for(header, size, now_ms).map_err(|error| self.fail_unless_exhausted(error))?;
        let file = match self.unsynced.file(segment.base_offset) {
            Some(file) => file.clone(),
            None => segment.file(&self.shared).map_err(|error| self.fail_unless_exhausted(error))?,
        };
        let position = segment.size();
        match file.write_all_at(&[&header.to_bytes(), body], position) {
            Ok(()) => {}
            // After a write that ran out of space, the log stays usable: readers never see the partly written batch,
            // and truncating it succeeds even on a full disk.
            Err(e) if is_resource_exhausted(&e) && file.set_len(position).is_ok() => {
                return Err(AppendError::ResourceExhausted(e));
            }
            Err(e) => {
                self.failed = true;
                return Err(e.into());
            }
        }
        self.unsynced.add_file(segment.base_offset, &file, &self.shared.files);
        segment.update_indexes(|indexes| indexes.add(header, position, size, self.options.index_interval_bytes));
        if position == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        // The log end offset advances before the segment size, so that readers never see a batch beyond the log end
        // offset.
        self.shared.set_end(header.next_offset());
        segment.publish(position + size);
        self.tail_bytes += size;
        self.shared.files.count_appended(size);
        Ok((segment.base_offset, position))
    }

    fn fail_unless_exhausted(&mut self, error: io::Error) -> AppendError {
        if is_resource_exhausted(&error) {
            // The append can be retried, because the next attempt recreates anything that was only partly created.
            return AppendError::ResourceExhausted(error);
        }
        self.failed = true;
        error.into()
    }

    fn on_append(&mut self, header: &BatchHeader, body: &[u8], now_ms: i64) {
        self.changed = true;
        self.idle = false;
        if let Some(aborted) = self.producers.update(header, Marker::parse(header, body), now_ms) {
            self.add_aborted(aborted);
        }
        if self.epochs.assign(header.partition_leader_epoch, header.base_offset) {
            self.publish_epochs();
            self.has_new_epoch = true;
            // The first epoch is checkpointed immediately, because recovery scans all segments if the checkpoint is
            // missing.
            if self.epochs.entries().len() == 1 {
                self.write_epochs();
            }
        }
    }

    /// Makes the next flush write the leader epoch checkpoint file, if the log has an epoch that the file lacks.
    /// Returns whether a write was scheduled.
    ///
    /// Call this before advancing the recovery point, because repairing corrupt records requires their leader epochs.
    ///
    /// Appends do not wait for this file, because writing it takes three times as long as flushing a record, and a
    /// broker failure starts new epochs on thousands of partitions. After a crash, recovery rebuilds the active
    /// segment's epochs from its batches.
    pub fn checkpoint_epochs(&mut self) -> bool {
        self.has_new_epoch.then(|| self.write_epochs()).is_some()
    }

    pub(crate) fn publish_epochs(&self) {
        self.shared.epochs.store(Arc::new(self.epochs.clone()));
    }

    pub(crate) fn write_epochs(&mut self) {
        self.has_new_epoch = false;
        self.unsynced.schedule_write(self.shared.dir.join(epochs::FILE_NAME), self.epochs.encode(self.topic_id));
    }

    pub(crate) fn last_segment(&self) -> Option<Arc<Segment>> {
        self.shared.segments.load().last().cloned()
    }

    /// Returns the segment to append a batch to, with writable indexes. Rolls a new segment if necessary.
    fn segment_for(&mut self, header: &BatchHeader, size: u64, now_ms: i64) -> io::Result<Arc<Segment>> {
        let mut segment = match self.last_segment().filter(|_| self.appendable) {
            Some(segment) => segment,
            None => self.create_segment(self.shared.end(), now_ms)?,
        };
        segment.make_indexes_writable(&self.shared)?;
        if self.must_roll(&segment, header, size, now_ms)? {
            self.seal()?;
            segment = match offset_overflows(header, self.shared.end()) {
                true => self.roll_across_gap(header.base_offset, now_ms)?,
                false => self.create_segment(self.shared.end(), now_ms)?,
            };
        }
        if self.gap_needs_sync {
            self.sync_now()?;
            self.gap_needs_sync = false;
        }
        Ok(segment)
    }

    /// Estimates, without I/O, whether an append of `size` bytes that ends with the batch `header` starts a segment.
    pub fn starts_segment(&self, header: &BatchHeader, size: u64, now_ms: i64) -> bool {
        let segments = self.shared.segments.load();
        let Some(segment) = segments.last().filter(|_| self.appendable) else { return true };
        let first_timestamp = self.first_timestamp.unwrap_or(header.max_timestamp);
        segment.size() > 0 && self.is_full_or_old(segment, first_timestamp, header, size, now_ms)
    }

    /// Returns whether appending the batch `header` starts a segment. No other append flushes or renames a file.
    pub fn needs_roll(&mut self, header: &BatchHeader, now_ms: i64) -> bool {
        let Some(segment) = self.last_segment().filter(|_| self.appendable && !self.gap_needs_sync) else {
            return true;
        };
        let size = header.size().unwrap_or_default() as u64;
        // An error is left for the append to report.
        let loaded = segment.make_indexes_writable(&self.shared);
        loaded.and_then(|()| self.must_roll(&segment, header, size, now_ms)).unwrap_or(true)
    }

    /// Returns whether Kafka's rules require a new segment for this batch, because of size, age, a full index or
    /// relative offset overflow.
    fn must_roll(&mut self, segment: &Arc<Segment>, header: &BatchHeader, size: u64, now_ms: i64) -> io::Result<bool> {
        let overflows = offset_overflows(header, segment.base_offset);
        if segment.size() == 0 {
            return Ok(overflows);
        }
        let first = match self.first_timestamp {
            Some(first) => first,
            None => segment.first_timestamp(&self.shared)?,
        };
        self.first_timestamp = Some(first);
        Ok(overflows || self.is_full_or_old(segment, first, header, size, now_ms))
    }

    /// Returns whether a segment is too full or too old for a batch. Its age counts from the timestamp `first` of its
    /// first batch or, if that has none, from the time at which it was opened.
    fn is_full_or_old(&self, segment: &Segment, first: i64, header: &BatchHeader, size: u64, now_ms: i64) -> bool {
        let full = segment.size() + size > self.options.segment_limit();
        let index_full = segment.update_indexes(|indexes| indexes.is_full(self.options.segment_index_bytes));
        let age_ms = match first {
            0.. => header.max_timestamp.saturating_sub(first),
            _ => now_ms.saturating_sub(segment.created_ms),
        };
        full || index_full.unwrap_or(false) || age_ms > self.age_limit_ms(segment)
    }

    /// Returns the age in milliseconds at which `segment` is rolled. The jitter is derived from the partition directory
    /// and base offset, so it is stable for each segment.
    fn age_limit_ms(&self, segment: &Segment) -> i64 {
        let partition = self.shared.dir.file_name().unwrap_or_default().as_encoded_bytes();
        let jitter_hash = crc32c::crc32c_append(crc32c::crc32c(partition), &segment.base_offset.to_be_bytes());
        self.options.segment_age_limit_ms(jitter_hash)
    }

    /// Returns whether the active segment is small enough to need no index files or producer snapshot.
    fn is_active_segment_small(&self) -> bool {
        self.appendable && self.last_segment().is_some_and(|last| last.size() <= SMALL_SEGMENT_BYTES)
    }

    /// Closes the active segment to appends, and schedules its index files and a producer snapshot to be written by the
    /// next flush. On error, the log is unchanged.
    pub(crate) fn seal(&mut self) -> io::Result<()> {
        self.write_indexes()?;
        self.appendable = false;
        self.first_timestamp = None;
        self.snapshot_producers();
        Ok(())
    }

    /// Schedules the last segment's index files to be written by the next flush.
    fn write_indexes(&mut self) -> io::Result<()> {
        let Some(segment) = self.last_segment() else { return Ok(()) };
        segment.make_indexes_writable(&self.shared)?;
        // The `index-summaries` file (index lengths and checksums) is loaded first, so that no step can fail after the
        // indexes are closed to new entries.
        self.shared.with_summaries(|_| ())?;
        let Some(indexes) = segment.seal_indexes(&self.shared) else { return Ok(()) };
        self.write_sealed(segment.base_offset, segment.size(), &indexes)
    }

    pub(crate) fn write_sealed(&mut self, base_offset: Offset, log_size: u64, indexes: &Indexes) -> io::Result<()> {
        let offsets = indexes.encode_offsets();
        let times = indexes.encode_times();
        let summary = Summary::new(indexes, log_size, &offsets, &times);
        self.shared.with_summaries(|all| all.insert(base_offset, summary))?;
        let dir = &self.shared.dir;
        self.unsynced.schedule_write(dir.join(names::offset_index(base_offset)), offsets);
        self.unsynced.schedule_write(dir.join(names::time_index(base_offset)), times);
        self.write_summaries()
    }

    /// Schedules a write of the `index-summaries` file (the lengths and checksums of the index files) for the next
    /// flush.
    pub(crate) fn write_summaries(&mut self) -> io::Result<()> {
        let summaries = self.shared.with_summaries(|all| summary::encode(all))?;
        self.unsynced.schedule_write(self.shared.dir.join(summary::FILE_NAME), summaries);
        Ok(())
    }

    /// Creates a new active segment at or above the log end offset. The call can be retried if the disk is full or the
    /// open file limit is reached.
    pub(crate) fn create_segment(&mut self, base_offset: Offset, now_ms: i64) -> io::Result<Arc<Segment>> {
        if let Some(last) = self.last_segment().filter(|last| last.base_offset == base_offset) {
            // The last segment already starts at this offset, so it is reopened for appends. This happens if it was
            // closed to roll across an offset gap, but creating the next segment failed.
            self.appendable = true;
            return Ok(last);
        }
        let shared = self.shared.clone();
        let disk = shared.files.disk();
        if !self.dir_exists {
            // Parent directories are deliberately not created, so that a missing data directory is not silently
            // replaced by an empty one.
            match disk.create_dir(&shared.dir) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
            let parent = shared.dir.parent().map(|parent| disk.open_dir(parent)).transpose()?;
            partition_metadata::write(disk, &shared.dir, self.topic_id)?;
            if let Some(parent) = parent {
                self.unsynced.add_dir(parent, &shared.files);
            }
            self.dir_exists = true;
        }
        let dir = disk.open_dir(&shared.dir)?;
        // The directory is fsynced before the new segment file is created. Otherwise, a crash could keep this segment
        // and lose an earlier one.
        if self.has_files() {
            self.unsynced.sync_dirs()?;
        }
        let segment = Segment::new(base_offset, 0, now_ms);
        let file = disk.open(&segment.path(&shared), OpenMode::CreateNew)?;
        segment.cache_file(&shared, file.clone());
        segment.make_indexes_writable(&shared)?;
        self.unsynced.add_file(segment.base_offset, &file, &shared.files);
        self.unsynced.add_dir(dir, &shared.files);
        let mut segments = Vec::clone(&shared.segments.load());
        segments.push(segment.clone());
        shared.segments.store(Arc::new(segments));
        (self.appendable, self.first_timestamp, self.changed) = (true, None, true);
        Ok(segment)
    }

    /// Starts a new segment at `offset`, after an offset gap that is too large for 32-bit relative offsets.
    ///
    /// Crash recovery could mistake the gap for lost writes and truncate the log there. To prevent that, this also
    /// schedules a producer snapshot at `offset`: recovery treats everything below a snapshot's offset as flushed. The
    /// snapshot must be durable before the new segment's first batch is written.
    fn roll_across_gap(&mut self, offset: Offset, now_ms: i64) -> io::Result<Arc<Segment>> {
        let segment = self.create_segment(offset, now_ms)?;
        self.shared.set_end(offset);
        self.snapshot_producers();
        self.gap_needs_sync = true;
        Ok(segment)
    }

    /// Returns a job (a ticket) that flushes all pending writes and can run on another thread, or `None` if there are
    /// no such writes or the log has failed. Run at most one ticket per log at a time.
    pub fn sync_ticket(&self) -> Option<SyncTicket> {
        if self.failed {
            // An fsync that follows a failed fsync can succeed without writing the pages that the failure dropped.
            return None;
        }
        self.unsynced.ticket(&self.shared, self.shared.end())
    }

    /// Returns whether this log should be flushed now, because it has pending writes and the broker has too many
    /// unflushed files open.
    pub fn should_sync(&self) -> bool {
        self.shared.files.too_many_unsynced() && !self.unsynced.is_empty()
    }

    /// Returns whether the writer should wait for the flush of this log (see [`FileCache::is_exhausted`]).
    pub fn must_sync(&self) -> bool {
        self.shared.files.is_exhausted() && !self.unsynced.is_empty()
    }

    /// Advances the offset below which the log is durable, after the flush described by `ticket` has succeeded. Ignores
    /// tickets issued before the log was truncated or reset.
    pub fn complete_sync(&mut self, ticket: &SyncTicket) {
        if self.unsynced.complete(ticket) {
            self.synced_offset = self.synced_offset.max(ticket.end_offset());
            self.complete_commits();
            self.assert_invariants();
        }
    }

    /// Marks the log as failed after a flush returned an error. A failed fsync is never retried, so the log rejects all
    /// further changes.
    pub fn mark_failed(&mut self) {
        self.failed = true;
    }

    /// Takes the log out of service before its directory is deleted.
    ///
    /// After this returns, flushes write no files and reads fail, because the directory name may be reused by another
    /// topic. Blocks until a running flush or deletion has finished changing the directory.
    pub fn abandon(&mut self) {
        self.failed = true;
        self.shared.abandon();
    }

    /// Flushes all pending writes on the calling thread.
    pub(crate) fn sync_now(&mut self) -> io::Result<()> {
        if let Some(ticket) = self.sync_ticket() {
            ticket.run()?;
            if ticket.has_postponed() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.unsynced.clear();
        }
        self.synced_offset = self.shared.end();
        self.complete_commits();
        Ok(())
    }

    /// Expires idle producers. If the log is flushed and has had no append since the previous call, also allows the
    /// active segment's indexes to be dropped from memory, and may schedule a snapshot. Call this periodically.
    ///
    /// Also rebuilds an unreliable transaction state if its corrupt ranges have been deleted.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has failed, or [`ChangeError::Io`] if a segment or the
    /// `index-summaries` file cannot be read.
    pub fn trim_memory(&mut self, now_ms: i64) -> Result<(), ChangeError> {
        self.check_not_failed()?;
        self.refresh_transactions()?;
        self.producers.expire(now_ms);
        if std::mem::replace(&mut self.idle, true) && self.unsynced.is_empty() {
            self.snapshot_long_tail();
            self.release_indexes()?;
        }
        Ok(())
    }

    fn release_indexes(&mut self) -> io::Result<()> {
        let Some(segment) = self.last_segment().filter(|segment| segment.update_indexes(|_| ()).is_some()) else {
            return Ok(());
        };
        if self.is_active_segment_small() {
            segment.seal_indexes(&self.shared);
            return Ok(());
        }
        self.write_indexes()
    }

    /// Advances the log start offset to `offset`, as for `DeleteRecords`. The log start offset never decreases or
    /// exceeds the log end offset.
    ///
    /// The caller must persist it in [`crate::checkpoint::LOG_START`]. [`Log::apply_retention`] later deletes the
    /// segments that are entirely below it.
    pub fn advance_log_start(&mut self, offset: Offset) {
        let offset = offset.min(self.shared.end());
        if let Some(pending) = &mut self.pending_deletion {
            pending.log_start = pending.log_start.max(offset);
        }
        if offset > self.shared.log_start() {
            self.shared.set_log_start(offset);
            self.assert_invariants();
            self.forget_deleted_epochs();
        }
    }

    pub(crate) fn forget_deleted_epochs(&mut self) {
        if self.epochs.truncate_start(self.shared.log_start()) {
            self.changed = true;
            self.publish_epochs();
            self.write_epochs();
        }
    }

    /// Returns the largest leader epoch that is at most `epoch` and its end offset, or `(-1, -1)` if the epoch is
    /// unknown (KIP-320).
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epochs.end_offset_for(epoch, self.leader_epoch, self.shared.end())
    }

    /// Returns the latest leader epoch of any batch, or -1 if there is none.
    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.epochs.latest()
    }

    /// Returns the leader epoch cache.
    pub fn epochs(&self) -> &EpochCache {
        &self.epochs
    }

    /// Sets the current leader epoch, unless it is older than the previous one. The epoch enters the leader epoch cache
    /// with its first batch.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch) {
        self.leader_epoch = self.leader_epoch.max(epoch);
    }

    /// Schedules a producer snapshot at the log end offset to be written by the next flush. Does nothing if the log has
    /// no segments.
    pub fn snapshot_producers(&mut self) {
        if !self.has_files() {
            return;
        }
        // A caller may rely on the snapshot being durable together with the last records.
        self.require_flush();
        self.schedule_snapshot(self.resume_point().as_ref());
    }

    pub(crate) fn schedule_snapshot(&mut self, resume_point: Option<&ResumePoint>) {
        self.tail_bytes = self.last_segment().filter(|_| resume_point.is_none()).map_or(0, |last| last.size());
        // The leader epoch checkpoint is written first, because recovery does not scan the batches below a producer
        // snapshot and so cannot rebuild their epochs.
        self.checkpoint_epochs();
        self.write_transaction_indexes();
        let offset = self.shared.end();
        let path = self.shared.dir.join(names::snapshot(offset));
        let aborted_checksum = self.shared.read_aborted(|list| list.checksum_below(offset));
        self.unsynced.schedule_write(path, producer_snapshot::encode(&self.producers, aborted_checksum, resume_point));
        self.register_snapshot(offset);
    }

    /// Registers the latest producer snapshot, and schedules obsolete snapshots for deletion by the next flush.
    pub(crate) fn register_snapshot(&mut self, offset: Offset) {
        self.snapshots.retain(|&existing| existing != offset);
        self.snapshots.push(offset);
        // Frequent snapshots must not displace those at the last two rolls, or a short truncation would have to rebuild
        // the producer state from the whole log. If the last segment is closed, one of those rolls is at its end.
        let rolls = if self.uses_resume_points() { 1 + usize::from(self.appendable) } else { 0 };
        let segments = self.shared.segments.load();
        let is_at_roll = |offset: Offset| segments.iter().rev().take(rolls).any(|last| last.base_offset == offset);
        let older = ..self.snapshots.len().saturating_sub(RETAINED_SNAPSHOTS);
        for obsolete in self.snapshots.extract_if(older, |offset| !is_at_roll(*offset)) {
            self.unsynced.schedule_remove(self.shared.dir.join(names::snapshot(obsolete)));
        }
    }

    /// Flushes the log and writes the index, snapshot and checkpoint files needed to reopen it without recovery. Writes
    /// nothing if the log is unchanged, so it can be called repeatedly.
    ///
    /// # Errors
    ///
    /// If the disk is full or the open file limit is reached, the log remains usable and closing can be retried. Any
    /// other I/O error fails the log. Returns [`ChangeError::Failed`] if the log has already failed.
    pub fn close(&mut self) -> Result<(), ChangeError> {
        self.finish_pending_deletion()?;
        self.close_files().inspect_err(|error| self.failed |= !is_resource_exhausted(error))?;
        self.changed = false;
        Ok(())
    }

    fn close_files(&mut self) -> io::Result<()> {
        self.checkpoint_epochs();
        if self.changed && self.has_files() && !self.is_active_segment_small() {
            if self.appendable {
                self.write_indexes()?;
            }
            self.snapshot_producers();
        }
        self.sync_now()
    }
}

/// Returns whether a batch's last offset is too large to be indexed as a 32-bit offset relative to `base_offset`.
fn offset_overflows(header: &BatchHeader, base_offset: Offset) -> bool {
    header.last_offset() - base_offset > i64::from(i32::MAX)
}
