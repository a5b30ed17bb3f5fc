//! The fetcher, which reads records from partition leaders and tracks the fetch position of each partition.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::fetch_response::{AbortedTransaction, PartitionData};
use chronik_protocol::messages::{BrokerId, FetchRequest, FetchResponse};
use chronik_protocol::records::{self, Limits, Record, RecordHeader, RecordMeta};
use tokio::time::{Instant, sleep};

use crate::batches::{self, FetchedBatch};
use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::{TopicInfo, topic_name};

/// A topic name and a partition index.
pub type TopicPartition = (String, i32);

/// The backoff between leader lookups for unavailable partitions.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The first Fetch version that identifies topics by ID instead of by name (KIP-516).
pub(crate) const MIN_TOPIC_ID_VERSION: i16 = 13;
/// The default of [`Fetcher::max_decoded_bytes`].
const MAX_DECODED_BYTES: usize = 1 << 30;

/// The isolation level (`isolation.level`), which controls the visibility of transactional records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Returns all records up to the high watermark, including those of open and aborted transactions.
    ReadUncommitted = 0,
    /// Returns records up to the last stable offset and skips those of aborted transactions.
    ReadCommitted = 1,
}

/// The wait time and size limits of a Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// The maximum time that the broker waits for `min_bytes` of data (`fetch.max.wait.ms`).
    pub max_wait: Duration,
    /// The number of bytes that the broker waits for before it responds (`fetch.min.bytes`).
    pub min_bytes: i32,
    /// The maximum number of bytes to fetch in one request (`fetch.max.bytes`).
    pub max_bytes: i32,
    /// The maximum number of bytes to fetch for each partition (`max.partition.fetch.bytes`).
    pub partition_max_bytes: i32,
}

impl Default for FetchLimits {
    fn default() -> Self {
        let max_wait = Duration::from_millis(500);
        FetchLimits { max_wait, min_bytes: 1, max_bytes: 50 << 20, partition_max_bytes: 4 << 20 }
    }
}

/// The result of one fetch for one partition.
#[derive(Debug)]
pub struct FetchedPartition {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The end of the readable log: the high watermark, or the last stable offset with [`Isolation::ReadCommitted`].
    pub end: i64,
    /// The fetched records, or a non-retriable error for the partition.
    pub result: Result<Vec<FetchedRecord>, ApiError>,
}

/// A fetched record, with metadata from its batch and the broker that served it.
#[derive(Clone, Debug)]
pub struct FetchedRecord {
    /// The record's offset, timestamp, key, value and headers.
    pub record: Record,
    /// Whether the timestamp was set by the broker (`LogAppendTime`) rather than by the producer (`CreateTime`).
    pub log_append_time: bool,
    /// The partition leader epoch of the record's batch.
    pub leader_epoch: i32,
    /// The ID of the broker that the record was fetched from.
    pub broker: i32,
}

impl std::ops::Deref for FetchedRecord {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

/// The start time and cause of a partition's temporary unavailability.
#[derive(Clone, Debug)]
pub struct Unavailability {
    /// The time of the first failed attempt to reach the unavailable partition.
    pub since: Instant,
    /// The error from the most recent attempt to reach the unavailable partition.
    pub reason: ApiError,
}

/// A consumer of manually assigned partitions. Assign partitions with [`Fetcher::seek`], then read them with
/// [`Fetcher::poll`].
pub struct Fetcher {
    /// The limits for each Fetch request.
    pub limits: FetchLimits,
    /// The limit on the memory of the records that one poll returns. Records beyond it are left for the next poll. A
    /// poll fails if one batch is larger than this after decompression.
    pub max_decoded_bytes: usize,
    isolation: Isolation,
    positions: BTreeMap<TopicPartition, i64>,
    topics: BTreeMap<String, TopicInfo>,
    unavailable: BTreeMap<TopicPartition, Unavailability>,
    /// The time of the last metadata refresh.
    last_refresh: Instant,
}

impl Fetcher {
    /// Creates a fetcher with no assigned partitions.
    pub fn new(isolation: Isolation, limits: FetchLimits) -> Self {
        let positions = BTreeMap::new();
        let topics = BTreeMap::new();
        let unavailable = BTreeMap::new();
        let max_decoded_bytes = MAX_DECODED_BYTES;
        let last_refresh = Instant::now();
        Fetcher { limits, max_decoded_bytes, isolation, positions, topics, unavailable, last_refresh }
    }

    /// Sets the fetch position of a partition to `offset`, and assigns the partition if it is new.
    pub fn seek(&mut self, topic: &str, partition: i32, offset: i64) {
        // The cached metadata is stale if it lacks this partition. Removing it forces a refresh.
        if self.topics.get(topic).is_some_and(|info| info.partition(partition).is_none()) {
            self.topics.remove(topic);
        }
        let tp = (topic.to_owned(), partition);
        self.unavailable.remove(&tp);
        self.positions.insert(tp, offset);
    }

    /// Marks a partition as temporarily unavailable, whether or not it has a fetch position. If it is already marked,
    /// only the reason is updated.
    pub fn mark_unavailable(&mut self, tp: TopicPartition, reason: ApiError) {
        let since = self.unavailable.get(&tp).map_or_else(Instant::now, |earlier| earlier.since);
        self.unavailable.insert(tp, Unavailability { since, reason });
    }

    /// Returns the partitions that are temporarily unavailable.
    pub fn unavailable(&self) -> &BTreeMap<TopicPartition, Unavailability> {
        &self.unavailable
    }

    /// Unassigns all partitions.
    pub fn clear(&mut self) {
        self.positions.clear();
        self.unavailable.clear();
    }

    /// Returns the next offset to fetch for each assigned partition.
    pub fn positions(&self) -> &BTreeMap<TopicPartition, i64> {
        &self.positions
    }

    /// Sends one Fetch request to each leader, returns the records, and advances the fetch positions.
    ///
    /// A partition with a retriable error, such as a missing leader, does not block the other partitions. It is listed
    /// in [`Fetcher::unavailable`] and retried in later calls.
    ///
    /// # Errors
    ///
    /// Fails on a non-retriable error for a whole request or topic, or if a record batch cannot be decoded.
    pub async fn poll(&mut self, client: &mut Client) -> Result<Vec<FetchedPartition>, ClientError> {
        let by_leader = self.group_by_leader(client).await?;
        if by_leader.is_empty() {
            sleep(RETRY_BACKOFF).await;
        }
        let mut sent = Vec::new();
        for (leader, partitions) in by_leader {
            let version = self.send_fetch(client, leader, &partitions).await;
            sent.push((leader, partitions, version));
        }
        // Every response must be read, even after an error, so that a later request does not receive a stale response.
        let mut fetched = Vec::new();
        let mut fatal_error = None;
        let mut budget = DecodeBudget::new(self.max_decoded_bytes);
        for (leader, partitions, version) in sent {
            let response = match version {
                Ok(version) => receive(client, leader, version).await,
                Err(e) => Err(e),
            };
            if response.is_err() {
                client.disconnect_broker(leader);
            }
            if let Err(e) =
                response.and_then(|response| self.handle_response(response, leader, &mut budget, &mut fetched))
            {
                let reason = ApiError::from(&e);
                match reason.is_retriable() {
                    true => partitions.into_iter().for_each(|tp| self.mark_unavailable(tp, reason.clone())),
                    false => fatal_error = Some(e),
                }
            }
        }
        fatal_error.map_or(Ok(fetched), Err)
    }

    /// Groups the partitions to fetch by leader, refreshing metadata as needed. Unavailable partitions are included
    /// only after the retry backoff has elapsed.
    async fn group_by_leader(
        &mut self,
        client: &mut Client,
    ) -> Result<BTreeMap<i32, Vec<TopicPartition>>, ClientError> {
        let should_retry = !self.unavailable.is_empty() && self.last_refresh.elapsed() >= RETRY_BACKOFF;
        let fetchable = self.positions.keys().filter(|tp| should_retry || !self.unavailable.contains_key(*tp));
        let fetchable: Vec<TopicPartition> = fetchable.cloned().collect();
        let mut names: Vec<&str> = fetchable.iter().map(|(topic, _)| topic.as_str()).collect();
        names.dedup();
        names.retain(|name| should_retry || !self.topics.contains_key(*name));
        let mut topic_errors = BTreeMap::new();
        if !names.is_empty() {
            self.last_refresh = Instant::now();
            match client.metadata(Some(&names), false).await {
                Ok(metadata) => {
                    for (name, topic) in metadata.topics {
                        match topic {
                            Ok(info) => drop(self.topics.insert(name, info)),
                            Err(e) if e.is_retriable() => drop(topic_errors.insert(name, e)),
                            Err(e) => return Err(e.into()),
                        }
                    }
                }
                Err(e) if e.is_disconnect() => {
                    let reason = ApiError::from(&e);
                    topic_errors.extend(names.iter().map(|name| ((*name).to_owned(), reason.clone())));
                }
                Err(e) => return Err(e),
            }
        }
        let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for tp in fetchable {
            let leader = match (topic_errors.get(&tp.0), self.topics.get(&tp.0)) {
                (Some(e), _) => Err(e.clone()),
                (None, Some(info)) => info.leader(tp.1),
                (None, None) => Err(ErrorCode::UnknownTopicOrPartition.into()),
            };
            match leader {
                Ok(leader) => by_leader.entry(leader).or_default().push(tp),
                Err(e) => self.mark_unavailable(tp, e),
            }
        }
        Ok(by_leader)
    }

    /// Sends a Fetch request to one leader without waiting for the response. Returns the API version used.
    async fn send_fetch(
        &self,
        client: &mut Client,
        leader: i32,
        partitions: &[TopicPartition],
    ) -> Result<i16, ClientError> {
        let broker = client.broker(leader).await?;
        let max_version = broker.negotiated_version::<FetchRequest>()?;
        let lacks_topic_id = |(topic, _): &TopicPartition| self.topics.get(topic).is_none_or(|info| info.id.is_nil());
        let version =
            if partitions.iter().any(lacks_topic_id) { max_version.min(MIN_TOPIC_ID_VERSION - 1) } else { max_version };
        broker.send(&self.build_request(partitions, version), version).await?;
        Ok(version)
    }

    /// Appends the results in a leader's response to `fetched`. Partitions with a retriable error are marked as
    /// unavailable instead.
    fn handle_response(
        &mut self,
        response: FetchResponse,
        leader: i32,
        budget: &mut DecodeBudget,
        fetched: &mut Vec<FetchedPartition>,
    ) -> Result<(), ClientError> {
        check_error(response.error_code, None)?;
        for topic in response.responses {
            let name = match topic.topic.is_empty() {
                false => topic.topic.to_string(),
                true => match self.topics.values().find(|info| info.id == topic.topic_id) {
                    Some(info) => info.name.clone(),
                    None => continue,
                },
            };
            for data in topic.partitions {
                let part = self.handle_partition(&name, data, leader, budget)?;
                let tp = (part.topic.clone(), part.partition);
                match &part.result {
                    Err(e) if e.is_retriable() => self.mark_unavailable(tp, e.clone()),
                    _ => {
                        self.unavailable.remove(&tp);
                        fetched.push(part);
                    }
                }
            }
        }
        Ok(())
    }

    fn build_request(&self, partitions: &[TopicPartition], version: i16) -> FetchRequest {
        let entry = |tp: &TopicPartition| {
            FetchPartition::default()
                .with_partition(tp.1)
                .with_fetch_offset(self.positions.get(tp).copied().unwrap_or_default())
                .with_partition_max_bytes(self.limits.partition_max_bytes)
        };
        let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| {
            let name = &of_topic[0].0;
            let topic = FetchTopic::default().with_partitions(of_topic.iter().map(entry).collect());
            match version {
                MIN_TOPIC_ID_VERSION.. => topic.with_topic_id(self.topics.get(name).map(|t| t.id).unwrap_or_default()),
                _ => topic.with_topic(topic_name(name)),
            }
        });
        FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(i32::try_from(self.limits.max_wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(self.limits.min_bytes)
            .with_max_bytes(self.limits.max_bytes)
            .with_isolation_level(self.isolation as i8)
            .with_session_id(0)
            .with_session_epoch(-1)
            .with_topics(topics.collect())
    }

    /// Decodes one partition's records and advances its fetch position past them.
    fn handle_partition(
        &mut self,
        topic: &str,
        data: PartitionData,
        broker: i32,
        budget: &mut DecodeBudget,
    ) -> Result<FetchedPartition, ClientError> {
        let end = match self.isolation {
            Isolation::ReadCommitted if data.last_stable_offset >= 0 => data.last_stable_offset,
            _ => data.high_watermark,
        };
        let partition = data.partition_index;
        let fetched = |result| FetchedPartition { topic: topic.to_owned(), partition, end, result };
        if let Err(e) = check_error(data.error_code, None) {
            return Ok(fetched(Err(e)));
        }
        let aborted = match self.isolation {
            Isolation::ReadCommitted => data.aborted_transactions.unwrap_or_default(),
            Isolation::ReadUncommitted => Vec::new(),
        };
        let Some(position) = self.positions.get_mut(&(topic.to_owned(), partition)) else {
            return Ok(fetched(Ok(Vec::new())));
        };
        let fetched_records = decode_batches(data.records.unwrap_or_default(), position, aborted, broker, budget)
            .map_err(|e| {
                ClientError::Records(format!(
                    "cannot decode the records of {topic}-{partition} at offset {position}: {e}"
                ))
            })?;
        Ok(fetched(Ok(fetched_records)))
    }
}

async fn receive(client: &mut Client, leader: i32, version: i16) -> Result<FetchResponse, ClientError> {
    let response = client.broker(leader).await?.receive::<FetchRequest>(version).await?;
    client.throttle_ms = client.throttle_ms.max(response.throttle_time_ms);
    Ok(response)
}

/// The memory that the decoded records of one poll may use.
pub(crate) struct DecodeBudget {
    max_bytes: usize,
    used_bytes: usize,
}

impl DecodeBudget {
    fn new(max_bytes: usize) -> Self {
        DecodeBudget { max_bytes, used_bytes: 0 }
    }

    /// Fails if the headers of one record would exceed the budget. A header needs two bytes in a batch, and many times
    /// that in memory.
    fn check_headers(&self, header: &BatchHeader, body: &[u8]) -> Result<(), String> {
        let mut count = 0;
        let visit = |meta: RecordMeta| {
            count = count.max(meta.headers);
            ControlFlow::Continue(())
        };
        records::walk(header, body, Limits { max_output_bytes: self.max_bytes }, visit).map_err(|e| e.to_string())?;
        if count * size_of::<RecordHeader>() > self.max_bytes {
            return Err(format!("a record has too many headers ({count})"));
        }
        Ok(())
    }

    fn charge(&mut self, record: &Record) {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = record.headers.iter().map(|h| size_of::<RecordHeader>() + h.key.len() + len(&h.value));
        self.used_bytes += size_of::<FetchedRecord>() + len(&record.key) + len(&record.value) + headers.sum::<usize>();
    }

    fn is_exhausted(&self) -> bool {
        self.used_bytes >= self.max_bytes
    }
}

impl Default for DecodeBudget {
    fn default() -> Self {
        DecodeBudget::new(MAX_DECODED_BYTES)
    }
}

/// Decodes the records at or after `position` from the complete batches in `bytes`, and advances `position` past them.
/// Skips control batches and the records of the `aborted` transactions. Stops early if `budget` is exhausted.
pub(crate) fn decode_batches(
    bytes: Bytes,
    position: &mut i64,
    aborted: Vec<AbortedTransaction>,
    broker: i32,
    budget: &mut DecodeBudget,
) -> Result<Vec<FetchedRecord>, String> {
    let mut fetched_records = Vec::new();
    for FetchedBatch { header, body, is_visible } in batches::split(bytes, aborted)? {
        if budget.is_exhausted() {
            break;
        }
        if is_visible {
            // The check decompresses the batch a second time, which only a caller with a tight budget needs.
            if budget.max_bytes < MAX_DECODED_BYTES {
                budget.check_headers(&header, &body)?;
            }
            let records = records::iterate(&header, &body, Limits { max_output_bytes: budget.max_bytes });
            for record in records.map_err(|e| e.to_string())? {
                let record = record.map_err(|e| e.to_string())?;
                if record.offset >= *position {
                    if budget.is_exhausted() {
                        *position = record.offset.0;
                        return Ok(fetched_records);
                    }
                    budget.charge(&record);
                    let log_append_time = header.is_log_append_time();
                    fetched_records.push(FetchedRecord {
                        record,
                        log_append_time,
                        leader_epoch: header.partition_leader_epoch.0,
                        broker,
                    });
                }
            }
        }
        *position = (*position).max(header.next_offset().0);
    }
    Ok(fetched_records)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::batch::Compression;
    use chronik_protocol::builder::BatchBuilder;

    use super::*;

    /// Builds a batch of two records at `base_offset`. The batch is transactional if a producer ID is given.
    fn batch(base_offset: i64, producer: Option<i64>) -> Bytes {
        let mut builder = BatchBuilder::new().base_offset(base_offset.into());
        if let Some(producer) = producer {
            builder = builder.producer(producer, 0, 0).transactional();
        }
        builder.push(0, None, Some(b"a"), &[]);
        builder.push(0, None, Some(b"b"), &[]);
        builder.build().expect("the batch should encode")
    }

    fn marker(base_offset: i64, producer: i64) -> Bytes {
        let mut builder =
            BatchBuilder::new().base_offset(base_offset.into()).producer(producer, 0, -1).transactional().control();
        builder.push(0, Some(&[0, 0, 0, 0]), Some(&[0; 6]), &[]);
        builder.build().expect("the control batch should encode")
    }

    fn offsets(bytes: &[Bytes], position: &mut i64, aborted: &[(i64, i64)]) -> Vec<i64> {
        let aborted = aborted.iter().map(|(producer, first)| {
            AbortedTransaction::default().with_producer_id(*producer).with_first_offset(*first)
        });
        let fetched_records =
            decode_batches(bytes.concat().into(), position, aborted.collect(), 1, &mut DecodeBudget::default())
                .expect("the batches should decode");
        fetched_records.iter().map(|record| record.offset.0).collect()
    }

    #[test]
    fn aborted_records_are_skipped_until_abort_marker() {
        let log = [batch(0, Some(7)), batch(2, Some(8)), marker(4, 7), batch(5, Some(7)), marker(7, 7), batch(8, None)];
        let mut position = 0;
        assert_eq!(offsets(&log, &mut position, &[(7, 0)]), [2, 3, 5, 6, 8, 9]);
        assert_eq!(position, 10);
        // With read_uncommitted there is no list of aborted transactions, so only the control records are skipped.
        assert_eq!(offsets(&log, &mut 0, &[]), [0, 1, 2, 3, 5, 6, 8, 9]);
    }

    /// Decodes from offset 0 with a budget of `max_bytes`. Returns the number of records and the next position.
    fn decode_within(max_bytes: usize, batches: &[Bytes]) -> Result<(usize, i64), String> {
        let (mut position, mut budget) = (0, DecodeBudget::new(max_bytes));
        let records = decode_batches(batches.concat().into(), &mut position, Vec::new(), 1, &mut budget)?;
        Ok((records.len(), position))
    }

    #[test]
    fn exhausted_budget_leaves_the_position_at_the_first_record_that_was_not_returned() {
        let (log, record_bytes) = ([batch(0, None), batch(2, None), marker(4, 7)], size_of::<FetchedRecord>() + 1);
        for count in 1..=4 {
            assert_eq!(decode_within(count * record_bytes, &log), Ok((count, count as i64)));
        }
        assert_eq!(decode_within(4 * record_bytes + 1, &log), Ok((4, 5)));
    }

    #[test]
    fn batch_fails_if_its_bytes_or_the_headers_of_a_record_exceed_the_budget() {
        let compressed = |value_bytes: usize, headers: usize| {
            let mut builder = BatchBuilder::new().compression(Compression::Gzip, None);
            builder.push(0, None, Some(&vec![0; value_bytes]), &vec![("", None); headers]);
            [builder.build().expect("the batch should encode")]
        };
        assert_eq!(decode_within(10_000, &compressed(9_000, 10)), Ok((1, 1)));
        assert!(decode_within(10_000, &compressed(11_000, 0)).is_err());
        assert_eq!(decode_within(10_000, &compressed(0, 1_000)), Err("a record has too many headers (1000)".into()));
    }

    #[test]
    fn skips_records_before_position_and_partial_last_batch() {
        let second = batch(2, None);
        let truncated = [batch(0, None), second.slice(..second.len() - 1)];
        let mut position = 1;
        assert_eq!(offsets(&truncated, &mut position, &[]), [1]);
        assert_eq!(position, 2);
        let mut position = 0;
        assert!(offsets(&[marker(0, 7)], &mut position, &[]).is_empty());
        assert_eq!(position, 1);
    }
}
