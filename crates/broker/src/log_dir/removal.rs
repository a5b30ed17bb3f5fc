//! Removes the directories of closed logs in batches. No log is opened in a queued directory, and a replica stays
//! queued until its removal has succeeded.

use std::collections::BTreeMap;
use std::io;

use chronik_env::fs::is_disk_full;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::{Offset, PartitionId, PartitionKey, TopicId, TopicName};
use chronik_storage::OpenError;
use parking_lot::{Mutex, MutexGuard};

use super::LogDir;

type Replica = (TopicName, PartitionId, TopicId);

/// The replicas that are closed and whose directories have yet to be removed.
#[derive(Default)]
pub(super) struct Removals {
    /// Each replica with the offset from which its records must be saved, if any.
    queue: Mutex<BTreeMap<Replica, Option<Offset>>>,
    /// Lock held while a batch is processed.
    batch_lock: Mutex<()>,
}

impl LogDir {
    /// Queues the directory of a closed log for [`LogDir::remove_queued`], which keeps its records from `save_from` on.
    pub(crate) fn queue_removal(&self, topic: &TopicName, key: PartitionKey, save_from: Option<Offset>) {
        self.removals.queue.lock().entry((topic.clone(), key.index, key.topic_id)).or_insert(save_from);
    }

    pub(crate) fn is_removal_queued(&self, topic: &TopicName, index: PartitionId) -> bool {
        let of_directory = (topic.clone(), index, TopicId::nil())..=(topic.clone(), index, TopicId::max());
        self.removals.queue.lock().range(of_directory).next().is_some()
    }

    /// Returns whether the partition's directory is queued while a batch is being processed.
    pub(crate) fn is_removal_in_progress(&self, topic: &TopicName, index: PartitionId) -> bool {
        self.removals.batch_lock.is_locked() && self.is_removal_queued(topic, index)
    }

    /// Waits for the current batch of removals, and holds back the next one until the result is dropped.
    pub(crate) fn lock_removals(&self) -> MutexGuard<'_, ()> {
        self.removals.batch_lock.lock()
    }

    /// Completes a queued removal of the partition's directory, so that a log can be opened there. The caller must
    /// not hold the `opening` lock, because this can take as long as an entire batch.
    pub(crate) fn finish_removal(
        &self,
        controller: &ControllerHandle,
        topic: &TopicName,
        index: PartitionId,
    ) -> Result<(), OpenError> {
        let result = if self.is_removal_queued(topic, index) { self.remove_queued(controller) } else { Ok(()) };
        // The error may concern a different directory in the same batch.
        match result {
            Err(error) if self.is_removal_queued(topic, index) => {
                Err(OpenError::Io { path: self.directories.path_of(topic.as_str(), index), error })
            }
            _ => Ok(()),
        }
    }

    /// Removes the checkpoint entries of all queued replicas with one write of the checkpoint files, and then their
    /// directories. Returns the last error if any replica stays queued.
    pub(crate) fn remove_queued(&self, controller: &ControllerHandle) -> io::Result<()> {
        let _batch = self.lock_removals();
        let batch = self.removals.queue.lock().clone();
        let mut with_files = Vec::new();
        let mut result = Ok(());
        for (replica @ (topic, index, topic_id), save_from) in &batch {
            match self.directories.read_topic_id(topic.as_str(), *index) {
                Err(e) => result = Err(e),
                Ok(found) if found == Some(*topic_id) => {
                    let key = PartitionKey { topic_id: *topic_id, index: *index };
                    let is_deleted = controller.image().topic_by_id(*topic_id).is_none();
                    if !is_deleted && let Err(e) = self.save_diverged(topic, key, *save_from) {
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
