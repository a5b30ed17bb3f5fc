//! Checks the Raft engine's invariants in a deterministic simulation of crashes, network faults and membership changes,
//! with one run per seed.

mod cluster;

use std::panic::catch_unwind;

use chronik_raft::fault_injection::{Fault, inject};
use cluster::{ELECTION_TICKS, Simulation};

/// The default seeds. Set `CHRONIK_RAFT_SEEDS` to a range such as `0..100000` to override them.
const DEFAULT_SEEDS: std::ops::Range<u64> = 0..2_000;

fn seeds() -> std::ops::Range<u64> {
    let env_value = std::env::var("CHRONIK_RAFT_SEEDS").ok();
    let range = env_value.as_deref().and_then(|text| text.split_once(".."));
    range.map_or(DEFAULT_SEEDS, |(from, to)| {
        from.parse().expect("invalid first seed")..to.parse().expect("invalid end seed")
    })
}

#[test]
fn committed_entries_are_identical_and_never_lost() {
    let (mut committed, mut elections, mut changes, mut snapshots) = (0, 0, 0, 0);
    for seed in seeds() {
        let mut sim = Simulation::new(seed);
        let result = sim.run();
        assert!(result.is_ok(), "seed {seed}: {}\n{}", result.expect_err("the run failed"), sim.trace_tail());
        committed += sim.committed();
        elections += sim.elections();
        changes += sim.changes();
        snapshots += sim.snapshots();
    }
    println!(
        "{committed} entries committed, {elections} leaders elected, {changes} membership changes, {snapshots} \
         snapshots installed"
    );
    // The simulation can only find bugs if each kind of event that is counted here occurs often enough across the
    // seeds.
    let seeds = seeds().count();
    assert!(committed > 50 * seeds && elections > seeds && changes > seeds / 2 && snapshots > seeds / 10);
}

#[test]
fn members_that_lose_entries_are_replaced_and_no_committed_entry_is_lost() {
    let mut losses = 0;
    for seed in seeds().step_by(5) {
        let mut sim = Simulation::new(seed);
        let result = sim.run_with_lost_entries(if seed % 2 == 0 { 3 } else { 5 });
        losses += result.unwrap_or_else(|error| panic!("seed {seed}: {error}\n{}", sim.trace_tail()));
    }
    assert!(losses > seeds().count() / 20, "only {losses} members lost entries");
}

/// A new Raft leader must count the time for which the previous leader was already silent before the election. The new
/// controller can then fence that broker without waiting for another full timeout.
#[test]
fn new_leader_counts_silence_of_previous_leader() {
    for seed in 0..20 {
        let silent_ticks =
            Simulation::new(seed).previous_leader_silent_ticks().expect("the simulation violates no invariant");
        assert!(silent_ticks >= ELECTION_TICKS as u64, "seed {seed}: {silent_ticks}");
    }
}

#[test]
fn same_seed_produces_same_trace() {
    let trace = |seed| {
        let mut sim = Simulation::new(seed);
        let result = sim.run();
        (result, sim.trace().to_vec())
    };
    for seed in 0..5 {
        assert_eq!(trace(seed), trace(seed));
    }
}

/// The number of seeds within which each injected fault must be detected.
const FAULT_INJECTION_SEEDS: u64 = 400;

/// For each Raft bug that can be injected, the simulation must detect it with at least one seed. If
/// `CHRONIK_INJECTED_FAULT_SEEDS` is set, the test runs that many seeds and counts how many of them detect each bug.
#[test]
fn each_injected_fault_is_detected() {
    let seed_override = std::env::var("CHRONIK_INJECTED_FAULT_SEEDS")
        .ok()
        .map(|seeds| seeds.parse::<u64>().expect("the seed count must be a number"));
    let seeds = seed_override.unwrap_or(FAULT_INJECTION_SEEDS);
    let panic_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let detections = Fault::ALL.map(|fault| {
        inject(Some(fault));
        // A panic in the Raft engine also counts as detecting the injected bug.
        let fails = |seed: &u64| !catch_unwind(|| Simulation::new(*seed).run()).is_ok_and(|result| result.is_ok());
        let detections: Vec<_> =
            (0..seeds).filter(fails).take(if seed_override.is_some() { usize::MAX } else { 1 }).collect();
        (fault, detections)
    });
    inject(None);
    std::panic::set_hook(panic_hook);
    for (fault, detections) in &detections {
        println!(
            "{fault:?}: detected by {} of {seeds} seeds, first by seed {:?}",
            detections.len(),
            detections.first()
        );
    }
    assert!(detections.iter().all(|(_, detections)| !detections.is_empty()), "{detections:?}");
}
