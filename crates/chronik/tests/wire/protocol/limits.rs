//! Tests the limits that keep a request from multiplying its cost. They are specific to Chronik and are skipped on
//! Apache Kafka.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::*;

use crate::protocol::authorization::{User, text, topic};
use crate::protocol::client::{broker, connect};

fn with_client(test: impl FnOnce(&mut User)) {
    let broker = broker();
    if !broker.is_apache_kafka() {
        test(&mut User { conn: connect(&broker) });
    }
}

#[test]
fn metadata_request_creates_a_limited_number_of_topics() {
    with_client(|client| {
        let named = |n| metadata_request::MetadataRequestTopic::default().with_name(Some(topic(format!("t{n}"))));
        let request = MetadataRequest::default().with_topics(Some((0..1_001).map(named).collect()));
        client.conn.timeout *= 5;
        let mut missing = || {
            let topics = client.call(12, request.clone()).expect("request should get a response").topics;
            topics.iter().filter(|topic| topic.error_code == ErrorCode::UnknownTopicOrPartition.code()).count()
        };
        assert_eq!((missing(), missing()), (1, 0));
    });
}

#[test]
fn describe_configs_describes_a_limited_number_of_subscriptions() {
    with_client(|client| {
        let subscription = |n: usize| {
            let resource = describe_configs_request::DescribeConfigsResource::default().with_resource_type(16);
            resource.with_resource_name(text(n.to_string())).with_configuration_keys(None)
        };
        let request = DescribeConfigsRequest::default().with_resources((0..10_001).map(subscription).collect());
        let results = client.call(4, request).expect("request should get a response").results;
        assert_eq!([results[9_999].error_code, results[10_000].error_code], [0, ErrorCode::PolicyViolation.code()]);
    });
}

#[test]
fn describe_quorum_describes_the_metadata_log_once() {
    with_client(|client| {
        let log = describe_quorum_request::TopicData::default().with_topic_name(topic("__cluster_metadata"));
        let request =
            DescribeQuorumRequest::default().with_topics(vec![log.with_partitions(vec![Default::default(); 9])]);
        assert_eq!(client.call(0, request).expect("request should get a response").topics[0].partitions.len(), 1);
    });
}

#[test]
fn list_transactions_rejects_a_pattern_that_is_too_large_to_compile() {
    with_client(|client| {
        let request = ListTransactionsRequest::default().with_transactional_id_pattern(Some(text("(a{1000}){9000}")));
        let response = client.call(2, request).expect("request should get a response");
        assert_eq!(response.error_code, ErrorCode::InvalidRegularExpression.code());
    });
}
