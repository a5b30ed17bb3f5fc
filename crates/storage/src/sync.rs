//! Tracking of a log's unflushed writes, and the jobs ("sync tickets") that flush them.
//!
//! A ticket runs on any thread, without access to the [`crate::Log`]. It flushes the segment files, then the
//! directories that have new entries. Finally, it writes the *auxiliary files* (indexes, producer snapshots and the
//! leader epoch checkpoint), which must not reach the disk before the data that they describe.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use chronik_env::fs::{Dir, Disk, File, is_resource_exhausted, replace_file_without_dir_sync};
use chronik_protocol::types::Offset;
use parking_lot::Mutex;

use crate::files::{FileCache, UnsyncedHandle};
use crate::shared::Shared;

/// The maximum number of uncompleted flush jobs tracked per log. At the limit, the log forgets all but the oldest job,
/// which may be running. The writes of the forgotten jobs stay pending until a later flush.
const MAX_TICKETS: usize = 4096;

/// A flush job that makes all records below an offset durable. At most one such job per log may run at a time.
pub struct SyncTicket {
    shared: Arc<Shared>,
    end_offset: Offset,
    /// The sequence number of the last write that this flush job covers. It also identifies the job.
    last_change: u64,
    /// The segment files to flush, with their base offsets.
    files: Vec<(Offset, Arc<dyn File>)>,
    dirs: Vec<Arc<dyn Dir>>,
    aux_files: Vec<PendingOp>,
    /// Whether writing the index, snapshot and checkpoint files was deferred to the next flush, because the disk was
    /// full or the open file limit was reached.
    postponed: AtomicBool,
}

/// A write or deletion of an index, snapshot or checkpoint file, performed after the log data is durable.
#[derive(Clone)]
enum AuxFileOp {
    Write(PathBuf, Bytes),
    Remove(PathBuf),
}

impl AuxFileOp {
    fn path(&self) -> &Path {
        match self {
            AuxFileOp::Write(path, _) | AuxFileOp::Remove(path) => path,
        }
    }
}

/// A write or deletion of an index, snapshot or checkpoint file that is waiting for the next flush.
#[derive(Clone)]
struct PendingOp {
    change: u64,
    op: AuxFileOp,
    /// The sequence number of the latest operation performed on this file, or `CANCELED`. Every pending operation on
    /// the file checks this shared counter, so that a slow, older flush job cannot overwrite a newer version.
    applied: Arc<AtomicU64>,
}

const CANCELED: u64 = u64::MAX;

impl SyncTicket {
    /// Returns the offset below which all records are durable once [`SyncTicket::run`] succeeds.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Returns whether this is the first flush of a new segment, which also flushes its directory.
    pub fn has_new_segment(&self) -> bool {
        !self.dirs.is_empty()
    }

    /// Returns whether this flush also writes index, snapshot or checkpoint files, each of which needs an fsync.
    pub fn has_aux_files(&self) -> bool {
        !self.aux_files.is_empty()
    }

    /// Flushes the log data and blocks until it is durable. Then durably writes the index, snapshot and checkpoint
    /// files. If the disk is full or the open file limit is reached, this second step is left to the next flush and is
    /// not an error.
    ///
    /// # Errors
    ///
    /// Returns an error if an fsync or write fails or a segment file was deleted externally. The state on disk is then
    /// unknown, so the caller must call [`crate::Log::mark_failed`].
    pub fn run(&self) -> io::Result<()> {
        if self.shared.is_abandoned() {
            // The log is being deleted, so its data does not need to be durable.
            return Ok(());
        }
        self.files.iter().try_for_each(|(_, file)| self.shared.sync_segment(&**file))?;
        self.dirs.iter().try_for_each(|dir| dir.sync())?;
        self.shared
            .unless_abandoned(|| self.check_files_exist().and_then(|()| self.write_or_postpone_aux_files()))
            .unwrap_or(Ok(()))
    }

    /// Returns an error if a flushed segment file was deleted externally, because its data would not survive a restart.
    fn check_files_exist(&self) -> io::Result<()> {
        for (base_offset, file) in &self.files {
            if file.is_linked()? {
                continue;
            }
            // The segment file has been unlinked. That is expected if retention or compaction did it: either the
            // segment is no longer in the log's segment list, or a new file exists at the same path. Otherwise the file
            // was deleted externally.
            let segments = self.shared.segments.load();
            let Some(segment) = segments.iter().find(|segment| segment.base_offset == *base_offset) else { continue };
            let path = segment.path(&self.shared);
            if !self.shared.files.disk().exists(&path)? {
                return Err(io::Error::other(format!(
                    "segment file {} was deleted externally while the broker was writing to it",
                    path.display()
                )));
            }
        }
        Ok(())
    }

    fn write_or_postpone_aux_files(&self) -> io::Result<()> {
        match self.write_aux_files() {
            // The existing index, snapshot and checkpoint files are intact, so their new versions can be written later.
            Err(error) if is_resource_exhausted(&error) => {
                self.postponed.store(true, Ordering::Release);
                Ok(())
            }
            written => written,
        }
    }

    fn write_aux_files(&self) -> io::Result<()> {
        if self.aux_files.is_empty() {
            return Ok(());
        }
        let disk = self.shared.files.disk();
        let _guard = self.shared.aux_files_lock.lock();
        let dir = disk.open_dir(&self.shared.dir)?;
        let is_due = |pending: &&PendingOp| pending.applied.load(Ordering::Relaxed) < pending.change;
        let due: Vec<&PendingOp> = self.aux_files.iter().filter(is_due).collect();
        for pending in &due {
            if let AuxFileOp::Write(path, contents) = &pending.op {
                replace_file_without_dir_sync(disk, path, contents)?;
            }
        }
        dir.sync().map_err(io::Error::other)?;
        // Old producer snapshots are deleted only after the new ones are durable, so that a crash cannot lose both. A
        // crash may undo the deletion. That is harmless, because any operation that invalidates snapshots flushes the
        // directory first.
        for pending in &due {
            if let AuxFileOp::Remove(path) = &pending.op {
                remove_if_exists(disk, path)?;
            }
        }
        due.iter().for_each(|pending| pending.applied.store(pending.change, Ordering::Relaxed));
        Ok(())
    }

    /// Returns whether writing the index, snapshot and checkpoint files was deferred to the next flush.
    pub(crate) fn has_postponed(&self) -> bool {
        self.postponed.load(Ordering::Acquire)
    }
}

pub(crate) fn remove_if_exists(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The unflushed writes of one log. Each write has a sequence number, so that a completed flush job clears exactly the
/// writes that it covered.
#[derive(Default)]
pub(crate) struct PendingWrites {
    changes: u64,
    /// The segment files with unflushed data, as (sequence number of the last write, base offset, file). They stay open
    /// until they are flushed.
    files: Vec<(u64, Offset, UnsyncedHandle<dyn File>)>,
    /// The directories with unflushed entries. They are opened in advance, so that flushing cannot fail at the open
    /// file limit.
    dirs: Vec<(u64, UnsyncedHandle<dyn Dir>)>,
    aux_files: Vec<PendingOp>,
    /// For each uncompleted flush job, the sequence number of the last write that it covers.
    tickets: Mutex<Vec<u64>>,
}

impl PendingWrites {
    /// Records a write to the segment that starts at `base_offset`.
    pub fn add_file(&mut self, base_offset: Offset, file: &Arc<dyn File>, files: &FileCache) {
        self.changes += 1;
        match self.files.iter_mut().find(|(_, base, _)| *base == base_offset) {
            Some((change, _, _)) => *change = self.changes,
            None => self.files.push((self.changes, base_offset, files.track_unsynced(file.clone()))),
        }
    }

    /// Records that a directory has a new entry to flush.
    pub fn add_dir(&mut self, dir: Box<dyn Dir>, files: &FileCache) {
        self.changes += 1;
        self.dirs.push((self.changes, files.track_unsynced(dir.into())));
    }

    /// Schedules an index, snapshot or checkpoint file to be replaced after all log data written so far is durable.
    pub fn schedule_write(&mut self, path: PathBuf, contents: Vec<u8>) {
        self.schedule(AuxFileOp::Write(path, contents.into()));
    }

    pub fn schedule_remove(&mut self, path: PathBuf) {
        self.schedule(AuxFileOp::Remove(path));
    }

    fn schedule(&mut self, op: AuxFileOp) {
        self.changes += 1;
        let existing = self.aux_files.iter().position(|existing| existing.op.path() == op.path());
        let applied = existing.map_or_else(Arc::default, |at| self.aux_files.remove(at).applied);
        self.aux_files.push(PendingOp { change: self.changes, op, applied });
    }

    /// Cancels the pending writes and deletions of the files at `paths`. After this returns, no flush job is performing
    /// them or will perform them.
    pub fn cancel(&mut self, paths: &[PathBuf], shared: &Shared) {
        let _guard = shared.aux_files_lock.lock();
        self.aux_files.retain(|pending| {
            let is_kept = paths.iter().all(|path| path != pending.op.path());
            if !is_kept {
                pending.applied.store(CANCELED, Ordering::Relaxed);
            }
            is_kept
        });
    }

    /// Returns the file of the segment at `base_offset` if it has unflushed data.
    pub fn file(&self, base_offset: Offset) -> Option<&Arc<dyn File>> {
        self.files.iter().find(|(_, base, _)| *base == base_offset).map(|(_, _, handle)| handle.handle())
    }

    /// Returns whether all segment files from offset `from` on with unflushed data are known to have a directory entry.
    pub fn are_files_linked(&self, from: Offset) -> bool {
        self.files.iter().all(|(_, base, file)| *base < from || file.handle().is_linked().unwrap_or(false))
    }

    pub fn remove_file(&mut self, base_offset: Offset) {
        self.files.retain(|(_, base, _)| *base != base_offset);
    }

    /// Flushes the pending directory entries, which makes the names of new segments durable but not their contents.
    pub fn sync_dirs(&mut self) -> io::Result<()> {
        self.dirs.iter().try_for_each(|(_, dir)| dir.handle().sync())?;
        self.dirs.clear();
        Ok(())
    }

    /// Returns whether a write or deletion of the file at `path` is waiting for the next flush.
    pub fn is_pending(&self, path: &Path) -> bool {
        self.aux_files.iter().any(|pending| pending.op.path() == path)
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.dirs.is_empty() && self.aux_files.is_empty()
    }

    /// Discards all pending writes, because they are already durable or obsolete. Uncompleted flush jobs are
    /// invalidated.
    pub fn clear(&mut self) {
        *self = PendingWrites { changes: self.changes, ..PendingWrites::default() };
    }

    /// Returns a job that flushes all pending writes, or `None` if there are none.
    pub fn ticket(&self, shared: &Arc<Shared>, end_offset: Offset) -> Option<SyncTicket> {
        if self.is_empty() {
            return None;
        }
        let mut tickets = self.tickets.lock();
        if tickets.last() != Some(&self.changes) {
            if tickets.len() == MAX_TICKETS {
                tickets.truncate(1);
            }
            tickets.push(self.changes);
        }
        Some(SyncTicket {
            shared: shared.clone(),
            end_offset,
            last_change: self.changes,
            files: self.files.iter().map(|(_, base, handle)| (*base, handle.handle().clone())).collect(),
            dirs: self.dirs.iter().map(|(_, dir)| dir.handle().clone()).collect(),
            aux_files: self.aux_files.clone(),
            postponed: AtomicBool::new(false),
        })
    }

    /// Clears the pending writes that the flush job `ticket` made durable. Returns `false` if the job was invalidated,
    /// for example by a log reset.
    pub fn complete(&mut self, ticket: &SyncTicket) -> bool {
        let tickets = self.tickets.get_mut();
        let last_change = ticket.last_change;
        let Some(at) = tickets.iter().position(|existing| *existing == last_change) else { return false };
        tickets.drain(..=at);
        self.files.retain(|(change, _, _)| *change > last_change);
        self.dirs.retain(|(change, _)| *change > last_change);
        if !ticket.has_postponed() {
            self.aux_files.retain(|pending| pending.change > last_change);
        }
        true
    }
}
