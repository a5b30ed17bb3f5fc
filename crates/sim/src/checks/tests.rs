//! Each checker finds what it is there to find, and nothing where nothing is wrong.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_metadata::error::RegisterBrokerError;
use chronik_metadata::record::{
    BrokerList, ClusterCreated, Config, ControllerElected, Id, OffsetCommit, PartitionChange, PartitionOffset,
    PartitionRecord, ProducerIds, QuorumMember, Record, RegisterBroker, RemoveTopic, TopicOffsets, TopicRecord,
};
use chronik_metadata::request::{HeartbeatResponse, RegisteredBroker};
use chronik_metadata::{Image, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};

use super::committed::Entry;
use super::groups::{GroupHistory, answered_late};
use super::metadata::{Promise, Published};
use super::processes::{decided_late, lives_on};
use super::records::{Records, Value};
use super::register::Register;

const NODE: &str = "broker-1";
const OTHER: &str = "broker-2";

/// A log of metadata as it should be, entry by entry.
fn log() -> Vec<(i32, Vec<Record>)> {
    let created = ClusterCreated { cluster_id: "cluster".into(), created_ms: 1 };
    let elected = |controller_id| ControllerElected { controller_id, elected_ms: 1 };
    vec![
        (1, vec![Record::ClusterCreated(created), Record::ControllerElected(elected(1))]),
        (1, vec![register(1, 1)]),
        (1, vec![topic(1), partition(0), partition(1)]),
        (1, vec![config("100"), commit(5), Record::ProducerIds(ProducerIds { broker_id: 1, next_producer_id: 1000 })]),
        (2, vec![Record::ControllerElected(elected(2))]),
        (2, vec![change(|c| (c.leader, c.leader_epoch, c.partition_epoch) = (Some(2), Some(1), Some(1)))]),
    ]
}

fn remove() -> Record {
    Record::RemoveTopic(RemoveTopic { topic_id: id(1) })
}

fn id(number: u128) -> Id {
    TopicId::from_u128(number).into()
}

fn register(broker_id: i32, broker_epoch: i64) -> Record {
    let (incarnation_id, endpoints, rack) = (id(7), vec![], None);
    let (fenced, registered_ms) = (false, 1);
    Record::RegisterBroker(RegisterBroker {
        broker_id,
        broker_epoch,
        incarnation_id,
        endpoints,
        rack,
        fenced,
        registered_ms,
        moved_at: 0,
    })
}

fn topic(number: u128) -> Record {
    Record::Topic(TopicRecord { topic_id: id(number), name: "t".into(), created_ms: 1 })
}

fn partition(partition: i32) -> Record {
    Record::Partition(PartitionRecord {
        topic_id: id(1),
        partition,
        replicas: vec![1, 2],
        isr: vec![1, 2],
        leader: 1,
        log_start_offset: 3,
        ..PartitionRecord::default()
    })
}

fn change(how: impl Fn(&mut PartitionChange)) -> Record {
    let mut change = PartitionChange { topic_id: id(1), partition: 0, ..PartitionChange::default() };
    how(&mut change);
    Record::PartitionChange(change)
}

fn config(value: &str) -> Record {
    let (resource_name, key, value) = ("t".into(), "retention.ms".into(), Some(value.into()));
    Record::Config(Config { resource_type: 2, resource_name, key, value })
}

fn commit(offset: i64) -> Record {
    let offset = PartitionOffset { offset, ..PartitionOffset::default() };
    let topics = vec![TopicOffsets { topic_id: id(1), partitions: vec![offset] }];
    Record::OffsetCommit(OffsetCommit { group_id: "g".into(), topics })
}

/// The image after each entry.
fn images(log: &[(i32, Vec<Record>)]) -> Vec<Arc<Image>> {
    let mut image = Image::default();
    let after = |(offset, (epoch, records)): (usize, &(i32, Vec<Record>))| {
        image.apply(offset as i64, *epoch, records);
        Arc::new(image.clone())
    };
    log.iter().enumerate().map(after).collect()
}

/// Two nodes show the images of one log each. The first has made its promises by offset 3.
fn shown(one: &[Arc<Image>], two: &[Arc<Image>]) -> Vec<String> {
    let mut published = Published::default();
    published.asked("t", 2);
    let mut found = Vec::new();
    for (node, images) in [(NODE, one), (OTHER, two)] {
        for image in images {
            found.extend(published.look(node, 1, image));
            if node == NODE && image.offset() == 3 {
                let committed = Promise::Committed { group_id: "g".into(), topic: "t".into(), partition: 0 };
                found.extend(published.promised(node, committed, 5));
                let config = Promise::Config { topic: "t".into(), key: "retention.ms" };
                found.extend(published.promised(node, config, 100));
            }
        }
        found.extend(published.settled(node));
    }
    found
}

/// What is found when the log of the second node differs from the first one's by `plant`.
fn differs(plant: impl Fn(&mut Vec<(i32, Vec<Record>)>)) -> Vec<String> {
    let mut other = log();
    plant(&mut other);
    shown(&images(&log()), &images(&other))
}

/// What is found when the log of both goes on with entries of these records.
fn goes_on_with(entries: Vec<Vec<Record>>) -> Vec<String> {
    let mut log = log();
    log.extend(entries.into_iter().map(|records| (2, records)));
    shown(&images(&log), &images(&log))
}

/// All of the log is committed. Finds nothing yet.
fn committed(log: &[(i32, Vec<Record>)]) -> Published {
    let mut published = Published::default();
    assert_eq!(published.committed("cluster", &entries(log)), [""; 0]);
    published
}

fn entries(log: &[(i32, Vec<Record>)]) -> Vec<Entry> {
    let entry = |(offset, (epoch, records)): (Offset, &(i32, Vec<Record>))| Entry {
        offset,
        epoch: *epoch,
        records: records.clone(),
    };
    (0..).zip(log).map(entry).collect()
}

/// What is found when all of a log is committed, and a node that has its first entries leads under this epoch.
fn led(log: &[(i32, Vec<Record>)], first: usize, epoch: LeaderEpoch) -> Vec<String> {
    let mut published = committed(log);
    let mut found: Vec<_> = images(&log[..first]).iter().flat_map(|image| published.look(NODE, 1, image)).collect();
    found.extend(published.leads(NODE, epoch));
    found
}

/// What is found when a node that has led shows an entry that is not the one that was committed there.
fn keeps_what_it_decided() -> Vec<String> {
    let mut published = committed(&log());
    let mut own = log();
    own[4] = (2, vec![Record::ControllerElected(ControllerElected { controller_id: 2, elected_ms: 1 }), config("101")]);
    let images = images(&own);
    images[..4].iter().for_each(|image| assert_eq!(published.look(NODE, 1, image), [""; 0]));
    assert_eq!(published.leads(NODE, 1), [""; 0]);
    published.look(NODE, 1, &images[4])
}

/// What is found when a broker has taken something for a group that was asked for when this was the newest offset.
fn coordinates(broker_id: BrokerId, asked: Offset) -> Vec<String> {
    let mut published = committed(&log());
    images(&log()).iter().for_each(|image| assert_eq!(published.look(NODE, 1, image), [""; 0]));
    published.coordinated(NODE, broker_id, "g", asked).into_iter().collect()
}

/// A log in which these members begin to vote, those of an entry together; each with the epoch of the entry.
fn voters(entries: &[(i32, &[u64])]) -> Vec<(i32, Vec<Record>)> {
    let voter = |member_id: &u64| {
        let (node_id, role) = (*member_id as i32, QuorumMember::VOTER);
        Record::QuorumMember(QuorumMember { member_id: *member_id, node_id, role, ..QuorumMember::default() })
    };
    let entry = |(epoch, members): &(i32, &[u64])| (*epoch, members.iter().map(voter).collect());
    log()[..1].iter().cloned().chain(entries.iter().map(entry)).collect()
}

fn vote(changes: &[(i32, &[u64])]) -> Vec<String> {
    Published::default().committed("cluster", &entries(&voters(changes)))
}

fn value(number: u64) -> Value {
    Value { producer: 1, number }
}

/// What the records of an idempotent producer show when the last read finds `last`.
fn read(prepare: impl Fn(&mut Records) -> Result<(), String>, last: &[(i64, u64)]) -> Vec<String> {
    let mut records = Records::default();
    records.producer(1, true);
    let mut found: Vec<_> = prepare(&mut records).err().into_iter().collect();
    found.extend(records.check(&last.iter().map(|(offset, number)| ((0, *offset), value(*number))).collect()));
    found
}

/// Somebody has deleted the records before an offset, and at last the log begins at another.
fn deleted(records: &mut Records, before: i64, found: i64) -> Result<(), String> {
    records.start(0).setting(before);
    records.start(0).set(before);
    records.begins_at((0, found))
}

/// What is found when a group goes on so that has committed 5, and whose one member was heard at 500 ms.
fn group(plant: impl Fn(&mut GroupHistory) -> Result<(), String>) -> Vec<String> {
    let mut group = GroupHistory::default();
    group.committed(0).setting(5);
    group.committed(0).set(5);
    group.owns(0, "one", 1, 100, 110).expect("nobody has it");
    group.heard("one", 500);
    plant(&mut group).err().into_iter().collect()
}

/// By the id of a row: a history in which it does not hold.
#[rustfmt::skip]
fn planted() -> Vec<(&'static str, Vec<String>)> {
    let good = [(0, 0), (1, 1)];
    let elected = |controller_id| Record::ControllerElected(ControllerElected { controller_id, elected_ms: 1 });
    let brokers = |ids: &[i32]| Some(BrokerList { ids: ids.to_vec() });
    let swapped = |records: &mut Records| records.acked(value(0), (0, 1)).and(records.acked(value(1), (0, 0)));
    let backwards: Vec<_> = images(&log()).into_iter().rev().collect();
    vec![
        ("M1", differs(|log| log[4].1 = vec![elected(3)])),
        ("M2", differs(|log| log[3].0 = 2)),
        ("M3", led(&log(), 3, 2)),
        ("M3", led(&voters(&[(1, &[1]), (1, &[2])]), 3, 2)),
        ("M4", goes_on_with(vec![vec![config("99")]])),
        ("M4", goes_on_with(vec![vec![remove()]])),
        ("M4", shown(&images(&log()), &images(&log()[..3]))),
        ("M5", differs(|log| log[3].1.push(register(2, 3)))),
        ("M6", keeps_what_it_decided()),
        ("M7", Register::new("M7: a config".to_owned(), 5).read(5, 4).err().into_iter().collect()),
        ("M8", goes_on_with(vec![vec![change(|c| c.leader_epoch = Some(0))]])),
        ("M8", goes_on_with(vec![vec![change(|c| c.partition_epoch = Some(0))]])),
        ("M8", goes_on_with(vec![vec![change(|c| c.leader = Some(1))]])),
        ("M8", goes_on_with(vec![vec![register(1, 0)]])),
        ("M8", goes_on_with(vec![vec![remove()], vec![topic(1)]])),
        ("M8", differs(|log| log.push((1, vec![])))),
        ("M9", goes_on_with(vec![vec![change(|c| c.isr = brokers(&[1]))]])),
        ("M9", goes_on_with(vec![vec![change(|c| c.replicas = brokers(&[2]))]])),
        ("M10", decided_late(&Response::RegisterBroker(Ok(RegisteredBroker { broker_epoch: 5 }))).err().into_iter().collect()),
        ("M10", vec![lives_on(&HeartbeatResponse { is_caught_up: true, is_fenced: false, should_shut_down: false, differs_from: None, is_relieved: false })]),
        ("M11", vote(&[(1, &[1]), (1, &[2]), (1, &[3]), (1, &[4, 5])])),
        ("M11", vote(&[(1, &[1]), (1, &[2]), (2, &[3])])),
        ("M12", goes_on_with(vec![vec![remove(), topic(2)]])),
        ("M13", shown(&backwards, &[])),
        ("G1", goes_on_with(vec![vec![commit(4)]])),
        ("G1", group(|group| group.committed(0).read(5, 4))),
        ("G2", group(|_| answered_late(1, 0))),
        ("G3", group(|group| group.owns(0, "two", 1, 5_000, 5_010))),
        ("G3", group(|group| group.owns(0, "two", 2, 2_400, 2_499))),
        ("G4", coordinates(2, 1)),
        ("D1", read(|records| records.acked(value(2), (0, 2)), &good)),
        ("D2", read(|records| records.read((0, 0), value(9)), &good)),
        ("D3", read(|_| Ok(()), &[(0, 0), (2, 1)])),
        ("D4", read(swapped, &[(0, 1), (1, 0)])),
        ("D5", read(|_| Ok(()), &[(0, 0), (1, 0)])),
        ("D8", read(|records| deleted(records, 2, 1), &[(1, 1)])),
        ("D8", read(|records| deleted(records, 0, 1), &[(1, 1)])),
        ("D12", read(|records| records.read((0, 0), Value { producer: 2, number: 0 }), &good)),
        ("D12", Records::default().check(&[((0, 0), value(0))].into())),
    ]
}

#[test]
fn nothing_is_found_where_nothing_is_wrong() {
    assert_eq!(shown(&images(&log()), &images(&log())), [""; 0]);
    assert_eq!(read(|records| records.acked(value(1), (0, 1)), &[(0, 0), (1, 1)]), [""; 0]);
    let first_deleted = |records: &mut Records| records.acked(value(0), (0, 0)).and(deleted(records, 1, 1));
    assert_eq!(read(first_deleted, &[(1, 1)]), [""; 0]);
    assert_eq!(group(|group| group.committed(0).read(5, 5)), [""; 0]);
    assert_eq!(group(|_| answered_late(1, 22)), [""; 0]);
    assert_eq!(led(&log(), 4, 2), [""; 0], "what follows is of its own epoch");
    assert_eq!(decided_late(&Response::RegisterBroker(Err(RegisterBrokerError::Duplicate(1)))), Ok(()));
    assert_eq!(vote(&[(1, &[1]), (1, &[2]), (1, &[3]), (2, &[]), (2, &[4])]), [""; 0]);
    assert_eq!(coordinates(1, 1), [""; 0]);
    assert_eq!(group(|group| group.owns(0, "two", 2, 2_400, 2_500)), [""; 0], "the session has ended");
    let given_up = |group: &mut GroupHistory| {
        group.gives_up("one");
        group.owns(0, "two", 2, 600, 610)
    };
    assert_eq!(group(given_up), [""; 0]);
}

#[test]
fn each_row_of_the_table_that_is_judged_has_its_proof() {
    let rows = include_str!("mod.rs").lines().filter_map(|line| line.strip_prefix("//! | ")?.split_once(" | "));
    let judged = rows.filter(|(_, row)| row.contains("| [`")).map(|(id, _)| id);
    let proven = planted().into_iter().map(|(id, _)| id).filter(|id| !id.starts_with('D'));
    assert_eq!(judged.collect::<BTreeSet<_>>(), proven.collect());
}

#[test]
fn each_planted_violation_is_found() {
    for (id, found) in planted() {
        assert!(found.iter().any(|text| text.starts_with(&format!("{id}: "))), "{id}: {found:?}");
    }
}
