//! Retention: deletion of the oldest segments by age, by log size, or because they are below the log start offset.

use std::io;
use std::sync::Arc;

use chronik_env::fs::{Dir, is_resource_exhausted};
use chronik_protocol::types::Offset;

use crate::corruption;
use crate::error::ChangeError;
use crate::log::Log;
use crate::names;
use crate::segment::Segment;
use crate::summary;
use crate::sync::remove_if_exists;

/// The maximum number of segments deleted per call. Each deletion waits for an fsync (2.2 ms on ext4).
const MAX_DELETIONS_PER_CALL: usize = 16;

/// The result of one call to [`Log::apply_retention`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionResult {
    /// The log start offset after the deletion.
    pub log_start_offset: Offset,
    /// The total size of the deleted segment files, in bytes.
    pub removed_bytes: u64,
    /// The number of deleted segments.
    pub removed_segments: usize,
}

impl Log {
    /// Deletes the oldest segments according to Kafka's retention rules.
    ///
    /// Segments below the log start offset are always eligible. If `cleanup.policy` includes `delete`, a segment is
    /// also eligible if its maximum timestamp is older than `retention.ms`, or if deleting it leaves at least
    /// `retention.bytes` in the log. A segment with offsets at or above `high_watermark` is never deleted. Before the
    /// active segment is deleted, an empty one is rolled to preserve the log end offset.
    ///
    /// Each call deletes only a few segments so that appends are not blocked for long. Repeat the call until it deletes
    /// none. Each deletion is durable before the next one starts.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has already failed. An I/O error during the deletion fails the log
    /// (see [`Log::is_failed`]). An error before the deletion starts, such as reaching the open file limit, does not.
    pub fn apply_retention(&mut self, now_ms: i64, high_watermark: Offset) -> Result<RetentionResult, ChangeError> {
        if self.failed {
            return Err(ChangeError::Failed);
        }
        let count = self.deletable_count(now_ms, high_watermark)?;
        self.delete_segments(count, now_ms)
    }

    /// Deletes the oldest segments like [`Log::apply_retention`], but only those whose records are all below the log
    /// start offset.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Log::apply_retention`].
    pub fn delete_below_start(&mut self, now_ms: i64) -> Result<RetentionResult, ChangeError> {
        if self.failed {
            return Err(ChangeError::Failed);
        }
        self.delete_segments(self.segments_below_start(), now_ms)
    }

    /// Returns the number of segments that are eligible for deletion by [`Log::delete_below_start`].
    pub fn segments_below_start(&self) -> usize {
        let segments = self.shared.segments.load();
        let start = self.shared.log_start();
        if start == self.shared.end() && segments.last().is_some_and(|last| last.size() > 0) {
            return segments.len();
        }
        segments.iter().skip(1).take_while(|next| next.base_offset <= start).count()
    }

    /// Returns the log start offset that [`Log::apply_retention`] would lead to, without deleting anything. A segment
    /// with corrupt or missing records expires only together with a later one, because its true age is unknown.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Io`] if a segment's maximum timestamp cannot be read.
    pub fn start_after_retention(&self, now_ms: i64, high_watermark: Offset) -> Result<Offset, ChangeError> {
        let count = self.deletable_count(now_ms, high_watermark)?;
        let segments = self.shared.segments.load();
        let start = self.shared.log_start();
        let Some(last_expired) = segments[..count].last().map(|segment| segment.base_offset) else { return Ok(start) };
        let is_corrupt = self.corrupt_ranges().iter().any(|range| range.segment == last_expired);
        let first_kept = segments.get(count - usize::from(is_corrupt));
        Ok(first_kept.map_or(self.shared.end(), |segment| segment.base_offset).max(start))
    }

    /// Deletes the oldest `count` segments, or `MAX_DELETIONS_PER_CALL` if that is less.
    fn delete_segments(&mut self, count: usize, now_ms: i64) -> Result<RetentionResult, ChangeError> {
        let count = count.min(MAX_DELETIONS_PER_CALL);
        if count == 0 {
            return Ok(RetentionResult {
                log_start_offset: self.shared.log_start(),
                removed_bytes: 0,
                removed_segments: 0,
            });
        }
        // The steps that can fail at the open file limit run before any file is deleted.
        self.shared.with_summaries(|_| ())?;
        let dir = self.shared.files.disk().open_dir(&self.shared.dir)?;
        let removed = self.delete_oldest(count, now_ms, &*dir).inspect_err(|_| self.failed = true);
        let (removed_segments, removed_bytes) = removed?;
        Ok(RetentionResult { log_start_offset: self.shared.log_start(), removed_bytes, removed_segments })
    }

    /// Returns whether any segment is eligible for deletion by [`Log::apply_retention`].
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has failed, or [`ChangeError::Io`] if a segment's maximum timestamp
    /// cannot be read.
    pub fn is_retention_due(&self, now_ms: i64, high_watermark: Offset) -> Result<bool, ChangeError> {
        if self.failed {
            return Err(ChangeError::Failed);
        }
        Ok(self.deletable_count(now_ms, high_watermark)? > 0)
    }

    /// Returns the wall-clock time in milliseconds at which the oldest non-empty segment exceeds `retention.ms`, or
    /// `i64::MAX` if no segment expires by age.
    ///
    /// Returns `None` if the segment has no timestamps, because its age is then tracked only while the log is open.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Io`] if the segment's maximum timestamp cannot be read.
    pub fn oldest_expires_ms(&self) -> Result<Option<i64>, ChangeError> {
        let segments = self.shared.segments.load();
        let options = &self.options;
        let mut non_empty = segments.iter().filter(|segment| segment.size() > 0);
        let Some(oldest) = non_empty.next().filter(|_| options.delete && options.retention_ms >= 0) else {
            return Ok(Some(i64::MAX));
        };
        let largest = oldest.max_timestamp(&self.shared)?;
        Ok((largest >= 0).then(|| largest.saturating_add(options.retention_ms)))
    }

    /// Returns how many of the oldest segments are eligible for deletion.
    fn deletable_count(&self, now_ms: i64, high_watermark: Offset) -> io::Result<usize> {
        let segments = self.shared.segments.load();
        let mut remaining_bytes: u64 = segments.iter().map(|segment| segment.size()).sum();
        let mut count = 0;
        for (at, segment) in segments.iter().enumerate() {
            let next = segments.get(at + 1).map(|next| next.base_offset);
            let upper = next.unwrap_or(self.shared.end());
            if upper > high_watermark || (next.is_none() && segment.size() == 0) {
                break;
            }
            let below_start = next.is_some_and(|next| next <= self.shared.log_start());
            remaining_bytes -= segment.size();
            if !below_start && segment.size() == 0 {
                // A segment emptied by compaction is deleted only together with a later segment, so that it does not
                // advance the log start offset by itself.
                continue;
            }
            if !below_start && !self.breaches_retention(segment, remaining_bytes, now_ms)? {
                break;
            }
            count = at + 1;
        }
        Ok(count)
    }

    /// Returns whether `segment` breaches `retention.ms` or `retention.bytes`. `remaining_bytes` is the log size after
    /// deleting it.
    fn breaches_retention(&self, segment: &Arc<Segment>, remaining_bytes: u64, now_ms: i64) -> io::Result<bool> {
        let options = &self.options;
        if !options.delete {
            return Ok(false);
        }
        if u64::try_from(options.retention_bytes).is_ok_and(|keep| remaining_bytes >= keep) {
            return Ok(true);
        }
        if options.retention_ms < 0 {
            return Ok(false);
        }
        let largest = segment.max_timestamp(&self.shared)?;
        let since = if largest >= 0 { largest } else { segment.created_ms };
        Ok(now_ms.saturating_sub(since) > options.retention_ms)
    }

    /// Deletes up to `count` of the oldest segments. Returns the number deleted and their total size in bytes.
    fn delete_oldest(&mut self, mut count: usize, now_ms: i64, dir: &dyn Dir) -> io::Result<(usize, u64)> {
        if count == self.shared.segments.load().len() {
            match self.roll_to_empty(now_ms) {
                // A full disk prevents rolling, so the active segment is kept and only the older ones are deleted.
                Err(error) if is_resource_exhausted(&error) => count -= 1,
                result => result?,
            }
        }
        if count == 0 {
            return Ok((0, 0));
        }
        // The directory entries of newer segments must be durable before the older segments are deleted.
        self.unsynced.sync_dirs()?;
        let segments = self.shared.segments.load_full();
        let (removed, kept) = segments.split_at(count);
        let first_kept = kept.first().map_or(self.shared.end(), |segment| segment.base_offset);
        // The deleted segments may have a producer's last marker, whose sequence number must survive a crash.
        if self.producers.uses_transactions() && self.durable_snapshot_offset() < first_kept {
            self.snapshot_producers();
            self.try_sync_now()?;
        }
        self.advance_log_start(first_kept);
        self.shared.segments.store(Arc::new(kept.to_vec()));
        self.shared
            .corrupt_ranges
            .rcu(|ranges| ranges.iter().filter(|range| range.segment >= first_kept).copied().collect::<Vec<_>>());
        if self.shared.remove_aborted(|marker| marker < first_kept) {
            // The latest snapshot has the checksum of the former list.
            self.snapshot_producers();
        }
        self.remove_indexes(removed, dir)?;
        for segment in removed {
            self.remove_log(segment, dir)?;
        }
        self.prune_auxiliary_files(first_kept)?;
        self.delete_saved_records();
        Ok((count, removed.iter().map(|segment| segment.size()).sum()))
    }

    /// Rolls a new empty segment and flushes the log.
    fn roll_to_empty(&mut self, now_ms: i64) -> io::Result<()> {
        if self.appendable {
            self.seal()?;
        }
        self.create_segment(self.shared.end(), now_ms)?;
        self.sync_now()
    }

    /// Durably deletes the index files of `segments`. This must precede deleting the log files, because recovery treats
    /// an index without a log file as a lost segment.
    fn remove_indexes(&mut self, segments: &[Arc<Segment>], dir_handle: &dyn Dir) -> io::Result<()> {
        let disk = self.shared.files.disk();
        let dir = &self.shared.dir;
        for segment in segments {
            let indexes = names::indexes(segment.base_offset).map(|name| dir.join(name));
            self.unsynced.cancel(&indexes, &self.shared);
            indexes.iter().try_for_each(|index| remove_if_exists(disk, index))?;
        }
        dir_handle.sync()
    }

    /// Deletes a segment's log file and flushes the directory, so that a crash cannot reorder segment deletions.
    fn remove_log(&mut self, segment: &Arc<Segment>, dir_handle: &dyn Dir) -> io::Result<()> {
        if let Some(file) = self.unsynced.file(segment.base_offset) {
            file.sync_data()?;
        }
        self.shared.files.disk().remove_file(&segment.path(&self.shared))?;
        dir_handle.sync()?;
        self.unsynced.remove_file(segment.base_offset);
        Ok(())
    }

    /// Removes the deleted segments from the files that record index checksums (`index-summaries`) and corrupt ranges
    /// (`damaged-ranges`).
    fn prune_auxiliary_files(&mut self, first_kept: Offset) -> io::Result<()> {
        let dir = self.shared.dir.clone();
        let summaries = self.shared.with_summaries(|all| {
            let before = all.len();
            *all = all.split_off(&first_kept);
            (all.len() != before).then(|| summary::encode(all))
        })?;
        if let Some(contents) = summaries {
            self.unsynced.schedule_write(dir.join(summary::FILE_NAME), contents);
        }
        let disk = self.shared.files.disk();
        let ranges_path = dir.join(corruption::FILE_NAME);
        if disk.exists(&ranges_path)? {
            match corruption::write(disk, &dir, &self.shared.corrupt_ranges.load()) {
                // An outdated list of corrupt ranges on disk is harmless, because recovery ignores ranges in deleted
                // segments.
                Err(error) if is_resource_exhausted(&error) => {}
                other => other?,
            }
        }
        Ok(())
    }
}
