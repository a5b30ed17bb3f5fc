//! Tests the controller's handling of silent brokers, and of leaders that their followers cannot connect to.

use chronik_metadata::Image;
use chronik_metadata::controller::{Controller, RaftContact};
use chronik_metadata::image::Partition;
use chronik_metadata::request::*;
use chronik_protocol::types::{BrokerId, PartitionId};

use crate::common::*;

const SESSION_MS: u64 = 9_000;
/// The links over which the followers of broker 2 would connect to it.
const TO_LEADER: &[(i32, i32)] = &[(3, 2), (4, 2)];

/// A controller on broker 1 of four, and the partition `t-0`.
struct Fixture {
    controller: Controller,
    now_ms: u64,
    /// The brokers that send no heartbeats, with the Raft leader's view of them.
    absent: Vec<RaftContact>,
    /// The broker that requests a controlled shutdown.
    stopping: Option<i32>,
}

impl Fixture {
    fn new(replicas: &[i32]) -> Self {
        let mut controller = with_brokers(1, 4, false);
        let assignments = vec![(PartitionId(0), BrokerId::from_integers(replicas))];
        create_topic(&mut controller, NewTopic { assignments, ..new_topic("t", -1, -1) });
        Fixture { controller, now_ms: 0, absent: Vec::new(), stopping: None }
    }

    /// Advances time while the first broker of each pair cannot connect to the second. Returns the brokers that were
    /// last told that they are unreachable.
    fn run(&mut self, duration_ms: u64, broken: &[(i32, i32)]) -> Vec<i32> {
        self.controller.set_raft_contacts(&self.absent);
        let mut unready = Vec::new();
        for _ in 0..duration_ms / 500 {
            self.now_ms += 500;
            unready.clear();
            for id in (1..=4).filter(|id| self.absent.iter().all(|absent| absent.node_id != *id)) {
                let targets = broken.iter().filter(|(from, _)| *from == id);
                let targets = targets.map(|(_, to)| UnreachableBroker { id: BrokerId(*to), is_resolved: true });
                let want_shut_down = self.stopping == Some(id);
                let report = |image: &Image| BrokerHeartbeat {
                    unreachable_brokers: targets.clone().collect(),
                    want_shut_down,
                    ..heartbeat(id)(image)
                };
                let response = send_heartbeat(&mut self.controller, self.now_ms, report);
                unready.extend(response.expect("the broker is registered").is_unreachable.then_some(id));
            }
        }
        unready
    }

    fn partition(&self) -> &Partition {
        &self.controller.pending_image().topic("t").expect("the topic exists").partitions()[0]
    }

    fn set_isr(&mut self, isr: &[i32]) {
        let image = self.controller.pending_image();
        let partition = self.partition();
        let request = AlterPartition {
            broker_id: partition.leader,
            broker_epoch: heartbeat(partition.leader)(image).broker_epoch,
            topic_id: image.topic("t").expect("the topic exists").id,
            partition: PartitionId(0),
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr.iter().map(|id| (BrokerId(*id), -1)).collect(),
        };
        self.controller.handle(1, Request::AlterPartition(request));
        assert_eq!(self.partition().isr(), isr);
    }

    fn report_log(&mut self, id: i32, trust: LogTrust) {
        let image = self.controller.pending_image();
        let reports = vec![LogReport {
            topic_id: image.topic("t").expect("the topic exists").id,
            partition: PartitionId(0),
            leader_epoch: self.partition().leader_epoch,
            log: LogSummary { trust, ..TRUSTED_LOG },
        }];
        let request = ReportLogs { broker_id: BrokerId(id), broker_epoch: heartbeat(id)(image).broker_epoch, reports };
        self.controller.handle(1, Request::ReportLogs(request));
    }

    fn elect_preferred(&mut self) -> BrokerId {
        self.controller.handle(1, Request::ElectLeaders(ElectLeaders { unclean: false, partitions: None }));
        self.partition().leader
    }
}

fn silent(id: i32) -> RaftContact {
    RaftContact { node_id: BrokerId(id), silent_ms: 2_000, is_closed: false }
}

#[test]
fn silent_leader_keeps_its_session_and_outdated_reports_do_not_depose_it() {
    let mut cluster = Fixture::new(&[2, 3, 4]);
    cluster.absent = vec![silent(2)];
    cluster.run(SESSION_MS - 1_000, TO_LEADER);
    cluster.absent.clear();
    cluster.run(3_000, TO_LEADER);
    assert_eq!(cluster.partition().partition_epoch, 0);
}

#[test]
fn exited_leader_is_replaced_at_once_but_not_by_a_silent_broker() {
    for (replicas, leader) in [(&[2, 3, 4][..], 4), (&[2, 3], 2)] {
        let mut cluster = Fixture::new(replicas);
        cluster.absent = vec![exited(2), silent(3)];
        cluster.run(500, &[]);
        assert_eq!(cluster.partition().leader, leader);
    }
}

#[test]
fn unreachable_leader_is_replaced_until_it_is_reachable() {
    let mut cluster = Fixture::new(&[2, 3, 4]);
    assert!(cluster.run(SESSION_MS, TO_LEADER).is_empty());
    assert_eq!(cluster.partition().leader, 2);
    assert_eq!(cluster.run(1_000, TO_LEADER), [2]);
    assert_eq!(cluster.partition().isr(), [3, 4]);
    cluster.set_isr(&[2, 3, 4]);
    assert_eq!(cluster.elect_preferred(), 3);
    assert!(cluster.run(1_000, &[]).is_empty());
    assert_eq!(cluster.elect_preferred(), 2);
}

#[test]
fn preferred_election_waits_for_a_silent_leader() {
    let mut cluster = Fixture::new(&[2, 3, 4]);
    cluster.run(SESSION_MS + 1_000, TO_LEADER);
    cluster.set_isr(&[2, 3, 4]);
    cluster.absent = vec![silent(3)];
    cluster.run(1_000, &[]);
    assert_eq!(cluster.elect_preferred(), 3);
    cluster.absent.clear();
    cluster.run(1_000, &[]);
    assert_eq!(cluster.elect_preferred(), 2);
}

#[test]
fn leader_stays_unless_another_would_have_more_followers() {
    let all_links: Vec<_> = (1..=4).flat_map(|from| (1..=4).map(move |to| (from, to))).collect();
    for (replicas, broken) in [(&[2, 3, 4][..], &[(3, 2), (3, 4)][..]), (&[2, 3], &[(3, 2)]), (&[2, 3, 4], &all_links)]
    {
        let mut cluster = Fixture::new(replicas);
        assert!(cluster.run(3 * SESSION_MS, broken).is_empty());
        assert_eq!(cluster.partition().partition_epoch, 0, "{broken:?}");
    }
}

#[test]
fn last_follower_takes_over_if_the_leader_can_follow_it() {
    let mut cluster = Fixture::new(&[2, 3, 4]);
    cluster.absent = vec![exited(4)];
    cluster.run(SESSION_MS + 1_000, &[(3, 2)]);
    assert_eq!(cluster.partition().leader, 3);
}

#[test]
fn elr_member_takes_over_only_with_a_verified_log() {
    for (trust, leader) in [(LogTrust::Trusted, 3), (LogTrust::Crashed, 2)] {
        let mut cluster = Fixture::new(&[2, 3, 4]);
        cluster.set_isr(&[2, 3]);
        cluster.set_isr(&[2]);
        cluster.run(SESSION_MS + 1_000, TO_LEADER);
        cluster.report_log(4, LogTrust::Trusted);
        cluster.report_log(3, trust);
        cluster.run(60_000, TO_LEADER);
        assert_eq!(cluster.partition().leader, leader);
    }
}

#[test]
fn stopping_leader_and_its_silent_follower_both_stay_eligible() {
    for (returning, absent) in [(2, silent(3)), (3, exited(2))] {
        let mut cluster = Fixture::new(&[2, 3]);
        cluster.absent = vec![silent(3)];
        cluster.stopping = Some(2);
        cluster.run(1_500, &[]);
        assert_eq!(cluster.partition().elr(), [2, 3]);
        cluster.absent = vec![absent];
        cluster.stopping = None;
        cluster.report_log(returning, LogTrust::Trusted);
        cluster.run(500, &[]);
        assert_eq!(cluster.partition().leader, returning);
    }
}

#[test]
fn stopping_follower_stays_in_the_isr_until_its_silent_leader_resumes_or_is_fenced() {
    for resumes in [true, false] {
        let mut cluster = Fixture::new(&[2, 3]);
        cluster.absent = vec![silent(2)];
        cluster.run(2_000, &[]);
        cluster.stopping = Some(3);
        cluster.run(2_000, &[]);
        assert_eq!(cluster.partition().isr(), [2, 3]);
        if resumes {
            cluster.absent.clear();
            cluster.run(500, &[]);
            assert_eq!(cluster.partition().isr(), [2]);
        } else {
            cluster.run(SESSION_MS, &[]);
            assert_eq!(cluster.partition().elr(), [2, 3]);
        }
    }
}

#[test]
fn unclean_election_waits_for_the_session_of_a_silent_elr_member() {
    let mut cluster = Fixture::new(&[2, 3, 4]);
    let enable = set_configs(ConfigResource::Broker(None), &[("unclean.leader.election.enable", Some("true"))]);
    cluster.controller.handle(1, enable);
    cluster.set_isr(&[2, 3]);
    cluster.absent = vec![silent(3)];
    cluster.stopping = Some(2);
    cluster.run(1_500, &[]);
    cluster.report_log(4, LogTrust::Trusted);
    cluster.run(SESSION_MS - 2_000, &[]);
    assert_eq!(cluster.partition().leader, -1);
    cluster.run(1_000, &[]);
    assert_eq!(cluster.partition().leader, 4);
}

#[test]
fn unreachable_broker_receives_no_replacement_replicas() {
    let mut cluster = Fixture::new(&[1, 3, 4]);
    let timeout = set_configs(ConfigResource::Broker(None), &[("broker.replacement.timeout.ms", Some("20000"))]);
    cluster.controller.handle(1, timeout);
    cluster.absent = vec![exited(4)];
    for broken in [&[(1, 2), (3, 2)][..], &[]] {
        for _ in 0..60 {
            cluster.run(1_000, broken);
            for id in 1..=3 {
                let report = disk_report(cluster.controller.pending_image(), BrokerId(id), 1_000);
                cluster.controller.handle(1, report);
            }
        }
        assert_eq!(cluster.partition().has_replica_on(BrokerId(2)), broken.is_empty());
    }
}
