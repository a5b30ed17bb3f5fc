//! Tests of a follower that adopts its leader's log start offset, as it does at feature level 1.

use super::*;

/// The replica must not believe after a crash that it has lost the segments below the leader's log start offset.
#[test]
fn deletion_above_the_committed_log_start_is_checkpointed() {
    for (result, log_start) in
        [(FetchReply::Records { first: None }, 2), (FetchReply::Failed(ErrorCode::OffsetOutOfRange), 5)]
    {
        let Fixture { partition, disk, .. } = Fixture::with_three_segments();
        partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
        let position = partition.next_fetch().expect("the follower can fetch");
        let response = LeaderResponse {
            result,
            records: &[],
            offsets: LeaderOffsets { log_start: Offset(log_start), high_watermark: Offset(9) },
            is_complete: true,
            trusts_log_start: true,
            clean_offset: None,
        };
        partition.apply_leader_response(&position, &response, 0);
        partition.apply_retention(0);
        assert!(!disk.exists(Path::new("/data/t-0/00000000000000000000.log")).expect("the disk works"), "{result:?}");
        let on_disk = Checkpoints::open(partition.dir.clone()).expect("the checkpoints load");
        assert_eq!(on_disk.get("t", PartitionId(0)).log_start_offset, log_start, "{result:?}");
    }
}
