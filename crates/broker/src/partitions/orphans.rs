//! Handles orphaned log directories, which belong to no partition that is assigned to this broker.
//!
//! An orphan is deleted only if the metadata records its topic as deleted. Otherwise it is moved to `stray/`, which
//! keeps its data.

use std::io;

use chronik_metadata::Image;
use chronik_protocol::types::{PartitionId, PartitionKey, TopicId, TopicName};
use chronik_storage::partition_metadata::encode_id;
use tracing::info;

use super::Partitions;
use crate::log_dir::Stray;

/// The number of orphans that a running broker handles at a time. No log can be opened meanwhile, and moving a topic to
/// `stray/` takes several fsyncs.
const ORPHANS_PER_BATCH: usize = 32;

impl Partitions {
    /// Returns whether the partition has a replica on this broker. A replica that was reassigned away while the broker
    /// was offline is moved to `stray/` instead of being deleted, because the broker cannot verify that the new
    /// replicas have all of its records.
    pub(super) fn is_assigned(&self, image: &Image, topic_id: TopicId, index: PartitionId) -> bool {
        image.partition(topic_id, index).is_some_and(|metadata| metadata.has_replica_on(self.settings.node_id()))
    }

    /// Deletes log directories that belong to no partition on this broker, or moves them to `stray/`, while the broker
    /// is running.
    pub(super) fn clean_up_orphans(&self, orphans: &[(TopicName, PartitionId)]) -> io::Result<()> {
        for batch in orphans.chunks(ORPHANS_PER_BATCH) {
            let _opening = self.opening.lock();
            let mut strays = Vec::new();
            for (topic, index) in batch {
                let Some(topic_id) = self.log_dir.directories().read_topic_id(topic.as_str(), *index)? else {
                    continue;
                };
                strays.extend(self.handle_orphan(topic, PartitionKey { topic_id, index: *index }));
            }
            self.log_dir.set_aside(&strays)?;
        }
        self.log_dir.remove_queued(&self.controller)
    }

    /// Checks a log directory that belonged to no partition on this broker in an earlier metadata image against the
    /// latest image. Queues it for removal if its topic was deleted. Otherwise, returns it for the caller to move to
    /// `stray/`, unless the partition is now assigned to this broker. The caller must hold the `opening` lock.
    pub(super) fn handle_orphan(&self, topic: &TopicName, key: PartitionKey) -> Option<Stray> {
        // The metadata image is read after the directory's topic ID. Metadata is durable before a log directory is
        // created, so the image is at least as new as the directory.
        let image = self.controller.image();
        if image.was_deleted(key.topic_id) {
            info!(topic = %topic, partition = %key.index, topic_id = %encode_id(key.topic_id),
                "deleting the leftover log directory of a deleted topic");
            self.close_for_removal(topic, key, None);
            return None;
        }
        (!self.is_assigned(&image, key.topic_id, key.index)).then(|| self.log_dir.stray(topic, key))
    }
}
