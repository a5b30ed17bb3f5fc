//! Runs `tests/kill/`, which subjects a broker to `kill -9`, power loss and a full disk under mixed load from real
//! clients. A self-test first verifies that the checker detects injected faults.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::clients;
use crate::run::{Failed, root, target_dir};

/// Timeout for all scenarios together. They take about eight minutes on two shared cores.
const KILL_TESTS_TIMEOUT: Duration = Duration::from_secs(1200);
/// Time that a test script gets after SIGTERM to stop its broker and unmount its disks.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Repeatedly kills the `broker` binary and simulates power loss. Scenarios that the machine does not support are
/// reported and skipped.
///
/// # Errors
/// Fails if the clients cannot be installed, the checker misses an injected fault, a check fails, or the run times out.
/// The script prints the details.
pub fn run(broker: &Path) -> Result<(), Failed> {
    let python = clients::python().map_err(|e| Failed(e.to_string()))?;
    let main = root().join("tests").join("kill").join("main.py");
    let work = target_dir().join("kill");
    let program = || {
        let mut command = Command::new(&python);
        command.arg(&main).env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
        command
    };
    run_with_timeout(program().arg("--self-test"), "the checker self-test", KILL_TESTS_TIMEOUT)?;
    let args = [OsStr::new("--broker"), broker.as_os_str(), OsStr::new("--work"), work.as_os_str()];
    run_with_timeout(program().args(args), "the kill tests", KILL_TESTS_TIMEOUT)
}

/// Runs a test script to completion. After `timeout` the script receives SIGTERM so that it can clean up. `label` names
/// the script in error messages.
///
/// # Errors
/// Fails if the script cannot be started, times out, or exits with a non-zero status.
pub fn run_with_timeout(command: &mut Command, label: &str, timeout: Duration) -> Result<(), Failed> {
    let failed = |e: std::io::Error| Failed(format!("cannot run {label}: {e}"));
    let mut child = command.spawn().map_err(failed)?;
    match wait(&mut child, timeout).map_err(failed)? {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(Failed(format!("{label} failed with {status}"))),
        None => {
            terminate(&mut child);
            Err(Failed(format!("{label} timed out after {} s", timeout.as_secs())))
        }
    }
}

/// Waits for the process to exit. Returns `None` if it is still running after `timeout`.
fn wait(child: &mut Child, timeout: Duration) -> std::io::Result<Option<ExitStatus>> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if Instant::now() > deadline {
            return Ok(None);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Sends SIGTERM so that the script stops its child processes and unmounts its disks. Kills it if it does not exit in
/// time.
fn terminate(child: &mut Child) {
    let script = format!("kill -s TERM {}", child.id());
    // A failure means that the process has already exited, so it can be ignored.
    let _ = Command::new("sh").args(["-c", &script]).stderr(Stdio::null()).status();
    if !matches!(wait(child, CLEANUP_TIMEOUT), Ok(Some(_))) {
        let _ = child.kill();
        let _ = child.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn nonzero_exit_status_is_reported() {
        assert!(run_with_timeout(&mut shell("exit 0"), "script", KILL_TESTS_TIMEOUT).is_ok());
        let Failed(text) = run_with_timeout(&mut shell("exit 3"), "script", KILL_TESTS_TIMEOUT).unwrap_err();
        assert!(text.contains("script failed with") && text.contains('3'), "{text}");
    }

    #[test]
    fn terminated_script_can_clean_up() {
        let file = std::env::temp_dir().join(format!("xtask-kill-{}", std::process::id()));
        let ready = file.with_extension("ready");
        let script = format!(
            "trap 'echo cleared > {}; exit 0' TERM; touch {}; while :; do sleep 0.05; done",
            file.display(),
            ready.display()
        );
        let mut child = shell(&script).spawn().unwrap();
        let deadline = Instant::now() + Duration::from_secs(20);
        while !ready.exists() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        assert!(wait(&mut child, Duration::ZERO).unwrap().is_none(), "the script exited before it was terminated");
        terminate(&mut child);
        assert_eq!(std::fs::read_to_string(&file).unwrap().trim(), "cleared");
        for path in [file, ready] {
            std::fs::remove_file(path).unwrap();
        }
    }
}
