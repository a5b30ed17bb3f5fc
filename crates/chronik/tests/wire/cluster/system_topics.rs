//! Tests that all nodes serve the same `__consumer_offsets`, and report the replicas of the derived topics.

use chronik_protocol::Decodable;
use chronik_protocol::messages::MetadataResponse;

use crate::support::errors::NONE;
use crate::support::requests::*;
use crate::support::responses;

use crate::cluster::client::*;
use crate::cluster::consistency::commit;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const OFFSETS: &str = "__consumer_offsets";
/// A group ID whose records are in partition 0, because its Java hash code is 100.
const GROUP: &str = "d";

/// Waits until a node reports three replicas for every derived partition, of which `in_sync` are in the ISR.
fn wait_for_isr(nodes: &Nodes, id: i32, in_sync: usize) {
    let topics = ["__meta", OFFSETS, "__transaction_state"].map(Topic::named);
    eventually("the derived topics report their replicas", || {
        let response = call(nodes.address(id), METADATA, 12, &metadata(12, Some(&topics), false));
        let response = response.expect("Metadata should get a response");
        let topics = MetadataResponse::decode(&mut response.into(), 12).expect("response should parse").topics;
        let as_expected = topics.iter().flat_map(|topic| &topic.partitions).filter(|partition| {
            let sizes = (partition.replica_nodes.len(), partition.isr_nodes.len());
            sizes == (3, in_sync) && partition.isr_nodes.contains(&partition.leader_id)
        });
        if as_expected.count() == 101 { Ok(()) } else { Err(format!("{topics:?}")) }
    });
}

#[test]
fn offsets_topic_is_identical_on_all_nodes_through_a_failover() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    create(nodes.address(1), &NewTopic::new("t", 1));
    wait_for_isr(&nodes, 1, 3);
    let end_offset = |nodes: &Nodes, id| {
        eventually("the end offset is listed", || {
            let response = call(nodes.address(id), LIST_OFFSETS, 7, &list_offsets(7, 0, OFFSETS, &[(0, -1, -1)]));
            let response = response.expect("ListOffsets should get a response");
            let listed = responses::list_offsets(7, &response).expect("response should parse").remove(0);
            if listed.error == NONE { Ok(listed.offset) } else { Err(format!("error {}", listed.error)) }
        })
    };
    commit(&nodes, GROUP, "t", 5);
    let before = end_offset(&nodes, 1);
    assert!(before > 0 && nodes.ids().all(|id| end_offset(&nodes, id) == before));

    let controller = agreed_metadata(&nodes).controller_id;
    nodes.kill(controller);
    let survivor = controller % 3 + 1;
    wait_for_isr(&nodes, survivor, 2);
    assert_eq!(end_offset(&nodes, survivor), before);

    nodes.start_one(controller);
    agreed_metadata(&nodes);
    commit(&nodes, GROUP, "t", 6);
    let request = fetch(12, FetchParams::default(), &[(Topic::named(OFFSETS), vec![FetchPartition::at(0, before)])]);
    wait_for_agreement(&nodes, (FETCH, 12), &request, |response| {
        let fetched = responses::fetch(12, response).map_err(|e| e.to_string())?.partitions.remove(0);
        if fetched.records.is_empty() { Err(format!("no records; error {}", fetched.error)) } else { Ok(()) }
    });
}
