//! The [`Disk`] implementation of the simulated disk: path resolution, precondition checks and fault injection.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::faults::{DiskCall, Failure};
use super::file::{SimDir, SimFile, SimLock};
use super::op::{Inode, Op};
use super::paths::{child, components, lookup, resolve};
use super::tree::Node;
use super::{Inner, SimDisk};
use crate::fs::{Dir, DirEntry, DirLock, Disk, File, IoMeter, OpenMode, Space};

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut inner = self.admit(DiskCall::Open, path);
        inner.check_fault(DiskCall::Open, path)?;
        let resolved = resolve(&inner.state.visible, path)?;
        let inode = match (resolved.inode, mode) {
            (Some(_), OpenMode::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Some(inode), _) if inner.state.visible.contents(inode).is_none() => {
                return Err(io::ErrorKind::IsADirectory.into());
            }
            (Some(inode), _) => inode,
            (None, OpenMode::Read | OpenMode::ReadWrite) => return Err(io::ErrorKind::NotFound.into()),
            (None, OpenMode::Create | OpenMode::CreateNew) => inner.create(resolved.dir, resolved.name, false),
        };
        *inner.handles.entry(inode).or_default() += 1;
        Ok(Arc::new(SimFile::new(self.clone(), path, inode, inner.generation, mode != OpenMode::Read)))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.admit(DiskCall::Open, path);
        inner.check_fault(DiskCall::Open, path)?;
        let resolved = resolve(&inner.state.visible, path)?;
        match resolved.inode {
            Some(_) => Err(io::ErrorKind::AlreadyExists.into()),
            None => {
                inner.create(resolved.dir, resolved.name, true);
                Ok(())
            }
        }
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.admit(DiskCall::Open, path);
        inner.check_fault(DiskCall::Open, path)?;
        let mut dir = super::ROOT;
        for name in components(path)? {
            dir = match child(&inner.state.visible, dir, name)? {
                Some(inode) => inode,
                None => inner.create(dir, Arc::from(name), true),
            };
        }
        match inner.state.visible.dir(dir) {
            Some(_) => Ok(()),
            None => Err(io::ErrorKind::AlreadyExists.into()),
        }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.admit(DiskCall::Entry, path);
        inner.check_fault(DiskCall::Entry, path)?;
        let resolved = resolve(&inner.state.visible, path)?;
        let inode = resolved.inode.ok_or(io::ErrorKind::NotFound)?;
        if inner.state.visible.dir(inode).is_some() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        inner.execute(Op::Remove { dir: resolved.dir, name: resolved.name, inode });
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.admit(DiskCall::Entry, path);
        inner.check_fault(DiskCall::Entry, path)?;
        let resolved = resolve(&inner.state.visible, path)?;
        let inode = resolved.inode.ok_or(io::ErrorKind::NotFound)?;
        if inner.state.visible.dir(inode).is_none() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        inner.empty_dir(inode);
        inner.execute(Op::Remove { dir: resolved.dir, name: resolved.name, inode });
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.admit(DiskCall::Entry, from);
        inner.check_fault(DiskCall::Entry, from)?;
        let source = resolve(&inner.state.visible, from)?;
        let inode = source.inode.ok_or(io::ErrorKind::NotFound)?;
        if components(to)?.starts_with(&components(from)?) {
            // Renaming a path to itself is a no-op. Moving a directory into itself is invalid.
            return if components(to)?.len() == components(from)?.len() {
                Ok(())
            } else {
                Err(io::ErrorKind::InvalidInput.into())
            };
        }
        let target = resolve(&inner.state.visible, to)?;
        if let Some(replaced) = target.inode {
            inner.check_replaceable(inode, replaced)?;
        }
        if inner.state.has_unsynced_data(inode) {
            inner.unsynced_renames.push(to.to_owned());
        }
        inner.execute(Op::Rename {
            from_dir: source.dir,
            from_name: source.name,
            to_dir: target.dir,
            to_name: target.name,
            inode,
            replaced: target.inode,
        });
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut inner = self.0.lock();
        inner.check_fault(DiskCall::Inspect, dir)?;
        let tree = &inner.state.visible;
        let entries = tree.dir(lookup(tree, dir)?).ok_or(io::ErrorKind::NotADirectory)?;
        let entry = |(name, inode): (&Arc<str>, &Inode)| {
            let len = tree.contents(*inode).map(|contents| contents.len() as u64);
            DirEntry { name: name.to_string(), is_dir: len.is_none(), len: len.unwrap_or(0) }
        };
        Ok(entries.iter().map(entry).collect())
    }

    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut inner = self.0.lock();
        inner.check_fault(DiskCall::Inspect, dir)?;
        let tree = &inner.state.visible;
        let entries = tree.dir(lookup(tree, dir)?).ok_or(io::ErrorKind::NotADirectory)?;
        Ok(entries.keys().map(|name| name.to_string()).collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        match lookup(&self.0.lock().state.visible, path) {
            Ok(_) => Ok(true),
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(false),
            Err(e) => Err(e),
        }
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn Dir>> {
        let mut inner = self.admit(DiskCall::OpenDir, dir);
        inner.check_fault(DiskCall::OpenDir, dir)?;
        let inode = lookup(&inner.state.visible, dir)?;
        if inner.state.visible.dir(inode).is_none() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok(Box::new(SimDir::new(self.clone(), dir, inode, inner.generation)))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let mut inner = self.0.lock();
        inner.check_fault(DiskCall::Inspect, path)?;
        lookup(&inner.state.visible, path)?;
        Ok(Space { free_bytes: inner.capacity.saturating_sub(inner.used), total_bytes: inner.capacity })
    }

    fn placeholder_bytes(&self, path: &Path) -> io::Result<u64> {
        let inner = self.0.lock();
        let inode = resolve(&inner.state.visible, path)?.inode;
        Ok(inode.and_then(|inode| inner.state.placeholders.get(&inode)).copied().unwrap_or(0))
    }

    fn resize_placeholder(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let mut inner = self.0.lock();
        let resolved = resolve(&inner.state.visible, path)?;
        let inode = resolved.inode.unwrap_or_else(|| inner.create(resolved.dir, resolved.name, false));
        let before = inner.state.placeholders.get(&inode).copied().unwrap_or(0);
        if bytes.saturating_sub(before) > inner.capacity.saturating_sub(inner.used) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        inner.used = inner.used - before + bytes;
        inner.state.placeholders.insert(inode, bytes);
        Ok(())
    }

    fn page_cache_id(&self, _dir: &Path) -> Option<String> {
        Some(self.0.lock().state.power_losses.to_string())
    }

    fn io_meter(&self, _dir: &Path) -> Option<IoMeter> {
        let disk = self.clone();
        Some(Box::new(move || Some(disk.0.lock().io_counters)))
    }

    fn lock(&self, dir: &Path, name: &str) -> io::Result<Option<Box<dyn DirLock>>> {
        self.open(&dir.join(name), OpenMode::Create)?;
        let mut inner = self.0.lock();
        let inode = lookup(&inner.state.visible, dir)?;
        if !inner.locked.insert(inode) {
            return Ok(None);
        }
        Ok(Some(Box::new(SimLock::new(self.clone(), dir, inode, inner.generation))))
    }
}

impl Inner {
    /// Applies fault injection to a call. Returns the injected error, or `Ok(Some(_))` if the call must report success
    /// without doing anything.
    pub(super) fn check_fault(&mut self, call: DiskCall, path: &Path) -> io::Result<Option<Failure>> {
        match self.faults.next_fault(call, path) {
            None => Ok(None),
            Some(failure) => match failure.error() {
                Some(error) => Err(error),
                None => Ok(Some(failure)),
            },
        }
    }

    /// Applies an operation to the simulated disk. If recording is enabled, also records it for later crash replay.
    pub(super) fn execute(&mut self, op: Op) {
        if let Some(freed) = self.state.apply(&op) {
            self.unlinked.insert(freed);
            self.free_if_unused(freed);
        }
        if let Some(history) = &mut self.recording {
            history.ops.push(op);
        }
    }

    fn create(&mut self, dir: Inode, name: Arc<str>, is_dir: bool) -> Inode {
        let inode = self.next_inode;
        self.next_inode += 1;
        self.execute(Op::Create { dir, name, inode, is_dir });
        inode
    }

    /// Removes the contents of a directory depth-first, with one operation per entry.
    fn empty_dir(&mut self, dir: Inode) {
        let entries: Vec<(Arc<str>, Inode)> =
            self.state.visible.dir(dir).into_iter().flatten().map(|(name, inode)| (Arc::clone(name), *inode)).collect();
        for (name, inode) in entries {
            self.empty_dir(inode);
            self.execute(Op::Remove { dir, name, inode });
        }
    }

    fn check_replaceable(&self, source: Inode, target: Inode) -> io::Result<()> {
        match (self.state.visible.node(source), self.state.visible.node(target)) {
            (Some(Node::File(_)), Some(Node::Dir(_))) => Err(io::ErrorKind::IsADirectory.into()),
            (Some(Node::Dir(_)), Some(Node::File(_))) => Err(io::ErrorKind::NotADirectory.into()),
            (_, Some(Node::Dir(entries))) if !entries.is_empty() => Err(io::ErrorKind::DirectoryNotEmpty.into()),
            _ => Ok(()),
        }
    }

    /// Frees the space of a file if it is unlinked and has no open handles.
    pub(super) fn free_if_unused(&mut self, inode: Inode) {
        if self.handles.contains_key(&inode) || !self.unlinked.remove(&inode) {
            return;
        }
        self.used -= self.state.visible.contents(inode).map_or(0, |contents| contents.len() as u64);
        self.used -= self.state.placeholders.remove(&inode).unwrap_or(0);
        self.state.visible.remove_subtree(inode);
    }

    /// Returns the inode of the regular file at `path`.
    pub(super) fn file_at(&self, path: &Path) -> io::Result<Inode> {
        let inode = lookup(&self.state.visible, path)?;
        self.state.visible.contents(inode).map(|_| inode).ok_or(io::ErrorKind::IsADirectory.into())
    }
}
