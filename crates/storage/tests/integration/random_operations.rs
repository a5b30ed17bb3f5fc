//! Model-based test that applies random operations to a replica's log and compares it with a list of batches after each
//! step.
//!
//! `HISTORIES` sets the number of runs. A failure prints its seed; set `SEED` to rerun only that seed.

use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::batch::Compression;
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{CheckpointedOffsets, LastShutdown, Log, LogOptions, SequenceCheck};

use crate::common::*;

const STEPS: usize = 60;

struct Replica {
    rng: Rng,
    disk: SimDisk,
    options: LogOptions,
    log: Log,
    /// The offsets in the data directory's checkpoint files.
    checkpointed: CheckpointedOffsets,
    epoch: LeaderEpoch,
    /// The batches that the log must contain.
    batches: Vec<Vec<u8>>,
    log_start: Offset,
    /// A lower bound on the expected log end offset. A large offset gap rolls a new segment. If a crash loses that
    /// segment's first batch but keeps the empty file, the log ends at the segment's base offset, which is stored here.
    min_end: Offset,
    /// The offset at or above which a crash may lose records.
    synced: Offset,
    sequence: i32,
}

impl Replica {
    fn new(seed: u64) -> Replica {
        let mut rng = Rng(seed);
        let disk = disk();
        let snapshot_interval_bytes = seed.is_multiple_of(2).then_some(200);
        let options = LogOptions { segment_bytes: 400 + rng.below(2000) as u32, snapshot_interval_bytes, ..options() };
        let checkpointed = CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: Offset(0) };
        let (log, _) = open(&disk, &options, checkpointed, LastShutdown::Clean);
        Replica {
            rng,
            disk,
            options,
            log,
            checkpointed,
            epoch: LeaderEpoch(0),
            batches: Vec::new(),
            log_start: Offset(0),
            min_end: Offset(0),
            synced: Offset(0),
            sequence: 0,
        }
    }

    fn step(&mut self) {
        match self.rng.below(40) {
            0..10 => self.append_as_leader(),
            10..20 => self.append_as_follower(),
            20..26 => self.sync(),
            26 | 27 => self.checkpointed.recovery_point = self.log.synced_offset(),
            28..31 => self.epoch = self.epoch.saturating_add(1 + self.rng.below(2) as i32),
            31..34 => self.truncate(),
            34 => self.reset(),
            35 => {
                self.log.close().expect("close the log");
                self.checkpointed =
                    CheckpointedOffsets { log_start_offset: self.log_start, recovery_point: self.log.log_end_offset() };
                self.synced = self.log.log_end_offset();
                self.reopen(LastShutdown::Clean);
            }
            36 => self.log.snapshot_producers(),
            _ => self.crash(),
        }
    }

    /// Builds the next batch, starting `gap` offsets after `end`.
    fn next_batch(&mut self, end: Offset, gap: i64) -> Vec<u8> {
        let mut batch = match self.rng.below(2) {
            0 => batch(end + gap, Compression::None, &[NOW, NOW + 1], self.rng.below(100) as usize).to_vec(),
            _ => {
                self.sequence += 1;
                idempotent_batch(end + gap, 1, 0, self.sequence, 1).to_vec()
            }
        };
        batch[12..16].copy_from_slice(&self.epoch.to_be_bytes());
        batch
    }

    fn append_as_leader(&mut self) {
        let batch = self.next_batch(self.log.log_end_offset(), 0);
        append_bytes(&mut self.log, &batch);
        self.batches.push(batch);
    }

    fn append_as_follower(&mut self) {
        let mut end = self.log.log_end_offset();
        let before = self.batches.len();
        for _ in 0..1 + self.rng.below(4) {
            let gaps = if self.rng.below(10) == 0 { 5 } else { 4 };
            let gap = [0, 0, 1, 5, 1 << 33][self.rng.below(gaps) as usize];
            let batch = self.next_batch(end, gap);
            end = header_of(&batch).next_offset();
            self.batches.push(batch);
        }
        self.log.append_as_follower(&self.batches[before..].concat(), NOW).expect("append as follower");
    }

    fn sync(&mut self) {
        sync(&mut self.log);
        self.synced = self.log.log_end_offset();
    }

    fn end(&self) -> Offset {
        self.batches.last().map_or(self.log_start, |batch| header_of(batch).next_offset()).max(self.min_end)
    }

    /// Truncates the log as a follower does, lowering the recovery point first.
    fn truncate(&mut self) {
        let to = match self.batches.len() {
            0 => return,
            // The truncation offset is chosen near a recent batch, because a uniformly random offset would almost
            // always fall in a large offset gap.
            count => {
                let near = header_of(&self.batches[count - 1 - self.rng.below(count.min(6) as u64) as usize]);
                (near.base_offset - 2 + self.rng.below(5) as i64).max(self.log_start)
            }
        };
        let end = self.log.end_after_truncation(to).expect("find the truncation point");
        self.checkpointed.recovery_point = self.checkpointed.recovery_point.min(end);
        if to >= self.end() {
            return;
        }
        self.min_end = Offset(0);
        self.log.truncate_to(to).expect("truncate the log");
        self.batches.retain(|batch| header_of(batch).last_offset() < to);
        assert_eq!(end, self.end(), "truncating to {to}");
        self.on_truncated();
    }

    fn reset(&mut self) {
        if self.log.has_files() {
            self.log_start = Offset(self.rng.below(self.end().0 as u64 * 2 + 1) as i64);
            let CheckpointedOffsets { log_start_offset, recovery_point } = &mut self.checkpointed;
            *log_start_offset = self.log_start.min(*log_start_offset);
            *recovery_point = self.log_start.min(*recovery_point);
            self.log.truncate_fully_and_start_at(self.log_start, NOW).expect("reset the log");
            self.batches.clear();
            self.min_end = Offset(0);
            self.on_truncated();
        }
    }

    fn on_truncated(&mut self) {
        self.synced = self.end();
        // Records appended after a truncation come from a new leader, so the leader epoch increases.
        self.epoch = self.epoch.next();
        assert_eq!(self.log.synced_offset(), self.synced);
    }

    fn crash(&mut self) {
        let mode = match self.rng.below(3) {
            0 => CrashMode::Process,
            1 => CrashMode::Mixed,
            _ => CrashMode::POWER_LOSS[self.rng.below(CrashMode::POWER_LOSS.len() as u64) as usize],
        };
        self.disk.crash(mode);
        let before = self.end();
        self.reopen(LastShutdown::Unclean);
        let found = read_to_last(&self.log).len();
        let lost = self.batches.split_off(found);
        let end = self.log.log_end_offset();
        if lost.first().is_some_and(|next| header_of(next).base_offset == end && end - self.end() > i64::from(i32::MAX))
        {
            self.min_end = end;
        }
        assert!(
            self.end() >= self.synced,
            "{mode:?} lost flushed records: log ends at {}, but was flushed up to {}",
            self.end(),
            self.synced
        );
        assert!(mode != CrashMode::Process || self.end() == before, "a process kill should not lose records");
        self.synced = self.end();
    }

    fn reopen(&mut self, last_shutdown: LastShutdown) {
        let (log, recovery) = open(&self.disk, &self.options, self.checkpointed, last_shutdown);
        assert_eq!(recovery.corrupt_ranges, [], "a crash should not be reported as corruption");
        self.log = log;
    }

    fn check(&self) {
        let found = read_to_last(&self.log);
        assert!(
            found == self.batches,
            "log differs from the model: found {} batches, expected {}",
            found.len(),
            self.batches.len()
        );
        assert_eq!((self.log.log_start_offset(), self.log.log_end_offset()), (self.log_start, self.end()));
        let headers: Vec<_> = self.batches.iter().map(|batch| header_of(batch)).collect();
        let mut epochs: Vec<(LeaderEpoch, Offset)> = Vec::new();
        for header in &headers {
            if epochs.last().is_none_or(|(last, _)| *last < header.partition_leader_epoch) {
                epochs.push((header.partition_leader_epoch, header.base_offset));
            }
        }
        let cached: Vec<_> =
            self.log.epochs().entries().iter().map(|entry| (entry.epoch, entry.start_offset)).collect();
        assert_eq!(cached, epochs);
        let last = headers.iter().rev().find(|header| header.has_producer_id());
        assert_eq!(self.log.producers().len(), usize::from(last.is_some()));
        if let Some(last) = last {
            let duplicate = SequenceCheck::Duplicate { base_offset: last.base_offset, timestamp: last.max_timestamp };
            assert_eq!(self.log.producers().check(last, NOW), Ok(duplicate));
        }
    }
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn run_seed(seed: u64) {
    let mut replica = Replica::new(seed);
    for _ in 0..STEPS {
        replica.step();
        replica.check();
    }
}

#[test]
fn log_matches_model_under_random_operations() {
    if let Some(seed) = env_number("SEED") {
        return run_seed(seed);
    }
    for seed in 0..env_number("HISTORIES").unwrap_or(3_000) {
        let result = std::panic::catch_unwind(|| run_seed(seed));
        assert!(result.is_ok(), "SEED={seed}");
    }
}
