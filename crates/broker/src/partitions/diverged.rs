//! Keeps the records of a reassigned replica that may exist nowhere else in `diverged/<topic id>-<partition>/`, and
//! expires all saved records (decision 0069).

use std::io;

use chronik_metadata::Image;
use chronik_protocol::types::{Offset, PartitionId, PartitionKey, TopicName};
use chronik_storage::diverged;
use chronik_storage::partition_metadata::{decode_id, encode_id};
use tracing::warn;

use super::Partitions;

const DIVERGED_DIR: &str = "diverged";

impl Partitions {
    /// Returns the offset from which a replica that `new_image` removes may have the only copy of its records. `old`
    /// is the partition's previous state. The caller must hold the `opening` lock.
    pub(super) fn first_offset_to_save(
        &self,
        topic: &TopicName,
        key: PartitionKey,
        old: Option<&chronik_metadata::Partition>,
        new_image: &Image,
    ) -> Option<Offset> {
        let open = self.open.read().get_even_if_closing(&key).cloned();
        let Some(partition) = open else {
            let high_watermark = self.checkpoints.high_watermark(topic.as_str(), key.index);
            let flushed = self.checkpoints.get(topic.as_str(), key.index).recovery_point;
            return (high_watermark < flushed || self.is_unclean(key.topic_id, key.index)).then_some(high_watermark);
        };
        // A running leader keeps or saves the records that this replica has fetched from it.
        let is_copy = old.is_some_and(|old| {
            old.leader != self.settings.node_id()
                && old.leader_epoch == partition.latest_log_epoch()
                && new_image.broker(old.leader).is_some_and(|leader| !leader.fenced)
        });
        let offsets = partition.offsets();
        (offsets.high_watermark < offsets.log_end && !is_copy).then_some(offsets.high_watermark)
    }

    /// Moves the records from offset `from` on, and those saved earlier, out of a directory that is about to be
    /// removed. Does nothing if the topic was deleted.
    pub(super) fn save_diverged(&self, topic: &TopicName, key: PartitionKey, from: Option<Offset>) -> io::Result<()> {
        if self.controller.image().topic_by_id(key.topic_id).is_none() {
            return Ok(());
        }
        let disk = &**self.dir.disk();
        let dir = self.directories.path_of(topic.as_str(), key.index);
        if let Some(offset) = from {
            diverged::save_before_removal(disk, &dir, offset)?;
        }

        let target = self.dir.path().join(DIVERGED_DIR).join(format!("{}-{}", encode_id(key.topic_id), key.index));
        if diverged::move_all(disk, &dir, &target)? {
            warn!(topic = %topic, partition = %key.index, directory = %target.display(),
                "saved records of a reassigned replica that the leader may not have, because they may have been \
                 acknowledged");
        }
        Ok(())
    }

    /// Expires the saved records of `partitions` and of removed replicas. The next call retries whatever has failed.
    pub(super) fn expire_diverged(&self, image: &Image, partitions: &[(TopicName, PartitionId)]) {
        // A node that has never been in a cluster has no saved records.
        if image.quorum().next().is_none() {
            return;
        }
        let disk = &**self.dir.disk();
        let now_ms = self.env.clock.wall_ms();
        for (topic, index) in partitions.iter().take_while(|_| !self.is_stopping()) {
            let dir = self.directories.path_of(topic.as_str(), *index);
            if diverged::list(disk, &dir).is_ok_and(|names| !names.is_empty()) {
                let _opening = self.opening.lock();
                _ = diverged::expire(disk, &dir, now_ms);
            }
        }

        let root = self.dir.path().join(DIVERGED_DIR);
        for name in disk.names(&root).unwrap_or_default() {
            let Some(topic_id) = name.rsplit_once('-').and_then(|(id, _)| decode_id(id)) else { continue };
            let dir = root.join(&name);
            let _batch = self.removals.batch_lock.lock();
            _ = diverged::expire(disk, &dir, now_ms);
            if image.was_deleted(topic_id) || disk.names(&dir).is_ok_and(|names| names.is_empty()) {
                _ = disk.remove_dir_all(&dir);
            }
        }
    }
}
