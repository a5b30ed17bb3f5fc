//! Removes the replicas of deleted topics and of partitions that were reassigned to other brokers.
//!
//! A replica is first closed and queued, under the `opening` lock. The queue is then processed in one batch without
//! that lock. No log is opened in a queued directory, and a replica stays queued until its removal has succeeded.

use std::collections::{BTreeMap, HashSet};
use std::io;

use chronik_env::fs::is_disk_full;
use chronik_metadata::Image;
use chronik_protocol::types::{Offset, PartitionId, PartitionKey, TopicId, TopicName};
use chronik_storage::OpenError;
use parking_lot::Mutex;

use super::Partitions;

type Replica = (TopicName, PartitionId, TopicId);

/// The replicas that are closed and whose directories have yet to be removed.
#[derive(Default)]
pub(super) struct Removals {
    /// Each replica with the offset from which its records must be saved, if any.
    queue: Mutex<BTreeMap<Replica, Option<Offset>>>,
    /// Lock held while a batch is processed.
    pub(super) batch_lock: Mutex<()>,
}

impl Removals {
    /// Returns whether the partition's directory is queued while a batch is being processed.
    pub(super) fn is_in_progress(&self, topic: &TopicName, index: PartitionId) -> bool {
        self.batch_lock.is_locked() && self.contains(topic, index)
    }

    pub(super) fn contains(&self, topic: &TopicName, index: PartitionId) -> bool {
        let of_directory = (topic.clone(), index, TopicId::nil())..=(topic.clone(), index, TopicId::max());
        self.queue.lock().range(of_directory).next().is_some()
    }
}

impl Partitions {
    /// Removes the replicas that this broker lost between two metadata images, and retries the removals that failed
    /// earlier. Blocks the calling thread.
    pub(crate) fn apply_removals(&self, old_image: &Image, new_image: &Image) -> io::Result<()> {
        let deleted = new_image.deleted_since(old_image.offset());
        let deleted: HashSet<_> = deleted.filter(|id| new_image.topic_by_id(*id).is_none()).collect();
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
                self.close_and_queue(&topic, delta.key, save_from);
            }
        }
        for topic_id in deleted {
            let _opening = self.opening.lock();
            // These partitions were both created and deleted after `old_image`.
            let open = self.open.read().of_topic(topic_id);
            open.iter().for_each(|partition| self.queue_removal(&partition.topic, partition.key));
            self.metrics.remove_topic(topic_id);
            self.remove_strays(topic_id);
        }
        // A failed data directory accepts no more writes, so a retry cannot succeed.
        self.remove_queued().or_else(|e| if self.dir.has_failed() { Ok(()) } else { Err(e) })
    }

    /// Closes a replica and queues its directory for [`Partitions::remove_queued`]. The caller must hold the `opening`
    /// lock.
    pub(super) fn queue_removal(&self, topic: &TopicName, key: PartitionKey) {
        self.close_and_queue(topic, key, None);
    }

    fn close_and_queue(&self, topic: &TopicName, key: PartitionKey, save_from: Option<Offset>) {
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
        self.retention_due_ms.lock().remove(&key);
        self.closed_bytes.lock().remove(&key);
        if !is_reused {
            self.removals.queue.lock().entry((topic.clone(), key.index, key.topic_id)).or_insert(save_from);
        }
    }

    /// Completes a queued removal of the partition's directory, so that a log can be opened there. The caller must
    /// not hold the `opening` lock, because this can take as long as an entire batch.
    pub(super) fn finish_removal(&self, topic: &TopicName, index: PartitionId) -> Result<(), OpenError> {
        let result = if self.removals.contains(topic, index) { self.remove_queued() } else { Ok(()) };
        // The error may concern a different directory in the same batch.
        match result {
            Err(error) if self.removals.contains(topic, index) => {
                Err(OpenError::Io { path: self.directories.path_of(topic.as_str(), index), error })
            }
            _ => Ok(()),
        }
    }

    /// Removes the checkpoint entries of all queued replicas with one write of the checkpoint files, and then their
    /// directories. Returns the last error if any replica stays queued.
    pub(super) fn remove_queued(&self) -> io::Result<()> {
        let _batch = self.removals.batch_lock.lock();
        let batch = self.removals.queue.lock().clone();
        let mut with_files = Vec::new();
        let mut result = Ok(());
        for (replica @ (topic, index, topic_id), save_from) in &batch {
            match self.directories.read_topic_id(topic.as_str(), *index) {
                Err(e) => result = Err(e),
                Ok(found) if found == Some(*topic_id) => {
                    let key = PartitionKey { topic_id: *topic_id, index: *index };
                    if let Err(e) = self.save_diverged(topic, key, *save_from) {
                        result = Err(e);
                        continue;
                    }
                    self.checkpoints.remove(topic.as_str(), *index);
                    with_files.push(replica);
                }
                // The directory and the checkpoint entries belong to a newer topic with the same name, and are kept.
                // If the directory is missing, the entries are stale.
                Ok(found) => {
                    if found.is_none() {
                        self.checkpoints.remove(topic.as_str(), *index);
                    }
                    self.removals.queue.lock().remove(replica);
                }
            }
        }
        if with_files.is_empty() {
            return result;
        }
        match self.checkpoints.write() {
            Err(e) if is_disk_full(&e) => {
                // Deleting the segments first may free the disk space that the checkpoint write needs.
                with_files
                    .iter()
                    .try_for_each(|(topic, index, _)| self.directories.remove_logs(topic.as_str(), *index))?;
                self.checkpoints.write()?;
            }
            written => written?,
        }
        for replica @ (topic, index, topic_id) in with_files {
            match self.directories.remove(topic.as_str(), *index, *topic_id) {
                Ok(()) => drop(self.removals.queue.lock().remove(replica)),
                Err(e) => result = Err(e),
            }
        }
        result
    }
}
