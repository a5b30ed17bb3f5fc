//! Tests of recovery from the resume point in a producer snapshot.

use chronik_env::fs::{Disk, replace_file};
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{LastShutdown, Log, LogOptions, RecoveryReport, ReplicaOptions, Residency};

use crate::common::*;

const INTERVAL_BYTES: u64 = 1000;
const FIRST_SEGMENT: &str = "00000000000000000000.log";

fn recover(disk: &SimDisk) -> (Log, RecoveryReport) {
    let options = LogOptions {
        segment_bytes: 10_000,
        snapshot_interval_bytes: Some(INTERVAL_BYTES as u32),
        replica: Some(ReplicaOptions { log_start_offset: Offset(0), is_compacted: false }),
        ..options()
    };
    open(disk, &options, with_recovery_point(0), LastShutdown::Unclean)
}

fn timestamp_at(offset: i64) -> i64 {
    NOW + offset + offset * 7 % 20
}

/// Appends and flushes `count` batches of 200 bytes. A leader epoch starts at every eighth offset.
fn write(log: &mut Log, count: usize) {
    for _ in 0..count {
        let offset = log.log_end_offset().0;
        let batch = batch(offset, Compression::None, &[timestamp_at(offset)], 130);
        let header = BatchHeader { partition_leader_epoch: LeaderEpoch(offset as i32 / 8), ..header_of(&batch) };
        log.append(&header, &batch[HEADER_LEN..], NOW).expect("append a batch");
        sync(log);
    }
}

fn written(count: usize) -> (SimDisk, Log) {
    let disk = disk();
    let (mut log, _) = recover(&disk);
    write(&mut log, count);
    (disk, log)
}

#[test]
fn recovery_scans_and_rewrites_only_the_tail_however_long_the_log_is() {
    let (disk, mut log) = written(0);
    for end in 1..=120 {
        write(&mut log, 1);
        disk.crash(if end % 2 == 0 { CrashMode::KeepNone } else { CrashMode::Process });
        disk.record();
        let (recovered, report) = recover(&disk);
        assert!(report.scanned_bytes < INTERVAL_BYTES, "{report:?} at offset {end}");
        assert!(written_bytes(&disk) < 2 * INTERVAL_BYTES, "at offset {end}");
        assert_eq!((recovered.log_end_offset(), recovered.epochs()), (Offset(end), log.epochs()));
        log = recovered;
    }
    for offset in 0..120 {
        assert_eq!(header_of(&read_range(&log, offset, offset + 1)[0]).base_offset, offset);
        let found = log.reader().offset_for_timestamp(timestamp_at(offset), Offset::MAX).expect("search the log");
        assert_eq!(found.map(|found| found.offset.0), (0..120).find(|at| timestamp_at(*at) >= timestamp_at(offset)));
    }
    log.close().expect("close the log");
    assert_eq!(recover(&disk).1.scanned_bytes, 0);
}

#[test]
fn truncation_does_not_read_the_start_of_the_segment() {
    let (disk, mut log) = written(48);
    disk.make_unreadable(&dir().join(FIRST_SEGMENT), 0).expect("the segment exists");
    log.truncate_to(Offset(46)).expect("truncate the log");
    assert_eq!(header_of(&read_range(&log, 45, 46)[0]).base_offset, 45);
    assert!(log.reader().residency(Offset(44), 1) == Residency::Cached && !disk.has_failed_call());
}

#[test]
fn flush_after_a_failed_one_writes_no_snapshot() {
    let (disk, mut log) = written(2);
    append_bytes(&mut log, &batch(2, Compression::None, &[NOW], 10));
    let first = log.sync_ticket().expect("the log has unflushed records");
    disk.inject_fault(FaultRule {
        call: DiskCall::SyncData,
        path_contains: FIRST_SEGMENT.into(),
        after: 0,
        times: 1,
        failure: Failure::Eio,
    });
    assert!(first.run().is_err());
    log.snapshot_producers();
    assert!(log.sync_ticket().expect("the failure is not reported yet").run().is_err());
    assert!(!names(&disk).iter().any(|name| name.ends_with(".snapshot")));
}

#[test]
fn snapshots_at_the_last_two_rolls_are_retained() {
    let (disk, _) = written(170);
    let offsets: Vec<i64> =
        names(&disk).iter().filter_map(|name| name.strip_suffix(".snapshot")?.parse().ok()).collect();
    assert_eq!(offsets, [100, 150, 165, 170]);
}

#[test]
fn outdated_epoch_checkpoint_is_rebuilt_from_the_log() {
    let (disk, mut log) = written(45);
    let outdated = contents(&disk, "leader-epoch-checkpoint");
    write(&mut log, 6);
    replace_file(&disk, &dir().join("leader-epoch-checkpoint"), &outdated).expect("write the file");
    assert_eq!(recover(&disk).0.epochs(), log.epochs());
}

#[test]
fn loss_of_any_file_or_its_end_is_repaired_or_reported() {
    let (pristine, log) = written(67);
    for (name, is_deleted) in names(&pristine).iter().flat_map(|name| [(name, false), (name, true)]) {
        let disk = pristine.image(CrashMode::KeepAll, 0);
        match is_deleted {
            true => disk.remove_file(&dir().join(name)),
            false => disk.corrupt(&dir().join(name), |bytes| bytes.truncate(bytes.len() / 2)),
        }
        .expect("modify the file");
        let (recovered, report) = recover(&disk);
        assert_eq!(report.corrupt_ranges.len(), usize::from(name.ends_with(".log")), "{name}");
        if !name.ends_with(".log") {
            assert_eq!((read_all(&recovered), recovered.epochs()), (read_all(&log), log.epochs()), "{name}");
            assert!(name.ends_with(".snapshot") || names(&disk).contains(name), "{name}");
        }
    }
}

#[test]
fn corruption_below_the_resume_point_is_never_served_and_truncates_nothing() {
    let (pristine, log) = written(22);
    let batches = read_all(&log);
    // The positions are in the base offset, length, leader epoch, magic byte and records of a batch.
    for position in (0..20).flat_map(|batch| [6, 11, 14, 16, 100].map(|field| batch * 200 + field)) {
        let disk = pristine.image(CrashMode::KeepAll, 0);
        disk.corrupt(&dir().join(FIRST_SEGMENT), |bytes| bytes[position] ^= 1).expect("modify the file");
        let (log, _) = recover(&disk);
        for (offset, batch) in batches.iter().enumerate() {
            match log.reader().read(Offset(offset as i64), 1, true, Offset::MAX) {
                Ok(read) => assert_eq!(read, batch[..], "position {position}"),
                Err(error) => assert_eq!(offset, position / 200, "position {position}: {error}"),
            }
        }
    }
}

#[test]
fn resume_point_is_ignored_if_the_batches_have_moved() {
    let (disk, log) = written(22);
    disk.corrupt(&dir().join(FIRST_SEGMENT), |bytes| drop(bytes.drain(200..250))).expect("modify the file");
    let (recovered, report) = recover(&disk);
    assert_eq!((report.truncated_at, report.corrupt_ranges.len(), recovered.epochs()), (None, 1, log.epochs()));
}

#[test]
fn resume_point_format_is_stable() {
    let (disk, _) = written(5);
    let expected = [
        // No producers; offset 5, segment 0, position 1000 and leader epoch 0.
        "00000000 0000000000000005 0000000000000000 000003e8 00000000",
        // The maximum timestamp and its offset.
        "0000018bcfe56810 0000000000000002",
        // The length and entries of the offset index, and the time index.
        "00000010 00000002 00000190 00000004 00000320 0000018bcfe56810 00000002",
    ];
    let snapshot = contents(&disk, "00000000000000000005.snapshot");
    let hex: String = snapshot[6..].iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, expected.concat().replace(' ', ""));
}
