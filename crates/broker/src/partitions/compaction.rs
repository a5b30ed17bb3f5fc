//! Selects the partitions to compact and builds their compaction options.

use chronik_config::TopicConfig;
use chronik_storage::compaction::CompactionOptions;

use super::Partitions;
use crate::partitions::Partition;

impl Partitions {
    /// Compacts the open partitions whose `cleanup.policy` includes `compact`. Closed logs can be skipped because an
    /// idle log is not closed while it has data to compact. Blocks the calling thread.
    pub(crate) fn compact(&self) {
        let keys: Vec<_> = self.all_open().iter().map(|partition| partition.key).collect();
        for key in keys {
            let should_continue = || !self.is_stopping() && !self.dir.has_failed();
            if !should_continue() || !self.settings.config().log_cleaner_enable {
                return;
            }
            // Partitions are looked up one at a time, because holding a reference to a partition prevents its log from
            // being closed when idle.
            let open = self.open.read().get(&key).cloned();
            let Some(partition) = open.filter(|open| open.config().cleanup_policy.compact) else { continue };
            let (topic, index) = (partition.topic.as_str(), partition.key.index);
            let first_dirty = self.checkpoints.first_dirty_offset(topic, index);
            let (options, now_ms) = (self.compaction_options(&partition.config()), self.env.clock.wall_ms());
            let Some(compacted) = partition.compact(first_dirty, options, now_ms, &should_continue) else {
                continue;
            };
            // The partition's checkpoint entries are not updated if it was deleted in the meantime, because they may
            // now belong to a new topic with the same name.
            let _opening = self.opening.lock();
            if self.open.read().contains_instance(&partition) {
                self.checkpoints.set_first_dirty_offset(topic, index, compacted);
            }
        }
    }

    pub(super) fn needs_compaction(&self, partition: &Partition) -> bool {
        let config = partition.config();
        if !config.cleanup_policy.compact || !self.settings.config().log_cleaner_enable {
            return false;
        }
        let first_dirty = self.checkpoints.first_dirty_offset(partition.topic.as_str(), partition.key.index);
        partition.needs_compaction(first_dirty, self.compaction_options(&config))
    }

    fn compaction_options(&self, config: &TopicConfig) -> CompactionOptions {
        CompactionOptions {
            min_cleanable_dirty_ratio: config.min_cleanable_dirty_ratio,
            min_compaction_lag_ms: config.min_compaction_lag_ms,
            max_compaction_lag_ms: config.max_compaction_lag_ms,
            delete_retention_ms: config.delete_retention_ms,
            dedupe_buffer_bytes: self.settings.config().log_cleaner_dedupe_buffer_bytes,
            min_free_bytes: self.settings.config().min_free_bytes,
            hash_key: self.env.random.uuid().into_bytes(),
        }
    }
}
