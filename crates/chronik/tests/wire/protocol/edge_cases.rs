//! Tests of error codes and values that few clients depend on, and of the warnings that misbehaving clients cause.

use std::time::Duration;

use chronik_protocol::messages::*;

use crate::support::broker::Broker;
use crate::support::conn::WireError;
use crate::support::errors::*;
use crate::support::requests::{FETCH, PRODUCE};

use crate::protocol::authorization::{self, User, text, topic};
use crate::protocol::client;

const RESPONDS: &str = "request should get a response";
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

fn connect(broker: &Broker) -> User {
    User { conn: client::connect(broker) }
}

#[test]
fn describe_configs_omits_unset_throttles_and_the_streams_protocol() {
    let broker = Broker::start_with(&["leader.replication.throttled.rate=5"]).expect("broker should start");
    if broker.is_apache_kafka() {
        return;
    }
    let resource = describe_configs_request::DescribeConfigsResource::default().with_resource_type(4);
    let resource = resource.with_resource_name(text("1")).with_configuration_keys(None);
    let described = connect(&broker).call(4, DescribeConfigsRequest::default().with_resources(vec![resource]));
    let configs = described.expect(RESPONDS).results.remove(0).configs;
    let value = |name: &str| configs.iter().find(|config| &*config.name == name).map(|config| config.value.as_deref());
    assert_eq!(value("leader.replication.throttled.rate"), Some(Some("5")));
    assert_eq!(value("follower.replication.throttled.rate"), None);
    assert_eq!(value("replica.alter.log.dirs.io.max.bytes.per.second"), None);
    assert_eq!(value("group.coordinator.rebalance.protocols"), Some(Some("classic,consumer")));
}

#[test]
fn denied_topic_deletion_reveals_only_what_the_principal_may_describe() {
    let (describe, prefixed_topic) = (8, (2, "described-", 4));
    let broker = authorization::broker();
    let mut admin = User::authenticate(&broker, "admin");
    admin.acl("reader", true, describe, prefixed_topic);
    admin.create(&["described-topic".to_owned()]);
    let named = metadata_request::MetadataRequestTopic::default().with_name(Some(topic("described-topic")));
    let metadata = admin.call(12, MetadataRequest::default().with_topics(Some(vec![named]))).expect(RESPONDS);
    let request = || DeleteTopicsRequest::default().with_timeout_ms(10_000);
    let delete = |user, version, request: DeleteTopicsRequest| {
        let result = User::authenticate(&broker, user).call(version, request).expect(RESPONDS).responses.remove(0);
        (result.error_code, result.name)
    };
    let by_name = |user, name| delete(user, 5, request().with_topic_names(vec![topic(name)])).0;
    assert_eq!(by_name("reader", "described-missing"), UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(by_name("reader", "described-topic"), TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(by_name("guest", "described-missing"), TOPIC_AUTHORIZATION_FAILED);
    let id =
        delete_topics_request::DeleteTopicState::default().with_name(None).with_topic_id(metadata.topics[0].topic_id);
    let by_id = |user| delete(user, 6, request().with_topics(vec![id.clone()]));
    assert_eq!(by_id("reader"), (TOPIC_AUTHORIZATION_FAILED, Some(topic("described-topic"))));
    assert_eq!(by_id("guest"), (TOPIC_AUTHORIZATION_FAILED, None));
}

#[test]
fn offset_delete_rejects_an_empty_group_id() {
    let broker = client::broker();
    let response = connect(&broker).call(0, OffsetDeleteRequest::default());
    assert_eq!(response.expect(RESPONDS).error_code, INVALID_GROUP_ID);
}

#[test]
fn request_between_sasl_handshake_and_authenticate_gets_illegal_sasl_state() {
    let broker = authorization::broker();
    let handshake = || SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    let [mut first, mut second] = [(); 2].map(|()| {
        let mut user = connect(&broker);
        assert_eq!(user.call(1, handshake()).expect(RESPONDS).error_code, NONE);
        user
    });
    assert_eq!(first.call(2, ApiVersionsRequest::default()).expect(RESPONDS).error_code, ILLEGAL_SASL_STATE);
    assert_eq!(second.call(1, handshake()).expect(RESPONDS).error_code, ILLEGAL_SASL_STATE);
    for mut user in [first, second] {
        assert!(matches!(user.conn.recv(), Err(WireError::Closed)));
    }
}

#[test]
fn first_assignment_of_a_consumer_group_has_epoch_2() {
    let (broker, name) = (client::broker(), "first-epoch");
    client::topic(&broker, name);
    let mut user = connect(&broker);
    client::await_coordinator(&mut user.conn, name);
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(name)))
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic(name)]))
        .with_topic_partitions(Some(Vec::new()));
    let joined = user.call(1, join).expect(RESPONDS);
    assert_eq!((joined.error_code, joined.member_epoch), (NONE, 2));
}

#[test]
fn unsupported_version_is_logged_once_with_the_client_and_the_remedy() {
    let broker = client::broker();
    if broker.is_apache_kafka() {
        return;
    }
    for api in [[FETCH; 20].as_slice(), &[PRODUCE]].concat() {
        assert!(matches!(client::connect(&broker).call(api, 0, &[]), Err(WireError::Closed)));
    }
    // A different warning is still logged, and reports the repetitions.
    assert!(broker.wait_for_log(0, "unsupported Produce request version 0", LOG_TIMEOUT), "{}", broker.log());
    let log = broker.log();
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("unsupported Fetch request version 0")).collect();
    assert_eq!(warnings.len(), 1, "{log}");
    assert!(warnings[0].contains("from client \"wire-tests\"; upgrade the client library"), "{log}");
    assert!(log.contains("suppressed=19"), "{log}");
}
