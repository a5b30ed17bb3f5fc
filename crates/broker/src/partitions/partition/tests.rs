//! Unit tests of a single partition: acknowledgments across flush mode changes, fetch notifications, role changes,
//! truncation and repair. Each test controls when fsyncs run.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use chronik_config::Settings;
use chronik_env::block::BlockPool;
use chronik_env::fs::Disk;
use chronik_env::net::BoxFuture;
use chronik_env::random::Random;
use chronik_env::real;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_env::task::{Job, Tasks};
use chronik_metadata::image::RemovalBound;
use chronik_metadata::record::{PartitionRecord, TopicRecord};
use chronik_metadata::{Image, Record};
use chronik_protocol::Uuid;
use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use chronik_protocol::validate::ValidatedBatch;
use chronik_replication::{Acks, Consequence, EpochEnd, FetchReply, LeaderOffsets, RepairVerdict};
use chronik_storage::{CheckpointedOffsets, FileCache, LastShutdown, ReplicaOptions};
use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;

use super::append::Appended;
use super::*;
use crate::log_dir::{Checkpoints, DataDir};
use crate::partitions::purgatory::Waiter;

mod append;
mod compacted_segments;
mod failed_log;
mod transactions;

const DIR: &str = "/data";

/// A task runner that queues fsync jobs until the test runs them.
#[derive(Default)]
struct ManualSyncs(Mutex<VecDeque<Job>>);

impl Tasks for ManualSyncs {
    fn workers(&self) -> usize {
        1
    }

    fn spawn_on(&self, _worker: usize, future: BoxFuture<'static, ()>) {
        tokio::spawn(future);
    }

    fn spawn_control(&self, _future: BoxFuture<'static, ()>) {
        unreachable!("a partition does not use the control thread");
    }

    fn run_blocking(&self, job: Job) {
        self.0.lock().push_back(job);
    }
}

impl ManualSyncs {
    fn run_one(&self) {
        let job = self.0.lock().pop_front().expect("an fsync is queued");
        job();
    }

    fn is_idle(&self) -> bool {
        self.0.lock().is_empty()
    }
}

struct Fixture {
    partition: Arc<Partition>,
    syncs: Arc<ManualSyncs>,
    disk: SimDisk,
}

impl Fixture {
    fn new(mode: &str) -> Self {
        let disk = SimDisk::new(1);
        let syncs = Arc::new(ManualSyncs::default());
        let (mut env, _) =
            real::env(&real::Options { workers: 1, ..real::Options::default() }).expect("the environment starts");
        (env.random, env.disk, env.tasks) = (Random::from_seed(1), Arc::new(disk.clone()), syncs.clone());
        let dir =
            Arc::new(DataDir::open(env, Path::new(DIR), (BrokerId(1), true), None).expect("the data directory opens"));
        dir.unclean().finish_recovery(BTreeSet::new()).expect("recovery finishes");
        let key = PartitionKey { topic_id: Uuid::from_u128(7), index: PartitionId(0) };
        let checkpointed = CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: Offset(0) };
        let files = FileCache::new(Arc::new(disk.clone()), BlockPool::default());
        let path = Path::new(DIR).join("t-0");
        let (log, _) =
            Log::open_in(&files, path, key.topic_id, LogOptions::default(), checkpointed, LastShutdown::Clean, 0)
                .expect("an empty log opens");
        let topic = TopicName::new("t").expect("the topic name is valid");
        let metadata = led_by(1, 0);
        let checkpoints = Arc::new(Checkpoints::open(dir.clone()).expect("the checkpoints load"));
        let params = PartitionParams {
            key,
            opened_at: Offset(0),
            topic,
            log,
            config: config(mode),
            metadata: &metadata,
            high_watermark: Offset(0),
        };
        let partition = Partition::new(params, BrokerId(1), 0, Arc::new(LogDir::new(dir, checkpoints, files)));
        Fixture { partition: Arc::new(partition), syncs, disk }
    }

    /// Returns a leader of a replicated partition with one segment for each of the offsets 0, 1 and 2, which was
    /// reopened after `damage` changed the segment file of `offset`.
    fn damaged(offset: Offset, damage: fn(&SimDisk, &Path)) -> Self {
        let Fixture { partition: old, syncs, disk } = Fixture::with_three_segments();
        let path = Path::new(DIR).join("t-0");
        assert!(old.close());
        damage(&disk, &path.join(format!("{offset:020}.log")));
        let files = FileCache::new(Arc::new(disk.clone()), BlockPool::default());
        let replica = Some(ReplicaOptions { log_start_offset: Offset(0), is_compacted: false });
        let options = LogOptions { replica, ..LogOptions::default() };
        let checkpointed = CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: Offset(3) };
        let (log, _) = Log::open_in(&files, path, old.key.topic_id, options, checkpointed, LastShutdown::Clean, 0)
            .expect("the damaged log opens");
        let (key, topic, metadata) = (old.key, old.topic.clone(), &led_by(1, 0));
        let params = PartitionParams {
            key,
            opened_at: Offset(0),
            topic,
            log,
            config: config("async"),
            metadata,
            high_watermark: Offset(3),
        };
        let partition = Partition::new(params, BrokerId(1), 0, old.log_dir.clone());
        Fixture { partition: Arc::new(partition), syncs, disk }
    }

    fn with_three_segments() -> Self {
        let fixture = Fixture::new("async");
        fixture.partition.set_config(config("async"), LogOptions { segment_bytes: 100, ..LogOptions::default() });
        (0..3).for_each(|sequence| drop(fixture.append(sequence)));
        fixture
    }

    /// Overwrites the first corrupt range with the batch at `offset` of an intact replica.
    fn repair(&self, offset: Offset) {
        let intact = Fixture::with_three_segments();
        let batch = intact.partition.reader.read(offset, 1, true, Offset(3)).expect("the batch is readable");
        assert_eq!(self.partition.repair(&self.partition.ranges_to_repair()[0], &batch, 0), Some(true));
    }

    /// Runs the queued fsync, and calls `action` after it has started.
    fn during_fsync(&self, action: impl FnOnce()) {
        std::thread::scope(|scope| {
            let gate = self.disk.block_calls(DiskCall::SyncData, ".log");
            let fsync = scope.spawn(|| self.syncs.run_one());
            while gate.blocked_calls() == 0 {
                assert!(!fsync.is_finished(), "the job should flush a segment");
                std::thread::yield_now();
            }
            action();
        });
    }

    fn set_flush_mode(&self, mode: &str) {
        self.partition.set_config(config(mode), LogOptions::default());
    }

    /// Appends one record from an idempotent producer.
    fn append(&self, sequence: i32) -> Appended {
        self.try_append(sequence).expect("the append succeeds")
    }

    fn try_append(&self, sequence: i32) -> Result<Appended, ProduceError> {
        self.append_value(sequence, b"v")
    }

    fn append_value(&self, sequence: i32, value: &[u8]) -> Result<Appended, ProduceError> {
        let mut builder = BatchBuilder::new().producer(5, 0, sequence);
        builder.push(0, None, Some(value), &[]);
        let bytes = builder.build().expect("the batch builds");
        let header = BatchHeader::parse(&bytes).expect("the batch header parses");
        let batch = ValidatedBatch { header, body: bytes.slice(HEADER_LEN..), log_append_time_ms: -1 };
        self.partition.append(AppendOrigin::Client(&batch, ProducerChecks::default()), Acks::All, 0)
    }
}

/// Returns the metadata of a partition with replicas on brokers 1 and 2 and the given leader and leader epoch.
fn led_by(leader: i32, leader_epoch: i32) -> chronik_metadata::Partition {
    assigned(vec![1, 2], leader, leader_epoch)
}

fn assigned(replicas: Vec<i32>, leader: i32, leader_epoch: i32) -> chronik_metadata::Partition {
    let topic_id = Uuid::from_u128(7);
    let topic = TopicRecord { topic_id: topic_id.into(), name: "t".to_owned(), created_ms: 0 };
    let partition = PartitionRecord {
        topic_id: topic_id.into(),
        partition: 0,
        replicas,
        isr: vec![leader],
        leader,
        leader_epoch,
        partition_epoch: leader_epoch,
        ..PartitionRecord::default()
    };
    let mut image = Image::default();
    image.apply(Offset(0), LeaderEpoch(0), &[Record::Topic(topic), Record::Partition(partition)]);
    image.partition(topic_id, PartitionId(0)).expect("the partition exists").clone()
}

fn config(mode: &str) -> Arc<TopicConfig> {
    Arc::new(TopicConfig::resolve(&Settings::defaults(), [("flush.mode", mode)].into_iter()))
}

fn delete_file(disk: &SimDisk, path: &Path) {
    disk.remove_file(path).expect("the file exists");
}

#[test]
fn replica_that_lost_a_segment_is_incomplete_until_it_is_repaired() {
    for offset in 0..3 {
        let fixture = Fixture::damaged(Offset(offset), delete_file);
        let partition = &fixture.partition;
        partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
        assert!(
            partition.published.health().has(Condition::Incomplete) && partition.next_fetch().is_none(),
            "segment {offset}"
        );
        assert_eq!((partition.offsets().log_start, partition.offsets().log_end), (Offset(0), Offset(3)));
        fixture.repair(Offset(offset));
        assert!(
            !partition.published.health().has(Condition::Incomplete) && partition.next_fetch().is_some(),
            "segment {offset}"
        );
    }
}

#[test]
fn records_that_are_deleted_or_lost_everywhere_do_not_make_a_replica_incomplete() {
    let deleted = Fixture::damaged(Offset(0), delete_file).partition;
    deleted.advance_log_start(Offset(1), 0);
    assert!(!deleted.published.health().has(Condition::Incomplete));

    let lost = Fixture::damaged(Offset(0), delete_file).partition;
    lost.mark_unrepairable(lost.reader.corrupt_ranges()[0], RepairVerdict::Lost);
    assert!(
        !lost.published.health().has(Condition::Incomplete)
            && !lost.health_at(Offset(0)).requires(Consequence::RetryRead)
    );
}

#[test]
fn read_that_failed_just_before_a_repair_is_retriable() {
    let fixture = Fixture::damaged(Offset(1), delete_file);
    fixture.partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    fixture.repair(Offset(1));
    assert!(
        !fixture.partition.has_corruption() && fixture.partition.health_at(Offset(1)).requires(Consequence::RetryRead)
    );
}

#[test]
fn lost_range_is_requested_again_as_soon_as_its_start_is_deleted() {
    let fixture = Fixture::damaged(Offset(1), |disk, path| {
        delete_file(disk, &path.with_file_name("00000000000000000000.log"));
        // Without any file of the second segment, both segments become one range. The index files may not exist.
        for extension in ["log", "index", "timeindex"] {
            let _ = disk.remove_file(&path.with_extension(extension));
        }
    });
    let partition = &fixture.partition;
    let range = partition.ranges_to_repair()[0];
    assert_eq!((range.from_offset, range.to_offset), (Offset(0), Offset(2)));
    partition.mark_unrepairable(range, RepairVerdict::Lost);
    assert!(partition.ranges_to_repair().is_empty());

    partition.advance_log_start(Offset(1), 0);
    assert_eq!(partition.ranges_to_repair(), [range]);

    partition.mark_unrepairable(range, RepairVerdict::Lost);
    assert!(partition.ranges_to_repair().is_empty());
}

#[test]
fn replica_is_rebuilt_only_as_a_follower() {
    for offset in 0..3 {
        let partition = Fixture::damaged(Offset(offset), delete_file).partition;
        partition.mark_unrepairable(partition.reader.corrupt_ranges()[0], RepairVerdict::Rebuild);
        assert_eq!(partition.rebuild_offset(), Some(Offset(offset)));
        assert_eq!(partition.next_intact_offset(Offset(offset)), Some(Offset(offset + 1)).filter(|next| *next < 3));
        partition.maybe_rebuild((Offset(offset), Offset::MAX), BrokerId(1), &led_by(1, 0), 1_000);
        assert!(
            partition.published.health().has(Condition::Incomplete) && partition.offsets().log_end == 3,
            "a leader must keep its records"
        );
        partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
        partition.maybe_rebuild((Offset(offset), Offset::MAX), BrokerId(1), &led_by(2, 1), 1_000);
        assert!(!partition.published.health().has(Condition::Incomplete) && !partition.has_corruption());
        assert_eq!(partition.next_fetch().map(|next| next.offset), Some(Offset(offset)));
    }
}

/// Recovery cannot read the producer's last batch, so a retry of that batch looks like a new one.
#[test]
fn idempotent_producer_waits_until_its_corrupt_batch_is_repaired() {
    const PRODUCER_ID_END: usize = 50;
    let flip = |disk: &SimDisk, path: &Path| {
        disk.corrupt(path, |bytes| bytes[PRODUCER_ID_END] ^= 1).expect("the file exists");
    };
    let fixture = Fixture::damaged(Offset(2), flip);
    assert!(matches!(fixture.try_append(2), Err(ProduceError::Repairing)));
    fixture.repair(Offset(2));
    assert_eq!((fixture.append(2).base_offset, fixture.partition.offsets().log_end), (Offset(2), Offset(3)));
}

/// A response can combine a log start offset with a high watermark that was read before it.
#[test]
fn follower_below_the_leader_log_start_does_not_truncate_to_an_older_high_watermark() {
    let partition = Fixture::with_three_segments().partition;
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    let position = partition.next_fetch().expect("the follower can fetch");
    let result = FetchReply::Failed(ErrorCode::OffsetOutOfRange);
    let offsets = LeaderOffsets { log_start: Offset(5), high_watermark: Offset(1) };
    let response = LeaderResponse { result, records: &[], offsets, is_complete: true, clean_offset: None };
    assert_eq!(partition.apply_leader_response(&position, &response, 0), NextFetch::BackOff);
    assert_eq!(partition.offsets().log_end, 3);
}

#[test]
fn follower_adopts_only_the_log_start_offset_in_the_metadata() {
    let partition = Fixture::with_three_segments().partition;
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    for result in [FetchReply::Records { first: None }, FetchReply::Failed(ErrorCode::OffsetOutOfRange)] {
        let position = partition.next_fetch().expect("the follower can fetch");
        let offsets = LeaderOffsets { log_start: Offset(5), high_watermark: Offset(9) };
        let response = LeaderResponse { result, records: &[], offsets, is_complete: true, clean_offset: None };
        partition.apply_leader_response(&position, &response, 0);
        assert_eq!((partition.offsets().log_start, partition.offsets().log_end), (Offset(0), Offset(3)), "{result:?}");
    }
}

#[test]
fn replicated_partition_deletes_expired_records_after_the_new_start_is_committed() {
    let partition = Fixture::with_three_segments().partition;
    let now_ms = LogOptions::default().retention_ms + 1;
    assert_eq!(partition.apply_retention(now_ms), 0);
    let proposal = partition.log_start_proposal(now_ms).expect("all records have expired");
    assert_eq!((proposal.offset, proposal.leader_epoch), (Offset(3), LeaderEpoch(0)));
    partition.advance_log_start(Offset(3), 0);
    assert!(partition.apply_retention(0) > 0);
    assert_eq!((partition.with_log(|log| log.size_bytes()), partition.log_start_proposal(now_ms)), (0, None));
}

#[test]
fn replica_on_a_full_disk_applies_retention_without_the_controller() {
    let partition = Fixture::with_three_segments().partition;
    partition.log_dir.data_dir().record_disk_full(0);
    assert!(partition.apply_retention(LogOptions::default().retention_ms + 1) > 0);
    assert_eq!(partition.log_start_proposal(0).map(|proposal| proposal.offset), Some(Offset(3)));
}

#[test]
fn failed_deletion_does_not_advance_the_log_start_offset() {
    let Fixture { partition, disk, .. } = Fixture::with_three_segments();
    partition.apply_metadata(BrokerId(1), &assigned(vec![1], 1, 1), 0);
    let path_contains = "00000000000000000000.log".to_owned();
    disk.inject_fault(FaultRule { call: DiskCall::Entry, path_contains, after: 0, times: 1, failure: Failure::Eio });
    partition.apply_retention(LogOptions::default().retention_ms + 1);
    assert_eq!((partition.log_dir.data_dir().has_failed(), partition.offsets().log_start), (true, Offset(0)));
}

#[test]
fn deletion_on_a_full_disk_does_not_look_like_a_loss_after_a_crash() {
    let partition = Fixture::with_three_segments().partition;
    partition.log_dir.data_dir().record_disk_full(0);
    assert!(partition.apply_retention(LogOptions::default().retention_ms + 1) > 0);
    let on_disk = Checkpoints::open(partition.log_dir.data_dir().clone()).expect("the checkpoints load");
    assert_eq!(on_disk.get("t", PartitionId(0)).log_start_offset, 3);
}

#[test]
fn switch_to_sync_mode_flushes_records_after_pending_fsync() {
    let fixture = Fixture::new("sync");
    let first = fixture.append(0).ack;
    fixture.during_fsync(|| {
        fixture.set_flush_mode("async");
        assert!(
            first.expect("the first append waits for an fsync").try_recv().is_ok(),
            "switching to async mode must acknowledge waiting appends"
        );
        assert!(fixture.append(1).ack.is_none(), "async mode acknowledges without an fsync");
        fixture.set_flush_mode("sync");
    });
    assert_eq!(fixture.partition.state.lock().log.synced_offset(), 1);
    fixture.syncs.run_one();
    assert_eq!(
        fixture.partition.state.lock().log.synced_offset(),
        2,
        "the second fsync covers the record appended after the first had started"
    );
    assert!(fixture.syncs.is_idle());
}

#[test]
fn duplicate_of_unflushed_batch_waits_for_fsync() {
    let fixture = Fixture::new("async");
    assert!(fixture.append(0).ack.is_none());
    fixture.set_flush_mode("sync");
    let retry = fixture.append(0);
    assert_eq!(retry.base_offset, 0, "the retry returns the original offset");
    let mut ack = retry.ack.expect("the retry waits for an fsync");
    assert_eq!(ack.try_recv().err(), Some(TryRecvError::Empty));
    fixture.syncs.run_one();
    assert!(matches!(ack.try_recv(), Ok(Ok(()))));
    assert!(fixture.append(0).ack.is_none(), "a duplicate of a flushed batch is acknowledged immediately");
    assert!(fixture.syncs.is_idle());
}

#[test]
fn bytes_are_readable_once_below_high_watermark() {
    let fixture = Fixture::new("sync");
    let readable = || (fixture.partition.published.readable_bytes(), fixture.partition.offsets().high_watermark);
    fixture.append(0);
    fixture.during_fsync(|| {
        fixture.append(1);
        assert_eq!(readable(), (0, Offset(0)));
    });
    let (first, _) = readable();
    assert_eq!(readable(), (fixture.partition.with_log(|log| log.size_bytes()) / 2, Offset(1)));
    fixture.syncs.run_one();
    assert_eq!(readable(), (2 * first, Offset(2)));
    fixture.set_flush_mode("async");
    fixture.append(2);
    assert_eq!(readable(), (fixture.partition.with_log(|log| log.size_bytes()), Offset(3)));
}

#[test]
fn watchers_are_notified_of_every_fetch_visible_change() {
    let fixture = Fixture::new("sync");
    let (waiter, partition) = (Arc::new(Waiter::default()), &fixture.partition);
    let watch = partition.published.watches().add(&waiter, 7);
    let assert_notifies = |case: &str, change: &dyn Fn(), expected: &[u64]| {
        assert!(watch.rearm(partition.published.watches()));
        change();
        assert_eq!(waiter.take_changed(), expected, "{case}");
    };
    assert_notifies("an append, which followers can read", &|| drop(fixture.append(0)), &[7]);
    assert_notifies("the high watermark advances", &|| fixture.syncs.run_one(), &[7]);
    assert_notifies("the log start offset advances", &|| partition.advance_log_start(Offset(1), 0), &[7]);
    assert_notifies("the log start offset is unchanged", &|| partition.advance_log_start(Offset(1), 0), &[]);
    assert_notifies("the partition is deleted", &|| partition.delete(), &[7]);
}

#[test]
fn retention_leaves_concurrent_appends_for_the_next_run() {
    let fixture = Fixture::new("async");
    fixture.partition.apply_metadata(BrokerId(1), &assigned(vec![1], 1, 1), 0);
    let now_ms = LogOptions::default().retention_ms + 1;
    fixture.append(0);
    let end = fixture.partition.offsets().high_watermark;
    let removed = fixture.partition.retention_step(now_ms, end).expect("a segment is deleted");
    assert_eq!((removed.removed_segments, removed.log_start_offset), (1, Offset(1)));
    fixture.append(1);
    assert_eq!(fixture.partition.retention_step(now_ms, end), None);
    assert!(fixture.partition.apply_retention(now_ms) > 0);
}

#[test]
fn failed_directory_acknowledges_nothing_in_any_flush_mode() {
    let fixture = Fixture::new("sync");
    let mut ack = fixture.append(0).ack.expect("the append waits for an fsync");
    fixture.partition.log_dir.data_dir().fail("failure injected by a test");
    fixture.set_flush_mode("async");
    assert!(matches!(ack.try_recv(), Ok(Err(ProduceError::DirectoryFailed))));
    assert_eq!(fixture.partition.offsets().high_watermark, 0);
}

#[test]
fn log_options_apply_when_topic_config_is_unchanged() {
    let fixture = Fixture::new("sync");
    let options = LogOptions { producer_id_expiration_ms: 7, ..LogOptions::default() };
    fixture.partition.set_config(config("sync"), options);
    assert_eq!(fixture.partition.state.lock().log.options().producer_id_expiration_ms, 7);
}

#[test]
fn fsync_succeeds_when_no_more_files_can_be_opened() {
    let fixture = Fixture::new("sync");
    let mut ack = fixture.append(0).ack.expect("the append waits for an fsync");
    for call in [DiskCall::Open, DiskCall::OpenDir] {
        let path_contains = String::new();
        fixture.disk.inject_fault(FaultRule {
            call,
            path_contains,
            after: 0,
            times: u64::MAX,
            failure: Failure::NoSpace,
        });
    }
    fixture.syncs.run_one();
    assert!(matches!(ack.try_recv(), Ok(Ok(()))));
    assert!(!fixture.partition.log_dir.data_dir().has_failed());
}

#[test]
fn role_changes_keep_the_log_open() {
    let fixture = Fixture::new("sync");
    let partition = &fixture.partition;
    let (waiter, mut ack) =
        (Arc::new(Waiter::default()), fixture.append(0).ack.expect("the append waits for an fsync"));
    let _watch = partition.published.watches().add(&waiter, 7);

    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    assert!(
        matches!(ack.try_recv(), Ok(Err(ProduceError::NotLeader))),
        "a waiting produce must fail because the new leader may not have its records"
    );
    assert_eq!(waiter.take_changed(), [7]);
    assert!(!partition.is_leader());
    assert!(matches!(fixture.try_append(1), Err(ProduceError::NotLeader)));
    fixture.syncs.run_one();
    assert_eq!(
        partition.offsets().high_watermark,
        0,
        "only the leader's response advances a follower's high watermark"
    );

    partition.apply_metadata(BrokerId(1), &led_by(1, 2), 0);
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    assert!(partition.is_leader(), "metadata with an older leader epoch must be ignored");
    assert_eq!(
        partition.offsets(),
        Offsets {
            high_watermark: Offset(1),
            last_stable: Offset(1),
            log_start: Offset(0),
            log_end: Offset(1),
            leader_epoch: LeaderEpoch(2)
        }
    );
    let mut ack = fixture.append(1).ack.expect("the append waits for an fsync");
    fixture.syncs.run_one();
    assert!(matches!(ack.try_recv(), Ok(Ok(()))));
    assert_eq!(
        partition.with_role(|role, log| role.end_offset_for_epoch(log, LeaderEpoch(0))),
        (LeaderEpoch(0), Offset(1))
    );
    assert_eq!(partition.with_log(|log| log.latest_epoch()), 2);
}

/// Truncation must lower the checkpointed recovery point before it changes the log, even if the first attempt fails
/// because the disk is full. Otherwise a restart after a crash would treat the truncated records as corrupt. The
/// follower's log end offset would then cover records that it does not have, and the leader would count them as
/// replicated.
#[test]
fn truncation_lowers_the_recovery_point_first() {
    let fixture = Fixture::new("sync");
    let partition = &fixture.partition;
    for sequence in 0..3 {
        fixture.append(sequence);
        fixture.syncs.run_one();
    }
    partition.checkpoint();
    partition.log_dir.checkpoints().write().expect("the checkpoints are written");
    let recovery_point = || {
        Checkpoints::open(partition.log_dir.data_dir().clone())
            .expect("the checkpoints load")
            .get("t", PartitionId(0))
            .recovery_point
    };
    assert_eq!(recovery_point(), 3);

    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    let position = partition.next_fetch().expect("the follower can fetch");
    let result = FetchReply::Diverges(EpochEnd { epoch: LeaderEpoch(0), end_offset: Offset(1) });
    let offsets = LeaderOffsets { log_start: Offset(0), high_watermark: Offset(1) };
    let response = LeaderResponse { result, records: &[], offsets, is_complete: true, clean_offset: None };
    fixture.disk.set_capacity(0);
    assert_eq!(partition.apply_leader_response(&position, &response, 0), NextFetch::BackOff);
    assert_eq!((partition.offsets().log_end, recovery_point()), (Offset(3), Offset(3)));
    fixture.disk.set_capacity(1 << 30);
    assert_eq!(partition.apply_leader_response(&position, &response, 0), NextFetch::ResetSession);
    assert_eq!((partition.offsets().log_end, recovery_point()), (Offset(1), Offset(1)));
    assert_eq!(
        partition.log_dir.metrics().truncated_records.get(),
        2,
        "the records must be counted as truncated only once"
    );
}

/// A leader sends each high watermark value only once per fetch session, and a follower ignores the value in a response
/// that makes it truncate. The follower must therefore start a new fetch session. Otherwise consumers of this replica
/// would see no records until the next write.
#[test]
fn follower_resets_session_after_truncation_to_get_high_watermark() {
    let fixture = Fixture::new("sync");
    let partition = &fixture.partition;
    for sequence in 0..2 {
        fixture.append(sequence);
        fixture.syncs.run_one();
    }
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    let offsets = LeaderOffsets { log_start: Offset(0), high_watermark: Offset(1) };
    let apply_response = |result| {
        let position = partition.next_fetch().expect("the follower can fetch");
        partition.apply_leader_response(
            &position,
            &LeaderResponse { result, records: &[], offsets, is_complete: true, clean_offset: None },
            0,
        )
    };
    assert_eq!(
        apply_response(FetchReply::Diverges(EpochEnd { epoch: LeaderEpoch(0), end_offset: Offset(1) })),
        NextFetch::ResetSession
    );
    assert_eq!(apply_response(FetchReply::Records { first: None }), NextFetch::Continue);
    assert_eq!(partition.offsets().high_watermark, 1);
}

/// A follower must reject a batch whose leader epoch is higher than the current leader's, a corruption that the CRC
/// cannot detect. If it appended the batch, it would consider its log ahead of the metadata and never fetch again.
#[test]
fn follower_rejects_batch_with_epoch_newer_than_leader() {
    let fixture = Fixture::new("sync");
    let partition = &fixture.partition;
    fixture.append(0);
    fixture.syncs.run_one();
    let mut next = partition.reader.read(Offset(0), 1, true, Offset(1)).expect("the batch is readable").to_vec();
    // Bytes 7 and 15 are the least significant bytes of the base offset and the leader epoch.
    (next[7], next[15]) = (1, 65);
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    let offsets = LeaderOffsets { log_start: Offset(0), high_watermark: Offset(1) };
    let apply_response = |records: &[u8]| {
        let (position, result) =
            (partition.next_fetch().expect("the follower can fetch"), FetchReply::Records { first: Some(Offset(1)) });
        partition.apply_leader_response(
            &position,
            &LeaderResponse { result, records, offsets, is_complete: true, clean_offset: None },
            0,
        )
    };
    assert_eq!((apply_response(&next), partition.offsets().log_end), (NextFetch::BackOff, Offset(1)));
    next[15] = 1;
    assert_eq!((apply_response(&next), partition.offsets().log_end), (NextFetch::Continue, Offset(2)));
}

#[test]
fn follower_that_copied_a_compacted_log_keeps_its_last_batch_in_a_crash() {
    let Fixture { partition, disk, .. } = Fixture::new("sync");
    let config = TopicConfig::resolve(&Settings::defaults(), [("cleanup.policy", "compact")].into_iter());
    partition.set_config(Arc::new(config), LogOptions::default());
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    let batch = |offset: Offset| {
        let mut builder = BatchBuilder::new().base_offset(offset);
        builder.push(0, Some(b"k"), Some(b"v"), &[]);
        builder.build().expect("the batch builds").to_vec()
    };
    let records = [batch(Offset(0)), batch(Offset(5))].concat();
    let position = partition.next_fetch().expect("the follower can fetch");
    let (result, offsets) = (
        FetchReply::Records { first: Some(Offset(0)) },
        LeaderOffsets { log_start: Offset(0), high_watermark: Offset(6) },
    );
    let response = LeaderResponse { result, records: &records, offsets, is_complete: false, clean_offset: None };
    assert_eq!(partition.apply_leader_response(&position, &response, 0), NextFetch::Continue);
    partition.flush();

    let files = FileCache::new(Arc::new(disk.image(CrashMode::KeepNone, 1)), BlockPool::default());
    let replica = Some(ReplicaOptions { log_start_offset: Offset(0), is_compacted: true });
    let (path, options) = (Path::new(DIR).join("t-0"), LogOptions { replica, ..LogOptions::default() });
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: Offset(0) };
    let (log, _) = Log::open_in(&files, path, partition.key.topic_id, options, checkpointed, LastShutdown::Unclean, 0)
        .expect("the log opens");
    assert_eq!((log.log_end_offset(), log.corrupt_ranges().len()), (Offset(6), 0));
}

/// After an unclean election, the leader still has the values that the truncated records had replaced on the follower.
#[test]
fn follower_that_truncates_compacted_records_replicates_again() {
    for (first_dirty_offset, expected_end) in [(2, 2), (3, 0)] {
        let fixture = Fixture::new("async");
        let partition = &fixture.partition;
        (0..3).for_each(|sequence| drop(fixture.append(sequence)));
        partition.log_dir.checkpoints().set_first_dirty_offset("t", PartitionId(0), Offset(first_dirty_offset));
        partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
        let position = partition.next_fetch().expect("the follower can fetch");
        let result = FetchReply::Diverges(EpochEnd { epoch: LeaderEpoch(0), end_offset: Offset(2) });
        // The metadata does not confirm this log start offset, so the log must not restart there.
        let offsets = LeaderOffsets { log_start: Offset(1), high_watermark: Offset(2) };
        let response = LeaderResponse { result, records: &[], offsets, is_complete: false, clean_offset: None };
        assert_eq!(partition.apply_leader_response(&position, &response, 0), NextFetch::ResetSession);
        assert_eq!(partition.offsets().log_end, expected_end);
    }
}

/// A leader that was elected uncleanly reuses offsets below the removal bound. Its followers have missed nothing there.
#[test]
fn removal_bound_does_not_cover_later_leader_epochs() {
    let fixture = Fixture::new("async");
    let partition = &fixture.partition;
    (0..2).for_each(|sequence| drop(fixture.append(sequence)));
    partition.log_dir.checkpoints().set_first_dirty_offset("t", PartitionId(0), Offset(1));
    partition.apply_metadata(BrokerId(1), &led_by(1, 1), 0);
    fixture.append(2);
    partition.set_removal_bound(Some(RemovalBound { leader_epoch: LeaderEpoch(0), offset: Offset(100) }));
    assert_eq!(
        [0, 1, 2].map(|offset| partition.published.clean_offset_for(Offset(offset))),
        [Some(Offset(1)), Some(Offset(1)), None]
    );
}

/// The follower may become the leader without ever receiving the deleted records. It must then assign offsets above
/// them, or the new records would count as deleted.
#[test]
fn follower_behind_deleted_records_restarts_at_new_log_start() {
    let fixture = Fixture::new("sync");
    let partition = &fixture.partition;
    fixture.append(0);
    fixture.syncs.run_one();
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    partition.advance_log_start(Offset(5), 0);
    partition.apply_metadata(BrokerId(1), &led_by(1, 2), 0);
    assert_eq!(
        partition.offsets(),
        Offsets {
            high_watermark: Offset(5),
            last_stable: Offset(5),
            log_start: Offset(5),
            log_end: Offset(5),
            leader_epoch: LeaderEpoch(2)
        }
    );
    assert_eq!(fixture.append(1).base_offset, 5);
}

/// Replicas compact independently, so another replica may still have records whose tombstones this replica has already
/// removed.
#[test]
fn missing_segment_in_compacted_range_is_not_repaired() {
    let fixture = Fixture::new("async");
    let (partition, options) = (&fixture.partition, LogOptions { segment_bytes: 100, ..LogOptions::default() });
    partition.set_config(config("async"), options.clone());
    for sequence in 0..3 {
        fixture.append(sequence);
    }
    let lost = partition.reader.read(Offset(1), 1, true, Offset(3)).expect("the batch is readable");
    let path = Path::new(DIR).join("t-0");
    assert!(partition.prepare_close());
    fixture.disk.remove_file(&path.join("00000000000000000001.log")).expect("the batch has its own segment file");
    let files = FileCache::new(Arc::new(fixture.disk.clone()), BlockPool::default());
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: Offset(3) };
    let (log, recovery) =
        Log::open_in(&files, path, partition.key.topic_id, options, checkpointed, LastShutdown::Clean, 0)
            .expect("the log opens without the segment");
    *partition.state.lock().log.writable().expect("the log is open") = log;
    let [range] = recovery.corrupt_ranges[..] else { panic!("{:?}", recovery.corrupt_ranges) };
    partition.log_dir.checkpoints().set_first_dirty_offset("t", PartitionId(0), Offset(3));
    assert_eq!(partition.repair(&range, &lost, 0), Some(false));
    partition.log_dir.checkpoints().set_first_dirty_offset("t", PartitionId(0), Offset(1));
    assert_eq!(partition.repair(&range, &lost, 0), Some(true), "a segment after the compacted range must be repaired");
}
