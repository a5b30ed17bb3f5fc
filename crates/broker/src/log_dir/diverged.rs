//! Keeps the records of a reassigned replica that may exist nowhere else in `diverged/<topic id>-<partition>/`, and
//! expires all saved records (`docs/decisions/corruption.md`).

use std::io;

use chronik_metadata::Image;
use chronik_protocol::types::{Offset, PartitionId, PartitionKey, TopicName};
use chronik_storage::diverged;
use chronik_storage::partition_metadata::{decode_id, encode_id};
use parking_lot::Mutex;
use tracing::warn;

use super::LogDir;

const DIVERGED_DIR: &str = "diverged";

impl LogDir {
    /// Moves the records from offset `from` on, and those saved earlier, out of a directory that is about to be
    /// removed.
    pub(super) fn save_diverged(&self, topic: &TopicName, key: PartitionKey, from: Option<Offset>) -> io::Result<()> {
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
    /// `opening` is the lock that keeps partition directories in place.
    pub(crate) fn expire_diverged<'a>(
        &self,
        image: &Image,
        partitions: impl Iterator<Item = &'a (TopicName, PartitionId)>,
        opening: &Mutex<()>,
    ) {
        // A node that has never been in a cluster has no saved records.
        if image.quorum().next().is_none() {
            return;
        }
        let disk = &**self.dir.disk();
        let now_ms = self.dir.env().clock.wall_ms();
        for (topic, index) in partitions {
            let dir = self.directories.path_of(topic.as_str(), *index);
            if diverged::list(disk, &dir).is_ok_and(|names| !names.is_empty()) {
                let _opening = opening.lock();
                _ = diverged::expire(disk, &dir, now_ms);
            }
        }

        let root = self.dir.path().join(DIVERGED_DIR);
        for name in disk.names(&root).unwrap_or_default() {
            let Some(topic_id) = name.rsplit_once('-').and_then(|(id, _)| decode_id(id)) else { continue };
            let dir = root.join(&name);
            let _batch = self.lock_removals();
            _ = diverged::expire(disk, &dir, now_ms);
            if image.was_deleted(topic_id) || disk.names(&dir).is_ok_and(|names| names.is_empty()) {
                _ = disk.remove_dir_all(&dir);
            }
        }
    }
}
