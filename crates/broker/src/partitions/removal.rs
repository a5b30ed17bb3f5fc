//! Removes the replicas of deleted topics and of partitions that were reassigned to other brokers.
//!
//! A replica is first closed and queued, under the `opening` lock. The queue is then processed in one batch without
//! that lock.

use std::collections::BTreeSet;
use std::io;

use chronik_metadata::Image;
use chronik_protocol::types::{Offset, PartitionKey, TopicName};

use super::Partitions;

impl Partitions {
    /// Removes the replicas that this broker lost between two metadata images, and retries the removals that failed
    /// earlier. Blocks the calling thread.
    pub(crate) fn apply_removals(&self, old_image: &Image, new_image: &Image) -> io::Result<()> {
        let deleted = new_image.deleted_since(old_image.offset());
        let deleted: BTreeSet<_> = deleted.filter(|id| new_image.topic_by_id(*id).is_none()).collect();
        let is_local = |metadata: &chronik_metadata::Partition| metadata.has_replica_on(self.settings.node_id());
        for delta in new_image.changed_partitions(old_image) {
            // A topic that is missing from the image but not recorded as deleted keeps its data.
            let is_lost = delta.new.map_or_else(|| deleted.contains(&delta.key.topic_id), |new| !is_local(new));
            // A log can also have been opened with an image between the two.
            if is_lost
                && (delta.old.is_some_and(is_local) || self.open.read().is_open(&delta.key))
                && let Ok(topic) = TopicName::new(delta.topic)
            {
                let _opening = self.opening.lock();
                let save_from = self.first_offset_to_save(&topic, delta.key, delta.old, new_image);
                self.close_for_removal(&topic, delta.key, save_from);
            }
        }
        for topic_id in deleted {
            let _opening = self.opening.lock();
            // These partitions were both created and deleted after `old_image`.
            let open = self.open.read().of_topic(topic_id);
            open.iter().for_each(|partition| self.close_for_removal(&partition.topic, partition.key, None));
            self.log_dir.metrics().remove_topic(topic_id);
            self.log_dir.remove_strays(topic_id);
        }
        // A failed data directory accepts no more writes, so a retry cannot succeed.
        let removed = self.log_dir.remove_queued(&self.controller);
        removed.or_else(|e| if self.log_dir.has_failed() { Ok(()) } else { Err(e) })
    }

    /// Returns the offset from which a replica that `new_image` removes may have the only copy of its records. `old`
    /// is the partition's previous state. The caller must hold the `opening` lock.
    fn first_offset_to_save(
        &self,
        topic: &TopicName,
        key: PartitionKey,
        old: Option<&chronik_metadata::Partition>,
        new_image: &Image,
    ) -> Option<Offset> {
        let open = self.open.read().get_even_if_closing(&key).cloned();
        let Some(partition) = open else {
            let high_watermark = self.log_dir.checkpoints().high_watermark(topic.as_str(), key.index);
            let flushed = self.log_dir.checkpoints().get(topic.as_str(), key.index).recovery_point;
            return (high_watermark < flushed || self.log_dir.is_unclean(key)).then_some(high_watermark);
        };
        // A running leader keeps or saves the records that this replica has fetched from it.
        let is_copy = old.is_some_and(|old| {
            old.leader != self.settings.node_id()
                && old.leader_epoch == partition.with_log(|log| log.latest_epoch())
                && new_image.broker(old.leader).is_some_and(|leader| !leader.fenced)
        });
        let offsets = partition.offsets();
        (offsets.high_watermark < offsets.log_end && !is_copy).then_some(offsets.high_watermark)
    }

    /// Closes a replica and queues its directory for removal. The caller must hold the `opening` lock.
    pub(super) fn close_for_removal(&self, topic: &TopicName, key: PartitionKey, save_from: Option<Offset>) {
        let mut open = self.open.write();
        // If the partition is assigned to this broker again, its log is kept as a starting point for replication. This
        // is checked under the lock, so that no replica fetcher for a newer image can find a log that is then deleted.
        if self.is_assigned(&self.controller.image(), key.topic_id, key.index) {
            return;
        }
        let removed = open.remove(&key);
        let is_reused = open.topic_id_of(topic, key.index).is_some();
        drop(open);
        removed.inspect(|partition| partition.delete());
        self.retention.stop_skipping(key..=key);
        self.log_dir.set_closed_bytes(key, None);
        if !is_reused {
            self.log_dir.queue_removal(topic, key, save_from);
        }
    }
}
