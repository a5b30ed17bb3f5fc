//! Changes of the metadata that no client can ask for yet, on a whole broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::{Join, Protocol};
use chronik_metadata::Image;
use chronik_metadata::request::{
    BrokerHeartbeat, CommitOffsets, CreateTopics, NewTopic, RaiseLeaderEpochs, RegisterBroker, TopicDefaults,
    UnregisterBroker,
};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic};
use chronik_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FetchRequest, GroupId, HeartbeatRequest, OffsetDeleteRequest, OffsetFetchRequest, TopicName as WireTopicName,
};
use chronik_protocol::{StrBytes, Uuid};

use crate::groups::Committer;
use crate::testing::TestBroker;

const OWN: i32 = 1;
const OTHER: i32 = 2;

#[test]
fn a_raised_leader_epoch_takes_effect_while_the_log_is_open() {
    let running = TestBroker::start();
    let address = running.broker.addresses()[0];
    let api = running.broker.api.clone();
    running.run(async move {
        let topic = NewTopic { name: "t".to_owned(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
        let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
        let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
        api.controller.create_topics(request).await.expect("submitted");
        let leader = || {
            let image = api.controller.image();
            api.data.partitions.leader(image.topic("t").expect("it was made"), 0).expect("it is led here")
        };
        let partition = leader();
        let asked = FetchPartition::default().with_current_leader_epoch(0).with_partition_max_bytes(1_000);
        let topic = FetchTopic::default().with_topic(WireTopicName(StrBytes::from_static_str("t")));
        let fetch = FetchRequest::default().with_max_wait_ms(i32::MAX).with_min_bytes(1).with_max_bytes(1_000);
        let fetch = fetch.with_topics(vec![topic.with_partitions(vec![asked])]);
        let waits = TestBroker::ask(address, fetch, 12);
        tokio::pin!(waits);
        // Until the fetch waits for the partition.
        while !partition.has_waiters() {
            assert!(
                tokio::time::timeout(Duration::from_millis(1), &mut waits).await.is_err(),
                "there is nothing to read"
            );
        }
        let partitions = vec![(partition.key.topic_id, 0)];
        let request = RaiseLeaderEpochs {
            broker_id: OWN,
            broker_epoch: None,
            partitions,
            above: 6,
            has_crashed: false,
            was_synced: false,
        };
        api.controller.raise_leader_epochs(request).await.expect("submitted").expect("raised");
        api.data.reconciler.caught_up().await;
        assert_eq!(partition.offsets().leader_epoch, 7);
        assert!(Arc::ptr_eq(&partition, &leader()), "it was not opened again");
        let told = tokio::time::timeout(Duration::from_secs(60), waits).await.expect("whoever waits is told");
        assert_eq!(told.responses[0].partitions[0].error_code, ErrorCode::FencedLeaderEpoch.code());
    });
    running.stop();
}

#[test]
fn groups_are_given_up_and_taken_up_as_brokers_come_and_go() {
    let running = TestBroker::start();
    let address = running.broker.addresses()[0];
    let api = running.broker.api.clone();
    running.run(async move {
        let (controller, groups) = (&api.controller, &api.group.groups);
        let commit = async |group_id: &str| {
            let by = Committer { member_id: "", instance_id: None, generation: -1, knows_epochs: false };
            let commit = CommitOffsets { group_id: group_id.to_owned(), topics: Vec::new(), retention_ms: None };
            groups.commit(by, commit).await.map(drop)
        };
        let beat = async |broker_id, broker_epoch, want_fence| {
            let metadata_offset = controller.image().offset();
            let heartbeat = BrokerHeartbeat {
                broker_id,
                broker_epoch,
                metadata_offset,
                want_fence,
                want_shut_down: false,
                fingerprint: None,
                disk: Default::default(),
            };
            controller.heartbeat(heartbeat).await.expect("submitted").expect("it is registered");
            let is_told =
                |image: &Arc<Image>| image.broker(broker_id).is_some_and(|broker| broker.fenced == want_fence);
            controller.subscribe().wait_for(is_told).await.expect("the controller lives");
        };
        let register = async |broker_id| {
            let incarnation_id = Uuid::from_u128(broker_id as u128);
            let request = RegisterBroker {
                broker_id,
                incarnation_id,
                directory_id: Uuid::nil(),
                endpoints: Vec::new(),
                rack: None,
                replaces: None,
            };
            let registered = controller.register_broker(request).await.expect("submitted").expect("registered");
            beat(broker_id, registered.broker_epoch, false).await;
            registered.broker_epoch
        };
        let epoch = register(OTHER).await;
        let coordinator_of = |group_id: &str| controller.image().coordinator_of(group_id);
        let of = |broker| (0..).map(|n| format!("g{n}")).find(|id| coordinator_of(id) == Some(broker)).expect("some");
        let (own, others) = (of(OWN), of(OTHER));
        assert_eq!(commit(&own).await, Ok(()));
        assert_eq!(commit(&others).await, Err(ErrorCode::NotCoordinator));
        assert_eq!(refusals(address, &others).await, vec![ErrorCode::NotCoordinator.code(); 9]);

        beat(OTHER, epoch, true).await;
        controller.unregister_broker(UnregisterBroker { broker_id: OTHER }).await.expect("submitted").expect("gone");
        assert_eq!(commit(&others).await, Ok(()));
        assert_eq!(groups.join(&others, join()).await.error, ErrorCode::None);
        // It waits for the first member to join again.
        let joins = groups.join(&others, join());
        tokio::pin!(joins);
        assert!(tokio::time::timeout(Duration::ZERO, &mut joins).await.is_err());
        register(OTHER).await;
        assert_eq!(joins.await.error, ErrorCode::NotCoordinator);
        assert_eq!(commit(&own).await, Ok(()));
    });
    running.stop();
}

/// What each request about a group is answered, wherever its error is.
async fn refusals(address: SocketAddr, group_id: &str) -> Vec<i16> {
    let id = || GroupId(StrBytes::from(group_id.to_owned()));
    let name = || WireTopicName(StrBytes::from_static_str("t"));
    let heartbeat = HeartbeatRequest::default().with_group_id(id());
    let describe = DescribeGroupsRequest::default().with_groups(vec![id()]);
    let describe_consumer = ConsumerGroupDescribeRequest::default().with_group_ids(vec![id()]);
    let join_consumer = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(id())
        .with_member_id(StrBytes::from_static_str("m"))
        .with_rebalance_timeout_ms(1_000)
        .with_subscribed_topic_names(Some(vec![name()]))
        .with_topic_partitions(Some(Vec::new()));
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![id()]);
    let delete_offsets = OffsetDeleteRequest::default().with_group_id(id());
    let topic = OffsetFetchRequestTopic::default().with_name(name()).with_partition_indexes(vec![0]);
    let fetch = OffsetFetchRequest::default().with_group_id(id()).with_topics(Some(vec![topic]));
    let group = OffsetFetchRequestGroup::default().with_group_id(id()).with_topics(None);
    let fetch_many = OffsetFetchRequest::default().with_groups(vec![group]);
    vec![
        TestBroker::ask(address, heartbeat, 4).await.error_code,
        TestBroker::ask(address, describe, 5).await.groups[0].error_code,
        TestBroker::ask(address, describe_consumer, 0).await.groups[0].error_code,
        TestBroker::ask(address, join_consumer, 1).await.error_code,
        TestBroker::ask(address, delete, 2).await.results[0].error_code,
        TestBroker::ask(address, delete_offsets, 0).await.error_code,
        TestBroker::ask(address, fetch.clone(), 1).await.topics[0].partitions[0].error_code,
        TestBroker::ask(address, fetch, 7).await.error_code,
        TestBroker::ask(address, fetch_many, 8).await.groups[0].error_code,
    ]
}

fn join() -> Join {
    Join {
        member_id: String::new(),
        instance_id: None,
        client_id: "c".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![Protocol { name: "range".to_owned(), metadata: Default::default() }],
        requires_member_id: false,
        can_skip_assignment: false,
    }
}
