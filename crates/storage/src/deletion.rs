//! Deletion of a log's oldest segments. Unlinking a large file takes hundreds of milliseconds, so it has three steps:
//!
//! 1. The writer *detaches* the segments, after which readers no longer find them.
//! 2. [`SegmentDeletion::run`] unlinks their files while appends and flushes continue.
//! 3. The writer *completes* the deletion. Only then does it forget the segments' epochs, aborted transactions and
//!    corrupt ranges, because an earlier crash brings the segments back.
//!
//! A log has at most one pending deletion, so its segments leave the disk oldest first.

use std::io;
use std::sync::{Arc, OnceLock};

use chronik_env::fs::{Dir, File, is_resource_exhausted};
use chronik_protocol::types::Offset;

use crate::error::ChangeError;
use crate::log::Log;
use crate::retention::RetentionResult;
use crate::segment::Segment;
use crate::shared::Shared;
use crate::sync::remove_if_exists;
use crate::{corruption, diverged, names, summary};

/// The maximum number of segments in one deletion. Each waits for an fsync (2.2 ms on ext4).
const MAX_SEGMENTS: usize = 16;

/// Detached segments whose files must be unlinked. Drop it without holding a lock, because the last close of an
/// unlinked file frees its blocks.
pub struct SegmentDeletion {
    shared: Arc<Shared>,
    dir: Box<dyn Dir>,
    segments: Vec<DetachedSegment>,
    first_kept: Offset,
    outcome: OnceLock<io::Result<()>>,
}

struct DetachedSegment {
    segment: Arc<Segment>,
    unsynced_file: Option<Arc<dyn File>>,
}

/// A deletion that the log has not completed.
pub(crate) struct PendingDeletion {
    deletion: Arc<SegmentDeletion>,
    /// The log start offset without this deletion.
    pub log_start: Offset,
}

impl PendingDeletion {
    /// Returns the base offset of the oldest segment that is not being unlinked.
    pub fn first_kept(&self) -> Offset {
        self.deletion.first_kept
    }
}

impl SegmentDeletion {
    /// Durably unlinks the files, or waits for the thread that does. [`Log::complete_deletion`] reports any error.
    pub fn run(&self) {
        self.outcome.get_or_init(|| self.shared.unless_abandoned(|| self.unlink()).unwrap_or(Ok(())));
    }

    fn unlink(&self) -> io::Result<()> {
        let disk = self.shared.files.disk();
        // The indexes are deleted first, because recovery treats an index without a log file as a lost segment.
        for name in self.segments.iter().flat_map(|detached| names::indexes(detached.segment.base_offset)) {
            remove_if_exists(disk, &self.shared.dir.join(name))?;
        }
        self.dir.sync()?;

        for DetachedSegment { segment, unsynced_file } in &self.segments {
            if let Some(file) = unsynced_file {
                self.shared.sync_segment(&**file)?;
            }
            disk.remove_file(&segment.path(&self.shared))?;
            // Without this fsync, a crash could reorder the deletions.
            self.dir.sync()?;
        }
        diverged::delete_below(disk, &self.shared.dir, self.shared.log_start());
        Ok(())
    }
}

impl Log {
    /// Advances the log start offset past the segments of `deletion`, which is run first if necessary.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has already failed. Any I/O error fails the log.
    pub fn complete_deletion(&mut self, deletion: &Arc<SegmentDeletion>) -> Result<RetentionResult, ChangeError> {
        if self.pending_deletion.as_ref().is_some_and(|pending| Arc::ptr_eq(&pending.deletion, deletion)) {
            self.finish_pending_deletion()?;
        }
        Ok(RetentionResult {
            log_start_offset: self.log_start_offset(),
            removed_bytes: deletion.segments.iter().map(|detached| detached.segment.size()).sum(),
            removed_segments: deletion.segments.len(),
        })
    }

    /// Checks that the log has not failed, and makes its segment files match its segment list.
    pub(crate) fn finish_pending_deletion(&mut self) -> Result<(), ChangeError> {
        self.check_not_failed()?;
        let Some(deletion) = self.pending_deletion.as_ref().map(|pending| pending.deletion.clone()) else {
            return Ok(());
        };
        deletion.run();
        if let Some(Err(error)) = deletion.outcome.get() {
            self.failed = true;
            return Err(io::Error::new(error.kind(), error.to_string()).into());
        }
        self.pending_deletion = None;
        deletion.segments.iter().for_each(|detached| self.unsynced.remove_file(detached.segment.base_offset));
        Ok(self.forget_below(deletion.first_kept).inspect_err(|_| self.failed = true)?)
    }

    /// Detaches up to `count` of the oldest segments. If a deletion is pending, returns that one instead.
    pub(crate) fn detach(&mut self, count: usize, now_ms: i64) -> Result<Option<Arc<SegmentDeletion>>, ChangeError> {
        self.check_not_failed()?;
        if count > 0 && self.pending_deletion.is_none() {
            // The steps that can fail at the open file limit run before the log changes.
            self.shared.with_summaries(|_| ())?;
            let dir = self.shared.files.disk().open_dir(&self.shared.dir)?;
            self.detach_oldest(count.min(MAX_SEGMENTS), now_ms, dir).inspect_err(|_| self.failed = true)?;
        }
        Ok(self.pending_deletion.as_ref().map(|pending| pending.deletion.clone()))
    }

    fn detach_oldest(&mut self, mut count: usize, now_ms: i64, dir: Box<dyn Dir>) -> io::Result<()> {
        if count == self.shared.segments.load().len() {
            match self.roll_to_empty(now_ms) {
                // A full disk prevents rolling, so the active segment is kept and only the older ones are deleted.
                Err(error) if is_resource_exhausted(&error) => count -= 1,
                result => result?,
            }
        }
        if count == 0 {
            return Ok(());
        }

        // The directory entries of newer segments must be durable before the older segments are deleted.
        self.unsynced.sync_dirs()?;
        let shared = self.shared.clone();
        let all = shared.segments.load_full();
        let (removed, kept) = all.split_at(count);
        let first_kept = kept.first().map_or(shared.end(), |segment| segment.base_offset);
        // The deleted segments may have a producer's last marker, whose sequence number must survive a crash.
        if self.producers.uses_transactions() && self.durable_snapshot_offset() < first_kept {
            self.snapshot_producers();
            self.try_sync_now()?;
        }

        let log_start = shared.log_start();
        shared.set_log_start(first_kept.min(shared.end()).max(log_start));
        shared.segments.store(Arc::new(kept.to_vec()));
        let mut segments = Vec::new();
        for segment in removed {
            self.unsynced.cancel(&names::indexes(segment.base_offset).map(|name| shared.dir.join(name)), &shared);
            let unsynced_file = self.unsynced.file(segment.base_offset).cloned();
            segments.push(DetachedSegment { segment: segment.clone(), unsynced_file });
        }
        let deletion = Arc::new(SegmentDeletion { shared, dir, segments, first_kept, outcome: OnceLock::new() });
        self.pending_deletion = Some(PendingDeletion { deletion, log_start });
        Ok(())
    }

    /// Rolls a new empty segment and flushes the log.
    fn roll_to_empty(&mut self, now_ms: i64) -> io::Result<()> {
        if self.appendable {
            self.seal()?;
        }
        self.create_segment(self.shared.end(), now_ms)?;
        self.sync_now()
    }

    /// Removes what the log and its auxiliary files record about the deleted segments below `first_kept`.
    fn forget_below(&mut self, first_kept: Offset) -> io::Result<()> {
        let shared = self.shared.clone();
        self.forget_deleted_epochs();
        shared.retain_corrupt_ranges(|range| range.segment >= first_kept);
        if shared.remove_aborted(|marker| marker < first_kept) {
            // The latest snapshot has the checksum of the former list.
            self.snapshot_producers();
        }

        let summaries = shared.with_summaries(|all| {
            let before = all.len();
            *all = all.split_off(&first_kept);
            (all.len() != before).then(|| summary::encode(all))
        })?;
        if let Some(contents) = summaries {
            self.unsynced.schedule_write(shared.dir.join(summary::FILE_NAME), contents);
        }

        let disk = shared.files.disk();
        if disk.exists(&shared.dir.join(corruption::FILE_NAME))? {
            match corruption::write(disk, &shared.dir, &shared.corrupt_ranges.load()) {
                // An outdated list on disk is harmless, because recovery ignores ranges in deleted segments.
                Err(error) if is_resource_exhausted(&error) => {}
                other => other?,
            }
        }
        Ok(())
    }
}
