//! The file system interface, implemented by the real disk and the simulated disk, and helpers to read and atomically
//! replace files.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

/// The access and creation mode for [`Disk::open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file read-only.
    Read,
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Opens a file for reading and writing, and creates it if it is missing. An existing file is not truncated.
    Create,
    /// Creates a file for reading and writing, and fails if it already exists.
    CreateNew,
}

/// An entry in a directory listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The name of the entry, without its parent path.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// The file size in bytes, or 0 for a directory.
    pub len: u64,
}

/// Returns whether an operation failed because the disk is full or too many files are open.
///
/// Such an operation can be retried later: it changed nothing, except that it may have written bytes past the end of
/// the valid data. Do not apply this test to an fsync error, because a failed fsync must never be retried.
pub fn is_resource_exhausted(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    is_disk_full(error) || matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

/// Returns whether an operation failed with `EIO`, which indicates a bad sector or an unresponsive device.
pub fn is_unreadable(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    error.raw_os_error() == Some(EIO)
}

/// Returns whether an operation failed because the disk is full (`ENOSPC`) or the user's disk quota is exceeded
/// (`EDQUOT`).
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The free space and total size of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The number of bytes available to an unprivileged process.
    pub free_bytes: u64,
    /// The size of the file system in bytes.
    pub total_bytes: u64,
}

/// The totals of reads and writes since an arbitrary time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoCounters {
    /// The number of bytes that a device has finished transferring, for any process.
    pub device_bytes: u64,
    /// The number of operations that the device has completed.
    pub device_operations: u64,
    /// The number of bytes that this process has read from any device or written to the page cache.
    pub process_bytes: u64,
}

/// A function that returns the current [`IoCounters`] if they are available. It never waits for the device.
pub type IoMeter = Box<dyn Fn() -> Option<IoCounters> + Send + Sync>;

/// An exclusive lock on a directory. The lock is released when this value is dropped or the process exits.
pub trait DirLock: Send + Sync {
    /// Returns whether the locked path still refers to the directory that was locked. It returns `false` if the
    /// directory was removed, unmounted or replaced, in which case writes to that path would go to a different
    /// location.
    ///
    /// # Errors
    ///
    /// Returns an error if the metadata of the path cannot be read. A missing path is not an error.
    fn is_in_place(&self) -> io::Result<bool>;
}

/// A file system. Paths are absolute or relative to the working directory. Callers must validate any path component
/// that comes from a client. New files and directories are accessible only to their owner.
pub trait Disk: Send + Sync + 'static {
    /// Opens or creates a file, depending on `mode`.
    ///
    /// # Errors
    ///
    /// Returns `NotFound` or `AlreadyExists` if the requirement of `mode` is not met, or another I/O error.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
    /// Creates a directory. The new entry is durable only after [`Disk::sync_dir`] on the parent.
    ///
    /// # Errors
    ///
    /// Returns `NotFound` if the parent is missing, `AlreadyExists` if the path exists, or another I/O error.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and any missing parents. Each new entry is durable only after [`Disk::sync_dir`] on its
    /// parent.
    ///
    /// # Errors
    ///
    /// Returns an error if a directory cannot be created. An existing directory is not an error.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Removes a file. Handles that are already open remain usable.
    ///
    /// # Errors
    ///
    /// Returns `NotFound` if the file does not exist, or another I/O error.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and all of its contents.
    ///
    /// # Errors
    ///
    /// Returns `NotFound` if the directory does not exist, or another I/O error. Some of the contents may already have
    /// been removed.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Renames `from` to `to`, atomically replacing `to` if it exists. The rename is durable only after
    /// [`Disk::sync_dir`] on the parent directories.
    ///
    /// # Errors
    ///
    /// Returns `NotFound` if `from` does not exist, or another I/O error, for example if `to` is a non-empty directory.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Returns the entries of a directory with their types and sizes, sorted by name.
    ///
    /// # Errors
    ///
    /// Returns an error if `dir` is missing, is not a directory or cannot be read.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;
    /// Returns the sorted names in a directory. This is cheaper than [`Disk::list`] because it does not stat each
    /// entry.
    ///
    /// # Errors
    ///
    /// Returns an error if `dir` is missing, is not a directory or cannot be read.
    fn names(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Returns whether a file or directory exists at `path`.
    ///
    /// # Errors
    ///
    /// Returns an error if the check itself fails, for example because permission is denied.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Returns the absolute form of `path`, with all symbolic links and `..` components resolved. The default
    /// implementation is for a disk without links, and does not support `..`.
    ///
    /// # Errors
    ///
    /// Returns `NotFound` if the path does not exist, or another I/O error.
    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        let is_found = !path.components().any(|part| part == Component::ParentDir) && self.exists(path)?;
        if is_found { Ok(Path::new("/").join(path)) } else { Err(io::ErrorKind::NotFound.into()) }
    }
    /// Removes the permissions of the group and of other users from `dir` and from the entries in it. The default
    /// implementation is for a disk without permissions.
    ///
    /// # Errors
    ///
    /// Returns `NotFound` if `dir` does not exist, or the first I/O error, for example if another user owns a file.
    fn make_private(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Opens a directory so that it can be synced later. Call this before changing the directory's entries, so that
    /// running out of file descriptors fails the operation while the directory is still unchanged.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory is missing or cannot be opened.
    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn Dir>>;
    /// Opens and fsyncs a directory.
    ///
    /// # Errors
    ///
    /// Returns the error of [`Disk::open_dir`] or [`Dir::sync`]. The call can be retried if it failed because too many
    /// files are open.
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.open_dir(dir)?.sync()
    }
    /// Returns the free space and total size of the file system that contains `path`.
    ///
    /// # Errors
    ///
    /// Returns an error if `path` does not exist or the file system cannot be queried.
    fn space(&self, path: &Path) -> io::Result<Space>;
    /// Returns the size in bytes of the placeholder at `path`, or 0 if it does not exist. See
    /// [`Disk::resize_placeholder`].
    ///
    /// # Errors
    ///
    /// Returns an error if the file's metadata cannot be read.
    fn placeholder_bytes(&self, _path: &Path) -> io::Result<u64> {
        Ok(0)
    }
    /// Creates or resizes a placeholder, which is a file that occupies `bytes` of disk space without being written.
    /// Its contents are unspecified. Shrinking it succeeds on a full disk.
    ///
    /// # Errors
    ///
    /// Returns `StorageFull` if too little space is free, `Unsupported` if the file system cannot allocate space in
    /// advance, or another I/O error.
    fn resize_placeholder(&self, _path: &Path, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns whether the disk is full, and writes succeed only because they use space that was reserved for an
    /// emergency. Callers should then write as little as possible.
    fn is_using_reserve(&self) -> bool {
        false
    }
    /// Returns an ID that changes whenever the unflushed writes in `dir` may have been discarded, as by a reboot or a
    /// remount. A process crash does not change it. Returns `None` if the platform has no such ID.
    fn page_cache_id(&self, _dir: &Path) -> Option<String> {
        None
    }
    /// Returns a meter for the device that stores `dir`, or `None` if the platform has no counters for it.
    fn io_meter(&self, _dir: &Path) -> Option<IoMeter> {
        None
    }
    /// Takes an exclusive lock on `dir` and on the lock file `name` inside it, without blocking. The file is created if
    /// it is missing, for tools that check for it. Returns `None` if another process holds either lock.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be opened, or the lock file cannot be created or locked.
    fn lock(&self, dir: &Path, name: &str) -> io::Result<Option<Box<dyn DirLock>>>;

    /// Calls `work` on several threads, so that their waits for the disk overlap, and waits for all calls.
    /// The default implementation is for a simulation, and calls it once.
    fn run_concurrently(&self, work: &(dyn Fn() + Sync)) {
        work();
    }
}

/// Applies `work` to all items with [`Disk::run_concurrently`], and returns the results in an unspecified order.
pub fn map_concurrently<I, R>(disk: &dyn Disk, items: I, work: impl Fn(I::Item) -> R + Sync) -> Vec<R>
where
    I: Iterator + Send,
    R: Send,
{
    let remaining = Mutex::new(items);
    let results = Mutex::new(Vec::new());
    let next = || remaining.lock().next();
    disk.run_concurrently(&|| {
        while let Some(item) = next() {
            let result = work(item);
            results.lock().push(result);
        }
    });
    results.into_inner()
}

/// A handle to an open directory.
pub trait Dir: Send + Sync {
    /// Makes the creations, renames and removals in the directory durable (fsync).
    ///
    /// # Errors
    ///
    /// Returns an error if the fsync fails, after which it is unknown which changes are durable.
    /// [`is_resource_exhausted`] never classifies this error as retriable, even if the cause was a full disk.
    fn sync(&self) -> io::Result<()>;
}

/// A byte range of an open file. The bytes in the range must not change while the slice is in use.
#[derive(Clone)]
pub struct FileSlice {
    /// The open file that this slice refers to.
    pub file: Arc<dyn File>,
    /// The byte position in the file at which the range starts.
    pub offset: u64,
    /// The length of the range in bytes.
    pub len: usize,
    /// A reference by which the owner of the file counts the slices that keep files open.
    pub lease: Arc<()>,
}

/// An open file. All I/O is positional and unbuffered, so threads can share one handle.
pub trait File: Send + Sync {
    /// Reads up to `buf.len()` bytes at `offset`. Returns the number of bytes read, which is 0 at or past the end of
    /// the file.
    ///
    /// # Errors
    ///
    /// Returns the I/O error if the read fails.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes the concatenation of `parts` at `offset`.
    ///
    /// # Errors
    ///
    /// Returns the I/O error if the write fails. An unknown prefix of the data may have been written.
    fn write_all_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()>;
    /// Returns the file size in bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if the file's metadata cannot be read.
    fn len(&self) -> io::Result<u64>;
    /// Returns whether the file size is 0.
    ///
    /// # Errors
    ///
    /// Returns an error if the file's metadata cannot be read.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file to `len` bytes, or extends it with zeros.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is read-only or cannot be resized.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes the file's contents and size durable (fdatasync).
    ///
    /// # Errors
    ///
    /// Returns the I/O error if the sync fails. Do not retry: data written since the last successful sync may be lost
    /// even if a later sync succeeds.
    fn sync_data(&self) -> io::Result<()>;
    /// Returns whether the file still has a directory entry. Data written to an unlinked file is lost when the file is
    /// closed.
    ///
    /// # Errors
    ///
    /// Returns an error if the file's metadata cannot be read.
    fn is_linked(&self) -> io::Result<bool>;
    /// Returns a number that differs between this file and a file-level copy of it, or `None` if the file system has no
    /// such number. Writes, renames, restarts and block-level snapshots do not change it.
    fn identity(&self) -> Option<u64> {
        None
    }
    /// Hints that this byte range will be read soon, so that the operating system can read it ahead in one operation.
    fn prefetch(&self, _offset: u64, _len: usize) {}
    /// Returns whether the byte at `offset` can be read without waiting for the disk, or `true` if that is unknown.
    fn is_cached(&self, _offset: u64) -> bool {
        true
    }
    /// Returns the file descriptor, or `None` if the file has none, as on the simulated disk.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// Reads exactly `buf.len()` bytes at `offset`.
///
/// # Errors
///
/// Returns `UnexpectedEof` if the file ends first, or the I/O error of a failed read.
pub fn read_exact_at(file: &dyn File, mut buf: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !buf.is_empty() {
        match file.read_at(buf, offset)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => {
                buf = &mut buf[n..];
                offset += n as u64;
            }
        }
    }
    Ok(())
}

/// Reads a whole file. Returns `None` if the file does not exist.
///
/// # Errors
///
/// Returns `FileTooLarge` if the file is larger than `limit` bytes, or the I/O error if it cannot be opened or read.
pub fn read_file(disk: &dyn Disk, path: &Path, limit: u64) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };
    let len = file.len()?;
    if len > limit {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("{} is too large: {len} bytes (limit {limit})", path.display()),
        ));
    }
    let mut buf = vec![0; len as usize];
    read_exact_at(&*file, &mut buf, 0)?;
    Ok(Some(buf))
}

/// Replaces a file atomically and durably, so that a crash leaves either the old or the new contents. It writes and
/// fsyncs `<path>.tmp`, renames it to `path`, and fsyncs the directory.
///
/// # Errors
///
/// Returns the I/O error of the first step that fails.
pub fn replace_file(disk: &dyn Disk, path: &Path, contents: &[u8]) -> io::Result<()> {
    let dir = disk.open_dir(path.parent().unwrap_or(Path::new(".")))?;
    replace_file_without_dir_sync(disk, path, contents)?;
    dir.sync()
}

/// Replaces a file like [`replace_file`], but does not fsync the directory. Until the caller does so, a crash can
/// restore the old contents.
///
/// # Errors
///
/// Returns the I/O error if the temporary file cannot be written, synced or renamed.
pub fn replace_file_without_dir_sync(disk: &dyn Disk, path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut tmp = path.as_os_str().to_os_string();
    tmp.push(".tmp");
    let tmp = PathBuf::from(tmp);
    let file = disk.open(&tmp, OpenMode::Create)?;
    file.set_len(0)?;
    file.write_all_at(&[contents], 0)?;
    file.sync_data()?;
    disk.rename(&tmp, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_exhaustion_is_distinguished_from_other_errors() {
        let classify = |errno| {
            let error = io::Error::from_raw_os_error(errno);
            (is_resource_exhausted(&error), is_disk_full(&error))
        };
        let (not_found, eio, enfile, emfile, enospc, edquot) = (2, 5, 23, 24, 28, 122);
        assert_eq!([not_found, eio].map(classify), [(false, false); 2]);
        assert_eq!([enfile, emfile].map(classify), [(true, false); 2]);
        assert_eq!([enospc, edquot].map(classify), [(true, true); 2]);
    }
}
