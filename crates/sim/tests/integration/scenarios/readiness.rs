//! Tests `/readyz` and `/safe-to-stop` during restarts of a three-node cluster.

use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_metadata::Image;
use chronik_sim::cluster::name;
use chronik_sim::script::Brokers;
use tokio::time::{Duration, sleep};

use crate::scenarios::client::{Client, http_get};
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster_with, until, until_fenced, wait_for};

const SETTINGS: [(&str, &str); 2] = [("http.listener", "0.0.0.0:9644"), ("min.insync.replicas", "2")];

async fn get(brokers: &Brokers, node: usize, path: &str) -> (u16, String) {
    http_get(brokers.dial(node, 9644).await, path).await
}

async fn until_response(brokers: &Brokers, node: usize, path: &str, expected: (u16, &str)) {
    let responds = async {
        while get(brokers, node, path).await != (expected.0, format!("{}\n", expected.1)) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    wait_for(brokers, &format!("{path} of {} returns {expected:?}", name(node)), responds).await;
}

#[test]
fn restarted_node_is_ready_only_after_it_has_rejoined_the_isr() {
    run_cluster_with(&SETTINGS, async |brokers, [controller, leader, follower]| {
        create_replicated_topic(&brokers, &[leader, follower, controller]).await;
        until_response(&brokers, leader, "/safe-to-stop", (200, "safe to stop")).await;
        brokers.with_cluster(move |cluster| cluster.crash(follower, CrashMode::KeepAll)).await;
        until_fenced(&brokers, controller, follower).await;
        let consequences = "the cluster would have no controller, because no majority of the voters would be running\n\
                            t-0 would reject writes with acks=all, because of min.insync.replicas";
        until_response(&brokers, leader, "/safe-to-stop", (503, consequences)).await;

        brokers.with_cluster(move |cluster| cluster.start(follower)).await;
        brokers.with_cluster(move |cluster| cluster.partition(&name(follower), &name(leader))).await;
        until_response(&brokers, follower, "/readyz", (503, "catching up: 1 replicas are not in sync")).await;
        let (status, body) = get(&brokers, leader, "/safe-to-stop").await;
        assert!(status == 503 && body.starts_with("t-0 would reject writes"), "{body}");
        brokers.with_cluster(move |cluster| cluster.heal_link(&name(follower), &name(leader))).await;
        until_response(&brokers, follower, "/readyz", (200, "ready")).await;
        assert_eq!(get(&brokers, leader, "/safe-to-stop").await.0, 200);
    });
}

/// This is a rolling update of a StatefulSet whose volumes are not persistent.
#[test]
fn rolling_restart_with_empty_disks_that_waits_for_readiness_loses_nothing() {
    run_cluster_with(&SETTINGS, async |brokers, nodes| {
        create_replicated_topic(&brokers, &nodes).await;
        for node in [nodes, nodes].concat() {
            brokers.stop(node).await;
            brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::KeepAll)).await;
            brokers.with_cluster(move |cluster| cluster.replace_disk_of_member(node, SimDisk::new(7))).await;
            brokers.with_cluster(move |cluster| cluster.start(node)).await;
            until_response(&brokers, node, "/readyz", (200, "ready")).await;
            assert_eq!(get(&brokers, node, "/safe-to-stop").await, (200, "safe to stop\n".to_owned()));
        }
        let mut client = Client::new(brokers.connect(nodes[0]).await);
        wait_for(&brokers, "the record is read", async { while client.fetch("t", 0).await.1 != ["first"] {} }).await;
    });
}

#[test]
fn cold_start_does_not_wait_for_a_partition_without_a_leader() {
    run_cluster_with(&SETTINGS, async |brokers, [survivor, outdated, last]| {
        let mut client = create_replicated_topic(&brokers, &[last, outdated]).await;
        client.alter_config("t", "min.insync.replicas", "1").await;
        brokers.with_cluster(move |cluster| cluster.crash(outdated, CrashMode::KeepNone)).await;
        let is_alone = |image: &Image| image.topic("t").is_some_and(|topic| topic.partitions()[0].isr().len() == 1);
        until(&brokers, survivor, "the ISR has shrunk", is_alone).await;
        for node in [survivor, last] {
            brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::KeepNone)).await;
        }
        brokers.with_cluster(move |cluster| [survivor, outdated].map(|node| cluster.start(node))).await;
        for node in [survivor, outdated] {
            until_response(&brokers, node, "/readyz", (200, "ready")).await;
        }
    });
}

#[test]
fn silent_node_counts_as_down_before_it_is_fenced() {
    let settings = [SETTINGS[0], ("broker.session.timeout.ms", "60000")];
    run_cluster_with(&settings, async |brokers, [controller, leader, follower]| {
        create_replicated_topic(&brokers, &[leader, follower, controller]).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(get(&brokers, leader, "/safe-to-stop").await.0, 200);

        brokers.with_cluster(move |cluster| cluster.pause(follower)).await;
        sleep(Duration::from_secs(4)).await;
        for node in [controller, leader] {
            let (status, body) = get(&brokers, node, "/safe-to-stop").await;
            assert!(status == 503 && body.contains("no majority") && body.contains("t-0 would reject"), "{body}");
        }

        brokers.with_cluster(move |cluster| cluster.resume(follower)).await;
        until_response(&brokers, leader, "/safe-to-stop", (200, "safe to stop")).await;
    });
}
