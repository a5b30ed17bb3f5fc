//! The `rdkafka` calls that the checks use. Every call times out after about a minute.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_executor::block_on;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::{ClientConfig, FromClientConfigAndContext};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientContext, Offset, TopicPartitionList};

use crate::dataset::{Item, TOPIC_LIMIT};

pub type TestResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Timeout for one client call or one wait for a condition.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The record was rejected because it exceeds the size limit (`MESSAGE_TOO_LARGE`).
#[derive(Debug)]
pub struct RecordTooLarge;

impl std::fmt::Display for RecordTooLarge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the record was rejected as too large")
    }
}

impl Error for RecordTooLarge {}

/// A producer context that stores each record's delivery report at the record's index.
struct DeliveryReports(Mutex<Vec<Option<Result<i64, KafkaError>>>>);

impl ClientContext for DeliveryReports {}

impl ProducerContext for DeliveryReports {
    type DeliveryOpaque = Box<usize>;

    fn delivery(&self, result: &DeliveryResult<'_>, number: Box<usize>) {
        let response = match result {
            Ok(message) => Ok(message.offset()),
            Err((error, _)) => Err(error.clone()),
        };
        let mut responses = self.0.lock().expect("mutex is not poisoned");
        responses[*number] = Some(response);
    }
}

pub struct Client {
    config: ClientConfig,
    admin: AdminClient<DefaultClientContext>,
    reader: BaseConsumer,
}

impl Client {
    pub fn new(bootstrap: &str) -> TestResult<Client> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap);
        Ok(Client { admin: config.create()?, reader: reader(&config)?, config })
    }

    /// Returns the base configuration for all clients of this broker.
    pub fn config(&self) -> ClientConfig {
        self.config.clone()
    }

    pub fn create_topic(&self, topic: &str, partitions: i32, settings: &[(&str, &str)]) -> TestResult<()> {
        let mut new = NewTopic::new(topic, partitions, TopicReplication::Fixed(-1));
        for (name, value) in settings {
            new = new.set(name, value);
        }
        let responses = block_on(self.admin.create_topics([&new], &admin_options()))?;
        first_error(responses)
    }

    pub fn delete_topic(&self, topic: &str) -> TestResult<()> {
        let responses = block_on(self.admin.delete_topics(&[topic], &admin_options()))?;
        first_error(responses)
    }

    /// Returns each topic's number of partitions that have a leader, by topic name.
    pub fn topics(&self) -> TestResult<BTreeMap<String, usize>> {
        let metadata = self.reader.fetch_metadata(None, TIMEOUT)?;
        let leaders = |topic: &rdkafka::metadata::MetadataTopic| {
            let partitions = topic.partitions().iter();
            partitions.filter(|p| p.leader() >= 0).count()
        };
        let topics = metadata.topics().iter();
        Ok(topics.map(|t| (t.name().to_owned(), leaders(t))).collect())
    }

    /// Sends the records, waits for all acknowledgments and returns the offsets. `acks` is "all", "1" or "0".
    pub fn produce(&self, topic: &str, items: &[Item], codec: &str, acks: &str) -> TestResult<Vec<i64>> {
        let mut config = self.config.clone();
        config
            .set("compression.type", codec)
            .set("acks", acks)
            .set("enable.idempotence", (acks == "all").to_string())
            .set("message.max.bytes", TOPIC_LIMIT.to_string())
            .set("message.timeout.ms", TIMEOUT.as_millis().to_string());
        send(&config, topic, items)
    }

    /// Sends the records in full batches, with otherwise default settings, and waits for all acknowledgments.
    pub fn produce_text(&self, topic: &str, items: &[Item], codec: &str) -> TestResult<()> {
        let mut config = self.config.clone();
        config.set("compression.type", codec).set("linger.ms", "30000");
        // The records are split into two full batches, which are sent immediately. A partial batch would wait for
        // `linger.ms`, even during the `rdkafka` crate's `flush`.
        config.set("batch.num.messages", (items.len() / 2).to_string());
        send(&config, topic, items).map(|_| ())
    }

    /// Returns `count` (offset, record) pairs starting at offset `start`, or fewer if the timeout expires. Sets
    /// `first_read` when the first record arrives.
    pub fn read(
        &self,
        topic: &str,
        partition: i32,
        start: i64,
        count: usize,
        first_read: &AtomicBool,
    ) -> TestResult<Vec<(i64, Item)>> {
        let consumer = reader(&self.config)?;
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(topic, partition, Offset::Offset(start))?;
        consumer.assign(&assignment)?;
        let mut got = Vec::new();
        let end = Instant::now() + TIMEOUT;
        while got.len() < count && Instant::now() < end {
            if let Some(message) = consumer.poll(Duration::from_secs(1)) {
                let message = message?;
                got.push((message.offset(), item_of(&message)));
                first_read.store(true, Ordering::Release);
            }
        }
        Ok(got)
    }

    /// Returns the log start offset and the high watermark of a partition.
    pub fn watermarks(&self, topic: &str, partition: i32) -> TestResult<(i64, i64)> {
        Ok(self.reader.fetch_watermarks(topic, partition, TIMEOUT)?)
    }

    /// Returns whether a partition's leader has learned of it. Another broker can list a new topic earlier, and
    /// librdkafka does not retry an offset query.
    pub fn is_known_to_leader(&self, topic: &str, partition: i32) -> TestResult<bool> {
        match self.reader.fetch_watermarks(topic, partition, TIMEOUT) {
            Err(KafkaError::MetadataFetch(RDKafkaErrorCode::UnknownTopicOrPartition)) => Ok(false),
            watermarks => Ok(watermarks.map(|_| true)?),
        }
    }

    /// Returns the first offset whose timestamp is at least `timestamp`, or `None` if there is none.
    pub fn offset_for_time(&self, topic: &str, partition: i32, timestamp: i64) -> TestResult<Option<i64>> {
        let mut request = TopicPartitionList::new();
        request.add_partition_offset(topic, partition, Offset::Offset(timestamp))?;
        let responses = self.reader.offsets_for_times(request, TIMEOUT)?;
        let response =
            responses.find_partition(topic, partition).ok_or("the partition is missing from the response")?;
        response.error()?;
        Ok(match response.offset() {
            Offset::Offset(offset) => Some(offset),
            _ => None,
        })
    }
}

/// Sends the records, waits for all acknowledgments and returns the offsets.
fn send(config: &ClientConfig, topic: &str, items: &[Item]) -> TestResult<Vec<i64>> {
    let responses = DeliveryReports(Mutex::new(vec![None; items.len()]));
    let producer: BaseProducer<DeliveryReports> = BaseProducer::from_config_and_context(config, responses)?;
    for (number, item) in items.iter().enumerate() {
        producer.send(record(topic, item, number)).map_err(|(error, _)| error)?;
    }
    producer.flush(TIMEOUT + Duration::from_secs(5))?;
    let responses = std::mem::take(&mut *producer.context().0.lock().expect("mutex is not poisoned"));
    responses
        .into_iter()
        .map(|response| match response {
            Some(Ok(offset)) => Ok(offset),
            Some(Err(error)) if error.rdkafka_error_code() == Some(RDKafkaErrorCode::MessageSizeTooLarge) => {
                Err(RecordTooLarge.into())
            }
            Some(Err(error)) => Err(error.into()),
            None => Err("a record has no delivery report".into()),
        })
        .collect()
}

fn reader(config: &ClientConfig) -> TestResult<BaseConsumer> {
    Ok(config
        .clone()
        .set("group.id", "not-used")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error")
        .set("check.crcs", "true")
        .create()?)
}

fn admin_options() -> AdminOptions {
    AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT))
}

fn first_error(responses: Vec<Result<String, (String, RDKafkaErrorCode)>>) -> TestResult<()> {
    for response in responses {
        response.map_err(|(topic, code)| format!("{topic}: {code}"))?;
    }
    Ok(())
}

fn record<'a>(topic: &'a str, item: &'a Item, number: usize) -> BaseRecord<'a, [u8], [u8], Box<usize>> {
    let mut record =
        BaseRecord::with_opaque_to(topic, Box::new(number)).partition(item.partition).timestamp(item.timestamp);
    record.key = item.key.as_deref();
    record.payload = item.value.as_deref();
    if !item.headers.is_empty() {
        record.headers =
            Some(item.headers.iter().fold(OwnedHeaders::new(), |headers, (key, value)| {
                headers.insert(Header { key, value: value.as_ref() })
            }));
    }
    record
}

fn item_of(message: &BorrowedMessage<'_>) -> Item {
    let headers = message.headers().map_or_else(Vec::new, |headers| {
        headers.iter().map(|h| (h.key.to_owned(), h.value.map(<[u8]>::to_vec))).collect()
    });
    Item {
        partition: message.partition(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers,
        timestamp: message.timestamp().to_millis().unwrap_or(-1),
    }
}
