//! Checks that a broker exits when it is requested to, and otherwise only because of a fault (invariants L5 and L6).

use crate::faults::{Fault, ScheduledFault};

/// The simulated time in milliseconds within which a shutdown must finish.
const SHUTDOWN_BOUND_MS: u64 = 15_000;

/// The checker of one broker process.
#[derive(Clone, Default)]
pub struct ExitChecker {
    /// Whether a disk operation of the process may have failed.
    has_failing_disk: bool,
    has_full_disk: bool,
    /// The last time at which the process was paused or its disk was slow.
    delayed_at_ms: u64,
}

impl ExitChecker {
    /// Notes the active faults that affect the process of node `own`.
    pub fn observe(&mut self, own: usize, active: &[ScheduledFault], now_ms: u64) {
        for scheduled in active {
            match scheduled.fault {
                Fault::FailingDisk { node, .. } if node == own => self.has_failing_disk = true,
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
    pub fn check_exit(&self, reason: &str, has_started: bool) -> Result<(), String> {
        if self.has_failing_disk || self.has_full_disk && !has_started {
            return Ok(());
        }
        Err(format!("L6: a broker exited although no fault required it: {reason}"))
    }
}
