//! What goes wrong with brokers that share their metadata, and when.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::random::Random;
use chronik_env::sim_disk::{Call, Cut, Failure, Rule, SimDisk};
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::batch::BatchHeader;

use crate::clients::{self, PARTITIONS};
use crate::cluster::{self, Cluster};
use crate::faults::FAULTS_MS;
use crate::files::read_files;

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
    /// Its power fails while all others are in sync: records that it has acknowledged without a sync go.
    PowerCut {
        cut: Cut,
    },
    /// It comes back with an empty disk.
    Wipe,
    /// Its disk says that it has synced records, until the power fails.
    Lie,
    /// Its disk does not read records. Where an append needs some its process ends, and is started again once they can be read.
    Unreadable,
    /// Its disk takes so much longer for everything.
    Slow {
        delay_ms: u64,
    },
    /// Its wall clock is off by so much.
    Jump {
        by_ms: i64,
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

pub(super) struct Planned {
    at: u64,
    node: usize,
    fault: Fault,
    for_ms: u64,
}

/// When what goes wrong, in order.
pub(super) fn plan(brokers: usize, random: &Random) -> Vec<Planned> {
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
pub(super) fn plan_rot(brokers: usize, random: &Random) -> Vec<Planned> {
    let pick = |n: u64| random.next_u64() % n;
    let times = (1_500..FAULTS_MS).step_by(3_000);
    times.map(|at| Planned { at, node: pick(brokers as u64) as usize, fault: Fault::Rot, for_ms: pick(400) }).collect()
}

/// The usual faults, and for each second one a disk that is short of room, full or failing, long enough for others to take over.
pub(super) fn plan_bad_disks(brokers: usize, random: &Random) -> Vec<Planned> {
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

/// The usual faults, and for each second one a clock or a disk that is strange, though nothing is lost by it.
pub(super) fn plan_strains(brokers: usize, random: &Random) -> Vec<Planned> {
    /// Beyond an hour, as `log.message.timestamp.after.max.ms` comes, records are refused.
    const MOST_JUMP_MS: u64 = 3_000_000;
    let pick = |n: u64| random.next_u64() % n;
    let mut faults = plan(brokers, random);
    for planned in faults.iter_mut().step_by(2) {
        planned.fault = match pick(3) {
            0 => Fault::Unreadable,
            1 => Fault::Slow { delay_ms: 10 << pick(9) },
            _ => Fault::Jump { by_ms: pick(2 * MOST_JUMP_MS) as i64 - MOST_JUMP_MS as i64 },
        };
    }
    faults
}

/// One loss at a time, and nothing else.
pub(super) fn plan_losses(brokers: usize, random: &Random) -> Vec<Planned> {
    let pick = |n: u64| random.next_u64() % n;
    let loss = |at| {
        let fault = match pick(4) {
            0 => Fault::Wipe,
            1 => Fault::Lie,
            _ => Fault::PowerCut { cut: Cut::POWER[pick(Cut::POWER.len() as u64) as usize] },
        };
        Planned { at, node: pick(brokers as u64) as usize, fault, for_ms: pick(1_000) }
    };
    (2_000..FAULTS_MS).step_by(3_000).map(loss).collect()
}

/// Lets time pass, and things go wrong, until all clients are done.
pub(super) fn suffer(cluster: &mut Cluster, brokers: usize, faults: Vec<Planned>) -> Result<(), String> {
    let mut faults = faults.into_iter().peekable();
    let mut over: Vec<(u64, usize, Fault)> = Vec::new();
    let (mut healed, mut was_unreadable) = (false, BTreeSet::new());
    loop {
        let now = cluster.now_ms();
        while let Some(Planned { node, fault, for_ms, .. }) = faults.next_if(|planned| planned.at <= now) {
            // One thing at a time is wrong with a broker.
            if over.iter().all(|(_, struck, _)| *struck != node) {
                cluster.trace().note(format_args!("{} {fault:?} for {for_ms} ms", cluster::name(node)));
                strike(cluster, brokers, node, fault);
                over.push((now + for_ms, node, fault));
            }
        }
        let due: Vec<_> = over.extract_if(.., |(at, ..)| *at <= now || now >= FAULTS_MS).collect();
        for (_, node, fault) in due {
            end(cluster, node, fault);
            was_unreadable.extend(matches!(fault, Fault::Unreadable).then_some(node));
        }
        for node in &was_unreadable {
            if cluster.has_stopped(*node) && over.iter().all(|(_, struck, _)| struck != node) {
                end(cluster, *node, Fault::Stop);
            }
        }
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

fn strike(cluster: &mut Cluster, brokers: usize, node: usize, fault: Fault) {
    let name = cluster::name(node);
    let of_records = |call, failure| Rule {
        call,
        path_contains: format!("/data/{}-", clients::TOPIC),
        after: 0,
        times: u64::MAX,
        failure,
    };
    match fault {
        Fault::Crash { cut } => cluster.crash(node, cut),
        Fault::Rot => {
            let is_shared = all_in_sync(cluster);
            cluster.crash(node, Cut::Process);
            if is_shared {
                rot(&cluster.disk(node));
            }
        }
        Fault::PowerCut { .. } | Fault::Wipe if !is_whole(cluster, brokers) => cluster.crash(node, Cut::Process),
        Fault::PowerCut { cut } => cluster.crash(node, cut),
        Fault::Wipe => {
            cluster.crash(node, Cut::Process);
            cluster.replace_disk_of_member(node, SimDisk::new(cluster.now_ms()));
        }
        Fault::Lie if !is_whole(cluster, brokers) => {}
        Fault::Lie => {
            let rule = of_records(Call::SyncData, Failure::Lie);
            for partition in 0..PARTITIONS {
                let path_contains = format!("{}{partition}/{:020}.log", rule.path_contains, 0);
                cluster.disk(node).fail(Rule { path_contains, ..rule.clone() });
            }
        }
        Fault::Slow { delay_ms } => cluster.machine(node).set_disk_delay(Duration::from_millis(delay_ms)),
        Fault::Jump { by_ms } => cluster.machine(node).set_clock_jump(by_ms),
        // A bad disk may refuse a start.
        Fault::Shrink { .. } | Fault::Fail { .. } | Fault::Unreadable if cluster.started(node).is_none() => {}
        Fault::Shrink { capacity } => cluster.disk(node).set_capacity(capacity),
        Fault::Fail { call } => {
            let rule = Rule { call, path_contains: String::new(), after: 0, times: u64::MAX, failure: Failure::Eio };
            cluster.disk(node).fail(rule);
        }
        Fault::Unreadable => cluster.disk(node).fail(of_records(Call::Read, Failure::Eio)),
        Fault::Stop => cluster.stop(node),
        Fault::Pause => cluster.pause(node),
        Fault::Isolate => cluster.isolate(node),
        Fault::Deafen { to } => cluster.cut_one_way(&cluster::name(to), &name),
        Fault::Part { from } => cluster.cut(&cluster::name(from), &name),
    }
}

/// Whether any one broker could be done without: all serve, vote and are in sync.
fn is_whole(cluster: &Cluster, brokers: usize) -> bool {
    let controllers = cluster.controllers()();
    let voters = |image: &Image| image.quorum().filter(|member| member.role == QuorumMember::VOTER).count();
    controllers.len() == brokers && controllers.iter().all(|one| voters(&one.image()) >= 3) && all_in_sync(cluster)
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
        Fault::Crash { .. } | Fault::Rot | Fault::PowerCut { .. } | Fault::Wipe => cluster.start(node),
        Fault::Lie => {
            let has_lied = cluster.disk(node).unmet_rules() > 0;
            cluster.crash(node, if has_lied { Cut::Nothing } else { Cut::Process });
            cluster.start(node);
        }
        Fault::Unreadable => cluster.disk(node).heal(),
        Fault::Slow { .. } => cluster.machine(node).set_disk_delay(Duration::ZERO),
        Fault::Jump { .. } => cluster.machine(node).set_clock_jump(0),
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
