//! Rebuilds the metadata image at startup by loading the latest snapshot and replaying the log after it. Missing or
//! corrupt data that is known to have been flushed is an error and is never skipped silently.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use chronik_env::block::BlockPool;
use chronik_env::fs::read_file;
use chronik_metadata::timeline::Timeline;
use chronik_metadata::{Image, entry};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::types::Offset;
use chronik_raft::RestoredState;
use chronik_storage::{
    CORRUPT_RANGES_FILE, CheckpointedOffsets, FileCache, Log, LogOptions, ReadError, RecoveryReport,
};

use super::batch::{self, BatchError, VerifiedBatch};
use super::snapshots;
use super::{LocalOptions, LogLocation, META_TOPIC_ID, OpenError, SinceSnapshot};

/// The metadata log and its state after recovery.
pub(crate) struct RecoveredLog {
    pub log: Log,
    /// The metadata image of all entries that are known to be committed.
    pub image: Image,
    /// The events of the entries that were replayed to build `image`.
    pub timeline: Timeline,
    pub since_snapshot: SinceSnapshot,
    pub recovery: RecoveryReport,
    /// The initial Raft state. `None` if the node was standalone, in which case every entry is committed.
    pub restored: Option<RestoredState>,
}

/// The maximum size of one log read, in bytes.
const READ_BYTES: usize = 1 << 20;
/// Log recovery saves truncated bytes in `*.cut-*` files, and startup searches those for metadata entries that were
/// already flushed. This is the maximum size of such a file in bytes; a larger one makes startup fail.
const MAX_TRUNCATED_FILE_BYTES: u64 = 1 << 30;

/// Opens and replays the log of a standalone node, in which every entry is committed. Blocks on disk I/O.
pub(super) fn open(location: &LogLocation, options: &LocalOptions, now_ms: i64) -> Result<RecoveredLog, OpenError> {
    let mut image = snapshots::load_latest(location)?.unwrap_or_default();
    let snapshot_end = image.offset() + 1;
    let (log, recovery) = open_checked(location, options, snapshot_end, false, now_ms)?;
    let mut timeline = Timeline::default();
    let since_snapshot = read_batches(location, &log, snapshot_end, &mut |batch, expected| {
        apply(&mut image, &mut timeline, batch, expected, log.log_end_offset())
    })?;
    Ok(RecoveredLog { log, image, timeline, since_snapshot, recovery, restored: None })
}

/// Opens the log and checks that it continues from `snapshot_end`. Fails if flushed data is missing or corrupt.
///
/// If `is_end_known` is true, the caller knows how far the log was flushed, so the truncated data is not searched for
/// proof of a loss.
pub(crate) fn open_checked(
    location: &LogLocation,
    options: &LocalOptions,
    snapshot_end: Offset,
    is_end_known: bool,
    now_ms: i64,
) -> Result<(Log, RecoveryReport), OpenError> {
    let (log, recovery) = open_and_check_end(location, options, snapshot_end, now_ms)?;
    if let Some(range) = recovery.corrupt_ranges.iter().find(|range| range.to_offset > snapshot_end) {
        let file = location.dir.join(format!("{:020}.log", range.segment));
        return Err(OpenError::Corrupt { file, position: range.from_position, offset: range.from_offset });
    }
    if !is_end_known {
        check_truncated_data(location, &log)?;
    }
    let log_start_offset = log.log_start_offset();
    let log_end_offset = log.log_end_offset();
    if log_start_offset > snapshot_end {
        return Err(OpenError::MissingSnapshot { dir: location.dir.clone(), log_start_offset });
    }
    if log_end_offset < snapshot_end {
        return Err(OpenError::LogTooShort { dir: location.dir.clone(), log_end_offset, snapshot_end });
    }
    Ok((log, recovery))
}

/// Opens the log. Fails if it ends before the recovery point, unless the operator has accepted the loss by setting
/// `options.accepted_end` to exactly the log end offset.
fn open_and_check_end(
    location: &LogLocation,
    options: &LocalOptions,
    snapshot_end: Offset,
    now_ms: i64,
) -> Result<(Log, RecoveryReport), OpenError> {
    let recovery_point = options.recovery_point.max(snapshot_end);
    let opened = open_log(location, options, snapshot_end, recovery_point, now_ms)?;
    // An unreadable end of the log is treated like a missing one. Corruption that is followed by valid data is reported
    // by `open_checked`.
    let missing = opened.1.corrupt_ranges.last().filter(|last| last.to_offset == opened.0.log_end_offset());
    let Some(log_end_offset) = missing.map(|missing| missing.from_offset.max(snapshot_end)) else { return Ok(opened) };
    if log_end_offset >= recovery_point {
        return Ok(opened);
    }
    if options.accepted_end != Some(log_end_offset) {
        return Err(OpenError::BehindRecoveryPoint { dir: location.dir.clone(), log_end_offset, recovery_point });
    }
    drop(opened);
    delete_producer_snapshots(location)?;
    open_log(location, options, snapshot_end, log_end_offset, now_ms)
}

/// Deletes the producer state snapshots, which become stale when the operator accepts a shorter log. Nothing is lost,
/// because the metadata log has no producers.
fn delete_producer_snapshots(location: &LogLocation) -> Result<(), OpenError> {
    let remove = || {
        if !location.disk.exists(&location.dir)? {
            return Ok(());
        }
        for name in location.disk.names(&location.dir)?.iter().filter(|name| name.ends_with(".snapshot")) {
            location.disk.remove_file(&location.dir.join(name))?;
        }
        location.disk.sync_dir(&location.dir)
    };
    remove().map_err(OpenError::io(&location.dir))
}

fn open_log(
    location: &LogLocation,
    options: &LocalOptions,
    snapshot_end: Offset,
    recovery_point: Offset,
    now_ms: i64,
) -> Result<(Log, RecoveryReport), OpenError> {
    let log_options = LogOptions {
        segment_bytes: options.segment_bytes,
        oversized_batch_bytes: options.max_batch_bytes,
        segment_ms: i64::MAX,
        retention_ms: -1,
        retention_bytes: -1,
        ..LogOptions::default()
    };
    // The list of corrupt offset ranges that an earlier start recorded is deleted, because the log files may have been
    // restored since. This is safe because every start reads the whole log and fails on corruption.
    let corrupt_ranges = location.dir.join(CORRUPT_RANGES_FILE);
    match location.disk.remove_file(&corrupt_ranges) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(OpenError::io(&corrupt_ranges)(error)),
        _ => {}
    }
    let checkpointed = CheckpointedOffsets { log_start_offset: snapshot_end, recovery_point };
    let disk = Arc::clone(&location.disk);
    let dir = location.dir.clone();
    let cache = FileCache::new(disk, BlockPool::default());
    Ok(Log::open_in(&cache, dir, META_TOPIC_ID, log_options, checkpointed, options.start, now_ms)?)
}

/// Fails if recovery truncated data that had been flushed. A torn tail was never acknowledged and is not an error.
fn check_truncated_data(location: &LogLocation, log: &Log) -> Result<(), OpenError> {
    let end = log.log_end_offset();
    for name in snapshots::list_files(location).map_err(OpenError::io(&location.dir))? {
        if name.contains(".cut-") {
            let file = location.dir.join(name);
            let bytes = read_file(&*location.disk, &file, MAX_TRUNCATED_FILE_BYTES).map_err(OpenError::io(&file))?;
            if proves_flushed_data_lost(&bytes.unwrap_or_default().into(), end) {
                return Err(OpenError::FlushedDataTruncated { file, offset: end });
            }
        }
    }
    Ok(())
}

/// Returns whether recovery truncated data that had already been flushed. Each batch header records how far the log was
/// flushed, so the proof is an intact batch in `truncated` that records an offset beyond `log_end_offset`.
fn proves_flushed_data_lost(truncated: &Bytes, log_end_offset: Offset) -> bool {
    // Checking the magic byte and the base offset first avoids computing a checksum at most positions.
    let plausible = |at: usize| {
        BatchHeader::parse(&truncated[at..])
            .is_some_and(|header| header.magic == 2 && header.base_offset > log_end_offset)
    };
    (0..truncated.len()).filter(|at| plausible(*at)).any(|at| {
        let synced = batch::parse_first(&truncated.slice(at..)).ok().and_then(|batch| batch.synced_offset());
        synced.is_some_and(|synced| synced > log_end_offset)
    })
}

/// Passes each batch from offset `from` to the log end to `visit`, together with the offset at which the batch should
/// start. Returns the amount of log that was read.
pub(crate) fn read_batches(
    location: &LogLocation,
    log: &Log,
    from: Offset,
    visit: &mut dyn FnMut(&VerifiedBatch, Offset) -> Result<(), BatchError>,
) -> Result<SinceSnapshot, OpenError> {
    let reader = log.reader();
    let end = log.log_end_offset();
    let mut next = from;
    let mut total_bytes = 0;
    while next < end {
        let mut bytes = reader.read(next, READ_BYTES, true, end).map_err(|error| read_error(location, next, error))?;
        if bytes.is_empty() {
            return Err(batch_error(location, next, BatchError::Header));
        }
        while !bytes.is_empty() {
            let batch = batch::parse_first(&bytes).map_err(|error| batch_error(location, next, error))?;
            visit(&batch, next).map_err(|error| batch_error(location, next, error))?;
            next = batch.header.next_offset();
            total_bytes += batch.bytes.len() as u64;
            bytes = bytes.slice(batch.bytes.len()..);
        }
    }
    Ok(SinceSnapshot { entries: (next - from) as u64, bytes: total_bytes })
}

/// Applies a batch that must start at offset `expected`.
fn apply(
    image: &mut Image,
    timeline: &mut Timeline,
    batch: &VerifiedBatch,
    expected: Offset,
    log_end: Offset,
) -> Result<(), BatchError> {
    batch.check_position(expected, image.epoch())?;
    let epoch = batch.header.partition_leader_epoch;
    let values = batch.values()?;
    if values.last().map(|(offset, _)| *offset) != Some(batch.header.last_offset()) {
        return Err(BatchError::Header);
    }
    for &(offset, ref value) in &values {
        let records = entry::decode(value).map_err(|error| BatchError::Entry { offset, error })?;
        timeline.replay(image, offset, batch.header.max_timestamp, &records, log_end);
        image.apply(offset, epoch, &records);
    }
    Ok(())
}

fn read_error(location: &LogLocation, offset: Offset, error: ReadError) -> OpenError {
    match error {
        ReadError::Corrupt { file, position } => OpenError::Corrupt { file, position, offset },
        error => OpenError::Read { dir: location.dir.clone(), offset, error },
    }
}

pub(crate) fn batch_error(location: &LogLocation, offset: Offset, error: BatchError) -> OpenError {
    OpenError::Batch { file: segment_path(location, offset), offset, error }
}

/// Returns the segment file that should contain `offset`, or the log directory if there is no such segment.
fn segment_path(location: &LogLocation, offset: Offset) -> PathBuf {
    let names = location.disk.names(&location.dir).unwrap_or_default();
    let base = |name: &String| name.strip_suffix(".log").and_then(|base| base.parse::<Offset>().ok());
    match names.iter().filter(|name| base(name).is_some_and(|base| base <= offset)).max() {
        Some(name) => location.dir.join(name),
        None => location.dir.clone(),
    }
}
