//! Several brokers in one world, where each has a fate of its own.

use std::time::Duration;

use crate::client::{Client, numbered};
use chronik_env::sim_disk::Cut;
use chronik_protocol::messages::{InitProducerIdRequest, MetadataRequest};
use chronik_sim::cluster::{Cluster, Options, PORT, name};
use chronik_sim::script::{Brokers, SCRIPT, simulate};
use tokio::time::timeout;

const BROKERS: usize = 3;
const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;

/// Runs a script against three brokers that share their metadata, once they serve. It is given the controller and another one. Returns the trace.
pub fn among_three(script: impl AsyncFnOnce(Brokers, usize, usize) + 'static) -> Vec<String> {
    let all = [0, 1, 2].map(|node| format!("{}:{PORT}", name(node))).join(",");
    let options = Options { settings: &[("controller.quorum.bootstrap.servers", &all)], ..Options::of("a quorum") };
    let script = async |brokers: Brokers| {
        for node in 0..3 {
            brokers.started(node).await.expect("it starts");
        }
        let leads = |cluster: &mut Cluster| cluster.controllers()().iter().position(|one| one.log().leader().is_here);
        let controller = brokers.change(leads).await.expect("a controller");
        script(brokers, controller, (controller + 1) % 3).await;
    };
    simulate(3, options, script).unwrap()
}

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

/// The broker's metadata stand still, so that the first producer waits. Each further one waited for 20 seconds more than the one before.
#[test]
fn producers_do_not_queue_up_behind_a_block_of_ids_that_does_not_come() {
    among_three(async |brokers, _, slow| {
        let init = InitProducerIdRequest::default().with_transactional_id(None);
        let (mut first, mut second) = (brokers.connect(slow).await, brokers.connect(slow).await);
        brokers.change(move |cluster| cluster.machine(slow).set_disk_delay(Duration::from_secs(60))).await;
        first.send(&init, 4).await.expect("a connection");
        tokio::time::sleep(Duration::from_millis(100)).await;
        let answer = timeout(Duration::from_secs(5), second.call(&init, 4)).await.expect("in time");
        assert_eq!(answer.expect("an answer").error_code, COORDINATOR_LOAD_IN_PROGRESS);
    });
}
