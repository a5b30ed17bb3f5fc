//! The disk space that is reserved for metadata, so that topics and records can be deleted on a full disk
//! (`docs/decisions/storage.md`).
//!
//! A placeholder file occupies the space. [`ReservingDisk`] wraps the broker's disk: if an important write finds the
//! disk full, it shrinks the placeholder and repeats the write. Until the placeholder has regained its size, less
//! important writes fail as if the disk were still full.

use std::ffi::OsStr;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use chronik_env::fs::{Dir, DirEntry, DirLock, Disk, File, IoMeter, OpenMode, Space, is_disk_full};
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_storage::journal::{self, Journal};
use parking_lot::Mutex;
use tracing::{info, warn};

/// Name of the placeholder file. Its contents have no meaning.
const FILE_NAME: &str = ".reserve";
/// The number of bytes that are released beyond the size of a write. It is small, because another application may take
/// whatever the write leaves.
const STEP_BYTES: u64 = 64 << 10;
/// The reserve grows to at most the available space divided by this number, so that it does not fill a small disk.
const AVAILABLE_SPACE_DIVISOR: u64 = 16;
/// The journal grows to at most the node's memory divided by this number, because a replay reads all of it.
const JOURNAL_MEMORY_DIVISOR: u64 = 4;

/// The importance of a write, from lowest to highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// Segments, the journal and new partition directories, which never use the reserve.
    Records,
    /// The other files of a partition, which recovery and retention write. They may use a quarter of the reserve.
    Auxiliary,
    /// The metadata log and the other files at the top level of the data directory, which may use all of the reserve.
    Metadata,
}

impl Priority {
    /// Returns the lowest priority that may write if the reserve has `held_bytes` left of its `full_bytes`.
    fn lowest_allowed(held_bytes: u64, full_bytes: u64) -> Priority {
        match full_bytes.saturating_sub(held_bytes) {
            0 => Priority::Records,
            used_bytes if used_bytes <= full_bytes / 4 => Priority::Auxiliary,
            _ => Priority::Metadata,
        }
    }
}

/// A disk that keeps space in a data directory for its most important writes. Clones share the same reserve.
#[derive(Clone)]
pub(crate) struct ReservingDisk(Arc<Reserve>);

struct Reserve {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    /// `log.dirs.reserved.bytes`
    max_bytes: u64,
    /// The lowest [`Priority`] that may use more disk space.
    lowest_allowed: AtomicU8,
    /// Whether [`ReservingDisk::lend`] is running.
    is_lent: AtomicBool,
    /// The lock is held while the placeholder is resized.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The size of the placeholder before it was first shrunk, or 0 if the reserve is not in use.
    full_bytes: u64,
    /// Whether this process has tried to allocate the placeholder. A copied data directory can contain a sparse one.
    has_allocated: bool,
    has_reported_error: bool,
}

impl ReservingDisk {
    /// Wraps `disk` without accessing it. [`ReservingDisk::replenish`] allocates the reserve.
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: PathBuf, max_bytes: u64) -> Self {
        let lowest_allowed = AtomicU8::new(Priority::Records as u8);
        ReservingDisk(Arc::new(Reserve {
            disk,
            data_dir,
            max_bytes,
            lowest_allowed,
            is_lent: AtomicBool::new(false),
            state: Mutex::default(),
        }))
    }

    /// Runs `replay`, whose writes may use all of the reserve because deleting the journal returns the space.
    pub(crate) fn lend<T>(&self, replay: impl FnOnce() -> T) -> T {
        self.0.is_lent.store(true, Ordering::Relaxed);
        let result = replay();
        self.0.is_lent.store(false, Ordering::Relaxed);
        result
    }

    /// Resizes the reserve as far as the free space allows, and limits `journal` to what can be replayed with the
    /// reserve and with `memory_bytes`. Call this periodically. Blocks the calling thread.
    pub(crate) fn replenish(&self, journal: &Journal, memory_bytes: Option<u64>) {
        let max_bytes = memory_bytes.map_or(u64::MAX, |bytes| bytes / JOURNAL_MEMORY_DIVISOR);
        self.resize(journal.growth_bytes().min(max_bytes));
        journal.set_max_bytes(self.max_journal_bytes().min(max_bytes));
    }

    /// Returns the size in bytes of the largest journal that can be replayed on a full disk, with a margin for partly
    /// used blocks. Without a reserve, there is no limit. Blocks the calling thread.
    fn max_journal_bytes(&self) -> u64 {
        match self.0.disk.placeholder_bytes(&self.0.data_dir.join(FILE_NAME)) {
            Ok(0) | Err(_) => u64::MAX,
            Ok(held_bytes) => held_bytes - held_bytes / 8,
        }
    }

    /// Brings the reserve toward its configured size plus `extra_bytes`, unless it is disabled.
    fn resize(&self, extra_bytes: u64) {
        let max_bytes = if self.0.max_bytes == 0 { 0 } else { self.0.max_bytes.saturating_add(extra_bytes) };
        let mut state = self.0.state.lock();
        if let Err(e) = self.0.resize(&mut state, max_bytes)
            && !is_disk_full(&e)
            && !std::mem::replace(&mut state.has_reported_error, true)
        {
            warn!(dir = %self.0.data_dir.display(),
                "cannot reserve disk space for metadata, so topics may not be deletable if the disk fills up \
                 completely. Keep log.dirs.min.free.bytes well above 0: {e}");
        }
    }
}

impl Reserve {
    fn priority_of(&self, path: &Path) -> Priority {
        let is_in = |dir: &Path| path.parent() == Some(dir);
        let is_segment = matches!(path.extension().and_then(OsStr::to_str), Some("log" | "begin" | "cleaned" | "swap"));
        if self.is_lent.load(Ordering::Relaxed) {
            Priority::Metadata
        } else if path.file_name().is_some_and(|name| journal::FILE_NAMES.iter().any(|journal| name == *journal)) {
            Priority::Records
        } else if is_in(&self.data_dir) || is_in(&self.data_dir.join(chronik_metadata_log::log::local::DIRECTORY)) {
            Priority::Metadata
        } else if is_segment {
            Priority::Records
        } else {
            Priority::Auxiliary
        }
    }

    fn allows(&self, priority: Priority) -> bool {
        priority as u8 >= self.lowest_allowed.load(Ordering::Relaxed)
    }

    /// Runs `write`, which needs about `bytes` of space, and repeats it for as long as the disk is full and more of the
    /// reserve can be released.
    fn with_space<T>(&self, priority: Priority, bytes: u64, write: &dyn Fn() -> io::Result<T>) -> io::Result<T> {
        let mut step_bytes = STEP_BYTES;
        loop {
            match write() {
                // If the reserve cannot be released, the caller gets the error of its own write.
                Err(e) if is_disk_full(&e) && self.release(priority, bytes + step_bytes, &e).unwrap_or(false) => {}
                result => return result,
            }
            step_bytes = self.max_bytes.min(2 * step_bytes);
        }
    }

    /// Releases up to `bytes` for a write that failed with `error`, and returns whether it released any.
    fn release(&self, priority: Priority, bytes: u64, error: &io::Error) -> io::Result<bool> {
        if priority == Priority::Records || is_injected(Fault::NoMetadataReserve) {
            return Ok(false);
        }
        let mut state = self.state.lock();
        let path = self.data_dir.join(FILE_NAME);
        let held_bytes = self.disk.placeholder_bytes(&path)?;
        let full_bytes = state.full_bytes.max(held_bytes);
        let kept_bytes = held_bytes.saturating_sub(bytes);
        let lowest_allowed = Priority::lowest_allowed(kept_bytes, full_bytes);
        // If the file system has plenty of free space, it lacks something else, such as inodes.
        let lacks_bytes = error.kind() == io::ErrorKind::QuotaExceeded
            || self.disk.space(&self.data_dir)?.free_bytes < held_bytes.saturating_add(bytes);
        if kept_bytes == held_bytes || priority < lowest_allowed || !lacks_bytes {
            return Ok(false);
        }
        // Less important writes are stopped first, so that they cannot take the released space.
        self.lowest_allowed.store(lowest_allowed as u8, Ordering::Relaxed);
        if std::mem::replace(&mut state.full_bytes, full_bytes) == 0 {
            warn!(
                reserved_bytes = full_bytes,
                "using the disk space that is reserved for metadata. Records are rejected until you free space, for \
                 example by deleting topics or records"
            );
        }
        self.disk.resize_placeholder(&path, kept_bytes).map(|()| true)
    }

    fn resize(&self, state: &mut State, max_bytes: u64) -> io::Result<()> {
        let path = self.data_dir.join(FILE_NAME);
        let held_bytes = self.disk.placeholder_bytes(&path)?;
        let available_bytes = held_bytes.saturating_add(self.disk.space(&self.data_dir)?.free_bytes);
        let share_bytes = available_bytes / AVAILABLE_SPACE_DIVISOR / STEP_BYTES * STEP_BYTES;
        // The rest of the last release stays free, because the next metadata write would release it again.
        let possible_bytes = available_bytes.saturating_sub(2 * STEP_BYTES);
        let new_bytes = share_bytes.max(state.full_bytes).min(possible_bytes).max(held_bytes).min(max_bytes);
        let is_first = !std::mem::replace(&mut state.has_allocated, true);
        if new_bytes != held_bytes || is_first && new_bytes > 0 {
            self.disk.resize_placeholder(&path, new_bytes)?;
        }
        let lowest_allowed = Priority::lowest_allowed(new_bytes, state.full_bytes.min(max_bytes));
        self.lowest_allowed.store(lowest_allowed as u8, Ordering::Relaxed);
        if lowest_allowed == Priority::Records && std::mem::take(&mut state.full_bytes) > 0 {
            info!(reserved_bytes = new_bytes, "restored the disk space that is reserved for metadata");
        }
        Ok(())
    }
}

// A method with a default implementation would otherwise silently bypass the wrapped disk.
#[deny(clippy::missing_trait_methods)]
impl Disk for ReservingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        if mode == OpenMode::Read {
            return self.0.disk.open(path, mode);
        }
        // Retention must be able to create an empty segment before it deletes the active one.
        let priority = self.0.priority_of(path);
        let file = self.0.with_space(priority.max(Priority::Auxiliary), 0, &|| self.0.disk.open(path, mode))?;
        Ok(Arc::new(ReservingFile { file, priority, reserve: self.0.clone() }))
    }

    /// Creates the directory of a partition or of the metadata log. All other directories are created with
    /// [`Disk::create_dir_all`].
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if path == self.0.data_dir.join(chronik_metadata_log::log::local::DIRECTORY) {
            return self.0.with_space(Priority::Metadata, 0, &|| self.0.disk.create_dir(path));
        }
        if !self.0.allows(Priority::Records) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.0.disk.create_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.with_space(Priority::Metadata, 0, &|| self.0.disk.create_dir_all(path))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.with_space(self.0.priority_of(from), 0, &|| self.0.disk.rename(from, to))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.disk.list(dir)
    }

    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.disk.names(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.disk.exists(path)
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        self.0.disk.canonicalize(path)
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        self.0.disk.make_private(dir)
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn Dir>> {
        self.0.disk.open_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.disk.sync_dir(dir)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.0.disk.space(path)
    }

    fn placeholder_bytes(&self, path: &Path) -> io::Result<u64> {
        self.0.disk.placeholder_bytes(path)
    }

    fn resize_placeholder(&self, path: &Path, bytes: u64) -> io::Result<()> {
        self.0.disk.resize_placeholder(path, bytes)
    }

    fn is_using_reserve(&self) -> bool {
        !self.0.allows(Priority::Records)
    }

    fn page_cache_id(&self, dir: &Path) -> Option<String> {
        self.0.disk.page_cache_id(dir)
    }

    fn io_meter(&self, dir: &Path) -> Option<IoMeter> {
        self.0.disk.io_meter(dir)
    }

    fn lock(&self, dir: &Path, name: &str) -> io::Result<Option<Box<dyn DirLock>>> {
        self.0.disk.lock(dir, name)
    }

    fn run_concurrently(&self, work: &(dyn Fn() + Sync)) {
        self.0.disk.run_concurrently(work);
    }
}

/// A writable file of a [`ReservingDisk`].
struct ReservingFile {
    file: Arc<dyn File>,
    priority: Priority,
    reserve: Arc<Reserve>,
}

#[deny(clippy::missing_trait_methods)]
impl File for ReservingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_all_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        if !self.reserve.allows(self.priority) && offset + bytes > self.file.len()? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.reserve.with_space(self.priority, bytes, &|| self.file.write_all_at(parts, offset))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.file.is_empty()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn is_linked(&self) -> io::Result<bool> {
        self.file.is_linked()
    }

    fn identity(&self) -> Option<u64> {
        self.file.identity()
    }

    fn prefetch(&self, offset: u64, len: usize) {
        self.file.prefetch(offset, len);
    }

    fn is_cached(&self, offset: u64) -> bool {
        self.file.is_cached(offset)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }
}

#[cfg(test)]
mod tests {
    use chronik_env::sim_disk::SimDisk;

    use super::*;

    const MIB: u64 = 1 << 20;
    const SEGMENT: &str = "/data/t-0/00000000000000000000.log";
    const INDEX: &str = "/data/t-0/00000000000000000000.index";
    const METADATA: &str = "/data/__meta-0/00000000000000000000.log";

    /// Returns a disk with a reserve of at most 4 MiB in `/data`.
    fn disks(capacity: u64) -> (SimDisk, ReservingDisk) {
        let inner = SimDisk::new(1);
        inner.set_capacity(capacity);
        for dir in ["/data/t-0", "/data/__meta-0"] {
            inner.create_dir_all(Path::new(dir)).expect("the directory is created");
        }
        let disk = ReservingDisk::new(Arc::new(inner.clone()), "/data".into(), 4 * MIB);
        disk.resize(0);
        (inner, disk)
    }

    fn held_bytes(disk: &ReservingDisk) -> u64 {
        disk.placeholder_bytes(&Path::new("/data").join(FILE_NAME)).expect("the size is readable")
    }

    /// Appends `bytes` to a file, and returns whether the write succeeded.
    fn append(disk: &ReservingDisk, path: &str, bytes: u64) -> bool {
        let file = disk.open(Path::new(path), OpenMode::Create).expect("the file opens");
        file.write_all_at(&[&vec![0; bytes as usize]], file.len().expect("the length is readable")).is_ok()
    }

    #[test]
    fn reserve_takes_a_small_share_of_a_small_disk() {
        assert_eq!([MIB / 2, 32 * MIB, 1 << 40].map(|capacity| held_bytes(&disks(capacity).1)), [0, 2 * MIB, 4 * MIB]);
    }

    #[test]
    fn reserve_grows_and_shrinks_with_the_journal() {
        let (_, disk) = disks(1 << 40);
        disk.resize(12 * MIB);
        assert_eq!(disk.max_journal_bytes(), 14 * MIB);
        disk.resize(0);
        assert!(held_bytes(&disk) == 4 * MIB && !disk.is_using_reserve());
    }

    #[test]
    fn released_space_goes_to_the_most_important_writes_until_it_is_restored() {
        let (inner, disk) = disks(1 << 40);
        inner.set_capacity(4 * MIB);
        assert!(!append(&disk, SEGMENT, 1) && !disk.is_using_reserve());
        assert!(append(&disk, INDEX, 1) && disk.is_using_reserve());
        assert!(!append(&disk, SEGMENT, 1), "records must not take the rest of the released space");
        assert!(!append(&disk, INDEX, MIB), "partition files may use only a quarter of the reserve");
        assert!(append(&disk, METADATA, 3 * MIB));
        assert!(!append(&disk, INDEX, 1));
        // A node that has moved a corrupt metadata log aside must be able to create a new one (seed 12883).
        disk.remove_dir_all(Path::new("/data/__meta-0")).expect("the directory is removed");
        assert!(
            disk.create_dir(Path::new("/data/u-0")).is_err() && disk.create_dir(Path::new("/data/__meta-0")).is_ok()
        );
        assert!(append(&disk, METADATA, 3 * MIB));

        inner.set_capacity(6 * MIB);
        disk.resize(0);
        assert!(disk.is_using_reserve() && !append(&disk, SEGMENT, 1), "the reserve must get the freed space first");
        inner.set_capacity(8 * MIB);
        disk.resize(0);
        assert_eq!(held_bytes(&disk), 4 * MIB);
        assert!(!disk.is_using_reserve() && append(&disk, SEGMENT, 1));
    }
}
