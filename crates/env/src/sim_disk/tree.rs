//! An in-memory tree of files and directories. A simulated disk has one for its visible state and one for its durable
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::op::{Inode, Op, ROOT};

/// A file or directory. File contents are copy-on-write, so cloning a tree is cheap.
#[derive(Clone, Debug, Hash)]
pub(super) enum Node {
    File(Arc<Vec<u8>>),
    Dir(BTreeMap<Arc<str>, Inode>),
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Tree {
    /// All simulated files and directories by inode, including files whose directory entry does not exist yet or has
    /// been removed.
    nodes: BTreeMap<Inode, Node>,
}

/// The part of an unsynced change that survives a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keep {
    Nothing,
    Everything,
    /// Only the size change of a write survives. The file is extended with zeros.
    Length,
    /// A torn write. The file is divided into aligned blocks of `unit` bytes, and the `i`-th block that the write
    /// touches survives if bit `i % 64` of `mask` is set.
    Units {
        unit: u64,
        mask: u64,
    },
}

impl Keep {
    /// Returns the number of aligned blocks of `unit` bytes that a write touches, or 1 for any other operation.
    pub(super) fn unit_count(op: &Op, unit: u64) -> u64 {
        match op {
            Op::Write { offset, data, .. } => (offset + data.len() as u64).div_ceil(unit) - offset / unit,
            _ => 1,
        }
    }

    /// Returns how much of the write `op` survives a power failure in which only some of its blocks of `unit` bytes
    /// reach the disk. The bits of `mask` select those blocks.
    pub(super) fn units(op: &Op, unit: u64, mask: u64) -> Keep {
        let count = Keep::unit_count(op, unit);
        let all = if count >= 64 { u64::MAX } else { (1 << count) - 1 };
        match mask & all {
            0 => Keep::Nothing,
            mask if mask == all => Keep::Everything,
            mask => Keep::Units { unit, mask },
        }
    }
}

impl Default for Tree {
    fn default() -> Self {
        Tree { nodes: BTreeMap::from([(ROOT, Node::Dir(BTreeMap::new()))]) }
    }
}

impl Tree {
    pub(super) fn node(&self, inode: Inode) -> Option<&Node> {
        self.nodes.get(&inode)
    }

    pub(super) fn dir(&self, inode: Inode) -> Option<&BTreeMap<Arc<str>, Inode>> {
        match self.nodes.get(&inode) {
            Some(Node::Dir(entries)) => Some(entries),
            _ => None,
        }
    }

    pub(super) fn contents(&self, inode: Inode) -> Option<&Arc<Vec<u8>>> {
        match self.nodes.get(&inode) {
            Some(Node::File(contents)) => Some(contents),
            _ => None,
        }
    }

    /// Returns a file's contents for modification. An unknown inode starts as an empty file, because data can become
    /// durable before its directory entry does.
    pub(super) fn contents_mut(&mut self, inode: Inode) -> Option<&mut Vec<u8>> {
        match self.nodes.entry(inode).or_insert_with(|| Node::File(Arc::default())) {
            Node::File(contents) => Some(Arc::make_mut(contents)),
            Node::Dir(_) => None,
        }
    }

    pub(super) fn set_contents(&mut self, inode: Inode, contents: Arc<Vec<u8>>) {
        self.nodes.insert(inode, Node::File(contents));
    }

    fn dir_mut(&mut self, inode: Inode) -> Option<&mut BTreeMap<Arc<str>, Inode>> {
        match self.nodes.entry(inode).or_insert_with(|| Node::Dir(BTreeMap::new())) {
            Node::Dir(entries) => Some(entries),
            Node::File(_) => None,
        }
    }

    /// Applies a change in full. Returns the inode that the change unlinked, if any. The unlinked node stays in the
    /// tree.
    pub(super) fn apply(&mut self, op: &Op) -> Option<Inode> {
        match op {
            Op::Create { dir, name, inode, is_dir } => {
                self.create_node(*inode, *is_dir);
                self.dir_mut(*dir)?.insert(Arc::clone(name), *inode)
            }
            Op::Remove { dir, name, inode } => {
                let entries = self.dir_mut(*dir)?;
                if entries.get(name) != Some(inode) {
                    return None;
                }
                entries.remove(name)
            }
            Op::Rename { from_dir, from_name, to_dir, to_name, inode, .. } => {
                let entries = self.dir_mut(*from_dir)?;
                if entries.get(from_name) == Some(inode) {
                    entries.remove(from_name);
                } else {
                    // An earlier rename of this file may not have become durable, so the file can still have an older
                    // name in this tree. That directory entry is removed so that the file never has two names.
                    entries.retain(|_, named| named != inode);
                }
                let replaced = self.dir_mut(*to_dir)?.insert(Arc::clone(to_name), *inode);
                replaced.filter(|replaced| replaced != inode)
            }
            Op::Write { inode, offset, data } => {
                write(self.contents_mut(*inode)?, *offset, data);
                None
            }
            Op::SetLen { inode, len } => {
                self.contents_mut(*inode)?.resize(*len as usize, 0);
                None
            }
            Op::SyncData { .. } | Op::SyncDir { .. } | Op::FailedSync { .. } => None,
        }
    }

    /// Applies the part of a change that survived a power failure.
    pub(super) fn apply_part(&mut self, op: &Op, keep: Keep) {
        match (op, keep) {
            (_, Keep::Everything) => {
                self.apply(op);
            }
            (Op::Write { inode, offset, data }, _) => {
                if let Some(contents) = self.contents_mut(*inode) {
                    write_part(contents, *offset, data, keep);
                }
            }
            // The file's directory entry is lost in the crash, but its inode is still created, because a later rename
            // that survived may link it.
            (Op::Create { inode, is_dir, .. }, _) => self.create_node(*inode, *is_dir),
            _ => {}
        }
    }

    fn create_node(&mut self, inode: Inode, is_dir: bool) {
        let node = || if is_dir { Node::Dir(BTreeMap::new()) } else { Node::File(Arc::default()) };
        self.nodes.entry(inode).or_insert_with(node);
    }

    /// Removes a file, or a directory and all of its descendants.
    pub(super) fn remove_subtree(&mut self, inode: Inode) {
        if let Some(Node::Dir(entries)) = self.nodes.remove(&inode) {
            for child in entries.into_values() {
                self.remove_subtree(child);
            }
        }
    }

    /// Removes all nodes that are not reachable from the root.
    pub(super) fn prune(&mut self) {
        let mut reachable = BTreeSet::new();
        let mut stack = vec![ROOT];
        while let Some(inode) = stack.pop() {
            if reachable.insert(inode) {
                assert!(
                    self.nodes.contains_key(&inode),
                    "a directory entry refers to inode {inode}, which does not exist"
                );
                stack.extend(self.dir(inode).into_iter().flat_map(BTreeMap::values));
            }
        }
        self.nodes.retain(|inode, _| reachable.contains(inode));
    }

    pub(super) fn highest_inode(&self) -> Inode {
        self.nodes.keys().next_back().copied().unwrap_or(ROOT)
    }

    /// Returns the total size of all files in bytes.
    pub(super) fn bytes(&self) -> u64 {
        let len = |node: &Node| if let Node::File(contents) = node { contents.len() as u64 } else { 0 };
        self.nodes.values().map(len).sum()
    }
}

fn write(contents: &mut Vec<u8>, offset: u64, data: &[u8]) {
    let start = offset as usize;
    if contents.len() < start {
        contents.resize(start, 0);
    }
    let (overwritten, appended) = data.split_at(data.len().min(contents.len() - start));
    contents[start..start + overwritten.len()].copy_from_slice(overwritten);
    contents.extend_from_slice(appended);
}

fn write_part(contents: &mut Vec<u8>, offset: u64, data: &[u8], keep: Keep) {
    let end = offset + data.len() as u64;
    match keep {
        Keep::Nothing => {}
        Keep::Everything => write(contents, offset, data),
        Keep::Length => {
            if (contents.len() as u64) < end {
                contents.resize(end as usize, 0);
            }
        }
        Keep::Units { unit, mask } => {
            let mut start = offset;
            while start < end {
                let index = start / unit - offset / unit;
                let stop = ((start / unit + 1) * unit).min(end);
                if mask >> (index % 64) & 1 == 1 {
                    write(contents, start, &data[(start - offset) as usize..(stop - offset) as usize]);
                }
                start = stop;
            }
        }
    }
}
