//! Records and replays disk operations, to generate the disk images that a crash at any point could leave.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::SimDisk;
use super::crash_mode::CrashMode;
use super::op::Op;
use super::rng::Rng;
use super::state::State;
use super::tree::Tree;

/// The number of consecutive duplicate crash images after which the search for another distinct image stops.
const RETRIES: usize = 48;

/// The state of a disk when recording started, and the operations performed since.
#[derive(Clone)]
pub struct History {
    pub(super) base: State,
    pub(super) ops: Vec<Op>,
}

impl History {
    /// Returns the operations in order. Boundary `n` is the point after the first `n` operations.
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Returns a cursor positioned before the first operation.
    pub fn replay(&self) -> Replay<'_> {
        Replay { ops: &self.ops, state: self.base.clone(), boundary: 0 }
    }
}

/// A cursor that replays a [`History`] one operation at a time.
#[derive(Clone)]
pub struct Replay<'a> {
    ops: &'a [Op],
    state: State,
    boundary: usize,
}

impl<'a> Replay<'a> {
    /// Returns the number of operations replayed so far.
    pub fn boundary(&self) -> usize {
        self.boundary
    }

    /// Applies the next operation and returns it. Returns `None` at the end of the history.
    pub fn step(&mut self) -> Option<&'a Op> {
        let op = self.ops.get(self.boundary)?;
        // The history does not record closes, so an unlinked file might still be open. It is kept until a crash image
        // is taken.
        self.state.apply(op);
        self.boundary += 1;
        Some(op)
    }

    /// Returns the number of unsynced changes at the current position.
    pub fn pending(&self) -> usize {
        self.state.pending.len()
    }

    /// Returns an independent disk in the state that a crash at the current position would leave.
    pub fn image(&self, mode: CrashMode, seed: u64) -> SimDisk {
        SimDisk::from_state(self.state.after_crash(mode, seed), seed)
    }

    /// Returns up to `count` distinct disks that a power failure at the current position could leave.
    ///
    /// It cycles through [`CrashMode::POWER_LOSS`], with [`CrashMode::Mixed`] after each mode. It yields fewer disks if
    /// it finds no more distinct states, and only one if there are no unsynced changes.
    pub fn images(&self, seed: u64, count: usize) -> impl Iterator<Item = (CrashMode, SimDisk)> + use<'_, 'a> {
        let mut seen = BTreeSet::new();
        let mut rng = Rng::new(seed);
        // `Mixed` is used for every second attempt because it reaches states that no other mode can.
        let mut modes = CrashMode::POWER_LOSS.into_iter().flat_map(|mode| [mode, CrashMode::Mixed]).cycle();
        let retries = if self.state.pending.is_empty() { 1 } else { RETRIES };
        std::iter::from_fn(move || {
            for _ in 0..retries {
                let mode = modes.next()?;
                let state = self.state.after_keeping(&mode.choose(&self.state.pending, rng.next()));
                if seen.insert(fingerprint(&state.visible)) {
                    return Some((mode, SimDisk::from_state(state, rng.next())));
                }
            }
            None
        })
        .take(count)
    }
}

fn fingerprint(tree: &Tree) -> u64 {
    let mut hasher = DefaultHasher::new();
    tree.hash(&mut hasher);
    hasher.finish()
}
