//! Shared test helpers for building batches, opening a log on a simulated disk and reading it back.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_env::block::BlockPool;
use chronik_env::fs::{Disk, read_file};
use chronik_env::sim_disk::{Op, SimDisk};
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
pub use chronik_protocol::rng::Rng;
use chronik_protocol::types::{LeaderEpoch, Offset, TopicId};
use chronik_storage::{CheckpointedOffsets, FileCache, LastShutdown, Log, LogOptions, OpenError, RecoveryReport};

pub const TOPIC_ID: TopicId = TopicId::from_u128(0x1122_3344_5566_4788_99aa_bbcc_ddee_ff00);
pub const NOW: i64 = 1_700_000_000_000;

pub fn dir() -> PathBuf {
    PathBuf::from("/data/events-0")
}

/// Returns a simulated disk that contains only an empty data directory.
pub fn disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new("/data")).expect("create the directory");
    disk.sync_dir(Path::new("/")).expect("flush the directory");
    disk
}

/// Returns options with small segments and index intervals, no retention and no producer expiration.
pub fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 4000,
        index_interval_bytes: 200,
        segment_ms: i64::MAX,
        retention_ms: -1,
        producer_id_expiration_ms: i64::MAX,
        ..LogOptions::default()
    }
}

pub fn files(disk: &SimDisk) -> FileCache {
    FileCache::new(Arc::new(disk.clone()), BlockPool::default())
}

pub fn try_open(
    disk: &SimDisk,
    options: &LogOptions,
    checkpointed: CheckpointedOffsets,
    last_shutdown: LastShutdown,
) -> Result<(Log, RecoveryReport), OpenError> {
    Log::open_in(&files(disk), dir(), TOPIC_ID, options.clone(), checkpointed, last_shutdown, NOW)
}

pub fn open(
    disk: &SimDisk,
    options: &LogOptions,
    checkpointed: CheckpointedOffsets,
    last_shutdown: LastShutdown,
) -> (Log, RecoveryReport) {
    try_open(disk, options, checkpointed, last_shutdown).expect("open the log")
}

pub fn open_clean(disk: &SimDisk) -> Log {
    open(disk, &options(), CheckpointedOffsets::default(), LastShutdown::Clean).0
}

/// Returns checkpointed offsets with the given recovery point and a log start offset of 0.
pub fn with_recovery_point(recovery_point: impl Into<Offset>) -> CheckpointedOffsets {
    CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: recovery_point.into() }
}

/// Builds a batch at `base_offset` with one record per timestamp.
pub fn batch(base_offset: impl Into<Offset>, codec: Compression, timestamps: &[i64], value_len: usize) -> Bytes {
    let mut builder =
        BatchBuilder::new().base_offset(base_offset.into()).leader_epoch(LeaderEpoch(0)).compression(codec, None);
    for (i, timestamp) in timestamps.iter().enumerate() {
        builder.push(*timestamp, None, Some(&vec![b'a' + (i % 26) as u8; value_len]), &[]);
    }
    builder.build().expect("build the batch")
}

/// Builds a batch of `records` records from an idempotent producer.
pub fn idempotent_batch(
    base_offset: impl Into<Offset>,
    producer: i64,
    epoch: i16,
    sequence: i32,
    records: usize,
) -> Bytes {
    let mut builder = BatchBuilder::new()
        .base_offset(base_offset.into())
        .leader_epoch(LeaderEpoch(0))
        .producer(producer, epoch, sequence);
    for _ in 0..records {
        builder.push(NOW, None, Some(b"v"), &[]);
    }
    builder.build().expect("build the batch")
}

pub fn header_of(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).expect("parse the batch header")
}

pub fn append_bytes(log: &mut Log, batch: &[u8]) {
    log.append(&header_of(batch), &batch[HEADER_LEN..], NOW).expect("append a batch");
}

/// Appends `count` single-record batches in the latest leader epoch, each with timestamp `NOW` + offset.
pub fn append_some(log: &mut Log, count: usize, value_len: usize) {
    for _ in 0..count {
        let base = log.log_end_offset();
        let batch = batch(base, Compression::None, &[NOW.saturating_add(base.0)], value_len);
        let header =
            BatchHeader { partition_leader_epoch: log.latest_epoch().max(LeaderEpoch(0)), ..header_of(&batch) };
        log.append(&header, &batch[HEADER_LEN..], NOW).expect("append a batch");
    }
}

pub fn sync(log: &mut Log) {
    log.snapshot_if_due();
    while let Some(ticket) = log.sync_ticket() {
        ticket.run().expect("run the sync ticket");
        log.complete_sync(&ticket);
    }
    assert_eq!(log.synced_offset(), log.log_end_offset());
}

/// Deletes segments below the log start offset, and returns their number.
pub fn delete_below_start(log: &mut Log) -> usize {
    let deletion = log.detach_below_start(NOW).expect("detach segments");
    deletion.map_or(0, |deletion| log.complete_deletion(&deletion).expect("delete segments").removed_segments)
}

/// Splits `bytes` into individual batches.
pub fn split(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let (batch, rest) = bytes.split_at(header_of(bytes).size().expect("batch length should be valid"));
        batches.push(batch.to_vec());
        bytes = rest;
    }
    batches
}

/// Reads all batches from the log start offset to the log end offset.
pub fn read_all(log: &Log) -> Vec<Vec<u8>> {
    read_range(log, log.log_start_offset(), log.log_end_offset())
}

/// Reads all batches until a read returns nothing. Unlike `read_all`, allows an offset gap between the last batch and
/// the log end offset.
pub fn read_to_last(log: &Log) -> Vec<Vec<u8>> {
    let (reader, mut next, mut batches) = (log.reader(), log.log_start_offset(), Vec::new());
    loop {
        let read = reader.read(next, 1500, true, Offset::MAX).expect("read from the log");
        if read.is_empty() {
            return batches;
        }
        batches.extend(split(&read));
        next = header_of(batches.last().expect("read should return a batch")).next_offset();
    }
}

pub fn read_range(log: &Log, from: impl Into<Offset>, to: impl Into<Offset>) -> Vec<Vec<u8>> {
    let (reader, mut next, mut batches) = (log.reader(), from.into(), Vec::new());
    let to = to.into();
    while next < to {
        let read = reader.read(next, 1500, true, to).expect("read from the log");
        assert!(!read.is_empty(), "empty read at offset {next}");
        batches.extend(split(&read));
        next = header_of(batches.last().expect("read should return a batch")).next_offset();
    }
    batches
}

/// Returns the file names in the partition directory.
pub fn names(disk: &SimDisk) -> Vec<String> {
    disk.names(&dir()).unwrap_or_default()
}

pub fn contents(disk: &SimDisk, name: &str) -> Vec<u8> {
    read_file(disk, &dir().join(name), 1 << 30)
        .expect("read the file")
        .unwrap_or_else(|| panic!("file {name} does not exist"))
}

/// Returns the number of bytes that were written since [`SimDisk::record`] was called.
pub fn written_bytes(disk: &SimDisk) -> u64 {
    disk.history().ops().iter().map(|op| if let Op::Write { data, .. } = op { data.len() as u64 } else { 0 }).sum()
}

/// Returns whether the recovery of an unclean log in `dir` has used a resume point inside its last segment.
pub fn has_resumed(disk: &SimDisk, dir: &Path, report: &RecoveryReport) -> bool {
    let last = disk.names(dir).unwrap_or_default().into_iter().filter(|name| name.ends_with(".log")).max();
    let bytes = last.and_then(|name| read_file(disk, &dir.join(name), 1 << 30).expect("read the segment"));
    bytes.is_some_and(|bytes| report.scanned_bytes < bytes.len() as u64)
}

pub fn log_names(disk: &SimDisk) -> Vec<String> {
    names(disk).into_iter().filter(|name| name.ends_with(".log")).collect()
}
