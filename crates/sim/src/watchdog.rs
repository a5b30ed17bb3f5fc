//! Exits the process with a diagnostic report if a simulation step hangs. A simulation runs on one thread, so a task
//! that blocks that thread can only be detected from another thread.

use std::fmt::Write as _;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use crate::machine::Machine;

/// The default real-time limit for one simulation step. A step normally takes microseconds, so this leaves ample margin
/// for a slow or busy host.
pub const DEFAULT_STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The exit code of a failed Rust test binary.
const TEST_FAILURE_EXIT_CODE: i32 = 101;

/// A background thread that monitors the simulation's progress until this value is dropped.
pub struct Watchdog {
    steps: Arc<AtomicU64>,
    _stop: mpsc::Sender<()>,
}

impl Watchdog {
    /// Starts a watchdog that expects at least one step in every `step_timeout` of real time.
    pub fn new(name: String, machines: Vec<Machine>, step_timeout: Duration) -> Self {
        let steps = Arc::new(AtomicU64::new(0));
        let (stop, stopped) = mpsc::channel::<()>();
        let watched = steps.clone();
        thread::spawn(move || {
            let mut seen = 0;
            while stopped.recv_timeout(step_timeout) == Err(RecvTimeoutError::Timeout) {
                let now = watched.load(Ordering::Relaxed);
                if now == seen {
                    report_and_exit(&name, &machines, now, step_timeout);
                }
                seen = now;
            }
        });
        Watchdog { steps, _stop: stop }
    }

    /// Records that the simulation has completed a step.
    pub fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }
}

/// Prints the state of every machine and exits the process, because the blocked thread cannot be unwound.
fn report_and_exit(name: &str, machines: &[Machine], steps: u64, step_timeout: Duration) -> ! {
    let mut report = format!("simulation '{name}' is hung: step {steps} has taken more than {step_timeout:?}\n");
    for machine in machines {
        writeln!(report, "{machine}").expect("writing to a String cannot fail");
    }
    // The report is written directly, because the test harness captures `eprintln!` output and would lose it on exit.
    let _ = std::io::stderr().write_all(report.as_bytes());
    std::process::exit(TEST_FAILURE_EXIT_CODE)
}
