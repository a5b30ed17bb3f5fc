//! Applies retention to all partition logs on disk, both open and closed.
//!
//! Retention of a replicated partition has three steps: the leader proposes a log start offset to the controller, the
//! reconciler applies it on every replica, and each replica deletes the segments below it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;

use chronik_env::Env;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::request::{ChangeLogStart, Request, Response};
use chronik_metadata::{Image, Topic};
use chronik_metadata_log::{ControllerHandle, SubmitError};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, Offset, PartitionId, PartitionKey};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use super::markers::MARKER_TIMEOUT;
use super::{Partition, Partitions};

/// The maximum number of log start offsets in one request to the controller, which becomes one metadata entry.
const LOG_STARTS_PER_REQUEST: usize = 2_000;

/// The retention work that is due, and the log start offsets on their way through the controller.
pub(crate) struct Retention {
    env: Env,
    controller: ControllerHandle,
    /// For closed partitions, the wall-clock time in milliseconds until which retention has nothing to delete.
    due_ms: Mutex<BTreeMap<PartitionKey, i64>>,
    /// The offsets to propose to the controller.
    proposed: Mutex<BTreeMap<PartitionKey, ChangeLogStart>>,
    /// The partitions whose new offset is committed and whose segments have yet to be deleted.
    committed: Mutex<BTreeSet<PartitionKey>>,
}

impl Retention {
    pub(super) fn new(env: Env, controller: ControllerHandle) -> Self {
        Retention { env, controller, due_ms: Mutex::default(), proposed: Mutex::default(), committed: Mutex::default() }
    }

    /// Lets retention skip a closed log until the wall-clock time `due_ms`.
    pub(super) fn skip_until(&self, key: PartitionKey, due_ms: i64) {
        self.due_ms.lock().insert(key, due_ms);
    }

    /// Reverts [`Retention::skip_until`] for the partitions in `keys`.
    pub(super) fn stop_skipping(&self, keys: impl RangeBounds<PartitionKey>) {
        self.due_ms.lock().extract_if(keys, |_, _| true).for_each(drop);
    }

    /// Deletes the expired segments of an open log, or proposes their deletion. Blocks the calling thread.
    pub(super) fn apply_to(&self, partition: &Partition) {
        partition.limit_deletion(&|| self.controller.image());
        let freed_bytes = partition.apply_retention(self.env.clock.wall_ms());
        if freed_bytes > 0 {
            let log_start = partition.offsets().log_start;
            info!(topic = %partition.topic, partition = %partition.key.index, freed_bytes, %log_start,
                "deleted segments because of retention or DeleteRecords");
        }
        self.propose_log_start(partition);
    }

    /// Queues a request to advance the log start offset of a replicated partition that this broker leads, if records
    /// have expired or its log starts above the offset in the metadata. Blocks the calling thread.
    pub(super) fn propose_log_start(&self, partition: &Partition) {
        partition.limit_deletion(&|| self.controller.image());
        if let Some(change) = partition.log_start_proposal(self.env.clock.wall_ms()) {
            self.proposed.lock().insert(partition.key, change);
        }
    }

    /// Queues the deletion of segments for each local replica of a replicated partition, open or closed, whose log
    /// start offset has advanced between two images.
    pub(super) fn queue_segment_deletions(&self, node_id: BrokerId, old_image: &Image, new_image: &Image) {
        for delta in new_image.changed_partitions(old_image) {
            if let (Some(old), Some(new)) = (delta.old, delta.new)
                && new.log_start_offset > old.log_start_offset
                && new.replicas().len() > 1
                && new.has_replica_on(node_id)
            {
                self.committed.lock().insert(delta.key);
            }
        }
    }

    /// Commits log start offsets in as few metadata entries as possible. Returns the resulting offsets in order, and
    /// the failure that has kept the remaining changes from getting a result, if any.
    pub(crate) async fn commit_log_starts(
        &self,
        changes: &[ChangeLogStart],
    ) -> (Vec<Result<Offset, ErrorCode>>, Option<SubmitError>) {
        let mut results = Vec::with_capacity(changes.len());
        for chunk in changes.chunks(LOG_STARTS_PER_REQUEST) {
            let committed = match self.controller.submit(Request::ChangeLogStarts(chunk.to_vec())).await {
                Ok(Response::ChangeLogStarts(all)) => all,
                Ok(_) => return (results, Some(SubmitError::OutcomeUnknown)),
                Err(e) => return (results, Some(e)),
            };
            results.extend(committed.into_iter().map(|result| result.map_err(|e| e.code())));
        }
        (results, None)
    }

    /// Waits until a leader has no unreported marker below the committed `offset`, so that the records before it may be
    /// deleted. Returns `false` after a timeout.
    pub(crate) async fn wait_for_reported_markers(&self, partition: &Partition, offset: Offset) -> bool {
        let deadline = Instant::now() + MARKER_TIMEOUT;
        let mut images = self.controller.subscribe();
        while partition.unlocked().await.limit_deletion(&|| self.controller.image()) < offset {
            if Instant::now() >= deadline || !matches!(timeout_at(deadline, images.changed()).await, Ok(Ok(()))) {
                return false;
            }
        }
        true
    }

    async fn send_proposals(&self) {
        let proposed: Vec<_> = std::mem::take(&mut *self.proposed.lock()).into_values().collect();
        // The controller rejects single changes only if their partition has a new leader or was deleted.
        if let (_, Some(e)) = self.commit_log_starts(&proposed).await {
            warn!("retention cannot advance log start offsets; retrying at the next retention run: {e}");
        }
        // The next retention run must also check the closed logs again, in case their changes were not committed.
        for change in proposed {
            self.due_ms.lock().remove(&PartitionKey { topic_id: change.topic_id, index: change.partition });
        }
    }
}

impl Partitions {
    /// Applies retention to all open partitions, and cleans up orphaned directories. A closed log that may have expired
    /// segments is opened temporarily. Blocks on disk I/O.
    pub(crate) fn apply_retention(&self, image: &Image) {
        if self.log_dir.has_failed() {
            return;
        }
        let directories = self.log_dir.directories();
        // Deletions that failed for lack of disk space or file descriptors are resumed first.
        let names = match directories.resume_removals().and_then(|()| directories.list_partitions()) {
            Ok(names) => names,
            Err(e) => {
                return warn!(directory = %self.log_dir.data_dir().path().display(),
                    "skipping this retention run: cannot list the data directory: {e}");
            }
        };
        self.log_dir.expire_diverged(image, names.iter().take_while(|_| !self.is_stopping()), &self.opening);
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
            if self.retention.due_ms.lock().get(&key).is_some_and(|expires_ms| now_ms <= *expires_ms) {
                continue;
            }
            self.open_and_apply_retention(topic, index);
        }
        if let Err(e) = self.clean_up_orphans(&orphans) {
            warn!(
                "cannot delete, or move to stray/, the log directories that belong to no partition on this broker; \
                 retrying at the next retention run: {e}"
            );
        }
    }

    fn open_and_apply_retention(&self, topic: &Topic, index: PartitionId) {
        match self.get_if_open(topic.id, index) {
            Some(partition) => self.retention.apply_to(&partition),
            None => {
                if let Ok(partition) = self.get_replica(topic, index)
                    && !self.evict(&partition)
                {
                    self.retention.apply_to(&partition);
                }
            }
        }
    }

    /// Sends the queued log start offsets to the controller, and runs the queued deletions of segments. Call this
    /// periodically.
    pub(crate) async fn advance_log_starts(self: &Arc<Self>) {
        self.retention.send_proposals().await;
        let committed = std::mem::take(&mut *self.retention.committed.lock());
        if !committed.is_empty() {
            let partitions = self.clone();
            blocking_on(&*self.env.tasks, Pool::Background, move || partitions.delete_segments(committed)).await;
        }
    }

    fn delete_segments(&self, keys: BTreeSet<PartitionKey>) {
        let image = self.controller.image();
        for key in keys.into_iter().take_while(|_| !self.is_stopping() && !self.log_dir.has_failed()) {
            if let Some(topic) = image.topic_by_id(key.topic_id) {
                self.open_and_apply_retention(topic, key.index);
            }
        }
    }
}
