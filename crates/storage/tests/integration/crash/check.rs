//! Recovers a disk image and checks the resulting log against the expected state.

use std::fmt;
use std::sync::Arc;

use chronik_env::block::BlockPool;
use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::batch::{BatchHeader, crc_of};
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{CheckpointedOffsets, FileCache, LastShutdown, Log, LogOptions, RecoveryReport, SequenceCheck};

use crate::crash::model::{Batch, Expected, NO_PRODUCER, Producer, Version, end_of, follows_large_gap};
use crate::crash::workload::{PRODUCERS, TOPIC_ID, log_dir, read_checkpoints};

/// The observable state of a recovered log.
#[derive(Clone, PartialEq, Eq)]
pub struct ObservedLog {
    pub checkpointed: CheckpointedOffsets,
    pub log_start: Offset,
    pub log_end: Offset,
    /// The batches in the log, starting with the one that contains the log start offset.
    pub batches: Vec<Vec<u8>>,
}

impl fmt::Debug for ObservedLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headers = self.batches.iter().filter_map(|batch| BatchHeader::parse(batch));
        write!(f, "[{}..{}] {} ({:?})", self.log_start, self.log_end, spans(headers), self.checkpointed)
    }
}

/// Formats each batch as `base offset + last offset delta @ leader epoch # CRC`.
fn spans(headers: impl Iterator<Item = BatchHeader>) -> String {
    let span = |h: BatchHeader| {
        format!("{}+{}@{}#{:04x}", h.base_offset, h.last_offset_delta, h.partition_leader_epoch, h.crc & 0xffff)
    };
    headers.map(span).collect::<Vec<_>>().join(" ")
}

/// The parameters for opening the log on each post-crash disk image of one workload run.
pub struct Opener {
    pub options: LogOptions,
    pub now_ms: i64,
    pub pool: BlockPool,
}

impl Opener {
    /// Opens the log and reads all of its batches.
    pub fn open(&self, disk: &SimDisk, last_shutdown: LastShutdown) -> (Log, ObservedLog) {
        let (log, observed, _) = self.open_with_report(disk, last_shutdown);
        (log, observed)
    }

    pub fn open_with_report(&self, disk: &SimDisk, last_shutdown: LastShutdown) -> (Log, ObservedLog, RecoveryReport) {
        let checkpointed = read_checkpoints(disk);
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let cache = FileCache::new(shared, self.pool.clone());
        let opened =
            Log::open_in(&cache, log_dir(), TOPIC_ID, self.options.clone(), checkpointed, last_shutdown, self.now_ms);
        let (log, recovery) = opened.expect("every disk image should open");
        assert_eq!(recovery.corrupt_ranges, [], "power loss should not be reported as corruption");
        assert!(disk.unsynced_renames().is_empty(), "recovery renamed a file before flushing it");
        assert_eq!(log.synced_offset(), log.log_end_offset(), "all recovered records should be flushed");
        let observed = ObservedLog {
            checkpointed,
            log_start: log.log_start_offset(),
            log_end: log.log_end_offset(),
            batches: read_all(&log),
        };
        (log, observed, recovery)
    }
}

fn read_all(log: &Log) -> Vec<Vec<u8>> {
    let reader = log.reader();
    let (mut next, end) = (log.log_start_offset(), log.log_end_offset());
    let mut batches = Vec::new();
    while next < end {
        let read = reader.read(next, 2000, true, end).expect("read from the log");
        if read.is_empty() {
            break;
        }
        let mut rest = &read[..];
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest).expect("parse the batch header");
            let (batch, after) = rest.split_at(header.size().expect("batch length should be valid"));
            assert_eq!(crc_of(batch), header.crc);
            batches.push(batch.to_vec());
            next = header.next_offset();
            rest = after;
        }
    }
    batches
}

/// Asserts that a recovered log matches the expected state. Returns the expected batches that it matched, from offset
/// 0, including those below the log start offset.
pub fn check_contents<'a>(observed: &ObservedLog, expected: &'a Expected) -> &'a [Arc<Batch>] {
    assert!(
        observed.log_end >= expected.required_end,
        "log ends at offset {}, but was flushed up to {}",
        observed.log_end,
        expected.required_end
    );
    assert!(
        observed.log_start >= observed.checkpointed.log_start_offset,
        "log start offset {} is below the checkpointed value",
        observed.log_start
    );
    assert!(
        observed.log_start <= expected.max_log_start,
        "log start offset {} exceeds the maximum of {}",
        observed.log_start,
        expected.max_log_start
    );
    // The recovered log is compared with each state that it may validly have after the crash, newest first. Several
    // states may match, because differences below the log start offset cannot be read.
    let version = expected.candidates.iter().rev().find_map(|candidate| matching(observed, candidate));
    let version = version.unwrap_or_else(|| {
        panic!(
            "recovered log matches no expected version: {observed:?}\ncandidates:\n{}",
            describe(&expected.candidates)
        )
    });
    let required = |batch: &&Arc<Batch>| batch.header.next_offset() <= expected.required_end;
    for (batch, found) in expected.current.iter().take_while(required).zip(version) {
        let (flushed, found) = (batch.header, found.header);
        assert!(
            flushed == found || found.next_offset() <= observed.log_start,
            "flushed batch changed: expected {flushed:?}, found {found:?}"
        );
    }
    version
}

/// Checks whether the log recovered after a crash matches `candidate`, one of the batch sequences that it may legally
/// contain. If so, returns the batches of `candidate` up to the recovered log end offset. Batches below the log start
/// offset are not compared.
fn matching<'a>(observed: &ObservedLog, candidate: &'a [Arc<Batch>]) -> Option<&'a [Arc<Batch>]> {
    let count = candidate.partition_point(|batch| batch.header.next_offset() <= observed.log_end);
    let version = &candidate[..count];
    let rolled_for =
        |next: &&Arc<Batch>| follows_large_gap(version, next) && next.header.base_offset == observed.log_end;
    if end_of(version).max(observed.log_start) != observed.log_end
        && !candidate.get(count).is_some_and(|next| rolled_for(&next))
    {
        return None;
    }
    let first = version.partition_point(|batch| batch.header.next_offset() <= observed.log_start);
    version[first..].iter().map(|batch| &batch.bytes).eq(&observed.batches).then_some(version)
}

fn describe(candidates: &[Version]) -> String {
    candidates.iter().map(|candidate| spans(candidate.iter().map(|batch| batch.header))).collect::<Vec<_>>().join("\n")
}

/// Asserts that the leader epoch cache and the producer state match the log's batches.
pub fn check_derived(log: &Log, version: &[Arc<Batch>], now_ms: i64) {
    let log_start = log.log_start_offset();
    let kept = version.partition_point(|batch| batch.header.next_offset() <= log_start);
    for (index, batch) in version.iter().enumerate().skip(kept) {
        let epoch = batch.header.partition_leader_epoch;
        let next = version[index..].iter().find(|later| later.header.partition_leader_epoch > epoch);
        let end = next.map_or(log.log_end_offset(), |later| later.header.base_offset);
        assert_eq!(log.end_offset_for_epoch(epoch), (epoch, end), "end offset of leader epoch {epoch}");
    }
    check_transactions(log, &version[kept..]);
    for id in PRODUCERS {
        let last = version.iter().rev().find(|batch| batch.header.producer_id == id);
        match last {
            None => {
                let unknown_producer = Producer { id, epoch: 0, sequence: 77 };
                let result = log
                    .producers()
                    .check(&Batch::new(Offset(0), LeaderEpoch(0), unknown_producer, now_ms, &[vec![]]).header, now_ms);
                assert_eq!(result, Ok(SequenceCheck::New), "producer {id} should be unknown");
            }
            Some(last) if last.header.base_offset >= log_start => check_producer(log, &last.header, now_ms),
            // The producer's last batch was deleted, so its state may or may not be retained.
            Some(_) => {}
        }
    }
}

/// Asserts that each of the log's `batches` is aborted or unstable if its transaction is.
fn check_transactions(log: &Log, batches: &[Arc<Batch>]) {
    let (reader, end) = (log.reader(), log.log_end_offset());
    let mut first_open = end;
    for (index, batch) in batches.iter().enumerate() {
        let BatchHeader { producer_id, base_offset, .. } = batch.header;
        if !batch.header.is_transactional() || batch.header.is_control() {
            continue;
        }
        let mut markers = batches[index..].iter().filter_map(|later| Marker::parse(&later.header, later.body()));
        let outcome = markers.find(|marker| marker.producer_id == producer_id).map(|marker| marker.marker_type);
        let aborted = reader.aborted_transactions(reader.aborted_version(), base_offset..base_offset + 1);
        let is_aborted = aborted.expect("list the transactions").iter().any(|entry| entry.producer_id == producer_id);
        assert_eq!(is_aborted, outcome == Some(MarkerType::Abort), "batch at offset {base_offset}");
        if outcome.is_none() {
            first_open = first_open.min(base_offset.max(log.log_start_offset()));
        }
    }
    // An open transaction can begin below the log start offset.
    let stable = log.last_stable_offset(end);
    let may_be_lower = log.log_start_offset() > 0 && stable == log.log_start_offset();
    assert!(stable == first_open || may_be_lower, "last stable offset {stable}, expected {first_open}");
}

fn check_producer(log: &Log, last: &BatchHeader, now_ms: i64) {
    let check = |sequence: i32| {
        let producer = Producer { id: last.producer_id, epoch: last.producer_epoch, sequence };
        log.producers().check(&Batch::new(Offset(0), LeaderEpoch(0), producer, now_ms, &[vec![]]).header, now_ms)
    };
    let result = log.producers().check(last, now_ms);
    let duplicate = SequenceCheck::Duplicate { base_offset: last.base_offset, timestamp: last.max_timestamp };
    assert_eq!(result, Ok(duplicate), "last batch of producer {} should be a duplicate", last.producer_id);
    assert_eq!(
        check(last.last_sequence() + 1),
        Ok(SequenceCheck::New),
        "next batch of producer {} should be accepted",
        last.producer_id
    );
    assert!(
        check(last.last_sequence() + 2).is_err(),
        "sequence gap of producer {} should be rejected",
        last.producer_id
    );
}

/// Asserts that a recovered log accepts appends, and that both old and new batches survive a power loss after a flush.
pub fn check_usable(opener: &Opener, disk: &SimDisk, mut log: Log, observed: &ObservedLog, leader_epoch: LeaderEpoch) {
    log.assign_epoch(leader_epoch);
    let mut batches = observed.batches.clone();
    for _ in 0..2 {
        let batch = Batch::new(log.log_end_offset(), leader_epoch, NO_PRODUCER, opener.now_ms, &[vec![b'+'; 300]]);
        log.append(&batch.header, batch.body(), opener.now_ms).expect("append a batch");
        batches.push(batch.bytes);
    }
    let ticket = log.sync_ticket().expect("log should have unflushed writes");
    ticket.run().expect("run the sync ticket");
    log.complete_sync(&ticket);
    assert_eq!(read_all(&log), batches, "new batches should be readable");
    disk.crash(CrashMode::KeepNone);
    let (_, after) = opener.open(disk, LastShutdown::Unclean);
    assert_eq!((after.log_start, after.batches), (observed.log_start, batches), "new batches should be durable");
}
