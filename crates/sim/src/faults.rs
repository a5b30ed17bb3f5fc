//! Generates the random fault schedule for simulations of standalone brokers.

use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure};

/// The duration of the fault phase, in simulated milliseconds.
pub const FAULT_PHASE_MS: u64 = 12_000;
/// Sets how often simulations restart crashed brokers with an outdated, truncated or missing metadata log. A value of N
/// means one seed in N.
const REPLACED_METADATA_PERIOD: u64 = 8;
/// The clients that network faults can target. The last four exist only in simulations with more than one broker.
const CLIENTS: [&str; 10] = [
    "producer-1",
    "producer-2",
    "producer-3",
    "reader-0",
    "reader-1",
    "admin",
    "member-1",
    "member-2",
    "configurer",
    "watcher",
];
/// The number of simulated clients in a single-broker simulation, which uses only the first names in `CLIENTS`.
const SINGLE_BROKER_CLIENTS: usize = 6;

/// A fault that affects one broker, or its link to one of its clients. Durations are in simulated milliseconds.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The broker crashes and restarts after `down_ms`.
    Crash { mode: CrashMode, down_ms: u64 },
    /// A client is partitioned from the broker for `duration_ms`.
    Partition { client: &'static str, duration_ms: u64 },
    /// The broker crashes and restarts in isolation with an outdated, truncated or missing metadata log. The real log
    /// is then restored.
    ReplaceMetadata(MetadataFault),
    /// One of the next four calls of this type on a `.log` file fails. The broker is restarted by a later fault or at
    /// the end of the fault phase.
    Disk { call: DiskCall, failure: Failure },
    /// The broker shuts down cleanly and restarts after `down_ms`.
    Stop { down_ms: u64 },
    /// The broker's tasks are suspended for `duration_ms`.
    Pause { duration_ms: u64 },
    /// Traffic between a client and the broker is dropped in one direction: responses if `drops_responses` is set,
    /// otherwise requests.
    OneWay { client: &'static str, drops_responses: bool, duration_ms: u64 },
    /// The link between a client and the broker has a latency of `latency_ms` until the fault phase ends.
    Slow { client: &'static str, latency_ms: u64 },
    /// The broker crashes and restarts with an empty disk or an earlier copy of its disk.
    ReplaceDisk { is_empty: bool, down_ms: u64 },
}

#[derive(Clone, Copy, Debug)]
pub enum MetadataFault {
    Outdated,
    Truncated,
    Missing,
}

/// Returns the fault schedule as (time in milliseconds, broker index, fault), in time order.
pub fn schedule(seed: u64, brokers: usize, random: &Random) -> Vec<(u64, usize, Fault)> {
    let mut faults = base_schedule(brokers, random);
    if seed % REPLACED_METADATA_PERIOD == REPLACED_METADATA_PERIOD - 1 {
        for (at, _, fault) in &mut faults {
            if let Fault::Crash { down_ms, .. } = fault {
                let kinds = [MetadataFault::Outdated, MetadataFault::Truncated, MetadataFault::Missing];
                *fault = Fault::ReplaceMetadata(kinds[((*at + *down_ms) % 3) as usize]);
            }
        }
    }
    faults
}

fn base_schedule(brokers: usize, random: &Random) -> Vec<(u64, usize, Fault)> {
    let mut faults = Vec::new();
    let mut at = 500;
    // The interval between faults varies by seed, so that some runs make long progress between faults and other runs
    // have frequent faults.
    let max_interval_ms = 300 + random.next_u64() % 4_000;
    loop {
        at += random.next_u64() % max_interval_ms / brokers as u64 + 100;
        if at >= FAULT_PHASE_MS {
            return faults;
        }
        if brokers == 1 {
            faults.push((at, 0, basic_fault(random, SINGLE_BROKER_CLIENTS)));
        } else {
            let node = (random.next_u64() % brokers as u64) as usize;
            let is_basic = random.next_u64().is_multiple_of(2);
            faults.push((
                at,
                node,
                if is_basic { basic_fault(random, CLIENTS.len()) } else { multi_broker_fault(random) },
            ));
        }
    }
}

/// Returns a random crash, network partition or disk fault. Regression seeds depend on the exact sequence of RNG calls
/// in a single-broker run, so do not change it.
fn basic_fault(random: &Random, clients: usize) -> Fault {
    let pick = |n: u64| random.next_u64() % n;
    match pick(10) {
        0..=4 => {
            let modes =
                [CrashMode::Process, CrashMode::Mixed].into_iter().chain(CrashMode::POWER_LOSS).collect::<Vec<_>>();
            Fault::Crash { mode: modes[pick(modes.len() as u64) as usize], down_ms: pick(1_500) }
        }
        5..=7 => Fault::Partition { client: CLIENTS[pick(clients as u64) as usize], duration_ms: 100 + pick(3_000) },
        8 => Fault::Disk { call: DiskCall::SyncData, failure: Failure::Eio },
        _ => Fault::Disk { call: DiskCall::Write, failure: if pick(2) == 0 { Failure::Eio } else { Failure::NoSpace } },
    }
}

/// Returns a random fault of a type that is only used in simulations with more than one broker.
fn multi_broker_fault(random: &Random) -> Fault {
    let pick = |n: u64| random.next_u64() % n;
    let client = CLIENTS[pick(CLIENTS.len() as u64) as usize];
    match pick(12) {
        0..=2 => Fault::Stop { down_ms: pick(1_000) },
        3..=5 => Fault::Pause { duration_ms: 100 + pick(4_000) },
        6..=8 => Fault::OneWay { client, drops_responses: pick(2) == 0, duration_ms: 100 + pick(3_000) },
        9..=10 => Fault::Slow { client, latency_ms: 20 + pick(300) },
        // Disk replacement is chosen rarely, because the broker's simulated clients stop for the rest of the run once
        // their data is lost.
        _ => Fault::ReplaceDisk { is_empty: pick(2) == 0, down_ms: pick(1_000) },
    }
}
