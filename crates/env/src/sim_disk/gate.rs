//! Gates, which block selected disk calls until a test releases them. They let a test force a specific thread
//! interleaving.

use std::path::Path;
use std::sync::Arc;

use parking_lot::{Condvar, MutexGuard};

use super::faults::DiskCall;
use super::{Inner, SimDisk};
use crate::task::debug_assert_may_block;

/// A guard that blocks new disk calls of one category on matching paths, before they take effect, until it is dropped.
///
/// Use it only with real threads. A simulation has a single thread, so a blocked call would deadlock it.
#[must_use]
pub struct Gate {
    disk: SimDisk,
    id: u64,
}

impl Gate {
    /// Returns the number of disk calls that this guard is currently blocking.
    pub fn blocked_calls(&self) -> usize {
        self.disk.0.lock().gates.iter().find(|gate| gate.id == self.id).map_or(0, |gate| gate.blocked_calls)
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        let mut inner = self.disk.0.lock();
        for gate in inner.gates.extract_if(.., |gate| gate.id == self.id) {
            gate.opened.notify_all();
        }
    }
}

pub(super) struct ClosedGate {
    id: u64,
    call: DiskCall,
    path_contains: String,
    blocked_calls: usize,
    opened: Arc<Condvar>,
}

impl SimDisk {
    /// Blocks calls of the given category on paths that contain `path_contains`, until the returned gate is dropped.
    pub fn block_calls(&self, call: DiskCall, path_contains: &str) -> Gate {
        let mut inner = self.0.lock();
        inner.last_gate += 1;
        let id = inner.last_gate;
        let path_contains = path_contains.to_owned();
        inner.gates.push(ClosedGate { id, call, path_contains, blocked_calls: 0, opened: Arc::default() });
        Gate { disk: self.clone(), id }
    }

    /// Returns whether a gate blocks this kind of disk call on `path`.
    pub(super) fn is_blocked(&self, call: DiskCall, path: &Path) -> bool {
        self.0.lock().gates.iter().any(|gate| gate.call == call && path.to_string_lossy().contains(&gate.path_contains))
    }

    /// Waits until no test is pausing this kind of disk call on `path`, then locks the simulated disk and returns the
    /// lock guard. A pause that begins after the call has started does not affect it.
    pub(super) fn admit(&self, call: DiskCall, path: &Path) -> MutexGuard<'_, Inner> {
        if matches!(call, DiskCall::Entry | DiskCall::SyncData | DiskCall::SyncDir) {
            debug_assert_may_block();
        }
        let mut inner = self.0.lock();
        let newest = inner.last_gate;
        let is_match = |gate: &&mut ClosedGate| {
            gate.id <= newest && gate.call == call && path.to_string_lossy().contains(&gate.path_contains)
        };
        while let Some(gate) = inner.gates.iter_mut().find(is_match) {
            gate.blocked_calls += 1;
            let id = gate.id;
            let opened = gate.opened.clone();
            opened.wait_while(&mut inner, |inner| inner.gates.iter().any(|gate| gate.id == id));
        }
        inner
    }
}
