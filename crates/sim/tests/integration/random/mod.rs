//! Simulations of random clusters under random faults.
//!
//! `cargo xtask sim` runs [`long_run`] and `cargo xtask sim --replay SEED` runs [`replay_one_seed`].

mod coverage;
#[cfg(debug_assertions)]
mod injected_faults;
mod replay;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use chronik_sim::plan::{Plan, Workload};
use chronik_sim::{LogSites, SimulationResult};
use parking_lot::Mutex;

use crate::seeds::{bounded, env_number};

/// The number of seeds that CI runs. They cover about seven simulated hours.
const SEEDS: u64 = 750;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// The sums over the simulated seeds.
#[derive(Default)]
struct Totals {
    seeds: u64,
    transaction_seeds: u64,
    failed_seeds: Vec<u64>,
    simulated_ms: u64,
    acked_batches: u64,
    failed_calls: u64,
    starts: u64,
    log_sites: LogSites,
}

impl Totals {
    fn add(&mut self, seed: u64, result: SimulationResult) {
        if let Some(violation) = result.violations.first() {
            let summary = violation.lines().next().unwrap_or_default();
            println!("seed {seed} failed: {summary}\n  replay it with: cargo xtask sim --replay {seed}");
            self.failed_seeds.push(seed);
        }
        self.seeds += 1;
        self.transaction_seeds += u64::from(Plan::new(seed).workloads.contains(&Workload::Transactions));
        self.simulated_ms += result.simulated_ms;
        self.acked_batches += result.acked_batches;
        self.failed_calls += result.failed_calls;
        self.starts += result.starts;
        result.log_sites.into_keys().for_each(|site| *self.log_sites.entry(site).or_default() += 1);
    }

    fn print(&self, elapsed: Duration, threads: usize) {
        let Totals { seeds, transaction_seeds, acked_batches, failed_calls, starts, .. } = self;
        println!(
            "{seeds} seeds, {} failed, in {} s on {threads} threads: {:.1} simulated hours, {acked_batches} batches \
             acknowledged, {failed_calls} requests failed, {starts} broker starts, \
             {transaction_seeds} seeds with transactions",
            self.failed_seeds.len(),
            elapsed.as_secs(),
            self.simulated_ms as f64 / 3.6e6
        );
    }
}

/// Simulates the seeds on all cores. Prints each failure when it occurs, and the totals every minute and at the end.
fn simulate(seeds: Range<u64>) -> Totals {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let (next, started) = (AtomicU64::new(seeds.start), Instant::now());
    let shared = Mutex::new((Totals::default(), started));
    let work = || {
        for seed in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|seed| *seed < seeds.end)
        {
            let result = chronik_sim::run(&Plan::new(seed));
            let (totals, printed_at) = &mut *shared.lock();
            totals.add(seed, result);
            if printed_at.elapsed() >= PROGRESS_INTERVAL {
                totals.print(started.elapsed(), threads);
                *printed_at = Instant::now();
            }
        }
    };
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    let totals = shared.into_inner().0;
    totals.print(started.elapsed(), threads);
    totals
}

#[test]
fn invariants_hold_for_all_seeds() {
    let count = bounded(SEEDS);
    let totals = simulate(0..count);
    assert_eq!(totals.failed_seeds, [0; 0]);
    // The simulations are meaningful only if records were acknowledged and the faults caused failed requests and
    // restarts.
    assert!(totals.acked_batches > 50 * count && totals.failed_calls > 10 * count && totals.starts > 4 * count);
    coverage::assert_required(&totals.log_sites);
}

/// Simulates `CHRONIK_SIM_SEEDS` seeds, or seeds without end, starting at `CHRONIK_SIM_FIRST`.
#[test]
#[ignore = "run by `cargo xtask sim`"]
fn long_run() {
    let first = env_number("CHRONIK_SIM_FIRST").unwrap_or(0);
    let totals = simulate(first..env_number("CHRONIK_SIM_SEEDS").map_or(u64::MAX, |count| first + count));
    coverage::print(&totals.log_sites);
    assert_eq!(totals.failed_seeds, [0; 0]);
}

/// Prints the trace of the seed `CHRONIK_SIM_FIRST`.
#[test]
#[ignore = "run by `cargo xtask sim --replay SEED`"]
fn replay_one_seed() {
    let result = chronik_sim::run(&Plan::new(env_number("CHRONIK_SIM_FIRST").unwrap_or(0)));
    println!("{}", result.trace.join("\n"));
    assert_eq!(result.violations, [""; 0]);
}
