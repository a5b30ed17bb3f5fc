//! Tests on a running broker for metadata changes that clients cannot request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::{JoinRequest, Protocol};
use chronik_metadata::Image;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::record::GroupRecord;
use chronik_metadata::request::{
    BrokerHeartbeat, CommitOffsets, ConfigResource, CreateTopics, NewTopic, RaiseLeaderEpochs, RegisterBroker, Request,
    ResourceChanges, SetConfigs, StoreGroup, TopicDefaults, UnregisterBroker,
};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic};
use chronik_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FetchRequest, GroupId, HeartbeatRequest, OffsetDeleteRequest, OffsetFetchRequest, TopicName as WireTopicName,
};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use chronik_protocol::{StrBytes, Uuid};

use super::Stage;
use crate::groups::Committer;
use crate::testing::TestBroker;

const LOCAL_BROKER: i32 = 1;
const REMOTE_BROKER: i32 = 2;

#[test]
fn leader_epoch_bump_applies_to_open_log() {
    let running = TestBroker::start();
    let address = running.broker.addresses()[0];
    let api = running.broker.api.clone();
    running.run(async move {
        create_topic(&api.controller).await;
        let leader = || {
            let image = api.controller.image();
            api.data
                .partitions
                .get_leader(image.topic("t").expect("the topic exists"), PartitionId(0))
                .expect("this broker leads the partition")
        };
        let partition = leader();
        let fetch_partition = FetchPartition::default().with_current_leader_epoch(0).with_partition_max_bytes(1_000);
        let topic = FetchTopic::default().with_topic(WireTopicName(StrBytes::from_static_str("t")));
        let fetch = FetchRequest::default().with_max_wait_ms(i32::MAX).with_min_bytes(1).with_max_bytes(1_000);
        let fetch = fetch.with_topics(vec![topic.with_partitions(vec![fetch_partition])]);
        let pending_fetch = TestBroker::send_request(address, fetch, 12);
        tokio::pin!(pending_fetch);
        // The loop polls the fetch until it is waiting on the partition.
        while !partition.published().watches().has_fetches() {
            assert!(
                tokio::time::timeout(Duration::from_millis(1), &mut pending_fetch).await.is_err(),
                "the fetch must wait because the partition is empty"
            );
        }
        let partitions = vec![(partition.key.topic_id, PartitionId(0))];
        let request = RaiseLeaderEpochs {
            broker_id: BrokerId(LOCAL_BROKER),
            broker_epoch: api
                .controller
                .image()
                .broker(BrokerId(LOCAL_BROKER))
                .expect("the broker is registered")
                .epoch,
            partitions,
            above_epoch: LeaderEpoch(6),
            lossy_partitions: Vec::new(),
        };
        api.controller
            .raise_leader_epochs(request)
            .await
            .expect("the controller handles the request")
            .expect("the leader epoch is bumped");
        api.data.reconciler.wait_until_caught_up().await;
        assert_eq!(partition.offsets().leader_epoch, 7);
        assert!(Arc::ptr_eq(&partition, &leader()), "the log must not be reopened");
        let response =
            tokio::time::timeout(Duration::from_secs(60), pending_fetch).await.expect("the waiting fetch completes");
        assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::FencedLeaderEpoch.code());
    });
    running.stop();
}

/// A group's generation is freed with the last image that has it, and so are the offsets of that time.
#[test]
fn idle_stages_and_waiting_requests_keep_no_overwritten_group_alive() {
    let running = TestBroker::start();
    let api = running.broker.api.clone();
    running.run(async move {
        let store = async |generation: i32| {
            let group = GroupRecord { group_id: "g".to_owned(), generation, ..GroupRecord::default() };
            let store = chronik_metadata::Request::StoreGroup(StoreGroup { group, reason: String::new() });
            assert_eq!(api.controller.submit(store).await, Ok(chronik_metadata::Response::GroupWrite(Ok(()))));
        };
        store(1).await;
        let first = api.controller.image().group("g").and_then(|group| group.generation.as_ref()).map(Arc::downgrade);
        let first = first.expect("the generation is stored");
        create_topic(&api.controller).await;
        api.data.reconciler.wait_for(Stage::Logs).await;
        let kept_by_requests = api.image();
        assert_ne!(first.strong_count(), 0);

        store(2).await;
        let freed = async {
            while first.strong_count() > 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), freed).await.expect("no task keeps the old group");
        assert!(kept_by_requests.topic("t").is_some());
    });
    running.stop();
}

/// A stage that is busy skips images, and a log can be opened with one of them.
#[test]
fn reverted_config_does_not_stay_on_a_log_that_was_opened_with_it() {
    let running = TestBroker::start();
    let api = running.broker.api.clone();
    running.run(async move {
        create_topic(&api.controller).await;
        let set_retention = async |value: Option<&str>| {
            let changes = [("retention.ms".to_owned(), value.map(str::to_owned))].into_iter().collect();
            let resource = ConfigResource::Topic("t".to_owned());
            let resources = vec![ResourceChanges { resource, changes, replace: false }];
            let request = Request::SetConfigs(SetConfigs { resources, validate_only: false });
            api.controller.submit(request).await.expect("the controller handles the request");
            api.data.reconciler.wait_for(Stage::Logs).await;
            api.controller.image()
        };
        let (partitions, before) = (&api.data.partitions, api.controller.image());
        let skipped = set_retention(Some("1000")).await;
        let partition = partitions
            .get_leader(skipped.topic("t").expect("the topic exists"), PartitionId(0))
            .expect("the log opens");
        let after = set_retention(None).await;
        let default_ms = partition.config().retention_ms;
        // This restores the state that the log has if the stage never sees the image with the short retention.
        partitions.reconfigure(&before, &skipped);
        assert_ne!(partition.config().retention_ms, default_ms);
        partitions.reconfigure(&before, &after);
        assert_eq!(partition.config().retention_ms, default_ms);
    });
    running.stop();
}

#[test]
fn groups_move_as_brokers_register_and_unregister() {
    let running = TestBroker::start();
    let address = running.broker.addresses()[0];
    let api = running.broker.api.clone();
    running.run(async move {
        let (controller, groups) = (&api.controller, &api.group.groups);
        let owner = "User:test".into();
        let commit = async |group_id: &str| {
            let committer = Committer {
                since: Offset::MAX,
                member_id: "",
                instance_id: None,
                generation: -1,
                supports_epochs: false,
            };
            let commit = CommitOffsets { group_id: group_id.to_owned(), topics: Vec::new(), retention_ms: None };
            groups.commit(&owner, committer, commit).await.map(drop)
        };
        let send_heartbeat = async |broker_id, broker_epoch, want_fence| {
            let metadata_offset = controller.image().offset();
            let heartbeat = BrokerHeartbeat {
                broker_id,
                broker_epoch,
                metadata_offset,
                want_fence,
                want_shut_down: false,
                fingerprint: None,
                disk: Default::default(),
                sync_latency: Default::default(),
                supported_level: LATEST_LEVEL,
                unreachable_brokers: Vec::new(),
            };
            controller
                .heartbeat(heartbeat)
                .await
                .expect("the controller handles the request")
                .expect("the broker is registered");
            let is_applied =
                |image: &Arc<Image>| image.broker(broker_id).is_some_and(|broker| broker.fenced == want_fence);
            controller.subscribe().wait_for(is_applied).await.expect("the controller is running");
        };
        let register = async |broker_id: BrokerId| {
            let incarnation_id = Uuid::from_u128(broker_id.0 as u128);
            let request = RegisterBroker {
                broker_id,
                incarnation_id,
                directory_id: Uuid::nil(),
                endpoints: Vec::new(),
                rack: None,
                previous_epoch: None,
                supported_level: LATEST_LEVEL,
                is_controller_only: false,
            };
            let registered = controller
                .register_broker(request)
                .await
                .expect("the controller handles the request")
                .expect("the broker registers");
            send_heartbeat(broker_id, registered.broker_epoch, false).await;
            registered.broker_epoch
        };
        let epoch = register(BrokerId(REMOTE_BROKER)).await;
        let coordinator_of = |group_id: &str| controller.image().coordinator_of(group_id);
        let group_on = |broker| {
            (0..)
                .map(|n| format!("g{n}"))
                .find(|id| coordinator_of(id) == Some(broker))
                .expect("the broker coordinates at least one group")
        };
        let (local_group, remote_group) = (group_on(BrokerId(LOCAL_BROKER)), group_on(BrokerId(REMOTE_BROKER)));
        assert_eq!(commit(&local_group).await, Ok(()));
        assert_eq!(commit(&remote_group).await, Err(ErrorCode::NotCoordinator));
        assert_eq!(group_error_codes(address, &remote_group).await, vec![ErrorCode::NotCoordinator.code(); 9]);

        send_heartbeat(BrokerId(REMOTE_BROKER), epoch, true).await;
        controller
            .unregister_broker(UnregisterBroker { broker_id: BrokerId(REMOTE_BROKER) })
            .await
            .expect("the controller handles the request")
            .expect("the broker is unregistered");
        assert_eq!(commit(&remote_group).await, Ok(()));
        assert_eq!(groups.join(&remote_group, Offset::MAX, &owner, join()).await.error, ErrorCode::None);
        // The second JoinGroup request blocks until the first member rejoins.
        let pending_join = groups.join(&remote_group, Offset::MAX, &owner, join());
        tokio::pin!(pending_join);
        assert!(tokio::time::timeout(Duration::ZERO, &mut pending_join).await.is_err());
        register(BrokerId(REMOTE_BROKER)).await;
        assert_eq!(pending_join.await.error, ErrorCode::NotCoordinator);
        assert_eq!(commit(&local_group).await, Ok(()));
    });
    running.stop();
}

/// Creates the topic `t` with one partition and one replica.
async fn create_topic(controller: &ControllerHandle) {
    let topic = NewTopic { name: "t".to_owned(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
    let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
    let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
    controller.create_topics(request).await.expect("the controller handles the request");
}

/// Sends requests of several group APIs for the group and returns the error code from each response.
async fn group_error_codes(address: SocketAddr, group_id: &str) -> Vec<i16> {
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
        TestBroker::send_request(address, heartbeat, 4).await.error_code,
        TestBroker::send_request(address, describe, 5).await.groups[0].error_code,
        TestBroker::send_request(address, describe_consumer, 0).await.groups[0].error_code,
        TestBroker::send_request(address, join_consumer, 1).await.error_code,
        TestBroker::send_request(address, delete, 2).await.results[0].error_code,
        TestBroker::send_request(address, delete_offsets, 0).await.error_code,
        TestBroker::send_request(address, fetch.clone(), 1).await.topics[0].partitions[0].error_code,
        TestBroker::send_request(address, fetch, 7).await.error_code,
        TestBroker::send_request(address, fetch_many, 8).await.groups[0].error_code,
    ]
}

fn join() -> JoinRequest {
    JoinRequest {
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
        reason: String::new(),
    }
}
