//! Tests of replicated partitions: fetching from followers (KIP-392), leader hints (KIP-951) and offline replicas.

use crate::support::batch::{Batch, parse_batches};
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses::{self, FetchedPartition};

use crate::cluster::client::*;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const TOPIC: &str = "t";
const RACK_AWARE: &[&str] = &["replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"];

/// Creates a single-partition topic with a replica on each node. Returns its leader and one follower.
fn create_replicated_topic(nodes: &Nodes) -> (i32, i32) {
    create(nodes.address(1), &NewTopic { replication_factor: 3, ..NewTopic::new(TOPIC, 1) });
    let metadata = agreed_metadata(nodes);
    let topic = metadata.topics.iter().find(|topic| topic.name.as_deref() == Some(TOPIC)).expect("topic should exist");
    let leader = topic.partitions[0].2;
    (leader, nodes.ids().find(|id| *id != leader).expect("cluster should have another node"))
}

fn produce_to(nodes: &Nodes, id: i32, value: &[u8]) -> responses::ProducedPartition {
    let request = produce_one(10, Topic::named(TOPIC), 0, &Batch::one(value).encode());
    let response = call(nodes.address(id), PRODUCE, 10, &request).expect("Produce should get a response");
    responses::produce(10, &response).expect("response should parse").remove(0)
}

fn fetch_from(nodes: &Nodes, id: i32, rack: &'static str) -> FetchedPartition {
    let params = FetchParams { rack, max_wait_ms: 100, ..FetchParams::default() };
    let request = fetch(11, params, &[(Topic::named(TOPIC), vec![FetchPartition::at(0, 0)])]);
    let response = call(nodes.address(id), FETCH, 11, &request).expect("Fetch should get a response");
    responses::fetch(11, &response).expect("response should parse").partitions.remove(0)
}

fn values(fetched: &FetchedPartition) -> Vec<Vec<u8>> {
    parse_batches(&fetched.records)
        .expect("record batches should parse")
        .into_iter()
        .flat_map(|batch| batch.values)
        .collect()
}

#[test]
fn a_consumer_reads_from_the_replica_in_its_rack() {
    let nodes = Nodes::start_in_racks(3, RACK_AWARE);
    let (leader, follower) = create_replicated_topic(&nodes);
    assert_eq!(produce_to(&nodes, leader, b"value").error, NONE);
    let racks = ["", "rack-1", "rack-2", "rack-3", "elsewhere"];
    // The leader redirects the consumer only after it has learned the follower's log end offset.
    eventually("the consumer is redirected to the follower", || {
        let fetched = fetch_from(&nodes, leader, racks[follower as usize]);
        assert_eq!(fetched.error, NONE);
        match fetched.preferred_read_replica {
            id if id == follower && fetched.records.is_empty() => Ok(()),
            other => Err(format!("replica {other}, {} bytes", fetched.records.len())),
        }
    });
    eventually("the follower serves the committed record", || {
        let fetched = fetch_from(&nodes, follower, racks[follower as usize]);
        assert_eq!(fetched.error, NONE);
        if values(&fetched) == [b"value"] { Ok(()) } else { Err(format!("{fetched:?}")) }
    });
    for rack in ["", "elsewhere", racks[leader as usize]] {
        let fetched = fetch_from(&nodes, leader, rack);
        assert_eq!((fetched.preferred_read_replica, values(&fetched)), (-1, vec![b"value".to_vec()]), "{rack}");
    }
    assert_eq!(values(&fetch_from(&nodes, follower, "")), [b"value"], "a follower should not require a rack");
}

#[test]
fn follower_returns_the_current_leader() {
    let nodes = Nodes::start(3, &[]);
    let (leader, follower) = create_replicated_topic(&nodes);
    let rejected = produce_to(&nodes, follower, b"value");
    assert_eq!(rejected.error, NOT_LEADER_OR_FOLLOWER);
    assert_eq!(rejected.current_leader.map(|(id, _)| id), Some(leader));
    assert_eq!(produce_to(&nodes, leader, b"value").current_leader, None);
}

#[test]
fn replicas_on_a_node_that_is_down_are_offline() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let (leader, follower) = create_replicated_topic(&nodes);
    nodes.kill(follower);
    eventually("the killed node's replica is offline", || {
        let mut describe = crate::support::broker::command();
        describe.args(["topic", "describe", TOPIC, "--output", "json", "-b", &nodes.address(leader).to_string()]);
        let output = describe.output().expect("chronik should launch");
        let topics: serde_json::Value =
            serde_json::from_slice(&output.stdout).map_err(|e| format!("{e}: {output:?}"))?;
        let offline = &topics[0]["partitions"][0]["offline"];
        if *offline == serde_json::json!([follower]) { Ok(()) } else { Err(topics.to_string()) }
    });
}
