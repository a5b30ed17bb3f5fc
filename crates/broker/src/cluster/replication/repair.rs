//! Repairs corrupt or missing records in local logs by fetching them from other replicas. Repair runs on both leaders
//! and followers. If a range cannot be repaired in place, the replica is rebuilt: it truncates its log and replicates
//! the rest again. A range stays corrupt only if no replica has its records.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::Env;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::Partition as PartitionMetadata;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::batch::batch_headers;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::messages::FetchRequest;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use chronik_protocol::types::{BrokerId, DEBUGGING_CONSUMER, LeaderEpoch, Offset, PartitionKey};
use chronik_replication::{Consequence, RepairFailure, RepairVerdict};
use chronik_storage::CorruptRange;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::cluster::peers::FETCH_VERSION;
use crate::cluster::peers::Peers;
use crate::context::settings::LiveSettings;
use crate::context::stop::Stop;
use crate::partitions::{Partition, Partitions};

/// Interval between checks for partitions that need repair. A read that finds corruption triggers a check immediately.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for each read and write on the connection to the source replica.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes requested in one repair fetch.
const MAX_FETCH_BYTES: usize = 8 << 20;
/// Maximum number of fetches per check with which a replica confirms the leader's records before a rebuild. The limit
/// keeps a large log from delaying the repair of other partitions.
const MAX_CONFIRMING_FETCHES: usize = 32;

/// Background task that replaces corrupt records in the local logs with copies from other replicas.
pub(crate) struct ReplicaRepairer {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) peers: Arc<Peers>,
}

/// The start offsets of the corrupt ranges that have already been logged, keyed by partition, segment and end offset.
/// The remainder of a partly repaired range has the same key, so it is not logged again.
type LoggedRanges = BTreeMap<(PartitionKey, Offset, Offset), Offset>;

/// The progress of confirming that the leader can read the records that a rebuild would discard.
struct Confirmation {
    leader_epoch: LeaderEpoch,
    /// The offset to which the log is to be truncated.
    from: Offset,
    /// The offset below which the records are confirmed.
    next: Offset,
}

type Confirmations = BTreeMap<PartitionKey, Confirmation>;

impl ReplicaRepairer {
    pub(crate) fn start(self, stop: Stop) {
        let tasks = self.env.tasks.clone();
        stop.spawn(&*tasks, Box::pin(async move { self.run().await }));
    }

    async fn run(&self) {
        let mut logged = LoggedRanges::new();
        let mut confirmations = Confirmations::new();
        loop {
            let corrupt = self.partitions.corrupt_partitions();
            let keys: HashSet<_> = corrupt.iter().map(|partition| partition.key).collect();
            logged.retain(|(key, _, _), _| keys.contains(key));
            confirmations.retain(|key, _| keys.contains(key));
            for partition in corrupt {
                self.repair_partition(&partition, &mut logged).await;
                self.maybe_rebuild(&partition, &mut confirmations).await;
            }
            tokio::select! {
                biased;
                () = self.partitions.wait_for_corruption() => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    async fn repair_partition(&self, partition: &Arc<Partition>, logged: &mut LoggedRanges) {
        let image = self.controller.cluster_image();
        let PartitionKey { topic_id, index } = partition.key;
        let Some(metadata) = image.partition(topic_id, index) else { return };
        // The only replica has no source. It still needs a verdict if the other replicas were removed during a repair.
        if metadata.replicas().len() == 1
            && !partition.unlocked().await.health_at(Offset(0)).requires(Consequence::SeekVerdict)
        {
            return;
        }
        let mut previous_ranges = Vec::new();
        loop {
            // If only part of a corrupt range is repaired, the rest is reported as a new, shorter range, so the loop
            // continues until a pass makes no progress.
            let ranges = partition.unlocked().await.ranges_to_repair();
            if ranges == previous_ranges {
                return;
            }
            for range in &ranges {
                let from_offset = *logged.entry((partition.key, range.segment, range.to_offset)).or_insert_with(|| {
                    let from_offset = range.from_offset;
                    let to_offset = range.to_offset;
                    warn!(
                        topic = %partition.topic, partition = %index, file = range.file_name(), %from_offset, %to_offset,
                        "records are corrupt or missing in the local log; requesting them from other replicas"
                    );
                    from_offset
                });
                self.repair_range(partition, metadata, *range, from_offset).await;
            }
            previous_ranges = ranges;
        }
    }

    /// Tries to repair a corrupt offset range from each of the other replicas in turn, starting with the leader and the
    /// ISR. A replica outside the ISR is a valid source too, because leader epoch and offset identify a batch.
    /// `from_offset` is where the range started before any part of it was repaired.
    async fn repair_range(
        &self,
        partition: &Arc<Partition>,
        metadata: &PartitionMetadata,
        range: CorruptRange,
        from_offset: Offset,
    ) {
        let node_id = self.settings.node_id();
        let mut sources: Vec<_> = metadata.replicas().iter().copied().filter(|id| *id != node_id).collect();
        sources.retain(|_| !is_injected(Fault::RepairSkipsReplicas));
        sources.sort_by_key(|id| (*id != metadata.leader, !metadata.isr().contains(id)));
        let (fetch_offset, _) = partition.unlocked().await.repair_fetch_position(&range);
        let mut failures = Vec::new();
        for source in sources {
            match self.repair_from(source, partition, range).await {
                Ok(()) => {
                    let is_remainder = |remaining: &CorruptRange| {
                        (remaining.segment, remaining.to_offset) == (range.segment, range.to_offset)
                    };
                    if !partition.unlocked().await.ranges_to_repair().iter().any(is_remainder) {
                        info!(
                            topic = %partition.topic, partition = %partition.key.index, file = range.file_name(),
                            %from_offset, to_offset = %range.to_offset, broker = %source,
                            "repaired corrupt or missing records from another replica"
                        );
                        self.partitions.metrics().repaired_ranges.inc();
                    }
                    return;
                }
                Err(failure) => failures.push((failure, metadata.is_in_isr_or_elr(source))),
            }
        }

        // While a range is being deleted, a source may lack an offset only because it has applied the deletion first.
        let may_be_deleted = fetch_offset > range.from_offset && failures.contains(&(RepairFailure::Absent, true));
        if may_be_deleted && !self.confirm_not_deleted(partition.key, fetch_offset).await {
            return;
        }
        let is_current = partition.unlocked().await.repair_fetch_position(&range).0 == fetch_offset;
        if is_current && let Some(verdict) = RepairVerdict::of(&failures) {
            partition.mark_unrepairable(range, verdict);
        }
    }

    async fn repair_from(
        &self,
        source: BrokerId,
        partition: &Arc<Partition>,
        range: CorruptRange,
    ) -> Result<(), RepairFailure> {
        // The other replica returns its first batch in full even if the batch exceeds this size limit.
        let size = if range.is_missing() { MAX_FETCH_BYTES as u64 } else { range.to_position - range.from_position };
        let max_bytes = size.min(MAX_FETCH_BYTES as u64) as i32;
        let position = partition.unlocked().await.repair_fetch_position(&range);
        let batches = self.fetch(source, partition.key, position, max_bytes).await?;
        let missing = batch_headers(&batches).take_while(|header| header.last_offset() < range.to_offset);
        let bytes = missing.filter_map(|header| header.size()).sum::<usize>().min(batches.len());
        if !range.is_missing() && partition.unlocked().await.may_be_compacted() {
            let mut fetched = batches.to_vec();
            let end = batch_headers(&batches).last().map_or(range.to_offset, |last| last.next_offset());
            if end < range.to_offset {
                // Only the source's next batch shows whether the rest of the range is a compaction gap.
                match self.fetch(source, partition.key, (end, LeaderEpoch::UNKNOWN), 1).await {
                    Ok(next) => fetched.extend_from_slice(&next),
                    Err(RepairFailure::Corrupt) => return self.write_recognized(partition, range, batches).await,
                    Err(failure) => return Err(failure),
                }
            }
            if !is_compacted_alike(&range, &fetched) {
                return Err(RepairFailure::Different);
            }
        }
        self.write(partition, range, batches.slice(..bytes)).await
    }

    /// Repairs the start of a range in a compacted log from a source whose own copy is corrupt after `batches`. The
    /// sizes of the two copies cannot be compared, so only batches that the local log is known to have had are written.
    async fn write_recognized(
        &self,
        partition: &Arc<Partition>,
        range: CorruptRange,
        batches: Bytes,
    ) -> Result<(), RepairFailure> {
        let local = partition.clone();
        let recognize = move || {
            let bytes = local.with_log(|log| if log.is_open() { log.recognized_bytes(&range, &batches) } else { 0 });
            batches.slice(..bytes)
        };
        match blocking_on(&*self.env.tasks, Pool::Background, recognize).await {
            Some(recognized) if recognized.is_empty() => Err(RepairFailure::Corrupt),
            Some(recognized) => self.write(partition, range, recognized).await,
            None => Err(RepairFailure::Unavailable),
        }
    }

    async fn write(
        &self,
        partition: &Arc<Partition>,
        range: CorruptRange,
        batches: Bytes,
    ) -> Result<(), RepairFailure> {
        let partition = partition.clone();
        let now_ms = self.env.clock.wall_ms();
        let write_repair = move || partition.repair(&range, &batches, now_ms);
        match blocking_on(&*self.env.tasks, Pool::Background, write_repair).await.flatten() {
            Some(true) => Ok(()),
            Some(false) => Err(RepairFailure::Different),
            None => Err(RepairFailure::Unavailable),
        }
    }

    /// Fetches at least one batch from another broker's replica, leader or not, starting at `from_offset`.
    /// `epoch_before` is the leader epoch of the preceding local record, or -1. If it shows that the two logs diverge,
    /// the result is [`RepairFailure::Absent`].
    async fn fetch(
        &self,
        source: BrokerId,
        key: PartitionKey,
        (from_offset, epoch_before): (Offset, LeaderEpoch),
        max_bytes: i32,
    ) -> Result<Bytes, RepairFailure> {
        // Waiting for a connection to an offline broker would delay the repair of other partitions.
        if self.controller.image().broker(source).is_none_or(|broker| broker.fenced) {
            return Err(RepairFailure::Unavailable);
        }
        let fetch_partition = FetchPartition::default()
            .with_partition(key.index.0)
            .with_fetch_offset(from_offset.0)
            .with_last_fetched_epoch(epoch_before.0)
            .with_partition_max_bytes(max_bytes);
        let topic = FetchTopic::default().with_topic_id(key.topic_id).with_partitions(vec![fetch_partition]);
        let broker_epoch = self.controller.image().broker(self.settings.node_id()).map_or(-1, |broker| broker.epoch);
        let replica = ReplicaState::default().with_replica_id(DEBUGGING_CONSUMER);
        let request = FetchRequest::default()
            .with_max_bytes(max_bytes)
            .with_session_epoch(-1)
            .with_replica_state(replica.with_replica_epoch(broker_epoch))
            .with_topics(vec![topic]);
        let mut connection = self.peers.connect(source).await.map_err(|_| RepairFailure::Unavailable)?;
        let response = connection.send_request(&request, FETCH_VERSION, FETCH_TIMEOUT).await;
        let data = response.ok().and_then(|mut response| response.responses.pop()?.partitions.pop());
        let data = data.ok_or(RepairFailure::Unavailable)?;
        match ErrorCode::from_code(data.error_code) {
            Some(ErrorCode::None) if data.diverging_epoch.end_offset >= 0 => Err(RepairFailure::Absent),
            Some(ErrorCode::None) => {
                data.records.filter(|records| !records.is_empty()).ok_or(RepairFailure::Unavailable)
            }
            Some(ErrorCode::OffsetOutOfRange) => Err(RepairFailure::Absent),
            Some(ErrorCode::CorruptMessage) => Err(RepairFailure::Corrupt),
            _ => Err(RepairFailure::Unavailable),
        }
    }

    /// Truncates a follower's log at a range that cannot be repaired in place, once the leader has returned the intact
    /// records that follow that range. The local copy could otherwise be the last one.
    async fn maybe_rebuild(&self, partition: &Arc<Partition>, confirmations: &mut Confirmations) {
        let Some(from) = partition.unlocked().await.rebuild_offset() else { return };
        let node_id = self.settings.node_id();
        let key = partition.key;
        let has_other_leader = |metadata: &PartitionMetadata| metadata.leader >= 0 && metadata.leader != node_id;
        let Some(PartitionMetadata { leader, leader_epoch, .. }) = self.metadata(key).filter(has_other_leader) else {
            return;
        };
        let confirmation = confirmations.entry(key).or_insert(Confirmation { leader_epoch, from, next: from });
        if (confirmation.leader_epoch, confirmation.from) != (leader_epoch, from) {
            *confirmation = Confirmation { leader_epoch, from, next: from };
        }
        if self.confirm_records(partition, leader, &mut confirmation.next).await
            && let Some(metadata) = self.metadata(key).filter(|metadata| metadata.leader_epoch == leader_epoch)
        {
            let partition = partition.clone();
            let max_lag_ms = self.settings.config().replica_lag_time_max_ms;
            let offsets = (from, confirmation.next);
            let rebuild = move || partition.maybe_rebuild(offsets, node_id, &metadata, max_lag_ms);
            blocking_on(&*self.env.tasks, Pool::Background, rebuild).await;
        }
    }

    /// Reads the leader's copy of the intact local records from offset `next` on, and advances `next`. Returns whether
    /// all of them are confirmed. If the leader's copy is corrupt, the read makes the leader repair it.
    async fn confirm_records(&self, partition: &Partition, leader: BrokerId, next: &mut Offset) -> bool {
        for _ in 0..MAX_CONFIRMING_FETCHES {
            let Some(from) = partition.unlocked().await.next_intact_offset(*next) else { return true };
            match self.fetch(leader, partition.key, (from, LeaderEpoch::UNKNOWN), MAX_FETCH_BYTES as i32).await {
                Ok(batches) => *next = batch_headers(&batches).last().map_or(from, |last| last.next_offset()),
                // The leader's log ends here, unless it starts at a higher offset that this broker does not know yet.
                Err(RepairFailure::Absent) => return self.confirm_not_deleted(partition.key, from).await,
                Err(_) => return false,
            }
        }
        false
    }

    /// Returns whether current metadata shows that the log start offset has not passed `offset`.
    async fn confirm_not_deleted(&self, key: PartitionKey, offset: Offset) -> bool {
        self.controller.catch_up().await.is_ok()
            && self.metadata(key).is_some_and(|metadata| metadata.log_start_offset <= offset)
    }

    fn metadata(&self, key: PartitionKey) -> Option<PartitionMetadata> {
        self.controller.image().partition(key.topic_id, key.index).cloned()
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

    fn batches(offsets: &[i64]) -> Vec<u8> {
        let batch = |offset: &i64| {
            let mut builder = BatchBuilder::new().base_offset(Offset(*offset));
            builder.push(0, Some(b"k"), Some(b"v"), &[]);
            builder.build().expect("the batch builds").to_vec()
        };
        offsets.iter().flat_map(batch).collect()
    }

    #[test]
    fn compacted_range_is_not_repaired_from_replica_that_compacted_less() {
        // Compaction left only the batch at offset 12 in this range.
        let to_position = batches(&[12]).len() as u64;
        let range = CorruptRange {
            segment: Offset(0),
            from_position: 0,
            to_position,
            from_offset: Offset(10),
            to_offset: Offset(15),
        };
        assert!(is_compacted_alike(&range, &batches(&[12, 15])));
        for other in [&[10][..], &[10, 11], &[10, 12, 15], &[15]] {
            assert!(!is_compacted_alike(&range, &batches(other)), "{other:?}");
        }
    }
}
