//! Tests of the simulator's fault injection, using several standalone brokers in one simulation.

use std::time::Duration;

use crate::scenarios::client::{Client, numbered};
use chronik_env::sim_disk::CrashMode;
use chronik_protocol::messages::MetadataRequest;
use chronik_sim::cluster::{Options, name};
use chronik_sim::script::{Brokers, SCRIPT, simulate};
use tokio::time::timeout;

const BROKERS: usize = 3;

async fn client(brokers: &Brokers, node: usize) -> Client {
    Client::new(brokers.connect(node).await)
}

/// Returns whether the broker responds to a Produce request for topic `t` within one second.
async fn responds(brokers: &Brokers, node: usize) -> bool {
    let produce = async { client(brokers, node).await.produce("t", -1, "value").await };
    timeout(Duration::from_secs(1), produce).await.is_ok()
}

async fn responding(brokers: &Brokers) -> [bool; BROKERS] {
    [responds(brokers, 0).await, responds(brokers, 1).await, responds(brokers, 2).await]
}

#[test]
fn fault_on_one_broker_does_not_affect_other_brokers() {
    let script = async |brokers: Brokers| {
        for node in 0..BROKERS {
            client(&brokers, node).await.create("t", &[]).await;
        }
        assert_eq!(responding(&brokers).await, [true; BROKERS]);
        brokers.with_cluster(|cluster| cluster.pause(0)).await;
        brokers.with_cluster(|cluster| cluster.partition(SCRIPT, &name(1))).await;
        assert_eq!(responding(&brokers).await, [false, false, true]);
        brokers.with_cluster(|cluster| cluster.resume(0)).await;
        brokers.with_cluster(|cluster| cluster.heal_link(SCRIPT, &name(1))).await;
        brokers.with_cluster(|cluster| cluster.crash(2, CrashMode::KeepNone)).await;
        assert_eq!(responding(&brokers).await, [true, true, false]);
        brokers.with_cluster(|cluster| cluster.start(2)).await;
        brokers.stop(1).await;
        assert_eq!(responding(&brokers).await, [true, false, true]);
    };
    simulate(BROKERS, Options::new("three brokers"), script).unwrap();
}

#[test]
fn produce_takes_effect_although_its_response_is_dropped() {
    let script = async |brokers: Brokers| {
        let mut early = client(&brokers, 1).await;
        early.create("t", &[]).await;
        brokers.with_cluster(|cluster| cluster.partition_one_way(&name(1), SCRIPT)).await;
        assert!(timeout(Duration::from_secs(1), early.produce("t", -1, "value")).await.is_err());
        brokers.with_cluster(|cluster| cluster.heal_link(SCRIPT, &name(1))).await;
        assert_eq!(client(&brokers, 1).await.read_all("t").await, ["value"]);
    };
    simulate(BROKERS, Options::new("one-way network partition"), script).unwrap();
}

#[test]
fn request_is_retransmitted_after_a_partition_heals() {
    let script = async |brokers: Brokers| {
        let mut client = client(&brokers, 0).await;
        client.create("t", &[]).await;
        brokers.with_cluster(|cluster| cluster.partition(SCRIPT, &name(0))).await;
        let started = tokio::time::Instant::now();
        let heal = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            brokers.with_cluster(|cluster| cluster.heal_link(SCRIPT, &name(0))).await;
        };
        assert_eq!(tokio::join!(client.produce("t", -1, "value"), heal).0, (0, 0));
        // The retransmissions follow after 200, 600 and 1,400 ms.
        assert!((1_400..1_800).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    };
    simulate(1, Options::new("retransmission"), script).unwrap();
}

#[test]
fn acked_records_survive_power_loss_but_not_disk_replacement() {
    let script = async |brokers: Brokers| {
        let values = numbered("value", 0..5);
        for node in 0..BROKERS {
            let mut client = client(&brokers, node).await;
            client.create("t", &[]).await;
            client.produce_all("t", &values).await;
        }
        brokers.with_cluster(|cluster| (0..BROKERS).for_each(|node| cluster.crash(node, CrashMode::KeepNone))).await;
        brokers.with_cluster(|cluster| cluster.replace_disk(1, chronik_env::sim_disk::SimDisk::new(1))).await;
        brokers.with_cluster(|cluster| (0..BROKERS).for_each(|node| cluster.start(node))).await;
        assert_eq!(client(&brokers, 0).await.read_all("t").await, values);
        assert_eq!(
            client(&brokers, 1).await.try_create("t", &[]).await,
            0,
            "the topic should not exist on the replaced disk"
        );
        assert_eq!(client(&brokers, 2).await.read_all("t").await, values);
    };
    simulate(BROKERS, Options::new("power loss"), script).unwrap();
}

#[test]
fn each_broker_advertises_its_own_host_name() {
    let script = async |brokers: Brokers| {
        for node in 0..BROKERS {
            let response = client(&brokers, node).await.call(&MetadataRequest::default(), 7).await;
            let advertised: Vec<_> =
                response.brokers.iter().map(|broker| (broker.node_id.0, broker.host.to_string())).collect();
            assert_eq!(advertised, [(node as i32 + 1, name(node))]);
        }
    };
    simulate(BROKERS, Options::new("advertised host names"), script).unwrap();
}
