//! Tests of when a broker may open a partition's log, and of when it leaves an ELR. A running broker supplies the
//! controller and settings.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::block::BlockPool;
use chronik_metadata::image::RESOURCE_TOPIC;
use chronik_metadata::record::{Config, FeatureLevel, PartitionRecord, TopicRecord};
use chronik_metadata::request::{CreateTopics, DeleteTopics, NewTopic, TopicDefaults, TopicRef};
use chronik_metadata::{Image, Record};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, PartitionKey, TopicId, TopicName};

use super::Partitions;
use crate::log_dir::{Checkpoints, DataDir};
use crate::testing::TestBroker;

fn create_topic(running: &TestBroker) {
    let controller = running.broker.api.controller.clone();
    running.run(async move {
        let topic = NewTopic { name: "t".to_owned(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
        let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
        let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
        controller.create_topics(request).await.expect("the controller handles the request");
    });
}

/// Returns partitions in a separate data directory, to which no reconciler applies metadata changes.
fn separate_partitions(running: &TestBroker) -> Partitions {
    let api = &running.broker.api;
    let (env, controller) = (api.data.env.clone(), api.controller.clone());
    let dir = Arc::new(
        DataDir::open(env.clone(), Path::new("/other"), (BrokerId(1), true), None).expect("the data directory opens"),
    );
    let checkpoints = Arc::new(Checkpoints::open(dir.clone()).expect("the checkpoints load"));
    Partitions::new(env, dir, checkpoints, api.data.settings.clone(), controller, BlockPool::default())
}

fn open_error(partitions: &Partitions) -> Option<ErrorCode> {
    let image = partitions.controller.image();
    partitions.get_leader(image.topic("t").expect("the topic exists"), PartitionId(0)).err()
}

/// The metrics endpoint is available before recovery finishes, and a scrape must not open a log that is being
/// recovered.
#[test]
fn logs_cannot_be_opened_until_recovery_finishes() {
    let running = TestBroker::start();
    create_topic(&running);
    let partitions = separate_partitions(&running);
    assert_eq!(open_error(&partitions), Some(ErrorCode::NotLeaderOrFollower));
    partitions.dir.unclean().finish_recovery(BTreeSet::new()).expect("recovery finishes");
    assert_eq!(open_error(&partitions), None);
    running.stop();
}

#[test]
fn recreated_topic_waits_for_removals_without_blocking_other_logs() {
    let running = TestBroker::start();
    create_topic(&running);
    let partitions = separate_partitions(&running);
    partitions.dir.unclean().finish_recovery(BTreeSet::new()).expect("recovery finishes");
    assert_eq!(open_error(&partitions), None);
    let controller = partitions.controller.clone();
    running.run(async move {
        let request = DeleteTopics { topics: vec![TopicRef::Name("t".to_owned())] };
        controller.delete_topics(request).await.expect("the controller handles the request");
    });
    create_topic(&running);
    let name = TopicName::new("t").expect("the name is valid");
    std::thread::scope(|scope| {
        let batch = partitions.removals.batch_lock.lock();
        let opener = scope.spawn(|| open_error(&partitions));
        while !partitions.removals.contains(&name, PartitionId(0)) {
            assert!(!opener.is_finished(), "the new log should wait for the removal of the old one");
            std::thread::yield_now();
        }
        assert!(partitions.opening.try_lock_for(Duration::from_secs(10)).is_some(), "other logs cannot be opened");
        drop(batch);
        assert_eq!(opener.join().expect("the thread should not panic"), None);
    });
    running.stop();
}

#[test]
fn broker_leaves_only_the_elrs_of_unclean_async_partitions_at_level_1() {
    let running = TestBroker::start();
    let partitions = separate_partitions(&running);
    let (topic_id, node_id) = (TopicId::from_u128(7), partitions.settings.node_id().0);
    let image = |level, flush_mode: &str| {
        let (resource_name, key, value) = ("t".to_owned(), "flush.mode".to_owned(), Some(flush_mode.to_owned()));
        let mut records = vec![
            Record::FeatureLevel(FeatureLevel { level }),
            Record::Topic(TopicRecord { topic_id: topic_id.into(), name: "t".to_owned(), created_ms: 0 }),
            Record::Config(Config { resource_type: RESOURCE_TOPIC, resource_name, key, value }),
        ];
        records.extend([(0, node_id), (1, node_id), (2, 9)].map(|(partition, elr_member)| {
            let (topic_id, replicas, elr) = (topic_id.into(), vec![node_id, 9], vec![elr_member]);
            Record::Partition(PartitionRecord { topic_id, partition, replicas, elr, leader: -1, ..Default::default() })
        }));
        let mut image = Image::default();
        image.apply(Offset(0), LeaderEpoch(0), &records);
        image
    };
    // Partition 1 was closed cleanly, and the ELR of partition 2 does not contain this broker.
    let unclean = [0, 2].map(|index| (topic_id, PartitionId(index)));
    partitions.dir.unclean().finish_recovery(unclean.into()).expect("recovery finishes");
    assert_eq!(partitions.elrs_to_leave(&image(1, "async")), [PartitionKey { topic_id, index: PartitionId(0) }]);
    assert!(partitions.elrs_to_leave(&image(1, "sync")).is_empty());
    assert!(partitions.elrs_to_leave(&image(2, "async")).is_empty());
    running.stop();
}
