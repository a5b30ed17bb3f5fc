//! Tests the leader elections that the controller runs from its timer.

use chronik_metadata::Record;
use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::record::{BrokerList, PartitionChange};
use chronik_metadata::request::*;
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

use crate::common::*;

/// Returns a new controller for three live brokers, on which `t-0` has replicas 2 and 3, this leader and this ISR.
fn controller_with(config: ControllerConfig, leader: i32, isr: &[i32]) -> Controller {
    let mut controller = with_brokers(1, 3, false);
    let topic =
        NewTopic { assignments: vec![(PartitionId(0), vec![BrokerId(2), BrokerId(3)])], ..new_topic("t", -1, -1) };
    let topic_id = create_topic(&mut controller, topic).topic_id.into();
    let (leader, isr) = (Some(leader), Some(BrokerList { ids: isr.to_vec() }));
    let mut image = controller.pending_image().clone();
    let change = PartitionChange { topic_id, leader, isr, ..PartitionChange::default() };
    image.apply(image.offset() + 1, LeaderEpoch(1), &[Record::PartitionChange(change)]);
    Controller::new(1, LeaderEpoch(2), image, config)
}

/// Runs the timer with live brokers at each second in the range, and returns the leader of `t-0`.
fn leader_after(controller: &mut Controller, seconds: std::ops::RangeInclusive<u64>) -> BrokerId {
    for second in seconds {
        for id in 1..=3 {
            send_heartbeat(controller, second * 1_000, heartbeat(id)).expect("the broker is registered");
            report_logs(controller, second * 1_000, id, TRUSTED_LOG);
        }
    }
    controller.pending_image().topic("t").expect("the topic exists").partitions()[0].leader
}

#[test]
fn preferred_leader_is_elected_at_the_configured_interval() {
    for (leader_balance_interval_ms, expected) in [(None, 3), (Some(5_000), 2)] {
        let config = ControllerConfig { leader_balance_interval_ms, ..ControllerConfig::default() };
        let mut controller = controller_with(config, 3, &[2, 3]);
        assert_eq!(leader_after(&mut controller, 0..=4), 3);
        assert_eq!(leader_after(&mut controller, 5..=5), expected);
    }
}

#[test]
fn unclean_election_follows_the_most_specific_setting() {
    for (is_enabled, cluster, topic, expected) in [
        (false, None, None, -1),
        (true, None, None, 2),
        (true, Some("false"), None, -1),
        (false, Some("true"), None, 2),
        (true, Some("true"), Some("false"), -1),
        (false, Some("false"), Some("TRUE"), 2),
    ] {
        let config = ControllerConfig { unclean_leader_election_enable: is_enabled, ..ControllerConfig::default() };
        let mut controller = controller_with(config, -1, &[]);
        for (resource, value) in [(ConfigResource::Broker(None), cluster), (ConfigResource::Topic("t".into()), topic)] {
            controller.handle(1, set_configs(resource, &[("unclean.leader.election.enable", value)]));
        }
        assert_eq!(leader_after(&mut controller, 0..=1), expected, "{is_enabled} {cluster:?} {topic:?}");
    }
}

/// Two of three disks are low on space, so no leadership is moved off them, but they reject writes.
#[test]
fn preferred_leader_that_rejects_writes_is_not_elected() {
    let config = ControllerConfig { leader_balance_interval_ms: Some(5_000), ..ControllerConfig::default() };
    let mut controller = controller_with(config, 3, &[2, 3]);
    for second in 0..=6 {
        for (id, disk) in [(1, DiskState::Low), (2, DiskState::Low), (3, DiskState::Writable)] {
            send_heartbeat(&mut controller, second * 1_000, |image| BrokerHeartbeat { disk, ..heartbeat(id)(image) })
                .expect("the broker is registered");
        }
    }
    assert_eq!(leader_after(&mut controller, 7..=7), 3);
    assert_eq!(leader_after(&mut controller, 8..=10), 2);
}
