//! Crash-safe replacement of segments with a compacted segment. A crash leaves either the old segments or the new one.
//!
//! As in Kafka, the new segment is first made durable as `X.log.cleaned`. Renaming it to `X.log.swap` commits the
//! replacement of all segments that start within its offset range. Those segments are then deleted and the file is
//! renamed to `X.log`. Opening the log completes an interrupted replacement.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::fs::{Dir, OpenMode, is_resource_exhausted};
use chronik_protocol::types::Offset;

use crate::compaction::{CleanedSegment, cleaned_path};
use crate::corruption::CorruptRange;
use crate::error::ChangeError;
use crate::listing::SegmentFile;
use crate::log::Log;
use crate::names;
use crate::scan::{Scan, ScanItem};
use crate::segment::Segment;
use crate::shared::Shared;
use crate::summary;
use crate::sync::remove_if_exists;

impl Log {
    /// Durably replaces the original segments with their compacted version. Reads in progress continue on the old
    /// files.
    ///
    /// Returns `false` and leaves the log unchanged if an original segment was deleted or found corrupt, or if the log
    /// was truncated or reset after the compaction was planned. A pending deletion has the same effect.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has already failed. An I/O error may fail the log (see
    /// [`Log::is_failed`]). If the disk is full or the open file limit is reached before the commit, the old segments
    /// stay in place and the log remains usable.
    pub fn replace_segments(&mut self, new: CleanedSegment) -> Result<bool, ChangeError> {
        self.check_not_failed()?;
        let segments = self.shared.segments.load_full();
        let same = |(current, replaced): (&Arc<Segment>, &Arc<Segment>)| Arc::ptr_eq(current, replaced);
        let at = segments.iter().position(|current| Arc::ptr_eq(current, &new.replaced[0]));
        // A crash could bring back a detached segment, with records whose tombstones this compaction has removed.
        let at = at.filter(|_| self.pending_deletion.is_none());
        let Some(at) = at.filter(|_| new.generation == self.shared.generation()) else {
            self.delete_cleaned_file(&new);
            return Ok(false);
        };
        let count = new.replaced.len();
        // Corrupt ranges refer to byte positions in the old files, so they must be repaired before those files are
        // replaced.
        let is_corrupt = self.shared.corrupt_ranges.load().iter().any(|range| is_replaced(&new.replaced, range));
        if is_corrupt || segments.len() <= at + count || !segments[at..at + count].iter().zip(&new.replaced).all(same) {
            self.delete_cleaned_file(&new);
            return Ok(false);
        }
        // The steps that can fail at the open file limit run before any file changes.
        self.shared.with_summaries(|_| ())?;
        let dir = self.shared.files.disk().open_dir(&self.shared.dir)?;
        // An earlier compaction has removed the records of these transactions. They leave the list before their markers
        // leave the log, because a consumer would otherwise skip the producer's later transactions too.
        if self.shared.remove_aborted(|marker| new.removed_markers.binary_search(&marker).is_ok()) {
            self.snapshot_producers();
        }
        new.replaced.iter().for_each(|old| self.shared.outdate_transaction_index(old.base_offset));
        match self.commit(&new.replaced, &*dir) {
            // The compacted segment was not swapped in, so the old segments remain in use. Their indexes are rebuilt on
            // demand.
            Err(error) if is_resource_exhausted(&error) => {
                self.delete_cleaned_file(&new);
                self.write_transaction_indexes();
                self.write_summaries()?;
                return Err(error.into());
            }
            committed => committed.inspect_err(|_| self.failed = true)?,
        }
        self.swap_in(new, at, &*dir).inspect_err(|_| self.failed = true)?;
        Ok(true)
    }

    /// Commits the replacement by renaming the `.cleaned` file to `.swap`. This step can fail if the disk is full.
    fn commit(&mut self, replaced: &[Arc<Segment>], dir: &dyn Dir) -> io::Result<()> {
        let disk = self.shared.files.disk();
        let path = |name: String| self.shared.dir.join(name);
        // The old indexes and their recorded checksums are deleted first, because they would appear valid for a new
        // segment of the same size.
        let indexes: Vec<PathBuf> = replaced.iter().flat_map(|old| names::indexes(old.base_offset)).map(path).collect();
        self.unsynced.cancel(&[path(summary::FILE_NAME.into())], &self.shared);
        summary::remove(disk, &self.shared.dir, replaced.iter().map(|old| old.base_offset))?;
        self.unsynced.cancel(&indexes, &self.shared);
        indexes.iter().try_for_each(|index| remove_if_exists(disk, index))?;
        dir.sync()?;
        let log = names::log(replaced[0].base_offset);
        disk.rename(&path(log.clone() + names::CLEANED), &path(log + names::SWAP))?;
        dir.sync()
    }

    fn delete_cleaned_file(&self, new: &CleanedSegment) {
        // If deleting the `.cleaned` file fails, it is deleted when the log is next opened.
        _ = remove_if_exists(self.shared.files.disk(), &cleaned_path(&self.shared, new.replaced[0].base_offset));
    }

    fn swap_in(&mut self, new: CleanedSegment, at: usize, dir: &dyn Dir) -> io::Result<()> {
        let shared = self.shared.clone();
        let base_offset = new.replaced[0].base_offset;
        let segment = Segment::new(base_offset, new.size, new.replaced[0].created_ms);
        {
            let _names = shared.lock_names_exclusive();
            complete(&shared, &new.replaced, dir)?;
            new.replaced.iter().for_each(|old| old.set_replaced());
            segment.cache_file(&shared, new.file);
            let mut segments = Vec::clone(&shared.segments.load());
            segments.splice(at..at + new.replaced.len(), [segment.clone()]);
            shared.segments.store(Arc::new(segments));
            // A concurrent read may have recorded corruption in the old segments during the replacement. Those corrupt
            // ranges no longer apply.
            shared.retain_corrupt_ranges(|range| !is_replaced(&new.replaced, range));
        }
        shared.with_summaries(|all| new.replaced.iter().for_each(|old| _ = all.remove(&old.base_offset)))?;
        self.write_transaction_indexes();
        self.write_sealed(base_offset, new.size, &new.indexes)?;
        segment.cache_indexes(&shared, Arc::new(new.indexes), new.size);
        Ok(())
    }
}

fn is_replaced(replaced: &[Arc<Segment>], range: &CorruptRange) -> bool {
    replaced.iter().any(|old| old.base_offset == range.segment)
}

/// Deletes the old segments and renames `X.log.swap` to `X.log`.
fn complete(shared: &Shared, replaced: &[Arc<Segment>], dir: &dyn Dir) -> io::Result<()> {
    let disk = shared.files.disk();
    for segment in &replaced[1..] {
        disk.remove_file(&segment.path(shared))?;
    }
    if replaced.len() > 1 {
        dir.sync()?;
    }
    let log = shared.dir.join(names::log(replaced[0].base_offset));
    disk.rename(&shared.dir.join(names::log(replaced[0].base_offset) + names::SWAP), &log)?;
    dir.sync()
}

/// Completes a committed but interrupted replacement while the log is being opened, and updates the directory listing
/// `segments`.
pub(crate) fn resume(shared: &Shared, segments: &mut Vec<SegmentFile>, swap: SegmentFile) -> io::Result<()> {
    let disk = shared.files.disk();
    let log = shared.dir.join(names::log(swap.base_offset));
    let path = shared.dir.join(names::log(swap.base_offset) + names::SWAP);
    let end = scan_end_offset(shared, &path, swap)?;
    let dir = disk.open_dir(&shared.dir)?;
    for old in segments.iter().filter(|old| swap.base_offset < old.base_offset && old.base_offset < end) {
        remove_if_exists(disk, &shared.dir.join(names::log(old.base_offset)))?;
    }
    dir.sync()?;
    disk.rename(&path, &log)?;
    dir.sync()?;
    segments.retain(|old| old.base_offset < swap.base_offset || old.base_offset >= end.max(swap.base_offset + 1));
    let at = segments.partition_point(|old| old.base_offset < swap.base_offset);
    segments.insert(at, swap);
    Ok(())
}

/// Returns the offset after the last valid batch in a segment file.
///
/// A compacted `.swap` file can end earlier than the old segments that it replaces. An old segment that starts at or
/// after the returned offset contains only records that compaction discarded.
pub(crate) fn scan_end_offset(shared: &Shared, path: &Path, segment_file: SegmentFile) -> io::Result<Offset> {
    let file = shared.files.disk().open(path, OpenMode::Read)?;
    let mut scan = Scan::new(file, segment_file.len, segment_file.base_offset, Offset::MAX, Offset::MAX, &[]);
    loop {
        match scan.next()? {
            ScanItem::Batch { .. } => {}
            // The scan continues past a corrupt batch to find any valid batches after it.
            ScanItem::Invalid { .. } if scan.resync()?.is_some() => {}
            ScanItem::Invalid { .. } | ScanItem::End => return Ok(scan.expected_offset()),
        }
    }
}
