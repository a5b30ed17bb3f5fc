//! File handles, directory handles and locks of the simulated disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::MutexGuard;

use super::crash_mode::PAGE;
use super::faults::{DiskCall, Failure};
use super::op::{Inode, Op};
use super::paths::lookup;
use super::{Inner, SimDisk};
use crate::fs::{Dir, DirLock, File};

pub(super) struct SimFile {
    disk: SimDisk,
    /// The path that the file was opened with. It is used only to select the calls that a test fails or blocks by path.
    path: PathBuf,
    inode: Inode,
    generation: u64,
    writable: bool,
}

impl SimFile {
    pub(super) fn new(disk: SimDisk, path: &Path, inode: Inode, generation: u64, writable: bool) -> Self {
        SimFile { disk, path: path.to_owned(), inode, generation, writable }
    }

    /// Calls `run` with the simulated disk locked. If a test has paused disk calls of the kind `call`, first waits
    /// until the test resumes them. Fails if the file was opened before a simulated crash.
    fn with<T>(&self, call: DiskCall, run: impl FnOnce(&mut Inner) -> io::Result<T>) -> io::Result<T> {
        self.with_inner(self.disk.admit(call, &self.path), run)
    }

    fn with_inner<T>(
        &self,
        mut inner: MutexGuard<'_, Inner>,
        run: impl FnOnce(&mut Inner) -> io::Result<T>,
    ) -> io::Result<T> {
        if inner.generation != self.generation {
            return Err(io::ErrorKind::StaleNetworkFileHandle.into());
        }
        run(&mut inner)
    }

    fn next_fault(&self, call: DiskCall, inner: &mut Inner) -> Option<Failure> {
        inner.faults.next_fault(call, &self.path)
    }

    fn overlaps_bad_page(&self, inner: &Inner, offset: u64, len: u64) -> bool {
        let pages = (self.inode, offset / PAGE)..(self.inode, (offset + len).div_ceil(PAGE));
        len > 0 && inner.unreadable.range(pages).next().is_some()
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.writable { Ok(()) } else { Err(io::ErrorKind::PermissionDenied.into()) }
    }

    /// Writes as much of `data` as fits on the disk. Returns whether all of it was written.
    fn write(&self, inner: &mut Inner, data: &[u8], offset: u64) -> bool {
        let len = inner.state.visible.contents(self.inode).map_or(0, |contents| contents.len() as u64);
        let max_len = inner.capacity.saturating_sub(inner.used).saturating_add(len).max(len);
        let fits = max_len.saturating_sub(offset).min(data.len() as u64);
        if fits > 0 {
            inner.used += (offset + fits).saturating_sub(len);
            inner.execute(Op::Write { inode: self.inode, offset, data: Arc::from(&data[..fits as usize]) });
        }
        fits == data.len() as u64
    }
}

impl File for SimFile {
    fn is_linked(&self) -> io::Result<bool> {
        self.with_inner(self.disk.0.lock(), |inner| Ok(!inner.unlinked.contains(&self.inode)))
    }

    fn identity(&self) -> Option<u64> {
        Some(self.inode)
    }

    fn is_cached(&self, _offset: u64) -> bool {
        !self.disk.is_blocked(DiskCall::Read, &self.path)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.with(DiskCall::Read, |inner| {
            if let Some(error) = self.next_fault(DiskCall::Read, inner).and_then(Failure::error) {
                return Err(error);
            }
            let contents = inner.state.visible.contents(self.inode).ok_or(io::ErrorKind::NotFound)?;
            let start = offset.min(contents.len() as u64) as usize;
            let n = buf.len().min(contents.len() - start);
            if self.overlaps_bad_page(inner, start as u64, n as u64) {
                return Err(Failure::Eio.error().expect("`Failure::Eio` always maps to an error"));
            }
            buf[..n].copy_from_slice(&contents[start..start + n]);
            Ok(n)
        })
    }

    fn write_all_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        self.check_writable()?;
        self.with(DiskCall::Write, |inner| {
            let data = parts.concat();
            // A partial page write has to read the rest of the page first, so it fails if that page is unreadable.
            let end = offset + data.len() as u64;
            let first = offset.div_ceil(PAGE);
            let last = end / PAGE;
            let is_partial_bad_page = |at: u64| !at.is_multiple_of(PAGE) && self.overlaps_bad_page(inner, at, 1);
            if is_partial_bad_page(offset) || is_partial_bad_page(end) {
                return Err(Failure::Eio.error().expect("`Failure::Eio` always maps to an error"));
            }
            inner.unreadable.retain(|(inode, page)| *inode != self.inode || !(first..last).contains(page));
            match self.next_fault(DiskCall::Write, inner).and_then(Failure::error) {
                None if self.write(inner, &data, offset) => Ok(()),
                None => Err(io::ErrorKind::StorageFull.into()),
                Some(error) => {
                    let written = inner.rng.below(data.len() as u64 + 1) as usize;
                    self.write(inner, &data[..written], offset);
                    Err(error)
                }
            }
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.with_inner(self.disk.0.lock(), |inner| {
            Ok(inner.state.visible.contents(self.inode).map_or(0, |contents| contents.len() as u64))
        })
    }

    /// Resizes the file. Extending it uses disk space immediately, because sparse files are not modeled.
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        self.with(DiskCall::Write, |inner| {
            if let Some(error) = self.next_fault(DiskCall::Write, inner).and_then(Failure::error) {
                return Err(error);
            }
            let before = inner.state.visible.contents(self.inode).map_or(0, |contents| contents.len() as u64);
            if len == before {
                return Ok(());
            }
            if len > before && len - before > inner.capacity.saturating_sub(inner.used) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            inner.used = inner.used - before + len;
            inner.execute(Op::SetLen { inode: self.inode, len });
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.with(DiskCall::SyncData, |inner| match self.next_fault(DiskCall::SyncData, inner) {
            None => {
                inner.execute(Op::SyncData { inode: self.inode });
                Ok(())
            }
            Some(failure) => match failure.error() {
                None => Ok(()),
                Some(error) => {
                    let seed = inner.rng.next();
                    inner.execute(Op::FailedSync { inode: self.inode, seed });
                    Err(error)
                }
            },
        })
    }
}

/// A directory handle, which is used only for syncing.
pub(super) struct SimDir {
    disk: SimDisk,
    /// The path that the directory was opened with. It is used only to select the calls that a test fails or blocks by
    /// path.
    path: PathBuf,
    inode: Inode,
    generation: u64,
}

impl SimDir {
    pub(super) fn new(disk: SimDisk, path: &Path, inode: Inode, generation: u64) -> Self {
        SimDir { disk, path: path.to_owned(), inode, generation }
    }
}

impl Dir for SimDir {
    fn sync(&self) -> io::Result<()> {
        let mut inner = self.disk.admit(DiskCall::SyncDir, &self.path);
        if inner.generation != self.generation {
            return Err(io::ErrorKind::StaleNetworkFileHandle.into());
        }
        if inner.check_fault(DiskCall::SyncDir, &self.path).map_err(io::Error::other)?.is_none() {
            inner.execute(Op::SyncDir { dir: self.inode });
        }
        Ok(())
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut inner = self.disk.0.lock();
        if inner.generation != self.generation {
            return;
        }
        if let Some(count) = inner.handles.get_mut(&self.inode) {
            *count -= 1;
            if *count == 0 {
                inner.handles.remove(&self.inode);
                inner.free_if_unused(self.inode);
            }
        }
    }
}

pub(super) struct SimLock {
    disk: SimDisk,
    dir: PathBuf,
    inode: Inode,
    generation: u64,
}

impl SimLock {
    pub(super) fn new(disk: SimDisk, dir: &Path, inode: Inode, generation: u64) -> Self {
        SimLock { disk, dir: dir.to_owned(), inode, generation }
    }
}

impl DirLock for SimLock {
    fn is_in_place(&self) -> io::Result<bool> {
        let inner = self.disk.0.lock();
        Ok(lookup(&inner.state.visible, &self.dir).is_ok_and(|inode| inode == self.inode))
    }
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut inner = self.disk.0.lock();
        if inner.generation == self.generation {
            inner.locked.remove(&self.inode);
        }
    }
}
