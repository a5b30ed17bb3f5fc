//! Several brokers in one simulated world, and all that can happen to each of them by itself and to the links between any two ends.
//!
//! Until brokers form a cluster each is alone in its own. Each has a machine and a disk, a name that the others can look up, and a link
//! to every one of them.

use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_broker::{Broker, NoLoggers};
use chronik_env::Env;
use chronik_env::random::Random;
use chronik_env::sim_disk::{Cut, SimDisk};
use chronik_quorum::ControllerHandle;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::subscriber::DefaultGuard;

use crate::checks::metadata::Published;
use crate::machine::{Kind, Machine};
use crate::settings;
use crate::trace::Trace;
use crate::watchdog::{REAL_PATIENCE, Watchdog};

/// Where brokers listen.
pub const PORT: u16 = 9092;
/// How far apart clocks may be, in milliseconds. Records that are dated more than an hour ahead are refused.
const CLOCKS_MS: u64 = 30 * 60 * 1000;
/// Lines of a node's that a report of what is stuck ends with.
const LAST_LINES: usize = 5;

/// What a simulation is made of.
pub struct Options<'a> {
    /// For messages.
    pub name: String,
    /// Of the network's chance.
    pub seed: u64,
    /// Settings of all brokers, beside the usual ones.
    pub settings: &'a [(&'a str, &'a str)],
    /// The longest way of a message.
    pub max_latency: Duration,
    /// When all clients must be done, in simulated time.
    pub limit: Duration,
    /// How long one step may take, in real time.
    pub real_patience: Duration,
}

impl Options<'_> {
    pub fn of(name: impl Into<String>) -> Self {
        let (max_latency, limit) = (Duration::from_millis(2), Duration::from_secs(600));
        Options { name: name.into(), seed: 1, settings: &[], max_latency, limit, real_patience: REAL_PATIENCE }
    }
}

/// What a broker on this machine, with this disk, sees of the world. Asked anew at each start.
pub type World = dyn Fn(&Machine, &SimDisk) -> Env;

/// A broker's machine and what runs on it. Clones are the same.
#[derive(Clone)]
struct Node {
    machine: Machine,
    /// Another one, once it was replaced.
    disk: Arc<Mutex<SimDisk>>,
    process: Arc<Mutex<Process>>,
    stop: watch::Sender<bool>,
}

#[derive(Default)]
struct Process {
    broker: Weak<Broker>,
    starts: u64,
    /// Why it did not start.
    refusal: Option<String>,
    has_stopped: bool,
}

/// The simulated world, from outside. Brokers are counted from 0.
pub struct Cluster {
    sim: turmoil::Sim<'static>,
    nodes: Vec<Node>,
    /// Those that have metadata which are not their own.
    unjudged: BTreeSet<usize>,
    clients: Vec<String>,
    trace: Trace,
    published: Arc<Mutex<Published>>,
    limit: Duration,
    watchdog: Watchdog,
    _listening: DefaultGuard,
}

/// As a broker is known to the others and to clients. Its `node.id` counts from 1, too.
pub fn name(node: usize) -> String {
    format!("broker-{}", node + 1)
}

impl Cluster {
    /// One broker a disk; all start at the first step.
    pub fn new(options: Options<'_>, disks: Vec<SimDisk>, world: Rc<World>) -> Self {
        let sim = turmoil::Builder::new()
            .rng_seed(options.seed)
            // The limit is kept here, where it can be said who waits.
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
            unjudged: BTreeSet::new(),
            clients: Vec::new(),
            published: Arc::default(),
            limit: options.limit,
            watchdog: Watchdog::new(options.name, machines, options.real_patience),
            _listening: trace.listen(),
            trace,
        };
        for node in 0..cluster.nodes.len() {
            cluster.add_host(node, settings::owned(options.settings), world.clone());
        }
        cluster
    }

    fn add_host(&mut self, node: usize, mut settings: Vec<(String, String)>, world: Rc<World>) {
        settings.push(("node.id".to_owned(), (node + 1).to_string()));
        if self.nodes.len() > 1 {
            // By its name, as others find it.
            settings.push(("advertised.listeners".to_owned(), format!("PLAINTEXT://:{PORT}")));
        }
        let (node, trace) = (self.nodes[node].clone(), self.trace.clone());
        self.sim.host(node.machine.name().to_owned(), move || {
            let (node, settings, world, trace) = (node.clone(), settings.clone(), world.clone(), trace.clone());
            async move {
                let env = world(&node.machine, &node.disk.lock());
                let life = live(node.clone(), env, settings, trace);
                node.machine.task(Kind::Task, Box::pin(life)).await;
                std::future::pending().await
            }
        });
    }

    pub fn add_client(&mut self, name: String, client: impl Future<Output = ()> + 'static) {
        self.sim.client(name.as_str(), async move {
            client.await;
            Ok(())
        });
        self.clients.push(name);
    }

    /// One simulated millisecond, and a look at all that the nodes show then. Whether all clients are done.
    ///
    /// # Errors
    /// They will not be: who waits for what.
    pub fn step(&mut self) -> Result<bool, String> {
        let is_over = self.sim.step().map_err(|e| format!("L1: {e}"))?;
        self.watchdog.step();
        self.trace.set_time(self.now_ms());
        self.look();
        if let Some((node, runaway)) = self.nodes.iter().find_map(|node| Some((node, node.machine.runaway()?))) {
            return Err(format!("L1: {}: {runaway}", node.machine.name()));
        }
        if !is_over && self.sim.elapsed() > self.limit {
            return Err(format!("L1: not over after {:?}\n{}", self.limit, self.report()));
        }
        Ok(is_over)
    }

    /// Each node: what runs on it, and what it said last.
    pub fn report(&self) -> String {
        let of = |node: &Node| {
            let name = node.machine.name();
            format!("{}\n  said last: {}", node.machine, self.trace.last(LAST_LINES, name).join("\n    "))
        };
        self.nodes.iter().map(of).collect::<Vec<_>>().join("\n")
    }

    fn look(&self) {
        for node in self.judged() {
            let (broker, starts) = {
                let process = node.process.lock();
                (process.broker.upgrade(), process.starts)
            };
            if let Some(broker) = broker {
                let (log, name, mut published) =
                    (broker.controller().log(), node.machine.name(), self.published.lock());
                let (leader, mut problems) = (log.leader(), published.read(&**log));
                problems.extend(published.look(name, starts, &log.image()));
                if leader.is_here {
                    problems.extend(published.leads(name, leader.epoch));
                }
                problems.into_iter().for_each(|problem| self.trace.violate(problem));
            }
        }
    }

    /// All faults are over, and the clients done: nothing that was ever published may be missing.
    pub fn settle(&self) {
        for node in self.judged() {
            let missing = self.published.lock().settled(node.machine.name());
            missing.into_iter().for_each(|problem| self.trace.violate(problem));
        }
    }

    fn judged(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().enumerate().filter(|(index, _)| !self.unjudged.contains(index)).map(|(_, node)| node)
    }

    pub fn now_ms(&self) -> u64 {
        self.sim.elapsed().as_millis() as u64
    }

    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// What the nodes have shown. No node knows.
    pub fn published(&self) -> &Arc<Mutex<Published>> {
        &self.published
    }

    /// The ways to the controller that the brokers have which serve when it is asked for them.
    pub fn controllers(&self) -> impl Fn() -> Vec<ControllerHandle> + use<> {
        let nodes = self.nodes.clone();
        move || {
            let brokers = nodes.iter().filter_map(|node| node.process.lock().broker.upgrade());
            brokers.map(|broker| broker.controller().clone()).collect()
        }
    }

    pub fn disk(&self, node: usize) -> SimDisk {
        self.nodes[node].disk.lock().clone()
    }

    /// How often the brokers have come to serve.
    pub fn starts(&self) -> u64 {
        self.nodes.iter().map(|node| node.process.lock().starts).sum()
    }

    /// Whether the broker serves, or why it does not start; `None` while it does neither.
    pub fn started(&self, node: usize) -> Option<Result<(), String>> {
        let process = self.nodes[node].process.lock();
        match &process.refusal {
            Some(refusal) => Some(Err(refusal.clone())),
            None => process.broker.upgrade().map(|_| Ok(())),
        }
    }

    /// Ends the broker, with its machine unless only the process is cut: what the disk keeps is what `cut` leaves. Nobody is told: the
    /// links go first, as when the power does. (Which of the broker's tasks is dropped first, and with it whose connection is reset
    /// first, is the one thing here that would not replay.)
    pub fn crash(&mut self, node: usize, cut: Cut) {
        self.isolate(node);
        let Node { machine, disk, process, stop, .. } = &self.nodes[node];
        self.sim.crash(machine.name());
        machine.resume();
        stop.send_replace(false);
        process.lock().ended();
        let disk = disk.lock();
        disk.heal();
        disk.crash(cut);
    }

    /// Starts the broker of a machine that crashed, whom everybody reaches again.
    pub fn start(&mut self, node: usize) {
        self.rejoin(node);
        self.restart(node);
    }

    /// As [`Cluster::start`], and nobody reaches it yet.
    pub fn restart(&mut self, node: usize) {
        self.sim.bounce(name(node));
    }

    /// Asks the broker to stop, as an operator does. [`Cluster::has_stopped`] tells when it has.
    pub fn stop(&mut self, node: usize) {
        self.nodes[node].stop.send_replace(true);
    }

    pub fn has_stopped(&self, node: usize) -> bool {
        self.nodes[node].process.lock().has_stopped
    }

    /// The broker gets no time until [`Cluster::resume`], and does not notice but by its clocks.
    pub fn pause(&mut self, node: usize) {
        self.nodes[node].machine.pause();
    }

    pub fn resume(&mut self, node: usize) {
        self.nodes[node].machine.resume();
    }

    /// Gives a crashed machine another disk: an empty one, or a copy from earlier. Alone, it is the end of all that its cluster knew
    /// since, and no fault of the broker's.
    pub fn replace_disk(&mut self, node: usize, disk: SimDisk) {
        self.published.lock().forget_cluster_of(&name(node));
        *self.nodes[node].disk.lock() = disk;
    }

    /// The same where others have all that its cluster knew.
    pub fn replace_disk_of_member(&mut self, node: usize, disk: SimDisk) {
        self.published.lock().forget_node(&name(node));
        *self.nodes[node].disk.lock() = disk;
    }

    pub fn machine(&self, node: usize) -> &Machine {
        &self.nodes[node].machine
    }

    /// Whether the broker is judged by what it shows from now on: not while it has metadata that are not its own.
    pub fn judge(&mut self, node: usize, is_judged: bool) {
        if is_judged {
            self.unjudged.remove(&node)
        } else {
            self.unjudged.insert(node)
        };
    }

    /// Two ends do not hear each other until [`Cluster::mend`].
    pub fn cut(&self, one: &str, other: &str) {
        self.sim.partition(one, other);
    }

    /// Nothing arrives that `from` sends to `to`.
    pub fn cut_one_way(&self, from: &str, to: &str) {
        self.sim.partition_oneway(from, to);
    }

    pub fn mend(&self, one: &str, other: &str) {
        self.sim.repair(one, other);
    }

    /// Whatever two ends send each other takes so long from now on.
    pub fn set_latency(&self, one: &str, other: &str, latency: Duration) {
        self.sim.set_link_latency(one, other, latency);
    }

    /// Nobody reaches the node any more.
    pub fn isolate(&self, node: usize) {
        for other in self.others(node) {
            self.cut(&name(node), &other);
        }
    }

    /// Everybody reaches the node again.
    pub fn rejoin(&self, node: usize) {
        for other in self.others(node) {
            self.mend(&name(node), &other);
        }
    }

    /// The names of all ends but this node.
    fn others(&self, node: usize) -> Vec<String> {
        let nodes = (0..self.nodes.len()).filter(|other| *other != node).map(name);
        nodes.chain(self.clients.iter().cloned()).collect()
    }
}

/// A broker's process, from its start until it has stopped.
async fn live(node: Node, env: Env, settings: Vec<(String, String)>, trace: Trace) {
    let name = node.machine.name().to_owned();
    let (settings, config) = settings::with(&settings);
    match Broker::start(env, Arc::new(NoLoggers), settings, config).await {
        Ok(broker) => {
            node.process.lock().started(&broker);
            trace.note(format_args!("{name} ready"));
            let mut stop = node.stop.subscribe();
            tokio::select! {
                biased;
                // An error means that the world has ended.
                _ = stop.wait_for(|stops| *stops) => {}
                () = broker.disk_failed() => {}
            }
            broker.shutdown().await;
            node.process.lock().has_stopped = true;
        }
        // A failing disk may refuse it.
        Err(e) => {
            trace.note(format_args!("{name} did not start: {e}"));
            node.process.lock().refusal = Some(e.to_string());
        }
    }
}

impl Process {
    fn started(&mut self, broker: &Arc<Broker>) {
        self.broker = Arc::downgrade(broker);
        self.starts += 1;
    }

    fn ended(&mut self) {
        *self = Process { starts: self.starts, ..Process::default() };
    }
}

impl Node {
    /// The first one's clocks are right.
    fn new(index: usize, disk: SimDisk) -> Self {
        let chance = Random::from_seed(index as u64);
        let (wall, monotonic) = match index {
            0 => (0, 0),
            _ => ((chance.next_u64() % (2 * CLOCKS_MS)) as i64 - CLOCKS_MS as i64, chance.next_u64() % CLOCKS_MS),
        };
        Node {
            machine: Machine::new(&name(index), wall, monotonic),
            disk: Arc::new(Mutex::new(disk)),
            process: Arc::default(),
            stop: watch::Sender::new(false),
        }
    }
}
