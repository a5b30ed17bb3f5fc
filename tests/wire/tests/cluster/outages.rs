//! Nodes are killed, halted, emptied and stopped: what was acknowledged stays, and there is one cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use chronik_wire_tests::conn::{Conn, WireError};
use chronik_wire_tests::errors::NONE;
use chronik_wire_tests::requests::{API_VERSIONS, NewTopic};
use chronik_wire_tests::responses::Metadata;

use crate::client::*;
use crate::nodes::{Nodes, SHORT_SESSIONS};

/// Creates a topic through each node, whose names begin with `prefix`.
fn create_through_each(nodes: &Nodes, prefix: &str) {
    for id in nodes.ids() {
        create(nodes.address(id), &NewTopic::new(&format!("{prefix}-{id}"), 1));
    }
}

/// It is the same cluster, with all that it had, and takes more.
fn check_goes_on(nodes: &Nodes, before: &Metadata) {
    let after = agreed_metadata(nodes);
    assert_eq!((&after.cluster_id, names(&after)), (&before.cluster_id, names(before)));
    create_through_each(nodes, "after");
    assert_eq!(names(&agreed_metadata(nodes)).len(), names(before).len() + 3);
}

#[test]
fn nothing_acknowledged_is_lost_when_the_controller_is_killed() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let controller = agreed_metadata(&nodes).controller_id;
    let survivor = nodes.address(controller % 3 + 1);
    let acknowledged = Mutex::new(Vec::new());
    let acknowledged = || acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
    let is_over = AtomicBool::new(false);
    let more_are_created = || {
        let before = acknowledged().len();
        eventually("topics are created", || {
            let now = acknowledged().len();
            if now < before + 10 { Err(format!("{before} before, {now} now")) } else { Ok(()) }
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // What is refused or not answered may be there or not.
            for name in (0..).map(|n| format!("t{n:05}")).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                if let Ok(NONE) = try_create(survivor, &name) {
                    acknowledged().push(name);
                }
            }
        });
        // Also where a wait below gives up.
        let _over = SetAtEnd(&is_over);
        more_are_created();
        nodes.kill(controller);
        more_are_created();
        nodes.start_all();
        more_are_created();
    });
    let metadata = agreed_metadata(&nodes);
    let names = names(&metadata);
    let lost: Vec<_> =
        acknowledged().iter().filter(|name| names.binary_search(&name.as_str()).is_err()).cloned().collect();
    assert!(lost.is_empty(), "{lost:?} of {} are lost", acknowledged().len());
}

/// The one that is left was the controller, or was not.
#[test]
fn a_minority_refuses_changes() {
    let nodes = Nodes::start(3, SHORT_SESSIONS);
    for is_controller in [true, false] {
        let controller = agreed_metadata(&nodes).controller_id;
        let left = if is_controller { controller } else { controller % 3 + 1 };
        let others = || nodes.ids().filter(|id| *id != left);
        others().for_each(|id| nodes.pause(id));
        match try_create(nodes.address(left), &format!("by-controller-{is_controller}")) {
            Ok(NONE) => panic!("node {left} acknowledges a topic that it alone knows"),
            Ok(_) | Err(WireError::TimedOut(_)) => {}
            Err(e) => panic!("node {left}: {e}"),
        }
        others().for_each(|id| nodes.resume(id));
        agreed_metadata(&nodes);
        create_through_each(&nodes, &format!("after-{is_controller}"));
    }
    agreed_metadata(&nodes);
}

#[test]
fn a_node_whose_disk_was_emptied_comes_back() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    create_through_each(&nodes, "before");
    let before = agreed_metadata(&nodes);
    // Of new nodes the first begins a cluster.
    nodes.kill(1);
    nodes.empty(1);
    nodes.start_all();
    check_goes_on(&nodes, &before);
}

#[test]
fn all_nodes_stopped_and_started_go_on() {
    let mut nodes = Nodes::start(3, &[]);
    create_through_each(&nodes, "before");
    let before = agreed_metadata(&nodes);
    nodes.stop_all();
    nodes.start_all();
    check_goes_on(&nodes, &before);
}

/// Whoever answers under a node's identity would take its place, and its partitions with it.
#[test]
fn a_copied_data_directory_is_refused_and_harms_nobody() {
    let nodes = Nodes::start(3, SHORT_SESSIONS);
    create_through_each(&nodes, "before");
    for joins in [true, false] {
        let (is_good, said) = nodes.run_copy(2, joins);
        assert!(!is_good && said.contains("copy of this node's data directory"), "{said}");
        create_through_each(&nodes, &format!("after-{joins}"));
    }
    assert_eq!(names(&agreed_metadata(&nodes)).len(), 9);
}

#[test]
fn a_node_that_ran_alone_becomes_the_first_of_several() {
    let nodes = Nodes::grow(3, |alone| create(alone, &NewTopic::new("of-old", 3)));
    create_through_each(&nodes, "new");
    assert_eq!(names(&agreed_metadata(&nodes)).len(), 4);
}

#[test]
fn a_node_that_hears_no_other_sends_its_clients_on_and_serves_those_who_come_back() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let mut client = Conn::open(nodes.address(1)).expect("it listens");
    client.call(API_VERSIONS, 0, &[]).expect("an answer");
    [2, 3].into_iter().for_each(|id| nodes.pause(id));
    eventually("the connection ends", || client.call(API_VERSIONS, 0, &[]).err().ok_or("it is served".to_owned()));
    assert!(!nodes.is_ready(1));
    call(nodes.address(1), API_VERSIONS, 0, &[]).expect("an answer");
    [2, 3].into_iter().for_each(|id| nodes.resume(id));
    // Waits until all are ready.
    nodes.start_all();
}
