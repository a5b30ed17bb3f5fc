//! The `.page-cache` file, which tells a process crash from a reboot (`docs/decisions/transactions.md`).
//!
//! The file names a process and the page cache that holds its unflushed writes. If the next process finds the same
//! cache, none of those writes is lost. A missing or different file means that they may be, so it is never flushed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_env::fs::{self, Disk, File, OpenMode};

const FILE_NAME: &str = ".page-cache";
const MAX_BYTES: u64 = 1024;

pub(crate) struct PageCacheMarker {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    cache_id: Option<String>,
    is_written: AtomicBool,
    is_revoked: AtomicBool,
}

impl PageCacheMarker {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        let cache_id = disk.page_cache_id(dir);
        PageCacheMarker {
            disk,
            path: dir.join(FILE_NAME),
            cache_id,
            is_written: false.into(),
            is_revoked: false.into(),
        }
    }

    /// Returns whether all writes of the process with `broker_epoch` are still readable. Blocks the calling thread.
    pub(crate) fn has_writes_of(&self, broker_epoch: i64) -> bool {
        let expected = self.disk.open(&self.path, OpenMode::Read).map(|file| self.contents(&*file, broker_epoch));
        let found = fs::read_file(&*self.disk, &self.path, MAX_BYTES);
        self.cache_id.is_some() && matches!((expected, found), (Ok(expected), Ok(Some(found))) if expected == found)
    }

    /// Writes the file for this process, unless an earlier call has succeeded. Blocks the calling thread.
    pub(crate) fn write(&self, broker_epoch: i64) {
        if self.is_written.load(Ordering::SeqCst) || self.is_revoked.load(Ordering::SeqCst) {
            return;
        }
        let write = || -> io::Result<()> {
            let file = self.disk.open(&self.path, OpenMode::Create)?;
            file.set_len(0)?;
            file.write_all_at(&[&self.contents(&*file, broker_epoch)], 0)
        };
        self.is_written.store(write().is_ok(), Ordering::SeqCst);
        if self.is_revoked.load(Ordering::SeqCst) {
            self.revoke();
        }
    }

    /// Removes the file after a failed write or fsync, because the kernel may have discarded the affected pages.
    pub(super) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::SeqCst);
        // A file system that rejects the removal must be mounted again, which changes the ID of its cache.
        let _ = self.disk.remove_file(&self.path);
    }

    /// Returns the contents of `file`. They include its identity, which a copy of the directory does not share.
    fn contents(&self, file: &dyn File, broker_epoch: i64) -> Vec<u8> {
        let cache_id = self.cache_id.as_deref().unwrap_or_default();
        format!("cache={cache_id}\nbroker.epoch={broker_epoch}\nfile={}\n", file.identity().unwrap_or(0)).into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use chronik_env::sim_disk::{CrashMode, SimDisk};

    use super::*;

    fn marker(disk: &SimDisk) -> PageCacheMarker {
        PageCacheMarker::new(Arc::new(disk.clone()), Path::new("/"))
    }

    #[test]
    fn marker_is_valid_only_after_a_crash_of_the_process_that_wrote_it() {
        let disk = SimDisk::new(1);
        marker(&disk).write(7);
        let contents = fs::read_file(&disk, Path::new(FILE_NAME), MAX_BYTES).unwrap().unwrap();
        assert_eq!(String::from_utf8_lossy(&contents), "cache=0\nbroker.epoch=7\nfile=1\n");

        disk.crash(CrashMode::Process);
        assert_eq!([7, 8].map(|epoch| marker(&disk).has_writes_of(epoch)), [true, false]);
        disk.crash(CrashMode::KeepAll);
        assert!(!marker(&disk).has_writes_of(7));
    }

    #[test]
    fn revoked_marker_is_not_written_again() {
        let disk = SimDisk::new(1);
        let failed = marker(&disk);
        failed.write(7);
        failed.revoke();
        failed.write(7);
        assert!(!marker(&disk).has_writes_of(7));
    }
}
