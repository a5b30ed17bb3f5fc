//! Runs the simulation of one seed.
//!
//! The workloads run while faults are injected. The faults then end, and the cluster must converge within a bound.
//! Finally, clients compare what the cluster stores with what it has acknowledged.

mod drills;
mod placement_drills;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_metadata::Image;
use chronik_metadata::feature_level::{LATEST_LEVEL, TEST_LEVEL};
use chronik_metadata::record::QuorumMember;
use chronik_protocol::rng::Rng;
use chronik_protocol::types::BrokerId;

use crate::clients::records::Producer;
use crate::clients::{
    PARTITIONS, RunContext, commits, compaction, configs, consumers, decommission, garbage, members, offsets,
    pipelining, reassignments, records, recreated_topics, stale_requests, topics, transactions, unclean,
};
use crate::cluster::{self, Cluster, Options};
use crate::damage::{Damage, Saboteur};
use crate::faults::{Fault, FaultDriver, Outage};
use crate::plan::{Finale, LONGEST_TIMEOUT_MS, Plan, Workload};
use crate::sim_env;
use crate::trace::LogSites;

/// The simulated time in milliseconds within which a healthy majority must serve requests and a healthy cluster must
/// converge (invariants L1 and L2).
const LIVENESS_BOUND_MS: u64 = 60_000;
/// The interval in simulated milliseconds at which exited brokers and the conditions of a phase are checked.
pub(crate) const TICK_MS: u64 = 50;

/// The result of simulating one seed.
pub struct SimulationResult {
    /// The broker log lines, client events and faults, in order. Each line starts with the simulated time in
    /// milliseconds.
    pub trace: Vec<String>,
    /// The invariant violations that were detected. Empty if the run passed.
    pub violations: Vec<String>,
    /// How often each log statement of the broker was reached.
    pub log_sites: LogSites,
    /// The simulated time in milliseconds.
    pub simulated_ms: u64,
    /// The number of record batches that were acknowledged to producers.
    pub acked_batches: u64,
    /// The number of client requests that failed with a connection error or timed out.
    pub failed_calls: u64,
    /// The total number of successful broker starts, including restarts.
    pub starts: u64,
}

struct Simulation<'a> {
    plan: &'a Plan,
    cluster: Cluster,
    faults: FaultDriver,
    run: RunContext,
}

/// Simulates a plan until the first invariant violation. A panic counts as a violation.
pub fn run(plan: &Plan) -> SimulationResult {
    let random = Random::from_seed(plan.seed);
    let choices = plan.choices();
    let settings: Vec<_> = plan.settings.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let options = Options {
        seed: choices.cluster_seed,
        settings: &settings,
        old_nodes: &plan.old_nodes,
        new_level: if plan.old_nodes.is_empty() { LATEST_LEVEL } else { TEST_LEVEL },
        max_latency: Duration::from_millis(plan.max_latency_ms),
        ..Options::new(format!("seed {}", plan.seed))
    };
    let disks = choices.disk_seeds.into_iter().map(SimDisk::new).collect();
    let seeds = Random::from_seed(choices.env_seed);
    let mut cluster =
        Cluster::new(options, disks, Rc::new(move |machine, disk| sim_env::env(machine, disk, seeds.next_u64())));
    for (node, rack) in plan.racks.chars().enumerate() {
        cluster.set_node_settings(node, &[("broker.rack", &rack.to_string())]);
    }
    cluster.trace().note(format_args!("{plan:?}"));
    let saboteur = Saboteur::new(plan, Rng(choices.damage_seed));
    let faults = FaultDriver::new(plan, choices.schedule, saboteur, choices.fault_rng);
    let mut simulation = Simulation { plan, run: RunContext::new(&cluster, plan, random), cluster, faults };
    let result = catch_unwind(AssertUnwindSafe(|| simulation.run_phases())).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", message.unwrap_or_default()))
    });
    let cluster = &simulation.cluster;
    let history = simulation.run.history.lock();
    if let Some(error) = result.err().filter(|_| !cluster.trace().has_violations()) {
        cluster.trace().report_violation(error);
    }
    SimulationResult {
        violations: cluster.trace().violations(),
        trace: cluster.trace().take(),
        log_sites: cluster.trace().take_sites(),
        simulated_ms: cluster.now_ms(),
        acked_batches: history.acked_batches,
        failed_calls: history.failed_calls,
        starts: cluster.starts(),
    }
}

impl Simulation<'_> {
    fn run_phases(&mut self) -> Result<(), String> {
        let plan = self.plan;
        let has_converged = |cluster: &Cluster| has_converged(cluster, plan);
        self.start_workloads();
        self.run_until(self.plan.duration_ms)?;
        if let Some(Finale::NodeStaysDown(node)) = self.plan.finale.filter(|_| self.tolerates_a_failure()) {
            self.set_faults(vec![Fault::Down { node, outage: Outage::Crash(CrashMode::Process), damage: None }])?;
            self.run_client("L2: a healthy majority does not serve", "probe", probe)?;
        }
        self.set_faults(Vec::new())?;
        self.cluster.network().retransmit_now();
        if unclean::may_be_damaged(plan) {
            // The removal of a node cannot finish while a new replica waits for a lost record.
            self.wait_until("L1: the workloads did not finish, or a node did not start", |cluster| {
                cluster.running_clients().all(|name| name == "remover")
                    && plan.staying_nodes().all(|node| cluster.start_result(node) == Some(Ok(())))
            })?;
            if plan.nodes == 1 {
                self.run.history.lock().unclean.skippable = self.faults.saboteur.destroyed_offsets.clone();
            }
            self.run_client("L1: a damaged partition does not serve", "trimmer", unclean::delete_lost_records)?;
        }
        self.wait_until("L1: the workloads did not finish", |cluster| cluster.running_clients().next().is_none())?;
        self.wait_until("L1: the cluster did not converge", has_converged)?;
        if !plan.old_nodes.is_empty() {
            let old: Vec<_> = plan.staying_nodes().filter(|node| self.cluster.is_old(*node)).collect();
            self.restart(&old, |node| Fault::Reinstall { node, outage: Outage::Shutdown, is_old: false })?;
            self.wait_until("L4: the upgrade did not complete", |cluster| {
                let level = cluster.checker().lock().newest_image().map(|image| image.feature_level());
                level == Some(TEST_LEVEL) && has_converged(cluster)
            })?;
        }
        if plan.finale == Some(Finale::MovedCluster) {
            let copy = |node| Fault::Down { node, outage: Outage::Shutdown, damage: Some(Damage::Copy) };
            self.restart(&Vec::from_iter(plan.staying_nodes()), copy)?;
            self.wait_until("L1: the cluster did not converge after it was moved", has_converged)?;
        }
        if self.plan.workloads.contains(&Workload::Reassignments) {
            self.run_client("L1: a reassignment did not complete", "final-mover", reassignments::audit)?;
            self.wait_until("L1: the cluster did not converge after a reassignment", has_converged)?;
        }
        self.run_drill()?;
        if self.plan.finale == Some(Finale::Rollback) {
            // The node returns only when the other nodes have a controller and have committed entries without it.
            let node = self.plan.bad_nodes[0];
            let outage = Outage::Crash(CrashMode::KeepNone);
            self.set_faults(vec![Fault::Down { node, outage, damage: Some(Damage::Rollback) }])?;
            self.run_client("L2: a healthy majority does not serve", "probe", probe)?;
            self.set_faults(Vec::new())?;
            self.wait_until("L1: the cluster did not converge after a rollback", has_converged)?;
        }
        if self.plan.finale == Some(Finale::LateIntactReplica) {
            self.corrupt_journal_and_delay_intact_replica()?;
            self.wait_until("L1: the cluster did not converge after a corrupt journal", has_converged)?;
        }
        if plan.finale == Some(Finale::LostDirectories) {
            let damage = |node| (node == plan.bad_nodes[0]).then_some(Damage::LostDirectories);
            let stop = |node| Fault::Down { node, outage: Outage::Shutdown, damage: damage(node) };
            self.restart(&Vec::from_iter(plan.staying_nodes()), stop)?;
            self.wait_until("L1: the cluster did not converge after a node lost directories", has_converged)?;
        }
        self.run_client("L1: the final checks did not finish", "auditor", audit)?;
        if self.plan.finale == Some(Finale::AllDisksFull) {
            // A node whose disk was full until now restores its reserve at its next disk check.
            self.run_until(self.cluster.now_ms() + 3_000)?;
            self.set_faults((0..self.plan.nodes).map(|node| Fault::FullDisk { node, free_bytes: 0 }).collect())?;
            self.run_client("L3: a topic cannot be deleted while all disks are full", "operator", topics::delete)?;
            self.set_faults(Vec::new())?;
        }
        self.wait_until("M4: a node did not catch up with the metadata", |cluster| {
            plan.staying_nodes().all(|node| cluster.checker().lock().check_caught_up(&cluster::name(node)).is_empty())
        })?;
        match self.cluster.checker().lock().cluster_count() {
            1 => Ok(()),
            count => Err(format!("M4: the nodes formed {count} clusters")),
        }
    }

    /// Runs [`Finale::LateIntactReplica`].
    fn corrupt_journal_and_delay_intact_replica(&mut self) -> Result<(), String> {
        let [bad, intact, behind] = [0, 1, 2].map(|step| (self.plan.bad_nodes[0] + step) % 3);
        let power_off = |node, damage| Fault::Down { node, outage: Outage::Crash(CrashMode::KeepNone), damage };
        self.wait_until("L1: a node did not become a voter", |cluster| {
            let image = cluster.checker().lock().newest_image().unwrap_or_default();
            image.quorum().filter(|member| member.role == QuorumMember::VOTER).count() == 3
        })?;
        self.set_faults(vec![power_off(behind, None)])?;
        self.run_client("L2: a healthy majority does not serve", "last-writer", |run| async move {
            for number in 50..55 {
                records::produce(run.clone(), Producer::idempotent(number, 0)).await;
            }
        })?;
        self.set_faults(vec![power_off(bad, Some(Damage::CorruptJournal)), power_off(intact, None)])?;
        self.set_faults(vec![power_off(intact, None)])?;
        self.run_until(self.cluster.now_ms() + 2 * LONGEST_TIMEOUT_MS)?;
        self.set_faults(Vec::new())
    }

    /// Applies the faults that are due, and runs the cluster for one tick or until `limit_ms`.
    fn step(&mut self, limit_ms: u64) -> Result<(), String> {
        if self.run.history.lock().stops_leaving_node {
            self.faults.stop_leaving_node(&mut self.cluster)?;
        }
        let coordinator = self.run.history.lock().paused_coordinator;
        self.faults.aim_pause(coordinator, self.cluster.now_ms(), self.plan.duration_ms);
        self.faults.tick(&mut self.cluster)?;
        let until_ms = limit_ms.min(self.cluster.now_ms() + TICK_MS).min(self.faults.next_change_ms());
        self.cluster.run(until_ms, &mut || false)?;
        if self.cluster.trace().has_violations() { Err(String::new()) } else { Ok(()) }
    }

    fn run_until(&mut self, until_ms: u64) -> Result<(), String> {
        while self.cluster.now_ms() < until_ms {
            self.step(until_ms)?;
        }
        Ok(())
    }

    fn set_faults(&mut self, faults: Vec<Fault>) -> Result<(), String> {
        self.cluster.trace().note("all earlier faults end");
        self.faults.reset(self.cluster.now_ms(), faults);
        self.faults.tick(&mut self.cluster)
    }

    /// Takes `nodes` down with `fault`, and lets them start again when all of them have stopped.
    fn restart(&mut self, nodes: &[usize], fault: impl Fn(usize) -> Fault) -> Result<(), String> {
        self.set_faults(nodes.iter().copied().map(fault).collect())?;
        let have_stopped = |cluster: &Cluster| nodes.iter().all(|node| cluster.start_result(*node).is_none());
        self.wait_until("L5: a node did not shut down", have_stopped)?;
        self.set_faults(Vec::new())
    }

    /// Runs the cluster until `is_done` and no broker is shutting down, or fails with `violation` when the liveness
    /// bound is exceeded.
    fn wait_until(&mut self, violation: &str, is_done: impl Fn(&Cluster) -> bool) -> Result<(), String> {
        let deadline_ms = self.cluster.now_ms() + LIVENESS_BOUND_MS;
        while !is_done(&self.cluster) || self.faults.has_stopping_node() {
            if self.cluster.now_ms() >= deadline_ms {
                return Err(format!("{violation} within {LIVENESS_BOUND_MS} ms\n{}", self.describe()));
            }
            self.step(deadline_ms)?;
        }
        Ok(())
    }

    fn describe(&self) -> String {
        let clients: Vec<_> = self.cluster.running_clients().collect();
        let starts: Vec<_> = (0..self.plan.nodes).map(|node| self.cluster.start_result(node)).collect();
        let image = self.cluster.checker().lock().newest_image().unwrap_or_default();
        let fenced = fenced_brokers(&image).collect::<Vec<_>>();
        let partitions = unhealthy_partitions(&image);
        format!("running clients: {clients:?}\nbrokers: {starts:?}\nfenced: {fenced:?}\n{}", partitions.join("\n"))
    }

    /// Runs one client to its end, or fails with `violation` when the liveness bound is exceeded.
    fn run_client<F>(&mut self, violation: &str, name: &str, client: impl FnOnce(RunContext) -> F) -> Result<(), String>
    where
        F: Future<Output = ()> + 'static,
    {
        self.cluster.add_client(name.to_owned(), client(self.run.named(name)));
        self.wait_until(violation, |cluster| cluster.running_clients().all(|running| running != name))
    }

    /// Returns whether the cluster has formed with at least three voters and has the test topic.
    fn tolerates_a_failure(&self) -> bool {
        self.cluster.checker().lock().newest_image().is_some_and(|image| {
            let voters = image.quorum().filter(|member| member.role == QuorumMember::VOTER).count();
            voters >= 3 && image.topic(self.run.topic).is_some()
        })
    }

    /// Adds a client that starts when the test topic exists.
    fn add<F: Future<Output = ()>>(&mut self, name: &str, client: impl FnOnce(RunContext) -> F + 'static) {
        let run = self.run.named(name);
        self.cluster.add_client(name.to_owned(), async move {
            topics::wait_for_topic(&run).await;
            client(run).await;
        });
    }

    fn start_workloads(&mut self) {
        self.cluster.add_client("admin".to_owned(), topics::create_test_topic(self.run.named("admin")));
        let has_retention = self.plan.workloads.contains(&Workload::Retention);
        let expired_until_ms = if has_retention { self.plan.duration_ms / 2 } else { 0 };
        if !self.plan.workloads.contains(&Workload::Pipelining) {
            self.add("producer-1", |run| records::produce(run, Producer::idempotent(1, 0)));
        }
        for producer in [
            Producer { expired_until_ms, ..Producer::idempotent(2, 1) },
            Producer { is_idempotent: false, ..Producer::idempotent(3, 0) },
        ] {
            self.add(&format!("producer-{}", producer.number), move |run| records::produce(run, producer));
        }
        for partition in 0..PARTITIONS {
            self.add(&format!("consumer-{partition}"), move |run| records::consume(run, partition));
        }
        if let Some(node) = self.plan.leaving_node {
            self.add("remover", move |run| decommission::remove_node(run, node));
        }
        for workload in &self.plan.workloads {
            match workload {
                Workload::Topics => self.add("creator", topics::create_in_loop),
                Workload::Configs => {
                    self.add("configurer", configs::increment);
                    self.add("config-reader", configs::watch);
                }
                Workload::Commits => {
                    ["committer-1", "committer-2"].into_iter().for_each(|name| self.add(name, commits::commit))
                }
                Workload::Group => {
                    ["member-1", "member-2"].into_iter().for_each(|name| self.add(name, members::run_member));
                    self.add("commit-reader", members::watch);
                }
                Workload::ListOffsets => {
                    for partition in 0..PARTITIONS {
                        self.add(&format!("offset-reader-{partition}"), move |run| offsets::watch(run, partition));
                    }
                }
                Workload::Reassignments => {
                    self.add("mover", reassignments::run_admin);
                    self.add("follower-reader", |run| records::sample_replicas(run, 0));
                }
                Workload::Drains => self.add("drainer", configs::drain_nodes),
                Workload::RecreatedTopic => self.add("recreator", recreated_topics::recreate_in_loop),
                Workload::Compaction => self.add("key-writer", compaction::write),
                Workload::Pipelining => self.add("pipeliner", pipelining::produce),
                Workload::Retention | Workload::LargeBatches => {}
                Workload::ConsumerGroup => {
                    ["assignee-1", "assignee-2"].into_iter().for_each(|name| self.add(name, consumers::run_member))
                }
                Workload::UncleanElections => self.add("unclean-client", unclean::run_clients),
                Workload::Transactions => self.add("transfer-client", transactions::run_clients),
                Workload::Garbage => self.add("bad-peer", garbage::send),
                Workload::StaleRequests => {
                    let controllers = self.cluster.checked_controllers();
                    self.add("stale-sender", |run| stale_requests::send_after_restarts(run, controllers));
                }
            }
        }
    }
}

fn fenced_brokers(image: &Image) -> impl Iterator<Item = BrokerId> {
    image.brokers().filter(|broker| broker.fenced).map(|broker| broker.id)
}

/// Describes each partition that has no leader, is under-replicated or is being reassigned.
fn unhealthy_partitions(image: &Image) -> Vec<String> {
    let all = image.topics().flat_map(|topic| topic.indexed_partitions().map(move |entry| (topic.name(), entry)));
    all.filter(|(_, (_, state))| {
        state.leader < 0 || state.isr().len() < state.replicas().len() || state.is_reassigning()
    })
    .map(|(topic, (index, state))| format!("{topic}-{index}: {state:?}"))
    .collect()
}

/// Returns whether all brokers that stay in the cluster are running and unfenced, and all replicas are in sync.
fn has_converged(cluster: &Cluster, plan: &Plan) -> bool {
    let image = cluster.checker().lock().newest_image().unwrap_or_default();
    plan.staying_nodes().all(|node| cluster.start_result(node) == Some(Ok(())))
        && image.brokers().count() == plan.staying_nodes().count()
        && fenced_brokers(&image).next().is_none()
        && unhealthy_partitions(&image).is_empty()
}

/// Writes to every partition of the test topic and commits an offset.
async fn probe(run: RunContext) {
    for partition in 0..PARTITIONS {
        records::produce(run.clone(), Producer::idempotent(10 + partition as u32, partition)).await;
    }
    commits::commit(run).await;
}

/// Checks that the cluster has everything that it acknowledged to any workload.
async fn audit(run: RunContext) {
    records::audit(&run).await;
    topics::audit(&run).await;
    members::audit(&run).await;
    configs::audit(&run).await;
    compaction::audit(&run).await;
    unclean::audit(&run).await;
    recreated_topics::audit(&run).await;
    transactions::audit(&run).await;
}
