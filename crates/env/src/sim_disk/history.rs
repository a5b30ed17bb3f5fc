//! Records and replays disk operations, to generate the disk images that a crash at any point could leave.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::SimDisk;
use super::crash_mode::CrashMode;
use super::op::Op;
use super::rng::Rng;
use super::state::State;
use super::tree::Tree;

/// The maximum number of simulated power failures to try when searching for a post-crash disk state that has not been
/// seen yet.
const RETRIES: usize = 48;

/// The state of a disk when recording started, and the operations performed since.
#[derive(Clone)]
pub struct History {
    pub(super) base: State,
    pub(super) ops: Vec<Op>,
}

impl History {
    /// Returns the recorded disk operations in order. A crash "at boundary `n`" happens after the first `n` of them.
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Returns a cursor positioned before the first operation.
    pub fn replay(&self) -> Replay<'_> {
        Replay { ops: &self.ops, state: self.base.clone(), boundary: 0 }
    }
}

/// A cursor that replays the disk operations recorded in a [`History`], one at a time.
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

    /// Applies the next recorded disk operation and returns it. Returns `None` if all have been replayed.
    pub fn step(&mut self) -> Option<&'a Op> {
        let op = self.ops.get(self.boundary)?;
        // File closes are not recorded, so an unlinked file might still be open. Its contents are therefore kept until
        // a crash is simulated.
        self.state.apply(op);
        self.boundary += 1;
        Some(op)
    }

    /// Returns the number of changes that are still unsynced after the operations replayed so far.
    pub fn pending(&self) -> usize {
        self.state.pending.len()
    }

    /// Returns an independent disk in the state that a crash would leave after the operations replayed so far.
    pub fn image(&self, mode: CrashMode, seed: u64) -> SimDisk {
        SimDisk::from_state(self.state.after_crash(mode, seed), seed)
    }

    /// Returns up to `count` distinct disk states that a power failure could leave after the operations replayed so
    /// far.
    ///
    /// It cycles through [`CrashMode::POWER_LOSS`], with [`CrashMode::Mixed`] after each mode. It yields fewer disks if
    /// it finds no more distinct states, and only one if there are no unsynced changes.
    pub fn images(&self, seed: u64, count: usize) -> impl Iterator<Item = (CrashMode, SimDisk)> + use<'_, 'a> {
        let mut seen = BTreeSet::new();
        let mut rng = Rng::new(seed);
        // Half of the simulated power failures use `CrashMode::Mixed`, which keeps, loses, tears or zeroes each change
        // independently. It produces disk states that no other mode can.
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
