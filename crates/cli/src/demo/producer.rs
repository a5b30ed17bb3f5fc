//! The demo's producers. Each one writes the records that are due since the newest record of its topic.

use std::time::Duration;

use chronik_client::{
    ApiError, Client, ClientError, FetchLimits, Fetcher, Isolation, OffsetSpec, Producer, ProducerOptions, TopicInfo,
};
use chronik_env::clock::Clock;
use chronik_env::real::RealClock;
use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use tokio::time::sleep;

use super::shop::DemoTopic;
use super::{REQUEST_TIMEOUT, client_named, offsets, retry, warn};

/// The length of the history that a producer backfills.
const HISTORY_MS: i64 = 30 * 60_000;
/// The age above which a record counts as history.
const LIVE_MS: i64 = 10_000;
const SEND_INTERVAL: Duration = Duration::from_millis(500);
const MAX_RECORDS_PER_SEND: usize = 200;

/// The producer of one demo topic.
pub struct DemoProducer {
    client: Client,
    topic: &'static DemoTopic,
    topic_id: Uuid,
    /// `None` before the first send and after a failed one.
    producer: Option<Producer>,
    /// The number of the next record, counted over all partitions.
    sequence: u64,
    /// The timestamp of the next record.
    next_ms: i64,
}

impl DemoProducer {
    pub fn new(template: &Client, topic: &'static DemoTopic, topic_id: Uuid) -> Self {
        let client = client_named(template, topic.client_id);
        DemoProducer { client, topic, topic_id, producer: None, sequence: 0, next_ms: 0 }
    }

    /// Produces records until the future is dropped or the user deletes the topic.
    pub async fn run(&mut self) {
        let name = self.topic.name;
        loop {
            match retry(async || self.catch_up().await).await {
                Ok(()) => sleep(SEND_INTERVAL).await,
                Err(e) if matches!(e.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)) => {
                    return warn(&format!("the demo has stopped producing to {name}, because the topic was deleted"));
                }
                Err(e) => warn(&format!("the demo cannot produce to {name}, and keeps trying: {e}")),
            }
        }
    }

    /// Writes all records that are due. The records of a failed request are not sent again.
    pub async fn catch_up(&mut self) -> Result<(), ClientError> {
        let mut producer = match self.producer.take() {
            Some(producer) => producer,
            None => self.connect().await?,
        };
        let now_ms = RealClock::default().wall_ms();
        self.next_ms = self.next_ms.max(now_ms - HISTORY_MS);
        while self.next_ms <= now_ms {
            for _ in 0..MAX_RECORDS_PER_SEND {
                if self.next_ms <= now_ms {
                    self.push_next(&mut producer, now_ms);
                }
            }
            for sent in producer.send(&mut self.client).await {
                sent.result?;
            }
            // A retry would look up the topic by name, and so could write to a topic that the user has created since.
            if !producer.is_idle() {
                return Err(ApiError::from(ErrorCode::LeaderNotAvailable).into());
            }
        }
        self.producer = Some(producer);
        Ok(())
    }

    fn push_next(&mut self, producer: &mut Producer, now_ms: i64) {
        let record = self.topic.record(self.sequence);
        let headers: Vec<_> = record.headers.iter().map(|(name, value)| (*name, Some(value.as_bytes()))).collect();
        producer.push(None, self.next_ms, record.key.as_deref().map(str::as_bytes), record.value.as_deref(), &headers);
        self.sequence += 1;
        self.next_ms += self.topic.interval_ms(self.next_ms, now_ms - self.next_ms > LIVE_MS);
    }

    /// Opens a producer, and moves the position past the records that the topic already has.
    async fn connect(&mut self) -> Result<Producer, ClientError> {
        let options =
            ProducerOptions { auto_create: false, delivery_timeout: REQUEST_TIMEOUT, ..ProducerOptions::default() };
        let producer = Producer::open(&mut self.client, self.topic.name, options).await?;
        let topic = producer.topic();
        if topic.id != self.topic_id {
            return Err(ApiError::from(ErrorCode::UnknownTopicId).into());
        }
        // A producer also looks up its topic again if a partition has no leader.
        for partition in &topic.partitions {
            topic.leader(partition.index)?;
        }
        let count: i64 = offsets(&mut self.client, topic, OffsetSpec::Latest).await?.values().sum();
        self.sequence = self.sequence.max(count.unsigned_abs());
        if let Some(newest_ms) = newest_timestamp(&mut self.client, topic).await? {
            // The user may have produced a record with a future timestamp.
            self.next_ms = self.next_ms.max(newest_ms.min(RealClock::default().wall_ms()) + 1);
        }
        Ok(producer)
    }
}

/// Returns the highest timestamp in a topic, or `None` if the topic is empty.
async fn newest_timestamp(client: &mut Client, topic: &TopicInfo) -> Result<Option<i64>, ClientError> {
    let mut fetcher = Fetcher::new(Isolation::ReadUncommitted, FetchLimits::default());
    for (partition, offset) in offsets(client, topic, OffsetSpec::MaxTimestamp).await? {
        if offset >= 0 {
            fetcher.seek(&topic.name, partition, offset);
        }
    }
    let mut newest_ms = None;
    for fetched in fetcher.poll(client).await? {
        newest_ms = newest_ms.max(fetched.result.iter().flatten().map(|record| record.timestamp).max());
    }
    fetcher.unavailable().values().next().map_or(Ok(newest_ms), |partition| Err(partition.reason.clone().into()))
}
