//! Crash-safe reset of a log to an empty log at a given offset. A crash leaves either the old log or the new one.
//!
//! The empty first segment of the new log is created as `X.log.begin`. The reset is committed once that directory entry
//! is durable. The old files are then deleted and the segment is renamed to `X.log`. Opening the log completes an
//! interrupted reset.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_env::fs::{Dir, OpenMode, is_resource_exhausted};
use chronik_protocol::types::Offset;

use crate::epochs::{self, EpochCache};
use crate::error::ChangeError;
use crate::hints::Hint;
use crate::listing::Listing;
use crate::log::Log;
use crate::producers::ProducerStates;
use crate::segment::Segment;
use crate::shared::Shared;
use crate::sync::remove_if_exists;
use crate::{corruption, names, summary};

impl Log {
    /// Deletes all records and restarts the log at `offset`, like Kafka's `truncateFullyAndStartAt`.
    ///
    /// `offset` may be above the log end offset or below the log start offset. The reset is durable on return, except
    /// that a log without files writes nothing and so does not persist its new start offset. A concurrent read returns
    /// an error, no data or the old data. Uncompleted flush jobs are invalidated.
    ///
    /// The caller must first lower this log's checkpointed offsets to at most `offset`. Otherwise, recovery would use
    /// the stale log start offset or report the records below the stale recovery point as missing.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has already failed. An I/O error fails the log, unless the cause is a
    /// full disk or the open file limit, in which case the log is unchanged. It is also unchanged if `offset` is above
    /// 2^60.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset, now_ms: i64) -> Result<(), ChangeError> {
        self.finish_pending_deletion()?;
        // The offset comes from another node. Appends to such a log could overflow its offsets.
        if offset > Listing::MAX_OFFSET {
            return Err(io::Error::other(format!("offset {offset} is too large to start a log")).into());
        }
        self.reset_to(offset, now_ms).inspect_err(|error| self.failed |= !is_resource_exhausted(error))?;
        Ok(())
    }

    pub(crate) fn reset_to(&mut self, offset: Offset, now_ms: i64) -> io::Result<()> {
        if self.has_files() {
            // Flushing first ensures that no earlier flush job writes an outdated index, snapshot or checkpoint file
            // after the reset.
            self.flush_and_revoke()?;
            self.replace_all(offset, now_ms)?;
        }
        self.shared.set_bounds(offset);
        self.synced_offset = offset;
        self.assert_invariants();
        self.epochs = EpochCache::default();
        self.publish_epochs();
        self.producers = ProducerStates::new(self.options.producer_id_expiration_ms);
        self.shared.remove_aborted(|_| true);
        self.publish_unread();
        self.snapshots.clear();
        self.tail_bytes = 0;
        Ok(())
    }

    /// Replaces all files of the log with one empty segment that starts at `offset`.
    fn replace_all(&mut self, offset: Offset, now_ms: i64) -> io::Result<()> {
        let shared = self.shared.clone();
        // The steps that can fail on a full disk or at the open file limit run before any existing file changes.
        shared.with_summaries(|_| ())?;
        let dir = shared.files.disk().open_dir(&shared.dir)?;
        let old = log_file_names(&shared)?;
        let file = shared.files.disk().open(&begin_path(&shared, offset), OpenMode::CreateNew)?;
        let segment = Segment::new(offset, 0, now_ms);
        {
            let _names = shared.lock_names_exclusive();
            shared.bump_generation();
            complete(&shared, offset, &old, &*dir).map_err(io::Error::other)?;
            segment.cache_file(&shared, file);
            shared.segments.swap(Arc::new(vec![segment])).iter().for_each(|old| old.set_replaced());
            shared.corrupt_ranges.store(Arc::default());
        }
        shared.with_summaries(|all| all.clear())?;
        (self.appendable, self.first_timestamp, self.changed) = (true, None, true);
        Ok(())
    }
}

/// Replaces all files of a log that is being opened with one empty segment that starts at `offset`.
pub(crate) fn start_at(shared: &Shared, offset: Offset) -> io::Result<()> {
    shared.files.disk().open(&begin_path(shared, offset), OpenMode::CreateNew)?;
    resume(shared, offset)
}

/// Completes a reset (deleting all records and restarting at `offset`) that was interrupted. Called while the log is
/// being opened.
pub(crate) fn resume(shared: &Shared, offset: Offset) -> io::Result<()> {
    complete(shared, offset, &log_file_names(shared)?, &*shared.files.disk().open_dir(&shared.dir)?)
}

/// Deletes the `old` files, then renames the log's new, empty segment from `<offset>.log.begin` to `<offset>.log`.
fn complete(shared: &Shared, offset: Offset, old: &[String], dir: &dyn Dir) -> io::Result<()> {
    let disk = shared.files.disk();
    dir.sync()?;
    old.iter().try_for_each(|name| remove_if_exists(disk, &shared.dir.join(name)))?;
    dir.sync()?;
    disk.rename(&begin_path(shared, offset), &shared.dir.join(names::log(offset)))?;
    dir.sync()
}

fn begin_path(shared: &Shared, offset: Offset) -> PathBuf {
    shared.dir.join(names::log(offset) + names::BEGIN)
}

/// Returns the names of the files to delete when the log is emptied. Excludes saved records (`.cut-*`), hints
/// and the new, empty segment (`.begin`).
fn log_file_names(shared: &Shared) -> io::Result<Vec<String>> {
    let mut names = shared.files.disk().names(&shared.dir)?;
    names.retain(|name| {
        let is_auxiliary = [epochs::FILE_NAME, corruption::FILE_NAME, summary::FILE_NAME]
            .iter()
            .any(|prefix| name.starts_with(prefix));
        let is_numbered = name.split_once('.').is_some_and(|(digits, _)| names::parse_offset(digits, "").is_some());
        let is_kept = name.contains(".cut-") || name.ends_with(names::BEGIN) || Hint::parse(name).is_some();
        is_auxiliary || (is_numbered && !is_kept)
    });
    Ok(names)
}
