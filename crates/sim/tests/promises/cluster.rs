//! Several brokers in one world, where each has a fate of its own.

use std::time::Duration;

use crate::client::{Client, numbered};
use chronik_env::sim_disk::Cut;
use chronik_protocol::messages::MetadataRequest;
use chronik_sim::cluster::{Options, name};
use chronik_sim::script::{Brokers, SCRIPT, simulate};
use tokio::time::timeout;

const BROKERS: usize = 3;

async fn client(brokers: &Brokers, node: usize) -> Client {
    Client::new(brokers.connect(node).await)
}

/// Whether a broker takes a record of topic `t` and says so within a second.
async fn answers(brokers: &Brokers, node: usize) -> bool {
    let produce = async { client(brokers, node).await.produce("t", -1, "value").await };
    timeout(Duration::from_secs(1), produce).await.is_ok()
}

async fn answering(brokers: &Brokers) -> [bool; BROKERS] {
    [answers(brokers, 0).await, answers(brokers, 1).await, answers(brokers, 2).await]
}

#[test]
fn what_happens_to_one_broker_happens_to_no_other() {
    let script = async |brokers: Brokers| {
        for node in 0..BROKERS {
            client(&brokers, node).await.create("t", &[]).await;
        }
        assert_eq!(answering(&brokers).await, [true; BROKERS]);
        brokers.change(|cluster| cluster.pause(0)).await;
        brokers.change(|cluster| cluster.cut(SCRIPT, &name(1))).await;
        assert_eq!(answering(&brokers).await, [false, false, true]);
        brokers.change(|cluster| cluster.resume(0)).await;
        brokers.change(|cluster| cluster.mend(SCRIPT, &name(1))).await;
        brokers.change(|cluster| cluster.crash(2, Cut::Nothing)).await;
        assert_eq!(answering(&brokers).await, [true, true, false]);
        brokers.change(|cluster| cluster.start(2)).await;
        brokers.stop(1).await;
        assert_eq!(answering(&brokers).await, [true, false, true]);
    };
    simulate(BROKERS, Options::of("three brokers"), script).unwrap();
}

#[test]
fn who_is_not_heard_has_done_it_all_the_same() {
    let script = async |brokers: Brokers| {
        let mut early = client(&brokers, 1).await;
        early.create("t", &[]).await;
        brokers.change(|cluster| cluster.cut_one_way(&name(1), SCRIPT)).await;
        assert!(timeout(Duration::from_secs(1), early.produce("t", -1, "value")).await.is_err());
        brokers.change(|cluster| cluster.mend(SCRIPT, &name(1))).await;
        assert_eq!(client(&brokers, 1).await.read_all("t").await, ["value"]);
    };
    simulate(BROKERS, Options::of("a broker that is not heard"), script).unwrap();
}

#[test]
fn a_power_cut_leaves_what_was_acknowledged_and_another_disk_nothing() {
    let script = async |brokers: Brokers| {
        let values = numbered("value", 0..5);
        for node in 0..BROKERS {
            let mut client = client(&brokers, node).await;
            client.create("t", &[]).await;
            client.produce_all("t", &values).await;
        }
        brokers.change(|cluster| (0..BROKERS).for_each(|node| cluster.crash(node, Cut::Nothing))).await;
        brokers.change(|cluster| cluster.replace_disk(1, chronik_env::sim_disk::SimDisk::new(1))).await;
        brokers.change(|cluster| (0..BROKERS).for_each(|node| cluster.start(node))).await;
        assert_eq!(client(&brokers, 0).await.read_all("t").await, values);
        assert_eq!(client(&brokers, 1).await.try_create("t", &[]).await, 0, "it is new there");
        assert_eq!(client(&brokers, 2).await.read_all("t").await, values);
    };
    simulate(BROKERS, Options::of("a power cut"), script).unwrap();
}

#[test]
fn clients_are_told_names_that_lead_to_each_broker() {
    let script = async |brokers: Brokers| {
        for node in 0..BROKERS {
            let told = client(&brokers, node).await.call(&MetadataRequest::default(), 7).await;
            let told: Vec<_> = told.brokers.iter().map(|broker| (broker.node_id.0, broker.host.to_string())).collect();
            assert_eq!(told, [(node as i32 + 1, name(node))]);
        }
    };
    simulate(BROKERS, Options::of("names"), script).unwrap();
}
