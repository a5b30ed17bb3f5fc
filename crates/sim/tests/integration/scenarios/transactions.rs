//! Tests of transactions on three nodes, each modeled on a published bug of another broker. The tests of the
//! coordinator, the partition and the log cover the published bugs that need no cluster.

use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule};
use chronik_metadata::Image;
use chronik_protocol::StrBytes;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::fetch_response::PartitionData;
use chronik_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use chronik_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use chronik_protocol::messages::{
    EndTxnRequest, GroupId, OffsetFetchRequest, TopicName, TransactionalId, TxnOffsetCommitRequest,
};
use chronik_sim::cluster::{Options, name, node_id};
use chronik_sim::files::{read_files, write_files};
use chronik_sim::script::{Brokers, simulate};
use tokio::time::{Duration, sleep};

use crate::scenarios::client::{Client, fetch_request, produce_request};
use crate::scenarios::three_nodes::{
    create_replicated_topic, create_topic_request, init_producer_id, run_cluster, until, wait_for,
};

const OK: i16 = 0;
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// A producer that uses transaction version 2 and sends all requests to one broker, which coordinates its ID.
struct Producer {
    client: Client,
    transactional_id: TransactionalId,
    id: i64,
    epoch: i16,
    sequence: i32,
}

impl Producer {
    async fn new(brokers: &Brokers, node: usize, prefix: &str, timeout_ms: i32) -> Self {
        let mut client = Client::new(brokers.connect(node).await);
        let keys = (0..100).map(|number| StrBytes::from_string(format!("{prefix}-{number}")));
        let find = FindCoordinatorRequest::default().with_key_type(1).with_coordinator_keys(keys.collect());
        let found = client.call(&find, 4).await.coordinators.into_iter().find(|found| found.node_id == node_id(node));
        let transactional_id = TransactionalId(found.expect("the node should coordinate one of the IDs").key);
        let request = init_producer_id().with_transactional_id(Some(transactional_id.clone()));
        let response = client.call(&request.with_transaction_timeout_ms(timeout_ms), 5).await;
        assert_eq!(response.error_code, OK);
        Producer { client, transactional_id, id: response.producer_id, epoch: response.producer_epoch, sequence: 0 }
    }

    /// Sends one record with a timeout of 500 ms, and returns the error code and the offset.
    async fn send(&mut self, topic: &str, version: i16) -> (i16, i64) {
        let mut builder = BatchBuilder::new().producer(self.id, self.epoch, self.sequence).transactional();
        builder.push(-1, None, Some(b"value"), &[]);
        let mut request = produce_request(topic, -1, "").with_timeout_ms(500);
        request.transactional_id = Some(self.transactional_id.clone());
        request.topic_data[0].partition_data[0].records = Some(builder.build().expect("one record should fit"));
        let result = self.client.call(&request, version).await.responses.remove(0).partition_responses.remove(0);
        self.sequence += i32::from(result.error_code == OK);
        (result.error_code, result.base_offset)
    }

    async fn send_offset(&mut self, offset: i64) -> i16 {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default().with_name(TopicName("t".into()));
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_group_id(GroupId("g".into()))
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        self.client.call(&request, 5).await.topics[0].partitions[0].error_code
    }

    async fn end(&mut self, commit: bool) {
        let request = EndTxnRequest::default().with_transactional_id(self.transactional_id.clone());
        let request = request.with_producer_id(self.id).with_producer_epoch(self.epoch).with_committed(commit);
        let response = self.client.call(&request, 5).await;
        assert_eq!(response.error_code, OK);
        (self.id, self.epoch, self.sequence) = (response.producer_id, response.producer_epoch, 0);
    }
}

/// Creates topic `t` with one plain record, and returns a producer that has written offset 1 in an open transaction.
async fn open_transaction(brokers: &Brokers, replicas: &[usize]) -> Producer {
    create_replicated_topic(brokers, replicas).await;
    let mut producer = Producer::new(brokers, replicas[0], "first", 60_000).await;
    assert_eq!(producer.send("t", 12).await, (OK, 1));
    producer
}

/// Repeats a `read_committed` fetch of at most one batch until it succeeds.
async fn fetch(brokers: &Brokers, node: usize, topic: &str, offset: i64, max_wait_ms: i32) -> PartitionData {
    let request = fetch_request(topic, offset, max_wait_ms).with_isolation_level(1).with_max_bytes(1);
    let fetched = async {
        let mut client = Client::new(brokers.connect(node).await);
        loop {
            let data = client.call(&request, 11).await.responses.remove(0).partitions.remove(0);
            if data.error_code == OK {
                return data;
            }
            sleep(RETRY_BACKOFF).await;
        }
    };
    wait_for(brokers, "a fetch succeeds", fetched).await
}

/// Reads up to `end` as a `read_committed` consumer, one batch per fetch. Returns the offsets of the visible records.
async fn read_committed(brokers: &Brokers, node: usize, topic: &str, end: i64) -> Vec<i64> {
    let (mut visible, mut offset) = (Vec::new(), 0);
    let read = async {
        while offset < end {
            let data = fetch(brokers, node, topic, offset, 500).await;
            let Some(header) = data.records.as_deref().and_then(BatchHeader::parse) else { continue };
            assert_eq!(header.base_offset.0, offset);
            let mut aborted = data.aborted_transactions.iter().flatten();
            let is_aborted = aborted.any(|txn| txn.producer_id == header.producer_id && txn.first_offset <= offset);
            visible.extend((!is_aborted && !header.is_control()).then_some(offset));
            offset += 1;
        }
    };
    wait_for(brokers, &format!("the last stable offset of {topic} reaches {end}"), read).await;
    visible
}

async fn cut(brokers: &Brokers, one: usize, other: usize) {
    brokers.with_cluster(move |cluster| cluster.partition(&name(one), &name(other))).await;
}

async fn heal(brokers: &Brokers, one: usize, other: usize) {
    brokers.with_cluster(move |cluster| cluster.heal_link(&name(one), &name(other))).await;
}

/// KAFKA-15459. Old clients treat the errors of a coordinator as fatal in a Produce response. The offset of a failed
/// write must be -1 (Jepsen's analysis of Bufstream).
#[test]
fn unavailable_verification_is_reported_as_not_enough_replicas() {
    for version in [7, 12] {
        run_cluster(async move |brokers, [controller, leader, other]| {
            create_replicated_topic(&brokers, &[leader]).await;
            let mut producer = Producer::new(&brokers, leader, "first", 60_000).await;
            cut(&brokers, leader, controller).await;
            cut(&brokers, leader, other).await;
            assert_eq!(producer.send("t", version).await, (ErrorCode::NotEnoughReplicas.code(), -1));
        });
    }
}

/// See "A node that is restored from a snapshot or backup can cause data loss" in docs/limitations.md.
#[test]
fn standalone_node_with_outdated_metadata_aborts_a_transaction() {
    const METADATA_DIR: &str = "/data/__meta-0";
    let script = async |brokers: Brokers| {
        create_replicated_topic(&brokers, &[0]).await;
        let disk = brokers.with_cluster(|cluster| cluster.disk(0)).await;
        let outdated = read_files(&disk, METADATA_DIR);
        let mut producer = Producer::new(&brokers, 0, "first", 60_000).await;
        assert_eq!(producer.send("t", 12).await, (OK, 1));
        let newest = read_files(&disk, METADATA_DIR);
        brokers.with_cluster(|cluster| cluster.set_checked(0, false)).await;
        for files in [outdated, newest] {
            brokers.with_cluster(|cluster| cluster.crash(0, CrashMode::Process)).await;
            write_files(&disk, METADATA_DIR, &files);
            brokers.with_cluster(|cluster| cluster.start(0)).await;
            assert_eq!(read_committed(&brokers, 0, "t", 3).await, [0]);
        }
        producer.client = Client::new(brokers.connect(0).await);
        producer.end(true).await;
        assert_eq!(read_committed(&brokers, 0, "t", 3).await, [0], "the committed record should stay aborted");
    };
    let trace = simulate(1, Options::new("outdated metadata"), script).unwrap();
    assert!(trace.iter().any(|line| line.contains("ERROR aborted an open transaction")));
}

/// Krabka issue 1947.
#[test]
fn retry_after_a_replication_timeout_leaves_one_copy() {
    run_cluster(async |brokers, [_, leader, follower]| {
        let mut producer = open_transaction(&brokers, &[leader, follower]).await;
        cut(&brokers, leader, follower).await;
        for _ in 0..2 {
            assert_eq!(producer.send("t", 12).await, (ErrorCode::RequestTimedOut.code(), -1));
        }
        heal(&brokers, leader, follower).await;
        let retried = async { while producer.send("t", 12).await != (OK, 2) {} };
        wait_for(&brokers, "the retry succeeds", retried).await;
        producer.end(true).await;
        assert_eq!(read_committed(&brokers, leader, "t", 4).await, [0, 1, 2]);
        assert_eq!(fetch(&brokers, leader, "t", 4, 0).await.high_watermark, 4);
    });
}

/// Krabka's changelog describes this bug.
#[test]
fn new_leader_writes_the_marker_that_it_did_not_replicate() {
    for (commit, visible) in [(true, &[0, 1][..]), (false, &[0])] {
        run_cluster(async move |brokers, [_, leader, follower]| {
            let mut producer = open_transaction(&brokers, &[leader, follower]).await;
            cut(&brokers, leader, follower).await;
            producer.end(commit).await;
            assert_eq!(fetch(&brokers, leader, "t", 1, 200).await.last_stable_offset, 1);
            brokers.with_cluster(move |cluster| cluster.crash(leader, CrashMode::KeepAll)).await;
            assert_eq!(read_committed(&brokers, follower, "t", 3).await, visible);
        });
    }
}

/// Krabka issue 1941.
#[test]
fn marker_is_retried_after_a_failed_write() {
    run_cluster(async |brokers, [_, leader, _]| {
        let mut producer = open_transaction(&brokers, &[leader]).await;
        let (call, failure, path_contains) = (DiskCall::Write, Failure::NoSpace, "/data/t-0/".to_owned());
        let disk = brokers.with_cluster(move |cluster| cluster.disk(leader)).await;
        disk.inject_fault(FaultRule { call, path_contains, after: 0, times: 1, failure });
        producer.end(true).await;
        assert_eq!(read_committed(&brokers, leader, "t", 3).await, [0, 1]);
        assert_eq!(disk.pending_fault_rules(), 0);
    });
}

/// Krabka issue 1953.
#[test]
fn stalled_marker_does_not_delay_the_timeout_of_another_transaction() {
    run_cluster(async |brokers, [controller, leader, follower]| {
        let mut stalled = open_transaction(&brokers, &[leader, follower]).await;
        let mut request = create_topic_request(&[leader]);
        request.topics[0].name = TopicName("u".into());
        assert_eq!(stalled.client.call(&request, 5).await.topics[0].error_code, OK);
        let mut abandoned = Producer::new(&brokers, leader, "second", 500).await;
        assert_eq!(abandoned.send("u", 12).await, (OK, 0));
        cut(&brokers, leader, follower).await;
        stalled.end(false).await;

        let awaits = |image: &Image, id| {
            image
                .transactional_ids()
                .find(|state| state.id().starts_with(id))
                .is_some_and(|state| state.awaits_markers())
        };
        assert!(read_committed(&brokers, leader, "u", 2).await.is_empty());
        let only_first_waits = |image: &Image| awaits(image, "first") && !awaits(image, "second");
        until(&brokers, controller, "only the stalled transaction awaits a marker", only_first_waits).await;
        heal(&brokers, leader, follower).await;
        until(&brokers, controller, "the stalled marker is reported", |image| !awaits(image, "first")).await;
    });
}

/// Krabka issue 1964.
#[test]
fn offsets_are_committed_after_a_failed_write_of_the_group() {
    run_cluster(async |brokers, nodes| {
        let mut client = create_replicated_topic(&brokers, &nodes).await;
        let coordinator = client.call(&FindCoordinatorRequest::default().with_key("g".into()), 3).await.node_id;
        let coordinator = coordinator.0 as usize - 1;
        let mut producer = Producer::new(&brokers, coordinator, "first", 60_000).await;
        assert_eq!(producer.send_offset(1).await, OK);
        let others = nodes.into_iter().filter(|node| *node != coordinator);
        for other in others.clone() {
            cut(&brokers, coordinator, other).await;
        }
        assert_ne!(producer.send_offset(2).await, OK);
        for other in others {
            heal(&brokers, coordinator, other).await;
        }

        let is_unfenced = |image: &Image| image.brokers().all(|broker| !broker.fenced);
        let staged = async {
            loop {
                until(&brokers, coordinator, "all brokers are unfenced", is_unfenced).await;
                producer.client = Client::new(brokers.connect(coordinator).await);
                if !producer.client.is_closed().await && producer.send_offset(3).await == OK {
                    return;
                }
            }
        };
        wait_for(&brokers, "the offset is staged", staged).await;
        producer.end(true).await;
        let request = OffsetFetchRequest::default().with_group_id(GroupId("g".into())).with_topics(None);
        let response = producer.client.call(&request.with_require_stable(true), 7).await;
        assert_eq!(response.topics[0].partitions[0].committed_offset, 3);
    });
}

/// KAFKA-9807.
#[test]
fn waiting_fetch_returns_nothing_unstable_when_the_high_watermark_moves() {
    run_cluster(async |brokers, nodes| {
        let mut producer = open_transaction(&brokers, &nodes).await;
        producer.end(true).await;
        assert_eq!(read_committed(&brokers, nodes[0], "t", 3).await, [0, 1]);
        let send = async {
            sleep(Duration::from_millis(100)).await;
            assert_eq!(producer.send("t", 12).await, (OK, 3));
        };
        let (data, ()) = tokio::join!(fetch(&brokers, nodes[0], "t", 3, 1_000), send);
        assert_eq!((data.high_watermark, data.last_stable_offset), (4, 3));
        assert!(data.records.unwrap_or_default().is_empty());
    });
}

/// Redpanda issue 7544, and the stale last stable offset that Jepsen found in an idle Bufstream cluster.
#[test]
fn last_stable_offset_of_an_idle_partition_survives_a_failover_and_a_power_loss() {
    run_cluster(async |brokers, [other, leader, successor]| {
        let mut producer = open_transaction(&brokers, &[leader, successor, other]).await;
        producer.end(true).await;
        assert_eq!(producer.send("t", 12).await, (OK, 3));
        assert_eq!(fetch(&brokers, leader, "t", 0, 0).await.last_stable_offset, 3);
        let leader_of = |image: &Image| image.topic("t").map(|topic| topic.partitions()[0].leader.0 - 1);

        brokers.with_cluster(move |cluster| cluster.crash(leader, CrashMode::KeepNone)).await;
        until(&brokers, other, "the successor leads", |image| leader_of(image) == Some(successor as i32)).await;
        // The high watermark of a new leader lags until its followers have fetched.
        assert_eq!(read_committed(&brokers, successor, "t", 3).await, [0, 1]);
        assert_eq!(fetch(&brokers, successor, "t", 0, 0).await.last_stable_offset, 3);

        for node in [successor, other] {
            brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::KeepNone)).await;
        }
        brokers.with_cluster(|cluster| (0..3).for_each(|node| cluster.start(node))).await;
        for node in 0..3 {
            brokers.wait_for_start(node).await.expect("the broker should start");
        }
        for node in 0..3 {
            assert_eq!(read_committed(&brokers, node, "t", 3).await, [0, 1]);
            assert_eq!(fetch(&brokers, node, "t", 0, 0).await.last_stable_offset, 3);
        }
    });
}

/// Jepsen's analysis of Bufstream.
#[test]
fn fetches_of_one_byte_skip_no_committed_record_and_return_no_aborted_one() {
    run_cluster(async |brokers, nodes| {
        let mut aborting = open_transaction(&brokers, &nodes).await;
        let mut committing = Producer::new(&brokers, nodes[0], "second", 60_000).await;
        let mut expected = vec![0, committing.send("t", 12).await.1];
        assert_eq!(aborting.send("t", 12).await, (OK, 3));
        aborting.end(false).await;
        expected.extend([committing.send("t", 12).await.1, aborting.send("t", 12).await.1]);
        committing.end(true).await;
        aborting.end(true).await;
        for node in nodes {
            assert_eq!(read_committed(&brokers, node, "t", 9).await, expected);
        }
    });
}
