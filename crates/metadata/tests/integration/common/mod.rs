//! Shared test helpers: controller fixtures, request builders and random requests.

use chronik_metadata::controller::{Controller, ControllerConfig, Decision, RaftContact, TickResult};
use chronik_metadata::error::HeartbeatError;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::record::{
    AclRecord, ConsumerGroupRecord, ConsumerMember, ConsumerTarget, Endpoint, ExtendTransaction, GroupMember,
    GroupRecord, OwnedPartitions, TopicPartitions, TransactionalIdRecord,
};
use chronik_metadata::request::*;
use chronik_metadata::{Image, Partition, Record};
pub use chronik_protocol::rng::Rng;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use uuid::Uuid;

pub const DEFAULTS: TopicDefaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };

pub fn controller(seed: u64) -> Controller {
    let mut controller = Controller::new(seed, LeaderEpoch(1), Image::default(), ControllerConfig::default());
    let activated = controller.handle(
        1,
        Request::Activate(Activate {
            node_id: BrokerId(1),
            cluster_id: "cluster".to_owned(),
            incarnation_id: uuid::Uuid::from_u128(1),
            ..Activate::default()
        }),
    );
    assert_eq!(activated.response, Response::Activate(Ok(())));
    controller
}

/// Returns a controller with unfenced brokers `1..=brokers`. If `racks` is true, they are spread round-robin over racks
/// a, b and c.
pub fn with_brokers(seed: u64, brokers: i32, racks: bool) -> Controller {
    let mut controller = controller(seed);
    for id in 1..=brokers {
        let rack = racks.then(|| ["a", "b", "c"][id as usize % 3].to_owned());
        let response = controller.handle(2, Request::RegisterBroker(register(id, id as u128, rack))).response;
        assert!(matches!(response, Response::RegisterBroker(Ok(_))), "{response:?}");
        send_heartbeat(&mut controller, 0, heartbeat(id)).expect("the broker is registered");
    }
    controller
}

/// Returns a function that builds the heartbeat of a caught-up broker that is ready to serve.
pub fn heartbeat(broker_id: impl Into<BrokerId>) -> impl Fn(&Image) -> BrokerHeartbeat {
    let broker_id = broker_id.into();
    move |image| BrokerHeartbeat {
        broker_id,
        broker_epoch: image.node(broker_id).map_or(-1, |broker| broker.epoch),
        metadata_offset: image.offset(),
        want_fence: false,
        want_shut_down: false,
        fingerprint: None,
        disk: Default::default(),
        sync_latency: Default::default(),
        supported_level: LATEST_LEVEL,
        unreachable_brokers: Vec::new(),
    }
}

/// Returns the Raft leader's view of a node whose process has exited.
pub fn exited(id: i32) -> RaftContact {
    RaftContact { node_id: BrokerId(id), silent_ms: 400, is_closed: true }
}

/// Sends a broker heartbeat, treating all earlier metadata as committed. Then runs the controller's background work,
/// such as fencing brokers, until none is left.
pub fn send_heartbeat(
    controller: &mut Controller,
    now_ms: u64,
    heartbeat: impl Fn(&Image) -> BrokerHeartbeat,
) -> Result<HeartbeatResponse, HeartbeatError> {
    let committed = controller.pending_image().clone();
    let response = controller.heartbeat(now_ms, &committed, heartbeat(&committed));
    run_ticks(controller, now_ms);
    response
}

/// Runs the controller's background work, such as fencing brokers, until none is left. Returns the metadata log entries
/// produced and the time at which such work is next due.
pub fn run_ticks(controller: &mut Controller, now_ms: u64) -> (Vec<Vec<Record>>, Option<u64>) {
    let mut entries = Vec::new();
    loop {
        let TickResult { records, next_ms, .. } = controller.tick(now_ms);
        if records.is_empty() {
            return (entries, next_ms);
        }
        entries.push(records);
    }
}

/// The log of a replica that has no records and has not lost any.
pub const TRUSTED_LOG: LogSummary =
    LogSummary { trust: LogTrust::Trusted, last_epoch: LeaderEpoch::UNKNOWN, end_offset: Offset(0) };

/// Returns the request in which a broker describes its replica of each leaderless partition with `log`.
pub fn log_reports(image: &Image, broker_id: impl Into<BrokerId>, log: impl Fn(&Partition) -> LogSummary) -> Request {
    let broker_id = broker_id.into();
    let mut reports = Vec::new();
    for topic in image.topics() {
        for (partition, state) in topic.indexed_partitions().filter(|(_, state)| state.leader < 0) {
            reports.push(LogReport {
                topic_id: topic.id,
                partition,
                leader_epoch: state.leader_epoch,
                log: log(state),
            });
        }
    }
    let broker_epoch = image.broker(broker_id).map_or(-1, |broker| broker.epoch);
    Request::ReportLogs(ReportLogs { broker_id, broker_epoch, reports })
}

/// Reports `log` for a broker's replicas of all leaderless partitions, and runs the elections that this allows.
pub fn report_logs(controller: &mut Controller, now_ms: u64, broker_id: impl Into<BrokerId>, log: LogSummary) {
    let request = log_reports(controller.pending_image(), broker_id, |_| log);
    controller.handle(1, request);
    run_ticks(controller, now_ms);
}

/// Returns a broker's report for a disk of 1 GB, on which each in-sync replica has `replica_bytes`.
pub fn disk_report(image: &Image, broker_id: BrokerId, replica_bytes: u64) -> Request {
    const TOTAL_BYTES: u64 = 1_000_000_000;
    let log_bytes = replica_bytes * image.partitions().filter(|(_, p)| p.isr().contains(&broker_id)).count() as u64;
    let limit = image.topic_configs("t").get("retention.bytes").and_then(|bytes| bytes.parse().ok()).unwrap_or(0);
    let leading = image.partitions().filter(|(_, p)| p.leader == broker_id && p.may_be_copied());
    let lagging = image.partitions().filter(|(_, p)| p.has_replica_on(broker_id) && !p.isr().contains(&broker_id));
    Request::ReportDiskSpace(ReportDiskSpace {
        broker_id,
        broker_epoch: image.broker(broker_id).map_or(-1, |broker| broker.epoch),
        metadata_offset: image.offset(),
        total_bytes: TOTAL_BYTES,
        usable_bytes: TOTAL_BYTES.saturating_sub(log_bytes),
        log_bytes,
        growth_bytes: (limit * image.load(broker_id).replicas).saturating_sub(log_bytes),
        leading: leading.map(|(key, _)| (key.topic_id, key.index, replica_bytes, limit)).collect(),
        lagging: lagging.map(|(key, _)| (key.topic_id, key.index, 0, limit)).collect(),
    })
}

/// Lets every leader ask to add its unfenced replicas to the ISR.
pub fn catch_up_replicas(controller: &mut Controller) {
    let image = controller.pending_image().clone();
    let is_unfenced = |id: &&BrokerId| image.broker(**id).is_some_and(|broker| !broker.fenced);
    for (key, partition) in image.partitions() {
        let request = AlterPartition {
            broker_id: partition.leader,
            broker_epoch: image.broker(partition.leader).map_or(-1, |broker| broker.epoch),
            topic_id: key.topic_id,
            partition: key.index,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.replicas().iter().filter(is_unfenced).map(|id| (*id, -1)).collect(),
        };
        controller.handle(1, Request::AlterPartition(request));
    }
}

pub fn register(broker_id: impl Into<BrokerId>, incarnation: u128, rack: Option<String>) -> RegisterBroker {
    let broker_id = broker_id.into();
    let endpoint =
        Endpoint { listener: "PLAINTEXT".to_owned(), host: format!("h{broker_id}"), port: 9092, security_protocol: 0 };
    RegisterBroker {
        broker_id,
        incarnation_id: Uuid::from_u128(incarnation),
        directory_id: Uuid::nil(),
        endpoints: vec![endpoint],
        rack,
        previous_epoch: None,
        supported_level: LATEST_LEVEL,
        is_controller_only: false,
    }
}

pub fn new_topic(name: &str, num_partitions: i32, replication_factor: i16) -> NewTopic {
    NewTopic { name: name.to_owned(), num_partitions, replication_factor, ..NewTopic::default() }
}

pub fn assignment(partition: i32, replicas: &[i32]) -> (PartitionId, Vec<BrokerId>) {
    (PartitionId(partition), BrokerId::from_integers(replicas))
}

pub fn create(topics: Vec<NewTopic>) -> Request {
    Request::CreateTopics(CreateTopics { topics, validate_only: false, defaults: DEFAULTS })
}

pub fn delete(topics: Vec<TopicRef>) -> Request {
    Request::DeleteTopics(DeleteTopics { topics })
}

pub fn by_name(name: &str) -> TopicRef {
    TopicRef::Name(name.to_owned())
}

pub fn created(decision: Decision) -> Vec<CreateTopicResult> {
    match decision.response {
        Response::CreateTopics(results) => results,
        other => panic!("{other:?}"),
    }
}

/// Creates one topic and panics if that fails.
pub fn create_topic(controller: &mut Controller, topic: NewTopic) -> CreatedTopic {
    created(controller.handle(10, create(vec![topic]))).remove(0).result.expect("the topic is created")
}

pub fn set_configs(resource: ConfigResource, changes: &[(&str, Option<&str>)]) -> Request {
    let changes = changes.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect();
    let resources = vec![ResourceChanges { resource, changes, replace: false }];
    Request::SetConfigs(SetConfigs { resources, validate_only: false })
}

/// Returns a random request. Names come from a small set so that requests often conflict.
pub fn random_request(rng: &mut Rng, image: &Image) -> Request {
    const NAMES: &[&str] = &[
        "a",
        "b",
        "orders.eu",
        "orders_eu",
        "orders",
        "a-name-of-more-than-22-bytes",
        "..",
        "__meta",
        "x.y_z",
        "x_y_z",
        "q",
    ];
    let name = |rng: &mut Rng| (*rng.pick(NAMES)).to_owned();
    let topic_id = |rng: &mut Rng| {
        let ids: Vec<_> = image.topics().map(|topic| topic.id).chain([Uuid::from_u128(77)]).collect();
        *rng.pick(&ids)
    };
    let validate_only = rng.below(8) == 0;
    match rng.below(31) {
        0..=4 => {
            let topics = (0..1 + rng.below(3)).map(|_| random_topic(rng, name)).collect();
            Request::CreateTopics(CreateTopics { topics, validate_only, defaults: DEFAULTS })
        }
        5 | 6 => {
            let reference =
                |rng: &mut Rng| if rng.below(2) == 0 { TopicRef::Name(name(rng)) } else { TopicRef::Id(topic_id(rng)) };
            delete((0..1 + rng.below(2)).map(|_| reference(rng)).collect())
        }
        7 | 8 => {
            let (name, count) = (name(rng), rng.below(6) as i32);
            let assignments = (rng.below(3) == 0).then(|| vec![vec![random_broker(rng)]]);
            Request::CreatePartitions(CreatePartitions {
                topics: vec![NewPartitions { name, count, assignments }],
                validate_only,
            })
        }
        9..=11 => {
            let resource = match rng.below(4) {
                0 => ConfigResource::Broker(None),
                1 => ConfigResource::Broker(Some(BrokerId(rng.below(5) as i32))),
                _ => ConfigResource::Topic(name(rng)),
            };
            let value = |rng: &mut Rng| (rng.below(3) > 0).then(|| rng.below(100).to_string());
            let changes =
                vec![("k1".to_owned(), value(rng)), ((*rng.pick(&["k1", "k2", "k3"])).to_owned(), value(rng))];
            let resources = vec![ResourceChanges { resource, changes, replace: rng.below(4) == 0 }];
            Request::SetConfigs(SetConfigs { resources, validate_only })
        }
        12 => Request::RegisterBroker(register(rng.below(5) as i32 - 1, rng.below(3).into(), Some("a".to_owned()))),
        13 => Request::UnregisterBroker(UnregisterBroker { broker_id: BrokerId(rng.below(5) as i32) }),
        14 => {
            let broker_id = BrokerId(rng.below(4) as i32);
            let broker_epoch = image.broker(broker_id).map_or(0, |broker| broker.epoch) + (rng.below(4) == 0) as i64;
            Request::AllocateProducerIds(AllocateProducerIds { broker_id, broker_epoch, count: rng.below(1000) as i32 })
        }
        15 => store_group((*rng.pick(GROUPS)).to_owned(), rng.below(9) as i32),
        16..=18 => Request::CommitOffsets(CommitOffsets {
            group_id: (*rng.pick(GROUPS)).to_owned(),
            topics: (0..1 + rng.below(2))
                .map(|_| (topic_id(rng), vec![new_offset(rng.below(3) as i32, rng.below(99) as i64)]))
                .collect(),
            retention_ms: (rng.below(3) == 0).then_some(1000),
        }),
        19 => Request::RemoveGroups(RemoveGroups {
            group_ids: vec![(*rng.pick(GROUPS)).to_owned()],
            only_without_offsets: rng.below(2) == 0,
        }),
        20 => Request::DeleteOffsets(DeleteOffsets {
            group_id: (*rng.pick(GROUPS)).to_owned(),
            topics: vec![TopicPartitions { topic_id: topic_id(rng).into(), partitions: vec![0, 1] }],
            committed_until_ms: i64::MAX,
        }),
        21 | 22 => {
            let topic_id = topic_id(rng);
            store_consumer_group(rng, topic_id)
        }
        23 | 24 => {
            let entity_name =
                |rng: &mut Rng| (rng.below(3) > 0).then(|| (*rng.pick(&["a", "b", "10.0.0.1"])).to_owned());
            let kind = |rng: &mut Rng| (*rng.pick(&["user", "client-id", "ip"])).to_owned();
            let entity = (0..1 + rng.below(2)).map(|_| (kind(rng), entity_name(rng))).collect();
            let key = *rng.pick(&["producer_byte_rate", "request_percentage", "connection_creation_rate"]);
            let value = (rng.below(3) > 0).then(|| (rng.below(50) as f64) / 2.0);
            let entries = vec![QuotaChanges { entity, changes: vec![(key.to_owned(), value)] }];
            Request::AlterQuotas(AlterQuotas { entries, validate_only })
        }
        25 => {
            let types = [UpgradeType::Upgrade, UpgradeType::SafeDowngrade, UpgradeType::UnsafeDowngrade];
            let update = FeatureUpdate {
                feature: (*rng.pick(&["group.version", "group.version", "other"])).to_owned(),
                level: rng.below(2) as i16,
                upgrade_type: Some(*rng.pick(&types)),
            };
            Request::UpdateFeatures(UpdateFeatures { updates: vec![update], validate_only })
        }
        26 => {
            let replicas =
                (rng.below(4) > 0).then(|| (0..rng.below(3)).map(|_| BrokerId(rng.below(5) as i32)).collect());
            let partitions =
                vec![Reassignment { topic: name(rng), partition: PartitionId(rng.below(3) as i32), replicas }];
            let allow_replication_factor_change = rng.below(2) == 0;
            let request = AlterPartitionReassignments { partitions, allow_replication_factor_change };
            Request::AlterPartitionReassignments(request)
        }
        27 | 28 => Request::CreateAcls(CreateAcls { acls: (0..1 + rng.below(4)).map(|_| random_acl(rng)).collect() }),
        29 => {
            let AclRecord { principal, .. } = random_acl(rng);
            let filter = AclFilter { principal: (rng.below(4) > 0).then_some(principal), ..any_acl() };
            Request::DeleteAcls(DeleteAcls { filters: vec![filter] })
        }
        _ => Request::ChangeLogStart(ChangeLogStart {
            topic_id: topic_id(rng),
            partition: PartitionId(rng.below(3) as i32),
            offset: Offset(rng.below(1000) as i64 - 10),
            leader_epoch: LeaderEpoch(0),
        }),
    }
}

/// Returns a random ACL, which may be invalid.
fn random_broker(rng: &mut Rng) -> BrokerId {
    BrokerId(1 + rng.below(4) as i32)
}

fn random_acl(rng: &mut Rng) -> AclRecord {
    AclRecord {
        resource_type: rng.below(6) as i32,
        pattern_type: 2 + rng.below(3) as i32,
        resource_name: (*rng.pick(&["a", "ab", "*", "kafka-cluster"])).to_owned(),
        principal: (*rng.pick(&["User:a", "User:b", "User:*", "c"])).to_owned(),
        host: (*rng.pick(&["*", "10.0.0.1"])).to_owned(),
        operation: 2 + rng.below(8) as i32,
        permission: 2 + rng.below(2) as i32,
    }
}

/// Returns a filter that matches every ACL.
pub fn any_acl() -> AclFilter {
    AclFilter {
        resource_type: 1,
        pattern_type: 1,
        resource_name: None,
        principal: None,
        host: None,
        operation: 1,
        permission: 1,
    }
}

const GROUPS: &[&str] = &["g", "h", "readers"];

/// Returns a request that stores a classic group generation with one member.
pub fn store_group(group_id: String, generation: i32) -> Request {
    let member = GroupMember { member_id: "m".into(), metadata: "subscription".into(), ..GroupMember::default() };
    let protocol = Some("range".to_owned());
    let members = vec![member];
    Request::StoreGroup(StoreGroup {
        group: GroupRecord { group_id, generation, protocol, members, ..GroupRecord::default() },
        reason: "A member joined.".to_owned(),
    })
}

/// Returns a request that stores a random change to a consumer group.
fn store_consumer_group(rng: &mut Rng, topic_id: Uuid) -> Request {
    let group_id = (*rng.pick(GROUPS)).to_owned();
    let member_id = |rng: &mut Rng| (*rng.pick(&["m", "n", "o"])).to_owned();
    let owned = OwnedPartitions { topic_id: topic_id.into(), partitions: vec![0], epochs: vec![rng.below(9) as i32] };
    let member = ConsumerMember {
        group_id: group_id.clone(),
        member_id: member_id(rng),
        subscribed_names: vec!["a".into()],
        assigned: vec![owned],
        ..ConsumerMember::default()
    };
    let topics = vec![TopicPartitions { topic_id: topic_id.into(), partitions: vec![0, 1] }];
    let target = ConsumerTarget { group_id: group_id.clone(), member_id: member.member_id.clone(), topics };
    Request::StoreConsumerGroup(StoreConsumerGroup {
        epochs: ConsumerGroupRecord { group_id, epoch: rng.below(9) as i32, ..ConsumerGroupRecord::default() },
        removed: (0..rng.below(2)).map(|_| member_id(rng)).collect(),
        members: vec![member],
        targets: vec![target],
        reason: String::new(),
    })
}

pub fn new_offset(partition: i32, offset: i64) -> NewOffset {
    NewOffset {
        partition: PartitionId(partition),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(2),
        metadata: "words".into(),
    }
}

fn random_topic(rng: &mut Rng, name: impl Fn(&mut Rng) -> String) -> NewTopic {
    let mut topic = new_topic(&name(rng), rng.below(5) as i32 - 1, rng.below(4) as i16 - 1);
    if rng.below(4) == 0 {
        topic = NewTopic { num_partitions: -1, replication_factor: -1, ..topic };
        topic.assignments =
            (0..1 + rng.below(3) as i32).map(|index| (PartitionId(index), vec![random_broker(rng)])).collect();
    }
    topic.configs = (0..rng.below(3)).map(|_| (format!("k{}", rng.below(3)), "v".to_owned())).collect();
    topic
}

/// Returns the image that results from applying the entries of `log`, starting at offset 0.
pub fn replay<'a>(log: impl IntoIterator<Item = &'a Vec<Record>>, epoch: i32) -> Image {
    let mut image = Image::default();
    for (offset, records) in (0..).zip(log) {
        image.apply(Offset(offset), LeaderEpoch(epoch), records);
    }
    image
}

/// Opens a transaction on `t-0`, and returns the topic's ID.
pub fn open_transaction(controller: &mut Controller) -> Uuid {
    let topic_id = controller.pending_image().topic("t").expect("the topic exists").id;
    let topics = vec![TopicPartitions { topic_id: topic_id.into(), partitions: vec![0] }];
    let records = vec![
        Record::TransactionalId(TransactionalIdRecord { transactional_id: "x".into(), ..Default::default() }),
        Record::ExtendTransaction(ExtendTransaction { transactional_id: "x".into(), topics, ..Default::default() }),
    ];
    controller.build_entry(1, &mut |entry| entry.add(records.clone()).expect("the records fit"));
    topic_id
}

pub fn has_open_transaction(controller: &Controller) -> bool {
    controller.pending_image().oldest_transaction_start_ms().is_some()
}
