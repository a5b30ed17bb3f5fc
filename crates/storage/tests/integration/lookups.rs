//! Tests that offset and timestamp lookups match a linear scan of all records.
//!
//! The random logs cover appends, clean and unclean restarts, truncation, `DeleteRecords`, corrupt index files, and
//! very small limits on index memory and open files.

use std::sync::Arc;

use bytes::Bytes;
use chronik_env::block::BlockPool;
use chronik_env::sim_disk::SimDisk;
use chronik_protocol::batch::Compression;
use chronik_protocol::compression::Limits;
use chronik_protocol::records::iterate;
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{FileCache, LastShutdown, Log, LogOptions, LogReader, ReadError, Residency, TimestampedOffset};

use crate::common::*;

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

/// A reference model that lists every batch and every record's (offset, timestamp) in order.
struct Model {
    batches: Vec<Bytes>,
    records: Vec<(Offset, i64)>,
}

impl Model {
    fn from_batches(batches: &[Bytes]) -> Model {
        let mut records = Vec::new();
        for batch in batches {
            let all = iterate(&header_of(batch), &batch.slice(61..), Limits::NONE).expect("decode the records");
            records.extend(
                all.map(|record| record.expect("decode a record")).map(|record| (record.offset, record.timestamp)),
            );
        }
        Model { batches: batches.to_vec(), records }
    }

    fn first_at_or_after(&self, timestamp: i64, start: Offset, before: Offset) -> Option<(Offset, i64)> {
        self.records.iter().find(|(offset, at)| *at >= timestamp && *offset >= start && *offset < before).copied()
    }

    fn max_timestamp(&self, start: Offset, before: Offset) -> Option<(Offset, i64)> {
        let inside = self.records.iter().filter(|(offset, at)| *offset >= start && *offset < before && *at >= 0);
        inside.fold(None, |best: Option<(Offset, i64)>, record| match best {
            Some(best) if best.1 >= record.1 => Some(best),
            _ => Some(*record),
        })
    }
}

fn random_batch(rng: &mut Rng, base: Offset) -> Bytes {
    let codec = CODECS[rng.below(5) as usize];
    let spread = [1, 3, 1000][rng.below(3) as usize];
    let drift = base.0 * [0, 1, 7][rng.below(3) as usize];
    let timestamps: Vec<i64> = (0..1 + rng.below(5))
        .map(|_| if rng.below(20) == 0 { -1 } else { 1_000_000 + drift + rng.below(spread) as i64 })
        .collect();
    let value_len = rng.below(250) as usize;
    if rng.below(6) == 0 {
        let builder = chronik_protocol::builder::BatchBuilder::new()
            .base_offset(base)
            .leader_epoch(LeaderEpoch(0))
            .compression(codec, None);
        let mut builder = builder.log_append_time(1_000_000 + drift);
        timestamps.iter().for_each(|timestamp| builder.push(*timestamp, None, Some(&vec![b'v'; value_len]), &[]));
        return builder.build().expect("build the batch");
    }
    batch(base, codec, &timestamps, value_len)
}

fn check(log: &Log, model: &Model, rng: &mut Rng) {
    let reader = log.reader();
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    for _ in 0..30 {
        let boundary = model.batches[rng.below(model.batches.len() as u64) as usize].clone();
        let before = if rng.below(2) == 0 { end } else { header_of(&boundary).base_offset };
        check_times(&reader, model, start, before, rng);
        check_read(&reader, model, start, before, end, rng);
    }
    assert!(matches!(reader.read(end + 1, 100, true, end + 1), Err(ReadError::OutOfRange { .. })));
    assert!(matches!(reader.read(start - 1, 100, true, end), Err(ReadError::OutOfRange { .. })));
    assert!(reader.read(end, 100, true, end).expect("the log end offset should be readable").is_empty());
}

fn check_times(reader: &LogReader, model: &Model, start: Offset, before: Offset, rng: &mut Rng) {
    let pair = |found: Option<TimestampedOffset>| found.map(|found| (found.offset, found.timestamp));
    let sampled = model.records[rng.below(model.records.len() as u64) as usize].1;
    for timestamp in [sampled - 1, sampled, sampled + 1, 0, i64::MAX] {
        let found = reader.offset_for_timestamp(timestamp, before).expect("look up the timestamp");
        assert_eq!(
            pair(found),
            model.first_at_or_after(timestamp, start, before),
            "lookup of timestamp {timestamp} below offset {before}"
        );
    }
    assert_eq!(
        pair(reader.max_timestamp(before).expect("look up the maximum timestamp")),
        model.max_timestamp(start, before),
        "maximum timestamp below offset {before}"
    );
}

fn check_read(reader: &LogReader, model: &Model, start: Offset, before: Offset, end: Offset, rng: &mut Rng) {
    let from = start + rng.below((end - start) as u64 + 1) as i64;
    let max_bytes = [0, 1, 61, 200, 1000, 5000, 100_000][rng.below(7) as usize];
    let at_least_one = rng.below(2) == 0;
    let read = split(&reader.read(from, max_bytes, at_least_one, before).expect("read from the log"));
    let first = model.batches.iter().position(|batch| header_of(batch).last_offset() >= from);
    let expected: Vec<_> = model.batches[first.unwrap_or(model.batches.len())..]
        .iter()
        .take_while(|batch| header_of(batch).base_offset < before && from < before)
        .collect();
    assert!(
        read.iter().zip(&expected).all(|(read, expected)| read == &expected[..]),
        "read from offset {from} below offset {before}"
    );
    assert!(read.len() <= expected.len());
    let bytes: usize = read.iter().map(Vec::len).sum();
    assert!(bytes <= max_bytes || (at_least_one && read.len() == 1), "read {bytes} bytes with a limit of {max_bytes}");
    if let Some(first) = expected.first() {
        assert_eq!(
            read.is_empty(),
            !at_least_one && first.len() > max_bytes,
            "read from offset {from} with a limit of {max_bytes} bytes"
        );
    }
}

fn random_options(rng: &mut Rng) -> LogOptions {
    LogOptions {
        segment_bytes: [1500, 4000, 20_000][rng.below(3) as usize],
        index_interval_bytes: [0, 100, 700][rng.below(3) as usize],
        ..options()
    }
}

fn reopen(
    disk: &SimDisk,
    options: &LogOptions,
    last_shutdown: LastShutdown,
    recovery_point: Offset,
    rng: &mut Rng,
) -> Log {
    // Half of the runs allow only one open file and one small index in memory.
    let (open_files, index_bytes) = if rng.below(2) == 0 { (1, 100) } else { (100, 1 << 20) };
    let files = FileCache::with_limits(Arc::new(disk.clone()), BlockPool::default(), open_files, index_bytes, u64::MAX);
    let (log, recovery) =
        Log::open_in(&files, dir(), TOPIC_ID, options.clone(), with_recovery_point(recovery_point), last_shutdown, NOW)
            .expect("open the log");
    assert_eq!((recovery.corrupt_ranges.len(), recovery.truncated_at), (0, None));
    log
}

/// Corrupts every index file by flipping a bit, truncating it, appending bytes or emptying it.
fn corrupt_indexes(disk: &SimDisk, rng: &mut Rng) {
    for name in names(disk).iter().filter(|name| name.ends_with("index") || name.ends_with("index-summaries")) {
        let path = dir().join(name);
        let random = rng.next_u64();
        let corrupt = |bytes: &mut Vec<u8>| match (random % 4, bytes.len()) {
            (_, 0) => bytes.extend_from_slice(&random.to_be_bytes()),
            (0, len) => bytes[(random / 4 % len as u64) as usize] ^= 1 << (random >> 60 & 7),
            (1, len) => bytes.truncate((random / 4 % len as u64) as usize),
            (2, _) => bytes.extend_from_slice(&[0; 8]),
            _ => bytes.clear(),
        };
        disk.corrupt(&path, corrupt).expect("modify the file");
    }
}

fn append_random(log: &mut Log, batches: &mut Vec<Bytes>, count: u64, rng: &mut Rng) {
    for _ in 0..count {
        let batch = random_batch(rng, log.log_end_offset());
        append_bytes(log, &batch);
        batches.push(batch);
    }
}

#[test]
fn lookups_match_linear_scan() {
    for seed in 0..60 {
        let mut rng = Rng(seed);
        let disk = disk();
        let options = random_options(&mut rng);
        let mut log = reopen(&disk, &options, LastShutdown::Clean, Offset(0), &mut rng);
        let mut batches = Vec::new();
        for _ in 0..8 {
            let count = 1 + rng.below(25);
            append_random(&mut log, &mut batches, count, &mut rng);
            check(&log, &Model::from_batches(&batches), &mut rng);
            match rng.below(5) {
                0 => {
                    log.close().expect("close the log");
                    if rng.below(2) == 0 {
                        corrupt_indexes(&disk, &mut rng);
                    }
                    log = reopen(&disk, &options, LastShutdown::Clean, log.log_end_offset(), &mut rng);
                }
                1 => {
                    sync(&mut log);
                    if rng.below(2) == 0 {
                        corrupt_indexes(&disk, &mut rng);
                    }
                    let recovery_point = rng.below(log.log_end_offset().0 as u64 + 1) as i64;
                    let start = log.log_start_offset();
                    log = reopen(&disk, &options, LastShutdown::Unclean, Offset(recovery_point), &mut rng);
                    log.advance_log_start(start);
                }
                2 => {
                    let offset = rng.below(log.log_end_offset().0 as u64 + 1) as i64;
                    if offset >= log.log_start_offset().0 {
                        log.truncate_to(Offset(offset)).expect("truncate the log");
                        batches.retain(|batch| header_of(batch).last_offset() < offset);
                        let end = batches.last().map_or(Offset(0), |batch| header_of(batch).next_offset());
                        assert_eq!(log.log_end_offset(), end);
                    }
                    log.advance_log_start(log.log_start_offset().min(log.log_end_offset()));
                    if batches.is_empty() {
                        append_random(&mut log, &mut batches, 1, &mut rng);
                    }
                }
                3 => {
                    let span = log.log_end_offset() - log.log_start_offset();
                    log.advance_log_start(log.log_start_offset() + rng.below(span as u64 / 4 + 1) as i64);
                }
                _ => sync(&mut log),
            }
            if log.log_start_offset() < log.log_end_offset() {
                check(&log, &Model::from_batches(&batches), &mut rng);
            }
        }
    }
}

#[test]
fn reads_of_a_backlog_stay_cold_until_the_end_of_the_segment() {
    const READ_BYTES: usize = 250_000;
    let disk = disk();
    let options = LogOptions { segment_bytes: 650_000, ..options() };
    let mut log = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean).0;
    append_some(&mut log, 13, 100_000);
    let reader = log.reader();
    let is_cold = |offset| reader.residency(Offset(offset), READ_BYTES) == Residency::OnDisk;
    // The simulated disk has everything cached, like a kernel that reads ahead.
    reader.prefetch(Offset(0), READ_BYTES, Residency::Unknown);
    assert!(!is_cold(2));

    for offset in [0, 2] {
        reader.prefetch(Offset(offset), READ_BYTES, Residency::OnDisk);
        assert_eq!(read_range(&log, offset, offset + 2).len(), 2);
        assert!(is_cold(offset + 2));
    }
    assert!(!is_cold(3), "another consumer reads from the cache");
    reader.prefetch(Offset(4), READ_BYTES, Residency::OnDisk);
    assert!(!is_cold(6), "the next segment may be cached");
    reader.prefetch(Offset(6), 1, Residency::OnDisk);
    assert!(!is_cold(7), "a small read is not part of a backlog");
}
