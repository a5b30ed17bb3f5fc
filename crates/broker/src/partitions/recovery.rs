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
use chronik_env::Env;
use chronik_env::task::blocking;
use chronik_metadata::controller::RECOVERY_EPOCH_BUMP;
use chronik_metadata::feature_level::Feature;
use chronik_metadata::request::RaiseLeaderEpochs;
use chronik_metadata::{Image, Partition, Topic};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::{LeaderEpoch, PartitionId, PartitionKey, TopicName};
use chronik_storage::{LastShutdown, OpenError, unclean};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{error, info};

use super::Partitions;
use super::orphans::SweepResult;
use crate::error::StartError;

impl Partitions {
    /// Recovers one partition's log and closes it again. On failure, logs the error and returns the partition's key.
    /// Startup continues, and only requests for that partition fail. Blocks the calling thread.
    fn recover_partition(&self, image: &Image, name: &TopicName, index: PartitionId) -> Result<(), PartitionKey> {
        let topic = image.topic(name.as_str());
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
            match self.open_log(image, key, name, metadata).map_err(report)? {
                Some(partition) => break Arc::new(partition),
                None => self.finish_removal(name, index).map_err(report)?,
            }
        };
        if partition.is_suspect() {
            self.mark_suspect(key);
        }
        if !partition.close() {
            return Err(key);
        }
        self.update_checkpoint(&partition);
        Ok(())
    }

    /// Writes the checkpoint files and marks startup log recovery as finished. The `unrecovered` partitions are
    /// recovered when they are next opened. Blocks the calling thread.
    fn finish_recovery(&self, unrecovered: unclean::Partitions) -> io::Result<()> {
        self.checkpoints.write()?;
        self.dir.unclean().finish_recovery(unrecovered)?;
        self.mark_page_cache();
        Ok(())
    }

    /// Returns the partitions that this broker leads and that were not closed cleanly.
    ///
    /// Even with `flush.mode=sync`, a crash can lose records that were written while the topic used `flush.mode=async`.
    /// Partitions without files are included, because a power loss may have removed the files.
    fn unclean_leaders(&self, image: &Image) -> Vec<PartitionKey> {
        let mut keys = self.led_partitions(image);
        keys.retain(|key| self.dir.unclean().start_mode(*key) == LastShutdown::Unclean);
        keys
    }

    /// Returns the partitions whose ELR this broker must ask to leave, because it may have lost unflushed records and
    /// elections do not compare logs yet.
    pub(super) fn elrs_to_leave(&self, image: &Image) -> Vec<PartitionKey> {
        if image.supports(Feature::LogReports) {
            return Vec::new();
        }
        let mut keys = self.elr_partitions(image);
        keys.retain(|key| self.may_have_lost_acknowledged(image, *key));
        keys
    }

    /// Returns whether a crash may have lost acknowledged records of a replica, because it uses `flush.mode=async`.
    fn may_have_lost_acknowledged(&self, image: &Image, key: PartitionKey) -> bool {
        let is_async = |topic: &Topic| self.topic_config(image, topic.name()).flush_mode == FlushMode::Async;
        self.dir.unclean().start_mode(key) == LastShutdown::Unclean
            && self.may_lack_unflushed_writes()
            && image.topic_by_id(key.topic_id).is_some_and(is_async)
    }

    /// Returns the partitions that have this broker in their ELR according to `image`.
    pub(crate) fn elr_partitions(&self, image: &Image) -> Vec<PartitionKey> {
        let node_id = self.settings.node_id();
        keys_where(image, |metadata| metadata.elr().contains(&node_id))
    }

    /// Returns all partitions that this broker leads according to `image`.
    fn led_partitions(&self, image: &Image) -> Vec<PartitionKey> {
        keys_where(image, |metadata| metadata.leader == self.settings.node_id())
    }
}

fn keys_where(image: &Image, predicate: impl Fn(&Partition) -> bool) -> Vec<PartitionKey> {
    let keys_of_topic = |topic| {
        let matching = Topic::indexed_partitions(topic).filter(|(_, metadata)| predicate(metadata));
        matching.map(|(index, _)| PartitionKey { topic_id: topic.id, index }).collect::<Vec<_>>()
    };
    image.topics().flat_map(keys_of_topic).collect()
}

/// Number of recovery threads, the equivalent of Kafka's `num.recovery.threads.per.data.dir`.
const RECOVERY_THREADS: usize = 2;

/// Backoff between attempts to bump leader epochs.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Maximum number of partitions in one request to bump leader epochs, which becomes one batch in the metadata log.
const PARTITIONS_PER_REQUEST: usize = 10_000;

/// The queue of partitions to recover, shared by the recovery threads.
struct RecoveryQueue {
    partitions: Arc<Partitions>,
    image: Arc<Image>,
    to_recover: Vec<(TopicName, PartitionId)>,
    next: AtomicUsize,
    failed: Mutex<unclean::Partitions>,
}

impl RecoveryQueue {
    fn work(&self) {
        while let Some((name, index)) = self.to_recover.get(self.next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(key) = self.partitions.recover_partition(&self.image, name, *index) {
                self.failed.lock().insert((key.topic_id, key.index));
            }
        }
    }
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

/// Runs startup recovery. Disk I/O runs on blocking threads, so health checks stay responsive. `is_metadata_behind`
/// means that the operator accepted a loss of metadata, in which case the leader epochs of all partitions that this
/// broker leads are bumped. `previous_epoch` is the broker epoch of the previous process.
pub(crate) async fn recover(
    env: &Env,
    partitions: &Arc<Partitions>,
    controller: &ControllerHandle,
    is_metadata_behind: bool,
    previous_epoch: i64,
) -> Result<(), StartError> {
    let started_ms = env.clock.monotonic_ms();
    let tasks = &*env.tasks;
    let aborted = || StartError::Recovery(io::Error::other("a recovery task was aborted before it finished"));
    let partitions = partitions.clone();
    let image = controller.cluster_image();
    if !partitions.dir.was_closed_by(previous_epoch) {
        partitions.mark_crashed(partitions.elr_partitions(&image));
    }

    let sweeper = partitions.clone();
    let sweep_image = image.clone();
    let sweep_result = blocking(tasks, move || sweeper.sweep(&sweep_image)).await.ok_or_else(aborted)?;
    let SweepResult { to_recover, unrecovered } = sweep_result.map_err(StartError::Recovery)?;
    let queue = Arc::new(RecoveryQueue {
        partitions,
        image,
        to_recover,
        next: AtomicUsize::new(0),
        failed: Mutex::new(unrecovered),
    });
    let workers = std::array::from_fn::<_, RECOVERY_THREADS, _>(|_| {
        let queue = queue.clone();
        blocking(tasks, move || queue.work())
    });
    for worker in workers {
        worker.await.ok_or_else(aborted)?;
    }
    let recovered = queue.to_recover.len();
    // A log that cannot be recovered may have met a write error that the previous process never saw.
    if queue.failed.lock().is_empty() {
        let partitions = queue.partitions.clone();
        blocking(tasks, move || partitions.check_page_cache(previous_epoch)).await.ok_or_else(aborted)?;
    }
    // The leader epoch changes are sent to the controller before log recovery is marked as finished, so that after a
    // crash in between, the next start sends them again.
    let max_wait = Duration::from_millis(queue.partitions.settings.config().initial_broker_registration_timeout_ms);
    let image = controller.cluster_image();
    let (to_bump, above) = if is_metadata_behind {
        let all = queue.partitions.led_partitions(&image);
        let highest = all.iter().filter_map(|key| image.partition(key.topic_id, key.index));
        let highest = highest.map(|metadata| metadata.leader_epoch).max().unwrap_or(LeaderEpoch::UNKNOWN);
        (all, highest.saturating_add(RECOVERY_EPOCH_BUMP))
    } else {
        (
            [queue.partitions.unclean_leaders(&image), queue.partitions.elrs_to_leave(&image)].concat(),
            LeaderEpoch::UNKNOWN,
        )
    };
    for chunk in to_bump.chunks(PARTITIONS_PER_REQUEST) {
        let mut request = queue.partitions.epoch_bump_request(chunk, above);
        let partitions = &queue.partitions;
        let lossy = chunk
            .iter()
            .filter(|key| partitions.may_have_lost_acknowledged(&image, **key) || partitions.was_suspect(**key));
        request.lossy_partitions = lossy.map(|key| (key.topic_id, key.index)).collect();
        bump_epochs(controller, request, max_wait).await?;
    }
    let finished = blocking(tasks, move || queue.partitions.finish_recovery(std::mem::take(&mut queue.failed.lock())));
    finished.await.ok_or_else(aborted)?.map_err(StartError::Recovery)?;
    if recovered > 0 {
        let took_ms = env.clock.monotonic_ms() - started_ms;
        info!(partitions = recovered, took_ms, "recovered partition logs after an unclean shutdown");
    }
    Ok(())
}
