//! Tests of transactions: producer state, the last stable offset, aborted transactions and their compaction.

mod compaction;
mod files;
mod model;
mod state;

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_env::sim_disk::SimDisk;
use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::marker::MarkerType::{Abort, Commit};
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::records::{self, Limits};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::compaction::{CompactionOptions, CompactionResult};
use chronik_storage::{AbortedTransaction, LastShutdown, Log, LogOptions};

use crate::common::*;

const DELETE_RETENTION_MS: i64 = 1000;
/// A time at which the tombstones and markers that were compacted at `NOW` have expired.
const LATER: i64 = NOW + DELETE_RETENTION_MS;

/// Returns options whose segments fit about five batches.
fn small_segments() -> LogOptions {
    LogOptions { segment_bytes: 400, ..options() }
}

fn reopen(disk: &SimDisk, last_shutdown: LastShutdown) -> Log {
    open(disk, &small_segments(), with_recovery_point(0), last_shutdown).0
}

fn new_log() -> (SimDisk, Log) {
    let disk = disk();
    let log = reopen(&disk, LastShutdown::Clean);
    (disk, log)
}

/// Appends one record, which is transactional unless `producer_id` is -1. Returns its offset.
fn put_record(log: &mut Log, producer_id: i64, key: &[u8], value: Option<&[u8]>) -> Offset {
    let offset = log.log_end_offset();
    let mut builder = BatchBuilder::new().base_offset(offset).leader_epoch(LeaderEpoch(0));
    if producer_id >= 0 {
        let state = log.producers().get(producer_id);
        let sequence = state.and_then(|state| state.batches.back()).map_or(0, |last| last.last_sequence + 1);
        builder = builder.producer(producer_id, state.map_or(0, |state| state.epoch), sequence).transactional();
    }
    builder.push(NOW, Some(key), value, &[]);
    append_bytes(log, &builder.build().expect("build the batch"));
    offset
}

fn put(log: &mut Log, producer_id: i64, key: &str) -> Offset {
    put_record(log, producer_id, key.as_bytes(), Some(b"v"))
}

/// Appends a marker with the producer's next sequence number. Even producer IDs use transaction version 2.
fn end(log: &mut Log, producer_id: i64, marker_type: MarkerType) -> Offset {
    let (epoch, last) =
        log.producers().get(producer_id).map_or((0, -1), |state| (state.epoch, state.coordinator_epoch));
    let producer_epoch = epoch + i16::from(producer_id % 2 == 0);
    let marker = Marker { producer_id, producer_epoch, marker_type, coordinator_epoch: last + 1 };
    log.append_marker(marker, LeaderEpoch(0), NOW).expect("append a marker")
}

/// Appends enough records to close two segments.
fn fill(log: &mut Log) {
    (0..12).for_each(|_| _ = put(log, -1, "fill"));
}

fn aborted(log: &Log) -> Vec<AbortedTransaction> {
    let reader = log.reader();
    reader
        .aborted_transactions(reader.aborted_version(), Offset(0)..Offset::MAX)
        .expect("list the aborted transactions")
}

/// Returns the offsets of the markers in the log.
fn markers(log: &Log) -> Vec<Offset> {
    let headers = read_to_last(log).into_iter().map(|batch| header_of(&batch));
    headers.filter(|header| header.is_control()).map(|header| header.base_offset).collect()
}

/// Returns the offsets of the records that Kafka's `read_committed` consumer receives with fetches of `max_bytes`.
fn read_committed(log: &Log, high_watermark: Offset, max_bytes: usize) -> Vec<Offset> {
    let (reader, mut next, mut offsets) = (log.reader(), log.log_start_offset(), Vec::new());
    loop {
        let version = reader.aborted_version();
        let batches = split(&reader.read(next, max_bytes, true, log.last_stable_offset(high_watermark)).expect("read"));
        let Some(last) = batches.last() else { return offsets };
        let read = next..header_of(last).next_offset();
        next = read.end;
        let mut pending = reader.aborted_transactions(version, read).expect("list the aborted transactions");
        let mut aborting = BTreeSet::new();
        for batch in batches {
            let (header, body) = (header_of(&batch), Bytes::copy_from_slice(&batch[HEADER_LEN..]));
            let started = pending.extract_if(.., |entry| entry.first_offset <= header.last_offset());
            aborting.extend(started.map(|entry| entry.producer_id));
            match Marker::parse(&header, &body) {
                Some(marker) if marker.marker_type == Abort => _ = aborting.remove(&header.producer_id),
                Some(_) => {}
                None if header.is_transactional() && aborting.contains(&header.producer_id) => {}
                None => {
                    let records = records::iterate(&header, &body, Limits::NONE).expect("decode the records");
                    offsets.extend(records.map(|record| record.expect("decode a record").offset));
                }
            }
        }
    }
}

fn visible(log: &Log) -> Vec<Offset> {
    read_committed(log, log.log_end_offset(), 1000)
}

fn compaction_options() -> CompactionOptions {
    CompactionOptions {
        min_cleanable_dirty_ratio: 0.0,
        min_compaction_lag_ms: 0,
        max_compaction_lag_ms: i64::MAX,
        delete_retention_ms: DELETE_RETENTION_MS,
        removal_offset: Offset::MAX,
        checks_tombstones: true,
        dedupe_buffer_bytes: 1 << 20,
        min_free_bytes: 0,
        hash_key: [7; 16],
    }
}

/// Flushes the log and compacts it. Returns `None` if no segment is eligible.
fn compact_with(
    log: &mut Log,
    first_dirty_offset: Offset,
    high_watermark: Offset,
    options: CompactionOptions,
    now_ms: i64,
) -> Option<CompactionResult> {
    sync(log);
    let compaction =
        log.plan_compaction(first_dirty_offset, high_watermark, options, now_ms).expect("plan compaction")?;
    Some(compaction.run(&|| true, |cleaned| log.replace_segments(cleaned)).expect("run compaction"))
}

/// Compacts the log, and returns the new first dirty offset.
fn compact(log: &mut Log, first_dirty_offset: Offset, now_ms: i64) -> Offset {
    let compacted = compact_with(log, first_dirty_offset, log.log_end_offset(), compaction_options(), now_ms);
    compacted.map_or(first_dirty_offset, |compacted| compacted.first_dirty_offset)
}

/// Appends the leader's batches below `before` to the follower.
fn replicate(leader: &Log, follower: &mut Log, before: Offset) {
    loop {
        let batches =
            leader.reader().read(follower.log_end_offset(), 1000, true, before).expect("read from the leader");
        if batches.is_empty() {
            return;
        }
        follower.append_as_follower(&batches, NOW).expect("append as a follower");
    }
}
