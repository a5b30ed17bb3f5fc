//! Randomized simulations of a multi-node cluster that shares one metadata log, under crashes, pauses, network
//! partitions and disk faults. Every acknowledged write must be visible on all brokers after the faults end.

mod faults;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use chronik_env::random::Random;
use chronik_env::sim_disk::SimDisk;

use self::faults::{
    ScheduledFault, run_schedule, schedule, schedule_bad_disks, schedule_corruption, schedule_data_loss,
    schedule_degraded,
};
use crate::clients::{
    PARTITIONS, RunContext, client_name, cluster_wide, members, reassignments, records, recreated_topics,
    stale_requests, topics,
};
use crate::cluster::{self, Cluster, Options};
use crate::faults::FAULT_PHASE_MS;
use crate::independent::SimulationResult;
use crate::sim_env::{self, elapsed_ms};

/// The simulated time after which an unfinished run counts as stalled.
const TIME_LIMIT: Duration = Duration::from_secs(120);
/// A simulation also runs the clients that reassign partitions and recreate topics if its seed modulo this value is 1.
pub const REASSIGNMENT_PERIOD: u64 = 3;
/// The time that the cluster has to converge after faults end, in simulated milliseconds.
const CONVERGENCE_MS: u64 = 15_000;

/// Returns the instant by which the cluster must have recovered from all faults, which is when the final checks start.
fn audit_at() -> tokio::time::Instant {
    let left_ms = (FAULT_PHASE_MS + CONVERGENCE_MS).saturating_sub(elapsed_ms());
    tokio::time::Instant::now() + Duration::from_millis(left_ms)
}

/// Simulates one seed on a cluster of `brokers` nodes, with crashes, shutdowns, pauses and network partitions.
pub fn run(seed: u64, brokers: usize) -> SimulationResult {
    run_with(seed, brokers, schedule, &[])
}

/// Simulates one seed in which brokers crash and restart with a corrupt batch near the end of their partition logs.
pub fn run_corruption(seed: u64, brokers: usize) -> SimulationResult {
    run_with(seed, brokers, schedule_corruption, &[])
}

/// Simulates one seed with the faults of [`run`], plus disks that fill up or return I/O errors.
pub fn run_bad_disks(seed: u64, brokers: usize) -> SimulationResult {
    run_with(seed, brokers, schedule_bad_disks, &[])
}

/// Simulates one seed with the faults of [`run`], plus clock jumps, slow disks and read errors.
pub fn run_degraded(seed: u64, brokers: usize) -> SimulationResult {
    run_with(seed, brokers, schedule_degraded, &[])
}

/// Simulates one seed in which brokers, one at a time, lose records that they have acknowledged. Odd seeds use
/// `flush.mode=async`, so records are acknowledged before they are flushed.
pub fn run_data_loss(seed: u64, brokers: usize) -> SimulationResult {
    let mode = if seed.is_multiple_of(2) { "sync" } else { "async" };
    run_with(seed, brokers, schedule_data_loss, &[("flush.mode", mode), ("min.insync.replicas", "2")])
}

fn run_with(
    seed: u64,
    brokers: usize,
    make_schedule: fn(usize, &Random) -> Vec<ScheduledFault>,
    settings: &[(&str, &str)],
) -> SimulationResult {
    let random = Random::from_seed(seed);
    let disks = (0..brokers).map(|_| SimDisk::new(random.next_u64())).collect();
    let names: Vec<_> = (0..brokers).map(|node| format!("{}:{}", cluster::name(node), cluster::PORT)).collect();
    let names = names.join(",");
    let defaults = [
        ("controller.quorum.bootstrap.servers", &*names),
        ("broker.session.timeout.ms", "2000"),
        ("broker.heartbeat.interval.ms", "300"),
        ("group.min.session.timeout.ms", "1000"),
        ("group.initial.rebalance.delay.ms", "100"),
    ];
    let options = Options {
        seed: random.next_u64(),
        settings: &[&defaults, settings].concat(),
        max_latency: Duration::from_millis(1 + random.next_u64() % 20),
        time_limit: TIME_LIMIT,
        ..Options::new(format!("seed {seed} with a cluster of {brokers} brokers"))
    };
    let rng = random.clone();
    let make_env = move |machine: &_, disk: &_| sim_env::env(machine, disk, rng.next_u64());
    let mut cluster = Cluster::new(options, disks, Rc::new(make_env));
    let runs: Vec<_> = (0..brokers).map(|node| RunContext::new(&cluster, node, &random)).collect();
    let created = Rc::new(RefCell::new(Vec::new()));
    for run in &runs {
        cluster.add_client(client_name("creator", &run.broker), cluster_wide::create(run.clone(), created.clone()));
        cluster.add_client(client_name("committer", &run.broker), cluster_wide::commit(run.clone()));
        let (run, created) = (run.clone(), created.clone());
        cluster.add_client(client_name("auditor", &run.broker), async move {
            tokio::time::sleep(Duration::from_millis(FAULT_PHASE_MS + CONVERGENCE_MS)).await;
            let created = created.borrow().clone();
            cluster_wide::audit(&run, &created).await;
        });
    }
    let stale_sender = stale_requests::send_after_restarts(runs[0].clone(), cluster.controllers());
    cluster.add_client("latecomer".to_owned(), stale_sender);
    // The following clients use a topic with three replicas, whose records must survive the failure of any broker.
    let names: Vec<_> = (0..brokers).map(cluster::name).collect();
    let replicated = RunContext { peers: names.into(), ..RunContext::new(&cluster, 0, &random) };
    cluster.add_client("replicator".to_owned(), topics::create_replicated(replicated.clone(), 3));
    for (name, number, partition, idempotent) in
        [("producer-1", 1, 0, true), ("producer-2", 2, 1, true), ("producer-3", 3, 0, false)]
    {
        let run = replicated.clone();
        cluster.add_client(name.to_owned(), async move {
            topics::wait_for_topic(&run).await;
            records::produce(run, number, partition, idempotent).await;
        });
    }
    for number in [1, 2] {
        let run = replicated.clone();
        cluster.add_client(format!("member-{number}"), async move {
            topics::wait_for_topic(&run).await;
            members::run_member(run, number).await;
        });
    }
    for partition in 0..PARTITIONS {
        let run = replicated.clone();
        cluster.add_client(format!("reader-{partition}"), async move {
            topics::wait_for_topic(&run).await;
            records::consume(run, partition).await;
        });
    }
    let run = replicated.clone();
    cluster.add_client("auditor-of-records".to_owned(), async move {
        tokio::time::sleep(Duration::from_millis(FAULT_PHASE_MS + CONVERGENCE_MS)).await;
        records::audit(&run).await;
        members::audit(&run).await;
    });
    // Only some seeds run the clients that reassign partitions and recreate topics. The other seeds are unaffected by
    // them, and so still reproduce the bugs that they once found.
    if seed % REASSIGNMENT_PERIOD == 1 {
        let run = replicated.clone();
        cluster.add_client("mover".to_owned(), async move {
            topics::wait_for_topic(&run).await;
            let targets = reassignments::run_admin(run.clone()).await;
            tokio::time::sleep_until(audit_at()).await;
            reassignments::audit(&run, &targets).await;
        });
        cluster.add_client("glancer".to_owned(), records::sample_replicas(replicated.clone(), 0));
        let run = replicated.clone();
        cluster.add_client("namesakes".to_owned(), async move {
            let last = recreated_topics::recreate_in_loop(run, 2).await;
            tokio::time::sleep_until(audit_at()).await;
            records::audit(&last).await;
        });
    }
    let (checker, nodes) = (cluster.checker().clone(), (0..brokers).map(cluster::name).collect::<Vec<_>>());
    // The simulation runs until all clients finish. This extra client waits up to 5 seconds for the last metadata log
    // entries to replicate. A node that is still behind after that is considered stuck.
    cluster.add_client("settler".to_owned(), async move {
        tokio::time::sleep(Duration::from_millis(FAULT_PHASE_MS + CONVERGENCE_MS + 1_000)).await;
        let all_caught_up = || nodes.iter().all(|node| checker.lock().check_caught_up(node).is_empty());
        let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
        while !all_caught_up() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let result = run_schedule(&mut cluster, brokers, make_schedule(brokers, &random));
    SimulationResult::collect(seed, &cluster, runs.iter().chain([&replicated]), result)
}
