//! Tests when the controller raises the feature level, and what it does before then.

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::feature_level::{FeatureLevelError, LATEST_LEVEL as OLD, TEST_LEVEL as NEW};
use chronik_metadata::request::*;
use chronik_metadata::{Image, Record};
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

use crate::common::*;

const SESSION_MS: u64 = 9_000;

/// Returns the controller of a new cluster at the old level, in which only its own broker 1 has registered.
fn founder(expected_nodes: usize) -> Controller {
    let config =
        ControllerConfig { initial_level: OLD, supported_level: NEW, expected_nodes, ..ControllerConfig::default() };
    let mut controller = Controller::new(1, LeaderEpoch(1), Image::default(), config);
    let incarnation_id = uuid::Uuid::from_u128(1);
    controller.handle(1, Request::Activate(Activate { node_id: BrokerId(1), incarnation_id, ..Activate::default() }));
    controller.handle(1, Request::RegisterBroker(register(1, 1, None)));
    controller
}

/// Returns a cluster in which brokers 2 and 3 support only the old level and have the replicas of `t-0`.
fn old_cluster() -> Controller {
    let mut controller = founder(0);
    for id in [2, 3] {
        controller.handle(1, Request::RegisterBroker(register(id, id as u128, None)));
        confirm(&mut controller, 0, id, OLD);
    }
    controller.handle(1, set_configs(ConfigResource::Broker(None), &[("min.insync.replicas", Some("2"))]));
    create_topic(
        &mut controller,
        NewTopic { assignments: vec![(PartitionId(0), vec![BrokerId(2), BrokerId(3)])], ..new_topic("t", -1, -1) },
    );
    controller
}

/// Sends a heartbeat, and returns the cluster's level afterward.
fn confirm(controller: &mut Controller, now_ms: u64, id: i32, supported_level: u32) -> u32 {
    let heartbeat = |image: &Image| BrokerHeartbeat { supported_level, ..heartbeat(id)(image) };
    send_heartbeat(controller, now_ms, heartbeat).expect("the broker is registered");
    controller.pending_image().feature_level()
}

/// Lets the sessions of brokers 2 and 3 expire at `SESSION_MS`.
fn fence_both(controller: &mut Controller) {
    (0..=SESSION_MS).step_by(500).for_each(|now_ms| drop(run_ticks(controller, now_ms)));
    assert_eq!(leader_and_elr(controller), (-1, vec![2, 3]));
}

fn leader_and_elr(controller: &Controller) -> (i32, Vec<i32>) {
    let partition = &controller.pending_image().topic("t").expect("the topic exists").partitions()[0];
    (partition.leader.0, partition.elr().iter().map(|id| id.0).collect())
}

#[test]
fn level_is_raised_when_every_broker_has_confirmed_it_since_the_last_registration() {
    let mut controller = old_cluster();
    assert_eq!(confirm(&mut controller, 0, 2, NEW), OLD);
    fence_both(&mut controller);
    controller.handle(1, Request::RegisterBroker(register(3, 7, None)));
    assert_eq!(confirm(&mut controller, SESSION_MS, 3, NEW), OLD, "broker 2 may have been downgraded");
    assert_eq!(confirm(&mut controller, SESSION_MS, 2, NEW), NEW);
}

#[test]
fn level_is_raised_only_to_one_that_every_node_supports() {
    let mut controller = old_cluster();
    assert_eq!(confirm(&mut controller, 0, 3, NEW + 1), OLD);
    assert_eq!(confirm(&mut controller, 0, 2, NEW - 1), OLD, "the controller does not know this level");
    assert_eq!(confirm(&mut controller, 0, 2, NEW + 1), NEW);
}

#[test]
fn level_is_not_raised_while_founders_are_joining() {
    for (expected_nodes, now_ms, level) in [(1, 0, NEW), (3, 19_999, OLD), (3, 20_000, NEW)] {
        let mut controller = founder(expected_nodes);
        run_ticks(&mut controller, 0);
        run_ticks(&mut controller, now_ms);
        assert_eq!(controller.pending_image().feature_level(), level, "{expected_nodes} nodes at {now_ms} ms");
    }
}

#[test]
fn node_that_is_too_old_cannot_register() {
    let request = Request::RegisterBroker(RegisterBroker { supported_level: OLD, ..register(4, 4, None) });
    assert_eq!(old_cluster().pending_image().check_feature_level(&request), Ok(()));
    let error = FeatureLevelError::NodeTooOld { level: NEW, supported: OLD };
    let mut upgraded = founder(1);
    run_ticks(&mut upgraded, 0);
    assert_eq!(upgraded.pending_image().check_feature_level(&request), Err(error));
}

#[test]
fn request_is_allowed_only_from_its_level() {
    let mut controller = founder(1);
    let error = FeatureLevelError::RequestTooNew { level: OLD, required: NEW };
    assert_eq!(controller.pending_image().check_feature_level(&Request::WriteTestMarker), Err(error));
    run_ticks(&mut controller, 0);
    assert_eq!(controller.pending_image().check_feature_level(&Request::WriteTestMarker), Ok(()));
    let records = controller.handle(1, Request::WriteTestMarker).records;
    assert_eq!(records.iter().map(Record::required_level).collect::<Vec<_>>(), [NEW]);
}

#[test]
#[should_panic(expected = "a record needs feature level")]
fn controller_never_writes_a_record_above_the_level() {
    old_cluster().handle(1, Request::WriteTestMarker);
}
