//! The connection of a backup or restore to a cluster. It retries requests through leader changes and node failures.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use chronik_client::{
    ApiError, Client, ClientError, ConfigEntry, FetchedBatch, Isolation, OffsetSpec, PartitionLeader, Resource,
    ResourceType, TopicInfo,
};
use chronik_protocol::error::ErrorCode;
use tokio::time::{Instant, sleep};

use crate::common::CommonArgs;
use crate::error::CliError;

pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The code with which a request fails if the topic with the expected ID no longer exists. It is not retried.
pub const TOPIC_DELETED: ErrorCode = ErrorCode::ResourceNotFound;

/// A client with a deadline for retries.
pub struct Session {
    pub client: Client,
    pub cluster_id: String,
    /// The time for which a request is retried.
    pub timeout: Duration,
    /// The latest metadata of the topic that is being copied, or `None` after a failed request.
    current_topic: Option<TopicInfo>,
}

/// One partition of a topic with a known ID.
#[derive(Clone, Copy)]
pub struct PartitionRef<'a> {
    pub topic: &'a TopicInfo,
    pub index: i32,
}

impl fmt::Display for PartitionRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic.name, self.index)
    }
}

/// The topics and the live brokers of a cluster.
pub struct Topology {
    pub topics: BTreeMap<String, TopicInfo>,
    pub brokers: Vec<i32>,
}

impl Session {
    /// Connects without retrying, so that a wrong address or password is reported immediately.
    pub async fn open(common: &CommonArgs, timeout: Duration) -> Result<Session, CliError> {
        let mut client = common.client()?;
        let cluster_id = client.metadata(Some(&[]), false).await?.cluster_id.unwrap_or_default();
        Ok(Session { client, cluster_id, timeout, current_topic: None })
    }

    /// Runs `request` until it succeeds, fails permanently, or has failed for the timeout.
    pub async fn retry<T>(
        &mut self,
        mut request: impl AsyncFnMut(&mut Session) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            match request(self).await {
                Err(e) if is_transient(&e) && Instant::now() < deadline => self.back_off().await,
                result => return result,
            }
        }
    }

    /// Works like [`Session::retry`]. `action` completes the error message "cannot ...".
    pub async fn call<T>(
        &mut self,
        action: &str,
        mut request: impl AsyncFnMut(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, CliError> {
        self.retry(async |session| request(&mut session.client).await).await.map_err(|e| cannot(action, &e))
    }

    /// Waits before a retry, and forgets the leaders and the brokers' addresses, which may have changed.
    pub async fn back_off(&mut self) {
        sleep(RETRY_BACKOFF).await;
        self.current_topic = None;
        // If this request fails, the retry fails too and reports the cause.
        let _ = self.client.metadata(Some(&[]), false).await;
    }

    pub async fn topology(&mut self) -> Result<Topology, CliError> {
        let list = async |client: &mut Client| {
            let metadata = client.metadata(None, false).await?;
            let topics = metadata.topics.into_iter().map(|(name, topic)| Ok((name, topic?)));
            let topics = topics.collect::<Result<_, ApiError>>()?;
            Ok(Topology { topics, brokers: metadata.brokers.iter().map(|broker| broker.id).collect() })
        };
        self.call("list the topics", list).await
    }

    /// Returns the IDs of the groups that the client may describe.
    pub async fn groups(&mut self) -> Result<BTreeSet<String>, CliError> {
        let mut groups = BTreeSet::new();
        // One listing can miss a group that moves to another coordinator while the brokers are being asked.
        for _ in 0..2 {
            let listed = self.call("list the groups", async |client| client.list_groups().await).await?;
            groups.extend(listed.into_iter().map(|listed| listed.group));
        }
        Ok(groups)
    }

    /// Returns the leader of a partition, without retrying.
    pub async fn leader(&mut self, partition: PartitionRef<'_>) -> Result<PartitionLeader, ClientError> {
        let topic_id = partition.topic.id;
        let topic = match self.current_topic.take().filter(|topic| topic.id == topic_id) {
            Some(topic) => topic,
            None => self.describe(partition.topic).await?,
        };
        let leader = self.current_topic.insert(topic).leader(partition.index)?;
        Ok(PartitionLeader { topic_id, partition: partition.index, leader })
    }

    async fn describe(&mut self, topic: &TopicInfo) -> Result<TopicInfo, ClientError> {
        match self.client.topic(&topic.name).await {
            Ok(current) if current.id == topic.id => Ok(current),
            Err(e) if e.code() != Some(ErrorCode::UnknownTopicOrPartition) => Err(e),
            _ => Err(ApiError { message: Some("the topic was deleted".into()), ..TOPIC_DELETED.into() }.into()),
        }
    }

    /// Returns an offset for each of the partitions `indexes`.
    pub async fn offsets(
        &mut self,
        topic: &TopicInfo,
        indexes: std::ops::Range<i32>,
        (spec, isolation): (OffsetSpec, Isolation),
    ) -> Result<Vec<i64>, ClientError> {
        let partitions: Vec<_> = indexes.map(|index| (topic.name.clone(), index, spec)).collect();
        self.retry(async |session| {
            let listed = session.client.list_offsets_once(&partitions, isolation).await?;
            // ListOffsets identifies topics by name, so its result could belong to a later topic.
            session.describe(topic).await?;
            if listed.len() != partitions.len() {
                return Err(ClientError::IncompleteResponse("ListOffsets"));
            }
            let with_index = |index, e: ApiError| {
                let message = e.message.map_or(String::new(), |message| format!(": {message}"));
                ApiError { code: e.code, message: Some(format!("partition {index}{message}")) }.into()
            };
            listed.into_iter().map(|(_, index, offset)| offset.map_err(|e| with_index(index, e))).collect()
        })
        .await
    }

    /// Returns one offset of one partition.
    pub async fn offset(&mut self, of: PartitionRef<'_>, kind: (OffsetSpec, Isolation)) -> Result<i64, ClientError> {
        let offsets = self.offsets(of.topic, of.index..of.index + 1, kind).await?;
        offsets.first().copied().ok_or(ClientError::IncompleteResponse("ListOffsets"))
    }

    /// Fetches at least one batch that ends after `offset`. See [`Client::fetch_batches`].
    pub async fn fetch(
        &mut self,
        partition: PartitionRef<'_>,
        offset: i64,
        last_epoch: i32,
    ) -> Result<Vec<FetchedBatch>, ClientError> {
        self.retry(async |session| {
            let leader = session.leader(partition).await?;
            let mut batches = session.client.fetch_batches(leader, offset, last_epoch).await?;
            batches.retain(|batch| batch.header.next_offset() > offset);
            if batches.is_empty() {
                let message = Some(format!("the leader returns no committed records at offset {offset}"));
                return Err(ApiError { message, ..ErrorCode::OffsetNotAvailable.into() }.into());
            }
            Ok(batches)
        })
        .await
    }

    pub async fn topic_configs(&mut self, topic: &TopicInfo) -> Result<Vec<ConfigEntry>, ClientError> {
        let resource = Resource { kind: ResourceType::Topic, name: topic.name.clone() };
        self.retry(async |session| {
            let configs = session.client.describe_configs(&resource, None).await;
            session.describe(topic).await.and(configs)
        })
        .await
    }
}

/// The log start offset, as an argument of [`Session::offsets`].
pub const LOG_START: (OffsetSpec, Isolation) = (OffsetSpec::Earliest, Isolation::ReadUncommitted);
pub const HIGH_WATERMARK: (OffsetSpec, Isolation) = (OffsetSpec::Latest, Isolation::ReadUncommitted);
pub const LAST_STABLE: (OffsetSpec, Isolation) = (OffsetSpec::Latest, Isolation::ReadCommitted);

/// Returns the indexes of a topic's partitions.
pub fn all_partitions(topic: &TopicInfo) -> std::ops::Range<i32> {
    0..topic.partitions.len() as i32
}

/// Returns whether a request may succeed after an election, a restart or a short wait.
pub fn is_transient(error: &ClientError) -> bool {
    use ErrorCode::*;
    let codes = [
        CoordinatorLoadInProgress,
        CoordinatorNotAvailable,
        KafkaStorageError,
        NotController,
        NotCoordinator,
        NotEnoughReplicasAfterAppend,
        ThrottlingQuotaExceeded,
    ];
    ApiError::from(error).is_retriable() || error.code().is_some_and(|code| codes.contains(&code))
}

/// Returns the error of a command that cannot do `action`.
pub fn cannot(action: &str, error: &ClientError) -> CliError {
    let advice = match error.code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => " (run this command as a user in super.users)",
        _ => "",
    };
    CliError::Failed(format!("cannot {action}: {error}{advice}"))
}
