//! Startup recovery, which runs before the broker serves requests.
//!
//! Recovery cleans up orphaned directories and, after an unclean shutdown, recovers the logs that were being written
//! to. All other logs were closed cleanly and are opened on first use.
//!
//! A restarted broker is in no ISR that it shares with other replicas, because the controller fenced its previous
//! process. It can still lead partitions that have no other replica, so recovery bumps their leader epochs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chronik_config::FlushMode;
use chronik_env::fs::map_concurrently;
use chronik_env::task::blocking;
use chronik_metadata::controller::RECOVERY_EPOCH_BUMP;
use chronik_metadata::request::RaiseLeaderEpochs;
use chronik_metadata::{Image, Partition, Topic};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::{LeaderEpoch, PartitionId, PartitionKey, TopicName};
use chronik_replication::Condition;
use chronik_storage::{OpenError, unclean};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::Partitions;
use crate::error::StartError;
use crate::log_dir::Stray;

/// The range of the number of recovery threads. They mostly wait for the disk, so it does not depend on the cores.
const MIN_THREADS: u64 = 2;
const MAX_THREADS: u64 = 16;
/// The node's memory for each recovery thread, which holds a whole batch and the indexes of a log.
const MEMORY_PER_THREAD_BYTES: u64 = 128 << 20;

/// Backoff between attempts to bump leader epochs.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Maximum number of partitions in one request to bump leader epochs, which becomes one batch in the metadata log.
const PARTITIONS_PER_REQUEST: usize = 10_000;

/// The progress of startup recovery, shared by the recovery threads.
struct Recovery {
    partitions: Arc<Partitions>,
    image: Arc<Image>,
    /// The logs that were not closed cleanly, and the stray ones that are assigned to this broker again.
    to_recover: Vec<(TopicName, PartitionId)>,
    /// The index in `to_recover` that the next free thread takes.
    next: AtomicUsize,
    /// The logs whose recovery has failed, and the unclean orphans that could not be moved to `stray/`.
    unrecovered: Mutex<unclean::Partitions>,
}

/// Runs startup recovery. Disk I/O runs on blocking threads, so health checks stay responsive. `is_metadata_behind`
/// means that the operator accepted a loss of metadata, in which case the leader epochs of all partitions that this
/// broker leads are bumped. `previous_epoch` is the broker epoch of the previous process.
pub(crate) async fn recover(
    partitions: &Arc<Partitions>,
    is_metadata_behind: bool,
    previous_epoch: i64,
) -> Result<(), StartError> {
    let Partitions { env, controller, .. } = &**partitions;
    let started_ms = env.clock.monotonic_ms();
    let tasks = &*env.tasks;
    let aborted = || StartError::Recovery(io::Error::other("a recovery task was aborted before it finished"));
    let image = controller.cluster_image();
    if !partitions.log_dir.data_dir().was_closed_by(previous_epoch) {
        partitions.eligibility.mark_crashed(partitions.elr_partitions(&image));
    }

    let shared = partitions.clone();
    let swept = blocking(tasks, move || Recovery::sweep(shared, image)).await.ok_or_else(aborted)?;
    let recovery = Arc::new(swept.map_err(StartError::Recovery)?);
    let shared = recovery.clone();
    blocking(tasks, move || shared.recover_all()).await.ok_or_else(aborted)?;
    let recovered = recovery.to_recover.len();
    // A log that cannot be recovered may have met a write error that the previous process never saw.
    if recovery.unrecovered.lock().is_empty() {
        let partitions = recovery.partitions.clone();
        blocking(tasks, move || partitions.check_page_cache(previous_epoch)).await.ok_or_else(aborted)?;
    }
    // The leader epoch changes are sent to the controller before log recovery is marked as finished, so that after a
    // crash in between, the next start sends them again.
    recovery.bump_leader_epochs(is_metadata_behind).await?;
    let finished = blocking(tasks, move || recovery.finish());
    finished.await.ok_or_else(aborted)?.map_err(StartError::Recovery)?;
    if recovered > 0 {
        let took_ms = env.clock.monotonic_ms() - started_ms;
        info!(partitions = recovered, took_ms, "recovered partition logs after an unclean shutdown");
    }
    Ok(())
}

impl Recovery {
    /// Finds the log directories that belong to no partition on this broker and deletes them or moves them
    /// to `stray/`. Queues the logs that need recovery. Blocks the calling thread.
    fn sweep(partitions: Arc<Partitions>, image: Arc<Image>) -> io::Result<Recovery> {
        let log_dir = &partitions.log_dir;
        let opening = partitions.opening.lock();
        log_dir.directories().resume_removals()?;
        log_dir.strays().load()?;
        let mut to_recover = Vec::new();
        let mut strays = Vec::new();
        for (topic, index) in log_dir.directories().list_partitions()? {
            match image.topic(topic.as_str()).filter(|found| partitions.is_assigned(&image, found.id, index)) {
                Some(found) if log_dir.is_unclean(PartitionKey { topic_id: found.id, index }) => {
                    to_recover.push((topic, index))
                }
                Some(_) => {}
                None => match log_dir.directories().read_topic_id(topic.as_str(), index)? {
                    Some(topic_id) => strays.extend(partitions.handle_orphan(&topic, PartitionKey { topic_id, index })),
                    None => {
                        let directory = log_dir.directories().path_of(topic.as_str(), index);
                        warn!(directory = %directory.display(),
                            "ignoring a log directory that belongs to no partition on this broker and has no \
                             readable topic ID in partition.metadata");
                    }
                },
            }
        }
        if let Err(e) = log_dir.remove_queued(&partitions.controller) {
            warn!(
                "cannot delete the leftover log directories of deleted topics; retrying at the next retention run: {e}"
            );
        }
        let not_moved = log_dir.set_aside(&strays)?.into_iter().map(|(key, _)| key);
        let unrecovered = not_moved.filter(|key| log_dir.is_unclean(*key));
        let unrecovered = unrecovered.map(|key| (key.topic_id, key.index)).collect();
        for Stray { key, topic, .. } in log_dir.strays().all() {
            if image.was_deleted(key.topic_id) {
                log_dir.remove_strays(key.topic_id);
            } else if partitions.is_assigned(&image, key.topic_id, key.index) {
                info!(topic = %topic, partition = %key.index,
                    "a stray partition (one whose data was moved to stray/ while it was not assigned to this broker) \
                     is assigned to this broker again; restoring it");
                to_recover.push((topic, key.index));
            }
        }
        if log_dir.strays().len() > 0 {
            warn!(
                partitions = log_dir.strays().len(),
                "the data directory contains stray partitions (data in stray/ of partitions that are not assigned to \
                 this broker), and topics with their names will not be auto-created; list them with `chronik storage \
                 info` and restore them with `chronik topic restore`"
            );
        }
        drop(opening);
        Ok(Recovery { partitions, image, to_recover, next: AtomicUsize::new(0), unrecovered: Mutex::new(unrecovered) })
    }

    /// Recovers the logs on several threads, and blocks the calling thread.
    fn recover_all(&self) {
        let dir = self.partitions.log_dir.data_dir();
        let memory_bytes = self.partitions.settings.config().usable_memory_bytes.unwrap_or(u64::MAX);
        // On a full disk, each thread would take its own step of the reserved space.
        let max_threads = if dir.health().check_writable().is_ok() { MAX_THREADS } else { MIN_THREADS };
        let threads = (memory_bytes / MEMORY_PER_THREAD_BYTES).clamp(MIN_THREADS, max_threads);
        if !self.to_recover.is_empty() {
            map_concurrently(&**dir.disk(), 0..threads, |_| self.work());
        }
    }

    fn work(&self) {
        while let Some((name, index)) = self.to_recover.get(self.next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(key) = self.recover_partition(name, *index) {
                self.unrecovered.lock().insert((key.topic_id, key.index));
            }
        }
    }

    /// Recovers one partition's log and closes it again. On failure, logs the error and returns the partition's key.
    /// Startup continues, and only requests for that partition fail. Blocks the calling thread.
    fn recover_partition(&self, name: &TopicName, index: PartitionId) -> Result<(), PartitionKey> {
        let topic = self.image.topic(name.as_str());
        let Some((topic, metadata)) = topic.and_then(|topic| Some((topic, topic.partition(index)?))) else {
            return Ok(());
        };
        let key = PartitionKey { topic_id: topic.id, index };
        let report = |e: OpenError| {
            error!(topic = %name, partition = %index,
                "cannot recover the log; the replica is unavailable, and recovery is retried when it is next \
                 accessed: {e}");
            key
        };
        let partition = loop {
            match self.partitions.open_log(&self.image, key, name, metadata).map_err(report)? {
                Some(partition) => break Arc::new(partition),
                None => {
                    self.partitions.log_dir.finish_removal(&self.partitions.controller, name, index).map_err(report)?
                }
            }
        };
        if partition.published().health().has(Condition::Suspect) {
            self.partitions.eligibility.mark_suspect(key);
        }
        if !partition.close() {
            return Err(key);
        }
        self.partitions.update_checkpoint(&partition);
        Ok(())
    }

    /// Writes the checkpoint files and marks startup log recovery as finished. The `unrecovered` partitions are
    /// recovered when they are next opened. Blocks the calling thread.
    fn finish(&self) -> io::Result<()> {
        let unrecovered = std::mem::take(&mut *self.unrecovered.lock());
        self.partitions.log_dir.checkpoints().write()?;
        self.partitions.log_dir.data_dir().unclean().finish_recovery(unrecovered)?;
        self.partitions.mark_page_cache();
        Ok(())
    }

    /// Returns whether a crash may have lost acknowledged records of a replica, because it uses `flush.mode=async`.
    fn may_have_lost_acknowledged(&self, image: &Image, key: PartitionKey) -> bool {
        let is_async = |topic: &Topic| self.partitions.topic_config(image, topic.name()).flush_mode == FlushMode::Async;
        self.partitions.log_dir.is_unclean(key)
            && self.partitions.eligibility.may_lack_unflushed_writes()
            && image.topic_by_id(key.topic_id).is_some_and(is_async)
    }

    /// Bumps the leader epochs of the partitions that this broker leads and that were not closed cleanly, or of all
    /// that it leads if `is_metadata_behind`.
    async fn bump_leader_epochs(&self, is_metadata_behind: bool) -> Result<(), StartError> {
        let partitions = &self.partitions;
        let image = partitions.controller.cluster_image();
        let mut keys = keys_where(&image, |metadata| metadata.leader == partitions.settings.node_id());
        let above = if is_metadata_behind {
            let led = keys.iter().filter_map(|key| image.partition(key.topic_id, key.index));
            let highest = led.map(|metadata| metadata.leader_epoch).max().unwrap_or(LeaderEpoch::UNKNOWN);
            highest.saturating_add(RECOVERY_EPOCH_BUMP)
        } else {
            // Even with `flush.mode=sync`, a crash can lose records that were written with `flush.mode=async`.
            // Partitions without files are included, because a power loss may have removed the files.
            keys.retain(|key| partitions.log_dir.is_unclean(*key));
            LeaderEpoch::UNKNOWN
        };

        let max_wait = Duration::from_millis(partitions.settings.config().initial_broker_registration_timeout_ms);
        for chunk in keys.chunks(PARTITIONS_PER_REQUEST) {
            let mut request = partitions.epoch_bump_request(chunk, above);
            let lossy = chunk.iter().filter(|key| {
                self.may_have_lost_acknowledged(&image, **key) || partitions.eligibility.was_suspect(**key)
            });
            request.lossy_partitions = lossy.map(|key| (key.topic_id, key.index)).collect();
            bump_epochs(&partitions.controller, request, max_wait).await?;
        }
        Ok(())
    }
}

impl Partitions {
    /// Returns the partitions that have this broker in their ELR according to `image`.
    pub(crate) fn elr_partitions(&self, image: &Image) -> Vec<PartitionKey> {
        let node_id = self.settings.node_id();
        keys_where(image, |metadata| metadata.elr().contains(&node_id))
    }
}

fn keys_where(image: &Image, predicate: impl Fn(&Partition) -> bool) -> Vec<PartitionKey> {
    let keys_of_topic = |topic| {
        let matching = Topic::indexed_partitions(topic).filter(|(_, metadata)| predicate(metadata));
        matching.map(|(index, _)| PartitionKey { topic_id: topic.id, index }).collect::<Vec<_>>()
    };
    image.topics().flat_map(keys_of_topic).collect()
}

/// Sends a request to bump leader epochs, and retries for up to `max_wait` because the controller may fail over.
/// Bumping an epoch twice is harmless.
async fn bump_epochs(
    controller: &ControllerHandle,
    request: RaiseLeaderEpochs,
    max_wait: Duration,
) -> Result<(), StartError> {
    let deadline = Instant::now() + max_wait;
    loop {
        match controller.raise_leader_epochs(request.clone()).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(e)) => return Err(StartError::LeaderEpochBump(e.to_string())),
            Err(e) if !e.is_retriable() || Instant::now() >= deadline => {
                return Err(StartError::LeaderEpochBump(e.to_string()));
            }
            Err(_) => sleep(RETRY_BACKOFF).await,
        }
    }
}
