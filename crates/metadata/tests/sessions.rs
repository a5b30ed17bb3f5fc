//! Brokers come, fall silent and go: what the controller makes of it, and when.

mod common;

use chronik_metadata::controller::{Controller, Rules};
use chronik_metadata::image::Partition;
use chronik_metadata::request::*;
use chronik_metadata::{Image, Record};
use common::*;

const SESSION_MS: u64 = 9_000;
/// How often a controller looks who is there.
const LOOK_MS: u64 = 100;
/// How long others lead before a broker that goes is fenced.
const HANDOVER_MS: u64 = 500;

/// Brokers 1 to 3, broker 1 in the controller's process, and a topic whose partition 0 is held by 2, 3 and 1.
fn cluster() -> Controller {
    let mut controller = with_brokers(1, 3, false);
    make(&mut controller, NewTopic { assignments: vec![(0, vec![2, 3, 1])], ..new_topic("t", -1, -1) });
    controller
}

fn partition(image: &Image) -> &Partition {
    &image.topic("t").expect("made").partitions()[0]
}

fn is_fenced(controller: &Controller, id: i32) -> bool {
    controller.tip().broker(id).expect("registered").fenced
}

fn set_min(controller: &mut Controller, resource: ConfigResource, min: &str) {
    controller.handle(1, set(resource, &[("min.insync.replicas", Some(min))]));
}

/// Tells the time whenever it is due, while these brokers alone are heard every two seconds.
fn live(controller: &mut Controller, from_ms: u64, to_ms: u64, brokers: &[i32]) {
    for now_ms in (from_ms..=to_ms).step_by(500) {
        if now_ms % 2_000 == 0 {
            for id in brokers {
                beat(controller, now_ms, heartbeat(*id)).expect("it is registered");
            }
        }
        wait(controller, now_ms);
    }
}

#[test]
fn a_silent_broker_is_fenced_after_its_session_and_another_leads() {
    let mut controller = cluster();
    live(&mut controller, 0, SESSION_MS - 500, &[3]);
    assert!(!is_fenced(&controller, 2));
    assert_eq!(partition(controller.tip()).leader, 2);
    live(&mut controller, SESSION_MS, SESSION_MS, &[3]);
    assert!(is_fenced(&controller, 2) && !is_fenced(&controller, 3));
    assert_eq!(controller.silence_ms(2, SESSION_MS), Some(SESSION_MS));
    let now = partition(controller.tip());
    assert_eq!((now.leader, now.isr(), now.elr()), (3, &[3, 1][..], &[][..]));
    assert_eq!((now.leader_epoch, now.partition_epoch), (1, 1));
    // It comes back, and waits to be in sync again.
    beat(&mut controller, SESSION_MS + 100, heartbeat(2)).expect("it is registered");
    assert!(!is_fenced(&controller, 2));
    assert_eq!(partition(controller.tip()).isr(), [3, 1]);
}

#[test]
fn a_broker_is_unfenced_once_it_has_seen_its_registration_and_wants_to_serve() {
    let mut controller = controller(1);
    controller.handle(1, Request::RegisterBroker(register(2, 7, None)));
    assert!(is_fenced(&controller, 2));
    let behind = |image: &Image| BrokerHeartbeat { metadata_offset: image.offset() - 1, ..heartbeat(2)(image) };
    let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(2)(image) };
    let answer = beat(&mut controller, 0, behind).expect("it is registered");
    assert_eq!((answer.is_caught_up, answer.is_fenced, is_fenced(&controller, 2)), (false, true, true));
    let answer = beat(&mut controller, 0, unready).expect("it is registered");
    assert_eq!((answer.is_caught_up, is_fenced(&controller, 2)), (true, true));
    beat(&mut controller, 0, heartbeat(2)).expect("it is registered");
    assert!(!is_fenced(&controller, 2));
    let stale = |image: &Image| BrokerHeartbeat { broker_epoch: 0, ..heartbeat(2)(image) };
    assert_eq!(beat(&mut controller, 0, stale).map_err(|e| e.code().code()), Err(77));
    assert_eq!(beat(&mut controller, 0, heartbeat(9)).map_err(|e| e.code().code()), Err(102));
}

fn register_as(controller: &mut Controller, broker_id: i32, incarnation: u128) -> Result<(), i16> {
    match controller.handle(1, Request::RegisterBroker(register(broker_id, incarnation, None))).response {
        Response::RegisterBroker(result) => result.map(|_| ()).map_err(|e| e.code().code()),
        other => panic!("{other:?}"),
    }
}

/// Nobody but it can end the session of a process, so a broker that is there has to be believed.
#[test]
fn a_second_process_waits_until_the_first_is_fenced() {
    let mut controller = cluster();
    assert_eq!(register_as(&mut controller, 2, 99), Err(101));
    live(&mut controller, 0, SESSION_MS, &[3]);
    assert_eq!(register_as(&mut controller, 2, 99), Ok(()));
    assert!(is_fenced(&controller, 2), "until it has caught up");
}

#[test]
fn nobody_takes_the_place_of_the_controllers_own_broker() {
    let mut controller = cluster();
    assert_eq!(register_as(&mut controller, 1, 99), Err(101));
    assert_eq!(register_as(&mut controller, 1, 1), Ok(()), "the same process again");
    // A restart: the controller is there before its broker is, which need not wait for the end of a session.
    let mut controller = Controller::new(1, 2, controller.tip().clone(), Rules::default());
    let incarnation_id = uuid::Uuid::from_u128(99);
    controller.handle(
        1,
        Request::Activate(Activate {
            node_id: 1,
            cluster_id: "cluster".to_owned(),
            incarnation_id,
            ..Activate::default()
        }),
    );
    assert_eq!(register_as(&mut controller, 1, 99), Ok(()));
    assert!(!is_fenced(&controller, 1));
    assert_eq!(register_as(&mut controller, 1, 1), Err(101));
}

#[test]
fn a_controller_that_was_away_or_is_new_gives_a_full_session() {
    let mut controller = cluster();
    live(&mut controller, 0, 4_000, &[2, 3]);
    // Heartbeats were sent all the time, and nobody has read them.
    let (entries, next_ms) = wait(&mut controller, 60_000);
    assert_eq!((entries.len(), next_ms), (0, Some(60_000 + LOOK_MS)));
    live(&mut controller, 60_500, 60_000 + SESSION_MS - 500, &[]);
    assert!(!is_fenced(&controller, 2) && !is_fenced(&controller, 3));
    let mut successor = Controller::new(1, 2, controller.tip().clone(), Rules::default());
    live(&mut controller, 60_000 + SESSION_MS, 60_000 + SESSION_MS, &[]);
    assert!(is_fenced(&controller, 2) && is_fenced(&controller, 3));

    live(&mut successor, 70_000, 70_000 + SESSION_MS - 500, &[]);
    assert!(!is_fenced(&successor, 2) && !is_fenced(&successor, 3));
    live(&mut successor, 70_000 + SESSION_MS, 70_000 + SESSION_MS, &[]);
    assert!(is_fenced(&successor, 2) && is_fenced(&successor, 3));
}

/// After a power cut of all nodes one comes back, and one never does: what the first one holds is not left to the other.
#[test]
fn who_is_gone_leaves_its_part_to_nobody_who_was_not_heard_of() {
    let mut before = cluster();
    make(&mut before, NewTopic { assignments: vec![(0, vec![2, 3])], ..new_topic("both", -1, -1) });
    let both = |controller: &Controller| controller.tip().topic("both").expect("made").partitions()[0].clone();
    let mut controller = Controller::new(1, 2, before.tip().clone(), Rules::default());
    controller.note_silent([3].into());
    live(&mut controller, 0, SESSION_MS - 500, &[]);
    assert_eq!(both(&controller).isr(), [2, 3]);
    live(&mut controller, SESSION_MS, SESSION_MS, &[]);
    assert_eq!((both(&controller).isr(), both(&controller).elr()), (&[][..], &[2, 3][..]));
    controller.note_silent([].into());
    beat(&mut controller, SESSION_MS + 100, heartbeat(3)).expect("it is registered");
    assert_eq!(both(&controller).leader, 3);
    // Where the other one is known to live it leads at once.
    let mut controller = Controller::new(1, 2, before.tip().clone(), Rules::default());
    beat(&mut controller, 0, heartbeat(2)).expect("it is registered");
    controller.note_silent([3].into());
    wait(&mut controller, 100);
    assert_eq!((both(&controller).leader, both(&controller).isr()), (2, &[2][..]));
}

#[test]
fn a_broker_alone_needs_no_session_and_no_timer() {
    let mut controller = with_brokers(1, 1, false);
    make(&mut controller, new_topic("t", 3, 1));
    for now_ms in [0, 10_000, 1_000_000] {
        assert_eq!(wait(&mut controller, now_ms), (vec![], None));
    }
    // With another one there is something to wait for, until that is fenced.
    controller.handle(1, Request::RegisterBroker(register(2, 7, None)));
    assert_eq!(wait(&mut controller, 1_000_000).1, None);
    beat(&mut controller, 1_000_000, heartbeat(2)).expect("it is registered");
    assert_eq!(wait(&mut controller, 1_000_000).1, Some(1_000_000 + LOOK_MS));
    live(&mut controller, 1_000_000, 1_000_000 + 2 * SESSION_MS, &[]);
    assert_eq!(wait(&mut controller, 1_000_000 + 2 * SESSION_MS).1, None);
    assert!(!is_fenced(&controller, 1));
}

#[test]
fn a_broker_may_stop_once_others_lead_and_know_it() {
    let mut controller = cluster();
    let leave = |image: &Image| BrokerHeartbeat { want_shut_down: true, ..heartbeat(2)(image) };
    for now_ms in [0, HANDOVER_MS] {
        let answer = beat(&mut controller, now_ms, leave).expect("it is registered");
        assert!(!answer.should_shut_down);
        assert_eq!((partition(controller.tip()).leader, controller.tip().load(2).leaders), (3, 0));
    }
    let answer = beat(&mut controller, HANDOVER_MS + 100, leave).expect("it is registered");
    assert_eq!(controller.silence_ms(2, HANDOVER_MS + 100), None, "it goes by itself");
    assert!(answer.is_fenced && !answer.should_shut_down, "broker 3 does not know yet that it leads");
    beat(&mut controller, HANDOVER_MS + 200, heartbeat(3)).expect("it is registered");
    assert!(beat(&mut controller, HANDOVER_MS + 300, leave).expect("it is registered").should_shut_down);
    assert!(is_fenced(&controller, 2), "nor does it come back by itself");
}

/// librdkafka 2.16 took up to a second to find the leader of a partition when one answer told it of the new one and that the last one's
/// broker was gone.
#[test]
fn clients_find_new_leaders_while_the_broker_that_goes_is_still_there() {
    let mut controller = cluster();
    let leave = |id| move |image: &Image| BrokerHeartbeat { want_shut_down: true, ..heartbeat(id)(image) };
    beat(&mut controller, 0, leave(2)).expect("it is registered");
    for now_ms in (0..HANDOVER_MS).step_by(50) {
        wait(&mut controller, now_ms);
        let now = partition(controller.tip());
        assert_eq!((now.leader, now.leader_epoch, now.isr(), is_fenced(&controller, 2)), (3, 1, &[2, 3, 1][..], false));
    }
    make(&mut controller, NewTopic { assignments: vec![(0, vec![2, 3])], ..new_topic("new", -1, -1) });
    assert_eq!(controller.tip().load(2).leaders, 0, "nor does it lead what is new");
    wait(&mut controller, HANDOVER_MS);
    assert_eq!((partition(controller.tip()).isr(), is_fenced(&controller, 2)), (&[3, 1][..], true));
    // Where all stop together there is nobody to be found.
    beat(&mut controller, HANDOVER_MS, leave(3)).expect("it is registered");
    assert!(!is_fenced(&controller, 3));
    beat(&mut controller, HANDOVER_MS, leave(1)).expect("it is registered");
    assert!(is_fenced(&controller, 3) && is_fenced(&controller, 1));
}

/// KIP-966. With `min.insync.replicas=2` nothing is acknowledged that only the last one has.
#[test]
fn the_last_ones_in_sync_may_lead_again_and_nobody_else_ever_does() {
    let mut controller = cluster();
    set_min(&mut controller, ConfigResource::Topic("t".to_owned()), "2");
    let unready = |id| move |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(id)(image) };
    let seen = |controller: &Controller| {
        let now = partition(controller.tip());
        (now.leader, now.isr().to_vec(), now.elr().to_vec())
    };
    beat(&mut controller, 0, unready(2)).expect("it is registered");
    assert_eq!(seen(&controller), (3, vec![3, 1], vec![]));
    beat(&mut controller, 0, unready(3)).expect("it is registered");
    assert_eq!(seen(&controller), (1, vec![1], vec![3]));
    beat(&mut controller, 0, unready(1)).expect("it is registered");
    assert_eq!(seen(&controller), (-1, vec![], vec![3, 1]));
    beat(&mut controller, 0, heartbeat(2)).expect("it is registered");
    assert_eq!(seen(&controller), (-1, vec![], vec![3, 1]), "2 may lack what 3 and 1 acknowledged");
    beat(&mut controller, 0, heartbeat(3)).expect("it is registered");
    assert_eq!(seen(&controller), (3, vec![3], vec![1]));

    // From here on broker 3 alone may acknowledge, and 1 does not have that.
    set_min(&mut controller, ConfigResource::Topic("t".to_owned()), "1");
    assert_eq!(seen(&controller), (3, vec![3], vec![]));
    set_min(&mut controller, ConfigResource::Topic("t".to_owned()), "2");
    beat(&mut controller, 0, unready(3)).expect("it is registered");
    beat(&mut controller, 0, heartbeat(1)).expect("it is registered");
    assert_eq!(seen(&controller), (-1, vec![], vec![3]));
}

/// Of what was acknowledged but not synced, a crash takes what the page cache had. The last one that may have it all stays eligible.
#[test]
fn who_may_have_lost_records_leads_only_where_nobody_else_can() {
    let mut controller = cluster();
    set_min(&mut controller, ConfigResource::Topic("t".to_owned()), "2");
    for id in [2, 3, 1] {
        let unready = move |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(id)(image) };
        beat(&mut controller, 0, unready).expect("it is registered");
    }
    let topic_id = controller.tip().topic("t").expect("made").id;
    let mut crashed = |broker_id| {
        let broker_epoch = Some(epoch(&controller, broker_id));
        let partitions = vec![(topic_id, 0)];
        let request =
            RaiseLeaderEpochs { broker_id, broker_epoch, partitions, above: -1, has_crashed: true, was_synced: false };
        controller.handle(0, Request::RaiseLeaderEpochs(request));
        partition(controller.tip()).elr().to_vec()
    };
    assert_eq!(crashed(3), [1]);
    assert_eq!(crashed(1), [1], "somebody has to lead");
    beat(&mut controller, 0, heartbeat(3)).expect("it is registered");
    assert_eq!(partition(controller.tip()).leader, -1);
    beat(&mut controller, 0, heartbeat(1)).expect("it is registered");
    assert_eq!(partition(controller.tip()).leader, 1);
}

/// The broker of the controller is never fenced, so its crash is told by itself alone. What it had acknowledged others in sync have.
#[test]
fn the_controllers_own_broker_leaves_the_lead_to_others_in_sync_when_it_may_have_lost_records() {
    let mut controller = with_brokers(1, 2, false);
    set_min(&mut controller, ConfigResource::Broker(None), "2");
    let assignments = vec![(0, vec![1, 2]), (1, vec![2, 1])];
    let topic_id = make(&mut controller, NewTopic { assignments, ..new_topic("t", -1, -1) }).topic_id;
    let alone =
        make(&mut controller, NewTopic { assignments: vec![(0, vec![1])], ..new_topic("alone", -1, -1) }).topic_id;
    let partitions = vec![(topic_id, 0), (topic_id, 1), (alone, 0)];
    let broker_epoch = Some(epoch(&controller, 1));
    let ask =
        RaiseLeaderEpochs { broker_id: 1, broker_epoch, partitions, above: -1, has_crashed: true, was_synced: false };
    controller.handle(0, Request::RaiseLeaderEpochs(ask));
    let seen = |topic_id, index| {
        let now = controller.tip().partition(topic_id, index).expect("made");
        (now.leader, now.leader_epoch, now.isr().to_vec(), now.elr().to_vec())
    };
    assert_eq!(seen(topic_id, 0), (2, 1, vec![2], vec![]));
    assert_eq!(seen(topic_id, 1), (2, 0, vec![2], vec![]));
    assert_eq!(seen(alone, 0), (1, 1, vec![1], vec![]), "nobody else has them");
}

/// Broker 1 has crashed and is back, as the controller again, before anybody took it out: it leads what broker 2 and 3 have as well.
fn back_from_a_crash() -> Controller {
    let mut before = with_brokers(1, 3, false);
    make(&mut before, NewTopic { assignments: vec![(0, vec![1, 2, 3])], ..new_topic("t", -1, -1) });
    let mut controller = Controller::new(1, 2, before.tip().clone(), Rules::default());
    let incarnation_id = uuid::Uuid::from_u128(7);
    let own = Activate { node_id: 1, cluster_id: "cluster".to_owned(), incarnation_id, ..Activate::default() };
    controller.handle(1, Request::Activate(own));
    controller.handle(1, Request::RegisterBroker(register(1, 7, None)));
    wait(&mut controller, 0);
    assert_eq!((partition(controller.tip()).leader, is_fenced(&controller, 1)), (1, false));
    controller
}

/// Broker 1 says that it has crashed. Who leads then, who is in sync, and who eligible.
fn gives_way(controller: &mut Controller) -> (i32, Vec<i32>, Vec<i32>) {
    let request = RaiseLeaderEpochs {
        broker_id: 1,
        broker_epoch: Some(epoch(controller, 1)),
        partitions: vec![(controller.tip().topic("t").expect("made").id, 0)],
        above: -1,
        has_crashed: true,
        was_synced: true,
    };
    controller.handle(0, Request::RaiseLeaderEpochs(request));
    let now = partition(controller.tip());
    (now.leader, now.isr().to_vec(), now.elr().to_vec())
}

/// What is damaged at the end of its log it has cut off, and would have the others cut off as well.
#[test]
fn a_controller_that_crashed_leaves_what_it_led_to_others_that_live() {
    let mut controller = back_from_a_crash();
    assert_eq!(gives_way(&mut controller), (1, vec![1, 2, 3], vec![]), "they may have crashed as well");
    beat(&mut controller, 100, heartbeat(3)).expect("it is registered");
    assert_eq!(gives_way(&mut controller), (2, vec![2, 3], vec![]));
    assert_eq!(partition(controller.tip()).leader_epoch, 1);
}

#[test]
fn who_crashed_stays_eligible_where_the_others_are_too_few_to_acknowledge() {
    let mut controller = back_from_a_crash();
    set_min(&mut controller, ConfigResource::Topic("t".to_owned()), "3");
    beat(&mut controller, 100, heartbeat(2)).expect("it is registered");
    assert_eq!(gives_way(&mut controller), (2, vec![2, 3], vec![1]));
}

#[test]
fn after_a_power_cut_what_is_left_leads() {
    let mut controller = back_from_a_crash();
    live(&mut controller, 0, SESSION_MS, &[]);
    assert!(is_fenced(&controller, 2) && is_fenced(&controller, 3));
    assert_eq!(gives_way(&mut controller), (1, vec![1], vec![]));
}

#[test]
fn the_default_of_all_brokers_counts_where_a_topic_says_nothing() {
    let mut controller = cluster();
    set_min(&mut controller, ConfigResource::Broker(None), "3");
    let unready = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(2)(image) };
    beat(&mut controller, 0, unready).expect("it is registered");
    assert_eq!(partition(controller.tip()).elr(), [2]);
    set_min(&mut controller, ConfigResource::Broker(None), "2");
    assert_eq!(partition(controller.tip()).elr(), [] as [i32; 0]);
}

fn epoch(controller: &Controller, id: i32) -> i64 {
    controller.tip().broker(id).expect("registered").epoch
}

fn alter(controller: &mut Controller, request: &AlterPartition) -> Result<(), i16> {
    match controller.handle(1, Request::AlterPartition(request.clone())).response {
        Response::AlterPartition(result) => result.map_err(|e| e.code().code()),
        other => panic!("{other:?}"),
    }
}

/// It still fetches, so its leader finds it in sync until the last entry has fenced it.
#[test]
fn a_leader_takes_nobody_back_who_is_leaving() {
    let mut controller = cluster();
    let committed = controller.tip().clone();
    let leave = BrokerHeartbeat { want_shut_down: true, ..heartbeat(3)(&committed) };
    controller.heartbeat(0, &committed, leave).expect("it is registered");
    controller.tick(HANDOVER_MS);
    assert!(partition(controller.tip()).isr() == [2, 1] && !is_fenced(&controller, 3));
    let ask = AlterPartition {
        broker_id: 2,
        broker_epoch: epoch(&controller, 2),
        topic_id: controller.tip().topic("t").expect("made").id,
        partition: 0,
        leader_epoch: 0,
        partition_epoch: 1,
        isr: vec![(2, -1), (3, epoch(&controller, 3)), (1, epoch(&controller, 1))],
    };
    assert_eq!(alter(&mut controller, &ask), Err(107));
    // It stays after all.
    beat(&mut controller, HANDOVER_MS, heartbeat(3)).expect("it is registered");
    assert_eq!(alter(&mut controller, &ask), Ok(()));
}

#[test]
fn a_leader_changes_its_isr_under_the_epochs_that_hold() {
    let mut controller = cluster();
    let topic_id = controller.tip().topic("t").expect("made").id;
    let ask = AlterPartition {
        broker_id: 2,
        broker_epoch: epoch(&controller, 2),
        topic_id,
        partition: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        isr: vec![(2, -1), (3, epoch(&controller, 3))],
    };
    let refused = [
        (AlterPartition { broker_epoch: 0, ..ask.clone() }, 77),
        (AlterPartition { topic_id: uuid::Uuid::nil(), ..ask.clone() }, 100),
        (AlterPartition { partition: 1, ..ask.clone() }, 3),
        (AlterPartition { leader_epoch: 1, ..ask.clone() }, 74),
        (AlterPartition { partition_epoch: 1, ..ask.clone() }, 95),
        (AlterPartition { broker_id: 3, broker_epoch: epoch(&controller, 3), ..ask.clone() }, 42),
        (AlterPartition { isr: vec![(3, -1)], ..ask.clone() }, 42),
        (AlterPartition { isr: vec![(2, -1), (2, -1)], ..ask.clone() }, 42),
        (AlterPartition { isr: vec![(2, -1), (9, -1)], ..ask.clone() }, 42),
        (AlterPartition { isr: vec![(2, -1), (3, 0)], ..ask.clone() }, 107),
    ];
    for (request, code) in refused {
        assert_eq!(alter(&mut controller, &request), Err(code), "{request:?}");
    }
    assert_eq!(partition(controller.tip()).isr(), [2, 3, 1]);
    assert_eq!(alter(&mut controller, &ask), Ok(()));
    let now = partition(controller.tip());
    assert_eq!((now.isr(), now.leader, now.leader_epoch, now.partition_epoch), (&[2, 3][..], 2, 0, 1));
    assert_eq!(alter(&mut controller, &ask), Err(95), "the same once more");
}

/// Each entry leaves metadata in order, and none is large. When the controller dies in between, the next one finds the
/// rest.
#[test]
fn fencing_a_broker_in_100_000_isrs_takes_several_entries_and_survives_its_controller() {
    let mut controller = with_brokers(1, 3, false);
    for number in 0..10 {
        make(&mut controller, new_topic(&format!("t{number}"), 10_000, 3));
    }
    let in_sync = |image: &Image| {
        let partitions = || image.topics().flat_map(|topic| topic.partitions());
        assert!(partitions().all(|partition| partition.isr().contains(&partition.leader)));
        partitions().filter(|partition| partition.isr().contains(&2)).count()
    };
    assert_eq!(in_sync(controller.tip()), 100_000);
    let leave = |image: &Image| BrokerHeartbeat { want_fence: true, ..heartbeat(2)(image) };
    let (mut left, mut entries) = (100_000, 0);
    while !is_fenced(&controller, 2) {
        if entries % 3 == 0 {
            controller = Controller::new(1, 2 + entries, controller.tip().clone(), Rules::default());
            let committed = controller.tip().clone();
            controller.heartbeat(0, &committed, leave(&committed)).expect("it is registered");
        }
        let records = controller.tick(0).records;
        assert!(records.iter().map(Record::encoded_len).sum::<usize>() < 600_000);
        let now_left = in_sync(controller.tip());
        assert!(now_left < left || (left == 0 && is_fenced(&controller, 2)), "{left} left after {entries} entries");
        (left, entries) = (now_left, entries + 1);
    }
    assert!((8..40).contains(&entries), "{entries} entries");
    assert_eq!(controller.tip().load(2).leaders, 0);
}

/// Brokers 1 to 3 say how their disks are. Who is told that it is relieved.
fn disks(controller: &mut Controller, states: [DiskState; 3]) -> Vec<i32> {
    let mut tell = |(id, disk)| {
        let answer = beat(controller, 0, |image| BrokerHeartbeat { disk, ..heartbeat(id)(image) });
        answer.expect("it is registered").is_relieved.then_some(id)
    };
    (1..).zip(states).filter_map(&mut tell).for_each(drop);
    (1..).zip(states).filter_map(tell).collect()
}

#[test]
fn others_lead_for_a_broker_that_is_short_of_space_and_go_on_without_one_that_has_none() {
    use DiskState::{Full, Low, Writable};
    let mut controller = cluster();
    for (disk, relieved, isr) in [(Low, &[][..], &[2, 3, 1][..]), (Full, &[2], &[3, 1]), (Writable, &[], &[3, 1])] {
        assert_eq!(disks(&mut controller, [Writable, disk, Writable]), relieved);
        let now = partition(controller.tip());
        assert_eq!((now.leader, now.isr(), is_fenced(&controller, 2)), (3, isr, disk == Full), "{disk:?}");
    }
}

#[test]
fn brokers_whose_disks_fill_up_together_go_on_serving() {
    let mut controller = cluster();
    assert!(disks(&mut controller, [DiskState::Full; 3]).is_empty());
    assert!((1..=3).all(|id| !is_fenced(&controller, id)));
    assert_eq!(partition(controller.tip()).leader, 2);
}
