//! What somebody tries who has not logged in, or has and wants more. Of what is ours alone: none of this is asked of Apache Kafka.

use chronik_protocol::messages::*;
use chronik_protocol::peer::{Ask, PeerRequest};
use chronik_protocol::{Uuid, api};
use chronik_wire_tests::errors::*;

use crate::rights::{User, acl_filter, broker, fetch, text, topic};

const ALL: i8 = 2;
const EVERY_TOPIC: (i8, &str, i8) = (2, "*", 3);

#[test]
fn who_has_not_logged_in_is_answered_by_no_api_but_those_for_that() {
    let broker = broker();
    let calls = api::TABLE.iter().flat_map(|api| (api.min..=api.max).map(move |version| (api, version)));
    let is_for_that = |name| ["ApiVersions", "SaslHandshake", "SaslAuthenticate"].contains(&name);
    // All at once: each is kept waiting a while.
    let send = |(api, version): (&'static api::Api, i16)| {
        let mut conn = broker.connect().expect("a connection");
        let header = [&api.key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 60]].concat();
        conn.send(&[&64u32.to_be_bytes()[..], &header].concat()).expect("sent");
        (api.name, version, conn)
    };
    let calls: Vec<_> = calls.filter(|(api, _)| !is_for_that(api.name)).collect();
    for some in calls.chunks(50) {
        for (name, version, mut conn) in some.iter().copied().map(send).collect::<Vec<_>>() {
            assert!(matches!(conn.recv(), Err(chronik_wire_tests::conn::WireError::Closed)), "{name} {version}");
        }
    }
}

/// CVE-2018-1288
#[test]
fn a_user_who_poses_as_a_node_gets_nothing() {
    let broker = broker();
    if broker.is_oracle() {
        return;
    }
    let mut admin = User::log_in(&broker, "admin");
    admin.create(&["posed".to_owned()]);
    assert_eq!(admin.produce("posed").responses[0].partition_responses[0].error_code, NONE);
    let topics = admin.ask(12, MetadataRequest::default().with_topics(None)).expect("an answer").topics;
    let id = topics.iter().find(|known| known.name == Some(topic("posed"))).expect("it is there").topic_id;
    let error = |user: &str, version, request: FetchRequest| {
        let answer = User::log_in(&broker, user).ask(version, request).expect("an answer");
        let partition = &answer.responses[0].partitions[0];
        assert!(partition.error_code == NONE || partition.records.as_ref().is_none_or(|records| records.is_empty()));
        partition.error_code
    };
    let as_replica = |replica| {
        let state = fetch_request::ReplicaState::default().with_replica_id(BrokerId(replica)).with_replica_epoch(1);
        fetch(15, "", id, 0).with_replica_state(state)
    };
    for replica in [1, 2, -2] {
        assert_eq!(error("nobody", 15, as_replica(replica)), TOPIC_AUTHORIZATION_FAILED, "{replica}");
        let old = fetch(12, "posed", id, 0).with_replica_id(BrokerId(replica));
        assert_eq!(error("nobody", 12, old), TOPIC_AUTHORIZATION_FAILED, "{replica}");
    }
    admin.acl("reader", true, ALL, EVERY_TOPIC);
    assert_eq!(error("reader", 15, fetch(15, "", id, 0)), NONE);
    assert_eq!(error("reader", 15, as_replica(2)), TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(error("reader", 12, fetch(12, "__meta", Uuid::nil(), 0)), TOPIC_AUTHORIZATION_FAILED);
    for ask in [Ask::Greeting, Ask::Log, Ask::Decision, Ask::Piece] {
        let (cluster_id, body) = (String::new(), Default::default());
        let mut reader = User::log_in(&broker, "reader");
        let request = PeerRequest { correlation_id: 1, cluster_id, ask, link: 1, connection: 1, body };
        reader.conn.send(&request.encode()).expect("sent");
        assert!(reader.conn.recv().is_err(), "{ask:?}");
    }
    let said = broker.log();
    assert!(said.contains("User:reader speaks as a node") && said.contains("User:nobody speaks as a node"), "{said}");
}

#[test]
fn no_change_is_hidden_from_the_audit_behind_others() {
    let broker = broker();
    if broker.is_oracle() {
        return;
    }
    let acl = |user: &str| {
        let acl = create_acls_request::AclCreation::default().with_resource_type(2).with_resource_pattern_type(3);
        let acl = acl.with_resource_name(text("t")).with_host(text("*")).with_operation(ALL).with_permission_type(3);
        acl.with_principal(text(format!("User:{user}")))
    };
    let behind = |copies, user| {
        let request =
            CreateAclsRequest::default().with_creations([vec![acl("harmless"); copies], vec![acl(user)]].concat());
        User::log_in(&broker, "admin").ask(3, request)
    };
    assert!(behind(10_000, "backdoor").is_ok() && behind(50_000, "another").is_err());
    let told = |user| broker.log().matches(&format!("ALLOW User:{user} ")).count();
    assert_eq!((told("harmless"), told("backdoor")), (1, 1));
    let all = DeleteAclsRequest::default().with_filters(vec![acl_filter("t")]);
    let deleted = User::log_in(&broker, "admin").ask(3, all).expect("an answer");
    assert_eq!(deleted.filter_results[0].matching_acls.len(), 2, "nothing came of what was refused");
}

/// Each refused topic was put back by a search through all groups.
#[test]
fn offsets_of_very_many_groups_are_refused_each_in_its_place() {
    const GROUPS: usize = 50_000;
    const EVERY_GROUP: (i8, &str, i8) = (3, "*", 3);
    let broker = broker();
    if broker.is_oracle() {
        return;
    }
    User::log_in(&broker, "admin").acl("reader", true, ALL, EVERY_GROUP);
    let group = |number: usize| {
        let hidden = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(topic(number.to_string()));
        let group = offset_fetch_request::OffsetFetchRequestGroup::default();
        group
            .with_group_id(GroupId(text(number.to_string())))
            .with_topics(Some(vec![hidden.with_partition_indexes(vec![0])]))
    };
    let request = OffsetFetchRequest::default().with_groups((0..GROUPS).map(group).collect());
    let groups = User::log_in(&broker, "reader").ask(8, request).expect("an answer").groups;
    assert_eq!(groups.len(), GROUPS);
    for group in groups {
        let told: Vec<_> = group.topics.iter().map(|topic| (&topic.name.0, topic.partitions[0].error_code)).collect();
        assert_eq!(told, [(&group.group_id.0, TOPIC_AUTHORIZATION_FAILED)]);
    }
}
