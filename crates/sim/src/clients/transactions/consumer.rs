//! Consumers that read the transfers from leaders and followers with the isolation level `read_committed`.

use chronik_metadata::image::Producer;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::error;
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest};

use super::PARTITIONS;
use crate::checks::transactions::{Batch, Content, Fetched, Posting};
use crate::clients::records::decode_batches;
use crate::clients::{Client, RunContext, topics};

const READ_COMMITTED: i8 = 1;
/// The ListOffsets timestamp that requests the last stable offset.
const LATEST: i64 = -1;
/// The fetch limits in bytes. A batch has about 90 bytes, so the small limits split transactions.
const FETCH_LIMITS: [i32; 4] = [1, 300, 1_000, 8_192];

/// Reads a partition until the run ends. Some reads go to a random broker, and some start at an earlier offset.
pub(super) async fn consume(run: &RunContext, partition: i32) {
    let mut leader = Client::new(run);
    let mut position = 0;
    while !run.is_over() {
        let max_bytes = FETCH_LIMITS[run.below(FETCH_LIMITS.len() as u64) as usize];
        let offset = if run.below(4) == 0 { run.below(position as u64 + 1) as i64 } else { position };
        let result = if run.below(4) == 0 {
            let broker = &run.peers[run.below(run.peers.len() as u64) as usize];
            fetch(&mut Client::new(&run.only(broker)), (partition, offset), max_bytes).await
        } else {
            leader.use_leader(partition).await;
            if run.below(4) == 0 {
                list_stable_offset(&mut leader, partition).await;
            }
            fetch(&mut leader, (partition, offset), max_bytes).await
        };
        position = result.map_or(position, |fetched| position.max(fetched.next_offset()));
        run.pause(300).await;
    }
}

/// Reads every replica to its end, and checks the total of the balances. Fails if a replica cannot be read completely.
pub(super) async fn read_replicas(run: &RunContext) -> Result<(), String> {
    let mut all = Vec::new();
    for partition in 0..PARTITIONS {
        let mut postings = Vec::new();
        for replica in topics::replicas(run, partition).await {
            postings = read_all(&mut Client::new(&run.only(&replica)), partition).await?;
        }
        all.extend(postings);
    }
    run.report(run.history.lock().transactions.check_total(&all));
    run.trace.note(format_args!("{} audited {} committed transactional records", run.name, all.len()));
    Ok(())
}

async fn read_all(client: &mut Client, partition: i32) -> Result<Vec<Posting>, String> {
    let end = client.run.history.lock().transactions.end(partition);
    let broker = client.run.broker.clone();
    let mut postings = Vec::new();
    let mut offset = 0;
    loop {
        let fetched = fetch(client, (partition, offset), 8_192).await?;
        let Fetched { last_stable_offset: stable, high_watermark, .. } = fetched;
        if stable != high_watermark || stable < end {
            return Err(format!(
                "T4: the last stable offset of partition {partition} is {stable} on {broker}, but must reach the high \
                 watermark {high_watermark} and the end of the acknowledged records, {end}"
            ));
        }
        if offset >= stable {
            return Ok(postings);
        }
        if fetched.next_offset() == offset {
            return Err(format!(
                "T4: {broker} returns no batch from offset {offset} to {stable} of partition {partition}"
            ));
        }
        postings.extend(fetched.visible().into_values());
        offset = fetched.next_offset();
    }
}

/// Sends one fetch and passes the response to the checker. Fails if the broker returns no valid response.
async fn fetch(client: &mut Client, (partition, offset): (i32, i64), max_bytes: i32) -> Result<Fetched, String> {
    let wanted = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(max_bytes);
    let topic = FetchTopic::default().with_topic(client.run.topic_name()).with_partitions(vec![wanted]);
    let request = FetchRequest::default()
        .with_max_wait_ms(200)
        .with_min_bytes(1)
        .with_isolation_level(READ_COMMITTED)
        .with_topics(vec![topic]);
    // A follower serves consumers from version 11 (KIP-392).
    let version = if client.run.peers.is_empty() { 11 } else { 10 };
    let response = client.call(&request, version).await;
    let data = response.and_then(|response| response.responses.into_iter().next()?.partitions.into_iter().next());
    let source = format!("offset {offset} of {}-{partition} on {}", client.run.topic, client.run.broker);
    let data = data.ok_or_else(|| format!("T4: a fetch from {source} gets no response"))?;
    if data.error_code != 0 {
        client.led_partition = None;
        return Err(format!("T4: a fetch from {source} returns {}", error::name_of(data.error_code)));
    }
    let batches = decode(&data.records.unwrap_or_default())
        .map_err(|error| format!("D11: a fetch from {source} returned invalid data: {error}"))
        .inspect_err(|violation| client.run.report(Err(violation.clone())))?;
    let aborted = data.aborted_transactions.unwrap_or_default();
    let fetched = Fetched {
        partition,
        fetch_offset: offset,
        last_stable_offset: data.last_stable_offset,
        high_watermark: data.high_watermark,
        aborted: aborted.iter().map(|aborted| (aborted.producer_id, aborted.first_offset)).collect(),
        batches,
    };
    let next = fetched.next_offset();
    let stable = fetched.last_stable_offset;
    client
        .run
        .trace
        .note(format_args!("read from {source} to {next}, stable to {stable}, aborted {:?}", fetched.aborted));
    let result = client.run.history.lock().transactions.record_fetch(&fetched);
    client.run.report(result.map_err(|violation| format!("{violation}\n{fetched:?}\n")));
    Ok(fetched)
}

fn decode(mut bytes: &[u8]) -> Result<Vec<Batch>, String> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let header = BatchHeader::parse(bytes).ok_or("truncated batch header")?;
        let (batch, rest) = header.size().and_then(|size| bytes.split_at_checked(size)).ok_or("truncated batch")?;
        let (records, _) = decode_batches(batch)?;
        let content = match records.as_slice() {
            [] => Some(Content::Empty),
            [_] if header.is_control() => Marker::parse(&header, &batch[HEADER_LEN..]).map(|marker| Content::Marker {
                is_commit: marker.marker_type == MarkerType::Commit,
                sequence: marker.coordinator_epoch,
            }),
            [record] => record.value.as_deref().and_then(parse_posting).map(Content::Record),
            _ => None,
        };
        batches.push(Batch {
            offset: header.last_offset().0,
            producer: Producer { id: header.producer_id, epoch: header.producer_epoch },
            is_transactional: header.is_transactional(),
            content: content.ok_or_else(|| format!("unexpected records {records:?}"))?,
        });
        bytes = rest;
    }
    Ok(batches)
}

fn parse_posting(value: &[u8]) -> Option<Posting> {
    let (number, rest) = std::str::from_utf8(value).ok()?.split_once(':')?;
    let (account, balance) = rest.split_once(':')?;
    Some(Posting { number: number.parse().ok()?, account: account.parse().ok()?, balance: balance.parse().ok()? })
}

async fn list_stable_offset(client: &mut Client, partition: i32) {
    let known = client.run.history.lock().transactions.listed(partition);
    let wanted = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(LATEST);
    let topic = ListOffsetsTopic::default().with_name(client.run.topic_name()).with_partitions(vec![wanted]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(READ_COMMITTED)
        .with_topics(vec![topic]);
    let response = client.call(&request, 7).await;
    let result = response.and_then(|response| response.topics.into_iter().next()?.partitions.into_iter().next());
    if let Some(offset) = result.filter(|result| result.error_code == 0).map(|result| result.offset) {
        let run = &client.run;
        run.trace.note(format_args!("{} lists last stable offset {offset} of {}-{partition}", run.broker, run.topic));
        run.report(run.history.lock().transactions.record_listed(known, (partition, offset)));
    }
}
