//! Selects the partitions to compact, and reports their progress to the controller, which derives the removal bounds
//! from it (`docs/decisions/compaction.md`).

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_config::TopicConfig;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::request::{CompactedReplica, ReportCompaction};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionKey};
use chronik_storage::compaction::CompactionOptions;
use tokio::time::sleep;
use tracing::{info, warn};

use super::Partitions;
use crate::partitions::Partition;

/// Maximum number of replicas in one report. The resulting metadata log entry has less than 100 KiB.
const REPLICAS_PER_REPORT: usize = 2_000;
/// The length of one pause of the [`Throttle`]. A shutdown or a new limit takes effect between two pauses.
const THROTTLE_PAUSE: Duration = Duration::from_millis(5);

/// The state of `log.cleaner.io.max.bytes.per.second`. It counts the bytes of batches, and only pauses as time.
#[derive(Default)]
struct Throttle {
    /// The bytes for which the cleaner has not paused yet.
    pending_bytes: Cell<u64>,
}

impl Throttle {
    /// Counts `bytes`, and calls `pause` as often as `bytes_per_second` requires, or until that returns `None`.
    fn wait(&self, bytes: u64, bytes_per_second: impl Fn() -> Option<u64>, mut pause: impl FnMut(Duration)) {
        let mut pending_bytes = self.pending_bytes.take() + bytes;
        while let Some(limit) = bytes_per_second() {
            let bytes_per_pause = (limit as f64 * THROTTLE_PAUSE.as_secs_f64()).ceil() as u64;
            if pending_bytes < bytes_per_pause {
                return self.pending_bytes.set(pending_bytes);
            }
            pending_bytes -= bytes_per_pause;
            pause(THROTTLE_PAUSE);
        }
    }
}

/// The local replicas that are compacted beyond their removal bound.
#[derive(Default)]
struct Progress {
    /// The replicas of the partitions whose bound can advance.
    replicas: BTreeMap<PartitionKey, CompactedReplica>,
    /// The number of partitions that this broker leads and whose bound waits for a replica outside the ISR.
    blocked_partitions: usize,
    /// The brokers of the replicas that those partitions wait for.
    blocking_brokers: BTreeSet<BrokerId>,
}

/// The task that compacts the logs, with what it remembers between runs.
pub(crate) struct LogCleaner {
    partitions: Arc<Partitions>,
    /// The reports that a controller has received, each with that controller's epoch or an earlier one.
    reported: BTreeMap<PartitionKey, (LeaderEpoch, CompactedReplica)>,
    /// The last logged value of [`Progress::blocking_brokers`].
    blocking_brokers: BTreeSet<BrokerId>,
}

impl LogCleaner {
    pub(crate) fn new(partitions: Arc<Partitions>) -> Self {
        LogCleaner { partitions, reported: BTreeMap::new(), blocking_brokers: BTreeSet::new() }
    }

    /// Compacts the logs that are due every `log.cleaner.backoff.ms`. `min_backoff` prevents a busy loop.
    pub(crate) async fn run(mut self, min_backoff: Duration) {
        let tasks = self.partitions.env.tasks.clone();
        loop {
            let backoff = Duration::from_millis(self.partitions.settings.config().log_cleaner_backoff_ms);
            sleep(backoff.max(min_backoff)).await;
            let compacted = blocking_on(&*tasks, Pool::Background, move || (self.compact(), self)).await;
            let Some((progress, cleaner)) = compacted else { return };
            self = cleaner;
            self.log_blocked(&progress);
            self.report(progress).await;
        }
    }

    /// Compacts the open partitions whose `cleanup.policy` includes `compact`. Closed logs can be skipped because an
    /// idle log is not closed while it has data to compact, and replica fetchers keep replicated logs open. Blocks the
    /// calling thread.
    fn compact(&self) -> Progress {
        let partitions = &self.partitions;
        let keys: Vec<_> = partitions.all_open().iter().map(|partition| partition.key).collect();
        let mut progress = Progress::default();
        let is_running = || !partitions.is_stopping() && !partitions.log_dir.has_failed();
        let throttle = Throttle::default();
        let limit = || partitions.settings.config().log_cleaner_max_bytes_per_second.filter(|_| is_running());
        let should_continue = |bytes| {
            throttle.wait(bytes, limit, |duration| partitions.env.tasks.pause_thread(duration));
            is_running()
        };

        for key in keys {
            if !is_running() || !partitions.settings.config().log_cleaner_enable {
                break;
            }
            // Partitions are looked up one at a time, because holding a reference to a partition prevents its log from
            // being closed when idle.
            let open = partitions.get_if_open(key.topic_id, key.index);
            let Some(partition) = open.filter(|open| open.config().cleanup_policy.compact) else { continue };
            let (metadata, bound) = {
                let image = partitions.controller.image();
                (image.partition(key.topic_id, key.index).cloned(), image.removal_bound(key))
            };
            let Some(metadata) = metadata else { continue };
            let options = partitions.compaction_options(&partition.config());
            let now_ms = partitions.env.clock.wall_ms();
            // Only a partition that has never had another replica is compacted without a bound.
            let bound = bound.or_else(|| (metadata.replicas().len() > 1).then(Default::default));
            partition.compact(metadata.leader_epoch, bound, options, now_ms, &should_continue);
            let Some(offset) = bound.and_then(|_| partition.compacted_beyond_bound()) else { continue };
            if metadata.isr().len() == metadata.replicas().len() {
                let topic_id = key.topic_id;
                let partition_epoch = metadata.partition_epoch;
                let replica = CompactedReplica { topic_id, partition: key.index, partition_epoch, offset };
                progress.replicas.insert(key, replica);
            } else if partition.is_leader() {
                progress.blocked_partitions += 1;
                let out_of_sync = metadata.replicas().iter().filter(|id| !metadata.isr().contains(id));
                progress.blocking_brokers.extend(out_of_sync);
            }
        }
        progress
    }

    /// Sends the controller the progress that it does not know yet.
    async fn report(&mut self, progress: Progress) {
        let partitions = &self.partitions;
        let epoch = partitions.controller.image().epoch();
        self.reported.retain(|key, (sent_in, sent)| *sent_in == epoch && progress.replicas.get(key) == Some(&*sent));
        let mut unreported = Vec::from_iter(progress.replicas);
        unreported.retain(|(key, _)| !self.reported.contains_key(key));
        for chunk in unreported.chunks(REPLICAS_PER_REPORT) {
            let replicas = chunk.iter().map(|(_, replica)| *replica).collect();
            let request = ReportCompaction { broker_id: partitions.settings.node_id(), replicas };
            // After an error, the next run repeats the report.
            let Ok(Ok(())) = partitions.controller.report_compaction(request).await else { return };
            self.reported.extend(chunk.iter().map(|(key, replica)| (*key, (epoch, *replica))));
        }
    }

    fn log_blocked(&mut self, progress: &Progress) {
        if self.blocking_brokers == progress.blocking_brokers {
            return;
        }
        self.blocking_brokers.clone_from(&progress.blocking_brokers);
        if self.blocking_brokers.is_empty() {
            info!("tombstone removal no longer waits for out-of-sync replicas");
        } else {
            warn!(partitions = progress.blocked_partitions, brokers = ?self.blocking_brokers,
                "tombstone removal is paused, because these brokers have out-of-sync replicas of compacted \
                 partitions; it resumes when the replicas rejoin the ISR or are reassigned");
        }
    }
}

impl Partitions {
    pub(super) fn needs_compaction(&self, partition: &Partition) -> bool {
        let config = partition.config();
        config.cleanup_policy.compact
            && self.settings.config().log_cleaner_enable
            && partition.needs_compaction(self.compaction_options(&config))
    }

    fn compaction_options(&self, config: &TopicConfig) -> CompactionOptions {
        CompactionOptions {
            min_cleanable_dirty_ratio: config.min_cleanable_dirty_ratio,
            min_compaction_lag_ms: config.min_compaction_lag_ms,
            max_compaction_lag_ms: config.max_compaction_lag_ms,
            // A tombstone's delete horizon is stored, so it must count from the latest possible time.
            delete_retention_ms: config.delete_retention_ms.saturating_add(self.env.clock.uncertainty_ms()),
            removal_offset: Offset(0),
            checks_tombstones: false,
            dedupe_buffer_bytes: self.settings.config().log_cleaner_dedupe_buffer_bytes,
            min_free_bytes: self.settings.config().min_free_bytes,
            hash_key: self.env.random.uuid().into_bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttle_pauses_equally_for_small_and_large_batches() {
        for batch_bytes in [100, 1_000_000] {
            let throttle = Throttle::default();
            let mut paused = Duration::ZERO;
            for _ in 0..3_000_000 / batch_bytes {
                throttle.wait(batch_bytes, || Some(1_000_000), |duration| paused += duration);
            }
            assert_eq!(paused, Duration::from_secs(3));
        }
    }

    #[test]
    fn removing_the_limit_ends_a_long_wait() {
        let throttle = Throttle::default();
        let pauses = Cell::new(0);
        throttle.wait(1 << 20, || (pauses.get() < 2).then_some(1), |_| pauses.update(|count| count + 1));
        assert_eq!((pauses.get(), throttle.pending_bytes.get()), (2, 0));
    }
}
