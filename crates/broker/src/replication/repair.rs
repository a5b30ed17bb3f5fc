//! Repairs corrupt or missing records in local logs by fetching them from other in-sync replicas. Repair runs on both
//! leaders and followers. A range stays corrupt only if no in-sync replica can supply it.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::Env;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::Partition as PartitionMetadata;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::FetchRequest;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use chronik_protocol::types::{BrokerId, DEBUGGING_CONSUMER, LeaderEpoch, Offset, PartitionKey};
use chronik_quorum::ControllerHandle;
use chronik_storage::CorruptRange;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::partitions::{Partition, Partitions, batch_headers};
use crate::peers::FETCH_VERSION;
use crate::peers::Peers;
use crate::settings::LiveSettings;
use crate::stop::Stop;

/// Interval between checks for partitions that need repair. A read that finds corruption triggers a check immediately.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for each read and write on the connection to the source replica.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes requested in one repair fetch.
const MAX_FETCH_BYTES: usize = 8 << 20;

/// Background task that replaces corrupt records in the local logs with copies from other in-sync replicas.
pub(crate) struct ReplicaRepairer {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) peers: Arc<Peers>,
}

/// Corrupt ranges that have already been logged, keyed by partition, segment and end offset. The start offset is not
/// part of the key, so the remainder of a partly repaired range is not logged again.
type LoggedRanges = HashSet<(PartitionKey, Offset, Offset)>;

/// The result of trying to replace a corrupt offset range with the copy from one other replica.
enum RepairResult {
    Repaired,
    /// The replica that was asked for a copy cannot read the corrupt range either, or has different records at those
    /// offsets.
    NotOnSource,
    /// The repair attempt was inconclusive and may succeed later.
    RetryLater,
}

impl ReplicaRepairer {
    pub(crate) fn start(self, stop: Stop) {
        let tasks = self.env.tasks.clone();
        stop.spawn(&*tasks, Box::pin(async move { self.run().await }));
    }

    async fn run(&self) {
        let mut logged = LoggedRanges::new();
        loop {
            let corrupt = self.partitions.corrupt_partitions();
            logged.retain(|(key, _, _)| corrupt.iter().any(|partition| partition.key == *key));
            for partition in corrupt {
                self.repair_partition(&partition, &mut logged).await;
            }
            tokio::select! {
                () = self.partitions.wait_for_corruption() => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    async fn repair_partition(&self, partition: &Arc<Partition>, logged: &mut LoggedRanges) {
        let image = self.controller.image();
        let PartitionKey { topic_id, index } = partition.key;
        let Some(metadata) = image.partition(topic_id, index).filter(|metadata| metadata.replicas().len() > 1) else {
            return;
        };
        if partition.has_lost_start() {
            self.maybe_reset_log(partition, metadata).await;
        }
        let mut previous_ranges = Vec::new();
        loop {
            // If only part of a corrupt range is repaired, the rest is reported as a new, shorter range, so the loop
            // continues until a pass makes no progress.
            let ranges = partition.ranges_to_repair();
            if ranges == previous_ranges {
                return;
            }
            for range in &ranges {
                if logged.insert((partition.key, range.segment, range.to_offset)) {
                    let (from_offset, to_offset) = (range.from_offset, range.to_offset);
                    warn!(
                        topic = %partition.topic, partition = index, file = range.file_name(), from_offset, to_offset,
                        "records are corrupt or missing in the local log; requesting them from other in-sync replicas"
                    );
                }
                self.repair_range(partition, metadata, *range).await;
            }
            previous_ranges = ranges;
        }
    }

    /// Tries to repair a corrupt offset range from each of the other in-sync replicas in turn, starting with the
    /// leader. Only in-sync replicas are used because they have the same records that this log had.
    async fn repair_range(&self, partition: &Arc<Partition>, metadata: &PartitionMetadata, range: CorruptRange) {
        let node_id = self.settings.node_id();
        let mut sources: Vec<_> = metadata.isr().iter().copied().filter(|id| *id != node_id).collect();
        sources.sort_by_key(|id| *id != metadata.leader);
        let mut no_source_has_range = !sources.is_empty();
        for source in sources {
            match self.repair_from(source, partition, range).await {
                RepairResult::Repaired => {
                    let is_remainder = |remaining: &CorruptRange| {
                        (remaining.segment, remaining.to_offset) == (range.segment, range.to_offset)
                    };
                    if !partition.ranges_to_repair().iter().any(is_remainder) {
                        info!(
                            topic = %partition.topic, partition = partition.key.index, file = range.file_name(),
                            to_offset = range.to_offset, broker = source,
                            "repaired corrupt or missing records from another replica"
                        );
                        self.partitions.metrics().repaired_ranges.inc();
                    }
                    return;
                }
                RepairResult::NotOnSource => {}
                RepairResult::RetryLater => no_source_has_range = false,
            }
        }
        if no_source_has_range {
            partition.mark_unrepairable(range);
        }
    }

    async fn repair_from(&self, source: BrokerId, partition: &Arc<Partition>, range: CorruptRange) -> RepairResult {
        // The other replica returns its first batch in full even if the batch exceeds this size limit.
        let size = if range.is_missing() { MAX_FETCH_BYTES as u64 } else { range.to_position - range.from_position };
        let max_bytes = size.min(MAX_FETCH_BYTES as u64) as i32;
        let batches = match self.fetch(source, partition.key, partition.repair_fetch_position(&range), max_bytes).await
        {
            Ok(Ok(batches)) => batches,
            Ok(Err(ErrorCode::CorruptMessage | ErrorCode::OffsetOutOfRange)) => return RepairResult::NotOnSource,
            Ok(Err(_)) | Err(_) => return RepairResult::RetryLater,
        };
        let missing = batch_headers(&batches).take_while(|header| header.last_offset() < range.to_offset);
        let bytes = missing.filter_map(|header| header.size()).sum::<usize>().min(batches.len());
        if batches.is_empty() {
            // The replica that supplies the copy returns only records below its high watermark, which has not reached
            // the corrupt range yet.
            return RepairResult::RetryLater;
        }
        if !range.is_missing() && partition.may_be_compacted() {
            let mut fetched = batches.to_vec();
            let end = batch_headers(&batches).last().map_or(range.to_offset, |last| last.next_offset());
            if end < range.to_offset {
                // Only the source's next batch shows whether the rest of the range is a compaction gap.
                match self.fetch(source, partition.key, (end, -1), 1).await {
                    Ok(Ok(next)) if !next.is_empty() => fetched.extend_from_slice(&next),
                    Ok(Err(ErrorCode::CorruptMessage)) => return RepairResult::NotOnSource,
                    _ => return RepairResult::RetryLater,
                }
            }
            if !is_compacted_alike(&range, &fetched) {
                return RepairResult::NotOnSource;
            }
        }
        let (partition, now_ms) = (partition.clone(), self.env.clock.wall_ms());
        let write_repair = move || partition.repair(&range, &batches[..bytes], now_ms);
        match blocking_on(&*self.env.tasks, Pool::Background, write_repair).await.flatten() {
            Some(true) => RepairResult::Repaired,
            Some(false) => RepairResult::NotOnSource,
            None => RepairResult::RetryLater,
        }
    }

    /// Fetches committed records from another broker's replica, leader or not, starting at `from_offset`.
    /// `epoch_before` is the leader epoch of the preceding local record. If it shows that the two logs diverge, the
    /// result is `OffsetOutOfRange`.
    async fn fetch(
        &self,
        source: BrokerId,
        key: PartitionKey,
        (from_offset, epoch_before): (Offset, LeaderEpoch),
        max_bytes: i32,
    ) -> io::Result<Result<Bytes, ErrorCode>> {
        let fetch_partition = FetchPartition::default()
            .with_partition(key.index)
            .with_fetch_offset(from_offset)
            .with_last_fetched_epoch(epoch_before)
            .with_partition_max_bytes(max_bytes);
        let topic = FetchTopic::default().with_topic_id(key.topic_id).with_partitions(vec![fetch_partition]);
        let broker_epoch = self.controller.image().broker(self.settings.node_id()).map_or(-1, |broker| broker.epoch);
        let replica = ReplicaState::default().with_replica_id(DEBUGGING_CONSUMER.into());
        let request = FetchRequest::default()
            .with_max_bytes(max_bytes)
            .with_session_epoch(-1)
            .with_replica_state(replica.with_replica_epoch(broker_epoch))
            .with_topics(vec![topic]);
        let mut response =
            self.peers.connect(source).await?.send_request(&request, FETCH_VERSION, FETCH_TIMEOUT).await?;
        let data = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
        let data = data.ok_or(io::ErrorKind::InvalidData)?;
        Ok(match ErrorCode::from_code(data.error_code) {
            Some(ErrorCode::None) if data.diverging_epoch.end_offset >= 0 => Err(ErrorCode::OffsetOutOfRange),
            Some(ErrorCode::None) => Ok(data.records.unwrap_or_default()),
            error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
        })
    }

    async fn maybe_reset_log(&self, partition: &Arc<Partition>, metadata: &PartitionMetadata) {
        let (node_id, metadata, partition) = (self.settings.node_id(), metadata.clone(), partition.clone());
        let (max_lag_ms, now_ms) = (self.settings.config().replica_lag_time_max_ms, self.env.clock.wall_ms());
        blocking_on(&*self.env.tasks, Pool::Background, move || {
            partition.maybe_reset_log(node_id, &metadata, max_lag_ms, now_ms)
        })
        .await;
    }
}

/// Returns whether `batches` extend to the end of the corrupt `range`, and those within it have exactly its size.
///
/// A replica that has compacted less has additional records in the range. Writing some of them would replace the latest
/// values with older ones, and could bring back deleted keys.
fn is_compacted_alike(range: &CorruptRange, batches: &[u8]) -> bool {
    let within = batch_headers(batches).take_while(|header| header.last_offset() < range.to_offset);
    within.filter_map(|header| header.size()).sum::<usize>() as u64 == range.to_position - range.from_position
        && batch_headers(batches).any(|header| header.next_offset() >= range.to_offset)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::builder::BatchBuilder;

    use super::*;

    fn batches(offsets: &[Offset]) -> Vec<u8> {
        let batch = |offset: &Offset| {
            let mut builder = BatchBuilder::new().base_offset(*offset);
            builder.push(0, Some(b"k"), Some(b"v"), &[]);
            builder.build().expect("the batch builds").to_vec()
        };
        offsets.iter().flat_map(batch).collect()
    }

    #[test]
    fn compacted_range_is_not_repaired_from_replica_that_compacted_less() {
        // Compaction left only the batch at offset 12 in this range.
        let to_position = batches(&[12]).len() as u64;
        let range = CorruptRange { segment: 0, from_position: 0, to_position, from_offset: 10, to_offset: 15 };
        assert!(is_compacted_alike(&range, &batches(&[12, 15])));
        for other in [&[10][..], &[10, 11], &[10, 12, 15], &[15]] {
            assert!(!is_compacted_alike(&range, &batches(other)), "{other:?}");
        }
    }
}
