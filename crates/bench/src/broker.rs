//! Starts and stops the brokers under test and manages their data directories and ports.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::client::Client;
use crate::disk::Disk;
use crate::process::{ChildGuard, TempDir, ToolError, rss_bytes, run_tool, wait_until};
use crate::subject::Broker;
use crate::tools::Tools;

/// Maximum time for a broker to become ready after launch.
pub const START_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason that a broker could not be started.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    #[error("{broker}: cannot allocate a port: {source}")]
    Ports { broker: Broker, source: std::io::Error },
    #[error("{broker}: {path}: {source}")]
    File { broker: Broker, path: PathBuf, source: std::io::Error },
    #[error("{broker}: {source}")]
    Tool { broker: Broker, source: ToolError },
    #[error("{broker} was not ready within {START_TIMEOUT:?}; see its log at {log}")]
    NotReady { broker: Broker, log: PathBuf },
}

/// The listener addresses of one broker process.
#[derive(Clone, Copy)]
struct Ports {
    /// The address of the listener that clients connect to.
    address: SocketAddr,
    /// Chronik's HTTP listener, or Apache Kafka's controller listener.
    secondary: SocketAddr,
    /// Chronik's TLS listener, if [`NodeSetup::enable_tls`] was called.
    tls: SocketAddr,
}

/// The data directory and ports of one broker node, which can be launched repeatedly. Dropping this value deletes the
/// directory.
pub struct NodeSetup {
    broker: Broker,
    data: TempDir,
    address: SocketAddr,
    secondary: SocketAddr,
    /// The node ID, which is the 1-based index of this node in `nodes`.
    id: usize,
    /// The addresses of all nodes in the cluster, including this one. A standalone broker has one entry.
    nodes: Vec<Ports>,
    log: PathBuf,
    /// The PEM file with the key and the certificate of the TLS listener.
    keystore: Option<PathBuf>,
    /// The file from which the preloaded library reads the delay of each fsync.
    sync_delay_file: Option<PathBuf>,
    /// The directory of the cgroup that limits the disk of the broker.
    cgroup: Option<PathBuf>,
    /// Settings that differ from the defaults, as `name=value`.
    pub overrides: &'static [&'static str],
}

impl NodeSetup {
    /// Creates an empty data directory for a standalone `broker`. For Apache Kafka it also formats the directory, so
    /// formatting is excluded from the measured startup time.
    ///
    /// # Errors
    /// Fails if no port is free, the directory cannot be created, or Kafka's storage tool fails.
    pub fn new(tools: &Tools, broker: Broker, name: &str) -> Result<Self, LaunchError> {
        let ports = free_ports(1).map_err(|source| LaunchError::Ports { broker, source })?;
        Self::cluster_node(tools, broker, name, 1, ports, None)
    }

    /// Creates the data directories and picks the ports for a cluster of `count` nodes, with node IDs starting at 1.
    /// Each node uses one of `disks`. If that is empty, the nodes share the benchmark's directory.
    ///
    /// # Errors
    /// Returns the same errors as [`NodeSetup::new`].
    pub fn cluster(
        tools: &Tools,
        broker: Broker,
        name: &str,
        count: usize,
        disks: &[Disk],
    ) -> Result<Vec<Self>, LaunchError> {
        let nodes = free_ports(count).map_err(|source| LaunchError::Ports { broker, source })?;
        let node = |id: usize| {
            Self::cluster_node(tools, broker, &format!("{name}-{id}"), id, nodes.clone(), disks.get(id - 1))
        };
        (1..=count).map(node).collect()
    }

    fn cluster_node(
        tools: &Tools,
        broker: Broker,
        name: &str,
        id: usize,
        nodes: Vec<Ports>,
        disk: Option<&Disk>,
    ) -> Result<Self, LaunchError> {
        let Ports { address, secondary, .. } = nodes[id - 1];
        let path = disk.map_or(tools.root(), Disk::mount_point).join("data").join(format!("{broker}-{name}"));
        let logs = tools.root().join("logs");
        let file_error = |path: &Path| {
            let path = path.to_owned();
            move |source| LaunchError::File { broker, path, source }
        };
        std::fs::create_dir_all(&logs).map_err(file_error(&logs))?;
        let data = TempDir::create(path.clone()).map_err(file_error(&path))?;
        let log = logs.join(format!("{broker}-{name}.log"));
        let cgroup = disk.and_then(Disk::cgroup).map(Path::to_owned);
        let setup = Self {
            broker,
            data,
            address,
            secondary,
            id,
            nodes,
            log,
            keystore: None,
            sync_delay_file: None,
            cgroup,
            overrides: &[],
        };
        if broker == Broker::Kafka {
            let settings = setup.kafka_settings_file();
            std::fs::write(&settings, setup.kafka_settings()).map_err(file_error(&settings))?;
            setup.format_kafka(tools)?;
        }
        Ok(setup)
    }

    pub fn broker(&self) -> Broker {
        self.broker
    }

    /// Returns the client listener address, whether or not the broker is running.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the `host:port` value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.address.to_string()
    }

    /// Returns the node ID.
    pub fn id(&self) -> usize {
        self.id
    }

    /// Adds a TLS listener without client authentication to a Chronik node.
    pub fn enable_tls(&mut self, keystore: &Path) {
        self.keystore = Some(keystore.to_owned());
    }

    pub fn tls_address(&self) -> SocketAddr {
        self.nodes[self.id - 1].tls
    }

    /// Delays every fsync and fdatasync of the broker by the number of milliseconds that `file` contains at that time.
    pub fn delay_syncs(&mut self, file: &Path) {
        self.sync_delay_file = Some(file.to_owned());
    }

    /// Returns the disk space that is allocated to the data directory, in bytes.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn disk_bytes(&self) -> std::io::Result<u64> {
        allocated_bytes(self.data.path())
    }

    /// Starts the broker process without waiting for it to become ready.
    ///
    /// # Errors
    /// Fails if the log file cannot be created or the process cannot be spawned.
    pub fn launch(&self, tools: &Tools) -> Result<BrokerProcess, LaunchError> {
        let file_error = |source| LaunchError::File { broker: self.broker, path: self.log.clone(), source };
        let output = File::create(&self.log).map_err(file_error)?;
        let errors = output.try_clone().map_err(file_error)?;
        let mut command = self.command(tools);
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        let launched_at = Instant::now();
        let child = command.spawn().map_err(file_error)?;
        let http = self.broker.is_chronik().then_some(self.secondary);
        Ok(BrokerProcess {
            broker: self.broker,
            process: ChildGuard::new(child),
            address: self.address,
            http,
            launched_at,
        })
    }

    /// Starts the broker and waits until it acknowledges a record produced to `topic`, which the broker auto-creates.
    ///
    /// # Errors
    /// Fails if the broker cannot be started or does not acknowledge the record within [`START_TIMEOUT`].
    pub fn launch_ready(&self, tools: &Tools, client: &Client, topic: &str) -> Result<BrokerProcess, LaunchError> {
        let process = self.launch(tools)?;
        let output = client.probe(&["ready", &process.bootstrap(), topic], START_TIMEOUT);
        match output {
            Ok(output) if output.complete => Ok(process),
            _ => Err(self.not_ready()),
        }
    }

    pub fn not_ready(&self) -> LaunchError {
        LaunchError::NotReady { broker: self.broker, log: self.log.clone() }
    }

    /// Builds the broker's command line. `setpriv --pdeathsig` kills the broker if the benchmark process dies. Because
    /// `setpriv` calls `exec`, the child's PID is the broker's PID.
    fn command(&self, tools: &Tools) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]);
        if let Some(cgroup) = &self.cgroup {
            // The broker must start in the cgroup, because a file's writeback is charged to its first writer.
            command.args(["sh", "-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#]).arg(cgroup);
        }
        if let Some(file) = &self.sync_delay_file {
            command.env("LD_PRELOAD", tools.shim()).env("SYNC_DELAY_FILE", file);
        }
        if self.broker == Broker::Kafka {
            command.arg("java").args(KAFKA_JVM_FLAGS).args(["-cp", &tools.kafka_class_path(), "kafka.Kafka"]);
            command.arg(self.kafka_settings_file());
            command.args(self.overrides.iter().flat_map(|setting| ["--override", setting]));
            return command;
        }
        command.arg(tools.chronik(self.broker)).arg("start").arg("--data-dir").arg(self.data.path());
        command.args(["--http", &self.secondary.to_string()]);
        command.args(self.overrides.iter().flat_map(|setting| ["--set", setting]));
        if let Some(keystore) = &self.keystore {
            let listeners = format!("listeners=PLAINTEXT://{},SSL://{}", self.address, self.tls_address());
            command.args(["--set", &listeners, "--set", "ssl.keystore.type=PEM"]);
            command.args(["--set", &format!("ssl.keystore.location={}", keystore.display())]);
        } else {
            command.args(["--listen", &self.address.to_string()]);
        }
        if !self.is_standalone() {
            let join = self.join_nodes(|node| node.address.to_string());
            command.args(["--node-id", &self.id.to_string(), "--join", &join]);
        }
        if self.broker == Broker::ChronikAsync {
            command.args(["--set", "flush.mode=async"]);
        }
        command
    }

    fn kafka_settings_file(&self) -> PathBuf {
        self.data.path().join("server.properties")
    }

    /// Returns the contents of `server.properties`: the minimum that Apache Kafka needs to run, and a short delay for
    /// deleting files. With the default of one minute, Kafka would delete them while another broker is measured.
    fn kafka_settings(&self) -> String {
        let Self { address, secondary: controller, id, .. } = self;
        let controllers = self.join_nodes(|node| node.secondary.to_string());
        let mut settings = format!(
            "process.roles=broker,controller\nnode.id={id}\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{address},CONTROLLER://{controller}\n\
             controller.quorum.bootstrap.servers={controllers}\nlog.dirs={}\nlog.segment.delete.delay.ms=100\n",
            self.data.path().join("logs").display()
        );
        if self.is_standalone() {
            settings += "offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1\n\
                         transaction.state.log.min.isr=1\nshare.coordinator.state.topic.replication.factor=1\n\
                         share.coordinator.state.topic.min.isr=1\n";
        }
        settings
    }

    fn format_kafka(&self, tools: &Tools) -> Result<(), LaunchError> {
        let mut format = Command::new("java");
        format.args(["-cp", &tools.kafka_class_path(), "kafka.tools.StorageTool", "format"]);
        if self.is_standalone() {
            format.arg("--standalone");
        } else {
            let voters = (1..).zip(&self.nodes).map(|(id, node)| kafka_voter(id, node.secondary));
            format.arg("--initial-controllers").arg(voters.collect::<Vec<_>>().join(","));
        }
        format.args(["--cluster-id", "Q2hyb25pa0JlbmNoUnVuMQ", "--config"]).arg(self.kafka_settings_file());
        let run = run_tool(&mut format, START_TIMEOUT, &self.log).and_then(crate::process::ToolRun::ensure_success);
        run.map(drop).map_err(|source| LaunchError::Tool { broker: self.broker, source })
    }

    fn is_standalone(&self) -> bool {
        self.nodes.len() == 1
    }

    /// Formats each node with `format_node` and joins the results with commas.
    fn join_nodes(&self, format_node: impl Fn(&Ports) -> String) -> String {
        self.nodes.iter().map(format_node).collect::<Vec<_>>().join(",")
    }
}

/// Formats one `--initial-controllers` entry for Kafka's storage tool: `id@host:port:directory-id`. The directory ID is
/// 16 bytes in base64, so its last character encodes only two bits and has four valid values.
fn kafka_voter(id: usize, controller: SocketAddr) -> String {
    format!("{id}@{controller}:Q2hyb25pa0JlbmNoRGlyM{}", ["A", "Q", "g", "w"][id % 4])
}

/// The heap and garbage collector flags that `kafka-server-start.sh` uses.
const KAFKA_JVM_FLAGS: [&str; 9] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
];

/// A running broker process. Dropping this value kills the process.
pub struct BrokerProcess {
    broker: Broker,
    process: ChildGuard,
    address: SocketAddr,
    http: Option<SocketAddr>,
    launched_at: Instant,
}

impl BrokerProcess {
    pub fn broker(&self) -> Broker {
        self.broker
    }

    /// Returns the `host:port` value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.address.to_string()
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Returns this broker as the target of a benchmark, which clients connect to and whose resource usage is measured.
    pub fn target(&self) -> Target {
        Target { bootstrap: self.bootstrap(), pids: vec![self.pid()] }
    }

    /// Returns the time at which the process was spawned.
    pub fn launched_at(&self) -> Instant {
        self.launched_at
    }

    pub fn is_alive(&mut self) -> bool {
        self.process.is_alive()
    }

    /// Returns the resident set size in bytes, or 0 if the process has exited.
    pub fn rss_bytes(&self) -> f64 {
        rss_bytes(self.process.id()).unwrap_or(0.0)
    }

    /// Waits until `GET /readyz` returns 200. Returns false on timeout, if the process exits, or if the broker is not
    /// Chronik.
    pub fn wait_for_readyz(&mut self) -> bool {
        let Some(http) = self.http else { return false };
        wait_until(START_TIMEOUT, || !self.process.is_alive() || is_ready(http)) && self.process.is_alive()
    }

    /// Shuts the broker down with SIGTERM. Returns false if it timed out and had to be killed.
    pub fn stop(self) -> bool {
        self.process.stop(STOP_TIMEOUT)
    }

    /// Kills the broker with SIGKILL, causing an unclean shutdown.
    pub fn kill(self) {
        self.process.kill();
    }
}

/// The broker or cluster that a benchmark runs against. CPU time and memory are summed over its processes.
pub struct Target {
    pub bootstrap: String,
    pub pids: Vec<u32>,
}

impl Target {
    /// Returns the total CPU time that the broker processes have used, in microseconds.
    ///
    /// # Errors
    /// Fails if one of the processes no longer exists.
    pub fn cpu_us(&self, client: &Client) -> Result<f64, ToolError> {
        self.pids.iter().map(|id| client.cpu_us(*id)).sum()
    }

    /// Returns the total resident set size in bytes. A process that has exited counts as 0.
    pub fn rss_bytes(&self) -> f64 {
        self.pids.iter().filter_map(|id| rss_bytes(*id)).sum()
    }
}

fn is_ready(http: SocketAddr) -> bool {
    let request = || -> std::io::Result<bool> {
        let mut stream = TcpStream::connect_timeout(&http, Duration::from_millis(200))?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: bench\r\nconnection: close\r\n\r\n")?;
        let mut status = [0; 12];
        stream.read_exact(&mut status)?;
        Ok(status.ends_with(b" 200"))
    };
    request().unwrap_or(false)
}

/// Returns currently unused loopback ports for `count` broker processes.
fn free_ports(count: usize) -> std::io::Result<Vec<Ports>> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    // All sockets stay open until the last one is bound, so the kernel cannot assign a port twice.
    let listeners = (0..count).map(|_| Ok([bind()?, bind()?, bind()?])).collect::<std::io::Result<Vec<_>>>()?;
    let ports = |[first, second, third]: &[TcpListener; 3]| {
        Ok(Ports { address: first.local_addr()?, secondary: second.local_addr()?, tls: third.local_addr()? })
    };
    listeners.iter().map(ports).collect()
}

fn allocated_bytes(path: &Path) -> std::io::Result<u64> {
    let metadata = path.symlink_metadata()?;
    let mut bytes = metadata.blocks() * 512;
    if metadata.is_dir() {
        for entry in path.read_dir()? {
            bytes += allocated_bytes(&entry?.path())?;
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn respond_once(status: &'static str) -> SocketAddr {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("the client connects");
            let mut request = [0; 512];
            let _ = stream.read(&mut request).expect("the client sends a request");
            stream.write_all(status.as_bytes()).expect("the client is still connected");
        });
        address
    }

    #[test]
    fn only_status_200_is_ready() {
        assert!(is_ready(respond_once("HTTP/1.1 200 OK\r\n\r\n")));
        assert!(!is_ready(respond_once("HTTP/1.1 503 Service Unavailable\r\n\r\n")));
        let unused_address = free_ports(1).expect("loopback has free ports")[0].address;
        assert!(!is_ready(unused_address));
    }
}
