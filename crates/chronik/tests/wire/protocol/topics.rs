//! Tests of topic IDs and of creating, auto-creating, deleting and recreating topics.

use std::time::{Duration, Instant};

use crate::support::batch::{Batch, parse_batches};
use crate::support::broker::Broker;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::protocol::client::*;

#[test]
fn topic_can_be_addressed_by_id() {
    let broker = broker();
    let name = "ids";
    let id = topic(&broker, name);
    assert_ne!(id, NO_UUID);
    let mut conn = connect(&broker);
    let by_id = &describe(&mut conn, Some(&[Topic::with_id(id)]), false).topics[0];
    assert_eq!((by_id.error, by_id.name.as_deref(), by_id.id), (NONE, Some(name), id));

    let response = conn
        .call(PRODUCE, 13, &produce_one(13, Topic::with_id(id), 0, &Batch::one(b"by id").encode()))
        .expect("request should get a response");
    assert_eq!(responses::produce(13, &response).expect("response should parse")[0].error, NONE);
    let body = fetch(13, FetchParams::default(), &[(Topic::with_id(id), vec![FetchPartition::at(0, 0)])]);
    let response = conn.call(FETCH, 13, &body).expect("request should get a response");
    let fetched = responses::fetch(13, &response).expect("response should parse").partitions.remove(0);
    assert_eq!(
        parse_batches(&fetched.records).expect("record batches should parse")[0].values,
        vec![b"by id".to_vec()]
    );
}

#[test]
fn metadata_auto_creates_a_topic_and_returns_it() {
    let broker = broker();
    let name = format!("demand.{}", crate::support::batch::now_ms());
    let mut conn = connect(&broker);
    let topics = [Topic::named(&name)];
    assert_eq!(
        describe(&mut conn, Some(&topics), false).topics[0].error,
        UNKNOWN_TOPIC_OR_PARTITION,
        "the topic must not be created unless the request allows it"
    );
    let deadline = Instant::now() + Duration::from_secs(20);
    let created = loop {
        let topic = describe(&mut conn, Some(&topics), true).topics.remove(0);
        if topic.error == NONE {
            break topic;
        }
        // Apache Kafka creates the topic asynchronously and the client retries. Chronik returns it in the first
        // response.
        assert!(broker.is_apache_kafka(), "error {} in the response that auto-creates the topic", topic.error);
        assert!(Instant::now() < deadline, "still error {}", topic.error);
        std::thread::sleep(Duration::from_millis(10));
    };
    assert_ne!(created.id, NO_UUID);
    assert_eq!(created.partitions.len(), 1);
    assert!(created.partitions[0].2 >= 0, "the partition must have a leader");
    assert_eq!(write(&mut conn, &name, 0, &Batch::one(b"v")).error, NONE);
}

#[test]
fn null_topic_list_means_all_and_empty_means_none() {
    let broker = broker();
    topic(&broker, "all.1");
    topic(&broker, "all.2");
    let mut conn = connect(&broker);
    let all = describe(&mut conn, None, false);
    for name in ["all.1", "all.2"] {
        assert!(all.topics.iter().any(|t| t.name.as_deref() == Some(name)), "{name}");
    }
    assert!(describe(&mut conn, Some(&[]), false).topics.is_empty());
    let v0 = conn.call(METADATA, 0, &metadata(0, Some(&[]), false)).expect("request should get a response");
    assert!(
        responses::metadata(0, &v0).expect("response should parse").topics.len() >= 2,
        "in v0, an empty list means all topics"
    );
    let brokers = all.brokers;
    assert_eq!(brokers.len(), 1);
    assert_eq!(
        i32::from(broker.address.port()),
        brokers[0].2,
        "the broker must advertise the port that the client connected to"
    );
}

#[test]
fn cached_all_topics_metadata_is_invalidated_by_changes() {
    let broker = broker();
    let mut conn = connect(&broker);
    let mut partition_counts = |name: &str| {
        // Each Metadata version is requested twice, to test the response cache both after a different version and after
        // the same one.
        let versions = (0..=13).flat_map(|version| [version, version]);
        let counts = versions.map(|version| {
            let all = if version == 0 { Some(&[][..]) } else { None };
            let response =
                conn.call(METADATA, version, &metadata(version, all, false)).expect("request should get a response");
            let topics =
                responses::metadata(version, &response).expect("response should parse in the requested version").topics;
            topics.into_iter().find(|topic| topic.name.as_deref() == Some(name)).map(|topic| topic.partitions.len())
        });
        let mut counts: Vec<_> = counts.collect();
        counts.dedup();
        counts
    };
    let name = "all.changes";
    topic(&broker, name);
    assert_eq!(partition_counts(name), [Some(1)]);
    let mut other = connect(&broker);
    let response = other
        .call(CREATE_PARTITIONS, 3, &create_partitions(3, &[(name, 3)], false))
        .expect("request should get a response");
    assert_eq!(responses::error_codes(CREATE_PARTITIONS, 3, &response).expect("response should parse"), [NONE]);
    assert_eq!(partition_counts(name), [Some(3)]);
    let response =
        other.call(DELETE_TOPICS, 6, &delete_topics(6, &[Topic::named(name)])).expect("request should get a response");
    assert_eq!(responses::error_codes(DELETE_TOPICS, 6, &response).expect("response should parse"), [NONE]);
    assert_eq!(partition_counts(name), [None]);
}

#[test]
fn recreated_topic_has_a_new_id_and_no_old_records() {
    let broker = broker();
    let name = "recreated";
    let old = topic(&broker, name);
    let mut conn = connect(&broker);
    for _ in 0..3 {
        write(&mut conn, name, 0, &Batch::one(b"old"));
    }
    let new = topic(&broker, name);
    assert_ne!(old, new);
    let deadline = Instant::now() + Duration::from_secs(20);
    // Apache Kafka serves the old log until it has replayed the deletion. In Chronik, the new topic is ready when
    // CreateTopics returns.
    while broker.is_apache_kafka() && list_offset(&mut conn, name, -1).offset != 0 {
        assert!(Instant::now() < deadline, "the old log was not deleted");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!([-2, -1].map(|at| list_offset(&mut conn, name, at).offset), [0, 0]);
    assert_eq!(describe(&mut conn, Some(&[Topic::with_id(old)]), false).topics[0].error, UNKNOWN_TOPIC_ID);
    let written = conn
        .call(PRODUCE, 13, &produce_one(13, Topic::with_id(old), 0, &Batch::one(b"v").encode()))
        .expect("request should get a response");
    assert_eq!(responses::produce(13, &written).expect("response should parse")[0].error, UNKNOWN_TOPIC_ID);
    assert_eq!(write(&mut conn, name, 0, &Batch::one(b"new")).base_offset, 0);
    let fetched = read(&mut conn, name, 0);
    assert_eq!(parse_batches(&fetched.records).expect("record batches should parse")[0].values, vec![b"new".to_vec()]);
}

#[test]
fn validate_only_creates_nothing() {
    let broker = broker();
    let name = format!("checked.{}", crate::support::batch::now_ms());
    let mut conn = connect(&broker);
    let response = conn
        .call(CREATE_TOPICS, 7, &create_topics(7, &[NewTopic::new(&name, 1)], true))
        .expect("request should get a response");
    assert_eq!(responses::create_topics(7, &response).expect("response should parse")[0].0, NONE);
    assert_eq!(describe(&mut conn, Some(&[Topic::named(&name)]), false).topics[0].error, UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn create_partitions_adds_writable_partitions() {
    let broker = broker();
    let name = "grow";
    topic(&broker, name);
    let mut conn = connect(&broker);
    let response = conn
        .call(CREATE_PARTITIONS, 3, &create_partitions(3, &[(name, 3)], false))
        .expect("request should get a response");
    assert_eq!(responses::error_codes(CREATE_PARTITIONS, 3, &response).expect("response should parse"), [NONE]);
    let deadline = Instant::now() + Duration::from_secs(20);
    while write(&mut conn, name, 2, &Batch::one(b"v")).error != NONE {
        assert!(Instant::now() < deadline, "the new partition does not accept records");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(describe(&mut conn, Some(&[Topic::named(name)]), false).topics[0].partitions.len(), 3);
}

#[test]
fn admin_request_with_non_positive_timeout_changes_nothing() {
    let broker = broker();
    let (name, new) = ("timeless", format!("timeless.{}", crate::support::batch::now_ms()));
    topic(&broker, name);
    let mut conn = connect(&broker);
    for timeout_ms in [0, -1] {
        for (api, version, body) in [
            (CREATE_TOPICS, 7, create_topics(7, &[NewTopic::new(&new, 1)], false)),
            (CREATE_PARTITIONS, 3, create_partitions(3, &[(name, 3)], false)),
            (DELETE_TOPICS, 6, delete_topics(6, &[Topic::named(name)])),
        ] {
            let response =
                conn.call(api, version, &with_timeout(timeout_ms, body)).expect("request should get a response");
            let errors = responses::error_codes(api, version, &response).expect("response should parse");
            assert_eq!(errors, [REQUEST_TIMED_OUT], "API {api} with a timeout of {timeout_ms} ms");
        }
    }
    assert_eq!(describe(&mut conn, Some(&[Topic::named(name)]), false).topics[0].partitions.len(), 1);
    assert_eq!(describe(&mut conn, Some(&[Topic::named(&new)]), false).topics[0].error, UNKNOWN_TOPIC_OR_PARTITION);
}

/// Replaces the default 10,000 ms timeout in an encoded admin request with `timeout_ms`.
fn with_timeout(timeout_ms: i32, mut body: Vec<u8>) -> Vec<u8> {
    let at = body
        .windows(4)
        .rposition(|bytes| bytes == 10_000_i32.to_be_bytes())
        .expect("request should contain the default timeout");
    body[at..at + 4].copy_from_slice(&timeout_ms.to_be_bytes());
    body
}

/// Returns the value of a metric sample, or `None` if the broker does not export it.
fn metric(broker: &Broker, sample: &str) -> Option<u64> {
    let text = broker.metrics()?.expect("metrics endpoint should respond");
    text.lines().find_map(|line| line.strip_prefix(sample)?.trim().parse().ok())
}

#[test]
fn idle_topic_keeps_its_size_in_the_metrics() {
    let broker = Broker::start_with(&["log.flush.offset.checkpoint.interval.ms=20"]).unwrap_or_else(|e| panic!("{e}"));
    if broker.is_apache_kafka() {
        return;
    }
    let name = "idle";
    topic(&broker, name);
    write(&mut connect(&broker), name, 0, &Batch::one(b"v"));
    let deadline = Instant::now() + Duration::from_secs(20);
    while metric(&broker, "chronik_partitions_open ") != Some(0) {
        assert!(Instant::now() < deadline, "the idle log was not closed");
        std::thread::sleep(Duration::from_millis(10));
    }
    let size = metric(&broker, "chronik_log_size_bytes{topic=\"idle\"} ");
    assert!(size.is_some_and(|bytes| bytes > 0), "{size:?}");
    assert_eq!(metric(&broker, "kafka_log_log_size{topic=\"idle\",partition=\"0\"} "), size);
}
