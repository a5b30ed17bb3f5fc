//! What clients are told by brokers that depend on each other.

use chronik_metadata::Image;
use chronik_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::{DeleteRecordsRequest, MetadataRequest, ProduceRequest, TopicName};
use chronik_sim::cluster::name;
use chronik_sim::script::Brokers;
use tokio::time::{Duration, Instant, sleep, timeout};

use crate::client::{Client, produce_request};
use crate::three::{among_three, init_producer_id, replicated, until};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const LEADER_NOT_AVAILABLE: i16 = 5;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const REQUEST_TIMED_OUT: i16 = 7;
const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;

/// Until a broker has this one for the leader of topic `t`, and alone in sync.
async fn leads_alone(brokers: &Brokers, asked: usize, leader: usize) {
    let is_so =
        |image: &Image| image.topic("t").is_some_and(|topic| *topic.partitions()[0].isr() == [leader as i32 + 1]);
    until(brokers, asked, "it leads alone", is_so).await;
}

/// The broker's metadata stand still, so that the first producer waits. Each further one waited for 20 seconds more than the one before.
#[test]
fn producers_do_not_queue_up_behind_a_block_of_ids_that_does_not_come() {
    among_three(async |brokers, [_, slow, _]| {
        let (mut first, mut second) = (brokers.connect(slow).await, brokers.connect(slow).await);
        brokers.change(move |cluster| cluster.machine(slow).set_disk_delay(Duration::from_secs(60))).await;
        first.send(&init_producer_id(), 4).await.expect("a connection");
        sleep(Duration::from_millis(100)).await;
        let answer = timeout(Duration::from_secs(5), second.call(&init_producer_id(), 4)).await.expect("in time");
        assert_eq!(answer.expect("an answer").error_code, COORDINATOR_LOAD_IN_PROGRESS);
    });
}

/// Each topic to make, and each partition to cut, waited for 20 seconds in its turn.
#[test]
fn a_request_waits_only_once_for_metadata_that_stand_still() {
    among_three(async |brokers, [_, slow, _]| {
        let mut client = replicated(&brokers, &[slow]).await;
        brokers.change(move |cluster| cluster.machine(slow).set_disk_delay(Duration::from_secs(200))).await;
        let named = ["a", "b", "t"].map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(name.into()))));
        let request = MetadataRequest::default().with_topics(Some(named.into())).with_allow_auto_topic_creation(true);
        let errors = Vec::from_iter(client.call(&request, 7).await.topics.iter().map(|topic| topic.error_code));
        assert_eq!(errors, [LEADER_NOT_AVAILABLE, LEADER_NOT_AVAILABLE, 0]);
        let twice = vec![DeleteRecordsPartition::default().with_offset(1); 2];
        let topic = DeleteRecordsTopic::default().with_name(TopicName("t".into())).with_partitions(twice);
        let answer = client.call(&DeleteRecordsRequest::default().with_topics(vec![topic]), 2).await;
        let errors = Vec::from_iter(answer.topics[0].partitions.iter().map(|partition| partition.error_code));
        assert_eq!(errors, [REQUEST_TIMED_OUT; 2]);
    });
}

/// A follower that waits holds up every producer.
#[test]
fn the_bytes_that_all_consumers_may_fetch_are_no_limit_for_followers() {
    among_three(async |brokers, nodes| {
        let mut client = replicated(&brokers, &nodes).await;
        client.set_quota("consumer_byte_rate", 100.0).await;
        let began = Instant::now();
        for _ in 0..20 {
            assert_eq!(client.produce("t", -1, &"x".repeat(10_000)).await.0, 0);
        }
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    });
}

/// It learns at once that fewer replicas are enough, and that it leads no more. In that order it would acknowledge what its successor lacks.
#[test]
fn a_former_leader_acknowledges_nothing_because_min_insync_replicas_was_lowered() {
    among_three(async |brokers, [controller, leader, follower]| {
        replicated(&brokers, &[leader, follower]).await.alter("t", "min.insync.replicas", "2").await;
        let mut producer = brokers.connect(leader).await;
        brokers.change(move |cluster| cluster.isolate(follower)).await;
        producer.send(&produce_request("t", -1, "waits").with_timeout_ms(300_000), 9).await.expect("a connection");
        leads_alone(&brokers, leader, leader).await;
        brokers.change(move |cluster| cluster.pause(leader)).await;
        brokers.change(move |cluster| cluster.rejoin(follower)).await;
        leads_alone(&brokers, controller, follower).await;
        Client::new(brokers.connect(follower).await).alter("t", "min.insync.replicas", "1").await;
        brokers.change(move |cluster| cluster.resume(leader)).await;
        let answer = producer.receive::<ProduceRequest>(9).await.expect("an answer");
        assert_eq!(answer.responses[0].partition_responses[0].error_code, NOT_LEADER_OR_FOLLOWER);
    });
}

/// The consumer would give up its position, and skip records or read all again.
#[test]
fn a_former_leader_calls_no_offset_out_of_range_that_its_successor_has() {
    among_three(async |brokers, [controller, leader, follower]| {
        let mut client = replicated(&brokers, &[leader, follower]).await;
        assert_eq!(client.fetch("t", 2).await.0, OFFSET_OUT_OF_RANGE, "as long as it is so");
        for other in [controller, follower] {
            brokers.change(move |cluster| cluster.cut(&name(leader), &name(other))).await;
        }
        leads_alone(&brokers, follower, follower).await;
        let mut client = Client::new(brokers.connect(follower).await);
        assert_eq!(client.produce("t", -1, "second").await, (0, 1));
        let mut client = Client::new(brokers.connect(leader).await);
        assert_eq!(client.fetch("t", 2).await.0, NOT_LEADER_OR_FOLLOWER);
        assert_eq!(client.fetch("t", 0).await, (0, vec!["first".to_owned()]), "what it has is still to be had");
    });
}
