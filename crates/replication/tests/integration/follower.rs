//! Tests how a follower chooses its fetch position and handles fetch responses.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{
    Assignment, EpochEnd, FetchReply, Follower, FollowerAction, LeaderOffsets, LogState, OffsetChanges,
};

const EPOCH: LeaderEpoch = LeaderEpoch(7);

/// A fully flushed log that starts at offset 4. Epoch 1 ends at offset 10, epoch 3 at 20 and epoch 5 at 30.
const LOG: LogState = LogState { start: Offset(4), end: Offset(30), flushed: Offset(30), last_epoch: LeaderEpoch(5) };
const EMPTY: LogState =
    LogState { start: Offset(0), end: Offset(0), flushed: Offset(0), last_epoch: LeaderEpoch::UNKNOWN };

fn epoch_end(epoch: LeaderEpoch) -> EpochEnd {
    let (epoch, end_offset) = match epoch.0 {
        ..1 => (epoch.0, 4),
        1 | 2 => (1, 10),
        3 | 4 => (3, 20),
        _ => (5, 30),
    };
    EpochEnd { epoch: LeaderEpoch(epoch), end_offset: Offset(end_offset) }
}

/// Returns the action that a follower with `log` takes for `reply`.
fn action_for(log: &LogState, high_watermark: i64, reply: FetchReply) -> FollowerAction {
    let mut follower = Follower::new(EPOCH, log, Offset(high_watermark));
    let request = follower.next_fetch(log).expect("the follower can fetch");
    follower.on_fetch_reply(&request, reply, log, epoch_end)
}

fn diverges(epoch: i32, end_offset: i64) -> FetchReply {
    FetchReply::Diverges(EpochEnd { epoch: LeaderEpoch(epoch), end_offset: Offset(end_offset) })
}

#[test]
fn follower_fetches_only_after_flushing() {
    let follower = Follower::new(EPOCH, &LOG, Offset(30));
    assert_eq!(follower.next_fetch(&LogState { flushed: Offset(29), ..LOG }), None);
    let request = follower.next_fetch(&LOG).expect("the log is fully flushed");
    assert_eq!((request.leader_epoch, request.offset, request.last_fetched_epoch), (EPOCH, Offset(30), LeaderEpoch(5)));
}

/// A follower must not fetch in a leader epoch older than the last one in its log. This can happen when a broker that
/// has just started still has an old metadata image.
#[test]
fn follower_does_not_fetch_from_epoch_older_than_its_log() {
    assert_eq!(Follower::new(LeaderEpoch(4), &LOG, Offset(30)).next_fetch(&LOG), None);
    assert!(Follower::new(LeaderEpoch(5), &LOG, Offset(30)).next_fetch(&LOG).is_some());
}

/// Brokers 1, 2 and 3 are the replicas, and broker 1 is the follower under test.
#[test]
fn discarding_records_requires_another_leader_and_no_isr_membership() {
    let follower = Follower::new(EPOCH, &LOG, Offset(30));
    let can_discard = |isr: &[BrokerId], leader, leader_epoch, since_fetch_ms| {
        let assignment = Assignment {
            leader_epoch,
            partition_epoch: 1,
            replicas: &[1, 2, 3].map(BrokerId),
            replication_factor: 3,
            isr,
        };
        follower.can_discard(BrokerId(1), leader, &assignment, since_fetch_ms, 1_000)
    };
    assert!(can_discard(&[BrokerId(2)], BrokerId(2), EPOCH, None));
    assert!(!can_discard(&[BrokerId(1), BrokerId(2)], BrokerId(2), EPOCH, None), "the replica is in the ISR");
    assert!(
        !can_discard(&[BrokerId(2)], BrokerId::NONE, EPOCH, None),
        "without a leader, no replica is known to have the records"
    );
    assert!(!can_discard(&[BrokerId(1)], BrokerId(1), EPOCH, None), "the replica is the last copy");
    assert!(
        !can_discard(&[BrokerId(2)], BrokerId(2), EPOCH.next(), None),
        "the assignment is for a different leader epoch"
    );
    assert!(
        !can_discard(&[BrokerId(2)], BrokerId(2), EPOCH, Some(2_000)),
        "the leader may be adding the replica to the ISR"
    );
    assert!(can_discard(&[BrokerId(2)], BrokerId(2), EPOCH, Some(2_001)));
}

#[test]
fn follower_appends_batches_at_or_after_its_log_end() {
    let append = FollowerAction::Append { start_at: None };
    assert_eq!(action_for(&LOG, 30, FetchReply::Records { first: None }), append);
    assert_eq!(action_for(&LOG, 30, FetchReply::Records { first: Some(Offset(30)) }), append);
    assert_eq!(action_for(&LOG, 30, FetchReply::Records { first: Some(Offset(33)) }), append, "compaction leaves gaps");
    assert_eq!(
        action_for(&LOG, 30, FetchReply::Records { first: Some(Offset(29)) }),
        FollowerAction::Overlap { first: Offset(29) }
    );
    let reset_log =
        LogState { start: Offset(55), end: Offset(55), flushed: Offset(55), last_epoch: LeaderEpoch::UNKNOWN };
    assert_eq!(
        action_for(&reset_log, 55, FetchReply::Records { first: Some(Offset(50)) }),
        FollowerAction::Append { start_at: Some(Offset(50)) }
    );
}

#[test]
fn high_watermark_tracks_leader_and_never_decreases() {
    let mut follower = Follower::new(EPOCH, &LOG, Offset(12));
    let mut receive = |high_watermark, log_start, log: &LogState| {
        let changes = follower.on_append(LeaderOffsets { log_start, high_watermark }, log);
        (follower.high_watermark(), changes)
    };
    let changes = |high_watermark, log_start| OffsetChanges { high_watermark, log_start };
    assert_eq!(receive(Offset(25), Offset(4), &LOG), (Offset(25), changes(true, None)));
    assert_eq!(
        receive(Offset(20), Offset(4), &LOG),
        (Offset(25), changes(false, None)),
        "a new leader may have a lower high watermark"
    );
    assert_eq!(
        receive(Offset(90), Offset(8), &LOG),
        (Offset(30), changes(true, Some(Offset(8)))),
        "the high watermark is capped at the local log end offset"
    );
    assert_eq!(receive(Offset(90), Offset(40), &LOG), (Offset(30), changes(false, Some(Offset(30)))));
}

#[test]
fn follower_truncates_only_diverging_records() {
    let truncate = |to| FollowerAction::Truncate { to, lost: None };
    // The follower's last epoch (5) ends earlier in the leader's log, so the follower truncates to that offset.
    assert_eq!(action_for(&LOG, 10, diverges(5, 25)), truncate(Offset(25)));
    // The leader has no records of the follower's last epoch (5), so the follower truncates to where epoch 3 ends in
    // either log, whichever is lower.
    assert_eq!(action_for(&LOG, 10, diverges(3, 28)), truncate(Offset(20)));
    assert_eq!(action_for(&LOG, 10, diverges(3, 15)), truncate(Offset(15)));
    // The leader reports epoch 4, of which the follower has no records. The follower truncates to the end of its epoch
    // 3, which the next fetch then checks.
    assert_eq!(action_for(&LOG, 10, diverges(4, 28)), truncate(Offset(20)));
    // This replica was the leader in epoch 6 but wrote no records, so the truncation removes only that epoch and no
    // records.
    assert_eq!(action_for(&LogState { last_epoch: LeaderEpoch(6), ..LOG }, 10, diverges(5, 30)), truncate(Offset(30)));
}

#[test]
fn truncating_committed_records_reports_data_loss() {
    assert_eq!(
        action_for(&LOG, 27, diverges(5, 25)),
        FollowerAction::Truncate { to: Offset(25), lost: Some(Offset(25)..Offset(27)) }
    );
    // The whole log is lost if it diverges before its log start offset.
    assert_eq!(
        action_for(&LOG, 30, diverges(0, 2)),
        FollowerAction::Reset { at: Offset(2), lost: Some(Offset(4)..Offset(30)) }
    );
    let mut follower = Follower::new(EPOCH, &LOG, Offset(27));
    follower.on_truncate(&LogState { end: Offset(24), flushed: Offset(24), ..LOG });
    assert_eq!(follower.high_watermark(), 24, "truncation removed the whole batch");
}

#[test]
fn out_of_range_follower_aligns_with_leader_log() {
    assert_eq!(action_for(&LOG, 30, FetchReply::Failed(ErrorCode::OffsetOutOfRange)), FollowerAction::ListOffsets);
    assert_eq!(action_for(&LOG, 30, diverges(-1, -1)), FollowerAction::ListOffsets);
    let action_for_range = |leader_start, leader_end| {
        let mut follower = Follower::new(EPOCH, &LOG, Offset(25));
        let request = follower.next_fetch(&LOG).expect("the log is fully flushed");
        follower.on_out_of_range(&request, leader_start, leader_end, &LOG)
    };
    assert_eq!(
        action_for_range(Offset(40), Offset(50)),
        FollowerAction::Reset { at: Offset(40), lost: None },
        "the leader deleted the records in between"
    );
    assert_eq!(action_for_range(Offset(0), Offset(28)), FollowerAction::Truncate { to: Offset(28), lost: None });
    assert_eq!(
        action_for_range(Offset(0), Offset(20)),
        FollowerAction::Truncate { to: Offset(20), lost: Some(Offset(20)..Offset(25)) }
    );
    assert_eq!(
        action_for_range(Offset(0), Offset(3)),
        FollowerAction::Reset { at: Offset(3), lost: Some(Offset(4)..Offset(25)) }
    );
    assert_eq!(action_for_range(Offset(0), Offset(30)), FollowerAction::BackOff, "the fetch offset is back in range");
}

#[test]
fn fenced_follower_waits_and_other_errors_back_off() {
    let mut follower = Follower::new(EPOCH, &EMPTY, Offset(0));
    let request = follower.next_fetch(&EMPTY).expect("a follower with an empty log can fetch");
    for code in [ErrorCode::UnknownLeaderEpoch, ErrorCode::NotLeaderOrFollower, ErrorCode::NetworkException] {
        assert_eq!(
            follower.on_fetch_reply(&request, FetchReply::Failed(code), &EMPTY, epoch_end),
            FollowerAction::BackOff
        );
    }
    let fenced = FetchReply::Failed(ErrorCode::FencedLeaderEpoch);
    assert_eq!(follower.on_fetch_reply(&request, fenced, &EMPTY, epoch_end), FollowerAction::AwaitNewEpoch);
    assert_eq!(follower.next_fetch(&EMPTY), None);
}

#[test]
fn response_to_outdated_request_is_ignored() {
    let mut follower = Follower::new(EPOCH, &LOG, Offset(10));
    let request = follower.next_fetch(&LOG).expect("the log is fully flushed");
    let later = LogState { end: Offset(31), flushed: Offset(31), last_epoch: LeaderEpoch(7), ..LOG };
    assert_eq!(follower.on_fetch_reply(&request, diverges(3, 15), &later, epoch_end), FollowerAction::Ignore);
    assert_eq!(follower.on_out_of_range(&request, Offset(0), Offset(3), &later), FollowerAction::Ignore);
    let mut next = Follower::new(EPOCH.next(), &LOG, Offset(10));
    assert_eq!(
        next.on_fetch_reply(&request, diverges(3, 15), &LOG, epoch_end),
        FollowerAction::Ignore,
        "the request was for an earlier leader epoch"
    );
}

/// A fetch response must be accepted even if the follower's log start offset has advanced since the request, because it
/// may be the only response that carries the new high watermark.
#[test]
fn response_is_accepted_after_log_start_offset_advances() {
    let mut follower = Follower::new(EPOCH, &LOG, Offset(29));
    let request = follower.next_fetch(&LOG).expect("the log is fully flushed");
    let later = LogState { start: Offset(12), ..LOG };
    assert_eq!(
        follower.on_fetch_reply(&request, FetchReply::Records { first: None }, &later, epoch_end),
        FollowerAction::Append { start_at: None }
    );
}

/// The follower may apply a DeleteRecords request before the leader does.
#[test]
fn deleted_records_are_not_reported_as_lost() {
    assert_eq!(action_for(&LOG, 4, diverges(1, 2)), FollowerAction::Reset { at: Offset(2), lost: None });
    assert_eq!(
        action_for(&LOG, 5, diverges(1, 2)),
        FollowerAction::Reset { at: Offset(2), lost: Some(Offset(4)..Offset(5)) }
    );
}

#[test]
fn log_below_the_removal_bound_is_usable_only_if_copied_at_the_same_clean_offset() {
    let mut follower = Follower::new(EPOCH, &LOG, Offset(30));
    assert!(!follower.check_outdated(None, &LOG));
    assert!(follower.check_outdated(Some(Offset(50)), &LOG), "the log is from an earlier leader epoch or process");
    assert!(!follower.check_outdated(Some(Offset(50)), &EMPTY));
    assert!(!follower.check_outdated(Some(Offset(50)), &LOG));
    assert!(follower.check_outdated(Some(Offset(60)), &LOG), "the leader compacted while the follower was copying");
}
