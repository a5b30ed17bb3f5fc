//! Tests of the compaction of transactions.

use chronik_storage::AbortedError;

use super::*;

/// KAFKA-13194.
#[test]
fn compaction_stops_at_the_last_stable_offset() {
    let (_disk, mut log) = new_log();
    let old = put(&mut log, -1, "a");
    fill(&mut log);
    let first = put(&mut log, 1, "a");
    fill(&mut log);
    assert!((old + 1..=first).contains(&compact(&mut log, Offset(0), NOW)));
    let marker = end(&mut log, 1, Abort);
    let compacted = compact_with(&mut log, Offset(0), marker, compaction_options(), NOW).expect("compact the log");
    assert!(compacted.first_dirty_offset <= first, "the marker is not below the high watermark");
    compact(&mut log, Offset(0), NOW);
    assert_eq!(visible(&log)[0], old, "an aborted record must not replace a value");
    assert!(
        read_to_last(&log).iter().map(|batch| header_of(batch)).all(|h| h.base_offset != first || h.records_count == 0)
    );
}

/// KAFKA-14055.
#[test]
fn marker_and_record_with_the_same_key_do_not_replace_each_other() {
    let (_disk, mut log) = new_log();
    let record = put_record(&mut log, 1, &[0, 0, 0, 1], Some(b"v"));
    let markers_before = vec![end(&mut log, 1, Commit), end(&mut log, 3, Abort)];
    put_record(&mut log, -1, &[0, 0, 0, 0], Some(b"v"));
    fill(&mut log);
    compact(&mut log, Offset(0), NOW);
    assert_eq!((visible(&log)[0], markers(&log)), (record, markers_before));
}

/// KAFKA-13727.
#[test]
fn full_offset_map_leaves_later_aborted_records_hidden() {
    let disk = disk();
    let mut log = open_clean(&disk);
    (0..10).for_each(|key| _ = put(&mut log, -1, &key.to_string()));
    put(&mut log, 1, "a");
    end(&mut log, 1, Abort);
    log.roll(NOW).expect("roll the log");
    put(&mut log, -1, "0");
    log.roll(NOW).expect("roll the log");
    let (before, end) = (visible(&log), log.log_end_offset());
    let options = CompactionOptions { dedupe_buffer_bytes: 0, ..compaction_options() };
    let compacted = compact_with(&mut log, Offset(0), end, options, NOW).expect("compact the log");
    assert!(compacted.first_dirty_offset < 10 && compacted.bytes_after > 0);
    log.close().expect("close the log");
    assert_eq!((visible(&log), visible(&open_clean(&disk))), (before.clone(), before));
}

/// Writes an aborted transaction, a replaced one, a live one and an empty one. Returns the offsets of the markers.
fn write_changelog(log: &mut Log) -> [Offset; 4] {
    let mut transaction = |key, marker_type| {
        put(log, 2, key);
        end(log, 2, marker_type)
    };
    let markers = [transaction("b", Abort), transaction("a", Commit), transaction("a", Commit), end(log, 2, Commit)];
    fill(log);
    markers
}

#[test]
fn marker_is_removed_after_its_records_its_horizon_and_the_removal_bound() {
    let (disk, mut log) = new_log();
    let all = write_changelog(&mut log);
    let (dirty, end) = (compact(&mut log, Offset(0), NOW), log.log_end_offset());
    let early = compact_with(&mut log, dirty, end, compaction_options(), LATER - 1).expect("compact the log");
    assert_eq!((markers(&log), early.next_expiry_ms), (all.to_vec(), LATER));
    let version = log.reader().aborted_version();
    compact_with(&mut log, dirty, end, CompactionOptions { removal_offset: all[1], ..compaction_options() }, LATER);
    assert_eq!(markers(&log), all, "a producer keeps its last marker below the bound");
    compact_with(&mut log, dirty, end, CompactionOptions { removal_offset: all[2], ..compaction_options() }, LATER);
    assert_eq!((markers(&log), aborted(&log)), (all[1..].to_vec(), vec![]));
    assert_eq!(log.reader().aborted_transactions(version, Offset(0)..end), Err(AbortedError::Changed));
    compact(&mut log, dirty, LATER);
    assert_eq!(markers(&log), all[2..]);

    let (_follower_disk, mut follower) = new_log();
    replicate(&log, &mut follower, end);
    assert_eq!(visible(&follower), visible(&log));
    assert!(
        !follower.producers().is_marker_due(2, 3) && follower.producers().get(2).is_some_and(|state| state.epoch == 4)
    );

    log.set_options(LogOptions { producer_id_expiration_ms: 1, ..small_segments() });
    log.trim_memory(LATER).expect("expire the producer");
    compact(&mut log, dirty, LATER);
    log.close().expect("close the log");
    assert_eq!((markers(&log), transaction_index_count(&disk)), (vec![all[2]], 0));
}

fn transaction_index_count(disk: &SimDisk) -> usize {
    names(disk).iter().filter(|name| name.ends_with(".txnindex")).count()
}

/// The follower sees the same clean offset throughout, so it does not start again.
#[test]
fn follower_that_copies_a_record_but_not_its_removed_marker_has_no_open_transaction() {
    let (_disk, mut leader) = new_log();
    let (record, marker) = (put(&mut leader, 1, "a"), end(&mut leader, 1, Commit));
    put(&mut leader, 1, "b");
    end(&mut leader, 1, Abort);
    fill(&mut leader);
    let clean_offset = compact(&mut leader, Offset(0), NOW);
    let (_follower_disk, mut follower) = new_log();
    replicate(&leader, &mut follower, marker);
    put(&mut leader, -1, "a");
    fill(&mut leader);
    let options = CompactionOptions { removal_offset: clean_offset, ..compaction_options() };
    let end = leader.log_end_offset();
    (0..2).for_each(|_| _ = compact_with(&mut leader, clean_offset, end, options.clone(), LATER));
    assert!(!markers(&leader).contains(&marker));
    replicate(&leader, &mut follower, end);
    assert_eq!((follower.last_stable_offset(end), visible(&follower)[0]), (end, record));
}

#[test]
fn power_loss_during_compaction_changes_no_outcome() {
    let (disk, mut log) = new_log();
    let all = write_changelog(&mut log);
    put(&mut log, 1, "c");
    end(&mut log, 1, Abort);
    sync(&mut log);
    let committed = visible(&log);
    disk.record();
    let dirty = compact(&mut log, Offset(0), NOW);
    compact(&mut log, dirty, LATER);
    sync(&mut log);
    assert_eq!(markers(&log)[0], all[2]);
    let (latest, history) = (visible(&log), disk.history());
    let mut replay = history.replay();
    loop {
        for (mode, image) in replay.images(replay.boundary() as u64, 4) {
            let log = reopen(&image, LastShutdown::Unclean);
            let (found, case) = (visible(&log), (replay.boundary(), mode));
            assert!(found.iter().all(|offset| committed.contains(offset)), "{case:?}: {found:?}");
            assert!(latest.iter().all(|offset| found.contains(offset)), "{case:?}: {found:?}");
            assert!(aborted(&log).iter().all(|entry| markers(&log).contains(&entry.last_offset)), "{case:?}");
        }
        if replay.step().is_none() {
            return;
        }
    }
}
