//! Tests for segment rolling, retention, truncation, leader epochs and concurrent reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use chronik_env::block::BlockPool;
use chronik_env::fs::{Disk, OpenMode, read_exact_at};
use chronik_env::sim_disk::{DiskCall, Failure, FaultRule, Op, SimDisk};
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{AppendError, ChangeError, FileCache, LastShutdown, Log, LogOptions, ReadError, RetentionResult};

use crate::common::*;
use crate::compaction::compaction_options;

const DAY_MS: i64 = 24 * 3600 * 1000;

fn open_with(disk: &SimDisk, options: LogOptions) -> Log {
    open(disk, &options, with_recovery_point(0), LastShutdown::Clean).0
}

fn base_offsets(disk: &SimDisk) -> Vec<i64> {
    log_names(disk).iter().map(|name| name[..20].parse().expect("parse the base offset from the file name")).collect()
}

fn append_at(log: &mut Log, timestamp: i64) {
    let batch = batch(log.log_end_offset(), Compression::None, &[timestamp], 100);
    append_bytes(log, &batch);
}

#[test]
fn segment_rolls_at_segment_bytes() {
    let disk = disk();
    let one = batch(0, Compression::None, &[NOW], 100).len() as u32;
    let mut log = open_with(&disk, LogOptions { segment_bytes: 3 * one, ..options() });
    (0..7).for_each(|_| append_at(&mut log, NOW));
    assert_eq!(base_offsets(&disk), [0, 3, 6]);
    let large = batch(7, Compression::None, &[NOW], 1000);
    let result = log.append(&header_of(&large), &large[61..], NOW);
    assert!(matches!(result, Err(AppendError::LargerThanSegment { .. })), "{result:?}");
    append_at(&mut log, NOW);
    assert_eq!(
        (log.log_end_offset(), log.size_bytes()),
        (Offset(8), 8 * u64::from(one)),
        "the log should accept appends after a rejected batch"
    );
}

#[test]
fn zero_copy_slice_matches_regular_read() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { segment_bytes: 2_000_000, ..options() });
    let mut rng = Rng(3);
    for _ in 0..300 {
        let value_len = if rng.below(20) == 0 { 100 } else { 8_000 + rng.below(60_000) as usize };
        append_some(&mut log, 1, value_len);
    }
    let (reader, end, mut slices) = (log.reader(), log.log_end_offset(), 0);
    for _ in 0..2_000 {
        let (from, max_bytes) = (rng.below(300) as i64, rng.below(1_000_000) as usize);
        let before = (from + rng.below(60) as i64).min(end.0);
        let Some(slice) = reader.slice(Offset(from), max_bytes, Offset(before)) else { continue };
        let mut bytes = vec![0; slice.bytes.len];
        read_exact_at(&*slice.bytes.file, &mut bytes, slice.bytes.offset).expect("read the file");
        assert!(reader.read(Offset(from), max_bytes, false, Offset(before)).expect("read from the log") == bytes);
        let last = split(&bytes).pop().expect("slice should contain a batch");
        assert_eq!(slice.next_offset, header_of(&last).next_offset());
        slices += 1;
    }
    assert!(slices > 500, "{slices}");
    disk.corrupt(&dir().join(&log_names(&disk)[0]), |bytes| bytes[16] = 7).expect("modify the file");
    assert!(reader.slice(Offset(0), 1_000_000, end).is_none(), "a corrupt header should force a regular read");
}

#[test]
fn small_read_does_not_pin_large_buffer() {
    let (disk, pool) = (disk(), BlockPool::default());
    let files = FileCache::new(Arc::new(disk), pool.clone());
    let options = LogOptions { segment_bytes: 2_000_000, ..options() };
    let opened = Log::open_in(&files, dir(), TOPIC_ID, options, with_recovery_point(0), LastShutdown::Clean, NOW);
    let mut log = opened.expect("open the log").0;
    append_some(&mut log, 1, 100);
    append_some(&mut log, 1, 900_000);
    append_some(&mut log, 1, 100);
    let (reader, end) = (log.reader(), log.log_end_offset());
    // Three reads are tested: one that stops because the next batch exceeds `max_bytes`, one of the log's last batch,
    // and one whose first batch alone exceeds `max_bytes`.
    let kept = [(0, 600_000), (2, 600_000), (0, 1)].map(|(from, max_bytes)| {
        let read = || reader.read(Offset(from), max_bytes, true, end).expect("read from the log");
        drop(read());
        let free = pool.free_bytes();
        let kept = read();
        assert_eq!(pool.free_bytes(), free, "from {from}");
        kept
    });
    assert!(kept.iter().all(|batch| split(batch).len() == 1));
}

#[test]
fn segment_roll_time_is_spread_by_jitter() {
    const AGE_MS: i64 = 10_000;
    const JITTER_MS: i64 = 4_000;
    let rolls_by = |topic: &str, age_ms: i64| {
        let disk = disk();
        let options = LogOptions { segment_ms: AGE_MS, segment_jitter_ms: JITTER_MS, ..options() };
        let files = FileCache::new(Arc::new(disk.clone()), BlockPool::default());
        let path = dir().with_file_name(topic);
        let (mut log, _) =
            Log::open_in(&files, path.clone(), TOPIC_ID, options, with_recovery_point(0), LastShutdown::Clean, NOW)
                .expect("open the log");
        append_at(&mut log, NOW);
        append_at(&mut log, NOW + age_ms);
        disk.exists(&path.join("00000000000000000001.log")).expect("check whether the path exists")
    };
    let ages: Vec<i64> = (0..=AGE_MS + 1).collect();
    let roll_age = |topic: &str| ages.partition_point(|age_ms| !rolls_by(topic, *age_ms)) as i64;
    let roll_ages: Vec<i64> = (0..20).map(|n| roll_age(&format!("t-{n}"))).collect();
    assert!(roll_ages.iter().all(|at| (AGE_MS - JITTER_MS..=AGE_MS + 1).contains(at)), "{roll_ages:?}");
    let (first, last) = (
        roll_ages.iter().min().expect("roll ages should not be empty"),
        roll_ages.iter().max().expect("roll ages should not be empty"),
    );
    assert!(last - first > JITTER_MS / 2, "{roll_ages:?}");
    assert_eq!(roll_ages[3], roll_age("t-3"), "the jitter should be deterministic");
}

#[test]
fn segment_rolls_at_segment_ms() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { segment_ms: 1000, ..options() });
    for timestamp in [5000, 6000, 4000, 6001, 6500] {
        append_at(&mut log, timestamp);
    }
    assert_eq!(
        base_offsets(&disk),
        [0, 3],
        "segment age should be measured from the first batch's timestamp to the new batch's timestamp"
    );
    append_at(&mut log, 7001);
    append_at(&mut log, 7002);
    assert_eq!(base_offsets(&disk), [0, 3, 6]);
    log.close().expect("close the log");
    let mut log = open_with(&disk, LogOptions { segment_ms: 1000, ..options() });
    append_at(&mut log, 8002);
    append_at(&mut log, 8003);
    assert_eq!(base_offsets(&disk), [0, 3, 6, 8], "the first timestamp should be reloaded after a restart");
}

#[test]
fn segment_without_timestamps_rolls_by_wall_clock() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { segment_ms: 1000, ..options() });
    for now_ms in [NOW, NOW + 1000, NOW + 1001] {
        let batch = batch(log.log_end_offset(), Compression::None, &[-1], 100);
        log.append(&header_of(&batch), &batch[HEADER_LEN..], now_ms).expect("append a batch");
    }
    assert_eq!(base_offsets(&disk), [0, 2]);
}

#[test]
fn old_timestamps_do_not_roll_segment() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { segment_ms: DAY_MS, ..options() });
    for _ in 0..5 {
        append_at(&mut log, NOW - 30 * DAY_MS);
        log.apply_retention(NOW, log.log_end_offset())
            .and_then(|_| log.trim_memory(NOW))
            .expect("apply retention and trim memory");
    }
    assert_eq!(base_offsets(&disk), [0], "old record timestamps should not roll the segment");
}

#[test]
fn segment_rolls_when_index_is_full() {
    let disk = disk();
    let options = LogOptions { segment_index_bytes: 40, index_interval_bytes: 0, segment_bytes: 1 << 20, ..options() };
    let mut log = open_with(&disk, options);
    (0..12).for_each(|i| append_at(&mut log, NOW + i));
    // A 40-byte index fits five offset entries or three time entries. One time entry is reserved for the final entry
    // that is added when the segment rolls.
    assert_eq!(base_offsets(&disk), [0, 3, 6, 9]);
}

#[test]
fn retention_runs_concurrently_with_flush() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { retention_ms: DAY_MS, ..options() });
    append_at(&mut log, NOW);
    let ticket = log.sync_ticket().expect("log should have unflushed writes");
    let gate = disk.block_calls(DiskCall::SyncData, "leader-epoch-checkpoint.tmp");
    std::thread::scope(|threads| {
        let sync = threads.spawn(|| ticket.run());
        while gate.blocked_calls() == 0 {
            std::thread::yield_now();
        }
        // Retention deletes every segment, so it must roll and flush a new one.
        let retention = threads.spawn(|| log.apply_retention(NOW + 2 * DAY_MS, Offset(1)));
        while !retention.is_finished() && !names(&disk).iter().any(|name| name.starts_with("00000000000000000001.log"))
        {
            std::thread::yield_now();
        }
        drop(gate);
        sync.join().expect("thread should not panic").expect("run the sync ticket");
        assert_eq!(retention.join().expect("thread should not panic").expect("apply retention").removed_segments, 1);
    });
}

#[test]
fn retention_deletes_limited_segments_per_call() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { retention_ms: DAY_MS, segment_bytes: 200, ..options() });
    (0..40).for_each(|_| append_at(&mut log, NOW));
    let mut removed = Vec::new();
    while removed.last() != Some(&0) {
        removed.push(log.apply_retention(NOW + 2 * DAY_MS, Offset(40)).expect("apply retention").removed_segments);
    }
    assert_eq!(removed, [16, 16, 8, 0]);
    assert_eq!(base_offsets(&disk), [40]);
}

#[test]
fn time_retention_uses_max_timestamp() {
    let disk = disk();
    let options = LogOptions { retention_ms: DAY_MS, segment_bytes: 400, ..options() };
    let mut log = open_with(&disk, options.clone());
    for timestamp in [NOW, NOW + 10, NOW + 500, NOW + 20, NOW + 1000, NOW + 1000] {
        append_at(&mut log, timestamp);
    }
    assert_eq!(base_offsets(&disk), [0, 2, 4]);
    assert_eq!(
        log.apply_retention(NOW + DAY_MS + 10, Offset(6)).expect("apply retention").removed_segments,
        0,
        "a segment exactly retention.ms old should be kept"
    );
    let retained = log.apply_retention(NOW + DAY_MS + 400, Offset(6)).expect("apply retention");
    assert_eq!(retained, RetentionResult { log_start_offset: Offset(2), removed_bytes: 2 * 170, removed_segments: 1 });
    assert_eq!(
        log.apply_retention(NOW + 2 * DAY_MS, Offset(3)).expect("apply retention").removed_segments,
        0,
        "a segment that extends past the high watermark should be kept"
    );
    assert_eq!(base_offsets(&disk), [2, 4]);
    let retained = log.apply_retention(NOW + 2 * DAY_MS, Offset(6)).expect("apply retention");
    assert_eq!((retained.log_start_offset, retained.removed_segments), (Offset(6), 2));
    assert_eq!(base_offsets(&disk), [6], "an empty segment should preserve the log end offset");
    let (mut log, _) = open(&disk, &options, with_recovery_point(6), LastShutdown::Unclean);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(6), Offset(6)));
    append_at(&mut log, NOW);
    assert_eq!(log.log_end_offset(), 7);
}

#[test]
fn size_retention_keeps_at_least_retention_bytes() {
    let disk = disk();
    let options = LogOptions { retention_bytes: 800, segment_bytes: 400, ..options() };
    let mut log = open_with(&disk, options.clone());
    (0..9).for_each(|i| append_at(&mut log, NOW + i));
    assert_eq!((base_offsets(&disk), log.size_bytes()), (vec![0, 2, 4, 6, 8], 9 * 170));
    assert_eq!(log.apply_retention(NOW, Offset(9)).expect("apply retention").log_start_offset, 4);
    assert_eq!(log.size_bytes(), 5 * 170, "deleting another segment would leave less than retention.bytes");
    log.set_options(LogOptions { delete: false, retention_bytes: 0, retention_ms: 0, ..options });
    assert_eq!(
        log.apply_retention(NOW + DAY_MS, Offset(9)).expect("apply retention").removed_segments,
        0,
        "retention limits should not apply without cleanup.policy=delete"
    );
    log.advance_log_start(Offset(8));
    assert_eq!(
        log.apply_retention(NOW + DAY_MS, Offset(9)).expect("apply retention").removed_segments,
        2,
        "segments below the log start offset should always be deleted"
    );
    assert_eq!(base_offsets(&disk), [8]);
    assert_eq!(log.epochs().entries().iter().map(|e| e.start_offset).collect::<Vec<_>>(), [8]);
}

#[test]
fn log_start_offset_is_monotonic_and_capped_at_log_end() {
    let mut log = open_clean(&disk());
    (0..9).for_each(|_| append_at(&mut log, NOW));
    for (requested, expected) in [(3, 3), (2, 3), (20, 9), (0, 9)] {
        log.advance_log_start(Offset(requested));
        assert_eq!(log.log_start_offset(), expected);
    }
    assert_eq!(
        log.apply_retention(NOW, Offset(9)).expect("apply retention").removed_segments,
        0,
        "the active segment should be kept"
    );
}

#[test]
fn retention_deletes_all_files_of_a_segment() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { segment_bytes: 400, ..options() });
    (0..9).for_each(|i| append_at(&mut log, NOW + i));
    sync(&mut log);
    let all = names(&disk).len();
    log.advance_log_start(Offset(9));
    log.apply_retention(NOW, Offset(9)).expect("apply retention");
    sync(&mut log);
    assert_eq!(names(&disk).len(), all - 4 * 3, "{:?}", names(&disk));
    assert!(names(&disk).iter().all(|name| !name.contains("deleted")));
}

fn append_epoch(log: &mut Log, epoch: i32) {
    let batch = batch(log.log_end_offset(), Compression::None, &[NOW], 100);
    let header = BatchHeader { partition_leader_epoch: LeaderEpoch(epoch), ..header_of(&batch) };
    log.append(&header, &batch[61..], NOW).expect("append a batch");
}

#[test]
fn epoch_end_offset_is_start_of_next_epoch() {
    let disk = disk();
    let mut log = open_clean(&disk);
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(0)), (LeaderEpoch::UNKNOWN, Offset::UNKNOWN));
    for epoch in [2, 2, 5, 5, 5, 7] {
        append_epoch(&mut log, epoch);
    }
    let end_offsets = |log: &Log| [-1, 0, 2, 3, 5, 6, 7, 8].map(|epoch| log.end_offset_for_epoch(LeaderEpoch(epoch)));
    let expected = [(-1, -1), (0, 0), (2, 2), (2, 2), (5, 5), (5, 5), (7, 6), (-1, -1)]
        .map(|(epoch, end)| (LeaderEpoch(epoch), Offset(end)));
    assert_eq!(end_offsets(&log), expected);
    log.assign_epoch(LeaderEpoch(8));
    assert_eq!(
        log.end_offset_for_epoch(LeaderEpoch(8)),
        (LeaderEpoch(8), Offset(6)),
        "the current epoch should be known before its first batch"
    );
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(7)), (LeaderEpoch(7), Offset(6)));
    let stale = batch(6, Compression::None, &[NOW], 1);
    let result = log.append(&header_of(&stale), &stale[61..], NOW);
    assert!(
        matches!(result, Err(AppendError::StaleLeaderEpoch { epoch: LeaderEpoch(0), latest: LeaderEpoch(7) })),
        "{result:?}"
    );
    log.close().expect("close the log");
    for (last_shutdown, recovery_point) in
        [(LastShutdown::Clean, 6), (LastShutdown::Unclean, 0), (LastShutdown::Unclean, 4)]
    {
        let (log, _) = open(&disk, &options(), with_recovery_point(recovery_point), last_shutdown);
        assert_eq!(end_offsets(&log), expected, "{last_shutdown:?}");
    }
    let (mut log, _) = open(&disk, &options(), with_recovery_point(0), LastShutdown::Clean);
    log.truncate_to(Offset(3)).expect("truncate the log");
    assert_eq!(
        (log.latest_epoch(), log.end_offset_for_epoch(LeaderEpoch(5)), log.end_offset_for_epoch(LeaderEpoch(7))),
        (LeaderEpoch(5), (LeaderEpoch(5), Offset(3)), (LeaderEpoch::UNKNOWN, Offset::UNKNOWN))
    );
    append_epoch(&mut log, 6);
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(5)), (LeaderEpoch(5), Offset(3)));
}

#[test]
fn truncation_rolls_back_records_and_producer_state() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { segment_bytes: 400, ..options() });
    for sequence in 0..20 {
        let batch = idempotent_batch(log.log_end_offset(), 1, 0, 2 * sequence, 2);
        append_bytes(&mut log, &batch);
    }
    let batches = read_all(&log);
    log.close().expect("close the log");
    log.advance_log_start(Offset(3));
    assert!(matches!(
        log.truncate_to(Offset(2)),
        Err(ChangeError::BelowLogStart { offset: Offset(2), log_start_offset: Offset(3) })
    ));
    log.truncate_to(Offset(17)).expect("truncate the log");
    assert_eq!(log.log_end_offset(), 16, "truncation inside a batch should remove the whole batch");
    assert_eq!(read_range(&log, 4, 16), batches[2..8]);
    let expected = header_of(&idempotent_batch(0, 1, 0, 16, 2));
    assert!(log.producers().check(&expected, NOW).is_ok());
    assert!(
        log.producers().check(&header_of(&idempotent_batch(0, 1, 0, 18, 2)), NOW).is_err(),
        "the batch with sequence 16 should be removed from the producer state"
    );
    assert!(log_names(&disk).last().expect("log should have a segment") <= &format!("{:020}.log", 16));
    assert_eq!(log.synced_offset(), 16);
    log.truncate_to(Offset(3)).expect("truncate the log");
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(3), Offset(3)));
    append_bytes(&mut log, &batch(3, Compression::None, &[NOW], 5));
    let (log, recovery) = open(&disk, &options(), with_recovery_point(3), LastShutdown::Unclean);
    assert_eq!((log.log_end_offset(), recovery.corrupt_ranges.len()), (Offset(4), 0));
}

#[test]
fn ticket_covers_only_earlier_appends() {
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 2, 10);
    let ticket = log.sync_ticket().expect("log should have unflushed writes");
    append_some(&mut log, 3, 10);
    assert_eq!((ticket.end_offset(), log.synced_offset()), (Offset(2), Offset(0)));
    ticket.run().expect("run the sync ticket");
    log.complete_sync(&ticket);
    assert_eq!(log.synced_offset(), 2);
    let rest = log.sync_ticket().expect("log should have unflushed writes");
    assert_eq!(rest.end_offset(), 5);
    rest.run().expect("run the sync ticket");
    log.complete_sync(&rest);
    assert!(log.sync_ticket().is_none() && !log.is_failed());
    log.complete_sync(&ticket);
    assert_eq!(log.synced_offset(), 5, "completing a ticket twice should have no effect");
}

#[test]
fn full_disk_rejects_appends_until_space_is_freed() {
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 5, 100);
    let used: usize = names(&disk).iter().map(|name| contents(&disk, name).len()).sum();
    disk.set_capacity(used as u64 + 200);
    let next = batch(5, Compression::None, &[NOW], 300);
    assert!(matches!(log.append(&header_of(&next), &next[61..], NOW), Err(AppendError::ResourceExhausted(_))));
    assert!(!log.is_failed());
    disk.set_capacity(1 << 30);
    append_some(&mut log, 40, 100);
    log.close().expect("close the log");
    let batches = read_all(&log);
    let (log, recovery) = open(&disk, &options(), with_recovery_point(0), LastShutdown::Unclean);
    assert_eq!((recovery.truncated_at, recovery.corrupt_ranges.len(), log.log_end_offset()), (None, 0, Offset(45)));
    assert_eq!(read_all(&log), batches);
}

/// Appends 60 batches with periodic flushes, while `call` fails once with `ENOSPC` after `after` successful calls.
/// Returns the number of rejected appends.
fn append_with_enospc(call: DiskCall, after: u64) -> u32 {
    let disk = disk();
    let mut log = open_clean(&disk);
    disk.inject_fault(FaultRule { call, path_contains: String::new(), after, times: 1, failure: Failure::NoSpace });
    let (mut batches, mut rejected) = (Vec::new(), 0);
    while batches.len() < 60 {
        let next = batch(batches.len() as i64, Compression::None, &[NOW], 250);
        match log.append(&header_of(&next), &next[61..], NOW) {
            Ok(()) => batches.push(next.to_vec()),
            Err(AppendError::ResourceExhausted(_)) => rejected += 1,
            Err(other) => panic!("{call:?}, after {after}: {other}"),
        }
        if batches.len() % 10 == 0 {
            sync(&mut log);
        }
    }
    disk.clear_faults();
    log.close().expect("close the log");
    for (last_shutdown, recovery_point) in [(LastShutdown::Clean, 60), (LastShutdown::Unclean, 0)] {
        let (log, recovery) = open(&disk, &options(), with_recovery_point(recovery_point), last_shutdown);
        assert_eq!((recovery.truncated_at, recovery.new_corrupt_ranges), (None, 0), "{call:?}, after {after}");
        assert_eq!(read_all(&log), batches, "{call:?}, after {after}");
    }
    rejected
}

#[test]
fn enospc_is_recovered_by_later_append_or_flush() {
    for call in [DiskCall::Open, DiskCall::Write, DiskCall::Entry] {
        let rejected: u32 = (0..100).map(|after| append_with_enospc(call, after)).sum();
        assert!(rejected > 0, "ENOSPC in {call:?} should reject at least one append");
    }
}

#[test]
fn retention_on_full_disk_keeps_only_active_segment() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { retention_ms: 1000, ..options() });
    append_some(&mut log, 60, 250);
    sync(&mut log);
    let segments = log_names(&disk).len();
    disk.inject_fault(FaultRule {
        call: DiskCall::Open,
        path_contains: String::new(),
        after: 0,
        times: 1,
        failure: Failure::NoSpace,
    });
    let retained = log.apply_retention(i64::MAX, Offset(60)).expect("apply retention");
    assert_eq!((retained.removed_segments, log_names(&disk).len(), log.is_failed()), (segments - 1, 1, false));
    append_some(&mut log, 1, 250);
    assert_eq!(log.log_end_offset(), 61);
}

#[test]
fn close_on_full_disk_can_be_retried() {
    let mut failures = std::collections::BTreeMap::new();
    for (call, after) in
        [DiskCall::Open, DiskCall::Write, DiskCall::Entry].into_iter().flat_map(|c| (0..8).map(move |n| (c, n)))
    {
        let disk = disk();
        let mut log = open_with(&disk, LogOptions { segment_bytes: 1 << 20, ..options() });
        append_some(&mut log, 200, 250);
        disk.inject_fault(FaultRule { call, path_contains: String::new(), after, times: 1, failure: Failure::NoSpace });
        let first = log.close();
        assert!(!log.is_failed(), "{call:?}, after {after}: {first:?}");
        *failures.entry(format!("{call:?}")).or_insert(0) += u32::from(first.is_err());
        disk.clear_faults();
        append_some(&mut log, 1, 250);
        log.close().expect("close the log");
        assert_eq!(log.synced_offset(), 201);
        let batches = read_all(&log);
        let (log, recovery) = open(&disk, &options(), with_recovery_point(201), LastShutdown::Clean);
        assert_eq!((recovery.truncated_at, recovery.new_corrupt_ranges), (None, 0), "{call:?}, after {after}");
        assert_eq!(read_all(&log), batches, "{call:?}, after {after}");
    }
    assert!(
        failures.values().all(|failures| *failures > 0),
        "each injected fault should fail at least one close: {failures:?}"
    );
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 1, 250);
    disk.inject_fault(FaultRule {
        call: DiskCall::SyncData,
        path_contains: String::new(),
        after: 0,
        times: 1,
        failure: Failure::NoSpace,
    });
    assert!(log.close().is_err() && log.is_failed(), "a failed fsync should fail the log, even with ENOSPC");
}

#[test]
fn retention_creates_no_directory_entries() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { retention_bytes: 5_000, ..options() });
    append_some(&mut log, 60, 250);
    sync(&mut log);
    disk.record();
    let retained = log.apply_retention(NOW, Offset(60)).expect("apply retention");
    assert!(retained.removed_segments > 1 && retained.log_start_offset > 0);
    let creates_entry = |op: &&Op| matches!(op, Op::Create { .. } | Op::Rename { .. });
    assert_eq!(disk.history().ops().iter().find(creates_entry), None);
}

#[test]
fn file_open_failure_during_retention_is_retriable() {
    let mut failures = 0;
    for after in 0..8 {
        let disk = disk();
        let options = LogOptions { retention_ms: 1000, segment_ms: 1000, ..options() };
        let mut log = open_with(&disk, options.clone());
        append_some(&mut log, 60, 250);
        log.close().expect("close the log");
        drop(log);
        let (mut log, _) = open(&disk, &options, with_recovery_point(60), LastShutdown::Clean);
        disk.inject_fault(FaultRule {
            call: DiskCall::Open,
            path_contains: String::new(),
            after,
            times: 1,
            failure: Failure::NoSpace,
        });
        let late = NOW + 100_000;
        let result = log.apply_retention(late, Offset(60));
        failures += u32::from(result.is_err());
        assert!(!log.is_failed(), "after {after}: {result:?}");
        disk.clear_faults();
        log.apply_retention(late, Offset(60)).expect("apply retention");
        append_some(&mut log, 1, 250);
        log.close().expect("close the log");
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(60), Offset(61)), "after {after}");
    }
    assert!(failures > 0, "the injected fault should fail retention at least once");
}

#[test]
fn abandoned_log_writes_no_files_and_rejects_reads() {
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 60, 250);
    log.snapshot_producers();
    let (ticket, reader) = (log.sync_ticket().expect("log should have unflushed writes"), log.reader());
    assert!(reader.offset_for_timestamp(0, Offset(60)).expect("look up the timestamp").is_some());
    log.abandon();
    disk.remove_dir_all(&dir()).and_then(|()| disk.create_dir_all(&dir())).expect("recreate the partition directory");
    ticket.run().expect("run the sync ticket");
    assert!(names(&disk).is_empty(), "the ticket wrote into another log's directory: {:?}", names(&disk));
    let is_removed = |read: Option<ReadError>| matches!(read, Some(ReadError::Removed));
    // Simulate a new log in the recreated directory: empty files with the same names as those of the deleted log.
    for name in ["00000000000000000000.log", "00000000000000000000.index", "00000000000000000000.timeindex"] {
        disk.open(&dir().join(name), OpenMode::CreateNew).expect("open the file");
    }
    assert!(
        is_removed(reader.read(Offset(0), 1000, true, Offset(60)).err()),
        "a read should report neither data nor corruption from the other log"
    );
    assert!(
        is_removed(reader.read(Offset(0), 1000, true, Offset(0)).err())
            && is_removed(reader.read(Offset(61), 1000, true, Offset(99)).err())
    );
    assert!(
        is_removed(reader.offset_for_timestamp(0, Offset(60)).err())
            && is_removed(reader.max_timestamp(Offset(60)).err())
    );
    assert!(log.sync_ticket().is_none() && log.close().is_err());
}

#[test]
fn trailing_garbage_in_closed_segment_is_ignored() {
    let disk = disk();
    let mut log = open_clean(&disk);
    append_some(&mut log, 60, 100);
    log.close().expect("close the log");
    let batches = read_all(&log);
    let name = log_names(&disk)[0].clone();
    disk.corrupt(&dir().join(name), |bytes| bytes.extend_from_slice(&[7; 500])).expect("modify the file");
    for (last_shutdown, recovery_point) in
        [(LastShutdown::Clean, 60), (LastShutdown::Unclean, 0), (LastShutdown::Unclean, 60)]
    {
        let (log, recovery) = open(&disk, &options(), with_recovery_point(recovery_point), last_shutdown);
        assert_eq!((recovery.truncated_at, &recovery.corrupt_ranges[..]), (None, &[][..]));
        assert_eq!(read_all(&log), batches);
    }
}

#[test]
fn should_sync_reports_too_many_unflushed_files() {
    let disk = disk();
    let files = FileCache::with_limits(Arc::new(disk.clone()), BlockPool::default(), 9, 1000, u64::MAX);
    let mut logs: Vec<Log> = (0..4)
        .map(|n| {
            let dir = dir().with_file_name(format!("t-{n}"));
            Log::open_in(&files, dir, TOPIC_ID, options(), with_recovery_point(0), LastShutdown::Clean, NOW)
                .expect("open the log")
                .0
        })
        .collect();
    for (at, log) in logs.iter_mut().enumerate().take(3) {
        append_some(log, 1, 130);
        assert_eq!(log.should_sync(), at == 2, "log {at}: each log keeps one file and two directories open");
    }
    assert!(!logs[3].should_sync(), "a log without pending writes should not need a flush");
    sync(&mut logs[0]);
    assert!(!logs[1].should_sync());
}

#[test]
fn open_files_stay_within_limit() {
    let disk = disk();
    let files = FileCache::with_limits(Arc::new(disk.clone()), BlockPool::default(), 3, 1000, u64::MAX);
    let mut log = Log::open_in(&files, dir(), TOPIC_ID, options(), with_recovery_point(0), LastShutdown::Clean, NOW)
        .expect("open the log")
        .0;
    append_some(&mut log, 200, 130);
    sync(&mut log);
    assert!(log_names(&disk).len() > 5);
    let batches = read_all(&log);
    // A deleted file uses disk space until it is closed. The test deletes all segment files and measures the space that
    // is still in use, to find out how many of them are open.
    let space = |disk: &SimDisk| disk.space(&dir()).expect("query disk space").free_bytes;
    let lens: u64 = log_names(&disk).iter().map(|name| contents(&disk, name).len() as u64).sum();
    let before = space(&disk);
    for name in log_names(&disk) {
        disk.remove_file(&dir().join(name)).expect("delete the file");
    }
    let freed = space(&disk) - before;
    assert!(lens - freed <= 3 * 4000, "{} bytes in open files", lens - freed);
    assert_eq!(batches.len(), 200);
}

#[test]
fn concurrent_readers_see_only_complete_batches() {
    let disk = disk();
    let mut log = open_with(&disk, LogOptions { retention_bytes: 20_000, ..options() });
    append_some(&mut log, 1, 100);
    let (reader, done) = (log.reader(), Arc::new(AtomicBool::new(false)));
    let threads: Vec<_> = (0..2)
        .map(|_| {
            let (reader, done) = (reader.clone(), done.clone());
            std::thread::spawn(move || {
                let (mut next, mut seen) = (Offset(0), 0);
                let deadline = Instant::now() + Duration::from_secs(60);
                while !(done.load(Ordering::Acquire) && next == reader.log_end_offset()) {
                    assert!(Instant::now() < deadline, "reader is stuck at offset {next}");
                    match reader.read(next, 3000, true, Offset::MAX) {
                        Ok(read) => {
                            for batch in split(&read) {
                                assert_eq!(chronik_protocol::batch::crc_of(&batch), header_of(&batch).crc);
                                assert_eq!(header_of(&batch).base_offset, next);
                                next += 1;
                                seen += 1;
                            }
                            std::thread::yield_now();
                        }
                        Err(chronik_storage::ReadError::OutOfRange { log_start_offset, .. }) => next = log_start_offset,
                        Err(error) => panic!("{error}"),
                    }
                }
                seen
            })
        })
        .collect();
    for i in 0..4000 {
        append_some(&mut log, 1, 100 + i % 50);
        if i % 100 == 0 {
            sync(&mut log);
            log.apply_retention(NOW, log.log_end_offset()).expect("apply retention");
        }
    }
    done.store(true, Ordering::Release);
    for thread in threads {
        assert!(thread.join().expect("thread should not panic") > 0);
    }
    assert_eq!(*log.corrupt_ranges(), [], "readers should not report in-progress writes as corruption");
}

#[test]
fn directory_open_failure_does_not_fail_log() {
    let disk = disk();
    let one = batch(0, Compression::None, &[NOW], 100).len() as u32;
    let mut log = open_with(&disk, LogOptions { segment_bytes: one, retention_bytes: 0, ..options() });
    let cannot_open = || {
        disk.inject_fault(FaultRule {
            call: DiskCall::OpenDir,
            path_contains: String::new(),
            after: 0,
            times: 1,
            failure: Failure::NoSpace,
        })
    };
    append_at(&mut log, NOW);
    cannot_open();
    let next = batch(1, Compression::None, &[NOW], 100);
    let result = log.append(&header_of(&next), &next[HEADER_LEN..], NOW);
    assert!(matches!(result, Err(AppendError::ResourceExhausted(_))), "{result:?}");
    append_at(&mut log, NOW);
    sync(&mut log);
    cannot_open();
    assert!(log.apply_retention(NOW, Offset(2)).is_err() && !log.is_failed());
    assert_eq!(log_names(&disk).len(), 2, "no segment should be deleted");
    assert_eq!(log.apply_retention(NOW, Offset(2)).expect("apply retention").removed_segments, 2);
    assert_eq!((disk.pending_fault_rules(), log.is_failed()), (0, false));
}

#[test]
fn compaction_flushes_a_large_segment_in_small_steps() {
    let disk = disk();
    let options = LogOptions { segment_bytes: 5 << 20, ..LogOptions::default() };
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    for key in 0..60_u8 {
        let mut builder = BatchBuilder::new().base_offset(log.log_end_offset()).leader_epoch(LeaderEpoch(0));
        builder.push(NOW, Some(&[key.max(1)]), Some(&vec![0; 100_000]), &[]);
        append_bytes(&mut log, &builder.build().expect("build the batch"));
    }
    sync(&mut log);
    disk.record();
    let planned = log.plan_compaction(Offset(0), log.log_end_offset(), compaction_options(), NOW);
    let compaction = planned.expect("plan compaction").expect("compaction should be due");
    compaction.run(&|| true, |cleaned| log.replace_segments(cleaned)).expect("run compaction");

    let history = disk.history();
    let size = |op: &Op| if let Op::Write { data, .. } = op { data.len() } else { 0 };
    let steps = history.ops().split(|op| matches!(op, Op::SyncData { .. }));
    assert_eq!(steps.map(|ops| ops.iter().map(size).sum::<usize>() >> 20).max(), Some(1));
}
