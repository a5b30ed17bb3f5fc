//! Closes logs and writes checkpoints. Idle logs are evicted to keep the number of open logs low, and all logs are
//! closed at shutdown. Checkpointed recovery points limit how much recovery has to scan after a crash.

use std::sync::Arc;

use chronik_env::fs::is_resource_exhausted;
use parking_lot::RwLock;
use tracing::{error, warn};

use super::open_partitions::OpenPartitions;
use super::{Partition, Partitions};
use crate::topics::META;

/// Guard that clears a partition's closing state when it is dropped. After a panic, the partition is removed from the
/// open set, so the next request reopens it.
struct ClosingGuard<'a> {
    open: &'a RwLock<OpenPartitions>,
    is_closed: bool,
}

impl Drop for ClosingGuard<'_> {
    fn drop(&mut self) {
        self.open.write().end_closing(self.is_closed);
    }
}

impl Partitions {
    /// Flushes all open logs, evicts those that have not been used since the previous call, and writes the checkpoint
    /// files. Blocks.
    pub(crate) fn checkpoint(&self) {
        for partition in self.all_open() {
            if self.is_stopping() {
                // Shutdown flushes all logs and writes the checkpoints itself.
                return;
            }
            partition.flush();
            if !partition.was_used() && self.evict(&partition) {
                continue;
            }
            // The checkpoint is not updated if the partition was deleted meanwhile, because another topic may use its
            // name.
            let _opening = self.opening.lock();
            if self.open.read().contains_instance(&partition) {
                self.update_checkpoint(&partition);
            }
        }
        self.update_metadata_checkpoint();
        self.write_checkpoints();
    }

    fn write_checkpoints(&self) {
        if self.dir.has_failed() {
            return;
        }
        if let Err(e) = self.checkpoints.write() {
            return warn!("cannot write the checkpoint files: {e}");
        }
        // A partition is added to the open set before it is marked unclean, so this cannot clear a mark that is being
        // set concurrently.
        match self.dir.unclean().retain(|key| self.open.read().is_open(&key)) {
            Ok(()) => {}
            Err(e) if is_resource_exhausted(&e) => {
                warn!(
                    "cannot remove closed partitions from the unclean partition list; retrying at the next \
                     checkpoint: {e}"
                )
            }
            Err(e) => self.dir.fail(&format!("cannot write the unclean partition list: {e}")),
        }
    }

    /// Applies retention to an idle partition and closes its log. Returns `false` if the log stays open because it is
    /// in use or cannot be closed now. Blocks.
    pub(super) fn evict(&self, partition: &Arc<Partition>) -> bool {
        // An idle partition has exactly two references: the map's and the caller's.
        let is_in_use = || Arc::strong_count(partition) > 2 || partition.has_waiters();
        // A log stays open if its age is tracked only in memory, because reopening would reset the age, or if it has
        // data to compact, because closed logs are not compacted.
        if self.dir.has_failed()
            || is_in_use()
            || partition.oldest_expires_ms().is_none()
            || self.needs_compaction(partition)
        {
            return false;
        }
        // Retention and the flush run before the lock is taken, so that opening other partitions does not wait for this
        // I/O. Usually nothing is left to write afterward.
        self.apply_retention_to(partition);
        if !partition.prepare_close() {
            return false;
        }
        let _opening = self.opening.lock();
        // After a directory failure, reopening the log could expose records that were never flushed. During shutdown,
        // `Partitions::close` must close the log itself to learn whether that succeeded.
        if self.is_stopping() || self.dir.has_failed() {
            return false;
        }
        {
            let mut open = self.open.write();
            // After `begin_closing`, any other user of the partition has to acquire `opening` first.
            if is_in_use() || !open.contains_instance(partition) {
                return false;
            }
            open.begin_closing(partition.key);
        }
        let mut closing = ClosingGuard { open: &self.open, is_closed: true };
        self.apply_retention_to(partition);
        closing.is_closed = partition.close();
        if closing.is_closed {
            self.update_checkpoint(partition);
            let expires_ms = partition.oldest_expires_ms().unwrap_or(i64::MIN);
            self.retention_due_ms.lock().insert(partition.key, expires_ms);
        }
        closing.is_closed
    }

    /// Closes every open log. Returns whether all data is durable, which a clean shutdown requires. Call
    /// [`Partitions::set_stopping`] first. Blocks.
    pub(crate) fn close(&self) -> bool {
        // The lock is held throughout, so that no log is evicted or deleted before its close result is known.
        let _opening = self.opening.lock();
        let mut clean = true;
        for partition in self.all_open() {
            clean &= partition.close();
            self.update_checkpoint(&partition);
        }
        clean && !self.dir.has_failed()
    }

    /// Updates a partition's in-memory checkpoint entries and caches its size for use after it is closed.
    pub(super) fn update_checkpoint(&self, partition: &Partition) {
        if partition.has_files() {
            partition.checkpoint();
            self.closed_bytes.lock().insert(partition.key, partition.size_bytes());
        }
    }

    /// Updates the metadata log's recovery point and writes the checkpoint files, so that the next start can detect
    /// missing metadata. Returns whether the write succeeded. Blocks.
    pub(crate) fn checkpoint_metadata(&self) -> bool {
        self.update_metadata_checkpoint();
        self.checkpoints.write().inspect_err(|e| error!("cannot write the checkpoint files: {e}")).is_ok()
    }

    /// Updates the metadata log's in-memory checkpoint entries. The next start treats a metadata log that ends before
    /// this recovery point as incomplete.
    fn update_metadata_checkpoint(&self) {
        self.checkpoints.set_offsets(
            META,
            0,
            self.controller.end_offset(),
            self.controller.reader().log_start_offset(),
        );
    }
}
