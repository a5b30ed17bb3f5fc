//! Tests the standalone metadata log under crashes, corruption and disk failures.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use chronik_env::Env;
use chronik_env::fs::Disk;
use chronik_env::net::BoxFuture;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_env::task::{Job, Pool, Tasks};
use chronik_metadata::Record;
use chronik_metadata::entry::EntryError;
use chronik_metadata::record::{FeatureLevel, QuorumMember, RecordError};
use chronik_metadata_log::log::local::BatchError;
use chronik_metadata_log::{LocalOptions, MetadataLog, OpenError, OpenedLog, ProposeError, TransferError};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};
use chronik_protocol::types::{BrokerId, Offset};
use chronik_storage::LastShutdown;

use crate::common::*;

fn meta_dir() -> PathBuf {
    Path::new(DATA_DIR).join("__meta-0")
}

/// Returns the sorted names of the files in the log directory that end with `suffix`.
fn names(disk: &SimDisk, suffix: &str) -> Vec<String> {
    disk.names(&meta_dir()).expect("the directory exists").into_iter().filter(|name| name.ends_with(suffix)).collect()
}

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    names(disk, ".log").into_iter().map(|name| meta_dir().join(name)).collect()
}

/// Returns options whose segment size is large enough for the whole test log.
fn one_segment() -> LocalOptions {
    LocalOptions::new(LastShutdown::Unclean)
}

async fn with_topics(disk: &SimDisk, options: LocalOptions, topics: u64) {
    let log = open(disk, options).await.expect("the log opens");
    for number in 0..topics {
        commit_topic(&*log, number).await;
    }
}

fn rule(call: DiskCall, path_contains: &str, failure: Failure) -> FaultRule {
    FaultRule { call, path_contains: path_contains.to_owned(), after: 0, times: u64::MAX, failure }
}

/// Simulates a power loss after every disk operation, including during snapshots and segment deletion. Acknowledged
/// entries must survive, recovered entries must be complete and in order, and a second recovery must give the same
/// result.
#[tokio::test]
async fn power_loss_never_loses_an_acknowledged_entry() {
    let disk = new_disk(3);
    disk.record();
    let log_options =
        LocalOptions { snapshot_entries: 6, segment_bytes: 600, ..LocalOptions::new(LastShutdown::Unclean) };
    let log = open(&disk, log_options.clone()).await.expect("the log opens");
    let (mut acknowledged, mut sent) = (Vec::new(), 0);
    for round in 0..12 {
        // Each proposed write has one to three metadata log entries, which share one fsync.
        let entries = (sent..).take(1 + round % 3).map(topic_records).collect();
        let proposal = proposal_after(&log.image(), log.leader().epoch, entries);
        sent += proposal.entries.len() as u64;
        with_timeout(log.propose(proposal)).await.expect("the proposal commits");
        acknowledged.resize(sent as usize, disk.boundary());
    }
    with_timeout(log.close()).await;
    let history = disk.history();
    let mut replay = history.replay();
    let mut crash_states = 0;
    loop {
        let min_topics = acknowledged.iter().filter(|boundary| **boundary <= replay.boundary()).count() as u64;
        for (crash_mode, crashed) in replay.images(replay.boundary() as u64, 12) {
            let context = format!("{crash_mode:?} at {}", replay.boundary());
            let hash = check_recovered(&crashed, &log_options, min_topics, sent, &context).await;
            // Recovering again after a second crash must give the same result.
            crashed.crash(CrashMode::KeepNone);
            assert_eq!(check_recovered(&crashed, &log_options, min_topics, sent, &context).await, hash, "{context}");
            crash_states += 1;
        }
        if replay.step().is_none() {
            break;
        }
    }
    assert!(crash_states > 500, "only {crash_states} crash states were tested");
}

async fn check_recovered(disk: &SimDisk, options: &LocalOptions, min_topics: u64, sent: u64, context: &str) -> u128 {
    let log = match open(disk, options.clone()).await {
        Ok(log) => log,
        Err(error) => panic!("{context}: {error}"),
    };
    let image = log.image();
    let topic_count = image.topic_count();
    assert!(
        (min_topics..=sent).contains(&topic_count),
        "{context}: recovered {topic_count} topics, but {min_topics} were acknowledged and {sent} were sent"
    );
    for number in 0..topic_count {
        let topic = image
            .topic(&format!("topic-{number}"))
            .unwrap_or_else(|| panic!("{context}: topic-{number} is missing from the {topic_count} recovered topics"));
        assert_eq!(topic.partitions().len(), 1, "{context}: a topic and its partition must be recovered together");
    }
    image.hash()
}

#[tokio::test]
async fn torn_tail_is_truncated_and_log_stays_writable() {
    let disk = new_disk(1);
    with_topics(&disk, one_segment(), 5).await;
    let segment = segments(&disk).remove(0);
    disk.corrupt(&segment, |bytes| bytes.extend_from_slice(&[0; 100])).expect("the segment exists");
    disk.corrupt(&segment, |bytes| bytes.extend_from_slice(&[0x55; 37])).expect("the segment exists");
    let opened = OpenedLog::open(&env_on(&disk), PathBuf::from(DATA_DIR), one_segment()).await.expect("the log opens");
    assert_eq!((opened.image().topic_count(), opened.recovery().truncated_bytes), (5, 137));
    let log = opened.run_standalone(BrokerId(1), Arc::new(NoPeers));
    commit_topic(&*log, 5).await;
    drop(log);
    assert_eq!(open(&disk, one_segment()).await.expect("the log opens").image().topic_count(), 6);
}

/// Returns the byte position of each batch in a segment.
fn batch_positions(bytes: &[u8]) -> Vec<usize> {
    let mut positions = vec![];
    let mut at = 0;
    while let Some(header) = BatchHeader::parse(&bytes[at..]) {
        positions.push(at);
        at += header.size().expect("the batch length is valid");
    }
    positions
}

/// A corrupt batch that is followed by valid ones was acknowledged, so recovery must not truncate it as a torn tail.
#[tokio::test]
async fn log_corrupt_in_the_middle_fails_to_open_and_reports_file_and_offset() {
    for clean in [false, true] {
        for victim in [0, 7, 18] {
            let disk = new_disk(1);
            let log = open(&disk, one_segment()).await.expect("the log opens");
            for number in 0..20 {
                commit_topic(&*log, number).await;
            }
            if clean {
                with_timeout(log.close()).await;
            }
            let segment = segments(&disk).remove(0);
            disk.corrupt(&segment, |bytes| {
                let at = batch_positions(bytes)[victim];
                bytes[at + HEADER_LEN + 5] ^= 1;
            })
            .expect("the segment exists");
            // Opening the corrupt log must fail on every attempt, not only the first.
            for attempt in 0..3 {
                let start = if clean && attempt == 0 { LastShutdown::Clean } else { LastShutdown::Unclean };
                let error = match open(&disk, LocalOptions { start, ..one_segment() }).await {
                    Err(error) => error,
                    Ok(log) => panic!(
                        "batch {victim} is corrupt, but the log opened with {} topics",
                        log.image().topic_count()
                    ),
                };
                let (text, offset) = (error.to_string(), format!("offset {victim}"));
                assert!(text.contains("__meta-0") && text.contains(&offset), "{text}");
            }
        }
    }
}

/// The checksum detects a changed byte that still decodes as a valid record, even after a clean shutdown.
#[tokio::test]
async fn log_with_corrupt_but_decodable_record_fails_to_open() {
    let disk = new_disk(1);
    let log = open(&disk, one_segment()).await.expect("the log opens");
    for number in 0..5 {
        commit_topic(&*log, number).await;
    }
    with_timeout(log.close()).await;
    let flip = |bytes: &mut Vec<u8>| {
        let at = bytes.windows(7).position(|window| window == b"topic-2").expect("the segment contains the topic name");
        bytes[at + 6] = b'7';
    };
    disk.corrupt(&segments(&disk)[0], flip).expect("the segment exists");
    for start in [LastShutdown::Clean, LastShutdown::Unclean] {
        let error =
            open(&disk, LocalOptions { start, ..one_segment() }).await.err().expect("opening must fail").to_string();
        assert!(error.contains(".log") && error.contains("offset 2"), "{error}");
    }
}

#[tokio::test]
async fn corruption_below_recovery_point_is_not_a_torn_tail() {
    let disk = new_disk(1);
    with_topics(&disk, one_segment(), 5).await;
    let segment = segments(&disk).remove(0);
    disk.corrupt(&segment, |bytes| *bytes.last_mut().expect("the segment is not empty") ^= 1)
        .expect("the segment exists");
    for _ in 0..2 {
        let error = open(&disk, LocalOptions { recovery_point: Offset(5), ..one_segment() })
            .await
            .err()
            .expect("opening must fail");
        let text = error.to_string();
        assert!(text.contains(".log") && text.contains("offset 4"), "{text}");
    }
}

fn snapshot_options() -> LocalOptions {
    LocalOptions { snapshot_entries: 10, ..options(LastShutdown::Unclean) }
}

#[tokio::test]
async fn snapshot_deletes_the_segments_it_covers() {
    let disk = new_disk(1);
    let log = open(&disk, snapshot_options()).await.expect("the log opens");
    for number in 0..400 {
        commit_topic(&*log, number).await;
    }
    let (hash, offset) = (log.image().hash(), log.image().offset());
    with_timeout(log.close()).await;
    let snapshots = names(&disk, ".checkpoint");
    assert_eq!(snapshots.len(), 1, "{snapshots:?}");
    let end: i64 = snapshots[0][..20].parse().expect("the name starts with an offset");
    assert!(end > (offset - 30).0, "{snapshots:?} at offset {offset}");
    let first_segment: i64 = names(&disk, ".log")[0][..20].parse().expect("the name starts with an offset");
    assert!(first_segment > 300, "the log is retained from offset {first_segment}, but the snapshot ends at {end}");
    for start in [LastShutdown::Clean, LastShutdown::Unclean] {
        let log = open(&disk, LocalOptions { start, ..snapshot_options() }).await.expect("the log opens");
        assert_eq!((log.image().hash(), log.image().offset()), (hash, offset));
        assert!(log.leader().epoch > 1);
    }
}

/// Returns options with segments so small that every snapshot covers at least one whole segment.
fn small_segment_options() -> LocalOptions {
    LocalOptions { segment_bytes: 600, ..snapshot_options() }
}

/// A task spawner that runs only the first `threads` blocking jobs and stalls the rest, as if the pool were busy with
/// log maintenance. Flush jobs always run.
struct SaturatedTasks {
    threads: AtomicUsize,
    stalled: Mutex<Vec<Job>>,
}

impl Tasks for SaturatedTasks {
    fn workers(&self) -> usize {
        1
    }

    fn spawn_on(&self, _worker: usize, future: BoxFuture<'static, ()>) {
        tokio::spawn(future);
    }

    fn spawn_control(&self, future: BoxFuture<'static, ()>) {
        tokio::spawn(future);
    }

    fn run_blocking(&self, job: Job) {
        let take = |threads: usize| threads.checked_sub(1);
        match self.threads.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take) {
            Ok(_) => self.run_on(Pool::Metadata, job),
            Err(_) => self.stalled.lock().expect("no task has panicked").push(job),
        }
    }

    fn run_on(&self, pool: Pool, job: Job) {
        match pool {
            Pool::Metadata => drop(tokio::spawn(async move { job() })),
            _ => self.run_blocking(job),
        }
    }
}

/// A task spawner that, on request, drops the next blocking job and everything that it owns, as a stopped pool would.
struct JobDroppingTasks {
    tasks: Arc<dyn Tasks>,
    drops_next: AtomicBool,
}

impl Tasks for JobDroppingTasks {
    fn workers(&self) -> usize {
        1
    }

    fn spawn_on(&self, worker: usize, future: BoxFuture<'static, ()>) {
        self.tasks.spawn_on(worker, future);
    }

    fn spawn_control(&self, future: BoxFuture<'static, ()>) {
        self.tasks.spawn_control(future);
    }

    fn run_blocking(&self, job: Job) {
        if !self.drops_next.swap(false, Ordering::Relaxed) {
            self.tasks.run_blocking(job);
        }
    }
}

/// The log's contents are unknown after an I/O job is dropped, so the next shutdown must not count as clean.
#[tokio::test]
async fn log_fails_if_its_io_job_is_dropped() {
    for is_closing in [false, true] {
        let env = env_on(&new_disk(1));
        let tasks = Arc::new(JobDroppingTasks { tasks: Arc::clone(&env.tasks), drops_next: AtomicBool::new(false) });
        let env = Env { tasks: tasks.clone(), ..env };
        let log = open_on(&env, one_segment()).await.expect("the log opens");
        commit_topic(&*log, 1).await;
        assert!(!log.has_failed());
        tasks.drops_next.store(true, Ordering::Relaxed);
        if is_closing {
            with_timeout(log.close()).await;
        } else {
            let lost = with_timeout(log.propose(next_proposal(&*log, topic_records(2)))).await;
            assert_eq!(lost, Err(ProposeError::OutcomeUnknown.into()));
        }
        assert!(log.has_failed() && !log.leader().is_active_leader, "closing: {is_closing}");
    }
}

#[tokio::test]
async fn segment_deletion_does_not_block_commits_behind_slow_jobs() {
    let disk = new_disk(1);
    // Only two blocking jobs may run: one opens the metadata log and the other writes the first snapshot. Later jobs
    // stall, except flushes.
    let busy = SaturatedTasks { threads: AtomicUsize::new(2), stalled: Mutex::default() };
    let env = Env { tasks: Arc::new(busy), ..env_on(&disk) };
    let log = open_on(&env, small_segment_options()).await.expect("the log opens");
    for number in 0..5_000 {
        commit_topic(&*log, number).await;
    }
    assert_eq!(names(&disk, ".checkpoint").len(), 1);
    assert_ne!(names(&disk, ".log")[0], format!("{:020}.log", 0), "the first segment must have been deleted");
}

#[tokio::test]
async fn disk_failure_during_segment_deletion_fails_the_log() {
    let disk = new_disk(1);
    let log = open(&disk, small_segment_options()).await.expect("the log opens");
    disk.inject_fault(rule(DiskCall::Entry, ".log", Failure::Eio));
    for number in 0..10 {
        commit_topic(&*log, number).await;
    }
    let failed = async {
        while !log.has_failed() {
            tokio::task::yield_now().await;
        }
    };
    with_timeout(failed).await;
}

#[tokio::test]
async fn snapshot_is_triggered_by_byte_threshold() {
    let disk = new_disk(1);
    let options = LocalOptions { snapshot_bytes: 2000, ..options(LastShutdown::Unclean) };
    let log = open(&disk, options).await.expect("the log opens");
    for number in 0..50 {
        commit_topic(&*log, number).await;
    }
    with_timeout(log.close()).await;
    assert_eq!(names(&disk, ".checkpoint").len(), 1);
}

#[tokio::test]
async fn log_with_corrupt_or_misnamed_snapshot_fails_to_open() {
    let disk = new_disk(1);
    with_topics(&disk, snapshot_options(), 50).await;
    let log = open(&disk, snapshot_options()).await.expect("the log opens");
    with_timeout(log.close()).await;
    let name = names(&disk, ".checkpoint").pop().expect("the snapshot exists");
    let good = disk.image(CrashMode::Process, 1);
    let file = meta_dir().join(&name);
    disk.corrupt(&file, |bytes| bytes[60] ^= 1).expect("the snapshot exists");
    let error = open(&disk, snapshot_options()).await.err().expect("opening must fail").to_string();
    assert!(error.contains(&name) && error.contains("CRC"), "{error}");

    let renamed = format!("{:020}-0000000009.checkpoint", 3);
    for other in names(&good, ".checkpoint") {
        good.rename(&meta_dir().join(other), &meta_dir().join(&renamed)).expect("the rename succeeds");
    }
    let error = open(&good, snapshot_options()).await.err().expect("opening must fail").to_string();
    assert!(error.contains(&renamed), "{error}");
}

#[tokio::test]
async fn log_shorter_than_recovery_point_fails_to_open() {
    for emptied in [false, true] {
        let disk = new_disk(1);
        with_topics(&disk, one_segment(), 5).await;
        let segment = segments(&disk).remove(0);
        let shorten = |bytes: &mut Vec<u8>| {
            let last = batch_positions(bytes)[4];
            bytes.truncate(if emptied { 0 } else { last });
        };
        disk.corrupt(&segment, shorten).expect("the segment exists");
        let with_recovery_point = LocalOptions { recovery_point: Offset(5), ..one_segment() };
        let mut end = Offset::UNKNOWN;
        for _ in 0..2 {
            end = match open(&disk, with_recovery_point.clone()).await {
                Err(OpenError::BehindRecoveryPoint { log_end_offset, recovery_point: Offset(5), .. }) => log_end_offset,
                other => panic!("{:?}", other.map(|log| log.image().offset())),
            };
        }
        assert!(
            open(&disk, LocalOptions { accepted_end: Some(end + 1), ..with_recovery_point.clone() }).await.is_err()
        );
        let log = open(&disk, LocalOptions { accepted_end: Some(end), ..with_recovery_point })
            .await
            .expect("the exact end offset is accepted");
        assert_eq!(log.image().offset() + 1, end);
    }
}

#[tokio::test]
async fn incomplete_snapshot_is_deleted_on_start() {
    let disk = new_disk(1);
    with_topics(&disk, one_segment(), 5).await;
    let path = meta_dir().join(format!("{:020}-{:010}.checkpoint.tmp", 10, 1));
    let file = disk.open(&path, chronik_env::fs::OpenMode::CreateNew).expect("the file is created");
    file.write_all_at(&[b"half"], 0).expect("the write succeeds");
    drop(file);
    let log = open(&disk, snapshot_options()).await.expect("the log opens");
    assert_eq!(log.image().topic_count(), 5);
    assert!(names(&disk, ".tmp").is_empty());
}

#[tokio::test]
async fn snapshot_write_failure_does_not_stop_commits() {
    let disk = new_disk(1);
    disk.inject_fault(rule(DiskCall::Write, ".checkpoint", Failure::NoSpace));
    let log = open(&disk, snapshot_options()).await.expect("the log opens");
    for number in 0..100 {
        commit_topic(&*log, number).await;
    }
    with_timeout(log.close()).await;
    assert!(names(&disk, ".tmp").is_empty(), "a failed snapshot must not keep using disk space");
    let log = open(&disk, snapshot_options()).await.expect("the log opens");
    assert_eq!(log.image().topic_count(), 100);
    assert!(names(&disk, ".checkpoint").is_empty());
    disk.clear_faults();
    for number in 100..130 {
        commit_topic(&*log, number).await;
    }
    with_timeout(log.close()).await;
    assert_eq!(names(&disk, ".checkpoint").len(), 1);
}

/// A failed write or fsync is permanent. The failed entry is not published, nothing more is acknowledged, and a restart
/// recovers exactly the acknowledged entries.
#[tokio::test]
async fn nothing_is_acknowledged_after_disk_failure() {
    for call in [DiskCall::SyncData, DiskCall::Write] {
        let disk = new_disk(1);
        let log = open_unclean(&disk).await.expect("the log opens");
        for number in 0..5 {
            commit_topic(&*log, number).await;
        }
        let hash = log.image().hash();
        disk.inject_fault(FaultRule { times: 1, ..rule(call, ".log", Failure::Eio) });
        let failing = next_proposal(&*log, topic_records(5));
        let result = with_timeout(log.propose(failing.clone())).await;
        assert_eq!(result, Err(ProposeError::OutcomeUnknown.into()), "{call:?}");
        for _ in 0..3 {
            let result = with_timeout(log.propose(failing.clone())).await;
            let error = result.expect_err("a failed log rejects writes").error;
            assert!(matches!(error, ProposeError::Failed { .. }), "{call:?}: {error}");
        }
        assert_eq!(log.image().hash(), hash);
        drop(log);
        disk.crash(CrashMode::KeepNone);
        disk.clear_faults();
        let log = open_unclean(&disk).await.expect("the log opens");
        assert_eq!(log.image().hash(), hash, "{call:?}");
    }
}

#[tokio::test]
async fn entries_of_one_proposal_share_an_fsync() {
    let disk = new_disk(1);
    let log = open(&disk, one_segment()).await.expect("the log opens");
    commit_topic(&*log, 0).await;
    disk.record();
    let entries = (1..=500).map(topic_records).collect();
    with_timeout(log.propose(proposal_after(&log.image(), log.leader().epoch, entries)))
        .await
        .expect("the proposal commits");
    let syncs =
        disk.history().ops().iter().filter(|op| matches!(op, chronik_env::sim_disk::Op::SyncData { .. })).count();
    assert_eq!(syncs, 1);
}

#[tokio::test]
async fn full_queue_rejects_proposals_as_retriable() {
    let log = open(&new_disk(1), one_segment()).await.expect("the log opens");
    let (mut tip, epoch) = (log.image(), log.leader().epoch);
    let mut pending = Vec::new();
    for number in 0..5_000 {
        let proposal = proposal_after(&tip, epoch, vec![topic_records(number)]);
        tip = proposal.image.clone();
        pending.push(log.propose(proposal));
    }
    let mut accepted = 0;
    for result in pending {
        match with_timeout(result).await {
            Ok(()) => accepted += 1,
            Err(rejection) => assert_eq!(rejection, ProposeError::Busy.into()),
        }
    }
    assert!((1..5_000).contains(&accepted), "{accepted} proposals were accepted");
    assert_eq!(log.image().topic_count(), accepted);
    commit_topic(&*log, accepted).await;
}

/// A write has five metadata log entries, of which the third is larger than a segment. The first two must commit, and
/// the other three must leave no trace.
#[tokio::test]
async fn oversized_entry_fails_rest_of_proposal_but_not_the_log() {
    let disk = new_disk(1);
    let log = open_unclean(&disk).await.expect("the log opens");
    let large = (100..200).flat_map(topic_records).collect();
    let entries = vec![topic_records(0), topic_records(1), large, topic_records(2), topic_records(3)];
    let rejection = with_timeout(log.propose(proposal_after(&log.image(), log.leader().epoch, entries)))
        .await
        .expect_err("the entry is too large");
    assert!(matches!(rejection.error, ProposeError::TooLarge { bytes } if bytes > 4096), "{rejection:?}");
    assert_eq!((rejection.committed, log.image().offset(), log.image().topic_count()), (2, Offset(1), 2));
    commit_topic(&*log, 2).await;
    let hash = log.image().hash();
    drop(log);
    assert_eq!(open_unclean(&disk).await.expect("the log opens").image().hash(), hash);
}

/// A metadata log with a record type from a newer Chronik version must fail to open, with an error that identifies the
/// type.
#[tokio::test]
async fn log_with_unknown_record_type_fails_to_open() {
    let disk = new_disk(1);
    let log = open(&disk, one_segment()).await.expect("the log opens");
    let records = vec![Record::FeatureLevel(FeatureLevel { level: 6 })];
    with_timeout(log.propose(next_proposal(&*log, records))).await.expect("the proposal commits");
    with_timeout(log.close()).await;
    disk.corrupt(&segments(&disk)[0], |bytes| {
        let record = Record::FeatureLevel(FeatureLevel { level: 6 }).encode();
        let at =
            bytes.windows(record.len()).position(|window| window == record).expect("the segment contains the record");
        bytes[at] = 0x77;
        let crc = crc_of(bytes);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    })
    .expect("the segment exists");
    match open(&disk, one_segment()).await.err() {
        Some(OpenError::Batch { offset: Offset(0), error: BatchError::Entry { error, .. }, .. }) => {
            let source = RecordError::Unknown { record_type: 0x7702, version: 1 };
            assert_eq!(error, EntryError::Record { index: 0, position: 1, source });
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn standalone_node_is_the_only_voter() {
    let log = open_unclean(&new_disk(1)).await.expect("the log opens");
    assert_eq!(with_timeout(log.transfer(BrokerId(2))).await, Err(TransferError::NotAVoter(BrokerId(2))));
    assert_eq!(with_timeout(log.transfer(BrokerId(1))).await, Ok(()));
}

#[tokio::test]
async fn opening_an_empty_log_creates_no_files() {
    let disk = new_disk(1);
    let log = open_unclean(&disk).await.expect("the log opens");
    assert_eq!(log.image().offset(), -1);
    with_timeout(log.close()).await;
    let existing: BTreeSet<_> = disk.exists(&meta_dir()).into_iter().filter(|exists| *exists).collect();
    assert!(existing.is_empty());
}

/// An incomplete copy of the metadata log can end at any byte. The test log is large enough that closing it writes a
/// producer snapshot, whose offset then lies beyond the truncated end.
#[tokio::test]
async fn log_truncated_at_any_byte_opens_with_accepted_end() {
    let disk = new_disk(1);
    let log = open(&disk, one_segment()).await.expect("the log opens");
    for number in 0..1_000 {
        commit_topic(&*log, number).await;
    }
    let recovery_point = log.image().offset() + 1;
    log.close().await;
    drop(log);
    assert!(!names(&disk, ".snapshot").is_empty(), "closing the log writes a producer state snapshot");
    let segment = segments(&disk).remove(0);
    for removed_bytes in [1, 100, 5_000, 30_000] {
        let copy = disk.image(CrashMode::KeepAll, 1);
        copy.corrupt(&segment, |bytes| bytes.truncate(bytes.len() - removed_bytes)).expect("the segment exists");
        let with_recovery_point = LocalOptions { recovery_point, ..LocalOptions::new(LastShutdown::Clean) };
        let end = match open(&copy, with_recovery_point.clone()).await {
            Err(OpenError::BehindRecoveryPoint { log_end_offset, .. }) => log_end_offset,
            other => panic!("{removed_bytes}: {:?}", other.map(|log| log.image().offset())),
        };
        let log = open(&copy, LocalOptions { accepted_end: Some(end), ..with_recovery_point })
            .await
            .expect("the exact end offset is accepted");
        assert_eq!(log.image().offset() + 1, end);
        commit_topic(&*log, 5_000).await;
    }
}

/// The `quorum-state` file must be written before a second member joins the metadata quorum. Otherwise, a restart would
/// find several members in the log but no such file, and would refuse to open the only copy of the metadata.
#[tokio::test]
async fn no_member_is_added_before_quorum_state_is_written() {
    let disk = new_disk(1);
    let log = open_unclean(&disk).await.expect("the log opens");
    disk.inject_fault(rule(DiskCall::Write, "quorum-state", Failure::NoSpace));
    let member = |node_id: i32| {
        let (member_id, role) = (node_id as u64, QuorumMember::VOTER);
        vec![Record::QuorumMember(QuorumMember { member_id, node_id, role, ..QuorumMember::default() })]
    };
    with_timeout(log.propose(next_proposal(&*log, member(1)))).await.expect("the proposal commits");
    let rejection = with_timeout(log.propose(next_proposal(&*log, member(2))))
        .await
        .expect_err("the quorum-state file cannot be written");
    assert!(matches!(rejection.error, ProposeError::OutOfResources { .. }), "{rejection:?}");
    commit_topic(&*log, 1).await;
    with_timeout(log.close()).await;
    let log = open_unclean(&disk).await.expect("the log opens");
    assert_eq!((log.image().quorum().count(), log.image().topic_count()), (1, 1));
}
