//! The broker under test: either a `chronik` process started for one test, or an external Apache Kafka broker.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::support::conn::{Conn, WireError};
use crate::support::requests::{self, NewTopic, Topic};
use crate::support::responses;

/// Environment variable with the path of the `chronik` binary to test.
pub const BINARY_VARIABLE: &str = "CHRONIK_BIN";
/// Environment variable with the address (`IP:PORT`) of a running Apache Kafka broker to test instead of starting
/// Chronik. Running the tests against Kafka validates their expectations.
pub const BOOTSTRAP_VARIABLE: &str = "CHRONIK_WIRE_BOOTSTRAP";
/// Environment variable with the address of a running Apache Kafka broker that has users and an authorizer. Tests that
/// need those use it instead of starting Chronik.
pub const SECURED_VARIABLE: &str = "CHRONIK_WIRE_SECURED";
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// An error that prevented the broker under test from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address of the external broker is invalid.
    #[error("{variable} must be an IP:PORT address, but is {value}")]
    Bootstrap {
        /// Name of the environment variable.
        variable: &'static str,
        /// Value of the environment variable.
        value: String,
    },
    /// The process exited during startup. Contains its log.
    #[error("the broker exited before it was ready; broker log:\n{0}")]
    Exited(String),
    /// The broker did not become ready in time. Contains its log.
    #[error("the broker was not ready within {READY_TIMEOUT:?}; broker log:\n{0}")]
    NotReady(String),
    /// A file, socket or process operation failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// A broker under test. If the test started it, dropping it kills the process and deletes its files.
#[derive(Debug)]
pub struct Broker {
    /// Address of the Kafka listener.
    pub address: SocketAddr,
    process: Option<Process>,
}

#[derive(Debug)]
struct Process {
    child: Child,
    http: SocketAddr,
    temp_dir: PathBuf,
}

impl Process {
    fn log_path(&self) -> PathBuf {
        self.temp_dir.join("log")
    }
}

impl Broker {
    /// Starts a broker with an empty data directory and default settings, or uses the external broker if
    /// [`BOOTSTRAP_VARIABLE`] is set.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if the broker cannot be started or the external address is invalid.
    pub fn start() -> Result<Broker, StartError> {
        Broker::start_with(&[])
    }

    /// Starts a broker like [`Broker::start`], with `settings` (`key=value`). The settings do not apply to an external
    /// broker.
    ///
    /// # Errors
    ///
    /// Same as [`Broker::start`].
    pub fn start_with(settings: &[&str]) -> Result<Broker, StartError> {
        Broker::start_or_use_external(BOOTSTRAP_VARIABLE, settings)
    }

    /// Starts a broker like [`Broker::start_with`], but takes the external broker from [`SECURED_VARIABLE`].
    ///
    /// # Errors
    ///
    /// Same as [`Broker::start`].
    pub fn start_secured(settings: &[&str]) -> Result<Broker, StartError> {
        Broker::start_or_use_external(SECURED_VARIABLE, settings)
    }

    fn start_or_use_external(variable: &'static str, settings: &[&str]) -> Result<Broker, StartError> {
        match std::env::var(variable) {
            Ok(value) => {
                let address = value.parse().map_err(|_| StartError::Bootstrap { variable, value })?;
                Ok(Broker { address, process: None })
            }
            Err(_) => Broker::spawn(settings, &[]),
        }
    }

    /// Starts a broker process with these environment variables.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if the process cannot be started or does not become ready.
    pub fn start_with_env(variables: &[(&str, &str)]) -> Result<Broker, StartError> {
        Broker::spawn(&[], variables)
    }

    /// Starts a broker through the container image's entrypoint script with these environment variables. `address` must
    /// be one of the listeners that they configure.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if the process cannot be started or does not become ready.
    pub fn start_via_entrypoint(address: SocketAddr, variables: &[(&str, &str)]) -> Result<Broker, StartError> {
        let binary = std::path::absolute(binary())?;
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/docker/etc/kafka/docker/run");
        let temp_dir = create_temp_dir()?;
        let http = free_address()?;
        let mut command = Command::new("/bin/bash");
        let path = format!("{}:/usr/bin:/bin", binary.parent().unwrap_or(Path::new("/")).display());
        command.env("PATH", path).arg(script);
        clear_config_env(&mut command);
        command.env("KAFKA_LOG_DIRS", temp_dir.join("data")).env("KAFKA_HTTP_LISTENER", http.to_string());
        command.envs(variables.iter().copied());
        Broker::run(command, temp_dir, address, http)
    }

    fn spawn(settings: &[&str], variables: &[(&str, &str)]) -> Result<Broker, StartError> {
        let temp_dir = create_temp_dir()?;
        let (address, http) = (free_address()?, free_address()?);
        let mut command = start_command(&temp_dir.join("data"), address, http);
        command.envs(variables.iter().copied()).args(settings.iter().flat_map(|setting| ["--set", setting]));
        Broker::run(command, temp_dir, address, http)
    }

    fn run(
        mut command: Command,
        temp_dir: PathBuf,
        address: SocketAddr,
        http: SocketAddr,
    ) -> Result<Broker, StartError> {
        let log = File::create(temp_dir.join("log"))?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let mut broker = Broker { address, process: Some(Process { child, http, temp_dir }) };
        broker.wait_ready(http)?;
        Ok(broker)
    }

    /// Kills the process and starts it again on the same data directory, with default settings. It has no effect on an
    /// external broker.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if the process cannot be started or does not become ready.
    pub fn kill_and_restart(&mut self) -> Result<(), StartError> {
        let Some(Process { mut child, http, temp_dir }) = self.process.take() else { return Ok(()) };
        child.kill()?;
        child.wait()?;
        let command = start_command(&temp_dir.join("data"), self.address, http);
        *self = Broker::run(command, temp_dir, self.address, http)?;
        Ok(())
    }

    fn wait_ready(&mut self, http: SocketAddr) -> Result<(), StartError> {
        let deadline = Instant::now() + READY_TIMEOUT;
        while !is_ready(http) {
            if let Some(process) = &mut self.process
                && process.child.try_wait()?.is_some()
            {
                return Err(StartError::Exited(self.log()));
            }
            if Instant::now() > deadline {
                return Err(StartError::NotReady(self.log()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns whether this is an external Apache Kafka broker, for which some tests expect different responses.
    pub fn is_apache_kafka(&self) -> bool {
        self.process.is_none()
    }

    /// Returns the data directory, or `None` for an external broker.
    pub fn data_dir(&self) -> Option<PathBuf> {
        Some(self.process.as_ref()?.temp_dir.join("data"))
    }

    /// Opens a connection to the broker.
    ///
    /// # Errors
    ///
    /// Returns [`WireError::Io`] if the connection fails.
    pub fn connect(&self) -> Result<Conn, WireError> {
        Conn::open(self.address)
    }

    /// Returns the broker's standard output and standard error so far. Empty for an external broker.
    pub fn log(&self) -> String {
        let bytes = self.process.as_ref().and_then(|p| std::fs::read(p.log_path()).ok()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns the HTTP response to `GET /metrics`, or `None` for an external broker.
    pub fn metrics(&self) -> Option<std::io::Result<String>> {
        Some(get(self.process.as_ref()?.http, "/metrics"))
    }

    /// Returns the address of the HTTP server, or `None` for an external broker.
    pub fn http_address(&self) -> Option<SocketAddr> {
        Some(self.process.as_ref()?.http)
    }

    /// Waits until the log contains `text` at or after byte `from`. Returns `false` on timeout, and always `true` for
    /// an external broker.
    pub fn wait_for_log(&self, from: usize, text: &str, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        while !self.is_apache_kafka() {
            if self.log().get(from..).is_some_and(|log| log.contains(text)) {
                break;
            }
            if Instant::now() > deadline {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }

    /// Returns the (current, peak) resident set size in KiB, or `None` for an external broker.
    pub fn rss_kib(&self) -> Option<(u64, u64)> {
        let pid = self.process.as_ref()?.child.id();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let field = |name: &str| {
            status.lines().find_map(|l| l.strip_prefix(name)?.trim().strip_suffix(" kB")?.trim().parse().ok())
        };
        Some((field("VmRSS:")?, field("VmHWM:")?))
    }

    /// Returns the bytes that each worker thread has written, or `None` for an external broker or without `/proc`.
    pub fn bytes_written_by_workers(&self) -> Option<Vec<u64>> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.process.as_ref()?.child.id())).ok()?;
        let read = |thread: &Path, name| std::fs::read_to_string(thread.join(name)).ok();
        let threads = threads.flatten().map(|thread| thread.path());
        let workers = threads.filter(|thread| read(thread, "comm").is_some_and(|name| name.starts_with("worker-")));
        let parse = |io: String| io.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok());
        workers.map(|worker| read(&worker, "io").and_then(parse)).collect()
    }

    /// Resets the peak resident set size to the current one, if the kernel supports that (`clear_refs`, Linux 4.0).
    pub fn reset_peak_rss(&self) {
        if let Some(process) = &self.process {
            // A failure is ignored. Later test cases then see an earlier peak RSS, which only makes their memory check
            // stricter.
            let _ = std::fs::write(format!("/proc/{}/clear_refs", process.child.id()), "5");
        }
    }

    /// Returns whether the process is still running. Always `true` for an external broker.
    pub fn is_alive(&mut self) -> bool {
        self.process.as_mut().is_none_or(|p| matches!(p.child.try_wait(), Ok(None)))
    }

    /// Creates a topic with one partition and returns its ID. Deletes an existing topic with that name first.
    ///
    /// # Errors
    ///
    /// Returns [`WireError`] if a request fails or the topic is not ready within the connection's timeout.
    pub fn fresh_topic(&self, name: &str) -> Result<[u8; 16], WireError> {
        self.fresh_topic_with(NewTopic::new(name, 1))
    }

    /// Recreates a topic like [`Broker::fresh_topic`], with the partition count and configs of `topic`.
    ///
    /// # Errors
    ///
    /// Same as [`Broker::fresh_topic`].
    pub fn fresh_topic_with(&self, topic: NewTopic<'_>) -> Result<[u8; 16], WireError> {
        let mut conn = self.connect()?;
        let deadline = Instant::now() + conn.timeout;
        conn.call(requests::DELETE_TOPICS, 6, &requests::delete_topics(6, &[Topic::named(topic.name)]))?;
        let create = requests::create_topics(7, std::slice::from_ref(&topic), false);
        loop {
            let body = conn.call(requests::CREATE_TOPICS, 7, &create)?;
            if let Some((0, id)) = responses::create_topics(7, &body)?.first() {
                self.await_leaders(&mut conn, &topic, deadline)?;
                return Ok(*id);
            }
            backoff_or_time_out(deadline, conn.timeout)?;
        }
    }

    /// Waits until every partition serves ListOffsets, which can be later than when its leader appears in the metadata.
    fn await_leaders(&self, conn: &mut Conn, topic: &NewTopic<'_>, deadline: Instant) -> Result<(), WireError> {
        let latest: Vec<(i32, i32, i64)> = (0..topic.partitions).map(|p| (p, -1, -1)).collect();
        let request = requests::list_offsets(7, 0, topic.name, &latest);
        loop {
            let body = conn.call(requests::LIST_OFFSETS, 7, &request)?;
            if responses::list_offsets(7, &body)?.iter().all(|p| p.error == 0) {
                return Ok(());
            }
            backoff_or_time_out(deadline, conn.timeout)?;
        }
    }
}

fn backoff_or_time_out(deadline: Instant, timeout: Duration) -> Result<(), WireError> {
    if Instant::now() > deadline {
        return Err(WireError::TimedOut(timeout));
    }
    std::thread::sleep(POLL_INTERVAL);
    Ok(())
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // Errors are ignored because they mean that the process has already exited or the directory is already
            // deleted.
            let _ = process.child.kill();
            let _ = process.child.wait();
            let _ = std::fs::remove_dir_all(&process.temp_dir);
        }
    }
}

/// Returns the path in [`BINARY_VARIABLE`], or else the binary that Cargo built from the same sources as the tests.
pub fn binary() -> PathBuf {
    std::env::var_os(BINARY_VARIABLE).unwrap_or_else(|| env!("CARGO_BIN_EXE_chronik").into()).into()
}

/// Returns a command that runs the binary without inheriting `CHRONIK_*` and `KAFKA_*` environment variables.
pub fn command() -> Command {
    let mut command = Command::new(binary());
    clear_config_env(&mut command);
    command
}

/// Returns a `chronik start` command with this data directory, Kafka listener and HTTP listener.
pub fn start_command(data_dir: &Path, address: SocketAddr, http: SocketAddr) -> Command {
    let mut command = command();
    command.arg("start").arg("--data-dir").arg(data_dir);
    command.args(["--listen", &address.to_string(), "--http", &http.to_string()]);
    command
}

/// Sends a signal, given as an option such as `-TERM`. Uses the shell's builtin, because a minimal system has no `kill`
/// program.
pub fn send_signal(signal: &str, pid: impl std::fmt::Display) {
    let status = Command::new("sh").args(["-c", &format!("kill {signal} {pid}")]).status().expect("sh should run");
    assert!(status.success(), "kill {signal} {pid}: {status}");
}

/// Creates a uniquely named temporary directory.
///
/// # Errors
///
/// Returns the I/O error if the directory cannot be created.
pub fn create_temp_dir() -> std::io::Result<PathBuf> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let unique = format!("chronik-wire-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let dir = std::env::temp_dir().join(unique);
    std::fs::create_dir_all(&dir)?;
    Ok(dir)
}

/// Removes inherited `CHRONIK_*` and `KAFKA_*` environment variables, which the broker would read as settings.
fn clear_config_env(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"CHRONIK_") || name.as_encoded_bytes().starts_with(b"KAFKA_") {
            command.env_remove(name);
        }
    }
}

/// Returns a loopback address with an unused port. A process never gets the same port twice, because an earlier caller
/// may not have bound its port yet.
///
/// # Errors
///
/// Returns the I/O error if no port can be bound.
pub fn free_address() -> std::io::Result<SocketAddr> {
    static ALLOCATED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        if ALLOCATED.lock().unwrap_or_else(PoisonError::into_inner).insert(address.port()) {
            return Ok(address);
        }
    }
}

/// Returns whether `/readyz` on this HTTP listener responds with status 200.
pub fn is_ready(http: SocketAddr) -> bool {
    get(http, "/readyz").is_ok_and(|response| response.get(9..12) == Some("200"))
}

/// Sends an HTTP GET request and returns the full response, including the status line and headers.
///
/// # Errors
///
/// Returns the I/O error if the connection fails or times out, or the response is not UTF-8.
pub fn get(http: SocketAddr, path: &str) -> std::io::Result<String> {
    get_from_host(http, "localhost", path)
}

/// Works like [`get`], but sends `host` in the `Host` header.
///
/// # Errors
///
/// Same as [`get`].
pub fn get_from_host(http: SocketAddr, host: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&http, Duration::from_secs(1))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
