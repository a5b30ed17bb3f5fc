//! Tests the controller's records, responses and Kafka error codes for each type of request.

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::error::*;
use chronik_metadata::image::Image;
use chronik_metadata::placement::default_replication_factor;
use chronik_metadata::record::{BrokerList, PartitionChange, ProducerIds};
use chronik_metadata::request::*;
use chronik_metadata::{Record, placement};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use uuid::Uuid;

use crate::common::*;

/// Returns the error from creating `topic` in a cluster with three brokers and an existing topic `orders.eu`.
fn creation_error(topic: NewTopic) -> CreateTopicError {
    let mut controller = with_brokers(1, 3, false);
    create_topic(&mut controller, new_topic("orders.eu", 1, 1));
    let decision = controller.handle(5, create(vec![topic]));
    assert!(decision.records.is_empty(), "a rejected topic must produce no records: {:?}", decision.records);
    created(decision).remove(0).result.expect_err("the topic is rejected")
}

#[test]
fn create_topic_errors_use_kafka_error_codes() {
    let named = |name: &str| creation_error(new_topic(name, 1, 1)).code().code();
    for bad in ["", ".", "..", "/", "a b", "ä", &"x".repeat(250)] {
        assert_eq!(named(bad), 17, "{bad}");
    }
    assert_eq!(named("orders_eu"), 17, "names that differ only in '.' and '_' collide");
    assert_eq!(named("orders.eu"), 36);
    assert_eq!(["__consumer_offsets", "__transaction_state"].map(named), [36; 2]);
    for reserved in ["__meta", "__cluster_metadata", "__share_group_state"] {
        assert_eq!(named(reserved), 29, "{reserved}");
    }
    for partitions in [0, -2, i32::MIN] {
        assert_eq!(creation_error(new_topic("t", partitions, 1)).code().code(), 37);
    }
    for replication_factor in [0, -2, i16::MIN, 4, i16::MAX] {
        assert_eq!(creation_error(new_topic("t", 1, replication_factor)).code().code(), 38);
    }
    assert_eq!(creation_error(new_topic("t", 10_001, 1)).code().code(), 44);
    assert_eq!(
        creation_error(new_topic("t", i32::MAX, 1)).code().code(),
        44,
        "a huge partition count is rejected before placement"
    );
    let duplicate = vec![("k".to_owned(), "1".to_owned()), ("k".to_owned(), "2".to_owned())];
    assert_eq!(creation_error(NewTopic { configs: duplicate, ..new_topic("t", 1, 1) }).code().code(), 40);
    let large = vec![("k".to_owned(), "v".repeat(100_000))];
    assert_eq!(creation_error(NewTopic { configs: large, ..new_topic("t", 1, 1) }).code().code(), 40);
}

#[test]
fn manual_assignments_are_validated() {
    let assigned = |assignments: &[(i32, &[i32])]| {
        let assignments = assignments.iter().map(|(index, replicas)| assignment(*index, replicas)).collect();
        creation_error(NewTopic { assignments, ..new_topic("t", -1, -1) })
    };
    use AssignmentError as E;
    assert_eq!(assigned(&[(1, &[1])]), E::NotConsecutive { first: PartitionId(0), last: PartitionId(0) }.into());
    assert_eq!(
        assigned(&[(0, &[1]), (0, &[2])]),
        E::NotConsecutive { first: PartitionId(0), last: PartitionId(1) }.into()
    );
    assert_eq!(assigned(&[(0, &[])]), E::NoReplicas(PartitionId(0)).into());
    assert_eq!(assigned(&[(0, &[1, 1])]), E::DuplicateBroker { partition: PartitionId(0), broker: BrokerId(1) }.into());
    assert_eq!(assigned(&[(0, &[1, 9])]), E::UnknownBroker { partition: PartitionId(0), broker: BrokerId(9) }.into());
    let uneven = assigned(&[(0, &[1, 2]), (1, &[1])]);
    assert_eq!(uneven, E::ReplicaCountMismatch { partition: PartitionId(1), found: 1, expected: 2 }.into());
    assert_eq!(uneven.code().code(), 39);
    let with_counts = NewTopic { assignments: vec![(PartitionId(0), vec![BrokerId(1)])], ..new_topic("t", 1, -1) };
    assert_eq!(creation_error(with_counts).code().code(), 42);

    let mut controller = with_brokers(1, 3, false);
    let assignments = vec![assignment(1, &[2, 3]), assignment(0, &[3, 1])];
    let topic = create_topic(&mut controller, NewTopic { assignments, ..new_topic("t", -1, -1) });
    assert_eq!((topic.num_partitions, topic.replication_factor), (2, 2));
    let topic = controller.pending_image().topic("t").expect("the topic exists");
    let assignments: Vec<_> = topic.partitions().iter().map(|p| (p.leader, p.replicas())).collect();
    assert_eq!(assignments, [(BrokerId(3), &[3, 1].map(BrokerId)[..]), (BrokerId(2), &[BrokerId(2), BrokerId(3)])]);
}

#[test]
fn duplicate_topic_is_rejected_once_and_the_rest_are_created() {
    let mut controller = with_brokers(1, 1, false);
    let topics = ["a", "b", "a", "c.d", "c_d"].map(|name| new_topic(name, 1, 1)).to_vec();
    let results = created(controller.handle(5, create(topics)));
    let codes: Vec<_> =
        results.iter().map(|r| (r.name.as_str(), r.result.as_ref().map_or_else(|e| e.code().code(), |_| 0))).collect();
    assert_eq!(codes, [("a", 42), ("b", 0), ("c.d", 0), ("c_d", 17)], "topics within one request also collide");
}

/// A topic is created with its partitions and configs in one entry, so a crash cannot leave it without leaders.
#[test]
fn topic_creation_is_a_single_entry() {
    let mut controller = with_brokers(1, 3, false);
    let before = controller.pending_image().offset();
    let configs =
        vec![("cleanup.policy".to_owned(), "compact".to_owned()), ("retention.ms".to_owned(), "-1".to_owned())];
    let decision = controller.handle(77, create(vec![NewTopic { configs: configs.clone(), ..new_topic("t", 4, 3) }]));
    let kinds: Vec<_> = decision.records.iter().map(Record::name).collect();
    assert_eq!(kinds, ["Topic", "Partition", "Partition", "Partition", "Partition", "Config", "Config"]);
    let topic = controller.pending_image().topic("t").expect("the topic exists");
    assert_eq!(topic.created_ms, 77, "the creation time is the time of the request");
    for partition in topic.partitions() {
        assert_eq!(partition.replicas().len(), 3);
        assert_eq!(partition.isr(), partition.replicas());
        assert_eq!(partition.leader, partition.replicas()[0]);
        assert_eq!(
            (partition.leader_epoch, partition.partition_epoch, partition.log_start_offset),
            (LeaderEpoch(0), 0, Offset(0))
        );
    }
    assert!(controller.pending_image().topic_configs("t").iter().map(|(k, v)| (k.clone(), v.clone())).eq(configs));
    assert_eq!(controller.pending_image().offset(), before + 1);
}

#[test]
fn minus_one_selects_the_topic_defaults() {
    let mut controller = with_brokers(1, 3, false);
    let defaults = TopicDefaults { num_partitions: 5, replication_factor: 2 };
    let request = CreateTopics { topics: vec![new_topic("t", -1, -1)], validate_only: false, defaults };
    let topic =
        created(controller.handle(1, Request::CreateTopics(request))).remove(0).result.expect("the topic is created");
    assert_eq!((topic.num_partitions, topic.replication_factor), (5, 2));
}

/// The default replication factor is the number of brokers without `broker.drain=true`, up to three.
#[test]
fn default_replication_factor_follows_broker_count() {
    let replicas = |controller: &Controller| default_replication_factor(controller.pending_image());
    for (brokers, expected) in [(1, 1), (2, 2), (3, 3), (5, 3)] {
        assert_eq!(replicas(&with_brokers(1, brokers, false)), expected, "{brokers} brokers");
    }
    let mut controller = with_brokers(1, 3, false);
    controller.handle(1, set_configs(ConfigResource::Broker(Some(BrokerId(2))), &[("broker.drain", Some("true"))]));
    assert_eq!(replicas(&controller), 2, "a drained broker does not count");
    for now_ms in (0..=12_000).step_by(3_000) {
        run_ticks(&mut controller, now_ms);
    }
    assert_eq!(replicas(&controller), 2, "a fenced broker still counts");
}

#[test]
fn validate_only_returns_results_and_changes_nothing() {
    let mut controller = with_brokers(1, 1, false);
    let hash = controller.pending_image().hash();
    let topics = vec![new_topic("a.b", 2, 1), new_topic("a_b", 1, 1)];
    let decision =
        controller.handle(1, Request::CreateTopics(CreateTopics { topics, validate_only: true, defaults: DEFAULTS }));
    assert!(decision.records.is_empty());
    let results = created(decision);
    let expected = CreatedTopic { topic_id: Uuid::nil(), num_partitions: 2, replication_factor: 1 };
    assert_eq!(results[0].result, Ok(expected));
    assert_eq!(results[1].result.as_ref().map_err(CreateTopicError::code), Err(ErrorCode::InvalidTopicException));
    assert_eq!((controller.pending_image().hash(), controller.pending_image().topic_count()), (hash, 0));
}

#[test]
fn topic_and_partition_limits_are_enforced() {
    let limits = Limits {
        max_topics: 2,
        max_partitions: 5,
        max_partitions_per_topic: 4,
        max_entry_bytes: 700,
        ..Limits::default()
    };
    let image = Image::clone(with_brokers(1, 1, false).pending_image());
    let mut controller =
        Controller::new(1, LeaderEpoch(1), image, ControllerConfig { limits, ..ControllerConfig::default() });
    let mut code = |topics: Vec<NewTopic>| {
        let results = created(controller.handle(1, create(topics)));
        results.iter().map(|r| r.result.as_ref().map_or_else(|e| e.code().code(), |_| 0)).collect::<Vec<_>>()
    };
    assert_eq!(code(vec![new_topic("a", 5, 1)]), [44], "the limit on partitions per topic");
    let configs = vec![("k".to_owned(), "v".repeat(800))];
    assert_eq!(code(vec![NewTopic { configs, ..new_topic("a", 1, 1) }]), [44], "the limit on the entry size");
    assert_eq!(code(vec![new_topic("a", 4, 1)]), [0]);
    assert_eq!(code(vec![new_topic("b", 2, 1)]), [44], "the limit on partitions in the cluster");
    assert_eq!(code(vec![new_topic("b", 1, 1), new_topic("c", 1, 1)]), [0, 44], "the limit on topics");
}

#[test]
fn recreated_topic_inherits_nothing_from_the_deleted_one() {
    let mut controller = with_brokers(1, 1, false);
    let old = create_topic(&mut controller, new_topic("t", 3, 1));
    let topic = ConfigResource::Topic("t".to_owned());
    controller.handle(1, set_configs(topic.clone(), &[("retention.ms", Some("1"))]));
    let start = ChangeLogStart {
        topic_id: old.topic_id,
        partition: PartitionId(0),
        offset: Offset(50),
        leader_epoch: LeaderEpoch(0),
    };
    controller.handle(1, Request::ChangeLogStart(start));
    assert_eq!(controller.pending_image().topic_configs("t").len(), 1);

    let Response::DeleteTopics(results) = controller.handle(2, delete(vec![by_name("t")])).response else { panic!() };
    assert_eq!(
        results[0].result,
        Ok(DeletedTopic { topic_id: old.topic_id, name: "t".to_owned(), partitions: old.num_partitions })
    );
    let image = controller.pending_image();
    assert_eq!((image.topic_count(), image.partition_count(), image.load(BrokerId(1)).replicas), (0, 0, 0));
    assert!(
        image.topic("t").is_none() && image.topic_by_id(old.topic_id).is_none() && image.topic_configs("t").is_empty()
    );

    let new = create_topic(&mut controller, new_topic("t", 1, 1));
    assert_ne!(new.topic_id, old.topic_id);
    let image = controller.pending_image();
    assert!(image.topic_by_id(old.topic_id).is_none());
    assert!(image.configs(&topic).is_empty());
    let partitions = image.topic("t").expect("the topic exists").partitions();
    assert_eq!((partitions.len(), partitions[0].log_start_offset), (1, Offset(0)));
    let stale = controller.handle(3, Request::ChangeLogStart(start));
    assert_eq!(stale.response, Response::ChangeLogStart(Err(ChangeLogStartError::UnknownTopic(old.topic_id))));
}

#[test]
fn delete_topic_errors_use_kafka_error_codes() {
    let mut controller = with_brokers(1, 1, false);
    let ids = ["a", "b", "c"].map(|name| create_topic(&mut controller, new_topic(name, 1, 1)).topic_id);
    let unknown = Uuid::from_u128(9);
    let topics = vec![
        by_name("absent"),
        TopicRef::Id(unknown),
        by_name("__meta"),
        by_name("a"),
        TopicRef::Id(ids[0]),
        by_name("b"),
        by_name("b"),
        TopicRef::Id(ids[2]),
    ];
    let Response::DeleteTopics(results) = controller.handle(1, delete(topics)).response else { panic!() };
    let codes: Vec<_> = results.iter().map(|r| r.result.as_ref().map_or_else(|e| e.code().code(), |_| 0)).collect();
    assert_eq!(codes, [3, 100, 29, 42, 42, 42, 0], "a topic that is referenced twice, by name or by ID, is rejected");
    assert!(controller.pending_image().topics().map(|topic| topic.name()).eq(["a", "b"]));
}

#[test]
fn partition_count_can_only_increase() {
    let mut controller = with_brokers(1, 3, false);
    create_topic(&mut controller, new_topic("t", 2, 2));
    let mut grow = |name: &str, count, assignments: Option<Vec<Vec<i32>>>, validate_only| {
        let assignments = assignments.map(|all| all.iter().map(|ids| BrokerId::from_integers(ids)).collect());
        let topics = vec![NewPartitions { name: name.to_owned(), count, assignments }];
        let decision = controller.handle(1, Request::CreatePartitions(CreatePartitions { topics, validate_only }));
        let Response::CreatePartitions(results) = decision.response else { panic!() };
        (
            results[0].result.as_ref().map_or_else(|e| e.code().code(), |()| 0),
            controller.pending_image().partition_count(),
        )
    };
    assert_eq!(grow("absent", 2, None, false), (3, 2));
    for count in [-1, 0, 1, 2] {
        assert_eq!(grow("t", count, None, false), (37, 2), "{count}");
    }
    assert_eq!(grow("t", 10_003, None, false), (44, 2));
    assert_eq!(grow("t", 3, Some(vec![]), false), (39, 2));
    assert_eq!(
        grow("t", 3, Some(vec![vec![1]]), false),
        (39, 2),
        "new partitions must have the topic's replication factor"
    );
    assert_eq!(grow("t", 4, None, true), (0, 2), "validate_only adds no partitions");
    assert_eq!(grow("t", 3, Some(vec![vec![3, 1]]), false), (0, 3));
    assert_eq!(grow("t", 5, None, false), (0, 5));
    let partitions = controller.pending_image().topic("t").expect("the topic exists").partitions();
    assert_eq!(partitions[2].replicas(), [3, 1]);
    assert!(partitions.iter().all(|p| p.replicas().len() == 2 && p.leader == p.replicas()[0]));
}

#[test]
fn topic_grows_to_a_hundred_thousand_partitions_in_steps() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 10_000, 1));
    for count in (20_000..=110_000).step_by(10_000) {
        let topics = vec![NewPartitions { name: "t".to_owned(), count, assignments: None }];
        let request = Request::CreatePartitions(CreatePartitions { topics, validate_only: false });
        assert!(!request.has_too_many_changes());
        let Response::CreatePartitions(results) = controller.handle(1, request).response else { panic!() };
        assert_eq!(results[0].result.is_ok(), count <= 100_000, "{count}");
    }
    assert_eq!(controller.pending_image().partition_count(), 100_000);
}

#[test]
fn configs_are_set_unset_and_replaced() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 1, 1));
    let topic = ConfigResource::Topic("t".to_owned());
    let mut change = |changes: &[(&str, Option<&str>)], replace| {
        let Request::SetConfigs(mut request) = set_configs(topic.clone(), changes) else { panic!() };
        request.resources[0].replace = replace;
        let decision = controller.handle(1, Request::SetConfigs(request));
        let configs = controller
            .pending_image()
            .configs(&topic)
            .iter()
            .map(|(k, v)| format!("{k}={v}"))
            .collect::<Vec<_>>()
            .join(" ");
        (decision.records.len(), configs)
    };
    assert_eq!(change(&[("a", Some("1")), ("b", Some("2"))], false), (2, "a=1 b=2".to_owned()));
    assert_eq!(
        change(&[("a", Some("1")), ("c", None)], false),
        (0, "a=1 b=2".to_owned()),
        "an unchanged config produces no records"
    );
    assert_eq!(change(&[("a", None), ("c", Some("3"))], false), (2, "b=2 c=3".to_owned()));
    assert_eq!(change(&[("c", Some("3")), ("d", Some("4"))], true), (2, "c=3 d=4".to_owned()));
    assert_eq!(change(&[], true), (2, String::new()));
}

#[test]
fn config_errors_use_kafka_error_codes() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 1, 1));
    let changes = |resource: ConfigResource, keys: &[&str]| ResourceChanges {
        resource,
        changes: keys.iter().map(|key| ((*key).to_owned(), Some("v".repeat(30_000)))).collect(),
        replace: false,
    };
    let topic = |name: &str| ConfigResource::Topic(name.to_owned());
    let resources = vec![
        changes(topic("absent"), &["a"]),
        changes(ConfigResource::Broker(Some(BrokerId(9))), &["a"]),
        changes(ConfigResource::Broker(Some(BrokerId(1))), &["a"]),
        changes(ConfigResource::Broker(None), &["a", "a"]),
        changes(topic("t"), &["a", "b", "c"]),
    ];
    let request = SetConfigs { resources, validate_only: false };
    let Response::SetConfigs(results) = controller.handle(1, Request::SetConfigs(request)).response else { panic!() };
    let codes: Vec<_> = results.iter().map(|r| r.result.as_ref().map_or_else(|e| e.code().code(), |()| 0)).collect();
    assert_eq!(codes, [3, 42, 0, 42, 40]);
    assert_eq!(controller.pending_image().broker_configs(Some(BrokerId(1))).len(), 1);
}

#[test]
fn broker_epoch_increases_with_each_incarnation() {
    let mut controller = controller(1);
    let mut register = |incarnation| {
        let decision = controller.handle(1, Request::RegisterBroker(register(2, incarnation, None)));
        let Response::RegisterBroker(Ok(registered)) = decision.response else { panic!() };
        assert_eq!(
            controller.pending_image().broker(BrokerId(2)).map(|broker| broker.epoch),
            Some(registered.broker_epoch)
        );
        registered.broker_epoch
    };
    let first = register(1);
    assert_eq!(register(1), first, "the same incarnation keeps its epoch");
    let second = register(2);
    assert!(second > first && register(3) > second);

    let mut ids = |broker_epoch| {
        let request = AllocateProducerIds { broker_id: BrokerId(2), broker_epoch, count: 1000 };
        let Response::AllocateProducerIds(result) =
            controller.handle(1, Request::AllocateProducerIds(request)).response
        else {
            panic!()
        };
        result
    };
    assert!(
        matches!(ids(second), Err(AllocateProducerIdsError::StaleBrokerEpoch { .. })),
        "a broker with a stale epoch gets no producer IDs"
    );
    let newest = second + 1;
    assert_eq!(ids(newest), Ok(ProducerIdBlock { first: 0, count: 1000 }));
    assert_eq!(ids(newest), Ok(ProducerIdBlock { first: 1000, count: 1000 }), "producer IDs are allocated only once");
}

#[test]
fn broker_can_be_unregistered_only_without_replicas() {
    let mut controller = with_brokers(1, 3, false);
    let first = controller.pending_image().broker(BrokerId(3)).map(|broker| broker.epoch);
    create_topic(
        &mut controller,
        NewTopic { assignments: vec![(PartitionId(0), vec![BrokerId(2)])], ..new_topic("t", -1, -1) },
    );
    controller.handle(1, set_configs(ConfigResource::Broker(Some(BrokerId(3))), &[("k", Some("v"))]));
    let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(3)(image) };
    send_heartbeat(&mut controller, 0, unready).expect("the broker is registered");
    let mut unregister =
        |broker_id| controller.handle(1, Request::UnregisterBroker(UnregisterBroker { broker_id })).response;
    let has_replicas = UnregisterBrokerError::HasReplicas { broker: BrokerId(2), replicas: 1 };
    assert_eq!(unregister(BrokerId(2)), Response::UnregisterBroker(Err(has_replicas)));
    assert_eq!(unregister(BrokerId(3)), Response::UnregisterBroker(Ok(())));
    assert_eq!(unregister(BrokerId(3)), Response::UnregisterBroker(Err(UnregisterBrokerError::Unknown(BrokerId(3)))));
    assert!(
        controller.pending_image().broker_configs(Some(BrokerId(3))).is_empty(),
        "unregistering a broker removes its configs"
    );
    controller.handle(1, Request::RegisterBroker(register(3, 3, None)));
    assert!(
        controller.pending_image().broker(BrokerId(3)).map(|broker| broker.epoch) > first,
        "registering after a removal yields a higher broker epoch"
    );
}

#[test]
fn log_start_offset_never_decreases() {
    let mut controller = with_brokers(1, 1, false);
    let topic_id = create_topic(&mut controller, new_topic("t", 1, 1)).topic_id;
    let mut change = |partition, offset| {
        let decision = controller.handle(
            1,
            Request::ChangeLogStart(ChangeLogStart { topic_id, partition, offset, leader_epoch: LeaderEpoch(0) }),
        );
        let Response::ChangeLogStart(result) = decision.response else { panic!() };
        (result.map_err(|e| e.code().code()), decision.records.len())
    };
    assert_eq!(change(PartitionId(0), Offset(10)), (Ok(Offset(10)), 1));
    assert_eq!(change(PartitionId(0), Offset(5)), (Ok(Offset(10)), 0));
    assert_eq!(change(PartitionId(0), Offset(11)), (Ok(Offset(11)), 1));
    assert_eq!(change(PartitionId(0), Offset::UNKNOWN), (Err(1), 0));
    assert_eq!(change(PartitionId(1), Offset(5)), (Err(3), 0));
}

/// A stale leader must not advance the log start offset, because after an unclean election the new leader's log may end
/// before that offset.
#[test]
fn log_start_offset_change_requires_current_leader_epoch() {
    let mut controller = with_brokers(1, 1, false);
    let topic_id = create_topic(&mut controller, new_topic("t", 1, 1)).topic_id;
    let mut change = |offset, leader_epoch| {
        let request = ChangeLogStart { topic_id, partition: PartitionId(0), offset, leader_epoch };
        match controller.handle(1, Request::ChangeLogStart(request)).response {
            Response::ChangeLogStart(result) => result.map_err(|e| e.code().code()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(change(Offset(10), LeaderEpoch(0)), Ok(Offset(10)));
    assert_eq!([change(Offset(20), LeaderEpoch::UNKNOWN), change(Offset(5), LeaderEpoch(1))], [Err(6), Err(6)]);
    assert_eq!(change(Offset(11), LeaderEpoch(0)), Ok(Offset(11)), "rejected requests change nothing");
}

/// The log start offset and the next producer ID must not decrease even if a metadata record has a lower value, such as
/// one requested by a stale leader.
#[test]
fn apply_never_decreases_log_start_offset_or_producer_ids() {
    let mut controller = with_brokers(1, 1, false);
    let topic_id = create_topic(&mut controller, new_topic("t", 1, 1)).topic_id;
    let mut image = controller.pending_image().clone();
    for (offset, log_start_offset) in (100..).zip([20, 10]) {
        let change = PartitionChange {
            topic_id: topic_id.into(),
            log_start_offset: Some(log_start_offset),
            ..PartitionChange::default()
        };
        let ids = ProducerIds { broker_id: 1, next_producer_id: log_start_offset };
        image.apply(Offset(offset), LeaderEpoch(1), &[Record::PartitionChange(change), Record::ProducerIds(ids)]);
    }
    assert_eq!(image.partition(topic_id, PartitionId(0)).map(|partition| partition.log_start_offset), Some(Offset(20)));
    assert_eq!(image.next_producer_id(), 20);
}

#[test]
fn partition_change_keeps_absent_fields() {
    let mut controller = with_brokers(1, 3, false);
    let topic_id = create_topic(&mut controller, new_topic("t", 2, 3)).topic_id;
    let mut image = controller.pending_image().clone();
    let before = image.partition(topic_id, PartitionId(1)).expect("the topic exists").clone();
    let followers: Vec<_> = before.replicas().iter().copied().filter(|id| *id != before.leader).collect();
    let change = PartitionChange {
        topic_id: topic_id.into(),
        partition: 1,
        isr: Some(BrokerList::new(&followers)),
        leader: Some(followers[0].0),
        leader_epoch: Some(1),
        partition_epoch: Some(1),
        ..PartitionChange::default()
    };
    image.apply(Offset(100), LeaderEpoch(1), &[Record::PartitionChange(change)]);
    let after = image.partition(topic_id, PartitionId(1)).expect("the topic exists");
    assert_eq!((after.replicas(), after.isr()), (before.replicas(), &followers[..]));
    assert_eq!((after.leader, after.leader_epoch, after.partition_epoch), (followers[0], LeaderEpoch(1), 1));
    assert_eq!(
        image.partition(topic_id, PartitionId(0)),
        controller.pending_image().partition(topic_id, PartitionId(0))
    );
    let leaders = |image: &Image| (1..=3).map(|id| image.load(BrokerId(id)).leaders).sum::<u64>();
    assert_eq!(
        (leaders(&image), image.load(before.leader).leaders),
        (2, controller.pending_image().load(before.leader).leaders - 1)
    );
}

#[test]
fn activation_keeps_the_cluster_id() {
    let mut controller = controller(1);
    let other = Request::Activate(Activate {
        node_id: BrokerId(1),
        cluster_id: "other".to_owned(),
        incarnation_id: uuid::Uuid::from_u128(1),
        ..Activate::default()
    });
    let decision = controller.handle(1, other);
    let (found, requested) = ("cluster".to_owned(), "other".to_owned());
    assert_eq!(decision.response, Response::Activate(Err(ActivateError::ClusterIdMismatch { found, requested })));
    assert!(decision.records.is_empty());
    let again = controller.handle(
        1,
        Request::Activate(Activate {
            node_id: BrokerId(4),
            cluster_id: "cluster".to_owned(),
            incarnation_id: uuid::Uuid::from_u128(1),
            ..Activate::default()
        }),
    );
    assert_eq!(again.records.iter().map(Record::name).collect::<Vec<_>>(), ["ControllerElected"]);
    assert_eq!(
        (controller.pending_image().cluster_id(), controller.pending_image().controller()),
        (Some("cluster"), Some(BrokerId(4)))
    );
}

/// Leaders and replicas are spread evenly across brokers and racks, and the placement depends only on the image.
#[test]
fn placement_balances_brokers_and_racks() {
    for racks in [false, true] {
        let mut controller = with_brokers(1, 6, racks);
        for (index, partitions) in [1, 7, 30, 4, 120, 18].into_iter().enumerate() {
            create_topic(&mut controller, new_topic(&format!("t{index}"), partitions, 3));
        }
        let image = controller.pending_image();
        for id in 1..=6 {
            assert_eq!(
                (image.load(BrokerId(id)).leaders, image.load(BrokerId(id)).replicas),
                (30, 90),
                "load of broker {id} with 180 partitions in the cluster"
            );
        }
        for partition in image.topics().flat_map(|topic| topic.partitions()) {
            let mut locations = partition.replicas().to_vec();
            if racks {
                locations.iter_mut().for_each(|id| id.0 %= 3);
            }
            locations.sort_unstable();
            locations.dedup();
            assert_eq!(locations.len(), 3, "{partition:?}");
        }
        assert_eq!(placement::place(image, &[], 50, 3, &[]), placement::place(&image.clone(), &[], 50, 3, &[]));
    }
}

/// A broker that has just restarted leads nothing, and a new one has no replicas. Neither may get a whole topic.
#[test]
fn new_topic_is_spread_evenly_whatever_the_load_of_the_brokers() {
    for (brokers, replication_factor) in [(3, 3), (4, 2), (5, 3), (6, 3)] {
        let mut controller = with_brokers(1, brokers, false);
        create_topic(&mut controller, new_topic("old", 60, replication_factor));
        for want_fence in [true, false] {
            send_heartbeat(&mut controller, 5, |image| BrokerHeartbeat { want_fence, ..heartbeat(3)(image) })
                .expect("the broker is registered");
        }
        assert_eq!(controller.pending_image().load(BrokerId(3)).leaders, 0);
        create_topic(&mut controller, new_topic("new", 4 * brokers * (brokers - 1), replication_factor));
        let mut pairs = std::collections::BTreeMap::<_, i32>::new();
        for partition in controller.pending_image().topic("new").expect("the topic exists").partitions() {
            *pairs.entry((partition.leader, partition.replicas()[1])).or_default() += 1;
        }
        // Every broker leads equally many partitions, and they fail over to all other brokers in equal parts.
        assert_eq!(pairs.into_values().collect::<Vec<_>>(), vec![4; (brokers * (brokers - 1)) as usize]);

        (0..brokers).for_each(|index| _ = create_topic(&mut controller, new_topic(&format!("small{index}"), 1, 1)));
        let small = controller.pending_image().topics().filter(|topic| topic.name().starts_with("small"));
        let leaders: std::collections::BTreeSet<_> = small.map(|topic| topic.partitions()[0].leader).collect();
        assert_eq!(leaders.len(), brokers as usize);
    }
}

/// As in Apache Kafka, a topic can be created while a broker is restarting. The broker catches up afterwards.
#[test]
fn fenced_broker_gets_replicas_only_if_needed() {
    let mut controller = with_brokers(1, 3, false);
    let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(2)(image) };
    send_heartbeat(&mut controller, 5, unready).expect("the broker is registered");
    create_topic(&mut controller, new_topic("all", 4, 3));
    create_topic(&mut controller, new_topic("two", 4, 2));
    for partition in controller.pending_image().topic("all").expect("the topic exists").partitions() {
        let in_sync = partition.isr().to_vec();
        assert!(
            partition.replicas().len() == 3 && in_sync.len() == 2 && !in_sync.contains(&BrokerId(2)),
            "{partition:?}"
        );
        assert!(
            in_sync.first() == partition.replicas().first(),
            "the preferred leader must be an unfenced broker: {partition:?}"
        );
    }
    for partition in controller.pending_image().topic("two").expect("the topic exists").partitions() {
        assert!(!partition.replicas().contains(&BrokerId(2)), "{partition:?}");
    }
}

#[test]
fn topic_creation_fails_without_brokers() {
    let mut controller = controller(1);
    let result = created(controller.handle(1, create(vec![new_topic("t", 1, 1)]))).remove(0).result;
    assert_eq!(result.map_err(|e| e.code().code()), Err(38));
}

/// A new topic name that differs from an existing one only in `.` versus `_` must be detected, even among topics with
/// similar names.
#[test]
fn dot_underscore_collisions_are_found_at_any_position() {
    let mut controller = with_brokers(1, 1, false);
    for name in ["_", "a_b", "a.b.c", "a_b-c", "x..y", "pre_1", "pre_10", "z_"] {
        create_topic(&mut controller, new_topic(name, 1, 1));
    }
    for (name, existing) in [
        (".", None),
        ("a.b", Some("a_b")),
        ("a_b.c", Some("a.b.c")),
        ("x__y", Some("x..y")),
        ("pre.1", Some("pre_1")),
        ("z.", Some("z_")),
    ] {
        let result = created(controller.handle(1, create(vec![new_topic(name, 1, 1)]))).remove(0).result;
        match (result, existing) {
            (Err(CreateTopicError::Collision { existing: found, .. }), Some(existing)) => assert_eq!(found, existing),
            (Err(CreateTopicError::Name(_)), None) => {}
            other => panic!("{name}: {other:?}"),
        }
    }
    for free in ["a.b-d", "pre.100", "z", "ab", "a.b.c.d", "x.y"] {
        create_topic(&mut controller, new_topic(free, 1, 1));
    }
}

#[test]
fn only_the_leader_can_bump_leader_epochs() {
    let mut controller = with_brokers(1, 2, false);
    create_topic(&mut controller, new_topic("t", 2, 1));
    let topic = controller.pending_image().topic("t").expect("the topic exists").id;
    let leader = controller.pending_image().partition(topic, PartitionId(0)).expect("the topic exists").leader;
    let partitions = vec![(topic, PartitionId(0)), (topic, PartitionId(9)), (Uuid::from_u128(7), PartitionId(0))];
    let image = controller.pending_image().clone();
    let raise = |broker_id| {
        Request::RaiseLeaderEpochs(RaiseLeaderEpochs {
            broker_id,
            broker_epoch: image.broker(broker_id).map_or(-1, |broker| broker.epoch),
            partitions: partitions.clone(),
            above_epoch: LeaderEpoch::UNKNOWN,
            lossy_partitions: Vec::new(),
        })
    };
    assert_eq!(controller.handle(5, raise(BrokerId(leader.0 + 1))).response, Response::RaiseLeaderEpochs(Ok(0)));
    let decision = controller.handle(5, raise(leader));
    assert_eq!((decision.response, decision.records.len()), (Response::RaiseLeaderEpochs(Ok(1)), 1));
    let raised = controller.pending_image().partition(topic, PartitionId(0)).expect("the partition exists");
    assert_eq!((raised.leader_epoch, raised.partition_epoch, raised.leader), (LeaderEpoch(1), 1, leader));
}

#[test]
fn image_reports_changes_since_an_older_image() {
    let mut controller = with_brokers(1, 1, false);
    let [a, b] = ["a", "b"].map(|name| create_topic(&mut controller, new_topic(name, 1, 1)).topic_id);
    let before = controller.pending_image().clone();
    let configs = vec![("retention.ms".to_owned(), "1".to_owned())];
    let c = create_topic(&mut controller, NewTopic { configs, ..new_topic("c", 1, 1) }).topic_id;
    let created = controller.pending_image().clone();
    assert!(
        created.shares_configs(&created.clone()) && !created.shares_configs(&before),
        "a new topic with configs changes the config data"
    );
    assert!(
        created.reconfigured_topics(&before).into_iter().eq([c]) && created.partitions_version() <= before.offset()
    );

    controller.handle(1, set_configs(ConfigResource::Topic("a".to_owned()), &[("retention.ms", Some("5"))]));
    let configured = controller.pending_image().clone();
    assert!(configured.reconfigured_topics(&created).into_iter().eq([a]));
    assert!(configured.partitions_version() <= before.offset());

    controller.handle(1, delete(vec![by_name("b")]));
    let deleted = controller.pending_image();
    assert!(deleted.deleted_since(configured.offset()).eq([b]) && deleted.was_deleted(b) && !deleted.was_deleted(a));
    assert!(deleted.partitions_version() > configured.offset());
}
