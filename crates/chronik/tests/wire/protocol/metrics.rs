//! Tests the metrics that count rejected requests, failed authentications and throttling.

use chronik_protocol::Uuid;
use chronik_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use chronik_protocol::messages::{AlterClientQuotasRequest, SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::protocol::authorization::{self, User, text};
use crate::protocol::client::*;
use crate::support::batch::Batch;
use crate::support::broker::Broker;
use crate::support::errors::NONE;
use crate::support::requests::*;

const TOPICS: &str = "kafka_server_brokertopicmetrics";
const ERRORS: &str = "kafka_network_requestmetrics_errors_total";

/// Asserts that the broker exports these lines. An external broker has no metrics to check.
fn assert_samples(broker: &Broker, samples: &[String]) {
    let Some(response) = broker.metrics() else { return };
    let metrics = response.expect("the scrape should succeed");
    for sample in samples {
        assert!(metrics.lines().any(|line| line == sample), "{sample} is missing in {metrics}");
    }
    assert!(!metrics.contains("no-such-topic"), "a client must not be able to create a series");
}

/// Sends a write with `acks=0` that the broker rejects, and waits until it closes the connection.
fn reject_acks_0(mut user: User, topic: &str, records: &[u8]) {
    let body = produce(9, 0, &[(Topic::named(topic), &[(0, Some(records))])]);
    user.conn.send_request(PRODUCE, 9, &body).expect("request should be sent");
    assert!(user.conn.call(API_VERSIONS, 0, &[]).is_err(), "the broker must close the connection");
}

#[test]
fn failed_produce_and_fetch_requests_are_counted_by_topic() {
    let broker = broker();
    let id = Uuid::from_bytes(topic(&broker, "counted"));
    topic(&broker, "unused");
    let (mut user, batch) = (User { conn: connect(&broker) }, Batch::one(b"v"));
    assert_eq!(write(&mut user.conn, "counted", 0, &batch).error, NONE);
    assert_ne!(write(&mut user.conn, "counted", 7, &batch).error, NONE);
    assert_ne!(write(&mut user.conn, "no-such-topic", 0, &batch).error, NONE);
    user.call(13, authorization::produce(13, "", id)).expect("request should get a response");
    let mut corrupt = batch.encode();
    *corrupt.last_mut().expect("the batch should not be empty") ^= 1;
    reject_acks_0(User { conn: connect(&broker) }, "counted", &corrupt);
    assert_ne!(read(&mut user.conn, "counted", 99).error, NONE);
    assert_ne!(read(&mut user.conn, "no-such-topic", 0).error, NONE);
    user.call(15, authorization::fetch(15, "", id, 0)).expect("request should get a response");
    let samples = [
        format!("{TOPICS}_totalproducerequests_total{{topic=\"counted\"}} 4"),
        format!("{TOPICS}_failedproducerequests_total{{topic=\"counted\"}} 2"),
        format!("{TOPICS}_failedproducerequests_total{{topic=\"unused\"}} 0"),
        format!("{TOPICS}_failedproducerequests_total 1"),
        format!("{ERRORS}{{request=\"Produce\",error=\"CORRUPT_MESSAGE\"}} 1"),
        format!("{TOPICS}_totalfetchrequests_total{{topic=\"counted\"}} 2"),
        format!("{TOPICS}_failedfetchrequests_total{{topic=\"counted\"}} 1"),
        format!("{TOPICS}_failedfetchrequests_total 1"),
    ];
    assert_samples(&broker, &samples);
}

#[test]
fn denied_writes_and_failed_authentications_are_counted() {
    let broker = authorization::broker();
    let failures = |count| format!("kafka_server_socket_server_metrics_failed_authentication_total {count}");
    User::authenticate(&broker, "admin").create(&["denied".to_owned()]);
    User::authenticate(&broker, "guest").produce("denied");
    reject_acks_0(User::authenticate(&broker, "guest"), "denied", &Batch::one(b"v").encode());
    let samples = [
        format!("{TOPICS}_failedproducerequests_total{{topic=\"denied\"}} 2"),
        format!("{ERRORS}{{request=\"Produce\",error=\"TOPIC_AUTHORIZATION_FAILED\"}} 2"),
        failures(0),
    ];
    assert_samples(&broker, &samples);

    let mut user = User { conn: connect(&broker) };
    user.call(1, SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))).expect("the handshake should succeed");
    let wrong = SaslAuthenticateRequest::default().with_auth_bytes(b"\0admin\0wrong".to_vec().into());
    assert_ne!(user.call(1, wrong).expect("request should get a response").error_code, NONE);
    assert_samples(&broker, &[failures(1)]);
}

#[test]
fn throttled_requests_and_the_version_are_exported() {
    let broker = broker();
    // On a shared broker, the quota would affect all other tests.
    if broker.is_apache_kafka() {
        return;
    }
    topic(&broker, "limited");
    let mut user = User { conn: connect(&broker) };
    assert_eq!(user.produce("limited").throttle_time_ms, 0);
    let version = format!("chronik_build_info{{version=\"{}\",node=\"1\"}} 1", env!("CARGO_PKG_VERSION"));
    assert_samples(&broker, &["chronik_throttled_requests_total 0".to_owned(), version]);

    let all = EntityData::default().with_entity_type(text("client-id")).with_entity_name(None);
    let limit = OpData::default().with_key(text("producer_byte_rate")).with_value(1.0);
    let quota = EntryData::default().with_entity(vec![all]).with_ops(vec![limit]);
    user.call(1, AlterClientQuotasRequest::default().with_entries(vec![quota])).expect("the quota should be set");
    assert!(user.produce("limited").throttle_time_ms > 0);
    assert_samples(&broker, &["chronik_throttled_requests_total 1".to_owned()]);
}
