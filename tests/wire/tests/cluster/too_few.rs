//! A partition with fewer replicas in sync than it is to have: what producers are told, who is eligible, and what an unclean election costs.

use chronik_protocol::StrBytes;
use chronik_protocol::messages::describe_topic_partitions_request::TopicRequest;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{BrokerId, DescribeTopicPartitionsRequest, ProduceRequest, TopicName};
use chronik_protocol::request::{self, Request};
use chronik_wire_tests::batch::Batch;
use chronik_wire_tests::conn::Conn;
use chronik_wire_tests::errors::*;

use crate::client::*;
use crate::command_line::run;
use crate::nodes::{Nodes, SHORT_SESSIONS};

fn ask<R: Request>(nodes: &Nodes, id: i32, version: i16, request: &R) -> R::Response {
    let mut conn = Conn::open(nodes.address(id)).expect("a connection");
    conn.patience = LIMIT;
    conn.send(&request::encode(request, version, 1, "too-few").expect("a request")).expect("sent");
    request::decode_response::<R>(conn.recv().expect("an answer").into(), version).expect("readable").1
}

fn name() -> TopicName {
    TopicName(StrBytes::from_static_str("t"))
}

/// The error code.
fn produce(nodes: &Nodes, id: i32, value: &str, acks: i16, timeout_ms: i32) -> i16 {
    let data = PartitionProduceData::default().with_records(Some(Batch::one(value.as_bytes()).encode().into()));
    let topic = TopicProduceData::default().with_name(name()).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(acks).with_timeout_ms(timeout_ms).with_topic_data(vec![topic]);
    ask(nodes, id, 9, &request).responses[0].partition_responses[0].error_code
}

fn acknowledged(nodes: &Nodes, id: i32, value: &str) {
    eventually("a record is acknowledged", || match produce(nodes, id, value, -1, 60_000) {
        NONE => Ok(()),
        error => Err(format!("error {error}")),
    });
}

/// The leader, who is in sync, and who is eligible, as a node has it.
fn described(nodes: &Nodes, id: i32) -> (i32, Vec<i32>, Vec<i32>) {
    let topics = vec![TopicRequest::default().with_name(name())];
    let request = DescribeTopicPartitionsRequest::default().with_topics(topics).with_response_partition_limit(1);
    let known = ask(nodes, id, 0, &request).topics.remove(0).partitions.remove(0);
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    (known.leader_id.0, ids(&known.isr_nodes), ids(&known.eligible_leader_replicas.unwrap_or_default()))
}

fn becomes(nodes: &Nodes, id: i32, expected: (i32, Vec<i32>, Vec<i32>)) {
    eventually(&format!("leader, ISR and ELR are {expected:?}"), || match described(nodes, id) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

/// A partition of two replicas with a record. Its leader and its follower.
fn pair(nodes: &Nodes) -> (i32, i32) {
    run(nodes, 0, &["topic", "create", "t", "--replication-factor", "2"], "");
    agreed_metadata(nodes);
    let (leader, isr, _) = described(nodes, 1);
    acknowledged(nodes, leader, "first");
    (leader, isr.into_iter().find(|id| *id != leader).expect("there are two"))
}

/// The setting is that of the nodes' start.
#[test]
fn too_few_acknowledge_nothing_and_who_was_in_sync_last_is_eligible() {
    let mut nodes = Nodes::start(3, &["min.insync.replicas=2", "broker.heartbeat.interval.ms=300"]);
    let (leader, follower) = pair(&nodes);
    let (_, said) = run(&nodes, 1, &["config", "set", "--broker", "1", "min.insync.replicas=1"], "");
    assert!(said.contains("not for one broker"), "{said}");
    nodes.pause(follower);
    // Appended long before the follower is missed. As with Apache Kafka 4.3.1 it waits on after that: nothing is committed by too few (KIP-966).
    assert_eq!(produce(&nodes, leader, "waits", -1, 3_000), REQUEST_TIMED_OUT);
    becomes(&nodes, leader, (leader, vec![leader], vec![follower]));
    assert_eq!(produce(&nodes, leader, "refused", -1, 60_000), NOT_ENOUGH_REPLICAS);
    assert_eq!(produce(&nodes, leader, "alone", 1, 60_000), NONE);

    // It has all that was acknowledged to who asked for all, and so leads.
    nodes.kill(follower);
    nodes.kill(leader);
    nodes.start_one(follower);
    becomes(&nodes, follower, (follower, vec![follower], vec![leader]));
    nodes.start_all();
    acknowledged(&nodes, follower, "last");
    let read = run(&nodes, 0, &["consume", "t", "-e", "-f", "%s "], "").0;
    assert!(read.starts_with("first ") && read.ends_with("last ") && !read.contains("refused"), "{read}");
}

#[test]
fn an_unclean_election_is_by_the_setting_alone_and_its_loss_is_counted() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let (leader, follower) = pair(&nodes);
    nodes.kill(follower);
    becomes(&nodes, leader, (leader, vec![leader], vec![]));
    ["lost", "as well"].into_iter().for_each(|value| acknowledged(&nodes, leader, value));
    nodes.stop(leader);
    nodes.start_one(follower);
    becomes(&nodes, follower, (-1, vec![], vec![leader]));

    run(&nodes, 0, &["config", "set", "--topic", "t", "unclean.leader.election.enable=true"], "");
    becomes(&nodes, follower, (follower, vec![follower], vec![]));
    acknowledged(&nodes, follower, "last");
    nodes.start_all();
    let counted = |line: &str| nodes.ids().filter(|id| nodes.metrics(*id).contains(line)).count();
    eventually("the election and its loss are counted", || {
        match (counted("chronik_unclean_leader_elections_total 1\n"), counted("chronik_lost_records_total 2\n")) {
            (1, 1) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(nodes.log(leader).contains("committed records are lost"));
    assert_eq!(counted("chronik_truncated_records_total 2\n"), 1);
    assert_eq!(run(&nodes, 0, &["consume", "t", "-e", "-f", "%s "], "").0, "first last ");
}
