//! Tests of the producer state and the last stable offset.

use chronik_env::sim_disk::CrashMode;
use chronik_protocol::batch::BatchHeader;
use chronik_storage::{AbortedError, SequenceCheck, SequenceError};

use super::*;

fn transactional(producer_id: i64, epoch: i16, sequence: i32) -> BatchHeader {
    BatchHeader { attributes: 0x10, ..header_of(&idempotent_batch(0, producer_id, epoch, sequence, 1)) }
}

#[test]
fn version_2_marker_fences_the_epoch_and_restarts_the_sequence() {
    let (_disk, mut log) = new_log();
    for producer_id in [1, 2] {
        put(&mut log, producer_id, "a");
        end(&mut log, producer_id, Commit);
    }
    let check = |id, epoch, sequence| log.producers().check(&transactional(id, epoch, sequence), NOW);
    assert_eq!(check(1, 0, 1), Ok(SequenceCheck::New), "version 1 continues the sequence");
    assert_eq!(check(2, 0, 1), Err(SequenceError::StaleEpoch { producer_id: 2, epoch: 0, latest: 1 }));
    assert_eq!(check(2, 1, 1), Err(SequenceError::OutOfOrder { producer_id: 2, expected: 0, found: 1 }));
    assert_eq!(check(2, 1, 0), Ok(SequenceCheck::New));
}

/// KAFKA-18202.
#[test]
fn first_batch_of_a_version_2_producer_must_have_sequence_0() {
    let (_disk, mut log) = new_log();
    let check = |log: &Log, sequence| log.producers().check_version_2(&transactional(2, 0, sequence), NOW);
    assert_eq!(check(&log, 1), Err(SequenceError::OutOfOrder { producer_id: 2, expected: 0, found: 1 }));
    assert_eq!(check(&log, 0), Ok(SequenceCheck::New));
    put(&mut log, 2, "a");
    assert_eq!(check(&log, 1), Ok(SequenceCheck::New));
}

#[test]
fn open_transaction_rejects_plain_batches_and_prevents_expiration() {
    let (_disk, mut log) = new_log();
    log.set_options(LogOptions { producer_id_expiration_ms: 1, ..small_segments() });
    let first_offset = put(&mut log, 1, "a");
    log.trim_memory(LATER).expect("expire producers");
    let checked = log.producers().check(&header_of(&idempotent_batch(0, 1, 0, 1, 1)), LATER);
    assert_eq!(checked, Err(SequenceError::OpenTransaction { producer_id: 1, first_offset }));
    end(&mut log, 1, Commit);
    log.trim_memory(LATER).expect("expire producers");
    assert!(log.producers().is_empty());
}

/// KAFKA-19446 and KAFKA-19999.
#[test]
fn repeated_or_old_marker_is_not_due_during_the_next_transaction() {
    let (_disk, mut log) = new_log();
    assert!(log.producers().is_marker_due(1, i32::MAX));
    let marker = Marker { producer_id: 1, producer_epoch: 0, marker_type: Commit, coordinator_epoch: i32::MAX };
    log.append_marker(marker, LeaderEpoch(0), NOW).expect("append a marker");
    put(&mut log, 1, "a");
    let due = [i32::MAX - 1, i32::MAX, 0, 1].map(|sequence| log.producers().is_marker_due(1, sequence));
    assert_eq!(due, [false, false, true, true]);
}

#[test]
fn marker_above_the_high_watermark_holds_the_last_stable_offset_after_a_restart() {
    let (disk, mut log) = new_log();
    let (first, second) = (put(&mut log, 1, "a"), put(&mut log, 2, "b"));
    let markers = [end(&mut log, 1, Commit), end(&mut log, 2, Abort)];
    log.snapshot_producers();
    log.close().expect("close the log");
    let mut log = reopen(&disk, LastShutdown::Clean);
    let stable = [markers[0], markers[1], markers[1] + 1].map(|offset| log.advance_high_watermark(offset));
    assert_eq!(stable, [first, second, markers[1] + 1]);
}

#[test]
fn last_stable_offset_is_not_below_the_log_start_offset() {
    let (_disk, mut log) = new_log();
    put(&mut log, 1, "a");
    fill(&mut log);
    log.advance_log_start(Offset(7));
    assert_eq!(log.last_stable_offset(log.log_end_offset()), 7);
}

/// KAFKA-20716.
#[test]
fn truncated_marker_reopens_its_transaction() {
    let (_disk, mut log) = new_log();
    put(&mut log, 1, "a");
    end(&mut log, 1, Commit);
    let (first, marker) = (put(&mut log, 1, "b"), end(&mut log, 1, Abort));
    log.advance_high_watermark(marker + 1);
    let version = log.reader().aborted_version();
    log.truncate_to(marker).expect("truncate the log");
    assert_eq!((log.last_stable_offset(marker), aborted(&log)), (first, vec![]));
    assert!(log.producers().is_marker_due(1, 1) && !log.producers().is_marker_due(1, 0));
    assert_eq!(log.reader().aborted_transactions(version, first..marker), Err(AbortedError::Changed));
}

#[test]
fn sequence_number_survives_retention_and_a_power_loss() {
    let (disk, mut log) = new_log();
    put(&mut log, 1, "a");
    end(&mut log, 1, Abort);
    fill(&mut log);
    let version = log.reader().aborted_version();
    log.advance_log_start(Offset(12));
    assert!(delete_below_start(&mut log) > 0);
    assert_eq!(log.reader().aborted_transactions(version, Offset(0)..Offset(2)), Err(AbortedError::Changed));
    disk.crash(CrashMode::KeepNone);
    let log = reopen(&disk, LastShutdown::Unclean);
    assert!(!log.producers().is_marker_due(1, 0));
    assert!(aborted(&log).is_empty() && !names(&disk).iter().any(|name| name.ends_with(".txnindex")));
}
