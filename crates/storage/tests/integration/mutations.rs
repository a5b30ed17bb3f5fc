//! Mutation test that randomly corrupts a log's files, then opens and uses the log. No operation may panic, hang or
//! allocate a buffer larger than the files.
//!
//! `CHRONIK_MUTATIONS` sets the number of iterations.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chronik_env::block::BlockPool;
use chronik_env::fs::{Dir, DirEntry, DirLock, Disk, File, OpenMode, Space};
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::batch::Compression;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId};
use chronik_storage::{CheckpointedOffsets, FileCache, LastShutdown, Log, LogOptions, OpenError, checkpoint};

use crate::common::*;

/// A disk that records the size of the largest read buffer in bytes, to detect allocations based on corrupt length
/// fields.
struct WatchedDisk(SimDisk, Arc<AtomicUsize>);

struct WatchedFile(Arc<dyn File>, Arc<AtomicUsize>);

impl Disk for WatchedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(WatchedFile(self.0.open(path, mode)?, self.1.clone())))
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir(path)
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.list(dir)
    }
    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.names(dir)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }
    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn Dir>> {
        self.0.open_dir(dir)
    }
    fn space(&self, path: &Path) -> io::Result<Space> {
        self.0.space(path)
    }
    fn lock(&self, dir: &Path, name: &str) -> io::Result<Option<Box<dyn DirLock>>> {
        self.0.lock(dir, name)
    }
}

impl File for WatchedFile {
    fn is_linked(&self) -> io::Result<bool> {
        self.0.is_linked()
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.1.fetch_max(buf.len(), Ordering::Relaxed);
        self.0.read_at(buf, offset)
    }
    fn write_all_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        self.0.write_all_at(parts, offset)
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

fn iterations() -> usize {
    let default = if cfg!(debug_assertions) { 1_500 } else { 20_000 };
    std::env::var("CHRONIK_MUTATIONS").map_or(default, |text| text.parse().expect("CHRONIK_MUTATIONS must be a number"))
}

/// Builds a log that has every kind of file: several segments, producer snapshots, leader epochs and a corrupt range.
fn original() -> SimDisk {
    let disk = disk();
    let mut log = open_clean(&disk);
    for i in 0..40 {
        let base = log.log_end_offset();
        let batch = match i % 3 {
            0 => idempotent_batch(base, 1 + i % 4, (i / 20) as i16, (i % 20) as i32, 2),
            1 => batch(base, Compression::Zstd, &[NOW + i, NOW - i], 300),
            _ => batch(base, Compression::None, &[NOW + i], 200),
        };
        let mut header = header_of(&batch);
        header.partition_leader_epoch = LeaderEpoch((i / 15) as i32);
        log.append(&header, &batch[61..], NOW).expect("append a batch");
    }
    log.close().expect("close the log");
    let end = log.log_end_offset();
    disk.corrupt(&dir().join("00000000000000000000.log"), |bytes| bytes[1500] ^= 1).expect("modify the file");
    let (mut log, recovery) = open(&disk, &options(), with_recovery_point(1), LastShutdown::Unclean);
    assert_eq!((recovery.corrupt_ranges.len(), log.log_end_offset()), (1, end));
    log.close().expect("close the log");
    disk
}

/// A guard that prints the seed if the test panics.
struct SeedGuard(u64);

impl Drop for SeedGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with seed {}", self.0);
        }
    }
}

fn mutate(bytes: &mut Vec<u8>, rng: &mut Rng) {
    let at = rng.below(bytes.len() as u64 + 1) as usize;
    let inside = at.min(bytes.len().max(1) - 1);
    match rng.below(9) {
        _ if bytes.is_empty() => bytes.extend((0..rng.below(40)).map(|_| rng.next_u64() as u8)),
        0 | 1 => bytes[inside] ^= 1 << rng.below(8),
        2 => bytes[inside] = rng.next_u64() as u8,
        3 => bytes.truncate(at),
        4 => drop(bytes.drain(at..(at + rng.below(100) as usize).min(bytes.len()))),
        5 => drop(bytes.splice(at..at, (0..rng.below(100)).map(|_| 0).collect::<Vec<_>>())),
        6 => {
            // A 4-byte or 8-byte field is overwritten with a boundary value.
            let number =
                [0, -1, i64::MAX, i64::MIN, 1 << 31, (1 << 31) - 1, i64::from(u32::MAX)][rng.below(7) as usize];
            let width = if rng.below(2) == 0 { 4 } else { 8 };
            let number = &number.to_be_bytes()[8 - width..];
            bytes.iter_mut().skip(at).zip(number).for_each(|(byte, new)| *byte = *new);
        }
        7 => {
            let copy = bytes[at..(at + rng.below(500) as usize).min(bytes.len())].to_vec();
            let to = rng.below(bytes.len() as u64 + 1) as usize;
            drop(bytes.splice(to..to, copy));
        }
        _ => bytes.iter_mut().skip(at).take(rng.below(300) as usize).for_each(|byte| *byte = 0),
    }
}

/// Calls every log operation that depends on the contents of its files.
fn exercise(log: &mut Log, rng: &mut Rng) {
    let reader = log.reader();
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    assert!(start <= end, "{start} <= {end}");
    let mut next = start;
    // A corrupt range may span a very large number of offsets, so each range is skipped in one step.
    for _ in 0..300 {
        match reader.read(next, 700, true, end) {
            Ok(read) if read.is_empty() => break,
            Ok(read) => next = header_of(split(&read).last().expect("read should return a batch")).next_offset(),
            Err(_) => {
                let ranges = log.corrupt_ranges();
                let past = ranges.iter().filter(|range| range.from_offset <= next).map(|range| range.to_offset).max();
                next = past.filter(|past| *past > next).unwrap_or(next + 1);
            }
        }
    }
    for timestamp in [NOW - 30, NOW, NOW + 30, i64::MAX, i64::MIN] {
        _ = reader.offset_for_timestamp(timestamp, end);
    }
    _ = reader.max_timestamp(end);
    _ = log.end_offset_for_epoch(LeaderEpoch(1));
    _ = log.producers().check(&header_of(&idempotent_batch(end, 1, 1, 5, 1)), NOW);
    log.assign_epoch(LeaderEpoch(1000));
    append_some(log, 3, 50);
    match rng.below(4) {
        0 => drop(log.apply_retention(NOW + 1, end)),
        1 => drop(log.truncate_to(start + (end - start) / 2)),
        2 => log.advance_log_start(start + (end - start) / 2),
        _ => {}
    }
    if !log.is_failed() {
        append_some(log, 3, 50);
        sync(log);
        let (from, end) = (log.log_end_offset() - 3, log.log_end_offset());
        assert_eq!(read_range(log, from, end).len(), 3, "appended batches should be readable");
        log.close().expect("close the log");
    }
}

fn open_watched(
    disk: &SimDisk,
    options: &LogOptions,
    checkpointed: CheckpointedOffsets,
    last_shutdown: LastShutdown,
) -> (Result<Log, OpenError>, usize) {
    let largest = Arc::new(AtomicUsize::new(0));
    let files = FileCache::new(Arc::new(WatchedDisk(disk.clone(), largest.clone())), BlockPool::default());
    let opened = Log::open_in(&files, dir(), TOPIC_ID, options.clone(), checkpointed, last_shutdown, NOW);
    (opened.map(|(log, _)| log), largest.load(Ordering::Relaxed))
}

/// The maximum size in bytes of any of the log's files before the test corrupts them.
const MAX_ORIGINAL_FILE_BYTES: usize = 4000;

#[test]
fn mutated_log_files_are_handled_safely() {
    let original = original();
    let names = names(&original);
    for suffix in ["log", "index", "timeindex", "snapshot", "checkpoint", "metadata", "ranges", "summaries"] {
        assert!(names.iter().any(|name| name.ends_with(suffix)), "{suffix}: {names:?}");
    }
    let (mut opened, mut rejected) = (0, 0);
    for seed in 0..iterations() as u64 {
        let _seed = SeedGuard(seed);
        let mut rng = Rng(seed);
        let disk = original.image(CrashMode::KeepAll, seed);
        let mut largest_file = 0;
        for _ in 0..1 + rng.below(3) {
            let name = &names[rng.below(names.len() as u64) as usize];
            disk.corrupt(&dir().join(name), |bytes| {
                mutate(bytes, &mut rng);
                largest_file = largest_file.max(bytes.len());
            })
            .expect("modify the file");
        }
        let last_shutdown = if rng.below(2) == 0 { LastShutdown::Clean } else { LastShutdown::Unclean };
        let recovery_point = [0, 5, 40, 66, 100, i64::MAX, -1][rng.below(7) as usize];
        let checkpointed = CheckpointedOffsets {
            log_start_offset: Offset([0, 0, 0, 10, 66, i64::MAX, -5][rng.below(7) as usize]),
            recovery_point: Offset(recovery_point),
        };
        let (result, largest_read) = open_watched(&disk, &options(), checkpointed, last_shutdown);
        match result {
            Ok(mut log) => {
                assert!(
                    largest_read <= largest_file.max(MAX_ORIGINAL_FILE_BYTES),
                    "seed {seed}: oversized read of {largest_read} bytes"
                );
                let end = log.log_end_offset();
                exercise(&mut log, &mut rng);
                let failed = log.is_failed();
                drop(log);
                let reopened = try_open(&disk, &options(), checkpointed, LastShutdown::Unclean)
                    .unwrap_or_else(|e| panic!("seed {seed}: {e}"))
                    .0;
                assert!(failed || reopened.log_end_offset() >= end.min(reopened.log_start_offset()), "seed {seed}");
                opened += 1;
            }
            Err(error) => {
                assert!(error.to_string().contains("/data/events-0"), "error should include the file path: {error}");
                rejected += 1;
            }
        }
    }
    assert!(opened > rejected && rejected > 0, "{opened} logs opened, {rejected} rejected");
}

#[test]
fn mutated_resume_point_with_a_valid_checksum_is_handled_safely() {
    let original = disk();
    let options = LogOptions { snapshot_interval_bytes: Some(500), ..options() };
    let (mut log, _) = open(&original, &options, with_recovery_point(0), LastShutdown::Clean);
    append_some(&mut log, 10, 130);
    sync(&mut log);
    append_some(&mut log, 2, 130);
    for seed in 0..iterations() as u64 / 5 {
        let _seed = SeedGuard(seed);
        let mut rng = Rng(seed);
        let disk = original.image(CrashMode::KeepAll, seed);
        disk.corrupt(&dir().join("00000000000000000010.snapshot"), |bytes| {
            let mut body = bytes.split_off(6);
            mutate(&mut body, &mut rng);
            bytes[2..].copy_from_slice(&crc32c::crc32c(&body).to_be_bytes());
            bytes.extend(body);
        })
        .expect("modify the file");
        let (mut recovered, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Unclean);
        assert_eq!(read_all(&recovered), read_all(&log));
        exercise(&mut recovered, &mut rng);
    }
}

#[test]
fn mutated_checkpoint_is_handled_safely() {
    let path = PathBuf::from("/data").join(checkpoint::RECOVERY_POINT);
    let offsets =
        (0..20).map(|i| ((format!("topic-{}", i % 7), PartitionId(i)), Offset(i64::from(i) * 1000))).collect();
    for seed in 0..iterations() as u64 {
        let mut rng = Rng(seed);
        let disk = disk();
        checkpoint::write_offsets(&disk, &path, &offsets).expect("write the checkpoint");
        assert_eq!(checkpoint::read_offsets(&disk, &path).expect("read the checkpoint"), offsets);
        disk.corrupt(&path, |bytes| mutate(bytes, &mut rng)).expect("modify the file");
        if let Err(error) = checkpoint::read_offsets(&disk, &path) {
            assert!(error.to_string().contains(checkpoint::RECOVERY_POINT), "{error}");
        }
    }
}
