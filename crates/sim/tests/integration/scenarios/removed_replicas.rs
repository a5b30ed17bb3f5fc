//! Tests what remains of a replica that is reassigned while its node is running.

use std::path::Path;

use chronik_env::fs::Disk;
use chronik_sim::cluster::name;
use chronik_sim::files::read_files;
use chronik_sim::script::Brokers;
use tokio::time::{Duration, sleep};

use crate::scenarios::client::Client;
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster, until_fenced, wait_for};
use crate::scenarios::tombstones::reassign;

/// Waits until the node has removed its replica, and returns the saved batches as text.
async fn saved_after_removal(brokers: &Brokers, node: usize) -> String {
    let disk = brokers.with_cluster(move |cluster| cluster.disk(node)).await;
    let removed = async {
        while disk.exists(Path::new("/data/t-0")).expect("the disk should be healthy") {
            sleep(Duration::from_millis(10)).await;
        }
    };
    wait_for(brokers, "the replica is removed", removed).await;

    let dirs = disk.names(Path::new("/data/diverged")).unwrap_or_default();
    let files = dirs.iter().flat_map(|dir| read_files(&disk, &format!("/data/diverged/{dir}")));
    files.map(|(_, bytes)| String::from_utf8_lossy(&bytes).into_owned()).collect()
}

#[test]
fn leader_that_is_replaced_while_cut_off_saves_only_its_unreplicated_records() {
    run_cluster(async |brokers, [controller, leader, follower]| {
        let mut client = create_replicated_topic(&brokers, &[leader, follower, controller]).await;
        for other in [controller, follower] {
            brokers.with_cluster(move |cluster| cluster.partition(&name(leader), &name(other))).await;
        }
        assert_eq!(client.produce("t", 1, "unreplicated").await, (0, 1));
        until_fenced(&brokers, controller, leader).await;
        let mut admin = Client::new(brokers.connect(controller).await);
        reassign(&brokers, &mut admin, &[controller, follower]).await;

        for other in [controller, follower] {
            brokers.with_cluster(move |cluster| cluster.heal_link(&name(leader), &name(other))).await;
        }
        let saved = saved_after_removal(&brokers, leader).await;
        assert!(saved.contains("unreplicated") && !saved.contains("first"), "{saved:?}");
    });
}

#[test]
fn ordinary_reassignment_leaves_no_records_behind() {
    run_cluster(async |brokers, nodes| {
        let mut client = create_replicated_topic(&brokers, &nodes).await;
        reassign(&brokers, &mut client, &nodes[1..2]).await;
        for node in [nodes[0], nodes[2]] {
            assert_eq!(saved_after_removal(&brokers, node).await, "");
        }
    });
}
