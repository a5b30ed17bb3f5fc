//! A set of simulated brokers, with operations that inject faults into individual brokers and network links.
//!
//! Each broker has its own machine, disk and resolvable host name, and a link to every other host. Brokers are
//! standalone unless their settings configure a quorum.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_broker::{Broker, NoLoggers};
use chronik_env::Env;
use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_metadata::Image;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata_log::{ControllerHandle, LeaderInfo};
use chronik_protocol::types::BrokerId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::subscriber::DefaultGuard;

use crate::checks::metadata::MetadataChecker;
use crate::executor::{Executor, elapsed_ms};
use crate::machine::Machine;
use crate::network::{Link, Network};
use crate::settings;
use crate::trace::Trace;
use crate::watchdog::{DEFAULT_STEP_TIMEOUT, Watchdog};

/// The port on which every simulated broker listens for Kafka clients.
pub const PORT: u16 = 9092;
/// The key under which a node's settings can contain a cluster ID, like the variable of the same name.
pub const CLUSTER_ID: &str = "CLUSTER_ID";
/// The maximum offset of a broker's clocks from true time, in milliseconds. It must stay below one hour, because
/// brokers reject records with timestamps further in the future.
const MAX_CLOCK_SKEW_MS: u64 = 30 * 60 * 1000;
/// The number of most recent trace lines to print for each node when the simulation or a broker shutdown times out.
const REPORT_LINES: usize = 5;

/// The parameters of a simulation.
pub struct Options<'a> {
    /// The name that identifies the simulation in failure messages.
    pub name: String,
    /// The RNG seed for the network and the order of tasks. [`simulate`](crate::script::simulate) also derives the disk
    /// and broker seeds from it.
    pub seed: u64,
    /// Settings for all brokers, which extend or override the simulator's defaults.
    pub settings: &'a [(&'a str, &'a str)],
    /// Settings for single nodes, by index, which override `settings`.
    pub node_settings: &'a [(usize, &'a [(&'a str, &'a str)])],
    /// The brokers that start with the previous version; see [`Cluster::set_old`].
    pub old_nodes: &'a [usize],
    /// The highest feature level that the other brokers support. The previous version supports [`LATEST_LEVEL`].
    pub new_level: u32,
    /// The maximum one-way network latency.
    pub max_latency: Duration,
    /// The simulated time within which a script must finish.
    pub time_limit: Duration,
    /// The real time that one simulation step may take before the watchdog exits the process.
    pub step_timeout: Duration,
}

impl Options<'_> {
    /// Returns the default options: seed 1, no extra settings, up to 2 ms of latency and a time limit of 10 simulated
    /// minutes.
    pub fn new(name: impl Into<String>) -> Self {
        let max_latency = Duration::from_millis(2);
        let time_limit = Duration::from_secs(600);
        Options {
            name: name.into(),
            seed: 1,
            settings: &[],
            node_settings: &[],
            old_nodes: &[],
            new_level: LATEST_LEVEL,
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
    /// The time at which the broker began a shutdown that was not requested, and the reason.
    failure: Option<(u64, String)>,
    has_stopped: bool,
    /// The leader of the metadata log and the image that the checker saw last.
    checked: Option<(LeaderInfo, Arc<Image>)>,
}

/// A running simulation, controlled from outside the simulated hosts. Brokers are identified by a zero-based index.
pub struct Cluster {
    executor: Executor,
    network: Arc<Network>,
    settings: Vec<(String, String)>,
    node_settings: BTreeMap<usize, Vec<(String, String)>>,
    make_env: Rc<EnvFactory>,
    nodes: Vec<Node>,
    /// See [`Options::new_level`].
    pub(crate) new_level: u32,
    /// The nodes that are excluded from the metadata invariant checks, because a fault gave them an outdated, truncated
    /// or missing metadata log.
    unchecked: Rc<RefCell<BTreeSet<usize>>>,
    /// The machine of each client, and whether the client has finished.
    clients: Vec<(Machine, Rc<Cell<bool>>)>,
    trace: Trace,
    checker: Arc<Mutex<MetadataChecker>>,
    watchdog: Watchdog,
    _log_guard: DefaultGuard,
}

/// Returns the host name of the broker with index `node`. Host names and `node.id` both count from 1.
pub fn name(node: usize) -> String {
    format!("broker-{}", node + 1)
}

/// Returns the `node.id` of the broker with index `node`.
pub fn node_id(node: usize) -> BrokerId {
    BrokerId(node as i32 + 1)
}

impl Cluster {
    /// Creates a simulation with one broker per disk. No broker runs before [`Cluster::boot`] is called.
    pub fn new(options: Options<'_>, disks: Vec<SimDisk>, make_env: Rc<EnvFactory>) -> Self {
        let network = Arc::new(Network::new(options.seed, options.max_latency.as_millis() as u64));
        let executor = Executor::new(!options.seed, network.clone());
        let trace = Trace::default();
        let nodes: Vec<_> = (0..).zip(disks).map(|(index, disk)| Node::new(&executor, index, disk)).collect();
        let machines = nodes.iter().map(|node| node.machine.clone()).collect();
        let mut settings = settings::owned(options.settings);
        if nodes.len() > 1 {
            // An empty host makes the broker advertise its host name, which the other hosts can resolve.
            settings.push(("advertised.listeners".to_owned(), format!("PLAINTEXT://:{PORT}")));
        }
        let cluster = Cluster {
            executor,
            network,
            settings,
            node_settings: options.node_settings.iter().map(|(node, own)| (*node, settings::owned(own))).collect(),
            make_env,
            nodes,
            new_level: options.new_level,
            unchecked: Rc::default(),
            clients: Vec::new(),
            checker: Arc::default(),
            watchdog: Watchdog::new(options.name, machines, options.step_timeout),
            _log_guard: trace.capture_logs(),
            trace,
        };
        options.old_nodes.iter().for_each(|node| cluster.set_old(*node, true));
        cluster
    }

    /// Sets whether a broker that is not running starts as the previous version, which supports a lower feature level.
    pub fn set_old(&self, node: usize, is_old: bool) {
        let old_nodes = &mut self.checker.lock().old_nodes;
        if is_old {
            old_nodes.insert(node_id(node), LATEST_LEVEL)
        } else {
            old_nodes.remove(&node_id(node))
        };
    }

    /// Replaces a node's [own settings](Options::node_settings) for its next starts.
    pub fn set_node_settings(&mut self, node: usize, settings: &[(&str, &str)]) {
        self.node_settings.insert(node, settings::owned(settings));
    }

    /// Returns whether the broker runs or starts as the previous version.
    pub fn is_old(&self, node: usize) -> bool {
        self.checker.lock().old_nodes.contains_key(&node_id(node))
    }

    /// Returns the number of brokers, including those that are not running.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Adds a client that runs on its own simulated host, called `name`.
    pub fn add_client(&mut self, name: String, client: impl Future<Output = ()> + 'static) {
        let machine = self.executor.add_machine(&name, 0, 0);
        let is_done = Rc::new(Cell::new(false));
        self.clients.push((machine.clone(), is_done.clone()));
        self.executor.spawn(&machine, async move {
            client.await;
            is_done.set(true);
        });
    }

    /// Returns the names of the clients that have not finished.
    pub fn running_clients(&self) -> impl Iterator<Item = &str> {
        self.clients.iter().filter(|(_, is_done)| !is_done.get()).map(|(machine, _)| machine.name())
    }

    /// Runs the simulation until the time `deadline_ms` or until `should_stop` returns true, and checks the metadata of
    /// every node as it changes.
    ///
    /// # Errors
    ///
    /// Fails if a task is in a busy loop.
    pub fn run(&mut self, deadline_ms: u64, should_stop: &mut dyn FnMut() -> bool) -> Result<(), String> {
        let Cluster { executor, nodes, unchecked, checker, trace, watchdog, clients, .. } = self;
        Machine::set_default(clients.first().map(|(machine, _)| machine.clone()));
        let result = executor.run(deadline_ms, &mut || {
            watchdog.step();
            for (index, node) in nodes.iter().enumerate() {
                if node.machine.take_has_run() && !node.machine.is_interrupted() && !unchecked.borrow().contains(&index)
                {
                    node.check_metadata(checker).into_iter().for_each(|violation| trace.report_violation(violation));
                }
            }
            should_stop()
        });
        Machine::set_default(None);
        result.map_err(|e| format!("L1: {e}"))
    }

    /// Returns a diagnostic report with the tasks and the most recent trace lines of each node.
    pub fn report(&self) -> String {
        let describe = |node: &Node| {
            let name = node.machine.name();
            format!("{}\n  last trace lines: {}", node.machine, self.trace.last(REPORT_LINES, name).join("\n    "))
        };
        self.nodes.iter().map(describe).collect::<Vec<_>>().join("\n")
    }

    /// Returns the simulated time since the start of the simulation, in milliseconds.
    pub fn now_ms(&self) -> u64 {
        elapsed_ms()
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

    /// Returns a function like [`Cluster::controllers`] that lists nothing while a broker is excluded from the checks.
    pub(crate) fn checked_controllers(&self) -> impl Fn() -> Vec<ControllerHandle> + use<> {
        let controllers = self.controllers();
        let unchecked = self.unchecked.clone();
        move || if unchecked.borrow().is_empty() { controllers() } else { Vec::new() }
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

    /// Crashes and isolates the broker, so that its peers see no connection resets. `mode` selects a process crash or a
    /// power loss, and determines which unflushed writes survive.
    pub fn crash(&mut self, node: usize, mode: CrashMode) {
        self.isolate(node);
        self.network.power_off(node);
        self.kill(node, mode);
    }

    /// Ends the broker's process without changing its links. After a process crash the operating system closes the
    /// broker's connections, whereas after a power loss the machine does not respond until the broker is booted.
    pub fn kill(&mut self, node: usize, mode: CrashMode) {
        match mode {
            CrashMode::Process => self.network.close_sockets(node),
            _ => self.network.power_off(node),
        }
        let Node { machine, disk, process, stop } = &self.nodes[node];
        self.executor.kill(machine);
        stop.send_replace(false);
        process.lock().reset();
        let disk = disk.lock();
        disk.clear_faults();
        disk.crash(mode);
    }

    /// Restarts a crashed broker and restores its network links.
    pub fn start(&mut self, node: usize) {
        self.rejoin(node);
        self.boot(node);
    }

    /// Starts a broker that is not running, without changing its links.
    pub fn boot(&mut self, node: usize) {
        self.network.power_on(node);
        let own = self.node_settings.get(&node).map_or(&[][..], Vec::as_slice);
        let shared = self.settings.iter().filter(|(key, _)| own.iter().all(|(other, _)| other != key));
        let settings = shared.chain(own).cloned().chain([("node.id".to_owned(), (node + 1).to_string())]).collect();
        let level = self.checker.lock().old_nodes.get(&node_id(node)).copied().unwrap_or(self.new_level);
        let node = &self.nodes[node];
        let env = (self.make_env)(&node.machine, &node.disk.lock());
        self.executor.spawn(&node.machine, run_broker(node.clone(), env, settings, level, self.trace.clone()));
    }

    /// Requests a clean shutdown of the broker. [`Cluster::has_stopped`] reports when it is complete.
    pub fn stop(&mut self, node: usize) {
        self.nodes[node].stop.send_replace(true);
    }

    /// Returns whether the broker has finished shutting down, on request or after a fatal error.
    pub fn has_stopped(&self, node: usize) -> bool {
        self.nodes[node].process.lock().has_stopped
    }

    /// Returns the time and the reason if the broker has begun a shutdown that was not requested.
    pub(crate) fn failure(&self, node: usize) -> Option<(u64, String)> {
        self.nodes[node].process.lock().failure.clone()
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
            self.unchecked.borrow_mut().remove(&node)
        } else {
            self.unchecked.borrow_mut().insert(node)
        };
    }

    /// Drops all packets between two hosts until [`Cluster::heal_link`] is called. TCP retransmits them.
    pub fn partition(&self, one: &str, other: &str) {
        self.partition_one_way(one, other);
        self.partition_one_way(other, one);
    }

    /// Drops all packets from `from` to `to`, without affecting the opposite direction.
    pub fn partition_one_way(&self, from: &str, to: &str) {
        self.set_link(from, to, Link::Down);
    }

    /// Restores traffic in both directions between two hosts.
    pub fn heal_link(&self, one: &str, other: &str) {
        self.set_link(one, other, Link::Up);
        self.set_link(other, one, Link::Up);
    }

    /// Sets the state of the link from one host to another.
    pub fn set_link(&self, from: &str, to: &str, link: Link) {
        let host = |name| self.network.host(name).unwrap_or_else(|| panic!("there is no host {name}"));
        self.network.set_link(host(from), host(to), link);
    }

    /// Returns the network. The host ID of a broker is its index, and the clients follow the brokers.
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// Partitions the node from all other brokers and clients.
    pub fn isolate(&self, node: usize) {
        self.other_hosts(node).for_each(|other| self.partition(&name(node), other));
    }

    /// Restores the node's links to all other brokers and clients.
    pub fn rejoin(&self, node: usize) {
        self.other_hosts(node).for_each(|other| self.heal_link(&name(node), other));
    }

    /// Returns the names of all hosts except `node`.
    fn other_hosts(&self, node: usize) -> impl Iterator<Item = &str> {
        let machines = self.nodes.iter().map(|node| &node.machine).chain(self.clients.iter().map(|client| &client.0));
        machines.enumerate().filter(move |(index, _)| *index != node).map(|(_, machine)| machine.name())
    }
}

/// Runs a broker process: starts the broker, waits for a stop request or a fatal error, and shuts it down.
async fn run_broker(node: Node, env: Env, settings: Vec<(String, String)>, level: u32, trace: Trace) {
    let name = node.machine.name().to_owned();
    let (cluster_id, settings): (Vec<_>, Vec<_>) = settings.into_iter().partition(|(key, _)| key == CLUSTER_ID);
    let (settings, mut config) = settings::resolve(&settings);
    config.cluster_id = cluster_id.into_iter().next().map(|(_, id)| id);
    config.supported_feature_level = Some(level);
    match Broker::start(env, Arc::new(NoLoggers), settings, config).await {
        Ok(broker) => {
            node.process.lock().on_start(&broker);
            trace.note(format_args!("{name} ready"));
            let mut stop = node.stop.subscribe();
            let failure = tokio::select! {
                biased;
                // An error means that the sender was dropped because the simulation has ended.
                _ = stop.wait_for(|stops| *stops) => None,
                reason = broker.wait_for_fatal_error() => Some(reason),
                () = broker.wait_for_disk_failure() => Some("the data directory has failed".to_owned()),
            };
            if let Some(reason) = failure {
                trace.note(format_args!("{name} exits: {reason}"));
                node.process.lock().failure = Some((elapsed_ms(), reason));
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
    fn new(executor: &Executor, index: usize, disk: SimDisk) -> Self {
        let rng = Random::from_seed(index as u64);
        let (wall, monotonic) = match index {
            0 => (0, 0),
            _ => (
                (rng.next_u64() % (2 * MAX_CLOCK_SKEW_MS)) as i64 - MAX_CLOCK_SKEW_MS as i64,
                rng.next_u64() % MAX_CLOCK_SKEW_MS,
            ),
        };
        Node {
            machine: executor.add_machine(&name(index), wall, monotonic),
            disk: Arc::new(Mutex::new(disk)),
            process: Arc::default(),
            stop: watch::Sender::new(false),
        }
    }

    /// Passes the node's metadata to the checker if it has changed, and returns the violations.
    fn check_metadata(&self, checker: &Mutex<MetadataChecker>) -> Vec<String> {
        let mut process = self.process.lock();
        let Some(broker) = process.broker.upgrade() else { return Vec::new() };
        let log = broker.controller().log();
        let name = self.machine.name();
        let leader = log.leader();
        let image = log.image();
        if process.checked.as_ref().is_some_and(|checked| checked.0 == leader && Arc::ptr_eq(&checked.1, &image)) {
            return Vec::new();
        }
        let mut checker = checker.lock();
        let mut violations = checker.read_log(&**log);
        violations.extend(checker.observe(name, process.starts, &image));
        if leader.is_active_leader {
            violations.extend(checker.observe_leader(name, leader.epoch));
        }
        process.checked = Some((leader, image));
        violations
    }
}
