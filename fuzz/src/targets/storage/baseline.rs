//! Builds the small, valid log that the storage target modifies. It contains every type of file and is built once per
//! process.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::block::BlockPool;
use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use chronik_storage::unclean::{self, UncleanPartitions};
use chronik_storage::{CheckpointedOffsets, FileCache, LastShutdown, Log, LogOptions, checkpoint};

pub(super) const NOW_MS: i64 = 1_700_000_000_000;
pub(super) const TOPIC_ID: TopicId = TopicId::from_u128(0x0123_4567_89ab_4cde_8fed_cba9_8765_4321);
pub(super) const DATA_DIR: &str = "/data";

pub(super) fn log_dir() -> PathBuf {
    Path::new(DATA_DIR).join("events-0")
}

/// Returns options with tiny segments and an index entry for almost every batch.
pub(super) fn options() -> LogOptions {
    LogOptions { segment_bytes: 1200, index_interval_bytes: 150, retention_bytes: 2000, ..LogOptions::default() }
}

pub(super) struct Baseline {
    /// A disk that contains the log after a clean shutdown.
    pub disk: SimDisk,
    /// The name and valid contents of every file that an input can replace.
    pub files: Vec<(String, Vec<u8>)>,
}

impl Baseline {
    pub(super) fn new() -> Self {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new(DATA_DIR))
            .and_then(|()| disk.sync_dir(Path::new("/")))
            .expect("disk I/O succeeds");
        write_log(&disk);
        let offsets = BTreeMap::from([
            (("events".to_owned(), PartitionId(0)), Offset(20)),
            (("other.topic".to_owned(), PartitionId(12)), Offset(7_000_000_000)),
        ]);
        let path = Path::new(DATA_DIR).join(checkpoint::RECOVERY_POINT);
        checkpoint::write_offsets(&disk, &path, &offsets).expect("disk I/O succeeds");

        let names = disk.names(&log_dir()).expect("the log directory exists");
        let contents = |disk: &SimDisk, path: &Path| {
            read_file(disk, path, 1 << 20).expect("disk I/O succeeds").expect("the file was just listed or written")
        };
        let mut files: Vec<_> =
            names.into_iter().map(|name| (name.clone(), contents(&disk, &log_dir().join(name)))).collect();
        let rewritten = files.iter().find(|(name, _)| name.ends_with(".log")).cloned();
        files.extend(rewritten.map(|(name, contents)| (name + ".swap", contents)));
        files.push((checkpoint::RECOVERY_POINT.to_owned(), contents(&disk, &path)));
        let marked = BTreeSet::from([(TOPIC_ID, PartitionId(0)), (TOPIC_ID, PartitionId(12))]);
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        UncleanPartitions::create(shared, Path::new(DATA_DIR), marked).expect("disk I/O succeeds");
        let path = Path::new(DATA_DIR).join(unclean::FILE_NAME);
        files.push((unclean::FILE_NAME.to_owned(), contents(&disk, &path)));
        files.push((CORRUPT_RANGES_FILE.to_owned(), corrupt_ranges_file(&disk)));
        Baseline { disk, files }
    }

    /// Returns true if the file belongs in the data directory rather than in the partition directory.
    pub(super) fn is_checkpoint(&self, name: &str) -> bool {
        [checkpoint::RECOVERY_POINT, unclean::FILE_NAME].contains(&name)
    }
}

const CORRUPT_RANGES_FILE: &str = "damaged-ranges";

fn open(disk: &SimDisk, checkpointed: CheckpointedOffsets, shutdown: LastShutdown) -> Log {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let cache = FileCache::new(disk, BlockPool::default());
    let opened = Log::open_in(&cache, log_dir(), TOPIC_ID, options(), checkpointed, shutdown, NOW_MS);
    opened.expect("a valid log can be opened").0
}

/// Writes 12 batches that span three leader epochs, two producers, every codec and several segments.
fn write_log(disk: &SimDisk) {
    let mut log = open(disk, CheckpointedOffsets::default(), LastShutdown::Clean);
    const CODECS: [Compression; 5] =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    for n in 0..12_i32 {
        let mut builder = BatchBuilder::new()
            .base_offset(log.log_end_offset())
            .leader_epoch(LeaderEpoch(n / 4))
            .compression(CODECS[n as usize % CODECS.len()], None);
        if n % 3 != 0 {
            builder = builder.producer(i64::from(n % 2) + 7, 0, n);
        }
        for record in 0..3 {
            let timestamp = NOW_MS + i64::from(10 * n) - 7 * record;
            builder.push(timestamp, Some(b"key"), Some(&[n as u8; 60]), &[]);
        }
        let bytes = builder.build().expect("three small records fit in a batch");
        let header = BatchHeader::parse(&bytes).expect("a batch has a header");
        log.append(&header, &bytes[HEADER_LEN..], NOW_MS).expect("disk I/O succeeds");
    }
    write_transactions(&mut log);
    log.close().expect("disk I/O succeeds");
}

/// Writes two aborted transactions, a committed one and an open one, and then their `.txnindex` files and a snapshot.
fn write_transactions(log: &mut Log) {
    let outcomes = [Some(MarkerType::Abort), Some(MarkerType::Commit), Some(MarkerType::Abort), None];
    for (sequence, outcome) in (0..).zip(outcomes) {
        let builder = BatchBuilder::new().base_offset(log.log_end_offset()).leader_epoch(log.latest_epoch());
        let mut builder = builder.producer(9, 0, sequence).transactional();
        builder.push(NOW_MS, Some(b"key"), Some(b"value"), &[]);
        let bytes = builder.build().expect("one record fits in a batch");
        let header = BatchHeader::parse(&bytes).expect("a batch has a header");
        log.append(&header, &bytes[HEADER_LEN..], NOW_MS).expect("disk I/O succeeds");
        if let Some(marker_type) = outcome {
            let marker = Marker { producer_id: 9, producer_epoch: 0, marker_type, coordinator_epoch: sequence };
            log.append_marker(marker, log.latest_epoch(), NOW_MS).expect("disk I/O succeeds");
        }
    }
    log.snapshot_producers();
}

/// Returns the `damaged-ranges` file that recovery writes after finding a corrupt byte in a closed segment.
fn corrupt_ranges_file(disk: &SimDisk) -> Vec<u8> {
    let disk = disk.image(CrashMode::KeepAll, 2);
    let first = log_dir().join(format!("{:020}.log", 0));
    let mut contents =
        read_file(&disk, &first, 1 << 20).expect("disk I/O succeeds").expect("the first segment starts at offset 0");
    contents[HEADER_LEN + 3] ^= 1;
    replace_file(&disk, &first, &contents).expect("disk I/O succeeds");
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: Offset(36) };
    let ranges_path = log_dir().join(CORRUPT_RANGES_FILE);
    // An invalid list of corrupt ranges (`damaged-ranges`) forces recovery to scan the whole log.
    replace_file(&disk, &ranges_path, b"?").expect("disk I/O succeeds");
    open(&disk, checkpointed, LastShutdown::Unclean).close().expect("disk I/O succeeds");
    read_file(&disk, &ranges_path, 1 << 20).expect("disk I/O succeeds").expect("recovery records the corrupt range")
}
