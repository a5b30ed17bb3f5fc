//! Crash-consistency test that simulates a power loss between every two disk operations.
//!
//! A seeded workload performs leader and follower appends, flushes, segment rolls, retention, compaction, truncation,
//! resets, process kills and clean shutdowns on a simulated disk that records every operation. For each boundary
//! between two operations, the test builds disk images that a power loss could leave, and recovers each one. It checks
//! that:
//!
//! - The recovered log is a prefix of the appended batches and includes all flushed batches.
//! - The leader epochs, producer state and transactions match that prefix.
//! - Repeating recovery, or crashing during recovery, does not change the log.
//! - The log accepts new appends.
//!
//! `CHRONIK_CRASH_IMAGES` sets the number of images to check.

mod check;
mod model;
mod workload;

use std::collections::BTreeSet;

use check::{ObservedLog, Opener, check_contents, check_derived, check_usable};
use chronik_env::block::BlockPool;
use chronik_env::sim_disk::{CrashMode, Replay, SimDisk};
use chronik_protocol::types::LeaderEpoch;
use chronik_storage::LastShutdown;
use model::{Expected, Fact, end_of};

use crate::common::has_resumed;

/// The maximum number of post-crash disk images to check for each point between two disk operations.
const IMAGES_PER_BOUNDARY: usize = 24;
/// One in this many post-crash disk images is also tested with a second crash during its recovery.
const CRASH_RECOVERY_EVERY: usize = 16;
/// The test simulates a second crash between every two disk operations of a log recovery. This is the maximum number of
/// possible disk states that it checks for each such crash.
const IMAGES_PER_RECOVERY_BOUNDARY: usize = 3;
/// A leader epoch higher than any that the workload uses.
const LATER_EPOCH: LeaderEpoch = LeaderEpoch(1000);

/// Returns the minimum number of post-crash disk images to check. Debug builds check fewer, because they are about ten
/// times slower.
fn target_images() -> usize {
    let default = if cfg!(debug_assertions) { 5_000 } else { 50_000 };
    match std::env::var("CHRONIK_CRASH_IMAGES") {
        Ok(text) => text.parse().expect("CHRONIK_CRASH_IMAGES must be a number"),
        Err(_) => default,
    }
}

#[derive(Debug, Default)]
struct Counts {
    runs: u64,
    boundaries: usize,
    /// The number of power losses tested during the workload.
    images: usize,
    /// The number of those whose recovery used a resume point.
    resumed: usize,
    /// The number of process kills tested during the workload.
    kills: usize,
    /// The number of power losses tested during recovery.
    in_recovery: usize,
}

/// A guard that prints the current seed, crash point and disk image number if a check panics.
struct FailureContext {
    seed: u64,
    boundary: usize,
    mode: CrashMode,
    image: usize,
}

impl Drop for FailureContext {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("at seed {}, boundary {}, {:?}, image {}", self.seed, self.boundary, self.mode, self.image);
        }
    }
}

#[test]
fn log_recovers_from_every_power_loss() {
    let target = target_images();
    let mut counts = Counts::default();
    while counts.images < target {
        check_run(counts.runs, &mut counts);
        counts.runs += 1;
    }
    println!("{counts:?}");
    assert!(counts.images >= target);
    assert!(counts.kills > 0 && counts.in_recovery > 0 && counts.resumed > 0, "{counts:?}");
}

#[test]
fn workload_is_deterministic() {
    let mut calls = BTreeSet::new();
    for seed in 0..20 {
        let (first, second) = (workload::run(seed), workload::run(seed));
        assert!(first.history.ops() == second.history.ops(), "seed {seed}");
        calls.extend(first.calls);
    }
    assert_eq!(calls.len(), 18, "workload should exercise every operation: {calls:?}");
}

fn check_run(seed: u64, counts: &mut Counts) {
    let run = workload::run(seed);
    let opener = Opener { options: workload::options(seed), now_ms: run.now_ms, pool: BlockPool::default() };
    let mut expected = Expected::default();
    let mut replay = run.history.replay();
    loop {
        let facts = run.facts.get(&replay.boundary()).map_or(&[][..], Vec::as_slice);
        // `facts` are the workload's expectations about the log's contents. Those after the last idle marker belong to
        // the next `Log` call, which has not touched the disk yet. They are applied only after this crash point is
        // checked.
        let (now, ahead) =
            facts.split_at(facts.iter().rposition(Fact::is_idle).map_or(facts.len(), |last_idle| last_idle + 1));
        now.iter().for_each(|fact| expected.apply(fact));
        check_boundary(seed, &replay, &opener, &expected, counts);
        check_kill(seed, &replay, &opener, &expected, counts);
        counts.boundaries += 1;
        ahead.iter().for_each(|fact| expected.apply(fact));
        if replay.step().is_none() {
            return;
        }
        expected.on_disk_op();
    }
}

/// Checks the disk images that a power loss could leave after the disk operations replayed so far.
fn check_boundary(seed: u64, replay: &Replay<'_>, opener: &Opener, expected: &Expected, counts: &mut Counts) {
    let image_seed = seed << 20 | replay.boundary() as u64;
    for (image, (mode, disk)) in replay.images(image_seed, IMAGES_PER_BOUNDARY).enumerate() {
        let _context = FailureContext { seed, boundary: replay.boundary(), mode, image };
        disk.record();
        if expected.closed {
            check_clean_start(&disk, opener, expected);
        }
        let (log, observed, report) = opener.open_with_report(&disk, LastShutdown::Unclean);
        counts.resumed += usize::from(has_resumed(&disk, &workload::log_dir(), &report));
        let version = check_contents(&observed, expected);
        check_derived(&log, version, opener.now_ms);
        drop(log);
        let recovery = disk.history();
        let (log, recovered_again) = opener.open(&disk, LastShutdown::Unclean);
        assert_eq!(recovered_again, observed, "repeated recovery should not change the log");
        check_derived(&log, version, opener.now_ms);
        if counts.images.is_multiple_of(CRASH_RECOVERY_EVERY) {
            check_crashes_in_recovery(&recovery.replay(), opener, &observed, counts);
        }
        check_usable(opener, &disk, log, &observed, LATER_EPOCH);
        counts.images += 1;
    }
}

/// Checks that a cleanly closed log is complete when opened without recovery.
fn check_clean_start(disk: &SimDisk, opener: &Opener, expected: &Expected) {
    let copy = disk.image(CrashMode::KeepNone, 0);
    let (log, observed) = opener.open(&copy, LastShutdown::Clean);
    let version = check_contents(&observed, expected);
    assert_eq!(end_of(version), end_of(&expected.current), "a cleanly closed log should be complete");
    check_derived(&log, version, opener.now_ms);
}

/// Checks that a crash at any point during recovery leads to the same recovered log.
fn check_crashes_in_recovery(replay: &Replay<'_>, opener: &Opener, observed: &ObservedLog, counts: &mut Counts) {
    let mut replay = replay.clone();
    loop {
        for (_, disk) in replay.images(replay.boundary() as u64, IMAGES_PER_RECOVERY_BOUNDARY) {
            let (_, recovered_again) = opener.open(&disk, LastShutdown::Unclean);
            assert_eq!(
                &recovered_again,
                observed,
                "a crash at boundary {} during recovery changed the log",
                replay.boundary()
            );
            counts.in_recovery += 1;
        }
        if replay.step().is_none() {
            return;
        }
    }
}

/// Simulates a process kill after the disk operations replayed so far, recovers the log, and checks that the recovered
/// state survives a power loss.
fn check_kill(seed: u64, replay: &Replay<'_>, opener: &Opener, expected: &Expected, counts: &mut Counts) {
    if expected.sync_failed {
        return;
    }
    let _context = FailureContext { seed, boundary: replay.boundary(), mode: CrashMode::Process, image: 0 };
    let disk = replay.image(CrashMode::Process, 0);
    workload::sync_checkpoints(&disk);
    let (log, observed) = opener.open(&disk, LastShutdown::Unclean);
    let version = check_contents(&observed, expected);
    check_derived(&log, version, opener.now_ms);
    if expected.idle {
        assert_eq!(end_of(version), end_of(&expected.current), "a process kill should not lose completed writes");
    }
    disk.crash(CrashMode::KeepNone);
    let (log, after) = opener.open(&disk, LastShutdown::Unclean);
    assert_eq!(after, observed, "the recovered log was not durable");
    check_usable(opener, &disk, log, &observed, LATER_EPOCH);
    counts.kills += 1;
}
