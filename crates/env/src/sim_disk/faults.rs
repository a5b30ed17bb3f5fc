//! Fault injection for the simulated disk: rules that fail specific calls.

use std::io;
use std::path::Path;

/// The `errno` value for a device I/O error on Linux and macOS.
const EIO: i32 = 5;

/// A category of disk call that a test can make fail (with a fault rule) or block (with a gate).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskCall {
    /// Opening or creating a file, creating a directory, or taking a lock.
    Open,
    /// Opening a directory to sync it.
    OpenDir,
    /// Listing a directory or querying the free space. A gate does not block these calls.
    Inspect,
    /// Reading from a file.
    Read,
    /// Writing to or resizing a file.
    Write,
    /// Renaming or removing a directory entry.
    Entry,
    /// Syncing a file.
    SyncData,
    /// Syncing a directory.
    SyncDir,
}

/// The effect of an injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The call fails with `EIO`.
    ///
    /// - A failed write has written a random prefix of its data.
    /// - After a failed file sync, a random subset of the dirty data is durable and the rest never will be, although it
    ///   can still be read and the next sync succeeds (Rebello et al., "Can Applications Recover from fsync Failures?",
    ///   USENIX ATC 2020).
    /// - A failed directory sync leaves the directory's changes unsynced.
    Eio,
    /// The call fails with a disk-full error, regardless of the free space.
    NoSpace,
    /// A sync reports success but makes nothing durable. Other calls are not affected.
    LyingSync,
}

/// A rule that injects a fault into matching calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultRule {
    /// The category of call that the rule matches.
    pub call: DiskCall,
    /// A substring that the path must contain. The empty string matches every path.
    pub path_contains: String,
    /// The number of matching calls that succeed before the first failure.
    pub after: u64,
    /// The number of matching calls that fail. `u64::MAX` means that the fault is permanent.
    pub times: u64,
    /// The fault to inject.
    pub failure: Failure,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    pub(super) rules: Vec<FaultRule>,
    /// Whether a call has returned an injected error since the last crash.
    pub(super) has_failed_call: bool,
}

impl Faults {
    /// Returns the fault to inject into this call, if any, and updates the counters of the matching rules.
    pub(super) fn next_fault(&mut self, call: DiskCall, path: &Path) -> Option<Failure> {
        let mut injected = None;
        for rule in &mut self.rules {
            if rule.call != call || rule.times == 0 || !path.to_string_lossy().contains(&rule.path_contains) {
                continue;
            }
            if rule.after > 0 {
                rule.after -= 1;
            } else if injected.is_none() {
                rule.times = if rule.times == u64::MAX { u64::MAX } else { rule.times - 1 };
                injected = Some(rule.failure);
            }
        }
        self.has_failed_call |= injected.and_then(Failure::error).is_some();
        injected
    }
}

impl Failure {
    /// Returns the error that the caller receives, or `None` for a sync that falsely reports success.
    pub(super) fn error(self) -> Option<io::Error> {
        match self {
            Failure::Eio => Some(io::Error::from_raw_os_error(EIO)),
            Failure::NoSpace => Some(io::ErrorKind::StorageFull.into()),
            Failure::LyingSync => None,
        }
    }
}
