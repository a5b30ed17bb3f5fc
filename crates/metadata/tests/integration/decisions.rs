//! Tests the controller's records, responses and Kafka error codes for each type of request.

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::error::*;
use chronik_metadata::image::Image;
use chronik_metadata::placement::default_replication_factor;
use chronik_metadata::record::{BrokerList, PartitionChange, ProducerIds, TopicPartitions};
use chronik_metadata::request::*;
use chronik_metadata::{Record, placement};
use chronik_protocol::error::ErrorCode;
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
    for reserved in ["__meta", "__cluster_metadata", "__consumer_offsets", "__transaction_state", "__share_group_state"]
    {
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
        let assignments = assignments.iter().map(|(index, replicas)| (*index, replicas.to_vec())).collect();
        creation_error(NewTopic { assignments, ..new_topic("t", -1, -1) })
    };
    use AssignmentError as E;
    assert_eq!(assigned(&[(1, &[1])]), E::NotConsecutive { first: 0, last: 0 }.into());
    assert_eq!(assigned(&[(0, &[1]), (0, &[2])]), E::NotConsecutive { first: 0, last: 1 }.into());
    assert_eq!(assigned(&[(0, &[])]), E::NoReplicas(0).into());
    assert_eq!(assigned(&[(0, &[1, 1])]), E::DuplicateBroker { partition: 0, broker: 1 }.into());
    assert_eq!(assigned(&[(0, &[1, 9])]), E::UnknownBroker { partition: 0, broker: 9 }.into());
    let uneven = assigned(&[(0, &[1, 2]), (1, &[1])]);
    assert_eq!(uneven, E::ReplicaCountMismatch { partition: 1, found: 1, expected: 2 }.into());
    assert_eq!(uneven.code().code(), 39);
    let with_counts = NewTopic { assignments: vec![(0, vec![1])], ..new_topic("t", 1, -1) };
    assert_eq!(creation_error(with_counts).code().code(), 42);

    let mut controller = with_brokers(1, 3, false);
    let assignments = vec![(1, vec![2, 3]), (0, vec![3, 1])];
    let topic = create_topic(&mut controller, NewTopic { assignments, ..new_topic("t", -1, -1) });
    assert_eq!((topic.num_partitions, topic.replication_factor), (2, 2));
    let topic = controller.pending_image().topic("t").expect("the topic exists");
    let assignments: Vec<_> = topic.partitions().iter().map(|p| (p.leader, p.replicas())).collect();
    assert_eq!(assignments, [(3, &[3, 1][..]), (2, &[2, 3])]);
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
        assert_eq!((partition.leader_epoch, partition.partition_epoch, partition.log_start_offset), (0, 0, 0));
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
    controller.handle(1, set_configs(ConfigResource::Broker(Some(2)), &[("broker.drain", Some("true"))]));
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
    let mut controller = Controller::new(1, 1, image, ControllerConfig { limits, ..ControllerConfig::default() });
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
    let start = ChangeLogStart { topic_id: old.topic_id, partition: 0, offset: 50, leader_epoch: None };
    controller.handle(1, Request::ChangeLogStart(start));
    assert_eq!(controller.pending_image().topic_configs("t").len(), 1);

    let Response::DeleteTopics(results) = controller.handle(2, delete(vec![by_name("t")])).response else { panic!() };
    assert_eq!(
        results[0].result,
        Ok(DeletedTopic { topic_id: old.topic_id, name: "t".to_owned(), partitions: old.num_partitions })
    );
    let image = controller.pending_image();
    assert_eq!((image.topic_count(), image.partition_count(), image.load(1).replicas), (0, 0, 0));
    assert!(
        image.topic("t").is_none() && image.topic_by_id(old.topic_id).is_none() && image.topic_configs("t").is_empty()
    );

    let new = create_topic(&mut controller, new_topic("t", 1, 1));
    assert_ne!(new.topic_id, old.topic_id);
    let image = controller.pending_image();
    assert!(image.topic_by_id(old.topic_id).is_none());
    assert!(image.configs(&topic).is_empty());
    let partitions = image.topic("t").expect("the topic exists").partitions();
    assert_eq!((partitions.len(), partitions[0].log_start_offset), (1, 0));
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
    assert_eq!(grow("t", 10_001, None, false), (44, 2));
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
        changes(ConfigResource::Broker(Some(9)), &["a"]),
        changes(ConfigResource::Broker(Some(1)), &["a"]),
        changes(ConfigResource::Broker(None), &["a", "a"]),
        changes(topic("t"), &["a", "b", "c"]),
    ];
    let request = SetConfigs { resources, validate_only: false };
    let Response::SetConfigs(results) = controller.handle(1, Request::SetConfigs(request)).response else { panic!() };
    let codes: Vec<_> = results.iter().map(|r| r.result.as_ref().map_or_else(|e| e.code().code(), |()| 0)).collect();
    assert_eq!(codes, [3, 42, 0, 42, 40]);
    assert_eq!(controller.pending_image().broker_configs(Some(1)).len(), 1);
}

#[test]
fn broker_epoch_increases_with_each_incarnation() {
    let mut controller = controller(1);
    let mut register = |incarnation| {
        let decision = controller.handle(1, Request::RegisterBroker(register(2, incarnation, None)));
        let Response::RegisterBroker(Ok(registered)) = decision.response else { panic!() };
        assert_eq!(controller.pending_image().broker(2).map(|broker| broker.epoch), Some(registered.broker_epoch));
        registered.broker_epoch
    };
    let first = register(1);
    assert_eq!(register(1), first, "the same incarnation keeps its epoch");
    let second = register(2);
    assert!(second > first && register(3) > second);

    let mut ids = |broker_epoch| {
        let request = AllocateProducerIds { broker_id: 2, broker_epoch, count: 1000 };
        let Response::AllocateProducerIds(result) =
            controller.handle(1, Request::AllocateProducerIds(request)).response
        else {
            panic!()
        };
        result.map_err(|e| e.code().code())
    };
    assert_eq!(ids(second), Err(77), "a broker with a stale epoch gets no producer IDs");
    let newest = second + 1;
    assert_eq!(ids(newest), Ok(ProducerIdBlock { first: 0, count: 1000 }));
    assert_eq!(ids(newest), Ok(ProducerIdBlock { first: 1000, count: 1000 }), "producer IDs are allocated only once");
}

#[test]
fn broker_can_be_unregistered_only_without_replicas() {
    let mut controller = with_brokers(1, 3, false);
    let first = controller.pending_image().broker(3).map(|broker| broker.epoch);
    create_topic(&mut controller, NewTopic { assignments: vec![(0, vec![2])], ..new_topic("t", -1, -1) });
    controller.handle(1, set_configs(ConfigResource::Broker(Some(3)), &[("k", Some("v"))]));
    let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(3)(image) };
    send_heartbeat(&mut controller, 0, unready).expect("the broker is registered");
    let mut unregister =
        |broker_id| controller.handle(1, Request::UnregisterBroker(UnregisterBroker { broker_id })).response;
    let has_replicas = UnregisterBrokerError::HasReplicas { broker: 2, replicas: 1 };
    assert_eq!(unregister(2), Response::UnregisterBroker(Err(has_replicas)));
    assert_eq!(unregister(3), Response::UnregisterBroker(Ok(())));
    assert_eq!(unregister(3), Response::UnregisterBroker(Err(UnregisterBrokerError::Unknown(3))));
    assert!(
        controller.pending_image().broker_configs(Some(3)).is_empty(),
        "unregistering a broker removes its configs"
    );
    controller.handle(1, Request::RegisterBroker(register(3, 3, None)));
    assert!(
        controller.pending_image().broker(3).map(|broker| broker.epoch) > first,
        "registering after a removal yields a higher broker epoch"
    );
}

#[test]
fn log_start_offset_never_decreases() {
    let mut controller = with_brokers(1, 1, false);
    let topic_id = create_topic(&mut controller, new_topic("t", 1, 1)).topic_id;
    let mut change = |partition, offset| {
        let decision = controller
            .handle(1, Request::ChangeLogStart(ChangeLogStart { topic_id, partition, offset, leader_epoch: None }));
        let Response::ChangeLogStart(result) = decision.response else { panic!() };
        (result.map_err(|e| e.code().code()), decision.records.len())
    };
    assert_eq!(change(0, 10), (Ok(10), 1));
    assert_eq!(change(0, 5), (Ok(10), 0));
    assert_eq!(change(0, 11), (Ok(11), 1));
    assert_eq!(change(0, -1), (Err(1), 0));
    assert_eq!(change(1, 5), (Err(3), 0));
}

/// A stale leader must not advance the log start offset, because after an unclean election the new leader's log may end
/// before that offset.
#[test]
fn log_start_offset_change_requires_current_leader_epoch() {
    let mut controller = with_brokers(1, 1, false);
    let topic_id = create_topic(&mut controller, new_topic("t", 1, 1)).topic_id;
    let mut change = |offset, leader_epoch| {
        let request = ChangeLogStart { topic_id, partition: 0, offset, leader_epoch };
        match controller.handle(1, Request::ChangeLogStart(request)).response {
            Response::ChangeLogStart(result) => result.map_err(|e| e.code().code()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(change(10, Some(0)), Ok(10));
    assert_eq!([change(20, Some(-1)), change(5, Some(1))], [Err(6), Err(6)]);
    assert_eq!(change(11, None), Ok(11), "older versions send no leader epoch");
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
        image.apply(offset, 1, &[Record::PartitionChange(change), Record::ProducerIds(ids)]);
    }
    assert_eq!(image.partition(topic_id, 0).map(|partition| partition.log_start_offset), Some(20));
    assert_eq!(image.next_producer_id(), 20);
}

#[test]
fn partition_change_keeps_absent_fields() {
    let mut controller = with_brokers(1, 3, false);
    let topic_id = create_topic(&mut controller, new_topic("t", 2, 3)).topic_id;
    let mut image = controller.pending_image().clone();
    let before = image.partition(topic_id, 1).expect("the topic exists").clone();
    let followers: Vec<_> = before.replicas().iter().copied().filter(|id| *id != before.leader).collect();
    let change = PartitionChange {
        topic_id: topic_id.into(),
        partition: 1,
        isr: Some(BrokerList { ids: followers.clone() }),
        leader: Some(followers[0]),
        leader_epoch: Some(1),
        partition_epoch: Some(1),
        ..PartitionChange::default()
    };
    image.apply(100, 1, &[Record::PartitionChange(change)]);
    let after = image.partition(topic_id, 1).expect("the topic exists");
    assert_eq!((after.replicas(), after.isr()), (before.replicas(), &followers[..]));
    assert_eq!((after.leader, after.leader_epoch, after.partition_epoch), (followers[0], 1, 1));
    assert_eq!(image.partition(topic_id, 0), controller.pending_image().partition(topic_id, 0));
    let leaders = |image: &Image| (1..=3).map(|id| image.load(id).leaders).sum::<u64>();
    assert_eq!(
        (leaders(&image), image.load(before.leader).leaders),
        (2, controller.pending_image().load(before.leader).leaders - 1)
    );
}

#[test]
fn activation_keeps_the_cluster_id() {
    let mut controller = controller(1);
    let other = Request::Activate(Activate {
        node_id: 1,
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
            node_id: 4,
            cluster_id: "cluster".to_owned(),
            incarnation_id: uuid::Uuid::from_u128(1),
            ..Activate::default()
        }),
    );
    assert_eq!(again.records.iter().map(Record::name).collect::<Vec<_>>(), ["ControllerElected"]);
    assert_eq!(
        (controller.pending_image().cluster_id(), controller.pending_image().controller()),
        (Some("cluster"), Some(4))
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
                (image.load(id).leaders, image.load(id).replicas),
                (30, 90),
                "load of broker {id} with 180 partitions in the cluster"
            );
        }
        for partition in image.topics().flat_map(|topic| topic.partitions()) {
            let mut locations = partition.replicas().to_vec();
            if racks {
                locations.iter_mut().for_each(|id| *id %= 3);
            }
            locations.sort_unstable();
            locations.dedup();
            assert_eq!(locations.len(), 3, "{partition:?}");
        }
        assert_eq!(placement::place(image, 50, 3), placement::place(&image.clone(), 50, 3));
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
        assert!(partition.replicas().len() == 3 && in_sync.len() == 2 && !in_sync.contains(&2), "{partition:?}");
        assert!(
            in_sync.first() == partition.replicas().first(),
            "the preferred leader must be an unfenced broker: {partition:?}"
        );
    }
    for partition in controller.pending_image().topic("two").expect("the topic exists").partitions() {
        assert!(!partition.replicas().contains(&2), "{partition:?}");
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
    let leader = controller.pending_image().partition(topic, 0).expect("the topic exists").leader;
    let partitions = vec![(topic, 0), (topic, 9), (Uuid::from_u128(7), 0)];
    let raise = |broker_id| {
        Request::RaiseLeaderEpochs(RaiseLeaderEpochs {
            broker_id,
            broker_epoch: None,
            partitions: partitions.clone(),
            above_epoch: -1,
        })
    };
    assert_eq!(controller.handle(5, raise(leader + 1)).response, Response::RaiseLeaderEpochs(Ok(0)));
    let decision = controller.handle(5, raise(leader));
    assert_eq!((decision.response, decision.records.len()), (Response::RaiseLeaderEpochs(Ok(1)), 1));
    let raised = controller.pending_image().partition(topic, 0).expect("the partition exists");
    assert_eq!((raised.leader_epoch, raised.partition_epoch, raised.leader), (1, 1, leader));
}

fn commit(group_id: &str, topic_id: Uuid, offsets: &[(i32, i64)]) -> Request {
    let offsets = offsets.iter().map(|(partition, offset)| new_offset(*partition, *offset)).collect();
    Request::CommitOffsets(CommitOffsets {
        group_id: group_id.into(),
        topics: vec![(topic_id, offsets)],
        retention_ms: None,
    })
}

fn topic_id(controller: &Controller, name: &str) -> Uuid {
    controller.pending_image().topic(name).expect("the topic exists").id
}

#[test]
fn committed_offsets_are_stored_per_partition() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 3, 1));
    let id = topic_id(&controller, "t");
    controller.handle(70, commit("g", id, &[(2, 20), (0, 5)]));
    controller.handle(80, commit("g", id, &[(0, 3)]));
    let group = controller.pending_image().group("g").expect("an offset commit creates the group");
    assert!(group.generation.is_none());
    let kept: Vec<_> = group.offsets().of_topic(id).map(|o| (o.partition, o.offset, o.committed_ms)).collect();
    assert_eq!(kept, [(0, 3, 80), (2, 20, 70)], "the later commit wins, even with a lower offset");
    let committed = group.offset(id, 2).expect("the offset was committed");
    assert_eq!((committed.leader_epoch, committed.metadata(), committed.expires_ms), (2, "words", -1));
    assert_eq!(controller.pending_image().committed_offset_count(), 2);
}

#[test]
fn deleting_a_topic_deletes_its_committed_offsets() {
    let mut controller = with_brokers(1, 1, false);
    for name in ["t", "u"] {
        create_topic(&mut controller, new_topic(name, 1, 1));
    }
    let (old, other) = (topic_id(&controller, "t"), topic_id(&controller, "u"));
    controller.handle(1, commit("only-t", old, &[(0, 5)]));
    controller.handle(1, commit("both", old, &[(0, 5)]));
    controller.handle(1, commit("both", other, &[(0, 7)]));
    controller.handle(2, delete(vec![TopicRef::Name("t".into())]));
    create_topic(&mut controller, new_topic("t", 1, 1));
    let new = topic_id(&controller, "t");
    assert!(controller.pending_image().group("only-t").is_none(), "a group without members or offsets is removed");
    let both = controller.pending_image().group("both").expect("the group has an offset for another topic");
    assert_eq!((both.offset(new, 0), both.offset(old, 0)), (None, None), "a recreated topic inherits no offsets");
    assert_eq!(both.offset(other, 0).map(|committed| committed.offset), Some(7));
    let late = controller.handle(3, commit("only-t", old, &[(0, 6)]));
    assert_eq!(
        (late.records, late.response),
        (vec![], Response::CommitOffsets(Ok(()))),
        "a commit for a deleted topic succeeds and stores nothing"
    );
}

#[test]
fn groups_and_offsets_are_removed() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 3, 1));
    let id = topic_id(&controller, "t");
    controller.handle(1, store_group("g".into(), 4));
    controller.handle(1, commit("g", id, &[(0, 5), (1, 6)]));
    let topics = vec![TopicPartitions { topic_id: id.into(), partitions: vec![0, 2] }];
    let delete = |committed_until_ms| {
        Request::DeleteOffsets(DeleteOffsets { group_id: "g".into(), topics: topics.clone(), committed_until_ms })
    };
    assert_eq!(controller.handle(2, delete(0)).records, [], "offsets committed after the cutoff are kept");
    controller.handle(2, delete(1));
    let group = controller.pending_image().group("g").expect("the group still has members");
    assert_eq!((group.offsets().len(), group.offset(id, 1).map(|committed| committed.offset)), (1, Some(6)));
    assert_eq!(group.generation.as_ref().map(|stored| (stored.generation, stored.changed_ms)), Some((4, 1)));
    let mut remove = |only_without_offsets| {
        let group_ids = vec!["x".into(), "g".into()];
        controller.handle(3, Request::RemoveGroups(RemoveGroups { group_ids, only_without_offsets }))
    };
    assert_eq!(remove(true).records, []);
    let removed = remove(false);
    assert_eq!((removed.records.len(), controller.pending_image().group_count()), (1, 0));
    assert_eq!(controller.pending_image().committed_offset_count(), 0);
}

fn delete_offsets(group_id: &str, topic_id: Uuid, partitions: &[i32], committed_until_ms: i64) -> Request {
    let topics = vec![TopicPartitions { topic_id: topic_id.into(), partitions: partitions.to_vec() }];
    Request::DeleteOffsets(DeleteOffsets { group_id: group_id.into(), topics, committed_until_ms })
}

/// Expired offsets are deleted some time after they are found, so a group can commit again in between. Those newer
/// offsets must be kept.
#[test]
fn offset_expiry_keeps_offsets_committed_after_the_cutoff() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 3, 1));
    let id = topic_id(&controller, "t");
    controller.handle(70, commit("g", id, &[(0, 5), (1, 6)]));
    let expire = delete_offsets("g", id, &[0, 1], 70);
    controller.handle(71, commit("g", id, &[(0, 5)]));
    controller.handle(72, expire.clone());
    let remaining = |controller: &Controller| {
        let group = controller.pending_image().group("g");
        group.map_or(vec![], |group| {
            group.offsets().iter().map(|committed| (committed.partition, committed.offset)).collect()
        })
    };
    assert_eq!(
        remaining(&controller),
        [(0, 5)],
        "an offset that was committed again is kept, even with the same value"
    );
    assert_eq!(controller.handle(73, expire).records, []);
    // If a client's deletion of a committed offset races with its expiry, whichever comes second changes nothing. A
    // repeated expiry request does not remove an offset that was committed later.
    let (deletion, expiry) = (delete_offsets("g", id, &[0], i64::MAX), delete_offsets("g", id, &[0], 71));
    for (first, second) in [(&deletion, &expiry), (&expiry, &deletion)] {
        let mut controller = Controller::new(1, 1, controller.pending_image().clone(), ControllerConfig::default());
        assert_ne!(controller.handle(80, first.clone()).records, []);
        assert_eq!(controller.handle(80, second.clone()).records, []);
        controller.handle(81, commit("g", id, &[(0, 9)]));
        assert_eq!(controller.handle(82, expiry.clone()).records, []);
        assert_eq!(remaining(&controller), [(0, 9)]);
    }
}

#[test]
fn duplicate_partition_in_offset_deletion_counts_once() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 2, 1));
    let id = topic_id(&controller, "t");
    controller.handle(70, commit("g", id, &[(0, 5), (1, 6)]));
    controller.handle(71, delete_offsets("g", id, &[0, 0], i64::MAX));
    let group = controller.pending_image().group("g").expect("the group still has an offset");
    assert_eq!(
        (group.offsets().len(), group.generation.is_some()),
        (1, false),
        "the group must not be treated as empty"
    );
}

/// A client's request to delete a committed offset removes whichever offset exists when the controller handles the
/// request, and no later commit.
#[test]
fn offset_deletion_removes_only_earlier_commits() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 1, 1));
    let id = topic_id(&controller, "t");
    for offset in [5, 6] {
        controller.handle(70, commit("g", id, &[(0, offset)]));
    }
    controller.handle(70, delete_offsets("g", id, &[0], i64::MAX));
    assert!(controller.pending_image().group("g").expect("the empty group still exists").offsets().is_empty());
    controller.handle(70, commit("g", id, &[(0, 7)]));
    let group = controller.pending_image().group("g").expect("the group has an offset again");
    assert_eq!(group.offset(id, 0).map(|committed| committed.offset), Some(7));
}

#[test]
fn group_and_offset_limits_are_enforced() {
    let limits = Limits { max_groups: 1, max_committed_offsets: 2, ..Limits::default() };
    let config = ControllerConfig { limits, ..ControllerConfig::default() };
    let mut controller = Controller::new(1, 1, with_brokers(1, 1, false).pending_image().clone(), config);
    create_topic(&mut controller, new_topic("t", 9, 1));
    let id = topic_id(&controller, "t");
    let mut commits =
        |group: &str, offsets: &[(i32, i64)]| match controller.handle(1, commit(group, id, offsets)).response {
            Response::CommitOffsets(result) => result,
            other => panic!("{other:?}"),
        };
    assert_eq!(commits("g", &[(0, 1), (1, 1)]), Ok(()));
    assert_eq!(commits("g", &[(0, 2), (1, 2)]), Ok(()), "overwriting offsets does not count against the limit");
    assert_eq!(commits("g", &[(2, 1)]), Err(GroupError::TooManyOffsets(2)));
    assert_eq!(commits("h", &[(0, 1)]), Err(GroupError::TooManyGroups(1)));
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
