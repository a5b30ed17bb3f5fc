//! Tests quorum membership: admitting nodes, promoting them to voters, and replacing members whose disks were wiped.

use chronik_metadata::controller::{Controller, ControllerConfig, RECOVERY_EPOCH_BUMP};
use chronik_metadata::error::{JoinQuorumError, RegisterBrokerError};
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::record::{Endpoint, QuorumMember};
use chronik_metadata::request::{
    BrokerHeartbeat, CreateTopics, DiskState, JoinQuorum, JoinedQuorum, NewTopic, RegisterBroker, TopicDefaults,
};
use chronik_metadata::{Image, Record, Request, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId};
use uuid::Uuid;

use crate::common;
use crate::common::*;

const REPLACING_NODE_2: JoinQuorumError = JoinQuorumError::Replacing(BrokerId(2));

/// Returns a controller on node 1, which is the only member of the quorum.
fn single_voter() -> Controller {
    let mut image = Image::clone(with_brokers(1, 1, false).pending_image());
    let member = QuorumMember {
        member_id: 1,
        node_id: 1,
        directory_id: Uuid::from_u128(1).into(),
        role: QuorumMember::VOTER,
        host: "h1".to_owned(),
        port: 9092,
        is_broker_only: false,
    };
    image.apply(image.offset() + 1, LeaderEpoch(1), &[Record::QuorumMember(member)]);
    Controller::new(1, LeaderEpoch(1), image, ControllerConfig::default())
}

/// Sends a request for `node_id` to join the quorum. If `has_log` is false, the node reports an empty data directory.
fn join(
    controller: &mut Controller,
    node_id: i32,
    directory: u128,
    has_log: bool,
) -> Result<JoinedQuorum, JoinQuorumError> {
    let (directory_id, host) = (Uuid::from_u128(directory), format!("h{node_id}"));
    let request = JoinQuorum {
        node_id: BrokerId(node_id),
        directory_id,
        host,
        port: 9092,
        has_log,
        is_empty: !has_log,
        supported_level: LATEST_LEVEL,
        is_broker_only: false,
    };
    match controller.handle(1, Request::JoinQuorum(request)).response {
        Response::JoinQuorum(joined) => joined,
        other => panic!("{other:?}"),
    }
}

/// Registers and unfences the broker on a node.
fn start_broker(controller: &mut Controller, node_id: i32) {
    let directory = node_id as u128;
    let request = RegisterBroker { directory_id: Uuid::from_u128(directory), ..register(node_id, directory, None) };
    controller.handle(1, Request::RegisterBroker(request));
    send_heartbeat(controller, 0, heartbeat(node_id)).expect("the broker is registered");
    while !controller.tick(0).records.is_empty() {}
    assert!(!controller.pending_image().broker(BrokerId(node_id)).expect("the broker is registered").fenced);
}

fn roles(controller: &Controller) -> Vec<(i32, i32)> {
    controller.pending_image().quorum().map(|member| (member.node_id, member.role)).collect()
}

#[test]
fn observers_are_promoted_only_in_pairs() {
    let mut controller = single_voter();
    let joined = join(&mut controller, 2, 2, false).expect("a new node can join the quorum");
    assert_eq!((joined.members.len(), &*joined.cluster_id), (2, "cluster"));
    start_broker(&mut controller, 2);
    join(&mut controller, 2, 2, true).expect("a caught-up member can repeat its join request");
    assert_eq!(roles(&controller), [(1, 2), (2, 1)], "a second voter would add no fault tolerance");
    join(&mut controller, 3, 3, false).expect("a new node can join the quorum");
    join(&mut controller, 2, 2, true).expect("a caught-up member can repeat its join request");
    assert_eq!(roles(&controller), [(1, 2), (2, 1), (3, 1)], "no promotion happens until the third node is unfenced");
    start_broker(&mut controller, 3);
    join(&mut controller, 2, 2, true).expect("a caught-up member can repeat its join request");
    join(&mut controller, 3, 3, true).expect("a caught-up member can repeat its join request");
    assert_eq!(roles(&controller), [(1, 2), (2, 2), (3, 2)]);
    join(&mut controller, 4, 4, false).expect("a new node can join the quorum");
    join(&mut controller, 4, 4, true).expect("a caught-up member can repeat its join request");
    assert_eq!(roles(&controller)[3], (4, 1), "a fourth voter would add no fault tolerance");
    let end = controller.pending_image().offset();
    join(&mut controller, 4, 4, true).expect("a join request can be repeated");
    assert_eq!(controller.pending_image().offset(), end, "a repeated join request writes no entry");
}

#[test]
fn node_with_empty_disk_gets_a_new_member_id() {
    let mut controller = single_voter();
    let before = join(&mut controller, 2, 2, false).expect("a new node can join the quorum").member_id;
    assert_eq!(join(&mut controller, 2, 99, false), Err(REPLACING_NODE_2), "the old member is removed first");
    assert_eq!(roles(&controller), [(1, 2)]);
    let again = join(&mut controller, 2, 99, false).expect("a new node can join the quorum").member_id;
    assert!(again > before);
    // The node rejoins with an unchanged directory ID but without its metadata log. It has lost its stored Raft vote,
    // so it gets a new member ID.
    assert_eq!(join(&mut controller, 2, 99, false), Err(REPLACING_NODE_2));
    assert!(join(&mut controller, 2, 99, false).expect("a new node can join the quorum").member_id > again);
}

/// The joining nodes have no configured `node.id`, so the controller can recognize a node with a wiped disk only by its
/// address.
#[test]
fn node_with_empty_disk_is_recognized_by_its_address() {
    let mut controller = single_voter();
    let mut join_from = |host: &str, directory| {
        let directory_id = Uuid::from_u128(directory);
        let request = JoinQuorum {
            node_id: BrokerId::NONE,
            directory_id,
            host: host.to_owned(),
            port: 9092,
            has_log: false,
            is_empty: true,
            supported_level: LATEST_LEVEL,
            is_broker_only: false,
        };
        match controller.handle(1, Request::JoinQuorum(request)).response {
            Response::JoinQuorum(Ok(joined)) => {
                let endpoint = Endpoint { host: host.to_owned(), port: 9092, ..Endpoint::default() };
                let registration = register(joined.node_id, directory, None);
                let broker = RegisterBroker { endpoints: vec![endpoint], directory_id, ..registration };
                controller.handle(1, Request::RegisterBroker(broker));
                Ok(joined.node_id)
            }
            Response::JoinQuorum(Err(error)) => Err(error),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((join_from("a", 2), join_from("b", 3)), (Ok(BrokerId(2)), Ok(BrokerId(3))));
    assert_eq!(join_from("a", 99), Err(REPLACING_NODE_2), "the old member is removed first");
    assert_eq!((join_from("a", 99), join_from("c", 4)), (Ok(BrokerId(2)), Ok(BrokerId(4))));
}

#[test]
fn live_member_or_only_voter_cannot_be_replaced() {
    let mut controller = single_voter();
    assert_eq!(join(&mut controller, 1, 99, false), Err(JoinQuorumError::Duplicate(BrokerId(1))));
    join(&mut controller, 2, 2, false).expect("a new node can join the quorum");
    let broker = RegisterBroker { directory_id: Uuid::from_u128(2), ..register(2, 2, None) };
    controller.handle(1, Request::RegisterBroker(broker));
    // The broker stays fenced until it sends a heartbeat, so the test unfences it directly.
    let mut image = Image::clone(controller.pending_image());
    let broker = image.broker(BrokerId(2)).expect("the broker is registered").into();
    let unfenced = chronik_metadata::record::RegisterBroker { fenced: false, ..broker };
    image.apply(image.offset() + 1, LeaderEpoch(1), &[Record::RegisterBroker(unfenced)]);
    let mut controller = Controller::new(1, LeaderEpoch(1), image, ControllerConfig::default());
    assert_eq!(join(&mut controller, 2, 99, false), Err(JoinQuorumError::Duplicate(BrokerId(2))));
    assert_eq!(roles(&controller), [(1, 2), (2, 1)]);
}

/// Only one process can lock a data directory. If a new broker process registers with the same directory, the old one
/// must have exited, so the controller does not wait for its session to expire.
#[test]
fn restart_with_same_data_directory_skips_session_timeout() {
    let mut controller = single_voter();
    join(&mut controller, 2, 2, false).expect("a new node can join the quorum");
    let try_register = |controller: &mut Controller, incarnation: u128, directory: u128| {
        let request = RegisterBroker { directory_id: Uuid::from_u128(directory), ..register(2, incarnation, None) };
        match controller.handle(1, Request::RegisterBroker(request)).response {
            Response::RegisterBroker(registered) => registered.is_ok(),
            other => panic!("{other:?}"),
        }
    };
    let fence = |controller: &mut Controller, now_ms| while !controller.tick(now_ms).records.is_empty() {};
    assert!(try_register(&mut controller, 2, 2));
    send_heartbeat(&mut controller, 0, heartbeat(2)).expect("the broker is registered");
    fence(&mut controller, 0);
    assert!(!controller.pending_image().broker(BrokerId(2)).expect("the broker is registered").fenced);
    assert!(!try_register(&mut controller, 3, 99), "a process with a different data directory is rejected");
    fence(&mut controller, 1);
    assert!(
        !try_register(&mut controller, 3, 99),
        "the rejected request must not end the session of the running broker"
    );
    assert!(!try_register(&mut controller, 4, 2), "the old process must be fenced first");
    fence(&mut controller, 2);
    assert!(try_register(&mut controller, 4, 2));
}

/// A registration request that a broker sent before it restarted is delayed until after the restarted broker has
/// registered.
#[test]
fn delayed_registration_does_not_replace_a_newer_process() {
    let mut controller = single_voter();
    join(&mut controller, 2, 2, false).expect("a new node can join the quorum");
    let register = |controller: &mut Controller, incarnation: u128, previous_epoch: i64| {
        let (directory_id, previous_epoch) = (Uuid::from_u128(2), Some(previous_epoch));
        let request = RegisterBroker { directory_id, previous_epoch, ..register(2, incarnation, None) };
        match controller.handle(1, Request::RegisterBroker(request)).response {
            Response::RegisterBroker(registered) => registered.map(|registered| registered.broker_epoch),
            other => panic!("{other:?}"),
        }
    };
    let epoch = register(&mut controller, 7, -1).expect("the first registration succeeds");
    let late = Err(RegisterBrokerError::Duplicate(BrokerId(2)));
    assert_eq!(
        register(&mut controller, 6, -1),
        late,
        "a delayed request is rejected while the newer process is still fenced"
    );
    send_heartbeat(&mut controller, 0, heartbeat(2)).expect("the broker is registered");
    while !controller.tick(0).records.is_empty() {}
    assert_eq!(register(&mut controller, 6, -1), late);
    while !controller.tick(1).records.is_empty() {}
    let broker = controller.pending_image().broker(BrokerId(2)).expect("the broker is registered");
    assert_eq!((broker.epoch, broker.fenced), (epoch, false), "the session of the newer process continues");
    assert_eq!(register(&mut controller, 7, -1), Ok(epoch), "a retry by the registered process returns the same epoch");
    assert_eq!(register(&mut controller, 8, epoch), late, "the replaced process must be fenced first");
    while !controller.tick(2).records.is_empty() {}
    assert!(register(&mut controller, 8, epoch).expect("the replaced process is fenced") > epoch);
}

/// A node that rejoins with an empty disk must leave the ISR. Otherwise it could become the leader and make the other
/// replicas truncate all of their records.
#[test]
fn empty_node_is_removed_from_isr_after_quorum_recovery() {
    let mut controller = single_voter();
    for (node_id, directory) in [(2, 2), (3, 3)] {
        join(&mut controller, node_id, directory, false).expect("a new node can join the quorum");
        start_broker(&mut controller, node_id);
    }
    let topic = NewTopic {
        name: "t".to_owned(),
        assignments: vec![(PartitionId(0), vec![BrokerId(2), BrokerId(1)])],
        ..NewTopic::default()
    };
    let topic = NewTopic { num_partitions: -1, replication_factor: -1, ..topic };
    let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
    controller.handle(1, Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, defaults }));
    let before = controller.pending_image().clone();
    let survivor = before.quorum().next().expect("node 1 is a member");
    let mut image = before.clone();
    image.apply(before.offset() + 1, LeaderEpoch(1_001), &before.recover_quorum(survivor, before.offset() + 1));
    let mut controller = Controller::new(1, LeaderEpoch(1_002), image, ControllerConfig::default());
    let is_in_isr_or_elr = |controller: &Controller| {
        let topic = controller.pending_image().topic("t").expect("the topic exists");
        topic.partitions()[0].is_in_isr_or_elr(BrokerId(2))
    };
    assert!(is_in_isr_or_elr(&controller));
    assert_eq!(join(&mut controller, 2, 99, false), Err(REPLACING_NODE_2), "the node is removed from the ISR first");
    assert!(!is_in_isr_or_elr(&controller));
    join(&mut controller, 2, 99, false).expect("a new node can join the quorum");
}

#[test]
fn replaced_member_is_not_unfenced_by_its_last_heartbeat() {
    let mut controller = single_voter();
    for node_id in [2, 3] {
        join(&mut controller, node_id, node_id as u128, false).expect("a new node can join the quorum");
        start_broker(&mut controller, node_id);
    }
    controller.set_raft_contacts(&[exited(2)]);
    while !controller.tick(1).records.is_empty() {}
    assert_eq!(join(&mut controller, 2, 99, false), Err(REPLACING_NODE_2), "the old member is removed first");
    controller.set_raft_contacts(&[]);
    while !controller.tick(2).records.is_empty() {}
    assert!(controller.pending_image().broker(BrokerId(2)).expect("the broker is registered").fenced);
}

/// A node that lost its metadata log but kept its partition logs stays in a partition's ELR while the only other
/// replica is offline. That replica may never return, which would leave no eligible leader.
#[test]
fn node_that_lost_only_metadata_stays_in_elr_if_peers_are_down() {
    let mut controller = single_voter();
    for (node_id, directory) in [(2, 2), (3, 3)] {
        join(&mut controller, node_id, directory, false).expect("a new node can join the quorum");
        start_broker(&mut controller, node_id);
    }
    // Config values may have surrounding whitespace.
    let configs = [("min.insync.replicas".to_owned(), " 2 ".to_owned())].into();
    let topic = NewTopic {
        assignments: vec![(PartitionId(0), vec![BrokerId(2), BrokerId(3)])],
        configs,
        ..common::new_topic("t", -1, -1)
    };
    common::create_topic(&mut controller, topic);
    for id in [3, 2] {
        let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(id)(image) };
        send_heartbeat(&mut controller, 0, unready).expect("the broker is registered");
    }
    let (directory_id, host) = (Uuid::from_u128(2), "h2".to_owned());
    let request = JoinQuorum {
        node_id: BrokerId(2),
        directory_id,
        host,
        port: 9092,
        has_log: false,
        is_empty: false,
        supported_level: LATEST_LEVEL,
        is_broker_only: false,
    };
    controller.handle(1, Request::JoinQuorum(request));
    assert_eq!(controller.pending_image().topic("t").expect("the topic exists").partitions()[0].elr(), [2, 3]);
}

#[test]
fn quorum_recovery_leaves_one_voter_and_bumps_epochs() {
    let mut controller = single_voter();
    for (node_id, directory) in [(2, 2), (3, 3)] {
        join(&mut controller, node_id, directory, false).expect("a new node can join the quorum");
    }
    let topic = NewTopic { name: "t".to_owned(), num_partitions: 2, replication_factor: 1, ..NewTopic::default() };
    let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
    controller.handle(1, Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, defaults }));
    let before = controller.pending_image().clone();
    let epochs = |image: &Image| {
        let partitions = image.topics().flat_map(|topic| topic.partitions());
        partitions.map(|partition| (partition.leader_epoch, partition.partition_epoch)).collect::<Vec<_>>()
    };
    // Forced quorum recovery is tested with observers too, because an observer may be the only surviving node.
    for survivor in before.quorum() {
        let mut image = before.clone();
        let offset = before.offset() + 1;
        image.apply(offset, LeaderEpoch(1_001), &before.recover_quorum(survivor, offset));
        let members: Vec<_> = image.quorum().collect();
        let [member] = members[..] else { panic!("{members:?}") };
        assert_eq!(
            (member.node_id, member.role, &member.host),
            (survivor.node_id, QuorumMember::VOTER, &survivor.host)
        );
        assert_eq!(member.member_id, image.offset().0 as u64 + 1, "the survivor gets a new member ID");
        assert_eq!(epochs(&before).len(), 2);
        for (old, new) in epochs(&before).into_iter().zip(epochs(&image)) {
            assert!(new.0 >= old.0.saturating_add(RECOVERY_EPOCH_BUMP) && new.1 > old.1, "{old:?} {new:?}");
        }
        assert!(image.next_producer_id() > before.next_producer_id());
    }
}

#[test]
fn commits_need_a_full_disk_if_the_other_voters_are_no_majority() {
    let mut controller = single_voter();
    for node_id in [2, 3] {
        join(&mut controller, node_id, node_id as u128, false).expect("a new node can join the quorum");
        start_broker(&mut controller, node_id);
    }
    for node_id in [2, 3] {
        join(&mut controller, node_id, node_id as u128, true).expect("a caught-up member is promoted");
    }
    let mut needs_full_disk = |node_id, disk, unreachable: &[i32]| {
        let reported = |image: &Image| BrokerHeartbeat { disk, ..heartbeat(node_id)(image) };
        send_heartbeat(&mut controller, 0, reported).expect("the broker is registered");
        controller.set_raft_contacts(&Vec::from_iter(unreachable.iter().copied().map(exited)));
        controller.needs_full_disk()
    };
    assert!(!needs_full_disk(2, DiskState::Low, &[2, 3]));
    assert!(!needs_full_disk(2, DiskState::Full, &[]));
    assert!(needs_full_disk(2, DiskState::Full, &[3]));
    assert!(needs_full_disk(3, DiskState::Full, &[]));
}

#[test]
fn replaced_disk_aborts_the_transactions_on_its_unreplicated_partitions() {
    let mut controller = single_voter();
    join(&mut controller, 2, 2, false).expect("the node joins");
    start_broker(&mut controller, 2);
    create_topic(&mut controller, NewTopic { assignments: vec![assignment(0, &[2])], ..new_topic("t", -1, -1) });
    open_transaction(&mut controller);
    send_heartbeat(&mut controller, 0, |image| BrokerHeartbeat { want_fence: true, ..heartbeat(2)(image) })
        .expect("the broker is registered");
    controller.set_raft_contacts(&[exited(2)]);
    run_ticks(&mut controller, 0);
    assert!(has_open_transaction(&controller));
    assert_eq!(join(&mut controller, 2, 22, false).err(), Some(REPLACING_NODE_2));
    assert!(!has_open_transaction(&controller));
}
