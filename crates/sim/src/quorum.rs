//! Brokers that share one metadata log, under faults: machines that crash or stand still, links between them that are cut. Whatever a
//! broker has told a client must be so on all of them in the end.

mod faults;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use chronik_env::random::Random;
use chronik_env::sim_disk::SimDisk;

use self::faults::{Planned, plan, plan_bad_disks, plan_losses, plan_rot, plan_strains, suffer};
use crate::clients::{PARTITIONS, Run, cluster_wide, latecomer, members, moves, name_of, namesakes, records, topics};
use crate::cluster::{self, Cluster, Options};
use crate::faults::FAULTS_MS;
use crate::scenario::Outcome;
use crate::world::{self, elapsed_ms};

/// What is not over by then is stuck.
const LIMIT: Duration = Duration::from_secs(120);
/// Of so many seeds, one has partitions that move and topics that are made anew.
pub const MOVING: u64 = 3;
/// How long all may take to agree once nothing goes wrong any more, in simulated milliseconds.
const SETTLED_MS: u64 = 15_000;

/// When all must have come to agree.
fn audit_at() -> tokio::time::Instant {
    let left_ms = (FAULTS_MS + SETTLED_MS).saturating_sub(elapsed_ms());
    tokio::time::Instant::now() + Duration::from_millis(left_ms)
}

/// Simulates one seed.
pub fn run(seed: u64, brokers: usize) -> Outcome {
    run_with(seed, brokers, plan, &[])
}

/// Simulates one seed in which disks lose what they had.
pub fn run_rot(seed: u64, brokers: usize) -> Outcome {
    run_with(seed, brokers, plan_rot, &[])
}

/// Simulates one seed in which disks fill up and fail as well.
pub fn run_bad_disks(seed: u64, brokers: usize) -> Outcome {
    run_with(seed, brokers, plan_bad_disks, &[])
}

/// Simulates one seed in which clocks jump, and disks are slow or do not read, as well.
pub fn run_strains(seed: u64, brokers: usize) -> Outcome {
    run_with(seed, brokers, plan_strains, &[])
}

/// Simulates one seed in which one broker after the other loses what it has acknowledged. Of each second one records are not synced before that.
pub fn run_losses(seed: u64, brokers: usize) -> Outcome {
    let mode = if seed.is_multiple_of(2) { "sync" } else { "async" };
    run_with(seed, brokers, plan_losses, &[("flush.mode", mode), ("min.insync.replicas", "2")])
}

fn run_with(seed: u64, brokers: usize, plan: fn(usize, &Random) -> Vec<Planned>, settings: &[(&str, &str)]) -> Outcome {
    let random = Random::from_seed(seed);
    let disks = (0..brokers).map(|_| SimDisk::new(random.next_u64())).collect();
    let names: Vec<_> = (0..brokers).map(|node| format!("{}:{}", cluster::name(node), cluster::PORT)).collect();
    let names = names.join(",");
    let usual = [
        ("controller.quorum.bootstrap.servers", &*names),
        ("broker.session.timeout.ms", "2000"),
        ("broker.heartbeat.interval.ms", "300"),
        ("group.min.session.timeout.ms", "1000"),
        ("group.initial.rebalance.delay.ms", "100"),
    ];
    let options = Options {
        seed: random.next_u64(),
        settings: &[&usual, settings].concat(),
        max_latency: Duration::from_millis(1 + random.next_u64() % 20),
        limit: LIMIT,
        ..Options::of(format!("seed {seed} of {brokers} brokers that share their metadata"))
    };
    let chance = random.clone();
    let world = move |machine: &_, disk: &_| world::env(machine, disk, chance.next_u64());
    let mut cluster = Cluster::new(options, disks, Rc::new(world));
    let runs: Vec<_> = (0..brokers).map(|node| Run::of(&cluster, node, &random)).collect();
    let made = Rc::new(RefCell::new(Vec::new()));
    for run in &runs {
        cluster.add_client(name_of("creator", &run.broker), cluster_wide::create(run.clone(), made.clone()));
        cluster.add_client(name_of("committer", &run.broker), cluster_wide::commit(run.clone()));
        let (run, made) = (run.clone(), made.clone());
        cluster.add_client(name_of("auditor", &run.broker), async move {
            tokio::time::sleep(Duration::from_millis(FAULTS_MS + SETTLED_MS)).await;
            let made = made.borrow().clone();
            cluster_wide::audit(&run, &made).await;
        });
    }
    let latecomer = latecomer::repeat(runs[0].clone(), cluster.controllers());
    cluster.add_client("latecomer".to_owned(), latecomer);
    // Records that several brokers hold are there whoever fails.
    let names: Vec<_> = (0..brokers).map(cluster::name).collect();
    let replicated = Run { peers: names.into(), ..Run::of(&cluster, 0, &random) };
    cluster.add_client("replicator".to_owned(), topics::create_replicated(replicated.clone(), 3));
    for (name, number, partition, idempotent) in
        [("producer-1", 1, 0, true), ("producer-2", 2, 1, true), ("producer-3", 3, 0, false)]
    {
        let run = replicated.clone();
        cluster.add_client(name.to_owned(), async move {
            topics::exists(&run).await;
            records::produce(run, number, partition, idempotent).await;
        });
    }
    for number in [1, 2] {
        let run = replicated.clone();
        cluster.add_client(format!("member-{number}"), async move {
            topics::exists(&run).await;
            members::take_part(run, number).await;
        });
    }
    for partition in 0..PARTITIONS {
        let run = replicated.clone();
        cluster.add_client(format!("reader-{partition}"), async move {
            topics::exists(&run).await;
            records::follow(run, partition).await;
        });
    }
    let run = replicated.clone();
    cluster.add_client("auditor-of-records".to_owned(), async move {
        tokio::time::sleep(Duration::from_millis(FAULTS_MS + SETTLED_MS)).await;
        records::audit(&run).await;
        members::audit(&run).await;
    });
    // Not in all: the others are as they were when they found something.
    if seed % MOVING == 1 {
        let run = replicated.clone();
        cluster.add_client("mover".to_owned(), async move {
            topics::exists(&run).await;
            let targets = moves::administrate(run.clone()).await;
            tokio::time::sleep_until(audit_at()).await;
            moves::audit(&run, &targets).await;
        });
        cluster.add_client("glancer".to_owned(), records::glance(replicated.clone(), 0));
        let run = replicated.clone();
        cluster.add_client("namesakes".to_owned(), async move {
            let last = namesakes::follow_each_other(run, 2).await;
            tokio::time::sleep_until(audit_at()).await;
            records::audit(&last).await;
        });
    }
    let (published, nodes) = (cluster.published().clone(), (0..brokers).map(cluster::name).collect::<Vec<_>>());
    // Whoever is behind then is so for good: the last entries have had their time.
    cluster.add_client("settler".to_owned(), async move {
        tokio::time::sleep(Duration::from_millis(FAULTS_MS + SETTLED_MS + 1_000)).await;
        let agree = || nodes.iter().all(|node| published.lock().settled(node).is_empty());
        let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
        while !agree() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let end = suffer(&mut cluster, brokers, plan(brokers, &random));
    Outcome::of(seed, &cluster, runs.iter().chain([&replicated]), end)
}
