//! Randomized simulation of one partition on three or four brokers. Messages are dropped, delayed and duplicated.
//! Brokers crash, lose unflushed records or whole disks, and are fenced and elected while the partition is reassigned.
//!
//! `HISTORIES` sets the number of runs. A failure prints its seed, which can be rerun by setting `SEED`.

use crate::simulation::{Counts, Fault, Simulation, Violation};

const STEPS: usize = 1_000;
/// The number of runs within which each injected fault must be detected.
const MAX_HISTORIES: u64 = 100_000;

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs one simulation. Returns its event counts, or the first invariant violation.
fn simulate(seed: u64, fault: Option<Fault>) -> Result<Counts, Violation> {
    let mut sim = Simulation::new(seed, fault);
    sim.run(STEPS).map(|()| sim.counts)
}

#[test]
fn acknowledged_or_visible_records_are_never_lost() {
    if let Some(seed) = env_number("SEED") {
        simulate(seed, None).unwrap_or_else(|violation| panic!("{}", violation.description));
        return;
    }
    let histories = env_number("HISTORIES").unwrap_or(5_000);
    let mut counts = Counts::default();
    for seed in 0..histories {
        match simulate(seed, None) {
            Ok(history) => history.into_iter().for_each(|(event, count)| *counts.entry(event).or_default() += count),
            Err(violation) => panic!("SEED={seed}: {}", violation.description),
        }
    }
    println!("{counts:?}");
    // The simulation counts nine kinds of event. Each must occur at least once per 100 runs on average, to prove that
    // the randomized test exercises it.
    let enough = histories / 100;
    assert!(
        counts.len() == 9 && counts.values().all(|&count| count >= enough),
        "some events occurred too rarely: {counts:?}"
    );
}

#[test]
fn unclean_elections_converge_and_report_data_loss() {
    let mut reported_losses = 0;
    for seed in 0..1_000 {
        let counts = simulate(seed, Some(Fault::UncleanElections));
        let counts = counts.unwrap_or_else(|violation| panic!("seed {seed}: {}", violation.description));
        reported_losses += counts.get("data loss reported").unwrap_or(&0);
    }
    assert!(reported_losses > 10, "unclean elections must cause reported data loss");
}

/// Checks that the simulation detects each injected protocol bug. Each bug is one that a widely used broker once had or
/// that a careless change could introduce. Some are detected in only one of thousands of runs.
///
/// With `CHRONIK_INJECTED_FAULT_SEEDS=N`, the test performs 10 × N runs per bug and counts how many of them detect it.
#[test]
fn each_injected_fault_is_detected() {
    let run_override = env_number("CHRONIK_INJECTED_FAULT_SEEDS").map(|runs| 10 * runs);
    let histories = run_override.unwrap_or(MAX_HISTORIES);
    for fault in Fault::INJECTABLE {
        // Every injected bug must cause a safety violation except `IgnoresLocalEpochEnd`. The leader validates every
        // fetch, so that bug makes the follower retry forever instead of losing data.
        let is_unsafe = fault != Fault::IgnoresLocalEpochEnd;
        let detects = |seed: &u64| {
            simulate(*seed, Some(fault)).is_err_and(|violation| violation.is_safety_violation == is_unsafe)
        };
        let limit = if run_override.is_some() { usize::MAX } else { 1 };
        let detections: Vec<_> = (0..histories).filter(detects).take(limit).collect();
        println!(
            "{fault:?}: detected in {} of {histories} runs, first by seed {:?}",
            detections.len(),
            detections.first()
        );
        assert!(!detections.is_empty(), "{fault:?} was not detected");
    }
}
