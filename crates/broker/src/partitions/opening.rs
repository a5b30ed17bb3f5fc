//! Opening the log of a partition, with the settings of its topic.

use std::io;
use std::sync::Arc;

use chronik_config::TopicConfig;
use chronik_metadata::Image;
use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_protocol::types::{PartitionId, PartitionKey, TopicName};
use chronik_storage::{Log, LogOptions, OpenError, Recovery, Start};
use tracing::{error, warn};

use super::Partitions;
use super::partition::{Opened, Partition};
use crate::planted::{Fault, planted};

impl Partitions {
    /// Opens a log. The caller holds `opening`, or is the only one that knows of the partition yet.
    pub(super) fn open_log(
        &self,
        image: &Image,
        key: PartitionKey,
        topic: &TopicName,
        known: &chronik_metadata::Partition,
    ) -> Result<Partition, OpenError> {
        let path = self.directories.path_of(topic.as_str(), key.index);
        let io = |error| OpenError::Io { path: path.clone(), error };
        // A deleted namesake whose turn to be removed has not come. It may have no files yet, and be about to.
        let namesake = self.open.read().topic_of(topic, key.index).filter(|open| *open != key.topic_id);
        namesake.map_or(Ok(()), |namesake| self.remove(topic.as_str(), [key.index], namesake)).map_err(io)?;
        if self.dir.has_failed() && self.dir.unclean().start_of(key) == Start::Unclean {
            // What its recovery would sync may be lost all the same.
            return Err(io(io::Error::other("the data directory has failed")));
        }
        let config = Arc::new(self.topic_config(image, topic.as_str()));
        let now_ms = self.env.clock.wall_ms();
        let open = || {
            let (mut options, start) = (self.options(&config), self.dir.unclean().start_of(key));
            self.take_back(key, topic, &path, options.clone())?;
            // Metadata that were given up may have known of later ones.
            if self.settings.config().accepted_metadata_end.is_none() {
                options.max_leader_epoch = known.leader_epoch;
            }
            let mut checkpointed = self.checkpoints.get(topic.as_str(), key.index);
            checkpointed.log_start_offset = checkpointed.log_start_offset.max(known.log_start_offset);
            let found = || self.directories.stamp(topic.as_str(), key.index).unwrap_or(key.topic_id);
            let topic_id = if planted(Fault::LogOfANamesake) { found() } else { key.topic_id };
            Log::open_in(&self.files, path.clone(), topic_id, options, checkpointed, start, now_ms)
        };
        let (log, recovery) = match open() {
            Err(OpenError::OtherTopic { found, .. }) if image.topic_by_id(found).is_none() => {
                self.make_way(image, topic, key.index, found).map_err(io)?;
                open()?
            }
            other => other?,
        };
        report(topic, key.index, &recovery);
        if log.latest_epoch() > log.options().max_leader_epoch {
            warn!(topic = %topic, partition = key.index, epoch = log.latest_epoch(), "the log ends in a leader epoch that the metadata do not know, and takes nothing until they do. See \"When a replica lost files\" in the guide to clusters");
        }
        if recovery.lost_start {
            // The next start may find nothing that tells of it.
            self.checkpoints.note_lost(topic.as_str(), key.index, log.log_start_offset());
            if let Err(e) = self.checkpoints.write() {
                warn!(topic = %topic, partition = key.index, "cannot write down yet that files are gone: {e}");
            }
        }
        let lost_before = self.checkpoints.lost_before(topic.as_str(), key.index);
        if log.log_start_offset() <= lost_before {
            error!(topic = %topic, partition = key.index, offset = lost_before, "the records before this offset are gone with their files. See \"When a replica lost files\" in the guide to clusters");
        }
        let high_watermark = self.checkpoints.high_watermark(topic.as_str(), key.index);
        let opened = Opened { key, topic: topic.clone(), log, config, known, high_watermark, lost_before };
        let (now_ms, checkpoints) = (self.env.clock.monotonic_ms() as i64, self.checkpoints.clone());
        Ok(Partition::new(opened, self.settings.node_id(), now_ms, checkpoints, self.dir.clone(), self.metrics.clone()))
    }

    pub(super) fn topic_config(&self, image: &Image, topic: &str) -> TopicConfig {
        // The settings in force may be older than the image, whose ISRs count on this one.
        let of_all = image.broker_configs(None).get_key_value(MIN_INSYNC_REPLICAS);
        let overrides = of_all.into_iter().chain(image.topic_configs(topic));
        TopicConfig::resolve(&self.settings.current(), overrides.map(|(key, value)| (key.as_str(), value.as_str())))
    }

    pub(super) fn options(&self, config: &TopicConfig) -> LogOptions {
        LogOptions {
            segment_bytes: config.segment_bytes,
            segment_ms: match config.cleanup_policy.compact {
                // Nothing is compacted in a segment that is still appended to.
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
            ..LogOptions::default()
        }
    }
}

/// Says what opening a log has found out.
pub(super) fn report(topic: &TopicName, partition: PartitionId, recovery: &Recovery) {
    if recovery.truncated_bytes > 0 {
        warn!(topic = %topic, partition, bytes = recovery.truncated_bytes, offset = ?recovery.truncated_at, kept = ?recovery.cut_files, "cut off a torn tail");
    }
    for range in &recovery.damaged {
        error!(
            topic = %topic, partition, segment = range.segment, from_offset = range.from_offset, to_offset = range.to_offset,
            from_position = range.from_position, to_position = range.to_position, "damaged records: they are not served, the rest is"
        );
    }
}
