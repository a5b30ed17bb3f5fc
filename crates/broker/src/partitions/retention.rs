//! Applies retention to all partition logs on disk, both open and closed.

use chronik_metadata::Image;
use chronik_protocol::types::PartitionKey;
use tracing::{info, warn};

use super::{Partition, Partitions};

impl Partitions {
    /// Applies retention to all open partitions, and cleans up orphaned directories. If this broker leads a partition
    /// whose log is not open and may have expired segments, the log is opened temporarily. Blocks on disk I/O.
    pub(crate) fn apply_retention(&self, image: &Image) {
        if self.dir.has_failed() {
            return;
        }
        // Deletions that failed for lack of disk space or file descriptors are resumed first.
        let names = match self.directories.resume_removals().and_then(|()| self.directories.list_partitions()) {
            Ok(names) => names,
            Err(e) => {
                return warn!(directory = %self.directories.root().display(), "skipping this retention run: cannot list the data directory: {e}");
            }
        };
        let mut orphans = Vec::new();
        for (name, index) in names {
            if self.is_stopping() {
                return;
            }
            let Some(topic) = image.topic(name.as_str()).filter(|topic| topic.partition(index).is_some()) else {
                orphans.push((name, index));
                continue;
            };
            let key = PartitionKey { topic_id: topic.id, index };
            let now_ms = self.env.clock.wall_ms();
            if self.retention_due_ms.lock().get(&key).is_some_and(|expires_ms| now_ms <= *expires_ms) {
                continue;
            }
            match self.get_if_open(topic.id, index) {
                Some(partition) => self.apply_retention_to(&partition),
                None => {
                    let Ok(partition) = self.get_leader(topic, index) else { continue };
                    if !self.evict(&partition) {
                        self.apply_retention_to(&partition);
                    }
                }
            }
        }
        if let Err(e) = self.clean_up_orphans(&orphans) {
            warn!(
                "cannot delete, or move to stray/, the log directories that belong to no partition on this broker; \
                 retrying at the next retention run: {e}"
            );
        }
    }

    pub(super) fn apply_retention_to(&self, partition: &Partition) {
        let freed_bytes = partition.apply_retention(self.env.clock.wall_ms());
        if freed_bytes > 0 {
            let log_start = partition.offsets().log_start;
            info!(topic = %partition.topic, partition = partition.key.index, freed_bytes, log_start, "deleted segments because of retention or DeleteRecords");
        }
    }
}
