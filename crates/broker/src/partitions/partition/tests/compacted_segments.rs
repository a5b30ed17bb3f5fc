//! Tests that compaction flushes the sizes of its segments, so that recovery notices if one is truncated.

use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId};
use chronik_storage::compaction::CompactionOptions;

use super::*;

/// The size of a batch from [`append_key`].
const BATCH_BYTES: usize = 70;

fn append_key(fixture: &Fixture, key: u8) {
    let mut builder = BatchBuilder::new();
    builder.push(0, Some(&[key]), Some(b"v"), &[]);
    let bytes = builder.build().expect("the batch builds");
    assert_eq!(bytes.len(), BATCH_BYTES);
    let header = BatchHeader::parse(&bytes).expect("the batch header parses");
    let batch = ValidatedBatch { header, body: bytes.slice(HEADER_LEN..), log_append_time_ms: -1 };
    fixture
        .partition
        .append(AppendOrigin::Client(&batch, ProducerChecks::default()), Acks::All, 0)
        .expect("the append succeeds");
}

/// Returns a flushed log with segments at the offsets 0, 3 and 6. Compaction removes only offset 0 from it.
fn dirty_log() -> Fixture {
    let fixture = Fixture::new("sync");
    let config = TopicConfig::resolve(&Settings::defaults(), [("cleanup.policy", "compact")].into_iter());
    fixture.partition.set_config(Arc::new(config), LogOptions { segment_bytes: 250, ..LogOptions::default() });
    for key in *b"abcadef" {
        append_key(&fixture, key);
        fixture.syncs.run_one();
    }
    fixture.partition.flush();
    fixture
}

/// Compacts the log, cuts the power and truncates the last batch of the first segment. Returns the offset ranges that
/// recovery reports as corrupt.
fn ranges_after_compaction(fixture: &Fixture, should_continue: &dyn Fn(u64) -> bool) -> Vec<(Offset, Offset)> {
    let options = CompactionOptions {
        min_cleanable_dirty_ratio: 0.0,
        min_compaction_lag_ms: 0,
        max_compaction_lag_ms: i64::MAX,
        delete_retention_ms: 0,
        removal_offset: Offset(0),
        checks_tombstones: false,
        dedupe_buffer_bytes: 1 << 16,
        min_free_bytes: 0,
        hash_key: [0; 16],
    };
    fixture.partition.compact(LeaderEpoch(0), Some(RemovalBound::default()), options, 0, should_continue);

    let (disk, path) = (fixture.disk.image(CrashMode::KeepNone, 1), Path::new(DIR).join("t-0"));
    let truncate = |bytes: &mut Vec<u8>| {
        assert_eq!(bytes.len(), 2 * BATCH_BYTES, "the first segment should be compacted");
        bytes.truncate(BATCH_BYTES);
    };
    disk.corrupt(&path.join("00000000000000000000.log"), truncate).expect("the file exists");
    let files = FileCache::new(Arc::new(disk), BlockPool::default());
    let replica = Some(ReplicaOptions { log_start_offset: Offset(0), is_compacted: true });
    let (topic_id, options) = (fixture.partition.key.topic_id, LogOptions { replica, ..LogOptions::default() });
    let checkpointed = CheckpointedOffsets { log_start_offset: Offset(0), recovery_point: Offset(7) };
    let (_, recovery) =
        Log::open_in(&files, path, topic_id, options, checkpointed, LastShutdown::Unclean, 0).expect("the log opens");
    recovery.corrupt_ranges.iter().map(|range| (range.from_offset, range.to_offset)).collect()
}

#[test]
fn truncated_segment_is_noticed_after_compaction() {
    assert_eq!(ranges_after_compaction(&dirty_log(), &|_| true), [(Offset(2), Offset(3))]);
}

#[test]
fn truncated_segment_is_noticed_if_an_fsync_was_queued_before_compaction() {
    let fixture = dirty_log();
    append_key(&fixture, b'g');
    assert!(!fixture.syncs.is_idle());
    assert_eq!(ranges_after_compaction(&fixture, &|_| true), [(Offset(2), Offset(3))]);
}

#[test]
fn truncated_segment_is_noticed_if_compaction_ended_early() {
    let fixture = dirty_log();
    let size_before = fixture.partition.with_log(|log| log.size_bytes());
    assert_eq!(
        ranges_after_compaction(&fixture, &|_| fixture.partition.with_log(|log| log.size_bytes()) == size_before),
        [(Offset(2), Offset(3))]
    );
    assert_eq!(
        fixture.partition.log_dir.checkpoints().first_dirty_offset("t", PartitionId(0)),
        0,
        "the compaction should not complete"
    );
}

#[test]
fn compaction_reports_the_bytes_that_it_reads_and_writes() {
    let total_bytes = std::cell::Cell::new(0);
    ranges_after_compaction(&dirty_log(), &|bytes| {
        total_bytes.update(|total| total + bytes);
        true
    });
    // Six batches are read for the offset map and again for the new segments, which keep five.
    assert_eq!(total_bytes.get(), (6 + 6 + 5) * BATCH_BYTES as u64);
}
