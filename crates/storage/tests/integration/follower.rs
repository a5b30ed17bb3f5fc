//! Tests for follower appends, truncation and log resets.

use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_protocol::batch::{BatchHeader, Compression};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{
    AppendError, ChangeError, CheckpointedOffsets, LastShutdown, Log, LogOptions, ReadError, SequenceCheck,
};

use crate::common::*;

/// Builds a single-record batch with leader epoch `epoch`.
fn batch_in_epoch(base_offset: i64, epoch: i32) -> Vec<u8> {
    let mut batch = batch(base_offset, Compression::None, &[NOW], 100).to_vec();
    batch[12..16].copy_from_slice(&epoch.to_be_bytes());
    batch
}

/// Encodes one single-record batch for each (offset, leader epoch) pair, as a leader would return them.
fn fetched(batches: &[(i64, i32)]) -> Vec<u8> {
    batches.iter().flat_map(|&(offset, epoch)| batch_in_epoch(offset, epoch)).collect()
}

/// Returns a log with small segments after appending and flushing `batches`.
fn follower(disk: &SimDisk, batches: &[(i64, i32)]) -> Log {
    let (mut log, _) =
        open(disk, &LogOptions { segment_bytes: 700, ..options() }, with_recovery_point(0), LastShutdown::Clean);
    log.append_as_follower(&fetched(batches), NOW).expect("append as follower");
    sync(&mut log);
    log
}

#[test]
fn fetched_batches_are_stored_unmodified() {
    let disk = disk();
    let gaps = [(7, 0), (8, 0), (20, 2), (21, 2), (22, 5), (90, 5), (91, 5), (300, 5), (301, 6), (400, 6)];
    let log = follower(&disk, &gaps);
    assert!(log_names(&disk).len() > 1, "test requires more than one segment");
    assert_eq!(
        (log.log_start_offset(), log.log_end_offset(), log.latest_epoch()),
        (Offset(0), Offset(401), LeaderEpoch(6))
    );
    assert_eq!(read_all(&log).concat(), fetched(&gaps));
    let ends = |log: &Log| [0, 1, 2, 4, 5, 6].map(|epoch| log.end_offset_for_epoch(LeaderEpoch(epoch)));
    assert_eq!(
        ends(&log),
        [
            (LeaderEpoch(0), Offset(20)),
            (LeaderEpoch(0), Offset(20)),
            (LeaderEpoch(2), Offset(22)),
            (LeaderEpoch(2), Offset(22)),
            (LeaderEpoch(5), Offset(301)),
            (LeaderEpoch(6), Offset(401))
        ]
    );
    for (last_shutdown, recovery_point) in [
        (LastShutdown::Clean, 401),
        (LastShutdown::Unclean, 0),
        (LastShutdown::Unclean, 91),
        (LastShutdown::Unclean, 401),
    ] {
        let copy = disk.image(CrashMode::KeepNone, 1);
        let (reopened, recovery) = open(&copy, &options(), with_recovery_point(recovery_point), last_shutdown);
        assert_eq!(
            (recovery.truncated_at, &recovery.corrupt_ranges[..]),
            (None, &[][..]),
            "{last_shutdown:?} {recovery_point}"
        );
        assert_eq!(
            (read_all(&reopened).concat(), ends(&reopened)),
            (fetched(&gaps), ends(&log)),
            "{last_shutdown:?} {recovery_point}"
        );
    }
}

#[test]
fn invalid_fetched_batches_are_rejected_with_specific_errors() {
    let disk = disk();
    let mut log = follower(&disk, &[(3, 4)]);
    let good = fetched(&[(4, 4), (9, 5)]);
    let second = good.len() / 2;
    let change = |at: usize, byte: u8| {
        let mut changed = good.clone();
        changed[second + at] = byte;
        changed
    };
    let mut append_error = |bytes: &[u8]| {
        let error = log.append_as_follower(bytes, NOW).expect_err("append should be rejected");
        assert_eq!(
            (log.log_end_offset(), log.is_failed()),
            (Offset(4), false),
            "a rejected append should not change the log"
        );
        error
    };
    let at = |position| position == second;
    assert!(matches!(append_error(&good[..second + 30]), AppendError::Incomplete { position } if at(position)));
    assert!(matches!(append_error(&good[..good.len() - 1]), AppendError::Incomplete { position } if at(position)));
    assert!(
        matches!(append_error(&change(16, 1)), AppendError::Malformed { position } if at(position)),
        "old magic value"
    );
    assert!(
        matches!(append_error(&change(0, 0x80)), AppendError::Malformed { position } if at(position)),
        "negative base offset"
    );
    assert!(
        matches!(append_error(&change(0, 0x7f)), AppendError::Malformed { position } if at(position)),
        "base offset above the maximum"
    );
    assert!(matches!(append_error(&change(100, 0)), AppendError::Corrupt { position } if at(position)));
    assert!(matches!(
        append_error(&fetched(&[(3, 4)])),
        AppendError::Overlap { base_offset: Offset(3), end: Offset(4) }
    ));
    assert!(matches!(
        append_error(&fetched(&[(5, 4), (5, 4)])),
        AppendError::Overlap { base_offset: Offset(5), end: Offset(6) }
    ));
    assert!(matches!(
        append_error(&fetched(&[(5, 3)])),
        AppendError::StaleLeaderEpoch { epoch: LeaderEpoch(3), latest: LeaderEpoch(4) }
    ));
    assert!(matches!(
        append_error(&fetched(&[(5, 6), (6, 5)])),
        AppendError::StaleLeaderEpoch { epoch: LeaderEpoch(5), latest: LeaderEpoch(6) }
    ));
    log.append_as_follower(&good, NOW).expect("append as follower");
    assert_eq!(read_all(&log).concat(), [fetched(&[(3, 4)]), good].concat());
}

#[test]
fn follower_append_updates_producer_state() {
    let disk = disk();
    let (mut log, _) = open(&disk, &options(), with_recovery_point(0), LastShutdown::Clean);
    log.append_as_follower(&[&idempotent_batch(5, 7, 3, 0, 2)[..], &idempotent_batch(9, 7, 3, 2, 1)].concat(), NOW)
        .expect("append as follower");
    let check_sequence = |sequence| log.producers().check(&header_of(&idempotent_batch(0, 7, 3, sequence, 1)), NOW);
    assert_eq!(check_sequence(2), Ok(SequenceCheck::Duplicate { base_offset: Offset(9), timestamp: NOW }));
    assert_eq!(check_sequence(3), Ok(SequenceCheck::New));
    assert!(check_sequence(5).is_err());
}

/// Indexes store 32-bit offsets relative to the segment's base offset, so a larger gap needs a new segment.
#[test]
fn offset_gap_may_exceed_segment_offset_range() {
    const FAR: i64 = 1 << 33;
    let near = FAR + i64::from(i32::MAX);
    for first in [vec![], vec![(0, 0), (1, 0)]] {
        let disk = disk();
        let (mut log, _) = open(&disk, &options(), with_recovery_point(0), LastShutdown::Clean);
        let all = [first, vec![(FAR, 0), (near, 0), (near + 1, 1), (2 * FAR, 1)]].concat();
        log.append_as_follower(&fetched(&all), NOW).expect("append as follower");
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(0), Offset(2 * FAR + 1)));
        assert_eq!(log_names(&disk)[0], "00000000000000000000.log", "the first segment should keep its base offset");
        for offset in [FAR, near, near + 1, 2 * FAR] {
            let read = log.reader().read(Offset(offset), 1, true, Offset::MAX).expect("read from the log");
            assert_eq!(header_of(&read).base_offset, offset);
        }
        assert_eq!(read_all(&log).concat(), fetched(&all));
        sync(&mut log);
        for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
            let copy = disk.image(CrashMode::KeepNone, 1);
            let (reopened, recovery) = open(&copy, &options(), with_recovery_point(0), last_shutdown);
            assert_eq!((recovery.truncated_at, &recovery.corrupt_ranges[..]), (None, &[][..]));
            assert_eq!((reopened.log_start_offset(), read_all(&reopened).concat()), (Offset(0), fetched(&all)));
        }
    }
}

/// Recovery uses the offset in a producer snapshot's file name to tell a legitimate large offset gap from lost records.
/// This must work even if the snapshot's contents are corrupt.
#[test]
fn corrupt_snapshot_still_validates_large_gap() {
    let disk = disk();
    let all = [(0, 0), (1 << 40, 0), ((1 << 40) + 1, 0)];
    follower(&disk, &all);
    for name in names(&disk).iter().filter(|name| name.ends_with(".snapshot")) {
        disk.corrupt(&dir().join(name), |bytes| bytes[3] ^= 1).expect("modify the file");
    }
    let (log, recovery) = open(&disk, &options(), with_recovery_point(0), LastShutdown::Unclean);
    assert_eq!((recovery.truncated_at, read_all(&log).concat()), (None, fetched(&all)));
}

/// A producer snapshot must be written with a batch that follows a large offset gap. Without it, recovery would mistake
/// the gap for lost records and truncate the batches after it.
#[test]
fn append_after_large_gap_requires_durable_snapshot() {
    let disk = disk();
    let mut log = follower(&disk, &[(0, 0)]);
    let next = fetched(&[(1 << 40, 0)]);
    let mut rejected = 0;
    for after in 0.. {
        disk.inject_fault(FaultRule {
            call: DiskCall::Write,
            path_contains: ".tmp".into(),
            after,
            times: 1,
            failure: Failure::NoSpace,
        });
        let appended = log.append_as_follower(&next, NOW);
        disk.clear_faults();
        match appended {
            Ok(()) => break,
            Err(AppendError::ResourceExhausted(_)) => rejected += 1,
            Err(error) => panic!("{error}"),
        }
        assert!(!log.is_failed());
        let (reopened, recovery) =
            open(&disk.image(CrashMode::Process, 1), &options(), with_recovery_point(0), LastShutdown::Unclean);
        assert_eq!((&recovery.corrupt_ranges[..], read_to_last(&reopened).concat()), (&[][..], fetched(&[(0, 0)])));
    }
    assert!(rejected > 0);
    sync(&mut log);
    let (reopened, _) =
        open(&disk.image(CrashMode::KeepNone, 1), &options(), with_recovery_point(0), LastShutdown::Unclean);
    assert_eq!(read_all(&reopened).concat(), [fetched(&[(0, 0)]), next].concat());
}

/// A follower append that needs a new segment closes the active segment first. If creating the new segment then fails
/// repeatedly because the disk is full, a later retry must still succeed.
#[test]
fn append_after_large_gap_succeeds_after_repeated_enospc() {
    for first in [vec![], vec![(0, 0)]] {
        let disk = disk();
        let mut log = follower(&disk, &first);
        let far = 1 << 40;
        let next = fetched(&[(far, 0)]);
        let path_contains = format!("{far:020}.log");
        disk.inject_fault(FaultRule {
            call: DiskCall::Open,
            path_contains,
            after: 0,
            times: 4,
            failure: Failure::NoSpace,
        });
        for _ in 0..4 {
            let result = log.append_as_follower(&next, NOW);
            assert!(matches!(result, Err(AppendError::ResourceExhausted(_))), "{result:?}");
        }
        log.append_as_follower(&next, NOW).expect("append as follower");
        sync(&mut log);
        for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
            let (reopened, recovery) =
                open(&disk.image(CrashMode::KeepNone, 1), &options(), with_recovery_point(0), last_shutdown);
            assert_eq!((recovery.truncated_at, &recovery.corrupt_ranges[..]), (None, &[][..]));
            assert_eq!(read_all(&reopened).concat(), [fetched(&first), next.clone()].concat());
        }
    }
}

/// After truncating to an offset inside an offset gap, the log must end right after its last batch. Otherwise, recovery
/// would report the offsets in the gap as missing.
#[test]
fn truncation_inside_gap_ends_log_before_gap() {
    for (to, end) in [(8, 8), (9, 9), (10, 9), (49, 9), (50, 9), (51, 51), (52, 51), (70, 51), (71, 51), (72, 72)] {
        let disk = disk();
        let all = [(7, 0), (8, 0), (50, 0), (71, 0), (80, 0)];
        let mut log = follower(&disk, &all);
        assert_eq!(log.end_after_truncation(Offset(to)).expect("find the truncation point"), end);
        log.truncate_to(Offset(to)).expect("truncate the log");
        assert_eq!((log.log_end_offset(), log.synced_offset()), (Offset(end), Offset(end)), "truncating to {to}");
        let mut kept: Vec<_> = all.into_iter().filter(|(offset, _)| *offset < end).collect();
        log.append_as_follower(&fetched(&[(72, 1)]), NOW).expect("append as follower");
        kept.push((72, 1));
        sync(&mut log);
        let (reopened, recovery) =
            open(&disk.image(CrashMode::KeepNone, 1), &options(), with_recovery_point(0), LastShutdown::Unclean);
        assert_eq!((recovery.truncated_at, &recovery.corrupt_ranges[..]), (None, &[][..]));
        assert_eq!(read_all(&reopened).concat(), fetched(&kept));
        assert_eq!(reopened.epochs(), log.epochs());
    }
}

/// Recovers every disk image that a power loss or process kill could leave since recording started, and calls `check`
/// on each log. Returns the number of images.
fn each_crash(disk: &SimDisk, options: &LogOptions, mut check: impl FnMut(usize, &Log)) -> usize {
    let history = disk.history();
    let mut replay = history.replay();
    let mut images = 0;
    loop {
        let crashes = replay.images(replay.boundary() as u64, 24).map(|(_, disk)| disk).collect::<Vec<_>>();
        for disk in crashes.into_iter().chain([replay.image(CrashMode::Process, 0)]) {
            let (log, recovery) = open(&disk, options, with_recovery_point(0), LastShutdown::Unclean);
            assert_eq!(recovery.corrupt_ranges, [], "at boundary {}", replay.boundary());
            check(replay.boundary(), &log);
            let recovered = (log.log_start_offset(), log.log_end_offset(), read_all(&log));
            disk.crash(CrashMode::KeepNone);
            let (reopened, _) = open(&disk, options, with_recovery_point(0), LastShutdown::Unclean);
            let durable = (reopened.log_start_offset(), reopened.log_end_offset(), read_all(&reopened));
            assert!(durable == recovered, "the recovered log should be durable");
            images += 1;
        }
        if replay.step().is_none() {
            return images;
        }
    }
}

fn multi_segment_log(disk: &SimDisk) -> Log {
    let all: Vec<_> = (0..30).map(|n| (10 + 3 * n, n as i32 / 7)).collect();
    let mut log = follower(disk, &all);
    // The last two batches are left unflushed.
    log.append_as_follower(&fetched(&[(110, 6), (111, 7)]), NOW).expect("append as follower");
    log
}

#[test]
fn crash_during_reset_leaves_old_or_new_log() {
    for at in [0, 10, 40, 98, 111, 112, 500] {
        let disk = disk();
        let mut log = multi_segment_log(&disk);
        let old = read_all(&log);
        let synced = old.len() - 2;
        disk.record();
        log.truncate_fully_and_start_at(Offset(at), NOW).expect("reset the log");
        assert_eq!(
            (log.log_start_offset(), log.log_end_offset(), log.synced_offset()),
            (Offset(at), Offset(at), Offset(at))
        );
        assert_eq!((log.latest_epoch(), log.producers().len(), read_all(&log).len()), (LeaderEpoch::UNKNOWN, 0, 0));
        let (done, mut seen) = (disk.boundary(), [false; 2]);
        let images = each_crash(&disk, &options(), |boundary, log| {
            let is_new = (log.log_start_offset(), log.log_end_offset()) == (Offset(at), Offset(at));
            let found = read_all(log);
            let is_old = found.len() >= synced && old.starts_with(&found);
            assert!(
                is_new || (is_old && boundary < done),
                "boundary {boundary} of {done}: found {} batches",
                found.len()
            );
            assert!(!is_new || is_empty_at(log, at), "boundary {boundary}: reset log is not empty");
            seen[usize::from(is_new)] = true;
        });
        assert!(images > 50 && seen == [true; 2], "{images}");
        log.append_as_follower(&fetched(&[(at + 2, 9)]), NOW).expect("append as follower");
        sync(&mut log);
        let (reopened, _) =
            open(&disk.image(CrashMode::KeepNone, 1), &options(), with_recovery_point(0), LastShutdown::Unclean);
        assert_eq!((reopened.log_start_offset(), read_all(&reopened).concat()), (Offset(at), fetched(&[(at + 2, 9)])));
        assert_eq!(reopened.epochs(), log.epochs());
    }
}

fn is_empty_at(log: &Log, at: i64) -> bool {
    log.epochs().entries().is_empty() && log.size_bytes() == 0 && log.synced_offset() == at
}

#[test]
fn crash_during_truncation_keeps_retained_batches() {
    for to in [11, 40, 41, 61, 97, 98, 111] {
        let disk = disk();
        let mut log = multi_segment_log(&disk);
        let old = read_all(&log);
        let synced = old.len() - 2;
        disk.record();
        log.truncate_to(Offset(to)).expect("truncate the log");
        let kept = read_all(&log);
        assert!(old.starts_with(&kept) && kept.len() < old.len());
        assert!(header_of(&old[kept.len()]).last_offset() >= to);
        let done = disk.boundary();
        each_crash(&disk, &options(), |boundary, found| {
            let batches = read_all(found);
            assert!(old.starts_with(&batches) && batches.len() >= kept.len().min(synced));
            assert!(boundary < done || batches.len() == kept.len(), "truncated batches reappeared");
            check_epochs(found, &batches);
        });
        check_epochs(&log, &kept);
    }
}

/// Asserts that the leader epoch cache matches the epochs of `batches`.
fn check_epochs(log: &Log, batches: &[Vec<u8>]) {
    let mut expected: Vec<(LeaderEpoch, Offset)> = Vec::new();
    for BatchHeader { partition_leader_epoch: epoch, base_offset, .. } in batches.iter().map(|batch| header_of(batch)) {
        if expected.last().is_none_or(|(last, _)| *last < epoch) {
            expected.push((epoch, base_offset));
        }
    }
    let entries: Vec<_> = log.epochs().entries().iter().map(|entry| (entry.epoch, entry.start_offset)).collect();
    assert_eq!(entries, expected);
}

/// Recovery needs the latest producer snapshot to tell an offset gap between segments from lost records. Truncation
/// deletes that snapshot, so it must write a new one.
#[test]
fn truncation_after_large_gap_keeps_gap_valid() {
    let disk = disk();
    let far = 1 << 40;
    let all: Vec<_> = (0..4).map(|n| (n, 0)).chain((0..60).map(|n| (far + n, 0))).collect();
    let mut log = follower(&disk, &all);
    log.truncate_to(Offset(far + 3)).expect("truncate the log");
    let (reopened, _) =
        open(&disk.image(CrashMode::KeepNone, 1), &options(), with_recovery_point(0), LastShutdown::Unclean);
    assert_eq!(read_all(&reopened).concat(), fetched(&all[..7]));
}

#[test]
fn truncation_on_full_disk_can_be_retried() {
    type Change = fn(&mut Log) -> Result<(), ChangeError>;
    let changes: [Change; 2] =
        [|log| log.truncate_to(Offset(41)), |log| log.truncate_fully_and_start_at(Offset(41), NOW)];
    for change in changes {
        let mut rejected = 0;
        for (call, path_contains) in
            [(DiskCall::Write, ".tmp"), (DiskCall::Entry, ".tmp"), (DiskCall::Open, ""), (DiskCall::OpenDir, "")]
        {
            for after in 0.. {
                let disk = disk();
                let mut log = multi_segment_log(&disk);
                sync(&mut log);
                let old = read_all(&log);
                let path_contains = path_contains.to_owned();
                disk.inject_fault(FaultRule { call, path_contains, after, times: 1, failure: Failure::NoSpace });
                let changed = change(&mut log);
                if disk.pending_fault_rules() > 0 {
                    changed.expect("operation should succeed when no fault is triggered");
                    break;
                }
                disk.clear_faults();
                match changed {
                    Ok(()) => {}
                    Err(_) if log.is_failed() => {
                        panic!("ENOSPC in {call:?} after {after} calls should not fail the log")
                    }
                    Err(_) => {
                        rejected += 1;
                        assert!(read_all(&log) == old, "a failed attempt should not truncate anything");
                        check_epochs(&log, &old);
                        change(&mut log).expect("retry should succeed once disk space is available");
                    }
                }
                assert_eq!(log.log_end_offset(), 41);
            }
        }
        assert!(rejected > 0);
    }
}

/// A failed truncation leaves a producer snapshot behind. A second truncation must delete it, because it covers records
/// that are removed.
#[test]
fn snapshot_from_failed_truncation_is_removed_by_next() {
    let disk = disk();
    let mut log = multi_segment_log(&disk);
    sync(&mut log);
    let path_contains = "leader-epoch-checkpoint".to_owned();
    disk.inject_fault(FaultRule {
        call: DiskCall::Write,
        path_contains,
        after: 0,
        times: 1,
        failure: Failure::NoSpace,
    });
    log.truncate_to(Offset(61)).expect_err("truncation should fail on a full disk");
    log.truncate_to(Offset(41)).expect("truncate the log");
    let (reopened, recovery) =
        open(&disk.image(CrashMode::KeepNone, 1), &options(), with_recovery_point(0), LastShutdown::Unclean);
    assert_eq!((reopened.log_end_offset(), &recovery.corrupt_ranges[..]), (Offset(41), &[][..]));
}

/// Truncation must remove a leader epoch that has no records. Otherwise, a leader that does not know that epoch would
/// request the same truncation forever.
#[test]
fn truncation_at_log_end_removes_empty_epoch() {
    let disk = disk();
    let mut log = follower(&disk, &[(98, 4), (99, 5)]);
    log.truncate_to(Offset(100)).expect("truncate the log");
    assert_eq!(
        (log.latest_epoch(), read_all(&log).len()),
        (LeaderEpoch(5), 2),
        "an epoch that has records should be kept"
    );
    log.advance_log_start(Offset(100));
    assert_eq!(log.latest_epoch(), 5);
    log.truncate_to(Offset(100)).expect("truncate the log");
    assert_eq!(
        (log.latest_epoch(), log.log_start_offset(), log.log_end_offset()),
        (LeaderEpoch::UNKNOWN, Offset(100), Offset(100))
    );
    log.append_as_follower(&fetched(&[(100, 4)]), NOW).expect("append as follower");
    sync(&mut log);
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(100), recovery_point: Offset(0) };
    let (reopened, _) = open(&disk.image(CrashMode::KeepNone, 1), &options(), checkpointed, LastShutdown::Unclean);
    assert_eq!(
        read_all(&reopened).concat(),
        fetched(&[(100, 4)]),
        "deleted records should not make the new epoch appear out of order"
    );
}

#[test]
fn log_without_files_ends_at_start_offset() {
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(7), recovery_point: Offset(7) };
    let (mut log, _) = open(&disk(), &options(), checkpointed, LastShutdown::Clean);
    assert_eq!(
        [0, 7, 9].map(|offset| log.end_after_truncation(Offset(offset)).expect("find the truncation point")),
        [7, 7, 7]
    );
    assert!(matches!(log.truncate_to(Offset(6)), Err(ChangeError::BelowLogStart { .. })));
    log.truncate_to(Offset(7)).expect("truncate the log");
}

#[test]
fn existing_readers_observe_log_reset() {
    let disk = disk();
    let mut log = multi_segment_log(&disk);
    let reader = log.reader();
    assert!(!reader.read(Offset(40), 1, true, Offset(112)).expect("read from the log").is_empty());
    log.truncate_fully_and_start_at(Offset(200), NOW).expect("reset the log");
    assert!(matches!(
        reader.read(Offset(40), 1, true, Offset(112)),
        Err(ReadError::OutOfRange { log_start_offset: Offset(200), .. })
    ));
    assert!(reader.read(Offset(200), 1, true, Offset::MAX).expect("read from the log").is_empty());
    log.append_as_follower(&fetched(&[(200, 8)]), NOW).expect("append as follower");
    assert_eq!(reader.read(Offset(200), 1, true, Offset::MAX).expect("read from the log"), fetched(&[(200, 8)]));
}

#[test]
fn reset_to_an_offset_that_could_overflow_is_rejected() {
    let disk = disk();
    let mut log = multi_segment_log(&disk);
    let end = log.log_end_offset();
    assert!(matches!(log.truncate_fully_and_start_at(Offset::MAX, NOW), Err(ChangeError::Io(_))));
    assert_eq!((log.is_failed(), log.log_end_offset()), (false, end));
}

/// A flush job created before the log is reset may still run on another thread. It must not write the old log's files.
#[test]
fn stale_ticket_writes_no_files_after_reset() {
    let disk = disk();
    let mut log = multi_segment_log(&disk);
    log.snapshot_producers();
    let ticket = log.sync_ticket().expect("log should have unflushed writes");
    log.truncate_fully_and_start_at(Offset(50), NOW).expect("reset the log");
    ticket.run().expect("run the sync ticket");
    log.complete_sync(&ticket);
    assert_eq!((log.synced_offset(), log.log_end_offset()), (Offset(50), Offset(50)));
    assert!(names(&disk).iter().all(|name| !name.ends_with(".snapshot")), "{:?}", names(&disk));
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: Offset(0) };
    let (reopened, recovery) = open(&disk, &options(), checkpointed, LastShutdown::Unclean);
    assert_eq!((reopened.log_end_offset(), &recovery.corrupt_ranges[..]), (Offset(50), &[][..]));
}
