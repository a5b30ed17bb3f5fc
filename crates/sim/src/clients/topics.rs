//! Workloads and helpers that create topics, wait for them to exist, and check at the end that none was lost.

use chronik_protocol::StrBytes;
use chronik_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::{BrokerId, CreateTopicsRequest, MetadataRequest, MetadataResponse, TopicName};
use tokio::time::sleep;

use super::{Client, PARTITIONS, RETRY_BACKOFF, RunContext, host_of, recreated_topics};
use crate::checks::metadata::AckedWrite;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const TOPIC_ALREADY_EXISTS: i16 = 36;
/// The `retention.ms` of the test topic. It is longer than the clocks of healthy nodes differ.
pub(super) const RETENTION_MS: i64 = 3 * 3_600_000;

/// Creates the test topic, whose records the simulation verifies.
pub async fn create_test_topic(run: RunContext) {
    let configs = [("retention.ms", &*RETENTION_MS.to_string())];
    create_as_planned(&run, run.topic, PARTITIONS, &configs).await;
}

/// Creates a topic with the replication factor and the segment size of the plan.
pub(super) async fn create_as_planned(run: &RunContext, name: &str, partitions: i32, configs: Configs<'_>) {
    let mut configs = configs.to_vec();
    configs.extend(run.plan.has_tiny_segments.then_some(("internal.segment.bytes", "8192")));
    create(&mut Client::new(run), name, partitions, run.plan.replication_factor, &configs).await;
}

/// Creates topics until the run ends, and checks that the same broker immediately returns each one in a Metadata
/// response.
pub async fn create_in_loop(run: RunContext) {
    let mut client = Client::new(&run);
    for name in (0..).map(|number| format!("other-{number}")).take_while(|_| !run.is_over()) {
        let replicas = 1 + run.below(run.plan.replication_factor as u64) as usize;
        // By default, one of two replicas can be the only eligible one, and a bad node can lose it.
        let configs = (replicas == 2 && !run.plan.bad_nodes.is_empty()).then_some(("min.insync.replicas", "2"));
        create(&mut client, &name, 1, replicas, configs.as_slice()).await;
        if let Some(response) = describe(&mut client, std::slice::from_ref(&name)).await
            && response.topics.iter().any(|topic| topic.error_code == UNKNOWN_TOPIC_OR_PARTITION)
        {
            client.run.report(Err(format!("M7: topic {name} is unknown to the broker through which it was created")));
        }
        run.history.lock().topics_created.push(name);
        run.pause(1_500).await;
        client.use_random_broker();
    }
}

/// Deletes the test topic, retrying until it succeeds.
pub async fn delete(run: RunContext) {
    let topic_id = run.checker.lock().expect_deletion(run.topic);
    recreated_topics::delete(&mut Client::new(&run), topic_id).await;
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
    let names = |ids: &[BrokerId]| ids.iter().map(|id| host_of(*id)).collect();
    Some(PartitionInfo {
        leader: (metadata.leader_id >= 0).then(|| host_of(metadata.leader_id)),
        replicas: names(&metadata.replica_nodes),
        in_sync: names(&metadata.isr_nodes),
    })
}

/// Returns the host names of a partition's replicas.
pub(super) async fn replicas(run: &RunContext, partition: i32) -> Vec<String> {
    loop {
        if let Some(info) = partition_info(&mut Client::new(run), partition).await {
            return info.replicas;
        }
    }
}

type Configs<'a> = &'a [(&'static str, &'a str)];

/// Creates a topic, retrying on random brokers until it succeeds.
pub(super) async fn create(client: &mut Client, name: &str, partitions: i32, replicas: usize, configs: Configs<'_>) {
    while !try_create(client, name, partitions, replicas, configs).await {
        sleep(RETRY_BACKOFF).await;
        client.use_random_broker();
    }
    client.run.record_ack(AckedWrite::Topic(name.to_owned()), partitions.into());
}

/// Sends one CreateTopics request. Returns whether the topic was created or already exists.
pub(super) async fn try_create(
    client: &mut Client,
    name: &str,
    partitions: i32,
    replicas: usize,
    configs: Configs<'_>,
) -> bool {
    client.run.checker.lock().expect_topic(name, partitions as usize);
    let config = |(key, value): &(&'static str, &str)| {
        CreatableTopicConfig::default().with_name((*key).into()).with_value(Some((*value).to_owned().into()))
    };
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas as i16)
        .with_configs(configs.iter().map(config).collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000);
    let response = client.call(&request, 5).await;
    let result = response.and_then(|response| response.topics.into_iter().next());
    result.is_some_and(|topic| matches!(topic.error_code, 0 | TOPIC_ALREADY_EXISTS))
}

/// Waits until the simulation's test topic exists.
pub async fn wait_for_topic(run: &RunContext) {
    let mut client = Client::new(run);
    loop {
        if let Some(response) = describe(&mut client, &[run.topic.to_owned()]).await
            && response.topics.first().is_some_and(|t| t.error_code == 0)
        {
            return;
        }
        sleep(RETRY_BACKOFF).await;
        client.use_random_broker();
    }
}

/// Checks, after all faults have ended, that every broker knows every topic whose creation was acknowledged.
pub async fn audit(run: &RunContext) {
    let created = run.history.lock().topics_created.clone();
    for broker in run.peers.iter().filter(|_| !created.is_empty()) {
        run.eventually(async || {
            let response = describe(&mut Client::new(&run.only(broker)), &created).await;
            let topics = response.ok_or_else(|| format!("L1: {broker} does not respond"))?.topics;
            let missing = topics.iter().find(|topic| topic.error_code != 0);
            missing.map_or(Ok(()), |topic| Err(format!("M4: a created topic is missing on {broker}: {topic:?}")))
        })
        .await;
    }
}

pub(super) async fn describe(client: &mut Client, topics: &[String]) -> Option<MetadataResponse> {
    let topics = topics
        .iter()
        .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string(name.clone())))));
    let request = MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(false);
    client.call(&request, 10).await
}
