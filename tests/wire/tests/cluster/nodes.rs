//! Nodes that share one metadata log, each a process that a test may kill, stop for a while, and start again.

use std::fs::{self, File};
use std::io::Read;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use chronik_wire_tests::broker::{self, free_address, get, is_ready, scratch, start_command};

use crate::client::eventually;

/// Dead brokers are noticed sooner than by default.
pub const SHORT_SESSIONS: &[&str] = &["broker.session.timeout.ms=2000", "broker.heartbeat.interval.ms=300"];

/// A cluster. Its nodes go by their node ids, from 1 on. Dropping it ends the processes and removes their files.
pub struct Nodes {
    nodes: Vec<Node>,
    settings: &'static [&'static str],
    scratch: PathBuf,
}

struct Node {
    address: SocketAddr,
    http: SocketAddr,
    data_dir: PathBuf,
    log: PathBuf,
    /// What it is started with beside where it is.
    flags: Vec<String>,
    /// `None` while it is down.
    process: Option<Child>,
}

impl Nodes {
    /// Starts new nodes with `settings` (key=value) in place of their defaults, and waits until all serve.
    pub fn start(count: usize, settings: &'static [&'static str]) -> Nodes {
        let scratch = scratch().expect("a new directory");
        let mut nodes = Nodes { nodes: Nodes::lay_out(count, &scratch), settings, scratch };
        nodes.name_all();
        nodes.start_all();
        nodes
    }

    /// As [`Nodes::start`], each node in a rack of its own: `rack-1` and so on.
    pub fn start_in_racks(count: usize, settings: &'static [&'static str]) -> Nodes {
        let scratch = scratch().expect("a new directory");
        let mut nodes = Nodes { nodes: Nodes::lay_out(count, &scratch), settings, scratch };
        nodes.name_all();
        for (id, node) in (1..).zip(&mut nodes.nodes) {
            node.flags.extend(["--set".to_owned(), format!("broker.rack=rack-{id}")]);
        }
        nodes.start_all();
        nodes
    }

    /// One node that was told of nobody, and of no number for itself.
    pub fn start_alone(settings: &'static [&'static str]) -> Nodes {
        let scratch = scratch().expect("a new directory");
        let mut nodes = Nodes { nodes: Nodes::lay_out(1, &scratch), settings, scratch };
        nodes.start_all();
        nodes
    }

    /// A new node joins while the others run. It is told where the first one is, and nothing else.
    pub fn add(&mut self) {
        let mut node = Nodes::lay_out(self.nodes.len() + 1, &self.scratch).pop().expect("one more");
        node.flags = vec!["--join".to_owned(), self.address(1).to_string()];
        self.nodes.push(node);
        self.start_all();
    }

    /// The next start of each node is without flags.
    pub fn forget_flags(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.flags.clear());
    }

    /// The next starts of a node name these addresses alone.
    pub fn name(&mut self, id: i32, peers: &str) {
        self.node_mut(id).flags = vec!["--join".to_owned(), peers.to_owned()];
    }

    /// Each node is told its number, and where all are if there are several.
    fn name_all(&mut self) {
        let (peers, is_alone) = (self.peers(), self.nodes.len() == 1);
        for (id, node) in (1..).zip(&mut self.nodes) {
            node.flags = vec!["--node-id".to_owned(), id.to_string()];
            if !is_alone {
                node.flags.extend(["--join".to_owned(), peers.clone()]);
            }
        }
    }

    /// Nodes that were never started.
    fn lay_out(count: usize, scratch: &Path) -> Vec<Node> {
        let free = || free_address().expect("a free port");
        let node = |id| Node {
            address: free(),
            http: free(),
            data_dir: scratch.join(format!("data-{id}")),
            log: scratch.join(format!("log-{id}")),
            flags: Vec::new(),
            process: None,
        };
        (1..=count).map(node).collect()
    }

    /// As [`Nodes::start`], but the first one ran alone before and was given something to do.
    pub fn grow(count: usize, alone: impl FnOnce(SocketAddr)) -> Nodes {
        let mut nodes = Nodes::start(1, &[]);
        alone(nodes.address(1));
        nodes.stop_all();
        let more = Nodes::lay_out(count, &nodes.scratch);
        nodes.nodes.extend(more.into_iter().skip(1));
        nodes.name_all();
        nodes.start_all();
        nodes
    }

    /// Starts a process with a copy of a running node's data directory, and waits for its end. Whether that was a good one, and what it said.
    pub fn run_copy(&self, id: i32, joins: bool) -> (bool, String) {
        let copy = self.scratch.join(format!("copy-{joins}"));
        let copied = Command::new("cp").arg("-r").args([&self.node(id).data_dir, &copy]).status().expect("cp");
        assert!(copied.success(), "cp: {copied}");
        self.run_to_end(&copy, id, joins)
    }

    /// Starts a process that is to refuse with the data of a node that is down. As [`Nodes::run_copy`].
    pub fn run_refused(&self, id: i32) -> (bool, String) {
        self.run_to_end(&self.node(id).data_dir, id, true)
    }

    fn run_to_end(&self, data_dir: &Path, id: i32, joins: bool) -> (bool, String) {
        let free = || free_address().expect("a free port");
        let mut command = start_command(data_dir, free(), free()).expect("a binary");
        command.args(["--node-id", &id.to_string()]);
        if joins {
            command.args(["--join", &self.peers()]);
        }
        let mut process =
            command.stdin(Stdio::null()).stderr(Stdio::piped()).stdout(Stdio::null()).spawn().expect("the binary");
        let ended =
            eventually("the process ends", || process.try_wait().expect("a child").ok_or_else(|| "it runs".to_owned()));
        let mut said = String::new();
        process.stderr.take().expect("a pipe").read_to_string(&mut said).expect("text");
        (ended.success(), said)
    }

    /// The addresses of all, as `--join` and clients take them.
    pub fn peers(&self) -> String {
        self.nodes.iter().map(|node| node.address.to_string()).collect::<Vec<_>>().join(",")
    }

    pub fn ids(&self) -> RangeInclusive<i32> {
        1..=self.nodes.len() as i32
    }

    /// Where Kafka clients connect.
    pub fn address(&self, id: i32) -> SocketAddr {
        self.node(id).address
    }

    /// The text of a node's metrics.
    pub fn metrics(&self, id: i32) -> String {
        get(self.node(id).http, "/metrics").expect("metrics")
    }

    pub fn is_ready(&self, id: i32) -> bool {
        is_ready(self.node(id).http)
    }

    /// All that a node has said so far.
    pub fn log(&self, id: i32) -> String {
        fs::read_to_string(&self.node(id).log).expect("its log")
    }

    fn node(&self, id: i32) -> &Node {
        &self.nodes[id as usize - 1]
    }

    fn node_mut(&mut self, id: i32) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    /// Starts all that are down, with the data that they have, and waits until all serve.
    pub fn start_all(&mut self) {
        let settings = self.settings;
        self.nodes.iter_mut().filter(|node| node.process.is_none()).for_each(|node| node.start(settings));
        self.await_ready();
    }

    /// Starts one node alone, and waits until it serves.
    pub fn start_one(&mut self, id: i32) {
        let settings = self.settings;
        self.node_mut(id).start(settings);
        self.await_ready();
    }

    /// Starts a node that ends by itself, and waits for that. Its exit code, and all that it has ever said.
    pub fn start_to_end(&mut self, id: i32) -> (Option<i32>, String) {
        let settings = self.settings;
        let node = self.node_mut(id);
        node.start(settings);
        let ended = node.ended();
        (ended.code(), fs::read_to_string(&node.log).expect("its log"))
    }

    /// Starts a node, and waits until it serves or has ended. How it has ended.
    pub fn start_or_end(&mut self, id: i32) -> Option<ExitStatus> {
        let settings = self.settings;
        let node = self.node_mut(id);
        node.start(settings);
        let ended = eventually(&format!("node {id} serves or ends"), || {
            let ended = node.process.as_mut().and_then(|process| process.try_wait().expect("a child"));
            if ended.is_some() || is_ready(node.http) { Ok(ended) } else { Err("it does neither".to_owned()) }
        });
        node.process.take_if(|_| ended.is_some());
        ended
    }

    /// Waits until all that run serve.
    fn await_ready(&mut self) {
        eventually("every node serves", || {
            for (id, node) in (1..).zip(&mut self.nodes).filter(|(_, node)| node.process.is_some()) {
                if let Some(ended) = node.process.as_mut().and_then(|process| process.try_wait().expect("a child")) {
                    panic!("node {id} ended before it was ready: {ended}");
                }
                if !is_ready(node.http) {
                    return Err(format!("node {id} is not ready"));
                }
            }
            Ok(())
        });
    }

    /// As a loss of power would end it, but for what the operating system still writes.
    pub fn kill(&mut self, id: i32) {
        let mut process = self.node_mut(id).process.take().expect("a node that runs");
        process.kill().expect("a signal");
        process.wait().expect("a child");
    }

    /// Takes the disk of a node that is down.
    pub fn empty(&mut self, id: i32) {
        let node = self.node(id);
        assert!(node.process.is_none(), "node {id} still runs");
        fs::remove_dir_all(&node.data_dir).expect("its data");
    }

    /// Where a node has its copy of the metadata.
    pub fn metadata_dir(&self, id: i32) -> PathBuf {
        self.node(id).data_dir.join("__meta-0")
    }

    /// Whether a node has a log of a partition.
    pub fn has_log(&self, id: i32, topic: &str, partition: i32) -> bool {
        self.log_dir(id, topic, partition).exists()
    }

    /// Where a node has its log of a partition.
    pub fn log_dir(&self, id: i32, topic: &str, partition: i32) -> PathBuf {
        self.node(id).data_dir.join(format!("{topic}-{partition}"))
    }

    /// `chronik cluster recover` on a node that is down. Whether it ended well, and what it said.
    pub fn recover(&self, id: i32, flags: &[&str]) -> (bool, String) {
        let mut command = broker::command().expect("a binary");
        command.args(["cluster", "recover", "--data-dir"]).arg(&self.node(id).data_dir).args(flags);
        let Output { status, stdout, stderr } = command.output().expect("the binary");
        (status.success(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
    }

    /// SIGTERM to one. It has to end well.
    pub fn stop(&mut self, id: i32) {
        self.stop_while(id, |_| {});
    }

    /// As [`Nodes::stop`], and does something before the process has ended.
    pub fn stop_while(&mut self, id: i32, what: impl FnOnce(&Nodes)) {
        self.node(id).signal("-TERM");
        what(self);
        let ended = self.node_mut(id).ended();
        assert!(ended.success(), "node {id}: {ended}");
    }

    /// SIGTERM to all at once. Each has to end well.
    pub fn stop_all(&mut self) {
        self.nodes.iter().for_each(|node| node.signal("-TERM"));
        for (id, node) in (1..).zip(&mut self.nodes) {
            let ended = node.ended();
            assert!(ended.success(), "node {id}: {ended}");
        }
    }

    /// Halts a node as it is. Returns once none of its threads runs any more.
    pub fn pause(&self, id: i32) {
        let node = self.node(id);
        node.signal("-STOP");
        let threads = format!("/proc/{}/task", node.pid());
        eventually(&format!("node {id} halts"), || {
            let threads = fs::read_dir(&threads).expect("its threads");
            let states = threads.map(|thread| fs::read_to_string(thread.expect("a thread").path().join("status")));
            // One that cannot be read has ended.
            let runs = states.flatten().any(|status| !status.contains("State:\tT"));
            if runs { Err("a thread runs".to_owned()) } else { Ok(()) }
        });
    }

    /// Lets a paused node go on.
    pub fn resume(&self, id: i32) {
        self.node(id).signal("-CONT");
    }
}

impl Node {
    fn start(&mut self, settings: &[&str]) {
        let mut command = start_command(&self.data_dir, self.address, self.http).expect("a binary");
        command.args(&self.flags).args(settings.iter().flat_map(|setting| ["--set", setting]));
        let log = File::options().create(true).append(true).open(&self.log).expect("a file for its log");
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("the log")).stderr(log);
        self.process = Some(command.spawn().expect("the binary"));
    }

    /// Waits until the process has ended.
    fn ended(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("a node that runs");
        eventually("a node ends", || process.try_wait().expect("a child").ok_or_else(|| "it runs".to_owned()))
    }

    fn pid(&self) -> u32 {
        self.process.as_ref().expect("a node that runs").id()
    }

    fn signal(&self, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.pid().to_string()]).status().expect("kill");
        assert!(sent.success(), "kill {signal}: {sent}");
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            // An error means that it has ended, which is what was wanted. A paused one is killed too.
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = fs::read(&node.log).unwrap_or_default();
                // Captured with the output of the test, which `print` is and a stream is not.
                print!("{}:\n{}", node.log.display(), String::from_utf8_lossy(&log));
            }
        }
        // What is left is in the temporary directory.
        let _ = fs::remove_dir_all(&self.scratch);
    }
}
