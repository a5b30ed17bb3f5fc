//! Tests of the client requests that a follower serves, and of the errors that followers send and receive.

use chronik_protocol::messages::*;
use chronik_protocol::request::{self, Request};

use crate::support::batch::{Batch, parse_batches};
use crate::support::conn::Conn;
use crate::support::errors::*;
use crate::support::requests::{self, NewTopic};

use crate::cluster::client::*;
use crate::cluster::nodes::Nodes;

const LEADER: i32 = 1;
const FOLLOWER: i32 = 2;
const CONSUMER_ID: i32 = -1;
const DEBUGGING_ID: i32 = -2;

fn name() -> TopicName {
    TopicName("t".into())
}

fn send<R: Request>(nodes: &Nodes, id: i32, version: i16, request: &R) -> R::Response {
    let mut conn = Conn::open(nodes.address(id)).expect("connection should open");
    conn.timeout = WAIT_TIMEOUT;
    conn.send(&request::encode(request, version, 7, "test").expect("request should encode")).expect("send should work");
    let frame = conn.recv().expect("request should get a response");
    request::decode_response::<R>(frame.into(), version).expect("response should parse").1
}

/// Starts three nodes, and creates a partition on two of them that commits records only while both are in sync.
fn start() -> Nodes {
    let nodes = Nodes::start(3, &[]);
    let topic = NewTopic::new("t", -1).replicas(-1).assigned(0, &[LEADER, FOLLOWER]);
    create(nodes.address(LEADER), &topic.config("min.insync.replicas", Some("2")));
    agreed_metadata(&nodes);
    nodes
}

fn describe(nodes: &Nodes) -> metadata_response::MetadataResponseTopic {
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name()));
    send(nodes, LEADER, 12, &MetadataRequest::default().with_topics(Some(vec![topic]))).topics.remove(0)
}

/// Writes the first record of the idempotent producer 42.
fn produce(nodes: &Nodes, acks: i16) {
    let batch = Batch { producer_id: 42, producer_epoch: 0, base_sequence: 0, ..Batch::one(b"value") }.encode();
    let data = produce_request::PartitionProduceData::default().with_records(Some(batch.into()));
    let topic = produce_request::TopicProduceData::default().with_name(name()).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(acks).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    eventually("the record is written", || {
        let error = send(nodes, LEADER, 9, &request).responses[0].partition_responses[0].error_code;
        if error == NONE { Ok(()) } else { Err(format!("error {error}")) }
    });
}

fn position(offset: i64) -> fetch_request::FetchPartition {
    fetch_request::FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1_000)
}

fn fetch(nodes: &Nodes, id: i32, version: i16, at: fetch_request::FetchPartition) -> fetch_response::PartitionData {
    let topic = fetch_request::FetchTopic::default().with_topic(name()).with_partitions(vec![at]);
    send(nodes, id, version, &FetchRequest::default().with_topics(vec![topic])).responses.remove(0).partitions.remove(0)
}

/// Returns the error code and the latest offset.
fn latest_offset(nodes: &Nodes, id: i32, replica_id: i32, epoch: i32) -> (i16, i64) {
    let latest = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
    let topic = list_offsets_request::ListOffsetsTopic::default().with_name(name());
    let topic = topic.with_partitions(vec![latest.with_current_leader_epoch(epoch)]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(replica_id)).with_topics(vec![topic]);
    let listed = send(nodes, id, 7, &request).topics.remove(0).partitions.remove(0);
    (listed.error_code, listed.offset)
}

#[test]
fn follower_serves_consumers_debug_list_offsets_and_describe_producers() {
    let nodes = start();
    produce(&nodes, -1);
    eventually("the follower serves the record", || {
        let fetched = fetch(&nodes, FOLLOWER, 11, position(0));
        let batches = parse_batches(fetched.records.as_deref().unwrap_or_default()).expect("batches should parse");
        if batches.len() == 1 { Ok(()) } else { Err(format!("{fetched:?}")) }
    });
    assert_eq!(fetch(&nodes, FOLLOWER, 10, position(0)).error_code, NOT_LEADER_OR_FOLLOWER);
    // The follower cannot tell an invalid position from one that it has not reached yet.
    for beyond_end in [position(2), position(2).with_last_fetched_epoch(0)] {
        assert_eq!(fetch(&nodes, FOLLOWER, 12, beyond_end).error_code, NOT_LEADER_OR_FOLLOWER);
    }

    assert_eq!(latest_offset(&nodes, FOLLOWER, DEBUGGING_ID, -1), (NONE, 1));
    assert_eq!(latest_offset(&nodes, FOLLOWER, CONSUMER_ID, -1).0, NOT_LEADER_OR_FOLLOWER);

    let topic = describe_producers_request::TopicRequest::default().with_name(name()).with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    let producers = |id| {
        let described = send(&nodes, id, 0, &request).topics.remove(0).partitions.remove(0);
        (described.error_code, described.active_producers.iter().map(|state| state.producer_id).collect::<Vec<_>>())
    };
    assert_eq!([FOLLOWER, 3].map(producers), [(NONE, vec![42]), (NOT_LEADER_OR_FOLLOWER, vec![])]);
}

#[test]
fn follower_reports_a_leader_epoch_mismatch_before_not_being_the_leader() {
    let nodes = start();
    // A change of the replica set starts a new leader epoch, so that a client can have an older one.
    let request = requests::alter_partition_reassignments(0, true, "t", 0, Some(&[LEADER, 3]));
    let epoch = eventually("node 3 has replaced the follower", || {
        call(nodes.address(LEADER), requests::ALTER_PARTITION_REASSIGNMENTS, 0, &request).map_err(|e| e.to_string())?;
        let partition = describe(&nodes).partitions.remove(0);
        let is_done = partition.replica_nodes == [BrokerId(LEADER), BrokerId(3)] && partition.leader_epoch > 0;
        if is_done { Ok(partition.leader_epoch) } else { Err(format!("{partition:?}")) }
    });
    agreed_metadata(&nodes);
    let errors = |id, epoch| {
        let partition = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
        let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(name());
        let topic = topic.with_partitions(vec![partition.with_current_leader_epoch(epoch)]);
        let epoch_end = send(&nodes, id, 4, &OffsetForLeaderEpochRequest::default().with_topics(vec![topic]));
        [
            fetch(&nodes, id, 10, position(0).with_current_leader_epoch(epoch)).error_code,
            latest_offset(&nodes, id, CONSUMER_ID, epoch).0,
            epoch_end.topics[0].partitions[0].error_code,
        ]
    };
    assert_eq!(errors(3, epoch - 1), [FENCED_LEADER_EPOCH; 3]);
    assert_eq!(errors(3, epoch + 1), [UNKNOWN_LEADER_EPOCH; 3]);
    assert_eq!(errors(3, epoch), [NOT_LEADER_OR_FOLLOWER; 3]);
    assert_eq!(errors(FOLLOWER, epoch + 1), [NOT_LEADER_OR_FOLLOWER; 3], "this node no longer has a replica");
}

#[test]
fn log_end_offset_is_listed_for_debugging_but_is_not_sent_as_the_last_stable_offset() {
    let mut nodes = start();
    nodes.kill(FOLLOWER);
    produce(&nodes, 1);
    assert_eq!(latest_offset(&nodes, LEADER, DEBUGGING_ID, -1), (NONE, 1));
    let fetched = eventually("the leader rejects the follower's offset", || {
        let described = describe(&nodes);
        let at = position(5).with_current_leader_epoch(described.partitions[0].leader_epoch);
        let topic = fetch_request::FetchTopic::default().with_topic_id(described.topic_id).with_partitions(vec![at]);
        let replica = fetch_request::ReplicaState::default().with_replica_id(BrokerId(FOLLOWER));
        let request = FetchRequest::default().with_replica_state(replica.with_replica_epoch(i64::MAX));
        let fetched =
            send(&nodes, LEADER, 15, &request.with_topics(vec![topic])).responses.remove(0).partitions.remove(0);
        if fetched.error_code == OFFSET_OUT_OF_RANGE { Ok(fetched) } else { Err(format!("{fetched:?}")) }
    });
    assert_eq!((fetched.log_start_offset, fetched.last_stable_offset, fetched.high_watermark), (0, 0, 0));
}
