//! Tests of the time between the detaching of segments and the completion of their deletion.

use std::sync::Arc;
use std::thread;

use chronik_env::sim_disk::{DiskCall, Failure, FaultRule, SimDisk};
use chronik_protocol::types::Offset;
use chronik_storage::compaction::CompactionError;
use chronik_storage::{ChangeError, LastShutdown, Log, LogOptions, ReadError, SegmentDeletion};

use crate::common::*;
use crate::compaction::compaction_options;

const FIRST_SEGMENT: &str = "00000000000000000000.log";

/// Returns a log with the offsets 0 to 7 in four segments, of which the first two are detached.
fn detached(disk: &SimDisk) -> (Log, Arc<SegmentDeletion>) {
    let options = LogOptions { segment_bytes: 400, retention_bytes: 0, ..options() };
    let (mut log, _) = open(disk, &options, with_recovery_point(0), LastShutdown::Clean);
    append_some(&mut log, 8, 100);
    sync(&mut log);
    disk.record();
    let deletion = log.detach_expired(NOW, Offset(4)).expect("detach segments").expect("segments should expire");
    assert_eq!(log_names(disk).len(), 4);
    (log, deletion)
}

#[test]
fn log_appends_rolls_and_flushes_during_a_stalled_unlink() {
    let disk = disk();
    let (mut log, deletion) = detached(&disk);
    thread::scope(|threads| {
        let gate = disk.block_calls(DiskCall::Entry, FIRST_SEGMENT);
        let unlink = threads.spawn(|| deletion.run());
        while gate.blocked_calls() == 0 {
            assert!(!unlink.is_finished());
            thread::yield_now();
        }
        append_some(&mut log, 4, 100);
        sync(&mut log);
        assert_eq!(read_range(&log, 4, 12).len(), 8);
        assert!(matches!(log.reader().read(Offset(3), 1, true, Offset::MAX), Err(ReadError::OutOfRange { .. })));
    });
    assert_eq!(log.complete_deletion(&deletion).expect("complete the deletion").log_start_offset, 4);
}

#[test]
fn crash_during_a_deletion_leaves_an_intact_suffix_of_the_log() {
    let disk = disk();
    let (mut log, deletion) = detached(&disk);
    append_some(&mut log, 1, 100);
    sync(&mut log);
    assert_eq!(log.log_start_offset(), 0);
    log.complete_deletion(&deletion).expect("complete the deletion");
    let completed_at = disk.boundary();
    sync(&mut log);

    let history = disk.history();
    let mut replay = history.replay();
    while replay.step().is_some() {
        for (mode, image) in replay.images(1, 6) {
            let (log, report) = open(&image, &options(), with_recovery_point(8), LastShutdown::Unclean);
            let start = log.log_start_offset();
            let context = format!("{mode:?} at {}: {start}, {report:?}", replay.boundary());
            assert!(start == 4 || (start < 4 && replay.boundary() < completed_at), "{context}");
            assert!(!report.lost_start && report.corrupt_ranges.is_empty(), "{context}");
            assert_eq!(read_range(&log, start, 8).len() as i64, 8 - start.0, "{context}");
            assert_eq!(log.epoch_at(start), 0, "{context}");
        }
    }
}

#[test]
fn newer_segments_wait_for_the_pending_deletion() {
    let disk = disk();
    let (mut log, _deletion) = detached(&disk);
    for expected in [4, 6] {
        assert_eq!(log.apply_retention(NOW, Offset(6)).expect("apply retention").log_start_offset, expected);
    }
    assert_eq!(log_names(&disk).len(), 1);
}

#[test]
fn truncation_reset_and_close_finish_the_pending_deletion() {
    type Change = fn(&mut Log) -> Result<(), ChangeError>;
    let changes: [(Change, i64); 4] = [
        (|log| log.truncate_to(Offset(5)), 4),
        (|log| log.save_records_from(Offset(6)), 4),
        (|log| log.truncate_fully_and_start_at(Offset(0), NOW), 0),
        (Log::close, 4),
    ];
    for (change, start) in changes {
        let disk = disk();
        let (mut log, deletion) = detached(&disk);
        change(&mut log).expect("change the log");
        let segments = log_names(&disk);
        assert_eq!(segments[0], format!("{start:020}.log"));
        deletion.run();
        assert_eq!(log.complete_deletion(&deletion).expect("complete the deletion").log_start_offset, start);
        assert_eq!(log_names(&disk), segments);
    }
}

#[test]
fn deletion_leaves_the_directory_of_an_abandoned_log_alone() {
    let disk = disk();
    let (mut log, deletion) = detached(&disk);
    log.abandon();
    deletion.run();
    assert_eq!(log_names(&disk).len(), 4);
}

#[test]
fn failed_unlink_fails_the_log_and_keeps_its_start_offset() {
    let disk = disk();
    let (mut log, deletion) = detached(&disk);
    let path_contains = FIRST_SEGMENT.to_owned();
    disk.inject_fault(FaultRule { call: DiskCall::Entry, path_contains, after: 0, times: 1, failure: Failure::Eio });
    deletion.run();
    assert!(log.complete_deletion(&deletion).is_err() && log.is_failed());
    assert_eq!((log.log_start_offset(), log_names(&disk).len()), (Offset(0), 4));
}

#[test]
fn compaction_replaces_nothing_while_a_crash_can_bring_older_records_back() {
    let disk = disk();
    let (mut log, _deletion) = detached(&disk);
    append_some(&mut log, 4, 100);
    sync(&mut log);
    log.set_options(options());
    let plan = log.plan_compaction(Offset(4), Offset(12), compaction_options(), NOW).expect("plan compaction");
    let result = plan.expect("compaction should be due").run(&|| true, |cleaned| log.replace_segments(cleaned));
    assert!(matches!(result, Err(CompactionError::Aborted)), "{result:?}");
}
