//! Opens a partition's log with its topic's configuration.

use std::io;
use std::sync::Arc;

use chronik_config::{FlushMode, TopicConfig};
use chronik_env::fs::is_resource_exhausted;
use chronik_metadata::Image;
use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, PartitionId, PartitionKey, TopicName};
use chronik_storage::{LastShutdown, Log, LogOptions, OpenError, RecoveryReport, ReplicaOptions};
use tracing::{error, warn};

use super::Partitions;
use super::partition::{Partition, PartitionParams};
use crate::metrics::LogMetrics;

impl Partitions {
    /// Opens a partition's log, and runs log recovery if it was not closed cleanly. The caller must hold the `opening`
    /// lock or otherwise have exclusive access to the partition.
    ///
    /// Returns `None` if the directory is queued for removal. The caller must then release the lock, call
    /// [`Partitions::finish_removal`] and try again.
    pub(super) fn open_log(
        &self,
        image: &Image,
        key: PartitionKey,
        topic: &TopicName,
        metadata: &chronik_metadata::Partition,
    ) -> Result<Option<Partition>, OpenError> {
        let path = self.directories.path_of(topic.as_str(), key.index);
        let io = |error| OpenError::Io { path: path.clone(), error };
        // A partition of a deleted topic with the same name may still be open because the deletion has not been applied
        // locally yet. It is removed first, even if it has no files, because it could still create them.
        let earlier_topic_id = self.open.read().topic_id_of(topic, key.index).filter(|open| *open != key.topic_id);
        if let Some(topic_id) = earlier_topic_id {
            self.queue_removal(topic, PartitionKey { topic_id, index: key.index });
        }
        if self.removals.contains(topic, key.index) {
            return Ok(None);
        }
        if self.dir.has_failed() && self.dir.unclean().start_mode(key) == LastShutdown::Unclean {
            // This log needs crash recovery, but the data directory is marked as failed, for example after a write or
            // fsync error. An fsync can then no longer be trusted to make the recovered log durable.
            return Err(io(io::Error::other("the data directory has failed")));
        }
        let config = Arc::new(self.topic_config(image, topic.as_str()));
        let node_id = self.settings.node_id();
        let now_ms = self.env.clock.latest_wall_ms();
        let replica = replica_options(node_id, metadata, &config);
        if replica.is_some() && !self.dir.check_in_place() {
            // The replica would appear to have lost its files, and would recreate them in the wrong place.
            return Err(io(io::Error::other("the data directory has failed")));
        }
        let journal_error = |e: io::Error| {
            if !is_resource_exhausted(&e) {
                self.dir.fail(&format!("cannot commit the journal: {e}"));
            }
            io(e)
        };
        // Opening can put another log into the directory, to which the entries of a removed one must not apply.
        self.dir.journal().revoke(&path.file_name().unwrap_or_default().to_string_lossy()).map_err(journal_error)?;
        let open = || {
            let mut options = LogOptions { replica, ..self.log_options(&config) };
            let start = self.dir.unclean().start_mode(key);
            self.restore_stray(key, topic, &path, options.clone())?;
            // If the operator started the node despite lost metadata log records, the partition's log may legitimately
            // contain leader epochs newer than the one in the metadata.
            if self.settings.config().accepted_metadata_end.is_none() {
                options.max_leader_epoch = metadata.leader_epoch;
            }
            let mut checkpointed = self.checkpoints.get(topic.as_str(), key.index);
            checkpointed.log_start_offset = checkpointed.log_start_offset.max(metadata.log_start_offset);
            let dir_topic_id = || self.directories.read_topic_id(topic.as_str(), key.index).ok().flatten();
            let topic_id = if is_injected(Fault::DeletedTopicLogReused) {
                dir_topic_id().unwrap_or(key.topic_id)
            } else {
                key.topic_id
            };
            // Recovery receives the latest possible time, but must expire producers by the earliest.
            let uncertainty_ms = now_ms.saturating_sub(self.env.clock.wall_ms()).max(0);
            options.producer_id_expiration_ms = options.producer_id_expiration_ms.saturating_add(uncertainty_ms);
            Log::open_in(&self.files, path.clone(), topic_id, options, checkpointed, start, now_ms)
        };
        let (mut log, recovery) = match open() {
            Ok(opened) => opened,
            Err(e) => {
                let occupant_id = match e {
                    OpenError::TopicIdMismatch { found, .. } if image.topic_by_id(found).is_none() => found,
                    // The directory's topic is unknown, so the directory is set aside under a new topic ID.
                    OpenError::Invalid { .. } if replica.is_some() => self.env.random.uuid(),
                    e => return Err(e),
                };
                self.vacate_directory(image, topic, key.index, occupant_id, replica.is_some()).map_err(io)?;
                if self.removals.contains(topic, key.index) {
                    return Ok(None);
                }
                open()?
            }
        };
        let producer_id_expiration_ms = self.settings.config().producer_id_expiration_ms;
        log.set_options(LogOptions { producer_id_expiration_ms, ..log.options().clone() });
        report_recovery(self.metrics(), topic, key.index, &recovery);
        self.enable_journal(image);
        log.attach_journal(self.dir.journal().clone(), key).map_err(journal_error)?;
        if log.latest_epoch() > log.options().max_leader_epoch {
            warn!(topic = %topic, partition = %key.index, epoch = %log.latest_epoch(),
                "the log ends in a leader epoch that is newer than the metadata's. This replica accepts no records \
                 until the cluster metadata reaches that epoch. To fix this, first make sure that other replicas are \
                 in sync. Then stop this broker, remove the partition's directory, and restart the broker to \
                 replicate the partition again. See \"Rebuild a replica by hand\" in the recovery guide");
        }
        if recovery.lost_start {
            error!(topic = %topic, partition = %key.index, offset = %log.log_start_offset(),
                "segment files are missing: the partition has lost the records before the offset in the `offset` \
                 field, and has no other replica to restore them from");
        }
        let high_watermark = self.checkpoints.high_watermark(topic.as_str(), key.index);
        if high_watermark > log.log_end_offset() && replica.is_some() && config.flush_mode == FlushMode::Sync {
            log.mark_suspect().map_err(io)?;
        }
        let params = PartitionParams {
            key,
            topic: topic.clone(),
            opened_at: image.offset(),
            log,
            config,
            metadata,
            high_watermark,
        };
        let now_ms = self.env.clock.monotonic_ms() as i64;
        let checkpoints = self.checkpoints.clone();
        let partition = Partition::new(params, node_id, now_ms, checkpoints, self.group_commit.clone());
        partition.set_removal_bound(image.removal_bound(key));
        Ok(Some(partition))
    }

    pub(super) fn topic_config(&self, image: &Image, topic: &str) -> TopicConfig {
        // The cluster-wide `min.insync.replicas` is read from the metadata image, because the ISRs in the image depend
        // on that value and the broker's own copy of the config may lag behind.
        let cluster_min_isr = image.broker_configs(None).get_key_value(MIN_INSYNC_REPLICAS);
        let overrides = cluster_min_isr.into_iter().chain(image.topic_configs(topic));
        let overrides = overrides.map(|(key, value)| (key.as_str(), value.as_str()));
        let mut config = TopicConfig::resolve(&self.settings.current(), overrides);
        if cluster_min_isr.is_none() && !image.topic_configs(topic).contains_key(MIN_INSYNC_REPLICAS) {
            config.min_insync_replicas = MinIsr(config.min_insync_replicas).stricter(MinIsr::DEFAULT).0;
        }
        config
    }

    pub(super) fn log_options(&self, config: &TopicConfig) -> LogOptions {
        LogOptions {
            segment_bytes: config.segment_bytes,
            segment_ms: match config.cleanup_policy.compact {
                // The active segment is never compacted, so it must roll within `max.compaction.lag.ms`.
                true => config.segment_ms.min(config.max_compaction_lag_ms),
                false => config.segment_ms,
            },
            segment_jitter_ms: config.segment_jitter_ms,
            segment_index_bytes: config.segment_index_bytes,
            index_interval_bytes: config.index_interval_bytes,
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
            delete: config.cleanup_policy.delete,
            producer_id_expiration_ms: self.settings.config().producer_id_expiration_ms,
            uses_journal: config.flush_mode == FlushMode::Sync,
            is_acknowledged_durably: config.flush_mode == FlushMode::Sync,
            ..LogOptions::default()
        }
    }
}

/// Returns the metadata against which recovery checks the replica on broker `node_id`, or `None` if no other broker has
/// a copy of the partition. A replica that a reassignment is adding counts once it is in the ISR.
fn replica_options(
    node_id: BrokerId,
    metadata: &chronik_metadata::Partition,
    config: &TopicConfig,
) -> Option<ReplicaOptions> {
    let has_copy = |id: &BrokerId| *id != node_id && (!metadata.adding().contains(id) || metadata.isr().contains(id));
    let is_replicated = metadata.replicas().iter().any(has_copy) && !is_injected(Fault::LocalLogStartTrusted);
    let is_compacted = config.cleanup_policy.compact;
    is_replicated.then_some(ReplicaOptions { log_start_offset: metadata.log_start_offset, is_compacted })
}

/// Logs the truncation and corruption found while a log was opened, and counts the lost records.
pub(super) fn report_recovery(
    metrics: &LogMetrics,
    topic: &TopicName,
    partition: PartitionId,
    recovery: &RecoveryReport,
) {
    let bytes = recovery.truncated_bytes;
    let offset = recovery.truncated_at.map(|offset| offset.0);
    if !recovery.saved_files.is_empty() {
        warn!(%topic, %partition, bytes, offset, saved_to = ?recovery.saved_files,
            "recovery truncated a torn tail in which valid batches followed an invalid one; this is probably disk \
             corruption, so check the disk");
    } else if bytes > 0 {
        warn!(%topic, %partition, bytes, offset,
            "recovery truncated a torn tail (an incomplete or invalid write at the end of the log)");
    }
    for lost in &recovery.lost_offsets {
        metrics.lost_records.inc_by(lost.end.0.abs_diff(lost.start.0));
        error!(%topic, %partition, from_offset = %lost.start, to_offset = %lost.end,
            "acknowledged records are lost, because they were corrupt after a crash and the partition has no other \
             replica; their offsets are not reused. Check the disk");
    }
    if let Some(hidden) = &recovery.hidden_offsets {
        // The true number is unknown, but the alert for lost records must fire.
        metrics.lost_records.inc();
        error!(%topic, %partition, from_offset = %hidden.start, to_offset = %hidden.end,
            "skipping offsets, because the lost part of the journal may have had records with them and the partition \
             has no other replica");
    }
    for range in &recovery.corrupt_ranges {
        let cause = match (range.is_missing(), range.from_position) {
            (true, 0) => "the segment file is missing or empty".to_owned(),
            (true, len) => {
                format!("the segment file was truncated to {len} bytes, or the next segment file is missing")
            }
            (false, from) => format!("bytes {from} to {} of the segment file are corrupt", range.to_position - 1),
        };
        error!(%topic, %partition, file = range.file_name(), from_offset = %range.from_offset,
            to_offset = %range.to_offset,
            "found unreadable records, because {cause}; they are not served unless they are repaired from another \
             replica, and the rest of the log remains readable");
    }
}
