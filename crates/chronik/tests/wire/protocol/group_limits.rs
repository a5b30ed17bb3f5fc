//! Tests that one user's groups cannot lock out other users or break their requests.

use std::time::Duration;

use chronik_protocol::api;
use chronik_protocol::messages::*;
use chronik_protocol::request;

use super::authorization::{User, text, topic};
use crate::support::broker::Broker;
use crate::support::errors::*;

const POLICY_VIOLATION: i16 = 44;
const MEMBER_ID_REQUIRED: i16 = 79;

fn join(group_id: &str) -> JoinGroupRequest {
    let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
    let request = JoinGroupRequest::default().with_group_id(GroupId(text(group_id))).with_protocols(vec![protocol]);
    request.with_session_timeout_ms(600_000).with_rebalance_timeout_ms(600_000).with_protocol_type(text("consumer"))
}

fn commit(group_id: &str, metadata_bytes: usize) -> OffsetCommitRequest {
    let partition = offset_commit_request::OffsetCommitRequestPartition::default();
    let partition = partition.with_committed_metadata(Some(text("m".repeat(metadata_bytes))));
    let offsets = offset_commit_request::OffsetCommitRequestTopic::default().with_name(topic("t"));
    let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group_id)));
    request.with_generation_id_or_member_epoch(-1).with_topics(vec![offsets.with_partitions(vec![partition])])
}

#[test]
fn user_that_has_used_up_its_budgets_does_not_affect_other_users() {
    let budgets = ["group.members.max.bytes.per.principal", "group.offsets.max.bytes.per.principal"];
    let broker = Broker::start_with(&[
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"a\" user_b=\"b\";",
        &format!("{}=20000", budgets[0]),
        &format!("{}=20000", budgets[1]),
    ])
    .expect("broker should start");
    let [mut a, mut b] = ["a", "b"].map(|name| User::authenticate(&broker, name));
    a.create(&["t".to_owned()]);
    let join = |user: &mut User, group_id: &str| user.call(5, join(group_id)).expect("response").error_code;
    let commit = |user: &mut User, group_id: &str, bytes| {
        user.call(7, commit(group_id, bytes)).expect("response").topics[0].partitions[0].error_code
    };
    let joins: Vec<_> = (0..20).map(|n| join(&mut a, &format!("joined-{n}"))).collect();
    assert_eq!((joins[0], joins[19]), (MEMBER_ID_REQUIRED, POLICY_VIOLATION));
    let commits: Vec<_> = (0..6).map(|n| commit(&mut a, &format!("committed-{n}"), 4_000)).collect();
    assert_eq!(commits, [NONE, NONE, NONE, NONE, POLICY_VIOLATION, POLICY_VIOLATION]);

    assert_eq!((join(&mut b, "other"), commit(&mut b, "shared", 0)), (MEMBER_ID_REQUIRED, NONE));
    assert_eq!(
        commit(&mut a, "shared", 4_000),
        POLICY_VIOLATION,
        "a user should not be able to spend another's budget"
    );
    assert_eq!(commit(&mut a, "committed-0", 4_000), NONE);

    let metrics = broker.metrics().expect("the broker serves metrics").expect("the scrape should succeed");
    assert!(metrics.contains(&format!("chronik_budget_rejections_total{{setting=\"{}\"}} 3", budgets[1])), "{metrics}");
    for setting in budgets {
        assert!(broker.wait_for_log(0, &format!("or raise {setting}"), Duration::from_secs(10)), "{}", broker.log());
    }
    assert!(broker.log().contains("User:a") && broker.log().matches("used up its budget").count() <= 4);
}

/// Encodes a request, and replaces the characters `~` in its strings with a byte that is invalid in UTF-8.
fn with_invalid_bytes<R: request::Request>(request: &R, version: i16, client_id: &str) -> Vec<u8> {
    let frame = request::encode(request, version, 7, client_id).expect("request should encode");
    frame.iter().map(|byte| if *byte == b'~' { 0xff } else { *byte }).collect()
}

#[test]
fn strings_that_grow_in_conversion_do_not_break_group_listings() {
    let broker = Broker::start_with(&[]).expect("broker should start");
    let connect = || User { conn: broker.connect().expect("connection should open") };
    let (mut admin, mut committer, mut member) = (connect(), connect(), connect());
    admin.create(&["t".to_owned()]);
    let long = "~".repeat(11_000);
    committer.conn.send(&with_invalid_bytes(&commit(&long, 0), 7, "c")).expect("request should be sent");
    assert!(committer.conn.recv().is_err(), "the broker should close the connection");
    member.conn.send(&with_invalid_bytes(&join("g"), 3, &long)).expect("request should be sent");
    member.conn.recv().expect("the member ID should fit in the JoinGroup response");

    let versions = |key| api::by_key(key).map(|row| row.min..=row.max).expect("the API is supported");
    for version in versions(<ListGroupsRequest as request::Request>::KEY) {
        assert_eq!(admin.call(version, ListGroupsRequest::default()).expect("response").groups.len(), 1);
    }
    let describe =
        DescribeGroupsRequest::default().with_groups(vec![GroupId(text("g")), GroupId(text("x".repeat(32_767)))]);
    for version in versions(<DescribeGroupsRequest as request::Request>::KEY) {
        assert_eq!(admin.call(version, describe.clone()).expect("response").groups[0].members.len(), 1);
    }
}
