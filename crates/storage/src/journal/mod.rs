//! The write-ahead journal that all logs of a data directory share (`docs/decisions/storage.md`).
//!
//! A log writes a batch to its segment file as usual. Unless the log is busy, it also *stages* a copy here.
//! [`Journal::commit`] makes the staged batches of all logs durable with one fsync. Only the replay after a crash reads
//! the journal.
//!
//! The journal alternates between two files. When the active one is large, it is *sealed*, and the other one takes its
//! place. [`Journal::checkpoint`] has the logs flushed and then *retires* the sealed file for reuse. If the journal
//! cannot take a batch, the log must be flushed instead, so a full journal is slow but never blocks a writer.

mod backlog;
mod contents;
mod file;
mod format;
mod log;
mod replay;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use chronik_env::fs::{Disk, is_resource_exhausted};
use chronik_env::random::Random;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{Offset, PartitionKey};
use parking_lot::{Condvar, Mutex, MutexGuard};

use self::backlog::BusyLogs;
use self::file::JournalFile;
use self::format::{Generation, Location, LogEnd};
pub(crate) use self::log::JournaledBatches;

/// The names of the journal's files in the data directory.
pub const FILE_NAMES: [&str; 2] = ["0.journal", "1.journal"];
/// The default size in bytes at which the active file is sealed if it has the batches of few logs.
pub const DEFAULT_CHECKPOINT_BYTES: u64 = 16 << 20;
/// The number of logs above which that size grows in proportion, because a checkpoint needs an fsync for each log. By
/// default, such an fsync then covers 128 KiB on average.
const LOGS_BEFORE_GROWTH: u64 = 128;
/// The largest factor by which that size grows. It bounds the duration of a replay.
const MAX_GROWTH: u64 = 8;
/// The number of bytes beyond that size at which the active file accepts no more batches. It is reached only if
/// checkpoints are slow.
const MAX_OVERRUN_BYTES: u64 = 48 << 20;
/// The number of staged bytes at which the journal accepts no more batches until the next commit starts.
const MAX_STAGED_BYTES: usize = 8 << 20;
/// The capacity in bytes that a buffer for staged entries keeps, however little of it is used.
const RETAINED_BUFFER_BYTES: usize = 256 << 10;

/// The journal of one data directory.
pub struct Journal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    random: Random,
    min_checkpoint_bytes: u64,
    state: Mutex<State>,
    busy_logs: BusyLogs,
    /// Condition variable that is signaled when a commit ends.
    committed: Condvar,
}

/// The result of one commit, which is unset until it ends. It is `true` if the entries are durable.
type Commit = OnceLock<bool>;

/// The contents of one commit.
#[derive(Default)]
struct Staged {
    /// The encoded entries.
    entries: Vec<u8>,
    /// The encoded entries that the block's summary repeats.
    summary: Vec<u8>,
    /// The number of offsets in the batches.
    offsets: u64,
    /// The logs that have batches, by directory name.
    logs: BTreeMap<Arc<str>, (PartitionKey, LogEnd)>,
}

struct State {
    status: Status,
    staged: Staged,
    next_commit: Arc<Commit>,
    /// The commit that is being written.
    running_commit: Option<Arc<Commit>>,
    /// An empty buffer that replaces the staged entries when a commit starts.
    spare_buffer: Vec<u8>,
    generation: Generation,
    /// The file of the current generation, or `None` while a commit uses it.
    active: Option<JournalFile>,
    /// The size of the current generation in bytes, including a commit that is being written.
    active_bytes: u64,
    /// The size of the sealed generation in bytes, or 0 if there is none.
    sealed_bytes: u64,
    /// The size in bytes at which the active file is sealed, if `max_bytes` allows it.
    checkpoint_bytes: u64,
    /// The `checkpoint_bytes` of the sealed generation, or 0 if there is none.
    sealed_checkpoint_bytes: u64,
    /// The limit for both generations together; see [`Journal::set_max_bytes`].
    max_bytes: u64,
    /// Whether a checkpoint could not seal the active file, because a commit was using it.
    is_seal_requested: bool,
    /// The other file, which is either sealed or retired. It is `None` while a checkpoint uses it.
    standby: Option<JournalFile>,
    /// The logs that may have entries on disk, by directory name, with the last generation that contains one.
    logs: BTreeMap<Arc<str>, (PartitionKey, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Writable,
    /// A commit lacked disk space or file descriptors. No batches are accepted until the next checkpoint ends.
    Exhausted,
    /// An I/O error has left the files in an unknown state.
    Failed,
    /// [`Journal::close`] has been called.
    Closed,
}

impl Journal {
    /// Replays the journal that a crash has left in the data directory `dir`, and returns an empty journal.
    /// Call this before any log is opened. The active file is sealed at `checkpoint_bytes`, or later if many logs
    /// use the journal.
    ///
    /// # Errors
    ///
    /// Returns an I/O error, with the path in its message, if the journal or a log in it cannot be read or written.
    /// The journal is then kept for the next attempt.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, random: Random, checkpoint_bytes: u64) -> io::Result<Journal> {
        replay::replay(&*disk, dir, &random)?;
        let [active, standby] = JournalFile::both(dir).map(Some);
        let state = State {
            status: Status::Writable,
            staged: Staged::default(),
            next_commit: Arc::default(),
            running_commit: None,
            spare_buffer: Vec::new(),
            generation: Generation { number: 0, salt: random.next_u64() },
            active,
            active_bytes: 0,
            sealed_bytes: 0,
            checkpoint_bytes,
            sealed_checkpoint_bytes: 0,
            max_bytes: u64::MAX,
            is_seal_requested: false,
            standby,
            logs: BTreeMap::new(),
        };
        let state = Mutex::new(state);
        Ok(Journal {
            disk,
            dir: dir.to_owned(),
            random,
            min_checkpoint_bytes: checkpoint_bytes,
            state,
            busy_logs: BusyLogs::default(),
            committed: Condvar::new(),
        })
    }

    /// Limits the size of the batches that a replay may have to restore, so that reserved disk space can hold them.
    pub fn set_max_bytes(&self, max_bytes: u64) {
        self.state.lock().max_bytes = max_bytes;
    }

    /// Returns by how many bytes the limit of [`Journal::set_max_bytes`] should be raised because many logs use the
    /// journal.
    pub fn growth_bytes(&self) -> u64 {
        let state = self.state.lock();
        3 * (state.checkpoint_bytes.max(state.sealed_checkpoint_bytes) - self.min_checkpoint_bytes)
    }

    /// Returns the size of the active file as a fraction of the size at which it is sealed or has no more room. The
    /// result is at least 1 if the journal accepts no batches.
    pub fn fill_ratio(&self) -> f64 {
        let state = self.state.lock();
        let room_bytes = state.seal_bytes().min(state.max_bytes.saturating_sub(state.sealed_bytes));
        let has_room = room_bytes > 0 && state.status == Status::Writable;
        if has_room { state.active_bytes as f64 / room_bytes as f64 } else { 1.0 }
    }

    /// Stages a batch of a log, and returns the commit that will write it and make the log durable below
    /// `durable_offset`. Returns `None` if the journal does not accept the batch.
    fn stage(
        &self,
        (name, key): (&Arc<str>, PartitionKey),
        location: Location,
        (header, body): (&BatchHeader, &[u8]),
        durable_offset: Offset,
    ) -> Option<Arc<Commit>> {
        let batch = [&header.to_bytes()[..], body];
        let mut state = self.state.lock();
        let staged_bytes = state.staged.entries.len();
        if state.status != Status::Writable
            || staged_bytes >= MAX_STAGED_BYTES
            || state.active_bytes >= state.checkpoint_bytes.saturating_add(MAX_OVERRUN_BYTES)
            || state.sealed_bytes + state.active_bytes + (staged_bytes + body.len()) as u64 > state.max_bytes
        {
            return None;
        }
        let staged = &mut state.staged;
        format::put_batch(&mut staged.entries, name, location, batch);
        if header.is_control() {
            format::put_batch(&mut staged.summary, name, location, batch);
        }
        staged.offsets += header.next_offset().0.abs_diff(header.base_offset.0);
        staged.logs.insert(name.clone(), (key, LogEnd { offset: header.next_offset(), durable_offset }));
        Some(state.next_commit.clone())
    }

    /// Returns whether [`Journal::revoke`] needs a commit for the partition directory `name`.
    pub fn has_entries(&self, name: &str) -> bool {
        self.state.lock().has_entries(name)
    }

    /// Durably marks all entries for the partition directory `name` as obsolete. Performs no I/O if there are none.
    ///
    /// # Errors
    ///
    /// Returns an error if the commit fails. Unless the disk is full, the journal cannot be used afterward.
    pub fn revoke(&self, name: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.has_entries(name) || is_injected(Fault::RevocationSkipped) {
            return Ok(());
        }
        if !state.is_open() {
            return Err(io::Error::other("the journal has failed or is closed"));
        }
        format::put_revocation(&mut state.staged.entries, name);
        format::put_revocation(&mut state.staged.summary, name);
        state.staged.logs.remove(name);
        let commit = state.next_commit.clone();
        if !self.finish(&mut state, &commit, |write| write())? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.logs.remove(name);
        Ok(())
    }

    /// Returns whether entries are waiting for a commit that has not started.
    pub fn has_staged(&self) -> bool {
        !self.state.lock().staged.entries.is_empty()
    }

    /// Blocks until all batches that were staged before the call have been committed. Afterward, call
    /// [`crate::Log::complete_commits`] on their logs. If the disk is full or the open file limit is reached, the
    /// commit is dropped without an error, and those logs need a flush instead.
    ///
    /// Concurrent callers share commits. If this caller has to write one, `run` receives a function that it must call
    /// once. That function writes and flushes everything that is staged by then.
    ///
    /// # Errors
    ///
    /// Returns an error if a write or fsync fails. The journal cannot be used afterward.
    pub fn commit(&self, run: impl FnOnce(&mut dyn FnMut())) -> io::Result<()> {
        let mut state = self.state.lock();
        let commit =
            if state.staged.entries.is_empty() { state.running_commit.as_ref() } else { Some(&state.next_commit) };
        commit.cloned().map_or(Ok(()), |commit| self.finish(&mut state, &commit, run).map(drop))
    }

    /// Waits for `commit` or writes it, and returns whether it is durable.
    fn finish(
        &self,
        state: &mut MutexGuard<'_, State>,
        commit: &Arc<Commit>,
        run: impl FnOnce(&mut dyn FnMut()),
    ) -> io::Result<bool> {
        while commit.get().is_none() && state.active.is_none() {
            self.committed.wait(state);
        }
        if commit.get().is_none()
            && state.is_open()
            && let Some(mut file) = state.active.take()
        {
            let mut written = Err(io::Error::other("internal error: the commit was not written"));
            MutexGuard::unlocked(state, || run(&mut || written = self.write_staged(&mut file)));
            (state.active_bytes, state.running_commit) = (file.used_bytes(), None);
            state.active = Some(file);
            _ = commit.set(written.is_ok());
            self.committed.notify_all();
            if let Err(error) = written {
                if !is_resource_exhausted(&error) {
                    state.status = Status::Failed;
                    return Err(error);
                }
                if state.is_open() {
                    state.status = Status::Exhausted;
                }
                // The staged batches may follow batches of the dropped commit.
                state.staged.logs.values_mut().for_each(|(_, end)| end.durable_offset = Offset(0));
            }
            if state.status == Status::Exhausted || state.is_seal_requested || state.is_due_for_seal() {
                self.seal(state);
            }
        }
        match commit.get() {
            Some(true) => Ok(true),
            _ if state.status == Status::Failed => Err(io::Error::other("an earlier write to the journal has failed")),
            _ => Ok(false),
        }
    }

    /// Writes the staged entries to `file` as one block, and flushes it.
    fn write_staged(&self, file: &mut JournalFile) -> io::Result<()> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let next = Staged { entries: std::mem::take(&mut state.spare_buffer), ..Staged::default() };
        let mut staged = std::mem::replace(&mut state.staged, next);
        let generation = state.generation;
        state.logs.extend(staged.logs.iter().map(|(name, (key, _))| (name.clone(), (*key, generation.number))));
        state.running_commit = Some(std::mem::take(&mut state.next_commit));
        state.active_bytes += staged.entries.len() as u64;
        drop(guard);
        staged.logs.iter().for_each(|(name, (_, end))| format::put_end(&mut staged.summary, name, *end));
        let written = file.append(&*self.disk, generation, &staged);
        let mut entries = staged.entries;
        let needed_capacity = RETAINED_BUFFER_BYTES.max(4 * entries.len());
        entries.clear();
        entries.shrink_to(needed_capacity);
        self.state.lock().spare_buffer = entries;
        written
    }

    /// Starts a new generation in the other file, unless either file is in use or the active one is empty.
    fn seal(&self, state: &mut State) {
        if let (Some(active), Some(standby)) = (&mut state.active, &mut state.standby)
            && active.is_written
            && !standby.is_written
        {
            std::mem::swap(active, standby);
            state.generation = Generation { number: state.generation.number + 1, salt: self.random.next_u64() };
            state.sealed_bytes = std::mem::take(&mut state.active_bytes);
            state.is_seal_requested = false;
            state.sealed_checkpoint_bytes = state.checkpoint_bytes;
            // Many logs with little traffic need no larger files.
            let min_bytes = self.min_checkpoint_bytes;
            let max_bytes = state.sealed_bytes.min(min_bytes) * MAX_GROWTH;
            let wanted_bytes = (min_bytes / LOGS_BEFORE_GROWTH).saturating_mul(state.logs.len() as u64);
            state.checkpoint_bytes = wanted_bytes.min(max_bytes).max(min_bytes);
        }
    }

    /// Returns whether a sealed file is waiting for [`Journal::checkpoint`].
    pub fn needs_checkpoint(&self) -> bool {
        let state = self.state.lock();
        state.is_open() && state.standby.as_ref().is_some_and(|standby| standby.is_written)
    }

    /// Retires the sealed file, after sealing the active one if there is none. If a commit is running, that commit
    /// seals the file when it ends. If the journal has had no commit since the previous call, releases its disk space
    /// and memory instead. Does nothing during another checkpoint.
    ///
    /// `flush` receives the logs that have entries. It must flush everything that was appended to them before it was
    /// called, and return whether that succeeded.
    ///
    /// # Errors
    ///
    /// Returns an I/O error if the file cannot be retired. The journal cannot be used afterward.
    pub fn checkpoint(&self, flush: impl FnOnce(Vec<PartitionKey>) -> bool) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.is_open() {
            return Ok(());
        }
        self.seal(&mut state);
        if state.active.is_none() && state.standby.as_ref().is_some_and(|standby| !standby.is_written) {
            state.is_seal_requested = true;
            return Ok(());
        }
        let Some(mut file) = state.standby.take() else { return Ok(()) };
        let keeps_space = file.is_written && state.status == Status::Writable;
        let generation = state.generation.number;
        let logs = state.logs.values().filter(|_| file.is_written).map(|(key, _)| *key).collect();
        let retired = MutexGuard::unlocked(&mut state, || match file.is_written {
            true if flush(logs) => file.retire(&*self.disk, keeps_space),
            false if file.has_space() => file.retire(&*self.disk, false),
            _ => Ok(()),
        });
        let retired = retired.or_else(|error| if is_resource_exhausted(&error) { Ok(()) } else { Err(error) });
        let is_retired = !file.is_written;
        state.standby = Some(file);
        if retired.is_err() {
            state.status = Status::Failed;
        } else if is_retired {
            state.sealed_bytes = 0;
            state.sealed_checkpoint_bytes = 0;
            state.logs.retain(|_, (_, last_generation)| *last_generation >= generation);
            if state.status == Status::Exhausted {
                state.status = Status::Writable;
            }
            if !keeps_space {
                state.checkpoint_bytes = self.min_checkpoint_bytes;
                state.release_unused();
            }
            // A file that has reached its maximum size gets no more commits that would seal it.
            if state.is_due_for_seal() {
                self.seal(&mut state);
            }
        }
        retired
    }

    /// Deletes the journal's files. All logs must be flushed and must accept no more appends.
    ///
    /// # Errors
    ///
    /// Returns an I/O error if a file cannot be deleted. The next [`Journal::open`] then replays it, which is harmless.
    pub fn close(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        while state.active.is_none() {
            self.committed.wait(&mut state);
        }
        state.status = Status::Closed;
        let mut files = JournalFile::both(&self.dir);
        files.sort_by_key(|file| state.active.as_ref().is_some_and(|active| active.path == file.path));
        files.iter().try_for_each(|file| file.delete(&*self.disk))
    }
}

impl State {
    fn has_entries(&self, name: &str) -> bool {
        self.logs.contains_key(name) || self.staged.logs.contains_key(name)
    }

    /// Returns the size at which the active file is sealed. The next one must have space to grow during the checkpoint.
    fn seal_bytes(&self) -> u64 {
        self.checkpoint_bytes.min(self.max_bytes / 3)
    }

    fn is_due_for_seal(&self) -> bool {
        self.active_bytes >= self.seal_bytes()
    }

    fn is_open(&self) -> bool {
        matches!(self.status, Status::Writable | Status::Exhausted)
    }

    /// Frees the buffers of an idle journal, and exchanges its files so that the next checkpoint shrinks the other one.
    fn release_unused(&mut self) {
        self.spare_buffer = Vec::new();
        self.staged.entries.shrink_to_fit();
        if let (Some(active), Some(standby)) = (&mut self.active, &mut self.standby)
            && !active.is_written
        {
            std::mem::swap(active, standby);
        }
    }
}
