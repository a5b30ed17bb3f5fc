//! Simulated histories of brokers that share their metadata: some of three and five, or `CHRONIK_SIM_SEEDS` histories of
//! `CHRONIK_SIM_BROKERS` brokers (3) from seed `CHRONIK_SIM_FIRST` (0) on.

mod replay;

use std::panic::catch_unwind;
use std::thread;

use chronik_broker::planted::{Fault, plant};
use chronik_sim::Outcome;
use chronik_sim::quorum::MOVING;

/// Brokers and seeds.
const DEFAULT: [(usize, u64); 2] = [(3, 40), (5, 8)];
/// Brokers and seeds that found something: an offset that a former coordinator committed late; a follower that never learned the last high
/// watermark, since records were deleted while it asked.
const FOUND: [(usize, u64); 2] = [(3, 236), (3, 25)];
/// Seeds in which disks lose what they had.
const ROTTEN: u64 = 12;
/// Seeds in which disks fill up and fail.
const BAD_DISKS: u64 = 12;
/// Seeds in which clocks jump and disks are slow, and those in which single brokers lose what they had.
const STRAINED: u64 = 8;
const LOSSES: u64 = 8;
/// In so many seeds a planted fault has to be found.
const MOST_PLANTED: u64 = 40;
/// Seeds of three brokers that are replayed.
const REPLAYED: u64 = 3;

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

#[test]
fn no_seed_splits_a_brain() {
    let (first, brokers) = (number("CHRONIK_SIM_FIRST").unwrap_or(0), number("CHRONIK_SIM_BROKERS").unwrap_or(3));
    let ranges = |chosen: &[(usize, u64)]| -> Vec<_> {
        chosen.iter().flat_map(|(brokers, seeds)| (first..first + seeds).map(|seed| (*brokers, seed))).collect()
    };
    let all = match number("CHRONIK_SIM_SEEDS") {
        Some(seeds) => ranges(&[(brokers as usize, seeds)]),
        None => [&FOUND[..], &ranges(&DEFAULT)].concat(),
    };
    none_breaks_a_promise(&all, chronik_sim::quorum::run);
}

/// What was acknowledged outlives damage at the end of one log, be it the leader's, who is the controller too and back before anybody
/// misses it. In none of these seeds partitions move: one might be left to the crashed broker alone.
#[test]
fn no_record_goes_with_the_end_of_one_log() {
    none_breaks_a_promise(&seeds(ROTTEN, MOVING), chronik_sim::quorum::run_rot);
}

/// Seed 8 found a node that did not start, since the disk of the controller failed meanwhile; seed 10 one that stayed away for half a minute
/// after its disk was full for a moment.
#[test]
fn no_record_goes_with_a_disk_that_fills_up_or_fails() {
    none_breaks_a_promise(&seeds(BAD_DISKS, 1), chronik_sim::quorum::run_bad_disks);
}

#[test]
fn no_record_goes_with_a_clock_that_jumps_or_a_disk_that_is_slow_or_does_not_read() {
    none_breaks_a_promise(&seeds(STRAINED, 1), chronik_sim::quorum::run_strains);
}

/// By a disk that is emptied or lies, or by a power cut where nothing is synced (KIP-966). Partitions do not move here either. Seed 0 found a
/// commit that waited for a broker to start, and took effect after its client had gone on elsewhere.
#[test]
fn no_record_goes_with_what_one_broker_loses() {
    none_breaks_a_promise(&seeds(LOSSES, MOVING), chronik_sim::quorum::run_losses);
}

/// So many of three brokers unless others are asked for, each `step` after the one before.
fn seeds(count: u64, step: u64) -> Vec<(usize, u64)> {
    let (first, count) = (number("CHRONIK_SIM_FIRST").unwrap_or(0), number("CHRONIK_SIM_SEEDS").unwrap_or(count));
    (first..first + count).map(|number| (3, step * number)).collect()
}

/// Simulates brokers and seeds.
fn none_breaks_a_promise(all: &[(usize, u64)], run: fn(u64, usize) -> Outcome) {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let workers: Vec<_> = (0..threads)
        .map(|worker| {
            let mine: Vec<_> = all.iter().copied().skip(worker).step_by(threads).collect();
            thread::spawn(move || {
                let broken = mine.into_iter().filter_map(|(brokers, seed)| {
                    let outcome = run(seed, brokers);
                    let first = outcome.violations.first()?;
                    Some((format!("seed {seed} of {brokers}: {first}"), outcome.trace))
                });
                broken.collect::<Vec<_>>()
            })
        })
        .collect();
    let broken = workers.into_iter().flat_map(|w| w.join().expect("a simulation panicked"));
    let (broken, traces): (Vec<_>, Vec<_>) = broken.unzip();
    if let Some(trace) = traces.first() {
        println!("{}", trace.join("\n"));
    }
    assert!(broken.is_empty(), "{} of {} seeds broke a promise:\n{}", broken.len(), all.len(), broken.join("\n"));
}

/// Only seeds in which partitions move. A few show what is planted; with `CHRONIK_PLANTED_WORLDS` it is counted in how many of a hundredth
/// of that.
#[test]
fn each_planted_fault_is_found() {
    let asked = number("CHRONIK_PLANTED_WORLDS").map(|worlds| (worlds / 100).max(1));
    let seeds = asked.unwrap_or(MOST_PLANTED);
    let search = |fault| {
        thread::spawn(move || {
            plant(Some(fault));
            let finds = |seed: &u64| {
                !catch_unwind(|| chronik_sim::quorum::run(*seed, 3)).is_ok_and(|outcome| outcome.violations.is_empty())
            };
            let most = if asked.is_some() { usize::MAX } else { 1 };
            (0..seeds).map(|number| MOVING * number + 1).filter(finds).take(most).collect::<Vec<_>>()
        })
    };
    for (fault, search) in Fault::ALL.map(|fault| (fault, search(fault))) {
        let found = search.join().expect("the search goes on");
        println!("{fault:?}: found in {} of {seeds} seeds, first in {:?}", found.len(), found.first());
        assert!(!found.is_empty(), "{fault:?} is not found");
    }
}

fn traces() -> String {
    replay::traces((0..REPLAYED).map(|seed| (seed, 3)), chronik_sim::quorum::run)
}

#[test]
fn a_seed_replays_line_by_line_here_and_in_another_process() {
    replay::assert_replays(traces);
}

#[test]
#[ignore = "run by a_seed_replays_line_by_line_here_and_in_another_process"]
fn the_other_process() {
    replay::write(&traces());
}
