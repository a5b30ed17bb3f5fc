//! Runs child processes, reads their resource usage from `/proc`, and ensures that they are killed by PID when no
//! longer needed.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Interval between checks of a wait condition. It limits the precision of the startup times.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Maximum number of bytes read from a tool's output. Tools normally print only a few lines.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;

/// A failure to run an external tool or to parse its output.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("cannot run {program}: {source}")]
    Spawn { program: String, source: std::io::Error },
    #[error("{program} did not exit within {timeout:?} and was killed")]
    Timeout { program: String, timeout: Duration },
    #[error("{program} failed: {output}")]
    Failed { program: String, output: String },
    #[error("{program} printed no numeric `{field}` field: {output}")]
    Missing { program: String, field: String, output: String },
}

/// The result of running a tool: its combined stdout and stderr, and whether it exited with status 0.
#[derive(Debug)]
pub struct ToolRun {
    pub program: String,
    pub output: String,
    pub success: bool,
}

impl ToolRun {
    /// Returns an error if the tool exited with a non-zero status.
    pub fn ensure_success(self) -> Result<Self, ToolError> {
        if self.success {
            return Ok(self);
        }
        Err(ToolError::Failed { output: last_line(&self.output), program: self.program })
    }
}

/// Returns the last non-blank line of `text`, for use in single-line error messages.
pub fn last_line(text: &str) -> String {
    text.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("no output").to_owned()
}

/// Runs `command` until it exits, and kills it after `timeout`. Output is redirected to `output_file`, which is
/// overwritten, because a full pipe would block the tool.
///
/// # Errors
/// Fails if the tool cannot be started or times out. A non-zero exit status is not an error.
pub fn run_tool(command: &mut Command, timeout: Duration, output_file: &Path) -> Result<ToolRun, ToolError> {
    let program = name_of(command.get_program());
    let spawn_error = |source| ToolError::Spawn { program: program.clone(), source };
    let output = File::create(output_file).map_err(spawn_error)?;
    let errors = output.try_clone().map_err(spawn_error)?;
    let child = command.stdin(Stdio::null()).stdout(output).stderr(errors).spawn().map_err(spawn_error)?;
    let mut child = ChildGuard::new(child);
    if !wait_until(timeout, || !child.is_alive()) {
        return Err(ToolError::Timeout { program, timeout });
    }
    let success = child.reap();
    Ok(ToolRun { output: read_bounded(output_file), program, success })
}

fn name_of(program: &OsStr) -> String {
    let path = Path::new(program);
    path.file_name().unwrap_or(program).to_string_lossy().into_owned()
}

fn read_bounded(path: &Path) -> String {
    let mut bytes = Vec::new();
    if let Ok(file) = File::open(path) {
        let _ = file.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A child process that is killed when this value is dropped.
pub struct ChildGuard {
    child: Child,
}

impl ChildGuard {
    pub fn new(child: Child) -> Self {
        Self { child }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns true if the process is still running.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    fn reap(&mut self) -> bool {
        self.child.wait().is_ok_and(|status| status.success())
    }

    /// Sends SIGTERM and waits up to `timeout` for the process to exit. Returns false if it had to be killed.
    pub fn stop(mut self, timeout: Duration) -> bool {
        if self.is_alive() {
            if let Some(pid) = pid(self.id()) {
                let _ = kill_process(pid, Signal::TERM);
            }
            return wait_until(timeout, || !self.is_alive());
        }
        true
    }

    /// Kills the process with SIGKILL, which is what dropping this value does.
    pub fn kill(self) {}
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        if self.is_alive() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

fn pid(id: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(id).ok()?)
}

/// Polls until `done` returns true. Returns false if `timeout` expires first.
pub fn wait_until(timeout: Duration, mut done: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    loop {
        if done() {
            return true;
        }
        if start.elapsed() >= timeout {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the resident set size of a process in bytes.
pub fn rss_bytes(id: u32) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024.0)
}

/// A directory that is deleted recursively when this value is dropped.
pub struct TempDir {
    path: PathBuf,
}

impl TempDir {
    /// Creates an empty directory at `path`, deleting any existing one.
    pub fn create(path: PathBuf) -> std::io::Result<Self> {
        if path.exists() {
            std::fs::remove_dir_all(&path)?;
        }
        std::fs::create_dir_all(&path)?;
        Ok(Self { path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.path) {
            eprintln!("bench: cannot delete {}: {error}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn temp_path(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("chronik-bench-{}-{name}", std::process::id()))
    }

    #[test]
    fn tool_is_killed_on_timeout() {
        let path = temp_path("deadline");
        let mut command = Command::new("sleep");
        command.arg("600");
        let result = run_tool(&mut command, Duration::from_millis(20), &path);
        assert!(matches!(result, Err(ToolError::Timeout { .. })), "{result:?}");
        std::fs::remove_file(path).expect("the tool's output file exists");
    }

    #[test]
    fn captures_output_and_exit_status() {
        let path = temp_path("status");
        let mut command = Command::new("sh");
        command.args(["-c", "echo said; echo warned >&2; exit 3"]);
        let run = run_tool(&mut command, Duration::from_secs(20), &path).expect("sh runs");
        assert_eq!(run.output, "said\nwarned\n");
        let error = run.ensure_success().expect_err("status 3 is a failure");
        assert_eq!(error.to_string(), "sh failed: warned");
        std::fs::remove_file(path).expect("the tool's output file exists");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn stop_terminates_process_and_drop_deletes_directory() {
        let child = Command::new("sleep").arg("600").spawn().expect("sleep runs");
        let guard = ChildGuard::new(child);
        let id = guard.id();
        assert!(rss_bytes(id).is_some());
        assert!(guard.stop(Duration::from_secs(20)));
        assert!(!Path::new(&format!("/proc/{id}")).exists());

        let path = temp_path("directory");
        let directory = TempDir::create(path.clone()).expect("the temporary directory is writable");
        std::fs::write(directory.path().join("file"), b"x").expect("the directory exists");
        drop(directory);
        assert!(!path.exists());
    }
}
