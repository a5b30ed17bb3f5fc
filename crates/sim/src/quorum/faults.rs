//! Generates and applies the fault schedules for multi-node cluster simulations.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::batch::BatchHeader;

use crate::clients::{self, PARTITIONS};
use crate::cluster::{self, Cluster};
use crate::faults::FAULT_PHASE_MS;
use crate::files::read_files;

/// A fault that affects one broker, or the link between two brokers.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash {
        mode: CrashMode,
    },
    /// The process crashes. Before it restarts, one bit is flipped near the end of each partition log of the test
    /// topic.
    Corrupt,
    /// The disk capacity drops to `capacity` bytes, so that free space is below the configured minimum or zero.
    Shrink {
        capacity: u64,
    },
    /// Every disk call of this type fails until the broker restarts.
    Fail {
        call: DiskCall,
    },
    /// The machine loses power while all replicas are in sync. Records that were acknowledged but not flushed can be
    /// lost.
    PowerLoss {
        mode: CrashMode,
    },
    /// The broker restarts with an empty disk.
    Wipe,
    /// The disk reports success for fsyncs of the test topic's logs without flushing them. The fault ends with a power
    /// loss.
    FakeFsync,
    /// Disk reads of the test topic's partitions fail. If an append needs such a read, the broker exits and is
    /// restarted after the fault ends.
    Unreadable,
    /// Every blocking disk job takes an extra `delay_ms` milliseconds.
    Slow {
        delay_ms: u64,
    },
    /// The wall clock jumps by `by_ms` milliseconds.
    ClockJump {
        by_ms: i64,
    },
    Stop,
    Pause,
    /// The broker is partitioned from all other brokers and clients.
    Isolate,
    /// All traffic from broker `from` to this broker is dropped.
    DropInbound {
        from: usize,
    },
    /// All traffic between this broker and broker `from` is dropped.
    Partition {
        from: usize,
    },
}

pub(super) struct ScheduledFault {
    at: u64,
    node: usize,
    fault: Fault,
    duration_ms: u64,
}

/// Returns a random schedule of crashes, shutdowns, pauses and network partitions, in time order.
pub(super) fn schedule(brokers: usize, random: &Random) -> Vec<ScheduledFault> {
    let pick = |n: u64| random.next_u64() % n;
    let (mut faults, mut at, max_interval_ms) = (Vec::new(), 1_000, 300 + pick(4_000));
    loop {
        at += 100 + pick(max_interval_ms);
        if at >= FAULT_PHASE_MS {
            return faults;
        }
        let node = pick(brokers as u64) as usize;
        let other = (node + 1 + pick(brokers as u64 - 1) as usize) % brokers;
        let fault = match pick(12) {
            0..=3 => {
                let modes: Vec<_> =
                    [CrashMode::Process, CrashMode::Mixed].into_iter().chain(CrashMode::POWER_LOSS).collect();
                Fault::Crash { mode: modes[pick(modes.len() as u64) as usize] }
            }
            4 => Fault::Stop,
            5..=6 => Fault::Pause,
            7..=8 => Fault::Isolate,
            9 => Fault::DropInbound { from: other },
            _ => Fault::Partition { from: other },
        };
        faults.push(ScheduledFault { at, node, fault, duration_ms: 100 + pick(3_000) });
    }
}

/// Returns a schedule that contains only log corruption, on one broker every 3 seconds, so that other replicas still
/// have the records. The broker restarts within 400 ms, before or soon after its failure is detected.
pub(super) fn schedule_corruption(brokers: usize, random: &Random) -> Vec<ScheduledFault> {
    let pick = |n: u64| random.next_u64() % n;
    let times = (1_500..FAULT_PHASE_MS).step_by(3_000);
    times
        .map(|at| ScheduledFault {
            at,
            node: pick(brokers as u64) as usize,
            fault: Fault::Corrupt,
            duration_ms: pick(400),
        })
        .collect()
}

/// Returns a random schedule of crashes, shutdowns, pauses and network partitions in which every second fault is
/// replaced by a nearly full, full or failing disk. Each disk fault lasts long enough for a failover.
pub(super) fn schedule_bad_disks(brokers: usize, random: &Random) -> Vec<ScheduledFault> {
    let bad = [
        Fault::Shrink { capacity: 100 << 20 },
        Fault::Shrink { capacity: 0 },
        Fault::Fail { call: DiskCall::SyncData },
        Fault::Fail { call: DiskCall::Write },
    ];
    let mut faults = schedule(brokers, random);
    for scheduled in faults.iter_mut().step_by(2) {
        scheduled.fault = bad[random.next_u64() as usize % bad.len()];
        scheduled.duration_ms += 1_500;
    }
    faults
}

/// Returns a random schedule of crashes, shutdowns, pauses and network partitions in which every second fault is
/// replaced by a clock jump, a slow disk or read errors. None of these loses data.
pub(super) fn schedule_degraded(brokers: usize, random: &Random) -> Vec<ScheduledFault> {
    /// The maximum clock jump. It is below one hour, the default `log.message.timestamp.after.max.ms`, beyond which
    /// records are rejected.
    const MAX_JUMP_MS: u64 = 3_000_000;
    let pick = |n: u64| random.next_u64() % n;
    let mut faults = schedule(brokers, random);
    for scheduled in faults.iter_mut().step_by(2) {
        scheduled.fault = match pick(3) {
            0 => Fault::Unreadable,
            1 => Fault::Slow { delay_ms: 10 << pick(9) },
            _ => Fault::ClockJump { by_ms: pick(2 * MAX_JUMP_MS) as i64 - MAX_JUMP_MS as i64 },
        };
    }
    faults
}

/// Returns a schedule that contains only data loss faults, on one broker at a time.
pub(super) fn schedule_data_loss(brokers: usize, random: &Random) -> Vec<ScheduledFault> {
    let pick = |n: u64| random.next_u64() % n;
    let loss = |at| {
        let fault = match pick(4) {
            0 => Fault::Wipe,
            1 => Fault::FakeFsync,
            _ => Fault::PowerLoss { mode: CrashMode::POWER_LOSS[pick(CrashMode::POWER_LOSS.len() as u64) as usize] },
        };
        ScheduledFault { at, node: pick(brokers as u64) as usize, fault, duration_ms: pick(1_000) }
    };
    (2_000..FAULT_PHASE_MS).step_by(3_000).map(loss).collect()
}

/// Steps the simulation until all clients finish, injecting and reverting the scheduled faults. Returns an error if the
/// simulation stalls or a broker fails to start.
pub(super) fn run_schedule(cluster: &mut Cluster, brokers: usize, faults: Vec<ScheduledFault>) -> Result<(), String> {
    let mut faults = faults.into_iter().peekable();
    let mut active: Vec<(u64, usize, Fault)> = Vec::new();
    let (mut healed, mut was_unreadable) = (false, BTreeSet::new());
    loop {
        let now = cluster.now_ms();
        while let Some(ScheduledFault { node, fault, duration_ms, .. }) =
            faults.next_if(|scheduled| scheduled.at <= now)
        {
            // A broker has at most one active fault, so an overlapping fault is skipped.
            if active.iter().all(|(_, affected, _)| *affected != node) {
                cluster.trace().note(format_args!("{} {fault:?} for {duration_ms} ms", cluster::name(node)));
                inject(cluster, brokers, node, fault);
                active.push((now + duration_ms, node, fault));
            }
        }
        let due: Vec<_> = active.extract_if(.., |(at, ..)| *at <= now || now >= FAULT_PHASE_MS).collect();
        for (_, node, fault) in due {
            revert(cluster, node, fault);
            was_unreadable.extend(matches!(fault, Fault::Unreadable).then_some(node));
        }
        for node in &was_unreadable {
            if cluster.has_stopped(*node) && active.iter().all(|(_, affected, _)| affected != node) {
                revert(cluster, *node, Fault::Stop);
            }
        }
        if now >= FAULT_PHASE_MS && !healed {
            healed = true;
            cluster.trace().note("healed");
        }
        if cluster.step()? {
            return Ok(());
        }
        // Disk faults are never injected into a starting broker and all other faults are transient, so a failed start
        // is a bug.
        let start_failure = |node| Some((cluster::name(node), cluster.start_result(node)?.err()?));
        if let Some((name, error)) = (0..brokers).find_map(start_failure) {
            return Err(format!("{name} failed to start: {error}"));
        }
    }
}

fn inject(cluster: &mut Cluster, brokers: usize, node: usize, fault: Fault) {
    let name = cluster::name(node);
    let audited_log_rule = |call, failure| FaultRule {
        call,
        path_contains: format!("/data/{}-", clients::TOPIC),
        after: 0,
        times: u64::MAX,
        failure,
    };
    match fault {
        Fault::Crash { mode } => cluster.crash(node, mode),
        Fault::Corrupt => {
            let is_replicated = all_in_sync(cluster);
            cluster.crash(node, CrashMode::Process);
            if is_replicated {
                corrupt_logs(&cluster.disk(node));
            }
        }
        Fault::PowerLoss { .. } | Fault::Wipe if !can_lose_a_broker(cluster, brokers) => {
            cluster.crash(node, CrashMode::Process)
        }
        Fault::PowerLoss { mode } => cluster.crash(node, mode),
        Fault::Wipe => {
            cluster.crash(node, CrashMode::Process);
            cluster.replace_disk_of_member(node, SimDisk::new(cluster.now_ms()));
        }
        Fault::FakeFsync if !can_lose_a_broker(cluster, brokers) => {}
        Fault::FakeFsync => {
            let rule = audited_log_rule(DiskCall::SyncData, Failure::LyingSync);
            for partition in 0..PARTITIONS {
                let path_contains = format!("{}{partition}/{:020}.log", rule.path_contains, 0);
                cluster.disk(node).inject_fault(FaultRule { path_contains, ..rule.clone() });
            }
        }
        Fault::Slow { delay_ms } => cluster.machine(node).set_disk_delay(Duration::from_millis(delay_ms)),
        Fault::ClockJump { by_ms } => cluster.machine(node).set_clock_jump(by_ms),
        // Disk faults are skipped while the broker is starting, because they could legitimately make the start fail.
        Fault::Shrink { .. } | Fault::Fail { .. } | Fault::Unreadable if cluster.start_result(node).is_none() => {}
        Fault::Shrink { capacity } => cluster.disk(node).set_capacity(capacity),
        Fault::Fail { call } => {
            let rule =
                FaultRule { call, path_contains: String::new(), after: 0, times: u64::MAX, failure: Failure::Eio };
            cluster.disk(node).inject_fault(rule);
        }
        Fault::Unreadable => cluster.disk(node).inject_fault(audited_log_rule(DiskCall::Read, Failure::Eio)),
        Fault::Stop => cluster.stop(node),
        Fault::Pause => cluster.pause(node),
        Fault::Isolate => cluster.isolate(node),
        Fault::DropInbound { from } => cluster.partition_one_way(&cluster::name(from), &name),
        Fault::Partition { from } => cluster.partition(&cluster::name(from), &name),
    }
}

/// Returns whether the cluster can tolerate the loss of any one broker: all brokers are running, there are at least
/// three voters, and all replicas are in sync.
fn can_lose_a_broker(cluster: &Cluster, brokers: usize) -> bool {
    let controllers = cluster.controllers()();
    let voters = |image: &Image| image.quorum().filter(|member| member.role == QuorumMember::VOTER).count();
    controllers.len() == brokers
        && controllers.iter().all(|controller| voters(&controller.image()) >= 3)
        && all_in_sync(cluster)
}

/// Returns whether, according to every running broker's metadata, each partition of the test topic has more than one
/// replica and a full ISR.
fn all_in_sync(cluster: &Cluster) -> bool {
    let images = cluster.controllers()().into_iter().map(|controller| controller.image());
    let is_replicated = |image: Arc<Image>| {
        let topic = image.topic(clients::TOPIC)?;
        Some(
            topic
                .partitions()
                .iter()
                .all(|partition| partition.isr().len() > 1 && partition.isr().len() == partition.replicas().len()),
        )
    };
    images.map(is_replicated).all(|is_replicated| is_replicated == Some(true))
}

/// Flips one bit that the batch CRC covers in one of the last batches of each partition of the test topic.
fn corrupt_logs(disk: &SimDisk) {
    for partition in 0..PARTITIONS {
        let dir = format!("/data/{}-{partition}", clients::TOPIC);
        let mut logs = read_files(disk, &dir);
        logs.retain(|name, contents| name.ends_with(".log") && !contents.is_empty());
        let Some((name, contents)) = logs.pop_last() else { continue };
        let mut ends = vec![0];
        while let Some(size) = BatchHeader::parse(&contents[ends[ends.len() - 1]..]).and_then(|header| header.size()) {
            ends.push(ends[ends.len() - 1] + size);
        }
        // Flip a bit in the last byte of a batch near the end of the segment, leaving up to three intact batches after
        // it.
        if let Some(at) = ends[ends.len().saturating_sub(4)..].iter().find_map(|end| end.checked_sub(1)) {
            disk.corrupt(&Path::new(&dir).join(name), |contents| contents[at] ^= 1)
                .expect("the segment should exist because it was just read");
        }
    }
}

fn revert(cluster: &mut Cluster, node: usize, fault: Fault) {
    let name = cluster::name(node);
    match fault {
        Fault::Crash { .. } | Fault::Corrupt | Fault::PowerLoss { .. } | Fault::Wipe => cluster.start(node),
        Fault::FakeFsync => {
            let was_injected = cluster.disk(node).pending_fault_rules() > 0;
            cluster.crash(node, if was_injected { CrashMode::KeepNone } else { CrashMode::Process });
            cluster.start(node);
        }
        Fault::Unreadable => cluster.disk(node).clear_faults(),
        Fault::Slow { .. } => cluster.machine(node).set_disk_delay(Duration::ZERO),
        Fault::ClockJump { .. } => cluster.machine(node).set_clock_jump(0),
        Fault::Shrink { .. } => cluster.disk(node).set_capacity(u64::MAX / 2),
        Fault::Stop | Fault::Fail { .. } => {
            // The broker may still be waiting for other nodes to complete its shutdown, so it is killed before the
            // restart.
            cluster.crash(node, CrashMode::Process);
            cluster.start(node);
        }
        Fault::Pause => cluster.resume(node),
        Fault::Isolate => cluster.rejoin(node),
        Fault::DropInbound { from: other } | Fault::Partition { from: other } => {
            cluster.heal_link(&cluster::name(other), &name)
        }
    }
}
