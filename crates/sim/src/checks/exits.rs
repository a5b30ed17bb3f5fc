//! Checks that a broker exits when it is requested to, and otherwise only because of a fault (invariants L5 and L6).

use chronik_env::sim_disk::SimDisk;

use crate::faults::{Fault, ScheduledFault};

/// The simulated time in milliseconds within which a shutdown must finish.
const SHUTDOWN_BOUND_MS: u64 = 15_000;

/// The checker of one broker process.
#[derive(Clone, Default)]
pub struct ExitChecker {
    has_full_disk: bool,
    /// The last time at which the process was paused or its disk was slow.
    delayed_at_ms: u64,
}

impl ExitChecker {
    /// Notes the active faults that affect the process of node `own`.
    pub fn observe(&mut self, own: usize, active: &[ScheduledFault], now_ms: u64) {
        for scheduled in active {
            match scheduled.fault {
                Fault::FullDisk { node, .. } if node == own => self.has_full_disk = true,
                Fault::Pause { node } | Fault::SlowDisk { node, .. } if node == own => self.delayed_at_ms = now_ms,
                _ => {}
            }
        }
    }

    /// Checks a shutdown that began at `since_ms` and has not finished.
    ///
    /// # Errors
    ///
    /// Describes the violation if the shutdown is overdue.
    pub fn check_shutdown(&self, since_ms: u64, now_ms: u64) -> Result<(), String> {
        if now_ms > since_ms.max(self.delayed_at_ms) + SHUTDOWN_BOUND_MS {
            return Err(format!("L5: a shutdown did not finish within {SHUTDOWN_BOUND_MS} ms"));
        }
        Ok(())
    }

    /// Checks an exit that was not requested, or a failed start.
    ///
    /// # Errors
    ///
    /// Describes the violation if no fault explains `reason`.
    pub fn check_exit(&self, disk: &SimDisk, reason: &str, has_started: bool) -> Result<(), String> {
        if disk.has_failed_call() || self.has_full_disk && !has_started {
            return Ok(());
        }
        Err(format!("L6: a broker exited although no fault required it: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use chronik_env::fs::Disk;
    use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule};

    use super::*;

    #[test]
    fn failing_disk_excuses_only_the_process_that_got_an_error() {
        let disk = SimDisk::new(0);
        let is_excused = || ExitChecker::default().check_exit(&disk, "failed", true).is_ok();
        let call = DiskCall::Inspect;
        disk.inject_fault(FaultRule { call, path_contains: String::new(), after: 0, times: 1, failure: Failure::Eio });
        assert!(!is_excused());
        assert!(disk.list(Path::new("/")).is_err());
        disk.clear_faults();
        assert!(is_excused());
        disk.crash(CrashMode::Process);
        assert!(!is_excused());
    }
}
