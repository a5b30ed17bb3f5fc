//! A test cluster of `chronik` processes that can be killed, paused and restarted.

use std::fs::{self, File};
use std::io::Read;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use crate::support::broker::{self, create_temp_dir, free_address, get, is_ready, start_command};

use crate::cluster::client::eventually;

/// Settings that make the controller fence a dead broker after two seconds.
pub const SHORT_SESSIONS: &[&str] = &["broker.session.timeout.ms=2000", "broker.heartbeat.interval.ms=300"];

/// A cluster whose node IDs start at 1. Dropping it kills the processes and deletes their files.
pub struct Nodes {
    nodes: Vec<Node>,
    settings: &'static [&'static str],
    temp_dir: PathBuf,
}

struct Node {
    address: SocketAddr,
    http: SocketAddr,
    data_dir: PathBuf,
    log: PathBuf,
    /// Command-line flags in addition to the data directory and listeners.
    flags: Vec<String>,
    /// The hard limit on open files, or `None` to inherit it.
    open_file_limit: Option<u32>,
    /// The process, or `None` while the node is down.
    process: Option<Child>,
}

impl Nodes {
    /// Starts a new cluster with `settings` (`key=value`) and waits until all nodes are ready.
    pub fn start(count: usize, settings: &'static [&'static str]) -> Nodes {
        let temp_dir = create_temp_dir().expect("temporary directory should be created");
        let mut nodes = Nodes { nodes: Nodes::allocate(count, &temp_dir), settings, temp_dir };
        nodes.set_cluster_flags();
        nodes.start_all();
        nodes
    }

    /// Works like [`Nodes::start`], but puts node N in rack `rack-N`.
    pub fn start_in_racks(count: usize, settings: &'static [&'static str]) -> Nodes {
        let temp_dir = create_temp_dir().expect("temporary directory should be created");
        let mut nodes = Nodes { nodes: Nodes::allocate(count, &temp_dir), settings, temp_dir };
        nodes.set_cluster_flags();
        for (id, node) in (1..).zip(&mut nodes.nodes) {
            node.flags.extend(["--set".to_owned(), format!("broker.rack=rack-{id}")]);
        }
        nodes.start_all();
        nodes
    }

    /// Works like [`Nodes::start`], but with a hard limit on each node's open files.
    pub fn start_with_open_file_limit(count: usize, limit: u32) -> Nodes {
        let temp_dir = create_temp_dir().expect("temporary directory should be created");
        let mut nodes = Nodes { nodes: Nodes::allocate(count, &temp_dir), settings: &[], temp_dir };
        nodes.set_cluster_flags();
        nodes.nodes.iter_mut().for_each(|node| node.open_file_limit = Some(limit));
        nodes.start_all();
        nodes
    }

    /// Starts one node without `--join` or `--node-id`.
    pub fn start_standalone(settings: &'static [&'static str]) -> Nodes {
        let temp_dir = create_temp_dir().expect("temporary directory should be created");
        let mut nodes = Nodes { nodes: Nodes::allocate(1, &temp_dir), settings, temp_dir };
        nodes.start_all();
        nodes
    }

    /// Adds a node to the running cluster. Its only flag is `--join` with the address of node 1.
    pub fn add(&mut self) {
        let mut node =
            Nodes::allocate(self.nodes.len() + 1, &self.temp_dir).pop().expect("new node should be allocated");
        node.flags = vec!["--join".to_owned(), self.address(1).to_string()];
        self.nodes.push(node);
        self.start_one(self.nodes.len() as i32);
    }

    /// Adds a setting (`key=value`) to the flags that a node gets on its next starts.
    pub fn add_setting(&mut self, id: i32, setting: &str) {
        self.node_mut(id).flags.extend(["--set".to_owned(), setting.to_owned()]);
    }

    /// Clears the command-line flags, such as `--join`, that each node gets on its next start.
    pub fn clear_flags(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.flags.clear());
    }

    /// Replaces the settings of all nodes for their next starts.
    pub fn set_settings(&mut self, settings: &'static [&'static str]) {
        self.settings = settings;
    }

    /// Replaces a node's flags with `--join PEERS` for its next starts.
    pub fn set_join(&mut self, id: i32, peers: &str) {
        self.node_mut(id).flags = vec!["--join".to_owned(), peers.to_owned()];
    }

    /// Sets `--node-id` on each node, and `--join` with all addresses if there are several nodes.
    fn set_cluster_flags(&mut self) {
        let (peers, is_standalone) = (self.peers(), self.nodes.len() == 1);
        for (id, node) in (1..).zip(&mut self.nodes) {
            node.flags = vec!["--node-id".to_owned(), id.to_string()];
            if !is_standalone {
                node.flags.extend(["--join".to_owned(), peers.clone()]);
            }
        }
    }

    /// Allocates ports and paths for `count` nodes without starting them.
    fn allocate(count: usize, temp_dir: &Path) -> Vec<Node> {
        let free = || free_address().expect("a port should be free");
        let node = |id| Node {
            address: free(),
            http: free(),
            data_dir: temp_dir.join(format!("data-{id}")),
            log: temp_dir.join(format!("log-{id}")),
            flags: Vec::new(),
            open_file_limit: None,
            process: None,
        };
        (1..=count).map(node).collect()
    }

    /// Starts one standalone node, runs `setup` against it, and restarts it as the first of `count` nodes.
    pub fn grow(count: usize, setup: impl FnOnce(SocketAddr)) -> Nodes {
        let mut nodes = Nodes::start(1, &[]);
        setup(nodes.address(1));
        nodes.stop_all();
        let more = Nodes::allocate(count, &nodes.temp_dir);
        nodes.nodes.extend(more.into_iter().skip(1));
        nodes.set_cluster_flags();
        nodes.start_all();
        nodes
    }

    /// Starts a process on a copy of a running node's data directory and waits for it to exit. Returns whether it
    /// succeeded, and its standard error.
    pub fn run_copy(&self, id: i32, joins: bool) -> (bool, String) {
        let copy = self.temp_dir.join(format!("copy-{joins}"));
        let copied =
            Command::new("cp").arg("-r").args([&self.node(id).data_dir, &copy]).status().expect("cp should run");
        assert!(copied.success(), "cp: {copied}");
        self.run_until_exit(&copy, id, joins)
    }

    /// Starts a process on the data directory of a stopped node, expecting it to exit. Returns the same as
    /// [`Nodes::run_copy`].
    pub fn run_expecting_exit(&self, id: i32) -> (bool, String) {
        self.run_until_exit(&self.node(id).data_dir, id, true)
    }

    fn run_until_exit(&self, data_dir: &Path, id: i32, joins: bool) -> (bool, String) {
        let free = || free_address().expect("a port should be free");
        let mut command = start_command(data_dir, free(), free());
        command.args(["--node-id", &id.to_string()]);
        if joins {
            command.args(["--join", &self.peers()]);
        }
        let mut process = command
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("chronik should launch");
        let status = eventually("the process exits", || {
            process
                .try_wait()
                .expect("waiting for the process should succeed")
                .ok_or_else(|| "still running".to_owned())
        });
        let mut stderr = String::new();
        process
            .stderr
            .take()
            .expect("stream should be piped")
            .read_to_string(&mut stderr)
            .expect("text should be UTF-8");
        (status.success(), stderr)
    }

    /// Returns the comma-separated addresses of all nodes, for `--join` or `--bootstrap`.
    pub fn peers(&self) -> String {
        self.nodes.iter().map(|node| node.address.to_string()).collect::<Vec<_>>().join(",")
    }

    pub fn ids(&self) -> RangeInclusive<i32> {
        1..=self.nodes.len() as i32
    }

    /// Returns the address of a node's Kafka listener.
    pub fn address(&self, id: i32) -> SocketAddr {
        self.node(id).address
    }

    /// Returns the response of a node's `/metrics` endpoint.
    pub fn metrics(&self, id: i32) -> String {
        get(self.node(id).http, "/metrics").expect("metrics endpoint should respond")
    }

    pub fn is_ready(&self, id: i32) -> bool {
        is_ready(self.node(id).http)
    }

    /// Returns the CPU time of a node's threads whose name starts with `prefix`. It is 0 on systems other than Linux.
    pub fn cpu_seconds(&self, id: i32, prefix: &str) -> f64 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.node(id).pid())).into_iter().flatten().flatten();
        let nanoseconds = threads.filter_map(|thread| {
            let read = |name| fs::read_to_string(thread.path().join(name)).ok();
            read("comm").filter(|name| name.starts_with(prefix))?;
            read("schedstat")?.split(' ').next()?.parse::<f64>().ok()
        });
        nanoseconds.sum::<f64>() / 1e9
    }

    /// Returns a node's output from all of its runs so far.
    pub fn log(&self, id: i32) -> String {
        fs::read_to_string(&self.node(id).log).expect("node log should be readable")
    }

    fn node(&self, id: i32) -> &Node {
        &self.nodes[id as usize - 1]
    }

    fn node_mut(&mut self, id: i32) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    /// Starts every node that is down and waits until all nodes are ready.
    pub fn start_all(&mut self) {
        let settings = self.settings;
        self.nodes.iter_mut().filter(|node| node.process.is_none()).for_each(|node| node.start(settings));
        self.await_ready();
    }

    /// Starts one node without waiting for it.
    pub fn launch(&mut self, id: i32) {
        let settings = self.settings;
        self.node_mut(id).start(settings);
    }

    /// Starts one node and waits until all running nodes are ready.
    pub fn start_one(&mut self, id: i32) {
        self.launch(id);
        self.await_ready();
    }

    /// Starts a node and waits for it to exit. Returns its exit code and its output from all runs.
    pub fn start_until_exit(&mut self, id: i32) -> (Option<i32>, String) {
        let settings = self.settings;
        let node = self.node_mut(id);
        node.start(settings);
        let status = node.wait_for_exit();
        (status.code(), fs::read_to_string(&node.log).expect("node log should be readable"))
    }

    /// Waits until all running nodes are ready.
    fn await_ready(&mut self) {
        eventually("every node is ready", || {
            for (id, node) in (1..).zip(&mut self.nodes).filter(|(_, node)| node.process.is_some()) {
                if let Some(status) = node
                    .process
                    .as_mut()
                    .and_then(|process| process.try_wait().expect("waiting for the process should succeed"))
                {
                    panic!("node {id} exited before it was ready: {status}");
                }
                if !is_ready(node.http) {
                    return Err(format!("node {id} is not ready"));
                }
            }
            Ok(())
        });
    }

    /// Kills a node with SIGKILL. Unlike in a power loss, unflushed writes survive in the page cache.
    pub fn kill(&mut self, id: i32) {
        let mut process = self.node_mut(id).process.take().expect("node should be running");
        process.kill().expect("SIGKILL should be sent");
        process.wait().expect("waiting for the process should succeed");
    }

    /// Deletes the data directory of a stopped node.
    pub fn wipe(&mut self, id: i32) {
        let node = self.node(id);
        assert!(node.process.is_none(), "node {id} is still running");
        fs::remove_dir_all(&node.data_dir).expect("data directory should be removable");
    }

    /// Returns the directory of a node's metadata log.
    pub fn metadata_dir(&self, id: i32) -> PathBuf {
        self.node(id).data_dir.join("__meta-0")
    }

    /// Returns whether a node has a log directory for the partition.
    pub fn has_log(&self, id: i32, topic: &str, partition: i32) -> bool {
        self.log_dir(id, topic, partition).exists()
    }

    /// Returns the path of a partition's log directory on a node.
    pub fn log_dir(&self, id: i32, topic: &str, partition: i32) -> PathBuf {
        self.node(id).data_dir.join(format!("{topic}-{partition}"))
    }

    /// Runs `chronik cluster recover` on a stopped node. Returns whether it succeeded, and its output.
    pub fn recover(&self, id: i32, flags: &[&str]) -> (bool, String) {
        let mut command = broker::command();
        command.args(["cluster", "recover", "--data-dir"]).arg(&self.node(id).data_dir).args(flags);
        let Output { status, stdout, stderr } = command.output().expect("chronik should launch");
        (status.success(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
    }

    /// Stops a node with SIGTERM and asserts that it exits successfully.
    pub fn stop(&mut self, id: i32) {
        self.stop_while(id, |_| {});
    }

    /// Works like [`Nodes::stop`], but runs `action` between sending the signal and waiting for the exit.
    pub fn stop_while(&mut self, id: i32, action: impl FnOnce(&Nodes)) {
        self.node(id).signal("-TERM");
        action(self);
        let status = self.node_mut(id).wait_for_exit();
        assert!(status.success(), "node {id}: {status}");
    }

    /// Stops all nodes concurrently with SIGTERM and asserts that each exits successfully.
    pub fn stop_all(&mut self) {
        self.nodes.iter().for_each(|node| node.signal("-TERM"));
        for (id, node) in (1..).zip(&mut self.nodes) {
            let status = node.wait_for_exit();
            assert!(status.success(), "node {id}: {status}");
        }
    }

    /// Pauses a node with SIGSTOP and waits until all of its threads have stopped.
    pub fn pause(&self, id: i32) {
        let node = self.node(id);
        node.signal("-STOP");
        if cfg!(not(target_os = "linux")) {
            // Only Linux reports the state of each thread.
            return;
        }
        let threads = format!("/proc/{}/task", node.pid());
        eventually(&format!("node {id} is paused"), || {
            let threads = fs::read_dir(&threads).expect("thread list should be readable");
            let states = threads.map(|thread| {
                fs::read_to_string(thread.expect("thread entry should be readable").path().join("status"))
            });
            // A thread whose status cannot be read has exited.
            let is_running = states.flatten().any(|status| !status.contains("State:\tT"));
            if is_running { Err("a thread is still running".to_owned()) } else { Ok(()) }
        });
    }

    /// Resumes a paused node.
    pub fn resume(&self, id: i32) {
        self.node(id).signal("-CONT");
    }
}

impl Node {
    fn start(&mut self, settings: &[&str]) {
        let mut command = start_command(&self.data_dir, self.address, self.http);
        command.args(&self.flags).args(settings.iter().flat_map(|setting| ["--set", setting]));
        if let Some(limit) = self.open_file_limit {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", &format!("ulimit -n {limit} && exec \"$@\""), "sh"]).env_clear();
            shell.arg(command.get_program()).args(command.get_args());
            command = shell;
        }
        let log = File::options().create(true).append(true).open(&self.log).expect("log file should open");
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("log file should be accessible")).stderr(log);
        self.process = Some(command.spawn().expect("chronik should launch"));
    }

    /// Waits for the process to exit.
    fn wait_for_exit(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("node should be running");
        eventually("the node exits", || {
            process
                .try_wait()
                .expect("waiting for the process should succeed")
                .ok_or_else(|| "still running".to_owned())
        })
    }

    fn pid(&self) -> u32 {
        self.process.as_ref().expect("node should be running").id()
    }

    fn signal(&self, signal: &str) {
        broker::send_signal(signal, self.pid());
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            // An error means that the process has already exited. SIGKILL also kills a paused process.
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = fs::read(&node.log).unwrap_or_default();
                // The test harness captures `print!`, but not direct writes to standard output.
                print!("{}:\n{}", node.log.display(), String::from_utf8_lossy(&log));
            }
        }
        // A failed cleanup only leaves files in the system's temporary directory.
        let _ = fs::remove_dir_all(&self.temp_dir);
    }
}
