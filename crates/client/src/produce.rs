//! The producer, which batches records, sends the batches to partition leaders, and retries when a leader changes or is
//! unavailable.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::batch::Compression;
use chronik_protocol::builder::{BatchBuilder, HeaderRef};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::produce_response::PartitionProduceResponse;
use chronik_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::{TopicInfo, topic_name};
use crate::partitioner::partition_for_key;

/// The backoff between retries and between leader lookups.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum number of bytes queued for retry before [`Producer::send`] blocks. Equal to the default of Kafka's
/// `buffer.memory`.
const MAX_QUEUED_BYTES: usize = 32 << 20;
/// The first Produce version that identifies topics by ID instead of by name (KIP-516).
const MIN_TOPIC_ID_VERSION: i16 = 13;

/// The acknowledgments that a Produce request waits for (`acks`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// No acknowledgment (`acks=0`).
    None = 0,
    /// Acknowledgment by the leader only (`acks=1`).
    Leader = 1,
    /// Acknowledgment by all in-sync replicas (`acks=all`).
    All = -1,
}

/// The configuration of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// The required acknowledgments.
    pub acks: Acks,
    /// The compression codec for record batches.
    pub codec: Compression,
    /// Whether batches carry sequence numbers so that the broker can discard duplicates (KIP-98). Ignored unless `acks`
    /// is [`Acks::All`].
    pub idempotent: bool,
    /// The maximum time to retry a batch before reporting it as failed (`delivery.timeout.ms`).
    pub delivery_timeout: Duration,
    /// Whether the broker may auto-create the topic if it does not exist.
    pub auto_create: bool,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        ProducerOptions {
            acks: Acks::All,
            codec: Compression::None,
            idempotent: true,
            delivery_timeout: Duration::from_secs(30),
            auto_create: true,
        }
    }
}

/// The final result for records sent to one partition.
#[derive(Debug)]
pub struct ProduceResult {
    /// The partition index.
    pub partition: i32,
    /// The number of records that succeeded or failed together with this result.
    pub records: usize,
    /// The offset of the first record (-1 with `acks=0`), or the reason why the records were not acknowledged.
    pub result: Result<i64, ClientError>,
}

/// An encoded record batch that is waiting to be sent or retried.
struct QueuedBatch {
    records: usize,
    bytes: Bytes,
    /// The time at which the delivery timeout expires.
    deadline: Instant,
}

/// The unacknowledged batches of one partition, oldest first.
#[derive(Default)]
struct PartitionQueue {
    batches: VecDeque<QueuedBatch>,
    /// The retriable error from the last attempt. While it is set, the partition is not retried; the next metadata
    /// refresh clears it.
    last_error: Option<ApiError>,
}

/// A producer for one topic. It buffers records until the caller invokes [`Producer::send`] or [`Producer::flush`].
pub struct Producer {
    options: ProducerOptions,
    topic: TopicInfo,
    /// The producer ID and epoch, or `None` if the producer is not idempotent.
    id_and_epoch: Option<(i64, i16)>,
    /// The next sequence number for each partition.
    sequences: BTreeMap<i32, i32>,
    pending: BTreeMap<i32, BatchBuilder>,
    pending_bytes: usize,
    /// The batches that have been neither acknowledged nor failed, by partition. Empty queues are removed.
    queues: BTreeMap<i32, PartitionQueue>,
    /// The time of the last metadata refresh.
    last_refresh: Instant,
    /// The partition for records without a key. It changes after each send.
    sticky_partition: i32,
}

impl Producer {
    /// Creates a producer for `topic`. Waits until at least one partition has a leader, and obtains a producer ID if
    /// idempotence is enabled.
    ///
    /// # Errors
    ///
    /// Fails if the topic does not exist and `auto_create` is off, if no partition has a leader within the delivery
    /// timeout, or if a Metadata or InitProducerId request fails.
    pub async fn open(client: &mut Client, topic: &str, options: ProducerOptions) -> Result<Self, ClientError> {
        let deadline = Instant::now() + options.delivery_timeout;
        let topic = loop {
            let metadata = client.metadata(Some(&[topic]), options.auto_create).await?;
            let found = metadata.topics.into_iter().next().ok_or(ClientError::IncompleteResponse("Metadata"))?;
            match found.1 {
                Ok(info) if info.partitions.iter().any(|p| p.leader >= 0) => break info,
                Err(e) if !e.is_retriable() || !options.auto_create => {
                    return Err(ApiError { message: Some(format!("topic {topic}")), ..e }.into());
                }
                found if Instant::now() > deadline => {
                    let reason = found.err().unwrap_or_else(ApiError::no_leader);
                    return Err(ClientError::DeliveryTimeout { after: options.delivery_timeout, reason });
                }
                _ => sleep(RETRY_BACKOFF).await,
            }
        };
        let mut producer = Producer {
            options,
            topic,
            id_and_epoch: None,
            sequences: BTreeMap::new(),
            pending: BTreeMap::new(),
            pending_bytes: 0,
            queues: BTreeMap::new(),
            last_refresh: Instant::now(),
            sticky_partition: -1,
        };
        producer.sticky_partition = producer.next_partition();
        if producer.options.idempotent && producer.options.acks == Acks::All {
            producer.init_producer_id(client).await?;
        }
        Ok(producer)
    }

    async fn init_producer_id(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
        let deadline = Instant::now() + self.options.delivery_timeout;
        loop {
            let response = client.any_broker().await?.call(&request).await?;
            match check_error(response.error_code, None) {
                Ok(()) => {
                    self.id_and_epoch = Some((response.producer_id, response.producer_epoch));
                    return Ok(());
                }
                // A broker that has just started may not have been allocated a block of producer IDs yet.
                Err(e) if e.is(ErrorCode::CoordinatorLoadInProgress) && Instant::now() < deadline => {
                    sleep(RETRY_BACKOFF).await;
                }
                Err(e) => return Err(e.into()),
            }
        }
    }

    /// Returns the cached metadata of the producer's topic.
    pub fn topic(&self) -> &TopicInfo {
        &self.topic
    }

    /// Buffers a record. If `partition` is `None`, the hash of the key selects the partition. Records without a key all
    /// go to one partition until the next send.
    pub fn push(
        &mut self,
        partition: Option<i32>,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[HeaderRef<'_>],
    ) {
        let count = self.topic.partitions.len();
        let partition = match (partition, key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partition_for_key(key, i32::try_from(count).unwrap_or(i32::MAX)),
            (None, None) => self.sticky_partition,
        };
        let batch = self.pending.entry(partition).or_default();
        let before = batch.uncompressed_size();
        batch.push(timestamp_ms, key, value, headers);
        self.pending_bytes += batch.uncompressed_size() - before;
    }

    /// Returns the next sticky partition in round-robin order. Considers only partitions that have a leader, and
    /// prefers those with no batches queued for retry.
    fn next_partition(&self) -> i32 {
        let with_leader = || self.topic.partitions.iter().filter(|p| p.leader >= 0).map(|p| p.index);
        let idle = || with_leader().filter(|partition| !self.queues.contains_key(partition));
        let next = idle().find(|partition| *partition > self.sticky_partition).or_else(|| idle().next());
        next.or_else(|| with_leader().next()).unwrap_or(0)
    }

    /// Returns the uncompressed size in bytes of the records buffered since the last send.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Returns whether every record has been acknowledged or has failed, so that nothing is buffered or queued.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.queues.is_empty()
    }

    /// Sends the buffered records and returns the results of all batches that have completed.
    ///
    /// A partition whose leader is unavailable does not block the other partitions. Its batches stay queued and are
    /// retried in later calls until the delivery timeout. This call waits for retries only while more than 32 MiB is
    /// queued.
    pub async fn send(&mut self, client: &mut Client) -> Vec<ProduceResult> {
        self.send_until(client, MAX_QUEUED_BYTES).await
    }

    /// Sends the buffered records and waits until every batch is acknowledged or has failed. Batches succeed or fail
    /// independently.
    pub async fn flush(&mut self, client: &mut Client) -> Vec<ProduceResult> {
        self.send_until(client, 0).await
    }

    /// Sends and retries batches until at most `max_queued_bytes` remain queued.
    async fn send_until(&mut self, client: &mut Client, max_queued_bytes: usize) -> Vec<ProduceResult> {
        let mut completed = self.close_batches();
        loop {
            self.maybe_refresh_metadata(client).await;
            // Each call sends only one batch per partition, so it is repeated while batches complete, to send those
            // queued behind them.
            while self.send_ready_batches(client, &mut completed).await {}
            self.expire_batches(&mut completed);
            let queued = self.queues.values().flat_map(|queue| &queue.batches);
            if queued.map(|batch| batch.bytes.len()).sum::<usize>() <= max_queued_bytes {
                break;
            }
            sleep(RETRY_BACKOFF).await;
        }
        self.sticky_partition = self.next_partition();
        completed.sort_by_key(|p| p.partition);
        completed
    }

    /// Encodes the buffered records and queues the batches. Returns a failed result for each batch that cannot be
    /// encoded.
    fn close_batches(&mut self) -> Vec<ProduceResult> {
        self.pending_bytes = 0;
        let deadline = Instant::now() + self.options.delivery_timeout;
        let mut completed = Vec::new();
        for (partition, builder) in std::mem::take(&mut self.pending) {
            let records = builder.len();
            match self.build_batch(partition, builder) {
                Ok(bytes) => {
                    let queue = self.queues.entry(partition).or_default();
                    queue.batches.push_back(QueuedBatch { records, bytes, deadline });
                }
                Err(e) => completed.push(ProduceResult { partition, records, result: Err(e) }),
            }
        }
        completed
    }

    /// Refreshes the topic metadata if a partition has no leader or its last attempt failed, and makes failed
    /// partitions eligible for retry. Runs at most once per retry backoff.
    async fn maybe_refresh_metadata(&mut self, client: &mut Client) {
        let has_errors = self.queues.values().any(|queue| queue.last_error.is_some());
        let all_have_leaders = self.topic.partitions.iter().all(|p| p.leader >= 0);
        if (all_have_leaders && !has_errors) || self.last_refresh.elapsed() < RETRY_BACKOFF {
            return;
        }
        self.last_refresh = Instant::now();
        // If the refresh fails, the cached metadata is used until the next refresh.
        if let Ok(topic) = client.topic(&self.topic.name).await {
            self.topic = topic;
        }
        self.queues.values_mut().for_each(|queue| queue.last_error = None);
    }

    /// Fails each partition's entire queue if its oldest batch has exceeded the delivery timeout. The later batches
    /// fail too, to preserve record order.
    fn expire_batches(&mut self, completed: &mut Vec<ProduceResult>) {
        let now = Instant::now();
        let after = self.options.delivery_timeout;
        self.queues.retain(|partition, queue| {
            let is_expired = queue.batches.front().is_some_and(|batch| batch.deadline < now);
            if is_expired {
                let records = queue.batches.iter().map(|batch| batch.records).sum();
                let reason = queue.last_error.take().unwrap_or_else(|| ErrorCode::RequestTimedOut.into());
                let result = Err(ClientError::DeliveryTimeout { after, reason });
                completed.push(ProduceResult { partition: *partition, records, result });
            }
            !is_expired
        });
    }

    fn build_batch(&mut self, partition: i32, builder: BatchBuilder) -> Result<Bytes, ClientError> {
        let records = i32::try_from(builder.len()).unwrap_or(i32::MAX);
        let mut builder = builder.compression(self.options.codec, None);
        if let Some((id, epoch)) = self.id_and_epoch {
            let sequence = self.sequences.entry(partition).or_insert(0);
            builder = builder.producer(id, epoch, *sequence);
            *sequence = sequence.checked_add(records).unwrap_or_else(|| records - (i32::MAX - *sequence) - 1);
        }
        builder.build().map_err(|e| ClientError::Records(e.to_string()))
    }

    /// Sends the oldest batch of each partition that is not waiting for a retry. Returns whether any batch completed.
    async fn send_ready_batches(&mut self, client: &mut Client, completed: &mut Vec<ProduceResult>) -> bool {
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for (partition, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.last_error.is_none()) {
            match self.topic.leader(*partition) {
                Ok(leader) => by_leader.entry(leader).or_default().push(*partition),
                Err(e) => queue.last_error = Some(e),
            }
        }
        let before = completed.len();
        for (leader, partitions) in by_leader {
            let mut responses = self.send_produce(client, leader, &partitions).await;
            if responses.is_err() {
                client.disconnect_broker(leader);
            }
            for partition in partitions {
                let result = match &mut responses {
                    Ok(responses) => responses
                        .remove(&partition)
                        .unwrap_or_else(|| Err(ApiError::from(&ClientError::IncompleteResponse("Produce")))),
                    Err(e) => Err(ApiError::from(&*e)),
                };
                completed.extend(self.complete_batch(partition, result));
            }
        }
        completed.len() > before
    }

    /// Completes a partition's oldest batch with `result`. On a retriable error, leaves the batch queued and returns
    /// `None`.
    fn complete_batch(&mut self, partition: i32, result: Result<i64, ApiError>) -> Option<ProduceResult> {
        let queue = self.queues.get_mut(&partition)?;
        match result {
            Err(e) if e.is_retriable() => {
                queue.last_error = Some(e);
                None
            }
            result => {
                let QueuedBatch { records, .. } = queue.batches.pop_front()?;
                if queue.batches.is_empty() {
                    self.queues.remove(&partition);
                }
                Some(ProduceResult { partition, records, result: result.map_err(ClientError::from) })
            }
        }
    }

    async fn send_produce(
        &self,
        client: &mut Client,
        leader: i32,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, Result<i64, ApiError>>, ClientError> {
        let timeout_ms = client.admin_timeout_ms();
        let broker = client.broker(leader).await?;
        let max_version = broker.negotiated_version::<ProduceRequest>()?;
        let version = if self.topic.id.is_nil() { max_version.min(MIN_TOPIC_ID_VERSION - 1) } else { max_version };
        let data = |partition: &i32| {
            let batch = self.queues.get(partition).and_then(|queue| queue.batches.front());
            let records = batch.map(|batch| batch.bytes.clone());
            PartitionProduceData::default().with_index(*partition).with_records(records)
        };
        let topic = TopicProduceData::default().with_partition_data(partitions.iter().map(data).collect());
        let topic = match version {
            MIN_TOPIC_ID_VERSION.. => topic.with_topic_id(self.topic.id),
            _ => topic.with_name(topic_name(&self.topic.name)),
        };
        let request = ProduceRequest::default()
            .with_transactional_id(None)
            .with_acks(self.options.acks as i16)
            .with_timeout_ms(timeout_ms)
            .with_topic_data(vec![topic]);
        if self.options.acks == Acks::None {
            broker.send_one_way(&request, version).await?;
            return Ok(partitions.iter().map(|partition| (*partition, Ok(-1))).collect());
        }
        let response: ProduceResponse = broker.call_at(&request, version, self.options.delivery_timeout).await?;
        client.throttle_ms = client.throttle_ms.max(response.throttle_time_ms);
        let responses = response.responses.into_iter().flat_map(|t| t.partition_responses);
        Ok(responses.map(|p| (p.index, partition_result(&p))).collect())
    }
}

fn partition_result(response: &PartitionProduceResponse) -> Result<i64, ApiError> {
    const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;
    if response.error_code == DUPLICATE_SEQUENCE_NUMBER {
        return Ok(response.base_offset);
    }
    // A per-record error message is more specific than the message for the whole batch.
    let detail = response.record_errors.iter().find_map(|e| e.batch_index_error_message.as_ref());
    check_error(response.error_code, detail.or(response.error_message.as_ref())).map(|()| response.base_offset)
}
