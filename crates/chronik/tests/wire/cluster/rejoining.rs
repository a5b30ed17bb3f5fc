//! Tests that a restarted node rejoins although it does not know the other voters, or they cannot connect to it.

use crate::support::broker::free_address;
use crate::support::requests::NewTopic;

use crate::cluster::client::{create, eventually};
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

#[test]
fn node_forms_a_majority_with_nodes_that_were_added_while_it_was_down() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    nodes.stop(3);
    nodes.add();
    nodes.add();
    eventually("the controller reports five voters", || {
        let has_five =
            |id| nodes.metrics(id).lines().any(|line| line.contains("number_of_voters") && line.ends_with(" 5"));
        if [1, 2, 4, 5].into_iter().any(has_five) { Ok(()) } else { Err("a promotion is pending".to_owned()) }
    });
    // A node responds only after it has applied the new topic, and therefore the promotions.
    for id in [4, 5] {
        create(nodes.address(id), &NewTopic::new(&format!("through-{id}"), 1));
    }
    nodes.kill(1);
    nodes.kill(2);
    nodes.start_one(3);
    create(nodes.address(3), &NewTopic::new("t", 1));
}

#[test]
fn node_becomes_ready_although_the_other_nodes_cannot_connect_to_it() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let closed_port = free_address().expect("a port should be free").to_string();
    for (id, address) in [(2, closed_port.as_str()), (3, "unpublished.invalid:9092")] {
        nodes.stop(id);
        nodes.add_setting(id, &format!("advertised.listeners=PLAINTEXT://{address}"));
        nodes.start_one(id);
        create(nodes.address(id), &NewTopic::new(&format!("through-{id}"), 1));
    }
}
