//! Workloads and helpers that create topics, wait for them to exist, and check at the end that none was lost.

use std::time::Duration;

use chronik_protocol::StrBytes;
use chronik_protocol::messages::create_topics_request::CreatableTopic;
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::{BrokerId, CreateTopicsRequest, MetadataRequest, MetadataResponse, TopicName};
use tokio::time::sleep;

use super::{Client, PARTITIONS, RETRY_BACKOFF, RunContext};
use crate::checks::metadata::AckedWrite;

const TOPIC_ALREADY_EXISTS: i16 = 36;

/// Creates the test topic, whose records the simulation verifies, then creates more topics at random intervals until
/// the run ends.
pub async fn run_admin(run: RunContext) {
    let mut client = Client::new(&run, "admin");
    create(&mut client, run.topic, PARTITIONS).await;
    let mut count = 0;
    while !run.is_over() {
        sleep(Duration::from_millis(500 + run.random.next_u64() % 3_000)).await;
        let name = format!("other-{count}");
        if run.is_over() {
            return;
        }
        create(&mut client, &name, 1).await;
        run.trace.note(format_args!("{} created {name}", client.name));
        run.history.lock().topics_created.push(name);
        count += 1;
    }
}

/// Creates the test topic, whose records the simulation verifies, with replication factor `replicas`.
pub async fn create_replicated(run: RunContext, replicas: i16) {
    create_with(&mut Client::new(&run, "creator-of-replicas"), run.topic, PARTITIONS, replicas).await;
}

/// The leader, replicas and ISR of a partition as reported by one broker. Brokers are identified by host name.
#[derive(Debug)]
pub(super) struct PartitionInfo {
    pub(super) leader: Option<String>,
    pub(super) replicas: Vec<String>,
    pub(super) in_sync: Vec<String>,
}

pub(super) async fn partition_info(client: &mut Client, partition: i32) -> Option<PartitionInfo> {
    let response = describe(client, &[client.run.topic.to_owned()]).await?;
    let metadata = response.topics.first()?.partitions.iter().find(|metadata| metadata.partition_index == partition)?;
    let name = |id: &BrokerId| Some(response.brokers.iter().find(|broker| broker.node_id == *id)?.host.to_string());
    let names = |ids: &[BrokerId]| ids.iter().filter_map(name).collect();
    Some(PartitionInfo {
        leader: name(&metadata.leader_id),
        replicas: names(&metadata.replica_nodes),
        in_sync: names(&metadata.isr_nodes),
    })
}

/// Creates a topic with one replica, retrying until it succeeds.
pub(super) async fn create(client: &mut Client, name: &str, partitions: i32) {
    create_with(client, name, partitions, 1).await;
}

async fn create_with(client: &mut Client, name: &str, partitions: i32, replicas: i16) {
    while !try_create(client, name, partitions, replicas).await {
        sleep(RETRY_BACKOFF).await;
    }
    client.run.record_ack(AckedWrite::Topic(name.to_owned()), partitions.into());
}

/// Sends one CreateTopics request. Returns whether the topic was created or already exists.
pub(super) async fn try_create(client: &mut Client, name: &str, partitions: i32, replicas: i16) -> bool {
    client.run.checker.lock().expect_topic(name, partitions as usize);
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000);
    let response = client.call(&request, 5).await;
    let result = response.and_then(|response| response.topics.into_iter().next());
    result.is_some_and(|topic| matches!(topic.error_code, 0 | TOPIC_ALREADY_EXISTS))
}

/// Waits until the simulation's test topic exists.
pub async fn wait_for_topic(run: &RunContext) {
    let mut client = Client::new(run, "waiter");
    loop {
        if let Some(response) = describe(&mut client, &[run.topic.to_owned()]).await
            && response.topics.first().is_some_and(|t| t.error_code == 0)
        {
            return;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Checks that every topic whose creation was acknowledged still exists. Call this after all injected faults have
/// ended.
pub async fn audit(run: &RunContext) {
    let mut client = Client::new(run, "auditor");
    let created = run.history.lock().topics_created.clone();
    let response = loop {
        if let Some(response) = describe(&mut client, &created).await {
            break response;
        }
    };
    for topic in response.topics.iter().filter(|t| t.error_code != 0) {
        run.report(Err(format!(
            "M4: topic {:?} was created but is missing: error code {}",
            topic.name, topic.error_code
        )));
    }
}

/// Checks that a new client can create a topic. This is the only final check for a broker whose disk was replaced,
/// because its earlier data is lost.
pub async fn audit_availability(run: &RunContext) {
    let mut client = Client::new(run, "newcomer");
    create(&mut client, "new", 1).await;
}

pub(super) async fn describe(client: &mut Client, topics: &[String]) -> Option<MetadataResponse> {
    let topics = topics
        .iter()
        .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string(name.clone())))));
    let request = MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(false);
    client.call(&request, 10).await
}
