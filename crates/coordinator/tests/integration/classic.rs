//! Scenario tests for the classic group protocol.

use bytes::Bytes;
use chronik_coordinator::{ClassicGroup, ClassicSettings, ClassicState, Effects, JoinRequest, MigratingMember};
use chronik_metadata::record::GroupMember;
use chronik_protocol::error::ErrorCode;

use crate::common::*;

#[test]
fn first_member_joins_without_delay() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let joined = fixture.join(join(""));
    assert_eq!((joined.error, joined.generation, joined.protocol.as_deref()), (ErrorCode::None, 1, Some("range")));
    assert_eq!(joined.members.len(), 1, "the leader should receive the member list");
    assert_eq!(fixture.group.state(), ClassicState::CompletingRebalance);
    let waiter = fixture.begin_sync(&joined.member_id, 1, &[(&joined.member_id, "0,1,2")]);
    assert_eq!(fixture.take_sync_response(waiter), None, "SyncGroup should wait until the assignment is durable");
    fixture.complete_write(Ok(()));
    let synced =
        fixture.take_sync_response(waiter).expect("request should have a response").expect("SyncGroup should succeed");
    assert_eq!((synced.assignment, synced.protocol.as_deref()), (Bytes::from("0,1,2"), Some("range")));
    assert_eq!(fixture.group.state(), ClassicState::Stable);
    assert_eq!(fixture.disk.as_ref().expect("group should be stored").members[0].assignment, "0,1,2");
}

#[test]
fn new_member_must_rejoin_with_issued_member_id() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let pending = fixture.join(JoinRequest { requires_member_id: true, ..join("") });
    assert_eq!((pending.error, pending.generation), (ErrorCode::MemberIdRequired, -1));
    assert!(fixture.group.members().is_empty() && !fixture.group.is_idle());
    let joined = fixture.join(JoinRequest { requires_member_id: true, ..join(&pending.member_id) });
    assert_eq!((joined.error, joined.member_id), (ErrorCode::None, pending.member_id));
    // A pending member ID that is never used expires.
    let mut fixture = ClassicFixture::new(SETTINGS);
    let pending = fixture.join(JoinRequest { requires_member_id: true, ..join("") });
    fixture.advance(i64::from(SESSION_MS));
    assert!(fixture.group.is_idle());
    assert_eq!(fixture.join(join(&pending.member_id)).error, ErrorCode::UnknownMemberId);
}

#[test]
fn unused_pending_member_id_causes_no_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, generation) = fixture.join_single_member(JoinRequest { session_timeout_ms: 300_000, ..join("") });
    let request_id =
        |fixture: &mut ClassicFixture| fixture.join(JoinRequest { requires_member_id: true, ..join("") }).member_id;
    request_id(&mut fixture);
    fixture.advance(i64::from(SESSION_MS));
    assert_eq!(fixture.heartbeat(&first, generation), Ok(()), "an expired pending ID should not trigger a rebalance");
    let pending = request_id(&mut fixture);
    assert_eq!(fixture.leave(&[(&pending, None)]), [Ok(())]);
    assert_eq!(
        fixture.heartbeat(&first, generation),
        Ok(()),
        "a pending ID that leaves should not trigger a rebalance"
    );
    // A rebalance that is waiting only for a pending member ID (issued but not yet used to join, KIP-394) completes
    // when that ID leaves the group or expires.
    for leaves in [true, false] {
        let pending = request_id(&mut fixture);
        let waiting = fixture.begin_join(JoinRequest { session_timeout_ms: 300_000, ..join(&first) });
        assert_eq!(fixture.take_join_response(waiting), None);
        match leaves {
            true => drop(fixture.leave(&[(&pending, None)])),
            false => fixture.advance(i64::from(SESSION_MS)),
        }
        let joined =
            fixture.take_join_response(waiting).expect("join phase should complete when no other member is expected");
        assert_eq!(fixture.sync(&first, joined.generation, &[]), Ok(Bytes::new()));
    }
}

#[test]
fn second_member_triggers_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, generation) = fixture.join_single_member(join(""));
    let second = fixture.begin_join(join(""));
    assert_eq!(fixture.heartbeat(&first, generation), Err(ErrorCode::RebalanceInProgress));
    let again = fixture.join(join(&first));
    let second = fixture.take_join_response(second).expect("join phase should complete when all members have joined");
    assert_eq!((again.generation, second.generation), (2, 2));
    assert_eq!((again.members.len(), second.members.len()), (2, 0), "only the leader should receive the member list");
    let ids = (first.as_str(), second.member_id.as_str());
    let waiting = fixture.begin_sync(ids.1, 2, &[]);
    assert_eq!(fixture.take_sync_response(waiting), None);
    assert_eq!(fixture.sync(ids.0, 2, &[(ids.0, "a"), (ids.1, "b")]), Ok("a".into()));
    assert_eq!(
        fixture
            .take_sync_response(waiting)
            .expect("request should have a response")
            .expect("SyncGroup should succeed")
            .assignment,
        "b"
    );
    assert_eq!(fixture.heartbeat(ids.1, 2), Ok(()));
    assert_eq!(fixture.heartbeat(ids.1, 1), Err(ErrorCode::IllegalGeneration));
}

#[test]
fn session_timeout_removes_member_and_triggers_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(join(""));
    let second = fixture.begin_join(join(""));
    fixture.join(join(&first));
    let second = fixture.take_join_response(second).expect("JoinGroup should complete").member_id;
    assert_eq!(
        fixture.sync(&first, 2, &[]),
        Ok(Bytes::new()),
        "a member omitted by the leader should get an empty assignment"
    );
    assert_eq!(fixture.sync(&second, 2, &[]), Ok(Bytes::new()));
    fixture.advance(i64::from(SESSION_MS) - 1);
    assert_eq!(fixture.heartbeat(&first, 2), Ok(()));
    fixture.advance(2);
    assert_eq!(fixture.heartbeat(&first, 2), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(fixture.heartbeat(&second, 2), Err(ErrorCode::UnknownMemberId));
    let rejoined = fixture.join(join(&first));
    assert_eq!((rejoined.generation, rejoined.members.len()), (3, 1));
}

#[test]
fn member_that_does_not_rejoin_in_time_is_removed() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(JoinRequest { session_timeout_ms: 300_000, ..join("") });
    let second = fixture.begin_join(join(""));
    fixture.advance(i64::from(REBALANCE_MS) - 1);
    assert_eq!(fixture.take_join_response(second), None);
    fixture.advance(1);
    let second = fixture.take_join_response(second).expect("join phase should end at the rebalance timeout");
    assert_eq!((second.generation, &second.leader, second.members.len()), (2, &second.member_id, 1));
    assert_eq!(fixture.heartbeat(&first, 1), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn member_that_does_not_sync_in_time_is_removed() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(JoinRequest { session_timeout_ms: 300_000, ..join("") });
    let second = fixture.begin_join(JoinRequest { session_timeout_ms: 300_000, ..join("") });
    let leads = fixture.join(JoinRequest { session_timeout_ms: 300_000, ..join(&first) });
    assert_eq!((fixture.take_join_response(second).is_some(), leads.leader), (true, first.clone()));
    let waiting = fixture.begin_sync(&first, 2, &[]);
    fixture.complete_write(Ok(()));
    assert_eq!(fixture.take_sync_response(waiting).map(|synced| synced.is_ok()), Some(true));
    fixture.advance(i64::from(REBALANCE_MS));
    assert_eq!(fixture.group.members().len(), 1, "the member that never synced should be removed");
    assert_eq!(fixture.heartbeat(&first, 2), Err(ErrorCode::RebalanceInProgress));
}

#[test]
fn member_waiting_for_sync_gets_full_session_to_rejoin() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(join(""));
    let second = fixture.begin_join(join(""));
    fixture.join(join(&first));
    let second = fixture.take_join_response(second).expect("JoinGroup should complete").member_id;
    let waiting = fixture.begin_sync(&second, 2, &[]);
    for _ in 0..3 {
        fixture.advance(i64::from(SESSION_MS) / 2);
        assert_eq!(
            fixture.heartbeat(&first, 2),
            Ok(()),
            "the leader should stay in the group while it computes the assignment"
        );
    }
    fixture.leave(&[(&first, None)]);
    assert_eq!(fixture.take_sync_response(waiting), Some(Err(ErrorCode::RebalanceInProgress)));
    fixture.advance(i64::from(SESSION_MS) - 1);
    let rejoined = fixture.join(join(&second));
    assert_eq!((rejoined.error, rejoined.members.len()), (ErrorCode::None, 1));
}

#[test]
fn retried_join_gets_same_response_without_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(join(""));
    let second = fixture.begin_join(join(""));
    fixture.join(join(&first));
    let second = fixture.take_join_response(second).expect("JoinGroup should complete");
    let again = fixture.join(join(&second.member_id));
    assert_eq!(again, second, "a retry during CompletingRebalance should get the same response");
    fixture.sync(&first, 2, &[(&first, "a"), (&second.member_id, "b")]).expect("SyncGroup should succeed");
    assert_eq!(fixture.join(join(&second.member_id)), second, "a retry in a stable group should get the same response");
    assert_eq!(fixture.sync(&second.member_id, 2, &[]), Ok("b".into()));
    let changed = JoinRequest { protocols: protocols(&["range", "sticky"]), ..join(&second.member_id) };
    let waiting = fixture.begin_join(changed);
    assert_eq!(fixture.take_join_response(waiting), None, "changed protocols should trigger a rebalance");
    assert_eq!(fixture.join(join(&first)).generation, 3);
}

#[test]
fn leader_rejoin_triggers_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(join(""));
    assert_eq!(fixture.join(join(&first)).generation, 2);
}

#[test]
fn group_is_stored_as_empty_after_last_member_leaves() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(join(""));
    assert_eq!(fixture.leave(&[(&first, None), ("absent", None)]), [Ok(()), Err(ErrorCode::UnknownMemberId)]);
    assert_eq!(
        (fixture.group.state(), fixture.group.generation(), fixture.group.protocol()),
        (ClassicState::Empty, 2, None)
    );
    fixture.complete_write(Ok(()));
    let stored = fixture.disk.clone().expect("group should be stored");
    assert_eq!((stored.generation, stored.members.len(), stored.protocol_type.as_deref()), (2, 0, Some("consumer")));
    // The group's generation ID continues from the stored value, even if the new member has a different protocol type.
    let joined = fixture.join(JoinRequest { protocol_type: "connect".into(), ..join("") });
    assert_eq!((joined.generation, joined.protocol_type.as_deref()), (3, Some("connect")));
}

#[test]
fn common_protocol_with_most_votes_is_selected() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) =
        fixture.join_single_member(JoinRequest { protocols: protocols(&["range", "sticky", "own"]), ..join("") });
    let rejected = fixture.join(JoinRequest { protocols: protocols(&["other"]), ..join("") });
    assert_eq!(rejected.error, ErrorCode::InconsistentGroupProtocol);
    let other = fixture.join(JoinRequest { protocol_type: "connect".into(), ..join("") });
    assert_eq!(other.error, ErrorCode::InconsistentGroupProtocol);
    let second = fixture.begin_join(JoinRequest { protocols: protocols(&["sticky", "range"]), ..join("") });
    let third = fixture.begin_join(JoinRequest { protocols: protocols(&["sticky", "range", "x"]), ..join("") });
    let joined = fixture.join(JoinRequest { protocols: protocols(&["range", "sticky", "own"]), ..join(&first) });
    assert_eq!(joined.protocol.as_deref(), Some("sticky"));
    assert!(joined.members.iter().all(|member| member.metadata == "topics by sticky"));
    assert_eq!(
        (fixture.take_join_response(second).is_some(), fixture.take_join_response(third).is_some()),
        (true, true)
    );
}

#[test]
fn static_member_rejoins_without_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, generation) = fixture.join_single_member(static_join("", "a"));
    let waiter = fixture.begin_join(static_join("", "a"));
    assert_eq!(fixture.take_join_response(waiter), None, "JoinGroup should wait until the new member ID is durable");
    fixture.complete_write(Ok(()));
    let replaced = fixture.take_join_response(waiter).expect("request should have a response");
    assert_eq!((replaced.error, replaced.generation, replaced.skip_assignment), (ErrorCode::None, generation, true));
    assert_eq!(
        (&replaced.leader, replaced.members.len()),
        (&replaced.member_id, 1),
        "the member should remain the leader and receive the member list"
    );
    assert_ne!(replaced.member_id, first);
    assert_eq!(
        fixture.sync(&replaced.member_id, generation, &[]),
        Ok("all".into()),
        "the assignment should be unchanged"
    );
    let fenced = fixture.group.heartbeat(fixture.now_ms, &first, Some("a"), generation);
    assert_eq!(fenced, Err(ErrorCode::FencedInstanceId));
    assert_eq!(fixture.join(static_join(&first, "a")).error, ErrorCode::FencedInstanceId);
    // A restarted static leader that does not support `skip_assignment` (KIP-814) gets its old member ID as the leader
    // ID, so that it does not compute an assignment.
    let waiter = fixture.begin_join(JoinRequest { can_skip_assignment: false, ..static_join("", "a") });
    fixture.complete_write(Ok(()));
    let old = fixture.take_join_response(waiter).expect("request should have a response");
    assert_eq!((old.leader, old.members.len(), old.skip_assignment), (replaced.member_id, 0, false));
}

/// Creates a stable group with two static members. Returns the leader's ID, the other member's ID and the generation.
fn static_pair(fixture: &mut ClassicFixture) -> (String, String, i32) {
    let (first, _) = fixture.join_single_member(static_join("", "a"));
    let second = fixture.begin_join(static_join("", "b"));
    let generation = fixture.join(static_join(&first, "a")).generation;
    let second =
        fixture.take_join_response(second).expect("join phase should complete when all members have joined").member_id;
    assert_eq!(fixture.sync(&first, generation, &[(&first, "1"), (&second, "2")]), Ok("1".into()));
    (first, second, generation)
}

#[test]
fn static_members_rejoin_concurrently_without_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (_, _, generation) = static_pair(&mut fixture);
    let first = fixture.begin_join(static_join("", "a"));
    let in_flight = fixture.storing.take().expect("the first replacement should start a write");
    let second = fixture.begin_join(static_join("", "b"));
    let mut out = Effects::default();
    fixture.group.on_stored(fixture.now_ms, &in_flight, Ok(()), &mut out);
    fixture.apply_effects(out);
    let first = fixture.take_join_response(first).expect("JoinGroup should complete when the new member ID is durable");
    assert_eq!(fixture.take_join_response(second), None, "the second member should wait for its own write");
    fixture.complete_write(Ok(()));
    let second = fixture.take_join_response(second).expect("request should have a response");
    assert_eq!((first.error, first.generation, first.skip_assignment), (ErrorCode::None, generation, true));
    assert_eq!((second.error, second.generation, &second.leader), (ErrorCode::None, generation, &first.member_id));
    assert_eq!(fixture.sync(&first.member_id, generation, &[]), Ok("1".into()));
    assert_eq!(fixture.sync(&second.member_id, generation, &[]), Ok("2".into()));
}

#[test]
fn static_member_rejoining_twice_causes_no_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (former, _, generation) = static_pair(&mut fixture);
    let lost = fixture.begin_join(static_join("", "a"));
    let again = fixture.begin_join(static_join("", "a"));
    assert_eq!(
        fixture.take_join_response(lost).expect("request should have a response").error,
        ErrorCode::FencedInstanceId
    );
    fixture.complete_write(Err(ErrorCode::KafkaStorageError));
    assert_eq!(
        fixture.take_join_response(again).expect("request should have a response").error,
        ErrorCode::KafkaStorageError
    );
    assert_eq!(
        fixture.group.heartbeat(fixture.now_ms, &former, Some("a"), generation),
        Ok(()),
        "the original member ID should be restored"
    );
    let again = fixture.begin_join(static_join("", "a"));
    fixture.complete_write(Ok(()));
    let replaced = fixture.take_join_response(again).expect("request should have a response");
    assert_eq!((replaced.error, replaced.generation), (ErrorCode::None, generation));
    assert_eq!(fixture.sync(&replaced.member_id, generation, &[]), Ok("1".into()));
}

#[test]
fn static_rejoin_with_new_protocol_completes_all_requests() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let join_with = |names: &[&str]| JoinRequest { protocols: protocols(names), ..static_join("", "a") };
    let (_, generation) = fixture.join_single_member(join_with(&["range", "sticky"]));
    let (lost, again) =
        (fixture.begin_join(join_with(&["range", "sticky"])), fixture.begin_join(join_with(&["sticky"])));
    assert_eq!(
        fixture.take_join_response(lost).expect("request should have a response").error,
        ErrorCode::FencedInstanceId
    );
    let replaced = fixture.take_join_response(again).expect("join phase should complete for the only member");
    assert_eq!((replaced.generation, replaced.protocol.as_deref()), (generation + 1, Some("sticky")));
}

#[test]
fn pending_static_rejoin_takes_part_in_new_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (_, second, generation) = static_pair(&mut fixture);
    let replaced = fixture.begin_join(static_join("", "a"));
    let new = fixture.begin_join(join(""));
    fixture.complete_write(Ok(()));
    assert_eq!(fixture.take_join_response(replaced), None, "JoinGroup should wait for the next generation");
    assert_eq!(fixture.join(static_join(&second, "b")).generation, generation + 1);
    let (replaced, new) = (
        fixture.take_join_response(replaced).expect("JoinGroup should complete"),
        fixture.take_join_response(new).expect("JoinGroup should complete"),
    );
    assert_eq!(
        (replaced.error, replaced.generation, new.generation),
        (ErrorCode::None, generation + 1, generation + 1)
    );
    assert_eq!((&replaced.leader, replaced.members.len()), (&replaced.member_id, 3));
}

#[test]
fn failed_write_rolls_back_static_member_replacement() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, generation) = fixture.join_single_member(static_join("", "a"));
    let waiter = fixture.begin_join(static_join("", "a"));
    fixture.complete_write(Err(ErrorCode::KafkaStorageError));
    assert_eq!(
        fixture.take_join_response(waiter).expect("request should have a response").error,
        ErrorCode::KafkaStorageError
    );
    assert_eq!(fixture.group.heartbeat(fixture.now_ms, &first, Some("a"), generation), Ok(()));
    assert_eq!(fixture.group.leader(), Some(first.as_str()));
}

#[test]
fn absent_static_member_is_kept_through_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (absent, _) = fixture.join_single_member(JoinRequest { session_timeout_ms: 200_000, ..static_join("", "a") });
    let second = fixture.begin_join(join(""));
    fixture.advance(i64::from(REBALANCE_MS));
    let second = fixture.take_join_response(second).expect("join phase should end at the rebalance timeout");
    assert_eq!((second.generation, &second.leader, second.members.len()), (2, &second.member_id, 2));
    assert_eq!(fixture.sync(&second.member_id, 2, &[(&absent, "a"), (&second.member_id, "b")]), Ok("b".into()));
    assert_eq!(
        fixture.leave(&[("", Some("b")), ("x", Some("a"))]),
        [Err(ErrorCode::UnknownMemberId), Err(ErrorCode::FencedInstanceId)]
    );
    assert_eq!(fixture.leave(&[("", Some("a"))]), [Ok(())], "a static member should be removable by instance ID");
    assert_eq!(fixture.heartbeat(&second.member_id, 2), Err(ErrorCode::RebalanceInProgress));
}

#[test]
fn failed_assignment_write_triggers_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let joined = fixture.join(join(""));
    let waiter = fixture.begin_sync(&joined.member_id, 1, &[(&joined.member_id, "all")]);
    fixture.complete_write(Err(ErrorCode::KafkaStorageError));
    assert_eq!(fixture.take_sync_response(waiter), Some(Err(ErrorCode::KafkaStorageError)));
    assert_eq!(fixture.group.state(), ClassicState::PreparingRebalance);
    assert_eq!(fixture.join(join(&joined.member_id)).generation, 2);
}

#[test]
fn assignment_of_superseded_generation_is_not_delivered() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let joined = fixture.join(join(""));
    let waiter = fixture.begin_sync(&joined.member_id, 1, &[(&joined.member_id, "all")]);
    let second = fixture.begin_join(join(""));
    assert_eq!(fixture.take_sync_response(waiter), Some(Err(ErrorCode::RebalanceInProgress)));
    fixture.complete_write(Ok(()));
    assert_eq!(fixture.group.state(), ClassicState::PreparingRebalance);
    assert_eq!(fixture.join(join(&joined.member_id)).generation, 2);
    assert!(fixture.take_join_response(second).is_some());
}

#[test]
fn commit_requires_current_generation_or_empty_group() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    assert_eq!(
        fixture.group.check_commit(0, "", None, -1),
        Ok(()),
        "a non-member should be able to commit to an empty group"
    );
    assert_eq!(fixture.group.check_commit(0, "x", None, 1), Err(ErrorCode::UnknownMemberId));
    let joined = fixture.join(join(""));
    let id = joined.member_id;
    assert_eq!(fixture.group.check_commit(0, &id, None, 1), Err(ErrorCode::RebalanceInProgress));
    fixture.sync(&id, 1, &[]).expect("SyncGroup should succeed");
    assert_eq!(fixture.group.check_commit(0, &id, None, 1), Ok(()));
    assert_eq!(fixture.group.check_commit(0, &id, None, 0), Err(ErrorCode::IllegalGeneration));
    assert_eq!(fixture.group.check_commit(0, "", None, -1), Err(ErrorCode::UnknownMemberId));
    fixture.begin_join(join(""));
    assert_eq!(
        fixture.group.check_commit(0, &id, None, 1),
        Ok(()),
        "a member should be able to commit before it rejoins"
    );
}

#[test]
fn restart_preserves_members_and_generation() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (id, generation) = fixture.join_single_member(static_join("", "a"));
    let stored = fixture.disk.clone().expect("group should be stored");
    fixture.group = ClassicGroup::restore(SETTINGS, &stored, fixture.now_ms);
    assert_eq!(fixture.heartbeat(&id, generation), Ok(()));
    assert_eq!(fixture.sync(&id, generation, &[]), Ok("all".into()));
    fixture.advance(i64::from(SESSION_MS) * 2);
    assert_eq!(fixture.group.state(), ClassicState::Empty, "the member should expire without heartbeats");
}

#[test]
fn initial_rebalance_delay_waits_for_more_members() {
    let mut fixture = ClassicFixture::new(ClassicSettings { initial_rebalance_delay_ms: 3_000, ..SETTINGS });
    let first = fixture.begin_join(join(""));
    fixture.advance(2_000);
    let second = fixture.begin_join(join(""));
    fixture.advance(1_000);
    assert_eq!(fixture.take_join_response(first), None, "a new member should extend the initial delay");
    fixture.advance(3_000);
    let (first, second) = (
        fixture.take_join_response(first).expect("JoinGroup should complete"),
        fixture.take_join_response(second).expect("JoinGroup should complete"),
    );
    assert_eq!((first.generation, second.generation, first.members.len()), (1, 1, 2));
}

#[test]
fn join_is_rejected_at_max_group_size() {
    let mut fixture = ClassicFixture::new(ClassicSettings { max_size: 1, ..SETTINGS });
    let (first, generation) = fixture.join_single_member(join(""));
    assert_eq!(fixture.join(join("")).error, ErrorCode::GroupMaxSizeReached);
    assert_eq!(fixture.heartbeat(&first, generation), Ok(()));
}

#[test]
fn static_member_can_rejoin_full_group() {
    let mut fixture = ClassicFixture::new(ClassicSettings { max_size: 1, ..SETTINGS });
    let (_, generation) = fixture.join_single_member(static_join("", "a"));
    assert_eq!(fixture.join(static_join("", "b")).error, ErrorCode::GroupMaxSizeReached);
    let replaced = fixture.begin_join(static_join("", "a"));
    fixture.complete_write(Ok(()));
    let replaced = fixture.take_join_response(replaced).expect("request should have a response");
    assert_eq!((replaced.error, replaced.generation), (ErrorCode::None, generation));
}

/// Guards against protocol selection taking quadratic time: comparing protocols pairwise would take hours for the very
/// large group in this test.
#[test]
fn protocol_selection_scales_to_large_groups() {
    let member = |number: usize| MigratingMember {
        record: GroupMember {
            member_id: format!("m{number}"),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            ..GroupMember::default()
        },
        protocols: {
            let own = (0..1_000).map(|own| format!("own-{own}-of-{}", number % 2));
            let names: Vec<_> = own.chain(["shared".to_owned()]).collect();
            protocols(&names.iter().map(String::as_str).collect::<Vec<_>>())
        },
    };
    let members = (0..1_000).map(member).collect();
    let group = ClassicGroup::from_downgrade(SETTINGS, 0, 1, members, &mut Effects::default());
    assert_eq!(group.protocol(), Some("shared"));
}

#[test]
fn out_of_range_session_timeout_is_rejected() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    for session_timeout_ms in [5_999, 1_800_001, -1] {
        assert_eq!(
            fixture.join(JoinRequest { session_timeout_ms, ..join("") }).error,
            ErrorCode::InvalidSessionTimeout
        );
    }
    assert!(fixture.group.is_idle());
}

#[test]
fn shutdown_fails_waiting_requests() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, generation) = fixture.join_single_member(join(""));
    let waiter = fixture.begin_join(join(""));
    let mut out = Effects::default();
    fixture.group.shut_down(ErrorCode::NotCoordinator, &mut out);
    fixture.apply_effects(out);
    assert_eq!(
        fixture.take_join_response(waiter).expect("request should have a response").error,
        ErrorCode::NotCoordinator
    );
    assert_eq!(fixture.heartbeat(&first, generation), Err(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(fixture.group.next_deadline_ms(), None);
}

#[test]
fn member_rejected_by_max_size_does_not_block_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(join(""));
    let waiting = fixture.begin_join(join(""));
    let generation = fixture.join(join(&first)).generation;
    let second = fixture.take_join_response(waiting).expect("request should have a response").member_id;
    fixture.sync(&first, generation, &[]).expect("the leader's SyncGroup should succeed");
    // The broker restarts with a lower group size limit.
    let stored = fixture.disk.clone().expect("group should be stored");
    fixture.group = ClassicGroup::restore(ClassicSettings { max_size: 1, ..SETTINGS }, &stored, fixture.now_ms);
    let waiting = fixture.begin_join(JoinRequest { protocols: protocols(&["range", "sticky"]), ..join(&first) });
    assert_eq!(fixture.take_join_response(waiting), None, "join phase should wait for the second member");
    assert_eq!(fixture.join(join(&second)).error, ErrorCode::GroupMaxSizeReached);
    assert_eq!(
        fixture.take_join_response(waiting).map(|joined| joined.members.len()),
        Some(1),
        "join phase should complete when no other member is expected"
    );
}

#[test]
fn shutdown_clears_pending_member_ids() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    let pending = fixture.join(JoinRequest { requires_member_id: true, ..join("") });
    assert_eq!(pending.error, ErrorCode::MemberIdRequired);
    assert!(fixture.group.may_be_deleted() && !fixture.group.is_idle());
    let mut out = Effects::default();
    fixture.group.shut_down(ErrorCode::CoordinatorNotAvailable, &mut out);
    fixture.apply_effects(out);
    assert!(fixture.group.is_idle(), "a dead group should have no pending member IDs");
}

#[test]
fn members_report_previous_assignment_during_rebalance() {
    let mut fixture = ClassicFixture::new(SETTINGS);
    fixture.join_single_member(join(""));
    fixture.begin_join(join(""));
    assert_eq!(fixture.group.state(), ClassicState::PreparingRebalance);
    assert!(fixture.group.members().iter().any(|member| member.assignment == "all" && member.metadata.is_empty()));
}

/// A timer can fire after the deadline that it was set for has been extended or cancelled.
#[test]
fn stale_timer_has_no_effect() {
    let fire_stale_timer = |fixture: &mut ClassicFixture, at_ms: i64| {
        fixture.now_ms = at_ms;
        let seen = |group: &ClassicGroup| (group.state(), group.generation(), group.members());
        let (before, mut out) = (seen(&fixture.group), Effects::default());
        fixture.group.tick(at_ms, &mut out);
        assert!(out.responses.is_empty() && out.store.is_none(), "{out:?}");
        assert_eq!(seen(&fixture.group), before);
    };
    let (session_ms, rebalance_ms) = (i64::from(SESSION_MS), i64::from(REBALANCE_MS));
    let long_session_join = |member_id: &str| JoinRequest { session_timeout_ms: 300_000, ..join(member_id) };

    // Stale timer case: the member sent a heartbeat after its session timer was set.
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (member, generation) = fixture.join_single_member(join(""));
    fixture.now_ms = session_ms - 1;
    assert_eq!(fixture.heartbeat(&member, generation), Ok(()));
    fire_stale_timer(&mut fixture, session_ms);

    // Stale timer case: after the rebalance timer was set, all members rejoined and later sent SyncGroup.
    let mut fixture = ClassicFixture::new(SETTINGS);
    let (first, _) = fixture.join_single_member(long_session_join(""));
    let second = fixture.begin_join(long_session_join(""));
    fixture.now_ms = rebalance_ms - 1;
    fixture.join(long_session_join(&first));
    let second =
        fixture.take_join_response(second).expect("join phase should complete when all members have joined").member_id;
    fire_stale_timer(&mut fixture, rebalance_ms);
    for member in [&first, &second] {
        assert_eq!(fixture.sync(member, 2, &[]), Ok(Bytes::new()));
    }
    fire_stale_timer(&mut fixture, 2 * rebalance_ms);
    assert_eq!(fixture.group.members().len(), 2);

    // Stale timer case: after the timer was set, the client joined with its pending member ID (KIP-394) and the group
    // was shut down.
    let mut fixture = ClassicFixture::new(SETTINGS);
    let pending = fixture.join(JoinRequest { requires_member_id: true, ..long_session_join("") });
    fixture.join(JoinRequest { requires_member_id: true, ..long_session_join(&pending.member_id) });
    let mut out = Effects::default();
    fixture.group.shut_down(ErrorCode::NotCoordinator, &mut out);
    fire_stale_timer(&mut fixture, 300_000);
}
