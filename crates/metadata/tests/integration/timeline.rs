//! Tests the events that entries cause, the limits of the timeline, and the reasons that the controller records.

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::record::{self, *};
use chronik_metadata::request::{Activate, StoreGroup};
use chronik_metadata::timeline::{self, Event, EventKind, Subject, Timeline};
use chronik_metadata::{Image, Request, snapshot};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

use crate::common::*;

const ORDERS: Id = Id { high: 0, low: 1 };

/// An image that reports the events of each entry that it applies.
#[derive(Default)]
struct Log(Image);

impl Log {
    fn with_orders(partitions: i32) -> Log {
        let mut log = Log::default();
        log.append(&topic(ORDERS, "orders", partitions));
        log
    }

    fn append(&mut self, records: &[Record]) -> Vec<Event> {
        let offset = self.0.offset() + 1;
        let events = timeline::events(&self.0, offset, 7, records);
        self.0.apply(offset, LeaderEpoch(1), records);
        events
    }

    /// Checks that each record, as an entry of its own, causes events with the given messages.
    #[track_caller]
    fn expect(&mut self, kind: EventKind, subject: Subject, steps: &[(Record, &str)]) {
        for (record, expected) in steps {
            let events = self.append(std::slice::from_ref(record));
            assert!(events.iter().all(|event| (event.kind, &event.subject) == (kind, &subject)), "{events:?}");
            assert_eq!(messages(&events).concat(), *expected);
        }
    }
}

fn messages(events: &[Event]) -> Vec<&str> {
    events.iter().map(|event| event.message.as_str()).collect()
}

fn orders() -> Subject {
    Subject::Topic("orders".to_owned())
}

fn partition(topic_id: Id, partition: i32) -> Record {
    let (replicas, isr) = (vec![1, 2, 3], vec![1, 2, 3]);
    Record::Partition(PartitionRecord { topic_id, partition, replicas, isr, leader: 1, ..PartitionRecord::default() })
}

fn topic(topic_id: Id, name: &str, partitions: i32) -> Vec<Record> {
    let topic = Record::Topic(TopicRecord { topic_id, name: name.to_owned(), created_ms: 0 });
    [topic].into_iter().chain((0..partitions).map(|index| partition(topic_id, index))).collect()
}

fn list(ids: &[i32]) -> Option<BrokerList> {
    Some(BrokerList { ids: ids.to_vec() })
}

fn change() -> PartitionChange {
    PartitionChange { topic_id: ORDERS, ..PartitionChange::default() }
}

fn config(resource_type: i32, name: &str, key: &str, value: Option<&str>) -> Record {
    let (resource_name, key, value) = (name.to_owned(), key.to_owned(), value.map(str::to_owned));
    Record::Config(Config { resource_type, resource_name, key, value })
}

fn rebalance(group_id: &str) -> Record {
    Record::Rebalance(Rebalance { group_id: group_id.to_owned(), epoch: 2, is_classic: true, reason: "Why.".into() })
}

fn elected(reason: &str) -> Record {
    Record::ControllerElected(ControllerElected { controller_id: 2, elected_ms: 99, reason: reason.to_owned() })
}

#[test]
fn topics_are_described() {
    let mut log = Log::default();
    let created = log.append(&[topic(ORDERS, "orders", 1), vec![config(2, "orders", "k", Some("v"))]].concat());
    let message = "Topic orders was created with 1 partition and replication factor 3.";
    let (kind, message) = (EventKind::Topic, message.to_owned());
    assert_eq!(created, [Event { offset: Offset(0), time_ms: 7, kind, subject: orders(), message }]);
    let grown = log.append(&[partition(ORDERS, 1), partition(ORDERS, 2)]);
    assert_eq!(messages(&grown), ["Topic orders grew from 1 to 3 partitions."]);
    log.expect(kind, orders(), &[(Record::RemoveTopic(RemoveTopic { topic_id: ORDERS }), "Topic orders was deleted.")]);
}

#[test]
fn partition_changes_have_the_old_and_new_values() {
    let mut log = Log::with_orders(1);
    let isr = |ids| Record::PartitionChange(PartitionChange { isr: list(ids), ..change() });
    let steps = [
        (isr(&[1, 2]), "The ISR of orders-0 shrank from 1, 2, 3 to 1, 2."),
        (isr(&[2, 1]), ""),
        (isr(&[3]), "The ISR of orders-0 changed from 2, 1 to 3."),
        (isr(&[]), "The ISR of orders-0 shrank from 3 to none."),
        (isr(&[1]), "The ISR of orders-0 expanded from none to 1."),
    ];
    log.expect(EventKind::Isr, orders(), &steps);
    let leader = |id| Record::PartitionChange(PartitionChange { leader: Some(id), ..change() });
    let steps = [
        (leader(0), "The leader of orders-0 changed from node 1 to node 0."),
        (leader(0), ""),
        (leader(-1), "Partition orders-0 lost its leader, node 0."),
        (leader(3), "Node 3 became the leader of orders-0, which had none."),
    ];
    log.expect(EventKind::Leader, orders(), &steps);
    let assign = |replicas, adding, removing| {
        let [replicas, adding, removing] = [replicas, adding, removing].map(list);
        Record::PartitionChange(PartitionChange { replicas, adding, removing, ..change() })
    };
    let steps = [
        (assign(&[1, 2, 4, 3], &[4], &[3]), "A reassignment of orders-0 from 1, 2, 3 to 1, 2, 4 started."),
        (assign(&[1, 2, 3], &[], &[]), "The reassignment of orders-0 was canceled, and its replicas are 1, 2, 3."),
        (assign(&[1, 2, 3, 4], &[4], &[]), "A reassignment of orders-0 from 1, 2, 3 to 1, 2, 3, 4 started."),
        (assign(&[1, 2, 3, 4], &[], &[]), "The reassignment of orders-0 to 1, 2, 3, 4 completed."),
        (assign(&[2, 1], &[], &[]), "The replicas of orders-0 changed from 1, 2, 3, 4 to 2, 1."),
    ];
    log.expect(EventKind::Reassignment, orders(), &steps);
}

#[test]
fn nodes_and_elections_are_described() {
    let mut log = Log::default();
    let node = |low, fenced| {
        let incarnation_id = Id { high: 0, low };
        Record::RegisterBroker(record::RegisterBroker { broker_id: 2, incarnation_id, fenced, ..Default::default() })
    };
    let member = |role| Record::QuorumMember(QuorumMember { member_id: 9, node_id: 2, role, ..Default::default() });
    let steps = [
        (member(QuorumMember::OBSERVER), "Node 2 joined the metadata quorum as an observer."),
        (member(QuorumMember::VOTER), "Node 2 changed from an observer to a voter."),
        (member(QuorumMember::VOTER), ""),
        (node(1, true), "Node 2 registered."),
        (node(1, false), "Node 2 was unfenced."),
        (node(1, false), ""),
        (node(1, true), "Node 2 was fenced."),
        (node(2, true), "Node 2 registered after a restart."),
        (member(QuorumMember::REMOVED), "Node 2 left the metadata quorum."),
    ];
    log.expect(EventKind::Node, Subject::Node(BrokerId(2)), &steps);
    let steps =
        [(elected(""), "Node 2 became the controller."), (elected("Why."), "Node 2 became the controller. Why.")];
    log.expect(EventKind::Controller, Subject::Cluster, &steps);
    let steps = [(rebalance("g"), "Group g rebalanced in generation 2. Why.")];
    log.expect(EventKind::Rebalance, Subject::Group("g".to_owned()), &steps);
}

#[test]
fn broker_config_values_are_hidden() {
    let mut log = Log::with_orders(1);
    let set = |value| config(2, "orders", "retention.ms", value);
    let steps = [
        (set(Some("1")), "The config retention.ms of topic orders was set to \"1\"."),
        (set(Some("2\n")), "The config retention.ms of topic orders changed from \"1\" to \"2 \"."),
        (set(None), "The config retention.ms of topic orders was removed, and its value was \"2 \"."),
    ];
    log.expect(EventKind::Config, orders(), &steps);
    let set = |value| config(4, "1", "ssl.key.password", value);
    let steps = [
        (set(Some("old secret")), "The config ssl.key.password of node 1 was set."),
        (set(Some("new secret")), "The config ssl.key.password of node 1 changed."),
        (set(None), "The config ssl.key.password of node 1 was removed."),
        (config(4, "1", "broker.drain", Some("true")), "The config broker.drain of node 1 was set to \"true\"."),
    ];
    log.expect(EventKind::Config, Subject::Node(BrokerId(1)), &steps);
    let steps =
        [(config(4, "", "sasl.jaas.config", Some("secret")), "The config sasl.jaas.config of all brokers was set.")];
    log.expect(EventKind::Config, Subject::Cluster, &steps);
}

#[test]
fn security_changes_are_described() {
    let (resource_name, principal, host) = ("orders".to_owned(), "User:a".to_owned(), "*".to_owned());
    let acl =
        AclRecord { resource_type: 2, pattern_type: 3, resource_name, principal, host, operation: 3, permission: 3 };
    let credential = ScramCredentialRecord { user: "a".into(), mechanism: 2, ..Default::default() };
    let quota = |value: f64| {
        let entity = vec![QuotaEntityPart { kind: "user".into(), name: None }];
        Record::ClientQuota(ClientQuota { entity, key: "producer_byte_rate".into(), value_bits: Some(value.to_bits()) })
    };
    let steps = [
        (Record::Acl(acl), "The ACL to ALLOW READ on the LITERAL TOPIC orders for User:a from host * was created."),
        (Record::ScramCredential(credential), "The SCRAM-SHA-512 credential of user a was set."),
        (quota(10.0), "The quota producer_byte_rate of the default user was set to 10."),
        (quota(20.0), "The quota producer_byte_rate of the default user changed from 10 to 20."),
    ];
    Log::default().expect(EventKind::Security, Subject::Cluster, &steps);
}

#[test]
fn failover_is_aggregated_per_topic_and_bounded_per_entry() {
    let mut log = Log::with_orders(1_000);
    let ids = || (2..202).map(|low| Id { high: 0, low });
    ids().for_each(|id| drop(log.append(&topic(id, &format!("t{}", id.low), 1))));
    let partitions = (0..1_000).map(|index| (ORDERS, index)).chain(ids().map(|id| (id, 0)));
    let failover = partitions.map(|(topic_id, partition)| {
        Record::PartitionChange(PartitionChange {
            topic_id,
            partition,
            leader: Some(2),
            isr: list(&[2, 3]),
            ..change()
        })
    });
    let events = log.append(&failover.collect::<Vec<_>>());
    assert_eq!(events.len(), 2 * 51);
    assert_eq!(events[0].subject, orders());
    assert!(
        events[0]
            .message
            .ends_with("orders-4 changed from node 1 to node 2. The timeline omits another 995 leader changes.")
    );
    assert_eq!(
        (&events[101].subject, &*events[101].message),
        (&Subject::Cluster, "The timeline omits another 151 ISR changes.")
    );
}

#[test]
fn only_entries_with_events_need_a_timestamp() {
    let log_start = Record::PartitionChange(PartitionChange { log_start_offset: Some(1), ..change() });
    let routine = [log_start, Record::OffsetCommit(OffsetCommit::default()), Record::Group(GroupRecord::default())];
    assert!(!timeline::needs_timestamp(&routine));
    assert!(timeline::needs_timestamp(&[rebalance("g")]));
    for records in [vec![rebalance("g"), Record::Timestamp(Timestamp { time_ms: 99 })], vec![elected("")]] {
        assert!(!timeline::needs_timestamp(&records));
        assert_eq!(Log::default().append(&records)[0].time_ms, 99);
    }
}

#[test]
fn frequent_events_do_not_evict_rare_ones() {
    let (mut log, mut timeline) = (Log::default(), Timeline::default());
    timeline.extend(log.append(&[elected("")]));
    for low in 0..1_000 {
        timeline.extend(log.append(&topic(Id { high: 0, low }, &format!("t{low}"), 1)));
        timeline.extend(log.append(&[rebalance(&"g".repeat(low as usize))]));
    }
    timeline.extend(log.append(&[rebalance(&"g".repeat(200_000))]));
    assert!((190 << 10..=193 << 10).contains(&timeline.memory_bytes()), "{}", timeline.memory_bytes());
    let offsets: Vec<_> = timeline.newest_first().map(|event| event.offset.0).collect();
    assert!(offsets.is_sorted_by(|a, b| a > b));
    assert_eq!((&offsets[..2], offsets.last()), (&[2_000, 1_999][..], Some(&0)));
}

#[test]
fn long_replay_keeps_rare_events_and_leaves_no_gap() {
    let (image, mut timeline, end) = (Image::default(), Timeline::default(), 9_000);
    for offset in (0..6_000).chain([end - 1]) {
        let record = if offset == 5_500 { elected("") } else { rebalance("g") };
        timeline.replay(&image, Offset(offset), 0, &[record], Offset(end));
    }
    assert_eq!(timeline.newest_first().map(|event| event.offset.0).collect::<Vec<_>>(), [end - 1, 5_500]);
}

/// The controller's node derives events from whole proposals, and the other nodes from single entries.
#[test]
fn proposals_cause_the_same_events_as_their_entries() {
    let (mut controller, mut rng) = (with_brokers(1, 3, false), Rng(3));
    let (mut log, mut count) = (Log(controller.pending_image().clone()), 0);
    for _ in 0..50 {
        let mut entries = Vec::new();
        for _ in 0..20 {
            let request = random_request(&mut rng, controller.pending_image());
            entries.push(controller.handle(1, request).records);
        }
        let proposed = timeline::proposal_events(&log.0, 7, &entries);
        assert_eq!(proposed, entries.iter().flat_map(|records| log.append(records)).collect::<Vec<_>>());
        count += proposed.len();
    }
    assert!(count > 100, "{count}");
}

#[test]
fn only_the_reason_of_the_election_is_in_the_image() {
    let mut controller = Controller::new(1, LeaderEpoch(1), Image::default(), ControllerConfig::default());
    for reason in ["The node created the cluster.", "Why."] {
        controller.handle(5, Request::Activate(Activate { reason: "Why.".to_owned(), ..Activate::default() }));
        let restored = snapshot::decode(&snapshot::encode(controller.pending_image())).expect("it decodes");
        assert_eq!(restored.controller_election().map(|r| (r.elected_ms, &*r.reason)), Some((5, reason)));
    }
    let group = GroupRecord { group_id: "g".to_owned(), generation: 2, ..GroupRecord::default() };
    let mut without_reason = controller.pending_image().clone();
    let records = controller.handle(5, Request::StoreGroup(StoreGroup { group, reason: "Why.".to_owned() })).records;
    assert_eq!(records.get(1), Some(&rebalance("g")));
    without_reason.apply(without_reason.offset() + 1, LeaderEpoch(1), &records[..1]);
    assert_eq!(without_reason.hash(), controller.pending_image().hash());
}
