//! Tests that compaction retains the latest record for each key, including under concurrent changes and crashes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use chronik_env::fs::{Disk, OpenMode};
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_protocol::batch::{Compression, HEADER_LEN, crc_of};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::records::{self, Limits, Record};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::compaction::{CompactionError, CompactionOptions, CompactionResult};
use chronik_storage::{LastShutdown, Log, LogOptions};

use crate::common::*;

const DAY_MS: i64 = 24 * 3600 * 1000;

pub fn compaction_options() -> CompactionOptions {
    CompactionOptions {
        min_cleanable_dirty_ratio: 0.0,
        min_compaction_lag_ms: 0,
        max_compaction_lag_ms: i64::MAX,
        delete_retention_ms: DAY_MS,
        removal_offset: Offset::MAX,
        checks_tombstones: false,
        dedupe_buffer_bytes: 1 << 20,
        min_free_bytes: 0,
        hash_key: [7; 16],
    }
}

/// A list of (key, value) records. A value of `None` is a tombstone.
type Changes<'a> = &'a [(&'a str, Option<&'a str>)];

fn append(log: &mut Log, codec: Compression, changes: Changes<'_>) {
    let mut builder =
        BatchBuilder::new().base_offset(log.log_end_offset()).leader_epoch(LeaderEpoch(0)).compression(codec, None);
    for (key, value) in changes {
        builder.push(NOW, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    }
    append_bytes(log, &builder.build().expect("build the batch"));
}

/// Flushes the log and compacts it from `first_dirty_offset`. Returns `None` if no compaction is due.
fn compact(
    log: &mut Log,
    first_dirty_offset: impl Into<Offset>,
    options: CompactionOptions,
    now_ms: i64,
) -> Option<CompactionResult> {
    sync(log);
    let compaction = log
        .plan_compaction(first_dirty_offset.into(), log.log_end_offset(), options, now_ms)
        .expect("plan compaction")?;
    Some(compaction.run(&|| true, |cleaned| log.replace_segments(cleaned)).expect("run compaction"))
}

fn records(log: &Log) -> Vec<Record> {
    let mut all = Vec::new();
    for batch in read_all(log) {
        let header = header_of(&batch);
        assert_eq!(header.crc, crc_of(&batch));
        let body = bytes::Bytes::copy_from_slice(&batch[HEADER_LEN..]);
        all.extend(
            records::iterate(&header, &body, Limits::NONE)
                .expect("decode the records")
                .map(|record| record.expect("decode a record")),
        );
    }
    all
}

/// Returns the key-value state that a consumer would build from `records`.
fn table(records: &[Record]) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut table = BTreeMap::new();
    for record in records {
        let key = record.key.clone().expect("record should have a key").to_vec();
        match &record.value {
            Some(value) => table.insert(key, value.to_vec()),
            None => table.remove(&key),
        };
    }
    table
}

/// Returns options whose segments fit only a few batches.
fn small_segments() -> LogOptions {
    LogOptions { segment_bytes: 500, ..options() }
}

#[test]
fn latest_record_per_key_is_retained() {
    for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let disk = disk();
        let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
        for round in 0..20 {
            append(&mut log, codec, &[("a", Some(&format!("a{round}"))), (&format!("once{round}"), Some("x"))]);
        }
        let before = records(&log);
        let compacted = compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
        let after = records(&log);
        assert_eq!(table(&after), table(&before));
        assert!(after.iter().all(|record| before.contains(record)), "retained records should be unchanged");
        let dirty_from = compacted.first_dirty_offset;
        let stale = |r: &&Record| r.offset < dirty_from && r.key.as_deref() == Some(b"a");
        assert!(after.iter().filter(stale).count() <= 1, "{codec:?}: {after:?}");
        assert!(compacted.bytes_after < compacted.bytes_before);
        assert_eq!(log.log_start_offset(), 0);
        assert_eq!(
            compact(&mut log, compacted.first_dirty_offset, compaction_options(), NOW),
            None,
            "no compaction should be due without new records"
        );
        log.close().expect("close the log");
        for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
            let (log, recovery) = open(&disk, &small_segments(), with_recovery_point(0), last_shutdown);
            assert_eq!((records(&log), recovery.corrupt_ranges), (after.clone(), vec![]), "{last_shutdown:?}");
        }
    }
}

#[test]
fn offline_check_accepts_the_gaps_of_compaction() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    (0..40).for_each(|_| append(&mut log, Compression::None, &[("a", Some("v"))]));
    for _ in 0..2 {
        compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
        chronik_storage::check_files(&disk, &dir(), with_recovery_point(40), true).expect("the log should be intact");
    }
    assert!(records(&log).len() < 10);
}

#[test]
fn reads_skip_compacted_offsets() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    (0..40).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n}")))]));
    let reader = log.reader();
    let earlier_read = reader.read(Offset(3), 1, true, Offset(40)).expect("read from the log");
    compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    let first = header_of(&reader.read(Offset(0), 1, true, Offset(40)).expect("read from the log")).base_offset;
    assert!(first > 3, "{first}");
    for from in 0..40 {
        let found = header_of(&reader.read(Offset(from), 1, true, Offset(40)).expect("read from the log")).base_offset;
        assert_eq!(found, first.max(Offset(from)), "from {from}");
    }
    assert_eq!(header_of(&earlier_read).base_offset, 3, "data read before compaction should remain valid");
    let found =
        reader.offset_for_timestamp(NOW, Offset(40)).expect("look up the timestamp").expect("a record should match");
    assert_eq!(found.offset, first);
}

#[test]
fn tombstone_is_retained_for_delete_retention_ms() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    append(&mut log, Compression::Lz4, &[("gone", Some("v")), ("kept", Some("v"))]);
    append(&mut log, Compression::Lz4, &[("gone", None)]);
    fill(&mut log, 10);
    let tombstones = |log: &Log| records(log).iter().filter(|record| record.value.is_none()).count();
    let values =
        |log: &Log| records(log).iter().filter(|r| r.key.as_deref() == Some(b"gone") && r.value.is_some()).count();
    let first = compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    assert_eq!((tombstones(&log), values(&log)), (1, 0));
    fill(&mut log, 10);
    let second = compact(&mut log, first.first_dirty_offset, compaction_options(), NOW + DAY_MS - 1)
        .expect("compaction should be due");
    assert_eq!(tombstones(&log), 1, "tombstone should be retained until delete.retention.ms elapses");
    fill(&mut log, 10);
    compact(&mut log, second.first_dirty_offset, compaction_options(), NOW + DAY_MS).expect("compaction should be due");
    assert_eq!(tombstones(&log), 0);
}

#[test]
fn expired_tombstone_is_removed_only_below_removal_offset() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    for change in [("a", Some("v")), ("a", None), ("b", None)] {
        append(&mut log, Compression::None, &[change]);
    }
    log.roll(NOW).expect("roll the active segment");
    assert_eq!(
        compact(&mut log, 0, compaction_options(), NOW).map(|result| result.first_dirty_offset),
        Some(Offset(3))
    );
    let mut check = |removal_offset, now_ms| {
        let options = CompactionOptions { removal_offset, checks_tombstones: true, ..compaction_options() };
        let result = compact(&mut log, 3, options, now_ms).expect("compaction should be due");
        (Vec::from_iter(records(&log).iter().map(|record| record.offset)), result.next_expiry_ms)
    };
    assert_eq!(check(Offset(3), NOW), (vec![Offset(1), Offset(2)], NOW + DAY_MS));
    assert_eq!(check(Offset(1), NOW + DAY_MS), (vec![Offset(1), Offset(2)], i64::MAX));
    assert_eq!(check(Offset(2), NOW + DAY_MS), (vec![Offset(2)], i64::MAX));
    assert_eq!(check(Offset(3), NOW + DAY_MS), (vec![], i64::MAX));
}

#[test]
fn wrong_first_dirty_offset_does_not_resurrect_deleted_key() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    append(&mut log, Compression::None, &[("gone", Some("v"))]);
    append(&mut log, Compression::None, &[("gone", None)]);
    // The cleaner checkpoint wrongly claims that these two records are compacted.
    for now_ms in [NOW, NOW + DAY_MS] {
        fill(&mut log, 10);
        compact(&mut log, 2, compaction_options(), now_ms).expect("compaction should be due");
    }
    assert!(records(&log).iter().all(|record| record.offset >= 2), "{:?}", records(&log));
}

#[test]
fn compaction_respects_lag_and_dirty_ratio() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    (0..20).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n}")))]));
    let with_min_lag = CompactionOptions { min_compaction_lag_ms: 1000, ..compaction_options() };
    assert_eq!(compact(&mut log, 0, with_min_lag.clone(), NOW + 999), None);
    let compacted = compact(&mut log, 0, with_min_lag, NOW + 1000).expect("compaction should be due");
    let high_ratio = CompactionOptions { min_cleanable_dirty_ratio: 0.99, ..compaction_options() };
    (0..10).for_each(|n| append(&mut log, Compression::None, &[(&format!("{n}"), Some("v"))]));
    assert_eq!(compact(&mut log, compacted.first_dirty_offset, high_ratio.clone(), NOW + 5000), None);
    let overdue = CompactionOptions { max_compaction_lag_ms: 4999, ..high_ratio };
    assert!(compact(&mut log, compacted.first_dirty_offset, overdue, NOW + 5000).is_some());
}

#[test]
fn empty_segment_does_not_block_retention() {
    let disk = disk();
    let options = LogOptions { retention_ms: DAY_MS, ..small_segments() };
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    // The records exceed one segment, so compaction cannot merge them all.
    (0..30).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n:0200}")))]));
    compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    assert_eq!(
        disk.open(&dir().join(&log_names(&disk)[0]), OpenMode::Read)
            .expect("open the file")
            .len()
            .expect("get the file size"),
        0
    );
    assert_eq!(log.oldest_expires_ms().expect("compute the expiration time"), Some(NOW + DAY_MS));
    assert_eq!(log.apply_retention(NOW + DAY_MS, Offset(30)).expect("apply retention").removed_segments, 0);
    assert_eq!(log.log_start_offset(), 0);
    while log.apply_retention(NOW + DAY_MS + 1, Offset(30)).expect("apply retention").removed_segments > 0 {}
    assert_eq!(log.log_start_offset(), 30);
}

#[test]
fn only_durable_committed_segments_are_compacted() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    (0..20).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n}")))]));
    let is_due = |log: &Log| {
        log.plan_compaction(Offset(0), Offset(20), compaction_options(), NOW).expect("plan compaction").is_some()
    };
    assert!(
        !is_due(&log),
        "unflushed segments must not be compacted, because recovery would treat the gaps as a torn tail"
    );
    sync(&mut log);
    assert!(is_due(&log));
    assert!(
        log.plan_compaction(Offset(0), Offset(1), compaction_options(), NOW).expect("plan compaction").is_none(),
        "segments above the high watermark must not be compacted"
    );
}

#[test]
fn producer_last_batch_is_retained_when_empty() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    let produce = |log: &mut Log, sequence| {
        let builder =
            BatchBuilder::new().base_offset(log.log_end_offset()).leader_epoch(LeaderEpoch(0)).producer(9, 0, sequence);
        let mut builder = builder;
        builder.push(NOW, Some(b"k"), Some(b"v"), &[]);
        append_bytes(log, &builder.build().expect("build the batch"));
    };
    (0..3).for_each(|sequence| produce(&mut log, sequence));
    (0..20).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n}")))]));
    compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    let left: Vec<_> = read_all(&log).iter().map(|b| header_of(b)).filter(|h| h.producer_id == 9).collect();
    assert_eq!(left.iter().map(|h| (h.base_sequence, h.records_count)).collect::<Vec<_>>(), [(2, 0)]);
}

/// Appends one record with key `k` from a new producer that never writes again.
fn append_from_new_producer(log: &mut Log, value_len: usize) {
    let offset = log.log_end_offset();
    let mut builder = BatchBuilder::new().base_offset(offset).leader_epoch(LeaderEpoch(0)).producer(offset.0, 0, 0);
    builder.push(NOW + offset.0, Some(b"k"), Some(&vec![b'v'; value_len]), &[]);
    append_bytes(log, &builder.build().expect("build the batch"));
}

#[test]
fn segments_emptied_by_compaction_are_merged() {
    let disk = disk();
    let options = LogOptions { segment_bytes: 1000, ..options() };
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    (0..30).for_each(|_| append_from_new_producer(&mut log, 600));
    assert_eq!(log_names(&disk).len(), 30, "each segment should contain one batch");
    compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    // Compaction leaves only the headers of the first 28 batches, and 16 such empty batches fill a segment. Only the
    // last compacted segment and the active segment still contain a record.
    let first_offsets = [0, 16, 28, 29];
    assert_eq!(log_names(&disk), first_offsets.map(|offset| format!("{offset:020}.log")));
    sync(&mut log);
    let check = |log: &Log| {
        let headers: Vec<_> = read_all(log).iter().map(|batch| header_of(batch)).collect();
        let found = headers.iter().map(|header| (header.base_offset, header.producer_id, header.records_count));
        assert!(found.eq((0..30).map(|offset| (Offset(offset), offset, i32::from(offset >= 28)))), "{headers:?}");
        for from in 0..30 {
            assert_eq!(
                header_of(&log.reader().read(Offset(from), 1, true, Offset(30)).expect("read from the log"))
                    .base_offset,
                from
            );
        }
        let found = log
            .reader()
            .offset_for_timestamp(NOW + 3, Offset(30))
            .expect("look up the timestamp")
            .expect("a record should match");
        assert_eq!((found.offset, found.timestamp), (Offset(28), NOW + 28));
    };
    check(&log);
    for last_shutdown in [LastShutdown::Unclean, LastShutdown::Clean] {
        check(&open(&disk, &options, with_recovery_point(30), last_shutdown).0);
    }
}

#[test]
fn empty_last_batch_lets_readers_reach_log_end() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    // These records have no key, so compaction removes them all. The failed append below rolls a new active segment and
    // leaves it empty.
    append_some(&mut log, 20, 100);
    let rule = FaultRule {
        call: DiskCall::Write,
        path_contains: "20.log".into(),
        after: 0,
        times: 1,
        failure: Failure::NoSpace,
    };
    disk.inject_fault(rule);
    let rejected = batch(20, Compression::None, &[NOW], 400);
    log.append(&header_of(&rejected), &rejected[HEADER_LEN..], NOW).expect_err("append should fail on a full disk");
    compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    let left: Vec<_> = read_all(&log).iter().map(|batch| header_of(batch)).collect();
    assert_eq!(
        left.iter().map(|header| (header.next_offset(), header.records_count)).collect::<Vec<_>>(),
        [(Offset(20), 0)]
    );
}

#[test]
fn crash_after_compaction_leaves_no_stale_indexes() {
    let hour_ms = 3_600_000;
    let disk = disk();
    let options = LogOptions { segment_ms: hour_ms / 2, ..LogOptions::default() };
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    // All segments have the same size and keys, so the compacted segment has the same size as the original first
    // segment.
    for (hour, key) in (0..5).flat_map(|hour| (0..10).map(move |key| (hour, key))) {
        let mut builder = BatchBuilder::new().base_offset(log.log_end_offset()).leader_epoch(LeaderEpoch(0));
        builder.push(NOW + hour * hour_ms, Some(format!("k{key}").as_bytes()), Some(b"value"), &[]);
        append_bytes(&mut log, &builder.build().expect("build the batch"));
    }
    let stale_ticket = log.sync_ticket().expect("log should have unflushed writes");
    compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    stale_ticket.run().expect("run the sync ticket");
    let newest = |log: &Log| {
        let found =
            log.reader().offset_for_timestamp(NOW + 3 * hour_ms, log.log_end_offset()).expect("look up the timestamp");
        found.map(|found| (found.offset, found.timestamp - NOW))
    };
    assert_eq!(newest(&log), Some((Offset(30), 3 * hour_ms)));
    drop(log);
    disk.crash(CrashMode::Process);
    let (log, _) = open(&disk, &options, with_recovery_point(50), LastShutdown::Unclean);
    assert_eq!(newest(&log), Some((Offset(30), 3 * hour_ms)));
}

#[test]
fn corrupt_log_is_not_compacted() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    (0..20).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n}")))]));
    sync(&mut log);
    disk.corrupt(&dir().join(&log_names(&disk)[0]), |bytes| bytes[66] ^= 1).expect("modify the file");
    let compaction = log
        .plan_compaction(Offset(0), Offset(20), compaction_options(), NOW)
        .expect("plan compaction")
        .expect("compaction should be due");
    let result = compaction.run(&|| true, |_| panic!("no segment should be replaced"));
    assert!(matches!(result, Err(CompactionError::Corrupt { .. })), "{result:?}");
    assert!(
        log.plan_compaction(Offset(0), Offset(20), compaction_options(), NOW).expect("plan compaction").is_none(),
        "compaction should not be retried on a corrupt log"
    );
    assert!(names(&disk).iter().all(|name| !name.ends_with(".cleaned")), "{:?}", names(&disk));
}

/// A segment that is found corrupt during compaction must not be replaced until it is repaired, because the corruption
/// is recorded by byte position in the original file.
#[test]
fn segment_corrupted_during_compaction_is_not_replaced() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    (0..20).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n}")))]));
    let before = read_all(&log);
    sync(&mut log);
    let compaction = log
        .plan_compaction(Offset(0), Offset(20), compaction_options(), NOW)
        .expect("plan compaction")
        .expect("compaction should be due");
    let path = dir().join(&log_names(&disk)[0]);
    let result = compaction.run(&|| true, |cleaned| {
        if log.corrupt_ranges().is_empty() {
            disk.corrupt(&path, |bytes| bytes[66] ^= 1).expect("modify the file");
            assert!(log.reader().read(Offset(0), 1000, true, Offset(20)).is_err());
        }
        log.replace_segments(cleaned)
    });
    assert!(matches!(result, Err(CompactionError::Aborted)), "{result:?}");
    let range = log.corrupt_ranges()[0];
    assert!(log.repair(&range, &before[0], NOW).expect("repair should not return an error"));
    assert_eq!(read_all(&log)[0], before[0]);
}

#[test]
fn compaction_does_not_restore_deleted_segments() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    (0..30).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n}")))]));
    sync(&mut log);
    let compaction = log
        .plan_compaction(Offset(0), Offset(30), compaction_options(), NOW)
        .expect("plan compaction")
        .expect("compaction should be due");
    log.advance_log_start(Offset(25));
    log.apply_retention(NOW, Offset(30)).expect("apply retention");
    let left = log_names(&disk);
    // Compaction either fails to open the deleted files or finds that they are no longer part of the log.
    _ = compaction.run(&|| true, |cleaned| log.replace_segments(cleaned));
    assert_eq!(log_names(&disk), left);
    assert!(names(&disk).iter().all(|name| !name.contains("cleaned")), "{:?}", names(&disk));
}

/// Appends `count` records with an unrelated key, to fill segments.
fn fill(log: &mut Log, count: usize) {
    (0..count).for_each(|n| append(log, Compression::None, &[("fill", Some(&format!("{n:40}")))]));
}

#[test]
fn concurrent_retention_does_not_resurrect_deleted_key() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    fill(&mut log, 4);
    append(&mut log, Compression::None, &[("gone", Some("v"))]);
    fill(&mut log, 12);
    append(&mut log, Compression::None, &[("gone", None)]);
    fill(&mut log, 12);
    sync(&mut log);
    // Compaction plans to merge all segments into one, and retention deletes the first of them concurrently.
    log.set_options(LogOptions { segment_bytes: 1 << 20, ..small_segments() });
    let compaction = log
        .plan_compaction(Offset(0), log.log_end_offset(), compaction_options(), NOW)
        .expect("plan compaction")
        .expect("compaction should be due");
    let result = compaction.run(&|| true, |cleaned| {
        log.advance_log_start(Offset(4));
        log.apply_retention(NOW, log.log_end_offset()).expect("apply retention");
        log.replace_segments(cleaned)
    });
    assert!(
        matches!(result, Err(CompactionError::Aborted)),
        "compaction should abort after retention deleted one of its segments: {result:?}"
    );
}

/// The log is truncated during compaction. That removes the newer record for a key, so compaction must not remove the
/// older one.
#[test]
fn truncation_during_compaction_keeps_older_record() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    append(&mut log, Compression::None, &[("a", Some("old"))]);
    fill(&mut log, 12);
    append(&mut log, Compression::None, &[("a", Some("new"))]);
    fill(&mut log, 12);
    sync(&mut log);
    let compaction = log
        .plan_compaction(Offset(0), log.log_end_offset(), compaction_options(), NOW)
        .expect("plan compaction")
        .expect("compaction should be due");
    let result = compaction.run(&|| true, |cleaned| {
        log.truncate_to(Offset(13)).expect("truncate the log");
        log.replace_segments(cleaned)
    });
    assert!(matches!(result, Err(CompactionError::Aborted)), "{result:?}");
    assert_eq!(table(&records(&log)).get(&b"a"[..]), Some(&b"old".to_vec()));
    assert!(names(&disk).iter().all(|name| !name.ends_with(".cleaned")), "{:?}", names(&disk));
}

#[test]
fn truncation_during_compaction_is_not_corruption() {
    type Change = fn(&mut Log);
    let truncate: Change = |log| log.truncate_to(Offset(2)).expect("truncate the log");
    let reset: Change = |log| log.truncate_fully_and_start_at(Offset(0), NOW).expect("reset the log");
    for change in [truncate, reset] {
        let disk = disk();
        let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
        fill(&mut log, 20);
        sync(&mut log);
        let compaction = log
            .plan_compaction(Offset(0), Offset(20), compaction_options(), NOW)
            .expect("plan compaction")
            .expect("compaction should be due");
        let (log, changed) = (RefCell::new(log), Cell::new(false));
        let should_continue = || {
            if !changed.replace(true) {
                change(&mut log.borrow_mut());
            }
            true
        };
        let result = compaction.run(&should_continue, |cleaned| log.borrow_mut().replace_segments(cleaned));
        assert!(matches!(result, Err(CompactionError::Aborted)), "{result:?}");
        let mut log = log.into_inner();
        assert_eq!(*log.corrupt_ranges(), []);
        fill(&mut log, 20);
        compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    }
}

#[test]
fn reset_reenables_compaction_after_corruption() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    fill(&mut log, 20);
    sync(&mut log);
    disk.corrupt(&dir().join(&log_names(&disk)[0]), |bytes| bytes[66] ^= 1).expect("modify the file");
    let compaction = log
        .plan_compaction(Offset(0), Offset(20), compaction_options(), NOW)
        .expect("plan compaction")
        .expect("compaction should be due");
    compaction
        .run(&|| true, |_| panic!("no segment should be replaced"))
        .expect_err("compaction should detect the corruption");
    log.truncate_fully_and_start_at(Offset(0), NOW).expect("reset the log");
    fill(&mut log, 20);
    compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
}

#[test]
fn tombstone_deletes_transactional_record() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    let mut builder = BatchBuilder::new().leader_epoch(LeaderEpoch(0)).producer(9, 0, 0).transactional();
    builder.push(NOW, Some(b"gone"), Some(b"v"), &[]);
    append_bytes(&mut log, &builder.build().expect("build the batch"));
    let marker = Marker { producer_id: 9, producer_epoch: 0, marker_type: MarkerType::Commit, coordinator_epoch: 0 };
    log.append_marker(marker, LeaderEpoch(0), NOW).expect("append a marker");
    append(&mut log, Compression::None, &[("gone", None)]);
    fill(&mut log, 12);
    let first = compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    fill(&mut log, 12);
    compact(&mut log, first.first_dirty_offset, compaction_options(), NOW + 2 * DAY_MS)
        .expect("compaction should be due");
    assert!(records(&log).iter().all(|record| record.key.as_deref() != Some(b"gone")));
}

#[test]
fn max_timestamp_ignores_compacted_records() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    let mut builder = BatchBuilder::new().leader_epoch(LeaderEpoch(0)).producer(9, 0, 0);
    builder.push(NOW + 1000, Some(b"fill"), Some(b"v"), &[]);
    append_bytes(&mut log, &builder.build().expect("build the batch"));
    let mut builder = BatchBuilder::new().base_offset(Offset(1)).leader_epoch(LeaderEpoch(0));
    builder.push(NOW + 500, Some(b"latest"), Some(b"v"), &[]);
    append_bytes(&mut log, &builder.build().expect("build the batch"));
    fill(&mut log, 12);
    compact(&mut log, 0, compaction_options(), NOW).expect("compaction should be due");
    let found = log
        .reader()
        .max_timestamp(log.log_end_offset())
        .expect("look up the maximum timestamp")
        .expect("a record should match");
    assert_eq!((found.offset, found.timestamp), (Offset(1), NOW + 500));
}

#[test]
fn overdue_compaction_remains_due_after_abort() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    (0..30).for_each(|n| append(&mut log, Compression::None, &[("k", Some(&format!("{n:0200}")))]));
    sync(&mut log);
    let compaction = log
        .plan_compaction(Offset(0), Offset(30), compaction_options(), NOW)
        .expect("plan compaction")
        .expect("compaction should be due");
    let replaced = Cell::new(0);
    let result = compaction.run(&|| replaced.get() == 0, |cleaned| {
        replaced.set(replaced.get() + 1);
        log.replace_segments(cleaned)
    });
    assert!(matches!(result, Err(CompactionError::Aborted)) && replaced.get() == 1, "{result:?}");
    let overdue =
        CompactionOptions { min_cleanable_dirty_ratio: 1.0, max_compaction_lag_ms: 1000, ..compaction_options() };
    assert!(log.plan_compaction(Offset(0), Offset(30), overdue, NOW + 1001).expect("plan compaction").is_some());
}

#[test]
fn full_disk_leaves_log_unchanged() {
    let disk = disk();
    let (mut log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
    fill(&mut log, 30);
    sync(&mut log);
    let before = read_all(&log);
    let compaction = || {
        log.plan_compaction(Offset(0), Offset(30), compaction_options(), NOW)
            .expect("plan compaction")
            .expect("compaction should be due")
    };
    let (first, second) = (compaction(), compaction());
    let low_space = CompactionOptions { min_free_bytes: u64::MAX, ..compaction_options() };
    let low_space = log
        .plan_compaction(Offset(0), Offset(30), low_space, NOW)
        .expect("plan compaction")
        .expect("compaction should be due");
    assert!(matches!(low_space.run(&|| true, |_| panic!("no segment should be written")), Err(CompactionError::Io(_))));
    let failure = Failure::NoSpace;
    disk.inject_fault(FaultRule {
        call: DiskCall::Entry,
        path_contains: ".log.cleaned".into(),
        after: 0,
        times: 1,
        failure,
    });
    let result = first.run(&|| true, |cleaned| log.replace_segments(cleaned));
    assert!(matches!(result, Err(CompactionError::Replace(_))), "{result:?}");
    assert_eq!((log.is_failed(), disk.pending_fault_rules()), (false, 0));
    assert!(read_all(&log) == before);
    second
        .run(&|| true, |cleaned| log.replace_segments(cleaned))
        .expect("compaction should succeed once disk space is available");
}

/// A log that receives random records and is compacted periodically, with a copy of every record written.
struct Fixture {
    disk: SimDisk,
    log: Log,
    rng: Rng,
    first_dirty: Offset,
    now_ms: i64,
    all_records: Vec<Record>,
}

impl Fixture {
    fn new(seed: u64) -> Self {
        let disk = disk();
        let (log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Clean);
        Fixture { disk, log, rng: Rng(seed), first_dirty: Offset(0), now_ms: NOW, all_records: Vec::new() }
    }

    fn write(&mut self) {
        for _ in 0..5 + self.rng.below(30) {
            let changes: Vec<_> = (0..1 + self.rng.below(4))
                .map(|_| {
                    (
                        format!("{}", self.rng.below(12)),
                        (self.rng.below(4) > 0).then(|| self.rng.next_u64().to_string()),
                    )
                })
                .collect();
            let changes: Vec<_> = changes.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
            let codec = [Compression::None, Compression::Lz4][self.rng.below(2) as usize];
            append(&mut self.log, codec, &changes);
        }
        append_from_new_producer(&mut self.log, 10);
        let from = self.all_records.last().map_or(Offset(0), |record| record.offset + 1);
        self.all_records.extend(records(&self.log).into_iter().filter(|record| record.offset >= from));
    }

    fn compact(&mut self) {
        self.now_ms += [10, DAY_MS][self.rng.below(2) as usize];
        // Half of the compactions use an offset map that fits only a few keys.
        let dedupe_buffer_bytes = [1 << 20, 1][self.rng.below(2) as usize];
        let options = CompactionOptions { dedupe_buffer_bytes, ..compaction_options() };
        if let Some(compacted) = compact(&mut self.log, self.first_dirty, options, self.now_ms) {
            self.first_dirty = compacted.first_dirty_offset;
        }
    }

    /// Asserts that the log yields the same key-value state as all written records, and contains no other records.
    fn check(&self, log: &Log) {
        let retained = records(log);
        assert_eq!(table(&retained), table(&self.all_records));
        assert!(
            retained.iter().all(|record| self.all_records.contains(record)),
            "retained records should be unchanged"
        );
        assert_eq!(log.log_end_offset(), self.all_records.last().map_or(Offset(0), |record| record.offset + 1));
    }
}

#[test]
fn random_compactions_preserve_key_value_state() {
    for seed in 0..300 {
        let mut fixture = Fixture::new(seed);
        for _ in 0..6 {
            fixture.write();
            fixture.compact();
            fixture.check(&fixture.log);
        }
    }
}

/// Recovery relies on the latest producer snapshot to distinguish compaction gaps from records lost in a crash.
#[test]
fn snapshot_always_covers_compacted_range() {
    for seed in 0..6 {
        let mut fixture = Fixture::new(seed);
        fixture.write();
        fixture.compact();
        sync(&mut fixture.log);
        // Several segments roll before the next flush, and each roll schedules a producer snapshot.
        let before = fixture.all_records.clone();
        fixture.write();
        fixture.disk.record();
        sync(&mut fixture.log);
        let history = fixture.disk.history();
        let mut replay = history.replay();
        loop {
            for (mode, disk) in replay.images(replay.boundary() as u64, 24) {
                let (log, _) = open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Unclean);
                let end = before.last().map_or(Offset(0), |record| record.offset + 1);
                assert!(log.log_end_offset() >= end, "seed {seed}, boundary {}, {mode:?}", replay.boundary());
            }
            if replay.step().is_none() {
                break;
            }
        }
    }
}

#[test]
fn power_loss_during_compaction_loses_no_records() {
    let mut images = 0;
    for seed in 0..12 {
        let mut fixture = Fixture::new(seed);
        fixture.write();
        fixture.compact();
        fixture.write();
        sync(&mut fixture.log);
        fixture.disk.record();
        fixture.compact();
        sync(&mut fixture.log);
        let history = fixture.disk.history();
        let mut replay = history.replay();
        loop {
            let crashes = replay.images(replay.boundary() as u64, 8).collect::<Vec<_>>();
            for (mode, disk) in crashes.into_iter().chain([(CrashMode::Process, replay.image(CrashMode::Process, 0))]) {
                for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
                    let disk = disk.image(CrashMode::Process, 0);
                    let (log, recovery) = open(&disk, &small_segments(), with_recovery_point(0), last_shutdown);
                    assert_eq!(recovery.corrupt_ranges, [], "seed {seed}, boundary {}, {mode:?}", replay.boundary());
                    fixture.check(&log);
                    let left = names(&disk);
                    assert!(left.iter().all(|name| !name.contains(".log.")), "{left:?}");
                    // The recovered state must survive another power loss.
                    disk.crash(CrashMode::KeepNone);
                    fixture.check(&open(&disk, &small_segments(), with_recovery_point(0), LastShutdown::Unclean).0);
                    images += 1;
                }
            }
            if replay.step().is_none() {
                break;
            }
        }
        assert_eq!(fixture.disk.unsynced_renames(), Vec::<std::path::PathBuf>::new());
    }
    assert!(images > 1000, "{images}");
}
