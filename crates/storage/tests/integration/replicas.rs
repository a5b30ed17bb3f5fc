//! Tests the replication state machines against real logs. Across leader failures, committed records must stay
//! identical on all replicas.
//!
//! `HISTORIES` sets the number of runs. A failure prints its seed; set `SEED` to rerun only that seed.

use std::collections::BTreeMap;

use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::batch::Compression;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{
    Acks, Assignment, EpochEnd, FetchReply, Follower, FollowerAction, Leader, LeaderOffsets, LogState, Registration,
    ReplicaFetch, ReplicaFetchResult,
};
use chronik_storage::{CheckpointedOffsets, LastShutdown, Log, LogOptions};

use crate::common::*;

const REPLICAS: [BrokerId; 3] = [BrokerId(0), BrokerId(1), BrokerId(2)];
const STEPS: usize = 250;
const MAX_LAG_MS: i64 = 500;

enum Role {
    Leader(Leader),
    Follower(Follower),
}

struct Broker {
    disk: SimDisk,
    log: Log,
    role: Role,
    epoch: i64,
    high_watermark: Offset,
    /// The offsets in the data directory's checkpoint files.
    checkpointed: CheckpointedOffsets,
    checkpointed_high_watermark: Offset,
}

impl Broker {
    fn open(disk: &SimDisk, checkpointed: CheckpointedOffsets) -> Log {
        let options = LogOptions { segment_bytes: 900, ..options() };
        let (log, recovery) = open(disk, &options, checkpointed, LastShutdown::Unclean);
        assert_eq!(recovery.corrupt_ranges, [], "a crash should not be reported as corruption");
        log
    }

    fn state(&self) -> LogState {
        state(&self.log)
    }

    fn update_high_watermark(&mut self) {
        self.high_watermark = match &self.role {
            Role::Leader(leader) => leader.high_watermark(),
            Role::Follower(follower) => follower.high_watermark(),
        };
    }

    fn sync(&mut self) {
        sync(&mut self.log);
        if let Role::Leader(leader) = &mut self.role {
            leader.on_flush(self.log.synced_offset());
        }
        self.update_high_watermark();
    }

    /// Lowers the checkpointed recovery point and log start offset to at most `end`. The test calls this before it
    /// truncates the log or restarts it empty.
    fn lower_checkpoints(&mut self, end: Offset) {
        let CheckpointedOffsets { log_start_offset, recovery_point } = self.checkpointed;
        self.checkpointed = CheckpointedOffsets {
            log_start_offset: log_start_offset.min(end),
            recovery_point: recovery_point.min(end),
        };
    }

    fn reset(&mut self, at: Offset) {
        self.lower_checkpoints(at);
        self.log.truncate_fully_and_start_at(at, NOW).expect("reset the log");
    }

    fn advance_log_start(&mut self, to: Offset) {
        self.log.advance_log_start(to);
        self.checkpointed.log_start_offset = self.log.log_start_offset();
        self.log.apply_retention(NOW, self.high_watermark).expect("apply retention");
    }
}

fn state(log: &Log) -> LogState {
    LogState {
        start: log.log_start_offset(),
        end: log.log_end_offset(),
        flushed: log.synced_offset(),
        last_epoch: log.latest_epoch(),
    }
}

fn epoch_end(log: &Log, epoch: LeaderEpoch) -> EpochEnd {
    let (epoch, end_offset) = log.end_offset_for_epoch(epoch);
    EpochEnd { epoch, end_offset }
}

/// Counts how often a follower truncated its log, emptied it, or emptied it to restart at the base offset of a fetched
/// batch.
#[derive(Clone, Copy, Debug, Default)]
struct Counts([u64; 3]);

struct Cluster {
    rng: Rng,
    now_ms: i64,
    brokers: Vec<Broker>,
    leader: usize,
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    isr: Vec<BrokerId>,
    /// Every batch that has been below a high watermark, keyed by base offset.
    committed: BTreeMap<Offset, Vec<u8>>,
    /// The highest log start offset that any leader has set with `DeleteRecords`.
    deleted_to: Offset,
    counts: Counts,
}

impl Cluster {
    /// Creates a cluster in which broker 0 is the leader and has a compacted log. The other replicas are empty.
    fn new(seed: u64) -> Cluster {
        let brokers = REPLICAS.map(|_| {
            let disk = disk();
            let checkpointed = CheckpointedOffsets::default();
            let log = Broker::open(&disk, checkpointed);
            let role = Role::Follower(Follower::new(LeaderEpoch(0), &state(&log), Offset(0)));
            Broker {
                disk,
                log,
                role,
                epoch: 0,
                high_watermark: Offset(0),
                checkpointed,
                checkpointed_high_watermark: Offset(0),
            }
        });
        let mut cluster = Cluster {
            rng: Rng(seed),
            now_ms: 0,
            brokers: brokers.into(),
            leader: 0,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            isr: vec![BrokerId(0)],
            committed: BTreeMap::new(),
            deleted_to: Offset(0),
            counts: Counts::default(),
        };
        for offset in [2, 3, 9, 10, 30] {
            let first = batch(offset, Compression::None, &[NOW], 50);
            cluster.brokers[0].log.append_as_follower(&first, NOW).expect("append as follower");
        }
        cluster.brokers[0].sync();
        cluster.elect(0);
        cluster
    }

    fn step(&mut self) {
        self.now_ms += self.rng.below(20) as i64;
        let id = self.rng.below(3) as usize;
        match self.rng.below(40) {
            0..10 => self.produce(),
            10..18 => self.brokers[id].sync(),
            18..33 => self.fetch(id),
            33..36 => self.alter_isr(),
            36 => self.brokers[id].checkpointed_high_watermark = self.brokers[id].high_watermark,
            37 => self.brokers[id].checkpointed.recovery_point = self.brokers[id].log.synced_offset(),
            38 => self.crash(id),
            39 if self.rng.below(2) == 0 => self.delete_records(),
            _ if self.isr.contains(&BrokerId(id as i32)) => self.elect(id),
            _ => {}
        }
        self.check();
    }

    fn produce(&mut self) {
        let len = self.rng.below(60) as usize;
        let broker = &mut self.brokers[self.leader];
        let Role::Leader(leader) = &mut broker.role else { panic!("the elected broker should have the leader role") };
        if leader.check_in_sync(Acks::All).is_ok() {
            let mut batch = batch(broker.log.log_end_offset(), Compression::None, &[self.now_ms, NOW], len).to_vec();
            batch[12..16].copy_from_slice(&self.leader_epoch.to_be_bytes());
            append_bytes(&mut broker.log, &batch);
            leader.on_append(broker.log.log_end_offset());
        }
    }

    fn delete_records(&mut self) {
        let leader = &mut self.brokers[self.leader];
        let (start, end) = (leader.log.log_start_offset(), leader.high_watermark);
        leader.advance_log_start(start + self.rng.below((end - start) as u64 + 1) as i64);
        self.deleted_to = self.deleted_to.max(leader.log.log_start_offset());
    }

    fn fetch(&mut self, id: usize) {
        let follower = &self.brokers[id];
        let Role::Follower(follower_state) = &follower.role else { return };
        let Some(position) = follower_state.next_fetch(&follower.state()) else { return };
        let fetch = ReplicaFetch { replica: BrokerId(id as i32), broker_epoch: follower.epoch, position };
        let registered = Registration { broker_epoch: follower.epoch, is_active: true };
        let source = &mut self.brokers[self.leader];
        let Role::Leader(leader) = &mut source.role else { panic!("the elected broker should have the leader role") };
        let (log, end) = (&source.log, source.log.log_end_offset());
        let served = leader.on_fetch(&fetch, registered, log.log_start_offset(), |e| epoch_end(log, e), self.now_ms);
        let mut records = Vec::new();
        let response = match served {
            Ok(ReplicaFetchResult::Accepted { .. }) => {
                records = log.reader().read(position.offset, 400, true, end).expect("read from the log").to_vec();
                FetchReply::Records { first: (!records.is_empty()).then(|| header_of(&records).base_offset) }
            }
            Ok(ReplicaFetchResult::Diverges(end)) => FetchReply::Diverges(end),
            Err(error) => FetchReply::Failed(error.code()),
        };
        let offsets = LeaderOffsets { log_start: log.log_start_offset(), high_watermark: leader.high_watermark() };
        source.update_high_watermark();

        let broker = &mut self.brokers[id];
        let (before, Role::Follower(follower_state)) = (broker.state(), &mut broker.role) else {
            panic!("the fetching broker should have the follower role")
        };
        let mut step =
            follower_state.on_fetch_reply(&position, response, &before, |epoch| epoch_end(&broker.log, epoch));
        if step == FollowerAction::ListOffsets {
            step = follower_state.on_out_of_range(&position, offsets.log_start, end, &before);
        }
        let Counts([truncations, resets, mid_batch_resets]) = &mut self.counts;
        match step {
            FollowerAction::Append { start_at } => {
                if let Some(at) = start_at {
                    *mid_batch_resets += 1;
                    broker.reset(at);
                }
                broker.log.append_as_follower(&records, NOW).expect("append as follower");
                let Role::Follower(follower_state) = &mut broker.role else {
                    panic!("the fetching broker should have the follower role")
                };
                let moved = follower_state.on_append(offsets, &state(&broker.log));
                broker.update_high_watermark();
                if let Some(start) = moved.log_start {
                    broker.advance_log_start(start);
                }
            }
            FollowerAction::Truncate { to, lost: None } => {
                *truncations += 1;
                broker.lower_checkpoints(broker.log.end_after_truncation(to).expect("find the truncation point"));
                broker.log.truncate_to(to).expect("truncate the log");
            }
            FollowerAction::Reset { at, lost: None } => {
                *resets += 1;
                broker.reset(at);
            }
            FollowerAction::BackOff => {}
            other => panic!("broker {id}: {other:?}"),
        }
        let log = broker.state();
        if let Role::Follower(follower_state) = &mut broker.role {
            follower_state.on_truncate(&log);
        }
        broker.update_high_watermark();
    }

    /// Applies the leader's proposed ISR change, as if the controller accepted it immediately.
    fn alter_isr(&mut self) {
        let Role::Leader(leader) = &mut self.brokers[self.leader].role else {
            panic!("the elected broker should have the leader role")
        };
        leader.expire_idle_followers(self.now_ms, MAX_LAG_MS);
        if let Some(proposal) = leader.maybe_alter_isr(self.now_ms, MAX_LAG_MS) {
            leader.on_alter_isr_response(&proposal, ErrorCode::None);
            self.isr = proposal.isr.iter().map(|member| member.broker).collect();
            self.publish_isr();
        }
    }

    fn publish_isr(&mut self) {
        self.partition_epoch += 1;
        let assignment = Assignment {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            replicas: &REPLICAS,
            replication_factor: REPLICAS.len(),
            isr: &self.isr,
        };
        if let Role::Leader(leader) = &mut self.brokers[self.leader].role {
            leader.apply(&assignment, self.now_ms);
        }
        self.brokers[self.leader].update_high_watermark();
    }

    /// Elects broker `id`, which must be in the ISR, as the leader.
    fn elect(&mut self, id: usize) {
        self.leader = id;
        self.leader_epoch = self.leader_epoch.next();
        self.partition_epoch += 1;
        for (at, broker) in self.brokers.iter_mut().enumerate() {
            let (log, high_watermark) = (broker.state(), broker.high_watermark);
            broker.role = if at == id {
                broker.log.assign_epoch(self.leader_epoch);
                let assignment = Assignment {
                    leader_epoch: self.leader_epoch,
                    partition_epoch: self.partition_epoch,
                    replicas: &REPLICAS,
                    replication_factor: REPLICAS.len(),
                    isr: &self.isr,
                };
                Role::Leader(Leader::new(
                    BrokerId(id as i32),
                    &assignment,
                    &log,
                    high_watermark,
                    MinIsr(Some(2)),
                    self.now_ms,
                ))
            } else {
                Role::Follower(Follower::new(self.leader_epoch, &log, high_watermark))
            };
            broker.update_high_watermark();
        }
    }

    /// Simulates a power loss and restart. The broker leaves the ISR unless it is the last member.
    fn crash(&mut self, id: usize) {
        let mode = CrashMode::POWER_LOSS[self.rng.below(CrashMode::POWER_LOSS.len() as u64) as usize];
        let broker = &mut self.brokers[id];
        broker.disk.crash(mode);
        broker.log = Broker::open(&broker.disk, broker.checkpointed);
        broker.epoch += 1;
        let log = broker.state();
        broker.role = Role::Follower(Follower::new(self.leader_epoch, &log, broker.checkpointed_high_watermark));
        broker.update_high_watermark();
        if self.isr.len() > 1 {
            self.isr.retain(|&member| member != id as i32);
        }
        let next = self.isr[self.rng.below(self.isr.len() as u64) as usize];
        match self.leader == id {
            true => self.elect(next.0 as usize),
            false => self.publish_isr(),
        }
    }

    /// Asserts that committed records are identical on all replicas, and that every ISR member has flushed all of them.
    fn check(&mut self) {
        for (id, broker) in self.brokers.iter().enumerate() {
            for batch in read_range(&broker.log, broker.log.log_start_offset(), broker.high_watermark) {
                let committed_batch =
                    self.committed.entry(header_of(&batch).base_offset).or_insert_with(|| batch.clone());
                assert!(
                    *committed_batch == batch,
                    "broker {id} has a different committed batch at offset {}",
                    header_of(&batch).base_offset
                );
            }
        }
        let end = self.committed.last_key_value().map_or(Offset(0), |(_, batch)| header_of(batch).next_offset());
        for &member in &self.isr {
            let log = &self.brokers[member.0 as usize].log;
            assert!(log.synced_offset() >= end, "in-sync broker {member} has not flushed all committed records");
            let start = log.log_start_offset();
            assert!(
                start <= self.deleted_to,
                "in-sync broker {member} starts at offset {start}, but records were deleted only up to {}",
                self.deleted_to
            );
            let committed = self.committed.values().filter(|batch| header_of(batch).last_offset() >= start);
            assert!(
                read_range(log, start, end).iter().eq(committed),
                "in-sync broker {member} is missing a committed batch"
            );
        }
    }

    /// Runs without faults until all replicas are in sync, then asserts that their logs are identical.
    fn converge(&mut self) {
        for _ in 0..200 {
            self.now_ms += 10;
            for id in 0..self.brokers.len() {
                self.brokers[id].sync();
                self.fetch(id);
            }
            self.alter_isr();
            self.check();
            let is_committed = |broker: &Broker| broker.high_watermark == broker.log.log_end_offset();
            if self.isr == REPLICAS && self.brokers.iter().all(is_committed) {
                break;
            }
        }
        assert_eq!(self.isr, REPLICAS);
        let start = self
            .brokers
            .iter()
            .map(|broker| broker.log.log_start_offset())
            .max()
            .expect("the cluster should have a broker");
        let contents_of = |Broker { log, high_watermark, .. }: &Broker| {
            assert_eq!(*high_watermark, log.log_end_offset(), "all records should be committed");
            let batches = read_range(log, start, *high_watermark);
            // The first leader epoch is left out of the comparison, because its start offset depends on which earlier
            // records the replica had.
            let first = batches.first().map_or(start, |batch| header_of(batch).base_offset.max(start));
            let later = log.epochs().entries().iter().filter(|entry| entry.start_offset > first).copied();
            (batches, later.collect::<Vec<_>>())
        };
        let first = contents_of(&self.brokers[0]);
        assert!(self.brokers.iter().all(|broker| contents_of(broker) == first), "replica logs differ");
    }
}

fn run_seed(seed: u64) -> Counts {
    let mut cluster = Cluster::new(seed);
    for _ in 0..STEPS {
        cluster.step();
    }
    cluster.converge();
    cluster.counts
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn replicas_converge_across_leader_changes() {
    if let Some(seed) = env_number("SEED") {
        run_seed(seed);
        return;
    }
    let mut all = [0; 3];
    for seed in 0..env_number("HISTORIES").unwrap_or(500) {
        let result = std::panic::catch_unwind(|| run_seed(seed));
        let Counts(counts) = result.unwrap_or_else(|_| panic!("SEED={seed}"));
        all.iter_mut().zip(counts).for_each(|(all, count)| *all += count);
    }
    println!("{all:?}");
    assert!(all.iter().all(|count| *count > 10), "too few truncations or resets were exercised: {all:?}");
}
