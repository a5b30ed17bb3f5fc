//! Tests attempts to bypass authentication, authorization or auditing. Most are specific to Chronik and are skipped on
//! Apache Kafka.

use crate::support::errors::*;
use chronik_protocol::messages::*;
use chronik_protocol::peer::PeerRequestType::{Chunk, Controller, Discovery, Poll, Raft, Relay, Report};
use chronik_protocol::{Uuid, api};

use crate::protocol::authorization::{User, acl_filter, broker, fetch, text, topic};
use crate::protocol::trust::{cluster_id, serves_peer_request};

const ALL: i8 = 2;
const EVERY_TOPIC: (i8, &str, i8) = (2, "*", 3);

#[test]
fn only_authentication_apis_are_served_before_authentication() {
    let broker = broker();
    let calls = api::TABLE.iter().flat_map(|api| (api.min..=api.max).map(move |version| (api, version)));
    let is_pre_auth = |name| ["ApiVersions", "SaslHandshake", "SaslAuthenticate"].contains(&name);
    // The requests are sent concurrently, because the broker delays closing each connection.
    let send = |(api, version): (&'static api::Api, i16)| {
        let mut conn = broker.connect().expect("connection should open");
        let header = [&api.key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 60]].concat();
        conn.send(&[&64u32.to_be_bytes()[..], &header].concat()).expect("request should be sent");
        (api.name, version, conn)
    };
    let calls: Vec<_> = calls.filter(|(api, _)| !is_pre_auth(api.name)).collect();
    for chunk in calls.chunks(50) {
        for (name, version, mut conn) in chunk.iter().copied().map(send).collect::<Vec<_>>() {
            assert!(matches!(conn.recv(), Err(crate::support::conn::WireError::Closed)), "{name} {version}");
        }
    }
}

/// A client must not gain access by fetching as a replica (CVE-2018-1288) or by sending inter-node requests.
#[test]
fn client_cannot_impersonate_a_node() {
    let broker = broker();
    if broker.is_apache_kafka() {
        return;
    }
    let mut admin = User::authenticate(&broker, "admin");
    admin.create(&["posed".to_owned()]);
    assert_eq!(admin.produce("posed").responses[0].partition_responses[0].error_code, NONE);
    let topics =
        admin.call(12, MetadataRequest::default().with_topics(None)).expect("request should get a response").topics;
    let id = topics.iter().find(|entry| entry.name == Some(topic("posed"))).expect("topic should exist").topic_id;
    let error = |user: &str, version, request: FetchRequest| {
        let response = User::authenticate(&broker, user).call(version, request).expect("request should get a response");
        let partition = &response.responses[0].partitions[0];
        assert!(partition.error_code == NONE || partition.records.as_ref().is_none_or(|records| records.is_empty()));
        partition.error_code
    };
    let as_replica = |replica| {
        let state = fetch_request::ReplicaState::default().with_replica_id(BrokerId(replica)).with_replica_epoch(1);
        fetch(15, "", id, 0).with_replica_state(state)
    };
    for replica in [1, 2, -2] {
        assert_eq!(error("guest", 15, as_replica(replica)), TOPIC_AUTHORIZATION_FAILED, "{replica}");
        let old = fetch(12, "posed", id, 0).with_replica_id(BrokerId(replica));
        assert_eq!(error("guest", 12, old), TOPIC_AUTHORIZATION_FAILED, "{replica}");
    }
    admin.acl("reader", true, ALL, EVERY_TOPIC);
    assert_eq!(error("reader", 15, fetch(15, "", id, 0)), NONE);
    assert_eq!(error("reader", 15, as_replica(2)), TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(error("reader", 12, fetch(12, "__meta", Uuid::nil(), 0)), TOPIC_AUTHORIZATION_FAILED);
    let cluster_id = cluster_id(&mut admin);
    for kind in [Discovery, Raft, Controller, Chunk, Poll, Relay, Report] {
        assert!(!serves_peer_request(&mut User::authenticate(&broker, "reader"), &cluster_id, kind), "{kind:?}");
    }
    for kind in [Discovery, Relay, Report] {
        assert!(serves_peer_request(&mut User::authenticate(&broker, "admin"), &cluster_id, kind), "{kind:?}");
    }
    let log = broker.log();
    assert!(
        log.contains("User:reader sent an inter-node request but is not authorized")
            && log.contains("User:guest sent an inter-node request but is not authorized"),
        "{log}"
    );
}

#[test]
fn padding_a_request_does_not_hide_changes_from_the_audit_log() {
    let broker = broker();
    if broker.is_apache_kafka() {
        return;
    }
    let acl = |user: &str| {
        let acl = create_acls_request::AclCreation::default().with_resource_type(2).with_resource_pattern_type(3);
        let acl = acl.with_resource_name(text("t")).with_host(text("*")).with_operation(ALL).with_permission_type(3);
        acl.with_principal(text(format!("User:{user}")))
    };
    let create_padded = |copies, user| {
        let request =
            CreateAclsRequest::default().with_creations([vec![acl("harmless"); copies], vec![acl(user)]].concat());
        User::authenticate(&broker, "admin").call(3, request)
    };
    assert!(create_padded(10_000, "backdoor").is_ok() && create_padded(50_000, "another").is_err());
    let audit_count = |user| broker.log().matches(&format!("ALLOW User:{user} ")).count();
    assert_eq!((audit_count("harmless"), audit_count("backdoor")), (1, 1));
    let all = DeleteAclsRequest::default().with_filters(vec![acl_filter("t")]);
    let deleted = User::authenticate(&broker, "admin").call(3, all).expect("request should get a response");
    assert_eq!(deleted.filter_results[0].matching_acls.len(), 2, "the rejected request must not create ACLs");
}

/// An OffsetFetch for many groups must report each unauthorized topic under its own group, without taking time
/// quadratic in the number of groups.
#[test]
fn offset_fetch_for_many_groups_rejects_each_topic_in_its_group() {
    const GROUPS: usize = 50_000;
    const EVERY_GROUP: (i8, &str, i8) = (3, "*", 3);
    let broker = broker();
    if broker.is_apache_kafka() {
        return;
    }
    User::authenticate(&broker, "admin").acl("reader", true, ALL, EVERY_GROUP);
    let group = |number: usize| {
        let hidden = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(topic(number.to_string()));
        let group = offset_fetch_request::OffsetFetchRequestGroup::default();
        group
            .with_group_id(GroupId(text(number.to_string())))
            .with_topics(Some(vec![hidden.with_partition_indexes(vec![0])]))
    };
    let request = OffsetFetchRequest::default().with_groups((0..GROUPS).map(group).collect());
    let groups = User::authenticate(&broker, "reader").call(8, request).expect("request should get a response").groups;
    assert_eq!(groups.len(), GROUPS);
    for group in groups {
        let errors: Vec<_> = group.topics.iter().map(|topic| (&topic.name.0, topic.partitions[0].error_code)).collect();
        assert_eq!(errors, [(&group.group_id.0, TOPIC_AUTHORIZATION_FAILED)]);
    }
}
