//! Fuzzes log recovery by replacing one partition file or checkpoint file with the input.
//!
//! Opening the log must either return an error or produce a working log: one that serves its records, accepts new
//! batches, and retains them across a clean or unclean restart.

mod baseline;

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use chronik_env::block::BlockPool;
use chronik_env::fs::{Disk, replace_file};
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::batch::{self, BatchHeader, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId};
use chronik_storage::compaction::CompactionOptions;
use chronik_storage::unclean::{self, UncleanPartitions};
use chronik_storage::{
    AppendError, CheckpointedOffsets, FileCache, LastShutdown, Log, LogReader, OpenError, ReadError, checkpoint,
};

use super::split_control;
use crate::budget;
use baseline::{Baseline, DATA_DIR, NOW_MS, TOPIC_ID, log_dir, options};

/// Memory budget per input byte. It covers the simulated disk's two copies of the file, the rewritten file and the read
/// buffer.
const PER_BYTE: usize = 8;
/// The part of the memory budget that does not depend on the input size. It covers the log's files that the fuzz input
/// does not replace, the 256 KiB scan and copy buffers, and pooled I/O buffers.
const FIXED: usize = 4 * 1024 * 1024;

/// Flag in the second input byte: open the log as after an unclean shutdown.
const UNCLEAN: u8 = 1;
/// Flag in the fuzz input's mode byte: recompute the file's checksums, so that parsing reaches the data that they
/// protect.
const FIX_CHECKSUMS: u8 = 2;
const TRUNCATE: u8 = 4;
const RETAIN: u8 = 8;
const ADVANCE: u8 = 16;
const COMPACT: u8 = 32;

fn baseline() -> &'static Baseline {
    static BASELINE: OnceLock<Baseline> = OnceLock::new();
    BASELINE.get_or_init(Baseline::new)
}

pub(super) fn run(input: &[u8]) {
    let ([file, mode, recovery_point, log_start], contents) = split_control(input);
    let baseline = baseline();
    let name = &baseline.files[usize::from(file) % baseline.files.len()].0;
    let contents = if mode & FIX_CHECKSUMS == 0 { contents.to_vec() } else { fix_checksums(name, contents) };
    let disk = baseline.disk.image(CrashMode::KeepAll, 1);
    let path = if baseline.is_checkpoint(name) { Path::new(DATA_DIR).join(name) } else { log_dir().join(name) };
    replace_file(&disk, &path, &contents).expect("disk I/O succeeds");
    budget::proportional(contents.len(), PER_BYTE, FIXED, || {
        if name == unclean::FILE_NAME {
            return check_unclean_partitions(&disk);
        }
        if baseline.is_checkpoint(name) {
            return check_checkpoint(&disk, &path);
        }
        let checkpointed = CheckpointedOffsets {
            log_start_offset: Offset(log_start.into()),
            recovery_point: Offset(recovery_point.into()),
        };
        let shutdown = if mode & UNCLEAN == 0 { LastShutdown::Clean } else { LastShutdown::Unclean };
        // Recovery trusts its list of corrupt ranges (`damaged-ranges`) if the file's checksum is valid, even if the
        // fuzzer made up the ranges.
        let trusts_ranges_file = name == "damaged-ranges";
        check_log(&disk, checkpointed, shutdown, mode, trusts_ranges_file);
    });
}

/// Checks that a readable offset checkpoint survives a write/read round trip.
fn check_checkpoint(disk: &SimDisk, path: &Path) {
    match checkpoint::read_offsets(disk, path) {
        Ok(offsets) => {
            checkpoint::write_offsets(disk, path, &offsets).expect("disk I/O succeeds");
            assert_eq!(checkpoint::read_offsets(disk, path).expect("a newly written checkpoint can be read"), offsets);
        }
        Err(error) => drop(error.to_string()),
    }
}

/// Checks that rewriting a readable list of partitions that need crash recovery preserves its entries, and that
/// partitions can be added afterward.
fn check_unclean_partitions(disk: &SimDisk) {
    let dir = Path::new(DATA_DIR);
    let read = || UncleanPartitions::read(disk, dir).expect("disk I/O succeeds");
    let Some(mut partitions) = read() else { return };
    let mut file =
        UncleanPartitions::create(Arc::new(disk.clone()), dir, partitions.clone()).expect("disk I/O succeeds");
    assert_eq!(read().as_ref(), Some(&partitions));
    file.mark(TOPIC_ID, PartitionId(3)).expect("disk I/O succeeds");
    partitions.insert((TOPIC_ID, PartitionId(3)));
    assert_eq!(read(), Some(partitions));
}

fn open(disk: &SimDisk, checkpointed: CheckpointedOffsets, shutdown: LastShutdown) -> Option<Log> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let cache = FileCache::new(disk, BlockPool::default());
    match Log::open_in(&cache, log_dir(), TOPIC_ID, options(), checkpointed, shutdown, NOW_MS) {
        Ok((log, _)) => Some(log),
        // The simulated disk injects no faults, so the only acceptable I/O error is a file that exceeds its size limit.
        Err(OpenError::Io { path, error }) if error.kind() != io::ErrorKind::FileTooLarge => {
            panic!("{}: {error}", path.display())
        }
        Err(error) => {
            drop(error.to_string());
            None
        }
    }
}

fn check_log(
    disk: &SimDisk,
    checkpointed: CheckpointedOffsets,
    shutdown: LastShutdown,
    mode: u8,
    trusts_ranges_file: bool,
) {
    let Some(mut log) = open(disk, checkpointed, shutdown) else { return };
    assert!(log.log_start_offset() >= checkpointed.log_start_offset, "the log start offset moved below its checkpoint");
    // An unclean start with recovery point 0 verifies every batch, so all batches served must be valid.
    let all_checked = shutdown == LastShutdown::Unclean && checkpointed.recovery_point == 0 && !trusts_ranges_file;
    read_all(&log, all_checked);
    check_lookups(&log);
    modify_log(&mut log, mode);
    let (offset, appended) = append(&mut log);
    read_all(&log, false);
    log.close().expect("disk I/O succeeds");
    let log_start = log.log_start_offset();
    let end = log.log_end_offset();
    drop(log);
    for (shutdown, recovery_point) in
        [(LastShutdown::Clean, end), (LastShutdown::Unclean, end), (LastShutdown::Unclean, Offset(0))]
    {
        let checkpointed = CheckpointedOffsets { log_start_offset: log_start, recovery_point };
        let mut log = open(disk, checkpointed, shutdown).expect("a cleanly closed log can be reopened");
        if recovery_point == end {
            assert_eq!((log.log_start_offset(), log.log_end_offset()), (log_start, end), "after {shutdown:?}");
            let read = log.reader().read(offset, appended.len(), true, end);
            assert_eq!(read.as_ref().ok(), Some(&appended), "after {shutdown:?}: {read:?}");
        }
        read_all(&log, false);
        log.close().expect("disk I/O succeeds");
    }
}

/// Reads the whole log as a consumer would, skipping known corrupt ranges.
fn read_all(log: &Log, all_checked: bool) {
    let reader = log.reader();
    let end = log.log_end_offset();
    let mut from = log.log_start_offset();
    assert!(from <= end && log.synced_offset() <= end);
    let max_reads = 2 * (log.size_bytes() as usize / HEADER_LEN + log.corrupt_ranges().len() + 2);
    for _ in 0..max_reads {
        from = match reader.read(from, 512, true, end) {
            Ok(bytes) if bytes.is_empty() => {
                assert_eq!(from, end, "a read returned no data before the log end offset");
                return;
            }
            Ok(bytes) => check_batches(&bytes, from, end, all_checked),
            // The batches that follow an offset gap may also be corrupt.
            Err(ReadError::Corrupt { .. }) => match log.corrupt_ranges().iter().find(|range| range.to_offset > from) {
                Some(corrupt) => corrupt.to_offset,
                // This read is the first to find the corruption, because recovery did not scan the segment.
                None if !all_checked => return,
                None => panic!("offset {from} is corrupt, but recovery did not detect it"),
            },
            Err(error) => panic!("read at offset {from} failed (log end offset {end}): {error}"),
        };
        if from >= end {
            return;
        }
    }
    panic!("{max_reads} reads reached only offset {from}, not the log end offset {end}");
}

/// Validates the batches returned by a read at `from`, and returns the offset that follows them.
fn check_batches(bytes: &Bytes, from: Offset, end: Offset, checked: bool) -> Offset {
    let mut rest = &bytes[..];
    let mut next = None;
    while !rest.is_empty() {
        let header = BatchHeader::parse(rest).expect("reads return complete batches");
        let size = header.size().filter(|size| *size <= rest.len()).expect("reads return complete batches");
        assert!(next.map_or(header.last_offset() >= from, |next| header.base_offset >= next), "batches out of order");
        assert!(!checked || batch::crc_of(&rest[..size]) == header.crc, "a batch with an invalid checksum was served");
        assert!(header.base_offset < end, "a batch beyond the log end offset was served");
        next = Some(header.next_offset());
        rest = &rest[size..];
    }
    let next = next.expect("some bytes were read");
    assert!(next > from, "a read at offset {from} made no progress: the next offset is {next}");
    next
}

fn check_lookups(log: &Log) {
    let reader = log.reader();
    let range = log.log_start_offset()..log.log_end_offset();
    for timestamp in [i64::MIN, -1, 0, NOW_MS, NOW_MS + 7, i64::MAX] {
        if let Ok(Some(found)) = panic_on_io_error(reader.offset_for_timestamp(timestamp, range.end)) {
            assert!(
                range.contains(&found.offset) && found.timestamp >= timestamp,
                "the lookup of timestamp {timestamp} returned {found:?}; the log covers {range:?}"
            );
        }
    }
    if let Ok(Some(found)) = panic_on_io_error(reader.max_timestamp(range.end)) {
        assert!(
            range.contains(&found.offset),
            "the max timestamp lookup returned {found:?}, which is outside {range:?}"
        );
    }
    for epoch in [-1, 0, 1, 5, i32::MAX] {
        let (found_epoch, offset) = log.end_offset_for_epoch(LeaderEpoch(epoch));
        assert!(found_epoch <= epoch.max(-1) && offset <= range.end);
    }
    check_out_of_range(&reader, range.end);
    let last_stable_offset = log.last_stable_offset(range.end);
    assert!((range.start..=range.end).contains(&last_stable_offset));
    let aborted = reader.aborted_transactions(reader.aborted_version(), range.start..last_stable_offset);
    assert!(aborted.unwrap_or_default().is_sorted_by(|a, b| a.last_offset < b.last_offset));
}

fn check_out_of_range(reader: &LogReader, end: Offset) {
    for offset in [Offset(-1), end + 1, Offset::MAX] {
        assert!(
            matches!(reader.read(offset, 512, true, end), Err(ReadError::OutOfRange { .. })),
            "a read at offset {offset} must be out of range"
        );
    }
}

fn panic_on_io_error<T>(result: Result<T, ReadError>) -> Result<T, ReadError> {
    match result {
        Err(ReadError::Io(error)) => panic!("unexpected I/O error from the simulated disk: {error}"),
        other => other,
    }
}

fn modify_log(log: &mut Log, mode: u8) {
    let middle = |log: &Log| log.log_start_offset() + (log.log_end_offset() - log.log_start_offset()) / 2;
    if mode & ADVANCE != 0 {
        log.advance_log_start(middle(log));
    }
    if mode & TRUNCATE != 0 {
        log.truncate_to(middle(log)).expect("the offset is within the log");
    }
    if mode & RETAIN != 0 {
        log.trim_memory(NOW_MS).expect("disk I/O succeeds");
        log.apply_retention(NOW_MS, log.log_end_offset()).expect("disk I/O succeeds");
    }
    if mode & COMPACT != 0 {
        let plan =
            log.plan_compaction(Offset(0), log.log_end_offset(), compaction(), NOW_MS).expect("disk I/O succeeds");
        // The result is ignored because corruption can abort the compaction.
        _ = plan.map(|plan| plan.run(&|| true, |rewritten| log.replace_segments(rewritten)));
    }
    assert!(log.log_start_offset() <= log.log_end_offset());
}

fn compaction() -> CompactionOptions {
    CompactionOptions {
        min_cleanable_dirty_ratio: 0.0,
        min_compaction_lag_ms: 0,
        max_compaction_lag_ms: i64::MAX,
        delete_retention_ms: 0,
        removal_offset: Offset::MAX,
        checks_tombstones: false,
        dedupe_buffer_bytes: 1 << 10,
        min_free_bytes: 0,
        hash_key: [1; 16],
    }
}

/// Appends an idempotent producer's batch as a leader would, flushes it and reads it back. Returns its offset and
/// bytes.
fn append(log: &mut Log) -> (Offset, Bytes) {
    let offset = log.log_end_offset();
    let mut builder = BatchBuilder::new()
        .base_offset(offset)
        .leader_epoch(log.latest_epoch().max(LeaderEpoch(0)))
        .producer(4242, 0, 0);
    builder.push(NOW_MS, Some(b"key"), Some(b"value"), &[]);
    let bytes = builder.build().expect("one record fits in a batch");
    let header = BatchHeader::parse(&bytes).expect("a batch has a header");
    // The sequence number check may pass or fail, because the fuzzed producer state may already contain this producer
    // ID.
    let _ = log.producers().check(&header, NOW_MS);
    match log.append(&header, &bytes[HEADER_LEN..], NOW_MS) {
        Ok(()) => {}
        Err(error @ (AppendError::Io(_) | AppendError::Failed)) => {
            panic!("unexpected I/O error from the simulated disk: {error}")
        }
        Err(error) => panic!("an open log rejected a valid batch: {error}"),
    }
    let ticket = log.sync_ticket().expect("the appended batch has not been flushed yet");
    ticket.run().expect("disk I/O succeeds");
    log.complete_sync(&ticket);
    assert_eq!(log.synced_offset(), log.log_end_offset());
    let read = log.reader().read(offset, bytes.len(), true, log.log_end_offset());
    assert_eq!(read.as_ref().ok(), Some(&bytes), "{read:?}");
    (offset, bytes)
}

/// Returns `contents` with the checksums recomputed for the file type that `name` indicates.
fn fix_checksums(name: &str, contents: &[u8]) -> Vec<u8> {
    let mut out = contents.to_vec();
    if name.ends_with(".log") {
        fix_batch_checksums(&mut out);
    } else if name.ends_with(".snapshot") || name == "index-summaries" {
        store_crc(&mut out, |bytes| crc32c::crc32c(&bytes[6..]));
    } else if name == "damaged-ranges" {
        store_crc(&mut out, |bytes| crc32c::crc32c_append(crc32c::crc32c(&bytes[..2]), &bytes[6..]));
    }
    out
}

fn store_crc(bytes: &mut [u8], crc: impl FnOnce(&[u8]) -> u32) {
    if bytes.len() >= 6 {
        let crc = crc(bytes);
        bytes[2..6].copy_from_slice(&crc.to_be_bytes());
    }
}

pub(super) fn fix_batch_checksums(bytes: &mut [u8]) {
    let mut at = 0;
    while let Some(size) = BatchHeader::parse(&bytes[at..]).and_then(|header| header.size()) {
        let Some(batch) = bytes.get_mut(at..at.saturating_add(size)) else { return };
        let crc = batch::crc_of(batch);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        at += size;
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (at, (_, contents)) in baseline().files.iter().enumerate() {
        let modes = [
            0,
            UNCLEAN,
            UNCLEAN | FIX_CHECKSUMS,
            FIX_CHECKSUMS,
            UNCLEAN | FIX_CHECKSUMS | TRUNCATE,
            UNCLEAN | RETAIN | ADVANCE | FIX_CHECKSUMS,
        ];
        for mode in modes {
            seeds.push([&[at as u8, mode, 0, 0], &contents[..]].concat());
        }
        // This initial fuzz input opens the log with recovery point 20 and log start offset 3.
        seeds.push([&[at as u8, UNCLEAN, 20, 3], &contents[..]].concat());
    }
    seeds
}
