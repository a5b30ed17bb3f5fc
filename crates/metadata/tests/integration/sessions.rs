//! Tests broker sessions: fencing, unfencing, controlled shutdown, and the resulting ISR and leader changes.

use chronik_metadata::controller::FencingCause;
use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::error::{HeartbeatError, RegisterBrokerError};
use chronik_metadata::image::Partition;
use chronik_metadata::request::*;
use chronik_metadata::{Image, Record};
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

use crate::common::*;

const SESSION_MS: u64 = 9_000;
/// The interval at which the controller checks broker sessions.
const CHECK_INTERVAL_MS: u64 = 100;
/// The delay between moving leadership off a stopping broker and fencing it.
const HANDOVER_DELAY_MS: u64 = 500;

/// Returns a controller with brokers 1 to 3 and partition `t-0` on replicas 2, 3 and 1. Broker 1 runs in the
/// controller's process.
fn cluster() -> Controller {
    let mut controller = with_brokers(1, 3, false);
    create_topic(
        &mut controller,
        NewTopic { assignments: vec![(PartitionId(0), [2, 3, 1].map(BrokerId).to_vec())], ..new_topic("t", -1, -1) },
    );
    controller
}

fn partition(image: &Image) -> &Partition {
    &image.topic("t").expect("the topic exists").partitions()[0]
}

fn is_fenced(controller: &Controller, id: i32) -> bool {
    controller.pending_image().broker(BrokerId(id)).expect("the broker is registered").fenced
}

fn set_min_isr(controller: &mut Controller, resource: ConfigResource, min: &str) {
    controller.handle(1, set_configs(resource, &[("min.insync.replicas", Some(min))]));
}

/// Advances time, running the controller's timers every 500 ms. Only `brokers` send heartbeats, every two seconds.
fn advance_time(controller: &mut Controller, from_ms: u64, to_ms: u64, brokers: &[i32]) {
    for now_ms in (from_ms..=to_ms).step_by(500) {
        if now_ms % 2_000 == 0 {
            for id in brokers {
                send_heartbeat(controller, now_ms, heartbeat(*id)).expect("the broker is registered");
            }
        }
        run_ticks(controller, now_ms);
    }
}

#[test]
fn session_expiry_fences_broker_and_elects_new_leader() {
    let mut controller = cluster();
    advance_time(&mut controller, 0, SESSION_MS - 500, &[3]);
    assert!(!is_fenced(&controller, 2));
    assert_eq!(partition(controller.pending_image()).leader, 2);
    advance_time(&mut controller, SESSION_MS, SESSION_MS, &[3]);
    assert!(is_fenced(&controller, 2) && !is_fenced(&controller, 3));
    assert_eq!(
        controller.fencing_cause(BrokerId(2), SESSION_MS),
        FencingCause::SessionExpired { silence_ms: SESSION_MS }
    );
    let current = partition(controller.pending_image());
    assert_eq!((current.leader, current.isr(), current.elr()), (BrokerId(3), &[3, 1].map(BrokerId)[..], &[][..]));
    assert_eq!((current.leader_epoch, current.partition_epoch), (LeaderEpoch(1), 1));
    // The returning broker is unfenced but stays out of the ISR until it catches up.
    send_heartbeat(&mut controller, SESSION_MS + 100, heartbeat(2)).expect("the broker is registered");
    assert!(!is_fenced(&controller, 2));
    assert_eq!(partition(controller.pending_image()).isr(), [3, 1]);
}

#[test]
fn broker_is_unfenced_when_caught_up_and_ready() {
    let mut controller = controller(1);
    controller.handle(1, Request::RegisterBroker(register(2, 7, None)));
    assert!(is_fenced(&controller, 2));
    let behind = |image: &Image| BrokerHeartbeat { metadata_offset: image.offset() - 1, ..heartbeat(2)(image) };
    let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(2)(image) };
    let response = send_heartbeat(&mut controller, 0, behind).expect("the broker is registered");
    assert_eq!((response.is_caught_up, response.is_fenced, is_fenced(&controller, 2)), (false, true, true));
    let response = send_heartbeat(&mut controller, 0, unready).expect("the broker is registered");
    assert_eq!((response.is_caught_up, is_fenced(&controller, 2)), (true, true));
    send_heartbeat(&mut controller, 0, heartbeat(2)).expect("the broker is registered");
    assert!(!is_fenced(&controller, 2));
    let stale = |image: &Image| BrokerHeartbeat { broker_epoch: 0, ..heartbeat(2)(image) };
    assert!(matches!(send_heartbeat(&mut controller, 0, stale), Err(HeartbeatError::StaleBrokerEpoch { .. })));
    assert_eq!(send_heartbeat(&mut controller, 0, heartbeat(9)), Err(HeartbeatError::UnknownBroker(BrokerId(9))));
}

fn register_as(controller: &mut Controller, broker_id: i32, incarnation: u128) -> Result<(), RegisterBrokerError> {
    match controller.handle(1, Request::RegisterBroker(register(broker_id, incarnation, None))).response {
        Response::RegisterBroker(result) => result.map(|_| ()),
        other => panic!("{other:?}"),
    }
}

/// The broker's first process may still be running, so a second process with the same broker ID cannot register until
/// the first one's session expires.
#[test]
fn second_process_is_rejected_until_the_first_is_fenced() {
    let mut controller = cluster();
    assert_eq!(register_as(&mut controller, 2, 99), Err(RegisterBrokerError::Duplicate(BrokerId(2))));
    advance_time(&mut controller, 0, SESSION_MS, &[3]);
    assert_eq!(register_as(&mut controller, 2, 99), Ok(()));
    assert!(is_fenced(&controller, 2), "the new process stays fenced until it has caught up");
}

#[test]
fn controllers_local_broker_cannot_be_replaced() {
    let mut controller = cluster();
    assert_eq!(register_as(&mut controller, 1, 99), Err(RegisterBrokerError::Duplicate(BrokerId(1))));
    assert_eq!(register_as(&mut controller, 1, 1), Ok(()), "the same process can register again");
}

#[test]
fn new_or_stalled_controller_grants_a_full_session() {
    let mut controller = cluster();
    advance_time(&mut controller, 0, 4_000, &[2, 3]);
    // The controller stalls for almost a minute. It could not read heartbeats during that time, so it must not fence
    // any broker.
    let (entries, next_ms) = run_ticks(&mut controller, 60_000);
    assert_eq!((entries.len(), next_ms), (0, Some(60_000 + CHECK_INTERVAL_MS)));
    advance_time(&mut controller, 60_500, 60_000 + SESSION_MS - 500, &[]);
    assert!(!is_fenced(&controller, 2) && !is_fenced(&controller, 3));
    let mut successor =
        Controller::new(1, LeaderEpoch(2), controller.pending_image().clone(), ControllerConfig::default());
    advance_time(&mut controller, 60_000 + SESSION_MS, 60_000 + SESSION_MS, &[]);
    assert!(is_fenced(&controller, 2) && is_fenced(&controller, 3));

    advance_time(&mut successor, 70_000, 70_000 + SESSION_MS - 500, &[]);
    assert!(!is_fenced(&successor, 2) && !is_fenced(&successor, 3));
    advance_time(&mut successor, 70_000 + SESSION_MS, 70_000 + SESSION_MS, &[]);
    assert!(is_fenced(&successor, 2) && is_fenced(&successor, 3));
}

/// After a cluster-wide power loss, one broker returns and another never does. The returning broker must not be dropped
/// from the ISR in favor of the dead one.
#[test]
fn unreachable_broker_stays_in_isr_until_peers_are_known_alive() {
    let mut before = cluster();
    create_topic(
        &mut before,
        NewTopic { assignments: vec![(PartitionId(0), vec![BrokerId(2), BrokerId(3)])], ..new_topic("both", -1, -1) },
    );
    let both = |controller: &Controller| {
        controller.pending_image().topic("both").expect("the topic exists").partitions()[0].clone()
    };
    let mut controller =
        Controller::new(1, LeaderEpoch(2), before.pending_image().clone(), ControllerConfig::default());
    controller.set_raft_contacts(&[exited(3)]);
    advance_time(&mut controller, 0, SESSION_MS - 500, &[]);
    assert_eq!(both(&controller).isr(), [2, 3]);
    advance_time(&mut controller, SESSION_MS, SESSION_MS, &[]);
    assert_eq!((both(&controller).isr(), both(&controller).elr()), (&[][..], &[2, 3].map(BrokerId)[..]));
    controller.set_raft_contacts(&[]);
    send_heartbeat(&mut controller, SESSION_MS + 100, heartbeat(3)).expect("the broker is registered");
    report_logs(&mut controller, SESSION_MS + 100, 3, TRUSTED_LOG);
    assert_eq!(both(&controller).leader, 3);
    // Broker 2, the other ISR member, is now known to be alive, so the unreachable broker 3 is removed from the ISR
    // immediately.
    let mut controller =
        Controller::new(1, LeaderEpoch(2), before.pending_image().clone(), ControllerConfig::default());
    send_heartbeat(&mut controller, 0, heartbeat(2)).expect("the broker is registered");
    controller.set_raft_contacts(&[exited(3)]);
    run_ticks(&mut controller, 100);
    assert_eq!((both(&controller).leader, both(&controller).isr()), (BrokerId(2), &[2].map(BrokerId)[..]));
}

#[test]
fn standalone_broker_needs_no_session_or_ticks() {
    let mut controller = with_brokers(1, 1, false);
    create_topic(&mut controller, new_topic("t", 3, 1));
    for now_ms in [0, 10_000, 1_000_000] {
        assert_eq!(run_ticks(&mut controller, now_ms), (vec![], None));
    }
    // A broker on the controller's own node needs no session checks. The controller schedules them only once another
    // broker is unfenced.
    controller.handle(1, Request::RegisterBroker(register(2, 7, None)));
    assert_eq!(run_ticks(&mut controller, 1_000_000).1, None);
    send_heartbeat(&mut controller, 1_000_000, heartbeat(2)).expect("the broker is registered");
    assert_eq!(run_ticks(&mut controller, 1_000_000).1, Some(1_000_000 + CHECK_INTERVAL_MS));
    advance_time(&mut controller, 1_000_000, 1_000_000 + 2 * SESSION_MS, &[]);
    assert_eq!(run_ticks(&mut controller, 1_000_000 + 2 * SESSION_MS).1, None);
    assert!(!is_fenced(&controller, 1));
}

#[test]
fn controlled_shutdown_waits_for_new_leaders() {
    let mut controller = cluster();
    let leave = |image: &Image| BrokerHeartbeat { want_shut_down: true, ..heartbeat(2)(image) };
    for now_ms in [0, HANDOVER_DELAY_MS] {
        let response = send_heartbeat(&mut controller, now_ms, leave).expect("the broker is registered");
        assert!(!response.should_shut_down);
        assert_eq!(
            (partition(controller.pending_image()).leader, controller.pending_image().load(BrokerId(2)).leaders),
            (BrokerId(3), 0)
        );
    }
    let response = send_heartbeat(&mut controller, HANDOVER_DELAY_MS + 100, leave).expect("the broker is registered");
    assert_eq!(controller.fencing_cause(BrokerId(2), HANDOVER_DELAY_MS + 100), FencingCause::Shutdown);
    assert!(response.is_fenced && !response.should_shut_down, "broker 3 has not yet applied the leader change");
    send_heartbeat(&mut controller, HANDOVER_DELAY_MS + 200, heartbeat(3)).expect("the broker is registered");
    assert!(
        send_heartbeat(&mut controller, HANDOVER_DELAY_MS + 300, leave)
            .expect("the broker is registered")
            .should_shut_down
    );
    assert!(is_fenced(&controller, 2), "a broker that is shutting down stays fenced");
}

/// Leadership moves before a stopping broker is fenced. If one Metadata response both names a new leader and omits the
/// old leader's broker, librdkafka 2.16 takes up to a second to find the new leader.
#[test]
fn leadership_moves_before_a_stopping_broker_is_fenced() {
    let mut controller = cluster();
    let leave = |id| move |image: &Image| BrokerHeartbeat { want_shut_down: true, ..heartbeat(id)(image) };
    send_heartbeat(&mut controller, 0, leave(2)).expect("the broker is registered");
    for now_ms in (0..HANDOVER_DELAY_MS).step_by(50) {
        run_ticks(&mut controller, now_ms);
        let state = partition(controller.pending_image());
        assert_eq!(
            (state.leader, state.leader_epoch, state.isr(), is_fenced(&controller, 2)),
            (BrokerId(3), LeaderEpoch(1), &[2, 3, 1].map(BrokerId)[..], false)
        );
    }
    create_topic(
        &mut controller,
        NewTopic { assignments: vec![(PartitionId(0), vec![BrokerId(2), BrokerId(3)])], ..new_topic("new", -1, -1) },
    );
    assert_eq!(
        controller.pending_image().load(BrokerId(2)).leaders,
        0,
        "a stopping broker must not lead new partitions"
    );
    run_ticks(&mut controller, HANDOVER_DELAY_MS);
    assert_eq!(
        (partition(controller.pending_image()).isr(), is_fenced(&controller, 2)),
        (&[3, 1].map(BrokerId)[..], true)
    );
    // If all brokers are stopping, there is no new leader for clients to find, so fencing is immediate.
    send_heartbeat(&mut controller, HANDOVER_DELAY_MS, leave(3)).expect("the broker is registered");
    assert!(!is_fenced(&controller, 3));
    send_heartbeat(&mut controller, HANDOVER_DELAY_MS, leave(1)).expect("the broker is registered");
    assert!(is_fenced(&controller, 3) && is_fenced(&controller, 1));
}

/// With `min.insync.replicas=2`, nothing is acknowledged after the ISR shrinks from two members to one. The replica
/// that just left therefore has all acknowledged records and stays eligible for election (KIP-966).
#[test]
fn only_isr_and_elr_members_are_elected() {
    let mut controller = cluster();
    set_min_isr(&mut controller, ConfigResource::Topic("t".to_owned()), "2");
    let unready = |id| move |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(id)(image) };
    let state = |controller: &Controller| {
        let current = partition(controller.pending_image());
        (current.leader, current.isr().to_vec(), current.elr().to_vec())
    };
    send_heartbeat(&mut controller, 0, unready(2)).expect("the broker is registered");
    assert_eq!(state(&controller), (BrokerId(3), vec![BrokerId(3), BrokerId(1)], vec![]));
    send_heartbeat(&mut controller, 0, unready(3)).expect("the broker is registered");
    assert_eq!(state(&controller), (BrokerId(1), vec![BrokerId(1)], vec![BrokerId(3)]));
    send_heartbeat(&mut controller, 0, unready(1)).expect("the broker is registered");
    assert_eq!(state(&controller), (BrokerId::NONE, vec![], vec![BrokerId(3), BrokerId(1)]));
    send_heartbeat(&mut controller, 0, heartbeat(2)).expect("the broker is registered");
    report_logs(&mut controller, 0, 2, TRUSTED_LOG);
    assert_eq!(
        state(&controller),
        (BrokerId::NONE, vec![], vec![BrokerId(3), BrokerId(1)]),
        "broker 2 may lack records that brokers 3 and 1 acknowledged"
    );
    send_heartbeat(&mut controller, 0, heartbeat(3)).expect("the broker is registered");
    report_logs(&mut controller, 0, 3, TRUSTED_LOG);
    assert_eq!(state(&controller), (BrokerId(3), vec![BrokerId(3)], vec![BrokerId(1)]));

    // With `min.insync.replicas=1`, broker 3 can acknowledge records that broker 1 lacks, so the ELR is cleared.
    set_min_isr(&mut controller, ConfigResource::Topic("t".to_owned()), "1");
    assert_eq!(state(&controller), (BrokerId(3), vec![BrokerId(3)], vec![]));
    set_min_isr(&mut controller, ConfigResource::Topic("t".to_owned()), "2");
    send_heartbeat(&mut controller, 0, unready(3)).expect("the broker is registered");
    send_heartbeat(&mut controller, 0, heartbeat(1)).expect("the broker is registered");
    report_logs(&mut controller, 0, 1, TRUSTED_LOG);
    assert_eq!(state(&controller), (BrokerId::NONE, vec![], vec![BrokerId(3)]));
}

#[test]
fn cluster_default_min_isr_applies_without_topic_override() {
    let mut controller = cluster();
    set_min_isr(&mut controller, ConfigResource::Broker(None), "3");
    let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(2)(image) };
    send_heartbeat(&mut controller, 0, unready).expect("the broker is registered");
    assert_eq!(partition(controller.pending_image()).elr(), [2]);
    set_min_isr(&mut controller, ConfigResource::Broker(None), "2");
    assert_eq!(partition(controller.pending_image()).elr(), [] as [i32; 0]);
}

fn epoch(controller: &Controller, id: i32) -> i64 {
    controller.pending_image().broker(BrokerId(id)).expect("the broker is registered").epoch
}

fn alter(controller: &mut Controller, request: &AlterPartition) -> Result<(), i16> {
    match controller.handle(1, Request::AlterPartition(request.clone())).response {
        Response::AlterPartition(result) => result.map_err(|e| e.code().code()),
        other => panic!("{other:?}"),
    }
}

/// A stopping broker keeps fetching until it is fenced, so its leader still sees it as caught up.
#[test]
fn broker_about_to_be_fenced_cannot_rejoin_isr() {
    let mut controller = cluster();
    let committed = controller.pending_image().clone();
    let leave = BrokerHeartbeat { want_shut_down: true, ..heartbeat(3)(&committed) };
    controller.heartbeat(0, &committed, leave).expect("the broker is registered");
    controller.tick(HANDOVER_DELAY_MS);
    assert!(partition(controller.pending_image()).isr() == [2, 1] && !is_fenced(&controller, 3));
    let request = AlterPartition {
        broker_id: BrokerId(2),
        broker_epoch: epoch(&controller, 2),
        topic_id: controller.pending_image().topic("t").expect("the topic exists").id,
        partition: PartitionId(0),
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 1,
        isr: vec![(BrokerId(2), -1), (BrokerId(3), epoch(&controller, 3)), (BrokerId(1), epoch(&controller, 1))],
    };
    assert_eq!(alter(&mut controller, &request), Err(107));
    // The broker withdraws its shutdown request.
    send_heartbeat(&mut controller, HANDOVER_DELAY_MS, heartbeat(3)).expect("the broker is registered");
    assert_eq!(alter(&mut controller, &request), Ok(()));
}

#[test]
fn isr_change_requires_current_epochs_and_valid_members() {
    let mut controller = cluster();
    let topic_id = controller.pending_image().topic("t").expect("the topic exists").id;
    let valid = AlterPartition {
        broker_id: BrokerId(2),
        broker_epoch: epoch(&controller, 2),
        topic_id,
        partition: PartitionId(0),
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        isr: vec![(BrokerId(2), -1), (BrokerId(3), epoch(&controller, 3))],
    };
    let rejected = [
        (AlterPartition { broker_epoch: 0, ..valid.clone() }, 77),
        (AlterPartition { topic_id: uuid::Uuid::nil(), ..valid.clone() }, 100),
        (AlterPartition { partition: PartitionId(1), ..valid.clone() }, 3),
        (AlterPartition { leader_epoch: LeaderEpoch(1), ..valid.clone() }, 74),
        (AlterPartition { partition_epoch: 1, ..valid.clone() }, 95),
        (AlterPartition { broker_id: BrokerId(3), broker_epoch: epoch(&controller, 3), ..valid.clone() }, 42),
        (AlterPartition { isr: vec![(BrokerId(3), -1)], ..valid.clone() }, 42),
        (AlterPartition { isr: vec![(BrokerId(2), -1), (BrokerId(2), -1)], ..valid.clone() }, 42),
        (AlterPartition { isr: vec![(BrokerId(2), -1), (BrokerId(9), -1)], ..valid.clone() }, 42),
        (AlterPartition { isr: vec![(BrokerId(2), -1), (BrokerId(3), 0)], ..valid.clone() }, 107),
    ];
    for (request, code) in rejected {
        assert_eq!(alter(&mut controller, &request), Err(code), "{request:?}");
    }
    assert_eq!(partition(controller.pending_image()).isr(), [2, 3, 1]);
    assert_eq!(alter(&mut controller, &valid), Ok(()));
    let current = partition(controller.pending_image());
    assert_eq!(
        (current.isr(), current.leader, current.leader_epoch, current.partition_epoch),
        (&[2, 3].map(BrokerId)[..], BrokerId(2), LeaderEpoch(0), 1)
    );
    assert_eq!(alter(&mut controller, &valid), Err(95), "a repeated request has a stale partition epoch");
}

/// Fencing a broker with many replicas takes several metadata log entries. Each has a bounded size and leaves the
/// metadata consistent, so a new controller can finish the fencing after a failover.
#[test]
fn fencing_100_000_replicas_is_batched_and_survives_failover() {
    let mut controller = with_brokers(1, 3, false);
    for number in 0..10 {
        create_topic(&mut controller, new_topic(&format!("t{number}"), 10_000, 3));
    }
    let in_sync = |image: &Image| {
        let partitions = || image.topics().flat_map(|topic| topic.partitions());
        assert!(partitions().all(|partition| partition.isr().contains(&partition.leader)));
        partitions().filter(|partition| partition.isr().contains(&BrokerId(2))).count()
    };
    assert_eq!(in_sync(controller.pending_image()), 100_000);
    let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(2)(image) };
    let (mut remaining, mut entries) = (100_000, 0);
    while !is_fenced(&controller, 2) {
        if entries % 3 == 0 {
            controller = Controller::new(
                1,
                LeaderEpoch(2 + entries),
                controller.pending_image().clone(),
                ControllerConfig::default(),
            );
            let committed = controller.pending_image().clone();
            controller.heartbeat(0, &committed, unready(&committed)).expect("the broker is registered");
        }
        let records = controller.tick(0).records;
        assert!(records.iter().map(Record::encoded_len).sum::<usize>() < 600_000);
        let now_remaining = in_sync(controller.pending_image());
        assert!(
            now_remaining < remaining || (remaining == 0 && is_fenced(&controller, 2)),
            "no progress: broker 2 is still in {remaining} ISRs after {entries} entries"
        );
        (remaining, entries) = (now_remaining, entries + 1);
    }
    assert!((8..40).contains(&entries), "{entries} entries");
    assert_eq!(controller.pending_image().load(BrokerId(2)).leaders, 0);
}

/// Sends heartbeats with the given disk states for brokers 1 to 3. Returns the brokers whose responses have
/// `is_fenced_for_disk` set.
fn report_disks(controller: &mut Controller, states: [DiskState; 3]) -> Vec<i32> {
    let mut report = |(id, disk)| {
        let response = send_heartbeat(controller, 0, |image| BrokerHeartbeat { disk, ..heartbeat(id)(image) });
        response.expect("the broker is registered").is_fenced_for_disk.then_some(id)
    };
    (1..).zip(states).filter_map(&mut report).for_each(drop);
    (1..).zip(states).filter_map(report).collect()
}

#[test]
fn full_disk_keeps_its_only_replicas_while_it_applies_metadata() {
    let mut controller = cluster();
    create_topic(&mut controller, NewTopic { assignments: vec![assignment(0, &[2])], ..new_topic("single", -1, -1) });
    let metadata_offset = controller.pending_image().offset();
    assert!(report_disks(&mut controller, [DiskState::Writable, DiskState::Full, DiskState::Writable]).is_empty());
    catch_up_replicas(&mut controller);
    let image = controller.pending_image();
    assert_eq!(partition(image).isr(), [3, 1]);
    assert_eq!(image.topic("single").expect("the topic exists").partitions()[0].leader, 2);
    create_topic(&mut controller, new_topic("new", 6, 2));
    assert_eq!(controller.pending_image().load(BrokerId(2)).replicas, 2, "the full disk gets no new replicas");

    let stuck = |image: &Image| BrokerHeartbeat { disk: DiskState::Full, metadata_offset, ..heartbeat(2)(image) };
    for (now_ms, expected) in [(2_000, false), (4_000, true)] {
        send_heartbeat(&mut controller, now_ms, stuck).expect("the broker is registered");
        assert_eq!(is_fenced(&controller, 2), expected);
    }
}

#[test]
fn low_disk_moves_leadership_and_full_disk_fences() {
    use DiskState::{Full, Low, Writable};
    let mut controller = cluster();
    for (disk, fenced_for_disk, isr) in
        [(Low, &[][..], &[2, 3, 1][..]), (Full, &[2], &[3, 1]), (Writable, &[], &[3, 1])]
    {
        assert_eq!(report_disks(&mut controller, [Writable, disk, Writable]), fenced_for_disk);
        let current = partition(controller.pending_image());
        assert_eq!(
            (current.leader, current.isr(), is_fenced(&controller, 2)),
            (BrokerId(3), &BrokerId::from_integers(isr)[..], disk == Full),
            "{disk:?}"
        );
    }
}

/// Sends heartbeats with the given sustained and peak fsync latencies for brokers 1 to 3, and returns the fenced
/// brokers.
fn report_latencies(controller: &mut Controller, now_ms: u64, latencies: [(u64, u64); 3]) -> Vec<i32> {
    for (id, (sustained_ms, peak_ms)) in (1..).zip(latencies) {
        let sync_latency = SyncLatency { sustained_ms, peak_ms };
        send_heartbeat(controller, now_ms, |image| BrokerHeartbeat { sync_latency, ..heartbeat(id)(image) })
            .expect("the broker is registered");
    }
    (1..=3).filter(|id| is_fenced(controller, *id)).collect()
}

#[test]
fn slow_disk_is_fenced_only_if_a_majority_is_much_faster() {
    const FAST: (u64, u64) = (0, 200);
    const SLOW: (u64, u64) = (800, 900);
    for (latencies, fenced) in [
        ([FAST, SLOW, FAST], &[2][..]),
        ([SLOW, FAST, FAST], &[1]),
        ([FAST, SLOW, (0, 201)], &[]),
        ([FAST, SLOW, SLOW], &[]),
        ([FAST, (0, 3_000), FAST], &[]),
    ] {
        let mut controller = cluster();
        report_latencies(&mut controller, 0, latencies.map(|(_, peak_ms)| (0, peak_ms)));
        assert_eq!(report_latencies(&mut controller, 0, latencies), fenced, "{latencies:?}");
    }
}

#[test]
fn slow_disk_stays_fenced_for_ten_seconds_after_it_recovers() {
    let mut controller = cluster();
    assert_eq!(report_latencies(&mut controller, 0, [(0, 1), (500, 500), (0, 1)]), [2]);
    // Broker 1 sends its heartbeat first, so the last comparison in which broker 2 stands out is at 2,000 ms.
    for now_ms in (2_000..12_000).step_by(2_000) {
        assert_eq!(report_latencies(&mut controller, now_ms, [(0, 1); 3]), [2], "after {now_ms} ms");
    }
    assert!(report_latencies(&mut controller, 12_000, [(0, 1); 3]).is_empty());
}

#[test]
fn new_controller_does_not_unfence_a_slow_disk() {
    let (mut old, sync_latency) = (cluster(), SyncLatency { sustained_ms: 500, peak_ms: 500 });
    assert_eq!(report_latencies(&mut old, 0, [(0, 1), (500, 500), (0, 1)]), [2]);
    let mut controller = Controller::new(2, LeaderEpoch(2), old.pending_image().clone(), ControllerConfig::default());
    send_heartbeat(&mut controller, 0, |image| BrokerHeartbeat { sync_latency, ..heartbeat(2)(image) })
        .expect("the broker is registered");
    assert!(is_fenced(&controller, 2));
    for id in [3, 1] {
        send_heartbeat(&mut controller, 0, heartbeat(id)).expect("the broker is registered");
        assert!(is_fenced(&controller, 2), "after the heartbeat of broker {id}");
    }
}

#[test]
fn brokers_keep_serving_if_all_disks_are_full() {
    let mut controller = cluster();
    assert!(report_disks(&mut controller, [DiskState::Full; 3]).is_empty());
    assert!((1..=3).all(|id| !is_fenced(&controller, id)));
    assert_eq!(partition(controller.pending_image()).leader, 2);
}
