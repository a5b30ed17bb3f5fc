//! Tests that killing, pausing, wiping or restarting nodes neither loses acknowledged metadata nor splits the cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::support::conn::{Conn, WireError};
use crate::support::errors::NONE;
use crate::support::requests::{API_VERSIONS, NewTopic};
use crate::support::responses::Metadata;

use crate::cluster::client::*;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

/// Creates one topic through each node, named `{prefix}-{id}`.
fn create_through_each(nodes: &Nodes, prefix: &str) {
    for id in nodes.ids() {
        create(nodes.address(id), &NewTopic::new(&format!("{prefix}-{id}"), 1));
    }
}

/// Asserts that the cluster ID and topics are unchanged and that new topics can be created.
fn assert_cluster_intact(nodes: &Nodes, before: &Metadata) {
    let after = agreed_metadata(nodes);
    assert_eq!((&after.cluster_id, topic_names(&after)), (&before.cluster_id, topic_names(before)));
    create_through_each(nodes, "after");
    assert_eq!(topic_names(&agreed_metadata(nodes)).len(), topic_names(before).len() + 3);
}

#[test]
fn nothing_acknowledged_is_lost_when_the_controller_is_killed() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let controller = agreed_metadata(&nodes).controller_id;
    let survivor = nodes.address(controller % 3 + 1);
    let acknowledged = Mutex::new(Vec::new());
    let acknowledged = || acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
    let should_stop = AtomicBool::new(false);
    let wait_for_progress = || {
        let before = acknowledged().len();
        eventually("topics are created", || {
            let now = acknowledged().len();
            if now < before + 10 { Err(format!("{before} before, {now} now")) } else { Ok(()) }
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // A topic whose creation failed or timed out may or may not exist, so only successes are recorded.
            for name in (0..).map(|n| format!("t{n:05}")).take_while(|_| !should_stop.load(Ordering::Relaxed)) {
                if let Ok(NONE) = try_create(survivor, &name) {
                    acknowledged().push(name);
                }
            }
        });
        // Dropping the guard stops the thread that creates topics, even if a wait below times out and panics.
        let _stop_guard = SetOnDrop(&should_stop);
        wait_for_progress();
        nodes.kill(controller);
        wait_for_progress();
        nodes.start_all();
        wait_for_progress();
    });
    let metadata = agreed_metadata(&nodes);
    let names = topic_names(&metadata);
    let lost: Vec<_> =
        acknowledged().iter().filter(|name| names.binary_search(&name.as_str()).is_err()).cloned().collect();
    assert!(lost.is_empty(), "acknowledged topics {lost:?} were lost, out of {}", acknowledged().len());
}

/// A node without a majority must reject metadata changes, whether it was the controller or a follower.
#[test]
fn minority_rejects_metadata_changes() {
    let nodes = Nodes::start(3, SHORT_SESSIONS);
    for is_controller in [true, false] {
        let controller = agreed_metadata(&nodes).controller_id;
        let isolated = if is_controller { controller } else { controller % 3 + 1 };
        let other_nodes = || nodes.ids().filter(|id| *id != isolated);
        other_nodes().for_each(|id| nodes.pause(id));
        match try_create(nodes.address(isolated), &format!("by-controller-{is_controller}")) {
            Ok(NONE) => panic!("node {isolated} acknowledged a topic without a majority"),
            Ok(_) | Err(WireError::TimedOut(_)) => {}
            Err(e) => panic!("node {isolated}: {e}"),
        }
        other_nodes().for_each(|id| nodes.resume(id));
        agreed_metadata(&nodes);
        create_through_each(&nodes, &format!("after-{is_controller}"));
    }
    agreed_metadata(&nodes);
}

#[test]
fn wiped_node_rejoins_the_cluster() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    create_through_each(&nodes, "before");
    let before = agreed_metadata(&nodes);
    // The test wipes node 1, because it is the node that would bootstrap a new cluster if all data directories were
    // empty.
    nodes.kill(1);
    nodes.wipe(1);
    nodes.start_all();
    assert_cluster_intact(&nodes, &before);
}

#[test]
fn cluster_survives_a_full_restart() {
    let mut nodes = Nodes::start(3, &[]);
    create_through_each(&nodes, "before");
    let before = agreed_metadata(&nodes);
    nodes.stop_all();
    nodes.start_all();
    assert_cluster_intact(&nodes, &before);
}

/// A process started on a copy of a running node's data directory must exit. Otherwise, it would take over that node's
/// registration and partitions.
#[test]
fn node_with_copied_data_directory_refuses_to_start() {
    let nodes = Nodes::start(3, SHORT_SESSIONS);
    create_through_each(&nodes, "before");
    for joins in [true, false] {
        let (succeeded, output) = nodes.run_copy(2, joins);
        assert!(!succeeded && output.contains("copy of this node's data directory"), "{output}");
        create_through_each(&nodes, &format!("after-{joins}"));
    }
    assert_eq!(topic_names(&agreed_metadata(&nodes)).len(), 9);
}

#[test]
fn standalone_node_grows_into_a_cluster() {
    let nodes = Nodes::grow(3, |address| create(address, &NewTopic::new("of-old", 3)));
    create_through_each(&nodes, "new");
    assert_eq!(topic_names(&agreed_metadata(&nodes)).len(), 4);
}

#[test]
fn isolated_node_disconnects_clients_but_accepts_new_ones() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let mut client = Conn::open(nodes.address(1)).expect("connection should open");
    client.call(API_VERSIONS, 0, &[]).expect("request should get a response");
    [2, 3].into_iter().for_each(|id| nodes.pause(id));
    eventually("the connection is closed", || client.call(API_VERSIONS, 0, &[]).err().ok_or("still open".to_owned()));
    assert!(!nodes.is_ready(1));
    call(nodes.address(1), API_VERSIONS, 0, &[]).expect("request should get a response");
    [2, 3].into_iter().for_each(|id| nodes.resume(id));
    // All nodes are already running, so this only waits until they are ready.
    nodes.start_all();
}
