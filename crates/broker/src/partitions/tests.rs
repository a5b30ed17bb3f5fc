//! Tests of when a broker may open a partition's log. A running broker supplies the controller and settings.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::block::BlockPool;
use chronik_env::task::is_worker_thread;
use chronik_metadata::Topic;
use chronik_metadata::request::{CreateTopics, DeleteTopics, NewTopic, TopicDefaults, TopicRef};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, PartitionId, PartitionKey, TopicId, TopicName};
use chronik_storage::FileCache;

use super::{Partition, Partitions};
use crate::log_dir::{Checkpoints, DataDir, LogDir};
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
    let files = FileCache::new(env.disk.clone(), BlockPool::default());
    Partitions::new(env, LogDir::new(dir, checkpoints, files), api.data.settings.clone(), controller)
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
    partitions.log_dir.data_dir().unclean().finish_recovery(BTreeSet::new()).expect("recovery finishes");
    assert_eq!(open_error(&partitions), None);
    running.stop();
}

#[test]
fn recreated_topic_waits_for_removals_without_blocking_other_logs() {
    let running = TestBroker::start();
    create_topic(&running);
    let partitions = separate_partitions(&running);
    partitions.log_dir.data_dir().unclean().finish_recovery(BTreeSet::new()).expect("recovery finishes");
    assert_eq!(open_error(&partitions), None);
    let controller = partitions.controller.clone();
    running.run(async move {
        let request = DeleteTopics { topics: vec![TopicRef::Name("t".to_owned())] };
        controller.delete_topics(request).await.expect("the controller handles the request");
    });
    create_topic(&running);
    let name = TopicName::new("t").expect("the name is valid");
    std::thread::scope(|scope| {
        let batch = partitions.log_dir.lock_removals();
        let opener = scope.spawn(|| open_error(&partitions));
        while !partitions.log_dir.is_removal_queued(&name, PartitionId(0)) {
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
fn worker_leaves_a_removal_to_another_thread_even_if_it_is_queued_after_the_check() {
    fn racing_lookup(partitions: &Partitions, topic: &Topic, index: PartitionId) -> Result<Arc<Partition>, ErrorCode> {
        if !is_worker_thread() {
            return partitions.get_leader(topic, index);
        }
        let name = TopicName::new("t").expect("the name is valid");
        partitions.close_for_removal(&name, PartitionKey { topic_id: TopicId::nil(), index }, None);
        let found = partitions.get_leader(topic, index);
        assert!(partitions.log_dir.is_removal_queued(&name, index), "a worker has removed the directory");
        found
    }

    let running = TestBroker::start();
    create_topic(&running);
    let partitions = Arc::new(separate_partitions(&running));
    partitions.log_dir.data_dir().unclean().finish_recovery(BTreeSet::new()).expect("recovery finishes");
    let (done, result) = std::sync::mpsc::sync_channel(1);
    let open = async move {
        assert!(is_worker_thread());
        let image = partitions.controller.image();
        let topic = image.topic("t").expect("the topic exists");
        let error = partitions.open(topic, PartitionId(0), racing_lookup).await.err();
        done.send(error).expect("the test is waiting");
    };
    running.broker.api.data.env.tasks.spawn_on(0, Box::pin(open));
    assert_eq!(result.recv(), Ok(None));
    running.stop();
}
