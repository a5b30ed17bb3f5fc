//! Operations on the simulated disk, represented as values that can be recorded, replayed or discarded in a crash.

use std::sync::Arc;

/// The unique number of a file or directory. Numbers are never reused.
pub type Inode = u64;

/// The inode of the root directory.
pub const ROOT: Inode = 0;

/// A recorded change or sync. Reads are not recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// The creation of a file or directory.
    Create {
        /// The parent directory.
        dir: Inode,
        /// The name of the new entry.
        name: Arc<str>,
        /// The new file or directory.
        inode: Inode,
        /// Whether the new entry is a directory.
        is_dir: bool,
    },
    /// The removal of a directory entry.
    Remove {
        /// The parent directory.
        dir: Inode,
        /// The name of the removed entry.
        name: Arc<str>,
        /// The file or directory that the entry referred to.
        inode: Inode,
    },
    /// A rename, possibly between directories.
    Rename {
        /// The source directory.
        from_dir: Inode,
        /// The old name.
        from_name: Arc<str>,
        /// The destination directory.
        to_dir: Inode,
        /// The new name.
        to_name: Arc<str>,
        /// The renamed file or directory.
        inode: Inode,
        /// The inode that `to_name` referred to before the rename, if any.
        replaced: Option<Inode>,
    },
    /// A write to a file.
    Write {
        /// The file that is written.
        inode: Inode,
        /// The byte position at which the write starts.
        offset: u64,
        /// The written bytes.
        data: Arc<[u8]>,
    },
    /// A truncation or extension of a file.
    SetLen {
        /// The file that is resized.
        inode: Inode,
        /// The new size in bytes.
        len: u64,
    },
    /// A successful file sync.
    SyncData {
        /// The file that is synced.
        inode: Inode,
    },
    /// A successful directory sync.
    SyncDir {
        /// The directory that is synced.
        dir: Inode,
    },
    /// A failed file sync. Some of the dirty data became durable, and the rest never will.
    FailedSync {
        /// The file whose sync failed.
        inode: Inode,
        /// The RNG seed that selects which of the file's unsynced changes became durable despite the failed sync.
        seed: u64,
    },
}

impl Op {
    /// Returns whether the operation changes a file's contents or size.
    pub fn is_data(&self) -> bool {
        matches!(self, Op::Write { .. } | Op::SetLen { .. })
    }

    /// Returns whether the operation changes a directory's entries.
    pub fn is_entry(&self) -> bool {
        matches!(self, Op::Create { .. } | Op::Remove { .. } | Op::Rename { .. })
    }
}
