//! Fuzzes the recovery of a standalone node's metadata log by replacing its segment or snapshot with the input.
//!
//! Opening the log must either return an error or produce a log that can commit a record and still contains it after
//! reopening.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use chronik_env::Env;
use chronik_env::clock::Clock;
use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_env::net::{BoxFuture, ListenOptions, Listener, Net, Stream};
use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_env::task::{Job, Tasks};
use chronik_metadata::record::{FeatureLevel, ProducerIds, QuorumMember};
use chronik_metadata::{Image, Record, snapshot};
use chronik_metadata_log::log::raft::{OutgoingMessage, Peers};
use chronik_metadata_log::{LocalLog, LocalOptions, MetadataLog, OpenError, OpenedLog, Proposal, log::local};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_storage::LastShutdown;
use tokio::runtime::{Builder, Runtime};

use super::storage::fix_batch_checksums;
use super::{metadata, split_control};
use crate::budget;

const DATA_DIR: &str = "/data";
const NOW_MS: i64 = 1_700_000_000_000;
/// Memory budget per input byte: the budget for decoding metadata records, plus the simulated disk's copies of the
/// file.
const PER_BYTE: usize = 1024;
const FIXED: usize = 12 * 1024 * 1024;

/// Flag in the first input byte: write the input as a snapshot instead of a segment.
const SNAPSHOT: u8 = 1;
const FIX_CHECKSUMS: u8 = 2;
const UNCLEAN: u8 = 4;
/// Flag in the first input byte: set the recovery point to the original log end offset, so that the whole log counts as
/// flushed.
const DURABLE: u8 = 8;

struct FixedClock;

impl Clock for FixedClock {
    fn wall_ms(&self) -> i64 {
        NOW_MS
    }

    fn monotonic_ms(&self) -> u64 {
        0
    }
}

/// A task spawner that runs everything on the current Tokio runtime.
struct LoopTasks;

impl Tasks for LoopTasks {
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
        tokio::spawn(async move { job() });
    }
}

struct NoNet;

impl Net for NoNet {
    fn bind(&self, _addr: SocketAddr, _options: ListenOptions) -> BoxFuture<'_, std::io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }

    fn connect(&self, _addr: SocketAddr) -> BoxFuture<'_, std::io::Result<Box<dyn Stream>>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }
}

struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: Option<&QuorumMember>, _: OutgoingMessage) {}

    fn is_connection_refused(&self, _: &QuorumMember) -> bool {
        false
    }
}

struct Baseline {
    /// A disk that contains the metadata log after a clean shutdown.
    disk: SimDisk,
    log: PathBuf,
    log_contents: Vec<u8>,
    end: Offset,
}

fn runtime() -> Runtime {
    Builder::new_current_thread().build().expect("a runtime without I/O or time drivers can always be built")
}

fn dir() -> PathBuf {
    Path::new(DATA_DIR).join(local::DIRECTORY)
}

/// Returns the sample records except `QuorumMember`, which would make the log belong to a quorum instead of a
/// standalone node.
fn records() -> Vec<Record> {
    metadata::records().into_iter().filter(|record| !matches!(record, Record::QuorumMember(_))).collect()
}

/// Opens the log as a standalone node. Returns `None` if the log belongs to a quorum.
async fn open(
    disk: &SimDisk,
    shutdown: LastShutdown,
    recovery_point: Offset,
) -> Result<Option<Arc<LocalLog>>, OpenError> {
    let env = Env {
        clock: Arc::new(FixedClock),
        random: Random::from_seed(1),
        disk: Arc::new(disk.clone()),
        net: Arc::new(NoNet),
        tasks: Arc::new(LoopTasks),
        log_limiter: Default::default(),
    };
    let options = LocalOptions { recovery_point, segment_bytes: 16 * 1024, ..LocalOptions::new(shutdown) };
    let opened = OpenedLog::open(&env, PathBuf::from(DATA_DIR), options).await?;
    Ok((!opened.had_quorum()).then(|| opened.run_standalone(BrokerId(1), Arc::new(NoPeers))))
}

/// Commits one entry and returns its offset.
async fn commit(log: &LocalLog, records: Vec<Record>) -> Offset {
    let epoch = log.leader().epoch;
    let mut image = Image::clone(&log.image());
    let offset = image.offset() + 1;
    image.apply(offset, epoch, &records);
    let proposal = Proposal { epoch, entries: vec![records], image: Arc::new(image) };
    log.propose(proposal).await.expect("an open log accepts proposals");
    offset
}

impl Baseline {
    fn new() -> Self {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new(DATA_DIR))
            .and_then(|()| disk.sync_dir(Path::new("/")))
            .expect("disk I/O succeeds");
        let end = runtime().block_on(async {
            let log = open(&disk, LastShutdown::Clean, Offset(0))
                .await
                .expect("a new log can be opened")
                .expect("a new log has no quorum members");
            let mut last = Offset::UNKNOWN;
            for records in records().chunks(3) {
                last = commit(&log, records.to_vec()).await;
            }
            log.close().await;
            last + 1
        });
        let log = dir().join(format!("{:020}.log", 0));
        let log_contents =
            read_file(&disk, &log, 1 << 20).expect("disk I/O succeeds").expect("the first segment starts at offset 0");
        Baseline { disk, log, log_contents, end }
    }
}

fn baseline() -> &'static Baseline {
    static BASELINE: OnceLock<Baseline> = OnceLock::new();
    BASELINE.get_or_init(Baseline::new)
}

pub(super) fn run(input: &[u8]) {
    let ([mode, end], contents) = split_control(input);
    let baseline = baseline();
    let disk = baseline.disk.image(CrashMode::KeepAll, 1);
    if mode & SNAPSHOT != 0 {
        let bytes = if mode & FIX_CHECKSUMS == 0 { contents.to_vec() } else { metadata::build_snapshot(contents) };
        // Derive the file name from the snapshot header, so that a name mismatch does not reject the contents.
        let header = snapshot::decode_header(&bytes).ok();
        let (end, epoch) =
            header.map_or((Offset(end.into()), LeaderEpoch(1)), |h| (h.last_offset.saturating_add(1), h.epoch));
        let path = dir().join(format!("{end:020}-{epoch:010}.checkpoint"));
        replace_file(&disk, &path, &bytes).expect("disk I/O succeeds");
    } else {
        let mut bytes = contents.to_vec();
        if mode & FIX_CHECKSUMS != 0 {
            fix_batch_checksums(&mut bytes);
        }
        replace_file(&disk, &baseline.log, &bytes).expect("disk I/O succeeds");
    }
    let shutdown = if mode & UNCLEAN == 0 { LastShutdown::Clean } else { LastShutdown::Unclean };
    let recovery_point = if mode & DURABLE == 0 { Offset(0) } else { baseline.end };
    let runtime = runtime();
    budget::proportional(contents.len(), PER_BYTE, FIXED, || {
        runtime.block_on(exercise(&disk, shutdown, recovery_point))
    });
}

async fn exercise(disk: &SimDisk, shutdown: LastShutdown, recovery_point: Offset) {
    let log = match open(disk, shutdown, recovery_point).await {
        Ok(Some(log)) => log,
        Ok(None) => return,
        Err(error) => return drop(error.to_string()),
    };
    let ids = ProducerIds { broker_id: 1, next_producer_id: 7_000_000 };
    let offset = commit(&log, vec![Record::ProducerIds(ids), Record::FeatureLevel(FeatureLevel { level: 6 })]).await;
    let hash = log.image().hash();
    let epoch = log.leader().epoch;
    assert_eq!(log.image().offset(), offset);
    log.close().await;
    drop(log);
    for shutdown in [LastShutdown::Clean, LastShutdown::Unclean] {
        let log = open(disk, shutdown, offset + 1).await.expect("a cleanly closed log can be reopened");
        let log = log.expect("no quorum member was added");
        let image: Arc<Image> = log.image();
        assert_eq!((image.offset(), image.hash()), (offset, hash), "after {shutdown:?}");
        assert!(log.leader().epoch > epoch, "leader epoch {epoch} was reused after reopening");
        log.close().await;
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let contents = &baseline().log_contents;
    let log = [0, UNCLEAN, UNCLEAN | FIX_CHECKSUMS, FIX_CHECKSUMS, UNCLEAN | DURABLE | FIX_CHECKSUMS]
        .map(|mode| [&[mode, 0], &contents[..]].concat());
    let mut image = Image::default();
    image.apply(baseline().end - 1, LeaderEpoch(1), &records());
    let snapshots = [0, UNCLEAN].map(|mode| [&[SNAPSHOT | mode, 0], &snapshot::encode(&image)[..]].concat());
    let mut sequence = vec![SNAPSHOT | FIX_CHECKSUMS, 0, 5, 1];
    for record in records() {
        let bytes = record.encode();
        sequence.push(bytes.len() as u8);
        sequence.extend_from_slice(&bytes);
    }
    log.into_iter().chain(snapshots).chain([sequence]).collect()
}
