//! Resources shared by all logs of a broker: the disk, the read buffer pool, and bounded caches of open segment files
//! and loaded indexes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use chronik_env::block::BlockPool;
use chronik_env::fs::Disk;
use parking_lot::Mutex;

use crate::segment::Segment;

/// The default limit on open segment files across all logs.
pub const DEFAULT_OPEN_FILES: u64 = 4096;
/// The default memory limit for the indexes of closed segments across all logs, in bytes.
pub const DEFAULT_INDEX_BYTES: u64 = 64 << 20;

/// The cache of open segment files and loaded indexes that all logs of a broker share. Cloning is cheap.
///
/// A segment file is opened on first use. When the limit is reached, files are closed using second-chance (approximate
/// LRU) eviction. A file with unflushed data stays open regardless. If the number of unflushed files reaches the limit,
/// [`crate::Log::should_sync`] returns `true`.
#[derive(Clone)]
pub struct FileCache(Arc<Inner>);

struct Inner {
    disk: Arc<dyn Disk>,
    pool: BlockPool,
    open: Mutex<ClockCache>,
    indexes: Mutex<ClockCache>,
    /// The current number of files and directories that are open because they are waiting for an fsync.
    unsynced: Arc<AtomicU64>,
    open_files: u64,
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
        FileCache::with_limits(disk, pool, DEFAULT_OPEN_FILES, DEFAULT_INDEX_BYTES)
    }

    /// Creates a cache for at most `open_files` segment files and `index_bytes` bytes of indexes.
    pub fn with_limits(disk: Arc<dyn Disk>, pool: BlockPool, open_files: u64, index_bytes: u64) -> Self {
        let new_cache = |limit| Mutex::new(ClockCache { queue: VecDeque::new(), total: 0, limit });
        let (open, indexes) = (new_cache(open_files), new_cache(index_bytes));
        FileCache(Arc::new(Inner { disk, pool, open, indexes, unsynced: Arc::default(), open_files }))
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.0.disk
    }

    pub(crate) fn pool(&self) -> &BlockPool {
        &self.0.pool
    }

    /// Wraps a file or directory so that it counts toward the limit on unflushed files.
    pub(crate) fn track_unsynced<T: ?Sized>(&self, handle: Arc<T>) -> UnsyncedHandle<T> {
        self.0.unsynced.fetch_add(1, Ordering::Relaxed);
        UnsyncedHandle { handle, count: self.0.unsynced.clone() }
    }

    /// Returns whether the number of unflushed files and directories has reached the open file limit.
    pub(crate) fn too_many_unsynced(&self) -> bool {
        self.0.unsynced.load(Ordering::Relaxed) >= self.0.open_files
    }

    /// Registers a newly opened segment file, and closes other files if the limit is exceeded.
    pub(crate) fn register_file(&self, segment: &Arc<Segment>) {
        self.0.open.lock().admit(segment, 1, Segment::take_file_used, Segment::close_file);
    }

    /// Registers newly loaded indexes, and evicts other indexes if the memory limit is exceeded.
    pub(crate) fn register_indexes(&self, segment: &Arc<Segment>, bytes: u64) {
        self.0.indexes.lock().admit(segment, bytes, Segment::take_indexes_used, Segment::drop_indexes);
    }
}

/// A cache with second-chance (CLOCK) eviction. `total` is always the sum of the costs in `queue`.
struct ClockCache {
    queue: VecDeque<(Weak<Segment>, u64)>,
    total: u64,
    limit: u64,
}

impl ClockCache {
    fn admit(&mut self, segment: &Arc<Segment>, cost: u64, used: impl Fn(&Segment) -> bool, evict: impl Fn(&Segment)) {
        let mut second_chances = self.queue.len();
        while self.total + cost > self.limit
            && let Some((candidate, size)) = self.queue.pop_front()
        {
            match candidate.upgrade() {
                Some(segment) if second_chances > 0 && used(&segment) => {
                    second_chances -= 1;
                    self.queue.push_back((candidate, size));
                    continue;
                }
                Some(segment) => evict(&segment),
                None => {}
            }
            self.total -= size;
        }
        self.queue.push_back((Arc::downgrade(segment), cost));
        self.total += cost;
    }
}
