//! The harness that runs the `chronik` binary and captures its output.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::support::broker::{Broker, binary, free_address, send_signal};
use serde_json::Value;

/// Maximum time to wait for a command or a condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A test context: the binary, the broker that commands connect to, and a temporary directory.
pub struct Cli {
    pub broker: Option<Broker>,
    pub bootstrap: String,
    pub temp_dir: PathBuf,
    /// Unique prefix for this test's topic and group names, because an external broker is shared with other tests.
    pub prefix: String,
    binary: PathBuf,
}

/// The exit code, standard output and standard error of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl CommandOutput {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }

    /// Returns the lines of standard output, with each run of whitespace collapsed to one space.
    pub fn lines(&self) -> Vec<String> {
        self.out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }
}

impl Cli {
    /// Starts a broker, or uses the one in `CHRONIK_CLI_BOOTSTRAP`. That variable lets the same tests run against
    /// Apache Kafka.
    pub fn start() -> Cli {
        Cli::start_with(&[])
    }

    /// Works like [`Cli::start`], with `settings` (`key=value`) for the broker that it starts.
    pub fn start_with(settings: &[&str]) -> Cli {
        if let Ok(bootstrap) = std::env::var("CHRONIK_CLI_BOOTSTRAP") {
            return Cli::for_address(bootstrap);
        }
        let broker = Broker::start_with(settings).expect("broker should start");
        let bootstrap = broker.address.to_string();
        let mut cli = Cli::for_address(bootstrap);
        cli.broker = Some(broker);
        cli
    }

    /// Creates a test harness that runs commands against the given bootstrap address, without starting a broker.
    pub fn for_address(bootstrap: String) -> Cli {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let prefix = format!("cli-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let temp_dir = std::env::temp_dir().join(format!("chronik-{prefix}"));
        std::fs::create_dir_all(&temp_dir).expect("directory should be accessible");
        Cli { broker: None, bootstrap, temp_dir, prefix, binary: binary() }
    }

    /// Creates a test harness whose commands use a bootstrap address on which nothing listens.
    pub fn without_broker() -> Cli {
        Cli::for_address(free_address().expect("a port should be free").to_string())
    }

    pub fn name(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    pub fn file(&self, name: &str, contents: &str) -> String {
        let path = self.temp_dir.join(name);
        std::fs::write(&path, contents).expect("file should be accessible");
        path.display().to_string()
    }

    /// Returns a symbolic link to the binary with the given name, creating it if necessary.
    pub fn link(&self, name: &str) -> PathBuf {
        let link = self.temp_dir.join(name);
        if !link.exists() {
            std::os::unix::fs::symlink(
                std::fs::canonicalize(&self.binary).expect("chronik binary should exist"),
                &link,
            )
            .expect("symbolic link should be created");
        }
        link
    }

    /// Runs `chronik ARGS --bootstrap ADDRESS` and asserts that it exits with `code`.
    pub fn run(&self, code: i32, args: &[&str]) -> CommandOutput {
        self.run_with_input(code, args, "")
    }

    pub fn run_with_input(&self, code: i32, args: &[&str], input: &str) -> CommandOutput {
        let with_bootstrap = [args, &["--bootstrap", &self.bootstrap]].concat();
        self.call(code, &self.binary, &with_bootstrap, input)
    }

    /// Works like [`Cli::run`], but adds `--output json` and returns the parsed output.
    pub fn json(&self, code: i32, args: &[&str]) -> Value {
        self.run(code, &[args, &["--output", "json"]].concat()).json()
    }

    /// Runs `chronik ARGS` without `--bootstrap` and asserts that it exits with `code`.
    pub fn run_plain(&self, code: i32, args: &[&str]) -> CommandOutput {
        self.call(code, &self.binary, args, "")
    }

    /// Works like [`Cli::run_plain`], with these environment variables.
    pub fn run_with_env(&self, code: i32, variables: &[(&str, &str)], args: &[&str]) -> CommandOutput {
        let mut command = self.command(&self.binary);
        command.envs(variables.iter().copied());
        self.execute(code, command, args, "")
    }

    /// Runs the binary under the name of a Kafka tool, such as `kafka-topics.sh`, and asserts that it exits with
    /// `code`.
    pub fn tool(&self, code: i32, tool: &str, args: &[&str], input: &str) -> CommandOutput {
        let args = [&["--bootstrap-server", &self.bootstrap], args].concat();
        self.call(code, &self.link(tool), &args, input)
    }

    /// Works like [`Cli::tool`], without `--bootstrap-server`.
    pub fn tool_plain(&self, code: i32, tool: &str, args: &[&str]) -> CommandOutput {
        self.call(code, &self.link(tool), args, "")
    }

    /// Starts `chronik ARGS --bootstrap ADDRESS` in the background.
    pub fn spawn(&self, args: &[&str]) -> BackgroundProcess {
        self.spawn_program(&self.binary, &[], &[args, &["--bootstrap", &self.bootstrap]].concat())
    }

    /// Starts `chronik start ARGS` in the background, with these environment variables and an OS-assigned HTTP port.
    pub fn spawn_broker(&self, variables: &[(&str, &str)], args: &[&str]) -> BackgroundProcess {
        let variables = [&[("CHRONIK_LOG", "warn")], variables].concat();
        self.spawn_program(&self.binary, &variables, &[&["start", "--http", "127.0.0.1:0"], args].concat())
    }

    /// Starts `chronik ARGS` in the background, with its temporary files in the test's directory.
    pub fn spawn_plain(&self, args: &[&str]) -> BackgroundProcess {
        let temp_dir = self.temp_dir.display().to_string();
        self.spawn_program(&self.binary, &[("CHRONIK_LOG", "error"), ("TMPDIR", &temp_dir)], args)
    }

    /// Starts the binary in the background under the name of a Kafka tool.
    pub fn spawn_tool(&self, tool: &str, args: &[&str]) -> BackgroundProcess {
        self.spawn_program(&self.link(tool), &[], &[&["--bootstrap-server", &self.bootstrap], args].concat())
    }

    /// Starts `command` in the background. Returns it and the path of the file `node.log`, which receives its output.
    pub fn spawn_with_log(&self, mut command: Command) -> (BackgroundProcess, String) {
        let out = self.temp_dir.join("node.log");
        let log = File::create(&out).expect("file should be accessible");
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("file should be accessible")).stderr(log);
        let path = out.display().to_string();
        (BackgroundProcess { child: command.spawn().expect("chronik should launch"), out }, path)
    }

    fn spawn_program(&self, program: &Path, variables: &[(&str, &str)], args: &[&str]) -> BackgroundProcess {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let out = self.temp_dir.join(format!("running-{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        let mut command = self.command(program);
        command.envs(variables.iter().copied()).args(args).stdin(Stdio::null());
        let child = command
            .stdout(File::create(&out).expect("file should be accessible"))
            .spawn()
            .expect("chronik should launch");
        BackgroundProcess { child, out }
    }

    /// Runs a command and closes its standard output after the first line. Returns that line and the exit code.
    pub fn first_line_only(&self, args: &[&str]) -> (String, i32) {
        let mut command = self.command(&self.binary);
        command.args(args).args(["--bootstrap", &self.bootstrap]).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("chronik should launch");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("stream should be piped"))
            .read_line(&mut line)
            .expect("command should print a line");
        let code = wait_for_exit(&mut child, args);
        (line, code)
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        // Settings in the test runner's environment must not affect the command.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"CHRONIK_") || name.as_encoded_bytes().starts_with(b"KAFKA_") {
                command.env_remove(name);
            }
        }
        command
    }

    fn call(&self, code: i32, program: &Path, args: &[&str], input: &str) -> CommandOutput {
        self.execute(code, self.command(program), args, input)
    }

    fn execute(&self, code: i32, mut command: Command, args: &[&str], input: &str) -> CommandOutput {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let call = NEXT.fetch_add(1, Ordering::Relaxed);
        let (out, err) = (self.temp_dir.join(format!("out-{call}")), self.temp_dir.join(format!("err-{call}")));
        let mut child = command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(File::create(&out).expect("file should be accessible"))
            .stderr(File::create(&err).expect("file should be accessible"))
            .spawn()
            .expect("chronik should launch");
        let mut stdin = child.stdin.take().expect("stream should be piped");
        // The write fails if the command exits without reading its input.
        let _ = stdin.write_all(input.as_bytes());
        drop(stdin);
        let status = wait_for_exit(&mut child, args);
        let read = |path: &Path| {
            String::from_utf8_lossy(&std::fs::read(path).expect("file should be accessible")).into_owned()
        };
        let output = CommandOutput { code: status, out: read(&out), err: read(&err) };
        assert_eq!(output.code, code, "{args:?}: {output:?}");
        output
    }
}

/// Waits for the process to exit and returns its exit code, or -1 if a signal killed it.
fn wait_for_exit(child: &mut Child, args: &[&str]) -> i32 {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(status) = child.try_wait().expect("waiting for the process should succeed") {
            return status.code().unwrap_or(-1);
        }
        if Instant::now() > deadline {
            child.kill().expect("process should be killed");
            panic!("{args:?} did not exit within {WAIT_TIMEOUT:?}");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A background process, which is killed when dropped.
pub struct BackgroundProcess {
    child: Child,
    out: PathBuf,
}

impl BackgroundProcess {
    /// Returns the standard output so far.
    pub fn out(&self) -> String {
        std::fs::read_to_string(&self.out).expect("file should be accessible")
    }

    /// Waits for the broker's startup banner and returns the rest of the line that starts with `label`.
    pub fn banner_value(&self, label: &str) -> String {
        let find_value =
            || self.out().lines().find_map(|line| Some(line.trim().strip_prefix(label)?.trim().to_owned()));
        wait_until("the broker is ready", || self.out().contains("Try: "));
        find_value().unwrap_or_else(|| panic!("the startup banner has no {label} line: {}", self.out()))
    }

    pub fn signal(&self, signal: &str) {
        send_signal(signal, self.child.id());
    }

    /// Sends a signal, waits for the process to exit and returns its exit code.
    pub fn stop(mut self, signal: &str) -> i32 {
        self.signal(signal);
        wait_for_exit(&mut self.child, &[signal])
    }
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        // Errors are ignored because the process has usually exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Polls `condition` until it is true. Panics on timeout.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out after {WAIT_TIMEOUT:?} waiting until {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl Drop for Cli {
    fn drop(&mut self) {
        // A failed cleanup only leaves files in the system's temporary directory.
        let _ = std::fs::remove_dir_all(&self.temp_dir);
    }
}
