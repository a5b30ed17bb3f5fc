//! Tests that each invariant checker detects deliberate violations and accepts valid sequences of events.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_metadata::error::RegisterBrokerError;
use chronik_metadata::record::{
    BrokerList, ClusterCreated, Config, ControllerElected, FeatureLevel, GroupMember, GroupRecord, Id, OffsetCommit,
    PartitionChange, PartitionOffset, PartitionRecord, ProducerIds, QuorumMember, Record, RegisterBroker, RemoveGroup,
    RemoveTopic, TopicOffsets, TopicRecord,
};
use chronik_metadata::request::{HeartbeatResponse, RegisteredBroker};
use chronik_metadata::{Image, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

use super::committed::Entry;
use super::groups::{Generation, GroupHistory, check_stale_commit};
use super::metadata::{AckedWrite, MetadataChecker};
use super::processes::{check_stale_response, stale_heartbeat_violation};
use super::records::{RecordChecker, RecordId};
use super::register::Register;

const NODE: &str = "broker-1";
const OTHER: &str = "broker-2";

/// Returns a valid metadata log as (epoch, records) entries.
fn log() -> Vec<(i32, Vec<Record>)> {
    let created = ClusterCreated { cluster_id: "cluster".into(), created_ms: 1 };
    let elected = |controller_id| ControllerElected { controller_id, elected_ms: 1, reason: String::new() };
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
        state_change_offset: 0,
        fenced_offset: 0,
        is_controller_only: false,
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
    Record::OffsetCommit(OffsetCommit { group_id: "g".into(), topics, owner: String::new() })
}

fn generation(number: i32) -> Generation {
    Generation { deletions: 0, number }
}

/// Returns a log in which the group `g` has the member `one` in generation 1, is empty in generation 2, is deleted if
/// `is_deleted`, and then has the member `two` in generation 1.
fn log_with_repeated_generation(is_deleted: bool) -> Vec<(i32, Vec<Record>)> {
    let group = |generation, member_id: Option<&str>| {
        let members = Vec::from_iter(member_id.map(|id| GroupMember { member_id: id.into(), ..Default::default() }));
        vec![Record::Group(GroupRecord { group_id: "g".into(), generation, members, ..Default::default() })]
    };
    let deletion = Vec::from_iter(is_deleted.then(|| Record::RemoveGroup(RemoveGroup { group_id: "g".into() })));
    let entries = [group(1, Some("one")), group(2, None), deletion, group(1, Some("two"))];
    log().into_iter().take(1).chain(entries.map(|records| (1, records))).collect()
}

/// Returns the image after each entry of `log`.
fn images(log: &[(i32, Vec<Record>)]) -> Vec<Arc<Image>> {
    let mut image = Image::default();
    let after = |(offset, (epoch, records)): (Offset, &(i32, Vec<Record>))| {
        image.apply(offset, LeaderEpoch(*epoch), records);
        Arc::new(image.clone())
    };
    Offset(0).onward().zip(log).map(after).collect()
}

/// Returns the violations found when two nodes publish the sequences of metadata images `one` and `two`. The first node
/// acknowledges an offset commit and a config change at metadata offset 3.
fn check_images(one: &[Arc<Image>], two: &[Arc<Image>]) -> Vec<String> {
    let mut checker = MetadataChecker::default();
    checker.expect_topic("t", 2);
    let mut violations = Vec::new();
    for (node, images) in [(NODE, one), (OTHER, two)] {
        for image in images {
            violations.extend(checker.observe(node, 1, image));
            if node == NODE && image.offset() == 3 {
                let committed =
                    AckedWrite::Committed { group_id: "g".into(), topic: "t".into(), partition: PartitionId(0) };
                violations.extend(checker.record_ack(node, committed, 5));
                let config = AckedWrite::Config { topic: "t".into(), key: "retention.ms" };
                violations.extend(checker.record_ack(node, config, 100));
            }
        }
        violations.extend(checker.check_caught_up(node));
    }
    violations
}

/// Returns the violations found when `inject` modifies the second node's log.
fn check_diverged_log(inject: impl Fn(&mut Vec<(i32, Vec<Record>)>)) -> Vec<String> {
    let mut other = log();
    inject(&mut other);
    check_images(&images(&log()), &images(&other))
}

/// Returns the violations found when `entries` are appended to the logs of both nodes.
fn check_appended(entries: Vec<Vec<Record>>) -> Vec<String> {
    let mut log = log();
    log.extend(entries.into_iter().map(|records| (2, records)));
    check_images(&images(&log), &images(&log))
}

/// Returns a checker in which all of `log` is committed without violations.
fn checker_with_log(log: &[(i32, Vec<Record>)]) -> MetadataChecker {
    let mut checker = MetadataChecker::default();
    assert_eq!(checker.append_committed("cluster", &entries(log)), [""; 0]);
    checker
}

fn entries(log: &[(i32, Vec<Record>)]) -> Vec<Entry> {
    let entry = |(offset, (epoch, records)): (Offset, &(i32, Vec<Record>))| Entry {
        offset,
        epoch: LeaderEpoch(*epoch),
        records: records.clone(),
    };
    Offset(0).onward().zip(log).map(entry).collect()
}

/// Returns the violations found when all of `log` is committed, but the leader of `epoch` has applied only the first
/// `applied` entries.
fn check_leader_with_prefix(log: &[(i32, Vec<Record>)], applied: usize, epoch: i32) -> Vec<String> {
    let mut checker = checker_with_log(log);
    let mut violations: Vec<_> =
        images(&log[..applied]).iter().flat_map(|image| checker.observe(NODE, 1, image)).collect();
    violations.extend(checker.observe_leader(NODE, LeaderEpoch(epoch)));
    violations
}

/// Returns the violations found when a former leader publishes an entry that differs from the committed entry at that
/// offset.
fn check_uncommitted_entry() -> Vec<String> {
    let mut checker = checker_with_log(&log());
    let mut own = log();
    own[4] = (
        2,
        vec![
            Record::ControllerElected(ControllerElected { controller_id: 2, elected_ms: 1, reason: String::new() }),
            config("101"),
        ],
    );
    let images = images(&own);
    images[..4].iter().for_each(|image| assert_eq!(checker.observe(NODE, 1, image), [""; 0]));
    assert_eq!(checker.observe_leader(NODE, LeaderEpoch(1)), [""; 0]);
    checker.observe(NODE, 1, &images[4])
}

/// Returns the invariant violations that the checker reports if broker `broker_id` acts as the group coordinator for a
/// request. `request_offset` is the latest metadata log offset when the request was sent.
fn check_group_request(broker_id: i32, request_offset: i64) -> Vec<String> {
    let mut checker = checker_with_log(&log());
    images(&log()).iter().for_each(|image| assert_eq!(checker.observe(NODE, 1, image), [""; 0]));
    checker.check_coordinator(NODE, BrokerId(broker_id), "g", Offset(request_offset)).into_iter().collect()
}

/// Returns a log that adds voters. Each element of `entries` gives an epoch and the members that become voters in one
/// log entry.
fn voters(entries: &[(i32, &[u64])]) -> Vec<(i32, Vec<Record>)> {
    let voter = |member_id: &u64| {
        let (node_id, role) = (*member_id as i32, QuorumMember::VOTER);
        Record::QuorumMember(QuorumMember { member_id: *member_id, node_id, role, ..QuorumMember::default() })
    };
    let entry = |(epoch, members): &(i32, &[u64])| (*epoch, members.iter().map(voter).collect());
    log()[..1].iter().cloned().chain(entries.iter().map(entry)).collect()
}

/// Checks a cluster at the given feature level in which a broker supports only level 1.
fn check_old_broker(level: u32) -> Vec<String> {
    let mut log = log()[..2].to_vec();
    log.push((1, vec![Record::FeatureLevel(FeatureLevel { level })]));
    let mut checker = MetadataChecker::default();
    checker.old_nodes.insert(BrokerId(1), 1);
    let mut violations = checker.append_committed("cluster", &entries(&log));
    violations.extend(images(&log).iter().flat_map(|image| checker.observe(NODE, 1, image)));
    violations
}

fn check_record_above_the_level() -> Vec<String> {
    let mut log = log()[..2].to_vec();
    log.push((1, vec![Record::TestMarker(Default::default())]));
    MetadataChecker::default().append_committed("cluster", &entries(&log))
}

fn check_voter_changes(changes: &[(i32, &[u64])]) -> Vec<String> {
    MetadataChecker::default().append_committed("cluster", &entries(&voters(changes)))
}

fn record_id(number: u64) -> RecordId {
    RecordId { producer: 1, number }
}

/// Returns the violations found for an idempotent producer when the final read returns `final_read`, given as (offset,
/// record number) pairs.
fn check_records(prepare: impl Fn(&mut RecordChecker) -> Result<(), String>, final_read: &[(i64, u64)]) -> Vec<String> {
    let mut records = RecordChecker::default();
    records.register_producer(1, true);
    let mut violations: Vec<_> = prepare(&mut records).err().into_iter().collect();
    violations
        .extend(records.check(&final_read.iter().map(|(offset, number)| ((0, *offset), record_id(*number))).collect()));
    violations
}

/// Records a deletion of the records below offset `before`, then checks the final log start offset `log_start`.
fn delete_records(records: &mut RecordChecker, before: i64, log_start: i64) -> Result<(), String> {
    records.log_start(0).begin_write(before);
    records.log_start(0).confirm_write(before);
    records.check_log_start((0, log_start))
}

/// Returns the violations that `inject` causes in a group that has committed offset 5 and whose only member last sent a
/// heartbeat at 500 ms.
fn check_group(inject: impl Fn(&mut GroupHistory) -> Result<(), String>) -> Vec<String> {
    let mut group = GroupHistory::default();
    group.committed(0).begin_write(5);
    group.committed(0).confirm_write(5);
    group.record_assignment(0, "one", generation(1), 100, 110).expect("the partition should have no owner yet");
    group.record_heartbeat("one", 500);
    inject(&mut group).err().into_iter().collect()
}

/// Breaks each invariant deliberately, and returns pairs of the invariant's ID and the violations that the checkers
/// reported.
#[rustfmt::skip]
fn injected_violations() -> Vec<(&'static str, Vec<String>)> {
    let good = [(0, 0), (1, 1)];
    let elected = |controller_id| Record::ControllerElected(ControllerElected { controller_id, ..Default::default() });
    let brokers = |ids: &[i32]| Some(BrokerList { ids: ids.to_vec() });
    let swapped = |records: &mut RecordChecker| records.record_ack(record_id(0), (0, 1)).and(records.record_ack(record_id(1), (0, 0)));
    let backwards: Vec<_> = images(&log()).into_iter().rev().collect();
    vec![
        ("M1", check_diverged_log(|log| log[4].1 = vec![elected(3)])),
        ("M2", check_diverged_log(|log| log[3].0 = 2)),
        ("M3", check_leader_with_prefix(&log(), 3, 2)),
        ("M3", check_leader_with_prefix(&voters(&[(1, &[1]), (1, &[2])]), 3, 2)),
        ("M4", check_appended(vec![vec![config("99")]])),
        ("M4", check_appended(vec![vec![remove()]])),
        ("M4", check_images(&images(&log()), &images(&log()[..3]))),
        ("M5", check_diverged_log(|log| log[3].1.push(register(2, 3)))),
        ("M6", check_uncommitted_entry()),
        ("M7", Register::new("M7: a config".to_owned(), 5).check_read(5, 4).err().into_iter().collect()),
        ("M8", check_appended(vec![vec![change(|c| c.leader_epoch = Some(0))]])),
        ("M8", check_appended(vec![vec![change(|c| c.partition_epoch = Some(0))]])),
        ("M8", check_appended(vec![vec![change(|c| c.leader = Some(1))]])),
        ("M8", check_appended(vec![vec![register(1, 0)]])),
        ("M8", check_appended(vec![vec![remove()], vec![topic(1)]])),
        ("M8", check_diverged_log(|log| log.push((1, vec![])))),
        ("M9", check_appended(vec![vec![change(|c| c.isr = brokers(&[1]))]])),
        ("M9", check_appended(vec![vec![change(|c| c.replicas = brokers(&[2]))]])),
        ("M10", check_stale_response(&Response::RegisterBroker(Ok(RegisteredBroker { broker_epoch: 5 }))).err().into_iter().collect()),
        ("M10", vec![stale_heartbeat_violation(&HeartbeatResponse { is_caught_up: true, wants_disk_report: false, next_controller: None, is_fenced: false, should_shut_down: false, majority_fingerprint: None, is_fenced_for_disk: false, is_unreachable: false })]),
        ("M11", check_voter_changes(&[(1, &[1]), (1, &[2]), (1, &[3]), (1, &[4, 5])])),
        ("M11", check_voter_changes(&[(1, &[1]), (1, &[2]), (2, &[3])])),
        ("M12", check_appended(vec![vec![remove(), topic(2)]])),
        ("M13", check_images(&backwards, &[])),
        ("M14", check_old_broker(2)),
        ("M14", check_record_above_the_level()),
        ("G1", check_appended(vec![vec![commit(4)]])),
        ("G1", check_group(|group| group.committed(0).check_read(5, 4))),
        ("G2", check_group(|_| check_stale_commit(1, 0))),
        ("G3", check_group(|group| group.record_assignment(0, "two", generation(1), 5_000, 5_010))),
        ("G3", check_group(|group| group.record_assignment(0, "two", generation(2), 2_400, 2_499))),
        ("G4", check_group_request(2, 1)),
        ("D1", check_records(|records| records.record_ack(record_id(2), (0, 2)), &good)),
        ("D2", check_records(|records| records.record_read((0, 0), record_id(9)), &good)),
        ("D3", check_records(|_| Ok(()), &[(0, 0), (2, 1)])),
        ("D4", check_records(swapped, &[(0, 1), (1, 0)])),
        ("D5", check_records(|_| Ok(()), &[(0, 0), (1, 0)])),
        ("D8", check_records(|records| delete_records(records, 2, 1), &[(1, 1)])),
        ("D8", check_records(|records| delete_records(records, 0, 1), &[(1, 1)])),
        ("D12", check_records(|records| records.record_read((0, 0), RecordId { producer: 2, number: 0 }), &good)),
        ("D12", RecordChecker::default().check(&[((0, 0), record_id(0))].into())),
    ]
}

#[test]
fn follower_with_a_full_disk_may_lack_only_expired_records() {
    let mut records = RecordChecker::default();
    records.expire_below((1, 36));

    assert!(records.allows_later_start(20, (1, 36)));
    assert!(!records.allows_later_start(20, (1, 37)), "the record at offset 36 has not expired");
    assert!(!records.allows_later_start(20, (1, 19)), "the follower has kept a deleted record");
    assert!(!records.allows_later_start(20, (0, 36)), "no record of this partition has expired");
}

#[test]
fn generations_start_again_only_after_the_group_is_deleted() {
    for is_deleted in [false, true] {
        let log = log_with_repeated_generation(is_deleted);
        let mut checker = checker_with_log(&log);
        let mut group = GroupHistory::default();
        let mut assign = |id, now_ms| group.record_assignment(0, id, checker.generation("g", id, 1), now_ms, now_ms);
        assert_eq!(assign("one", 100), Ok(()));
        assert_eq!(assign("two", 5_000).is_ok(), is_deleted);
        assert_eq!(assign("one", 5_001), Ok(()), "a delayed response belongs to the earlier generation");

        assert_eq!(checker.observe(NODE, 1, &images(&log)[4]), [""; 0]);
        assert_eq!(checker.observe(OTHER, 1, &images(&log)[2]).is_empty(), is_deleted);
    }
}

#[test]
fn deletion_of_a_group_does_not_end_a_live_ownership() {
    let recreated = Generation { deletions: 1, number: 1 };
    assert_eq!(check_group(|group| group.record_assignment(0, "two", recreated, 600, 610)).len(), 1);
}

#[test]
fn valid_histories_have_no_violations() {
    assert_eq!(check_images(&images(&log()), &images(&log())), [""; 0]);
    assert_eq!(check_records(|records| records.record_ack(record_id(1), (0, 1)), &[(0, 0), (1, 1)]), [""; 0]);
    let first_deleted =
        |records: &mut RecordChecker| records.record_ack(record_id(0), (0, 0)).and(delete_records(records, 1, 1));
    assert_eq!(check_records(first_deleted, &[(1, 1)]), [""; 0]);
    assert_eq!(check_group(|group| group.committed(0).check_read(5, 5)), [""; 0]);
    assert_eq!(check_group(|_| check_stale_commit(1, 22)), [""; 0]);
    assert_eq!(check_leader_with_prefix(&log(), 4, 2), [""; 0], "the missing entries belong to the leader's own epoch");
    assert_eq!(
        check_stale_response(&Response::RegisterBroker(Err(RegisterBrokerError::Duplicate(BrokerId(1))))),
        Ok(())
    );
    assert_eq!(check_voter_changes(&[(1, &[1]), (1, &[2]), (1, &[3]), (2, &[]), (2, &[4])]), [""; 0]);
    assert_eq!(check_old_broker(1), [""; 0]);
    assert_eq!(check_group_request(1, 1), [""; 0]);
    assert_eq!(
        check_group(|group| group.record_assignment(0, "two", generation(2), 2_400, 2_500)),
        [""; 0],
        "the previous owner's session has expired"
    );
    let revoked = |group: &mut GroupHistory| {
        group.record_revocation("one");
        group.record_assignment(0, "two", generation(2), 600, 610)
    };
    assert_eq!(check_group(revoked), [""; 0]);
}

#[test]
fn each_invariant_in_the_table_has_a_violation_test() {
    let rows = include_str!("mod.rs").lines().filter_map(|line| line.strip_prefix("//! | ")?.split_once(" | "));
    let checked = rows.filter(|(_, row)| row.contains("| [`")).map(|(id, _)| id);
    let tested = injected_violations().into_iter().map(|(id, _)| id).filter(|id| !id.starts_with('D'));
    assert_eq!(checked.collect::<BTreeSet<_>>(), tested.collect());
}

#[test]
fn each_injected_violation_is_detected() {
    for (id, violations) in injected_violations() {
        assert!(violations.iter().any(|text| text.starts_with(&format!("{id}: "))), "{id}: {violations:?}");
    }
}
