//! Regression tests for corruption that fuzzing showed to be mishandled, each reduced to a minimal log.

use chronik_env::fs::{Disk, replace_file};
use chronik_env::sim_disk::SimDisk;
use chronik_protocol::batch::Compression;
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{CorruptRange, LastShutdown, Log, LogOptions, ReadError};

use crate::common::*;

/// Byte positions of fields within a batch header.
const BASE_OFFSET: usize = 0;
const LEADER_EPOCH: usize = 12;
const MAGIC: usize = 16;
const LAST_OFFSET_DELTA: usize = 23;

/// Writes `count` single-record batches in 4,000-byte segments, closes the log and returns the batches.
fn write_log(disk: &SimDisk, count: usize) -> Vec<Vec<u8>> {
    let mut log = open_clean(disk);
    append_some(&mut log, count, 130);
    let batches = read_all(&log);
    log.close().expect("close the log");
    batches
}

fn base_of(name: &str) -> i64 {
    name[..20].parse().expect("parse the base offset from the file name")
}

/// Returns the segment file name and byte position of the batch that contains `offset`.
fn locate_batch(disk: &SimDisk, offset: i64) -> (String, usize) {
    let name =
        log_names(disk).into_iter().rfind(|name| base_of(name) <= offset).expect("a segment should contain the offset");
    let before = split(&contents(disk, &name)).into_iter().take_while(|batch| header_of(batch).last_offset() < offset);
    let position = before.map(|batch| batch.len()).sum();
    (name, position)
}

/// Adds `delta` to the 4-byte header field at position `field` of the batch at `offset`.
fn add_to_field(disk: &SimDisk, offset: i64, field: usize, delta: u32) {
    let (name, position) = locate_batch(disk, offset);
    let corrupt = |bytes: &mut Vec<u8>| {
        let field = &mut bytes[position + field..][..4];
        let number = u32::from_be_bytes(field.try_into().expect("field should be 4 bytes")) + delta;
        field.copy_from_slice(&number.to_be_bytes());
    };
    disk.corrupt(&dir().join(name), corrupt).expect("modify the file");
}

/// Deletes the producer snapshots, so that recovery has only the recovery point to tell how much of the log was
/// flushed.
fn delete_snapshots(disk: &SimDisk) {
    for name in names(disk).iter().filter(|name| name.ends_with(".snapshot")) {
        disk.remove_file(&dir().join(name)).expect("delete the file");
    }
}

fn is_corrupt(log: &Log, offset: i64) -> bool {
    matches!(log.reader().read(Offset(offset), 1 << 20, true, log.log_end_offset()), Err(ReadError::Corrupt { .. }))
}

/// Asserts that only the batch at offset `bad` is reported as corrupt, and that all other batches are readable.
fn assert_only_corrupt(log: &Log, batches: &[Vec<u8>], bad: i64) {
    assert!(is_corrupt(log, bad), "corrupt offset {bad} was served");
    assert_eq!(log.log_end_offset(), batches.len() as i64);
    assert_eq!(read_range(log, 0, bad), batches[..bad as usize]);
    assert_eq!(read_range(log, bad + 1, log.log_end_offset()), batches[bad as usize + 1..]);
}

#[test]
fn base_offset_beyond_segment_does_not_block_readers() {
    for bad in [0, 1, 2] {
        let disk = disk();
        let batches = write_log(&disk, 50);
        let first = base_of(&log_names(&disk)[bad]);
        add_to_field(&disk, first, BASE_OFFSET + 4, 1 << 14);
        let (log, _) = open(&disk, &options(), with_recovery_point(50), LastShutdown::Clean);
        assert_only_corrupt(&log, &batches, first);
    }
}

#[test]
fn corruption_after_gap_is_reported_to_readers() {
    let disk = disk();
    write_log(&disk, 50);
    let logs = log_names(&disk);
    let (gap, last) = (base_of(&logs[1]), base_of(&logs[2]));
    // The indexes are deleted too, because an orphaned index would reveal the lost segment.
    for end in [".log", ".index", ".timeindex"] {
        disk.remove_file(&dir().join(logs[1].replace(".log", end))).expect("delete the file");
    }
    disk.corrupt(&dir().join(&logs[2]), |bytes| bytes.fill(0xff)).expect("modify the file");
    let (log, recovery) = open(&disk, &options(), with_recovery_point(50), LastShutdown::Unclean);
    assert_eq!(
        (recovery.corrupt_ranges[0].from_offset, recovery.corrupt_ranges[0].to_offset),
        (Offset(last), Offset(50))
    );
    assert!(is_corrupt(&log, gap), "a read in the gap should report corruption instead of returning nothing");
}

/// Writes the file that lists a log's corrupt ranges (`damaged-ranges`), with `range` as its content and a valid
/// checksum.
fn write_ranges(disk: &SimDisk, range: CorruptRange) {
    let mut out = vec![0, 1, 0, 0, 0, 0, 0, 0, 0, 1];
    let numbers = [
        range.segment,
        Offset(range.from_position as i64),
        Offset(range.to_position as i64),
        range.from_offset,
        range.to_offset,
    ];
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
    let crc = crc32c::crc32c_append(crc32c::crc32c(&out[..2]), &out[6..]);
    out[2..6].copy_from_slice(&crc.to_be_bytes());
    replace_file(disk, &dir().join("damaged-ranges"), &out).expect("write the file");
}

#[test]
fn log_truncated_inside_first_header_accepts_appends() {
    let disk = disk();
    write_log(&disk, 5);
    let (segment, from_offset, to_offset) = (0, 0, 1);
    write_ranges(
        &disk,
        CorruptRange {
            segment: Offset(segment),
            from_position: 30,
            to_position: 199,
            from_offset: Offset(from_offset),
            to_offset: Offset(to_offset),
        },
    );
    let (mut log, _) = open(&disk, &options(), with_recovery_point(5), LastShutdown::Unclean);
    log.truncate_to(Offset(0)).expect("truncate the log");
    append_some(&mut log, 1, 130);
    assert_eq!(read_all(&log).len(), 1);
}

#[test]
fn corrupt_range_past_log_end_hides_no_new_batch() {
    for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
        let disk = disk();
        write_log(&disk, 5);
        let (segment, from_position, to_position) = (0, 0, 0);
        write_ranges(
            &disk,
            CorruptRange {
                segment: Offset(segment),
                from_position,
                to_position,
                from_offset: Offset(5),
                to_offset: Offset(9),
            },
        );
        let (mut log, recovery) = open(&disk, &options(), with_recovery_point(5), last_shutdown);
        assert_eq!(recovery.corrupt_ranges, []);
        append_some(&mut log, 4, 130);
        assert_eq!(read_all(&log).len(), 9);
    }
}

#[test]
fn corrupt_last_offset_past_recovery_point_truncates_nothing() {
    let disk = disk();
    let batches = write_log(&disk, 15);
    delete_snapshots(&disk);
    add_to_field(&disk, 9, LAST_OFFSET_DELTA, 3);
    let (log, recovery) = open(&disk, &options(), with_recovery_point(10), LastShutdown::Unclean);
    assert_eq!(recovery.truncated_at, None);
    assert_only_corrupt(&log, &batches, 9);
}

#[test]
fn corrupt_last_offset_below_recovery_point_hides_no_batch() {
    let disk = disk();
    let batches = write_log(&disk, 15);
    delete_snapshots(&disk);
    add_to_field(&disk, 5, LAST_OFFSET_DELTA, 3);
    let (log, recovery) = open(&disk, &options(), with_recovery_point(10), LastShutdown::Unclean);
    assert_eq!(recovery.truncated_at, None);
    assert_only_corrupt(&log, &batches, 5);
}

#[test]
fn gap_across_durable_offset_in_last_segment_is_corruption() {
    for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
        let disk = disk();
        let batches = write_log(&disk, 3);
        // Garbage follows the first batch, so neither the next header nor the CRC reveals its corrupt base offset.
        let mut first = split(&contents(&disk, &log_names(&disk)[0]))[0].clone();
        first[BASE_OFFSET + 5] = 0x55;
        let bytes = [&first[..], &[0xff; 40], &batches[1], &batches[2]].concat();
        replace_file(&disk, &dir().join(&log_names(&disk)[0]), &bytes).expect("write the file");
        let (log, recovery) = open(&disk, &options(), with_recovery_point(3), last_shutdown);
        assert_eq!(recovery.truncated_at, None, "after {last_shutdown:?}");
        assert_only_corrupt(&log, &batches, 0);
    }
}

#[test]
fn corrupt_epoch_below_recovery_point_hides_no_batch() {
    let disk = disk();
    let batches = write_log(&disk, 15);
    delete_snapshots(&disk);
    add_to_field(&disk, 5, LEADER_EPOCH, 150);
    let (log, recovery) = open(&disk, &options(), with_recovery_point(10), LastShutdown::Unclean);
    assert_eq!((recovery.truncated_at, &recovery.corrupt_ranges[..]), (None, &[][..]));
    assert_eq!(read_range(&log, 6, 15), batches[6..]);
}

#[test]
fn batch_claiming_later_offsets_hides_no_batch() {
    for bad in [25, 27, 29] {
        let disk = disk();
        let batches = write_log(&disk, 30);
        add_to_field(&disk, bad, LAST_OFFSET_DELTA, 5);
        let (name, position) = locate_batch(&disk, bad - 1);
        let next = position + batches[bad as usize - 1].len();
        // The CRC is recomputed to match the corrupt header.
        let forge = |bytes: &mut Vec<u8>| {
            let crc = crc32c::crc32c(&bytes[next + 21..next + batches[bad as usize].len()]);
            bytes[next + 17..next + 21].copy_from_slice(&crc.to_be_bytes());
        };
        disk.corrupt(&dir().join(name), forge).expect("modify the file");
        let (log, _) = open(&disk, &options(), with_recovery_point(30), LastShutdown::Unclean);
        assert_only_corrupt(&log, &batches, bad);
    }
}

#[test]
fn timestamp_lookup_rejects_record_outside_batch_range() {
    let disk = disk();
    let batches = write_log(&disk, 30);
    let (name, position) = locate_batch(&disk, 3);
    let len = batches[3].len();
    // The CRC is recomputed to match the corrupt record.
    let forge = |bytes: &mut Vec<u8>| {
        let batch = &mut bytes[position..position + len];
        let record = &batch[61..];
        // The offset delta follows the length (1 or 2 bytes), attributes (1) and timestamp delta (1). The zigzag value
        // 40 encodes 20.
        let at = 61 + 2 + record.iter().take_while(|byte| **byte >= 0x80).count() + 1;
        assert_eq!(batch[at], 0);
        batch[at] = 40;
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
    };
    disk.corrupt(&dir().join(name), forge).expect("modify the file");
    let (log, _) = open(&disk, &options(), with_recovery_point(30), LastShutdown::Unclean);
    let timestamp = header_of(&batches[3]).max_timestamp;
    match log.reader().offset_for_timestamp(timestamp, Offset(30)) {
        Err(ReadError::Corrupt { .. }) => {}
        Ok(Some(found)) if found.offset < 3 => panic!("test setup error: batches share a timestamp: {found:?}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn lowered_base_offset_does_not_hide_previous_batch() {
    for last_shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
        for bad in 1..29 {
            let disk = disk();
            let batches = write_log(&disk, 30);
            let (name, position) = locate_batch(&disk, bad);
            if position == 0 {
                continue;
            }
            let lowest = base_of(&name);
            let corrupt = |bytes: &mut Vec<u8>| bytes[position..position + 8].copy_from_slice(&lowest.to_be_bytes());
            disk.corrupt(&dir().join(&name), corrupt).expect("modify the file");
            let (log, _) = open(&disk, &options(), with_recovery_point(30), last_shutdown);
            // Offsets are read in reverse, because a sequential read would continue at the cached file position and
            // skip the index lookup.
            for offset in (lowest..bad).chain(bad + 1..30).rev() {
                let found = log.reader().read(Offset(offset), 1, true, Offset(30));
                assert_eq!(
                    found.ok().as_deref(),
                    Some(&batches[offset as usize][..]),
                    "offset {offset}, corrupt batch {bad}, {last_shutdown:?}"
                );
            }
        }
    }
}

/// Writes 60 batches across several segments, 20 in each of the leader epochs 2, 5 and 8.
fn write_log_with_epochs(disk: &SimDisk) -> Vec<Vec<u8>> {
    let mut log = open_clean(disk);
    for offset in 0..60 {
        let mut batch = batch(offset, Compression::None, &[1_000], 130).to_vec();
        batch[LEADER_EPOCH..][..4].copy_from_slice(&(2 + offset as i32 / 20 * 3).to_be_bytes());
        append_bytes(&mut log, &batch);
    }
    let batches = read_all(&log);
    log.close().expect("close the log");
    batches
}

fn flip(disk: &SimDisk, offset: i64, byte: usize, bit: u8) {
    let (name, position) = locate_batch(disk, offset);
    disk.corrupt(&dir().join(name), |bytes| bytes[position + byte] ^= 1 << bit).expect("modify the file");
}

fn on_disk(disk: &SimDisk) -> Vec<Vec<u8>> {
    log_names(disk).iter().flat_map(|name| split(&contents(disk, name))).collect()
}

#[test]
fn out_of_order_leader_epoch_is_repaired() {
    let anywhere = (0..60).flat_map(|bad| [(bad, 0, 7), (bad, 1, 0), (bad, 3, 4)]);
    // The batches corrupted here are in closed segments. In data that may be unflushed, recovery would treat a
    // decreasing leader epoch as an incomplete write and truncate the log there.
    let within_an_epoch = [7, 18, 30].into_iter().flat_map(|bad| (0..4).map(move |bit| (bad, 3, bit)));
    for (bad, byte, bit) in anywhere.chain(within_an_epoch) {
        for (last_shutdown, recovery_point) in
            [(LastShutdown::Clean, 60), (LastShutdown::Unclean, 60), (LastShutdown::Unclean, 0)]
        {
            let disk = disk();
            let batches = write_log_with_epochs(&disk);
            flip(&disk, bad, LEADER_EPOCH + byte, bit);
            let (log, _) = open(
                &disk,
                &LogOptions { max_leader_epoch: LeaderEpoch(9), ..options() },
                with_recovery_point(recovery_point),
                last_shutdown,
            );
            let epochs: Vec<_> = log.epochs().entries().iter().map(|entry| (entry.epoch, entry.start_offset)).collect();
            let case =
                format!("bit {bit} of byte {byte} at offset {bad}, {last_shutdown:?}, recovery point {recovery_point}");
            assert_eq!(
                epochs,
                [(LeaderEpoch(2), Offset(0)), (LeaderEpoch(5), Offset(20)), (LeaderEpoch(8), Offset(40))],
                "{case}"
            );
            assert!(read_all(&log) == batches && on_disk(&disk) == batches, "{case}");
        }
    }
}

#[test]
fn epoch_checkpoint_without_a_checksum_changes_no_batch() {
    let bad_checkpoints =
        ["3\n2 0\n7 20\n8 40", "3\n2 0\n5 10\n8 40", "3\n2 0\n5 21\n8 40", "3\n2 0\n5 20\n9 40", "1\n2 0"];
    for (entries, last_shutdown) in bad_checkpoints
        .into_iter()
        .flat_map(|entries| [(entries, LastShutdown::Clean), (entries, LastShutdown::Unclean)])
    {
        let disk = disk();
        let batches = write_log_with_epochs(&disk);
        replace_file(&disk, &dir().join("leader-epoch-checkpoint"), format!("0\n{entries}\n").as_bytes())
            .expect("write the file");
        let (log, _) = open(
            &disk,
            &LogOptions { max_leader_epoch: LeaderEpoch(2), ..options() },
            with_recovery_point(60),
            last_shutdown,
        );
        (0..60).rev().for_each(|offset| assert!(!is_corrupt(&log, offset)));
        assert!(on_disk(&disk) == batches, "{entries:?}, {last_shutdown:?}");
    }
}

#[test]
fn first_batch_of_epoch_is_repairable_after_crash() {
    for bad in [0, 20, 40] {
        let disk = disk();
        let batches = write_log_with_epochs(&disk);
        delete_snapshots(&disk);
        flip(&disk, bad, MAGIC, 0);
        let (mut log, recovery) = open(&disk, &options(), with_recovery_point(60), LastShutdown::Unclean);
        assert!(
            log.repair(&recovery.corrupt_ranges[0], &batches[bad as usize], 0)
                .expect("repair should not return an error"),
            "{bad}"
        );
        assert!(read_all(&log) == batches);
    }
}

#[test]
fn epoch_missing_from_checkpoint_is_repaired() {
    for bad in [45, 59] {
        let disk = disk();
        let batches = write_log_with_epochs(&disk);
        let entries = "0\n2\n2 0\n5 20\n";
        let crc = crc32c::crc32c_append(crc32c::crc32c(TOPIC_ID.as_bytes()), entries.as_bytes());
        let text = format!("{entries}# crc32c {crc:08x}\n");
        replace_file(&disk, &dir().join("leader-epoch-checkpoint"), text.as_bytes()).expect("write the file");
        flip(&disk, bad, LEADER_EPOCH + 1, 0);
        let (log, _) = open(
            &disk,
            &LogOptions { max_leader_epoch: LeaderEpoch(9), ..options() },
            with_recovery_point(30),
            LastShutdown::Unclean,
        );
        assert!(log.latest_epoch() == 8 && on_disk(&disk) == batches, "{bad}");
    }
}
