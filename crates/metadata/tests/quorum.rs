//! Who keeps the metadata log: nodes are admitted, get a vote where that is of use, and are replaced with their disks.

mod common;

use chronik_metadata::controller::{Controller, LOST_EPOCHS, Rules};
use chronik_metadata::error::RegisterBrokerError;
use chronik_metadata::record::{Endpoint, QuorumMember};
use chronik_metadata::request::{
    BrokerHeartbeat, CreateTopics, JoinQuorum, JoinedQuorum, NewTopic, RegisterBroker, TopicDefaults,
};
use chronik_metadata::{Image, Record, Request, Response};
use common::{beat, heartbeat, register, with_brokers};
use uuid::Uuid;

const DUPLICATE_BROKER_REGISTRATION: i16 = 101;
const REQUEST_TIMED_OUT: i16 = 7;

/// A controller on node 1, which keeps the log alone.
fn first() -> Controller {
    let mut image = Image::clone(with_brokers(1, 1, false).tip());
    let member = QuorumMember {
        member_id: 1,
        node_id: 1,
        directory_id: Uuid::from_u128(1).into(),
        role: QuorumMember::VOTER,
        host: "h1".to_owned(),
        port: 9092,
    };
    image.apply(image.offset() + 1, 1, &[Record::QuorumMember(member)]);
    Controller::new(1, 1, image, Rules::default())
}

/// Node `node_id` with this directory, which has the log or not.
fn join(controller: &mut Controller, node_id: i32, directory: u128, has_log: bool) -> Result<JoinedQuorum, i16> {
    let (directory_id, host) = (Uuid::from_u128(directory), format!("h{node_id}"));
    let request = JoinQuorum { node_id, directory_id, host, port: 9092, has_log, is_empty: !has_log };
    match controller.handle(1, Request::JoinQuorum(request)).response {
        Response::JoinQuorum(joined) => joined.map_err(|e| e.code().code()),
        other => panic!("{other:?}"),
    }
}

/// The broker on a node is there from now on.
fn come_up(controller: &mut Controller, node_id: i32) {
    let directory = node_id as u128;
    let request = RegisterBroker { directory_id: Uuid::from_u128(directory), ..register(node_id, directory, None) };
    controller.handle(1, Request::RegisterBroker(request));
    beat(controller, 0, heartbeat(node_id)).expect("it is registered");
    while !controller.tick(0).records.is_empty() {}
    assert!(!controller.tip().broker(node_id).expect("it is registered").fenced);
}

fn roles(controller: &Controller) -> Vec<(i32, i32)> {
    controller.tip().quorum().map(|member| (member.node_id, member.role)).collect()
}

#[test]
fn two_votes_are_never_the_end() {
    let mut controller = first();
    let joined = join(&mut controller, 2, 2, false).expect("it is new");
    assert_eq!((joined.members.len(), &*joined.cluster_id), (2, "cluster"));
    come_up(&mut controller, 2);
    join(&mut controller, 2, 2, true).expect("it has the log");
    assert_eq!(roles(&controller), [(1, 2), (2, 1)], "without either of two voters nothing would go on");
    join(&mut controller, 3, 3, false).expect("it is new");
    join(&mut controller, 2, 2, true).expect("it has the log");
    assert_eq!(roles(&controller), [(1, 2), (2, 1), (3, 1)], "nobody knows whether the third one can be reached");
    come_up(&mut controller, 3);
    join(&mut controller, 2, 2, true).expect("it has the log");
    join(&mut controller, 3, 3, true).expect("it has the log");
    assert_eq!(roles(&controller), [(1, 2), (2, 2), (3, 2)]);
    join(&mut controller, 4, 4, false).expect("it is new");
    join(&mut controller, 4, 4, true).expect("it has the log");
    assert_eq!(roles(&controller)[3], (4, 1), "a fourth vote is of no use");
    let end = controller.tip().offset();
    join(&mut controller, 4, 4, true).expect("it may ask as often as it likes");
    assert_eq!(controller.tip().offset(), end, "nothing has changed");
}

#[test]
fn an_emptied_disk_is_another_member() {
    let mut controller = first();
    let before = join(&mut controller, 2, 2, false).expect("it is new").member_id;
    assert_eq!(join(&mut controller, 2, 99, false), Err(REQUEST_TIMED_OUT), "the member of before goes first");
    assert_eq!(roles(&controller), [(1, 2)]);
    let again = join(&mut controller, 2, 99, false).expect("it is new").member_id;
    assert!(again > before);
    // The same directory without its log has forgotten its vote.
    assert_eq!(join(&mut controller, 2, 99, false), Err(REQUEST_TIMED_OUT));
    assert!(join(&mut controller, 2, 99, false).expect("it is new").member_id > again);
}

/// Where nobody says which node it is.
#[test]
fn an_emptied_disk_is_known_by_its_address() {
    let mut controller = first();
    let mut join_from = |host: &str, directory| {
        let directory_id = Uuid::from_u128(directory);
        let ask =
            JoinQuorum { node_id: -1, directory_id, host: host.to_owned(), port: 9092, has_log: false, is_empty: true };
        match controller.handle(1, Request::JoinQuorum(ask)).response {
            Response::JoinQuorum(Ok(joined)) => {
                let endpoint = Endpoint { host: host.to_owned(), port: 9092, ..Endpoint::default() };
                let of_node = register(joined.node_id, directory, None);
                let broker = RegisterBroker { endpoints: vec![endpoint], directory_id, ..of_node };
                controller.handle(1, Request::RegisterBroker(broker));
                Ok(joined.node_id)
            }
            Response::JoinQuorum(Err(error)) => Err(error.code().code()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((join_from("a", 2), join_from("b", 3)), (Ok(2), Ok(3)));
    assert_eq!(join_from("a", 99), Err(REQUEST_TIMED_OUT), "the member of before goes first");
    assert_eq!((join_from("a", 99), join_from("c", 4)), (Ok(2), Ok(4)));
}

#[test]
fn nobody_takes_the_place_of_a_node_that_lives_or_that_all_depend_on() {
    let mut controller = first();
    assert_eq!(join(&mut controller, 1, 99, false), Err(DUPLICATE_BROKER_REGISTRATION));
    join(&mut controller, 2, 2, false).expect("it is new");
    let broker = RegisterBroker { directory_id: Uuid::from_u128(2), ..register(2, 2, None) };
    controller.handle(1, Request::RegisterBroker(broker));
    // Fenced as long as it says nothing.
    let mut image = Image::clone(controller.tip());
    let broker = image.broker(2).expect("it is registered").into();
    let unfenced = chronik_metadata::record::RegisterBroker { fenced: false, ..broker };
    image.apply(image.offset() + 1, 1, &[Record::RegisterBroker(unfenced)]);
    let mut controller = Controller::new(1, 1, image, Rules::default());
    assert_eq!(join(&mut controller, 2, 99, false), Err(DUPLICATE_BROKER_REGISTRATION));
    assert_eq!(roles(&controller), [(1, 2), (2, 1)]);
}

/// Nobody waits for the end of a session whose process is known to be gone.
#[test]
fn a_process_with_the_same_data_directory_takes_over_at_once() {
    let mut controller = first();
    join(&mut controller, 2, 2, false).expect("it is new");
    let try_to = |controller: &mut Controller, incarnation: u128, directory: u128| {
        let request = RegisterBroker { directory_id: Uuid::from_u128(directory), ..register(2, incarnation, None) };
        match controller.handle(1, Request::RegisterBroker(request)).response {
            Response::RegisterBroker(registered) => registered.is_ok(),
            other => panic!("{other:?}"),
        }
    };
    let fence = |controller: &mut Controller, now_ms| while !controller.tick(now_ms).records.is_empty() {};
    assert!(try_to(&mut controller, 2, 2));
    beat(&mut controller, 0, heartbeat(2)).expect("it is registered");
    fence(&mut controller, 0);
    assert!(!controller.tip().broker(2).expect("it is registered").fenced);
    assert!(!try_to(&mut controller, 3, 99), "a copy may run elsewhere");
    fence(&mut controller, 1);
    assert!(!try_to(&mut controller, 3, 99), "the one that is there lives");
    assert!(!try_to(&mut controller, 4, 2), "it is fenced first");
    fence(&mut controller, 2);
    assert!(try_to(&mut controller, 4, 2));
}

/// Its request was held up on the way until the next process had registered.
#[test]
fn an_earlier_process_does_not_take_its_place_back() {
    let mut controller = first();
    join(&mut controller, 2, 2, false).expect("it is new");
    let register = |controller: &mut Controller, incarnation: u128, replaces: i64| {
        let (directory_id, replaces) = (Uuid::from_u128(2), Some(replaces));
        let request = RegisterBroker { directory_id, replaces, ..register(2, incarnation, None) };
        match controller.handle(1, Request::RegisterBroker(request)).response {
            Response::RegisterBroker(registered) => registered.map(|registered| registered.broker_epoch),
            other => panic!("{other:?}"),
        }
    };
    let epoch = register(&mut controller, 7, -1).expect("nobody is there");
    let late = Err(RegisterBrokerError::Duplicate(2));
    assert_eq!(register(&mut controller, 6, -1), late, "the later one is still fenced");
    beat(&mut controller, 0, heartbeat(2)).expect("it is registered");
    while !controller.tick(0).records.is_empty() {}
    assert_eq!(register(&mut controller, 6, -1), late);
    while !controller.tick(1).records.is_empty() {}
    let broker = controller.tip().broker(2).expect("it is registered");
    assert_eq!((broker.epoch, broker.fenced), (epoch, false), "its session goes on");
    assert_eq!(register(&mut controller, 7, -1), Ok(epoch), "it did not hear that it is registered");
    assert_eq!(register(&mut controller, 8, epoch), late, "the one that it replaces is fenced first");
    while !controller.tick(2).records.is_empty() {}
    assert!(register(&mut controller, 8, epoch).expect("it is fenced") > epoch);
}

/// What its replicas counted for before a recovery does not count for an empty disk: it would lead, and have others cut off all that they have.
#[test]
fn an_empty_node_takes_no_place_in_sync_after_a_recovery() {
    let mut controller = first();
    for (node_id, directory) in [(2, 2), (3, 3)] {
        join(&mut controller, node_id, directory, false).expect("it is new");
        come_up(&mut controller, node_id);
    }
    let topic = NewTopic { name: "t".to_owned(), assignments: vec![(0, vec![2, 1])], ..NewTopic::default() };
    let topic = NewTopic { num_partitions: -1, replication_factor: -1, ..topic };
    let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
    controller.handle(1, Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, defaults }));
    let before = controller.tip().clone();
    let own = before.quorum().next().expect("it is the first member");
    let mut image = before.clone();
    image.apply(before.offset() + 1, 1_001, &before.recover_quorum(own, before.offset() + 1));
    let mut controller = Controller::new(1, 1_002, image, Rules::default());
    let standing = |controller: &Controller| {
        let topic = controller.tip().topic("t").expect("it is there");
        topic.partitions()[0].is_complete_on(2)
    };
    assert!(standing(&controller));
    assert_eq!(join(&mut controller, 2, 99, false), Err(REQUEST_TIMED_OUT), "first it is forgotten what the node had");
    assert!(!standing(&controller));
    join(&mut controller, 2, 99, false).expect("it is new");
}

#[test]
fn the_broker_of_a_member_that_is_replaced_does_not_serve_again_by_its_last_heartbeat() {
    let mut controller = first();
    for node_id in [2, 3] {
        join(&mut controller, node_id, node_id as u128, false).expect("it is new");
        come_up(&mut controller, node_id);
    }
    controller.note_silent([2].into());
    while !controller.tick(1).records.is_empty() {}
    assert_eq!(join(&mut controller, 2, 99, false), Err(REQUEST_TIMED_OUT), "the one before goes first");
    controller.note_silent([].into());
    while !controller.tick(2).records.is_empty() {}
    assert!(controller.tip().broker(2).expect("it is registered").fenced);
}

/// The other one may be gone for good.
#[test]
fn a_node_that_has_its_records_gives_way_to_no_replica_that_is_down() {
    let mut controller = first();
    for (node_id, directory) in [(2, 2), (3, 3)] {
        join(&mut controller, node_id, directory, false).expect("it is new");
        come_up(&mut controller, node_id);
    }
    // With the spaces that settings may have.
    let configs = [("min.insync.replicas".to_owned(), " 2 ".to_owned())].into();
    let topic = NewTopic { assignments: vec![(0, vec![2, 3])], configs, ..common::new_topic("t", -1, -1) };
    common::make(&mut controller, topic);
    for id in [3, 2] {
        let goes = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(id)(image) };
        beat(&mut controller, 0, goes).expect("it is registered");
    }
    let (directory_id, host) = (Uuid::from_u128(2), "h2".to_owned());
    let request = JoinQuorum { node_id: 2, directory_id, host, port: 9092, has_log: false, is_empty: false };
    controller.handle(1, Request::JoinQuorum(request));
    assert_eq!(controller.tip().topic("t").expect("it is there").partitions()[0].elr(), [2, 3]);
}

#[test]
fn who_is_left_alone_becomes_the_only_member_above_all_that_clients_have_seen() {
    let mut controller = first();
    for (node_id, directory) in [(2, 2), (3, 3)] {
        join(&mut controller, node_id, directory, false).expect("it is new");
    }
    let topic = NewTopic { name: "t".to_owned(), num_partitions: 2, replication_factor: 1, ..NewTopic::default() };
    let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
    controller.handle(1, Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, defaults }));
    let before = controller.tip().clone();
    let epochs = |image: &Image| {
        let partitions = image.topics().flat_map(|topic| topic.partitions());
        partitions.map(|known| (known.leader_epoch, known.partition_epoch)).collect::<Vec<_>>()
    };
    // A learner as well: it may be all that is left.
    for own in before.quorum() {
        let mut image = before.clone();
        let offset = before.offset() + 1;
        image.apply(offset, 1_001, &before.recover_quorum(own, offset));
        let members: Vec<_> = image.quorum().collect();
        let [member] = members[..] else { panic!("{members:?}") };
        assert_eq!((member.node_id, member.role, &member.host), (own.node_id, QuorumMember::VOTER, &own.host));
        assert_eq!(member.member_id, image.offset() as u64 + 1, "never used before");
        assert_eq!(epochs(&before).len(), 2);
        for (old, new) in epochs(&before).into_iter().zip(epochs(&image)) {
            assert!(new.0 >= old.0 + LOST_EPOCHS && new.1 > old.1, "{old:?} {new:?}");
        }
        assert!(image.next_producer_id() > before.next_producer_id());
    }
}
