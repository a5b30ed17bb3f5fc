//! Opens a log in its directory, and recovers it if it was not closed cleanly.

use std::io;
use std::path::Path;

use chronik_metadata::Image;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, PartitionKey, TopicName};
use chronik_storage::partition_metadata;
use chronik_storage::{ChangeError, LastShutdown, Log, LogOptions, OpenError, RecoveryReport};
use tracing::{error, info, warn};

use super::LogDir;
use crate::metrics::LogMetrics;

/// The metadata and options with which a log is opened.
pub(crate) struct LogSpec<'a> {
    pub(crate) key: PartitionKey,
    pub(crate) topic: &'a TopicName,
    pub(crate) options: LogOptions,
    /// The committed log start offset.
    pub(crate) log_start_offset: Offset,
    /// The highest leader epoch that the log can contain, if that is known.
    pub(crate) max_leader_epoch: Option<LeaderEpoch>,
}

impl LogDir {
    /// Opens a log, and returns it with its checkpointed high watermark, or `None` if its directory is queued for
    /// removal. `remove` must queue the removal of a deleted topic's replica that occupies the directory.
    pub(crate) fn open_log(
        &self,
        image: &Image,
        spec: &LogSpec<'_>,
        remove: impl FnOnce(PartitionKey),
    ) -> Result<Option<(Log, Offset)>, OpenError> {
        let LogSpec { key, topic, .. } = *spec;
        if self.is_removal_queued(topic, key.index) {
            return Ok(None);
        }
        let path = self.directories.path_of(topic.as_str(), key.index);
        let io = |error| OpenError::Io { path: path.clone(), error };
        let is_replicated = spec.options.replica.is_some();
        // After a failure, an fsync cannot be trusted to make a recovered log durable. In a directory that was
        // replaced, a replica would appear to have lost its files, and would recreate them in the wrong place.
        if (self.has_failed() && self.is_unclean(key)) || (is_replicated && !self.dir.check_in_place()) {
            return Err(io(io::Error::other("the data directory has failed")));
        }

        let journal_error = |e: io::Error| {
            self.dir.handle_error("commit the journal", &e);
            io(e)
        };
        // Opening can put another log into the directory, to which the entries of a removed one must not apply.
        self.dir.journal().revoke(&path.file_name().unwrap_or_default().to_string_lossy()).map_err(journal_error)?;
        let (mut log, recovery) = match self.load_log(spec, &path) {
            Ok(loaded) => loaded,
            Err(e) => {
                let topic_id = match e {
                    OpenError::TopicIdMismatch { found, .. } if image.topic_by_id(found).is_none() => found,
                    // The directory's topic is unknown, so the directory is set aside under a new topic ID.
                    OpenError::Invalid { .. } if is_replicated => self.dir.env().random.uuid(),
                    e => return Err(e),
                };
                let occupant = PartitionKey { topic_id, index: key.index };
                if image.was_deleted(topic_id) {
                    remove(occupant);
                } else {
                    self.vacate_directory(topic, occupant, is_replicated).map_err(io)?;
                }
                if self.is_removal_queued(topic, key.index) {
                    return Ok(None);
                }
                self.load_log(spec, &path)?
            }
        };

        report_recovery(&self.metrics, topic, key.index, &recovery);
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
        if high_watermark > log.log_end_offset() && is_replicated && spec.options.is_acknowledged_durably {
            log.mark_suspect().map_err(io)?;
        }
        Ok(Some((log, high_watermark)))
    }

    fn load_log(&self, spec: &LogSpec<'_>, path: &Path) -> Result<(Log, RecoveryReport), OpenError> {
        let LogSpec { key, topic, .. } = *spec;
        let start = self.dir.unclean().start_mode(key);
        self.restore_stray(spec, path)?;
        let mut checkpointed = self.checkpoints.get(topic.as_str(), key.index);
        checkpointed.log_start_offset = checkpointed.log_start_offset.max(spec.log_start_offset);
        let topic_id = if is_injected(Fault::DeletedTopicLogReused) {
            self.directories.read_topic_id(topic.as_str(), key.index).ok().flatten().unwrap_or(key.topic_id)
        } else {
            key.topic_id
        };

        let mut options = spec.options.clone();
        options.max_leader_epoch = spec.max_leader_epoch.unwrap_or(options.max_leader_epoch);
        // Recovery receives the latest possible time, but must expire producers by the earliest.
        let clock = &self.dir.env().clock;
        let now_ms = clock.latest_wall_ms();
        let uncertainty_ms = now_ms.saturating_sub(clock.wall_ms()).max(0);
        let producer_id_expiration_ms = options.producer_id_expiration_ms;
        options.producer_id_expiration_ms = producer_id_expiration_ms.saturating_add(uncertainty_ms);
        let (mut log, recovery) =
            Log::open_in(&self.files, path.to_owned(), topic_id, options, checkpointed, start, now_ms)?;
        log.set_options(LogOptions { producer_id_expiration_ms, ..log.options().clone() });
        Ok((log, recovery))
    }

    /// Recovers a log in `stray/` and moves it back to `path`. Does nothing if it is not in `stray/`.
    fn restore_stray(&self, spec: &LogSpec<'_>, path: &Path) -> Result<(), OpenError> {
        let LogSpec { key, topic, .. } = *spec;
        self.strays.restore(key, path, |from, stray| {
            let io = |error| OpenError::Io { path: from.to_owned(), error };
            // The directory's path identifies its topic, even if its files no longer do.
            partition_metadata::write(&**self.dir.disk(), from, key.topic_id).map_err(io)?;
            let options = spec.options.clone();
            let start = LastShutdown::Unclean;
            let now_ms = self.dir.env().clock.wall_ms();
            let (mut log, recovery) =
                Log::open_in(&self.files, from.to_owned(), key.topic_id, options, stray.checkpointed, start, now_ms)?;
            report_recovery(&self.metrics, topic, key.index, &recovery);
            log.close().map_err(|e| match e {
                ChangeError::Io(error) => io(error),
                e => io(io::Error::other(e)),
            })?;

            self.checkpoints.set_offsets(topic.as_str(), key.index, log.synced_offset(), log.log_start_offset());
            self.checkpoints.set_high_watermark(topic.as_str(), key.index, stray.high_watermark);
            let recovery_point = stray.checkpointed.recovery_point;
            info!(topic = %topic, partition = %key.index, %recovery_point, "restoring a stray partition");
            Ok(())
        })
    }
}

/// Logs the truncation and corruption found while a log was opened, and counts the lost records.
fn report_recovery(metrics: &LogMetrics, topic: &TopicName, partition: PartitionId, recovery: &RecoveryReport) {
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
