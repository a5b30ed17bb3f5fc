//! A minimal test client with one connection, for single-partition topics and one record per batch. A request that
//! times out fails the test. Also contains helpers that inspect a broker's disk.

use std::future::Future;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_env::net::Stream;
use chronik_env::sim_disk::SimDisk;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::compression::Limits;
use chronik_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use chronik_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use chronik_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use chronik_protocol::messages::describe_configs_request::DescribeConfigsResource;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use chronik_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{
    AlterClientQuotasRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    FetchRequest, FetchResponse, IncrementalAlterConfigsRequest, ListOffsetsRequest, MetadataRequest,
    OffsetForLeaderEpochRequest, ProduceRequest, TopicName,
};
use chronik_protocol::request::{self, Request};
use chronik_protocol::{StrBytes, records};
use chronik_sim::standalone::{Standalone, simulate};
use chronik_storage::unclean::UncleanPartitions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;

/// The request timeout. It is generous for tests on real threads, and costs no real time in the simulator.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 11;
const ALTER_CONFIGS_VERSION: i16 = 1;
const ALTER_QUOTAS_VERSION: i16 = 1;
const DELETE_TOPICS_VERSION: i16 = 5;
/// Kafka's config resource type for topics.
const TOPIC_RESOURCE: i8 = 2;
/// The start time of every simulation (2026-01-01), in milliseconds since the Unix epoch.
const TIMESTAMP_MS: i64 = 1_767_225_600_000;

/// Returns `<name>-<number>` for each number.
pub fn numbered(name: &str, numbers: Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("{name}-{number}")).collect()
}

pub fn disk() -> SimDisk {
    SimDisk::new(1)
}

/// Starts a broker on `disk`, returns all values in partition 0 of `topic`, and kills the broker.
pub fn read_back(disk: &SimDisk, topic: &'static str) -> Vec<String> {
    simulate(disk, &[], async move |broker| Client::connect(&broker).await.read_all(topic).await)
}

/// Returns the number of partitions that would need recovery if the broker crashed now.
pub fn unclean_count(disk: &SimDisk) -> usize {
    UncleanPartitions::read(disk, Path::new("/data"))
        .expect("the disk should be healthy")
        .expect("the unclean-partitions file should be intact")
        .len()
}

pub struct Client(Connection);

impl Client {
    pub fn new(connection: Connection) -> Self {
        Client(connection)
    }

    pub async fn connect(broker: &Standalone) -> Self {
        Client(broker.connect().await)
    }

    pub async fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        with_timeout(self.0.call(request, version)).await.expect("failed to receive the response")
    }

    pub async fn create(&mut self, topic: &str, configs: &[(&'static str, &'static str)]) {
        assert_eq!(self.try_create(topic, configs).await, 0);
    }

    /// Creates a topic and returns the error code.
    pub async fn try_create(&mut self, topic: &str, configs: &[(&'static str, &'static str)]) -> i16 {
        let configs = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str(key))
                .with_value(Some(StrBytes::from_static_str(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
        self.call(&request, 5).await.topics[0].error_code
    }

    /// Sets one topic config and asserts that the request succeeds.
    pub async fn alter_config(&mut self, topic: &str, key: &'static str, value: &'static str) {
        let response = self.call(&alter_request(topic, key, value), ALTER_CONFIGS_VERSION).await;
        assert_eq!(response.responses[0].error_code, 0);
    }

    /// Sets the default quota for all client IDs.
    pub async fn set_quota(&mut self, key: &'static str, value: f64) {
        assert_eq!(self.call(&quota_request(key, value), ALTER_QUOTAS_VERSION).await.entries[0].error_code, 0);
    }

    /// Sends a request to set one topic config, then disconnects after `wait_ms` milliseconds without reading the
    /// response.
    pub async fn alter_and_disconnect(mut self, topic: &str, key: &'static str, value: &'static str, wait_ms: u64) {
        with_timeout(self.0.send(&alter_request(topic, key, value), ALTER_CONFIGS_VERSION))
            .await
            .expect("failed to write to the connection");
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    }

    /// Returns the value of one topic config, as reported by DescribeConfigs.
    pub async fn config(&mut self, topic: &str, key: &'static str) -> String {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(name(topic).0)
            .with_configuration_keys(Some(vec![StrBytes::from_static_str(key)]));
        let response = self.call(&DescribeConfigsRequest::default().with_resources(vec![resource]), 4).await;
        response.results[0].configs[0].value.as_deref().expect("the config should have a value").to_owned()
    }

    pub async fn delete(&mut self, topic: &str) {
        assert_eq!(self.call(&delete_request(topic), DELETE_TOPICS_VERSION).await.responses[0].error_code, 0);
    }

    /// Sends a DeleteTopics request without reading the response.
    pub async fn begin_delete(&mut self, topic: &str) {
        with_timeout(self.0.send(&delete_request(topic), DELETE_TOPICS_VERSION))
            .await
            .expect("failed to write to the connection");
    }

    pub async fn delete_records(&mut self, topic: &str, before: i64) {
        let result = &self.call(&delete_records_request(topic, before), 2).await.topics[0].partitions[0];
        assert_eq!((result.error_code, result.low_watermark), (0, before));
    }

    /// Produces one record and returns the error code and the record's offset.
    pub async fn produce(&mut self, topic: &str, acks: i16, value: &str) -> (i16, i64) {
        self.try_produce(topic, acks, value).await.expect("failed to receive the response")
    }

    /// Produces one record like [`Client::produce`], but returns `None` if the connection is closed.
    pub async fn try_produce(&mut self, topic: &str, acks: i16, value: &str) -> Option<(i16, i64)> {
        let response = with_timeout(self.0.call(&produce_request(topic, acks, value), PRODUCE_VERSION)).await.ok()?;
        let result = &response.responses[0].partition_responses[0];
        Some((result.error_code, result.base_offset))
    }

    /// Produces each value with `acks=all` and asserts that it succeeds.
    pub async fn produce_all(&mut self, topic: &str, values: &[String]) {
        for value in values {
            assert_eq!(self.produce(topic, -1, value).await.0, 0);
        }
    }

    /// Produces one record with `acks=0`.
    pub async fn produce_unacknowledged(&mut self, topic: &str, value: &str) {
        with_timeout(self.0.send_one_way(&produce_request(topic, 0, value), PRODUCE_VERSION))
            .await
            .expect("failed to write to the connection");
    }

    /// Sends a Metadata request and returns whether the connection was closed instead of delivering a response.
    pub async fn is_closed(&mut self) -> bool {
        with_timeout(self.0.call(&MetadataRequest::default(), 7)).await.is_err()
    }

    pub async fn begin_fetch(&mut self, topic: &str, offset: i64, max_wait_ms: i32) {
        self.begin_fetch_with_limits(topic, offset, max_wait_ms, 1, 1 << 20).await;
    }

    /// Sends a fetch like [`Client::begin_fetch`], with the given `min_bytes` and `max_bytes`.
    pub async fn begin_fetch_with_limits(
        &mut self,
        topic: &str,
        offset: i64,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32,
    ) {
        let request = fetch_request(topic, offset, max_wait_ms).with_min_bytes(min_bytes).with_max_bytes(max_bytes);
        with_timeout(self.0.send(&request, FETCH_VERSION)).await.expect("failed to write to the connection");
    }

    /// Waits for the response to the pending fetch and returns its error code and values.
    pub async fn end_fetch(&mut self) -> (i16, Vec<String>) {
        let response: FetchResponse =
            with_timeout(self.0.receive::<FetchRequest>(FETCH_VERSION)).await.expect("failed to receive the response");
        let partition = &response.responses[0].partitions[0];
        (partition.error_code, values(partition.records.as_deref().unwrap_or_default()))
    }

    /// Fetches once from `offset` without waiting, and returns the error code and values.
    pub async fn fetch(&mut self, topic: &str, offset: i64) -> (i16, Vec<String>) {
        self.begin_fetch(topic, offset, 0).await;
        self.end_fetch().await
    }

    /// Returns all values from the log start offset to the high watermark.
    pub async fn read_all(&mut self, topic: &str) -> Vec<String> {
        let mut all = Vec::new();
        let start = self.offset(topic, EARLIEST).await;
        loop {
            let (error, values) = self.fetch(topic, start + all.len() as i64).await;
            assert_eq!(error, 0);
            if values.is_empty() {
                return all;
            }
            all.extend(values);
        }
    }

    /// Returns the offset that ListOffsets reports for [`EARLIEST`] or [`LATEST`].
    pub async fn offset(&mut self, topic: &str, timestamp: i64) -> i64 {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(0)
            .with_current_leader_epoch(-1)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_topics(vec![topic]);
        let result = &self.call(&request, 5).await.topics[0].partitions[0];
        assert_eq!(result.error_code, 0);
        result.offset
    }

    /// Requests the topic's metadata with auto-creation allowed, as producers do. Returns whether the topic then
    /// exists.
    pub async fn auto_creates(&mut self, topic: &str) -> bool {
        let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(true);
        self.call(&request, 7).await.topics[0].error_code == 0
    }

    pub async fn leader_epoch(&mut self, topic: &str) -> i32 {
        let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false);
        let response = self.call(&request, 7).await;
        assert_eq!(response.topics[0].error_code, 0);
        response.topics[0].partitions[0].leader_epoch
    }

    /// Returns the largest leader epoch that is at most `epoch`, and that epoch's end offset.
    pub async fn end_of_epoch(&mut self, topic: &str, epoch: i32) -> (i32, i64) {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(0)
            .with_current_leader_epoch(-1)
            .with_leader_epoch(epoch);
        let topic = OffsetForLeaderTopic::default().with_topic(name(topic)).with_partitions(vec![partition]);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let result = &self.call(&request, 4).await.topics[0].partitions[0];
        assert_eq!(result.error_code, 0);
        (result.leader_epoch, result.end_offset)
    }
}

/// Sends an HTTP GET request and returns the status code and body.
pub async fn http_get(mut stream: Box<dyn Stream>, path: &str) -> (u16, String) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: broker\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("failed to write to the connection");
    let mut response = String::new();
    with_timeout(stream.read_to_string(&mut response)).await.expect("the response should be UTF-8 text");
    let (head, body) = response.split_once("\r\n\r\n").expect("the response should have headers and a body");
    (head[9..12].parse().expect("the status code should be a number"), body.to_owned())
}

async fn with_timeout<T>(call: impl Future<Output = T>) -> T {
    tokio::time::timeout(REQUEST_TIMEOUT, call).await.expect("timed out waiting for the response")
}

fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

pub fn delete_request(topic: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]).with_timeout_ms(5_000)
}

pub fn delete_records_request(topic: &str, before: i64) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default().with_partition_index(0).with_offset(before);
    let topic = DeleteRecordsTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
    DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000)
}

pub fn alter_request(topic: &str, key: &'static str, value: &'static str) -> IncrementalAlterConfigsRequest {
    const SET: i8 = 0;
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(key))
        .with_config_operation(SET)
        .with_value(Some(StrBytes::from_static_str(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(name(topic).0)
        .with_configs(vec![config]);
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

fn quota_request(key: &'static str, value: f64) -> AlterClientQuotasRequest {
    let entity = EntityData::default().with_entity_type(StrBytes::from_static_str("client-id")).with_entity_name(None);
    let quota = OpData::default().with_key(StrBytes::from_static_str(key)).with_value(value);
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![quota]);
    AlterClientQuotasRequest::default().with_entries(vec![entry])
}

/// Returns the encoded request that [`Client::set_quota`] sends.
pub fn quota_frame(key: &'static str, value: f64) -> Bytes {
    request::encode(&quota_request(key, value), ALTER_QUOTAS_VERSION, 1, "raw").expect("the request should encode")
}

pub fn produce_request(topic: &str, acks: i16, value: &str) -> ProduceRequest {
    let mut builder = BatchBuilder::new();
    builder.push(TIMESTAMP_MS, None, Some(value.as_bytes()), &[]);
    let batch = builder.build().expect("one record should fit in a batch");
    let partition = PartitionProduceData::default().with_index(0).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(5_000).with_topic_data(vec![topic])
}

pub fn fetch_request(topic: &str, offset: i64, max_wait_ms: i32) -> FetchRequest {
    let partition =
        FetchPartition::default().with_partition(0).with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(name(topic)).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(max_wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Returns `request` as an encoded frame.
pub fn fetch_frame(request: &FetchRequest) -> Bytes {
    request::encode(request, FETCH_VERSION, 1, "raw").expect("the request should encode")
}

/// Returns an encoded Produce request with `acks=all` for one record.
pub fn produce_frame(topic: &str, value: &str) -> Bytes {
    request::encode(&produce_request(topic, -1, value), PRODUCE_VERSION, 1, "raw").expect("the request should encode")
}

/// Returns an encoded Produce request that writes `value` to each of `topics`.
pub fn produce_all_frame(topics: &[&str], value: &str) -> Bytes {
    let data = topics.iter().flat_map(|topic| produce_request(topic, -1, value).topic_data).collect();
    request::encode(&produce_request("", -1, value).with_topic_data(data), PRODUCE_VERSION, 1, "raw")
        .expect("the request should encode")
}

fn values(mut batches: &[u8]) -> Vec<String> {
    let mut values = Vec::new();
    while !batches.is_empty() {
        let header = BatchHeader::parse(batches).expect("the batch header should be complete");
        let (batch, rest) = batches.split_at(header.size().expect("the batch length should be valid"));
        let body = Bytes::copy_from_slice(&batch[HEADER_LEN..]);
        for record in
            records::iterate(&header, &body, Limits { max_output_bytes: 1 << 20 }).expect("the batch should decode")
        {
            let value = record.expect("the record should decode").value.expect("the record should have a value");
            values.push(String::from_utf8_lossy(&value).into_owned());
        }
        batches = rest;
    }
    values
}
