//! Resources shared by all logs of a broker: the disk, the read buffer pool, and bounded caches of open segment files
//! and loaded indexes.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use chronik_env::block::BlockPool;
use chronik_env::fs::{Disk, is_disk_full, is_resource_exhausted};
use parking_lot::Mutex;

use crate::segment::Segment;

/// The default limit on open segment files across all logs.
pub const DEFAULT_OPEN_FILES: u64 = 4096;
/// The default memory limit for the indexes of closed segments across all logs, in bytes.
pub const DEFAULT_INDEX_BYTES: u64 = 64 << 20;

/// The cache of open segment files and loaded indexes that all logs of a broker share. Cloning is cheap.
///
/// A segment file is opened on first use. When the limit is reached, files are closed using second-chance (approximate
/// LRU) eviction.
///
/// The logs also share a budget of file descriptors. Files with unflushed data and files that are being sent stay open
/// regardless of the cache, so the cache shrinks by their number. That number is bounded too:
///
/// | Share of the budget | Effect |
/// |---|---|
/// | 1/2 unflushed | [`crate::Log::should_sync`] returns `true`, as it does at the limit of the cache |
/// | 3/4 unflushed | [`FileCache::is_exhausted`] returns `true`, and writers must wait for flushes |
/// | 1/8 being sent | [`crate::LogReader::slice`] returns `None` |
#[derive(Clone)]
pub struct FileCache(Arc<Inner>);

struct Inner {
    disk: Arc<dyn Disk>,
    pool: BlockPool,
    open: Mutex<ClockCache>,
    indexes: Mutex<ClockCache>,
    /// The current number of files and directories that are open because they are waiting for an fsync.
    unsynced: Arc<AtomicU64>,
    /// A value of which each file slice holds a clone, so that the reference count is the number of slices plus one.
    slices: Arc<()>,
    appended_bytes: AtomicU64,
    open_files: u64,
    index_bytes: u64,
    descriptors: u64,
}

/// An open file or directory that needs an fsync. It counts toward the limit on unflushed files until it is dropped.
pub(crate) struct UnsyncedHandle<T: ?Sized> {
    handle: Arc<T>,
    count: Arc<AtomicU64>,
}

impl<T: ?Sized> UnsyncedHandle<T> {
    pub fn handle(&self) -> &Arc<T> {
        &self.handle
    }
}

impl<T: ?Sized> Drop for UnsyncedHandle<T> {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl FileCache {
    /// Creates a cache with the limits [`DEFAULT_OPEN_FILES`] and [`DEFAULT_INDEX_BYTES`].
    pub fn new(disk: Arc<dyn Disk>, pool: BlockPool) -> Self {
        FileCache::with_limits(disk, pool, DEFAULT_OPEN_FILES, DEFAULT_INDEX_BYTES, u64::MAX)
    }

    /// Creates a cache for at most `open_files` segment files and `index_bytes` bytes of indexes. The logs may use
    /// `descriptors` file descriptors in total.
    pub fn with_limits(
        disk: Arc<dyn Disk>,
        pool: BlockPool,
        open_files: u64,
        index_bytes: u64,
        descriptors: u64,
    ) -> Self {
        let (open, indexes, unsynced, slices, appended_bytes) = Default::default();
        FileCache(Arc::new(Inner {
            disk,
            pool,
            open,
            indexes,
            unsynced,
            slices,
            appended_bytes,
            open_files,
            index_bytes,
            descriptors,
        }))
    }

    /// Returns whether so many files are waiting for an fsync that no log should be written until some are flushed.
    pub fn is_exhausted(&self) -> bool {
        self.0.unsynced.load(Ordering::Relaxed) >= self.0.descriptors / 4 * 3
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.0.disk
    }

    pub(crate) fn pool(&self) -> &BlockPool {
        &self.0.pool
    }

    /// Returns the total size of the batches that all logs have appended.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.0.appended_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn count_appended(&self, bytes: u64) {
        self.0.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Wraps a file or directory so that it counts toward the limit on unflushed files.
    pub(crate) fn track_unsynced<T: ?Sized>(&self, handle: Arc<T>) -> UnsyncedHandle<T> {
        self.0.unsynced.fetch_add(1, Ordering::Relaxed);
        UnsyncedHandle { handle, count: self.0.unsynced.clone() }
    }

    /// Returns whether so many files and directories are unflushed that every further write should be flushed.
    pub(crate) fn too_many_unsynced(&self) -> bool {
        self.0.unsynced.load(Ordering::Relaxed) >= self.0.open_files.min(self.0.descriptors / 2)
    }

    /// Returns the lease for one more file slice, or `None` if slices already keep too many files open.
    pub(crate) fn lease_slice(&self) -> Option<Arc<()>> {
        (self.slice_count() < self.0.descriptors / 8).then(|| self.0.slices.clone())
    }

    fn slice_count(&self) -> u64 {
        Arc::strong_count(&self.0.slices) as u64 - 1
    }

    /// Registers a newly opened segment file, and closes other files if the limit is exceeded.
    pub(crate) fn register_file(&self, segment: &Arc<Segment>) {
        let available = self.0.descriptors.saturating_sub(self.0.unsynced.load(Ordering::Relaxed) + self.slice_count());
        let limit = self.0.open_files.min(available);
        let evicted = self.0.open.lock().admit(segment, (1, limit), Segment::take_file_used);
        // The lock is released first, because the last close of an unlinked file frees its blocks.
        evicted.iter().for_each(|segment| segment.close_file());
    }

    /// Closes all cached files if `error` means that the process has run out of file descriptors, so that a retry can
    /// succeed. This happens despite the budget if the limit was lowered at runtime or the whole system has run out.
    pub fn close_files_after(&self, error: &io::Error) {
        if is_resource_exhausted(error) && !is_disk_full(error) {
            let ClockCache { queue, .. } = std::mem::take(&mut *self.0.open.lock());
            queue.iter().filter_map(|(segment, _)| segment.upgrade()).for_each(|segment| segment.close_file());
        }
    }

    /// Registers newly loaded indexes, and evicts other indexes if the memory limit is exceeded.
    pub(crate) fn register_indexes(&self, segment: &Arc<Segment>, bytes: u64) {
        let limit = self.0.index_bytes;
        let evicted = self.0.indexes.lock().admit(segment, (bytes, limit), Segment::take_indexes_used);
        evicted.iter().for_each(|segment| segment.drop_indexes());
    }
}

/// A cache with second-chance (CLOCK) eviction. `total` is always the sum of the costs in `queue`.
#[derive(Default)]
struct ClockCache {
    queue: VecDeque<(Weak<Segment>, u64)>,
    total: u64,
}

impl ClockCache {
    /// Adds `segment`, and returns the segments that were evicted to make room for it.
    fn admit(
        &mut self,
        segment: &Arc<Segment>,
        (cost, limit): (u64, u64),
        used: impl Fn(&Segment) -> bool,
    ) -> Vec<Arc<Segment>> {
        let mut evicted = Vec::new();
        let mut second_chances = self.queue.len();
        while self.total + cost > limit
            && let Some((candidate, size)) = self.queue.pop_front()
        {
            match candidate.upgrade() {
                Some(segment) if second_chances > 0 && used(&segment) => {
                    second_chances -= 1;
                    self.queue.push_back((candidate, size));
                    continue;
                }
                segment => evicted.extend(segment),
            }
            self.total -= size;
        }
        self.queue.push_back((Arc::downgrade(segment), cost));
        self.total += cost;
        evicted
    }
}
