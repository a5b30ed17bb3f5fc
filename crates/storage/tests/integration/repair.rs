//! Tests that corruption is detected on read and repaired with batches from another replica.

use std::path::PathBuf;

use chronik_env::fs::{Disk, OpenMode};
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, PAGE, SimDisk};
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{CORRUPT_RANGES_FILE, CorruptRange, LastShutdown, Log, LogOptions, ReadError};

use crate::common::*;

fn file(name: &str) -> PathBuf {
    dir().join(name)
}

fn flip(disk: &SimDisk, name: &str, position: u64) {
    disk.corrupt(&file(name), |bytes| bytes[position as usize] ^= 4).expect("modify the file");
}

fn copy(disk: &SimDisk) -> SimDisk {
    disk.image(CrashMode::Process, 1)
}

/// Reads the log sequentially, as a follower would, and returns the first corrupt range if a read fails.
fn first_corrupt_range(log: &Log) -> Option<CorruptRange> {
    let (reader, mut next) = (log.reader(), log.log_start_offset());
    while next < log.log_end_offset() {
        match reader.read(next, 1500, true, Offset::MAX) {
            Ok(read) => next = header_of(split(&read).last().expect("read should return a batch")).next_offset(),
            Err(ReadError::Corrupt { .. }) => return log.corrupt_ranges().first().copied(),
            Err(e) => panic!("{e}"),
        }
    }
    None
}

/// Writes and closes a log with several segments. Returns its disk and batches.
fn write_log() -> (SimDisk, Vec<Vec<u8>>) {
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 60, 100);
    let batches = read_all(&log);
    log.close().expect("close the log");
    (disk, batches)
}

#[test]
fn flipped_bit_is_never_served_and_is_repaired() {
    let (pristine, batches) = write_log();
    let size = batches[0].len() as u64;
    // A bit is flipped in the batch length, CRC, attributes or record data, in both a closed segment and the active
    // segment.
    for (name, first) in [("00000000000000000000.log", 0), ("00000000000000000048.log", 48)] {
        for byte in [10, 17, 22, 100] {
            let disk = copy(&pristine);
            let name = if first == 0 { name.to_owned() } else { last_segment(&disk) };
            let first = if first == 0 {
                0
            } else {
                name[..20].parse::<usize>().expect("parse the base offset from the file name")
            };
            flip(&disk, &name, 3 * size + byte);
            let (mut log, _) = open(&disk, &options(), with_recovery_point(60), LastShutdown::Clean);
            let range = first_corrupt_range(&log).expect("corruption should be detected");
            assert_eq!(
                (range.from_offset, range.to_offset),
                (Offset(first as i64 + 3), Offset(first as i64 + 4)),
                "{name} {byte}"
            );
            assert!(
                !log.repair(&range, &batches[first + 4], NOW).expect("repair should not return an error"),
                "a batch with different offsets should be rejected"
            );
            let mut corrupt_batch = batches[first + 3].clone();
            corrupt_batch[90] ^= 1;
            assert!(
                !log.repair(&range, &corrupt_batch, NOW).expect("repair should not return an error"),
                "a corrupt batch should be rejected"
            );
            assert!(log.repair(&range, &batches[first + 3], NOW).expect("repair should not return an error"));
            assert_eq!(read_all(&log), batches);
            append_some(&mut log, 1, 100);
            log.close().expect("close the log");
            let (log, recovery) = open(&disk, &options(), with_recovery_point(60), LastShutdown::Unclean);
            assert_eq!(recovery.corrupt_ranges, []);
            assert_eq!(read_all(&log)[..60], batches);
        }
    }
}

fn last_segment(disk: &SimDisk) -> String {
    let logs = disk.names(&dir()).expect("list the directory").into_iter().filter(|name| name.ends_with(".log"));
    logs.max().expect("log should have a segment")
}

#[test]
fn incremental_repair_restores_records_and_producer_state() {
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 3, 100);
    // Each of these two batches is the only batch of its producer.
    append_bytes(&mut log, &idempotent_batch(3, 7, 0, 0, 1));
    append_bytes(&mut log, &idempotent_batch(4, 8, 0, 0, 1));
    append_some(&mut log, 3, 100);
    let batches = read_all(&log);
    sync(&mut log);
    drop(log);
    for batch in [3, 4] {
        let at: u64 = batches[..batch].iter().map(|batch| batch.len() as u64).sum();
        flip(&disk, "00000000000000000000.log", at + 30);
    }
    // An empty list of corrupt ranges (`damaged-ranges`) is an invalid file, which forces recovery to verify the whole
    // log.
    disk.open(&file(CORRUPT_RANGES_FILE), OpenMode::CreateNew).expect("open the file");
    let (mut log, recovery) = open(&disk, &options(), with_recovery_point(8), LastShutdown::Unclean);
    assert_eq!(recovery.corrupt_ranges.len(), 1, "{recovery:?}");
    let range = recovery.corrupt_ranges[0];
    assert_eq!((range.from_offset, range.to_offset), (Offset(3), Offset(5)));
    assert_eq!(log.producers().len(), 0);

    assert!(log.repair(&range, &batches[3], NOW).expect("repair should not return an error"));
    let rest = log.corrupt_ranges()[0];
    assert_eq!((rest.from_offset, rest.to_offset), (Offset(4), Offset(5)));
    assert!(
        !log.repair(&range, &batches[3], NOW).expect("repair should not return an error"),
        "a range that was already repaired should be rejected"
    );
    assert!(log.repair(&rest, &batches[4], NOW).expect("repair should not return an error"));
    assert_eq!(read_all(&log), batches);
    assert_eq!(log.producers().len(), 2);
    assert!(!disk.exists(&file(CORRUPT_RANGES_FILE)).expect("check whether the path exists"));
}

#[test]
fn corrupt_range_recognizes_only_the_batches_that_it_held() {
    let (disk, batches) = write_log();
    let size = batches[0].len();
    for offset in [3, 4] {
        flip(&disk, "00000000000000000000.log", (offset * size + 100) as u64);
    }
    // An invalid list of corrupt ranges forces recovery to verify the whole log.
    disk.open(&file(CORRUPT_RANGES_FILE), OpenMode::CreateNew).expect("open the file");
    let (log, recovery) = open(&disk, &options(), with_recovery_point(60), LastShutdown::Unclean);
    let range = recovery.corrupt_ranges[0];
    assert_eq!((range.from_offset, range.to_offset), (Offset(3), Offset(5)));

    assert_eq!(log.recognized_bytes(&range, &batches[3]), size);
    assert_eq!(log.recognized_bytes(&range, &batches[3..6].concat()), 2 * size);
    // A replica that has compacted differently has another batch there, or other records in the same batch.
    assert_eq!(log.recognized_bytes(&range, &batches[4]), 0);
    assert_eq!(log.recognized_bytes(&range, &batch(3, Compression::None, &[NOW], 10)), 0);
}

#[test]
fn zero_copy_requires_crc_check_after_restart() {
    let disk = disk();
    let options = chronik_storage::LogOptions { segment_bytes: 1 << 20, ..options() };
    let (mut log, _) = open(&disk, &options, Default::default(), LastShutdown::Clean);
    for base in 0..20 {
        append_bytes(&mut log, &batch(base, Compression::None, &[NOW], 10_000));
    }
    assert!(log.reader().slice(Offset(0), 100_000, Offset::MAX).is_some());
    log.close().expect("close the log");

    flip(&disk, "00000000000000000000.log", 5_000);
    let (mut log, _) = open(&disk, &options, with_recovery_point(20), LastShutdown::Clean);
    (20..40).for_each(|base| append_bytes(&mut log, &batch(base, Compression::None, &[NOW], 10_000)));
    assert!(
        log.reader().slice(Offset(20), 100_000, Offset::MAX).is_some(),
        "batches written by this process should need no CRC check"
    );
    assert!(log.reader().slice(Offset(0), 100_000, Offset::MAX).is_none());
    assert!(matches!(log.reader().read(Offset(0), 100_000, true, Offset::MAX), Err(ReadError::Corrupt { .. })));
    flip(&disk, "00000000000000000000.log", 5_000);
    let (log, _) = open(&disk, &options, with_recovery_point(20), LastShutdown::Unclean);
    assert!(!log.reader().read(Offset(0), 200_000, true, Offset::MAX).expect("read from the log").is_empty());
    assert!(log.reader().slice(Offset(0), 100_000, Offset::MAX).is_some());
}

#[test]
fn lost_segment_files_are_detected() {
    let (pristine, batches) = write_log();
    let mut logs: Vec<_> = pristine.names(&dir()).expect("list the directory");
    logs.retain(|name| name.ends_with(".log"));
    logs.sort();
    let offset = |at: usize| logs[at][..20].parse::<i64>().expect("parse the base offset from the file name");
    assert!(logs.len() >= 3, "{logs:?}");

    let lose = |at: usize| {
        let disk = copy(&pristine);
        disk.remove_file(&file(&logs[at])).expect("delete the file");
        open(&disk, &options(), with_recovery_point(60), LastShutdown::Clean)
    };
    let (log, recovery) = lose(1);
    let [lost] = recovery.corrupt_ranges[..] else { panic!("{recovery:?}") };
    assert_eq!((lost.from_offset, lost.to_offset), (Offset(offset(1)), Offset(offset(2))));
    assert!(matches!(log.reader().read(Offset(offset(1)), 1500, true, Offset::MAX), Err(ReadError::Corrupt { .. })));
    let (log, recovery) = lose(0);
    assert!(recovery.lost_start);
    assert_eq!(log.log_start_offset(), offset(1));
    let (_, recovery) = lose(logs.len() - 1);
    assert_eq!(recovery.corrupt_ranges.last().map(|range| range.to_offset), Some(Offset(batches.len() as i64)));
}

/// Writes and closes a log with at least six segments, whose leader epoch changes within the third. Returns its disk,
/// batches and segment file names.
fn write_long_log() -> (SimDisk, Vec<Vec<u8>>, Vec<String>) {
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 55, 100);
    for epoch in [3, 4] {
        let bytes = batch(log.log_end_offset(), Compression::None, &[NOW], 100);
        let header = BatchHeader { partition_leader_epoch: LeaderEpoch(epoch), ..header_of(&bytes) };
        log.append(&header, &bytes[HEADER_LEN..], NOW).expect("append a batch");
    }
    append_some(&mut log, 83, 100);
    let batches = read_all(&log);
    log.close().expect("close the log");
    let mut names = log_names(&disk);
    names.sort();
    assert!(names.len() >= 6, "{names:?}");
    (disk, batches, names)
}

fn delete_files(disk: &SimDisk, lost: &[String]) {
    lost.iter().for_each(|name| disk.remove_file(&file(name)).expect("delete the file"));
    disk.sync_dir(&dir()).expect("flush the directory");
}

/// Repairs up to `max_batches` batches of the first corrupt range. Returns `false` if no range is left.
fn repair_next(log: &mut Log, batches: &[Vec<u8>], max_batches: i64) -> bool {
    let Some(missing) = log.corrupt_ranges().first().copied() else { return false };
    let to = missing.to_offset.min(missing.from_offset + max_batches);
    let replacement = batches[missing.from_offset.0 as usize..to.0 as usize].concat();
    assert!(log.repair(&missing, &replacement, NOW).expect("repair should not return an error"), "{missing:?}");
    true
}

#[test]
fn lost_middle_segments_are_restored_byte_for_byte() {
    let (pristine, batches, names) = write_long_log();
    let end = batches.len() as i64;
    for lost in [&names[1..2], &names[2..3], &names[1..4]] {
        // An unclean shutdown with a recovery point of 0 makes recovery scan the whole log.
        for (checkpointed, last_shutdown) in [
            (with_recovery_point(end), LastShutdown::Clean),
            (with_recovery_point(end), LastShutdown::Unclean),
            (with_recovery_point(0), LastShutdown::Unclean),
        ] {
            let disk = copy(&pristine);
            delete_files(&disk, lost);
            let (mut log, recovery) = open(&disk, &options(), checkpointed, last_shutdown);
            assert_eq!((recovery.new_corrupt_ranges, recovery.truncated_at), (lost.len(), None));
            assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(0), Offset(end)));
            for offset in 0..end {
                let is_lost = recovery
                    .corrupt_ranges
                    .iter()
                    .any(|range| (range.from_offset..range.to_offset).contains(&Offset(offset)));
                match log.reader().read(Offset(offset), 1, true, Offset::MAX) {
                    Ok(read) => assert!(!is_lost && read == batches[offset as usize], "{offset}"),
                    Err(ReadError::Corrupt { .. }) => assert!(is_lost, "{offset}"),
                    Err(e) => panic!("{offset}: {e}"),
                }
            }
            // The process is killed partway through the repair.
            (0..5).for_each(|_| assert!(repair_next(&mut log, &batches, 3)));
            let left = log.corrupt_ranges();
            drop(log);
            let (mut log, recovery) = open(&disk, &options(), checkpointed, last_shutdown);
            assert_eq!((&recovery.corrupt_ranges, recovery.new_corrupt_ranges), (&*left, 0));
            while repair_next(&mut log, &batches, 4) {}
            assert_eq!(read_all(&log), batches);
            log.close().expect("close the log");
            let (log, recovery) = open(&disk, &options(), checkpointed, last_shutdown);
            assert_eq!(recovery.corrupt_ranges, []);
            assert_eq!(read_all(&log), batches);
            for offset in 0..end {
                assert_eq!(
                    log.reader().read(Offset(offset), 1, true, Offset::MAX).expect("read from the log"),
                    batches[offset as usize]
                );
            }
            for name in self::names(&pristine).iter().filter(|name| name.ends_with("log") || name.ends_with("index")) {
                assert!(contents(&disk, name) == contents(&pristine, name), "{name}");
            }
        }
    }
}

#[test]
fn lost_last_segment_is_restored_after_new_appends() {
    let (disk, mut batches, names) = write_long_log();
    delete_files(&disk, &names[names.len() - 1..]);
    let (mut log, recovery) = open(&disk, &options(), with_recovery_point(batches.len() as i64), LastShutdown::Clean);
    assert_eq!(recovery.new_corrupt_ranges, 1);
    append_some(&mut log, 30, 100);
    batches.extend(read_range(&log, batches.len() as i64, log.log_end_offset()));
    while repair_next(&mut log, &batches, 4) {}
    assert_eq!(read_all(&log), batches);
    log.close().expect("close the log");
    let (log, recovery) = open(&disk, &options(), with_recovery_point(batches.len() as i64), LastShutdown::Unclean);
    assert_eq!(recovery.corrupt_ranges, []);
    assert_eq!(read_all(&log), batches);
}

#[test]
fn power_loss_during_segment_restore_loses_no_records() {
    let (disk, batches, names) = write_long_log();
    delete_files(&disk, &names[1..3]);
    disk.record();
    let checkpointed = with_recovery_point(batches.len() as i64);
    let (mut log, _) = open(&disk, &options(), checkpointed, LastShutdown::Clean);
    while repair_next(&mut log, &batches, 12) {}
    log.close().expect("close the log");
    let history = disk.history();
    let mut replay = history.replay();
    loop {
        let crashes = replay.images(replay.boundary() as u64, 4).collect::<Vec<_>>();
        for (mode, disk) in crashes.into_iter().chain([(CrashMode::Process, replay.image(CrashMode::Process, 0))]) {
            let (mut log, recovery) = open(&disk, &options(), checkpointed, LastShutdown::Unclean);
            assert_eq!((recovery.truncated_at, recovery.lost_start), (None, false), "{mode:?} {}", replay.boundary());
            while repair_next(&mut log, &batches, 50) {}
            assert!(read_all(&log) == batches, "{mode:?} {}", replay.boundary());
        }
        if replay.step().is_none() {
            break;
        }
    }
}

#[test]
fn stray_index_file_hides_no_records() {
    let (disk, batches, names) = write_long_log();
    let inside = names[2][..20].parse::<i64>().expect("parse the base offset from the file name") + 5;
    disk.open(&file(&format!("{inside:020}.index")), OpenMode::CreateNew).expect("open the file");
    let (log, recovery) = open(&disk, &options(), with_recovery_point(batches.len() as i64), LastShutdown::Clean);
    assert_eq!(recovery.corrupt_ranges, []);
    assert_eq!(read_all(&log), batches);
    assert_eq!(log_names(&disk).len(), names.len());
}

/// Batches with offset gaps must not replace a lost segment. The replica that supplies them may have compacted away a
/// tombstone for a key that is still in this log.
#[test]
fn batches_with_gaps_cannot_restore_lost_segment() {
    let (disk, batches, names) = write_long_log();
    delete_files(&disk, &names[1..2]);
    let (mut log, _) = open(&disk, &options(), with_recovery_point(batches.len() as i64), LastShutdown::Clean);
    let missing = log.corrupt_ranges()[0];
    let first = missing.from_offset.0 as usize;
    for replacement in [&batches[first + 1..first + 2], &[batches[first].clone(), batches[first + 2].clone()]] {
        assert!(!log.repair(&missing, &replacement.concat(), NOW).expect("repair should not return an error"));
    }
    let overrunning = &batches[first..=missing.to_offset.0 as usize];
    assert!(
        !log.repair(&missing, &overrunning.concat(), NOW).expect("repair should not return an error"),
        "a batch that belongs to the next segment should be rejected"
    );
    assert_eq!(*log.corrupt_ranges(), [missing]);
    // Records below the log start offset do not need to be restored.
    log.advance_log_start(missing.from_offset + 5);
    assert!(
        log.repair(&missing, &batches[first + 5..missing.to_offset.0 as usize].concat(), NOW)
            .expect("repair should not return an error")
    );
    assert_eq!(read_all(&log), batches[first + 5..]);
}

/// Repair must not copy a batch of another leader epoch. Until it truncates, a former leader may have different records
/// than the new leader at the same offsets.
#[test]
fn repair_rejects_batch_from_different_leader_epoch() {
    let batch_in_epoch = |epoch| {
        let header =
            BatchHeader { partition_leader_epoch: epoch, ..header_of(&batch(5, Compression::None, &[NOW], 100)) };
        [&header.to_bytes()[..], &batch(5, Compression::None, &[NOW], 100)[HEADER_LEN..]].concat()
    };
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 5, 100);
    append_bytes(&mut log, &batch_in_epoch(LeaderEpoch(1)));
    append_some(&mut log, 3, 100);
    sync(&mut log);
    let (original, epochs) = (read_all(&log)[5].clone(), log.end_offset_for_epoch(LeaderEpoch(1)));
    flip(&disk, "00000000000000000000.log", 5 * original.len() as u64 + 100);
    let range = first_corrupt_range(&log).expect("corruption should be detected");
    assert_eq!((range.from_offset, range.to_offset), (Offset(5), Offset(6)));
    for epoch in [-1, 0, 2] {
        assert!(
            !log.repair(&range, &batch_in_epoch(LeaderEpoch(epoch)), NOW).expect("repair should not return an error"),
            "epoch {epoch}"
        );
    }
    assert_eq!(*log.corrupt_ranges(), [range]);
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(1)), epochs);
    assert!(log.repair(&range, &original, NOW).expect("repair should not return an error"));
    assert_eq!(read_all(&log)[5], original);
}

#[test]
fn enospc_from_fsync_during_repair_fails_log() {
    let (disk, batches) = write_log();
    flip(&disk, "00000000000000000000.log", 100);
    let (mut log, _) = open(&disk, &options(), with_recovery_point(60), LastShutdown::Clean);
    let range = first_corrupt_range(&log).expect("corruption should be detected");
    let path_contains = String::new();
    disk.inject_fault(FaultRule {
        call: DiskCall::SyncData,
        path_contains,
        after: 0,
        times: 1,
        failure: Failure::NoSpace,
    });
    assert!(log.repair(&range, &batches[0], NOW).is_err());
    assert!(log.is_failed());
}

#[test]
fn power_loss_during_retention_reports_no_lost_segments() {
    let (disk, _) = write_log();
    let (mut log, _) = open(&disk, &options(), with_recovery_point(60), LastShutdown::Clean);
    disk.record();
    log.advance_log_start(Offset(50));
    assert!(log.apply_retention(NOW, Offset(60)).expect("apply retention").removed_segments >= 2);
    sync(&mut log);
    let history = disk.history();
    let mut replay = history.replay();
    loop {
        let crashes = replay.images(replay.boundary() as u64, 8).collect::<Vec<_>>();
        for (mode, disk) in crashes.into_iter().chain([(CrashMode::Process, replay.image(CrashMode::Process, 0))]) {
            let (_, recovery) = open(&disk, &options(), with_recovery_point(60), LastShutdown::Unclean);
            assert!(!recovery.lost_start && recovery.corrupt_ranges.is_empty(), "{mode:?} {}", replay.boundary());
        }
        if replay.step().is_none() {
            break;
        }
    }
}

/// A disk remaps a bad sector when it is overwritten, so an in-place repair works.
#[test]
fn bad_sector_is_detected_and_repaired() {
    let disk = disk();
    let options = LogOptions { segment_bytes: 1 << 20, ..options() };
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    append_some(&mut log, 30, 1_000);
    let batches = read_all(&log);
    let name = last_segment(&disk);
    disk.make_unreadable(&file(&name), 2).expect("inject a bad sector");
    assert!(
        log.reader().read(Offset(0), 1_000_000, true, Offset::MAX).is_ok(),
        "batches before the bad sector should be readable"
    );
    let range = first_corrupt_range(&log).expect("the bad sector should be detected");
    assert!(range.from_position <= 2 * PAGE && range.to_position >= 3 * PAGE, "{range:?}");
    let lost: Vec<u8> = batches[range.from_offset.0 as usize..range.to_offset.0 as usize].concat();
    assert!(log.repair(&range, &lost, NOW).expect("repair should not return an error"));
    assert!(log.corrupt_ranges().is_empty() && read_all(&log) == batches);

    // If every read fails, the error is reported as an I/O error rather than as corruption.
    let all_reads_fail = FaultRule {
        call: DiskCall::Read,
        path_contains: ".log".into(),
        after: 0,
        times: u64::MAX,
        failure: Failure::Eio,
    };
    disk.inject_fault(all_reads_fail);
    assert!(matches!(log.reader().read(Offset(5), 1_500, true, Offset::MAX), Err(ReadError::Io(_))));
    disk.clear_faults();
    assert!(log.corrupt_ranges().is_empty() && read_all(&log) == batches);
}
