//! Handles orphaned log directories, which belong to no partition that is assigned to this broker.
//!
//! An orphan is deleted only if the metadata records its topic as deleted. Otherwise it is moved to `stray/`, which
//! keeps its data. [`Partitions::sweep`] and [`Partitions::clean_up_orphans`] acquire the `opening` lock, and callers
//! of all other functions must hold it.

use std::io;
use std::path::Path;

use chronik_metadata::Image;
use chronik_protocol::types::{PartitionId, PartitionKey, TopicId, TopicName};
use chronik_storage::partition_metadata::{self, encode_id};
use chronik_storage::{ChangeError, CheckpointedOffsets, LastShutdown, Log, LogOptions, OpenError, unclean};
use tracing::{info, warn};

use super::Partitions;
use super::opening::report_recovery;
use crate::log_dir::Stray;

/// The number of orphans that a running broker handles at a time. No log can be opened meanwhile, and moving a topic to
/// `stray/` takes several fsyncs.
const ORPHANS_PER_BATCH: usize = 32;

/// The logs that still need recovery after the startup cleanup. That cleanup handles the directories of partitions that
/// are not assigned to this broker: it deletes them or moves them to `stray/`.
pub(crate) struct SweepResult {
    /// Partitions whose logs need recovery: those that were not closed cleanly, and those that are assigned to this
    /// broker again after their data was set aside in the `stray/` directory.
    pub(crate) to_recover: Vec<(TopicName, PartitionId)>,
    /// Logs that need crash recovery but were skipped because their partitions are not assigned to this broker. Such
    /// logs normally move to the `stray/` directory, but these could not be moved. They must be recovered if their
    /// partition is assigned to this broker later.
    pub(crate) unrecovered: unclean::Partitions,
}

impl Partitions {
    /// At startup, finds the log directories that belong to no partition on this broker and deletes them or moves them
    /// to `stray/`. Returns the partitions that need log recovery. Blocks the calling thread.
    pub(crate) fn sweep(&self, image: &Image) -> io::Result<SweepResult> {
        let _opening = self.opening.lock();
        self.directories.resume_removals()?;
        self.strays.load()?;
        let mut to_recover = Vec::new();
        let mut strays = Vec::new();
        for (topic, index) in self.directories.list_partitions()? {
            match image.topic(topic.as_str()).filter(|assigned_topic| self.is_assigned(image, assigned_topic.id, index))
            {
                Some(assigned_topic) if self.is_unclean(assigned_topic.id, index) => to_recover.push((topic, index)),
                Some(_) => {}
                None => match self.directories.read_topic_id(topic.as_str(), index)? {
                    Some(topic_id) => strays.extend(self.handle_orphan(&topic, PartitionKey { topic_id, index })),
                    None => {
                        let directory = self.directories.path_of(topic.as_str(), index);
                        warn!(directory = %directory.display(),
                            "ignoring a log directory that belongs to no partition on this broker and has no \
                             readable topic ID in partition.metadata");
                    }
                },
            }
        }
        if let Err(e) = self.remove_queued() {
            warn!(
                "cannot delete the leftover log directories of deleted topics; retrying at the next retention run: {e}"
            );
        }
        let not_moved = self.set_aside(&strays)?.into_iter().map(|(key, _)| key);
        let unrecovered = not_moved.filter(|key| self.is_unclean(key.topic_id, key.index));
        let unrecovered = unrecovered.map(|key| (key.topic_id, key.index)).collect();
        for Stray { key, topic, .. } in self.strays.all() {
            if image.was_deleted(key.topic_id) {
                self.remove_strays(key.topic_id);
            } else if self.is_assigned(image, key.topic_id, key.index) {
                info!(topic = %topic, partition = %key.index,
                    "a stray partition (one whose data was moved to stray/ while it was not assigned to this broker) \
                     is assigned to this broker again; restoring it");
                to_recover.push((topic, key.index));
            }
        }
        if self.strays.len() > 0 {
            warn!(
                partitions = self.strays.len(),
                "the data directory contains stray partitions (data in stray/ of partitions that are not assigned to \
                 this broker), and topics with their names will not be auto-created; list them with `chronik storage \
                 info` and restore them with `chronik topic restore`"
            );
        }
        Ok(SweepResult { to_recover, unrecovered })
    }

    /// Returns whether the partition has a replica on this broker. A replica that was reassigned away while the broker
    /// was offline is moved to `stray/` instead of being deleted, because the broker cannot verify that the new
    /// replicas have all of its records.
    pub(super) fn is_assigned(&self, image: &Image, topic_id: TopicId, index: PartitionId) -> bool {
        image.partition(topic_id, index).is_some_and(|metadata| metadata.has_replica_on(self.settings.node_id()))
    }

    pub(super) fn is_unclean(&self, topic_id: TopicId, index: PartitionId) -> bool {
        self.dir.unclean().start_mode(PartitionKey { topic_id, index }) == LastShutdown::Unclean
    }

    /// Deletes log directories that belong to no partition on this broker, or moves them to `stray/`, while the broker
    /// is running.
    pub(super) fn clean_up_orphans(&self, orphans: &[(TopicName, PartitionId)]) -> io::Result<()> {
        for batch in orphans.chunks(ORPHANS_PER_BATCH) {
            let _opening = self.opening.lock();
            let mut strays = Vec::new();
            for (topic, index) in batch {
                let Some(topic_id) = self.directories.read_topic_id(topic.as_str(), *index)? else { continue };
                strays.extend(self.handle_orphan(topic, PartitionKey { topic_id, index: *index }));
            }
            self.set_aside(&strays)?;
        }
        self.remove_queued()
    }

    /// Checks a log directory that belonged to no partition on this broker in an earlier metadata image against the
    /// latest image. Queues it for removal if its topic was deleted. Otherwise, returns it for the caller to move to
    /// `stray/`, unless the partition is now assigned to this broker.
    fn handle_orphan(&self, topic: &TopicName, key: PartitionKey) -> Option<Stray> {
        // The metadata image is read after the directory's topic ID. Metadata is durable before a log directory is
        // created, so the image is at least as new as the directory.
        let image = self.controller.image();
        if image.was_deleted(key.topic_id) {
            info!(topic = %topic, partition = %key.index, topic_id = %encode_id(key.topic_id), "deleting the leftover log directory of a deleted topic");
            self.queue_removal(topic, key);
            return None;
        }
        (!self.is_assigned(&image, key.topic_id, key.index)).then(|| self.stray(topic, key))
    }

    fn stray(&self, topic: &TopicName, key: PartitionKey) -> Stray {
        Stray {
            key,
            topic: topic.clone(),
            checkpointed: self.checkpoints.get(topic.as_str(), key.index),
            high_watermark: self.checkpoints.high_watermark(topic.as_str(), key.index),
        }
    }

    /// Frees a partition directory that another topic with the same name occupies. The directory is queued for
    /// removal if that topic was deleted, and moved aside otherwise.
    ///
    /// The directory may also be the partition's own, with a corrupt topic ID. If the partition `is_replicated`, its
    /// recovery point is therefore kept, so that the new log counts as having lost its records.
    pub(super) fn vacate_directory(
        &self,
        image: &Image,
        topic: &TopicName,
        index: PartitionId,
        occupant_id: TopicId,
        is_replicated: bool,
    ) -> io::Result<()> {
        let occupant = PartitionKey { topic_id: occupant_id, index };
        if image.was_deleted(occupant_id) {
            self.queue_removal(topic, occupant);
            return Ok(());
        }
        let strays = [self.stray(topic, occupant)];
        let error = if is_replicated {
            warn!(topic = %topic, partition = %index, stray_topic_id = %encode_id(occupant_id),
                "the partition's directory has an unknown or corrupt topic ID; moving it to stray/ and replicating \
                 the partition again");
            self.strays.prepare(&strays)?;
            self.strays.set_aside(&strays).pop().map(|(_, error)| error)
        } else {
            self.set_aside(&strays)?.pop().map(|(_, error)| error)
        };
        error.map_or(Ok(()), Err)
    }

    /// Moves the directories of partitions that are not assigned to this broker to `stray/`, and removes their entries
    /// from the checkpoint files. Returns the partitions that could not be moved, each with its error.
    fn set_aside(&self, strays: &[Stray]) -> io::Result<Vec<(PartitionKey, io::Error)>> {
        if strays.is_empty() {
            return Ok(Vec::new());
        }
        for Stray { key, topic, .. } in strays {
            warn!(
                topic = %topic, partition = %key.index, topic_id = %encode_id(key.topic_id),
                "the partition is not assigned to this broker and the metadata does not record its topic as deleted; \
                 moving its data to stray/ instead of deleting it"
            );
        }
        self.strays.prepare(strays)?;
        // The partitions' checkpointed offsets must be removed before their directories move to `stray/`. In the
        // opposite order, a new topic with the same name could be created in between and inherit the old offsets.
        strays.iter().for_each(|stray| self.checkpoints.remove(stray.topic.as_str(), stray.key.index));
        self.checkpoints.write()?;
        let not_moved = self.strays.set_aside(strays);
        for (Stray { key, topic, checkpointed, high_watermark }, e) in &not_moved {
            warn!(topic = %topic, partition = %key.index,
                "cannot move the partition to stray/ (where partitions not assigned to this broker are kept); \
                 leaving its directory in place: {e}");
            let CheckpointedOffsets { recovery_point, log_start_offset } = *checkpointed;
            self.checkpoints.set_offsets(topic.as_str(), key.index, recovery_point, log_start_offset);
            self.checkpoints.set_high_watermark(topic.as_str(), key.index, *high_watermark);
        }
        Ok(not_moved.into_iter().map(|(stray, e)| (stray.key, e)).collect())
    }

    /// Moves a partition's directory from `stray/`, where it was kept while not assigned to this broker, back to
    /// `path`. Does nothing if it is not in `stray/`. Blocks while log recovery checks the tail of the log.
    pub(super) fn restore_stray(
        &self,
        key: PartitionKey,
        topic: &TopicName,
        path: &Path,
        options: LogOptions,
    ) -> Result<(), OpenError> {
        self.strays.restore(key, path, |from, stray| {
            let checkpointed = stray.checkpointed;
            let now_ms = self.env.clock.wall_ms();
            // The directory's path identifies its topic, even if its files no longer do.
            partition_metadata::write(&**self.dir.disk(), from, key.topic_id)
                .map_err(|error| OpenError::Io { path: from.to_owned(), error })?;
            let (mut log, recovery) = Log::open_in(
                &self.files,
                from.to_owned(),
                key.topic_id,
                options,
                checkpointed,
                LastShutdown::Unclean,
                now_ms,
            )?;
            report_recovery(self.metrics(), topic, key.index, &recovery);
            log.close().map_err(|e| match e {
                ChangeError::Io(error) => OpenError::Io { path: from.to_owned(), error },
                e => OpenError::Io { path: from.to_owned(), error: io::Error::other(e) },
            })?;
            self.checkpoints.set_offsets(topic.as_str(), key.index, log.synced_offset(), log.log_start_offset());
            self.checkpoints.set_high_watermark(topic.as_str(), key.index, stray.high_watermark);
            let CheckpointedOffsets { recovery_point, .. } = checkpointed;
            info!(topic = %topic, partition = %key.index, %recovery_point, "restoring a stray partition");
            Ok(())
        })
    }

    /// Deletes the partitions of a deleted topic from `stray/`, where the data of unassigned partitions is kept.
    pub(super) fn remove_strays(&self, topic_id: TopicId) {
        if let Some(dir) = self.strays.forget(topic_id) {
            self.directories.remove_later(dir);
        }
    }
}
