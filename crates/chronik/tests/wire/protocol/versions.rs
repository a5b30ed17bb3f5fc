//! Tests the version ranges that ApiVersions advertises. For the main client APIs, also tests that every advertised
//! version gets a response in that version's format.

use crate::support::batch::Batch;
use crate::support::broker::Broker;
use crate::support::conn::{Conn, WireError};
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::protocol::client::*;

/// The key, minimum version and maximum version that the broker must advertise for each API tested here. Produce
/// advertises v0 for compatibility with librdkafka, but only v3+ is served.
const ADVERTISED: [(i16, i16, i16); 22] = [
    (PRODUCE, 0, 13),
    (FETCH, 4, 18),
    (LIST_OFFSETS, 0, 11),
    (METADATA, 0, 13),
    (OFFSET_COMMIT, 2, 10),
    (OFFSET_FETCH, 1, 10),
    (API_VERSIONS, 0, 4),
    (CREATE_TOPICS, 2, 7),
    (DELETE_TOPICS, 1, 6),
    (DELETE_RECORDS, 0, 2),
    (INIT_PRODUCER_ID, 0, 5),
    (OFFSET_FOR_LEADER_EPOCH, 2, 4),
    (DESCRIBE_ACLS, 1, 3),
    (CREATE_ACLS, 1, 3),
    (DELETE_ACLS, 1, 3),
    (DESCRIBE_CONFIGS, 1, 4),
    (DESCRIBE_LOG_DIRS, 1, 5),
    (CREATE_PARTITIONS, 0, 3),
    (DESCRIBE_USER_SCRAM_CREDENTIALS, 0, 0),
    (DESCRIBE_CLUSTER, 0, 2),
    (LIST_TRANSACTIONS, 0, 2),
    (DESCRIBE_TOPIC_PARTITIONS, 0, 0),
];

#[test]
fn api_versions_lists_the_supported_ranges() {
    let broker = broker();
    let mut conn = connect(&broker);
    for version in 0..=4 {
        let body = conn
            .call(API_VERSIONS, version, &api_versions(version, "wire-tests", "1.0"))
            .expect("request should get a response");
        // Flexible versions may carry features in tagged fields, which the parser skips.
        let response = responses::api_versions(version, &body).expect("response should parse");
        assert_eq!(response.error, NONE);
        for row in ADVERTISED {
            let range = response
                .keys
                .iter()
                .find(|k| k.0 == row.0)
                .unwrap_or_else(|| panic!("key {} is not advertised", row.0));
            if broker.is_apache_kafka() {
                // Kafka 4 has removed ListOffsets v0.
                assert!(
                    range.1 <= row.1.max((row.0 == LIST_OFFSETS).into()) && range.2 >= row.2,
                    "key {}: {range:?}",
                    row.0
                );
            } else {
                assert_eq!(*range, row);
            }
        }
    }
}

#[test]
fn every_advertised_version_gets_a_valid_response() {
    let broker = broker();
    let name = "versions";
    let id = topic(&broker, name);
    let mut conn = connect(&broker);
    assert_eq!(write(&mut conn, name, 0, &Batch::of(&[b"a", b"b"])).error, NONE);
    await_coordinator(&mut conn, name);
    let mut failures = Vec::new();
    for (api, first, last) in ADVERTISED {
        let first = match api {
            PRODUCE => 3,
            LIST_OFFSETS if broker.is_apache_kafka() => 1,
            _ => first,
        };
        for version in first..=last {
            let result = connect(&broker).call(api, version, &typical_request(api, version, name, id));
            let codes = result.and_then(|response| Ok(responses::error_codes(api, version, &response)?));
            match codes {
                Ok(codes) if !codes.is_empty() && codes.iter().all(|c| *c == expected_error(api)) => {}
                other => failures.push(format!("key {api} version {version}: {other:?}")),
            }
        }
    }
    assert!(failures.is_empty(), "{}\nlog:\n{}", failures.join("\n"), broker.log());
}

/// Builds a typical request for the test topic. DeleteTopics names a topic that does not exist.
fn typical_request(api: i16, version: i16, name: &str, id: [u8; 16]) -> Vec<u8> {
    let topic = Topic { name, id };
    match api {
        PRODUCE => produce_one(version, topic, 0, &Batch::one(b"v").encode()),
        FETCH => fetch(version, FetchParams::default(), &[(topic, vec![FetchPartition::at(0, 0)])]),
        LIST_OFFSETS => list_offsets(version, 0, name, &[(0, -1, -1)]),
        METADATA => metadata(version, Some(&[Topic::named(name)]), false),
        OFFSET_COMMIT => offset_commit(version, name, topic, &[(0, 1)]),
        OFFSET_FETCH => offset_fetch(version, name, Some((topic, &[0]))),
        API_VERSIONS => api_versions(version, "wire-tests", "1.0"),
        CREATE_TOPICS => create_topics(version, &[NewTopic::new("versions-checked", 2)], true),
        DELETE_TOPICS => delete_topics(version, &[Topic::named("versions-none")]),
        DELETE_RECORDS => delete_records(version, name, &[(0, 1)]),
        INIT_PRODUCER_ID => init_producer_id(version, None, 1000, (-1, -1)),
        OFFSET_FOR_LEADER_EPOCH => offset_for_leader_epoch(version, name, &[(0, -1, 0)]),
        DESCRIBE_CONFIGS => describe_configs(version, &[(2, name), (4, "")]),
        DESCRIBE_LOG_DIRS => describe_log_dirs(version, name, &[0]),
        CREATE_PARTITIONS => create_partitions(version, &[(name, 5)], true),
        DESCRIBE_CLUSTER => describe_cluster(version, 1),
        DESCRIBE_ACLS => describe_acls(version, ANY_ACL),
        CREATE_ACLS => create_acls(version, &[crate::protocol::acls::READ]),
        DELETE_ACLS => delete_acls(version, &[ANY_ACL]),
        DESCRIBE_USER_SCRAM_CREDENTIALS => describe_user_scram_credentials(None),
        LIST_TRANSACTIONS => list_transactions(version, &["Ongoing"], None),
        _ => describe_topic_partitions(&[name], 100, None),
    }
}

fn expected_error(api: i16) -> i16 {
    match api {
        DELETE_TOPICS => UNKNOWN_TOPIC_OR_PARTITION,
        DESCRIBE_ACLS | CREATE_ACLS | DELETE_ACLS => SECURITY_DISABLED,
        _ => NONE,
    }
}

#[test]
fn produce_v0_to_v2_close_the_connection() {
    let broker = broker();
    for version in 0..3 {
        let body = produce_one(version, Topic::named("any"), 0, &Batch::one(b"v").encode());
        assert!(closes_connection(&broker, version, &body), "version {version}");
    }
}

fn closes_connection(broker: &Broker, version: i16, body: &[u8]) -> bool {
    let mut conn: Conn = connect(broker);
    matches!(conn.call(PRODUCE, version, body), Err(WireError::Closed))
}
