//! Runs test programs with a timeout and a log file, and starts and stops the broker under test. Brokers are killed by
//! PID, and a program that times out is killed with its whole process group.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

const BROKER_START_TIMEOUT: Duration = Duration::from_secs(60);
const BROKER_STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Broker settings for the client tests:
///
/// - An authorizer, so that tools can create ACLs.
/// - Short KIP-848 session timeouts, matching those that the classic protocol clients request. With KIP-848 only the
///   broker can set them.
/// - A long retention check interval, so that records with old timestamps are not deleted during a test.
const SETTINGS: [&str; 7] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
    "group.consumer.min.session.timeout.ms=6000",
    "group.consumer.session.timeout.ms=6000",
    "group.consumer.min.heartbeat.interval.ms=500",
    "group.consumer.heartbeat.interval.ms=500",
    "log.retention.check.interval.ms=3600000",
];
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A command line that can be run repeatedly.
#[derive(Debug, Clone, Default)]
pub struct Program {
    path: OsString,
    args: Vec<OsString>,
    env: Vec<(OsString, OsString)>,
    dir: Option<PathBuf>,
}

impl Program {
    pub fn new(path: impl Into<OsString>) -> Self {
        Self { path: path.into(), ..Self::default() }
    }

    pub fn args<A: Into<OsString>>(mut self, args: impl IntoIterator<Item = A>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    pub fn env(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.env.push((name.into(), value.into()));
        self
    }

    pub fn dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.dir = Some(dir.into());
        self
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.args).envs(self.env.iter().map(|(name, value)| (name, value))).stdin(Stdio::null());
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        command
    }

    fn name(&self) -> String {
        let name = Path::new(&self.path).file_name().unwrap_or(&self.path);
        name.to_string_lossy().into_owned()
    }
}

/// The reason that a process failed.
#[derive(Debug)]
pub enum ProcessError {
    /// The process could not be started or waited for, or its log file could not be created.
    Start(String, io::Error),
    /// The process exited unexpectedly or with a non-zero status.
    Exited(String, ExitStatus),
    /// The process exceeded its timeout and was killed.
    Timeout(String, Duration),
}

impl std::fmt::Display for ProcessError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Start(name, error) => write!(f, "cannot run {name}: {error}"),
            Self::Exited(name, status) => write!(f, "{name} exited with {status}"),
            Self::Timeout(name, timeout) => write!(f, "{name} timed out after {} s", timeout.as_secs()),
        }
    }
}

impl std::error::Error for ProcessError {}

/// Runs a program to completion and writes its output to `log`, overwriting the file.
///
/// # Errors
/// Fails if the program cannot be started, exits with a non-zero status, or exceeds `timeout`.
pub fn run_logged(program: &Program, log: &Path, timeout: Duration) -> Result<(), ProcessError> {
    let mut child = spawn(program.command().process_group(0), &program.name(), log)?;
    let status = wait(&mut child, timeout).map_err(|e| ProcessError::Start(program.name(), e))?;
    match status {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(ProcessError::Exited(program.name(), status)),
        None => {
            kill_group(&mut child);
            Err(ProcessError::Timeout(program.name(), timeout))
        }
    }
}

/// Runs a short command and returns its stdout, or `None` if it cannot be started or fails.
pub fn output_of(program: &Program) -> Option<String> {
    let output = program.command().stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn spawn(command: &mut Command, name: &str, log: &Path) -> Result<Child, ProcessError> {
    let failed = |e| ProcessError::Start(name.to_owned(), e);
    let out = File::create(log).map_err(failed)?;
    let err = out.try_clone().map_err(failed)?;
    command.stdout(out).stderr(err).spawn().map_err(failed)
}

/// Waits for the process to exit. Returns `None` if it is still running after `timeout`.
fn wait(child: &mut Child, timeout: Duration) -> io::Result<Option<ExitStatus>> {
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

/// Kills a process group leader and all other processes in its group.
fn kill_group(child: &mut Child) {
    signal("KILL", &format!("-{}", child.id()));
    // Kill and reap the child directly, in case the group signal failed.
    let _ = child.kill();
    let _ = child.wait();
}

/// Sends the named signal to a PID, or to a process group if `target` starts with `-`.
fn signal(name: &str, target: &str) {
    // Minimal systems have no `kill` binary, so this uses the shell builtin.
    let script = format!("kill -s {name} -- {target}");
    // A failure means that the target has already exited, so it can be ignored.
    let _ = Command::new("sh").args(["-c", &script]).stdout(Stdio::null()).stderr(Stdio::null()).status();
}

/// A running broker with its own data directory. Dropping it kills the broker and deletes the directory.
pub struct Broker {
    child: Child,
    data: PathBuf,
    bootstrap: String,
}

impl Broker {
    /// Starts a standalone broker, or a cluster of `nodes` brokers, on free loopback ports and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the broker cannot be started, exits, or is not ready in time.
    pub fn start(binary: &Path, log: &Path, nodes: Option<&str>, extra_args: &[&str]) -> Result<Self, ProcessError> {
        let failed = |e| ProcessError::Start(binary.display().to_string(), e);
        let dir = log.with_extension("data");
        if dir.exists() {
            fs::remove_dir_all(&dir).map_err(failed)?;
        }
        fs::create_dir(&dir).map_err(failed)?;
        let ready_file = dir.join("ready.json");
        let command = match nodes {
            Some(nodes) => ["up", "--nodes", nodes, "--port", "0"],
            None => ["start", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"],
        };
        let program = Program::new(binary)
            .args(command)
            .args(["--data-dir".into(), dir.join("data"), "--ready-file".into(), ready_file.clone()])
            .args(SETTINGS.iter().flat_map(|setting| ["--set", setting]))
            .args(extra_args);
        // The broker stays in xtask's process group, so Ctrl-C stops both.
        let child = spawn(&mut program.command(), &program.name(), log)?;
        let mut broker = Self { child, data: dir, bootstrap: String::new() };
        let deadline = Instant::now() + BROKER_START_TIMEOUT;
        while !ready_file.exists() {
            if let Some(status) = wait(&mut broker.child, POLL_INTERVAL).map_err(failed)? {
                return Err(ProcessError::Exited(program.name(), status));
            }
            if Instant::now() > deadline {
                return Err(ProcessError::Timeout(program.name(), BROKER_START_TIMEOUT));
            }
        }
        let ready = fs::read(&ready_file).and_then(|json| Ok(serde_json::from_slice::<serde_json::Value>(&json)?));
        broker.bootstrap = ready.map_err(failed)?["bootstrap_servers"].as_str().unwrap_or_default().to_owned();
        Ok(broker)
    }

    /// Returns the `bootstrap.servers` value for clients.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Shuts the broker down with SIGTERM and waits for it to exit.
    ///
    /// # Errors
    /// Fails if the broker had already exited, does not exit in time, or exits with a non-zero status.
    pub fn stop(mut self) -> Result<(), ProcessError> {
        let name = "the broker".to_owned();
        let failed = |e| ProcessError::Start("the broker".to_owned(), e);
        if let Some(status) = self.child.try_wait().map_err(failed)? {
            return Err(ProcessError::Exited(name, status));
        }
        signal("TERM", &self.child.id().to_string());
        match wait(&mut self.child, BROKER_STOP_TIMEOUT).map_err(failed)? {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(ProcessError::Exited(name, status)),
            None => Err(ProcessError::Timeout(name, BROKER_STOP_TIMEOUT)),
        }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // Errors are ignored because the broker may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        // If the deletion fails, the data is removed later with the rest of the build directory.
        let _ = fs::remove_dir_all(&self.data);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("xtask-{name}-{}.log", std::process::id()))
    }

    fn shell(script: &str) -> Program {
        Program::new("sh").args(["-c", script])
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn timeout_kills_program_and_its_children() {
        let path = log("limit");
        let result = run_logged(&shell("sleep 600 & echo $!; wait"), &path, Duration::from_secs(3));
        assert!(matches!(result, Err(ProcessError::Timeout(..))), "{result:?}");
        let child: u32 = fs::read_to_string(&path).unwrap().trim().parse().unwrap();
        let deadline = Instant::now() + Duration::from_secs(10);
        let is_running = || {
            let stat = fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
            stat.contains("(sleep)") && !stat.contains(") Z ")
        };
        while is_running() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        assert!(!is_running(), "the program's child process is still running");
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn output_is_logged_and_nonzero_exit_is_an_error() {
        let path = log("status");
        let result = run_logged(&shell("echo out; echo err >&2; exit 3"), &path, Duration::from_secs(20));
        assert!(matches!(result, Err(ProcessError::Exited(..))), "{result:?}");
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("out") && text.contains("err"), "{text}");
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn broker_exit_during_startup_is_reported() {
        let path = log("broker");
        assert!(matches!(Broker::start(Path::new("false"), &path, None, &[]), Err(ProcessError::Exited(..))));
        fs::remove_file(path).unwrap();
    }
}
