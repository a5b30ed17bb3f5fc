//! Tests of when a broker may open a partition's log. A running broker supplies the controller and settings.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use chronik_env::block::BlockPool;
use chronik_metadata::request::{CreateTopics, NewTopic, TopicDefaults};
use chronik_protocol::error::ErrorCode;

use super::Partitions;
use crate::directory::{Checkpoints, DataDir};
use crate::testing::TestBroker;

/// The metrics endpoint is available before recovery finishes, and a scrape must not open a log that is being
/// recovered.
#[test]
fn logs_cannot_be_opened_until_recovery_finishes() {
    let running = TestBroker::start();
    let api = running.broker.api.clone();
    let controller = api.controller.clone();
    running.run(async move {
        let topic = NewTopic { name: "t".to_owned(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
        let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
        let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
        controller.create_topics(request).await.expect("the controller handles the request");
    });
    let (env, controller) = (api.data.env.clone(), api.controller.clone());
    let dir =
        Arc::new(DataDir::open(env.clone(), Path::new("/other"), (1, true), None).expect("the data directory opens"));
    let checkpoints = Arc::new(Checkpoints::open(dir.clone()).expect("the checkpoints load"));
    let settings = api.data.settings.clone();
    let partitions = Partitions::new(env, dir.clone(), checkpoints, settings, controller, BlockPool::default());
    let image = api.controller.image();
    let topic = image.topic("t").expect("the topic exists");
    assert_eq!(partitions.get_leader(topic, 0).err(), Some(ErrorCode::NotLeaderOrFollower));
    dir.unclean().finish_recovery(BTreeSet::new()).expect("recovery finishes");
    assert!(partitions.get_leader(topic, 0).is_ok());
    running.stop();
}
