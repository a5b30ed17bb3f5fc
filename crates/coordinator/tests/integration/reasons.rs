//! Tests the reasons that groups give for their rebalances.

use chronik_coordinator::{ClassicSettings, Effects, Heartbeat, JoinRequest, LeavingMember, Protocol};
use chronik_protocol::error::ErrorCode;

use crate::common::{self, ClassicFixture, SETTINGS, join, protocols, static_join};
use crate::consumer_fixture::classic::{ClassicClient, PartitionsByName, subscription};
use crate::consumer_fixture::{self, Client, ConsumerFixture};

const SESSION_TIMEOUT: &str = "was removed because its session timed out";
const REBALANCE_TIMEOUT: &str = "was removed because it exceeded the rebalance timeout (max.poll.interval.ms)";

fn sentence(member_id: &str, change: &str) -> String {
    format!("Member {member_id} (client ID client, host /127.0.0.1) {change}.")
}

/// Returns a stable classic group whose only member is `m1`.
fn stable(first: JoinRequest) -> ClassicFixture {
    let mut fixture = ClassicFixture::new(SETTINGS);
    fixture.join_single_member(first);
    assert_eq!(fixture.group.take_rebalance_reason(), sentence("m1", "joined"));
    fixture
}

/// Lets the leader complete the rebalance, and returns its reason.
fn complete(fixture: &mut ClassicFixture) -> String {
    assert_eq!(fixture.group.take_rebalance_reason(), "", "the reason belongs to the record of the new generation");
    let leader = fixture.group.leader().expect("the group has a leader").to_owned();
    fixture.sync(&leader, fixture.group.generation(), &[]).expect("the assignment is stored");
    fixture.group.take_rebalance_reason()
}

#[test]
fn classic_join_is_the_reason_and_the_rejoins_that_follow_are_not() {
    let mut fixture = stable(join(""));
    fixture.begin_join(JoinRequest { reason: format!("a\nb{}", "é".repeat(200)), ..join("") });
    fixture.join(JoinRequest { reason: "the group is rebalancing".to_owned(), ..join("m1") });
    let change = format!("joined, with the reason \"a b{}...\"", "é".repeat(126));
    assert_eq!(complete(&mut fixture), sentence("m2", &change));
}

#[test]
fn classic_rejoin_distinguishes_a_new_subscription() {
    let subscribe = |member_id, topic: &str| {
        let metadata = subscription(&[topic.to_owned()], &PartitionsByName::new());
        JoinRequest { protocols: vec![Protocol { name: "range".into(), metadata }], ..join(member_id) }
    };
    let mut fixture = stable(subscribe("", "a"));
    for change in ["changed its subscription", "requested a rebalance"] {
        fixture.join(subscribe("m1", "b"));
        assert_eq!(complete(&mut fixture), sentence("m1", change));
    }
}

#[test]
fn classic_static_restart_is_a_reason_only_if_it_rebalances() {
    let mut fixture = stable(JoinRequest { protocols: protocols(&["range", "sticky"]), ..static_join("", "i") });
    fixture.begin_join(JoinRequest { protocols: protocols(&["range", "sticky"]), ..static_join("", "i") });
    fixture.complete_write(Ok(()));
    fixture.join(JoinRequest { protocols: protocols(&["sticky"]), ..static_join("", "i") });
    assert_eq!(complete(&mut fixture), sentence("m3", "restarted as a static member"));
}

#[test]
fn classic_removals_have_reasons() {
    let leaving = LeavingMember { member_id: "m1".into(), instance_id: None, reason: "closing".into() };
    let removed = LeavingMember { instance_id: Some("i".into()), ..LeavingMember::default() };
    for (member, change) in
        [(leaving, "left, with the reason \"closing\""), (removed, "was removed by an administrator")]
    {
        let mut fixture = stable(static_join("", "i"));
        fixture.group.leave(0, &[member], &mut Effects::default());
        assert_eq!(fixture.group.take_rebalance_reason(), sentence("m1", change));
    }
    let mut fixture = stable(join(""));
    fixture.advance(common::SESSION_MS.into());
    assert_eq!(fixture.group.take_rebalance_reason(), sentence("m1", SESSION_TIMEOUT));

    let mut fixture = stable(JoinRequest { session_timeout_ms: 300_000, ..join("") });
    fixture.begin_join(join(""));
    fixture.advance(common::REBALANCE_MS.into());
    assert_eq!(complete(&mut fixture), [sentence("m2", "joined"), sentence("m1", REBALANCE_TIMEOUT)].join(" "));
}

#[test]
fn classic_group_reports_a_failed_write() {
    let mut fixture = stable(join(""));
    let generation = fixture.join(join("m1")).generation;
    fixture.begin_sync("m1", generation, &[]);
    fixture.group.take_rebalance_reason();
    fixture.complete_write(Err(ErrorCode::CoordinatorNotAvailable));
    fixture.join(join("m1"));
    assert_eq!(complete(&mut fixture), "The coordinator could not store the previous assignment.");
}

#[test]
fn reason_counts_the_changes_that_it_does_not_describe() {
    let mut fixture = ClassicFixture::new(ClassicSettings { initial_rebalance_delay_ms: 1, ..SETTINGS });
    for _ in 0..10 {
        fixture.begin_join(join(""));
    }
    fixture.advance(10);
    let described = ["m1", "m2", "m3"].map(|member_id| sentence(member_id, "joined")).join(" ");
    assert_eq!(complete(&mut fixture), format!("{described} Another 7 changes followed."));
}

#[test]
fn consumer_group_epochs_have_reasons() {
    let mut fixture = ConsumerFixture::new(&[("t", 2), ("u", 1)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    let beat = |client: &mut Client, fixture: &mut ConsumerFixture| client.heartbeat(fixture).expect("it is a member");
    beat(&mut a, &mut fixture);
    beat(&mut a, &mut fixture);
    a.names.push("u".to_owned());
    beat(&mut a, &mut fixture);
    a.assignor = Some("range".to_owned());
    beat(&mut a, &mut fixture);
    fixture.topics.put("t", 4);
    beat(&mut a, &mut fixture);
    beat(&mut b, &mut fixture);
    fixture.heartbeat(Heartbeat { member_epoch: -1, ..b.minimal_request() }).expect("it is a member");
    fixture.advance(consumer_fixture::SESSION_MS);
    let expected = [
        sentence("a", "joined"),
        sentence("a", "changed its subscription"),
        sentence("a", "changed the group's assignor"),
        "The subscribed topics or their partitions changed.".to_owned(),
        sentence("b", "joined"),
        sentence("b", "left"),
        sentence("a", SESSION_TIMEOUT),
    ];
    assert_eq!(fixture.reasons, expected);
}

#[test]
fn downgrade_keeps_the_reason() {
    let mut fixture = ConsumerFixture::new(&[("t", 2)]);
    let (mut consumer, mut classic) = (Client::new("a", &["t"]), ClassicClient::new("c", &["t"]));
    consumer.heartbeat(&mut fixture).expect("it joins");
    classic.rejoin(&mut fixture).expect("it joins");
    assert_eq!(fixture.reasons[1], sentence("c", "joined"));
    fixture.heartbeat_unstored(Heartbeat { member_epoch: -1, ..consumer.minimal_request() }).expect("it leaves");
    let mut downgraded = ClassicFixture::new(SETTINGS);
    let group = fixture.with(|group, view| group.downgraded(view, SETTINGS, true, &mut Effects::default()));
    downgraded.group = group.expect("only a classic member remains");
    downgraded.join(classic.join(&fixture));
    assert_eq!(complete(&mut downgraded), sentence("a", "left") + " The group changed to the classic protocol.");
}
