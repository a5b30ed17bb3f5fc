//! Tests of the per-principal accounting of groups and committed offsets, and of the limit on a config value.

use chronik_metadata::controller::Controller;
use chronik_metadata::error::GroupError;
use chronik_metadata::record::TopicPartitions;
use chronik_metadata::request::{
    CommitOffsets, ConfigResource, CoordinatorWrite, DeleteOffsets, NewOffset, RemoveGroups, WriteLimits,
};
use chronik_metadata::{Request, Response, snapshot};
use chronik_protocol::types::TopicId;

use crate::common::*;

const BUDGET: u64 = 2_000;

fn topic_id(controller: &Controller, name: &str) -> TopicId {
    controller.pending_image().topic(name).expect("the topic exists").id
}

/// Commits offsets for `owner`, each given as a partition and the length of its metadata.
fn commit(
    controller: &mut Controller,
    owner: &str,
    group_id: &str,
    offsets: &[(i32, usize)],
) -> Result<(), GroupError> {
    let image = controller.pending_image();
    let offset =
        |&(partition, bytes): &(i32, usize)| NewOffset { metadata: "m".repeat(bytes), ..new_offset(partition, 1) };
    let topics = vec![(topic_id(controller, "t"), offsets.iter().map(offset).collect())];
    let write = CoordinatorWrite {
        broker_id: image.coordinator_of(group_id).expect("a broker is unfenced"),
        since_offset: image.offset(),
        responds_before_commit: false,
        limits: WriteLimits { budget: Some((owner.to_owned(), BUDGET)), ..WriteLimits::default() },
        request: Box::new(Request::CommitOffsets(CommitOffsets {
            group_id: group_id.into(),
            topics,
            retention_ms: None,
        })),
    };
    match controller.handle(1, Request::CoordinatorWrite(write)).response {
        Response::GroupWrite(result) => result,
        other => panic!("{other:?}"),
    }
}

/// Returns the bytes that `a` and `b` are charged, after checking that a snapshot reproduces them.
fn charged(controller: &Controller) -> [u64; 2] {
    let image = controller.pending_image();
    let restored = snapshot::decode(&snapshot::encode(image)).expect("the snapshot decodes");
    let [live, reloaded] = [image, &restored].map(|image| ["a", "b"].map(|owner| image.group_bytes_of(owner)));
    assert_eq!(live, reloaded);
    assert_eq!([image, &restored].map(|image| image.group_usage().total), [live[0] + live[1]; 2]);
    live
}

#[test]
fn offsets_are_charged_to_the_last_principal_that_made_them_larger() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 9, 1));
    assert_eq!(commit(&mut controller, "a", "g", &[(0, 1_032)]), Ok(()));
    assert_eq!(commit(&mut controller, "b", "g", &[(0, 1_032)]), Ok(()));
    assert_eq!(charged(&controller), [1_576, 0]);
    assert_eq!(commit(&mut controller, "a", "h", &[(0, 0)]), Err(GroupError::OverBudget(2_152)));
    let repeated = [(0, 0), (0, 0), (0, 0), (1, 2_032)];
    assert_eq!(commit(&mut controller, "a", "g", &repeated), Err(GroupError::OverBudget(2_640)));
    assert_eq!(commit(&mut controller, "b", "g", &[(1, 0)]), Ok(()));
    assert_eq!(charged(&controller), [0, 1_640]);

    let topics = vec![TopicPartitions { topic_id: topic_id(&controller, "t").into(), partitions: vec![0, 1] }];
    let deletion = DeleteOffsets { group_id: "g".into(), topics, committed_until_ms: i64::MAX };
    controller.handle(1, Request::DeleteOffsets(deletion));
    assert_eq!(charged(&controller), [0, 512], "the empty group should still be charged");
    controller
        .handle(1, Request::RemoveGroups(RemoveGroups { group_ids: vec!["g".into()], only_without_offsets: false }));
    assert_eq!(commit(&mut controller, "a", "h", &[(0, 0)]), Ok(()));
    controller.handle(1, delete(vec![by_name("t")]));
    assert_eq!(charged(&controller), [0, 0]);
}

#[test]
fn config_value_that_no_response_can_contain_is_rejected() {
    let mut controller = with_brokers(1, 1, false);
    for (bytes, is_stored) in [(32_768, false), (32_767, true)] {
        let request = set_configs(ConfigResource::Group("g".into()), &[("key", Some(&"v".repeat(bytes)))]);
        assert_eq!(!controller.handle(1, request).records.is_empty(), is_stored, "{bytes}");
    }
}
