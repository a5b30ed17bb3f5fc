//! A log segment: its file, its indexes and cached read positions.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use chronik_env::fs::{File, OpenMode, read_exact_at};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::Offset;
use parking_lot::{Mutex, RwLock};

use crate::index::Indexes;
use crate::names;
use crate::shared::Shared;

/// The number of recent read end positions cached per segment, so that sequential consumers skip the index lookup.
const HINT_COUNT: usize = 4;

const UNKNOWN_TIMESTAMP: i64 = i64::MIN;

/// A log segment, shared by the writer and all readers. Truncation creates a new `Segment`, so the size of an existing
/// one never shrinks.
pub(crate) struct Segment {
    pub base_offset: Offset,
    /// The time in milliseconds at which this process opened or created the segment. It determines the segment's age if
    /// no record has a timestamp.
    pub created_ms: i64,
    /// The size in bytes that is visible to readers. It covers only complete batches and never decreases.
    size: AtomicU64,
    /// The position below which reads have verified all CRCs.
    verified_to: AtomicU64,
    /// The file position at which the current run of the broker started writing. Earlier bytes were already in the
    /// file.
    written_from: u64,
    file: ArcSwapOption<OpenFile>,
    /// Whether this segment was replaced, by compaction or by restarting the log empty at a new offset. If so, its file
    /// name may refer to a different file.
    replaced: AtomicBool,
    file_used: AtomicBool,
    indexes_used: AtomicBool,
    indexes: RwLock<IndexState>,
    /// The maximum timestamp, cached for use while the indexes are not loaded. [`UNKNOWN_TIMESTAMP`] if it is not
    /// cached.
    cached_max_timestamp: AtomicI64,
    hints: Mutex<Hints>,
}

struct OpenFile(Arc<dyn File>);

/// The state of a segment's indexes.
enum IndexState {
    /// The indexes are not in memory and must be read from disk or rebuilt.
    Unloaded,
    /// The indexes are in memory and read-only. They may be dropped at any time to free memory.
    Loaded(Arc<Indexes>),
    /// The indexes are being appended to, so they must stay in memory.
    Writable(Box<Indexes>),
}

#[derive(Default)]
struct Hints {
    next: usize,
    ends: [ReadEnd; HINT_COUNT],
}

/// The place at which a read has ended, and at which its reader is likely to continue.
#[derive(Clone, Copy, Default)]
struct ReadEnd {
    offset: Offset,
    position: u32,
    /// Whether the read was large and had to wait for the disk.
    is_cold: bool,
}

impl Segment {
    pub fn new(base_offset: Offset, size: u64, created_ms: i64) -> Arc<Self> {
        Arc::new(Segment {
            base_offset,
            created_ms,
            size: AtomicU64::new(size),
            verified_to: AtomicU64::new(0),
            written_from: size,
            file: ArcSwapOption::empty(),
            replaced: AtomicBool::new(false),
            file_used: AtomicBool::new(false),
            indexes_used: AtomicBool::new(false),
            indexes: RwLock::new(IndexState::Unloaded),
            cached_max_timestamp: AtomicI64::new(UNKNOWN_TIMESTAMP),
            hints: Mutex::new(Hints {
                next: 0,
                ends: [ReadEnd { offset: Offset::UNKNOWN, ..ReadEnd::default() }; HINT_COUNT],
            }),
        })
    }

    pub fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    /// Makes the first `size` bytes visible to readers. Only the writer may call this.
    pub fn publish(&self, size: u64) {
        debug_assert!(size >= self.size.load(Ordering::Relaxed));
        self.size.store(size, Ordering::Release);
    }

    /// Records that the CRCs of the batches in the byte range `from..to` were verified.
    pub fn mark_verified(&self, from: u64, to: u64) {
        if from <= self.verified_to.load(Ordering::Relaxed) {
            self.verified_to.fetch_max(to, Ordering::Relaxed);
        }
    }

    /// Returns the position up to which the bytes from `position` can be served without verifying their CRCs.
    pub fn verified_end(&self, position: u64) -> u64 {
        let verified_to = self.verified_to.load(Ordering::Relaxed);
        if self.written_from <= position.max(verified_to) { self.size() } else { verified_to }
    }

    /// Returns whether this process wrote all bytes from `position` on, and they number at most `max_bytes`.
    pub fn is_recent(&self, position: u64, max_bytes: u64) -> bool {
        position >= self.written_from && self.size().saturating_sub(position) <= max_bytes
    }

    /// Calls `f` with the indexes. Returns `None` if they are not in memory.
    pub fn with_loaded_indexes<R>(&self, f: impl FnOnce(&Indexes) -> R) -> Option<R> {
        match &*self.indexes.read() {
            IndexState::Writable(indexes) => Some(f(indexes)),
            IndexState::Loaded(indexes) => Some(f(indexes)),
            IndexState::Unloaded => None,
        }
    }

    pub fn path(&self, shared: &Shared) -> PathBuf {
        shared.dir.join(names::log(self.base_offset))
    }

    /// Returns the segment file, opening it if necessary. Fails with `NotFound` if it must be opened but the segment
    /// was replaced or deleted.
    pub fn file(self: &Arc<Self>, shared: &Shared) -> io::Result<Arc<dyn File>> {
        if let Some(open) = &*self.file.load() {
            self.file_used.store(true, Ordering::Relaxed);
            return Ok(open.0.clone());
        }
        let _names = shared.lock_names_shared();
        if self.is_replaced() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let file = shared.files.disk().open(&self.path(shared), OpenMode::ReadWrite)?;
        self.cache_file(shared, file.clone());
        Ok(file)
    }

    /// Returns the maximum timestamp of the first batch in milliseconds, or -1 if there is none. After a truncation, a
    /// segment may contain only a corrupt fragment that is shorter than a header.
    pub fn first_timestamp(self: &Arc<Self>, shared: &Shared) -> io::Result<i64> {
        if self.size() < HEADER_LEN as u64 {
            return Ok(-1);
        }
        let mut bytes = [0; HEADER_LEN];
        read_exact_at(&*self.file(shared)?, &mut bytes, 0)?;
        Ok(BatchHeader::parse(&bytes).map_or(-1, |header| header.max_timestamp))
    }

    /// Caches the open file and registers it with the shared file cache.
    pub fn cache_file(self: &Arc<Self>, shared: &Shared, file: Arc<dyn File>) {
        if self.file.swap(Some(Arc::new(OpenFile(file)))).is_none() {
            shared.files.register_file(self);
        }
    }

    /// Marks the segment as replaced. The caller must hold the guard from [`Shared::lock_names_exclusive`].
    pub fn set_replaced(&self) {
        self.replaced.store(true, Ordering::Release);
    }

    pub fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Acquire)
    }

    pub fn close_file(&self) {
        self.file.store(None);
    }

    pub fn take_file_used(&self) -> bool {
        self.file_used.swap(false, Ordering::Relaxed)
    }

    pub fn take_indexes_used(&self) -> bool {
        self.indexes_used.swap(false, Ordering::Relaxed)
    }

    /// Calls `f` with the indexes, loading them if necessary.
    pub fn with_indexes<R>(self: &Arc<Self>, shared: &Shared, f: impl FnOnce(&Indexes) -> R) -> io::Result<R> {
        match &*self.indexes.read() {
            IndexState::Writable(indexes) => return Ok(f(indexes)),
            IndexState::Loaded(indexes) => {
                self.indexes_used.store(true, Ordering::Relaxed);
                return Ok(f(indexes));
            }
            IndexState::Unloaded => {}
        }
        let size = self.size();
        let loaded = Arc::new(shared.load_indexes(self, size)?);
        self.cache_indexes(shared, loaded.clone(), size);
        Ok(f(&loaded))
    }

    /// Caches indexes that cover `size` bytes, unless indexes are already loaded or the segment has grown.
    pub fn cache_indexes(self: &Arc<Self>, shared: &Shared, loaded: Arc<Indexes>, size: u64) {
        let memory = loaded.memory_bytes();
        {
            let mut state = self.indexes.write();
            if !matches!(*state, IndexState::Unloaded) || self.size() != size {
                return;
            }
            *state = IndexState::Loaded(loaded);
        }
        shared.files.register_indexes(self, memory);
    }

    /// Returns the maximum timestamp of any batch in milliseconds, or -1 if there is none.
    pub fn max_timestamp(self: &Arc<Self>, shared: &Shared) -> io::Result<i64> {
        if !matches!(*self.indexes.read(), IndexState::Unloaded) {
            return self.with_indexes(shared, Indexes::max_timestamp);
        }
        let cached = self.cached_max_timestamp.load(Ordering::Relaxed);
        if cached != UNKNOWN_TIMESTAMP {
            return Ok(cached);
        }
        let largest = match shared.summary(self.base_offset, self.size())? {
            Some(summary) => summary.max_timestamp,
            None => self.with_indexes(shared, Indexes::max_timestamp)?,
        };
        self.cached_max_timestamp.store(largest, Ordering::Relaxed);
        Ok(largest)
    }

    /// Loads the indexes and makes them writable. Only the writer may call this, and must do so before it writes to the
    /// file.
    pub fn make_indexes_writable(self: &Arc<Self>, shared: &Shared) -> io::Result<()> {
        if matches!(*self.indexes.read(), IndexState::Writable(_)) {
            return Ok(());
        }
        let indexes = self.with_indexes(shared, Indexes::clone)?;
        *self.indexes.write() = IndexState::Writable(Box::new(indexes));
        self.cached_max_timestamp.store(UNKNOWN_TIMESTAMP, Ordering::Relaxed);
        Ok(())
    }

    /// Drops read-only indexes and the cached maximum timestamp after the log file has changed.
    pub fn invalidate_indexes(&self) {
        self.drop_indexes();
        self.cached_max_timestamp.store(UNKNOWN_TIMESTAMP, Ordering::Relaxed);
    }

    /// Calls `f` with the writable indexes. Returns `None` if the indexes are not writable.
    pub fn update_indexes<R>(&self, f: impl FnOnce(&mut Indexes) -> R) -> Option<R> {
        match &mut *self.indexes.write() {
            IndexState::Writable(indexes) => Some(f(indexes)),
            _ => None,
        }
    }

    /// Finalizes the indexes when appends end, and returns them. They become read-only and may be dropped from memory.
    /// Returns `None` if they are not writable.
    pub fn seal_indexes(self: &Arc<Self>, shared: &Shared) -> Option<Arc<Indexes>> {
        let sealed = {
            let mut state = self.indexes.write();
            match std::mem::replace(&mut *state, IndexState::Unloaded) {
                IndexState::Writable(mut indexes) => {
                    indexes.seal();
                    Arc::new(*indexes)
                }
                other => {
                    *state = other;
                    return None;
                }
            }
        };
        self.cache_indexes(shared, sealed.clone(), self.size());
        Some(sealed)
    }

    pub fn drop_indexes(&self) {
        let mut state = self.indexes.write();
        if matches!(*state, IndexState::Loaded(_)) {
            *state = IndexState::Unloaded;
        }
    }

    /// Returns the position at which to continue reading from `offset`, if a recent read ended there.
    pub fn hint(&self, offset: Offset) -> Option<u64> {
        let hints = self.hints.lock();
        hints.ends.iter().find(|end| end.offset == offset).map(|end| u64::from(end.position))
    }

    /// Records that a read ended at `position` and that `offset` is the next offset to read.
    pub fn add_hint(&self, offset: Offset, position: u64) {
        let mut hints = self.hints.lock();
        if hints.ends.iter().all(|end| end.offset != offset) {
            let at = hints.next;
            hints.ends[at] = ReadEnd { offset, position: position as u32, is_cold: false };
            hints.next = (at + 1) % HINT_COUNT;
        }
    }

    /// Records that the recent read that ended at `offset` was large and had to wait for the disk.
    pub fn mark_cold_read(&self, offset: Offset) {
        self.hints.lock().ends.iter_mut().for_each(|end| end.is_cold |= end.offset == offset);
    }

    /// Returns whether a read from `offset` continues one that was passed to [`Segment::mark_cold_read`].
    pub fn continues_cold_read(&self, offset: Offset) -> bool {
        self.hints.lock().ends.iter().any(|end| end.offset == offset && end.is_cold)
    }
}
