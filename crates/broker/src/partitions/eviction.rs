//! Closes logs and writes checkpoints. Idle logs are closed (evicted) to keep the number of open logs low, and all logs
//! are closed at shutdown. Checkpointed recovery points limit how much recovery has to scan after a crash.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::fs::map_concurrently;
use chronik_protocol::types::PartitionKey;
use chronik_replication::{Condition, Consequence};
use tracing::{debug, warn};

use super::{ListedOffsets, Partition, Partitions};

/// The number of concurrent fsyncs in a checkpoint of the journal. It leaves an fsync thread free for large batches.
const CHECKPOINT_SYNCS: usize = 3;
/// The pause between two fsyncs of a checkpoint that is ahead of schedule. Without it, the fsyncs of many logs would
/// saturate the disk and delay the journal's commits.
const CHECKPOINT_PAUSE: Duration = Duration::from_millis(3);
/// The limit for all pauses of one checkpoint, which occupies a background thread.
const MAX_CHECKPOINT_PAUSES: Duration = Duration::from_secs(3);

fn checkpoint_pause(logs: usize) -> Duration {
    CHECKPOINT_PAUSE.min(MAX_CHECKPOINT_PAUSES / logs.max(1) as u32)
}

impl Partitions {
    /// Flushes the open logs, closes those that have not been used since the previous call, and writes the checkpoint
    /// files. Records that are journaled meanwhile can remain unflushed. Blocks the calling thread.
    pub(crate) fn checkpoint(&self) {
        self.checkpoint_journal();
        let open = self.all_open();
        let pause = checkpoint_pause(open.len());
        for partition in open {
            if self.is_stopping() {
                // Shutdown flushes all logs and writes the checkpoints itself.
                return;
            }
            if partition.flush_unless_journaled() {
                self.env.tasks.pause_thread(pause);
            }
            if !partition.was_used() && self.evict(&partition) {
                continue;
            }
            // The partition's checkpoint entries are not updated if it was deleted in the meantime, because they may
            // now belong to a new topic with the same name.
            let _opening = self.opening.lock();
            if self.open.read().contains_instance(&partition) {
                self.update_checkpoint(&partition);
            }
        }
        self.log_dir.checkpoint(&self.controller, |key| self.open.read().is_open(&key));
    }

    /// Flushes the logs that have batches in the journal, so that its space can be reused. Blocks the calling thread.
    pub(crate) fn checkpoint_journal(&self) {
        self.log_dir.committer().checkpoint(|keys| self.flush_journaled(keys));
    }

    /// Flushes the logs of `keys`, a few at a time, and returns whether all of them are flushed.
    fn flush_journaled(&self, keys: Vec<PartitionKey>) -> bool {
        let find = |key: &PartitionKey| self.get_if_open(key.topic_id, key.index);
        let mut running = VecDeque::new();
        let finish = |(partition, end): (Arc<Partition>, _)| partition.finish_checkpoint(end);
        let pause = checkpoint_pause(keys.len());
        for (started, key) in keys.iter().enumerate() {
            // The checkpoint must end before the journal's other file is full.
            if started as f64 / keys.len() as f64 > self.log_dir.data_dir().journal().fill_ratio() {
                debug!(started, logs = keys.len(), "pausing the checkpoint of the journal");
                self.env.tasks.pause_thread(pause);
            }
            // A log that is not open was flushed when it was closed. The lock waits for a close that is in progress.
            let Some(partition) = find(key).or_else(|| {
                let _opening = self.opening.lock();
                find(key)
            }) else {
                continue;
            };
            let end = partition.start_checkpoint();
            running.push_back((partition, end));
            if self.is_stopping() || running.len() == CHECKPOINT_SYNCS && !running.pop_front().is_some_and(finish) {
                return false;
            }
        }
        running.into_iter().all(finish) && !self.log_dir.has_failed()
    }

    /// Writes the high watermark checkpoint if the high watermark of a replicated partition has advanced. A partition
    /// with one replica needs no entry, because its log determines the high watermark. Blocks the calling thread.
    pub(crate) fn checkpoint_high_watermarks(&self) {
        let image = self.controller.image();
        let mut has_advanced = false;
        for partition in self.all_open() {
            let metadata = image.partition(partition.key.topic_id, partition.key.index);
            if partition.published().health().has(Condition::Suspect)
                && metadata.is_some_and(|state| state.isr().contains(&self.settings.node_id()))
            {
                partition.with_log(|log| log.clear_suspect());
            }
            has_advanced |=
                metadata.is_some_and(|metadata| metadata.replicas().len() > 1) && partition.checkpoint_high_watermark();
        }
        if has_advanced && !self.is_stopping() {
            self.log_dir.checkpoint_high_watermarks();
        }
    }

    /// Applies retention to an idle partition and closes its log. Returns `false` if the log stays open because it is
    /// in use or cannot be closed now. Blocks the calling thread.
    pub(super) fn evict(&self, partition: &Arc<Partition>) -> bool {
        // An idle partition has exactly two `Arc` references: one in the map of open partitions and one held by the
        // caller.
        let is_in_use = || Arc::strong_count(partition) > 2 || partition.published().watches().has_fetches();
        // An idle log stays open in three cases. If its oldest segment has no record timestamps, reopening would reset
        // the age that retention uses. If it has data to compact, closing would stop its compaction. If it is
        // incomplete, closing would stop its repair.
        if self.log_dir.has_failed()
            || is_in_use()
            || partition.oldest_expires_ms().is_none()
            || self.needs_compaction(partition)
            || partition.published().health().requires(Consequence::StayOpen)
        {
            return false;
        }
        // A leader with uncommitted records also stays open, because reopening would make its latest offset
        // unavailable until they are committed.
        let ListedOffsets { offsets, is_current } = partition.published().listed_offsets();
        if is_current && offsets.high_watermark < offsets.log_end {
            return false;
        }
        // Before an idle log is closed, retention and the flush run without the `opening` lock, so that opening other
        // partitions does not wait for this I/O. Usually nothing is left to write when the log is then closed under the
        // lock.
        self.retention.apply_to(partition);
        if !partition.prepare_close() {
            return false;
        }
        let _opening = self.opening.lock();
        // The idle log stays open in two cases. After a data directory failure, reopening it could expose records that
        // were never flushed. During shutdown, `Partitions::close` must close it to learn whether closing succeeded.
        if self.is_stopping() || self.log_dir.has_failed() {
            return false;
        }
        {
            let mut open = self.open.write();
            // `begin_closing` hides the partition from lookups, so any request that needs it afterward has to wait for
            // the `opening` lock.
            if is_in_use() || !open.contains_instance(partition) {
                return false;
            }
            open.begin_closing(partition.key);
        }
        self.retention.apply_to(partition);
        let is_closed = partition.close();
        if is_closed {
            self.update_checkpoint(partition);
            let expires_ms = partition.oldest_expires_ms().unwrap_or(i64::MIN);
            self.retention.skip_until(partition.key, expires_ms);
        }
        self.open.write().end_closing(is_closed);
        is_closed
    }

    /// Closes every open log. Returns whether all data is durable, which a clean shutdown requires. Call
    /// [`Partitions::set_stopping`] first. Blocks the calling thread.
    pub(crate) fn close(&self) -> bool {
        // The lock is held throughout, so that no other thread closes or deletes a log before this function knows
        // whether it closed cleanly.
        let _opening = self.opening.lock();
        if let Err(e) = self.log_dir.remove_queued(&self.controller) {
            warn!("cannot remove the directories of deleted or reassigned partitions before shutdown: {e}");
        }
        // Closing a log can take several fsyncs, so the logs are flushed concurrently. The loop below retries those
        // that lacked file descriptors.
        let open = self.all_open();
        map_concurrently(&**self.log_dir.data_dir().disk(), open.iter(), Partition::prepare_close);
        let mut clean = true;
        for partition in open {
            clean &= partition.close();
            self.update_checkpoint(&partition);
        }
        clean && self.log_dir.close()
    }

    /// Updates the in-memory copy of a partition's entries in the checkpoint files, and caches its log size for use
    /// after the log is closed.
    pub(super) fn update_checkpoint(&self, partition: &Partition) {
        if partition.with_log(|log| log.has_files()) {
            partition.checkpoint();
            self.log_dir.set_closed_bytes(partition.key, Some(partition.with_log(|log| log.size_bytes())));
        }
    }
}
