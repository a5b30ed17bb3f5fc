//! Tests of the `.txnindex` files and of transactions in corrupt logs.

use chronik_env::fs::Disk;
use chronik_env::sim_disk::CrashMode;
use chronik_storage::{AbortedError, ReplicaOptions};

use super::*;

fn transaction_indexes(disk: &SimDisk) -> Vec<(String, Vec<u8>)> {
    let names = names(disk).into_iter().filter(|name| name.ends_with(".txnindex"));
    names.map(|name| (name.clone(), contents(disk, &name))).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The vector comes from `TransactionIndex` in Kafka 4.3.1.
#[test]
fn transaction_index_matches_kafka_and_exists_only_where_needed() {
    let (disk, mut log) = new_log();
    put(&mut log, 7, "a");
    put(&mut log, 8, "a");
    end(&mut log, 7, Abort);
    end(&mut log, 8, Abort);
    fill(&mut log);
    log.close().expect("close the log");
    let expected = "00000000000000000007000000000000000000000000000000020000000000000001\
                    00000000000000000008000000000000000100000000000000030000000000000004";
    let files: Vec<_> = transaction_indexes(&disk).into_iter().map(|(name, bytes)| (name, hex(&bytes))).collect();
    assert_eq!(files, [("00000000000000000000.txnindex".to_owned(), expected.to_owned())]);
}

#[test]
fn snapshot_format_with_transactions_is_stable() {
    let (disk, mut log) = new_log();
    put(&mut log, 8, "a");
    end(&mut log, 8, Abort);
    put(&mut log, 8, "a");
    log.snapshot_producers();
    sync(&mut log);
    let checksum = crc32c::crc32c(&transaction_indexes(&disk)[0].1);
    let expected = [
        "0000000000000008 0001 00000000 0000000000000002 00000000 0000018bcfe56800 00000000 0000000000000002",
        &format!("ffffffffffffffff 0000 ffffffff {checksum:016x} 00000000 0000000000000000 ffffffff ffffffffffffffff"),
        "ffffffffffffffff 0001 ffffffff 0000000000000000 00000000 0000000000000001 ffffffff ffffffffffffffff",
    ];
    assert_eq!(hex(&contents(&disk, "00000000000000000003.snapshot")[10..]), expected.concat().replace(' ', ""));
}

fn open_replica(disk: &SimDisk, end: Offset, last_shutdown: LastShutdown) -> Log {
    let replica = Some(ReplicaOptions { log_start_offset: Offset(0), is_compacted: false });
    open(disk, &LogOptions { replica, ..small_segments() }, with_recovery_point(end), last_shutdown).0
}

/// Writes and closes a log in which committed and aborted transactions overlap and span segments.
fn write_log() -> (SimDisk, Log) {
    let (disk, mut log) = new_log();
    for round in 0..4 {
        for producer_id in [1, 2, -1, 1] {
            put(&mut log, producer_id, "a");
        }
        end(&mut log, 1, [Abort, Commit][round % 2]);
        put(&mut log, 2, "a");
        end(&mut log, 2, [Abort, Commit][round / 2]);
    }
    log.close().expect("close the log");
    (disk, log)
}

/// Repairs `log` one batch at a time. Asserts before each step that it serves no wrong list of aborted transactions.
fn repair_from(source: &Log, log: &mut Log, mut after_step: impl FnMut(&mut Log)) {
    while let Some(range) = log.corrupt_ranges().first().copied() {
        let readable = Offset(0)..range.from_offset.min(log.last_stable_offset(log.log_end_offset()));
        let list = |log: &Log| log.reader().aborted_transactions(log.reader().aborted_version(), readable.clone());
        assert!(list(log) == list(source) || matches!(list(log), Err(AbortedError::Unreliable(_))), "{range:?}");
        let batch = source.reader().read(range.from_offset, 1, true, Offset::MAX).expect("read from the source");
        assert!(log.repair(&range, &batch, NOW).expect("repair the log"), "{range:?}");
        after_step(log);
    }
}

fn assert_same_transactions(log: &Log, source: &Log, case: &str) {
    assert!(!log.has_unreliable_transactions(), "{case}");
    assert_eq!((aborted(log), visible(log)), (aborted(source), visible(source)), "{case}");
    for (producer_id, expected) in source.producers().iter() {
        let state = log.producers().get(producer_id).expect("the producer should be known");
        assert_eq!((state.epoch, state.coordinator_epoch), (expected.epoch, expected.coordinator_epoch), "{case}");
    }
}

#[test]
fn damaged_file_exposes_no_aborted_record() {
    let (pristine, source) = write_log();
    let end = source.log_end_offset();
    assert!(transaction_indexes(&pristine).len() > 1);
    let damages: [fn(&mut Vec<u8>); 3] = [Vec::clear, |bytes| bytes.truncate(34), |bytes| bytes[17] ^= 1];
    for name in
        names(&pristine).iter().filter(|name| [".txnindex", ".snapshot", ".log"].iter().any(|s| name.ends_with(s)))
    {
        for (damage, has_snapshots) in (0..4).flat_map(|damage| [(damage, true), (damage, false)]) {
            let case = format!("{name}, damage {damage}, snapshots: {has_snapshots}");
            let disk = pristine.image(CrashMode::KeepAll, 1);
            match damages.get(damage) {
                Some(damage) => disk.corrupt(&dir().join(name), damage).expect("damage the file"),
                None => disk.remove_file(&dir().join(name)).expect("delete the file"),
            }
            for snapshot in names(&disk).iter().filter(|name| name.ends_with(".snapshot") && !has_snapshots) {
                disk.remove_file(&dir().join(snapshot)).expect("delete the snapshot");
            }
            let mut log = open_replica(&disk, end, LastShutdown::Clean);
            // The reads find any corruption that recovery has not found.
            Offset(0).until(end).for_each(|offset| _ = log.reader().read(offset, 1, true, end));
            if log
                .corrupt_ranges()
                .iter()
                .any(|range| !range.is_missing() && range.to_position - range.from_position < 61)
            {
                // No batch fits into the range, so the replica must be rebuilt.
                let from_offset = log.corrupt_ranges()[0].from_offset;
                log.truncate_to(from_offset).expect("truncate the log");
                replicate(&source, &mut log, end);
            }
            repair_from(&source, &mut log, |_| {});
            assert_same_transactions(&log, &source, &case);
            log.close().expect("close the log");
            let log = open_replica(&disk, end, LastShutdown::Clean);
            assert_same_transactions(&log, &source, &case);
            let closed = transaction_indexes(&pristine);
            assert!(closed.iter().all(|file| transaction_indexes(&disk).contains(file)), "{case}");
        }
    }
}

#[test]
fn state_built_from_a_corrupt_log_is_unreliable_across_restarts_until_it_is_repaired() {
    // In the second case, only the lost segment shows that the log has transactions.
    for has_earlier_transaction in [true, false] {
        let (pristine, mut source) = new_log();
        put(&mut source, if has_earlier_transaction { 1 } else { -1 }, "a");
        source.roll(NOW).expect("roll the log");
        put(&mut source, 1, "a");
        end(&mut source, 1, Abort);
        fill(&mut source);
        source.close().expect("close the log");
        let (disk, end) = (pristine.image(CrashMode::KeepAll, 1), source.log_end_offset());
        for name in names(&disk).iter().filter(|name| name.ends_with(".snapshot") || name.ends_with("01.log")) {
            disk.remove_file(&dir().join(name)).expect("delete the file");
        }
        let mut log = open_replica(&disk, end, LastShutdown::Clean);
        assert_eq!(log.has_unreliable_transactions(), has_earlier_transaction);
        log.snapshot_producers();
        sync(&mut log);
        repair_from(&source, &mut log, |log| {
            disk.crash(CrashMode::KeepNone);
            *log = open_replica(&disk, end, LastShutdown::Unclean);
            assert_eq!(log.has_unreliable_transactions(), !log.corrupt_ranges().is_empty());
        });
        assert_same_transactions(&log, &source, &format!("earlier transaction: {has_earlier_transaction}"));
    }
}
