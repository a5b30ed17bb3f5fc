//! Producer and consumer workloads that write numbered records to the simulation's test topic and check what is read
//! back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::compression::Limits;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::fetch_response::PartitionData;
use chronik_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{BrokerId, FetchRequest, InitProducerIdRequest, ListOffsetsRequest, ProduceRequest};
use chronik_protocol::{StrBytes, records};
use tokio::time::sleep;

use super::{Client, PARTITIONS, RETRY_BACKOFF, RunContext, client_name, topics};
use crate::checks::records::{Position, RecordId};
use crate::sim_env::wall_ms;

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const OFFSET_OUT_OF_RANGE: i16 = 1;
const REQUEST_TIMED_OUT: i16 = 7;
/// The ListOffsets timestamp that requests the log start offset.
const EARLIEST: i64 = -2;

/// Produces numbered records to one partition, one batch at a time, until the run ends. An idempotent producer retries
/// each batch until it is acknowledged. A non-idempotent producer never retries.
pub async fn produce(run: RunContext, producer: u32, partition: i32, idempotent: bool) {
    run.history.lock().records.register_producer(producer, idempotent);
    let mut client = Client::new(&run, &format!("producer-{producer}"));
    let producer_id = if idempotent { Some(init_producer_id(&mut client).await) } else { None };
    let (mut number, mut sequence) = (0u64, 0i32);
    while !run.is_over() {
        let count = 1 + run.random.next_u64() % 5;
        // With replication, a write acknowledged with `acks=1` can be lost with its leader, so only standalone runs use
        // it.
        let is_standalone = run.peers.is_empty();
        let acks = if is_standalone && run.random.next_u64().is_multiple_of(2) { 1 } else { -1 };
        let batch = batch(producer, number, count, producer_id, sequence, run.random.next_u64() % 400);
        loop {
            match send(&mut client, partition, acks, &batch).await {
                ProduceResult::Acked(base) => {
                    let mut history = run.history.lock();
                    history.acked_batches += 1;
                    let producer_name = client_name("producer", &run.broker);
                    run.trace
                        .note(format_args!("{producer_name} acked {producer}:{number}+{count} at {partition}@{base}"));
                    for i in 0..count {
                        let record_id = RecordId { producer, number: number + i };
                        run.report(history.records.record_ack(record_id, (partition, base + i as i64)));
                    }
                    break;
                }
                ProduceResult::Rejected(OUT_OF_ORDER_SEQUENCE_NUMBER) => {
                    run.report(Err(format!(
                        "D4: producer {producer} received OUT_OF_ORDER_SEQUENCE_NUMBER for record {number}"
                    )));
                    return;
                }
                ProduceResult::Rejected(error) => {
                    run.trace
                        .note(format_args!("{} produce request was rejected with error code {error}", client.name));
                    sleep(RETRY_BACKOFF).await;
                }
                ProduceResult::Unknown => {}
            }
            if !idempotent {
                break;
            }
        }
        number += count;
        sequence += count as i32;
        sleep(Duration::from_millis(run.random.next_u64() % 40)).await;
    }
}

async fn init_producer_id(client: &mut Client) -> i64 {
    loop {
        if let Some(response) = client.call(&InitProducerIdRequest::default().with_transactional_id(None), 4).await
            && response.error_code == 0
        {
            return response.producer_id.0;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

fn batch(producer: u32, number: u64, count: u64, producer_id: Option<i64>, sequence: i32, padding: u64) -> Bytes {
    let mut builder = BatchBuilder::new();
    if let Some(id) = producer_id {
        builder = builder.producer(id, 0, sequence);
    }
    let padding = vec![b'.'; padding as usize];
    for i in 0..count {
        let key = format!("{producer}:{}", number + i);
        builder.push(wall_ms(), Some(key.as_bytes()), Some(&padding), &[]);
    }
    builder.build().expect("a batch of a few records should fit")
}

enum ProduceResult {
    Acked(i64),
    Rejected(i16),
    Unknown,
}

async fn send(client: &mut Client, partition: i32, acks: i16, batch: &Bytes) -> ProduceResult {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.clone()));
    let topic = TopicProduceData::default().with_partition_data(vec![data]);
    let (topic, version) = match client.run.topic_id {
        Some(id) => (topic.with_topic_id(id), 13),
        None => (topic.with_name(client.run.topic_name()), 9),
    };
    let request = ProduceRequest::default().with_acks(acks).with_timeout_ms(2_000).with_topic_data(vec![topic]);
    client.use_leader(partition).await;
    let Some(response) = client.call(&request, version).await else { return ProduceResult::Unknown };
    match response.responses.first().and_then(|t| t.partition_responses.first()) {
        Some(result) if result.error_code == 0 => ProduceResult::Acked(result.base_offset),
        // The leader may have appended the batch without replicating it in time, so the result is unknown.
        Some(result) if result.error_code == REQUEST_TIMED_OUT => ProduceResult::Unknown,
        Some(result) => {
            client.led_partition = None;
            ProduceResult::Rejected(result.error_code)
        }
        None => ProduceResult::Unknown,
    }
}

/// Consumes one partition until the run ends, passing every record to the checker.
pub async fn consume(run: RunContext, partition: i32) {
    let mut client = Client::new(&run, &format!("reader-{partition}"));
    let mut offset = 0;
    while !run.is_over() {
        if let Some(records) = fetch(&mut client, partition, &mut offset, 500).await {
            let mut history = run.history.lock();
            for (position, record_id) in records {
                run.report(history.records.record_read(position, record_id));
            }
        }
    }
}

/// Repeatedly reads the first records of a partition from a random broker, which may be a follower, until the run ends.
pub async fn sample_replicas(run: RunContext, partition: i32) {
    while !run.is_over() {
        let broker = run.peers[(run.random.next_u64() % run.peers.len() as u64) as usize].clone();
        let mut client = Client::new(&RunContext { broker, peers: Arc::default(), ..run.clone() }, "glancer");
        let start = run.history.lock().records.log_start(partition).lower_bound();
        if let Some(data) = send_fetch(&mut client, partition, start, 0).await.filter(|data| data.error_code == 0) {
            let decoded = decode(partition, &data.records.unwrap_or_default());
            for (position, record_id) in decoded.unwrap_or_default() {
                client.run.report(run.history.lock().records.record_read(position, record_id));
            }
        }
        sleep(Duration::from_millis(run.random.next_u64() % 200)).await;
    }
}

/// Fetches records from the leader, starting at `offset`, and advances `offset` past them. Returns `None` if the
/// request fails or returns an error.
async fn fetch(
    client: &mut Client,
    partition: i32,
    offset: &mut i64,
    max_wait_ms: i32,
) -> Option<Vec<(Position, RecordId)>> {
    client.use_leader(partition).await;
    let data = send_fetch(client, partition, *offset, max_wait_ms).await?;
    if data.error_code == OFFSET_OUT_OF_RANGE {
        if client.run.history.lock().records.may_be_deleted((partition, *offset)) {
            *offset = log_start(client, partition).await?.max(*offset);
            return None;
        }
        client.run.report(Err(format!(
            "D2: fetching offset {offset} of partition {partition} returned OFFSET_OUT_OF_RANGE although no request \
             deleted it (high watermark {})",
            data.high_watermark
        )));
    }
    if data.error_code != 0 {
        client.led_partition = None;
        client
            .run
            .trace
            .note(format_args!("{} fetch request was rejected with error code {}", client.name, data.error_code));
        sleep(RETRY_BACKOFF).await;
        return None;
    }
    let records = data.records.unwrap_or_default();
    match decode(partition, &records) {
        Ok(fetched) => {
            let fetched: Vec<_> =
                fetched.into_iter().filter(|((_, record_offset), _)| record_offset >= offset).collect();
            *offset = fetched.last().map_or(*offset, |((_, last), _)| last + 1);
            Some(fetched)
        }
        Err(error) => {
            client.run.report(Err(format!(
                "D11: fetching partition {partition} from offset {offset} returned invalid data: {error}"
            )));
            None
        }
    }
}

async fn send_fetch(client: &mut Client, partition: i32, offset: i64, max_wait_ms: i32) -> Option<PartitionData> {
    let request_partition =
        FetchPartition::default().with_partition(partition).with_fetch_offset(offset).with_partition_max_bytes(4_096);
    let topic = FetchTopic::default().with_partitions(vec![request_partition]);
    let (topic, version) = match client.run.topic_id {
        Some(id) => (topic.with_topic_id(id), 13),
        None => (topic.with_topic(client.run.topic_name()), 11),
    };
    // A client that always fetches from the same broker sets a rack ID, so that this broker serves the fetch even if it
    // is only a follower of the partition (KIP-392).
    let rack = if client.run.peers.is_empty() { "any" } else { "" };
    let request = FetchRequest::default()
        .with_max_wait_ms(max_wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(8_192)
        .with_session_epoch(-1)
        .with_rack_id(StrBytes::from_static_str(rack))
        .with_topics(vec![topic]);
    client.call(&request, version).await?.responses.into_iter().next()?.partitions.into_iter().next()
}

/// Returns the leader's log start offset, or `None` if the request fails.
async fn log_start(client: &mut Client, partition: i32) -> Option<i64> {
    let request_partition = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(EARLIEST);
    let topic = ListOffsetsTopic::default().with_name(client.run.topic_name()).with_partitions(vec![request_partition]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    client.use_leader(partition).await;
    let response = client.call(&request, 7).await?;
    let result = response.topics.into_iter().next()?.partitions.into_iter().next()?;
    if result.error_code != 0 {
        client.led_partition = None;
        sleep(RETRY_BACKOFF).await;
        return None;
    }
    Some(result.offset)
}

pub fn decode(partition: i32, mut batches: &[u8]) -> Result<Vec<(Position, RecordId)>, String> {
    let mut decoded = Vec::new();
    while !batches.is_empty() {
        let header = BatchHeader::parse(batches).ok_or("truncated batch header")?;
        let size = header.size().filter(|size| *size <= batches.len()).ok_or("truncated batch")?;
        let (batch, rest) = batches.split_at(size);
        if chronik_protocol::batch::crc_of(batch) != header.crc {
            return Err(format!("CRC mismatch in the batch at offset {}", header.base_offset));
        }
        let body = Bytes::copy_from_slice(&batch[HEADER_LEN..]);
        let limits = Limits { max_output_bytes: 1 << 20 };
        for record in records::iterate(&header, &body, limits).map_err(|e| e.to_string())? {
            let record = record.map_err(|e| e.to_string())?;
            let key = record.key.as_deref().and_then(|k| std::str::from_utf8(k).ok()).unwrap_or_default();
            let (producer, number) = key.split_once(':').ok_or("unexpected record key format")?;
            let record_id = RecordId {
                producer: producer.parse().map_err(|_| "invalid producer number in record key")?,
                number: number.parse().map_err(|_| "invalid record number in record key")?,
            };
            decoded.push(((partition, record.offset), record_id));
        }
        batches = rest;
    }
    Ok(decoded)
}

/// Reads the whole topic after all faults have ended. Compares it with the acknowledged writes and earlier reads, and
/// compares each replica with the leader.
pub async fn audit(run: &RunContext) {
    let mut client = Client::new(run, "auditor");
    let mut final_read = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let start = loop {
            if let Some(start) = log_start(&mut client, partition).await {
                break start;
            }
        };
        run.report(run.history.lock().records.check_log_start((partition, start)));
        let on_leader = read_all(&mut client, partition, start).await;
        if !run.peers.is_empty() {
            compare_replicas(run, partition, start, &on_leader).await;
        }
        final_read.extend(on_leader);
    }
    let violations = run.history.lock().records.check(&final_read);
    violations.into_iter().for_each(|violation| run.report(Err(violation)));
    run.trace.note(format_args!("{} audited {} records", client.name, final_read.len()));
}

async fn read_all(client: &mut Client, partition: i32, mut offset: i64) -> BTreeMap<Position, RecordId> {
    let mut all = BTreeMap::new();
    loop {
        match fetch(client, partition, &mut offset, 0).await {
            Some(records) if records.is_empty() => return all,
            Some(records) => all.extend(records),
            None => {}
        }
    }
}

/// Checks that every replica has the same records and log start offset as the leader.
async fn compare_replicas(run: &RunContext, partition: i32, start: i64, on_leader: &BTreeMap<Position, RecordId>) {
    let info = loop {
        if let Some(info) = topics::partition_info(&mut Client::new(run, "auditor"), partition).await {
            break info;
        }
    };
    for replica in info.replicas {
        let mut client = Client::new(&RunContext { broker: replica, peers: Arc::default(), ..run.clone() }, "auditor");
        let on_replica = read_all(&mut client, partition, start).await;
        if on_replica != *on_leader {
            let (replica_last, leader_last) = (on_replica.last_key_value(), on_leader.last_key_value());
            client.run.report(Err(format!(
                "D6: a replica of partition {partition} differs from the leader: its last record is \
                     {replica_last:?}, and the leader's is {leader_last:?}"
            )));
        }
        let response = send_fetch(&mut client, partition, start, 0).await;
        if let Some(data) = response.filter(|data| data.log_start_offset != start) {
            let replica_start = data.log_start_offset;
            client.run.report(Err(format!(
                "D8: a replica of partition {partition} has log start offset {replica_start}, but the leader has \
                 {start}"
            )));
        }
    }
}
