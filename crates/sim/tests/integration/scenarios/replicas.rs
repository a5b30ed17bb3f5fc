//! Tests of the responses that clients receive in a three-node cluster during failovers and metadata stalls.

use chronik_metadata::Image;
use chronik_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::{DeleteRecordsRequest, MetadataRequest, ProduceRequest, TopicName};
use chronik_sim::cluster::name;
use chronik_sim::script::Brokers;
use tokio::time::{Duration, Instant, sleep, timeout};

use crate::scenarios::client::{Client, produce_request};
use crate::scenarios::three_nodes::{
    create_replicated_topic, init_producer_id, run_cluster, run_cluster_with, until, wait_for,
};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const LEADER_NOT_AVAILABLE: i16 = 5;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const REQUEST_TIMED_OUT: i16 = 7;
const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
/// The setting that keeps a broker with a stalled disk from being fenced and disconnecting its clients.
const NO_SLOW_DISK_CHECK: (&str, &str) = ("log.dirs.slow.sync.ms", "0");

/// Waits until the metadata on broker `observer` shows `leader` as the only ISR member of topic `t`.
async fn until_sole_isr_member(brokers: &Brokers, observer: usize, leader: usize) {
    let condition =
        |image: &Image| image.topic("t").is_some_and(|topic| *topic.partitions()[0].isr() == [leader as i32 + 1]);
    until(brokers, observer, "the ISR shrinks to the expected leader", condition).await;
}

/// A slow disk stalls the broker's metadata updates, so the first InitProducerId request waits for a block of producer
/// IDs. Later requests must get a retriable error instead of each waiting another 20 seconds.
#[test]
fn producers_do_not_queue_behind_stalled_producer_id_allocation() {
    run_cluster_with(&[NO_SLOW_DISK_CHECK], async |brokers, [_, slow, _]| {
        let (mut first, mut second) = (brokers.connect(slow).await, brokers.connect(slow).await);
        brokers.with_cluster(move |cluster| cluster.machine(slow).set_disk_delay(Duration::from_secs(60))).await;
        first.send(&init_producer_id(), 4).await.expect("failed to write to the connection");
        sleep(Duration::from_millis(100)).await;
        let response = timeout(Duration::from_secs(5), second.call(&init_producer_id(), 4))
            .await
            .expect("timed out waiting for the response");
        assert_eq!(response.expect("failed to receive the response").error_code, COORDINATOR_LOAD_IN_PROGRESS);
    });
}

/// A request waits at most 20 seconds for the broker's metadata to catch up. That timeout must apply once per request,
/// not once for each topic or partition in it.
#[test]
fn request_waits_only_once_for_stalled_metadata() {
    run_cluster_with(&[NO_SLOW_DISK_CHECK], async |brokers, [_, slow, _]| {
        let mut client = create_replicated_topic(&brokers, &[slow]).await;
        brokers.with_cluster(move |cluster| cluster.machine(slow).set_disk_delay(Duration::from_secs(200))).await;
        let named = ["a", "b", "t"].map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(name.into()))));
        let request = MetadataRequest::default().with_topics(Some(named.into())).with_allow_auto_topic_creation(true);
        let errors = Vec::from_iter(client.call(&request, 7).await.topics.iter().map(|topic| topic.error_code));
        assert_eq!(errors, [LEADER_NOT_AVAILABLE, LEADER_NOT_AVAILABLE, 0]);
        let twice = vec![DeleteRecordsPartition::default().with_offset(1); 2];
        let topic = DeleteRecordsTopic::default().with_name(TopicName("t".into())).with_partitions(twice);
        let response = client.call(&DeleteRecordsRequest::default().with_topics(vec![topic]), 2).await;
        let errors = Vec::from_iter(response.topics[0].partitions.iter().map(|partition| partition.error_code));
        assert_eq!(errors, [REQUEST_TIMED_OUT; 2]);
    });
}

/// Client quotas must not throttle a follower's fetches, because that would delay every `acks=all` producer.
#[test]
fn default_consumer_quota_does_not_throttle_followers() {
    run_cluster(async |brokers, nodes| {
        let mut client = create_replicated_topic(&brokers, &nodes).await;
        client.set_quota("consumer_byte_rate", 100.0).await;
        let start = Instant::now();
        for _ in 0..20 {
            assert_eq!(client.produce("t", -1, &"x".repeat(10_000)).await.0, 0);
        }
        assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
    });
}

/// The former leader learns in one metadata update that `min.insync.replicas` was lowered and that it lost leadership.
/// If it applied the config first, it would acknowledge a record that the new leader does not have.
#[test]
fn former_leader_does_not_ack_after_min_isr_is_lowered() {
    run_cluster(async |brokers, [controller, leader, follower]| {
        create_replicated_topic(&brokers, &[leader, follower])
            .await
            .alter_config("t", "min.insync.replicas", "2")
            .await;
        let mut producer = brokers.connect(leader).await;
        brokers.with_cluster(move |cluster| cluster.isolate(follower)).await;
        producer
            .send(&produce_request("t", -1, "waits").with_timeout_ms(300_000), 9)
            .await
            .expect("failed to write to the connection");
        until_sole_isr_member(&brokers, leader, leader).await;
        brokers.with_cluster(move |cluster| cluster.pause(leader)).await;
        brokers.with_cluster(move |cluster| cluster.rejoin(follower)).await;
        until_sole_isr_member(&brokers, controller, follower).await;
        Client::new(brokers.connect(follower).await).alter_config("t", "min.insync.replicas", "1").await;
        brokers.with_cluster(move |cluster| cluster.resume(leader)).await;
        let response = producer.receive::<ProduceRequest>(9).await.expect("failed to receive the response");
        assert_eq!(response.responses[0].partition_responses[0].error_code, NOT_LEADER_OR_FOLLOWER);
    });
}

/// The broker must not wrongly return OFFSET_OUT_OF_RANGE, which would make the consumer reset its position and either
/// skip records or reread the partition.
#[test]
fn former_leader_does_not_report_valid_offset_out_of_range() {
    run_cluster(async |brokers, [controller, leader, follower]| {
        let mut client = create_replicated_topic(&brokers, &[leader, follower]).await;
        assert_eq!(
            client.fetch("t", 2).await.0,
            OFFSET_OUT_OF_RANGE,
            "the offset is out of range while this broker is the leader"
        );
        for other in [controller, follower] {
            brokers.with_cluster(move |cluster| cluster.partition(&name(leader), &name(other))).await;
        }
        until_sole_isr_member(&brokers, follower, follower).await;
        let mut client = Client::new(brokers.connect(follower).await);
        // The new leader applies its role shortly after its metadata shows it.
        let produced = async { while client.produce("t", -1, "second").await != (0, 1) {} };
        wait_for(&brokers, "the new leader accepts a record", produced).await;
        let mut client = Client::new(brokers.connect(leader).await);
        assert_eq!(client.fetch("t", 2).await.0, NOT_LEADER_OR_FOLLOWER);
        let partition = DeleteRecordsPartition::default().with_offset(2);
        let topic = DeleteRecordsTopic::default().with_name(TopicName("t".into())).with_partitions(vec![partition]);
        let deleted = client.call(&DeleteRecordsRequest::default().with_topics(vec![topic]), 2).await;
        assert_eq!(deleted.topics[0].partitions[0].error_code, NOT_LEADER_OR_FOLLOWER);
        assert_eq!(
            client.fetch("t", 0).await,
            (0, vec!["first".to_owned()]),
            "the former leader should still serve the records that it has"
        );
    });
}
