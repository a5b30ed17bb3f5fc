//! Admin requests that create and delete topics, add partitions and delete records. Each topic or partition in a
//! request has its own result.

use chronik_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use chronik_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use chronik_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use chronik_protocol::messages::delete_topics_request::DeleteTopicState;
use chronik_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
};
use chronik_protocol::request::Message;

use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::{TopicInfo, str_bytes, topic_name};
use crate::offsets::{LEADER_WAIT_TIMEOUT, LedPartitions, RETRY_BACKOFF};

/// The specification of a topic to create.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    /// The topic name.
    pub name: String,
    /// The number of partitions, or `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor, or `None` for the broker's default.
    pub replication_factor: Option<i16>,
    /// The broker IDs of each partition's replicas, in partition order. If empty, the controller assigns the replicas.
    /// Otherwise `partitions` and `replication_factor` are ignored.
    pub assignments: Vec<Vec<i32>>,
    /// Topic config overrides, as key-value pairs.
    pub configs: Vec<(String, String)>,
}

/// A topic name and the result of an admin operation on that topic.
pub type TopicResult<T> = (String, Result<T, ApiError>);

impl Client {
    pub(crate) fn admin_timeout_ms(&self) -> i32 {
        i32::try_from(self.options.request_timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// Creates topics, or only validates the request if `validate_only` is set.
    ///
    /// Each successful result contains the partition count and the replication factor, which are -1 if the broker does
    /// not report them.
    ///
    /// # Errors
    ///
    /// Fails if the request as a whole fails. Errors for individual topics are returned in the list.
    pub async fn create_topics(
        &mut self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Vec<TopicResult<(i32, i16)>>, ClientError> {
        let request = CreateTopicsRequest::default()
            .with_topics(topics.iter().map(to_creatable_topic).collect())
            .with_timeout_ms(self.admin_timeout_ms())
            .with_validate_only(validate_only);
        let response = self.call_controller(&request).await?;
        let results = response.topics.into_iter().map(|t| {
            let result = check_error(t.error_code, t.error_message.as_ref());
            (t.name.to_string(), result.map(|()| (t.num_partitions, t.replication_factor)))
        });
        Ok(results.collect())
    }

    /// Waits until a broker's metadata lists all of `topics` with a leader for every partition, because new topics can
    /// reach a broker after the CreateTopics response. Returns `Ok` after 5 seconds even if leaders are still missing.
    ///
    /// # Errors
    ///
    /// Fails if a Metadata request fails.
    pub async fn wait_for_leaders(&mut self, topics: &[&str]) -> Result<(), ClientError> {
        let deadline = Instant::now() + LEADER_WAIT_TIMEOUT;
        loop {
            let metadata = self.metadata(Some(topics), false).await?;
            let has_leaders = |topic: &TopicInfo| topic.partitions.iter().all(|p| p.leader >= 0);
            let ready_count = metadata.valid_topics().filter(|topic| has_leaders(topic)).count();
            if ready_count == topics.len() || Instant::now() > deadline {
                return Ok(());
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Deletes topics by name and returns one result for each.
    ///
    /// # Errors
    ///
    /// Fails if the request as a whole fails. Errors for individual topics are returned in the list.
    pub async fn delete_topics(&mut self, names: &[&str]) -> Result<Vec<TopicResult<()>>, ClientError> {
        let timeout_ms = self.admin_timeout_ms();
        let client_versions = <DeleteTopicsRequest as Message>::VERSIONS;
        let request = |version: i16| {
            let request = DeleteTopicsRequest::default().with_timeout_ms(timeout_ms);
            let topic_state = |name: &&str| DeleteTopicState::default().with_name(Some(topic_name(name)));
            match version {
                6.. => request.with_topics(names.iter().map(topic_state).collect()),
                _ => request.with_topic_names(names.iter().map(|name| topic_name(name)).collect()),
            }
        };
        let response = self.controller().await?.call_with(client_versions.min..=client_versions.max, request).await?;
        let results = response.responses.into_iter().map(|t| {
            let name = t.name.map(|name| name.to_string()).unwrap_or_default();
            (name, check_error(t.error_code, t.error_message.as_ref()))
        });
        Ok(results.collect())
    }

    /// Increases the partition count of each topic to the given total, or only validates the request if `validate_only`
    /// is set. The controller assigns the replicas of the new partitions.
    ///
    /// # Errors
    ///
    /// Fails if the request as a whole fails. Errors for individual topics are returned in the list.
    pub async fn create_partitions(
        &mut self,
        topics: &[(&str, i32)],
        validate_only: bool,
    ) -> Result<Vec<TopicResult<()>>, ClientError> {
        let topic = |(name, count): &(&str, i32)| {
            CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(*count).with_assignments(None)
        };
        let request = CreatePartitionsRequest::default()
            .with_topics(topics.iter().map(topic).collect())
            .with_timeout_ms(self.admin_timeout_ms())
            .with_validate_only(validate_only);
        let response = self.call_controller(&request).await?;
        let results = response.results.into_iter();
        Ok(results.map(|t| (t.name.to_string(), check_error(t.error_code, t.error_message.as_ref()))).collect())
    }

    /// Deletes the records below an offset, given as (topic, partition, offset). An offset of -1 means the high
    /// watermark. Returns the new log start offset of each partition, sorted by topic and partition.
    ///
    /// # Errors
    ///
    /// Fails if the Metadata request that locates the leaders fails. Errors for individual partitions, including
    /// unreachable leaders, are returned in the list.
    pub async fn delete_records(
        &mut self,
        partitions: &[(String, i32, i64)],
    ) -> Result<Vec<(String, i32, Result<i64, ApiError>)>, ClientError> {
        let timeout_ms = self.admin_timeout_ms();
        let request = |led: &LedPartitions<i64>| {
            let entry = |(index, offset): &(i32, i64)| {
                DeleteRecordsPartition::default().with_partition_index(*index).with_offset(*offset)
            };
            let topics = led.iter().map(|(name, led)| {
                DeleteRecordsTopic::default()
                    .with_name(topic_name(name))
                    .with_partitions(led.iter().map(entry).collect())
            });
            DeleteRecordsRequest::default().with_topics(topics.collect()).with_timeout_ms(timeout_ms)
        };
        let mut results = Vec::new();
        for response in self.call_leaders(partitions, request, &mut results).await? {
            for topic in response.topics {
                for p in topic.partitions {
                    let result = check_error(p.error_code, None).map(|()| p.low_watermark);
                    results.push((topic.name.to_string(), p.partition_index, result));
                }
            }
        }
        results.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
        Ok(results)
    }
}

fn to_creatable_topic(topic: &NewTopic) -> CreatableTopic {
    let assignment = |(index, brokers): (usize, &Vec<i32>)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(i32::try_from(index).unwrap_or(i32::MAX))
            .with_broker_ids(brokers.iter().copied().map(BrokerId).collect())
    };
    let config = |(key, value): &(String, String)| {
        CreatableTopicConfig::default().with_name(str_bytes(key)).with_value(Some(str_bytes(value)))
    };
    let manual = !topic.assignments.is_empty();
    CreatableTopic::default()
        .with_name(topic_name(&topic.name))
        .with_num_partitions(if manual { -1 } else { topic.partitions.unwrap_or(-1) })
        .with_replication_factor(if manual { -1 } else { topic.replication_factor.unwrap_or(-1) })
        .with_assignments(topic.assignments.iter().enumerate().map(assignment).collect())
        .with_configs(topic.configs.iter().map(config).collect())
}
