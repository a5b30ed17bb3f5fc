//! Randomized simulations of standalone brokers.
//!
//! By default, runs a fixed set of seeds with one broker and with three. If `CHRONIK_SIM_SEEDS` is set, runs that many
//! seeds with `CHRONIK_SIM_BROKERS` brokers (default 1). `CHRONIK_SIM_FIRST` sets the first seed (default 0).

use std::ops::Range;
use std::thread;

use crate::replay;
use crate::seeds::{bounded, env_number};

/// The simulations to run by default, as pairs of a broker count and the number of RNG seeds to try. A run with three
/// brokers takes about ten times as long as a run with one.
const DEFAULT_RUNS: [(usize, u64); 2] = [(1, 200), (3, 12)];
/// The runs that are replayed to check determinism, as (broker count, seed count).
const REPLAYED_RUNS: [(usize, u64); 2] = [(1, 5), (3, 1)];

#[test]
fn invariants_hold_for_all_seeds() {
    let (first, brokers) =
        (env_number("CHRONIK_SIM_FIRST").unwrap_or(0), env_number("CHRONIK_SIM_BROKERS").unwrap_or(1));
    let chosen = env_number("CHRONIK_SIM_SEEDS").map(|seeds| vec![(brokers as usize, seeds)]);
    for (brokers, seeds) in chosen.unwrap_or(DEFAULT_RUNS.map(|(brokers, seeds)| (brokers, bounded(seeds))).to_vec()) {
        check(brokers, first..first + seeds);
    }
}

fn check(brokers: usize, seeds: Range<u64>) {
    let threads = thread::available_parallelism().map_or(1, usize::from) as u64;
    let workers: Vec<_> = (0..threads)
        .map(|worker| {
            let seeds = seeds.clone().filter(move |seed| seed % threads == worker);
            thread::spawn(move || {
                let results = seeds.map(|seed| chronik_sim::run(seed, brokers));
                results.map(|o| (o.seed, o.violations, o.acked_batches, o.failed_calls, o.starts)).collect::<Vec<_>>()
            })
        })
        .collect();
    let results: Vec<_> = workers.into_iter().flat_map(|w| w.join().expect("a simulation panicked")).collect();
    let (mut acked, mut failed, mut starts) = (0, 0, 0);
    let mut failures = Vec::new();
    for (seed, violations, a, f, s) in results {
        (acked, failed, starts) = (acked + a, failed + f, starts + s);
        failures.extend(violations.first().map(|v| format!("seed {seed}: {v}")));
    }
    let count = seeds.end - seeds.start;
    if count == 1 && !failures.is_empty() {
        println!("{}", chronik_sim::run(seeds.start, brokers).trace.join("\n"));
    }
    println!(
        "{count} seeds with {brokers} brokers: {acked} batches acknowledged, {failed} requests failed, {starts} \
         broker starts"
    );
    assert!(failures.is_empty(), "{} seeds violated an invariant:\n{}", failures.len(), failures.join("\n"));
    // The simulations are meaningful only if records were acknowledged and the faults caused failed requests and
    // restarts.
    let broker_runs = count * brokers as u64;
    assert!(
        acked > broker_runs * 50 && failed > broker_runs && starts > broker_runs * 2,
        "too little activity for a meaningful test: {acked} batches acknowledged, {failed} requests failed, {starts} \
         broker starts"
    );
}

fn traces() -> String {
    let all = REPLAYED_RUNS.into_iter().flat_map(|(brokers, seeds)| (0..seeds).map(move |seed| (seed, brokers)));
    replay::traces(all, chronik_sim::run)
}

#[test]
fn seeds_replay_identically_across_processes() {
    replay::assert_replays("histories", traces);
}

#[test]
#[ignore = "run by seeds_replay_identically_across_processes"]
fn write_traces_in_child_process() {
    replay::write(&traces());
}
