//! Tests the controller's rules for dedicated controllers (`docs/decisions/quorum.md`).

use chronik_metadata::Image;
use chronik_metadata::controller::Controller;
use chronik_metadata::image::DRAIN_CONFIG;
use chronik_metadata::record::{self, QuorumMember};
use chronik_metadata::request::*;
use chronik_protocol::types::BrokerId;
use prost::Message;

use crate::common::*;

fn register_controller(controller: &mut Controller, id: i32, incarnation: u128) {
    let request = RegisterBroker { is_controller_only: true, ..register(id, incarnation, None) };
    let response = controller.handle(1, Request::RegisterBroker(request)).response;
    assert!(matches!(response, Response::RegisterBroker(Ok(_))), "{response:?}");
}

fn report_disk(controller: &mut Controller, id: i32, disk: DiskState) -> HeartbeatResponse {
    let report = |image: &Image| BrokerHeartbeat { disk, ..heartbeat(id)(image) };
    send_heartbeat(controller, 0, report).expect("the node is registered")
}

#[test]
fn only_broker_is_not_fenced_for_a_full_disk_in_favor_of_controllers() {
    let mut controller = with_brokers(1, 1, false);
    for id in 2..=4 {
        register_controller(&mut controller, id, id as u128);
        report_disk(&mut controller, id, DiskState::Writable);
    }
    assert!(!report_disk(&mut controller, 1, DiskState::Full).is_fenced_for_disk);
    assert!(report_disk(&mut controller, 2, DiskState::Full).is_fenced_for_disk);
}

#[test]
fn drain_ends_when_a_broker_becomes_a_dedicated_controller() {
    let mut controller = with_brokers(1, 1, false);
    controller.handle(1, Request::RegisterBroker(register(2, 2, None)));
    controller.handle(1, set_configs(ConfigResource::Broker(Some(BrokerId(2))), &[(DRAIN_CONFIG, Some("true"))]));
    assert!(controller.pending_image().is_drained(BrokerId(2)));
    register_controller(&mut controller, 2, 20);
    let image = controller.pending_image();
    assert!(!image.is_drained(BrokerId(2)) && image.broker(BrokerId(2)).is_none());
}

#[test]
fn role_fields_have_pinned_bytes() {
    let registration = record::RegisterBroker { is_controller_only: true, ..Default::default() };
    assert!(registration.encode_to_vec().ends_with(&[0x48, 1]));
    assert!(QuorumMember { is_broker_only: true, ..Default::default() }.encode_to_vec().ends_with(&[0x38, 1]));
}
