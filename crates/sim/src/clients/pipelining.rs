//! An idempotent producer of the test topic that has several requests in flight, each for several partitions.
//!
//! As in Kafka, a leader accepts any sequence number from a producer that it does not know. The producer therefore
//! sends its first batches alone, and keeps other clients from deleting its last ones.

use bytes::Bytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::time::sleep;

use super::records::{batch, init_producer_id, record_acks};
use super::{Client, PARTITIONS, REQUEST_TIMEOUT, RETRY_BACKOFF, RunContext};
use crate::checks::records::RecordId;
use crate::plan::Workload;
use crate::sim_env::wall_ms;

const MAX_IN_FLIGHT: usize = 5;
const VERSION: i16 = 9;
/// The number that identifies this producer's records in partition 0. The other partitions follow.
const FIRST_PRODUCER: u32 = 20;
/// The sizes of the large records, each of which is sent once. Fetches of at least 64 KiB are sent from the segment
/// file, and batches above 128 KiB bypass the journal.
const LARGE_RECORD_BYTES: [u64; 4] = [129 << 10, 65 << 10, 127 << 10, 129 << 10];
/// The number of rounds without a pause after a large record. They find its log busy, so their fsyncs are paced.
const BURST_ROUNDS: u32 = 6;

/// A batch of one record that has not been acknowledged.
struct PendingBatch {
    /// The position of the batch's request in the pipeline.
    request: usize,
    partition: i32,
    record: RecordId,
    bytes: Bytes,
}

/// Fills the pipeline and waits until all of its batches are acknowledged, until the run ends.
pub async fn produce(run: RunContext) {
    let has = |workload| run.plan.workloads.contains(&workload);
    // The partition whose records expire must have only one producer.
    let partitions = if has(Workload::Retention) { 1 } else { PARTITIONS };
    let mut large_sizes = if has(Workload::LargeBatches) { LARGE_RECORD_BYTES.to_vec() } else { Vec::new() };
    let mut next_records = Vec::new();
    for partition in 0..partitions {
        let producer = FIRST_PRODUCER + partition as u32;
        let mut history = run.history.lock();
        history.records.register_producer(producer, true);
        history.deletion_limits.insert(partition, 0);
        next_records.push(RecordId { producer, number: 0 });
    }
    let mut client = Client::new(&run);
    let producer_id = Some(init_producer_id(&mut client).await);
    let mut requests = 1;
    let mut burst_rounds = 0;
    while !run.is_over() {
        let mut pending = Vec::new();
        for request in 0..requests {
            for (partition, next) in (0..).zip(&mut next_records) {
                let large_size = large_sizes.pop_if(|_| run.below(15) == 0);
                if large_size.is_some() {
                    burst_rounds = BURST_ROUNDS;
                }
                let size = large_size.unwrap_or_else(|| run.below(400));
                let bytes = batch(next.producer, next.number, 1, producer_id, wall_ms(), size);
                pending.push(PendingBatch { request, partition, record: *next, bytes });
                next.number += 1;
            }
        }
        deliver(&mut client, pending).await;
        requests = MAX_IN_FLIGHT;
        match burst_rounds {
            0 => run.pause(1_200).await,
            _ => burst_rounds -= 1,
        }
    }
}

/// Sends all pending batches to the leader of the first one, until none is left. That broker rejects the batches of
/// other partitions, unless it leads them too or becomes their leader between two requests.
async fn deliver(client: &mut Client, mut pending: Vec<PendingBatch>) {
    while let Some(first) = pending.first() {
        client.use_leader(first.partition).await;
        let groups = pending.chunk_by(|one, other| one.request == other.request);
        let requests = Vec::from_iter(groups.map(|batches| (batches[0].request, request(&client.run, batches))));
        let run = client.run.clone();
        client
            .exchange(REQUEST_TIMEOUT, async |connection| {
                for (_, request) in &requests {
                    connection.send(request, VERSION).await?;
                }
                for (position, _) in &requests {
                    let response = connection.receive::<ProduceRequest>(VERSION).await?;
                    handle_response(&run, &mut pending, *position, &response);
                }
                Ok(())
            })
            .await;
        if !pending.is_empty() {
            client.led_partition = None;
            sleep(4 * RETRY_BACKOFF * run.time_scale()).await;
        }
    }
}

fn request(run: &RunContext, batches: &[PendingBatch]) -> ProduceRequest {
    let data = |batch: &PendingBatch| {
        PartitionProduceData::default().with_index(batch.partition).with_records(Some(batch.bytes.clone()))
    };
    let topic = TopicProduceData::default().with_name(run.topic_name());
    let topic = topic.with_partition_data(batches.iter().map(data).collect());
    ProduceRequest::default().with_acks(-1).with_timeout_ms(1_000).with_topic_data(vec![topic])
}

/// Removes the batches that the response to the request at `position` acknowledges.
fn handle_response(run: &RunContext, pending: &mut Vec<PendingBatch>, position: usize, response: &ProduceResponse) {
    for result in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
        let Some(at) = pending.iter().position(|batch| batch.request == position && batch.partition == result.index)
        else {
            return run.report(Err(format!("D11: a Produce response has a result for no batch: {result:?}")));
        };
        let is_oldest = pending[..at].iter().all(|batch| batch.partition != result.index);
        if result.error_code == 0 {
            record_acks(run, pending.remove(at).record, 1, (result.index, result.base_offset));
            if is_oldest {
                run.history.lock().deletion_limits.insert(result.index, result.base_offset);
            }
        } else if is_oldest && result.error_code == ErrorCode::OutOfOrderSequenceNumber.code() {
            run.report(Err(format!("D4: {:?} was rejected with OUT_OF_ORDER_SEQUENCE_NUMBER", pending[at].record)));
        }
    }
}
