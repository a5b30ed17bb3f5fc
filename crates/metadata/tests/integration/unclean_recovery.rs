//! Tests elections that compare the logs of replicas, and the removal of restarted and incomplete replicas from the
//! ISR.

use chronik_metadata::Record;
use chronik_metadata::controller::{Controller, ControllerConfig, ElectionKind};
use chronik_metadata::request::*;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use crate::common::*;

const SESSION_MS: u64 = 9_000;
const RECOVERY_TIMEOUT_MS: u64 = 30_000;
/// The incarnation ID of every broker process after a restart.
const RESTARTED: u128 = 7;

/// Returns a controller with brokers `1..=brokers`, which all have a replica of `t-0`. Broker 1 is the leader and runs
/// in the controller's process.
fn cluster(brokers: i32) -> Controller {
    let mut controller = with_brokers(1, brokers, false);
    controller.handle(1, set_configs(ConfigResource::Broker(None), &[("min.insync.replicas", Some("2"))]));
    let assignments = vec![(PartitionId(0), (1..=brokers).map(BrokerId).collect())];
    create_topic(&mut controller, NewTopic { assignments, ..new_topic("t", -1, -1) });
    controller
}

/// Returns the leader, ISR and ELR of `t-0`.
fn state(controller: &Controller) -> (i32, Vec<i32>, Vec<i32>) {
    let partition = &controller.pending_image().topic("t").expect("the topic exists").partitions()[0];
    (partition.leader.0, BrokerId::to_integers(partition.isr()), BrokerId::to_integers(partition.elr()))
}

/// Returns the controller of a new process on node 1, whose broker has not registered yet.
fn restart_controller(before: &Controller) -> Controller {
    let mut controller =
        Controller::new(1, LeaderEpoch(2), before.pending_image().clone(), ControllerConfig::default());
    let incarnation_id = uuid::Uuid::from_u128(RESTARTED);
    let activate =
        Activate { node_id: BrokerId(1), cluster_id: "cluster".to_owned(), incarnation_id, ..Activate::default() };
    controller.handle(1, Request::Activate(activate));
    controller
}

fn try_register(controller: &mut Controller, id: i32, incarnation: u128) -> bool {
    let response = controller.handle(1, Request::RegisterBroker(register(id, incarnation, None))).response;
    matches!(response, Response::RegisterBroker(Ok(_)))
}

/// Runs the controller's timers every 500 ms while `brokers` send heartbeats.
fn advance_time(controller: &mut Controller, from_ms: u64, to_ms: u64, brokers: &[i32]) {
    for now_ms in (from_ms..=to_ms).step_by(500) {
        for id in brokers {
            send_heartbeat(controller, now_ms, heartbeat(*id)).expect("the broker is registered");
        }
        run_ticks(controller, now_ms);
    }
}

/// Returns a cluster of three brokers at `SESSION_MS` after all have crashed and only `returned` have started again.
fn after_power_loss(returned: &[i32]) -> Controller {
    let mut controller = restart_controller(&cluster(3));
    advance_time(&mut controller, 0, SESSION_MS, &[]);
    assert_eq!(state(&controller), (-1, vec![], vec![1, 2, 3]), "all members leave the ISR together");
    assert!(returned.iter().all(|id| try_register(&mut controller, *id, RESTARTED)));
    advance_time(&mut controller, SESSION_MS, SESSION_MS, returned);
    controller
}

fn crashed(end_offset: i64) -> LogSummary {
    LogSummary { trust: LogTrust::Crashed, last_epoch: LeaderEpoch(0), end_offset: Offset(end_offset) }
}

/// Returns a broker's report for `t-0` in its current leader epoch, whether or not the partition has a leader.
fn request(controller: &Controller, broker_id: i32, log: LogSummary) -> ReportLogs {
    let image = controller.pending_image();
    let topic = image.topic("t").expect("the topic exists");
    let report = LogReport {
        topic_id: topic.id,
        partition: PartitionId(0),
        leader_epoch: topic.partitions()[0].leader_epoch,
        log,
    };
    let broker_epoch = image.broker(BrokerId(broker_id)).expect("the broker is registered").epoch;
    ReportLogs { broker_id: BrokerId(broker_id), broker_epoch, reports: vec![report] }
}

#[test]
fn restarted_local_broker_leaves_the_isr_before_it_registers() {
    let mut controller = restart_controller(&cluster(3));
    assert!(!try_register(&mut controller, 1, RESTARTED));
    advance_time(&mut controller, 0, SESSION_MS, &[2, 3]);
    assert!(try_register(&mut controller, 1, RESTARTED));
    assert_eq!(state(&controller), (2, vec![2, 3], vec![]));
    assert!(controller.pending_image().broker(BrokerId(1)).is_some_and(|broker| !broker.fenced));
    assert!(!try_register(&mut controller, 1, 1), "the previous process cannot return");
}

#[test]
fn restarted_standalone_broker_stays_the_leader() {
    let mut controller = restart_controller(&cluster(1));
    advance_time(&mut controller, 0, SESSION_MS, &[]);
    assert!(try_register(&mut controller, 1, RESTARTED));
    assert_eq!(state(&controller), (1, vec![1], vec![]));
}

#[test]
fn truncated_replica_loses_the_election_after_a_power_loss() {
    let mut controller = after_power_loss(&[1, 2, 3]);
    for (id, end_offset) in [(1, 100), (3, 1_000)] {
        report_logs(&mut controller, SESSION_MS, id, crashed(end_offset));
        assert_eq!(state(&controller).0, -1, "broker 2 is running and has not reported");
    }
    controller.handle(1, Request::ReportLogs(request(&controller, 2, crashed(1_000))));
    assert!(controller.has_pending_work());
    let elections = controller.tick(SESSION_MS).elections;
    assert_eq!((elections[0].kind, elections[0].logs.len()), (ElectionKind::Verified, 3));
    assert_eq!(state(&controller), (2, vec![2], vec![1, 3]));
}

#[test]
fn only_survivor_leads_after_a_timeout_that_excludes_controller_stalls() {
    let mut controller = after_power_loss(&[1]);
    report_logs(&mut controller, SESSION_MS, 1, crashed(100));
    let resumed_ms = SESSION_MS + 2 * RECOVERY_TIMEOUT_MS;
    let due_ms = resumed_ms + RECOVERY_TIMEOUT_MS - 1_000;
    advance_time(&mut controller, resumed_ms, due_ms - 500, &[]);
    assert_eq!((state(&controller).0, run_ticks(&mut controller, due_ms - 500).1), (-1, Some(due_ms)));
    assert_eq!(controller.tick(due_ms).elections[0].kind, ElectionKind::Unverified);
    assert_eq!(state(&controller), (1, vec![1], vec![2, 3]));
}

#[test]
fn reports_from_an_earlier_process_or_leader_epoch_do_not_count() {
    let mut controller = after_power_loss(&[1]);
    report_logs(&mut controller, SESSION_MS, 2, crashed(100));
    let stale_broker = request(&controller, 2, crashed(100));
    assert!(try_register(&mut controller, 2, RESTARTED));
    let mut stale_leader = request(&controller, 2, crashed(100));
    stale_leader.reports[0].leader_epoch.0 -= 1;
    for stale in [stale_broker, stale_leader] {
        controller.handle(1, Request::ReportLogs(stale));
    }
    report_logs(&mut controller, SESSION_MS, 1, crashed(100));
    assert_eq!(state(&controller).0, -1);
    report_logs(&mut controller, SESSION_MS, 2, crashed(100));
    assert_eq!(state(&controller).0, 1);
}

#[test]
fn log_with_an_epoch_that_no_leader_had_loses() {
    let mut controller = after_power_loss(&[1, 2, 3]);
    for (id, log) in
        [(1, LogSummary { last_epoch: LeaderEpoch(1), ..crashed(10) }), (2, crashed(100)), (3, crashed(100))]
    {
        report_logs(&mut controller, SESSION_MS, id, log);
    }
    assert_eq!(state(&controller).0, 2);
}

#[test]
fn incomplete_replicas_leave_the_isr_and_the_last_one_needs_an_election() {
    let mut controller = cluster(3);
    let incomplete = |end_offset| LogSummary { trust: LogTrust::Incomplete, ..crashed(end_offset) };
    for (id, expected) in [(1, (2, vec![2, 3], vec![])), (3, (2, vec![2], vec![])), (2, (-1, vec![], vec![2]))] {
        controller.handle(1, Request::ReportLogs(request(&controller, id, incomplete(0))));
        assert_eq!(state(&controller), expected);
    }
    for (id, end_offset) in [(1, 5), (2, 7), (3, 9)] {
        report_logs(&mut controller, 0, id, incomplete(end_offset));
    }
    assert_eq!(state(&controller), (3, vec![3], vec![]));
}

#[test]
fn incomplete_replica_outside_the_isr_gets_one_new_leader_epoch_per_report() {
    let (mut controller, log) = (cluster(3), LogSummary { trust: LogTrust::Incomplete, ..crashed(0) });
    controller.handle(1, Request::ReportLogs(request(&controller, 3, log)));
    let report = request(&controller, 3, log);
    for _ in 0..2 {
        controller.handle(1, Request::ReportLogs(report.clone()));
        let partition = &controller.pending_image().topic("t").expect("the topic exists").partitions()[0];
        assert_eq!(
            (partition.leader, partition.leader_epoch, partition.isr()),
            (BrokerId(1), LeaderEpoch(1), &[1, 2].map(BrokerId)[..])
        );
    }
}

#[test]
fn elections_for_many_partitions_are_split_into_bounded_entries() {
    let mut controller = with_brokers(1, 2, false);
    for number in 0..3 {
        create_topic(&mut controller, new_topic(&format!("t{number}"), 10_000, 2));
    }
    let mut controller = restart_controller(&controller);
    advance_time(&mut controller, 0, SESSION_MS, &[]);
    assert!(try_register(&mut controller, 1, RESTARTED));
    controller.handle(1, log_reports(controller.pending_image(), 1, |_| TRUSTED_LOG));
    let (entries, _) = run_ticks(&mut controller, SESSION_MS);
    let size = |records: &Vec<Record>| records.iter().map(Record::encoded_len).sum::<usize>();
    assert!(entries.len() > 1 && entries.iter().all(|records| size(records) < 600_000));
    assert_eq!(controller.pending_image().load(BrokerId(1)).leaders, 30_000);
}

/// The leader could otherwise lose its disk before another replica has joined the ISR, and leave no eligible replica.
#[test]
fn partition_that_is_created_below_the_minimum_isr_has_its_other_replicas_in_the_elr() {
    let mut controller = cluster(3);
    advance_time(&mut controller, 0, SESSION_MS, &[1]);
    for (name, min_isr, elr) in [("strict", "2", &[2, 3].map(BrokerId)[..]), ("lenient", "1", &[])] {
        let configs = vec![("min.insync.replicas".to_owned(), min_isr.to_owned())];
        create_topic(
            &mut controller,
            NewTopic {
                assignments: vec![(PartitionId(0), [1, 2, 3].map(BrokerId).to_vec())],
                configs,
                ..new_topic(name, -1, -1)
            },
        );
        let partition = &controller.pending_image().topic(name).expect("the topic exists").partitions()[0];
        assert_eq!((partition.isr(), partition.elr()), (&[BrokerId(1)][..], elr), "{name}");
    }
}

/// Returns a cluster of three brokers in which `t-0` is in leader epoch 2, so that logs can end in different epochs.
fn cluster_in_epoch_2() -> Controller {
    let mut controller = cluster(3);
    let partitions = vec![(controller.pending_image().topic("t").expect("the topic exists").id, PartitionId(0))];
    let request = RaiseLeaderEpochs {
        broker_id: BrokerId(1),
        broker_epoch: controller.pending_image().broker(BrokerId(1)).expect("the broker is registered").epoch,
        partitions,
        above_epoch: LeaderEpoch(1),
        lossy_partitions: Vec::new(),
    };
    assert_eq!(controller.handle(1, Request::RaiseLeaderEpochs(request)).response, Response::RaiseLeaderEpochs(Ok(1)));
    controller
}

/// Restarts all three brokers after a crash, which must leave `elr` eligible. Returns the leader that is elected if
/// their logs have the given last epochs and end offsets.
fn leader_after_crash(before: &Controller, elr: &[BrokerId], logs: [(LeaderEpoch, Offset); 3]) -> BrokerId {
    let mut controller = restart_controller(before);
    advance_time(&mut controller, 0, SESSION_MS, &[]);
    assert_eq!(state(&controller), (-1, vec![], BrokerId::to_integers(elr)));
    assert!([1, 2, 3].iter().all(|id| try_register(&mut controller, *id, RESTARTED)));
    advance_time(&mut controller, SESSION_MS, SESSION_MS, &[1, 2, 3]);
    for (id, (last_epoch, end_offset)) in (1..).zip(logs) {
        report_logs(&mut controller, SESSION_MS, id, LogSummary { last_epoch, ..crashed(end_offset.0) });
    }
    BrokerId(state(&controller).0)
}

/// This is a known case of data loss. Leader epoch 2 starts at offset 50, and broker 1 has truncated its log at a
/// corrupt batch. The other logs do not show whether they have its records of an earlier epoch.
#[test]
fn last_isr_member_that_truncated_into_an_earlier_epoch_beats_complete_replicas() {
    let mut controller = cluster_in_epoch_2();
    controller.handle(1, set_configs(ConfigResource::Broker(None), &[("min.insync.replicas", Some("1"))]));
    advance_time(&mut controller, 0, SESSION_MS, &[1]);
    assert_eq!(
        leader_after_crash(
            &controller,
            &[BrokerId(1)],
            [(LeaderEpoch(2), Offset(60)), (LeaderEpoch(2), Offset(100)), (LeaderEpoch(2), Offset(100))]
        ),
        2
    );
    assert_eq!(
        leader_after_crash(
            &controller,
            &[BrokerId(1)],
            [(LeaderEpoch(0), Offset(10)), (LeaderEpoch(2), Offset(100)), (LeaderEpoch(2), Offset(100))]
        ),
        1
    );
}

/// This is a known case of data loss. Broker 2 was restored from a copy that ends in uncommitted records of leader
/// epoch 1. The leader of epoch 2 has since committed 100 records of epoch 0, and has appended none.
#[test]
fn restored_copy_with_an_uncommitted_later_epoch_beats_complete_replicas() {
    assert_eq!(
        leader_after_crash(
            &cluster_in_epoch_2(),
            &[1, 2, 3].map(BrokerId),
            [(LeaderEpoch(0), Offset(100)), (LeaderEpoch(1), Offset(50)), (LeaderEpoch(0), Offset(100))]
        ),
        2
    );
}

#[test]
fn elections_that_may_lose_records_abort_open_transactions_in_the_same_entry() {
    for (trust, is_requested, is_aborted) in [
        (LogTrust::Crashed, false, false),
        (LogTrust::CrashedAsync, false, true),
        (LogTrust::Incomplete, false, true),
        (LogTrust::Crashed, true, true),
    ] {
        let mut controller = after_power_loss(&[1, 2, 3]);
        open_transaction(&mut controller);
        for id in 1..=3 {
            controller.handle(1, log_reports(controller.pending_image(), id, |_| LogSummary { trust, ..crashed(5) }));
        }
        let records = match is_requested {
            true => {
                controller.handle(1, Request::ElectLeaders(ElectLeaders { unclean: true, partitions: None })).records
            }
            false => controller.tick(SESSION_MS).records,
        };
        assert!(matches!(records[..], [Record::PartitionChange(_), ..]) && state(&controller).0 > 0, "{trust:?}");
        assert_eq!(has_open_transaction(&controller), !is_aborted, "{trust:?}");
    }
}

#[test]
fn only_replica_aborts_open_transactions_only_if_it_may_have_lost_records() {
    let mut controller = cluster(1);
    let partitions = vec![(open_transaction(&mut controller), PartitionId(0))];
    for lossy_partitions in [Vec::new(), partitions.clone()] {
        let (broker_id, above_epoch, stays_open) = (BrokerId(1), LeaderEpoch::UNKNOWN, lossy_partitions.is_empty());
        let partitions = partitions.clone();
        let request = RaiseLeaderEpochs {
            broker_id,
            broker_epoch: controller.pending_image().broker(BrokerId(1)).expect("the broker is registered").epoch,
            partitions,
            above_epoch,
            lossy_partitions,
        };
        controller.handle(1, Request::RaiseLeaderEpochs(request));
        assert_eq!(has_open_transaction(&controller), stays_open);
    }
    let topic_id = open_transaction(&mut controller);
    let log = LogSummary { trust: LogTrust::Incomplete, ..crashed(5) };
    let reports = vec![LogReport { topic_id, partition: PartitionId(0), leader_epoch: LeaderEpoch(2), log }];
    let broker_epoch = controller.pending_image().broker(BrokerId(1)).expect("the broker is registered").epoch;
    controller.handle(1, Request::ReportLogs(ReportLogs { broker_id: BrokerId(1), broker_epoch, reports }));
    assert!(!has_open_transaction(&controller));
}
