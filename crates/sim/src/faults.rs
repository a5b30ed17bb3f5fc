//! Applies a fault schedule to a cluster.
//!
//! Faults overlap freely. Whenever one starts or ends, the state of every link and machine is derived again from the
//! faults that are active. The driver also acts as a service manager, which restarts a broker that has exited.

use std::path::Path;
use std::time::Duration;

use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule};
use chronik_protocol::rng::Rng;

use crate::checks::exits::ExitChecker;
use crate::clients::{PARTITIONS, TOPIC};
use crate::cluster::{self, Cluster};
use crate::damage::{DATA_DIR, Damage, Saboteur};
use crate::machine::{ClockError, DiskTiming};
use crate::network::Link;
use crate::plan::Plan;

/// The time for which a broker that has exited stays down, in simulated milliseconds.
const RESTART_DELAY_MS: u64 = 300;
/// The capacity of a disk without a fault, in bytes.
const CAPACITY: u64 = 1 << 40;

/// The way in which a broker goes down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    Crash(CrashMode),
    Shutdown,
}

/// A fault that lasts for some time. [`FaultKind`](crate::plan::FaultKind) describes the variants.
#[derive(Clone, Debug)]
pub enum Fault {
    /// `damage` is done to the disk before the broker restarts.
    Down {
        node: usize,
        outage: Outage,
        damage: Option<Damage>,
    },
    /// The broker is down, and restarts with the previous version if `is_old`, or else with the current one.
    Reinstall {
        node: usize,
        outage: Outage,
        is_old: bool,
    },
    /// The node crashes within its next blocking job that has at least this many disk operations.
    InterruptJob {
        node: usize,
        operations: usize,
        mode: CrashMode,
    },
    Pause {
        node: usize,
    },
    /// Each pair is a sender and a receiver. The index after the last node stands for all clients.
    Links {
        pairs: Vec<(usize, usize)>,
        link: Link,
    },
    Dns {
        node: usize,
        delay_ms: u64,
        fails: bool,
    },
    /// Without a delay, the disk stalls until the fault ends.
    SlowDisk {
        node: usize,
        delay_ms: Option<u64>,
    },
    FullDisk {
        node: usize,
        free_bytes: u64,
    },
    FailingDisk {
        node: usize,
        /// A part of the affected paths.
        path: &'static str,
        call: DiskCall,
        failure: Failure,
        after: u64,
        times: u64,
    },
    IgnoredFsync {
        node: usize,
        segments: bool,
        journal: bool,
    },
    WrongClock {
        node: usize,
        jump_ms: i64,
        drift: i64,
    },
    ReplacedMetadata,
}

/// A fault with its start and end in simulated milliseconds.
#[derive(Clone, Debug)]
pub struct ScheduledFault {
    pub at_ms: u64,
    pub until_ms: u64,
    pub fault: Fault,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Process {
    Down,
    Running,
    Stopping { since_ms: u64 },
}

pub struct FaultDriver {
    /// The faults that have not started, latest first.
    pending: Vec<ScheduledFault>,
    active: Vec<ScheduledFault>,
    processes: Vec<Process>,
    exits: Vec<ExitChecker>,
    /// The damage to do to each node's disk before its next start.
    damage: Vec<Vec<Damage>>,
    /// For each node whose version changes at its next start, whether it gets the previous version.
    reinstalls: Vec<Option<bool>>,
    /// The node that is removed from the cluster during the simulation, if any.
    leaving_node: Option<usize>,
    /// Whether that node has been stopped permanently.
    has_left: bool,
    /// The last target of [`FaultDriver::aim_pause`].
    aimed_pause: Option<usize>,
    /// For each node whose disk is full, the capacity in bytes.
    capacities: Vec<Option<u64>>,
    /// The number of hosts when the links were last set.
    hosts: usize,
    pub saboteur: Saboteur,
    rng: Rng,
}

impl FaultDriver {
    /// Creates a driver for a cluster in which no broker has started yet.
    pub fn new(plan: &Plan, mut schedule: Vec<ScheduledFault>, saboteur: Saboteur, rng: Rng) -> Self {
        let nodes = plan.nodes;
        schedule.reverse();
        FaultDriver {
            pending: schedule,
            active: Vec::new(),
            processes: vec![Process::Down; nodes],
            exits: vec![ExitChecker::default(); nodes],
            damage: vec![Vec::new(); nodes],
            reinstalls: vec![None; nodes],
            leaving_node: plan.leaving_node,
            has_left: false,
            aimed_pause: None,
            capacities: vec![None; nodes],
            hosts: 0,
            saboteur,
            rng,
        }
    }

    /// Returns the time at which the next fault starts or ends.
    pub fn next_change_ms(&self) -> u64 {
        let ends = self.active.iter().map(|scheduled| scheduled.until_ms);
        ends.chain(self.pending.last().map(|scheduled| scheduled.at_ms)).min().unwrap_or(u64::MAX)
    }

    /// Ends all faults at the next tick, and replaces the rest of the schedule with `faults`, which start then and last
    /// until the next call.
    pub fn reset(&mut self, now_ms: u64, faults: Vec<Fault>) {
        self.active.iter_mut().for_each(|scheduled| scheduled.until_ms = now_ms);
        self.pending =
            faults.into_iter().map(|fault| ScheduledFault { at_ms: now_ms, until_ms: u64::MAX, fault }).collect();
    }

    /// Returns whether a broker is shutting down. It still counts as running, but its restart may damage its disk.
    pub fn has_stopping_node(&self) -> bool {
        self.processes.iter().any(|process| matches!(process, Process::Stopping { .. }))
    }

    /// Pauses `target` from the next tick until the target changes, but not beyond `until_ms`.
    pub fn aim_pause(&mut self, target: Option<usize>, now_ms: u64, until_ms: u64) {
        let previous = std::mem::replace(&mut self.aimed_pause, target);
        if previous == target || now_ms >= until_ms {
            return;
        }
        for active in &mut self.active {
            if matches!(active.fault, Fault::Pause { node } if Some(node) == previous) {
                active.until_ms = now_ms;
            }
        }
        self.pending.extend(target.map(|node| ScheduledFault {
            at_ms: now_ms,
            until_ms,
            fault: Fault::Pause { node },
        }));
    }

    /// Shuts down the node that leaves the cluster, and never starts it again.
    ///
    /// # Errors
    ///
    /// Fails if a task is in a busy loop.
    pub fn stop_leaving_node(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        let Some(node) = self.leaving_node.filter(|_| !self.has_left) else { return Ok(()) };
        cluster.trace().note(format_args!("FAULT {} is stopped permanently", cluster::name(node)));
        self.has_left = true;
        self.start(cluster, &Fault::Down { node, outage: Outage::Shutdown, damage: None })
    }

    /// Starts and ends the faults that are due, and starts the brokers that should be running.
    ///
    /// # Errors
    ///
    /// Fails if a task is in a busy loop.
    pub fn tick(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        let now_ms = cluster.now_ms();
        let mut has_changed = self.next_change_ms() <= now_ms || self.hosts != cluster.network().host_count();
        for ended in self.active.extract_if(.., |scheduled| scheduled.until_ms <= now_ms).collect::<Vec<_>>() {
            cluster.trace().note(format_args!("FAULT ENDS {:?}", ended.fault));
            match ended.fault {
                Fault::IgnoredFsync { node, .. } => self.crash(cluster, node, CrashMode::KeepNone),
                // A broker whose disk has failed exits only if other brokers can take over.
                Fault::FailingDisk { node, .. } if cluster.size() == 1 => self.crash(cluster, node, CrashMode::Process),
                Fault::FullDisk { node, .. } => {
                    let fills =
                        |active: &ScheduledFault| matches!(active.fault, Fault::FullDisk { node: n, .. } if n == node);
                    self.capacities[node].take_if(|_| !self.active.iter().any(fills));
                }
                _ => {}
            }
        }
        while let Some(scheduled) = self.pending.pop_if(|scheduled| scheduled.at_ms <= now_ms) {
            cluster.trace().note(format_args!("FAULT {:?}", scheduled.fault));
            self.start(cluster, &scheduled.fault)?;
            self.active.push(scheduled);
        }
        for node in 0..self.processes.len() {
            has_changed |= self.supervise(cluster, node);
            self.exits[node].observe(node, &self.active, now_ms);
        }
        if has_changed {
            self.apply_active(cluster);
        }
        self.saboteur.observe(cluster);
        Ok(())
    }

    fn start(&mut self, cluster: &mut Cluster, fault: &Fault) -> Result<(), String> {
        match *fault {
            Fault::Down { node, outage, damage } => {
                self.damage[node].extend(damage);
                match (outage, self.processes[node]) {
                    (Outage::Crash(mode), _) => self.crash(cluster, node, mode),
                    // A real process that is still starting exits immediately too.
                    (Outage::Shutdown, Process::Running) if cluster.start_result(node).is_none() => {
                        self.crash(cluster, node, CrashMode::Process)
                    }
                    (Outage::Shutdown, Process::Running) => {
                        cluster.stop(node);
                        self.processes[node] = Process::Stopping { since_ms: cluster.now_ms() };
                    }
                    (Outage::Shutdown, _) => {}
                }
            }
            Fault::Reinstall { node, outage, is_old } => {
                self.reinstalls[node] = Some(is_old);
                self.start(cluster, &Fault::Down { node, outage, damage: None })?;
            }
            Fault::FullDisk { node, free_bytes } => {
                cluster.disk(node).clear_faults();
                cluster.disk(node).set_capacity(CAPACITY);
                let space = cluster.disk(node).space(Path::new("/")).expect("a simulated disk should report its space");
                self.capacities[node] = Some(space.total_bytes - space.free_bytes + free_bytes);
            }
            Fault::ReplacedMetadata => {
                self.crash(cluster, 0, CrashMode::Process);
                self.saboteur.run_with_replaced_metadata(cluster)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn crash(&mut self, cluster: &mut Cluster, node: usize, mode: CrashMode) {
        cluster.kill(node, mode);
        self.processes[node] = Process::Down;
    }

    /// Handles a broker that has exited or whose job was interrupted, and starts a broker that no fault keeps down.
    /// Returns whether the broker's process has changed.
    fn supervise(&mut self, cluster: &mut Cluster, node: usize) -> bool {
        let now_ms = cluster.now_ms();
        let before = self.processes[node];
        let has_exited = cluster.has_stopped(node) || matches!(cluster.start_result(node), Some(Err(_)));
        if matches!(cluster.start_result(node), Some(Err(error)) if error.ends_with("upgrade this node")) {
            self.reinstalls[node] = Some(false);
        }
        if let Err(violation) = self.check_exit(cluster, node) {
            cluster.trace().report_violation(format!("{violation} ({})", cluster::name(node)));
        }
        if cluster.machine(node).is_interrupted() {
            let interrupts =
                |active: &mut ScheduledFault| matches!(active.fault, Fault::InterruptJob { node: n, .. } if n == node);
            let mode = match self.active.extract_if(.., interrupts).last().map(|scheduled| scheduled.fault) {
                Some(Fault::InterruptJob { mode, .. }) => mode,
                _ => CrashMode::Process,
            };
            let history = cluster.disk(node).history();
            let mut replay = history.replay();
            let operations = history.ops().len();
            let completed = 1 + self.rng.below(operations as u64 - 1);
            (0..completed).for_each(|_| _ = replay.step());
            cluster.trace().note(format_args!(
                "FAULT {} crashes after {completed} of {operations} disk operations",
                cluster::name(node)
            ));
            cluster.replace_disk_of_member(node, replay.image(CrashMode::Process, self.rng.next_u64()));
            self.crash(cluster, node, mode);
        } else if has_exited {
            self.crash(cluster, node, CrashMode::Process);
        }
        if before != self.processes[node] {
            let fault = Fault::Down { node, outage: Outage::Crash(CrashMode::Process), damage: None };
            self.active.push(ScheduledFault { at_ms: now_ms, until_ms: now_ms + RESTART_DELAY_MS, fault });
        }
        let keeps_down = |active: &ScheduledFault| matches!(active.fault, Fault::Down { node: n, .. } | Fault::Reinstall { node: n, .. } if n == node);
        let has_left = self.has_left && self.leaving_node == Some(node);
        if self.processes[node] == Process::Down && !has_left && !self.active.iter().any(keeps_down) {
            cluster.disk(node).clear_faults();
            for damage in std::mem::take(&mut self.damage[node]) {
                self.saboteur.damage(cluster, node, damage);
            }
            if let Some(is_old) = self.reinstalls[node].take().filter(|is_old| !is_old || self.can_downgrade(cluster)) {
                cluster.trace().note(format_args!("FAULT {} starts with is_old={is_old}", cluster::name(node)));
                cluster.set_old(node, is_old);
            }
            cluster.boot(node);
            self.exits[node] = ExitChecker::default();
            self.processes[node] = Process::Running;
        }
        before != self.processes[node]
    }

    /// Checks that a broker's shutdown is not overdue, and that it has not failed without a cause.
    fn check_exit(&self, cluster: &Cluster, node: usize) -> Result<(), String> {
        let checker = &self.exits[node];
        if let Process::Stopping { since_ms } = self.processes[node] {
            checker.check_shutdown(since_ms, cluster.now_ms())?;
        }
        let (reason, has_started) = match (cluster.failure(node), cluster.start_result(node)) {
            (Some((since_ms, reason)), _) => {
                checker.check_shutdown(since_ms, cluster.now_ms())?;
                (reason, true)
            }
            (_, Some(Err(reason))) => (reason, false),
            _ => return Ok(()),
        };
        let is_too_old = cluster.is_old(node) && reason.ends_with("upgrade this node");
        let is_removed = self.leaving_node == Some(node) && reason.contains("removed");
        if is_too_old || is_removed { Ok(()) } else { checker.check_exit(&cluster.disk(node), &reason, has_started) }
    }

    /// Returns whether a member that stays in the cluster runs the previous version. Otherwise the controller may
    /// already be raising the feature level.
    fn can_downgrade(&self, cluster: &Cluster) -> bool {
        let image = cluster.checker().lock().newest_image().unwrap_or_default();
        let is_member = |node: usize| image.quorum().any(|member| member.node_id() == cluster::node_id(node));
        (0..cluster.size()).any(|node| Some(node) != self.leaving_node && cluster.is_old(node) && is_member(node))
    }

    /// Sets every link and machine to the state that the active faults imply.
    fn apply_active(&mut self, cluster: &Cluster) {
        let nodes = self.processes.len();
        self.hosts = cluster.network().host_count();
        cluster.network().heal_links();
        let mut timings = vec![DiskTiming::default(); nodes];
        let mut paused = vec![false; nodes];
        for node in 0..nodes {
            let machine = cluster.machine(node);
            let disk = cluster.disk(node);
            machine.set_clock_jump(0);
            machine.network().lookup_delay = Duration::ZERO;
            machine.network().dns_overrides.clear();
            disk.clear_faults();
            disk.set_capacity(self.capacities[node].unwrap_or(CAPACITY));
        }
        for ScheduledFault { at_ms, until_ms, fault } in &self.active {
            match *fault {
                Fault::Down { .. } | Fault::Reinstall { .. } | Fault::FullDisk { .. } | Fault::ReplacedMetadata => {}
                Fault::InterruptJob { node, operations, .. } => {
                    timings[node].interrupt_at_operations = Some(operations)
                }
                Fault::Pause { node } => paused[node] = true,
                Fault::Links { ref pairs, link } => {
                    let hosts = |index| if index == nodes { nodes..self.hosts } else { index..index + 1 };
                    for (from, to) in pairs.iter().flat_map(|(from, to)| hosts(*from).map(move |from| (from, *to))) {
                        hosts(to).for_each(|to| cluster.network().set_link(from, to, link));
                    }
                }
                Fault::Dns { node, delay_ms, fails } => {
                    let mut network = cluster.machine(node).network();
                    network.lookup_delay = Duration::from_millis(delay_ms);
                    network.dns_overrides.extend((0..nodes).filter(|_| fails).map(|node| (cluster::name(node), None)));
                }
                Fault::SlowDisk { node, delay_ms: Some(delay_ms) } => timings[node].delay_ms = delay_ms,
                Fault::SlowDisk { node, delay_ms: None } => timings[node].stalled_until_ms = *until_ms,
                Fault::FailingDisk { node, path, call, failure, after, times } => {
                    cluster.disk(node).inject_fault(FaultRule {
                        call,
                        path_contains: path.to_owned(),
                        after,
                        times,
                        failure,
                    });
                }
                Fault::IgnoredFsync { node, segments, journal } => {
                    let logs =
                        (0..PARTITIONS).filter(|_| segments).map(|index| format!("{DATA_DIR}/{TOPIC}-{index}/0"));
                    for path_contains in logs.chain(journal.then(|| ".journal".to_owned())) {
                        cluster.disk(node).inject_fault(FaultRule {
                            call: DiskCall::SyncData,
                            path_contains,
                            after: 0,
                            times: u64::MAX,
                            failure: Failure::LyingSync,
                        });
                    }
                }
                Fault::WrongClock { node, jump_ms, drift } => {
                    cluster.machine(node).set_clock_error(ClockError { jump_ms, drift, since_ms: *at_ms });
                }
            }
        }
        for node in 0..nodes {
            let machine = cluster.machine(node);
            machine.set_disk_timing(timings[node]);
            if paused[node] { machine.pause() } else { machine.resume() }
        }
    }
}
