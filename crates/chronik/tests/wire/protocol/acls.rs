//! Tests of CreateAcls, DescribeAcls and DeleteAcls.

use crate::support::broker::Broker;
use crate::support::conn::Conn;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::protocol::client::connect;

const TOPIC: i8 = 2;
const CLUSTER: i8 = 4;
const MATCH: i8 = 2;
const PREFIXED: i8 = 4;
/// Settings for an authorizer that allows all access to resources without ACLs.
const ALLOW_BY_DEFAULT: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];

pub const READ: Acl<'static> = Acl {
    resource_type: TOPIC,
    name: "acls.one",
    pattern_type: 3,
    principal: "User:alice",
    host: "*",
    operation: 3,
    permission: 3,
};

fn broker() -> Broker {
    Broker::start_with(&ALLOW_BY_DEFAULT).unwrap_or_else(|e| panic!("{e}"))
}

fn create(conn: &mut Conn, version: i16, acls: &[Acl<'_>]) -> Vec<(i16, String)> {
    let response = conn.call(CREATE_ACLS, version, &create_acls(version, acls)).expect("request should get a response");
    let results = responses::create_acls(version, &response).expect("response should parse");
    results.into_iter().map(|(error, text)| (error, text.to_owned())).collect()
}

#[test]
fn acls_are_described_until_they_are_deleted() {
    let broker = broker();
    let mut conn = connect(&broker);
    let prefixed = Acl { name: "acls.", pattern_type: PREFIXED, host: "10.0.0.1", permission: 2, ..READ };
    for version in 1..=3 {
        assert_eq!(create(&mut conn, version, &[READ, prefixed, READ]), vec![(NONE, String::new()); 3]);
        let matching = (TOPIC, Some("acls.one"), MATCH);
        let response = conn
            .call(DESCRIBE_ACLS, version, &describe_acls(version, matching))
            .expect("request should get a response");
        let (error, mut acls) = responses::describe_acls(version, &response).expect("response should parse");
        acls.sort_by_key(|acl| acl.pattern_type);
        assert_eq!((error, acls), (NONE, vec![READ, prefixed]), "version {version}");
        let filters = [(TOPIC, Some("acls."), PREFIXED), (99, None, 1), matching];
        let response =
            conn.call(DELETE_ACLS, version, &delete_acls(version, &filters)).expect("request should get a response");
        let mut deleted = responses::delete_acls(version, &response).expect("response should parse");
        deleted[2].1.sort_by_key(|acl| acl.pattern_type);
        let expected = [(NONE, vec![prefixed]), (INVALID_REQUEST, vec![]), (NONE, vec![READ, prefixed])];
        assert_eq!(deleted, expected, "version {version}");
    }
}

/// The expected messages are those of Apache Kafka 4.3.1.
#[test]
fn invalid_acls_are_rejected() {
    let broker = broker();
    let cluster_acl = Acl { resource_type: CLUSTER, operation: 7, ..READ };
    let cases = [
        (Acl { resource_type: 99, ..READ }, "Invalid resourceType UNKNOWN"),
        (Acl { operation: 99, ..READ }, "Invalid operation UNKNOWN"),
        (Acl { name: "", ..READ }, "Invalid empty resource name"),
        (cluster_acl, "The only valid name for the CLUSTER resource is kafka-cluster"),
    ];
    let acls: Vec<_> = cases.iter().map(|case| case.0).collect();
    let expected: Vec<_> = cases.iter().map(|case| (INVALID_REQUEST, case.1.to_owned())).collect();
    assert_eq!(create(&mut connect(&broker), 3, &acls), expected);
}

/// Once the cluster resource has an ACL, only the principals that it allows can alter or describe ACLs.
#[test]
fn acl_apis_require_cluster_permission() {
    let broker = broker();
    if broker.is_apache_kafka() {
        return; // After creating this ACL, the test could no longer delete it from the shared broker.
    }
    let mut conn = connect(&broker);
    let owned = Acl { resource_type: CLUSTER, name: "kafka-cluster", operation: 2, ..READ };
    assert_eq!(create(&mut conn, 3, &[owned]), [(NONE, String::new())]);
    for (api, body) in [
        (CREATE_ACLS, create_acls(3, &[READ])),
        (DELETE_ACLS, delete_acls(3, &[ANY_ACL])),
        (DESCRIBE_ACLS, describe_acls(3, ANY_ACL)),
    ] {
        let response = conn.call(api, 3, &body).expect("request should get a response");
        assert_eq!(
            responses::error_codes(api, 3, &response).expect("response should parse"),
            [CLUSTER_AUTHORIZATION_FAILED]
        );
    }
}
