//! Brokers that share one metadata log, under faults: machines that crash or stand still, links between them that are cut. Whatever a
//! broker has told a client must be so on all of them in the end.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::random::Random;
use chronik_env::sim_disk::{Call, Cut, Failure, Rule, SimDisk};
use chronik_metadata::Image;
use chronik_protocol::batch::BatchHeader;

use crate::clients::{
    self, PARTITIONS, Run, cluster_wide, latecomer, members, moves, name_of, namesakes, records, topics,
};
use crate::cluster::{self, Cluster, Options};
use crate::faults::FAULTS_MS;
use crate::files::read_files;
use crate::scenario::Outcome;
use crate::world::{self, elapsed_ms};

/// What is not over by then is stuck.
const LIMIT: Duration = Duration::from_secs(120);
/// Of so many seeds, one has partitions that move and topics that are made anew.
pub const MOVING: u64 = 3;
/// How long all may take to agree once nothing goes wrong any more, in simulated milliseconds.
const SETTLED_MS: u64 = 15_000;

/// Something that goes wrong with one broker, or between two.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash {
        cut: Cut,
    },
    /// Its process ends, and a bit of the last records that it wrote is another one when it is back.
    Rot,
    /// Its disk holds so many bytes: less is free than is to be, or nothing.
    Shrink {
        capacity: u64,
    },
    /// Its disk fails at each such call, until the machine is started again.
    Fail {
        call: Call,
    },
    Stop,
    Pause,
    /// Nobody hears it, and it hears nobody.
    Isolate,
    /// It does not hear this one.
    Deafen {
        to: usize,
    },
    /// It and this one do not hear each other.
    Part {
        from: usize,
    },
}

struct Planned {
    at: u64,
    node: usize,
    fault: Fault,
    for_ms: u64,
}

/// When what goes wrong, in order.
fn plan(brokers: usize, random: &Random) -> Vec<Planned> {
    let pick = |n: u64| random.next_u64() % n;
    let (mut faults, mut at, pace) = (Vec::new(), 1_000, 300 + pick(4_000));
    loop {
        at += 100 + pick(pace);
        if at >= FAULTS_MS {
            return faults;
        }
        let node = pick(brokers as u64) as usize;
        let other = (node + 1 + pick(brokers as u64 - 1) as usize) % brokers;
        let fault = match pick(12) {
            0..=3 => {
                let cuts: Vec<_> = [Cut::Process, Cut::Mixed].into_iter().chain(Cut::POWER).collect();
                Fault::Crash { cut: cuts[pick(cuts.len() as u64) as usize] }
            }
            4 => Fault::Stop,
            5..=6 => Fault::Pause,
            7..=8 => Fault::Isolate,
            9 => Fault::Deafen { to: other },
            _ => Fault::Part { from: other },
        };
        faults.push(Planned { at, node, fault, for_ms: 100 + pick(3_000) });
    }
}

/// Nothing but damage, now and then: what one replica has lost the others have. It is back before they miss it, or soon after.
fn plan_rot(brokers: usize, random: &Random) -> Vec<Planned> {
    let pick = |n: u64| random.next_u64() % n;
    let times = (1_500..FAULTS_MS).step_by(3_000);
    times.map(|at| Planned { at, node: pick(brokers as u64) as usize, fault: Fault::Rot, for_ms: pick(400) }).collect()
}

/// The usual faults, and for each second one a disk that is short of room, full or failing, long enough for others to take over.
fn plan_bad_disks(brokers: usize, random: &Random) -> Vec<Planned> {
    let bad = [
        Fault::Shrink { capacity: 100 << 20 },
        Fault::Shrink { capacity: 0 },
        Fault::Fail { call: Call::SyncData },
        Fault::Fail { call: Call::Write },
    ];
    let mut faults = plan(brokers, random);
    for planned in faults.iter_mut().step_by(2) {
        planned.fault = bad[random.next_u64() as usize % bad.len()];
        planned.for_ms += 1_500;
    }
    faults
}

/// When all must have come to agree.
fn audit_at() -> tokio::time::Instant {
    let left_ms = (FAULTS_MS + SETTLED_MS).saturating_sub(elapsed_ms());
    tokio::time::Instant::now() + Duration::from_millis(left_ms)
}

/// Simulates one seed.
pub fn run(seed: u64, brokers: usize) -> Outcome {
    run_with(seed, brokers, plan)
}

/// Simulates one seed in which disks lose what they had.
pub fn run_rot(seed: u64, brokers: usize) -> Outcome {
    run_with(seed, brokers, plan_rot)
}

/// Simulates one seed in which disks fill up and fail as well.
pub fn run_bad_disks(seed: u64, brokers: usize) -> Outcome {
    run_with(seed, brokers, plan_bad_disks)
}

fn run_with(seed: u64, brokers: usize, plan: fn(usize, &Random) -> Vec<Planned>) -> Outcome {
    let random = Random::from_seed(seed);
    let disks = (0..brokers).map(|_| SimDisk::new(random.next_u64())).collect();
    let names: Vec<_> = (0..brokers).map(|node| format!("{}:{}", cluster::name(node), cluster::PORT)).collect();
    let options = Options {
        seed: random.next_u64(),
        settings: &[
            ("controller.quorum.bootstrap.servers", &names.join(",")),
            ("broker.session.timeout.ms", "2000"),
            ("broker.heartbeat.interval.ms", "300"),
            ("group.min.session.timeout.ms", "1000"),
            ("group.initial.rebalance.delay.ms", "100"),
        ],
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

/// Lets time pass, and things go wrong, until all clients are done.
fn suffer(cluster: &mut Cluster, brokers: usize, faults: Vec<Planned>) -> Result<(), String> {
    let mut faults = faults.into_iter().peekable();
    let mut over: Vec<(u64, usize, Fault)> = Vec::new();
    let mut healed = false;
    loop {
        let now = cluster.now_ms();
        while let Some(Planned { node, fault, for_ms, .. }) = faults.next_if(|planned| planned.at <= now) {
            // One thing at a time is wrong with a broker.
            if over.iter().all(|(_, struck, _)| *struck != node) {
                cluster.trace().note(format_args!("{} {fault:?} for {for_ms} ms", cluster::name(node)));
                strike(cluster, node, fault);
                over.push((now + for_ms, node, fault));
            }
        }
        let due: Vec<_> = over.extract_if(.., |(at, ..)| *at <= now || now >= FAULTS_MS).collect();
        due.into_iter().for_each(|(_, node, fault)| end(cluster, node, fault));
        if now >= FAULTS_MS && !healed {
            healed = true;
            cluster.trace().note("healed");
        }
        if cluster.step()? {
            return Ok(());
        }
        // Nothing is wrong with the disk of one that starts, and all else passes.
        let refused = |node| Some((cluster::name(node), cluster.started(node)?.err()?));
        if let Some((name, why)) = (0..brokers).find_map(refused) {
            return Err(format!("{name} did not start: {why}"));
        }
    }
}

fn strike(cluster: &mut Cluster, node: usize, fault: Fault) {
    let name = cluster::name(node);
    match fault {
        Fault::Crash { cut } => cluster.crash(node, cut),
        Fault::Rot => {
            let is_shared = all_in_sync(cluster);
            cluster.crash(node, Cut::Process);
            if is_shared {
                rot(&cluster.disk(node));
            }
        }
        // A bad disk may refuse a start.
        Fault::Shrink { .. } | Fault::Fail { .. } if cluster.started(node).is_none() => {}
        Fault::Shrink { capacity } => cluster.disk(node).set_capacity(capacity),
        Fault::Fail { call } => {
            let rule = Rule { call, path_contains: String::new(), after: 0, times: u64::MAX, failure: Failure::Eio };
            cluster.disk(node).fail(rule);
        }
        Fault::Stop => cluster.stop(node),
        Fault::Pause => cluster.pause(node),
        Fault::Isolate => cluster.isolate(node),
        Fault::Deafen { to } => cluster.cut_one_way(&cluster::name(to), &name),
        Fault::Part { from } => cluster.cut(&cluster::name(from), &name),
    }
}

/// Whether several replicas hold the audited records, and all of them do, as the brokers have it.
fn all_in_sync(cluster: &Cluster) -> bool {
    let images = cluster.controllers()().into_iter().map(|controller| controller.image());
    let is_shared = |image: Arc<Image>| {
        let topic = image.topic(clients::TOPIC)?;
        Some(
            topic.partitions().iter().all(|known| known.isr().len() > 1 && known.isr().len() == known.replicas().len()),
        )
    };
    images.map(is_shared).all(|is_shared| is_shared == Some(true))
}

/// Changes a bit among the last records of each partition that is audited: one that a checksum covers.
fn rot(disk: &SimDisk) {
    for partition in 0..PARTITIONS {
        let dir = format!("/data/{}-{partition}", clients::TOPIC);
        let mut logs = read_files(disk, &dir);
        logs.retain(|name, contents| name.ends_with(".log") && !contents.is_empty());
        let Some((name, contents)) = logs.pop_last() else { continue };
        let mut ends = vec![0];
        while let Some(size) = BatchHeader::parse(&contents[ends[ends.len() - 1]..]).and_then(|header| header.size()) {
            ends.push(ends[ends.len() - 1] + size);
        }
        // Whole batches follow it where there are some.
        if let Some(at) = ends[ends.len().saturating_sub(4)..].iter().find_map(|end| end.checked_sub(1)) {
            disk.damage(&Path::new(&dir).join(name), |contents| contents[at] ^= 1).expect("it was read");
        }
    }
}

fn end(cluster: &mut Cluster, node: usize, fault: Fault) {
    let name = cluster::name(node);
    match fault {
        Fault::Crash { .. } | Fault::Rot => cluster.start(node),
        Fault::Shrink { .. } => cluster.disk(node).set_capacity(u64::MAX / 2),
        Fault::Stop | Fault::Fail { .. } => {
            // It may still be waiting for the others.
            cluster.crash(node, Cut::Process);
            cluster.start(node);
        }
        Fault::Pause => cluster.resume(node),
        Fault::Isolate => cluster.rejoin(node),
        Fault::Deafen { to: other } | Fault::Part { from: other } => cluster.mend(&cluster::name(other), &name),
    }
}
