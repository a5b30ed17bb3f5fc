//! Finds partitions that need repair. The scrubber reads all replicated logs slowly to detect corruption in records
//! that clients do not read.

use std::sync::Arc;
use std::time::Duration;

use chronik_env::task::{Pool, blocking_on};
use chronik_protocol::batch::batch_headers;
use chronik_protocol::types::Offset;
use chronik_storage::ReadError;
use tokio::time::sleep;
use tracing::warn;

use super::{Partition, Partitions};

/// Number of bytes that the scrubber reads per step.
const SCRUB_READ_BYTES: usize = 1 << 20;
/// Time that the scrubber sleeps per MiB read, which limits it to 20 MiB/s.
const SCRUB_DELAY_PER_MIB: Duration = Duration::from_millis(50);

impl Partitions {
    /// Returns the open partitions whose logs have corrupt or missing records.
    pub(crate) fn corrupt_partitions(&self) -> Vec<Arc<Partition>> {
        self.all_open().into_iter().filter(|partition| partition.has_corruption()).collect()
    }

    /// Wakes the repair task because a read found corruption.
    pub(crate) fn notify_corruption(&self) {
        self.corruption_found.notify_one();
    }

    /// Waits until a read finds corruption.
    pub(crate) async fn wait_for_corruption(&self) {
        self.corruption_found.notified().await;
    }

    /// Verifies the checksums of every local replica of a replicated partition at a limited rate, so that corruption is
    /// found while other replicas can still repair it.
    pub(crate) async fn scrub(self: &Arc<Self>) {
        let image = self.controller.cluster_image();
        let node_id = self.settings.node_id();
        let is_replicated =
            |metadata: &chronik_metadata::Partition| metadata.has_replica_on(node_id) && metadata.replicas().len() > 1;
        for topic in image.topics() {
            for (index, _) in topic.indexed_partitions().filter(|(_, metadata)| is_replicated(metadata)) {
                let shared = self.clone();
                let image = image.clone();
                let topic_id = topic.id;
                let open = move || shared.get_replica(image.topic_by_id(topic_id)?, index).ok();
                if let Some(Some(partition)) = blocking_on(&*self.env.tasks, Pool::Background, open).await {
                    self.scrub_partition(&partition).await;
                }
            }
        }
    }

    async fn scrub_partition(&self, partition: &Arc<Partition>) {
        let mut next = partition.offsets().log_start;
        loop {
            let shared = partition.clone();
            let checked = blocking_on(&*self.env.tasks, Pool::Background, move || scrub_from(&shared, next)).await;
            if partition.has_corruption() {
                self.notify_corruption();
            }
            let Some((after, bytes)) = checked.flatten() else { return };
            next = after;
            sleep(SCRUB_DELAY_PER_MIB.mul_f64(bytes as f64 / f64::from(1 << 20))).await;
        }
    }
}

/// Reads one chunk of records starting at `from` to verify their checksums. Returns the next offset to scrub and
/// the number of bytes read, or `None` at the end of the log or after a read error. Blocks the calling thread.
fn scrub_from(partition: &Partition, from: Offset) -> Option<(Offset, usize)> {
    let end = partition.offsets().log_end;
    if from >= end {
        return None;
    }
    match partition.reader().read(from, SCRUB_READ_BYTES, true, end) {
        Ok(batches) => batch_headers(&batches).last().map(|last| (last.next_offset(), batches.len())),
        Err(ReadError::Corrupt { .. }) => {
            let ranges = partition.reader().corrupt_ranges();
            let after = ranges.iter().map(|range| range.to_offset).find(|to| *to > from);
            after.map(|after| (after, SCRUB_READ_BYTES))
        }
        // The records were deleted since the previous step, so scrubbing continues at the new log start offset.
        Err(ReadError::OutOfRange { log_start_offset, .. }) if log_start_offset > from => Some((log_start_offset, 0)),
        Err(ReadError::Io(e)) => {
            warn!(topic = %partition.topic, partition = %partition.key.index, from_offset = %from,
                "cannot read the log; the current scrub (background scan for corrupt records) skips the rest of \
                 this partition: {e}");
            None
        }
        Err(_) => None,
    }
}
