//! A seeded random workload that exercises every log operation. It runs on a simulated disk that records each change
//! and fsync.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::block::BlockPool;
use chronik_env::fs::Disk;
use chronik_env::random::Random;
use chronik_env::sim_disk::{DiskCall, Failure, FaultRule, History, SimDisk};
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use chronik_storage::compaction::CompactionOptions;
use chronik_storage::{CheckpointedOffsets, FileCache, LastShutdown, Log, LogOptions, SyncTicket, checkpoint};

use crate::crash::model::{Batch, Fact, NO_PRODUCER, Producer, Version, end_of};

pub const TOPIC_ID: TopicId = TopicId::from_u128(0x0123_4567_89ab_4cde_8fed_cba9_8765_4321);
/// The producer IDs that the workload uses.
pub const PRODUCERS: std::ops::Range<i64> = 1..4;
const DATA_DIR: &str = "/data";
/// The checkpoint directory. It is separate from the data directory, so that flushing it cannot mask a missing
/// directory fsync in the log.
const CHECKPOINT_DIR: &str = "/checkpoints";
/// The number of random log operations in one run of the workload.
const CALLS: usize = 45;

pub fn log_dir() -> PathBuf {
    Path::new(DATA_DIR).join("events-0")
}

/// Returns options with small segments, so that rolls and retention happen often.
pub fn options(seed: u64) -> LogOptions {
    LogOptions {
        snapshot_interval_bytes: [Some(300), Some(1500), Some(300), Some(1500), None][(seed % 5) as usize],
        uses_journal: false,
        is_acknowledged_durably: false,
        oversized_batch_bytes: 0,
        replica: None,
        max_leader_epoch: LeaderEpoch::MAX,
        segment_bytes: [4000, 5000, 8000, 40_000][(seed % 4) as usize],
        segment_ms: 500,
        segment_jitter_ms: 0,
        segment_index_bytes: 10 << 20,
        index_interval_bytes: [200, 1000][(seed / 4 % 2) as usize],
        retention_ms: [-1, 2000][(seed / 8 % 2) as usize],
        retention_bytes: [-1, 5000][(seed / 16 % 2) as usize],
        delete: true,
        producer_id_expiration_ms: i64::MAX / 2,
    }
}

/// Reads the log's offsets from the checkpoint files.
pub fn read_checkpoints(disk: &SimDisk) -> CheckpointedOffsets {
    let read = |name: &str| {
        let offsets = checkpoint::read_offsets(disk, &Path::new(CHECKPOINT_DIR).join(name))
            .expect("a checkpoint should never be torn");
        offsets.get(&partition()).copied().unwrap_or(Offset(0))
    };
    CheckpointedOffsets {
        log_start_offset: read(checkpoint::LOG_START),
        recovery_point: read(checkpoint::RECOVERY_POINT),
    }
}

/// Flushes the checkpoint directory, as a broker does at startup.
pub fn sync_checkpoints(disk: &SimDisk) {
    disk.sync_dir(Path::new(CHECKPOINT_DIR)).expect("flush the directory");
}

fn partition() -> (String, PartitionId) {
    ("events".to_owned(), PartitionId(0))
}

/// The result of a completed workload run.
pub struct Run {
    pub history: History,
    /// Changes to what the log is expected to contain after a crash, keyed by the number of disk operations after which
    /// they take effect.
    pub facts: BTreeMap<usize, Vec<Fact>>,
    /// The simulated time at the end of the run, in milliseconds.
    pub now_ms: i64,
    /// The names of the operations that were exercised.
    pub calls: BTreeSet<&'static str>,
}

/// Runs the workload for `seed`.
pub fn run(seed: u64) -> Run {
    let mut driver = Driver::new(seed);
    for _ in 0..CALLS {
        driver.call();
        driver.record_fact(driver.disk.boundary(), Fact::Idle);
    }
    driver.finish();
    assert_eq!(
        driver.disk.unsynced_renames(),
        Vec::<PathBuf>::new(),
        "seed {seed}: a file was renamed before it was flushed"
    );
    Run { history: driver.disk.history(), facts: driver.facts, now_ms: driver.now_ms, calls: driver.calls }
}

struct Driver {
    disk: SimDisk,
    random: Random,
    options: LogOptions,
    log: Log,
    facts: BTreeMap<usize, Vec<Fact>>,
    version: Version,
    next_sequence: BTreeMap<i64, (i16, i32)>,
    /// Whether the workload writes transactions. It then runs no compaction, which would change their batches.
    has_transactions: bool,
    leader_epoch: LeaderEpoch,
    now_ms: i64,
    calls: BTreeSet<&'static str>,
}

impl Driver {
    fn new(seed: u64) -> Driver {
        let disk = SimDisk::new(seed);
        disk.create_dir_all(Path::new(DATA_DIR)).unwrap();
        disk.create_dir_all(Path::new(CHECKPOINT_DIR)).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        disk.record();
        let options = options(seed);
        let now_ms = 1_000_000;
        let log = open(&disk, &options, LastShutdown::Clean, now_ms);
        Driver {
            disk,
            random: Random::from_seed(seed),
            options,
            log,
            facts: BTreeMap::new(),
            version: Vec::new(),
            next_sequence: BTreeMap::new(),
            has_transactions: seed % 3 == 1,
            leader_epoch: LeaderEpoch(0),
            now_ms,
            calls: BTreeSet::new(),
        }
    }

    fn below(&self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    fn record_fact(&mut self, boundary: usize, fact: Fact) {
        self.facts.entry(boundary).or_default().push(fact);
    }

    fn call(&mut self) {
        self.now_ms += self.below(60) as i64;
        let (name, call): (&'static str, fn(&mut Driver)) = match self.below(100) {
            0..36 => ("append", Driver::append),
            36..47 => ("follow", Driver::append_as_follower),
            47..48 => ("reset", Driver::reset),
            48..52 if !self.has_transactions => ("compact", Driver::compact),
            48..72 => ("sync", Driver::sync),
            72..76 => ("late sync", Driver::sync_late),
            76..80 => ("recovery point", Driver::write_recovery_point),
            80..83 => ("idle", Driver::idle),
            83..87 => ("retention", Driver::apply_retention),
            87..89 => ("log start", Driver::advance_log_start),
            89..92 => ("truncate", Driver::truncate),
            92..94 => ("leader epoch", Driver::change_leader),
            94..96 => ("producer snapshot", Driver::snapshot_producers),
            96..98 => ("close", Driver::close),
            _ => ("kill", Driver::kill),
        };
        self.calls.insert(name);
        call(self);
    }

    fn append(&mut self) {
        let batch = self.next_batch(self.log.log_end_offset());
        let before = self.disk.boundary();
        self.log.append(&batch.header, batch.body(), self.now_ms).expect("append a batch");
        self.version.push(Arc::new(batch));
        self.record_fact(before, Fact::Contents(self.version.clone()));
    }

    /// Appends batches as a follower of a leader whose log is compacted.
    fn append_as_follower(&mut self) {
        let (mut end, mut fetched) = (self.log.log_end_offset(), Vec::new());
        for _ in 0..1 + self.below(3) {
            let gap = match self.below(30) {
                0 => {
                    self.calls.insert("large gap");
                    i64::from(i32::MAX) + self.below(5) as i64
                }
                1..15 => 0,
                _ => self.below(9) as i64,
            };
            let mut batch = self.next_batch(end + gap);
            if !batch.header.has_producer_id() {
                batch = batch.with_compacted_tail(self.below(4) as i32);
            }
            end = batch.header.next_offset();
            fetched.extend_from_slice(&batch.bytes);
            self.version.push(Arc::new(batch));
        }
        let before = self.disk.boundary();
        self.log.append_as_follower(&fetched, self.now_ms).expect("append as follower");
        self.record_fact(before, Fact::Contents(self.version.clone()));
    }

    fn next_batch(&mut self, base_offset: Offset) -> Batch {
        let records = 1 + self.below(4);
        let values: Vec<Vec<u8>> = (0..records).map(|_| vec![b'a' + self.below(26) as u8; self.value_len()]).collect();
        if self.has_transactions && self.below(3) > 0 {
            return self.transactional_batch(base_offset, &values);
        }
        let producer = self.producer(records as i32);
        Batch::new(base_offset, self.leader_epoch, producer, self.now_ms, &values)
    }

    /// Returns a marker or a transactional batch with `values`, from a producer that is not in `PRODUCERS`.
    fn transactional_batch(&mut self, base_offset: Offset, values: &[Vec<u8>]) -> Batch {
        let producer = Producer { id: PRODUCERS.end + self.below(2) as i64, epoch: 0, sequence: 0 };
        let marker_type = match self.below(6) {
            0 => MarkerType::Commit,
            1 | 2 => MarkerType::Abort,
            _ => return Batch::new(base_offset, self.leader_epoch, producer, self.now_ms, values).transactional(),
        };
        self.calls.insert("marker");
        let marker = Marker { producer_id: producer.id, producer_epoch: 0, marker_type, coordinator_epoch: 0 };
        Batch::from_bytes(&marker.to_batch(base_offset, self.leader_epoch, self.now_ms))
    }

    /// Returns a random value size. Most are small, and some span a sector or page boundary.
    fn value_len(&self) -> usize {
        match self.below(10) {
            0 => 600 + self.below(200) as usize,
            1..4 => 100 + self.below(200) as usize,
            _ => self.below(40) as usize,
        }
    }

    /// Returns the producer fields for the next batch, from a random producer or none.
    fn producer(&mut self, records: i32) -> Producer {
        let id = self.below(5) as i64;
        if !PRODUCERS.contains(&id) {
            return NO_PRODUCER;
        }
        let fresh_epoch = self.below(8) == 0;
        let (epoch, sequence) = self.next_sequence.entry(id).or_insert((0, 0));
        if fresh_epoch {
            (*epoch, *sequence) = (*epoch + 1, 0);
        }
        let producer = Producer { id, epoch: *epoch, sequence: *sequence };
        *sequence += records;
        producer
    }

    fn sync(&mut self) {
        self.log.snapshot_if_due();
        if let Some(ticket) = self.log.sync_ticket() {
            self.run_ticket(&ticket);
        }
    }

    /// Appends more batches between creating a flush job and running it, as happens when the flush runs on another
    /// thread.
    fn sync_late(&mut self) {
        self.log.snapshot_if_due();
        let ticket = self.log.sync_ticket();
        for _ in 0..self.below(4) {
            self.append();
        }
        if let Some(ticket) = ticket {
            self.run_ticket(&ticket);
        }
    }

    fn run_ticket(&mut self, ticket: &SyncTicket) {
        ticket.run().expect("run the sync ticket");
        self.log.complete_sync(ticket);
        assert!(self.log.synced_offset() >= ticket.end_offset());
        self.record_fact(self.disk.boundary(), Fact::Synced(ticket.end_offset()));
    }

    fn write_recovery_point(&mut self) {
        self.write_checkpoint(checkpoint::RECOVERY_POINT, self.log.synced_offset());
    }

    fn write_checkpoint(&self, name: &str, offset: Offset) {
        let offsets = BTreeMap::from([(partition(), offset)]);
        checkpoint::write_offsets(&self.disk, &Path::new(CHECKPOINT_DIR).join(name), &offsets)
            .expect("write the checkpoint");
    }

    fn idle(&mut self) {
        self.now_ms += 400;
        self.log.trim_memory(self.now_ms).expect("trim memory");
    }

    fn apply_retention(&mut self) {
        self.now_ms += self.below(1500) as i64;
        let before = self.disk.boundary();
        let retained = self.log.apply_retention(self.now_ms, self.log.synced_offset()).expect("apply retention");
        assert!(retained.log_start_offset <= self.log.synced_offset().max(Offset(0)));
        self.record_fact(before, Fact::LogStart(retained.log_start_offset));
        if self.below(2) == 0 {
            self.write_checkpoint(checkpoint::LOG_START, self.log.log_start_offset());
        }
    }

    /// Runs compaction. All keys are unique, so it only merges segments.
    fn compact(&mut self) {
        let options = CompactionOptions {
            min_cleanable_dirty_ratio: 0.0,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: 0,
            removal_offset: Offset::MAX,
            checks_tombstones: false,
            dedupe_buffer_bytes: 1 << 20,
            min_free_bytes: 0,
            hash_key: [0; 16],
        };
        let compaction = self
            .log
            .plan_compaction(Offset(0), self.log.synced_offset(), options, self.now_ms)
            .expect("plan compaction");
        let segments =
            || self.disk.names(&log_dir()).unwrap_or_default().iter().filter(|n| n.ends_with(".log")).count();
        let before = segments();
        if let Some(compaction) = compaction {
            compaction.run(&|| true, |cleaned| self.log.replace_segments(cleaned)).expect("run compaction");
        }
        if segments() < before {
            self.calls.insert("merge");
        }
    }

    fn advance_log_start(&mut self) {
        let span = self.log.synced_offset() - self.log.log_start_offset();
        if span > 0 {
            let offset = self.log.log_start_offset() + self.below(span as u64 + 1) as i64;
            self.record_fact(self.disk.boundary(), Fact::LogStart(offset));
            self.log.advance_log_start(offset);
            self.write_checkpoint(checkpoint::LOG_START, offset);
        }
    }

    /// Truncates the log as a follower does, lowering the recovery point first.
    fn truncate(&mut self) {
        let log_start = self.log.log_start_offset();
        let kept = self.version.iter().filter(|batch| batch.header.next_offset() > log_start).count();
        if kept == 0 {
            return;
        }
        // Most truncations remove a few batches, and some remove several segments.
        let deepest = if self.below(3) == 0 { kept as u64 } else { 4.min(kept as u64) };
        let kept_count = self.version.len() - 1 - self.below(deepest) as usize;
        let end = end_of(&self.version[..kept_count]).max(log_start);
        let to = end + self.below((self.version[kept_count].header.next_offset() - end) as u64) as i64;
        assert_eq!(self.log.end_after_truncation(to).expect("find the truncation point"), end, "truncating to {to}");
        self.lower_checkpoint(checkpoint::RECOVERY_POINT, end);
        let before = self.disk.boundary();
        self.log.truncate_to(to).expect("truncate the log");
        assert_eq!((self.log.log_start_offset(), self.log.log_end_offset()), (log_start, end));
        self.version.truncate(kept_count);
        self.record_truncation(before, end);
    }

    /// Resets the log, as a follower does when it has no records in common with its leader.
    fn reset(&mut self) {
        if !self.log.has_files() {
            return;
        }
        let end = self.log.log_end_offset();
        let at =
            if self.below(2) == 0 { end + self.below(20) as i64 } else { Offset(self.below(end.0 as u64 + 1) as i64) };
        self.lower_checkpoint(checkpoint::RECOVERY_POINT, at);
        self.lower_checkpoint(checkpoint::LOG_START, at);
        let before = self.disk.boundary();
        self.log.truncate_fully_and_start_at(at, self.now_ms).expect("reset the log");
        assert_eq!((self.log.log_start_offset(), self.log.log_end_offset()), (at, at));
        self.version.clear();
        self.record_fact(before, Fact::LogStart(at));
        self.record_truncation(before, at);
    }

    /// Records the log's expected state for a truncation or reset that started after `before` disk operations.
    fn record_truncation(&mut self, before: usize, end: Offset) {
        self.record_fact(before, Fact::Truncating(end));
        self.record_fact(before, Fact::Contents(self.version.clone()));
        self.record_fact(self.disk.boundary(), Fact::Truncated(self.log.log_start_offset()));
        self.rebuild_sequences();
        // Records appended after a truncation come from a new leader, so the leader epoch increases.
        self.change_leader();
    }

    fn lower_checkpoint(&self, name: &str, offset: Offset) {
        let checkpointed = read_checkpoints(&self.disk);
        let current =
            if name == checkpoint::LOG_START { checkpointed.log_start_offset } else { checkpointed.recovery_point };
        if current > offset {
            self.write_checkpoint(name, offset);
        }
    }

    fn rebuild_sequences(&mut self) {
        self.next_sequence.clear();
        for batch in &self.version {
            let header = &batch.header;
            if header.has_producer_id() {
                self.next_sequence.insert(header.producer_id, (header.producer_epoch, header.last_sequence() + 1));
            }
        }
    }

    fn change_leader(&mut self) {
        self.leader_epoch = self.leader_epoch.saturating_add(1 + self.below(2) as i32);
        self.log.assign_epoch(self.leader_epoch);
    }

    fn snapshot_producers(&mut self) {
        self.log.snapshot_producers();
    }

    fn close(&mut self) {
        self.log.close().expect("close the log");
        self.record_fact(self.disk.boundary(), Fact::Synced(self.log.log_end_offset()));
        self.write_checkpoint(checkpoint::RECOVERY_POINT, self.log.log_end_offset());
        self.write_checkpoint(checkpoint::LOG_START, self.log.log_start_offset());
        self.record_fact(self.disk.boundary(), Fact::Closed);
        self.reopen(LastShutdown::Clean);
    }

    /// Simulates a process kill. Unflushed writes remain in the page cache.
    fn kill(&mut self) {
        self.reopen(LastShutdown::Unclean);
        self.record_fact(self.disk.boundary(), Fact::Synced(self.log.log_end_offset()));
    }

    fn reopen(&mut self, last_shutdown: LastShutdown) {
        let end = self.log.log_end_offset();
        self.log = open(&self.disk, &self.options, last_shutdown, self.now_ms);
        assert_eq!(self.log.log_end_offset(), end, "a process restart should not lose records");
        assert_eq!(end, end_of(&self.version).max(self.log.log_start_offset()));
        self.log.assign_epoch(self.leader_epoch);
    }

    /// Ends one run in three with an injected write or fsync failure.
    fn finish(&mut self) {
        let call = match self.below(6) {
            0 => DiskCall::SyncData,
            1 => DiskCall::Write,
            _ => return,
        };
        self.append();
        self.disk.inject_fault(FaultRule {
            call,
            path_contains: "events-0".to_owned(),
            after: 0,
            times: 1,
            failure: Failure::Eio,
        });
        let batch =
            Batch::new(self.log.log_end_offset(), self.leader_epoch, NO_PRODUCER, self.now_ms, &[vec![b'!'; 2000]]);
        if call == DiskCall::Write {
            self.version.push(Arc::new(batch));
            self.record_fact(self.disk.boundary(), Fact::Contents(self.version.clone()));
            let batch = Arc::clone(&self.version[self.version.len() - 1]);
            self.log
                .append(&batch.header, batch.body(), self.now_ms)
                .expect_err("append should return the injected error");
            self.log.append(&batch.header, batch.body(), self.now_ms).expect_err("a failed log should reject appends");
        } else {
            self.log.snapshot_if_due();
            let ticket = self.log.sync_ticket().expect("log should have unflushed writes");
            self.record_fact(self.disk.boundary(), Fact::SyncFailed);
            ticket.run().expect_err("fsync should return the injected error");
            self.log.mark_failed();
            self.log.append(&batch.header, batch.body(), self.now_ms).expect_err("a failed log should reject appends");
        }
    }
}

/// Opens the log and asserts that recovery found no corruption.
fn open(disk: &SimDisk, options: &LogOptions, last_shutdown: LastShutdown, now_ms: i64) -> Log {
    let disk_trait: Arc<dyn Disk> = Arc::new(disk.clone());
    let cache = FileCache::new(disk_trait, BlockPool::default());
    let (log, recovery) =
        Log::open_in(&cache, log_dir(), TOPIC_ID, options.clone(), read_checkpoints(disk), last_shutdown, now_ms)
            .expect("open the log");
    assert_eq!(recovery.corrupt_ranges, [], "recovery should find no corruption");
    log
}
