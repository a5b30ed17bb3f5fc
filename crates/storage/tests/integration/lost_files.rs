//! Tests that a replica of a replicated partition notices every damaged file, and never skips or misplaces a record.

use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{
    CheckError, CheckpointedOffsets, LastShutdown, Log, LogOptions, OpenError, ReadError, ReplicaOptions,
    SequenceCheck, check_files,
};

use crate::common::*;

const BATCHES: i64 = 30;
/// The log end offset. Each batch has two records.
const END: i64 = 2 * BATCHES;

fn replica(is_compacted: bool) -> LogOptions {
    let replica = Some(ReplicaOptions { log_start_offset: Offset(0), is_compacted });
    LogOptions { segment_bytes: 700, max_leader_epoch: LeaderEpoch(7), replica, ..options() }
}

/// Writes and closes a log with four segments and the leader epochs 0, 2 and 4. Returns its disk and batches.
fn write_log() -> (SimDisk, Vec<Vec<u8>>) {
    let disk = disk();
    let (mut log, _) = open(&disk, &replica(false), with_recovery_point(0), LastShutdown::Clean);
    for number in 0..BATCHES {
        let batch = idempotent_batch(2 * number, 7, 0, 2 * number as i32, 2);
        let header = BatchHeader { partition_leader_epoch: LeaderEpoch(number as i32 / 10 * 2), ..header_of(&batch) };
        log.append(&header, &batch[HEADER_LEN..], NOW).expect("append a batch");
    }
    let batches = read_all(&log);
    log.close().expect("close the log");
    assert_eq!(log_names(&disk).len(), 4);
    (disk, batches)
}

fn delete(disk: &SimDisk, name: &str) {
    disk.remove_file(&dir().join(name)).expect("delete the file");
}

/// Reads the log one batch at a time, and repairs each corrupt range from `batches`. Asserts that the reads return the
/// original batches. Returns early if a range cannot be repaired in place, after truncating the log there.
fn read_and_repair(log: &mut Log, batches: &[Vec<u8>], case: &str) {
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(0), Offset(END)), "{case}");
    for (offset, batch) in (0..).step_by(2).zip(batches) {
        let mut read = log.reader().read(Offset(offset), 1, true, Offset(END));
        if let Err(ReadError::Corrupt { .. }) = read {
            let range = *log.corrupt_ranges().first().unwrap_or_else(|| panic!("{case}: no range at {offset}"));
            if !log.repair(&range, batch, NOW).expect("repair should not return an error") {
                log.truncate_to(range.from_offset).expect("truncate the log");
                assert_eq!((log.log_end_offset(), log.corrupt_ranges().len()), (Offset(offset), 0), "{case}");
                return;
            }
            read = log.reader().read(Offset(offset), 1, true, Offset(END));
        }
        assert!(read.as_ref().is_ok_and(|read| read == batch), "{case}: offset {offset}: {read:?}");
    }
}

/// Both losses are at the end of the same file, so the repair of the first moves the position of the second (seed
/// 14977).
#[test]
fn truncated_segment_whose_successor_is_lost_later_is_repaired_in_order() {
    let (disk, batches) = write_log();
    let (names, reopen) =
        (log_names(&disk), || open(&disk, &replica(false), with_recovery_point(END), LastShutdown::Unclean).0);
    disk.corrupt(&dir().join(&names[2]), |bytes| bytes.truncate(batches[0].len())).expect("cut the file");
    drop(reopen());
    delete(&disk, &names[3]);
    let mut log = reopen();
    read_and_repair(&mut log, &batches, "first pass");
    assert_eq!(read_all(&log), batches);
}

#[test]
fn truncated_segment_of_a_compacted_log_is_repaired_if_all_other_segments_are_lost() {
    let (pristine, batches) = write_log();
    let segments = log_names(&pristine);
    for kept in &segments {
        for last_shutdown in [LastShutdown::Unclean, LastShutdown::Clean] {
            let disk = pristine.image(CrashMode::KeepAll, 1);
            disk.corrupt(&dir().join(kept), |bytes| bytes.truncate(batches[0].len())).expect("cut the file");
            segments.iter().filter(|name| *name != kept).for_each(|name| delete(&disk, name));
            let (mut log, _) = open(&disk, &replica(true), with_recovery_point(END), last_shutdown);
            let missing: i64 = log.corrupt_ranges().iter().map(|range| range.to_offset - range.from_offset).sum();
            assert_eq!(missing, END - 2, "only one batch of {kept} is left");
            read_and_repair(&mut log, &batches, &format!("{kept}, {last_shutdown:?}"));
        }
    }
}

#[test]
fn deleted_or_truncated_file_hides_no_record() {
    let (pristine, batches) = write_log();
    let size = batches[0].len();
    for name in names(&pristine) {
        for len in [None, Some(0), Some(size), Some(size + 30)] {
            for (is_compacted, last_shutdown) in [(false, LastShutdown::Unclean), (true, LastShutdown::Clean)] {
                let disk = pristine.image(CrashMode::KeepAll, 1);
                match len {
                    Some(len) => disk.corrupt(&dir().join(&name), |bytes| bytes.truncate(len)).expect("cut the file"),
                    None => delete(&disk, &name),
                }
                // The first attempt to repair the log is interrupted immediately.
                drop(open(&disk, &replica(is_compacted), with_recovery_point(END), last_shutdown));
                let (mut log, _) = open(&disk, &replica(is_compacted), with_recovery_point(END), last_shutdown);
                read_and_repair(&mut log, &batches, &format!("{name}, length {len:?}, {last_shutdown:?}"));
            }
        }
    }
}

#[test]
fn segments_deleted_with_their_indexes_hide_no_record() {
    let (pristine, batches) = write_log();
    let segments = log_names(&pristine);
    for lost in [0..1, 0..2, 1..2, 1..3, 3..4, 0..4] {
        // In a compacted log, only `index-summaries` distinguishes a lost segment from a gap.
        for (is_compacted, has_summaries) in [(true, true), (false, false)] {
            let disk = pristine.image(CrashMode::KeepAll, 1);
            for name in names(&disk) {
                let is_lost = segments[lost.clone()].iter().any(|segment| name.starts_with(&segment[..20]));
                if (is_lost && !name.ends_with(".snapshot")) || (name == "index-summaries" && !has_summaries) {
                    delete(&disk, &name);
                }
            }
            let (mut log, _) = open(&disk, &replica(is_compacted), with_recovery_point(END), LastShutdown::Clean);
            read_and_repair(&mut log, &batches, &format!("segments {lost:?}, summaries: {has_summaries}"));
        }
    }
}

#[test]
fn lost_directory_becomes_a_missing_range() {
    let (log, recovery) = open(&disk(), &replica(false), with_recovery_point(END), LastShutdown::Clean);
    let ranges: Vec<_> = recovery.corrupt_ranges.iter().map(|range| range.from_offset..range.to_offset).collect();
    assert_eq!((log.log_start_offset(), ranges.len(), ranges.first()), (Offset(0), 1, Some(&(Offset(0)..Offset(END)))));
}

/// The CRC covers neither the base offset, nor the length, nor the leader epoch.
#[test]
fn flipped_bit_outside_the_crc_misplaces_no_record() {
    let (pristine, batches) = write_log();
    let (size, segments) = (batches[0].len(), log_names(&pristine));
    let per_segment = contents(&pristine, &segments[0]).len() / size;
    for number in [0, 3, 4, 8, 9, 10, 19, 20, 28, 29] {
        for (byte, bit) in [7, 11, 15].into_iter().flat_map(|byte| (0..5).map(move |bit| (byte, bit))) {
            let disk = pristine.image(CrashMode::KeepAll, 1);
            let flip = |bytes: &mut Vec<u8>| bytes[number % per_segment * size + byte] ^= 1 << bit;
            disk.corrupt(&dir().join(&segments[number / per_segment]), flip).expect("modify the file");
            let (mut log, _) = open(&disk, &replica(false), with_recovery_point(END), LastShutdown::Clean);
            read_and_repair(&mut log, &batches, &format!("batch {number}, byte {byte}, bit {bit}"));
        }
    }
}

#[test]
fn corrupt_header_of_last_batch_does_not_make_the_log_appear_newer() {
    let (pristine, batches) = write_log();
    let last = log_names(&pristine).pop().expect("the log has a segment");
    // The bytes are in the base offset and in the leader epoch. No checkpoint is left to repair the epoch from.
    for byte in [5, 13] {
        let disk = pristine.image(CrashMode::KeepAll, 1);
        delete(&disk, "leader-epoch-checkpoint");
        let flip = |bytes: &mut Vec<u8>| {
            let position = bytes.len() - batches[0].len() + byte;
            bytes[position] ^= 1;
        };
        disk.corrupt(&dir().join(&last), flip).expect("modify the file");
        let (log, _) = open(&disk, &replica(false), with_recovery_point(0), LastShutdown::Unclean);
        assert_eq!((log.log_end_offset(), log.latest_epoch()), (Offset(END - 2), LeaderEpoch(4)), "byte {byte}");
    }
}

#[test]
fn flipped_bit_in_a_text_file_is_repaired() {
    let (pristine, batches) = write_log();
    for name in ["partition.metadata", "leader-epoch-checkpoint"] {
        let original = contents(&pristine, name);
        for at in 0..original.len() {
            let disk = pristine.image(CrashMode::KeepAll, 1);
            disk.corrupt(&dir().join(name), |bytes| bytes[at] ^= 1).expect("modify the file");
            let (log, _) = open(&disk, &replica(false), with_recovery_point(END), LastShutdown::Clean);
            assert!(contents(&disk, name) == original && read_all(&log) == batches, "{name}, byte {at}");
        }
    }
}

#[test]
fn replica_does_not_adopt_a_directory_of_unknown_topic() {
    let (disk, _) = write_log();
    ["partition.metadata", "leader-epoch-checkpoint"].iter().for_each(|name| delete(&disk, name));
    let opened = try_open(&disk, &replica(false), with_recovery_point(END), LastShutdown::Clean);
    assert!(matches!(opened, Err(OpenError::Invalid { .. })));
}

#[test]
fn checkpointed_log_start_only_excuses_deleted_segments() {
    let (disk, _) = write_log();
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(40), recovery_point: Offset(END) };
    let (log, _) = open(&disk, &replica(false), checkpointed, LastShutdown::Clean);
    assert_eq!(log.log_start_offset(), 0);
    let segments = log_names(&disk);
    delete(&disk, &segments[0]);
    let (log, recovery) = open(&disk, &replica(false), checkpointed, LastShutdown::Clean);
    assert_eq!(
        (format!("{:020}.log", log.log_start_offset()), recovery.corrupt_ranges.len()),
        (segments[1].clone(), 0)
    );
}

#[test]
fn repaired_batch_is_recognized_as_duplicate_although_later_batches_exist() {
    let (disk, batches) = write_log();
    let (last, size) = (log_names(&disk).pop().expect("the log has a segment"), batches[0].len());
    let flip = |bytes: &mut Vec<u8>| {
        let position = bytes.len() - size - 1;
        bytes[position] ^= 1;
    };
    disk.corrupt(&dir().join(last), flip).expect("modify the file");
    let (mut log, recovery) = open(&disk, &replica(false), with_recovery_point(END), LastShutdown::Clean);
    assert!(log.repair(&recovery.corrupt_ranges[0], &batches[28], NOW).expect("repair should not return an error"));
    let retry = log.producers().check(&header_of(&batches[28]), NOW);
    assert!(matches!(retry, Ok(SequenceCheck::Duplicate { base_offset: Offset(56), .. })));
}

#[test]
fn flipped_timestamp_does_not_expire_a_segment() {
    const MAX_TIMESTAMP: usize = 35;
    let (disk, options) = (disk(), LogOptions { retention_ms: 1_000, ..replica(false) });
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    let old = batch(0, Compression::None, &[NOW - 2_000], 10);
    append_bytes(&mut log, &old);
    append_bytes(&mut log, &batch(1, Compression::None, &[NOW], 10));
    log.snapshot_producers();
    log.close().expect("close the log");
    // This clears the highest bit that is set in the second batch's maximum timestamp.
    let flip = |bytes: &mut Vec<u8>| bytes[old.len() + MAX_TIMESTAMP + 2] ^= 1;
    disk.corrupt(&dir().join(&log_names(&disk)[0]), flip).expect("modify the file");
    let (log, _) = open(&disk, &options, with_recovery_point(2), LastShutdown::Clean);
    assert_eq!(log.start_after_retention(NOW, Offset(2)).expect("read the timestamps"), 0);
}

/// The crash comes before the flush that would write the closed segment's summary.
#[test]
fn emptied_segment_of_a_compacted_log_is_noticed_without_its_summary() {
    let (disk, segment) = (disk(), dir().join("00000000000000000000.log"));
    let (mut log, _) = open(&disk, &replica(true), with_recovery_point(0), LastShutdown::Clean);
    append_some(&mut log, 1, 10);
    sync(&mut log);
    let flushed = log.log_end_offset();
    log.roll(NOW).expect("roll the log");
    disk.crash(CrashMode::KeepAll);
    disk.corrupt(&segment, Vec::clear).expect("empty the segment");
    let (_, recovery) = open(&disk, &replica(true), with_recovery_point(flushed), LastShutdown::Unclean);
    let ranges: Vec<_> = recovery.corrupt_ranges.iter().map(|range| (range.from_offset, range.to_offset)).collect();
    assert_eq!(ranges, [(Offset(0), flushed)]);
}

/// Recovery skips the CRCs below the recovery point, so it first notices the batch after the corrupt one.
#[test]
fn flipped_length_is_attributed_to_its_own_batch() {
    let (disk, batches) = write_log();
    let (size, segments) = (batches[0].len(), log_names(&disk));
    let last_closed = &segments[segments.len() - 2];
    disk.corrupt(&dir().join(last_closed), |bytes| bytes[size + 11] ^= 1).expect("modify the file");
    let base_offset: Offset = last_closed[..20].parse().expect("the name is an offset");
    let (_, recovery) = open(&disk, &replica(false), with_recovery_point(base_offset + 6), LastShutdown::Unclean);
    let ranges: Vec<_> = recovery.corrupt_ranges.iter().map(|range| (range.from_offset, range.from_position)).collect();
    assert_eq!(ranges, [(base_offset + 2, size as u64)]);
}

/// This is a known case of data loss. Without its index files and its summary, the segment looks like an offset gap.
#[test]
fn compacted_log_skips_a_segment_that_is_lost_together_with_the_summaries() {
    let (disk, batches) = write_log();
    let lost = log_names(&disk).remove(1);
    let lost_batches = split(&contents(&disk, &lost));
    let is_lost = |name: &&String| name.starts_with(&lost[..20]) || *name == "index-summaries";
    names(&disk).iter().filter(is_lost).for_each(|name| delete(&disk, name));
    let (log, _) = open(&disk, &replica(true), with_recovery_point(END), LastShutdown::Clean);
    let remaining: Vec<_> = batches.into_iter().filter(|batch| !lost_batches.contains(batch)).collect();
    assert!(read_all(&log) == remaining && log.corrupt_ranges().is_empty());
}

#[test]
fn offline_check_finds_every_lost_or_truncated_segment() {
    let (pristine, batches) = write_log();
    check_files(&pristine, &dir(), with_recovery_point(END), true).expect("the log should be intact");
    for segment in log_names(&pristine) {
        for case in ["deleted", "deleted with its indexes", "emptied", "truncated", "deleted and recovered"] {
            let disk = pristine.image(CrashMode::KeepAll, 1);
            let cut = |len| disk.corrupt(&dir().join(&segment), |bytes| bytes.truncate(len)).expect("cut the file");
            match case {
                "emptied" => cut(0),
                "truncated" => cut(batches[0].len()),
                "deleted with its indexes" => {
                    let is_lost = |name: &&String| name.starts_with(&segment[..20]) && !name.ends_with(".snapshot");
                    names(&disk).iter().filter(is_lost).for_each(|name| delete(&disk, name));
                }
                _ => delete(&disk, &segment),
            }
            if case == "deleted and recovered" {
                drop(open(&disk, &replica(false), with_recovery_point(END), LastShutdown::Clean));
            }
            let files = names(&disk);
            let result = check_files(&disk, &dir(), with_recovery_point(END), true);
            assert!(matches!(result, Err(CheckError::Missing { .. })), "{segment} {case}: {result:?}");
            assert_eq!(names(&disk), files);
        }
    }
}

#[test]
fn offline_check_accepts_segments_that_retention_deleted_after_the_checkpoint() {
    let (disk, _) = write_log();
    let (mut log, _) = open(&disk, &replica(false), with_recovery_point(END), LastShutdown::Clean);
    log.advance_log_start(Offset(END / 2));
    assert!(delete_below_start(&mut log) > 0);
    check_files(&disk, &dir(), with_recovery_point(END), false).expect("the log should be intact");
}

#[test]
fn offline_check_finds_a_wrong_or_missing_topic_id() {
    let (disk, _) = write_log();
    let check = || check_files(&disk, &dir(), with_recovery_point(END), true);
    // The first character of the topic ID changes from `E` to `D`.
    disk.corrupt(&dir().join("partition.metadata"), |bytes| bytes[21] ^= 1).expect("flip a bit");
    assert!(matches!(check(), Err(CheckError::TopicId)), "{:?}", check());
    delete(&disk, "partition.metadata");
    assert!(matches!(check(), Err(CheckError::TopicId)), "{:?}", check());
}
