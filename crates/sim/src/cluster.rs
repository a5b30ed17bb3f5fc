//! A set of simulated brokers, with operations that inject faults into individual brokers and network links.
//!
//! Each broker has its own machine, disk and resolvable host name, and a link to every other host. Brokers are
//! standalone unless their settings configure a quorum.

use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_broker::{Broker, NoLoggers};
use chronik_env::Env;
use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_quorum::ControllerHandle;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::subscriber::DefaultGuard;

use crate::checks::metadata::MetadataChecker;
use crate::machine::{Machine, TaskKind};
use crate::settings;
use crate::trace::Trace;
use crate::watchdog::{DEFAULT_STEP_TIMEOUT, Watchdog};

/// The port on which every simulated broker listens for Kafka clients.
pub const PORT: u16 = 9092;
/// The maximum offset of a broker's clocks from true time, in milliseconds. It must stay below one hour, because
/// brokers reject records with timestamps further in the future.
const MAX_CLOCK_SKEW_MS: u64 = 30 * 60 * 1000;
/// The number of most recent trace lines to print for each node when the simulation or a broker shutdown times out.
const REPORT_LINES: usize = 5;

/// The parameters of a simulation.
pub struct Options<'a> {
    /// The name that identifies the simulation in failure messages.
    pub name: String,
    /// The RNG seed for the simulated network. [`simulate`](crate::script::simulate) also derives the disk and broker
    /// seeds from it.
    pub seed: u64,
    /// Settings for all brokers, which extend or override the simulator's defaults.
    pub settings: &'a [(&'a str, &'a str)],
    /// The maximum one-way network latency.
    pub max_latency: Duration,
    /// The simulated time within which all clients must finish.
    pub time_limit: Duration,
    /// The real time that one simulation step may take before the watchdog exits the process.
    pub step_timeout: Duration,
}

impl Options<'_> {
    /// Returns the default options: seed 1, no extra settings, up to 2 ms of latency and a time limit of 10 simulated
    /// minutes.
    pub fn new(name: impl Into<String>) -> Self {
        let (max_latency, time_limit) = (Duration::from_millis(2), Duration::from_secs(600));
        Options {
            name: name.into(),
            seed: 1,
            settings: &[],
            max_latency,
            time_limit,
            step_timeout: DEFAULT_STEP_TIMEOUT,
        }
    }
}

/// A function that builds the `Env` for a broker from its machine and disk. It is called each time the broker starts.
pub type EnvFactory = dyn Fn(&Machine, &SimDisk) -> Env;

/// A broker's machine, disk and process. Clones share the same state.
#[derive(Clone)]
struct Node {
    machine: Machine,
    /// The current disk. It is behind a mutex because a fault can replace it.
    disk: Arc<Mutex<SimDisk>>,
    process: Arc<Mutex<Process>>,
    stop: watch::Sender<bool>,
}

#[derive(Default)]
struct Process {
    broker: Weak<Broker>,
    starts: u64,
    /// The error that prevented the broker from starting, if any.
    start_error: Option<String>,
    has_stopped: bool,
}

/// A running simulation, controlled from outside the simulated hosts. Brokers are identified by a zero-based index.
pub struct Cluster {
    sim: turmoil::Sim<'static>,
    nodes: Vec<Node>,
    /// The nodes that are excluded from the metadata invariant checks, because a fault gave them an outdated, truncated
    /// or missing metadata log.
    unchecked: BTreeSet<usize>,
    clients: Vec<String>,
    trace: Trace,
    checker: Arc<Mutex<MetadataChecker>>,
    time_limit: Duration,
    watchdog: Watchdog,
    _log_guard: DefaultGuard,
}

/// Returns the host name of the broker with index `node`. Host names and `node.id` both count from 1.
pub fn name(node: usize) -> String {
    format!("broker-{}", node + 1)
}

impl Cluster {
    /// Creates a simulation with one broker per disk. The brokers start on the first step.
    pub fn new(options: Options<'_>, disks: Vec<SimDisk>, make_env: Rc<EnvFactory>) -> Self {
        let sim = turmoil::Builder::new()
            .rng_seed(options.seed)
            // The time limit of the `turmoil` simulator is disabled. `step` enforces its own, so that it can report
            // which tasks are waiting.
            .simulation_duration(Duration::MAX)
            .tick_duration(Duration::from_millis(1))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(options.max_latency)
            .tcp_capacity(4_096)
            .build();
        let trace = Trace::default();
        let nodes: Vec<_> = disks.into_iter().enumerate().map(|(index, disk)| Node::new(index, disk)).collect();
        let machines = nodes.iter().map(|node| node.machine.clone()).collect();
        let mut cluster = Cluster {
            sim,
            nodes,
            unchecked: BTreeSet::new(),
            clients: Vec::new(),
            checker: Arc::default(),
            time_limit: options.time_limit,
            watchdog: Watchdog::new(options.name, machines, options.step_timeout),
            _log_guard: trace.capture_logs(),
            trace,
        };
        for node in 0..cluster.nodes.len() {
            cluster.add_host(node, settings::owned(options.settings), make_env.clone());
        }
        cluster
    }

    fn add_host(&mut self, node: usize, mut settings: Vec<(String, String)>, make_env: Rc<EnvFactory>) {
        settings.push(("node.id".to_owned(), (node + 1).to_string()));
        if self.nodes.len() > 1 {
            // An empty host makes the broker advertise its host name, which the other hosts can resolve.
            settings.push(("advertised.listeners".to_owned(), format!("PLAINTEXT://:{PORT}")));
        }
        let (node, trace) = (self.nodes[node].clone(), self.trace.clone());
        self.sim.host(node.machine.name().to_owned(), move || {
            let (node, settings, make_env, trace) = (node.clone(), settings.clone(), make_env.clone(), trace.clone());
            async move {
                let env = make_env(&node.machine, &node.disk.lock());
                let lifecycle = run_broker(node.clone(), env, settings, trace);
                node.machine.task(TaskKind::Task, Box::pin(lifecycle)).await;
                std::future::pending().await
            }
        });
    }

    /// Adds a client that runs on its own simulated host, called `name`. The simulation ends when all clients have
    /// finished.
    pub fn add_client(&mut self, name: String, client: impl Future<Output = ()> + 'static) {
        self.sim.client(name.as_str(), async move {
            client.await;
            Ok(())
        });
        self.clients.push(name);
    }

    /// Advances the simulation by one millisecond and checks the metadata of every node. Returns whether all clients
    /// have finished.
    ///
    /// # Errors
    ///
    /// Fails if a simulated host fails, a task is in a busy loop, or the time limit is exceeded. In the last case, the
    /// message lists the waiting tasks.
    pub fn step(&mut self) -> Result<bool, String> {
        let is_over = self.sim.step().map_err(|e| format!("L1: {e}"))?;
        self.watchdog.step();
        self.trace.set_time(self.now_ms());
        self.check_metadata();
        if let Some((node, busy_loop)) = self.nodes.iter().find_map(|node| Some((node, node.machine.busy_loop()?))) {
            return Err(format!("L1: {}: {busy_loop}", node.machine.name()));
        }
        if !is_over && self.sim.elapsed() > self.time_limit {
            return Err(format!("L1: simulation did not finish within {:?}\n{}", self.time_limit, self.report()));
        }
        Ok(is_over)
    }

    /// Returns a diagnostic report with the tasks and the most recent trace lines of each node.
    pub fn report(&self) -> String {
        let describe = |node: &Node| {
            let name = node.machine.name();
            format!("{}\n  last trace lines: {}", node.machine, self.trace.last(REPORT_LINES, name).join("\n    "))
        };
        self.nodes.iter().map(describe).collect::<Vec<_>>().join("\n")
    }

    fn check_metadata(&self) {
        for node in self.checked_nodes() {
            let (broker, starts) = {
                let process = node.process.lock();
                (process.broker.upgrade(), process.starts)
            };
            if let Some(broker) = broker {
                let (log, name, mut checker) = (broker.controller().log(), node.machine.name(), self.checker.lock());
                let (leader, mut violations) = (log.leader(), checker.read_log(&**log));
                violations.extend(checker.observe(name, starts, &log.image()));
                if leader.is_active_leader {
                    violations.extend(checker.observe_leader(name, leader.epoch));
                }
                violations.into_iter().for_each(|violation| self.trace.report_violation(violation));
            }
        }
    }

    /// Reports a violation for each node that has not caught up with its cluster's newest metadata. Call this after all
    /// faults have ended and all clients have finished.
    pub fn check_caught_up(&self) {
        for node in self.checked_nodes() {
            let violations = self.checker.lock().check_caught_up(node.machine.name());
            violations.into_iter().for_each(|violation| self.trace.report_violation(violation));
        }
    }

    fn checked_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().enumerate().filter(|(index, _)| !self.unchecked.contains(index)).map(|(_, node)| node)
    }

    /// Returns the simulated time since the start of the simulation, in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.sim.elapsed().as_millis() as u64
    }

    /// Returns the trace, which collects broker logs, client events and violations.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Returns the checker that compares the metadata images that all nodes have published so far.
    pub fn checker(&self) -> &Arc<Mutex<MetadataChecker>> {
        &self.checker
    }

    /// Returns a function that lists the controller handles of the brokers that are running when it is called.
    pub fn controllers(&self) -> impl Fn() -> Vec<ControllerHandle> + use<> {
        let nodes = self.nodes.clone();
        move || {
            let brokers = nodes.iter().filter_map(|node| node.process.lock().broker.upgrade());
            brokers.map(|broker| broker.controller().clone()).collect()
        }
    }

    /// Returns a handle to the broker's current disk.
    pub fn disk(&self, node: usize) -> SimDisk {
        self.nodes[node].disk.lock().clone()
    }

    /// Returns the total number of successful broker starts.
    pub fn starts(&self) -> u64 {
        self.nodes.iter().map(|node| node.process.lock().starts).sum()
    }

    /// Returns `Some(Ok(()))` if the broker is running, `Some(Err(_))` with the reason if it failed to start, and
    /// `None` if it is down or still starting.
    pub fn start_result(&self, node: usize) -> Option<Result<(), String>> {
        let process = self.nodes[node].process.lock();
        match &process.start_error {
            Some(start_error) => Some(Err(start_error.clone())),
            None => process.broker.upgrade().map(|_| Ok(())),
        }
    }

    /// Crashes the broker. `mode` selects a process crash or a power loss, and determines which unflushed writes
    /// survive.
    ///
    /// The broker is isolated first, so its peers see no connection resets. This keeps the run deterministic, because
    /// the order in which the broker's tasks and connections are dropped is not reproducible.
    pub fn crash(&mut self, node: usize, mode: CrashMode) {
        self.isolate(node);
        let Node { machine, disk, process, stop, .. } = &self.nodes[node];
        self.sim.crash(machine.name());
        machine.resume();
        stop.send_replace(false);
        process.lock().reset();
        let disk = disk.lock();
        disk.clear_faults();
        disk.crash(mode);
    }

    /// Restarts a crashed broker and restores its network links.
    pub fn start(&mut self, node: usize) {
        self.rejoin(node);
        self.start_isolated(node);
    }

    /// Restarts a crashed broker like [`Cluster::start`], but leaves it isolated.
    pub fn start_isolated(&mut self, node: usize) {
        self.sim.bounce(name(node));
    }

    /// Requests a clean shutdown of the broker. [`Cluster::has_stopped`] reports when it is complete.
    pub fn stop(&mut self, node: usize) {
        self.nodes[node].stop.send_replace(true);
    }

    /// Returns whether the broker has finished shutting down, either on request or after a disk failure.
    pub fn has_stopped(&self, node: usize) -> bool {
        self.nodes[node].process.lock().has_stopped
    }

    /// Suspends all of the broker's tasks until [`Cluster::resume`] is called. Its clocks keep running.
    pub fn pause(&mut self, node: usize) {
        self.nodes[node].machine.pause();
    }

    /// Resumes a broker that was suspended by [`Cluster::pause`].
    pub fn resume(&mut self, node: usize) {
        self.nodes[node].machine.resume();
    }

    /// Replaces the disk of a crashed standalone broker with an empty disk or an older copy. The invariant checker
    /// forgets the metadata that it has seen from this broker, because the resulting data loss is not a broker bug.
    pub fn replace_disk(&mut self, node: usize, disk: SimDisk) {
        self.checker.lock().forget_cluster_of(&name(node));
        *self.nodes[node].disk.lock() = disk;
    }

    /// Replaces the disk of a crashed member of a multi-node cluster. The invariant checker still requires the
    /// cluster's earlier metadata to survive, because the other nodes have it.
    pub fn replace_disk_of_member(&mut self, node: usize, disk: SimDisk) {
        self.checker.lock().forget_node(&name(node));
        *self.nodes[node].disk.lock() = disk;
    }

    /// Returns the broker's simulated machine, which controls its clock offset and disk latency.
    pub fn machine(&self, node: usize) -> &Machine {
        &self.nodes[node].machine
    }

    /// Includes the broker in the metadata invariant checks or excludes it. A broker must be excluded while a fault
    /// makes it run with an outdated, truncated or missing metadata log.
    pub fn set_checked(&mut self, node: usize, is_checked: bool) {
        if is_checked {
            self.unchecked.remove(&node)
        } else {
            self.unchecked.insert(node)
        };
    }

    /// Drops all traffic between two hosts until [`Cluster::heal_link`] is called.
    pub fn partition(&self, one: &str, other: &str) {
        self.sim.partition(one, other);
    }

    /// Drops all traffic from `from` to `to`, without affecting the opposite direction.
    pub fn partition_one_way(&self, from: &str, to: &str) {
        self.sim.partition_oneway(from, to);
    }

    /// Restores traffic in both directions between two hosts.
    pub fn heal_link(&self, one: &str, other: &str) {
        self.sim.repair(one, other);
    }

    /// Sets the latency of the link between two hosts.
    pub fn set_latency(&self, one: &str, other: &str, latency: Duration) {
        self.sim.set_link_latency(one, other, latency);
    }

    /// Partitions the node from all other brokers and clients.
    pub fn isolate(&self, node: usize) {
        for other in self.other_hosts(node) {
            self.partition(&name(node), &other);
        }
    }

    /// Restores the node's links to all other brokers and clients.
    pub fn rejoin(&self, node: usize) {
        for other in self.other_hosts(node) {
            self.heal_link(&name(node), &other);
        }
    }

    /// Returns the names of all hosts except `node`.
    fn other_hosts(&self, node: usize) -> Vec<String> {
        let nodes = (0..self.nodes.len()).filter(|other| *other != node).map(name);
        nodes.chain(self.clients.iter().cloned()).collect()
    }
}

/// Runs a broker process: starts the broker, waits for a stop request or a disk failure, and shuts it down.
async fn run_broker(node: Node, env: Env, settings: Vec<(String, String)>, trace: Trace) {
    let name = node.machine.name().to_owned();
    let (settings, config) = settings::resolve(&settings);
    match Broker::start(env, Arc::new(NoLoggers), settings, config).await {
        Ok(broker) => {
            node.process.lock().on_start(&broker);
            trace.note(format_args!("{name} ready"));
            let mut stop = node.stop.subscribe();
            tokio::select! {
                biased;
                // An error means that the sender was dropped because the simulation has ended.
                _ = stop.wait_for(|stops| *stops) => {}
                () = broker.wait_for_disk_failure() => {}
            }
            broker.shutdown().await;
            node.process.lock().has_stopped = true;
        }
        // An injected disk fault can legitimately prevent the broker from starting.
        Err(e) => {
            trace.note(format_args!("{name} failed to start: {e}"));
            node.process.lock().start_error = Some(e.to_string());
        }
    }
}

impl Process {
    fn on_start(&mut self, broker: &Arc<Broker>) {
        self.broker = Arc::downgrade(broker);
        self.starts += 1;
    }

    fn reset(&mut self) {
        *self = Process { starts: self.starts, ..Process::default() };
    }
}

impl Node {
    /// Creates a node. Node 0 has accurate clocks, and every other node has clock offsets derived from its index.
    fn new(index: usize, disk: SimDisk) -> Self {
        let rng = Random::from_seed(index as u64);
        let (wall, monotonic) = match index {
            0 => (0, 0),
            _ => (
                (rng.next_u64() % (2 * MAX_CLOCK_SKEW_MS)) as i64 - MAX_CLOCK_SKEW_MS as i64,
                rng.next_u64() % MAX_CLOCK_SKEW_MS,
            ),
        };
        Node {
            machine: Machine::new(&name(index), wall, monotonic),
            disk: Arc::new(Mutex::new(disk)),
            process: Arc::default(),
            stop: watch::Sender::new(false),
        }
    }
}
