//! The state of a simulated disk: the visible tree, the durable tree and the pending changes between them.

use std::collections::{BTreeMap, BTreeSet};

use super::crash_mode::CrashMode;
use super::op::{Inode, Op};
use super::rng::Rng;
use super::tree::{Keep, Tree};

/// The maximum number of unsynced changes on the simulated disk. Above this limit the oldest half becomes durable,
/// which mimics kernel writeback.
const MAX_PENDING: usize = 16 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    /// The file tree that the running system sees, including unsynced changes.
    pub(super) visible: Tree,
    /// The file tree that is guaranteed to survive a power failure.
    pub(super) durable: Tree,
    /// The changes that are visible but not yet durable, oldest first.
    pub(super) pending: Vec<Op>,
    /// The size in bytes of each placeholder. The file itself is empty, so that it needs no memory.
    pub(super) placeholders: BTreeMap<Inode, u64>,
    /// The number of power failures that led to this state.
    pub(super) power_losses: u64,
}

impl State {
    /// Applies an operation. Returns the inode that the operation unlinked, if any.
    pub(super) fn apply(&mut self, op: &Op) -> Option<Inode> {
        match op {
            Op::SyncData { inode } => {
                self.flush_pending(*inode, |_| true);
                None
            }
            Op::SyncDir { dir } => {
                self.flush_pending(*dir, |_| true);
                None
            }
            Op::FailedSync { inode, seed } => {
                let mut rng = Rng::new(*seed);
                self.flush_pending(*inode, |_| rng.next_bool());
                None
            }
            change => {
                let freed = self.visible.apply(change);
                self.pending.push(change.clone());
                if self.pending.len() > MAX_PENDING {
                    self.write_back();
                }
                freed
            }
        }
    }

    /// Takes the unsynced changes of the file or directory `target` off the pending list. Each becomes durable if
    /// `should_persist` returns `true`, and is otherwise never persisted.
    ///
    /// A rename between directories is atomic, so flushing it also flushes the earlier changes in both directories.
    /// Flushing a removal also flushes the earlier changes to the removed file or directory.
    fn flush_pending(&mut self, target: Inode, mut should_persist: impl FnMut(&Op) -> bool) {
        let mut targets = BTreeSet::from([target]);
        let mut covered = vec![false; self.pending.len()];
        for (op, covered) in self.pending.iter().zip(&mut covered).rev() {
            *covered = match op {
                Op::Write { inode, .. } | Op::SetLen { inode, .. } => targets.contains(inode),
                Op::Create { dir, .. } | Op::Remove { dir, .. } => targets.contains(dir),
                Op::Rename { from_dir, to_dir, .. } => targets.contains(from_dir) || targets.contains(to_dir),
                Op::SyncData { .. } | Op::SyncDir { .. } | Op::FailedSync { .. } => false,
            };
            match op {
                Op::Remove { inode, .. } if *covered => {
                    targets.insert(*inode);
                }
                Op::Rename { from_dir, to_dir, replaced, .. } if *covered => {
                    targets.extend([*from_dir, *to_dir]);
                    targets.extend(replaced);
                }
                _ => {}
            }
        }
        let mut covered = covered.into_iter();
        let pending = std::mem::take(&mut self.pending);
        for op in pending {
            if !covered.next().unwrap_or(false) {
                self.pending.push(op);
            } else if should_persist(&op) {
                self.make_durable(&op);
            }
        }
    }

    fn write_back(&mut self) {
        let newer = self.pending.split_off(self.pending.len() / 2);
        for op in std::mem::replace(&mut self.pending, newer) {
            self.make_durable(&op);
        }
    }

    fn make_durable(&mut self, op: &Op) {
        if let Some(freed) = self.durable.apply(op) {
            self.durable.remove_subtree(freed);
        }
    }

    /// Returns the disk space in bytes that the visible files use.
    pub(super) fn used_bytes(&self) -> u64 {
        self.visible.bytes() + self.placeholders.values().sum::<u64>()
    }

    /// Returns the sizes of the placeholders whose files exist in `tree`.
    fn placeholders_in(&self, tree: &Tree) -> BTreeMap<Inode, u64> {
        let mut placeholders = self.placeholders.clone();
        placeholders.retain(|inode, _| tree.node(*inode).is_some());
        placeholders
    }

    /// Returns the highest inode number in use.
    pub(super) fn highest_inode(&self) -> Inode {
        let pending = self.pending.iter().map(|op| match op {
            Op::Create { inode, .. } | Op::Write { inode, .. } | Op::SetLen { inode, .. } => *inode,
            _ => 0,
        });
        pending.chain([self.visible.highest_inode(), self.durable.highest_inode()]).max().unwrap_or(0)
    }

    /// Returns whether the file has writes or size changes that are not yet durable.
    pub(super) fn has_unsynced_data(&self, file: Inode) -> bool {
        self.pending.iter().any(|op| match op {
            Op::Write { inode, .. } | Op::SetLen { inode, .. } => *inode == file,
            _ => false,
        })
    }

    /// Returns the state after a crash in the given mode.
    pub(super) fn after_crash(&self, mode: CrashMode, seed: u64) -> State {
        if mode == CrashMode::Process {
            let mut state = self.clone();
            state.visible.prune();
            state.placeholders = self.placeholders_in(&state.visible);
            return state;
        }
        self.after_keeping(&mode.choose(&self.pending, seed))
    }

    /// Returns the state after a power failure in which `keep[i]` specifies how much of pending change `i` survived.
    pub(super) fn after_keeping(&self, keep: &[Keep]) -> State {
        let mut tree = self.durable.clone();
        for (op, keep) in self.pending.iter().zip(keep) {
            tree.apply_part(op, *keep);
        }
        tree.prune();
        State {
            placeholders: self.placeholders_in(&tree),
            visible: tree.clone(),
            durable: tree,
            pending: Vec::new(),
            power_losses: self.power_losses + 1,
        }
    }
}
