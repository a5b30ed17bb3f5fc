//! Producer and consumer workloads that write numbered records to the simulation's test topic and check what is read
//! back.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::compression::Limits;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::fetch_response::PartitionData;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{FetchRequest, FetchResponse, InitProducerIdRequest, ProduceRequest};
use chronik_protocol::records;
use tokio::time::sleep;

use super::fetch_session::FetchSession;
use super::offsets::{self, EARLIEST};
use super::{Client, PARTITIONS, RETRY_BACKOFF, RunContext, topics};
use crate::checks::records::{Position, RecordId};
use crate::cluster;
use crate::sim_env::{elapsed_ms, wall_ms};

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const OFFSET_OUT_OF_RANGE: i16 = 1;
const REQUEST_TIMED_OUT: i16 = 7;
const MAX_BATCH_RECORDS: u64 = 5;
pub(super) const SMALL_FETCH_BYTES: i32 = 4_096;
pub(super) const LARGE_FETCH_BYTES: i32 = 1 << 20;

/// The parameters of a producer.
#[derive(Clone, Copy)]
pub struct Producer {
    /// The number that identifies the producer's records.
    pub number: u32,
    pub partition: i32,
    pub is_idempotent: bool,
    /// The simulated time in milliseconds until which the records get a timestamp that retention has already expired.
    /// If this is not 0, no other producer may write to the partition before the faults end.
    pub expired_until_ms: u64,
}

impl Producer {
    pub fn idempotent(number: u32, partition: i32) -> Self {
        Producer { number, partition, is_idempotent: true, expired_until_ms: 0 }
    }
}

/// Produces numbered records to one partition, one batch at a time, until the run ends and at least once. An idempotent
/// producer retries each batch until it is acknowledged. A non-idempotent producer never retries.
pub async fn produce(run: RunContext, parameters: Producer) {
    let Producer { number: producer, partition, is_idempotent, expired_until_ms } = parameters;
    run.history.lock().records.register_producer(producer, is_idempotent);
    let mut client = Client::new(&run);
    let producer_id = if is_idempotent { Some(init_producer_id(&mut client).await) } else { None };
    let mut number = 0;
    let mut max_end = 0;
    let max_pause_ms = 40 << run.below(4);
    while number == 0 || !run.is_over() {
        let count = 1 + run.below(MAX_BATCH_RECORDS);
        // With replication, a write acknowledged with `acks=1` can be lost with its leader, so only standalone runs use
        // it.
        let acks = if run.plan.nodes == 1 && run.below(2) == 0 { 1 } else { -1 };
        let is_expired = elapsed_ms() < expired_until_ms;
        let timestamp_ms = wall_ms() - if is_expired { 2 * topics::RETENTION_MS } else { 0 };
        let batch = batch(producer, number, count, producer_id, timestamp_ms, run.below(400));
        loop {
            if is_expired {
                // A retry can be stored again if retention has deleted the first copy together with the producer state.
                max_end += count as i64;
                run.history.lock().records.log_start(partition).begin_write(max_end);
            }
            match send(&mut client, partition, acks, &batch).await {
                ProduceResult::Acked(base) => {
                    max_end = base + count as i64;
                    if is_expired {
                        run.history.lock().records.expire_below((partition, max_end));
                    }
                    record_acks(&client.run, RecordId { producer, number }, count, (partition, base));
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
                        .note(format_args!("{} produce request was rejected with error code {error}", client.run.name));
                    sleep(RETRY_BACKOFF).await;
                }
                ProduceResult::Unknown => {}
            }
            if !is_idempotent {
                break;
            }
        }
        number += count;
        run.pause(max_pause_ms).await;
    }
}

/// Passes an acknowledged batch of `count` records to the checker.
pub(super) fn record_acks(run: &RunContext, first: RecordId, count: u64, (partition, base): Position) {
    let RecordId { producer, number } = first;
    let RunContext { topic, broker, .. } = run;
    run.trace.note(format_args!("{broker} acked {producer}:{number}+{count} at {topic}-{partition}@{base}"));
    let mut history = run.history.lock();
    history.acked_batches += 1;
    for i in 0..count {
        let record_id = RecordId { producer, number: number + i };
        run.report(history.records.record_ack(record_id, (partition, base + i as i64)));
    }
}

pub(super) async fn init_producer_id(client: &mut Client) -> i64 {
    loop {
        if let Some(response) = client.call(&InitProducerIdRequest::default().with_transactional_id(None), 4).await
            && response.error_code == 0
        {
            return response.producer_id;
        }
        sleep(RETRY_BACKOFF).await;
        client.use_random_broker();
    }
}

pub(super) fn batch(
    producer: u32,
    number: u64,
    count: u64,
    producer_id: Option<i64>,
    timestamp_ms: i64,
    padding: u64,
) -> Bytes {
    let mut builder = BatchBuilder::new();
    if let Some(id) = producer_id {
        builder = builder.producer(id, 0, number as i32);
    }
    let padding = vec![b'.'; padding as usize];
    for i in 0..count {
        let key = format!("{producer}:{}", number + i);
        builder.push(timestamp_ms, Some(key.as_bytes()), Some(&padding), &[]);
    }
    builder.build().expect("a batch of a few records should fit")
}

pub(super) enum ProduceResult {
    Acked(i64),
    Rejected(i16),
    Unknown,
}

pub(super) async fn send(client: &mut Client, partition: i32, acks: i16, batch: &Bytes) -> ProduceResult {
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
    let mut client = Client::new(&run);
    let mut session = (run.below(2) == 0).then(FetchSession::default);
    let mut offset = 0;
    while !run.is_over() {
        if let Some(records) = fetch(&mut client, session.as_mut(), partition, &mut offset, 500).await {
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
        let mut client = Client::new(&run.only(&run.peers[run.below(run.peers.len() as u64) as usize]));
        let start = run.history.lock().records.log_start(partition).lower_bound();
        if let Some(data) = send_fetch(&mut client, partition, start, 0).await.filter(|data| data.error_code == 0) {
            let decoded = decode(partition, &data.records.unwrap_or_default());
            for (position, record_id) in decoded.unwrap_or_default() {
                client.run.report(run.history.lock().records.record_read(position, record_id));
            }
        }
        run.pause(200).await;
    }
}

/// Fetches records from the leader, starting at `offset`, and advances `offset` past them. Returns `None` if the
/// request fails or returns an error.
async fn fetch(
    client: &mut Client,
    session: Option<&mut FetchSession>,
    partition: i32,
    offset: &mut i64,
    max_wait_ms: i32,
) -> Option<Vec<(Position, RecordId)>> {
    client.use_leader(partition).await;
    let data = match session {
        Some(session) => session.fetch(client, partition, *offset, max_wait_ms).await?,
        None => send_fetch(client, partition, *offset, max_wait_ms).await?,
    };
    if data.error_code == OFFSET_OUT_OF_RANGE {
        if client.run.history.lock().records.may_be_deleted((partition, *offset)) {
            *offset = offsets::list(client, partition, EARLIEST).await?.max(*offset);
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
            .note(format_args!("{} fetch request was rejected with error code {}", client.run.name, data.error_code));
        sleep(RETRY_BACKOFF).await;
        return None;
    }
    let records = data.records.unwrap_or_default();
    match decode(partition, &records) {
        Ok(fetched) => {
            let fetched: Vec<_> =
                fetched.into_iter().filter(|((_, record_offset), _)| record_offset >= offset).collect();
            if let Some(((_, first), _)) = fetched.first().filter(|((_, first), _)| first > offset) {
                client
                    .run
                    .report(Err(format!("D3: a consumer of partition {partition} skipped from {offset} to {first}")));
            }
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

pub(super) async fn send_fetch(
    client: &mut Client,
    partition: i32,
    offset: i64,
    max_wait_ms: i32,
) -> Option<PartitionData> {
    let (request, version) = fetch_request(&client.run, partition, offset, SMALL_FETCH_BYTES);
    first_partition(client.call(&request.with_max_wait_ms(max_wait_ms), version).await?)
}

/// Returns a request without a session that does not wait, and its version.
pub(super) fn fetch_request(run: &RunContext, partition: i32, offset: i64, max_bytes: i32) -> (FetchRequest, i16) {
    let request_partition = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(max_bytes);
    let topic = FetchTopic::default().with_partitions(vec![request_partition]);
    let (topic, version) = match run.topic_id {
        Some(id) => (topic.with_topic_id(id), 13),
        // A follower serves consumers from version 11 (KIP-392). A client that looks for the leader uses version 10, so
        // that a former leader rejects it.
        None => (topic.with_topic(run.topic_name()), if run.peers.is_empty() { 11 } else { 10 }),
    };
    let request = FetchRequest::default().with_min_bytes(1).with_max_bytes(2 * max_bytes).with_session_epoch(-1);
    (request.with_topics(vec![topic]), version)
}

pub(super) fn first_partition(response: FetchResponse) -> Option<PartitionData> {
    response.responses.into_iter().next()?.partitions.into_iter().next()
}

pub(super) fn has_records(data: &PartitionData) -> bool {
    data.records.as_ref().is_some_and(|records| !records.is_empty())
}

/// Verifies and decodes record batches. Returns their records and the offset after the last batch, if there is one.
pub(super) fn decode_batches(mut batches: &[u8]) -> Result<(Vec<records::Record>, Option<i64>), String> {
    let mut decoded = Vec::new();
    let mut next_offset = None;
    while !batches.is_empty() {
        let header = BatchHeader::parse(batches).ok_or("truncated batch header")?;
        let size = header.size().filter(|size| *size <= batches.len()).ok_or("truncated batch")?;
        let (batch, rest) = batches.split_at(size);
        if chronik_protocol::batch::crc_of(batch) != header.crc {
            return Err(format!("CRC mismatch in the batch at offset {}", header.base_offset));
        }
        let body = Bytes::copy_from_slice(&batch[HEADER_LEN..]);
        for record in
            records::iterate(&header, &body, Limits { max_output_bytes: 1 << 20 }).map_err(|e| e.to_string())?
        {
            decoded.push(record.map_err(|e| e.to_string())?);
        }
        (batches, next_offset) = (rest, Some(header.next_offset().0));
    }
    Ok((decoded, next_offset))
}

pub(super) fn decode(partition: i32, batches: &[u8]) -> Result<Vec<(Position, RecordId)>, String> {
    let identify = |record: records::Record| {
        let (producer, number) = std::str::from_utf8(record.key.as_deref()?).ok()?.split_once(':')?;
        Some((
            (partition, record.offset.0),
            RecordId { producer: producer.parse().ok()?, number: number.parse().ok()? },
        ))
    };
    let identified: Option<_> = decode_batches(batches)?.0.into_iter().map(identify).collect();
    identified.ok_or_else(|| "a record has an unexpected key".to_owned())
}

/// Reads the whole topic after all faults have ended. Compares each replica with the leader, and the leader with the
/// acknowledged writes and earlier reads.
pub async fn audit(run: &RunContext) {
    let mut final_read = BTreeMap::new();
    for partition in 0..PARTITIONS {
        // The check is repeated because followers lag, and because retention can delete records between two reads.
        run.eventually(async || {
            let mut client = Client::new(run);
            let start = offsets::list(&mut client, partition, EARLIEST).await.ok_or("L1: ListOffsets fails")?;
            let on_leader = read_all(&mut client, partition, start).await?;
            for replica in topics::replicas(run, partition).await {
                let (replica_start, on_replica) = read_replica(&run.only(&replica), partition, start).await?;
                let on_leader = on_leader.clone().split_off(&(partition, replica_start));
                if on_replica != on_leader {
                    let differs = |key: &&(i32, i64)| on_replica.get(key) != on_leader.get(key);
                    let first = on_replica.keys().chain(on_leader.keys()).filter(differs).min();
                    let [actual, expected] = [&on_replica, &on_leader].map(|log| first.and_then(|key| log.get(key)));
                    return Err(format!(
                        "D6: partition {partition} first differs on {replica} at {first:?}: it has {actual:?}, and \
                         the leader has {expected:?}"
                    ));
                }
            }
            run.report(run.history.lock().records.check_log_start((partition, start)));
            final_read.extend(on_leader);
            Ok(())
        })
        .await;
    }
    let violations = run.history.lock().records.check(&final_read);
    violations.into_iter().for_each(|violation| run.report(Err(violation)));
    run.trace.note(format_args!("{} audited {} records", run.name, final_read.len()));
}

/// Returns the log start offset and the records of the replica on `run.broker`. Fails unless the replica starts at
/// `leader_start`, or its disk was full and it lacks only expired records.
async fn read_replica(
    run: &RunContext,
    partition: i32,
    leader_start: i64,
) -> Result<(i64, BTreeMap<Position, RecordId>), String> {
    let mut client = Client::new(run);
    let violation = match read_all(&mut client, partition, leader_start).await {
        Ok(records) => return Ok((leader_start, records)),
        Err(violation) => violation,
    };

    let has_expired_records = run.history.lock().records.is_expired((partition, leader_start));
    if !has_expired_records || !run.plan.full_disk_nodes().any(|node| cluster::name(node) == run.broker) {
        return Err(violation);
    }

    let is_allowed = |start: &i64| run.history.lock().records.allows_later_start(leader_start, (partition, *start));
    let start = offsets::replica_start(&mut client, partition).await.filter(is_allowed).ok_or(violation)?;
    Ok((start, read_all(&mut client, partition, start).await?))
}

/// Reads a partition up to its high watermark. Fails unless its log start offset is `start`.
pub(super) async fn read_all(
    client: &mut Client,
    partition: i32,
    start: i64,
) -> Result<BTreeMap<Position, RecordId>, String> {
    let mut all = BTreeMap::new();
    let mut offset = start;
    let broker = client.run.broker.clone();
    loop {
        let (request, version) =
            fetch_request(&client.run, partition, offset, SMALL_FETCH_BYTES << client.run.below(8));
        let data = client.call(&request, version).await.and_then(first_partition);
        let data = data.ok_or_else(|| format!("L1: {broker} does not respond"))?;
        let PartitionData { error_code, log_start_offset, high_watermark, .. } = data;
        if error_code != 0 {
            return Err(format!(
                "D1: {broker} returns error {error_code} for offset {offset} of partition {partition}"
            ));
        }
        if log_start_offset != start {
            return Err(format!(
                "D8: partition {partition} starts at {log_start_offset} on {broker} instead of {start}"
            ));
        }
        if offset >= high_watermark {
            return Ok(all);
        }
        let records = decode(partition, &data.records.unwrap_or_default()).map_err(|e| format!("D11: {e}"))?;
        all.extend(records.into_iter().filter(|((_, at), _)| *at >= offset));
        let next = all.last_key_value().map(|((_, last), _)| last + 1).filter(|next| *next > offset);
        offset =
            next.ok_or_else(|| format!("D1: {broker} has no record at offset {offset} of partition {partition}"))?;
    }
}
