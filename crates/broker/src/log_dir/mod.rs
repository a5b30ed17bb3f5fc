//! The state on disk: the data directory with its journal and health, the checkpoint files and the partition
//! directories. [`LogDir`] opens, checkpoints and removes logs, like Kafka's `LogManager`.
//!
//! This module knows nothing about leaders, followers or which logs are open. Its callers must keep a log from being
//! opened, moved or queued for removal concurrently.

mod checkpoints;
mod committer;
mod data_dir;
mod disk_health;
mod diverged;
mod members_file;
mod opening;
mod page_cache;
mod partition_dirs;
mod removal;
mod reserve;
mod saturation;
mod strays;
mod unclean;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use chronik_metadata::Topic;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::{PartitionId, PartitionKey, TopicName};
use chronik_storage::{FileCache, LastShutdown};
use parking_lot::Mutex;
use tracing::{error, warn};

use self::removal::Removals;
use crate::context::topics::META;
use crate::metrics::LogMetrics;

pub(crate) use checkpoints::Checkpoints;
pub(crate) use committer::{CommitListener, JournalCommitter};
pub(crate) use data_dir::DataDir;
pub use data_dir::{DataDirError, Identity};
pub(crate) use disk_health::Unwritable;
pub(crate) use opening::LogSpec;
pub(crate) use partition_dirs::PartitionDirs;
pub(crate) use reserve::ReservingDisk;
pub(crate) use strays::{STRAY_TOPIC_ID, Stray, Strays};

/// The partition logs of one data directory. Methods that access the disk block the calling thread.
pub(crate) struct LogDir {
    dir: Arc<DataDir>,
    directories: PartitionDirs,
    strays: Strays,
    checkpoints: Arc<Checkpoints>,
    files: FileCache,
    committer: Arc<JournalCommitter>,
    metrics: Arc<LogMetrics>,
    removals: Removals,
    /// Cached size in bytes of each closed log.
    closed_bytes: Mutex<HashMap<PartitionKey, u64, foldhash::fast::FixedState>>,
}

impl LogDir {
    pub(crate) fn new(dir: Arc<DataDir>, checkpoints: Arc<Checkpoints>, files: FileCache) -> Self {
        let metrics = Arc::<LogMetrics>::default();
        LogDir {
            directories: PartitionDirs::new(dir.clone()),
            strays: Strays::new(dir.clone()),
            committer: JournalCommitter::new(dir.clone(), metrics.clone()),
            dir,
            checkpoints,
            files,
            metrics,
            removals: Removals::default(),
            closed_bytes: Mutex::default(),
        }
    }

    pub(crate) fn data_dir(&self) -> &Arc<DataDir> {
        &self.dir
    }

    pub(crate) fn directories(&self) -> &PartitionDirs {
        &self.directories
    }

    pub(crate) fn strays(&self) -> &Strays {
        &self.strays
    }

    pub(crate) fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    pub(crate) fn files(&self) -> &FileCache {
        &self.files
    }

    pub(crate) fn committer(&self) -> &Arc<JournalCommitter> {
        &self.committer
    }

    pub(crate) fn metrics(&self) -> &Arc<LogMetrics> {
        &self.metrics
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.dir.has_failed()
    }

    /// Returns whether a log needs crash recovery when it is opened.
    pub(crate) fn is_unclean(&self, key: PartitionKey) -> bool {
        self.dir.unclean().start_mode(key) == LastShutdown::Unclean
    }

    /// Returns whether a closed log has a directory or checkpoint entries.
    pub(crate) fn was_written(&self, topic: &str, index: PartitionId) -> io::Result<bool> {
        let is_checkpointed =
            self.checkpoints.contains(topic, index) || self.checkpoints.high_watermark(topic, index) > 0;
        Ok(is_checkpointed || self.dir.disk().exists(&self.directories.path_of(topic, index))?)
    }

    /// Returns whether opening a log reads and writes no file, because no log of that name has left anything behind.
    pub(crate) fn is_unused(&self, topic: &TopicName, index: PartitionId) -> bool {
        !self.is_removal_queued(topic, index)
            && matches!(self.was_written(topic.as_str(), index), Ok(false))
            && !self.strays.has_topic(topic.as_str())
            && !self.dir.journal().has_entries(&format!("{topic}-{index}"))
    }

    /// Returns the cached size of a closed log.
    pub(crate) fn closed_bytes(&self, key: PartitionKey) -> Option<u64> {
        self.closed_bytes.lock().get(&key).copied()
    }

    /// Caches the size of a log for use after it is closed. `None` means that the log is being removed.
    pub(crate) fn set_closed_bytes(&self, key: PartitionKey, bytes: Option<u64>) {
        match bytes {
            Some(bytes) => self.closed_bytes.lock().insert(key, bytes),
            None => self.closed_bytes.lock().remove(&key),
        };
    }

    /// Reads the size of a closed log from the disk, and caches it.
    pub(crate) fn measure_log(&self, topic: &Topic, index: PartitionId) -> io::Result<u64> {
        if self.directories.read_topic_id(topic.name(), index)? != Some(topic.id) {
            // The directory does not exist yet, or it belongs to a deleted topic with the same name and is about to be
            // removed.
            return Ok(0);
        }
        let bytes = self.directories.log_bytes(topic.name(), index)?;
        // If the log was closed concurrently, the size that was cached at close is more recent and is kept.
        Ok(*self.closed_bytes.lock().entry(PartitionKey { topic_id: topic.id, index }).or_insert(bytes))
    }

    /// Writes the checkpoint files, and then records that the logs that are not open need no recovery after a crash.
    pub(crate) fn checkpoint(&self, controller: &ControllerHandle, is_open: impl Fn(PartitionKey) -> bool) {
        self.update_metadata_checkpoint(controller);
        if self.has_failed() {
            return;
        }
        if let Err(e) = self.checkpoints.write() {
            return warn!("cannot write the checkpoint files: {e}");
        }
        // Another thread may be adding a partition to the list. That partition is kept, because it is opened first.
        if let Err(e) = self.dir.unclean().retain(is_open)
            && self.dir.handle_error("write the unclean partition list (the logs to recover after a crash)", &e)
        {
            warn!(
                "cannot remove closed partitions from the unclean partition list (the logs to recover after a crash); \
                 retrying at the next checkpoint: {e}"
            );
        }
    }

    /// Writes only the high watermarks. If that fails, the next full checkpoint writes them or reports the error.
    pub(crate) fn checkpoint_high_watermarks(&self) {
        if self.dir.check_in_place()
            && !self.has_failed()
            && let Err(e) = self.checkpoints.write_high_watermarks()
        {
            self.dir.handle_error("write the high watermark checkpoint", &e);
        }
    }

    /// Updates the metadata log's recovery point and writes the checkpoint files, so that the next start can detect
    /// missing metadata. Returns whether the write succeeded. Blocks the calling thread.
    pub(crate) fn checkpoint_metadata(&self, controller: &ControllerHandle) -> bool {
        self.update_metadata_checkpoint(controller);
        self.checkpoints
            .write()
            .inspect_err(|e| {
                error!("cannot write the checkpoint files, so the metadata log's recovery point is not saved: {e}")
            })
            .is_ok()
    }

    /// Updates the metadata log's recovery point and log start offset in the in-memory copy of the checkpoint files. At
    /// the next start, a metadata log that ends before this recovery point is treated as incomplete.
    fn update_metadata_checkpoint(&self, controller: &ControllerHandle) {
        self.checkpoints.set_offsets(
            META,
            PartitionId(0),
            controller.end_offset(),
            controller.reader().log_start_offset(),
        );
    }

    /// Deletes the journal, and returns whether the shutdown can be clean. All logs must be flushed and closed.
    pub(crate) fn close(&self) -> bool {
        let report = |e: &io::Error| error!("cannot delete the journal, so the next start replays it: {e}");
        !self.has_failed() && self.dir.journal().close().inspect_err(report).is_ok()
    }
}
