//! Tests how the controller stores, deletes and expires the committed offsets of groups.

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::record::TopicPartitions;
use chronik_metadata::request::*;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId};
use uuid::Uuid;

use crate::common::*;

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
    assert_eq!(
        kept,
        [(PartitionId(0), Offset(3), 80), (PartitionId(2), Offset(20), 70)],
        "the later commit wins, even with a lower offset"
    );
    let committed = group.offset(id, PartitionId(2)).expect("the offset was committed");
    assert_eq!((committed.leader_epoch, committed.metadata(), committed.expires_ms), (LeaderEpoch(2), "words", -1));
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
    assert_eq!(
        (both.offset(new, PartitionId(0)), both.offset(old, PartitionId(0))),
        (None, None),
        "a recreated topic inherits no offsets"
    );
    assert_eq!(both.offset(other, PartitionId(0)).map(|committed| committed.offset), Some(Offset(7)));
    let late = controller.handle(3, commit("only-t", old, &[(0, 6)]));
    assert_eq!(
        (late.records, late.response),
        (vec![], Response::GroupWrite(Ok(()))),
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
    assert_eq!(
        (group.offsets().len(), group.offset(id, PartitionId(1)).map(|committed| committed.offset)),
        (1, Some(Offset(6)))
    );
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
        [(PartitionId(0), Offset(5))],
        "an offset that was committed again is kept, even with the same value"
    );
    assert_eq!(controller.handle(73, expire).records, []);
    // If a client's deletion of a committed offset races with its expiry, whichever comes second changes nothing. A
    // repeated expiry request does not remove an offset that was committed later.
    let (deletion, expiry) = (delete_offsets("g", id, &[0], i64::MAX), delete_offsets("g", id, &[0], 71));
    for (first, second) in [(&deletion, &expiry), (&expiry, &deletion)] {
        let mut controller =
            Controller::new(1, LeaderEpoch(1), controller.pending_image().clone(), ControllerConfig::default());
        assert_ne!(controller.handle(80, first.clone()).records, []);
        assert_eq!(controller.handle(80, second.clone()).records, []);
        controller.handle(81, commit("g", id, &[(0, 9)]));
        assert_eq!(controller.handle(82, expiry.clone()).records, []);
        assert_eq!(remaining(&controller), [(PartitionId(0), Offset(9))]);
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
    assert_eq!(group.offset(id, PartitionId(0)).map(|committed| committed.offset), Some(Offset(7)));
}
