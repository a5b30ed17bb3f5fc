//! Tests the reassignment of replicas away from brokers that are offline longer than `broker.replacement.timeout.ms`.

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::request::*;
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

use crate::common::*;

const TIMEOUT_MS: u64 = 900_000;

/// Returns a controller with brokers `1..=brokers` and a topic with `partitions` partitions and replication factor 2.
fn cluster(brokers: i32, racks: bool, partitions: i32) -> Controller {
    let mut controller = with_brokers(1, brokers, racks);
    create_topic(&mut controller, new_topic("t", partitions, 2));
    controller
}

/// Advances time while only the brokers in `up` send heartbeats.
fn advance_time(controller: &mut Controller, from_ms: u64, to_ms: u64, up: &[i32]) {
    for now_ms in (from_ms..to_ms).step_by(3_000).chain([to_ms]) {
        run_ticks(controller, now_ms);
        for id in up {
            send_heartbeat(controller, now_ms, heartbeat(*id)).expect("the broker is registered");
        }
    }
}

/// Returns the target replicas of each partition.
fn targets(controller: &Controller) -> Vec<Vec<BrokerId>> {
    let topic = controller.pending_image().topic("t").expect("the topic exists");
    topic.partitions().iter().map(|partition| partition.target_replicas().collect()).collect()
}

fn replicas_on(controller: &Controller, id: i32) -> usize {
    targets(controller).iter().filter(|target| target.contains(&BrokerId(id))).count()
}

#[test]
fn offline_broker_is_replaced_after_the_timeout() {
    let mut controller = cluster(4, false, 8);
    let before = targets(&controller);
    let count = replicas_on(&controller, 4);
    assert_eq!(count, 4);
    advance_time(&mut controller, 0, TIMEOUT_MS, &[2, 3]);
    assert_eq!(targets(&controller), before, "nothing moves before the timeout");
    advance_time(&mut controller, TIMEOUT_MS, TIMEOUT_MS + 12_000, &[2, 3]);
    assert_eq!(replicas_on(&controller, 4), 0);
    let loads = [1, 2, 3].map(|id| replicas_on(&controller, id));
    assert!(loads.iter().all(|load| (5..=6).contains(load)), "{loads:?}");
    let topic = controller.pending_image().topic("t").expect("the topic exists");
    assert!(
        topic.partitions().iter().all(|partition| partition.has_replica_on(BrokerId(4)) == partition.is_reassigning())
    );

    // The offline broker comes back before any new replica is in sync, so the reassignments away from it are canceled.
    send_heartbeat(&mut controller, TIMEOUT_MS + 13_000, heartbeat(4)).expect("the broker is registered");
    advance_time(&mut controller, TIMEOUT_MS + 13_000, TIMEOUT_MS + 16_000, &[2, 3, 4]);
    assert_eq!(targets(&controller), before);
    assert!(
        controller
            .pending_image()
            .topic("t")
            .expect("the topic exists")
            .partitions()
            .iter()
            .all(|p| !p.is_reassigning())
    );
}

#[test]
fn new_controller_restarts_the_replacement_timeout() {
    let mut controller = cluster(3, false, 6);
    let before = targets(&controller);
    advance_time(&mut controller, 0, TIMEOUT_MS, &[2]);
    let mut next = Controller::new(2, LeaderEpoch(2), controller.pending_image().clone(), ControllerConfig::default());
    advance_time(&mut next, TIMEOUT_MS, 2 * TIMEOUT_MS - 3_000, &[2]);
    assert_eq!(targets(&next), before);
    advance_time(&mut next, 2 * TIMEOUT_MS - 3_000, 2 * TIMEOUT_MS + 3_000, &[2]);
    assert_eq!(replicas_on(&next, 3), 0);
}

#[test]
fn no_replacement_if_impossible_disabled_or_drained() {
    let assert_unchanged = |mut controller: Controller, change: Option<Request>| {
        let before = targets(&controller);
        change.into_iter().for_each(|change| drop(controller.handle(1, change)));
        let up: Vec<_> = (2..controller.pending_image().brokers().count() as i32).collect();
        advance_time(&mut controller, 0, 2 * TIMEOUT_MS, &up);
        assert_eq!(targets(&controller), before);
    };
    assert_unchanged(cluster(2, false, 2), None);
    let never = set_configs(ConfigResource::Broker(None), &[("broker.replacement.timeout.ms", Some("-1"))]);
    assert_unchanged(cluster(3, false, 3), Some(never));
    assert_unchanged(
        cluster(3, false, 3),
        Some(set_configs(ConfigResource::Broker(Some(BrokerId(3))), &[("broker.drain", Some("true"))])),
    );
}

#[test]
fn concurrent_replacements_are_limited() {
    let mut controller = cluster(3, false, 300);
    assert_eq!(replicas_on(&controller, 3), 200);
    advance_time(&mut controller, 0, TIMEOUT_MS + 60_000, &[2]);
    assert_eq!(replicas_on(&controller, 3), 150);
    // None of the new replicas ever catches up. After 30 minutes their reassignments count as stalled, and the
    // controller starts the next batch.
    advance_time(&mut controller, TIMEOUT_MS + 60_000, TIMEOUT_MS + 1_860_000, &[2]);
    assert_eq!(replicas_on(&controller, 3), 100);
}

/// Registering restarts `broker.replacement.timeout.ms`, because after an unclean shutdown a broker may spend a long
/// time in log recovery before it serves clients.
#[test]
fn registration_restarts_the_replacement_timeout() {
    let mut controller = cluster(4, false, 8);
    let before = targets(&controller);
    advance_time(&mut controller, 0, TIMEOUT_MS - 3_000, &[2, 3]);
    let response = controller.handle(1, Request::RegisterBroker(register(4, 99, None))).response;
    assert!(matches!(response, Response::RegisterBroker(Ok(_))), "{response:?}");
    advance_time(&mut controller, TIMEOUT_MS - 3_000, 2 * TIMEOUT_MS - 6_000, &[2, 3]);
    assert_eq!(targets(&controller), before);
    advance_time(&mut controller, 2 * TIMEOUT_MS - 6_000, 2 * TIMEOUT_MS + 3_000, &[2, 3]);
    assert_eq!(replicas_on(&controller, 4), 0);
}

#[test]
fn in_sync_replacement_is_kept_when_one_of_two_brokers_returns() {
    let mut controller = with_brokers(1, 5, false);
    create_topic(
        &mut controller,
        NewTopic { assignments: vec![(PartitionId(0), [1, 2, 3].map(BrokerId).to_vec())], ..new_topic("t", -1, -1) },
    );
    advance_time(&mut controller, 0, TIMEOUT_MS + 12_000, &[4, 5]);
    assert_eq!(targets(&controller), [[1, 4, 5]]);
    let image = controller.pending_image().clone();
    let topic = image.topic("t").expect("the topic exists");
    let epoch = |id| image.broker(id).expect("the broker is registered").epoch;
    let partition = topic.partition(PartitionId(0)).expect("the partition exists");
    let joined = AlterPartition {
        broker_id: BrokerId(1),
        broker_epoch: epoch(BrokerId(1)),
        topic_id: topic.id,
        partition: PartitionId(0),
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        isr: vec![(BrokerId(1), epoch(BrokerId(1))), (BrokerId(4), epoch(BrokerId(4)))],
    };
    let response = controller.handle(1, Request::AlterPartition(joined)).response;
    assert_eq!(response, Response::AlterPartition(Ok(())));
    advance_time(&mut controller, TIMEOUT_MS + 13_000, TIMEOUT_MS + 16_000, &[2, 4, 5]);
    assert_eq!(targets(&controller), [[1, 2, 4]]);
    assert_eq!(
        controller
            .pending_image()
            .topic("t")
            .expect("the topic exists")
            .partition(PartitionId(0))
            .expect("the partition exists")
            .isr(),
        [1, 4]
    );
}

/// While no broker can take over the replicas of an offline broker, the controller retries only once a minute. A new
/// broker triggers a retry immediately.
#[test]
fn new_broker_unblocks_pending_replacements() {
    let mut controller = cluster(2, false, 2);
    advance_time(&mut controller, 0, TIMEOUT_MS + 12_000, &[]);
    assert_eq!(replicas_on(&controller, 2), 2);
    controller.handle(1, Request::RegisterBroker(register(3, 3, None)));
    send_heartbeat(&mut controller, TIMEOUT_MS + 13_000, heartbeat(3)).expect("the broker is registered");
    advance_time(&mut controller, TIMEOUT_MS + 14_000, TIMEOUT_MS + 17_000, &[3]);
    assert_eq!((replicas_on(&controller, 2), replicas_on(&controller, 3)), (0, 2));
}

#[test]
fn replacement_keeps_replicas_in_different_racks() {
    // Brokers 3 and 6 are in rack a, brokers 1 and 4 in rack b, and brokers 2 and 5 in rack c.
    let mut controller = cluster(6, true, 12);
    advance_time(&mut controller, 0, TIMEOUT_MS + 12_000, &[2, 3, 4, 5]);
    assert_eq!(replicas_on(&controller, 6), 0);
    for target in targets(&controller) {
        assert_ne!(target[0].0 % 3, target[1].0 % 3, "{target:?}");
    }
}
