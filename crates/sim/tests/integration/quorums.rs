//! Randomized simulations of multi-node clusters that share a metadata quorum.
//!
//! By default, runs a fixed set of seeds with three brokers and with five. If `CHRONIK_SIM_SEEDS` is set, runs that
//! many seeds with `CHRONIK_SIM_BROKERS` brokers (default 3). `CHRONIK_SIM_FIRST` sets the first seed (default 0).

use std::panic::catch_unwind;
use std::thread;

use chronik_protocol::fault_injection::{Fault, inject};
use chronik_sim::SimulationResult;
use chronik_sim::quorum::REASSIGNMENT_PERIOD;

use crate::replay;
use crate::seeds::{bounded, env_number};

/// The simulations to run by default, as pairs of the cluster's broker count and the number of RNG seeds to try.
const DEFAULT_RUNS: [(usize, u64); 2] = [(3, 40), (5, 8)];
/// Regression runs, as (broker count, seed). Seed 236 covers a late offset commit by a former coordinator. Seed 25
/// covers a follower that misses the final high watermark because records are deleted during its fetch.
const REGRESSION_SEEDS: [(usize, u64); 2] = [(3, 236), (3, 25)];
/// The number of seeds run with log corruption.
const CORRUPTION_SEEDS: u64 = 12;
/// The number of seeds run with full or failing disks.
const BAD_DISK_SEEDS: u64 = 12;
/// The number of seeds run with clock jumps, slow disks and read errors.
const DEGRADED_SEEDS: u64 = 8;
/// The number of seeds run with data loss on one broker at a time.
const DATA_LOSS_SEEDS: u64 = 8;
/// The number of seeds within which each injected fault must be detected.
const MAX_INJECTION_SEEDS: u64 = 40;
/// The number of three-broker seeds that are replayed to check determinism.
const REPLAYED_SEEDS: u64 = 3;

#[test]
fn cluster_invariants_hold_for_all_seeds() {
    let (first, brokers) =
        (env_number("CHRONIK_SIM_FIRST").unwrap_or(0), env_number("CHRONIK_SIM_BROKERS").unwrap_or(3));
    let ranges = |chosen: &[(usize, u64)]| -> Vec<_> {
        chosen.iter().flat_map(|(brokers, seeds)| (first..first + seeds).map(|seed| (*brokers, seed))).collect()
    };
    let all = match env_number("CHRONIK_SIM_SEEDS") {
        Some(seeds) => ranges(&[(brokers as usize, seeds)]),
        None => {
            [&REGRESSION_SEEDS[..], &ranges(&DEFAULT_RUNS.map(|(brokers, seeds)| (brokers, bounded(seeds))))].concat()
        }
    };
    assert_invariants_hold(&all, chronik_sim::quorum::run);
}

/// Acknowledged records survive corruption at the end of one replica's log, even if that broker is both leader and
/// controller and restarts before its failure is detected. Only seeds without partition reassignments are used, because
/// a reassignment could leave the corrupt replica as the only one.
#[test]
fn no_records_lost_when_one_log_tail_is_corrupt() {
    assert_invariants_hold(&seeds(CORRUPTION_SEEDS, REASSIGNMENT_PERIOD), chronik_sim::quorum::run_corruption);
}

/// No records are lost when disks fill up or fail. In RNG seed 8, a node starts while the controller's disk fails. In
/// seed 10, a broker must return to service promptly after its disk was briefly full.
#[test]
fn no_records_lost_when_disks_fill_up_or_fail() {
    assert_invariants_hold(&seeds(BAD_DISK_SEEDS, 1), chronik_sim::quorum::run_bad_disks);
}

#[test]
fn no_records_lost_with_clock_jumps_or_slow_or_unreadable_disks() {
    assert_invariants_hold(&seeds(DEGRADED_SEEDS, 1), chronik_sim::quorum::run_degraded);
}

/// No records are lost when one broker loses data through a wiped disk, a disk that ignores fsync, or a power loss with
/// unflushed records (KIP-966). Only seeds without partition reassignments are used.
///
/// Seed 0 is also a regression test: an offset commit reaches a broker that is still starting, and waits there. The
/// client moves on to another coordinator, so the waiting commit must not take effect later.
#[test]
fn no_records_lost_when_one_broker_loses_data() {
    assert_invariants_hold(&seeds(DATA_LOSS_SEEDS, REASSIGNMENT_PERIOD), chronik_sim::quorum::run_data_loss);
}

/// Returns `count` three-broker runs whose seeds are consecutive multiples of `step`. `CHRONIK_SIM_SEEDS` overrides the
/// count, and `CHRONIK_SIM_FIRST` the first multiple.
fn seeds(count: u64, step: u64) -> Vec<(usize, u64)> {
    let (first, count) =
        (env_number("CHRONIK_SIM_FIRST").unwrap_or(0), env_number("CHRONIK_SIM_SEEDS").unwrap_or(bounded(count)));
    (first..first + count).map(|number| (3, step * number)).collect()
}

/// Simulates each (broker count, seed) pair in parallel and asserts that no invariant is violated.
fn assert_invariants_hold(all: &[(usize, u64)], run: fn(u64, usize) -> SimulationResult) {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let workers: Vec<_> = (0..threads)
        .map(|worker| {
            let assigned: Vec<_> = all.iter().copied().skip(worker).step_by(threads).collect();
            thread::spawn(move || {
                let failures = assigned.into_iter().filter_map(|(brokers, seed)| {
                    let result = run(seed, brokers);
                    let first = result.violations.first()?;
                    Some((format!("seed {seed} with {brokers} brokers: {first}"), result.trace))
                });
                failures.collect::<Vec<_>>()
            })
        })
        .collect();
    let failures = workers.into_iter().flat_map(|w| w.join().expect("a simulation panicked"));
    let (failures, traces): (Vec<_>, Vec<_>) = failures.unzip();
    if let Some(trace) = traces.first() {
        println!("{}", trace.join("\n"));
    }
    assert!(
        failures.is_empty(),
        "{} of {} seeds violated an invariant:\n{}",
        failures.len(),
        all.len(),
        failures.join("\n")
    );
}

/// Checks that the simulation detects each deliberately injected bug. It tries only RNG seeds whose workload reassigns
/// partitions and recreates topics, and stops at the first seed that detects the bug.
///
/// If the environment variable `CHRONIK_INJECTED_FAULT_SEEDS` is set to N, it instead tries N / 100 seeds per bug and
/// prints how many detect it.
#[test]
#[ignore = "slow; run by `cargo xtask test --full`"]
fn each_injected_fault_is_detected() {
    let requested = env_number("CHRONIK_INJECTED_FAULT_SEEDS").map(|runs| (runs / 100).max(1));
    let seeds = requested.unwrap_or(MAX_INJECTION_SEEDS);
    let search = |fault| {
        thread::spawn(move || {
            inject(Some(fault));
            let detects = |seed: &u64| {
                !catch_unwind(|| chronik_sim::quorum::run(*seed, 3)).is_ok_and(|result| result.violations.is_empty())
            };
            let max_detections = if requested.is_some() { usize::MAX } else { 1 };
            (0..seeds)
                .map(|number| REASSIGNMENT_PERIOD * number + 1)
                .filter(detects)
                .take(max_detections)
                .collect::<Vec<_>>()
        })
    };
    for (fault, search) in Fault::ALL.map(|fault| (fault, search(fault))) {
        let detecting_seeds = search.join().expect("the search thread panicked");
        println!(
            "{fault:?}: detected in {} of {seeds} seeds, first in seed {:?}",
            detecting_seeds.len(),
            detecting_seeds.first()
        );
        assert!(!detecting_seeds.is_empty(), "injected fault {fault:?} was not detected");
    }
}

fn traces() -> String {
    replay::traces((0..REPLAYED_SEEDS).map(|seed| (seed, 3)), chronik_sim::quorum::run)
}

#[test]
fn seeds_replay_identically_across_processes() {
    replay::assert_replays("quorums", traces);
}

#[test]
#[ignore = "run by seeds_replay_identically_across_processes"]
fn write_traces_in_child_process() {
    replay::write(&traces());
}
