//! Tests of what stays published when a repair or a rebuild fails the log.

use super::*;
use crate::partitions::partition::durable_log::Truncation;

fn fail_calls(disk: &SimDisk, call: DiskCall, path: &str) {
    let path_contains = path.to_owned();
    disk.inject_fault(FaultRule { call, path_contains, after: 0, times: u64::MAX, failure: Failure::Eio });
}

/// Returns a follower with the offsets 0 to 2, which must replicate its log again from offset 1.
fn follower_to_rebuild() -> Fixture {
    let fixture = Fixture::damaged(Offset(1), delete_file);
    let partition = &fixture.partition;
    partition.mark_unrepairable(partition.reader.corrupt_ranges()[0], RepairVerdict::Rebuild);
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    fixture
}

#[test]
fn log_that_fails_during_a_rebuild_truncation_stays_incomplete() {
    let Fixture { partition, disk, .. } = follower_to_rebuild();
    fail_calls(&disk, DiskCall::Entry, "00000000000000000002.log");
    partition.maybe_rebuild((Offset(1), Offset::MAX), BrokerId(1), &led_by(2, 1), 1_000);

    assert!(partition.log_dir.has_failed());
    assert_eq!(partition.offsets().log_end, Offset(3));
    assert!(partition.published.health().has(Condition::Incomplete));
}

/// The last step of a truncation, which rebuilds the transaction state, can fail after the corrupt ranges are gone.
#[test]
fn log_that_fails_after_a_rebuild_dropped_its_corrupt_ranges_stays_incomplete() {
    let partition = follower_to_rebuild().partition;
    partition.finish_syncs(&mut partition.state.lock());
    partition.change(|state| {
        state.log.prepare_truncation(Offset(1)).expect("the checkpoints are lowered");
        state.log.truncate(Truncation::To(Offset(1)), None).expect("the log is truncated");
        state.log.fail("the last step of the truncation failed");
    });

    assert!(!partition.has_corruption());
    assert_eq!(partition.offsets().log_end, Offset(3));
    assert!(partition.published.health().has(Condition::Incomplete));
}

#[test]
fn repair_that_fails_the_log_keeps_the_last_stable_offset() {
    let Fixture { partition, disk, .. } = Fixture::damaged(Offset(1), delete_file);
    // A repair with a transactional batch withdraws the last stable offset before it writes.
    let mut builder =
        BatchBuilder::new().base_offset(Offset(1)).leader_epoch(LeaderEpoch(0)).producer(6, 0, 0).transactional();
    builder.push(0, None, Some(b"v"), &[]);
    let batch = builder.build().expect("the batch builds");
    let range = partition.ranges_to_repair()[0];
    fail_calls(&disk, DiskCall::SyncData, &range.file_name());

    assert_eq!(partition.repair(&range, &batch, 0), None);
    assert!(partition.log_dir.has_failed());
    assert_eq!(partition.offsets().last_stable, Offset(3));
}
