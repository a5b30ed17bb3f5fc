//! A deterministic in-memory disk for crash testing and fault injection.
//!
//! # Durability model
//!
//! The disk keeps two file trees: the visible tree, which the running system sees, and the durable tree, which is
//! guaranteed to survive a power failure. A change is applied to the visible tree and stays pending until a sync
//! applies it to the durable tree:
//!
//! - [`File::sync_data`](crate::fs::File::sync_data) makes the file's contents and size durable, but not its directory
//!   entry.
//! - [`Disk::sync_dir`](crate::fs::Disk::sync_dir) makes the creations, renames and removals in that directory durable,
//!   but not the contents of its files or its own entry in its parent.
//! - No other call makes a change durable. Real file systems often do more (ext4 persists a new file's entry on its
//!   first fsync), but code that relies on this is not portable.
//!
//! A power failure ([`CrashMode`]) keeps all durable state and some of the pending changes: none, all, a prefix or a
//! random subset. It can tear writes at sector or page boundaries, keep a file's size without its contents or its
//! contents without its directory entry, and keep later changes while losing earlier ones.
//!
//! # Limitations
//!
//! - A rename is atomic, even between directories. Syncing either directory makes the rename durable, along with all
//!   earlier changes in both directories.
//! - The lost part of a torn write contains zeros or the old data, never unrelated bytes. Sector writes are atomic.
//!   Durable data is corrupted only by [`SimDisk::corrupt`].
//! - Permissions, links, inode exhaustion and latency are not modeled. Directories use no space.
//! - A placeholder is an empty file that counts toward the used space. Resizing it is immediately durable, is not
//!   recorded, and ignores injected faults.
//! - Paths that contain `..` are rejected. Relative paths start at the root.
//!
//! The same seed and the same sequence of calls produce the same results, including injected faults. A single mutex
//! guards the whole disk.

mod crash_mode;
mod disk;
mod faults;
mod file;
mod gate;
mod history;
mod op;
mod paths;
mod rng;
mod state;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub use crash_mode::{CrashMode, PAGE, SECTOR};
pub use faults::{DiskCall, Failure, FaultRule};
pub use gate::Gate;
pub use history::{History, Replay};
pub use op::{Inode, Op, ROOT};

use crate::fs::IoCounters;
use faults::Faults;
use gate::ClosedGate;
use rng::Rng;
use state::State;

/// The default disk capacity in bytes (1 TiB).
const DEFAULT_CAPACITY: u64 = 1 << 40;

/// A simulated disk. Clones share the same state.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<Inner>>);

struct Inner {
    state: State,
    /// The number of simulated crashes so far. A file handle is stale if this number has changed since it was opened.
    generation: u64,
    next_inode: Inode,
    /// The number of open handles for each inode.
    handles: BTreeMap<Inode, usize>,
    /// Files that are unlinked but still open. They use space until they are closed.
    unlinked: BTreeSet<Inode>,
    locked: BTreeSet<Inode>,
    /// The total size in bytes of all files that are linked or open.
    used: u64,
    capacity: u64,
    faults: Faults,
    gates: Vec<ClosedGate>,
    last_gate: u64,
    rng: Rng,
    recording: Option<History>,
    unsynced_renames: Vec<PathBuf>,
    /// Simulated bad sectors, as (inode, page index). Reading such a page fails until it is completely overwritten.
    unreadable: BTreeSet<(Inode, u64)>,
    io_counters: IoCounters,
}

impl SimDisk {
    /// Creates an empty disk. The seed determines which calls fail at random, and how much of a failed write or sync
    /// takes effect.
    pub fn new(seed: u64) -> Self {
        SimDisk::from_state(State::default(), seed)
    }

    fn from_state(state: State, seed: u64) -> Self {
        // New inode numbers must not collide with those in the visible file tree, the durable file tree or the unsynced
        // changes.
        let next_inode = state.highest_inode() + 1;
        let used = state.used_bytes();
        SimDisk(Arc::new(Mutex::new(Inner {
            state,
            generation: 0,
            next_inode,
            handles: BTreeMap::new(),
            unlinked: BTreeSet::new(),
            locked: BTreeSet::new(),
            used,
            capacity: DEFAULT_CAPACITY,
            faults: Faults::default(),
            gates: Vec::new(),
            last_gate: 0,
            rng: Rng::new(seed),
            recording: None,
            unsynced_renames: Vec::new(),
            unreadable: BTreeSet::new(),
            io_counters: IoCounters::default(),
        })))
    }

    /// Reports that the device has transferred `bytes` for this process. No other call changes the [`IoCounters`].
    pub fn count_io(&self, bytes: u64) {
        let counters = &mut self.0.lock().io_counters;
        counters.device_bytes += bytes;
        counters.process_bytes += bytes;
    }

    /// Simulates a crash and restart. Open handles become stale, locks are released, and `mode` determines which
    /// unsynced changes survive. If operations are being recorded, the recording starts over.
    pub fn crash(&self, mode: CrashMode) {
        let mut inner = self.0.lock();
        let seed = inner.rng.next();
        inner.state = inner.state.after_crash(mode, seed);
        inner.generation += 1;
        inner.faults.has_failed_call = false;
        inner.handles.clear();
        inner.unlinked.clear();
        inner.locked.clear();
        inner.used = inner.state.used_bytes();
        if inner.recording.is_some() {
            inner.recording = Some(History { base: inner.state.clone(), ops: Vec::new() });
        }
    }

    /// Returns an independent copy of the disk as it would be after a crash in the given `mode`. This disk is not
    /// affected.
    pub fn image(&self, mode: CrashMode, seed: u64) -> SimDisk {
        SimDisk::from_state(self.0.lock().state.after_crash(mode, seed), seed)
    }

    /// Starts recording every change and sync, including the written data. Discards any earlier recording.
    pub fn record(&self) {
        let mut inner = self.0.lock();
        inner.recording = Some(History { base: inner.state.clone(), ops: Vec::new() });
    }

    /// Returns the number of operations recorded so far, which is the current position in the [`History`].
    pub fn boundary(&self) -> usize {
        self.0.lock().recording.as_ref().map_or(0, |history| history.ops.len())
    }

    /// Returns the recorded operations. The history is empty if recording is disabled.
    pub fn history(&self) -> History {
        let inner = self.0.lock();
        inner.recording.clone().unwrap_or_else(|| History { base: inner.state.clone(), ops: Vec::new() })
    }

    /// Adds a fault injection rule.
    pub fn inject_fault(&self, rule: FaultRule) {
        self.0.lock().faults.rules.push(rule);
    }

    /// Returns the number of fault injection rules that have not yet injected all of their failures.
    pub fn pending_fault_rules(&self) -> usize {
        self.0.lock().faults.rules.iter().filter(|rule| rule.times > 0).count()
    }

    /// Removes all fault injection rules.
    pub fn clear_faults(&self) {
        self.0.lock().faults.rules.clear();
    }

    /// Returns whether a fault rule has made a call fail since the last [`SimDisk::crash`].
    pub fn has_failed_call(&self) -> bool {
        self.0.lock().faults.has_failed_call
    }

    /// Sets the disk capacity in bytes. If it is less than the space in use, files cannot grow until enough space is
    /// freed.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.lock().capacity = bytes;
    }

    /// Modifies a file out of band, to simulate bit rot or a stale or truncated copy. The file's pending writes are
    /// synced first, and the modified contents are durable.
    ///
    /// # Errors
    ///
    /// Returns an error if `path` does not refer to a file.
    pub fn corrupt(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let mut inner = self.0.lock();
        let inode = inner.file_at(path)?;
        inner.state.apply(&Op::SyncData { inode });
        let mut contents = inner.state.visible.contents(inode).map(|contents| contents.to_vec()).unwrap_or_default();
        let before = contents.len() as u64;
        change(&mut contents);
        inner.used = inner.used - before + contents.len() as u64;
        let contents = Arc::new(contents);
        inner.state.visible.set_contents(inode, Arc::clone(&contents));
        inner.state.durable.set_contents(inode, contents);
        Ok(())
    }

    /// Simulates a bad sector: reads of the page with index `page` fail with `EIO` until the page is completely
    /// overwritten, as if the device had remapped it.
    ///
    /// # Errors
    ///
    /// Returns an error if `path` does not refer to a file.
    pub fn make_unreadable(&self, path: &Path, page: u64) -> io::Result<()> {
        let mut inner = self.0.lock();
        let inode = inner.file_at(path)?;
        inner.unreadable.insert((inode, page));
        Ok(())
    }

    /// Returns the new paths of files that were renamed while they had unsynced contents.
    ///
    /// Such a file can be empty after a power failure. A file must therefore be synced before the rename if it replaces
    /// another file, or if its name implies that it is complete.
    pub fn unsynced_renames(&self) -> Vec<PathBuf> {
        self.0.lock().unsynced_renames.clone()
    }
}
