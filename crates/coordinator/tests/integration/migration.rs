//! Scenario tests for protocol upgrades and downgrades, and for groups with members of both protocols.

use chronik_coordinator::{
    Assignment, ClassicGroup, ClassicSettings, ClassicState, CommitScope, ConsumerGroup, ConsumerGroupError, Effects,
    Heartbeat, JoinRequest, LeavingMember, MemberTimeout, Migration, Protocol,
};
use chronik_metadata::record::{GroupMember, GroupRecord};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::PartitionId;

use crate::consumer_fixture::classic::*;
use crate::consumer_fixture::*;

const CLASSIC: ClassicSettings = ClassicSettings {
    min_session_timeout_ms: 6_000,
    max_session_timeout_ms: 1_800_000,
    max_size: usize::MAX,
    initial_rebalance_delay_ms: 0,
};
const GENERATION: i32 = 7;

/// Creates a stable classic group in which `a` and `b` share the four partitions of topic `t`.
fn classic_pair() -> (ConsumerFixture, ClassicGroup, ClassicClient, ClassicClient) {
    let fixture = ConsumerFixture::new(&[("t", 4)]);
    let half = |partitions: std::ops::Range<i32>| {
        PartitionsByName::from([("t".to_owned(), partitions.map(PartitionId).collect())])
    };
    let clients = [("a", half(0..2)), ("b", half(2..4))].map(|(name, owned)| ClassicClient {
        generation: GENERATION,
        owned: fixture.by_id(&owned),
        ..ClassicClient::new(name, &["t"])
    });
    let members = clients.iter().map(|client| GroupMember {
        member_id: client.member_id.clone(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        metadata: subscription(&client.topics, &PartitionsByName::new()),
        assignment: assignment_bytes(&fixture.by_name(&client.owned)),
    });
    let stored = GroupRecord {
        protocol_type: Some("consumer".into()),
        generation: GENERATION,
        protocol: Some("range".into()),
        leader: Some("a".into()),
        members: members.collect(),
        ..GroupRecord::default()
    };
    let group = ClassicGroup::restore(CLASSIC, &stored, 0);
    let [a, b] = clients;
    (fixture, group, a, b)
}

fn upgrade(fixture: &mut ConsumerFixture, classic: &ClassicGroup) -> Result<(), ConsumerGroupError> {
    fixture.group = fixture.with(|_, view| ConsumerGroup::upgraded(view, classic))?;
    fixture.store();
    Ok(())
}

/// Creates a stable consumer group with classic members `a` and `b` and consumer protocol member `c`.
fn mixed() -> (ConsumerFixture, ClassicClient, ClassicClient, Client) {
    let (mut fixture, classic, mut a, mut b) = classic_pair();
    upgrade(&mut fixture, &classic).expect("migration should be allowed");
    let mut c = Client::new("c", &["t"]);
    stabilize_mixed(&mut fixture, &mut [&mut a, &mut b], &mut [&mut c]);
    (fixture, a, b, c)
}

fn stabilize_mixed(fixture: &mut ConsumerFixture, classic: &mut [&mut ClassicClient], new: &mut [&mut Client]) {
    for _ in 0..20 {
        let before = fixture.writes;
        fixture.now_ms += 1_000;
        for client in new.iter_mut() {
            client
                .heartbeat(fixture)
                .unwrap_or_else(|rejection| panic!("heartbeat of member {} failed: {rejection:?}", client.member_id));
        }
        for client in classic.iter_mut() {
            client
                .heartbeat(fixture)
                .unwrap_or_else(|error| panic!("heartbeat of classic member {} failed: {error:?}", client.member_id));
        }
        let mut owned: Vec<_> = classic.iter().flat_map(|client| client.owned_names(fixture)).collect();
        owned.extend(new.iter().flat_map(|client| client.owned_names(fixture)));
        let all = owned.len();
        owned.sort_unstable();
        owned.dedup();
        assert_eq!(owned.len(), all, "no partition should have two owners");
        if fixture.writes == before {
            assert_eq!((fixture.state(), all), ("Stable", 4));
            return;
        }
    }
    panic!("group did not converge: {:?}", fixture.group);
}

#[test]
fn consumer_member_shares_partitions_with_classic_members() {
    let (mut fixture, a, b, c) = mixed();
    let counts = [a.owned_names(&fixture).len(), b.owned_names(&fixture).len(), c.owned_names(&fixture).len()];
    assert_eq!((counts.iter().sum::<usize>(), counts.iter().min()), (4, Some(&1)));
    assert!(fixture.member("a").expect("member should be in the group").record.classic.is_some());
    assert!(fixture.member("c").expect("member should be in the group").record.classic.is_none());
    assert!(c.epoch > GENERATION, "epoch {} should be above the last classic generation", c.epoch);
}

#[test]
fn mixed_group_with_eager_members_converges() {
    let (mut fixture, classic, a, b) = classic_pair();
    upgrade(&mut fixture, &classic).expect("migration should be allowed");
    let (mut a, mut b) = (ClassicClient { eager: true, ..a }, ClassicClient { eager: true, ..b });
    let mut c = Client::new("c", &["t"]);
    stabilize_mixed(&mut fixture, &mut [&mut a, &mut b], &mut [&mut c]);
}

#[test]
fn upgrade_by_itself_causes_no_rebalance() {
    let (mut fixture, classic, mut a, mut b) = classic_pair();
    upgrade(&mut fixture, &classic).expect("migration should be allowed");
    let writes = fixture.writes;
    a.heartbeat(&mut fixture).expect("heartbeat should succeed after the upgrade");
    b.heartbeat(&mut fixture).expect("heartbeat should succeed after the upgrade");
    assert_eq!((fixture.writes, fixture.group.epoch(), fixture.state()), (writes, GENERATION, "Stable"));
}

#[test]
fn upgrade_during_rebalance_preserves_ownership() {
    let (mut fixture, mut classic, a, b) = classic_pair();
    for (waiter, client) in (0..).zip([&a, &b]) {
        let metadata = subscription(&client.topics, &fixture.by_name(&client.owned));
        let join = JoinRequest {
            member_id: client.member_id.clone(),
            instance_id: None,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "range".into(), metadata }],
            requires_member_id: false,
            can_skip_assignment: true,
            reason: String::new(),
        };
        classic.join(0, join, String::new(), waiter, &mut Effects::default());
    }
    assert_eq!(classic.state(), ClassicState::CompletingRebalance);
    classic.leave(0, &[LeavingMember { member_id: "b".into(), ..LeavingMember::default() }], &mut Effects::default());
    upgrade(&mut fixture, &classic).expect("migration should be allowed");
    let mut c = Client::new("c", &["t"]);
    c.heartbeat(&mut fixture).expect("member should join");
    let taken: Vec<_> =
        c.owned_names(&fixture).into_iter().filter(|partition| a.owned_names(&fixture).contains(partition)).collect();
    assert!(taken.is_empty(), "partitions owned by both members: {taken:?}");
}

#[test]
fn upgrade_respects_migration_policy_and_max_size() {
    let (mut fixture, classic, ..) = classic_pair();
    for migration in [Migration::Disabled, Migration::Downgrade] {
        fixture.settings.migration = migration;
        assert_eq!(
            upgrade(&mut fixture, &classic).expect_err("migration should be rejected").error,
            ErrorCode::GroupIdNotFound
        );
    }
    fixture.settings.migration = Migration::Upgrade;
    fixture.settings.max_size = 1;
    assert_eq!(
        upgrade(&mut fixture, &classic).expect_err("migration should be rejected").error,
        ErrorCode::GroupIdNotFound
    );
    fixture.settings.max_size = 2;
    upgrade(&mut fixture, &classic).expect("migration should be allowed");
}

#[test]
fn group_downgrades_when_only_classic_members_remain() {
    let (mut fixture, a, b, c) = mixed();
    let downgraded = |fixture: &mut ConsumerFixture| {
        let mut out = Effects::default();
        let classic = fixture.with(|group, view| group.downgraded(view, CLASSIC, true, &mut out));
        classic.map(|classic| (classic, out))
    };
    assert!(downgraded(&mut fixture).is_none(), "a consumer protocol member should prevent the downgrade");
    fixture.heartbeat(Heartbeat { member_epoch: -1, ..c.minimal_request() }).expect("member should leave");
    fixture.settings.migration = Migration::Upgrade;
    assert!(downgraded(&mut fixture).is_none(), "migration should be rejected");
    fixture.settings.migration = Migration::Downgrade;
    let (mut classic, out) = downgraded(&mut fixture).expect("migration should be allowed");
    assert_eq!(
        (classic.state(), classic.generation()),
        (ClassicState::PreparingRebalance, fixture.group.target_epoch())
    );
    let stored = out.store.expect("group should be stored");
    assert_eq!((stored.members.len(), stored.protocol.as_deref()), (2, Some("range")));
    for client in [a, b] {
        let beat = classic.heartbeat(fixture.now_ms, &client.member_id, None, client.generation);
        assert_eq!(
            beat,
            Err(ErrorCode::RebalanceInProgress),
            "classic members should be asked to rejoin after the downgrade"
        );
    }
}

#[test]
fn classic_member_expires_on_session_or_rejoin_timeout() {
    let (mut fixture, mut a, b, mut c) = mixed();
    fixture.now_ms += 9_000;
    a.heartbeat(&mut fixture).expect("heartbeat should succeed");
    c.heartbeat(&mut fixture).expect("heartbeat should succeed");
    assert_eq!(
        fixture.advance(1_000),
        [("b".to_owned(), MemberTimeout::Session)],
        "a classic member should expire after its own session timeout"
    );
    let mut rejoining = b;
    assert_eq!(rejoining.heartbeat(&mut fixture), Err(ErrorCode::UnknownMemberId));
    rejoining.owned = Assignment::new();
    rejoining.rejoin(&mut fixture).expect("member should rejoin");
    stabilize_mixed(&mut fixture, &mut [&mut a, &mut rejoining], &mut [&mut c]);
    // Member `b` keeps sending heartbeats but ignores the request to rejoin.
    fixture.topics.put("t", 9);
    let deadline_ms = fixture.now_ms + 60_000;
    let mut expired = Vec::new();
    while fixture.now_ms <= deadline_ms + 1_000 {
        expired.extend(fixture.advance(5_000));
        let _ = a.heartbeat(&mut fixture);
        let _ = c.heartbeat(&mut fixture);
        let generation = rejoining.generation;
        let _ = fixture.with(|group, view| group.heartbeat_classic(view, "b", None, generation));
    }
    assert_eq!(expired, [("b".to_owned(), MemberTimeout::Rebalance)]);
}

#[test]
fn classic_member_identity_is_validated() {
    let (mut fixture, a, _, c) = mixed();
    let mut beat = |member: &str, instance: Option<&str>, generation| {
        fixture.with(|group, view| group.heartbeat_classic(view, member, instance, generation))
    };
    assert_eq!(beat("a", None, a.generation), Ok(()));
    assert_eq!(beat("a", None, a.generation - 1), Err(ErrorCode::IllegalGeneration));
    assert_eq!(beat("x", None, a.generation), Err(ErrorCode::UnknownMemberId));
    assert_eq!(beat("a", Some("i"), a.generation), Err(ErrorCode::UnknownMemberId));
    assert_eq!(
        beat("c", None, c.epoch),
        Err(ErrorCode::UnknownMemberId),
        "a consumer protocol member should not be able to use Heartbeat"
    );
    assert_eq!(fixture.group.check_commit("a", a.generation, false), Ok(CommitScope::All));
    assert_eq!(fixture.group.check_commit("a", a.generation + 1, true), Err(ErrorCode::IllegalGeneration));
    assert_eq!(fixture.group.check_fetch(Some("a"), a.generation - 1), Err(ErrorCode::IllegalGeneration));
    let join = |fixture: &mut ConsumerFixture, client: &ClassicClient| {
        let join = client.join(fixture);
        fixture.with(|group, view| group.join_classic(view, join, "new".into())).map(|joined| joined.error)
    };
    let mut newcomer = ClassicClient::new("", &["t"]);
    fixture.settings.migration = Migration::Disabled;
    assert_eq!(join(&mut fixture, &newcomer), Err(ErrorCode::InconsistentGroupProtocol));
    fixture.settings.migration = Migration::Bidirectional;
    newcomer.member_id = "d".into();
    newcomer.instance = Some("i".into());
    assert_eq!(
        join(&mut fixture, &newcomer),
        Err(ErrorCode::UnknownMemberId),
        "a member ID with an unknown instance ID should be rejected"
    );
    let leave = |id: &str| LeavingMember { member_id: id.to_owned(), ..LeavingMember::default() };
    let left = fixture.with(|group, _| group.leave_classic(&[leave("a"), leave("x")]));
    assert_eq!(left, [Ok(()), Err(ErrorCode::UnknownMemberId)]);
}

#[test]
fn static_member_keeps_partitions_when_upgraded() {
    let (mut fixture, _, mut b, mut c) = mixed();
    let leaving = LeavingMember { member_id: "a".into(), ..LeavingMember::default() };
    fixture
        .with(|group, _| group.leave_classic(&[leaving]))
        .pop()
        .expect("LeaveGroup should return one result")
        .expect("member should leave");
    let mut static_member = ClassicClient { instance: Some("i".into()), ..ClassicClient::new("", &["t"]) };
    let join = static_member.join(&fixture);
    let joined = fixture.with(|group, view| group.join_classic(view, join, "s".into())).expect("member should join");
    static_member.member_id = joined.member_id;
    static_member.rejoin(&mut fixture).expect("a repeated JoinGroup should succeed");
    stabilize_mixed(&mut fixture, &mut [&mut b, &mut static_member], &mut [&mut c]);
    let previous = static_member.owned.clone();
    let mut new = Client::new("n", &["t"]).with_instance_id("i");
    new.heartbeat(&mut fixture).expect("the consumer protocol member should replace the classic static member");
    assert_eq!(new.owned, previous);
    assert_eq!(static_member.heartbeat(&mut fixture), Err(ErrorCode::FencedInstanceId));
    stabilize_mixed(&mut fixture, &mut [&mut b], &mut [&mut c, &mut new]);
}

#[test]
fn restart_is_transparent_to_classic_members() {
    let (mut fixture, mut a, mut b, mut c) = mixed();
    let writes = fixture.writes;
    fixture.restart();
    assert_eq!(fixture.advance(9_999), []);
    stabilize_mixed(&mut fixture, &mut [&mut a, &mut b], &mut [&mut c]);
    assert_eq!(fixture.writes, writes);
}

#[test]
fn static_member_downgrade_causes_no_rebalance() {
    let mut fixture = ConsumerFixture::new(&[("t", 4)]);
    let mut c = Client::new("c", &["t"]).with_instance_id("i");
    stabilize_mixed(&mut fixture, &mut [], &mut [&mut c]);
    let mut static_member = ClassicClient { instance: Some("i".into()), ..ClassicClient::new("", &["t"]) };
    let join = static_member.join(&fixture);
    let joined = fixture.with(|group, view| group.join_classic(view, join, "s".into())).expect("member should join");
    static_member.member_id = joined.member_id;
    let mut out = Effects::default();
    let downgraded = fixture.with(|group, view| group.downgraded(view, CLASSIC, false, &mut out));
    let mut classic = downgraded.expect("a group with only classic members should downgrade");
    assert_eq!((classic.state(), classic.generation()), (ClassicState::Stable, joined.generation));
    assert_eq!(classic.heartbeat(fixture.now_ms, "s", Some("i"), joined.generation), Ok(()));
    let stored = out.store.expect("group should be stored");
    let all = PartitionsByName::from([("t".to_owned(), PartitionId::range(4).collect())]);
    assert_eq!(stored.members[0].assignment, assignment_bytes(&all), "the assignment should be unchanged");
}

#[test]
fn downgrade_of_unstable_group_triggers_rebalance() {
    let (mut fixture, ..) = mixed();
    fixture.topics.put("t", 6);
    let leaving = LeavingMember { member_id: "c".into(), ..LeavingMember::default() };
    fixture
        .with(|group, _| group.leave_classic(&[leaving]))
        .pop()
        .expect("LeaveGroup should return one result")
        .expect("member should leave");
    let mut out = Effects::default();
    let downgraded = fixture.with(|group, view| group.downgraded(view, CLASSIC, false, &mut out));
    assert_eq!(downgraded.map(|classic| classic.state()), Some(ClassicState::PreparingRebalance));
}

#[test]
fn rejoin_timeout_is_cancelled_when_member_upgrades() {
    let (mut fixture, a, mut b, mut c) = mixed();
    fixture.topics.put("t", 5);
    let result = fixture.with(|group, view| group.heartbeat_classic(view, "a", None, a.generation));
    assert_eq!(result, Err(ErrorCode::RebalanceInProgress), "the classic member should be asked to rejoin");
    let mut a = Client { epoch: a.generation, owned: a.owned, ..Client::new("a", &["t"]) };
    let deadline_ms = fixture.now_ms + 60_000;
    while fixture.now_ms <= deadline_ms {
        assert_eq!(fixture.advance(2_000), []);
        a.heartbeat(&mut fixture).expect("heartbeat should succeed after switching protocols");
        b.heartbeat(&mut fixture).expect("heartbeat should succeed");
        c.heartbeat(&mut fixture).expect("heartbeat should succeed");
    }
    assert!(fixture.member("a").expect("member should be in the group").record.classic.is_none());
}
