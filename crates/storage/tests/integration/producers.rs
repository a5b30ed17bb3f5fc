//! Tests for idempotent producers: sequence validation, comparison with a model, and persistence across restarts.

use std::collections::BTreeMap;

use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, Op};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{CheckpointedOffsets, LastShutdown, Log, LogOptions, SequenceCheck, SequenceError};

use crate::common::*;

fn check(log: &Log, producer: i64, epoch: i16, sequence: i32, records: usize) -> Result<SequenceCheck, SequenceError> {
    log.producers().check(&header_of(&idempotent_batch(0, producer, epoch, sequence, records)), NOW)
}

fn append(log: &mut Log, producer: i64, epoch: i16, sequence: i32, records: usize) {
    let base = log.log_end_offset();
    append_bytes(log, &idempotent_batch(base, producer, epoch, sequence, records));
}

fn out_of_order(expected: i32, found: i32) -> Result<SequenceCheck, SequenceError> {
    Err(SequenceError::OutOfOrder { producer_id: 1, expected, found })
}

#[test]
fn sequence_and_epoch_are_validated() {
    let mut log = open_clean(&disk());
    assert_eq!(check(&log, 1, 0, 77, 1), Ok(SequenceCheck::New), "an unknown producer may start at any sequence");
    append(&mut log, 1, 0, 10, 3);
    append(&mut log, 1, 0, 13, 2);
    assert_eq!(check(&log, 1, 0, 15, 1), Ok(SequenceCheck::New));
    assert_eq!(check(&log, 1, 0, 16, 1), out_of_order(15, 16), "sequence gap");
    assert_eq!(check(&log, 1, 0, 10, 3), Ok(SequenceCheck::Duplicate { base_offset: Offset(0), timestamp: NOW }));
    assert_eq!(check(&log, 1, 0, 13, 2), Ok(SequenceCheck::Duplicate { base_offset: Offset(3), timestamp: NOW }));
    assert_eq!(check(&log, 1, 0, 13, 1), out_of_order(15, 13), "same base sequence but a different record count");
    assert_eq!(check(&log, 1, 1, 15, 1), out_of_order(0, 15), "a new epoch must start at sequence 0");
    assert_eq!(check(&log, 1, 1, 0, 1), Ok(SequenceCheck::New));
    append(&mut log, 1, 1, 0, 1);
    let stale = SequenceError::StaleEpoch { producer_id: 1, epoch: 0, latest: 1 };
    assert_eq!(check(&log, 1, 0, 15, 1), Err(stale));
    assert_eq!(check(&log, 1, 0, 13, 2), Err(stale), "a duplicate from an old epoch should be rejected");
    assert_eq!(check(&log, -1, -1, -1, 1), Ok(SequenceCheck::New), "non-idempotent batch");
}

#[test]
fn unknown_producer_cannot_skip_a_rejected_batch() {
    let mut log = open_clean(&disk());
    for sequence in [7, 8] {
        log.record_rejection(&header_of(&idempotent_batch(0, 1, 0, sequence, 1)), NOW);
    }
    assert_eq!(check(&log, 1, 0, 8, 1), out_of_order(7, 8));
    assert_eq!(check(&log, 1, 1, 8, 1), Ok(SequenceCheck::New), "another epoch");
    assert_eq!(check(&log, 1, 0, 7, 1), Ok(SequenceCheck::New));
    append(&mut log, 1, 0, 7, 1);
    assert_eq!(check(&log, 1, 0, 8, 1), Ok(SequenceCheck::New));
}

#[test]
fn last_five_batches_are_cached() {
    let mut log = open_clean(&disk());
    for i in 0..6 {
        append(&mut log, 1, 0, i, 1);
    }
    assert_eq!(check(&log, 1, 0, 0, 1), out_of_order(6, 0), "the oldest of six batches should be evicted");
    for i in 1..6 {
        assert_eq!(
            check(&log, 1, 0, i, 1),
            Ok(SequenceCheck::Duplicate { base_offset: Offset(i64::from(i)), timestamp: NOW })
        );
    }
}

#[test]
fn sequence_numbers_wrap_around() {
    let mut log = open_clean(&disk());
    append(&mut log, 1, 0, i32::MAX - 1, 1);
    assert_eq!(check(&log, 1, 0, i32::MAX, 3), Ok(SequenceCheck::New));
    append(&mut log, 1, 0, i32::MAX, 3);
    assert_eq!(check(&log, 1, 0, i32::MAX, 3), Ok(SequenceCheck::Duplicate { base_offset: Offset(1), timestamp: NOW }));
    assert_eq!(check(&log, 1, 0, 2, 1), Ok(SequenceCheck::New), "sequence 2³¹−1 should wrap to 0");
    assert_eq!(check(&log, 1, 0, 3, 1), out_of_order(2, 3));
    append(&mut log, 1, 0, 2, 1);
    append(&mut log, 2, 0, i32::MAX, 1);
    assert_eq!(check(&log, 2, 0, 0, 1), Ok(SequenceCheck::New));
}

#[test]
fn idle_producers_expire() {
    let disk = disk();
    let options = LogOptions { producer_id_expiration_ms: 1000, ..options() };
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    append(&mut log, 1, 0, 0, 1);
    let gap = header_of(&idempotent_batch(0, 1, 0, 50, 1));
    assert!(log.producers().check(&gap, NOW + 999).is_err());
    assert_eq!(log.producers().check(&gap, NOW + 1000), Ok(SequenceCheck::New));
    log.trim_memory(NOW + 1000).expect("trim memory");
    assert!(log.producers().is_empty(), "the expired producer should be removed");
}

#[test]
fn producer_expiration_ignores_record_timestamps() {
    const TEN_DAYS_MS: i64 = 10 * 24 * 3600 * 1000;
    for timestamp in [NOW - TEN_DAYS_MS, NOW, NOW + TEN_DAYS_MS] {
        check_expiration_after_restart(timestamp);
    }
}

fn check_expiration_after_restart(timestamp: i64) {
    let make_batch = |base, sequence, len| {
        let mut builder = BatchBuilder::new().base_offset(base).leader_epoch(LeaderEpoch(0)).producer(1, 0, sequence);
        builder.push(timestamp, None, Some(&vec![b'v'; len]), &[]);
        builder.build().expect("build the batch")
    };
    // Closing the large log (40,000-byte values) writes a producer snapshot. Closing the small log does not.
    for (len, last_shutdown) in [
        (10, LastShutdown::Clean),
        (10, LastShutdown::Unclean),
        (40_000, LastShutdown::Clean),
        (40_000, LastShutdown::Unclean),
    ] {
        let disk = disk();
        let options = LogOptions { producer_id_expiration_ms: 1000, segment_bytes: 1 << 20, ..options() };
        let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
        (0..3).for_each(|n| append_bytes(&mut log, &make_batch(Offset(i64::from(n)), n, len)));
        match last_shutdown {
            LastShutdown::Clean => log.close().expect("close the log"),
            LastShutdown::Unclean => sync(&mut log),
        }
        drop(log);
        let (log, _) = open(&disk, &options, with_recovery_point(0), last_shutdown);
        let result = log.producers().check(&header_of(&make_batch(Offset(0), 2, len)), NOW + 999);
        assert!(
            matches!(result, Ok(SequenceCheck::Duplicate { base_offset: Offset(2), .. })),
            "{len}, {last_shutdown:?}: {result:?}"
        );
        assert_eq!(
            log.producers().check(&header_of(&make_batch(Offset(0), 2, len)), NOW + 1000),
            Ok(SequenceCheck::New)
        );
    }
}

type Model = BTreeMap<i64, (i16, Vec<(i32, i32, Offset)>)>;

/// Returns the expected result according to the model, which keeps all batches of each producer's latest epoch.
fn model_check(model: &Model, producer: i64, epoch: i16, sequence: i32, records: i32) -> Result<SequenceCheck, ()> {
    let Some((latest, batches)) = model.get(&producer) else { return Ok(SequenceCheck::New) };
    if epoch < *latest {
        return Err(());
    }
    if epoch > *latest {
        return if sequence == 0 { Ok(SequenceCheck::New) } else { Err(()) };
    }
    let cached = &batches[batches.len().saturating_sub(5)..];
    if let Some((_, _, base_offset)) = cached.iter().find(|(first, count, _)| (*first, *count) == (sequence, records)) {
        return Ok(SequenceCheck::Duplicate { base_offset: *base_offset, timestamp: NOW });
    }
    let expected =
        batches.last().map_or(0, |(first, count, _)| ((i64::from(*first) + i64::from(*count)) % (1 << 31)) as i32);
    if sequence == expected { Ok(SequenceCheck::New) } else { Err(()) }
}

#[test]
fn producer_state_matches_model_across_restarts() {
    for seed in 0..40 {
        let mut rng = Rng(seed);
        let disk = disk();
        let options = LogOptions { segment_bytes: 1500, ..options() };
        let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
        let mut model = Model::new();
        for _ in 0..150 {
            let (producer, records) = (rng.below(3) as i64, 1 + rng.below(3) as i32);
            let (latest, batches) = model.entry(producer).or_insert((0, vec![(i32::MAX - 4, 1, Offset::UNKNOWN)]));
            let epoch = *latest + [-1, 0, 0, 0, 0, 0, 0, 1][rng.below(8) as usize];
            let (first, count, _) = batches[batches.len() - 1 - rng.below(7).min(batches.len() as u64 - 1) as usize];
            let (sequence, records) = match rng.below(4) {
                0 => (first, count),
                1 => (0, records),
                _ => {
                    let (first, count, _) = batches[batches.len() - 1];
                    (((i64::from(first) + i64::from(count)) % (1 << 31)) as i32, records)
                }
            };
            if batches[0].2 == -1 {
                // This producer has not written anything yet. Its entry in the reference model is a placeholder that
                // the code above used to generate a sequence number. Remove it, so that the model treats the producer
                // as new and accepts any sequence number.
                model.remove(&producer);
            }
            let expected = model_check(&model, producer, epoch.max(0), sequence, records);
            let found = check(&log, producer, epoch.max(0), sequence, records as usize);
            assert_eq!(
                found.map_err(drop),
                expected,
                "seed {seed}: producer {producer} epoch {epoch} sequence {sequence}"
            );
            if expected == Ok(SequenceCheck::New) {
                let base = log.log_end_offset();
                append(&mut log, producer, epoch.max(0), sequence, records as usize);
                let (latest, batches) = model.entry(producer).or_insert((epoch.max(0), Vec::new()));
                if *latest != epoch.max(0) {
                    (*latest, *batches) = (epoch, Vec::new());
                }
                batches.push((sequence, records, base));
            } else if !model.contains_key(&producer) {
                unreachable!("an unknown producer is never rejected");
            }
            let before = log.producers().clone();
            match rng.below(30) {
                0 => {
                    log.close().expect("close the log");
                    log = open(&disk, &options, with_recovery_point(log.log_end_offset()), LastShutdown::Clean).0;
                }
                1 => {
                    let recovery_point = rng.below(log.log_end_offset().0 as u64 + 1) as i64;
                    log = open(&disk, &options, with_recovery_point(recovery_point), LastShutdown::Unclean).0;
                }
                2 => {
                    sync(&mut log);
                    for name in names(&disk).iter().filter(|name| name.ends_with(".snapshot")) {
                        disk.remove_file(&dir().join(name)).expect("delete the file");
                    }
                    log = open(&disk, &options, with_recovery_point(log.log_end_offset()), LastShutdown::Clean).0;
                }
                _ => continue,
            }
            assert_eq!(*log.producers(), before, "seed {seed}: the restart changed the producer state");
        }
    }
}

/// Produce acknowledgments wait for the flush, so deleting the old producer snapshot must not add a second directory
/// fsync. A crash may keep the old snapshot, but must not lose both the old and the new one.
#[test]
fn old_snapshot_is_deleted_after_new_one_is_flushed() {
    let disk = disk();
    let mut log = open_clean(&disk);
    for sequence in 0..4 {
        append(&mut log, 1, 0, sequence, 1);
        log.snapshot_producers();
        disk.record();
        sync(&mut log);
    }
    let history = disk.history();
    let entries = history.ops().iter().filter_map(|op| match op {
        Op::Rename { to_name, .. } => Some(format!("write {to_name}")),
        Op::Remove { name, .. } => Some(format!("remove {name}")),
        Op::SyncDir { .. } => Some("sync".to_owned()),
        _ => None,
    });
    let expected = ["write 00000000000000000004.snapshot", "sync", "remove 00000000000000000002.snapshot"];
    assert_eq!(entries.collect::<Vec<_>>(), expected);
}

/// Retention deletes the last segment before the snapshot for its end is flushed.
#[test]
fn snapshot_below_the_first_segment_does_not_reject_the_next_sequence_number() {
    let disk = disk();
    let mut log = open_clean(&disk);
    append(&mut log, 1, 0, 0, 1);
    log.snapshot_producers();
    sync(&mut log);
    append(&mut log, 1, 0, 1, 1);
    sync(&mut log);
    log.advance_log_start(Offset(2));
    assert_eq!(delete_below_start(&mut log), 1);
    disk.crash(CrashMode::KeepAll);
    let (log, _) = open(&disk, &options(), with_recovery_point(0), LastShutdown::Unclean);
    assert_eq!(check(&log, 1, 0, 2, 1), Ok(SequenceCheck::New));
}

/// A follower was down while the leader appended records and retention deleted them.
#[test]
fn log_that_ends_below_its_start_offset_does_not_reject_the_next_sequence_number() {
    let disk = disk();
    let mut log = open_clean(&disk);
    append(&mut log, 1, 0, 0, 1);
    log.close().unwrap();
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(2), recovery_point: Offset(1) };
    let (log, _) = open(&disk, &options(), checkpointed, LastShutdown::Clean);
    assert_eq!(check(&log, 1, 0, 2, 1), Ok(SequenceCheck::New));
}
