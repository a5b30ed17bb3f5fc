//! Tests for recovery: torn tails, corruption, and directories that cannot be opened.

use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::types::Offset;
use chronik_storage::{
    CheckpointedOffsets, CorruptRange, LastShutdown, Log, LogOptions, OpenError, ReadError, RecoveryReport,
    SequenceCheck,
};

use crate::common::*;

/// Writes and flushes `count` single-record batches in 4,000-byte segments. Returns the log and the batches.
fn write_log(disk: &SimDisk, count: usize) -> (Log, Vec<Vec<u8>>) {
    let mut log = open_clean(disk);
    append_some(&mut log, count, 130);
    sync(&mut log);
    let batches = read_all(&log);
    (log, batches)
}

fn segment_of(disk: &SimDisk, offset: i64) -> String {
    let base = |name: &String| name[..20].parse::<i64>().expect("parse the base offset from the file name");
    log_names(disk).into_iter().rfind(|name| base(name) <= offset).expect("a segment should contain the offset")
}

/// Returns the segment file name, byte position and size of the batch that contains `offset`.
fn position_of(disk: &SimDisk, offset: i64) -> (String, u64, u64) {
    let name = segment_of(disk, offset);
    let mut position = 0;
    for batch in split(&contents(disk, &name)) {
        let len = batch.len() as u64;
        if header_of(&batch).last_offset() >= offset {
            return (name, position, len);
        }
        position += len;
    }
    panic!("no batch contains offset {offset}");
}

fn flip(disk: &SimDisk, name: &str, position: u64) {
    disk.corrupt(&dir().join(name), |bytes| bytes[position as usize] ^= 0x40).expect("modify the file");
}

/// Asserts that reading any offset in the corrupt `range` fails with an error that names the file and byte position of
/// the corruption, and that all other offsets are readable.
fn assert_only_corrupt(log: &Log, batches: &[Vec<u8>], range: &CorruptRange) {
    assert_eq!(read_range(log, log.log_start_offset(), range.from_offset), batches[..range.from_offset.0 as usize]);
    assert_eq!(read_range(log, range.to_offset, log.log_end_offset()), batches[range.to_offset.0 as usize..]);
    for offset in range.from_offset.until(range.to_offset) {
        match log.reader().read(offset, 1 << 20, true, log.log_end_offset()) {
            Err(ReadError::Corrupt { file, position }) => {
                assert_eq!((file, position), (dir().join(range.file_name()), range.from_position));
            }
            other => panic!("offset {offset}: {other:?}"),
        }
    }
    let before =
        log.reader().read(range.from_offset - 1, 1 << 20, true, log.log_end_offset()).expect("read from the log");
    assert_eq!(split(&before), batches[range.from_offset.0 as usize - 1..range.from_offset.0 as usize]);
}

#[test]
fn no_files_are_created_before_first_append() {
    let disk = disk();
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(42), recovery_point: Offset(0) };
    let (mut log, _) = open(&disk, &options(), checkpointed, LastShutdown::Unclean);
    assert_eq!((log.log_start_offset(), log.log_end_offset(), log.has_files()), (Offset(42), Offset(42), false));
    log.snapshot_producers();
    log.advance_log_start(Offset(50));
    assert!(log.sync_ticket().is_none());
    log.trim_memory(NOW).expect("trim memory");
    log.apply_retention(NOW, Offset(42)).expect("apply retention");
    log.truncate_to(Offset(42)).expect("truncate the log");
    log.close().expect("close the log");
    assert!(!disk.exists(&dir()).expect("check whether the path exists"));

    append_some(&mut log, 1, 10);
    let all = ["00000000000000000042.log", "partition.metadata"];
    assert_eq!(names(&disk), all);
    sync(&mut log);
    disk.crash(CrashMode::KeepNone);
    let (log, _) = open(&disk, &options(), checkpointed, LastShutdown::Unclean);
    assert_eq!(
        (log.log_start_offset(), log.log_end_offset()),
        (Offset(42), Offset(43)),
        "a flush should make the new directory entries durable"
    );
}

#[test]
fn log_with_all_records_deleted_is_not_scanned() {
    let disk = disk();
    let (mut log, _) = write_log(&disk, 100);
    log.advance_log_start(Offset(100));
    log.close().expect("close the log");
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(100), recovery_point: Offset(100) };
    let (log, recovery) = open(&disk, &options(), checkpointed, LastShutdown::Clean);
    assert_eq!((log.log_start_offset(), log.log_end_offset(), recovery.scanned_bytes), (Offset(100), Offset(100), 0));
}

#[test]
fn clean_open_scans_and_writes_nothing() {
    let disk = disk();
    let (mut log, batches) = write_log(&disk, 100);
    log.close().expect("close the log");
    disk.record();
    let (mut reopened, recovery) = open(&disk, &options(), with_recovery_point(100), LastShutdown::Clean);
    assert_eq!((reopened.log_end_offset(), recovery.scanned_bytes), (Offset(100), 0));
    assert_eq!(read_all(&reopened), batches);
    reopened.close().expect("close the log");
    assert_eq!(disk.history().ops(), [], "opening and closing an unchanged log should write nothing");
}

#[test]
fn small_log_restores_producers_without_snapshot() {
    let disk = disk();
    let mut log = open_clean(&disk);
    append_bytes(&mut log, &idempotent_batch(0, 7, 3, 5, 2));
    sync(&mut log);
    disk.record();
    log.close().expect("close the log");
    assert_eq!(disk.history().ops(), []);
    let (log, recovery) = open(&disk, &options(), with_recovery_point(2), LastShutdown::Clean);
    assert_eq!((log.log_end_offset(), recovery), (Offset(2), RecoveryReport::default()));
    let retry = header_of(&idempotent_batch(2, 7, 3, 5, 2));
    assert!(matches!(log.producers().check(&retry, NOW), Ok(SequenceCheck::Duplicate { base_offset: Offset(0), .. })));
}

#[test]
fn closing_large_log_writes_index_and_snapshot() {
    let disk = disk();
    let options = LogOptions { segment_bytes: 1 << 20, ..options() };
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    append_some(&mut log, 400, 130);
    sync(&mut log);
    log.close().expect("close the log");
    let all = names(&disk);
    assert!(
        ["00000000000000000000.index", "00000000000000000400.snapshot"]
            .iter()
            .all(|name| all.contains(&(*name).to_owned()))
    );
}

#[test]
fn torn_tail_is_truncated() {
    let disk = disk();
    let (_, batches) = write_log(&disk, 30);
    let (name, position, len) = position_of(&disk, 29);
    disk.corrupt(&dir().join(&name), |bytes| bytes.truncate((position + len - 1) as usize)).expect("modify the file");
    let (mut log, recovery) = open(&disk, &options(), with_recovery_point(5), LastShutdown::Unclean);
    assert_eq!((recovery.truncated_at, recovery.truncated_bytes), (Some(Offset(29)), len - 1));
    assert_eq!((recovery.saved_files.len(), recovery.corrupt_ranges.len()), (0, 0));
    assert_eq!(read_all(&log), batches[..29]);
    append_some(&mut log, 1, 130);
    assert_eq!(read_all(&log), batches, "appends should continue at the truncation offset");
}

#[test]
fn valid_batches_after_torn_batch_are_saved() {
    let disk = disk();
    let (_, batches) = write_log(&disk, 70);
    let (name, position, _) = position_of(&disk, 12);
    let later = log_names(&disk).into_iter().filter(|other| *other > name).collect::<Vec<_>>();
    assert!(later.len() >= 2, "test requires at least two later segments");
    flip(&disk, &name, position + 100);
    let tail = contents(&disk, &name)[position as usize..].to_vec();
    let later_contents: Vec<_> = later.iter().map(|name| contents(&disk, name)).collect();
    // The producer snapshots are deleted, because recovery would take them as proof that the early segments were
    // flushed.
    for name in names(&disk).iter().filter(|name| name.ends_with(".snapshot")) {
        disk.remove_file(&dir().join(name)).expect("delete the file");
    }
    let (log, recovery) = open(&disk, &options(), with_recovery_point(10), LastShutdown::Unclean);
    assert_eq!((recovery.truncated_at, recovery.corrupt_ranges.len()), (Some(Offset(12)), 0));
    assert_eq!(recovery.truncated_bytes as usize, tail.len() + later_contents.iter().map(Vec::len).sum::<usize>());
    assert_eq!(read_all(&log), batches[..12]);
    assert_eq!(contents(&disk, &format!("{name}.cut-12")), tail);
    for (name, bytes) in later.iter().zip(&later_contents) {
        assert_eq!(
            &contents(
                &disk,
                &format!("{name}.cut-{}", name[..20].parse::<i64>().expect("parse the base offset from the file name"))
            ),
            bytes
        );
    }
    disk.crash(CrashMode::KeepNone);
    assert_eq!(contents(&disk, &format!("{name}.cut-12")), tail, "the saved tail should be durable");
    let (log, second_recovery) = open(&disk, &options(), with_recovery_point(10), LastShutdown::Unclean);
    assert_eq!((second_recovery.truncated_at, log.log_end_offset()), (None, Offset(12)));
}

fn range_for_batch(name: &str, position: u64, len: u64, offset: i64) -> CorruptRange {
    CorruptRange {
        segment: name[..20].parse().expect("parse the base offset from the file name"),
        from_position: position,
        to_position: position + len,
        from_offset: Offset(offset),
        to_offset: Offset(offset + 1),
    }
}

#[test]
fn invalid_batch_below_durable_offset_is_corruption() {
    // The cases cover a closed segment, the active segment and the last batch, with corruption in the record data or a
    // header field.
    for (at, part) in [(3, 100), (3, 0), (3, 9), (3, 16), (25, 16), (29, 100), (29, 10), (29, 16)] {
        let disk = disk();
        let (mut log, batches) = write_log(&disk, 30);
        log.snapshot_producers();
        log.close().expect("close the log");
        let (name, position, len) = position_of(&disk, at);
        flip(&disk, &name, position + part);
        let range = range_for_batch(&name, position, len, at);
        // The producer snapshot at offset 30 shows that all earlier records were durable.
        let (mut log, recovery) = open(&disk, &options(), with_recovery_point(2), LastShutdown::Unclean);
        assert_eq!(
            (&recovery.corrupt_ranges[..], recovery.new_corrupt_ranges),
            (&[range][..], 1),
            "batch {at}, byte {part}"
        );
        assert_eq!((log.log_end_offset(), recovery.truncated_at), (Offset(30), None));
        assert_only_corrupt(&log, &batches, &range);
        append_some(&mut log, 5, 130);
        sync(&mut log);
        log.close().expect("close the log");
        let all = [&batches[..], &read_range(&log, 30, 35)[..]].concat();
        for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
            let (log, recovery) = open(&disk, &options(), with_recovery_point(35), last_shutdown);
            assert_eq!(
                (&recovery.corrupt_ranges[..], recovery.new_corrupt_ranges),
                (&[range][..], 0),
                "the corrupt range should be persisted"
            );
            assert_only_corrupt(&log, &all, &range);
        }
    }
}

#[test]
fn read_detects_corrupt_header_not_scanned_by_recovery() {
    for (at, part) in [(3, 0), (3, 9), (3, 16)] {
        let disk = disk();
        let (mut log, batches) = write_log(&disk, 30);
        log.close().expect("close the log");
        let (name, position, len) = position_of(&disk, at);
        flip(&disk, &name, position + part);
        let (log, recovery) = open(&disk, &options(), with_recovery_point(30), LastShutdown::Clean);
        assert_eq!(recovery.corrupt_ranges, []);
        assert_only_corrupt(&log, &batches, &range_for_batch(&name, position, len, at));
    }
}

#[test]
fn missing_durable_bytes_are_reported_as_corrupt() {
    let disk = disk();
    let (mut log, batches) = write_log(&disk, 30);
    log.close().expect("close the log");
    let (name, position, _) = position_of(&disk, 27);
    disk.corrupt(&dir().join(&name), |bytes| bytes.truncate(position as usize)).expect("modify the file");
    for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean, LastShutdown::Unclean] {
        let (mut log, recovery) = open(&disk, &options(), with_recovery_point(30), last_shutdown);
        let range = recovery.corrupt_ranges[0];
        assert_eq!((range.from_offset, range.to_offset, recovery.corrupt_ranges.len()), (Offset(27), Offset(30), 1));
        assert_eq!(log.log_end_offset().max(Offset(30)), log.log_end_offset(), "offsets should not be reused");
        assert_only_corrupt(&log, &[&batches[..], &read_range(&log, 30, log.log_end_offset())[..]].concat(), &range);
        append_some(&mut log, 1, 130);
        sync(&mut log);
    }
}

#[test]
fn corrupt_range_is_skipped_and_deleted_with_its_segment() {
    let disk = disk();
    let (mut log, batches) = write_log(&disk, 100);
    log.close().expect("close the log");
    let (name, position, len) = position_of(&disk, 25);
    assert_ne!(name, segment_of(&disk, 99));
    flip(&disk, &name, position + 100);
    let (mut log, recovery) = open(&disk, &options(), with_recovery_point(10), LastShutdown::Unclean);
    let range = recovery.corrupt_ranges[0];
    assert_eq!((range.from_position, range.to_position), (position, position + len));
    assert_only_corrupt(&log, &batches, &range);
    let found = log.reader().offset_for_timestamp(NOW + 25, Offset(100)).expect("look up the timestamp");
    assert_eq!(found.map(|found| found.offset), Some(Offset(26)));
    assert!(names(&disk).contains(&"damaged-ranges".to_owned()));
    log.advance_log_start(Offset(60));
    log.apply_retention(NOW, Offset(100)).expect("apply retention");
    assert_eq!(*log.corrupt_ranges(), []);
    assert!(!names(&disk).contains(&"damaged-ranges".to_owned()));
    assert_eq!(read_all(&log), batches[60..]);
}

#[test]
fn corrupt_range_list_is_rebuilt_if_unreadable() {
    let disk = disk();
    let (mut log, batches) = write_log(&disk, 100);
    log.close().expect("close the log");
    let (name, position, _) = position_of(&disk, 25);
    flip(&disk, &name, position + 100);
    let (_, first) = open(&disk, &options(), with_recovery_point(10), LastShutdown::Unclean);
    flip(&disk, "damaged-ranges", 20);
    let (log, second) = open(&disk, &options(), with_recovery_point(100), LastShutdown::Clean);
    assert_eq!(second.corrupt_ranges, first.corrupt_ranges);
    assert_only_corrupt(&log, &batches, &first.corrupt_ranges[0]);
    let (_, third) = open(&disk, &options(), with_recovery_point(100), LastShutdown::Clean);
    assert_eq!(
        (third.corrupt_ranges, third.new_corrupt_ranges),
        (first.corrupt_ranges, 0),
        "the rebuilt list should be persisted"
    );
}

#[test]
fn open_rejects_directory_with_different_topic_id() {
    let disk = disk();
    write_log(&disk, 1);
    let other = chronik_protocol::types::TopicId::from_u128(7);
    let opened = Log::open_in(&files(&disk), dir(), other, options(), with_recovery_point(0), LastShutdown::Clean, NOW);
    match opened.err() {
        Some(OpenError::TopicIdMismatch { found, expected, .. }) => assert_eq!((found, expected), (TOPIC_ID, other)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn open_reports_file_with_unsupported_version() {
    let with_crc = |mut bytes: Vec<u8>| {
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..2]), &bytes[6..]);
        bytes[2..6].copy_from_slice(&crc.to_be_bytes());
        bytes
    };
    let (disk, path) = (disk(), dir().join("damaged-ranges"));
    write_log(&disk, 1);
    chronik_env::fs::replace_file(&disk, &path, &with_crc(vec![0, 9, 0, 0, 0, 0, 0, 0, 0, 0])).expect("write the file");
    match try_open(&disk, &options(), with_recovery_point(0), LastShutdown::Clean).err() {
        Some(OpenError::UnknownVersion { file, version }) => assert_eq!((file, version), (path, 9)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn fsync_failure_permanently_fails_log() {
    use chronik_env::sim_disk::{DiskCall, Failure, FaultRule};
    let disk = disk();
    let (mut log, batches) = write_log(&disk, 3);
    append_some(&mut log, 1, 10);
    let rule = |call| FaultRule { call, path_contains: ".log".to_owned(), after: 0, times: 1, failure: Failure::Eio };
    disk.inject_fault(rule(DiskCall::SyncData));
    assert!(log.sync_ticket().expect("log should have unflushed writes").run().is_err());
    log.mark_failed();
    let next = batch(log.log_end_offset(), chronik_protocol::batch::Compression::None, &[NOW], 5);
    assert!(log.append(&header_of(&next), &next[61..], NOW).is_err());
    assert!(
        log.close().is_err() && log.truncate_to(Offset(0)).is_err() && log.apply_retention(NOW, Offset(3)).is_err()
    );
    assert_eq!(log.synced_offset(), 3);
    assert_eq!(read_range(&log, 0, 3), batches, "a failed log should remain readable");
}

#[test]
fn directory_without_auxiliary_files_opens() {
    let disk = disk();
    let (mut log, batches) = write_log(&disk, 60);
    log.close().expect("close the log");
    for name in names(&disk).iter().filter(|name| !name.ends_with(".log") && *name != "partition.metadata") {
        disk.remove_file(&dir().join(name)).expect("delete the file");
    }
    let (log, _) = open(&disk, &options(), CheckpointedOffsets::default(), LastShutdown::Clean);
    assert_eq!(read_all(&log), batches);
    assert_eq!(log.epochs().entries().len(), 1);
}
