//! A workload that checks that the earliest and latest offsets that clients see never decrease (invariant D13).

use chronik_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_protocol::messages::{BrokerId, ListOffsetsRequest};
use chronik_protocol::types::DEBUGGING_CONSUMER;
use tokio::time::sleep;

use super::{Client, RETRY_BACKOFF, RunContext};

/// The ListOffsets timestamp that requests the log start offset.
pub(super) const EARLIEST: i64 = -2;
/// The ListOffsets timestamp that requests the high watermark.
const LATEST: i64 = -1;

/// Lists the offsets of a partition until the run ends. The client stays with a leader until it returns an error, so it
/// keeps querying a leader that was replaced.
pub async fn watch(run: RunContext, partition: i32) {
    let mut client = Client::new(&run);
    while !run.is_over() {
        let (start, end) = {
            let records = &mut run.history.lock().records;
            (records.log_start(partition).lower_bound(), records.end(partition))
        };
        let timestamp = if run.below(4) == 0 { EARLIEST } else { LATEST };
        if let Some(offset) = list(&mut client, partition, timestamp).await {
            let records = &mut run.history.lock().records;
            client.run.report(match timestamp {
                EARLIEST => records.log_start(partition).check_read(start, offset),
                _ => records.check_latest(end, (partition, offset)),
            });
        }
        run.pause(200).await;
    }
}

/// Sends ListOffsets to the leader. Returns the offset, or `None` if the request fails.
pub(super) async fn list(client: &mut Client, partition: i32, timestamp: i64) -> Option<i64> {
    list_as(client, BrokerId(-1), partition, timestamp).await
}

/// Returns the log start offset of the replica on the client's fixed broker, or `None` if the request fails.
pub(super) async fn replica_start(client: &mut Client, partition: i32) -> Option<i64> {
    list_as(client, DEBUGGING_CONSUMER, partition, EARLIEST).await
}

async fn list_as(client: &mut Client, replica_id: BrokerId, partition: i32, timestamp: i64) -> Option<i64> {
    let request_partition = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(client.run.topic_name()).with_partitions(vec![request_partition]);
    let request = ListOffsetsRequest::default().with_replica_id(replica_id).with_topics(vec![topic]);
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
