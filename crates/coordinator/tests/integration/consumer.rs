//! Scenario tests for the consumer group protocol (KIP-848).

use chronik_coordinator::{CommitScope, Heartbeat, MemberTimeout};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::LeaderEpoch;

use crate::consumer_fixture::*;

fn error_code(result: Result<impl std::fmt::Debug, chronik_coordinator::ConsumerGroupError>) -> ErrorCode {
    result.expect_err("request should be rejected").error
}

/// Creates a stable group in which two members share the four partitions of topic `t`.
fn pair() -> (ConsumerFixture, Client, Client) {
    let mut fixture = ConsumerFixture::new(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    (fixture, a, b)
}

#[test]
fn first_member_gets_all_partitions_immediately() {
    let mut fixture = ConsumerFixture::new(&[("t", 2), ("u", 1)]);
    let a = Client::new("", &["t", "u", "no-such-topic"]);
    let response = fixture.heartbeat(a.full_request()).expect("member should join");
    assert_eq!(response.member_id, "made-1");
    assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (2, 5_000));
    assert_eq!(
        fixture.names(&response.assignment.expect("response should include an assignment")),
        ["t-0", "t-1", "u-0"]
    );
    assert_eq!((fixture.state(), fixture.writes), ("Stable", 1));
}

#[test]
fn unchanged_heartbeat_sends_no_assignment_and_writes_nothing() {
    let (mut fixture, a, _) = pair();
    let writes = fixture.writes;
    let response = fixture.heartbeat(a.minimal_request()).expect("heartbeat should succeed");
    assert_eq!((response.member_epoch, response.assignment), (a.epoch, None));
    let assignment = fixture.heartbeat(a.full_request()).expect("heartbeat should succeed").assignment;
    assert_eq!(assignment, Some(a.owned), "a full request should get the full assignment");
    assert_eq!(fixture.writes, writes);
}

#[test]
fn partition_moves_only_after_owner_revokes_it() {
    let mut fixture = ConsumerFixture::new(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    a.heartbeat(&mut fixture).expect("member should join");
    b.heartbeat(&mut fixture).expect("member should join");
    assert_eq!(
        (b.epoch, b.owned_names(&fixture)),
        (3, vec![]),
        "all partitions should still belong to the first member"
    );
    assert_eq!(fixture.state(), "Reconciling");
    let response = fixture.heartbeat(a.minimal_request()).expect("heartbeat should succeed");
    assert_eq!(response.member_epoch, 2, "the epoch should not advance before the revocation");
    let kept = response.assignment.expect("response should include the reduced assignment");
    assert_eq!(fixture.names(&kept), ["t-0", "t-1"]);
    b.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!(b.owned_names(&fixture), Vec::<String>::new());
    // Member `a` still reports that it owns the partitions that it must revoke, so `b` cannot get them yet.
    assert_eq!(fixture.heartbeat(a.full_request()).expect("heartbeat should succeed").member_epoch, 2);
    b.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!(b.owned_names(&fixture), Vec::<String>::new());
    a.owned = kept;
    assert_eq!(fixture.heartbeat(a.full_request()).expect("heartbeat should succeed").member_epoch, 3);
    b.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!(b.owned_names(&fixture), ["t-2", "t-3"]);
    assert_eq!(fixture.state(), "Stable");
}

#[test]
fn leaving_member_partitions_are_reassigned() {
    let (mut fixture, mut a, b) = pair();
    let left = fixture.heartbeat(Heartbeat { member_epoch: -1, ..b.minimal_request() }).expect("member should leave");
    assert_eq!(left.member_epoch, -1);
    stabilize(&mut fixture, &mut [&mut a]);
    assert_eq!(a.owned_names(&fixture).len(), 4);
    assert_eq!(error_code(fixture.heartbeat(b.minimal_request())), ErrorCode::UnknownMemberId);
    fixture.heartbeat(Heartbeat { member_epoch: -1, ..a.minimal_request() }).expect("member should leave");
    assert_eq!(fixture.state(), "Empty");
}

#[test]
fn member_is_removed_after_session_timeout() {
    let (mut fixture, mut a, b) = pair();
    fixture.now_ms += SESSION_MS - 1_000;
    a.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!(fixture.advance(1_000), [("b".to_owned(), MemberTimeout::Session)]);
    stabilize(&mut fixture, &mut [&mut a]);
    assert_eq!(a.owned_names(&fixture).len(), 4);
    assert_eq!(error_code(fixture.heartbeat(b.minimal_request())), ErrorCode::UnknownMemberId);
}

#[test]
fn member_that_does_not_revoke_in_time_is_removed() {
    let (mut fixture, mut a, mut b) = pair();
    let mut c = Client::new("c", &["t"]);
    c.heartbeat(&mut fixture).expect("member should join");
    b.heartbeat(&mut fixture).expect("heartbeat should succeed");
    a.heartbeat(&mut fixture).expect("heartbeat should succeed");
    // One of `a` and `b` must revoke a partition for the new member. In this test it never acknowledges the revocation.
    let slow = if fixture.member("a").expect("member should be in the group").record.epoch < 4 { "a" } else { "b" };
    let beats = i64::from(REBALANCE_MS) / 10_000;
    for beat in 1..=beats {
        let removed = fixture.advance(10_000);
        assert_eq!(
            removed.contains(&(slow.to_owned(), MemberTimeout::Rebalance)),
            beat == beats,
            "heartbeat {beat}: removed members {removed:?}"
        );
        for client in [&a, &b, &c] {
            // A heartbeat that omits the owned partitions does not acknowledge a revocation.
            let _ = fixture.heartbeat(client.minimal_request());
        }
    }
}

#[test]
fn wrong_member_epoch_is_fenced() {
    let (mut fixture, mut a, mut b) = pair();
    fixture.topics.put("t", 6);
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    let with_epoch = |client: &Client, member_epoch| Heartbeat { member_epoch, ..client.full_request() };
    assert_eq!(error_code(fixture.heartbeat(with_epoch(&a, a.epoch + 1))), ErrorCode::FencedMemberEpoch);
    assert_eq!(error_code(fixture.heartbeat(with_epoch(&a, a.epoch - 2))), ErrorCode::FencedMemberEpoch);
    // The previous epoch is accepted because the response with the new epoch may have been lost.
    assert_eq!(
        fixture.heartbeat(with_epoch(&a, a.epoch - 1)).expect("the previous epoch should be accepted").member_epoch,
        a.epoch
    );
    let other = Heartbeat { owned: Some(b.owned.clone()), ..with_epoch(&a, a.epoch - 1) };
    assert_eq!(
        error_code(fixture.heartbeat(other)),
        ErrorCode::FencedMemberEpoch,
        "the previous epoch should be fenced if the member reports another member's partitions"
    );
    let again = Heartbeat { owned: Some(Default::default()), ..with_epoch(&a, 0) };
    let response = fixture.heartbeat(again).expect("member should rejoin");
    assert_eq!((response.member_epoch, response.assignment), (a.epoch, Some(a.owned)));
    assert_eq!(
        error_code(fixture.heartbeat(Client { epoch: 1, ..Client::new("x", &["t"]) }.full_request())),
        ErrorCode::UnknownMemberId
    );
}

#[test]
fn invalid_heartbeats_are_rejected() {
    let (mut fixture, a, _) = pair();
    let join = || Heartbeat { owned: Some(Default::default()), member_epoch: 0, ..a.full_request() };
    let invalid = [
        Heartbeat { member_id: String::new(), member_epoch: 1, ..a.full_request() },
        Heartbeat { member_id: String::new(), member_epoch: -1, ..a.full_request() },
        Heartbeat { instance_id: Some(String::new()), ..join() },
        Heartbeat { rack_id: Some(String::new()), ..join() },
        Heartbeat { rebalance_timeout_ms: None, ..join() },
        Heartbeat { owned: None, ..join() },
        Heartbeat { owned: Some(a.owned.clone()), ..join() },
        Heartbeat { subscribed_names: None, subscribed_regex: None, ..join() },
        Heartbeat { member_epoch: -2, ..a.full_request() },
        Heartbeat { member_epoch: -3, ..a.full_request() },
    ];
    for beat in invalid {
        assert_eq!(error_code(fixture.heartbeat(beat.clone())), ErrorCode::InvalidRequest, "{beat:?}");
    }
    let unsupported = Heartbeat { server_assignor: Some("sticky".into()), ..join() };
    assert_eq!(error_code(fixture.heartbeat(unsupported)), ErrorCode::UnsupportedAssignor);
    let bad = Heartbeat { subscribed_regex: Some("(".into()), ..join() };
    let writes = fixture.writes;
    assert_eq!(error_code(fixture.heartbeat(bad)), ErrorCode::InvalidRegularExpression);
    assert_eq!(fixture.writes, writes);
    fixture.settings.max_size = 2;
    assert_eq!(error_code(fixture.heartbeat(Client::new("c", &["t"]).full_request())), ErrorCode::GroupMaxSizeReached);
    fixture.heartbeat(join()).expect("an existing member should be able to rejoin a full group");
}

#[test]
fn static_member_keeps_partitions_during_temporary_leave() {
    let mut fixture = ConsumerFixture::new(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]).with_instance_id("i"), Client::new("b", &["t"]));
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    let mut restarted = Client::new("a2", &["t"]).with_instance_id("i");
    assert_eq!(error_code(fixture.heartbeat(restarted.full_request())), ErrorCode::UnreleasedInstanceId);
    let left = fixture
        .heartbeat(Heartbeat { member_epoch: -2, ..a.minimal_request() })
        .expect("static member should leave temporarily");
    assert_eq!(left.member_epoch, -2);
    b.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!(b.owned_names(&fixture).len(), 2);
    let (previous, epoch) = (a.owned.clone(), fixture.group.epoch());
    restarted.heartbeat(&mut fixture).expect("static member should rejoin");
    assert_eq!(
        (&restarted.owned, restarted.epoch, fixture.group.epoch()),
        (&previous, epoch, epoch),
        "a static rejoin should keep the assignment and epochs"
    );
    assert_eq!(error_code(fixture.heartbeat(a.minimal_request())), ErrorCode::FencedInstanceId);
    assert!(fixture.member("a").is_none());
    // The static member leaves temporarily again, but this time does not rejoin before its session expires.
    fixture
        .heartbeat(Heartbeat { member_epoch: -2, ..restarted.minimal_request() })
        .expect("static member should leave temporarily");
    fixture.now_ms += SESSION_MS - 1;
    b.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!(fixture.advance(1), [("a2".to_owned(), MemberTimeout::Session)]);
    stabilize(&mut fixture, &mut [&mut b]);
    assert_eq!(b.owned_names(&fixture).len(), 4);
}

#[test]
fn new_topics_and_partitions_are_assigned() {
    let (mut fixture, mut a, mut b) = pair();
    let epoch = fixture.group.epoch();
    fixture.topics.put("other", 3);
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    assert_eq!(fixture.group.epoch(), epoch, "an unsubscribed topic should not bump the group epoch");
    fixture.topics.put("t", 6);
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    assert_eq!(fixture.group.epoch(), epoch + 1);
    assert_eq!((a.owned_names(&fixture).len(), b.owned_names(&fixture).len()), (3, 3));
    fixture.topics.remove("t");
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    assert!(a.owned.is_empty() && b.owned.is_empty());
}

#[test]
fn regex_subscription_picks_up_new_topics() {
    let mut fixture = ConsumerFixture::new(&[("orders-eu", 1), ("orders", 1), ("invoices", 1)]);
    let mut a = Client { regex: Some("orders-.*".into()), ..Client::new("a", &["invoices"]) };
    stabilize(&mut fixture, &mut [&mut a]);
    assert_eq!(a.owned_names(&fixture), ["invoices-0", "orders-eu-0"]);
    assert_eq!(fixture.group.subscribed_topics().into_iter().collect::<Vec<_>>(), ["invoices", "orders-eu"]);
    fixture.topics.put("orders-us", 2);
    fixture.now_ms += 10_000;
    stabilize(&mut fixture, &mut [&mut a]);
    assert_eq!(a.owned_names(&fixture), ["invoices-0", "orders-eu-0", "orders-us-0", "orders-us-1"]);
    a.regex = Some(String::new());
    stabilize(&mut fixture, &mut [&mut a]);
    assert_eq!(a.owned_names(&fixture), ["invoices-0"]);
}

/// A regex subscription must match only topics that the member may describe, as in Kafka's `TopicRegexResolver`. This
/// must also hold after a coordinator restart and after another member expires, when there is no heartbeat whose ACLs
/// could be checked.
#[test]
fn regex_matches_only_authorized_topics() {
    let mut fixture = ConsumerFixture::new(&[("orders", 1), ("secret", 1)]);
    fixture.topics.unauthorized.insert("secret".into());
    let mut a = Client { regex: Some(".*".into()), ..Client::new("a", &[]) };
    let mut b = Client { regex: Some(".*".into()), ..Client::new("b", &[]) };
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    fixture.restart();
    assert_eq!(fixture.group.subscribed_topics().into_iter().collect::<Vec<_>>(), ["orders"]);
    let epoch = a.epoch;
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    assert_eq!(a.epoch, epoch, "a restart should not change the member epoch");
    fixture.advance(SESSION_MS / 2);
    a.heartbeat(&mut fixture).expect("member should be in the group");
    assert_eq!(fixture.advance(SESSION_MS / 2 + 2_000), [("b".to_owned(), MemberTimeout::Session)]);
    stabilize(&mut fixture, &mut [&mut a]);
    assert_eq!(a.owned_names(&fixture), ["orders-0"]);
    // A topic that the member is authorized to describe only later is matched the next time the regex is re-evaluated.
    fixture.topics.unauthorized.clear();
    for _ in 0..20 {
        fixture.advance(SESSION_MS - 1_000);
        a.heartbeat(&mut fixture).expect("member should be in the group");
    }
    stabilize(&mut fixture, &mut [&mut a]);
    assert_eq!(a.owned_names(&fixture), ["orders-0", "secret-0"]);
}

#[test]
fn regex_count_per_group_is_limited() {
    let mut fixture = ConsumerFixture::new(&[("t-1", 1)]);
    let join_with = |member: usize, pattern: usize| {
        let regex = Some(format!("t-1|{pattern}"));
        Client { regex, ..Client::new(&format!("m{member}"), &[]) }.full_request()
    };
    for member in 0..100 {
        fixture.heartbeat(join_with(member, member)).expect("member should join");
    }
    assert_eq!(error_code(fixture.heartbeat(join_with(100, 100))), ErrorCode::InvalidRegularExpression);
    fixture.heartbeat(join_with(100, 0)).expect("an existing regex should be accepted at the limit");
    let left = Heartbeat { member_epoch: -1, ..join_with(1, 1) };
    fixture.heartbeat(left).expect("member should leave");
    fixture.heartbeat(join_with(101, 101)).expect("a new regex should be accepted after one is removed");
}

#[test]
fn subscription_change_revokes_unsubscribed_topics() {
    let mut fixture = ConsumerFixture::new(&[("t", 2), ("u", 2)]);
    let (mut a, mut b) = (Client::new("a", &["t", "u"]), Client::new("b", &["t", "u"]));
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    a.names = vec!["t".into()];
    b.names = vec!["u".into()];
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    assert_eq!(a.owned_names(&fixture), ["t-0", "t-1"]);
    assert_eq!(b.owned_names(&fixture), ["u-0", "u-1"]);
}

#[test]
fn range_assignor_co_partitions_topics() {
    let mut fixture = ConsumerFixture::new(&[("t", 3), ("u", 3)]);
    let range = |name: &str| Client { assignor: Some("range".into()), ..Client::new(name, &["t", "u"]) };
    let (mut a, mut b, mut i) = (range("a"), range("b"), range("z").with_instance_id("i"));
    stabilize(&mut fixture, &mut [&mut a, &mut b, &mut i]);
    assert_eq!(i.owned_names(&fixture), ["t-0", "u-0"], "static members should get the first ranges");
    assert_eq!(a.owned_names(&fixture), ["t-1", "u-1"]);
    assert_eq!(b.owned_names(&fixture), ["t-2", "u-2"]);
    assert_eq!(fixture.with(|group, view| group.summary(view).assignor), "range");
}

#[test]
fn assignor_change_triggers_new_assignment() {
    let mut fixture = ConsumerFixture::new(&[("t", 3), ("u", 3)]);
    let (mut a, mut b) = (Client::new("a", &["t", "u"]), Client::new("b", &["t", "u"]));
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    let epoch = fixture.group.epoch();
    a.assignor = Some("uniform".into());
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    assert_eq!(fixture.group.epoch(), epoch, "requesting the current assignor should not bump the group epoch");
    (a.assignor, b.assignor) = (Some("range".into()), Some("range".into()));
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    assert_eq!(fixture.group.epoch(), epoch + 1);
    assert_eq!(a.owned_names(&fixture), ["t-0", "t-1", "u-0", "u-1"]);
    assert_eq!(b.owned_names(&fixture), ["t-2", "u-2"]);
}

#[test]
fn static_member_can_rejoin_full_group() {
    let mut fixture = ConsumerFixture::new(&[("t", 2)]);
    fixture.settings.max_size = 2;
    let (mut a, mut b) = (Client::new("a", &["t"]).with_instance_id("i"), Client::new("b", &["t"]));
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    fixture
        .heartbeat(Heartbeat { member_epoch: -2, ..a.minimal_request() })
        .expect("static member should leave temporarily");
    assert_eq!(error_code(fixture.heartbeat(Client::new("c", &["t"]).full_request())), ErrorCode::GroupMaxSizeReached);
    fixture
        .heartbeat(Client::new("a2", &["t"]).with_instance_id("i").full_request())
        .expect("static member should rejoin the full group");
}

#[test]
fn assignment_interval_delays_new_target() {
    let mut fixture = ConsumerFixture::new(&[("t", 4)]);
    fixture.settings.assignment_interval_ms = 1_000;
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    a.heartbeat(&mut fixture).expect("member should join");
    b.heartbeat(&mut fixture).expect("member should join");
    assert_eq!((b.epoch, fixture.state()), (2, "Assigning"));
    fixture.now_ms += 999;
    b.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!(fixture.state(), "Assigning");
    fixture.now_ms += 1;
    b.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!((b.epoch, fixture.state()), (3, "Reconciling"));
}

#[test]
fn restart_is_transparent_to_members() {
    let (mut fixture, mut a, mut b) = pair();
    let (writes, epoch) = (fixture.writes, fixture.group.epoch());
    fixture.now_ms += SESSION_MS - 1;
    fixture.restart();
    assert_eq!(fixture.advance(SESSION_MS - 1), [], "members should get a full session timeout after a restart");
    for client in [&mut a, &mut b] {
        let response = fixture.heartbeat(client.minimal_request()).expect("heartbeat should succeed");
        assert_eq!((response.member_epoch, response.assignment), (client.epoch, None));
    }
    assert_eq!((fixture.writes, fixture.group.epoch()), (writes, epoch));
    fixture.topics.put("t", 6);
    fixture.restart();
    stabilize(&mut fixture, &mut [&mut a, &mut b]);
    assert_eq!(fixture.group.epoch(), epoch + 1, "a topic change during the restart should bump the group epoch");
}

#[test]
fn commits_are_checked_against_epochs() {
    let (mut fixture, mut a, mut b) = pair();
    let t = fixture.topics.id("t");
    let check = |fixture: &ConsumerFixture, member: &str, epoch| fixture.group.check_commit(member, epoch, true);
    assert_eq!(check(&fixture, "a", a.epoch), Ok(CommitScope::All));
    assert_eq!(check(&fixture, "a", a.epoch + 1), Err(ErrorCode::StaleMemberEpoch));
    assert_eq!(check(&fixture, "x", a.epoch), Err(ErrorCode::UnknownMemberId));
    assert_eq!(
        check(&fixture, "", -1),
        Err(ErrorCode::UnknownMemberId),
        "a non-member should not commit to a non-empty group"
    );
    assert_eq!(fixture.group.check_commit("a", a.epoch, false), Err(ErrorCode::UnsupportedVersion));
    // With an old epoch, a member may commit only partitions that it has owned since that epoch.
    assert_eq!(check(&fixture, "a", 2), Ok(CommitScope::AssignedOnly(ErrorCode::StaleMemberEpoch)));
    let first = *a.owned[&t].first().expect("member should own a partition");
    assert!(fixture.group.is_assigned_since("a", 2, t, first));
    assert!(
        !fixture.group.is_assigned_since("b", 2, t, *b.owned[&t].first().expect("member should own a partition")),
        "the partition was assigned after epoch 2"
    );
    assert!(!fixture.group.is_assigned_since("a", 2, t, *b.owned[&t].first().expect("member should own a partition")));
    assert_eq!(fixture.group.check_fetch(Some("a"), a.epoch), Ok(()));
    assert_eq!(fixture.group.check_fetch(Some("a"), 2), Err(ErrorCode::StaleMemberEpoch));
    assert_eq!(fixture.group.check_fetch(Some("x"), 1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(fixture.group.check_fetch(None, -1), Ok(()));
    for client in [&mut a, &mut b] {
        fixture.heartbeat(Heartbeat { member_epoch: -1, ..client.minimal_request() }).expect("member should leave");
    }
    assert_eq!(check(&fixture, "", -1), Ok(CommitScope::All));
}

#[test]
fn instance_id_is_reusable_after_member_changes_it() {
    let mut fixture = ConsumerFixture::new(&[("t", 4)]);
    let mut a = Client::new("a", &["t"]).with_instance_id("i");
    a.heartbeat(&mut fixture).expect("member should join");
    let mut renamed = Client::new("a", &["t"]).with_instance_id("j");
    renamed.heartbeat(&mut fixture).expect("member should rejoin with a different instance ID");
    assert_eq!(error_code(fixture.heartbeat(a.minimal_request())), ErrorCode::UnknownMemberId);
    let mut b = Client::new("b", &["t"]).with_instance_id("i");
    b.heartbeat(&mut fixture).expect("the old instance ID should be available");
    stabilize(&mut fixture, &mut [&mut renamed, &mut b]);
    fixture.restart();
    stabilize(&mut fixture, &mut [&mut renamed, &mut b]);
}

#[test]
fn rejoin_before_leave_is_stored_clears_old_target() {
    let mut fixture = ConsumerFixture::new(&[("t", 4)]);
    let mut a = Client::new("a", &["t"]);
    stabilize(&mut fixture, &mut [&mut a]);
    assert_eq!(fixture.stored().targets().count(), 1);
    fixture.settings.assignment_interval_ms = 1_000_000;
    fixture.heartbeat_unstored(Heartbeat { member_epoch: -1, ..a.minimal_request() }).expect("member should leave");
    let restarted = fixture.heartbeat(Client::new("a", &["t"]).full_request()).expect("member should join");
    assert_eq!(restarted.assignment, Some(Default::default()), "the assignment interval should delay the new target");
    let stored: Vec<_> = fixture.stored().targets().map(|target| target.topics.len()).collect();
    assert_eq!(stored, [0]);
}

/// A timer can fire after the deadline that it was set for has been extended or cancelled.
#[test]
fn stale_timer_has_no_effect() {
    let fire_stale_timer = |fixture: &mut ConsumerFixture, ms: i64| {
        let before = (format!("{:?}", fixture.group), fixture.writes);
        assert_eq!(fixture.advance(ms), []);
        assert_eq!((format!("{:?}", fixture.group), fixture.writes), before);
    };
    let mut fixture = ConsumerFixture::new(&[("t", 2)]);
    let (mut first, mut second) = (Client::new("first", &["t"]), Client::new("second", &["t"]));
    stabilize(&mut fixture, &mut [&mut first]);
    // The second member's join makes the first member revoke a partition. The first member's timeout for that
    // revocation starts with its next heartbeat.
    second.heartbeat(&mut fixture).unwrap();
    first.heartbeat(&mut fixture).unwrap();
    let revocation_start_ms = fixture.now_ms;
    stabilize(&mut fixture, &mut [&mut first, &mut second]);
    // Both members send a heartbeat just before their sessions would expire.
    while fixture.now_ms < revocation_start_ms + i64::from(REBALANCE_MS) {
        fixture.now_ms += SESSION_MS - 1;
        first.heartbeat(&mut fixture).unwrap();
        second.heartbeat(&mut fixture).unwrap();
        fire_stale_timer(&mut fixture, 1);
    }
    assert_eq!((first.owned_names(&fixture).len(), second.owned_names(&fixture).len()), (1, 1));
    fixture.with(|group, _| group.shut_down());
    fixture.now_ms += 10 * SESSION_MS;
    assert_eq!(fixture.group.next_deadline_ms(), None);
}

/// Handles a heartbeat, but leaves the computation that it may cause to the caller.
fn heartbeat_without_work(fixture: &mut ConsumerFixture, request: Heartbeat) -> chronik_coordinator::HeartbeatResult {
    fixture.with(|group, view| group.heartbeat(view, request, String::new())).expect("heartbeat should succeed")
}

#[test]
fn large_assignment_is_computed_outside_the_heartbeat_while_the_group_changes() {
    let mut fixture = ConsumerFixture::new(&[("large", 20_000)]);
    let [a, b] = ["a", "b"].map(|id| Client::new(id, &["large"]).with_instance_id(id));
    let joined = heartbeat_without_work(&mut fixture, a.full_request());
    assert_eq!((joined.member_epoch, joined.assignment), (1, Some(Default::default())));
    let mut work = fixture.with(|group, view| group.pending_work(view)).expect("the assignment should be pending");

    // During the computation, one member joins and the other restarts with a new member ID.
    heartbeat_without_work(&mut fixture, b.full_request());
    heartbeat_without_work(&mut fixture, Heartbeat { member_epoch: -2, ..a.full_request() });
    heartbeat_without_work(&mut fixture, Heartbeat { member_id: "a2".into(), ..a.full_request() });
    let target_sizes = |fixture: &mut ConsumerFixture| {
        ["a2", "b"].map(|id| fixture.member(id).expect("member should exist").target.values().flatten().count())
    };
    fixture.with(|group, view| {
        while !work.step(view) {}
        group.complete_work(view, work);
    });
    assert_eq!((target_sizes(&mut fixture), fixture.state()), ([20_000, 0], "Assigning"));
    fixture.heartbeat(b.full_request()).expect("heartbeat should succeed");
    fixture.restart();
    assert_eq!(target_sizes(&mut fixture), [10_000, 10_000]);
}

#[test]
fn stored_regex_is_not_evaluated_when_the_group_is_loaded() {
    let mut fixture = ConsumerFixture::new(&[("t", 1)]);
    let mut a = Client { regex: Some("t".into()), ..Client::new("a", &[]) };
    stabilize(&mut fixture, &mut [&mut a]);
    let mut member = fixture.stored().members().next().expect("member should be stored").clone();
    member.subscribed_regex = Some("(a{1000}){1000}".into());
    fixture.disk.apply(fixture.disk.offset() + 1, LeaderEpoch(0), &[chronik_metadata::Record::ConsumerMember(member)]);
    fixture.restart();
    assert_eq!(fixture.group.subscribed_topics().into_iter().collect::<Vec<_>>(), ["t"]);
    fixture.heartbeat(a.minimal_request()).expect("the first heartbeat should start the resolution");
    assert_eq!(error_code(fixture.heartbeat(a.minimal_request())), ErrorCode::InvalidRegularExpression);
}
