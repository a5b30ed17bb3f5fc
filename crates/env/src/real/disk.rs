//! The [`Disk`] implementation for the operating system's file system.

use std::fs::{self, DirBuilder, File as StdFile, OpenOptions, Permissions};
use std::io::{self, IoSlice, Read};
#[cfg(target_os = "linux")]
use std::num::NonZero;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, mpsc};
use std::thread;

use rustix::fs::{FallocateFlags, FlockOperation};
use rustix::io::Errno;
use tokio::runtime::Handle;

use crate::fs::{Dir, DirEntry, DirLock, Disk, File, IoMeter, OpenMode, Space};
use crate::task::debug_assert_may_block;

/// The maximum number of buffers in a vectored write whose `IoSlice`s are kept on the stack. A write with more buffers
/// needs one heap allocation.
const PARTS_ON_STACK: usize = 32;
/// The maximum number of buffers in one `pwritev` call (`IOV_MAX` on Linux and macOS).
const MAX_PARTS_PER_CALL: usize = 1024;
/// The number of threads in [`Disk::run_concurrently`].
const CONCURRENT_THREADS: usize = 16;
/// The permissions of new files. They exclude other users, because the files contain credentials and records.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

/// The local file system. Directory listings replace invalid UTF-8 in entry names with U+FFFD.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn run_concurrently(&self, work: &(dyn Fn() + Sync)) {
        thread::scope(|scope| {
            // If no thread can be created, the calling thread does all the work.
            (1..CONCURRENT_THREADS).for_each(|_| drop(thread::Builder::new().spawn_scoped(scope, work)));
            work();
        });
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        match mode {
            OpenMode::Read => {}
            OpenMode::ReadWrite => drop(options.write(true)),
            OpenMode::Create => drop(options.write(true).create(true).truncate(false)),
            OpenMode::CreateNew => drop(options.write(true).create_new(true)),
        }
        Ok(Arc::new(RealFile(Some(options.open(path)?))))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(DIR_MODE).create(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(DIR_MODE).recursive(true).create(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        debug_assert_may_block();
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        debug_assert_may_block();
        fs::remove_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        debug_assert_may_block();
        fs::rename(from, to)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            // `fs::metadata` follows symbolic links, which lets a partition directory live on another volume.
            let metadata = match fs::metadata(entry.path()) {
                Ok(metadata) => metadata,
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                Err(e) => return Err(e),
            };
            let is_dir = metadata.is_dir();
            let len = if is_dir { 0 } else { metadata.len() };
            entries.push(DirEntry { name: entry.file_name().to_string_lossy().into_owned(), is_dir, len });
        }
        entries.sort_unstable();
        Ok(entries)
    }

    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        fs::canonicalize(path)
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        let restrict = |path: &Path| match fs::metadata(path)?.mode() {
            mode if mode & 0o077 == 0 => Ok(()),
            mode => fs::set_permissions(path, Permissions::from_mode(mode & 0o7700)),
        };
        let mut result = restrict(dir);
        for entry in fs::read_dir(dir)? {
            result = result.and(restrict(&entry?.path()));
        }
        result
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn Dir>> {
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        Ok(Box::new(RealDir(StdFile::open(dir)?)))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(Space {
            free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        })
    }

    fn placeholder_bytes(&self, path: &Path) -> io::Result<u64> {
        match fs::metadata(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(0),
            metadata => Ok(metadata?.len()),
        }
    }

    fn resize_placeholder(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(FILE_MODE).open(path)?;
        if bytes > 0 && bytes >= file.metadata()?.len() {
            rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)?;
        }
        file.set_len(bytes)
    }

    #[cfg(target_os = "linux")]
    fn page_cache_id(&self, dir: &Path) -> Option<String> {
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let mount = superblock_id(dir).or_else(|| mount_id(dir))?;
        Some(format!("{}/{mount}", boot_id.trim()))
    }

    fn io_meter(&self, dir: &Path) -> Option<IoMeter> {
        let device = rustix::fs::stat(dir).ok()?.st_dev;
        let path = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
        let meter: IoMeter = Box::new(move || super::usage::io_counters(&path));
        meter().map(|_| meter)
    }

    fn lock(&self, dir: &Path, name: &str) -> io::Result<Option<Box<dyn DirLock>>> {
        let opened = StdFile::open(dir)?;
        // The directory is locked as well as the file, because an operator could delete the lock file, and a second
        // process could then lock a new file with the same name.
        let is_dir_locked = match rustix::fs::flock(&opened, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => true,
            Err(Errno::WOULDBLOCK) => return Ok(None),
            // Some file systems, such as NFS, can lock only regular files.
            Err(_) => false,
        };
        let path = dir.join(name);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(FILE_MODE).open(&path)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                let (path, locked) = if is_dir_locked { (dir.to_owned(), &opened) } else { (path, &file) };
                let identity = identity(&locked.metadata()?);
                Ok(Some(Box::new(RealLock { path, identity, _files: [opened, file] })))
            }
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(e) => Err(e.into()),
        }
    }
}

/// Reads `path` until end of file. This also works for a pipe, whose length is not known in advance.
///
/// # Errors
///
/// Returns `FileTooLarge` if there are more than `limit` bytes, or the I/O error if the path cannot be opened or read.
pub fn read_to_end(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    StdFile::open(path)?.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > limit {
        true => {
            Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("file is larger than the limit of {limit} bytes")))
        }
        false => Ok(bytes),
    }
}

struct RealDir(StdFile);

impl Dir for RealDir {
    fn sync(&self) -> io::Result<()> {
        debug_assert_may_block();
        self.0.sync_all().map_err(io::Error::other)
    }
}

/// A directory lock based on `flock`. Closing the files releases it.
struct RealLock {
    /// The locked directory, or the lock file if the file system cannot lock directories.
    path: PathBuf,
    identity: (u64, u64),
    _files: [StdFile; 2],
}

/// Returns the inode number of the sysfs directory that ext4 and XFS create when they mount a device. Unlike a mount
/// ID, it survives the restart of a container.
#[cfg(target_os = "linux")]
fn superblock_id(dir: &Path) -> Option<u64> {
    use rustix::fs::{major, minor};
    let device = fs::metadata(dir).ok()?.dev();
    let link = fs::read_link(format!("/sys/dev/block/{}:{}", major(device), minor(device))).ok()?;
    let name = link.file_name()?;
    ["/sys/fs/ext4", "/sys/fs/xfs"].iter().find_map(|root| Some(fs::metadata(Path::new(root).join(name)).ok()?.ino()))
}

/// Returns the mount ID that the kernel never reuses, or `None` before Linux 6.8.
#[cfg(target_os = "linux")]
fn mount_id(dir: &Path) -> Option<u64> {
    use rustix::fs::{AtFlags, CWD, StatxFlags};
    const MNT_ID_UNIQUE: u32 = 0x4000;
    let stat = rustix::fs::statx(CWD, dir, AtFlags::empty(), StatxFlags::from_bits_retain(MNT_ID_UNIQUE)).ok()?;
    (stat.stx_mask & MNT_ID_UNIQUE != 0).then_some(stat.stx_mnt_id)
}

/// Returns the device and inode numbers, which uniquely identify a file for as long as it is open.
fn identity(metadata: &fs::Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl DirLock for RealLock {
    fn is_in_place(&self) -> io::Result<bool> {
        match fs::metadata(&self.path) {
            Ok(metadata) => Ok(identity(&metadata) == self.identity),
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(false),
            Err(e) => Err(e),
        }
    }
}

/// The queue of the thread that closes unlinked files. The open file limit bounds its length.
static CLOSER: LazyLock<mpsc::Sender<StdFile>> = LazyLock::new(|| {
    let (sender, files) = mpsc::channel();
    // If the thread cannot be created, sending fails, and the sender closes the file.
    drop(thread::Builder::new().name("closer".to_owned()).spawn(move || files.into_iter().for_each(drop)));
    sender
});

struct RealFile(Option<StdFile>);

impl RealFile {
    fn file(&self) -> &StdFile {
        self.0.as_ref().expect("only `drop` takes the file")
    }
}

impl Drop for RealFile {
    /// Keeps async threads from closing an unlinked file. The last close frees its blocks, which takes 300 ms per GiB.
    fn drop(&mut self) {
        if Handle::try_current().is_ok()
            && matches!(self.is_linked(), Ok(false))
            && let Some(file) = self.0.take()
        {
            drop(CLOSER.send(file));
        }
    }
}

impl File for RealFile {
    #[cfg(target_os = "linux")]
    fn prefetch(&self, offset: u64, len: usize) {
        // The error is ignored because the read-ahead call is only a hint. Without it, the reads are merely slower.
        _ = rustix::fs::fadvise(self.file(), offset, NonZero::new(len as u64), rustix::fs::Advice::WillNeed);
    }

    #[cfg(target_os = "linux")]
    fn is_cached(&self, offset: u64) -> bool {
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        rustix::io::preadv2(self.file(), &mut [io::IoSliceMut::new(&mut [0])], offset, flags) != Err(Errno::AGAIN)
    }

    /// Returns the creation time in nanoseconds. The inode number is unsuitable, because a restored file often reuses
    /// it and some file systems change it at every mount.
    #[cfg(target_os = "linux")]
    fn identity(&self) -> Option<u64> {
        use rustix::fs::{AtFlags, StatxFlags};
        let stat = rustix::fs::statx(self.file(), "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
        let created_ns =
            (stat.stx_btime.tv_sec as u64).wrapping_mul(1_000_000_000).wrapping_add(stat.stx_btime.tv_nsec.into());
        (stat.stx_mask & StatxFlags::BTIME.bits() != 0).then_some(created_ns)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file().as_fd())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            match self.file().read_at(buf, offset) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }

    fn write_all_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        if parts.len() <= PARTS_ON_STACK {
            let mut slices = [IoSlice::new(&[]); PARTS_ON_STACK];
            for (slice, part) in slices.iter_mut().zip(parts) {
                *slice = IoSlice::new(part);
            }
            write_slices(self.file(), &mut slices[..parts.len()], offset)
        } else {
            let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
            write_slices(self.file(), &mut slices, offset)
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file().metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file().set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        debug_assert_may_block();
        self.file().sync_data()
    }

    fn is_linked(&self) -> io::Result<bool> {
        // If a file's timestamps are queried, Linux 6.13 and later update its inode on the next write instead of once
        // per clock tick, which makes the write and the next fsync slower. `statx` can be missing or forbidden.
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{AtFlags, StatxFlags};
            if let Ok(stat) = rustix::fs::statx(self.file(), "", AtFlags::EMPTY_PATH, StatxFlags::NLINK)
                && stat.stx_mask & StatxFlags::NLINK.bits() != 0
            {
                return Ok(stat.stx_nlink > 0);
            }
        }
        Ok(self.file().metadata()?.nlink() > 0)
    }
}

/// Writes all of `slices` at `offset`, retrying after short writes and `EINTR`.
fn write_slices(file: &StdFile, mut slices: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        let count = slices.len().min(MAX_PARTS_PER_CALL);
        match rustix::io::pwritev(file, &slices[..count], offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => {
                offset += n as u64;
                IoSlice::advance_slices(&mut slices, n);
            }
            Err(Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}
