//! Tests the reassignment of replicas away from brokers that are offline longer than `broker.replacement.timeout.ms`.

use chronik_metadata::availability::WithheldMoves;
use chronik_metadata::controller::{AUDIT_TOPIC, AUDIT_TOPIC_ID, Controller, ControllerConfig};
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
    advance_with_sizes(controller, from_ms, to_ms, up, 1);
}

/// Advances time like [`advance_time`], while each replica has a size of `replica_mb`.
fn advance_with_sizes(controller: &mut Controller, from_ms: u64, to_ms: u64, up: &[i32], replica_mb: u64) {
    for now_ms in (from_ms..to_ms).step_by(1_000).chain([to_ms]) {
        run_ticks(controller, now_ms);
        for id in up.iter().chain(&[1]) {
            if send_heartbeat(controller, now_ms, heartbeat(*id)).expect("the broker is registered").wants_disk_report {
                let report = disk_report(controller.pending_image(), BrokerId(*id), replica_mb * 1_000_000);
                controller.handle(1, report);
            }
        }
    }
}

fn fail_over(controller: &Controller) -> Controller {
    Controller::new(2, LeaderEpoch(2), controller.pending_image().clone(), ControllerConfig::default())
}

fn survives_rack_loss(controller: &Controller) -> bool {
    controller.pending_image().rack_losses().iter().all(|loss| loss.offline + loss.under_min_isr == 0)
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

    // The offline broker comes back before any new replica is in sync, so the reassignments away from it are canceled,
    // even by a controller that did not start them.
    let mut controller = fail_over(&controller);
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
    assert_eq!(targets(&controller), [[1, 4, 2]]);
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

#[test]
fn new_broker_unblocks_pending_replacements() {
    let mut controller = cluster(2, false, 2);
    advance_time(&mut controller, 0, TIMEOUT_MS + 12_000, &[]);
    assert_eq!((replicas_on(&controller, 2), controller.withheld_moves().no_broker), (2, 2));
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

/// Each broker has 9 replicas, and would get 3 more.
#[test]
fn replacement_leaves_headroom_on_every_disk() {
    for (replica_mb, withheld) in [(60, 0), (76, 3), (84, 6), (90, 9)] {
        let mut controller = with_brokers(1, 4, false);
        create_topic(&mut controller, new_topic("t", 12, 3));
        advance_with_sizes(&mut controller, 0, TIMEOUT_MS + 20_000, &[2, 3], replica_mb);
        assert_eq!(replicas_on(&controller, 4), withheld, "copies in progress count");
        catch_up_replicas(&mut controller);
        advance_with_sizes(&mut controller, TIMEOUT_MS + 21_000, TIMEOUT_MS + 30_000, &[2, 3], replica_mb);
        assert_eq!(replicas_on(&controller, 4), withheld, "copies that finish between two reports count");
        assert_eq!(controller.withheld_moves().disk_space, withheld as u64);
        advance_time(&mut controller, TIMEOUT_MS + 30_000, TIMEOUT_MS + 35_000, &[2, 3]);
        assert_eq!((replicas_on(&controller, 4), controller.withheld_moves()), (0, WithheldMoves::default()));
    }
}

#[test]
fn replacement_that_no_longer_fits_is_canceled() {
    let mut controller = with_brokers(1, 4, false);
    create_topic(&mut controller, new_topic("t", 12, 3));
    let before = targets(&controller);
    advance_with_sizes(&mut controller, 0, TIMEOUT_MS + 20_000, &[2, 3], 60);
    assert_eq!(replicas_on(&controller, 4), 0);
    let mut controller = fail_over(&controller);
    advance_with_sizes(&mut controller, 0, 5_000, &[2, 3], 100);
    assert_eq!(targets(&controller), before);
}

#[test]
fn reassignment_by_an_operator_is_never_canceled() {
    let mut controller = with_brokers(1, 3, false);
    create_topic(&mut controller, NewTopic { assignments: vec![assignment(0, &[1, 3])], ..new_topic("t", -1, -1) });
    advance_time(&mut controller, 0, TIMEOUT_MS + 12_000, &[2]);
    let replicas = targets(&controller).pop();
    let partitions = vec![Reassignment { topic: "t".to_owned(), partition: PartitionId(0), replicas }];
    let request = AlterPartitionReassignments { partitions, allow_replication_factor_change: false };
    controller.handle(1, Request::AlterPartitionReassignments(request));
    advance_time(&mut controller, TIMEOUT_MS + 12_000, TIMEOUT_MS + 20_000, &[2, 3]);
    assert_eq!(targets(&controller), [[1, 2]]);
}

#[test]
fn outage_of_a_rack_has_no_lasting_effect_on_placement() {
    let mut controller = with_brokers(1, 6, true);
    create_topic(&mut controller, new_topic("t", 6, 3));
    create_topic(&mut controller, new_topic("five", 6, 5));
    let before = targets(&controller);
    advance_time(&mut controller, 0, TIMEOUT_MS + 20_000, &[2, 4, 5]);
    assert_eq!((targets(&controller), controller.withheld_moves().rack), (before, 6));
    create_topic(&mut controller, new_topic("during", 6, 3));
    let topic = controller.pending_image().topic("during").expect("the topic exists");
    assert!(topic.partitions().iter().all(|partition| partition.isr().len() == 3));
    assert!(!survives_rack_loss(&controller));
    advance_time(&mut controller, TIMEOUT_MS + 20_000, TIMEOUT_MS + 30_000, &[2, 3, 4, 5, 6]);
    catch_up_replicas(&mut controller);
    assert!(survives_rack_loss(&controller));
}

#[test]
fn topics_of_a_forming_cluster_get_their_replicas_and_racks_later() {
    let config = ControllerConfig { expected_nodes: 3, ..ControllerConfig::default() };
    let mut controller = Controller::new(1, LeaderEpoch(1), with_brokers(1, 1, true).pending_image().clone(), config);
    let audit = NewTopic { topic_id: Some(AUDIT_TOPIC_ID), ..new_topic(AUDIT_TOPIC, 1, 1) };
    let topics = vec![new_topic("t", 2, -1), new_topic("single", 1, 1), audit];
    let defaults = TopicDefaults { num_partitions: 1, replication_factor: -1 };
    controller.handle(1, Request::CreateTopics(CreateTopics { topics, validate_only: false, defaults }));
    assert_eq!(controller.pending_image().partitions_awaiting_replicas(), 2);
    for (id, rack) in (2..).zip(["b", "b", "a", "c"]) {
        controller.handle(1, Request::RegisterBroker(register(id, id as u128, Some(rack.to_owned()))));
        advance_time(&mut controller, id as u64 * 5_000, id as u64 * 5_000 + 5_000, &Vec::from_iter(2..=id));
        catch_up_replicas(&mut controller);
    }
    let image = controller.pending_image();
    assert_eq!(image.partitions_awaiting_replicas(), 0);
    let losses: Vec<_> = image.rack_losses().iter().map(|loss| (loss.offline, loss.under_min_isr)).collect();
    assert_eq!(losses, [(0, 0), (1, 0), (0, 0)], "only the topic with one replica depends on a rack");
}

#[test]
fn replacement_leaves_space_for_logs_to_reach_their_retention_size() {
    // The last limit exceeds the disks even without a replacement, so it predicts nothing.
    for (retention_mb, withheld) in [(60, 0), (90, 9), (500, 0)] {
        let mut controller = with_brokers(1, 4, false);
        let configs = vec![("retention.bytes".to_owned(), (retention_mb * 1_000_000).to_string())];
        create_topic(&mut controller, NewTopic { configs, ..new_topic("t", 12, 3) });
        advance_with_sizes(&mut controller, 0, TIMEOUT_MS + 20_000, &[2, 3], 50);
        assert_eq!(replicas_on(&controller, 4), withheld);
    }
}

#[test]
fn restart_of_the_receiving_broker_cancels_nothing() {
    let mut controller = with_brokers(1, 4, false);
    create_topic(&mut controller, new_topic("t", 12, 3));
    advance_with_sizes(&mut controller, 0, TIMEOUT_MS + 20_000, &[2, 3], 60);
    advance_with_sizes(&mut controller, TIMEOUT_MS + 20_000, TIMEOUT_MS + 40_000, &[2], 60);
    assert_eq!(replicas_on(&controller, 4), 0);
}

#[test]
fn unwritable_partition_gets_a_replica_in_any_rack_and_is_spread_again_later() {
    let mut controller = with_brokers(1, 4, true);
    create_topic(&mut controller, NewTopic { assignments: vec![assignment(0, &[1, 2, 3])], ..new_topic("t", -1, -1) });
    advance_time(&mut controller, 0, TIMEOUT_MS + 20_000, &[4]);
    catch_up_replicas(&mut controller);
    assert_eq!(targets(&controller), [[1, 4, 3]]);
    for from_ms in [TIMEOUT_MS + 20_000, TIMEOUT_MS + 25_000] {
        advance_time(&mut controller, from_ms, from_ms + 5_000, &[2, 3, 4]);
        catch_up_replicas(&mut controller);
    }
    assert_eq!(targets(&controller), [[1, 2, 3]]);
}

#[test]
fn withheld_moves_are_counted_across_scans() {
    let mut controller = cluster(2, false, 4_500);
    controller.handle(1, set_configs(ConfigResource::Broker(None), &[("broker.replacement.timeout.ms", Some("0"))]));
    advance_time(&mut controller, 0, 20_000, &[]);
    assert_eq!(controller.withheld_moves().no_broker, 4_500);
}
