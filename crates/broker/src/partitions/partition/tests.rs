//! What a partition acknowledges while its flush mode changes, and whom it wakes. Syncs run when the test says so.

use std::collections::BTreeSet;
use std::path::Path;

use chronik_config::Settings;
use chronik_env::block::BlockPool;
use chronik_env::fs::Disk;
use chronik_env::net::BoxFuture;
use chronik_env::random::Random;
use chronik_env::real;
use chronik_env::sim_disk::{Call, Failure, Rule, SimDisk};
use chronik_env::task::{Job, Tasks};
use chronik_metadata::record::{PartitionRecord, TopicRecord};
use chronik_metadata::{Image, Record};
use chronik_protocol::Uuid;
use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::validate::Validated;
use chronik_replication::{Acks, Answer, EpochEnd, FetchPosition, LeaderOffsets};
use chronik_storage::{Checkpointed, Files, Start};
use tokio::sync::oneshot::error::TryRecvError;

use super::append::Appended;
use super::*;
use crate::directory::Checkpoints;
use crate::partitions::purgatory::Waiter;

const DIR: &str = "/data";

/// Syncs that wait until they are told to run.
#[derive(Default)]
struct Held(Mutex<VecDeque<Job>>);

impl Tasks for Held {
    fn workers(&self) -> usize {
        1
    }

    fn spawn_on(&self, _worker: usize, _future: BoxFuture<'static, ()>) {
        unreachable!("a partition spawns nothing");
    }

    fn spawn_control(&self, _future: BoxFuture<'static, ()>) {
        unreachable!("a partition spawns nothing");
    }

    fn run_blocking(&self, job: Job) {
        self.0.lock().push_back(job);
    }
}

impl Held {
    fn run_one(&self) {
        let job = self.0.lock().pop_front().expect("a sync was asked for");
        job();
    }

    fn is_idle(&self) -> bool {
        self.0.lock().is_empty()
    }
}

struct Bench {
    partition: Arc<Partition>,
    syncs: Arc<Held>,
    disk: SimDisk,
}

impl Bench {
    fn new(mode: &str) -> Self {
        let disk = SimDisk::new(1);
        let syncs = Arc::new(Held::default());
        let (mut env, _) =
            real::env(&real::Options { workers: 1, blocking_threads: 1, sync_threads: 1 }).expect("starts");
        (env.random, env.disk, env.tasks) = (Random::from_seed(1), Arc::new(disk.clone()), syncs.clone());
        let dir = Arc::new(DataDir::open(env, Path::new(DIR), (1, true), None).expect("a new directory"));
        dir.unclean().settle(BTreeSet::new()).expect("nothing to recover");
        let key = PartitionKey { topic_id: Uuid::from_u128(7), index: 0 };
        let known = Checkpointed { log_start_offset: 0, recovery_point: 0 };
        let files = Files::new(Arc::new(disk.clone()), BlockPool::default());
        let path = Path::new(DIR).join("t-0");
        let (log, _) = Log::open_in(&files, path, key.topic_id, LogOptions::default(), known, Start::Clean, 0)
            .expect("an empty log");
        let topic = TopicName::new("t").expect("a name");
        let known = led_by(1, 0);
        let checkpoints = Arc::new(Checkpoints::open(dir.clone()).expect("there are none"));
        let opened =
            Opened { key, topic, log, config: config(mode), known: &known, high_watermark: 0, lost_before: -1 };
        let partition = Partition::new(opened, 1, 0, checkpoints, dir, Arc::default());
        Bench { partition: Arc::new(partition), syncs, disk }
    }

    fn set(&self, mode: &str) {
        self.partition.set_config(config(mode), LogOptions::default());
    }

    /// Appends one record of an idempotent producer.
    fn append(&self, sequence: i32) -> Appended {
        self.try_append(sequence).expect("appends")
    }

    fn try_append(&self, sequence: i32) -> Result<Appended, ProduceError> {
        let mut builder = BatchBuilder::new().producer(5, 0, sequence);
        builder.push(0, None, Some(b"v"), &[]);
        let bytes = builder.build().expect("small");
        let header = BatchHeader::parse(&bytes).expect("a header");
        let batch = Validated { header, body: bytes.slice(HEADER_LEN..), log_append_time_ms: -1 };
        self.partition.append(batch, Acks::All, 0)
    }
}

/// The partition as the metadata has it after so many changes of the leader: brokers 1 and 2 hold it.
fn led_by(leader: i32, leader_epoch: i32) -> chronik_metadata::Partition {
    let topic_id = Uuid::from_u128(7);
    let topic = TopicRecord { topic_id: topic_id.into(), name: "t".to_owned(), created_ms: 0 };
    let partition = PartitionRecord {
        topic_id: topic_id.into(),
        partition: 0,
        replicas: vec![1, 2],
        isr: vec![leader],
        leader,
        leader_epoch,
        partition_epoch: leader_epoch,
        ..PartitionRecord::default()
    };
    let mut image = Image::default();
    image.apply(0, 0, &[Record::Topic(topic), Record::Partition(partition)]);
    image.partition(topic_id, 0).expect("it was just made").clone()
}

fn config(mode: &str) -> Arc<TopicConfig> {
    Arc::new(TopicConfig::resolve(&Settings::defaults(), [("flush.mode", mode)].into_iter()))
}

#[test]
fn a_follower_that_has_lost_all_files_is_not_taken_in_before_it_begins_anew() {
    let bench = Bench::new("async");
    bench.partition.state.lock().log.truncate_fully_and_start_at(5, 0).expect("begins there");
    bench.partition.publish_log_start(&bench.partition.state.lock());
    bench.partition.lost_before.store(5, Ordering::Release);
    let begin_anew = |known: &chronik_metadata::Partition| bench.partition.begin_anew(1, known, 1_000, 0);
    begin_anew(&led_by(1, 0));
    assert!(bench.partition.lacks_start(), "it leads");
    bench.partition.apply(1, &led_by(2, 1), 0);
    assert_eq!(bench.partition.next_fetch(), None);
    begin_anew(&led_by(2, 1));
    assert!(!bench.partition.may_lack());
    assert_eq!(bench.partition.next_fetch().map(|next| next.offset), Some(0));
}

#[test]
fn who_has_lost_only_some_files_cuts_nothing_and_follows_nobody() {
    let bench = Bench::new("async");
    bench.append(0);
    bench.partition.lost_before.store(0, Ordering::Release);
    bench.partition.apply(1, &led_by(2, 1), 0);
    bench.partition.begin_anew(1, &led_by(2, 1), 1_000, 0);
    assert_eq!(bench.partition.offsets().log_end, 1);
    assert_eq!(bench.partition.next_fetch(), None);
    bench.partition.advance_log_start(1, 0);
    assert!(bench.partition.next_fetch().is_some(), "what was lost would be deleted by now");
}

#[test]
fn a_leader_that_has_lost_its_beginning_gives_nothing_to_who_has_it() {
    let bench = Bench::new("async");
    bench.partition.state.lock().log.truncate_fully_and_start_at(5, 0).expect("begins there");
    bench.partition.publish_log_start(&bench.partition.state.lock());
    let lacks = |log_start, offset| {
        let position = FetchPosition { leader_epoch: 0, offset, last_fetched_epoch: 0, log_start };
        bench.partition.has_lost_what_is_held(&position)
    };
    assert!(!lacks(0, 5), "retention deleted what was before");
    bench.partition.lost_before.store(5, Ordering::Release);
    assert!(lacks(0, 5) && lacks(0, 4) && lacks(4, 7));
    assert!(!lacks(0, 0) && !lacks(5, 5) && !lacks(5, 9), "these lose nothing");
}

#[test]
fn a_sync_that_ran_when_the_mode_became_sync_is_followed_by_one_for_the_rest() {
    let bench = Bench::new("sync");
    let first = bench.append(0).ack;
    bench.set("async");
    assert!(first.expect("it waited").try_recv().is_ok(), "nobody waits in async mode");
    assert!(bench.append(1).ack.is_none(), "the page cache is enough");
    bench.set("sync");
    bench.syncs.run_one();
    assert_eq!(bench.partition.state.lock().log.synced_offset(), 1);
    bench.syncs.run_one();
    assert_eq!(bench.partition.state.lock().log.synced_offset(), 2, "what came after the first sync began");
    assert!(bench.syncs.is_idle());
}

#[test]
fn a_duplicate_of_what_is_only_in_the_page_cache_waits_for_the_disk() {
    let bench = Bench::new("async");
    assert!(bench.append(0).ack.is_none());
    bench.set("sync");
    let again = bench.append(0);
    assert_eq!(again.base_offset, 0, "the first try's");
    let mut ack = again.ack.expect("not on the disk");
    assert_eq!(ack.try_recv().err(), Some(TryRecvError::Empty));
    bench.syncs.run_one();
    assert!(matches!(ack.try_recv(), Ok(Ok(()))));
    assert!(bench.append(0).ack.is_none(), "it is on the disk");
    assert!(bench.syncs.is_idle());
}

#[test]
fn bytes_count_as_readable_once_they_are_below_the_high_watermark() {
    let bench = Bench::new("sync");
    let readable = || (bench.partition.readable_bytes(), bench.partition.offsets().high_watermark);
    bench.append(0);
    // While the first one is synced.
    bench.append(1);
    assert_eq!(readable(), (0, 0));
    bench.syncs.run_one();
    let (first, _) = readable();
    assert_eq!(readable(), (bench.partition.size_bytes() / 2, 1));
    bench.syncs.run_one();
    assert_eq!(readable(), (2 * first, 2));
    bench.set("async");
    bench.append(2);
    assert_eq!(readable(), (bench.partition.size_bytes(), 3));
}

#[test]
fn whoever_watches_a_partition_is_told_of_all_that_a_fetch_is_answered_with() {
    let bench = Bench::new("sync");
    let (waiter, partition) = (Arc::new(Waiter::default()), &bench.partition);
    let watch = partition.watches().add(&waiter, 7);
    let changes = |what: &str, change: &dyn Fn(), told: &[u64]| {
        assert!(watch.renew(partition.watches()));
        change();
        assert_eq!(waiter.take_changed(), told, "{what}");
    };
    changes("followers read it", &|| drop(bench.append(0)), &[7]);
    changes("the high watermark", &|| bench.syncs.run_one(), &[7]);
    changes("the log start", &|| partition.advance_log_start(1, 0), &[7]);
    changes("where it is already", &|| partition.advance_log_start(1, 0), &[]);
    changes("the end", &|| partition.delete(), &[7]);
}

#[test]
fn what_is_written_while_retention_runs_is_for_the_next_time() {
    let bench = Bench::new("async");
    let now_ms = LogOptions::default().retention_ms + 1;
    bench.append(0);
    let end = bench.partition.offsets().high_watermark;
    let removed = bench.partition.retain_some(now_ms, end).expect("a segment");
    assert_eq!((removed.removed_segments, removed.log_start_offset), (1, 1));
    bench.append(1);
    assert_eq!(bench.partition.retain_some(now_ms, end), None);
    assert!(bench.partition.apply_retention(now_ms) > 0);
}

#[test]
fn a_failed_directory_acknowledges_nothing_in_any_mode() {
    let bench = Bench::new("sync");
    let mut ack = bench.append(0).ack.expect("not on the disk");
    bench.partition.dir.fail("a test");
    bench.set("async");
    assert!(matches!(ack.try_recv(), Ok(Err(ProduceError::DirectoryFailed))));
    assert_eq!(bench.partition.offsets().high_watermark, 0);
}

#[test]
fn settings_of_the_log_that_are_not_the_topics_take_effect() {
    let bench = Bench::new("sync");
    let options = LogOptions { producer_id_expiration_ms: 7, ..LogOptions::default() };
    bench.partition.set_config(config("sync"), options);
    assert_eq!(bench.partition.state.lock().log.options().producer_id_expiration_ms, 7);
}

#[test]
fn what_is_in_the_log_can_be_synced_though_no_more_files_can_be_opened() {
    let bench = Bench::new("sync");
    let mut ack = bench.append(0).ack.expect("not on the disk");
    for call in [Call::Open, Call::OpenDir] {
        let path_contains = String::new();
        bench.disk.fail(Rule { call, path_contains, after: 0, times: u64::MAX, failure: Failure::NoSpace });
    }
    bench.syncs.run_one();
    assert!(matches!(ack.try_recv(), Ok(Ok(()))));
    assert!(!bench.partition.dir.has_failed());
}

#[test]
fn a_partition_is_led_and_followed_in_turn_and_its_log_stays_open() {
    let bench = Bench::new("sync");
    let partition = &bench.partition;
    let (waiter, mut ack) = (Arc::new(Waiter::default()), bench.append(0).ack.expect("not on the disk"));
    let _watch = partition.watches().add(&waiter, 7);

    partition.apply(1, &led_by(2, 1), 0);
    assert!(matches!(ack.try_recv(), Ok(Err(ProduceError::NotLeader))), "the next leader may not have it");
    assert_eq!(waiter.take_changed(), [7]);
    assert!(!partition.is_leader());
    assert!(matches!(bench.try_append(1), Err(ProduceError::NotLeader)));
    bench.syncs.run_one();
    assert_eq!(partition.offsets().high_watermark, 0, "a follower is told by its leader");

    partition.apply(1, &led_by(1, 2), 0);
    partition.apply(1, &led_by(2, 1), 0);
    assert!(partition.is_leader(), "the image that came last is an older one");
    assert_eq!(partition.offsets(), Offsets { high_watermark: 1, log_start: 0, log_end: 1, leader_epoch: 2 });
    let mut ack = bench.append(1).ack.expect("not on the disk");
    bench.syncs.run_one();
    assert!(matches!(ack.try_recv(), Ok(Ok(()))));
    assert_eq!(partition.end_offset_for_epoch(0), (0, 1));
    assert_eq!(partition.log_epoch(), 2);
}

/// Else a start after a crash would find fewer records than were durable once, and take those that lack for damage: the log would
/// end behind records that it does not have, and the leader count them as held here. Nor where the first tries find no room.
#[test]
fn a_log_that_is_cut_is_not_missed_at_the_next_start() {
    let bench = Bench::new("sync");
    let partition = &bench.partition;
    for sequence in 0..3 {
        bench.append(sequence);
        bench.syncs.run_one();
    }
    partition.checkpoint();
    partition.checkpoints.write().expect("there is room");
    let recovery_point = || Checkpoints::open(partition.dir.clone()).expect("readable").get("t", 0).recovery_point;
    assert_eq!(recovery_point(), 3);

    partition.apply(1, &led_by(2, 1), 0);
    let asked = partition.next_fetch().expect("all is on the disk");
    let answer = Answer::Diverges(EpochEnd { epoch: 0, end_offset: 1 });
    let offsets = LeaderOffsets { log_start: 0, high_watermark: 1 };
    let from = FromLeader { answer, records: &[], offsets, log_end: -1, is_complete: true };
    bench.disk.set_capacity(0);
    assert_eq!(partition.follow_leader(&asked, &from, 0), Followed::BacksOff);
    assert_eq!((partition.offsets().log_end, recovery_point()), (3, 3));
    bench.disk.set_capacity(1 << 30);
    assert_eq!(partition.follow_leader(&asked, &from, 0), Followed::AsksAnew);
    assert_eq!((partition.offsets().log_end, recovery_point()), (1, 1));
    assert_eq!(partition.metrics.truncated_records.get(), 2, "they are cut off once");
}

/// A leader tells of the high watermark once. In the answer that has the log cut off it does not count yet, and where nothing more is written
/// consumers of this replica saw no record.
#[test]
fn a_follower_that_cut_its_log_off_is_told_again_of_the_high_watermark() {
    let bench = Bench::new("sync");
    let partition = &bench.partition;
    for sequence in 0..2 {
        bench.append(sequence);
        bench.syncs.run_one();
    }
    partition.apply(1, &led_by(2, 1), 0);
    let offsets = LeaderOffsets { log_start: 0, high_watermark: 1 };
    let answered = |answer| {
        let asked = partition.next_fetch().expect("all is on the disk");
        partition.follow_leader(
            &asked,
            &FromLeader { answer, records: &[], offsets, log_end: -1, is_complete: true },
            0,
        )
    };
    assert_eq!(answered(Answer::Diverges(EpochEnd { epoch: 0, end_offset: 1 })), Followed::AsksAnew);
    assert_eq!(answered(Answer::Records { first: None }), Followed::GoesOn);
    assert_eq!(partition.offsets().high_watermark, 1);
}

/// No checksum covers it. With it a follower would take itself for ahead of its metadata, and never ask again.
#[test]
fn a_follower_takes_no_batch_of_a_later_epoch_than_its_leader() {
    let bench = Bench::new("sync");
    let partition = &bench.partition;
    bench.append(0);
    bench.syncs.run_one();
    let mut next = partition.reader.read(0, 1, true, 1).expect("readable").to_vec();
    // The last bytes of its offset and of its epoch.
    (next[7], next[15]) = (1, 65);
    partition.apply(1, &led_by(2, 1), 0);
    let offsets = LeaderOffsets { log_start: 0, high_watermark: 1 };
    let answered = |records: &[u8]| {
        let (asked, answer) = (partition.next_fetch().expect("it asks"), Answer::Records { first: Some(1) });
        partition.follow_leader(&asked, &FromLeader { answer, records, offsets, log_end: -1, is_complete: true }, 0)
    };
    assert_eq!((answered(&next), partition.offsets().log_end), (Followed::BacksOff, 1));
    next[15] = 1;
    assert_eq!((answered(&next), partition.offsets().log_end), (Followed::GoesOn, 2));
}

/// Who had them may all be lost before it leads. What it then gives their offsets to must stay.
#[test]
fn a_follower_that_lacks_deleted_records_goes_on_behind_them() {
    let bench = Bench::new("sync");
    let partition = &bench.partition;
    bench.append(0);
    bench.syncs.run_one();
    partition.apply(1, &led_by(2, 1), 0);
    partition.advance_log_start(5, 0);
    partition.apply(1, &led_by(1, 2), 0);
    assert_eq!(partition.offsets(), Offsets { high_watermark: 5, log_start: 5, log_end: 5, leader_epoch: 2 });
    assert_eq!(bench.append(1).base_offset, 5);
}

/// Replicas are compacted each at its own time: another one may still have the file as it was, and its tombstones are gone here.
#[test]
fn a_lost_file_of_a_compacted_part_is_not_filled() {
    let bench = Bench::new("async");
    let (partition, options) = (&bench.partition, LogOptions { segment_bytes: 100, ..LogOptions::default() });
    partition.set_config(config("async"), options.clone());
    for sequence in 0..3 {
        bench.append(sequence);
    }
    let lost = partition.reader.read(1, 1, true, 3).expect("readable");
    let path = Path::new(DIR).join("t-0");
    partition.state.lock().log.close().expect("durable");
    bench.disk.remove_file(&path.join("00000000000000000001.log")).expect("a file of its own");
    let files = Files::new(Arc::new(bench.disk.clone()), BlockPool::default());
    let known = Checkpointed { log_start_offset: 0, recovery_point: 3 };
    let (log, recovery) =
        Log::open_in(&files, path, partition.key.topic_id, options, known, Start::Clean, 0).expect("the rest");
    partition.state.lock().log = log;
    let [range] = recovery.damaged[..] else { panic!("{:?}", recovery.damaged) };
    partition.checkpoints.note_compacted("t", 0, 3);
    assert_eq!(partition.mend(&range, &lost, 0), Some(false));
    partition.checkpoints.note_compacted("t", 0, 1);
    assert_eq!(partition.mend(&range, &lost, 0), Some(true), "only what is before it was compacted");
}
