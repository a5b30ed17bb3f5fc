//! Tests the leader's high watermark, acknowledgments and ISR changes against scripted follower fetches.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{
    Acks, AlterPartition, Assignment, EpochEnd, FetchPosition, Leader, LogState, NotEnoughReplicas, Registration,
    ReplicaFetch, ReplicaFetchError, ReplicaFetchResult,
};

const EPOCH: LeaderEpoch = LeaderEpoch(5);
const PREVIOUS_EPOCH: LeaderEpoch = LeaderEpoch(4);
const MAX_LAG_MS: i64 = 30_000;

fn assignment<'a>(partition_epoch: i32, replicas: &'a [BrokerId], isr: &'a [BrokerId]) -> Assignment<'a> {
    Assignment { leader_epoch: EPOCH, partition_epoch, replicas, replication_factor: replicas.len(), isr }
}

/// Returns broker 1 as the leader of replicas `1..=replicas`, with a fully flushed log.
fn new_leader(replicas: i32, isr: &[i32], log_end: i64, high_watermark: i64, min_insync: usize) -> Leader {
    let (replicas, isr): (Vec<_>, _) = ((1..=replicas).map(BrokerId).collect(), BrokerId::from_integers(isr));
    let assignment = assignment(0, &replicas, &isr);
    let log = LogState { start: Offset(0), end: Offset(log_end), flushed: Offset(log_end), last_epoch: PREVIOUS_EPOCH };
    Leader::new(BrokerId(1), &assignment, &log, Offset(high_watermark), MinIsr(Some(min_insync)), 0)
}

fn apply(leader: &mut Leader, partition_epoch: i32, replicas: &[i32], isr: &[i32], now_ms: i64) -> bool {
    let [replicas, isr] = [replicas, isr].map(BrokerId::from_integers);
    leader.apply(&assignment(partition_epoch, &replicas, &isr), now_ms)
}

fn write(leader: &mut Leader, end: impl Into<Offset>) {
    let end = end.into();
    leader.on_append(end);
    leader.on_flush(end);
}

/// Simulates a fetch from an active follower whose log matches the leader's and whose broker epoch equals its ID.
fn fetch(
    leader: &mut Leader,
    replica: i32,
    offset: impl Into<Offset>,
    now_ms: i64,
) -> Result<ReplicaFetchResult, ReplicaFetchError> {
    let (broker_epoch, replica, offset) = (i64::from(replica), BrokerId(replica), offset.into());
    let position = FetchPosition { leader_epoch: EPOCH, offset, last_fetched_epoch: EPOCH, log_start: Offset(0) };
    let end = EpochEnd { epoch: EPOCH, end_offset: Offset::MAX };
    let registered = Registration { broker_epoch, is_active: true };
    leader.on_fetch(&ReplicaFetch { replica, broker_epoch, position }, registered, Offset(0), |_| end, now_ms)
}

fn isr(request: &AlterPartition) -> Vec<(i32, i64)> {
    request.isr.iter().map(|member| (member.broker.0, member.broker_epoch)).collect()
}

const ADVANCED: Result<ReplicaFetchResult, ReplicaFetchError> = Ok(ReplicaFetchResult::Accepted { advanced: true });
const UNCHANGED: Result<ReplicaFetchResult, ReplicaFetchError> = Ok(ReplicaFetchResult::Accepted { advanced: false });

#[test]
fn single_replica_high_watermark_is_the_flushed_offset() {
    let mut leader = new_leader(1, &[1], 0, 0, 2);
    assert_eq!(leader.check_in_sync(Acks::All), Ok(()), "min.insync.replicas is capped at the replication factor");
    leader.on_append(Offset(10));
    assert_eq!(leader.high_watermark(), 0);
    assert!(!leader.can_acknowledge(Acks::Leader, Offset(10)) && leader.can_acknowledge(Acks::None, Offset(10)));
    assert!(leader.on_flush(Offset(7)));
    assert_eq!(leader.high_watermark(), 7);
    assert!(leader.can_acknowledge(Acks::All, Offset(7)) && !leader.can_acknowledge(Acks::All, Offset(8)));
    assert!(!leader.on_flush(Offset(5)), "an outdated flush notification has no effect");
    assert_eq!(leader.high_watermark(), 7);
}

#[test]
fn high_watermark_resumes_from_checkpoint() {
    let mut leader = new_leader(2, &[1, 2], 20, 12, 1);
    assert_eq!(
        leader.high_watermark(),
        12,
        "the checkpoint is used, because broker 2 may not have reached the log end offset"
    );
    assert_eq!(fetch(&mut leader, 2, 9, 0), UNCHANGED);
    assert_eq!(fetch(&mut leader, 2, 20, 0), ADVANCED);
    assert_eq!(leader.high_watermark(), 20);

    let log = LogState { start: Offset(5), end: Offset(10), flushed: Offset(10), last_epoch: LeaderEpoch(0) };
    let assignment = assignment(0, &[BrokerId(1), BrokerId(2)], &[BrokerId(1), BrokerId(2)]);
    let initial_high_watermark =
        |checkpoint| Leader::new(BrokerId(1), &assignment, &log, checkpoint, MinIsr(Some(1)), 0).high_watermark();
    assert_eq!(
        (initial_high_watermark(Offset(2)), initial_high_watermark(Offset(30))),
        (Offset(5), Offset(10)),
        "a checkpoint outside the log is clamped to the log's range"
    );
}

#[test]
fn high_watermark_is_raised_to_the_log_start_offset() {
    let mut leader = new_leader(2, &[1, 2], 20, 8, 1);
    let after = [5, 12, 30].map(|log_start| (leader.on_log_start(Offset(log_start)), leader.high_watermark()));
    assert_eq!(after, [(false, Offset(8)), (true, Offset(12)), (true, Offset(20))]);
}

#[test]
fn slowest_isr_member_limits_high_watermark() {
    let mut leader = new_leader(3, &[1, 2, 3], 5, 5, 1);
    write(&mut leader, 20);
    assert_eq!(fetch(&mut leader, 2, 20, 10), UNCHANGED, "broker 3 has not fetched");
    assert_eq!(fetch(&mut leader, 3, 12, 10), ADVANCED);
    assert_eq!(leader.high_watermark(), 12);
    assert!(leader.can_acknowledge(Acks::Leader, Offset(20)) && !leader.can_acknowledge(Acks::All, Offset(20)));
}

/// Under continuous writes, a follower's fetch offset is always just behind the log end offset. That follower must
/// still stay in the ISR.
#[test]
fn follower_just_behind_continuous_writes_stays_in_sync() {
    let mut leader = new_leader(2, &[1, 2], 0, 0, 1);
    let mut fetch_offset = Offset(0);
    for now_ms in (0..10 * MAX_LAG_MS).step_by(10) {
        let end = leader.log_end_offset();
        write(&mut leader, end + 1);
        fetch(&mut leader, 2, fetch_offset, now_ms).expect("the fetch is valid");
        fetch_offset = end + 1;
        write(&mut leader, end + 2);
        assert_eq!(leader.maybe_alter_isr(now_ms, MAX_LAG_MS), None, "after {now_ms} ms");
    }
}

#[test]
fn lagging_follower_leaves_isr_once_change_is_committed() {
    let mut leader = new_leader(3, &[1, 2, 3], 0, 0, 1);
    write(&mut leader, 10);
    fetch(&mut leader, 2, 10, 0).expect("the fetch is valid");
    fetch(&mut leader, 3, 4, 0).expect("the fetch is valid");
    assert_eq!(leader.maybe_alter_isr(MAX_LAG_MS, MAX_LAG_MS), None, "the lag has not exceeded the limit yet");
    let request = leader.maybe_alter_isr(MAX_LAG_MS + 1, MAX_LAG_MS).expect("broker 3 lags");
    assert_eq!(isr(&request), [(1, -1), (2, 2)]);
    assert_eq!(leader.maybe_alter_isr(MAX_LAG_MS + 1, MAX_LAG_MS), None, "one change at a time");
    leader.on_alter_isr_response(&request, ErrorCode::None);
    assert_eq!(leader.high_watermark(), 4, "the ISR changes only when the metadata image does");
    assert!(apply(&mut leader, 1, &[1, 2, 3], &[1, 2], MAX_LAG_MS + 5));
    assert_eq!((leader.high_watermark(), leader.in_sync()), (Offset(10), vec![BrokerId(1), BrokerId(2)]));
}

#[test]
fn lag_starts_with_the_first_append_after_an_idle_period() {
    let mut leader = new_leader(3, &[1, 2, 3], 10, 10, 2);
    for follower in [2, 3] {
        fetch(&mut leader, follower, 10, 0).expect("the fetch is valid");
    }
    let written_ms = 10 * MAX_LAG_MS;
    write(&mut leader, 11);
    fetch(&mut leader, 2, 11, written_ms).expect("the fetch is valid");
    assert_eq!(leader.maybe_alter_isr(written_ms, MAX_LAG_MS), None);
    write(&mut leader, 12);
    assert_eq!(leader.maybe_alter_isr(written_ms + MAX_LAG_MS, MAX_LAG_MS), None);
    let request = leader.maybe_alter_isr(written_ms + MAX_LAG_MS + 1, MAX_LAG_MS).expect("broker 3 lags");
    assert_eq!(isr(&request), [(1, -1), (2, 2)]);
}

/// The high watermark must wait for a proposed ISR member. The controller may already have committed the ISR change, so
/// that member could be the next leader.
#[test]
fn proposed_isr_member_limits_high_watermark() {
    for error_code in
        [None, Some(ErrorCode::None), Some(ErrorCode::RequestTimedOut), Some(ErrorCode::InvalidUpdateVersion)]
    {
        let mut leader = new_leader(2, &[1], 10, 10, 1);
        fetch(&mut leader, 2, 10, 0).expect("the fetch is valid");
        let request = leader.maybe_alter_isr(0, MAX_LAG_MS).expect("broker 2 is caught up");
        assert_eq!(isr(&request), [(1, -1), (2, 2)]);
        if let Some(error_code) = error_code {
            assert!(!leader.on_alter_isr_response(&request, error_code));
        }
        // The high watermark must keep waiting for broker 2, because the controller may have added it to the ISR before
        // it stopped fetching or was fenced.
        leader.expire_idle_followers(2 * MAX_LAG_MS, MAX_LAG_MS);
        leader.on_broker_inactive(BrokerId(2));
        write(&mut leader, 20);
        assert_eq!(leader.high_watermark(), 10, "after {error_code:?}");
        assert!(
            apply(&mut leader, 1, &[1, 2], &[1], 2 * MAX_LAG_MS),
            "the high watermark advances once an image shows the ISR without broker 2"
        );
        assert_eq!(leader.high_watermark(), 20);
    }
}

#[test]
fn rejected_isr_member_no_longer_limits_high_watermark() {
    let mut leader = new_leader(2, &[1], 10, 10, 1);
    fetch(&mut leader, 2, 10, 0).expect("the fetch is valid");
    let request = leader.maybe_alter_isr(0, MAX_LAG_MS).expect("broker 2 is caught up");
    write(&mut leader, 20);
    assert!(leader.on_alter_isr_response(&request, ErrorCode::IneligibleReplica));
    assert_eq!(leader.high_watermark(), 20);
    assert_eq!(leader.maybe_alter_isr(0, MAX_LAG_MS), None, "broker 2 is not proposed again until it fetches");
    fetch(&mut leader, 2, 20, 5).expect("the fetch is valid");
    assert!(leader.maybe_alter_isr(5, MAX_LAG_MS).is_some());
}

#[test]
fn follower_that_is_always_rejected_is_proposed_once_per_second() {
    let mut leader = new_leader(2, &[1], 10, 10, 1);
    let is_proposed = |now_ms: &i64| {
        fetch(&mut leader, 2, 10, *now_ms).expect("the fetch is valid");
        let request = leader.maybe_alter_isr(*now_ms, MAX_LAG_MS);
        request.map(|request| leader.on_alter_isr_response(&request, ErrorCode::IneligibleReplica)).is_some()
    };
    assert_eq!((0..3_000).filter(is_proposed).collect::<Vec<_>>(), [0, 1, 1_001, 2_001]);
}

#[test]
fn timed_out_alter_partition_is_retried_unchanged() {
    let mut leader = new_leader(3, &[1], 10, 10, 1);
    fetch(&mut leader, 2, 10, 0).expect("the fetch is valid");
    let request = leader.maybe_alter_isr(0, MAX_LAG_MS).expect("broker 2 is caught up");
    leader.on_alter_isr_response(&request, ErrorCode::RequestTimedOut);
    fetch(&mut leader, 3, 10, 0).expect("the fetch is valid");
    assert_eq!(leader.maybe_alter_isr(0, MAX_LAG_MS).as_ref(), Some(&request), "broker 3 has to wait");
    leader.on_alter_isr_response(&request, ErrorCode::InvalidUpdateVersion);
    assert_eq!(leader.maybe_alter_isr(0, MAX_LAG_MS), None, "the leader waits for the resulting metadata image");
    apply(&mut leader, 1, &[1, 2, 3], &[1, 2], 0);
    assert!(
        !leader.on_alter_isr_response(&request, ErrorCode::IneligibleReplica),
        "a response to a request that the image has resolved is ignored"
    );
    assert_eq!(isr(&leader.maybe_alter_isr(0, MAX_LAG_MS).expect("broker 3 can join")), [(1, -1), (2, 2), (3, 3)]);
}

/// The high watermark must wait for a follower that is outside the ISR but is keeping up. A follower joins the ISR only
/// after it reaches the high watermark, which constant writes would otherwise always keep ahead of it.
#[test]
fn high_watermark_waits_for_follower_about_to_join_isr() {
    let mut leader = new_leader(2, &[1], 0, 0, 1);
    write(&mut leader, 10);
    fetch(&mut leader, 2, 0, 0).expect("the fetch is valid");
    write(&mut leader, 20);
    assert_eq!(leader.high_watermark(), 20, "a follower that is far behind does not limit the high watermark");
    fetch(&mut leader, 2, 10, 5).expect("the fetch is valid");
    write(&mut leader, 30);
    assert_eq!((leader.high_watermark(), leader.maybe_alter_isr(5, MAX_LAG_MS)), (Offset(20), None));
    fetch(&mut leader, 2, 20, 10).expect("the fetch is valid");
    assert!(leader.maybe_alter_isr(10, MAX_LAG_MS).is_some());
}

#[test]
fn idle_or_fenced_follower_stops_limiting_high_watermark() {
    let mut leader = new_leader(2, &[1], 0, 0, 1);
    write(&mut leader, 10);
    fetch(&mut leader, 2, 0, 0).expect("the fetch is valid");
    let catches_up = |leader: &mut Leader, now_ms| {
        let end = leader.log_end_offset();
        write(leader, end + 1);
        fetch(leader, 2, end, now_ms).expect("the fetch is valid");
        write(leader, end + 2);
        assert!(leader.high_watermark() < end + 2, "the high watermark waits for broker 2");
    };
    catches_up(&mut leader, 0);
    assert!(!leader.expire_idle_followers(2_000, MAX_LAG_MS) && leader.expire_idle_followers(2_001, MAX_LAG_MS));
    catches_up(&mut leader, MAX_LAG_MS + 1);
    assert!(leader.on_broker_inactive(BrokerId(2)), "the high watermark advances once broker 2 is fenced");
}

/// The controller keeps a broker with a full or slow disk out of the ISR, but the broker continues to fetch.
#[test]
fn follower_that_failed_to_join_does_not_delay_writes_again_at_once() {
    for is_rejected in [true, false] {
        let mut leader = new_leader(2, &[1], 10, 10, 1);
        fetch(&mut leader, 2, 10, 0).expect("the fetch is valid");
        if is_rejected {
            let request = leader.maybe_alter_isr(0, MAX_LAG_MS).expect("broker 2 is caught up");
            leader.on_alter_isr_response(&request, ErrorCode::IneligibleReplica);
        } else {
            leader.expire_idle_followers(3_000, MAX_LAG_MS);
        }
        write(&mut leader, 20);
        fetch(&mut leader, 2, 10, 3_000).expect("the fetch is valid");
        write(&mut leader, 30);
        assert_eq!(leader.high_watermark(), 30);
        fetch(&mut leader, 2, 20, 10_000).expect("the fetch is valid");
        write(&mut leader, 40);
        assert_eq!(leader.high_watermark(), 30, "broker 2 gets another chance after the backoff");
    }
}

/// A follower must reach the start offset of the current leader epoch to join the ISR, because the previous leader may
/// have acknowledged records above this leader's high watermark.
#[test]
fn follower_must_reach_epoch_start_offset_to_join_isr() {
    let mut leader = new_leader(3, &[1, 3], 20, 10, 1);
    fetch(&mut leader, 2, 15, 0).expect("the fetch is valid");
    assert_eq!(leader.maybe_alter_isr(0, MAX_LAG_MS), None);
    fetch(&mut leader, 2, 20, 0).expect("the fetch is valid");
    assert!(leader.maybe_alter_isr(0, MAX_LAG_MS).is_some());
}

#[test]
fn follower_must_be_active_with_current_epoch_to_join_isr() {
    let registrations = [(2, true, true), (2, false, false), (1, true, false), (-1, false, false)];
    for (broker_epoch, is_active, joins) in registrations {
        let mut leader = new_leader(2, &[1], 10, 10, 1);
        let position = FetchPosition {
            leader_epoch: EPOCH,
            offset: Offset(10),
            last_fetched_epoch: LeaderEpoch::UNKNOWN,
            log_start: Offset(0),
        };
        let registered = Registration { broker_epoch, is_active };
        let fetch = ReplicaFetch { replica: BrokerId(2), broker_epoch: 2, position };
        assert_eq!(
            leader.on_fetch(&fetch, registered, Offset(0), |_| unreachable!("the fetch has no last fetched epoch"), 0),
            UNCHANGED
        );
        assert_eq!(leader.maybe_alter_isr(0, MAX_LAG_MS).is_some(), joins, "{registered:?}");
    }
}

/// A broker that has just registered again can fetch before the leader's metadata image shows the new registration.
#[test]
fn stale_broker_epoch_is_rejected_even_with_old_image() {
    let mut leader = new_leader(2, &[1, 2], 10, 0, 1);
    let mut send_fetch = |broker_epoch, offset| {
        let position = FetchPosition {
            leader_epoch: EPOCH,
            offset,
            last_fetched_epoch: LeaderEpoch::UNKNOWN,
            log_start: Offset(0),
        };
        let registered = Registration { broker_epoch: 7, is_active: true };
        let fetch = ReplicaFetch { replica: BrokerId(2), broker_epoch, position };
        leader.on_fetch(&fetch, registered, Offset(0), |_| unreachable!("the fetch has no last fetched epoch"), 0)
    };
    assert_eq!(send_fetch(9, Offset(0)), UNCHANGED);
    assert_eq!(send_fetch(7, Offset(10)), Err(ReplicaFetchError::StaleBrokerEpoch(7)));
}

#[test]
fn isr_below_minimum_blocks_acks_all_and_high_watermark() {
    let mut leader = new_leader(3, &[1, 2], 0, 0, 2);
    assert_eq!(leader.check_in_sync(Acks::All), Ok(()));
    write(&mut leader, 10);
    apply(&mut leader, 1, &[1, 2, 3], &[1], 0);
    let too_few = Err(NotEnoughReplicas { in_sync: 1, needed: 2 });
    assert_eq!((leader.check_in_sync(Acks::All), leader.check_in_sync(Acks::Leader)), (too_few, Ok(())));
    assert_eq!(leader.high_watermark(), 0, "only the leader has the records");
    fetch(&mut leader, 2, 10, 0).expect("the fetch is valid");
    assert!(leader.maybe_alter_isr(0, MAX_LAG_MS).is_some());
    assert_eq!(leader.check_in_sync(Acks::All), too_few, "a proposed ISR member does not count");
    assert!(leader.set_min_insync_replicas(MinIsr(Some(1))));
    assert_eq!(leader.high_watermark(), 10);
}

#[test]
fn reassignment_applies_within_the_same_leader_epoch() {
    let mut leader = new_leader(2, &[1, 2], 10, 10, 1);
    write(&mut leader, 20);
    assert_eq!(fetch(&mut leader, 3, 10, 0), Err(ReplicaFetchError::NotAReplica(BrokerId(3))));
    assert!(!apply(&mut leader, 1, &[1, 2, 3], &[1, 2], 0));
    fetch(&mut leader, 3, 20, 0).expect("the fetch is valid");
    assert_eq!(leader.high_watermark(), 10, "broker 2 is still in sync");
    assert!(apply(&mut leader, 2, &[1, 3], &[1, 3], 0));
    assert_eq!((leader.high_watermark(), leader.in_sync()), (Offset(20), vec![BrokerId(1), BrokerId(3)]));
    assert!(!apply(&mut leader, 1, &[1, 2, 3], &[1, 2], 0), "an older image is ignored");
    assert_eq!(leader.in_sync(), [1, 3]);
}

#[test]
fn adding_replicas_raises_min_isr_only_after_reassignment() {
    let mut leader = new_leader(1, &[1], 10, 10, 2);
    let replicas = [1, 2, 3].map(BrokerId);
    let growing = Assignment { replication_factor: 1, ..assignment(1, &replicas, &[BrokerId(1)]) };
    leader.apply(&growing, 0);
    assert_eq!(leader.check_in_sync(Acks::All), Ok(()), "one replica was sufficient before the reassignment");
    write(&mut leader, 20);
    assert_eq!(leader.high_watermark(), 20);
    apply(&mut leader, 2, &[1, 2, 3], &[1], 0);
    assert_eq!(leader.check_in_sync(Acks::All), Err(NotEnoughReplicas { in_sync: 1, needed: 2 }));
}

#[test]
fn invalid_fetches_do_not_move_high_watermark() {
    let mut leader = new_leader(2, &[1, 2], 10, 4, 1);
    let mut send_fetch = |replica, broker_epoch, leader_epoch, offset, last_fetched_epoch| {
        let position = FetchPosition { leader_epoch, offset, last_fetched_epoch, log_start: Offset(0) };
        let registered = Registration { broker_epoch: 7, is_active: true };
        let epoch_end = |epoch: LeaderEpoch| match epoch.0 {
            4.. => EpochEnd { epoch: LeaderEpoch(4), end_offset: Offset(10) },
            3 => EpochEnd { epoch: LeaderEpoch(2), end_offset: Offset(6) },
            _ => EpochEnd { epoch: LeaderEpoch::UNKNOWN, end_offset: Offset::UNKNOWN },
        };
        let result =
            leader.on_fetch(&ReplicaFetch { replica, broker_epoch, position }, registered, Offset(2), epoch_end, 0);
        assert_eq!(leader.high_watermark(), 4);
        result.map_err(|error| error.code())
    };
    assert_eq!(
        send_fetch(BrokerId(2), 7, PREVIOUS_EPOCH, Offset(10), LeaderEpoch(4)),
        Err(ErrorCode::FencedLeaderEpoch)
    );
    assert_eq!(
        send_fetch(BrokerId(2), 7, EPOCH.next(), Offset(10), LeaderEpoch(4)),
        Err(ErrorCode::UnknownLeaderEpoch)
    );
    assert_eq!(
        send_fetch(BrokerId(3), 7, EPOCH, Offset(10), LeaderEpoch(4)),
        Err(ErrorCode::UnknownLeaderEpoch),
        "the follower may have a newer assignment"
    );
    assert_eq!(
        send_fetch(BrokerId(2), 6, EPOCH, Offset(10), LeaderEpoch(4)),
        Err(ErrorCode::NotLeaderOrFollower),
        "the fetch predates the broker's latest registration"
    );
    assert_eq!(
        send_fetch(BrokerId(2), 7, EPOCH, Offset(1), LeaderEpoch(4)),
        Err(ErrorCode::OffsetOutOfRange),
        "below the log start offset"
    );
    assert_eq!(
        send_fetch(BrokerId(2), 7, EPOCH, Offset(11), LeaderEpoch::UNKNOWN),
        Err(ErrorCode::OffsetOutOfRange),
        "beyond the log end offset"
    );
    assert_eq!(
        send_fetch(BrokerId(2), 7, EPOCH, Offset(10), LeaderEpoch(1)),
        Err(ErrorCode::OffsetOutOfRange),
        "the log has no end offset for this epoch"
    );
    assert_eq!(
        send_fetch(BrokerId(2), 7, EPOCH, Offset(8), LeaderEpoch(3)),
        Ok(ReplicaFetchResult::Diverges(EpochEnd { epoch: LeaderEpoch(2), end_offset: Offset(6) }))
    );
    assert_eq!(
        send_fetch(BrokerId(2), 7, EPOCH, Offset(12), LeaderEpoch(4)),
        Ok(ReplicaFetchResult::Diverges(EpochEnd { epoch: LeaderEpoch(4), end_offset: Offset(10) }))
    );
}

/// As in Kafka, a consumer is only redirected to a replica that has its offset. Otherwise it would be redirected there
/// repeatedly.
#[test]
fn preferred_read_replica_must_have_the_fetch_offset() {
    let mut leader = new_leader(3, &[1, 2], 10, 0, 1);
    let rack_of = |id| Some(if id == 1 { "a" } else { "b" });
    assert_eq!(leader.preferred_read_replica("b", rack_of, Offset(5)), 1, "no follower has fetched yet");
    let mut select_after_fetch = |replica: i32, offset, log_start| {
        let position =
            FetchPosition { leader_epoch: EPOCH, offset, last_fetched_epoch: LeaderEpoch::UNKNOWN, log_start };
        let (broker_epoch, end) = (i64::from(replica), |_| EpochEnd { epoch: EPOCH, end_offset: Offset(10) });
        let registered = Registration { broker_epoch, is_active: true };
        leader
            .on_fetch(
                &ReplicaFetch { replica: BrokerId(replica), broker_epoch, position },
                registered,
                Offset(0),
                end,
                0,
            )
            .expect("the fetch is valid");
        leader.preferred_read_replica("b", rack_of, Offset(5))
    };
    assert_eq!(select_after_fetch(3, Offset(10), Offset(0)), 1, "broker 3 is not in the ISR");
    assert_eq!(select_after_fetch(2, Offset(4), Offset(0)), 1, "the follower's log ends before the offset");
    assert_eq!(select_after_fetch(2, Offset(10), Offset(6)), 1, "the follower's log starts after the offset");
    assert_eq!(select_after_fetch(2, Offset(10), Offset(5)), 2);
}

/// A follower may join the ISR only after deleting its records below the leader's log start offset. They cannot be
/// checked for divergence, and the follower would expose them if it became the leader.
#[test]
fn follower_joins_isr_only_after_reaching_leader_log_start() {
    let mut leader = new_leader(2, &[1], 10, 10, 1);
    let mut fetch_with = |log_start| {
        let position =
            FetchPosition { leader_epoch: EPOCH, offset: Offset(10), last_fetched_epoch: LeaderEpoch(1), log_start };
        let end = EpochEnd { epoch: LeaderEpoch(1), end_offset: Offset(10) };
        let registered = Registration { broker_epoch: 2, is_active: true };
        let fetch = ReplicaFetch { replica: BrokerId(2), broker_epoch: 2, position };
        leader.on_fetch(&fetch, registered, Offset(10), |_| end, 0).expect("the fetch is valid");
        leader.maybe_alter_isr(0, MAX_LAG_MS).is_some()
    };
    assert!(!fetch_with(Offset(9)));
    assert!(fetch_with(Offset(10)));
}

#[test]
fn only_a_consecutive_epoch_of_the_same_leader_keeps_its_high_watermark_current() {
    let mut previous = new_leader(2, &[1], 20, 12, 2);
    assert_eq!((previous.high_watermark(), previous.earlier_high_watermark_bound()), (Offset(12), Offset(20)));
    write(&mut previous, 30);
    let log = LogState { start: Offset(0), end: Offset(30), flushed: Offset(30), last_epoch: EPOCH };
    let bound_in = |leader_epoch| {
        let mut leader = Leader::new(
            BrokerId(1),
            &Assignment { leader_epoch, ..assignment(1, &[BrokerId(1), BrokerId(2)], &[BrokerId(1)]) },
            &log,
            Offset(12),
            MinIsr(Some(2)),
            0,
        );
        leader.continue_from(&previous);
        leader.earlier_high_watermark_bound()
    };
    assert_eq!([EPOCH.next(), EPOCH.next().next()].map(bound_in), [20, 30]);
}
