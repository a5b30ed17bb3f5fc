//! Offset lookups with ListOffsets requests, each sent to the leader of the partition.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_protocol::messages::{BrokerId, ListOffsetsRequest};
use chronik_protocol::request::Request;

use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::fetch::Isolation;
use crate::metadata::topic_name;

/// The maximum time to wait for partitions to have a ready leader, for example after topic creation.
pub(crate) const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The offset to look up in a ListOffsets request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark, or the last stable offset with [`Isolation::ReadCommitted`].
    Latest,
    /// The offset of the record with the highest timestamp (KIP-734).
    MaxTimestamp,
    /// The offset of the first record at or after this timestamp, in milliseconds since the Unix epoch.
    At(i64),
    /// Any other special timestamp value of the protocol, such as -4 for the earliest local offset.
    Other(i64),
}

impl OffsetSpec {
    /// Returns the value for the `timestamp` field of a ListOffsets request.
    pub fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::Latest => -1,
            OffsetSpec::Earliest => -2,
            OffsetSpec::MaxTimestamp => -3,
            OffsetSpec::At(timestamp_ms) | OffsetSpec::Other(timestamp_ms) => timestamp_ms,
        }
    }
}

/// A topic name, a partition index, and the result of an offset lookup. The offset is -1 if no record matches.
pub type PartitionOffset = (String, i32, Result<i64, ApiError>);

/// The partitions that one leader receives, by topic, each with its index and the argument of the request.
pub(crate) type LedPartitions<T> = BTreeMap<String, Vec<(i32, T)>>;

impl Client {
    /// Looks up offsets and returns them sorted by topic and partition. While a partition has no leader or its leader
    /// is not ready, retries for up to 5 seconds or the request timeout, whichever is shorter.
    ///
    /// # Errors
    ///
    /// Fails if the Metadata request that locates the leaders fails. Errors for individual partitions are returned in
    /// the list.
    pub async fn list_offsets(
        &mut self,
        partitions: &[(String, i32, OffsetSpec)],
        isolation: Isolation,
    ) -> Result<Vec<PartitionOffset>, ClientError> {
        let deadline = Instant::now() + LEADER_WAIT_TIMEOUT.min(self.options.request_timeout);
        loop {
            let results = self.list_offsets_once(partitions, isolation).await?;
            let is_leader_error = |e: &ApiError| {
                e.is(ErrorCode::NotLeaderOrFollower)
                    || e.is(ErrorCode::LeaderNotAvailable)
                    || e.is(ErrorCode::OffsetNotAvailable)
                    || e.is(ErrorCode::UnknownLeaderEpoch)
            };
            let should_retry = results.iter().any(|(_, _, result)| result.as_ref().is_err_and(is_leader_error));
            if !should_retry || Instant::now() > deadline {
                return Ok(results);
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Looks up offsets as [`Client::list_offsets`] does, but without retrying.
    ///
    /// # Errors
    ///
    /// Fails if the Metadata request that locates the leaders fails. Errors for individual partitions, including
    /// unreachable leaders, are returned in the list.
    pub async fn list_offsets_once(
        &mut self,
        partitions: &[(String, i32, OffsetSpec)],
        isolation: Isolation,
    ) -> Result<Vec<PartitionOffset>, ClientError> {
        let request = |led: &LedPartitions<OffsetSpec>| {
            let entry = |(index, spec): &(i32, OffsetSpec)| {
                ListOffsetsPartition::default()
                    .with_partition_index(*index)
                    .with_current_leader_epoch(-1)
                    .with_timestamp(spec.timestamp())
            };
            let topics = led.iter().map(|(name, led)| {
                ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(led.iter().map(entry).collect())
            });
            ListOffsetsRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_isolation_level(isolation as i8)
                .with_topics(topics.collect())
        };
        let mut results = Vec::new();
        for response in self.call_leaders(partitions, request, &mut results).await? {
            for topic in response.topics {
                for p in topic.partitions {
                    let result = match check_error(p.error_code, None) {
                        // The metadata lists this partition, so UNKNOWN_TOPIC_OR_PARTITION means that its leader has
                        // not learned about it yet. Mapping the error to NOT_LEADER_OR_FOLLOWER makes the lookup retry.
                        Err(e) if e.is(ErrorCode::UnknownTopicOrPartition) => {
                            Err(ErrorCode::NotLeaderOrFollower.into())
                        }
                        result => result.map(|()| p.offset),
                    };
                    results.push((topic.name.to_string(), p.partition_index, result));
                }
            }
        }
        results.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
        Ok(results)
    }

    /// Sends one request to each leader of `partitions`, and returns the responses. Adds the partitions that do not
    /// exist or have no reachable leader to `failures`.
    pub(crate) async fn call_leaders<T: Copy, R: Request>(
        &mut self,
        partitions: &[(String, i32, T)],
        request: impl Fn(&LedPartitions<T>) -> R,
        failures: &mut Vec<PartitionOffset>,
    ) -> Result<Vec<R::Response>, ClientError> {
        let mut names: Vec<&str> = partitions.iter().map(|(topic, ..)| topic.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        let metadata = self.metadata(Some(&names), false).await?;
        let mut by_leader = BTreeMap::<i32, LedPartitions<T>>::new();
        for (topic, index, argument) in partitions {
            match metadata.topic(topic).and_then(|info| info.leader(*index)) {
                Ok(id) => by_leader.entry(id).or_default().entry(topic.clone()).or_default().push((*index, *argument)),
                Err(e) => failures.push((topic.clone(), *index, Err(e))),
            }
        }

        let mut responses = Vec::new();
        for (leader, led) in by_leader {
            match self.call_broker(leader, &request(&led)).await {
                Ok(response) => responses.push(response),
                Err(e) => {
                    for (topic, led) in led {
                        failures.extend(led.iter().map(|(index, _)| (topic.clone(), *index, Err(ApiError::from(&e)))));
                    }
                }
            }
        }
        Ok(responses)
    }
}
