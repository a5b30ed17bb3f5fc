//! Tests of a power loss that is combined with corruption, and of the records that a follower saves.

use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::types::LeaderEpoch;
use chronik_storage::{ReplicaOptions, diverged};

use super::*;

const SEGMENT: &str = "t-0/00000000000000000000.log";
/// The log that has a batch in each block. The third log is idle.
const BLOCKS: [usize; 4] = [0, 1, 0, 0];

fn written() -> Directory {
    let mut directory = Directory::started();
    for index in BLOCKS {
        directory.append(index, 10);
        directory.commit();
    }
    directory
}

fn block(number: usize) -> usize {
    (2 + number) * PAGE_BYTES
}

/// Returns the disk after a power loss and a change of one file.
fn corrupted(directory: &Directory, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> SimDisk {
    let disk = directory.disk.image(CrashMode::KeepNone, 1);
    disk.corrupt(&data_path(name), change).expect("change the file");
    disk
}

/// Recovers the logs as the only copies, and returns the offsets that have records and the end offset of each.
fn recover(disk: SimDisk) -> Vec<(Vec<i64>, i64)> {
    let describe = |log: &Log| {
        let headers = read_all(log).into_iter().map(|batch| header_of(&batch));
        let offsets = headers.filter(|header| header.records_count > 0).map(|header| header.base_offset.0);
        (offsets.collect(), log.log_end_offset().0)
    };
    Directory::open(disk).logs.iter().map(describe).collect()
}

fn open_replica(disk: &SimDisk) -> Log {
    drop(open_journal(disk));
    let replica = Some(ReplicaOptions { log_start_offset: Offset(0), is_compacted: false });
    let options = LogOptions { replica, is_acknowledged_durably: true, ..options() };
    let opened =
        Log::open_in(&files(disk), data_path("t-0"), TOPIC_ID, options, Default::default(), LastShutdown::Unclean, NOW);
    opened.expect("open the log").0
}

#[test]
fn flipped_bit_loses_at_most_its_block_and_no_offset_is_reused() {
    let directory = written();
    let intact = recover(directory.disk.image(CrashMode::KeepNone, 1));
    for (number, lost_offset) in [1, 1, 2, 3].into_iter().enumerate() {
        let mut without_block = intact.clone();
        without_block[BLOCKS[number]].0.retain(|offset| *offset != lost_offset);
        let frame_bytes = usize::from(directory.file(FILE_NAMES[0])[block(number) + 7]);
        for at in 0..600 {
            let disk = corrupted(&directory, FILE_NAMES[0], |file| file[block(number) + at] ^= 1 << (at % 8));
            let expected = if at < frame_bytes { &without_block } else { &intact };
            assert_eq!(&recover(disk), expected, "block {number}, byte {at}");
        }
    }
}

#[test]
fn lost_header_pages_and_a_bad_sector_lose_only_that_sector() {
    let directory = written();
    directory.overwrite(FILE_NAMES[0], 0, &[0; 2 * PAGE_BYTES]);
    let disk = directory.disk.image(CrashMode::KeepNone, 1);
    disk.make_unreadable(&data_path(FILE_NAMES[0]), 3).expect("the file exists");
    assert_eq!(recover(disk), [(vec![0, 1, 2, 3], 4), (vec![0], 2), (vec![0], 1)]);
}

#[test]
fn consecutive_lost_blocks_skip_as_many_offsets_as_they_may_hide() {
    let disk = corrupted(&written(), FILE_NAMES[0], |file| file[block(0)..block(3)].fill(0));
    assert_eq!(recover(disk), [(vec![0, 3], 4), (vec![0], 3), (vec![0], 3)]);
}

#[test]
fn deleted_or_truncated_journal_is_noticed_and_remembered() {
    let directory = written();
    for len in [None, Some(0), Some(block(0)), Some(block(2)), Some(block(3) + 50)] {
        let disk = corrupted(&directory, FILE_NAMES[0], |file| file.truncate(len.unwrap_or(0)));
        if len.is_none() {
            disk.remove_file(&data_path(FILE_NAMES[0])).expect("delete the journal");
        }
        assert!(recover(disk.image(CrashMode::KeepAll, 1))[0].1 >= 4, "{len:?}");
        drop(open_replica(&disk));
        disk.crash(CrashMode::KeepNone);
        let mut log = open_replica(&disk);
        assert!(log.is_suspect(), "{len:?}");
        log.clear_suspect();
        assert!(!open_replica(&disk).is_suspect());
    }
    assert!(!open_replica(&directory.disk.image(CrashMode::KeepNone, 1)).is_suspect());
}

#[test]
fn journaled_batches_survive_the_loss_of_the_flushed_batch_before_them() {
    let changes: [fn(&mut Vec<u8>); 4] = [|file| file[10] ^= 1, |file| file[70] ^= 1, |file| file.fill(0), Vec::clear];
    for change in changes {
        assert_eq!(recover(corrupted(&written(), SEGMENT, change))[0], (vec![1, 2, 3], 4));
        assert!(open_replica(&corrupted(&written(), SEGMENT, change)).is_suspect());
    }
}

#[test]
fn flipped_bit_in_a_batch_that_was_never_journaled_is_not_a_torn_tail() {
    let mut directory = Directory::started();
    let size = directory.append(0, 10).len();
    sync(&mut directory.logs[0]);
    for (lost, kept) in [(0, 1), (1, 0)] {
        let disk = || corrupted(&directory, SEGMENT, |file| file[lost * size + 70] ^= 1);
        assert_eq!(recover(disk())[0], (vec![kept], 2));
        assert!(open_replica(&disk()).is_suspect());
    }
    assert!(!open_replica(&corrupted(&directory, SEGMENT, |file| file.truncate(size + 70))).is_suspect());
}

#[test]
fn flipped_bit_in_a_batch_of_zeros_is_not_a_torn_tail() {
    let mut directory = Directory::started();
    let mut builder = BatchBuilder::new().base_offset(Offset(1)).leader_epoch(LeaderEpoch(0));
    builder.push(NOW, None, Some(&[0; 2_000]), &[]);
    append_bytes(&mut directory.logs[0], &builder.build().expect("build the batch"));
    directory.append(0, 10);
    sync(&mut directory.logs[0]);
    assert_eq!(recover(corrupted(&directory, SEGMENT, |file| file[700] ^= 4))[0], (vec![0, 2], 3));
}

#[test]
fn last_block_is_torn_if_it_lacks_a_page_and_corrupt_if_a_few_bytes_differ() {
    let mut directory = Directory::started();
    (0..LOGS).for_each(|index| drop(directory.append(index, 3_000)));
    directory.commit();
    for (wrong_bytes, is_corrupt) in [(PAGE_BYTES, false), (12, true)] {
        let disk = || corrupted(&directory, FILE_NAMES[0], |file| file[block(1)..][..wrong_bytes].fill(0));
        assert_eq!(open_replica(&disk()).is_suspect(), is_corrupt);
        assert_eq!(recover(disk())[0], (vec![0], 1 + i64::from(is_corrupt)));
    }
}

#[test]
fn recovery_from_a_corrupt_journal_survives_every_power_loss() {
    let disk = corrupted(&written(), FILE_NAMES[0], |file| [0, 3].iter().for_each(|at| file[block(*at) + 99] ^= 1));
    disk.record();
    let expected = recover(disk.clone());
    assert_eq!(expected[0], (vec![0, 2], 4));
    let history = disk.history();
    let mut replay = history.replay();
    while replay.step().is_some() {
        for (mode, image) in replay.images(1, 10) {
            assert_eq!(recover(image), expected, "boundary {}, {mode:?}", replay.boundary());
        }
    }
}

#[test]
fn marker_in_a_corrupt_block_still_ends_its_transaction() {
    let mut directory = Directory::started();
    for sequence in 0..3 {
        let log = &mut directory.logs[0];
        let builder = BatchBuilder::new().base_offset(log.log_end_offset()).leader_epoch(LeaderEpoch(0));
        let mut builder = builder.producer(7, 0, sequence).transactional();
        builder.push(NOW, None, Some(b"value"), &[]);
        append_bytes(log, &builder.build().expect("build the batch"));
        if sequence == 1 {
            let abort =
                Marker { producer_id: 7, producer_epoch: 0, marker_type: MarkerType::Abort, coordinator_epoch: 0 };
            log.append_marker(abort, LeaderEpoch(0), NOW).expect("append the marker");
        }
        directory.commit();
    }
    let disk = corrupted(&directory, FILE_NAMES[0], |file| file[block(1)..block(2)].fill(0));
    assert_eq!(recover(disk.clone())[0], (vec![0, 1, 3, 4], 5));
    let log = Directory::open(disk).logs.remove(0);
    assert!(!log.has_unreliable_transactions() && log.last_stable_offset(Offset(5)) == 4);

    // After a loss of unknown extent, the range may hide a marker. No offset is reused even then.
    let disk = corrupted(&directory, FILE_NAMES[0], |file| {
        file[block(1)..block(2)].fill(0);
        file.truncate(block(3));
    });
    let log = Directory::open(disk).logs.remove(0);
    assert!(log.has_unreliable_transactions() && log.log_end_offset() > 5);
}

#[test]
fn diverged_records_are_saved_until_retention_passes_them() {
    for offset in 0..10 {
        let disk = disk();
        let mut log = open_clean(&disk);
        append_some(&mut log, 10, 1_000);
        let batches = read_all(&log);
        let at = Offset(offset as i64);
        log.save_records_from(at).and_then(|()| log.truncate_to(at)).expect("truncate the log");
        let saved = |disk: &SimDisk| -> Batches {
            let files = names(disk).into_iter().filter(|name| name.ends_with(".log.cut-diverged-10"));
            files.flat_map(|name| split(&contents(disk, &name))).collect()
        };
        assert_eq!(read_all(&log), batches[..offset]);
        append_some(&mut log, 20, 1_000);
        for (log_start, expected) in [(9, &batches[offset..]), (15, &[])] {
            log.advance_log_start(Offset(log_start));
            delete_below_start(&mut log);
            assert_eq!(saved(&disk), expected);
        }
    }
}

#[test]
fn records_of_a_removed_log_are_saved_until_they_expire() {
    for offset in 0..=9 {
        let disk = disk();
        let dir = &dir();
        let mut log = open_clean(&disk);
        append_some(&mut log, 10, 1_000);
        let batches = read_all(&log);
        log.save_records_from(Offset(9)).and_then(|()| log.truncate_to(Offset(9))).expect("truncate the log");
        log.abandon();

        diverged::save_before_removal(&disk, dir, Offset(offset as i64)).expect("save the records");
        let kept = &batches[offset..];
        for (age_ms, expected) in [(0, kept), (diverged::RETENTION_MS - 1, kept), (diverged::RETENTION_MS, &[])] {
            diverged::expire(&disk, dir, NOW + age_ms).expect("expire the records");
            let files = names(&disk).into_iter().filter(|name| name.contains(".cut-diverged-"));
            let saved: Batches = files.flat_map(|name| split(&contents(&disk, &name))).collect();
            assert_eq!(saved, expected);
        }
    }
}
